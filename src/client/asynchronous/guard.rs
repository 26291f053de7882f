//! What locks and leases share: a guard for the program, and a keeper that acquires, renews and ends the lock or lease as
//! a [job](super::jobs).
//!
//! The guard exists before the acquisition has begun. So dropping the future of `lock` is the same as dropping the lock,
//! and the keeper cleans up after both.

use super::jobs::Job;
use super::lookout::Lookout;
use super::mailbox::{Command, Mailbox, Reply, closed, now};
use super::signal::Signal;
use super::{Client, Error};
use crate::lease::{Renewal, notice, was_there};
use crate::lock::hold::Hold;
use crate::options::LEAVE_TIMEOUT;
use crate::{Cause, End, Failure, calls};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// Longest wait without a look at the clock. The thread's timers do not count while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// What guard and keeper share.
#[derive(Debug, Default)]
struct State {
    /// `None`: not acquired yet.
    renewal: Option<Renewal>,
    /// Why the work must end.
    loss: Option<Failure>,
    /// The program no longer wants it.
    is_given_up: bool,
    /// The request that ends it, if that is not the usual one.
    last_request: Option<RequestOp>,
    /// The result of that request: whether it was there until then.
    ended: Option<Result<bool, Error>>,
    is_keeper_gone: bool,
}

/// The program's side.
#[derive(Debug)]
pub(super) struct Guard {
    state: Signal<State>,
    client: Client,
}

/// The thread's side. `T`: the result of the acquisition.
pub(super) struct Keeper<T> {
    pub(super) mailbox: Arc<Mailbox>,
    state: Signal<State>,
    acquired: Signal<Option<Result<T, Error>>>,
}

impl Guard {
    /// Starts a job, and waits until it has called [`Keeper::report`] or [`Keeper::keep`].
    pub(super) async fn acquire<T: Send + 'static, F: Future<Output = ()> + Send + 'static>(
        client: &Client,
        job: impl FnOnce(Keeper<T>) -> F,
    ) -> Result<(Guard, T), Error> {
        let mailbox = client.mailbox();
        let acquired = Signal::new(None);
        let guard = Guard { state: Signal::default(), client: client.clone() };
        let job = Job(Box::pin(job(Keeper {
            mailbox: mailbox.clone(),
            state: guard.state.clone(),
            acquired: acquired.clone(),
        })));
        mailbox.spawn(job).map_err(Error::NotDone)?;
        Ok((guard, acquired.wait(Option::take).await?))
    }

    pub(super) fn time_left(&self) -> Duration {
        if !self.client.mailbox().is_own() {
            return Duration::ZERO;
        }
        let left = |state: &mut State| Some(state.renewal.as_ref()?.time_left(now()));
        self.state.with(left).unwrap_or_default()
    }

    pub(super) fn lost(&self) -> impl Future<Output = Failure> + Send + use<> {
        let state = self.state.clone();
        async move { state.wait(|state| state.loss.clone()).await }
    }

    /// Whether this process has the lock or lease. Its forks do not.
    pub(super) fn is_own(&self) -> bool {
        self.client.mailbox().is_own()
    }

    /// Ends the lock or lease, and returns whether it was there until then.
    pub(super) async fn end(self, last_request: Option<RequestOp>) -> Result<bool, Error> {
        if !self.is_own() {
            return Ok(false);
        }
        self.state.update(|state| (state.is_given_up, state.last_request) = (true, last_request));
        let result = |state: &mut State| {
            let otherwise = state.is_keeper_gone.then(|| Err(Error::NotDone(closed())));
            state.ended.take().or(otherwise)
        };
        self.state.wait(result).await
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.is_own() {
            self.state.update(|state| state.is_given_up = true);
        }
    }
}

impl<T> Keeper<T> {
    /// Ends the acquisition.
    pub(super) fn report(&self, result: Result<T, Error>) {
        self.acquired.update(|acquired| *acquired = Some(result));
    }

    /// Whether the guard was dropped or the client is closing.
    pub(super) fn must_stop(&self) -> bool {
        self.state.with(|state| state.is_given_up) || self.mailbox.is_closing()
    }

    /// Runs an operation ahead of the program's calls, with the timeout of the options or a shorter one.
    pub(super) async fn run(&self, op: RequestOp, timeout: Duration) -> End {
        let reply = Reply::new(None);
        let timeout = timeout.min(self.mailbox.timeout);
        let command = |token| Command::Run { token, op, timeout, reply: reply.clone() };
        if let Err(failure) = self.mailbox.command(command) {
            return End::NotDone(failure);
        }

        match reply.wait(Option::take).await {
            Ok(served) => End::Done(served),
            Err(Error::NotDone(failure)) => End::NotDone(failure),
            Err(Error::Unknown(failure)) => End::Unknown(failure),
            Err(Error::Io(error)) => End::Unknown(Failure::new(Cause::ConnectionLost, error.to_string())),
        }
    }

