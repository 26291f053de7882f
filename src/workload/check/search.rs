//! Searches for an order of one key's operations that explains all results and respects real time.
//!
//! The base is the algorithm of Wing and Gong, "Testing and Verifying Concurrent Objects" (1993): take an operation
//! that no pending one precedes, apply it, continue, and backtrack where nothing fits. Lowe, "Testing for
//! linearizability" (2017), adds memoization: a pair of taken operations and current value is searched only once. Our
//! additions:
//!
//! * *Eager reads.* A completed read that fits is taken immediately. It changes nothing, so taking it later has no
//!   advantage.
//! * *Unknown operations on demand.* They need not happen, so one is taken only directly before a completed operation
//!   that does not fit without it, or before another unknown one that leads there. This loses no explanation: an
//!   unknown operation whose successor fits without it can be moved after that successor. If its value is overwritten,
//!   it can be dropped.
//! * *Classes of unknown operations.* Unknown operations with the same step are interchangeable, and the earliest is
//!   used first, since none of them has an end.
//! * *Dominated states.* Take two states with the same value and the same completed operations taken. If one has used
//!   only a subset of the unknown operations that the other has used, the other need not be searched.
//! * *Orphaned reads.* A value may not be overwritten while a read of it is pending and no remaining operation can
//!   write it again.
//! * *Equal operations.* Of completed operations with the same step, only the one that ends first is tried.
//!
//! Operations that touch at the same instant count as concurrent.

use super::model::{ABSENT, Effect, Op, Precondition, Transition, ValueId};
use std::collections::BTreeMap;
#[expect(clippy::disallowed_types, reason = "only looked up, never iterated: its order cannot matter")]
use std::collections::HashMap;

/// The search gives up when its memoized states take this many bytes.
const MEMORY_BYTES_MAX: usize = 2 << 30;
/// Approximate size of a memoized state, without its list of used classes.
const STATE_BYTES: usize = 96;
/// Number of steps between two checks of the clock.
const STEPS_PER_CLOCK_CHECK: u64 = 1024;

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// An order exists.
    Linearizable,
    /// No order exists.
    Violation,
    /// The search ran out of steps, time or memory.
    Undecided,
}

/// Limits of a search.
pub(super) struct Limit<'a> {
    /// Number of states to visit.
    pub steps: u64,
    /// Whether the time limit is reached. Called once in a number of steps.
    pub out_of_time: &'a dyn Fn() -> bool,
}

/// Searches the operations of one key, which must be in the order of their calls. Also returns the number of visited
/// states.
pub(super) fn search(ops: &[Op], limit: &Limit<'_>) -> (Outcome, u64) {
    let mut search = Search::new(ops);
    let outcome = search.run(limit);
    (outcome, search.steps)
}

/// An index into the list of completed operations.
type Index = usize;

/// An operation with a known end.
#[derive(Clone, Copy, Debug)]
struct Completed {
    step: Transition,
    call: u64,
    end: u64,
}

/// Unknown operations with the same step, which are interchangeable.
#[derive(Clone, Debug)]
struct Class {
    step: Transition,
    /// Ascending.
    calls: Vec<u64>,
    used: usize,
}

/// A candidate for the next transition: a chain of unknown operations, and a completed one that fits after them.
#[derive(Clone, Debug)]
struct Move {
    chain: Vec<u32>,
    index: Index,
}

/// An entry of the undo log.
#[derive(Clone, Copy, Debug)]
enum Undo {
    Taken(Index),
    Used(u32),
    Value(ValueId),
}

/// A state on the current path. Its untried moves begin at `moves_from`; the undo entries of the move that led to it,
/// at `undo_from`.
#[derive(Clone, Copy, Debug)]
struct Frame {
    moves_from: usize,
    undo_from: usize,
}

