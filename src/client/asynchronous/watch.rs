//! A watch as a stream, with back pressure.
//!
//! Watches share a connection, so a slow reader cannot stop reading the socket. Instead, its watch is cancelled at the
//! node when the backlog is full, and resumed after the last received revision when half of the backlog has been read.

use super::mailbox::{Command, Mailbox};
use super::signal::Signal;
use super::{BACKLOG_BYTES_MAX, Client, Error};
use crate::outcome::Outage;
use futures_core::{FusedStream, Stream};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use synod_proto::kv::{KeyChange, KeyChanges, Range};

/// The changes of a range: [`Client::watch`]. The stream ends after an error. Dropping it cancels the watch.
///
/// If you read slowly, the watch pauses at 1 MiB of unread changes, and later resumes without a gap.
#[derive(Debug)]
pub struct Watch {
    subscription: Subscription,
    /// Keeps the thread running.
    _client: Client,
}

/// Whom a watch serves. The two kinds use different connections, so each has a limit of its own.
#[derive(Clone, Copy, Debug)]
pub(super) enum Watcher {
    /// The program, or one of its calls that waits for a lock.
    Program,
    /// The holder of a lock.
    Holder,
}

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
    changes: VecDeque<KeyChange>,
    bytes: usize,
    /// All changes up to this revision were received.
    received: u64,
    is_paused: bool,
    has_ended: bool,
    /// Why it has ended, until that was returned.
    error: Option<Error>,
}

impl Backlog {
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Adds changes. Returns false if the watch must be paused.
    pub(super) fn push(&mut self, list: KeyChanges) -> bool {
        self.received = list.revision;
        self.bytes += list.changes.iter().map(size).sum::<usize>();
        self.changes.extend(list.changes);
        self.is_paused = self.bytes >= BACKLOG_BYTES_MAX;
        !self.is_paused
    }

    pub(super) fn end(&mut self, error: Error) {
        self.has_ended = true;
        self.error = Some(error);
    }

    /// The next item of the stream. `None`: there is none yet.
    fn pop(&mut self) -> Option<Option<Result<KeyChange, Error>>> {
        match self.changes.pop_front() {
            Some(change) => {
                self.bytes -= size(&change);
                Some(Some(Ok(change)))
            }
            None => self.has_ended.then(|| self.error.take().map(Err)),
        }
    }

    /// Ends a pause if there is room again, and returns whether it did.
    fn resume(&mut self) -> bool {
        self.bytes <= BACKLOG_BYTES_MAX / 2 && mem::take(&mut self.is_paused)
    }
}

fn size(change: &KeyChange) -> usize {
    size_of::<KeyChange>() + change.key.len() + change.value.as_ref().map_or(0, |value| value.len())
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
        let backlog = Backlog { received: after, ..Backlog::default() };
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
        let next = self.backlog.poll(context, Backlog::pop);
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
        let unread = |backlog: &mut Backlog| backlog.changes.front().map_or(backlog.received, |next| next.revision - 1);
        self.subscription.backlog.with(unread)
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
        self.subscription.backlog.with(|backlog| backlog.bytes)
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
