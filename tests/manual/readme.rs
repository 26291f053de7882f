//! Types the README's sessions into a shell, and compares what they print with the page.

use crate::support::group::Group;
use crate::support::ports::Ports;
use crate::support::run::{self, Run, SYNOD, lines_of};
use crate::support::{PATIENCE, TestCluster, directory, exchange, now, start_cluster};
use std::collections::BTreeSet;
use std::process::Stdio;
use synod_gateway::monitor::event_log::EVENTS_MAX;

const PAGE: &str = include_str!("../../README.md");

/// Stands in for netcat, which `make test` does not require. It takes no flags, because the variants of netcat disagree
/// about them. Like some variants, it keeps the connection open after its input has ended, so a session must send `quit`.
const NETCAT: &str = r#"nc() (
    [ $# = 2 ] && exec 2>&- 3<>"/dev/tcp/$1/${debug_ports[$2]}" && cat >&3 || exit
    while IFS= read -r -t 40 line <&3 || exit $(($? > 128)); do printf '%s\n' "$line"; done
)"#;

/// The commands of the page, each with the output that the page shows.
fn steps() -> Vec<(&'static str, &'static str)> {
    let sessions = PAGE.split("```console").skip(1).filter_map(|rest| rest.split("\n```").next());
    let steps = sessions.flat_map(|session| session.split("\n$ ").skip(1));
    Vec::from_iter(steps.map(|step| {
        let end = if step.contains("<<'END'") { "\nEND\n" } else { "\n" };
        step.split_at(step.find(end).expect("the page shows each command's output") + end.len())
    }))
}

/// Runs a command that must succeed, and returns both of its outputs in the order in which a terminal shows them.
fn type_in(cluster: &TestCluster, command: &str) -> String {
    let ports = [1, 2, 3].map(|id| format!("[{}]={}", 7100 + id, cluster.debug_address(id).port()));
    let script = format!("exec 2>&1\ndebug_ports=({})\n{NETCAT}\n{command}", ports.join(" "));
    let mut shell = run::with_path("bash");
    shell.args(["-uc", &script]).envs(cluster.variables()).env("SYNOD_TIMEOUT", "30s").run().ok().stdout
}

/// Whether `shown` is the printed text. One line `...` may stand for omitted lines.
fn matches(shown: &str, printed: &str) -> bool {
    match shown.split_once("...\n") {
        Some((first, last)) => printed.starts_with(first) && format!("\n{printed}").ends_with(&format!("\n{last}")),
        None => printed == shown,
    }
}

/// The messages in a picture of `synod trace`. Its times, lanes and ballots differ from run to run.
fn messages(picture: &str) -> Vec<&str> {
    let arrows = picture.lines().filter(|line| line.contains(['▶', '◀']));
    arrows.filter_map(|line| line.split(' ').find(|word| word.starts_with(char::is_uppercase))).collect()
}

/// Makes the survivors forget their recent events, as heartbeats do while a reader types slowly.
fn displace_events(cluster: &TestCluster, crashed: u16) {
    for id in cluster.ids().into_iter().filter(|id| *id != crashed) {
        let reads = "get color --stale\n".repeat(EVENTS_MAX / 2); // a request and its reply are an event each
        exchange(cluster.debug_address(id), &format!("{reads}quit\n"));
    }
    let recent = type_in(cluster, "synod trace --last 1h");
    assert!(!recent.contains("PREPARE"), "{recent}");
}

#[test]
fn sessions_print_what_the_readme_shows() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let leader = cluster.wait_for_leader();
    let steps = steps();
    assert_eq!(steps.len(), 5, "a put, a crash, a get, a trace and a workload");
    for (command, shown) in steps {
        if command.contains("synod trace") {
            displace_events(&cluster, leader);
            let printed = type_in(&cluster, command);
            assert_eq!(messages(&printed), messages(shown), "{printed}");
            assert!(printed.lines().count() <= 20, "{printed}");
            continue;
        }

        let shown = shown.replace("node 3", &format!("node {leader}"));
        let printed = type_in(&cluster, command);
        assert!(matches(&shown, printed.trim_end()), "{command}printed:\n{printed}but the README shows:\n{shown}");
        if command.contains("fault crash") {
            cluster.wait_for_end(leader);
            cluster.wait_for_leader(); // a person takes longer to type the next command
        }
    }
    cluster.wait_for("the script has failed an acceptor twice", |cluster| {
        cluster.count_lines(&["injected: fault acceptor down"]) == 2
    });
}

#[test]
fn printed_command_makes_acceptors_fail_at_random() {
    let command = PAGE.split('`').find(|code| code.contains("mtbf=")).expect("the page has the command");
    let folder = directory();
    let ports = Ports::reserve();
    let makefile = concat!(env!("CARGO_MANIFEST_DIR"), "/Makefile");
    // The programs are built already.
    let line = format!("{command} --file='{makefile}' --old-file=build SYNOD='{SYNOD}' PORT={}", ports.base);
    let mut shell = run::with_path("sh");
    shell.args(["-c", &line]).current_dir(&folder).env_remove("MAKEFLAGS");
    let mut launcher = Group::spawn(shell.stdout(Stdio::null()).stderr(Stdio::piped()));
    let log = lines_of(launcher.0.stderr.take().expect("piped"));

    let until = now() + PATIENCE;
    let mut seeds = BTreeSet::new();
    let mut has_restarted = false;
    while !has_restarted || seeds.len() < 3 {
        let line = log.recv_timeout(until.saturating_duration_since(now()));
        let line = line.unwrap_or_else(|_| panic!("an acceptor has restarted: {has_restarted}; the seeds: {seeds:?}"));
        has_restarted |= line.contains("acceptor restarted");
        seeds.extend(line.split_once("seed=").map(|(_, seed)| seed.to_owned()));
    }
}

#[test]
fn the_page_stays_short() {
    let words = PAGE.split_whitespace().count();
    assert!(words < 1_200, "the README has {words} words");
}

/// `make test-recipes` selects its tests by this name.
mod recipes {
    use super::*;
    use synod_cluster::local::API_ADDRESS;

    #[test]
    #[ignore = "needs Python: make test-recipes"]
    fn program_numbers_invoices_under_a_lock() {
        let (_, rest) = PAGE.split_once("```python\n").expect("the page has a program");
        let (program, _) = rest.split_once("```").expect("the block ends");
        let mut cluster = start_cluster(1, &["--api-listen", API_ADDRESS]);
        cluster.wait_for_leader();
        for number in 1..=2 {
            let mut python = run::with_path(std::env::var("PYTHON").unwrap_or("python3".into()));
            python.args(["-B", "-c", program]);
            python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python/src"));
            python.env("SYNOD_URLS", format!("http://{}", cluster.api_address(1)));
            assert_eq!(python.run().ok().stdout, format!("invoice {number}\n"));
        }
    }
}
