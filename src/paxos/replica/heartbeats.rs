//! A leader's heartbeats, and their answers. Each heartbeat belongs to a round. Once a quorum has answered a round, the
//! leader knows that it still led when the round began, and may answer the reads that arrived before (`confirm-reads`).
//!
//! Not here: counting the answers (`rounds`), when a round is due (`round_schedule`), and what a follower does with a
//! heartbeat (`catch_up`).

use super::{PeerProgress, Proposer, Replica, Role};
use crate::message::{Confirmation, Heartbeat, HeartbeatAck};
use crate::outbox::Outbox;
use crate::time::Time;
use crate::{Message, NodeId, VoterSet};

impl Replica {
    /// Begins a round of confirmation with a heartbeat to all peers. Returns its number, or `None` if this node does
    /// not lead, or may confirm no read.
    pub fn begin_round(&mut self, now: Time, out: &mut Outbox) -> Option<u64> {
        self.begin_round_with(now, None, out)
    }

    /// As [`Replica::begin_round`], for reads. Their rounds may follow each other closely, and then most of them ask only
    /// a quorum. To the other peers this is the same as a lost heartbeat. A confirmed round alone does not make a
    /// read safe: [`Replica::begin_read`] has the whole rule.
    pub fn begin_read_round(&mut self, now: Time, out: &mut Outbox) -> Option<u64> {
        if !self.may_confirm_reads() {
            return None;
        }
        let Proposer::Leader(leader) = &mut self.proposer else {
            return None;
        };

        let has_open_slots = leader.phase2.open_size().0 > 0;
        let asked = leader.schedule.begin_read_round(now, &leader.rounds, has_open_slots);
        self.begin_round_with(now, asked, out)
    }

    /// Begins a round, and sends its heartbeat to the members in `asked`, or to all if that is `None`. Returns the new
    /// round's number, or `None` if this node does not lead or may confirm no reads.
    fn begin_round_with(&mut self, now: Time, asked: Option<VoterSet>, out: &mut Outbox) -> Option<u64> {
        let is_voting = self.is_voting();
        let clock = self.grants.clock();
        let may_confirm = self.may_confirm_reads();
        let Proposer::Leader(leader) = &mut self.proposer else {
            return None;
        };

        // If this leader may confirm no reads, it repeats the last round's number. That keeps the followers from
        // campaigning, but confirms no new read.
        let begun = may_confirm.then(|| leader.rounds.begin(now, clock));
        let round = leader.rounds.last();
        let ballot = leader.phase2.ballot;
        if asked.is_none() {
            leader.schedule.on_full_round(now, round);
            if let Some(begun) = begun {
                leader.followers.on_full_round(begun);
            }
        }

        // This node's acceptor answers the round like any other, and so grants a lease (`lease-binds-quorum`).
        if is_voting {
            leader.heard.hear(self.config.node, now);
            leader.rounds.answer(&self.config.membership, self.config.node, round);
            self.grant_lease(ballot, out);
            self.renew_lease(); // in a cluster of one, this answer is a quorum
        }

        let is_asked = |node: &NodeId| asked.is_none_or(|asked| self.config.membership.has(asked, *node));
        for node in self.other_members().into_iter().filter(is_asked) {
            self.send_heartbeat_to(now, node, out);
        }
        begun
    }

    /// Sends a heartbeat of the last round to `node`, if this node leads.
    pub(super) fn send_heartbeat_to(&self, now: Time, node: NodeId, out: &mut Outbox) {
        let Proposer::Leader(leader) = &self.proposer else {
            return;
        };

        // Until everything that phase 1 reported is chosen, the watermark may lack writes that the previous leader
        // acknowledged. The heartbeat then reports no confirmation, so that followers do not take their state as fresh.
        let is_recovered = self.learner.chosen_upto() >= leader.phase2.recovery_upto;
        let begun = if is_recovered { leader.rounds.confirmed_begun() } else { None };
        let confirmed = begun.map(|begun| now.since(begun).as_millis());

        let (applied, digest) = self.digests.newest();
        let (agreed, agreed_digest) = self.digests.agreed();
        let heartbeat = Heartbeat {
            ballot: leader.phase2.ballot,
            round: leader.rounds.last(),
            chosen_upto: self.learner.chosen_upto(),
            // Round up, so that state never looks younger than it is. `u32::MAX` means that no round is confirmed.
            confirmed_ms: confirmed.map_or(u32::MAX, |ms| u32::try_from(ms + 1).unwrap_or(u32::MAX)),
            echo_ms: leader.followers.clock_ms(node),
            applied,
            digest,
            agreed,
            agreed_digest,
            log_time: None,
        };
        out.send(node, Message::Heartbeat(heartbeat));
    }

