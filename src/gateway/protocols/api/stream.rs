//! The response to a watch, which is a stream of events.
//!
//! An event holds all changes of one revision. So a client that resumes after the last revision that it has seen, at any
//! node, neither misses nor repeats a change (`watch-without-gaps`).
//!
//! The events of a write with several revisions name the last one, and an event follows as soon as the watch has reached it.
//!
//! The current values are read page by page with a [`Scan`], which also sends corrections for keys that change meanwhile.
//!
//! Not here: the bytes of the events (`server_events` for HTTP, and `lean` for a channel).

use super::lean::{self, EventKind, Record};
use super::outlet::Outlet;
use super::response::{ApiError, Delivery, Response};
use super::server_events;
use crate::context::Context;
use crate::monitor::drops::DropReason;
use synod_client::tasks::scan::{Scan, Update};
use synod_proto::kv::{Emptied, KeyChange, KeyChanges, Page, Range, RangeContent, WriteSpan};
use synod_proto::wire::{Outcome, RequestOp, Served};

#[derive(Debug)]
pub(super) struct Stream {
    range: Range,
    /// Reads the current values. `None`: they are sent, or not wanted.
    scan: Option<Box<Scan>>,
    /// The revision of the last event, or the one at which the stream begins.
    position: u64,
    /// Whether anything is sent. That waits for the first reply, so that a refusal has a status of its own.
    has_begun: bool,
}

impl Stream {
    pub(super) fn new(range: Range, after: Option<u64>) -> Stream {
        let scan = after.is_none().then(|| Box::new(Scan::new(range.clone())));
        Stream { scan, range, position: after.unwrap_or(0), has_begun: false }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Whether current values are still to be read.
    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some()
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

    /// Handles the outcome of [`Stream::next_read`], or a reply to [`Stream::watch`]. An error ends the stream.
    pub(super) fn on_reply(
        &mut self,
        context: &mut Context<'_>,
        outlet: &Outlet,
        outcome: Outcome,
    ) -> Result<(), ApiError> {
        match outcome {
            Outcome::Done(Served::Changes(changes)) => self.report(context, outlet, &changes),
            Outcome::Done(Served::Compacted { after }) => {
                let hint = if self.has_previous() {
                    " with their previous values (a watch without prev may work)"
                } else {
                    ""
                };
                let message = format!("this node no longer has all changes after that revision{hint}");
                return Err(ApiError::compacted(&message).with_oldest(after));
            }
            Outcome::Done(served) => match self.scan.as_mut().map(|scan| scan.receive(served)) {
                Some(Ok(Update::Read(page) | Update::Changed(page))) => self.report_values(context, outlet, page),
                Some(Ok(Update::Restart)) => {
                    return Err(ApiError::compacted("the keys change faster than they are received"));
                }
                Some(Err(_)) | None => return Err(ApiError::unexpected()),
            },
            Outcome::NotDone { code, detail, .. } => return Err(ApiError::of_code(code, detail)),
            Outcome::Unknown { .. } => return Err(ApiError::unexpected()),
        }
        Ok(())
    }

    /// Tells an HTTP client why the watch ends, and closes the connection.
    pub(super) fn close(&self, context: &mut Context<'_>, delivery: Delivery, error: ApiError) {
        if !self.has_begun {
            return Response::from(error).send(context, delivery);
        }

        let mut events = Vec::new();
        server_events::push_end(&mut events, &error);
        server_events::send(context, delivery, events);
        context.note_drop(DropReason::WatchEnded, "its watch cannot continue, and the last event says why");
        context.finish(if delivery.is_http_1_1 { "0\r\n\r\n" } else { "" });
    }

    /// Sends the head of an HTTP response, unless that is done. Returns whether events may follow.
    fn begin(&mut self, context: &mut Context<'_>, outlet: &Outlet) -> bool {
        let had_begun = std::mem::replace(&mut self.has_begun, true);
        let Outlet::Http { delivery, .. } = *outlet else { return true };
        if !had_begun {
            server_events::send_head(context, delivery);
        }
        if delivery.is_head {
            context.finish("");
        }
        !delivery.is_head
    }

    /// Sends one page of the initial values as an `initial` event. After the last page, it also sends the revision from
    /// which the watch continues.
    pub(super) fn report_values(&mut self, context: &mut Context<'_>, outlet: &Outlet, page: Page) {
        if !self.begin(context, outlet) {
            return;
        }

        let mut events = Vec::new();
        let content = self.range.content;
        if outlet.is_channel() {
            let puts = page.entries.iter().map(|entry| Record::new(&entry.key, Some(&entry.value.value), content));
            let deletes = page.removed.iter().map(|key| Record::new(key, None, content));
            lean::push_event(&mut events, EventKind::Initial, 0, None, puts.chain(deletes));
        } else {
            server_events::push_initial(&mut events, page, content);
        }

        if let Some(revision) = self.scan.as_ref().and_then(|scan| scan.revision()) {
            self.scan = None;
            self.position = revision;
            push_progress(&mut events, outlet, revision);
        }
        send(context, outlet, events);
    }

    /// Sends one event for each revision in the report, and the position where the client needs it.
    fn report(&mut self, context: &mut Context<'_>, outlet: &Outlet, report: &KeyChanges) {
        let is_first = !self.has_begun;
        if !self.begin(context, outlet) {
            return;
        }

        let mut events = Vec::new();
        if is_first {
            push_progress(&mut events, outlet, self.position);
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
            let last_revision = (write.first < write.last).then_some(write.last);
            let content = self.range.content;
            if outlet.is_channel() {
                let of_changes = own_changes.iter().map(|change| Record::of_change(change, content));
                let records = own_emptied.iter().map(Record::of_emptied).chain(of_changes);
                lean::push_event(&mut events, EventKind::Change, revision, last_revision, records);
            } else {
                server_events::push_change(&mut events, revision, last_revision, own_emptied, own_changes, content);
            }
        }

        // A quiet HTTP watch repeats its position, which keeps proxies from closing it. A channel has pings for that.
        let has_events = !report.changes.is_empty() || !report.emptied.is_empty();
        let is_quiet = !has_events && (report.revision > self.position || !(is_first || outlet.is_channel()));
        // A watch with `prev` or `keys_only` also gets its position after changes, so that a client that reads the
        // history knows when it has all of it.
        let reads_history = self.has_previous() || self.range.content == RangeContent::Keys;
        // The rest of a write may have no key in the range.
        let awaits_end = WriteSpan::among(&report.writes, self.position).is_cut_by(self.position);
        if is_quiet || ((reads_history || awaits_end) && report.revision > self.position) {
            self.position = self.position.max(report.revision);
            push_progress(&mut events, outlet, self.position);
        }

        send(context, outlet, events);
    }
}

/// The first revision that has a change or an emptied range.
fn next_revision(changes: &[KeyChange], emptied: &[Emptied]) -> Option<u64> {
    let changed_at = changes.first().map(|change| change.revision);
    changed_at.into_iter().chain(emptied.first().map(|emptied| emptied.revision)).min()
}

fn push_progress(out: &mut Vec<u8>, outlet: &Outlet, revision: u64) {
    if outlet.is_channel() {
        lean::push_event(out, EventKind::Progress, revision, None, std::iter::empty());
    } else {
        server_events::push_progress(out, revision);
    }
}

fn send(context: &mut Context<'_>, outlet: &Outlet, events: Vec<u8>) {
    match outlet {
        Outlet::Http { delivery, .. } => server_events::send(context, *delivery, events),
        Outlet::Channel(_) if events.is_empty() => {}
        Outlet::Channel(caller) => caller.send_events(context, events),
    }
}
