//! The sizes above which a node takes another path, such as syncing a snapshot before its end. A simulation lowers them,
//! so that a run with a few kilobytes of data gets there. Each field's constant says what it is for.
//!
//! Not here: limits that are in `Settings`, or that follow the size of a segment.

use crate::limits::{
    CHUNKS_WAITING_MAX, COPIED_AHEAD_BYTES, FILE_CUT_BYTES, REPAIR_TURN_BYTES, SERVE_TURN_BYTES, SNAPSHOT_FREE_ITEMS,
    SNAPSHOT_SLICE_MAX_BYTES, SNAPSHOT_SYNC_BYTES, TRANSFERS_WAITING_MAX,
};
use crate::storage::AHEAD_SLICE_BYTES;
use crate::storage::snapshot::BLOCK_BYTES;
use synod_paxos::replica;

/// The thresholds of a node. Each is above 0, and at most its value in [`Thresholds::REAL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the constants in `REAL` have the documentation")]
pub struct Thresholds {
    pub paxos: replica::Thresholds,
    pub ahead_slice_bytes: u32,
    pub snapshot_block_bytes: usize,
    pub snapshot_slice_bytes: u64,
    pub snapshot_sync_bytes: u64,
    pub snapshot_free_items: usize,
    /// The most data of which a second copy fits into memory (`snapshot-outruns-copies`). A real node lowers this one too.
    pub unpaced_bytes: u64,
    pub copied_ahead_bytes: u64,
    pub file_cut_bytes: u64,
    pub serve_turn_bytes: u64,
    pub repair_turn_bytes: usize,
    pub chunks_waiting: usize,
    pub transfers_waiting: usize,
}

impl Thresholds {
    /// The thresholds of a real node with unlimited memory.
    pub const REAL: Thresholds = Thresholds {
        paxos: replica::Thresholds::REAL,
        ahead_slice_bytes: AHEAD_SLICE_BYTES,
        snapshot_block_bytes: BLOCK_BYTES,
        snapshot_slice_bytes: SNAPSHOT_SLICE_MAX_BYTES,
        snapshot_sync_bytes: SNAPSHOT_SYNC_BYTES,
        snapshot_free_items: SNAPSHOT_FREE_ITEMS,
        unpaced_bytes: u64::MAX,
        copied_ahead_bytes: COPIED_AHEAD_BYTES,
        file_cut_bytes: FILE_CUT_BYTES,
        serve_turn_bytes: SERVE_TURN_BYTES,
        repair_turn_bytes: REPAIR_TURN_BYTES,
        chunks_waiting: CHUNKS_WAITING_MAX,
        transfers_waiting: TRANSFERS_WAITING_MAX,
    };
}
