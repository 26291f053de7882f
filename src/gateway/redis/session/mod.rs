//! One connection: from its bytes to requests to the cluster, and from their outcomes to replies.
//!
//! The owner passes the input to [`Session::receive`], and the outcome of each request to [`Session::on_outcome`]. One
//! request is under way at a time, so commands run in the order in which they were sent. Commands on keys that follow
//! each other run together as one group.
//!
//! * `answers`: what the node answers without the cluster. `failure`: failed requests in the words of Redis.
//! * `transaction`: MULTI, EXEC and WATCH. `scripts`: EVAL. [`pubsub`]: SUBSCRIBE. `other_ports`: connections with other
//!   commands.
//!
//! Not here: repeated attempts of a request, which are the work of a client within the node.

mod answers;
mod failure;
mod other_ports;
pub mod pubsub;
mod scripts;
#[cfg(test)]
mod tests;
mod transaction;

pub(super) use answers::{REDIS_VERSION, chosen_sections};

use super::command::table::{self, Needs, Spec};
use super::command::{Command, ConnectionCommand, ReplyMode};
use super::error::{self, Error};
use super::keyspace::{Cursors, Task};
use super::resp::{Protocol, ProtocolError, Reader, Reply, Request};
use super::run::{Failure, Group, Next, Watched};
use super::scripts::Loaded;
use crate::access::{Denied, Identity, Users};
use bytes::{Bytes, BytesMut};
use failure::Pipeline;
use pubsub::Subscriptions;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome, RequestOp, Served};
use transaction::{Transaction, Watching};

/// Time for a group of commands. Some clients send a command again after two seconds without an answer.
pub const TIMEOUT: Duration = Duration::from_millis(1500);
/// While a connection has this many bytes of unread replies, its commands are refused.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The node of a session.
pub trait Node {
    /// The Unix time in microseconds.
    fn unix_us(&self) -> u64;
    /// The users of the node. `None`: everybody may do everything.
    fn users(&self) -> Option<&Users>;
    /// The revision of the node's state.
    fn revision(&self) -> u64;
    /// What INFO shows.
    fn facts(&self) -> Facts;
    /// The other connections of this kind: their numbers, and a line for each.
    fn other_clients(&self) -> Vec<(u64, String)>;
}

/// What INFO shows of a node.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The number of the node.
    pub node: u16,
    /// Number of nodes in the cluster.
    pub nodes: usize,
    /// Differs for every start of a node.
    pub run_id: u128,
    /// The port of the connection.
    pub port: u16,
    /// Time since the start.
    pub uptime: Duration,
    /// Number of connections of this kind.
    pub clients: usize,
    /// Number of keys.
    pub keys: usize,
    /// Number of keys that expire.
    pub expiring_keys: usize,
    /// Whether the node knows a leader.
    pub has_leader: bool,
}

/// What all connections of a node share.
#[derive(Debug, Default)]
pub struct Shared {
    /// The latest cursors of SCAN.
    pub cursors: Cursors,
    /// The scripts that were loaded.
    pub scripts: Loaded,
    /// What the connections have done.
    pub counts: Counts,
    /// The first command that was denied since the node last took this for its log, with the reason.
    pub denial: Option<String>,
}

/// The codes of errors that are counted. The others count as `ERR`.
pub const COUNTED_ERRORS: [&str; 10] = [
    "ERR",
    "LOADING",
    "TRYAGAIN",
    "NOTDONE",
    "UNCERTAIN",
    "MISCONF",
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
    "EXECABORT",
];

/// Numbers of commands since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// All commands.
    pub commands: u64,
    /// Replies that were errors, by their codes as in [`COUNTED_ERRORS`]. Those within the reply to EXEC are not counted.
    pub errors: [u64; COUNTED_ERRORS.len()],
}

impl Counts {
    fn note(&mut self, error: &Error) {
        let code = error.0.split(' ').next().unwrap_or_default();
        let place = COUNTED_ERRORS.iter().position(|counted| *counted == code);
        self.errors[place.unwrap_or(0)] += 1;
    }
}

