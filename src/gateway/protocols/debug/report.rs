//! What this node knows of the recent past, for a trace of the cluster.
//!
//! Not here: its JSON, and joining the reports of several nodes ([`trace`](crate::trace)).

use super::views;
use crate::context::Context;
use crate::host::Node;
use crate::monitor::event_log::{Excerpt, LoggedEvent};
use crate::trace::event::ProtocolEvent;
use crate::trace::report::SlotTimes;
use crate::trace::{Event, Report};
use serde_json::Value;
use std::collections::BTreeSet;

/// The report of this node, with at most `count` events, requests and slots. `rows`: further limits for requests and
/// for slots.
pub(crate) fn report(context: &Context<'_>, node: &Node<'_>, count: usize, rows: (usize, usize)) -> Report {
    let rows = (count.min(rows.0), count.min(rows.1));
    report_with(context, node, context.shared.monitor.event_log.excerpt(count), rows)
}

/// The report of this node whose events are the messages of its last election.
pub(crate) fn election_report(context: &Context<'_>, node: &Node<'_>) -> Report {
    let election = context.shared.monitor.event_log.election();
    let newest = election.iter().map(LoggedEvent::report).collect();
    report_with(context, node, Excerpt { earlier_writes: Vec::new(), newest }, (0, 0))
}

/// `rows`: the limits for requests and for slots.
fn report_with(context: &Context<'_>, node: &Node<'_>, excerpt: Excerpt, rows: (usize, usize)) -> Report {
    let log = &context.shared.monitor.event_log;
    let now_us = context.now.0 / 1000;
    let rates = match views::metrics(context, node) {
        Value::Object(counters) => counters,
        _ => serde_json::Map::new(),
    };

    let slots = choose_slots(log.recorder.slots(context.shared.config.node), &excerpt.earlier_writes, rows.1);
    let events_from_us = excerpt.newest.first().map_or(now_us, |event| event.at_us);
    let mut events = excerpt.earlier_writes;
    events.extend(excerpt.newest);

    let mut report = Report {
        node: context.shared.config.node,
        problem: None,
        unix_us: context.unix_us(),
        now_us,
        start: node.machine.identity().own_start().to_string(),
        build: env!("CARGO_PKG_VERSION").into(),
        status: context.status(node),
        events_from_us,
        events_missed: log.count() - events.len() as u64,
        events,
        requests: newest(log.recorder.requests(), rows.0),
        slowest: log.recorder.slowest(context.now, context.shared.config.node),
        slots,
        sync_us: log.recorder.syncs(),
        rates,
    };

    if let Some(redactor) = context.redactor() {
        redactor.report(&mut report);
    }
    report
}

/// At most `count` of the slots. They are the newest, but up to a quarter of the space goes to those of `earlier_writes`,
/// which idle no-ops would displace otherwise.
fn choose_slots(mut slots: Vec<SlotTimes>, earlier_writes: &[Event], count: usize) -> Vec<SlotTimes> {
    let frames = earlier_writes.iter().filter_map(|event| match &event.what {
        ProtocolEvent::Sent(frame) | ProtocolEvent::Received(frame) => Some(frame),
        _ => None,
    });
    let written: BTreeSet<_> = frames.filter_map(|frame| frame.slot).collect();

    let recent = slots.split_off(slots.len().saturating_sub(count));
    slots.retain(|times| written.contains(&times.slot));
    let mut chosen = newest(slots, count / 4);
    chosen.extend(newest(recent, count - chosen.len()));
    chosen
}

/// The last `count` of them.
fn newest<T>(mut all: Vec<T>, count: usize) -> Vec<T> {
    all.drain(..all.len().saturating_sub(count));
    all
}
