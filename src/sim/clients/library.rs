//! Clients of the binary port: the library's state machine on the simulated network, and the history of its operations.
//!
//! Not here: which operations they run. That is up to a [`Program`]: `lanes`, `watchers`, `lockers` or `caller`.

use super::client::UnknownWrite;
use super::leases;
use super::operations::KEY_PREFIX;
use crate::checks::{WatchPosition, name_of};
use crate::cluster::Cluster;
use crate::cluster::connections::{ClientEvent, ToClient};
use crate::network::Host;
use crate::node::sockets::decode;
use crate::queue::Event;
use crate::report::narrate;
use crate::report::{Counts, Violation};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_client::machine::{Effect, Input as ClientInput};
use synod_client::{Cause, End as OperationEnd, WriteId};
use synod_gateway::Port;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, KeyChanges, Op, Query, Writer};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served, frame};
use synod_workload::check::{Verdict, check};
use synod_workload::plan::Ended;
use synod_workload::record::{RecordError, Recorder};

/// Number of sent writes that are kept for late copies.
const SENT_WRITES_MAX: usize = 64;
/// Time limit of the linearizability check. It only decides whether the result is "undecided". This is real time, so it
/// leaves room for an unoptimized build on a loaded machine.
const SEARCH_TIME: Duration = Duration::from_secs(120);

/// What a kind of client does with the library.
pub(crate) trait Program {
    /// An [`Event::Submit`] that the client has scheduled is due.
    fn on_due(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        lane: usize,
    ) -> Result<(), Violation>;

    /// An operation has ended, or a watch has news.
    fn on_finished(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        token: u64,
        end: &OperationEnd,
    ) -> Result<(), Violation>;

    /// The client has crashed, and another has taken its place.
    fn on_replaced(&mut self, _cluster: &mut Cluster, _client: usize) {}
}

/// What these clients have sent and were told.
pub(crate) struct Library {
    recorder: Recorder,
    sent_writes: VecDeque<SentWrite>,
    /// Writes that any client may settle.
    pub unknown_writes: Vec<UnknownWrite>,
    /// What the node of each watch has sent, by connection and request id.
    watches: BTreeMap<(u64, u64), WatchPosition>,
    /// Whether Redis or HTTP clients change keys.
    pub has_other_writers: bool,
}

/// A write that a client has sent, and of which a late copy may arrive if it was done or its outcome is unknown. A
/// write that was reported as "not done" must never take effect, so no copy of it is delivered.
struct SentWrite {
    bytes: Bytes,
    request: Request,
    client: usize,
    /// The client will never learn the outcome.
    is_unknown: bool,
}

impl Library {
    pub(crate) fn new() -> Library {
        Library {
            recorder: Recorder::new(None, true).expect("without a file, nothing can fail"),
            sent_writes: VecDeque::new(),
            unknown_writes: Vec::new(),
            watches: BTreeMap::new(),
            has_other_writers: false,
        }
    }

    pub(crate) fn on_event(
        &mut self,
        cluster: &mut Cluster,
        to: ToClient,
        program: &mut dyn Program,
    ) -> Result<(), Violation> {
        let ToClient { client, connection, endpoint, event } = to;
        let detail = String::new();
        let input = match event {
            ClientEvent::Connected => ClientInput::Connected { endpoint },
            ClientEvent::Refused => ClientInput::Refused { endpoint, detail },
            ClientEvent::Lost => ClientInput::Lost { endpoint, detail },
            ClientEvent::Bytes(bytes) => {
                for (request_id, frame) in decode(bytes) {
                    // An earlier frame may have made the client close the connection.
                    if cluster.is_open_at(connection, Host::Client(client)) {
                        self.check_watch_reply(cluster, client, connection, request_id, &frame)?;
                        self.input(cluster, client, ClientInput::Frame { endpoint, request_id, frame }, program)?;
                    }
                }
                return Ok(());
            }
        };
        self.input(cluster, client, input, program)
    }

    /// A client crashes and is replaced.
    pub(crate) fn crash(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        program: &mut dyn Program,
    ) -> Result<(), Violation> {
        cluster.log_at(Host::Client(client), || "dies, and another takes its place".into());
        self.replace_client(cluster, client)?;
        start_lanes(cluster, client);
        program.on_replaced(cluster, client);
        Ok(())
    }

