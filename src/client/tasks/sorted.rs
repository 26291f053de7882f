//! A consistent scan whose result is one sorted list.

use super::Task;
use super::scan::{Scan, Update};
use crate::outcome::Failure;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::mem;
use synod_proto::kv::Range;
use synod_proto::kv::query::Entry;
use synod_proto::wire::{RequestOp, Served};

/// All keys of a range as of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The revision at which every entry is exact, and at which no other key of the range existed.
    pub revision: u64,
    /// The entries, in the order of the range. The remaining time to live is that of the moment when the entry was read.
    pub entries: Vec<Entry>,
}

/// Reads a range into a [`Snapshot`]. It keeps the whole result in memory.
#[derive(Clone, Debug)]
pub struct SortedScan {
    scan: Scan,
    limit: usize,
    is_reverse: bool,
    /// The entries that were read, in the order of the range.
    entries: Vec<Entry>,
    /// Later changes of the part that was read; `None`: the key is gone.
    changed: BTreeMap<Bytes, Option<Entry>>,
}

impl SortedScan {
    /// A scan of this range.
    pub fn new(range: Range) -> SortedScan {
        SortedScan {
            limit: match range.limit {
                0 => usize::MAX,
                limit => limit as usize,
            },
            is_reverse: range.reverse,
            scan: Scan::new(range),
            entries: Vec::new(),
            changed: BTreeMap::new(),
        }
    }

    /// The result; `None`: the scan is not complete.
    pub fn into_snapshot(self) -> Option<Snapshot> {
        Some(Snapshot { revision: self.scan.revision()?, entries: self.entries })
    }

    /// Applies the changes to the entries.
    fn merge(&mut self) {
        /// Marks a removed entry. The first revision is 1.
        const REMOVED: u64 = 0;
        let is_reverse = self.is_reverse;
        let order = |one: &Bytes, other: &Bytes| if is_reverse { other.cmp(one) } else { one.cmp(other) };

        let mut added = Vec::new();
        for (key, entry) in mem::take(&mut self.changed) {
            let place = self.entries.binary_search_by(|known| order(&known.key, &key));
            match (place, entry) {
                (Ok(place), Some(entry)) => self.entries[place] = entry,
                (Ok(place), None) => self.entries[place].value.version = REMOVED,
                (Err(_), Some(entry)) => added.push(entry),
                (Err(_), None) => {}
            }
        }

        self.entries.retain(|entry| entry.value.version != REMOVED);
        if !added.is_empty() {
            self.entries.append(&mut added);
            self.entries.sort_by(|one, other| order(&one.key, &other.key)); // merges sorted runs
        }
    }
}

impl Task for SortedScan {
    fn next_op(&self) -> Option<RequestOp> {
        self.scan.next_op()
    }

    fn receive(&mut self, served: Served) -> Result<(), Failure> {
        match self.scan.receive(served)? {
            Update::Read(page) => self.entries.extend(page.entries),
            Update::Changed(page) => {
                let removed = page.removed.into_iter().map(|key| (key, None));
                self.changed.extend(removed);
                let entries = page.entries.into_iter();
                self.changed.extend(entries.map(|entry| (entry.key.clone(), Some(entry))));
            }
            Update::Restart => {
                self.entries.clear();
                self.changed.clear();
            }
        }

        // The scan is exact at one revision. If removals have left fewer entries than the limit, read on to replace
        // them.
        if self.scan.revision().is_some() {
            self.merge();
            let missing = self.limit.saturating_sub(self.entries.len());
            if missing == 0 || !self.scan.read_on(u32::try_from(missing).unwrap_or(u32::MAX)) {
                self.entries.truncate(self.limit);
            }
        }
        Ok(())
    }
}
