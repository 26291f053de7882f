//! A ring buffer with the latest protocol events, which `tail` reads.
//!
//! Events are stored as plain data, and formatted only when they are read. When the buffer is full, the oldest event is
//! overwritten. A reader has a [`Position`], and is told how many events it has missed. The times of events never fall.
//!
//! Heartbeats fill the buffer within half a minute, and load within a second. So a copy of an election's messages stays
//! until the next election, and a copy of a write's events until later writes displace it (`write_events`).
//!
//! Not here: the JSON of an event (`trace::event`).

use super::write_events::WriteEvents;
use crate::trace::Recorder;
use crate::trace::event::{self, ProtocolEvent};
use crate::trace::report::{at_us, micros};
use std::borrow::Cow;
use std::fmt;
use synod_engine::event::{Event, FrameSummary};
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId};

/// Capacity of the buffer.
pub const EVENTS_MAX: usize = 4096;
/// The messages of the two phases of Paxos.
pub const PHASE_MESSAGES: [&str; 4] = ["PREPARE", "PROMISE", "ACCEPT", "ACCEPTED"];
/// Events that are kept of an election: each of those messages, for each node of the largest cluster.
const ELECTION_EVENTS_MAX: usize = 256;

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct LoggedEvent {
    pub at: Time,
    pub event: Event,
}

/// A reader's position: the number of events recorded before its next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

/// The ring buffer.
#[derive(Debug, Default)]
pub struct EventLog {
    /// Keeps details of requests and slots for longer than their events stay in the buffer.
    pub recorder: Recorder,
    /// Event number `n` is at `n % EVENTS_MAX`.
    events: Vec<LoggedEvent>,
    /// Number of events so far.
    count: u64,
    /// The time of the newest event.
    newest: Time,
    /// The highest ballot of a PREPARE that this node has sent or received. `None`: there was none since its start.
    election_ballot: Option<Ballot>,
    /// The first messages of both phases at that ballot.
    election: Vec<LoggedEvent>,
    writes: WriteEvents,
}

/// The events for a report.
#[derive(Debug)]
pub(crate) struct Excerpt {
    /// The events of writes that came before `newest`.
    pub(crate) earlier_writes: Vec<event::Event>,
    /// The newest events, without a gap.
    pub(crate) newest: Vec<event::Event>,
}

impl EventLog {
    /// Records one event.
    pub fn push(&mut self, at: Time, event: Event) {
        // Skip the periodic reports and probes. All pairs of nodes exchange them, so they would displace everything else.
        if let Event::Sent(_, frame) | Event::Received(_, frame) | Event::Dropped(_, frame, _) = &event
            && matches!(frame.name, "PROGRESS" | "FREE_MEMORY" | "PING" | "PONG")
        {
            return;
        }

        let at = at.max(self.newest);
        self.record(at, &event);
        self.keep_election(at, &event);
        self.writes.offer(self.count, at, &event);
        *self.next_event(at) = event;
    }

    /// Returns the place for the next event, which the caller overwrites. That saves a copy: events are large, and each
    /// request has two.
    #[inline]
    pub(crate) fn next_event(&mut self, at: Time) -> &mut Event {
        // Keep the times from falling. Frames have their exact time, but other events only that of their phase of the
        // turn.
        self.newest = self.newest.max(at);

        if self.events.len() < EVENTS_MAX {
            self.events.reserve_exact(EVENTS_MAX - self.events.len()); // growing would copy a megabyte
            let event = Event::LinkUp(NodeId(0));
            self.events.push(LoggedEvent { at, event });
        }

        let logged = &mut self.events[self.count as usize % EVENTS_MAX];
        self.count += 1;
        logged.at = self.newest;
        &mut logged.event
    }

