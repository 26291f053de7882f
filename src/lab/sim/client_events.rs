//! Events of clients: new operations, replies, crashes, and late copies of writes.

use super::checks::name_of;
use super::client::{Leases, Newer, UnknownWrite};
use super::env::{self, Arrival};
use super::faults::Fault;
use super::network::Host;
use super::queue::Event;
use super::redis_clients::KEY_PREFIX;
use super::report::{Counts, Violation};
use super::world::World;
use super::{leases, loads, narrate, users};
use bytes::Bytes;
use synod_client::machine::{Effect, Input as ClientInput};
use synod_client::{Cause, End as OperationEnd, WriteId};
use synod_gateway::Port;
use synod_proto::kv::{Answer, KeyChanges, Op, Query, Writer};
use synod_proto::wire::{Code, Frame, Hello, Request, RequestOp, Served, frame};
use synod_workload::plan::Ended;
use synod_workload::record::RecordError;

/// Number of sent writes that are kept for late copies.
const SENT_WRITES_MAX: usize = 64;

/// A write that a client has sent, and of which a late copy may arrive if it was done or its outcome is unknown. A
/// write that was reported as "not done" must never take effect, so no copy of it is delivered.
pub(super) struct SentWrite {
    pub(super) bytes: Bytes,
    pub(super) request: Request,
    client: usize,
    /// The client will never learn the outcome.
    pub(super) is_unknown: bool,
}

impl World {
    pub(super) fn start_lanes(&mut self, client: usize) {
        for lane in 0..self.clients[client].lanes.len() {
            self.submit_later(client, lane);
        }
    }

    fn submit_later(&mut self, client: usize, lane: usize) {
        let pause = self.clients[client].pause(lane);
        let generation = self.clients[client].generation;
        self.queue.push(self.now + pause, Event::Submit { client, generation, lane });
    }

    pub(super) fn submit(&mut self, client: usize, lane: usize) -> Result<(), Violation> {
        if self.is_watcher(client) {
            return self.watch(client);
        }
        if self.is_locker(client) {
            return self.step_lock(client);
        }
        let Some(patience) = self.may_submit(client, lane) else {
            return Ok(());
        };
        let id = self.clients[client].next_id(lane);
        if patience.is_none() && !self.options.keeps_op(id) {
            self.clients[client].leave_out(lane);
            self.submit_later(client, lane);
            return Ok(());
        }
        self.shared.transcript.operation_begun(id);
        if self.clients[client].is_brief {
            self.replace_client(client)?;
        }
        let newer = match patience {
            None => Newer::Any,
            Some(_) if self.shared.checks.borrow().version() > 1 => Newer::Served,
            Some(_) => Newer::None,
        };
        let leases = match self.shared.checks.borrow().version() {
            _ if !self.options.has_leases() => Leases::Never,
            3.. => Leases::Served,
            _ if patience.is_none() => Leases::Early,
            _ => Leases::Never,
        };
        let (op, input) = self.clients[client].next(lane, self.now, patience, newer, leases, &mut self.unknown_writes);
        self.record_begin(client, lane, &op)?;
        self.log_at(Host::Client(client), || format!("begins operation {id}: {}", narrate::operation(&op)));
        let mut rng = self.clients[client].stream(id);
        if leases == Leases::Served && patience.is_none() && leases::is_drawn(&op) && rng.bool() {
            let node = rng.usize(..) % self.nodes.len();
            let commands = match op.write() {
                Some(Op::Load(load)) => loads::redis_commands(load),
                _ => leases::redis_command(&mut rng),
            };
            self.send_redis_command(node, commands)?;
        }
        self.client_input(client, input)
    }

    /// A command arrives on a new connection to the Redis port that has all rights, and whose replies are not read.
    fn send_redis_command(&mut self, node: usize, bytes: Bytes) -> Result<(), Violation> {
        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let connection = self.shared.numbers.get() + 1;
        self.shared.numbers.set(connection);
        let accepted = Arrival::Accepted(connection, Port::Redis, users::shown_by_operator());
        process.env.arrive(accepted, self.now);
        self.log(|| format!("a Redis command arrives at {}: {}", Host::Node(node), bytes.escape_ascii()));
        self.arrive(node, Arrival::Frame(connection, bytes))
    }

    /// The number of a lane in the history, over all clients.
    fn place(&self, client: usize, lane: usize) -> usize {
        let before = self.clients[..client].iter().map(|client| client.lanes.len());
        before.sum::<usize>() + lane
    }

