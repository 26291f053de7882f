//! The trace: what several nodes did, with all times on the clock of one of them.
//!
//! Times are microseconds since the start of the viewpoint's process. They are negative for what other nodes did before.
//! The JSON is what the page of the debug port draws; its names are documented in `docs/debug-port.md`.
//!
//! Not here: how it is made (`join`).

use super::json::{Name, Object, to_value};
use super::report::Times;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;
use synod_paxos::{Ballot, NodeId, Slot};

/// Microseconds on the clock of the viewpoint.
pub type Micros = i64;

/// What several nodes did.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Trace {
    /// All times are on the clock of this node.
    pub viewpoint: NodeId,
    /// When its report was made.
    pub now_us: Micros,
    /// From here on the events of all nodes are complete.
    pub from_us: Micros,
    /// All nodes, also those without a report, by id.
    pub nodes: Vec<Node>,
    /// Messages between nodes, in the order of their first known time.
    pub messages: Vec<Message>,
    /// Appends to logs with their syncs, in order of time.
    pub syncs: Vec<Sync>,
    /// Requests of clients that were answered, in the order of their arrival.
    pub requests: Vec<Request>,
    /// The newest slots.
    pub slots: Vec<SlotView>,
    /// Elections, links, faults and other notes, in order of time.
    pub notes: Vec<Note>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    /// Its id.
    pub id: NodeId,
    /// Why there is no report.
    pub problem: Option<String>,
    /// Its times may be off by this much. `None`: its clock could only be aligned by the time of day.
    pub clock_error_us: Option<u64>,
    /// As `json status` shows it.
    pub status: Value,
    /// Its events reach back to this time.
    pub events_from_us: Micros,
    /// Events since its start that are not in the trace.
    pub events_missed: u64,
    /// Appends with their syncs.
    pub sync_us: Times,
    /// Counters since its start.
    pub rates: Map<String, Value>,
    /// Requests of its clients: arrival to reply.
    pub latency_us: Times,
    /// The same for reads that were done.
    pub read_us: Times,
    /// The same for writes that were done.
    pub write_us: Times,
    /// What it knows of its connections.
    pub links: Vec<Link>,
    /// The address of its debug port, if the reader is to get it.
    pub page: Option<String>,
}

/// A connection of a node to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The peer.
    pub to: NodeId,
    /// Whether the node can send to it.
    pub up: bool,
    /// The shortest way there and back among the messages of the trace.
    pub round_trip_us: Option<u64>,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// Its name in `protocol.md`, such as `ACCEPT`.
    pub kind: Name,
    /// The ballot, if it has one.
    pub ballot: Option<Ballot>,
    /// The first slot, if it has one.
    pub slot: Option<Slot>,
    /// The last slot of a message about several.
    pub last_slot: Option<Slot>,
    /// Number of a forwarded request.
    pub request: Option<u64>,
    /// `None`: not in the report of the sender.
    pub sent_us: Option<Micros>,
    /// `None`: not in the report of the receiver.
    pub received_us: Option<Micros>,
    /// What became of it.
    pub state: Delivery,
    /// Why it was lost.
    pub reason: Option<Name>,
}

/// What became of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It arrived.
    Ok,
    /// It did not arrive.
    Lost,
    /// The trace does not show its other end.
    Unmatched,
}

/// An append to the log of a node, with its sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Sync {
    pub node: NodeId,
    pub from_us: Micros,
    pub to_us: Micros,
    pub records: u64,
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The node that the client asked.
    pub node: NodeId,
    /// When it arrived there.
    pub at_us: Micros,
    /// Time until the reply.
    pub took_us: u64,
    /// Number of the connection.
    pub connection: u64,
    /// Its id on the connection.
    pub request: u64,
    /// Name of the operation.
    pub op: Name,
    /// The first key that it names.
    pub key: Option<Vec<u8>>,
    /// How many keys it names.
    pub keys: u64,
    /// `done`, or the code of the outcome.
    pub outcome: Name,
    /// The slot that the reply names.
    pub slot: Option<Slot>,
    /// The leader to which the node forwarded it.
    pub forwarded_to: Option<NodeId>,
    /// What happened to it, in order of time. Other nodes may store and apply it after the reply.
    pub steps: Vec<Step>,
}

/// A step of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// When.
    pub at_us: Micros,
    /// Where.
    pub node: NodeId,
    /// What.
    pub what: Stage,
}

/// The steps of a request, in their usual order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The request of the client arrived.
    Received,
    /// The node passed it on to the leader.
    Forwarded,
    /// The leader received it from the node.
    ForwardReceived,
    /// The leader sent ACCEPT.
    AcceptSent,
    /// A follower received ACCEPT.
    AcceptReceived,
    /// The node has the entry on its disk.
    Synced,
    /// The vote of this node arrived at the leader.
    VoteReceived,
    /// The node learned that the entry is chosen.
    Chosen,
    /// The node applied the entry.
    Applied,
    /// The client got its reply.
    Answered,
}

/// A slot of the log, at all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotView {
    /// The slot.
    pub slot: Slot,
    /// `data`, `noop`, `config`, `version` or `unknown`.
    pub entry: Name,
    /// The highest ballot at which a node accepted it.
    pub ballot: Option<Ballot>,
    /// A new leader has proposed again what an older one began.
    pub taken_over: bool,
    /// How far each node is.
    pub nodes: BTreeMap<NodeId, Progress>,
}

/// How far a node is with a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Progress {
    Accepted,
    Chosen,
    Applied,
}