    /// Passes the events that advance a slot to the recorder: proposals, votes and syncs.
    fn record(&mut self, at: Time, event: &Event) {
        match event {
            // A frame that has a place on a connection was dropped on its arrival, so this node has not acted on it.
            Event::Dropped(_, frame, _) if frame.place.is_some() => {}
            // The leader has proposed an entry, even if the message was dropped.
            Event::Sent(_, frame) | Event::Received(_, frame) | Event::Dropped(_, frame, _)
                if frame.name == "ACCEPT" =>
            {
                if let Some((slot, ballot)) = frame.slot.zip(frame.ballot) {
                    self.recorder.accept(at, slot, ballot);
                }
            }
            Event::Received(from, frame) if frame.name == "ACCEPTED" => {
                if let Some((first, ballot)) = frame.slot.zip(frame.ballot) {
                    let slots = (first, frame.last_slot.unwrap_or(first));
                    self.recorder.vote(at, *from, ballot, slots);
                }
            }
            Event::Synced { took, .. } => self.recorder.synced(at, *took),
            _ => {}
        }
    }

    /// Copies the event if it is among the first messages of the highest ballot.
    fn keep_election(&mut self, at: Time, event: &Event) {
        let (Event::Sent(_, frame) | Event::Received(_, frame)) = event else { return };
        if frame.name == "PREPARE" && frame.ballot > self.election_ballot {
            self.election_ballot = frame.ballot;
            self.election.clear();
        }

        let has_space = self.election.len() < ELECTION_EVENTS_MAX;
        if has_space && frame.ballot == self.election_ballot && PHASE_MESSAGES.contains(&frame.name) {
            self.election.push(LoggedEvent { at, event: event.clone() });
        }
    }

    /// The messages of the last election in which this node took part, and of the first slots after it.
    pub(crate) fn election(&self) -> &[LoggedEvent] {
        &self.election
    }

    /// At most `count` events for a report. They are the newest, but up to a quarter of the space goes to earlier writes.
    pub(crate) fn excerpt(&self, count: usize) -> Excerpt {
        let share = count / 4;
        let reserved = self.writes.before(self.last(count - share).0).len().min(share);
        let first = self.last(count - reserved);

        let writes = self.writes.before(first.0);
        let excess = writes.len().saturating_sub(reserved);
        let earlier_writes = writes.skip(excess).map(|(at, event)| LoggedEvent { at, event }.report());
        let (_, newest) = self.since(first);
        Excerpt { earlier_writes: earlier_writes.collect(), newest: newest.map(LoggedEvent::report).collect() }
    }

    /// Number of events so far.
    pub fn count(&self) -> u64 {
        self.end().0
    }

    /// The position after the newest event.
    pub fn end(&self) -> Position {
        Position(self.count)
    }

    /// The position before the last `count` events.
    pub fn last(&self, count: usize) -> Position {
        Position(self.count - count.min(self.events.len()) as u64)
    }

    /// The events since `position`, and how many of them were overwritten. The reader continues at [`EventLog::end`],
    /// or at `position` plus the number of events that it has read and missed.
    pub fn since(&self, position: Position) -> (u64, impl Iterator<Item = &LoggedEvent>) {
        let oldest = self.last(EVENTS_MAX).0;
        let numbers = position.0.max(oldest)..self.count;
        let events = numbers.map(|number| &self.events[number as usize % EVENTS_MAX]);
        (oldest.saturating_sub(position.0), events)
    }
}

impl Position {
    /// The position after another `events` events.
    pub fn plus(self, events: u64) -> Position {
        Position(self.0 + events)
    }
}

/// The frame as reports show it. `peer`: the other node.
fn report_frame(summary: &FrameSummary, peer: NodeId) -> event::Frame {
    event::Frame {
        peer,
        kind: Cow::Borrowed(summary.name),
        ballot: summary.ballot,
        slot: summary.slot,
        last_slot: summary.last_slot,
        request: summary.request,
        place: summary.place,
        delayed_us: micros(summary.delayed),
        says: summary.detail.map(Into::into),
    }
}

