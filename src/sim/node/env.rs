//! One node's side of the simulated network and clock: the [`Environment`] of its turn.
//!
//! It never waits: the world runs a turn when something is due, and everything that arrived is in the inbox. Frames
//! that the turn sends are queued until it flushes, and carry the time at which they leave: after a sync on the loop, that
//! is later by its duration. Connections follow the node's own protocol ([`Sockets`]), and clients talk to its gateway
//! ([`SimGateway`]). The checker compares every claim with what the disk holds at that moment.

use super::LogChanges;
use super::clock::{Clock, SCRIPT_CLOCKS, STEP_NANOS, true_unix_ms};
use super::gateway::SimGateway;
use super::heap::Heap;
use super::sockets::{Out, Sockets, decode};
use super::syncs::Syncs;
use crate::checks::{Conduct, Deed, ExpectedReply, KnownQuotas};
use crate::clients::users;
use crate::network::Host;
use crate::report::Violation;
use crate::report::narrate;
use crate::report::transcript::LineKind;
use crate::shared::{Shared, counter_of};
use crate::thresholds::Crossings;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use synod_engine::connections::{Channel, DialFailure, Role};
use synod_engine::env::{Environment, Synced};
use synod_engine::event::Event;
use synod_engine::input::TurnInput;
use synod_engine::machine::{DamageFinding, Input, Machine, Memory, Note, Quota, RequestId};
use synod_engine::storage::sim::{SimDisk, SimFile};
use synod_engine::turn::Turn;
use synod_gateway::access::Access;
use synod_gateway::{Gateway, Node, Port};
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Message, NodeId};
use synod_proto::cluster_config::StoredConfig;
use synod_proto::kv::Done;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, Outcome, Record, RefusalCause, Reply, Request, RequestOp, Served, Transfer};
use synod_redis_front::RedisFront;

/// What arrives at a node.
#[derive(Clone, Debug)]
pub(crate) enum Arrival {
    /// A port has accepted a connection. The channel has the certificate that the other side has shown.
    Accepted(u64, Port, Channel),
    /// A dial succeeded.
    Connected(u64),
    /// A dial or its handshake failed.
    DialFailed(u64, DialFailure),
    /// A frame, or any bytes for another port than the binary one.
    Frame(u64, Bytes),
    /// The other side has closed the connection.
    Closed(u64),
    /// An input that comes from no connection: a fault, or the request to shut down.
    Input(Box<Input>),
    /// Other connections hold some quarters of the memory for connections, for this time.
    MemoryShortage(usize, Duration),
    /// The memory for connections is limited to this many bytes; `None`: to the usual size.
    BufferBytes(Option<usize>),
    /// Whether the client of a connection reads its replies from now on.
    Reads(u64, bool),
}

/// The poll of a turn may miss input that arrived within this time before it.
const POLL_MISSES: Duration = Duration::from_micros(50);

/// When a watch has something to report, one client in this number reads slowly.
const SLOW_READERS: u8 = 16;
/// It does so for at most this time, microseconds.
const SLOW_US: u64 = 400_000;

