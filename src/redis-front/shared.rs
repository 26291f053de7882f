//! What all Redis connections of a node share, and the work that it does for them in each turn.

use super::clients::{self, Action, ClientInfo, ClientQuestion};
use super::count_exchange::Stepped;
use super::deliveries::Deliveries;
use super::error::Error;
use super::keyspace::Cursors;
use super::questions::{self, Question};
use super::request_memory::RequestMemory;
use super::resp::Reply;
use super::scripts::Scripts;
use super::subscribers::{Gap, Subscribers};
use super::trackers::Trackers;
use super::waiters::Waiters;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_engine::kv::State;
use synod_engine::kv::databases::KeyCounts;
use synod_engine::program::{UNIT_BYTES, View};
pub use synod_gateway::config::REDIS_TIMEOUT as TIMEOUT;
use synod_gateway::front::Refusal;
pub use synod_gateway::front::{COUNTED_ERRORS, Counts};
use synod_paxos::time::Time;
use synod_redis::Executor;
use synod_redis::lua::Clocks;
use synod_redis::options::Options;
use synod_redis::slow_log::SlowLog;

/// The state that belongs to no single connection.
#[derive(Debug, Default)]
pub struct Shared {
    /// The latest cursors of SCAN.
    pub cursors: Cursors,
    /// The scripts that were loaded.
    pub scripts: Scripts,
    /// Whether all scripts are refused (`--redis-scripts off`).
    pub refuses_scripts: bool,
    /// Whether FLUSHALL and FLUSHDB are refused (`--redis-flush off`).
    pub(crate) refuses_flush: bool,
    /// The largest burst of messages that does not count towards a subscriber's limit, bytes.
    pub(crate) burst_bytes_max: usize,
    /// Runs the trials of blocked commands.
    pub(crate) trial_executor: Executor,
    /// What the connections have done.
    pub counts: Counts,
    /// The first denied command that has not been logged yet, with the reason. The owner takes it out.
    pub denial: Option<String>,
    /// Whether the client of that command had a user.
    pub(crate) denied_a_user: bool,
    /// Whether this node, which has no users, has logged that a client sent a password.
    pub(crate) has_warned_of_password: bool,
    /// Whether a client has asked the Sentinel port for the master since that port's view was made.
    pub(crate) has_named_master: bool,
    /// Connections that the owner must close now, and take out of here.
    pub killed: Vec<u64>,
    pub(crate) requests: RequestMemory,
    pub(crate) subscribers: Subscribers,
    pub(super) waiters: Waiters,
    pub(crate) deliveries: Deliveries,
    pub(super) slow_log: SlowLog,
    /// The units that were refused at a limit in this step of a connection. The owner takes them out.
    pub(super) refusals: Vec<Refusal>,
    pub(super) trackers: Trackers,
    /// The connections whose tracking is on.
    pub(super) tracking: BTreeSet<u64>,
    /// For INFO, as of the last command.
    pub(super) key_counts: KeyCounts,
    /// The numbers of libraries and of their functions, for INFO.
    pub(super) library_counts: [usize; 2],
    pub(super) evicted_keys: u64,
    /// The connections that have a blocked command.
    pub(super) blocked: BTreeSet<u64>,
    /// What connections must learn at their next notice.
    pub(super) signals: BTreeMap<u64, Vec<Signal>>,
    /// `--redis-timeout`; `None`: [`TIMEOUT`].
    pub(crate) timeout: Option<Duration>,
    /// `--redis-bytes`; `None`: [`UNIT_BYTES`].
    pub(crate) unit_bytes: Option<usize>,
    /// Reads the figures of the process. A simulated node has none.
    pub(crate) process: Option<fn() -> Process>,
    now: Time,
}

/// What INFO shows of a node's process. `None`: the system does not report it.
#[derive(Clone, Copy, Debug)]
pub struct Process {
    /// Its id.
    pub id: u32,
    /// Its CPU time in user mode, and in the kernel.
    pub cpu_times: Option<[Duration; 2]>,
    /// Its resident memory.
    pub resident_bytes: Option<u64>,
    /// The lowest of RAM, cgroup limits and resource limits.
    pub memory_limit_bytes: Option<u64>,
}

/// Something that has happened to a connection outside its own steps.
#[derive(Clone, Debug)]
pub(super) enum Signal {
    /// CLIENT UNBLOCK, with the error that the client gets instead of a timeout.
    Unblock(Option<Error>),
    /// Its subscriptions and its tracking cannot go on, for this reason.
    EndSubscriptions(&'static str),
    /// Another connection has redirected an invalidation of these keys here.
    Invalidate(Reply),
}

impl Shared {
    /// The size limit of a command, transaction or script.
    pub(crate) fn unit_bytes(&self) -> usize {
        self.unit_bytes.unwrap_or(UNIT_BYTES)
    }

    /// An executor with this node's settings. The gateway's own one gets the same.
    pub fn executor(&mut self, clocks: Option<Clocks>) -> Executor {
        self.scripts.clocks = clocks;
        let options = Options {
            clocks,
            refuses_scripts: self.refuses_scripts,
            refuses_flush: self.refuses_flush,
            subscribers: self.subscribers.exchange.totals.clone(),
            slow_log: self.slow_log.clone(),
        };
        self.trial_executor = Executor::new(options.clone());
        Executor::new(options)
    }

    /// How long a request waits for a majority and for its result.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT)
    }

