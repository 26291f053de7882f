//! Injects the faults of a [`Plan`], and ends them.

use super::client_events::SentWrite;
use super::env::Arrival;
use super::faults::{Fault, FaultSet};
use super::network::{Conditions, Host};
use super::node::{Build, SimNode, StopCause};
use super::options::Options;
use super::plan::{Action, Plan, PlannedFault};
use super::prng::{Prng, Stream};
use super::queue::{Event, FaultEnd};
use super::report::Violation;
use super::syncs::DiskSpeed;
use super::world::{World, clock_off_by};
use bytes::Bytes;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::machine::{Input, Quota};
use synod_engine::storage::sim::{Fault as DiskFault, Op as DiskOp};
use synod_paxos::Role;
use synod_paxos::time::Time;
use synod_proto::kv::Op;
use synod_proto::wire::RequestOp;

/// Longest stall of a connection, microseconds: below the three seconds after which pings close it.
const STALL_US: u64 = 2_900_000;
/// Longest loss of heartbeats, microseconds: three times the longest read lease.
const HEARTBEAT_LOSS_US: u64 = 3_000_000;
/// Approximate number of file operations while a node fetches a snapshot.
const INSTALL_OPERATIONS: u64 = 40;

/// The faults of a run.
#[derive(Debug)]
pub(super) struct Nemesis {
    pub(super) plan: Plan,
    /// The kinds that the seed drew and the options allow.
    enabled: FaultSet,
}

impl Nemesis {
    /// The faults of a seed.
    pub(super) fn new(options: &Options, prng: Prng) -> Nemesis {
        let plan = Plan::draw(options, prng);
        // No set of wrong wall clocks is a minority of every configuration.
        let muted = (options.mute.iter()).chain(options.changes_members().then_some(Fault::WallClockJump));
        Nemesis { enabled: muted.fold(plan.kinds, FaultSet::without), plan }
    }
}

impl World {
    /// Restarts a node that is down, within this time.
    pub(super) fn start_within(&mut self, node: usize, most_us: u64) {
        let mut rng = self.prng.stream(Stream::Restart, node as u64, self.now.0);
        // Later than now: a process that ends as soon as it starts would restart forever.
        let at = self.time_within(most_us, &mut rng).max(self.now + Duration::from_micros(1));
        self.queue.push(at, Event::Start(node));
    }

    /// Longest downtime of a node that stops now, microseconds.
    pub(super) fn down_us(&self) -> u64 {
        if self.liveness_phase.is_some() {
            return 100_000;
        }
        self.nemesis.plan.down_us
    }

    pub(super) fn on_planned_fault(&mut self, place: usize) -> Result<(), Violation> {
        let PlannedFault { number, action, .. } = self.nemesis.plan.faults[place];
        let mut rng = self.prng.stream(Stream::Fault, number.into(), 0);
        match action {
            Action::Inject(kind) if !self.nemesis.enabled.has(kind) => return Ok(()),
            _ => self.shared.transcript.fault_injected(number),
        }
        match action {
            Action::Inject(kind) => self.inject(kind, &mut rng),
            Action::HealNetwork => {
                self.network.heal();
                self.network.heal_clients();
                self.network.conditions = Conditions::healthy(&mut rng);
                self.log(|| "the network is well again".into());
                Ok(())
            }
        }
    }

    /// Injects a fault of any kind that the run has, outside of the plan.
    pub(super) fn inject_any(&mut self, number: u32) -> Result<(), Violation> {
        let mut rng = self.prng.stream(Stream::Fault, number.into(), 0);
        let kinds: Vec<Fault> = self.nemesis.plan.kinds.iter().collect();
        let drawn = rng.choice(kinds).filter(|kind| self.nemesis.enabled.has(*kind));
        let Some(kind) = drawn.filter(|_| self.liveness_phase.is_none()) else {
            return Ok(());
        };
        self.shared.transcript.fault_injected(number);
        self.inject(kind, &mut rng)
    }

