//! An export is one complete state, although a worker moves a job between two lists after they were listed.

use super::gate;
use super::site::keys_of;
use crate::support::run::{Ran, Run};
use crate::support::secured::Secured;
use serde_json::json;
use std::time::Duration;

/// More bytes than a handshake, a status and a listing have, and fewer than the list `q/b`.
const HALFWAY_BYTES: usize = 300_000;

/// `q/a` is read before the job moves from it to `q/z`, which is read afterwards.
fn export_beside_worker(user: &str, flags: &str) -> (Ran, Secured) {
    let secured = Secured::start(1, &["root admin", "app write=q/"], &[]);
    let list =
        |key: &str, elements: Vec<String>| format!("{}\n", json!({ "key": key, "type": "list", "elements": elements }));
    let mut lines = list("q/a", vec!["job".into(), "stays".into()]) + &list("q/b", vec!["x".repeat(100_000); 6]);
    // These outnumber the requests in flight, so that `q/z` is not asked for before `q/b` has arrived.
    lines.extend((0..300).map(|number| list(&format!("q/m{number}"), vec!["x".into()])));
    lines += &list("q/z", vec!["stays".into()]);
    secured.synod("app", "import --timeout=30s -").run_with(lines).ok();

    let mut worker = Some(secured.redis("app", 1));
    let address = gate::start(vec![secured.cluster.address(1)], move |bytes| {
        if let Some(mut worker) = worker.take_if(|_| bytes > HALFWAY_BYTES) {
            worker.must("LMOVE q/a q/z LEFT LEFT");
        }
    });
    let ran = secured.synod(user, &format!("export q/ --timeout=30s{flags}")).env("SYNOD_ENDPOINTS", address).run();
    (ran, secured)
}

fn jobs(export: &Ran) -> [bool; 2] {
    let keys = keys_of(&export.stdout);
    ["q/a", "q/z"].map(|key| keys[key].contains("job"))
}

#[test]
fn admin_gets_one_state_from_a_backup() {
    let (export, mut secured) = export_beside_worker("root", "");
    assert_eq!(jobs(&export.reports(0, "303 keys as of revision")), [false, true]);

    // The alert for missing backups must not count the temporary one.
    secured.synod("root", "backup -").run().ok();
    secured.cluster.wait_for_line(&["has stored a backup"]);
    secured.cluster.rest(Duration::from_millis(200));
    assert_eq!(secured.cluster.count_lines(&["has stored a backup"]), 1);
}

#[test]
fn other_user_is_refused() {
    let (export, secured) = export_beside_worker("app", "");
    assert_eq!(export.reports(3, "\"q/z\" has changed during the export").reports(3, "--allow-incomplete").stdout, "");
    assert_eq!(jobs(&secured.synod("app", "export q/ --timeout=30s").run().ok()), [false, true]);
}

#[test]
fn flag_accepts_a_job_in_both_lists() {
    let (export, _) = export_beside_worker("app", " --allow-incomplete");
    assert_eq!(jobs(&export.reports(0, "a later state of 1 collection")), [true, true]);
}
