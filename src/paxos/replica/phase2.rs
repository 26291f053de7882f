//! Phase 2: the leader proposes an entry for a slot, and a quorum of acceptors chooses it.
//!
//! This is phase 2 of Lamport, "Paxos Made Simple", section 2.2. The leader has run phase 1 for all slots at once, so
//! each entry costs one round trip. A slot is *open* from its proposal until it is chosen, and many can be open at once.
//!
//! | step | who | what | function |
//! |---|---|---|---|
//! | 2a | leader | gives the entry a slot, and sends ACCEPT | `propose`, `send_accept` |
//! | 2b | acceptor | refuses a lower ballot, or votes and answers ACCEPTED | `on_accept`, `Acceptor::accept` |
//! | | leader | waits for the votes of a quorum, and learns the entry | `on_accepted`, `add_votes` |
//!
//! The header of `phase1` explains the terms that both phases use. Functions named `track_…` are bookkeeping for
//! timers, leases and monitoring. You can skip them.
//!
//! Not here: the size of a quorum (`membership`), lost messages (`resend`), a NACK's arrival (`step_down`), and how
//! followers learn (`catch_up`).

use super::{DiskClaim, Proposer, Replica};
use crate::acceptor::{Change, Refused};
use crate::outbox::{Outbox, Write};
use crate::time::Time;
use crate::{Ballot, Entry, Message, NodeId, Slot, Voter};

// Phase 2a: the leader sends ACCEPT.
impl Replica {
    /// Proposes `entry` for the next free slot. `None` if this node does not lead. Unlike with
    /// [`Replica::begin_write`], the caller limits the number of open slots.
    pub fn propose(&mut self, now: Time, entry: Entry, out: &mut Outbox) -> Option<Slot> {
        let Proposer::Leader(leader) = &self.proposer else {
            return None;
        };

        // No promise has reported this slot, so the leader is free to propose any entry.
        let slot = leader.phase2.next_slot;
        self.open_slot(now, slot, entry);
        self.send_proposals(now, out);
        Some(slot)
    }

    /// Makes `entry` the only proposal for `slot` at this ballot (`one-entry-per-ballot`).
    pub(super) fn open_slot(&mut self, now: Time, slot: Slot, entry: Entry) {
        assert!(!self.learner.knows(slot), "never-propose-over-chosen: slot {slot} proposed, and known as chosen");
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.phase2.open(slot, entry, now);
        }
    }

    /// Sends ACCEPT for the open slots that have had none yet. A slot that must wait is sent by a later call.
    pub(super) fn send_proposals(&mut self, now: Time, out: &mut Outbox) {
        // The log itself can change the voters, so the leader knows them only for the next α slots, as in section 3 of
        // the paper. It sends no ACCEPT beyond them, so the current voters decide every slot that it sends
        // (`alpha-window`).
        let window_end = self.window_end();
        let bytes_max = self.bytes_in_flight_max();

        while let Proposer::Leader(leader) = &mut self.proposer {
            if let Some((slot, entry)) = leader.phase2.next_to_send(window_end, bytes_max, now) {
                self.send_accept(now, slot, entry, out);
                continue;
            }

            // Nothing more can be sent. Only if the voters are about to change, no-ops use up their last slots.
            if !self.hasten_change_of_members(now) {
                return;
            }
        }
    }

    /// Sends ACCEPT for a slot to the other voters, and accepts the entry here too. The message does not wait for this
    /// node's sync, because it claims nothing about this node's disk. So all disks work at the same time.
    fn send_accept(&mut self, now: Time, slot: Slot, entry: Entry, out: &mut Outbox) {
        assert!(slot <= self.window_end(), "alpha-window: ACCEPT for slot {slot}, window up to {}", self.window_end());
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let ballot = leader.phase2.ballot;
        let needs_heartbeat = leader.track_proposal(now, slot, &entry, &self.config);

        let message = self.accept_message(ballot, slot, entry.clone());
        for node in self.others() {
            if self.is_spared(node) {
                continue; // this voter is far behind, and fetches the entry once it is chosen
            }
            out.send(node, message.clone());
            if needs_heartbeat {
                self.send_heartbeat_to(now, node, out); // keeps the leader in touch during a long transfer
            }
        }

        self.accept_own(ballot, slot, &entry, out);
    }

    /// Every ACCEPT also carries the end of the leader's chosen prefix, which is called its *watermark*.
    pub(super) fn accept_message(&self, ballot: Ballot, slot: Slot, entry: Entry) -> Message {
        let config = self.config.membership.number;
        Message::Accept { ballot, config, slot, chosen_upto: self.learner.chosen_upto(), entry }
    }
}