    /// Steps the state machine of a client, and carries out its effects.
    pub(crate) fn input(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        input: ClientInput,
        program: &mut dyn Program,
    ) -> Result<(), Violation> {
        let effects = cluster.clients[client].step(cluster.now, input);
        for effect in effects {
            match effect {
                Effect::Connect { endpoint } => {
                    let node = cluster.clients[client].node_of(endpoint);
                    cluster.connect(client, endpoint, node, Port::Binary);
                }
                Effect::Send { endpoint, request_id, frame } => {
                    self.client_sends(cluster, client, endpoint, request_id, &frame);
                }
                Effect::Close { endpoint } => cluster.disconnect(client, endpoint),
                Effect::Finished { token, end } => program.on_finished(self, cluster, client, token, &end)?,
                Effect::Closed => {}
            }
        }

        if let Some(at) = cluster.clients[client].machine.deadline() {
            let at = at.max(cluster.now);
            let state = &mut cluster.clients[client];
            if state.wake_at.is_none_or(|wake| wake > at) {
                state.wake_at = Some(at);
                cluster.queue.push(at, Event::ClientWake(client));
            }
        }
        Ok(())
    }

    /// Sends a frame. Watches are noted for the check of their replies, and writes for late copies.
    fn client_sends(&mut self, cluster: &mut Cluster, client: usize, endpoint: usize, request_id: u64, frame: &Frame) {
        let bytes = frame::encode_to_bytes(frame, request_id);
        let connection = cluster.clients[client].connections.get(&endpoint).copied();
        if let (Frame::Request(Request { op: RequestOp::Watch { range, after }, .. }), Some(connection)) =
            (frame, connection)
        {
            self.watches.insert((connection, request_id), WatchPosition::new(range.clone(), *after));
        }

        if let Frame::Request(request) = frame
            && request.op.write().is_some()
        {
            if self.sent_writes.len() == SENT_WRITES_MAX {
                self.sent_writes.pop_front();
            }
            self.sent_writes.push_back(SentWrite {
                bytes: bytes.clone(),
                request: request.clone(),
                client,
                is_unknown: false,
            });
        }

        if let Some(connection) = connection {
            cluster.send(connection, Host::Client(client), bytes, cluster.now);
        }
    }

    /// Checks and records the end of the operation on a lane. Returns the lane.
    pub(crate) fn finish(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        token: u64,
        end: &OperationEnd,
    ) -> Result<usize, Violation> {
        let (lane, op) = cluster.clients[client].ended(token, end);
        if let Some(op) = &op {
            self.check_outcome(cluster, client, lane, token, op, end)?;
        }

        cluster.log_at(Host::Client(client), || format!("is told on lane {lane}: {}", narrate::operation_end(end)));
        if op.as_ref().is_some_and(RequestOp::is_old_read)
            && let OperationEnd::Done(served) = end
        {
            let is_compacted = matches!(served, Served::Compacted { .. });
            cluster.shared.counts.borrow_mut().mark(if is_compacted { "old reads compacted" } else { "old reads" });
        }

        let why = String::new();
        let (ended, count): (Ended, fn(&mut Counts) -> &mut u64) = match end {
            OperationEnd::Done(served) => (Ended::Done(served.clone()), |counts| &mut counts.done),
            OperationEnd::NotDone(failure) => {
                (Ended::NotDone { cause: failure.cause, why }, |counts| &mut counts.not_done)
            }
            OperationEnd::Unknown(failure) => {
                (Ended::Unknown { cause: failure.cause, why }, |counts| &mut counts.unknown)
            }
        };
        *count(&mut cluster.shared.counts.borrow_mut()) += 1;

        self.record_end(cluster, client, lane, &ended)?;
        Ok(lane)
    }

