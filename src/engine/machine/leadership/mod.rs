//! When a leader hands over, and the transfer with which it does so. Invariant:
//! * `trials-are-rare`: A hand-over because of complaints is a trial, since any leader may be as slow. So a node announces its
//!   trial by listing itself in its reports, and the others wait for minutes before they make one.
//!
//! No cause keeps another node from campaigning, so failover stays fast.
//!
//! `successor`: who succeeds. `complaints`: whether the leader is sick.

mod complaints;
mod successor;

pub(super) use successor::Cause;

use super::clients::reply;
use super::consensus::Consensus;
use super::io::{Directive, Settings};
use super::members::Planner;
use super::refusals::{not_done, refuse};
use crate::limits::RESIGNATION_TIMEOUT;
use complaints::Complaints;
use std::time::Duration;
use successor::Voters;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Code, Outcome};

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
    transfer: Option<Transfer>,
    pub(super) complaints: Complaints,
    for_preference: Attempts,
    for_slow_disk: Attempts,
    /// Until when this node announces its trial. That causes no wait here, because the node may win an election while it is
    /// still sick.
    own_trial_until: Time,
    seen_trials: Attempts,
    /// The last other node that has announced a trial within an hour.
    deposed: Option<NodeId>,
    /// The longest time that a transfer holds writes.
    election_timeout: Duration,
}

