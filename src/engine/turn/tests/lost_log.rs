//! A start with `--join` on a damaged log: the only voter keeps its directory, and any other node recovers.

use super::repairs::with_values;
use super::*;
use crate::recover::recover;
use crate::storage::snapshot::{list, snapshot_name};
use synod_paxos::{Configuration, Incarnation, Member, MemberRole, Start};
use synod_proto::wire::RosterEntry;

const SEGMENT: &str = "wal-0000000001.log";
const INCARNATION: Incarnation = Incarnation { generation: 1, token: 1 };

fn options() -> Options {
    Options { segment_bytes: 64 << 10, ..Options::new(NodeId(1), "test", 7) }
}

/// Starts node 1 with this `--cluster`, or with `--join`. Returns whether it has set its log aside.
fn sets_log_aside(disk: &SimDisk, listed: &[u16]) -> bool {
    disk.kill();
    let settings = Settings {
        cluster_name: "test".into(),
        nodes: listed.iter().copied().map(NodeId).collect(),
        ..Settings::new(NodeId(1), vec![NodeId(1)])
    };
    let files = || {
        let mut names = disk.list().unwrap();
        names.retain(|name| !name.ends_with(".tmp"));
        (names, disk.contents(SEGMENT))
    };
    let before = files();
    match recover(disk.clone(), &options(), settings, |_| {}) {
        Ok((turn, _)) => assert!(turn.machine().consensus().has_lost_memory()),
        Err(error) => {
            assert!(error.to_string().contains("keep it as it is"), "{error}");
            assert!(files() == before);
            return false;
        }
    }
    true
}

/// Appends each record as a unit of its own, and damages those at the given indexes.
fn append(disk: &SimDisk, records: &[Record], damaged: &[usize]) {
    disk.kill();
    let (mut storage, _) = Storage::open(disk.clone(), &options()).unwrap();
    storage.recover(|_| {}).unwrap();
    for (index, record) in records.iter().enumerate() {
        storage.wal_mut().append(std::slice::from_ref(record)).unwrap();
        storage.wal_mut().sync().unwrap();
        let end = storage.wal().end().unwrap().offset;
        assert!(!damaged.contains(&index) || disk.flip_bit(SEGMENT, u64::from(end) - 1, 0));
    }
}

fn roster(nodes: &[u16]) -> Record {
    let entry = |node: &u16| RosterEntry { node: NodeId(*node), incarnation: INCARNATION, base: Default::default() };
    Record::Roster(nodes.iter().map(entry).collect())
}

fn met(node: u16) -> Record {
    Record::Peer { node: NodeId(node), incarnation: INCARNATION, start: Start { counter: 1, token: 1 } }
}

fn ballot_in(config: u64) -> Ballot {
    Ballot { round: Ballot::below_config(config).round + 1, node: NodeId(1) }
}

fn promise(config: u64) -> Record {
    Record::Promised(ballot_in(config))
}

/// A vote for a configuration with these voters.
fn change(number: u64, voters: &[u16]) -> Record {
    let member = |node: &u16| Member {
        node: NodeId(*node),
        role: MemberRole::Voter,
        incarnation: Some(INCARNATION),
        address: format!("db{node}:7001"),
        target: Some(MemberRole::Voter),
        is_new: false,
        is_preferred: false,
    };
    let next = Configuration { number, first: Slot(1000 * number), members: voters.iter().map(member).collect() };
    let slot = Slot(100 * number);
    let ballot = ballot_in(number - 1);
    let entry = body::config(ballot, &next);
    Record::Accepted { slot, ballot, entry }
}

/// A single node with two snapshots.
fn with_snapshots() -> SimDisk {
    let disk = SimDisk::new(1);
    let (mut turn, mut env) = with_values(&disk);
    for kept in 1..=2 {
        env.arrivals.push_back(vec![small_write(10 + kept)]);
        turn.run(&mut env).unwrap();
        turn.snapshots.request();
        while turn.snapshots.kept_slots().len() < kept as usize || turn.snapshots.is_busy() {
            turn.run(&mut env).unwrap();
            assert!(env.now < Time::from_millis(60_000), "no snapshot");
        }
    }
    disk
}

#[test]
fn the_records_around_the_damage_show_whether_the_node_is_the_only_voter() {
    let one = &[1][..];
    let three = &[1, 2, 3][..];
    let cases = [
        ("single", [roster(one), promise(1), promise(1), promise(1)], false),
        ("three", [roster(three), promise(1), promise(1), promise(1)], true),
        ("added to a single node", [roster(&[2]), promise(1), promise(1), promise(1)], true),
        ("no voters are readable", [promise(1), roster(one), promise(1), promise(1)], true),
        ("grown after the damage", [roster(one), promise(1), change(2, three), promise(2)], true),
        ("grown in the damage", [roster(one), change(2, three), met(2), promise(2)], true),
        ("moved in the damage", [roster(one), change(2, one), promise(2), promise(2)], false),
        ("shrunk", [roster(three), met(2), change(2, one), promise(2)], false),
    ];
    for (name, records, recovers) in cases {
        let disk = SimDisk::new(1);
        append(&disk, &records, &[1]);
        assert_eq!(sets_log_aside(&disk, &[]), recovers, "{name}");
    }
}

#[test]
fn the_snapshot_of_a_single_node_shows_it_without_any_log() {
    let disk = with_snapshots();
    disk.remove(SEGMENT).unwrap();
    assert!(!sets_log_aside(&disk, &[]));
}

#[test]
fn a_node_that_has_grown_since_its_snapshot_recovers_even_after_a_crash_halfway() {
    let disk = with_snapshots();
    append(&disk, &[promise(1), change(2, &[1, 2, 3]), promise(2)], &[0]);
    assert!(sets_log_aside(&disk.fork(), &[]));
    disk.rename(SEGMENT, &format!("{SEGMENT}.damaged")).unwrap();
    assert!(sets_log_aside(&disk, &[]));
}

#[test]
fn a_start_keeps_every_file_that_it_sets_aside() {
    let disk = with_snapshots();
    let mut names: Vec<String> = list(&disk).unwrap().into_iter().map(snapshot_name).collect();
    for name in &names {
        assert!(disk.flip_bit(name, 30, 0));
    }
    assert!(disk.flip_bit(SEGMENT, 4096 + 50, 0));
    let stale = format!("{}.damaged", snapshot_name(Slot(1)));
    disk.create(&stale).unwrap();
    disk.sync_directory().unwrap();
    assert!(sets_log_aside(&disk, &[1, 2, 3]));
    names.extend([SEGMENT.into(), IDENTITY_NAME.into()]);
    for name in names {
        assert!(disk.contents(&format!("{name}.damaged")).is_some(), "{name}");
    }
    assert_eq!(disk.contents(&stale), None);
}
