//! Injects the faults of a [`Plan`], and ends them.

use super::bad_hello;
use super::disk_loss::{self, foreign_backup};
use super::plan::{Action, Plan, PlannedFault};
use super::{Fault, FaultSet};
use crate::clients::{Clients, http_clients};
use crate::cluster::Cluster;
use crate::network::sick_links::{LinkIllness, SickLink};
use crate::network::{Conditions, Host};
use crate::node::StopCause;
use crate::node::clock::clock_off_by;
use crate::node::env::Arrival;
use crate::node::syncs::DiskSpeed;
use crate::options::Options;
use crate::prng::{Prng, Stream};
use crate::queue::{Event, FaultEnd};
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::machine::{Input, Quota};
use synod_engine::storage::sim::{Fault as DiskFault, Op as DiskOp};
use synod_paxos::time::Time;

/// Longest stall of a connection, microseconds: below the three seconds after which pings close it.
const STALL_US: u64 = 2_900_000;
/// Longest loss of heartbeats, microseconds: three times the longest read lease.
const HEARTBEAT_LOSS_US: u64 = 3_000_000;
/// Longest illness of a link, microseconds: several times the patience of a leader.
const SICK_LINK_US: u64 = 8_000_000;
/// Approximate number of file operations while a node fetches a snapshot.
const INSTALL_OPERATIONS: u64 = 40;

/// The faults of a run.
#[derive(Debug)]
pub(crate) struct Nemesis {
    pub(crate) plan: Plan,
    /// The kinds that the seed drew and the options allow.
    enabled: FaultSet,
}

impl Nemesis {
    /// The faults of a seed.
    pub(crate) fn new(options: &Options, prng: Prng) -> Nemesis {
        let plan = Plan::draw(options, prng);
        // Wall clocks do not jump if the members change: the wrong ones might not be a minority in every configuration.
        // Nor if HTTP clients use a cluster of one, which forgets idempotency keys by its own wall clock.
        let trusts_one_clock = options.size() == 1 && !http_clients::hosts(options, prng).is_empty();
        let needs_right_clocks = options.changes_members() || trusts_one_clock;
        let muted = (options.mute.iter()).chain(needs_right_clocks.then_some(Fault::WallClockJump));
        Nemesis { enabled: muted.fold(plan.kinds, FaultSet::without), plan }
    }

    pub(crate) fn on_planned_fault(
        &self,
        cluster: &mut Cluster,
        clients: &mut Clients,
        place: usize,
    ) -> Result<(), Violation> {
        let PlannedFault { number, action, .. } = self.plan.faults[place];
        let mut rng = cluster.prng.stream(Stream::Fault, number.into(), 0);
        if let Action::Inject(kind) = action
            && !self.enabled.has(kind)
        {
            return Ok(());
        }

        cluster.shared.transcript.fault_injected(number);
        match action {
            Action::Inject(kind) => self.inject(cluster, clients, kind, &mut rng),
            Action::HealNetwork => {
                cluster.network.heal();
                cluster.network.heal_clients();
                cluster.network.sick_links.clear();
                cluster.network.conditions = Conditions::healthy(&mut rng);
                cluster.log(|| "the network is well again".into());
                Ok(())
            }
        }
    }

    /// Injects a fault of any kind that the run has, outside of the plan.
    pub(crate) fn inject_any(
        &self,
        cluster: &mut Cluster,
        clients: &mut Clients,
        number: u32,
    ) -> Result<(), Violation> {
        if cluster.liveness_phase.is_some() {
            return Ok(());
        }

        let mut rng = cluster.prng.stream(Stream::Fault, number.into(), 0);
        let kinds: Vec<Fault> = self.plan.kinds.iter().collect();
        let Some(kind) = rng.choice(kinds).filter(|kind| self.enabled.has(*kind)) else {
            return Ok(());
        };

        cluster.shared.transcript.fault_injected(number);
        self.inject(cluster, clients, kind, &mut rng)
    }

