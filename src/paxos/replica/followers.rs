//! What a leader knows about its followers from their heartbeat answers: progress, disk space and clocks. Their
//! FETCH requests also show which of them are far behind. Invariant:
//! * `far-behind-member-is-spared`: A member that is far behind gets no new entries, unless a slot waits for its vote or
//!   no quorum is heard without it. It could not keep them until its gap is closed, so they would cross its link twice.
//!   It is spared again as soon as a slot is chosen without its vote.
//!
//! Not here: their votes (`proposer`), and which rounds they have confirmed (`rounds`).

use crate::membership::{Membership, VoterSet};
use crate::message::HeartbeatAck;
use crate::time::Time;
use crate::{NodeId, Slot};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of marks kept. A follower that lags by more rounds is treated as if it had answered the oldest
/// marked round.
pub(super) const MARKS_MAX: usize = 1024;

/// The reports that a leader has received at its ballot.
#[derive(Clone, Debug, Default)]
pub(super) struct Followers {
    peers: BTreeMap<NodeId, PeerProgress>,
    /// The newest clock reading of each member, which heartbeats echo.
    clocks_ms: BTreeMap<NodeId, u64>,
    proposed: Proposed,
    /// The members whose last FETCH was far behind.
    far_behind: BTreeMap<NodeId, FarBehind>,
    /// When the last answer of any follower arrived.
    heard_at: Time,
}

/// How a leader treats a member that is far behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FarBehind {
    /// The member gets no new entries.
    Spared,
    /// The member gets them all the same, because a quorum needs its vote.
    Needed,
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
    /// The newest round of heartbeats that it has answered.
    pub round: u64,
    /// The total bytes of entries that the follower has space for at this ballot, including those already proposed.
    capacity_bytes: u64,
    /// The round of the [`RoundBytes`] from which `capacity_bytes` was computed.
    marked_round: u64,
    /// Whether the follower has reported a stalled sync. If so, it would not campaign after a hand-over
    /// (`stalled-node-does-not-campaign`).
    is_stalled: bool,
}

/// The bytes that a leader has proposed. A follower reports its free space only with heartbeat answers. In between,
/// fast writers could use up the reserve, so the leader subtracts what the last report cannot include.
#[derive(Clone, Debug, Default)]
struct Proposed {
    /// Bytes on disk of the entries proposed at this ballot.
    bytes: u64,
    /// The part of `bytes` that applying has added since the last mark. A follower may answer the next round before it applies.
    applied_bytes: u64,
    /// Oldest first.
    marks: VecDeque<RoundBytes>,
    /// The bound of `marks`; `None`: [`MARKS_MAX`].
    marks_max: Option<usize>,
}

/// The bytes that had been proposed when a round to all peers began. Connections preserve order, so the free space in
/// an answer to that round, or to a later one, already accounts for these bytes.
#[derive(Clone, Copy, Debug, Default)]
struct RoundBytes {
    round: u64,
    bytes: u64,
}

impl Proposed {
    fn mark(&mut self, round: u64) {
        if self.marks.len() == self.marks_max.unwrap_or(MARKS_MAX) {
            self.marks.pop_front();
        }

        // A follower may answer this round before it applies the newest entries, so the mark leaves out their bytes.
        let bytes = self.bytes - std::mem::take(&mut self.applied_bytes);
        self.marks.push_back(RoundBytes { round, bytes });
    }

    /// The newest mark that was made at or before `round`. If that one has been dropped, the oldest mark stands in.
    fn mark_of(&self, round: u64) -> RoundBytes {
        let first_later = self.marks.partition_point(|mark| mark.round <= round);
        if first_later == 0 && self.marks.len() < self.marks_max.unwrap_or(MARKS_MAX) {
            return RoundBytes::default(); // no mark was dropped, so the round began before the first one
        }
        self.marks[first_later.saturating_sub(1)]
    }
}

impl Followers {
    pub(super) fn with_marks(marks_max: usize) -> Followers {
        let mut followers = Followers::default();
        followers.proposed.marks_max = Some(marks_max);
        followers
    }

    /// The leader has proposed an entry that takes `bytes` on each disk.
    pub(super) fn on_proposed(&mut self, bytes: u64) {
        self.proposed.bytes += bytes;
    }

    /// An entry that the leader has applied takes `bytes` more on each disk than its record.
    pub(super) fn on_applied(&mut self, bytes: u64) {
        self.proposed.bytes += bytes;
        self.proposed.applied_bytes += bytes;
    }

    /// The leader begins `round` with a heartbeat to all peers.
    pub(super) fn on_full_round(&mut self, round: u64) {
        self.proposed.mark(round);
    }

