//! The one description of each write, from which its limits, its cost, its rights and the size of its reply follow.
//!
//! Not here: the actions of a transaction ([`Action::describe`]), and what a write does (`synod_engine::kv`).

use super::command::{Expect, Op};
use super::effect::Effects;
use super::txn::{Action, Test, Ttl, Txn};
use super::typed::EXPIRING_HASH;

/// What a write works on, and what it carries. `B`: as in [`Command`](super::Command).
#[doc(hidden)]
#[derive(Debug)]
pub enum Subject<'a, B> {
    /// A session of version 1, and no key.
    Session {
        /// Whether the session begins. Otherwise it ends.
        opens: bool,
    },
    /// The cached replies of its client, and no key. The answer may be that of an earlier write.
    Replies,
    /// One key, which it may replace or remove.
    Key {
        /// The key.
        key: &'a B,
        /// The string that it may store. `None`: it removes the key.
        value: Option<&'a B>,
        /// The value that the key must have.
        expected: Option<&'a B>,
        /// Whether the answer may contain the key's present value.
        returns_value: bool,
    },
    /// One collection, which it may replace or extend. The answer contains no value.
    Collection {
        /// The key.
        key: &'a B,
        /// Another key, which it removes.
        source: Option<&'a B>,
        /// When the key expires.
        ttl: Ttl,
        /// Whether the elements are the raw ones of a hash whose fields have TTLs.
        has_field_ttls: bool,
        /// The subkeys and values that it may store.
        elements: &'a [(B, B)],
    },
    /// All keys that begin with this prefix, which it removes. The answer contains no value.
    Prefix(&'a B),
    /// The keys and leases that its conditions and actions name.
    Txn(&'a Txn<B>),
    /// Keys that are known only once the leader has run this program.
    Program(&'a B),
    /// The keys that a program has changed.
    Effects(&'a Effects<B>),
}

impl<B> Op<B> {
    /// Describes the operation. Always inlined, so that a caller computes only the fields that it uses.
    #[doc(hidden)]
    #[inline(always)]
    pub fn describe(&self) -> Subject<'_, B> {
        match self {
            Op::Open => Subject::Session { opens: true },
            Op::Close => Subject::Session { opens: false },
            Op::Settle | Op::Release => Subject::Replies,
            // If a condition fails, the answer has the present value.
            Op::Put { key, value, if_absent, want_previous } => {
                Subject::Key { key, value: Some(value), expected: None, returns_value: *if_absent || *want_previous }
            }
            Op::Cas { key, expect, value, want_previous: _ } => {
                let expected = match expect {
                    Expect::Value(old) => Some(old),
                    Expect::Version(_) => None,
                };
                Subject::Key { key, value: Some(value), expected, returns_value: true }
            }
            Op::Del { key, want_previous } => {
                Subject::Key { key, value: None, expected: None, returns_value: *want_previous }
            }
            Op::Load(load) => Subject::Collection {
                key: &load.key,
                source: None,
                ttl: load.ttl,
                has_field_ttls: load.kind == EXPIRING_HASH,
                elements: &load.elements,
            },
            Op::LeaderLoad(load) => Subject::Collection {
                key: &load.key,
                source: load.source(),
                ttl: load.ttl,
                has_field_ttls: false,
                elements: &load.elements,
            },
            Op::DelPrefix { prefix } => Subject::Prefix(prefix),
            Op::Txn(txn) => Subject::Txn(txn),
            Op::Program(program) => Subject::Program(program),
            Op::Effects(effects) => Subject::Effects(effects),
        }
    }

    /// The operation's name in logs, scripts and summaries.
    pub fn name(&self) -> &'static str {
        match self {
            Op::Open => "open",
            Op::Close => "close",
            Op::Put { .. } => "put",
            Op::Del { .. } => "del",
            Op::DelPrefix { .. } => "del_prefix",
            Op::Cas { .. } => "cas",
            Op::Txn(_) => "txn",
            Op::Settle | Op::Release => "settle",
            Op::Program(_) => "program",
            Op::Effects(_) => "effects",
            Op::Load(_) | Op::LeaderLoad(_) => "load",
        }
    }

    /// Whether the operation may store new data. It is false for renewals, and for operations that help to free a full
    /// disk or quota. It is also false for a program, because the leader decides for each of its units when that runs.
    pub fn adds_data(&self) -> bool {
        match self.describe() {
            Subject::Key { value, .. } => value.is_some(),
            Subject::Collection { .. } => true,
            Subject::Txn(txn) => txn.adds_data(),
            Subject::Session { .. }
            | Subject::Replies
            | Subject::Prefix(_)
            | Subject::Program(_)
            | Subject::Effects(_) => false,
        }
    }

    /// The key of the operation, if it has one. For a transaction, this is the key of the first action in `then`.
    pub fn key(&self) -> Option<&B> {
        match self.describe() {
            Subject::Key { key, .. } | Subject::Collection { key, .. } => Some(key),
            Subject::Txn(txn) => txn.then.first().map(Action::key),
            Subject::Session { .. }
            | Subject::Replies
            | Subject::Prefix(_)
            | Subject::Program(_)
            | Subject::Effects(_) => None,
        }
    }

    /// Every key that the operation tests, reads or writes. A key may occur more than once. The keys of a program or
    /// a prefix are not included.
    pub fn keys(&self) -> impl Iterator<Item = &B> {
        let (single, txn) = match self {
            Op::Txn(txn) => (None, Some(txn)),
            _ => (self.key(), None),
        };

        let of_txn = txn.into_iter().flat_map(|txn| {
            // The condition or action of a lease names the lease's id in place of a key.
            let tested = txn.conditions.iter().filter(|condition| !matches!(condition.test, Test::Lease));
            let used = txn.actions().filter(|action| action.has_key()).map(Action::key);
            tested.map(|condition| &condition.key).chain(used)
        });
        single.into_iter().chain(of_txn)
    }
}
