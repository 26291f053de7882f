//! Transactions: conditions on keys, and actions that run together if the conditions hold.
//!
//! A transaction is one command, with one revision. Its actions run in order, and each sees the ones before it. If one
//! fails, the transaction changes nothing ([`FailedWrite`](super::FailedWrite)). The exceptions are in [`tolerates_failures`].
//!
//! Not here: what an action does to the map (`synod_engine::kv::store::txn`).

use super::lock;
use super::value::{VALUE_BYTES_MAX, Versioned};
use crate::versions::Capability;
use bytes::Bytes;
use std::fmt;

/// Maximum number of actions in a transaction. The same limit applies to its conditions.
pub const ACTIONS_MAX: usize = 1024;
/// Longest transaction, encoded.
pub const TXN_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// The same before version 4.
pub const SMALL_TXN_BYTES_MAX: usize = 2 << 20;
/// Longest encoded answer to a transaction, not counting large values, which may add up to [`VALUE_BYTES_MAX`]. A `get`
/// whose value would exceed the limit answers [`ActionError::TooLarge`].
pub const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Longest time to live, in milliseconds: ten years.
pub const TTL_MS_MAX: u64 = 3652 * 24 * 60 * 60 * 1000;

/// Conditions, and what happens if all of them hold, or if one does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn<B = Bytes> {
    /// All of them must hold. An empty list always holds.
    pub conditions: Vec<Condition<B>>,
    /// Run if the conditions hold.
    pub then: Vec<Action<B>>,
    /// Run if they do not.
    pub otherwise: Vec<Action<B>>,
    /// Version 9: the actions are independent, and share a transaction only for speed. They still run as one, but an undo may
    /// take back any key without the others.
    pub is_divisible: bool,
}

/// One condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition<B = Bytes> {
    /// The key; for [`Test::Lease`], the lease's id.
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
    /// Version 3: its value is a whole number and the comparison with `value` holds. An absent key counts as 0, as for
    /// [`Action::Add`]. No comparison holds for any other value.
    Number {
        /// How the key's number must compare with `value`.
        comparison: Comparison,
        /// The right side.
        value: i64,
    },
    /// Version 3: a lease with this id exists.
    Lease,
}

/// A comparison of two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Comparison {
    Less,
    LessOrEqual,
    Equal,
    NotEqual,
    GreaterOrEqual,
    Greater,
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
    /// The key keeps its current TTL or lease. A new key never expires.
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
    /// Version 3: creates a lease without keys. Takes no revision.
    Grant {
        lease: B,
        /// From 1 to [`TTL_MS_MAX`].
        ttl_ms: u64,
    },
    /// Version 3: starts a lease's TTL again, and answers with that TTL in milliseconds. Takes no revision.
    KeepAlive { lease: B },
    /// Version 3: removes a lease and its keys, and answers with their number.
    Revoke { lease: B },
    /// Version 3: sets a key that expires with a lease. Any later TTL but [`Ttl::Keep`] detaches it.
    PutWithLease { key: B, value: B, lease: B },
    /// Version 3: makes an existing key expire with a lease. Its version rises.
    Attach { key: B, lease: B },
}

/// What an action reads, writes and carries ([`Action::describe`]).
#[derive(Debug)]
pub struct Description<'a, B> {
    /// Its name in logs and output.
    pub name: &'static str,
    /// The key or the lease's id that `operation` applies to.
    pub target: &'a B,
    /// What it does to `target`.
    pub operation: Operation,
    /// The lease that it names: `target` itself, or the lease that it attaches the key to.
    pub lease: Option<&'a B>,
    /// The bytes that it carries.
    pub value: Option<&'a B>,
    /// The TTL that it gives to `target`.
    pub ttl: Option<Ttl>,
}

/// What an action does to its key or lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Answers with the key's value, and changes nothing.
    ReadKey,
    /// Writes the key's value, and creates the key if it is absent.
    WriteValue(Written),
    /// Removes a key, or changes when it expires.
    ChangeKey,
    /// Creates a lease without keys.
    CreateLease,
    /// Renews or removes a lease, which affects all of its keys.
    ChangeLease,
}

