//! What one node knows of the recent past: its events, requests and slots, with its own times.
//!
//! `report` at the debug port shows it. The JSON names are stable, and are those of the fields below. All
//! times are microseconds since the start of the node. [`Trace::join`](super::Trace::join) brings several reports on
//! one clock.
//!
//! Not here: how the node collects it (`monitor::event_log`, `protocols::debug`).

use super::event::Event;
use super::json::{self, Form, Name, ReportError};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId, Slot};
use synod_proto::kv::{Action, Condition, Test, Txn};
use synod_redis::spec::Spec;

/// The operations that carry Redis commands.
pub(super) const PROGRAM: &str = "program";
const READ_PROGRAM: &str = "read_program";

/// The report of one node. Read it with [`Report::from_json`], which checks the bounds and adds the events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The node.
    #[serde(with = "Form")]
    pub node: NodeId,
    /// Why there is no report. All other fields then have no meaning.
    #[serde(skip_serializing)]
    pub problem: Option<String>,
    /// Unix time of the report.
    #[serde(deserialize_with = "json::time")]
    pub unix_us: u64,
    /// The time of the report, counted from the node's start.
    #[serde(deserialize_with = "json::time")]
    pub now_us: u64,
    /// Identifies this run of the process, by a number and a token. Times of two runs cannot be compared.
    pub start: String,
    /// Version of the program.
    pub build: String,
    /// The object that `json status` shows.
    pub status: Value,
    /// From this time on, the report has every event. Of earlier events, it has only the messages and syncs of writes.
    #[serde(deserialize_with = "json::time")]
    pub events_from_us: u64,
    /// Events since the start of the node that are not in the report.
    pub events_missed: u64,
    /// The newest events, and the events of the last writes, oldest first.
    #[serde(skip_deserializing)]
    pub events: Vec<Event>,
    /// The last 1,000 answered requests on any port, in the order of their replies. Those without keys are omitted.
    pub requests: Vec<Request>,
    /// The 100 slowest requests of the last hour, the slowest first.
    pub slowest: Vec<Request>,
    /// The newest 1,000 slots, in order.
    pub slots: Vec<SlotTimes>,
    /// Duration of a log append, including its sync.
    pub sync_us: Times,
    /// The object that `json metrics` shows.
    #[serde(deserialize_with = "object_or_empty")]
    pub rates: Map<String, Value>,
}

/// A request of a client, and its reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// When it arrived.
    #[serde(deserialize_with = "json::time")]
    pub at_us: u64,
    /// Time until the reply.
    #[serde(deserialize_with = "json::time")]
    pub took_us: u64,
    /// Number of the connection.
    pub connection: u64,
    /// The request's id on that connection.
    pub request: u64,
    /// The operation. A Redis command is named in upper case, and JSON has that name in the field `command`.
    #[serde(flatten, with = "op")]
    pub op: Name,
    /// The request's first key. For a read-only transaction, any one of its keys.
    #[serde(flatten, with = "json::key")]
    pub key: Option<Vec<u8>>,
    /// How many keys it names.
    pub keys: u64,
    /// `done`, or the error code.
    pub outcome: Name,
    /// The slot that the reply names.
    #[serde(with = "Form")]
    pub slot: Option<Slot>,
    /// The leader to which this node forwarded it.
    #[serde(with = "Form")]
    pub forwarded_to: Option<NodeId>,
    /// The request's number in FORWARD and FORWARD_REPLY messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay: Option<u64>,
    /// The timing of the request's slot. Only rows of `slowest` have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot_times: Option<SlotTimes>,
}

/// A slot at one node: when it reached each stage. `None`: it did not, or not at this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotTimes {
    /// The slot.
    #[serde(with = "Form")]
    pub slot: Slot,
    /// The highest ballot at which this node accepted it.
    #[serde(with = "Form")]
    pub ballot: Option<Ballot>,
    /// `data`, `noop`, `config`, `version` or `unknown`.
    pub entry: Name,
    /// Size of the entry.
    pub bytes: u64,
    /// Number of its commands.
    pub commands: u64,
    /// Whether this node proposed it at `ballot`.
    pub leader: bool,
    /// Whether this node first accepted it at a lower ballot, and a new leader has proposed it again.
    pub taken_over: bool,
    /// When the leader sent ACCEPT, or a follower received it.
    #[serde(deserialize_with = "json::time")]
    pub accept_us: Option<u64>,
    /// When this node had synced the entry.
    #[serde(deserialize_with = "json::time")]
    pub synced_us: Option<u64>,
    /// At the leader: pairs of a peer and the time at which its ACCEPTED arrived.
    #[serde(with = "Form")]
    pub votes: Vec<(NodeId, u64)>,
    /// When this node learned that the entry is chosen.
    #[serde(deserialize_with = "json::time")]
    pub chosen_us: Option<u64>,
    /// When this node applied the entry.
    #[serde(deserialize_with = "json::time")]
    pub applied_us: Option<u64>,
}

/// How long something takes, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Times {
    /// The median. `None`: nothing was measured yet.
    pub p50: Option<u64>,
    /// The 99th percentile.
    pub p99: Option<u64>,
    /// The most recent duration.
    pub last: Option<u64>,
}

