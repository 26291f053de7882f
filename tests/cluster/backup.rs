//! Backup and restore with real processes: from a running cluster to a new one that continues from the backup.

use super::{Writers, verify};
use crate::support::run::{self, Ran, Run};
use crate::support::{self, PATIENCE, TLS, TestCluster, client, start_cluster, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use synod::paxos::Slot;
use synod_engine::storage::{Disk, Files};

/// The Unix time at the beginning of 2020, in microseconds.
const MICROS_OF_2020: u64 = 1_577_836_800_000_000;

fn synod(words: &[&str]) -> Ran {
    run::synod(words).run()
}

fn synod_reading(input: &[u8], words: &[&str]) -> Ran {
    run::synod(words).run_with(input)
}

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary directories have names of ASCII")
}

fn backup(cluster: &TestCluster, file: &Path, more: &[&str]) -> Ran {
    cluster.synod(["--output", "json", "backup", text(file)]).args(more).run()
}

fn restore(file: &Path, directories: &[&Path]) -> Ran {
    let mut words = vec!["restore", text(file)];
    for directory in directories {
        words.extend(["--data-dir", text(directory)]);
    }
    synod(&words)
}

fn names(directory: &Path) -> Vec<String> {
    Disk::new(directory).list().expect("it is a directory")
}

fn flip(file: &Path, offset: usize) {
    let mut bytes = std::fs::read(file).expect("it is there");
    bytes[offset] ^= 1;
    std::fs::write(file, bytes).expect("it can be written");
}

#[test]
fn a_backup_taken_under_load_starts_a_new_cluster() {
    let place = tempfile::tempdir().expect("the system has room for a directory");
    let first = place.path().join("first.snap");
    let second = place.path().join("second.snap");
    let mut old = start_cluster(3, &[]);
    let old_id = old.status(1).expect("it runs")["cluster_id"].clone();
    let mut writer = client(&old.addresses(), PATIENCE);
    for number in 0..100 {
        writer.put(format!("key-{number}"), vec![number; 10_000]).expect("writes are served");
    }
    let writers = Writers::start(&old, 2);
    writers.wait_for_more(&mut old, 20);
    let before = writer.put("last", "before").expect("writes are served");
    let shown = backup(&old, &first, &[]).ok().json();
    assert!(shown["revision"].as_u64() >= Some(before), "{shown}, {before} was acknowledged before");
    assert!(shown["keys"].as_u64() >= Some(121) && shown["bytes"].as_u64() > Some(1_000_000), "{shown}");
    writers.wait_for_more(&mut old, 20);

    // An existing file is overwritten only with `--force`.
    backup(&old, &first, &[]).reports(3, "--force");
    std::fs::copy(&first, &second).expect("there is room");
    let later = backup(&old, &second, &["--force"]).ok().json();
    assert!(later["slot"].as_u64() > shown["slot"].as_u64(), "{later} behind {shown}");
    writers.finish(&mut old);
    synod(&["inspect", text(&old.data_dir(1)), text(&first)]).ok();
    drop(old);

    damage_is_refused_by_name(place.path(), &second);
    check_restored_cluster((&first, &second), &shown, &old_id);
}

/// The bytes of a backup of protocol version 2.
pub(super) fn golden_backup() -> Vec<u8> {
    let lines = include_str!("../../src/engine/storage/tests/golden/snapshot-2.hex").lines();
    let hex: String = lines.filter_map(|line| line.split(' ').nth(1)).collect();
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hex");
    (0..hex.len()).step_by(2).map(byte).collect()
}

#[test]
fn a_backup_comes_from_a_pipe_as_from_a_file() {
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let bytes = golden_backup();
    let file = place.path().join("backup");
    std::fs::write(&file, &bytes).expect("it can be written");
    let mut snapshots = Vec::new();
    for (number, source) in [text(&file), "-", "/dev/stdin"].into_iter().enumerate() {
        let directories = ["a", "b"].map(|name| place.path().join(format!("{name}{number}")));
        let [a, b] = [text(&directories[0]), text(&directories[1])];
        synod_reading(&bytes, &["restore", source, "--data-dir", a, "--data-dir", b])
            .reports(0, "has no date, so the time since it was taken does not count for 1 key")
            .shows(0, "start a node on each;");
        for directory in directories {
            let mut files = std::fs::read_dir(directory).expect("it was created");
            let snapshot = files.next().expect("it has a file").expect("it can be listed");
            snapshots.push(std::fs::read(snapshot.path()).expect("it can be read"));
        }
        assert_eq!(synod_reading(&bytes, &["inspect", source]).ok().stderr, "");
    }
    assert!(snapshots.iter().all(|snapshot| *snapshot == snapshots[0]));
}

