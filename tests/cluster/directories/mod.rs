//! Data directories that do not belong to their node: in one node, a minority, a majority, and all nodes.
//!
//! This tests the table in docs/reference/recovery.md, "Wrong data directories". For each cell, a cluster of five nodes
//! starts with such directories, and every node is asked for its data.

mod accidents;
mod old_copies;

use std::time::Duration;
use synod::paxos::{NodeId, Slot};
use synod::wire::{Frame, Hello, Transfer, frame};
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::snapshot::snapshot_of;
use synod_engine::storage::{Files, backup};
use synod_gateway::Port;
use synod_sim::Scenario;

/// Enough for all nodes to connect, to recover and to elect a leader.
const SETTLES: Duration = Duration::from_secs(2);
const FIRST: NodeId = NodeId(1);

const SIZE: u16 = 5;
const ONE: u16 = 1;
const MINORITY: u16 = 2;
const MAJORITY: u16 = 3;

/// The replacement of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Directory {
    Empty,
    /// The node's own directory in an earlier state, before the last writes and starts.
    OldCopy,
    /// The node's own directory, with a flipped bit in the log.
    Damaged,
    /// Restored from a backup of this cluster that does not include the last writes.
    OlderBackup,
    /// Restored from a backup of this cluster that includes the last writes.
    NewestBackup,
    /// Restored from a backup of another cluster whose log is shorter than this cluster's.
    ShortForeignBackup,
    /// The same with a longer log.
    LongForeignBackup,
    /// The directory of the same node in another cluster with the same name.
    OtherCluster,
}

/// Directories of a cluster in which `key` was first `old` and then `new`, and of other clusters in which it was
/// `foreign`.
struct Directories {
    own: Vec<SimDisk>,
    old: Vec<SimDisk>,
    older_backup: SimDisk,
    newest_backup: SimDisk,
    foreign: Vec<SimDisk>,
    short_foreign_backup: SimDisk,
    long_foreign_backup: SimDisk,
}

impl Directories {
    fn make() -> Directories {
        let copy = |cluster: &Scenario| Vec::from_iter(ids().into_iter().map(|id| cluster.directory(id)));
        let mut own = Scenario::unchecked(SIZE.into(), 1);
        start_all(&mut own);
        for _ in 0..10 {
            put(&mut own, "old");
        }
        let older_backup = restored(&mut own);
        let old = copy(&own);
        for id in ids() {
            own.kill(id);
        }
        start_all(&mut own);
        put(&mut own, "new");
        let newest_backup = restored(&mut own);
        assert!(offers_backup(&mut own, FIRST));

        let mut other = Scenario::unchecked(SIZE.into(), 1_000);
        start_all(&mut other);
        put(&mut other, "foreign");
        let short_foreign_backup = restored(&mut other);
        for _ in 0..30 {
            put(&mut other, "foreign");
        }
        let long_foreign_backup = restored(&mut other);
        let own = copy(&own);
        let foreign = copy(&other);
        Directories { own, old, older_backup, newest_backup, foreign, short_foreign_backup, long_foreign_backup }
    }

    fn of(&self, directory: Directory, id: NodeId) -> SimDisk {
        let place = usize::from(id.0) - 1;
        match directory {
            Empty => SimDisk::new(id.0.into()),
            OldCopy => self.old[place].fork(),
            Damaged => {
                let disk = self.own[place].fork();
                let names = disk.list().expect("it can be listed");
                let log = names.iter().find(|name| name.ends_with(".log")).expect("it has a log");
                assert!(disk.flip_bit(log, 4_200, 3));
                disk
            }
            OlderBackup => self.older_backup.fork(),
            NewestBackup => self.newest_backup.fork(),
            ShortForeignBackup => self.short_foreign_backup.fork(),
            LongForeignBackup => self.long_foreign_backup.fork(),
            OtherCluster => self.foreign[place].fork(),
        }
    }
}

fn ids() -> Vec<NodeId> {
    (1..=SIZE).map(NodeId).collect()
}

fn start_all(cluster: &mut Scenario) {
    for id in cluster.ids() {
        cluster.start(id);
    }
    cluster.run_for(SETTLES);
}

