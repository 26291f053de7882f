//! The order that the store claims, and its checks against revisions and real time.

use super::steps::Deed;
use crate::history::Place;
use bytes::Bytes;

/// Why the claimed order is wrong.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::check) struct Contradiction {
    /// The key with the contradiction, if it is about one.
    pub key: Option<Bytes>,
    /// Number of operations on this key, or in the history.
    pub operations: usize,
    /// One sentence.
    pub why: String,
    /// Indexes of the operations that contradict each other.
    pub origins: Vec<usize>,
}

/// An operation with its place in the order.
#[derive(Debug)]
pub(super) struct Ordered {
    pub(super) origin: usize,
    pub(super) call: u64,
    /// The time at which it ended. `None`: its outcome is unknown, and it has a place only because another answer shows
    /// its revision.
    pub(super) end: Option<u64>,
    pub(super) place: Place,
    pub(super) deed: Deed,
}

/// Whether two neighbors are operations on leases whose order the store does not report.
pub(super) fn is_tie(one: &Ordered, next: &Ordered) -> bool {
    let is_open = |ordered: &Ordered| !ordered.deed.has_changed && !ordered.deed.sightings.is_empty();
    (one.place.slot, one.place.revision) == (next.place.slot, next.place.revision) && is_open(one) && is_open(next)
}

/// Checks that revisions never decrease and that no two changes share one. Returns those of all changes, ascending.
pub(super) fn check_revisions(order: &[Ordered]) -> Result<Vec<u64>, Contradiction> {
    let mut claimed: Vec<u64> = Vec::new();
    let mut before: Option<&Ordered> = None;
    for ordered in order {
        let last = before.map_or(0, |before| before.place.revision);
        let is_taken = ordered.deed.has_changed && claimed.last() == Some(&ordered.place.revision);
        if ordered.place.revision < last || is_taken {
            let why = if is_taken {
                "two changes have the same revision"
            } else {
                "the revision decreases from one slot to a later one"
            };
            return Err(two(order.len(), why, before, ordered));
        }

        if ordered.deed.has_changed {
            claimed.push(ordered.place.revision);
        }
        before = Some(ordered);
    }
    Ok(claimed)
}

/// Compares the order with real time. Operations that touch at the same instant count as concurrent.
pub(super) fn check_real_time(order: &[Ordered]) -> Result<(), Contradiction> {
    let mut latest: Option<&Ordered> = None;
    for ordered in order {
        if latest.is_some_and(|latest| ordered.end.is_some_and(|end| end < latest.call)) {
            let why = "in the order that the store reports, an operation comes after one that began when it had ended";
            return Err(two(order.len(), why, latest, ordered));
        }
        if latest.is_none_or(|latest| latest.call < ordered.call) {
            latest = Some(ordered);
        }
    }
    Ok(())
}

fn two(operations: usize, why: &str, first: Option<&Ordered>, second: &Ordered) -> Contradiction {
    Contradiction {
        key: None,
        operations,
        why: why.to_owned(),
        origins: first.into_iter().chain([second]).map(|ordered| ordered.origin).collect(),
    }
}

/// For each operation, the earliest end time among it and all later operations in the order. An operation that was
/// called after that time cannot have run before it.
pub(super) fn bounds(order: &[Ordered]) -> Vec<u64> {
    let mut bounds: Vec<u64> = Vec::with_capacity(order.len());
    let mut earliest = u64::MAX;
    for ordered in order.iter().rev() {
        earliest = earliest.min(ordered.end.unwrap_or(u64::MAX));
        bounds.push(earliest);
    }
    bounds.reverse();
    bounds
}

pub(super) fn place_text(ordered: &Ordered) -> String {
    let Place { slot, revision, .. } = ordered.place;
    match slot {
        0 => format!("the operation of revision {revision}"),
        _ => format!("the operation of slot {slot} and revision {revision}"),
    }
}
