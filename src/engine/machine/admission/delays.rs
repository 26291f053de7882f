//! Requests that have waited for too long, or would. Their clients are better served by `busy`.
//!
//! Not here: the queues in which they wait (`clients`).

use crate::machine::refusals::{not_done, refuse};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome};

/// A write that would wait longer than this to be proposed is refused as `busy`. So an overloaded node still answers
/// quickly the writes that it does accept.
///
/// A client waits five times this long before it sends a second attempt to another node. Writes wait across turns only
/// while the window is full. If the disks of peers stall or the leader campaigns for longer than this, new writes get
/// `busy` and are retried. A write is always accepted if this turn can propose it together with all writes ahead of it.
pub const QUEUE_WAIT_MAX: Duration = Duration::from_millis(200);

/// A job leaves the slow queue this long before its deadline, so that its client learns in time that nothing was done.
const SLOW_DEADLINE_MARGIN: Duration = Duration::from_millis(500);
/// When the slow queue refuses a job, its sender is told to wait this many milliseconds before it retries.
pub(super) const SLOW_RETRY_AFTER_MS: u32 = 1_000;

/// How long a job has been in the slow queue.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct SlowWait {
    /// Whether the time from [`leaves_slow_queue_at`] is still in the future.
    pub(in crate::machine) has_time: bool,
    /// How long a write has waited since it arrived, in real time and by the service clock. `None` for a read.
    pub(in crate::machine) queued: Option<(Duration, Duration)>,
    /// Whether the queue would keep its place for a repeat.
    pub(in crate::machine) keeps_place: bool,
}

/// A `busy` refusal for a queue whose delay is `wait`. The client is told to retry after the same time, at most
/// [`QUEUE_WAIT_MAX`], because the queue may be empty by then.
pub fn busy_for(wait: Duration) -> Outcome {
    Outcome::NotDone {
        code: Code::Busy,
        retry_after_ms: u32::try_from(wait.min(QUEUE_WAIT_MAX).as_millis()).unwrap_or(u32::MAX),
        detail: String::new(),
        cause: None,
    }
}

/// `forward-is-recent`: a write that was delayed on its way must not run long after its client has given up. The next attempt
/// names a newer heartbeat.
pub(in crate::machine) fn check_forward(names_recent_heartbeat: bool) -> Result<(), Outcome> {
    if names_recent_heartbeat {
        Ok(())
    } else {
        Err(refuse(Code::Busy, "the write was delayed on its way to the leader".into()))
    }
}

/// Whether a write may join a queue whose first write has waited for `wait`. `is_exempt`: whether it may do so after any
/// wait, as when this turn can propose all of that queue.
#[inline]
pub(in crate::machine) fn check_queue_wait(wait: Duration, is_exempt: impl FnOnce() -> bool) -> Result<(), Outcome> {
    if wait <= QUEUE_WAIT_MAX || is_exempt() { Ok(()) } else { Err(busy_for(wait)) }
}

/// Whether a write may still be proposed. After `queued_max` in real time, its client may have lost the connection, and be
/// reading to learn the outcome (`uncertain-write-is-decided`).
#[inline]
pub(in crate::machine) fn check_age(
    service_time: Time,
    deadline: Time,
    queued: Duration,
    queued_max: Duration,
) -> Result<(), Outcome> {
    if service_time >= deadline {
        Err(not_done(Code::Expired))
    } else if queued > queued_max {
        Err(not_done(Code::Busy))
    } else {
        Ok(())
    }
}

/// When a job that joins the slow queue at `service_time` has to leave it.
pub(in crate::machine) fn leaves_slow_queue_at(service_time: Time, deadline: Time) -> Time {
    deadline - SLOW_DEADLINE_MARGIN.min(deadline.since(service_time) / 2)
}

impl SlowWait {
    /// Whether the job may go on waiting. `queued_max`: as in [`check_age`].
    pub(in crate::machine) fn check(self, queued_max: Duration) -> Result<(), Outcome> {
        match self.queued.filter(|(real, _)| *real >= queued_max) {
            None if self.has_time => Ok(()),
            Some(_) if self.has_time && self.keeps_place => Err(no_turn(0)),
            // `pause-is-no-overload`: a write that is old only because of a pause is repeated at once.
            Some((_, served)) if served < queued_max / 2 => Err(no_turn(0)),
            _ => Err(no_turn(SLOW_RETRY_AFTER_MS)),
        }
    }
}

/// Refuses a job that cannot get its turn in the slow queue.
pub(super) fn no_turn(retry_after_ms: u32) -> Outcome {
    let detail = "too many slow commands or scripts are waiting to run".into();
    Outcome::NotDone { code: Code::Busy, retry_after_ms, detail, cause: None }
}
