//! What the clients of the healthy nodes have seen, and when that is worse than what they saw in a control.

use super::clients::TICK;
use super::shape::Shape;
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

/// By how much the failed requests and the ballots of a run may exceed those of its control, beside the relative tolerance.
const FAILURES_TOLERATED: u32 = 2;
const BALLOTS_TOLERATED: u32 = 4;

/// The sums of one or more runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Experience {
    pub(super) runs: u32,
    /// The requests that succeeded, and the real bytes that they wrote.
    pub(super) done: u32,
    pub(super) written_bytes: u64,
    /// The requests that got an error or no reply.
    pub(super) failed: u32,
    /// The time that all requests have waited for their replies.
    pub(super) waited: Duration,
    /// The locks that their holders could not renew in time.
    pub(super) lost_locks: u32,
    /// The leaders that stepped aside as sick, in a cluster without an illness.
    pub(super) deposed: u32,
    /// The ballots that began, beside those of a failover.
    pub(super) ballots: u32,
    /// The time until the successor of a silent leader served.
    pub(super) failover: Duration,
}

/// By how much a run may be worse than its control.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// Of the rate, the latency and the failed requests.
    share: f64,
    /// Further latency of each request, and further time of a failover.
    latency: Duration,
    failover: Duration,
}

impl Tolerance {
    /// What chance and the clients' coarse clock explain.
    pub(super) fn of_chance(shape: &Shape) -> Tolerance {
        Tolerance { share: 0.1, latency: TICK, failover: shape.election_timeout / 2 }
    }

    /// What clients lose while they work off the backlog that a sick leader has left.
    pub(super) fn of_hand_over(shape: &Shape) -> Tolerance {
        Tolerance { share: 0.25, ..Tolerance::of_chance(shape) }
    }

    /// What a follower costs that takes half of the leader's link, and whose votes come too late.
    pub(super) fn of_shared_link(shape: &Shape) -> Tolerance {
        Tolerance { share: 1.0, ..Tolerance::of_chance(shape) }
    }

    /// What a leader costs that is almost late enough to count as sick. A forwarded write meets that delay twice.
    pub(super) fn of_mild_illness(shape: &Shape) -> Tolerance {
        Tolerance { latency: TICK + 2 * shape.tolerated_delay(), ..Tolerance::of_hand_over(shape) }
    }
}

impl Experience {
    /// How these runs were noticeably worse than as many runs of a control.
    pub(super) fn worse_than(&self, control: &Experience, tolerance: Tolerance) -> Option<&'static str> {
        let stretch = |count: u32| (f64::from(count) * (1.0 + tolerance.share)) as u32;
        let latency_max = control.latency().mul_f64(1.0 + tolerance.share) + tolerance.latency;

        if self.deposed > 0 {
            Some("a healthy leader is deposed")
        } else if self.lost_locks > control.lost_locks {
            Some("a lock is lost")
        } else if self.failed > stretch(control.failed) + FAILURES_TOLERATED * self.runs {
            Some("more requests fail")
        } else if self.latency() > latency_max && self.done < 2 * control.done.max(1) {
            // A control that serves only half as many requests is quick only because it refuses them.
            Some("requests take longer")
        } else if stretch(self.done) < control.done {
            Some("fewer requests succeed")
        } else if self.ballots > stretch(control.ballots) + BALLOTS_TOLERATED * self.runs {
            Some("more ballots begin")
        } else if self.failover > control.failover.mul_f64(1.0 + tolerance.share) + tolerance.failover * self.runs {
            Some("a failover takes longer")
        } else {
            None
        }
    }

    /// Whether these runs wrote this share of the control's bytes, and kept their locks if the control did.
    pub(super) fn carries_share_of(&self, control: &Experience, share: f64) -> bool {
        (self.lost_locks == 0 || control.lost_locks > 0)
            && self.written_bytes as f64 >= share * control.written_bytes as f64
    }

    /// The mean of all requests, including those that failed.
    pub(super) fn latency(&self) -> Duration {
        self.waited / (self.done + self.failed).max(1)
    }
}

impl AddAssign for Experience {
    fn add_assign(&mut self, other: Experience) {
        self.runs += other.runs;
        self.done += other.done;
        self.written_bytes += other.written_bytes;
        self.failed += other.failed;
        self.waited += other.waited;
        self.lost_locks += other.lost_locks;
        self.deposed += other.deposed;
        self.ballots += other.ballots;
        self.failover += other.failover;
    }
}

impl fmt::Display for Experience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Experience { runs, done, failed, lost_locks, ballots, .. } = self;
        write!(f, "runs={runs} done={done} failed={failed} latency={}ms", self.latency().as_millis())?;
        write!(f, " written={}kB lost_locks={lost_locks} ballots={ballots}", self.written_bytes / 1_000)?;
        write!(f, " failover={}ms", self.failover.as_millis())
    }
}
