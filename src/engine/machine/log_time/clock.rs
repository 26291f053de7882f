//! A node's log clock: a base, plus the time that has passed on this machine since.
//!
//! `log-time-never-gains`: Between two applied entries, log time advances by no more than real time does, except by the
//! error of clock rates. The base is either this node's own last stamp, or the log time of the state when the node applied
//! another leader's entry, which is no earlier than that entry was created. Promises and heartbeats never set it.
//!
//! The invariant would not hold if a leader adopted the highest clock in its quorum, because a paused node remembers
//! time that the others lost in a restart. So the clock in heartbeats is only an estimate, for the time limits of
//! writes and for displayed TTLs.

use std::time::Duration;
use synod_paxos::LogTime;
use synod_paxos::time::Boottime;
use synod_proto::wire::bytes::COUNT_MAX;

/// The base is finer than the milliseconds of stamps. A busy leader would otherwise lose a fraction with each one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogClock {
    base: Duration,
    at: Boottime,
}

impl LogClock {
    /// A clock that shows `time` at `now`.
    pub(super) fn new(time: LogTime, now: Boottime) -> LogClock {
        LogClock { base: Duration::from_millis(time.0), at: now }
    }

    /// The reading at `now`. The clock stops `limit` after its base.
    pub(super) fn read(&self, now: Boottime, limit: Duration) -> LogTime {
        let ms = self.precise(now, limit).as_millis();
        LogTime(u64::try_from(ms).map_or(COUNT_MAX, |ms| ms.min(COUNT_MAX)))
    }

    /// Makes the current reading the base.
    pub(super) fn rebase(&mut self, now: Boottime, limit: Duration) {
        self.base = self.precise(now, limit);
        self.at = self.at.max(now);
    }

    /// Does not count this much of the time since the base.
    pub(super) fn discount(&mut self, span: Duration) {
        self.at = self.at + span;
    }

    fn precise(&self, now: Boottime, limit: Duration) -> Duration {
        self.base + now.since(self.at).min(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn micros(us: u64) -> Boottime {
        Boottime(us * 1_000)
    }

    #[test]
    fn stamps_within_a_millisecond_of_each_other_do_not_slow_the_clock() {
        let mut clock = LogClock::new(LogTime(7), micros(0));
        for step in 1..=5_000 {
            clock.rebase(micros(300 * step), Duration::MAX);
        }
        assert_eq!(clock.read(micros(1_500_000), Duration::MAX), LogTime(1_507));
    }

    #[test]
    fn a_clock_that_has_stopped_continues_from_where_it_stopped() {
        let limit = Duration::from_secs(10);
        let mut clock = LogClock::new(LogTime(500), micros(0));
        assert_eq!(clock.read(micros(60_000_000), limit), LogTime(10_500));
        clock.rebase(micros(60_000_000), limit);
        assert_eq!(clock.read(micros(61_000_000), Duration::MAX), LogTime(11_500));
    }
}
