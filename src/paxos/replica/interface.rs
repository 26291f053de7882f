//! The calls that a program needs to embed Paxos with fixed members, in the order in which it makes them. The
//! [crate's documentation](crate#rules-for-the-caller) has the rules that the program must keep.
//!
//! Not here: the further calls that snapshots, changes of members, lost disks and read leases need.

use super::{Config, DiskClaim, FixedConfig, Proposer, Replica, Role};
use crate::outbox::{Outbox, Write};
use crate::rounds::Pauser;
use crate::time::Time;
use crate::{Ballot, Declined, Entry, Message, NodeId, Slot, Ticket, Verdict};
use std::time::Duration;

/// # The calls that an embedder needs
///
/// A program with fixed members needs no other method, and must keep [these rules](crate#rules-for-the-caller).
impl Replica {
    /// Starts a member of a cluster whose members never change. `records` are all that this node has stored for
    /// [`Output::Write`](crate::Output::Write), oldest first. They must be synced.
    ///
    /// The replica keeps every chosen entry in memory, and [`Replica::next_to_apply`] begins again with slot 1.
    ///
    /// # Panics
    /// If the members do not include this node, or are more than [`MEMBERS_MAX`](crate::membership::MEMBERS_MAX).
    pub fn with_fixed_members(config: FixedConfig, records: impl IntoIterator<Item = Write>, now: Time) -> Replica {
        let mut replica = Replica::new(Config::from(&config));
        for record in records {
            replica.recover(record);
        }
        for (node, incarnation) in config.members {
            replica.know(node, incarnation);
        }

        replica.set_may_vote(true);
        replica.start(now);
        replica
    }

