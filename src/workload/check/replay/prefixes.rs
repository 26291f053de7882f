//! Prefix deletes. One names no keys, so it deletes each key with its prefix that any operation of the history may write.
//!
//! A watch may report the keys of a large delete at later revisions. Each such change only shows that its key is absent.

use super::Replay;
use super::order::{Contradiction, Ordered, place_text};
use super::steps::Step;
use super::worlds::Limits;
use crate::history::{Function, History, forms};
use bytes::Bytes;
use std::collections::BTreeSet;
use synod_proto::kv::Action;

/// Gives all prefix deletes their steps: those that were done, and the `attempts`, whose outcomes are unknown.
pub(super) fn add_steps(history: &History, order: &mut [Ordered], attempts: &mut [(usize, Vec<Vec<Step>>)]) {
    if !history.operations.iter().any(|operation| operation.function == Function::DeletePrefix) {
        return;
    }

    let done = order.iter().flat_map(|ordered| &ordered.deed.steps);
    let attempted = attempts.iter().flat_map(|(_, alternatives)| alternatives.iter().flatten());
    let written: BTreeSet<Bytes> = done.chain(attempted).filter(|step| step.writes()).map(Step::key).cloned().collect();

    let steps_of = |origin: usize| {
        let operation = &history.operations[origin];
        if operation.function != Function::DeletePrefix {
            return None;
        }
        let prefix = forms::bytes_of(&operation.argument)?;
        let keys = written.range(prefix.clone()..).take_while(|key| key.starts_with(&prefix));
        Some(Vec::from_iter(keys.map(|key| Step::Ran { action: Action::del(key.clone()), answer: None })))
    };

    for ordered in order {
        if let Some(steps) = steps_of(ordered.origin) {
            ordered.deed.steps = steps;
        }
    }
    for (origin, alternatives) in attempts {
        alternatives.extend(steps_of(*origin));
    }
}

impl Replay<'_> {
    /// Compares the count of a prefix delete with the keys before it. Where it is uncertain whether a key is present, the
    /// right count lies between two bounds.
    pub(super) fn compare_deleted(&self, ordered: &Ordered, bound: u64) -> Result<(), Contradiction> {
        let Some(deleted) = ordered.deed.deleted else { return Ok(()) };

        let limits = Limits::new(bound, &self.claimed, &self.leases);
        let mut least = 0;
        let mut most = 0;
        for step in &ordered.deed.steps {
            let (present, absent) = self.keys[step.key()].may_be(&limits);
            least += u64::from(!absent);
            most += u64::from(present);
        }
        if (least..=most).contains(&deleted) {
            return Ok(());
        }

        let place = place_text(ordered);
        let why = format!("{place} deletes {deleted} keys, and in the order that the store reports there are {least}");
        Err(self.about_history(why, vec![ordered.origin]))
    }
}