impl LoggedEvent {
    /// The event as `json tail` and reports show it.
    pub(crate) fn report(&self) -> event::Event {
        let what = match &self.event {
            Event::Received(peer, summary) => ProtocolEvent::Received(report_frame(summary, *peer)),
            Event::Sent(peer, summary) => ProtocolEvent::Sent(report_frame(summary, *peer)),
            Event::Dropped(peer, summary, why) => {
                ProtocolEvent::Dropped(report_frame(summary, *peer), Cow::Borrowed(why))
            }
            Event::Request { connection, request, name } => {
                ProtocolEvent::Request { connection: *connection, request: *request, op: Cow::Borrowed(name) }
            }
            Event::Reply { connection, request, outcome } => {
                ProtocolEvent::Reply { connection: *connection, request: *request, outcome: Cow::Borrowed(outcome) }
            }
            Event::Synced { records, up_to, took } => {
                ProtocolEvent::Synced { records: *records as u64, up_to: *up_to, took_us: micros(*took) }
            }
            Event::LinkUp(peer) => ProtocolEvent::LinkUp(*peer),
            Event::LinkDown(peer) => ProtocolEvent::LinkDown(*peer),
            Event::PeerDied(peer) => ProtocolEvent::Died(*peer),
            Event::Note(note) => ProtocolEvent::Note(note.to_string()),
        };
        event::Event { at_us: at_us(self.at), what }
    }
}

