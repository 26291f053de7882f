//! Chooses the part of a trace that a picture shows: what belongs to one request or election, or what happened last.
//!
//! Not here: the picture ([`super::scene`]).

use std::collections::BTreeSet;
use synod_gateway::monitor::event_log::PHASE_MESSAGES;
use synod_gateway::trace::Trace;
use synod_gateway::trace::joined::{Delivery, Message, Micros, Request, Stage, Sync};
use synod_gateway::trace::report::is_read;
use synod_paxos::NodeId;

/// Messages that come all the time, whatever clients do.
const ROUTINE: [&str; 2] = ["HEARTBEAT", "HEARTBEAT_ACK"];
/// Messages of the diagnostic commands themselves.
const DEBUG: [&str; 2] = ["DEBUG", "DEBUG_REPLY"];
/// Messages whose slot is the first of many.
const ELECTION: [&str; 2] = ["PREPARE", "PROMISE"];
/// Messages that confirm that a leader still leads, which a read waits for.
const READ: [&str; 4] = ["HEARTBEAT", "HEARTBEAT_ACK", "READ_POSITION", "READ_POSITION_ANSWER"];

/// What happened within `span_us` before the end of the trace.
///
/// Heartbeats and requests without a key, such as for the status, are left out unless `is_all`. Returns the number of the
/// heartbeats, too.
pub(super) fn last(trace: &Trace, span_us: Micros, is_all: bool) -> (Trace, usize) {
    let from_us = trace.now_us.saturating_sub(span_us);
    let mut part = trace.clone();
    part.messages.retain(|message| message.at_us() >= from_us && !is_one_of(&DEBUG, message));
    let count = part.messages.len();
    part.messages.retain(|message| is_all || !is_one_of(&ROUTINE, message));
    part.syncs.retain(|sync| sync.to_us >= from_us);
    part.requests.retain(|request| request.at_us >= from_us && (is_all || request.key.is_some()));
    part.notes.retain(|note| note.at_us >= from_us);
    let hidden = count - part.messages.len();
    (part, hidden)
}

/// Whether the nodes have forgotten events within `span_us` before the end of the trace.
pub(super) fn lacks_events(trace: &Trace, span_us: Micros) -> bool {
    let has_forgotten = trace.nodes.iter().any(|node| node.events_missed > 0);
    has_forgotten && trace.now_us.saturating_sub(span_us) < trace.from_us
}

/// What belongs to the last write of a key or, if it was only read, to its last read. `None`: the trace has no request
/// for it.
pub(super) fn of_key(trace: &Trace, key: &[u8]) -> Option<Trace> {
    let requests = trace.requests.iter().rev();
    let mut requests = requests.filter(|request| request.key.as_deref() == Some(key));
    let write = requests.clone().find(|request| is_write(trace, request));
    let request = write.or_else(|| requests.next())?;

    let is_write = write.is_some();
    let forwarded = forwarded(trace, request);
    let belongs = |message: &&Message| {
        let is_forward = message.request.is_some() && message.request == forwarded;
        if is_forward && is_between(message, request) {
            return true;
        }
        // A write has a slot. A read has none, and waits for the messages that confirm the leader.
        if is_write {
            is_about_slot(message, request)
        } else {
            is_one_of(&READ, message) && is_during(message, request)
        }
    };

    Some(Trace {
        messages: trace.messages.iter().filter(belongs).cloned().collect(),
        syncs: syncs(trace, request),
        requests: vec![request.clone()],
        notes: Vec::new(),
        ..trace.clone()
    })
}

/// Phase 1 of the highest ballot, and phase 2 of its first slot, without lost or repeated messages. `None`: the trace has no
/// PREPARE.
pub(super) fn of_election(trace: &Trace) -> Option<Trace> {
    let prepares = trace.messages.iter().filter(|message| message.kind == "PREPARE");
    let ballot = prepares.filter_map(|message| message.ballot).max()?;
    let mut messages = trace.messages.clone();
    messages.retain(|message| message.ballot == Some(ballot) && is_one_of(&PHASE_MESSAGES, message));
    messages.retain(|message| message.state != Delivery::Lost);

    let accepts = messages.iter().filter(|message| message.kind == "ACCEPT");
    let first_slot = accepts.filter_map(|message| message.slot).min();
    messages.retain(|message| is_one_of(&ELECTION, message) || message.slot == first_slot);

    let mut seen = BTreeSet::new();
    messages.retain(|message| seen.insert((message.from, message.to, message.kind.clone())));

    Some(Trace {
        viewpoint: trace.viewpoint,
        now_us: trace.now_us,
        from_us: messages.first()?.at_us(),
        nodes: trace.nodes.clone(),
        messages,
        ..Trace::default()
    })
}

