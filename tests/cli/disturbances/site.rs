//! A cluster and a folder in which commands run, and the ways to stop a command halfway.

use super::gate;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, with_path};
use crate::support::{self, PATIENCE, TestCluster, start_cluster};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Sender, channel};
use synod_cluster::local::REDIS_ADDRESS;
use tempfile::TempDir;

/// A command that only reads is halfway when it has received this much.
const HALFWAY_BYTES: usize = 300_000;
const STAGING_MARK: &str = ".synod-import-";

/// The content of each key.
pub(super) type Keys = BTreeMap<String, String>;

pub(super) struct Site {
    pub(super) cluster: TestCluster,
    folder: TempDir,
}

/// A command that stands still halfway.
pub(super) struct Halted {
    process: Process,
    /// Dropping it opens the gate.
    gate: Sender<()>,
    errors: PathBuf,
}

impl Site {
    pub(super) fn start(nodes: u16, flags: &[&str]) -> Site {
        let cluster = start_cluster(nodes, &[&["--redis-listen", REDIS_ADDRESS], flags].concat());
        Site { cluster, folder: support::directory() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a file has a folder")).expect("the folder is writable");
        fs::write(path, text).expect("the folder is writable");
    }

    /// Runs a shell line in the folder.
    pub(super) fn run(&self, line: &str) -> Ran {
        self.shell(line).run()
    }

    pub(super) fn shell(&self, line: &str) -> Command {
        let mut shell = with_path("sh");
        shell.args(["-c", line]).current_dir(&self.folder).envs(self.cluster.variables()).env("SYNOD_TIMEOUT", "30s");
        shell.env("TMPDIR", self.folder.path());
        shell.stdin(std::process::Stdio::null());
        shell
    }

    pub(super) fn import(&self, lines: &str) {
        self.shell("synod import -").run_with(lines).ok();
    }

    pub(super) fn redis(&self) -> Redis {
        let id = self.cluster.ids().into_iter().find(|id| self.cluster.is_running(*id));
        Redis::connect(self.cluster.redis_address(id.expect("a node runs")))
    }

    /// The keys that a shell line exports.
    pub(super) fn keys(&self, export: &str) -> Keys {
        keys_of(&self.run(export).ok().stdout)
    }

    /// The address of a gate to the leader, or to another node once that is gone.
    pub(super) fn gate(&mut self, hook: impl FnMut(usize) + Send + 'static) -> String {
        let leader = self.cluster.wait_for_leader();
        gate::start([leader].into_iter().chain(self.cluster.ids()).map(|id| self.cluster.address(id)).collect(), hook)
    }

    /// Starts a shell line that ends with `exec`, and stops it after its first write, or in the middle of a long read.
    pub(super) fn halt(&mut self, line: &str) -> Halted {
        self.halt_after(line, HALFWAY_BYTES)
    }

    /// As [`Site::halt`], for a read that is halted after `read_bytes`.
    pub(super) fn halt_after(&mut self, line: &str, read_bytes: usize) -> Halted {
        let mut client = support::client(&self.cluster.addresses(), PATIENCE);
        let revision = client.revision().expect("the cluster answers");
        let (reach, reached) = channel();
        let (gate, opened) = channel::<()>();
        let mut reach = Some(reach);
        let address = self.gate(move |bytes| {
            let is_halfway = |_: &mut _| bytes > read_bytes || client.revision().is_ok_and(|now| now > revision);
            if let Some(reach) = reach.take_if(is_halfway) {
                let _ = reach.send(()); // the test may have failed
                // Blocks until the test drops its end of the channel.
                while opened.recv().is_ok() {}
            }
        });
        let errors = self.path(&format!("errors-{address}"));
        let output = File::create(&errors).expect("the folder is writable");
        let mut shell = self.shell(line);
        shell.env("SYNOD_ENDPOINTS", address).stdout(output.try_clone().expect("a descriptor")).stderr(output);
        let mut halted = Halted { process: Process::spawn(&mut shell), gate, errors };
        self.cluster.wait_for("the command is halfway", |_| {
            let has_ended = halted.process.0.try_wait().expect("it is a child").is_some();
            assert!(!has_ended, "{line}: {:?}", fs::read_to_string(&halted.errors));
            reached.try_recv().is_ok()
        });
        halted.signal(Signal::STOP); // otherwise it would soon try another node, past the gate
        halted
    }
}

impl Halted {
    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).expect("it is a child");
    }

    /// Lets the command go on. Returns its exit code and its output.
    pub(super) fn finish(mut self) -> (Option<i32>, String) {
        self.signal(Signal::CONT);
        drop(self.gate);
        let status = self.process.0.wait().expect("it is a child");
        (status.code(), fs::read_to_string(self.errors).expect("it is text"))
    }
}

/// The line of the hash `k/hash`, whose fields have a thousand of these letters each. One load holds about 260 fields.
pub(super) fn hash_line(fields: usize, letter: &str) -> String {
    let elements = Vec::from_iter((0..fields).map(|field| json!([format!("{field:04}"), letter.repeat(1000)])));
    format!("{}\n", json!({ "key": "k/hash", "type": "hash", "elements": elements }))
}

/// The keys in the lines of an export. Staging keys are left out, and must expire.
pub(super) fn keys_of(lines: &str) -> Keys {
    let mut keys = Keys::new();
    for line in lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")) {
        let key = line["key"].as_str().expect("the key is text");
        if key.contains(STAGING_MARK) {
            assert!(line["ttl_ms"].is_u64() || line["continued"] == true, "{key} never expires");
            continue;
        }
        let parts = line["elements"].as_array().map_or(std::slice::from_ref(&line["value"]), Vec::as_slice);
        keys.entry(key.into()).or_default().extend(parts.iter().map(Value::to_string));
    }
    keys
}
