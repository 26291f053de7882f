//! The replica as an acceptor: promises, votes and refusals, and the failure and restart of the acceptor.
//! Invariant:
//! * `last-record-is-chosen`: Once a node knows a slot to be chosen, the slot's last record in its log holds that entry.
//!
//! A vote for a slot that is known to be chosen writes no entry. The acceptor syncs its promise and its watermark, and
//! answers ACCEPTED. Every later promise reports the slot as chosen, which has the same effect as the vote
//! (`sync-before-promise`). If the proposed entry differs from the chosen one, the acceptor does not vote, because its
//! record would break the invariant above.
//!
//! An acceptor accepts nothing more than 65,536 slots beyond its chosen prefix (`slot_out_of_reach_is_refused`).
//! Otherwise one message with a slot near 2^62 would make the next leader fill every slot up to it.
//!
//! An acceptor forgets a slot as soon as its own learner can send it to others, without waiting for peers to learn it.
//! This keeps promises short.

use super::slow_disk::VoteLag;
use super::{AcceptorState, DiskClaim, Proposer, Replica, Thresholds};
use crate::acceptor::{Acceptor, Change};
use crate::message::{AcceptedEntry, Promise};
use crate::outbox::{Note, Outbox, Output, PeerFault, Write};
use crate::time::Time;
use crate::{Ballot, Entry, LogTime, Message, NodeId, Slot};

impl Replica {
    /// Phase 1b: promises `ballot` and reports this node's votes from `from_slot` on, or refuses if a higher ballot is
    /// promised.
    pub(super) fn on_prepare(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        attempt: u32,
        from_slot: Slot,
        out: &mut Outbox,
    ) {
        self.observe(ballot);
        if !self.votes() || ballot.node != from {
            return; // a failed acceptor does not answer, and only its owner may prepare a ballot
        }
        if self.is_blocked_by_lease(ballot, out) {
            return; // the holder of the lease may still serve reads, so no other node may lead yet
        }

        if ballot > self.promised() {
            // The election timeout grows if silence keeps causing new ballots.
            self.election.timeout.on_ballot(now);
        }
        if !self.promise(ballot, out) {
            let promised = self.promised();
            return out.send(from, Message::Nack { ballot, promised });
        }
        self.yield_to(now, ballot, out);

        // The promise is sent after its sync. Otherwise this node could crash, forget it, and accept a lower ballot
        // (`sync-before-promise`).
        for promise in self.promise_parts(ballot, attempt, from_slot) {
            let message = Message::Promise(promise);
            if self.config.rules.sync_before_promise {
                self.run_after_sync(DiskClaim::Send { to: from, message }, out);
            } else {
                out.send(from, message);
            }
        }
    }

    /// Promises `ballot`, and writes the promise if it is new. False if a higher ballot is promised.
    pub(super) fn promise(&mut self, ballot: Ballot, out: &mut Outbox) -> bool {
        match self.acceptor_mut().map(|acceptor| acceptor.prepare(ballot)) {
            Some(Ok(Change::New)) => out.write(Write::Promised(ballot)),
            Some(Ok(Change::Known)) => {}
            Some(Err(_)) | None => return false,
        }
        true
    }

    /// A higher ballot is promised: a leader or candidate below it steps down, and a follower waits for the new leader.
    fn yield_to(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
        match &self.proposer {
            Proposer::Leader(leader) if leader.phase2.ballot < ballot => {
                self.step_down(now, format!("{} prepares {ballot}", ballot.node), out);
            }
            Proposer::Candidate { phase1, .. } if phase1.ballot < ballot => {
                self.lose_election(now, format!("{} prepares {ballot}", ballot.node), out);
            }
            // This node's pre-vote may still be under way, but another node is about to lead.
            Proposer::PreCandidate(_) => {
                self.proposer = Proposer::Follower;
                self.election.wait_for_leader(now);
            }
            Proposer::Follower => self.election.wait_for_leader(now),
            Proposer::Leader(_) | Proposer::Candidate { .. } => {}
        }
    }

    /// A promise of this acceptor, split into parts that each fit one message. All parts are built at once, so that
    /// they describe one moment (`promise-is-one-moment`).
    pub(super) fn promise_parts(&self, ballot: Ballot, attempt: u32, from_slot: Slot) -> Vec<Promise> {
        assert!(self.acceptor().is_some(), "promise-lists-votes: a failed acceptor promises {ballot}");
        assert!(
            self.promised() == ballot,
            "promise-survives-restart: promises {ballot}, has stored {}",
            self.promised()
        );

        let empty_part = |first: Slot| Promise {
            ballot,
            attempt,
            first,
            last: first.prev(),
            is_last: false,
            chosen_upto: self.learner.chosen_upto(),
            log_time: self.known_log_time(),
            voter: self.voter(),
            accepted: Vec::new(),
        };

        // Votes in the chosen prefix are forgotten. `chosen_upto` tells the proposer not to propose there.
        let first_reported = from_slot.max(self.learner.chosen_upto().next());

        let mut parts = Vec::new();
        let mut part = empty_part(from_slot);
        let mut bytes = 0;
        for reported in self.reported_from(first_reported) {
            // An entry above the limit gets a part of its own.
            let is_full = bytes > 0 && bytes + reported.entry.body.len() > self.config.part_bytes;
            if is_full {
                let next = empty_part(part.last.next());
                parts.push(std::mem::replace(&mut part, next));
                bytes = 0;
            }
            bytes += reported.entry.body.len();
            part.last = reported.slot;
            part.accepted.push(reported);
        }

        part.is_last = true;
        parts.push(part);
        parts
    }