/// Everything around one step of a session.
pub struct Context<'a> {
    /// The present time.
    pub now: Time,
    /// The node.
    pub node: &'a dyn Node,
    /// Who the client has shown to be.
    pub identity: &'a mut Identity,
    /// What all connections of the node share.
    pub shared: &'a mut Shared,
    /// Unsent bytes of this connection, without `out`.
    pub unsent_bytes: usize,
    /// The replies go here.
    pub out: &'a mut Vec<u8>,
    /// Requests for which no command waits go here.
    pub asides: &'a mut Vec<Aside>,
}

/// A request for which no command waits: the beginning or the end of a watch.
#[derive(Debug, PartialEq)]
pub struct Aside {
    /// Its id among the requests of the connection.
    pub id: u64,
    /// What is asked.
    pub op: RequestOp,
}

/// A request to the cluster.
#[derive(Debug, PartialEq)]
pub struct Ask {
    /// What is asked.
    pub op: RequestOp,
    /// The time for it.
    pub timeout: Duration,
}

/// One connection.
#[derive(Debug)]
pub struct Session {
    /// Whether the commands of a Sentinel come here.
    pub(super) is_sentinel: bool,
    id: u64,
    address: String,
    begun: Time,
    reader: Reader,
    protocol: Protocol,
    reply_mode: ReplyMode,
    name: Bytes,
    /// Name and version of the client's library.
    library: (Bytes, Bytes),
    transaction: Option<Transaction>,
    watched: Vec<Watched>,
    subscriptions: Subscriptions,
    /// A command has seen that a watched key has changed.
    is_watch_broken: bool,
    /// A WATCH has failed, so some keys that the client relies on are not watched.
    has_failed_watch: bool,
    /// Memory of the last request that was read.
    request_bytes: usize,
    /// A request that was read, and waits for the end of the ones before it.
    ahead: Option<Item>,
    work: Work,
    /// When the present work is given up.
    deadline: Time,
    pipeline: Pipeline,
    has_ended: bool,
}

/// A request that was read.
#[derive(Debug)]
enum Item {
    Command(&'static Spec, Command),
    /// It is answered with this error.
    Refused(Error),
    /// The connection ends.
    Broken(ProtocolError),
}

/// What the cluster does for the session.
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    Group(Group),
    /// EXEC, with the commands that the node answers itself. `None`: the reply comes from the group.
    Transaction(Group, Vec<Option<ConnectionCommand>>),
    Watch(Watching),
    Keyspace(Task),
}

impl Session {
    /// Whether FLUSHDB or FLUSHALL is running.
    pub(crate) fn is_flushing(&self) -> bool {
        matches!(&self.work, Work::Keyspace(task) if task.has_changed_keys())
    }

    /// A new connection, with its number and the address of the client.
    pub fn new(id: u64, address: String, now: Time) -> Session {
        Session {
            is_sentinel: false,
            id,
            address,
            begun: now,
            reader: Reader::default(),
            protocol: Protocol::default(),
            reply_mode: ReplyMode::default(),
            name: Bytes::new(),
            library: (Bytes::new(), Bytes::new()),
            transaction: None,
            watched: Vec::new(),
            subscriptions: Subscriptions::default(),
            is_watch_broken: false,
            has_failed_watch: false,
            request_bytes: 0,
            ahead: None,
            work: Work::default(),
            deadline: now,
            pipeline: Pipeline::default(),
            has_ended: false,
        }
    }

    /// Whether a request is under way, so that the input must wait.
    pub fn is_waiting(&self) -> bool {
        !matches!(self.work, Work::Nothing)
    }

    /// Whether there is nothing to do without further input.
    pub fn needs_input(&self) -> bool {
        !self.is_waiting() && self.ahead.is_none() && !self.has_ended
    }

