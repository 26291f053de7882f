//! The trace: what several nodes did, with all times on the clock of one of them.
//!
//! Times are microseconds since the start of the viewpoint's process. They are negative for what other nodes did before.
//! The web UI gets the JSON from `/trace.json`. `docs/internals/debug-fields.md` lists its fields.
//!
//! Not here: how it is made (`join`).

use super::event::Says;
use super::json::{self, Form, Name};
use super::report::Times;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;
use synod_paxos::{Ballot, NodeId, Slot};

/// Microseconds on the clock of the viewpoint.
pub type Micros = i64;

/// What several nodes did.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Trace {
    /// The node whose clock is used for all times.
    #[serde(with = "Form")]
    pub viewpoint: NodeId,
    /// When that node made its report.
    pub now_us: Micros,
    /// The Unix time of that report.
    pub unix_us: u64,
    /// Identifies the run of that node's process. Times of two runs cannot be compared.
    pub start: String,
    /// From this time on, the events of all nodes are complete.
    pub from_us: Micros,
    /// All nodes, including those without a report, ordered by id.
    pub nodes: Vec<Node>,
    /// Messages between nodes, in the order of their first known time.
    pub messages: Vec<Message>,
    /// Log appends with their syncs, oldest first.
    pub syncs: Vec<Sync>,
    /// Answered client requests, in the order of their arrival.
    pub requests: Vec<Request>,
    /// The newest slots.
    pub slots: Vec<SlotView>,
    /// Elections, links, faults and other notes, oldest first.
    pub notes: Vec<Note>,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Node {
    /// Its id.
    #[serde(with = "Form")]
    pub id: NodeId,
    /// Why there is no report.
    #[serde(flatten, serialize_with = "up_and_problem")]
    pub problem: Option<String>,
    /// The node's times may be off by this much. `None`: its times could be aligned only by its wall clock.
    pub clock_error_us: Option<u64>,
    /// The object that `json status` shows.
    pub status: Value,
    /// Its events are complete from this time on.
    pub events_from_us: Micros,
    /// Events since its start that are not in the trace.
    pub events_missed: u64,
    /// Duration of a log append, including its sync.
    pub sync_us: Times,
    /// The object that `json metrics` shows.
    pub rates: Map<String, Value>,
    /// The time from a request's arrival to its reply.
    pub latency_us: Times,
    /// The latency of reads that were done.
    pub read_us: Times,
    /// The latency of writes that were done.
    pub write_us: Times,
    /// The node's connections to its peers.
    pub links: Vec<Link>,
    /// The address of the node's web UI. `None` if unknown, or if it is a local address on another host.
    pub page: Option<String>,
}

/// A connection of a node to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Link {
    /// The peer.
    #[serde(with = "Form")]
    pub to: NodeId,
    /// Whether the node can send to it.
    pub up: bool,
    /// The shortest round trip among the messages of the trace.
    pub round_trip_us: Option<u64>,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Message {
    /// The sender.
    #[serde(with = "Form")]
    pub from: NodeId,
    /// The receiver.
    #[serde(with = "Form")]
    pub to: NodeId,
    /// The message type in `protocol.md`, such as `ACCEPT`.
    pub kind: Name,
    /// The ballot, if it has one.
    #[serde(with = "Form")]
    pub ballot: Option<Ballot>,
    /// The first slot, if it has one.
    #[serde(with = "Form")]
    pub slot: Option<Slot>,
    /// The last slot, if the message covers several.
    #[serde(with = "Form")]
    pub last_slot: Option<Slot>,
    /// Number of a forwarded request.
    pub request: Option<u64>,
    /// When it was sent. `None`: it is not in the sender's report.
    pub sent_us: Option<Micros>,
    /// When it arrived. `None`: it is not in the receiver's report.
    pub received_us: Option<Micros>,
    /// `ok`, `lost`, or `unmatched` if the trace has only its sending or only its arrival.
    pub state: Delivery,
    /// Why it was lost.
    pub reason: Option<Name>,
    /// Further contents of the message, as in `tail`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub says: Option<Says>,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Sync {
    /// The node.
    #[serde(with = "Form")]
    pub node: NodeId,
    /// When the append began.
    pub from_us: Micros,
    /// When the sync ended.
    pub to_us: Micros,
    /// The number of log records.
    pub records: u64,
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Request {
    /// The node that the client asked.
    #[serde(with = "Form")]
    pub node: NodeId,
    /// The operation. A Redis command is named in upper case, and JSON has that name in the field `command`.
    #[serde(flatten, with = "super::report::op")]
    pub op: Name,
    /// The first key that it names.
    #[serde(flatten, with = "json::key")]
    pub key: Option<Vec<u8>>,
    /// How many keys it names.
    pub keys: u64,
    /// `done`, or the error code.
    pub outcome: Name,
    /// When the request arrived at that node.
    pub at_us: Micros,
    /// Time until the reply.
    pub took_us: u64,
    /// The slot that the reply names.
    #[serde(with = "Form")]
    pub slot: Option<Slot>,
    /// The leader to which the node forwarded it.
    #[serde(with = "Form")]
    pub forwarded_to: Option<NodeId>,
    /// Number of the connection.
    pub connection: u64,
    /// The request's id on that connection.
    pub request: u64,
    /// The request's steps, oldest first. Other nodes may store and apply it after the reply.
    pub steps: Vec<Step>,
}

/// A step of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The time of the step.
    pub at_us: Micros,
    /// The node that took the step.
    #[serde(with = "Form")]
    pub node: NodeId,
    /// `received`, `forwarded`, `forward received`, `accept sent`, `accept received`, `synced`, `vote received`,
    /// `chosen`, `applied` or `answered`.
    pub what: Stage,
}