fn is_one_of(kinds: &[&str], message: &Message) -> bool {
    kinds.contains(&&*message.kind)
}

/// Whether the request has taken a slot. A write that changes nothing may not, and then names an earlier slot. If the
/// leader's times of the slot are forgotten, the operation's name has to tell.
fn is_write(trace: &Trace, request: &Request) -> bool {
    let is_remembered = trace.slots.iter().any(|view| Some(view.slot) == request.slot);
    has_proposal(request) || (request.slot.is_some() && !is_remembered && !is_read(&request.op))
}

/// Whether a node remembers that the request's slot was proposed after its arrival.
fn has_proposal(request: &Request) -> bool {
    request.steps.iter().any(|step| matches!(step.what, Stage::AcceptSent | Stage::AcceptReceived))
}

/// Whether the nodes have forgotten messages of the request that [`of_key`] has chosen.
pub(super) fn lacks_messages(part: &Trace) -> bool {
    let [request] = &part.requests[..] else { return false };
    if part.nodes.len() == 1 || request.at_us >= part.from_us {
        return false;
    }
    // A read's heartbeats are gone by now. Without the steps of a write, its syncs cannot be told from others.
    if !has_proposal(request) {
        return true;
    }

    // A node forgets the events of writes in their order, so it is enough to look for the first ones.
    let first = if request.forwarded_to.is_some() { "FORWARD" } else { "ACCEPT" };
    let has = |kind: &str| part.messages.iter().any(|message| message.kind == kind);
    let has_accept =
        |voter: NodeId| part.messages.iter().any(|message| message.kind == "ACCEPT" && message.to == voter);
    let mut votes = request.steps.iter().filter(|step| step.what == Stage::VoteReceived);
    !(has(first) && has("ACCEPTED") && votes.all(|vote| has_accept(vote.node)))
}

/// The number under which the node has forwarded the request: that of the first FORWARD while the request was open.
fn forwarded(trace: &Trace, request: &Request) -> Option<u64> {
    let leader = request.forwarded_to?;
    let mut messages = trace.messages.iter();
    let is_it = |message: &&Message| {
        (message.from, message.to) == (request.node, leader) && message.kind == "FORWARD" && is_during(message, request)
    };
    messages.find(is_it)?.request
}

fn is_between(message: &Message, request: &Request) -> bool {
    let ends = [Some(message.from), Some(message.to)];
    ends.contains(&Some(request.node)) && ends.contains(&request.forwarded_to)
}

/// An election is about all later slots, so only one that happened after the request belongs to it. The same goes for a
/// slot that the request may not have taken itself.
fn is_about_slot(message: &Message, request: &Request) -> bool {
    let slots = message.slot.map(|first| first..=message.last_slot.unwrap_or(first));
    let is_same = slots.zip(request.slot).is_some_and(|(slots, slot)| slots.contains(&slot));
    let is_earlier = message.at_us() < request.at_us;
    let is_unrelated = is_earlier && (is_one_of(&ELECTION, message) || !has_proposal(request));
    is_same && !is_unrelated && !is_one_of(&READ, message)
}

fn is_during(message: &Message, request: &Request) -> bool {
    let end_us = request.at_us.saturating_add_unsigned(request.took_us);
    (request.at_us..=end_us).contains(&message.at_us())
}

/// The syncs that stored the entry. A node remembers when they ended for longer than it remembers the syncs themselves.
fn syncs(trace: &Trace, request: &Request) -> Vec<Sync> {
    let stored = request.steps.iter().filter(|step| step.what == Stage::Synced);
    let ending_at = |node: NodeId, at_us: Micros| {
        let mut syncs = trace.syncs.iter();
        syncs.find(|sync| (sync.node, sync.to_us) == (node, at_us)).copied()
    };
    let mut syncs: Vec<Sync> = stored.filter_map(|step| ending_at(step.node, step.at_us)).collect();
    syncs.sort_by_key(|sync| sync.from_us);
    syncs
}
