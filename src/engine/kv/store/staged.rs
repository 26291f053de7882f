//! Applies the effects of one program to the store.
//!
//! The effects first change drafts. Only the final value of each key gets a version, so a watch sees no intermediate one.
//!
//! `effects-split-revisions`: A program takes a new revision after every 1,024 keys, and before their values exceed what
//! a watch can report at once. [`Expiry`] has only eleven bits to order the keys of one revision. The revisions remain one
//! write (`writes-show-whole`).

use super::Store;
use super::draft::{self, Content, Draft, Drafts, Located, Staging};
use super::update::{Removal, Succession};
use crate::kv::collection::Collection;
use crate::kv::collection::field_ttls::FieldTtls;
use crate::kv::collection::tree::{Element, Tree};
use crate::kv::data::expiry::{Expiry, Lifetime};
use crate::kv::data::found::Found;
use crate::kv::data::stored::{self, Stored};
use smallvec::SmallVec;
use std::ops::Range;
use synod_paxos::LogTime;
use synod_proto::kv::command::{Command, Op, SMALL_VALUE_BYTES_MAX};
use synod_proto::kv::effect::Effect;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{ChangeCause, WriteSpan};

/// Maximum bytes of keys and strings in one revision, unless it has one key.
const REVISION_BYTES_MAX: usize = 2 * SMALL_VALUE_BYTES_MAX;

/// Effects that are prefetched at once. The leaves for more would displace each other from the cache.
const PREFETCHED_EFFECTS: usize = 2048;

/// A program's keys are prefetched if it changes more than the first number, but only up to the second.
const PREFETCHED_KEYS: Range<usize> = 16..1024;
/// Keys for which the staging table keeps memory between programs.
const KEPT_KEYS: usize = 64;

/// The store, seen through its staging table.
struct Staged<'s> {
    store: &'s mut Store,
    now: LogTime,
}

