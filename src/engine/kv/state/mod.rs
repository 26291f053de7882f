//! The state machine: map, sessions and clients, applied entry by entry.
//!
//! Invariants:
//! * `same-log-same-state`: The same entries give the same state, replies and digest on every node and in every
//!   version.
//! * `answers-fit-slot`: An answer shows the effect of every command in the log up to its slot, in order, and of nothing
//!   else.
//! * `log-time-never-falls`: Log time is the highest stamp so far. The stamp of an entry may be below it.
//! * `expire-by-log-time`: Sessions, clients, leases and keys expire by log time, which is the same on every node.
//! * `due-keys-are-absent`: From version 3 on, no read or command sees a key or lease that is due at the state's log time,
//!   although one entry removes only a limited number of them.
//!
//! * `apply`: the steps of one entry. `write`: the steps of one command. `chain`: a batch in several entries.
//! * `keys`: looking up a key. `writers`: looking up sessions, clients and users.
//! * [`snapshot`]: the state as of one slot, read while later slots are applied.

mod apply;
mod chain;
mod keys;
pub mod snapshot;
mod write;
mod writers;

use crate::kv::clients::ClientRecords;
use crate::kv::clients::session::Sessions;
use crate::kv::clients::users::Users;
use crate::kv::data::mark::Mark;
use crate::kv::data::timeline::Timeline;
use crate::kv::digest::Digest;
use crate::kv::history::changes::Recorded;
use crate::kv::history::notices::{Notice, Notices};
use crate::kv::store::cache_usage::CacheUsage;
use crate::kv::store::limit_usage::Limited;
use crate::kv::store::{Store, Work};
use bytes::Bytes;
use chain::Chain;
use snapshot::cursor::SnapshotCursor;
use std::sync::Arc;
use synod_paxos::Configurations;
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::cluster_config::{ClusterSettings, Limit, StoredConfig};
use synod_proto::kv::command::{Answer, Done, Grace};
use synod_proto::versions::Capability;

/// Commands whose sessions and keys are prefetched at once. With values of some hundred bytes, this number fits the
/// processor's inner caches.
const PREFETCHED_COMMANDS: usize = 256;
/// Maximum number of keys that expire in one entry.
pub(crate) const EXPIRED_KEYS_MAX: u64 = 500;

/// The replicated state.
#[derive(Clone, Debug)]
pub struct State {
    store: Store,
    sessions: Sessions,
    clients: ClientRecords,
    users: Users,
    /// The version of the protocol in force.
    version: u16,
    applied: Slot,
    log_time: LogTime,
    timeline: Timeline,
    configurations: Configurations,
    /// `None` before version 9.
    cluster_config: Option<Arc<StoredConfig>>,
    /// The size of its item in a snapshot.
    cluster_config_bytes: u64,
    digest: Digest,
    rules: Rules,
    /// Number of keys that expired since this process started.
    expired_keys: u64,
    /// This node's own clock. It is used only by the lesson that turns off `expire-by-log-time`.
    clock: LogTime,
    /// The snapshot that is being read.
    snapshot: Option<SnapshotCursor>,
    notices: Notices,
    /// The chain that the last entry was a part of, unless it was the last part.
    chain: Option<Chain>,
    /// Whether this node has run the programs of the next entry, which has loaded their elements into the cache.
    pub(crate) is_prefetched: bool,
    /// An entry ends early at this revision (`replay-stops-at-target`). In a node, it is `u64::MAX`.
    pub(crate) revision_max: u64,
}

impl Default for State {
    fn default() -> State {
        State::under(Rules::KEPT, 0)
    }
}

impl State {
    /// The state before slot 1.
    pub fn new() -> State {
        State::default()
    }

    /// An empty state that follows `rules`. `seed` is used for hashing and has no visible effect.
    pub fn under(rules: Rules, seed: u64) -> State {
        State {
            store: Store::seeded(seed),
            sessions: Sessions::seeded(seed),
            clients: ClientRecords::seeded(seed),
            users: Users::default(),
            version: 1,
            applied: Slot::ZERO,
            log_time: LogTime(0),
            timeline: Timeline::default(),
            configurations: Configurations::default(),
            cluster_config: None,
            cluster_config_bytes: 0,
            digest: Digest::default(),
            rules,
            expired_keys: 0,
            clock: LogTime(0),
            notices: Notices::default(),
            chain: None,
            is_prefetched: false,
            revision_max: u64::MAX,
            snapshot: None,
        }
    }

