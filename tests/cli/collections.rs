//! What `synod` and the Rust library say about Redis collections.

use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Ran, Run, read_to, with_path};
use crate::support::{PATIENCE, TestCluster, client, directory, start_cluster, wait_for};
use serde_json::{Value, json};
use std::time::Duration;
use synod::kv::Ttl;

const TYPES: [&str; 5] = ["hash", "list", "set", "zset", "stream"];

/// A cluster with one key of each type below `c/`, named after its type.
fn start() -> (TestCluster, Redis) {
    let cluster = start_cluster(1, &REDIS_FLAGS);
    let mut redis = Redis::connect(cluster.redis_address(1));
    fill(&mut redis);
    (cluster, redis)
}

fn fill(redis: &mut Redis) {
    for command in [
        "HSET c/hash a 1 b two\twords",
        "RPUSH c/list b a b",
        "SADD c/set b a",
        "ZADD c/zset 2.5 a -inf b 7 c",
        "XADD c/stream 1-1 f v g w",
        "XGROUP CREATE c/stream group 0",
    ] {
        let words = Vec::from_iter(command.split(' '));
        assert!(!redis.call(&words).starts_with('-'), "{command}");
    }
}

fn synod(cluster: &TestCluster, line: &str) -> Ran {
    cluster.synod(line.split(' ')).run()
}

#[test]
fn elements_of_each_type() {
    let (cluster, mut redis) = start();
    let texts = ["a\t1\nb\t\"two\\x09words\"\n", "b\na\nb\n", "a\nb\n", "b\t-inf\na\t2.5\nc\t7\n", "1-1\tf\tv\tg\tw\n"];
    for (name, text) in TYPES.into_iter().zip(texts) {
        assert_eq!(synod(&cluster, &format!("get c/{name} --elements")).ok().stdout, text);
        let json = synod(&cluster, &format!("get c/{name} --elements --output json")).ok().json();
        assert_eq!(json, synod(&cluster, &format!("export c/{name}")).ok().json());
        synod(&cluster, &format!("get c/{name}")).reports(3, "`synod get KEY --elements`");
    }
    synod(&cluster, "get c/hash --output json").shows(3, "--elements");
    cluster.synod(["shell"]).run_with("get --elements c/list\n").shows(0, "b\na\nb\n");

    redis.ask("HEXPIRE c/hash 5430 FIELDS 1 a");
    synod(&cluster, "get c/hash --elements").shows(0, "a\t1\t1h30m");
    let json = synod(&cluster, "get c/hash --elements --output json").json();
    assert!(json["elements"][0][2].as_u64().is_some_and(|ttl_ms| ttl_ms > 5_000_000), "{json}");

    redis.ask("XDEL c/stream 1-1");
    redis.ask("SET string text");
    for (key, code, text) in [("c/stream", 0, ""), ("string", 0, "text\n"), ("absent", 1, "")] {
        assert_eq!(synod(&cluster, &format!("get {key} --elements")).merged(), (Some(code), text.into()));
    }
    synod(&cluster, "get absent --elements --output json").shows(1, "not_found");
    synod(&cluster, "get c/hash c/set --elements").reports(2, "cannot be used with");
}

#[test]
fn large_collection_streams_one_version() {
    let (cluster, mut redis) = start();
    let members = Vec::from_iter((0..40).map(|number| format!("{number:02}{}", "x".repeat(100_000))));
    for member in &members {
        redis.call(&["ZADD", "large", &member[..2], member]);
    }

    // The pipe holds less than one member, so the command is still on its first pages when the key changes.
    let mut child = cluster.synod(["get", "large", "--elements"]).start();
    let begun = read_to("00", child.stdout.as_mut().expect("it is piped"));
    redis.ask("ZREMRANGEBYRANK large 1 -1");
    let printed = begun + &Ran::end_of(child).ok().stdout;
    let expected = members.iter().enumerate().map(|(score, member)| format!("{member}\t{score}"));
    assert!(printed.lines().eq(expected), "{} lines", printed.lines().count());

    let mut child = cluster.synod(["get", "large", "--elements"]).start();
    drop(child.stdout.take());
    assert_eq!(Ran::end_of(child).merged(), (Some(0), String::new()), "a closed pipe is no error");
}

