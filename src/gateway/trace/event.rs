//! One protocol event of a node, as `tail` and reports show it.
//!
//! The names of the JSON fields are stable, and `docs/internals/debug-fields.md` explains them.
//!
//! Not here: events in the node's memory, which are smaller (`monitor::event_log`).

use super::json::{self, Form, Name, ReportError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_engine::event::MessageDetail;
pub use synod_engine::event::Place;
use synod_paxos::{Ballot, NodeId, Slot};

/// An event with its time on the clock of its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "Flat")]
pub struct Event {
    /// Microseconds since the start of the node.
    pub at_us: u64,
    /// What happened.
    pub what: ProtocolEvent,
}

/// What happened on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ProtocolEvent {
    /// A frame from a peer.
    Received(Frame),
    /// A frame to a peer.
    Sent(Frame),
    /// A frame from or to a peer that was discarded, with the reason.
    Dropped(Frame, Name),
    /// A request of a client.
    Request { connection: u64, request: u64, op: Name },
    /// The reply to it.
    Reply { connection: u64, request: u64, outcome: Name },
    /// One append to the log with its sync, which has just ended.
    Synced { records: u64, up_to: u64, took_us: u64 },
    /// The connection that this node dialled to a peer is up.
    LinkUp(NodeId),
    /// That connection was lost.
    LinkDown(NodeId),
    /// The process of the peer has ended.
    Died(NodeId),
    /// A line for people.
    Note(String),
    /// An event of a newer build.
    Unknown(String),
}

/// A frame between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The other node.
    pub peer: NodeId,
    /// Its name in `protocol.md`, such as `ACCEPT`.
    pub kind: Name,
    /// The ballot, if it has one.
    pub ballot: Option<Ballot>,
    /// The first slot, if it has one.
    pub slot: Option<Slot>,
    /// The last slot of a message about several.
    pub last_slot: Option<Slot>,
    /// Number of a forwarded request, or 0.
    pub request: u64,
    /// Its place on its connection. `None`: it was dropped, or the node is of an older build.
    pub place: Option<Place>,
    /// How long an injected fault held it back on this node, microseconds.
    pub delayed_us: u64,
    /// `None`: its kind says nothing more, or the node is of an older build.
    pub says: Option<Says>,
}

/// What a message says beyond its ballot and slots. Each kind has only some of the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Says {
    /// The checksum of the entry in an ACCEPT, or of the first entry that a PROMISE reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<u64>,
    /// Whether a PREVOTE_ANSWER is a yes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted: Option<bool>,
    /// The higher ballot in a NACK.
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    pub promised: Option<Ballot>,
    /// How many votes a PROMISE reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported: Option<u64>,
    /// The slot of the first reported vote.
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    pub reported_slot: Option<Slot>,
    /// The ballot of the first reported vote.
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    pub reported_ballot: Option<Ballot>,
}

impl From<MessageDetail> for Says {
    fn from(detail: MessageDetail) -> Says {
        let mut says = Says::default();
        match detail {
            MessageDetail::Entry { checksum, .. } => says.checksum = Some(checksum.into()),
            MessageDetail::Answer { granted } => says.granted = Some(granted),
            MessageDetail::Refusal { promised } => says.promised = Some(promised),
            MessageDetail::NoVotes => says.reported = Some(0),
            MessageDetail::Votes { count, slot, ballot, checksum } => {
                says.reported = Some(count.into());
                says.checksum = Some(checksum.into());
                says.reported_slot = Some(slot);
                says.reported_ballot = Some(ballot);
            }
        }
        says
    }
}

/// The fields that every event has, even one of a newer build.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Head {
    #[serde(deserialize_with = "json::time")]
    at_us: u64,
    event: String,
}

/// An event as its JSON object: the fields of all kinds, in the order in which they are written.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Flat {
    at_us: u64,
    #[serde(skip_deserializing)]
    event: Name,
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    peer: Option<NodeId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    ballot: Option<Ballot>,
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    slot: Option<Slot>,
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    last_slot: Option<Slot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none", with = "Form")]
    dialled_by: Option<NodeId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    frame: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "json::time")]
    delayed_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    says: Option<Says>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    op: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    up_to: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "json::time")]
    took_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
}

impl Event {
    /// The event as a JSON object.
    pub fn to_json(&self) -> Value {
        json::to_value(|out| self.write(out))
    }

    /// Writes the event as a JSON object.
    pub fn write(&self, out: &mut String) {
        json::write(self, out);
    }

