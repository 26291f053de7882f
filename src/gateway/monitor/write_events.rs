//! A copy of the events of the last writes: their messages and syncs.
//!
//! Heartbeats fill the ring of all events within half a minute. Here only a later write displaces a write, so a trace
//! of an idle cluster still has the votes of its last writes. The no-ops by which an idle leader advances the log time
//! are left out.
//!
//! Not here: the ring of all events, which owns this copy ([`event_log`](super::event_log)).

use std::collections::VecDeque;
use std::time::Duration;
use synod_engine::event::{Event, FrameSummary, MessageDetail};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};

/// Events that are kept. The leader of five nodes has about 12 for each write.
pub(super) const WRITE_EVENTS_MAX: usize = 512;

/// The kinds of [`Event`] that belong to a write. Unlike an `Event`, this is copied and overwritten as plain bytes.
#[derive(Clone, Copy, Debug)]
enum WriteEvent {
    Received(NodeId, FrameSummary),
    Sent(NodeId, FrameSummary),
    Dropped(NodeId, FrameSummary, &'static str),
    Synced { records: usize, up_to: u64, took: Duration },
}

#[derive(Clone, Copy, Debug)]
struct Kept {
    /// The number of all events before this one.
    number: u64,
    at: Time,
    event: WriteEvent,
}

#[derive(Debug, Default)]
pub(super) struct WriteEvents {
    /// The oldest is first.
    kept: VecDeque<Kept>,
    /// The highest slot of an ACCEPT that was no no-op. A vote for a later slot is for a no-op.
    last_write: Slot,
    /// How many of the next syncs may store that entry. A sync that was already running does not, but the next one does.
    syncs_awaited: u8,
}

impl WriteEvents {
    /// Copies the event if it belongs to a write. `number`: the number of all events before it.
    pub(super) fn offer(&mut self, number: u64, at: Time, event: &Event) {
        let event = match *event {
            Event::Received(peer, ref frame) if self.take_frame(frame) => WriteEvent::Received(peer, *frame),
            Event::Sent(peer, ref frame) if self.take_frame(frame) => WriteEvent::Sent(peer, *frame),
            Event::Dropped(peer, ref frame, why) if self.take_frame(frame) => WriteEvent::Dropped(peer, *frame, why),
            Event::Synced { records, up_to, took } if self.syncs_awaited > 0 => {
                self.syncs_awaited -= 1;
                WriteEvent::Synced { records, up_to, took }
            }
            _ => return,
        };

        if self.kept.len() == WRITE_EVENTS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(Kept { number, at, event });
    }

    /// Returns whether the frame belongs to a write. After an ACCEPT, the votes and the sync for its slot do too.
    fn take_frame(&mut self, frame: &FrameSummary) -> bool {
        let slot = frame.slot.unwrap_or_default();
        if let Some(MessageDetail::Entry { is_noop: false, .. }) = frame.detail {
            self.last_write = self.last_write.max(slot);
            self.syncs_awaited = 2;
            return true;
        }

        match frame.name {
            "ACCEPTED" => slot <= self.last_write,
            "FORWARD" | "FORWARD_REPLY" => true,
            _ => false,
        }
    }

    /// The kept events that came before event number `end`, with their times. The newest is last.
    pub(super) fn before(&self, end: u64) -> impl ExactSizeIterator<Item = (Time, Event)> {
        let count = self.kept.partition_point(|kept| kept.number < end);
        self.kept.range(..count).map(|kept| (kept.at, kept.event.into()))
    }
}

impl From<WriteEvent> for Event {
    fn from(event: WriteEvent) -> Event {
        match event {
            WriteEvent::Received(peer, frame) => Event::Received(peer, frame),
            WriteEvent::Sent(peer, frame) => Event::Sent(peer, frame),
            WriteEvent::Dropped(peer, frame, why) => Event::Dropped(peer, frame, why),
            WriteEvent::Synced { records, up_to, took } => Event::Synced { records, up_to, took },
        }
    }
}