/// The environment of one process of one node.
pub(crate) struct SimEnvironment {
    /// The quotas that this process knows of.
    pub(crate) quotas: KnownQuotas,
    /// `None`: its real memory is unknown.
    pub(crate) heap: Option<Heap>,
    /// Whether it fetches a snapshot. Kept current only while it has a `heap`.
    pub(crate) is_fetching: bool,
    node: NodeId,
    /// Simulated time within the current turn of this node.
    pub now: Time,
    /// The part of the current turn that its steps of work have taken.
    pub worked: Duration,
    /// The node's clock.
    pub clock: Clock,
    /// The clock that includes suspended time. It never jumps, and its error is within the bound that leases allow.
    pub boottime: Clock,
    /// How far the wall clock is ahead of the true date.
    pub wall_clock_error_ms: i64,
    /// The syncs of its log.
    pub syncs: Syncs,
    /// A turn reads no further frames after this number of bytes.
    pub read_bytes: usize,
    shared: Shared,
    rng: Rng,
    sockets: Sockets,
    gateway: SimGateway,
    /// Arrivals that were not processed yet, with their times.
    inbox: Vec<(Time, Arrival)>,
    left: Vec<(Time, Out)>,
    /// Requests without a reply.
    asked: BTreeMap<RequestId, ExpectedReply>,
    /// When the last frame of each peer was processed.
    heard: BTreeMap<NodeId, Time>,
    /// Requests of users on the binary port that were neither admitted nor answered yet, and when they arrived.
    unadmitted: BTreeMap<RequestId, (RequestOp, Time)>,
    /// Connections whose client reads slowly, and until when they take no further changes.
    slow: BTreeMap<u64, Time>,
    /// What it has let its users do and see.
    pub conduct: Conduct,
    /// The client at the other end of each connection whose certificate names one.
    clients: BTreeMap<u64, (usize, Port)>,
    /// Files that the turn has reported as damaged or repaired. The machine may have forgotten them since.
    pub told_of: Vec<String>,
    pub log_changes: LogChanges,
    /// Whether the fetch of a snapshot has begun since a test has reset this.
    pub has_fetched: bool,
    /// `None`: no threshold is lowered.
    pub crossings: Option<Crossings>,
}

impl SimEnvironment {
    /// The environment of a node that starts at `now`.
    pub(crate) fn new(
        node: NodeId,
        others: &[NodeId],
        now: Time,
        clock: Clock,
        disk: SimDisk,
        seed: u64,
        shared: Shared,
    ) -> SimEnvironment {
        let last = shared.numbers.clone();
        let sockets = Sockets::new(clock.at(now), seed.rotate_left(32), last);
        SimEnvironment {
            quotas: KnownQuotas::new(Quota::NONE),
            heap: None,
            is_fetching: false,
            node,
            now,
            worked: Duration::ZERO,
            clock,
            boottime: clock,
            wall_clock_error_ms: 0,
            syncs: Syncs::new(disk),
            read_bytes: usize::MAX,
            shared,
            rng: Rng::with_seed(seed),
            sockets,
            gateway: SimGateway::new(node, others, seed),
            inbox: Vec::new(),
            left: Vec::new(),
            asked: BTreeMap::new(),
            heard: BTreeMap::new(),
            unadmitted: BTreeMap::new(),
            slow: BTreeMap::new(),
            conduct: Conduct::new(now),
            clients: BTreeMap::new(),
            told_of: Vec::new(),
            log_changes: LogChanges::default(),
            has_fetched: false,
            crossings: None,
        }
    }

    pub(crate) fn set_redis_timeout(&mut self, timeout: Duration) {
        self.gateway.gateway.configure(|config| config.redis_timeout = timeout);
        self.gateway.late_writes.redis_timeout = timeout;
    }

    pub(crate) fn gateway(&mut self) -> &mut Gateway {
        &mut self.gateway.gateway
    }

    pub(crate) fn access(&self) -> &Access {
        self.gateway.gateway.access()
    }

    pub(crate) fn lift_reply_limit(&mut self) {
        self.gateway.lift_reply_limit();
    }

    /// Sets the nodes that a survey probes.
    pub(crate) fn set_join(&mut self, nodes: Vec<NodeId>) {
        self.sockets.join = nodes;
    }

    /// Something arrives.
    pub(crate) fn arrive(&mut self, arrival: Arrival, now: Time) {
        match arrival {
            Arrival::Accepted(connection, port, channel) => {
                let client = channel.name().and_then(users::client_of);
                self.clients.extend(client.map(|client| (connection, (client, port))));
                match port {
                    Port::Binary => self.sockets.accept(self.clock.at(now), connection, channel),
                    _ => self.gateway.open(connection, port, channel, self.clock.at(now)),
                }
            }
            arrival => self.inbox.push((now, arrival)),
        }
    }

