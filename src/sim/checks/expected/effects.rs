//! What effects do to the plain store.

use super::{Expected, Item, REVISION_KEYS_MAX};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::field_ttls::{by_field, is_reserved};
use synod_paxos::LogTime;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Answer, ChangeCause, Command, Deadline, Effect, Effects};

/// The keys that a program has changed. `None`: removed.
pub(super) type Changed = BTreeMap<Bytes, Option<Item>>;

/// A revision of a program ends before its keys and strings exceed this size, unless it has one key.
const REVISION_BYTES_MAX: usize = 2 << 20;

impl Expected {
    /// Applies the effects of a program. `later`: the remaining commands of the entry.
    pub(super) fn effects(&mut self, effects: &Effects, later: &[Command]) -> Answer {
        let mut changed = Changed::new();
        let mut flushed = 0;
        let mut recorded = 0;
        for effect in effects.iter() {
            self.apply(effect, &mut changed);
            match effect {
                Effect::Flush { databases } => flushed |= databases,
                Effect::FlushRecord { databases } => recorded |= databases,
                _ => {}
            }
        }

        if recorded != 0 {
            let has_keys = !self.record_flush(recorded).is_empty();
            self.flushes.meetings.inner_flushes += u64::from(has_keys && !self.flushes.keys.is_empty());
        }
        self.commit(changed, effects);

        if flushed != 0 {
            self.flush(flushed);
            self.delete_flushed(later);
        }
        effects.reply.clone().map_or(Answer::ReplyLost, Answer::Program)
    }

    /// Makes the changes of a program, in as many revisions as they need (`effects-split-revisions`).
    fn commit(&mut self, changed: Changed, effects: &Effects) {
        let first = self.revision + 1;
        for keys in revisions_of(changed) {
            self.revision += 1;
            for (index, (key, item)) in keys.into_iter().enumerate() {
                self.lease_events.effects += u64::from(self.lease_of(&key).is_some());
                let item = item.map(|item| Item {
                    created: if item.created == first { self.revision } else { item.created },
                    version: self.revision,
                    expiry: item.expiry.map(|(time, _)| (time, index)),
                    ..item
                });
                let mut own_effects = effects.iter().filter(|effect| effect.changed_key() == Some(&key[..]));
                let has_expired =
                    self.is_expired_hash(&key) && own_effects.all(|effect| matches!(effect, Effect::Remove { .. }));
                self.provenances.timeout = has_expired.then_some(ChangeCause::Expiry);
                self.set(&key, item);
            }
        }
        self.provenances.timeout = None;

        if self.revision > first {
            self.large_writes.push((first, self.revision));
            self.flushes.meetings.large_writes += u64::from(!self.flushes.keys.is_empty());
        }
    }

    /// The last revision of the write that has made `revision`.
    pub(in crate::checks) fn end_of_write(&self, revision: u64) -> u64 {
        let write = self.large_writes.iter().find(|(first, last)| (*first..*last).contains(&revision));
        write.map_or(revision, |(_, last)| *last)
    }

    /// Whether `key` holds a hash whose fields are all due.
    fn is_expired_hash(&self, key: &[u8]) -> bool {
        let Some(Item { collection: Some((EXPIRING_HASH, elements)), .. }) = self.present.get(key) else {
            return false;
        };
        let is_due = |field: &Bytes| {
            let deadline = elements.get(&by_field(field)[..]).and_then(|deadline| deadline.first_chunk());
            deadline.is_some_and(|deadline| u64::from_be_bytes(*deadline) <= self.log_time.0)
        };
        !elements.is_empty() && elements.keys().filter(|subkey| !is_reserved(subkey)).all(is_due)
    }

    pub(super) fn apply(&self, effect: Effect<'_>, changed: &mut Changed) {
        if let Some(key) = effect.changed_key()
            && let Some(item) = self.after(effect, key, changed)
        {
            changed.insert(Bytes::copy_from_slice(key), item);
        }
    }

