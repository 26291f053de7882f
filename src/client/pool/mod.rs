//! Runs client machines with real sockets: one mio loop and one thread for many clients.
//!
//! [`Pool::submit`] begins an operation, and [`Pool::turn`] runs the loop once and returns the operations that ended.
//! Everything that a turn sends on a connection is written at once at the beginning of the next turn, before the loop
//! waits. The measured duration of an operation begins at `submit`, before its first byte is sent, and ends after its
//! last byte is received.
//!
//! The pool also keeps its clients with one cluster: it applies the pin of its [`Security`], and takes a `census` of the
//! endpoints of a client that has none.

mod census;

use super::alarm::Alarm;
use super::census::Verdict;
use super::connection::{Connection, ReadOutcome, Route};
use super::io::{Effect, Input};
use super::machine::ClientMachine;
use super::names::{Addresses, Found, Names};
use super::outcome::End;
use super::security::Security;
use super::write_id::WriteId;
use census::{Censuses, Network};
use mio::event::Event;
use mio::{Events, Interest, Poll, Token, Waker};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, Hello, HelloKind, Outcome, RefusalCause, RequestOp};

/// Events that one poll returns at most.
const EVENTS_MAX: usize = 1024;
/// The token of the alarm. No connection has such a high one.
const ALARM: Token = Token(usize::MAX);
/// The token of finished look-ups, and of other wake-ups.
const NAMES: Token = Token(usize::MAX - 1);
/// Bytes read from a socket at once.
const READ_BYTES: usize = 64 << 10;

/// An operation that ended.
#[derive(Debug)]
pub struct Completion {
    /// The client, as [`Pool::add`] returned it.
    pub client: usize,
    /// The caller's name for the operation.
    pub token: u64,
    /// When its answer was read, or its time ran out.
    pub ended: Time,
    /// The outcome.
    pub end: End,
}

/// One endpoint of a client.
#[derive(Clone, Copy, Debug, Default)]
struct Line {
    /// Index of its connection in `Pool::connections`.
    place: Option<usize>,
    /// Whether it will be dialled when its addresses are known.
    is_looked_up: bool,
    /// Index of the address to dial first. Rises after a dial without a HELLO.
    first: usize,
}

/// One client and its connections.
#[derive(Debug)]
struct Member {
    machine: ClientMachine,
    /// The endpoints of the client.
    lines: Vec<Line>,
    /// The time of its valid entry in `Pool::alarms`.
    alarm: Option<Time>,
    /// Inputs that follow from its own effects.
    inputs: VecDeque<Input>,
    /// Whether it was stepped since the loop last read its deadline.
    is_stepped: bool,
    closed: bool,
}

/// Many clients in one loop.
#[derive(Debug)]
pub struct Pool {
    poll: Poll,
    alarm: Alarm,
    names: Names,
    security: Security,
    censuses: Censuses,
    events: Events,
    origin: Instant,
    members: Vec<Member>,
    /// Connections by token. A late event of an earlier connection with the same token finds nothing to do.
    connections: Vec<Option<Connection>>,
    free: Vec<usize>,
    /// Connections with output.
    dirty: Vec<usize>,
    alarms: BinaryHeap<Reverse<(Time, usize)>>,
    /// Clients that were stepped since the last wait. The loop reads the deadline of each once, before it waits.
    stepped: Vec<usize>,
    completions: Vec<Completion>,
    effects: Vec<Effect>,
    scratch: Vec<u8>,
}

impl Pool {
    /// A loop without clients.
    pub fn new() -> io::Result<Pool> {
        Pool::with_security(Security::default())
    }

    /// A loop without clients, whose connections are protected.
    pub fn with_security(security: Security) -> io::Result<Pool> {
        let poll = Poll::new()?;
        Ok(Pool {
            alarm: Alarm::new(poll.registry(), ALARM)?,
            names: Names::new(NAMES),
            security,
            censuses: Censuses::default(),
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            origin: clock(),
            members: Vec::new(),
            connections: Vec::new(),
            free: Vec::new(),
            dirty: Vec::new(),
            alarms: BinaryHeap::new(),
            stepped: Vec::new(),
            completions: Vec::new(),
            effects: Vec::new(),
            scratch: vec![0; READ_BYTES],
        })
    }

