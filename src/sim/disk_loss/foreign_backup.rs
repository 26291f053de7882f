//! Directories with the data of another cluster: a backup is restored into a node of an existing cluster.
//!
//! Peers must refuse the node. It must not serve reads from the backup, vote, or send the data on. After a while the
//! directory is emptied, and the node recovers as after a lost disk.

use super::super::cluster::Cluster;
use super::super::faults::Fault;
use super::super::network::Host;
use super::super::node::StopCause;
use super::super::queue::{Event, FaultEnd};
use super::{lose, may_lose_disk};
use bytes::Bytes;
use fastrand::Rng;
use synod_engine::kv::State;
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::snapshot::{Header, SnapshotWriter, publish, snapshot_name};
use synod_engine::storage::{Files, OpenError, backup};
use synod_paxos::time::Time;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::{Command, Op, SessionRef};

/// Longest distance between the end of the backup and the end of the cluster's log, slots.
const SLOTS_BEYOND_MAX: u64 = 64;
/// Number of keys that clients use.
const KEYS: u64 = 16;
/// A value that no client writes.
const FOREIGN_VALUE: &[u8] = b"of another cluster";
/// Session of the client that wrote the backup's data.
const SESSION: u128 = 0xf0e1;

/// Restarts a node with a backup of another cluster, until its directory is emptied.
pub(crate) fn restore_foreign_directory(cluster: &mut Cluster, node: usize, until: Time, rng: &mut Rng) {
    if !may_lose_disk(cluster, node) {
        return;
    }
    cluster.fault(Fault::ForeignDirectory);
    cluster.stop_process(node, StopCause::PowerLost);
    lose(cluster, node);
    let chosen = cluster.shared.checks.borrow().chosen_upto().0;
    let slots = rng.u64(KEYS + 1..=chosen + KEYS + SLOTS_BEYOND_MAX);
    let sim_node = &mut cluster.nodes[node];
    let disk = sim_node.disk.fork();
    disk.spare();
    disk.set_capacity(u64::MAX);
    restore_foreign_backup(&disk, slots).expect("nothing fails on this disk");
    disk.set_capacity(sim_node.disk.capacity());
    (sim_node.disk, sim_node.has_foreign_data) = (disk, true);
    cluster.log_at(Host::Node(node), || format!("is given a backup of another cluster, of slot {slots}"));
    cluster.queue.push(until, Event::FaultEnds(FaultEnd::Directory(node)));
}

/// Empties the directory and restarts the node.
pub(crate) fn empty_foreign_directory(cluster: &mut Cluster, node: usize) {
    if std::mem::take(&mut cluster.nodes[node].has_foreign_data) {
        cluster.stop_process(node, StopCause::PowerLost);
        lose(cluster, node);
    }
}

/// Writes the directory that `synod restore` makes of a backup with this number of slots.
pub fn restore_foreign_backup(disk: &SimDisk, slots: u64) -> Result<(), OpenError> {
    let mut state = foreign_state(slots);
    let shelf = SimDisk::new(slots);
    let summary = state.begin_snapshot();
    let header = Header { cluster_id: 0xc1, summary, config: 1, members: Vec::new(), taken_unix_ms: 0 };
    let mut writer = SnapshotWriter::begin(&shelf, &header)?;
    let room = writer.room();
    let more = state.next_of_snapshot(room, &mut |item| writer.add(item));
    assert_eq!(more, Ok(false), "a few keys fit one block");
    writer.finish()?;
    writer.sync()?;
    publish(&shelf, writer.slot())?;
    let name = snapshot_name(summary.slot);
    let open = || shelf.open(&name).expect("it was just written");
    let proven = backup::prove(open(), &name)?;
    backup::begin_cluster(open(), &name, &proven, disk)
}

/// All keys that clients may read, with a value that no client writes.
fn foreign_state(slots: u64) -> State {
    let mut state = State::new();
    let command =
        |opened, number, op| Command { writer: SessionRef { id: SESSION, opened }.into(), number, low: number, op };
    for slot in 1..=slots {
        let commands: Vec<Command> = match slot {
            1 => vec![command(Slot::ZERO, 0, Op::Open)],
            2..=KEYS => vec![command(Slot(1), slot, put(slot - 2))],
            _ => vec![command(Slot(1), slot, put(KEYS - 1))],
        };
        state.apply(Slot(slot), LogTime(slot), &commands, &mut Vec::new());
    }
    state
}

fn put(key: u64) -> Op {
    Op::Put {
        key: Bytes::from(format!("k{key}")),
        value: Bytes::from_static(FOREIGN_VALUE),
        if_absent: false,
        want_previous: false,
    }
}