    /// `key` after these changes, unless it is absent or due.
    pub(super) fn live<'a>(&'a self, key: &[u8], changed: &'a Changed) -> Option<&'a Item> {
        let stored = changed.get(key).map_or(self.present.get(key), Option::as_ref);
        stored.filter(|item| item.expiry.is_none_or(|(time, _)| time > self.log_time))
    }

    /// Returns what `key` holds after `effect`. `Some(None)`: the key is removed. `None`: the effect changes nothing,
    /// because it does not fit the key or is only a message.
    fn after(&self, effect: Effect<'_>, key: &[u8], changed: &Changed) -> Option<Option<Item>> {
        let stored = changed.get(key).map_or(self.present.get(key), Option::as_ref);
        let live = |key: &[u8]| self.live(key, changed);
        let empty = Item {
            value: Bytes::new(),
            collection: None,
            created: stored.map_or(self.revision + 1, |item| item.created),
            version: 0,
            expiry: None,
            lease: None,
        };
        let lifetime = |deadline| match deadline {
            Deadline::Never => (None, None),
            Deadline::At(time) => (Some::<(LogTime, usize)>((time, 0)), None),
            Deadline::Keep => live(key).map_or((None, None), |item| (item.expiry, item.lease.clone())),
        };

        let mut item = live(key).cloned();
        match effect {
            Effect::Put { value, deadline, .. } => {
                let value = Bytes::copy_from_slice(value);
                let (expiry, lease) = lifetime(deadline);
                item = Some(Item { value, expiry, lease, ..empty });
            }
            Effect::Write { offset, part, .. } => {
                let item = Some(item.get_or_insert(empty)).filter(|item| item.collection.is_none())?;
                let mut value = item.value.to_vec();
                let start = offset as usize;
                value.resize(value.len().max(start + part.len()), 0);
                value[start..start + part.len()].copy_from_slice(part);
                item.value = value.into();
            }
            Effect::SetDeadline { deadline, .. } => {
                let item = item.as_mut()?;
                (item.expiry, item.lease) = lifetime(deadline);
            }
            Effect::Remove { .. } => drop(item.take()?),
            Effect::Copy { from, .. } => {
                let created = empty.created;
                item = Some(Item { created, lease: None, ..live(from)?.clone() });
            }
            Effect::Create { kind, .. } => {
                let collection = Some((kind, BTreeMap::new()));
                item = Some(Item { collection, ..empty });
            }
            Effect::SetKind { kind, .. } => item.as_mut()?.collection.as_mut()?.0 = kind,
            Effect::Insert { subkey, value, .. } => {
                let (_, elements) = item.as_mut()?.collection.as_mut()?;
                elements.insert(Bytes::copy_from_slice(subkey), Bytes::copy_from_slice(value));
            }
            Effect::Cut { rank, count, .. } => {
                let (_, elements) = item.as_mut()?.collection.as_mut()?;
                let before = elements.len();
                let mut ranks = 0..;
                elements.retain(|_, _| ranks.next().is_some_and(|at| at < rank || at - rank >= count));
                if elements.len() == before {
                    return None;
                }
            }
            Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. }
            | Effect::FlushRecord { .. }
            | Effect::Flush { .. } => {
                return None;
            }
        }
        Some(item)
    }
}

/// The changes of each revision, in order.
fn revisions_of(changed: Changed) -> Vec<Vec<(Bytes, Option<Item>)>> {
    let mut revisions: Vec<Vec<_>> = Vec::new();
    let mut bytes = 0;
    for (key, item) in changed {
        let size = key.len() + item.as_ref().map_or(0, |item| item.value.len());
        match revisions.last_mut() {
            Some(last) if last.len() < REVISION_KEYS_MAX && bytes + size <= REVISION_BYTES_MAX => {
                bytes += size;
                last.push((key, item));
            }
            _ => {
                bytes = size;
                revisions.push(vec![(key, item)]);
            }
        }
    }
    revisions
}
