//! The parameters `at` and `after`, which take a revision or a time. A time costs one more read, which finds its revision.

use super::arguments::Arguments;
use super::call::{CallStep, Freshness};
use super::response::ApiError;
use synod_proto::kv::{Done, Point, Query};

/// The point in the history that a request names, if any.
#[derive(Clone, Copy, Debug)]
pub(super) struct At(Option<Point>);

impl At {
    pub(super) fn of(arguments: &Arguments<'_>, name: &str) -> Result<At, ApiError> {
        let point = arguments.bytes(name).map(|text| String::from_utf8_lossy(&text).parse()).transpose();
        point.map(At).map_err(|why| ApiError::bad_request(format!("{name}: {why}")))
    }

    pub(super) fn is_given(self) -> bool {
        self.0.is_some()
    }

    /// The read that must come first, if the point is a time.
    pub(super) fn lookup(self, freshness: Freshness) -> Option<CallStep> {
        let Some(Point::Time(moment)) = self.0 else { return None };
        Some(CallStep::read(Query::RevisionAt(moment), freshness))
    }

    /// Takes the answer to [`At::lookup`]. Returns false if `done` answers another read.
    pub(super) fn receive(&mut self, done: &Done) -> bool {
        let is_awaited = matches!(self.0, Some(Point::Time(_)));
        if is_awaited {
            self.0 = Some(Point::Revision(done.revision));
        }
        is_awaited
    }

    /// `None` without a point, and until the revision of a time is found.
    pub(super) fn revision(self) -> Option<u64> {
        let Some(Point::Revision(revision)) = self.0 else { return None };
        Some(revision)
    }
}