#[test]
fn export_selects_keys_of_a_released_backup_and_check_prints_none() {
    let run = |words: &[&str]| synod_reading(&golden_backup(), words).parts();
    let export = |words: &[&str]| run(&[&["export", "--backup", "-"], words].concat());
    let (code, all, note) = export(&[]);
    assert!(code == Some(0) && note.starts_with("4 keys as of revision"), "{note}");
    let lines: Vec<&str> = all.split_inclusive('\n').collect();
    assert_eq!(lines[3], "{\"key\":\"lease\",\"value\":\"12\",\"ttl_ms\":30000}\n");
    assert_eq!(export(&["key-"]).1, lines[..3].concat());
    let (code, found, errors) = export(&["--key", "key-000002", "--key", "key-", "--key", "lease"]);
    assert_eq!((code, found), (Some(1), [lines[1], lines[3]].concat()));
    assert!(errors.contains("the backup has no key \"key-\""), "{errors}");

    let mut damaged = golden_backup();
    *damaged.last_mut().expect("it has a trailer") ^= 1;
    for words in [["export", "--backup", "-"], ["inspect", "--check", "-"]] {
        assert!(!synod_reading(&damaged, &words).shows(6, "").stdout.contains("lease"));
    }
    let (code, summary, _) = run(&["inspect", "--check", "-"]);
    assert!(code == Some(0) && summary.contains("4 keys") && summary.lines().count() == 3, "{summary}");
    assert!(!run(&["--output", "json", "inspect", "--check", "-"]).1.contains("lease"));
    assert!(run(&["inspect", "-"]).1.contains("lease"));
}

#[test]
fn count_prints_the_number_of_keys_or_nothing() {
    let count = |bytes: &[u8], more: &[&str]| {
        let output = synod_reading(bytes, &[&["inspect", "--count"], more].concat());
        (output.code, output.stdout)
    };
    let backup = golden_backup();
    let truncated = &backup[..backup.len() - 40];
    assert_eq!(count(&backup, &["--check", "-"]), (Some(0), "4\n".into()));
    assert_eq!(count(truncated, &["-"]), (Some(6), String::new()));
    assert!(count(truncated, &["--output=json", "-"]).1.contains("\"keys\":4,"), "only the header is read");
    assert_eq!(count(truncated, &["--check", "-"]), (Some(6), String::new()));
    assert_eq!(count(&backup[..20], &["-"]), (Some(6), String::new()));
    assert_eq!(count(b"", &["-"]), (Some(1), String::new()));
    assert_eq!(count(b"", &["mistyped.snap"]), (Some(2), String::new()));
}

#[test]
fn restore_and_inspect_tell_foreign_files_from_damaged_backups() {
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let file = place.path().join("input");
    let target = place.path().join("target");
    let backup = golden_backup();
    let bad_magic = [b"R", &backup[1..]].concat();
    let cases: [(&[u8], &str, i32); 6] = [
        (b"\x1f\x8b\x08\0\0\0\0\0\0\x03", "unpack or decrypt it first", 2),
        (b"{\"key\":\"a\",\"value\":\"b\"}\n", "is not", 2),
        (b"\x89PNG\r\n\x1a\n\0\0", "a backup", 2),
        (b"", "is empty", 2),
        (&backup[..backup.len() - 40], "is damaged", 6),
        (&bad_magic, "is damaged", 6),
    ];
    for (bytes, expected, code_of_inspect) in cases {
        std::fs::write(&file, bytes).expect("it can be written");
        for source in [text(&file), "-"] {
            let restore = synod_reading(bytes, &["restore", source, "--data-dir", text(&target)]);
            for (output, expected_code) in [(restore, 6), (synod_reading(bytes, &["inspect", source]), code_of_inspect)]
            {
                let words = output.reports(expected_code, expected).stderr;
                assert_eq!(words.contains("damaged"), code_of_inspect == 6, "{words}");
                assert!(!words.contains("vote"), "{words}");
                assert_eq!(names(&target), ["LOCK", "RESTORING"]);
            }
        }
    }
}

