//! How a node gives way to another: it loses an election, or follows a leader.
//!
//! A replica is in one of four roles, and each role holds only its own state:
//!
//! | from | to | when |
//! |---|---|---|
//! | follower | pre-vote | no sign of a leader until the deadline |
//! | follower | phase 1 | the leader hands over |
//! | pre-vote | phase 1 | a quorum would promise |
//! | pre-vote | follower | no quorum answers in time, or a leader is heard |
//! | phase 1 | leader | it has the complete promises of a quorum |
//! | phase 1 | follower | it is refused or too late, or a leader is heard |
//! | leader | phase 1 | it is refused, but a quorum would still promise. Its clients stay |
//! | leader | follower | it sees a higher ballot, or hears no quorum |
//!
//! Not here: the steps towards leading (`pre_vote`, `phase1`), and the end of a leadership (`step_down`).

use super::{Proposer, Replica};
use crate::outbox::{Note, Outbox};
use crate::time::Time;
use crate::{Ballot, Message, NodeId};

impl Replica {
    /// The ballot of this node's phase 1, and how many nodes have promised it. `None` outside of phase 1.
    pub fn promise_count(&self) -> Option<(Ballot, usize)> {
        match &self.proposer {
            Proposer::Candidate { phase1, .. } => Some((phase1.ballot, phase1.promised_by().len())),
            _ => None,
        }
    }

    /// Repeats PREPARE to nodes whose promise is missing. Gives up at the deadline.
    pub(super) fn tick_candidate(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, keeps_clients } = &mut self.proposer else {
            return;
        };

        if now >= self.election.deadline() {
            if phase1.is_durable {
                return self.lose_election(now, "no quorum promised in time".into(), out);
            }
            // The ballot is not synced yet, and a new one would wait for the same disk. So the campaign goes on, but
            // its clients are better off at another node.
            *keeps_clients = false;
            self.election.begin_attempt(now);
        }

        if phase1.is_durable && now >= phase1.resend_at {
            self.resend_prepare(now, out);
        }
    }

    /// A higher ballot is promised: a leader or candidate below it steps down, and a follower waits for the new leader.
    pub(super) fn yield_to(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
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

    /// The campaign failed. This node waits before the next one (`backoff`), unless it hears a leader.
    pub(super) fn lose_election(&mut self, now: Time, mut reason: String, out: &mut Outbox) {
        let ballot = match &self.proposer {
            Proposer::Candidate { phase1, .. } => phase1.ballot,
            _ => self.highest_seen,
        };
        let in_pre_vote = matches!(self.proposer, Proposer::PreCandidate(_));
        self.proposer = Proposer::Follower;

        let mut backoff = self.election.back_off(now);
        if let Some(due) = self.duel_at {
            backoff = backoff.min(due.since(now));
            reason += "; the duel skips the backoff";
        }
        out.note(Note::LostElection { ballot, reason, backoff, in_pre_vote, tries: self.election.tries() });
    }

    /// A leader hands over to this node, which campaigns without a pre-vote.
    pub(super) fn on_hand_over(&mut self, now: Time, from: NodeId, ballot: Ballot, out: &mut Outbox) {
        let is_from_leader = self.election.following() == Some(ballot) && ballot.node == from;
        if !is_from_leader {
            return;
        }

        // A leader releases its read lease before it hands over, so this node need not wait for the lease to expire.
        self.grants.release(ballot);

        let can_campaign = self.is_voting() && !self.is_installing() && !self.is_stalled(now);
        if can_campaign && matches!(self.proposer, Proposer::Follower) {
            self.campaign(now, false, out);
        }
    }

    /// A heartbeat or a read index has arrived from the leader of `ballot`. It is refused or followed like an ACCEPT.
    /// Returns false if the message must be ignored.
    pub(super) fn on_leader_contact(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) -> bool {
        if ballot < self.promised() {
            self.send_nack(ballot, out);
            return false;
        }
        self.follow_leader(now, ballot, out)
    }

    /// Tells the leader of `ballot` that a higher one is promised, unless this node may not vote
    /// (`nonvoter-stays-silent`).
    pub(super) fn send_nack(&self, ballot: Ballot, out: &mut Outbox) {
        if self.is_voting() {
            out.send(ballot.node, Message::Nack { ballot, promised: self.promised() });
        }
    }

    /// Follows the leader of `ballot`, which is not below the promised one. Returns false if this node follows or
    /// campaigns for a higher ballot.
    pub(super) fn follow_leader(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) -> bool {
        if self.election.following().is_some_and(|followed| ballot < followed) {
            return false; // a late message of an older leader, while this node's acceptor is down and cannot refuse it
        }

        match &self.proposer {
            // A leader follows its own ballot, so the sender's ballot is higher.
            Proposer::Leader(_) => self.step_down(now, format!("{} leads at {ballot}", ballot.node), out),
            // The leader is older than this candidate. This node's acceptor is down, or it would have refused it.
            Proposer::Candidate { phase1, .. } if phase1.ballot > ballot => return false,
            Proposer::Candidate { .. } | Proposer::PreCandidate(_) | Proposer::Follower => {
                self.proposer = Proposer::Follower;
            }
        }

        if self.election.follow(ballot, now) {
            out.note(Note::Follows { ballot });
            self.note_end_of_duel(now, out);
        }
        true
    }
}
