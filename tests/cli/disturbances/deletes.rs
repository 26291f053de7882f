//! A delete that stops halfway, or whose outcome stays unknown, says what it has done.

use super::site::Site;
use rustix::process::Signal;

const KEYS: usize = 25_000;
const SYNC: &str = "sync files k/ --delete --split --yes";

/// The folder `files` has one of the keys.
fn start() -> Site {
    let site = Site::start(1, &["--allow-faults"]);
    site.write("files/00000", "v");
    site.import(&String::from_iter((0..KEYS).map(|number| format!("{{\"key\":\"k/{number:05}\",\"value\":\"v\"}}\n"))));
    site
}

fn count(site: &Site) -> usize {
    site.run("synod list k/ --count").ok().stdout.trim().parse().expect("a number")
}

/// Runs the undo that `output` offers. It must bring back all keys, and spare one that another client has written.
fn assert_undone(site: &Site, output: &str) {
    assert!(count(site) <= KEYS, "nothing was deleted: {output}");
    let undo = output.lines().find_map(|line| line.strip_prefix("to take it back: "));
    site.run(undo.unwrap_or_else(|| panic!("no undo in: {output}"))).ok();
    assert_eq!(count(site), KEYS + 1, "{output}");
    site.run("synod del k/-other").ok();
}

#[test]
fn signal_prints_an_undo_of_all_own_revisions() {
    crate::support::signals::restore_defaults_for_children();
    let mut site = start();
    for signal in [Signal::TERM, Signal::HUP] {
        let halted = site.halt_after(&format!("exec synod {SYNC}"), usize::MAX);
        site.run("synod put k/-other 1").ok();
        halted.signal(signal);
        let (code, output) = halted.finish();
        assert_eq!(code, None, "it ends by the signal: {output}");
        assert_undone(&site, &output);
    }
}

mod slow {
    use super::*;
    use std::time::Duration;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[test]
    #[ignore = "make test-slow"]
    fn unknown_transactions_are_settled() {
        let mut site = start();
        let halted = site.halt_after(&format!("exec synod {SYNC} --timeout {TIMEOUT:?}"), usize::MAX);
        site.run("synod put k/-other 1").ok();
        std::thread::sleep(TIMEOUT);
        let (code, output) = halted.finish();
        // A sync that gets through notices the other key.
        let has_noticed = code == Some(1) && output.contains("another writer has added one");
        assert!(has_noticed || matches!(code, Some(0 | 3)), "{output}");
        assert_undone(&site, &output);
    }

    #[test]
    #[ignore = "make test-slow"]
    fn silent_cluster_gets_a_search_instead_of_an_undo() {
        for line in ["del --prefix k/ --yes", SYNC] {
            let site = start();
            let before = site.run("synod --output json put mark 1").ok().json()["revision"].clone();
            site.run("synod debug 1 fault slow-sync 30s 1m").ok();
            let (code, output) = site.run(&format!("synod {line} --timeout {TIMEOUT:?}")).merged();
            assert!(code == Some(4) && !output.contains("to take it back: "), "{output}");
            assert!(output.contains(&format!("synod history --long --from {before} --prefix k/")), "{output}");
        }
    }
}