    /// Adds a client and returns its number.
    pub fn add(&mut self, mut machine: ClientMachine) -> usize {
        // Several addresses may lead to different clusters, so a census must choose one first. A host name may have
        // several.
        let has_one_address = matches!(&machine.configured()[..], [only] if only.parse::<SocketAddr>().is_ok());
        if !has_one_address {
            machine.await_census();
        }
        if self.security.is_tls() {
            machine.allow_for_tls();
        }

        self.members.push(Member {
            machine,
            lines: Vec::new(),
            alarm: None,
            inputs: VecDeque::new(),
            is_stepped: false,
            closed: false,
        });
        self.members.len() - 1
    }

    /// The pool's clock: monotonic, from the creation of the pool.
    pub fn now(&self) -> Time {
        Time::ZERO + clock().duration_since(self.origin)
    }

    /// Number of clients.
    pub fn clients(&self) -> usize {
        self.members.len()
    }

    /// Operations of `client` that have not ended.
    pub fn open_operations(&self, client: usize) -> usize {
        self.members[client].machine.open_operations()
    }

    /// The version of the protocol in force, as far as `client` knows.
    pub fn protocol_version(&self, client: usize) -> u16 {
        self.members[client].machine.protocol_version()
    }

    /// The nodes that `client` has met, with the addresses of their debug ports.
    pub fn nodes(&self, client: usize) -> Vec<(NodeId, String)> {
        let nodes = self.members[client].machine.nodes();
        nodes.map(|(node, debug)| (node, debug.to_string())).collect()
    }

    /// Begins an operation at `now`, a result of [`Pool::now`] since the last [`Pool::turn`]. The next turn sends it.
    pub fn submit(&mut self, now: Time, client: usize, token: u64, op: RequestOp, timeout: Duration) {
        let deadline = now + timeout;
        self.step(client, now, Input::Submit { token, op, deadline });
    }

    /// As [`Pool::submit`], but decides an earlier write whose outcome is unknown. Ends with its answer, or with
    /// [`Answer::Never`](synod_proto::kv::Answer::Never).
    pub fn settle(&mut self, now: Time, client: usize, token: u64, write: WriteId, timeout: Duration) {
        let deadline = now + timeout;
        self.step(client, now, Input::Settle { token, write, deadline });
    }

    /// Ends a watch, which has no further completions. Some may have been returned already.
    pub fn unwatch(&mut self, client: usize, token: u64) {
        self.step_now(client, Input::Unwatch { token });
    }

    /// Ends all operations of a client, as their deadlines would.
    pub(super) fn time_out(&mut self, client: usize) {
        let now = self.now();
        self.members[client].machine.time_out_all(now, &mut self.effects);
        self.step(client, now, Input::Deadline);
    }

    pub(super) fn set_waits_for_transfers(&mut self, client: usize, waits: bool) {
        self.members[client].machine.waits_for_transfers = waits;
    }

    pub(super) fn set_waits_for_quota(&mut self, client: usize, waits: bool) {
        self.members[client].machine.waits_for_quota = waits;
    }

    /// The state machine of a client.
    pub(super) fn machine(&self, client: usize) -> &ClientMachine {
        &self.members[client].machine
    }

    /// Gives a name these addresses.
    #[cfg(test)]
    pub(super) fn add_host(&mut self, name: &str, addresses: Vec<SocketAddr>) {
        self.names.hosts.insert(name.into(), addresses);
    }

    /// The lookups, and a leap of the clock.
    #[cfg(test)]
    pub(super) fn names_after(&mut self, time: Duration) -> &mut Names {
        self.origin -= time;
        &mut self.names
    }

    /// Lets another thread end the wait of a turn.
    pub(super) fn waker(&mut self) -> io::Result<Arc<Waker>> {
        self.names.waker(self.poll.registry())
    }

    /// Tells the client `to` which members the client `from` has found.
    pub(super) fn share_members(&mut self, from: usize, to: usize) {
        let [from, to] = self.members.get_disjoint_mut([from, to]).expect("two clients");
        to.machine.learn_from(&from.machine);
    }

    /// See [`ClientMachine::unknown_write`].
    pub fn unknown_write(&self, client: usize, token: u64) -> Option<WriteId> {
        self.members[client].machine.unknown_write(token)
    }

    /// Runs the loop once: sends, waits until `until` at most, reads, and appends the operations that ended.
    ///
    /// Returns at once if an operation has ended already, and at the latest when one of the clients had something to
    /// do.
    ///
    /// # Errors
    /// The poll failed. Errors of single connections are handled by the clients.
    pub fn turn(&mut self, until: Option<Time>, completions: &mut Vec<Completion>) -> io::Result<()> {
        self.end_censuses();
        self.flush();
        if self.completions.is_empty() {
            self.wait(until)?;
        }
        self.ring_alarms();
        self.end_censuses();
        completions.append(&mut self.completions);
        Ok(())
    }