    /// Compares what a client learns about a write with the log. A write of unknown outcome waits to be settled.
    fn check_outcome(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        lane: usize,
        token: u64,
        op: &RequestOp,
        end: &OperationEnd,
    ) -> Result<(), Violation> {
        let Some(write) = op.write() else { return Ok(()) };
        let settled = cluster.clients[client].take_settled(lane);
        let is_settled = settled.is_some();
        let name = match settled {
            Some(settled) => settled.name,
            None => name_of(write),
        };

        let has_run = match end {
            OperationEnd::Done(Served::Done(done)) => done.answer != Answer::Never,
            OperationEnd::Done(_) => return Ok(()),
            // A refused write has not run. A refused settle shows that of its write only if the refusal is `TooLate`.
            OperationEnd::NotDone(failure) if !is_settled || failure.cause == Cause::Code(Code::TooLate) => false,
            OperationEnd::Unknown(_) if !is_settled => {
                self.mark_unknown(client, op);
                let unknown = cluster.clients[client].machine.unknown_write(token);
                self.unknown_writes.extend(unknown.map(|write| UnknownWrite { write, name }));
                return Ok(());
            }
            // The write is as unknown as before.
            OperationEnd::NotDone(_) | OperationEnd::Unknown(_) => return Ok(()),
        };

        if is_settled {
            let outcome = if has_run { "settled: it ran" } else { "settled: it never runs" };
            cluster.shared.counts.borrow_mut().mark(outcome);
        }

        let Some(name) = name else { return Ok(()) };
        let mut checks = cluster.shared.checks.borrow_mut();
        if has_run { checks.on_confirmed(&name) } else { checks.on_denied(&name) }
    }

    /// Marks an operation whose outcome its client will never learn: copies of it may arrive at any time. Deletions are
    /// left out, because two deletions of one key look the same, and the outcome of the other one may be known.
    fn mark_unknown(&mut self, client: usize, op: &RequestOp) {
        if matches!(op, RequestOp::Write(Op::Del { .. })) {
            return;
        }
        let same = |old: &&mut SentWrite| old.client == client && old.request.op.write() == op.write();
        for old in self.sent_writes.iter_mut().filter(same) {
            old.is_unknown = true;
        }
    }

    /// The write that a client has sent for an operation: another client can settle it.
    fn last_sent(&self, client: usize, op: &RequestOp) -> Option<UnknownWrite> {
        let mut sent = self.sent_writes.iter().rev();
        let last = sent.find(|sent| sent.client == client && sent.request.op.write() == op.write())?;
        let Writer::Client { id, valid_until } = last.request.writer else {
            return None;
        };
        let write = WriteId { cluster: 0, client: id, number: last.request.number, valid_until };
        let name = name_of(op.write()?);
        Some(UnknownWrite { write, name })
    }

    pub(crate) fn record_begin(
        &mut self,
        cluster: &Cluster,
        client: usize,
        lane: usize,
        op: &RequestOp,
    ) -> Result<(), Violation> {
        // The history has no Redis commands and HTTP requests, so it cannot explain their keys. The checker still compares
        // such a read with the log.
        if self.has_other_writers && may_read_redis_keys(op) {
            return Ok(());
        }
        if cluster.options.has_leases() && (leases::is_drawn(op) || may_read_redis_keys(op)) {
            return Ok(());
        }
        let place = place(cluster, client, lane);
        let recorded = self.recorder.invoke(place, op, history_time(cluster));
        recorded.map_err(|error| unrecorded(&error))
    }

    /// A watch has received a list. In the history, each list is an operation.
    pub(crate) fn record_list(
        &mut self,
        cluster: &Cluster,
        client: usize,
        op: &RequestOp,
        list: &KeyChanges,
    ) -> Result<(), Violation> {
        let place = place(cluster, cluster.clients.len(), client);
        let mut list = list.clone();
        list.changes.retain(|change| !change.key.starts_with(KEY_PREFIX.as_bytes()));
        let ended = Ended::Done(Served::Changes(list));

        self.recorder.invoke(place, op, history_time(cluster)).map_err(|error| unrecorded(&error))?;
        self.recorder.end(place, &ended, history_time(cluster)).map_err(|error| unrecorded(&error))
    }

    fn record_end(&mut self, cluster: &Cluster, client: usize, lane: usize, ended: &Ended) -> Result<(), Violation> {
        let place = place(cluster, client, lane);
        let recorded = self.recorder.end(place, ended, history_time(cluster));
        recorded.map_err(|error| unrecorded(&error))
    }

