//! Finding one version of a collection: in the map, or among those that have ended.
//!
//! `old-elements-are-exact`: A read that names a version gets the elements of that version, or none. Versions never
//! repeat, and an edit leaves no old version behind, so nothing is rebuilt or approximated.
//!
//! Not here: the pages that clients get (`machine::clients::elements`).

use crate::kv::collection::Collection;
use crate::kv::history::ended::{DatedTime, EndedCollections};
use crate::kv::state::State;
use synod_paxos::LogTime;

/// One version of a collection, now or in the past.
#[derive(Clone, Copy, Debug)]
pub struct CollectionVersion<'s> {
    /// The kind and the elements.
    pub collection: &'s Collection,
    pub(crate) version: u64,
    /// When it expires, or would have; `None`: never.
    pub(crate) deadline: Option<LogTime>,
    /// `None`: it is the key's current version.
    pub(crate) ended_at: Option<DatedTime>,
}

impl State {
    /// The collection that `key` holds or has held with this `version`; 0 means the current one. `None`: that version
    /// is a string, or this node does not have it.
    pub fn collection_version(&self, key: &[u8], version: u64) -> Option<CollectionVersion<'_>> {
        if let Some(stored) = self.visible(key).filter(|stored| version == 0 || stored.version() == version) {
            let collection = stored.collection()?;
            let deadline = self.deadline(stored);
            return Some(CollectionVersion { collection, version: stored.version(), deadline, ended_at: None });
        }

        let ended = self.ended_collections().get(key, version)?;
        let collection = ended.stored.collection()?;
        Some(CollectionVersion { collection, version, deadline: ended.deadline, ended_at: Some(ended.ended_at) })
    }

    /// The collections that this node keeps after their end.
    pub fn ended_collections(&self) -> &EndedCollections {
        &self.store().ended
    }
}