// Phase 2b: an acceptor answers with ACCEPTED or NACK.
impl Replica {
    /// Votes for `entry`, or refuses if a higher ballot is promised.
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
        if !self.check_accept(from, ballot, slot, entry, out) {
            return; // no correct peer sends this
        }

        // Refuse a ballot below the promised one. The leader of the higher ballot relies on the votes that this node
        // has reported to it, so none may be added at a lower ballot. `Acceptor::accept` enforces the same rule, also
        // for the leader's own vote. This test is the one that answers.
        if ballot < self.promised() {
            return self.send_nack(ballot, out);
        }

        // A node that follows or campaigns for a higher ballot ignores the message. Safety does not need that.
        if !self.follow_leader(now, ballot, out) {
            return;
        }

        if self.is_voting() && self.accept(ballot, slot, entry, out) {
            self.grant_lease(ballot, out); // a vote confirms the leader, so it grants a read lease (`lease-binds-quorum`)
            self.send_accepted(from, ballot, slot, out);
        }

        // The watermark says which slots are chosen, but names no entries. So this node takes its vote there as chosen
        // only if it is at the sender's ballot, and fetches the other entries (`compare-ballots`).
        self.on_watermark(now, from, ballot, chosen_upto, out);
    }

    /// Asks the acceptor to accept `entry`, and writes the vote if it is new. Returns whether this node may answer
    /// ACCEPTED. Not answering is always safe, because it has the effect of a lost message.
    pub(super) fn accept(&mut self, ballot: Ballot, slot: Slot, entry: &Entry, out: &mut Outbox) -> bool {
        self.assert_may_vote(slot);

        // The ACCEPT of an old leader may arrive after another entry was chosen. This node does not vote for it, so
        // that the slot's last record in its log remains the chosen entry (`last-record-is-chosen`).
        if self.learner.knows(slot) && self.learner.entry(slot).is_some_and(|chosen| chosen != entry) {
            return false;
        }
        if slot <= self.learner.chosen_upto() {
            return self.accept_in_chosen_prefix(ballot, out);
        }
        if !self.admit_vote(ballot, slot, entry) {
            return false; // this node is too far behind, or has no space for the entry
        }
        let Some(acceptor) = self.acceptor_mut() else {
            return false;
        };

        match acceptor.accept(ballot, slot, entry) {
            Ok(Change::New) => self.write_entry(Write::Accepted { slot, ballot, entry: entry.clone() }, out),
            Ok(Change::Known) => {}
            Err(Refused { .. }) => return false,
        }
        true
    }

    /// Accepts a proposal for a slot that this node already knows as chosen. A new leader may not know that, and may
    /// need this answer for its quorum.
    ///
    /// No vote is stored. Every later promise reports the slot as chosen, which stops other proposals as the vote would.
    /// So only the end of the prefix and the ballot must be durable.
    ///
    /// The chosen entry may have left memory, so that the proposal was not compared with it. That is safe. A different
    /// entry can only be proposed at a ballot below the one that chose, and it cannot get a quorum there. If it could,
    /// phase 1 of the higher ballot would have found and adopted it.
    fn accept_in_chosen_prefix(&mut self, ballot: Ballot, out: &mut Outbox) -> bool {
        self.record_chosen_upto(out);
        self.promise(ballot, out)
    }

    /// ACCEPTED waits for the sync. If it left earlier, this node could crash and forget a vote that has helped to
    /// choose the entry, and the next leader might not find that entry. The invariant `sync-before-promise`
    /// covers every message that claims something about the disk.
    fn send_accepted(&mut self, to: NodeId, ballot: Ballot, slot: Slot, out: &mut Outbox) {
        let promised = self.promised();
        assert!(
            promised == ballot,
            "never-accept-below-promise: slot {slot} accepted at {ballot}, promised {promised}"
        );

        // Votes for consecutive slots that one sync covers are merged into one message, from `first` to `last`.
        let message = Message::Accepted { ballot, first: slot, last: slot, voter: self.voter() };
        self.run_after_sync(DiskClaim::Send { to, message }, out);
    }

    /// The leader's acceptor votes like any other, without a message. A quorum of others can choose the entry without it.
    pub(super) fn accept_own(&mut self, ballot: Ballot, slot: Slot, entry: &Entry, out: &mut Outbox) {
        if !self.is_voting() || !self.accept(ballot, slot, entry, out) {
            return;
        }
        self.track_own_accept(slot);

        // The leader's own vote waits for the sync, too (`sync-before-own-vote`).
        let vote = DiskClaim::OwnVote { ballot, slot };
        if self.config.rules.sync_before_own_vote {
            self.run_after_sync(vote, out); // continues in `on_own_vote`
        } else {
            self.run_without_sync(vote);
        }
    }
}

