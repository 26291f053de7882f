//! The real environment of a node: one edge-triggered `mio::Poll` with all sockets, and one queue of deadlines.
//!
//! Each connection has a number that is never used again. The number is its token in the poll, its key in this module,
//! and its id in requests to the machine. So a late event or reply cannot reach a newer connection. Invariants:
//! * `no-readiness-is-lost`: A connection that may have unread bytes is in `ready` or `ready_clients`, or it is paused
//!   and the end of the pause puts it there, or its socket will report new bytes. The same holds for `dirty` and unsent
//!   bytes.
//! * `poll-waits-only-when-idle`: The poll waits only while `ready`, `dirty` and `inputs` are empty.
//! * `timer-matches-link`: `timers` holds the deadline of each connection, or an earlier time (`Link::armed`).
//! * `link-detaches-once`: A connection that ends is removed from the records of its peer once (`Server::detach`).
//! * `waiting-client-is-read-again`: A client that is not read for lack of memory is read again when there is memory.
//!
//! * `accept`: listeners and their limits. `read`: bytes to frames, frames to inputs. `handshake`: carries out the
//!   actions of the connection protocol. `links`: writing, dialling and closing.
//! * `environment`: the [`Environment`](synod_engine::env::Environment) for the turn. `debug_port`: lines of text. `http`:
//!   requests of machines. `redis`: commands of Redis. `redis_ports`: when those ports are open. `observe`: what all of them
//!   show. `tls`: TLS handshakes. `users`: who is at the other end, and what that user may do. `collect`: commands that
//!   nodes carry out for each other. `budget`: the memory limit of all connections together.

mod accept;
mod budget;
mod collect;
mod debug_port;
mod environment;
mod handshake;
mod http;
mod links;
mod observe;
mod read;
mod redis;
mod redis_ports;
#[cfg(test)]
mod tests;
mod tls;
mod users;

use super::address::Address;
use super::certificates::Certificates;
use super::collector::Collector;
use super::connection::Connection;
use super::debug;
use super::event_log::EventLog;
use super::faults::Faults;
use super::first_line::Foreign;
use super::flags::{Config, DebugListen};
use super::http::Hosts;
use super::joiner::Joiner;
use super::limits::{
    BUSY_POLL_TIME, EVENTS_PER_POLL, POLLS_PER_GATHER, POSTPONED_CLIENTS_MIN, READ_CHUNK_BYTES, TURN_CLOSES_MAX,
    TURN_INPUTS_MAX, TURN_READ_BYTES,
};
use super::link::{Link, Overdue, Protocol};
use super::logging::LogLimiter;
use super::metrics::Metrics;
use super::pending_ids::PendingIds;
use super::resolver::Resolver;
use super::signals::{self, Signals};
use super::slab::Slab;
use super::users_file::UsersFile;
use accept::{Listeners, Port};
use budget::Budget;
use bytes::Bytes;
use collect::NodeCommands;
use environment::{Delayed, unix_ms};
use mio::{Events, Poll, Token, Waker};
use redis::RedisPort;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use synod_engine::connections::{Connections, Role};
use synod_engine::env::StorageStatus;
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;
use synod_proto::wire::message::ErrorCode;
use tls::Tls;

const LISTENER: Token = Token(0);
const DEBUG_LISTENER: Token = Token(1);
const SIGNALS: Token = Token(2);
const PARENT: Token = Token(3);
const RESOLVER: Token = Token(4);
const HTTP_LISTENER: Token = Token(5);
const REDIS_LISTENER: Token = Token(6);
const SENTINEL_LISTENER: Token = Token(7);
/// Lower numbers are tokens of other sources than connections.
const FIRST_CONNECTION: u64 = 16;

