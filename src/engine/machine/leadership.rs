//! The state of leadership transfers: the one in progress, and how long the next attempt waits.
//!
//! Preference and slow disks only cause transfers. They never affect elections, so failover stays fast.

use super::clients::Requester;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};

/// Longest wait between two attempts to hand over.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// After this time without an attempt, the wait is the shortest again.
const ATTEMPTS_FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);
/// The shortest wait of hand-overs because of a slow disk.
const SLOW_DISK_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) transfer: Option<Transfer>,
    pub(super) for_preference: Attempts,
    pub(super) for_slow_disk: Attempts,
}

/// The backoff of transfers that nobody has requested.
#[derive(Debug)]
pub(super) struct Attempts {
    wait_min: Duration,
    /// The last attempt, and the wait after it.
    last: Option<(Time, Duration)>,
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    Request(Requester),
    Preference,
    /// The leader hands over even if the open writes do not finish: they may wait for its disk.
    SlowDisk,
}

/// A leader holds new writes until its successor has all chosen entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub(super) to: NodeId,
    /// When the leader gives up, and resumes.
    pub(super) until: Time,
    /// The last watermark that a heartbeat has asked the successor to confirm.
    pub(super) announced: Option<Slot>,
    pub(super) cause: Cause,
}

impl Leadership {
    pub(super) fn new(prefer_after: Duration) -> Leadership {
        Leadership {
            transfer: None,
            for_preference: Attempts::new(prefer_after),
            for_slow_disk: Attempts::new(SLOW_DISK_WAIT),
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.transfer.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.transfer.map(|transfer| transfer.until)
    }
}

impl Attempts {
    fn new(wait_min: Duration) -> Attempts {
        Attempts { wait_min, last: None }
    }

    /// The present wait; `None`: it has not passed since the last attempt.
    pub(super) fn wait(&self, now: Time) -> Option<Duration> {
        match self.last.filter(|(at, _)| now.since(*at) < ATTEMPTS_FORGOTTEN_AFTER) {
            Some((at, wait)) => (now.since(at) >= wait).then_some(wait),
            None => Some(self.wait_min),
        }
    }

    /// An attempt begins after `wait`. The next one waits twice as long, so leadership that keeps moving costs little
    /// availability.
    pub(super) fn on_attempt(&mut self, now: Time, wait: Duration) {
        self.last = Some((now, (2 * wait).min(WAIT_MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_doubles_the_wait_up_to_ten_minutes_and_a_quiet_hour_resets_it() {
        let mut backoff = Attempts::new(Duration::from_secs(10));
        let (mut now, mut attempts) = (Time::ZERO, Vec::new());
        while attempts.len() < 9 {
            if let Some(wait) = backoff.wait(now) {
                backoff.on_attempt(now, wait);
                attempts.push(now.since(Time::ZERO).as_secs());
            }
            now = now + Duration::from_secs(1);
        }
        assert_eq!(attempts, [0, 20, 60, 140, 300, 620, 1_220, 1_820, 2_420]);
        let later = now + ATTEMPTS_FORGOTTEN_AFTER;
        assert_eq!(backoff.wait(later), Some(Duration::from_secs(10)));
    }
}
