//! What an operation of a history did and saw, as steps on single keys.

use crate::check::model::canonical;
use crate::history::forms::{self, NO_VERSION};
use crate::history::{End, Function, History, Operation, Place};
use bytes::Bytes;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::txn::tolerates_failures;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Condition, Test, Ttl, Txn, TxnAnswer};

/// The first byte of a key or value that is neither text nor base64. No text in UTF-8 contains it.
const OTHER_JSON: u8 = 0xff;

/// A part of an operation that concerns one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A condition held, or did not.
    Tested { condition: Condition, held: bool },
    /// An answer shows the key.
    Saw { key: Bytes, shown: Option<Shown> },
    /// The key has not changed after this revision, or it is absent.
    Unchanged { key: Bytes, after: u64 },
    /// In the middle of a transaction with an unknown outcome, the key may have ended with this lease.
    Revoked { key: Bytes, lease: Bytes },
    /// An action ran. `answer`: `None` if it is not known.
    Ran { action: Action, answer: Option<ActionAnswer> },
    /// These steps were possible on the key, and were then rolled back.
    RolledBack { key: Bytes, steps: Vec<Step> },
}

/// What an answer shows of a key that is present. A field is `None` if the answer does not include it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shown {
    pub(super) value: Option<Bytes>,
    pub(super) version: Option<u64>,
    /// The remaining time to live. `Some(None)`: the key does not expire.
    pub(super) ttl_ms: Option<Option<u64>>,
}

/// What an answer shows of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Absent,
    Granted { ttl_ms: u64 },
    Alive,
    Renewed { ttl_ms: u64 },
    Revoked { keys: u64 },
}

/// An event within an operation.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) lease: Bytes,
    pub(super) event: Event,
    /// Number of the operation's steps on keys that come before it.
    pub(super) after_steps: usize,
}

/// An operation that was done.
#[derive(Clone, Debug, Default)]
pub(super) struct Deed {
    pub(super) steps: Vec<Step>,
    /// What it shows of leases, in order.
    pub(super) sightings: Vec<Sighting>,
    /// At least one of these conditions did not hold.
    pub(super) not_all: Vec<Condition>,
    /// For a prefix delete: the number of keys that it has found. Its steps delete every key that may have been there.
    pub(super) deleted: Option<u64>,
    /// Whether the operation changed a key, and so took a revision of its own.
    pub(super) has_changed: bool,
    /// The answer does not fit the operation, whatever the keys held.
    pub(super) is_absurd: bool,
}

impl Step {
    pub(super) fn key(&self) -> &Bytes {
        match self {
            Step::Tested { condition, .. } => &condition.key,
            Step::Saw { key, .. } | Step::Unchanged { key, .. } | Step::Revoked { key, .. } => key,
            Step::RolledBack { key, .. } => key,
            Step::Ran { action, .. } => action.key(),
        }
    }

    /// Whether the step may change its key.
    pub(super) fn writes(&self) -> bool {
        matches!(self, Step::Ran { action, .. } if !matches!(action, Action::Get { .. }))
    }

    /// The key and the lease, if the step may attach one to the other.
    pub(super) fn attaches(&self) -> Option<(&Bytes, &Bytes)> {
        match self {
            Step::Ran { action, .. } => Some((action.key(), action.lease()?)),
            _ => None,
        }
    }

    /// Whether the key after the step does not depend on the key before it.
    pub(super) fn overwrites(&self) -> bool {
        match self {
            Step::Ran { action, answer } => match action {
                Action::Put { ttl, .. } => *ttl != Ttl::Keep,
                Action::PutWithLease { .. } => answer.is_some(),
                Action::Del { .. } => true,
                _ => false,
            },
            _ => false,
        }
    }
}

impl Deed {
    fn see(&mut self, lease: &Bytes, event: Event) {
        self.sightings.push(Sighting { lease: lease.clone(), event, after_steps: self.steps.len() });
    }

