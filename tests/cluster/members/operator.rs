//! What an operator does: runs commands, and starts and stops nodes.

use crate::support::load::Load;
use crate::support::run::{SYNOD, read_to, with_path};
use crate::support::{self, TestCluster, start_cluster_within};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

/// Timeout of every wait, which is sufficient on a busy machine, too.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster, and the nodes that it may get later.
pub(crate) struct Operator {
    pub(crate) cluster: TestCluster,
}

impl Operator {
    pub(super) fn start(founders: u16, all: u16, flags: &[&str]) -> Operator {
        let cluster = start_cluster_within(founders, all, flags);
        let mut operator = Operator { cluster };
        operator.wait_for_founders(founders, 1);
        operator
    }

    /// Three founders with `--join`, which all later nodes get too.
    pub(crate) fn init(all: u16, flags: &[&str]) -> Operator {
        let cluster = start_cluster_within(0, all, &[flags, &support::LONG_ELECTION_TIMEOUT].concat());
        let mut operator = Operator { cluster };
        operator.cluster.set_uses_join(true);
        operator.launch(&[1, 2, 3], &[1, 2, 3]);
        operator.run("synod init 1=db1:7001 2=db2:7001 3=db3:7001");
        operator.wait_for_founders(3, 2);
        operator
    }

    /// A change is refused until the founders have reported to the leader.
    fn wait_for_founders(&mut self, founders: u16, config: u64) {
        let is_current = |view: &Value| (0..founders.into()).all(|at: usize| view["members"][at]["problem"].is_null());
        self.wait_for_members(|view| {
            view["config"].as_u64() >= Some(config) && view["complete"] == true && is_current(view)
        });
    }

    /// Starts shell commands, in which `db4:7001` stands for the address of node 4. Both outputs go to one pipe.
    pub(crate) fn spawn(&self, script: &str) -> Child {
        let address =
            |script: String, id| script.replace(&format!("db{id}:7001"), &self.cluster.address(id).to_string());
        let script = self.cluster.ids().into_iter().fold(script.to_owned(), address);
        let mut command = with_path("bash");
        command
            .args(["-ec", &format!("exec 2>&1\n{script}")])
            .env("SYNOD_TIMEOUT", "20s")
            .envs(self.cluster.variables())
            .stdout(Stdio::piped());
        command.spawn().expect("bash runs")
    }

    /// Waits for the end of a command, and returns its output.
    pub(crate) fn wait(&mut self, mut child: Child) -> (ExitStatus, String) {
        let has_ended = self.cluster.wait_until(PATIENCE, |_| child.try_wait().is_ok_and(|end| end.is_some()));
        assert!(has_ended || child.kill().is_err(), "the command does not end");
        let output = child.wait_with_output().expect("it has ended");
        (output.status, String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(crate) fn try_run(&mut self, script: &str) -> (Option<i32>, String) {
        let (status, shown) = self.wait(self.spawn(script));
        println!("$ {}\n{shown}", script.trim_end());
        (status.code(), shown)
    }

    /// Runs commands that must succeed.
    pub(crate) fn run(&mut self, script: &str) -> String {
        let until = support::now() + PATIENCE;
        let (mut code, mut shown) = self.try_run(script);
        // On a busy machine, a voter's last report may be too old for a moment.
        while code == Some(3) && shown.contains(" current, and ") && support::now() < until {
            (code, shown) = self.try_run(script);
        }
        assert_eq!(code, Some(0), "{script}\n{shown}");
        shown
    }

    /// Waits until the JSON of `synod members` is as expected.
    pub(super) fn wait_for_members(&mut self, is_so: impl Fn(&Value) -> bool) {
        let until = support::now() + PATIENCE;
        loop {
            let (_, shown) = self.wait(self.spawn("synod --output json members"));
            if serde_json::from_str(&shown).is_ok_and(|view| is_so(&view)) {
                return;
            }
            assert!(support::now() < until, "the members stay as they are: {shown}");
        }
    }

    /// Starts those of `ids` that are not running, with `listed` in `--cluster` or `--join`.
    pub(crate) fn launch(&mut self, ids: &[u16], listed: &[u16]) {
        self.cluster.set_listed(listed.to_vec());
        for id in ids {
            if !self.cluster.is_running(*id) {
                self.cluster.start_node(*id).expect("the node starts");
            }
        }
    }

    /// Restarts one node after the other, each once the last one is ready.
    pub(super) fn restart(&mut self, ids: &[u16], listed: &[u16]) {
        for id in ids {
            self.stop(*id);
            self.launch(&[*id], listed);
            self.wait_until_ready(*id);
        }
    }

    pub(crate) fn stop(&mut self, id: u16) {
        if self.cluster.signal(id, Signal::TERM) {
            assert!(self.cluster.wait_for_end(id).success(), "node {id} does not end cleanly");
        }
    }

    pub(super) fn stop_all_but(&mut self, kept: &[u16]) {
        let others = self.cluster.ids().into_iter().filter(|id| !kept.contains(id));
        for id in others {
            self.stop(id);
        }
    }

    pub(super) fn wait_until_ready(&mut self, id: u16) {
        let is_ready = self.cluster.wait_until(PATIENCE, |nodes| {
            nodes.status(id).is_some() && support::http_get(nodes.debug_address(id), "/readyz", "localhost").0 == 200
        });
        assert!(is_ready, "node {id} is not ready: {:?}", self.cluster.ask(id, "ready"));
    }

    /// All of `voters` are ready, know each other as the voters, and hold the same data.
    pub(super) fn check_voters(&mut self, voters: &[u16]) {
        for id in voters {
            self.wait_until_ready(*id);
            self.cluster.wait_for_status(*id, |status| status["voters"] == json!(voters));
        }
        let endpoints = Vec::from_iter(voters.iter().map(|id| format!("db{id}:7001"))).join(",");
        self.run(&format!("synod --endpoints {endpoints} verify"));
    }
}

/// Reads the output of a running command up to `text`.
pub(super) fn read_until(child: &mut Child, text: &str) {
    read_to(text, child.stdout.as_mut().expect("it is piped"));
}

/// Reads and writes of the listed nodes, whose history is checked.
pub(super) fn load(cluster: &TestCluster, directory: &Path) -> Load {
    Load::start("history", Path::new(SYNOD), cluster, directory)
}
