//! Finds contradictions without a search, in the time that sorting takes.
//!
//! Gibbons and Korach, "Testing Shared Memories" (1997): a value with only one possible writer is present during one
//! interval. The operations that found the value bound this interval from within: it began by the earliest of their
//! ends, and lasted until the latest of their calls. This minimal interval is the value's *zone*. Contradictions are:
//! * a value that was found but never written, or only written later;
//! * two operations that both replaced the value;
//! * a replacement that ended before the zone did;
//! * two zones that overlap;
//! * an operation that began and ended within a zone, but is incompatible with its value.
//!
//! This finds stale reads and lost writes on a key with hundreds of concurrent operations, where the search would have
//! to try all their orders. Every reported contradiction is one, but not every contradiction is found.

use super::model::{ABSENT, Effect, Op, Precondition, ValueId};

/// The operations that concern one value.
#[derive(Clone, Debug)]
struct ValueUses {
    value: ValueId,
    /// Operations that may have written the value, completed or unknown.
    writers: Vec<usize>,
    /// Completed operations that found the value.
    readers: Vec<usize>,
}

/// An interval in which the value was certainly present, with the operations that bound it.
#[derive(Clone, Copy, Debug)]
struct Zone {
    value: ValueId,
    /// `None`: the value is the initial one, and the interval has no lower bound.
    from: Option<(u64, usize)>,
    to: (u64, usize),
}

/// Finds completed operations that contradict each other, as indexes into `ops`.
pub(crate) fn contradiction(ops: &[Op]) -> Option<Vec<usize>> {
    let uses = uses(ops);
    if let Some(group) = uses.iter().find_map(|uses| uses.contradiction(ops)) {
        return Some(group);
    }
    let mut zones: Vec<Zone> = uses.iter().filter_map(|uses| uses.zone(ops)).collect();
    zones.sort_unstable_by_key(|zone| (zone.begin(), zone.to.0));
    overlap(&zones).or_else(|| ops.iter().enumerate().find_map(|(at, op)| within(&zones, at, op)))
}

/// Two zones of different values that overlap.
fn overlap(zones: &[Zone]) -> Option<Vec<usize>> {
    // In the order of their beginnings, if any two zones overlap, then two neighbours do.
    zones.windows(2).find_map(|pair| {
        let [first, second] = pair else { return None };
        let overlap = second.begin() < Some(first.to.0);
        overlap.then(|| first.ends().chain(second.ends()).collect())
    })
}

/// A completed operation that took place within a zone and is incompatible with its value.
fn within(zones: &[Zone], at: usize, op: &Op) -> Option<Vec<usize>> {
    let end = op.end?;
    let zone = zones[..zones.partition_point(|zone| zone.begin() < Some(op.call))].last()?;
    let is_compatible = op.step.precondition.is_met_by(zone.value) && op.step.apply(zone.value) == zone.value;
    (end < zone.to.0 && !is_compatible).then(|| zone.ends().chain([at]).collect())
}

fn uses(ops: &[Op]) -> Vec<ValueUses> {
    let highest = ops.iter().map(|op| op.step.highest().0).max().unwrap_or(0);
    let mut uses: Vec<ValueUses> = (0..=highest)
        .map(|value| ValueUses { value: ValueId(value), writers: Vec::new(), readers: Vec::new() })
        .collect();

    for (at, op) in ops.iter().enumerate() {
        if let Effect::Set(value) = op.step.effect {
            uses[value.0 as usize].writers.push(at);
        }
        if let (Precondition::Is(value), Some(_)) = (op.step.precondition, op.end) {
            uses[value.0 as usize].readers.push(at);
        }
    }
    uses
}

impl ValueUses {
    /// Finds a contradiction among the uses of a value with at most one writer, and returns the indexes of the readers
    /// involved.
    fn contradiction(&self, ops: &[Op]) -> Option<Vec<usize>> {
        let first = self.readers.iter().copied().min_by_key(|at| ops[*at].end)?;
        let writer = match (self.value, self.writers.as_slice()) {
            // A key begins absent, so that value needs no writer. If a value has several sources (that start, or
            // writers), a read may have seen any of them, and nothing follows. A value that was read but never written
            // is a contradiction.
            (ABSENT, []) => None,
            (ABSENT, _) | (_, [_, _, ..]) => return None,
            (_, []) => return Some(vec![first]),
            (_, [writer]) => Some(*writer),
        };

        // The value cannot be read before its only writer is called.
        if writer.is_some_and(|writer| ops[first].end < Some(ops[writer].call)) {
            return Some(vec![first]);
        }

        // The value is present only once, so two operations cannot both replace it.
        let mut replacing = self.readers.iter().copied().filter(|at| ops[*at].step.apply(self.value) != self.value);
        let first_replacing = replacing.next();
        if let (Some(one), Some(other)) = (first_replacing, replacing.next()) {
            return Some(vec![one, other]);
        }

        // The value cannot be read after it was replaced.
        let last = self.readers.iter().copied().max_by_key(|at| ops[*at].call)?;
        match first_replacing {
            Some(replacing) if ops[replacing].end < Some(ops[last].call) => Some(vec![replacing, last]),
            _ => None,
        }
    }

    /// The value's zone. `None`: the value has several possible writers, or the operations leave no interval between
    /// them.
    fn zone(&self, ops: &[Op]) -> Option<Zone> {
        let is_initial = self.value == ABSENT && self.writers.is_empty();
        let written_once = self.value != ABSENT && self.writers.len() == 1;
        if !is_initial && !written_once {
            return None;
        }

        let uses = || self.readers.iter().chain(&self.writers).copied();
        let to = uses().map(|at| (ops[at].call, at)).max()?;
        let from = uses().filter_map(|at| ops[at].end.map(|end| (end, at))).min();
        if is_initial {
            return Some(Zone { value: self.value, from: None, to });
        }
        let from = from.filter(|from| from.0 < to.0)?;
        Some(Zone { value: self.value, from: Some(from), to })
    }
}

impl Zone {
    fn begin(&self) -> Option<u64> {
        self.from.map(|from| from.0)
    }

    fn ends(&self) -> impl Iterator<Item = usize> {
        self.from.map(|from| from.1).into_iter().chain([self.to.1])
    }
}