#[test]
fn a_cluster_restored_with_a_minimum_revision_continues_above_it() {
    const MIN_REVISION: u64 = 8_000_000_000_000_000;
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let directory = place.path().join("1");
    let restore = |min_revision: u64| {
        let flag = format!("--min-revision={min_revision}");
        let words = ["restore", "-", "--data-dir", text(&directory), &flag];
        synod_reading(&golden_backup(), &words)
    };
    assert_eq!(restore(1 << 53).code, Some(2), "JSON numbers would lose precision");
    restore(MIN_REVISION).shows(0, "start a node on it;");
    let mut cluster = support::launch_in(place, 1, &[]);
    cluster.wait_for_leader();
    let revision = client(&cluster.addresses(), PATIENCE).put("new", "value");
    assert!(revision.expect("writes are served") > MIN_REVISION);
}

/// Otherwise, two restores of one backup would give out the same fencing tokens.
#[test]
fn restore_of_an_undated_backup_raises_the_revision_to_the_date() {
    let place = support::directory();
    synod_reading(&golden_backup(), &["restore", "-", "--data-dir", text(&place.path().join("1"))]).ok();
    let mut cluster = support::launch_in(place, 1, &[]);
    cluster.wait_for_leader();
    let revision = client(&cluster.addresses(), PATIENCE).put("new", "value");
    assert!(revision.expect("writes are served") > MICROS_OF_2020);
}

fn damage_is_refused_by_name(place: &Path, backup: &Path) {
    let bad = place.join("bad.snap");
    let target = place.join("target");
    std::fs::copy(backup, &bad).expect("there is room");
    flip(&bad, 300_000);
    for refused in [restore(&bad, &[&target]), synod(&["inspect", text(&bad)])] {
        refused.reports(6, "bad.snap is damaged at offset");
    }
    assert_eq!(names(&target), ["LOCK", "RESTORING"]);
    let target = place.join("other");
    restore(backup, &[&target, place]).reports(3, "not empty");
    assert!(!target.exists());
}

/// Nodes restored from different backups do not found a cluster. With one backup for all they do, with a new cluster
/// id.
fn check_restored_cluster((first, second): (&Path, &Path), shown: &Value, old_id: &Value) {
    let place = tempfile::tempdir().expect("the system has room for a directory");
    let directories = [1, 2, 3].map(|id: u16| place.path().join(id.to_string()));
    let [a, b, c] = &directories;
    restore(first, &[a, b]).ok();
    restore(second, &[c]).ok();
    let mut new = support::launch_in(place, 3, &[]);
    new.wait_for_line(&["restored from different backups"]);
    assert!(new.status(1).is_none_or(|status| status["founded"] == false));
    assert!(new.kill_node(3));
    std::fs::remove_dir_all(c).expect("it is dead");
    restore(first, &[c]).ok();
    new.start_node(3).expect("it starts again");
    new.wait_until_settled();

    let status = new.status(1).expect("it runs");
    assert_ne!(&status["cluster_id"], old_id, "a new cluster");
    assert!(status["applied"].as_u64() >= shown["slot"].as_u64(), "{status}");
    let mut reader = client(&new.addresses(), PATIENCE);
    for number in 0..100 {
        let found = reader.get(format!("key-{number}")).expect("reads are served");
        assert_eq!(found.expect("it was backed up").value, vec![number; 10_000]);
    }
    assert_eq!(&reader.get("last").expect("reads are served").expect("it was backed up").value[..], b"before");
    let above = reader.put("new", "value").expect("writes are served");
    assert!(above > MICROS_OF_2020, "revision {above} is no date in microseconds");
    check_restart_and_damage(&mut new, reader);
}

