//! Hashes with field TTLs in restarts, backups, the archive, exports and imports, also at the limits of a cluster.

use super::site::Site;
use crate::support::archiver::Archiver;
use crate::support::run::Run;
use crate::support::secured::Secured;
use crate::support::wait_for;
use rustix::process::Signal;
use serde_json::{Value, json};
use synod_redis::testing;

const HOUR_MS: i64 = 3_600_000;
/// Enough fields for several loads, lines and pages.
const MANY: usize = 4_500;

/// The line of a hash with the fields `0000`, `0001` and so on.
fn line(key: &str, fields: usize, ttl_ms: impl Fn(usize) -> Option<i64>) -> String {
    let element = |number| {
        Value::from_iter(
            [json!(format!("{number:04}")), json!("v".repeat(80))].into_iter().chain(ttl_ms(number).map(Value::from)),
        )
    };
    format!("{}\n", json!({ "key": key, "type": "hash", "elements": Value::from_iter((0..fields).map(element)) }))
}

/// No TTL, one hour and two hours, alternating.
fn mixed(number: usize) -> Option<i64> {
    [None, Some(HOUR_MS), Some(2 * HOUR_MS)][number % 3]
}

fn numbers(site: &Site, request: &str) -> Vec<i64> {
    let reply = site.redis().whole_reply(&Vec::from_iter(request.split(' ')));
    testing::Value::parse(reply.as_bytes()).unwrap().0.items().iter().flat_map(testing::Value::integer).collect()
}

/// The TTLs of the first fields, in whole minutes rounded up to tens. -1: none. -2: the field is absent.
fn minutes(site: &Site, key: &str, fields: usize) -> Vec<i64> {
    let names = String::from_iter((0..fields).map(|number| format!(" {number:04}")));
    let ttls = numbers(site, &format!("HTTL {key} FIELDS {fields}{names}"));
    ttls.into_iter().map(|seconds| if seconds < 0 { seconds } else { (seconds + 590) / 600 * 10 }).collect()
}

