//! Transactions: conditions on keys, and actions that run together if the conditions hold.
//!
//! A transaction is one command, with one revision. Its actions run in order, and each sees the ones before it. An
//! action that fails returns an error of its own and undoes nothing.
//!
//! Not here: what an action does to the map (`synod_engine::kv::actions`).

use super::command::Versioned;
use bytes::Bytes;
use std::fmt;

/// Most actions of a transaction, and most conditions.
pub const ACTIONS_MAX: usize = 1024;
/// Longest transaction, encoded.
pub const TXN_BYTES_MAX: usize = 2 << 20;
/// Longest answer to a transaction, encoded. A `get` whose value exceeds it answers [`ActionError::TooLarge`].
pub const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Longest time to live, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 3652 * 24 * 60 * 60 * 1000;

/// Conditions, and what happens if all of them hold, or if one does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn<B = Bytes> {
    /// All must hold; none always holds.
    pub conditions: Vec<Condition<B>>,
    /// Run if the conditions hold.
    pub then: Vec<Action<B>>,
    /// Run if they do not.
    pub otherwise: Vec<Action<B>>,
}

/// One condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition<B = Bytes> {
    /// The key.
    pub key: B,
    /// What must be true of it.
    pub test: Test<B>,
}

/// What a condition requires of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test<B = Bytes> {
    /// It is absent.
    Absent,
    /// It has any value.
    Exists,
    /// It has this value.
    Value(B),
    /// Its last change has this revision.
    Version(u64),
}

/// When a key expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ttl {
    /// Never.
    #[default]
    Never,
    /// After this number of milliseconds of log time, at most [`TTL_MS_MAX`].
    After(u64),
    /// At this Unix time in milliseconds, by the cluster's wall clocks when the write is proposed.
    At(u64),
    /// As before. A new key never expires.
    Keep,
}

/// One action of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Action<B = Bytes> {
    /// Reads a key.
    Get { key: B },
    /// Sets a key.
    Put { key: B, value: B, ttl: Ttl },
    /// Removes a key.
    Del { key: B },
    /// Sets when an existing key expires. Its version rises.
    Expire { key: B, ttl: Ttl },
    /// Adds to a whole number; an absent key counts as 0. The time to live stays.
    Add { key: B, by: i64 },
    /// Adds to a decimal number; an absent key counts as 0. The time to live stays.
    AddDecimal {
        key: B,
        /// Decimal digits, as in a value.
        by: B,
    },
    /// Appends to a value; an absent key counts as empty. The time to live stays.
    Append { key: B, suffix: B },
    /// Overwrites a part of a value. Zeros fill the space between its end and `offset`. The time to live stays.
    SetRange { key: B, offset: u32, part: B },
}

/// The answer of one action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionAnswer {
    /// It was done.
    Done,
    /// The key is absent, and nothing was done.
    Absent,
    /// The value of a `get`.
    Found {
        /// The value with its revisions.
        value: Versioned,
        /// Remaining time to live in milliseconds; `None`: the key does not expire.
        ttl_ms: Option<u64>,
    },
    /// The new whole number.
    Number(i64),
    /// The new decimal number.
    Decimal(Bytes),
    /// The new length of the value in bytes.
    Length(u64),
    /// It was not done, and nothing of it took effect.
    Failed(ActionError),
}

/// Why an action was not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActionError {
    /// The value is not a whole number of 64 bits.
    NotANumber,
    /// The value is not a decimal number.
    NotADecimal,
    /// The result is outside the range of numbers.
    Overflow,
    /// The value or the answer would be too large.
    TooLarge,
}

/// The answer of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnAnswer {
    /// Whether the conditions held.
    pub held: bool,
    /// The answers of the actions that ran, in order.
    pub answers: Vec<ActionAnswer>,
}

impl<B> Default for Txn<B> {
    fn default() -> Txn<B> {
        Txn {
            conditions: Vec::new(),
            then: Vec::new(),
            otherwise: Vec::new(),
        }
    }
}

