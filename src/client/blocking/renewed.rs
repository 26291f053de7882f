//! What the guards of locks and leases share: renewals by a thread, and a last request that ends them.

use super::lookout::Lookout;
use super::{Client, Error};
use crate::lease::{Renewal, was_there};
use crate::{Cause, End, Failure};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{io, mem, process};
use synod_paxos::time::Time;
use synod_platform as platform;
use synod_proto::wire::RequestOp;

/// Longest wait for the next renewal without a look at the clock. Waits do not count while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A [`Renewal`] that several threads may look at.
#[derive(Clone, Debug)]
pub(super) struct Renewed {
    renewal: Arc<Mutex<Renewal>>,
    /// The process that has the lock or lease. Its forks do not have it.
    process: u32,
}

/// The thread that renews a lock or lease. It has the guard's client until it is stopped.
#[derive(Debug)]
pub(super) struct Renewer {
    thread: JoinHandle<Client>,
    is_ended: Arc<AtomicBool>,
    waker: Arc<mio::Waker>,
    process: u32,
}

impl Renewer {
    /// With a `lookout`, the thread also watches whether somebody breaks the lock.
    pub(super) fn start(mut client: Client, renewed: Renewed, lookout: Option<Lookout>) -> io::Result<Renewer> {
        let waker = client.pool.waker()?;
        let is_ended = Arc::new(AtomicBool::new(false));
        let must_end = Arc::clone(&is_ended);
        let thread = thread::Builder::new().name("renewals".into()).spawn(move || {
            renewed.keep_renewed(&mut client, lookout, &must_end);
            client
        })?;
        Ok(Renewer { thread, is_ended, waker, process: process::id() })
    }

    /// Ends the renewals, and returns the client. `None`: this process is a fork, which has neither.
    pub(super) fn stop(self) -> Option<Client> {
        if self.process != process::id() {
            mem::forget(self.thread); // the handle names a thread of the parent
            return None;
        }

        self.is_ended.store(true, Ordering::SeqCst);
        let _ = self.waker.wake(); // otherwise the thread ends after `SLEEP_MAX`
        Some(self.thread.join().expect("the renewals do not panic"))
    }
}

impl Renewed {
    pub(super) fn new(renewal: Renewal) -> Renewed {
        Renewed { renewal: Arc::new(Mutex::new(renewal)), process: process::id() }
    }

    pub(super) fn renewal(&self) -> MutexGuard<'_, Renewal> {
        self.renewal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn time_left(&self) -> Duration {
        if self.is_own() { self.renewal().time_left(now()) } else { Duration::ZERO }
    }

    pub(super) fn must_end_within(&self) -> Option<Duration> {
        self.renewal().must_end_within(now())
    }

    pub(super) fn is_own(&self) -> bool {
        self.process == process::id()
    }

    /// Renews if that is due.
    fn renew(&self, client: &mut Client) {
        let renewal = self.renewal().clone();
        let sent = now();
        if renewal.is_over() || sent < renewal.renew_at() {
            return;
        }

        // Renew even if no time is left: log time stops while there is no leader, so the lock or lease may still exist.
        let timeout = match renewal.time_left(sent) {
            Duration::ZERO => Duration::MAX,
            left => left,
        };

        // `Renewal` has its own retries. If this call waited for space, the lock would be lost before the refusal is known.
        let end = client.within_quota(|client| client.run_within(renewal.request(), timeout));
        let end = end.unwrap_or_else(|error| End::Unknown(Failure::new(Cause::ConnectionLost, error.to_string())));
        self.renewal().on_answer(sent, now(), end);
    }

    /// Renews until `is_ended` is set.
    fn keep_renewed(&self, client: &mut Client, mut lookout: Option<Lookout>, is_ended: &AtomicBool) {
        while !is_ended.load(Ordering::SeqCst) && !self.renewal().is_over() {
            let wait = self.renewal().renew_at().since(now()).min(SLEEP_MAX);
            match &mut lookout {
                Some(lookout) => self.watch(client, lookout, wait),
                None => client.idle(wait),
            }
            if !is_ended.load(Ordering::SeqCst) {
                self.renew(client);
            }
        }
    }

    /// Waits at most `timeout` for the news that the lock is gone.
    fn watch(&self, client: &mut Client, lookout: &mut Lookout, timeout: Duration) {
        lookout.open(client, &self.renewal());
        // Replies that have arrived during a renewal must not wait for the timeout.
        client.idle(if client.watch_replies.is_empty() { timeout } else { Duration::ZERO });
        if lookout.has_seen_loss(client) {
            self.renewal().on_gone(now());
        }
    }

    /// Sends the request that ends the lock or lease, and returns whether that was there until then. Nothing is sent if it
    /// has gone.
    pub(super) fn end(&self, client: &mut Client, request: RequestOp) -> Result<bool, Error> {
        let renewal = self.renewal().clone();
        let time_left = renewal.expires_at().since(now());
        if renewal.is_gone() || time_left.is_zero() {
            return Ok(false);
        }
        let end = client.run_within(request, time_left).map_err(Error::Io)?;
        let was_there = was_there(&end) == Some(true);
        client.result(Ok(end)).map(|_| was_there)
    }
}

/// The clock of locks and leases. It also counts while the machine is suspended, as the clocks of the others do.
pub(super) fn now() -> Time {
    Time::ZERO + platform::boottime()
}