impl Store {
    /// Applies `effects` at log time `now`. Returns the latest own deadline of the keys that they changed, and
    /// with `counts_fields` also of their fields. `is_divisible`: see [`WriteSpan::is_divisible`].
    pub(in crate::kv) fn apply_effects<'e>(
        &mut self,
        effects: impl Iterator<Item = Effect<'e>>,
        now: LogTime,
        counts_fields: bool,
        is_divisible: bool,
    ) -> Option<LogTime> {
        let mut staged = Staged { store: self, now };

        // Consecutive insertions into one collection are applied together. Their key is encoded once, so it is the same slice.
        let mut run = SmallVec::<Element<'_>, 8>::new();
        let mut run_key: &[u8] = b"";
        let mut flushed_databases = 0;
        for effect in effects {
            let Some(key) = effect.changed_key() else {
                if let Effect::FlushRecord { databases } = effect {
                    flushed_databases |= databases;
                }
                continue;
            };
            match effect {
                Effect::Insert { subkey, value, .. }
                    if std::ptr::eq(key, run_key) && run.len() < draft::RUN_LEN_MAX =>
                {
                    run.push((subkey, value));
                }
                _ => {
                    draft::insert_all(run_key, &run, &mut staged);
                    run.clear();
                    run_key = key;
                    draft::apply(effect, staged.locate(key), &mut staged);
                }
            }
        }
        draft::insert_all(run_key, &run, &mut staged);
        let flushes = (flushed_databases != 0).then(|| self.flushes_of(flushed_databases));

        // Commit the final value of each key. A revision has a bounded size, so a program may take several.
        let first_revision = self.revision + 1;
        let mut index = 0;
        let mut bytes = 0;
        let mut latest = None;
        let mut keys = std::mem::take(&mut self.staging);
        if keys.iter().nth(PREFETCHED_KEYS.start).is_some() {
            self.prefetch_keys(keys.iter().take(PREFETCHED_KEYS.end).map(|(key, _)| &**key));
        }
        for (key, Staging { draft, succession, has_expired }) in keys.drain_sorted() {
            let size = key.len() + draft.as_ref().map_or(0, |draft| draft.content.string_bytes());
            if index == ACTIONS_MAX || bytes + size > REVISION_BYTES_MAX {
                index = 0;
                bytes = 0;
            }

            let changed = draft.map(|Draft { content, lifetime }| {
                latest = latest.max(lifetime.and_then(Lifetime::own_deadline));
                if counts_fields && let Content::Collection(collection) = &content {
                    latest = latest.max(collection.field_ttls().and_then(FieldTtls::last_deadline));
                }
                (content, lifetime.map(|lifetime| Expiry::of(lifetime, index)))
            });

            self.revision += u64::from(index == 0);
            if has_expired {
                // Only the history keeps the mark of a removal, so nodes need not agree on its cause.
                self.remove(&key, Removal::Timeout(ChangeCause::Expiry));
            } else {
                self.commit_draft(&key, changed, succession);
            }
            self.recent.note_program();
            index += 1;
            bytes += size;
        }

        if let Some(flushes) = flushes {
            self.record_flushes(flushes);
        }

        keys.shrink(KEPT_KEYS);
        self.staging = keys;
        self.end_write(first_revision, is_divisible);
        latest
    }

    /// Notes that the revisions from `first` on, if there are any, are one write.
    #[inline]
    pub(in crate::kv) fn end_write(&mut self, first: u64, is_divisible: bool) {
        let last = self.revision;
        if first < last || (is_divisible && first == last) {
            let forgotten = self.recent.complete_after().min(self.history.oldest(last));
            self.writes.push(WriteSpan { first, last, is_divisible }, forgotten);
        }
    }

    /// A draft of `key`, which must be followed by [`Store::commit_draft`]. A collection is moved out of the map, so that
    /// changing it copies nothing, unless a snapshot needs it.
    pub(super) fn lend(&mut self, key: &[u8]) -> Option<Draft> {
        let stored = self.map.get_mut(key)?;
        if stored.collection().is_none() || self.capture.as_ref().is_some_and(|capture| capture.needs(key, stored)) {
            return Some(Draft::of(stored));
        }

        let edited = self.ended.keeps_edited.then(|| stored.clone());
        self.totals.subtract_value(key, stored);
        let content = Content::Collection(stored.take_collection()?);
        self.totals.add_value(key, stored);
        let lifetime = stored.lifetime();

        if let Some(edited) = edited {
            self.keep_ended(edited, Succession::Edit);
        }
        Some(Draft { content, lifetime })
    }

    /// Makes one change of a program or a load, in the current revision. `None` removes the key.
    pub(super) fn commit_draft(
        &mut self,
        key: &[u8],
        changed: Option<(Content, Option<Expiry>)>,
        succession: Succession,
    ) {
        match changed {
            Some((Content::String(value), expiry)) => {
                let shared = (value.len() > stored::SMALL_BYTES_MAX).then(|| stored::Content::String(value.clone()));
                self.set(key, &value, shared, expiry, succession);
            }
            Some((Content::Paged(string), expiry)) => self.set_paged(key, string, expiry, succession),
            Some((Content::Collection(collection), expiry)) => {
                self.set(key, b"", Some(stored::Content::Collection(collection)), expiry, succession);
            }
            None => {
                let was_stored = self.remove(key, Removal::Write);
                if !was_stored {
                    // The program created the key and removed it. A transaction that watches it must notice that.
                    let mark = self.calendar.mark_write();
                    self.note_removal(key, mark, None);
                }
            }
        }
    }

    /// Prefetches the places of the first elements that `commands` insert.
    pub(in crate::kv) fn prefetch_insertions<B: AsRef<[u8]>>(&self, commands: &[Command<B>]) {
        let programs = commands.iter().filter_map(|command| match &command.op {
            Op::Effects(effects) => Some(effects.iter()),
            _ => None,
        });
        self.prefetch_elements(programs.flatten().take(PREFETCHED_EFFECTS).filter_map(|effect| match effect {
            Effect::Insert { key, subkey, .. } => Some((key, subkey)),
            _ => None,
        }));
    }

    /// Prefetches the places of these subkeys in the collections at their keys ([`Tree::prefetch`]).
    pub(in crate::kv) fn prefetch_elements<'q>(&'q self, elements: impl Iterator<Item = (&'q [u8], &'q [u8])>) {
        let mut last: (&[u8], Option<&Collection>) = (b"", None);
        Tree::prefetch(elements.filter_map(|(key, subkey)| {
            if key != last.0 {
                last = (key, self.get(key).and_then(Stored::collection));
            }
            Some((last.1?.elements(), subkey))
        }));
    }
}

