//! One protocol event of a node, as `tail` and reports show it.
//!
//! The names of the fields are stable, and documented in `docs/debug-port.md`. A field without a meaning for an event is
//! left out.
//!
//! Not here: events in the node's memory, which are smaller (`node::event_log`).

use super::json::{Fields, Name, Object, ReportError, to_value};
use serde_json::Value;
pub use synod_engine::event::Place;
use synod_paxos::{Ballot, NodeId, Slot};

/// An event with its time on the clock of its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Microseconds since the start of the node.
    pub at_us: u64,
    /// What happened.
    pub what: What,
}

/// What happened on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum What {
    /// A frame from a peer.
    Received(Frame),
    /// A frame to a peer.
    Sent(Frame),
    /// A frame from or to a peer that was discarded, with the reason.
    Dropped(Frame, Name),
    /// A request of a client.
    Request { connection: u64, request: u64, op: Name },
    /// The reply to it.
    Reply {
        connection: u64,
        request: u64,
        outcome: Name,
    },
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
}

impl Event {
    /// The event as a JSON object.
    pub fn to_json(&self) -> Value {
        to_value(|out| self.write(out))
    }

    /// Writes the event as a JSON object.
    pub fn write(&self, out: &mut String) {
        Object::write(out, |object| self.put(object));
    }

    fn put(&self, object: &mut Object<'_>) {
        object.put("at_us", self.at_us);
        object.put("event", self.what.name());
        match &self.what {
            What::Received(frame) | What::Sent(frame) => frame.put(object),
            What::Dropped(frame, reason) => {
                frame.put(object);
                object.put("reason", &**reason);
            }
            What::Request {
                connection,
                request,
                op,
            } => {
                object.put("connection", *connection);
                object.put("request", *request);
                object.put("op", &**op);
            }
            What::Reply {
                connection,
                request,
                outcome,
            } => {
                object.put("connection", *connection);
                object.put("request", *request);
                object.put("outcome", &**outcome);
            }
            What::Synced {
                records,
                up_to,
                took_us,
            } => {
                object.put("records", *records);
                object.put("up_to", *up_to);
                object.put("took_us", *took_us);
            }
            What::LinkUp(peer) | What::LinkDown(peer) | What::Died(peer) => object.put("peer", *peer),
            What::Note(text) => object.put("text", &**text),
            What::Unknown(_) => {}
        }
    }

    /// Reads an event.
    ///
    /// # Errors
    /// [`ReportError`].
    pub fn from_json(value: &Value) -> Result<Event, ReportError> {
        let fields = Fields::of(value, "an event")?;
        let (connection, request) = (fields.count("connection")?, fields.count("request")?);
        let peer = fields.node("peer")?.unwrap_or_default();
        let what = match fields.text("event")?.unwrap_or_default() {
            "from" => What::Received(Frame::read(fields, peer)?),
            "to" => What::Sent(Frame::read(fields, peer)?),
            "dropped" => What::Dropped(Frame::read(fields, peer)?, fields.name("reason")?),
            "request" => What::Request {
                connection,
                request,
                op: fields.name("op")?,
            },
            "reply" => What::Reply {
                connection,
                request,
                outcome: fields.name("outcome")?,
            },
            "synced" => What::Synced {
                records: fields.count("records")?,
                up_to: fields.count("up_to")?,
                took_us: fields.count("took_us")?,
            },
            "link_up" => What::LinkUp(peer),
            "link_down" => What::LinkDown(peer),
            "died" => What::Died(peer),
            "note" => What::Note(fields.text("text")?.unwrap_or_default().into()),
            other => What::Unknown(other.into()),
        };
        let at_us = fields.count("at_us")?;
        Ok(Event { at_us, what })
    }
}

impl What {
    fn name(&self) -> &str {
        match self {
            What::Received(_) => "from",
            What::Sent(_) => "to",
            What::Dropped(..) => "dropped",
            What::Request { .. } => "request",
            What::Reply { .. } => "reply",
            What::Synced { .. } => "synced",
            What::LinkUp(_) => "link_up",
            What::LinkDown(_) => "link_down",
            What::Died(_) => "died",
            What::Note(_) => "note",
            What::Unknown(name) => name,
        }
    }
}

impl Frame {
    fn put(&self, object: &mut Object<'_>) {
        object.put("peer", self.peer);
        object.put("message", &*self.kind);
        object.put_some("ballot", self.ballot);
        object.put_some("slot", self.slot);
        object.put_some("last_slot", self.last_slot);
        object.put_some("request", Some(self.request).filter(|request| *request != 0));
        if let Some(place) = self.place {
            object.put("dialled_by", place.dialled_by);
            object.put("frame", place.number);
        }
        object.put_some("delayed_us", Some(self.delayed_us).filter(|delay| *delay != 0));
    }

    fn read(fields: Fields<'_>, peer: NodeId) -> Result<Frame, ReportError> {
        let place = fields.node("dialled_by")?.zip(fields.number("frame")?);
        Ok(Frame {
            peer,
            kind: fields.name("message")?,
            ballot: fields.ballot("ballot")?,
            slot: fields.slot("slot")?,
            last_slot: fields.slot("last_slot")?,
            request: fields.count("request")?,
            place: place.map(|(dialled_by, number)| Place { dialled_by, number }),
            delayed_us: fields.count("delayed_us")?,
        })
    }
}
