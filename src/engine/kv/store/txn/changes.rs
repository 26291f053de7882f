//! The changes that a transaction has decided on, and how they enter the store.

use super::lease_actions::LeaseDrafts;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::{Expiry, LeaseNumber};
use crate::kv::data::paged::PagedString;
use crate::kv::data::stored::{Content, Stored};
use crate::kv::data::string_ref::StringRef;
use crate::kv::store::Store;
use crate::kv::store::update::{Removal, Succession};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::collections::btree_map::BTreeMap;

/// The changes of a transaction.
#[derive(Debug, Default)]
pub(in crate::kv) struct Changes<'a> {
    /// The new value of each key, or `None` if it is removed. Only a revoke brings keys that no action names.
    pub(in crate::kv) keys: BTreeMap<Cow<'a, [u8]>, Option<NewValue<'a>>>,
    pub(in crate::kv) leases: LeaseDrafts<'a>,
    /// Bytes of the values that an action has set, and a later one has replaced, removed or rolled back.
    pub(super) replaced_bytes: usize,
}

/// A value that a transaction sets.
#[derive(Debug)]
pub(in crate::kv) struct NewValue<'a> {
    pub(super) content: NewContent<'a>,
    pub(in crate::kv) expiry: Option<Expiry>,
    /// An earlier action removed the key, so it counts as created now, also if the store has it.
    pub(in crate::kv) is_new: bool,
}

/// What a key holds after an action.
#[derive(Debug)]
pub(super) enum NewContent<'a> {
    String(Cow<'a, [u8]>),
    Paged(PagedString),
    /// The collection that the key keeps when only its expiry changes.
    Collection(Collection),
}

impl<'a> Changes<'a> {
    /// Drops all changes. Building their strings was work all the same.
    pub(super) fn discard(self, store: &Store) -> Changes<'a> {
        let built = self.keys.iter().map(|(key, new)| match new.as_ref().map(|new| &new.content) {
            Some(NewContent::String(value)) => value.len(),
            Some(NewContent::Paged(string)) => string.page_bytes_not_in(store.get(key).and_then(Stored::paged)),
            Some(NewContent::Collection(_)) | None => 0,
        });
        Changes { replaced_bytes: self.replaced_bytes + built.sum::<usize>(), ..Changes::default() }
    }
}

impl NewContent<'_> {
    /// The string, which is empty for a collection.
    pub(super) fn string(&self) -> StringRef<'_> {
        match self {
            NewContent::String(value) => StringRef::Flat(value),
            NewContent::Paged(string) => StringRef::Paged(string),
            NewContent::Collection(_) => StringRef::default(),
        }
    }

    pub(super) fn collection(&self) -> Option<&Collection> {
        let NewContent::Collection(collection) = self else { return None };
        Some(collection)
    }
}

impl NewValue<'_> {
    fn succession(&self) -> Succession {
        if self.is_new {
            Succession::Recreation
        } else if self.content.collection().is_some() {
            Succession::Edit
        } else {
            Succession::Replacement
        }
    }
}

impl Store {
    /// Makes the changes of a transaction, with one revision for all of them.
    pub(in crate::kv) fn commit_all(&mut self, changes: &Changes<'_>) {
        self.revision += u64::from(!changes.keys.is_empty());
        self.work.bytes += changes.replaced_bytes as u64;

        for (id, head) in changes.leases.remaining() {
            self.set_lease(id, head);
        }

        let revoked = BTreeSet::from_iter(changes.leases.revoked());
        for (key, change) in &changes.keys {
            match change {
                Some(new) => match &new.content {
                    NewContent::String(value) => self.set(key, value, None, new.expiry, new.succession()),
                    NewContent::Paged(string) => self.set_paged(key, string.clone(), new.expiry, new.succession()),
                    NewContent::Collection(collection) => {
                        self.set(key, b"", Some(Content::Collection(collection.clone())), new.expiry, new.succession());
                    }
                },
                None if !revoked.is_empty() && self.lease_of(key).is_some_and(|lease| revoked.contains(&lease)) => {
                    self.remove(key, Removal::Revocation);
                }
                // The key may be absent from the store, if the transaction has both created and removed it.
                None => drop(self.remove(key, Removal::Write)),
            }
        }

        for number in revoked {
            self.remove_lease(number);
        }
    }

    fn lease_of(&self, key: &[u8]) -> Option<LeaseNumber> {
        self.get(key)?.lifetime()?.lease()
    }
}
