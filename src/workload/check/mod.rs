//! Checks whether a history is linearizable: whether each operation could have taken effect at one moment between its
//! call and its reply (Herlihy and Wing, "Linearizability", 1990).
//!
//! There are two methods. The *replay* (`replay`) takes the order that the store claims in its answers, and checks
//! it. It is fast, and it knows transactions, ranges and watches. The *search* finds an order for a history without slots, or if
//! somebody asks for it. It knows operations on single keys.
//!
//! Linearizability is local: a history is linearizable if and only if the history of each key is. So each key is
//! searched alone. The first round gives every key a small number of steps, and later rounds give more to the keys
//! still open. A hard key therefore does not delay finding an easy contradiction on another.
//!
//! * `model`: what operations mean. `zones`: contradictions that need no search. `search`: the search for the
//!   rest.
//! * `shrink`: reduces a contradiction to a minimal group of operations.
//! * `verdict`: the result. `timeline`: draws that group. `report`: the result as text.
//! * [`edn`]: Jepsen's format of a history.
//!
//! Not here: how histories are written ([`super::history`]).

#[cfg(test)]
mod brute_force;
pub mod edn;
mod model;
mod replay;
mod report;
mod search;
mod shrink;
#[cfg(test)]
mod tests;
mod timeline;
mod verdict;
mod zones;

pub use report::{exit_code, verdict_json, verdict_text};
pub use verdict::{Checked, Method, Verdict, Violation};

use super::history::{End, Function, History, value_of};
use model::KeyHistory;
use search::{Limit, Outcome, search};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Search steps per key in the first round. Each further round has four times as many.
const FIRST_STEPS: u64 = 50_000;
/// Time limit for shrinking a contradiction, in addition to `max_time`.
const SHRINK_TIME: Duration = Duration::from_secs(10);

impl Method {
    /// The method for a history: the replay if the store has claimed an order, else the search.
    pub fn of(history: &History) -> Method {
        let mut ends = history.operations.iter().map(|operation| &operation.end);
        let has_places = ends.any(|end| matches!(end, End::Ok { place: Some(_), .. }));
        if has_places && replay::is_ordered(history) {
            Method::Replay
        } else {
            Method::Search
        }
    }

    /// Whether the method can judge every operation of a history.
    pub(crate) fn can_judge(self, history: &History) -> bool {
        let is_on_one_key = |function: Function| function.has_key();
        match self {
            Method::Replay => replay::is_ordered(history),
            Method::Search => history.operations.iter().all(|operation| is_on_one_key(operation.function)),
        }
    }
}

/// Checks a history for about `max_time` at most, by the method that fits it.
pub fn check(history: &History, max_time: Duration) -> Verdict {
    check_by(Method::of(history), history, max_time)
}

/// Checks a history for about `max_time` at most.
#[expect(
    clippy::disallowed_methods,
    reason = "limits the time of the check; it can only turn a verdict into `Undecided`"
)]
pub fn check_by(method: Method, history: &History, max_time: Duration) -> Verdict {
    let begun = Instant::now();
    let out_of_time = || begun.elapsed() >= max_time;
    if !method.can_judge(history) {
        return Verdict::Undecided(count(history, method, 0), Vec::new());
    }
    match method {
        Method::Replay => check_by_replay(history, &out_of_time),
        Method::Search => check_by_search(history, &out_of_time),
    }
}

fn check_by_replay(history: &History, out_of_time: &dyn Fn() -> bool) -> Verdict {
    let (outcome, keys) = replay::replay(history, out_of_time);
    let checked = count(history, Method::Replay, keys);

    match outcome {
        replay::Outcome::Explained => Verdict::Linearizable(checked),
        replay::Outcome::Undecided(keys) => Verdict::Undecided(checked, keys.iter().map(|key| value_of(key)).collect()),
        replay::Outcome::Contradiction(found) => {
            let needed = found.origins.iter().map(|origin| history.operations[*origin].clone());
            let violation = Violation {
                key: found.key.map_or(Value::Null, |key| value_of(&key)),
                operations: found.operations,
                needed: needed.collect(),
                other_writes: Vec::new(),
                minimal: true,
                why: Some(found.why),
            };
            Verdict::Violation(checked, Box::new(violation))
        }
    }
}

/// Searches for an order of each key's operations, in rounds with a growing limit on the steps.
fn check_by_search(history: &History, out_of_time: &dyn Fn() -> bool) -> Verdict {
    let keys = model::split(history);
    let mut checked = count(history, Method::Search, keys.len());

    // Some contradictions need no search, so all keys are checked for those first.
    for key in &keys {
        if let Some(group) = zones::contradiction(&key.ops) {
            let ops = shrink::weaken_except(&key.ops, &group);
            return violation(history, checked, key, &ops);
        }
    }

    // With rounds, a hard key does not delay finding an easy contradiction on another.
    let mut open: Vec<&KeyHistory> = keys.iter().collect();
    let mut steps = FIRST_STEPS;
    while !open.is_empty() && !out_of_time() {
        let mut still_open = Vec::new();
        for key in open {
            let limit = Limit { steps, out_of_time };
            let (outcome, states) = search(&key.ops, &limit);
            checked.states += states;
            match outcome {
                Outcome::Linearizable => {}
                Outcome::Undecided => still_open.push(key),
                Outcome::Violation => return violation(history, checked, key, &key.ops),
            }
        }
        open = still_open;
        steps = steps.saturating_mul(4);
    }

    if open.is_empty() {
        return Verdict::Linearizable(checked);
    }
    Verdict::Undecided(checked, open.iter().map(|key| key.key.clone()).collect())
}

fn count(history: &History, method: Method, keys: usize) -> Checked {
    let ended = |end: &End| history.operations.iter().filter(|op| op.end == *end).count();
    Checked {
        method,
        operations: history.operations.len(),
        failed: ended(&End::Fail),
        unknown: ended(&End::Unknown),
        keys,
        states: 0,
    }
}

/// The verdict for a history in which `ops`, some or all operations of `key`, contradict each other.
#[expect(clippy::disallowed_methods, reason = "limits the time of shrinking; the verdict does not depend on it")]
fn violation(history: &History, checked: Checked, key: &KeyHistory, ops: &[model::Op]) -> Verdict {
    let begun = Instant::now();
    let group = shrink::shrink(ops, &|| begun.elapsed() >= SHRINK_TIME);

    let of = |origins: &[usize]| origins.iter().map(|at| history.operations[*at].clone()).collect();
    let violation = Violation {
        key: key.key.clone(),
        operations: key.ops.len(),
        needed: of(&group.needed),
        other_writes: of(&group.other_writes),
        minimal: group.minimal,
        why: None,
    };
    Verdict::Violation(checked, Box::new(violation))
}