    /// Takes the gateway's inputs for the machine, and shows the requests to the checker. `at`: when they arrived.
    fn take_requests(&mut self, at: Time, inputs: &mut Vec<TurnInput>) {
        for input in std::mem::take(self.gateway.gateway.inputs()) {
            if let Some(Input::Client { id, request, .. }) = input.as_machine() {
                self.unadmitted.remove(id);
                self.note_deed(id.connection, || Deed::Admits(request.op.clone()));
                let client = self.clients.get(&id.connection);
                let user = client.map_or(users::OPERATOR.into(), |(client, _)| users::name_of(*client));
                self.shared.checks.borrow_mut().on_sender(request, user);
                let expected = self.shared.checks.borrow_mut().on_request(request, at, self.now);
                self.asked.extend(expected.map(|expected| (*id, expected)));
            }
            inputs.push(input);
        }
    }

    fn has_had_users(&self) -> bool {
        self.shared.checks.borrow().tables.has_had_users()
    }

    /// Notes what this node does for the client of a connection. The operator, who also sends late copies, is no client.
    fn note_deed(&mut self, connection: u64, deed: impl FnOnce() -> Deed) {
        if self.has_had_users()
            && let Some((client, _)) = self.clients.get(&connection)
        {
            self.conduct.deeds.push((*client, deed()));
        }
    }

    /// Notes the denials, changes and messages that the gateway sends to a client.
    fn note_output(&mut self, connection: u64, bytes: &Bytes) {
        let now = self.now;
        let has = |part: &str| bytes.windows(part.len()).any(|window| window == part.as_bytes());
        match self.clients.get(&connection).map(|(_, port)| *port) {
            Some(Port::Binary) => self.note_frames(connection, bytes),
            Some(Port::Redis) if has("invalidate\r\n*1\r\n") || has("message\r\n$") => {
                self.note_deed(connection, || Deed::Pushes);
            }
            Some(_) if ["-NOPERM", "-NOAUTH", "HTTP/1.1 401", "HTTP/1.1 403"].into_iter().any(has) => {
                self.note_deed(connection, || Deed::DeniesText(now));
            }
            _ => {}
        }
    }

    fn note_frames(&mut self, connection: u64, bytes: &Bytes) {
        for (request, frame) in decode(bytes.clone()) {
            let Frame::Reply(Reply { outcome, .. }) = frame else { continue };
            match (outcome, self.unadmitted.remove(&RequestId { connection, request })) {
                (Outcome::NotDone { code: Code::Forbidden, .. }, Some((op, at))) => {
                    self.shared.counts.borrow_mut().mark("requests forbidden");
                    self.note_deed(connection, || Deed::Denies(op, at));
                }
                (Outcome::Done(Served::Changes(list)), _) if !list.changes.is_empty() => {
                    self.note_deed(connection, || Deed::SendsChanges(list.revision));
                }
                _ => {}
            }
        }
    }

    /// Removes the last arrivals from the inbox, as if the poll of the turn had just missed them. They arrive while the
    /// turn sends replies, or with the next turn. The first arrival stays, because it has ended the poll.
    fn split_off_late(&mut self) -> Vec<(Time, Arrival)> {
        match first_late(&self.inbox, self.now) {
            Some(first) if self.rng.bool() => self.inbox.split_off(first),
            _ => Vec::new(),
        }
    }

