//! A leader's decisions about members: it answers requests, and promotes learners that have caught up.
//!
//! Everything that a change still has to do is in the configuration, as target roles. So any leader continues it, and
//! nothing depends on the client that asked for it. Invariant:
//! * `change-needs-only-majority`: A change succeeds while a minority of the voters stays dead, also after another voter
//!   has lost its disk, recovered and met the leader. For that, each configuration names the newest incarnation of each
//!   voter that the leader knows. Any newer one must recover again after the switch.
//!
//! * `plan`: the members after a request. `checks`: whether the nodes are ready for it.
//! * `addresses`: where the members are.
//!
//! Not here: what every node does when the configuration changes (`consensus`), and hand-overs (`leadership`).

mod addresses;
mod checks;
mod plan;

use super::admission::availability::not_yet;
use super::agreement::Agreement;
use super::clients::Writes;
use super::consensus::Consensus;
use super::health::evidence::Evidence;
use super::health::fitness::Fitness;
use super::refusals::refuse;
use super::upgrade::Upgrade;
use crate::kv::State;
use addresses::Addresses;
use plan::Refusal;
use std::time::Duration;
use synod_paxos::ballot::CONFIG_MAX;
use synod_paxos::time::Time;
use synod_paxos::{Configuration, Entry, Member, NodeId, Role};
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::members::MemberView;
use synod_proto::wire::{Code, MembersOp, MembersRequest, MembersView, Outcome, Served, body};

/// How long a leaving member stays. That is twice the time in which the Redis front drains.
const LEAVE_TIME: Duration = Duration::from_secs(3);

/// Decides about the members, and changes nothing itself.
#[derive(Debug)]
pub struct Planner<'a> {
    pub(super) consensus: &'a Consensus,
    pub(super) state: &'a State,
    pub(super) evidence: Evidence<'a>,
    pub(super) upgrade: Upgrade<'a>,
    /// Whether a proposed configuration, a transfer or a shutdown is under way.
    pub(super) is_occupied: bool,
}

