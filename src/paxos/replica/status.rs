//! Questions about a replica's state, for status output, checkers and the server's own decisions.

use super::{AcceptorState, Proposer, Replica};
use crate::acceptor::Acceptor;
use crate::election::Election;
use crate::learner::Learner;
use crate::time::Time;
use crate::{Ballot, Membership};
use std::time::Duration;

impl Replica {
    /// The acceptor, unless it is down.
    pub fn acceptor(&self) -> Option<&Acceptor> {
        match &self.acceptor {
            AcceptorState::Up(acceptor) => Some(acceptor),
            AcceptorState::Down | AcceptorState::Rereading(_) => None,
        }
    }

    /// The learner.
    pub fn learner(&self) -> &Learner {
        &self.learner
    }

    /// The state of elections.
    pub fn election(&self) -> &Election {
        &self.election
    }

    /// The members of the current configuration.
    pub fn membership(&self) -> &Membership {
        &self.config.membership
    }

    /// The highest ballot that this node's acceptor has promised; zero while the acceptor is down.
    pub fn promised(&self) -> Ballot {
        self.acceptor().map_or(Ballot::ZERO, Acceptor::promised)
    }

    /// The highest ballot that this node has used.
    pub fn used(&self) -> Ballot {
        self.used
    }

    /// The highest ballot seen in any message.
    pub fn highest_seen(&self) -> Ballot {
        self.highest_seen
    }

    /// Whether entries are chosen and not applied.
    pub fn has_to_apply(&self) -> bool {
        self.learner.has_to_apply()
    }

    /// The clock that heartbeats echo, in milliseconds. It includes suspensions.
    pub fn clock_ms(&self, now: Time) -> u64 {
        self.suspends.with_suspends(now).0 / 1_000_000
    }

    /// The highest possible age of the applied state. `None`: unknown.
    pub fn age(&self, now: Time) -> Option<Duration> {
        match &self.proposer {
            // Once a leader has applied all that phase 1 reported, its state is as recent as its last confirmed round.
            Proposer::Leader(leader) if self.learner.applied() >= leader.phase2.recovery_upto => {
                let begun = leader.rounds.confirmed_begun();
                begun.map(|begun| self.suspends.age(now, begun))
            }
            _ => self.freshness.age(self.suspends.with_suspends(now), self.learner.applied()),
        }
    }

    /// Asserts the invariants that are visible in the state of the three roles.
    pub fn check(&self) {
        self.learner.check();

        let chosen = self.learner.chosen_upto();
        let recorded = self.recorded_upto;
        assert!(chosen >= recorded, "watermarks-never-fall: chosen up to {chosen}, and the log says {recorded}");

        if let Proposer::Leader(leader) = &self.proposer {
            let ballot = leader.phase2.ballot;
            assert!(ballot <= self.used, "use-ballots-once: leads at {ballot}, used only {}", self.used);
        }

        if cfg!(debug_assertions)
            && let Some(acceptor) = self.acceptor()
        {
            acceptor.check();
        }
    }
}
