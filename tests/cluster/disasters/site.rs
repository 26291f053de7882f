//! The machines of a cluster, and an operator's shell.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{Run, with_path};
use crate::support::{self, PATIENCE, SYNODD};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The keys that every cluster gets, and must have in the end.
const DATA: &str =
    "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n{\"key\":\"c\",\"value\":\"3\"}\n";

/// How nodes find each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Join,
    /// `--join`, with TLS.
    Secure,
    Cluster,
}

/// Machine N has the address `dbN:7001` and the directory `/data/N`, as in the documents.
pub(super) struct Site {
    running: BTreeMap<u16, Process>,
    mode: Mode,
    is_writing: bool,
    founders: Vec<u16>,
    /// The machines in `SYNOD_ENDPOINTS`.
    pub(super) endpoints: Vec<u16>,
    place: tempfile::TempDir,
    ports: Ports,
}

impl Site {
    /// A serving cluster with [`DATA`], and its backup in `monday.snap`.
    pub(super) fn found(size: u16, mode: Mode) -> Site {
        let mut site = Site {
            running: BTreeMap::new(),
            mode,
            is_writing: false,
            founders: (1..=size).collect(),
            endpoints: (1..=size).collect(),
            place: tempfile::tempdir().expect("a directory"),
            ports: Ports::reserve(),
        };
        fs::create_dir(site.path("data")).expect("a directory");
        fs::write(site.path("data.jsonl"), DATA).expect("a file");
        if mode == Mode::Secure {
            site.run("synod certs init certs --nodes 1=db1:7001,2=db2:7001,3=db3:7001");
        }
        site.start_all();
        if mode != Mode::Cluster {
            site.run(&format!("synod init {}", site.list()));
        }
        site.run("synod import data.jsonl; synod backup monday.snap");
        site.wait_until_healthy();
        site
    }

    fn list(&self) -> String {
        Vec::from_iter(self.founders.iter().map(|id| format!("{id}=db{id}:7001"))).join(",")
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.place.path().join(name)
    }

    /// Replaces the documents' addresses and directories.
    fn localize(&self, text: &str) -> String {
        let address = |text: String, id: u16| text.replace(&format!("db{id}:7001"), &self.ports.address(id));
        let text = text.replace(" /data/", " data/").replace(" /backup/", " ");
        (1..=9).fold(text, address)
    }

    pub(super) fn start_all(&mut self) {
        self.start(&self.founders.clone());
    }

    /// Starts nodes with the usual flags.
    pub(super) fn start(&mut self, ids: &[u16]) {
        for id in ids {
            self.start_with(*id, "");
        }
    }

    pub(super) fn start_with(&mut self, id: u16, flags: &str) {
        let list = self.list();
        let own = match self.mode {
            Mode::Join => format!("--join {list}"),
            Mode::Secure => format!(
                "--join {list} --tls-ca certs/node-{id}/ca.crt --tls-cert certs/node-{id}/tls.crt \
                 --tls-key certs/node-{id}/tls.key"
            ),
            Mode::Cluster => format!("--cluster {list}"),
        };
        self.start_as(id, &format!("--id {id} {own} {flags}"));
    }

    /// Starts a process on a machine, with any id and peers.
    pub(super) fn start_as(&mut self, machine: u16, flags: &str) {
        let flags = self.localize(&format!(
            "{flags} --listen db{machine}:7001 --data-dir /data/{machine} --debug-listen off --segment-bytes 4MiB \
             --allow-faults --exit-with-parent"
        ));
        let log = File::options().create(true).append(true).open(self.path("nodes.log"));
        let mut command = Command::new(SYNODD);
        command.args(flags.split_whitespace()).current_dir(&self.place).env_clear();
        let process = Process::spawn(command.stdin(Stdio::piped()).stderr(log.expect("a file")));
        assert!(self.running.insert(machine, process).is_none(), "{machine} is running");
    }

    pub(super) fn stop(&mut self, machines: &[u16]) {
        self.running.retain(|machine, _| !machines.contains(machine));
    }

    /// Stops nodes, and moves their directories to `/data/N.old`.
    pub(super) fn move_aside(&mut self, machines: &[u16]) {
        self.stop(machines);
        for id in machines {
            self.run(&format!("rm -rf /data/{id}.old; mv /data/{id} /data/{id}.old"));
        }
    }

