//! When a leader proposes a batch for the writes that wait, or an eviction.
//!
//! Not here: which writes a batch takes (`clients`), how long a partial one waits (`batch_wait`), and how a large one is split
//! (`chains`).

use super::admission::limits::OpenGrowth;
use super::admission::quota::QuotaCheck;
use super::admission::reply_room::ReplyRoom;
use super::admission::{Admission, Disks};
use super::applying::is_backed_up;
use super::batch_wait::{BatchWait, Disk, WRITES_MIN};
use super::chains;
use super::clients::{Clients, NextEntry};
use super::consensus::Consensus;
use super::health::sync_times::SyncTimes;
use super::io::{Directive, Settings};
use super::leadership::Leadership;
use super::log_time::Stamps;
use crate::kv::State;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Replica};
use synod_proto::wire::QuotaLimit;

/// Decides when a leader proposes its next batch, based on how long votes and syncs take.
#[derive(Debug)]
pub(super) struct Batcher {
    batch_wait: BatchWait,
    pub(super) sync_times: SyncTimes,
    /// Writes that were refused at the quota since the start.
    pub(super) quota_refusals: u64,
    open_growth: RefCell<OpenGrowth>,
    /// See [`Settings`].
    disk_reserve: u64,
    backlog_bytes: usize,
    fast_sync: Duration,
    heartbeat: Duration,
}

/// The stamps and limits of one batch.
pub(super) struct BatchTerms {
    pub(super) stamps: Stamps,
    /// The quota in force, and the node that it comes from.
    pub(super) quota: (QuotaLimit, NodeId),
    pub(super) reply_room: ReplyRoom,
    /// The disk space that new data must leave, bytes.
    pub(super) data_reserve: u64,
    /// Limit for the bytes that the writes of the batch copy. A batch with a single write may exceed it.
    pub(super) rebuilt_bytes_max: usize,
    /// A longer batch is split into a chain.
    pub(super) entry_bytes: usize,
}

impl Batcher {
    pub(super) fn new(settings: &Settings) -> Batcher {
        Batcher {
            batch_wait: BatchWait::default(),
            sync_times: SyncTimes::default(),
            quota_refusals: 0,
            open_growth: RefCell::default(),
            disk_reserve: settings.disk_reserve,
            backlog_bytes: settings.backlog_bytes,
            fast_sync: settings.fast_sync,
            heartbeat: settings.heartbeat,
        }
    }

    /// Whether the last syncs were so short that the event loop may wait for the next one.
    pub(super) fn is_disk_fast(&self) -> bool {
        self.sync_times.are_fast(self.fast_sync, self.heartbeat)
    }

    /// Until when queued writes wait for their batch to grow. A full batch cannot grow, and does not wait.
    pub(super) fn next_batch_at(&self, clients: &Clients) -> Option<Time> {
        let until = self.batch_wait.until()?;
        clients.writes.has_partial_batch().then_some(until)
    }

    pub(super) fn update_wait(&mut self, now: Time, replica: &Replica, clients: &Clients) {
        self.batch_wait.update(now, replica.learner().chosen_upto(), clients.queued_writes());
    }

    /// The stamps for the next batch, if writes wait and one can be proposed now.
    pub(super) fn next_stamps(
        &self,
        state: &State,
        consensus: &Consensus,
        clients: &Clients,
        leadership: &Leadership,
    ) -> Option<Stamps> {
        let waiting = clients.waiting();
        if waiting.writes + waiting.slow_writes == 0 {
            return None;
        }
        if !clients.writes.can_propose(&clients.runner, &consensus.agreement()) {
            return None;
        }
        let waits_to_grow = self.next_batch_at(clients).is_some();
        if waits_to_grow {
            return None;
        }

        self.stamps(state, consensus, clients, leadership)
    }

    /// The stamps for the next entry, unless the leader must hold back all writes.
    #[inline]
    pub(super) fn stamps(
        &self,
        state: &State,
        consensus: &Consensus,
        clients: &Clients,
        leadership: &Leadership,
    ) -> Option<Stamps> {
        // `changes-name-their-author`: a batch after the upgrade must have the format of the new version.
        // `writes-obey-their-table`: a batch after a new table must be admitted by that table.
        if clients.writes.awaits_version_or_table() || leadership.holds_writes() || !consensus.replica.has_window() {
            return None;
        }
        if is_backed_up(state, &consensus.replica, self.backlog_bytes) {
            return None;
        }

        consensus.time.next_stamps(state)
    }