    /// Draws the nodes and the client that a fault of this kind hits and when it ends, and injects it.
    fn inject(
        &self,
        cluster: &mut Cluster,
        clients: &mut Clients,
        kind: Fault,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        let size = cluster.nodes.len();
        // A smaller cluster gets the same faults at the same nodes, as far as it has them. Half of the faults hit a
        // leader, because they have the largest effect there.
        let drawn = rng.usize(..) % size;
        let other = rng.usize(..) % size;
        let hits_leader = rng.bool();
        let node = if hits_leader { cluster.leader().unwrap_or(drawn) } else { drawn };
        let client = rng.usize(..) % cluster.clients.len();
        let until = fault_end(cluster, rng);

        match kind {
            Fault::Loss | Fault::Duplicate | Fault::Reorder | Fault::LongDelay => {
                cluster.network.conditions = Conditions::faulty(self.enabled, rng);
                let conditions = cluster.network.conditions;
                cluster.log(|| format!("the network conditions change: {conditions}"));
            }
            Fault::HeartbeatLoss => {
                cluster.log(|| "all heartbeats are lost".into());
                cluster.network.loses_heartbeats = true;
                let until = cluster.time_within(HEARTBEAT_LOSS_US, rng);
                cluster.queue.push(until, Event::FaultEnds(FaultEnd::HeartbeatLoss));
            }
            Fault::CutOneWay | Fault::CutBothWays if node == other => {}
            Fault::CutOneWay => {
                cluster.fault(kind);
                cluster.cut_link(node, other, until);
            }
            Fault::CutBothWays => {
                cluster.fault(kind);
                cluster.cut_link(node, other, until);
                cluster.cut_link(other, node, until);
            }
            Fault::Partition | Fault::Ring | Fault::Bridge => split(cluster, kind, node, until, rng),
            Fault::CutClient => {
                cluster.fault(kind);
                cluster.log_at(Host::Client(client), || format!("is cut off from n{}", node + 1));
                cluster.network.set_client_cut(client, node, true);
                cluster.queue.push(until, Event::FaultEnds(FaultEnd::Client(client, node)));
            }
            Fault::Stall => stall(cluster, node, rng),
            Fault::SickLink => sicken_link(cluster, node, rng),
            Fault::Reset => reset(cluster, clients, rng)?,
            Fault::ClientDeath => {
                cluster.fault(kind);
                clients.crash(cluster, client)?;
            }
            Fault::LateDuplicate => clients.library.repeat_old_write(cluster, node, rng),
            Fault::PowerCutOfAll => {
                cluster.fault(kind);
                for node in 0..size {
                    lose_power(cluster, node);
                }
            }
            Fault::WrongCluster | Fault::OldVersion | Fault::RepeatedHello | Fault::CutOffHello | Fault::Impostor => {
                bad_hello::greet_badly(cluster, kind, node, other, rng)?;
            }
            Fault::RestartAround => restart_around_leader(cluster, rng),
            // With a broken rule, the fault always takes the form in the next arm, which the lessons need.
            Fault::LostVote if cluster.options.keeps_all_rules() && rng.bool() => {
                disk_loss::leave_stale_witness(cluster, other, rng);
            }
            Fault::LostVote => disk_loss::isolate_leader_with_one(cluster, other, rng),
            Fault::Duel if node == other => {}
            Fault::Duel => {
                cluster.fault(kind);
                for node in [node, other] {
                    cluster.queue.push(until, Event::FaultEnds(FaultEnd::Duel(node)));
                    cluster.set_duel(node, true)?;
                }
            }
            _ if cluster.nodes[node].is_up() => inject_into_node(cluster, kind, node, until, rng)?,
            _ => {}
        }
        Ok(())
    }
}