    /// Records a follower's answer to a heartbeat: its progress, its free space and its clock.
    pub(super) fn on_ack(&mut self, now: Time, from: NodeId, ack: &HeartbeatAck) {
        let peer = self.peers.entry(from).or_default();
        let mark = self.proposed.mark_of(ack.round);

        // The follower's capacity is its free space plus the bytes that were proposed before the round began (the
        // mark), which that free space already accounts for. But extra heartbeats between large entries repeat the
        // round's number. Their answers account for entries that the mark does not, and so underestimate the capacity.
        // Until the next mark, the estimate may therefore only rise.
        let known_bytes = if mark.round > peer.marked_round { 0 } else { peer.capacity_bytes };
        *peer = PeerProgress {
            chosen_upto: peer.chosen_upto.max(ack.chosen_upto),
            free_bytes: ack.free_bytes,
            heard_at: now,
            round: peer.round.max(ack.round),
            capacity_bytes: ack.free_bytes.saturating_add(mark.bytes).max(known_bytes),
            marked_round: mark.round.max(peer.marked_round),
            ..*peer
        };

        self.heard_at = now;
        self.note_clock(from, ack.clock_ms);
    }

    /// `node` has requested missing entries.
    pub(super) fn on_fetch(&mut self, node: NodeId, is_far_behind: bool) {
        if is_far_behind {
            self.far_behind.entry(node).or_insert(FarBehind::Spared);
        } else {
            self.far_behind.remove(&node);
        }
    }

    /// There is no quorum without `node`.
    pub(super) fn on_vote_needed(&mut self, node: NodeId) {
        if let Some(treatment) = self.far_behind.get_mut(&node) {
            *treatment = FarBehind::Needed;
        }
    }

    /// A slot was chosen by these `votes`, so a quorum needs no other voter.
    pub(super) fn on_chosen(&mut self, members: &Membership, votes: VoterSet) {
        for (node, treatment) in &mut self.far_behind {
            if !members.has(votes, *node) {
                *treatment = FarBehind::Spared;
            }
        }
    }

    pub(super) fn is_spared(&self, node: NodeId) -> bool {
        self.far_behind.get(&node) == Some(&FarBehind::Spared)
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

    /// Whether `node` has `bytes` free after writing all proposed entries. `None`: it has not answered yet, or has been
    /// silent for longer than `silence_max` while another follower answered.
    pub(super) fn has_room(&self, node: NodeId, bytes: u64, silence_max: Duration) -> Option<bool> {
        let peer = self.peers.get(&node).filter(|peer| self.heard_at.since(peer.heard_at) <= silence_max)?;
        Some(peer.capacity_bytes >= bytes.saturating_add(self.proposed.bytes))
    }

    /// The follower with the longest chosen prefix among those that have answered since `heard_since` and are not
    /// stalled. The lowest id wins a tie.
    pub(super) fn successor(&self, heard_since: Time) -> Option<NodeId> {
        let candidates = self.progress().filter(|(_, peer)| peer.heard_at >= heard_since && !peer.is_stalled);
        let (node, _) = candidates.max_by_key(|(node, peer)| (peer.chosen_upto, Reverse(*node)))?;
        Some(node)
    }

    /// Whether `node` has reported all slots up to `slot` as chosen.
    pub(super) fn has_learned(&self, node: NodeId, slot: Slot) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.chosen_upto >= slot)
    }

    pub(super) fn progress(&self) -> impl Iterator<Item = (NodeId, PeerProgress)> {
        self.peers.iter().map(|(node, peer)| (*node, *peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_record_the_bytes_proposed_before_a_round() {
        let mut proposed = Proposed::default();
        let mut mark = |rounds: std::ops::Range<u64>, answered: [u64; 4]| {
            for round in rounds.step_by(2) {
                proposed.bytes = 10 * round;
                proposed.mark(round);
            }
            answered.map(|round| proposed.mark_of(round).bytes)
        };
        assert_eq!(mark(2..6, [1, 2, 3, 9]), [0, 20, 20, 40]);
        assert_eq!(mark(6..2 * MARKS_MAX as u64 + 6, [1, 6, 7, 8]), [60, 60, 60, 80], "the oldest marks are gone");
    }

    #[test]
    fn applied_bytes_stay_out_of_the_next_mark() {
        let mut followers = Followers::default();
        followers.on_proposed(10);
        followers.on_applied(500);
        for round in 1..=2 {
            followers.on_full_round(round);
        }
        assert_eq!([1, 2].map(|round| followers.proposed.mark_of(round).bytes), [10, 510]);
    }

    #[test]
    fn lowered_threshold_keeps_fewer_marks() {
        let mut followers = Followers::with_marks(2);
        for round in 1..=3 {
            followers.on_full_round(round);
        }
        assert_eq!(followers.proposed.marks.len(), 2);
    }
}
