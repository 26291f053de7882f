//! A key expires at its date, whatever file it has passed through.

use crate::support::archiver::Archiver;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, synod};
use crate::support::stored::unix_ms;
use crate::support::{TestCluster, directory, launch_in, start_cluster, wait_for};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

/// Long enough to write all files on a busy machine.
const SHORT_MS: u64 = 8_000;
/// A new leader counts a second less than has passed, or three election timeouts.
const LEADER_SLACK_MS: u64 = 2_000;
const HOUR_MS: u64 = 3_600_000;

fn run(cluster: &TestCluster, line: &str) -> Ran {
    cluster.synod(line.split(' ')).arg("--timeout=30s").run()
}

fn import(cluster: &TestCluster, lines: &str) -> Ran {
    cluster.synod(["import", "--timeout=30s", "-"]).run_with(lines)
}

fn lines(export: &Ran) -> Vec<Value> {
    export.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Only the keys and fields of an hour are left, and the time in the file has counted.
fn assert_only_lasting_keys(cluster: &TestCluster) {
    let found = lines(&run(cluster, "export").ok());
    let [cart, profile] = &found[..] else { panic!("{found:?}") };
    let [field] = &profile["elements"].as_array().unwrap()[..] else { panic!("{profile}") };
    assert_eq!(field[0], "name");
    for ttl_ms in [&cart["ttl_ms"], &field[2]] {
        assert!((HOUR_MS - 600_000..HOUR_MS - SHORT_MS).contains(&ttl_ms.as_u64().unwrap()), "{found:?}");
    }

    // A hash is listed until the leader has swept its last field.
    wait_for("the expired keys are gone", || run(cluster, "list").ok().stdout == "cart\nprofile\n");
}

fn assert_restores_only_lasting_keys(backup: &Path) {
    assert_eq!(synod(["inspect", "--count"]).arg(backup).run().ok().stdout, "2\n");
    let place = directory();
    let restored = synod(["restore", "--data-dir"]).arg(place.path().join("1")).arg(backup).run();
    restored.shows(0, "4 of 6 keys have expired since");

    // A single voter would not count the downtime of its own cluster, because the lease may be a lock.
    let mut cluster = launch_in(place, 1, &[]);
    cluster.wait_for_leader();
    assert_only_lasting_keys(&cluster);
    run(&cluster, "lease show short").shows(1, "");
    run(&cluster, "lease show long").ok();
}

#[test]
fn keys_fields_and_leases_expire_in_every_file() {
    let place = directory();
    let file = |name: &str| place.path().join(name);
    let mut old = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let archiver = Archiver::start(&mut old, &file("archive"), &[]);
    let mut redis = Redis::connect(old.redis_address(1));
    run(&old, "lease grant 1h --id long").ok();
    redis.must("SET cart 3 EX 3600");
    redis.must("HSETEX profile EX 3600 FIELDS 1 name ann");

    run(&old, &format!("lease grant {SHORT_MS}ms --id short")).ok();
    run(&old, "put leased v --lease short").ok();
    redis.must(&format!("SET token t PX {SHORT_MS}"));
    redis.must(&format!("HSETEX profile PX {SHORT_MS} FIELDS 1 code 7"));
    redis.must(&format!("HSETEX codes PX {SHORT_MS} FIELDS 1 code 7"));
    redis.must("SADD session ann");
    redis.must(&format!("PEXPIRE session {SHORT_MS}"));
    let all_expired_ms = unix_ms() + SHORT_MS + LEADER_SLACK_MS;

    old.synod(["backup"]).arg(file("backup")).run().ok();
    let export = run(&old, "export").reports(0, "6 keys");
    archiver.stop();
    old.kill_all();
    assert_eq!(synod(["inspect", "--count"]).arg(file("backup")).run().ok().stdout, "6\n");
    std::thread::sleep(Duration::from_millis(all_expired_ms.saturating_sub(unix_ms())));

    synod(["salvage"]).arg(file("salvaged")).arg("--data-dir").arg(old.data_dir(1)).run().ok();
    synod(["salvage"]).arg(file("archived")).arg("--archive").arg(file("archive")).run().ok();
    for backup in ["backup", "salvaged", "archived"] {
        assert_restores_only_lasting_keys(&file(backup));
    }

    let new = start_cluster(1, &[]);
    for export in [export, synod(["export", "--backup"]).arg(file("backup")).run().ok()] {
        import(&new, &export.stdout).reports(0, "left out 4 keys that had expired");
        assert_only_lasting_keys(&new);
        run(&new, "del cart profile").ok();
    }
}

#[test]
fn expired_line_spares_the_live_key() {
    let cluster = start_cluster(1, &[]);
    run(&cluster, "put token live").ok();
    let line = json!({ "key": "token", "value": "old", "ttl_ms": HOUR_MS, "expires_unix_ms": unix_ms() - HOUR_MS });
    import(&cluster, &line.to_string()).reports(0, "left out 1 key that had expired");
    assert_eq!(run(&cluster, "get token").ok().stdout, "live\n");
}

#[test]
fn expired_key_of_a_redis_dump_spares_the_live_key() {
    let place = directory();
    let cluster = start_cluster(1, &[]);
    run(&cluster, "put token live").ok();
    let date = (unix_ms() - HOUR_MS).to_le_bytes();
    let dump = place.path().join("dump.rdb");
    std::fs::write(&dump, [&b"REDIS0011\xfc"[..], &date, b"\x00\x05token\x03old\xff\0\0\0\0\0\0\0\0"].concat())
        .unwrap();

    cluster.synod(["import", "--timeout=30s"]).arg(&dump).run().reports(0, "left out 1 key that had expired");
    assert_eq!(run(&cluster, "get token").ok().stdout, "live\n");
}

#[test]
#[cfg(target_os = "linux")]
fn slow_clock_of_an_import_spares_the_live_key() {
    let place = directory();
    let cluster = start_cluster(1, &[]);
    run(&cluster, "put token live").ok();
    let line = json!({ "key": "token", "value": "old", "expires_unix_ms": unix_ms() - HOUR_MS / 2 });
    let mut command = cluster.synod(["import", "--timeout=30s", "-"]);
    let imported = crate::support::run::with_slow_clock(&mut command, place.path()).run_with(line.to_string());
    imported.reports(0, "left out 1 key that had expired");
    assert_eq!(run(&cluster, "get token").ok().stdout, "live\n");
}

#[test]
#[cfg(target_os = "linux")]
fn export_has_the_dates_of_the_cluster() {
    let place = directory();
    let cluster = start_cluster(1, &[]);
    run(&cluster, "put token t --ttl 30m").ok();
    let export = crate::support::run::with_slow_clock(&mut cluster.synod(["export"]), place.path()).run().ok();
    let left_ms = export.json()["expires_unix_ms"].as_u64().unwrap().saturating_sub(unix_ms());
    assert!((HOUR_MS / 3..HOUR_MS * 2 / 3).contains(&left_ms), "{export:?}");
}
