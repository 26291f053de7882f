//! A program's view of the plain store: the true state at the program's place in the log, without an overlay.

use super::effects::Changed;
use super::{Expected, Item};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};
use synod_engine::kv::Tree;
use synod_engine::program::{Found, Stop, Value, View, Visitor};
use synod_paxos::LogTime;
use synod_proto::kv::Effect;
use synod_proto::versions::Capability;
use synod_proto::wire::effect::EffectWriter;

/// A view without bounds, which never makes a program wait.
pub(in crate::checks) struct PlainView<'a> {
    store: &'a Expected,
    version: u16,
    rng: Rng,
    changed: Changed,
    effects: EffectWriter,
    /// Both as they were when the unit began.
    before: (Changed, EffectWriter),
    /// The elements of the collection that was read last.
    elements: Tree,
}

impl<'a> PlainView<'a> {
    pub(in crate::checks) fn new(store: &'a Expected, version: u16, seed: u64) -> PlainView<'a> {
        PlainView {
            store,
            version,
            rng: Rng::with_seed(seed),
            changed: Changed::new(),
            effects: EffectWriter::default(),
            before: Default::default(),
            elements: Tree::default(),
        }
    }

    /// The encoded effects.
    pub(in crate::checks) fn finish(self) -> Bytes {
        self.effects.finish()
    }
}

impl View for PlainView<'_> {
    fn now(&self) -> LogTime {
        self.store.log_time
    }

    fn unix_ms(&self) -> u64 {
        self.store.unix_ms
    }

    fn has(&self, capability: Capability) -> bool {
        capability.is_in(self.version)
    }

    fn random(&mut self) -> u64 {
        self.rng.u64(..)
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        let Some(Item { value, collection, expiry, .. }) = self.store.live(key, &self.changed) else {
            return Ok(None);
        };

        let value = match collection {
            None => Value::String(value),
            Some((kind, elements)) => {
                self.elements = elements.iter().collect();
                let kind = *kind;
                let elements = &self.elements;
                Value::Collection { kind, elements }
            }
        };
        let deadline = expiry.map(|(time, _)| time);
        Ok(Some(Found { value, deadline, lease: None }))
    }

    fn scan(&mut self, bounds: (Bound<&[u8]>, Bound<&[u8]>), visit: &mut Visitor<'_>) -> Result<(), Stop> {
        let keys: BTreeSet<Bytes> = self.store.present.keys().chain(self.changed.keys()).cloned().collect();
        for key in keys.iter().filter(|key| RangeBounds::<[u8]>::contains(&bounds, &key[..])) {
            if self.get(key)?.is_some_and(|found| visit(key, found).is_break()) {
                break;
            }
        }
        Ok(())
    }

    fn any_changed(&mut self, keys: &[(Bytes, u64)]) -> Result<bool, Stop> {
        Ok(keys.iter().any(|(key, revision)| {
            let mut later = self.store.changes.iter().rev().take_while(|(at, ..)| at > revision);
            let mut flushed = self.store.flushes.keys_between(*revision, u64::MAX);
            self.changed.contains_key(key)
                || flushed.any(|flushed| flushed == key)
                || later
                    .any(|(at, changed, _)| changed == key && !self.store.flushes.deletes.contains(&(*at, key.clone())))
        }))
    }

    fn emit(&mut self, effect: Effect<'_>) -> Result<(), Stop> {
        self.effects.push(effect).map_err(Stop::Invalid)?;
        self.store.apply(effect, &mut self.changed);
        Ok(())
    }

    fn mark_conditional(&mut self) {}

    fn spend(&mut self, _: u64) -> Result<(), Stop> {
        Ok(())
    }

    fn steps_left(&self) -> u64 {
        synod_engine::program::UNIT_STEPS
    }

    fn begin_unit(&mut self) -> Result<(), Stop> {
        self.before = (self.changed.clone(), self.effects.clone());
        Ok(())
    }

    fn end_unit(&mut self) -> Result<(), Stop> {
        self.begin_unit()
    }

    fn undo_unit(&mut self) {
        (self.changed, self.effects) = self.before.clone();
    }
}
