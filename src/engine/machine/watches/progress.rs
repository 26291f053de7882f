//! When each watch is told how far it has come.
//!
//! A client resumes at the last revision that it was told. If its node fails, another one must still remember the changes
//! after that revision. So progress is reported at fixed intervals, and early when changes of other keys are about to
//! push that revision out of the history.
//!
//! Not here: the reports themselves (`super`).

use crate::machine::io::RequestId;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_paxos::time::Time;

/// Longest pause between two progress reports to a watch.
pub const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// Shortest pause between two rounds of early reports. Each costs one message per watch.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// A report that cannot be sent is tried again after this time.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The schedule of all progress reports.
#[derive(Debug, Default)]
pub(super) struct ReportSchedule {
    due: BTreeSet<(Time, RequestId)>,
    /// Reports that could not be sent. Early rounds leave them alone.
    postponed: BTreeSet<(Time, RequestId)>,
    /// The start of the last early round. Watches whose last report is older are due.
    round_at: Time,
    /// The revision at that time.
    round_revision: u64,
    /// Another round begins after the pause.
    needs_round: bool,
}

impl ReportSchedule {
    /// Starts over for the first watch of a node.
    pub(super) fn begin(now: Time, revision: u64) -> ReportSchedule {
        ReportSchedule { round_at: now, round_revision: revision, ..ReportSchedule::default() }
    }

    /// Schedules the next report to a watch, and returns its time.
    pub(super) fn schedule(&mut self, now: Time, id: RequestId) -> Time {
        let at = now + PROGRESS_EVERY;
        self.due.insert((at, id));
        at
    }

    /// Schedules another try of a report that could not be sent, and returns its time.
    pub(super) fn postpone(&mut self, now: Time, id: RequestId) -> Time {
        let at = now + RETRY_AFTER;
        self.postponed.insert((at, id));
        at
    }

    /// Removes the report that was scheduled for `at`.
    pub(super) fn cancel(&mut self, at: Time, id: RequestId) {
        self.due.remove(&(at, id));
        self.postponed.remove(&(at, id));
    }

    /// Begins an early round if the last one lies in the older half of the history, which has the changes after
    /// `known_after` and up to `revision`.
    pub(super) fn on_history(&mut self, now: Time, known_after: u64, revision: u64) {
        self.needs_round = self.round_revision < known_after.midpoint(revision);
        if self.needs_round && now >= self.round_at + ROUND_PAUSE {
            self.round_at = now;
            self.round_revision = revision;
            self.needs_round = false;
        }
    }

    /// Removes and returns a watch whose report is due.
    pub(super) fn take_due(&mut self, now: Time) -> Option<RequestId> {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        let first = if is_due(self.first_at()) {
            self.due.pop_first()
        } else if is_due(self.retry_at()) {
            self.postponed.pop_first()
        } else {
            None
        };
        first.map(|(_, id)| id)
    }

    /// When a report or a round is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        let first = self.first_at().into_iter().chain(self.retry_at()).min()?;
        Some(if self.needs_round { first.min(self.round_at + ROUND_PAUSE) } else { first })
    }

    fn retry_at(&self) -> Option<Time> {
        self.postponed.first().map(|(at, _)| *at)
    }

    fn first_at(&self) -> Option<Time> {
        let (at, _) = *self.due.first()?;
        let is_in_round = at < self.round_at + PROGRESS_EVERY;
        Some(if is_in_round { self.round_at } else { at })
    }
}
