//! Nodes that lose, damage or truncate their data: recovery from peers, snapshots, and repair.

use super::{Writers, verify};
use crate::support::run::Run;
use crate::support::{PATIENCE, SHORT_ELECTION_TIMEOUT, TestCluster, client, start_cluster};
use std::os::unix::fs::FileExt;
use std::path::Path;
use synod_engine::storage::files::{Disk, Files, LockError};

/// Waits until a node votes.
fn wait_until_it_votes(cluster: &mut TestCluster, id: u16, generation: u64) {
    cluster.wait_for_status(id, |status| status["voter"] == true && status["generation"] == generation);
}

#[test]
fn a_node_that_lost_its_data_recovers_its_vote() {
    let mut cluster = start_cluster(3, &SHORT_ELECTION_TIMEOUT);
    let writers = Writers::start(&cluster, 4);
    writers.wait_for_more(&mut cluster, 50);
    let leader = cluster.wait_for_leader();
    let victim = cluster.ids().into_iter().find(|id| *id != leader).expect("three");
    let directory = cluster.data_dir(victim);

    // The directory is lost.
    cluster.kill_node(victim);
    std::fs::remove_dir_all(&directory).expect("it had one");
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 2);

    // An old copy of the directory is restored: it is made now, and put back after another start.
    cluster.kill_node(victim);
    let copy = directory.with_extension("copy");
    copy_directory(&directory, &copy);
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 2);
    writers.wait_for_more(&mut cluster, 30);
    cluster.kill_node(victim);
    std::fs::remove_dir_all(&directory).expect("it is there");
    std::fs::rename(&copy, &directory).expect("one file system");
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 3);

    // The header of the log is damaged: the whole log is set aside, and the node recovers its content from its peers.
    cluster.kill_node(victim);
    let log = directory.join("wal-0000000001.log");
    let mut bytes = std::fs::read(&log).expect("the log is there");
    bytes[..8].fill(0xff);
    std::fs::write(&log, &bytes).expect("it can be written");
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 4);
    let aside = std::fs::read(directory.join("wal-0000000001.log.damaged")).expect("it is kept");
    assert!(aside == bytes, "as it was found");
    cluster.wait_for_line(&["wal-0000000001.log is damaged at offset 0 (segment_header)"]);

    // The recovered vote counts: with another node down, it is necessary for a quorum.
    cluster.kill_node(leader);
    writers.wait_for_more(&mut cluster, 50);
    writers.finish(&mut cluster);
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a new directory");
    for entry in std::fs::read_dir(from).expect("it is there") {
        let name = entry.expect("it can be listed").file_name();
        std::fs::copy(from.join(&name), to.join(&name)).expect("files can be copied");
    }
}

/// Total size of all files in a directory.
fn directory_bytes(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).expect("the directory is there");
    let sizes = files.map(|file| file.and_then(|file| file.metadata()).map_or(0, |data| data.len()));
    sizes.sum()
}

/// Writes `count` large values to a few keys, so that the log grows but the data does not.
fn put_large(client: &mut synod::client::blocking::Client, first: u64, count: u64) {
    for number in first..first + count {
        let mut value = format!("{number}:").into_bytes();
        value.resize(LARGE_BYTES, number as u8);
        client.put(format!("large-{}", number % LARGE_KEYS), value).expect("writes are served");
    }
}

const LARGE_BYTES: usize = 512 << 10;
const LARGE_KEYS: u64 = 12;

