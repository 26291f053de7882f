//! Counts the keys of a range, exact at one revision.

use super::Task;
use super::scan::{Scan, Update};
use super::sorted::SortedScan;
use crate::outcome::Failure;
use synod_proto::kv::{Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Counts the keys of a range.
///
/// The nodes count page by page. That is exact if no key appeared or disappeared meanwhile. Otherwise the keys
/// themselves are read, which takes memory for them.
#[derive(Clone, Debug)]
pub struct Count {
    range: Range,
    way: Way,
}

#[derive(Clone, Debug)]
enum Way {
    Counting {
        scan: Scan,
        keys: u64,
        /// The revision of the first page.
        begun_at: Option<u64>,
    },
    Reading(SortedScan),
}

impl Count {
    /// Counts this range. Its limit is the highest result.
    pub fn new(range: Range) -> Count {
        let range = Range { content: RangeContent::Count, ..range };
        Count { way: Way::Counting { scan: Scan::new(range.clone()), keys: 0, begun_at: None }, range }
    }

    /// The number of keys and the revision at which it is exact; `None`: the task is not complete.
    pub fn into_count(self) -> Option<(u64, u64)> {
        let (keys, revision) = match self.way {
            Way::Counting { scan, keys, .. } => (keys, scan.revision()?),
            Way::Reading(scan) => {
                let snapshot = scan.into_snapshot()?;
                (snapshot.entries.len() as u64, snapshot.revision)
            }
        };

        let limit = match self.range.limit {
            0 => u64::MAX,
            limit => limit.into(),
        };
        Some((keys.min(limit), revision))
    }
}

impl Task for Count {
    fn next_op(&self) -> Option<RequestOp> {
        match &self.way {
            Way::Counting { scan, .. } => scan.next_op(),
            Way::Reading(scan) => scan.next_op(),
        }
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        let (scan, keys, begun_at) = match &mut self.way {
            Way::Reading(scan) => return scan.receive(served),
            Way::Counting { scan, keys, begun_at } => (scan, keys, begun_at),
        };
        let revision = match &served {
            Served::Done(done) => done.revision,
            _ => 0,
        };

        match scan.receive(served)? {
            Update::Read(page) => {
                begun_at.get_or_insert(revision);
                *keys += page.count;
            }
            Update::Restart => {
                *keys = 0;
                *begun_at = None;
            }
            Update::Changed(page) => {
                // Keys have changed during the count. A new value of a key that existed before the first page does not
                // affect it. But after a creation or a removal the sum may be wrong, so the keys themselves are read.
                let is_new = |created: u64| begun_at.is_none_or(|begun_at| created > begun_at);
                if !page.removed.is_empty() || page.entries.iter().any(|entry| is_new(entry.value.created)) {
                    self.way =
                        Way::Reading(SortedScan::new(Range { content: RangeContent::Keys, ..self.range.clone() }));
                }
            }
        }
        Ok(())
    }
}
