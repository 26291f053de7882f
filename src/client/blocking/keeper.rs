//! The I/O of a lock or lease: a client of its own, which waits on the caller's thread and renews on another.

use super::{Client, Error, Watch};
use crate::holding::{News, Renewed, Runner, SLEEP_MAX, Watcher, now};
use crate::lease::Renewal;
use crate::options::FOREVER;
use crate::{End, WriteId};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{io, mem, process};
use synod_paxos::time::Time;
use synod_proto::kv::Range;
use synod_proto::wire::{RequestOp, Served};

/// The token of a holder's watch. Those of a client's operations begin at 1.
pub(super) const WATCH_TOKEN: u64 = 0;
/// Longest wait for another holder between two looks at the flag that interrupts the client.
const WAIT_MAX: Duration = Duration::from_millis(200);

/// A [`Runner`] that blocks.
#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) client: Client,
    /// The watch of a waiter. That of a holder is an operation of `client`.
    watch: Option<Watch>,
    /// Ends the renewals.
    is_ended: Arc<AtomicBool>,
}

/// The thread that renews a lock or lease. It has the keeper until it is stopped.
#[derive(Debug)]
pub(super) struct Renewer {
    thread: JoinHandle<Keeper>,
    is_ended: Arc<AtomicBool>,
    waker: Arc<mio::Waker>,
    process: u32,
}

/// Runs a future whose runner is a [`Keeper`].
pub(super) fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a keeper blocks instead"),
    }
}

impl Keeper {
    pub(super) fn new(client: Client) -> Keeper {
        Keeper { client, watch: None, is_ended: Arc::default() }
    }

    /// Starts the thread that renews.
    pub(super) fn renew(mut self, renewed: Renewed) -> io::Result<Renewer> {
        let waker = self.client.pool.waker()?;
        let is_ended = Arc::clone(&self.is_ended);
        let thread = thread::Builder::new().name("renewals".into()).spawn(move || {
            // `Renewal` has its own retries. If a request waited for space, the lock would be lost before the refusal is known.
            self.client.pool.set_waits_for_quota(0, false);
            complete(renewed.keep(&mut self));
            self.client.pool.set_waits_for_quota(0, true);
            self
        })?;
        Ok(Renewer { thread, is_ended, waker, process: process::id() })
    }
}

impl Renewer {
    /// Ends the renewals, and returns the keeper. `None`: this process is a fork, which has neither.
    pub(super) fn stop(self) -> Option<Keeper> {
        if self.process != process::id() {
            mem::forget(self.thread); // the handle names a thread of the parent
            return None;
        }

        self.is_ended.store(true, Ordering::SeqCst);
        let _ = self.waker.wake(); // otherwise the thread ends after `SLEEP_MAX`
        Some(self.thread.join().expect("the renewals do not panic"))
    }
}

impl Runner for Keeper {
    const WATCH_AFTER: Duration = Duration::ZERO;

    /// Renews even if no time is left: log time stops while there is no leader, so the lock or lease may still exist.
    fn time_to_renew(renewal: &Renewal, now: Time) -> Duration {
        match renewal.time_left(now) {
            Duration::ZERO => Duration::MAX,
            left => left,
        }
    }

    async fn run(&mut self, op: RequestOp, timeout: Duration) -> io::Result<End> {
        let payload_bytes = op.payload_bytes();
        Ok(self.client.run_within(op, timeout)?.with_transit_note(payload_bytes))
    }

    fn unknown_write(&self) -> Option<WriteId> {
        self.client.unknown_write()
    }

    fn watch(&mut self, watcher: Watcher, range: Range, after: u64) -> io::Result<()> {
        let pool = &mut self.client.pool;
        match watcher {
            Watcher::Program => self.watch = Some(self.client.watch_after(range, after)?),
            Watcher::Holder => pool.submit(pool.now(), 0, WATCH_TOKEN, RequestOp::Watch { range, after }, FOREVER),
        }
        Ok(())
    }

    fn unwatch(&mut self) {
        self.watch = None;
        self.client.pool.unwatch(0, WATCH_TOKEN);
    }

    async fn wait(&mut self, until: Time) -> News {
        let Client { pool, watch_replies, interrupt, .. } = &mut self.client;
        let timeout = until.since(now()).min(if interrupt.is_some() { WAIT_MAX } else { SLEEP_MAX });
        if let Some(watch) = &mut self.watch {
            return match watch.next_within(timeout) {
                Ok(None) => News::Nothing,
                Ok(Some(change)) => News::Changes(vec![change]),
                Err(_) => News::WatchEnded,
            };
        }

        // Replies that have arrived during a renewal must not wait for the timeout.
        if watch_replies.is_empty() {
            let mut completions = Vec::new();
            if pool.turn(Some(pool.now() + timeout), &mut completions).is_err() {
                thread::sleep(timeout); // the next request reports the error
            }
            watch_replies.extend(completions.into_iter().map(|completion| completion.end));
        }
        match watch_replies.pop_front() {
            None => News::Nothing,
            Some(End::Done(Served::Changes(list))) => News::Changes(list.changes),
            Some(_) => News::WatchEnded,
        }
    }

    fn check_stop(&self) -> Result<(), Error> {
        if self.client.is_interrupted() || self.is_ended.load(Ordering::SeqCst) {
            return Err(Error::Io(io::ErrorKind::Interrupted.into()));
        }
        Ok(())
    }

    fn ignore_interrupts(&mut self) {
        self.client.interrupt = None;
    }
}
