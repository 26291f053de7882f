//! The result of the second stage: the steps, their sums, and the order of their writes.

use super::decide::{Decisions, Step, Verdict};
use super::operation::{Phase, TxnSize, Write};
use super::state::Shape;
use crate::cli::collection_writes::entry::Entry;
use crate::cli::collection_writes::usage::{entry_usage, lease_usage, ttl_usage};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_engine::kv::{Overheads, string_usage};

pub(super) struct Plan {
    pub(super) decisions: Decisions,
    pub(super) totals: Totals,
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
    /// Whether one transaction cannot hold all writes. Only then do they need an order.
    is_split: bool,
    phases: BTreeMap<Phase, PhaseTotals>,
}

#[derive(Default)]
struct PhaseTotals {
    transactions: usize,
    last_transaction: TxnSize,
    /// What the phase adds to the usage of the quota, at its end and at most.
    growth: i64,
    peak_growth: i64,
}

impl Plan {
    pub(super) fn new(decisions: Decisions, overheads: Overheads) -> Plan {
        let mut totals = Totals::default();
        let mut all = TxnSize::default();
        for step in decisions.steps() {
            match &step.verdict {
                Verdict::Write(write) => {
                    let lease = lease_usage(write.lease.is_some());
                    let usage = write.entry().map_or(0, |entry| entry_usage(&entry, overheads)) + lease;
                    // A collection that was not read has more elements than the old one.
                    let replaced = replaced_usage(&decisions, &step, write, overheads).unwrap_or(usage);
                    totals.writes += 1;
                    totals.bytes += usage.max(string_usage(&write.key, 0));
                    totals.is_split |= !all.add(write);
                    totals.phases.entry(write.phase).or_default().add(write, usage as i64 - replaced as i64);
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
        Plan { decisions, totals }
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

    /// By how many bytes the usage of the quota rises at most while the writes run.
    pub(super) fn peak_growth(&self) -> u64 {
        // From the last phase back: the peak lies within a phase, or after all of its growth.
        self.phases.values().rfold(0, |later, phase| phase.peak_growth.max(phase.growth + later)).unsigned_abs()
    }
}

impl PhaseTotals {
    fn add(&mut self, write: &Write, growth: i64) {
        if self.transactions == 0 || !self.last_transaction.add(write) {
            self.transactions += 1;
            self.last_transaction = TxnSize::default();
            self.last_transaction.add(write);
        }
        self.growth += growth;
        self.peak_growth = self.peak_growth.max(self.growth);
    }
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
