//! Tasks: reads and deletes of whole ranges, each a sequence of operations that follow from earlier answers.
//!
//! A task has no I/O. It returns its next operation and receives the answer, so the blocking client, a node's debug port
//! and a load generator can run the same tasks.
//!
//! * [`scan`]: a range of any size at one revision, page by page, with corrections. [`sorted`]: the same in one list.
//! * [`count`]: the number of keys in a range. [`removal`]: deletes a range. `lookup`: reads keys by name.
//! * [`level`]: the keys and folders directly below a prefix.

pub mod count;
pub mod level;
pub(crate) mod lookup;
pub mod removal;
pub mod scan;
pub mod sorted;

use super::outcome::{Cause, Failure};
use synod_proto::kv::{Answer, Done, Page};
use synod_proto::wire::{Code, RequestOp, Served};

#[cfg(test)]
mod tests;

/// A sequence of operations that follow from earlier answers.
pub trait Task {
    /// The next operation; `None`: the task is complete. It stays the same until [`Task::receive`].
    fn next_op(&self) -> Option<RequestOp>;

    /// Handles the answer to the last operation.
    ///
    /// # Errors
    /// The task cannot go on. A write in this answer may have taken effect.
    fn receive(&mut self, served: Served) -> Result<(), Failure>;

    /// The cluster has refused the last operation with `code`, so that was not done. Returns whether the task goes on
    /// in another way.
    fn on_refused(&mut self, _code: Code) -> bool {
        false
    }
}

/// A scan, count or level as of a recent revision. All its pages have that revision, so it needs no corrections.
#[derive(Clone, Debug)]
pub struct At<T> {
    /// The revision.
    pub revision: u64,
    /// The task, which has the result.
    pub task: T,
}

impl<T: Task> Task for At<T> {
    fn next_op(&self) -> Option<RequestOp> {
        self.task.next_op().map(|op| op.at(self.revision))
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        self.task.receive(served)
    }
}

/// The page in the answer to a query, and the revision of its read.
pub(super) fn page_of(served: Served) -> Result<(u64, Page), Failure> {
    match served {
        Served::Done(Done { revision, answer: Answer::Page(page), .. }) => Ok((revision, *page)),
        Served::Compacted { after } => Err(Failure::compacted(after)),
        _ => Err(Failure::new(Cause::Protocol, "unexpected reply to a range query")),
    }
}