struct Search {
    completed: Vec<Completed>,
    /// Operations not taken yet, as a doubly linked list in the order of calls. The sentinel is at index
    /// `completed.len()`.
    next: Vec<Index>,
    prev: Vec<Index>,
    classes: Vec<Class>,
    /// For each value, the classes that can write it.
    writer_classes: Vec<Vec<u32>>,
    /// For each value, the number of completed operations not taken yet that require it.
    readers_left: Vec<u32>,
    /// For each value, the number of operations not taken yet, completed or unknown, that can write it.
    writers_left: Vec<u32>,
    current: ValueId,
    /// The set of taken operations: the xor of a random number for each.
    taken_hash: u128,
    /// Classes of the used unknown operations, ascending, with one entry for each use.
    used: Vec<u32>,
    /// Memoized states: for each pair of taken operations and value, the minimal lists of used classes.
    #[expect(clippy::disallowed_types, reason = "only looked up, never iterated: its order cannot matter")]
    seen: HashMap<(u128, ValueId), Vec<Box<[u32]>>>,
    seen_bytes: usize,
    moves: Vec<Move>,
    undo_log: Vec<Undo>,
    steps: u64,
}

impl Search {
    #[expect(clippy::disallowed_types, reason = "only looked up, never iterated: its order cannot matter")]
    fn new(ops: &[Op]) -> Search {
        let completed: Vec<Completed> =
            ops.iter().filter_map(|op| Some(Completed { step: op.step, call: op.call, end: op.end? })).collect();
        assert!(completed.is_sorted_by_key(|op| op.call), "operations must come in the order of their calls");

        let count = completed.len();
        let values = ops.iter().map(|op| op.step.highest().0).max().map_or(1, |highest| highest as usize + 1);
        let mut search = Search {
            // The sentinel is at index `count`, and its successor is the first operation.
            next: (1..=count).chain([0]).collect(),
            prev: [count].into_iter().chain(0..count).collect(),
            completed,
            classes: classes(ops),
            writer_classes: vec![Vec::new(); values],
            readers_left: vec![0; values],
            writers_left: vec![0; values],
            current: ABSENT,
            taken_hash: 0,
            used: Vec::new(),
            seen: HashMap::new(),
            seen_bytes: 0,
            moves: Vec::new(),
            undo_log: Vec::new(),
            steps: 0,
        };

        search.count_readers_and_writers();
        search
    }

    fn count_readers_and_writers(&mut self) {
        for op in &self.completed {
            if let Precondition::Is(value) = op.step.precondition {
                self.readers_left[value.0 as usize] += 1;
            }
            if let Effect::Set(value) = op.step.effect {
                self.writers_left[value.0 as usize] += 1;
            }
        }

        for (class, number) in self.classes.iter().zip(0..) {
            if let Effect::Set(value) = class.step.effect {
                self.writers_left[value.0 as usize] += class.calls.len() as u32;
                self.writer_classes[value.0 as usize].push(number);
            }
        }
    }

    /// A depth-first search with an explicit stack: each frame owns the moves and undo entries above its two marks.
    fn run(&mut self, limit: &Limit<'_>) -> Outcome {
        let mut frames = vec![Frame { moves_from: 0, undo_from: 0 }];
        if self.expand() {
            return Outcome::Linearizable;
        }

        while let Some(frame) = frames.last() {
            if self.moves.len() == frame.moves_from {
                // Every move from this state has failed, so backtrack.
                self.undo_to(frame.undo_from);
                frames.pop();
                continue;
            }

            self.steps += 1;
            let late = self.steps.is_multiple_of(STEPS_PER_CLOCK_CHECK) && (limit.out_of_time)();
            if late || self.steps > limit.steps || self.seen_bytes > MEMORY_BYTES_MAX {
                return Outcome::Undecided;
            }

            let frame = Frame { undo_from: self.undo_log.len(), moves_from: self.moves.len() - 1 };
            let taken = self.moves.pop().expect("the frame has a move left");
            if !self.apply_move(&taken) {
                self.undo_to(frame.undo_from);
                continue;
            }
            if self.expand() {
                return Outcome::Linearizable;
            }
            frames.push(frame);
        }
        Outcome::Violation
    }

