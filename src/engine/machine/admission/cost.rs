//! The one check of a write's whole cost, when its turn in a batch has come.
//!
//! `writes-fit-their-cost`: A leader proposes a write only if the disks, the quota and the space for cached replies can
//! take its [`WriteCost`], beside that of the writes before it. No write takes more than that cost. A refused one has
//! no effect.
//!
//! A node reports the mean of the reserve and the space that its next snapshot leaves, because new data goes to both the
//! log and the snapshot. The less is free, the more is refused:
//!
//! | free space on a majority of nodes, after the write | refused, in addition |
//! |---|---|
//! | less than `--disk-reserve` (16 MiB) | new data, with `no_space` |
//! | less than seven eighths of it | scripts and transactions that add data, but also delete some |
//! | less than five eighths of it | overwrites, locks, and consumers that add a little |
//! | less than three eighths of it | writes that pop data, or change a key without removing any |
//! | less than five sixteenths of it | writes that fill only the log, such as lease renewals and deletes of missing keys |
//! | less than a quarter of it | deletes, sessions, and repeats of native writes |
//! | only the last 64 KiB of the log | votes: ACCEPT and CHOSEN are dropped. Reads, promises and barriers still work |

use super::capacity::DiskLimits;
use super::limits::{self, OpenGrowth};
use super::quota::QuotaCheck;
use super::reply_room::ReplyRoom;
use crate::kv::{Action, Command, Held, LimitGrowth, Op, UnitMemory, WriteCost, lock};
use crate::machine::io::RESERVE_FOR_VOTES;
use crate::machine::refusals::{not_done, refuse, refuse_for};
use crate::program::{Allowance, Stop};
use std::cell::{Cell, RefCell};
use synod_paxos::Replica;
use synod_proto::kv::Subject;
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::{Code, Outcome, RefusalCause};

/// The limits that a leader applies to its next batch.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct Admission<'a> {
    pub(in crate::machine) disks: Disks<'a>,
    pub(in crate::machine) quota: QuotaCheck<'a>,
    /// Counts the refusals of `quota`. Those of programs show nowhere else, because they are part of a reply.
    pub(in crate::machine) quota_refusals: &'a Cell<u64>,
    pub(in crate::machine) open_growth: &'a RefCell<OpenGrowth>,
    pub(in crate::machine) relief: Relief,
    pub(in crate::machine) reply_room: ReplyRoom,
    /// The memory that a native write may use. A program is not checked against it, but is stopped while it runs.
    pub(in crate::machine) spare_memory: UnitMemory,
    /// An upper bound of what the user of the next write holds of the cached replies; `None`: it names no user.
    pub(in crate::machine) held: Option<Held>,
    /// The memory that is left for replies that are too large to be cached, bytes.
    pub(in crate::machine) free_large_reply_bytes: usize,
}

/// What evictions can do for a write that exceeds the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) enum Relief {
    /// This leader does not evict.
    Off,
    /// They may make space for a write that adds less than this many bytes.
    Below(u64),
    /// There are keys to evict, but that cannot make space soon.
    Blocked,
}

/// The free space of a quorum, after the open entries.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct Disks<'a> {
    replica: &'a Replica,
    /// The space that every write leaves for votes.
    votes_bytes: u64,
    /// The space that new data leaves.
    reserve_bytes: u64,
    /// What a quorum is known to have above the reserve. A write that needs no more skips the check of each member.
    sure_bytes: u64,
}

/// What the cluster lacks for a write.
#[derive(Clone, Debug)]
pub(in crate::machine) enum Shortage {
    Disk,
    /// The quota or a limit is full. Holds the message for the client.
    Quota(String),
    /// The quota is full, but the write waits for evictions. Holds the bytes that it may add.
    Eviction(u64),
    /// The quota, a limit or a disk is full, but flushed keys are about to leave it. The client repeats the write.
    FlushedKeys,
    /// The space for cached replies is full, or open writes must be applied first. Holds the refusal for the client.
    Replies(Outcome),
}

