//! What operations mean: each key is a register that holds a value or is absent.
//!
//! Each operation becomes a [`Transition`]: the value that it requires, and the value that it leaves. Values are
//! numbered, and equal JSON values have equal numbers: the order of an object's fields does not matter, and 1 equals
//! 1.0.
//!
//! What a result implies:
//! * put: nothing. get: the value that was present, null if the key was absent.
//! * delete: true if the key was present, false if it was absent. Any other result implies neither.
//! * cas: true, null, or the argument itself (as Jepsen writes it) mean that it swapped. False: the value differed from
//!   the expected one. `{"actual": v}`: it differed and was v. With any other result the cas counts as unknown.
//!
//! Failed operations, and unknown ones that change nothing, are left out, because they do not constrain the order.

use crate::history::{End, Function, History, Operation};
use serde_json::Value;
use std::collections::BTreeMap;

/// The number of a value. Equal numbers mean equal values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ValueId(pub u32);

/// The key is absent; JSON's null. Every key begins absent.
pub(crate) const ABSENT: ValueId = ValueId(0);
/// Stands for all values that are written but never read or compared: no operation can distinguish them.
pub(crate) const UNOBSERVED: ValueId = ValueId(1);

/// The value that an operation requires when it takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precondition {
    /// Any value, or none.
    Any,
    /// Exactly this value.
    Is(ValueId),
    /// Any value except this one.
    Not(ValueId),
    /// Unsatisfiable: the result contradicts the argument.
    Unsatisfiable,
}

/// The value after an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// Unchanged.
    Keep,
    /// This value.
    Set(ValueId),
}

/// What an operation does to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Transition {
    pub precondition: Precondition,
    pub effect: Effect,
}

/// One operation on one key, ready for the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Op {
    /// Invariant: if `end` is `None`, the precondition is `Any` or `Is`, and the operation changes the value.
    pub step: Transition,
    /// Time of the call.
    pub call: u64,
    /// Time of the reply. `None`: unknown; the operation may take effect at any time from `call` on, or never.
    pub end: Option<u64>,
    /// Index of the operation in the history.
    pub origin: usize,
}

/// The operations on one key.
#[derive(Clone, Debug)]
pub(super) struct KeyHistory {
    pub key: Value,
    /// In the order of their calls.
    pub ops: Vec<Op>,
}

impl Precondition {
    /// Whether `current`, the key's current value, satisfies the requirement.
    pub(crate) fn is_met_by(self, current: ValueId) -> bool {
        match self {
            Precondition::Any => true,
            Precondition::Is(value) => current == value,
            Precondition::Not(value) => current != value,
            Precondition::Unsatisfiable => false,
        }
    }
}

impl Transition {
    /// The key's value after the operation, if it was `current` before.
    pub(super) fn apply(self, current: ValueId) -> ValueId {
        match self.effect {
            Effect::Keep => current,
            Effect::Set(value) => value,
        }
    }

    /// The highest value number that the step mentions.
    pub(super) fn highest(self) -> ValueId {
        let needed = match self.precondition {
            Precondition::Is(value) | Precondition::Not(value) => value,
            Precondition::Any | Precondition::Unsatisfiable => ABSENT,
        };
        needed.max(self.apply(ABSENT))
    }
}

impl Op {
    /// The same operation with an unknown outcome, which is a weaker claim. `None` if it then constrains nothing.
    pub(crate) fn with_unknown_end(mut self) -> Option<Op> {
        self.end = None;
        if let Precondition::Not(_) = self.step.precondition {
            // An unknown delete requires nothing, because it may not have happened.
            self.step.precondition = Precondition::Any;
        }
        (self.step.effect != Effect::Keep).then_some(self)
    }
}

/// Splits a history by key.
pub(super) fn split(history: &History) -> Vec<KeyHistory> {
    let mut keys: Vec<KeyHistory> = Vec::new();
    let mut index: BTreeMap<String, (usize, Values)> = BTreeMap::new();
    for (origin, operation) in history.operations.iter().enumerate() {
        let place = keys.len();
        let (at, values) = index.entry(canonical(&operation.key)).or_insert_with(|| (place, Values::default()));
        // The key is new: it has just been given the next free index.
        if *at == place {
            keys.push(KeyHistory { key: operation.key.clone(), ops: Vec::new() });
        }
        if let Some(op) = meaning(operation, origin, values) {
            keys[*at].ops.push(op);
        }
    }

    for key in &mut keys {
        merge_unobserved(&mut key.ops);
        key.ops.sort_by_key(|op| (op.call, op.end.unwrap_or(u64::MAX), op.origin));
    }
    keys
}