    /// Replaces a client with a new one that does nothing yet. The operations that were in flight end with an unknown
    /// outcome.
    pub(crate) fn replace_client(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let cause = Cause::Closed;
        let why = String::new();
        for lane in 0..cluster.clients[client].lanes.len() {
            if let Some(op) = cluster.clients[client].lanes[lane].clone() {
                self.mark_unknown(client, &op);
                let unknown = self.last_sent(client, &op);
                self.unknown_writes.extend(unknown);
                cluster.shared.counts.borrow_mut().unknown += 1;
                let why = why.clone();
                self.record_end(cluster, client, lane, &Ended::Unknown { cause, why })?;
            }
        }

        cluster.disconnect_all(client);
        let size = cluster.nodes.len();
        cluster.clients[client].replace(size);
        Ok(())
    }

    /// Checks what a node sends for a watch.
    fn check_watch_reply(
        &mut self,
        cluster: &Cluster,
        client: usize,
        connection: u64,
        request_id: u64,
        frame: &Frame,
    ) -> Result<(), Violation> {
        let Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }) = frame else {
            return Ok(());
        };

        let who = format!("a watch of {}", Host::Client(client));
        let Some(position) = self.watches.get_mut(&(connection, request_id)) else {
            return Err(Violation {
                rule: "watch-without-gaps",
                text: format!("{who} was never requested, and reports changes"),
            });
        };

        let checked = cluster.shared.checks.borrow_mut().check_changes(&who, position, list);
        cluster.shared.checks.borrow().unless_ignored(checked)
    }

    /// Schedules a late copy of a write.
    pub(crate) fn repeat_old_write(&self, cluster: &mut Cluster, node: usize, rng: &mut Rng) {
        let is_done = |old: &SentWrite| {
            let Request { writer, number, op, .. } = &old.request;
            op.write().is_some() && cluster.shared.checks.borrow().is_done(*writer, *number)
        };
        let may_come = |old: &&SentWrite| old.is_unknown || is_done(old);
        let copies: Vec<Bytes> = self.sent_writes.iter().filter(may_come).map(|old| old.bytes.clone()).collect();
        if copies.is_empty() {
            return;
        }

        let bytes = copies[rng.usize(0..copies.len())].clone();
        let at = cluster.time_within(1_000_000, rng);
        cluster.queue.push(at, Event::LateCopy { node, bytes });
    }

    /// Checks that the replies of all clients are linearizable.
    pub(crate) fn check_history(self, cluster: &Cluster) -> Result<(), Violation> {
        let finished = self.recorder.finish().map_err(|error| unrecorded(&error))?;
        let Some(history) = finished else { return Ok(()) };
        match check(&history, SEARCH_TIME) {
            Verdict::Linearizable(_) => Ok(()),
            Verdict::Undecided(_, keys) => {
                cluster.shared.counts.borrow_mut().undecided += keys.len() as u64;
                Ok(())
            }
            Verdict::Violation(_, violation) => Err(Violation { rule: "linearizability", text: violation.to_string() }),
        }
    }
}

pub(crate) fn start_lanes(cluster: &mut Cluster, client: usize) {
    for lane in 0..cluster.clients[client].lanes.len() {
        submit_later(cluster, client, lane);
    }
}

/// Schedules the next operation of a lane.
pub(crate) fn submit_later(cluster: &mut Cluster, client: usize, lane: usize) {
    let pause = cluster.clients[client].pause(lane);
    let generation = cluster.clients[client].generation;
    cluster.queue.push(cluster.now + pause, Event::Submit { client, generation, lane });
}

/// The time in the history. A single node trusts its wall clock, so its TTLs may end earlier by as much as that has jumped.
fn history_time(cluster: &Cluster) -> Time {
    cluster.now + cluster.skipped
}

/// The number of a lane in the history, over all clients.
fn place(cluster: &Cluster, client: usize, lane: usize) -> usize {
    let before = cluster.clients[..client].iter().map(|client| client.lanes.len());
    before.sum::<usize>() + lane
}

fn may_read_redis_keys(op: &RequestOp) -> bool {
    let (RequestOp::Query(query) | RequestOp::QueryStale { query, .. }) = op else {
        return false;
    };
    let (Query::Range(range) | Query::Changes { range, .. }) = query else {
        return false;
    };
    // The next page of a reverse read may end at a Redis key.
    range.end.is_empty() || range.end.starts_with(KEY_PREFIX.as_bytes())
}

fn unrecorded(error: &RecordError) -> Violation {
    Violation { rule: "history", text: error.to_string() }
}
