//! Following the members of the cluster, so that a client outlives the nodes that it was configured with.

use super::{ClientMachine, Effect};
use crate::discovery::MemberList;
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, Outcome, Request, RequestOp, Served};

impl ClientMachine {
    /// A new client that also knows the members that `other` has learned.
    #[must_use]
    pub(crate) fn with_members_of(mut self, other: &ClientMachine) -> ClientMachine {
        self.links.inherit(&other.links);
        self
    }

    /// Learns the members that `other` knows.
    pub(crate) fn learn_from(&mut self, other: &ClientMachine) {
        self.links.learn(other.links.members().clone());
    }

    /// Makes the client refresh the member list with nearly every operation. This is for clients that are mostly idle,
    /// such as a lock holder between renewals: a removed node may be stopped before such a client gets a refusal from
    /// it, which would otherwise prompt the refresh.
    #[must_use]
    pub(crate) fn eager_for_members(mut self) -> ClientMachine {
        self.discovery.is_eager = true;
        self
    }

    /// Whether this client may ask `endpoint` for the member list.
    fn can_ask(&self, endpoint: usize) -> bool {
        let is_wanted = self.options.follow_leader && self.closing.is_none();
        is_wanted && self.links.is_up(endpoint)
    }

    pub(super) fn ask_for_members(&mut self, now: Time, endpoint: usize, effects: &mut Vec<Effect>) {
        if self.can_ask(endpoint) {
            effects.push(Effect::Send {
                endpoint,
                request_id: self.discovery.begin(endpoint, now),
                frame: Frame::Request(Request::without_session(RequestOp::Nodes)),
            });
        }
    }

    /// When the current endpoint is asked again. An idle client needs no timer: it asks with its next operation.
    pub(super) fn members_due(&self) -> Option<Time> {
        let is_active = !self.operations.is_empty() && self.links.up().is_some_and(|current| self.can_ask(current));
        if is_active { self.discovery.due() } else { None }
    }

    pub(super) fn refresh_members(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if let Some(current) = self.links.up()
            && self.members_due().is_some_and(|due| due <= now)
        {
            self.ask_for_members(now, current, effects);
        }
    }

    /// A node refuses with `shutting_down`. If it was removed, it knows who has taken its place.
    pub(super) fn ask_leaving_node(&mut self, now: Time, endpoint: usize, effects: &mut Vec<Effect>) {
        if !self.discovery.has_just_asked(endpoint, now) {
            self.ask_for_members(now, endpoint, effects);
        }
    }

    pub(super) fn on_members(&mut self, endpoint: usize, outcome: Outcome) {
        if let Outcome::Done(Served::Nodes(list)) = outcome {
            self.links.learn(MemberList::new(self.links.cluster_of(endpoint), list));
        }
    }
}
