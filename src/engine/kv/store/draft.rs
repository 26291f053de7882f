//! What an effect does to its key.
//!
//! `effects-have-one-meaning`: Only [`apply`] and [`insert_all`] interpret effects. The leader's overlay and every
//! node's state both use them, so they agree. They skip an effect that does not fit, and never panic.
//!
//! Not here: where drafts are kept (`programs::overlay` at the leader, [`super::staged`] while an entry is applied).

use super::leases::Leases;
use super::update::Succession;
use crate::kv::collection::Collection;
use crate::kv::collection::tree::{Element, Garbage};
use crate::kv::data::expiry::Lifetime;
use crate::kv::data::found::{Found, Value};
use crate::kv::data::paged::{LARGE_STRING_BYTES_MIN, PagedString};
use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::tables::ordered_map::Place;
use bytes::Bytes;
use synod_proto::kv::effect::{Deadline, Effect};

/// Maximum number of elements that callers collect for [`insert_all`].
pub(in crate::kv) const RUN_LEN_MAX: usize = 128;

/// A key that effects are changing. It has no revisions yet.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Draft {
    pub(in crate::kv) content: Content,
    pub(in crate::kv) lifetime: Option<Lifetime>,
}

#[derive(Clone, Debug)]
pub(in crate::kv) enum Content {
    /// Never a slice of a larger buffer, because the store may keep it.
    String(Bytes),
    Paged(PagedString),
    Collection(Collection),
}

/// A key while the effects of one program are applied to the store.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Staging {
    pub(in crate::kv) draft: Option<Draft>,
    /// How the draft relates to what the store holds.
    pub(super) succession: Succession,
    /// The only change of the key was to remove a hash whose fields had all expired.
    pub(super) has_expired: bool,
}

/// A key that has been searched for among the drafts. It is valid until the next change.
#[derive(Clone, Copy)]
pub(in crate::kv) struct Located<'k> {
    pub(in crate::kv) key: &'k [u8],
    /// `None`: it has no draft, so the store decides.
    pub(in crate::kv) place: Option<Place>,
}

