//! Replays a history in the order that the store claims, and compares every answer.
//!
//! Each answer has a slot and a revision, so the store claims one order for all operations, also for those on several
//! keys. The replay checks this order against three things:
//! * *Revisions.* Each change has a revision of its own, and revisions never fall from slot to slot.
//! * *Real time.* An operation that ended before another one began does not come after it.
//! * *Answers.* A simple model of the store (`cell`) gives the same ones.
//!
//! An operation with an unknown outcome may have run anywhere after its call, or never (`worlds`). If it is on
//! several keys, it counts as one operation for each key, unless an answer shows its revision (`pins`).
//!
//! The order is fixed, so the time is nearly linear. What the replay passes, the search passes, too: the replay has
//! found an order for it.
//!
//! * `order`: the place of each operation, and the first two checks.
//! * `steps`: what an operation did and saw at each key. `pages`: the same for reads of several keys. `watches`: what
//!   watches have reported, and left out. `prefixes`: the keys of a prefix delete.
//! * `leases`: when a lease exists. `attached`: its keys end with it.

mod attached;
mod cell;
#[cfg(test)]
mod lease_tests;
mod leases;
mod order;
mod pages;
mod pins;
mod prefixes;
mod steps;
#[cfg(test)]
mod tests;
mod watches;
mod worlds;

pub(super) use order::Contradiction;

use crate::history::{End, Function, History, Operation, Place, forms};
use attached::Endings;
use bytes::Bytes;
use leases::Leases;
use order::{Ordered, bounds, check_real_time, check_revisions, is_tie, place_text};
use std::collections::BTreeMap;
use steps::Step;
use synod_command::render::quote;
use synod_proto::kv::{Condition, Query};
use worlds::{Attempt, KeyState, Limits};

/// Number of operations between two checks of the clock.
const OPERATIONS_PER_CLOCK_CHECK: usize = 1024;

/// The result of a replay.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    /// The order explains every answer.
    Explained,
    /// An answer contradicts the order.
    Contradiction(Contradiction),
    /// There was no time left, or these keys have too many possible contents.
    Undecided(Vec<Bytes>),
}

/// Whether every operation that was done has a place in the order.
pub(crate) fn is_ordered(history: &History) -> bool {
    // A watch has no place of its own: each of its changes has one.
    let mut others = history.operations.iter().filter(|operation| operation.function != Function::Watch);
    !others.any(|operation| matches!(operation.end, End::Ok { place: None, .. }))
}

/// Replays a history, and returns the outcome with the number of keys. Every [`OPERATIONS_PER_CLOCK_CHECK`] operations,
/// it calls `out_of_time`, and gives up if that returns true.
pub(super) fn replay(history: &History, out_of_time: &dyn Fn() -> bool) -> (Outcome, usize) {
    let mut order = Vec::new();
    let mut attempts = Vec::new();
    for (origin, operation) in history.operations.iter().enumerate() {
        // Watches are added below, once the order is known.
        if operation.function == Function::Watch {
            continue;
        }
        if let Some((deed, place, end)) = steps::deed(operation, history) {
            order.push(Ordered { origin, call: operation.invoked, end: Some(end), place, deed });
        } else if operation.end != End::Fail {
            attempts.push((origin, steps::attempt(operation)));
        }
    }

    prefixes::add_steps(history, &mut order, &mut attempts);

    // A read sees its whole slot, so operations sort by slot and revision. At the same revision, the change that
    // created it comes before the operations that change nothing.
    order.sort_by_key(|ordered| {
        let Place { slot, revision, .. } = ordered.place;
        let deed = &ordered.deed;
        (slot, revision, !deed.has_changed, deed.sightings.is_empty(), ordered.call)
    });

    if let Err(found) = watches::add(history, &mut order) {
        return (Outcome::Contradiction(found), 0);
    }

    let replay = match Replay::new(history, &order, attempts) {
        Ok(replay) => replay,
        Err(found) => return (Outcome::Contradiction(found), 0),
    };
    let keys = replay.keys.len();
    let outcome = replay.run(order, out_of_time);
    (outcome.unwrap_or_else(Outcome::Contradiction), keys)
}

/// A running replay.
struct Replay<'h> {
    history: &'h History,
    /// The revisions of all changes that were done, ascending.
    claimed: Vec<u64>,
    keys: BTreeMap<Bytes, KeyState>,
    leases: Leases,
    endings: Endings,
    /// Operations with unknown outcomes that certainly ran.
    pinned: Vec<Ordered>,
}