impl Admission<'_> {
    /// Decides whether `command` may take `cost`. `before`: the cost of the writes that are not applied, without the log bytes
    /// of the open entries, which [`Disks`] counts.
    #[inline]
    pub(in crate::machine) fn check(
        &self,
        command: &Command,
        cost: WriteCost,
        allowance: Allowance,
        before: WriteCost,
    ) -> Result<(), Shortage> {
        self.check_growing(command, cost, allowance, before, || limits::growth_of(&command.op, self.quota.state))
    }

    /// [`Admission::check`] for a write or unit whose `growth` below the limits is measured by the caller. If it passes, that
    /// growth counts against later writes.
    #[inline]
    pub(in crate::machine) fn check_growing(
        &self,
        command: &Command,
        cost: WriteCost,
        allowance: Allowance,
        before: WriteCost,
        growth: impl FnOnce() -> (LimitGrowth, Allowance),
    ) -> Result<(), Shortage> {
        let state = self.quota.state;
        // A repeated write is exempt from the limits, as from the quota.
        if state.limits().is_empty() || state.keeps_no_reply_for(command) {
            return self.check_store(command, cost, allowance, before);
        }

        // The limits come first, so that nothing is evicted for a write that they refuse.
        let (growth, limit_allowance) = growth();
        self.open_growth.borrow().check(state, &growth, limit_allowance)?;
        self.check_store(command, cost, allowance, before)?;
        self.open_growth.borrow_mut().add(&growth);
        Ok(())
    }

    /// Checks what all writes share: the disks, the quota, and the space for cached replies.
    fn check_store(
        &self,
        command: &Command,
        cost: WriteCost,
        allowance: Allowance,
        before: WriteCost,
    ) -> Result<(), Shortage> {
        let state = self.quota.state;
        // A repeated write is exempt from the quota. It must get the reply of its first attempt, even if that attempt
        // has filled the quota.
        let is_repeat = || state.keeps_no_reply_for(command);

        let taken_bytes = (before.log_bytes + cost.log_bytes).max(before.data_bytes + cost.data_bytes);
        // A write that needs no more than `sure_bytes` certainly fits, so it skips the check of each member's disk.
        if taken_bytes > self.disks.sure_bytes && !self.fits_disks(command, cost, allowance, before) {
            return Err(if state.has_flushed_keys() { Shortage::FlushedKeys } else { Shortage::Disk });
        }

        let adds_data = cost.data_bytes > 0;
        if adds_data
            && let Err(detail) = self.quota.admit(&command.op, cost.data_bytes, allowance, before.data_bytes)
            && !is_repeat()
        {
            return Err(self.over_quota(cost.data_bytes, before.data_bytes, detail));
        }

        let kept_bytes = state.kept_reply_bytes() + before.reply_bytes;
        self.reply_room.check(state, command, cost.reply_bytes, kept_bytes, self.held).map_err(Shortage::Replies)
    }

    /// Whether the disks of a quorum have space for `command`, beside the writes `before` it. Deletes, and the sessions
    /// that they need, may use most of the reserve: they are what frees a full disk.
    #[cold]
    fn fits_disks(&self, command: &Command, cost: WriteCost, allowance: Allowance, before: WriteCost) -> bool {
        let Disks { replica, votes_bytes, reserve_bytes, .. } = self.disks;
        let total = before + cost;

        // The space for the next snapshot includes a TTL for each key.
        let adds_only_ttls =
            allowance == Allowance::FirstTtl || matches!(&command.op, Op::Txn(txn) if !txn.adds_data());

        // Overwrites and locks may use the reserve too (see this file's header). The cost of an overwrite counts the
        // whole value, in case its key is deleted just before. That is rare, and the reserve covers it.
        let replaces = |key: &[u8], value: &[u8]| self.quota.state.value_bytes(key) >= value.len().max(1);
        let is_replacement = |action: &Action| matches!(action, Action::Put { key, value, .. } if replaces(key, value));
        let allowance = match command.op.describe() {
            Subject::Txn(txn) if lock::marks_as_kept(txn) || lock::adds_only_locks(txn) => Allowance::Reserve,
            Subject::Txn(txn) if txn.actions().all(is_replacement) => Allowance::Reserve,
            Subject::Key { key, value: Some(value), .. } if replaces(key, value) => Allowance::Reserve,
            _ => allowance,
        };

        // A reply that is in the log, as that of `LMOVE` is, takes its space again in the next snapshot.
        let mut needed = votes_bytes + total.log_bytes + cost.reply_bytes.min(cost.log_bytes);
        if cost.data_bytes > 0 && !adds_only_ttls && !self.quota.state.keeps_no_reply_for(command) {
            needed = needed.max(reserve_left_by(allowance, reserve_bytes).saturating_add(total.data_bytes));
        }

        // A pop logs as much as it frees, and a renewal frees nothing. So they must leave space for the deletes that make the
        // next snapshot fit.
        let allowance = self.claim_to_last_space(command, allowance);
        if allowance != Allowance::Removal {
            let lent_bytes = if allowance == Allowance::LogOnly { reserve_bytes / 16 } else { 0 };
            needed = needed.max(DiskLimits::kept_for_deletes(reserve_bytes) - lent_bytes + total.log_bytes);
        }

        replica.has_reported_room(needed)
    }

    /// How much of the space that is kept for deletes a write may use. A program has earned its `allowance` by running. A native
    /// write runs only when it is applied, so its allowance follows from the current state.
    fn claim_to_last_space(&self, command: &Command, allowance: Allowance) -> Allowance {
        let state = self.quota.state;
        let sets_ttl = |action: &Action| matches!(action, Action::Expire { .. });
        match &command.op {
            Op::Program(_) => allowance,
            // A connection that closes sends a release, also if all of its writes were refused.
            Op::Release => Allowance::LogOnly,
            // A delete may need a session, and its client may have to ask what became of it.
            Op::Open | Op::Close | Op::Settle => Allowance::Removal,
            op if state.would_remove(op) || state.keeps_no_reply_for(command) => Allowance::Removal,
            Op::Del { .. } | Op::DelPrefix { .. } => Allowance::LogOnly,
            Op::Txn(txn) if !txn.adds_data() && !txn.actions().any(sets_ttl) => Allowance::LogOnly,
            _ => allowance,
        }
    }

    /// `cache-yields-first`. The `pending` bytes of earlier writes may be keys of the cache, which can go once they are applied.
    #[cold]
    fn over_quota(&self, growth: u64, pending: u64, detail: String) -> Shortage {
        // Waiting in the queue would also hold up the writes behind this one, which may renew leases.
        if self.quota.state.has_flushed_keys() && growth <= self.quota.limit.0.bytes {
            return Shortage::FlushedKeys;
        }

        match self.relief {
            Relief::Below(bytes) if growth < bytes || pending > 0 => Shortage::Eviction(growth),
            Relief::Blocked => Shortage::Replies(refuse(Code::Busy, "evictions have not made enough space yet".into())),
            Relief::Below(_) | Relief::Off => {
                self.quota_refusals.set(self.quota_refusals.get() + 1);
                Shortage::Quota(detail)
            }
        }
    }

    /// Decides whether a program may end with a reply that is too large to be cached. One reply may exceed the whole
    /// memory for them, so any size is taken while some of it is left.
    pub(in crate::machine) fn check_large_reply(&self) -> Result<(), Shortage> {
        match self.free_large_reply_bytes {
            0 => Err(Shortage::Replies(refuse(Code::Busy, "the memory for large replies is full".into()))),
            _ => Ok(()),
        }
    }
}

