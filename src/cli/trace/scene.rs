//! What a picture of a trace shows, whatever its format: a lane for the clients and for each node, and what happens on
//! and between them, in order of time.
//!
//! Labels contain text of users. Keys are quoted as on a terminal, so they have no control characters; each format
//! escapes what is special in it.
//!
//! Not here: the formats (`text`, `svg`, `mermaid`), and the choice of what to show (`select`).

use std::time::Duration;
use synod_command::render::quote;
use synod_gateway::trace::joined::{Delivery, Message, Micros, Request};
use synod_gateway::trace::words::Words;
use synod_gateway::trace::{Name, Trace};
use synod_paxos::NodeId;
use synod_proto::units::round_duration;

/// Longest key in a label, characters.
const KEY_CHARS_MAX: usize = 32;
/// The lane of the clients.
pub(super) const CLIENTS: usize = 0;

/// A picture.
#[derive(Debug)]
pub(super) struct Scene {
    /// The nodes, whose lanes follow that of the clients.
    pub(super) nodes: Vec<NodeId>,
    /// In order of time.
    pub(super) events: Vec<Event>,
    /// A sentence that says what is missing from the picture. `None`: it is complete.
    pub(super) incomplete: Option<String>,
}

/// Something on one lane, or between two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) kind: Kind,
    /// Lanes.
    pub(super) from: usize,
    pub(super) to: usize,
    /// Begin and end.
    pub(super) from_us: Micros,
    pub(super) to_us: Micros,
    pub(super) label: String,
    /// If the event is a message: its kind, what it means, and why it was safe to send.
    pub(super) why: Option<(Name, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Message,
    /// A message that did not arrive.
    Lost,
    /// A sync, on one lane.
    Sync,
    /// A line about one node.
    Note,
}

impl Scene {
    /// Turns the requests, messages, syncs and notes of a trace into events, for the nodes that have a lane.
    pub(super) fn of(trace: &Trace) -> Scene {
        let nodes: Vec<NodeId> = trace.nodes.iter().map(|node| node.id).collect();
        let lane = |node: NodeId| nodes.iter().position(|id| *id == node).map(|place| place + 1);
        let mut events = Vec::new();

        for request in &trace.requests {
            let Some(node) = lane(request.node) else { continue };
            let at = |from, to, at_us, label| Event {
                kind: Kind::Message,
                from,
                to,
                from_us: at_us,
                to_us: at_us,
                label,
                why: None,
            };

            let answered_us = request.at_us + micros(request.took_us);
            events.push(at(CLIENTS, node, request.at_us, name(request)));
            let label = format!("{} after {}", request.outcome, time(micros(request.took_us)));
            events.push(at(node, CLIENTS, answered_us, label));
        }

        for message in &trace.messages {
            if let Some((from, to)) = lane(message.from).zip(lane(message.to)) {
                events.push(arrow(message, from, to));
            }
        }

        for sync in &trace.syncs {
            if let Some(node) = lane(sync.node) {
                events.push(Event {
                    kind: Kind::Sync,
                    from: node,
                    to: node,
                    from_us: sync.from_us,
                    to_us: sync.to_us,
                    label: format!("synced in {}", time(sync.to_us - sync.from_us)),
                    why: None,
                });
            }
        }

        for note in &trace.notes {
            if let Some(node) = lane(note.node) {
                events.push(Event {
                    kind: Kind::Note,
                    from: node,
                    to: node,
                    from_us: note.at_us,
                    to_us: note.at_us,
                    label: note.text.clone(),
                    why: None,
                });
            }
        }

        events.sort_by_key(|event| event.shown_us());
        Scene { nodes, events, incomplete: None }
    }

    /// Begin of the picture.
    pub(super) fn begin_us(&self) -> Micros {
        self.events.iter().map(|event| event.from_us).min().unwrap_or_default()
    }

    /// The names of all lanes.
    pub(super) fn lanes(&self) -> Vec<String> {
        let nodes = self.nodes.iter().map(|node| format!("node {}", node.0));
        std::iter::once("clients".to_owned()).chain(nodes).collect()
    }
}

impl Event {
    /// When it is listed: a message when it was sent, a sync when it has ended.
    pub(super) fn shown_us(&self) -> Micros {
        match self.kind {
            Kind::Sync => self.to_us,
            _ => self.from_us,
        }
    }
}

/// The event for a message between the lanes `from` and `to`, labelled with its kind, ballot and slots.
fn arrow(message: &Message, from: usize, to: usize) -> Event {
    let mut label = message.kind.to_string();
    if let Some(ballot) = message.ballot {
        label += &format!(" {ballot}");
    }
    match (message.slot, message.last_slot) {
        (Some(slot), Some(last)) if last != slot => label += &format!(" slots {slot}-{last}"),
        (Some(slot), _) => label += &format!(" slot {slot}"),
        _ => {}
    }

    let kind = match message.state {
        Delivery::Lost => {
            let reason = message.reason.as_deref().unwrap_or("it did not arrive");
            label += &format!(", lost: {reason}");
            Kind::Lost
        }
        _ => Kind::Message,
    };

    Event {
        kind,
        from,
        to,
        from_us: message.at_us(),
        to_us: message.received_us.unwrap_or_else(|| message.at_us()),
        label,
        why: Words::of(&message.kind).map(|words| {
            let why = format!("{} {}", words.meaning(message), words.safety(message));
            (message.kind.clone(), why)
        }),
    }
}

/// A request's label: its operation and its key, shortened if necessary.
fn name(request: &Request) -> String {
    let Some(key) = &request.key else {
        return request.op.to_string();
    };

    let mut key = quote(key);
    if key.chars().count() > KEY_CHARS_MAX {
        key = key.chars().take(KEY_CHARS_MAX - 1).chain(['…']).collect();
    }

    let more = match request.keys {
        0 | 1 => String::new(),
        keys => format!(" and {} more", keys - 1),
    };
    format!("{} {key}{more}", request.op)
}

fn micros(time: u64) -> Micros {
    Micros::try_from(time).unwrap_or(Micros::MAX / 2)
}

pub(super) fn time(micros: Micros) -> String {
    round_duration(Duration::from_micros(u64::try_from(micros).unwrap_or(0)))
}
