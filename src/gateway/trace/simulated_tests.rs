//! Reports of a simulated run whose clocks are known: the joined trace must show the true times, within its own errors.

use super::event::{Event, Frame, ProtocolEvent};
use super::joined::{Delivery, Micros};
use super::{Report, Trace};
use std::collections::BTreeMap;
use synod_engine::event::Place;
use synod_paxos::{NodeId, Slot};

const NODES: u16 = 4;
const RUN_US: Micros = 10_000_000;

/// A node with its clock.
struct Clock {
    /// True time of its start.
    start_us: Micros,
    /// How much faster than true time it runs, in millionths.
    drift: Micros,
}

impl Clock {
    fn show(&self, true_us: Micros) -> u64 {
        let since = true_us - self.start_us;
        u64::try_from(since + since * self.drift / 1_000_000).expect("a node has no events before its start")
    }
}

/// What is true of a message.
#[derive(Debug)]
struct Sent {
    at_us: Micros,
    is_lost: bool,
}

type MessageId = (NodeId, NodeId, Slot);

struct Run {
    clocks: Vec<Clock>,
    reports: Vec<Report>,
    /// Each message has a slot of its own.
    sent: BTreeMap<MessageId, Sent>,
}

/// Every node sends to every other. Connections break from time to time, with the messages on their way.
fn run(seed: u64, max_drift: Micros, events_max: usize) -> Run {
    let mut rng = fastrand::Rng::with_seed(seed);
    let clocks: Vec<Clock> = (0..NODES)
        .map(|_| Clock {
            start_us: -rng.i64(0..3_600_000_000),
            drift: if max_drift == 0 { 0 } else { rng.i64(-max_drift..=max_drift) },
        })
        .collect();
    let mut events: Vec<Vec<(Micros, ProtocolEvent)>> = clocks.iter().map(|_| Vec::new()).collect();
    let mut sent = BTreeMap::new();
    let mut slot = 0;
    for (from, to) in (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to))) {
        // The last two do not know each other.
        if from == to || from.min(to) == NODES - 2 {
            continue;
        }
        let [sender, receiver] = [from, to].map(|place| NodeId(place + 1));
        let mut at_us = rng.i64(0..100_000);
        let mut number = 0;
        let mut arrived_us = 0;
        let mut breaks_us = rng.i64(RUN_US / 4..RUN_US * 2);
        while at_us < RUN_US {
            number += 1;
            slot += 1;
            // TCP keeps the order.
            let slowest = rng.i64(31..3000);
            arrived_us = (at_us + rng.i64(30..=slowest)).max(arrived_us + 1);
            let is_lost = at_us < breaks_us && arrived_us >= breaks_us;
            let frame = |peer| Frame {
                peer,
                kind: "FETCH".into(),
                ballot: None,
                slot: Some(Slot(slot)),
                last_slot: None,
                request: 0,
                place: Some(Place { dialled_by: sender, number }),
                delayed_us: 0,
                says: None,
            };
            events[usize::from(from)].push((at_us, ProtocolEvent::Sent(frame(receiver))));
            if !is_lost && arrived_us < RUN_US {
                events[usize::from(to)].push((arrived_us, ProtocolEvent::Received(frame(sender))));
            }
            sent.insert((sender, receiver, Slot(slot)), Sent { at_us, is_lost });
            at_us += rng.i64(1..60_000);
            if at_us >= breaks_us {
                events[usize::from(from)].push((breaks_us, ProtocolEvent::LinkDown(receiver)));
                number = 0;
                breaks_us = at_us + rng.i64(RUN_US / 4..RUN_US * 2);
            }
        }
    }
    let reports = clocks.iter().zip(events).zip(1..).map(|((clock, mut events), node)| {
        events.sort_by_key(|(at_us, _)| *at_us);
        let missed = events.len().saturating_sub(rng.usize(events_max / 2..=events_max));
        let kept = events.drain(..).skip(missed);
        let events: Vec<Event> = kept.map(|(at_us, what)| Event { at_us: clock.show(at_us), what }).collect();
        Report {
            node: NodeId(node),
            now_us: clock.show(RUN_US),
            unix_us: 1 << 50,
            events_from_us: events.first().map_or(0, |event| event.at_us),
            events_missed: missed as u64,
            events,
            ..Report::default()
        }
    });
    let reports = reports.collect();
    Run { clocks, reports, sent }
}