/// Whether an operation of this name only reads.
pub fn is_read(op: &str) -> bool {
    ["get", "get_stale", "query", "query_stale", "elements", READ_PROGRAM].contains(&op)
        || redis_command(op).is_some_and(|spec| !spec.is_write())
}

/// The command that a transaction stands for, with its action. Clients send `incr`, `expire` and a `put` with a TTL as
/// transactions, which may also read the key's old value.
pub(crate) fn single_write<B>(txn: &Txn<B>) -> Option<(&'static str, &Action<B>)> {
    let ([action] | [Action::Get { .. }, action]) = &txn.then[..] else { return None };
    if !action.writes_key() || !matches!(&txn.otherwise[..], [] | [Action::Get { .. }]) {
        return None;
    }

    let is_put = matches!(action, Action::Put { .. } | Action::PutWithLease { .. });
    match &txn.conditions[..] {
        [] | [Condition { test: Test::Absent, .. }] if is_put => Some(("put", action)),
        [] => Some((action.name(), action)),
        _ => None,
    }
}

fn redis_command(op: &str) -> Option<&'static Spec> {
    let name = op.starts_with(char::is_uppercase).then(|| op.replace(' ', "|"))?;
    synod_redis::table::by_name(name.as_bytes())
}

/// An operation, flattened into its request. In JSON, `op` is always that of the protocol, and a Redis command is `command`.
/// For `program` and `read_program`, that is the first Redis command that writes or reads, such as `HSET`. `key` and
/// `keys` then describe that command, up to its 256th word.
pub(super) mod op {
    use super::{Name, PROGRAM, READ_PROGRAM, redis_command};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    struct Names {
        op: Option<String>,
        command: Option<String>,
    }

    pub(in crate::trace) fn serialize<S: Serializer>(name: &str, serializer: S) -> Result<S::Ok, S::Error> {
        match redis_command(name) {
            Some(spec) if spec.is_write() => serializer.collect_map([("op", PROGRAM), ("command", name)]),
            Some(_) => serializer.collect_map([("op", READ_PROGRAM), ("command", name)]),
            None => serializer.collect_map([("op", name)]),
        }
    }

    pub(in crate::trace) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Name, D::Error> {
        let names = Names::deserialize(from).map_err(|_| D::Error::custom("a request whose op is text"))?;
        let known = names.command.filter(|name| redis_command(name).is_some());
        Ok(known.or(names.op).unwrap_or_default().into())
    }
}

impl Report {
    /// Stands for the report of a node that did not answer.
    pub fn missing(node: NodeId, problem: String) -> Report {
        Report { node, problem: Some(problem), ..Report::default() }
    }

    /// The report as a JSON object.
    pub fn to_json(&self) -> Value {
        json::to_value(|out| self.write(out))
    }

    /// Writes the report as a JSON object.
    pub fn write(&self, out: &mut String) {
        match &self.problem {
            Some(problem) => json::write(&json!({ "node": self.node.0, "problem": problem }), out),
            None => json::write(self, out),
        }
    }

    /// The report as JSON text of at most `bytes_max`, if at all possible: the older half of everything is left out
    /// until it fits.
    pub(crate) fn into_text(mut self, bytes_max: usize) -> String {
        loop {
            let mut text = String::new();
            self.write(&mut text);
            if text.len() <= bytes_max || !self.halve() {
                return text;
            }
        }
    }

    /// Leaves out the older half of everything. Returns `false` if nothing was left.
    fn halve(&mut self) -> bool {
        let lengths = [self.events.len(), self.requests.len(), self.slots.len(), self.slowest.len()];
        let [events, requests, slots, slowest] = lengths.map(|length| length.div_ceil(2));
        self.events.drain(..events);
        self.requests.drain(..requests);
        self.slots.drain(..slots);
        self.slowest.truncate(lengths[3] - slowest);
        self.events_missed += events as u64;
        let first_us = self.events.first().map_or(self.now_us, |event| event.at_us);
        self.events_from_us = self.events_from_us.max(first_us);
        lengths != [0; 4]
    }

    /// Reads a report, which may come from an older or newer build.
    pub fn from_json(value: &Value) -> Result<Report, ReportError> {
        let mut report: Report = json::read("the report", value)?;
        if report.node == NodeId::default() {
            return Err(ReportError::new("node", NodeId::EXPECTED));
        }
        report.events = match &value["events"] {
            Value::Array(events) => events.iter().map(Event::from_json).collect::<Result<_, _>>()?,
            Value::Null => Vec::new(),
            _ => return Err(ReportError::new("events", "a list")),
        };
        Ok(report)
    }
}

fn object_or_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String, Value>, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Object(object) => object,
        _ => Map::new(),
    })
}

impl Times {
    /// The times of `took`, which are in their order.
    pub fn of(mut took: Vec<u64>) -> Times {
        let last = took.last().copied();
        took.sort_unstable();
        let at = |hundredths: usize| took.get((took.len() * hundredths / 100).min(took.len().saturating_sub(1)));
        Times { p50: at(50).copied(), p99: at(99).copied(), last }
    }
}

/// A moment of this node's clock as reports show it.
pub fn at_us(at: Time) -> u64 {
    at.0 / 1000
}

/// A duration as reports show it.
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
