//! Commands that wait for an element: BLPOP, BLMOVE, BZPOPMIN, XREAD with BLOCK and their families.
//!
//! `one-attempt-per-waiter`: a blocked command has at most one attempt at a time. While the outcome of that attempt is
//! unknown, neither the timeout nor CLIENT UNBLOCK answers the client, because the attempt may have taken an element.
//!
//! A timeout is a read: it is answered after this node has caught up and has still found nothing.
//!
//! Not here: when an attempt is worth making (`crate::waiters`).

use super::blocked::{Blocked, Phase};
use super::context::ProcessorContext;
use super::pending::Pending;
use super::processor::CommandProcessor;
use super::work::{Ask, Work};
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
            [option, name, _consumer, rest @ ..] if is(option, "GROUP") => (group, words) = (Some(name), rest),
            [word, rest @ ..] if !is(word, "STREAMS") => words = rest,
            _ => return group,
        }
    }
}

impl CommandProcessor {
    /// Whether the connection has a blocked command.
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Whether a blocked command has had to wait. If the client is gone, the command must not take an element.
    pub fn has_waited(&self) -> bool {
        self.blocked.as_ref().is_some_and(|blocked| blocked.has_waited)
    }

    /// Whether a command only waits for this node to apply something, so that the connection may be closed without losing a reply.
    pub fn is_parked(&self) -> bool {
        self.has_waited() && matches!(self.work, Work::Nothing)
    }

    /// When [`CommandProcessor::on_timeout`] is due.
    pub fn timeout(&self) -> Option<Time> {
        self.blocked.as_ref().filter(|blocked| blocked.phase == Phase::Waiting)?.until
    }

    /// The current request must wait for memory.
    pub(crate) fn note_lack_of_space(&mut self) {
        if let Some(blocked) = &mut self.blocked {
            blocked.has_waited = true;
        }
    }

    /// When the blocked command should stop waiting: at its timeout, or at once if it was unblocked or dismissed.
    pub(crate) fn end_of_wait(&self) -> Option<Time> {
        let blocked = self.blocked.as_ref()?;
        if blocked.unblocked.is_some() || self.has_ended { Some(Time::ZERO) } else { blocked.until }
    }

    /// The time of the blocked command is over.
    pub fn on_timeout(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let blocked = self.blocked.as_mut().filter(|blocked| blocked.phase == Phase::Waiting)?;
        blocked.phase = Phase::Ending;
        context.shared.waiters.remove(blocked.ticket);
        Some(self.catch_up(context))
    }

    pub(super) fn block(&mut self, command: RedisCommand, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let timeout = command.spec.timeout(&command.words).filter(|timeout| *timeout < TIMEOUT_MAX);
        // The `$` of XREAD means the last entry now, which only a linearizable read knows.
        let is_read = !command.spec.is_write();
        self.blocked = Some(Box::new(Blocked {
            command,
            ticket: context.shared.waiters.next_ticket(),
            since: context.now,
            until: timeout.map(|timeout| context.now + timeout),
            phase: Phase::New,
            has_waited: false,
            revision: 0,
            unblocked: None,
        }));
        context.shared.blocked.insert(self.id);
        if is_read {
            return self.attempt(context);
        }
        self.request_trial(Trial::First, context);
        None
    }

    fn request_trial(&self, trial: Trial, context: &mut ProcessorContext<'_>) {
        let Some(Blocked { command: RedisCommand { spec, words, .. }, ticket, since, .. }) = self.blocked.as_deref()
        else {
            return;
        };
        let units = vec![RedisUnit { db: self.db, body: Body::Command(words.clone()) }];
        let keys: Vec<Bytes> = spec.keys(words).iter().map(|named| database::stored_key(self.db, named.key)).collect();
        // Each group of a stream is a queue of its own.
        let group = if spec.name == "xreadgroup" { group_of(words) } else { None };
        let taken: Option<&[u8]> = match spec.name {
            "xread" => None,
            "xreadgroup" => group.map(|group| &group[..]),
            name if name.starts_with("bz") => Some(b"z"),
            _ => Some(b""),
        };
        let queue = |key: &Bytes| Some(crc32fast::hash(key) ^ crc32fast::hash(taken?).rotate_left(1));
        let sources = if matches!(spec.name, "blmove" | "brpoplpush") { 1 } else { keys.len() };
        let command = waiters::Command {
            queues: keys.iter().take(sources).filter_map(queue).collect(),
            group: group.cloned(),
            since: *since,
            program: Program { units, ..Program::default() },
            keys,
            kind: match spec.name {
                "xreadgroup" => None,
                "xread" => Some(Kind::Stream),
                name if name.starts_with("bz") => Some(Kind::SortedSet),
                _ => Some(Kind::List),
            },
        };
        context.shared.waiters.wait(*ticket, self.id, command, trial);
    }

