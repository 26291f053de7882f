//! Handshakes, the messages of agreement, and pieces of snapshots.

use super::commands::entry;
use super::{as_object, hex, ids, roster};
use serde_json::{Value, json};
use synod_command::render::put_bytes;
use synod_engine::storage::unit::Position;
use synod_paxos::message::{Heartbeat, HeartbeatAck, Promise};
use synod_paxos::{Incarnation, Message, Start, Voter};
use synod_proto::wire::hello::{LogMark, NodeHello};
use synod_proto::wire::{Hello, HelloKind, Transfer};

pub(super) fn transfer(of: &Transfer) -> Value {
    match of {
        Transfer::Offer { slot, bytes, content } => json!({
            "slot": slot.0, "bytes": bytes, "content": hex(*content),
        }),
        Transfer::Inquiry { slot } => json!({ "slot": slot.0, "inquiry": true }),
        Transfer::Stored { slot } => json!({ "slot": slot.0, "stored": true }),
        Transfer::Ask { slot, offset, length } => json!({ "slot": slot.0, "offset": offset, "length": length }),
        Transfer::Chunk { slot, offset, crc, bytes } => {
            let fields = json!({ "slot": slot.0, "offset": offset, "crc": format!("{crc:08x}") });
            let mut fields = as_object(fields);
            put_bytes(&mut fields, "bytes", bytes);
            Value::Object(fields)
        }
    }
}

pub(super) fn hello(of: &Hello) -> Value {
    let mut fields = as_object(json!({
        "versions": [of.version_min, of.version_max],
        "features": hex(of.features),
        "cluster_name": of.cluster_name,
        "cluster_id": hex(of.cluster_id),
    }));

    match &of.kind {
        HelloKind::Client { secret } => {
            fields.insert("kind".into(), "client".into());
            if secret.is_some() {
                fields.insert("has_secret".into(), true.into());
            }
        }
        HelloKind::Node(node) => {
            fields.extend(as_object(node_hello(node)));
            fields.insert("protocol".into(), node.version.into());
            fields.insert("log_time_ms".into(), node.log_time.0.into());
            fields.insert("redis".into(), node.redis.store.clone().into());
            fields.insert("sentinel".into(), node.redis.sentinel.clone().into());
        }
    }
    Value::Object(fields)
}

fn node_hello(of: &NodeHello) -> Value {
    let life = |(incarnation, start): &(Incarnation, Start)| json!({ "incarnation": incarnation.to_string(), "start": start.to_string() });
    json!({
        "kind": "node",
        "node": of.node.0,
        "incarnation": of.incarnation.to_string(),
        "start": of.start.to_string(),
        "remembered": of.remembered.as_ref().map(life),
        "log_mark": of.log_mark.map(log_mark),
        "founded": of.founded,
        "advertise": of.advertise,
        "debug": of.debug,
        "listed": ids(&of.listed),
        "base_slot": of.base.slot.0,
        "base_digest": hex(of.base.digest),
        "roster": roster(&of.roster),
        "lease_ms": of.lease_ms,
        "config": of.config.as_ref().map(ToString::to_string),
    })
}

pub(super) fn log_mark(of: LogMark) -> Value {
    let position = Position::from(of.position).to_string();
    json!({ "incarnation": of.incarnation.to_string(), "start": of.start.to_string(), "position": position })
}

fn voter(of: &Voter) -> Value {
    let generations = of.generations.iter();
    let generations = generations.map(|(node, generation)| format!("{node}:{generation}"));
    json!({
        "incarnation": of.incarnation.to_string(), "generations": generations.collect::<Vec<String>>(),
    })
}

