//! Ranges of keys: pages, consistent scans, counting, and deleting.

use super::{Client, Error};
use crate::calls;
use crate::outcome::{Cause, Failure};
use crate::tasks::count::Count;
use crate::tasks::level::{Child, Level};
use crate::tasks::removal::Removal;
use crate::tasks::scan::{Scan, Update};
use crate::tasks::sorted::{Snapshot, SortedScan};
use crate::tasks::{At, Task, page_of};
use bytes::Bytes;
use std::vec;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Details, Moment, Query, Range, Versioned};
use synod_proto::wire::RequestOp;

/// The entries of a range, fetched page by page: [`Client::entries`].
#[derive(Debug)]
pub struct Entries<'a> {
    client: &'a mut Client,
    /// The next page; `None`: there is none, or the last one failed.
    next: Option<Query>,
    page: vec::IntoIter<Entry>,
}

/// The iterator of [`Client::updates`]: a consistent scan that yields each step instead of collecting the entries.
#[derive(Debug)]
pub struct Updates<'a> {
    client: &'a mut Client,
    scan: Scan,
    has_failed: bool,
}

impl Client {
    /// The entries of a range in order, fetched page by page as the iterator advances. Each page is a read of its own: it
    /// shows every write that was acknowledged before it, and later pages may show later writes. [`Client::scan`] returns
    /// all entries as of one moment.
    pub fn entries(&mut self, range: Range) -> Entries<'_> {
        Entries { client: self, next: Some(Query::Range(range)), page: Vec::new().into_iter() }
    }

    /// All entries of a range as of one revision, whatever its size. They are in memory together; [`Client::updates`]
    /// needs memory for one page only.
    ///
    /// While more than a page of the range changes in each round trip, the scan keeps reading those changes. If the nodes
    /// forget them first, it starts again, and fails with `busy` after ten attempts.
    ///
    /// # Errors
    /// Only [`Error::NotDone`], because a read has no effect that could be in doubt.
    pub fn scan(&mut self, range: Range) -> Result<Snapshot, Error> {
        let mut scan = SortedScan::new(range);
        self.run_task(&mut scan)?;
        Ok(scan.into_snapshot().expect("a task without a next operation is complete"))
    }

    /// Like [`Client::scan`], but yields the entries step by step. Later steps may correct entries that changed during
    /// the scan, so the caller must be able to update what it has received, as when it fills a table. After the last
    /// step, the caller has all entries as of [`Updates::revision`]. If the range has a limit, it applies to the
    /// entries read, and corrections may then remove some of them.
    pub fn updates(&mut self, range: Range) -> Updates<'_> {
        Updates { client: self, scan: Scan::new(range), has_failed: false }
    }

    /// All entries of a range as they were at a recent revision, without TTLs. Fails with
    /// [`Cause::Compacted`] if no node remembers it.
    pub fn scan_at(&mut self, range: Range, revision: u64) -> Result<Snapshot, Error> {
        let mut scan = At { revision, task: SortedScan::new(range) };
        self.run_task(&mut scan)?;
        Ok(scan.task.into_snapshot().expect("the task is complete"))
    }

    /// As [`Client::scan_at`], for one key. `None`: it was absent.
    pub fn get_at(&mut self, key: impl Into<Bytes>, revision: u64) -> Result<Option<Versioned>, Error> {
        self.send(calls::get_at(key.into(), revision))
    }

    /// The revision that the store had at a recent time: a `SystemTime`, or a `Duration` ago. Fails like
    /// [`Client::scan_at`].
    pub fn revision_at(&mut self, time: impl Into<Moment>) -> Result<u64, Error> {
        self.send(calls::revision_at(time.into()))
    }

    /// When a key last changed, which user changed it, and how it expires. Read the entry's value with `typed_value`.
    /// `None`: the key is absent.
    pub fn details(&mut self, key: impl Into<Bytes>) -> Result<Option<(Details, Entry)>, Error> {
        self.send(calls::details(key.into()))
    }

    /// The keys and folders directly below `prefix`, in order and without values: with `app/` and `/`, the key `app/port`
    /// and the folder `app/db/`. The keys within folders are skipped, so this takes several reads and is not one snapshot.
    pub fn list_level(&mut self, prefix: impl Into<Bytes>, delimiter: impl Into<Bytes>) -> Result<Vec<Child>, Error> {
        let mut level = Level::of_prefix(prefix.into(), delimiter.into());
        self.run_task(&mut level)?;
        Ok(level.take_children())
    }

    /// The number of keys in a range, exact at one moment.
    ///
    /// # Errors
    /// Only [`Error::NotDone`], because a read has no effect that could be in doubt.
    pub fn count(&mut self, range: Range) -> Result<u64, Error> {
        let mut count = Count::new(range);
        self.run_task(&mut count)?;
        let (keys, _) = count.into_count().expect("a task without a next operation is complete");
        Ok(keys)
    }

    /// Deletes the keys of a range, and returns how many there were. With [`Range::of_prefix`], that is one atomic write
    /// of any size. Any other range takes transactions of 1,000 keys, and keys that others create meanwhile may remain.
    ///
    /// # Errors
    /// [`Error`] says whether the last write may have been done. Earlier ones were. To know their number, run a
    /// [`Removal`] with [`Client::run_task`].
    pub fn del_range(&mut self, range: Range) -> Result<u64, Error> {
        let mut removal = Removal::new(range);
        self.run_task(&mut removal)?;
        Ok(removal.removed())
    }

    /// Runs a task to its end, each operation with the timeout of the options.
    ///
    /// # Errors
    /// [`Error`] says whether the last operation may have been done. The task can go on from there.
    pub fn run_task(&mut self, task: &mut impl Task) -> Result<(), Error> {
        while let Some(op) = task.next_op() {
            let is_write = op.write().is_some();
            let served = match self.call(op) {
                Err(Error::NotDone(Failure { cause: Cause::Code(code), .. })) if task.on_refused(code) => continue,
                served => served?,
            };
            task.receive(served).map_err(|failure| calls::task_error(failure, is_write))?;
        }
        Ok(())
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Result<Entry, Error>> {
        loop {
            if let Some(entry) = self.page.next() {
                return Some(Ok(entry));
            }

            let query = self.next.take()?;
            let served = self.client.call(RequestOp::Query(query.clone()));
            match served.and_then(|served| page_of(served).map_err(Error::NotDone)) {
                Ok((_, page)) => {
                    self.next = query.after(&page);
                    self.page = page.entries.into_iter();
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

impl Updates<'_> {
    /// The revision at which the received entries, with all corrections, are exact. `None`: the stream has not ended.
    pub fn revision(&self) -> Option<u64> {
        self.scan.revision()
    }
}

impl Iterator for Updates<'_> {
    type Item = Result<Update, Error>;

    fn next(&mut self) -> Option<Result<Update, Error>> {
        if self.has_failed {
            return None;
        }
        let op = self.scan.next_op()?;
        let served = self.client.call(op);
        let update = served.and_then(|served| self.scan.receive(served).map_err(Error::NotDone));
        self.has_failed = update.is_err();
        Some(update)
    }
}