// The leader collects the votes of a quorum.
impl Replica {
    /// Handles a peer's ACCEPTED for the slots from `first` to `last`.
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
        // A vote does not count if its sender has lost its disk since.
        let counts = self.counts_as_voter(from, voter);
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return; // a vote at another ballot may be for another entry
        };

        // A vote can only be for a slot that was proposed.
        let last = last.min(leader.phase2.next_slot.prev());

        self.track_peer_vote(now, from, last, counts);
        if counts {
            self.add_votes(now, from, first, last, out);
        }
    }

    /// The leader's own vote for `slot` is on disk.
    pub(super) fn on_own_vote(&mut self, now: Time, ballot: Ballot, slot: Slot, out: &mut Outbox) {
        let Some(leader) = self.proposer.leader_of(ballot) else {
            return; // this node has given up the ballot during the sync
        };

        leader.track_own_vote(now, slot, self.paused_until, &self.config);
        if self.is_voting() {
            self.add_votes(now, self.config.node, slot, slot, out);
        }
    }

    /// Counts the votes of `from` for the slots from `first` to `last`, and learns the entries that reach a quorum.
    fn add_votes(&mut self, now: Time, from: NodeId, first: Slot, last: Slot, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let members = &self.config.membership;

        // An entry is chosen once a quorum, which is any majority of the voters, has accepted it at this ballot
        // (`chosen-needs-quorum`). A slot keeps the set of its voters, so a duplicated message counts once. `suffice`
        // is the test behind the `is_quorum` of phase 1.
        let slots = leader.phase2.open_in(first, last);
        let mut chosen = Vec::new();
        for &slot in &slots {
            let voter_count = leader.phase2.add_vote(members, slot, from);
            let has_quorum = members.suffice(voter_count);
            if has_quorum {
                let (entry, quorum) = leader.phase2.close(members, slot);
                leader.followers.on_chosen(members, quorum);
                chosen.push((slot, entry));
            }
        }
        self.track_progress(now, from, &slots, chosen.len());

        for (slot, entry) in chosen {
            if !self.learn_chosen(slot, &entry, out) {
                // Without the entry on disk, this node could not send it to others. The next leader will find it in
                // phase 1, because a quorum has accepted it.
                return self.step_down(now, "its disk has no room for what is chosen".into(), out);
            }
        }

        // The acceptor can now forget its votes in the chosen prefix. The followers learn of the entries from the
        // watermark of the next ACCEPT or heartbeat.
        self.after_learning(now, out);
    }

    /// Gives a chosen entry to the learner, which hands out entries in slot order to be applied. False if the disk has
    /// no space for it. Nothing has changed then.
    pub(super) fn learn_chosen(&mut self, slot: Slot, entry: &Entry, out: &mut Outbox) -> bool {
        // Usually the record of this node's own vote holds the entry. Otherwise it needs a record of its own.
        let own_vote = self.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let is_written = own_vote.is_some_and(|vote| vote.entry == *entry);
        let needs_space = !is_written && !self.learner.knows(slot);
        if needs_space && !self.space.take(entry) {
            return false;
        }

        let is_new = self.learner.learn(slot, entry);
        if is_new && !is_written {
            self.write_entry(Write::Learned { slot, entry: entry.clone() }, out);
        }
        true
    }
}
