//! Joins the reports of several nodes to one trace.
//!
//! Not here: matching messages ([`messages`](super::messages)), clocks ([`clock`](super::clock)), collecting the reports.

use super::clock::Clocks;
use super::event::ProtocolEvent;
use super::joined::{
    Delivery, Link, Message, Micros, Node, Note, Request, SlotState, SlotView, Stage, Step, Sync, Trace, UNKNOWN_ENTRY,
};
use super::messages::Messages;
use super::report::{self, Report, SlotTimes, Times};
use std::collections::BTreeMap;
use synod_client::status::StatusView;
use synod_paxos::{NodeId, Slot};

impl Trace {
    /// Joins reports. All times will be on the clock of `viewpoint` or, without its report, of the first node that has
    /// one. Of several reports of one node, the last counts.
    pub fn join(reports: &[Report], viewpoint: NodeId) -> Trace {
        let by_node: BTreeMap<NodeId, &Report> = reports.iter().map(|report| (report.node, report)).collect();
        let present: Vec<&Report> = by_node.values().copied().filter(|report| report.problem.is_none()).collect();
        let viewpoint = present.iter().find(|report| report.node == viewpoint).or(present.first());
        let Some(viewpoint) = viewpoint.copied() else {
            let nodes = by_node.values().map(|report| missing(report)).collect();
            return Trace { nodes, ..Trace::default() };
        };

        let mut joiner = Joiner::new(&present, viewpoint);
        let messages = joiner.messages.join(&joiner.clocks, &joiner.covered_from());
        joiner.index_forwards(&messages);
        let mut trace = Trace {
            viewpoint: viewpoint.node,
            now_us: viewpoint.now_us as Micros,
            unix_us: viewpoint.unix_us,
            start: viewpoint.start.clone(),
            from_us: joiner.complete_from(),
            nodes: by_node.values().map(|report| joiner.node(report)).collect(),
            messages,
            syncs: joiner.syncs(),
            requests: joiner.requests(),
            slots: joiner.slots(),
            notes: joiner.notes(),
        };

        // Before `from_us`, some node's events are missing. A message from that time is kept only if the trace
        // shows what became of it.
        let from_us = trace.from_us;
        trace.messages.retain(|message| message.at_us() >= from_us || message.state != Delivery::Unmatched);
        trace
    }
}

/// The reports with their clocks.
struct Joiner<'a> {
    reports: &'a [&'a Report],
    messages: Messages<'a>,
    clocks: Clocks,
    /// When each FORWARD was sent and received, by its sender and its number.
    forwards: BTreeMap<(NodeId, u64), (Option<Micros>, Option<Micros>)>,
}

