//! The thread of an async client: one [`Pool`], which takes its work from the [`Mailbox`] and wakes the futures.
//!
//! Calls, watches and jobs have a client machine each, and so a connection each. A long list of changes then delays no
//! call, and a flood of calls delays no renewal of a lock. The holders of locks watch through the machine of the jobs. A
//! further connection could take a node's last place, which the renewals need after a failover.

use super::jobs::Jobs;
use super::mailbox::{Command, Mailbox, Queued, Reply, Request, abandon, answer, closed};
use super::signal::Signal;
use super::watch::Backlog;
use super::{CALLS_MAX, Error};
use crate::holding::{Watcher, now};
use crate::options::{CLOSE_TIMEOUT, FOREVER, with_own_ids};
use crate::outcome::{Cause, End, Failure};
use crate::{ClientMachine, Completion, Options, Pool, Security, calls};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::{io, mem, thread};
use synod_proto::wire::{RequestOp, Served};

/// The clients of the pool.
const CALLS: usize = 0;
const WATCHES: usize = 1;
const JOBS: usize = 2;

struct Driver {
    pool: Pool,
    mailbox: Arc<Mailbox>,
    /// The open operations, by token.
    calls: BTreeMap<u64, Reply>,
    /// Each watch has the client that runs it.
    watches: BTreeMap<u64, (usize, Signal<Backlog>)>,
    job_calls: BTreeMap<u64, Reply>,
    jobs: Jobs,
    /// The error that has ended the thread.
    error: Option<io::Error>,
}

/// Starts the thread.
pub(super) fn spawn(endpoints: &[String], options: &Options, security: Security) -> io::Result<Arc<Mailbox>> {
    let mut pool = Pool::with_security(security)?;
    let machine = || with_own_ids(options.clone()).map(|options| ClientMachine::new(endpoints.to_vec(), options));
    // The order is that of the indexes `CALLS`, `WATCHES` and `JOBS`.
    for machine in [machine()?, machine()?, machine()?.eager_for_members()] {
        pool.add(machine);
    }

    let mailbox = Arc::new(Mailbox::new(pool.waker()?, options.timeout));
    let mut driver = Driver {
        pool,
        mailbox: mailbox.clone(),
        calls: BTreeMap::new(),
        watches: BTreeMap::new(),
        job_calls: BTreeMap::new(),
        jobs: Jobs::default(),
        error: None,
    };

    // The thread keeps its error in the driver, whose `drop` reports it to the calls that are still open.
    let run = move || driver.error = driver.run().err();
    thread::Builder::new().name("synod-client".into()).spawn(run)?;
    Ok(mailbox)
}

impl Driver {
    /// The thread's loop. After the client begins to close, it runs until all calls and jobs have ended.
    fn run(&mut self) -> io::Result<()> {
        let mut completions = Vec::new();
        let mut was_closing = false;
        loop {
            let (commands, is_closing) = self.mailbox.take_commands();
            for command in commands {
                self.on_command(command);
            }
            self.admit_calls();

            if is_closing && !was_closing {
                // Wake each job once, so that it notices that the client is closing and ends.
                was_closing = true;
                self.jobs.wake_all();
            }
            if is_closing && self.calls.is_empty() && self.jobs.is_empty() {
                break;
            }

            let deadlines = [self.mailbox.first_deadline(), self.jobs.fire_timers(now())];
            let wait = deadlines.into_iter().flatten().min().map(|until| until.since(now()));
            self.pool.turn(wait.map(|wait| self.pool.now() + wait), &mut completions)?;
            for ended in completions.drain(..) {
                self.on_completion(ended);
            }
        }

        for (token, (client, _)) in &self.watches {
            self.pool.unwatch(*client, *token);
        }
        self.pool.close(CLOSE_TIMEOUT, &mut completions)
    }

    /// Begins queued calls while there is room, and refuses those that have waited too long.
    fn admit_calls(&mut self) {
        let now = now();
        loop {
            let has_room = self.calls.len() < CALLS_MAX;
            match self.mailbox.take_call(|call| has_room || call.until <= now) {
                None => return,
                Some((token, call)) if has_room => self.begin(token, call),
                Some((_, call)) => {
                    let detail = format!("the call waited {:?} behind earlier ones", call.timeout);
                    call.refuse(Failure::new(Cause::TooManyOperations, detail));
                }
            }
        }
    }