impl Planner<'_> {
    /// The newest chosen configuration, and the state of its members as far as this node knows.
    pub fn view(&self) -> MembersView {
        let addresses = self.addresses();
        let (config, members) = addresses.newest_members();
        let fitness = self.fitness();
        let voters = plan::voters(&members);

        let lacks_voter = |listed: Vec<NodeId>| !voters.iter().all(|voter| listed.contains(voter));
        let problem = |member: &Member| {
            (addresses.move_problem(member))
                .or_else(|| fitness.current_for(member.node, &voters).err())
                .or_else(|| fitness.guess_problem(member))
                .or_else(|| addresses.address_problem(member))
        };
        let view = |member: &Member| MemberView {
            node: member.node,
            address: member.address.clone(),
            role: member.role,
            target: member.target,
            is_preferred: member.is_preferred,
            has_outdated_list: self.consensus.identity.listed_by(member.node).is_some_and(lacks_voter),
            lag: fitness.lag(member.node),
            problem: problem(member).unwrap_or_default(),
        };

        let is_changing = members.iter().any(Member::is_changing);
        // The first entry of a configuration is the barrier of its first leader.
        let has_begun = self.state.timeline().ballot.config() == config;
        MembersView {
            config,
            is_complete: has_begun && !is_changing,
            leader: self.consensus.replica.role().keeps_clients().then_some(self.consensus.node),
            waits_for: if is_changing {
                checks::obstacles_to_targets(&fitness, &members).join("; ")
            } else {
                String::new()
            },
            members: members.iter().map(view).collect(),
        }
    }

    /// Whether `node` is to become a voter, and has caught up.
    pub fn awaits_promotion(&self, node: NodeId) -> bool {
        let (_, members) = self.addresses().newest_members();
        members.iter().any(|member| member.node == node && plan::is_joining(member))
            && self.fitness().current_for(node, &plan::voters(&members)).is_ok()
    }

    /// Whether `node` is about to be removed, and must drain its clients now.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.state.configurations().current().is_some_and(|current| plan::is_leaving(&current.members, node))
    }

    /// The reply to a request that has succeeded.
    pub(super) fn outcome(&self) -> Outcome {
        Outcome::Done(Served::Members(Box::new(self.view())))
    }

    pub(super) fn is_preferred(&self, node: NodeId) -> bool {
        let member = self.state.configurations().current().and_then(|current| current.member(node));
        member.is_some_and(|member| member.is_preferred)
    }

    /// The configuration with which a leader completes the change in progress or stores addresses, once the nodes are ready.
    pub(super) fn pursue_targets(&self) -> Option<Entry> {
        if !self.is_steady() || self.state.version() < PROTOCOL_VERSION_MIN {
            return None;
        }
        // If the window is full, the next report brings another try.
        self.proposal(self.state.configurations().number(), self.next_members()?).ok()
    }

    /// Whether no change is under way, and `node` has been ready and prompt for `span`.
    pub(super) fn may_lead_after(&self, node: NodeId, span: Duration) -> bool {
        self.is_steady()
            && self.fitness().check_ready(node, self.consensus.replica.membership().voters(), span).is_ok()
            && self.evidence.delays.is_prompt_for(self.evidence.now, node, span)
    }

    fn fitness(&self) -> Fitness<'_> {
        Fitness { evidence: &self.evidence }
    }

    fn addresses(&self) -> Addresses<'_> {
        let Evidence { now, settings, identity, .. } = self.evidence;
        Addresses {
            now,
            settings,
            identity,
            configurations: self.state.configurations(),
            voters: self.consensus.replica.membership().voters(),
            switched_at: self.consensus.switched_at(),
        }
    }

    /// Whether `node` needs time for its Redis clients before it is removed.
    fn must_drain(&self, node: NodeId) -> bool {
        if self.is_leaving(node) {
            return self.evidence.now.since(self.consensus.switched_at()) < LEAVE_TIME;
        }
        self.fitness().lag(node).is_some() && !self.consensus.identity.links.redis_addresses_of(node).store.is_empty()
    }

    /// Whether this node leads, knows the newest configuration, and has neither a switch nor a transfer under way.
    fn is_steady(&self) -> bool {
        self.upgrade.is_sure_of_version() && self.state.configurations().pending().is_none() && !self.is_occupied
    }

    fn check_steady(&self) -> Result<(), Outcome> {
        if !self.is_steady() || self.upgrade.awaits_first_version() || self.state.version() < PROTOCOL_VERSION_MIN {
            return Err(not_yet(""));
        }
        Ok(())
    }

    /// The configuration that `request` asks for.
    ///
    /// # Errors
    /// The outcome, if it is known at once. That may be a success.
    pub(super) fn decide_change(&self, request: &MembersRequest) -> Result<Entry, Outcome> {
        if request.op == MembersOp::List {
            return Err(self.outcome());
        }
        self.check_steady()?;

        let (number, members) = self.addresses().newest_members();
        let planned = match &request.op {
            MembersOp::Change { add, remove } => plan::change(&members, add, remove)
                .map(|next| plan::keep_leaving(&members, next, |node| self.must_drain(node))),
            MembersOp::Prefer(nodes) => plan::prefer(&members, nodes),
            MembersOp::Cancel if members.iter().any(|member| self.is_leaving(member.node)) => {
                return Err(refused("it is too late to cancel the removal: add the node again".into()));
            }
            MembersOp::Cancel => Ok(plan::cancel(&members)),
            MembersOp::List | MembersOp::Leader(_) => Ok(members.clone()),
        };

        let is_done = planned.as_ref() == Ok(&members);
        // The request was made for another configuration. That is harmless only if what it asks for is done already.
        // A cancel is refused even then: it may find nothing to do only because the change was completed meanwhile.
        if request.config != number && (!is_done || request.op == MembersOp::Cancel) {
            return Err(refused("the members have changed meanwhile: check `synod members`".into()));
        }
        let next = match planned {
            Ok(_) if is_done => return Err(self.outcome()),
            Ok(next) => next,
            Err(Refusal::Invalid(reason)) => return Err(refused(reason)),
            Err(Refusal::InProgress) => {
                let obstacles = checks::obstacles_to_targets(&self.fitness(), &members);
                let state = obstacles.first().map_or("it is about to finish", String::as_str);
                return Err(refused(format!("a change is in progress ({state}): wait, or run `synod members cancel`")));
            }
        };

        if let MembersOp::Change { add, .. } = &request.op {
            for new in add {
                self.addresses().check_place(new, &members).map_err(refused)?;
            }
        }
        checks::check_change(&self.fitness(), &members, &next).map_err(refused)?;
        self.proposal(number, next)
    }

    /// The configuration after `number`, with the newest incarnation of each voter.
    fn proposal(&self, number: u64, mut members: Vec<Member>) -> Result<Entry, Outcome> {
        if number == CONFIG_MAX {
            return Err(refused(format!(
                "all {CONFIG_MAX} configuration numbers are used: restore a backup into a new cluster"
            )));
        }

        for member in &mut members {
            member.incarnation = if member.is_voter() {
                self.consensus.identity.incarnation_of(member.node)
            } else {
                None
            };
        }
        let are_named = members.iter().all(|member| member.incarnation.is_some() == member.is_voter());
        let Role::Leader(ballot) = self.consensus.replica.role() else {
            return Err(not_yet(""));
        };
        if !are_named || !self.consensus.replica.has_window() {
            return Err(not_yet(""));
        }

        let next = Configuration { number: number + 1, first: self.consensus.replica.first_slot_of_next(), members };
        Ok(body::config(ballot, &next))
    }

    /// The members that a leader proposes by itself now: the end of the change in progress, or new addresses.
    fn next_members(&self) -> Option<Vec<Member>> {
        let current = self.state.configurations().current();
        if !current.is_some_and(|current| current.members.iter().any(Member::is_changing)) {
            return self.addresses().update(&self.fitness());
        }
        let (_, members) = self.addresses().newest_members();
        let is_ready = checks::obstacles_to_targets(&self.fitness(), &members).is_empty();
        let next = plan::keep_leaving(&members, plan::finish(&members), |node| self.must_drain(node));
        (is_ready && next != members).then_some(next)
    }

    /// Whether an operator may make `to` the leader. If it already leads, the error is a success.
    pub(super) fn check_transfer(&self, to: NodeId) -> Result<(), Outcome> {
        self.check_steady()?;
        if to == self.consensus.node {
            return Err(self.outcome());
        }
        let (_, members) = self.addresses().newest_members();
        plan::check_voter(&members, to).map_err(refused)?;
        if !self.is_preferred(to) && members.iter().any(|member| member.is_preferred) {
            return Err(refused(format!("{to} is not preferred: run `synod members prefer` first")));
        }
        let ready = self.fitness().check_ready(to, &plan::voters(&members), Duration::ZERO);
        ready.map_err(|problem| refused(format!("{problem}, so it cannot lead now: check `synod members`")))
    }
}

