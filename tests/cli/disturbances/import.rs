//! `synod import` of a collection that needs several loads, beside other clients and at a full quota.

use super::site::{Site, hash_line, keys_of};
use crate::support::run::Run;
use crate::support::secured::Secured;
use serde_json::json;

const IMPORT: &str = "exec synod import new.jsonl";

/// `new.jsonl` has a hash of three loads.
fn start(flags: &[&str]) -> Site {
    let site = Site::start(1, flags);
    site.write("new.jsonl", &hash_line(600, "n"));
    site
}

#[test]
fn large_import_finishes_beside_a_writer() {
    let mut site = start(&[]);
    let mut other = site.redis();
    other.must("HSET k/hash visits 0");
    other.must("EXPIRE k/hash 999");
    let halted = site.halt(IMPORT);
    assert_eq!(other.ask("HINCRBY k/hash visits 1"), ":1");
    assert_eq!(halted.finish(), (Some(0), "imported 1 line\n".into()));
    assert_eq!(["HLEN k/hash", "TTL k/hash", "DBSIZE"].map(|line| other.ask(line)), [":600", ":-1", ":1"]);
}

#[test]
fn lost_staging_key_leaves_the_old_content() {
    let mut site = start(&[]);
    let mut other = site.redis();
    other.must("SET k/hash old");
    let halted = site.halt(IMPORT);
    site.run("synod del --prefix k/hash. --yes").shows(0, "removed 1");
    let (code, output) = halted.finish();
    assert!(code == Some(3) && output.contains("\"k/hash\" is unchanged"), "{output}");
    assert_eq!(site.run("synod list --values").stdout, "k/hash\told\n");
}

#[test]
fn staging_key_outlives_the_upload_of_a_large_element() {
    // The site's timeout is 30 s.
    for (element_bytes, expected_ms) in [(200_000, 1..=70_000), (300_000, 70_001..=130_000)] {
        let mut site = Site::start(1, &[]);
        let line = json!({ "key": "jobs", "type": "list", "elements": vec!["x".repeat(element_bytes); 2] });
        site.write("new.jsonl", &line.to_string());

        let halted = site.halt(IMPORT);
        let stat = site.run("synod --output json stat $(synod list jobs.)").ok().json();
        assert!(stat["ttl_ms"].as_u64().is_some_and(|ms| expected_ms.contains(&ms)), "{stat}");
        assert_eq!(halted.finish().0, Some(0));
    }
}

#[test]
fn if_absent_keeps_a_key_created_meanwhile() {
    let mut site = start(&[]);
    let halted = site.halt(&format!("{IMPORT} --if-absent"));
    site.redis().must("SET k/hash other");
    assert!(halted.finish().1.contains("kept 1 existing key"));
    assert_eq!(["TTL k/hash", "DBSIZE"].map(|line| site.redis().ask(line)), [":-1", ":1"]);
}

#[test]
fn staging_stays_within_the_users_prefix() {
    let secured = Secured::start(1, &["shop write=__db3__:k"], &[]);
    let key = format!("__db3__:{}", "k".repeat(1016));
    let line = json!({ "key": key, "type": "list", "ttl_ms": 900_000, "elements": vec!["x".repeat(200_000); 2] });
    let ran = secured.synod("shop", "--timeout 30s import -").run_with(line.to_string()).ok();
    assert_eq!(ran.stderr, "");
    let stat = secured.synod("shop", &format!("--output json stat {key}")).run().ok().json();
    assert!(stat["ttl_ms"].as_u64().is_some_and(|ms| (600_000..=900_000).contains(&ms)), "{stat}");
}

#[test]
fn merge_finishes_beside_a_client_that_never_pauses() {
    let mut site = Site::start(1, &[]);
    let mut other = site.redis();
    let gate = site.gate(move |_| {
        for line in ["RPUSH l live", "HINCRBY h visits 1", "ZINCRBY z 1 live", "SMOVE s a b", "SADD s a"] {
            other.must(line);
        }
    });
    let lines = [
        r#"{"key":"l","type":"list","elements":["a","b"]}"#,
        r#"{"key":"h","type":"hash","elements":[["a","1"]]}"#,
        r#"{"key":"z","type":"zset","elements":[["a","-inf"],["b","1e300"]]}"#,
        r#"{"key":"s","type":"set","elements":["b"]}"#,
    ];
    let mut merge = site.shell(&format!("synod --endpoints {gate} import --merge --list-end left -"));
    assert_eq!(merge.run_with(lines.join("\n")).shows(0, "merged 6 elements").stderr, "");
    let found = ["LPOS l b", "LPOS l a RANK 2", "HLEN h", "ZRANK z b"].map(|line| site.redis().ask(line));
    assert_eq!(found, [":1", "$-1", ":2", ":2"]);
}

#[test]
fn printed_command_finishes_an_interrupted_merge_of_a_list() {
    let mut site = Site::start(1, &[]);
    let jobs = Vec::from_iter((0..400).map(|number| format!("{number:010000}")));
    site.write("saved", &serde_json::json!({ "key": "l", "type": "list", "elements": jobs }).to_string());
    site.redis().must("RPUSH l live");

    let halted = site.halt_after("exec synod import --merge --list-end left saved", usize::MAX);
    halted.signal(rustix::process::Signal::TERM);
    let (_, output) = halted.finish();
    let (_, command) = output.split_once("to continue: ").unwrap_or_else(|| panic!("{output}"));
    site.run(command).ok();
    let expected = jobs.join("\n") + "\nlive\n";
    assert!(site.run("synod get l --elements").ok().stdout == expected, "{command}");

    site.run(command).reports(1, "already holds saved elements");
}

