//! Log lines that say who has deleted a range of keys, and who has stored a backup.
//!
//! For a range that is no prefix, and in a cluster of version 8, clients list the keys and delete them in transactions.
//! Such a transaction is recognised by its form.

use crate::context::Context;
use synod_command::render::quote;
use synod_paxos::Slot;
use synod_proto::kv::{Action, Op};
use synod_proto::wire::RequestOp;

/// Bytes of a key that a line shows.
const KEY_BYTES_SHOWN: usize = 100;

/// Logs a request if it deletes a range of keys and the client may do that.
pub(crate) fn deletion(context: &mut Context<'_>, op: &RequestOp) {
    if let Some(keys) = deleted_range(op)
        && context.authorize_request(op).is_ok()
    {
        let line = format!("{} asks to delete {keys}", who(context));
        context.shared.monitor.log(log::Level::Info, "deletion", context.now, &line);
    }
}

/// Logs that the client flushes `databases`, such as "database 3". Only this node knows its address.
pub fn flush(context: &mut Context<'_>, databases: &str) {
    let line = format!("{} asks to delete all keys of {databases}", who(context));
    context.shared.monitor.log(log::Level::Info, "deletion", context.now, &line);
}

/// Records a client's receipt for the snapshot of `slot`.
pub(crate) fn backup_stored(context: &mut Context<'_>, slot: Slot) {
    context.shared.monitor.metrics.backup_unix_s = context.unix_us() / 1_000_000;
    let line = format!("{} has stored a backup of slot {slot}", who(context));
    context.shared.monitor.log(log::Level::Info, "backup", context.now, &line);
}

/// The client's address, and its user if it has one.
pub(crate) fn who(context: &Context<'_>) -> String {
    let address = context.client.address();
    match (context.user(), &context.client.identity) {
        (Some(user), _) => format!("user {} at {address}", user.name),
        (None, crate::access::Identity::Certificate(name)) => format!("user {} at {address}", quote(name.as_bytes())),
        (None, _) => format!("the client at {address}"),
    }
}

/// Describes the deleted keys, if `op` deletes a prefix or looks like one batch of a range deletion: a transaction without
/// conditions that only deletes, at least two keys, in ascending order.
fn deleted_range(op: &RequestOp) -> Option<String> {
    let txn = match op.write()? {
        Op::DelPrefix { prefix } => return Some(format!("all keys that begin with {}", shown(prefix))),
        Op::Txn(txn) => txn,
        _ => return None,
    };
    let [Action::Del { key: first }, .., Action::Del { key: last }] = &txn.then[..] else {
        return None;
    };
    let ascends = |pair: &[Action]| matches!(pair, [Action::Del { key: a }, Action::Del { key: b }] if a < b);
    if !txn.conditions.is_empty() || !txn.then.windows(2).all(ascends) {
        return None;
    }

    let prefix = match first.iter().zip(last).take_while(|(a, b)| a == b).count() {
        0 => String::new(),
        common => format!(" that begin with {}", shown(&first[..common])),
    };
    Some(format!("{} keys{prefix}, from {} to {}", txn.then.len(), shown(first), shown(last)))
}

fn shown(key: &[u8]) -> String {
    if key.len() > KEY_BYTES_SHOWN {
        quote(&key[..KEY_BYTES_SHOWN]) + "…"
    } else {
        quote(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::{Condition, Test, Txn};

    fn deleting(keys: &[&'static str]) -> Txn {
        Txn { then: keys.iter().map(|key| Action::Del { key: (*key).into() }).collect(), ..Txn::default() }
    }

    fn described(txn: Txn) -> Option<String> {
        deleted_range(&RequestOp::Write(Op::Txn(Box::new(txn))))
    }

    #[test]
    fn only_the_deletion_of_a_range_is_described_and_keys_stay_on_one_line() {
        assert_eq!(
            described(deleting(&["app/a", "app/b", "app/c\n"])).unwrap(),
            r#"3 keys that begin with "app/", from "app/a" to "app/c\x0a""#
        );
        assert_eq!(described(deleting(&["a", "b"])).unwrap(), r#"2 keys, from "a" to "b""#);
        let mut conditional = deleting(&["a", "b"]);
        let mut mixed = deleting(&["a", "c"]);
        let key = "a".into();
        let test = Test::Absent;
        conditional.conditions.push(Condition { key, test });
        mixed.then.insert(1, Action::Get { key: "b".into() });
        for txn in [deleting(&["a"]), deleting(&["b", "a"]), conditional, mixed] {
            assert_eq!(described(txn), None);
        }
    }
}