    /// Adds actions that were rolled back. Exactly one of them must have an error of its own, which its branch must not tolerate.
    fn roll_back(&mut self, actions: &[Action], answers: &[ActionAnswer]) {
        let rolled_back = ActionAnswer::Failed(ActionError::RolledBack);
        let others = actions.iter().zip(answers).enumerate().filter(|(_, (_, answer))| **answer != rolled_back);
        let [(index, (action, answer @ ActionAnswer::Failed(_)))] = Vec::from_iter(others)[..] else {
            self.is_absurd = true;
            return;
        };
        self.is_absurd |= !action.writes_key() && tolerates_failures(actions);

        // The model does not follow leases through actions that were rolled back.
        if actions[..index].iter().any(|earlier| earlier.lease().is_some()) {
            return;
        }

        let mut steps = may_have_run(&actions[..index]);
        match action.lease() {
            Some(lease) => self.use_lease(lease, action, answer),
            None => steps.push(ran(action, answer)),
        }
        for (key, steps) in by_key(&steps) {
            self.steps.push(Step::RolledBack { key: key.clone(), steps: steps.into_iter().cloned().collect() });
        }
    }

    /// Adds an action that names a lease: what its answer shows of the lease, and its step on a key, if it has one. An
    /// answer that the action cannot have makes the operation absurd.
    fn use_lease(&mut self, lease: &Bytes, action: &Action, answer: &ActionAnswer) {
        use ActionAnswer::{Absent, Done, Failed, Number};
        let event = match (action, answer) {
            (Action::Grant { ttl_ms, .. }, Done) => Some(Event::Granted { ttl_ms: *ttl_ms }),
            (Action::Grant { .. }, Failed(ActionError::LeaseExists)) => Some(Event::Alive),
            (Action::Grant { .. }, _) => None,
            (_, Failed(ActionError::NoLease)) => Some(Event::Absent),
            (Action::KeepAlive { .. }, Number(ttl_ms)) => {
                u64::try_from(*ttl_ms).ok().map(|ttl_ms| Event::Renewed { ttl_ms })
            }
            (Action::Revoke { .. }, Number(keys)) => u64::try_from(*keys).ok().map(|keys| Event::Revoked { keys }),
            (Action::Revoke { .. }, Failed(ActionError::TooLarge)) => Some(Event::Alive),
            (Action::PutWithLease { .. } | Action::Attach { .. }, Done | Failed(ActionError::LeaseFull)) => {
                Some(Event::Alive)
            }
            // The key was absent, so the answer says nothing about the lease.
            (Action::Attach { .. }, Absent) => return self.steps.push(ran(action, answer)),
            _ => None,
        };

        match event {
            Some(event) => self.see(lease, event),
            None => self.is_absurd = true,
        }
        if action.has_key() && *answer == Done {
            self.steps.push(ran(action, answer));
        }
    }
}

/// The steps of each key, in order.
pub(super) fn by_key(steps: &[Step]) -> BTreeMap<&Bytes, Vec<&Step>> {
    let mut by_key: BTreeMap<&Bytes, Vec<&Step>> = BTreeMap::new();
    for step in steps {
        by_key.entry(step.key()).or_default().push(step);
    }
    by_key
}

/// The bytes of a key or value of a history; `None` for null, which means an absent key.
pub(super) fn content_of(value: &Value) -> Option<Bytes> {
    if value.is_null() {
        return None;
    }
    Some(forms::bytes_of(value).unwrap_or_else(|| {
        let mut bytes = vec![OTHER_JSON];
        bytes.extend_from_slice(canonical(value).as_bytes());
        bytes.into()
    }))
}

/// The key of an operation on one key.
pub(super) fn key_of(operation: &Operation) -> Bytes {
    content_of(&operation.key).unwrap_or_default()
}

