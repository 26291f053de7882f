//! How a leadership ends: a peer refuses the ballot, no quorum answers, or the leader hands over. Invariant:
//! * `leader-needs-quorum`: A leader that has heard no quorum for an election timeout steps down.
//!
//! A new leader treats every peer as recently heard, or it could step down before the first answer is due. If a
//! leader's own loop was blocked, its peers got no heartbeats, so it waits that much longer for their answers, up to
//! one election timeout. A blocked follower needs no extra time, because it reads the messages that have arrived before
//! it checks its timeout.
//!
//! A NACK shows only that one node has promised a higher ballot, perhaps to a candidate that lost. So the leader first
//! runs a pre-vote, which its own followers grant, because they hear no other leader. If a quorum agrees, it moves to a
//! still higher ballot and keeps its clients. Otherwise it steps down.

use super::{Proposer, Replica, Role};
use crate::outbox::{Note, Outbox};
use crate::time::Time;
use crate::{Ballot, Message, NodeId};

/// For how many election timeouts a node that has stepped aside does not campaign. It outlasts the longest wait of its
/// followers (`timeout-outgrows-delay`).
const ASIDE_TIMEOUTS: u32 = 20;

impl Replica {
    /// Stops leading. The ballot is never used again.
    pub(super) fn step_down(&mut self, now: Time, reason: String, out: &mut Outbox) {
        self.release_lease(out);
        if let Proposer::Leader(leader) = &self.proposer {
            out.note(Note::StepsDown { ballot: leader.phase2.ballot, reason });
            self.proposer = Proposer::Follower;
            self.election.lose_leader();
            self.election.wait_for_leader(now);
        }
    }

    /// Since when this node leads at its ballot; `None`: it does not lead.
    pub fn leads_since(&self) -> Option<Time> {
        let Proposer::Leader(leader) = &self.proposer else { return None };
        Some(leader.since)
    }

    /// Whether a quorum, this node included, was heard within the election timeout (`leader-needs-quorum`).
    pub fn hears_quorum(&self, now: Time) -> bool {
        let Proposer::Leader(leader) = &self.proposer else {
            return false;
        };
        let heard = leader.heard.after(&self.config.membership, now - self.election.timeout());
        self.config.membership.is_quorum(heard)
    }

    /// Handles a NACK, which says that a peer has promised a higher ballot. A candidate gives up. A leader first asks
    /// whether a quorum would follow it to a still higher ballot, so that one peer cannot depose it.
    pub(super) fn on_nack(&mut self, now: Time, ballot: Ballot, promised: Ballot, out: &mut Outbox) {
        self.observe_ballot(promised);

        match &self.proposer {
            Proposer::Candidate { phase1, .. } if phase1.ballot == ballot => {
                self.lose_election(now, format!("refused, {promised} is promised"), out);
            }
            Proposer::Leader(leader) if leader.phase2.ballot == ballot && leader.challenge.is_none() => {
                if !self.config.rules.pre_vote {
                    return self.step_down(now, format!("refused, {promised} is promised"), out);
                }

                let ask = self.send_pre_vote(now, out);
                out.note(Note::StartsPreVote {
                    attempt: ask.attempt,
                    reason: "refused by a promise to a higher ballot",
                });
                if let Proposer::Leader(leader) = &mut self.proposer {
                    leader.challenge = Some((ask, now + self.election.timeout()));
                }
            }
            // The refused ballot is no longer this node's, or the leader is already asking.
            _ => {}
        }
    }

    /// Records whether a follower has reported a stalled sync. Its heartbeat answers do not show that.
    pub fn note_stalled(&mut self, node: NodeId, is_stalled: bool) {
        if let Proposer::Leader(leader) = &mut self.proposer {
            leader.followers.note_stalled(node, is_stalled);
        }
    }

    /// Asks the voter `to` to campaign at once, and steps down.
    pub fn hand_over_to(&mut self, now: Time, to: NodeId, out: &mut Outbox) {
        self.hand_over_because(now, to, format!("hands over to {to}"), out);
    }

    /// Hands over to the voter `to`, because this node is unfit to lead. The HAND_OVER may be stuck behind whatever
    /// made this node unfit. So this node does not campaign until the others have had time to notice its silence, to
    /// wait for its read lease, and to elect one of themselves.
    pub fn step_aside(&mut self, now: Time, to: NodeId, why: &str, out: &mut Outbox) {
        self.aside_until = now + ASIDE_TIMEOUTS * self.config.timing.election_timeout + self.grants.length();
        self.hand_over_because(now, to, format!("hands over to {to}, because {why}"), out);
    }

    fn hand_over_because(&mut self, now: Time, to: NodeId, reason: String, out: &mut Outbox) {
        let Role::Leader(ballot) = self.role() else { return };

        // With the last watermark, the successor need not fetch entries that it has accepted.
        self.send_heartbeat_to(now, to, out);
        self.release_lease(out); // otherwise the lease would keep others from promising the successor's ballot

        out.send(to, Message::HandOver { ballot });
        out.note(Note::HandsOver { to });
        self.step_down(now, reason, out);
    }
}
