//! Phase 2: ACCEPT and ACCEPTED, until an entry is chosen.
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

use super::disk_space::record_bytes;
use super::{Config, DiskClaim, Proposer, Replica, Thresholds};
use crate::acceptor::{Acceptor, Change};
use crate::outbox::{Outbox, PeerFault, Write};
use crate::time::Time;
use crate::{Ballot, Entry, Message, NodeId, Slot, Voter};

impl Replica {
    /// Proposes `entry` for the next free slot. `None` if this node does not lead. The caller limits the number of open
    /// slots.
    pub fn propose(&mut self, now: Time, entry: Entry, out: &mut Outbox) -> Option<Slot> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };

        let slot = leader.phase2.next_slot;
        self.open_slot(now, slot, entry);
        self.send_proposals(now, out);
        Some(slot)
    }

    /// Makes `entry` this ballot's proposal for `slot`. `send_proposals` sends it once the α window allows.
    pub(super) fn open_slot(&mut self, now: Time, slot: Slot, entry: Entry) {
        assert!(!self.learner.knows(slot), "never-propose-over-chosen: slot {slot} proposed, and known as chosen");
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.phase2.open(slot, entry, now);
        }
    }

    /// Sends the open slots that are now within the α window. If the configuration is about to end, the leader also
    /// fills its remaining slots with no-ops.
    pub(super) fn send_proposals(&mut self, now: Time, out: &mut Outbox) {
        let limit = self.window_end();
        // Limit the parts of a large batch that are in flight to half the backlog limit, so that no follower has to
        // drop one.
        let window_bytes = if self.is_backlogged() { 0 } else { self.config.backlog_bytes / 2 };

        while let Proposer::Leader(leader) = &mut self.proposer {
            if let Some((slot, entry)) = leader.phase2.next_to_send(limit, window_bytes, now) {
                self.send_accept(now, slot, entry, out);
            } else if self.last_slot.is_some_and(|last| leader.phase2.next_slot <= last) {
                let slot = leader.phase2.next_slot;
                leader.phase2.open(slot, (self.config.noop)(), now);
            } else {
                return;
            }
        }
    }

    /// Phase 2a: sends ACCEPT for a slot to the other voters, and accepts the entry here too. The message does not wait
    /// for this node's sync, so that all disks work at the same time.
    fn send_accept(&mut self, now: Time, slot: Slot, entry: Entry, out: &mut Outbox) {
        assert!(slot <= self.window_end(), "alpha-window: ACCEPT for slot {slot}, window up to {}", self.window_end());
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };

        let ballot = leader.phase2.ballot;
        leader.schedule.on_proposed(now);
        leader.rounds.propose(slot);
        leader.phase2.on_sent(slot, leader.rounds.last());
        leader.followers.on_proposed(record_bytes(&entry));
        let needs_heartbeat = leader.schedule.on_bytes_sent(entry.body.len(), self.config.part_bytes / 2);

        let message = self.accept_message(ballot, slot, entry.clone());
        for node in self.others() {
            if self.is_spared(node) {
                continue;
            }
            out.send(node, message.clone());
            if needs_heartbeat {
                // A vote needs a sync, but the answer to a heartbeat does not. So heartbeats between large entries let
                // the leader hear its followers during a long transfer (`progress-is-no-timeout`).
                self.send_heartbeat_to(now, node, out);
            }
        }
        self.accept_own(ballot, slot, &entry, out);
    }

    pub(super) fn accept_message(&self, ballot: Ballot, slot: Slot, entry: Entry) -> Message {
        let config = self.config.membership.number;
        Message::Accept { ballot, config, slot, chosen_upto: self.learner.chosen_upto(), entry }
    }

    /// The leader's acceptor votes like any other, after its sync (`sync-before-own-vote`). A quorum of others chooses the
    /// entry without it.
    pub(super) fn accept_own(&mut self, ballot: Ballot, slot: Slot, entry: &Entry, out: &mut Outbox) {
        if !self.votes() || !self.accept(ballot, slot, entry, out) {
            return;
        }

        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.lag.on_own_accept(slot);
        }

        // The vote counts once all records so far are synced. If the rule is broken on purpose, it waits for no record.
        let record = if self.config.rules.sync_before_own_vote { out.written() } else { 0 };
        self.claims.push(record, DiskClaim::OwnVote { ballot, slot });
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
        self.observe_ballot(ballot);
        if ballot.node != from {
            return; // only the owner of a ballot may propose at it
        }
        if self.contradicts(ballot, slot, entry) {
            return self.disconnect(from, PeerFault::TwoEntries { ballot, slot }, out);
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

    /// Phase 2b: a peer has accepted the slots from `first` to `last`. Only votes at the leader's ballot count.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message, in its order")]
    pub(super) fn on_accepted(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        first: Slot,
        last: Slot,
        voter: &Voter,
        out: &mut Outbox,
    ) {
        let counts = self.counts(from, voter);
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return;
        };

        // A vote can only be for a slot that was proposed.
        let last = last.min(leader.phase2.next_slot.prev());
        leader.lag.on_vote(now, &self.config.membership, from, last);
        if !counts {
            return;
        }

        leader.heard.hear(from, now);
        self.incarnations.note_vote(from, ballot, last);

        // A vote also confirms this leader, as the answer to a heartbeat does, and so may extend its read lease.
        leader.rounds.voted(&self.config.membership, from, last);
        self.renew_lease();

        self.add_votes(now, from, first, last, out);
    }

    /// This node's own vote is durable (`sync-before-promise`).
    pub(super) fn on_own_vote(&mut self, now: Time, ballot: Ballot, slot: Slot, out: &mut Outbox) {
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return;
        };

        let Config { membership, timing, .. } = &self.config;
        leader.lag.excuse_until(self.paused_until.min(now));
        leader.lag.on_own_vote(now, membership, slot, timing.heartbeat);
        if self.votes() {
            self.add_votes(now, self.config.node, slot, slot, out);
        }
    }

    /// Counts the votes of `from` for the slots from `first` to `last`, and learns the entries that reach a quorum.
    fn add_votes(&mut self, now: Time, from: NodeId, first: Slot, last: Slot, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };

        let open = leader.phase2.open_in(first, last);
        if from != self.config.node
            && let Some(last) = open.last()
        {
            // A peer's vote shows that its link is moving, which postpones the resending of later slots.
            leader.phase2.note_voted(*last, now);
        }

        let mut chosen = Vec::new();
        for slot in open {
            if let Some(entry) = leader.phase2.vote(&self.config.membership, slot, from) {
                chosen.push((slot, entry));
            }
        }

        // Followers learn of a chosen entry from the next proposal. If none comes soon, an early heartbeat tells them.
        if !chosen.is_empty() && self.has_early_heartbeats && self.config.membership.voters().len() > 1 {
            leader.schedule.on_chosen(now);
        }

        for (slot, entry) in chosen {
            // This node may not have voted, for example while its acceptor is down. The entry is then written now.
            if !self.learn_chosen(slot, &entry, out) {
                // Without the entry on disk, this node could not send it to others. The next leader will find it in
                // phase 1, because a quorum has accepted it.
                return self.step_down(now, "its disk has no room for what is chosen".into(), out);
            }
        }
        self.after_learning(now, out);
    }

    /// Learns a chosen entry, and writes it unless the record of this node's own vote holds it. False if the disk has no
    /// space for it. Nothing has changed then.
    pub(super) fn learn_chosen(&mut self, slot: Slot, entry: &Entry, out: &mut Outbox) -> bool {
        let own_vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let is_on_disk = own_vote.is_some_and(|vote| vote.entry == *entry);
        let needs_space = !is_on_disk && !self.learner.knows(slot);
        if needs_space && !self.space.take(entry) {
            return false;
        }

        let is_new = self.learner.learn(slot, entry);
        if is_new && !is_on_disk {
            out.write(Write::Learned { slot, entry: entry.clone() });
            self.wrote_acceptance = true;
        }
        true
    }
}
