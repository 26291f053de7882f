//! Commands that wait for an element: BLPOP, BLMOVE, BZPOPMIN, XREAD with BLOCK and their families.
//!
//! `one-attempt-per-waiter`: a blocked command has at most one attempt at a time. While the outcome of that attempt is
//! unknown, neither the timeout nor CLIENT UNBLOCK answers the client, because the attempt may have taken an element.
//!
//! A timeout is a read: it is answered after this node has caught up and has still found nothing.
//!
//! Not here: when an attempt is worth making (`crate::waiters`).

use super::context::ProcessorContext;
use super::replies::Replies;
use crate::error::Error;
use crate::resp::Reply;
use crate::run::{CommandRef, RedisCommand, Route};
use crate::shared::Shared;
use crate::waiters::{self, Trial, Verdict};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_redis::database;
use synod_redis::layout::Kind;
use synod_redis::program::{Body, Program, RedisUnit};
use synod_redis::spec::is;

/// A longer timeout is as good as none, and might overflow the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The blocked command of a connection, if it has one.
#[derive(Debug, Default)]
pub(super) struct Blocking(Option<Box<Blocked>>);

#[derive(Debug)]
struct Blocked {
    connection: u64,
    db: u8,
    command: RedisCommand,
    ticket: u64,
    since: Time,
    /// When it times out; `None`: never.
    until: Option<Time>,
    phase: Phase,
    /// It has found nothing, or no memory for its reply, at least once.
    has_waited: bool,
    /// The revision at which its last attempt ended; 0: unknown.
    revision: u64,
    /// The reply that CLIENT UNBLOCK has asked for during an attempt.
    unblocked: Option<Reply>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The node has yet to check for the first time whether an attempt is worth making.
    New,
    Waiting,
    Attempting,
    /// Its time is over. The node catches up, and then tries it a last time.
    Ending,
}

impl Blocking {
    pub(super) fn is_blocked(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn has_waited(&self) -> bool {
        self.0.as_ref().is_some_and(|blocked| blocked.has_waited)
    }

    pub(super) fn is_write(&self) -> bool {
        self.0.as_ref().is_some_and(|blocked| blocked.command.spec.is_write())
    }

    pub(super) fn command(&self) -> Option<&RedisCommand> {
        Some(&self.0.as_ref()?.command)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |blocked| 2 * blocked.command.bytes())
    }

    /// When [`Blocking::on_timeout`] is due.
    pub(super) fn timeout(&self) -> Option<Time> {
        self.0.as_ref().filter(|blocked| blocked.phase == Phase::Waiting)?.until
    }

    /// When the command should stop waiting for memory: at its timeout, or at once if it was unblocked or dismissed.
    pub(super) fn end_of_wait(&self, is_dismissed: bool) -> Option<Time> {
        let blocked = self.0.as_ref()?;
        if blocked.unblocked.is_some() || is_dismissed {
            Some(Time::ZERO)
        } else {
            blocked.until
        }
    }

    /// The current request must wait for memory.
    pub(super) fn note_lack_of_space(&mut self) {
        if let Some(blocked) = &mut self.0 {
            blocked.has_waited = true;
        }
    }

    /// The cluster has answered a request at this revision.
    pub(super) fn note_revision(&mut self, revision: u64) {
        if let Some(blocked) = &mut self.0 {
            blocked.revision = revision;
        }
    }

    /// Blocks a command. Returns whether its first attempt is due now.
    pub(super) fn begin(
        &mut self,
        connection: u64,
        db: u8,
        command: RedisCommand,
        context: &mut ProcessorContext<'_>,
    ) -> bool {
        let timeout = command.spec.timeout(&command.words).filter(|timeout| *timeout < TIMEOUT_MAX);

        // A write first gets a trial on this node's own data. XREAD goes to the cluster at once instead: its `$` means
        // the stream's last entry at this moment, which only a linearizable read knows.
        let is_read = !command.spec.is_write();

        let blocked = self.0.insert(Box::new(Blocked {
            connection,
            db,
            command,
            ticket: context.shared.waiters.next_ticket(),
            since: context.now,
            until: timeout.map(|timeout| context.now + timeout),
            phase: Phase::New,
            has_waited: false,
            revision: 0,
            unblocked: None,
        }));
        context.shared.blocked.insert(connection);

        if !is_read {
            blocked.request_trial(Trial::First, context.shared);
        }
        is_read
    }

    /// Begins an attempt, and returns the command for it.
    pub(super) fn attempt(&mut self) -> Option<&RedisCommand> {
        let blocked = self.0.as_mut()?;
        blocked.phase = Phase::Attempting;
        blocked.revision = 0;
        Some(&blocked.command)
    }

    /// Handles the result of a trial. Returns whether an attempt is due.
    pub(super) fn on_verdict(
        &mut self,
        verdict: Verdict,
        replies: &mut Replies,
        context: &mut ProcessorContext<'_>,
    ) -> bool {
        let Some(blocked) = &mut self.0 else { return false };
        match (verdict, blocked.phase) {
            (Verdict::Attempt, _) => {}
            (Verdict::Empty, Phase::Ending) => self.give_up(&Reply::NullArray, replies, context),
            (Verdict::Empty, _) => {
                blocked.phase = Phase::Waiting;
                blocked.has_waited = true;
            }
        }
        verdict == Verdict::Attempt
    }

    /// An attempt has found nothing. `words` are those for the next one.
    pub(super) fn wait_again(&mut self, words: Vec<Bytes>, replies: &mut Replies, context: &mut ProcessorContext<'_>) {
        let Some(blocked) = &mut self.0 else { return };
        let is_over = blocked.until.is_some_and(|until| until <= context.now);
        if let Some(reply) = blocked.unblocked.take().or(is_over.then_some(Reply::NullArray)) {
            return self.give_up(&reply, replies, context);
        }
        blocked.command.words = words;
        blocked.phase = Phase::Waiting;
        blocked.has_waited = true;
        blocked.request_trial(Trial::After(blocked.revision), context.shared);
    }

