//! The real environment of a node: one edge-triggered `mio::Poll` with all sockets, and one queue of deadlines.
//!
//! Each connection has a number that is never used again. The number is its token in the poll, its key in this module,
//! and its id in requests to the machine. So a late event or reply cannot reach a newer connection. Invariants:
//! * `no-readiness-is-lost`: A connection that may have unread bytes is in `ready` or `ready_clients`, or it is paused
//!   and the end of the pause puts it there, or its socket will report new bytes. The same holds for `dirty` and unsent
//!   bytes.
//! * `poll-waits-only-when-idle`: The poll waits only while `ready`, `dirty` and `inputs` are empty.
//! * `link-detaches-once`: A connection that ends is removed from the records of its peer once (`Server::detach`).
//!
//! The server speaks only to peers. It reads and writes the sockets of clients for the [`Gateway`], which has their bytes.
//!
//! * `accept`: listeners. `read`: bytes to frames, frames to inputs. `handshake`: carries out the actions of the
//!   connection protocol. `links`: dialling and closing. `probes`: dialling the addresses of `--join`. `tls`: TLS
//!   handshakes. `clients`: whose input a turn reads.
//! * `environment`: the [`Environment`](synod_engine::env::Environment) for the turn. `host`: the same for the gateway.
//!
//! Sockets are non-blocking. The loop itself waits only in these calls:
//!
//! | call | bound |
//! |---|---|
//! | syncing the log of a fast disk, writing files, other syncs | none. The other nodes replace a blocked leader |
//! | reading files for peers, backups and scrubbing | a byte budget per turn |
//! | resolving `--listen`, and waiting for entropy | at startup only |
//! | flushing log messages and replies at shutdown | 300 ms and 200 ms |
//! | reading `/proc` and `/sys`, which a container may serve through FUSE | none. Memory limits are read every 2 s |
//!
//! A second signal kills a process whose loop is blocked.
//!
//! The loop busy-polls for up to 200 µs when at most four reads are waiting for peers. Sleeping and waking would take
//! longer than the rest of such a read. Polling for votes or for many reads lowers the rate.

mod accept;
mod clients;
mod environment;
mod handshake;
mod host;
mod links;
mod probes;
mod read;
#[cfg(test)]
mod tests;
mod tls;

use super::address::Address;
use super::certificates::Certificates;
use super::election_log::ElectionLog;
use super::limits::{
    BUSY_POLL_TIME, DRAIN_CHECK_EVERY, EVENTS_PER_POLL, LAST_COMMANDS_TIMEOUT, POSTPONED_CLIENTS_MIN, READ_CHUNK_BYTES,
};
use super::link::{Link, Overdue};
use super::memory_meter::MemoryMeter;
use super::peer_addresses::PeerAddresses;
use super::pending_ids::PendingIds;
use super::resolver::Resolver;
use super::signals::{self, Signals};
use super::slab::Slab;
use super::syncer::Syncer;
use super::users_file::UsersFile;
use accept::Listeners;
use bytes::Bytes;
use clients::Rounds;
use environment::{Delayed, unix_us};
use mio::{Events, Poll, Token, Waker};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use synod_engine::connections::{ANYONE, Connections};
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine};
use synod_gateway::config::Config;
use synod_gateway::timers::Timers;
use synod_gateway::{Action, Gateway, NotLoopback, Port};
use synod_paxos::NodeId;
use synod_paxos::time::{Time, earliest};
use synod_proto::wire::Frame;
use synod_proto::wire::message::ErrorCode;
use synod_redis_front::{Clocks, RedisFront};
use tls::Tls;

const SIGNALS: Token = Token(0);
const PARENT: Token = Token(1);
/// The resolver or the syncer has a result. A poll can have only one waker.
const HELPERS: Token = Token(2);
/// The listeners have the tokens from here on, in their order.
const FIRST_LISTENER: usize = 3;
/// Lower numbers are tokens of other sources than connections. Each of the six ports may have two listeners.
const FIRST_CONNECTION: u64 = 16;

