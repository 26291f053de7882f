//! Libraries of functions at real nodes: they are as safe as keys.

use crate::support::archiver::Archiver;
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Run, synod};
use crate::support::{TestCluster, directory, start_cluster, wait_for};
use std::net::TcpStream;

const LIBRARY: &str = "#!lua name=lib
local function run(_, args) return redis.call(unpack(args)) end
redis.register_function('run', run)
redis.register_function{function_name='urgent', callback=run, flags={'allow-oom'}}";

/// Also checks the version in the first reply of a node that may just have started.
fn connect(cluster: &TestCluster) -> Redis {
    wait_for("the port opens", || TcpStream::connect(cluster.redis_address(1)).is_ok());
    let mut redis = Redis::connect(cluster.redis_address(1));
    assert!(redis.whole_reply(&["HELLO"]).contains("8.0.0"));
    redis
}

#[test]
fn libraries_survive_every_kind_of_restore() {
    let mut cluster = start_cluster(1, &REDIS_FLAGS);
    let mut redis = connect(&cluster);
    let place = directory();
    let archiver = Archiver::start(&mut cluster, &place.path().join("archive"), &[]);
    assert_eq!(redis.call(&["FUNCTION", "LOAD", LIBRARY]), "$3");
    cluster.wait_for("INFO counts them", |_| {
        redis.whole_reply(&["INFO"]).contains("number_of_functions:2\r\nnumber_of_libraries:1")
    });
    cluster.synod(["backup", "backup.snap"]).current_dir(&place).run().ok();
    std::fs::write(place.path().join("export"), cluster.synod(["export"]).run().ok().stdout).unwrap();
    archiver.stop();
    synod(["salvage", "archive.snap", "--archive", "archive"]).current_dir(&place).run().ok();

    for backup in [None, Some("backup.snap"), Some("archive.snap")] {
        cluster.kill_node(1);
        if let Some(backup) = backup {
            std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
            synod(["restore", backup, "--data-dir"]).arg(cluster.data_dir(1)).current_dir(&place).run().ok();
        }
        cluster.start_node(1).unwrap();
        assert_eq!(connect(&cluster).ask("FCALL run 0 DBSIZE"), ":0", "{backup:?}");
    }
    let other = start_cluster(1, &REDIS_FLAGS);
    other.synod(["import", "export"]).current_dir(&place).run().ok();
    assert_eq!(connect(&other).ask("FCALL run 0 DBSIZE"), ":0");
}

#[test]
fn full_quota_refuses_new_libraries_but_evicts_none() {
    let cluster = start_cluster(1, &[&REDIS_FLAGS[..], &["--quota", "1MiB", "--evict", "db=1"]].concat());
    let mut redis = connect(&cluster);
    assert_eq!(redis.call(&["FUNCTION", "LOAD", LIBRARY]), "$3");
    let mut cache = connect(&cluster);
    cache.must("SELECT 1");
    assert_eq!(cache.ask("SET cached v EX 1000"), "+OK");
    for bytes in [100_000, 10_000, 1_000] {
        assert!(
            (0..20).any(|key| redis.ask(&format!("FCALL run 0 SETRANGE {bytes}-{key} {bytes} x")).starts_with("-OOM"))
        );
    }
    assert_eq!(cache.ask("EXISTS cached"), ":0");
    assert!(redis.call(&["FUNCTION", "LOAD", "REPLACE", &format!("{LIBRARY:3000}")]).starts_with("-OOM"));
    assert_eq!(redis.ask("FCALL urgent 0 SETRANGE k 2000 x"), ":2001");
    assert_eq!(redis.call(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]), "$3");
    assert_eq!(redis.ask("FUNCTION DELETE lib"), "+OK");
}