    /// Stops nodes, and destroys their data.
    pub(super) fn lose(&mut self, machines: &[u16]) {
        self.stop(machines);
        for id in machines {
            self.run(&format!("rm -r /data/{id}"));
        }
    }

    /// Waits for the end of a node that cannot start, and returns the log.
    pub(super) fn wait_for_exit(&mut self, machine: u16) -> String {
        let mut process = self.running.remove(&machine).expect("it was started");
        support::wait_for("the node exits", || process.0.try_wait().is_ok_and(|end| end.is_some()));
        fs::read_to_string(self.path("nodes.log")).expect("the log")
    }

    /// Rewrites a key with its value before each look at the cluster, so that the nodes have something to sync.
    pub(super) fn keep_writing(&mut self) {
        self.is_writing = true;
    }

    /// Runs shell commands as they are, without `-e`. Returns whether the last succeeded, and both outputs.
    pub(super) fn try_run(&self, script: &str) -> (bool, String) {
        let endpoints = Vec::from_iter(self.endpoints.iter().map(|id| format!("db{id}:7001")));
        let mut command = with_path("bash");
        command
            .args(["-c", &format!("exec 2>&1\n{}", self.localize(script))])
            .current_dir(&self.place)
            .env("SYNOD_TIMEOUT", "20s")
            .env("SYNOD_ENDPOINTS", self.localize(&endpoints.join(",")));
        if self.mode == Mode::Secure {
            command.envs([
                ("SYNOD_TLS_CA", "certs/user-admin/ca.crt"),
                ("SYNOD_TLS_CERT", "certs/user-admin/tls.crt"),
                ("SYNOD_TLS_KEY", "certs/user-admin/tls.key"),
            ]);
        }
        let ran = command.run();
        (ran.code == Some(0), ran.stdout)
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        let (is_done, shown) = self.try_run(&format!("set -e\n{script}"));
        assert!(is_done, "{script}\n{shown}");
        shown
    }

    /// Repeats commands until their output is as expected: nodes need time to notice what has happened.
    #[track_caller]
    pub(super) fn wait_for(&self, script: &str, is_so: impl Fn(&str) -> bool) -> String {
        let until = support::now() + PATIENCE;
        loop {
            if self.is_writing {
                self.run("synod --endpoints db1:7001 put a 1");
            }
            let (_, shown) = self.try_run(script);
            if is_so(&shown) {
                return shown;
            }
            assert!(support::now() < until, "{script} keeps printing\n{shown}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until `status` has this diagnosis with these words, and `doctor` and `members` print the same. Returns the
    /// advice.
    #[track_caller]
    pub(super) fn wait_for_advice(&self, name: &str, words: &str) -> String {
        let words = self.localize(words);
        // The text can still change while nodes start, so each command is compared with a status just before it.
        let advice = |shown: &str| {
            let status: Value = serde_json::from_str(shown.lines().next()?).ok()?;
            for node_status in status["nodes"].as_array()?.iter().filter_map(|node| node.get("status")) {
                assert!(node_status["voter_code"].is_string(), "{node_status}");
            }

            let found = &status["diagnosis"];
            if found["name"] != name {
                return None;
            }
            let advice = found["advice"].as_str()?;
            (advice.contains(&words) && shown.ends_with(&format!("-> {advice}\n"))).then(|| advice.to_owned())
        };
        let [.., last] = ["status", "doctor", "--timeout 300ms members"].map(|command| {
            let script = format!("synod --output json status; synod {command}");
            self.wait_for(&script, |shown| advice(shown).is_some())
        });
        advice(&last).expect("it was checked")
    }

    #[track_caller]
    pub(super) fn wait_until_healthy(&self) {
        self.wait_for("synod --output json status", |shown| {
            let status: Value = serde_json::from_str(shown).unwrap_or_default();
            let votes = |node: &Value| node["status"]["voter"] == true;
            status["diagnosis"].is_null() && status["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(votes))
        });
    }

    /// Every endpoint serves the data.
    #[track_caller]
    pub(super) fn check_data(&self) {
        for id in &self.endpoints {
            self.run(&format!("synod --endpoints db{id}:7001 export 2>/dev/null | cmp - data.jsonl"));
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.path("nodes.log")).unwrap_or_default());
        }
    }
}
