//! The setting `evict`: near the quota or the limit of its disk, a leader deletes keys that an operator has marked as a cache.
//!
//! An eviction is an entry with one ordinary transaction of deletes. Until the cluster has a table of settings, each
//! node takes the prefixes from its own flag. Invariants:
//! * `evicts-only-the-cache`: An eviction names only keys below the prefixes in force, and none that has a lease at the
//!   eviction's place in the log. After its barrier, a leader knows all entries that can take effect before that place.
//! * `cache-yields-first`: A write that does not fit the quota waits for evictions. It gets `no_space` only if it
//!   would not fit beside an empty cache, and then nothing is evicted for it.
//! * `cache-fits-the-disk`: The cache also yields near the limit of the leader's disk, unless a quorum has the space for one
//!   more snapshot. No write waits for that, because deleted keys leave the disk only with later snapshots.
//!
//! Nodes cannot evict while they apply, as they do for TTLs, because their quotas may differ. A tool outside
//! the node would not do either: only the leader can make writes wait until there is space.
//!
//! Not here: which keys go (`victims`), the setting's values (`prefix`), and when a leader may propose (`batcher`).

mod prefix;
mod victims;

pub use prefix::CachePrefix;

use super::admission::reply_room::SMALL_REPLY_BYTES;
use super::admission::{Admission, Relief, places};
use crate::kv::txn::ACTIONS_MAX;
use crate::kv::{ACTION_OVERHEAD_BYTES, REPLY_OVERHEAD_BYTES};
use crate::kv::{
    Action, ActionAnswer, Answer, Applied, Command, Done, Op, OpenLength, Stamp, State, Txn, WriteCost, Writer,
};
use crate::program::Allowance;
use std::collections::VecDeque;
use synod_paxos::{Ballot, LogTime, Slot};
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use victims::{Cache, Goal, Victims};

/// Evictions that may be open, unless it takes more to keep up with the open writes. This bounds the work of a turn.
const EVICTIONS_OPEN_MAX: usize = 8;
/// An eviction takes no further key once it frees this much.
const FREED_BYTES_MAX: u64 = 16 << 20;
/// An eviction frees this fraction of the quota in advance, at most [`ADVANCE_BYTES_MAX`], so that most batches need none.
const QUOTA_PER_ADVANCE: u64 = 256;
const ADVANCE_BYTES_MAX: u64 = 128 << 10;
/// An eviction of this many keys has a small reply, which fits even if large ones have filled their space.
const FEW_KEYS: usize = (SMALL_REPLY_BYTES as usize - REPLY_OVERHEAD_BYTES) / ACTION_OVERHEAD_BYTES;
/// An eviction is never repeated, so this only decides how long its client record stays.
const VALID_MS: u64 = 1_000;

/// The evictions of one node.
#[derive(Debug)]
pub struct Evictor {
    cache: Cache,
    /// The client id of its evictions.
    client: u128,
    /// Limit for the names of the keys in one eviction.
    key_bytes_max: usize,
    evicted_keys: u64,
    /// `cache-fits-the-disk`: the highest usage for the disks, bytes.
    disk_level: u64,
    /// The ballot and the applied slot to which the following fields belong.
    ballot: Ballot,
    applied: Slot,
    /// The keys that open entries evict, or may attach to a lease. The latter free nothing.
    open: VecDeque<(Slot, Victims)>,
    /// The same for the entry that is being formed.
    forming: Option<Victims>,
    /// What the first write of the queue may add, if it waits for space.
    awaited_bytes: Option<u64>,
    /// Whether a complete search has found no key.
    is_exhausted: bool,
    relief: Relief,
}

/// The writes of a leader that are not applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    /// See [`Admission::check`].
    pub(super) open_cost: WriteCost,
    /// Whether the next write is a program that has had to wait for a slot.
    pub(super) has_delayed_program: bool,
}

impl Evictor {
    pub(super) fn new(seed: u64, key_bytes_max: usize) -> Evictor {
        // Other components draw from `seed` itself, so it is mixed with a constant to get another random sequence.
        let mut random = fastrand::Rng::with_seed(seed ^ u64::from_be_bytes(*b"eviction"));
        Evictor {
            client: random.u128(..),
            cache: Cache::new(random),
            key_bytes_max,
            evicted_keys: 0,
            disk_level: u64::MAX,
            ballot: Ballot::ZERO,
            applied: Slot::ZERO,
            open: VecDeque::new(),
            forming: None,
            awaited_bytes: None,
            is_exhausted: false,
            relief: Relief::Off,
        }
    }