fn debug(cluster: &mut Scenario, id: NodeId, line: &str) -> String {
    cluster.command(id, line, Duration::from_millis(500))
}

fn put(cluster: &mut Scenario, value: &str) {
    let reply = debug(cluster, FIRST, &format!("put key {value}"));
    assert!(reply.ends_with("OK\n"), "{reply}");
}

/// The value of `key`, or `none` if it is absent. `None`: the node does not serve the read.
fn get(cluster: &mut Scenario, id: NodeId, flags: &str) -> Option<String> {
    let reply = debug(cluster, id, &format!("get key {flags}"));
    let value = reply.lines().find_map(|line| line.strip_prefix("value "));
    value.or(reply.contains("ERR not_found").then_some("none")).map(|value| value.replace('"', ""))
}

/// Whether a node offers a snapshot to a client that requests a backup of any slot.
fn offers_backup(cluster: &mut Scenario, id: NodeId) -> bool {
    let request = Transfer::Inquiry { slot: Slot(1) };
    let frames = [Frame::Hello(Hello::of_client(String::new(), 0)), Frame::Transfer(request)];
    let bytes = frames.map(|frame| frame::encode_to_bytes(&frame, 0)).concat();
    let socket = cluster.connect(id, Port::Binary);
    cluster.send(socket, &bytes);
    cluster.run_for(Duration::from_millis(500));
    crate::support::frames_in(&cluster.receive(socket)).iter().any(|frame| matches!(frame, Frame::Transfer(_)))
}

/// Takes a backup, and restores it into a new directory.
fn restored(cluster: &mut Scenario) -> SimDisk {
    cluster.run_for(Duration::from_millis(200)); // until the node has applied what others chose
    debug(cluster, FIRST, "snapshot");
    cluster.run_for(Duration::from_millis(200));
    let disk = cluster.directory(FIRST);
    let names = disk.list().expect("it can be listed");
    let name = names.iter().max_by_key(|name| snapshot_of(name)).expect("it has a snapshot");
    let open = || disk.open(name).expect("it was listed");
    let proven = backup::prove(open(), name).expect("it is whole");
    let target = SimDisk::new(1).named("restored");
    backup::begin_cluster(open(), name, &proven, &target).expect("it can be restored");
    target
}

/// Whether a node votes, and the reason.
fn voter(cluster: &Scenario, id: NodeId) -> (bool, String) {
    let status = cluster.status(id);
    (status.voter, status.voter_reason)
}

