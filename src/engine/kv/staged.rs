//! Applies the effects of one program, or a load of elements, to the store.
//!
//! The effects first change drafts. Only the final value of each key gets a version, so a watch sees no intermediate one.
//!
//! `effects-split-revisions`: A program takes a new revision after every 1,024 keys, and before their values exceed what
//! a watch can report at once. [`Expiry`] has only eleven bits to order the keys of one revision. Reads still see all of
//! a program or none of it.

use super::actions::Clock;
use super::collection::Collection;
use super::command::VALUE_BYTES_MAX;
use super::command::{Answer, Previous, Versioned};
use super::draft::{self, Content, Draft, Drafts};
use super::effect::Effects;
use super::elements::Load;
use super::expiry::{Expiry, Lifetime};
use super::key::Key;
use super::store::Store;
use super::stored::Stored;
use super::txn::ACTIONS_MAX;
use crate::program::Found;
use std::collections::BTreeMap;
use synod_paxos::LogTime;

/// Maximum bytes of keys and strings in one revision, unless it has one key.
const REVISION_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

struct Staged<'s> {
    store: &'s mut Store,
    now: LogTime,
    /// Boxed, because a node of the map would otherwise be too large for the allocator's fast path.
    keys: BTreeMap<Key, Box<Staging>>,
}

#[derive(Default)]
struct Staging {
    draft: Option<Draft>,
    /// An effect removed the key, so it counts as created now, also if the store has it.
    was_removed: bool,
}

impl Store {
    /// Applies `effects` at log time `now`. Returns the latest own deadline of the keys that they changed.
    pub(super) fn apply_effects(&mut self, effects: &Effects<impl AsRef<[u8]>>, now: LogTime) -> Option<LogTime> {
        let mut staged = Staged {
            store: self,
            now,
            keys: BTreeMap::new(),
        };
        effects.iter().for_each(|effect| draft::apply(effect, &mut staged));
        let (mut index, mut bytes, mut latest) = (0, 0, None);
        for (key, staging) in staged.keys {
            let Staging { draft, was_removed } = *staging;
            let size = key.len()
                + match draft.as_ref().map(|draft| &draft.content) {
                    Some(Content::String(value)) => value.len(),
                    Some(Content::Collection(_)) | None => 0,
                };
            if index == ACTIONS_MAX || bytes + size > REVISION_BYTES_MAX {
                (index, bytes) = (0, 0);
            }
            let changed = draft.map(|Draft { content, lifetime }| {
                latest = latest.max(lifetime.and_then(Lifetime::own_deadline));
                (content, lifetime.map(|lifetime| Expiry::of(lifetime, index)))
            });
            self.commit_draft(&key, changed, was_removed, index == 0);
            self.note_program();
            (index, bytes) = (index + 1, bytes + size);
        }
        latest
    }

    /// The answer to `load`. Only [`Answer::Written`] means that it changes its key.
    pub(super) fn decide_load(&self, load: &Load<impl AsRef<[u8]>>) -> Answer {
        let may_change = |stored: &Stored| match load.continues {
            Some(version) => {
                stored.version() == version.get() && stored.collection().map(Collection::kind) == Some(load.kind)
            }
            None => !load.if_absent,
        };
        match self.get(load.key.as_ref()) {
            Some(stored) if !may_change(stored) => Answer::Exists {
                current: Versioned {
                    value: bytes::Bytes::new(),
                    created: stored.created(),
                    version: stored.version(),
                },
            },
            None if load.continues.is_some() => Answer::NotFound,
            _ => Answer::Written {
                previous: Previous::NotAsked,
            },
        }
    }

    /// Applies a load that [`Store::decide_load`] has accepted.
    pub(super) fn commit_load(&mut self, load: &Load<impl AsRef<[u8]>>, clock: Clock) {
        let key = load.key.as_ref();
        let kept = self.get(key).and_then(Stored::lifetime);
        let Ok(lifetime) = clock.lifetime(load.ttl, kept) else {
            return self.commit_draft(key, None, false, true);
        };
        let mut collection = match load.continues.and_then(|_| self.lend(key)).map(|draft| draft.content) {
            Some(Content::Collection(collection)) => collection,
            _ => Collection::new(load.kind),
        };
        for (subkey, value) in &load.elements {
            collection.insert(subkey.as_ref(), value.as_ref());
        }
        let expiry = lifetime.map(|lifetime| Expiry::of(lifetime, 0));
        self.commit_draft(key, Some((Content::Collection(collection), expiry)), false, true);
    }
}

impl Drafts for Staged<'_> {
    fn find(&self, key: &[u8]) -> Option<Found<'_>> {
        let found = match self.keys.get(key) {
            Some(staging) => staging.draft.as_ref().map(|draft| draft.found(self.store.leases())),
            None => self.store.get(key).map(|stored| self.store.found(stored)),
        };
        found.filter(|found| !found.is_due(self.now))
    }

    fn copy(&self, key: &[u8]) -> Option<Draft> {
        match self.keys.get(key) {
            Some(staging) => staging.draft.clone(),
            None => self.store.get(key).map(Draft::of),
        }
    }

    fn edit(&mut self, key: &[u8]) -> Option<&mut Draft> {
        if !self.keys.contains_key(key) {
            let (draft, was_removed) = (self.store.lend(key), false);
            self.keys.insert(key.into(), Box::new(Staging { draft, was_removed }));
        }
        self.keys.get_mut(key)?.draft.as_mut()
    }

    fn set(&mut self, key: &[u8], draft: Option<Draft>) {
        let staging = self.keys.entry(key.into()).or_default();
        staging.was_removed |= draft.is_none();
        if let Some(Content::Collection(old)) = std::mem::replace(&mut staging.draft, draft).map(|old| old.content) {
            self.store.retire(old);
        }
    }
}
