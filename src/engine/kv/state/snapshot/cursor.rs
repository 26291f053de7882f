//! How far a snapshot has been read, and the check of its items against the state's digest (`snapshot-is-one-slot`).
//!
//! Not here: the copies of what changes while a snapshot is read. Each table keeps its own (`store::capture`,
//! `clients::records`).

use super::pace::Pace;
use crate::kv::clients::ClientRecords;
use crate::kv::clients::session::Sessions;
use crate::kv::clients::users::Users;
use crate::kv::data::content::{self, DataParts, content_of};
use crate::kv::data::item::{Flush, ItemRef, Mismatch, PrefixDelete, Summary};
use crate::kv::digest;
use crate::kv::store::Store;
use std::ops::Range;
use std::sync::Arc;
use synod_paxos::Configurations;
use synod_proto::cluster_config::StoredConfig;
use synod_proto::kv::UserNumber;

/// A snapshot that is being read.
#[derive(Clone, Debug)]
pub(in crate::kv) struct SnapshotCursor {
    summary: Summary,
    /// The first items of the snapshot; empty once they were read.
    configurations: Configurations,
    /// `None` once it was read, or if there is none.
    cluster_config: Option<Arc<StoredConfig>>,
    /// The time of the last change; 0 once it was read, or if there is none.
    last_change_ms: u64,
    /// The last flush of each database; empty once they were read.
    flushes: Vec<Flush>,
    /// The unfinished prefix deletes; empty once they were read.
    prefix_deletes: Vec<PrefixDelete>,
    /// The numbers of the users that are left to read. Their table only grows, so it needs no copy.
    users: Range<u16>,
    /// Sum of the digests of all items read so far.
    sum: u64,
    parts: DataParts,
    /// `None`: changes may copy all data.
    pub(super) pace: Option<Pace>,
}

impl SnapshotCursor {
    pub(in crate::kv) fn new(
        summary: Summary,
        configurations: Configurations,
        cluster_config: Option<Arc<StoredConfig>>,
        store: &Store,
        users: usize,
    ) -> SnapshotCursor {
        SnapshotCursor {
            summary,
            configurations,
            cluster_config,
            last_change_ms: store.calendar.last_change_ms(),
            flushes: store.flushes.records().collect(),
            prefix_deletes: store.flushes.unfinished_deletes().to_vec(),
            users: 1..users as u16 + 1,
            sum: 0,
            parts: DataParts::default(),
            pace: None,
        }
    }

    /// Passes the configurations, the table, the time of the last change and the flushes to `give`, once. Returns whether it took
    /// any bytes.
    pub(super) fn advance_head(&mut self, give: &mut dyn FnMut(ItemRef<'_>) -> usize) -> bool {
        let mut given = 0;
        for configuration in std::mem::take(&mut self.configurations).iter() {
            self.sum = self.sum.wrapping_add(digest::of_encoded(&**configuration));
            given += give(ItemRef::Configuration(configuration));
        }
        if let Some(stored) = self.cluster_config.take() {
            self.sum = self.sum.wrapping_add(digest::of_encoded(&*stored));
            given += give(ItemRef::ClusterConfig(&stored));
        }
        if let unix_ms @ 1.. = std::mem::take(&mut self.last_change_ms) {
            self.sum = self.sum.wrapping_add(content::of_last_change(unix_ms));
            given += give(ItemRef::LastChange { unix_ms });
        }
        for flush in std::mem::take(&mut self.flushes) {
            self.sum = self.sum.wrapping_add(content::of_flush(flush));
            given += give(ItemRef::Flush(flush));
        }
        for delete in std::mem::take(&mut self.prefix_deletes) {
            self.sum = self.sum.wrapping_add(content::of_prefix_delete(&delete));
            given += give(ItemRef::PrefixDelete(&delete));
        }
        given > 0
    }

    /// The same for the next users, until the sizes that `give` returns reach `bytes_max`.
    pub(super) fn advance_users(
        &mut self,
        users: &Users,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        let mut given = 0;
        while given < bytes_max
            && let Some(number) = self.users.next().map(UserNumber)
        {
            let name = users.name(number).expect("user-numbers-are-final: the table only grows");
            self.sum = self.sum.wrapping_add(content::of_user(number, name));
            given += give(ItemRef::User { number, name });
        }
        given > 0
    }

    /// Passes the next sessions, clients, leases or keys to `give`, until the sizes that it returns reach `bytes_max`.
    /// Returns whether there are more.
    pub(in crate::kv) fn advance(
        &mut self,
        sessions: &mut Sessions,
        clients: &mut ClientRecords,
        store: &mut Store,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        if sessions.next_of_capture(bytes_max, &mut self.sum, give)
            || clients.next_of_capture(bytes_max, &mut self.sum, give)
        {
            return true;
        }
        let mut counted = |item: ItemRef<'_>| {
            self.sum = self.sum.wrapping_add(self.parts.next(item));
            give(item)
        };
        store.next_of_capture(bytes_max, &mut counted)
    }

    /// After the last item: checks that the items have the digest that the state had when the snapshot began.
    pub(super) fn verify(&self) -> Result<(), Mismatch> {
        let stated = self.summary.content;
        let found = content_of(self.sum, &self.summary);
        if found == stated { Ok(()) } else { Err(Mismatch { stated, found }) }
    }
}
