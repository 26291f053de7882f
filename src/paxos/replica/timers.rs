//! What moves a replica's deadlines besides messages: its start, its own delays, and the death of a peer.
//!
//! Not here: running the deadlines (`interface`), and drawing those of elections (`election`).

use super::{Proposer, Replica};
use crate::NodeId;
use crate::outbox::{Note, Outbox};
use crate::time::Time;

impl Replica {
    /// Starts to take part. No leader is known, so the first campaign begins after one to two election timeouts.
    /// Even the only voter waits that long, so that a read replica can first tell it that its disk is an old copy.
    pub fn start(&mut self, now: Time) {
        self.forget_chosen();
        self.election.wait_for_leader(now);
    }

    /// If the event loop woke much later than planned, this node was blocked, and its peers got nothing to answer. The
    /// deadlines for their answers move by that delay. The earliest timer still fires: a follower that finds no
    /// message of its leader after the block starts its pre-vote.
    pub(super) fn allow_for_own_delay(&mut self, now: Time) {
        let Some(due) = self.deadline() else { return };
        let late = now.since(due);
        if late <= self.config.timing.heartbeat / 2 {
            return;
        }

        self.election.extend_deadline(late);
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.extend_deadline(late.min(self.config.timing.election_timeout));
        }
    }

    /// The process of `peer` has ended. If it led, this node campaigns without waiting for the election timeout.
    pub fn on_died(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        self.catch_up.on_died(now, peer);

        let was_leader = self.election.following().is_some_and(|ballot| ballot.node == peer);
        if was_leader && !matches!(self.proposer, Proposer::Leader(_)) {
            self.election.lose_leader();
            self.election.campaign_soon(now);
            out.note(Note::LeaderLost { leader: peer, reason: "its process is gone" });
        }
    }

    /// The deadlines of this replica by name, for status output.
    pub fn timers(&self) -> Vec<(&'static str, Time)> {
        let mut timers = match &self.proposer {
            Proposer::Leader(leader) => leader.timers(&self.config, self.election.timeout()),
            Proposer::Candidate { phase1, .. } => vec![("resend_prepare", phase1.resend_at)],
            Proposer::PreCandidate(_) | Proposer::Follower => Vec::new(),
        };

        let election = match &self.proposer {
            Proposer::Follower if self.election.following().is_some() => "leader_lost",
            Proposer::Follower => "stand_up",
            Proposer::PreCandidate(_) | Proposer::Candidate { .. } | Proposer::Leader(_) => "campaign_lost",
        };
        timers.push((election, self.election.deadline()));

        timers.extend(self.catch_up.deadline().map(|due| ("catch_up", due)));
        timers.extend(self.recovery_deadline().map(|due| ("ask_for_memory", due)));
        timers.extend(self.duel_at.map(|due| ("duel", due)));
        timers.retain(|(_, due)| *due != Time(u64::MAX));
        timers
    }
}
