//! Protocol events of one node, as a turn and its environment report them for logs and traces.

use crate::machine::Note;
use std::fmt;
use std::time::Duration;
use synod_paxos::{Ballot, EntryKind, Message, NodeId, Slot};
use synod_proto::wire::Frame;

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
    pub detail: Option<MessageDetail>,
}

/// What a Paxos message says beyond its ballot and slots. An entry is named by its checksum, so no value is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum MessageDetail {
    /// ACCEPT.
    Entry { checksum: u32, is_noop: bool },
    /// PREVOTE_ANSWER.
    Answer { granted: bool },
    /// NACK.
    Refusal { promised: Ballot },
    /// A PROMISE that reports no vote.
    NoVotes,
    /// A PROMISE that reports `count` votes. The other fields are those of the first.
    Votes { count: u32, slot: Slot, ballot: Ballot, checksum: u32 },
}

impl MessageDetail {
    fn of(message: &Message) -> Option<MessageDetail> {
        Some(match message {
            Message::Accept { entry, .. } => {
                MessageDetail::Entry { checksum: entry.crc, is_noop: entry.kind == EntryKind::Noop }
            }
            Message::PreVoteAnswer { granted, .. } => MessageDetail::Answer { granted: *granted },
            Message::Nack { promised, .. } => MessageDetail::Refusal { promised: *promised },
            Message::Promise(promise) => match promise.accepted.first() {
                None => MessageDetail::NoVotes,
                Some(vote) => MessageDetail::Votes {
                    count: u32::try_from(promise.accepted.len()).unwrap_or(u32::MAX),
                    slot: vote.slot,
                    ballot: vote.ballot,
                    checksum: vote.entry.crc,
                },
            },
            _ => return None,
        })
    }
}

/// The place of a frame. TCP keeps the order and loses nothing, so the n-th frame that one node sends on a connection is
/// the n-th that the other receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The node that opened the connection. There are two connections between two nodes.
    pub dialled_by: NodeId,
    /// Number of the frame on the connection in its direction, from 1.
    pub number: u64,
}

impl FrameSummary {
    /// The summary of a frame. `request`: its request id.
    pub fn of(frame: &Frame, request: u64) -> FrameSummary {
        let (ballot, slot, last_slot, detail) = match frame {
            Frame::Paxos(message) => {
                (message.ballot(), message.slot(), message.last_slot(), MessageDetail::of(message))
            }
            _ => (None, None, None, None),
        };

        FrameSummary {
            name: frame.name(),
            ballot,
            slot,
            last_slot: last_slot.filter(|last| Some(*last) > slot),
            request,
            place: None,
            delayed: Duration::ZERO,
            detail,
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
