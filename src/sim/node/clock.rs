//! A node's monotonic clock: it has its own origin and rate, and may jump forward, as after a suspended machine wakes
//! up. Also the true date, from which wall clocks differ.

use fastrand::Rng;
use std::cell::Cell;
use std::time::Duration;
use synod_engine::machine::io::CLOCK_RATE_BOUND_PPM;
use synod_paxos::time::Time;
use synod_redis_front::Clocks;

const MILLION: u64 = 1_000_000;

/// The true Unix time when a run begins, in milliseconds.
pub(crate) const FIRST_UNIX_MS: u64 = 1_800_000_000_000;
/// A wall clock counts as right if its error is at most this.
pub(crate) const WALL_CLOCK_ERROR_MS: u64 = 400;

/// Simulated time for one step of a program or an entry.
pub(crate) const STEP_NANOS: u64 = 10;
/// What a call or a loop iteration of a script takes by [`SCRIPT_CLOCKS`].
const SCRIPT_TICK: Duration = Duration::from_micros(10);

thread_local! {
    static SCRIPT_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Clocks by which scripts are slow, so that an endless one reaches its time limit after little real work. They advance
/// only while a script runs, and only differences matter, so earlier runs on the same thread change nothing.
pub(crate) const SCRIPT_CLOCKS: Clocks = Clocks {
    wall: || SCRIPT_TIME.get(),
    coarse: || SCRIPT_TIME.replace(SCRIPT_TIME.get() + SCRIPT_TICK) + SCRIPT_TICK,
    cpu: || SCRIPT_TIME.get(),
};

/// The true Unix time at a simulated time, in milliseconds.
pub(crate) fn true_unix_ms(now: Time) -> u64 {
    FIRST_UNIX_MS + now.0 / MILLION
}

/// A clock error within the bound that leases allow, in millionths.
pub(crate) fn clock_off_by(rng: &mut Rng) -> i32 {
    let most = CLOCK_RATE_BOUND_PPM.cast_signed();
    rng.i32(-most..=most)
}

/// A clock, as a function of simulated time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Simulated time since which the rate applies.
    since: Time,
    /// The reading at `since`.
    showed: Time,
    /// Nanoseconds counted per millisecond of simulated time.
    rate: u64,
}

impl Clock {
    /// A clock that shows `showed` at `now`, and runs too fast by `off_by` millionths.
    pub(crate) fn new(now: Time, showed: Time, off_by: i32) -> Clock {
        let rate = MILLION.saturating_add_signed(off_by.into());
        Clock { since: now, showed, rate }
    }

    /// The reading at a simulated time. Earlier rates are forgotten, so before the last change it runs at the true rate.
    pub(crate) fn at(&self, now: Time) -> Time {
        let Some(span) = now.0.checked_sub(self.since.0) else {
            return Time(self.showed.0.saturating_sub(self.since.0 - now.0));
        };
        Time(self.showed.0 + span / MILLION * self.rate + span % MILLION * self.rate / MILLION)
    }

    /// The first simulated time at which the clock shows at least `local`.
    pub(crate) fn when(&self, local: Time) -> Time {
        let span = local.0.saturating_sub(self.showed.0);
        let whole = span / self.rate;
        let rest = span % self.rate;
        Time(self.since.0 + whole * MILLION + (rest * MILLION).div_ceil(self.rate))
    }

    /// Changes the rate from `now` on.
    pub(crate) fn set_rate(&mut self, now: Time, off_by: i32) {
        *self = Clock::new(now, self.at(now), off_by);
    }

    /// Jumps forward at `now`.
    pub(crate) fn jump(&mut self, now: Time, span: Duration) {
        self.showed = self.at(now) + span;
        self.since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_rate_does_not_make_earlier_moments_look_recent() {
        let mut clock = Clock::new(Time::ZERO, Time(500), 0);
        clock.set_rate(Time(9_000), 60_000);
        assert_eq!(clock.at(Time(2_000)), Time(2_500));
    }

    #[test]
    fn a_deadline_is_reached_when_the_clock_shows_it_and_not_before() {
        for off_by in [0, 1, 50_000, -50_000, 333_333] {
            let mut clock = Clock::new(Time(5), Time(1_000), off_by);
            clock.jump(Time(77), Duration::from_millis(3));
            for local in (3_001_100..90_000_000).step_by(1_234_567).map(Time) {
                let when = clock.when(local);
                assert!(clock.at(when) >= local, "{off_by}: {local:?}");
                assert!(clock.at(Time(when.0 - 2)) < local, "{off_by}: {local:?}");
            }
        }
    }
}
