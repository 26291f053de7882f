//! The changes that wait while a command runs, or while nobody reads the output.
//!
//! A thread of its own receives them. Nodes remember a bounded number of changes, and close the connection of a client
//! that does not read.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;
use synod_client::blocking::Error;
use synod_proto::kv::{KeyChange, WriteSpan};

/// Bytes of changes that wait here. Further ones wait at the node, for as long as it remembers them.
const BYTES_MAX: usize = 64 << 20;
/// The thread looks after this time whether it is still needed.
const LOOK: Duration = Duration::from_millis(500);

/// A change, and the write that has made it.
pub(super) type Received = (KeyChange, WriteSpan);

type Item = Result<Received, Error>;

/// Received changes, in order. Dropping them ends the thread.
pub(super) struct Backlog(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified after each change of the queue.
    moved: Condvar,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
    is_dropped: bool,
}

impl Backlog {
    /// Receives what `next` returns, until that is an error. `next` must wait no longer than the time that it is given.
    pub(super) fn of(
        mut next: impl FnMut(Duration) -> Result<Option<Received>, Error> + Send + 'static,
    ) -> io::Result<Backlog> {
        let shared = Arc::new(Shared::default());
        let receiver = shared.clone();
        let receive = move || {
            while !receiver.lock().is_dropped {
                match next(LOOK).transpose() {
                    None => {}
                    Some(Ok(change)) => receiver.push(Ok(change)),
                    Some(Err(error)) => return receiver.push(Err(error)),
                }
            }
        };

        thread::Builder::new().name("watch".into()).spawn(receive)?;
        Ok(Backlog(shared))
    }

    /// The next change, or why there are no more. `None`: nothing came within `timeout`.
    pub(super) fn next(&self, timeout: Duration) -> Option<Item> {
        let is_empty = |queue: &mut Queue| queue.items.is_empty();
        let waited = self.0.moved.wait_timeout_while(self.0.lock(), timeout, is_empty);
        let (mut queue, _) = waited.expect("no thread panicked");
        let item = queue.items.pop_front()?;
        queue.bytes -= bytes_of(&item);
        self.0.moved.notify_all();
        Some(item)
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.0.lock().is_dropped = true;
        self.0.moved.notify_all();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no thread panicked")
    }

    /// Adds a change once there is room.
    fn push(&self, item: Item) {
        let is_full = |queue: &mut Queue| queue.bytes >= BYTES_MAX && !queue.is_dropped;
        let waited = self.moved.wait_while(self.lock(), is_full);
        let mut queue = waited.expect("no thread panicked");
        queue.bytes += bytes_of(&item);
        queue.items.push_back(item);
        self.moved.notify_all();
    }
}

fn bytes_of(item: &Item) -> usize {
    item.as_ref().map_or(0, |(change, _)| change.memory_bytes() + size_of::<WriteSpan>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn all_changes_pass_in_order_though_few_fit_at_once() {
        let mut revisions = 1..=20;
        let change = |revision| KeyChange {
            revision,
            key: Bytes::from_static(b"k"),
            value: Some(Bytes::from(vec![0; BYTES_MAX / 4])),
        };
        let backlog = Backlog::of(move |_| Ok(revisions.next().map(|at| (change(at), WriteSpan::single(at))))).unwrap();
        thread::sleep(Duration::from_millis(20));
        assert!(backlog.0.lock().items.len() <= 4);
        for revision in 1..=20 {
            let (next, _) = backlog.next(Duration::from_secs(120)).expect("another change").unwrap();
            assert_eq!(next.revision, revision);
        }
        assert!(backlog.next(Duration::from_millis(1)).is_none());
        let shared = Arc::downgrade(&backlog.0);
        drop(backlog);
        while shared.strong_count() > 0 {
            thread::yield_now(); // until the thread has ended
        }
    }
}