    /// Processes arrivals. The next turn, which does not wait, processes those beyond the limit.
    fn read_inbox(&mut self, machine: &Machine, inputs: &mut Vec<TurnInput>) {
        self.quotas.on_gather(self.local(), machine.replica().membership());
        if let Some(heap) = &mut self.heap {
            let state = machine.state();
            heap.hold(state.usage(), state.history_bytes() as u64 + state.ended_collections().bytes());
        }

        // Reading takes a little time, in which more input may arrive.
        self.now = self.now + Duration::from_nanos(self.rng.u64(1_000..20_000));
        let local = self.local();
        let unix_us = self.unix_ms() * 1000;
        let host = &self.sockets;
        self.gateway.after_poll(&Node { machine, host }, local, unix_us);
        self.take_requests(self.now, inputs);

        let mut inbox = std::mem::take(&mut self.inbox).into_iter();
        let mut budget = self.read_bytes;
        while budget > 0
            && let Some((at, arrival)) = inbox.next()
        {
            if let Arrival::Frame(_, bytes) = &arrival {
                budget = budget.saturating_sub(bytes.len());
            }
            self.take(arrival, at, machine, inputs);
        }
        // What was not read stays in the inbox, ahead of anything that has arrived meanwhile.
        let late = std::mem::replace(&mut self.inbox, inbox.collect());
        self.inbox.extend(late);

        let unread_since = self.inbox.iter().map(|(at, _)| self.clock.at(*at)).min();
        self.gateway.gateway.on_polled(unread_since.unwrap_or(local), local, |_| false);
        // Timeouts of connections are checked only when all input is read, because unread input may be a sign of life.
        if self.inbox.is_empty() {
            self.gateway.late_writes.on_all_read(machine, local);
            self.sockets.on_deadlines(self.local(), machine.identity(), inputs);
        }

        self.sockets.dial(self.local(), machine.identity(), inputs);
        let now = self.now;
        self.slow.retain(|_, until| *until > now);

        let host = &self.sockets;
        self.gateway.gateway.on_turn(&Node { machine, host }, local);
        self.gateway.carry_out_actions(local);
        self.take_requests(now, inputs);
    }

