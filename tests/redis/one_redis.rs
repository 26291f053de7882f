//! One cluster with a password holds an application's cache, sessions and jobs: `make test-clients`.

use super::programs::program;
use crate::support::failover::{Fault, wait_until_whole};
use crate::support::group::Group;
use crate::support::redis::REDIS_FLAGS;
use crate::support::run::Run;
use crate::support::{TLS, TestCluster, directory, start_cluster};
use std::process::Stdio;
use std::time::Duration;

const APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients/apps/one_redis_app.py");
const PASSWORD: &str = "correct-horse-battery";
const QUOTA: &str = "2000000";
/// The application's node, which is never killed, so that every job runs exactly once.
const OWN_NODE: u16 = 1;
/// Each leader evicts this many pages, which is twice the quota.
const PAGES_PER_LEADER: u64 = 200;
const TIME_MAX: Duration = Duration::from_secs(300);

fn other_leader(cluster: &mut TestCluster) -> u16 {
    loop {
        match wait_until_whole(cluster) {
            OWN_NODE => drop(cluster.synod(["members", "leader", "2"]).run().ok()),
            leader => return leader,
        }
    }
}

#[test]
#[ignore = "needs Django and Celery: make test-clients"]
fn every_job_runs_beside_a_full_cache_while_leaders_are_killed() {
    let directory = directory();
    let [users, password] = ["users", "password"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&users, "admin no-secret admin\ndefault no-secret write\n").unwrap();
    std::fs::write(&password, PASSWORD).unwrap();
    let login = [TLS, "--users", &users, "--redis-password-file", &password, "--redis-plaintext"];
    let mut cluster = start_cluster(3, &[&login[..], &REDIS_FLAGS, &["--quota", QUOTA, "--evict", "db=1"]].concat());

    let mut command = program("PYTHON", "python3");
    command.arg(APP).stdin(Stdio::piped()).env("PYTHONDONTWRITEBYTECODE", "1").env("QUOTA", QUOTA);
    let mut application =
        Group::spawn(command.env("NODES", format!(":{PASSWORD}@{}", cluster.redis_address(OWN_NODE))));
    for _ in 0..3 {
        let leader = other_leader(&mut cluster);
        assert!(cluster.wait_until(TIME_MAX, |nodes| {
            assert!(!application.has_ended(), "the application has failed");
            let status = nodes.status(leader).unwrap_or_default();
            status["evicted_keys"].as_u64() >= Some(PAGES_PER_LEADER) || status["role"] == "follower"
        }));
        Fault::Kill.begin(&mut cluster, leader);
        cluster.wait_for_leader();
        Fault::Kill.end(&mut cluster, leader);
    }
    drop(application.0.stdin.take());
    assert!(cluster.wait_until(TIME_MAX, |_| application.has_ended()), "the application hangs");
    assert!(application.0.wait().unwrap().success());
    assert_eq!(cluster.count_lines(&["refuses writes at the quota"]), 0);
}
