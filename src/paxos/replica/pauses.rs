//! Announced pauses. A node that is about to block its event loop sends PAUSE, and its peers wait that much longer for it.
//!
//! Only `liveness` depends on this. Read leases run out as usual, and a process that has ended is replaced at once.
//!
//! Not here: when a node pauses, and the timeouts of requests (the machine).

use super::{Proposer, Replica};
use crate::outbox::Outbox;
use crate::rounds::Pauser;
use crate::time::Time;
use crate::{Message, NodeId};
use std::time::Duration;

/// A longer pause counts as this long.
pub const PAUSE_MAX: Duration = Duration::from_secs(60);

impl Replica {
    /// Announces that this node may be silent for `length`, or with zero that its pause has ended.
    pub fn announce_pause(&mut self, now: Time, length: Duration, out: &mut Outbox) {
        let length = length.min(PAUSE_MAX);
        self.paused_until = now + length;

        // This node reads no messages during its pause, so its peers' silence does not count either.
        let ms = length.as_micros().div_ceil(1_000) as u32;
        for node in self.other_members() {
            out.send(node, Message::Pause { ms });
            self.allow_silence(now, node, Pauser::Own, length);
        }
    }

    /// Does not count the next `length` as silence of `node`, unless this node has already given up on it. This
    /// replaces the previous pause of `pauser`.
    pub(super) fn allow_silence(&mut self, now: Time, node: NodeId, pauser: Pauser, length: Duration) {
        let length = length.min(PAUSE_MAX);
        self.election.timeout.excuse_until(now + length);

        match &mut self.proposer {
            Proposer::Leader(leader) => {
                leader.heard.allow_silence(node, pauser, now, length, self.election.timeout());
            }
            Proposer::Follower => self.election.allow_silence(node, pauser, now, length),
            Proposer::PreCandidate(_) | Proposer::Candidate { .. } => {}
        }
    }
}