    /// Whether the gateway may have stopped reading from its clients.
    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.gateway.is_short_of_memory()
    }

    /// Whether there are arrivals to process.
    pub(crate) fn has_arrivals(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Whether the machine has other peers to dial. A node's server looks at them before it waits.
    pub(crate) fn must_follow(&self, machine: &Machine) -> bool {
        self.sockets.must_follow(machine.identity())
    }

    /// Whether the gateway has something for subscribers or blocked clients.
    pub(crate) fn has_news(&self, machine: &Machine) -> bool {
        self.gateway.gateway.has_news(machine)
    }

    /// The executor for the machine.
    pub(crate) fn executor(&mut self) -> Box<dyn synod_engine::program::Executor> {
        self.gateway.gateway.front::<RedisFront>().executor(Some(SCRIPT_CLOCKS))
    }

    /// Whether the connection is open at this end.
    pub(crate) fn has(&self, connection: u64) -> bool {
        self.sockets.role(connection).is_some() || self.gateway.port(connection).is_some()
    }

    /// Every connection that is open at this end.
    pub(crate) fn connections(&self) -> Vec<u64> {
        self.sockets.ids().into_iter().chain(self.gateway.ids()).collect()
    }

    /// The output that [`SimEnvironment::take_left`] will return.
    pub(crate) fn left(&self) -> impl Iterator<Item = &Out> {
        self.left.iter().map(|(_, out)| out)
    }

    /// The output since the last call, with its times.
    pub(crate) fn take_left(&mut self) -> Vec<(Time, Out)> {
        std::mem::take(&mut self.left)
    }

    /// Returns the memory of [`SimEnvironment::take_left`] for reuse.
    pub(crate) fn give_back(&mut self, mut left: Vec<(Time, Out)>) {
        left.clear();
        self.left = left;
    }

    /// Number of peers with a frame that was processed since this time.
    pub(crate) fn heard_since(&self, since: Time) -> usize {
        self.heard.values().filter(|at| **at >= since).count()
    }

    /// When its connections or the end of a sync need a turn, in simulated time.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let own = [self.sockets.deadline(), self.gateway.deadline(self.local())].into_iter().flatten();
        own.map(|local| self.clock.when(local)).chain(self.slow.values().copied()).chain(self.syncs.ends_at()).min()
    }

    /// Counts the lowered thresholds that the last turn has crossed.
    pub(crate) fn count_crossings(&mut self, turn: &Turn<SimDisk>, disk: &SimDisk) {
        if let Some(crossings) = &mut self.crossings {
            crossings.on_turn(turn, disk, &mut self.shared.counts.borrow_mut());
        }
    }

    fn local(&self) -> Time {
        self.clock.at(self.now)
    }

    /// Handles one arrival, which came at `at`, and appends the inputs for the machine that it causes.
    fn take(&mut self, arrival: Arrival, at: Time, machine: &Machine, inputs: &mut Vec<TurnInput>) {
        let local = self.local();
        let first = inputs.len();

        match arrival {
            Arrival::Accepted(..) => {}
            Arrival::Connected(connection) => self.sockets.connected(local, connection, machine.identity()),
            Arrival::DialFailed(connection, failure) => {
                inputs.extend(self.sockets.closed(local, connection, failure).map(Into::into));
            }
            Arrival::Frame(connection, bytes) => match self.gateway.port(connection) {
                Some(port) => {
                    self.take_client_bytes(connection, port, bytes, at, machine, inputs);
                    for input in inputs[first..].iter().filter_map(TurnInput::as_machine) {
                        if let Input::Client { id, request, .. } = input
                            && id.connection == connection
                        {
                            let age = self.now.since(at);
                            self.report(self.gateway.late_writes.check(port, request, age, machine, local));
                        }
                    }
                }
                None => self.take_frames(connection, bytes, at, machine, inputs),
            },
            Arrival::Closed(connection) => {
                self.gateway.closed(connection, local);
                inputs.extend(self.sockets.closed(local, connection, DialFailure::Other).map(Into::into));
            }
            Arrival::MemoryShortage(quarters, span) => self.gateway.hold_memory(quarters, local + span),
            Arrival::BufferBytes(bytes) => self.gateway.limit_buffers(bytes),
            Arrival::Reads(connection, is_reading) => self.gateway.set_reading(connection, is_reading),
            Arrival::Input(input) => inputs.push((*input).into()),
        }

        let changes_links = |input: &Input| matches!(input, Input::LinkUp { .. } | Input::Died { .. });
        if inputs[first..].iter().filter_map(TurnInput::as_machine).any(changes_links) {
            self.shared.checks.borrow_mut().on_link_change(self.node);
        }
        for input in &inputs[first..] {
            if let (Some(crossings), Some(Input::LinkUp { peer })) = (&mut self.crossings, input.as_machine()) {
                crossings.on_link_up(*peer, machine.replica());
            }
        }
    }

    /// Handles bytes on a connection that the gateway does not own: frames of a peer, or the HELLO of a client.
    fn take_frames(&mut self, connection: u64, bytes: Bytes, at: Time, machine: &Machine, inputs: &mut Vec<TurnInput>) {
        let local = self.local();
        self.sockets.receive(local, connection, bytes);
        while let Some((role, request_id, frame)) =
            self.sockets.next_frame(local, connection, machine.identity(), inputs)
        {
            match (role.peer(), frame) {
                (Some(from), frame) => {
                    self.heard.insert(from, self.now);
                    if let Some(crossings) = &mut self.crossings {
                        crossings.on_receive(from, &frame, machine.replica(), self.syncs.ends_at() > Some(self.now));
                    }
                    if let Frame::Paxos(message) = &frame {
                        self.shared.checks.borrow_mut().on_receive(self.node, from, message);
                    }
                    if let (Role::From(from), Frame::Progress(progress)) = (role, &frame) {
                        let mut progress = progress.clone();
                        if machine.identity().speaks_version_8_with(from) {
                            synod_proto::wire::version_8::read_progress(&mut progress, from);
                        }
                        self.quotas.on_report(local, from, progress.quota);
                    }

                    let gateway = &mut self.gateway.gateway;
                    let node = Node { machine, host: &self.sockets };
                    match frame {
                        Frame::Subscribers(report) => {
                            gateway.front::<RedisFront>().on_peer_subscribers(from, *report, local);
                        }
                        Frame::Debug { line, users_slot } => {
                            self.shared.counts.borrow_mut().mark("questions of peers");
                            gateway.on_peer_command(connection, request_id, &line, users_slot, &node, local);
                        }
                        Frame::DebugReply { text } => gateway.on_peer_answer(from, request_id, text),
                        frame => inputs.extend(role.peer_input(request_id, frame)),
                    }
                }
                (None, Frame::Hello(hello)) => {
                    let (channel, rest) = self.sockets.release(connection).expect("it has just sent a frame");
                    self.gateway.adopt(connection, channel, &hello, local);
                    self.take_client_bytes(connection, Port::Binary, rest.freeze(), at, machine, inputs);
                }
                (None, frame) => unreachable!("{} before the handshake", frame.name()),
            }
        }
    }

    /// Passes the bytes of a client to the gateway.
    fn take_client_bytes(
        &mut self,
        connection: u64,
        port: Port,
        bytes: Bytes,
        at: Time,
        machine: &Machine,
        inputs: &mut Vec<TurnInput>,
    ) {
        let local = self.local();
        if port == Port::Binary && self.has_had_users() {
            for (request, frame) in decode(bytes.clone()) {
                if let Frame::Request(Request { op, .. }) = frame {
                    self.unadmitted.insert(RequestId { connection, request }, (op, at));
                }
            }
        }

        // First take the requests that earlier arrivals have caused, so that they do not get the arrival time `at`.
        self.take_requests(self.now, inputs);
        let host = &self.sockets;
        self.gateway.receive(connection, &bytes, &Node { machine, host }, local);
        self.take_requests(at, inputs);
    }

    fn report(&mut self, checked: Result<(), Violation>) {
        if let Err(violation) = checked {
            self.shared.checks.borrow_mut().found(violation);
        }
    }

    fn note(&mut self, note: &Note) {
        let now = self.now;
        let node = self.node;
        self.shared.transcript.push(now, || match narrate::note(note) {
            (words, true) => LineKind::Event { host: Some(Host::of(node)), text: words },
            (words, false) => LineKind::Detail { host: Host::of(node), text: words },
        });

        if let Note::DamageFound(DamageFinding { file, .. }) | Note::DamageRepaired { file, .. } = note {
            self.told_of.push(file.clone());
        }
        self.log_changes.on_note(note);
        self.has_fetched |= matches!(note, Note::FetchesSnapshot { .. });
        if let Some(crossings) = &mut self.crossings {
            crossings.on_note(note);
        }

        let local = self.local();
        let checked = self.shared.checks.borrow_mut().on_note(node, note, now, local);
        self.report(checked);
        self.shared.counts.borrow_mut().mark(counter_of(note));
    }
}

