//! The model that a replay compares answers with: what one key holds, and what each action does to it.

use super::leases::Leases;
use super::steps::{Shown, Step};
use bytes::Bytes;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::decimal;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Condition, Test, Ttl, lock};

/// How much earlier than its TTL a key may expire before version 3 of the protocol, when nodes restart or the leader
/// changes.
const EARLY_NANOS_BEFORE_VERSION_3: u64 = 10_000_000_000;
/// Log time is counted in whole milliseconds.
const ROUNDING_NANOS: u64 = 1_000_000;
/// The clocks of nodes may run faster than that of the history by one part in this number.
const CLOCK_RATE: u64 = 10;

/// A present key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) value: Bytes,
    /// `None`: an operation with an unknown outcome wrote it, so nobody knows at which revision.
    pub(super) version: Option<u64>,
    pub(super) expiry: Option<Expiry>,
    /// The lease with which it ends. Such a key has no `expiry`.
    pub(super) lease: Option<Bytes>,
}

/// When a key may expire, as far as a history shows it. How long it stays after that depends on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    /// The key does not expire before this time of the history.
    pub(super) from: u64,
    /// The time to live that was set, if it was a duration.
    ttl_ms: Option<u64>,
}

/// What a key holds.
pub(super) type Content = Option<Cell>;

/// The operation that runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment<'a> {
    /// The revision that it takes if it changes anything; `None`: unknown.
    pub(super) revision: Option<u64>,
    /// When it was called.
    pub(super) call: u64,
    /// Whether version 3 of the protocol was in force by then.
    pub(super) has_exact_ttls: bool,
    /// Whether version 8 was.
    pub(super) has_whole_txns: bool,
    /// The revisions of all operations that were done, ascending.
    pub(super) claimed: &'a [u64],
    pub(super) leases: &'a Leases,
}