    fn inject(&mut self, kind: Fault, rng: &mut Rng) -> Result<(), Violation> {
        let size = self.nodes.len();
        // A smaller cluster gets the same faults at the same nodes, as far as it has them. Half of the faults hit a
        // leader, because they have the largest effect there.
        let (drawn, other) = (rng.usize(..) % size, rng.usize(..) % size);
        let node = Some(rng.bool()).filter(|hits| *hits).and(self.leader()).unwrap_or(drawn);
        let client = rng.usize(..) % self.clients.len();
        let until = self.fault_end(rng);
        match kind {
            Fault::Loss | Fault::Duplicate | Fault::Reorder | Fault::LongDelay => {
                self.network.conditions = Conditions::faulty(self.nemesis.enabled, rng);
                let conditions = self.network.conditions;
                self.log(|| format!("the network conditions change: {conditions}"));
            }
            Fault::HeartbeatLoss => {
                self.log(|| "all heartbeats are lost".into());
                self.network.loses_heartbeats = true;
                let until = self.time_within(HEARTBEAT_LOSS_US, rng);
                self.queue.push(until, Event::FaultEnds(FaultEnd::HeartbeatLoss));
            }
            Fault::CutOneWay | Fault::CutBothWays if node == other => {}
            Fault::CutOneWay => {
                self.fault(kind);
                self.cut(node, other, until);
            }
            Fault::CutBothWays => {
                self.fault(kind);
                self.cut(node, other, until);
                self.cut(other, node, until);
            }
            Fault::Partition | Fault::Ring | Fault::Bridge => self.split(kind, node, until, rng),
            Fault::CutClient => {
                self.fault(kind);
                self.log_at(Host::Client(client), || format!("is cut off from n{}", node + 1));
                self.network.set_client_cut(client, node, true);
                self.queue.push(until, Event::FaultEnds(FaultEnd::Client(client, node)));
            }
            Fault::Stall => self.stall(node, rng),
            Fault::Reset => self.reset(rng)?,
            Fault::ClientDeath => {
                self.fault(kind);
                self.crash_client(client)?;
            }
            Fault::LateDuplicate => self.repeat_old_write(node, rng),
            Fault::PowerCutOfAll => {
                self.fault(kind);
                (0..size).for_each(|node| self.lose_power(node));
            }
            Fault::WrongCluster | Fault::OldVersion | Fault::RepeatedHello | Fault::CutOffHello | Fault::Impostor => {
                self.greet_badly(kind, (node, other), rng)?;
            }
            Fault::RestartAround => self.restart_around_leader(rng),
            Fault::LostVote => self.isolate_leader_with_one(other, rng),
            Fault::Duel if node == other => {}
            Fault::Duel => {
                self.fault(kind);
                for node in [node, other] {
                    self.queue.push(until, Event::FaultEnds(FaultEnd::Duel(node)));
                    self.set_duel(node, true)?;
                }
            }
            _ if self.nodes[node].is_up() => self.inject_into_node(kind, node, until, rng)?,
            _ => {}
        }
        Ok(())
    }

    /// Restarts all nodes without a quota, if any had one. Until it restarts, a node keeps the quota of an absent voter.
    pub(super) fn lift_quotas(&mut self) {
        if self.shared.counts.borrow().of(Fault::SmallQuota) == 0 {
            return;
        }
        for node in 0..self.nodes.len() {
            self.nodes[node].set_quota(Quota::NONE);
            if self.nodes[node].is_up() {
                self.stop_process(node, StopCause::Killed);
            }
        }
    }

