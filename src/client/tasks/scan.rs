//! Reads a range of any size, page by page, and brings all pages to one revision.
//!
//! Each page is a read of its own, so later pages are newer. [`Query::Changes`] returns the keys that changed after a
//! revision, as they are at that moment. A round of changes that comes from one revision makes everything read so far
//! exact at that revision (`scan-at-one-revision`).
//!
//! The nodes remember a bounded number of changes. So a long scan also asks for them between its pages. If a node has
//! forgotten them all the same, the scan begins again.

use super::page_of;
use crate::outcome::{Cause, Failure};
use synod_proto::kv::query::next_key;
use synod_proto::kv::{Page, Query, Range, RangeContent};
use synod_proto::wire::{Code, RequestOp, Served};

/// Changes are fetched between two pages once the store is this number of revisions ahead. Nodes remember at least
/// twice as many changes of single keys, however long these are.
const REVISIONS_BEHIND_MAX: u64 = 7_500;
/// Changes are also fetched after this number of pages, since a transaction has one revision and up to 1,024 changes.
const PAGES_BEHIND_MAX: u32 = 16;
/// A scan gives up when it would begin again more often than this.
const RESTARTS_MAX: u32 = 10;

/// What an answer adds to the result of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// The next keys, in order.
    Read(Page),
    /// Changes of the part that was read before: entries replace those with the same key or come in addition, and
    /// [`Page::removed`] names keys that are gone.
    Changed(Page),
    /// Everything before this is void. The scan begins again.
    Restart,
}

/// A consistent read of a range of any size, which keeps nothing of what it reads: a stream with corrections.
///
/// The limit of the range bounds the keys that are read, not those that remain after corrections ([`Scan::read_on`]). A
/// scan that counts ([`RangeContent::Count`]) has no limit.
#[derive(Clone, Debug)]
pub struct Scan {
    range: Range,
    /// The part of the range that is not read yet.
    unread: Option<Range>,
    /// The number of keys to read; `None`: all.
    wanted: Option<u32>,
    /// What was read is from this revision or later, and no later change of it is missing but those still to come.
    /// `None`: nothing was read.
    known_to: Option<u64>,
    /// Pages since the last changes.
    pages_behind: u32,
    state: State,
    restarts: u32,
}

#[derive(Clone, Debug)]
enum State {
    /// Reads the next page.
    Reading,
    /// Reads the next page of changes.
    Correcting {
        query: Query,
        /// The revision of the first page of this round.
        begun_at: Option<u64>,
    },
    /// Everything read is exact at `known_to`.
    Exact,
}

impl Scan {
    /// A scan of this range.
    pub fn new(range: Range) -> Scan {
        let is_limited = range.limit > 0 && range.content != RangeContent::Count;
        Scan {
            unread: Some(range.clone()),
            wanted: is_limited.then_some(range.limit),
            range,
            known_to: None,
            pages_behind: 0,
            state: State::Reading,
            restarts: 0,
        }
    }

    /// The next read; `None`: everything is exact at [`Scan::revision`].
    pub fn next_op(&self) -> Option<RequestOp> {
        let query = match &self.state {
            State::Reading => Query::Range(Range { limit: self.wanted.unwrap_or(0), ..self.unread.clone()? }),
            State::Correcting { query, .. } => query.clone(),
            State::Exact => return None,
        };
        Some(RequestOp::Query(query))
    }

    /// The revision at which the result is exact, once the scan is complete.
    pub fn revision(&self) -> Option<u64> {
        if matches!(self.state, State::Exact) { self.known_to } else { None }
    }

    /// Continues a complete scan for this number of further keys, in place of others that corrections removed. Returns
    /// whether the range has more.
    pub fn read_on(&mut self, keys: u32) -> bool {
        self.wanted = Some(keys);
        if self.is_read() {
            return false;
        }
        self.state = State::Reading;
        true
    }

    /// Handles the answer to the last read.
    ///
    /// # Errors
    /// The answer is not a page, or the range changes faster than it can be read.
    pub fn receive(&mut self, served: Served) -> Result<Update, Failure> {
        let (revision, page) = page_of(served)?;
        if page.is_compacted {
            return self.restart();
        }

        match &mut self.state {
            State::Reading => {
                self.on_page(revision, &page);
                Ok(Update::Read(page))
            }
            State::Correcting { query, begun_at } => {
                let begun_at = *begun_at.get_or_insert(revision);
                match query.after(&page) {
                    Some(next) => *query = next,
                    None => self.on_round(begun_at, revision),
                }
                Ok(Update::Changed(page))
            }
            State::Exact => Err(Failure::new(Cause::Protocol, "an answer without a request")),
        }
    }

    fn restart(&mut self) -> Result<Update, Failure> {
        let restarts = self.restarts + 1;
        if restarts > RESTARTS_MAX {
            let words = "the store changes faster than the range can be read";
            return Err(Failure::new(Cause::Code(Code::Busy), words));
        }
        *self = Scan { restarts, ..Scan::new(self.range.clone()) };
        Ok(Update::Restart)
    }

    /// Records a page that was read at `revision`, and decides what follows: another page, a round of changes that
    /// brings the pages to one revision, or the end.
    fn on_page(&mut self, revision: u64, page: &Page) {
        let known_to = *self.known_to.get_or_insert(revision);
        let unread = self.unread.take();
        self.unread = unread.and_then(|range| range_after(range, page, self.wanted));
        if let Some(wanted) = &mut self.wanted {
            *wanted = wanted.saturating_sub(u32::try_from(page.count).unwrap_or(u32::MAX));
        }

        self.pages_behind += 1;
        let is_far_behind = revision - known_to > REVISIONS_BEHIND_MAX || self.pages_behind >= PAGES_BEHIND_MAX;
        // If the store has not changed since `known_to`, all pages are of one revision already.
        if revision == known_to {
            if self.is_read() {
                self.state = State::Exact;
            }
        } else if self.is_read() || is_far_behind {
            self.correct(known_to);
        }
    }

    /// A round of changes has ended. Its pages were read at revisions from `begun_at` to `ended_at`.
    fn on_round(&mut self, begun_at: u64, ended_at: u64) {
        self.known_to = Some(begun_at);
        if !self.is_read() {
            self.state = State::Reading;
        } else if begun_at == ended_at {
            self.state = State::Exact;
        } else {
            self.correct(begun_at);
        }
    }

    /// Whether no further page is needed.
    fn is_read(&self) -> bool {
        self.unread.is_none() || self.wanted == Some(0)
    }

    /// Begins a round of changes of everything that was read.
    fn correct(&mut self, after: u64) {
        self.pages_behind = 0;
        let mut range = Range { limit: 0, reverse: false, ..self.range.clone() };
        match &self.unread {
            Some(unread) if self.range.reverse => range.start = unread.end.clone(),
            Some(unread) => range.end = unread.start.clone(),
            None => {}
        }
        if range.content == RangeContent::Count {
            range.content = RangeContent::Keys;
        }
        self.state = State::Correcting { query: Query::Changes { range, after }, begun_at: None };
    }
}

/// What is left of a range after a page of it. `limit`: the limit of the page, at which it ends without a next key.
fn range_after(range: Range, page: &Page, limit: Option<u32>) -> Option<Range> {
    let is_full = limit.is_some_and(|limit| page.count >= limit.into());
    let last = if is_full { page.entries.last().map(|entry| &entry.key) } else { None };

    Some(if range.reverse {
        let end = page.next.clone().or(last.cloned())?;
        Range { end, ..range }
    } else {
        let start = page.next.clone().or_else(|| last.map(|key| next_key(key)))?;
        Range { start, ..range }
    })
}