    /// Takes the reads that fit, and pushes the moves from this state, the best one last. Returns true if no completed
    /// operation is left.
    fn expand(&mut self) -> bool {
        let earliest_end = self.take_reads();
        if self.first() == self.sentinel() {
            return true;
        }
        if !self.is_new() {
            return false;
        }

        let from = self.moves.len();
        let mut index = self.first();
        while index != self.sentinel() && self.completed[index].call <= earliest_end {
            self.add_moves(index, earliest_end);
            index = self.next[index];
        }

        // Moves are popped from the end: fewest unknown operations first, then earliest end.
        self.moves[from..]
            .sort_by_key(|candidate| std::cmp::Reverse((candidate.chain.len(), self.completed[candidate.index].end)));

        let mut tried: Vec<(Transition, usize)> = Vec::new();
        let completed = &self.completed;
        let mut kept: Vec<Move> = Vec::with_capacity(self.moves.len() - from);
        for candidate in self.moves.drain(from..).rev() {
            let step = completed[candidate.index].step;
            // Operations with the same step need the same chains, so only those of the one that ends first are kept.
            match tried.iter().find(|(other, _)| *other == step) {
                Some((_, index)) if *index != candidate.index => {}
                Some(_) => kept.push(candidate),
                None => {
                    tried.push((step, candidate.index));
                    kept.push(candidate);
                }
            }
        }

        self.moves.extend(kept.into_iter().rev());
        false
    }

    /// Takes every completed read that fits. Returns the earliest end of the remaining operations: one that is called
    /// later cannot be next.
    ///
    /// One pass is enough, because whether an operation may be next depends only on those called before it.
    fn take_reads(&mut self) -> u64 {
        let mut earliest_end = u64::MAX;
        let mut index = self.first();
        while index != self.sentinel() && self.completed[index].call <= earliest_end {
            let Completed { step, end, .. } = self.completed[index];
            if step.effect == Effect::Keep && step.precondition.is_met_by(self.current) {
                self.take(index);
            } else {
                earliest_end = earliest_end.min(end);
            }
            index = self.next[index];
        }
        earliest_end
    }

    /// Memoizes this state. Returns false if it, or one that dominates it, was searched before.
    fn is_new(&mut self) -> bool {
        let searched = self.seen.entry((self.taken_hash, self.current)).or_default();
        if searched.iter().any(|less| is_submultiset(less, &self.used)) {
            return false;
        }
        searched.retain(|more| !is_submultiset(&self.used, more));
        searched.push(self.used.as_slice().into());
        self.seen_bytes += STATE_BYTES + size_of_val(self.used.as_slice());
        true
    }

    /// Pushes the moves that take the completed operation `index`: directly if its precondition is met, or else after a
    /// chain of unknown operations that makes it so.
    fn add_moves(&mut self, index: Index, earliest_end: u64) {
        let precondition = self.completed[index].step.precondition;
        if precondition.is_met_by(self.current) {
            let chain = Vec::new();
            return self.moves.push(Move { chain, index });
        }

        match precondition {
            Precondition::Is(wanted) => {
                self.add_chains(index, earliest_end, wanted, &mut Vec::new(), &mut vec![wanted]);
            }
            // Only the current value does not fit, so any unknown operation that changes it is enough.
            Precondition::Not(_) => {
                for (class, number) in self.classes.iter().zip(0..) {
                    if class.is_open(earliest_end)
                        && class.step.precondition.is_met_by(self.current)
                        && class.step.apply(self.current) != self.current
                    {
                        let chain = vec![number];
                        self.moves.push(Move { chain, index });
                    }
                }
            }
            Precondition::Any | Precondition::Unsatisfiable => {}
        }
    }

    /// Adds the moves whose chain of unknown operations leads from the current value to `wanted`. `suffix` holds the
    /// chain's later operations, the last one first. `visited` holds the values on the way, so that none occurs twice.
    fn add_chains(
        &mut self,
        index: Index,
        earliest_end: u64,
        wanted: ValueId,
        suffix: &mut Vec<u32>,
        visited: &mut Vec<ValueId>,
    ) {
        for at in 0..self.writer_classes[wanted.0 as usize].len() {
            let number = self.writer_classes[wanted.0 as usize][at];
            let class = &self.classes[number as usize];
            if !class.is_open(earliest_end) {
                continue;
            }

            suffix.push(number);
            match class.step.precondition {
                Precondition::Is(before) if before != self.current => {
                    if !visited.contains(&before) {
                        visited.push(before);
                        self.add_chains(index, earliest_end, before, suffix, visited);
                        visited.pop();
                    }
                }
                _ => {
                    let chain = suffix.iter().rev().copied().collect();
                    self.moves.push(Move { chain, index });
                }
            }
            suffix.pop();
        }
    }

