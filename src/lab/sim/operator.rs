//! An operator who keeps changing the members: any set of voters may follow any other.
//!
//! The first nodes found the cluster, and the others are spare machines. All of them keep running, removed or not, and an
//! id that is added again comes with whatever its disk holds. The operator reads no replies, so requests also meet a
//! change in progress, arrive twice, or name an old configuration.

use super::faults::FaultSet;
use super::node::StopCause;
use super::options::Options;
use super::prng::{Prng, Stream};
use super::queue::Event;
use super::report::Violation;
use super::world::World;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::machine::Settings;
use synod_paxos::{Configuration, Member, MemberRole, NodeId};
use synod_proto::wire::hello::VERSION_WITH_CONFIG;
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{Frame, MembersOp, MembersRequest, Request, RequestOp, frame};

/// Maximum number of voters that the operator requests.
const VOTERS_MAX: usize = 5;
/// Longest pause between two requests, microseconds.
const PAUSE_US: u64 = 1_200_000;
/// Faults that follow a proposed configuration have numbers from here on, above those of any plan.
const FIRST_FAULT: u32 = 1_000_000;

/// The state of the operator.
#[derive(Debug)]
pub(super) struct Operator {
    rng: Rng,
    /// Number of configurations that were proposed.
    proposals: u32,
}

/// The number of nodes that found the cluster.
pub(super) fn founders(options: &Options) -> usize {
    let mut rng = Prng::new(options.seed).stream(Stream::Operator, 0, 1);
    match options.changes_members() {
        true => [1, 2, 3, 3, 3, 4][rng.usize(0..6)].min(options.size()),
        false => options.size(),
    }
}

/// The settings of a cluster whose members change. A small α makes the window matter under little load.
pub(super) fn adjust(settings: &mut Settings, prng: Prng) {
    let mut rng = prng.stream(Stream::Operator, 0, 2);
    settings.alpha = [1, 2, 3, 8][rng.usize(0..4)];
    settings.progress_every = Duration::from_millis(rng.u64(50..=150));
    settings.promote_after = Duration::from_millis(rng.u64(0..400));
    settings.prefer_after = Duration::from_millis(rng.u64(100..2_000));
}

impl World {
    pub(super) fn begin_operator(&mut self) {
        if self.options.changes_members() {
            let rng = self.prng.stream(Stream::Operator, 0, 3);
            self.operator = Some(Operator { rng, proposals: 0 });
            self.queue.push(self.now, Event::Operator);
        }
    }

    /// The operator's next step.
    pub(super) fn operate(&mut self) -> Result<(), Violation> {
        let Some(operator) = self.operator.as_mut().filter(|_| self.liveness_phase.is_none()) else {
            return Ok(());
        };
        let mut rng = operator.rng.fork();
        self.queue.push(self.time_within(PAUSE_US, &mut rng), Event::Operator);
        if !self.are_founders_founded() {
            return Ok(());
        }
        // `list-has-majority` makes a change wait for this rolling restart.
        if let Some(node) = self.extend_lists().first().filter(|_| rng.bool()) {
            self.stop_process_for(*node, StopCause::Killed, 50_000);
        }
        let (version, newest) = {
            let checks = self.shared.checks.borrow();
            (checks.version(), checks.newest_configuration())
        };
        let op = match version < VERSION_WITH_CONFIG {
            true => RequestOp::FinishUpgrade,
            false => RequestOp::Members(Box::new(MembersRequest {
                config: newest.number - u64::from(rng.u8(0..10) == 0),
                op: draw_op(&newest, self.nodes.len(), &mut rng),
            })),
        };
        let bytes = frame::encode_to_bytes(&Frame::Request(Request::without_session(op)), 1);
        for _ in 0..rng.u8(1..=2) {
            let member = usize::from(newest.members[rng.usize(0..newest.members.len())].node.0) - 1;
            let node = self.leader().filter(|_| rng.bool()).unwrap_or(member);
            self.send_as_operator(node, "the operator's request", bytes.clone())?;
        }
        Ok(())
    }

