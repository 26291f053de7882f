//! Where in an archive a target lies.

use super::names::LogName;
use crate::salvage::{RestorePoint, Target};
use synod_paxos::Slot;

/// Clocks that differ by less than this count as equal.
const CLOCK_ERROR_MS: u64 = 60_000;

/// The index of the history that has the target, or else of the one before the target. `spans` has the first and the last
/// point of each history. The error lists several histories that have the target's revision.
pub fn choose_history(spans: &[[RestorePoint; 2]], target: Target) -> Result<usize, Vec<usize>> {
    let has_revision = |index: &usize| {
        let [first, last] = spans[*index];
        matches!(target, Target::Revision(revision) if (first.revision..=last.revision).contains(&revision))
    };
    let found = Vec::from_iter((0..spans.len()).filter(has_revision));
    match found[..] {
        [] => Ok(spans.iter().rposition(|[first, _]| !target.precedes(*first)).unwrap_or(0)),
        [index] => Ok(index),
        _ => Err(found),
    }
}

/// Whether an entry is dated well after a Unix time at which it was already in a file.
pub fn is_misdated(entry_ms: u64, file_ms: u64) -> bool {
    entry_ms.saturating_sub(file_ms) > CLOCK_ERROR_MS
}

/// Whether a replay up to the Unix time `target_ms` may lack writes. It has stopped after the slot `applied`, because the
/// next entry is dated `entry_ms`, but a clock that was ahead may have given it that date.
pub fn may_stop_too_early(logs: &[LogName], applied: Slot, target_ms: u64, entry_ms: u64) -> bool {
    let (before, after): (Vec<&LogName>, Vec<_>) = logs.iter().partition(|log| log.end.slot <= applied);
    let complete_ms = before.iter().map(|log| log.end.unix_ms).max().unwrap_or(0);
    // A file that is dated before an earlier one comes from a clock that was behind, and proves nothing.
    let disproves = |log: &&LogName| log.end.unix_ms >= complete_ms && is_misdated(entry_ms, log.end.unix_ms);
    complete_ms < target_ms && after.iter().any(disproves)
}
