//! Resending: what a candidate or leader repeats if an answer is missing, or a link is new. Invariant:
//! * `resend-after-arrival`: The timer sends an ACCEPT again only to a peer that has answered a later round. On a slow link,
//!   each needless copy would delay the votes and so cause further copies.
//!
//! An open slot is resent only if a later slot got votes, or if no slot did. Connections preserve order, so a follower
//! with a slow disk does not need a second copy.

use super::{Config, Proposer, Replica};
use crate::outbox::Outbox;
use crate::time::Time;
use crate::{Entry, Message, NodeId, Slot};
use std::time::Duration;

/// Limit for the bytes of entries that one retry sends to one peer. The next retry sends the rest.
pub(super) const RESEND_BYTES: usize = 4 << 20;

/// A message without an answer is sent again after two heartbeats. Links are TCP, so a message is seldom lost without
/// its link.
pub(super) fn resend_after(config: &Config) -> Duration {
    config.timing.heartbeat * 2
}

impl Replica {
    /// Repeats what a peer may have missed. A campaign keeps its deadline.
    pub(super) fn resend_to(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        if self.config.membership.contains(peer) {
            self.send_recover(peer, out);
            self.resend_open_to(now, peer, out);
            self.resend_campaign(peer, out);
        }
        if self.config.membership.is_member(peer) {
            self.send_heartbeat_to(now, peer, out);
        }
    }

    /// Sends the current pre-vote or PREPARE to one peer.
    fn resend_campaign(&self, node: NodeId, out: &mut Outbox) {
        match &self.proposer {
            Proposer::PreCandidate(ask) => {
                out.send(node, Message::PreVote { attempt: ask.attempt, highest: self.highest_seen });
            }
            Proposer::Candidate { phase1, .. } if phase1.is_durable => self.send_prepare(node, out),
            // A ballot is not sent before it is durable (`use-ballots-once`).
            Proposer::Candidate { .. } | Proposer::Follower | Proposer::Leader(_) => {}
        }
    }

    /// Sets the time at which PREPARE is repeated. Each one costs a copy of the peer's open entries, so that time is
    /// later on overloaded links.
    pub(super) fn schedule_prepare_resend(&mut self, now: Time) {
        if let Proposer::Candidate { phase1, .. } = &mut self.proposer {
            phase1.resend_at = now + resend_after(&self.config) + self.election.timeout.extension();
        }
    }

    /// Repeats PREPARE to the nodes whose promise is incomplete.
    pub(super) fn resend_prepare(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        phase1.next_attempt();
        let ballot = phase1.ballot;
        let missing: Vec<NodeId> = phase1.missing(&self.config.membership).collect();

        for node in self.others().filter(|node| missing.contains(node)) {
            self.send_prepare(node, out);
        }
        self.schedule_prepare_resend(now);

        // Retry this node's own promise, too: its acceptor may have been down, and have restarted since.
        if missing.contains(&self.config.node) {
            self.add_own_promise(now, ballot, out);
        }
    }

    /// Stops sparing the voters that are far behind if no quorum is heard without them (`far-behind-member-is-spared`).
    /// They get the open slots at once. The timer would first await their answer to a later round, which on a thin link
    /// doubles the time of a write.
    pub(super) fn resend_to_needed_voters(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        let members = &self.config.membership;
        let voters = members.voters().iter().copied();
        let spared: Vec<NodeId> = voters.filter(|node| leader.followers.is_spared(*node)).collect();
        if spared.is_empty() {
            return;
        }

        let mut heard = leader.heard.after(members, now - resend_after(&self.config));
        for node in &spared {
            members.remove(&mut heard, *node);
        }
        if members.is_quorum(heard) {
            return;
        }

        for node in &spared {
            leader.followers.on_vote_needed(*node);
        }
        for node in spared {
            self.resend_open_to(now, node, out);
        }
    }

    /// Sends open slots without progress again: the same entry at the same ballot.
    pub(super) fn resend_overdue(&mut self, now: Time, out: &mut Outbox) {
        let after = resend_after(&self.config);
        // While no new round can begin, all heartbeats have the same number. Their answers then do not show whether an
        // ACCEPT has arrived.
        let has_rounds = self.may_confirm_reads();
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };

        let ballot = leader.phase2.ballot;
        let mut bytes = 0;
        for (slot, open) in leader.phase2.overdue(now - after, now) {
            bytes += open.entry.body.len();
            if bytes > self.thresholds.resend_bytes.max(open.entry.body.len()) {
                // The remaining slots are resent when they are overdue again.
                break;
            }

            for node in self.others() {
                let Proposer::Leader(leader) = &mut self.proposer else { continue };
                if self.config.membership.has(open.votes, node) {
                    continue;
                }
                // On a slow link, another copy would only delay the vote (`resend-after-arrival`).
                let may_be_in_flight = has_rounds && !open.has_left_link(node, leader.rounds.answered_by(node));
                if !may_be_in_flight {
                    leader.followers.on_vote_needed(node);
                    self.resend(now, node, slot, open.entry.clone(), out);
                }
            }

            // Retry this node's own vote, too: its acceptor may have restarted, or may have disk space again.
            let voted = self.config.membership.has(open.votes, self.config.node);
            if !voted && !self.is_backlogged() {
                self.accept_own(ballot, slot, &open.entry, out);
            }
        }
    }

    /// Sends `peer` the open slots for which it has not voted. It may have missed them, for example with its last link.
    fn resend_open_to(&mut self, now: Time, peer: NodeId, out: &mut Outbox) {
        let Proposer::Leader(leader) = &self.proposer else {
            return;
        };

        let mut bytes = 0;
        let mut missing = Vec::new();
        for (slot, open) in leader.phase2.iter_open() {
            bytes += open.entry.body.len();
            // Resend only a limited number of bytes, but always the first entry, however large it is.
            if bytes > self.thresholds.resend_bytes.max(open.entry.body.len()) {
                break;
            }
            if !self.config.membership.has(open.votes, peer) {
                missing.push((slot, open.entry.clone()));
            }
        }

        for (slot, entry) in missing {
            self.resend(now, peer, slot, entry, out);
        }
    }

    /// Sends the ACCEPT for an open slot to `peer` again.
    fn resend(&mut self, now: Time, peer: NodeId, slot: Slot, entry: Entry, out: &mut Outbox) {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return;
        };
        leader.phase2.on_resent(slot, peer, leader.rounds.last());

        let ballot = leader.phase2.ballot;
        let is_long = entry.body.len() >= self.config.part_bytes / 2;
        out.send(peer, self.accept_message(ballot, slot, entry));
        if is_long {
            self.send_heartbeat_to(now, peer, out); // `progress-is-no-timeout`
        }
    }
}
