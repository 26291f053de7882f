//! The interface of the gateway, for the event loop and the simulator.

use crate::access::{Right, Users};
use crate::budget::{Begun, Budget, Held, Pressure};
use crate::buffers::Buffers;
use crate::client::{Client, State};
use crate::config::Config;
use crate::driver::{Driver, Lingering};
use crate::faults::Faults;
use crate::first_line::Foreign;
use crate::front::{Event, Front, OWN_SESSION};
use crate::host::{Action, Node};
use crate::kept_replies::RELEASE_ID;
use crate::limits::{
    CLIENT_OUTPUT_LOW_BYTES, NO_DESCRIPTORS, READ_BUDGET_BYTES, READING_GAP_MAX, SLOW_READER_TIMEOUT, USER_TIMEOUT,
};
use crate::monitor::Monitor;
use crate::monitor::drops::DropReason;
use crate::monitor::metrics::Gauges;
use crate::monitor::quota_log::{self, QuotaLog};
use crate::port::Port;
use crate::protocols::{self, Requester, binary};
use crate::session::ProtocolSession;
use crate::shared::Shared;
use crate::stalls::forget_stalls;
use crate::table::{Connection, SlowSubscriber, Table};
use bytes::Bytes;
use std::net::SocketAddr;
use std::time::Duration;
use synod_engine::connections::Channel;
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine, RequestId};
use synod_paxos::NodeId;
use synod_paxos::time::{Time, earliest};
use synod_proto::name::Name;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, Reply, Transfer};

/// The first id for the sessions that run commands of other nodes. The ids of connections never get this high, and
/// JavaScript numbers still hold it exactly.
const FIRST_COMMAND: u64 = 1 << 40;

/// The client sessions of one node. The [crate documentation](crate) shows how it is driven.
///
/// The owner of the sockets names each connection by an id that ascends and is never used again. A call with the id of a
/// connection that has closed does nothing.
#[derive(Debug)]
pub struct Gateway {
    table: Table,
    shared: Shared,
    front: Box<dyn Front>,
    /// The unsent bytes of all connections at the last moment in this turn at which a watch had to wait for space.
    watch_waits_at: Option<usize>,
    quota_log: QuotaLog,
}

/// A connection of the binary port that the owner of the sockets hands over.
#[derive(Debug)]
pub struct Handover {
    /// The id of the connection.
    pub id: u64,
    /// The address of the other side.
    pub remote: SocketAddr,
    /// What it has sent after the part that was processed, and what it has not been sent yet.
    pub buffers: Buffers,
}

/// Setup and shared state.
impl Gateway {
    /// A gateway without connections. Time begins at [`Time::ZERO`], which is the Unix time `unix_us`. Without `users`,
    /// authorization is off. `seed` is secret, and differs for every start: the ids of local clients come from it.
    pub fn new<F: Front>(
        config: Config,
        users: Option<Users>,
        seed: [u8; 32],
        unix_us: u64,
        new_front: impl FnOnce(&mut Shared) -> F,
    ) -> Gateway {
        let mut shared = Shared::new(config, users, seed, unix_us);
        if let Some(users) = &shared.users {
            shared.inputs.push(Input::WritableKeys(users.writable_keys()).into());
        }

        Gateway {
            table: Table::default(),
            front: Box::new(new_front(&mut shared)),
            shared,
            watch_waits_at: None,
            quota_log: QuotaLog::default(),
        }
    }

    /// The front that the gateway was made with.
    pub fn front<F: Front>(&mut self) -> &mut F {
        self.front.downcast()
    }

    /// Changes settings after the start, as simulated scenarios do. That has no effect
    /// on those which are read only once, such as `--buffer-bytes`.
    pub fn configure(&mut self, change: impl FnOnce(&mut Config)) {
        change(&mut self.shared.config);
        self.front.on_event(Event::Configured(&self.shared.config));
    }

