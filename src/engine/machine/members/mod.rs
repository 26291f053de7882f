//! A leader's decisions about members: it answers requests, promotes learners that have caught up, and hands leadership
//! over.
//!
//! Everything that a change still has to do is in the configuration, as target roles. So any leader continues it, and
//! nothing depends on the client that asked for it.
//!
//! * `plan`: the members after a request. `fitness`: whether the nodes are ready for it.
//! * `addresses`: where the members are.
//!
//! Not here: what every node does when the configuration changes (`reconfiguration`), and the state of a transfer
//! (`leadership`).

mod addresses;
mod fitness;
mod plan;

use super::admission::availability::not_yet;
use super::agreement::Agreement;
use super::clients::{Requester, reply};
use super::io::Directive;
use super::leadership::{Cause, Transfer};
use super::machine::Machine;
use super::refusals::{not_done, refuse, refuse_for};
use fitness::Fitness;
use plan::Refusal;
use std::time::Duration;
use synod_paxos::ballot::CONFIG_MAX;
use synod_paxos::time::Time;
use synod_paxos::{Configuration, EntryKind, Member, MemberRole, NodeId, Role};
use synod_proto::versions::Capability;
use synod_proto::wire::members::{MemberView, NewMember};
use synod_proto::wire::{Code, MembersOp, MembersRequest, MembersView, Outcome, RefusalCause, Served, body};

impl Machine {
    /// The newest chosen configuration, and the state of its members as far as this node knows.
    pub fn members_view(&self, now: Time) -> MembersView {
        let (config, members) = self.newest_members(now);
        let (fitness, voters) = (self.fitness(now), plan::voters(&members));
        let lacks_voter = |listed: Vec<NodeId>| !voters.iter().all(|voter| listed.contains(voter));
        let problem = |member: &Member| {
            (self.move_problem(now, member))
                .or_else(|| fitness.current_for(member.node, &voters).err())
                .or_else(|| self.address_problem(member))
        };
        let view = |member: &Member| MemberView {
            node: member.node,
            address: member.address.clone(),
            role: member.role,
            target: member.target,
            is_preferred: member.is_preferred,
            has_outdated_list: self.identity.listed_by(member.node).is_some_and(lacks_voter),
            lag: fitness.lag(member.node),
            problem: problem(member).unwrap_or_default(),
        };
        let is_changing = members.iter().any(Member::is_changing);
        // The first entry of a configuration is the barrier of its first leader.
        let has_begun = self.state.timeline().ballot.config() == config;
        MembersView {
            config,
            is_complete: has_begun && !is_changing,
            leader: self.replica.role().keeps_clients().then_some(self.settings.node),
            waits_for: match is_changing {
                true => fitness.obstacles_to_targets(&members).join("; "),
                false => String::new(),
            },
            members: members.iter().map(view).collect(),
        }
    }

    /// The reply to a request that has succeeded.
    pub(super) fn members_outcome(&self, now: Time) -> Outcome {
        Outcome::Done(Served::Members(Box::new(self.members_view(now))))
    }

    /// The number and the members of the pending configuration, or else of the current one, at their present addresses.
    fn newest_members(&self, now: Time) -> (u64, Vec<Member>) {
        if let Some(newest) = self.state.configurations().iter().next_back() {
            return (newest.number, self.locate(now, &newest.members));
        }
        let founder = |node: &NodeId| Member::new(*node, self.founder_address(*node), MemberRole::Voter);
        let founders = Vec::from_iter(self.replica.membership().voters().iter().map(founder));
        (1, self.locate(now, &founders))
    }

