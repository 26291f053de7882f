//! Counts the turns after which a leader with open entries offers less than the disk reserve, although a follower has it.
//! Tests use the counts to show that they reach the moments in which a hand-over would log those entries again.

use synod_engine::storage::sim::SimDisk;
use synod_engine::turn::Turn;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shortages {
    /// The leader was writing a snapshot, and more was open than fits one entry.
    pub in_chain: u64,
    /// The leader was writing no snapshot.
    pub between_snapshots: u64,
}

impl Shortages {
    pub(super) fn count(&mut self, turn: &Turn<SimDisk>, segment_bytes: u32, entry_bytes: usize) {
        let replica = turn.machine().replica();
        let reserve = turn.machine().settings().disk_reserve.max(segment_bytes.into());
        let (_, open_bytes) = replica.open_size();
        let has_successor = || replica.peer_progress().iter().any(|(_, peer)| peer.free_bytes >= reserve);
        if open_bytes == 0 || replica.free_bytes() >= reserve || !has_successor() {
            return;
        }

        if turn.storage_status().snapshots.under_way.is_none() {
            self.between_snapshots += 1;
        } else if open_bytes > entry_bytes {
            self.in_chain += 1;
        }
    }
}