/// How an action makes the new value of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The carried bytes replace the value.
    Whole,
    /// The carried bytes are appended.
    Suffix,
    /// The carried bytes overwrite a part.
    Part {
        /// Where the part begins, in bytes.
        offset: u32,
    },
    /// A whole number is added.
    Sum {
        /// The number.
        by: i64,
    },
    /// The carried decimal number is added. The answer carries the result.
    DecimalSum,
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
    /// The new whole number; the TTL of a renewed lease; the number of keys of a revoked one.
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
    /// The lease has expired, was revoked, or was never granted.
    NoLease,
    /// A lease with this id exists already.
    LeaseExists,
    /// The lease would exceed [`LEASE_KEYS_MAX`](super::lease::LEASE_KEYS_MAX) or
    /// [`LEASE_KEY_BYTES_MAX`](super::lease::LEASE_KEY_BYTES_MAX).
    LeaseFull,
    /// Version 8: the action would detach the key of a lock from its lease.
    HeldLock,
    /// Version 8: another action of the transaction has failed.
    RolledBack,
}

/// The answer of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnAnswer {
    /// Whether the conditions held.
    pub held: bool,
    /// The answers of the actions that ran, in order.
    pub answers: Vec<ActionAnswer>,
}

impl<B> Test<B> {
    /// The test for a version that a user names. Version 0 means absent, but `Version(0)` never holds in the log.
    pub fn of_version(version: u64) -> Test<B> {
        match version {
            0 => Test::Absent,
            version => Test::Version(version),
        }
    }
}

impl<B> Default for Txn<B> {
    fn default() -> Txn<B> {
        Txn { conditions: Vec::new(), then: Vec::new(), otherwise: Vec::new(), is_divisible: false }
    }
}

impl<B> Txn<B> {
    /// A transaction with one action and no condition.
    pub fn of(action: Action<B>) -> Txn<B> {
        Txn { then: vec![action], ..Txn::default() }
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
                Test::Absent | Test::Exists | Test::Version(_) | Test::Number { .. } | Test::Lease => 0,
            };
            size_of::<Condition<B>>() + key.as_ref().len() + value
        });

        let actions = self.actions().map(|action| {
            let value = action.value().map_or(0, |value| value.as_ref().len());
            let lease = action.lease().map_or(0, |lease| lease.as_ref().len());
            size_of::<Action<B>>() + action.key().as_ref().len() + value + lease
        });

        size_of::<Txn<B>>() + conditions.sum::<usize>() + actions.sum::<usize>()
    }

    /// Whether any action may change a key or a lease.
    pub fn may_write(&self) -> bool {
        self.actions().any(|action| action.describe().operation != Operation::ReadKey)
    }

    /// Whether any action may need disk space for new data. Other transactions must work on a full disk, so that users
    /// can free space.
    pub fn adds_data(&self) -> bool {
        self.actions().any(Action::adds_data)
    }

    /// The ids of the leases that it tests or uses. An id may occur more than once.
    pub fn leases(&self) -> impl Iterator<Item = &B> {
        let tested = self.conditions.iter().filter(|condition| matches!(condition.test, Test::Lease));
        let tested = tested.map(|condition| &condition.key);
        tested.chain(self.actions().filter_map(Action::lease))
    }

    /// The lowest version of the protocol that has all of its conditions and actions.
    pub fn version(&self) -> u16 {
        self.needs().version()
    }

    pub(crate) fn needs(&self) -> Capability {
        let tests = self.conditions.iter().map(|condition| match condition.test {
            Test::Absent | Test::Exists | Test::Value(_) | Test::Version(_) => Capability::Transactions,
            Test::Lease => Capability::Leases,
            Test::Number { .. } => Capability::NumericConditions,
        });

        let actions = self.actions().map(|action| match action {
            Action::Get { .. }
            | Action::Put { .. }
            | Action::Del { .. }
            | Action::Expire { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. }
            | Action::Append { .. }
            | Action::SetRange { .. } => Capability::Transactions,
            Action::Grant { .. }
            | Action::KeepAlive { .. }
            | Action::Revoke { .. }
            | Action::PutWithLease { .. }
            | Action::Attach { .. } => Capability::Leases,
        });

        let form = if self.is_divisible {
            Capability::ContinuedRevisions
        } else {
            Capability::Transactions
        };
        tests.chain(actions).fold(form, Capability::max)
    }
}