    /// The values of `evict` in order, without those that another one covers. Mistakes are listed, but cover no key.
    pub fn prefixes(&self) -> &[CachePrefix] {
        &self.cache.prefixes
    }

    /// The number of keys that this node has evicted as the leader since its start.
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    /// Changes the cache. No batch of this node may be open.
    pub(super) fn set_prefixes(&mut self, mut prefixes: Vec<CachePrefix>, state: &mut State) {
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| shorter.covers(longer.as_bytes()));
        let valid = prefixes.iter().filter(|prefix| prefix.mistake().is_none());
        state.set_cache(valid.map(|prefix| prefix.as_bytes().to_vec()).collect());
        if prefixes == self.cache.prefixes {
            return;
        }

        // What was decided for the old cache must not hold up or refuse a write. Without a cache, no `refresh` follows.
        self.cache.prefixes = prefixes;
        self.ballot = Ballot::ZERO;
        self.open.clear();
        self.awaited_bytes = None;
        self.is_exhausted = false;
        self.relief = Relief::Off;
    }

    pub(crate) fn is_on(&self) -> bool {
        !self.cache.prefixes.is_empty()
    }

    pub(super) fn relief(&self) -> Relief {
        self.relief
    }

    /// The first write of the queue does not fit. It is tried again when a slot is applied, or nothing can be evicted.
    pub(super) fn await_space(&mut self, bytes: u64) {
        self.awaited_bytes = Some(bytes);
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.awaited_bytes.is_some()
    }

    /// Whether it has waited for a slot that is applied now.
    pub(super) fn is_due(&self, state: &State) -> bool {
        self.is_on()
            && self.applied != state.applied()
            && (self.holds_writes() || self.is_exhausted || !self.open.is_empty())
    }

    /// Forgets the evictions and search results that a new ballot or a newly applied slot has made outdated. A leader
    /// calls it before each batch.
    pub(super) fn refresh(&mut self, ballot: Ballot, state: &State, disk_level: u64) {
        self.disk_level = disk_level;
        let is_same_ballot = std::mem::replace(&mut self.ballot, ballot) == ballot;
        let is_same_state = std::mem::replace(&mut self.applied, state.applied()) == state.applied();
        if !is_same_ballot || !is_same_state {
            self.open.retain(|(slot, _)| is_same_ballot && *slot > state.applied());
            self.awaited_bytes = None;
            self.is_exhausted = false;
        } else if self.relief != Relief::Blocked {
            return;
        }

        // No write is proposed below the floor (`serve-from-the-floor`).
        self.relief = if state.version() >= PROTOCOL_VERSION_MIN {
            Relief::Below(u64::MAX)
        } else {
            Relief::Off
        };
    }

    /// The eviction that `slot` must take, if any.
    pub(super) fn next(
        &mut self,
        slot: Slot,
        stamp: Stamp,
        admission: &Admission<'_>,
        backlog: Backlog,
    ) -> Option<(Command, WriteCost)> {
        let state = admission.quota.state;
        let freed_bytes = self.wanted_bytes(admission, backlog);
        if freed_bytes == 0 && self.holds_writes() && self.is_far_behind(admission) {
            self.block();
            return None;
        }

        // If a full-sized eviction is not admitted, try one with few keys. Its small reply fits even if large replies
        // have filled their space.
        for keys in [ACTIONS_MAX, FEW_KEYS] {
            let Some(victims) = self.choose(Goal { freed_bytes, keys, key_bytes: self.key_bytes_max }, state) else {
                // No key was chosen. Decide what becomes of a write that waits for space, but only if nothing is open:
                // open writes may add keys to the cache, or take less than their bound.
                let is_final = self.open.is_empty() && backlog.open_cost.data_bytes == 0;
                if is_final && let Some(bytes) = self.awaited_bytes.take() {
                    self.relief = match (self.is_exhausted, freed_bytes) {
                        // The cache has no key to evict, so evictions can help no write.
                        (true, _) => Relief::Below(0),
                        // Nothing is evicted for a write of this size (`cache-yields-first`).
                        (false, 0) => Relief::Below(bytes),
                        (false, _) => Relief::Blocked, // the search goes on in the next turn
                    };
                }
                return None;
            };

            let command = self.command(&victims, slot, stamp.time);
            let cost = WriteCost::of(&command, state, |_| OpenLength::default());
            if places::check_client_record(state, self.client).is_ok()
                && admission.check(&command, cost, Allowance::Quota, backlog.open_cost).is_ok()
            {
                self.forming = Some(victims);
                return Some((command, cost));
            }
        }

        // No eviction was admitted, and none is open that could make space, so the waiting write gets `busy`.
        if self.open.is_empty() {
            self.block();
        }
        None
    }

    /// Whether the data exceeds the quota even after the open evictions, as when the quota has fallen.
    fn is_far_behind(&self, admission: &Admission<'_>) -> bool {
        let freed: u64 = self.open.iter().map(|(_, victims)| victims.freed_bytes).sum();
        freed > 0 && admission.quota.state.data_usage().saturating_sub(freed) > admission.quota.limit.0.bytes
    }

    /// Ends a wait that would be long with `busy`. The writes behind it may renew leases, or release cached replies.
    fn block(&mut self) {
        self.awaited_bytes = None;
        self.relief = Relief::Blocked;
    }

    /// What the next eviction should free; 0: there should be none.
    fn wanted_bytes(&self, admission: &Admission<'_>, backlog: Backlog) -> u64 {
        // Flushed keys count in the usage until they are removed, and may free all that is needed.
        if admission.quota.state.has_flushed_keys() {
            return 0;
        }

        let growth = backlog.open_cost.data_bytes;
        let evictions = self.open.iter().map(|(_, victims)| victims.freed_bytes).filter(|bytes| *bytes > 0);
        let freed: u64 = evictions.clone().sum();
        // `programs-make-progress`: each eviction may mark a key that a waiting program needs, which makes it wait
        // again. So evictions give way to such a program, unless a write is waiting for space.
        let must_yield = backlog.has_delayed_program && !self.holds_writes();
        if self.relief == Relief::Off || (freed >= growth && (must_yield || evictions.count() >= EVICTIONS_OPEN_MAX)) {
            return 0;
        }

        let quota = admission.quota.limit.0.bytes;
        // Open writes count as other data until they are applied.
        let other_data = admission.quota.used_bytes() - admission.quota.state.cache_usage() + growth;
        // `cache-yields-first`: nothing is evicted for a write that would not fit even beside an empty cache.
        let awaited = self.awaited_bytes.filter(|bytes| other_data + bytes <= quota).unwrap_or(0);
        // The usage to stay below. It is at most three quarters of the quota, because the alerts begin at 80%, and
        // count the cached replies too.
        let level = (quota - awaited.max(quota / 4)).min(self.disk_level);

        let excess = (admission.quota.state.usage() + growth).saturating_sub(freed).saturating_sub(level);
        if excess == 0 {
            return 0;
        }
        let advance = ADVANCE_BYTES_MAX.min(quota.min(self.disk_level) / QUOTA_PER_ADVANCE);
        FREED_BYTES_MAX.min(excess + advance)
    }

    fn choose(&mut self, goal: Goal, state: &State) -> Option<Victims> {
        if goal.freed_bytes == 0 || self.is_exhausted {
            return None;
        }
        let victims = self.cache.choose(goal, state, |key| self.open.iter().any(|(_, open)| open.keys.contains(key)));
        self.is_exhausted = victims.keys.is_empty() && !victims.is_cut_short;
        (!victims.keys.is_empty()).then_some(victims)
    }

    fn command(&self, victims: &Victims, slot: Slot, now: LogTime) -> Command {
        let deletes = victims.names().map(|key| Action::Del { key });
        Command {
            writer: Writer::Client { id: self.client, valid_until: LogTime(now.0 + VALID_MS) },
            // Slots only rise, so they can number the evictions. Each one releases the cached reply of the one before.
            number: slot.0,
            low: slot.0,
            op: Op::Txn(Box::new(Txn::default().then(deletes))),
        }
    }

    /// A client's transaction has joined the batch. No other kind of write attaches a key to a lease.
    pub(super) fn on_txn(&mut self, txn: &Txn) {
        for action in txn.actions().filter(|action| action.lease().is_some() && self.cache.covers(action.key())) {
            self.forming.get_or_insert_default().keys.insert(action.key()[..].into());
        }
    }

    /// The entry that was being formed will take effect in `slot`.
    #[inline]
    pub(super) fn on_proposed(&mut self, slot: Slot) {
        if let Some(keys) = self.forming.take() {
            self.open.push_back((slot, keys));
        }
    }

    /// A command for which no client waits was applied.
    #[cold]
    pub(super) fn on_result(&mut self, writer: Writer, applied: &Applied) {
        if let Applied::Done(Done { answer: Answer::Txn(txn), .. }) = applied
            && writer.id() == self.client
        {
            self.evicted_keys += txn.answers.iter().filter(|answer| **answer == ActionAnswer::Done).count() as u64;
        }
    }
}
