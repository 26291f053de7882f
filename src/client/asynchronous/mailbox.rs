//! What the handles of a client pass to its thread: calls that wait to be sent, and commands.
//!
//! Every item belongs to a future, stream or guard of the program, and a dropped future withdraws its call. So the
//! mailbox holds no more than the program does.

use super::Error;
use super::jobs::Job;
use super::signal::{Signal, lock};
use super::watch::Backlog;
use crate::holding::{Watcher, now};
use crate::outcome::{Cause, End, Failure, Outage};
use crate::{WriteId, calls};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{io, mem, process};
use synod_paxos::time::Time;
use synod_proto::kv::Range;
use synod_proto::wire::{RequestOp, Served};

/// What a call asks for.
#[derive(Debug)]
pub(super) enum Request {
    Run(RequestOp),
    Settle(WriteId),
}

/// The result of a call, once it has one.
pub(super) type Reply = Signal<Option<Result<Served, Error>>>;

/// A call that the thread has not taken yet.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) request: Request,
    pub(super) timeout: Duration,
    /// The call is refused if it is still queued at this time.
    pub(super) until: Time,
    pub(super) reply: Reply,
}

/// Work for the thread that never waits.
#[derive(Debug)]
pub(super) enum Command {
    /// Begins or resumes a watch.
    Watch {
        token: u64,
        watcher: Watcher,
        range: Range,
        backlog: Signal<Backlog>,
    },
    Unwatch {
        token: u64,
    },
    /// Asks why no node serves a watch.
    Outage {
        token: u64,
        reply: Signal<Option<Option<Outage>>>,
    },
    /// Starts a job.
    Spawn {
        token: u64,
        job: Job,
    },
    /// Continues a job.
    Poll {
        token: u64,
    },
    /// Sets a timer for a job.
    WakeAt {
        at: Time,
        token: u64,
        waker: Waker,
    },
    /// Begins an operation for a job.
    Run {
        token: u64,
        op: RequestOp,
        timeout: Duration,
        reply: Reply,
    },
}

#[derive(Debug, Default)]
struct Mail {
    /// By token, so the oldest comes first.
    calls: BTreeMap<u64, Queued>,
    commands: Vec<Command>,
    last_token: u64,
    /// Whether the thread will look at the mail without another wake-up.
    is_woken: bool,
    /// No more calls are accepted.
    is_closing: bool,
    /// The thread takes no more mail.
    is_stopped: bool,
}

/// The link between the handles and the thread.
#[derive(Debug)]
pub(super) struct Mailbox {
    mail: Mutex<Mail>,
    waker: Arc<mio::Waker>,
    /// The process that has the thread. Its forks do not.
    process: u32,
    /// The timeout of the options.
    pub(super) timeout: Duration,
    /// Set when the thread has ended.
    pub(super) has_ended: Signal<bool>,
}

/// The future of one call.
#[derive(Debug)]
pub(super) struct Pending {
    mailbox: Arc<Mailbox>,
    /// `None`: there is nothing to withdraw.
    token: Option<u64>,
    reply: Reply,
}

impl Mailbox {
    pub(super) fn new(waker: Arc<mio::Waker>, timeout: Duration) -> Mailbox {
        Mailbox { mail: Mutex::default(), waker, process: process::id(), timeout, has_ended: Signal::new(false) }
    }

    /// Whether this process has the thread. In a fork, the thread is gone and may have left any mutex locked.
    pub(super) fn is_own(&self) -> bool {
        self.process == process::id()
    }

    /// Changes the mail and wakes the thread.
    fn post<R>(&self, change: impl FnOnce(&mut Mail) -> Result<R, Failure>) -> Result<R, Failure> {
        if !self.is_own() {
            let detail = "it belongs to the parent process; connect again after a fork";
            return Err(Failure::new(Cause::Closed, detail));
        }

        let mut mail = lock(&self.mail);
        if mail.is_stopped {
            return Err(closed());
        }
        let result = change(&mut mail)?;

        // Only the first change since the thread last took its mail needs to wake it.
        if !mem::replace(&mut mail.is_woken, true) {
            drop(mail);
            // This fails only if the poll is broken, which the thread notices itself.
            let _ = self.waker.wake();
        }
        Ok(result)
    }