/// A hand-over in progress. The leader holds new writes until its successor has all chosen entries.
#[derive(Debug)]
struct Transfer {
    to: NodeId,
    cause: Cause,
    /// When the leader stops waiting. A healthy one then resumes. Any other hands over anyway, because the open writes may
    /// be waiting for its disk or its links.
    until: Time,
    /// The last watermark that a heartbeat has asked the successor to confirm.
    announced: Option<Slot>,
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
            own_trial_until: Time::ZERO,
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
        let until = match cause {
            // A shutdown has already waited for the open writes, and a full disk may have no space for them.
            Cause::Shutdown | Cause::FullDisk => now,
            // The other half is for the successor's election.
            Cause::Resignation => now + self.election_timeout.min(RESIGNATION_TIMEOUT / 2),
            _ => now + self.election_timeout,
        };
        self.transfer = Some(Transfer { to, cause, until, announced: None });
    }

    /// Begins a transfer to the best voter that `cause` accepts, unless one is under way or must wait. Returns that voter.
    pub(super) fn hand_over(&mut self, planner: &Planner<'_>, cause: Cause) -> Option<NodeId> {
        if self.holds_writes() {
            return None;
        }

        let now = planner.evidence.now;
        let is_due = match cause {
            // `slow-leader-hands-over`. A disk that hangs ignores the backoff: its node could stop all writes for minutes.
            Cause::SlowDisk { hangs } => self.for_slow_disk.attempt(now) || hangs,
            // Two nodes without space must not alternate.
            Cause::FullDisk => now.since(planner.consensus.replica.leads_since()?) >= self.election_timeout,
            _ => true,
        };
        if !is_due {
            return None;
        }

        let to = Voters::of(planner, self.deposed).successor(&cause, |_| true)?;
        self.hand_over_to(now, to, cause);
        Some(to)
    }

    /// Called at each report of a leader. It hands over if voters complain, or if a preferred voter is ready.
    pub(super) fn review(&mut self, planner: &Planner<'_>, service_now: Time, applied_bytes: u64) {
        let now = planner.evidence.now;
        let voters = Voters::of(planner, self.deposed);
        let trial = self.complaints.review(service_now, applied_bytes, &planner.evidence, &voters);

        // No hand-over begins while one is under way, or soon after a trial (`trials-are-rare`). That includes one to
        // a preferred voter, because the last trial may have deposed that very voter.
        if self.holds_writes() || self.seen_trials.wait(now).is_none() {
            return;
        }

        if let Some((to, cause)) = trial {
            self.own_trial_until = now + TRIAL_WAIT;
            self.hand_over_to(now, to, cause);
        } else if let Some(wait) = self.for_preference.wait(now)
            && !planner.is_preferred(planner.consensus.node)
            && let Some(to) = voters.successor(&Cause::Preference, |to| planner.may_lead_after(to.node, wait))
        {
            self.for_preference.attempt(now);
            self.hand_over_to(now, to, Cause::Preference);
        }
    }

    /// Hands over once everything proposed is applied, and the successor knows that it is chosen.
    #[inline]
    pub(super) fn advance(
        &mut self,
        now: Time,
        applied: Slot,
        consensus: &mut Consensus,
        directives: &mut Vec<Directive>,
    ) {
        let Some(Transfer { to, cause, until, announced }) = &mut self.transfer else { return };
        let Consensus { replica, out, .. } = consensus;
        if replica.leads_since().is_none() {
            return self.end(Some(not_done(Code::NotLeader)), consensus, directives);
        }

        let is_drained = replica.first_open() == applied.next();
        let is_ready =
            is_drained && replica.peer_progress().iter().any(|(node, peer)| node == to && peer.chosen_upto >= applied);
        if !is_ready && now < *until {
            // Only the successor's confirmation is missing. Ask for it with one heartbeat for each new watermark.
            if is_drained && announced.replace(applied) != Some(applied) {
                replica.begin_round(now, out);
            }
            return;
        }

        // If the successor is not ready in time, a hand-over on request or by preference is given up. Any other goes
        // ahead: this leader is shutting down, or the open writes may be waiting for its own disk or links.
        match cause {
            Cause::Request(..) | Cause::Preference if !is_ready => {
                let reason = format!("{to} did not catch up within the election timeout: try again under less load");
                return self.end(Some(refuse(Code::Refused, reason)), consensus, directives);
            }
            Cause::Complaints(why) => replica.step_aside(now, *to, why, out),
            _ => replica.hand_over_to(now, *to, out),
        }
        self.end(None, consensus, directives);
    }

    /// Ends the transfer, and replies to the operator who has requested it.
    pub(super) fn end(&mut self, refusal: Option<Outcome>, consensus: &Consensus, directives: &mut Vec<Directive>) {
        if let Some(Transfer { cause: Cause::Request(requester, success), .. }) = self.transfer.take() {
            reply(requester, refusal.unwrap_or(success), &consensus.agreement(), directives);
        }
    }

    /// Whether this node still announces its last trial. It does so for long, because its links may be sick.
    pub(super) fn announces_trial(&self, now: Time) -> bool {
        now < self.own_trial_until
    }

    /// Takes the list of prompt members from a peer's report.
    pub(super) fn on_report(&mut self, now: Time, from: NodeId, announces_trial: bool) {
        self.complaints.hear(from);
        if announces_trial {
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
    use crate::machine::testing::{CLIENT, Parts};
    use synod_proto::wire::Served;

    #[test]
    fn requested_transfer_ends_after_an_election_timeout() {
        let mut parts = Parts::leading();
        let mut leadership = Leadership::new(&parts.settings);
        leadership.hand_over_to(parts.now, NodeId(2), Cause::Request(CLIENT, Outcome::Done(Served::Unwatched)));
        for (wait, goes_on) in [(Duration::ZERO, true), (parts.settings.election_timeout, false)] {
            leadership.advance(parts.now + wait, parts.state.applied(), &mut parts.consensus, &mut parts.directives);
            assert_eq!(leadership.holds_writes(), goes_on);
        }
        assert!(matches!(parts.outcomes()[..], [Outcome::NotDone { code: Code::Refused, .. }]));
        assert!(parts.consensus.replica.role().keeps_clients());
    }

    #[test]
    fn each_attempt_doubles_the_wait_up_to_ten_minutes_and_a_quiet_hour_resets_it() {
        let mut backoff = Attempts::new(Duration::from_secs(10));
        let mut now = Time::ZERO;
        let mut attempts = Vec::new();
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