    /// The entries that a promise lists, in slot order (`promise-lists-votes`): votes, and chosen entries after a gap,
    /// marked as chosen.
    pub fn reported_from(&self, from: Slot) -> Vec<AcceptedEntry> {
        let votes = self.acceptor().into_iter().flat_map(|acceptor| acceptor.votes_from(from));
        let mut reported: std::collections::BTreeMap<Slot, AcceptedEntry> = votes
            .map(|(slot, vote)| {
                let entry = vote.entry.clone();
                (slot, AcceptedEntry { slot, ballot: vote.ballot, chosen: false, entry })
            })
            .collect();

        for (slot, entry) in self.learner.chosen_after_gap(from) {
            let ballot = reported.get(&slot).map_or(Ballot::ZERO, |vote| vote.ballot);
            reported.insert(slot, AcceptedEntry { slot, ballot, chosen: true, entry: entry.clone() });
        }
        reported.into_values().collect()
    }

    /// The highest log time of any entry that this node has applied or accepted.
    fn known_log_time(&self) -> LogTime {
        self.learner.log_time().max(self.acceptor().map_or(LogTime(0), Acceptor::log_time))
    }

    /// Phase 2b: votes for `entry` unless a higher ballot is promised, and learns from the watermark that every ACCEPT
    /// carries.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message, in its order")]
    pub(super) fn on_accept(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        slot: Slot,
        chosen_upto: Slot,
        entry: &Entry,
        out: &mut Outbox,
    ) {
        self.observe(ballot);
        if ballot.node != from {
            return; // only the owner of a ballot may propose at it
        }
        if self.contradicts(ballot, slot, entry) {
            return self.refuse(from, PeerFault::TwoEntries { ballot, slot }, out);
        }
        if self.keeps_first_vote(slot, entry) {
            // This happens only in the playground, with ballots turned off.
            return out.send(from, Message::Nack { ballot, promised: self.promised() });
        }

        if !self.on_leader_contact(now, ballot, out) {
            return;
        }

        // A vote can confirm the leader's round, so it must also grant a lease (`lease-binds-quorum`).
        if self.votes() && self.accept(ballot, slot, entry, out) {
            self.grant(ballot, out);
            self.send_accepted(from, ballot, slot, out);
        }

        // The watermark is true whether or not this node has voted.
        self.on_watermark(now, from, ballot, chosen_upto, out);
    }

    /// Whether another entry was accepted for `slot` at this ballot (`one-entry-per-ballot`). If this node accepted the
    /// second one, two entries could reach a quorum at one ballot. If it stopped, a broken leader could stop every
    /// correct node.
    fn contradicts(&self, ballot: Ballot, slot: Slot, entry: &Entry) -> bool {
        let vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        vote.is_some_and(|vote| vote.ballot == ballot && vote.entry != *entry)
    }

    /// Whether the acceptor refuses `entry` because it has voted for another one. This happens only in the playground
    /// with ballots turned off, where an acceptor cannot know which of two entries is newer.
    fn keeps_first_vote(&self, slot: Slot, entry: &Entry) -> bool {
        !self.switches.ballots
            && self.acceptor().and_then(|acceptor| acceptor.vote(slot)).is_some_and(|vote| vote.entry != *entry)
    }

