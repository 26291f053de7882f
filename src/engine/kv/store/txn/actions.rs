//! What the actions of a transaction do to the map.
//!
//! The actions run against the store and the changes of the actions before them. The store itself changes only at the
//! end (`Store::commit_all`), after the client's record has reserved space for the answer.
//!
//! `transactions-are-whole`: If an action fails, the transaction changes nothing, unless its branch [`tolerates_failures`].
//! *Else* a transfer could lose money, or a worker commit after its lease has ended. Old entries replay as they ran: version 8
//! rolls back only for a write of a key, and earlier ones never do.
//!
//! `unread-values-stay`: A transaction is refused whole if a `get` fails because its value is too large, and a later action
//! removes or overwrites that value. *Else* "get, then delete" would destroy a value that no client has seen.

use super::changes::{Changes, NewContent, NewValue};
use super::conditions::whole_number;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::{Expiry, LeaseNumber};
use crate::kv::data::paged::{LARGE_STRING_BYTES_MIN, PagedString};
use crate::kv::data::stored::Stored;
use crate::kv::data::string_ref::StringRef;
use crate::kv::store::Store;
use crate::kv::store::clock::{Clock, Past};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::{Refusal, SMALL_VALUE_BYTES_MAX, VALUE_BYTES_MAX, Versioned};
use synod_proto::kv::txn::{
    ANSWER_BYTES_MAX, Action, ActionAnswer, ActionError, TXN_BYTES_MAX, Ttl, tolerates_failures,
};
use synod_proto::kv::{decimal, lock};

/// Upper bound on the encoded size of an action's answer without the value of a `get`.
const ANSWER_HEAD_BYTES: usize = 64;

/// Actions whose keys are prefetched at once.
const PREFETCHED_ACTIONS: usize = 64;

/// A key as an action finds it.
struct Current<'r> {
    value: StringRef<'r>,
    collection: Option<&'r Collection>,
    expiry: Option<Expiry>,
}

/// A transaction that runs.
struct Run<'s, 'a> {
    store: &'s Store,
    clock: Clock,
    changes: Changes<'a>,
    /// The number of the current action.
    index: usize,
    /// Bytes that are left for values in the answer.
    bytes_left: usize,
    /// Whether all actions are `get`. Only then may one return a large value, because the map still holds it
    /// afterwards.
    only_reads: bool,
    /// Bytes of large values that actions may still rebuild. A short transaction could otherwise copy gigabytes. An edit
    /// counts its whole string even if that is paged, because no answer may depend on the form (`digest-ignores-form`).
    rewritable_bytes: usize,
    /// The keys whose values a `get` could not return.
    unread: BTreeSet<&'a [u8]>,
}

