//! How long a full attempt may run.
//!
//! `repeated-overrun-is-short`: A call that has used up the time limit gets a tenth of it for the next minute. Applications
//! repeat what has failed, and an endless script would otherwise take a long pause every time.
//!
//! Two calls count as the same if they have the same user, the same script or command, and the same keys. All admins
//! count as one user.

use crate::timer::{TimeLimit, WALL_FACTOR, time_of};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;

/// The full limit, as a multiple of the time that `--redis-steps` is worth. The reduced limit is that time.
const FULL_FACTOR: u32 = 10;
/// How long a call has the reduced limit.
const REDUCED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct TimeLimits {
    reduced: Duration,
    /// When the reduced limit of a call ends. Each has cost a full attempt within [`REDUCED_FOR`], which bounds them.
    reduced_until: BTreeMap<u64, Time>,
}

impl TimeLimits {
    pub(super) fn new(unit_steps: u64) -> TimeLimits {
        TimeLimits { reduced: time_of(unit_steps), reduced_until: BTreeMap::new() }
    }

    /// The longest pause that an attempt causes.
    pub(super) fn pause_max(&self) -> Duration {
        self.reduced * FULL_FACTOR * WALL_FACTOR
    }

    pub(super) fn of(&self, call: u64, now: Time) -> TimeLimit {
        let is_reduced = self.reduced_until.get(&call).is_some_and(|until| now < *until);
        TimeLimit { time: if is_reduced { self.reduced } else { self.reduced * FULL_FACTOR }, is_reduced }
    }

    /// Only the full limit begins a minute, so that a call which needs more than a tenth can succeed again.
    pub(super) fn on_reached(&mut self, call: u64, limit: TimeLimit, now: Time) {
        if !limit.is_reduced {
            self.reduced_until.retain(|_, until| now < *until);
            self.reduced_until.insert(call, now + REDUCED_FOR);
        }
    }
}