#[test]
fn joined_times_are_true_within_the_stated_error() {
    for seed in 0..25 {
        let Run { clocks, reports, sent } = run(seed, 0, 3000);
        let viewpoint = NodeId(1 + (seed % u64::from(NODES)) as u16);
        let trace = Trace::join(&reports, viewpoint);
        let origin_us = clocks[usize::from(viewpoint.0 - 1)].start_us;
        let mut lost = 0;
        for message in &trace.messages {
            let truth = &sent[&(message.from, message.to, message.slot.unwrap())];
            let node = &trace.nodes[usize::from(message.from.0 - 1)];
            let error = node.clock_error_us.expect("messages connect all nodes") as Micros;
            assert!(error < 10_000, "seed {seed}: {error} µs");
            if let Some(sent_us) = message.sent_us {
                let off = sent_us - (truth.at_us - origin_us);
                assert!(off.abs() <= error, "seed {seed}: {off} µs off, {error} stated: {message:?}");
            }
            match message.state {
                Delivery::Lost => assert!(truth.is_lost, "seed {seed}: {message:?} arrived"),
                Delivery::Ok => assert!(!truth.is_lost, "seed {seed}: {message:?} was lost"),
                Delivery::Unmatched => {}
            }
            lost += usize::from(message.state == Delivery::Lost);
        }
        let is_visible = |sent: &&Sent| sent.is_lost && sent.at_us - origin_us > trace.from_us + 10_000;
        assert!(lost >= sent.values().filter(is_visible).count(), "seed {seed}: a lost message is missing");
    }
}

#[test]
fn no_message_goes_back_in_time_beyond_the_error_although_clocks_drift() {
    for seed in 0..25 {
        let Run { reports, .. } = run(seed, 200, 100_000);
        let trace = Trace::join(&reports, NodeId(2));
        let error = |node: NodeId| trace.nodes[usize::from(node.0 - 1)].clock_error_us.unwrap() as Micros;
        let mut matched = 0;
        for message in &trace.messages {
            if let Some((sent_us, received_us)) = message.sent_us.zip(message.received_us) {
                matched += 1;
                let early = sent_us - received_us;
                let stated = error(message.from) + error(message.to);
                assert!(early <= stated, "seed {seed}: {early} µs too early, {stated} stated: {message:?}");
            }
        }
        assert!(matched > 1000, "seed {seed}");
    }
}

/// Node 1 replicates one write at the start, and three after an hour. Each message takes 100 µs, and the sync 1 ms.
fn writes_an_hour_apart(drift: Micros) -> Vec<Report> {
    const HOUR_US: Micros = 3_600_000_000;
    let clocks = [Clock { start_us: 0, drift: 0 }, Clock { start_us: -5_000_000, drift }];
    let mut reports = [1, 2].map(|node| Report { node: NodeId(node), events_missed: 1, ..Report::default() });

    for (slot, at_us) in [(1, 1_000), (2, HOUR_US), (3, HOUR_US + 5_000), (4, HOUR_US + 10_000)] {
        for (kind, from, to, sent_us) in [("ACCEPT", 0, 1, at_us), ("ACCEPTED", 1, 0, at_us + 1_100)] {
            let frame = |peer: usize| Frame {
                peer: NodeId(peer as u16 + 1),
                kind: kind.into(),
                ballot: None,
                slot: Some(Slot(slot)),
                last_slot: None,
                request: 0,
                place: Some(Place { dialled_by: NodeId(1), number: slot }),
                delayed_us: 0,
                says: None,
            };
            let sent = Event { at_us: clocks[from].show(sent_us), what: ProtocolEvent::Sent(frame(to)) };
            let received = Event { at_us: clocks[to].show(sent_us + 100), what: ProtocolEvent::Received(frame(from)) };
            reports[from].events.push(sent);
            reports[to].events.push(received);
        }
    }

    for (report, clock) in reports.iter_mut().zip(&clocks) {
        report.events_from_us = clock.show(HOUR_US - 1_000);
        report.now_us = clock.show(HOUR_US + 20_000);
    }
    reports.into()
}

#[test]
fn old_write_is_aligned_by_its_own_messages() {
    for drift in [-100, -1, 0, 1, 100] {
        let trace = Trace::join(&writes_an_hour_apart(drift), NodeId(1));
        assert_eq!(trace.messages.len(), 8, "a drift of {drift}");
        for message in &trace.messages {
            let took_us = message.received_us.unwrap() - message.sent_us.unwrap();
            assert!((98..=102).contains(&took_us), "a drift of {drift}: {message:?}");
        }
        assert!(trace.nodes[1].clock_error_us.unwrap() <= 101, "a drift of {drift}: {:?}", trace.nodes[1]);
    }
}

#[test]
fn old_accept_without_a_vote_arrives_when_it_is_sent() {
    for drift in [-100, 100] {
        let mut reports = writes_an_hour_apart(drift);
        for report in &mut reports {
            report.events.remove(1); // the first ACCEPTED
        }
        let accept = &Trace::join(&reports, NodeId(1)).messages[0];
        assert_eq!((accept.sent_us, accept.received_us), (Some(1_000), Some(1_000)), "a drift of {drift}");
    }
}

#[test]
fn nodes_that_no_message_connects_are_aligned_by_the_time_of_day() {
    let mut reports = run(1, 0, 3000).reports;
    for report in &mut reports {
        report.events.clear();
    }
    let trace = Trace::join(&reports, NodeId(1));
    let errors: Vec<Option<u64>> = trace.nodes.iter().map(|node| node.clock_error_us).collect();
    assert_eq!(errors, [Some(0), None, None, None]);
}
