//! What the actions of a transaction do to the map.
//!
//! The actions run against the store and the changes of the actions before them. The store itself changes only at the
//! end (`Store::commit_all`), after the client's record has reserved space for the answer.
//!
//! `unread-values-stay`: A transaction is refused whole if a `get` fails because its value is too large, and a later action
//! removes or overwrites that value. *Else* "get, then delete" would destroy a value that nobody has seen.

use super::lease_actions::LeaseDrafts;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::{Expiry, LeaseNumber, Lifetime};
use crate::kv::data::stored::Stored;
use crate::kv::store::Store;
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::SMALL_VALUE_BYTES_MAX;
use synod_proto::kv::command::{Refusal, VALUE_BYTES_MAX, Versioned};
use synod_proto::kv::decimal;
use synod_proto::kv::txn::TXN_BYTES_MAX;
use synod_proto::kv::txn::{ANSWER_BYTES_MAX, Action, ActionAnswer, ActionError, Condition, Test, Ttl, Txn, TxnAnswer};

/// Upper bound on the encoded size of an action's answer without the value of a `get`.
const ANSWER_HEAD_BYTES: usize = 64;

/// Actions whose keys are prefetched at once.
const PREFETCHED_ACTIONS: usize = 64;

/// The time at which an entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::kv) struct Clock {
    /// Log time.
    pub log_time: LogTime,
    /// The entry's stamp, which may be below log time.
    pub stamp: LogTime,
    /// Unix time in milliseconds, as the entry states it.
    pub unix_ms: u64,
    /// Whether an action may make a value large.
    pub takes_large_values: bool,
    /// Whether `unread-values-stay` applies.
    pub keeps_unread_values: bool,
}

/// The changes of a transaction.
#[derive(Debug, Default)]
pub(in crate::kv) struct Changes<'a> {
    /// The new value of each key, or `None` if it is removed. Only a revoke brings keys that no action names.
    pub(in crate::kv) keys: BTreeMap<Cow<'a, [u8]>, Option<NewValue<'a>>>,
    pub(in crate::kv) leases: LeaseDrafts<'a>,
    /// Bytes of the values that an action has set, and a later one has replaced or removed.
    pub(in crate::kv) replaced_bytes: usize,
}

/// A value that a transaction sets.
#[derive(Debug)]
pub(in crate::kv) struct NewValue<'a> {
    pub(in crate::kv) value: Cow<'a, [u8]>,
    /// The collection that the key keeps, in place of a value, when only its expiry changes.
    pub(in crate::kv) collection: Option<Collection>,
    pub(in crate::kv) expiry: Option<Expiry>,
    /// An earlier action removed the key, so it counts as created now, also if the store has it.
    pub(in crate::kv) is_new: bool,
}

/// A key as an action finds it.
struct Current<'r> {
    value: &'r [u8],
    collection: Option<&'r Collection>,
    expiry: Option<Expiry>,
}

/// A transaction that runs.
struct Run<'s, 'a> {
    store: &'s Store,
    clock: Clock,
    changes: Changes<'a>,
    /// The number of the present action.
    index: usize,
    /// Bytes that are left for values in the answer.
    bytes_left: usize,
    /// Whether all actions are `get`, so that the map keeps the values that they find.
    only_reads: bool,
    /// Bytes of large values that actions may still rebuild. A short transaction could otherwise copy gigabytes.
    rewritable_bytes: usize,
    /// The keys whose values a `get` could not return.
    unread: BTreeSet<&'a [u8]>,
}