impl<'h> Replay<'h> {
    /// Checks the revisions, and sets up the state of every key and lease. `attempts` are the operations with unknown
    /// outcomes.
    fn new(
        history: &'h History,
        order: &[Ordered],
        mut attempts: Vec<(usize, Vec<Vec<Step>>)>,
    ) -> Result<Replay<'h>, Contradiction> {
        let claimed = check_revisions(order)?;
        let leases = leases::of(history, order, attempts.iter().map(|(origin, _)| *origin));
        let pinned = pins::pinned(history, order, &claimed, &mut attempts)?;

        let mut keys: BTreeMap<Bytes, KeyState> = BTreeMap::new();
        for ordered in order.iter().chain(&pinned) {
            for step in &ordered.deed.steps {
                keys.entry(step.key().clone()).or_default().operations += 1;
            }
            for condition in &ordered.deed.not_all {
                keys.entry(condition.key.clone()).or_default();
            }
        }

        attempts.sort_by_key(|(origin, _)| history.operations[*origin].invoked);
        for (origin, alternatives) in attempts {
            for (key, alternatives) in alternatives_by_key(&alternatives) {
                let state = keys.entry(key).or_default();
                state.operations += 1;
                state.add_attempt(Attempt {
                    call: history.operations[origin].invoked,
                    has_exact_ttls: history.has_exact_ttls_at(history.operations[origin].invoked),
                    has_whole_txns: history.has_whole_txns_at(history.operations[origin].invoked),
                    origin,
                    alternatives,
                });
            }
        }

