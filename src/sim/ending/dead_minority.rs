//! `change-needs-only-majority`: the last phase of a run changes the members while a minority of the voters is dead.
//!
//! The operator's changes during the faults need to finish only once all nodes are back. Here the largest possible
//! minority never returns, so every other voter is needed. In most runs, one of those has just lost its disk and
//! recovered.

use crate::cluster::Cluster;
use crate::faults::disk_loss;
use crate::node::clock::WALL_CLOCK_ERROR_MS;
use crate::node::sockets::address_of;
use crate::node::{SimNode, StopCause};
use crate::prng::Stream;
use crate::report::Violation;
use crate::world::World;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::machine::Machine;
use synod_paxos::{Configuration, Member, MemberRole, NodeId};
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{Frame, MembersOp, MembersRequest, Request, RequestOp, frame};

const RULE: &str = "change-needs-only-majority";
/// The fewest voters that survive the death of one.
const VOTERS_MIN: usize = 3;
/// The longest time that a recovery or a change may take.
const PATIENCE: Duration = Duration::from_secs(40);
/// The leader refuses a change until the voters have reported to it, so the request is repeated at this interval.
const REPEAT_EVERY: Duration = Duration::from_millis(100);
/// After this time, no leader uses an earlier reading of a wall clock.
const READINGS_EXPIRE: Duration = Duration::from_secs(2);

struct Phase<'a> {
    world: &'a mut World,
    rng: Rng,
    dead: Vec<NodeId>,
    /// The voter whose disk this phase has emptied.
    emptied: Option<NodeId>,
}

/// Runs the phase on the healthy cluster that the service phase has left.
pub(crate) fn check(world: &mut World) -> Result<(), Violation> {
    if world.cluster.nodes.len() < VOTERS_MIN {
        return Ok(());
    }
    world.cluster.log(|| "the phase with a dead minority begins".into());
    let rng = world.cluster.prng.stream(Stream::LivenessPhase, 1, 0);
    let mut phase = Phase { world, rng, dead: Vec::new(), emptied: None };
    match phase.run() {
        Err(violation) if violation.rule == RULE && phase.has_lost_another_log() => Ok(()),
        checked => phase.world.cluster.shared.checks.borrow().unless_ignored(checked),
    }
}

