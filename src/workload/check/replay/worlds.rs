//! What a key may hold at one point of a replay.
//!
//! The operations that were done have a fixed order, so the key has one content unless operations with unknown outcomes,
//! a TTL or a lease allow others. Each possibility is a [`World`]. An operation whose answer contradicts a world
//! removes it. If none is left, the history is wrong.
//!
//! As in the search (`search`), a read that fits a world needs no unknown operation before it, because
//! the unknown operation can as well run later. The same holds for an operation that overwrites the key.

use super::cell::{Content, Moment, lease_of};
use super::leases::Leases;
use super::order::Ordered;
use super::steps::Step;
use crate::history::History;
use bytes::Bytes;

/// Maximum number of possibilities for one key. With more, the key is left undecided.
const WORLDS_MAX: usize = 2_048;

/// An operation with an unknown outcome, at one key.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    /// Time of the call: it cannot have run earlier.
    pub(super) call: u64,
    /// See [`Moment::has_exact_ttls`].
    pub(super) has_exact_ttls: bool,
    /// See [`Moment::has_whole_txns`].
    pub(super) has_whole_txns: bool,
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

/// Limits on what may have happened before an operation, although no answer shows it: an expiry, the end of a lease, or
/// an operation with an unknown outcome.
#[derive(Clone, Copy)]
pub(super) struct Limits<'a> {
    /// Nothing that was called later can have run before the operation.
    bound: u64,
    /// See [`Moment::claimed`].
    claimed: &'a [u64],
    leases: &'a Leases,
    /// An assumption that overrides `leases` for one lease: its id, and whether it may have ended.
    assumed: Option<(&'a Bytes, bool)>,
}

impl<'a> Limits<'a> {
    pub(super) fn new(bound: u64, claimed: &'a [u64], leases: &'a Leases) -> Limits<'a> {
        Limits { bound, claimed, leases, assumed: None }
    }

    pub(super) fn assuming(self, lease: &'a Bytes, may_end: bool) -> Limits<'a> {
        let assumed = Some((lease, may_end));
        Limits { assumed, ..self }
    }

    /// The moment at which an operation runs.
    pub(super) fn moment(&self, history: &History, ordered: &Ordered) -> Moment<'a> {
        Moment {
            revision: Some(ordered.place.revision),
            call: ordered.call,
            has_exact_ttls: history.has_exact_ttls_at(ordered.call),
            has_whole_txns: history.has_whole_txns_at(ordered.call),
            claimed: self.claimed,
            leases: self.leases,
        }
    }

    fn may_expire(&self, content: &Content) -> bool {
        let Some(cell) = content else { return false };
        match (&cell.lease, self.assumed) {
            (Some(lease), Some((assumed, may_end))) if lease == assumed => may_end,
            (Some(lease), _) => self.leases[lease].may_end(self.bound),
            (None, _) => cell.expiry.is_some_and(|expiry| expiry.from <= self.bound),
        }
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
        let absent = World { content: None, writer: None, used: Vec::new() };
        KeyState { worlds: vec![absent], attempts: Vec::new(), is_lost: false, operations: 0 }
    }
}

impl KeyState {
    /// Adds an operation with an unknown outcome. They must come in the order of their calls.
    pub(super) fn add_attempt(&mut self, attempt: Attempt) {
        self.attempts.push(attempt);
    }

    pub(super) fn has_attempts(&self) -> bool {
        !self.attempts.is_empty()
    }

    /// Runs the steps of one operation. Returns false if they contradict all possibilities, which then stay as they were.
    pub(super) fn advance(&mut self, steps: &[&Step], origin: usize, moment: &Moment<'_>, limits: &Limits<'_>) -> bool {
        self.is_lost || self.replace(self.after(steps, Some(origin), moment, limits))
    }

    /// Whether [`KeyState::advance`] would succeed.
    pub(super) fn fits(&self, steps: &[&Step], moment: &Moment<'_>, limits: &Limits<'_>) -> bool {
        self.is_lost || !self.after(steps, None, moment, limits).is_ok_and(|next| next.is_empty())
    }

    /// The worlds that are possible after these steps. Attempts and expiry may have changed the key before them.
    fn after(
        &self,
        steps: &[&Step],
        origin: Option<usize>,
        moment: &Moment<'_>,
        limits: &Limits<'_>,
    ) -> Result<Vec<World>, TooMany> {
        let writes = steps.iter().any(|step| step.writes());
        let needs_nothing_before = !writes || steps.iter().any(|step| step.overwrites());
        let run = |world: &World| {
            let writer = if writes { origin } else { world.writer };
            let used = world.used.clone();
            let contents = moment.run(steps, &world.content).into_iter();
            contents.map(move |content| World { content, writer, used: used.clone() }).collect::<Vec<_>>()
        };

        let mut next = Vec::new();
        for world in &self.worlds {
            let fitting = run(world);
            // A read or an overwrite that fits this world needs no attempt or expiry before it, because those can as
            // well happen later. Skipping them keeps the number of worlds small.
            if needs_nothing_before && !fitting.is_empty() {
                for world in fitting {
                    add(&mut next, world);
                }
                continue;
            }

            let reachable = self.reachable(world, limits)?;
            let fitting = reachable.iter().flat_map(run);
            for world in fitting {
                add(&mut next, world);
            }
        }
        Ok(next)
    }

