//! The calls that every program makes.

use super::{DiskClaim, Proposer, Replica, Role};
use crate::outbox::Outbox;
use crate::rounds::Pauser;
use crate::time::Time;
use crate::{Ballot, Entry, Message, NodeId, Slot};
use std::time::Duration;

impl Replica {
    /// Handles a message of a peer.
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

    /// Runs the actions whose records are durable. Called at the end of each step, so an action that waits for no
    /// record runs at once.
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

        self.update_backlog(now, out);
    }

    /// The next entry to apply, in slot order.
    pub fn next_to_apply(&mut self) -> Option<(Slot, Entry)> {
        self.learner.next_to_apply()
    }

    /// The role of this node.
    pub fn role(&self) -> Role {
        match &self.proposer {
            Proposer::Follower => Role::Follower,
            Proposer::PreCandidate(_) => Role::Candidate { keeps_clients: false },
            Proposer::Candidate { keeps_clients, .. } => Role::Candidate { keeps_clients: *keeps_clients },
            Proposer::Leader(leader) => Role::Leader(leader.phase2.ballot),
        }
    }

    /// The ballot of the leader that this node follows, or its own while it leads.
    pub fn leader(&self) -> Option<Ballot> {
        self.election.following()
    }
}