impl Moment<'_> {
    /// Runs the steps of one key. Returns what the key may hold afterwards: nothing if the steps contradict `before`.
    pub(super) fn run(&self, steps: &[&Step], before: &Content) -> Vec<Content> {
        let mut possible = vec![before.clone()];
        for step in steps {
            possible = possible.into_iter().flat_map(|content| self.step(step, content)).collect();
        }
        possible
    }

    /// What the key may hold after one step. The result is empty if the step contradicts `before`.
    fn step(&self, step: &Step, before: Content) -> Vec<Content> {
        match step {
            Step::Tested { condition, held } => match holds(condition, &before) {
                Some(holds) if holds != *held => Vec::new(),
                _ => vec![before],
            },
            Step::Saw { shown, .. } => Vec::from_iter(self.shows(before, shown.as_ref())),
            Step::Unchanged { after, .. } => {
                let version = before.as_ref().and_then(|cell| cell.version);
                if version.is_some_and(|version| version > *after) {
                    return Vec::new();
                }
                vec![before]
            }
            Step::Revoked { lease, .. } if lease_of(&before) == Some(lease) => vec![before, None],
            Step::Revoked { .. } => vec![before],
            Step::RolledBack { steps, .. } => {
                let possible = Moment { has_whole_txns: true, ..*self }.run(&Vec::from_iter(steps), &before);
                if possible.is_empty() { Vec::new() } else { vec![before] }
            }
            // Without an answer, it is unknown whether the action found its lease.
            Step::Ran { action, answer: None } if action.lease().is_some() => {
                let lease = action.lease().and_then(|lease| self.leases.get(lease));
                let may_exist = lease.is_some_and(|lease| !lease.is_gone());
                let attached = may_exist.then(|| self.act(action, before.clone()).0);
                attached.into_iter().flatten().chain([before]).collect()
            }
            // The history may not know yet that version 8 is in force, so the answer says whether the lock was protected.
            Step::Ran { action, answer: Some(ActionAnswer::Failed(ActionError::HeldLock)) } => {
                let is_held_lock = lock::keeps_its_lease(action.key()) && lease_of(&before).is_some();
                if is_held_lock && matches!(action, Action::Expire { .. }) {
                    vec![before]
                } else {
                    Vec::new()
                }
            }
            Step::Ran { action, answer } => {
                let (contents, expected) = self.act(action, before);
                let is_right = match answer {
                    // The model does not track the space left in the answer, so a `Get` may always fail.
                    Some(ActionAnswer::Failed(_)) if matches!(action, Action::Get { .. }) => true,
                    Some(answer) => *answer == expected,
                    // A transaction whose write fails has done nothing, so none of its steps has run.
                    None => !(self.has_whole_txns && matches!(expected, ActionAnswer::Failed(_))),
                };
                if is_right { contents } else { Vec::new() }
            }
        }
    }

    /// Compares a key with what an answer shows of it (`None`: that it is absent). Returns the key's content, whose
    /// version may now be known, or `None` if the two contradict each other.
    fn shows(&self, before: Content, shown: Option<&Shown>) -> Option<Content> {
        let (Some(mut cell), Some(shown)) = (before.clone(), shown) else {
            return (before.is_none() && shown.is_none()).then_some(None);
        };

        let has_value = shown.value.as_ref().is_none_or(|value| *value == cell.value);
        let has_ttl = shown.ttl_ms.is_none_or(|left| match (left, cell.expiry) {
            // A key without an expiry of its own shows a TTL only if it has a lease.
            (left, None) => left.is_some() == cell.lease.is_some(),
            (Some(left), Some(expiry)) => expiry.ttl_ms.is_none_or(|ttl| left <= ttl),
            (None, Some(_)) => false,
        });
        let has_version = shown.version.is_none_or(|shown| match cell.version {
            Some(version) => version == shown,
            // An operation with an unknown outcome wrote the key, so the version must be one that no completed
            // operation has.
            None => self.claimed.binary_search(&shown).is_err(),
        });

        cell.version = cell.version.or(shown.version);
        (has_value && has_ttl && has_version).then_some(Some(cell))
    }

    /// What a key may hold after an action, and the action's answer.
    fn act(&self, action: &Action, before: Content) -> (Vec<Content>, ActionAnswer) {
        let done = |contents| (contents, ActionAnswer::Done);
        match (action, before) {
            (Action::Put { value, ttl, .. }, before) => done(self.set(value.clone(), *ttl, before.as_ref())),
            (Action::Del { .. }, Some(_)) => done(vec![None]),
            (Action::Expire { ttl, .. }, Some(cell)) => done(self.set(cell.value.clone(), *ttl, Some(&cell))),
            (Action::PutWithLease { value, lease, .. }, _) => done(self.attach(value.clone(), lease)),
            (Action::Attach { lease, .. }, Some(cell)) => done(self.attach(cell.value, lease)),
            (Action::Grant { .. } | Action::KeepAlive { .. } | Action::Revoke { .. }, _) => {
                unreachable!("{} is no step on a key", action.name())
            }
            (Action::Get { .. } | Action::Del { .. } | Action::Expire { .. } | Action::Attach { .. }, before) => {
                (vec![before], ActionAnswer::Absent)
            }
            (
                Action::Add { .. } | Action::AddDecimal { .. } | Action::Append { .. } | Action::SetRange { .. },
                before,
            ) => {
                let old = before.as_ref().map(|cell| &*cell.value);
                match rewritten(action, old) {
                    Ok((None, answer)) => (vec![before], answer),
                    Ok((Some(value), answer)) => (self.set(value.into(), Ttl::Keep, before.as_ref()), answer),
                    Err(error) => (vec![before], ActionAnswer::Failed(error)),
                }
            }
        }
    }

    fn attach(&self, value: Bytes, lease: &Bytes) -> Vec<Content> {
        vec![Some(Cell { value, version: self.revision, expiry: None, lease: Some(lease.clone()) })]
    }

    /// What the key may hold after a write of `value`.
    fn set(&self, value: Bytes, ttl: Ttl, before: Option<&Cell>) -> Vec<Content> {
        let expiry = match ttl {
            Ttl::Never => None,
            Ttl::Keep => before.and_then(|cell| cell.expiry),
            Ttl::After(ms) => Some(Expiry { from: earliest_end(self.call, ms, self.has_exact_ttls), ttl_ms: Some(ms) }),
            // The history's clock says nothing about the time of day.
            Ttl::At(_) => Some(Expiry { from: 0, ttl_ms: None }),
        };

        let lease = if ttl == Ttl::Keep { before.and_then(|cell| cell.lease.clone()) } else { None };
        let cell = Cell { value, version: self.revision, expiry, lease };

        match ttl {
            // The date may already have passed.
            Ttl::At(_) => vec![Some(cell), None],
            _ => vec![Some(cell)],
        }
    }
}

