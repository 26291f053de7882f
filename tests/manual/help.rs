//! Runs the examples in the help of `synod` and `synodd`.

use crate::cluster::members::operator::Operator;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{Run, lines_of, synod, with_path};
use crate::support::{self, PATIENCE, SYNODD};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command};

/// A unit test checks that each command's help shows its part of this file.
const TOPICS: &str = include_str!("../../src/cli/help.txt");

/// A command that runs until a signal. It ends with the test, and so do the nodes that it starts.
struct Endless(Child);

impl Drop for Endless {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        }
        let _ = self.0.wait();
    }
}

#[test]
fn every_example_in_the_help_runs() {
    let mut operator = Operator::init(6, &[]);
    let mut client = support::client(&operator.cluster.addresses(), PATIENCE);
    let secured = support::start_cluster(1, &[support::TLS]);
    let directory = support::directory();
    let ports = Ports::reserve();
    let link = |target: &Path, name: &str| symlink(target, directory.path().join(name)).expect("a link");
    link(&Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads"), "workloads");
    link(operator.cluster.data_dir(1).parent().expect("a directory"), "data");
    let status = operator.cluster.status(1).expect("it answers");
    let token = format!("{}-{:032x}-1-{:x}", status["cluster_id"].as_str().expect("an id"), 7, 60_000);
    let setup = format!(
        "set -o pipefail; exec </dev/null; cd '{}'; TOKEN={token}; export SYNOD_BASE_PORT={}",
        directory.path().display(),
        ports.base
    );

    for line in TOPICS.lines().filter_map(|line| line.strip_prefix("  ")) {
        let (example, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let example = example.replace("db1:7101", &operator.cluster.debug_address(1).to_string());
        let example = example.replace("playground", "playground --port 0");
        match Vec::from_iter(example.split(' '))[1..] {
            ["members", "add", "4=db4:7001"] => operator.launch(&[4, 5, 6], &[1, 2, 3]),
            ["salvage", ..] => operator.cluster.kill_all(),
            _ => {}
        }
        if comment.contains("Ctrl-C") {
            let mut endless = Endless(operator.spawn(&format!("{setup}; exec {example} 2>errors")));
            let lines = lines_of(endless.0.stdout.take().expect("it is piped"));
            support::wait_for(line, || {
                if example.contains("watch") {
                    client.put("color", "green").and_then(|_| client.put("app/port", "80")).expect("writes are served");
                }
                let has_ended = endless.0.try_wait().expect("it is a child").is_some();
                assert!(!has_ended, "{line}: {:?}", std::fs::read_to_string(directory.path().join("errors")));
                lines.try_recv().is_ok()
            });
        } else if example.contains("settle") {
            let (code, shown) = operator.try_run(&format!("{setup}; {example}"));
            assert!(code == Some(3) && shown.contains("has not run"), "{line}: {code:?} {shown}");
        } else if example.starts_with("synod user ") {
            // Users need TLS.
            let mut shell = with_path("bash");
            shell.args(["-c", &format!("{setup}; {example}")]).envs(secured.variables()).run().ok();
        } else if example.contains("doctor") {
            // A busy machine gives it something to complain about.
            let (code, shown) = operator.try_run(&format!("{setup}; {example}"));
            assert!(matches!(code, Some(0 | 1)), "{line}: {code:?} {shown}");
        } else {
            // Unlike `-e`, this notices a failure before `&&`.
            operator.run(&format!("{setup}; {example} || exit"));
        }
    }
}

#[test]
fn the_help_of_a_node_has_an_example_and_groups() {
    let help = Command::new(SYNODD).arg("--help").run().ok().stdout;
    for (heading, flag) in [("Redis", "redis-bytes"), ("Security", "tls-ca"), ("Memory and connections", "quota")] {
        let group = help.split("\n\n").find(|group| group.starts_with(heading)).expect(heading);
        assert!(group.contains(&format!("--{flag} <")), "{help}");
    }
    let directory = support::directory();
    let ports = Ports::reserve();
    let example = help.lines().find_map(|line| line.strip_prefix("  synodd ")).expect("an example");
    let example = example.replace("127.0.0.1:7001", &ports.address(1));
    let _node = Process(with_path("synodd").args(example.split(' ')).current_dir(&directory).start());
    support::wait_for("the node serves", || {
        synod(["--endpoints", &ports.address(1), "put", "k", "v"]).run().code == Some(0)
    });
}

#[test]
fn the_usage_after_an_error_does_not_require_flags_from_the_environment() {
    let ran = synod(["put", "a"]).env("SYNOD_ENDPOINTS", Ports::reserve().address(1)).run();
    ran.reports(2, "Usage: synod put [OPTIONS] <KEY> <VALUE>\n");
}