    /// Reads an event. Of a kind that this build does not know, only the name and the time are read.
    pub fn from_json(value: &Value) -> Result<Event, ReportError> {
        let Head { at_us, event } = json::read("an event", value)?;
        let what: fn(Flat) -> ProtocolEvent = match event.as_str() {
            "from" => |flat| ProtocolEvent::Received(flat.into()),
            "to" => |flat| ProtocolEvent::Sent(flat.into()),
            "dropped" => |mut flat| {
                let reason = flat.reason.take().unwrap_or_default();
                ProtocolEvent::Dropped(flat.into(), reason)
            },
            "request" => |flat| ProtocolEvent::Request {
                connection: flat.connection.unwrap_or_default(),
                request: flat.request.unwrap_or_default(),
                op: flat.op.unwrap_or_default(),
            },
            "reply" => |flat| ProtocolEvent::Reply {
                connection: flat.connection.unwrap_or_default(),
                request: flat.request.unwrap_or_default(),
                outcome: flat.outcome.unwrap_or_default(),
            },
            "synced" => |flat| ProtocolEvent::Synced {
                records: flat.records.unwrap_or_default(),
                up_to: flat.up_to.unwrap_or_default(),
                took_us: flat.took_us.unwrap_or_default(),
            },
            "link_up" => |flat| ProtocolEvent::LinkUp(flat.peer.unwrap_or_default()),
            "link_down" => |flat| ProtocolEvent::LinkDown(flat.peer.unwrap_or_default()),
            "died" => |flat| ProtocolEvent::Died(flat.peer.unwrap_or_default()),
            "note" => |flat| ProtocolEvent::Note(flat.text.unwrap_or_default()),
            _ => {
                let what = ProtocolEvent::Unknown(event);
                return Ok(Event { at_us, what });
            }
        };

        let what = what(json::read("an event", value)?);
        Ok(Event { at_us, what })
    }
}

impl ProtocolEvent {
    fn name(&self) -> Name {
        Name::Borrowed(match self {
            ProtocolEvent::Received(_) => "from",
            ProtocolEvent::Sent(_) => "to",
            ProtocolEvent::Dropped(..) => "dropped",
            ProtocolEvent::Request { .. } => "request",
            ProtocolEvent::Reply { .. } => "reply",
            ProtocolEvent::Synced { .. } => "synced",
            ProtocolEvent::LinkUp(_) => "link_up",
            ProtocolEvent::LinkDown(_) => "link_down",
            ProtocolEvent::Died(_) => "died",
            ProtocolEvent::Note(_) => "note",
            ProtocolEvent::Unknown(name) => return name.clone().into(),
        })
    }
}

impl From<Event> for Flat {
    fn from(Event { at_us, what }: Event) -> Flat {
        let event = what.name();
        let mut flat = Flat::default();
        match what {
            ProtocolEvent::Received(frame) | ProtocolEvent::Sent(frame) => flat = frame.into(),
            ProtocolEvent::Dropped(frame, reason) => {
                flat = frame.into();
                flat.reason = Some(reason);
            }
            ProtocolEvent::Request { connection, request, op } => {
                flat.connection = Some(connection);
                flat.request = Some(request);
                flat.op = Some(op);
            }
            ProtocolEvent::Reply { connection, request, outcome } => {
                flat.connection = Some(connection);
                flat.request = Some(request);
                flat.outcome = Some(outcome);
            }
            ProtocolEvent::Synced { records, up_to, took_us } => {
                flat.records = Some(records);
                flat.up_to = Some(up_to);
                flat.took_us = Some(took_us);
            }
            ProtocolEvent::LinkUp(peer) | ProtocolEvent::LinkDown(peer) | ProtocolEvent::Died(peer) => {
                flat.peer = Some(peer)
            }
            ProtocolEvent::Note(text) => flat.text = Some(text),
            ProtocolEvent::Unknown(_) => {}
        }
        Flat { at_us, event, ..flat }
    }
}

impl From<Frame> for Flat {
    fn from(frame: Frame) -> Flat {
        Flat {
            peer: Some(frame.peer),
            message: Some(frame.kind),
            ballot: frame.ballot,
            slot: frame.slot,
            last_slot: frame.last_slot,
            request: Some(frame.request).filter(|request| *request != 0),
            dialled_by: frame.place.map(|place| place.dialled_by),
            frame: frame.place.map(|place| place.number),
            delayed_us: Some(frame.delayed_us).filter(|delay| *delay != 0),
            says: frame.says,
            ..Flat::default()
        }
    }
}

impl From<Flat> for Frame {
    fn from(flat: Flat) -> Frame {
        let place = flat.dialled_by.zip(flat.frame);
        Frame {
            peer: flat.peer.unwrap_or_default(),
            kind: flat.message.unwrap_or_default(),
            ballot: flat.ballot,
            slot: flat.slot,
            last_slot: flat.last_slot,
            request: flat.request.unwrap_or_default(),
            place: place.map(|(dialled_by, number)| Place { dialled_by, number }),
            delayed_us: flat.delayed_us.unwrap_or_default(),
            says: flat.says,
        }
    }
}
