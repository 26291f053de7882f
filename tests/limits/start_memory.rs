//! A node that starts with little memory for its data.

use crate::support::redis::Redis;
use crate::support::{SYNODD, TestCluster, start_wrapped_cluster};
use std::path::PathBuf;
use std::process::Command;
use synod_cluster::local::REDIS_ADDRESS;
use tempfile::TempDir;

const VALUES: u64 = 200;
const VALUE_BYTES: usize = 200_000;

/// A single node with 38 MiB of data, whose memory can change between its starts.
struct Site {
    cluster: TestCluster,
    directory: TempDir,
}

impl Site {
    fn filled(has_snapshot: bool) -> Site {
        let directory = tempfile::tempdir().unwrap();
        let limited = directory.path().join("synodd");
        std::fs::write(directory.path().join("synodd.kib"), "1000000").unwrap();
        // Another process writes it: a program cannot start while a child of this one has inherited it open for writing.
        let script = format!("#!/bin/sh\nulimit -c 0\nulimit -d $(cat \"$0.kib\")\nexec '{SYNODD}' \"$@\"");
        let mut write = Command::new("sh");
        write.args(["-c", r#"printf '%s\n' "$1" >"$0" && chmod +x "$0""#]);
        assert!(write.arg(&limited).arg(script).status().unwrap().success());

        let mut cluster = start_wrapped_cluster(&limited, 1, &["--redis-listen", REDIS_ADDRESS]);
        let mut redis = Redis::connect(cluster.redis_address(1));
        for key in 0..VALUES {
            assert_eq!(redis.call_patiently(&["SET", &key.to_string(), &"v".repeat(VALUE_BYTES)]), "+OK");
        }
        if has_snapshot {
            cluster.wait_for("a snapshot begins", |nodes| nodes.ask(1, "snapshot").is_ok());
            cluster.wait_for("it is written", |nodes| {
                nodes.status(1).is_some_and(|status| status["snapshot_slot"].as_u64() > Some(0))
            });
        }
        Site { cluster, directory }
    }

    fn limit_file(&self) -> PathBuf {
        self.directory.path().join("synodd.kib")
    }

    fn starts_with(&mut self, mebibytes: u64) {
        self.cluster.kill_node(1);
        std::fs::write(self.limit_file(), (mebibytes << 10).to_string()).unwrap();
        self.cluster.start_node(1).unwrap();
        self.cluster
            .wait_for("all keys are back", |nodes| nodes.status(1).is_some_and(|status| status["keys"] == VALUES));
    }

    /// Starts the node with too little memory, and returns the mebibytes that it asks for.
    fn needs_beyond(&mut self, mebibytes: u64) -> u64 {
        let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", self.cluster.pid(1).unwrap())).unwrap();
        self.cluster.kill_node(1);
        std::fs::write(self.limit_file(), (mebibytes << 10).to_string()).unwrap();

        let mut node = Command::new(self.directory.path().join("synodd"));
        let output = node.args(arguments.split_terminator('\0').skip(1)).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{log}");
        assert!(log.contains(&format!("this node may use {mebibytes} MiB of memory")), "{log}");

        let needed = log.split_once("give it ").and_then(|(_, rest)| rest.split_once(" MiB to start"));
        needed.unwrap_or_else(|| panic!("{log}")).0.parse::<f64>().unwrap() as u64
    }
}

#[test]
fn node_names_the_memory_that_its_data_needs() {
    for has_snapshot in [true, false] {
        let mut site = Site::filled(has_snapshot);
        let needed = site.needs_beyond(32);
        assert!(needed < 100, "{needed} MiB");
        site.starts_with(needed);
    }
}

/// The log cache and the recent changes would hold the log's entries beside the data.
#[test]
fn caches_yield_to_data_that_barely_fits() {
    Site::filled(false).starts_with(64);
}
