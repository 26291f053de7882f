//! A watch as a stream, with back pressure.
//!
//! Watches share a connection, so a slow reader cannot stop reading the socket. Instead, its watch is cancelled at the
//! node when the backlog is full, and resumed after the last received revision when half of the backlog has been read.

use super::mailbox::{Command, Mailbox};
use super::signal::Signal;
use super::{BACKLOG_BYTES_MAX, Client, Error};
use crate::holding::Watcher;
use crate::outcome::Outage;
use crate::unread::{Unread, WholeWrite};
use futures_core::{FusedStream, Stream};
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use synod_proto::kv::{KeyChange, KeyChanges, Range, WriteSpan};

/// The changes of a range: [`Client::watch`]. The stream ends after an error. Dropping it cancels the watch.
///
/// If you read slowly, the watch pauses at 1 MiB of unread changes, and later resumes without a gap.
#[derive(Debug)]
pub struct Watch {
    subscription: Subscription,
    /// Keeps the thread running.
    _client: Client,
}

/// The writes to a range, each as a whole: [`Client::watch_writes`]. Otherwise it is like a [`Watch`].
#[derive(Debug)]
pub struct WriteWatch(Watch);

/// A watch that does not keep its client open.
#[derive(Debug)]
pub(super) struct Subscription {
    mailbox: Arc<Mailbox>,
    watcher: Watcher,
    range: Range,
    /// Changes at each resumption, so that late replies from before the pause are ignored.
    token: u64,
    backlog: Signal<Backlog>,
}

/// The changes that were received and not read yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    unread: Unread,
    is_paused: bool,
    has_ended: bool,
    /// Why it has ended, until that was returned.
    error: Option<Error>,
}

impl Backlog {
    pub(super) fn received(&self) -> u64 {
        self.unread.received()
    }

    /// Adds changes. Returns false if the watch must be paused.
    pub(super) fn push(&mut self, list: KeyChanges) -> bool {
        self.unread.push(list);
        self.is_paused = self.unread.bytes() >= BACKLOG_BYTES_MAX;
        !self.is_paused
    }

    pub(super) fn end(&mut self, error: Error) {
        self.has_ended = true;
        self.error = Some(error);
    }

    /// The next item of a stream whose items `pop` takes. `None`: there is none yet.
    fn pop<T>(&mut self, pop: fn(&mut Unread) -> Option<T>) -> Option<Option<Result<T, Error>>> {
        match pop(&mut self.unread) {
            Some(item) => Some(Some(Ok(item))),
            None => self.has_ended.then(|| self.error.take().map(Err)),
        }
    }

    /// Ends a pause if there is room again, and returns whether it did.
    fn resume(&mut self) -> bool {
        self.unread.bytes() <= BACKLOG_BYTES_MAX / 2 && mem::take(&mut self.is_paused)
    }
}

impl Client {
    /// Watches a range. Every change after the revision `after` is returned once and in order, even across node
    /// failures. Without a revision, the watch begins with the first change after this future has completed.
    ///
    /// A Redis collection looks like an empty string, unless the range is [`Range::with_types`].
    ///
    /// A reader that falls behind misses nothing as long as the nodes remember the changes, about 32 MiB. After that,
    /// the watch ends with [`Cause::Compacted`](crate::Cause::Compacted): scan the range and watch it again.
    ///
    /// # Errors
    /// [`Error::NotDone`] if the current revision cannot be read.
    pub async fn watch(&self, range: Range, after: Option<u64>) -> Result<Watch, Error> {
        self.begin_watch(Range { reports_emptied: false, ..range }, after).await
    }

    /// As [`Client::watch`], but returns all changes of a write together, however large it is. Use this to keep a copy of a
    /// range that never shows half of a transaction or flush. The write is collected in this process's memory.
    ///
    /// A flush has no previous values, so a watch of [`Range::with_previous`] ends at once with an error.
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub async fn watch_writes(&self, range: Range, after: Option<u64>) -> Result<WriteWatch, Error> {
        self.begin_watch(Range { reports_emptied: true, ..range }, after).await.map(WriteWatch)
    }