impl<'a> Joiner<'a> {
    fn new(reports: &'a [&'a Report], viewpoint: &Report) -> Joiner<'a> {
        let messages = Messages::of(reports);
        let nodes: Vec<NodeId> = reports.iter().map(|report| report.node).collect();
        // Without messages, the time of day has to do.
        let start = |report: &Report| report.unix_us as Micros - report.now_us as Micros;
        let by_day = |node: NodeId| {
            let report = reports.iter().find(|report| report.node == node);
            report.map_or(0, |report| start(viewpoint) - start(report))
        };
        let clocks = messages.clocks(viewpoint.node, &nodes, by_day);
        Joiner { reports, messages, clocks, forwards: BTreeMap::new() }
    }

    fn index_forwards(&mut self, messages: &[Message]) {
        let forwards = messages.iter().filter(|message| message.kind == "FORWARD");
        let identified = forwards.filter_map(|message| Some((message, message.request?)));
        let times = identified.map(|(message, relay)| ((message.from, relay), (message.sent_us, message.received_us)));
        self.forwards = times.collect();
    }

    /// A time of a node on the clock of the viewpoint.
    fn time(&self, node: NodeId, at_us: u64) -> Micros {
        self.clocks.time(node, at_us as Micros)
    }

    /// From when on each node has all events of its process.
    fn covered_from(&self) -> BTreeMap<NodeId, Micros> {
        let from = |report: &&Report| (report.node, self.time(report.node, report.events_from_us));
        self.reports.iter().map(from).collect()
    }

    /// The events of a process that is younger than the trace are complete, too.
    fn complete_from(&self) -> Micros {
        let cut = self.reports.iter().filter(|report| report.events_missed > 0);
        let latest = cut.map(|report| self.time(report.node, report.events_from_us)).max();
        latest.or_else(|| self.covered_from().into_values().min()).unwrap_or_default()
    }

    fn node(&self, report: &Report) -> Node {
        if report.problem.is_some() {
            return missing(report);
        }

        let up = report.status.get("peers_up").and_then(|peers| peers.as_array());
        let is_up = |peer: NodeId| up.is_some_and(|up| up.iter().any(|id| id.as_u64() == Some(peer.0.into())));
        let known = self.reports.iter().map(|other| other.node);
        let listed = up.into_iter().flatten().filter_map(super::json::node);
        let mut peers: Vec<NodeId> = known.chain(listed).filter(|peer| *peer != report.node).collect();
        peers.sort_unstable();
        peers.dedup();

        let links = peers.into_iter().map(|to| Link {
            to,
            up: is_up(to),
            round_trip_us: self.clocks.bounds.round_trip(report.node, to),
        });

        Node {
            id: report.node,
            problem: None,
            clock_error_us: self.clocks.newest(report.node).and_then(|clock| clock.error_us),
            status: report.status.clone(),
            events_from_us: self.time(report.node, report.events_from_us),
            events_missed: report.events_missed,
            sync_us: report.sync_us,
            rates: report.rates.clone(),
            latency_us: times(report, |_| true),
            read_us: times(report, |request| request.outcome == "done" && report::is_read(&request.op)),
            write_us: times(report, |request| request.outcome == "done" && is_logged_write(report, request)),
            links: links.collect(),
            page: None,
        }
    }

    fn syncs(&self) -> Vec<Sync> {
        let mut syncs = Vec::new();
        for report in self.reports {
            syncs.extend(report.events.iter().filter_map(|event| match event.what {
                ProtocolEvent::Synced { records, took_us, .. } => Some(Sync {
                    node: report.node,
                    from_us: self.time(report.node, event.at_us) - took_us as Micros,
                    to_us: self.time(report.node, event.at_us),
                    records,
                }),
                _ => None,
            }));
        }
        syncs.sort_by_key(|sync| sync.from_us);
        syncs
    }

    fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        for report in self.reports {
            notes.extend(report.events.iter().filter_map(|event| {
                let text = match &event.what {
                    ProtocolEvent::Note(text) => text.clone(),
                    ProtocolEvent::LinkUp(peer) => format!("link to {peer} up"),
                    ProtocolEvent::LinkDown(peer) => format!("link to {peer} down"),
                    ProtocolEvent::Died(peer) => format!("{peer} is gone"),
                    _ => return None,
                };
                let at_us = self.time(report.node, event.at_us);
                Some(Note { node: report.node, at_us, text })
            }));
        }
        notes.sort_by_key(|note| note.at_us);
        notes
    }

    fn requests(&self) -> Vec<Request> {
        let mut requests = Vec::new();
        for report in self.reports {
            let mut all: Vec<&report::Request> = report.requests.iter().chain(&report.slowest).collect();
            let identity = |request: &&report::Request| (request.at_us, request.connection, request.request);
            all.sort_by_key(identity);
            all.dedup_by_key(|request| identity(&&**request));
            requests.extend(all.into_iter().map(|request| self.request(report.node, request)));
        }
        requests.sort_by_key(|request| request.at_us);
        requests
    }

    fn request(&self, node: NodeId, request: &report::Request) -> Request {
        let at_us = self.time(node, request.at_us);
        Request {
            node,
            at_us,
            took_us: request.took_us,
            connection: request.connection,
            request: request.request,
            op: request.op.clone(),
            key: request.key.clone(),
            keys: request.keys,
            outcome: request.outcome.clone(),
            slot: request.slot,
            forwarded_to: request.forwarded_to,
            steps: self.steps(node, request),
        }
    }

    /// The stages of a request at all nodes, in order of time. `node` has received the request.
    fn steps(&self, node: NodeId, request: &report::Request) -> Vec<Step> {
        let at_us = self.time(node, request.at_us);
        let answered_us = at_us + request.took_us as Micros;
        let step = |at_us, node, what| Step { at_us, node, what };
        let mut steps = vec![step(at_us, node, Stage::Received), step(answered_us, node, Stage::Answered)];

        if let Some((sent_us, received_us)) = request.relay.and_then(|relay| self.forwards.get(&(node, relay))) {
            steps.extend(sent_us.map(|at_us| step(at_us, node, Stage::Forwarded)));
            let leader = request.forwarded_to.zip(*received_us);
            steps.extend(leader.map(|(leader, at_us)| step(at_us, leader, Stage::ForwardReceived)));
        }

        for (place, times) in request.slot.into_iter().flat_map(|slot| self.slot_times(slot, node, request)) {
            let accept = if times.leader { Stage::AcceptSent } else { Stage::AcceptReceived };
            let own = [
                (times.accept_us, accept),
                (times.synced_us, Stage::Synced),
                (times.chosen_us, Stage::Chosen),
                (times.applied_us, Stage::Applied),
            ];
            let own = own.into_iter().filter_map(|(at_us, what)| Some((at_us?, place, what)));
            let votes = times.votes.iter().map(|(voter, at_us)| (*at_us, *voter, Stage::VoteReceived));
            steps.extend(own.chain(votes).map(|(at, node, what)| step(self.time(place, at), node, what)));
        }

        // A read or a repeated write names a slot whose first steps came before the request, so those are dropped. A
        // read waits only for its own node, so it also keeps only that node's steps, up to its answer.
        let is_read = report::is_read(&request.op);
        steps.retain(|step| step.at_us >= at_us && (!is_read || (step.node == node && step.at_us <= answered_us)));
        steps.sort_by_key(|step| (step.at_us, step.what));
        steps
    }

    /// The times of a slot at each node that remembers it. For a slow request, its own node remembers them longer.
    fn slot_times<'b>(
        &'b self,
        slot: Slot,
        node: NodeId,
        request: &'b report::Request,
    ) -> impl Iterator<Item = (NodeId, &'b SlotTimes)> {
        self.reports.iter().filter_map(move |report| {
            let times = match report.slots.binary_search_by_key(&slot, |times| times.slot) {
                Ok(place) => &report.slots[place],
                Err(_) if report.node == node => request.slot_times.as_ref()?,
                Err(_) => return None,
            };
            Some((report.node, times))
        })
    }

    /// Each slot that a node remembers.
    fn slots(&self) -> Vec<SlotView> {
        let mut remembered: BTreeMap<Slot, Vec<(NodeId, &SlotTimes)>> = BTreeMap::new();
        for report in self.reports {
            for times in &report.slots {
                remembered.entry(times.slot).or_default().push((report.node, times));
            }
        }

        let applied = |report: &&Report| (report.node, Slot(StatusView::from_json(&report.status).applied));
        let applied: Vec<(NodeId, Slot)> = self.reports.iter().map(applied).collect();
        remembered.iter().map(|(slot, records)| slot_view(*slot, records, &applied)).collect()
    }
}