/// The steps of a request, in their usual order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// The request of the client arrived.
    Received,
    /// The node passed it on to the leader.
    Forwarded,
    /// The leader received it from the node.
    #[serde(rename = "forward received")]
    ForwardReceived,
    /// The leader sent ACCEPT.
    #[serde(rename = "accept sent")]
    AcceptSent,
    /// A follower received ACCEPT.
    #[serde(rename = "accept received")]
    AcceptReceived,
    /// The node has the entry on its disk.
    Synced,
    /// The vote of this node arrived at the leader.
    #[serde(rename = "vote received")]
    VoteReceived,
    /// The node learned that the entry is chosen.
    Chosen,
    /// The node applied the entry.
    Applied,
    /// The client got its reply.
    Answered,
}

/// A slot of the log, at all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SlotView {
    /// The slot.
    #[serde(with = "Form")]
    pub slot: Slot,
    /// The chosen entry, or else that of the highest ballot: `data`, `noop`, `config`, `version` or `unknown`.
    pub entry: Name,
    /// Whether a new leader has proposed an earlier leader's entry again.
    pub taken_over: bool,
    /// The highest ballot at which a node accepted it.
    #[serde(with = "Form")]
    pub ballot: Option<Ballot>,
    /// The progress of each node, by its id: `accepted`, `chosen` or `applied`.
    #[serde(serialize_with = "by_node")]
    pub nodes: BTreeMap<NodeId, SlotState>,
    /// The ballots of those `accepted` votes that are below `ballot`, by node. Such a vote may be for another entry.
    #[serde(serialize_with = "ballots_by_node")]
    pub older_votes: BTreeMap<NodeId, Ballot>,
}

/// How far a node is with a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names say it")]
pub enum SlotState {
    Accepted,
    Chosen,
    Applied,
}

/// A line for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Note {
    /// The node that made the note.
    #[serde(with = "Form")]
    pub node: NodeId,
    /// The time of the note.
    pub at_us: Micros,
    /// What happened, in words.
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

impl Serialize for Delivery {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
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
        json::to_value(|out| self.write(out))
    }

    /// Writes the trace as a JSON object.
    pub fn write(&self, out: &mut String) {
        self.write_with(out, &[]);
    }

    /// Writes the trace as a JSON object, with `more` fields at its end.
    pub(crate) fn write_with(&self, out: &mut String, more: &[(&str, Value)]) {
        #[derive(Serialize)]
        struct Extended<'a> {
            #[serde(flatten)]
            trace: &'a Trace,
            #[serde(flatten, serialize_with = "pairs")]
            more: &'a [(&'a str, Value)],
        }
        json::write(&Extended { trace: self, more }, out);
    }
}

fn pairs<S: Serializer>(pairs: &[(&str, Value)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(name, value)| (name, value)))
}

fn up_and_problem<S: Serializer>(problem: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    let up = problem.is_none().into();
    let problem = problem.as_deref().into();
    pairs(&[("up", up), ("problem", problem)], serializer)
}

fn by_node<S: Serializer>(nodes: &BTreeMap<NodeId, SlotState>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(nodes.iter().map(|(node, progress)| (node.0, progress)))
}

fn ballots_by_node<S: Serializer>(votes: &BTreeMap<NodeId, Ballot>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(votes.iter().map(|(node, ballot)| (node.0, ballot.to_string())))
}

/// The entry of a slot that no node has accepted, as far as the trace shows.
pub(super) const UNKNOWN_ENTRY: Name = Cow::Borrowed("unknown");
