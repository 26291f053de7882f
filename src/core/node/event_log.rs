//! A ring buffer with the latest protocol events, which `tail` reads.
//!
//! Events are stored as plain data, and formatted only when they are read. When the buffer is full, the oldest event is
//! overwritten. A reader has a [`Position`], and is told how many events it has missed. The times of events never fall.
//!
//! Not here: the JSON of an event (`trace::event`).

use crate::machine::Note;
use crate::paxos::{Ballot, NodeId, Slot};
use crate::time::Time;
use crate::trace::Recorder;
use crate::trace::event::{self, Place, What};
use crate::trace::report::{at_us, micros};
use crate::wire::Frame;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

/// Capacity of the buffer.
pub const EVENTS_MAX: usize = 4096;

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct LoggedEvent {
    pub at: Time,
    pub event: Event,
}

/// A protocol event on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A frame from a peer was received.
    Received(NodeId, FrameSummary),
    /// A frame to a peer was sent.
    Sent(NodeId, FrameSummary),
    /// A frame to a peer was discarded, with the reason.
    Dropped(NodeId, FrameSummary, &'static str),
    /// A client sent a request.
    Request {
        /// Number of the connection.
        connection: u64,
        /// Request id of the client.
        request: u64,
        /// Name of the operation.
        name: &'static str,
    },
    /// A client received a reply.
    Reply {
        /// Number of the connection.
        connection: u64,
        /// Request id of the client.
        request: u64,
        /// `done`, or the code of the outcome.
        outcome: &'static str,
    },
    /// One append to the log and its sync.
    Synced {
        /// Number of records.
        records: usize,
        /// Number of the last record since the start of the process, from 1.
        up_to: u64,
        /// Duration of append and sync.
        took: Duration,
    },
    /// The connection that this node opened to a peer is established.
    LinkUp(NodeId),
    /// That connection was lost.
    LinkDown(NodeId),
    /// The peer's process has ended.
    PeerDied(NodeId),
    /// A note of the state machine.
    Note(Note),
}

/// The fields of a frame that identify it in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct FrameSummary {
    pub name: &'static str,
    pub ballot: Option<Ballot>,
    /// The first slot of the message.
    pub slot: Option<Slot>,
    /// The last slot of a message about several.
    pub last_slot: Option<Slot>,
    /// Relay number of a forwarded request, or 0.
    pub request: u64,
    /// `None`: the frame was dropped before it got one.
    pub place: Option<Place>,
    /// How long an injected fault holds the frame back on this node.
    pub delayed: Duration,
}

/// A reader's position: the number of events recorded before its next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

/// The ring buffer.
#[derive(Debug, Default)]
pub struct EventLog {
    /// What it remembers of requests and slots for longer than their events.
    pub recorder: Recorder,
    events: VecDeque<LoggedEvent>,
    /// Number of overwritten events.
    gone: u64,
}

impl EventLog {
    /// Records one event.
    pub fn push(&mut self, at: Time, event: Event) {
        // Reports between all pairs of nodes would soon displace everything else.
        if let Event::Sent(_, frame) | Event::Received(_, frame) | Event::Dropped(_, frame, _) = &event
            && frame.name == "PROGRESS"
        {
            return;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
            self.gone += 1;
        }
        // Frames have the exact time, and other events that of their part of the turn.
        let at = self.events.back().map_or(at, |last| at.max(last.at));
        self.record(at, &event);
        self.events.push_back(LoggedEvent { at, event });
    }

