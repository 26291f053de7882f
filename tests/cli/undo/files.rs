//! `synod undo --data-dir` and `--archive`.

use super::{Site, actions};
use crate::support::archiver::Archiver;
use crate::support::background::Background;
use crate::support::redis::Redis;
use crate::support::{directory, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;

#[test]
fn all_sources_print_the_same_plan() {
    let mut site = Site::start(&[]);
    let place = directory();
    let archiver = Archiver::start(&mut site.cluster, place.path(), &[]);
    site.run("for id in live ends; do synod put leased/$id 1 --lease $(synod lease grant 1h | tee $id); done").ok();
    site.write(&["LPUSH list a b", "XADD stream 1-1 f v", "ZADD zset 1 a", "HSETEX hash EX 5000 FIELDS 1 f v"]);
    let before = site.write(&["SET timed 1 EX 5000", "SET changed 1"]);
    let renamed = site.write(&["RENAME zset moved"]);
    let deleted = site.write(&["FLUSHALL"]);
    site.write(&["SET changed 2"]);
    archiver.stop();
    site.run("synod lease revoke $(cat ends)").ok();

    let archive = format!("--archive {}", place.path().display());
    for mistake in [
        "--flush".to_owned(),
        "--flush --into db=3".to_owned(),
        format!("{renamed}..{deleted}"),
        format!("{renamed} --key moved"),
        format!("--to {before} --prefix ''"),
    ] {
        let plan = |source: &str| site.run(&format!("synod undo {mistake} --partial --dry-run {source}")).parts();
        let from_memory = plan("");
        assert!(from_memory.0 < Some(2), "{from_memory:?}");
        assert_eq!(plan(&site.data_dir()), from_memory, "{mistake}");
        assert_eq!(plan(&archive), from_memory, "{mistake}");
    }

    site.run(&format!("synod undo --flush --force {archive}")).shows(0, "leave\tleased/ends");
    site.run(&format!("synod undo --flush {}", site.data_dir())).reports(0, "nothing to undo");
    let ttl = site.redis.whole_reply(&["HTTL", "hash", "FIELDS", "1", "f"]);
    assert!(ttl.contains(":49") || ttl.contains(":5000"), "{ttl}");
}

#[test]
fn directory_is_read_beside_writes() {
    let mut site = Site::start(&["--history-bytes", "1MiB"]);
    site.fill("result:", 5_000, 1_000);
    site.take_snapshot();
    site.push_large("queue", 12);
    let saved = site.run("synod export result:; synod export queue").stdout;
    site.write(&["FLUSHALL"]);
    site.take_snapshot();

    let mut writer = Redis::connect(site.cluster.redis_address(1));
    let writer = Background::start(move || writer.ask("INCR visits").starts_with(':'));
    let listed = site.run(&format!("synod history queue --keys-only {}", site.data_dir())).ok();
    assert!(listed.stdout.ends_with("\tdel\tqueue\n"), "{listed:?}");
    site.run(&format!("synod undo --flush {}", site.data_dir())).reports(0, "changed 5001 keys");
    writer.finish();

    assert!(site.run("synod export result:; synod export queue").stdout == saved);
    assert_eq!(site.saved_files(), [""; 0]);
}

#[test]
fn edits_of_a_collection_need_force() {
    let mut site = Site::start(&[]);
    let edited = site.write(&["RPUSH list a b", "RPUSH list c", "LTRIM list 0 0"]);

    let command = format!("synod undo {edited} {}", site.data_dir());
    site.run(&command).shows(1, "its elements were edited");
    site.run(&format!("{command} --into db=1")).ok();
    site.run(&format!("{command} --force")).ok();
    assert_eq!([site.items("list"), site.items("__db1__:list")], ["a b c", "a b c"]);
}

#[test]
fn gap_after_the_files_makes_an_absent_key_a_conflict() {
    let mut site = Site::start(&[]);
    let place = directory();
    let archiver = Archiver::start(&mut site.cluster, place.path(), &[]);
    let before = site.write(&["RPUSH queue job", "MSET kept 1 changed 1"]);
    site.write(&["FLUSHALL"]);
    archiver.stop();

    site.write(&["SET changed 2"]);
    site.restart_from_snapshot();

    let archive = format!("--archive {}", place.path().display());
    let planned = site.run(&format!("synod undo --flush --dry-run {archive}")).shows(1, "an undo may have restored it");
    assert_eq!(actions(&planned.stdout), ["conflict changed", "conflict kept", "conflict queue"]);
    site.run(&format!("synod undo --to {before} --key kept --yes {archive}")).reports(1, "ends at revision");
}

#[test]
fn repeat_from_old_files_revives_no_used_token() {
    let mut site = Site::start(&[]);
    let place = directory();
    let archiver = Archiver::start(&mut site.cluster, place.path(), &[]);
    let deleted = site.write(&["SET token 1", "DEL token"]);
    archiver.stop();

    let undo = format!("synod undo {deleted} --archive {}", place.path().display());
    site.run(&undo).reports(0, "changed 1 key");
    site.write(&["DEL token"]);
    site.restart_from_snapshot();

    site.run(&undo).shows(1, "conflict\ttoken\t").reports(1, "Name newer files");
    site.run(&format!("{undo} --into db=1")).reports(1, "has held lately");
    assert_eq!(site.count(""), 0);
    site.run(&format!("{undo} --force")).reports(0, "changed 1 key");
}

#[test]
fn files_of_another_history_are_refused() {
    let mut site = Site::start(&[]);
    let other = Site::start(&[]);
    site.write(&["SET key 1", "SET key 2"]);
    site.run(&format!("synod undo 1 {}", other.data_dir())).reports(6, "does not belong to this cluster");

    // The node starts again from an old copy, and uses revisions 3 and 4 a second time.
    let data = site.cluster.data_dir(1).display().to_string();
    site.cluster.kill_node(1);
    site.run(&format!("cp -a {data} old")).ok();
    site.start_again();
    site.write(&["SET key lost", "DEL key", "SET mark 1"]);
    site.cluster.kill_node(1);
    site.run(&format!("mv {data} lost; mv old {data}")).ok();
    site.start_again();

    site.write(&["SET key 3", "DEL key", "SET mark 1"]);
    site.run("synod undo 4 --data-dir lost").reports(3, "restarted from old copies");
    site.run(&format!("synod undo 4 {}", site.data_dir())).shows(0, "\"3\"");
}

#[test]
#[cfg(target_os = "linux")]
fn snapshot_does_not_spoil_a_reading() {
    let mut site = Site::start(&[]);
    site.take_snapshot();
    let deleted = site.write(&["SET key 1", "DEL key"]);
    site.fill("job:", 12_000, 1_000);
    site.take_snapshot();
    site.write(&["FLUSHALL"]);
    site.run("synod history nothing --keys-only").ok();

    // The undo is paused while it loads the second snapshot. A third one then frees the first segment, which it has opened.
    // The restart leaves the files as the only source.
    let flags = site.data_dir();
    let mut undo =
        site.cluster.synod(["undo", "--flush", "--dry-run", "--timeout=30s"].into_iter().chain(flags.split(' ')));
    let undo = undo.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let pid = Pid::from_child(&undo);
    site.run(&format!("while [[ $(ls -l /proc/{}/fd) != *.snap* ]]; do [ $SECONDS -lt 30 ]; done", undo.id())).ok();
    kill_process(pid, Signal::STOP).expect("it is a child");

    site.take_snapshot();
    wait_for("the first segment is gone", || !site.cluster.data_dir(1).join("wal-0000000001.log").exists());
    site.run("sleep 0.5").ok();
    site.cluster.kill_node(1);
    site.start_again();
    kill_process(pid, Signal::CONT).expect("it is a child");
    let ended = undo.wait_with_output().expect("it is a child");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("would change 12000 keys"), "{said}");

    site.run(&format!("synod undo {deleted} {}", site.data_dir())).reports(3, "does not reach back to revision 3");
}

