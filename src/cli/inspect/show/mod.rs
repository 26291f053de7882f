//! Converts each part of a file, each frame and each record to a JSON object. Names are those of `protocol.md`, with
//! underscores.
//!
//! Ballots are written as `round.node`. Tokens, digests and ids are in hex, since not every JSON reader has 64-bit
//! numbers. Byte strings are text if they are UTF-8, and base64 otherwise.
//!
//! * `files`: the parts of files. `commands`: what clients request, in frames and in entries. `messages`: everything
//!   else that connections carry.

mod commands;
mod files;
mod messages;

pub(super) use commands::entry;
pub(super) use files::record;

use commands::{reply, request};
use files::{identity, item, segment, snapshot, unit};
use messages::{hello, log_mark, message, transfer};
use serde_json::{Map, Value, json};
use synod_command::render::put_bytes;
use synod_engine::storage::inspect::Part;
use synod_paxos::NodeId;
use synod_proto::kv::{SessionRef, Versioned};
use synod_proto::wire::{Frame, RosterEntry, frame};

/// A part of a file: its name and its fields.
pub(super) fn part(part: &Part) -> (&'static str, Value) {
    match part {
        Part::Identity(of) => ("IDENTITY", identity(of)),
        Part::Segment(header) => ("SEGMENT", segment(header)),
        Part::Unit(header) => ("UNIT", unit(header)),
        Part::Record(of) => record(of),
        Part::Unused(bytes) => ("UNUSED", json!({ "bytes": bytes })),
        Part::Snapshot(header, format) => ("SNAPSHOT", snapshot(header, *format)),
        Part::Block { number, items, bytes } => ("BLOCK", json!({ "number": number, "items": items, "bytes": bytes })),
        Part::Item(of) => item(of),
        Part::Trailer { blocks, items, content } => {
            ("TRAILER", json!({ "blocks": blocks, "items": items, "content": hex(*content) }))
        }
        Part::TornTail(what) => ("TORN_TAIL", json!({ "what": what })),
        Part::Damage(kind, what) => ("DAMAGE", json!({ "kind": kind.name(), "what": what })),
    }
}

/// A frame's fields, after the request id if it has one.
pub(super) fn frame(header: frame::Header, of: &Frame) -> Value {
    let mut fields = Map::new();
    if header.request_id > 0 {
        fields.insert("request_id".into(), header.request_id.into());
    }

    fields.extend(as_object(match of {
        Frame::Hello(of) => hello(of),
        Frame::Paxos(of) => message(of),
        Frame::Roster { founded, roster: of } => json!({ "founded": founded, "roster": roster(of) }),
        Frame::Progress(of) => json!({
            "applied": of.applied.0,
            "free_bytes": of.free_bytes,
            "recovering": of.is_recovering,
            "diverged": of.is_diverged,
            "stopping": of.is_stopping,
            "clock_ms": of.clock_ms,
            "quota_bytes": of.quota.bytes,
            "quota_lowered": of.quota.is_lowered,
            "sync_median_us": of.sync_median_us,
            "connected": of.connected.iter().map(|node| node.0).collect::<Vec<_>>(),
            "late": of.late.iter().map(|node| node.0).collect::<Vec<_>>(),
            "trial": of.announces_trial,
            "log_mark": of.log_mark.map(log_mark),
            "config": of.config.as_ref().map(ToString::to_string),
        }),
        Frame::FreeMemory { bytes, usage } => json!({ "bytes": bytes, "usage": usage }),
        Frame::Subscribers(report) => {
            json!({ "base": report.base, "version": report.version, "counts": report.counts.len() })
        }
        Frame::Transfer(of) => transfer(of),
        Frame::Forward { principal, request: of, heartbeat, users_slot } => {
            let mut fields = Map::new();
            put_bytes(&mut fields, "principal", principal);
            fields.insert("request".into(), request(of));
            if let Some(heartbeat) = heartbeat {
                let named = json!({ "ballot": heartbeat.ballot.to_string(), "round": heartbeat.round });
                fields.insert("heartbeat".into(), named);
            }
            if users_slot.0 > 0 {
                fields.insert("users_slot".into(), users_slot.0.into());
            }
            Value::Object(fields)
        }
        Frame::Debug { line, .. } => text("line", line),
        Frame::DebugReply { text: of } => text("text", of),
        Frame::Request(of) => request(of),
        Frame::ForwardReply(of) | Frame::Reply(of) => reply(of),
        Frame::Ping { nonce } | Frame::Pong { nonce } => json!({ "nonce": nonce }),
        Frame::Error { code, detail } => json!({ "code": code.name(), "detail": detail }),
    }));
    Value::Object(fields)
}

fn text(name: &str, bytes: &[u8]) -> Value {
    let mut fields = Map::new();
    put_bytes(&mut fields, name, bytes);
    Value::Object(fields)
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

fn id(of: u128) -> String {
    format!("{of:032x}")
}

fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u16> {
    nodes.into_iter().map(|node| node.0).collect()
}

fn session(of: SessionRef) -> String {
    format!("{:032x}@{}", of.id, of.opened)
}

fn versioned(of: &Versioned) -> Value {
    let mut fields = Map::new();
    put_bytes(&mut fields, "value", &of.value);
    fields.insert("created".into(), of.created.into());
    fields.insert("version".into(), of.version.into());
    Value::Object(fields)
}

fn roster(of: &[RosterEntry]) -> Vec<Value> {
    let entries = of.iter().map(|entry| {
        json!({
            "node": entry.node.0,
            "incarnation": entry.incarnation.to_string(),
            "base_slot": entry.base.slot.0,
            "base_digest": hex(entry.base.digest),
        })
    });
    entries.collect()
}

/// The members of an object that `json!` made.
fn as_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(members) => members,
        other => Map::from_iter([("value".to_owned(), other)]),
    }
}