    fn fitness(&self, now: Time) -> Fitness<'_> {
        Fitness { machine: self, now }
    }

    /// Whether this node answers the request itself. It lists the members without a leader too: that is when an operator
    /// needs them most. A leader of an older build does not know the request.
    pub(super) fn answers_members(&self, request: &MembersRequest, agreement: &Agreement<'_>) -> bool {
        let leader_version = agreement.reachable_leader().and_then(|leader| self.identity.links.version_of(leader));
        agreement.role.keeps_clients()
            || request.op == MembersOp::List && leader_version.is_none_or(|version| !Capability::Members.is_in(version))
    }

    /// Answers a request at once, or when its entry is applied, or when leadership is handed over.
    pub(super) fn on_members(
        &mut self,
        now: Time,
        requester: Requester,
        request: &MembersRequest,
        deadline: Time,
        directives: &mut Vec<Directive>,
    ) {
        let begun = match request.op {
            MembersOp::List => Err(self.members_outcome(now)),
            MembersOp::Leader(to) => self.begin_transfer(now, to, requester),
            _ => self
                .begin_change(now, request)
                .and_then(|()| self.clients.await_change(now, EntryKind::Config, requester, deadline)),
        };
        if let Err(outcome) = begun {
            reply(requester, outcome, &Agreement::of(&self.replica, &self.identity), directives);
        }
    }

    /// Whether this node leads, knows the newest configuration, and has neither a switch nor a transfer under way.
    fn is_settled(&self) -> bool {
        let is_switching =
            self.state.configurations().pending().is_some() || self.clients.writes.awaits(EntryKind::Config);
        self.is_sure_of_version() && !is_switching && !self.leadership.holds_writes() && self.shutdown.is_none()
    }

    fn check_settled(&self) -> Result<(), Outcome> {
        if !self.is_settled() || self.awaits_first_version() {
            return Err(not_yet(""));
        }
        if !self.state.has(Capability::Members) {
            let needs = Capability::Members.version();
            let detail = match self.upgrade_obstacle() {
                None => format!("this needs protocol version {needs}: run `synod finish-upgrade`"),
                Some(obstacle) => format!(
                    "this needs protocol version {needs} ({obstacle}): start all members with this build, a lost \
                     one under its id with an empty data directory, and run `synod finish-upgrade`"
                ),
            };
            return Err(refuse_for(RefusalCause::UpgradeUnfinished, detail));
        }
        Ok(())
    }

    /// Proposes the configuration that `request` asks for. `Err`: the outcome is known at once.
    fn begin_change(&mut self, now: Time, request: &MembersRequest) -> Result<(), Outcome> {
        self.check_settled()?;
        let (number, members) = self.newest_members(now);
        let planned = match &request.op {
            MembersOp::Change { add, remove } => plan::change(&members, add, remove),
            MembersOp::Prefer(nodes) => plan::prefer(&members, nodes),
            MembersOp::Cancel => Ok(plan::cancel(&members)),
            MembersOp::List | MembersOp::Leader(_) => Ok(members.clone()),
        };
        let is_done = planned.as_ref() == Ok(&members);
        // A change that was completed meanwhile also leaves nothing to cancel.
        if request.config != number && (!is_done || request.op == MembersOp::Cancel) {
            return Err(refused("the members have changed meanwhile: check `synod members`".into()));
        }
        let next = match planned {
            Ok(_) if is_done => return Err(self.members_outcome(now)),
            Ok(next) => next,
            Err(Refusal::Invalid(reason)) => return Err(refused(reason)),
            Err(Refusal::InProgress) => {
                let obstacles = self.fitness(now).obstacles_to_targets(&members);
                let state = obstacles.first().map_or("it is about to finish", String::as_str);
                return Err(refused(format!("a change is in progress ({state}): wait, or run `synod members cancel`")));
            }
        };
        if let MembersOp::Change { add, .. } = &request.op {
            add.iter().try_for_each(|new| self.check_place(new, &members)).map_err(refused)?;
        }
        self.fitness(now).check_change(&members, &next).map_err(refused)?;
        self.propose_members(now, number, next)
    }

    /// Refuses an address at which a running member is not. The id was probably meant for a new node.
    fn check_place(&self, NewMember { node, address, .. }: &NewMember, members: &[Member]) -> Result<(), String> {
        let member = members.iter().find(|member| member.node == *node);
        let (Some(member), Some(advertised)) = (member, self.advertised_by(*node)) else {
            return Ok(());
        };
        let listed = self.settings.addresses.get(node).map_or("", String::as_str);
        let place = self.identity.members.reached_at(*node).unwrap_or(&member.address);
        let known = [&*advertised, &member.address, listed, place];
        if known.iter().any(|known| known.eq_ignore_ascii_case(address)) {
            return Ok(());
        }
        Err(format!(
            "{node} is running at {place}, not at {address}: correct the id or the address. To move {node}, restart it \
             at the new address"
        ))
    }

    /// Proposes the configuration after `number`, with the newest incarnation of each voter.
    fn propose_members(&mut self, now: Time, number: u64, mut members: Vec<Member>) -> Result<(), Outcome> {
        if number == CONFIG_MAX {
            return Err(refused(format!(
                "all {CONFIG_MAX} configuration numbers are used: restore a backup into a new cluster"
            )));
        }
        for member in &mut members {
            member.incarnation = self.identity.incarnation_of(member.node).filter(|_| member.is_voter());
        }
        let are_named = members.iter().all(|member| member.incarnation.is_some() == member.is_voter());
        let (Role::Leader(ballot), true) = (self.replica.role(), are_named && self.replica.has_window()) else {
            return Err(not_yet(""));
        };
        let next = Configuration { number: number + 1, first: self.replica.first_slot_of_next(), members };
        let entry = body::config(ballot, &next);
        let slot = self.replica.propose(now, entry.clone(), &mut self.out);
        self.clients.writes.on_change_proposed(slot.expect("this node leads"), entry);
        Ok(())
    }

    /// The members that a leader proposes by itself now: the end of the change in progress, or new addresses.
    fn next_members(&self, now: Time) -> Option<Vec<Member>> {
        let current = self.state.configurations().current();
        if !current.is_some_and(|current| current.members.iter().any(Member::is_changing)) {
            return self.address_update(now);
        }
        let (_, members) = self.newest_members(now);
        let is_ready = self.fitness(now).obstacles_to_targets(&members).is_empty();
        is_ready.then(|| plan::finish(&members))
    }

    /// A leader completes the change in progress, stores addresses, and hands over to a preferred voter, once the nodes
    /// are ready for it.
    pub(super) fn pursue_targets(&mut self, now: Time) {
        if !self.is_settled() || !self.state.has(Capability::Members) {
            return;
        }
        if let Some(next) = self.next_members(now) {
            // If the window is full, the next report brings another try.
            let number = self.state.configurations().number();
            return self.propose_members(now, number, next).unwrap_or_default();
        }
        let Some(current) = self.state.configurations().current().cloned() else {
            return;
        };
        let members = &current.members;
        let is_preferred = current.member(self.settings.node).is_some_and(|own| own.is_preferred);
        let Some(wait) = self.leadership.for_preference.wait(now).filter(|_| !is_preferred) else {
            return;
        };
        let voters = self.replica.membership().voters();
        let mut preferred = members.iter().filter(|member| member.is_preferred);
        let fitness = self.fitness(now);
        let is_fit = |node| fitness.check_ready(node, voters, wait).is_ok() && !fitness.has_slow_disk(node);
        if let Some(to) = preferred.find(|member| is_fit(member.node)) {
            self.leadership.for_preference.on_attempt(now, wait);
            self.hold_writes_for(now, to.node, Cause::Preference);
        }
    }

    /// `slow-leader-hands-over`. A disk that hangs ignores the backoff: its node could stop all writes for minutes.
    pub(super) fn hand_over_if_slow(&mut self, now: Time) {
        let Some(slow) = self.replica.slow_leader(now).filter(|_| !self.leadership.holds_writes()) else {
            return;
        };
        match self.leadership.for_slow_disk.wait(now) {
            Some(wait) => self.leadership.for_slow_disk.on_attempt(now, wait),
            None if slow.hangs => {}
            None => return,
        }
        self.out.note(synod_paxos::Note::DiskTrails { by: slow.lag });
        self.hold_writes_for(now, slow.fastest, Cause::SlowDisk);
    }

    /// `Err`: the outcome is known at once.
    fn begin_transfer(&mut self, now: Time, to: NodeId, requester: Requester) -> Result<(), Outcome> {
        self.check_settled()?;
        if to == self.settings.node {
            return Err(self.members_outcome(now));
        }
        let (_, members) = self.newest_members(now);
        plan::check_voter(&members, to).map_err(refused)?;
        let mut preferred = members.iter().filter(|member| member.is_preferred).peekable();
        if preferred.peek().is_some() && !preferred.any(|member| member.node == to) {
            return Err(refused(format!("{to} is not preferred: run `synod members prefer` first")));
        }
        let ready = self.fitness(now).check_ready(to, &plan::voters(&members), Duration::ZERO);
        ready.map_err(|problem| refused(format!("{problem}, so it cannot lead now: check `synod members`")))?;
        self.hold_writes_for(now, to, Cause::Request(requester));
        Ok(())
    }

    fn hold_writes_for(&mut self, now: Time, to: NodeId, cause: Cause) {
        self.leadership.transfer =
            Some(Transfer { to, until: now + self.settings.election_timeout, announced: None, cause });
    }

    /// Hands over once everything proposed is applied, and the successor knows that it is chosen.
    pub(super) fn continue_transfer(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let Some(transfer) = &mut self.leadership.transfer else {
            return;
        };
        let Transfer { to, until, cause, .. } = *transfer;
        let applied = self.state.applied();
        let is_drained = self.replica.first_open() == applied.next();
        let peers = self.replica.peer_progress();
        let has_all = peers.iter().any(|(node, peer)| *node == to && peer.chosen_upto >= applied);
        let outcome = if !matches!(self.replica.role(), Role::Leader(_)) {
            not_done(Code::NotLeader)
        } else if is_drained && has_all || now >= until && matches!(cause, Cause::SlowDisk) {
            let outcome = self.members_outcome(now);
            self.replica.hand_over_to(now, to, &mut self.out);
            outcome
        } else if now >= until {
            refused(format!("{to} did not catch up within the election timeout: try again under less load"))
        } else {
            if is_drained && transfer.announced.replace(applied) != Some(applied) {
                self.replica.begin_round(now, &mut self.out);
            }
            return;
        };
        self.leadership.transfer = None;
        if let Cause::Request(requester) = cause {
            reply(requester, outcome, &Agreement::of(&self.replica, &self.identity), directives);
        }
    }
}

fn refused(reason: String) -> Outcome {
    refuse(Code::Refused, reason)
}
