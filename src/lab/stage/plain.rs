//! The client's requests and their replies in a learner's words, for arrows and cards.
//!
//! Not here: their exact form in the output of a script (`synod_sim::text`).

use super::locks;
use synod_command::render;
use synod_engine::kv::{Action, ActionAnswer, Answer, Done, KeyChanges, Op, Test, Ttl, Txn, TxnAnswer};
use synod_proto::units::format_time_left;
use synod_proto::wire::{Outcome, Reply, RequestOp, Served};
use synod_sim::text;

/// A key with its value, such as `x=1`. The value of the lock is shown as the holder's name, without the id of its claim.
pub(super) fn pair(key: &[u8], value: &[u8]) -> String {
    let value = text::of_value(value);
    match value.split_once(",id=") {
        Some((holder, _)) if key == locks::KEY.as_bytes() => format!("{}={holder}", locks::KEY),
        _ => format!("{}={value}", text::of_value(key)),
    }
}

/// A write, such as `put x=1` or `put job=alice for 3s if absent`.
pub(super) fn of_op(op: &Op) -> String {
    match op {
        Op::Txn(txn) => of_txn(txn).unwrap_or_else(|| text::of_op(op)),
        Op::Settle => "did my write run?".into(),
        _ => text::of_op(op),
    }
}

/// `None`: the transaction is more than one action, with at most the condition that its key is absent.
fn of_txn(txn: &Txn) -> Option<String> {
    let [action] = &txn.then[..] else { return None };
    if txn.otherwise.iter().any(|other| !matches!(other, Action::Get { .. })) {
        return None;
    }

    let condition = match &txn.conditions[..] {
        [] => "",
        [only] if only.test == Test::Absent && only.key == action.key() => " if absent",
        _ => return None,
    };
    let words = match action {
        Action::Put { key, value, ttl: Ttl::After(ms) } => {
            format!("put {} for {}", pair(key, value), format_time_left(*ms))
        }
        Action::Put { key, value, .. } => format!("put {}", pair(key, value)),
        _ => format!("{} {}", action.name(), text::of_value(action.key())),
    };
    Some(words + condition)
}

pub(super) fn of_request(request: &RequestOp) -> String {
    match request {
        RequestOp::Write(op) => of_op(op),
        RequestOp::Watch { range, after } => format!("watch {} after revision {after}", text::of_value(&range.start)),
        _ => text::of_request(request),
    }
}

/// The kind of a reply, and what it says. A successful write says nothing.
pub(super) fn of_reply(reply: &Reply) -> (&'static str, String) {
    match &reply.outcome {
        Outcome::Done(Served::Done(Done { answer: Answer::Written { .. }, .. })) => ("done", String::new()),
        Outcome::Done(Served::Done(Done { answer: Answer::Txn(txn), .. })) => ("done", of_txn_answer(txn)),
        Outcome::Done(Served::Changes(list)) => ("reports", of_changes(list)),
        Outcome::Done(served) => ("done", of_served(served)),
        Outcome::NotDone { code, .. } => ("not done", code.name().replace('_', " ")),
        Outcome::Unknown { code } => ("unknown", code.name().replace('_', " ")),
    }
}

fn of_served(served: &Served) -> String {
    match served {
        Served::Done(Done { answer: Answer::Found(found), .. }) | Served::Stale { found: Some(found), .. } => {
            format!("found {}", render::quote(&found.value))
        }
        Served::Done(Done { answer: Answer::Exists { current }, .. }) => {
            format!("exists {}", render::quote(&current.value))
        }
        Served::Stale { found: None, .. } => "not found".into(),
        _ => render::answer_name(served).replace('_', " "),
    }
}

fn of_txn_answer(txn: &TxnAnswer) -> String {
    if !txn.held {
        return "the condition fails".into();
    }

    let results = txn.answers.iter().filter_map(|answer| match answer {
        ActionAnswer::Done => None,
        ActionAnswer::Number(number) => Some(format!("it is now {number}")),
        other => Some(render::action_line(other)),
    });
    Vec::from_iter(results).join(", ")
}

fn of_changes(list: &KeyChanges) -> String {
    if list.changes.is_empty() {
        return "no change".into();
    }

    let changes = list.changes.iter().map(|change| match &change.value {
        Some(value) => pair(&change.key, value),
        None => format!("{} is deleted", text::of_value(&change.key)),
    });
    Vec::from_iter(changes).join(", ")
}