    pub(super) fn client_input(&mut self, client: usize, input: ClientInput) -> Result<(), Violation> {
        let effects = self.clients[client].step(self.now, input);
        for effect in effects {
            match effect {
                Effect::Connect { endpoint } => {
                    let connection = self.shared.numbers.get() + 1;
                    self.shared.numbers.set(connection);
                    self.clients[client].connections.insert(endpoint, connection);
                    let node = self.clients[client].node_of(endpoint);
                    self.dial(connection, Host::Client(client), node, self.now);
                }
                Effect::Send { endpoint, request_id, frame } => self.client_sends(client, endpoint, request_id, &frame),
                Effect::Close { endpoint } => {
                    if let Some(connection) = self.clients[client].connections.remove(&endpoint) {
                        self.close_connection(connection, Host::Client(client), self.now);
                    }
                }
                Effect::Finished { token, end } => self.on_finished(client, token, &end)?,
                Effect::Closed => {}
            }
        }
        if let Some(at) = self.clients[client].machine.deadline() {
            let at = at.max(self.now);
            let state = &mut self.clients[client];
            if state.wake_at.is_none_or(|wake| wake > at) {
                state.wake_at = Some(at);
                self.queue.push(at, Event::ClientWake(client));
            }
        }
        Ok(())
    }

    fn client_sends(&mut self, client: usize, endpoint: usize, request_id: u64, frame: &Frame) {
        let bytes = frame::encode_to_bytes(frame, request_id);
        let connection = self.clients[client].connections.get(&endpoint).copied();
        if let (Frame::Request(request), Some(connection)) = (frame, connection) {
            self.on_watch_request(connection, request_id, request);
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
            self.send(connection, Host::Client(client), bytes, self.now);
        }
    }

    fn on_finished(&mut self, client: usize, token: u64, end: &OperationEnd) -> Result<(), Violation> {
        if self.is_watcher(client) {
            return self.on_watched(client, token, end);
        }
        let (lane, op) = self.clients[client].ended(token, end);
        if let Some(op) = &op {
            self.check_outcome((client, lane), token, op, end)?;
        }
        self.log_at(Host::Client(client), || format!("is told on lane {lane}: {}", narrate::operation_end(end)));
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
        *count(&mut self.shared.counts.borrow_mut()) += 1;
        self.record_end(client, lane, &ended)?;
        if self.is_locker(client) {
            return self.on_lock_answer(client, end.clone());
        }
        self.check_last_operation(client, lane, end)?;
        self.submit_later(client, lane);
        Ok(())
    }

    /// Compares what a client learns about a write with the log. A write of unknown outcome waits to be settled.
    fn check_outcome(
        &mut self,
        (client, lane): (usize, usize),
        token: u64,
        op: &RequestOp,
        end: &OperationEnd,
    ) -> Result<(), Violation> {
        let Some(write) = op.write() else { return Ok(()) };
        let settled = self.clients[client].take_settled(lane);
        let is_settled = settled.is_some();
        let name = match settled {
            Some(settled) => settled.name,
            None => name_of(write),
        };
        let has_run = match end {
            OperationEnd::Done(Served::Done(done)) => done.answer != Answer::Never,
            OperationEnd::Done(_) => return Ok(()),
            OperationEnd::NotDone(failure) if !is_settled || failure.cause == Cause::Code(Code::TooLate) => false,
            OperationEnd::Unknown(_) if !is_settled => {
                self.mark_unknown(client, op);
                let unknown = self.clients[client].machine.unknown_write(token);
                self.unknown_writes.extend(unknown.map(|write| UnknownWrite { write, name }));
                return Ok(());
            }
            // The write is as unknown as before.
            OperationEnd::NotDone(_) | OperationEnd::Unknown(_) => return Ok(()),
        };
        if is_settled {
            let outcome = if has_run { "settled: it ran" } else { "settled: it never runs" };
            self.shared.counts.borrow_mut().mark(outcome);
        }
        let Some(name) = name else { return Ok(()) };
        let mut checks = self.shared.checks.borrow_mut();
        match has_run {
            true => checks.on_confirmed(&name),
            false => checks.on_denied(&name),
        }
    }

    /// Marks an operation whose outcome nobody will learn: copies of it may arrive at any time. Deletions are left out,
    /// because two deletions of one key look the same, and the outcome of the other one may be known.
    fn mark_unknown(&mut self, client: usize, op: &RequestOp) {
        if matches!(op, RequestOp::Write(Op::Del { .. })) {
            return;
        }
        let same = |old: &&mut SentWrite| old.client == client && old.request.op.write() == op.write();
        self.sent_writes.iter_mut().filter(same).for_each(|old| old.is_unknown = true);
    }