    #[inline]
    fn admission<'a>(
        &'a mut self,
        terms: &BatchTerms,
        state: &'a State,
        replica: &'a Replica,
        clients: &Clients,
    ) -> Admission<'a> {
        Admission {
            disks: Disks::of(replica, self.disk_reserve, terms.data_reserve),
            quota: QuotaCheck { state, limit: terms.quota },
            quota_refusals: Cell::from_mut(&mut self.quota_refusals),
            open_growth: &self.open_growth,
            relief: clients.writes.evictor.relief(),
            reply_room: terms.reply_room,
            spare_memory: clients.spare_memory,
            held: None,
            free_large_reply_bytes: 0, // both are set while the batch is formed
        }
    }

    /// Proposes one eviction. Returns `false` if none is needed or possible.
    pub(super) fn evict(
        &mut self,
        now: Time,
        terms: BatchTerms,
        state: &State,
        consensus: &mut Consensus,
        clients: &mut Clients,
    ) -> bool {
        let admission = self.admission(&terms, state, &consensus.replica, clients);
        let first = consensus.replica.first_open();
        let Some(mut batch) = clients.writes.next_eviction(now, first, terms.stamps, &admission) else {
            return false;
        };

        let slot = chains::propose(now, terms.stamps.0.ballot, &mut batch, terms.entry_bytes, consensus, clients);
        consensus.time.on_write_proposed(now, slot, state);
        clients.writes.on_proposed(slot, batch);
        true
    }

    /// Proposes one batch. Returns `false` if no write was admitted.
    pub(super) fn propose(
        &mut self,
        now: Time,
        terms: BatchTerms,
        state: &mut State,
        consensus: &mut Consensus,
        clients: &mut Clients,
        directives: &mut Vec<Directive>,
    ) -> bool {
        let BatchTerms { stamps, rebuilt_bytes_max, entry_bytes, .. } = terms;
        let times = consensus.time.unit_times(stamps);
        self.open_growth.get_mut().begin_batch(stamps.0.ballot, state.applied());
        let admission = self.admission(&terms, state, &consensus.replica, clients);
        let slot = consensus.replica.first_open();
        let next = NextEntry { slot, stamps, times: &times, state, admission, rebuilt_bytes_max };
        let Clients { writes, runner, .. } = clients;
        let batch = writes.next_batch(now, &next, runner, &consensus.agreement(), directives);
        writes.split_wanted_strings(state);
        let Some(mut batch) = batch else {
            return false;
        };
        consensus.time.on_times_used(&times);

        let disk = Disk {
            sync_median: self.sync_times.median(),
            is_fast: self.is_disk_fast(),
            is_syncing: !consensus.is_synced(consensus.last_record()),
        };
        let slot = chains::propose(now, stamps.0.ballot, &mut batch, entry_bytes, consensus, clients);
        consensus.time.on_write_proposed(now, slot, state);

        self.open_growth.get_mut().on_proposed(stamps.0.ballot, slot);
        self.batch_wait.on_proposed(now, slot, batch.writes(), disk);
        // The many clients of this batch need time to send their next writes. The replica must not take that pause for
        // a quiet cluster, in which it sends a heartbeat for each entry.
        if batch.writes() >= WRITES_MIN {
            consensus.replica.note_large_batch();
        }
        clients.writes.on_proposed(slot, batch);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::{OWN, Parts, small_write};
    use synod_proto::wire::Outcome;

    fn stamps(batcher: &Batcher, parts: &Parts, leadership: &Leadership) -> Option<Stamps> {
        batcher.next_stamps(&parts.state, &parts.consensus, &parts.clients, leadership)
    }

    #[test]
    fn writes_that_wait_together_take_one_slot_and_are_answered_once_it_is_applied() {
        let mut parts = Parts::leading();
        let mut batcher = Batcher::new(&parts.settings);
        let leadership = Leadership::new(&parts.settings);
        assert!(stamps(&batcher, &parts, &leadership).is_none(), "nothing waits");
        for id in 1..=3 {
            parts.queue(small_write(id));
        }
        let quota = QuotaLimit::configured(u64::MAX);
        let terms = BatchTerms {
            data_reserve: 0,
            stamps: stamps(&batcher, &parts, &leadership).unwrap(),
            quota: (quota, OWN),
            reply_room: ReplyRoom::new(quota, quota.bytes, u64::MAX),
            rebuilt_bytes_max: usize::MAX,
            entry_bytes: 1 << 20,
        };
        assert!(batcher.propose(
            parts.now,
            terms,
            &mut parts.state,
            &mut parts.consensus,
            &mut parts.clients,
            &mut parts.directives
        ));
        parts.sync();
        assert!(parts.outcomes().is_empty());
        assert_eq!(parts.apply(), 1);
        assert!(matches!(parts.outcomes()[..], [Outcome::Done(_), Outcome::Done(_), Outcome::Done(_)]));
    }

    #[test]
    fn a_transfer_holds_writes() {
        let mut parts = Parts::leading();
        let batcher = Batcher::new(&parts.settings);
        let mut leadership = Leadership::new(&parts.settings);
        parts.queue(small_write(1));
        assert!(stamps(&batcher, &parts, &leadership).is_some());
        leadership.hand_over_to(parts.now, NodeId(2), crate::machine::leadership::Cause::Preference);
        assert!(stamps(&batcher, &parts, &leadership).is_none());
    }
}