/// The sockets of one node.
pub struct Server {
    poll: Poll,
    events: Events,
    origin: Instant,
    started_unix_ms: u64,
    /// The time that the clock last showed. It is read when a part of the turn begins, and after the poll; everything
    /// in between happens at this time.
    clock: Time,
    /// When the last poll ended, and the time of all syncs up to then.
    awake_since: Option<(Time, Duration)>,
    config: Config,
    /// Maximum number of open connections of all kinds. The remaining descriptors are for files.
    sockets_max: usize,
    listeners: Listeners,
    signals: Option<Signals>,
    links: Slab<Link>,
    /// Every read from a socket goes here first.
    scratch: Box<[u8]>,
    debug_links: usize,
    /// Connections that speak HTTP, on either port. The lowest number is the oldest.
    http_links: BTreeSet<u64>,
    http_hosts: Hosts,
    redis: RedisPort,
    /// Connections to read in this turn, or in the next one, which then does not wait.
    ready: PendingIds,
    /// Those of them that are no peers, from the poll until they are read. Empty between turns.
    ready_clients: PendingIds,
    /// The client that was read last. The next turn begins with the client of the next higher number.
    served_last: u64,
    /// Connections with unsent output whose socket may accept some.
    dirty: PendingIds,
    /// Reused memory for the numbers taken from `ready` and `dirty`.
    taken: Vec<u64>,
    /// Connections of the debug port that follow the event log.
    followers: BTreeSet<u64>,
    timers: BTreeSet<(Time, u64)>,
    /// The connection protocol: roles, handshakes and dialling.
    connections: Connections,
    /// Addresses of the peers.
    addresses: BTreeMap<NodeId, Address>,
    /// None if all peers have numeric addresses.
    resolver: Option<Resolver>,
    /// Inputs for the machine, until the turn fetches them.
    inputs: Vec<TurnInput>,
    /// Unsent bytes of all connections.
    queued: usize,
    /// The unsent bytes of all connections when a watch last waited for room in this turn.
    watch_waits_at: Option<usize>,
    budget: Budget,
    tls: Tls,
    /// Frames that an injected fault delays.
    delayed: Delayed,
    /// The last ACCEPT, encoded once for all peers.
    encoded: Option<(Frame, Bytes)>,
    faults: Faults,
    /// Questions to other nodes.
    collector: Collector,
    commands: NodeCommands,
    joiner: Joiner,
    /// `None`: everybody may do everything.
    users: Option<UsersFile>,
    /// SIGHUP asks for the users file to be read again.
    must_take_users: bool,
    /// A command of the debug port asked for a snapshot.
    wants_snapshot: bool,
    wants_scrub: bool,
    event_log: EventLog,
    /// As the last turn left it.
    storage: StorageStatus,
    metrics: Metrics,
    log_limiter: LogLimiter,
    /// When the node was first asked to shut down.
    ending_since: Option<Time>,
}

/// Why the sockets could not be set up.
#[derive(Debug)]
pub enum ServerError {
    /// An address cannot be listened on.
    Listen {
        /// The address.
        address: String,
        /// Why.
        source: io::Error,
    },
    /// The debug port would be open to other machines.
    DebugNotLoopback {
        /// The address.
        address: String,
    },
    /// The users file cannot be used, with the reason.
    Users(String),
    /// Standard input, whose end would show that the launcher has exited, cannot be polled.
    Parent(io::Error),
    /// The TLS files cannot be used.
    Certificates(String),
    /// Any other system call failed.
    System(io::Error),
}

