//! Watching a range: each change once, in order, also across the death of a node.

use super::{Client, Error, pool, with_own_ids};
use crate::calls;
use crate::options::FOREVER;
use crate::outcome::{Cause, End, Failure, Outage};
use crate::pool::Pool;
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChange, KeyChanges, Range};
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
    /// Changes that were received and not returned yet.
    waiting: VecDeque<KeyChange>,
    /// All changes up to this revision were received.
    received: u64,
    has_ended: bool,
    /// Why it has ended, until that was returned.
    error: Option<Error>,
}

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
        let after = match after {
            Some(after) => after,
            None => self.revision()?,
        };
        let options = with_own_ids(self.options.clone()).map_err(Error::Io)?;
        let mut pool = pool(self.new_machine(options), &self.security).map_err(Error::Io)?;
        pool.submit(pool.now(), 0, TOKEN, RequestOp::Watch { range, after }, FOREVER);
        Ok(Watch { pool, waiting: VecDeque::new(), received: after, has_ended: false, error: None })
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
        self.next_until(Some(until))
    }

    /// Every change up to this revision was returned. Another watch can go on after it.
    pub fn revision(&self) -> u64 {
        self.waiting.front().map_or(self.received, |next| next.revision - 1)
    }

    /// Why no node serves the watch, as far as the last call has found. `None`: one does.
    pub fn outage(&self) -> Option<Outage> {
        self.pool.machine(0).outage(self.pool.now(), TOKEN)
    }

    fn next_until(&mut self, until: Option<Time>) -> Result<Option<KeyChange>, Error> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                return Ok(Some(change));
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
                End::Done(Served::Changes(KeyChanges { revision, changes, .. })) => {
                    self.received = revision;
                    self.waiting.extend(changes);
                }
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
        if self.has_ended && self.error.is_none() && self.waiting.is_empty() {
            return None;
        }
        self.next_until(None).transpose()
    }
}