    /// The write that a client has sent for an operation, if it needs no session: another client can settle it.
    fn last_sent(&self, client: usize, op: &RequestOp) -> Option<UnknownWrite> {
        let mut sent = self.sent_writes.iter().rev();
        let last = sent.find(|sent| sent.client == client && sent.request.op.write() == op.write())?;
        let Some(Writer::Client { id, valid_until }) = last.request.writer() else {
            return None;
        };
        let write = WriteId { cluster: 0, client: id, number: last.request.number, valid_until };
        let name = name_of(op.write()?);
        Some(UnknownWrite { write, name })
    }

    pub(super) fn record_begin(&mut self, client: usize, lane: usize, op: &RequestOp) -> Result<(), Violation> {
        // The history has no Redis commands and HTTP requests, so it cannot explain their keys. The checker still compares
        // such a read with the log.
        if !(self.redis.is_empty() && self.http.is_empty()) && may_read_redis_keys(op) {
            return Ok(());
        }
        if self.options.has_leases() && (leases::is_drawn(op) || may_read_redis_keys(op)) {
            return Ok(());
        }
        let place = self.place(client, lane);
        let recorded = self.recorder.invoke(place, op, self.now);
        recorded.map_err(|error| unrecorded(&error))
    }

    /// A watch has received a list. In the history, each list is an operation.
    pub(super) fn record_list(&mut self, client: usize, op: &RequestOp, list: &KeyChanges) -> Result<(), Violation> {
        let place = self.place(self.clients.len(), client);
        let mut list = list.clone();
        list.changes.retain(|change| !change.key.starts_with(KEY_PREFIX.as_bytes()));
        let ended = Ended::Done(Served::Changes(list));
        let invoked = self.recorder.invoke(place, op, self.now);
        let recorded = invoked.and_then(|()| self.recorder.end(place, &ended, self.now));
        recorded.map_err(|error| unrecorded(&error))
    }

    fn record_end(&mut self, client: usize, lane: usize, ended: &Ended) -> Result<(), Violation> {
        let place = self.place(client, lane);
        let recorded = self.recorder.end(place, ended, self.now);
        recorded.map_err(|error| unrecorded(&error))
    }

    /// A client crashes and is replaced.
    pub(super) fn crash_client(&mut self, client: usize) -> Result<(), Violation> {
        self.log_at(Host::Client(client), || "dies, and another takes its place".into());
        self.replace_client(client)?;
        self.start_lanes(client);
        self.watch_again(client);
        self.forget_lock(client);
        if self.http.contains(client) {
            self.on_http_lost(client);
        }
        if self.redis.contains(client) {
            return self.end_conversation(client);
        }
        Ok(())
    }

    /// Replaces a client with a new one that does nothing yet.
    pub(super) fn replace_client(&mut self, client: usize) -> Result<(), Violation> {
        let (cause, why) = (Cause::Closed, String::new());
        for lane in 0..self.clients[client].lanes.len() {
            if let Some(op) = self.clients[client].lanes[lane].clone() {
                self.mark_unknown(client, &op);
                let unknown = self.last_sent(client, &op);
                self.unknown_writes.extend(unknown);
                self.shared.counts.borrow_mut().unknown += 1;
                let why = why.clone();
                self.record_end(client, lane, &Ended::Unknown { cause, why })?;
            }
        }
        let open: Vec<u64> = self.clients[client].connections.values().copied().collect();
        for connection in open {
            self.close_connection(connection, Host::Client(client), self.now);
        }
        let size = self.nodes.len();
        self.clients[client].replace(size);
        Ok(())
    }

    /// A late copy of a write arrives, on a connection whose replies are not read.
    pub(super) fn on_late_copy(&mut self, node: usize, bytes: Bytes) -> Result<(), Violation> {
        if self.nodes[node].is_up() {
            self.fault(Fault::LateDuplicate);
        }
        self.send_as_operator(node, "an old copy", bytes) // it was authorized when it was first sent
    }

    /// A request arrives on a new connection that has all rights, and whose replies are not read.
    pub(super) fn send_as_operator(&mut self, node: usize, what: &str, bytes: Bytes) -> Result<(), Violation> {
        if !self.nodes[node].is_up() {
            return Ok(());
        }
        let connection = self.shared.numbers.get() + 1;
        self.shared.numbers.set(connection);
        let hello = Hello::of_client(String::new(), 0);
        let copied = narrate::frame(&env::decode(bytes.clone())[0].1).unwrap_or_default();
        self.log(|| format!("{what} arrives at {}: {copied}", Host::Node(node)));
        let Some(process) = &mut self.nodes[node].process else {
            return Ok(());
        };
        let shown = users::shown_by_operator();
        process.env.arrive(Arrival::Accepted(connection, Port::Binary, shown), self.now);
        let hello = frame::encode_to_bytes(&Frame::Hello(hello), 0);
        process.env.arrive(Arrival::Frame(connection, hello), self.now);
        self.arrive(node, Arrival::Frame(connection, bytes))
    }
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