    /// Applies a move. Returns false if a pending read can no longer be served.
    fn apply_move(&mut self, chosen: &Move) -> bool {
        for number in &chosen.chain {
            self.use_unknown(*number);
            let step = self.classes[*number as usize].step;
            if !self.apply_transition(step) {
                return false;
            }
        }
        self.take(chosen.index);
        self.apply_transition(self.completed[chosen.index].step)
    }

    fn apply_transition(&mut self, step: Transition) -> bool {
        let before = self.current;
        let after = step.apply(self.current);
        if before == after {
            return true;
        }
        self.undo_log.push(Undo::Value(before));
        self.current = after;
        let index = before.0 as usize;
        self.readers_left[index] == 0 || self.writers_left[index] > 0
    }

    fn take(&mut self, index: Index) {
        self.undo_log.push(Undo::Taken(index));
        let before = self.prev[index];
        let after = self.next[index];
        self.next[before] = after;
        self.prev[after] = before;
        self.account(index, |left| *left -= 1);
    }

    fn untake(&mut self, index: Index) {
        let before = self.prev[index];
        let after = self.next[index];
        self.next[before] = index;
        self.prev[after] = index;
        self.account(index, |left| *left += 1);
    }

    fn account(&mut self, index: Index, change: impl Fn(&mut u32)) {
        self.taken_hash ^= random_number(index);
        let Transition { precondition, effect } = self.completed[index].step;
        if let Precondition::Is(value) = precondition {
            change(&mut self.readers_left[value.0 as usize]);
        }
        if let Effect::Set(value) = effect {
            change(&mut self.writers_left[value.0 as usize]);
        }
    }

    fn use_unknown(&mut self, number: u32) {
        self.undo_log.push(Undo::Used(number));
        let class = &mut self.classes[number as usize];
        class.used += 1;
        if let Effect::Set(value) = class.step.effect {
            self.writers_left[value.0 as usize] -= 1;
        }
        let at = self.used.partition_point(|other| *other < number);
        self.used.insert(at, number);
    }

    fn undo_to(&mut self, undo_from: usize) {
        while self.undo_log.len() > undo_from {
            match self.undo_log.pop().expect("longer than undo_from") {
                Undo::Taken(index) => self.untake(index),
                Undo::Value(value) => self.current = value,
                Undo::Used(number) => {
                    let class = &mut self.classes[number as usize];
                    class.used -= 1;
                    if let Effect::Set(value) = class.step.effect {
                        self.writers_left[value.0 as usize] += 1;
                    }
                    let at = self.used.partition_point(|other| *other < number);
                    self.used.remove(at);
                }
            }
        }
    }

    fn sentinel(&self) -> Index {
        self.completed.len()
    }

    fn first(&self) -> Index {
        self.next[self.sentinel()]
    }
}

impl Class {
    /// Whether an unused operation of this class was called early enough.
    fn is_open(&self, earliest_end: u64) -> bool {
        self.calls.get(self.used).is_some_and(|call| *call <= earliest_end)
    }
}

/// Groups the unknown operations that change the value by their step.
fn classes(ops: &[Op]) -> Vec<Class> {
    let mut by_step: BTreeMap<Transition, Vec<u64>> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.end.is_none()) {
        if op.step.effect != Effect::Keep && op.step.precondition != Precondition::Unsatisfiable {
            by_step.entry(op.step).or_default().push(op.call);
        }
    }
    let class = |(step, mut calls): (Transition, Vec<u64>)| {
        calls.sort_unstable();
        Class { step, calls, used: 0 }
    };
    by_step.into_iter().map(class).collect()
}

/// Whether the multiset `part` is contained in `whole`. Both are ascending.
fn is_submultiset(part: &[u32], whole: &[u32]) -> bool {
    let mut rest = whole.iter();
    part.len() <= whole.len() && part.iter().all(|wanted| rest.by_ref().any(|one| one == wanted))
}

/// A pseudo-random number for an operation (the finalizer of splitmix64, twice). The xor of 128-bit numbers identifies
/// a set.
fn random_number(index: Index) -> u128 {
    let mix = |seed: u64| {
        let mut z = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    };
    let seed = 2 * index as u64 + 1;
    u128::from(mix(seed)) << 64 | u128::from(mix(seed + 1))
}
