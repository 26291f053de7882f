//! What a leader knows about its followers from their heartbeat answers: progress, disk space and clocks.
//!
//! Not here: their votes (`proposer`), and which rounds they have confirmed (`rounds`).

use crate::message::HeartbeatAck;
use crate::time::Time;
use crate::{NodeId, Slot};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The reports that a leader has received at its ballot.
#[derive(Clone, Debug, Default)]
pub(super) struct Followers {
    peers: BTreeMap<NodeId, PeerProgress>,
    /// The newest clock reading of each member, which heartbeats echo.
    clocks_ms: BTreeMap<NodeId, u64>,
    proposed: Proposed,
}

/// The last report of a follower.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerProgress {
    /// End of the prefix that the follower knows as chosen.
    pub chosen_upto: Slot,
    /// Free bytes on its disk.
    pub free_bytes: u64,
    /// When its last answer arrived.
    pub heard_at: Time,
    /// Bytes of proposed entries that `free_bytes` already accounts for.
    counted_bytes: u64,
    /// It would not campaign (`stalled-node-does-not-campaign`).
    is_stalled: bool,
}

/// The bytes that a leader has proposed. A follower reports its free space only with heartbeat answers. In between,
/// fast writers could use up the reserve, so the leader subtracts what the last report cannot include.
#[derive(Clone, Copy, Debug, Default)]
struct Proposed {
    /// Bytes on disk of the entries proposed at this ballot.
    bytes: u64,
    /// The value of `bytes` at the last two marks, the older one first.
    marks: [u64; 2],
    marked_at: Time,
}

impl Proposed {
    /// Marks the current value when a heartbeat is sent. Rounds of reads may follow each other faster than answers
    /// arrive, so marks are at least one heartbeat apart.
    fn mark(&mut self, now: Time, heartbeat: Duration) {
        if now >= self.marked_at + heartbeat {
            (self.marks, self.marked_at) = ([self.marks[1], self.bytes], now);
        }
    }

    /// Bytes that a follower has accounted for if its answer arrives now. It answers the last heartbeat or the one
    /// before.
    fn counted_bytes(&self) -> u64 {
        self.marks[0]
    }
}

impl Followers {
    /// The leader has proposed an entry that takes `bytes` on each disk.
    pub(super) fn on_proposed(&mut self, bytes: u64) {
        self.proposed.bytes += bytes;
    }

    /// The leader sends a heartbeat to all peers. `heartbeat` is the usual interval.
    pub(super) fn on_full_round(&mut self, now: Time, heartbeat: Duration) {
        self.proposed.mark(now, heartbeat);
    }

    pub(super) fn on_ack(&mut self, now: Time, from: NodeId, ack: &HeartbeatAck) {
        let peer = self.peers.entry(from).or_default();
        *peer = PeerProgress {
            chosen_upto: peer.chosen_upto.max(ack.chosen_upto),
            free_bytes: ack.free_bytes,
            heard_at: now,
            counted_bytes: self.proposed.counted_bytes(),
            ..*peer
        };
        self.note_clock(from, ack.clock_ms);
    }

    pub(super) fn note_stalled(&mut self, node: NodeId, is_stalled: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_stalled = is_stalled;
        }
    }

    pub(super) fn note_clock(&mut self, node: NodeId, clock_ms: u64) {
        let newest = self.clocks_ms.entry(node).or_default();
        *newest = clock_ms.max(*newest);
    }

    pub(super) fn forget_clock(&mut self, node: NodeId) {
        self.clocks_ms.remove(&node);
    }

    /// The newest clock reading of `node`; 0 if there is none.
    pub(super) fn clock_ms(&self, node: NodeId) -> u64 {
        self.clocks_ms.get(&node).copied().unwrap_or(0)
    }

    /// Whether `node` has `bytes` free after writing all proposed entries. A peer that has not answered yet is no reason
    /// to refuse writes, so it counts as having space.
    pub(super) fn has_room(&self, node: NodeId, bytes: u64) -> bool {
        let peer = self.peers.get(&node);
        peer.is_none_or(|peer| peer.free_bytes >= bytes.saturating_add(self.proposed.bytes - peer.counted_bytes))
    }

    /// The follower with the longest chosen prefix among those that have answered since `heard_since`, have enough disk
    /// space and are not stalled. The lowest id wins a tie.
    pub(super) fn successor(&self, heard_since: Time, free_bytes_min: u64) -> Option<NodeId> {
        let fit = self
            .progress()
            .filter(|(_, peer)| peer.heard_at >= heard_since && peer.free_bytes >= free_bytes_min && !peer.is_stalled);
        fit.max_by_key(|(node, peer)| (peer.chosen_upto, Reverse(*node))).map(|(node, _)| node)
    }

    pub(super) fn progress(&self) -> impl Iterator<Item = (NodeId, PeerProgress)> {
        self.peers.iter().map(|(node, peer)| (*node, *peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_only_what_was_proposed_before_the_heartbeat_that_it_may_answer() {
        let heartbeat = Duration::from_millis(50);
        let mut proposed = Proposed::default();
        let mut counted = Vec::new();
        for ms in (100..=200).step_by(10) {
            proposed.bytes += 1;
            proposed.mark(Time::from_millis(ms), heartbeat);
            counted.push(proposed.counted_bytes());
        }
        // Marks are made at 100, 150 and 200 ms, whatever rounds there are between them.
        assert_eq!(counted, [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 6]);
    }
}