impl Server {
    /// Listens; dialling begins with the first turn. At most `sockets_max` connections of all kinds are accepted.
    ///
    /// # Errors
    /// [`ServerError`].
    #[expect(
        clippy::disallowed_methods,
        reason = "the loop reads the clock, so that the machine need not"
    )]
    pub fn new(config: &Config, sockets_max: usize) -> Result<Server, ServerError> {
        let certificates = Certificates::open(config, Time::ZERO).map_err(ServerError::Certificates)?;
        let users = config.users.as_deref().map(|path| UsersFile::open(path, Time::ZERO));
        let users = users.transpose().map_err(ServerError::Users)?;
        let poll = Poll::new().map_err(ServerError::System)?;
        let listeners = Listeners::open(config, poll.registry())?;
        let debug = listeners.address(Port::Debug);
        let is_debug_remote = debug.is_some_and(|address| !address.ip().is_loopback());
        let tls = Tls::new(certificates, is_debug_remote, users.is_some());
        let redis = RedisPort::new(config, listeners.address(Port::Redis));
        let others = config.members.iter().filter(|member| member.node != config.node);
        let addresses: BTreeMap<NodeId, Address> = others
            .map(|member| (member.node, Address::new(&member.address)))
            .collect();
        let peers = addresses.keys().copied();
        let mut connections = Connections::new(peers, config.max_connections, Time::ZERO, fastrand::u64(..));
        connections.demand(tls.security());
        let resolver = if addresses.values().any(Address::is_name) {
            let waker = Waker::new(poll.registry(), RESOLVER);
            Some(waker.and_then(Resolver::start).map_err(ServerError::System)?)
        } else {
            None
        };
        Ok(Server {
            poll,
            events: Events::with_capacity(EVENTS_PER_POLL),
            origin: Instant::now(),
            started_unix_ms: unix_ms(),
            clock: Time::ZERO,
            awake_since: None,
            config: config.clone(),
            sockets_max,
            listeners,
            signals: None,
            links: Slab::starting_at(FIRST_CONNECTION),
            scratch: vec![0; READ_CHUNK_BYTES].into(),
            debug_links: 0,
            http_links: BTreeSet::new(),
            http_hosts: config.known_hosts(),
            redis,
            ready: PendingIds::default(),
            ready_clients: PendingIds::default(),
            served_last: 0,
            dirty: PendingIds::default(),
            taken: Vec::new(),
            followers: BTreeSet::new(),
            timers: BTreeSet::new(),
            connections,
            addresses,
            resolver,
            inputs: Vec::new(),
            queued: 0,
            watch_waits_at: None,
            budget: Budget::new(config.buffer_bytes),
            tls,
            delayed: Delayed::default(),
            encoded: None,
            faults: Faults::new(config.node, config.acceptor_failures),
            collector: Collector::default(),
            commands: NodeCommands::default(),
            joiner: Joiner::default(),
            users,
            must_take_users: false,
            wants_snapshot: false,
            wants_scrub: false,
            event_log: EventLog::default(),
            storage: StorageStatus::default(),
            metrics: Metrics::default(),
            log_limiter: LogLimiter::default(),
            ending_since: None,
        })
    }

    /// Receives the signals of this process, and watches the launcher if the flags ask for it. Tests do not call this.
    ///
    /// # Errors
    /// [`ServerError`].
    pub fn take_signals(&mut self, mut signals: Signals) -> Result<(), ServerError> {
        let registry = self.poll.registry();
        signals.register(registry, SIGNALS).map_err(ServerError::System)?;
        self.signals = Some(signals);
        if self.config.exit_with_parent {
            signals::watch_parent(registry, PARENT).map_err(ServerError::Parent)?;
        }
        Ok(())
    }

    /// The address of the port for peers and clients.
    ///
    /// # Errors
    /// The error of the system call.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.listeners
            .address(Port::Binary)
            .ok_or(ErrorKind::NotConnected.into())
    }

    /// The address of the debug port, if it is on.
    pub fn debug_address(&self) -> Option<SocketAddr> {
        self.listeners.address(Port::Debug)
    }

    /// The address of the port that serves only HTTP, if there is one.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.listeners.address(Port::Http)
    }

    /// The address of the port for clients of Redis, if there is one.
    pub fn redis_address(&self) -> Option<SocketAddr> {
        self.listeners.address(Port::Redis)
    }

    /// The counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// When the shutdown began; `None`: the node is not shutting down.
    pub fn ending_since(&self) -> Option<Time> {
        self.ending_since
    }

    /// Begins a clean shutdown, as SIGTERM does.
    pub fn end(&mut self, why: &str) {
        if self.ending_since.is_none() {
            log::info!("ending: {why}");
            self.connections.refuse_clients();
            self.ending_since = Some(self.read_clock());
            self.inputs.push(Input::Shutdown.into());
        }
    }

    /// Whether all output was written.
    pub fn is_flushed(&self) -> bool {
        self.queued == 0
    }

    fn read_clock(&mut self) -> Time {
        self.clock = self.time();
        self.clock
    }

    fn time(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Measures how long the loop was busy since the last poll. A sync waits for the disk.
    fn measure_turn(&mut self) {
        if let Some((since, synced)) = self.awake_since {
            let waited = self.metrics.syncs.sum() - synced;
            let took = self.time().since(since).saturating_sub(waited);
            self.metrics.turn_times.record(took);
        }
    }

    /// Collects the inputs of a new turn: from sockets, deadlines, dials and faults.
    fn gather_inputs(&mut self, machine: &Machine, wait: Option<Duration>) -> io::Result<()> {
        self.metrics.turns += 1;
        self.tls.begin_turn();
        self.commands.begin_turn();
        self.pause();
        self.take_users(machine, self.clock);
        self.poll_and_read_peers(machine, wait)?;
        if !self.should_answer_first(machine) {
            self.read_clients(machine);
        }
        self.watch_waits_at = None;
        let now = self.clock;
        // After a signal to end, this may be the last turn.
        self.keep_redis_ports(machine, now);
        self.on_timers(machine, now);
        self.continue_commands(machine, now);
        self.keep_certificates(now);
        self.dial_all(now);
        self.release_delayed(now);
        let mut faults = Vec::new();
        self.faults.end_due(now, &mut faults);
        self.inputs.extend(faults.into_iter().map(TurnInput::from));
        if std::mem::take(&mut self.wants_snapshot) {
            self.inputs.push(TurnInput::TakeSnapshot);
        }
        if std::mem::take(&mut self.wants_scrub) {
            self.inputs.push(TurnInput::Scrub);
        }
        Ok(())
    }

    /// Waits for the sockets, and reads the peers that are ready. All other connections move to `ready_clients`.
    fn poll_and_read_peers(&mut self, machine: &Machine, wait: Option<Duration>) -> io::Result<()> {
        self.measure_turn();
        self.poll_all(wait, machine.awaits_few_reads_only())?;
        let now = self.clock;
        self.awake_since = Some((now, self.metrics.syncs.sum()));
        self.accept_all(machine, now);
        self.resume_stalled();
        let mut ready = std::mem::take(&mut self.taken);
        self.ready.take(&mut ready);
        for number in &ready {
            let link = self.links.get(*number);
            match link.is_some_and(|link| link.peer().is_some() || link.is_new_from_member()) {
                true => self.serve(*number, machine, now),
                false => self.ready_clients.note(*number),
            }
        }
        self.taken = ready;
        Ok(())
    }

    /// Whether the turn should answer clients before it reads others: peers may have sent the votes on their writes.
    /// Not if a timer is due, which must see all input (`deadlines-after-inputs`).
    fn should_answer_first(&self, machine: &Machine) -> bool {
        self.ready_clients.len() >= POSTPONED_CLIENTS_MIN
            && !self.inputs.is_empty()
            && machine.has_proposed_writes()
            && !self.has_due_timer(self.clock)
    }

    /// Reads the clients that are ready, until the turn has enough input. The remaining clients come first in the next
    /// turn, which does not wait. So a thousand busy clients delay neither heartbeats nor each other for long.
    fn read_clients(&mut self, machine: &Machine) {
        let now = self.clock;
        let mut others = std::mem::take(&mut self.taken);
        self.ready_clients.take(&mut others);
        let (bytes_before, links_before) = (self.metrics.bytes_in, self.links.len());
        let first = others.partition_point(|number| *number <= self.served_last);
        for number in others[first..].iter().chain(&others[..first]).copied() {
            let closed = links_before.saturating_sub(self.links.len());
            let has_enough = self.metrics.bytes_in - bytes_before >= TURN_READ_BYTES || closed >= TURN_CLOSES_MAX;
            if has_enough || self.inputs.len() >= TURN_INPUTS_MAX {
                self.ready.note(number);
            } else {
                self.served_last = number;
                self.serve(number, machine, now);
            }
        }
        self.taken = others;
    }

    /// Carries out the injected fault `pause`: the whole loop sleeps.
    fn pause(&mut self) {
        if let Some(span) = self.faults.take_pause() {
            std::thread::sleep(span);
            self.read_clock();
        }
    }

    /// Polls until a batch of events is not full, so that the turn knows all input that arrived before it
    /// (`deadlines-after-inputs`).
    fn poll_all(&mut self, wait: Option<Duration>, stays_awake: bool) -> io::Result<()> {
        let mut wait = self.wait(wait);
        for _ in 0..POLLS_PER_GATHER {
            let polled = self.next_events(wait, stays_awake);
            let now = self.read_clock();
            match polled {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
                Err(error) => return Err(error),
            }
            let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
            events.iter().for_each(|event| self.note(&Ready::of(event), now));
            let is_full = events.iter().count() == EVENTS_PER_POLL;
            self.events = events; // with its memory
            if !is_full {
                break;
            }
            wait = Some(Duration::ZERO);
        }
        Ok(())
    }

    /// One batch of events, or none after `wait`. `stays_awake`: the expected event is so near that sleeping would cost
    /// more than polling again.
    fn next_events(&mut self, wait: Option<Duration>, stays_awake: bool) -> io::Result<()> {
        if !stays_awake {
            return self.poll.poll(&mut self.events, wait);
        }
        let (began, mut awake) = (self.read_clock(), Duration::ZERO);
        let awake_for = wait.map_or(BUSY_POLL_TIME, |wait| wait.min(BUSY_POLL_TIME));
        // The bound is a time, not a number of polls: another thread may keep this core for milliseconds.
        while awake < awake_for {
            self.poll.poll(&mut self.events, Some(Duration::ZERO))?;
            if !self.events.is_empty() {
                return Ok(());
            }
            std::thread::yield_now();
            awake = self.read_clock().since(began);
        }
        self.poll
            .poll(&mut self.events, wait.map(|wait| wait.saturating_sub(awake)))
    }

    /// How long the poll may wait (`poll-waits-only-when-idle`): until the machine's `wait` ends, or a deadline of the
    /// server.
    fn wait(&self, wait: Option<Duration>) -> Option<Duration> {
        let now = self.clock;
        let busy = !self.ready.is_empty() || !self.dirty.is_empty() || !self.inputs.is_empty();
        let busy =
            busy || self.tls.is_busy() || self.must_take_users || self.collector.is_ready() || self.joiner.is_busy();
        // Output that left after a watch was refused room may have made that room, and no event reports it.
        let busy = busy || self.watch_waits_at.is_some_and(|unsent| self.outgoing() < unsent);
        if busy || self.can_resume_stalled() || self.listeners.is_ready(now) {
            return Some(Duration::ZERO);
        }
        let own = [
            self.timers.first().map(|(at, _)| *at),
            self.connections.dials_at(),
            self.listeners.resumes_at(),
            self.delayed.next(),
            self.faults.deadline(),
            self.tls.due_at(),
            self.collector.deadline(),
            self.commands.deadline(),
            self.users.as_ref().map(UsersFile::due_at),
        ];
        let own = own.into_iter().flatten().min().map(|at| at.since(now));
        [wait, own].into_iter().flatten().min()
    }

    fn note(&mut self, event: &Ready, now: Time) {
        match event.token {
            LISTENER => self.listeners.note_ready(Port::Binary),
            DEBUG_LISTENER => self.listeners.note_ready(Port::Debug),
            HTTP_LISTENER => self.listeners.note_ready(Port::Http),
            REDIS_LISTENER => self.listeners.note_ready(Port::Redis),
            SENTINEL_LISTENER => self.listeners.note_ready(Port::Sentinel),
            SIGNALS => {
                if let Some(asked) = self.signals.as_mut().map(Signals::take) {
                    self.tls.must_reload |= asked.reload;
                    self.must_take_users |= asked.reload;
                    if asked.end {
                        self.end("SIGTERM, SIGINT or SIGHUP");
                    }
                }
            }
            PARENT if event.closed => self.end("the launcher is gone"),
            PARENT => {}
            RESOLVER => self.take_resolved(now),
            Token(number) => {
                let number = number as u64;
                // The connection may be closed already. Its number is not used again.
                let Some(link) = self.links.get_mut(number) else {
                    return;
                };
                link.connection.note_ready(event.readable, event.writable, event.closed);
                if event.readable {
                    link.unread.note(now);
                }
                self.ready.note(number);
                if link.connection.may_write() {
                    self.dirty.note(number);
                }
            }
        }
    }

    /// Adds a connection that was registered in the poll under the next number.
    fn add(&mut self, connection: Connection, protocol: Protocol) {
        let number = self.links.insert(Link::new(connection, protocol));
        self.arm(number);
    }

    /// Puts the deadline of a connection into the timer queue (`timer-matches-link`). An earlier time stays there until
    /// it is due: most deadlines end or move with the next reply, and each would cost two changes of the queue.
    fn arm(&mut self, number: u64) {
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let is_earlier = |deadline: &Time| link.armed.is_none_or(|armed| *deadline < armed);
        let Some(deadline) = link.deadline().filter(is_earlier) else {
            return;
        };
        if let Some(old) = link.armed.replace(deadline) {
            self.timers.remove(&(old, number));
        }
        self.timers.insert((deadline, number));
    }

    fn has_due_timer(&self, now: Time) -> bool {
        self.timers.first().is_some_and(|(at, _)| *at <= now)
    }

    fn on_timers(&mut self, machine: &Machine, now: Time) {
        let mut due = Vec::new();
        while self.has_due_timer(now)
            && let Some((_, number)) = self.timers.pop_first()
        {
            if let Some(link) = self.links.get_mut(number) {
                link.armed = None;
                due.push(number);
            }
        }
        for number in due {
            let overdue = self.links.get(number).and_then(|link| link.overdue(now));
            if let Some(overdue) = overdue {
                self.on_overdue(number, overdue, machine, now);
            }
            self.arm(number);
        }
    }

    fn on_overdue(&mut self, number: u64, overdue: Overdue, machine: &Machine, now: Time) {
        match overdue {
            Overdue::Protocol if self.tls.is_waiting(number) => self.wait_longer(number, now),
            Overdue::Protocol if self.has_begun_foreign(number) => self.refuse_foreign(number, Foreign::Other, now),
            Overdue::Protocol => self.on_protocol_deadline(number, machine, now),
            Overdue::Frame => self.refuse_link(number, ErrorCode::TooSlow, "a frame not finished in time", None, now),
            Overdue::Output => self.on_slow_reader(number, now),
            Overdue::User => self.on_user_due(number, now),
            Overdue::Session => self.on_session_due(number, machine, now),
            Overdue::Http => self.on_http_due(number, machine, now),
            Overdue::Linger => self.close(number, "", now),
        }
    }

    fn has_begun_foreign(&self, number: u64) -> bool {
        let link = self.links.get(number);
        link.is_some_and(|link| link.role() == Some(Role::Fresh) && read::is_no_frame(&link.connection.input))
    }

    /// The other side accepts no output. If it continues to read, it finds the reason at the end.
    fn on_slow_reader(&mut self, number: u64, now: Time) {
        let detail = "took nothing of what waits for it";
        self.refuse_link(number, ErrorCode::SlowReader, detail, None, now);
    }

    /// Counts and logs an error of a connection. The log has a limit for each kind of error. `peer`: the node that the
    /// other side claims to be, if the handshake is not complete.
    fn count_error(&mut self, number: u64, peer: Option<NodeId>, code: ErrorCode, detail: &str, now: Time) {
        self.metrics.error(code);
        let Some(link) = self.links.get(number) else { return };
        let (remote, peer) = (link.connection.remote(), link.peer().or(peer));
        let who = match peer {
            // A peer dials again and again.
            Some(peer) if !self.log_limiter.allow_repeat(code.name(), peer, now) => return,
            Some(peer) => format!("{peer} at {remote}"),
            None => remote.to_string(),
        };
        self.log_limited(code.name(), now, &format!("{who}: {code}: {detail}"));
    }

    fn log_limited(&mut self, kind: &'static str, now: Time, line: &str) {
        match self.log_limiter.allow(kind, now) {
            None => self.metrics.log_lines_held += 1,
            Some(0) => log::warn!("{line}"),
            Some(held) => log::warn!("{line} (and {held} more of this kind since the last line)"),
        }
    }
}

