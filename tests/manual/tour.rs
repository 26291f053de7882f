//! Runs `docs/tour.md` like a new user: every command, in order, against the cluster of `synod cluster`.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{self, Run, lines_of};
use crate::support::{self, PATIENCE};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::Duration;

const PAGE: &str = include_str!("../../docs/tour.md");
/// Number of port blocks to try.
const STARTS_MAX: usize = 10;

/// Each block of commands on the page, with the heading of its section.
fn scripts() -> Vec<(&'static str, &'static str)> {
    let of_section = |section: &'static str| {
        let heading = section.lines().next().unwrap_or_default();
        section.split("```sh\n").skip(1).map(move |rest| (heading, rest.split("```").next().unwrap_or_default()))
    };
    PAGE.split("\n## ").flat_map(of_section).collect()
}

/// Waits for a line for which `choose` returns a value.
fn wait_for(lines: &Receiver<String>, choose: impl Fn(&str) -> Option<String>) -> String {
    let until = support::now() + PATIENCE;
    loop {
        let left = until.saturating_duration_since(support::now());
        let line = lines.recv_timeout(left).expect("the launcher prints what the page promises");
        if let Some(found) = choose(&line) {
            return found;
        }
    }
}

/// Starts five nodes on free ports. Returns the launcher, its shell commands for the second terminal, its log and its ports.
fn start(directory: &std::path::Path, node_flags: &[&str]) -> (Process, String, Receiver<String>, Ports) {
    for _ in 0..STARTS_MAX {
        let ports = Ports::reserve();
        let port = ports.base.to_string();
        let mut launcher = run::synod(["cluster", "--nodes", "5", "--base-port", &port, "--data-dir", "data"])
            .current_dir(directory)
            .args(["--", "--segment-bytes", "8MiB"])
            .args(support::LONG_ELECTION_TIMEOUT)
            .args(node_flags)
            .start();
        let stdout = launcher.stdout.take();
        let stderr = launcher.stderr.take();
        let printed = lines_of(stdout.expect("piped"));
        let log = lines_of(stderr.expect("piped"));
        let launcher = Process(launcher);
        let exports: Vec<String> = printed
            .iter()
            .map(|line| line.trim().to_string())
            .filter(|line| line.starts_with("export "))
            .take(2)
            .collect();
        // If a port was taken meanwhile, the launcher ends, and there are no such lines.
        if exports.len() == 2 {
            return (launcher, exports.join("\n"), log, ports);
        }
    }
    panic!("no cluster in {STARTS_MAX} tries");
}

/// Runs the tour with a pause before each command. Returns the standard output of each section, by its heading.
fn play(pause: Duration, node_flags: &[&str]) -> BTreeMap<&'static str, String> {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let home = tempfile::tempdir().expect("the system has room for a directory");
    let (mut launcher, exports, log, _ports) = start(directory.path(), node_flags);
    let mut printed = BTreeMap::<_, String>::new();
    let mut restarted = None;
    let scripts = scripts();
    assert!(scripts.len() >= 5, "the page has its blocks of commands");
    // Bash runs a DEBUG trap before each command.
    let pace = format!("trap 'sleep {}' DEBUG", pause.as_secs_f64());
    for (heading, script) in scripts {
        let ran = Command::new("bash")
            .args(["-euo", "pipefail", "-c", &format!("{exports}\n{pace}\n{script}")])
            .env("SYNOD_TIMEOUT", "30s")
            .run()
            .ok();
        printed.entry(heading).or_default().push_str(&ran.stdout);
        if script.contains("fault crash") {
            // The reader enters the command that the first terminal shows.
            let command = wait_for(&log, |line| {
                let is_of_start = line.contains(" read back from ") || line.contains(" has format ");
                assert!(!is_of_start, "a start that succeeds shows no routine lines: {line}");
                Some(line.split_once("to start it again: ")?.1.to_string())
            });
            let mut terminal = Command::new("bash");
            terminal.current_dir(home.path()).args(["-c", &format!("exec {command}")]);
            let node = terminal.stderr(Stdio::null()).spawn();
            restarted = Some(Process(node.expect("bash runs")));
            let status = || Command::new("bash").args(["-c", &format!("{exports}\nsynod status")]).run().stdout;
            support::wait_for("the node comes back", || status().matches(" follower ").count() == 4);
            assert!(!home.path().join("data").exists(), "the node has not found its data: {command}");
        }
    }
    assert!(restarted.is_some(), "the page kills a leader");
    // Ctrl-C: the launcher waits for its nodes to end.
    let pid = rustix::process::Pid::from_child(&launcher.0);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    assert!(launcher.0.wait().expect("it ends").success());
    printed
}

#[track_caller]
fn assert_in_order(output: &str, parts: &[&str]) {
    let mut rest = output;
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part:?} is missing or out of order:\n{output}")).1;
    }
}

