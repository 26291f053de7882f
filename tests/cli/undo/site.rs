//! One node with a Redis client, and a folder in which the commands run and save their files.

use super::through_proxy;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Ran, Run, with_path};
use crate::support::{PATIENCE, TestCluster, client, directory, start_cluster};
use synod::kv::{Action, Range, Txn};

pub(super) struct Site {
    pub(super) cluster: TestCluster,
    pub(super) redis: Redis,
    folder: tempfile::TempDir,
}

impl Site {
    pub(super) fn start(flags: &[&str]) -> Site {
        let cluster = start_cluster(1, &[&REDIS_FLAGS[..], flags].concat());
        Site { redis: Redis::connect(cluster.redis_address(1)), cluster, folder: directory() }
    }

    pub(super) fn run(&self, line: &str) -> Ran {
        let mut shell = with_path("bash");
        shell.args(["-eo", "pipefail", "-c", line]).envs(self.cluster.variables()).env("SYNOD_TIMEOUT", "30s");
        shell.env("TMPDIR", self.folder.path()).current_dir(&self.folder).run()
    }

    /// Runs `synod undo`, and `writer` between its plan and its first write.
    pub(super) fn undo_beside(&self, words: &str, writer: impl FnOnce() + Send) -> Ran {
        through_proxy(&self.cluster, words.split(' '), self.folder.path(), writer).0
    }

    /// Runs `synod undo`, and counts the bytes that the node sends to it.
    pub(super) fn undo_measured(&self, words: &str) -> (Ran, u64) {
        through_proxy(&self.cluster, words.split(' '), self.folder.path(), || {})
    }

    /// The flag for the node's directory.
    pub(super) fn data_dir(&self) -> String {
        format!("--data-dir {}", self.cluster.data_dir(1).display())
    }

    pub(super) fn saved_files(&self) -> Vec<String> {
        let paths = std::fs::read_dir(&self.folder).expect("it exists").flatten().map(|entry| entry.path());
        paths.map(|path| path.display().to_string()).filter(|path| path.contains("/synod-undo-")).collect()
    }

    pub(super) fn revision(&self) -> u64 {
        client(&self.cluster.addresses(), PATIENCE).revision().expect("read")
    }

    pub(super) fn count(&self, prefix: &'static str) -> u64 {
        client(&self.cluster.addresses(), PATIENCE).count(Range::of_prefix(prefix)).expect("read")
    }

    pub(super) fn items(&self, key: &str) -> String {
        self.run(&format!("synod get {key} --elements | xargs")).ok().stdout.trim().into()
    }

    /// Runs Redis commands, and returns the revision of the last one.
    pub(super) fn write(&mut self, commands: &[&str]) -> u64 {
        for command in commands {
            self.redis.must(command);
        }
        self.revision()
    }

    /// Writes strings, and returns the last revision.
    pub(super) fn fill(&self, prefix: &str, keys: usize, value_bytes: usize) -> u64 {
        let mut client = client(&self.cluster.addresses(), PATIENCE);
        for part in Vec::from_iter(0..keys).chunks(500) {
            let puts = part.iter().map(|number| Action::put(format!("{prefix}{number}"), vec![b'v'; value_bytes]));
            client.txn(Txn::default().then(puts)).expect("written");
        }
        self.revision()
    }

    /// Pushes items of 100 KB. More than two need a staging key.
    pub(super) fn push_large(&mut self, key: &str, items: usize) {
        for number in 0..items {
            self.redis.must_call(&["RPUSH", key, &format!("{number}{}", "x".repeat(100_000))]);
        }
    }

    /// Starts the node after it was killed.
    pub(super) fn start_again(&mut self) {
        self.cluster.start_node(1).expect("it can be run");
        self.cluster.wait_for_quorum(1);
        self.redis = Redis::connect(self.cluster.redis_address(1));
    }

    /// Has the node write a snapshot of its present state.
    pub(super) fn take_snapshot(&mut self) {
        self.run("synod put mark 1; synod del mark").ok();
        let applied = self.cluster.status(1).and_then(|status| status["applied"].as_u64());
        self.run("synod debug 1 snapshot").ok();
        self.cluster.wait_for_status(1, |status| status["snapshot_slot"].as_u64() >= applied);
    }

    /// Restarts the node, so that it has no history.
    pub(super) fn restart_from_snapshot(&mut self) {
        self.take_snapshot();
        self.cluster.kill_node(1);
        self.start_again();
    }
}