/// What an operation means for its key's register. `None`: it says nothing to the search, as when it has failed.
fn meaning(operation: &Operation, origin: usize, values: &mut Values) -> Option<Op> {
    let (result, end) = match &operation.end {
        End::Fail => return None,
        End::Ok { value, time, .. } => (Some(value), Some(*time)),
        End::Unknown => (None, None),
    };

    let mut op = Op {
        step: Transition { precondition: Precondition::Any, effect: Effect::Keep },
        call: operation.invoked,
        end,
        origin,
    };
    op.step = match operation.function {
        Function::Put => {
            Transition { precondition: Precondition::Any, effect: Effect::Set(values.id_of(&operation.argument)) }
        }
        Function::Get => Transition { precondition: Precondition::Is(values.id_of(result?)), effect: Effect::Keep },
        Function::Delete => delete(result),
        Function::Cas => {
            let [expected, new] = operation.argument.as_array()?.as_slice() else {
                return None;
            };
            let expected = values.id_of(expected);
            let new = values.id_of(new);
            let swap = Transition { precondition: Precondition::Is(expected), effect: Effect::Set(new) };

            match result {
                None => swap,
                Some(result) => cas(result, &operation.argument, swap, values).unwrap_or_else(|| {
                    // A result of an unknown form counts as an unknown outcome.
                    op.end = None;
                    swap
                }),
            }
        }
        // Only the replay checks these ([`super::replay`]).
        Function::Txn | Function::DeletePrefix | Function::Range | Function::Watch => return None,
    };
    Some(op)
}

fn delete(result: Option<&Value>) -> Transition {
    let (precondition, effect) = match result.and_then(Value::as_bool) {
        Some(true) => (Precondition::Not(ABSENT), Effect::Set(ABSENT)),
        Some(false) => (Precondition::Is(ABSENT), Effect::Keep),
        None => (Precondition::Any, Effect::Set(ABSENT)),
    };
    Transition { precondition, effect }
}

/// What the result of a cas implies. `None`: the result is not one that we know.
fn cas(result: &Value, argument: &Value, swap: Transition, values: &mut Values) -> Option<Transition> {
    let Precondition::Is(expected) = swap.precondition else {
        return None;
    };

    let precondition = match result {
        Value::Null | Value::Bool(true) => return Some(swap),
        Value::Array(_) if canonical(result) == canonical(argument) => return Some(swap),
        Value::Bool(false) => Precondition::Not(expected),
        Value::Object(object) if object.len() == 1 => match values.id_of(object.get("actual")?) {
            actual if actual == expected => Precondition::Unsatisfiable,
            actual => Precondition::Is(actual),
        },
        _ => return None,
    };
    Some(Transition { precondition, effect: Effect::Keep })
}

/// Numbers for the values of one key.
#[derive(Debug, Default)]
struct Values {
    numbers: BTreeMap<String, ValueId>,
}

impl Values {
    fn id_of(&mut self, value: &Value) -> ValueId {
        if value.is_null() {
            return ABSENT;
        }
        let next = ValueId(self.numbers.len() as u32 + 2);
        *self.numbers.entry(canonical(value)).or_insert(next)
    }
}

/// Merges all values that no operation reads or compares into [`UNOBSERVED`], so that the search sees fewer distinct
/// states.
fn merge_unobserved(ops: &mut [Op]) {
    let mut seen: Vec<ValueId> = ops
        .iter()
        .filter_map(|op| match op.step.precondition {
            Precondition::Is(value) | Precondition::Not(value) => Some(value),
            Precondition::Any | Precondition::Unsatisfiable => None,
        })
        .chain([ABSENT])
        .collect();
    seen.sort_unstable();

    for op in ops {
        if let Effect::Set(value) = &mut op.step.effect
            && seen.binary_search(value).is_err()
        {
            *value = UNOBSERVED;
        }
    }
}

/// The same text for values that are equal as JSON.
pub(super) fn canonical(value: &Value) -> String {
    let mut text = String::new();
    write_canonical(value, &mut text);
    text
}