impl<B> Action<B> {
    /// What the action reads, writes and carries. Rights, limits, the memory quota and `synod inspect` all follow from
    /// this. Each arm names every field, so a new key without a right does not compile (`permit-every-key`).
    #[inline(always)] // most callers need one field, and the others are then never computed
    pub fn describe(&self) -> Description<'_, B> {
        let of = |name, target, operation| Description { name, target, operation, lease: None, value: None, ttl: None };
        let write = |name, key, written, value| Description { value, ..of(name, key, Operation::WriteValue(written)) };
        let of_lease = |name, id, operation| Description { lease: Some(id), ..of(name, id, operation) };

        match self {
            Action::Get { key } => of("get", key, Operation::ReadKey),
            Action::Put { key, value, ttl } => {
                Description { ttl: Some(*ttl), ..write("put", key, Written::Whole, Some(value)) }
            }
            Action::Del { key } => of("del", key, Operation::ChangeKey),
            Action::Expire { key, ttl } => Description { ttl: Some(*ttl), ..of("expire", key, Operation::ChangeKey) },
            Action::Add { key, by } => write("incr", key, Written::Sum { by: *by }, None),
            Action::AddDecimal { key, by } => write("add_decimal", key, Written::DecimalSum, Some(by)),
            Action::Append { key, suffix } => write("append", key, Written::Suffix, Some(suffix)),
            Action::SetRange { key, offset, part } => {
                write("set_range", key, Written::Part { offset: *offset }, Some(part))
            }
            Action::Grant { lease, ttl_ms } => {
                Description { ttl: Some(Ttl::After(*ttl_ms)), ..of_lease("grant", lease, Operation::CreateLease) }
            }
            Action::KeepAlive { lease } => of_lease("keep_alive", lease, Operation::ChangeLease),
            Action::Revoke { lease } => of_lease("revoke", lease, Operation::ChangeLease),
            Action::PutWithLease { key, value, lease } => {
                Description { lease: Some(lease), ..write("put_with_lease", key, Written::Whole, Some(value)) }
            }
            Action::Attach { key, lease } => {
                Description { lease: Some(lease), ..of("attach", key, Operation::ChangeKey) }
            }
        }
    }

    /// The key of the action, or the lease's id if it has no key ([`Action::has_key`]).
    pub fn key(&self) -> &B {
        self.describe().target
    }

    /// Whether it names a key, and not only a lease.
    pub fn has_key(&self) -> bool {
        match self.describe().operation {
            Operation::ReadKey | Operation::WriteValue(_) | Operation::ChangeKey => true,
            Operation::CreateLease | Operation::ChangeLease => false,
        }
    }

    /// Whether it writes a key.
    pub fn writes_key(&self) -> bool {
        match self.describe().operation {
            Operation::WriteValue(_) | Operation::ChangeKey => true,
            Operation::ReadKey | Operation::CreateLease | Operation::ChangeLease => false,
        }
    }

    /// Whether its answer may be an error of its own.
    pub fn can_fail(&self) -> bool {
        !matches!(self, Action::Put { .. } | Action::Del { .. })
    }

    /// The id of the lease that it names, if any.
    pub fn lease(&self) -> Option<&B> {
        self.describe().lease
    }

    /// The bytes that the action brings, if any.
    pub fn value(&self) -> Option<&B> {
        self.describe().value
    }

    /// The action's name in logs and output.
    pub fn name(&self) -> &'static str {
        self.describe().name
    }

    pub(super) fn adds_data(&self) -> bool {
        let Description { operation, lease, .. } = self.describe();
        match operation {
            Operation::WriteValue(_) | Operation::CreateLease => true,
            Operation::ChangeKey => lease.is_some(),
            Operation::ReadKey | Operation::ChangeLease => false,
        }
    }
}

/// Whether a `get` or an action on a lease may fail in this branch without failing the others. A write of a key never may.
///
/// Libraries renew or revoke many unrelated leases in one branch. A lock's own transactions expect its leases to be gone, or
/// to be left from an earlier attempt.
pub fn tolerates_failures<B: AsRef<[u8]>>(branch: &[Action<B>]) -> bool {
    branch.iter().all(|action| matches!(action, Action::KeepAlive { .. }))
        || branch.iter().all(|action| matches!(action, Action::Revoke { .. }))
        || lock::is_own_branch(branch)
}

