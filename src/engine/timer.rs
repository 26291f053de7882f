//! The time limit of a slow unit.
//!
//! The limit is CPU time, so that a unit does not fail because other processes run. Its pause must still end when
//! announced, so it also has [`WALL_FACTOR`] times as much wall time. Only the node that runs a unit decides whether it
//! exceeds a limit, so the clocks are no risk to determinism.

use std::fmt;
use std::time::Duration;

/// The time that a step is worth.
pub(crate) const STEP_NANOS: u64 = 10;
/// The limit for wall time, as a multiple of that for CPU time.
pub(crate) const WALL_FACTOR: u32 = 2;

/// The clocks of a real node.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Monotonic time.
    pub wall: fn() -> Duration,
    /// A time that changes every few milliseconds. It is read at every call and loop iteration, so it must be cheap.
    pub coarse: fn() -> Duration,
    /// The CPU time of the node.
    pub cpu: fn() -> Duration,
}

/// How long a unit may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLimit {
    pub(crate) time: Duration,
    /// The same call has recently used up the full limit.
    pub(crate) is_reduced: bool,
}

/// Measures a running unit against its limit.
#[derive(Clone, Copy, Debug)]
pub struct Timer {
    limit: TimeLimit,
    clocks: Clocks,
    /// The readings at the start.
    wall: Duration,
    cpu: Duration,
}

impl TimeLimit {
    /// The steps that are worth this time.
    pub(crate) fn steps(self) -> u64 {
        steps_in(self.time)
    }
}

impl Timer {
    /// Work of fewer steps is not worth a reading of the clock.
    pub const CHECK_STEPS: u64 = 1_000;

    pub(crate) fn start(limit: TimeLimit, clocks: Clocks) -> Timer {
        Timer { limit, clocks, wall: (clocks.wall)(), cpu: (clocks.cpu)() }
    }

    /// The wall time since the start.
    pub fn elapsed(&self) -> Duration {
        (self.clocks.wall)().saturating_sub(self.wall)
    }

    /// Fails with the limit that was reached, or that work of `steps` would reach.
    pub fn check(&self, steps: u64) -> Result<(), TimeLimit> {
        let elapsed = self.elapsed();
        let work = time_of(steps);
        let time = self.limit.time;

        // Reading the CPU clock takes a system call, so it is skipped while the wall clock leaves time for the work.
        if elapsed + work < time {
            return Ok(());
        }

        let cpu = || (self.clocks.cpu)().saturating_sub(self.cpu);
        let wall_time = WALL_FACTOR * time;
        // The wall time has run out although CPU time is left, so report that limit.
        if elapsed >= wall_time && cpu() < time {
            return Err(TimeLimit { time: wall_time, ..self.limit });
        }
        if cpu() + work >= time || elapsed + work >= wall_time {
            return Err(self.limit);
        }
        Ok(())
    }
}

pub(crate) fn time_of(steps: u64) -> Duration {
    Duration::from_nanos(steps.saturating_mul(STEP_NANOS))
}

pub(crate) fn steps_in(time: Duration) -> u64 {
    time.as_nanos() as u64 / STEP_NANOS
}

impl fmt::Display for TimeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the time limit of {:?}", self.time)?;
        if self.is_reduced {
            write!(f, " for a call that has used up the full limit within a minute")?;
        }
        write!(f, " (--redis-steps)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    thread_local!(static WALL_AND_CPU_MS: Cell<(u64, u64)> = const { Cell::new((0, 0)) });

    #[test]
    fn the_limit_is_cpu_time_until_the_announced_pause_ends() {
        let wall = || Duration::from_millis(WALL_AND_CPU_MS.get().0);
        let cpu = || Duration::from_millis(WALL_AND_CPU_MS.get().1);
        let limit = TimeLimit { time: Duration::from_secs(1), is_reduced: false };
        let timer = Timer::start(limit, Clocks { wall, coarse: wall, cpu });
        let reached = |times, steps| {
            WALL_AND_CPU_MS.set(times);
            timer.check(steps).err().map(|limit| limit.time.as_secs())
        };
        assert_eq!(reached((1_999, 999), 0), None);
        assert_eq!(reached((1_000, 1_000), 0), Some(1));
        assert_eq!(reached((2_000, 500), 0), Some(2));
        assert_eq!(reached((600, 600), 50_000_000), Some(1), "work that cannot be interrupted does not begin");
    }
}
