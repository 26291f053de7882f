//! The pre-vote: before a node starts phase 1, it asks whether a quorum would promise. The answers bind nobody, so
//! safety does not depend on them.
//!
//! Not here: the timeouts and the backoff (`election`), and the phase 1 that follows (`phase1`).

use super::{Proposer, Replica};
use crate::election::PreVote;
use crate::outbox::{Note, Outbox};
use crate::time::Time;
use crate::{Ballot, Message, NodeId, Voter};

impl Replica {
    /// Begins a campaign, because no leader is heard or a backoff has ended. A pre-vote comes first, so that a node
    /// which returns from a partition does not depose a healthy leader.
    pub(super) fn start_pre_vote(&mut self, now: Time, out: &mut Outbox) {
        if !self.may_lead() || self.is_stalled(now) || now < self.aside_until {
            // This node cannot campaign: it is not a voter, its cluster is not founded yet, its state is lost or has
            // diverged, its disk is too slow to sync a ballot, or it has just stepped aside.
            self.lose_silent_leader(out);
            return self.election.wait_for_leader(now);
        }
        if self.is_installing() {
            // This node is still fetching a snapshot, so another node could serve sooner as leader. If no other node
            // can lead, this one could not serve either.
            return self.election.wait_for_leader(now);
        }

        let reason = if self.lose_silent_leader(out) {
            "the leader is silent"
        } else {
            "no leader is heard"
        };
        if let Some(left) = self.own_lease_left() {
            // The leader that was heard last may still read by its lease, and a quorum is probably bound by it, too.
            return self.election.campaign_after(now, left);
        }
        if !self.config.rules.pre_vote {
            let keeps_clients = false;
            return self.campaign(now, keeps_clients, out);
        }

        let ask = self.send_pre_vote(now, out);
        out.note(Note::StartsPreVote { attempt: ask.attempt, reason });
        self.election.begin_attempt(now);

        // In a cluster of one, this node's own answer is a quorum.
        if self.config.membership.is_quorum(ask.granted) {
            let keeps_clients = false;
            return self.campaign(now, keeps_clients, out);
        }
        self.proposer = Proposer::PreCandidate(ask);
    }

    /// Stops following the silent leader, and returns whether there was one. A learner must do this too, or it would
    /// forward requests there for ever.
    fn lose_silent_leader(&mut self, out: &mut Outbox) -> bool {
        let leader = self.election.lose_leader();
        if let Some(Ballot { node: leader, .. }) = leader {
            let reason = "no sign of life within the election timeout";
            out.note(Note::LeaderLost { leader, reason });
        }
        leader.is_some()
    }

    /// Asks the other voters for a pre-vote.
    pub(super) fn send_pre_vote(&mut self, _now: Time, out: &mut Outbox) -> PreVote {
        let own = self.is_voting().then_some(self.config.node);
        let ask = self.election.begin_pre_vote(&self.config.membership, own);

        let highest = self.highest_seen;
        for node in self.others() {
            out.send(node, Message::PreVote { attempt: ask.attempt, highest });
        }
        ask
    }

    /// Answers a pre-vote: would this node promise a higher ballot? It refuses only if it leads, hears a leader other
    /// than `from`, or is bound by a read lease. It promises nothing.
    pub(super) fn on_pre_vote(&mut self, now: Time, from: NodeId, attempt: u32, highest: Ballot, out: &mut Outbox) {
        self.observe_ballot(highest);
        if !self.is_voting() {
            return;
        }

        let refuses = match &self.proposer {
            Proposer::Leader(_) => true,
            _ => self.election.hears_leader_other_than(from, now) || self.grants.blocking(from).is_some(),
        };
        let answer =
            Message::PreVoteAnswer { attempt, granted: !refuses, highest: self.highest_seen, voter: self.voter() };
        out.send(from, answer);
    }

    /// Counts an answer to this node's pre-vote, and starts phase 1 once a quorum has agreed. This node asked either as
    /// a candidate, or as a leader that a peer has refused.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message, in its order")]
    pub(super) fn on_pre_vote_answer(
        &mut self,
        now: Time,
        from: NodeId,
        attempt: u32,
        granted: bool,
        highest: Ballot,
        voter: &Voter,
        out: &mut Outbox,
    ) {
        self.observe_ballot(highest);
        if !self.counts_as_voter(from, voter) {
            return;
        }

        let (ask, keeps_clients) = match &mut self.proposer {
            Proposer::PreCandidate(ask) => (ask, false),
            Proposer::Leader(leader) => match &mut leader.challenge {
                Some((ask, _)) => (ask, true),
                None => return,
            },
            Proposer::Follower | Proposer::Candidate { .. } => return,
        };

        if ask.on_answer(&self.config.membership, from, attempt, granted) {
            self.campaign(now, keeps_clients, out);
        } else if !granted && !keeps_clients {
            // The peer still hears a leader. If that leader is dead, the peer will notice within a heartbeat or two, so
            // this attempt ends early and can be repeated.
            self.election.fail_by(now + self.config.timing.heartbeat);
        }
    }
}
