//! `synod import --merge` into collections that are in use.

use crate::support::background::Background;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{self, Run};
use crate::support::{TestCluster, directory, start_cluster};
use serde_json::{Value, json};
use std::time::Duration;

fn start() -> (TestCluster, Redis) {
    let cluster = start_cluster(1, &REDIS_FLAGS);
    let redis = Redis::connect(cluster.redis_address(1));
    (cluster, redis)
}

/// Replaces all keys with those that the commands write, and returns their export.
fn fill(cluster: &TestCluster, redis: &mut Redis, commands: &str) -> String {
    for command in ["FLUSHALL"].into_iter().chain(commands.split("; ")) {
        assert!(!redis.ask(command).starts_with('-'), "{command}");
    }
    export(cluster, "")
}

fn export(cluster: &TestCluster, prefix: &str) -> String {
    cluster.synod(["export", prefix]).run().ok().parts().1
}

fn elements(cluster: &TestCluster, key: &str) -> Vec<Value> {
    let of_line = |line| serde_json::from_str::<Value>(line).expect("JSON")["elements"].as_array().cloned();
    export(cluster, key).lines().filter_map(of_line).flatten().collect()
}

#[test]
fn merge_only_adds() {
    let (cluster, mut redis) = start();
    let lost = "SET lost 1; RPUSH lost-list a b; HSET lost-hash a 1; SET same 1";
    let saved = fill(&cluster, &mut redis, &format!("{lost}; HSET h a 1 b 1; SADD s a b; ZADD z 1 a 1 b; RPUSH l a b"));
    for (end, list) in [("left", "a b c d"), ("right", "c d a b")] {
        let merged = format!("{lost}; HSET h a 1 b 2 c 2; SADD s a b c; ZADD z 1 a 2 b 2 c; RPUSH l {list}");
        let expected = fill(&cluster, &mut redis, &merged);
        fill(&cluster, &mut redis, "SET same 1; HSET h b 2 c 2; SADD s b c; ZADD z 2 b 2 c; RPUSH l c d; EXPIRE h 999");
        let ran = cluster.synod(["import", "--merge", "--list-end", end, "-"]).run_with(&saved);
        let errors = ran.shows(0, "imported 7 lines, kept 1 existing key, merged 7 elements").stderr;
        let named = errors.lines().filter_map(|line| line.split_once("left out 1 saved value of ")?.1.get(..3));
        assert_eq!(Vec::from_iter(named), ["\"h\"", "\"z\""], "{errors}");
        assert_eq!(redis.ask("PERSIST h"), ":1", "the hash has kept its TTL");
        assert_eq!(export(&cluster, ""), expected);
    }
}

#[test]
fn list_that_holds_a_saved_element_is_refused() {
    let (cluster, mut redis) = start();
    let saved = fill(&cluster, &mut redis, "RPUSH l a b c");
    for live in ["RPUSH l a b c new", "RPUSH l b c", "RPUSH l new a"] {
        let before = fill(&cluster, &mut redis, live);
        let ran = cluster.synod(["import", "--merge", "--list-end", "left", "-"]).run_with(&saved);
        ran.reports(1, "already holds saved elements").reports(1, "--as l:saved");
        assert_eq!(export(&cluster, ""), before);
    }
}

#[test]
fn resumed_list_gets_the_part_in_flight_once() {
    let (cluster, mut redis) = start();
    let saved = fill(&cluster, &mut redis, "RPUSH l a b c");
    for (live, count, code, merged) in [
        ("RPUSH l new a", "1", 0, "new a b c"),
        ("RPUSH l new a b c", "1", 0, "new a b c"),
        ("RPUSH l new a b", "1", 0, "new a b"), // a worker has taken c
        ("RPUSH l new", "4", 1, "new"),
    ] {
        fill(&cluster, &mut redis, live);
        let words = ["import", "--merge", "--list-end", "right", "--after-element", count, "-"];
        cluster.synod(words).run_with(&saved).shows(code, "");
        assert_eq!(elements(&cluster, "l"), Vec::from_iter(merged.split(' ')), "{live}");
    }
}

#[test]
fn signal_waits_for_the_part_in_flight() {
    let cluster = start_cluster(1, &[&REDIS_FLAGS[..], &["--allow-faults"]].concat());
    let folder = directory();
    let jobs = Vec::from_iter((0..40).map(|number| format!("{number}{}", "x".repeat(100_000))));
    let saved = json!({ "key": "mail", "type": "list", "elements": jobs });
    std::fs::write(folder.path().join("saved"), saved.to_string()).expect("written");

    // With a slow disk, the next part is in flight nearly all of the time.
    let script = "synod debug 1 fault slow-sync 400ms 1m; synod import --merge --list-end right saved &
        until [ $(synod list --count) = 1 ]; do sleep 0.02; done; sleep 0.2; kill $!; wait $!
        synod debug 1 fault clear; synod put mark 1";
    let mut shell = run::with_path("bash");
    let said = shell.args(["-c", script]).envs(cluster.variables()).current_dir(&folder).run().ok().stderr;

    let added = elements(&cluster, "mail").len();
    assert!(said.contains(&format!("--after-element {added} ")), "{added}: {said}");
}

