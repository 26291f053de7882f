//! Watches as server-sent events.
//!
//! An event holds all changes of one revision, and its id is that revision. So a client that resumes after the last id
//! that it has seen, at any node, neither misses nor repeats a change (`watch-without-gaps`).
//!
//! The events of a write with several revisions name the last one, and an event follows as soon as the watch has reached it.
//!
//! The current values are read page by page with a [`Scan`], which also sends corrections for keys that change
//! meanwhile. Their events have no id, because a client cannot resume until it has all of them.

use super::arguments::{Arguments, decimal};
use super::at::At;
use super::call::{Call, CallStep, Facts, Freshness};
use super::json::Object;
use super::keys::{Item, write_provenance};
use super::response::{ApiError, Delivery, NO_EMBEDDING, Response};
use crate::context::Context;
use crate::monitor::drops::DropReason;
use crate::protocols::http::head::{NOTHING_RUNS, ResponseHead};
use bytes::Bytes;
use synod_client::tasks::scan::{Scan, Update};
use synod_proto::kv::{
    DetailedTransition, Details, Done, Emptied, KeyChange, KeyChanges, Page, Query, Range, RangeContent, TypedValue,
    WriteSpan,
};
use synod_proto::wire::{Outcome, RequestOp, Served};

/// A watch whose stream has not begun. A linearizable read first finds the current revision, because this node may be
/// behind.
#[derive(Debug)]
struct Start {
    range: Range,
    after: At,
    /// Overrides `after`.
    last_id: Option<u64>,
    is_initial: bool,
}

/// The call that starts a watch. A client that resumes with `Last-Event-ID` does not get the initial values again.
pub(super) fn watch(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let mut range = match (arguments.bytes("key"), arguments.bytes("prefix")) {
        (Some(key), None) if !key.is_empty() => Range::of_key(key),
        (None, Some(prefix)) => Range::of_prefix(prefix),
        _ => {
            let message = "give either key or prefix; an empty prefix watches all keys";
            return Err(ApiError::bad_request(message));
        }
    };
    range.content = if arguments.flag("keys_only")? {
        RangeContent::Keys
    } else {
        RangeContent::Details
    };

    let wrong = || ApiError::bad_request("Last-Event-ID must be the id of an event, which is a revision");
    let last_id = arguments.headers.last_event_id.filter(|id| !id.is_empty());
    let last_id = last_id.map(|id| decimal(id.as_bytes()).ok_or_else(wrong)).transpose()?;

    let after = At::of(arguments, "after")?;
    let is_initial = arguments.flag("initial")?;
    if is_initial && after.is_given() {
        return Err(ApiError::bad_request("initial cannot be combined with after"));
    }
    if arguments.flag("prev")? {
        if is_initial || range.content == RangeContent::Keys {
            return Err(ApiError::bad_request("prev cannot be combined with initial or keys_only"));
        }
        range = range.with_previous();
    }

    // This is a header, because a node of the last release would refuse an unknown parameter.
    range.reports_emptied = match arguments.headers.emptied {
        None | Some("false") => false,
        Some("true") if !range.content.has_previous() => true,
        Some("true") => return Err(ApiError::bad_request("prev cannot be combined with Synod-Emptied")),
        Some(_) => return Err(ApiError::bad_request("Synod-Emptied must be true or false")),
    };

    Ok(Box::new(Start { range, after, last_id, is_initial: is_initial && last_id.is_none() }))
}

impl Call for Start {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        if self.is_initial {
            return Ok(CallStep::Watch { range: self.range.clone(), after: None });
        }
        if let Some(lookup) = self.after.lookup(Freshness::Linearizable)
            && self.last_id.is_none()
        {
            return Ok(lookup);
        }

        let range = Range { limit: 1, content: RangeContent::Count, ..self.range.clone() };
        Ok(CallStep::read(Query::Range(range), Freshness::Linearizable))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        self.after.receive(&done);
        let after = self.last_id.or(self.after.revision()).unwrap_or(done.revision);
        if after > done.revision {
            return Err(ApiError::compacted("this cluster has not reached that revision").at(done.revision));
        }
        let range = self.range.clone();
        Ok(CallStep::Watch { range, after: Some(after) })
    }
}

