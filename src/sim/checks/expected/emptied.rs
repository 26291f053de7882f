//! What it means in the plain store that a watch is told of an emptied range.

use super::{Expected, Item};
use bytes::Bytes;
use synod_proto::kv::{Emptied, KeyChange};

impl Expected {
    /// A key that the range has kept, although it is said to be emptied.
    pub(in crate::checks) fn survivor_of(&self, emptied: &Emptied) -> Option<&Bytes> {
        let keys = self.versions.range(emptied.start.clone()..).map(|(key, _)| key);
        keys.take_while(|key| emptied.contains(key)).find(|key| {
            let kept = self.item_before(key, emptied.revision + 1).filter(|item| item.version < emptied.revision);
            kept.is_some_and(|item| !self.flushes.hide(key, item.version, emptied.revision))
        })
    }

    /// Whether `change` only deletes a key that its receiver has already dropped for one of the `told` ranges.
    pub(in crate::checks) fn is_implied(&self, change: &KeyChange, told: &[Emptied]) -> bool {
        let KeyChange { revision, key, .. } = change;
        if told.is_empty() || !self.flushes.deletes.contains(&(*revision, key.clone())) {
            return false;
        }

        let version = self.item_before(key, *revision).map_or(0, |item| item.version);
        told.iter().any(|emptied| emptied.contains(key) && (version + 1..=*revision).contains(&emptied.revision))
    }

    fn item_before(&self, key: &Bytes, revision: u64) -> Option<&Item> {
        self.versions.get(key)?.range(..revision).next_back()?.1.as_ref()
    }
}
