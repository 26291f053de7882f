//! A lock or lease that is held: its renewals, the watch by which a holder learns that somebody has broken its lock, and
//! the last request.

use super::{News, Runner, Watcher, now};
use crate::lease::{Renewal, was_there};
use crate::lock::hold::{Hold, loss_of};
use crate::options::{LEAVE_TIMEOUT, REWATCH_PAUSE};
use crate::results::Error;
use crate::{Cause, End, Failure, calls};
use std::process;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use synod_proto::wire::RequestOp;

/// A lock or lease with its [`Renewal`], which several threads may look at.
#[derive(Clone, Debug)]
pub(crate) struct Renewed {
    renewal: Arc<Mutex<Renewal>>,
    /// The lock, as it was at the start. `None`: this is a lease.
    hold: Option<Box<Hold>>,
    /// The process that has the lock or lease. Its forks do not have it.
    process: u32,
}

impl Renewed {
    pub(crate) fn new(renewal: Renewal, hold: Option<Box<Hold>>) -> Renewed {
        Renewed { renewal: Arc::new(Mutex::new(renewal)), hold, process: process::id() }
    }

    fn renewal(&self) -> MutexGuard<'_, Renewal> {
        self.renewal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn time_left(&self) -> Duration {
        if self.process == process::id() {
            self.renewal().time_left(now())
        } else {
            Duration::ZERO
        }
    }

    pub(crate) fn must_end_within(&self) -> Option<Duration> {
        self.renewal().must_end_within(now())
    }

    /// Why the lock or lease is not certain to exist any more.
    pub(crate) fn loss(&self) -> Failure {
        if self.hold.is_some() {
            loss_of(&self.renewal())
        } else {
            self.renewal().loss()
        }
    }

    /// Renews until the runner must stop, or no renewal can help any more.
    pub(crate) async fn keep<R: Runner>(&self, runner: &mut R) {
        let hold = self.hold.as_deref();
        // `None`: the watch is open, or this is a lease, which has none.
        let mut watch_at = hold.map(|_| now() + R::WATCH_AFTER);
        while runner.check_stop().is_ok() {
            let renewal = self.renewal().clone();
            let start = now();
            let time_to_renew = R::time_to_renew(&renewal, start);
            if renewal.is_over() || time_to_renew.is_zero() {
                break;
            }

            if start >= renewal.renew_at() {
                let end = runner.run(renewal.request(), time_to_renew).await;
                let end =
                    end.unwrap_or_else(|error| End::Unknown(Failure::new(Cause::ConnectionLost, error.to_string())));
                self.renewal().on_answer(start, now(), end);
                continue;
            }

            if let Some(hold) = hold
                && watch_at.is_some_and(|at| at <= start)
            {
                let (range, after) = hold.watched(&renewal);
                watch_at = runner.watch(Watcher::Holder, range, after).err().map(|_| start + REWATCH_PAUSE);
            }

            let until = renewal.renew_at().min(start + time_to_renew);
            match runner.wait(watch_at.map_or(until, |at| at.min(until))).await {
                News::Nothing => {}
                News::Changes(changes) => {
                    if hold.is_some_and(|hold| changes.iter().any(|change| hold.is_ended_by(change))) {
                        self.renewal().on_gone(now());
                    }
                }
                News::WatchEnded => {
                    runner.unwatch();
                    watch_at = hold.map(|_| now() + REWATCH_PAUSE);
                }
            }
        }
        runner.unwatch();
    }

    /// Sends the request that ends the lock or lease, unless that has gone. Returns whether it was there until then.
    pub(crate) async fn end(&self, runner: &mut impl Runner, request: RequestOp) -> Result<bool, Error> {
        let renewal = self.renewal().clone();
        let time_left = renewal.expires_at().since(now());
        let mut was_held = false;
        if !renewal.is_gone() && !time_left.is_zero() {
            let end = runner.run(request, time_left).await.map_err(Error::Io)?;
            was_held = was_there(&end) == Some(true);
            calls::result(end, runner.unknown_write())?;
        }

        if let Some(clean_up) = self.hold.as_deref().and_then(Hold::clean_up) {
            let _ = runner.run(clean_up, LEAVE_TIMEOUT).await;
        }
        Ok(was_held)
    }
}