    async fn begin_watch(&self, range: Range, after: Option<u64>) -> Result<Watch, Error> {
        let after = match after {
            Some(after) => after,
            None => self.revision().await?,
        };
        let subscription = Subscription::new(self.mailbox().clone(), Watcher::Program, range, after);
        Ok(Watch { subscription, _client: self.clone() })
    }
}

impl Subscription {
    pub(super) fn new(mailbox: Arc<Mailbox>, watcher: Watcher, range: Range, after: u64) -> Subscription {
        let backlog = Backlog { unread: Unread::after(after), ..Backlog::default() };
        let mut subscription = Subscription { mailbox, watcher, range, token: 0, backlog: Signal::new(backlog) };
        subscription.start();
        subscription
    }

    fn start(&mut self) {
        let range = self.range.clone();
        let backlog = self.backlog.clone();
        match self.mailbox.command(|token| Command::Watch { token, watcher: self.watcher, range, backlog }) {
            Ok(token) => self.token = token,
            Err(failure) => self.backlog.with(|backlog| backlog.end(Error::NotDone(failure))),
        }
    }

    pub(super) fn poll_next(&mut self, context: &Context<'_>) -> Poll<Option<Result<KeyChange, Error>>> {
        self.poll_item(context, Unread::pop)
    }

    fn poll_item<T>(
        &mut self,
        context: &Context<'_>,
        pop: fn(&mut Unread) -> Option<T>,
    ) -> Poll<Option<Result<T, Error>>> {
        let next = self.backlog.poll(context, |backlog| backlog.pop(pop));
        if self.backlog.with(Backlog::resume) {
            self.start();
        }
        next
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // After an error, there is no connection either.
        let _ = self.mailbox.command(|_| Command::Unwatch { token: self.token });
    }
}

impl Watch {
    /// The next change; `None` after an error was returned. Dropping this future loses no change.
    pub async fn next(&mut self) -> Option<Result<KeyChange, Error>> {
        poll_fn(|context| self.subscription.poll_next(context)).await
    }

    /// Every change up to this revision was returned. Another watch can continue after it.
    pub fn revision(&self) -> u64 {
        self.subscription.backlog.with(|backlog| backlog.unread.revision())
    }

    /// The write that has made the last returned change, given that change's revision. All of it was returned once
    /// [`Watch::revision`] has reached its last revision.
    pub fn write_of(&self, revision: u64) -> WriteSpan {
        self.subscription.backlog.with(|backlog| backlog.unread.write_of(revision))
    }

    /// Why no node serves the watch. `None`: one does, or the watch is paused or has ended.
    pub async fn outage(&self) -> Option<Outage> {
        let Subscription { mailbox, token, .. } = &self.subscription;
        let reply = Signal::new(None);
        let command = Command::Outage { token: *token, reply: reply.clone() };
        mailbox.command(|_| command).ok()?;
        reply.wait(Option::take).await
    }

    #[cfg(test)]
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.subscription.backlog.with(|backlog| backlog.unread.bytes())
    }
}

impl Stream for Watch {
    type Item = Result<KeyChange, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.subscription.poll_next(context)
    }
}

impl FusedStream for Watch {
    fn is_terminated(&self) -> bool {
        let is_over = |backlog: &mut Backlog| backlog.has_ended && backlog.error.is_none();
        self.subscription.backlog.with(is_over)
    }
}

impl WriteWatch {
    /// The next write; `None` after an error was returned. Dropping this future loses no change.
    pub async fn next(&mut self) -> Option<Result<WholeWrite, Error>> {
        poll_fn(|context| self.0.subscription.poll_item(context, Unread::pop_write)).await
    }

    /// As [`Watch::outage`].
    pub async fn outage(&self) -> Option<Outage> {
        self.0.outage().await
    }
}

impl Stream for WriteWatch {
    type Item = Result<WholeWrite, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.subscription.poll_item(context, Unread::pop_write)
    }
}