    /// Reports the address that a port listens on.
    pub fn listening(&mut self, port: Port, address: SocketAddr) {
        self.shared.is_debug_remote |= port == Port::Debug && !address.ip().is_loopback();
        self.front.on_event(Event::Listening(port, address));
    }

    /// Puts a users file in force, and ends what it no longer permits (`permit-by-present-file`): the connections of users
    /// who were removed, and watches of keys that their users may not read any more.
    pub fn set_users(&mut self, users: Users, machine: &Machine, now: Time) {
        let users = users.with_password(self.shared.config.redis_password);

        let is_denied = |Connection { client, session }: &&Connection| {
            let before = self.shared.users.as_ref();
            before.is_some_and(|before| users.have_lost(before, &client.identity))
                || users.judge(&client.identity, session.standing_right()).is_err()
        };
        let closed = self.table.sorted().into_iter().filter(is_denied);
        let closed: Vec<u64> = closed.map(|connection| connection.client.id).collect();

        let watches = machine.watched().filter(|(id, range)| {
            let client = self.table.client(id.connection);
            client.is_some_and(|client| users.judge(&client.identity, Right::ReadRange(range)).is_err())
        });
        let watches: Vec<RequestId> = watches.map(|(id, _)| id).collect();

        for id in closed {
            self.drop_client(id, DropReason::Forbidden, "the new users file does not permit this connection", now);
        }
        if !watches.is_empty() {
            self.shared.inputs.push(Input::ForbidWatches { watches }.into());
        }

        self.shared.inputs.push(Input::WritableKeys(users.writable_keys()).into());
        self.shared.users = Some(users);
        self.front.on_event(Event::UsersChanged);
    }

    /// Whether a client of this port waits for a reply.
    pub fn owes_replies(&self, port: Port) -> bool {
        let mut all = self.table.sorted().into_iter();
        all.any(|Connection { client, session }| client.port == Some(port) && session.is_waiting(client))
    }

    /// The node begins to shut down.
    pub fn end(&mut self) {
        self.shared.is_ending = true;
    }

    /// The node's metrics and logs.
    #[inline]
    pub fn monitor(&mut self) -> &mut Monitor {
        &mut self.shared.monitor
    }

    /// The faults that were injected through the debug port.
    pub fn faults(&mut self) -> &mut Faults {
        &mut self.shared.faults
    }

    /// The memory of all connections. The owner of the sockets adds that of peers and of TLS.
    pub fn budget(&mut self) -> &mut Budget {
        &mut self.shared.budget
    }

    /// The number of clients on a port.
    pub fn clients(&self, port: Port) -> usize {
        self.shared.connections(port).len()
    }

    /// The number of Redis commands that were read so far.
    #[inline]
    pub fn redis_commands(&self) -> u64 {
        self.front.counts().commands
    }

    /// The metrics that are not counters.
    pub fn gauges(&self, node: &Node<'_>) -> Gauges {
        self.shared.gauges(node, &*self.front)
    }
}

/// Connections and their bytes.
impl Gateway {
    /// Opens a session for a connection that was accepted on any port but [`Port::Binary`]. `has_descriptors`: the node can
    /// afford another socket. `local`: the address that the client has connected to.
    ///
    /// # Errors
    /// The connection must be closed, after an attempt to write these bytes.
    pub fn open(
        &mut self,
        id: u64,
        remote: SocketAddr,
        local: Option<SocketAddr>,
        port: Port,
        has_descriptors: bool,
        now: Time,
    ) -> Result<(), &'static [u8]> {
        if let Err(refusal) = protocols::room(&self.shared, port, has_descriptors) {
            let why = if has_descriptors {
                &format!("the {port} port is at its limit")
            } else {
                NO_DESCRIPTORS
            };
            self.shared.monitor.refuse_connection(&remote.to_string(), why, now);
            self.front.on_event(Event::Refused(port));
            return Err(refusal);
        }