    /// Queues a call.
    pub(super) fn submit(self: &Arc<Mailbox>, request: Request) -> Pending {
        let reply = Reply::new(None);
        let queued = Queued { request, timeout: self.timeout, until: now() + self.timeout, reply: reply.clone() };
        let token = self.post(|mail| {
            if mail.is_closing {
                return Err(closed());
            }
            mail.last_token += 1;
            mail.calls.insert(mail.last_token, queued);
            Ok(mail.last_token)
        });

        let token = match token {
            Ok(token) => Some(token),
            Err(failure) => {
                reply.with(|reply| *reply = Some(Err(Error::NotDone(failure))));
                None
            }
        };
        Pending { mailbox: self.clone(), token, reply }
    }

    /// Passes a command to the thread, with a new token that it may use.
    ///
    /// # Errors
    /// The thread has ended.
    pub(super) fn command(&self, command: impl FnOnce(u64) -> Command) -> Result<u64, Failure> {
        self.post(|mail| {
            mail.last_token += 1;
            mail.commands.push(command(mail.last_token));
            Ok(mail.last_token)
        })
    }

    /// Starts a job, unless the client is closing.
    pub(super) fn spawn(&self, job: Job) -> Result<(), Failure> {
        if self.is_own() && self.is_closing() {
            return Err(closed());
        }
        self.command(|token| Command::Spawn { token, job }).map(drop)
    }

    pub(super) fn is_closing(&self) -> bool {
        lock(&self.mail).is_closing
    }

    /// Refuses further calls, and lets the thread end once the earlier ones have.
    pub(super) fn close(&self) {
        // After an error, there is no thread.
        let _ = self.post(|mail| {
            mail.is_closing = true;
            Ok(())
        });
    }

    /// For the thread: takes the commands, and says whether the client is closing. Later mail wakes the thread again.
    pub(super) fn take_commands(&self) -> (Vec<Command>, bool) {
        let mut mail = lock(&self.mail);
        mail.is_woken = false;
        (mem::take(&mut mail.commands), mail.is_closing)
    }

    /// For the thread: takes the oldest call if `wants` it.
    pub(super) fn take_call(&self, wants: impl FnOnce(&Queued) -> bool) -> Option<(u64, Queued)> {
        let mut mail = lock(&self.mail);
        let first = mail.calls.first_entry().filter(|first| wants(first.get()))?;
        Some(first.remove_entry())
    }

    /// For the thread: when the oldest call has waited too long.
    pub(super) fn first_deadline(&self) -> Option<Time> {
        let mail = lock(&self.mail);
        mail.calls.first_key_value().map(|(_, call)| call.until)
    }

    /// For the thread: refuses all further mail, and the calls that are queued. Returns the remaining commands.
    pub(super) fn stop(&self) -> Vec<Command> {
        let mut mail = lock(&self.mail);
        mail.is_stopped = true;
        let calls = mem::take(&mut mail.calls);
        let commands = mem::take(&mut mail.commands);
        drop(mail);
        for call in calls.into_values() {
            call.refuse(closed());
        }
        commands
    }
}

impl Queued {
    /// Ends a call that was never sent.
    pub(super) fn refuse(self, failure: Failure) {
        answer(&self.reply, End::NotDone(failure), None);
    }
}

/// Ends a call. `write`: the token for settling it, if it is unknown.
pub(super) fn answer(reply: &Reply, end: End, write: Option<WriteId>) {
    reply.update(|reply| *reply = Some(calls::result(end, write)));
}

/// Ends a call that may have been sent, because the thread has failed.
pub(super) fn abandon(reply: &Reply, why: &str) {
    reply.update(|reply| *reply = Some(Err(Error::Io(io::Error::other(why)))));
}

impl Future for Pending {
    type Output = Result<Served, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.reply.poll(context, Option::take));
        self.token = None;
        Poll::Ready(result)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(token) = self.token
            && self.mailbox.is_own()
        {
            // Dropped after the mutex is released: the call's waker may own other futures of this client.
            let withdrawn = lock(&self.mailbox.mail).calls.remove(&token);
            drop(withdrawn);
        }
    }
}

pub(super) fn closed() -> Failure {
    Failure::new(Cause::Closed, "")
}
