//! Limits on what a node holds outside its queues: client records, watches, reads at old revisions, and
//! requesters that wait for a change.
//!
//! Not here: the tables themselves (`kv::clients`, `clients`, `watches`).

use crate::kv::State;
use crate::machine::refusals::{not_done, refuse, refuse_for};
use crate::memory_shares::Share;
use synod_proto::wire::{Code, Outcome, RefusalCause};

/// Maximum number of reads at old revisions that are in progress.
const OLD_READS_MAX: usize = 64;
/// Maximum number of requesters waiting for one change of version or members.
const CHANGE_WAITERS_MAX: usize = 1_000;

/// Whether the client `id` has a record, or can get one.
#[inline]
pub(in crate::machine) fn check_client_record(state: &State, id: u128) -> Result<(), Outcome> {
    if state.clients().has_place_for(id) {
        Ok(())
    } else {
        Err(no_place_for_client())
    }
}

pub(super) fn no_place_for_client() -> Outcome {
    refuse_for(
        RefusalCause::OtherReplies,
        "too many replies are kept for clients: their table is full until some expire".into(),
    )
}

/// Whether all watches may take `bytes`, at a node with this much memory.
pub(in crate::machine) fn check_watches(bytes: usize, memory_bytes: Option<u64>) -> Result<(), Outcome> {
    if bytes <= Share::Watches.bytes(memory_bytes) {
        Ok(())
    } else {
        Err(not_done(Code::Busy))
    }
}

/// Whether a connection with `own` of `all` reads at old revisions may begin another. It gets no more places than remain free,
/// so that it cannot lock the others out.
pub(in crate::machine) fn check_old_read(own: usize, all: usize) -> Result<(), Outcome> {
    if own + all < OLD_READS_MAX {
        Ok(())
    } else {
        Err(refuse(Code::Busy, "too many reads at old revisions are in progress".into()))
    }
}

/// Whether another requester may wait for a change of version or members, beside `waiters`.
pub(in crate::machine) fn check_change_waiter(waiters: usize) -> Result<(), Outcome> {
    if waiters < CHANGE_WAITERS_MAX { Ok(()) } else { Err(not_done(Code::Busy)) }
}
