//! Reads at an old revision that wait only for their search, which may take several turns. One searches at a time.
//!
//! Not here: the search (`kv::reads::old_read`), and the wait for a read index before it (`read_queue`).

use super::attempt::Connection;
use super::reply::{Requester, wrong_type};
use crate::kv::query::PAGE_BYTES;
use crate::kv::{Done, Filled, Moment, NoRevision, OldRead, Point, Query, Searches, State};
use crate::machine::admission::places::check_old_read;
use crate::machine::refusals::refuse;
use std::collections::VecDeque;
use synod_paxos::time::Time;
use synod_proto::kv::details::format_date;
use synod_proto::wire::{Code, Outcome, Served};

/// Records that one turn examines. A simulation with smaller pages gets fewer in proportion.
const TURN_RECORDS_MAX: usize = 10_000;
/// A date may be this far ahead of the node's clock, in milliseconds, because the client's clock may be.
const AHEAD_MS_MAX: u64 = 60_000;
/// The last change may be dated this far ahead of the node's clock, in milliseconds, because the clocks of nodes differ.
const SKEW_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(super) struct OldReads {
    waiting: VecDeque<Waiting>,
    searches: Searches,
    records_left: usize,
    page_bytes: usize,
    /// The date by a majority of the wall clocks at a leader, and otherwise by this node's.
    unix_ms: u64,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) requester: Requester,
    pub(super) read: OldRead,
    deadline: Time,
    /// For a stale read, the age of the state when the search began. `None` for a linearizable read.
    age_ms: Option<u32>,
}

impl OldReads {
    pub(super) fn new(page_bytes: usize) -> OldReads {
        OldReads { waiting: VecDeque::new(), searches: Searches::default(), records_left: 1, page_bytes, unix_ms: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn on_turn(&mut self, unix_ms: u64) {
        self.unix_ms = unix_ms;
        self.searches.expire(unix_ms);
        self.records_left = (TURN_RECORDS_MAX * self.page_bytes).div_ceil(PAGE_BYTES);
    }

    /// Adds a read for which `state` is recent enough. `age_ms` is `Some` for a stale read.
    pub(super) fn push(
        &mut self,
        requester: Requester,
        deadline: Time,
        point: Point,
        query: Query,
        age_ms: Option<u32>,
        state: &State,
    ) -> Result<(), Outcome> {
        let current = state.revision();
        let revision = match point {
            Point::Revision(revision) => revision,
            Point::Time(moment) => self.revision_at(moment, state)?,
        };

        if revision > current {
            let is_stale = age_ms.is_some();
            return Err(if is_stale {
                refuse(Code::NotCaughtUp, format!("this node is at revision {current}, before {revision}"))
            } else {
                let words = format!("revision {revision} is in the future: the store is at revision {current}");
                refuse(Code::BadRequest, words)
            });
        }
        check_old_read(self.len_of(requester), self.len())?;

        let read = OldRead::new(revision, query, self.unix_ms, state);
        self.waiting.push_back(Waiting { requester, read, deadline, age_ms });
        Ok(())
    }

    /// The revision of the store at `moment`. The error is the answer for a time that cannot be mapped to a revision.
    fn revision_at(&self, moment: Moment, state: &State) -> Result<u64, Outcome> {
        let unix_ms = match moment {
            Moment::Date(unix_ms) => unix_ms,
            // Only a stale read still has a relative time here. For any other, the leader has turned it into a date.
            Moment::Ago(ms) => self.unix_ms.max(state.last_change_ms()).saturating_sub(ms),
        };

        // After clocks were set back, all changes get the date of the last one, so their dates tell nothing.
        if state.last_change_ms() > self.unix_ms.saturating_add(SKEW_MS_MAX) {
            let words = format!(
                "a clock is or was wrong, so name a revision: the last change is dated {}, but it is {}",
                format_date(state.last_change_ms()),
                format_date(self.unix_ms)
            );
            return Err(refuse(Code::BadRequest, words));
        }
        if unix_ms > self.unix_ms.saturating_add(AHEAD_MS_MAX) {
            let words = format!("{} is in the future: it is {}", format_date(unix_ms), format_date(self.unix_ms));
            return Err(refuse(Code::BadRequest, words));
        }

        match state.revision_at(unix_ms) {
            Ok(revision) => Ok(revision),
            Err(NoRevision::Compacted) => Err(compacted(state)),
            Err(NoRevision::Untimed) => {
                let words = format!(
                    "the changes up to {} are from an earlier release and have no times, so name a revision",
                    format_date(unix_ms)
                );
                Err(refuse(Code::BadRequest, words))
            }
        }
    }

    /// The number of reads from the same connection.
    fn len_of(&self, requester: Requester) -> usize {
        let connection = Connection::of(requester, None);
        self.waiting.iter().filter(|waiting| Connection::of(waiting.requester, None) == connection).count()
    }

    /// Continues the first read, and returns it once it has its page.
    pub(super) fn advance(&mut self, state: &State) -> Option<(Waiting, Filled)> {
        if self.records_left == 0 {
            return None;
        }
        let read = &mut self.waiting.front_mut()?.read;
        if read.is_new() {
            self.searches.resume(read, state);
        }

        let filled = read.advance(state, &mut self.records_left, self.page_bytes)?;
        self.searches.keep(read, &filled, state);
        Some((self.waiting.pop_front()?, filled))
    }

    /// Takes the reads whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = Requester> + use<> {
        let (gone, kept): (VecDeque<_>, _) = self.waiting.drain(..).partition(|waiting| now >= waiting.deadline);
        self.waiting = kept;
        gone.into_iter().map(|waiting| waiting.requester)
    }
}

/// The answer that names the oldest revision that a read can show.
fn compacted(state: &State) -> Outcome {
    Outcome::Done(Served::Compacted { after: state.write_of(state.oldest_revision()).last })
}

impl Waiting {
    pub(super) fn outcome(&self, filled: Filled, state: &State) -> Outcome {
        if filled.page.is_compacted {
            return compacted(state);
        }
        let done = filled.into_answer().map(|answer| Done { revision: self.read.revision(), ..state.done(answer) });
        match (done, self.age_ms) {
            (Ok(done), None) => Outcome::Done(Served::Done(done)),
            (Ok(done), Some(age_ms)) => Outcome::Done(Served::StaleDone { done, age_ms }),
            (Err(collection), _) => wrong_type(collection),
        }
    }
}