/// The response to a watch.
#[derive(Debug)]
pub(super) struct Stream {
    range: Range,
    /// Reads the current values. `None`: they are sent, or not wanted.
    scan: Option<Box<Scan>>,
    pub(super) delivery: Delivery,
    /// The id of the last event, or the revision at which the stream begins.
    position: u64,
    /// Whether the head is sent. It waits for the first reply, so that a refusal has a status of its own.
    has_begun: bool,
}

impl Stream {
    pub(super) fn new(range: Range, after: Option<u64>, delivery: Delivery) -> Stream {
        Stream {
            scan: after.is_none().then(|| Box::new(Scan::new(range.clone()))),
            range,
            delivery: Delivery { is_last: true, ..delivery },
            position: after.unwrap_or(0),
            has_begun: false,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    fn has_previous(&self) -> bool {
        self.range.content.has_previous()
    }

    /// The read of the next current values. `None`: the changes follow.
    pub(super) fn next_read(&self) -> Option<RequestOp> {
        self.scan.as_ref()?.next_op()
    }

    /// The request for the changes.
    pub(super) fn watch(&self) -> RequestOp {
        RequestOp::Watch { range: self.range.clone(), after: self.position }
    }

    /// Handles the outcome of [`Stream::next_read`], or a reply to [`Stream::watch`].
    pub(super) fn on_reply(&mut self, context: &mut Context<'_>, outcome: Outcome) {
        let error = match outcome {
            Outcome::Done(Served::Changes(changes)) => return self.report(context, &changes),
            Outcome::Done(Served::Compacted { after }) => {
                let hint = if self.has_previous() {
                    " with their previous values (a watch without prev may work)"
                } else {
                    ""
                };
                ApiError::compacted(&format!("this node no longer has all changes after that revision{hint}"))
                    .with_oldest(after)
            }
            Outcome::Done(served) => match self.scan.as_mut().map(|scan| scan.receive(served)) {
                Some(Ok(Update::Read(page) | Update::Changed(page))) => return self.report_values(context, page),
                Some(Ok(Update::Restart)) => ApiError::compacted("the keys change faster than they are received"),
                Some(Err(_)) | None => ApiError::unexpected(),
            },
            Outcome::NotDone { code, detail, .. } => ApiError::of_code(code, detail),
            Outcome::Unknown { .. } => ApiError::unexpected(),
        };
        self.end(context, error);
    }

    /// Tells the client why the watch ends, and closes the connection.
    pub(super) fn end(&mut self, context: &mut Context<'_>, error: ApiError) {
        if !self.has_begun {
            return Response::from(error).send(context, self.delivery);
        }
        let mut events = Vec::new();
        push_event(&mut events, "end", None, |object| error.write(object));
        self.send(context, events);
        context.note_drop(DropReason::WatchEnded, "its watch cannot continue, and the last event says why");
        context.finish(if self.delivery.is_http_1_1 { "0\r\n\r\n" } else { "" });
    }

    /// Sends the head, unless that is done. Returns whether events may follow.
    fn begin(&mut self, context: &mut Context<'_>) -> bool {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.send_head(context);
        }
        if self.delivery.is_head {
            context.finish("");
        }
        !self.delivery.is_head
    }

    /// Sends one page of the initial values as an `initial` event. After the last page, it also sends the revision from
    /// which the watch continues.
    fn report_values(&mut self, context: &mut Context<'_>, page: Page) {
        if !self.begin(context) {
            return;
        }

        let puts = page.entries.into_iter().map(|entry| (entry.key, Some(entry.value)));
        let changes = puts.chain(page.removed.into_iter().map(|key| (key, None)));
        let mut events = Vec::new();
        push_event(&mut events, "initial", None, |object| {
            object.array("changes", changes, |object, (key, found)| {
                let (version, value) = found.map(|found| (found.version, found.value)).unzip();
                self.write_change(object, &KeyChange { revision: 0, key, value });
                object.optional("version", version);
            });
        });

        if let Some(revision) = self.scan.as_ref().and_then(|scan| scan.revision()) {
            self.scan = None;
            self.position = revision;
            push_progress(&mut events, revision);
        }
        self.send(context, events);
    }

    /// Sends one event for each revision in the report, and the position where the client needs it.
    fn report(&mut self, context: &mut Context<'_>, report: &KeyChanges) {
        let is_first = !self.has_begun;
        if !self.begin(context) {
            return;
        }

        let mut events = Vec::new();
        if is_first {
            push_progress(&mut events, self.position);
        }

        let mut changes = &report.changes[..];
        let mut emptied = &report.emptied[..];
        while let Some(revision) = next_revision(changes, emptied) {
            let (own_changes, later_changes) = changes.split_at(changes.partition_point(|it| it.revision == revision));
            let (own_emptied, later_emptied) = emptied.split_at(emptied.partition_point(|it| it.revision == revision));
            changes = later_changes;
            emptied = later_emptied;

            self.position = revision;
            let write = WriteSpan::among(&report.writes, revision);
            push_event(&mut events, "change", Some(revision), |object| {
                object.value("revision", &revision);
                object.optional("last_revision", (write.first < write.last).then_some(write.last));
                if !own_emptied.is_empty() {
                    object.array("emptied", own_emptied, write_emptied);
                }
                object.array("changes", own_changes, |object, change| self.write_change(object, change));
            });
        }

        // A quiet watch repeats its position, which also keeps proxies from closing it.
        let has_events = !report.changes.is_empty() || !report.emptied.is_empty();
        let is_quiet = !has_events && (!is_first || report.revision > self.position);
        // A watch with `prev` or `keys_only` also gets its position after changes, so that a client that reads the
        // history knows when it has all of it.
        let reads_history = self.has_previous() || self.range.content == RangeContent::Keys;
        // The rest of a write may have no key in the range.
        let awaits_end = WriteSpan::among(&report.writes, self.position).is_cut_by(self.position);
        if is_quiet || ((reads_history || awaits_end) && report.revision > self.position) {
            self.position = self.position.max(report.revision);
            push_progress(&mut events, self.position);
        }

        self.send(context, events);
    }

    /// Writes one change. Depending on what the watch has asked for, details and the previous entry are unpacked first.
    fn write_change(&self, object: &mut Object<'_>, change: &KeyChange) {
        let mut details = Details::default();
        let mut change = change.clone();
        let mut before = None;
        if self.has_previous()
            && let Some(DetailedTransition { transition, details: of_change, previous, .. }) =
                change.detailed_transition()
        {
            before = Some((transition.created, transition.previous.map(|entry| Item::new(previous, entry))));
            details = of_change;
            change = transition.change;
        } else if self.range.content == RangeContent::Details
            && let Some(split) = change.split_details()
        {
            (details, change) = split;
        }

        object.value("change", if change.value.is_some() { "put" } else { "delete" });
        object.bytes("key", &change.key);
        if self.range.content != RangeContent::Keys {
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

    /// Queues the head of the response. It announces chunks, because otherwise many HTTP libraries would wait for a
    /// full buffer before they pass an event on.
    fn send_head(&self, context: &mut Context<'_>) {
        context.shared.monitor.metrics.http += 1;
        let chunked = if self.delivery.is_http_1_1 { "Transfer-Encoding: chunked\r\n" } else { "" };
        let unix_us = context.unix_us();
        let common_headers = context.shared.common_headers.at(unix_us, self.delivery.cluster);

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

    fn send(&self, context: &mut Context<'_>, mut events: Vec<u8>) {
        if self.delivery.is_http_1_1 {
            context.write(&mut format!("{:x}\r\n", events.len()).into_bytes());
            events.extend_from_slice(b"\r\n");
        }
        context.write(&mut events);
    }
}

/// The first revision that has a change or an emptied range.
fn next_revision(changes: &[KeyChange], emptied: &[Emptied]) -> Option<u64> {
    let changed_at = changes.first().map(|change| change.revision);
    changed_at.into_iter().chain(emptied.first().map(|emptied| emptied.revision)).min()
}

fn write_emptied(object: &mut Object<'_>, emptied: &Emptied) {
    object.bytes("start", &emptied.start);
    if !emptied.end.is_empty() {
        object.bytes("end", &emptied.end);
    }
}

fn push_progress(out: &mut Vec<u8>, revision: u64) {
    push_event(out, "progress", Some(revision), |object| object.value("revision", &revision));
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