impl Staged<'_> {
    /// The staged key. If it is new, `first` makes its draft.
    fn stage(&mut self, at: Located<'_>, first: impl FnOnce(&mut Store) -> Option<Draft>) -> &mut Staging {
        let place = at.place.unwrap_or_else(|| {
            let draft = first(self.store);
            self.store.staging.insert(at.key, Staging { draft, succession: Succession::Edit, has_expired: false })
        });
        self.store.staging.at_mut(place)
    }

    /// Whether the store has a hash at `key` whose fields are all due.
    fn is_expired_hash(&self, key: &[u8]) -> bool {
        // Skip the lookup if no hash has field TTLs, as in most stores.
        !self.store.expiring_hashes().is_empty()
            && self.store.get(key).and_then(Stored::field_ttls).is_some_and(|ttls| ttls.are_all_due(self.now))
    }
}

impl Drafts for Staged<'_> {
    #[inline]
    fn locate<'k>(&mut self, key: &'k [u8]) -> Located<'k> {
        Located { key, place: self.store.staging.find(key) }
    }

    #[inline]
    fn find(&self, at: Located<'_>) -> Option<Found<'_>> {
        let found = match at.place {
            Some(place) => self.store.staging.at(place).1.draft.as_ref()?.found(self.store.leases()),
            None => self.store.found(self.store.get(at.key)?),
        };
        (!found.is_due(self.now)).then_some(found)
    }

    fn copy(&self, at: Located<'_>) -> Option<Draft> {
        match at.place {
            Some(place) => self.store.staging.at(place).1.draft.clone(),
            None => self.store.get(at.key).map(Draft::of),
        }
    }

    fn edit(&mut self, at: Located<'_>) -> Option<&mut Draft> {
        self.stage(at, |store| store.lend(at.key)).draft.as_mut()
    }

    #[cold]
    fn split(&mut self, at: Located<'_>) {
        // An earlier effect may have given the key another value, which the write then splits as a draft.
        let string = self.find(at).and_then(|found| found.value.string()).unwrap_or_default();
        let is_stored = self.store.get(at.key).is_some_and(|stored| stored.string().is_same_unsplit(string));

        if is_stored
            && let Some(pages) = self.store.split_string(at.key)
            && let Some(place) = at.place
            && let Some(draft) = &mut self.store.staging.at_mut(place).draft
        {
            draft.content = Content::Paged(pages);
        }
    }

    fn set(&mut self, at: Located<'_>, draft: Option<Draft>) {
        let has_expired = draft.is_none() && at.place.is_none() && self.is_expired_hash(at.key);
        let staging = self.stage(at, |_| None);
        staging.has_expired = has_expired;
        if draft.is_none() {
            staging.succession = Succession::Recreation;
        } else if staging.succession == Succession::Edit {
            staging.succession = Succession::Replacement;
        }
        let old = std::mem::replace(&mut staging.draft, draft);
        if let Some(old) = &old {
            self.store.work.bytes += old.content.string_bytes() as u64;
        }
        draft::retire(old, &mut self.store.garbage);
    }

    fn insert(&mut self, at: Located<'_>, run: &[Element<'_>]) {
        if let Some(collection) = self.edit(at).and_then(Draft::collection) {
            let copied_bytes = collection.insert(run);
            self.store.note_edit(run, copied_bytes);
        }
    }

    fn cut(&mut self, at: Located<'_>, rank: usize, count: usize) {
        if let Some(collection) = self.edit(at).and_then(Draft::collection) {
            let copied_bytes = collection.cut(rank, count);
            self.store.note_edit(&[], copied_bytes);
        }
        self.store.garbage.note_change();
    }
}