/// Injects a fault that needs a running node.
fn inject_into_node(
    cluster: &mut Cluster,
    kind: Fault,
    node: usize,
    until: Time,
    rng: &mut Rng,
) -> Result<(), Violation> {
    if !matches!(kind, Fault::Kill | Fault::PowerCut) {
        cluster.log_at(Host::Node(node), || format!("fault: {}", kind.name()));
    }

    match kind {
        Fault::Kill => {
            cluster.fault(kind);
            cluster.stop_process(node, StopCause::Killed);
        }
        Fault::OtherBuild => {
            cluster.fault(kind);
            let version = cluster.nodes[node].change_build(rng);
            cluster.log_at(Host::Node(node), || format!("is to come back as a build of version {version}"));
            cluster.stop_process(node, StopCause::Killed);
        }
        Fault::SmallQuota => {
            cluster.fault(kind);
            let bytes = rng.u64(256..512) << rng.u32(0..10);
            let is_explicit = rng.bool();
            if rng.bool() {
                cluster.nodes[node].limit_memory(bytes, until);
                cluster.log_at(Host::Node(node), || format!("has only {bytes} B of memory"));
                return Ok(());
            }
            cluster.nodes[node].set_quota(Quota { bytes, is_explicit });
            cluster.log_at(Host::Node(node), || format!("is to come back with a quota of {bytes} B"));
            cluster.stop_process(node, StopCause::Killed);
        }
        Fault::PowerCut => {
            cluster.fault(kind);
            lose_power(cluster, node);
        }
        // These only arm the disk. The fault is counted when it takes effect.
        Fault::PowerCutInOperation | Fault::KillInOperation => {
            cluster.nodes[node].is_killed_in_operation = kind == Fault::KillInOperation;
            let time_within = rng.u64(1..=6);
            let of_install = rng.u64(1..=INSTALL_OPERATIONS);
            match rng.u8(0..3) {
                0 => cluster.nodes[node].ends_in_install = Some(of_install),
                _ => cluster.nodes[node].disk.cut_power_after(time_within),
            }
        }
        Fault::SyncFailure => cluster.nodes[node].disk.fail(DiskOp::Sync, rng.u64(1..=3), DiskFault::Io),
        Fault::WriteFailure => cluster.nodes[node].disk.fail(DiskOp::Write, rng.u64(1..=6), DiskFault::Io),
        Fault::ShortWrite => {
            let how = [DiskFault::Short, DiskFault::Interrupted][rng.usize(0..2)];
            cluster.nodes[node].disk.fail(DiskOp::Write, rng.u64(1..=6), how);
        }
        Fault::Shutdown => return cluster.arrive(node, Arrival::Input(Box::new(Input::Shutdown))),
        Fault::AcceptorFailure => {
            cluster.fault(kind);
            cluster.queue.push(until, Event::FaultEnds(FaultEnd::Acceptor(node)));
            return cluster.arrive(node, Arrival::Input(Box::new(Input::AcceptorDown)));
        }
        Fault::Pause => {
            cluster.fault(kind);
            let until = if rng.u8(0..3) > 0 {
                until
            } else {
                // Long enough to be replaced as leader. The node continues before it learns about that, because
                // only clients reach it.
                let until = cluster.now + Duration::from_micros(rng.u64(300_000..1_500_000));
                cluster.cut_off(node, until + Duration::from_micros(rng.u64(0..1_000_000)));
                until
            };
            let sim_node = &mut cluster.nodes[node];
            sim_node.paused_until = sim_node.paused_until.max(until);
        }
        Fault::ClockRate => {
            cluster.fault(kind);
            let most = 1 << rng.u32(4..17);
            cluster.nodes[node].clock.set_rate(cluster.now, rng.i32(-most..=most));
            cluster.nodes[node].boottime.set_rate(cluster.now, clock_off_by(rng));
            cluster.queue.push(until, Event::FaultEnds(FaultEnd::Clock(node)));
        }
        Fault::ClockJump => {
            cluster.fault(kind);
            let span = Duration::from_micros(rng.u64(0..1 << 22));
            cluster.nodes[node].clock.jump(cluster.now, span);
        }
        Fault::WallClockJump => {
            cluster.fault(kind);
            // Only nodes in the first half ever get a wrong date, so that wrong clocks are no majority. A cluster of
            // one is the exception.
            let minority = (cluster.nodes.len() / 2).max(1);
            let error_ms = [0, 5_000, 3_600_000][rng.usize(0..3)];
            let error_ms = if rng.bool() { error_ms } else { -error_ms };
            let before_ms = std::mem::replace(&mut cluster.nodes[node % minority].wall_clock_error_ms, error_ms);
            if cluster.nodes.len() == 1 && error_ms > before_ms {
                cluster.skipped += Duration::from_millis(error_ms.abs_diff(before_ms));
            }
        }
        Fault::SlowDisk => {
            cluster.fault(kind);
            cluster.nodes[node].speed = DiskSpeed {
                sync_us: (100, 1 << rng.u32(9..21)),
                hangs_until: if rng.u8(0..4) == 0 { until } else { Time::ZERO },
            };
            cluster.queue.push(until, Event::FaultEnds(FaultEnd::SlowDisk(node)));
        }
        Fault::MemoryShortage => {
            cluster.fault(kind);
            return cluster.arrive(node, Arrival::MemoryShortage(rng.usize(2..=4), until.since(cluster.now)));
        }
        Fault::DiskFull => {
            cluster.fault(kind);
            let sim_node = &mut cluster.nodes[node];
            sim_node.is_full = true;
            let mut free = rng.u64(0..1 << 18);
            if rng.u8(0..3) == 0 {
                sim_node.disk.set_copy_on_write(true);
                free >>= rng.u32(0..18); // often less than one unit needs
                cluster.shared.counts.borrow_mut().mark("full copy-on-write disk");
            }
            sim_node.disk.set_capacity(sim_node.disk.used_bytes() + free);
            cluster.queue.push(until, Event::FaultEnds(FaultEnd::FullDisk(node)));
        }
        Fault::BitRot if rng.u8(0..3) == 0 => disk_loss::delete_files(cluster, node, rng),
        Fault::BitRot => disk_loss::flip_bit_at_rest(cluster, node, rng),
        Fault::EmptyDirectory if rng.u8(0..3) == 0 => disk_loss::zero_log(cluster, node, rng),
        Fault::EmptyDirectory => disk_loss::wipe(cluster, node),
        Fault::OldCopy => disk_loss::old_copy::restore_copy(cluster, node),
        Fault::ForeignDirectory => foreign_backup::restore_foreign_directory(cluster, node, until, rng),
        _ => {}
    }
    Ok(())
}

