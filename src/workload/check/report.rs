//! A verdict as text, as JSON and as an exit code.

use super::timeline;
use super::verdict::{Method, Verdict};
use serde_json::{Value, json};
use std::time::Duration;

/// Exit code: linearizable, or converted.
const LINEARIZABLE: u8 = 0;
/// Exit code: not linearizable.
const VIOLATION: u8 = 1;
/// Exit code: undecided within `--max-time`, or no operation was completed.
const UNDECIDED: u8 = 4;

/// The exit code of a verdict.
pub fn exit_code(verdict: &Verdict) -> u8 {
    match verdict {
        Verdict::Linearizable(checked) if checked.is_vacuous() => UNDECIDED,
        Verdict::Linearizable(_) => LINEARIZABLE,
        Verdict::Violation(..) => VIOLATION,
        Verdict::Undecided(..) => UNDECIDED,
    }
}

/// The verdict as text. A violation takes several lines.
pub fn verdict_text(verdict: &Verdict, max_time: Duration) -> String {
    match verdict {
        Verdict::Linearizable(checked) if checked.operations == 0 => {
            "nothing to check: the history has no operations\n".to_owned()
        }
        Verdict::Linearizable(checked) if checked.is_vacuous() => {
            format!("nothing to check, no operation was completed: {checked}\n")
        }
        Verdict::Linearizable(checked) => format!("linearizable: {checked}\n"),
        Verdict::Violation(checked, violation) => format!("not linearizable: {checked}\n{violation}"),
        Verdict::Undecided(checked, open) if open.is_empty() => match checked.method {
            Method::Replay => {
                "undecided: there is no order to replay, because some answers have no slot and revision; \
                               --method search needs none\n"
                    .to_owned()
            }
            Method::Search => {
                "undecided: the search does not support transactions and ranges; --method replay does, if every \
                               answer has its slot and revision\n"
                    .to_owned()
            }
        },
        Verdict::Undecided(checked, open) => {
            let keys: Vec<_> = open.iter().take(10).map(timeline::short_value).collect();
            let max_time = humantime::format_duration(max_time);
            let keys = keys.join(" ");
            format!("undecided after {max_time} (--max-time): {checked}; open keys ({}): {keys}\n", open.len())
        }
    }
}

/// The verdict as JSON.
pub fn verdict_json(verdict: &Verdict) -> Value {
    let (name, checked, detail) = match verdict {
        Verdict::Linearizable(checked) if checked.is_vacuous() => ("nothing", checked, Value::Null),
        Verdict::Linearizable(checked) => ("linearizable", checked, Value::Null),
        Verdict::Violation(checked, violation) => ("violation", checked, json!(violation.to_string())),
        Verdict::Undecided(checked, open) => ("undecided", checked, json!(open)),
    };

    let mut object = json!({
        "verdict": name,
        "method": checked.method.name(),
        "operations": checked.operations,
        "keys": checked.keys,
        "unknown": checked.unknown,
        "failed": checked.failed,
        "states": checked.states,
    });

    match verdict {
        Verdict::Linearizable(_) => {}
        Verdict::Violation(_, violation) => {
            object["key"] = violation.key.clone();
            object["timeline"] = detail;
        }
        Verdict::Undecided(..) => object["open"] = detail,
    }
    object
}