    /// Whether the connection must be closed after its output is sent.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The version of the protocol that the client has chosen.
    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Bytes of values that wait for EXEC, or belong to the commands under way.
    pub fn held_bytes(&self) -> usize {
        let queued = self.transaction.as_ref().map_or(0, Transaction::bytes);
        queued
            + match &self.work {
                Work::Group(group) | Work::Transaction(group, _) => group.held_bytes(),
                Work::Keyspace(task) => task.held_bytes(),
                Work::Nothing | Work::Watch(_) => 0,
            }
    }

    /// How many bytes of a long word are missing, if the input has `held` bytes; 0: unknown.
    pub fn missing(&self, held: usize) -> usize {
        self.reader.missing(held)
    }

    /// Nothing more has arrived: the client has sent what follows after it could read the replies so far. Returns `false`
    /// if there is something to do all the same.
    pub fn on_pause(&mut self) -> bool {
        let rests = self.needs_input();
        // TCP may split a pipeline anywhere, but no client waits for replies in the middle of a command.
        if rests && !self.reader.is_within_request() {
            self.pipeline = Pipeline::default();
        }
        rests
    }

    /// Runs commands from the input until one needs the cluster, or the input has no whole one. No request may be under
    /// way.
    pub fn receive(&mut self, input: &mut BytesMut, context: &mut Context<'_>) -> Option<Ask> {
        let mut group = Group::default();
        self.reader.is_stranger = context.needs_login();
        while !self.has_ended {
            let next = self.ahead.take().or_else(|| self.next_item(input, context.shared));
            // A group ends before anything else, and at the end of the input.
            match next {
                Some(Item::Command(spec, command @ Command::Keys(_)))
                    if self.transaction.is_none()
                        && let Some(error) = self.refusal(spec, &command, context) =>
                {
                    self.ahead = Some(Item::Refused(error));
                    continue;
                }
                Some(Item::Command(spec, Command::Keys(command))) if self.transaction.is_none() => {
                    let Err(command) = group.push(command) else {
                        continue;
                    };
                    self.ahead = Some(Item::Command(spec, command.into()));
                }
                next if !group.is_empty() => self.ahead = next,
                Some(item) => {
                    if let Some(ask) = self.run(item, context) {
                        return Some(ask);
                    }
                    continue;
                }
                None => return None,
            }
            if let Some(ask) = self.begin_group(std::mem::take(&mut group), context) {
                return Some(ask);
            }
        }
        None
    }

    /// Handles the outcome of the last request. Returns the next one, if it follows from that. If not, the session goes on
    /// with [`Session::receive`].
    pub fn on_outcome(&mut self, outcome: Outcome, context: &mut Context<'_>) -> Option<Ask> {
        let unix_ms = context.node.unix_us() / 1000;
        match std::mem::take(&mut self.work) {
            Work::Nothing => None,
            Work::Group(mut group) => {
                let next = group.receive(outcome, unix_ms);
                self.go_on(group, next, context)
            }
            Work::Transaction(mut group, local) => {
                let next = group.receive(outcome, unix_ms);
                self.go_on_transaction(group, local, next, context)
            }
            Work::Watch(watching) => self.on_watched(watching, outcome, context),
            Work::Keyspace(task) => self.on_keyspace(task, outcome, context),
        }
    }

    fn next_item(&mut self, input: &mut BytesMut, shared: &mut Shared) -> Option<Item> {
        let item = match self.reader.next(input) {
            Ok(None) => return None,
            Ok(Some(Request::TooLarge)) => Item::Refused(error::TOO_LONG),
            Ok(Some(Request::Words(words))) => {
                shared.counts.commands += 1;
                self.request_bytes = words.iter().map(|word| size_of::<Bytes>() + word.len()).sum();
                match table::parse(&words) {
                    Ok((spec, command)) => Item::Command(spec, scripts::resolve(command, &mut shared.scripts)),
                    Err(error) => Item::Refused(error),
                }
            }
            Err(error) => Item::Broken(error),
        };
        Some(item)
    }