/// The time of the history before which a TTL that was requested at `call` does not end.
pub(super) fn earliest_end(call: u64, ttl_ms: u64, has_exact_ttls: bool) -> u64 {
    let nanos = ttl_ms.saturating_mul(1_000_000);
    let early = if has_exact_ttls { ROUNDING_NANOS } else { EARLY_NANOS_BEFORE_VERSION_3 };
    call.saturating_add((nanos - nanos / CLOCK_RATE).saturating_sub(early))
}

/// The lease of a key.
pub(super) fn lease_of(content: &Content) -> Option<&Bytes> {
    content.as_ref()?.lease.as_ref()
}

/// The whole number in a value. An absent key counts as 0.
fn whole_number(value: Option<&[u8]>) -> Option<i64> {
    let text = std::str::from_utf8(value.unwrap_or(b"0")).ok()?;
    let number: i64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number) // not +1 or 007
}

/// Whether a condition holds. `None`: it depends on a version that nobody knows.
pub(super) fn holds(condition: &Condition, content: &Content) -> Option<bool> {
    let cell = content.as_ref();
    Some(match &condition.test {
        Test::Number { comparison, value } => {
            whole_number(cell.map(|cell| &*cell.value)).is_some_and(|number| comparison.holds(number, *value))
        }
        Test::Lease => unreachable!("a condition on a lease is no step on a key"),
        Test::Absent | Test::Version(0) => cell.is_none(),
        Test::Exists => cell.is_some(),
        Test::Value(value) => cell.is_some_and(|cell| cell.value == *value),
        Test::Version(version) => match cell {
            Some(cell) => cell.version? == *version,
            None => false,
        },
    })
}

/// Runs an action that depends on the key's old value. Returns the new value, if there is one, and the answer.
fn rewritten(action: &Action, old: Option<&[u8]>) -> Result<(Option<Vec<u8>>, ActionAnswer), ActionError> {
    let (value, answer) = match action {
        Action::Add { by, .. } => {
            let number = whole_number(old).ok_or(ActionError::NotANumber)?;
            let sum = number.checked_add(*by).ok_or(ActionError::Overflow)?;
            (sum.to_string().into_bytes(), ActionAnswer::Number(sum))
        }
        Action::AddDecimal { by, .. } => {
            let sum = decimal::add(old.unwrap_or(b"0"), by)?;
            (sum.clone().into_bytes(), ActionAnswer::Decimal(sum.into()))
        }
        Action::Append { suffix, .. } => sized([old.unwrap_or_default(), suffix].concat()),
        Action::SetRange { offset, part, .. } => {
            let mut value = old.unwrap_or_default().to_vec();
            if part.is_empty() {
                return Ok((None, ActionAnswer::Length(value.len() as u64)));
            }

            let from = *offset as usize;
            let to = from + part.len();
            if to > VALUE_BYTES_MAX {
                return Err(ActionError::TooLarge);
            }
            value.resize(value.len().max(to), 0);
            value[from..to].copy_from_slice(part);
            sized(value)
        }
        Action::Get { .. }
        | Action::Put { .. }
        | Action::Del { .. }
        | Action::Expire { .. }
        | Action::Grant { .. }
        | Action::KeepAlive { .. }
        | Action::Revoke { .. }
        | Action::PutWithLease { .. }
        | Action::Attach { .. } => {
            unreachable!("{} does not depend on the old value", action.name())
        }
    };

    if value.len() > VALUE_BYTES_MAX {
        return Err(ActionError::TooLarge);
    }
    Ok((Some(value), answer))
}

fn sized(value: Vec<u8>) -> (Vec<u8>, ActionAnswer) {
    let length = value.len() as u64;
    (value, ActionAnswer::Length(length))
}