    /// Keeps the command waiting after an attempt has found an element, but no memory for its reply. Returns `false` if
    /// no command is blocked, or if its time is over. It must then fail, because a timeout would claim that there was
    /// no element.
    pub(super) fn wait_for_space(&mut self, replies: &mut Replies, context: &mut ProcessorContext<'_>) -> bool {
        let blocked = self.0.as_ref().filter(|blocked| blocked.until.is_none_or(|until| context.now < until));
        let Some(words) = blocked.map(|blocked| blocked.command.words.clone()) else { return false };
        self.wait_again(words, replies, context);
        true
    }

    /// The time of the command is over. Returns whether the node must catch up for [`Blocking::try_last_time`].
    pub(super) fn on_timeout(&mut self, shared: &mut Shared) -> bool {
        let Some(blocked) = self.0.as_mut().filter(|blocked| blocked.phase == Phase::Waiting) else { return false };
        blocked.phase = Phase::Ending;
        shared.waiters.remove(blocked.ticket);
        true
    }

    /// Checks for an element one last time. `revision` is the cluster's revision at a moment after the timeout.
    pub(super) fn try_last_time(&mut self, revision: u64, replies: &mut Replies, context: &mut ProcessorContext<'_>) {
        let Some(blocked) = &mut self.0 else { return };
        match blocked.unblocked.take() {
            Some(reply) => self.give_up(&reply, replies, context),
            None => blocked.request_trial(Trial::Last(revision), context.shared),
        }
    }

    /// CLIENT UNBLOCK. It takes effect once no request is in flight.
    pub(super) fn unblock(
        &mut self,
        error: Option<Error>,
        is_asking: bool,
        replies: &mut Replies,
        context: &mut ProcessorContext<'_>,
    ) {
        let reply = error.map_or(Reply::NullArray, Reply::Error);
        match &mut self.0 {
            Some(blocked) if is_asking => blocked.unblocked = Some(reply),
            Some(_) => self.give_up(&reply, replies, context),
            None => {}
        }
    }

    /// Forgets the command. Returns whether there was one.
    pub(super) fn end(&mut self, shared: &mut Shared) -> bool {
        let Some(blocked) = self.0.take() else { return false };
        shared.waiters.remove(blocked.ticket);
        shared.waiters.end_attempt(blocked.ticket, blocked.revision);
        shared.waiters.claims.withdraw(blocked.ticket);
        shared.blocked.remove(&blocked.connection);
        true
    }

    fn give_up(&mut self, reply: &Reply, replies: &mut Replies, context: &mut ProcessorContext<'_>) {
        self.end(context.shared);
        replies.write(reply, context);
    }
}

impl Blocked {
    /// Registers the command with the node's waiters, and requests a trial. A trial runs the command on this node's own
    /// data without changing it, to find out whether an attempt through the log is worth making.
    fn request_trial(&self, trial: Trial, shared: &mut Shared) {
        let RedisCommand { spec, words, .. } = &self.command;
        let units = vec![RedisUnit { db: self.db, body: Body::Command(words.clone()) }];
        let keys: Vec<Bytes> = spec.keys(words).iter().map(|named| database::stored_key(self.db, named.key)).collect();

        // Each group of a stream is a queue of its own.
        let group = if spec.name == "xreadgroup" { group_of(words) } else { None };
        // Commands compete for the same elements if they have the same key and the same label: the group for a stream,
        // `z` for a sorted set, and nothing for a list. XREAD removes nothing, so it is in no queue.
        let label: Option<&[u8]> = match spec.name {
            "xread" => None,
            "xreadgroup" => group.map(|group| &group[..]),
            name if name.starts_with("bz") => Some(b"z"),
            _ => Some(b""),
        };
        let queue = |key: &Bytes| Some(crc32fast::hash(key) ^ crc32fast::hash(label?).rotate_left(1));
        // The second key of a move is its destination, where the command does not wait for an element.
        let sources = if matches!(spec.name, "blmove" | "brpoplpush") { 1 } else { keys.len() };

        let command = waiters::Command {
            queues: keys.iter().take(sources).filter_map(queue).collect(),
            group: group.cloned(),
            since: self.since,
            program: Program { units, client: Some(Bytes::new()), ..Program::default() },
            keys,
            kind: match spec.name {
                // Any change can end this wait, even the deletion of the stream.
                "xreadgroup" => None,
                "xread" => Some(Kind::Stream),
                name if name.starts_with("bz") => Some(Kind::SortedSet),
                _ => Some(Kind::List),
            },
        };
        shared.waiters.wait(self.ticket, self.connection, command, trial);
    }
}

/// Whether a command may wait if it runs on its own.
#[inline]
pub(super) fn may_block(command: &CommandRef<'_>) -> bool {
    let has_option = || command.words.iter().any(|word| is(word, "BLOCK"));
    command.route == Route::Blocking && (!command.spec.name.starts_with("xread") || has_option())
}

/// The group from which XREADGROUP reads. If it names several, the last one counts.
fn group_of(mut words: &[Bytes]) -> Option<&Bytes> {
    let mut group = None;
    loop {
        match words {
            [option, name, _consumer, rest @ ..] if is(option, "GROUP") => {
                group = Some(name);
                words = rest;
            }
            [word, rest @ ..] if !is(word, "STREAMS") => words = rest,
            _ => return group,
        }
    }
}
