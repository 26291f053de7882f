//! What one node knows of the recent past: its events, requests and slots, with its own times.
//!
//! `report` at the debug port shows it. The names are stable, and documented in `docs/debug-port.md`. All times are
//! microseconds since the start of the node. [`Trace::join`](super::Trace::join) brings several reports on one clock.
//!
//! Not here: how the node collects it (`node::event_log`, `node::debug`).

use super::event::Event;
use super::json::{Fields, Json, Name, Object, ReportError, node, time, to_value, wrong};
use serde_json::{Map, Value};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId, Slot};

/// The report of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// The node.
    pub node: NodeId,
    /// Why there is no report. All other fields then have no meaning.
    pub problem: Option<String>,
    /// Unix time of the report.
    pub unix_us: u64,
    /// The same moment on the clock of all other times.
    pub now_us: u64,
    /// The start of the process. Times of two starts cannot be compared.
    pub start: String,
    /// Version of the program.
    pub build: String,
    /// The object that `json status` shows.
    pub status: Value,
    /// The events reach back to this time.
    pub events_from_us: u64,
    /// Events since the start of the node that are not in the report.
    pub events_missed: u64,
    /// The newest events, in their order.
    pub events: Vec<Event>,
    /// The last requests of clients that were answered, in the order of their replies.
    pub requests: Vec<Request>,
    /// The slowest requests of the last hour, the slowest first.
    pub slowest: Vec<Request>,
    /// The newest slots, in their order.
    pub slots: Vec<SlotTimes>,
    /// Duration of an append with its sync.
    pub sync_us: Times,
    /// Counters since the start of the node, by name.
    pub rates: Map<String, Value>,
}

/// A request of a client, and its reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// When it arrived.
    pub at_us: u64,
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
    /// The leader to which this node forwarded it.
    pub forwarded_to: Option<NodeId>,
    /// Its number in FORWARD and FORWARD_REPLY.
    pub relay: Option<u64>,
    /// Of the slowest requests: the times of their slot.
    pub slot_times: Option<SlotTimes>,
}

/// A slot at one node: when it reached each stage. `None`: it did not, or not at this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotTimes {
    /// The slot.
    pub slot: Slot,
    /// The highest ballot at which this node accepted it.
    pub ballot: Option<Ballot>,
    /// `data`, `noop`, `config`, `version` or `unknown`.
    pub entry: Name,
    /// Size of the entry.
    pub bytes: u64,
    /// Number of its commands.
    pub commands: u64,
    /// This node proposed it at `ballot`.
    pub leader: bool,
    /// This node accepted it at a lower ballot first: a new leader has proposed it again.
    pub taken_over: bool,
    /// ACCEPT was sent (by the leader) or received.
    pub accept_us: Option<u64>,
    /// The entry was synced on this node.
    pub synced_us: Option<u64>,
    /// At the leader: when the ACCEPTED of each peer arrived.
    pub votes: Vec<(NodeId, u64)>,
    /// This node learned that the entry is chosen.
    pub chosen_us: Option<u64>,
    /// This node applied it.
    pub applied_us: Option<u64>,
}

/// How long something takes, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The median. `None`: it has not happened yet.
    pub p50: Option<u64>,
    /// All but one in a hundred take at most this long.
    pub p99: Option<u64>,
    /// The last time.
    pub last: Option<u64>,
}

/// Whether an operation of this name only reads.
pub fn is_read(op: &str) -> bool {
    ["get", "get_stale", "query", "query_stale"].contains(&op)
}

impl Report {
    /// Stands for the report of a node that did not answer.
    pub fn missing(node: NodeId, problem: String) -> Report {
        Report {
            node,
            problem: Some(problem),
            ..Report::default()
        }
    }

    /// The report as a JSON object.
    pub fn to_json(&self) -> Value {
        to_value(|out| self.write(out))
    }

    /// Writes the report as a JSON object.
    pub fn write(&self, out: &mut String) {
        Object::write(out, |object| {
            object.put("node", self.node);
            match &self.problem {
                Some(problem) => object.put("problem", &**problem),
                None => self.put(object),
            }
        });
    }

    fn put(&self, object: &mut Object<'_>) {
        object.put("unix_us", self.unix_us);
        object.put("now_us", self.now_us);
        object.put("start", &*self.start);
        object.put("build", &*self.build);
        object.put("status", &self.status);
        object.put("events_from_us", self.events_from_us);
        object.put("events_missed", self.events_missed);
        object.put_list("events", &self.events, Event::write);
        object.put_list("requests", &self.requests, Request::write);
        object.put_list("slowest", &self.slowest, Request::write);
        object.put_list("slots", &self.slots, SlotTimes::write);
        object.put_object("sync_us", |object| self.sync_us.put(object));
        object.put_object("rates", |object| {
            self.rates.iter().for_each(|(name, value)| object.put(name, value));
        });
    }

    /// The report as JSON text of at most `bytes_max`, if at all possible: the older half of everything is left out
    /// until it fits.
    pub fn to_text(mut self, bytes_max: usize) -> String {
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
        let lengths = [
            self.events.len(),
            self.requests.len(),
            self.slots.len(),
            self.slowest.len(),
        ];
        let [events, requests, slots, slowest] = lengths.map(|length| length.div_ceil(2));
        self.events.drain(..events);
        self.requests.drain(..requests);
        self.slots.drain(..slots);
        self.slowest.truncate(lengths[3] - slowest);
        self.events_missed += events as u64;
        self.events_from_us = self.events.first().map_or(self.now_us, |event| event.at_us);
        lengths != [0; 4]
    }