    /// Accepts `entry`, and writes the vote if it is new. False: this node does not vote for it.
    pub(super) fn accept(&mut self, ballot: Ballot, slot: Slot, entry: &Entry, out: &mut Outbox) -> bool {
        self.assert_may_vote(slot);

        // The ACCEPT of an old leader may arrive after another entry was chosen. A vote would break
        // `last-record-is-chosen`.
        if self.learner.knows(slot) && self.learner.entry(slot).is_some_and(|chosen| chosen != entry) {
            return false;
        }
        if slot <= self.learner.chosen_upto() {
            // The slot is chosen, and every promise says so. Only the promise and the watermark must be durable.
            self.record_chosen_upto(out);
            return self.promise(ballot, out);
        }
        // This happens only in the playground, with ballots turned off.
        if self.keeps_first_vote(slot, entry) {
            return false;
        }

        // A node that is far behind, or holds too many votes, must catch up first.
        let Thresholds { ahead_slots, ahead_bytes, .. } = self.thresholds;
        let is_full = |acceptor: &Acceptor| !acceptor.has_room_within(slot, ahead_slots, ahead_bytes);
        if !self.is_in_reach(slot) || self.acceptor().is_some_and(is_full) {
            return false;
        }

        // A repeated ACCEPT needs no more disk space. A new one that does not fit is dropped like a lost message.
        let vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let is_held = vote.is_some_and(|vote| vote.ballot == ballot);
        if !is_held && !self.space.take(entry) {
            return false;
        }

        match self.acceptor_mut().map(|acceptor| acceptor.accept(ballot, slot, entry)) {
            Some(Ok(Change::New)) => {
                out.write(Write::Accepted { slot, ballot, entry: entry.clone() });
                self.wrote_acceptance = true;
                true
            }
            Some(Ok(Change::Known)) => true,
            Some(Err(_)) | None => false,
        }
    }

    fn assert_may_vote(&self, slot: Slot) {
        assert!(self.may_vote, "nonvoter-stays-silent: a vote in slot {slot} without founded, intact state");
        assert!(self.recovery.is_none(), "recover-before-votes: a vote in slot {slot} during a recovery");
        assert!(self.named.is_some(), "learner-never-counts: a learner votes in slot {slot}");
        assert!(!self.lacks_recovery(), "vote-if-named-or-recovered: {} votes in slot {slot}", self.incarnations.own());
        assert!(!self.digests.is_diverged(), "diverged-node-stops: a vote in slot {slot} with a wrong state");
    }

    /// Sends ACCEPTED after the sync.
    fn send_accepted(&mut self, to: NodeId, ballot: Ballot, slot: Slot, out: &mut Outbox) {
        let promised = self.promised();
        assert!(
            promised == ballot,
            "never-accept-below-promise: slot {slot} accepted at {ballot}, promised {promised}"
        );

        let voter = self.voter();
        let message = Message::Accepted { ballot, first: slot, last: slot, voter };
        self.run_after_sync(DiskClaim::Send { to, message }, out);
    }

    /// The acceptor fails and loses its memory. The proposer and the learner continue.
    pub fn fail_acceptor(&mut self, out: &mut Outbox) {
        if matches!(self.acceptor, AcceptorState::Down) {
            return;
        }

        self.acceptor = AcceptorState::Down;
        // The claims of the failed acceptor are never sent. Used ballots belong to the proposer.
        self.claims.retain(|claim| matches!(claim, DiskClaim::BallotUsed { .. } | DiskClaim::Recovered));
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.lag = VoteLag::default();
        }
        out.note(Note::AcceptorFailed);
    }

    /// The failed acceptor restarts and reads its promises and votes again from the disk.
    pub fn restart_acceptor(&mut self, out: &mut Outbox) {
        if matches!(self.acceptor, AcceptorState::Down) {
            self.acceptor = AcceptorState::Rereading(Acceptor::default());
            out.push(Output::Reread { restart: true });
        }
    }

    /// Restores a slice of the records of a restarted acceptor. `more` means that another slice follows. After the last
    /// one, the acceptor is up again.
    pub fn on_reread(&mut self, writes: impl IntoIterator<Item = Write>, more: bool, out: &mut Outbox) {
        let AcceptorState::Rereading(acceptor) = &mut self.acceptor else {
            return;
        };

        let chosen_upto = self.learner.chosen_upto();
        for write in writes {
            match write {
                Write::Promised(ballot) if self.config.rules.promise_survives_restart => {
                    acceptor.recover_promised(ballot);
                }
                Write::Accepted { slot, ballot, entry } if slot > chosen_upto => {
                    acceptor.recover_accepted(slot, ballot, entry);
                }
                // This slot is already chosen, so the vote is not needed. Accepting it also promised its ballot, and
                // that must be restored.
                Write::Accepted { ballot, .. } => acceptor.recover_promised(ballot),
                Write::Copied { slot, ballot, entry } if slot > chosen_upto => {
                    acceptor.copy(slot, ballot, &entry);
                }
                Write::Promised(_)
                | Write::Used(_)
                | Write::Learned { .. }
                | Write::Copied { .. }
                | Write::ChosenUpto(_)
                | Write::Recovered { .. } => {}
            }
        }

        if more {
            // Ask for the next slice.
            return out.push(Output::Reread { restart: false });
        }

        let AcceptorState::Rereading(acceptor) = std::mem::replace(&mut self.acceptor, AcceptorState::Down) else {
            return;
        };
        out.note(Note::AcceptorRestarted { promised: acceptor.promised(), accepted: acceptor.len() as u64 });
        self.acceptor = AcceptorState::Up(acceptor);
        self.grants.restart(); // the acceptor no longer knows which leases it granted (`wait-for-leases`)
        self.forget_chosen();
    }
}
