//! The state of leadership transfers: the one in progress, and how long a preferred voter waits for the next.
//!
//! Preference only causes transfers. It never affects elections, so failover stays fast.

use crate::machine::clients::Requester;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};

/// Longest wait between two attempts to hand over to a preferred voter.
const PREFER_AFTER_MAX: Duration = Duration::from_secs(600);
/// After this time without an attempt, the wait is the shortest again.
const ATTEMPTS_FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub(in crate::machine) struct Leadership {
    pub(super) transfer: Option<Transfer>,
    prefer_after: Duration,
    /// The last attempt because of preference, and the wait after it.
    attempt: Option<(Time, Duration)>,
}

/// A leader holds new writes until its successor has all chosen entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub(super) to: NodeId,
    /// When the leader gives up, and resumes.
    pub(super) until: Time,
    /// The last watermark that a heartbeat has asked the successor to confirm.
    pub(super) announced: Option<Slot>,
    /// `None`: the successor is preferred.
    pub(super) requester: Option<Requester>,
}

impl Leadership {
    pub(in crate::machine) fn new(prefer_after: Duration) -> Leadership {
        Leadership {
            transfer: None,
            prefer_after,
            attempt: None,
        }
    }

    pub(in crate::machine) fn holds_writes(&self) -> bool {
        self.transfer.is_some()
    }

    pub(in crate::machine) fn deadline(&self) -> Option<Time> {
        self.transfer.map(|transfer| transfer.until)
    }

    /// For how long a preferred voter must have been ready; `None`: the last attempt is too recent.
    pub(super) fn preference_wait(&self, now: Time) -> Option<Duration> {
        match self.attempt.filter(|(at, _)| now.since(*at) < ATTEMPTS_FORGOTTEN_AFTER) {
            Some((at, wait)) => (now.since(at) >= wait).then_some(wait),
            None => Some(self.prefer_after),
        }
    }

    /// An attempt begins after `wait`. The next one waits twice as long, so a preferred voter that keeps losing
    /// leadership costs little availability.
    pub(super) fn on_attempt(&mut self, now: Time, wait: Duration) {
        self.attempt = Some((now, (2 * wait).min(PREFER_AFTER_MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_doubles_the_wait_up_to_ten_minutes_and_a_quiet_hour_resets_it() {
        let mut leadership = Leadership::new(Duration::from_secs(10));
        let (mut now, mut attempts) = (Time::ZERO, Vec::new());
        while attempts.len() < 9 {
            if let Some(wait) = leadership.preference_wait(now) {
                leadership.on_attempt(now, wait);
                attempts.push(now.since(Time::ZERO).as_secs());
            }
            now = now + Duration::from_secs(1);
        }
        assert_eq!(attempts, [0, 20, 60, 140, 300, 620, 1_220, 1_820, 2_420]);
        let later = now + ATTEMPTS_FORGOTTEN_AFTER;
        assert_eq!(leadership.preference_wait(later), Some(Duration::from_secs(10)));
    }
}