    /// The node that a dial reaches. Addresses are reused when members change, so now and then it is another one.
    pub(super) fn node_at_address_of(&mut self, meant: usize, dialler: usize) -> usize {
        let is_faulty = self.liveness_phase.is_none() && self.options.faults == FaultSet::ALL;
        let Some(Operator { rng, .. }) = self.operator.as_mut().filter(|_| is_faulty) else {
            return meant;
        };
        let (other, is_stale) = (rng.usize(0..self.nodes.len()), rng.u8(0..20) == 0);
        let has_changed = self.shared.checks.borrow().newest_configuration().number > 1;
        if !is_stale || !has_changed || [meant, dialler].contains(&other) || !self.nodes[other].is_up() {
            return meant;
        }
        self.shared.counts.borrow_mut().mark("dials the wrong node");
        other
    }

    /// Lists all machines in every node's `--cluster`. Returns the nodes that still run with a shorter list.
    pub(super) fn extend_lists(&mut self) -> Vec<usize> {
        let machines = self.nodes.len();
        self.nodes.iter_mut().for_each(|node| node.set_list(machines));
        let is_outdated = |node: &usize| self.nodes[*node].is_up() && self.nodes[*node].started_with < machines;
        (0..machines).filter(is_outdated).collect()
    }

    /// A switch takes a few milliseconds, which planned faults would rarely hit. So each proposal may bring its own.
    pub(super) fn follow_proposal_with_faults(&mut self) {
        let Some(operator) = &mut self.operator else { return };
        if !self.shared.checks.borrow_mut().take_proposed_configuration() {
            return;
        }
        operator.proposals += 1;
        let first = FIRST_FAULT + 10 * operator.proposals;
        let mut rng = self.prng.stream(Stream::Operator, first.into(), 0);
        for number in first..first + rng.u32(0..=3) {
            let at = self.time_within(1 << rng.u32(8..15), &mut rng);
            if self.options.keeps_fault(number) {
                self.queue.push(at, Event::FaultInChange(number));
            }
        }
    }

    /// Whether some configuration has too few intact voters to recover the others. Each disk was lost while a majority
    /// was intact, but a later configuration may have fewer voters, or name an incarnation that is gone.
    pub(super) fn has_lost_majority(&self) -> bool {
        let is_lost = |(voters, intact): &(Vec<NodeId>, Vec<NodeId>)| {
            self.without_flipped_bits(intact) < voters.len().div_ceil(2)
        };
        (self.operator.is_some() || self.options.uses_join())
            && self.shared.checks.borrow().intact_voters().iter().any(is_lost)
    }
}

fn draw_op(newest: &Configuration, machines: usize, rng: &mut Rng) -> MembersOp {
    let voters = newest.ids(MemberRole::Voter);
    match rng.u8(0..10) {
        0..=2 if newest.members.iter().any(Member::is_changing) => MembersOp::Cancel,
        3 => MembersOp::Prefer(voters.into_iter().filter(|_| rng.u8(0..3) == 0).collect()),
        4 | 5 => MembersOp::Leader(voters[rng.usize(0..voters.len())]),
        _ => draw_change(newest, machines, rng),
    }
}

/// Any voters, and any of the other machines as read replicas.
fn draw_change(newest: &Configuration, machines: usize, rng: &mut Rng) -> MembersOp {
    let mut nodes: Vec<NodeId> = (1..=machines as u16).map(NodeId).collect();
    rng.shuffle(&mut nodes);
    let voters = [1, 2, 3, 3, 3, 4, VOTERS_MAX][rng.usize(0..7)];
    let (mut add, mut remove) = (Vec::new(), Vec::new());
    for (place, node) in nodes.into_iter().enumerate() {
        let role = match place < voters {
            true => Some(MemberRole::Voter),
            false => (rng.u8(0..4) == 0).then_some(MemberRole::Learner),
        };
        let address = format!("{node}:7001");
        match role {
            _ if role == newest.member(node).map(|member| member.role) => {}
            Some(role) => add.push(NewMember { node, address, role }),
            None => remove.push(node),
        }
    }
    MembersOp::Change { add, remove }
}
