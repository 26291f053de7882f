//! What the newest entries hold, as short texts for the arrows and slots of the live view.
//!
//! The node that serves the page reads its own copies. Reports name an entry only by its checksum, so no value passes
//! through them to `synod trace` or into a bundle.

use serde_json::{Value, json};
use synod_command::render::field;
use synod_engine::machine::Machine;
use synod_paxos::{Entry, EntryKind, Slot};
use synod_proto::kv::{Action, Effect, Op};
use synod_proto::wire::body;

/// Maximum number of writes that are described for one entry.
const WRITES_MAX: usize = 3;
/// Older entries are left out after this many bytes. A command may be a large transaction, and the node serves no client
/// while it decodes one.
const READ_BYTES_MAX: usize = 2 << 20;
/// Bytes of a key or value that are shown.
const SHOWN_BYTES: usize = 48;

/// The last `count` entries that the node has in memory. Their `state` tells a chosen entry from the node's own vote or
/// proposal. Without `shows_values`, writes name only their keys.
pub(crate) fn newest(machine: &Machine, count: usize, shows_values: bool) -> Value {
    let from = machine.consensus().last_slot().0.saturating_sub(count as u64) + 1;
    let slots = machine.slots(Slot(from), count);

    // Go from the newest entry backwards, so that the limit on bytes cuts off the oldest.
    let mut rows = Vec::new();
    let mut bytes = 0;
    for view in slots.iter().rev() {
        let Some(entry) = &view.entry else { continue };
        rows.push(json!({
            "slot": view.slot.0,
            "state": view.state.name(),
            "checksum": entry.crc,
            "commands": body::command_count(entry),
            "writes": writes(entry, shows_values),
        }));

        bytes += entry.body.len();
        if bytes >= READ_BYTES_MAX {
            break;
        }
    }
    rows.into_iter().rev().collect()
}

fn writes(entry: &Entry, shows_values: bool) -> Vec<String> {
    let name = match entry.kind {
        EntryKind::Batch => {
            let commands = body::first_commands(entry).take(WRITES_MAX);
            return commands.map(|command| describe(&command.op, shows_values)).collect();
        }
        EntryKind::Noop => "no-op",
        EntryKind::Config => "members",
        EntryKind::Version => "version",
        EntryKind::Part => "part of a large write",
        EntryKind::ClusterConfig => "users and settings",
        EntryKind::Grace => "more time for leases",
        EntryKind::Unknown(_) => "unknown",
    };
    vec![name.into()]
}

/// A write in words, such as `color=blue` or `del color`. For a transaction or a program, it names the first key.
fn describe(op: &Op<&[u8]>, shows_values: bool) -> String {
    let put = |key: &[u8], value: &[u8]| {
        if shows_values {
            format!("{}={}", shown(key), shown(value))
        } else {
            format!("put {}", shown(key))
        }
    };
    let other = |name: &str, key: &[u8]| format!("{name} {}", shown(key));

    match op {
        Op::Put { key, value, .. } => put(key, value),
        Op::Cas { key, value, .. } if shows_values => format!("cas {}", put(key, value)),
        Op::Cas { key, .. } => other("cas", key),
        Op::Del { key, .. } => other("del", key),
        Op::Txn(txn) => match (&txn.conditions[..], &txn.then[..]) {
            ([], [Action::Put { key, value, .. }]) => put(key, value),
            _ => txn.actions().next().map_or("txn".into(), |action| other("txn", action.key())),
        },
        Op::Effects(effects) => match effects.iter().next() {
            Some(Effect::Put { key, value, .. }) => put(key, value),
            first => first.and_then(|effect| effect.changed_key()).map_or("redis".into(), |key| other("redis", key)),
        },
        _ => op.name().into(),
    }
}

/// The beginning of a key or value, quoted if it is not printable.
fn shown(bytes: &[u8]) -> String {
    let text = |bytes| String::from_utf8_lossy(&field(bytes)).into_owned();
    if bytes.len() <= SHOWN_BYTES {
        return text(bytes);
    }
    let is_continuation = |at: &usize| bytes[*at] & 0xc0 == 0x80;
    let end = (SHOWN_BYTES - 3..=SHOWN_BYTES).rfind(|at| !is_continuation(at));
    format!("{}…", text(&bytes[..end.unwrap_or(SHOWN_BYTES)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put<'a>(key: &'a [u8], value: &'a [u8]) -> Op<&'a [u8]> {
        Op::Put { key, value, if_absent: false, want_previous: false }
    }

    #[test]
    fn a_write_is_described_briefly_and_its_value_only_with_permission() {
        assert_eq!(describe(&put(b"color", b"blue"), true), "color=blue");
        assert_eq!(describe(&put(b"color", b"blue"), false), "put color");
        assert_eq!(describe(&put(b"\xff", b"a\nb"), true), r#""\xff"="a\x0ab""#);
        let long = format!("a{}", "é".repeat(100));
        assert_eq!(describe(&put(b"k", long.as_bytes()), true), format!("k=a{}…", "é".repeat(23)));
    }
}