impl Store {
    /// Decides a transaction: its answer and its changes. It is refused if it would read the value of a collection, or
    /// break `unread-values-stay`.
    pub(in crate::kv) fn decide_txn<'a, B: AsRef<[u8]>>(
        &self,
        txn: &'a Txn<B>,
        clock: Clock,
    ) -> Result<(TxnAnswer, Changes<'a>), Refusal> {
        self.decide_txn_without(txn, clock, None)
    }

    /// As [`Store::decide_txn`]. The keys and leases that are due at `absent_by` count as absent, although they are stored.
    /// Only a transaction that does not write can meet any.
    pub(in crate::kv) fn decide_txn_without<'a, B: AsRef<[u8]>>(
        &self,
        txn: &'a Txn<B>,
        clock: Clock,
        absent_by: Option<LogTime>,
    ) -> Result<(TxnAnswer, Changes<'a>), Refusal> {
        let mut held = true;
        for condition in &txn.conditions {
            held = held && self.holds(condition, absent_by)?;
        }
        let actions = if held { &txn.then } else { &txn.otherwise };
        let mut run = Run {
            store: self,
            clock,
            changes: Changes::default(),
            index: 0,
            bytes_left: ANSWER_BYTES_MAX - actions.len() * ANSWER_HEAD_BYTES,
            only_reads: actions.iter().all(|action| matches!(action, Action::Get { .. })),
            rewritable_bytes: if clock.takes_large_values { TXN_BYTES_MAX } else { 0 },
            unread: BTreeSet::new(),
        };
        if let Some(now) = absent_by {
            let keys = actions.iter().map(|action| action.key().as_ref());
            let due = keys.filter(|key| self.get(key).is_some_and(|stored| self.is_due(stored, now)));
            run.changes.keys.extend(due.map(|key| (Cow::Borrowed(key), None)));
        }
        let mut answers = Vec::with_capacity(actions.len());
        for together in actions.chunks(PREFETCHED_ACTIONS) {
            if together.len() > 1 {
                self.prefetch_keys(together.iter().map(|action| action.key().as_ref()));
            }
            for action in together {
                if self.collections() > 0 && run.reads_collection(action) {
                    return Err(Refusal::WrongType);
                }
                run.index = answers.len();
                let answer = run.action(action);
                match (action, &answer) {
                    (Action::Get { key }, Err(_)) if clock.keeps_unread_values => {
                        run.unread.insert(key.as_ref());
                    }
                    (_, Ok(_)) if !run.unread.is_empty() && run.has_destroyed_unread(action) => {
                        return Err(Refusal::TooLarge);
                    }
                    _ => {}
                }
                answers.push(answer.unwrap_or_else(ActionAnswer::Failed));
            }
        }
        Ok((TxnAnswer { held, answers }, run.changes))
    }

    fn holds<B: AsRef<[u8]>>(&self, condition: &Condition<B>, absent_by: Option<LogTime>) -> Result<bool, Refusal> {
        let key = condition.key.as_ref();
        let current = || self.get(key).filter(|stored| absent_by.is_none_or(|now| !self.is_due(stored, now)));
        let string = || match current() {
            Some(stored) if stored.collection().is_some() => Err(Refusal::WrongType),
            stored => Ok(stored.map(Stored::value)),
        };
        Ok(match &condition.test {
            Test::Absent => current().is_none(),
            Test::Exists => current().is_some(),
            Test::Value(value) => string()? == Some(value.as_ref()),
            Test::Version(version) => current().is_some_and(|current| current.version() == *version),
            Test::Number { comparison, value } => {
                whole_number(string()?.unwrap_or(b"0")).is_some_and(|number| comparison.holds(number, *value))
            }
            Test::Lease => {
                let lease = self.leases().find(key);
                lease.is_some_and(|lease| absent_by.is_none_or(|now| lease.head.deadline > now))
            }
        })
    }
}

