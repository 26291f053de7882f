//! Whether the quota has space for the new content of a collection, by the status of a node.

use synod_client::status::StatusView;

/// A staging key leaves this fraction of the quota to other clients.
const QUOTA_PER_HEADROOM: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    BesideOld,
    InsteadOfOld,
    /// It exceeds this quota, unless keys are evicted.
    Exceeds(u64),
    /// The user may not see the usage, or the status is too coarse to tell.
    Unknown,
}

impl Fit {
    /// The sizes are those that the quota counts.
    pub(super) fn of(status: &StatusView, old_bytes: u64, new_bytes: u64) -> Fit {
        // The usage includes cached replies, which the quota usually does not count. The data lacks the overhead of keys.
        let (Some(quota), Some(used_max), Some(used_min)) =
            (status.quota_bytes, status.quota_used_bytes, status.data_bytes)
        else {
            return Fit::Unknown;
        };
        let fits = |others: u64| others.saturating_add(new_bytes) <= quota;
        // Writing in place would leave other clients only the space of the old content more.
        let headroom = old_bytes.min(quota / QUOTA_PER_HEADROOM);
        if !status.quota_enforced || status.is_learner() {
            Fit::Unknown
        } else if fits(used_max.saturating_add(headroom)) {
            Fit::BesideOld
        } else if fits(used_max.saturating_sub(old_bytes)) {
            Fit::InsteadOfOld
        } else if fits(used_min.saturating_sub(old_bytes)) {
            Fit::Unknown
        } else {
            Fit::Exceeds(quota)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