impl<B> Txn<B> {
    /// A transaction with one action and no condition.
    pub fn of(action: Action<B>) -> Txn<B> {
        Txn {
            then: vec![action],
            ..Txn::default()
        }
    }

    /// All actions, whichever of them run.
    pub fn actions(&self) -> impl Iterator<Item = &Action<B>> {
        self.then.iter().chain(&self.otherwise)
    }

    /// About how much memory the transaction takes.
    pub fn memory_bytes(&self) -> usize
    where
        B: AsRef<[u8]>,
    {
        let conditions = self.conditions.iter().map(|Condition { key, test }| {
            let value = match test {
                Test::Value(value) => value.as_ref().len(),
                Test::Absent | Test::Exists | Test::Version(_) => 0,
            };
            size_of::<Condition<B>>() + key.as_ref().len() + value
        });
        let actions = self.actions().map(|action| {
            let value = action.value().map_or(0, |value| value.as_ref().len());
            size_of::<Action<B>>() + action.key().as_ref().len() + value
        });
        size_of::<Txn<B>>() + conditions.sum::<usize>() + actions.sum::<usize>()
    }

    /// Whether any action may change a key.
    pub fn may_write(&self) -> bool {
        self.actions().any(|action| !matches!(action, Action::Get { .. }))
    }

    /// Whether an action may need disk space for new data. The others are those that free a full disk.
    pub fn adds_data(&self) -> bool {
        self.actions().any(Action::adds_data)
    }
}

impl<B> Action<B> {
    /// The key of the action.
    pub fn key(&self) -> &B {
        match self {
            Action::Get { key }
            | Action::Put { key, .. }
            | Action::Del { key }
            | Action::Expire { key, .. }
            | Action::Add { key, .. }
            | Action::AddDecimal { key, .. }
            | Action::Append { key, .. }
            | Action::SetRange { key, .. } => key,
        }
    }

    /// The bytes that the action brings, if any.
    pub fn value(&self) -> Option<&B> {
        match self {
            Action::Put { value, .. }
            | Action::AddDecimal { by: value, .. }
            | Action::Append { suffix: value, .. }
            | Action::SetRange { part: value, .. } => Some(value),
            Action::Get { .. } | Action::Del { .. } | Action::Expire { .. } | Action::Add { .. } => None,
        }
    }

    /// The action's name in logs and output.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Get { .. } => "get",
            Action::Put { .. } => "put",
            Action::Del { .. } => "del",
            Action::Expire { .. } => "expire",
            Action::Add { .. } => "incr",
            Action::AddDecimal { .. } => "add_decimal",
            Action::Append { .. } => "append",
            Action::SetRange { .. } => "set_range",
        }
    }

    fn adds_data(&self) -> bool {
        !matches!(self, Action::Get { .. } | Action::Del { .. } | Action::Expire { .. })
    }
}

impl TxnAnswer {
    /// About how much memory the answer takes.
    pub fn memory_bytes(&self) -> usize {
        let answers = self.answers.iter();
        answers
            .map(|answer| size_of::<ActionAnswer>() + answer.carried().map_or(0, |value| value.value.len()))
            .sum()
    }
}

impl ActionAnswer {
    /// The value in the answer, if any.
    pub fn carried(&self) -> Option<&Versioned> {
        match self {
            ActionAnswer::Found { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl ActionError {
    /// The error's name in output.
    pub fn name(self) -> &'static str {
        match self {
            ActionError::NotANumber => "not_a_number",
            ActionError::NotADecimal => "not_a_decimal",
            ActionError::Overflow => "overflow",
            ActionError::TooLarge => "too_large",
        }
    }
    /// A description for a person.
    pub fn words(self) -> &'static str {
        match self {
            ActionError::NotANumber => "the value is not a whole number",
            ActionError::NotADecimal => "the value is not a decimal number",
            ActionError::Overflow => "the result is outside the range of numbers",
            ActionError::TooLarge => "the value or the answer would be too large",
        }
    }
}

impl fmt::Display for ActionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

impl std::error::Error for ActionError {}