impl Comparison {
    /// Every comparison, in the order of its byte on the wire.
    pub const ALL: [Comparison; 6] = [
        Comparison::Less,
        Comparison::LessOrEqual,
        Comparison::Equal,
        Comparison::NotEqual,
        Comparison::GreaterOrEqual,
        Comparison::Greater,
    ];

    /// The operator, such as `>=`.
    pub fn symbol(self) -> &'static str {
        match self {
            Comparison::Less => "<",
            Comparison::LessOrEqual => "<=",
            Comparison::Equal => "==",
            Comparison::NotEqual => "!=",
            Comparison::GreaterOrEqual => ">=",
            Comparison::Greater => ">",
        }
    }

    /// The comparison with this operator.
    pub fn of_symbol(symbol: &str) -> Option<Comparison> {
        Comparison::ALL.into_iter().find(|known| known.symbol() == symbol)
    }

    /// Whether the comparison is true with these operands, such as `left < right`.
    pub fn holds(self, left: i64, right: i64) -> bool {
        match self {
            Comparison::Less => left < right,
            Comparison::LessOrEqual => left <= right,
            Comparison::Equal => left == right,
            Comparison::NotEqual => left != right,
            Comparison::GreaterOrEqual => left >= right,
            Comparison::Greater => left > right,
        }
    }
}

impl TxnAnswer {
    /// About how much memory the answer takes.
    pub fn memory_bytes(&self) -> usize {
        let answers = self.answers.iter();
        answers.map(|answer| size_of::<ActionAnswer>() + answer.carried().map_or(0, |value| value.value.len())).sum()
    }
}

impl ActionAnswer {
    /// The value in the answer, if any.
    pub fn carried(&self) -> Option<&Versioned> {
        match self {
            ActionAnswer::Found { value, .. } => Some(value),
            ActionAnswer::Done
            | ActionAnswer::Absent
            | ActionAnswer::Number(_)
            | ActionAnswer::Decimal(_)
            | ActionAnswer::Length(_)
            | ActionAnswer::Failed(_) => None,
        }
    }
}

impl ActionError {
    /// Every error, in the order of its byte on the wire.
    pub const ALL: [ActionError; 9] = [
        ActionError::NotANumber,
        ActionError::NotADecimal,
        ActionError::Overflow,
        ActionError::TooLarge,
        ActionError::NoLease,
        ActionError::LeaseExists,
        ActionError::LeaseFull,
        ActionError::HeldLock,
        ActionError::RolledBack,
    ];

    /// The error's name in output.
    pub fn name(self) -> &'static str {
        match self {
            ActionError::NotANumber => "not_a_number",
            ActionError::NotADecimal => "not_a_decimal",
            ActionError::Overflow => "overflow",
            ActionError::TooLarge => "too_large",
            ActionError::NoLease => "no_lease",
            ActionError::LeaseExists => "lease_exists",
            ActionError::LeaseFull => "lease_full",
            ActionError::HeldLock => "held_lock",
            ActionError::RolledBack => "rolled_back",
        }
    }

    /// A description for a person.
    pub fn words(self) -> &'static str {
        match self {
            ActionError::NotANumber => "the value is not a whole number",
            ActionError::NotADecimal => "the value is not a decimal number",
            ActionError::Overflow => "the result is out of range",
            ActionError::TooLarge => {
                "the value or the answer would be too large: store less in one key, or read a large value on its own"
            }
            ActionError::NoLease => "the lease has expired, was revoked, or was never granted",
            ActionError::LeaseExists => "a lease with this id exists already",
            ActionError::LeaseFull => "the lease is full: it holds at most 10,000 keys with 1 MiB of names",
            ActionError::HeldLock => {
                "the key is a held lock, which ends with its holder's lease and cannot get another TTL; delete the key to break the lock"
            }
            ActionError::RolledBack => "another action of the transaction has failed",
        }
    }
}

impl fmt::Display for ActionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

impl std::error::Error for ActionError {}