    /// Closes all connections. Open operations have `timeout` to end.
    pub fn close(&mut self, timeout: Duration, completions: &mut Vec<Completion>) -> io::Result<()> {
        let now = self.now();
        let deadline = now + timeout;
        for client in 0..self.members.len() {
            self.step(client, now, Input::Close { deadline });
        }
        while self.members.iter().any(|member| !member.closed) {
            self.turn(None, completions)?;
        }
        Ok(())
    }

    /// Whether [`Pool::close`] has run.
    pub fn is_closed(&self) -> bool {
        self.members.iter().all(|member| member.closed)
    }

    /// Polls the sockets until `until` or the first deadline of a client or census, and handles the events.
    fn wait(&mut self, until: Option<Time>) -> io::Result<()> {
        while let Some(client) = self.stepped.pop() {
            self.members[client].is_stepped = false;
            self.set_alarm(client);
        }

        let alarm = self.alarms.peek().map(|Reverse((at, _))| *at);
        let earliest = [until, alarm, self.censuses.deadline()].into_iter().flatten().min();
        let timeout = earliest.and_then(|at| self.alarm.timeout(at.since(self.now())));

        // The buffer is moved out, because handling an event borrows the whole pool.
        let mut events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        let polled = self.poll.poll(&mut events, timeout);
        if polled.is_ok() {
            for event in &events {
                self.on_event(event);
            }
        }
        self.events = events;

        self.take_names();
        match polled {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            polled => polled,
        }
    }

    fn on_event(&mut self, event: &Event) {
        let place = event.token().0;
        if place >= census::FIRST_TOKEN {
            let now = self.now();
            return self.censuses.on_event(now, place, &self.security, &mut self.scratch);
        }

        let Some(connection) = self.connections.get_mut(place).and_then(Option::as_mut) else {
            return;
        };
        let client = connection.client;
        let endpoint = connection.endpoint;

        if connection.is_dialling() {
            match connection.finish_dial() {
                Ok(false) => return,
                Ok(true) => self.step_now(client, Input::Connected { endpoint }),
                Err(error) => {
                    let connection = self.forget(client, endpoint).expect("its event was just handled");
                    if let Err(detail) = self.dial(client, endpoint, connection.into_rest(&error)) {
                        self.step_now(client, Input::Refused { endpoint, detail });
                    }
                    return;
                }
            }
        } else if event.is_writable() {
            self.flush_one(place);
        }

        if event.is_readable() || event.is_read_closed() || event.is_error() {
            self.read(place, event.is_read_closed() || event.is_error());
        }
    }

    /// Reads until the socket is empty, and passes each frame to the machine.
    fn read(&mut self, place: usize, is_ending: bool) {
        loop {
            let Some(connection) = self.connections.get_mut(place).and_then(Option::as_mut) else {
                return; // one of its frames led to the end of the connection
            };
            let client = connection.client;
            let endpoint = connection.endpoint;

            let outcome = connection.read(&mut self.scratch, is_ending);
            if connection.wants_flush() {
                self.dirty.push(place);
            }

            let now = self.now();
            self.members[client].machine.on_bytes(now, endpoint);
            self.step_frames(place, now);
            if self.connections[place].as_ref().is_some_and(Connection::has_partial_frame) {
                self.members[client].machine.on_progress(now, endpoint);
            }

            match outcome {
                ReadOutcome::More => {}
                ReadOutcome::Drained => return,
                // An earlier frame has closed the connection already.
                _ if self.members[client].lines[endpoint].place != Some(place) => return,
                ReadOutcome::Ended(detail) => {
                    self.forget(client, endpoint);
                    return self.step(client, now, Input::Lost { endpoint, detail });
                }
                ReadOutcome::Refused(detail) => return self.step(client, now, Input::Garbled { endpoint, detail }),
            }
        }
    }

