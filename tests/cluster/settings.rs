//! `synod settings` against running clusters.

use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, at_terminal, with_path};
use crate::support::{SMALL, TestCluster, start_cluster};
use synod_cluster::local::REDIS_ADDRESS;

fn settings(cluster: &TestCluster, line: &str) -> Ran {
    cluster.synod(["settings"]).args(line.split_whitespace()).env("SYNOD_TIMEOUT", "30s").run()
}

#[test]
fn printed_command_reverses_a_change() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS, "--redis-keyspace-events", "E$"]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    settings(&cluster, "set limit=a/:1GiB").ok();
    let before = settings(&cluster, "").ok().stdout;

    let line = "set redis-flush=off limit=a/:none limit=b/:2MiB redis-keyspace-events=default evict=db=1 --yes";
    let changed = settings(&cluster, line).shows(0, "redis-flush=off (was redis-flush=on)\n");
    assert!(redis.ask("FLUSHALL").starts_with("-ERR"));
    assert_eq!(settings(&cluster, "--output json").json()["settings"]["limit"], "b/:2MiB");

    let reverse = changed.stderr.lines().find_map(|line| line.strip_prefix("to reverse this: ")).expect("a command");
    with_path("sh").args(["-c", reverse]).envs(cluster.variables()).run().ok();
    assert_eq!(settings(&cluster, "").stdout, before);
    redis.must("FLUSHALL");
}

#[test]
fn founding_value_can_return_even_if_it_looks_like_a_mistake() {
    let cluster = start_cluster(1, &["--evict", "2,cache:"]);
    settings(&cluster, "set evict=").reports(0, " evict=2,cache:\n");
    settings(&cluster, "set evict=3,cache: --yes").reports(2, "looks like a mistake");
    settings(&cluster, "set evict=2,cache: --yes").ok();
}

#[test]
fn wrong_assignment_changes_nothing() {
    let cluster = start_cluster(1, &[]);
    let before = settings(&cluster, "").ok().stdout;
    for (assignment, cause) in [
        ("evcit=db=1", "there is no setting \"evcit\""),
        ("evict", "write NAME=VALUE"),
        ("evict=1", "write db=1"),
        ("limit=shop/", "write PREFIX:SIZE"),
        ("redis-bytes=1KiB", "4MiB to 1GiB"),
        ("redis-flush=on", "named twice"),
    ] {
        for action in ["set", "apply"] {
            settings(&cluster, &format!("{action} --yes redis-flush=off {assignment}")).reports(2, cause);
        }
    }
    settings(&cluster, "set redis-flush=off --dry-run").shows(1, "redis-flush=off");
    assert_eq!(settings(&cluster, "").stdout, before);
}

#[test]
fn wider_eviction_asks_first() {
    let cluster = start_cluster(1, &[]);
    settings(&cluster, "set evict=cache:").reports(2, "--yes");
    let answer =
        |answer: &str| at_terminal("synod settings set evict=cache:").envs(cluster.variables()).run_with(answer);
    answer("n\n").shows(1, "will delete keys of cache:");
    settings(&cluster, "").shows(0, "evict=\n");
    answer("y\n").ok();

    settings(&cluster, "set evict=cache:pages:").ok();
    settings(&cluster, "set evict=").shows(0, "(was evict=cache:pages:)");
}

#[test]
fn deployment_applies_only_what_it_has_changed() {
    let cluster = start_cluster(1, &["--evict", "db=1", "--redis-flush", "off"]);
    let deploy = |values: &str| settings(&cluster, &format!("apply --if-changed --yes {values}")).ok().stdout;
    settings(&cluster, "set evict=db=2 limit=own/:1MiB --yes").ok();
    assert_eq!(deploy("evict=db=1 redis-flush=off"), "");

    let changes = "redis-flush=on (was redis-flush=off)\nlimit=a/:1MiB (was limit=a/:none)\n";
    assert_eq!(deploy("evict=db=1 limit=a/:1MiB"), changes);
    settings(&cluster, "set limit=a/:2MiB").ok();
    assert_eq!(deploy("evict=db=1 limit=a/:1MiB"), "");
    settings(&cluster, "").shows(0, "evict=db=2\nlimit=a/:2MiB,own/:1MiB\n");

    settings(&cluster, "apply limit=a/:1MiB").ok();
    assert_eq!(deploy("evict=db=1 limit=a/:1MiB"), "");
    settings(&cluster, "").shows(0, "evict=\nlimit=a/:1MiB\n");
}

#[test]
fn doctor_names_a_setting_that_has_outlived_its_flag() {
    let mut cluster = start_cluster(1, &["--evict", "db=1"]);
    let doctor = |cluster: &TestCluster| cluster.synod(["doctor"]).run().stdout;
    assert!(!doctor(&cluster).contains("still applies"));

    cluster.kill_node(1);
    cluster.set_flags(SMALL.map(String::from).into());
    cluster.start_node(1).expect("it starts");
    cluster.wait_for("doctor says so", |cluster| doctor(cluster).contains("evict=db=1 still applies"));
    settings(&cluster, "set evict=").ok();
    assert!(!doctor(&cluster).contains("still applies"));
}