/// The steps of a completed operation, with its place and its end time. `None`: the operation was not completed, or its
/// result has a form that the checker does not know, so that it counts as unknown.
pub(super) fn deed(operation: &Operation, history: &History) -> Option<(Deed, Place, u64)> {
    let End::Ok { value, time, place: Some(place) } = &operation.end else {
        return None;
    };

    let deed = match operation.function {
        Function::Put => write(operation, &operation.argument),
        Function::Get => Deed { steps: vec![saw(operation, value, place.version)], ..Deed::default() },
        Function::Delete => delete(operation, value.as_bool()),
        Function::Cas => cas(operation, value, place.version)?,
        Function::Txn => {
            let answer = forms::txn_answer(value)?;
            let txn = forms::txn(&operation.argument)?;
            let mut deed = transaction(&txn, answer.held, &answer.answers);
            deed.is_absurd |= lacks_rollback(&txn, &answer, history, operation.invoked);
            deed
        }
        // See `super::prefixes` for its steps.
        Function::DeletePrefix => {
            let keys = value.as_u64()?;
            Deed { deleted: Some(keys), has_changed: keys > 0, ..Deed::default() }
        }
        Function::Range | Function::Watch => Deed::default(), // see `super::pages` and `super::watches`
    };
    Some((deed, *place, *time))
}

fn saw(operation: &Operation, value: &Value, version: Option<u64>) -> Step {
    Step::Saw {
        key: key_of(operation),
        shown: content_of(value).map(|value| Shown { value: Some(value), version, ttl_ms: None }),
    }
}

/// Sets the key to `value`, or removes it if that is null.
fn write(operation: &Operation, value: &Value) -> Deed {
    let key = key_of(operation);
    let value = content_of(value);
    let has_changed = value.is_some();
    let action = match value {
        Some(value) => Action::Put { key, value, ttl: Ttl::Never },
        None => Action::Del { key },
    };
    Deed { steps: vec![Step::Ran { action, answer: None }], has_changed, ..Deed::default() }
}

fn delete(operation: &Operation, was_present: Option<bool>) -> Deed {
    let answer = was_present.map(|present| if present { ActionAnswer::Done } else { ActionAnswer::Absent });
    let key = key_of(operation);
    Deed {
        steps: vec![Step::Ran { action: Action::Del { key }, answer }],
        has_changed: was_present == Some(true),
        ..Deed::default()
    }
}

/// The steps of a compare-and-swap. `None`: its argument or result has an unknown form.
fn cas(operation: &Operation, result: &Value, version: Option<u64>) -> Option<Deed> {
    let [expected, new] = operation.argument.as_array()?.as_slice() else {
        return None;
    };

    let tested = |held| Step::Tested {
        condition: Condition { key: key_of(operation), test: content_of(expected).map_or(Test::Absent, Test::Value) },
        held,
    };
    let missed = |steps| Deed { steps, ..Deed::default() };
    match result {
        // These results mean that it swapped: none, `true`, or the argument repeated. The steps of a swap follow below.
        Value::Null | Value::Bool(true) => {}
        Value::Array(_) if canonical(result) == canonical(&operation.argument) => {}
        Value::Bool(false) => return Some(missed(vec![tested(false)])),
        Value::Object(object) if object.len() == 1 => {
            let actual = saw(operation, object.get("actual")?, version);
            return Some(missed(vec![tested(false), actual]));
        }
        _ => return None,
    }

    let mut deed = write(operation, new);
    deed.steps.insert(0, tested(true));
    Some(deed)
}

/// The steps of a transaction: its conditions, which `held` or not, and then the actions of the branch that ran.
fn transaction(txn: &Txn, held: bool, answers: &[ActionAnswer]) -> Deed {
    let actions = if held { &txn.then } else { &txn.otherwise };
    let is_absurd = actions.len() != answers.len() || (!held && txn.conditions.is_empty());
    let mut deed = Deed { is_absurd, ..Deed::default() };

    // If a transaction with several conditions fails, its answer does not say which of them did not hold.
    if held || txn.conditions.len() == 1 {
        for condition in &txn.conditions {
            if condition.test == Test::Lease {
                deed.see(&condition.key, if held { Event::Alive } else { Event::Absent });
            } else {
                let condition = condition.clone();
                deed.steps.push(Step::Tested { condition, held });
            }
        }
    } else if txn.conditions.iter().all(is_on_key) {
        deed.not_all.clone_from(&txn.conditions);
    }

    if answers.contains(&ActionAnswer::Failed(ActionError::RolledBack)) {
        deed.roll_back(actions, answers);
        return deed;
    }

    for (action, answer) in actions.iter().zip(answers) {
        deed.has_changed |= has_changed(action, answer);
        match action.lease() {
            Some(lease) => deed.use_lease(lease, action, answer),
            None => deed.steps.push(ran(action, answer)),
        }
    }
    deed
}