/// When a temporary fault ends: mostly soon, sometimes late.
fn fault_end(cluster: &Cluster, rng: &mut Rng) -> Time {
    let most = 1 << rng.u32(12..23);
    cluster.time_within(most, rng)
}

pub(crate) fn end_fault(cluster: &mut Cluster, ended: FaultEnd) -> Result<(), Violation> {
    if cluster.liveness_phase.is_some() {
        // The liveness phase has already ended the faults that must end. The others stay.
        return Ok(());
    }

    match ended {
        FaultEnd::Link(from, to) => {
            cluster.log(|| format!("{} reaches {} again", Host::Node(from), Host::Node(to)));
            cluster.network.join(from, to);
        }
        FaultEnd::Partition => {
            cluster.log(|| "all nodes reach each other again".into());
            cluster.network.heal();
        }
        FaultEnd::HeartbeatLoss => {
            cluster.log(|| "heartbeats arrive again".into());
            cluster.network.loses_heartbeats = false;
        }
        FaultEnd::Client(client, node) => cluster.network.set_client_cut(client, node, false),
        FaultEnd::Acceptor(node) => return cluster.arrive(node, Arrival::Input(Box::new(Input::AcceptorUp))),
        FaultEnd::Duel(node) => return cluster.set_duel(node, false),
        FaultEnd::SlowDisk(node) => cluster.nodes[node].speed = cluster.nodes[node].usual_speed,
        FaultEnd::FullDisk(node) => cluster.nodes[node].free_disk(),
        FaultEnd::Directory(node) => foreign_backup::empty_foreign_directory(cluster, node),
        FaultEnd::Clock(node) => cluster.nodes[node].clock.set_rate(cluster.now, 0),
    }
    Ok(())
}

/// Isolates a leader that may still read by its lease, and restarts all nodes that granted it.
fn restart_around_leader(cluster: &mut Cluster, rng: &mut Rng) {
    let Some(leader) = cluster.leader() else {
        return;
    };
    if cluster.nodes.len() == 1 {
        return;
    }

    cluster.fault(Fault::RestartAround);
    cluster.cut_off(leader, cluster.now + Duration::from_micros(rng.u64(300_000..1_500_000)));
    for other in (0..cluster.nodes.len()).filter(|other| *other != leader) {
        if cluster.nodes[other].is_up() {
            cluster.stop_process_for(other, StopCause::Killed, 20_000);
        }
    }
}

