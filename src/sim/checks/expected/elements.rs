//! What pages of elements must show, for current and for old versions of a collection.
//!
//! A node may have dropped any old version, so "not found" is a mistake only for the current one.

use super::{Expected, Item};
use bytes::Bytes;
use synod_paxos::Slot;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Answer, Done, ElementPage};

impl Expected {
    /// Checks the answer to a read of `version` of `key` from `rank` on. Version 0 stands for the current one.
    pub(super) fn check_elements(&self, key: &Bytes, version: u64, rank: u64, done: &Done) -> Result<(), String> {
        let current = self.item_at(key, done.slot).filter(|item| version == 0 || item.version == version);
        let page = match (&done.answer, current) {
            (Answer::Elements(page), _) => page,
            (Answer::NotFound, None) => return Ok(()),
            (Answer::NotFound, Some(item)) => return Err(format!("the key held {item:?}")),
            _ => return Err("this is no answer to it".into()),
        };

        let former = self.former_collections.get(&(key.clone(), version)).filter(|item| item.version <= done.revision);
        match current.or(former) {
            Some(item) if item.is_shown_by(page, rank) => Ok(()),
            Some(item) => Err(format!("that version was {item:?}")),
            None => Err("no collection had that version".into()),
        }
    }

    /// Whether `key` has been deleted, or replaced by a string, by this slot.
    pub(in crate::checks) fn holds_no_collection(&self, key: &Bytes, slot: Slot) -> bool {
        self.item_at(key, slot).is_none_or(|item| item.collection.is_none())
    }
}

impl Item {
    fn is_shown_by(&self, page: &ElementPage, rank: u64) -> bool {
        let Some((kind, elements)) = &self.collection else { return false };
        if (page.kind, page.version, page.ttl_ms.is_some()) != (*kind, self.version, self.expiry.is_some()) {
            return false;
        }
        // Such a page merges each field with its TTL, which `scenario::fields` checks through Redis commands.
        if *kind == EXPIRING_HASH {
            return true;
        }

        let total = elements.len() as u64;
        let shown = page.elements.iter().map(|(subkey, value)| (subkey, value));
        let expected = elements.iter().skip(rank as usize).take(page.elements.len().max(1));
        page.total == total && shown.eq(expected)
    }
}
