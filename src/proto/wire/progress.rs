//! PROGRESS: what each member regularly tells all others about itself.
//!
//! It answers no message, so it can never be counted as a vote or as the confirmation of a leader.

use super::agreement::take_optional;
use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{LogMark, put_nodes, take_nodes};
use synod_paxos::{Announcement, NodeId, Slot};

const RECOVERING: u8 = 1;
const DIVERGED: u8 = 2;
const STOPPING: u8 = 4;
const STALLED: u8 = 8;
const HAS_LOG_MARK: u8 = 16;

/// A quota whose lowest byte has this value was lowered to fit real memory. The mark is in the number because PROGRESS
/// has no field for the cause, and older builds refuse unknown flags.
const LOWERED_MARK: u64 = 0x4d;

/// The quota that a node applies, and whether it has lowered it because of its real memory. Smaller ones compare as less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaLimit(u64);

impl QuotaLimit {
    /// A quota that was set, or is the default. It is reduced by one byte if it would otherwise look like a lowered
    /// one.
    pub fn configured(bytes: u64) -> QuotaLimit {
        QuotaLimit(bytes - u64::from(QuotaLimit(bytes).is_lowered()))
    }

    /// What a node's real memory can hold. It is rounded down by up to 512 bytes, but never to 0.
    pub fn lowered(bytes: u64) -> QuotaLimit {
        QuotaLimit(bytes.saturating_sub(0xff) & !0xff | LOWERED_MARK)
    }

    /// Converts a raw number from a message, such as [`Progress::quota_bytes`], back to a limit. This is the
    /// inverse of [`QuotaLimit::bytes`].
    pub fn decode(bytes: u64) -> QuotaLimit {
        QuotaLimit(bytes)
    }

    /// The highest usage.
    pub fn bytes(self) -> u64 {
        self.0
    }

    /// Whether real memory is the cause.
    pub fn is_lowered(self) -> bool {
        self.0 & 0xff == LOWERED_MARK
    }
}

/// The report of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last slot that it has applied.
    pub applied: Slot,
    /// Free bytes on its disk.
    pub free_bytes: u64,
    /// It has lost durable state, or is a voter that does not vote.
    pub is_recovering: bool,
    /// Its state differs from another node's.
    pub is_diverged: bool,
    /// It is shutting down.
    pub is_stopping: bool,
    /// A sync of its log has run for an election timeout.
    pub is_stalled: bool,
    /// A reading of its clock that keeps running while the machine is suspended, in milliseconds. Only the sender can
    /// interpret it.
    pub clock_ms: u64,
    /// Its memory quota, bytes; `u64::MAX`: none.
    pub quota_bytes: u64,
    /// Median time of its recent log syncs, microseconds; 0: none yet.
    pub sync_median_us: u32,
    /// The members to which it can send, without the voters that answer it late; ascending.
    pub connected: Vec<NodeId>,
    /// How far it has synced its log. `None`: it is recovering, or the receiver's build would refuse this field.
    pub log_mark: Option<LogMark>,
    /// Its configuration of members; `None`: it is still the founding roster.
    pub config: Option<Announcement>,
}

impl Progress {
    /// Its quota, with the cause.
    pub fn quota(&self) -> QuotaLimit {
        QuotaLimit::decode(self.quota_bytes)
    }
}

pub(super) fn put_progress(progress: &Progress, out: &mut Writer<'_>) {
    let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    progress.applied.put(out);
    out.u64(progress.free_bytes);
    out.u8(bit(progress.is_recovering, RECOVERING)
        | bit(progress.is_diverged, DIVERGED)
        | bit(progress.is_stopping, STOPPING)
        | bit(progress.is_stalled, STALLED)
        | bit(progress.log_mark.is_some(), HAS_LOG_MARK));
    out.u64(progress.clock_ms);
    out.u64(progress.quota_bytes);
    out.u32(progress.sync_median_us);
    put_nodes(&progress.connected, out);
    if let Some(mark) = &progress.log_mark {
        mark.put(out);
    }
    if let Some(config) = &progress.config {
        config.put(out);
    }
}

pub(super) fn take_progress(from: &mut Reader<'_>) -> Result<Progress, DecodeError> {
    let applied = Slot::take(from, "applied")?;
    let free_bytes = from.u64("free_bytes")?;
    let health = from.u8("health")?;
    if health & !(RECOVERING | DIVERGED | STOPPING | STALLED | HAS_LOG_MARK) != 0 {
        return Err(DecodeError::Unknown { field: "health", byte: health });
    }

    Ok(Progress {
        applied,
        free_bytes,
        is_recovering: health & RECOVERING != 0,
        is_diverged: health & DIVERGED != 0,
        is_stopping: health & STOPPING != 0,
        is_stalled: health & STALLED != 0,
        clock_ms: from.count("clock_ms")?,
        quota_bytes: from.u64("quota_bytes")?,
        sync_median_us: from.u32("sync_median_us")?,
        connected: take_nodes(from, "connected count", "connected")?,
        log_mark: (health & HAS_LOG_MARK != 0).then(|| LogMark::take(from, "log mark")).transpose()?,
        config: take_optional(from, |from| Announcement::take(from, "configuration"))?,
    })
}