/// An event of the poll.
struct Ready {
    token: Token,
    readable: bool,
    writable: bool,
    closed: bool,
}

impl Ready {
    fn of(event: &mio::event::Event) -> Ready {
        Ready {
            token: event.token(),
            // A socket that failed or was closed is read once more: the read returns the reason.
            readable: event.is_readable() || event.is_read_closed() || event.is_error(),
            writable: event.is_writable() || event.is_write_closed() || event.is_error(),
            closed: event.is_read_closed() || event.is_error(),
        }
    }
}

impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ServerError::Listen { address, source } => write!(f, "cannot listen on {address}: {source}"),
            ServerError::DebugNotLoopback { address } => write!(
                f,
                "--debug-listen {address} is not loopback: whoever reaches it can read and write everything; say \
                 --debug-allow-remote if you mean it"
            ),
            ServerError::Certificates(why) => f.write_str(why),
            ServerError::Users(reason) => f.write_str(reason),
            ServerError::Parent(source) => {
                write!(f, "--exit-with-parent needs a pipe as standard input: {source}")
            }
            ServerError::System(source) => write!(f, "cannot set up the event loop: {source}"),
        }
    }
}

impl std::error::Error for ServerError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ServerError::Listen { source, .. } | ServerError::Parent(source) | ServerError::System(source) => {
                Some(source)
            }
            ServerError::DebugNotLoopback { .. } | ServerError::Certificates(_) | ServerError::Users(_) => None,
        }
    }
}
