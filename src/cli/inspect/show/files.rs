//! The parts of files: `IDENTITY`, segments with their units and records, and snapshots with their items.

use super::commands::{configuration, done_fields, entry};
use super::{as_object, hex, id, ids, roster, session, versioned};
use serde_json::{Map, Value, json};
use synod_command::render::put_bytes;
use synod_engine::kv::item::{Item, SessionHead};
use synod_engine::kv::{Expiry, Lifetime};
use synod_engine::storage::Identity;
use synod_engine::storage::segment::SegmentHeader;
use synod_engine::storage::snapshot::Header;
use synod_engine::storage::unit::UnitHeader;
use synod_paxos::Start;
use synod_proto::versions::Capability;
use synod_proto::wire::Record;

pub(super) fn identity(of: &Identity) -> Value {
    json!({
        "format": of.format,
        "node": of.node.0,
        "cluster_name": of.cluster_name,
        "incarnation": of.incarnation.to_string(),
        "log_id": hex(of.log_id),
        "starts": of.starts.iter().map(Start::to_string).collect::<Vec<String>>(),
    })
}

pub(super) fn segment(header: &SegmentHeader) -> Value {
    json!({
        "format": header.format,
        "segment": header.segment,
        "size": header.size,
        "log_id": hex(header.log_id),
    })
}

pub(super) fn unit(header: &UnitHeader) -> Value {
    json!({
        "segment": header.at.segment,
        "at": header.at.offset,
        "bytes": header.length,
        "records": header.records,
        "synced": format!("{}:{}", header.synced.segment, header.synced.offset),
    })
}

pub(super) fn snapshot(header: &Header, format: u32) -> Value {
    let summary = &header.summary;
    let mut shown = json!({
        "format": format,
        "cluster_id": hex(header.cluster_id),
        "slot": summary.slot.0,
        "revision": summary.revision,
        "log_time_ms": summary.log_time.0,
        "digest": hex(summary.digest),
        "content": hex(summary.content),
        "keys": summary.keys,
        "sessions": summary.sessions,
        "clients": summary.clients,
        "protocol": summary.version,
        "bytes": summary.bytes,
        "config": header.config,
        "members": ids(&header.members),
    });

    if Capability::Timeline.is_in(summary.version) {
        let timeline = &summary.timeline;
        shown["ballot"] = timeline.ballot.to_string().into();
        shown["unix_ms"] = timeline.unix_ms.into();
        shown["guarded_until_ms"] = timeline.guarded_until.0.into();
        shown["restored"] = timeline.is_restored.into();
        shown["taken_unix_ms"] = header.taken_unix_ms.into();
    }
    shown
}

