//! Ranges of keys: pages, consistent scans, counting, and deleting.

use super::mailbox::{Pending, Request};
use super::{Client, Error, Snapshot};
use crate::calls;
use crate::outcome::{Cause, Failure};
use crate::tasks::count::Count;
use crate::tasks::level::{Child, Level};
use crate::tasks::removal::Removal;
use crate::tasks::sorted::SortedScan;
use crate::tasks::{At, Task, page_of};
use bytes::Bytes;
use futures_core::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Details, Moment, Query, Range, Versioned};
use synod_proto::wire::RequestOp;

/// The entries of a range, fetched page by page: [`Client::entries`]. The stream ends after an error.
#[derive(Debug)]
pub struct Entries {
    client: Client,
    /// The next page; `None`: there is none, or the last one failed.
    next: Option<Query>,
    /// The read of that page, if it has begun.
    pending: Option<Pending>,
    page: vec::IntoIter<Entry>,
}

impl Client {
    /// The entries of a range in order, fetched page by page as the stream is read. Later pages may show later writes;
    /// [`Client::scan`] returns all entries as of one moment.
    pub fn entries(&self, range: Range) -> Entries {
        Entries { client: self.clone(), next: Some(Query::Range(range)), pending: None, page: Vec::new().into_iter() }
    }

    /// All entries of a range as of one revision, in memory.
    pub async fn scan(&self, range: Range) -> Result<Snapshot, Error> {
        let mut scan = SortedScan::new(range);
        self.run_task(&mut scan).await?;
        Ok(scan.into_snapshot().expect("the task is complete"))
    }

    /// All entries of a range as they were at a recent revision, without TTLs. Fails with
    /// [`Cause::Compacted`] if no node remembers it.
    pub async fn scan_at(&self, range: Range, revision: u64) -> Result<Snapshot, Error> {
        let mut scan = At { revision, task: SortedScan::new(range) };
        self.run_task(&mut scan).await?;
        Ok(scan.task.into_snapshot().expect("the task is complete"))
    }

    /// As [`Client::scan_at`], for one key. `None`: it was absent.
    pub async fn get_at(&self, key: impl Into<Bytes>, revision: u64) -> Result<Option<Versioned>, Error> {
        self.send(calls::get_at(key.into(), revision)).await
    }

    /// The revision that the store had at a recent time: a `SystemTime`, or a `Duration` ago. Fails like
    /// [`Client::scan_at`].
    pub async fn revision_at(&self, time: impl Into<Moment>) -> Result<u64, Error> {
        self.send(calls::revision_at(time.into())).await
    }

    /// When a key last changed, which user changed it, and how it expires. Read the entry's value with `typed_value`.
    /// `None`: the key is absent.
    pub async fn details(&self, key: impl Into<Bytes>) -> Result<Option<(Details, Entry)>, Error> {
        self.send(calls::details(key.into())).await
    }

    /// The keys and folders directly below `prefix`, in order and without values: with `app/` and `/`, the key `app/port`
    /// and the folder `app/db/`. The keys within folders are skipped, so this takes several reads and is not one snapshot.
    pub async fn list_level(&self, prefix: impl Into<Bytes>, delimiter: impl Into<Bytes>) -> Result<Vec<Child>, Error> {
        let mut level = Level::of_prefix(prefix.into(), delimiter.into());
        self.run_task(&mut level).await?;
        Ok(level.take_children())
    }

    /// The number of keys in a range, exact at one moment.
    pub async fn count(&self, range: Range) -> Result<u64, Error> {
        let mut count = Count::new(range);
        self.run_task(&mut count).await?;
        Ok(count.into_count().expect("the task is complete").0)
    }

    /// Deletes the keys of a range, and returns how many there were. With [`Range::of_prefix`], that is one atomic write
    /// of any size. Any other range takes transactions of 1,000 keys, of which the earlier ones stay done after an error.
    pub async fn del_range(&self, range: Range) -> Result<u64, Error> {
        let mut removal = Removal::new(range);
        self.run_task(&mut removal).await?;
        Ok(removal.removed())
    }

    /// Runs a task to its end, each operation with the timeout of the options. After an error, the task can continue.
    pub async fn run_task(&self, task: &mut impl Task) -> Result<(), Error> {
        while let Some(op) = task.next_op() {
            let is_write = op.write().is_some();
            let served = match self.call(op).await {
                Err(Error::NotDone(Failure { cause: Cause::Code(code), .. })) if task.on_refused(code) => continue,
                served => served?,
            };
            task.receive(served).map_err(|failure| calls::task_error(failure, is_write))?;
        }
        Ok(())
    }
}

impl Entries {
    /// The next entry. Dropping this future loses no entry.
    pub async fn next(&mut self) -> Option<Result<Entry, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Entries {
    type Item = Result<Entry, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(entry) = this.page.next() {
                return Poll::Ready(Some(Ok(entry)));
            }
            let Some(query) = &this.next else {
                return Poll::Ready(None);
            };

            let request = || Request::Run(RequestOp::Query(query.clone()));
            let pending = this.pending.get_or_insert_with(|| this.client.mailbox().submit(request()));
            let served = ready!(Pin::new(pending).poll(context));

            let query = this.next.take();
            this.pending = None;
            let (_, page) = page_of(served?).map_err(Error::NotDone)?;
            this.next = query.and_then(|query| query.after(&page));
            this.page = page.entries.into_iter();
        }
    }
}