    /// Passes each complete frame that a connection has received to its machine.
    fn step_frames(&mut self, place: usize, now: Time) {
        while let Some(connection) = self.connections.get_mut(place).and_then(Option::as_mut) {
            let client = connection.client;
            let endpoint = connection.endpoint;
            let may_move_on = !connection.is_greeted() && connection.has_rest();
            let mut next = connection.next_frame();

            // If the client refuses the node at this address, the endpoint's other addresses may lead to the right one.
            if let Ok(Some((_, Frame::Hello(hello)))) = &next
                && may_move_on
                && let Some(wrong) = self.members[client].machine.refusal_of(hello)
            {
                let connection = self.forget(client, endpoint).expect("it was just read");
                return self.redial(now, client, endpoint, connection.into_rest(&io::Error::other(wrong)));
            }

            // A node that turns a client away sends an ERROR together with its HELLO. A write that began between the two
            // would end as unknown.
            if let Ok(Some((_, Frame::Hello(hello)))) = &next
                && let Some(following) = connection.next_frame().transpose()
            {
                let machine = &mut self.members[client].machine;
                machine.on_hello(now, endpoint, hello, &mut self.effects);
                next = following.map(Some);
            }

            // A connection keeps the secret with which it began, so a new secret needs a new connection.
            if let Ok(Some((_, Frame::Reply(reply)))) = &next
                && is_secret_unknown(&reply.outcome)
                && self.security.secret() != connection.secret
            {
                self.forget(client, endpoint);
                return self.step(client, now, Input::Lost { endpoint, detail: "the secret was replaced".into() });
            }

            let input = match next {
                Ok(None) => return,
                Ok(Some((request_id, frame))) => Input::Frame { endpoint, request_id, frame },
                Err(detail) => Input::Garbled { endpoint, detail },
            };
            self.step(client, now, input);
        }
    }

    /// Passes the results of censuses to their clients.
    fn end_censuses(&mut self) {
        while self.censuses.deadline().is_some() {
            let now = self.now();
            let is_waiting = |client: usize| self.members[client].machine.needs_census();
            let Some((verdict, clients)) = self.censuses.take_verdict(now, is_waiting) else {
                return;
            };

            for client in clients {
                if !self.members[client].machine.needs_census() {
                    continue;
                }
                if let Verdict::Cluster(_, nodes) = &verdict {
                    self.leave_silent_addresses(now, client, nodes);
                }
                self.members[client].machine.on_census(now, &verdict, &mut self.effects);
                // This step makes the machine send the operations that have waited for the census.
                self.step(client, now, Input::Deadline);
            }
        }
    }

    /// Moves handshakes from addresses that have not answered a census to addresses of the same name that have.
    fn leave_silent_addresses(&mut self, now: Time, client: usize, answered: &[(usize, SocketAddr)]) {
        for endpoint in 0..self.members[client].lines.len() {
            let of_name = answered.iter().filter(|(of, _)| *of == endpoint);
            let addresses: Vec<SocketAddr> = of_name.map(|(_, address)| *address).collect();
            let place = self.members[client].lines[endpoint].place;
            if let Some(connection) = place.and_then(|place| self.connections[place].as_ref())
                && !(connection.is_greeted() || addresses.is_empty() || addresses.contains(&connection.address()))
            {
                self.forget(client, endpoint);
                self.redial(now, client, endpoint, Route::new(addresses, client));
            }
        }
    }

    /// Begins the handshake with an endpoint again, at its other addresses.
    fn redial(&mut self, now: Time, client: usize, endpoint: usize, route: Route) {
        self.members[client].machine.on_redial(now, endpoint);
        if let Err(detail) = self.dial(client, endpoint, route) {
            self.step(client, now, Input::Refused { endpoint, detail });
        }
    }

    /// Steps the machines whose deadlines have come.
    fn ring_alarms(&mut self) {
        let now = self.now();
        while let Some(Reverse((at, client))) = self.alarms.peek().copied().filter(|Reverse((at, _))| *at <= now) {
            self.alarms.pop();
            if self.members[client].alarm != Some(at) {
                continue; // a later alarm has replaced it
            }

            self.members[client].alarm = None;
            if self.members[client].machine.deadline().is_some_and(|deadline| deadline <= now) {
                self.step(client, now, Input::Deadline);
                self.flush(); // the time for an answer is running, and the caller's next turn may be late
            } else {
                self.set_alarm(client);
            }
        }
    }

    /// Most deadlines move back. Then the existing alarm is kept, and set again when it rings.
    fn set_alarm(&mut self, client: usize) {
        let member = &mut self.members[client];
        let Some(deadline) = member.machine.deadline() else {
            return;
        };
        if member.alarm.is_none_or(|alarm| deadline < alarm) {
            member.alarm = Some(deadline);
            self.alarms.push(Reverse((deadline, client)));
        }
    }

