//! What locks and leases share: a guard for the program, and a keeper that acquires, renews and ends the lock or lease as
//! a [job](super::jobs).
//!
//! The guard exists before the acquisition has begun. So dropping the future of `lock` is the same as dropping the lock,
//! and the keeper cleans up after both.

use super::jobs::Job;
use super::mailbox::{Command, Mailbox, Reply, closed};
use super::signal::Signal;
use super::watch::Subscription;
use super::{Client, Error};
use crate::holding::{News, Renewed, Runner, SLEEP_MAX, Watcher, now};
use crate::lease::{Renewal, notice};
use crate::{Cause, End, Failure, WriteId};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::Range;
use synod_proto::wire::RequestOp;

/// What guard and keeper share.
#[derive(Debug, Default)]
struct State {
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
    mailbox: Arc<Mailbox>,
    state: Signal<State>,
    acquired: Signal<Option<Result<T, Error>>>,
    watch: Option<Subscription>,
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
            watch: None,
        })));
        mailbox.spawn(job).map_err(Error::NotDone)?;
        Ok((guard, acquired.wait(Option::take).await?))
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
    pub(super) async fn call(&self, op: RequestOp, timeout: Duration) -> End {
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

    /// Reports that the lock or lease is acquired, and renews it until the guard is dropped. Then it sends
    /// `last_request` to end it, unless the guard has supplied another request.
    pub(super) async fn keep(mut self, acquired: T, renewed: &Renewed, last_request: RequestOp) {
        // The guard must see a loss as soon as it has the lock or lease.
        self.tell_loss(renewed);
        self.report(Ok(acquired));

        renewed.keep(&mut self).await;
        self.tell_loss(renewed);
        while !self.must_stop() {
            self.wait(now() + SLEEP_MAX).await;
        }

        // If the client is closed under a guard, the work may still run. So the lock is left to expire.
        let given_up = |state: &mut State| state.is_given_up.then(|| state.last_request.take());
        if let Some(request) = self.state.with(given_up) {
            self.lose(Failure { detail: "this program has released it".into(), ..renewed.loss() });
            let ended = renewed.end(&mut self, request.unwrap_or(last_request)).await;
            self.state.update(|state| state.ended = Some(ended));
        }
    }

    /// Tells the program if its work must end.
    fn tell_loss(&self, renewed: &Renewed) {
        if renewed.must_end_within().is_some() {
            self.lose(renewed.loss());
        }
    }

    fn lose(&self, failure: Failure) {
        self.state.update(|state| _ = state.loss.get_or_insert(failure));
    }
}

impl<T> Runner for Keeper<T> {
    /// A lock that is released within this time costs no watch.
    const WATCH_AFTER: Duration = Duration::from_millis(100);

    /// The renewals end when the program must be told of the loss.
    fn time_to_renew(renewal: &Renewal, now: Time) -> Duration {
        renewal.time_left(now).saturating_sub(notice(renewal.ttl()))
    }

    async fn run(&mut self, op: RequestOp, timeout: Duration) -> io::Result<End> {
        Ok(self.call(op, timeout).await)
    }

    fn unknown_write(&self) -> Option<WriteId> {
        None // the driver has named it
    }

    fn watch(&mut self, watcher: Watcher, range: Range, after: u64) -> io::Result<()> {
        self.watch = Some(Subscription::new(self.mailbox.clone(), watcher, range, after));
        Ok(())
    }

    fn unwatch(&mut self) {
        self.watch = None;
    }

    async fn wait(&mut self, until: Time) -> News {
        let at = until.min(now() + SLEEP_MAX);
        let mut has_timer = false;
        poll_fn(|context| {
            let given_up = self.state.poll(context, |state| state.is_given_up.then_some(()));
            if given_up.is_ready() || self.mailbox.is_closing() || now() >= at {
                return Poll::Ready(News::Nothing);
            }
            if let Some(watch) = &mut self.watch
                && let Poll::Ready(next) = watch.poll_next(context)
            {
                return Poll::Ready(match next {
                    Some(Ok(change)) => News::Changes(vec![change]),
                    Some(Err(_)) | None => News::WatchEnded,
                });
            }

            if !has_timer {
                has_timer = true;
                let waker = context.waker().clone();
                // The mailbox refuses commands only after the client's thread has stopped, and this code runs on that
                // thread.
                let _ = self.mailbox.command(|token| Command::WakeAt { at, token, waker });
            }
            Poll::Pending
        })
        .await
    }

    fn check_stop(&self) -> Result<(), Error> {
        if self.must_stop() { Err(Error::NotDone(closed())) } else { Ok(()) }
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