    /// Passes on the events that are steps of a slot.
    fn record(&mut self, at: Time, event: &Event) {
        match event {
            Event::Dropped(_, frame, _) if frame.place.is_some() => {} // on its arrival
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

    /// Number of events so far.
    pub fn count(&self) -> u64 {
        self.end().0
    }

    /// The position after the newest event.
    pub fn end(&self) -> Position {
        Position(self.gone + self.events.len() as u64)
    }

    /// The position before the last `count` events.
    pub fn last(&self, count: usize) -> Position {
        Position(self.gone + self.events.len().saturating_sub(count) as u64)
    }

    /// The events since `position`, and how many of them were overwritten. The reader continues at [`EventLog::end`],
    /// or at `position` plus the number of events that it has read and missed.
    pub fn since(&self, position: Position) -> (u64, impl Iterator<Item = &LoggedEvent>) {
        let missed = self.gone.saturating_sub(position.0);
        let skip = usize::try_from(position.0.saturating_sub(self.gone)).unwrap_or(usize::MAX);
        (missed, self.events.iter().skip(skip))
    }
}

impl Position {
    /// The position after another `events` events.
    pub fn plus(self, events: u64) -> Position {
        Position(self.0 + events)
    }
}

impl FrameSummary {
    /// The summary of a frame. `request`: its request id.
    pub fn of(frame: &Frame, request: u64) -> FrameSummary {
        let (ballot, slot, last_slot) = match frame {
            Frame::Paxos(message) => (message.ballot(), message.slot(), message.last_slot()),
            _ => (None, None, None),
        };
        FrameSummary {
            name: frame.name(),
            ballot,
            slot,
            last_slot: last_slot.filter(|last| Some(*last) > slot),
            request,
            place: None,
            delayed: Duration::ZERO,
        }
    }

    /// The frame as reports show it. `peer`: the other node.
    fn report(&self, peer: NodeId) -> event::Frame {
        event::Frame {
            peer,
            kind: Cow::Borrowed(self.name),
            ballot: self.ballot,
            slot: self.slot,
            last_slot: self.last_slot,
            request: self.request,
            place: self.place,
            delayed_us: micros(self.delayed),
        }
    }
}

impl LoggedEvent {
    /// The event as `json tail` and reports show it.
    pub fn report(&self) -> event::Event {
        let what = match &self.event {
            Event::Received(peer, summary) => What::Received(summary.report(*peer)),
            Event::Sent(peer, summary) => What::Sent(summary.report(*peer)),
            Event::Dropped(peer, summary, why) => What::Dropped(summary.report(*peer), Cow::Borrowed(why)),
            Event::Request {
                connection,
                request,
                name,
            } => What::Request {
                connection: *connection,
                request: *request,
                op: Cow::Borrowed(name),
            },
            Event::Reply {
                connection,
                request,
                outcome,
            } => What::Reply {
                connection: *connection,
                request: *request,
                outcome: Cow::Borrowed(outcome),
            },
            Event::Synced { records, up_to, took } => What::Synced {
                records: *records as u64,
                up_to: *up_to,
                took_us: micros(*took),
            },
            Event::LinkUp(peer) => What::LinkUp(*peer),
            Event::LinkDown(peer) => What::LinkDown(*peer),
            Event::PeerDied(peer) => What::Died(*peer),
            Event::Note(note) => What::Note(note.to_string()),
        };
        event::Event {
            at_us: at_us(self.at),
            what,
        }
    }
}

impl fmt::Display for FrameSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        if let Some(ballot) = self.ballot {
            write!(f, " ballot={ballot}")?;
        }
        if let Some(slot) = self.slot {
            write!(f, " slot={slot}")?;
        }
        if let Some(last) = self.last_slot {
            write!(f, " last_slot={last}")?;
        }
        if self.request != 0 {
            write!(f, " request={}", self.request)?;
        }
        Ok(())
    }
}

impl fmt::Display for LoggedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.at)?;
        match &self.event {
            Event::Received(peer, summary) => write!(f, "<- {peer} {summary}"),
            Event::Sent(peer, summary) => write!(f, "-> {peer} {summary}"),
            Event::Dropped(peer, summary, why) => write!(f, "-x {peer} {summary} dropped: {why}"),
            Event::Request {
                connection,
                request,
                name,
            } => write!(f, "<- client {connection} {name} request={request}"),
            Event::Reply {
                connection,
                request,
                outcome,
            } => write!(f, "-> client {connection} {outcome} request={request}"),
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
