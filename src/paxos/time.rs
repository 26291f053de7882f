//! Time for code without I/O: callers pass it in, and that code never reads a clock.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// A moment of the monotonic clock, in nanoseconds since an origin that this process chose.
///
/// It has no meaning in another process and is never sent or stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// The clock's origin.
    pub const ZERO: Time = Time(0);

    /// The moment this number of milliseconds after the origin.
    pub const fn from_millis(ms: u64) -> Time {
        Time(ms.saturating_mul(1_000_000))
    }

    /// Time since `earlier`; zero if `earlier` is later.
    #[inline]
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// The first of some deadlines. It compiles to a fraction of the instructions of `flatten().min()`.
#[inline]
pub fn earliest<const N: usize>(deadlines: [Option<Time>; N]) -> Option<Time> {
    let mut first = Time(u64::MAX);
    let mut is_any = false;
    for deadline in &deadlines {
        first = first.min(deadline.unwrap_or(Time(u64::MAX)));
        is_any |= deadline.is_some();
    }
    is_any.then_some(first)
}

/// A moment of a clock that also counts while the machine is suspended (CLOCK_BOOTTIME), in nanoseconds since boot.
///
/// [`Time`] may stop during a suspend, so a lease granted to another node must be measured with this clock. Moments of
/// the two clocks cannot be compared; hence two types. Never sent or stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Boottime(pub u64);

impl Boottime {
    /// Time since `earlier`; zero if `earlier` is later.
    #[inline]
    pub fn since(self, earlier: Boottime) -> Duration {
        Time(self.0).since(Time(earlier.0))
    }
}

impl Add<Duration> for Boottime {
    type Output = Boottime;
    #[inline]
    fn add(self, span: Duration) -> Boottime {
        Boottime((Time(self.0) + span).0)
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    #[inline]
    fn add(self, span: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Time {
    type Output = Time;
    #[inline]
    fn sub(self, span: Duration) -> Time {
        Time(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Detects that the machine was suspended: [`Boottime`] advanced, and [`Time`] did not.
///
/// The length of a suspend is known only roughly. Linux may measure it with a clock of whole seconds, so [`Boottime`]
/// may be off by one second after each suspend.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SuspendDetector {
    last: Option<(Time, Boottime)>,
    slept: Duration,
    resumed: Time,
}

/// Shorter differences are ignored: the clocks are read one after the other, and the process may be descheduled in
/// between.
const SUSPEND_MIN: Duration = Duration::from_millis(200);
/// Error of [`Boottime`] after each suspend.
pub const SUSPEND_ERROR: Duration = Duration::from_secs(1);

impl SuspendDetector {
    /// Takes the next readings of both clocks. Returns whether the machine was suspended since the last ones.
    pub(crate) fn read(&mut self, now: Time, clock: Boottime) -> bool {
        let Some((earlier, earlier_clock)) = self.last.replace((now, clock)) else {
            return false;
        };

        let awake = now.since(earlier);
        let passed = clock.since(earlier_clock);
        // Allow a quarter more, because the simulator runs the two clocks at different rates.
        if passed <= awake + awake / 4 + SUSPEND_MIN {
            return false;
        }

        self.slept += passed - awake + SUSPEND_ERROR;
        self.resumed = now;
        true
    }

    /// `now` on a clock that includes all suspends. It may run ahead of the true time, never behind it.
    pub(crate) fn with_suspends(&self, now: Time) -> Time {
        now + self.slept
    }

    /// Upper bound on the time since `earlier`, suspends included.
    pub(crate) fn age(&self, now: Time, earlier: Time) -> Duration {
        let slept = if earlier < self.resumed { self.slept } else { Duration::ZERO };
        now.since(earlier) + slept
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}ms", self.0 / 1_000_000, self.0 / 1_000 % 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspend_is_detected_when_only_one_clock_advances() {
        let at = Time::from_millis;
        let boot = |ms: u64| Boottime(ms * 1_000_000);
        let mut suspends = SuspendDetector::default();
        assert!(!suspends.read(at(10), boot(70_000)), "the clocks have different origins");
        assert!(!suspends.read(at(20), boot(70_160)), "the process waited between the readings");
        assert!(!suspends.read(at(5_170), boot(75_160)));
        assert_eq!(suspends.age(at(5_180), at(5_000)), Duration::from_millis(180));
        assert!(suspends.read(at(5_200), boot(3_675_190)), "an hour");
        let age = suspends.age(at(5_210), at(5_190));
        assert!(age >= Duration::from_secs(3_600) && age < Duration::from_secs(3_602), "{age:?}");
        assert_eq!(suspends.age(at(5_260), at(5_210)), Duration::from_millis(50), "since the resume");
        assert_eq!(suspends.with_suspends(at(5_210)).since(at(5_190)), age);
    }

    #[test]
    fn suspend_adds_its_length_plus_the_clock_error() {
        let mut suspends = SuspendDetector::default();
        let now = Time::from_millis(1_000);
        suspends.read(Time::ZERO, Boottime(0));
        assert!(suspends.read(now, Boottime(now.0) + Duration::from_millis(500)));
        assert_eq!(suspends.with_suspends(now), Time::from_millis(1_500) + SUSPEND_ERROR);
        assert_eq!(suspends.age(now, now), Duration::ZERO);
    }

    #[test]
    fn earliest_skips_missing_deadlines() {
        assert_eq!(earliest([Some(Time(5)), Some(Time(3)), None]), Some(Time(3)));
        assert_eq!(earliest([None]), None);
    }
}
