//! The result of the second stage: the steps, their sums, and the order of their writes.

use super::decide::{Decisions, Step, Verdict};
use super::operation::{Phase, TxnSize, Write};
use super::state::Shape;
use crate::collection_writes::entry::Entry;
use crate::collection_writes::usage::{entry_usage, lease_usage, ttl_usage};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::{Overheads, string_usage};
use synod_gateway::views::sizes::LimitSize;
use synod_redis::database;

pub(super) struct Plan {
    pub(super) decisions: Decisions,
    pub(super) totals: Totals,
    overheads: Overheads,
}

#[derive(Default)]
pub(super) struct Totals {
    pub(super) conflicts: u64,
    /// The conflicts whose old value another source may have, and the first of their keys.
    pub(super) missing: u64,
    pub(super) first_missing: Option<Bytes>,
    pub(super) writes: u64,
    /// About the size of their journal.
    pub(super) bytes: u64,
    pub(super) growth: Growth,
    /// Whether one transaction cannot hold all writes. Only then do they need an order.
    is_split: bool,
    phases: BTreeMap<Phase, PhaseTotals>,
}

#[derive(Default)]
struct PhaseTotals {
    transactions: usize,
    last_transaction: TxnSize,
}

/// The bytes that each phase adds to the usage of the quota or of a limit: at its end, and at most.
#[derive(Clone, Default)]
pub(super) struct Growth(BTreeMap<Phase, (i64, i64)>);

impl Plan {
    pub(super) fn new(decisions: Decisions, overheads: Overheads) -> Plan {
        let mut totals = Totals::default();
        let mut all = TxnSize::default();
        for step in decisions.steps() {
            match &step.verdict {
                Verdict::Write(write) => {
                    let (usage, added) = usage_and_growth(&decisions, &step, write, overheads);
                    totals.writes += 1;
                    totals.bytes += usage.max(string_usage(&write.key, 0));
                    totals.is_split |= !all.add(write);
                    totals.phases.entry(write.phase).or_default().add(write);
                    totals.growth.add(write.phase, added);
                }
                Verdict::Missing => {
                    totals.conflicts += 1;
                    totals.missing += 1;
                    totals.first_missing.get_or_insert(step.key);
                }
                Verdict::Conflict => totals.conflicts += 1,
                Verdict::Leave => {}
            }
        }
        Plan { decisions, totals, overheads }
    }

    /// What the writes add to each of these limits.
    pub(super) fn growth_below(&self, limits: &[LimitSize]) -> Vec<Growth> {
        let mut growths = vec![Growth::default(); limits.len()];
        if limits.is_empty() {
            return growths;
        }

        for step in self.decisions.steps() {
            let Verdict::Write(write) = &step.verdict else { continue };
            let (_, added) = usage_and_growth(&self.decisions, &step, write, self.overheads);
            for (_, growth) in limits.iter().zip(&mut growths).filter(|(limit, _)| covers(&limit.scope, &write.key)) {
                growth.add(write.phase, added);
            }
        }
        growths
    }

    /// The writes in the order in which they must run.
    pub(super) fn writes(&self) -> impl Iterator<Item = Write> {
        self.totals.phases.keys().flat_map(move |&phase| {
            self.decisions.steps().filter_map(move |step| match step.verdict {
                Verdict::Write(write) if write.phase == phase && self.totals.is_split => Some(write),
                Verdict::Write(write) if write.phase == phase => Some(Write { phase: Phase::Rest, ..write }),
                _ => None,
            })
        })
    }
}

impl Totals {
    pub(super) fn transactions(&self) -> usize {
        let of_phases: usize = self.phases.values().map(|phase| phase.transactions).sum();
        if self.is_split { of_phases } else { of_phases.min(1) }
    }
}

impl Growth {
    fn add(&mut self, phase: Phase, bytes: i64) {
        let (sum, peak) = self.0.entry(phase).or_default();
        *sum += bytes;
        *peak = (*peak).max(*sum);
    }

    /// By how many bytes the usage rises at most while the writes run.
    pub(super) fn peak(&self) -> u64 {
        // From the last phase back: the peak lies within a phase, or after all of its growth.
        self.0.values().rfold(0, |later, &(sum, peak)| peak.max(sum + later)).unsigned_abs()
    }
}

impl PhaseTotals {
    fn add(&mut self, write: &Write) {
        if self.transactions == 0 || !self.last_transaction.add(write) {
            self.transactions += 1;
            self.last_transaction = TxnSize::default();
            self.last_transaction.add(write);
        }
    }
}

/// Whether a key counts for the limit of a prefix or of `db=N`.
fn covers(scope: &str, key: &[u8]) -> bool {
    match scope.strip_prefix("db=") {
        Some(db) => database::owner(key) == db.parse().ok(),
        None => key.starts_with(scope.as_bytes()),
    }
}

/// What the quota counts for a written value, and by how much that exceeds the replaced one.
fn usage_and_growth(decisions: &Decisions, step: &Step, write: &Write, overheads: Overheads) -> (u64, i64) {
    let usage = write.entry().map_or(0, |entry| entry_usage(&entry, overheads)) + lease_usage(write.lease.is_some());
    // A collection that was not read has more elements than the old one.
    let replaced = replaced_usage(decisions, step, write, overheads).unwrap_or(usage);
    (usage, usage as i64 - replaced as i64)
}

/// What the quota counts for the value that a write replaces. `None`: it is a collection that was not read.
fn replaced_usage(decisions: &Decisions, step: &Step, write: &Write, overheads: Overheads) -> Option<u64> {
    let (Some(current), 1..) = (&step.track.current, write.version) else { return Some(0) };
    if let Shape::String { length, .. } = current.shape {
        let of_lifetime = ttl_usage(current.ttl(), overheads) + lease_usage(current.lease().is_some());
        return Some(string_usage(&step.key, length as usize) + of_lifetime);
    }
    let content = decisions.changes.versions.content(&step.key, current.version)?.clone();
    Some(entry_usage(&Entry { key: step.key.clone(), content, ttl: current.ttl() }, overheads))
}