#[test]
fn merge_keeps_the_ttl_of_a_key_that_vanishes() {
    let mut site = Site::start(1, &[]);
    // In one of the runs, the key vanishes between the read and the write.
    for mut requests_left in 1..=5_i32 {
        let mut other = site.redis();
        for line in ["DEL h", "HSET h live 1", "EXPIRE h 999"] {
            other.must(line);
        }
        let gate = site.gate(move |_| {
            requests_left -= 1;
            if requests_left == 0 {
                other.must("HDEL h live");
            }
        });
        let mut merge = site.shell(&format!("synod --endpoints {gate} import --merge -"));
        let line = r#"{"key":"h","type":"hash","ttl_ms":999000,"elements":[["saved","1"]]}"#;
        merge.run_with(line).ok();
        assert!(site.redis().ask("TTL h").starts_with(":9"));
    }
}

fn quota_refusals(site: &Site) -> u64 {
    let metrics = site.run("synod --output json debug 1 metrics").ok().json();
    metrics["requests_no_space"].as_u64().unwrap_or(0)
}

#[test]
fn collection_that_cannot_fit_leaves_the_old_content() {
    let site = start(&["--quota", "1MiB"]);
    site.redis().must("HSET k/hash precious 1");
    site.write("new.jsonl", &hash_line(1_030, "n"));
    site.run(IMPORT).reports(3, "quota");
    assert_eq!(["HEXISTS k/hash precious", "DBSIZE"].map(|line| site.redis().ask(line)), [":1", ":1"]);
    assert_eq!(quota_refusals(&site), 0);
}

#[test]
fn staging_key_does_not_wait_at_the_quota() {
    // With a cache, only an attempt shows whether there is space.
    for (cache, refusals) in [(&[][..], 0), (&["--evict", "db=1"], 1)] {
        let site = start(&[&["--quota", "1MiB"], cache].concat());
        site.import(&hash_line(600, "o"));
        site.run(&format!("{IMPORT} --allow-incomplete")).reports(0, "\"k/hash\" is written in place");
        assert!(site.keys("synod export") == keys_of(&hash_line(600, "n")));
        assert_eq!(site.redis().ask("DBSIZE"), ":1");
        assert_eq!(quota_refusals(&site), refusals);
    }
}

#[test]
fn collection_shrinks_at_a_full_quota() {
    let site = start(&["--quota", "1MiB"]);
    site.import(&hash_line(950, "o"));
    site.run(IMPORT).reports(3, "\"k/hash\" is unchanged. With --allow-incomplete");
    assert!(site.keys("synod export") == keys_of(&hash_line(950, "o")));

    site.run(&format!("{IMPORT} --allow-incomplete")).reports(0, "\"k/hash\" is written in place");
    assert!(site.keys("synod export") == keys_of(&hash_line(600, "n")));
}

#[test]
fn eviction_stops_no_import() {
    let secured = Secured::start(1, &["all write", "shop write=k/"], &["--quota", "1MiB", "--evict", "k/h"]);
    for user in ["all", "shop"] {
        let synod = |line: &str| secured.synod(user, &format!("--timeout 30s {line}"));
        for start in ["{", r#"{"ttl_ms":999000,"#] {
            synod("put k/hash outdated").run().ok();
            let lines = hash_line(1_500, "n").replacen('{', start, 1) + r#"{"key":"k/later","value":"1"}"#;
            synod("import -").run_with(lines).reports(0, "evicted or deleted");
            assert_eq!(synod("list k/").run().stdout, "k/later\n", "{user} {start}");
            synod("del k/later").run().ok();
        }
    }
}

#[cfg(target_os = "linux")]
mod slow {
    use super::*;
    use crate::support::directory;
    use crate::support::run::with_path;

    /// The disk holds 10 MiB of data. An import that waited there for its `--timeout` would be ended by `timeout`.
    #[test]
    #[ignore = "make test-slow"]
    fn staging_key_does_not_wait_at_a_full_disk() {
        let folder = directory();
        for (name, fields) in [("small", 1_000), ("half", 6_000), ("huge", 14_000)] {
            std::fs::write(folder.path().join(name), hash_line(fields, "n")).expect("the folder is writable");
        }
        let imports =
            "for name in small half half huge; do timeout 30 synod --timeout 10m import --allow-incomplete $name 2>&1; echo exit $?; done
            synod export | wc -c";
        let line = r#"mkdir disk && mount -t tmpfs -o size=32m none disk && TMPDIR=$PWD/disk exec synod cluster --temporary \
            --nodes 1 --exec "$0" -- --segment-bytes 4MiB --disk-reserve 4MiB"#;
        let mut unshare = with_path("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", line, imports]).current_dir(&folder);
        let said = unshare.run().ok().stdout;
        let parts = Vec::from_iter(said.split("exit "));
        assert_eq!(
            Vec::from_iter(parts[1..].iter().flat_map(|part| part.lines().next())),
            ["0", "0", "0", "3"],
            "{said}"
        );
        let in_place = Vec::from_iter(parts[..4].iter().map(|part| part.contains("the disks have no space for both")));
        assert_eq!(in_place, [false, false, true, false], "{said}");
        let exported_bytes: u64 = said.lines().last().and_then(|line| line.parse().ok()).expect("a number");
        assert_eq!(exported_bytes / 1_000_000, 6, "the old content stays");
    }
}