impl<'a> Disks<'a> {
    /// The free space as `replica` sees it. The replica subtracts an entry's size when it sends the entry. A batch is
    /// formed only when all open entries have been sent, so all of them are already subtracted.
    pub(in crate::machine) fn of(replica: &'a Replica, disk_reserve: u64, reserve_bytes: u64) -> Disks<'a> {
        let plenty = BODY_BYTES_MAX as u64;
        let sure_bytes = if replica.has_reported_room(reserve_bytes.saturating_add(plenty)) {
            plenty
        } else {
            0
        };
        Disks { replica, votes_bytes: disk_reserve / RESERVE_FOR_VOTES, reserve_bytes, sure_bytes }
    }
}

/// The part of the disk's reserve that new data with this allowance must leave. At half of the reserve, the next snapshot no
/// longer fits.
fn reserve_left_by(allowance: Allowance, reserve_bytes: u64) -> u64 {
    match allowance {
        Allowance::Quota => reserve_bytes,
        // Producers get this allowance too, so it must leave the consumers their part.
        Allowance::DiskReserve | Allowance::HalfReserve => reserve_bytes / 8 * 7,
        Allowance::Move | Allowance::FirstTtl | Allowance::Reserve | Allowance::LogOnly | Allowance::Removal => {
            reserve_bytes / 8 * 5
        }
    }
}

impl From<Shortage> for Outcome {
    fn from(shortage: Shortage) -> Outcome {
        match shortage {
            Shortage::Disk => not_done(Code::NoSpace),
            Shortage::Quota(detail) => refuse_for(RefusalCause::OverQuota, detail),
            Shortage::Eviction(_) => not_done(Code::Busy),
            Shortage::FlushedKeys => refuse(Code::Busy, "flushed keys have not freed enough space yet".into()),
            Shortage::Replies(refusal) => refusal,
        }
    }
}

impl From<Shortage> for Stop {
    fn from(shortage: Shortage) -> Stop {
        match shortage {
            Shortage::Disk => Stop::DiskFull,
            Shortage::Quota(detail) => Stop::OverQuota(detail),
            Shortage::Eviction(_) | Shortage::FlushedKeys => Stop::Later,
            Shortage::Replies(_) => Stop::Later, // an error reply could not be cached either
        }
    }
}