    /// Keeps only the possibilities that meet a condition. Returns false, and keeps all, if none does.
    pub(super) fn retain(&mut self, limits: &Limits<'_>, keep: impl Fn(&Content) -> bool) -> bool {
        self.rewrite(limits, |world| keep(&world.content).then_some(world))
    }

    /// Removes the key wherever it is attached to a lease. `origin`: the operation that shows the lease's end.
    pub(super) fn remove_attached(&mut self, lease: &Bytes, origin: usize, limits: &Limits<'_>) {
        self.rewrite(limits, |mut world| {
            if lease_of(&world.content) == Some(lease) {
                world.content = None;
                world.writer = Some(origin);
            }
            Some(world)
        });
    }

    /// The leases to which the key may be attached, unless an unknown operation has run.
    pub(super) fn leases(&self) -> impl Iterator<Item = &Bytes> {
        self.worlds.iter().filter_map(|world| lease_of(&world.content))
    }

    /// Whether the key may be attached to a lease, and whether it must be.
    pub(super) fn is_attached(&self, lease: &Bytes, limits: &Limits<'_>) -> (bool, bool) {
        let (may, may_not) = self.outcomes(limits, |content| lease_of(content) == Some(lease));
        (may, !may_not)
    }

    /// Whether the key may be present, and whether it may be absent.
    pub(super) fn may_be(&self, limits: &Limits<'_>) -> (bool, bool) {
        self.outcomes(limits, Option::is_some)
    }

    /// Whether a test may be true of the key, and whether it may be false.
    fn outcomes(&self, limits: &Limits<'_>, test: impl Fn(&Content) -> bool) -> (bool, bool) {
        let mut passes = self.is_lost;
        let mut fails = self.is_lost;
        for world in &self.worlds {
            let Ok(reachable) = self.reachable(world, limits) else {
                return (true, true);
            };
            passes |= reachable.iter().any(|world| test(&world.content));
            fails |= reachable.iter().any(|world| !test(&world.content));
        }
        (passes, fails)
    }

    /// Replaces every reachable possibility by another one, or by none.
    fn rewrite(&mut self, limits: &Limits<'_>, rewrite: impl Fn(World) -> Option<World>) -> bool {
        let next = self.worlds.iter().try_fold(Vec::new(), |mut next, world| {
            let rewritten = self.reachable(world, limits)?.into_iter().filter_map(&rewrite);
            for world in rewritten {
                add(&mut next, world);
            }
            Ok(next)
        });
        self.replace(next)
    }

    fn replace(&mut self, next: Result<Vec<World>, TooMany>) -> bool {
        let Ok(next) = next else {
            self.is_lost = true;
            return true;
        };
        if next.is_empty() && !self.is_lost {
            return false;
        }
        self.is_lost |= next.len() > WORLDS_MAX;
        self.worlds = next;
        true
    }

    /// All possibilities that can follow from `from` through operations with unknown outcomes and the expiry of the
    /// key. The result includes `from` itself.
    fn reachable(&self, from: &World, limits: &Limits<'_>) -> Result<Vec<World>, TooMany> {
        let mut reached = vec![from.clone()];
        let mut at = 0;
        while at < reached.len() {
            if reached.len() > WORLDS_MAX {
                return Err(TooMany);
            }
            let world = reached[at].clone();
            at += 1;

            if limits.may_expire(&world.content) {
                add(&mut reached, World { content: None, ..world.clone() });
            }

            let mut tried: Vec<&[Vec<Step>]> = Vec::new();
            for (index, attempt) in self.attempts.iter().enumerate() {
                if attempt.call > limits.bound {
                    break;
                }
                // Equal attempts are interchangeable, because none has an end time. So only the earliest unused one is
                // tried.
                if world.used.binary_search(&index).is_ok() || tried.contains(&attempt.alternatives.as_slice()) {
                    continue;
                }
                // An overwrite has the same result in every world. The first world has already reached that result,
                // with fewer attempts.
                if at > 1 && attempt.overwrites() {
                    continue;
                }

                tried.push(&attempt.alternatives);
                let moment = Moment {
                    revision: None,
                    call: attempt.call,
                    has_exact_ttls: attempt.has_exact_ttls,
                    has_whole_txns: attempt.has_whole_txns,
                    claimed: limits.claimed,
                    leases: limits.leases,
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
                Some(version) => format!("{} of version {version}", synod_command::render::quote(&cell.value)),
                None => synod_command::render::quote(&cell.value),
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
