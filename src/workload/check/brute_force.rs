//! A brute-force linearizability checker for tests: it tries every order of all operations. Only histories of a few
//! operations are feasible.

use crate::history::{End, Function, Operation};
use serde_json::{Value, json};

/// Whether some order of the operations of one key explains all results.
pub(super) fn is_linearizable(operations: &[Operation]) -> bool {
    let mut rest: Vec<&Operation> = operations.iter().filter(|op| op.end != End::Fail).collect();
    explains(&Value::Null, &mut rest)
}

/// Whether some order of the operations in `rest` explains their results, starting from the value `current`. Operations
/// with unknown outcomes may be left out.
fn explains(current: &Value, rest: &mut Vec<&Operation>) -> bool {
    if rest.iter().all(|op| op.end == End::Unknown) {
        return true;
    }

    for at in 0..rest.len() {
        let op = rest[at];
        // An operation cannot be next while another that ended before its call is still left.
        let too_early = rest.iter().any(|other| matches!(other.end, End::Ok { time, .. } if time < op.invoked));
        if too_early {
            continue;
        }

        if let Some(after) = run(op, current) {
            rest.swap_remove(at);
            let explained = explains(&after, rest);

            // Undo the `swap_remove`, so that the loop sees the same order.
            rest.push(op);
            let last = rest.len() - 1;
            rest.swap(at, last);
            if explained {
                return true;
            }
        }
    }
    false
}

/// The key's value after the operation. `None`: the recorded result is impossible at this point.
fn run(op: &Operation, current: &Value) -> Option<Value> {
    let result = match &op.end {
        End::Ok { value, .. } => Some(value),
        End::Unknown => None,
        End::Fail => unreachable!("left out before"),
    };

    match op.function {
        Function::Put => Some(op.argument.clone()),
        Function::Get => match result {
            Some(result) if result != current => None,
            _ => Some(current.clone()),
        },
        Function::Delete => match result {
            // The result says whether the key existed, so it is wrong if it equals "was absent".
            Some(Value::Bool(was)) if *was == current.is_null() => None,
            _ => Some(Value::Null),
        },
        Function::Cas => {
            let hit = op.argument[0] == *current;
            let possible = match result {
                None => true,
                Some(Value::Bool(told)) => *told == hit,
                Some(actual) => !hit && *actual == json!({ "actual": current }),
            };
            let after = if hit { &op.argument[1] } else { current };
            possible.then(|| after.clone())
        }
        Function::Txn | Function::DeletePrefix | Function::Range | Function::Watch => unreachable!("only on one key"),
    }
}
