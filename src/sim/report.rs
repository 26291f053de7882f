//! The result of a run: a violation, or counts and a digest over all events.

mod mermaid;
pub mod narrate;
pub mod text;
pub(super) mod transcript;

use super::faults::{Fault, FaultSet};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {text}")]
pub struct Violation {
    /// Name of the rule.
    pub rule: &'static str,
    /// What happened, with the numbers.
    pub text: String,
}

/// The result of a run without a violation.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Report {
    pub seed: u64,
    /// Size of the cluster.
    pub nodes: usize,
    /// Digest over all events.
    pub digest: u64,
    /// Simulated time.
    pub simulated: Duration,
    pub counts: Counts,
}

/// Counts of what happened in a run.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Events of the queue.
    pub events: u64,
    /// Turns of nodes.
    pub turns: u64,
    /// Operations that were done.
    pub done: u64,
    /// Operations that were certainly not done.
    pub not_done: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Keys for which the linearizability check took too long.
    pub undecided: u64,
    /// Chosen slots.
    pub slots: u64,
    /// Faults that took effect, by kind.
    faults: BTreeMap<Fault, u64>,
    /// Notes of nodes and other events, by name.
    marks: BTreeMap<&'static str, u64>,
}

impl Counts {
    /// Counts a fault that took effect.
    pub fn fault(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// Counts several faults of one kind.
    pub fn faults(&mut self, fault: Fault, times: u64) {
        if times > 0 {
            *self.faults.entry(fault).or_default() += times;
        }
    }

    /// Counts another event.
    pub fn mark(&mut self, name: &'static str) {
        self.marks(name, 1);
    }

    /// Counts several events of one name.
    pub fn marks(&mut self, name: &'static str, times: u64) {
        if times > 0 {
            *self.marks.entry(name).or_default() += times;
        }
    }

    /// How often another event was counted.
    pub fn marked(&self, name: &str) -> u64 {
        self.marks.get(name).copied().unwrap_or_default()
    }

    /// How often a fault took effect.
    pub fn of(&self, fault: Fault) -> u64 {
        self.faults.get(&fault).copied().unwrap_or_default()
    }

    /// Number of operations.
    pub fn operations(&self) -> u64 {
        self.done + self.not_done + self.unknown
    }
}

impl AddAssign<&Counts> for Counts {
    fn add_assign(&mut self, other: &Counts) {
        self.events += other.events;
        self.turns += other.turns;
        self.done += other.done;
        self.not_done += other.not_done;
        self.unknown += other.unknown;
        self.undecided += other.undecided;
        self.slots += other.slots;

        for (fault, count) in &other.faults {
            *self.faults.entry(*fault).or_default() += count;
        }
        for (name, count) in &other.marks {
            *self.marks.entry(name).or_default() += count;
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "faults that happened:")?;
        for fault in FaultSet::ALL.iter() {
            writeln!(f, "  {:<24}{:>12}", fault.name(), self.of(fault))?;
        }
        writeln!(f, "beside them:")?;
        for (name, count) in &self.marks {
            writeln!(f, "  {name:<24}{count:>12}")?;
        }
        writeln!(f, "  {:<24}{:>12}", "slots chosen", self.slots)?;
        writeln!(f, "  {:<24}{:>12}", "keys undecided", self.undecided)
    }
}

/// An order-dependent digest over numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Digest(u64);

impl Digest {
    /// Adds a number.
    pub fn word(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    /// The digest of all numbers so far.
    pub fn value(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }
}
