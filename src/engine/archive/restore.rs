//! Where in an archive a target lies.

use crate::salvage::{RestorePoint, Target};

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