/// Replaces the current cuts with a partition, a ring or a bridge.
fn split(cluster: &mut Cluster, kind: Fault, node: usize, until: Time, rng: &mut Rng) {
    let size = cluster.nodes.len();
    if size < 3 || (kind != Fault::Partition && size < 4) {
        return;
    }

    let is_alone = rng.bool();
    let sides: Vec<bool> = (0..size).map(|other| if is_alone { other == node } else { rng.bool() }).collect();
    let bridge = rng.usize(..) % size;

    cluster.network.heal();
    let mut lost = Vec::new();
    let hears = |from: usize, to: usize| match kind {
        Fault::Ring => (from + 1) % size == to || (to + 1) % size == from,
        Fault::Bridge => from == bridge || to == bridge || sides[from] == sides[to],
        _ => sides[from] == sides[to],
    };
    for (from, to) in (0..size).flat_map(|from| (0..size).map(move |to| (from, to))) {
        if from != to && !hears(from, to) {
            cluster.network.cut_link(from, to, cluster.now);
            lost.push(format!("{} to {}", Host::Node(from), Host::Node(to)));
        }
    }

    if lost.is_empty() {
        return; // all on one side
    }
    cluster.log(|| format!("the network falls apart ({}): cut are {}", kind.name(), lost.join(", ")));
    cluster.fault(kind);
    cluster.queue.push(until, Event::FaultEnds(FaultEnd::Partition));
}

/// Stalls some connections of a node, each in one direction. Their frames arrive late and all at once: after an
/// election, or after the sender has restarted.
fn stall(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    let until = cluster.now + Duration::from_micros(rng.u64(50_000..STALL_US));
    let node = Host::Node(node);
    for connection in cluster.connections.values_mut() {
        let drawn = rng.u8(0..3) > 0;
        let to_acceptor = rng.bool();
        if drawn && connection.links_to_peer(node) {
            connection.stall(to_acceptor, until);
        }
    }
    cluster.fault(Fault::Stall);
    cluster.log(|| format!("connections of {node} stand still until {until}"));
}

fn sicken_link(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    let illness = LinkIllness::draw(rng.u8(..5), Duration::from_millis(rng.u64(60..300)), rng);
    let until = cluster.time_within(SICK_LINK_US, rng).min(Time::ZERO + cluster.options.fault_duration);
    cluster.network.sick_links.insert(Host::Node(node), SickLink::new(illness, until, rng.fork()));
    cluster.fault(Fault::SickLink);
    cluster.log_at(Host::Node(node), || format!("has a sick link until {until}: {illness:?}"));
}

/// Resets a random connection: both ends learn at once that it is closed.
fn reset(cluster: &mut Cluster, clients: &mut Clients, rng: &mut Rng) -> Result<(), Violation> {
    let count = cluster.connections.len();
    if count == 0 {
        return Ok(());
    }

    let place = rng.usize(0..count);
    let Some((connection, link)) = cluster.connections.iter().nth(place) else {
        return Ok(());
    };
    let connection = *connection;
    let dialler = link.dialler;
    let acceptor = link.acceptor;

    cluster.fault(Fault::Reset);
    for end in [dialler, Host::Node(acceptor)] {
        let told = cluster.close_at(connection, end)?;
        clients.deliver(cluster, told)?;
    }
    Ok(())
}

fn lose_power(cluster: &mut Cluster, node: usize) {
    if cluster.nodes[node].is_up() {
        cluster.stop_process(node, StopCause::PowerLost);
    }
}

/// A late copy of a write arrives, on a connection whose replies are not read.
pub(crate) fn on_late_copy(cluster: &mut Cluster, node: usize, bytes: Bytes) -> Result<(), Violation> {
    if cluster.nodes[node].is_up() {
        cluster.fault(Fault::LateDuplicate);
    }
    cluster.send_as_operator(node, "an old copy", bytes) // it was authorized when it was first sent
}
