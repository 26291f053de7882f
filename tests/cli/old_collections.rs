//! `get --elements --at` and `export --at`: collections that have ended, and those that are unchanged.

use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Ran, Run};
use crate::support::{TestCluster, start_cluster};

const KEYS: [&str; 5] = ["hash", "list", "set", "zset", "stream"];

fn start(flags: &[&str]) -> (TestCluster, Redis) {
    let cluster = start_cluster(1, &[&REDIS_FLAGS[..], flags].concat());
    let redis = Redis::connect(cluster.redis_address(1));
    (cluster, redis)
}

fn synod(cluster: &TestCluster, line: &str) -> Ran {
    cluster.synod(line.split(' ')).run()
}

fn status_number(cluster: &TestCluster, name: &str) -> u64 {
    let status = cluster.status(1).expect("the node answers");
    status[name].as_u64().unwrap_or_else(|| panic!("{name} in {status}"))
}

#[test]
fn export_of_the_past_recovers_a_flush() {
    let (cluster, mut redis) = start(&[]);
    for line in [
        "SET string text",
        "HSET hash a 1 b 2",
        "RPUSH list b a b",
        "SADD set b a",
        "ZADD zset 2.5 a -inf b",
        "XADD stream 1-1 f v",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "SELECT 2",
        "RPUSH list other",
    ] {
        redis.must(line);
    }
    // These take several pages.
    for letter in ["a", "b", "c"] {
        redis.must_call(&["RPUSH", "large", &letter.repeat(1_500_000)]);
    }

    let at = status_number(&cluster, "revision");
    let elements = |flags: &str| KEYS.map(|key| synod(&cluster, &format!("get {key} --elements{flags}")).ok().stdout);
    let elements_before = elements("");
    let before = synod(&cluster, "export").ok().stdout;
    assert!(synod(&cluster, &format!("export --at {at}")).ok().stdout == before, "unchanged collections");

    redis.must("FLUSHALL");
    assert_eq!(elements(&format!(" --at {at}")), elements_before);
    assert!(status_number(&cluster, "ended_collections_used_bytes") > 4_500_000);
    assert_eq!(status_number(&cluster, "ended_collections_dropped_revision"), 0);

    let old = synod(&cluster, &format!("export --at {at}")).reports(0, "8 keys as of revision").stdout;
    cluster.synod(["import", "--if-absent", "-"]).run_with(&old).ok();
    assert!(synod(&cluster, "export").ok().stdout == before, "the export after the import differs");
}

#[test]
fn missing_versions_are_named_and_never_approximated() {
    let (cluster, mut redis) = start(&["--history-bytes", "100000"]);
    for key in ["edited", "edited-deleted", "huge", "replaced"] {
        redis.must(&format!("HSET {key} field early"));
    }
    redis.must_call(&["HSET", "huge", "padding", &"x".repeat(100_000)]);
    redis.must("SET string text");

    let at = status_number(&cluster, "revision");
    for line in ["HSET edited field later", "HSET edited-deleted field later", "DEL edited-deleted huge replaced"] {
        redis.must(line);
    }
    assert_eq!(status_number(&cluster, "ended_collections_dropped_revision"), at + 3);
    assert_eq!(status_number(&cluster, "ended_collections_limit_bytes"), 100_000);
    redis.must("HSET replaced field later");
    redis.must("HSET new field later");

    let get = |key: &str| synod(&cluster, &format!("get {key} --elements --at {at}"));
    let refused = synod(&cluster, &format!("export --at {at}")).reports(3, "the elements of \"edited\" as of revision");
    assert_eq!(refused.reports(3, "--allow-incomplete").stdout, "");
    let mut export =
        synod(&cluster, &format!("export --at {at} --allow-incomplete")).reports(0, "left out 3 collections");
    for key in ["edited", "edited-deleted", "huge"] {
        export = export.reports(0, &format!("left out \"{key}\""));
        let refused = get(key).reports(3, &format!("does not have the elements of \"{key}\" as of revision {at}"));
        assert_eq!(refused.stdout, "");
    }
    assert!(export.stdout.lines().count() == 2 && !export.stdout.contains("later"), "{}", export.stdout);
    for (key, code, text) in [("replaced", 0, "field\tearly\n"), ("string", 0, "text\n"), ("new", 1, "")] {
        assert_eq!(get(key).merged(), (Some(code), text.into()));
    }
}