    /// Waits for `event`, and returns its result. Returns `None` if `until` has come, a second has passed
    /// (`SLEEP_MAX`), or the keeper must stop.
    pub(super) async fn wait<R>(&self, until: Time, mut event: impl FnMut(&Context<'_>) -> Poll<R>) -> Option<R> {
        let at = until.min(now() + SLEEP_MAX);
        let mut has_timer = false;
        poll_fn(|context| {
            let given_up = self.state.poll(context, |state| state.is_given_up.then_some(()));
            if given_up.is_ready() || self.mailbox.is_closing() || now() >= at {
                return Poll::Ready(None);
            }

            if !has_timer {
                has_timer = true;
                let waker = context.waker().clone();
                // The mailbox refuses commands only after the client's thread has stopped, and this code runs on that
                // thread.
                let _ = self.mailbox.command(|token| Command::WakeAt { at, token, waker });
            }
            event(context).map(Some)
        })
        .await
    }

    /// Reports that the lock or lease is acquired, and renews it until the guard is dropped. Then it sends
    /// `last_request` to end it, unless the guard has supplied another request. `hold`: the lock, if it is one.
    pub(super) async fn keep(
        self,
        acquired: T,
        mut renewal: Renewal,
        last_request: RequestOp,
        loss_of: fn(&Renewal) -> Failure,
        hold: Option<&Hold>,
    ) {
        let mut acquired = Some(acquired);
        let mut lookout = hold.map(Lookout::new);
        loop {
            let is_lost = renewal.must_end_within(now()).is_some();
            self.state.with(|state| state.renewal = Some(renewal.clone()));
            if is_lost {
                self.lose(loss_of(&renewal));
            }
            // Report success only now, in the first iteration, so that the guard already sees the renewal and any loss.
            if let Some(acquired) = acquired.take() {
                self.report(Ok(acquired));
            }
            if self.must_stop() {
                break;
            }

            // Neither a sleep nor a renewal may last beyond `lost_at`, when the program must be told of the loss.
            let sent = now();
            let lost_at = renewal.until() - notice(renewal.ttl());
            if is_lost {
                // A lost lock or lease is not renewed any more. The keeper only waits until it must stop.
                lookout = None;
                self.sleep(sent + SLEEP_MAX).await;
            } else if sent < renewal.renew_at() {
                let until = renewal.renew_at().min(lost_at);
                match &mut lookout {
                    Some(lookout) => self.watch(lookout, &mut renewal, until).await,
                    None => self.sleep(until).await,
                }
            } else {
                let end = self.run(renewal.request(), lost_at.since(sent)).await;
                renewal.on_answer(sent, now(), end);
            }
        }

        // If the client is closed under a guard, the work may still run. So the lock is left to expire.
        let given_up = |state: &mut State| state.is_given_up.then(|| state.last_request.take());
        if let Some(request) = self.state.with(given_up) {
            self.lose(Failure { detail: "this program has released it".into(), ..loss_of(&renewal) });
            let ended = self.end(&renewal, request.unwrap_or(last_request)).await;
            if let (Ok(_), Some(clean_up)) = (&ended, hold.and_then(Hold::clean_up)) {
                self.run(clean_up, LEAVE_TIMEOUT).await;
            }
            self.state.update(|state| state.ended = Some(ended));
        }
    }

    async fn sleep(&self, until: Time) {
        self.wait(until, |_| Poll::<()>::Pending).await;
    }

    /// Waits for the news that the lock is gone, at most until `until`.
    async fn watch(&self, lookout: &mut Lookout<'_>, renewal: &mut Renewal, until: Time) {
        let until = lookout.open(&self.mailbox, renewal).map_or(until, |opens_at| opens_at.min(until));
        if self.wait(until, |context| lookout.poll_loss(context)).await == Some(true) {
            renewal.on_gone(now());
        }
    }

    fn lose(&self, failure: Failure) {
        self.state.update(|state| _ = state.loss.get_or_insert(failure));
    }

    async fn end(&self, renewal: &Renewal, request: RequestOp) -> Result<bool, Error> {
        let time_left = renewal.expires_at().since(now());
        if renewal.is_gone() || time_left.is_zero() {
            return Ok(false);
        }
        let end = self.run(request, time_left).await;
        let was_there = was_there(&end) == Some(true);
        calls::result(end, None).map(|_| was_there)
    }
}

/// Ends every wait of the program, however the job has ended.
impl<T> Drop for Keeper<T> {
    fn drop(&mut self) {
        self.acquired.update(|acquired| _ = acquired.get_or_insert(Err(Error::NotDone(closed()))));
        self.lose(closed());
        self.state.update(|state| state.is_keeper_gone = true);
    }
}