#[test]
fn undo_refuses_before_memory_runs_out() {
    let mut site = Site::start(&[]);
    for number in 0..60 {
        site.redis.must(&format!("SETRANGE key:{number} 1000000 x"));
    }
    site.write(&["FLUSHALL"]);

    let command = format!("synod undo --flush {}", site.data_dir());
    site.run(&format!("ulimit -d 70000; {command}")).reports(3, "of memory");
    assert_eq!(site.count(""), 0);
    site.run(&format!("ulimit -d 500000; {command}")).reports(0, "changed 60 keys");
}

#[test]
#[cfg(target_os = "linux")]
fn segments_that_appear_meanwhile_are_read() {
    let mut site = Site::start(&["--history-bytes", "1MiB"]);
    site.fill("job:", 12_000, 1);
    site.write(&["RPUSH queue job", "FLUSHALL"]);

    let flags = site.data_dir();
    let mut undo =
        site.cluster.synod(["undo", "--flush", "--dry-run", "--timeout=30s"].into_iter().chain(flags.split(' ')));
    let undo = undo.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let pid = Pid::from_child(&undo);
    site.run(&format!("while [[ $(ls -l /proc/{}/fd) != *wal-* ]]; do [ $SECONDS -lt 30 ]; done", undo.id())).ok();
    kill_process(pid, Signal::STOP).expect("it is a child");

    for _ in 0..8 {
        site.fill("__db1__:page:", 50, 100_000);
    }
    kill_process(pid, Signal::CONT).expect("it is a child");
    let ended = undo.wait_with_output().expect("it is a child");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("would change 12001 keys"), "{said}");
}

#[test]
fn backups_keep_the_source_of_a_flush_until_the_log_has_grown() {
    let mut site = Site::start(&["--snapshot-bytes", "16MiB"]);
    let fill = |site: &Site, megabytes| {
        for _ in 0..megabytes {
            site.fill("__db1__:page:", 10, 100_000);
        }
    };
    let first_segment = site.cluster.data_dir(1).join("wal-0000000001.log");
    wait_for("the log has lost its beginning", || {
        fill(&site, 3);
        site.take_snapshot();
        !first_segment.exists()
    });
    site.write(&["SET order chair", "FLUSHDB"]);

    let undo = format!("synod put mark 1; synod backup - >copy; synod undo --flush --dry-run {}", site.data_dir());
    for _ in 0..3 {
        site.run(&undo).shows(0, "restore\torder");
    }
    site.cluster.kill_node(1);
    site.start_again();
    site.run(&undo).shows(0, "restore\torder");

    // Frequent backups do not keep the log from being truncated.
    for _ in 0..3 {
        fill(&site, 6);
        site.run("synod backup - >copy").ok();
    }
    site.run(&undo).reports(3, "does not reach back");
}