/// Checks what the page says of each step. A step with commands must have a check.
fn check(printed: &BTreeMap<&str, String>) {
    for (heading, output) in printed {
        match *heading {
            "Write and read" => check_write_and_read(output),
            "Trace a write" => check_trace(output),
            "Kill the leader" => check_election(output),
            "Fail an acceptor" => assert_in_order(output, &["OK ", "acceptor is failed", "remembers its promises"]),
            "Partition a node" => check_partition(output),
            _ => panic!("nothing checks the step {heading:?}, which printed:\n{output}"),
        }
    }
}

/// The number of leaders and of followers in the table of `synod status`.
fn roles(output: &str) -> [usize; 2] {
    let column: Vec<&str> = output.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    ["leader", "follower"].map(|role| column.iter().filter(|word| **word == role).count())
}

fn check_write_and_read(output: &str) {
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[..3], ["OK 1", "blue", "OK 2"], "{output}");
    assert!(["blue", "green"].contains(&lines[3]), "a stale read has one of the values:\n{output}");
    assert_eq!(roles(output), [1, 4], "{output}");
}

fn check_trace(output: &str) {
    let (before, _) = output.split_once("done after").unwrap_or_else(|| panic!("no reply is drawn:\n{output}"));
    assert_in_order(before, &["OK ", "put \"color\"", "ACCEPT ", "synced in", "ACCEPTED "]);

    // A slow disk makes the leader send ACCEPT again, so count the lanes at which these arrows end.
    let accepts = output.lines().filter(|line| line.contains("ACCEPT "));
    let receivers = BTreeSet::from_iter(accepts.map(|line| line.chars().position(|it| "▶◀".contains(it))));
    assert_eq!(receivers.len(), 4, "the leader asks all other nodes:\n{output}");
    assert!(before.matches("ACCEPTED ").count() >= 2, "the reply waits for three of five nodes:\n{output}");
}

fn check_election(output: &str) {
    assert_in_order(output, &["OK ", "PREPARE ", "PROMISE ", "ACCEPT ", "ACCEPTED "]);
    assert!(output.matches("PROMISE ").count() >= 2, "the candidate and two others are a majority:\n{output}");
    assert_eq!(roles(output), [1, 3], "one node is dead:\n{output}");

    let trace = output.lines().skip(1).take_while(|line| !line.starts_with("id "));
    assert!(trace.count() <= 20, "{output}");
}

fn check_partition(output: &str) {
    let failure = ["exit code 3\nOK ", "exit code 4\nOK "].into_iter().find(|failure| output.contains(failure));
    let failure = failure.unwrap_or_else(|| panic!("only the write at the isolated node fails:\n{output}"));
    assert_in_order(output, &[failure, "value \"orange\"", "value \"white\""]);
}

/// Runs the page's indented command that has `word`, from the project directory.
fn run_indented(word: &str) -> run::Ran {
    let line = PAGE.lines().find(|line| line.starts_with("    synod ") && line.contains(word));
    let words = line.expect("the page has the command").split_whitespace();
    run::synod(words.skip(1)).current_dir(env!("CARGO_MANIFEST_DIR")).run()
}

#[test]
fn the_tour_works_when_pasted() {
    check(&play(Duration::ZERO, &["--request-timeout", "1s"]));
}

#[test]
fn lesson_shows_each_message_of_the_duel() {
    let command = PAGE.split('`').find(|code| code.starts_with("synod lesson ")).expect("the page names a lesson");
    let ran = run::synod(command.split(' ').skip(1)).run().ok();
    assert_in_order(&ran.stdout, &["PREPARE ballot=1.", "PROMISE ballot=1.", "PREPARE ballot=2.", "PREPARE ballot=3."]);
}

mod slow {
    use super::*;

    /// Longer than the election timeout, so the nodes have reacted to a fault before the next command.
    const TYPING: Duration = Duration::from_secs(3);

    #[test]
    #[ignore = "make test-slow"]
    fn acceptors_fail_at_random() {
        let ran = run_indented("--acceptor-failures").ok();
        assert_in_order(&ran.stderr, &["acceptor failed", "acceptor restarted", "acceptor failed"]);
        // The acceptors go on failing until the nodes have stopped.
        let last = ran.stderr.lines().rfind(|line| !line.contains("WARN"));
        assert!(last.is_some_and(|line| line.starts_with("linearizable")), "{ran:?}");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn proposers_duel() {
        let ran = run_indented("duel.workload").ok();
        assert_in_order(&ran.stderr, &["fault duel", "ballot=", "ballot=", "ballot=", "ends the duel, backoff="]);
        assert!(ran.stderr.lines().last().is_some_and(|line| line.starts_with("linearizable")), "{ran:?}");
    }

    #[test]
    #[ignore = "pauses before each command: make test-slow"]
    fn the_tour_works_when_typed() {
        check(&play(TYPING, &[]));
    }
}