impl Phase<'_> {
    fn run(&mut self) -> Result<(), Violation> {
        self.correct_wall_clocks()?;
        self.replace_dead(VOTERS_MIN.saturating_sub(self.voters().len()))?;

        let mut voters = self.voters();
        self.rng.shuffle(&mut voters);
        let (minority, majority) = voters.split_at((voters.len() - 1) / 2);
        if self.rng.u8(..4) > 0 {
            self.lose_disk(majority[0])?;
        }

        for node in minority {
            let cause = if self.rng.bool() { StopCause::Killed } else { StopCause::PowerLost };
            self.world.cluster.end_process(place(*node), cause);
            self.dead.push(*node);
        }

        // The first new configuration keeps the dead voters. If a live one had to recover in it, too few could answer.
        self.change_preference(majority[0])?;
        self.replace_dead(minority.len())?;
        self.world.cluster.shared.counts.borrow_mut().mark("removes a dead minority");
        Ok(())
    }

    /// Corrects all wrong wall clocks but one. Every majority must include a right one, and two wrong ones may be a majority
    /// of the voters that remain.
    fn correct_wall_clocks(&mut self) -> Result<(), Violation> {
        let is_wrong = |node: &&mut SimNode| node.wall_clock_error_ms.unsigned_abs() > WALL_CLOCK_ERROR_MS;
        let corrected = Vec::from_iter(self.world.cluster.nodes.iter_mut().filter(is_wrong).skip(1));
        if corrected.is_empty() {
            return Ok(());
        }

        for node in corrected {
            node.wall_clock_error_ms = 0;
        }
        self.world.run_for(READINGS_EXPIRE)
    }

    /// Empties a voter's disk, and waits until it has recovered and met the others. In half of the runs, its power then fails
    /// at once.
    fn lose_disk(&mut self, node: NodeId) -> Result<(), Violation> {
        self.emptied = Some(node);
        self.world.cluster.stop_process(place(node), StopCause::PowerLost);
        disk_loss::lose(&mut self.world.cluster, place(node));
        // The disk is empty, and no old copy will be restored any more. So an unreadable block cannot come back.
        self.world.cluster.nodes[place(node)].has_lost_block = false;

        let deadline = self.world.cluster.now + PATIENCE;
        while !is_back(&self.world.cluster, node) {
            if self.world.cluster.now > deadline {
                return Err(self.timeout(&format!("the recovery of {node}")));
            }
            self.world.step()?;
        }

        if self.rng.bool() {
            self.world.cluster.stop_process(place(node), StopCause::PowerLost);
        }
        Ok(())
    }

    /// Makes `node` the preferred leader, or ends that preference.
    fn change_preference(&mut self, node: NodeId) -> Result<(), Violation> {
        let is_preferred = |members: &Configuration| members.member(node).is_some_and(|member| member.is_preferred);
        let was_preferred = is_preferred(&self.world.cluster.shared.checks.borrow().newest_configuration());
        let preferred = if was_preferred { Vec::new() } else { vec![node] };
        self.change(&MembersOp::Prefer(preferred), |members| is_preferred(members) != was_preferred)
    }

    /// Removes the dead voters, and adds `count` others, as far as there are machines.
    fn replace_dead(&mut self, count: usize) -> Result<(), Violation> {
        let voters = self.voters();
        let spares = self.world.cluster.nodes.iter().map(|node| node.id).filter(|node| !voters.contains(node));
        let new_voter = |node| NewMember { node, address: address_of(node), role: MemberRole::Voter };
        let add = Vec::from_iter(spares.take(count).map(new_voter));
        let remove = self.dead.clone();
        self.change(&MembersOp::Change { add: add.clone(), remove: remove.clone() }, |members| {
            add.iter().all(|new| members.member(new.node).is_some_and(Member::is_voter))
                && remove.iter().all(|node| members.member(*node).is_none())
        })
    }

    /// Requests a change until it is chosen, the new voters have chosen an entry, and all live ones vote.
    fn change(&mut self, op: &MembersOp, is_made: impl Fn(&Configuration) -> bool) -> Result<(), Violation> {
        let deadline = self.world.cluster.now + PATIENCE;
        while self.world.cluster.now <= deadline {
            let cluster = &mut self.world.cluster;
            let newest = cluster.shared.checks.borrow().newest_configuration();
            let mut live = newest.ids(MemberRole::Voter).into_iter().filter(|node| !self.dead.contains(node));
            let is_complete = cluster.shared.checks.borrow().is_change_complete();
            if is_made(&newest) && is_complete && live.all(|node| is_voting(cluster, node)) {
                return Ok(());
            }

            if let Some(leader) = cluster.leader()
                && !is_made(&newest)
            {
                let request = MembersRequest { config: newest.number, op: op.clone() };
                let request = Frame::Request(Request::without_session(RequestOp::Members(Box::new(request))));
                cluster.send_as_operator(leader, "the operator's request", frame::encode_to_bytes(&request, 1))?;
            }
            self.world.run_for(REPEAT_EVERY)?;
        }
        Err(self.timeout(&format!("the change {op:?}")))
    }

    fn voters(&self) -> Vec<NodeId> {
        self.world.cluster.shared.checks.borrow().newest_configuration().ids(MemberRole::Voter)
    }

    /// A block that became unreadable during the faults may lie in a spare file, and cost a second voter its log only
    /// now. No majority is left then.
    fn has_lost_another_log(&self) -> bool {
        let checks = self.world.cluster.shared.checks.borrow();
        let has_lost_log = |node: &SimNode| node.lost_offset.is_some() && checks.has_lost_state(node.id);
        let mut others = self.voters().into_iter().filter(|node| Some(*node) != self.emptied);
        others.any(|node| has_lost_log(&self.world.cluster.nodes[place(node)]))
    }

    fn timeout(&self, what: &str) -> Violation {
        let text = format!("{what} is not done after {PATIENCE:?}: {}", self.world.cluster.describe_nodes());
        Violation { rule: RULE, text }
    }
}

/// Whether a node votes in the newest configuration.
fn is_voting(cluster: &Cluster, node: NodeId) -> bool {
    let newest = cluster.shared.checks.borrow().newest_configuration().number;
    let replica = cluster.nodes[place(node)].machine().map(Machine::replica);
    replica.is_some_and(|replica| replica.is_voting() && replica.membership().number == newest)
}

/// Whether an emptied voter votes again, and whoever leads would name its new incarnation. A recovery alone is not enough,
/// because with four or more voters it needs no answer from the leader.
fn is_back(cluster: &Cluster, node: NodeId) -> bool {
    is_voting(cluster, node) && cluster.shared.checks.borrow().is_known_to_all_voters(node)
}

fn place(node: NodeId) -> usize {
    usize::from(node.0) - 1
}