impl<'a> Run<'_, 'a> {
    fn reads_collection<B: AsRef<[u8]>>(&self, action: &Action<B>) -> bool {
        let is_blind = matches!(action, Action::Put { .. } | Action::Del { .. } | Action::Expire { .. });
        !is_blind
            && action.lease().is_none()
            && self.current(action.key().as_ref()).is_some_and(|current| current.collection.is_some())
    }

    /// Whether `action`, which has just succeeded, has removed or overwritten a value that a `get` could not return.
    fn has_destroyed_unread<B: AsRef<[u8]>>(&self, action: &Action<B>) -> bool {
        let key = action.key().as_ref();
        match action {
            Action::Put { .. }
            | Action::PutWithLease { .. }
            | Action::Del { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. } => self.unread.contains(key),
            Action::SetRange { part, .. } => !part.as_ref().is_empty() && self.unread.contains(key),
            Action::Expire { .. } => self.unread.contains(key) && self.current(key).is_none(),
            Action::Revoke { .. } => self.unread.iter().any(|key| self.current(key).is_none()),
            Action::Get { .. }
            | Action::Append { .. }
            | Action::Attach { .. }
            | Action::Grant { .. }
            | Action::KeepAlive { .. } => false,
        }
    }

    fn action<B: AsRef<[u8]>>(&mut self, action: &'a Action<B>) -> Result<ActionAnswer, ActionError> {
        let key = action.key().as_ref();
        match action {
            Action::Get { .. } => self.get(key),
            Action::Put { value, ttl, .. } => {
                match self.expiry(key, *ttl) {
                    Ok(expiry) => self.set(key, Cow::Borrowed(value.as_ref()), None, expiry),
                    Err(Past) => self.remove(key),
                }
                Ok(ActionAnswer::Done)
            }
            Action::Del { .. } => Ok(match self.current(key) {
                Some(_) => {
                    self.remove(key);
                    ActionAnswer::Done
                }
                None => ActionAnswer::Absent,
            }),
            Action::Expire { ttl, .. } => self.expire(key, *ttl),
            Action::Add { by, .. } => self.add(key, *by),
            Action::AddDecimal { by, .. } => {
                let sum = decimal::add(self.value_or(key, b"0"), by.as_ref())?;
                let answer = ActionAnswer::Decimal(Bytes::copy_from_slice(sum.as_bytes()));
                self.rewrite(key, sum.into_bytes());
                Ok(answer)
            }
            Action::Append { suffix, .. } => {
                self.reserve(self.value_or(key, b"").len() + suffix.as_ref().len())?;
                Ok(self.rewrite(key, [self.value_or(key, b""), suffix.as_ref()].concat()))
            }
            Action::SetRange { offset, part, .. } => self.set_range(key, *offset as usize, part.as_ref()),
            Action::Grant { ttl_ms, .. } => {
                let granted = self.changes.leases.grant(self.store.leases(), key, *ttl_ms, self.clock.log_time);
                granted.map(|()| ActionAnswer::Done)
            }
            Action::KeepAlive { .. } => {
                let ttl_ms = self.changes.leases.keep_alive(self.store.leases(), key, self.clock.log_time)?;
                Ok(ActionAnswer::Number(ttl_ms.cast_signed()))
            }
            Action::Revoke { .. } => self.revoke(key),
            Action::PutWithLease { value, lease, .. } => {
                let expiry = self.attach(key, lease.as_ref())?;
                self.set(key, Cow::Borrowed(value.as_ref()), None, Some(expiry));
                Ok(ActionAnswer::Done)
            }
            Action::Attach { .. } if self.current(key).is_none() => Ok(ActionAnswer::Absent),
            Action::Attach { lease, .. } => {
                self.reserve(self.value_or(key, b"").len())?;
                let expiry = self.attach(key, lease.as_ref())?;
                self.set_expiry(key, Some(expiry));
                Ok(ActionAnswer::Done)
            }
        }
    }

    /// The expiry of `key` in a lease that has space for it.
    fn attach(&mut self, key: &'a [u8], lease: &'a [u8]) -> Result<Expiry, ActionError> {
        let before = self.lease_of(key);
        let lifetime = self.changes.leases.attach(self.store.leases(), lease, key, before)?;
        Ok(Expiry::of(lifetime, self.index))
    }

    fn revoke(&mut self, lease: &'a [u8]) -> Result<ActionAnswer, ActionError> {
        let leases = self.store.leases();
        let (number, attached) = self.changes.leases.revoke(leases, lease)?;
        let stored = leases.keys(number, b"").map(|key| Cow::Owned(key.to_vec()));
        let mut removed = 0;
        for key in stored.chain(attached.into_iter().map(Cow::Borrowed)) {
            if self.lease_of(&key) == Some(number) {
                self.changes.keys.insert(key, None);
                removed += 1;
            }
        }
        Ok(ActionAnswer::Number(removed))
    }

    fn lease_of(&self, key: &[u8]) -> Option<LeaseNumber> {
        self.current(key)?.expiry?.lifetime().lease()
    }

    fn get(&mut self, key: &[u8]) -> Result<ActionAnswer, ActionError> {
        let Some(current) = self.current(key) else {
            return Ok(ActionAnswer::Absent);
        };
        let now = self.clock.log_time.0;
        let deadline = |expiry: Expiry| self.changes.leases.deadline(self.store.leases(), expiry.lifetime());
        let ttl_ms = current.expiry.map(|expiry| deadline(expiry).0.saturating_sub(now));
        let bytes = current.value.len();
        let fits = if bytes > SMALL_VALUE_BYTES_MAX { self.only_reads } else { bytes <= self.bytes_left };
        if !fits {
            return Err(ActionError::TooLarge);
        }
        let value = self.versioned(key).ok_or(ActionError::TooLarge)?;
        self.bytes_left = self.bytes_left.checked_sub(value.value.len()).ok_or(ActionError::TooLarge)?;
        Ok(ActionAnswer::Found { value, ttl_ms })
    }

    /// The value of `key` with its revisions.
    fn versioned(&self, key: &[u8]) -> Option<Versioned> {
        let stored = self.store.get(key);
        let Some(changed) = self.changes.keys.get(key) else {
            return stored.map(Stored::to_kept);
        };
        let changed = changed.as_ref()?;
        let version = self.store.revision() + 1;
        let kept = stored.filter(|_| !changed.is_new);
        Some(Versioned {
            value: Bytes::copy_from_slice(&changed.value),
            created: kept.map_or(version, Stored::created),
            version,
        })
    }

    fn expire(&mut self, key: &'a [u8], ttl: Ttl) -> Result<ActionAnswer, ActionError> {
        if self.current(key).is_none() {
            return Ok(ActionAnswer::Absent);
        }
        match self.expiry(key, ttl) {
            Ok(expiry) => {
                self.reserve(self.value_or(key, b"").len())?;
                self.set_expiry(key, expiry);
            }
            Err(Past) => self.remove(key),
        }
        Ok(ActionAnswer::Done)
    }

    /// Changes only the expiry and the version of a key. It copies the value, which the caller has reserved.
    fn set_expiry(&mut self, key: &'a [u8], expiry: Option<Expiry>) {
        if let Some(current) = self.current(key) {
            let (value, collection) = (current.value.to_vec(), current.collection.cloned());
            self.set(key, Cow::Owned(value), collection, expiry);
        }
    }

    fn add(&mut self, key: &'a [u8], by: i64) -> Result<ActionAnswer, ActionError> {
        let number = whole_number(self.value_or(key, b"0")).ok_or(ActionError::NotANumber)?;
        let sum = number.checked_add(by).ok_or(ActionError::Overflow)?;
        self.rewrite(key, sum.to_string().into_bytes());
        Ok(ActionAnswer::Number(sum))
    }

    fn set_range(&mut self, key: &'a [u8], offset: usize, part: &[u8]) -> Result<ActionAnswer, ActionError> {
        let before = self.value_or(key, b"");
        if part.is_empty() {
            return Ok(ActionAnswer::Length(before.len() as u64));
        }
        let end = offset + part.len();
        self.reserve(end.max(before.len()))?;
        let mut value = self.value_or(key, b"").to_vec();
        value.resize(value.len().max(end), 0);
        value[offset..end].copy_from_slice(part);
        Ok(self.rewrite(key, value))
    }

    /// Checks that a value of this length may be built.
    fn reserve(&mut self, bytes: usize) -> Result<(), ActionError> {
        if bytes > SMALL_VALUE_BYTES_MAX {
            let left = self.rewritable_bytes.checked_sub(bytes).filter(|_| bytes <= VALUE_BYTES_MAX);
            self.rewritable_bytes = left.ok_or(ActionError::TooLarge)?;
        }
        Ok(())
    }

    /// Sets the value of a key that may exist, whose time to live stays. Answers with the new length.
    fn rewrite(&mut self, key: &'a [u8], value: Vec<u8>) -> ActionAnswer {
        let length = value.len() as u64;
        self.set(key, Cow::Owned(value), None, self.kept(key));
        ActionAnswer::Length(length)
    }

    /// The key as the actions so far have left it.
    fn current(&self, key: &[u8]) -> Option<Current<'_>> {
        match self.changes.keys.get(key) {
            Some(changed) => changed.as_ref().map(|new| Current {
                value: &new.value,
                collection: new.collection.as_ref(),
                expiry: new.expiry,
            }),
            None => self.store.get(key).map(|stored| Current {
                value: stored.value(),
                collection: stored.collection(),
                expiry: stored.expiry(),
            }),
        }
    }

    fn value_or<'r>(&'r self, key: &[u8], otherwise: &'r [u8]) -> &'r [u8] {
        self.current(key).map_or(otherwise, |current| current.value)
    }

    fn set(&mut self, key: &'a [u8], value: Cow<'a, [u8]>, collection: Option<Collection>, expiry: Option<Expiry>) {
        let new = |is_new| Some(NewValue { value, collection, expiry, is_new });
        match self.changes.keys.entry(Cow::Borrowed(key)) {
            Entry::Vacant(unchanged) => {
                unchanged.insert(new(false));
            }
            Entry::Occupied(mut changed) => {
                let is_new = changed.get().as_ref().is_none_or(|before| before.is_new);
                self.changes.replaced_bytes += changed.insert(new(is_new)).map_or(0, |old| old.value.len());
            }
        }
    }

    fn remove(&mut self, key: &'a [u8]) {
        let old = self.changes.keys.insert(Cow::Borrowed(key), None).flatten();
        self.changes.replaced_bytes += old.map_or(0, |old| old.value.len());
    }

    /// When a key expires that this action changes.
    fn expiry(&self, key: &[u8], ttl: Ttl) -> Result<Option<Expiry>, Past> {
        let kept = matches!(ttl, Ttl::Keep).then(|| self.kept(key)).flatten();
        let lifetime = self.clock.lifetime(ttl, kept.map(Expiry::lifetime))?;
        Ok(lifetime.map(|lifetime| Expiry::of(lifetime, self.index)))
    }

    /// The present expiry of the key, with the number of this action (`expire-in-order`).
    fn kept(&self, key: &[u8]) -> Option<Expiry> {
        let before = self.current(key)?.expiry?;
        Some(Expiry::of(before.lifetime(), self.index))
    }
}