    /// A node that believes that it leads.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads =
            |node: &SimNode| node.machine().is_some_and(|machine| matches!(machine.replica().role(), Role::Leader(_)));
        self.nodes.iter().position(leads)
    }

    /// Injects a fault that needs a running node.
    fn inject_into_node(&mut self, kind: Fault, node: usize, until: Time, rng: &mut Rng) -> Result<(), Violation> {
        if !matches!(kind, Fault::Kill | Fault::PowerCut) {
            self.log_at(Host::Node(node), || format!("fault: {}", kind.name()));
        }
        match kind {
            Fault::Kill => {
                self.fault(kind);
                self.stop_process(node, StopCause::Killed);
            }
            Fault::OtherBuild => {
                self.fault(kind);
                let Build { version, features } = self.nodes[node].change_build(rng);
                self.log_at(Host::Node(node), || {
                    format!("is to come back as a build of version {version} with features {features:#x}")
                });
                self.stop_process(node, StopCause::Killed);
            }
            Fault::SmallQuota => {
                self.fault(kind);
                let (bytes, is_explicit) = (rng.u64(256..512) << rng.u32(0..10), rng.bool());
                if rng.bool() {
                    self.nodes[node].limit_memory(bytes, until);
                    self.log_at(Host::Node(node), || format!("has only {bytes} B of memory"));
                    return Ok(());
                }
                self.nodes[node].set_quota(Quota { bytes, is_explicit });
                self.log_at(Host::Node(node), || format!("is to come back with a quota of {bytes} B"));
                self.stop_process(node, StopCause::Killed);
            }
            Fault::PowerCut => {
                self.fault(kind);
                self.lose_power(node);
            }
            // Counted when it takes effect.
            Fault::PowerCutInOperation | Fault::KillInOperation => {
                self.nodes[node].is_killed_in_operation = kind == Fault::KillInOperation;
                let (time_within, of_install) = (rng.u64(1..=6), rng.u64(1..=INSTALL_OPERATIONS));
                match rng.u8(0..3) {
                    0 => self.nodes[node].ends_in_install = Some(of_install),
                    _ => self.nodes[node].disk.cut_power_after(time_within),
                }
            }
            Fault::SyncFailure => self.nodes[node].disk.fail(DiskOp::Sync, rng.u64(1..=3), DiskFault::Io),
            Fault::WriteFailure => self.nodes[node].disk.fail(DiskOp::Write, rng.u64(1..=6), DiskFault::Io),
            Fault::ShortWrite => {
                let how = [DiskFault::Short, DiskFault::Interrupted][rng.usize(0..2)];
                self.nodes[node].disk.fail(DiskOp::Write, rng.u64(1..=6), how);
            }
            Fault::Shutdown => return self.arrive(node, Arrival::Input(Box::new(Input::Shutdown))),
            Fault::AcceptorFailure => {
                self.fault(kind);
                self.queue.push(until, Event::FaultEnds(FaultEnd::Acceptor(node)));
                return self.arrive(node, Arrival::Input(Box::new(Input::AcceptorDown)));
            }
            Fault::Pause => {
                self.fault(kind);
                let until = if rng.u8(0..3) > 0 {
                    until
                } else {
                    // Long enough to be replaced as leader. The node continues before it learns about that, because
                    // only clients reach it.
                    let until = self.now + Duration::from_micros(rng.u64(300_000..1_500_000));
                    self.cut_off(node, until + Duration::from_micros(rng.u64(0..1_000_000)));
                    until
                };
                let sim_node = &mut self.nodes[node];
                sim_node.paused_until = sim_node.paused_until.max(until);
            }
            Fault::ClockRate => {
                self.fault(kind);
                let most = 1 << rng.u32(4..17);
                self.nodes[node].clock.set_rate(self.now, rng.i32(-most..=most));
                self.nodes[node].boottime.set_rate(self.now, clock_off_by(rng));
                self.queue.push(until, Event::FaultEnds(FaultEnd::Clock(node)));
            }
            Fault::ClockJump => {
                self.fault(kind);
                let span = Duration::from_micros(rng.u64(0..1 << 22));
                self.nodes[node].clock.jump(self.now, span);
            }
            Fault::WallClockJump => {
                self.fault(kind);
                let minority = (self.nodes.len() / 2).max(1);
                let error_ms = [0, 5_000, 3_600_000][rng.usize(0..3)];
                self.nodes[node % minority].wall_clock_error_ms = if rng.bool() { error_ms } else { -error_ms };
            }
            Fault::SlowDisk => {
                self.fault(kind);
                self.nodes[node].speed = DiskSpeed {
                    sync_us: (100, 1 << rng.u32(9..21)),
                    hangs_until: if rng.u8(0..4) == 0 { until } else { Time::ZERO },
                };
                self.queue.push(until, Event::FaultEnds(FaultEnd::SlowDisk(node)));
            }
            Fault::MemoryShortage => {
                self.fault(kind);
                return self.arrive(node, Arrival::MemoryShortage(rng.usize(2..=4), until.since(self.now)));
            }
            Fault::DiskFull => {
                self.fault(kind);
                let sim_node = &mut self.nodes[node];
                sim_node.is_full = true;
                let mut free = rng.u64(0..1 << 18);
                if rng.u8(0..3) == 0 {
                    sim_node.disk.set_copy_on_write(true);
                    free >>= rng.u32(0..18); // often less than one unit needs
                    self.shared.counts.borrow_mut().mark("full copy-on-write disk");
                }
                sim_node.disk.set_capacity(sim_node.disk.used_bytes() + free);
                self.queue.push(until, Event::FaultEnds(FaultEnd::FullDisk(node)));
            }
            Fault::BitRot => self.flip_bit_at_rest(node, rng),
            Fault::EmptyDirectory => self.wipe(node),
            Fault::OldCopy => self.restore_copy(node),
            Fault::ForeignDirectory => self.restore_foreign_directory(node, until, rng),
            _ => {}
        }
        Ok(())
    }

    /// When a temporary fault ends: mostly soon, sometimes late.
    fn fault_end(&self, rng: &mut Rng) -> Time {
        let most = 1 << rng.u32(12..23);
        self.time_within(most, rng)
    }

    pub(super) fn end_fault(&mut self, ended: FaultEnd) -> Result<(), Violation> {
        if self.liveness_phase.is_some() {
            return Ok(()); // the finale has put in order what it needs
        }
        match ended {
            FaultEnd::Link(from, to) => {
                self.log(|| format!("{} reaches {} again", Host::Node(from), Host::Node(to)));
                self.network.join(from, to);
            }
            FaultEnd::Partition => {
                self.log(|| "all nodes reach each other again".into());
                self.network.heal();
            }
            FaultEnd::HeartbeatLoss => {
                self.log(|| "heartbeats arrive again".into());
                self.network.loses_heartbeats = false;
            }
            FaultEnd::Client(client, node) => self.network.set_client_cut(client, node, false),
            FaultEnd::Acceptor(node) => return self.arrive(node, Arrival::Input(Box::new(Input::AcceptorUp))),
            FaultEnd::Duel(node) => return self.set_duel(node, false),
            FaultEnd::SlowDisk(node) => self.nodes[node].speed = self.nodes[node].usual_speed,
            FaultEnd::FullDisk(node) => self.free_disk(node),
            FaultEnd::Directory(node) => self.empty_foreign_directory(node),
            FaultEnd::Clock(node) => self.nodes[node].clock.set_rate(self.now, 0),
        }
        Ok(())
    }

    /// Begins or ends a duel at a node, if it is up.
    pub(super) fn set_duel(&mut self, node: usize, is_on: bool) -> Result<(), Violation> {
        match self.nodes[node].is_up() {
            true => self.arrive(node, Arrival::Input(Box::new(Input::Duel { is_on }))),
            false => Ok(()),
        }
    }

    pub(super) fn free_disk(&mut self, node: usize) {
        self.nodes[node].is_full = false;
        self.nodes[node].disk.set_copy_on_write(false);
        self.nodes[node].disk.set_capacity(u64::MAX);
    }

    /// Ends all faults of a node and its disk.
    pub(super) fn repair_node(&mut self, node: usize) {
        self.free_disk(node);
        self.nodes[node].speed = self.nodes[node].usual_speed;
        self.nodes[node].disk.spare();
        self.nodes[node].ends_in_install = None;
    }

    pub(super) fn cut(&mut self, from: usize, to: usize, until: Time) {
        self.log(|| format!("{} does not reach {} any more", Host::Node(from), Host::Node(to)));
        self.network.cut(from, to, self.now);
        self.queue.push(until, Event::FaultEnds(FaultEnd::Link(from, to)));
    }

    /// Cuts a node off from all others, in both directions.
    fn cut_off(&mut self, node: usize, until: Time) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.cut(node, other, until);
            self.cut(other, node, until);
        }
    }

    /// Isolates a leader that may still read by its lease, and restarts all nodes that granted it.
    fn restart_around_leader(&mut self, rng: &mut Rng) {
        let Some(leader) = self.leader().filter(|_| self.nodes.len() > 1) else {
            return;
        };
        self.fault(Fault::RestartAround);
        self.cut_off(leader, self.now + Duration::from_micros(rng.u64(300_000..1_500_000)));
        for other in (0..self.nodes.len()).filter(|other| *other != leader) {
            if self.nodes[other].is_up() {
                self.stop_process_for(other, StopCause::Killed, 20_000);
            }
        }
    }

    /// Replaces the present cuts with a partition, a ring or a bridge.
    fn split(&mut self, kind: Fault, node: usize, until: Time, rng: &mut Rng) {
        let size = self.nodes.len();
        if size < 3 || kind != Fault::Partition && size < 4 {
            return;
        }
        let is_alone = rng.bool();
        let sides: Vec<bool> = (0..size).map(|other| if is_alone { other == node } else { rng.bool() }).collect();
        let bridge = rng.usize(..) % size;
        self.network.heal();
        let mut lost = Vec::new();
        let hears = |from: usize, to: usize| match kind {
            Fault::Ring => (from + 1) % size == to || (to + 1) % size == from,
            Fault::Bridge => from == bridge || to == bridge || sides[from] == sides[to],
            _ => sides[from] == sides[to],
        };
        for (from, to) in (0..size).flat_map(|from| (0..size).map(move |to| (from, to))) {
            if from != to && !hears(from, to) {
                self.network.cut(from, to, self.now);
                lost.push(format!("{} to {}", Host::Node(from), Host::Node(to)));
            }
        }
        if lost.is_empty() {
            return; // all on one side
        }
        self.log(|| format!("the network falls apart ({}): cut are {}", kind.name(), lost.join(", ")));
        self.fault(kind);
        self.queue.push(until, Event::FaultEnds(FaultEnd::Partition));
    }

    /// Stalls some connections of a node, each in one direction. Their frames arrive late and all at once: after an
    /// election, or after the sender has restarted.
    fn stall(&mut self, node: usize, rng: &mut Rng) {
        let until = self.now + Duration::from_micros(rng.u64(50_000..STALL_US));
        let node = Host::Node(node);
        for connection in self.connections.values_mut() {
            let (drawn, to_acceptor) = (rng.u8(0..3) > 0, rng.bool());
            let is_between_nodes = matches!(connection.dialler, Host::Node(_));
            if drawn && is_between_nodes && [connection.dialler, Host::Node(connection.acceptor)].contains(&node) {
                connection.stall(to_acceptor, until);
            }
        }
        self.fault(Fault::Stall);
        self.log(|| format!("connections of {node} stand still until {until}"));
    }

    fn reset(&mut self, rng: &mut Rng) -> Result<(), Violation> {
        let count = self.connections.len();
        if count == 0 {
            return Ok(());
        }
        let place = rng.usize(0..count);
        let Some((connection, link)) = self.connections.iter().nth(place) else {
            return Ok(());
        };
        let (connection, dialler, acceptor) = (*connection, link.dialler, link.acceptor);
        self.fault(Fault::Reset);
        self.close_at(connection, dialler)?;
        self.close_at(connection, Host::Node(acceptor))
    }

    fn lose_power(&mut self, node: usize) {
        if self.nodes[node].is_up() {
            self.stop_process(node, StopCause::PowerLost);
        }
    }

    fn repeat_old_write(&mut self, node: usize, rng: &mut Rng) {
        let is_done = |old: &SentWrite| {
            let writer = old.request.writer();
            writer.is_some_and(|writer| self.shared.checks.borrow().is_done(writer, old.request.number))
        };
        let may_come =
            |old: &&SentWrite| old.is_unknown || old.request.op == RequestOp::Write(Op::Open) || is_done(old);
        let copies: Vec<Bytes> = self.sent_writes.iter().filter(may_come).map(|old| old.bytes.clone()).collect();
        if copies.is_empty() {
            return;
        }
        let bytes = copies[rng.usize(0..copies.len())].clone();
        let at = self.time_within(1_000_000, rng);
        self.queue.push(at, Event::LateCopy { node, bytes });
    }
}
