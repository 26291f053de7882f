//! What watches have reported: exactly the changes of the claimed order.
//!
//! Each change that a watch reports shows a key at one revision, and takes part in the replay as a read there. A change
//! that a watch leaves out, or reports twice, is found before.

use super::order::{Contradiction, Ordered};
use super::steps::{Deed, Event, Shown, Step, has_changed};
use crate::history::{End, Function, History, Operation, Place, forms};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, KeyChange, KeyChanges, Query, Range, RangeContent, Ttl};

/// The list of one watch.
struct Reported {
    origin: usize,
    range: Range,
    after: u64,
    end: u64,
    list: KeyChanges,
}

/// Adds what watches have reported to the order.
pub(super) fn add(history: &History, order: &mut Vec<Ordered>) -> Result<(), Contradiction> {
    if !order.is_sorted_by_key(|ordered| ordered.place.revision) {
        return Ok(()); // `check_revisions` reports this contradiction
    }

    let operations = history.operations.iter().enumerate();
    let mut shown = Vec::new();
    for reported in operations.filter_map(|(origin, operation)| reported(origin, operation)) {
        check(&reported, order).map_err(|why| Contradiction {
            key: None,
            operations: history.operations.len(),
            why,
            origins: vec![reported.origin],
        })?;
        shown.extend(reported.list.changes.iter().map(|change| reported.shows(change)));
    }

    if !shown.is_empty() {
        order.append(&mut shown);
        // A reported change comes after the change itself, and before other reads at its revision.
        order.sort_by_key(|ordered| {
            let is_shown_change = ordered.call == 0 && ordered.place.slot == 0;
            (ordered.place.revision, !ordered.deed.has_changed, !is_shown_change)
        });
    }
    Ok(())
}

fn reported(origin: usize, operation: &Operation) -> Option<Reported> {
    let End::Ok { value, time, .. } = &operation.end else {
        return None;
    };
    let (Function::Watch, Query::Changes { range, after }) = (operation.function, forms::query(&operation.argument)?)
    else {
        return None;
    };
    Some(Reported { origin, range, after, end: *time, list: forms::changes(value)? })
}

/// Whether a watch reports a change at this revision for each of these keys that it covers.
pub(super) fn has_all(watch: &Operation, keys: &[Bytes], revision: u64) -> bool {
    let Some(Reported { range, list, .. }) = reported(0, watch) else {
        return true;
    };
    let changes = list.changes.iter().filter(|change| change.revision == revision);
    let listed: BTreeSet<&Bytes> = changes.map(|change| &change.key).collect();
    keys.iter().all(|key| !range.contains(key) || listed.contains(key))
}

/// Checks that a watch has reported exactly the changes of this order. Returns the reason if it certainly has not.
fn check(reported: &Reported, order: &[Ordered]) -> Result<(), String> {
    let after = reported.after;
    let upto = reported.list.revision;
    let mut last = after;
    let mut listed: BTreeSet<(u64, &Bytes)> = BTreeSet::new();
    for KeyChange { revision, key, .. } in &reported.list.changes {
        let is_next = *revision >= last && *revision > after && *revision <= upto;
        if !is_next || !reported.range.contains(key) || !listed.insert((*revision, key)) {
            let key = synod_command::render::quote(key);
            return Err(format!("a watch after revision {after} reports {key} at revision {revision} out of order"));
        }
        last = *revision;
    }

    // Each change in the watched revisions must be reported, and only with the keys that it changed.
    let first = order.partition_point(|ordered| ordered.place.revision <= after);
    let within = order[first..].iter().take_while(|ordered| ordered.place.revision <= upto);
    for ordered in within.filter(|ordered| ordered.deed.has_changed) {
        let revision = ordered.place.revision;
        let keys = changed_keys(&ordered.deed);
        // A revoke does not name the keys that it removes. `super::attached` compares them.
        let revokes =
            ordered.deed.sightings.iter().any(|sighting| matches!(sighting.event, Event::Revoked { keys: 1.. }));

        let is_reported = |key: &Bytes| listed.contains(&(revision, key));
        let left_out = keys
            .iter()
            .find(|(key, is_certain)| **is_certain && !revokes && reported.range.contains(key) && !is_reported(key));
        if let Some((key, _)) = left_out {
            let key = synod_command::render::quote(key);
            return Err(format!(
                "a watch after revision {after} leaves out the change of {key} at revision {revision}"
            ));
        }

        // The revision of a prefix delete has all of its keys, or as many as a transaction can have.
        if let Some(deleted) = ordered.deed.deleted
            && keys.keys().all(|key| reported.range.contains(key))
            && (keys.keys().filter(|key| is_reported(key)).count() as u64) < deleted.min(ACTIONS_MAX as u64)
        {
            return Err(format!("a watch after revision {after} leaves out keys that revision {revision} has deleted"));
        }

        let mut of_revision = reported
            .list
            .changes
            .iter()
            .filter(|change| change.revision == revision && !(revokes && change.value.is_none()));
        if let Some(KeyChange { key, .. }) = of_revision.find(|change| !keys.contains_key(&change.key)) {
            let key = synod_command::render::quote(key);
            return Err(format!("a watch reports a change of {key} at revision {revision}, which changed other keys"));
        }
    }
    Ok(())
}

/// The keys that an operation has changed, and whether that is certain: a transaction may create a key and remove it
/// again.
fn changed_keys(deed: &Deed) -> BTreeMap<&Bytes, bool> {
    let mut keys = BTreeMap::new();
    for step in &deed.steps {
        let Step::Ran { action, answer } = step else { continue };
        if !step.writes() || answer.as_ref().is_some_and(|answer| !has_changed(action, answer)) {
            continue;
        }

        let is_first = !keys.contains_key(action.key());
        let is_certain = match action {
            Action::Del { .. } => is_first && answer.is_some(),
            Action::Put { ttl: Ttl::At(_), .. } | Action::Expire { ttl: Ttl::At(_), .. } => false,
            _ => true,
        };
        keys.insert(action.key(), is_certain);
    }
    keys
}

impl Reported {
    /// A change, as a read of its key at its revision. It may have happened long before the watch began.
    fn shows(&self, change: &KeyChange) -> Ordered {
        let has_values = self.range.content == RangeContent::Values;
        let shown = change.value.as_ref().map(|value| Shown {
            value: has_values.then(|| value.clone()),
            version: Some(change.revision),
            ttl_ms: None,
        });

        let key = change.key.clone();
        Ordered {
            origin: self.origin,
            call: 0,
            end: Some(self.end),
            place: Place { slot: 0, revision: change.revision, version: None },
            deed: Deed { steps: vec![Step::Saw { key, shown }], ..Deed::default() },
        }
    }
}