#[test]
fn ttls_survive_every_copy() {
    let mut site = Site::start(1, &[]);
    let root = site.path("archive");
    let archiver = Archiver::start(&mut site.cluster, &root, &[]);
    site.import(
        &[line("small", 3, mixed), line("large", MANY, mixed)]
            .map(|line| line.replacen('{', r#"{"ttl_ms":9900000,"#, 1))
            .concat(),
    );
    let check = |site: &Site, way: &str| {
        for (key, fields) in [("small", 3), ("large", MANY)] {
            assert!(minutes(site, key, fields) == [-1, 60, 120].repeat(fields / 3), "{key} after {way}");
            assert_eq!(site.redis().ask(&format!("HSTRLEN {key} 0001")), ":80");
            assert!(site.redis().ask(&format!("TTL {key}")).starts_with(":9"), "{key} after {way}");
        }
        assert_eq!(site.redis().ask("DBSIZE"), ":2", "{way}");
    };
    check(&site, "the import");
    site.run(
        "synod export > live.jsonl && synod backup backup.snap && synod export --backup backup.snap > saved.jsonl",
    )
    .ok();
    archiver.stop();
    site.run("synod salvage archived.snap --archive archive").ok();

    for backup in ["", "backup.snap", "archived.snap"] {
        site.cluster.kill_node(1);
        if !backup.is_empty() {
            let directory = site.cluster.data_dir(1);
            std::fs::remove_dir_all(&directory).unwrap();
            site.run(&format!("synod restore {backup} --data-dir {}", directory.display())).ok();
        }
        site.cluster.start_node(1).unwrap();
        site.cluster.wait_for_quorum(1);
        check(&site, &format!("a restart {backup}"));
    }
    for export in ["live.jsonl", "saved.jsonl"] {
        site.redis().must("MSET small old large old");
        site.run(&format!("synod import --if-absent {export}")).shows(0, "kept 2 existing keys");
        site.run(&format!("synod import {export}")).ok();
        check(&site, export);
    }
}

#[test]
fn redis_dumps_keep_their_dates() {
    let site = Site::start(1, &[]);
    for version in ["7.4", "8.8"] {
        site.run(&format!("synod import {}/tests/cli/redis-{version}.rdb", env!("CARGO_MANIFEST_DIR")))
            .shows(0, "imported 3 keys");
        for key in ["listpack", "hashtable"] {
            let dates = numbers(&site, &format!("HPEXPIRETIME {key} FIELDS 3 a b c"));
            assert!(dates[0].abs_diff(4_102_444_800_000) < 10_000, "{version} {key}: {dates:?}");
            assert_eq!(dates[1..], [dates[0] + 500, -1], "{version} {key}");
        }
        assert_eq!(numbers(&site, "HTTL persisted FIELDS 1 a"), [-1]);
    }
}

#[test]
fn fields_may_expire_during_their_import() {
    let mut site = Site::start(1, &[]);
    for (last_ms, left) in [(HOUR_MS, ":1"), (1, ":0")] {
        site.write("brief.jsonl", &line("h", MANY, |number| Some(if number == 3000 { last_ms } else { 1 })));
        site.redis().must("SET h old");
        let halted = site.halt("exec synod import brief.jsonl");
        wait_for("the first load has expired", || !site.run("synod export").ok().stdout.contains(",1]"));
        assert_eq!(halted.finish(), (Some(0), "imported 1 line\n".into()));
        wait_for("only the lasting field is left", || {
            ["HLEN h", "DBSIZE"].map(|line| site.redis().ask(line)) == [left; 2]
        });
    }
}

#[test]
fn lost_staging_key_leaves_the_old_content() {
    let mut site = Site::start(1, &[]);
    site.write("new.jsonl", &line("h", MANY, mixed));
    site.redis().must("SET h old");
    let halted = site.halt("exec synod import new.jsonl");
    site.run("synod del --prefix h. --yes").shows(0, "removed 1");
    let (code, output) = halted.finish();
    assert!(code == Some(3) && output.contains("\"h\" is unchanged"), "{output}");
    assert_eq!(site.run("synod list --values").stdout, "h\told\n");
}

#[test]
fn merge_keeps_live_ttls() {
    let site = Site::start(1, &["--redis-steps", "200000"]);
    let merge = |lines: String| site.shell("synod import --merge -").run_with(lines);
    site.import(&line("h", 2, |_| None));
    site.redis().must("EXPIRE h 9900");
    merge(line("h", MANY, mixed)).shows(0, "merged 4498 elements");
    assert_eq!(minutes(&site, "h", 5), [-1, -1, 120, -1, 60]);

    for request in ["HDEL h 0004 4499", "HSETEX h EX 600 FIELDS 1 0000 live", "SET string 1"] {
        site.redis().must(request);
    }
    merge(line("h", MANY, |_| None)).shows(0, "merged 2 elements").reports(0, "left out 1 saved value");
    assert_eq!(minutes(&site, "h", 5), [10, -1, 120, -1, -1]);
    assert!(site.redis().ask("TTL h").starts_with(":9"));
    merge(line("string", 3, mixed)).reports(1, "another type");
    site.import(r#"{"key":"odd","type":"hash","elements":[[{"base64":"////////////////////////"},"v"]]}"#);
    merge(line("odd", 3, mixed)).reports(1, "cannot merge \"odd\"");
}

#[test]
fn rights_apply() {
    let secured = Secured::start(1, &["shop write=__db3__:own read=other"], &[]);
    for fields in [3, MANY] {
        let import = |key| secured.synod("shop", "--timeout 30s import -").run_with(line(key, fields, mixed));
        import("__db3__:own").ok();
        let refused = import("other");
        assert!(refused.code != Some(0) && refused.stderr.contains("may not write"), "{}", refused.stderr);
    }
    let mut redis = secured.redis("shop", 1);
    for write in ["HEXPIRE other 9", "HPERSIST other", "HGETEX other", "HGETDEL other", "HTTL secret"] {
        assert!(redis.ask(&format!("{write} FIELDS 1 a")).starts_with("-NOPERM"), "{write}");
    }
    assert!(redis.ask("synod.load other a").starts_with("-ERR unknown command"));
    assert_eq!(["HTTL other FIELDS 1 a", "SELECT 3", "HLEN own"].map(|line| redis.ask(line)), ["*1", "+OK", ":4500"]);
}

#[test]
fn quota_counts_ttls() {
    let site = Site::start(1, &["--quota", "1MiB"]);
    let import = |lines: String| site.shell("synod import --allow-incomplete -").run_with(lines);
    import(line("h", 7000, |_| None)).ok();
    import(line("h", 7000, |_| Some(HOUR_MS))).reports(3, "quota");
    assert_eq!(minutes(&site, "h", 2), [-1, -1]);
    import(line("h", MANY, mixed)).reports(0, "written in place");
    assert!(minutes(&site, "h", MANY) == [-1, 60, 120].repeat(MANY / 3));
    import(String::from_iter((0..9).map(|key| line(&key.to_string(), 1000, mixed)))).reports(3, "quota");
    assert!(site.redis().ask(&format!("HSETEX h EX 9 FIELDS 1 a {}", "v".repeat(300_000))).starts_with("-OOM"));
}

#[test]
fn cache_evicts_such_hashes() {
    let site = Site::start(1, &["--quota", "1MiB", "--evict", "cache/"]);
    site.import(&line("kept", 3, mixed));
    site.import(&String::from_iter((0..60).map(|key| line(&format!("cache/{key}"), 300, mixed))));
    let keys: usize = site.redis().ask("DBSIZE")[1..].parse().unwrap();
    assert!((2..40).contains(&keys), "{keys}");
    assert_eq!(minutes(&site, "kept", 3), [-1, 60, 120]);
}

#[test]
fn import_in_place_notices_a_replaced_key() {
    let mut site = Site::start(1, &["--quota", "1MiB"]);
    site.import(&line("h", 7000, |_| None));
    site.write("new.jsonl", &line("h", MANY, mixed));
    let halted = site.halt("exec synod import --allow-incomplete new.jsonl");
    site.redis().must_call(&["EVAL", "redis.call('DEL', 'h') redis.call('HSET', 'h', 'x', 'y')", "0"]);
    let (code, output) = halted.finish();
    assert!(code == Some(3) && output.contains("the collection \"h\" is incomplete"), "{output}");
}

#[test]
fn repeated_import_removes_the_old_staging_key() {
    let mut site = Site::start(1, &[]);
    site.write("new.jsonl", &line("h", MANY, mixed));
    site.halt("exec synod import new.jsonl").signal(Signal::KILL);
    site.run("synod import new.jsonl").ok();
    assert_eq!(site.redis().ask("DBSIZE"), ":1");
}

#[test]
fn distant_expiry_is_clamped() {
    let site = Site::start(1, &[]);
    site.import(&line("h", 1, |_| Some(i64::MAX)));
    assert!(numbers(&site, "HPEXPIRETIME h FIELDS 1 0000")[0].abs_diff(1 << 46) < 10_000);
}