    fn step_now(&mut self, client: usize, input: Input) {
        let now = self.now();
        self.step(client, now, input);
    }

    /// Passes an input to a machine, and carries out the effects and everything that follows from them.
    fn step(&mut self, client: usize, now: Time, input: Input) {
        let mut effects = std::mem::take(&mut self.effects);
        let machine = &mut self.members[client].machine;
        // All clients of a pool stay with one cluster: adopt the one that another client has found.
        machine.adopt(now, self.security.binding(), &mut effects);
        machine.step(now, input, &mut effects);

        loop {
            for effect in effects.drain(..) {
                self.carry_out(client, now, effect);
            }
            let Some(input) = self.members[client].inputs.pop_front() else {
                break;
            };
            self.members[client].machine.step(now, input, &mut effects);
        }
        self.effects = effects;

        let machine = &self.members[client].machine;
        if let Some(cluster) = machine.cluster_id() {
            self.security.share_cluster(cluster);
        } else if machine.needs_census() {
            let mut network =
                Network { registry: self.poll.registry(), names: &mut self.names, security: &self.security };
            self.censuses.join(now, client, machine, &mut network);
        }

        if !self.members[client].is_stepped {
            self.members[client].is_stepped = true;
            self.stepped.push(client);
        }
    }

    fn carry_out(&mut self, client: usize, now: Time, effect: Effect) {
        match effect {
            Effect::Connect { endpoint } => self.connect(client, endpoint),
            Effect::Send { endpoint, request_id, frame } => {
                let frame = self.security.identify(frame);
                let place = self.members[client].lines[endpoint].place;
                if let Some((place, connection)) =
                    place.and_then(|place| Some((place, self.connections[place].as_mut()?)))
                {
                    if let Frame::Hello(Hello { kind: HelloKind::Client { secret }, .. }) = &frame {
                        connection.secret.clone_from(secret);
                    }
                    if connection.queue(&frame, request_id) {
                        self.dirty.push(place);
                    }
                }
            }
            Effect::Close { endpoint } => {
                let connection = self.forget(client, endpoint);
                // No HELLO came from this address, so the endpoint's next dial begins with another of its addresses.
                if connection.is_some_and(|connection| !connection.is_greeted()) {
                    let first = &mut self.members[client].lines[endpoint].first;
                    *first = first.wrapping_add(1);
                }
            }
            Effect::Finished { token, end } => self.completions.push(Completion { client, token, ended: now, end }),
            Effect::Closed => self.members[client].closed = true,
        }
    }

    fn connect(&mut self, client: usize, endpoint: usize) {
        let Member { machine, lines, .. } = &mut self.members[client];
        lines.resize(lines.len().max(endpoint + 1), Line::default());

        let addresses = self.names.ask(machine.address(endpoint), (client, endpoint), self.poll.registry());
        match addresses {
            None => lines[endpoint].is_looked_up = true,
            Some(addresses) => {
                if let Err(detail) = self.dial_any(client, endpoint, addresses) {
                    let refused = Input::Refused { endpoint, detail };
                    self.members[client].inputs.push_back(refused);
                }
            }
        }
    }

    /// Continues the dials whose names were looked up.
    fn take_names(&mut self) {
        while let Some(found) = self.names.next() {
            let Found { name, addresses, mut dials } = found;
            let now = self.now();
            let network = Network { registry: self.poll.registry(), names: &mut self.names, security: &self.security };
            let is_only_for_census =
                self.censuses.on_name(now, &name, &addresses, &network) && dials == [census::NO_LINE];

            // Skip a dial whose endpoint has another address by now: the index of a learned endpoint can be reused.
            dials.retain(|(client, endpoint)| {
                self.members.get(*client).is_some_and(|Member { machine, lines, .. }| {
                    lines[*endpoint].is_looked_up && machine.address(*endpoint) == name
                })
            });
            // Nobody waits for this result any more, so keep it for the next dial of that name.
            if dials.is_empty() && !is_only_for_census {
                self.names.keep(name, addresses);
                continue;
            }

            for (client, endpoint) in dials {
                self.members[client].lines[endpoint].is_looked_up = false;
                if let Err(detail) = self.dial_any(client, endpoint, addresses.clone()) {
                    self.step_now(client, Input::Refused { endpoint, detail });
                }
            }
        }
    }

