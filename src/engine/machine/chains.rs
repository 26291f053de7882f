//! How a leader proposes a batch: as one entry, or as a chain of parts if it is too large for one.
//!
//! All parts get their slots in one step, so nothing can come between them, and what waits for the batch waits for the last
//! slot. The replica sends only a few parts at a time. Every node announces a pause before it applies a large chain.
//!
//! A chain must fit into the memory of every voter (`units-fit-memory`). The leader also checks that the disks of a
//! quorum can take all of it, because no delete could overtake it.
//!
//! Not here: how parts are collected (`kv::state::chain`), how large a unit may be (`kv::programs::room`), and when a long write
//! gets its turn (`clients`).

use super::clients::{Clients, ProposedBatch};
use super::consensus::Consensus;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, Slot};
use synod_proto::wire::body;

/// A part has this fraction of the largest entry, 1 MiB, so that no heartbeat waits for long behind one.
const PARTS_PER_ENTRY: usize = 3;
/// A chain of up to this many entries' bytes is applied well within an election timeout.
const UNANNOUNCED_ENTRIES: usize = 2;
/// A low estimate of the bytes that a node applies in a millisecond. The pause ends as soon as the node is done.
const APPLIED_BYTES_PER_MS: usize = 20_000;

/// Proposes `batch`, which was created at `ballot`, and returns the slot in which it takes effect. A batch above
/// `entry_bytes` is split into a chain, and `batch.entry` becomes the chain's last part.
pub(super) fn propose(
    now: Time,
    ballot: Ballot,
    batch: &mut ProposedBatch,
    entry_bytes: usize,
    consensus: &mut Consensus,
    clients: &mut Clients,
) -> Slot {
    let bytes = batch.entry.body.len();
    if bytes <= entry_bytes {
        return propose_entry(now, consensus, batch.entry.clone());
    }

    let whole = batch.entry.clone();
    let mut slot = consensus.replica.first_open();
    for part in body::split(&whole, ballot, slot, entry_bytes / PARTS_PER_ENTRY) {
        batch.entry = part.clone();
        slot = propose_entry(now, consensus, part);
    }
    clients.on_chain_proposed(slot);
    slot
}

/// The pause for a chain of this size; `None`: it needs none.
pub(super) fn pause_for(bytes: usize, entry_bytes: usize) -> Option<Duration> {
    let is_large = bytes > UNANNOUNCED_ENTRIES * entry_bytes;
    is_large.then(|| Duration::from_millis(bytes.div_ceil(APPLIED_BYTES_PER_MS) as u64))
}

fn propose_entry(now: Time, consensus: &mut Consensus, entry: Entry) -> Slot {
    consensus
        .replica
        .propose(now, entry, &mut consensus.out)
        .expect("this node leads: only then can writes be proposed")
}