        Ok(Replay { history, claimed, keys, leases, endings: Endings::default(), pinned })
    }

    /// Checks the order against real time, and then runs its operations on the model.
    fn run(mut self, mut order: Vec<Ordered>, out_of_time: &dyn Fn() -> bool) -> Result<Outcome, Contradiction> {
        for pinned in std::mem::take(&mut self.pinned) {
            let at = order.partition_point(|ordered| ordered.place.revision < pinned.place.revision);
            order.insert(at, pinned);
        }

        check_real_time(&order)?;
        let bounds = bounds(&order);
        let mut at = 0;
        for (number, tie) in order.chunk_by(is_tie).enumerate() {
            if number.is_multiple_of(OPERATIONS_PER_CLOCK_CHECK) && out_of_time() {
                return Ok(Outcome::Undecided(self.keys.into_keys().collect()));
            }
            self.step(tie, bounds[at])?;
            at += tie.len();
        }

        // A key is lost if it had too many possible contents to follow. Nothing is decided about it.
        let lost = self.keys.into_iter().filter(|(_, state)| state.is_lost);
        let lost: Vec<Bytes> = lost.map(|(key, _)| key).collect();
        Ok(if lost.is_empty() { Outcome::Explained } else { Outcome::Undecided(lost) })
    }

    /// Runs one operation, or several that have no order ([`is_tie`]).
    fn step(&mut self, tie: &[Ordered], bound: u64) -> Result<(), Contradiction> {
        for ordered in tie {
            if ordered.deed.is_absurd {
                return Err(self.absurd(ordered));
            }
            self.fail_one(ordered, bound)?;
        }

        let [ordered] = tie else {
            return self.advance_tie(tie, bound);
        };

        self.compare_deleted(ordered, bound)?;
        self.advance_with_leases(ordered, bound)?;
        let operation = &self.history.operations[ordered.origin];
        if let (Function::Range, End::Ok { value, .. }) = (operation.function, &operation.end) {
            self.read(ordered, operation, value, bound)?;
        }
        Ok(())
    }

    /// Runs steps, key by key.
    fn advance(&mut self, ordered: &Ordered, steps: &[Step], bound: u64) -> Result<(), Contradiction> {
        let limits = Limits::new(bound, &self.claimed, &self.leases);
        let moment = limits.moment(self.history, ordered);
        for (key, steps) in steps::by_key(steps) {
            let state = self.keys.entry(key.clone()).or_default();
            if !state.advance(&steps, ordered.origin, &moment, &limits) {
                return Err(self.contradiction(key, ordered));
            }
            if steps.iter().any(|step| step.writes()) {
                self.endings.forget(key);
            }
        }
        Ok(())
    }

    /// Checks a transaction whose conditions did not all hold: at least one of them must be able to fail.
    fn fail_one(&mut self, ordered: &Ordered, bound: u64) -> Result<(), Contradiction> {
        let mut by_key: BTreeMap<&Bytes, Vec<&Condition>> = BTreeMap::new();
        for condition in &ordered.deed.not_all {
            by_key.entry(&condition.key).or_default().push(condition);
        }

        let fails = |conditions: &[&Condition], content: &cell::Content| {
            let mut held = conditions.iter().map(|condition| cell::holds(condition, content));
            held.any(|held| held != Some(true))
        };
        let limits = Limits::new(bound, &self.claimed, &self.leases);
        let may_fail = |key: &Bytes, conditions: &[&Condition]| {
            let mut state = self.keys.get(key).cloned().unwrap_or_default();
            state.is_lost || state.retain(&limits, |content| fails(conditions, content))
        };

        let failing: Vec<_> = by_key.iter().filter(|(key, conditions)| may_fail(key, conditions)).collect();
        match failing.as_slice() {
            [] => match by_key.first_key_value() {
                Some((key, _)) => return Err(self.contradiction(key, ordered)),
                None => return Ok(()), // the operation has no such conditions
            },
            [(key, conditions)] => {
                // Only this key can have failed, which narrows what it may hold.
                if let Some(state) = self.keys.get_mut::<Bytes>(key) {
                    state.retain(&limits, |content| fails(conditions, content));
                }
            }
            // Any of these keys may be the one that failed, so nothing is learned about them.
            [..] => {}
        }
        Ok(())
    }

    /// Compares the page that a query returned with what the keys may hold.
    fn read(
        &mut self,
        ordered: &Ordered,
        operation: &Operation,
        answer: &serde_json::Value,
        bound: u64,
    ) -> Result<(), Contradiction> {
        let (Some(query), Some(page)) = (forms::query(&operation.argument), forms::page(answer)) else {
            return Err(self.absurd(ordered));
        };
        if let Query::Leases(query) = &query {
            return self.read_leases(ordered, query, &page, bound);
        }

        let coverage = pages::coverage(&query, &page, &self.keys);
        if coverage.is_absurd {
            return Err(self.absurd(ordered));
        }
        self.reveal_ends(ordered, &coverage.steps, bound)?;
        self.advance(ordered, &coverage.steps, bound)?;

        let Some(counted) = coverage.counted else { return Ok(()) };
        // Where it is uncertain whether a key is present, the right count lies between two bounds.
        let mut least = 0;
        let mut most = 0;
        for state in counted.keys.iter().filter_map(|key| self.keys.get(key)) {
            let (present, absent) = state.may_be(&Limits::new(bound, &self.claimed, &self.leases));
            least += u64::from(!absent);
            most += u64::from(present);
        }

        let is_right = counted.count <= most && (counted.is_cut || least <= counted.count);
        if is_right {
            return Ok(());
        }

        let why = format!(
            "{} counts {} keys, and in the order that the store reports there are {least}",
            place_text(ordered),
            counted.count
        );
        Err(self.about_history(why, vec![ordered.origin]))
    }

    fn contradiction(&self, key: &Bytes, ordered: &Ordered) -> Contradiction {
        let state = &self.keys[key];
        let (mut holds, mut origins) = state.describe();
        if let Some(lease) = self.endings.lease_of(key) {
            holds += &format!(", since its lease {} has ended,", quote(lease));
        }

        origins.retain(|origin| *origin != ordered.origin);
        origins.push(ordered.origin);
        Contradiction {
            key: Some(key.clone()),
            operations: state.operations,
            why: format!("in the order that the store reports, the key holds {holds} before {}", place_text(ordered)),
            origins,
        }
    }

    fn absurd(&self, ordered: &Ordered) -> Contradiction {
        let why = format!("{} has a reply of the wrong kind", place_text(ordered));
        self.about_history(why, vec![ordered.origin])
    }

    fn about_history(&self, why: String, origins: Vec<usize>) -> Contradiction {
        Contradiction { key: None, operations: self.history.operations.len(), why, origins }
    }
}

/// The alternatives of an operation with an unknown outcome, key by key. Keys that it only reads are left out.
fn alternatives_by_key(alternatives: &[Vec<Step>]) -> BTreeMap<Bytes, Vec<Vec<Step>>> {
    let mut keys: BTreeMap<Bytes, Vec<Vec<Step>>> = BTreeMap::new();
    for steps in alternatives {
        let mut of_keys: BTreeMap<&Bytes, Vec<Step>> = BTreeMap::new();
        for step in steps {
            of_keys.entry(step.key()).or_default().push(step.clone());
        }
        for (key, steps) in of_keys {
            if steps.iter().any(Step::writes) {
                keys.entry(key.clone()).or_default().push(steps);
            }
        }
    }
    keys
}
