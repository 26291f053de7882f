//! What the newest entries hold, as short texts for the arrows and slots of the live view.
//!
//! The node that serves the page reads its own copies. Reports name an entry only by its checksum, so no value passes
//! through them to `synod trace` or into a bundle.

use crate::trace::report::single_write;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use synod_command::render::field;
use synod_engine::machine::Machine;
use synod_paxos::{Entry, EntryKind, Slot};
use synod_proto::kv::{Action, Command, Effect, EntryContent, Op, Writer};
use synod_proto::wire::body;

/// Maximum number of writes that are described for one entry.
const WRITES_MAX: usize = 3;
/// Older entries are left out after this many bytes. A command may be a large transaction, and the node serves no client
/// while it decodes one.
const READ_BYTES_MAX: usize = 2 << 20;
/// Bytes of a key or value that are shown.
const SHOWN_BYTES: usize = 48;

/// What all copies of a write have in common: the id of its client, and its number.
type WriteName = (u128, u64);

/// The last `count` entries that the node has in memory. Their `state` tells a chosen entry from the node's own vote or
/// proposal. Without `shows_values`, writes name only their keys.
pub(crate) fn newest(machine: &Machine, count: usize, shows_values: bool) -> Value {
    let from = machine.consensus().last_slot().0.saturating_sub(count as u64) + 1;
    let slots = machine.slots(Slot(from), count);

    // Go from the newest entry backwards, so that the limit on bytes cuts off the oldest.
    let mut entries = Vec::new();
    let mut bytes = 0;
    for view in slots.iter().rev() {
        let Some(entry) = &view.entry else { continue };
        entries.push((view.slot, view.state.name(), entry));
        if entry.kind == EntryKind::Batch {
            bytes += entry.body.len();
        }
        if bytes >= READ_BYTES_MAX {
            break;
        }
    }

    // Only the writes that are described need their first slot, but that may have them at any place.
    let described = entries.iter().flat_map(|(_, _, entry)| body::first_commands(entry).take(WRITES_MAX));
    let mut first_slots: BTreeMap<WriteName, Option<Slot>> =
        described.filter_map(|command| Some((name_of(&command)?, None))).collect();

    let mut rows = Vec::new();
    for (slot, state, entry) in entries.into_iter().rev() {
        let mut row = content(slot, entry, &first_slots, shows_values);
        row["slot"] = slot.0.into();
        row["state"] = state.into();
        row["checksum"] = entry.crc.into();
        row["commands"] = body::command_count(entry).into();
        rows.push(row);

        if matches!(state, "chosen" | "applied") {
            for name in body::first_commands(entry).filter_map(|command| name_of(&command)) {
                if let Some(first) = first_slots.get_mut(&name) {
                    first.get_or_insert(slot);
                }
            }
        }
    }
    rows.into()
}

/// `None`: the command is no write of a client. One that settles a write has the name of that write.
fn name_of(command: &Command<&[u8]>) -> Option<WriteName> {
    if command.number == 0 || matches!(command.op, Op::Settle | Op::Release) {
        return None;
    }
    match command.writer {
        Writer::Session(session) => Some((session.id, command.number)),
        Writer::Client { id, .. } | Writer::Keyed { id, .. } => Some((id, command.number)),
    }
}

/// The fields of a row that say what the entry holds. `first_slots`: the earlier slots in which writes were chosen.
fn content(slot: Slot, entry: &Entry, first_slots: &BTreeMap<WriteName, Option<Slot>>, shows_values: bool) -> Value {
    let name = match entry.kind {
        EntryKind::Batch => {
            let mut writes = Vec::new();
            let mut retry_of = None;
            for command in body::first_commands(entry).take(WRITES_MAX) {
                let words = describe(&command.op, shows_values);
                let first_slot = name_of(&command).and_then(|name| *first_slots.get(&name)?);
                writes.push(if first_slot.is_some() { format!("retry of {words}") } else { words });
                retry_of = retry_of.or(first_slot);
            }
            return json!({ "writes": writes, "retry_of": retry_of.map(|slot| slot.0) });
        }
        EntryKind::Part => {
            let Ok(EntryContent::Part(part)) = body::content::<&[u8]>(entry) else {
                return json!({ "writes": ["part of a large write"] });
            };
            let place = |slot: Slot| slot.0.saturating_sub(part.first.0) + 1;
            let words = format!("part {} of {} of a large write", place(slot), place(part.last));
            return json!({ "writes": [words], "last_part": part.last.0 });
        }
        EntryKind::Noop => "no-op",
        EntryKind::Config => "members",
        EntryKind::Version => "version",
        EntryKind::ClusterConfig => "users and settings",
        EntryKind::Grace => "more time for leases",
        EntryKind::Unknown(_) => "unknown",
    };
    json!({ "writes": [name] })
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
        Op::DelPrefix { prefix } => other("del prefix", prefix),
        Op::Txn(txn) => match single_write(txn) {
            Some((_, Action::Put { key, value, .. } | Action::PutWithLease { key, value, .. })) => put(key, value),
            Some((name, action)) => other(name, action.key()),
            None => txn.actions().next().map_or("txn".into(), |action| other("txn", action.key())),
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
