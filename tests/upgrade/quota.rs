//! A full quota beside the last release that counts 160 bytes for a key.

use super::builds::{Build, Release};
use super::support::redis::Redis;
use super::support::run::Run;
use super::support::{TestCluster, start_cluster_of};
use super::{TURN, restart, verify};
use std::sync::PoisonError;
use synod_lab::cluster::local::REDIS_ADDRESS;

const QUOTA_BYTES: u64 = 1 << 20;

/// Adds counters through node 1 until the quota refuses one. Returns the number of keys.
fn fill(cluster: &mut TestCluster, prefix: &str) -> u64 {
    cluster.wait_for("n1 can lead", |cluster| cluster.synod(["members", "leader", "1"]).run().code == Some(0));
    cluster.wait_for_status(1, |status| status["role"] == "leader");
    let mut redis = Redis::connect(cluster.redis_address(1));
    let is_refused = (0..200).any(|batch| {
        let keys: [String; 100] = std::array::from_fn(|number| format!("{prefix}:{batch:03}:{number:02}"));
        let commands = keys.each_ref().map(|key| ["INCR", key]);
        redis.pipeline(commands.each_ref().map(|words| &words[..])).iter().any(|reply| reply.starts_with("-OOM"))
    });
    assert!(is_refused, "the quota does not apply");
    redis.call_patiently(&["DBSIZE"])[1..].parse().expect("it is a number")
}

#[test]
fn new_leader_keeps_to_the_quota_of_a_node_of_0_9() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let release = Build::release(Release::named("0.9.0"));
    let present = Build::present();
    let flags = ["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "20s", "--quota", &QUOTA_BYTES.to_string()];
    let mut cluster = start_cluster_of(&release.synodd, 3, &flags);
    restart(&mut cluster, 1, &present);
    restart(&mut cluster, 2, &present);
    let mixed_keys = fill(&mut cluster, "a");
    verify(&present, &cluster.endpoints());
    let data_bytes = cluster.status(3).and_then(|status| status["data_bytes"].as_u64()).expect("it runs");
    let usage = data_bytes + 160 * mixed_keys;
    assert!((QUOTA_BYTES / 100 * 95..=QUOTA_BYTES).contains(&usage), "{usage}");

    restart(&mut cluster, 3, &present);
    cluster.wait_for_status(1, |status| status["quota_bytes"] == QUOTA_BYTES);
    let keys = fill(&mut cluster, "b");
    assert!(keys > mixed_keys * 17 / 10, "{keys} keys after the upgrade, {mixed_keys} before");

    // After a rollback, the node starts above its quota, and deletes still work.
    restart(&mut cluster, 3, &release);
    cluster.wait_for_status(1, |status| status["quota_node"] == 3);
    let mut redis = Redis::connect(cluster.redis_address(3));
    assert!(redis.call_patiently(&["INCR", "new"]).starts_with("-OOM"));
    assert_eq!(redis.call_patiently(&["DEL", "a:000:00"]), ":1");
    verify(&present, &cluster.endpoints());
}
