//! `data-fits-quota`: no chosen entry makes the data grow beyond the quota that its leader had to apply.
//! `quota-fits-memory`: no node applies or reports a quota that its real memory cannot hold.

use super::{CheckResult, fail};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::kv::State;
use synod_engine::machine::{Quota, is_quota_lowered};
use synod_paxos::time::Time;
use synod_paxos::{Entry, Membership, NodeId, Slot};

/// A lowered quota must count for this long after its report. It lapses a little later.
const LOWERED_COUNTS_FOR: Duration = Duration::from_secs(9);
/// A lowered quota is rounded to within this many bytes, so it is never 0.
const LOWERED_BYTES_MIN: u64 = 0xff;

/// The quotas that one process was started with or was sent.
#[derive(Debug)]
pub(in crate::sim) struct KnownQuotas {
    own: Quota,
    /// The highest usage that its real memory can hold, by the last measurement.
    usage_max: u64,
    /// With the local time of the report.
    reported: BTreeMap<NodeId, (u64, Time)>,
    /// The members when the process last read its input.
    members: Membership,
    /// The version of the protocol in force when the process last read its input.
    version: u16,
    /// The limit before that: the process may propose before it has looked at all of the new input.
    limit_before: u64,
}

/// The limits under which entries were first proposed.
#[derive(Debug, Default)]
pub(super) struct QuotaCheck {
    /// By slot and checksum.
    limits: BTreeMap<(Slot, u32), u64>,
}

impl KnownQuotas {
    pub(in crate::sim) fn new(own: Quota) -> KnownQuotas {
        KnownQuotas {
            own,
            usage_max: u64::MAX,
            reported: BTreeMap::new(),
            members: Membership::founding([NodeId(1)]),
            version: 1,
            limit_before: u64::MAX,
        }
    }

    /// The process begins to read input.
    pub(in crate::sim) fn on_gather(&mut self, now: Time, version: u16, members: &Membership) {
        if self.members != *members {
            self.members = members.clone();
            self.reported.retain(|node, _| members.is_member(*node));
        }
        self.reported
            .retain(|_, (bytes, at)| !is_quota_lowered(*bytes) || now.since(*at) < LOWERED_COUNTS_FOR);
        self.version = version;
        self.limit_before = self.lowest();
    }

    pub(in crate::sim) fn on_report(&mut self, now: Time, from: NodeId, quota_bytes: u64) {
        if self.members.is_member(from) {
            self.reported.insert(from, (quota_bytes, now));
        }
    }

    /// While the process fetches a snapshot, it may keep to an earlier measurement.
    pub(in crate::sim) fn on_measurement(&mut self, usage_max: u64, is_fetching: bool) {
        let least = if is_fetching { self.usage_max } else { LOWERED_BYTES_MIN };
        self.usage_max = usage_max.max(least);
    }

    /// The process reports its own quota.
    pub(in crate::sim) fn check_report(&self, node: NodeId, quota_bytes: u64) -> CheckResult {
        let most = self.usage_max;
        if quota_bytes <= most {
            return Ok(());
        }
        let text = format!("{node} reports a quota of {quota_bytes} B, but its memory holds only {most} B");
        fail("quota-fits-memory", text)
    }

    /// The most data that an entry may leave which the process proposes now, bytes.
    pub(in crate::sim) fn limit(&self) -> u64 {
        self.lowest().max(self.limit_before)
    }

    fn lowest(&self) -> u64 {
        match self.version {
            3.. => {
                let of_voters = self.reported.iter().filter(|(node, _)| self.members.contains(**node));
                of_voters
                    .map(|(_, (bytes, _))| *bytes)
                    .fold(self.own.bytes.min(self.usage_max), u64::min)
            }
            _ if self.own.is_explicit => self.own.bytes,
            _ => u64::MAX,
        }
    }
}

impl QuotaCheck {
    /// A leader proposes an entry. If phase 1 has found it, the limit of its first leader stays.
    pub(super) fn on_proposal(&mut self, slot: Slot, entry: &Entry, limit: u64) {
        self.limits.entry((slot, entry.crc)).or_insert(limit);
    }

    /// The chosen entry of `slot` has changed [`data_bytes`] from `before` to `after`.
    pub(super) fn check(&self, slot: Slot, entry: &Entry, (before, after): (u64, u64)) -> CheckResult {
        let limit = self.limits.get(&(slot, entry.crc)).copied().unwrap_or(u64::MAX);
        if after <= before.max(limit) {
            return Ok(());
        }
        let text = format!("slot {slot} raises the data from {before} B to {after} B, above the quota of {limit} B");
        fail("data-fits-quota", text)
    }
}

/// The usage without kept replies, to which deletes and renewals add beyond any quota.
pub(super) fn data_bytes(state: &State) -> u64 {
    state.bytes() + 160 * (state.keys() + state.leases()) as u64 + state.collection_overhead_bytes()
}