/// Joins the `records` that nodes have of a slot. `applied`: the last slot that each node has applied.
fn slot_view(slot: Slot, records: &[(NodeId, &SlotTimes)], applied: &[(NodeId, Slot)]) -> SlotView {
    let mut nodes: BTreeMap<NodeId, SlotState> =
        records.iter().filter_map(|(node, times)| Some((*node, progress(times)?))).collect();
    // A node has no times for what it applied before its restart, or received in a snapshot.
    nodes.extend(applied.iter().filter(|(_, last)| slot <= *last).map(|(node, _)| (*node, SlotState::Applied)));

    // Once the slot is chosen, a mere vote does not tell its entry: the vote may have lost.
    let is_chosen = nodes.values().any(|progress| *progress >= SlotState::Chosen);
    let witness = records
        .iter()
        .map(|(_, times)| *times)
        .filter(|times| times.entry != UNKNOWN_ENTRY && (!is_chosen || progress(times) >= Some(SlotState::Chosen)))
        .max_by_key(|times| times.ballot);

    let ballot = records.iter().filter_map(|(_, times)| times.ballot).max();
    let older_votes = records
        .iter()
        .filter(|(node, times)| nodes.get(node) == Some(&SlotState::Accepted) && times.ballot < ballot)
        .filter_map(|(node, times)| Some((*node, times.ballot?)))
        .collect();

    SlotView {
        slot,
        entry: witness.map_or(UNKNOWN_ENTRY, |times| times.entry.clone()),
        taken_over: records.iter().any(|(_, times)| times.taken_over),
        ballot,
        nodes,
        older_votes,
    }
}

/// `None`: the node has received a proposal, and has not stored it. Its acceptor may have failed, or refused the ballot.
fn progress(times: &SlotTimes) -> Option<SlotState> {
    match times {
        SlotTimes { applied_us: Some(_), .. } => Some(SlotState::Applied),
        SlotTimes { chosen_us: Some(_), .. } => Some(SlotState::Chosen),
        SlotTimes { synced_us: Some(_), .. } => Some(SlotState::Accepted),
        _ => None,
    }
}

/// How long those of the last requests of a node took that `is_counted`.
fn times(report: &Report, is_counted: impl Fn(&report::Request) -> bool) -> Times {
    let counted = report.requests.iter().filter(|request| is_counted(request));
    Times::of(counted.map(|request| request.took_us).collect())
}

/// Whether a request has waited for the log. A write that changes nothing, such as the pop of an empty queue, is as fast as
/// a read, and names a slot that was applied before it arrived.
fn is_logged_write(report: &Report, request: &report::Request) -> bool {
    let place = report.slots.binary_search_by_key(&request.slot, |times| Some(times.slot));
    let applied_us = place.ok().and_then(|place| report.slots[place].applied_us);
    !report::is_read(&request.op) && applied_us.is_none_or(|applied_us| applied_us >= request.at_us)
}

fn missing(report: &Report) -> Node {
    Node { id: report.node, problem: report.problem.clone(), ..Node::default() }
}