    fn dial_any(&mut self, client: usize, endpoint: usize, addresses: Addresses) -> Result<(), String> {
        let first = self.members[client].lines[endpoint].first;
        self.dial(client, endpoint, Route::new(addresses?, first))
    }

    /// Dials the next address of a route; an error if there is none.
    fn dial(&mut self, client: usize, endpoint: usize, route: Route) -> Result<(), String> {
        let cluster = self.members[client].machine.cluster_name();
        let mut connection = Connection::dial(route, client, endpoint, &self.security, cluster)?;

        let place = self.free.pop().unwrap_or(self.connections.len());
        if place == self.connections.len() {
            self.connections.push(None);
        }

        let interest = Interest::READABLE | Interest::WRITABLE;
        let registry = self.poll.registry();
        if let Err(error) = registry.register(connection.stream(), Token(place), interest) {
            self.free.push(place);
            return Err(error.to_string());
        }

        self.connections[place] = Some(connection);
        self.members[client].lines[endpoint].place = Some(place);
        Ok(())
    }

    /// Drops a connection or a dial. That closes the socket.
    fn forget(&mut self, client: usize, endpoint: usize) -> Option<Connection> {
        let line = &mut self.members[client].lines[endpoint];
        line.is_looked_up = false;
        let place = line.place.take()?;
        self.free.push(place);
        let mut connection = self.connections[place].take()?;
        connection.end();
        // The socket closes anyway, so a failure has no consequence.
        let _ = self.poll.registry().deregister(connection.stream());
        Some(connection)
    }

    fn flush(&mut self) {
        while let Some(place) = self.dirty.pop() {
            self.flush_one(place);
        }
    }

    fn flush_one(&mut self, place: usize) {
        let Some(connection) = self.connections.get_mut(place).and_then(Option::as_mut) else {
            return;
        };
        let client = connection.client;
        let endpoint = connection.endpoint;

        if let Err(error) = connection.flush() {
            if let Some(detail) = connection.refusal() {
                return self.step_now(client, Input::Garbled { endpoint, detail });
            }
            self.forget(client, endpoint);
            let detail = error.to_string();
            self.step_now(client, Input::Lost { endpoint, detail });
        } else if connection.take_progress() {
            let now = self.now();
            self.members[client].machine.on_progress(now, endpoint);
        }
    }
}

fn is_secret_unknown(outcome: &Outcome) -> bool {
    if !matches!(outcome, Outcome::NotDone { .. }) {
        return false;
    }

    // The client's machine has not seen this reply yet, which may come from a node of version 8.
    let mut refusal = outcome.clone();
    synod_proto::wire::version_8::read_outcome(&mut refusal);
    matches!(refusal, Outcome::NotDone { cause: Some(RefusalCause::UnknownSecret), .. })
}

#[expect(clippy::disallowed_methods, reason = "a shell of the client reads the clock for its machines")]
fn clock() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::super::Options;
    use super::super::tests::node::FakeNode;
    use super::*;
    use std::net::TcpListener;
    use std::sync::Mutex;

    /// A name like `localhost` on most systems, whose first address is `::1`, where no node listens.
    #[test]
    fn all_addresses_of_a_name_are_dialled() {
        let node = FakeNode::start(1, Arc::new(Mutex::new(Default::default())));
        let unused = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let addresses = vec![unused.expect("a port"), node.address.parse().expect("an address")];
        let mut pool = Pool::new().expect("a pool");
        pool.add_host("a.test:7001", addresses);
        let options = Options::random().expect("randomness");
        let client = pool.add(ClientMachine::new(vec!["a.test:7001".into()], options));
        pool.submit(pool.now(), client, 1, RequestOp::Status, Duration::from_secs(120));
        let mut completions = Vec::new();
        while completions.is_empty() {
            pool.turn(None, &mut completions).expect("a turn");
        }
        assert!(matches!(completions[0].end, End::Done(_)), "{}", completions[0].end);
    }

    #[test]
    fn a_dial_without_an_answer_goes_on_with_the_next_address() {
        let first = |first| {
            let addresses = ["[::1]:1", "127.0.0.1:1"].map(|address| address.parse().expect("an address"));
            format!("{:?}", Route::new(addresses.to_vec(), first))
        };
        assert!(first(0).contains("[[::1]:1, 127.0.0.1:1]"), "{}", first(0));
        assert!(first(1).contains("[127.0.0.1:1, [::1]:1]"), "{}", first(1));
    }
}