        let mut client = Client { local, ..Client::new(id, Some(remote), Buffers::default()) };
        let (port, session) = protocols::open(&mut self.shared, &mut *self.front, port, &mut client, now);
        self.add(client, Some(port), session, now);
        self.evict(id, now);
        Ok(())
    }

    /// Opens a session for a client of the binary port, after its HELLO was accepted.
    pub fn adopt(&mut self, connection: Handover, channel: Channel, hello: &Hello, now: Time) {
        let mut client = Client::new(connection.id, Some(connection.remote), connection.buffers);
        client.channel = channel;
        let session = binary::open(&mut client, hello);
        self.add(client, Some(Port::Binary), session, now);
    }

    /// Sends the last bytes of a connection of the binary port that was refused, and closes it after a moment.
    pub fn dismiss(&mut self, connection: Handover, bytes: Bytes, now: Time) {
        let id = connection.id;
        let client = Client::new(id, Some(connection.remote), connection.buffers);
        self.table.insert(client, Box::new(Lingering));
        self.step(id, now, |driver| driver.context.finish(bytes));
    }

    /// Dismisses a connection that speaks another protocol on the binary port, and says so in that protocol.
    pub fn dismiss_foreign(&mut self, connection: Handover, foreign: Foreign, now: Time) {
        let bytes = protocols::wrong_port(&mut self.shared, Port::Binary, &connection.remote.to_string(), foreign, now);
        self.dismiss(connection, bytes, now);
    }

    fn add(&mut self, mut client: Client, port: Option<Port>, session: Box<dyn ProtocolSession>, now: Time) {
        let id = client.id;
        client.identify_by_certificate();
        client.authenticate_by = self.shared.users.as_ref().and(port).map(|_| now + USER_TIMEOUT);
        self.table.insert(client, session);
        self.step(id, now, |driver| driver.enter(port));
    }

    /// Closes connections that newer ones displace.
    fn evict(&mut self, newcomer: u64, now: Time) {
        while let Some(id) = protocols::evicted(&self.shared, newcomer) {
            self.drop_client(id, DropReason::Displaced, "it was the oldest of too many HTTP connections", now);
        }
    }

    /// Closes the connections that the front has named, such as subscribers that do not read.
    fn close_killed(&mut self, now: Time) {
        while let Some(id) = self.front.take_killed() {
            self.drop_client(id, DropReason::Killed, "another client has sent CLIENT KILL", now);
        }
    }

    /// Closes a connection now. If its session has noted a cause of its own, that one is logged.
    #[cold]
    fn drop_client(&mut self, id: u64, reason: DropReason, detail: &'static str, now: Time) {
        self.step(id, now, |driver| {
            driver.context.note_drop(reason, detail);
            driver.context.close();
        });
    }

    /// The TLS handshake of a connection is complete. `name`: the client has presented this certificate.
    pub fn secured(&mut self, id: u64, name: Option<Name>) {
        if let Some(Connection { client, .. }) = self.table.get_mut(id) {
            client.channel = Channel::Tls(name);
            client.identify_by_certificate();
        }
    }

    /// The buffers of a connection. [`Gateway::process`] must follow new input, and [`Gateway::on_written`] a write.
    #[inline]
    pub fn buffers(&mut self, id: u64) -> Option<&mut Buffers> {
        Some(&mut self.table.get_mut(id)?.client.buffers)
    }

    /// The socket has unread input.
    pub fn on_readable(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id) {
            let service_time = self.shared.service_clock.read(now);
            forget_stalls(client, &**session, || service_time);
            client.on_readable(service_time, self.shared.stalls.of_input(service_time));
        }
    }

    /// Notes that a connection was just opened, and that its first bytes may have arrived with it.
    pub fn on_accepted(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, .. }) = self.table.get_mut(id) {
            let service_time = self.shared.service_clock.read(now);
            let stall = client.port.map(|port| self.shared.stalls.on_accepted(port, service_time));
            client.on_readable(service_time, stall.unwrap_or_default());
        }
    }

    /// The poll has reported that the client has closed its direction. Its input may be read only some turns later.
    pub fn on_hang_up(&mut self, id: u64) {
        if let Some(connection) = self.table.get_mut(id) {
            connection.client.hung_up_after.get_or_insert(self.shared.clock.0);
        }
    }

    /// The client has closed its direction. [`Gateway::process`] must follow.
    pub fn on_input_ended(&mut self, id: u64) {
        if let Some(connection) = self.table.get_mut(id) {
            connection.client.has_input_ended = true;
        }
    }

    /// Takes the requests in the input. Returns whether the socket may be read further now.
    pub fn process(&mut self, id: u64, node: &Node<'_>, now: Time) -> bool {
        // Fast path: a session that only waits for input needs no step.
        if let Some(Connection { client, session }) = self.table.get_mut(id)
            && client.buffers.is_idle()
            && !(client.is_paused || client.has_input_ended)
            && session.needs_input()
            && !session.must_pause(client, self.shared.budget.pressure())
        {
            return true;
        }

        let may_read = self.step(id, now, |driver| driver.process(node) && !driver.context.client.has_input_ended);
        self.run_own_commands(node, now);
        self.evict(id, now);
        self.close_killed(now);
        may_read == Some(true)
    }

    /// How many bytes may be read from a socket in this turn. `None`: it waits for memory, until an [`Action::Read`].
    pub fn read_allowance(&mut self, id: u64) -> Option<usize> {
        let Connection { client, session } = self.table.get_mut(id)?;
        let (now, _) = self.shared.clock;
        client.buffers.resume(now);

        // The memory for the rest of this request is allocated already, so the budget is not asked again.
        if client.buffers.has_space_for_rest() && client.buffers.unused_bytes() > 0 {
            return Some(client.buffers.missing().min(READ_BUDGET_BYTES));
        }

        let begun = if client.buffers.held_bytes() == 0 {
            Begun::Nothing
        } else if !client.buffers.is_request_short() {
            Begun::Long { missing: client.buffers.missing() }
        } else if session.holds_request() {
            Begun::Nothing // reading ahead of a blocked command frees no memory
        } else {
            Begun::Short
        };

        let allowance = client.limits.reserved_read_bytes.or_else(|| self.shared.budget.read_allowance(id, begun));
        if allowance.is_none() {
            client.buffers.suspend(now);
        } else if matches!(begun, Begun::Short) && self.shared.budget.is_nearly_full() {
            // Memory is short, so allocate only for the bytes that are read, and not for the whole rest of the request.
            client.buffers.forget_missing();
        }
        allowance
    }

    /// The owner has stopped reading a socket for this turn. `is_left`: the socket may have more.
    pub fn on_read(&mut self, id: u64, is_left: bool, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id) {
            // Restart the waiting time, so that a client that is read in every turn never counts as late, however much
            // it sends.
            client.unread_since = is_left.then(|| self.shared.service_clock.read(now));
            if client.is_silent() && !client.is_paused {
                session.on_idle();
            }
            forget_stalls(client, &**session, || self.shared.service_clock.read(now));
        }
    }

    /// Output of a connection was written.
    pub fn on_written(&mut self, id: u64, now: Time) {
        if let Some(Connection { client, session }) = self.table.get_mut(id)
            && client.buffers.is_flushed()
            && client.state == State::Open
            && !(client.is_paused || client.has_input_ended || client.uncounted_bytes > 0)
            && !session.follows_output()
        {
            let held = Held { output: 0, ..client.counted };
            return self.shared.budget.update(&mut client.counted, held);
        }
        self.step(id, now, |driver| driver.on_written());
    }

    /// Tells a client why it is refused, and closes its connection.
    pub fn refuse(&mut self, id: u64, code: ErrorCode, detail: &str, now: Time) {
        self.step(id, now, |driver| driver.refuse(code, detail));
    }

    /// Ends a session without a message, and closes the connection after a moment.
    pub fn end_session(&mut self, id: u64, now: Time) {
        self.step(id, now, |driver| driver.context.finish(Bytes::new()));
    }

    /// Whether the session of a connection has ended, so that it is about to close.
    pub fn is_lingering(&self, id: u64) -> bool {
        self.table.client(id).is_some_and(|client| client.state != State::Open)
    }

    /// Closes a connection now.
    pub fn close(&mut self, id: u64, now: Time) {
        self.step(id, now, |driver| driver.context.close());
    }

    fn step<T>(&mut self, id: u64, now: Time, step: impl FnOnce(&mut Driver<'_>) -> T) -> Option<T> {
        self.table.step(&mut self.shared, &mut *self.front, id, now, step)
    }
}