/// The key would expire in the past, so it is removed.
pub(in crate::kv) struct Past;

impl Clock {
    /// When a key with this TTL expires. `kept`: when it did so far.
    pub(in crate::kv) fn lifetime(self, ttl: Ttl, kept: Option<Lifetime>) -> Result<Option<Lifetime>, Past> {
        let after = |ms: u64| Some(Lifetime::Until(LogTime(self.log_time.0.saturating_add(ms))));
        match ttl {
            Ttl::Never => Ok(None),
            Ttl::Keep => Ok(kept),
            Ttl::After(ms) => Ok(after(ms)),
            Ttl::At(unix_ms) if unix_ms <= self.unix_ms => Err(Past),
            Ttl::At(unix_ms) => Ok(after(unix_ms - self.unix_ms)),
        }
    }
}

/// A number as this store writes it: without a plus, spaces or leading zeros.
fn whole_number(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let number: i64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::{ClientLog, UNIX_MS, put, versioned};
    use crate::kv::{Expect, Op};
    use synod_proto::kv::command::Answer;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn set(key: &str, value: &str, ttl: Ttl) -> Action {
        Action::Put { key: bytes(key), value: bytes(value), ttl }
    }

    fn get(key: &str) -> Action {
        Action::Get { key: bytes(key) }
    }

    fn del(key: &str) -> Action {
        Action::Del { key: bytes(key) }
    }

    fn expire(key: &str, ttl: Ttl) -> Action {
        Action::Expire { key: bytes(key), ttl }
    }

    fn add(key: &str, by: i64) -> Action {
        Action::Add { key: bytes(key), by }
    }

    fn append(key: &str, suffix: &str) -> Action {
        Action::Append { key: bytes(key), suffix: bytes(suffix) }
    }

    fn set_range(key: &str, offset: u32, part: &str) -> Action {
        Action::SetRange { key: bytes(key), offset, part: bytes(part) }
    }

    fn add_decimal(key: &str, by: &str) -> Action {
        Action::AddDecimal { key: bytes(key), by: bytes(by) }
    }

    fn found(value: &str, created: u64, version: u64, ttl_ms: Option<u64>) -> ActionAnswer {
        let value = versioned(value, created, version);
        ActionAnswer::Found { value, ttl_ms }
    }

    impl ClientLog {
        /// Runs these actions without a condition.
        fn run(&mut self, actions: Vec<Action>) -> Vec<ActionAnswer> {
            self.txn(vec![], actions, vec![]).1
        }

        fn txn(
            &mut self,
            conditions: Vec<Condition>,
            then: Vec<Action>,
            otherwise: Vec<Action>,
        ) -> (bool, Vec<ActionAnswer>) {
            let done = self.write(Op::Txn(Box::new(Txn { conditions, then, otherwise })));
            match done.answer {
                Answer::Txn(answer) => (answer.held, answer.answers),
                other => panic!("{other:?}"),
            }
        }

        fn value(&self, key: &str) -> Option<String> {
            let found = self.state.get(key.as_bytes())?;
            Some(String::from_utf8_lossy(&found.value).into_owned())
        }
    }

    #[test]
    fn actions_run_in_order_with_one_revision_and_see_each_other() {
        let mut log = ClientLog::new();
        log.write(put("old", "1"));
        let answers = log.run(vec![
            get("new"),
            set("new", "a", Ttl::Never),
            get("new"),
            append("new", "b"),
            add("old", 41),
            get("old"),
            del("new"),
            del("new"),
            get("new"),
            set("new", "c", Ttl::Never),
        ]);
        let (done, absent) = (ActionAnswer::Done, ActionAnswer::Absent);
        let expected = [
            absent.clone(),
            done.clone(),
            found("a", 2, 2, None),
            ActionAnswer::Length(2),
            ActionAnswer::Number(42),
            found("42", 1, 2, None),
            done.clone(),
            absent.clone(),
            absent,
            done,
        ];
        assert_eq!(answers, expected);
        assert_eq!(log.state.revision(), 2);
        assert_eq!(log.state.get(b"new"), Some(versioned("c", 2, 2)));
        assert_eq!(log.state.get(b"old"), Some(versioned("42", 1, 2)));
        log.run(vec![get("old"), del("nothing")]);
        assert_eq!(log.state.revision(), 2, "nothing changed");
    }

    #[test]
    fn the_other_list_runs_if_one_condition_does_not_hold() {
        let mut log = ClientLog::new();
        log.write(put("k", "v"));
        let condition = |key: &str, test| Condition { key: bytes(key), test };
        let table = [
            (vec![], true),
            (vec![condition("k", Test::Exists), condition("x", Test::Absent)], true),
            (vec![condition("k", Test::Exists), condition("x", Test::Exists)], false),
            (vec![condition("k", Test::Absent)], false),
            (vec![condition("k", Test::Value(bytes("v")))], true),
            (vec![condition("k", Test::Value(bytes("w")))], false),
            (vec![condition("x", Test::Value(bytes("")))], false),
            (vec![condition("k", Test::Version(1))], true),
            (vec![condition("k", Test::Version(2))], false),
            (vec![condition("x", Test::Version(0))], false),
        ];
        for (conditions, held) in table {
            let answer = log.txn(conditions.clone(), vec![get("x")], vec![get("k")]);
            let expected = if held { ActionAnswer::Absent } else { found("v", 1, 1, None) };
            assert_eq!(answer, (held, vec![expected]), "{conditions:?}");
        }
    }

    #[test]
    fn an_action_that_fails_undoes_nothing() {
        let mut log = ClientLog::new();
        log.run(vec![
            set("word", "abc", Ttl::Never),
            set("padded", "007", Ttl::Never),
            set("most", &i64::MAX.to_string(), Ttl::Never),
        ]);
        let failed = ActionAnswer::Failed;
        let answers = log.run(vec![
            add("word", 1),
            add("padded", 1),
            add("most", 1),
            add_decimal("word", "1"),
            add_decimal("most", "x"),
            set_range("word", SMALL_VALUE_BYTES_MAX as u32, "d"),
            add("new", -2),
            add_decimal("new", "0.5"),
        ]);
        let expected = [
            failed(ActionError::NotANumber),
            failed(ActionError::NotANumber),
            failed(ActionError::Overflow),
            failed(ActionError::NotADecimal),
            failed(ActionError::NotADecimal),
            failed(ActionError::TooLarge),
            ActionAnswer::Number(-2),
            ActionAnswer::Decimal(bytes("-1.5")),
        ];
        assert_eq!(answers, expected);
        assert_eq!(log.value("word").as_deref(), Some("abc"));
        assert_eq!(log.value("new").as_deref(), Some("-1.5"));
    }

    #[test]
    fn a_part_of_a_value_is_overwritten_and_a_gap_filled_with_zeros() {
        let mut log = ClientLog::new();
        let answers = log.run(vec![
            set_range("k", 0, ""),
            set_range("k", 2, "cd"),
            set_range("k", 1, "b"),
            set_range("k", 3, "DE"),
        ]);
        assert_eq!(answers, [0, 4, 4, 5].map(ActionAnswer::Length));
        assert_eq!(log.value("k").as_deref(), Some("\0bcDE"));
    }

    #[test]
    fn an_answer_has_a_bound_and_a_value_beyond_it_is_left_out() {
        let mut log = ClientLog::new();
        let large = "v".repeat(SMALL_VALUE_BYTES_MAX - 1_000);
        log.write(put("a", &large));
        let answers = log.run(vec![get("a"), get("a"), get("a"), get("none")]);
        let is_found = |answer: &ActionAnswer| matches!(answer, ActionAnswer::Found { .. });
        assert!(is_found(&answers[0]));
        let sizes: usize = answers.iter().filter_map(ActionAnswer::carried).map(|value| value.value.len()).sum();
        assert!(sizes <= ANSWER_BYTES_MAX);
        assert_eq!(answers[2..], [ActionAnswer::Failed(ActionError::TooLarge), ActionAnswer::Absent]);
    }

    #[test]
    fn each_write_says_what_becomes_of_the_time_to_live() {
        // write, remaining time to live of `k`, which had 1000 ms
        let cas =
            Op::Cas { key: bytes("k"), expect: Expect::Value(bytes("1")), value: bytes("2"), want_previous: false };
        let one = |action| Op::Txn(Box::new(Txn::of(action)));
        let table = [
            (put("k", "2"), None),
            (cas, None),
            (one(set("k", "2", Ttl::Never)), None),
            (one(set("k", "2", Ttl::Keep)), Some(900)),
            (one(set("k", "2", Ttl::After(50))), Some(50)),
            (one(set("k", "2", Ttl::At(UNIX_MS + 70))), Some(70)),
            (one(add("k", 1)), Some(900)),
            (one(add_decimal("k", "1")), Some(900)),
            (one(append("k", "1")), Some(900)),
            (one(set_range("k", 0, "1")), Some(900)),
            (one(expire("k", Ttl::After(30))), Some(30)),
            (one(expire("k", Ttl::Never)), None),
        ];
        for (op, ttl_ms) in table {
            let mut log = ClientLog::new();
            log.run(vec![set("k", "1", Ttl::After(1_000))]);
            log.now.0 += 100;
            log.write(op.clone());
            let stored = log.state.store().get(b"k").expect("it is there");
            assert_eq!(log.state.ttl_ms(stored, log.now), ttl_ms, "{op:?}");
            assert_eq!((stored.created(), stored.version()), (1, 2), "{op:?}");
            assert_eq!(log.state.expiring_keys(), usize::from(ttl_ms.is_some()), "{op:?}");
        }
    }

    #[test]
    fn a_key_that_would_expire_in_the_past_is_removed() {
        for action in [expire("k", Ttl::At(UNIX_MS)), set("k", "2", Ttl::At(1))] {
            let mut log = ClientLog::new();
            log.write(put("k", "1"));
            assert_eq!(log.run(vec![action, get("k")]), [ActionAnswer::Done, ActionAnswer::Absent]);
            assert_eq!((log.state.keys(), log.state.revision()), (0, 2));
        }
        let mut log = ClientLog::new();
        assert_eq!(log.run(vec![expire("none", Ttl::After(5))]), [ActionAnswer::Absent]);
    }

    #[test]
    fn keys_expire_by_log_time_each_with_a_revision() {
        let mut log = ClientLog::new();
        log.run(vec![
            set("b", "1", Ttl::After(100)),
            set("a", "1", Ttl::After(100)),
            set("c", "1", Ttl::After(101)),
            set("d", "1", Ttl::Never),
        ]);
        log.now.0 += 99;
        log.entry(&[]);
        assert_eq!((log.state.keys(), log.state.next_expiry()), (4, Some(LogTime(1_100))));
        log.now.0 += 1;
        log.entry(&[]);
        assert_eq!((log.state.keys(), log.state.revision()), (2, 3));
        log.now.0 += 1_000;
        log.write(put("c", "2"));
        assert_eq!(log.state.get(b"c"), Some(versioned("2", 5, 5)), "it was removed before the write");
        assert_eq!((log.state.keys(), log.state.expiring_keys(), log.state.next_expiry()), (2, 0, None));
    }

    #[test]
    fn one_entry_removes_a_bounded_number_of_keys() {
        let mut log = ClientLog::new();
        for hundred in 0..12 {
            let actions = (0..100).map(|one| set(&format!("{hundred}-{one}"), "v", Ttl::After(10)));
            log.run(actions.collect());
        }
        log.now.0 += 10;
        let left = [(); 4].map(|()| {
            log.entry(&[]);
            log.state.keys()
        });
        assert_eq!(left, [700, 200, 0, 0]);
        assert_eq!(log.state.expired_keys(), 1_200);
    }
}