    /// Reads a report.
    ///
    /// # Errors
    /// [`ReportError`].
    pub fn from_json(value: &Value) -> Result<Report, ReportError> {
        let fields = Fields::of(value, "the report")?;
        let rates = fields.value("rates").and_then(Value::as_object);
        let text = |name| fields.text(name).map(|text| text.unwrap_or_default().to_string());
        Ok(Report {
            node: fields.node("node")?.ok_or_else(|| wrong("node", "the id of a node"))?,
            problem: fields.text("problem")?.map(String::from),
            unix_us: fields.count("unix_us")?,
            now_us: fields.count("now_us")?,
            start: text("start")?,
            build: text("build")?,
            status: fields.value("status").cloned().unwrap_or_default(),
            events_from_us: fields.count("events_from_us")?,
            events_missed: fields.count("events_missed")?,
            events: fields.each("events", Event::from_json)?,
            requests: fields.each("requests", Request::from_json)?,
            slowest: fields.each("slowest", Request::from_json)?,
            slots: fields.each("slots", SlotTimes::from_json)?,
            sync_us: fields.value("sync_us").map_or(Ok(Times::default()), Times::from_json)?,
            rates: rates.cloned().unwrap_or_default(),
        })
    }
}

impl Request {
    fn write(&self, out: &mut String) {
        Object::write(out, |object| {
            object.put("at_us", self.at_us);
            object.put("took_us", self.took_us);
            object.put("connection", self.connection);
            object.put("request", self.request);
            object.put("op", &*self.op);
            object.put_key(self.key.as_deref());
            object.put("keys", self.keys);
            object.put("outcome", &*self.outcome);
            object.put("slot", self.slot);
            object.put("forwarded_to", self.forwarded_to);
            object.put_some("relay", self.relay);
            if let Some(times) = &self.slot_times {
                object.put_object("slot_times", |object| times.put(object));
            }
        });
    }

    fn from_json(value: &Value) -> Result<Request, ReportError> {
        let fields = Fields::of(value, "a request")?;
        Ok(Request {
            at_us: fields.count("at_us")?,
            took_us: fields.count("took_us")?,
            connection: fields.count("connection")?,
            request: fields.count("request")?,
            op: fields.name("op")?,
            key: fields.bytes("key")?,
            keys: fields.count("keys")?,
            outcome: fields.name("outcome")?,
            slot: fields.slot("slot")?,
            forwarded_to: fields.node("forwarded_to")?,
            relay: fields.number("relay")?,
            slot_times: fields.value("slot_times").map(SlotTimes::from_json).transpose()?,
        })
    }
}

impl SlotTimes {
    fn write(&self, out: &mut String) {
        Object::write(out, |object| self.put(object));
    }

    fn put(&self, object: &mut Object<'_>) {
        object.put("slot", self.slot);
        object.put("ballot", self.ballot);
        object.put("entry", &*self.entry);
        object.put("bytes", self.bytes);
        object.put("commands", self.commands);
        object.put("leader", self.leader);
        object.put("taken_over", self.taken_over);
        object.put("accept_us", self.accept_us);
        object.put("synced_us", self.synced_us);
        object.put_list("votes", &self.votes, |(peer, at_us), out| {
            out.push('[');
            peer.write(out);
            out.push(',');
            at_us.write(out);
            out.push(']');
        });
        object.put("chosen_us", self.chosen_us);
        object.put("applied_us", self.applied_us);
    }

    fn from_json(value: &Value) -> Result<SlotTimes, ReportError> {
        let fields = Fields::of(value, "a slot")?;
        let vote = |vote: &Value| Some((node(vote.get(0)?)?, time(vote.get(1)?)?));
        Ok(SlotTimes {
            slot: fields.slot("slot")?.unwrap_or_default(),
            ballot: fields.ballot("ballot")?,
            entry: fields.name("entry")?,
            bytes: fields.count("bytes")?,
            commands: fields.count("commands")?,
            leader: fields.flag("leader")?,
            taken_over: fields.flag("taken_over")?,
            accept_us: fields.number("accept_us")?,
            synced_us: fields.number("synced_us")?,
            votes: fields.each("votes", |value| {
                vote(value).ok_or_else(|| wrong("votes", "a list of nodes and times"))
            })?,
            chosen_us: fields.number("chosen_us")?,
            applied_us: fields.number("applied_us")?,
        })
    }
}

impl Times {
    /// The times of `took`, which are in their order.
    pub fn of(mut took: Vec<u64>) -> Times {
        let last = took.last().copied();
        took.sort_unstable();
        let at = |hundredths: usize| took.get((took.len() * hundredths / 100).min(took.len().saturating_sub(1)));
        Times {
            p50: at(50).copied(),
            p99: at(99).copied(),
            last,
        }
    }

    pub(super) fn put(self, object: &mut Object<'_>) {
        object.put("p50", self.p50);
        object.put("p99", self.p99);
        object.put("last", self.last);
    }

    fn from_json(value: &Value) -> Result<Times, ReportError> {
        let fields = Fields::of(value, "sync_us")?;
        Ok(Times {
            p50: fields.number("p50")?,
            p99: fields.number("p99")?,
            last: fields.number("last")?,
        })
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
