//! The result of a check.

use crate::history::Operation;
use clap::ValueEnum;
use serde_json::Value;
use std::fmt;
use synod_proto::units::counted;

/// How a history is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Method {
    /// Replay the operations in the order that the store reported.
    Replay,
    /// Search for an order that explains all results.
    Search,
}

/// What a check covered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The method that was used.
    pub method: Method,
    /// Operations in the history, including failed and unknown ones.
    pub operations: usize,
    /// Operations that certainly had no effect. They do not constrain the order.
    pub failed: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
    /// Distinct keys.
    pub keys: usize,
    /// States that the search visited; 0 for a replay.
    pub states: u64,
}

/// A contradiction on one key.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// The key on which the operations contradict each other.
    pub key: Value,
    /// Number of operations on this key.
    pub operations: usize,
    /// The contradicting operations, in the order of their calls.
    pub needed: Vec<Operation>,
    /// Other writes of the same values. They cannot resolve the contradiction, whenever they took effect.
    pub other_writes: Vec<Operation>,
    /// Whether every operation of `needed` is necessary. `false`: shrinking ran out of time.
    pub minimal: bool,
    /// What a replay found wrong, in one sentence. The search only finds that no order exists.
    pub why: Option<String>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// Every key is linearizable.
    Linearizable(Checked),
    /// At least one key is not linearizable.
    Violation(Checked, Box<Violation>),
    /// No contradiction was found within the time limit. The search of these keys did not finish.
    Undecided(Checked, Vec<Value>),
}

impl Method {
    /// The name of the method.
    pub fn name(self) -> &'static str {
        match self {
            Method::Replay => "replay",
            Method::Search => "search",
        }
    }
}

impl Checked {
    /// Whether no operation was completed. Such a history is linearizable whatever the store did.
    pub(crate) fn is_vacuous(&self) -> bool {
        self.operations == self.failed + self.unknown
    }
}

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Checked { method, operations, failed, unknown, keys, states } = self;
        let operations = counted(*operations as u64, "operation");
        let keys = counted(*keys as u64, "key");
        write!(f, "{operations} on {keys} ({unknown} unknown, {failed} failed), ")?;
        match method {
            Method::Replay => write!(f, "replayed in the order of their slots"),
            Method::Search => write!(f, "{} tried in a search", counted(*states, "state")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_key_is_singular() {
        let checked = Checked { method: Method::Search, operations: 2, failed: 0, unknown: 0, keys: 1, states: 3 };
        assert_eq!(checked.to_string(), "2 operations on 1 key (0 unknown, 0 failed), 3 states tried in a search");
    }
}