    /// Handles a follower's answer to a heartbeat, which confirms that the follower has promised no higher ballot.
    pub(super) fn on_heartbeat_ack(&mut self, now: Time, from: NodeId, ack: HeartbeatAck, out: &mut Outbox) {
        if !self.counts_as_voter(from, &ack.voter) || self.role() != Role::Leader(ack.ballot) {
            return;
        }
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };

        leader.heard.hear(from, now);
        leader.rounds.answer(&self.config.membership, from, ack.round);
        leader.followers.on_ack(now, from, &ack);
        self.renew_lease();

        self.digests.on_peer_digest(from, ack.applied, ack.digest);

        // A follower may know slots as chosen that this leader misses.
        self.learner.observe(ack.chosen_upto.min(self.fetch_limit()));
        self.tick_catch_up(now, out);
    }

    /// The last round that a quorum confirmed at this ballot.
    pub fn confirmed_round(&self) -> u64 {
        match &self.proposer {
            Proposer::Leader(leader) => leader.rounds.confirmed(),
            _ => 0,
        }
    }

    /// The leader's ballot, if this node could answer its heartbeat now. A follower sends this with its request for a read
    /// index, which can save the leader a round.
    pub fn confirmation(&self) -> Option<Confirmation> {
        let ballot = self.leader()?;
        if !self.is_voting() {
            return None;
        }

        // After a change of configuration, a node still follows the leader's old ballot until it hears the new one. It
        // must not confirm the old ballot.
        let is_current = ballot.config() == self.config.membership.number && ballot >= self.promised();
        if !is_current {
            return None;
        }
        Some(Confirmation { ballot, voter: self.voter() })
    }

    /// `confirm-reads`: whether this leader and the voter `from` are a quorum that has promised no higher ballot. That
    /// holds only for reads that had arrived at `from` when it sent `confirmation`, and grants no lease.
    pub fn is_confirmed_by(&mut self, from: NodeId, confirmation: &Confirmation) -> bool {
        let confirms_itself = self.role() == Role::Leader(confirmation.ballot) && self.is_voting();
        if !confirms_itself {
            return false;
        }

        let members = &self.config.membership;
        let are_quorum = members.contains(from) && members.suffice(2);
        are_quorum && self.may_confirm_reads() && self.counts_as_voter(from, &confirmation.voter)
    }

    /// A new link to `peer` may lead to a new process with another clock. Its clock is echoed again after its next
    /// answer.
    pub(super) fn forget_clock_of(&mut self, peer: NodeId) {
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.followers.forget_clock(peer);
        }
    }

    /// Records a reading of a member's [`Replica::clock_ms`]. Learners answer no heartbeats, so they report it separately.
    pub fn note_clock_of(&mut self, peer: NodeId, clock_ms: u64) {
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.followers.note_clock(peer, clock_ms);
        }
    }

    /// Whether a quorum has at least `bytes` free on disk, after writing everything that this leader has proposed.
    /// A silent voter counts as having space.
    pub fn has_room_at_quorum(&self, bytes: u64) -> bool {
        self.quorum_reports(bytes, |has_room| has_room != Some(false))
    }

    /// Whether a quorum has reported at least `bytes` free. Unlike in [`Replica::has_room_at_quorum`], a silent voter
    /// does not count: a voter that is down would otherwise stand in for a full one that the quorum needs.
    pub fn has_reported_room(&self, bytes: u64) -> bool {
        if self.quorum_reports(bytes, |has_room| has_room == Some(true)) {
            return true;
        }

        // Until a quorum has answered, this node's own disk decides.
        self.space.left_bytes() >= bytes && !self.quorum_reports(bytes, |has_room| has_room.is_some())
    }

    /// Whether the voters whose report `counts` are a quorum. A report says whether the voter has `bytes` free, and is
    /// `None` if that is unknown.
    fn quorum_reports(&self, bytes: u64, counts: impl Fn(Option<bool>) -> bool) -> bool {
        let Proposer::Leader(leader) = &self.proposer else {
            return true;
        };

        let has_room = |node: &NodeId| {
            if *node == self.config.node {
                Some(self.space.left_bytes() >= bytes)
            } else {
                leader.followers.has_room(*node, bytes, self.config.timing.election_timeout)
            }
        };

        let membership = &self.config.membership;
        membership.suffice(membership.voters().iter().filter(|node| counts(has_room(node))).count())
    }

    /// The last report of each follower.
    pub fn peer_progress(&self) -> Vec<(NodeId, PeerProgress)> {
        match &self.proposer {
            Proposer::Leader(leader) => leader.followers.progress().collect(),
            _ => Vec::new(),
        }
    }
}