impl Environment<SimFile> for SimEnvironment {
    fn now(&mut self) -> Time {
        self.local()
    }

    fn unix_ms(&mut self) -> u64 {
        true_unix_ms(self.now).saturating_add_signed(self.wall_clock_error_ms)
    }

    fn boottime(&mut self) -> Boottime {
        Boottime(self.boottime.at(self.now).0)
    }

    fn memory(&mut self) -> Option<Memory> {
        let (memory, usage_max) = self.heap?.measure(self.now);
        self.quotas.on_measurement(usage_max, self.is_fetching);
        Some(memory)
    }

    fn gather(&mut self, machine: &Machine, _: Option<Duration>, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        self.syncs.begin_turn();
        self.take_requests(self.now, inputs);
        let late = self.split_off_late();
        self.read_inbox(machine, inputs);
        self.inbox.extend(late);
        Ok(())
    }

    fn gather_more(&mut self, machine: &Machine, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        if self.has_arrivals() {
            self.shared.counts.borrow_mut().mark("hears more while it answers");
        }
        self.read_inbox(machine, inputs);
        Ok(())
    }

    fn send(&mut self, to: NodeId, request_id: u64, frame: Frame) {
        let checked = match &frame {
            Frame::Paxos(message) => {
                let is_synced = self.syncs.is_log_synced();
                let mut checks = self.shared.checks.borrow_mut();
                checks.on_send(self.node, to, message, self.now, is_synced)
            }
            _ => Ok(()),
        };
        self.report(checked);

        if let Frame::Forward { request, .. } = &frame
            && matches!(&request.op, RequestOp::WritePart(part) if part.offset > 0 && !part.bytes.is_empty())
        {
            self.shared.counts.borrow_mut().mark("forwards a write in parts");
        }
        if let Frame::Paxos(Message::ReadPositionAnswer { .. }) = &frame {
            self.shared.counts.borrow_mut().mark("tells a read position");
        }
        if let Frame::Paxos(Message::Accept { slot, entry, .. }) = &frame {
            self.shared.checks.borrow_mut().on_proposal(*slot, entry, self.quotas.limit(), self.now);
        }
        if let Frame::Progress(progress) = &frame {
            self.report(self.quotas.check_report(self.node, progress.quota.bytes));
        }

        if let Some(crossings) = &mut self.crossings {
            crossings.on_send(to, &frame);
        }
        self.sockets.send(to, request_id, &frame);
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        let asked = self.asked.remove(&id);
        if let Outcome::NotDone { cause, .. } = &reply.outcome {
            let mut counts = self.shared.counts.borrow_mut();
            match cause {
                Some(RefusalCause::OverQuota) => counts.mark("refused by the quota"),
                Some(RefusalCause::OwnReplies | RefusalCause::OtherReplies) => counts.mark("refused for kept replies"),
                _ => {}
            }
        }

        if let Some(ExpectedReply::Read { read, .. } | ExpectedReply::Stale { read, .. }) = &asked
            && let Outcome::Done(served) = &reply.outcome
            && let Served::Done(Done { slot, .. })
            | Served::StaleDone { done: Done { slot, .. }, .. }
            | Served::Stale { slot, .. } = served
        {
            self.note_deed(id.connection, || Deed::Answers(read.clone(), *slot));
        }

        let checked = self.shared.checks.borrow_mut().on_reply(self.node, asked, &reply.outcome, self.now);
        self.report(checked);
        let local = self.local();
        self.gateway.gateway.reply(id, reply, local);
    }