/// The behaviour of the nodes with replaced directories, while the others have their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// They recover from the others and serve the cluster's data.
    Recovers,
    /// They serve no requests, and an error with this text reports the reason.
    Refused(&'static str),
    /// They serve no requests, and `status` reports that they need more peers with complete state.
    Waits,
    /// They form a cluster of their own, in which `key` has this value.
    Serves(&'static str),
}

use Directory::{
    Damaged, Empty, LongForeignBackup, NewestBackup, OldCopy, OlderBackup, OtherCluster, ShortForeignBackup,
};
use Ending::{Recovers, Refused, Serves, Waits};

const OF_BACKUP: Ending = Refused("holds a backup");
const OF_OTHER_CLUSTER: Ending = Refused("belongs to cluster");

/// Starts a cluster whose first `count` nodes have replaced directories. The others have their own (`are_founded`) or
/// empty ones.
fn start(all: &Directories, directory: Directory, count: u16, are_founded: bool) -> Scenario {
    let mut cluster = Scenario::unchecked(SIZE.into(), 7_000);
    for id in ids() {
        if id.0 <= count {
            cluster.set_directory(id, all.of(directory, id));
        } else if are_founded {
            cluster.set_directory(id, all.own[usize::from(id.0) - 1].fork());
        }
    }
    start_all(&mut cluster);
    cluster
}

fn check_replaced(cluster: &mut Scenario, id: NodeId, ending: Ending, cell: &str) {
    let read = get(cluster, id, "");
    let stale = get(cluster, id, "--stale");
    let (is_voter, reason) = voter(cluster, id);
    let cell = format!("{cell}: {id} answers {read:?}, stale {stale:?}, votes: {is_voter} ({reason})");
    match ending {
        Recovers => assert!(read.as_deref() == Some("new") && is_voter, "{cell}"),
        Serves(value) => assert!(read.as_deref() == Some(value) && is_voter, "{cell}"),
        Waits => assert!(read.is_none() && !is_voter && reason.contains("needs 3 peers"), "{cell}"),
        Refused(words) => {
            let refusals = cluster.refusals(id);
            assert!(read.is_none() && stale.is_none() && !is_voter, "{cell}");
            assert!(refusals.iter().any(|told| told.contains(words)), "{cell}: {refusals:?}");
            assert!(!offers_backup(cluster, id), "{cell}");
        }
    }
}

#[test]
fn replaced_directories_lose_no_write_while_a_majority_is_intact() {
    let all = Directories::make();
    // Rows: the replacement. Columns: the result in one node, a minority, a majority, all nodes.
    let table = [
        (Empty, [Recovers, Recovers, Waits, Serves("none")]),
        (OldCopy, [Recovers, Recovers, Waits, Serves("old")]),
        (Damaged, [Recovers, Recovers, Waits, Waits]),
        (OlderBackup, [OF_BACKUP, OF_BACKUP, OF_BACKUP, Serves("old")]),
        (NewestBackup, [OF_BACKUP, OF_BACKUP, OF_BACKUP, Serves("new")]),
        (ShortForeignBackup, [OF_BACKUP, OF_BACKUP, OF_BACKUP, Serves("foreign")]),
        (LongForeignBackup, [OF_BACKUP, OF_BACKUP, OF_BACKUP, Serves("foreign")]),
        (OtherCluster, [OF_OTHER_CLUSTER, OF_OTHER_CLUSTER, Serves("foreign"), Serves("foreign")]),
    ];
    for (directory, endings) in table {
        for (count, ending) in [ONE, MINORITY, MAJORITY, SIZE].into_iter().zip(endings) {
            let cell = format!("{directory:?} in {count}");
            let mut cluster = start(&all, directory, count, true);
            let (replaced, others): (Vec<NodeId>, Vec<NodeId>) = ids().into_iter().partition(|id| id.0 <= count);
            for id in replaced {
                check_replaced(&mut cluster, id, ending, &cell);
            }
            for id in others {
                let expected = (count < MAJORITY).then_some("new");
                assert_eq!(get(&mut cluster, id, "").as_deref(), expected, "{cell}: {id} keeps its directory");
            }
        }
    }
}

#[test]
fn new_nodes_found_no_cluster_with_a_node_that_has_data() {
    let all = Directories::make();
    // Rows: the replacement. Columns: the reply of every node for a replacement in one node, a minority, a majority.
    let table = [
        (Empty, [Some("none"); 3]),
        (OldCopy, [None, None, Some("old")]),
        (Damaged, [None; 3]),
        (OlderBackup, [None; 3]),
        (LongForeignBackup, [None; 3]),
        (OtherCluster, [None, None, Some("foreign")]),
    ];
    for (directory, answers) in table {
        for (count, value) in [ONE, MINORITY, MAJORITY].into_iter().zip(answers) {
            let mut cluster = start(&all, directory, count, false);
            for id in ids() {
                let cell = format!("{directory:?} in {count}: {id}");
                assert_eq!(get(&mut cluster, id, "").as_deref(), value, "{cell}");
            }
        }
    }
}

#[test]
fn a_refused_node_recovers_with_an_empty_directory() {
    let all = Directories::make();
    let mut cluster = start(&all, LongForeignBackup, ONE, true);
    let (is_voter, reason) = voter(&cluster, FIRST);
    assert!(!is_voter && reason.contains("holds a backup"), "{reason}");
    cluster.set_directory(FIRST, SimDisk::new(1));
    cluster.start(FIRST);
    cluster.run_for(SETTLES);
    check_replaced(&mut cluster, FIRST, Recovers, "emptied");
}

#[test]
fn restoring_the_founding_backup_again_node_by_node_undoes_later_writes() {
    let all = Directories::make();
    let mut cluster = start(&all, OlderBackup, SIZE, false);
    put(&mut cluster, "new");
    for id in ids() {
        cluster.set_directory(id, all.of(OlderBackup, id));
        cluster.start(id);
        cluster.run_for(SETTLES);
        check_replaced(&mut cluster, id, if id.0 < SIZE { OF_BACKUP } else { Serves("old") }, "restored again");
    }
}

/// The volumes go back to a time when the nodes had started, but had not met.
#[test]
fn copies_from_before_the_founding_found_a_cluster_with_another_id() {
    // The first round begins empty, and the second with a backup of the first.
    let mut backup: Option<SimDisk> = None;
    for seed in [1, 2] {
        let mut cluster = Scenario::unchecked(3, seed);
        let copies = Vec::from_iter(cluster.ids().into_iter().map(|id| {
            if let Some(backup) = &backup {
                cluster.set_directory(id, backup.fork());
            }
            cluster.start(id);
            cluster.kill(id);
            (id, cluster.directory(id))
        }));
        let [first, second] = std::array::from_fn(|_| {
            for (id, copy) in &copies {
                cluster.set_directory(*id, copy.fork());
            }
            start_all(&mut cluster);
            put(&mut cluster, "new");
            cluster.machine(FIRST).expect("it runs").identity().cluster_id()
        });
        assert_ne!(first, second, "seed {seed}");
        // The new incarnations are durable.
        for id in cluster.ids() {
            cluster.kill(id);
        }
        start_all(&mut cluster);
        assert_eq!((get(&mut cluster, FIRST, "").as_deref(), cluster.status(FIRST).generation), (Some("new"), 1));
        backup = Some(restored(&mut cluster));
    }
}

#[test]
fn another_list_of_members_founds_no_second_cluster_from_a_directory() {
    let all = Directories::make();
    for directory in [OldCopy, Damaged] {
        for listed in [1, 3, 6] {
            let mut cluster = Scenario::unchecked(6, 7_000);
            cluster.set_directory(FIRST, all.of(directory, FIRST));
            if let Err(refusal) = cluster.start_with_list(FIRST, listed) {
                // A node that lists no peer has none to recover from.
                assert!(listed == 1 && refusal.text.contains("is damaged"), "{refusal}");
                continue;
            }
            cluster.run_for(SETTLES);
            let machine = cluster.machine(FIRST).expect("it runs");
            let keeps_members = !machine.identity().is_founded() || machine.consensus().member_ids() == ids();
            assert!(keeps_members && machine.replica().leader().is_none(), "{directory:?}, {listed} listed");
        }
    }
}

/// A peer may have founded the cluster with the roster that this node confirmed.
#[test]
fn an_unfounded_node_with_a_roster_keeps_its_members() {
    let mut cluster = Scenario::unchecked(3, 1);
    let latency = Duration::from_millis(20);
    cluster.set_latency(latency, latency);
    for id in cluster.ids() {
        cluster.start(id);
    }
    let holds_roster =
        |cluster: &Scenario| cluster.machine(FIRST).is_some_and(|machine| machine.identity().cluster_id() != 0);
    cluster.run_until(SETTLES, holds_roster).expect("it meets its peers");
    cluster.run_for(latency / 4); // until the roster is on its disk
    assert!(!cluster.machine(FIRST).expect("it runs").identity().is_founded());
    let words = cluster.start_with_list(FIRST, 1).expect_err("it would found a cluster of one").text;
    assert!(words.contains("begun to initialize a cluster of nodes 1, 2, 3"), "{words}");
}

#[test]
fn status_shows_an_outdated_copy_as_non_voter_until_peers_respond() {
    let all = Directories::make();
    let mut cluster = Scenario::unchecked(SIZE.into(), 7_000);
    cluster.set_directory(FIRST, all.of(OldCopy, FIRST));
    cluster.start(FIRST);
    cluster.run_for(SETTLES);
    let (is_voter, reason) = voter(&cluster, FIRST);
    assert!(!is_voter && reason.contains("not confirmed yet"), "{reason}");
}