/// The sockets of one node.
pub struct Server {
    poll: Poll,
    events: Events,
    origin: Instant,
    /// Reads the time since `origin`. Tests replace it.
    elapsed: fn(&Instant) -> Duration,
    /// The time that the clock last showed. It is read when a part of the turn begins, and after the poll; everything
    /// in between happens at this time.
    clock: Time,
    /// The start of the turn's busy time: the end of the last poll, moved forward by the time spent in syncs since.
    awake_since: Option<Time>,
    syncer: Syncer,
    /// `None`: the system does not report the memory of a process.
    memory: Option<MemoryMeter>,
    config: Config,
    /// Maximum number of open connections of all kinds. The remaining descriptors are for files.
    sockets_max: usize,
    listeners: Listeners,
    signals: Option<Signals>,
    links: Slab<Link>,
    /// Every read from a socket goes here first.
    scratch: Box<[u8]>,
    /// The sessions of clients, with the memory budget and the metrics of the whole node.
    pub(super) gateway: Gateway,
    /// Reused memory for the actions of the gateway.
    actions: Vec<Action>,
    /// Connections to read in this turn, or in the next one, which then does not wait.
    ready: PendingIds,
    /// The readable connections that are not peers, from the poll until they are read. Empty between turns.
    ready_clients: PendingIds,
    rounds: Rounds,
    /// Connections with unsent output whose socket may accept some.
    dirty: PendingIds,
    /// Reused memory for the numbers taken from `ready` and `dirty`.
    taken: Vec<u64>,
    /// The deadlines of links, without those that the gateway keeps.
    timers: Timers,
    /// The connection protocol: roles, handshakes and dialling.
    connections: Connections,
    /// Addresses of the peers.
    addresses: BTreeMap<NodeId, PeerAddresses>,
    /// The addresses of `--join`.
    pub(super) join: Vec<Address>,
    /// Until when the next survey waits for their look-ups.
    look_ups_until: Option<Time>,
    resolver: Resolver,
    /// Inputs from peers, until the turn fetches them.
    inputs: Vec<TurnInput>,
    tls: Tls,
    /// Frames that an injected fault delays.
    delayed: Delayed,
    election_log: ElectionLog,
    /// The last ACCEPT, encoded once for all peers.
    encoded: Option<(Frame, [Bytes; 2])>,
    /// The members that do not vote.
    learners: Vec<NodeId>,
    /// `None`: the node has no users file.
    users: Option<UsersFile>,
    /// Whether the data directory still demands a users file at the next start.
    needs_users_file: bool,
    /// SIGHUP asks for the users file to be read again.
    must_take_users: bool,
    /// When the shutdown began.
    ending_since: Option<Time>,
    /// Until when, at most, the shutdown waits for Redis clients.
    drains_until: Option<Time>,
}

