//! How far a snapshot has been read, and the check of its items against the state's digest (`snapshot-is-one-slot`).
//!
//! Not here: the copies of what changes while a snapshot is read. Each table keeps its own (`cut`, `records`).

use super::clients::ClientRecords;
use super::digest::{self, DataParts, content_of};
use super::item::{ItemRef, Mismatch, Summary};
use super::session::Sessions;
use super::store::Store;
use synod_paxos::Configurations;

/// A snapshot that is being read.
#[derive(Clone, Debug)]
pub(super) struct SnapshotCursor {
    summary: Summary,
    /// The first items of the snapshot; empty once they were read.
    configurations: Configurations,
    /// Sum of the digests of all items read so far.
    sum: u64,
    parts: DataParts,
}

impl SnapshotCursor {
    pub(super) fn new(summary: Summary, configurations: Configurations) -> SnapshotCursor {
        SnapshotCursor { summary, configurations, sum: 0, parts: DataParts::default() }
    }

    /// Passes the next items to `give`, until the sizes that it returns reach `bytes_max`. Returns whether there are more.
    pub(super) fn advance(
        &mut self,
        sessions: &mut Sessions,
        clients: &mut ClientRecords,
        store: &mut Store,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        let mut given = 0;
        for configuration in std::mem::take(&mut self.configurations).iter() {
            self.sum = self.sum.wrapping_add(digest::of_configuration(configuration));
            given += give(ItemRef::Configuration(configuration));
        }
        if given > 0 {
            return true;
        }
        if sessions.next_of_cut(bytes_max, &mut self.sum, give) || clients.next_of_cut(bytes_max, &mut self.sum, give) {
            return true;
        }
        let mut counted = |item: ItemRef<'_>| {
            self.sum = self.sum.wrapping_add(self.parts.next(item));
            give(item)
        };
        store.next_of_cut(bytes_max, &mut counted)
    }

    /// After the last item: checks that the items have the digest that the state had when the snapshot began.
    pub(super) fn verify(&self) -> Result<(), Mismatch> {
        let (stated, found) = (self.summary.content, content_of(self.sum, &self.summary));
        if found == stated { Ok(()) } else { Err(Mismatch { stated, found }) }
    }
}
