//! Reduces the contradicting operations of a key to a minimal group that still contradicts itself.
//!
//! A contradiction remains one when operations are appended, so a binary search finds the shortest prefix that is one.
//! Then operations are weakened, in large groups first: a read is removed, and a write becomes unknown. In the end no
//! operation can be weakened without resolving the contradiction.

use super::model::{Effect, Op, Precondition};
use super::search::{Limit, Outcome, search};

/// Search steps for each candidate. A candidate that needs more counts as not contradicting.
const STEPS_PER_CANDIDATE: u64 = 200_000;

/// Operations that contradict each other, as indexes into the history, in the order of their calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Group {
    /// Operations whose results are necessary for the contradiction.
    pub needed: Vec<usize>,
    /// Other writes of the same values. They cannot resolve the contradiction, whenever they took effect.
    pub other_writes: Vec<usize>,
    /// Whether every operation of `needed` is necessary. `false`: shrinking ran out of time.
    pub minimal: bool,
}

/// Shrinks `ops`, which must be a violation, until no operation can be removed or time runs out.
pub(super) fn shrink(ops: &[Op], out_of_time: &dyn Fn() -> bool) -> Group {
    let shrinker = Shrinker { out_of_time };
    let mut left = shrinker.shortest_prefix(ops);
    // Reads are removed first: a group of writes and one stale read is the easiest to understand.
    let is_read = |op: &Op| op.step.effect == Effect::Keep;
    let minimal = shrinker.weaken(&mut left, is_read) && shrinker.weaken(&mut left, |op| op.end.is_some());
    group(&left, minimal)
}

/// Keeps the operations at the indexes `kept`, and weakens all others.
pub(crate) fn weaken_except(ops: &[Op], kept: &[usize]) -> Vec<Op> {
    let weaken = |(at, op): (usize, &Op)| {
        if kept.contains(&at) { Some(*op) } else { op.with_unknown_end() }
    };
    ops.iter().enumerate().filter_map(weaken).collect()
}

struct Shrinker<'a> {
    out_of_time: &'a dyn Fn() -> bool,
}

impl Shrinker<'_> {
    fn is_violation(&self, ops: &[Op]) -> bool {
        let limit = Limit { steps: STEPS_PER_CANDIDATE, out_of_time: self.out_of_time };
        search(ops, &limit).0 == Outcome::Violation
    }

    fn shortest_prefix(&self, ops: &[Op]) -> Vec<Op> {
        let mut ends: Vec<u64> = ops.iter().filter_map(|op| op.end).collect();
        ends.sort_unstable();
        // Longer prefixes of a violation are violations, too, so a binary search finds the shortest.
        let shortest = ends.partition_point(|end| !self.is_violation(&until(ops, *end)));
        match ends.get(shortest) {
            Some(end) => until(ops, *end),
            // The search of some prefix ran out of steps.
            None => ops.to_vec(),
        }
    }

    /// Weakens the operations that `may` be weakened, for as long as the contradiction remains: a read is removed, and
    /// a write becomes unknown. It tries runs of operations, whose length is halved down to one. Returns false if time
    /// ran out.
    fn weaken(&self, left: &mut Vec<Op>, may: impl Fn(&Op) -> bool) -> bool {
        let mut length = left.len().div_ceil(2).max(1);
        loop {
            let mut weakened = false;
            let mut from = 0;
            while from < left.len() {
                if (self.out_of_time)() {
                    return false;
                }

                let to = (from + length).min(left.len());
                let run = left[from..to].iter();
                let weaker: Vec<Op> =
                    run.filter_map(|op| if may(op) { op.with_unknown_end() } else { Some(*op) }).collect();
                let next = from + weaker.len();

                let candidate = [&left[..from], &weaker, &left[to..]].concat();
                if candidate != *left && self.is_violation(&candidate) {
                    *left = candidate;
                    weakened = true;
                    from = next;
                } else {
                    from = to;
                }
            }

            // At length one, passes are repeated until no operation can be weakened.
            if length > 1 {
                length = length.div_ceil(2);
            } else if !weakened {
                return true;
            }
        }
    }
}

/// The history as seen at `time`: later calls are left out, and later ends are unknown.
fn until(ops: &[Op], time: u64) -> Vec<Op> {
    ops.iter()
        .filter(|op| op.call <= time)
        .filter_map(|op| if op.end > Some(time) { op.with_unknown_end() } else { Some(*op) })
        .collect()
}

/// The group to report from the operations that are `left`: those whose results the contradiction needs, and the
/// weakened writes of the values that they require.
fn group(left: &[Op], minimal: bool) -> Group {
    let needed: Vec<&Op> = left.iter().filter(|op| op.end.is_some()).collect();
    // Writes that satisfy none of the requirements would only distract the reader.
    let helps = |op: &Op, dependent: &Op| {
        let met = |current| {
            dependent.step.precondition != Precondition::Any && dependent.step.precondition.is_met_by(current)
        };
        matches!(op.step.effect, Effect::Set(value) if met(value))
    };

    let other_writes = left.iter().filter(|op| op.end.is_none());
    let other_writes = other_writes.filter(|op| needed.iter().any(|dependent| helps(op, dependent)));
    Group {
        needed: needed.iter().map(|op| op.origin).collect(),
        other_writes: other_writes.map(|op| op.origin).collect(),
        minimal,
    }
}
