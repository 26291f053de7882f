//! Watching a range: each change once, in order, also across the death of a node.

use super::{Client, Error, pool, with_own_ids};
use crate::calls;
use crate::options::FOREVER;
use crate::outcome::{Cause, End, Failure, Outage};
use crate::pool::Pool;
use crate::unread::{Unread, WholeWrite};
use std::io;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChange, Range, WriteSpan};
use synod_proto::wire::{RequestOp, Served};

/// The only operation of a watch's client.
const TOKEN: u64 = 1;

/// The changes of a range: [`Client::watch`].
///
/// As an iterator it waits for the next change, and ends after an error. It has a connection of its own, so the client
/// can be used meanwhile.
#[derive(Debug)]
pub struct Watch {
    pool: Pool,
    unread: Unread,
    has_ended: bool,
    /// Why it has ended, until that was returned.
    error: Option<Error>,
}

/// The writes to a range, each as a whole: [`Client::watch_writes`]. As an iterator it waits for the next write, and ends after
/// an error.
#[derive(Debug)]
pub struct WriteWatch(Watch);

impl Client {
    /// Watches a range. Every change after the revision `after` is returned once, in the order of the revisions, whatever
    /// happens to single nodes. Without a revision, the watch begins with the first change after this call.
    ///
    /// A Redis collection looks like an empty string, unless the range is [`Range::with_types`].
    ///
    /// Nodes remember about 32 MiB of changes. After a longer pause the watch ends with [`Cause::Compacted`]: read the
    /// range again ([`Client::scan`]), and watch it after the revision of that. If the cluster is replaced, as by a restore,
    /// the watch ends with [`Cause::ClusterReplaced`]: do the same with a new client.
    ///
    /// # Errors
    /// [`Error::NotDone`] if the present revision cannot be read, and [`Error::Io`].
    pub fn watch(&mut self, range: Range, after: Option<u64>) -> Result<Watch, Error> {
        self.begin_watch(Range { reports_emptied: false, ..range }, after)
    }

    /// As [`Client::watch`], but returns all changes of a write together, however large it is. Use this to keep a copy of a
    /// range that never shows half of a transaction or flush. The write is collected in this process's memory.
    ///
    /// A flush has no previous values, so a watch of [`Range::with_previous`] ends at once with an error.
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub fn watch_writes(&mut self, range: Range, after: Option<u64>) -> Result<WriteWatch, Error> {
        self.begin_watch(Range { reports_emptied: true, ..range }, after).map(WriteWatch)
    }

    fn begin_watch(&mut self, range: Range, after: Option<u64>) -> Result<Watch, Error> {
        let after = match after {
            Some(after) => after,
            None => self.revision()?,
        };
        self.watch_after(range, after).map_err(Error::Io)
    }

    pub(super) fn watch_after(&self, range: Range, after: u64) -> io::Result<Watch> {
        let options = with_own_ids(self.options.clone())?;
        let mut pool = pool(self.new_machine(options), &self.security)?;
        pool.submit(pool.now(), 0, TOKEN, RequestOp::Watch { range, after }, FOREVER);
        Ok(Watch { pool, unread: Unread::after(after), has_ended: false, error: None })
    }

    /// The revision of the last change in the store.
    ///
    /// # Errors
    /// [`Error::NotDone`]; reads are never unknown.
    pub fn revision(&mut self) -> Result<u64, Error> {
        self.send(calls::revision())
    }
}

impl Watch {
    /// The next change. `None`: there was none within `timeout`, which may be zero.
    ///
    /// # Errors
    /// The watch has ended, and all changes before that were returned. [`Cause::Compacted`]: the range must be read again.
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<KeyChange>, Error> {
        let until = self.pool.now() + timeout;
        self.next_until(Some(until), Unread::pop)
    }

    /// Every change up to this revision was returned. Another watch can go on after it.
    pub fn revision(&self) -> u64 {
        self.unread.revision()
    }

    /// The write that has made the last returned change, given that change's revision. All of it was returned once
    /// [`Watch::revision`] has reached its last revision.
    pub fn write_of(&self, revision: u64) -> WriteSpan {
        self.unread.write_of(revision)
    }

    /// Why no node serves the watch, as far as the last call has found. `None`: one does.
    pub fn outage(&self) -> Option<Outage> {
        self.pool.machine(0).outage(self.pool.now(), TOKEN)
    }

    /// The next item of an iterator whose items `pop` takes.
    fn next_item<T>(&mut self, pop: fn(&mut Unread) -> Option<T>) -> Option<Result<T, Error>> {
        if self.has_ended && self.error.is_none() && self.unread.is_empty() {
            return None;
        }
        self.next_until(None, pop).transpose()
    }

    fn next_until<T>(&mut self, until: Option<Time>, pop: fn(&mut Unread) -> Option<T>) -> Result<Option<T>, Error> {
        loop {
            if let Some(item) = pop(&mut self.unread) {
                return Ok(Some(item));
            }
            if self.has_ended {
                let closed = || Error::NotDone(Failure::new(Cause::Closed, "the watch has ended"));
                return Err(self.error.take().unwrap_or_else(closed));
            }
            if !self.receive(until) {
                return Ok(None);
            }
        }
    }

    /// Waits for the next changes or the end of the watch, and records them. Returns false if `until` comes first.
    fn receive(&mut self, until: Option<Time>) -> bool {
        let mut completions = Vec::new();
        while completions.is_empty() {
            if let Err(error) = self.pool.turn(until, &mut completions) {
                self.end(Error::Io(error));
                return true;
            }
            if completions.is_empty() && until.is_some_and(|until| self.pool.now() >= until) {
                return false;
            }
        }

        for completion in completions {
            match completion.end {
                End::Done(Served::Changes(list)) => self.unread.push(list),
                end => self.end(Error::NotDone(calls::watch_failure(end))),
            }
        }
        true
    }

    fn end(&mut self, error: Error) {
        self.has_ended = true;
        self.error = Some(error);
    }
}

impl Iterator for Watch {
    type Item = Result<KeyChange, Error>;

    fn next(&mut self) -> Option<Result<KeyChange, Error>> {
        self.next_item(Unread::pop)
    }
}

impl WriteWatch {
    /// The next write. `None`: none was complete within `timeout`, which may be zero.
    ///
    /// # Errors
    /// The watch has ended, and all complete writes before that were returned.
    pub fn next_within(&mut self, timeout: Duration) -> Result<Option<WholeWrite>, Error> {
        let until = self.0.pool.now() + timeout;
        self.0.next_until(Some(until), Unread::pop_write)
    }

    /// As [`Watch::outage`].
    pub fn outage(&self) -> Option<Outage> {
        self.0.outage()
    }
}

impl Iterator for WriteWatch {
    type Item = Result<WholeWrite, Error>;

    fn next(&mut self) -> Option<Result<WholeWrite, Error>> {
        self.0.next_item(Unread::pop_write)
    }
}
