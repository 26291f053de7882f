//! What a key may hold at one point of a replay.
//!
//! The operations that were done have a fixed order, so the key has one content unless operations with unknown outcomes
//! or a time to live allow others. Each possibility is a [`World`]. An operation whose answer contradicts a world
//! removes it. If none is left, the history is wrong.
//!
//! As in the search (`search`), a read that fits a world needs no unknown operation before it, because
//! the unknown operation can as well run later. The same holds for an operation that overwrites the key.

use super::cell::{Content, Moment};
use super::steps::Step;

/// The most possibilities of one key. With more, the key is left undecided.
const WORLDS_MAX: usize = 2_048;

/// An operation with an unknown outcome, at one key.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    /// Time of the call: it cannot have run earlier.
    pub(super) call: u64,
    /// See [`Moment::has_exact_ttls`].
    pub(super) has_exact_ttls: bool,
    /// Index of the operation in the history.
    pub(super) origin: usize,
    /// What it may have done here: one of these lists of steps.
    pub(super) alternatives: Vec<Vec<Step>>,
}

impl Attempt {
    /// Whether it leaves the same content whatever the key held before.
    fn overwrites(&self) -> bool {
        matches!(self.alternatives.as_slice(), [steps] if matches!(steps.as_slice(), [step] if step.overwrites()))
    }
}

/// There are more possibilities than [`WORLDS_MAX`].
struct TooMany;

/// One possibility.
#[derive(Clone, Debug)]
struct World {
    content: Content,
    /// The operation that left this content.
    writer: Option<usize>,
    /// Indexes of the attempts that ran, ascending.
    used: Vec<usize>,
}

/// The state of one key during a replay.
#[derive(Clone, Debug)]
pub(super) struct KeyState {
    worlds: Vec<World>,
    /// In the order of their calls.
    attempts: Vec<Attempt>,
    /// There were too many possibilities to go on.
    pub(super) is_lost: bool,
    /// Number of operations at this key.
    pub(super) operations: usize,
}

impl Default for KeyState {
    fn default() -> KeyState {
        let absent = World {
            content: None,
            writer: None,
            used: Vec::new(),
        };
        KeyState {
            worlds: vec![absent],
            attempts: Vec::new(),
            is_lost: false,
            operations: 0,
        }
    }
}

impl KeyState {
    /// Adds an operation with an unknown outcome. They must come in the order of their calls.
    pub(super) fn add_attempt(&mut self, attempt: Attempt) {
        self.attempts.push(attempt);
    }

    /// Runs the steps of one operation. `bound`: nothing that was called later can have run before it. Returns false if
    /// the steps contradict all possibilities, which then stay as they were.
    pub(super) fn advance(&mut self, steps: &[&Step], origin: usize, moment: &Moment<'_>, bound: u64) -> bool {
        if self.is_lost {
            return true;
        }
        let writes = steps.iter().any(|step| step.writes());
        let needs_nothing_before = !writes || steps.iter().any(|step| step.overwrites());
        let run = |world: &World| {
            let (writer, used) = (if writes { Some(origin) } else { world.writer }, world.used.clone());
            let contents = moment.run(steps, &world.content).into_iter();
            contents
                .map(move |content| World {
                    content,
                    writer,
                    used: used.clone(),
                })
                .collect::<Vec<_>>()
        };
        let mut next = Vec::new();
        for world in &self.worlds {
            let fitting = run(world);
            if needs_nothing_before && !fitting.is_empty() {
                fitting.into_iter().for_each(|world| add(&mut next, world));
                continue;
            }
            let Ok(reachable) = self.reachable(world, bound, moment.claimed) else {
                self.is_lost = true;
                return true;
            };
            let fitting = reachable.iter().flat_map(run);
            fitting.for_each(|world| add(&mut next, world));
        }
        self.replace(next)
    }

    /// Keeps only the possibilities that meet a condition. Returns false, and keeps all, if none does.
    pub(super) fn retain(&mut self, bound: u64, claimed: &[u64], keep: impl Fn(&Content) -> bool) -> bool {
        let mut next = Vec::new();
        for world in &self.worlds {
            let Ok(reachable) = self.reachable(world, bound, claimed) else {
                self.is_lost = true;
                return true;
            };
            let kept = reachable.into_iter().filter(|world| keep(&world.content));
            kept.for_each(|world| add(&mut next, world));
        }
        self.replace(next)
    }

