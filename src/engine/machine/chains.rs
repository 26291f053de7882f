//! How a leader proposes a batch: as one entry, or as a chain of parts if it is too large for one.
//!
//! All parts get their slots in one step, so nothing can come between them, and what waits for the batch waits for the last
//! slot. The replica sends only a few parts at a time.
//!
//! Not here: how parts are collected (`kv::chain`), and how large a unit may be (`kv::room`).

use super::clients::ProposedBatch;
use super::machine::Machine;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, Slot};
use synod_proto::wire::body::{self, BODY_BYTES_MAX};
use synod_proto::wire::hello::VERSION_WITH_CHAINS;

/// A part has this fraction of the largest entry, 1 MiB, so that no heartbeat waits for long behind one.
const PARTS_PER_ENTRY: usize = 3;

impl Machine {
    /// Proposes `batch`, which was created at `ballot`, and returns the slot in which it takes effect. Its entry is then that
    /// of this slot.
    pub(super) fn propose_batch(&mut self, now: Time, ballot: Ballot, batch: &mut ProposedBatch) -> Slot {
        let bytes = batch.entry.body.len();
        if bytes <= self.entry_bytes || self.state.version() < VERSION_WITH_CHAINS {
            assert!(bytes <= BODY_BYTES_MAX, "entries-decode: a batch of {bytes} bytes, and no chains");
            return self.propose_entry(now, batch.entry.clone());
        }
        let (whole, mut slot) = (batch.entry.clone(), self.replica.first_open());
        for part in body::cut(&whole, ballot, slot, self.entry_bytes / PARTS_PER_ENTRY) {
            batch.entry = part.clone();
            slot = self.propose_entry(now, part);
        }
        self.clients.writes.on_chain_proposed(slot);
        slot
    }

    fn propose_entry(&mut self, now: Time, entry: Entry) -> Slot {
        self.replica.propose(now, entry, &mut self.out).expect("this node leads: only then can writes be proposed")
    }
}
