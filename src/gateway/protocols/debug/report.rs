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

    let newest_slots = slots.split_off(slots.len().saturating_sub(count - count / 4));
    let (written, others): (Vec<_>, Vec<_>) = slots.into_iter().partition(|times| written.contains(&times.slot));
    let mut chosen = newest(written, count / 4);
    chosen.extend(newest(others, count / 4 - chosen.len()));
    chosen.extend(newest_slots);
    chosen.sort_by_key(|times| times.slot);
    chosen
}

/// The last `count` of them.
fn newest<T>(mut all: Vec<T>, count: usize) -> Vec<T> {
    all.drain(..all.len().saturating_sub(count));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::event::Frame;
    use synod_paxos::{NodeId, Slot};

    /// The slots that are chosen from those up to `last`, if the first `writes` of them were writes.
    fn chosen(last: u64, writes: u64, count: usize) -> Vec<u64> {
        let slots = (1..=last).map(|slot| SlotTimes { slot: Slot(slot), ..SlotTimes::default() });
        let accept = |slot| {
            let frame = Frame {
                peer: NodeId(2),
                kind: "ACCEPT".into(),
                ballot: None,
                slot: Some(Slot(slot)),
                last_slot: None,
                request: 0,
                place: None,
                delayed_us: 0,
                says: None,
            };
            Event { at_us: 0, what: ProtocolEvent::Sent(frame) }
        };
        let events = Vec::from_iter((1..=writes).map(accept));
        choose_slots(slots.collect(), &events, count).iter().map(|times| times.slot.0).collect()
    }

    #[test]
    fn slots_of_the_last_writes_outlast_noops() {
        assert_eq!(chosen(100, 0, 8), [93, 94, 95, 96, 97, 98, 99, 100]);
        assert_eq!(chosen(100, 1, 8), [1, 94, 95, 96, 97, 98, 99, 100]);
        assert_eq!(chosen(10, 4, 8), [3, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(chosen(3, 1, 8), [1, 2, 3]);
    }
}