/// A line for people.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Note {
    pub node: NodeId,
    pub at_us: Micros,
    pub text: String,
}

impl Delivery {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Delivery::Ok => "ok",
            Delivery::Lost => "lost",
            Delivery::Unmatched => "unmatched",
        }
    }
}

impl Stage {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Received => "received",
            Stage::Forwarded => "forwarded",
            Stage::ForwardReceived => "forward received",
            Stage::AcceptSent => "accept sent",
            Stage::AcceptReceived => "accept received",
            Stage::Synced => "synced",
            Stage::VoteReceived => "vote received",
            Stage::Chosen => "chosen",
            Stage::Applied => "applied",
            Stage::Answered => "answered",
        }
    }
}

impl Progress {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Progress::Accepted => "accepted",
            Progress::Chosen => "chosen",
            Progress::Applied => "applied",
        }
    }
}

impl Message {
    /// When it was sent or, if that is unknown, received.
    pub fn at_us(&self) -> Micros {
        self.sent_us.or(self.received_us).unwrap_or_default()
    }
}

impl Trace {
    /// The trace as a JSON object.
    pub fn to_json(&self) -> Value {
        to_value(|out| self.write(out))
    }

    /// Writes the trace as a JSON object.
    pub fn write(&self, out: &mut String) {
        self.write_with(out, &[]);
    }

    /// Writes the trace as a JSON object, with `more` fields at its end.
    pub fn write_with(&self, out: &mut String, more: &[(&str, Value)]) {
        Object::write(out, |object| {
            object.put("viewpoint", self.viewpoint);
            object.put("now_us", self.now_us);
            object.put("from_us", self.from_us);
            object.put_list("nodes", &self.nodes, write_node);
            object.put_list("messages", &self.messages, write_message);
            object.put_list("syncs", &self.syncs, write_sync);
            object.put_list("requests", &self.requests, write_request);
            object.put_list("slots", &self.slots, write_slot);
            object.put_list("notes", &self.notes, write_note);
            more.iter().for_each(|(name, value)| object.put(name, value));
        });
    }
}

fn write_node(node: &Node, out: &mut String) {
    let write_link = |link: &Link, out: &mut String| {
        Object::write(out, |object| {
            object.put("to", link.to);
            object.put("up", link.up);
            object.put("round_trip_us", link.round_trip_us);
        });
    };
    Object::write(out, |object| {
        object.put("id", node.id);
        object.put("up", node.problem.is_none());
        object.put("problem", node.problem.as_deref());
        object.put("clock_error_us", node.clock_error_us);
        object.put("status", &node.status);
        object.put("events_from_us", node.events_from_us);
        object.put("events_missed", node.events_missed);
        object.put_object("sync_us", |object| node.sync_us.put(object));
        object.put_object("rates", |object| {
            node.rates.iter().for_each(|(name, value)| object.put(name, value));
        });
        object.put_object("latency_us", |object| node.latency_us.put(object));
        object.put_object("read_us", |object| node.read_us.put(object));
        object.put_object("write_us", |object| node.write_us.put(object));
        object.put_list("links", &node.links, write_link);
        object.put("page", node.page.as_deref());
    });
}

fn write_message(message: &Message, out: &mut String) {
    Object::write(out, |object| {
        object.put("from", message.from);
        object.put("to", message.to);
        object.put("kind", &*message.kind);
        object.put("ballot", message.ballot);
        object.put("slot", message.slot);
        object.put("last_slot", message.last_slot);
        object.put("request", message.request);
        object.put("sent_us", message.sent_us);
        object.put("received_us", message.received_us);
        object.put("state", message.state.name());
        object.put("reason", message.reason.as_deref());
    });
}

fn write_sync(sync: &Sync, out: &mut String) {
    Object::write(out, |object| {
        object.put("node", sync.node);
        object.put("from_us", sync.from_us);
        object.put("to_us", sync.to_us);
        object.put("records", sync.records);
    });
}

fn write_request(request: &Request, out: &mut String) {
    let write_step = |step: &Step, out: &mut String| {
        Object::write(out, |object| {
            object.put("at_us", step.at_us);
            object.put("node", step.node);
            object.put("what", step.what.name());
        });
    };
    Object::write(out, |object| {
        object.put("node", request.node);
        object.put("op", &*request.op);
        object.put_key(request.key.as_deref());
        object.put("keys", request.keys);
        object.put("outcome", &*request.outcome);
        object.put("at_us", request.at_us);
        object.put("took_us", request.took_us);
        object.put("slot", request.slot);
        object.put("forwarded_to", request.forwarded_to);
        object.put("connection", request.connection);
        object.put("request", request.request);
        object.put_list("steps", &request.steps, write_step);
    });
}

fn write_slot(view: &SlotView, out: &mut String) {
    Object::write(out, |object| {
        object.put("slot", view.slot);
        object.put("entry", &*view.entry);
        object.put("taken_over", view.taken_over);
        object.put("ballot", view.ballot);
        object.put_object("nodes", |object| {
            let nodes = view.nodes.iter();
            nodes.for_each(|(node, progress)| object.put(&node.0.to_string(), progress.name()));
        });
    });
}

fn write_note(note: &Note, out: &mut String) {
    Object::write(out, |object| {
        object.put("node", note.node);
        object.put("at_us", note.at_us);
        object.put("text", &*note.text);
    });
}

/// The entry of a slot that no node has accepted, as far as the trace shows.
pub(super) const UNKNOWN_ENTRY: Name = Cow::Borrowed("unknown");
