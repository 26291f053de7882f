//! The path of reads: a leader confirms them and gives them a read index, and every node answers those whose index is
//! applied.
//!
//! Not here: the queue of reads and the answers themselves (`clients`), and rounds and leases (`paxos`).

use super::admission::availability::Availability;
use super::agreement::Agreement;
use super::clients::Clients;
use super::consensus::Consensus;
use super::io::{Directive, Settings};
use super::upgrade::Upgrade;
use crate::kv::State;
use synod_paxos::message::{Confirmation, ReadPositionId};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};

/// The reads of a node's clients, with the agreement that confirms them and the state that answers them.
pub(super) struct ReadPath<'a> {
    pub(super) settings: &'a Settings,
    pub(super) consensus: &'a mut Consensus,
    pub(super) state: &'a State,
    pub(super) clients: &'a mut Clients,
    /// Whether a shutdown has begun.
    pub(super) is_ending: bool,
}

impl ReadPath<'_> {
    /// Reads that arrived in this turn are confirmed by the lease if it holds now, after their arrival; otherwise by a
    /// round that begins now.
    pub(super) fn begin_round(&mut self, now: Time) {
        if !self.may_serve_reads() || !self.clients.reads.needs_round() {
            return;
        }

        let by_lease = self.consensus.replica.lease_left().is_some();
        let round = if by_lease {
            Some(self.consensus.replica.confirmed_round())
        } else {
            self.consensus.replica.begin_read_round(now, &mut self.consensus.out)
        };
        let Some(round) = round else { return };
        self.clients.reads.begin_round(round, self.read_index(), by_lease);
    }

    /// A peer asks for a read index. Only a leader that serves clients answers.
    /// It needs no round if the sender's confirmation completes a quorum.
    pub(super) fn on_index_request(&mut self, from: NodeId, ask: ReadPositionId, confirmation: Option<Confirmation>) {
        let is_served = self.consensus.replica.role().keeps_clients()
            && self.availability().write_refusal(self.clients.check_queues(0).is_ok()).is_none();
        if !is_served || !self.consensus.replica.membership().is_member(from) {
            return;
        }

        let is_confirmed = self.may_serve_reads()
            && confirmation.is_some_and(|confirmation| self.consensus.replica.is_confirmed_by(from, &confirmation));
        let index = is_confirmed.then(|| self.read_index());
        self.clients.reads.on_read_index_request(from, ask, index);
    }

    /// At the end of a turn, a node that does not lead asks for a read index.
    pub(super) fn request_index(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let Consensus { replica, identity, out, .. } = &mut *self.consensus;
        let agreement = Agreement::of(replica, identity);
        self.clients.request_read_index(now, &agreement, || replica.confirmation(), out, directives);
    }

    /// Answers the reads whose index is applied.
    #[inline]
    pub(super) fn answer(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if !self.clients.has_reads() {
            return;
        }

        let agreement = Agreement::of(&self.consensus.replica, &self.consensus.identity);
        let time = &self.consensus.time;
        let state = self.state;
        let clocks = || (time.read_clock(state), time.estimate(now, state));
        let Clients { reads, runner, .. } = &mut *self.clients;
        reads.answer(&agreement, state, runner, clocks, &mut self.consensus.out, directives);

        self.answer_stale(now, directives);
    }

    /// Answers the stale reads whose slot is applied.
    pub(super) fn answer_stale(&mut self, now: Time, directives: &mut Vec<Directive>) {
        if !self.clients.reads.has_stale() {
            return;
        }

        let agreement = Agreement::of(&self.consensus.replica, &self.consensus.identity);
        match self.availability().check_own_data() {
            Ok(()) => {
                let log_time = self.consensus.time.estimate(now, self.state);
                let age = || self.consensus.replica.age(now);
                self.clients.reads.answer_stale(age, log_time, &agreement, self.state, directives);
            }
            Err(refusal) => self.clients.reads.refuse_stale(&refusal, &agreement, directives),
        }
    }

    /// `recover-before-reads`: at a new leader, reads wait for its barrier. They also wait for a version that the
    /// cluster takes by itself (`serve-from-the-floor`).
    fn may_serve_reads(&self) -> bool {
        let is_past_barrier = self.consensus.time.is_serving(self.state);
        if !is_past_barrier && self.settings.rules.recover_before_reads {
            return false;
        }
        !Upgrade::of(self.settings, self.consensus, self.state, &self.clients.writes).awaits_first_version()
    }

    /// The read index for reads that arrive now: the slot that must be applied before they are answered.
    fn read_index(&self) -> Slot {
        let index = self.consensus.replica.learner().chosen_upto().max(self.consensus.time.last_old_write());
        let applied = self.state.applied();
        assert!(
            index >= applied || !self.settings.rules.apply_without_holes,
            "reads-see-done-writes: read index {index}, and slot {applied} is applied"
        );
        index
    }

    fn availability(&self) -> Availability<'_> {
        Availability::of(self.consensus, self.state, self.is_ending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;
    use synod_proto::wire::{Outcome, Request, RequestOp};

    /// Lets the reads take all steps that they can, and returns the outcomes.
    fn serve(parts: &mut Parts, begins_round: bool) -> Vec<Outcome> {
        let Parts { settings, consensus, state, clients, directives, now, .. } = parts;
        let mut path = ReadPath { settings, consensus, state, clients, is_ending: false };
        if begins_round {
            path.begin_round(*now);
        }
        path.answer(*now, directives);
        parts.outcomes()
    }

    fn get() -> Request {
        Request::without_session(RequestOp::Get { key: "k".into() })
    }

    #[test]
    fn a_read_waits_for_a_round_and_for_all_that_was_chosen_before_it() {
        let mut parts = Parts::leading();
        parts.choose(synod_proto::wire::body::noop(parts.state.log_time()));
        parts.queue(get());
        assert!(serve(&mut parts, false).is_empty() && serve(&mut parts, true).is_empty());
        parts.apply();
        assert!(matches!(serve(&mut parts, false)[..], [Outcome::Done(_)]));
    }

    #[test]
    fn a_read_waits_for_the_first_version_of_a_new_cluster() {
        let mut parts = Parts::of(1);
        parts.lead();
        parts.queue(get());
        assert!(serve(&mut parts, true).is_empty());
        parts.settings.version = parts.state.version(); // no newer version is left to wait for
        assert!(matches!(serve(&mut parts, true)[..], [Outcome::Done(_)]));
    }
}
