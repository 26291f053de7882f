//! Operations with unknown outcomes whose revision an answer shows.
//!
//! A version in an answer that no operation has claimed is that of an operation with an unknown outcome. If only one
//! can have written the value, it certainly ran, at this revision, and on all of its keys. This is how a transaction
//! that ran only in part is found.

use super::order::{Contradiction, Ordered};
use super::pages;
use super::steps::{Deed, Shown, Step};
use crate::history::{End, Function, History, Place, forms};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::kv::{Action, Query, RangeContent};

/// An operation with an unknown outcome, and what it may have done.
type Attempted = (usize, Vec<Vec<Step>>);

/// Finds the operations on several keys whose outcome is unknown, but whose revision an answer shows. They certainly
/// ran, so they are removed from `attempts`, and returned with their places in the order.
pub(super) fn pinned(
    history: &History,
    order: &[Ordered],
    claimed: &[u64],
    attempts: &mut Vec<Attempted>,
) -> Result<Vec<Ordered>, Contradiction> {
    let is_on_several_keys = |(_, alternatives): &Attempted| is_on_several_keys(alternatives);
    if !attempts.iter().any(is_on_several_keys) {
        return Ok(Vec::new());
    }

    // For each key, the actions that may have written it, with the indexes of their attempt and its alternative.
    let mut writers: BTreeMap<&Bytes, Vec<(usize, usize, &Action)>> = BTreeMap::new();
    for (attempt, (_, alternatives)) in attempts.iter().enumerate() {
        for (number, steps) in alternatives.iter().enumerate() {
            let writes = steps.iter().filter(|step| step.writes());
            for step in writes {
                if let Step::Ran { action, .. } = step {
                    writers.entry(action.key()).or_default().push((attempt, number, action));
                }
            }
        }
    }

    // A version that no completed operation claims pins an attempt to that revision, if no other action can have
    // written it.
    let mut pins: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    for ordered in order {
        for step in ordered.deed.steps.iter().chain(&seen_in_page(history, ordered)) {
            let Step::Saw { key, shown: Some(shown) } = step else {
                continue;
            };
            let Some(version) = shown.version.filter(|version| claimed.binary_search(version).is_err()) else {
                continue;
            };

            let possible = writers.get(key).into_iter().flatten();
            let mut possible = possible.filter(|(_, _, action)| may_leave(action, shown));
            let (Some((attempt, number, _)), None) = (possible.next(), possible.next()) else {
                continue;
            };
            if !is_on_several_keys(&attempts[*attempt]) {
                continue;
            }

            let (_, earlier) = *pins.entry(*attempt).or_insert((*number, version));
            if earlier != version {
                return Err(Contradiction {
                    key: Some(key.clone()),
                    operations: order.len(),
                    why: format!("one operation has run twice, at the revisions {earlier} and {version}"),
                    origins: vec![attempts[*attempt].0, ordered.origin],
                });
            }
        }
    }

    let mut ran = Vec::with_capacity(pins.len());
    // In descending order, so that `swap_remove` does not move an attempt that is still to be taken.
    for (attempt, (number, revision)) in pins.into_iter().rev() {
        let (origin, mut alternatives) = attempts.swap_remove(attempt);
        ran.push(Ordered {
            origin,
            call: history.operations[origin].invoked,
            end: None,
            place: Place { slot: 0, revision, version: None },
            deed: Deed { steps: alternatives.swap_remove(number), has_changed: true, ..Deed::default() },
        });
    }
    Ok(ran)
}

/// Whether the steps read or write more than one key.
pub(super) fn is_on_several_keys(alternatives: &[Vec<Step>]) -> bool {
    let mut keys = alternatives.iter().flatten().map(Step::key);
    let first = keys.next();
    keys.any(|key| Some(key) != first)
}

/// The entries of a page.
fn seen_in_page(history: &History, ordered: &Ordered) -> Vec<Step> {
    let operation = &history.operations[ordered.origin];
    let (Function::Range, End::Ok { value, .. }) = (operation.function, &operation.end) else {
        return Vec::new();
    };
    let (Some(query), Some(page)) = (forms::query(&operation.argument), forms::page(value)) else {
        return Vec::new();
    };

    let content = match query {
        Query::Leases(_) | Query::At { .. } | Query::RevisionAt(_) => return Vec::new(),
        Query::Keys(_) => RangeContent::Values,
        Query::Range(range) | Query::Changes { range, .. } => range.content,
    };
    let entries = page.entries.iter();
    entries.map(|entry| pages::saw(&entry.key, Some(entry), content)).collect()
}

/// Whether the key may look like this after the action.
fn may_leave(action: &Action, shown: &Shown) -> bool {
    match action {
        Action::Put { value, .. } | Action::PutWithLease { value, .. } => {
            shown.value.as_ref().is_none_or(|shown| shown == value)
        }
        Action::Get { .. } | Action::Del { .. } => false,
        // The value depends on the one before.
        _ => true,
    }
}