#[test]
fn resume_is_refused_if_the_part_in_flight_only_repeats_values() {
    let (cluster, mut redis) = start();
    let saved = fill(&cluster, &mut redis, "RPUSH l a a a");
    for end in ["left", "right"] {
        let resume = |count: &str| {
            cluster.synod(["import", "--merge", "--list-end", end, "--after-element", count, "-"]).run_with(&saved)
        };
        fill(&cluster, &mut redis, "RPUSH l a a a");
        resume("1").reports(1, "perhaps the next 2").reports(1, "--as l:saved");
        resume("3").ok();
        assert_eq!(elements(&cluster, "l"), ["a", "a", "a"]);

        // A list without the repeated value does not have the part.
        fill(&cluster, &mut redis, "RPUSH l new");
        resume("1").ok();
        assert_eq!(redis.ask("LLEN l"), ":3");
    }
}

#[test]
fn intact_collections_are_not_named() {
    let (cluster, mut redis) = start();
    let saved = fill(&cluster, &mut redis, "HSET h a 1; SADD s a; ZADD z 1 a");
    let ran = cluster.synod(["--output", "json", "import", "--merge", "-"]).run_with(&saved).ok();
    assert_eq!((&ran.json()["partly_merged"], &*ran.stderr), (&json!(0), ""));
}

#[test]
fn conflicts_come_with_working_commands() {
    let (cluster, mut redis) = start();
    let saved = fill(&cluster, &mut redis, "SET -it's 1; SADD $a\n a; SADD b a; XADD c 1-1 a 1; RPUSH d a; SET e 1");
    let live = fill(&cluster, &mut redis, "SET -it's 2; SET $a\n 2; HSET b x 2; XADD c 2-1 a 2; RPUSH d x; SADD e x");
    let (code, _, errors) = cluster.synod(["import", "--merge", "-"]).run_with(&saved).parts();
    assert_eq!((code, errors.matches("cannot merge").count()), (Some(1), 6), "{errors}");
    assert_eq!(export(&cluster, ""), live);

    for command in errors.lines().filter_map(|line| Some(&line[line.find("synod import")?..])) {
        let mut shell = run::with_path("bash");
        shell.env("SYNOD_ENDPOINTS", cluster.endpoints()).args(["-c", command]).run_with(&saved).ok();
    }
    let all = export(&cluster, "");
    let copies = String::from_iter(all.split_inclusive('\n').filter(|line| line.contains(":saved")));
    assert_eq!(copies.replace(":saved", ""), saved);
    assert_eq!(redis.ask("LPOS d a"), ":1");
    cluster.synod(["import", "--key", "absent", "-"]).run_with(&saved).reports(1, "no line to import");
}

mod slow {
    use super::*;

    fn import(cluster: &TestCluster, kind: &str, elements: Vec<Value>, flags: &[&str]) {
        let line = json!({ "key": "k", "type": kind, "elements": elements });
        cluster.synod([&["--timeout", "30s", "import", "-"], flags].concat()).run_with(line.to_string()).ok();
    }

    #[test]
    #[ignore = "make test-slow"]
    fn large_hash_keeps_live_values() {
        let (cluster, _) = start();
        let field = |number: usize, value: &str| json!([format!("{number:05}"), value]);
        import(&cluster, "hash", (0..60_000).step_by(2).map(|number| field(number, "live")).collect(), &[]);
        import(&cluster, "hash", (0..61_000).map(|number| field(number, "saved")).collect(), &["--merge"]);
        let value = |number| if number < 60_000 && number % 2 == 0 { "live" } else { "saved" };
        assert!(elements(&cluster, "k") == Vec::from_iter((0..61_000).map(|number| field(number, value(number)))));
    }

    #[test]
    #[ignore = "make test-slow"]
    fn list_keeps_concurrent_pushes() {
        for (end, push) in [("left", "LPUSH k live"), ("right", "RPUSH k live")] {
            let (mut cluster, mut redis) = start();
            let mut pauses_ms = [1, 5, 20, 200].into_iter().cycle();
            let producer = Background::start(move || {
                std::thread::park_timeout(Duration::from_millis(pauses_ms.next().unwrap()));
                redis.ask(push).starts_with(':')
            });
            producer.wait_for_more(&mut cluster, 1);
            let jobs = Vec::from_iter((0..5_000).map(|number| json!(format!("{number:0200}"))));
            import(&cluster, "list", jobs.clone(), &["--merge", "--list-end", end]);
            let pushes = producer.finish() as usize;
            let (live, merged): (Vec<_>, Vec<_>) = elements(&cluster, "k").into_iter().partition(|job| job == "live");
            assert!(live.len() == pushes && merged == jobs, "{end}: {} of {pushes}, {}", live.len(), merged.len());
        }
    }
}