    /// Now and then a client reads slowly. That ends with the faults, because the pauses add up for a watch that is far behind.
    fn has_room(&mut self, connection: u64) -> bool {
        let may_pause = !self.shared.transcript.have_faults_ended() && !self.slow.contains_key(&connection);
        if may_pause && self.rng.u8(0..SLOW_READERS) == 0 {
            let until = self.now + Duration::from_micros(self.rng.u64(1..SLOW_US));
            self.slow.insert(connection, until);
            self.shared.counts.borrow_mut().mark("watches wait for room");
        }
        !self.slow.contains_key(&connection) && self.gateway.gateway.has_room(connection)
    }

    fn reply_to_watch(&mut self, id: RequestId, reply: Reply) {
        let local = self.local();
        self.gateway.gateway.reply_to_watch(id, reply, local);
    }

    fn hand(&mut self, connection: u64, transfer: Transfer) {
        let local = self.local();
        self.gateway.gateway.transfer(connection, transfer, local);
    }

    fn refuse(&mut self, peer: NodeId, code: ErrorCode, detail: &str) {
        // They are inputs of the next turn.
        let inputs = self.sockets.refuse_peer(self.local(), peer, code, detail);
        let arrivals = inputs.into_iter().map(|input| Arrival::Input(Box::new(input)));
        self.inbox.extend(arrivals.map(|arrival| (self.now, arrival)));
    }

    fn flush(&mut self) {
        let now = self.now;
        self.left.extend(self.sockets.drain().map(|out| (now, out)));
        for out in self.gateway.flush(self.local()).collect::<Vec<Out>>() {
            if let Out::Frame(connection, bytes) = &out
                && self.has_had_users()
            {
                self.note_output(*connection, bytes);
            }
            self.left.push((now, out));
        }
    }