impl fmt::Display for LoggedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.at)?;
        match &self.event {
            Event::Received(peer, summary) => write!(f, "<- {peer} {summary}"),
            Event::Sent(peer, summary) => write!(f, "-> {peer} {summary}"),
            Event::Dropped(peer, summary, why) => write!(f, "-x {peer} {summary} dropped: {why}"),
            Event::Request { connection, request, name } => {
                write!(f, "<- client {connection} {name} request={request}")
            }
            Event::Reply { connection, request, outcome } => {
                write!(f, "-> client {connection} {outcome} request={request}")
            }
            Event::Synced { records, up_to, took } => {
                write!(f, "synced records={records} up_to={up_to} took={}us", took.as_micros())
            }
            Event::LinkUp(peer) => write!(f, "link to {peer} up"),
            Event::LinkDown(peer) => write!(f, "link to {peer} down"),
            Event::PeerDied(peer) => write!(f, "{peer} is gone"),
            Event::Note(note) => write!(f, "{note}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::write_events::WRITE_EVENTS_MAX;
    use std::time::Duration;
    use synod_engine::event::MessageDetail;
    use synod_paxos::Slot;
    use synod_proto::wire::Frame;

    fn numbers(event_log: &EventLog, from: Position) -> (u64, Vec<u16>) {
        let (missed, events) = event_log.since(from);
        let numbers = events
            .map(|event| match event.event {
                Event::LinkUp(node) => node.0,
                _ => 0,
            })
            .collect();
        (missed, numbers)
    }

    #[test]
    fn a_slow_reader_learns_how_much_it_missed() {
        let mut event_log = EventLog::default();
        let start = event_log.end();
        for number in 0..EVENTS_MAX as u16 + 3 {
            event_log.push(Time::ZERO, Event::LinkUp(NodeId(number)));
        }
        let (missed, kept) = numbers(&event_log, start);
        assert_eq!((missed, kept.len(), kept[0]), (3, EVENTS_MAX, 3));
        assert_eq!(numbers(&event_log, event_log.last(2)).1, [4097, 4098]);
        assert_eq!(numbers(&event_log, event_log.end()), (0, vec![]));
    }

    #[test]
    fn regular_reports_are_not_recorded() {
        let mut event_log = EventLog::default();
        for frame in [Frame::Progress(Default::default()), Frame::FreeMemory { bytes: 1, usage: 1 }] {
            event_log.push(Time::ZERO, Event::Received(NodeId(2), FrameSummary::of(&frame, 0)));
        }
        assert_eq!(event_log.count(), 0);
    }

    fn receive(event_log: &mut EventLog, name: &'static str, round: u64) {
        let ballot = Some(Ballot { round, node: NodeId(2) });
        let frame = FrameSummary { name, ballot, ..FrameSummary::of(&Frame::Ping { nonce: 0 }, 0) };
        event_log.push(Time::ZERO, Event::Received(NodeId(2), frame));
    }

    #[test]
    fn an_election_outlasts_the_buffer() {
        let mut event_log = EventLog::default();
        receive(&mut event_log, "PREPARE", 1);
        for name in ["HEARTBEAT", "ACCEPT"] {
            for _ in 0..EVENTS_MAX {
                receive(&mut event_log, name, 1);
            }
        }
        let kept = event_log.election();
        assert_eq!(kept.len(), ELECTION_EVENTS_MAX);
        assert!(kept[0].to_string().contains("PREPARE") && kept[1].to_string().contains("ACCEPT"), "{kept:?}");
    }

    #[test]
    fn only_a_higher_ballot_replaces_the_election() {
        let mut event_log = EventLog::default();
        for (name, round) in [("PREPARE", 1), ("PREPARE", 3), ("ACCEPT", 3), ("PREPARE", 2), ("ACCEPT", 2)] {
            receive(&mut event_log, name, round);
        }
        let kept = event_log.election();
        assert_eq!(kept.len(), 2);
        assert!(kept.iter().all(|event| event.to_string().contains("ballot=3.2")), "{kept:?}");
    }

    /// The events of a leader for one entry: ACCEPT, its own sync, and a vote.
    fn replicate(event_log: &mut EventLog, slot: u64, is_noop: bool) {
        let vote =
            FrameSummary { name: "ACCEPTED", slot: Some(Slot(slot)), ..FrameSummary::of(&Frame::Ping { nonce: 0 }, 0) };
        let detail = Some(MessageDetail::Entry { checksum: 0, is_noop });
        event_log.push(Time::ZERO, Event::Sent(NodeId(2), FrameSummary { name: "ACCEPT", detail, ..vote }));
        event_log.push(Time::ZERO, Event::Synced { records: 1, up_to: slot, took: Duration::ZERO });
        event_log.push(Time::ZERO, Event::Received(NodeId(2), vote));
    }

    fn words(events: &[event::Event]) -> Vec<String> {
        let word = |event: &event::Event| match &event.what {
            ProtocolEvent::Sent(frame) | ProtocolEvent::Received(frame) => {
                format!("{} {}", frame.kind, frame.slot.unwrap_or_default())
            }
            ProtocolEvent::Synced { up_to, .. } => format!("synced {up_to}"),
            other => format!("{other:?}"),
        };
        events.iter().map(word).collect()
    }

    #[test]
    fn write_outlasts_an_idle_hour() {
        let mut event_log = EventLog::default();
        replicate(&mut event_log, 1, false);
        for slot in 2..=361 {
            for _ in 0..3_200 {
                receive(&mut event_log, "HEARTBEAT_ACK", 1);
            }
            replicate(&mut event_log, slot, true);
        }

        let excerpt = event_log.excerpt(400);
        assert_eq!(words(&excerpt.earlier_writes), ["ACCEPT 1", "synced 1", "ACCEPTED 1", "synced 2"]);
        assert_eq!(excerpt.newest.len(), 396);
        assert_eq!(words(&excerpt.newest[393..]), ["ACCEPT 361", "synced 361", "ACCEPTED 361"]);
    }

    #[test]
    fn later_writes_displace_a_write() {
        let mut event_log = EventLog::default();
        for slot in 1..=1000 {
            replicate(&mut event_log, slot, false);
        }
        for _ in 0..EVENTS_MAX {
            receive(&mut event_log, "HEARTBEAT_ACK", 1);
        }

        let kept = words(&event_log.excerpt(EVENTS_MAX).earlier_writes);
        assert_eq!(kept.len(), WRITE_EVENTS_MAX);
        assert_eq!(kept.last().unwrap(), "ACCEPTED 1000");
    }

    #[test]
    fn excerpt_has_each_event_once() {
        let mut event_log = EventLog::default();
        for slot in 1..=30 {
            replicate(&mut event_log, slot, false);
        }

        let all = words(&event_log.excerpt(EVENTS_MAX).newest);
        for count in 0..=all.len() {
            let Excerpt { earlier_writes, newest } = event_log.excerpt(count);
            assert_eq!(words(&[earlier_writes, newest].concat()), all[all.len() - count..], "{count} events");
        }
    }

    #[test]
    fn a_position_survives_what_comes_after_it() {
        let mut event_log = EventLog::default();
        event_log.push(Time::ZERO, Event::LinkUp(NodeId(1)));
        let position = event_log.end();
        event_log.push(Time::ZERO, Event::LinkUp(NodeId(2)));
        event_log.push(Time::ZERO, Event::LinkUp(NodeId(3)));
        assert_eq!(numbers(&event_log, position).1, [2, 3]);
        assert_eq!(numbers(&event_log, position.plus(1)).1, [3]);
    }
}