/// Why the sockets could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// Why.
        source: io::Error,
    },
    /// A port would be open to other machines, and must not be.
    #[error("{0}")]
    NotLoopback(NotLoopback),
    /// The users file cannot be used, with the reason.
    #[error("{0}")]
    Users(String),
    /// Standard input, whose end would show that the launcher has exited, cannot be polled.
    #[error("--exit-with-parent needs a pipe as standard input: {0}")]
    Parent(#[source] io::Error),
    /// The TLS files cannot be used.
    #[error("{0}")]
    Certificates(String),
    /// Any other system call failed.
    #[error("cannot set up the event loop: {0}")]
    System(#[source] io::Error),
}

impl Server {
    /// Listens; dialling begins with the first turn. At most `sockets_max` connections of all kinds are accepted.
    /// `seed` is random and secret.
    #[expect(clippy::disallowed_methods, reason = "the loop reads the clock, so that the machine need not")]
    pub fn open(config: &Config, sockets_max: usize, seed: [u8; 32]) -> Result<Server, ServerError> {
        let certificates = Certificates::open(config, Time::ZERO).map_err(ServerError::Certificates)?;
        let users = config.users.as_deref().map(|path| UsersFile::open(path, Time::ZERO));
        let (users_file, users) = users.transpose().map_err(ServerError::Users)?.unzip();

        let poll = Poll::new().map_err(ServerError::System)?;
        let waker = Arc::new(Waker::new(poll.registry(), HELPERS).map_err(ServerError::System)?);
        let syncer = Syncer::start(waker.clone()).map_err(ServerError::System)?;
        let listeners = Listeners::open(config, poll.registry())?;

        let new_front = |shared: &mut _| RedisFront::new(shared, Some(host::process_figures));
        let mut gateway = Gateway::new(config.clone(), users, seed, unix_us(), new_front);
        for (port, address) in listeners.addresses() {
            gateway.listening(port, address);
        }
        // Clients can connect from now on. So the time in which the node reads its data counts as a stall.
        gateway.on_polled(Time::ZERO, Time::ZERO, |_| false);

        let mut connections = Connections::new([], config.max_connections, Time::ZERO, fastrand::u64(..));
        connections.demand(config.security());
        Ok(Server {
            poll,
            events: Events::with_capacity(EVENTS_PER_POLL),
            origin: Instant::now(),
            elapsed: Instant::elapsed,
            clock: Time::ZERO,
            awake_since: None,
            syncer,
            memory: MemoryMeter::open(),
            config: config.clone(),
            sockets_max,
            listeners,
            signals: None,
            links: Slab::starting_at(FIRST_CONNECTION),
            scratch: vec![0; READ_CHUNK_BYTES].into(),
            gateway,
            actions: Vec::new(),
            ready: PendingIds::default(),
            ready_clients: PendingIds::default(),
            rounds: Rounds::default(),
            dirty: PendingIds::default(),
            taken: Vec::new(),
            timers: Timers::default(),
            connections,
            addresses: BTreeMap::new(),
            join: config.join.iter().map(|text| Address::new(text)).collect(),
            look_ups_until: None,
            resolver: Resolver::new(waker),
            inputs: Vec::new(),
            tls: Tls::new(certificates, config.security()),
            delayed: Delayed::default(),
            election_log: ElectionLog::default(),
            encoded: None,
            learners: Vec::new(),
            users: users_file,
            needs_users_file: config.users.is_some(),
            must_take_users: false,
            ending_since: None,
            drains_until: None,
        })
    }

    /// Receives the signals of this process, and watches the launcher if the flags ask for it. Tests do not call this.
    pub fn take_signals(&mut self, mut signals: Signals) -> Result<(), ServerError> {
        let registry = self.poll.registry();
        signals.register(registry, SIGNALS).map_err(ServerError::System)?;
        self.signals = Some(signals);
        if self.config.exit_with_parent {
            signals::watch_parent(registry, PARENT).map_err(ServerError::Parent)?;
        }
        Ok(())
    }

    /// Where each port listens.
    pub(crate) fn listening(&self) -> impl Iterator<Item = (Port, SocketAddr)> {
        self.listeners.addresses()
    }

    /// Where a port listens; of two addresses, the IPv4 one. `None`: it is off.
    pub fn address(&self, port: Port) -> Option<SocketAddr> {
        self.listeners.addresses().find_map(|(open, address)| (open == port).then_some(address))
    }

    /// When the shutdown began; `None`: the node is not shutting down.
    pub(crate) fn ending_since(&self) -> Option<Time> {
        self.ending_since
    }

    /// Whether a clean shutdown has begun, or a signal for one has arrived since the last poll.
    pub(crate) fn is_asked_to_end(&mut self) -> bool {
        let is_signalled = self.signals.as_mut().is_some_and(|signals| signals.take().end);
        is_signalled || self.ending_since.is_some() || self.drains_until.is_some()
    }

    /// Begins a clean shutdown, as SIGTERM does. A node with Redis clients first resigns, and drains them.
    pub fn end(&mut self, why: &str) {
        if self.ending_since.is_some() || self.drains_until.is_some() {
            return;
        }

        log::info!("ending: {why}");
        let now = self.read_clock();
        let until = self.gateway.front::<RedisFront>().drain(now);
        if let Some(until) = until {
            log::info!("handing out no more jobs, and serving their workers for {:?}", until.since(now));
        }
        if self.config.redis_listen.is_some() {
            self.inputs.push(Input::Resign.into());
        }

        let serves_until = until.unwrap_or(now).max(now + synod_engine::limits::RESIGNATION_TIMEOUT);
        self.drains_until = Some(serves_until + LAST_COMMANDS_TIMEOUT);
        self.shut_down_if_drained(now);
    }

    /// A Redis client cannot settle a write at another node, so its command must end while the machine still serves.
    fn shut_down_if_drained(&mut self, now: Time) {
        let Some(until) = self.drains_until else { return };
        let has_drained = self.gateway.front::<RedisFront>().has_drained() && !self.gateway.owes_replies(Port::Redis);
        if !has_drained && now < until {
            return;
        }

        self.drains_until = None;
        self.connections.refuse_clients();
        self.gateway.end();
        self.ending_since = Some(now);
        self.inputs.push(Input::Shutdown.into());
    }

    /// The executor for the machine, with this computer's clocks.
    pub(crate) fn executor(&mut self) -> Box<dyn synod_engine::program::Executor> {
        self.gateway.front::<RedisFront>().executor(Some(Clocks {
            wall: synod_platform::boottime,
            coarse: synod_platform::coarse_time,
            cpu: synod_platform::process::cpu_time,
        }))
    }

    /// Whether all output was written.
    pub fn is_flushed(&mut self) -> bool {
        self.gateway.budget().held().output == 0
    }

    fn read_clock(&mut self) -> Time {
        self.clock = self.time();
        self.clock
    }

    fn time(&self) -> Time {
        Time(u64::try_from((self.elapsed)(&self.origin).as_nanos()).unwrap_or(u64::MAX))
    }

    /// Records how long the loop was busy since the last poll, not counting the time that it waited for syncs.
    fn measure_turn(&mut self, ended: Time) {
        if let Some(since) = self.awake_since {
            self.gateway.monitor().metrics.turn_times.record(ended.since(since));
        }
    }

    /// Collects the inputs of a new turn: from sockets, deadlines, dials and faults.
    fn gather_inputs(&mut self, machine: &Machine, wait: Option<Duration>) -> io::Result<()> {
        self.gateway.monitor().metrics.turns += 1;
        self.tls.begin_turn();
        self.rounds.begin_turn();
        self.pause();
        self.reload_users();
        self.follow_peers(machine);

        let wait = if self.gateway.has_news(machine) { Some(Duration::ZERO) } else { wait };
        self.poll_and_read_peers(machine, wait)?;
        if !self.should_answer_first(machine) {
            self.read_clients(machine);
        }

        let now = self.clock;
        self.shut_down_if_drained(now);
        self.on_timers(machine, now);
        self.with_node(machine, |gateway, node| gateway.on_turn(node, now));
        self.keep_certificates(now);
        self.dial_all(now);
        self.survey(machine, now);
        self.release_delayed(now);
        if let Some(summary) = self.election_log.summary(now) {
            log::info!("{summary}");
        }
        self.carry_out_actions();
        Ok(())
    }

    /// Whether the node admits only the users of its file or of the cluster.
    pub(crate) fn has_users(&self) -> bool {
        self.gateway.has_users()
    }

    /// Passes a changed users file to the gateway.
    fn reload_users(&mut self) {
        let at_once = std::mem::take(&mut self.must_take_users);
        if let Some(loaded) = self.users.as_mut().and_then(|file| file.take_again(self.clock, at_once)) {
            self.gateway.set_users_file(loaded, self.clock);
        }
    }

    /// Waits for the sockets, and reads the peers that are ready. All other connections move to `ready_clients`.
    fn poll_and_read_peers(&mut self, machine: &Machine, wait: Option<Duration>) -> io::Result<()> {
        let ended = self.time();
        self.measure_turn(ended);
        let began = self.poll_all(ended, wait, machine.clients().await_few_reads_only())?;
        let now = self.clock;
        self.awake_since = Some(now);

        self.gateway.after_poll(now, unix_us());
        self.accept_all(machine, now);
        self.gateway.on_polled(began, now, |port| self.listeners.has_backlog(port));
        self.carry_out_actions();

        let mut ready = std::mem::take(&mut self.taken);
        self.ready.take(&mut ready);
        for number in &ready {
            let link = self.links.get(*number);
            if link.is_some_and(|link| link.peer().is_some() || link.is_new_from_member()) {
                self.serve(*number, machine, now);
            } else {
                self.ready_clients.note(*number);
            }
        }
        self.taken = ready;
        Ok(())
    }

    /// Whether the turn should answer clients before it reads others: peers may have sent the votes on their writes.
    /// It must not if a timer is due, because a timer must see all input (`deadlines-after-inputs`).
    fn should_answer_first(&self, machine: &Machine) -> bool {
        self.ready_clients.len() >= POSTPONED_CLIENTS_MIN
            && !self.inputs.is_empty()
            && machine.clients().has_proposed_writes()
            && [self.timers.next(), self.gateway.deadline()].into_iter().flatten().all(|at| at > self.clock)
    }

    /// Carries out the injected fault `pause`: the whole loop sleeps.
    fn pause(&mut self) {
        if let Some(span) = self.gateway.faults().take_pause() {
            std::thread::sleep(span);
            self.read_clock();
        }
    }

    /// Polls until a batch of events is not full, so that the turn knows all input that arrived before it
    /// (`deadlines-after-inputs`). Returns the time before which all input is known.
    fn poll_all(&mut self, mut began: Time, wait: Option<Duration>, stays_awake: bool) -> io::Result<Time> {
        let mut wait = self.wait(wait);

        // Sockets are reported in the order in which they became ready, so this many polls report every old event. On
        // macOS, a socket can have two. The bound keeps a flood of new events from delaying the turn's sync.
        let polls_max = 2 * self.links.len() / EVENTS_PER_POLL + 2;
        for _ in 0..polls_max {
            // A process that was stopped wakes with this error. Its deadlines are due, but their answers may have arrived.
            while let Err(error) = self.next_events(wait, stays_awake) {
                if error.kind() != ErrorKind::Interrupted {
                    return Err(error);
                }
                began = self.time();
                wait = Some(Duration::ZERO);
            }

            let now = self.read_clock();
            let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
            for event in &events {
                self.note(&Ready::of(event), now);
            }
            let is_full = events.iter().count() == EVENTS_PER_POLL;
            self.events = events; // put it back, so that its allocation is reused
            if !is_full {
                break;
            }
            wait = Some(Duration::ZERO);
        }
        Ok(began)
    }

    /// One batch of events, or none after `wait`. `stays_awake`: the expected event is so near that sleeping would cost
    /// more than polling again.
    fn next_events(&mut self, wait: Option<Duration>, stays_awake: bool) -> io::Result<()> {
        if !stays_awake {
            return self.poll.poll(&mut self.events, wait);
        }

        let began = self.read_clock();
        let mut awake = Duration::ZERO;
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
        self.poll.poll(&mut self.events, wait.map(|wait| wait.saturating_sub(awake)))
    }

    /// How long the poll may wait (`poll-waits-only-when-idle`): until the machine's `wait` ends, or a deadline of the
    /// server.
    fn wait(&self, wait: Option<Duration>) -> Option<Duration> {
        let now = self.clock;
        let has_io = !self.ready.is_empty() || !self.dirty.is_empty() || !self.inputs.is_empty();
        let is_busy = has_io || self.tls.is_busy() || self.must_take_users || self.gateway.is_busy();
        if is_busy || self.listeners.is_ready(now) {
            return Some(Duration::ZERO);
        }

        let deadlines = [
            self.timers.next(),
            self.gateway.deadline(),
            self.drains_until.is_some().then(|| now + DRAIN_CHECK_EVERY),
            self.connections.dials_at(),
            self.listeners.resumes_at(),
            self.delayed.next(),
            self.election_log.due_at(),
            self.tls.due_at(),
            self.users.as_ref().map(UsersFile::due_at),
        ];
        let own_wait = earliest(deadlines).map(|at| at.since(now));
        [wait, own_wait].into_iter().flatten().min()
    }

    /// Handles one event of the poll. A socket is only marked as ready here, and is read or written later in the turn.
    fn note(&mut self, event: &Ready, now: Time) {
        match event.token {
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
            HELPERS => self.take_resolved(now),
            Token(token) if token < FIRST_CONNECTION as usize => self.listeners.note_ready(token - FIRST_LISTENER),
            Token(number) => {
                let number = number as u64;
                // The connection may be closed already. Its number is not used again.
                let Some(link) = self.links.get_mut(number) else {
                    return;
                };

                if event.writable && link.connection.awaits_write() {
                    self.dirty.note(number);
                }
                link.connection.note_ready(event.readable, event.writable, event.closed);
                if event.readable && link.peer_side.is_none() {
                    self.gateway.on_readable(number, now);
                    if event.closed {
                        self.gateway.on_hang_up(number);
                    }
                }
                self.ready.note(number);
            }
        }
    }

    /// Puts the first deadline of a link into the timer queue.
    fn arm(&mut self, number: u64) {
        if let Some(link) = self.links.get_mut(number) {
            let deadline = link.deadlines().map(|(at, _)| at).min();
            self.timers.arm(number, &mut link.timer, deadline);
        }
    }

    /// Handles the links whose deadline has passed, and sets their next timers.
    fn on_timers(&mut self, machine: &Machine, now: Time) {
        for number in self.timers.due(now) {
            let Some(link) = self.links.get_mut(number) else {
                continue;
            };
            self.timers.disarm(number, &mut link.timer);
            if let Some((_, overdue)) = link.deadlines().find(|(at, _)| *at <= now) {
                self.on_overdue(number, overdue, machine, now);
            }
            self.arm(number);
        }
    }

    fn on_overdue(&mut self, number: u64, overdue: Overdue, machine: &Machine, now: Time) {
        match overdue {
            Overdue::Protocol if self.tls.is_waiting(number) => self.wait_longer(number, now),
            Overdue::Protocol => match self.unfinished_foreign(number) {
                Some(foreign) => self.refuse_foreign(number, foreign, now),
                None => self.on_protocol_deadline(number, machine, now),
            },
            Overdue::Frame => self.refuse_link(number, ErrorCode::TooSlow, "a frame not finished in time", None, now),
            // The error goes after the queued output, so the peer sees it if it ever resumes reading.
            Overdue::Output => self.refuse_link(number, ErrorCode::SlowReader, "did not read its frames", None, now),
            Overdue::Handshake => self.close(number, "", now),
        }
    }

    /// Counts and logs an error of a connection. `peer`: the node that the other side claims to be, if the handshake is
    /// not complete.
    fn count_error(&mut self, number: u64, peer: Option<NodeId>, code: ErrorCode, detail: &str, now: Time) {
        match self.name_for_log(number, peer, code, now) {
            Some(who) => self.gateway.monitor().connection_error(&who, code, detail, now),
            None => self.gateway.monitor().metrics.error(code),
        }
    }

    /// Who is at the other end. `None`: this error was logged recently for the same peer, which dials again and again.
    fn name_for_log(&mut self, number: u64, peer: Option<NodeId>, code: ErrorCode, now: Time) -> Option<String> {
        let link = self.links.get(number)?;
        let remote = link.connection.remote();
        let Some(peer) = link.peer().or(peer).filter(|peer| *peer != ANYONE) else {
            return Some(remote.to_string());
        };
        let is_news = self.gateway.monitor().log_limiter.allow_repeat(code.name(), peer, now);
        is_news.then(|| format!("{peer} at {remote}"))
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
