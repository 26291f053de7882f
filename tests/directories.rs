//! Data directories that do not belong to their node: in one node, a minority, a majority, and all nodes.
//!
//! This tests the table in docs/operations.md, "Wrong data directories". For each cell, a cluster of five nodes
//! starts with such directories, and every node is asked for its data.

mod cluster;

use cluster::Cluster;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_engine::storage::Files;
use synod_engine::storage::sim::SimDisk;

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
        let [first, ..] = ids()[..] else { unreachable!("five") };
        let copy = |cluster: &mut Cluster| {
            cluster.stop_all();
            ids().into_iter().map(|id| cluster.directory(id)).collect::<Vec<_>>()
        };
        let mut own = Cluster::founded(SIZE, 1);
        for _ in 0..10 {
            assert!(own.put(first, "key", "old"));
        }
        let older_backup = own.restored(first);
        let old = copy(&mut own);
        own.start_all();
        assert!(own.run_until(|own| own.put(first, "key", "new")));
        let newest_backup = own.restored(first);
        let own = copy(&mut own);

        let mut other = Cluster::founded(SIZE, 1_000);
        assert!(other.put(first, "key", "foreign"));
        let short_foreign_backup = other.restored(first);
        for _ in 0..30 {
            assert!(other.put(first, "key", "foreign"));
        }
        Directories {
            own,
            old,
            older_backup,
            newest_backup,
            short_foreign_backup,
            long_foreign_backup: other.restored(first),
            foreign: copy(&mut other),
        }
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
fn start(all: &Directories, directory: Directory, count: u16, are_founded: bool) -> Cluster {
    let mut cluster = Cluster::new(SIZE, 7_000);
    for id in ids() {
        if id.0 <= count {
            cluster.put_directory(id, all.of(directory, id));
        } else if are_founded {
            cluster.put_directory(id, all.own[usize::from(id.0) - 1].fork());
        }
    }
    cluster.start_all();
    cluster.run_for(Duration::from_secs(2));
    cluster
}

/// The reply of a node that serves requests. `none`: the key is absent.
fn answer(value: &str) -> Option<Option<String>> {
    Some(Some(value.to_owned()).filter(|value| value != "none"))
}

fn check_replaced(cluster: &mut Cluster, id: NodeId, ending: Ending, cell: &str) {
    let (read, stale) = (cluster.get(id, "key"), cluster.get_stale(id, "key"));
    let (is_voter, reason) = cluster.voter(id);
    let cell = format!("{cell}: {id} answers {read:?}, stale {stale:?}, votes: {is_voter} ({reason})");
    match ending {
        Recovers => assert!(read == answer("new") && is_voter, "{cell}"),
        Serves(value) => assert!(read == answer(value) && is_voter, "{cell}"),
        Waits => assert!(read.is_none() && !is_voter && reason.contains("needs 3 peers"), "{cell}"),
        Refused(words) => {
            let mut refusals = cluster.refusals.iter();
            let is_told = refusals.any(|(by, whom, told)| (*by == id || *whom == id) && told.contains(words));
            assert!(read.is_none() && stale.is_none() && !is_voter, "{cell}");
            assert!(is_told, "{cell}: {:?}", cluster.refusals);
            assert!(!cluster.offers_backup(id), "{cell}");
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
                let expected = answer("new").filter(|_| count < MAJORITY);
                assert_eq!(cluster.get(id, "key"), expected, "{cell}: {id} keeps its directory");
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
                let cell = format!("{directory:?} in {count}: {id} of {:?}", cluster.refusals);
                assert_eq!(cluster.get(id, "key"), value.and_then(answer), "{cell}");
            }
        }
    }
}

#[test]
fn a_refused_node_recovers_with_an_empty_directory() {
    let all = Directories::make();
    let mut cluster = start(&all, LongForeignBackup, ONE, true);
    let refused = NodeId(1);
    let (is_voter, reason) = cluster.voter(refused);
    assert!(!is_voter && reason.contains("holds a backup"), "{reason}");
    cluster.stop(refused);
    cluster.put_directory(refused, SimDisk::new(1));
    cluster.start(refused).expect("it starts");
    cluster.run_for(Duration::from_secs(1));
    check_replaced(&mut cluster, refused, Recovers, "emptied");
}

#[test]
fn the_founding_backup_can_be_restored_into_a_node_again() {
    let all = Directories::make();
    let mut cluster = start(&all, OlderBackup, SIZE, false);
    let again = NodeId(1);
    cluster.open_session();
    assert!(cluster.put(again, "key", "new"));
    cluster.stop(again);
    cluster.put_directory(again, all.of(OlderBackup, again));
    cluster.start(again).expect("it starts");
    cluster.run_for(Duration::from_secs(1));
    check_replaced(&mut cluster, again, Recovers, "restored again");
}

#[test]
fn another_list_of_members_founds_no_second_cluster_from_a_directory() {
    let all = Directories::make();
    let [first, second, third, ..] = ids()[..] else { unreachable!("five") };
    let mut more = ids();
    more.push(NodeId(6));
    for directory in [OldCopy, Damaged] {
        for members in [vec![first], vec![first, second, third], more.clone()] {
            let mut cluster = Cluster::new(SIZE, 7_000);
            cluster.put_directory(first, all.of(directory, first));
            if let Err(words) = cluster.start_with(first, &members) {
                // A node that lists no peer has none to recover from.
                assert!(members.len() == 1 && words.contains("is damaged"), "{words}");
                continue;
            }
            cluster.run_for(Duration::from_secs(2));
            let machine = cluster.machine(first).expect("it runs");
            let keeps_members = !machine.is_founded() || machine.member_ids() == ids();
            assert!(keeps_members && machine.replica().leader().is_none(), "{directory:?}, {members:?}");
        }
    }
}

/// A peer may have founded the cluster with the roster that this node confirmed.
#[test]
fn an_unfounded_node_with_a_roster_keeps_its_members() {
    let mut cluster = Cluster::new(3, 1);
    let first = NodeId(1);
    cluster.start_all();
    let holds_roster = |cluster: &Cluster| cluster.machine(first).is_some_and(|machine| machine.cluster_id() != 0);
    while !holds_roster(&cluster) {
        cluster.step();
    }
    assert!(!cluster.machine(first).expect("it runs").is_founded());
    let words = cluster.start_with(first, &[first]).expect_err("it would found a cluster of one");
    assert!(words.contains("begun to found a cluster of nodes 1, 2, 3"), "{words}");
}

#[test]
fn status_shows_an_outdated_copy_as_non_voter_until_peers_respond() {
    let all = Directories::make();
    let mut cluster = Cluster::new(SIZE, 7_000);
    let old = NodeId(1);
    cluster.put_directory(old, all.of(OldCopy, old));
    cluster.start(old).expect("it starts");
    cluster.run_for(Duration::from_secs(1));
    let (is_voter, reason) = cluster.voter(old);
    assert!(!is_voter && reason.contains("not confirmed yet"), "{reason}");
}