    /// Why a command may not run: its user may not do that, or no such command may run at present.
    fn refusal(&self, spec: &Spec, command: &Command, context: &mut Context<'_>) -> Option<Error> {
        if let Some(error) = self.subscriber_refusal(spec.name) {
            return Some(error);
        }
        if let Some(users) = context.node.users()
            && let Err(Denied(why)) = spec.judge(command, |needed| users.judge(context.identity, needed))
        {
            return Some(context.deny(spec.name, &why));
        }
        let is_unread = context.unsent_bytes + context.out.len() > OUTPUT_BYTES_MAX;
        match spec.needs {
            // These have short replies, or must always run, such as EXEC and QUIT.
            Needs::Nothing => None,
            _ if is_unread => Some(error::UNREAD),
            // These need no cluster, so the failure of an earlier command does not concern them.
            Needs::User => None,
            _ => self.pipeline.refusal(context.now),
        }
    }

    /// Runs one request that is in no group.
    fn run(&mut self, item: Item, context: &mut Context<'_>) -> Option<Ask> {
        let (spec, command) = match item {
            Item::Command(spec, command) => (spec, command),
            Item::Refused(error) => {
                self.break_transaction();
                self.reply(&error.into(), context);
                return None;
            }
            Item::Broken(error) => {
                self.has_ended = true;
                if error != ProtocolError::Http {
                    let error = Error::new(format!("ERR Protocol error: {error}"));
                    self.reply(&error.into(), context);
                }
                return None;
            }
        };
        let refusal = self.refusal(spec, &command, context);
        if spec.name == "watch" && self.transaction.is_none() {
            self.has_failed_watch |= refusal.is_some() || !matches!(command, Command::Transaction(_));
        }
        if let Some(error) = refusal {
            self.break_transaction();
            self.reply(&error.into(), context);
            return None;
        }
        if let Command::Transaction(command) = command {
            return self.run_transaction(command, context);
        }
        if let Some(transaction) = &mut self.transaction
            && !answers::is_immediate(&command)
        {
            let reply = transaction.queue(command, self.request_bytes);
            self.reply(&reply, context);
            return None;
        }
        match command {
            Command::Connection(ConnectionCommand::ClientReply(mode)) => {
                self.set_reply_mode(mode, context);
                None
            }
            Command::Connection(ConnectionCommand::Subscribe { channels }) => {
                self.subscribe(channels, context);
                None
            }
            Command::Connection(ConnectionCommand::Unsubscribe { names, is_pattern }) => {
                self.unsubscribe(names, is_pattern, context);
                None
            }
            Command::Connection(command) => {
                let reply = self.answer(command, context);
                self.reply(&reply, context);
                None
            }
            Command::Keyspace(command) => {
                let task = Task::new(&command, &context.shared.cursors, context.node.unix_us());
                self.go_on_keyspace(task, context)
            }
            Command::Keys(_) | Command::Transaction(_) => None, // handled above
        }
    }

    fn begin_group(&mut self, mut group: Group, context: &mut Context<'_>) -> Option<Ask> {
        if !self.watched.is_empty() {
            group.observe(&self.watched);
        }
        let unread = context.unsent_bytes + context.out.len();
        group.limit_replies(OUTPUT_BYTES_MAX.saturating_sub(unread));
        self.deadline = context.now + TIMEOUT;
        let next = group.begin(context.node.unix_us() / 1000);
        self.go_on(group, next, context)
    }

    fn go_on(&mut self, group: Group, next: Next, context: &mut Context<'_>) -> Option<Ask> {
        self.is_watch_broken |= group.saw_watched_change();
        self.pipeline.has_changed_keys |= group.has_changed_keys();
        let failure = match next {
            Next::Ask(op) => match self.ask(op, context.now) {
                Ok(ask) => {
                    self.work = Work::Group(group);
                    return Some(ask);
                }
                Err(failure) => failure,
            },
            Next::Done(replies) => {
                replies.iter().for_each(|reply| self.reply(reply, context));
                return None;
            }
            Next::Changed => busy(), // only a transaction ends like this
            Next::Failed(failure) => failure,
        };
        let (error, rest) = self.fail(&group.explain(failure), context.now);
        let replies = group.fail(&error, &rest);
        replies.iter().for_each(|reply| self.reply(reply, context));
        None
    }