    /// Sets this node's own clock, for the lesson in which sessions expire by it.
    pub(crate) fn look_at_clock(&mut self, now: Time) {
        self.clock = LogTime(now.0 / 1_000_000);
    }

    /// Whether the version in force has a capability.
    #[inline]
    pub(crate) fn has(&self, capability: Capability) -> bool {
        capability.is_in(self.version)
    }

    /// The current and the pending configuration.
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// The cluster's users and settings. `None`: the flags and the users file of each node apply.
    #[inline]
    pub fn cluster_config(&self) -> Option<&Arc<StoredConfig>> {
        self.cluster_config.as_ref()
    }

    fn set_cluster_config(&mut self, stored: Arc<StoredConfig>) {
        // The item begins with its kind and two slots.
        self.cluster_config_bytes = 1 + 2 * 8 + stored.config.encode().len() as u64;
        self.store.set_limits(&stored.config.settings.limits);
        self.cluster_config = Some(stored);
    }

    #[inline]
    pub(super) fn cluster_config_bytes(&self) -> u64 {
        self.cluster_config_bytes
    }

    /// Ballot and dates of the applied entries.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// The result of a read of this state.
    pub fn done(&self, answer: Answer) -> Done {
        Done { slot: self.applied, revision: self.store.revision(), answer }
    }

    /// The changes of the map after `revision`, in order; `None`: this node has forgotten some of them.
    pub fn changes_after(&self, revision: u64) -> Option<impl ExactSizeIterator<Item = &Recorded>> {
        self.store.recent.after(revision)
    }

    /// The messages and events after `slot`, in order; `None`: this node has forgotten some of them. It keeps those of
    /// the current turn.
    pub fn notices_after(&self, slot: Slot) -> Option<impl ExactSizeIterator<Item = &Notice>> {
        self.notices.after(slot)
    }

    /// A turn begins.
    pub(crate) fn on_turn(&mut self, now: Time) {
        self.store.recent.on_turn(now);
        self.notices.on_turn(now);
    }

    /// The work of applying since the last call.
    pub(crate) fn take_work(&mut self) -> Work {
        std::mem::take(&mut self.store.work)
    }

    /// Splits the string of `key` into pages, if it is large and in one piece. No result depends on that.
    pub(in crate::kv) fn split_string(&mut self, key: &[u8]) {
        self.store.split_string(key);
    }

