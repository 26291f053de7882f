//! Whether the quota and the disks have space for the new content of a collection, by the status of the nodes.

use serde_json::Value;
use synod_client::status::StatusView;
use synod_engine::machine::CachePrefix;

/// A staging key leaves this fraction of the quota or the disks to other clients.
const QUOTA_PER_HEADROOM: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    BesideOld,
    InsteadOfOld,
    /// It exceeds this limit, unless keys are evicted.
    Exceeds(u64),
    /// The user may not see the usage, or the status is too coarse to tell.
    Unknown,
}

impl Fit {
    /// The sizes are those that the quota counts.
    pub(crate) fn of(status: &StatusView, old_bytes: u64, new_bytes: u64) -> Fit {
        // A quota that a node has lowered rises again while new keys fill the gaps in its heap.
        let quota = if status.quota_lowered {
            status.own_quota_bytes.max(status.quota_bytes)
        } else {
            status.quota_bytes
        };
        match quota {
            Some(quota) if status.quota_enforced && !status.is_learner() => {
                Fit::within(quota, status, old_bytes, new_bytes)
            }
            _ => Fit::Unknown,
        }
    }

    /// As [`Fit::of`], for any limit of the usage.
    pub(crate) fn within(limit: u64, status: &StatusView, old_bytes: u64, new_bytes: u64) -> Fit {
        // The usage includes cached replies, which the quota usually does not count. A node of 0.14.0 does not name
        // their size, and its `data_bytes` lack the overhead of keys.
        let Some(used_max) = status.quota_used_bytes else { return Fit::Unknown };
        let without_replies = status.cached_reply_bytes.map(|replies| used_max.saturating_sub(replies));
        let Some(used_min) = without_replies.or(status.data_bytes) else { return Fit::Unknown };

        let fits = |others: u64| others.saturating_add(new_bytes) <= limit;
        // A staging key must leave some space to other clients. That need not exceed the size of the old content,
        // because writing in place would leave them only that much more.
        let headroom = old_bytes.min(limit / QUOTA_PER_HEADROOM);
        if fits(used_max.saturating_add(headroom)) {
            Fit::BesideOld
        } else if fits(used_max.saturating_sub(old_bytes)) {
            Fit::InsteadOfOld
        } else if fits(used_min.saturating_sub(old_bytes)) {
            Fit::Unknown
        } else {
            Fit::Exceeds(limit)
        }
    }
}

/// The usage that the disks of a majority can hold, by the statuses of the members that answer.
pub(crate) fn disk_capacity<'a>(statuses: impl Iterator<Item = &'a Value>) -> Option<u64> {
    let mut capacities = Vec::new();
    let mut voters = 0;
    for json in statuses {
        let status = StatusView::from_json(json);
        if status.voter {
            voters = status.voters?.len();
            capacities.push(status.disk_capacity_bytes?);
        }
    }

    capacities.sort_unstable();
    capacities.into_iter().nth_back(voters / 2)
}

/// Whether the node with this status evicts the key. `None`: the user may not know.
pub(crate) fn is_cached(status: &StatusView, key: &[u8]) -> Option<bool> {
    status.keys?;
    Some(cache_prefixes(status).iter().any(|prefix| prefix.mistake().is_none() && key.starts_with(prefix.as_bytes())))
}

pub(crate) fn cache_prefixes(status: &StatusView) -> Vec<CachePrefix> {
    status.evict.iter().filter_map(|prefix| prefix.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn disks_of_a_majority_decide() {
        let voter = |bytes: u64| json!({ "voter": true, "voters": [1, 2, 3], "disk_capacity_bytes": bytes });
        let replica = json!({ "voter": false, "disk_capacity_bytes": 99 });
        assert_eq!(disk_capacity([voter(10), voter(30), voter(20)].iter()), Some(20));
        assert_eq!(disk_capacity([voter(10), voter(30), replica].iter()), Some(10));
        assert_eq!(disk_capacity([voter(10)].iter()), None);
    }

    #[test]
    fn usage_is_exact_without_the_cached_replies() {
        let status = StatusView::from_json(&json!({
            "quota_enforced": true, "quota_bytes": 1600, "quota_used_bytes": 1000, "cached_reply_bytes": 100, "data_bytes": 90,
        }));
        assert_eq!([700, 701].map(|new| Fit::of(&status, 0, new)), [Fit::Unknown, Fit::Exceeds(1600)]);
    }

    #[test]
    fn lowered_quota_is_not_final() {
        let status = StatusView::from_json(&json!({
            "quota_enforced": true, "quota_lowered": true, "quota_bytes": 300, "own_quota_bytes": 500, "quota_used_bytes": 0,
            "cached_reply_bytes": 0,
        }));
        assert_eq!([500, 501].map(|new| Fit::of(&status, 0, new)), [Fit::BesideOld, Fit::Exceeds(500)]);
    }

    #[test]
    fn staging_leaves_headroom() {
        for (used, old, new, expected) in [
            (1000, 500, 500, Fit::BesideOld),
            (1000, 500, 501, Fit::InsteadOfOld),
            (1000, 0, 600, Fit::BesideOld),
            (1580, 10, 10, Fit::BesideOld),
            (1650, 500, 450, Fit::InsteadOfOld),
            (1650, 500, 451, Fit::Unknown),
            (1650, 500, 551, Fit::Exceeds(1600)),
        ] {
            let status = json!({
                "quota_enforced": true, "quota_bytes": 1600, "quota_used_bytes": used, "data_bytes": used - 100,
            });
            assert_eq!(Fit::of(&StatusView::from_json(&status), old, new), expected, "{used} {old} {new}");
        }
    }
}
