//! The changes that a transaction has decided on, and how they enter the store.

use super::lease_actions::LeaseDrafts;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::{Expiry, LeaseNumber};
use crate::kv::data::stored::Content;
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
    /// Bytes of the values that an action has set, and a later one has replaced or removed.
    pub(super) replaced_bytes: usize,
}

/// A value that a transaction sets.
#[derive(Debug)]
pub(in crate::kv) struct NewValue<'a> {
    pub(in crate::kv) value: Cow<'a, [u8]>,
    /// The collection that the key keeps, in place of a value, when only its expiry changes.
    pub(in crate::kv) collection: Option<Collection>,
    pub(in crate::kv) expiry: Option<Expiry>,
    /// An earlier action removed the key, so it counts as created now, also if the store has it.
    pub(in crate::kv) is_new: bool,
}

impl NewValue<'_> {
    fn succession(&self) -> Succession {
        if self.is_new {
            Succession::Recreation
        } else if self.collection.is_some() {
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
            self.leases.set(id, head);
        }

        let revoked = BTreeSet::from_iter(changes.leases.revoked());
        for (key, change) in &changes.keys {
            match change {
                Some(new) => {
                    let content = new.collection.clone().map(Content::Collection);
                    self.set(key, &new.value, content, new.expiry, new.succession());
                }
                None if !revoked.is_empty() && self.lease_of(key).is_some_and(|lease| revoked.contains(&lease)) => {
                    self.remove(key, Removal::Revocation);
                }
                // The key may be absent from the store, if the transaction has both created and removed it.
                None => drop(self.remove(key, Removal::Write)),
            }
        }

        for number in revoked {
            self.leases.remove(number);
        }
    }

    fn lease_of(&self, key: &[u8]) -> Option<LeaseNumber> {
        self.get(key)?.lifetime()?.lease()
    }
}