/// The turn of the event loop.
impl Gateway {
    /// Called after each poll, before connections are read. `unix_us` is the Unix time of `now`.
    pub fn after_poll(&mut self, now: Time, unix_us: u64) {
        self.shared.clock = (now, unix_us);

        while self.shared.traffic.is_period_over(now) {
            self.shared.traffic.next_period(self.table.clients_mut(), now);
        }
        self.front.on_event(Event::Polled);

        if self.shared.budget.can_resume() {
            for id in self.shared.budget.resume() {
                self.shared.actions.push(Action::Read(id));
                if let Some(buffers) = self.buffers(id) {
                    buffers.resume(now);
                }
            }
        }
    }

    /// Reports that a poll is complete: [`Gateway::on_readable`] has been called for all input that arrived before
    /// `began`, and all connections from before then have been accepted, except at the ports that have a backlog.
    pub fn on_polled(&mut self, began: Time, now: Time, has_backlog: impl Fn(Port) -> bool) {
        let Shared { stalls, service_clock, .. } = &mut self.shared;
        let stall = stalls.of_input(service_clock.read(now));
        if !stall.is_zero() {
            self.table.on_stall(stall, service_clock.read(now));
        }
        stalls.on_polled(began, service_clock, has_backlog);
    }

    /// Does what is due, once in each turn, after connections were read.
    pub fn on_turn(&mut self, node: &Node<'_>, now: Time) {
        self.watch_waits_at = None;
        self.shared.service_clock = node.machine.clients().service_clock();
        self.shared.queries.commands_in_turn = 0;

        self.shared.monitor.metrics.elections.on_turn(node.machine.replica().promised(), now);
        self.quota_log.on_turn(node.machine, now);
        quota_log::count_evictions(node.machine, &mut self.shared.monitor.metrics.evicted_keys);

        for (port, is_open) in self.front.open_ports(&self.shared, node.machine, now) {
            self.keep_port(port, is_open, now);
        }

        let mut slow = None;
        for id in self.front.on_turn(&mut self.shared, node, now) {
            // At the limit, a message would end the connection that gets it, however well that one reads. So free the
            // memory of slow subscribers first.
            if self.shared.budget.is_full() && self.table.get_mut(id).is_some_and(|open| open.session.gets_pushes()) {
                self.drop_subscribers(&mut slow, Duration::ZERO, now);
            }

            // The front's own session has no socket, and is opened when it is first needed.
            if id == OWN_SESSION
                && self.table.client(id).is_none()
                && let Some(session) = self.front.own_session()
            {
                self.add(Client::new(id, None, Buffers::default()), None, session, now);
            }

            self.step(id, now, |driver| {
                driver.session.on_notice(&mut driver.context);
                driver.resume();
            });
            self.front.on_event(Event::Noticed(id));
        }

        // Drop subscribers that have stopped reading, and tell the budget how much output the remaining slow ones hold.
        self.drop_subscribers(&mut slow, READING_GAP_MAX, now);
        let backlog_bytes = |age| slow.iter().flatten().filter(|slow| slow.stuck >= age).map(|slow| slow.bytes).sum();
        self.shared.budget.backlog_bytes = backlog_bytes(Duration::ZERO);
        self.shared.budget.stale_backlog_bytes = backlog_bytes(SLOW_READER_TIMEOUT / 2);

        for id in self.shared.timers.due(now) {
            self.step(id, now, |driver| driver.on_timer(node));
        }

        if let Some((id, trace)) = self.shared.queries.joiner.step(self.shared.config.node) {
            self.step(id, now, |driver| {
                driver.session.on_trace(&mut driver.context, trace);
                driver.resume();
            });
        }
        while let Some(answered) = self.shared.queries.collector.take(now) {
            self.step(answered.connection, now, |driver| {
                driver.session.on_answers(&mut driver.context, node, answered.answers);
                driver.resume();
            });
        }

        self.close_killed(now);
        let mut faults = Vec::new();
        self.shared.faults.end_due(now, &mut faults);
        self.shared.inputs.extend(faults.into_iter().map(TurnInput::from));
    }