    fn begin(&mut self, token: u64, call: Queued) {
        let now = self.pool.now();
        self.calls.insert(token, call.reply);
        match call.request {
            Request::Run(op) => self.pool.submit(now, CALLS, token, op, call.timeout),
            Request::Settle(write) => self.pool.settle(now, CALLS, token, write, call.timeout),
        }
    }

    /// Carries out a command from the mailbox. The machines for watches and jobs first learn which members the others
    /// have found.
    fn on_command(&mut self, command: Command) {
        match command {
            Command::Watch { token, watcher, range, backlog } => {
                let client = match watcher {
                    Watcher::Program => WATCHES,
                    Watcher::Holder => JOBS,
                };
                self.pool.share_members(CALLS, WATCHES);
                self.pool.share_members(JOBS, WATCHES);

                let after = backlog.with(|backlog| backlog.received());
                self.watches.insert(token, (client, backlog));
                let op = RequestOp::Watch { range, after };
                self.pool.submit(self.pool.now(), client, token, op, FOREVER);
            }
            Command::Unwatch { token } => self.unwatch(token),
            Command::Outage { token, reply } => {
                let outage = self.pool.machine(WATCHES).outage(self.pool.now(), token);
                reply.update(|reply| *reply = Some(outage));
            }
            Command::Spawn { token, job } => {
                self.pool.share_members(CALLS, JOBS);
                self.jobs.spawn(token, job, self.mailbox.clone());
            }
            Command::Poll { token } => self.jobs.poll(token),
            Command::WakeAt { at, token, waker } => self.jobs.wake_at(at, token, waker),
            Command::Run { token, op, timeout, reply } => {
                self.job_calls.insert(token, reply);
                self.pool.submit(self.pool.now(), JOBS, token, op, timeout);
            }
        }
    }

    fn unwatch(&mut self, token: u64) {
        if let Some((client, _)) = self.watches.remove(&token) {
            self.pool.unwatch(client, token);
        }
    }

    fn on_completion(&mut self, Completion { client, token, end, .. }: Completion) {
        if let Some(reply) = self.calls.remove(&token).or_else(|| self.job_calls.remove(&token)) {
            let is_unknown = matches!(end, End::Unknown(_));
            let write = is_unknown.then(|| self.pool.unknown_write(client, token));
            return answer(&reply, end, write.flatten());
        }
        let Some((_, backlog)) = self.watches.get(&token) else {
            return; // the watch was paused or dropped earlier in this turn
        };
        let has_room = backlog.update(|backlog| match end {
            End::Done(Served::Changes(changes)) => backlog.push(changes),
            end => {
                backlog.end(Error::NotDone(calls::watch_failure(end)));
                false
            }
        });
        if !has_room {
            self.unwatch(token);
        }
    }
}

/// Ends everything that still waits, also after a panic.
impl Drop for Driver {
    fn drop(&mut self) {
        let mut watches: Vec<_> = mem::take(&mut self.watches).into_values().map(|(_, backlog)| backlog).collect();
        for command in self.mailbox.stop() {
            match command {
                Command::Watch { backlog, .. } => watches.push(backlog),
                // `Some(None)` answers the question with "no outage", so that the asker stops waiting.
                Command::Outage { reply, .. } => reply.update(|reply| *reply = Some(None)),
                // Only jobs wait for these commands. The jobs are dropped below, which ends the waits of their guards.
                Command::Unwatch { .. }
                | Command::Spawn { .. }
                | Command::Poll { .. }
                | Command::WakeAt { .. }
                | Command::Run { .. } => {}
            }
        }

        for backlog in watches {
            backlog.update(|backlog| backlog.end(Error::NotDone(closed())));
        }

        let why = self.error.as_ref().map(ToString::to_string);
        for reply in self.calls.values() {
            abandon(reply, why.as_deref().unwrap_or("the client's thread has panicked"));
        }

        self.jobs = Jobs::default();
        self.mailbox.has_ended.update(|has_ended| *has_ended = true);
    }
}
