//! How full the memory quota is, by the status of the nodes. All commands print this one figure.

use super::Global;
use super::diagnosis::{Finding, STATUS_TIMEOUT};
use synod_client::status::StatusView;
use synod_command::console::print_note;
use synod_proto::units::round_size;

/// From this share of the quota on, operators are warned.
const WARN_PERCENT: u64 = 80;
/// A higher share is not shown. A node that is short of memory lowers its quota, which can leave almost nothing.
const SHOWN_PERCENT_MAX: u64 = 1_000;

/// The use of the lowest quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    used: u64,
    quota: u64,
    /// The node with that quota.
    pub(super) node: u16,
    is_enforced: bool,
    /// Whether that node has lowered it, because of its real memory.
    is_lowered: bool,
}

impl Usage {
    /// The fullest among these statuses. `None`: the user may not read all keys.
    pub(super) fn fullest<'a>(statuses: impl Iterator<Item = &'a StatusView>) -> Option<Usage> {
        Usage::fullest_by(statuses, |status| status.quota_used_bytes)
    }

    /// The same after `finish-upgrade`. `None` also if that does not raise the count.
    pub(super) fn after_upgrade<'a>(statuses: impl Iterator<Item = &'a StatusView>) -> Option<Usage> {
        let rising = statuses.filter(|status| status.quota_upgraded_bytes > status.quota_used_bytes);
        Usage::fullest_by(rising, |status| status.quota_upgraded_bytes)
    }

    fn fullest_by<'a>(
        statuses: impl Iterator<Item = &'a StatusView>,
        used: impl Fn(&StatusView) -> Option<u64>,
    ) -> Option<Usage> {
        let usage = |status: &StatusView| {
            Some(Usage {
                used: used(status)?,
                quota: status.quota_bytes?,
                node: status.quota_node?,
                is_enforced: status.quota_enforced,
                is_lowered: status.quota_lowered,
            })
        };

        // The quota of a read replica limits no write.
        let voters = statuses.filter(|status| !status.is_learner());
        voters.filter_map(usage).max_by_key(Usage::percent)
    }

    fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.quota.max(1)
    }

    pub(super) fn is_high(&self) -> bool {
        self.percent() >= WARN_PERCENT
    }

    pub(super) fn text(&self) -> String {
        let used = round_size(self.used);
        let quota = round_size(self.quota);
        let consequence = match (self.is_high(), self.is_enforced) {
            (false, _) => "",
            (true, true) => "; writes that exceed it are refused",
            (true, false) => "; after the upgrade, writes that exceed it are refused",
        };
        let percent = self.percent();
        let node = self.node;
        let cause = if self.is_lowered {
            ", which is lowered to what its real memory can hold"
        } else {
            ""
        };
        let share = if percent > SHOWN_PERCENT_MAX {
            "far more than fits the".into()
        } else {
            format!("{percent}% of the {quota}")
        };

        format!("the data uses {used}, {share} memory quota of n{node}{cause}{consequence}")
    }

    /// [`Usage::text`] for the result of [`Usage::after_upgrade`].
    pub(super) fn text_after_upgrade(&self) -> String {
        format!("after `synod finish-upgrade`, TTLs and collections count more: then {}", self.text())
    }

    pub(super) fn finding(self) -> Finding {
        if self.is_high() {
            Finding::change("quota", self.text(), self.advice()).at(self.node.into())
        } else {
            Finding::fine("quota", self.text())
        }
    }

    pub(super) fn advice(&self) -> &'static str {
        if self.is_lowered {
            "find keys to delete with `synod du`, restart that node to defragment its memory, or give it more"
        } else {
            "find keys to delete with `synod du`, or restart that node with more memory or a higher --quota"
        }
    }
}

/// Warns before `finish-upgrade`, if the data nearly fills the quota afterwards.
pub(super) fn warn_before_upgrade(global: &Global) {
    let answers = global.statuses(&global.endpoints, STATUS_TIMEOUT.min(global.timeout));
    // The upgrade itself reports why nodes cannot be asked.
    let statuses = Vec::from_iter(answers.iter().flatten().flatten().map(StatusView::from_json));
    if let Some(usage) = Usage::after_upgrade(statuses.iter()).filter(Usage::is_high) {
        print_note(format!("synod: warning: {}: {}", usage.text_after_upgrade(), usage.advice()));
    } else if let Some(usage) = Usage::fullest(statuses.iter()).filter(Usage::is_high) {
        print_note(format!("synod: warning: {}: {}", usage.text(), usage.advice()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vanishing_quota_has_no_percentage() {
        let text = |quota| Usage { used: 4 << 20, quota, node: 2, is_enforced: true, is_lowered: false }.text();
        for (quota, share) in
            [(0, "far more than fits the"), (256, "far more than fits the"), (2 << 20, "200% of the 2 MiB")]
        {
            assert!(
                text(quota).starts_with(&format!("the data uses 4 MiB, {share} memory quota of n2;")),
                "{}",
                text(quota)
            );
        }
    }
}
