//! What this node knows of the recent past, for a trace of the cluster.
//!
//! Not here: its JSON, and joining the reports of several nodes ([`trace`](crate::trace)).

use super::views;
use crate::context::Context;
use crate::host::Node;
use crate::monitor::event_log::LoggedEvent;
use crate::trace::{Event, Report};
use serde_json::Value;

/// The report of this node, with at most `count` of its newest events, requests and slots. `rows`: further limits for
/// requests and for slots.
pub(crate) fn report(context: &Context<'_>, node: &Node<'_>, count: usize, rows: (usize, usize)) -> Report {
    let log = &context.shared.monitor.event_log;
    let (_, last) = log.since(log.last(count));
    let rows = (count.min(rows.0), count.min(rows.1));
    report_with(context, node, last.map(LoggedEvent::report).collect(), rows)
}

/// The report of this node whose events are the messages of its last election.
pub(crate) fn election_report(context: &Context<'_>, node: &Node<'_>) -> Report {
    let election = context.shared.monitor.event_log.election();
    report_with(context, node, election.iter().map(LoggedEvent::report).collect(), (0, 0))
}

/// `rows`: the limits for requests and for slots.
fn report_with(context: &Context<'_>, node: &Node<'_>, events: Vec<Event>, rows: (usize, usize)) -> Report {
    let log = &context.shared.monitor.event_log;
    let now_us = context.now.0 / 1000;
    let rates = match views::metrics(context, node) {
        Value::Object(counters) => counters,
        _ => serde_json::Map::new(),
    };

    let mut report = Report {
        node: context.shared.config.node,
        problem: None,
        unix_us: context.unix_us(),
        now_us,
        start: node.machine.identity().own_start().to_string(),
        build: env!("CARGO_PKG_VERSION").into(),
        status: context.status(node),
        events_from_us: events.first().map_or(now_us, |event| event.at_us),
        events_missed: log.count() - events.len() as u64,
        events,
        requests: newest(log.recorder.requests(), rows.0),
        slowest: log.recorder.slowest(context.now, context.shared.config.node),
        slots: newest(log.recorder.slots(context.shared.config.node), rows.1),
        sync_us: log.recorder.syncs(),
        rates,
    };

    if let Some(redactor) = context.redactor() {
        redactor.report(&mut report);
    }
    report
}

/// The last `count` of them.
fn newest<T>(mut all: Vec<T>, count: usize) -> Vec<T> {
    all.drain(..all.len().saturating_sub(count));
    all
}
