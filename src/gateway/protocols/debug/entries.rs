//! `entries`: applied entries from the learner's cache, for `synod archive`. Invariants:
//! * `archive-holds-only-chosen`: Only applied entries are sent, and only by a member whose state is not in doubt.
//! * `archive-never-holds-cluster`: A node keeps nothing for an archiver, and reads no file for it.

use super::reply;
use crate::context::Context;
use crate::host::Node;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use synod_paxos::{Health, Message, Replica, Slot};
use synod_proto::wire::Frame;
use synod_proto::wire::frame::{self, CHOSEN_CHUNK_BYTES};

/// Writes the reply with the entries from `from` to at most `last`.
pub(super) fn show(out: &mut Vec<u8>, json: bool, context: &Context<'_>, node: &Node<'_>, from: Slot, last: Slot) {
    let machine = node.machine;
    let digests = machine.replica().digests();
    if let Err(code) = machine.identity().check_belongs() {
        return reply::err(out, code.name(), "this node is not a member of a running cluster");
    }
    if digests.health() != Health::Sound {
        return reply::err(out, "diverged", "the state of this node differs from that of another");
    }

    let state = machine.state();
    let learner = machine.replica().learner();
    let fingerprint = |slot: Slot| {
        json!({
            "slot": slot.0,
            "digest": digests.digest_at(slot).map(|digest| format!("{digest:016x}")),
            "crc": learner.entry(slot).map(|entry| entry.crc),
        })
    };
    let members = machine.node_list(context.now).nodes.into_iter().map(|member| member.advertise);
    let view = json!({
        "cluster_id": format!("{:016x}", machine.identity().cluster_id()),
        "members": Vec::from_iter(members.filter(|address| !address.is_empty())),
        "unix_ms": context.unix_us() / 1000,
        "revision": state.revision(),
        "applied": fingerprint(state.applied()),
        "before": fingerprint(from.prev()),
    });

    match chosen_frame(machine.replica(), from, last.min(state.applied())) {
        Some(frame) => show_with_frame(out, json, &view, &STANDARD.encode(frame)),
        None => reply::show(out, json, &view),
    }
    reply::ok(out, "");
}

/// Writes the view with one more field. Base64 needs no escaping, and searching it for special characters would cost more
/// than all the rest.
fn show_with_frame(out: &mut Vec<u8>, json: bool, view: &Value, base64: &str) {
    let (head, tail) = if json {
        let fields = view.as_object().into_iter().flatten().map(|(name, value)| format!("\"{name}\":{value},"));
        (format!("{{{}\"frame\":\"", String::from_iter(fields)), "\"}\n")
    } else {
        reply::show(out, json, view);
        ("frame ".into(), "\n")
    };
    out.reserve(head.len() + base64.len() + tail.len() + "OK\n".len());
    for part in &[&head, base64, tail] {
        out.extend_from_slice(part.as_bytes());
    }
}

/// A CHOSEN frame with as many of these entries as fit. `None`: there are none, or the first has left the cache.
fn chosen_frame(replica: &Replica, first: Slot, last: Slot) -> Option<Vec<u8>> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for slot in first.0..=last.0 {
        let entry = replica.learner().entry(Slot(slot))?;
        bytes += frame::chosen_entry_bytes(entry);
        if bytes > CHOSEN_CHUNK_BYTES && !entries.is_empty() {
            break;
        }
        entries.push(entry.clone());
    }
    if entries.is_empty() {
        return None;
    }

    let mut encoded = Vec::with_capacity(bytes + 2 * frame::HEADER_BYTES);
    frame::encode(&Frame::Paxos(Message::Chosen { first, entries, chosen_upto: last }), 0, &mut encoded);
    Some(encoded)
}
