//! The clock of a node under test. It follows real time only while the node gets the CPU, so a busy machine makes no
//! request late and lets no timeout expire.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The most time that passes between two readings. An idle node must be woken as often to keep up with real time.
pub(super) const STEP: Duration = Duration::from_millis(2);

thread_local! {
    /// The real time of the last reading, and its result.
    static LAST: Cell<Option<(Duration, Duration)>> = const { Cell::new(None) };
}

/// The time of the node on this thread.
pub(super) fn elapsed(origin: &Instant) -> Duration {
    let real = origin.elapsed();
    let now = LAST.get().map_or(real, |(before, shown)| shown + (real - before).min(STEP));
    LAST.set(Some((real, now)));
    now
}

/// Lets time pass for the node on this thread.
pub(super) fn advance(span: Duration) {
    let (real, shown) = LAST.get().expect("the node has read its clock");
    LAST.set(Some((real, shown + span)));
}