    /// Frees a small part of the collections that are no longer used. Returns whether any are left.
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.store.free_garbage()
    }

    /// Frees the recent changes, old values, messages and unused collections at once. A node does that over many turns.
    pub(crate) fn free_past(&mut self) {
        self.store.history.begin_after(self.store.revision(), self.store.calendar.last_change_ms());
        self.store.recent.begin_after(self.store.revision());
        self.store.ended.begin_after(self.store.revision());
        self.notices = Notices::beginning_after(self.applied);
        while self.free_garbage() {}
    }

    /// Drops all messages and events so far.
    pub(crate) fn forget_notices(&mut self) {
        self.notices.forget(self.applied);
    }

    /// The lowest revision for which [`State::changes_after`] has an answer.
    pub(crate) fn changes_known_after(&self) -> u64 {
        self.store.recent.complete_after()
    }

    /// Sets the memory that the searches of reads at old revisions may borrow.
    pub(crate) fn set_search_room(&mut self, bytes: usize) {
        self.store.history.search_room_bytes = Some(bytes);
    }

    /// Sets the memory for old values, which is none at first.
    pub(crate) fn set_history_budget(&mut self, bytes: usize) {
        self.store.history.set_budget(bytes);
    }

    /// Sets the memory for ended collections, which is none at first.
    pub(crate) fn set_ended_budget(&mut self, bytes: usize) {
        self.store.ended.set_budget(bytes as u64);
    }

    /// Lets each edit of a collection leave its old version among the ended ones.
    pub(in crate::kv) fn keep_edited_collections(&mut self) {
        self.store.ended.keeps_edited = true;
    }

    /// The name of the user who has made a change. `None`: the cluster had no users, or time has made it.
    pub fn user_of(&self, mark: Mark) -> Option<&str> {
        self.users.name(mark.user())
    }

    /// Adjusts the bounds of the recent changes and messages to the node's memory; `None`: it is not known.
    pub(crate) fn fit_memory(&mut self, memory_bytes: Option<u64>) {
        self.store.recent.fit_memory(memory_bytes);
        self.notices.memory_bytes = memory_bytes;
    }

    /// Names the buffer that the next entry was decoded from, so that recent changes can refer to it instead of copying.
    pub fn share(&mut self, entry: &Bytes) {
        self.store.recent.share(entry);
    }

    /// The map.
    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Prepares up to `records_max` further changes of the history for [`State::step`].
    pub(crate) fn link_history(&mut self, records_max: usize) {
        self.store.history.link(records_max);
    }

    /// The version of the protocol in force.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The revision of the last change.
    pub fn revision(&self) -> u64 {
        self.store.revision()
    }

    /// The last slot applied.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// The highest stamp applied.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// Whether anything can expire, or waits for its removal. Only then are entries needed while nothing is written.
    pub(crate) fn needs_time(&self) -> bool {
        !self.sessions.is_empty() || !self.clients.is_empty() || self.has_ttls() || self.has_flushed_keys()
    }

    /// Whether any key, field or lease will expire.
    pub(crate) fn has_ttls(&self) -> bool {
        self.store.expiring_keys() > 0 || self.leases() > 0 || self.next_field_expiry().is_some()
    }

    /// Number of leases.
    pub fn leases(&self) -> usize {
        self.store.leases().len()
    }

    /// Whether an entry with `grace` would extend a lease.
    pub(crate) fn awaits_grace(&self, grace: Grace) -> bool {
        self.has(Capability::LeaseGrace) && self.store.awaiting_grace(grace, self.log_time).next().is_some()
    }

    /// When the next key or lease expires.
    pub fn next_expiry(&self) -> Option<LogTime> {
        self.store.first_expiry()
    }

    /// Number of keys that expired since this process started.
    pub fn expired_keys(&self) -> u64 {
        self.expired_keys
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_untouched(&self) -> bool {
        self.store.revision() == 0 && self.leases() == 0 && self.sessions.is_empty() && self.clients.is_empty()
    }

    /// Number of keys that expire.
    pub fn expiring_keys(&self) -> usize {
        self.store.expiring_keys()
    }

    /// The part of the usage that evictions can free.
    pub(crate) fn cache(&self) -> &CacheUsage {
        self.store.cache()
    }

    /// See [`Store::set_cache`].
    pub(crate) fn set_cache(&mut self, prefixes: Vec<Vec<u8>>) {
        self.store.set_cache(prefixes);
    }

    /// The limited prefixes and databases with their usage, in the order of their keys.
    #[inline]
    pub fn limits(&self) -> &[Limited] {
        self.store.limits().all()
    }

    /// The most keys that must be read to count the cache and the limits of these settings.
    pub(crate) fn keys_to_count(&self, settings: &ClusterSettings) -> usize {
        let is_counted = |limit: &Limit| self.limits().iter().any(|limited| limited.limit.scope == limit.scope);
        let has_new_limit = !settings.limits.iter().all(is_counted);
        let has_same_cache = self.cluster_config().is_some_and(|stored| stored.config.settings.evict == settings.evict);
        let has_new_cache = !has_same_cache && !settings.evict.is_empty();
        self.keys() * (usize::from(has_new_limit) + usize::from(has_new_cache))
    }

    /// Sets limits that the table does not have.
    #[cfg(test)]
    pub(crate) fn set_limits(&mut self, limits: &[Limit]) {
        self.store.set_limits(limits);
    }

    /// The keys of each database. Due keys count until an entry has removed them, but flushed keys do not.
    pub fn key_counts(&self) -> &crate::kv::store::databases::KeyCounts {
        self.store.key_counts()
    }

    /// Number of stored keys, including due and flushed ones.
    pub fn keys(&self) -> usize {
        self.store.keys()
    }

    /// Digest of all applied entries and their effects; equal on all nodes at equal slots.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Digest of the content: map, sessions, clients, revision and log time, whatever their history. Each snapshot
    /// contains it, and it is computed again whenever one is written or read.
    pub fn content(&self) -> u64 {
        self.summary().content
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.store.bytes()
    }

    /// Changes the state without the log, like a memory error (fault injection). Every later change has another
    /// revision than on other nodes.
    pub(crate) fn corrupt(&mut self) {
        self.store.corrupt();
    }
}
