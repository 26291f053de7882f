//! The duel, an injected fault in which a node keeps starting phase 1. Two such nodes show that competing proposers
//! stop progress, and never corrupt the log.

use super::{Proposer, Replica};
use crate::outbox::{Note, Outbox};
use crate::time::Time;

impl Replica {
    /// Begins or ends a duel, an injected fault in which this node keeps campaigning. The count of lost elections is
    /// reset, so that losses during the duel do not lengthen the backoff afterwards.
    pub fn set_duel(&mut self, now: Time, is_on: bool, out: &mut Outbox) {
        if is_on == self.duel_at.is_some() {
            return;
        }

        self.duel_at = is_on.then_some(now);
        self.election.forget_tries();
        out.note(Note::Duels { is_on });

        self.duel_ended_at = (!is_on).then_some(now);
        self.note_end_of_duel(now, out);
    }

    /// Logs the first wait with which the loser of a duel lets its rival finish.
    pub(super) fn note_end_of_duel(&mut self, now: Time, out: &mut Outbox) {
        if !matches!(self.proposer, Proposer::Follower) {
            return;
        }

        let has_just_ended = self.duel_ended_at.take().is_some_and(|at| now.since(at) < self.election.timeout());
        if has_just_ended {
            out.note(Note::BacksOff { wait: self.election.deadline().since(now) });
        }
    }

    /// In a duel, this node starts phase 1 whenever it is neither leader nor candidate. It skips the pre-vote, and
    /// ignores a healthy leader. That is safe, because no safety rule depends on pre-votes.
    pub(super) fn tick_duel(&mut self, now: Time, out: &mut Outbox) {
        if self.duel_at.is_none_or(|at| at > now) {
            return;
        }
        self.duel_at = Some(now + self.election.duel_pause());

        let keeps_clients = match &self.proposer {
            Proposer::Follower | Proposer::PreCandidate(_) => false,
            // A peer has refused this leader, so the rival already has a higher ballot.
            Proposer::Leader(leader) if leader.challenge.is_some() => true,
            Proposer::Leader(_) | Proposer::Candidate { .. } => return,
        };

        if self.is_voting() && !self.is_installing() {
            self.campaign(now, keeps_clients, out);
        }
    }
}
