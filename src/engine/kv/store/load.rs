//! What a load does: it imports elements into a collection.

use super::Store;
use super::clock::Clock;
use super::draft::Content;
use super::update::Succession;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::Expiry;
use crate::kv::data::stored::Stored;
use synod_proto::kv::command::{Answer, Previous, Versioned};
use synod_proto::kv::elements::Load;

impl Store {
    /// The answer to `load`. Only [`Answer::Written`] means that it changes its key.
    pub(in crate::kv) fn decide_load(&self, load: &Load<impl AsRef<[u8]>>) -> Answer {
        let may_change = |stored: &Stored| match load.continues {
            Some(version) => {
                stored.version() == version.get() && stored.collection().map(Collection::kind) == Some(load.kind)
            }
            None => !load.if_absent,
        };

        match self.get(load.key.as_ref()) {
            Some(stored) if !may_change(stored) => Answer::Exists {
                current: Versioned { value: bytes::Bytes::new(), created: stored.created(), version: stored.version() },
            },
            None if load.continues.is_some() => Answer::NotFound,
            _ => Answer::Written { previous: Previous::NotAsked },
        }
    }

    /// Applies a load that [`Store::decide_load`] has accepted.
    pub(in crate::kv) fn commit_load(&mut self, load: &Load<impl AsRef<[u8]>>, clock: Clock) {
        let key = load.key.as_ref();
        let kept = self.get(key).and_then(Stored::lifetime);
        let Ok(lifetime) = clock.lifetime(load.ttl, kept) else {
            // The TTL is a date that has passed, so the load removes the key.
            self.revision += 1;
            return self.commit_draft(key, None, Succession::Replacement);
        };

        let existing = if load.continues.is_some() { self.lend(key) } else { None };
        let succession = if existing.is_some() { Succession::Edit } else { Succession::Replacement };
        let mut collection = match existing.map(|draft| draft.content) {
            Some(Content::Collection(collection)) => collection,
            _ => Collection::new(load.kind),
        };
        for (subkey, value) in &load.elements {
            let element = [(subkey.as_ref(), value.as_ref())];
            let copied_bytes = collection.insert(&element);
            self.note_edit(&element, copied_bytes);
        }

        let expiry = lifetime.map(|lifetime| Expiry::of(lifetime, 0));
        self.revision += 1;
        self.commit_draft(key, Some((Content::Collection(collection), expiry)), succession);
    }
}