    /// Drops slow subscribers while others need their memory: at the limit, which stops all reading, if they have been stuck
    /// for `patience`; and near the limit, which slows it, after [`SLOW_READER_TIMEOUT`]. `slow` is listed once in a turn.
    fn drop_subscribers(&mut self, slow: &mut Option<Vec<SlowSubscriber>>, patience: Duration, now: Time) {
        while let budget = &self.shared.budget
            && budget.is_half_full()
            && let Some(worst) = slow.get_or_insert_with(|| self.table.slow_subscribers(now)).pop_if(|worst| {
                budget.is_nearly_full() && worst.stuck >= if budget.is_full() { patience } else { SLOW_READER_TIMEOUT }
            })
        {
            let detail = "its messages do not fit into --buffer-bytes, and are lost";
            self.drop_client(worst.id, DropReason::SlowReader, detail, now);
        }
    }

    /// Opens or closes a port. Closing it also closes its connections, each after the replies that are under way.
    fn keep_port(&mut self, port: Port, is_open: bool, now: Time) {
        self.shared.actions.push(Action::Listen(port, is_open));
        if is_open {
            return;
        }
        for id in self.shared.connections(port).clone() {
            self.step(id, now, |driver| driver.session.dismiss());
        }
    }

    /// Called before output is written: sessions that follow the event log get its new events.
    pub fn before_flush(&mut self, now: Time) {
        if !self.shared.followers.is_empty() {
            for id in self.shared.followers.clone() {
                self.step(id, now, |driver| driver.session.on_notice(&mut driver.context));
            }
            self.shared.feeds.clear();
        }
    }