    fn attempt(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let blocked = self.blocked.as_mut()?;
        (blocked.phase, blocked.revision) = (Phase::Attempting, 0);
        if let Some(tracking) = self.tracking.as_mut().filter(|_| !blocked.command.spec.is_write()) {
            tracking.on_command(&blocked.command, self.db, context);
        }
        blocked.command.lend(|command| self.batch.add(self.db, &command));
        self.pending.push_back(Pending::Attempt);
        self.begin_batch(context)
    }

    pub(super) fn on_verdict(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let verdict = context.shared.waiters.take_verdict(self.id)?;
        let blocked = self.blocked.as_mut()?;
        match (verdict, blocked.phase) {
            (Verdict::Attempt, _) => return self.attempt(context),
            (Verdict::Empty, Phase::Ending) => self.give_up(&Reply::NullArray, context),
            (Verdict::Empty, _) => (blocked.phase, blocked.has_waited) = (Phase::Waiting, true),
        }
        None
    }

    /// An attempt has found nothing. `words` are those for the next one.
    pub(super) fn wait_again(&mut self, words: Vec<Bytes>, context: &mut ProcessorContext<'_>) {
        let Some(blocked) = &mut self.blocked else { return };
        let is_over = blocked.until.is_some_and(|until| until <= context.now);
        if let Some(reply) = blocked.unblocked.take().or(is_over.then_some(Reply::NullArray)) {
            return self.give_up(&reply, context);
        }
        (blocked.command.words, blocked.phase, blocked.has_waited) = (words, Phase::Waiting, true);
        let trial = Trial::After(blocked.revision);
        self.request_trial(trial, context);
    }

    /// Keeps the command waiting after an attempt has found an element, but no memory for its reply. Returns `false` if
    /// no command is blocked, or if its time is over. It must then fail, because a timeout would claim that there was
    /// no element.
    pub(super) fn wait_for_space(&mut self, context: &mut ProcessorContext<'_>) -> bool {
        let blocked = self.blocked.as_ref().filter(|blocked| blocked.until.is_none_or(|until| context.now < until));
        let Some(words) = blocked.map(|blocked| blocked.command.words.clone()) else { return false };
        self.wait_again(words, context);
        true
    }

    /// Checks for an element one last time. `revision` is the cluster's revision at a moment after the timeout.
    pub(super) fn try_last_time(&mut self, revision: u64, context: &mut ProcessorContext<'_>) {
        match self.blocked.as_mut().and_then(|blocked| blocked.unblocked.take()) {
            Some(reply) => self.give_up(&reply, context),
            None => self.request_trial(Trial::Last(revision), context),
        }
    }

    /// CLIENT UNBLOCK.
    pub(super) fn unblock(&mut self, error: Option<Error>, context: &mut ProcessorContext<'_>) {
        let reply = error.map_or(Reply::NullArray, Reply::Error);
        match (&mut self.blocked, &self.work) {
            (None, _) => {}
            (Some(_), Work::Nothing) => self.give_up(&reply, context),
            (Some(blocked), _) => blocked.unblocked = Some(reply),
        }
    }

    fn give_up(&mut self, reply: &Reply, context: &mut ProcessorContext<'_>) {
        self.end_block(context.shared);
        self.write(reply, context);
    }

    /// Forgets the blocked command. Returns whether there was one.
    pub(super) fn end_block(&mut self, shared: &mut Shared) -> bool {
        let Some(blocked) = self.blocked.take() else {
            return false;
        };
        shared.waiters.remove(blocked.ticket);
        shared.waiters.end_attempt(blocked.ticket, blocked.revision);
        shared.waiters.claims.withdraw(blocked.ticket);
        shared.blocked.remove(&self.id);
        true
    }
}
