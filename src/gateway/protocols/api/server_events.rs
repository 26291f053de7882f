//! The events of a watch as HTTP has them: server-sent events with JSON.
//!
//! The id of an event is its revision. Those with initial values have no id, because a client cannot resume until it has all
//! of them.

use super::json::Object;
use super::keys::{Item, write_provenance};
use super::response::{ApiError, Delivery, NO_EMBEDDING};
use crate::context::Context;
use crate::protocols::http::head::{NOTHING_RUNS, ResponseHead};
use synod_proto::kv::{DetailedTransition, Details, Emptied, KeyChange, Page, RangeContent, TypedValue};

pub(super) fn push_initial(out: &mut Vec<u8>, page: Page, content: RangeContent) {
    let puts = page.entries.into_iter().map(|entry| (entry.key, Some(entry.value)));
    let changes = puts.chain(page.removed.into_iter().map(|key| (key, None)));
    push_event(out, "initial", None, |object| {
        object.array("changes", changes, |object, (key, found)| {
            let (version, value) = found.map(|found| (found.version, found.value)).unzip();
            write_change(object, &KeyChange { revision: 0, key, value }, content);
            object.optional("version", version);
        });
    });
}

pub(super) fn push_change(
    out: &mut Vec<u8>,
    revision: u64,
    last_revision: Option<u64>,
    emptied: &[Emptied],
    changes: &[KeyChange],
    content: RangeContent,
) {
    push_event(out, "change", Some(revision), |object| {
        object.value("revision", &revision);
        object.optional("last_revision", last_revision);
        if !emptied.is_empty() {
            object.array("emptied", emptied, write_emptied);
        }
        object.array("changes", changes, |object, change| write_change(object, change, content));
    });
}

pub(super) fn push_end(out: &mut Vec<u8>, error: &ApiError) {
    push_event(out, "end", None, |object| error.write(object));
}

pub(super) fn push_progress(out: &mut Vec<u8>, revision: u64) {
    push_event(out, "progress", Some(revision), |object| object.value("revision", &revision));
}

/// Queues the head of the response. It announces chunks, because otherwise many HTTP libraries would wait for a
/// full buffer before they pass an event on.
pub(super) fn send_head(context: &mut Context<'_>, delivery: Delivery) {
    context.shared.monitor.metrics.http += 1;
    let chunked = if delivery.is_http_1_1 { "Transfer-Encoding: chunked\r\n" } else { "" };
    let unix_us = context.unix_us();
    let common_headers = context.shared.common_headers.at(unix_us, delivery.cluster);

    let head = ResponseHead {
        status: "200 OK",
        headers: &[common_headers, NO_EMBEDDING, chunked, "X-Accel-Buffering: no\r\n"],
        content_type: Some("text/event-stream"),
        content_length: None,
        policy: NOTHING_RUNS,
        is_last: true,
    };
    context.client.buffers.output.push_with(|out| head.write(out));
}

pub(super) fn send(context: &mut Context<'_>, delivery: Delivery, mut events: Vec<u8>) {
    if delivery.is_http_1_1 {
        context.write(&mut format!("{:x}\r\n", events.len()).into_bytes());
        events.extend_from_slice(b"\r\n");
    }
    context.write(&mut events);
}

/// Writes one change. Depending on what the watch has asked for, details and the previous entry are unpacked first.
fn write_change(object: &mut Object<'_>, change: &KeyChange, content: RangeContent) {
    let mut details = Details::default();
    let mut change = change.clone();
    let mut before = None;
    if content.has_previous()
        && let Some(DetailedTransition { transition, details: of_change, previous, .. }) = change.detailed_transition()
    {
        before = Some((transition.created, transition.previous.map(|entry| Item::new(previous, entry))));
        details = of_change;
        change = transition.change;
    } else if content == RangeContent::Details
        && let Some(split) = change.split_details()
    {
        (details, change) = split;
    }

    object.value("change", if change.value.is_some() { "put" } else { "delete" });
    object.bytes("key", &change.key);
    if content != RangeContent::Keys {
        match change.typed_value() {
            Some(TypedValue::String(value)) => object.bytes("value", &value),
            // A collection gets an empty value, because clients may rely on a value in every put.
            Some(TypedValue::Collection(name)) => {
                object.value("value", "");
                object.value("type", name);
            }
            None => {}
        }
    }

    write_provenance(object, &details);
    if let Some(provenance) = details.provenance {
        object.value("cause", provenance.cause.name());
    }

    if let Some((created, previous)) = before {
        object.optional("created", created);
        if let Some(previous) = previous {
            object.object("previous", |object| previous.write(object, true));
        }
    }
}

fn write_emptied(object: &mut Object<'_>, emptied: &Emptied) {
    object.bytes("start", &emptied.start);
    if !emptied.end.is_empty() {
        object.bytes("end", &emptied.end);
    }
}

/// JSON has no line break, so no key or value can end the event or add a field.
fn push_event(out: &mut Vec<u8>, name: &str, id: Option<u64>, fill: impl FnOnce(&mut Object<'_>)) {
    out.extend_from_slice(b"event: ");
    out.extend_from_slice(name.as_bytes());
    if let Some(id) = id {
        out.extend_from_slice(b"\nid: ");
        out.extend_from_slice(itoa::Buffer::new().format(id).as_bytes());
    }
    out.extend_from_slice(b"\ndata: ");
    Object::write(out, fill);
    out.extend_from_slice(b"\n\n");
}