    fn on_keyspace(&mut self, mut task: Task, outcome: Outcome, context: &mut Context<'_>) -> Option<Ask> {
        let received = served(outcome).and_then(|served| {
            let unexpected = |_| Failure::unexpected(Code::Other);
            task.receive(served).map_err(unexpected)
        });
        self.pipeline.has_changed_keys |= task.has_changed_keys();
        match received {
            Ok(()) => self.go_on_keyspace(task, context),
            Err(failure) => {
                let (error, _) = self.fail(&failure, context.now);
                self.reply(&error.into(), context);
                None
            }
        }
    }

    /// Each request of a command on all keys has its own time.
    fn go_on_keyspace(&mut self, task: Task, context: &mut Context<'_>) -> Option<Ask> {
        let Some(op) = task.next_op() else {
            let reply = task.into_reply(&mut context.shared.cursors);
            self.reply(&reply, context);
            return None;
        };
        self.work = Work::Keyspace(task);
        Some(Ask { op, timeout: TIMEOUT })
    }

    /// A request within the time of the present work.
    fn ask(&self, op: RequestOp, now: Time) -> Result<Ask, Failure> {
        let timeout = self.deadline.since(now);
        match timeout.is_zero() {
            true => Err(busy()),
            false => Ok(Ask { op, timeout }),
        }
    }

    /// The errors for commands whose request has failed, and for those behind them.
    fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        self.has_ended |= failure.code == Code::Diverged;
        self.pipeline.fail(failure, now)
    }

    /// Writes a reply, if the client wants one.
    pub(super) fn reply(&mut self, reply: &Reply, context: &mut Context<'_>) {
        if let Reply::Error(error) = reply {
            context.shared.counts.note(error);
        }
        match self.reply_mode {
            ReplyMode::On => reply.write(self.protocol, context.out),
            ReplyMode::Off => {}
            ReplyMode::Skip => self.reply_mode = ReplyMode::On,
        }
    }

    fn set_reply_mode(&mut self, mode: ReplyMode, context: &mut Context<'_>) {
        match (self.reply_mode, mode) {
            (ReplyMode::Off, ReplyMode::Skip) => {}
            _ => self.reply_mode = mode,
        }
        if mode == ReplyMode::On {
            self.reply(&super::resp::reply::OK, context);
        }
    }
}

impl Context<'_> {
    /// Notes for the log that a command was denied, and returns the error for the client.
    pub(super) fn deny(&mut self, command: &str, why: &str) -> Error {
        self.note_denial(command, why);
        match self.needs_login() {
            true => Error::new("NOAUTH Authentication required."),
            false => Error::new(format!("NOPERM {why}")),
        }
    }

    fn note_denial(&mut self, command: &str, why: &str) {
        let line = || format!("Redis {}: {why}", command.to_uppercase());
        self.shared.denial.get_or_insert_with(line);
    }

    /// Whether the client has yet to show that it is one of the node's users.
    pub(super) fn needs_login(&self) -> bool {
        let users = self.node.users();
        users.is_some_and(|users| users.user(self.identity).is_none())
    }
}

/// The keys changed again and again while commands ran on them.
fn busy() -> Failure {
    Failure {
        code: Code::Busy,
        detail: "others change the same keys".into(),
        is_unknown: false,
    }
}

/// The result of a request, or why there is none.
fn served(outcome: Outcome) -> Result<Served, Failure> {
    match outcome {
        Outcome::Done(served) => Ok(served),
        Outcome::NotDone { code, detail, .. } => Err(Failure {
            code,
            detail,
            is_unknown: false,
        }),
        Outcome::Unknown { code } => Err(Failure::unexpected(code)),
    }
}
