//! What is left of another cluster: its backup is restored into a node, or one of its read replicas still runs.
//!
//! Peers must refuse a restored node. It must not serve reads from the backup, vote, or send the data on. After a while the
//! directory is emptied, and the node recovers as after a lost disk. The replica reaches an emptied node before its peers
//! do, and must not keep it from recovering.

use super::{lose, may_lose_disk};
use crate::cluster::Cluster;
use crate::cluster::connections::shown_by;
use crate::faults::Fault;
use crate::network::Host;
use crate::node::StopCause;
use crate::node::env::Arrival;
use crate::queue::{Event, FaultEnd};
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use synod_engine::kv::State;
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::snapshot::{Header, SnapshotWriter, publish, snapshot_name};
use synod_engine::storage::{Files, OpenError, backup};
use synod_gateway::Port;
use synod_paxos::time::Time;
use synod_paxos::{Announcement, Incarnation, LogTime, NodeId, Slot, Start};
use synod_proto::kv::{Command, Op, SessionRef};
use synod_proto::wire::hello::{Base, FEATURE_READ_LEASES, cluster_id};
use synod_proto::wire::{Frame, HelloKind, RosterEntry, frame};

/// Longest distance between the end of the backup and the end of the cluster's log, slots.
const SLOTS_BEYOND_MAX: u64 = 64;
/// Number of keys that clients use.
const KEYS: u64 = 16;
/// A value that no client writes.
const FOREIGN_VALUE: &[u8] = b"of another cluster";
/// Session of the client that wrote the backup's data.
const SESSION: u128 = 0xf0e1;
/// The configuration of the other cluster. No run gets so far.
const FOREIGN_CONFIG: u64 = 1 << 20;
/// The length of its read leases, in milliseconds.
const FOREIGN_LEASE_MS: u32 = 777;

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
    sim_node.disk = disk;
    sim_node.has_foreign_data = true;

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

/// A node has started. If it has lost its directory, a read replica of another cluster may dial it, and remember its id as
/// that of a voter (`witnesses-of-one-cluster`).
pub(crate) fn greet_from_foreign_replica(cluster: &mut Cluster, node: usize, seed: u64) -> Result<(), Violation> {
    let mut rng = Rng::with_seed(seed);
    let id = cluster.nodes[node].id;
    let mut others = Vec::from_iter(cluster.nodes.iter().map(|other| other.id).filter(|other| *other != id));
    rng.shuffle(&mut others);

    let is_due = cluster.options.faults.has(Fault::ForeignDirectory)
        && cluster.shared.checks.borrow().has_lost_state(id)
        && rng.bool();
    let machine = cluster.nodes[node].machine().filter(|machine| is_due && !machine.identity().is_founded());
    let (Some(machine), &[voter, replica, ..]) = (machine, others.as_slice()) else {
        return Ok(());
    };

    let sorted = |mut nodes: Vec<NodeId>| {
        nodes.sort();
        nodes
    };
    let incarnation = Incarnation { generation: 1, token: rng.u64(..) };
    let entry = |node| RosterEntry { node, incarnation, base: Base::default() };
    let mut hello = machine.identity().hello_to(None);
    let HelloKind::Node(peer) = &mut hello.kind else { unreachable!("it is of a node") };
    peer.node = replica;
    peer.incarnation = incarnation;
    peer.founded = true;
    peer.base = Base::default();
    peer.receiver = Some(id);
    peer.remembered = Some((incarnation, Start::default()));
    peer.roster = sorted(vec![id, voter, replica]).into_iter().map(entry).collect();

    let voters = sorted(vec![id, voter]);
    let learners = vec![replica];
    peer.config = Some(Announcement { number: FOREIGN_CONFIG, first: Slot(1), voters, learners });
    if peer.lease_ms == 0 && rng.bool() {
        peer.lease_ms = FOREIGN_LEASE_MS;
        hello.features |= FEATURE_READ_LEASES;
    }
    hello.cluster_id = cluster_id(&hello.cluster_name, &peer.roster);

    cluster.shared.counts.borrow_mut().mark("replica of another cluster");
    cluster.log_at(Host::Node(node), || format!("is dialled by {replica} of another cluster"));
    let connection = cluster.shared.next_connection();
    cluster.arrive(node, Arrival::Accepted(connection, Port::Binary, shown_by(Host::of(replica))))?;
    cluster.arrive(node, Arrival::Frame(connection, frame::encode_to_bytes(&Frame::Hello(hello), 0)))?;
    // The replica closes the connection, because the node's answer has another incarnation than it remembers.
    cluster.arrive(node, Arrival::Closed(connection))
}

/// Writes the directory that `synod restore` makes of a backup with this number of slots.
pub fn restore_foreign_backup(disk: &SimDisk, slots: u64) -> Result<(), OpenError> {
    let shelf = SimDisk::new(slots);
    write_foreign_snapshot(&shelf, slots, 0xc1, 1)?;

    let name = snapshot_name(Slot(slots));
    let open = || shelf.open(&name).expect("it was just written");
    let proven = backup::prove(open(), &name)?;
    backup::begin_cluster(open(), &name, &proven, disk)
}

/// Writes such a directory for a node that knows only protocol version 2. A restore would raise the data to version 3.
pub fn plant_foreign_data(disk: &SimDisk, slots: u64) -> Result<(), OpenError> {
    let directory = disk.directory();
    disk.create_directory().map_err(|source| OpenError::CannotWrite { directory, source })?;
    write_foreign_snapshot(disk, slots, 0, 0)
}

fn write_foreign_snapshot(disk: &SimDisk, slots: u64, cluster_id: u64, config: u64) -> Result<(), OpenError> {
    let mut state = foreign_state(slots);
    let summary = state.begin_snapshot();
    let header = Header { cluster_id, summary, config, members: Vec::new(), taken_unix_ms: 0 };

    let mut writer = SnapshotWriter::begin(disk, &header)?;
    let room = writer.room();
    let has_more = state.next_of_snapshot(room, &mut |item| writer.add(item));
    assert_eq!(has_more, Ok(false), "a few keys fit one block");
    writer.finish()?;
    writer.sync()?;
    Ok(publish(disk, writer.slot())?)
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
