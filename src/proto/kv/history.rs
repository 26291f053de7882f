//! Recent history: reads at an old revision, and watches with previous values.
//!
//! Not here: what a node keeps for them (`synod_engine::kv`).

use super::query::{Entry, KeyChange, Query, Range, RangeContent};
use super::typed::push_tagged;
use super::value::{ValueRef, Versioned};
use bytes::{Buf, BufMut, Bytes};

/// Bytes of the three revisions and the length that an encoded transition begins with.
const NUMBERS_BYTES: usize = 28;
/// Bytes of an encoded transition beside its two strings, at most.
pub const TRANSITION_HEAD_BYTES: usize = NUMBERS_BYTES + 4;

/// A change with what it replaced: [`KeyChange::transition`]. Read both values with `typed_value`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transition {
    /// The change, as in a watch of [`Range::with_types`].
    pub change: KeyChange,
    /// The revision that created the key; `None`: the change removed it.
    pub created: Option<u64>,
    /// The key before the change, without its TTL; `None`: it was absent.
    pub previous: Option<Entry>,
}

/// A key at one revision, without its TTL and its elements.
#[derive(Clone, Copy, Debug)]
pub struct KeyState<'a> {
    /// Its bytes are empty for a collection.
    pub value: ValueRef<'a>,
    /// The kind of a collection; `None`: a string.
    pub collection: Option<u8>,
}

impl Query {
    /// This query of keys or of a range as of `revision`. With `None`, it stays as it is.
    #[must_use]
    pub fn at(self, revision: impl Into<Option<u64>>) -> Query {
        match revision.into() {
            Some(revision) => Query::At { revision, query: Box::new(self) },
            None => self,
        }
    }
}

impl Range {
    /// Asks a watch for previous values too. Read each change with [`KeyChange::transition`].
    #[must_use]
    pub fn with_previous(self) -> Range {
        match self.content {
            RangeContent::Details | RangeContent::DetailedTransitions => {
                Range { content: RangeContent::DetailedTransitions, ..self }
            }
            _ => Range { content: RangeContent::Transitions, ..self },
        }
    }
}

/// Encodes the value of a change in a watch of [`RangeContent::Transitions`]. An absent key is encoded as created at
/// revision 0, which no real key is.
pub fn encode_transition(previous: Option<KeyState<'_>>, current: Option<KeyState<'_>>) -> Bytes {
    let states = || previous.iter().chain(&current);
    let mut out = Vec::with_capacity(states().fold(TRANSITION_HEAD_BYTES, |sum, state| sum + state.value.value.len()));
    out.put_u64(current.map_or(0, |state| state.value.created));
    out.put_u64(previous.map_or(0, |state| state.value.created));
    out.put_u64(previous.map_or(0, |state| state.value.version));
    out.put_u32(previous.map_or(0, |state| 1 + state.collection.map_or(state.value.value.len(), |_| 1)) as u32);
    for state in states() {
        push_tagged(state.collection, state.value.value, &mut out);
    }
    out.into()
}

impl KeyChange {
    /// Decodes a change of a watch of [`Range::with_previous`]; `None`: it is malformed.
    pub fn transition(&self) -> Option<Transition> {
        let mut rest = self.value.clone().filter(|value| value.len() >= NUMBERS_BYTES)?;
        let created = Some(rest.get_u64()).filter(|created| *created > 0);
        let was_created = rest.get_u64();
        let version = rest.get_u64();
        let length = Some(rest.get_u32() as usize).filter(|length| *length <= rest.len())?;
        let value = Versioned { value: rest.split_to(length), created: was_created, version };
        let previous = (was_created > 0).then(|| Entry { key: self.key.clone(), value, ttl_ms: None });
        let change = KeyChange { revision: self.revision, key: self.key.clone(), value: created.map(|_| rest) };
        Some(Transition { change, created, previous })
    }
}