/// Whether a transaction that was called at `time` has gone on after a failure that should have rolled it back.
fn lacks_rollback(txn: &Txn, answer: &TxnAnswer, history: &History, time: u64) -> bool {
    let actions = if answer.held { &txn.then } else { &txn.otherwise };
    let only_reads = actions.iter().all(|action| matches!(action, Action::Get { .. }));
    if actions.len() < 2 || only_reads || answer.rollback().is_some() {
        return false;
    }

    let is_strict = history.has_strict_txns_at(time) && !tolerates_failures(actions);
    let mut failed = actions.iter().zip(&answer.answers).filter(|(_, answer)| answer.own_error().is_some());
    failed.any(|(action, _)| is_strict || (action.writes_key() && history.has_whole_txns_at(time)))
}

fn is_on_key(condition: &Condition) -> bool {
    condition.test != Test::Lease
}

fn ran(action: &Action, answer: &ActionAnswer) -> Step {
    match (action, answer) {
        (Action::Get { key }, ActionAnswer::Absent) => Step::Saw { key: key.clone(), shown: None },
        (Action::Get { key }, ActionAnswer::Found { value, ttl_ms }) => Step::Saw {
            key: key.clone(),
            shown: Some(Shown {
                value: Some(value.value.clone()),
                version: Some(value.version).filter(|version| *version != NO_VERSION),
                ttl_ms: Some(*ttl_ms),
            }),
        },
        _ => Step::Ran { action: action.clone(), answer: Some(answer.clone()) },
    }
}

pub(super) fn has_changed(action: &Action, answer: &ActionAnswer) -> bool {
    match (action, answer) {
        (Action::Get { .. }, _) | (_, ActionAnswer::Absent | ActionAnswer::Failed(_)) => false,
        (Action::Grant { .. } | Action::KeepAlive { .. }, _) | (Action::Revoke { .. }, ActionAnswer::Number(0)) => {
            false
        }
        (Action::SetRange { part, .. }, _) => !part.is_empty(),
        _ => true,
    }
}

/// What an operation with an unknown outcome may have done: one of these lists of steps, or nothing.
pub(super) fn attempt(operation: &Operation) -> Vec<Vec<Step>> {
    let mut alternatives = match operation.function {
        Function::Get | Function::Range | Function::Watch => Vec::new(),
        Function::DeletePrefix => Vec::new(), // see `super::prefixes`
        Function::Put => vec![write(operation, &operation.argument).steps],
        Function::Delete => vec![delete(operation, None).steps],
        Function::Cas => {
            let swap = cas(operation, &Value::Bool(true), None);
            swap.map(|deed| deed.steps).into_iter().collect()
        }
        Function::Txn => forms::txn(&operation.argument).map_or_else(Vec::new, |txn| attempted(&txn)),
    };

    alternatives.retain(|steps| steps.iter().any(Step::writes));
    alternatives
}

fn attempted(txn: &Txn) -> Vec<Vec<Step>> {
    let tested = |held| {
        let tested = move |condition: &Condition| Step::Tested { condition: condition.clone(), held };
        txn.conditions.iter().filter(|condition| is_on_key(condition)).map(tested)
    };
    let then = tested(true).chain(may_have_run(&txn.then)).collect();
    match txn.conditions.len() {
        0 => vec![then],
        1 => vec![then, tested(false).chain(may_have_run(&txn.otherwise)).collect()],
        // One of several conditions did not hold: the history does not say which.
        _ => vec![then, may_have_run(&txn.otherwise)],
    }
}

/// The steps of actions whose answers are unknown.
fn may_have_run(actions: &[Action]) -> Vec<Step> {
    let mut steps = Vec::new();
    for action in actions {
        if let Action::Revoke { lease } = action {
            let written: BTreeSet<Bytes> = steps.iter().map(Step::key).cloned().collect();
            steps.extend(written.into_iter().map(|key| Step::Revoked { key, lease: lease.clone() }));
        } else if action.has_key() {
            let action = action.clone();
            steps.push(Step::Ran { action, answer: None });
        }
    }
    steps
}