    fn requested(&mut self, record: &Record) {
        // A single node sends no ACCEPT.
        if let Record::Accepted { slot, entry, .. } = record {
            let mut checks = self.shared.checks.borrow_mut();
            checks.on_proposal(*slot, entry, self.quotas.limit(), self.now);
        }
        if self.shared.checks.borrow().is_vote_on_disk(self.node, record) {
            self.shared.counts.borrow_mut().mark("writes a vote again");
            if let Some(crossings) = &mut self.crossings {
                crossings.on_rewrite();
            }
        }
    }

    fn appended(&mut self, records: &[Record]) {
        if let Some(crossings) = &mut self.crossings {
            crossings.on_append(records);
        }
        self.shared.checks.borrow_mut().on_append(self.node, records);
    }

    fn sync(&mut self, file: SimFile) -> Synced<SimFile> {
        self.syncs.run(file, &mut self.now, &mut self.rng)
    }

    fn begin_sync(&mut self, file: SimFile) {
        self.shared.counts.borrow_mut().mark("syncs in the background");
        let node = self.node;
        let checks = self.shared.checks.borrow();
        let told = || narrate::records(checks.unsynced(node)).map(|unit| format!("begins to sync: {unit}"));
        self.shared.transcript.detail(self.now, Host::of(node), told);
        self.syncs.begin(file, self.now, &mut self.rng);
    }

    fn end_sync(&mut self, wait: bool) -> Option<Synced<SimFile>> {
        self.report(self.syncs.check_untouched(self.node));
        if wait && let Some(ends_at) = self.syncs.ends_at() {
            self.now = self.now.max(ends_at);
        }
        self.syncs.end(self.now)
    }

    fn worked(&mut self, steps: u64) {
        let time = Duration::from_nanos(steps * STEP_NANOS);
        self.now = self.now + time;
        self.worked += time;
    }

    fn sliced(&mut self, _: Duration) {}

    fn follow_config(&mut self, stored: Arc<StoredConfig>) {
        let local = self.local();
        self.gateway().on_cluster_config(stored, local);
    }

    fn event(&mut self, _: Time, what: Event) {
        match what {
            Event::Note(note) => self.note(&note),
            Event::Synced { .. } => {
                let node = self.node;
                let now = self.now;
                let checked = {
                    let mut checks = self.shared.checks.borrow_mut();
                    let told = || narrate::records(checks.unsynced(node)).map(|kept| format!("has on disk: {kept}"));
                    self.shared.transcript.detail(now, Host::of(node), told);
                    checks.on_sync(node)
                };
                self.shared.log_check_events(now);
                self.report(checked);
            }
            _ => {}
        }
    }
}

/// The position from which a poll at `now` may miss all arrivals. `None`: it misses none.
///
/// The inbox is not sorted by time: what a node causes at the end of a long turn precedes what was sent to it during that
/// turn. If a poll missed such old input, the gateway would take it for new.
fn first_late<T>(inbox: &[(Time, T)], now: Time) -> Option<usize> {
    let last_early = inbox.iter().rposition(|(at, _)| *at + POLL_MISSES < now);
    let first = last_early.unwrap_or(0) + 1;
    (first < inbox.len()).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_late_of<const N: usize>(arrivals_ms: [u64; N]) -> Option<usize> {
        first_late(&arrivals_ms.map(|ms| (Time::from_millis(ms), ())), Time::from_millis(1_000))
    }

    #[test]
    fn poll_may_miss_new_input() {
        assert_eq!(first_late_of([10, 20, 1_000, 1_000]), Some(2));
        assert_eq!(first_late_of([1_000, 1_000]), Some(1));
    }

    #[test]
    fn poll_misses_no_old_input() {
        assert_eq!(first_late_of([1_000, 1_000, 10]), None);
        assert_eq!(first_late_of([1_000, 1_000, 10, 1_000]), Some(3));
    }
}