/// Keys that effects can change.
pub(in crate::kv) trait Drafts {
    fn locate<'k>(&mut self, key: &'k [u8]) -> Located<'k>;

    /// The key, unless it is absent or due.
    fn find(&self, at: Located<'_>) -> Option<Found<'_>>;

    /// A copy of a key that [`Drafts::find`] finds.
    fn copy(&self, at: Located<'_>) -> Option<Draft>;

    /// A key that [`Drafts::find`] finds, to change it in place.
    fn edit(&mut self, at: Located<'_>) -> Option<&mut Draft>;

    /// Precedes a write into a large string in one piece (`strings-split-in-place`).
    fn split(&mut self, at: Located<'_>);

    /// Replaces or removes a key.
    fn set(&mut self, at: Located<'_>, draft: Option<Draft>);

    /// Sets elements of a collection that [`Drafts::find`] finds.
    fn insert(&mut self, at: Located<'_>, run: &[Element<'_>]);

    /// Removes elements that exist in such a collection.
    fn cut(&mut self, at: Located<'_>, rank: usize, count: usize);
}

/// Drops a draft, or leaves that to `garbage` if it is a large collection.
pub(in crate::kv) fn retire(draft: Option<Draft>, garbage: &mut Garbage) {
    if let Some(Content::Collection(collection)) = draft.map(|draft| draft.content) {
        collection.retire(garbage);
    }
}

/// Applies `effect`, which has passed [`Effect::check`], to its [changed key](Effect::changed_key).
#[inline]
pub(in crate::kv) fn apply(effect: Effect<'_>, key: Located<'_>, keys: &mut impl Drafts) {
    let found = match effect {
        Effect::Put { deadline: Deadline::Never | Deadline::At(_), .. } | Effect::Create { .. } => None, // keeps nothing
        _ => keys.find(key),
    };

    let kept = found.and_then(|found| found.lifetime());
    let resolve = |deadline| match deadline {
        Deadline::Never => None,
        Deadline::At(time) => Some(Lifetime::Until(time)),
        Deadline::Keep => kept,
    };
    let new = |content, lifetime| Some(Draft { content, lifetime });

    match (effect, found.map(|found| found.value)) {
        (Effect::Put { value, deadline, .. }, _) => {
            let value = Bytes::copy_from_slice(value);
            keys.set(key, new(Content::String(value), resolve(deadline)));
        }
        (Effect::Write { offset, part, .. }, None) => {
            let mut content = Content::String(Bytes::new());
            content.write(offset as usize, part);
            keys.set(key, new(content, None));
        }
        (Effect::Write { offset, part, .. }, Some(value @ (Value::String(_) | Value::Paged(_)))) => {
            if value.string().and_then(StringRef::unsplit).is_some() {
                keys.split(key);
            }
            if let Some(draft) = keys.edit(key) {
                draft.content.write(offset as usize, part);
            }
        }
        (Effect::SetDeadline { deadline, .. }, Some(_)) => {
            if let Some(draft) = keys.edit(key) {
                draft.content.page_if_large(0);
                draft.lifetime = resolve(deadline);
            }
        }
        (Effect::Remove { .. }, Some(_)) => keys.set(key, None),
        (Effect::Copy { from, .. }, _) => {
            let from = keys.locate(from);
            // The copy gets the current deadline of a lease, but does not join it: that takes a right to the lease.
            if let Some(deadline) = keys.find(from).map(|found| found.deadline)
                && let Some(copy) = keys.copy(from)
            {
                keys.set(key, new(copy.content, deadline.map(Lifetime::Until)));
            }
        }
        (Effect::Create { kind, .. }, _) => keys.set(key, new(Content::Collection(Collection::new(kind)), None)),
        (Effect::SetKind { kind, .. }, Some(Value::Collection { .. })) => {
            if let Some(collection) = keys.edit(key).and_then(Draft::collection) {
                collection.set_kind(kind);
            }
        }
        (Effect::Insert { subkey, value, .. }, Some(Value::Collection { .. })) => keys.insert(key, &[(subkey, value)]),
        (Effect::Cut { rank, count, .. }, Some(Value::Collection { elements, .. })) => {
            let count = count.min((elements.len() as u64).saturating_sub(rank));
            if count > 0 {
                keys.cut(key, rank as usize, count as usize);
            }
        }
        // The effect does not fit what the key holds, or has no key. It changes no draft.
        (
            Effect::Write { .. }
            | Effect::SetDeadline { .. }
            | Effect::Remove { .. }
            | Effect::SetKind { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. },
            _,
        ) => {}
    }
}

/// Applies an [`Effect::Insert`] for each element.
#[inline]
pub(in crate::kv) fn insert_all(key: &[u8], run: &[Element<'_>], keys: &mut impl Drafts) {
    if run.is_empty() {
        return;
    }
    let at = keys.locate(key);
    if let Some(Found { value: Value::Collection { .. }, .. }) = keys.find(at) {
        keys.insert(at, run);
    }
}

/// `value` with `part` at `offset`. Copies `value` only if it is shared.
fn written(value: Bytes, offset: usize, part: &[u8]) -> Bytes {
    let end = offset + part.len();
    let length = value.len().max(end);
    let mut value = value.try_into_mut().map(Vec::from).unwrap_or_else(|shared| {
        let mut copy = Vec::with_capacity(length);
        copy.extend_from_slice(&shared);
        copy
    });

    if length > value.capacity() {
        // A series of appends needs spare capacity to take linear time. Only 1/64 is added, because no quota counts it.
        value.reserve_exact(length - value.len() + value.len() / 64);
    }

    value.resize(length, 0);
    value[offset..end].copy_from_slice(part);
    value.into()
}

impl Content {
    /// Writes `part` at `offset` of a string, which grows as needed.
    fn write(&mut self, offset: usize, part: &[u8]) {
        self.page_if_large(offset + part.len());
        match self {
            Content::String(value) => *value = written(std::mem::take(value), offset, part),
            Content::Paged(string) => string.write(offset, part),
            Content::Collection(_) => {}
        }
    }

    /// Precedes an edit that reaches up to `end`. A string that is large by then becomes paged.
    #[inline]
    fn page_if_large(&mut self, end: usize) {
        if let Content::String(value) = self
            && value.len().max(end) >= LARGE_STRING_BYTES_MIN
        {
            *self = Content::Paged(PagedString::new(std::mem::take(value)));
        }
    }

    /// The length of a string; 0 for a collection.
    pub(super) fn string_bytes(&self) -> usize {
        match self {
            Content::String(value) => value.len(),
            Content::Paged(string) => string.len(),
            Content::Collection(_) => 0,
        }
    }
}

impl Draft {
    /// A copy of a stored key.
    pub(in crate::kv) fn of(stored: &Stored) -> Draft {
        Draft {
            content: match (stored.collection(), stored.paged()) {
                (Some(collection), _) => Content::Collection(collection.clone()),
                (None, Some(string)) => Content::Paged(string.clone()),
                (None, None) => Content::String(stored.to_versioned().value),
            },
            lifetime: stored.lifetime(),
        }
    }

    pub(in crate::kv) fn collection(&mut self) -> Option<&mut Collection> {
        match &mut self.content {
            Content::Collection(collection) => Some(collection),
            Content::String(_) | Content::Paged(_) => None,
        }
    }

    pub(in crate::kv) fn value(&self) -> Value<'_> {
        match &self.content {
            Content::String(value) => Value::String(value),
            Content::Paged(string) => Value::Paged(string),
            Content::Collection(collection) => collection.into(),
        }
    }

    #[inline]
    pub(in crate::kv) fn found(&self, leases: &Leases) -> Found<'_> {
        leases.found(self.value(), self.lifetime)
    }
}