fn write_canonical(value: &Value, out: &mut String) {
    match value {
        Value::Object(object) => {
            let mut fields: Vec<_> = object.iter().collect();
            fields.sort_unstable_by_key(|(name, _)| *name);
            out.push('{');
            for (name, value) in fields {
                out.push_str(&Value::from(name.as_str()).to_string());
                out.push(':');
                write_canonical(value, out);
                out.push(',');
            }
            out.push('}');
        }
        Value::Array(array) => {
            out.push('[');
            for value in array {
                write_canonical(value, out);
                out.push(',');
            }
            out.push(']');
        }
        Value::Number(number) => match number.as_f64() {
            // Below 2^53 every whole number is exact as a float, so `1.0` equals `1`.
            Some(float) if number.is_f64() && float.fract() == 0.0 && float.abs() < 9_007_199_254_740_992.0 => {
                out.push_str(&(float as i64).to_string());
            }
            _ => out.push_str(&number.to_string()),
        },
        Value::Null | Value::Bool(_) | Value::String(_) => out.push_str(&value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_equal_when_equal_as_json() {
        let equal = [
            (json!({"a": 1, "b": [2]}), json!({"b": [2.0], "a": 1.0})),
            (json!(-0.0), json!(0)),
            (json!("a"), json!("a")),
        ];
        for (a, b) in equal {
            assert_eq!(canonical(&a), canonical(&b));
        }
        let differ = [
            (json!("1"), json!(1)),
            (json!(null), json!("null")),
            (json!([1, 2]), json!([2, 1])),
            (json!([]), json!({})),
            (json!(["a,b"]), json!(["a", "b"])),
            (json!(1.5), json!(1)),
            (json!(u64::MAX), json!(u64::MAX - 1)),
            (json!(false), json!(0)),
        ];
        for (a, b) in differ {
            assert_ne!(canonical(&a), canonical(&b));
        }
    }

    /// The meaning of a single operation on its key. The values "a" and "b" get the numbers 2 and 3 if they occur in
    /// this order.
    fn meaning_of(function: Function, argument: Value, end: End) -> Option<(Transition, bool)> {
        let operation = Operation { process: 0, function, key: json!("k"), argument, invoked: 1, end };
        meaning(&operation, 0, &mut Values::default()).map(|op| (op.step, op.end.is_some()))
    }

    #[test]
    fn results_say_what_the_format_says() {
        use Function::{Cas, Delete, Get, Put};
        let ok = |value| End::Ok { value, time: 2, place: None };
        let a = ValueId(2);
        let b = ValueId(3);
        let step = |precondition, effect| Some((Transition { precondition, effect }, true));
        let open = |precondition, effect| Some((Transition { precondition, effect }, false));
        let pair = || json!(["a", "b"]);
        #[rustfmt::skip]
        let table = [
            (Put, json!("a"), ok(json!(null)),               step(Precondition::Any, Effect::Set(a))),
            (Put, json!("a"), End::Unknown,                  open(Precondition::Any, Effect::Set(a))),
            (Put, json!("a"), End::Fail,                     None),
            (Get, json!(null), ok(json!("a")),               step(Precondition::Is(a), Effect::Keep)),
            (Get, json!(null), ok(json!(null)),              step(Precondition::Is(ABSENT), Effect::Keep)),
            (Get, json!(null), End::Unknown,                 None),
            (Delete, json!(null), ok(json!(true)),           step(Precondition::Not(ABSENT), Effect::Set(ABSENT))),
            (Delete, json!(null), ok(json!(false)),          step(Precondition::Is(ABSENT), Effect::Keep)),
            (Delete, json!(null), ok(json!(null)),           step(Precondition::Any, Effect::Set(ABSENT))),
            (Delete, json!(null), End::Unknown,              open(Precondition::Any, Effect::Set(ABSENT))),
            (Cas, pair(), ok(json!(true)),                   step(Precondition::Is(a), Effect::Set(b))),
            (Cas, pair(), ok(json!(null)),                   step(Precondition::Is(a), Effect::Set(b))),
            (Cas, pair(), ok(pair()),                        step(Precondition::Is(a), Effect::Set(b))),
            (Cas, pair(), ok(json!(false)),                  step(Precondition::Not(a), Effect::Keep)),
            (Cas, pair(), ok(json!({"actual": "c"})),        step(Precondition::Is(ValueId(4)), Effect::Keep)),
            (Cas, pair(), ok(json!({"actual": null})),       step(Precondition::Is(ABSENT), Effect::Keep)),
            (Cas, pair(), ok(json!({"actual": "a"})),        step(Precondition::Unsatisfiable, Effect::Keep)),
            (Cas, pair(), ok(json!("what?")),                open(Precondition::Is(a), Effect::Set(b))),
            (Cas, pair(), End::Unknown,                      open(Precondition::Is(a), Effect::Set(b))),
            (Cas, json!([null, "a"]), ok(json!(true)),       step(Precondition::Is(ABSENT), Effect::Set(a))),
        ];
        for (function, argument, end, expected) in table {
            let case = format!("{function:?} {argument} {end:?}");
            assert_eq!(meaning_of(function, argument, end), expected, "{case}");
        }
    }

    #[test]
    fn keys_are_split_as_json_and_values_that_nobody_sees_become_one() {
        let put = |key, value| Operation {
            process: 0,
            function: Function::Put,
            key,
            argument: value,
            invoked: 1,
            end: End::Ok { value: Value::Null, time: 2, place: None },
        };
        let get = Operation {
            function: Function::Get,
            end: End::Ok { value: json!("seen"), time: 9, place: None },
            ..put(json!("k"), Value::Null)
        };
        let history = History {
            operations: vec![
                put(json!("k"), json!("x")),
                put(json!(1), json!("x")),
                put(json!("k"), json!("y")),
                put(json!("k"), json!("seen")),
                get,
            ],
            ..History::default()
        };
        let keys = split(&history);
        assert_eq!(keys.len(), 2);
        let left: Vec<_> = keys[0].ops.iter().map(|op| op.step.effect).collect();
        let unseen = Effect::Set(UNOBSERVED);
        assert_eq!(left[..2], [unseen, unseen]);
        assert!(matches!(left[2], Effect::Set(ValueId(2..))));
    }
}
