//! When a leader hands over, and how long the next attempt waits. Invariant:
//! * `trials-are-rare`: A hand-over because of complaints is a trial, since any leader may be as slow. So a node announces its
//!   trial by listing itself in its reports, and the others wait for minutes before they make one.
//!
//! No cause keeps another node from campaigning, so failover stays fast.
//!
//! `health`: who succeeds. `transfer`: the course of a hand-over. `complaints`: whether the leader is sick.

mod complaints;
mod health;
mod transfer;

pub(super) use transfer::Cause;

use super::io::Settings;
use super::members::Planner;
use complaints::Complaints;
use health::{Voters, is_preferred};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use transfer::Transfer;

/// Longest wait between two attempts to hand over.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// After this time without an attempt, the wait is the shortest again.
const ATTEMPTS_FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);
/// The shortest wait of hand-overs because of a slow disk.
const SLOW_DISK_WAIT: Duration = Duration::from_secs(1);
/// For how long a trial is announced. The other nodes wait at least twice as long, so they count it once.
const TRIAL_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) transfer: Option<Transfer>,
    pub(super) complaints: Complaints,
    for_preference: Attempts,
    for_slow_disk: Attempts,
    /// When this node last began a trial. That causes no wait, because it may win an election while it is still sick.
    own_trial_at: Option<Time>,
    seen_trials: Attempts,
    /// The last other node that has announced a trial within an hour.
    deposed: Option<NodeId>,
    /// The longest time that a transfer holds writes.
    election_timeout: Duration,
}

/// The backoff of transfers that no client has requested.
#[derive(Debug)]
struct Attempts {
    wait_min: Duration,
    /// The last attempt, and the wait after it.
    last: Option<(Time, Duration)>,
}

impl Leadership {
    pub(super) fn new(settings: &Settings) -> Leadership {
        Leadership {
            transfer: None,
            complaints: Complaints::new(settings),
            for_preference: Attempts::new(settings.prefer_after),
            for_slow_disk: Attempts::new(SLOW_DISK_WAIT),
            own_trial_at: None,
            seen_trials: Attempts::new(TRIAL_WAIT),
            deposed: None,
            election_timeout: settings.election_timeout,
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.transfer.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.transfer.as_ref().map(|transfer| transfer.until)
    }

    pub(super) fn hand_over_to(&mut self, now: Time, to: NodeId, cause: Cause) {
        self.transfer = Some(Transfer::new(now, to, cause, self.election_timeout));
    }

    /// Begins a transfer to the best voter that `cause` accepts, unless one is under way. Returns that voter.
    pub(super) fn hand_over(&mut self, planner: &Planner<'_>, cause: Cause) -> Option<NodeId> {
        if self.holds_writes() {
            return None;
        }
        let to = Voters::of(planner, self.deposed).successor(&cause, |_| true)?;
        self.hand_over_to(planner.fitness.now, to, cause);
        Some(to)
    }

    /// `slow-leader-hands-over`. A disk that hangs ignores the backoff: its node could stop all writes for minutes.
    pub(super) fn is_due_for_slow_disk(&mut self, now: Time, hangs: bool) -> bool {
        !self.holds_writes() && (self.for_slow_disk.attempt(now) || hangs)
    }

    /// Called at each report of a leader. It hands over if voters complain, or if a preferred voter is ready.
    pub(super) fn review(&mut self, planner: &Planner<'_>, service_now: Time, applied_bytes: u64) {
        let now = planner.fitness.now;
        let voters = Voters::of(planner, self.deposed);
        let trial = self.complaints.review(service_now, applied_bytes, planner, &voters);
        // The preference waits too, because the last trial may have deposed the preferred voter.
        if self.holds_writes() || self.seen_trials.wait(now).is_none() {
            return;
        }
        if let Some((to, cause)) = trial {
            self.own_trial_at = Some(now);
            self.hand_over_to(now, to, cause);
        } else if let Some(wait) = self.for_preference.wait(now)
            && !is_preferred(planner.state, planner.consensus.node)
            && let Some(to) = voters.successor(&Cause::Preference, |to| planner.may_lead_after(to.node, wait))
        {
            self.for_preference.attempt(now);
            self.hand_over_to(now, to, Cause::Preference);
        }
    }

    /// Whether this node still announces its last trial. It does so for long, because its links may be sick.
    pub(super) fn announces_trial(&self, now: Time) -> bool {
        self.own_trial_at.is_some_and(|at| now.since(at) < TRIAL_WAIT)
    }

    /// Takes the list of prompt members from a peer's report.
    pub(super) fn on_report(&mut self, now: Time, from: NodeId, listed: &[NodeId]) {
        self.complaints.hear(from);
        if listed.contains(&from) {
            self.seen_trials.attempt(now);
            self.deposed = Some(from);
        } else if self.seen_trials.last.is_some_and(|(at, _)| now.since(at) >= ATTEMPTS_FORGOTTEN_AFTER) {
            self.deposed = None;
        }
    }
}

impl Attempts {
    fn new(wait_min: Duration) -> Attempts {
        Attempts { wait_min, last: None }
    }

    /// The current wait; `None`: it has not passed since the last attempt.
    fn wait(&self, now: Time) -> Option<Duration> {
        match self.last.filter(|(at, _)| now.since(*at) < ATTEMPTS_FORGOTTEN_AFTER) {
            Some((at, wait)) => (now.since(at) >= wait).then_some(wait),
            None => Some(self.wait_min),
        }
    }

    /// Counts an attempt if one is due, and returns whether it is. The next one waits twice as long, so leadership that
    /// keeps moving costs little availability.
    fn attempt(&mut self, now: Time) -> bool {
        let Some(wait) = self.wait(now) else { return false };
        self.last = Some((now, (2 * wait).min(WAIT_MAX)));
        true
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
            if backoff.attempt(now) {
                attempts.push(now.since(Time::ZERO).as_secs());
            }
            now = now + Duration::from_secs(1);
        }
        assert_eq!(attempts, [0, 20, 60, 140, 300, 620, 1_220, 1_820, 2_420]);
        let later = now + ATTEMPTS_FORGOTTEN_AFTER;
        assert_eq!(backoff.wait(later), Some(Duration::from_secs(10)));
    }
}