    /// The inputs for the machine. The caller takes them out.
    #[inline]
    pub fn inputs(&mut self) -> &mut Vec<TurnInput> {
        &mut self.shared.inputs
    }

    /// What the owner of the sockets must do, in order. The caller takes them out.
    #[inline]
    pub fn actions(&mut self) -> &mut Vec<Action> {
        &mut self.shared.actions
    }

    /// Whether there is work, so that the next turn must not wait.
    pub fn is_busy(&self) -> bool {
        let Shared { budget, queries, .. } = &self.shared;
        !self.shared.inputs.is_empty()
            || !self.shared.actions.is_empty()
            || budget.can_resume()
            || queries.collector.is_ready()
            || queries.joiner.is_busy()
            // A watch is waiting for space, and output has been written since. That may have freed the space, and no
            // event would report it.
            || self.watch_waits_at.is_some_and(|unsent| budget.outgoing() < unsent)
    }

    /// Whether what the machine has applied concerns subscribers or blocked clients, so that the next turn must not wait.
    pub fn has_news(&self, machine: &Machine) -> bool {
        self.front.has_news(machine)
    }

    /// When [`Gateway::on_turn`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let Shared { timers, faults, queries, stalls, .. } = &self.shared;
        let questions = queries.collector.deadline();
        earliest([timers.next(), faults.deadline(), questions, self.front.deadline(), stalls.deadline()])
    }
}

