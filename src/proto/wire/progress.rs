//! PROGRESS: what each member regularly tells all others about itself.
//!
//! It answers no message, so it can never be counted as a vote or as the confirmation of a leader.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::hello::{LogMark, put_nodes, take_nodes};
use super::tagged::{put_tagged, take_tagged};
use crate::cluster_config::FoundingHashes;
use synod_paxos::{Announcement, NodeId, Slot};

const RECOVERING: u8 = 1;
const DIVERGED: u8 = 2;
const STOPPING: u8 = 4;
const STALLED: u8 = 8;
const HAS_LOG_MARK: u8 = 16;
/// Tagged fields follow, so a flag says whether there is a configuration before them.
const HAS_TAGS: u8 = 32;

const TAG_LOWERED_QUOTA: u8 = 1;
const TAG_LATE: u8 = 2;
const TAG_TRIAL: u8 = 3;
const TAG_FOUNDING: u8 = 4;

/// The quota that a node applies. Smaller ones compare as less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaLimit {
    /// The highest usage; `u64::MAX`: none.
    pub bytes: u64,
    /// The node has lowered it because of its real memory.
    pub is_lowered: bool,
}

impl QuotaLimit {
    /// A quota that was set, or is the default.
    pub const fn configured(bytes: u64) -> QuotaLimit {
        QuotaLimit { bytes, is_lowered: false }
    }

    /// What a node's real memory can hold.
    pub const fn lowered(bytes: u64) -> QuotaLimit {
        QuotaLimit { bytes, is_lowered: true }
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
    /// Its memory quota.
    pub quota: QuotaLimit,
    /// Median time of its recent log syncs, microseconds; 0: none yet.
    pub sync_median_us: u32,
    /// The members to which it can send, ascending.
    pub connected: Vec<NodeId>,
    /// The voters about which it complains, because they answer it much later than the others; ascending.
    pub late: Vec<NodeId>,
    /// It has handed over to find out whether it is the slow node itself (`trials-are-rare`).
    pub announces_trial: bool,
    /// The values with which it would create the table of users and settings. `None`: its state has that table.
    pub founding: Option<FoundingHashes>,
    /// How far it has synced its log. `None`: it is recovering.
    pub log_mark: Option<LogMark>,
    /// Its configuration of members; `None`: it is still the founding roster.
    pub config: Option<Announcement>,
}

impl Progress {
    /// Whether it reaches `peer`, and does not complain about it.
    pub fn is_prompt(&self, peer: NodeId) -> bool {
        self.connected.contains(&peer) && !self.late.contains(&peer)
    }
}

pub(super) fn put_progress(progress: &Progress, out: &mut Writer<'_>) {
    let mut tagged = Vec::new();
    put_tags(progress, &mut Writer::new(&mut tagged));

    let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    progress.applied.put(out);
    out.u64(progress.free_bytes);
    out.u8(bit(progress.is_recovering, RECOVERING)
        | bit(progress.is_diverged, DIVERGED)
        | bit(progress.is_stopping, STOPPING)
        | bit(progress.is_stalled, STALLED)
        | bit(progress.log_mark.is_some(), HAS_LOG_MARK)
        | bit(!tagged.is_empty(), HAS_TAGS));
    out.u64(progress.clock_ms);
    out.u64(progress.quota.bytes);
    out.u32(progress.sync_median_us);
    put_nodes(&progress.connected, out);
    if let Some(mark) = &progress.log_mark {
        mark.put(out);
    }

    if !tagged.is_empty() {
        out.flag(progress.config.is_some());
    }
    if let Some(config) = &progress.config {
        config.put(out);
    }
    out.slice(&tagged);
}

fn put_tags(progress: &Progress, out: &mut Writer<'_>) {
    if progress.quota.is_lowered {
        put_tagged(TAG_LOWERED_QUOTA, out, |_| {});
    }
    if !progress.late.is_empty() {
        put_tagged(TAG_LATE, out, |out| put_nodes(&progress.late, out));
    }
    if progress.announces_trial {
        put_tagged(TAG_TRIAL, out, |_| {});
    }
    if let Some(hashes) = progress.founding {
        put_tagged(TAG_FOUNDING, out, |out| {
            out.u64(hashes.settings);
            out.u64(hashes.users);
        });
    }
}

fn take_tags(progress: &mut Progress, from: &mut Reader<'_>) -> Result<(), DecodeError> {
    take_tagged(from, |tag, value| {
        match tag {
            TAG_LOWERED_QUOTA => progress.quota.is_lowered = true,
            TAG_LATE => progress.late = take_nodes(value, "late count", "late")?,
            TAG_TRIAL => progress.announces_trial = true,
            TAG_FOUNDING => {
                let settings = value.u64("settings hash")?;
                progress.founding = Some(FoundingHashes { settings, users: value.u64("users hash")? });
            }
            _ => {}
        }
        Ok(())
    })
}

pub(super) fn take_progress(from: &mut Reader<'_>) -> Result<Progress, DecodeError> {
    let applied = Slot::take(from, "applied")?;
    let free_bytes = from.u64("free_bytes")?;
    let health = from.u8("health")?;
    if health & !(RECOVERING | DIVERGED | STOPPING | STALLED | HAS_LOG_MARK | HAS_TAGS) != 0 {
        return Err(DecodeError::Unknown { field: "health", byte: health });
    }

    let mut progress = Progress {
        applied,
        free_bytes,
        is_recovering: health & RECOVERING != 0,
        is_diverged: health & DIVERGED != 0,
        is_stopping: health & STOPPING != 0,
        is_stalled: health & STALLED != 0,
        clock_ms: from.count("clock_ms")?,
        quota: QuotaLimit::configured(from.u64("quota_bytes")?),
        sync_median_us: from.u32("sync_median_us")?,
        connected: take_nodes(from, "connected count", "connected")?,
        log_mark: (health & HAS_LOG_MARK != 0).then(|| LogMark::take(from, "log mark")).transpose()?,
        ..Progress::default()
    };

    let has_tags = health & HAS_TAGS != 0;
    let has_config = if has_tags { from.flag("has configuration")? } else { from.left() > 0 };
    if has_config {
        progress.config = Some(Announcement::take(from, "configuration")?);
    }
    if has_tags {
        take_tags(&mut progress, from)?;
    }
    Ok(progress)
}
