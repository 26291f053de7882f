//! The election timeout in force, which grows while it keeps ending leaderships and campaigns. Invariant:
//! * `timeout-outgrows-delay`: If silence causes ballots in close succession, each triples the timeout. On overloaded links,
//!   heartbeats wait behind entries. Every new ballot sends those entries again, so a fixed timeout would never be met.
//!
//! A leader that falls silent after regular heartbeats has failed, and was not overloaded. A hand-over causes no silence, and a
//! node that is cut off sees no ballot. None of these changes the timeout.

use crate::time::Time;
use std::time::Duration;

/// The longest timeout, in configured timeouts.
const FACTOR_MAX: u32 = STEP * STEP;
const STEP: u32 = 3;
/// The timeout shrinks by one step after this many configured and current timeouts without a long silence: 5 to 24 s by
/// default. A heavy overload comes in waves, and each return to a short timeout would cost several ballots.
const CALM: u32 = 8;
/// A leader has served well if its heartbeats were regular for this many configured timeouts.
const REGULAR: u32 = 2;

#[derive(Clone, Debug)]
pub(crate) struct ElectionTimeout {
    configured: Duration,
    current: Duration,
    longest: Duration,
    /// When the current silence began. It is in the future during a pause, and before the first leader or ballot.
    heard_at: Time,
    /// When the last long silence ended. `None`: silence has caused no ballot since the cluster was last calm.
    strained_at: Option<Time>,
}

impl ElectionTimeout {
    pub(crate) fn new(configured: Duration) -> ElectionTimeout {
        ElectionTimeout {
            configured,
            current: configured,
            longest: FACTOR_MAX * configured,
            heard_at: Time(u64::MAX),
            strained_at: None,
        }
    }

    /// Keeps the timeout from growing.
    pub(crate) fn fix(&mut self) {
        self.longest = self.configured;
    }

    pub(crate) fn get(&self) -> Duration {
        self.current
    }

    /// By how much the timeout in force exceeds the configured one.
    pub(crate) fn extension(&self) -> Duration {
        self.current - self.configured
    }

    /// A follower has heard its leader, or a leader has heard a quorum. After a calm period, the timeout shrinks.
    pub(crate) fn on_contact(&mut self, at: Time) {
        if let Some(strained_at) = self.strained_at {
            let was_long_silence = at.since(self.heard_at) > self.configured / 2;
            if was_long_silence {
                self.strained_at = Some(at);
            } else if at.since(strained_at) >= CALM * (self.configured + self.current) {
                // Each step down needs a calm period of its own. One more at the configured timeout ends the strain.
                self.strained_at = (self.current > self.configured).then_some(at);
                self.current = self.configured.max(self.current / STEP);
            }
        }

        self.heard_at = at;
    }

    /// Does not count the time until `end` as silence, because an announced pause is no sign of overload.
    pub(crate) fn excuse_until(&mut self, end: Time) {
        self.heard_at = end;
    }

    /// This node begins a ballot, or promises a new one. The timeout grows if silence keeps causing ballots.
    pub(crate) fn on_ballot(&mut self, now: Time) {
        self.heard_at = self.heard_at.min(now);
        // A ballot that does not follow a silence, such as that of a hand-over, is no sign of overload.
        if now.since(self.heard_at) <= self.configured {
            return;
        }

        // If the heartbeats were regular for a while before the silence, the leader has failed and was not overloaded.
        let last_strain = self.strained_at.replace(now);
        let is_overloaded = last_strain.is_some_and(|at| self.heard_at.since(at) < REGULAR * self.configured);
        if is_overloaded {
            self.current = (STEP * self.current).min(self.longest);
        }

        self.heard_at = now; // the ballots of rival candidates count once
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A timeout of 100 ms whose leader fell silent at time zero.
    fn after_ballots(times_ms: &[u64]) -> ElectionTimeout {
        let mut timeout = ElectionTimeout::new(Duration::from_millis(100));
        timeout.on_contact(Time::ZERO);
        for ms in times_ms {
            timeout.on_ballot(Time::from_millis(*ms));
        }
        timeout
    }

    #[test]
    fn repeated_silence_triples_the_timeout() {
        assert_eq!(after_ballots(&[150, 151, 160]).get().as_millis(), 100, "one failover with rivals");
        assert_eq!(after_ballots(&[150, 300]).get().as_millis(), 300);
        assert_eq!(after_ballots(&[150, 300, 600, 1_200, 2_400, 3_600]).get().as_millis(), 900);
    }

    #[test]
    fn timeout_grows_before_the_first_leader() {
        let mut timeout = ElectionTimeout::new(Duration::from_millis(100));
        for ms in [0, 150, 300] {
            timeout.on_ballot(Time::from_millis(ms));
        }
        assert_eq!(timeout.get().as_millis(), 300);
    }

    #[test]
    fn only_regular_heartbeats_restore_the_timeout() {
        for (interval_ms, timeout_ms) in [(20, 100), (90, 300)] {
            let mut timeout = after_ballots(&[150, 300]);
            for ms in (300..4_000).step_by(interval_ms) {
                timeout.on_contact(Time::from_millis(ms));
            }
            assert_eq!(timeout.get().as_millis(), timeout_ms);
        }
    }
}
