//! What the HELLOs of nodes say about the cluster: the version of the protocol in force, and log time.
//!
//! Both only rise, and a node may be behind its cluster. So the highest reading counts, until the cluster contradicts it.

use std::time::Duration;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::kv::command::VALID_MS_MAX;

/// Added to a write's deadline, since a node's reading of log time is a little late.
const MARGIN: Duration = Duration::from_secs(1);

/// A reading of the cluster's version and log time.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterClock {
    version: u16,
    log_time: LogTime,
    at: Time,
    /// The next HELLO counts, also if its reading is lower.
    is_doubted: bool,
}

impl Default for ClusterClock {
    fn default() -> ClusterClock {
        ClusterClock { version: 1, log_time: LogTime(0), at: Time::ZERO, is_doubted: true }
    }
}

impl ClusterClock {
    /// Takes the reading in the HELLO of a node.
    pub(super) fn learn(&mut self, mut version: u16, mut log_time: LogTime, now: Time) {
        if !self.is_doubted {
            version = version.max(self.version);
            log_time = log_time.max(self.after(now.since(self.at)));
        }
        self.set(version, log_time, now);
    }

    /// Sets the reading of the node in this process.
    pub(super) fn set(&mut self, version: u16, log_time: LogTime, now: Time) {
        *self = ClusterClock { version, log_time, at: now, is_doubted: false };
    }

    /// The cluster has refused a time that follows from the reading.
    pub(super) fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// Log time this long after the reading.
    fn after(&self, span: Duration) -> LogTime {
        let ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        LogTime(self.log_time.0.saturating_add(ms))
    }

    /// The version of the protocol in force.
    pub(super) fn version(&self) -> u16 {
        self.version
    }

    /// The log time until which a write with this deadline may run. Log time never runs faster than this clock, so a
    /// write may be allowed to run for longer than its deadline, but not for less.
    pub(super) fn valid_until(&self, now: Time, deadline: Time) -> LogTime {
        let left = (deadline.since(now) + MARGIN).min(Duration::from_millis(VALID_MS_MAX));
        self.after(now.since(self.at) + left)
    }

    /// Whether a write's time limit is much earlier than the one that it would get now.
    pub(super) fn is_outdated(&self, limit: LogTime, now: Time, deadline: Time) -> bool {
        Duration::from_millis(self.valid_until(now, deadline).0.saturating_sub(limit.0)) > MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_may_run_a_little_longer_than_its_deadline_and_never_for_more_than_a_minute() {
        let mut clock = ClusterClock::default();
        clock.set(2, LogTime(70_000), Time::from_millis(1_000));
        let until = |now, deadline| clock.valid_until(Time::from_millis(now), Time::from_millis(deadline)).0;
        assert_eq!(until(1_000, 6_000), 76_000);
        assert_eq!(until(3_000, 8_000), 78_000);
        assert_eq!(until(1_000, 1_000_000), 130_000);
    }

    #[test]
    fn a_node_that_is_behind_does_not_set_the_clock_back() {
        let mut clock = ClusterClock::default();
        let at = Time::from_millis;
        clock.learn(2, LogTime(70_000), at(9_000));
        assert_eq!((clock.version, clock.log_time.0), (2, 70_000), "the first reading counts whatever it is");
        clock.learn(1, LogTime(70_500), at(10_000));
        assert_eq!((clock.version, clock.log_time.0), (2, 71_000));
        clock.learn(2, LogTime(80_000), at(11_000));
        assert_eq!(clock.log_time.0, 80_000);
        clock.doubt();
        clock.learn(2, LogTime(5_000), at(12_000));
        assert_eq!(clock.log_time.0, 5_000);
    }
}