/// Whether this node answers the request itself. It lists the members without a leader too: that is when an operator
/// needs them most.
pub(super) fn is_answered_here(request: &MembersRequest, agreement: &Agreement<'_>) -> bool {
    agreement.role.keeps_clients() || request.op == MembersOp::List && agreement.reachable_leader().is_none()
}

/// A leader proposes the configuration in `entry`.
pub(super) fn propose(now: Time, entry: Entry, consensus: &mut Consensus, writes: &mut Writes) {
    let slot = consensus.replica.propose(now, entry.clone(), &mut consensus.out);
    writes.on_change_proposed(slot.expect("this node leads"), entry);
}

fn refused(reason: String) -> Outcome {
    refuse(Code::Refused, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::admission::capacity::Capacity;
    use crate::machine::health::reports::{Reports, own_progress};
    use crate::machine::testing::{OWN, Parts};
    use synod_paxos::MemberRole;
    use synod_proto::wire::members::NewMember;

    fn decide(parts: &Parts, is_occupied: bool, config: u64, op: MembersOp) -> Result<Option<Entry>, Outcome> {
        let Parts { settings, consensus, state, clients, now, .. } = parts;
        let reports = Reports::new(settings);
        let evidence = Evidence {
            now: *now,
            settings,
            identity: &consensus.identity,
            replica: &consensus.replica,
            reports: &reports,
            delays: &crate::machine::PeerDelays::new(settings),
            own: own_progress(
                *now,
                consensus,
                state.applied(),
                synod_proto::wire::QuotaLimit::configured(u64::MAX),
                Duration::ZERO,
                false,
            ),
            started: *now,
            quota: Capacity::new(settings).limits(state, consensus, &reports).quota(),
            reserve_bytes: settings.disk_reserve,
        };
        let upgrade = Upgrade::of(settings, consensus, state, &clients.writes);
        let planner = Planner { consensus, state, evidence, upgrade, is_occupied };
        match op {
            MembersOp::Leader(to) => {
                planner.check_transfer(to)?;
                Ok(None)
            }
            op => planner.decide_change(&MembersRequest { config, op }).map(Some),
        }
    }

    fn add_voter() -> MembersOp {
        let add = vec![NewMember { node: NodeId(2), address: "b:7001".into(), role: MemberRole::Voter }];
        MembersOp::Change { add, remove: Vec::new() }
    }

    #[test]
    fn a_new_voter_is_proposed_as_a_learner() {
        let mut parts = Parts::leading();
        let decided = decide(&parts, false, 1, add_voter());
        let Ok(Some(entry)) = decided else { panic!("{decided:?}") };
        propose(parts.now, entry, &mut parts.consensus, &mut parts.clients.writes);
        parts.sync();
        parts.apply();
        let next = parts.state.configurations().iter().next_back().unwrap();
        let added = next.member(NodeId(2)).unwrap();
        assert_eq!((next.number, added.role, added.target), (2, MemberRole::Learner, Some(MemberRole::Voter)));
    }

    #[test]
    fn a_request_that_cannot_be_carried_out_now_has_its_outcome_at_once() {
        let parts = Parts::leading();
        let code = |decided| match decided {
            Err(Outcome::NotDone { code, .. }) => Some(code),
            Err(Outcome::Done(_)) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(code(decide(&parts, true, 1, add_voter())), Some(Code::Busy));
        assert_eq!(code(decide(&parts, false, 7, add_voter())), Some(Code::Refused), "it has seen other members");
        assert_eq!(code(decide(&parts, false, 1, MembersOp::Leader(NodeId(2)))), Some(Code::Refused));
        assert_eq!(code(decide(&parts, false, 1, MembersOp::Leader(OWN))), None);
        assert_eq!(code(decide(&parts, true, 0, MembersOp::List)), None);
    }
}
