//! Examines whether a running node has the disk space for the data, and a read replica the memory.

use super::{Finding, Level};
use crate::diagnosis::disk_reserve;
use synod_client::status::StatusView;
use synod_proto::units::round_size;

/// Less free space than this gets a hint, so that the operator can act before writes are refused.
const FREE_BYTES_LOW: u64 = 1 << 30;
/// A node that could not measure its disk reports more than this.
const FREE_BYTES_UNKNOWN: u64 = 1 << 62;

/// Rates a node's free disk space, and says how much to delete or add if it is short. `usage` is the size of the
/// cluster's current data; `None` if the user may not see it.
pub(super) fn free_space(status: &StatusView, usage: Option<u64>) -> Finding {
    let free = status.free_bytes;
    let reserve = disk_reserve(status);
    let text = format!("{} are free on its disk", round_size(free));
    let mut finding = match free {
        FREE_BYTES_UNKNOWN.. => {
            Finding::hint("free_space", "the free space of its disk is unknown", "check it with df")
        }
        _ if free < reserve => Finding::symptom("free_space", text),
        ..FREE_BYTES_LOW => Finding::hint("free_space", text, "free up space before writes are refused"),
        _ => Finding::fine("free_space", text),
    };

    let usage = usage.unwrap_or(0);
    // `goal` is the usage to get down to, so that the next snapshot fits and the warning ends. `u64::MAX`: there is
    // none.
    let mut goal = if status.disk_relief_bytes > 0 { status.disk_relief_bytes } else { u64::MAX };
    if let Some(capacity) = status.disk_capacity_bytes.filter(|capacity| usage > capacity - capacity / 5) {
        goal = goal.min(capacity / 4 * 3);
        let [used, held] = [usage, capacity].map(round_size);
        finding.text += &format!("; beside its snapshots it can hold about {held} of data, and the data takes {used}");
        // The usage alone does not show a full disk: the free space must be low, too.
        let is_full = usage > capacity / 20 * 19 && free / 2 < usage.saturating_add(reserve);
        finding.level = if is_full || free < reserve { Level::Change } else { Level::Hint };
    }

    if usage > goal {
        // Each byte of data needs two on the disk, and a quarter should stay unused.
        let [delete, add] = [usage - goal, (usage - goal).saturating_mul(3).saturating_add(reserve)].map(round_size);
        finding.advice = format!("delete about {delete} of data, or add {add} of space");
    }
    finding.at(status.id.into())
}

/// Finds a voter whose disk holds less than the memory quota. This is only a hint, because the data may never grow to
/// the quota.
pub(super) fn small_disk(status: &StatusView) -> Option<Finding> {
    let capacity = status.disk_capacity_bytes?;
    let quota = status.quota_bytes?;
    // A node that does not know its memory has no quota.
    if status.is_learner() || capacity >= quota || quota == u64::MAX {
        return None;
    }

    let [held, quota] = [capacity, quota].map(round_size);
    let mut text = format!("its disk can hold about {held} of data, which is less than the memory quota of {quota}");
    if !status.evict.is_empty() {
        text += "; the cache yields at two thirds of that";
    }
    let advice = "enlarge the disk, or lower --quota, so that the disk cannot fill up (docs/sizing.md, \"Disk space\")";
    Some(Finding::hint("small_disk", text, advice).at(status.id.into()))
}

/// The quota of a read replica limits no write, so nothing else keeps the data within its memory.
pub(super) fn full_replica(status: &StatusView) -> Option<Finding> {
    let used = status.quota_used_bytes?;
    let quota = status.own_quota_bytes?;
    if !status.is_learner() || used <= quota {
        return None;
    }
    let [used, quota] = [used, quota].map(round_size);
    let text = format!("this read replica holds {used}, above its memory quota of {quota}, and may run out of memory");
    let advice = "restart it with more memory or a higher --quota; the quota of a read replica limits no write";
    Some(Finding::change("replica_quota", text, advice).at(status.id.into()))
}