#[test]
fn lost_version_fails_the_output() {
    let (cluster, mut redis) = start();
    let item = "x".repeat(600_000);
    redis.call(&["RPUSH", "large", &item, &item, &item]);
    let mut child = cluster.synod(["get", "large", "--elements"]).start();
    read_to("x", child.stdout.as_mut().expect("it is piped"));

    // The node keeps only a few versions of a key for readers that have not asked for a second page.
    for _ in 0..4 {
        redis.ask("RPUSH large more");
        let mut other = cluster.synod(["get", "large", "--elements"]).start();
        drop(other.stdout.take());
        Ran::end_of(other).ok();
    }
    Ran::end_of(child).reports(3, "the output is incomplete");
}

#[test]
fn printed_revision_restores_collections() {
    let (cluster, mut redis) = start();
    let saved = synod(&cluster, "export").ok().stdout;
    // Its lease makes the delete warn.
    redis.must("SADD c/leased a");
    synod(&cluster, "lease grant 1h --id web").ok();
    synod(&cluster, "lease attach web c/leased").ok();
    let said = synod(&cluster, "del --prefix c/ --yes").ok().stderr;
    let salvage = said.split('`').find(|part| part.starts_with("synod salvage")).expect("a command");
    redis.ask("SET later 1");

    // The node is idle, so its directory is as good as that of a stopped one.
    let folder = directory();
    let data = cluster.nodes.data_dir(1).display().to_string();
    let salvage = salvage.replace("--archive DIR", &format!("--force --data-dir {data}"));
    let line = format!("{salvage} && synod export --backup good.snap c/ | synod import --if-absent -");
    with_path("sh").args(["-c", &line]).envs(cluster.variables()).current_dir(&folder).run().ok();
    synod(&cluster, "del c/leased").ok();
    assert_eq!(synod(&cluster, "export c/").ok().stdout, saved);
}

#[test]
fn sizes_count_field_ttls() {
    let (cluster, mut redis) = start();
    let lasting_and_all = || {
        let total = &synod(&cluster, "du c/hash --output json").json()["total"];
        ["bytes_without_ttl", "bytes"].map(|name| total[name].as_u64().expect("a number"))
    };

    redis.ask("HEXPIRE c/hash 3600 FIELDS 1 a");
    let [lasting, all] = lasting_and_all();
    assert_eq!(lasting, all / 2);
    redis.ask("HEXPIRE c/hash 3600 FIELDS 1 b");
    assert_eq!(lasting_and_all()[0], 0);
    synod(&cluster, "du c/hash").shows(0, "2 fields");
    synod(&cluster, "stat c/hash").shows(0, "length 2\nexpiring_fields 2\n");
}

#[test]
fn hash_without_fields_has_expired() {
    let (cluster, mut redis) = start();
    for key in ["expires", "deleted", "emptied"] {
        redis.ask(&format!("HSETEX h/{key} EX 3600 FIELDS 1 field value"));
    }
    redis.ask("HPEXPIRE h/expires 50 FIELDS 1 field");
    redis.ask("EVAL redis.call('DEL',KEYS[1]) 1 h/deleted");
    redis.ask("HDEL h/emptied field");
    wait_for("the sweep", || redis.ask("EXISTS h/expires") == ":0");

    for (key, cause) in [("expires", "expiry"), ("deleted", "write"), ("emptied", "write")] {
        let history = synod(&cluster, &format!("history h/{key} --output json")).ok().stdout;
        let last: Value = serde_json::from_str(history.lines().last().expect("a change")).expect("JSON");
        assert_eq!((&last["change"], &last["cause"]), (&json!("del"), &json!(cause)), "{key}");
    }
}

#[test]
fn library_reads_the_ttl_of_a_collection() {
    let (cluster, _) = start();
    let mut client = client(&cluster.addresses(), PATIENCE);
    for key in TYPES.map(|name| format!("c/{name}")) {
        assert_eq!(client.ttl(key.clone()).expect("read"), Some(Ttl::Never));
        client.expire(key.clone(), Duration::from_secs(3600)).expect("written");
        assert!(matches!(client.ttl(key).expect("read"), Some(Ttl::After(_))));
    }
    assert_eq!(client.ttl("c/").expect("read"), None);
}
