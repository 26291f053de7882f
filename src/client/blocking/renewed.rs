//! What the guards of locks and leases share: renewals by calls or by a thread, and a last request that ends them.

use super::{Client, Error};
use crate::lease::{Renewal, was_there};
use crate::{Cause, End, Failure};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, process, thread};
use synod_paxos::time::Time;
use synod_platform as platform;
use synod_proto::wire::RequestOp;

/// Longest wait for the next renewal without a look at the clock. Waits do not count while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// A [`Renewal`] that several threads may look at.
#[derive(Debug)]
pub(super) struct Renewed {
    renewal: Mutex<Renewal>,
    /// The process that has the lock or lease. Its forks do not have it.
    process: u32,
}

impl Renewed {
    pub(super) fn new(renewal: Renewal) -> Renewed {
        Renewed { renewal: Mutex::new(renewal), process: process::id() }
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

    fn is_own(&self) -> bool {
        self.process == process::id()
    }

    /// Renews if that is due.
    pub(super) fn renew(&self, client: &mut Client) {
        let renewal = self.renewal().clone();
        let sent = now();
        if !self.is_own() || renewal.is_over() || sent < renewal.renew_at() {
            return;
        }

        // Renew even if no time is left: log time stops while there is no leader, so the lock or lease may still exist.
        let timeout = match renewal.time_left(sent) {
            Duration::ZERO => Duration::MAX,
            left => left,
        };

        let end = client.run_within(renewal.request(), timeout);
        let end = end.unwrap_or_else(|error| End::Unknown(Failure::new(Cause::ConnectionLost, error.to_string())));
        self.renewal().on_answer(sent, now(), end);
    }

    /// Runs `work` while a thread renews.
    pub(super) fn during<T>(&self, client: &mut Client, work: impl FnOnce() -> T) -> io::Result<T> {
        let (end, is_ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let _end = end; // dropped after the work, also if that panics
            let renewals = move || self.keep_renewed(client, &is_ended);
            thread::Builder::new().name("renewals".into()).spawn_scoped(scope, renewals)?;
            Ok(work())
        })
    }

    /// Renews until the other end of the channel is dropped.
    fn keep_renewed(&self, client: &mut Client, is_ended: &Receiver<()>) {
        while !self.renewal().is_over() {
            let wait = self.renewal().renew_at().since(now()).min(SLEEP_MAX);
            if is_ended.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            self.renew(client);
        }
    }

    /// Sends the request that ends the lock or lease, and returns whether that was there until then. Nothing is sent if it
    /// has gone, or belongs to the parent process.
    pub(super) fn end(&self, client: &mut Client, request: RequestOp) -> Result<bool, Error> {
        let renewal = self.renewal().clone();
        let time_left = renewal.expires_at().since(now());
        if renewal.is_gone() || time_left.is_zero() || !self.is_own() {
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
