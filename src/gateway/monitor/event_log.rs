//! A ring buffer with the latest protocol events, which `tail` reads.
//!
//! Events are stored as plain data, and formatted only when they are read. When the buffer is full, the oldest event is
//! overwritten. A reader has a [`Position`], and is told how many events it has missed. The times of events never fall.
//!
//! Heartbeats displace an election within a minute, so a copy of its messages stays until the next election.
//!
//! Not here: the JSON of an event (`trace::event`).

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
        self.record(at.max(self.newest), &event);
        self.keep_election(at.max(self.newest), &event);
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
    pub fn report(&self) -> event::Event {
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