pub(super) fn message(of: &Message) -> Value {
    match of {
        Message::Prepare { ballot, attempt, config, from_slot } => json!({
            "ballot": ballot.to_string(), "attempt": attempt, "config": config, "from_slot": from_slot.0,
        }),
        Message::Promise(of) => promise(of),
        Message::Accept { ballot, config, slot, chosen_upto, entry: of } => json!({
            "ballot": ballot.to_string(),
            "config": config,
            "slot": slot.0,
            "chosen_upto": chosen_upto.0,
            "entry": entry(of),
        }),
        Message::Accepted { ballot, first, last, voter: of } => json!({
            "ballot": ballot.to_string(), "first": first.0, "last": last.0, "voter": voter(of),
        }),
        Message::Nack { ballot, promised } => json!({
            "ballot": ballot.to_string(), "promised": promised.to_string(),
        }),
        Message::PreVote { attempt, highest } => json!({ "attempt": attempt, "highest": highest.to_string() }),
        Message::PreVoteAnswer { attempt, granted, highest, voter: of } => json!({
            "attempt": attempt, "granted": granted, "highest": highest.to_string(), "voter": voter(of),
        }),
        Message::Heartbeat(of) => heartbeat(of),
        Message::HeartbeatAck(of) => heartbeat_ack(of),
        Message::Fetch { from, to } => json!({ "from": from.0, "to": to.0 }),
        Message::Chosen { first, entries, chosen_upto } => json!({
            "first": first.0,
            "entries": entries.iter().map(entry).collect::<Vec<Value>>(),
            "chosen_upto": chosen_upto.0,
        }),
        Message::HandOver { ballot } | Message::Release { ballot } => json!({ "ballot": ballot.to_string() }),
        Message::Pause { ms } => json!({ "ms": ms }),
        Message::ReadPosition { ask, confirmation } => {
            let mut fields = json!({ "start": hex(ask.start), "ask": ask.number });
            if let Some(confirmation) = confirmation {
                fields["ballot"] = confirmation.ballot.to_string().into();
            }
            fields
        }
        Message::ReadPositionAnswer { ask, ballot, chosen_upto, log_time } => with_optional(
            json!({
                "start": hex(ask.start), "ask": ask.number, "ballot": ballot.to_string(), "chosen_upto": chosen_upto.0,
            }),
            "log_time_ms",
            log_time.map(|time| time.0),
        ),
        Message::Recover { incarnation, nonce, attempt, from_slot, config } => json!({
            "config": config,
            "incarnation": incarnation.to_string(),
            "nonce": hex(*nonce),
            "attempt": attempt,
            "from_slot": from_slot.0,
        }),
        Message::RecoverAnswer(of) => {
            let lives = of.lives.iter().map(|(node, life)| {
                json!({
                    "node": node.0,
                    "incarnation": life.incarnation.to_string(),
                    "start": life.start.to_string(),
                })
            });
            json!({
                "nonce": hex(of.nonce),
                "highest": of.highest.to_string(),
                "lives": lives.collect::<Vec<Value>>(),
                "promise": promise(&of.promise),
            })
        }
        Message::Forgotten { incarnation, ballot, slot } => json!({
            "incarnation": incarnation.to_string(), "ballot": ballot.to_string(), "slot": slot.0,
        }),
    }
}

fn promise(of: &Promise) -> Value {
    let accepted = of.accepted.iter().map(|accepted| {
        json!({
            "slot": accepted.slot.0,
            "ballot": accepted.ballot.to_string(),
            "chosen": accepted.chosen,
            "entry": entry(&accepted.entry),
        })
    });

    json!({
        "ballot": of.ballot.to_string(),
        "attempt": of.attempt,
        "first": of.first.0,
        "last": of.last.0,
        "is_last": of.is_last,
        "chosen_upto": of.chosen_upto.0,
        "log_time_ms": of.log_time.0,
        "voter": voter(&of.voter),
        "accepted": accepted.collect::<Vec<Value>>(),
    })
}

fn heartbeat(of: &Heartbeat) -> Value {
    let fields = json!({
        "ballot": of.ballot.to_string(),
        "round": of.round,
        "chosen_upto": of.chosen_upto.0,
        "confirmed_ms": of.confirmed_ms,
        "echo_ms": of.echo_ms,
        "applied": of.applied.0,
        "digest": hex(of.digest),
        "agreed": of.agreed.0,
        "agreed_digest": hex(of.agreed_digest),
    });
    with_optional(fields, "log_time_ms", of.log_time.map(|time| time.0))
}

/// Adds a field that older builds leave out.
fn with_optional(mut object: Value, name: &str, number: Option<u64>) -> Value {
    if let Some(number) = number {
        object[name] = number.into();
    }
    object
}

fn heartbeat_ack(of: &HeartbeatAck) -> Value {
    let fields = json!({
        "ballot": of.ballot.to_string(),
        "round": of.round,
        "chosen_upto": of.chosen_upto.0,
        "clock_ms": of.clock_ms,
        "free_bytes": of.free_bytes,
        "applied": of.applied.0,
        "digest": hex(of.digest),
        "voter": voter(&of.voter),
    });
    with_optional(fields, "unix_ms", of.unix_ms)
}
