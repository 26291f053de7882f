//! Read leases: what this node's acceptor grants, and what its leader holds ([`crate::read_lease`]).

use super::leader::Leader;
use super::{Proposer, Replica};
use crate::outbox::{Note, Outbox};
use crate::read_lease::{self, BlockingReadLease, Grants};
use crate::time::{Boottime, Time};
use crate::{Ballot, Message, NodeId};
use std::time::Duration;

/// The lease of a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeldReadLease {
    /// The confirmed round that gave the lease. Only a later round extends it.
    round: u64,
    /// When it ends.
    until: Boottime,
    /// Whether it was released, because the leader is about to leave its ballot.
    is_released: bool,
    /// Whether it was reported in the log.
    is_told: bool,
}

impl Replica {
    /// Sets the length of all leases of this cluster, which was fixed at founding. Zero: there are none.
    pub fn set_read_lease_length(&mut self, length: Duration) {
        self.grants.set_length(length);
    }

    /// A reading of the clock that counts suspension, taken after all input of this turn. Returns whether the machine was
    /// suspended since the last one.
    pub fn tick_clock(&mut self, now: Time, clock: Boottime) -> bool {
        self.grants.tick(clock);
        let was_suspended = self.suspends.read(now, clock);
        if was_suspended {
            self.distrust_clock();
        }
        was_suspended
    }

    /// After a suspension the clock may be off by more than leases allow, so nothing measured across it counts. The
    /// leader needs a new round, and its acceptor is bound for a full length again.
    fn distrust_clock(&mut self) {
        self.grants.restart();
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.held.round = leader.rounds.last();
            leader.held.until = Boottime::default();
        }
    }

    /// The leases that this node's acceptor has granted.
    pub fn grants(&self) -> &Grants {
        &self.grants
    }

    /// The time left on this leader's read lease. `Some` means that, when the clock was last read, no other leader
    /// could have had an entry chosen that this one does not know of.
    pub fn lease_left(&self) -> Option<Duration> {
        self.config.read_lease_ppm?; // without a bound on clock drift, this node does not read by a lease
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };
        let clock = self.grants.clock()?;

        let held = &leader.held;
        let is_valid = clock < held.until && !held.is_released && self.may_confirm_reads();
        if !is_valid {
            return None;
        }
        Some(held.until.since(clock))
    }

    /// Extends the read lease if a new round has been confirmed. The lease counts from the start of that round, because
    /// every acceptor granted it later than that (`lease-from-sending`).
    pub(super) fn renew_lease(&mut self) {
        let (Some(ppm), Proposer::Leader(leader)) = (self.config.read_lease_ppm, &mut self.proposer) else {
            return;
        };
        let round = leader.rounds.confirmed();
        if round <= leader.held.round || self.grants.length().is_zero() {
            return;
        }

        // The second branch is the mistake of counting from now. It runs only if the rule is broken on purpose.
        let from = if self.config.rules.lease_from_sending {
            leader.rounds.confirmed_clock()
        } else {
            self.grants.clock()
        };
        leader.held.round = round;
        if let Some(from) = from {
            assert!(
                Some(from) <= self.grants.clock(),
                "lease-from-sending: round {round} began in the future, at {from:?}"
            );
            leader.held.until = from + read_lease::term(self.grants.length(), ppm);
        }
    }

    /// This node's acceptor confirms the leader of `ballot`, and so grants it a lease.
    pub(super) fn grant_lease(&mut self, ballot: Ballot, out: &mut Outbox) {
        if self.grants.grant(ballot) {
            let length = self.grants.length();
            out.note(Note::Grants { ballot, length });
        }
    }

    /// Whether this acceptor must ignore a PREPARE of `ballot` because of a lease (`lease-binds-acceptor`,
    /// `wait-for-leases`).
    pub(super) fn is_blocked_by_lease(&mut self, ballot: Ballot, out: &mut Outbox) -> bool {
        let Some(BlockingReadLease { holder, left }) = self.grants.blocking(ballot.node) else {
            return false;
        };

        // A candidate repeats its PREPARE, but each ballot is logged only once.
        if self.blocked_ballot != ballot {
            self.blocked_ballot = ballot;
            out.note(Note::BoundByLease { ballot, holder, left });
        }
        true
    }

    /// How long a read lease still prevents this node's acceptor from promising a ballot of its own node. `None`: no
    /// lease does.
    pub(super) fn own_lease_left(&self) -> Option<Duration> {
        self.grants.blocking(self.config.node).map(|bound| bound.left)
    }

    /// This leader stops reading by its lease, and other nodes need not wait for it.
    pub(super) fn release_lease(&mut self, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let Leader { held, phase2, .. } = &mut **leader;
        let was_released = std::mem::replace(&mut held.is_released, true);
        if was_released || self.grants.length().is_zero() {
            return;
        }

        let ballot = phase2.ballot;
        self.grants.release(ballot);
        let others: Vec<NodeId> = self.others().collect();
        for node in others {
            out.send(node, Message::Release { ballot });
        }
    }

    /// Reports when a leader begins to read by its lease, and when the lease ends before its ballot.
    pub(super) fn note_lease_changes(&mut self, out: &mut Outbox) {
        let left = self.lease_left();
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        if leader.held.is_told == left.is_some() {
            return;
        }

        leader.held.is_told = left.is_some();
        let ballot = leader.phase2.ballot;
        out.note(match left {
            Some(left) => Note::HoldsLease { ballot, left },
            None => Note::LeaseRanOut { ballot },
        });
    }
}
