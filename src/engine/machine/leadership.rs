//! Leadership transfers: the course of the one in progress, and how long the next attempt waits.
//!
//! Preference, slow disks and complaints only cause transfers. They keep no other node from campaigning, so failover stays
//! fast.
//!
//! Not here: which voter is requested or preferred (`members`).

use super::clients::{Requester, reply};
use super::consensus::Consensus;
use super::io::Directive;
use super::refusals::{not_done, refuse};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Role, Slot};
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
    for_preference: Attempts,
    for_slow_disk: Attempts,
    /// When this node last began a trial. That causes no wait, because it may win an election while it is still sick.
    own_trial_at: Option<Time>,
    seen_trials: Attempts,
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

/// Why a leader hands over.
#[derive(Debug)]
enum Cause {
    Request(Requester),
    Preference,
    /// The leader hands over even if the open writes do not finish: they may wait for its disk.
    SlowDisk,
    /// Voters complain, as the text explains. Open writes need not finish here either: they may wait for its links.
    Complaints(String),
}

/// A leader holds new writes until its successor has all chosen entries.
#[derive(Debug)]
struct Transfer {
    to: NodeId,
    /// When the leader gives up, and resumes.
    until: Time,
    /// The last watermark that a heartbeat has asked the successor to confirm.
    announced: Option<Slot>,
    cause: Cause,
}

impl Leadership {
    pub(super) fn new(prefer_after: Duration, election_timeout: Duration) -> Leadership {
        Leadership {
            transfer: None,
            for_preference: Attempts::new(prefer_after),
            for_slow_disk: Attempts::new(SLOW_DISK_WAIT),
            own_trial_at: None,
            seen_trials: Attempts::new(TRIAL_WAIT),
            election_timeout,
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.transfer.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.transfer.as_ref().map(|transfer| transfer.until)
    }

    /// For how long a preferred voter must have been ready to get the leadership; `None`: no attempt is due.
    pub(super) fn preference_wait(&self, now: Time) -> Option<Duration> {
        // A trial may have deposed that voter, whose illness need not show while it follows.
        self.seen_trials.wait(now).and(self.for_preference.wait(now))
    }

    /// Begins a transfer for `requester`, or without one because `to` is preferred.
    pub(super) fn hand_over(&mut self, now: Time, to: NodeId, requester: Option<Requester>) {
        if requester.is_none() {
            self.for_preference.attempt(now);
        }
        self.hold_writes_for(now, to, requester.map_or(Cause::Preference, Cause::Request));
    }

    /// `slow-leader-hands-over`. A disk that hangs ignores the backoff: its node could stop all writes for minutes.
    pub(super) fn hand_over_if_slow(&mut self, now: Time, consensus: &mut Consensus) {
        let Some(slow) = consensus.replica.slow_leader(now).filter(|_| !self.holds_writes()) else {
            return;
        };
        if !self.for_slow_disk.attempt(now) && !slow.hangs {
            return;
        }
        consensus.out.note(synod_paxos::Note::DiskTrails { by: slow.lag });
        self.hold_writes_for(now, slow.fastest, Cause::SlowDisk);
    }

    /// `sick-leader-steps-aside`: begins a trial, unless another node's is too recent.
    pub(super) fn step_aside(&mut self, now: Time, to: NodeId, why: String) {
        if !self.holds_writes() && self.seen_trials.wait(now).is_some() {
            self.own_trial_at = Some(now);
            self.hold_writes_for(now, to, Cause::Complaints(why));
        }
    }

    /// Whether this node still announces its last trial. It does so for long, because its links may be sick.
    pub(super) fn announces_trial(&self, now: Time) -> bool {
        self.own_trial_at.is_some_and(|at| now.since(at) < TRIAL_WAIT)
    }

    /// `trials-are-rare`: another node announces a trial.
    pub(super) fn on_trial(&mut self, now: Time) {
        self.seen_trials.attempt(now);
    }

    fn hold_writes_for(&mut self, now: Time, to: NodeId, cause: Cause) {
        self.transfer = Some(Transfer { to, until: now + self.election_timeout, announced: None, cause });
    }

    /// Waits until everything proposed is applied, and the successor knows that it is chosen. Returns whether leadership can
    /// then be handed over, and [`Leadership::end`] must follow; `None`: no transfer ends now.
    pub(super) fn advance(
        &mut self,
        now: Time,
        applied: Slot,
        consensus: &mut Consensus,
    ) -> Option<Result<(), Outcome>> {
        let transfer = self.transfer.as_mut()?;
        let Transfer { to, until, .. } = *transfer;
        let Consensus { replica, out, .. } = consensus;
        let is_drained = replica.first_open() == applied.next();
        let peers = replica.peer_progress();
        let has_all = peers.iter().any(|(node, peer)| *node == to && peer.chosen_upto >= applied);
        if !matches!(replica.role(), Role::Leader(_)) {
            Some(Err(not_done(Code::NotLeader)))
        } else if is_drained && has_all
            || now >= until && matches!(transfer.cause, Cause::SlowDisk | Cause::Complaints(_))
        {
            Some(Ok(()))
        } else if now >= until {
            let reason = format!("{to} did not catch up within the election timeout: try again under less load");
            Some(Err(refuse(Code::Refused, reason)))
        } else {
            if is_drained && transfer.announced.replace(applied) != Some(applied) {
                replica.begin_round(now, out);
            }
            None
        }
    }

    /// Ends the transfer, and hands over if `result` is a success. Its requester gets either outcome.
    pub(super) fn end(
        &mut self,
        now: Time,
        result: Result<Outcome, Outcome>,
        consensus: &mut Consensus,
        directives: &mut Vec<Directive>,
    ) {
        let Some(Transfer { to, cause, .. }) = self.transfer.take() else { return };
        match (&result, &cause) {
            (Ok(_), Cause::Complaints(why)) => consensus.replica.step_aside(now, to, why, &mut consensus.out),
            (Ok(_), _) => consensus.replica.hand_over_to(now, to, &mut consensus.out),
            (Err(_), _) => {}
        }
        if let (Cause::Request(requester), Ok(outcome) | Err(outcome)) = (cause, result) {
            reply(requester, outcome, &consensus.agreement(), directives);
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

    #[test]
    fn a_transfer_to_a_voter_that_does_not_catch_up_ends_after_an_election_timeout() {
        let (mut parts, timeout) = (crate::machine::testing::Parts::leading(), Duration::from_millis(300));
        let (mut leadership, applied) = (Leadership::new(Duration::ZERO, timeout), parts.state.applied());
        leadership.hand_over(parts.now, NodeId(2), Some(crate::machine::testing::CLIENT));
        assert!(leadership.advance(parts.now, applied, &mut parts.consensus).is_none() && leadership.holds_writes());
        let refusal = leadership.advance(parts.now + timeout, applied, &mut parts.consensus).unwrap().unwrap_err();
        leadership.end(parts.now + timeout, Err(refusal), &mut parts.consensus, &mut parts.directives);
        assert!(matches!(parts.outcomes()[..], [Outcome::NotDone { code: Code::Refused, .. }]));
        assert!(!leadership.holds_writes() && parts.consensus.replica.role().keeps_clients());
    }
}