/// A restored node restarts from its files, and `verify` reports a damaged snapshot.
fn check_restart_and_damage(new: &mut TestCluster, mut reader: synod::client::blocking::Client) {
    let asked = new.ask(2, "snapshot").expect("the debug port answers");
    assert!(asked.trim_end().ends_with("OK"), "{asked}");
    let has_two = |directory: &Path| {
        let names = std::fs::read_dir(directory).expect("it is there");
        let names = names.map(|entry| entry.expect("it can be listed").path());
        let mut snapshots: Vec<_> = names.filter(|path| path.extension().is_some_and(|end| end == "snap")).collect();
        snapshots.sort();
        snapshots
    };
    let directory = new.data_dir(2);
    assert!(new.wait_until(PATIENCE, |_| has_two(&directory).len() == 2));
    assert!(new.kill_node(2));
    let newest = has_two(&directory).pop().expect("two of them");
    flip(&newest, 200);
    new.start_node(2).expect("it starts with the older one");
    reader.put("again", "value").expect("writes are served");
    // The node reports the damage, and takes another snapshot, since its state is complete.
    new.wait_for_line(&[".snap is damaged at offset"]);
    new.wait_for_line(&["repaired: the damage in", "snap-"]);
    assert!(new.kill_node(2));
    new.start_node(2).expect("it starts again");
    new.wait_for("verify finds no damage", |cluster| verify(cluster).code == Some(0));
}

#[test]
fn a_backup_that_no_node_can_provide_names_salvage_and_the_endpoints() {
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let file = place.path().join("backup");
    let mut cluster = start_cluster(1, &[]);
    let written = client(&cluster.addresses(), PATIENCE).put("key", "value");
    written.expect("writes are served");
    // The node cannot create the file of its snapshot, and ends.
    for slot in (0..100).map(Slot) {
        let name = synod_engine::storage::snapshot::temporary_name(slot);
        std::fs::create_dir(cluster.data_dir(1).join(name)).expect("the name is free");
    }
    let (code, _, words) = backup(&cluster, &file, &["--timeout", "3s"]).parts();
    assert!(code != Some(0) && words.contains("`synod salvage FILE"), "{words}");

    cluster.kill_node(1);
    backup(&cluster, &file, &["--timeout", "100ms"]).reports(5, "`synod salvage FILE");
    for command in ["backup -", "debug 1 status", "debug leader status", "trace", "verify"] {
        cluster.synod(["--timeout", "100ms"]).args(command.split(' ')).run().reports(5, "SYNOD_ENDPOINTS");
    }
}

#[test]
fn a_backup_outlasts_being_stopped_and_continued() {
    for flags in [&[][..], &[TLS]] {
        let cluster = start_cluster(1, flags);
        let place = tempfile::tempdir().expect("a directory");
        let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
        proxy.set_nonblocking(true).expect("a socket option");
        let mut tool = cluster
            .synod(["--timeout", "40s", "backup", text(&place.path().join("backup"))])
            .env("SYNOD_ENDPOINTS", proxy.local_addr().expect("an address").to_string())
            .stdout(Stdio::null())
            .spawn()
            .expect("synod runs");
        wait_for("the backup ends", || {
            if let Ok((near, _)) = proxy.accept() {
                near.set_nonblocking(false).expect("a socket option");
                // The tool waits for the first answer, which the proxy holds back.
                for signal in [Signal::STOP, Signal::CONT].repeat(5) {
                    std::thread::sleep(Duration::from_millis(5));
                    kill_process(Pid::from_child(&tool), signal).expect("it is our child");
                }
                relay(near, TcpStream::connect(cluster.address(1)).expect("the node listens"));
            }
            tool.try_wait().expect("it is our child").is_some()
        });
        assert!(tool.wait().expect("it has ended").success(), "{flags:?}");
    }
}

/// Copies bytes in both directions until one side closes.
fn relay(one: TcpStream, other: TcpStream) {
    let one = Arc::new(one);
    let other = Arc::new(other);
    for (from, to) in [(Arc::clone(&one), Arc::clone(&other)), (other, one)] {
        std::thread::spawn(move || std::io::copy(&mut &*from, &mut &*to).and(to.shutdown(Shutdown::Both)));
    }
}

#[test]
fn restore_gives_no_lease_a_grace() {
    let mut cluster = start_cluster(1, &[]);
    let backup = cluster.data_dir(1).with_file_name("backup");
    cluster.synod(["txn", "-"]).run_with("lease grant 3s --id web\nput web 1 --lease web\n").ok();
    cluster.synod(["backup"]).arg(&backup).run().ok();
    cluster.kill_all();
    cluster.rest(Duration::from_secs(5));

    std::fs::remove_dir_all(cluster.data_dir(1)).expect("it can be removed");
    cluster.synod(["restore"]).arg(&backup).arg("--data-dir").arg(cluster.data_dir(1)).run().ok();
    cluster.start_node(1).expect("it can be run");
    cluster.wait_for_leader();
    assert_eq!(cluster.synod(["get", "web"]).run().code, Some(1));
}
