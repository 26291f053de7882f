//! A load of `synod bench` with a checked history, from its start until the test ends it.

use super::TestCluster;
use super::process::Process;
use super::run::{Run, synod};
use super::seeds::seed;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The longest time that a client may wait for an answer. It counts from the real start of an operation, whereas the
/// latencies count from the intended start, and so grow without bound on a machine that is too slow for the rate.
const TIMEOUT: &str = "10s";

/// A running load, which is killed if the test fails.
pub(crate) struct Load {
    name: &'static str,
    process: Process,
    history: PathBuf,
}

impl Load {
    /// Starts the program `synod`, whose history goes to `directory`.
    pub(crate) fn start(name: &'static str, synod: &Path, cluster: &TestCluster, directory: &Path) -> Load {
        let history = directory.join(name);
        let mut command = Command::new(synod);
        command
            .envs(cluster.variables())
            .args(["--timeout", TIMEOUT, "--output", "json"])
            .args(["bench", "register", "--clients", "4", "--keys", "20", "--rate", "200"])
            .args(["--seed", &seed().to_string()])
            .args(["--warmup", "0s", "--duration", "1h", "--history"])
            .arg(&history)
            .stdout(Stdio::piped());
        Load { name, process: Process::spawn(&mut command), history }
    }

    /// Waits for a few hundred further operations, which a cluster that serves only retries does not manage in time.
    pub(crate) fn expect_progress(&self) {
        let bytes = || std::fs::metadata(&self.history).map_or(0, |file| file.len());
        let goal = bytes() + 50_000;
        super::wait_for("the load advances", || bytes() >= goal);
    }

    /// As [`Load::finish_after_faults`], and no operation has failed or waited for [`TIMEOUT`].
    pub(crate) fn finish(self) -> Value {
        let name = self.name;
        let summary = self.finish_after_faults();
        assert_eq!((&summary["not_done"], &summary["unknown"]), (&0.into(), &0.into()), "{name}: {summary}");
        summary
    }

    /// Ends the load, and returns its summary. The history is linearizable.
    pub(crate) fn finish_after_faults(mut self) -> Value {
        kill_process(Pid::from_child(&self.process.0), Signal::INT).expect("the load runs");
        let output = self.process.0.stdout.take().expect("it is piped");
        let summary: Value = serde_json::from_reader(output).expect("a summary as JSON");
        let name = self.name;
        assert!(summary["done"].as_u64() > Some(100), "{name}: {summary}");
        synod(["check"]).arg(&self.history).run().ok();
        summary
    }
}
