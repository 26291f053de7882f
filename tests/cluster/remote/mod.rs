//! The diagnostic tools, given one endpoint. `hosts` runs them between separate machines.

mod hosts;
mod sick_hosts;

use crate::support::process::Process;
use crate::support::run::{Run, SYNOD};
use crate::support::{TLS, TestCluster, now, start_cluster};
use serde_json::Value;
use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Time limit of every wait, which is sufficient on a busy machine, too.
const PATIENCE: Duration = Duration::from_secs(60);

/// The host and the user with which `synod` runs.
struct Shell<'a> {
    program: Box<dyn Fn() -> Command + 'a>,
    variables: Vec<(&'static str, OsString)>,
}

impl Shell<'_> {
    /// On this machine, with node `id` as the only endpoint.
    fn at(cluster: &TestCluster, id: u16) -> Shell<'static> {
        let shell = Shell { program: Box::new(|| Command::new(SYNOD)), variables: cluster.variables() };
        shell.with("SYNOD_ENDPOINTS", cluster.address(id).to_string())
    }

    fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    fn command(&self, line: &str) -> Command {
        let mut command = (self.program)();
        command.args(line.split(' ')).stdin(Stdio::null());
        command.envs(self.variables.iter().cloned());
        command
    }

    /// The exit code, and standard output followed by standard error.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        self.command(line).run().merged()
    }

    /// Repeats a command until it exits with `code` and prints all `parts`. Returns its output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let until = now() + PATIENCE;
        loop {
            let (found, text) = self.run(line);
            if found == Some(code) && parts.iter().all(|part| text.contains(part)) {
                return text;
            }
            assert!(now() < until, "{line}: expected {code} {parts:?}, got {found:?}\n{text}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Every tool covers the three nodes of a healthy cluster.
    #[track_caller]
    fn expect_all_tools_work(&self) {
        self.expect("status", 0, &["\n1 ", "\n2 ", "\n3 ", " leader "]);
        self.expect("debug leader put color blue", 0, &["OK"]);
        self.expect("verify", 0, &["equal: n1 n2 n3 agree"]);
        for id in 1..=3 {
            self.expect(&format!("debug {id} config"), 0, &[&format!("id {id}\n")]);
        }
        self.expect("debug 4 status", 2, &["the members are 1, 2, 3"]);
        self.expect("debug 3 trace 1", 0, &["node 1 ", "node 2 ", "node 3 "]);
        self.expect("explain color", 0, &["of 3 nodes"]);
        self.expect("trace color", 0, &["ACCEPTED"]);
        let top = self.expect("--output json top --interval 10ms", 0, &[]);
        assert!(!top.contains("\"requests_per_s\":null"), "{top}");
        // A slow disk of the test machine is a finding, so the exit code is not checked.
        let (_, doctor) = self.run("doctor");
        assert!(doctor.contains("node 3: a sync takes"), "{doctor}");
        let bundle = self.expect("bundle -", 0, &[]);
        let bundle: Value = serde_json::from_str(&bundle).expect("no report is missing");
        let reports = bundle["reports"].as_array().expect("a list").iter();
        let ids: Vec<&Value> = reports.map(|report| &report["status"]["id"]).collect();
        assert_eq!(ids, [1, 2, 3]);
    }

    /// `tail -f` shows the messages of node `id`, and ends when its output is closed.
    fn expect_live_events(&self, id: u16) {
        let mut tail = Process::spawn(self.command(&format!("debug {id} tail -f")).stdout(Stdio::piped()));
        let lines = BufReader::new(tail.0.stdout.take().expect("it is piped")).lines();
        let lines: Vec<String> = lines.map_while(Result::ok).take(20).collect();
        let is_foreign = |line: &String| line.contains(&format!("> n{id} ")) || line.contains(&format!("- n{id} "));
        assert!(lines.len() == 20 && !lines.iter().any(is_foreign), "{lines:?}");
        assert!(lines.iter().all(|line| !line.starts_with("next")), "{lines:?}");
        assert!(tail.0.wait().expect("it ends").success());
    }

    /// Makes node 3 diverge.
    fn expect_divergence_is_found(&self) {
        self.expect("debug 3 fault corrupt", 0, &["OK"]);
        self.expect("debug 1 put color red", 0, &["OK"]);
        let reported = "node 3 reports that it diverged";
        self.expect("verify", 1, &["DIFFERENT", "n1 n2, the majority", reported]);
        self.expect("status", 0, &["does not vote: its state differs"]);
        self.expect("doctor", 1, &["node 3: its data differs"]);
    }
}

/// All nodes advertise the address of node 1 of another cluster, as loopback addresses do behind a tunnel.
#[test]
fn nodes_whose_addresses_lead_elsewhere_are_asked_through_the_endpoint() {
    let other = start_cluster(1, &["--allow-faults"]);
    let elsewhere = other.address(1).to_string();
    let flags = ["--allow-faults", "--advertise", &elsewhere];
    let cluster = start_cluster(3, &flags);
    let shell = Shell::at(&cluster, 2);
    shell.expect("status", 0, &["asked through n2", "node 1 of another cluster"]);
    shell.expect_all_tools_work();
    shell.expect_live_events(1);
    shell.expect("debug 1 watch k", 3, &["needs a direct connection"]);
    shell.expect(&format!("debug 1 put k {}", "v".repeat(5_000)), 2, &["too_large"]);
    shell.expect_divergence_is_found();
    shell.expect("debug 1 fault crash", 0, &["node 1 has crashed"]);
    shell.expect("debug 1 fault crash", 5, &["node 2 cannot reach node 1"]);
    Shell::at(&other, 1).expect("debug 1 status", 0, &["keys 0\n"]);
}

#[test]
fn missing_nodes_and_a_missing_quorum_are_reported() {
    let mut cluster = start_cluster(3, &[TLS]);
    let shell = Shell::at(&cluster, 1);
    shell.expect("verify", 0, &["equal: n1 n2 n3 agree"]);
    shell.expect("debug 2 fault crash", 3, &["faults_off"]);
    let script = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&script, "fault 2 isolate 1s\n").expect("it can be written");
    let (code, text) = shell.run(&format!("run {}", script.path().display()));
    assert!(code != Some(0) && text.contains("node 2: faults_off"), "{text}");

    // The debug port needs a certificate on the node's own machine too.
    let mut local = Shell::at(&cluster, 1);
    local.variables.retain(|(name, _)| *name == "SYNOD_ENDPOINTS");
    local.expect("verify", 5, &["need TLS", "NOT COMPARED: n1"]);

    cluster.kill_node(3);
    shell.expect("status", 0, &["\n3 ", "down: connection refused\n"]);
    shell.expect("verify", 5, &["NOT COMPARED: n3"]);
    shell.expect("doctor", 1, &["all voters vote (only 2 of 3 checked)"]);
    shell.expect("bundle -", 0, &["node 3 gave no report"]);

    cluster.kill_node(2);
    shell.expect("status", 1, &["no quorum: no node that answers (1 of 3)"]);
    shell.expect("--timeout 300ms get k", 3, &["the node cannot reach a majority"]);
    shell.expect("verify", 5, &["only n1", "NOT COMPARED: n2 n3"]);
    shell.expect("debug 1 ready", 1, &["not_ready"]);
    shell.expect("top --interval 10ms", 0, &["no leader", "node 2 does not answer"]);
}
