//! Which component takes the request of a client or a peer, or why it is refused at once.

use crate::machine::admission::availability::Availability;
use crate::machine::clients::{Caller, Requester, reply};
use crate::machine::io::Directive;
use crate::machine::leadership::Cause;
use crate::machine::machine::Machine;
use crate::machine::{members, requests, upgrade};
use synod_paxos::message::HeartbeatId;
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, NodeId, Slot};
use synod_proto::kv::Author;
use synod_proto::wire::{MembersOp, MembersRequest, Outcome, Request, RequestOp, Served};

/// A request that a peer has forwarded under its relay number. The fields are those of `Input::Forward`.
pub(super) struct Forwarded {
    pub(super) from: NodeId,
    pub(super) relay: u64,
    pub(super) request: Request,
    pub(super) heartbeat: Option<HeartbeatId>,
    pub(super) users_slot: Slot,
}

impl Machine {
    /// Handles a request that a peer forwards.
    pub(super) fn on_forward(
        &mut self,
        now: Time,
        forwarded: Forwarded,
        author: Author,
        directives: &mut Vec<Directive>,
    ) {
        let Forwarded { from: node, relay, request, heartbeat, users_slot } = forwarded;
        // This node's gateway tells the machine who may revoke which lease, so it must have the newest users too.
        let users_slot = users_slot.min(self.config.gateway_users_slot());
        self.leadership.complaints.on_forward(node, &request.op);
        let requester = Requester::Peer { node, relay };
        let Machine { consensus, state, clients, .. } = self;

        consensus.on_frame(node, true, state, directives);
        match requests::take_forwarded(now, node, request, heartbeat, state, consensus, clients) {
            Ok(request) => self.on_request(now, requester, request, author, users_slot, directives),
            Err(outcome) => reply(requester, outcome, &consensus.agreement(), directives),
        }
    }

    /// Hands a request, from a client or forwarded by a peer, to the component that serves it. The users of
    /// `users_slot` have admitted it.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        requester: Requester,
        mut request: Request,
        author: Author,
        users_slot: Slot,
        directives: &mut Vec<Directive>,
    ) {
        let mut agreement = self.consensus.agreement();
        let is_ending = self.is_ending();
        let availability = Availability::of(&self.consensus, &self.state, is_ending);

        // These requests skip the general check below: they need none, or have their own.
        match request.op {
            RequestOp::Nodes => {
                return reply(requester, Outcome::Done(Served::Nodes(self.node_list(now))), &agreement, directives);
            }
            RequestOp::ReplyPart { offset } => {
                return reply(requester, self.clients.reply_part(now, requester, offset), &agreement, directives);
            }
            // A watch needs no check of its users: the gateway has closed its connection if they have lost a right.
            RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => {
                let is_gapless = self.settings.rules.watch_without_gaps;
                return requests::on_watch(
                    now,
                    requester,
                    request,
                    is_gapless,
                    &availability,
                    &mut self.watches,
                    directives,
                );
            }
            RequestOp::Init(_) => {
                let Machine { init, state, consensus, .. } = self;
                if let Some(outcome) = init.on_request(now, requester, request, is_ending, state, consensus) {
                    reply(requester, outcome, &consensus.agreement(), directives);
                }
                return;
            }
            _ => {}
        }

        if let Err(refusal) = self.prepare_request(now, &mut request, users_slot, &availability) {
            return reply(requester, refusal, &agreement, directives);
        }

        match &request.op {
            RequestOp::FinishUpgrade if agreement.role.keeps_clients() => {
                self.finish_upgrade(now, requester, self.clients.deadline_of(now, &request), directives);
            }
            RequestOp::Members(asked) if members::is_answered_here(asked, &agreement) => {
                self.on_members(now, requester, asked, self.clients.deadline_of(now, &request), directives);
            }
            RequestOp::ClusterConfig(asked)
                if let Some(replacement) = &asked.replacement
                    && agreement.role.keeps_clients() =>
            {
                let deadline = self.clients.deadline_of(now, &request);
                if let Err(outcome) = self.replace_config(now, requester, replacement, asked.voter, deadline) {
                    reply(requester, outcome, &self.consensus.agreement(), directives);
                }
            }
            op => {
                let is_stale = op.is_stale_read();
                agreement.heartbeat = self.consensus.time.last_heartbeat();
                self.clients.on_request(now, Caller { requester, author }, request, &agreement, directives);
                if is_stale {
                    self.read_path().answer_stale(now, directives);
                }
            }
        }
    }

    /// Checks that this node serves `request`, and turns a relative time in it into a date.
    #[inline]
    fn prepare_request(
        &self,
        now: Time,
        request: &mut Request,
        users_slot: Slot,
        availability: &Availability<'_>,
    ) -> Result<(), Outcome> {
        requests::check(request, availability, self.upgrade_view())?;
        if self.config.outdates(users_slot) {
            return Err(self.config.refuse_outdated(now));
        }
        requests::resolve_date(request, &self.state, &self.consensus)
    }

    /// Handles `synod finish-upgrade`. The requester gets its reply once the version of this build is in force.
    fn finish_upgrade(&mut self, now: Time, requester: Requester, deadline: Time, directives: &mut Vec<Directive>) {
        let begun = self.upgrade_view().requested_version().and_then(|version| {
            if let Some(version) = version {
                upgrade::propose(now, version, &self.state, &mut self.consensus, &mut self.clients.writes);
            }
            self.clients.await_change(now, EntryKind::Version, requester, deadline)
        });
        if let Err(outcome) = begun {
            reply(requester, outcome, &self.consensus.agreement(), directives);
        }
    }

    /// Handles a request about the members. The requester gets its reply at once, or when its entry is applied, or when
    /// leadership is handed over.
    fn on_members(
        &mut self,
        now: Time,
        requester: Requester,
        request: &MembersRequest,
        deadline: Time,
        directives: &mut Vec<Directive>,
    ) {
        if let Err(outcome) = self.begin_members(now, requester, request, deadline) {
            reply(requester, outcome, &self.consensus.agreement(), directives);
        }

        let earlier = directives.len();
        self.after_step(now, directives);
        self.clients.split_long_replies(now, &mut directives[earlier..]);
    }

    /// Begins the transfer of leadership or the change of members. The error is the reply, if it is known at once.
    pub(super) fn begin_members(
        &mut self,
        now: Time,
        requester: Requester,
        request: &MembersRequest,
        deadline: Time,
    ) -> Result<(), Outcome> {
        let planner = self.member_planner(now);
        if let MembersOp::Leader(to) = request.op {
            let cause = Cause::Request(requester, planner.outcome());
            planner.check_transfer(to)?;
            self.leadership.hand_over_to(now, to, cause);
            return Ok(());
        }

        let entry = planner.decide_change(request)?;
        members::propose(now, entry, &mut self.consensus, &mut self.clients.writes);
        self.clients.await_change(now, EntryKind::Config, requester, deadline)
    }
}
