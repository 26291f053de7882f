//! A key as a program finds it, whether it is stored or still a draft.

use super::expiry::{LeaseNumber, Lifetime};
use super::paged::PagedString;
use super::string_ref::StringRef;
use crate::kv::collection::Collection;
use crate::kv::collection::tree::Tree;
use synod_paxos::LogTime;

/// A key that is present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found<'a> {
    /// Its value.
    pub value: Value<'a>,
    /// When it expires; `None`: never. In a read-only program, this may be slightly before
    /// [`View::now`](crate::program::View::now).
    pub deadline: Option<LogTime>,
    /// The lease that `deadline` comes from, if any. The key stays attached to it only if effects use `Deadline::Keep`,
    /// or do not set a deadline.
    pub lease: Option<LeaseNumber>,
}

/// The value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A string in one piece. [`Value::string`] also finds a paged one.
    String(&'a [u8]),
    /// An ordered map. Clone it to keep it while effects are emitted.
    Collection {
        /// The type tag.
        kind: u8,
        /// Subkeys and their values.
        elements: &'a Tree,
    },
    /// A large string that has been edited.
    Paged(&'a PagedString),
}

impl<'a> Value<'a> {
    /// The string, in whichever form it has; `None`: it is a collection.
    #[inline]
    pub fn string(self) -> Option<StringRef<'a>> {
        match self {
            Value::String(bytes) => Some(StringRef::Flat(bytes)),
            Value::Paged(string) => Some(StringRef::Paged(string)),
            Value::Collection { .. } => None,
        }
    }
}

impl<'a> From<&'a Collection> for Value<'a> {
    fn from(collection: &'a Collection) -> Value<'a> {
        Value::Collection { kind: collection.kind(), elements: collection.elements() }
    }
}

impl Found<'_> {
    pub(in crate::kv) fn lifetime(&self) -> Option<Lifetime> {
        self.lease.map(Lifetime::Leased).or(self.deadline.map(Lifetime::Until))
    }

    /// Whether its deadline has passed at `now`.
    pub(in crate::kv) fn is_due(&self, now: LogTime) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}