/// Runs `actions` in order, and returns their answers and changes. `absent_by`: see [`Store::decide_txn`].
pub(super) fn run<'a, B: AsRef<[u8]>>(
    store: &Store,
    actions: &'a [Action<B>],
    clock: Clock,
    absent_by: Option<LogTime>,
) -> Result<(Vec<ActionAnswer>, Changes<'a>), Refusal> {
    let mut run = Run {
        store,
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
        let due = keys.filter(|key| store.get(key).is_some_and(|stored| store.is_due(stored, now)));
        // A key that is due but still stored must look absent, so it is entered as already removed.
        run.changes.keys.extend(due.map(|key| (Cow::Borrowed(key), None)));
    }

    let mut answers = Vec::with_capacity(actions.len());
    for chunk in actions.chunks(PREFETCHED_ACTIONS) {
        if chunk.len() > 1 {
            store.prefetch_keys(chunk.iter().map(|action| action.key().as_ref()));
        }
        for action in chunk {
            if store.collections() > 0 && run.reads_collection(action) {
                return Err(Refusal::WrongType);
            }

            run.index = answers.len();
            let answer = run.action(action);
            if let Err(error) = answer
                && clock.has_whole_txns
                && action.writes_key()
            {
                let (index, error) = run.fatal_failure(actions, &answers).unwrap_or((run.index, error));
                return Ok(run.roll_back(actions.len(), index, error));
            }

            // A transaction must not destroy a value that one of its `get`s could not return.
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

    if let Some((index, error)) = run.fatal_failure(actions, &answers) {
        return Ok(run.roll_back(actions.len(), index, error));
    }
    Ok((answers, run.changes))
}

impl<'a> Run<'_, 'a> {
    /// The place and error of the first failure among `answers`, if the transaction must be rolled back for it. Reads alone
    /// have nothing to roll back, and a transaction of them gets the same answers without an entry.
    #[inline]
    fn fatal_failure<B: AsRef<[u8]>>(
        &self,
        actions: &[Action<B>],
        answers: &[ActionAnswer],
    ) -> Option<(usize, ActionError)> {
        let first = answers.iter().enumerate().find_map(|(index, answer)| Some((index, answer.own_error()?)))?;
        let is_fatal = self.clock.has_strict_txns && !self.only_reads && !tolerates_failures(actions);
        is_fatal.then_some(first)
    }

    /// The answers of `count` actions, of which the one at `index` has failed with `error`, and no changes.
    #[cold]
    fn roll_back(self, count: usize, index: usize, error: ActionError) -> (Vec<ActionAnswer>, Changes<'a>) {
        let mut answers = vec![ActionAnswer::Failed(ActionError::RolledBack); count];
        answers[index] = ActionAnswer::Failed(error);
        (answers, self.changes.discard(self.store))
    }

    fn reads_collection<B: AsRef<[u8]>>(&self, action: &Action<B>) -> bool {
        let reads_value = match action {
            Action::Get { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. }
            | Action::Append { .. }
            | Action::SetRange { .. } => true,
            Action::Put { .. }
            | Action::Del { .. }
            | Action::Expire { .. }
            | Action::Grant { .. }
            | Action::KeepAlive { .. }
            | Action::Revoke { .. }
            | Action::PutWithLease { .. }
            | Action::Attach { .. } => false,
        };
        reads_value && self.current(action.key().as_ref()).is_some_and(|current| current.collection.is_some())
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
                    Ok(expiry) => self.set(key, NewContent::String(Cow::Borrowed(value.as_ref())), expiry),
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
                let sum = decimal::add(self.number_text(key), by.as_ref())?;
                let answer = ActionAnswer::Decimal(Bytes::copy_from_slice(sum.as_bytes()));
                self.rewrite(key, sum.into_bytes());
                Ok(answer)
            }
            Action::Append { suffix, .. } => self.write(key, self.string(key).len(), suffix.as_ref()),
            Action::SetRange { offset, part, .. } => self.set_range(key, *offset as usize, part.as_ref()),
            Action::Grant { ttl_ms, .. } => {
                self.changes.leases.grant(self.store.leases(), key, *ttl_ms, self.clock.log_time)?;
                Ok(ActionAnswer::Done)
            }
            Action::KeepAlive { .. } => {
                let ttl_ms = self.changes.leases.keep_alive(self.store.leases(), key, self.clock.log_time)?;
                Ok(ActionAnswer::Number(ttl_ms.cast_signed()))
            }
            Action::Revoke { .. } => self.revoke(key),
            Action::PutWithLease { value, lease, .. } => {
                let expiry = self.attach(key, lease.as_ref())?;
                self.set(key, NewContent::String(Cow::Borrowed(value.as_ref())), Some(expiry));
                Ok(ActionAnswer::Done)
            }
            Action::Attach { .. } if self.current(key).is_none() => Ok(ActionAnswer::Absent),
            Action::Attach { lease, .. } => {
                self.reserve(self.string(key).len())?;
                let expiry = self.attach(key, lease.as_ref())?;
                self.set_expiry(key, Some(expiry));
                Ok(ActionAnswer::Done)
            }
        }
    }

    /// Attaches `key` to `lease`, and returns the key's new expiry. Fails if the lease is missing or full.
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
        // A large value is returned only if all actions are `get`, because the map then still holds it afterwards.
        let fits = if bytes > SMALL_VALUE_BYTES_MAX {
            self.only_reads
        } else {
            bytes <= self.bytes_left
        };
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
        let kept = if changed.is_new { None } else { stored };
        Some(Versioned {
            value: changed.content.string().to_bytes(),
            created: kept.map_or(version, Stored::created),
            version,
        })
    }

    fn expire(&mut self, key: &'a [u8], ttl: Ttl) -> Result<ActionAnswer, ActionError> {
        if self.current(key).is_none() {
            return Ok(ActionAnswer::Absent);
        }
        match self.expiry(key, ttl) {
            Ok(_) if self.detaches_lock(key, ttl) => return Err(ActionError::HeldLock),
            Ok(expiry) => {
                self.reserve(self.string(key).len())?;
                self.set_expiry(key, expiry);
            }
            Err(Past) => self.remove(key),
        }
        Ok(ActionAnswer::Done)
    }

    /// Whether `ttl` would detach a held lock from its lease. Entries from before version 8 did that when they ran.
    fn detaches_lock(&self, key: &[u8], ttl: Ttl) -> bool {
        self.clock.has_whole_txns && ttl != Ttl::Keep && lock::keeps_its_lease(key) && self.lease_of(key).is_some()
    }

    /// Changes only the expiry and the version of a key. This may copy or hash the value, so the caller must first call
    /// [`Run::reserve`].
    fn set_expiry(&mut self, key: &'a [u8], expiry: Option<Expiry>) {
        let Some(current) = self.current(key) else { return };
        let content = match current.collection {
            Some(collection) => NewContent::Collection(collection.clone()),
            None if current.value.len() >= LARGE_STRING_BYTES_MIN => NewContent::Paged(self.to_paged(key)),
            None => NewContent::String(Cow::Owned(current.value.contiguous().into_owned())),
        };
        self.set(key, content, expiry);
    }

    fn add(&mut self, key: &'a [u8], by: i64) -> Result<ActionAnswer, ActionError> {
        let number = whole_number(self.number_text(key)).ok_or(ActionError::NotANumber)?;
        let sum = number.checked_add(by).ok_or(ActionError::Overflow)?;
        self.rewrite(key, sum.to_string().into_bytes());
        Ok(ActionAnswer::Number(sum))
    }

    fn set_range(&mut self, key: &'a [u8], offset: usize, part: &[u8]) -> Result<ActionAnswer, ActionError> {
        if part.is_empty() {
            return Ok(ActionAnswer::Length(self.string(key).len() as u64));
        }
        self.write(key, offset, part)
    }

    /// Writes `part` at `offset` of a string, which grows as needed. Answers with the new length.
    fn write(&mut self, key: &'a [u8], offset: usize, part: &[u8]) -> Result<ActionAnswer, ActionError> {
        let end = offset + part.len();
        let length = end.max(self.string(key).len());
        self.reserve(length)?;

        if length >= LARGE_STRING_BYTES_MIN {
            let mut string = self.to_paged(key);
            string.write(offset, part);
            self.set(key, NewContent::Paged(string), self.kept(key));
        } else {
            let mut value = Vec::with_capacity(length);
            value.extend_from_slice(&self.string(key).contiguous());
            value.resize(length, 0);
            value[offset..end].copy_from_slice(part);
            self.rewrite(key, value);
        }
        Ok(ActionAnswer::Length(length as u64))
    }

    /// The string of `key` in the form that is cheap to edit. It shares the memory of a stored one.
    fn to_paged(&self, key: &[u8]) -> PagedString {
        let stored = self.store.get(key).and_then(Stored::shared_value);
        match (self.string(key), stored) {
            (StringRef::Paged(string), _) => string.clone(),
            (StringRef::Flat(_), Some(stored)) if !self.changes.keys.contains_key(key) => {
                PagedString::new(stored.clone())
            }
            (flat, _) => PagedString::new(flat.to_bytes()),
        }
    }

    /// Checks that a value of this length may be built.
    fn reserve(&mut self, bytes: usize) -> Result<(), ActionError> {
        if bytes <= SMALL_VALUE_BYTES_MAX {
            return Ok(());
        }
        if bytes > VALUE_BYTES_MAX || bytes > self.rewritable_bytes {
            return Err(ActionError::TooLarge);
        }
        self.rewritable_bytes -= bytes;
        Ok(())
    }

    /// Sets the value of a key that may exist, whose time to live stays.
    fn rewrite(&mut self, key: &'a [u8], value: Vec<u8>) {
        self.set(key, NewContent::String(Cow::Owned(value)), self.kept(key));
    }

    /// The key as the actions so far have left it.
    fn current(&self, key: &[u8]) -> Option<Current<'_>> {
        match self.changes.keys.get(key) {
            Some(changed) => changed.as_ref().map(|new| Current {
                value: new.content.string(),
                collection: new.content.collection(),
                expiry: new.expiry,
            }),
            None => self.store.get(key).map(|stored| Current {
                value: stored.string(),
                collection: stored.collection(),
                expiry: stored.expiry(),
            }),
        }
    }

    /// The string of `key`, which is empty if the key is absent.
    fn string(&self, key: &[u8]) -> StringRef<'_> {
        self.current(key).map(|current| current.value).unwrap_or_default()
    }

    /// The text that an addition parses. An absent key counts as 0.
    fn number_text(&self, key: &[u8]) -> &[u8] {
        self.current(key).map_or(b"0", |current| current.value.number_text())
    }

    fn set(&mut self, key: &'a [u8], content: NewContent<'a>, expiry: Option<Expiry>) {
        let is_paged = matches!(content, NewContent::Paged(_));
        let new = |is_new| Some(NewValue { content, expiry, is_new });
        match self.changes.keys.entry(Cow::Borrowed(key)) {
            Entry::Vacant(unchanged) => {
                unchanged.insert(new(false));
            }
            Entry::Occupied(mut changed) => {
                let is_new = changed.get().as_ref().is_none_or(|before| before.is_new);
                let old = changed.insert(new(is_new));
                // The next version of a paged string goes on with its pages, which count when it is stored.
                if !is_paged {
                    self.changes.replaced_bytes += old.map_or(0, |old| old.content.string().len());
                }
            }
        }
    }

    fn remove(&mut self, key: &'a [u8]) {
        let old = self.changes.keys.insert(Cow::Borrowed(key), None).flatten();
        self.changes.replaced_bytes += old.map_or(0, |old| old.content.string().len());
    }

    /// The expiry that `key` gets if this action sets `ttl`.
    fn expiry(&self, key: &[u8], ttl: Ttl) -> Result<Option<Expiry>, Past> {
        let kept = matches!(ttl, Ttl::Keep).then(|| self.kept(key)).flatten();
        let lifetime = self.clock.lifetime(ttl, kept.map(Expiry::lifetime))?;
        Ok(lifetime.map(|lifetime| Expiry::of(lifetime, self.index)))
    }

    /// The current expiry of the key, with the number of this action (`expire-in-order`).
    fn kept(&self, key: &[u8]) -> Option<Expiry> {
        let before = self.current(key)?.expiry?;
        Some(Expiry::of(before.lifetime(), self.index))
    }
}