pub(super) fn item(of: &Item) -> (&'static str, Value) {
    match of {
        Item::Configuration(of) => ("CONFIGURATION", configuration(of)),
        Item::ClusterConfig(stored) => {
            ("USERS_AND_SETTINGS", json!({ "slot": stored.slot.0, "users_slot": stored.users_slot.0 }))
        }
        Item::User { number, name } => ("USER", json!({ "user_number": number.0, "user": name })),
        Item::Owner(number) => ("OWNER", json!({ "user_number": number.0 })),
        Item::LastChange { unix_ms } => ("LAST_CHANGE", json!({ "unix_ms": unix_ms })),
        Item::Flush(flush) => ("FLUSH", {
            json!({
                "db": flush.db, "revision": flush.revision, "previous_revision": flush.previous_revision,
                "keys": flush.keys, "unix_ms": flush.mark.unix_ms(), "user_number": flush.mark.user().0,
            })
        }),
        Item::PrefixDelete(delete) => ("PREFIX_DELETE", {
            json!({
                "prefix": delete.prefix.escape_ascii().to_string(), "revision": delete.revision, "keys": delete.keys,
                "unix_ms": delete.mark.unix_ms(), "user_number": delete.mark.user().0,
            })
        }),
        Item::Mark(mark) => ("MARK", json!({ "unix_ms": mark.unix_ms(), "user_number": mark.user().0 })),
        Item::Session(head) => ("SESSION", session_head(head)),
        Item::Client(head) => ("CLIENT", {
            json!({
                "client": id(head.id),
                "until_ms": head.until.0,
                "low": head.low,
                "replies": head.replies,
            })
        }),
        Item::Reply { number, valid_until, done } => ("KEPT_REPLY", {
            let mut fields = as_object(json!({ "number": number }));
            if let Some(valid_until) = valid_until {
                fields.insert("valid_until_ms".into(), valid_until.0.into());
            }
            fields.extend(as_object(done_fields(done)));
            Value::Object(fields)
        }),
        Item::Lease { id, head } => ("LEASE", {
            let mut fields = Map::new();
            put_bytes(&mut fields, "lease", id);
            fields.extend(as_object(json!({
                "lease_number": head.number.0, "ttl_ms": head.ttl_ms, "expires_ms": head.deadline.0,
            })));
            Value::Object(fields)
        }),
        Item::Collection { key, head } => ("COLLECTION", {
            let mut fields = Map::new();
            put_bytes(&mut fields, "key", key);
            fields.extend(as_object(json!({
                "kind": head.kind, "created": head.created, "version": head.version, "elements": head.elements,
            })));
            put_expiry(&mut fields, head.expiry);
            Value::Object(fields)
        }),
        Item::Element { subkey, value } => ("ELEMENT", {
            let mut fields = Map::new();
            put_bytes(&mut fields, "subkey", subkey);
            put_bytes(&mut fields, "value", value);
            Value::Object(fields)
        }),
        Item::Key { key, value, expiry } => ("KEY", {
            let mut fields = Map::new();
            put_bytes(&mut fields, "key", key);
            fields.extend(as_object(versioned(value)));
            put_expiry(&mut fields, *expiry);
            Value::Object(fields)
        }),
    }
}

fn put_expiry(fields: &mut Map<String, Value>, expiry: Option<Expiry>) {
    let (name, number) = match expiry.map(Expiry::lifetime) {
        None => return,
        Some(Lifetime::Until(time)) => ("expires_ms", time.0),
        Some(Lifetime::Leased(number)) => ("lease_number", number.0),
    };
    fields.insert(name.into(), number.into());
}

fn session_head(head: &SessionHead) -> Value {
    json!({
        "session": session(head.session),
        "opened_revision": head.opened_revision,
        "last_slot": head.last.slot.0,
        "last_index": head.last.index,
        "last_time_ms": head.last_time.0,
        "low": head.low,
        "replies": head.replies,
    })
}

/// A record of the log: its name and its fields.
pub(in crate::inspect) fn record(of: &Record) -> (&'static str, Value) {
    let fields = match of {
        Record::Promised(ballot) | Record::Used(ballot) => json!({ "ballot": ballot.to_string() }),
        Record::Accepted { slot, ballot, entry: of } | Record::Copied { slot, ballot, entry: of } => json!({
            "slot": slot.0, "ballot": ballot.to_string(), "entry": entry(of),
        }),
        Record::Learned { slot, entry: of } => json!({ "slot": slot.0, "entry": entry(of) }),
        Record::ChosenUpto(slot) | Record::Installed { slot } => json!({ "slot": slot.0 }),
        Record::Roster(of) => json!({ "roster": roster(of) }),
        Record::Lease(ms) => json!({ "lease_ms": ms }),
        Record::Founded => json!({}),
        Record::Recovered { config } => json!({ "config": config }),
        Record::Peer { node, incarnation, start } => json!({
            "node": node.0, "incarnation": incarnation.to_string(), "start": start.to_string(),
        }),
        Record::Life(incarnation) => json!({ "incarnation": incarnation.to_string() }),
        Record::Checkpoint { segment, slot, promised, used, chosen_upto } => json!({
            "segment": segment,
            "slot": slot.0,
            "promised": promised.to_string(),
            "used": used.to_string(),
            "chosen_upto": chosen_upto.0,
        }),
    };
    (of.name(), fields)
}