    /// Handles a message that the peer `from` has sent.
    pub fn on_message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Outbox) {
        if !self.accepts_message(from, &message) || self.drops_for_backlog(&message) {
            return;
        }

        match message {
            Message::Prepare { ballot, attempt, from_slot, .. } => {
                self.on_prepare(now, from, ballot, attempt, from_slot, out);
            }
            Message::Promise(promise) => self.on_promise(now, from, promise, out),
            Message::Accept { ballot, slot, chosen_upto, entry, .. } => {
                self.on_accept(now, from, ballot, slot, chosen_upto, &entry, out);
            }
            Message::Accepted { ballot, first, last, voter } => {
                self.on_accepted(now, from, ballot, first, last, &voter, out);
            }
            Message::Nack { ballot, promised } => self.on_nack(now, ballot, promised, out),
            Message::PreVote { attempt, highest } => self.on_pre_vote(now, from, attempt, highest, out),
            Message::PreVoteAnswer { attempt, granted, highest, voter } => {
                self.on_pre_vote_answer(now, from, attempt, granted, highest, &voter, out);
            }
            Message::Heartbeat(heartbeat) => self.on_heartbeat(now, from, heartbeat, out),
            Message::HeartbeatAck(ack) => self.on_heartbeat_ack(now, from, ack, out),
            Message::Fetch { from: first, to } => self.on_fetch(from, first, to, out),
            Message::Chosen { first, entries, chosen_upto } => {
                self.on_chosen(now, from, first, entries, chosen_upto, out);
            }
            Message::HandOver { ballot } => self.on_hand_over(now, from, ballot, out),
            Message::Release { ballot } if ballot.node == from => self.grants.release(ballot),
            Message::Release { .. } => {} // only the owner of a ballot may release its leases
            Message::Pause { ms } => self.allow_silence(now, from, Pauser::Peer, Duration::from_millis(ms.into())),
            Message::RecoverAnswer(answer) => self.on_recover_answer(now, from, answer, out),
            // The engine's `Machine` answers the reads that wait for this position. The replica only uses the
            // watermark, as it would that of a heartbeat.
            Message::ReadPositionAnswer { ballot, chosen_upto, .. } => {
                self.on_position(now, from, ballot, chosen_upto, out);
            }
            // The engine's `Machine` handles these, because they concern identities or clients.
            Message::Recover { .. } | Message::Forgotten { .. } | Message::ReadPosition { .. } => {}
        }
    }

    /// The link to `peer` is up. Messages that it may have missed are sent again, and a node without a leader campaigns
    /// soon.
    pub fn on_link_up(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        self.forget_clock_of(peer);
        self.resend_to(now, peer, out);

        if matches!(self.proposer, Proposer::Follower) && self.election.following().is_none() {
            self.election.campaign_soon(now);
        }

        self.catch_up.close_requests();
        self.tick_catch_up(now, out);
    }

    /// The next time at which [`Replica::on_deadline`] must be called.
    pub fn deadline(&self) -> Option<Time> {
        let mut next = self.election.deadline();
        match &self.proposer {
            Proposer::Leader(leader) => next = next.min(leader.deadline(&self.config, self.election.timeout())),
            Proposer::Candidate { phase1, .. } => next = next.min(phase1.resend_at),
            _ => {}
        }

        let other_timers = [self.catch_up.deadline(), self.recovery_deadline(), self.duel_at];
        next = other_timers.into_iter().flatten().fold(next, Time::min);
        (next != Time(u64::MAX)).then_some(next)
    }

    /// Handles the deadlines that have passed.
    pub fn on_deadline(&mut self, now: Time, out: &mut Outbox) {
        self.allow_for_own_delay(now);
        match &self.proposer {
            Proposer::Leader(_) => self.tick_leader(now, out),
            Proposer::Candidate { .. } => self.tick_candidate(now, out),
            Proposer::PreCandidate(_) if now >= self.election.deadline() => {
                self.lose_election(now, "no quorum answered the pre-vote".into(), out);
            }
            Proposer::Follower if now >= self.election.deadline() => self.start_pre_vote(now, out),
            Proposer::PreCandidate(_) | Proposer::Follower => {}
        }

        self.tick_duel(now, out);
        self.tick_catch_up(now, out);
        self.tick_recovery(now, out);
    }

    /// Proposes `entry` for the next free slot. The ticket is ready once the entry is chosen there, and applied.
    pub fn begin_write(&mut self, now: Time, entry: Entry, out: &mut Outbox) -> Result<Ticket, Declined> {
        let Role::Leader(ballot) = self.role() else {
            return Err(Declined::NotLeader);
        };

        // A proposal beyond the window would stop all reads, and a follower drops what exceeds its backlog.
        let (_, open_bytes) = self.open_size();
        if !self.has_window() || open_bytes >= self.bytes_in_flight_max() {
            return Err(Declined::Busy);
        }

        let slot = self.propose(now, entry, out).ok_or(Declined::NotLeader)?;
        Ok(Ticket { ballot, round: 0, slot })
    }

    /// Begins a linearizable read, which needs no entry. The ticket is ready once the applied state has every write
    /// that any node had applied before this call. So one ticket can serve all reads that have arrived by now.
    pub fn begin_read(&mut self, now: Time, out: &mut Outbox) -> Result<Ticket, Declined> {
        let Proposer::Leader(leader) = &self.proposer else {
            return Err(Declined::NotLeader);
        };
        let ballot = leader.phase2.ballot;

        // A new leader may not even know that a write of its predecessor is chosen, but phase 1 has reported its slot.
        let slot = self.learner.chosen_upto().max(leader.phase2.recovery_upto);

        // A successor may have chosen later slots. If a quorum answers this round, there was none yet (`confirm-reads`).
        let round = self.begin_read_round(now, out).ok_or(Declined::Busy)?;
        Ok(Ticket { ballot, round, slot })
    }

    /// Adds the promises and votes to `out` that have waited for a sync, and counts this node's own. Call it after
    /// the inputs of each turn of the event loop, and again after [`Outbox::note_synced`].
    pub fn release(&mut self, now: Time, out: &mut Outbox) {
        self.finish_recovery(out);
        self.send_proposals(now, out);

        while let Some(claim) = self.claims.pop_durable(out.synced()) {
            match claim {
                DiskClaim::Send { to, message } => {
                    assert!(self.acceptor().is_some(), "nonvoter-stays-silent: a failed acceptor answers {to}");
                    out.send(to, message);
                }
                DiskClaim::OwnVote { ballot, slot } => self.on_own_vote(now, ballot, slot, out),
                DiskClaim::BallotUsed { ballot } => self.on_ballot_synced(now, ballot, out),
                DiskClaim::Recovered => self.on_recovered(out),
            }
        }

        if !self.has_gathered {
            self.record_watermark_with_entries(out);
        }
        self.update_backlog(now, out);
    }

    /// The next chosen entry, in slot order. It may be a no-op. It counts as applied from now on, so apply it before any
    /// other call.
    pub fn next_to_apply(&mut self) -> Option<(Slot, Entry)> {
        self.learner.next_to_apply()
    }

    /// Whether the request behind `ticket` may be answered now. Tickets of one kind become ready in the order in which
    /// they were issued. A leader that hears no quorum steps down, and its tickets are then lost.
    pub fn judge(&self, ticket: Ticket) -> Verdict {
        // A node never returns to a ballot. So if it leads at this one now, it has led all along.
        if self.role() != Role::Leader(ticket.ballot) {
            return Verdict::Lost;
        }

        let is_confirmed = self.confirmed_round() >= ticket.round;
        let is_applied = self.learner.applied() >= ticket.slot;
        if is_confirmed && is_applied { Verdict::Ready } else { Verdict::Wait }
    }

    /// The role that this node believes it has. Only a ticket proves that it leads.
    pub fn role(&self) -> Role {
        match &self.proposer {
            Proposer::Follower => Role::Follower,
            Proposer::PreCandidate(_) => Role::Candidate { keeps_clients: false },
            Proposer::Candidate { keeps_clients, .. } => Role::Candidate { keeps_clients: *keeps_clients },
            Proposer::Leader(leader) => Role::Leader(leader.phase2.ballot),
        }
    }

    /// The ballot of the leader that this node follows, or its own while it leads. Its `node` is where clients
    /// should go.
    pub fn leader(&self) -> Option<Ballot> {
        self.election.following()
    }
}
