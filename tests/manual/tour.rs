//! Runs `docs/tour.md` like a new user: every command, in order, against the cluster of `synod cluster`.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{self, Run, lines_of};
use crate::support::{self, PATIENCE};
use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;

const PAGE: &str = include_str!("../../docs/tour.md");
/// Number of port blocks to try.
const STARTS_MAX: usize = 10;

/// The commands of the page, one script for each block.
fn scripts() -> Vec<&'static str> {
    let blocks = PAGE.split("```sh\n").skip(1);
    blocks.map(|rest| rest.split("```").next().unwrap_or_default()).collect()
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
fn start(directory: &std::path::Path) -> (Process, String, Receiver<String>, Ports) {
    for _ in 0..STARTS_MAX {
        let ports = Ports::reserve();
        let port = ports.base.to_string();
        let mut launcher = run::synod(["cluster", "--nodes", "5", "--base-port", &port, "--data-dir"])
            .arg(directory)
            .args(["--", "--segment-bytes", "8MiB"])
            .args(support::LONG_ELECTION_TIMEOUT)
            .start();
        let (stdout, stderr) = (launcher.stdout.take(), launcher.stderr.take());
        let (printed, log) = (lines_of(stdout.expect("piped")), lines_of(stderr.expect("piped")));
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

#[test]
fn the_commands_of_the_tour_work_in_order() {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let (mut launcher, exports, log, _ports) = start(directory.path());
    let mut restarted = None;
    let scripts = scripts();
    assert!(scripts.len() >= 5, "the page has its blocks of commands");
    for script in scripts {
        Command::new("bash")
            .args(["-euo", "pipefail", "-c", &format!("{exports}\n{script}")])
            .env("SYNOD_TIMEOUT", "30s")
            .run()
            .ok();
        if script.contains("fault crash") {
            // The reader enters the command that the first terminal shows.
            let command = wait_for(&log, |line| {
                let is_of_start = line.contains(" read back from ") || line.contains(" has format ");
                assert!(!is_of_start, "a start that succeeds shows no routine lines: {line}");
                Some(line.split_once("to start it again: ")?.1.to_string())
            });
            let node = Command::new("bash").args(["-c", &format!("exec {command}")]).stderr(Stdio::null()).spawn();
            restarted = Some(Process(node.expect("bash runs")));
            let status = || Command::new("bash").args(["-c", &format!("{exports}\nsynod status")]).run().stdout;
            support::wait_for("the node comes back", || status().matches(" follower ").count() == 4);
        }
    }
    assert!(restarted.is_some(), "the page kills a leader");
    // Ctrl-C: the launcher waits for its nodes to end.
    let pid = rustix::process::Pid::from_child(&launcher.0);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    assert!(launcher.0.wait().expect("it ends").success());
}