/// The machine's output for clients.
impl Gateway {
    /// Delivers the reply to a request.
    pub fn reply(&mut self, id: RequestId, reply: Reply, now: Time) {
        // The gateway itself sends requests with `RELEASE_ID`, to free cached replies, and nobody waits for their
        // answers. But a binary client may have chosen the same id for a request of its own, and then it must get the
        // reply.
        let is_awaited = |client: &Client| client.in_flight.contains(id.request);
        if id.request == RELEASE_ID && !self.table.client(id.connection).is_some_and(is_awaited) {
            return;
        }

        if self.table.client(id.connection).is_none() {
            self.shared.monitor.reply(now, id, &reply);
            self.shared.monitor.metrics.replies_dropped += 1;
            return;
        }

        self.step(id.connection, now, |driver| {
            driver.reply(id.request, reply);
            driver.resume();
        });
    }

    /// Whether a connection has space for further changes from its watches. If not, they wait in the machine.
    pub fn has_room(&mut self, id: u64) -> bool {
        let budget = &self.shared.budget;
        let reads = |client: &Client| client.unsent_bytes() <= CLIENT_OUTPUT_LOW_BYTES;
        let has_room = budget.pressure() == Pressure::Low && self.table.client(id).is_some_and(reads);
        if !has_room {
            self.watch_waits_at = Some(budget.outgoing());
        }
        has_room
    }

    /// Delivers one of the replies to a watch.
    pub fn reply_to_watch(&mut self, id: RequestId, reply: Reply, now: Time) {
        self.step(id.connection, now, |driver| {
            driver.session.on_changes(&mut driver.context, id.request, reply);
        });
    }

    /// Delivers the offer or a chunk of a snapshot, for a backup.
    pub fn transfer(&mut self, id: u64, transfer: Transfer, now: Time) {
        self.step(id, now, |driver| {
            if driver.context.shared.budget.is_full() {
                // End the connection, because the protocol has no way to make a client ask for a single chunk again.
                let detail = "no memory for a snapshot chunk: other connections hold all of --buffer-bytes";
                driver.refuse(ErrorCode::SlowReader, detail);
            } else if driver.context.client.port == Some(Port::Binary) {
                binary::send(&mut driver.context, 0, &Frame::Transfer(transfer));
            }
        });
    }
}

/// Commands that nodes run for each other.
impl Gateway {
    /// A peer asks this node to run a command, in a DEBUG frame with this request id.
    pub fn on_peer_command(&mut self, connection: u64, request: u64, line: &[u8], node: &Node<'_>, now: Time) {
        if let Some(text) = self.front.answer_peer(&self.shared, &self.table, line, now) {
            let frame = Frame::DebugReply { text };
            return self.shared.actions.push(Action::Send(connection, request, Box::new(frame)));
        }
        self.run_command(Requester::Peer { connection, request }, line, node, now);
        self.run_own_commands(node, now);
    }

    /// A peer has answered a question of this node.
    pub fn on_peer_answer(&mut self, peer: NodeId, question: u64, text: Bytes) {
        self.shared.queries.collector.answer(question, peer, Ok(text));
    }

    /// The connection to a peer has closed, so its answers will not come.
    pub fn on_peer_lost(&mut self, peer: NodeId) {
        self.shared.queries.collector.lose(peer);
    }

    /// Answers this node's part of the questions that a step has asked. A `trace` among them asks one more.
    fn run_own_commands(&mut self, node: &Node<'_>, now: Time) {
        while let Some((question, line)) = self.shared.queries.own_commands.pop() {
            self.run_command(Requester::Own(question), &line, node, now);
        }
    }

    /// Runs a command in a session without a socket.
    fn run_command(&mut self, requester: Requester, line: &[u8], node: &Node<'_>, now: Time) {
        let Some(session) = protocols::open_command(&mut self.shared, requester) else {
            return;
        };
        let id = FIRST_COMMAND + self.shared.queries.commands_begun;
        let mut client = Client::new(id, None, Buffers::default());
        client.buffers.append(line);
        self.add(client, None, session, now);
        self.step(id, now, |driver| driver.process(node));
    }
}