    /// Whether [`Shared::advance`] has something to do, so that the next turn must not wait.
    pub fn is_due(&self, state: &State) -> bool {
        !self.signals.is_empty()
            || !self.killed.is_empty()
            || self.subscribers.is_behind(state)
            || self.subscribers.exchange.is_due(self.now)
            || !self.tracking.is_empty()
                && (self.trackers.is_behind(state) || self.trackers.flushes_after != state.applied())
            || self.must_try_waiters(state)
    }

    fn must_try_waiters(&self, state: &State) -> bool {
        self.waiters.is_due(state) && !self.deliveries.withholds_jobs()
    }

    /// Distributes messages and tries blocked commands. `scratch` makes a view of `state` whose changes are
    /// thrown away. Each connection in the result must get
    /// [`CommandProcessor::on_notice`](super::session::CommandProcessor::on_notice).
    pub fn advance<V: View>(&mut self, state: &State, scratch: impl FnOnce() -> V) -> Vec<u64> {
        let mut noticed = self.subscribers.advance(state).unwrap_or_else(|Gap| {
            self.end_subscriptions("this node has missed messages");
            Vec::new()
        });
        if self.subscribers.exchange.is_due(self.now) {
            noticed.extend(self.exchange_counts());
        }

        if !self.tracking.is_empty() {
            if self.trackers.take_flush(state) {
                for connection in &self.tracking {
                    self.trackers.invalidate_all(*connection);
                }
                noticed.extend(&self.tracking);
            }
            noticed.extend(self.trackers.advance(state));
        }

        if self.must_try_waiters(state) {
            noticed.extend(self.waiters.advance(state, &mut scratch(), &mut self.trial_executor));
        }

        noticed.extend(self.signals.keys());
        noticed
    }

    /// Returns the connections whose wait has ended.
    #[cold]
    fn exchange_counts(&mut self) -> Vec<u64> {
        let Stepped { decided, has_lost_lease } = self.subscribers.exchange.step(self.now, self.timeout());
        if has_lost_lease {
            for connection in self.subscribers.connections() {
                self.signal(connection, Signal::EndSubscriptions("the other nodes have not heard from this node"));
            }
        }
        decided
    }

    /// Drops the signals and messages that a connection has not taken at its notice. There are some only if it has
    /// closed.
    pub(crate) fn after_notice(&mut self, connection: u64) {
        self.signals.remove(&connection);
        self.subscribers.take(connection);
    }

    /// Disconnects all subscribers, so that they subscribe at another node, and all clients that cache, so that they drop
    /// their caches.
    pub(crate) fn end_subscriptions(&mut self, why: &'static str) {
        self.signal_subscribers(&Signal::EndSubscriptions(why));
    }

    /// Sets the time, before [`Shared::advance`] and [`Shared::answer`].
    pub(crate) fn on_time(&mut self, now: Time) {
        self.now = now;
        self.waiters.on_time(now);
    }

    /// Answers the question of a peer.
    pub fn answer(&mut self, question: &Question) -> Bytes {
        self.answer_with(question, Vec::new)
    }

    /// The same at a node with these clients.
    pub(crate) fn answer_with(&mut self, question: &Question, clients: impl FnOnce() -> Vec<ClientInfo>) -> Bytes {
        let mut content = Some(Bytes::new());
        match question {
            Question::FlushScripts => self.scripts.clear(),
            Question::Notify(flags) => self.subscribers.set_flags(None, *flags),
            Question::Claims(list) => self.waiters.claims.on_list(list),
            Question::Script(hash) => content = self.scripts.get(hash).or(content),
            Question::SlowLog(command) => content = Some(command.answer(&self.slow_log).into()),
            Question::Clients(question) => content = Some(self.act_on_clients(question, clients).into()),
            _ => content = question.own_counts(&self.subscribers).map(|counts| questions::lines(counts).into()),
        }
        questions::answer(content)
    }

    /// Carries out a peer's question about clients on this node's connections, and returns the text of the answer: a
    /// page of CLIENT LIST, the number of connections that were closed or unblocked, or nothing.
    fn act_on_clients(&mut self, question: &ClientQuestion, clients: impl FnOnce() -> Vec<ClientInfo>) -> String {
        let select = || question.select(clients());
        match question.action {
            Action::List(_) => clients::page(&select()),
            Action::Kill(_) => {
                let selected = select();
                self.killed.extend(selected.iter().map(|client| client.connection));
                selected.len().to_string()
            }
            Action::Unblock { is_error, .. } => {
                select().iter().filter(|client| self.unblock(client.connection, is_error)).count().to_string()
            }
            Action::Notify(flags) => {
                self.subscribers.set_flags(question.user.clone(), flags);
                String::new()
            }
        }
    }

    /// CLIENT UNBLOCK. Returns whether the connection is blocked.
    pub(super) fn unblock(&mut self, connection: u64, is_error: bool) -> bool {
        let is_blocked = self.blocked.contains(&connection);
        if is_blocked {
            let error = is_error.then(|| Error::new("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
            self.signal(connection, Signal::Unblock(error));
        }
        is_blocked
    }

    fn signal_subscribers(&mut self, signal: &Signal) {
        for connection in &self.subscribers.connections() | &self.tracking {
            self.signal(connection, signal.clone());
        }
    }

    pub(super) fn signal(&mut self, connection: u64, signal: Signal) {
        self.signals.entry(connection).or_default().push(signal);
    }
}
