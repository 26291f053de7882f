//! The state as a whole: reading it into a snapshot, building it from one, and freeing the one that was replaced.

use super::cursor::SnapshotCursor;
use crate::kv::clients::ClientRecords;
use crate::kv::clients::session::Sessions;
use crate::kv::clients::users::Users;
use crate::kv::collection::tree::tidy_allocator;
use crate::kv::data::content::content_of;
use crate::kv::data::item::{ItemRef, Mismatch, Summary};
use crate::kv::digest::{self, Digest};
use crate::kv::history::notices::Notices;
use crate::kv::state::State;
use crate::kv::store::Store;
use synod_paxos::Configurations;
use synod_paxos::ids::LogTime;
use synod_paxos::rules::Rules;

impl State {
    /// The summary for a snapshot of the current state.
    pub fn summary(&self) -> Summary {
        let mut summary = Summary {
            slot: self.snapshot_slot(),
            revision: self.store.revision(),
            log_time: self.log_time,
            digest: self.digest.value(),
            content: 0,
            keys: self.store.keys() as u64,
            sessions: self.sessions.len() as u64,
            clients: self.clients.len() as u64,
            version: self.version,
            bytes: self.store.bytes(),
            timeline: self.timeline,
        };

        let parts = [self.store.content(), self.sessions.content(), self.clients.content(), self.users.content()];
        let configurations = self.configurations.iter().map(|part| digest::of_encoded(&**part));
        let cluster_config = self.cluster_config.as_deref().map(digest::of_encoded);
        summary.content =
            content_of(configurations.chain(cluster_config).chain(parts).fold(0, u64::wrapping_add), &summary);
        summary
    }

    /// Begins a snapshot of the current state. Entries that are applied later do not change it. Ends an earlier
    /// snapshot. Needs memory for everything that changes before it was read, at most as much as the current state
    /// unless it is paced.
    pub fn begin_snapshot(&mut self) -> Summary {
        let summary = self.summary();
        self.sessions.begin_capture(self.applied);
        self.clients.begin_capture(self.applied);
        self.store.begin_capture();
        let configurations = self.configurations.clone();
        let cluster_config = self.cluster_config.clone();
        self.snapshot =
            Some(SnapshotCursor::new(summary, configurations, cluster_config, &self.store, self.users.len()));
        summary
    }

    /// Passes the next items to `give`: configurations, users, sessions and clients by id, leases, then keys in order. Stops
    /// when the sizes that `give` returns reach `bytes_max`, which must be above 0. Returns whether there are more. The
    /// snapshot ends after the last item.
    ///
    /// # Errors
    /// [`Mismatch`] after the last item, if the items do not match the digest of the state. Then the memory of this
    /// node is faulty.
    ///
    /// # Panics
    /// If no snapshot was begun.
    pub fn next_of_snapshot(
        &mut self,
        bytes_max: usize,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> Result<bool, Mismatch> {
        let cursor = self.snapshot.as_mut().expect("a snapshot was begun");
        if cursor.advance_head(give)
            || cursor.advance_users(&self.users, bytes_max, give)
            || cursor.advance(&mut self.sessions, &mut self.clients, &mut self.store, bytes_max, give)
        {
            return Ok(true);
        }

        let verified = cursor.verify();
        self.snapshot = None;
        verified?;
        Ok(false)
    }

    /// Ends a snapshot early.
    pub(crate) fn end_snapshot(&mut self) {
        self.snapshot = None;
        self.sessions.end_capture();
        self.clients.end_capture();
        self.store.end_capture();
    }

    /// Frees a part of a state that is no longer used, so that no turn frees all of it. Returns whether anything is
    /// left.
    pub fn discard(&mut self, items: usize) -> bool {
        self.end_snapshot();
        let has_more = self.sessions.discard(items) || self.clients.discard(items) || self.store.discard(items);
        tidy_allocator();
        has_more
    }

    /// The parts that a loader fills.
    pub(super) fn into_parts(self) -> (Store, Sessions, ClientRecords, Rules) {
        (self.store, self.sessions, self.clients, self.rules)
    }

    /// The state that a loader has filled from a snapshot.
    pub(in crate::kv) fn loaded(
        summary: &Summary,
        mut store: Store,
        sessions: Sessions,
        clients: ClientRecords,
        configurations: Configurations,
        users: Users,
        rules: Rules,
    ) -> State {
        store.set_revision(summary.revision);
        State {
            store,
            sessions,
            clients,
            users,
            version: summary.version,
            applied: summary.slot,
            log_time: summary.log_time,
            timeline: summary.timeline,
            configurations,
            cluster_config: None,
            cluster_config_bytes: 0,
            digest: Digest::resume(summary.digest),
            rules,
            expired_keys: 0,
            clock: LogTime::default(),
            notices: Notices::beginning_after(summary.slot),
            chain: None,
            is_prefetched: false,
            revision_max: u64::MAX,
            snapshot: None,
        }
    }
}