    /// Whether the key may be present, and whether it may be absent.
    pub(super) fn may_be(&self, bound: u64, claimed: &[u64]) -> (bool, bool) {
        let (mut present, mut absent) = (self.is_lost, self.is_lost);
        for world in &self.worlds {
            let Ok(reachable) = self.reachable(world, bound, claimed) else {
                return (true, true);
            };
            present |= reachable.iter().any(|world| world.content.is_some());
            absent |= reachable.iter().any(|world| world.content.is_none());
        }
        (present, absent)
    }

    fn replace(&mut self, next: Vec<World>) -> bool {
        if next.is_empty() && !self.is_lost {
            return false;
        }
        self.is_lost |= next.len() > WORLDS_MAX;
        self.worlds = next;
        true
    }

    /// The possibilities that unknown operations and the expiry of the key can make of one, with itself.
    fn reachable(&self, from: &World, bound: u64, claimed: &[u64]) -> Result<Vec<World>, TooMany> {
        let mut reached = vec![from.clone()];
        let mut at = 0;
        while at < reached.len() {
            if reached.len() > WORLDS_MAX {
                return Err(TooMany);
            }
            let world = reached[at].clone();
            at += 1;
            let expiry = world.content.as_ref().and_then(|cell| cell.expiry);
            if expiry.is_some_and(|expiry| expiry.from <= bound) {
                add(
                    &mut reached,
                    World {
                        content: None,
                        ..world.clone()
                    },
                );
            }
            let mut tried: Vec<&[Vec<Step>]> = Vec::new();
            for (index, attempt) in self.attempts.iter().enumerate() {
                if attempt.call > bound {
                    break;
                }
                // Of equal attempts, the one that was called first runs first: none of them has an end.
                if world.used.binary_search(&index).is_ok() || tried.contains(&attempt.alternatives.as_slice()) {
                    continue;
                }
                // What it leaves was reached from the first world, with fewer attempts.
                if at > 1 && attempt.overwrites() {
                    continue;
                }
                tried.push(&attempt.alternatives);
                let moment = Moment {
                    revision: None,
                    call: attempt.call,
                    has_exact_ttls: attempt.has_exact_ttls,
                    claimed,
                };
                let mut used = world.used.clone();
                used.insert(used.partition_point(|other| *other < index), index);
                for steps in &attempt.alternatives {
                    let steps: Vec<&Step> = steps.iter().collect();
                    for content in moment.run(&steps, &world.content) {
                        let writer = Some(attempt.origin);
                        let used = used.clone();
                        add(&mut reached, World { content, writer, used });
                    }
                }
            }
        }
        Ok(reached)
    }

    /// What the key may hold, as text, and the operations that left it.
    pub(super) fn describe(&self) -> (String, Vec<usize>) {
        let mut writers: Vec<usize> = self.worlds.iter().filter_map(|world| world.writer).collect();
        writers.sort_unstable();
        writers.dedup();
        let first = self.worlds.first().and_then(|world| world.content.as_ref());
        let text = match (first, self.worlds.len()) {
            (_, 2..) => "one of several values".to_owned(),
            (None, _) => "nothing".to_owned(),
            (Some(cell), _) => match cell.version {
                Some(version) => format!(
                    "{} of version {version}",
                    synod_gateway::command::render::quote(&cell.value)
                ),
                None => synod_gateway::command::render::quote(&cell.value),
            },
        };
        (text, writers)
    }
}

/// Adds a possibility, unless another one has the same content and has used no more attempts. Removes those that it
/// makes unnecessary.
fn add(worlds: &mut Vec<World>, new: World) {
    let is_submultiset = |less: &[usize], more: &[usize]| less.iter().all(|index| more.binary_search(index).is_ok());
    let makes_unnecessary =
        |one: &World, other: &World| one.content == other.content && is_submultiset(&one.used, &other.used);
    if !worlds.iter().any(|world| makes_unnecessary(world, &new)) {
        worlds.push(new);
    }
}