#[test]
fn snapshots_truncate_the_log_and_are_sent_to_lagging_nodes() {
    let between: u64 = 16 << 20;
    let mut cluster = start_cluster(3, &["--snapshot-bytes", "16MiB", "--cache-bytes", "1MiB"]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    put_large(&mut client, 0, 60);
    let leader = cluster.wait_for_leader();
    let away = cluster.ids().into_iter().find(|id| *id != leader).expect("three nodes");
    assert!(cluster.kill_node(away));
    put_large(&mut client, 60, 200);
    // A snapshot can also be requested manually. A killed leader restarts from its snapshot.
    let asked = cluster.ask(leader, "snapshot").expect("the debug port answers");
    assert!(asked.trim_end().ends_with("OK"), "{asked}");
    assert!(cluster.kill_node(leader));
    cluster.start_node(leader).expect("it starts again");
    put_large(&mut client, 260, 8);
    cluster.start_node(away).expect("it starts again");
    let is_one = |cluster: &synod_cluster::local::LocalCluster| {
        let ids = cluster.ids().into_iter();
        let states: Vec<_> = ids
            .filter_map(|id| cluster.status(id))
            .map(|status| (status["applied"].clone(), status["content"].clone(), status["digest"].clone()))
            .collect();
        states.len() == 3 && states.iter().all(|state| *state == states[0])
    };
    assert!(cluster.wait_until(PATIENCE, is_one), "all nodes end with one state");
    let data = LARGE_KEYS * LARGE_BYTES as u64;
    for id in cluster.ids() {
        let most = 4 * data + 6 * between + (16 << 20);
        cluster.wait_for("old files are removed", |cluster| directory_bytes(&cluster.data_dir(id)) <= most);
        let status = cluster.status(id).expect("it runs");
        assert!(status["snapshot_slot"].is_u64(), "{status}");
    }
    cluster.wait_for_line(&["continues from the snapshot that it fetched"]);
    cluster.wait_for_line(&["the snapshot of slot"]);
    for key in 0..LARGE_KEYS {
        let found = client.get(format!("large-{key}")).expect("reads are served").expect("it was written");
        assert_eq!(found.value.len(), LARGE_BYTES);
    }
}

/// Flips a bit in the oldest segment or newest snapshot of a node. Returns the file's path.
fn flip(cluster: &TestCluster, id: u16, (begin, end): (&str, &str), offset: u64) -> String {
    let directory = std::fs::read_dir(cluster.data_dir(id)).expect("it is there");
    let names = directory.map(|entry| entry.expect("it can be listed").file_name().into_string().expect("a text"));
    let mut names: Vec<String> = names.filter(|name| name.starts_with(begin) && name.ends_with(end)).collect();
    names.sort_unstable();
    let name = if begin == "wal-" { names.first() } else { names.last() };
    let path = cluster.data_dir(id).join(name.expect("there is one"));
    // The node may be using the file, so only this byte is written.
    let file = std::fs::File::options().read(true).write(true).open(&path).expect("it is there");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("it can be read");
    file.write_all_at(&[byte[0] ^ 4], offset).expect("it can be written");
    path.display().to_string()
}

#[test]
fn disk_corruption_is_repaired_at_run_time_and_at_start() {
    let mut cluster = start_cluster(3, &["--snapshot-bytes", "16MiB", "--scrub-bytes-per-second", "4GiB"]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    put_large(&mut client, 0, 60);
    let leader = cluster.wait_for_leader();
    let victim = cluster.ids().into_iter().find(|id| *id != leader).expect("three nodes");
    let has_snapshot = |cluster: &synod_cluster::LocalCluster| {
        let status = cluster.status(victim).unwrap_or_default();
        let has_all = cluster.status(leader).is_some_and(|own| own["applied"] == status["applied"]);
        has_all && status["snapshot_slot"].is_u64() && status["snapshot_taking"].is_null()
    };
    assert!(cluster.wait_until(PATIENCE, has_snapshot), "a snapshot is taken");

    // A running node repairs its files from memory.
    for (done, rotten) in [("snap-", ".snap"), ("wal-", ".log")].into_iter().enumerate() {
        let path = flip(&cluster, victim, rotten, 1 << 20);
        cluster.ask(victim, "scrub now").expect("the debug port answers");
        let is_repaired = |cluster: &synod_cluster::LocalCluster| {
            let scrub = cluster.ask(victim, "json scrub").unwrap_or_default();
            let scrub: Option<serde_json::Value> = scrub.lines().find_map(|line| serde_json::from_str(line).ok());
            scrub.is_some_and(|scrub| scrub["repaired"] == done + 1 && scrub["damage"] == serde_json::json!([]))
        };
        let repaired = cluster.wait_until(PATIENCE, is_repaired);
        assert!(repaired, "{:?}", cluster.ask(victim, "json scrub"));
        cluster.wait_for_line(&[&format!("{path} is damaged at offset")]);
        cluster.wait_for_line(&[&format!("repaired: the damage in {path}")]);
    }
    let status = cluster.status(victim).expect("it runs");
    assert!(status["voter"] == true && status["generation"] == 1, "it never forgot anything: {status}");

    // After the repair, the node can start from its files.
    cluster.kill_node(victim);
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 1);

    // Damage found at a start may have destroyed a vote, so the node votes only after it has recovered from its peers.
    cluster.kill_node(victim);
    put_large(&mut client, 60, 3);
    let path = flip(&cluster, victim, ("wal-", ".log"), 4096 + 20);
    cluster.start_node(victim).expect("it starts");
    wait_until_it_votes(&mut cluster, victim, 2);
    cluster.wait_for_line(&[&format!("{path} is damaged at offset 4096 (unit_header)")]);
    verify(&cluster).ok();
}

#[test]
fn the_only_node_writes_the_files_of_its_emptied_directory_again_with_the_lock() {
    let mut cluster = start_cluster(1, &["--scrub-bytes-per-second", "0"]);
    let directory = cluster.data_dir(1);
    client(&cluster.addresses(), PATIENCE).put("color", "blue").expect("it serves");
    for name in Disk::new(&directory).list().expect("it is there") {
        let _ = std::fs::remove_file(directory.join(name)); // the repair may have renamed it already
    }
    cluster.wait_for_line(&["repaired: the damage in", "wal-"]);
    assert!(matches!(Disk::new(&directory).lock(), Err(LockError::Held(_))));
    cluster.wait_for("IDENTITY is back", |_| directory.join("IDENTITY").exists());
    assert!(cluster.kill_node(1));
    cluster.start_node(1).expect("it starts");
    assert!(client(&cluster.addresses(), PATIENCE).get("color").expect("it serves again").is_some());
}

#[test]
fn a_node_whose_directory_is_renamed_writes_nothing_at_the_path_and_stays_up_until_the_directory_is_back() {
    for is_replaced in [false, true] {
        let mut cluster = start_cluster(1, &["--scrub-bytes-per-second", "0"]);
        let directory = cluster.data_dir(1);
        let moved = directory.with_extension("moved");
        let copy = directory.with_extension("copy");
        let mut writer = client(&cluster.addresses(), PATIENCE);
        writer.put("color", "blue").expect("it serves");
        copy_directory(&directory, &copy);
        writer.put("size", "large").expect("it serves");
        let contents = |path: &Path| {
            let names = Disk::new(path).list().ok()?;
            Some(Vec::from_iter(names.into_iter().map(|name| (std::fs::read(path.join(&name)).ok(), name))))
        };
        let expected = if is_replaced { contents(&copy) } else { None };

        std::fs::rename(&directory, &moved).expect("it is there");
        if is_replaced {
            std::fs::rename(&copy, &directory).expect("the path is free");
        }
        cluster.wait_for_line(&["no longer votes", "was renamed"]);
        cluster.wait_for_status(1, |status| status["voter"] == false && status["damage"][0]["kind"] == "unwritable");
        let file = directory.with_extension("snap").display().to_string();
        let backup = cluster.synod(["--timeout", "2s", "backup", &file]).run();
        backup.shows(0, "2 keys").reports(0, "the memory of node 1");
        assert!(contents(&directory) == expected, "replaced: {is_replaced}");

        if is_replaced {
            std::fs::remove_dir_all(&directory).expect("it is there");
        }
        std::fs::rename(&moved, &directory).expect("the path is free");
        assert_eq!(cluster.wait_for_end(1).code(), Some(1), "a service manager restarts it after this code");
        cluster.start_node(1).expect("it starts");
        assert!(client(&cluster.addresses(), PATIENCE).get("size").expect("it serves again").is_some());
    }
}

/// Every write to `/dev/full` fails as on a full disk.
#[cfg(target_os = "linux")]
#[test]
fn a_node_that_cannot_record_its_start_waits_for_space_and_then_starts_by_itself() {
    let mut cluster = start_cluster(1, &[]);
    client(&cluster.addresses(), PATIENCE).put("color", "blue").expect("it serves");
    cluster.kill_node(1);
    let spare = cluster.data_dir(1).join("IDENTITY.spare");
    std::fs::remove_file(&spare).expect("a start leaves one");
    std::os::unix::fs::symlink("/dev/full", &spare).expect("a link");
    cluster.start_node(1).expect("it starts");
    cluster.wait_for_line(&["No space left on device", "waiting for disk space"]);
    std::fs::remove_file(&spare).expect("the link");
    let found = client(&cluster.addresses(), PATIENCE).get("color").expect("it serves again");
    assert_eq!(found.expect("it is kept").value, "blue");
}
