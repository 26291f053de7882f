//! Elections: which leader a node follows, when it campaigns, and how long it waits after a lost election.
//!
//! Safety does not depend on this file. It only decides when to try, for `liveness`. Invariants:
//! * `pre-vote`: A node campaigns after a quorum has replied that it hears no leader (Ongaro's thesis, section 9.6).
//! * `backoff`: The wait after a lost election is exponential with full jitter, which ends the duels of "Paxos Made
//!   Simple", section 2.4.
//! * `randomize-election-timeout`: Each deadline is drawn again, from this node's own generator.

use super::{Ballot, Membership, NodeId, VoterSet};
use crate::election_timeout::ElectionTimeout;
use crate::rounds::{Heard, Pauser};
use crate::rules::Rules;
use crate::time::Time;
use std::time::Duration;

/// The durations of elections.
#[derive(Clone, Debug)]
pub struct Timing {
    /// Interval between the heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest silence after which a leader counts as lost.
    pub election_timeout: Duration,
    /// First limit of the backoff. It doubles with each lost election.
    pub backoff_base: Duration,
    /// Highest limit of the backoff.
    pub backoff_max: Duration,
}

impl Default for Timing {
    /// The timing for a local network.
    fn default() -> Timing {
        Timing {
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(300),
            backoff_base: Duration::from_millis(30),
            backoff_max: Duration::from_secs(1),
        }
    }
}

/// The maximum sync time of a ballot that is used to extend a campaign's deadline and backoff. A longer sync means that
/// the disk hung, which does not predict the next sync.
const BALLOT_SYNC_MAX: Duration = Duration::from_secs(2);

/// A question to all nodes: would they promise a higher ballot?
#[derive(Clone, Debug)]
pub struct PreVote {
    /// Answers echo this number.
    pub attempt: u32,
    /// Nodes that agreed.
    pub granted: VoterSet,
}

impl PreVote {
    /// Counts an answer, unless it refuses or belongs to another attempt. Returns true once a quorum has agreed.
    pub fn on_answer(&mut self, members: &Membership, from: NodeId, attempt: u32, granted: bool) -> bool {
        if attempt == self.attempt && granted {
            members.add(&mut self.granted, from);
        }
        members.is_quorum(self.granted)
    }
}

/// The state of elections at one node.
#[derive(Clone, Debug)]
pub struct Election {
    timing: Timing,
    pub(crate) timeout: ElectionTimeout,
    rules: Rules,
    rng: fastrand::Rng,
    following: Option<Ballot>,
    heard: Heard,
    deadline: Time,
    was_extended: bool,
    tries: u32,
    /// When this node took its last ballot, and how long the sync of that took.
    ballot_at: Time,
    ballot_sync: Duration,
    attempt: u32,
}

impl Election {
    /// Follows no leader, and has no deadline yet.
    pub fn new(timing: Timing, rules: Rules, seed: u64) -> Election {
        Election {
            timeout: ElectionTimeout::new(timing.election_timeout),
            timing,
            rules,
            rng: fastrand::Rng::with_seed(seed),
            following: None,
            heard: Heard::default(),
            deadline: Time(u64::MAX),
            was_extended: false,
            tries: 0,
            ballot_at: Time::ZERO,
            ballot_sync: Duration::ZERO,
            attempt: 0,
        }
    }

    /// The durations in use.
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The election timeout in force (`timeout-outgrows-delay`).
    pub fn timeout(&self) -> Duration {
        self.timeout.get()
    }

    /// The ballot of the leader that this node follows.
    pub fn following(&self) -> Option<Ballot> {
        self.following
    }

    /// When the last message of that leader arrived, or when its announced pause ends.
    pub fn heard_at(&self) -> Time {
        self.heard.at()
    }

    /// When the leader counts as lost, the campaign as failed, or the backoff ends.
    pub fn deadline(&self) -> Time {
        self.deadline
    }

    /// Elections lost in a row.
    pub fn tries(&self) -> u32 {
        self.tries
    }

    /// Whether a leader other than `asker` is alive. Then a pre-vote is refused.
    pub(crate) fn hears_leader_other_than(&self, asker: NodeId, now: Time) -> bool {
        let follows_another = self.following.is_some_and(|ballot| ballot.node != asker);
        follows_another && now.since(self.heard.at()) < self.timeout()
    }

    /// A message of the leader at `ballot` arrived. True if this node did not follow it before.
    pub fn follow(&mut self, ballot: Ballot, now: Time) -> bool {
        let is_news = self.following != Some(ballot);
        self.following = Some(ballot);
        if is_news {
            self.heard = Heard::new(now);
        } else {
            self.heard.hear(now);
        }
        self.timeout.on_contact(now);

        // There is a leader, so the next backoff begins at its shortest again.
        self.tries = 0;
        self.ballot_sync = Duration::ZERO;

        self.wait_for_leader(self.heard.at());
        is_news
    }

    /// If `node` is the leader that this node follows, delays the election timeout by a pause of `length` from `now`.
    pub(crate) fn allow_silence(&mut self, node: NodeId, pauser: Pauser, now: Time, length: Duration) {
        if self.following.is_some_and(|ballot| ballot.node == node) {
            self.heard.allow_silence(pauser, now, length);
            self.wait_for_leader(self.heard.at());
        }
    }

    /// This node leads at `ballot`. A leader has deadlines of its own.
    pub fn lead(&mut self, ballot: Ballot, now: Time) {
        self.following = Some(ballot);
        self.heard = Heard::new(now);
        self.tries = 0;
        self.ballot_sync = Duration::ZERO;
        self.set_deadline(Time(u64::MAX));
    }

    /// The leader counts as lost.
    pub(crate) fn lose_leader(&mut self) -> Option<Ballot> {
        self.following.take()
    }

    /// Sets the deadline to one to two election timeouts from now.
    pub fn wait_for_leader(&mut self, now: Time) {
        let timeout = self.timeout();
        let jitter = self.jitter(timeout);
        self.set_deadline(now + timeout + jitter);
    }

    /// Campaigns soon, since there is probably no leader. The delay is random, so that two followers rarely campaign
    /// together.
    pub(crate) fn campaign_soon(&mut self, now: Time) {
        let jitter = self.jitter(self.timing.heartbeat / 2);
        self.set_deadline(self.deadline.min(now + jitter));
    }

    /// Schedules the campaign for when a read lease expires, which is in `left`. No quorum would promise before that.
    pub(crate) fn campaign_after(&mut self, now: Time, left: Duration) {
        let jitter = self.jitter(self.timing.heartbeat / 2);
        self.set_deadline(now + left + jitter);
    }

    /// A pre-vote or phase 1 begins. It fails one election timeout from now.
    pub fn begin_attempt(&mut self, now: Time) {
        self.set_deadline(now + self.timeout());
    }

    /// This node takes a ballot, and waits for its sync.
    pub(crate) fn begin_ballot(&mut self, now: Time) {
        self.ballot_at = now;
        self.timeout.on_ballot(now);
        self.begin_attempt(now);
    }

    /// Restarts the campaign's deadline, because PREPARE can only be sent now. It adds twice the time that the sync
    /// took: if a peer's disk is as slow as this one, its promise waits for a running sync and then for its own.
    pub(crate) fn on_ballot_synced(&mut self, now: Time) {
        self.ballot_sync = now.since(self.ballot_at).min(BALLOT_SYNC_MAX);
        self.begin_attempt(now + 2 * self.ballot_sync);
    }

    /// The running campaign will probably fail: it ends at `due`, if not earlier.
    pub(crate) fn fail_by(&mut self, due: Time) {
        self.deadline = self.deadline.min(due);
    }

    /// Begins a pre-vote. `own` is this node, if it may vote.
    pub(crate) fn begin_pre_vote(&mut self, members: &Membership, own: Option<NodeId>) -> PreVote {
        self.attempt += 1;

        let mut granted = VoterSet::EMPTY;
        if let Some(node) = own {
            members.add(&mut granted, node);
        }
        PreVote { attempt: self.attempt, granted }
    }

    /// An election was lost. Sets the deadline after a random backoff between zero and base · 2^tries, with a limit.
    pub fn back_off(&mut self, now: Time) -> Duration {
        self.tries += 1;
        let doubled = self.timing.backoff_base.saturating_mul(1 << self.tries.min(16));
        let ceiling = doubled.min(self.timing.backoff_max);

        let backoff = if self.rules.backoff {
            // A rival may need as long to sync its ballot as this node did, and on overloaded links its promises are
            // late too. Without the extra wait, this node could outbid the rival before hearing from it.
            self.jitter(ceiling) + 2 * std::mem::take(&mut self.ballot_sync) + self.timeout.extension()
        } else {
            Duration::ZERO
        };

        self.set_deadline(now + backoff);
        backoff
    }

    /// Elections lost until now do not lengthen the next backoff.
    pub(crate) fn forget_tries(&mut self) {
        self.tries = 0;
    }

    /// The time until this node next checks whether to campaign in a duel, the injected fault in which nodes keep
    /// outbidding each other. It is random, so that each side sometimes wins.
    pub(crate) fn duel_pause(&mut self) -> Duration {
        let least = self.timing.heartbeat / 20;
        least + self.jitter(2 * least)
    }

    /// This node's own event loop was blocked for `span`, so others may have been heard late. Only once for each
    /// deadline: a loop that is always late would otherwise never detect a dead leader.
    pub fn extend_deadline(&mut self, span: Duration) {
        if !self.was_extended && self.deadline != Time(u64::MAX) {
            self.was_extended = true;
            self.deadline = self.deadline + span.min(self.timing.election_timeout);
        }
    }

    fn set_deadline(&mut self, deadline: Time) {
        self.deadline = deadline;
        self.was_extended = false;
    }

    /// A random duration between zero and `span`.
    fn jitter(&mut self, span: Duration) -> Duration {
        if span.is_zero() {
            // Leave the random generator untouched. In a simulation without time, states that are otherwise equal must
            // not differ in the state of their generators.
            return span;
        }
        Duration::from_nanos(self.rng.u64(0..=span.as_nanos() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing() -> Timing {
        Timing {
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(300),
            backoff_base: Duration::from_millis(30),
            backoff_max: Duration::from_millis(1000),
        }
    }

    #[test]
    fn backoff_grows_until_a_leader_is_heard() {
        let mut election = Election::new(timing(), Rules::KEPT, 7);
        let mut longest = Duration::ZERO;
        for tries in 1..=40_u32 {
            let ceiling = Duration::from_millis((30 << tries.min(6)).min(1000));
            let backoff = election.back_off(Time::ZERO);
            assert!(backoff <= ceiling, "try {tries}: {backoff:?} above {ceiling:?}");
            longest = longest.max(backoff);
        }
        assert!(longest > Duration::from_millis(500), "jitter uses the whole span: {longest:?}");
        election.follow(Ballot { round: 1, node: NodeId(2) }, Time::ZERO);
        assert_eq!(election.tries(), 0);
    }

    #[test]
    fn two_nodes_draw_different_deadlines() {
        let deadline = |seed| {
            let mut election = Election::new(timing(), Rules::KEPT, seed);
            election.wait_for_leader(Time::ZERO);
            election.deadline()
        };
        assert_ne!(deadline(1), deadline(2));
        for seed in 0..50 {
            let at = deadline(seed);
            assert!(at >= Time::from_millis(300) && at <= Time::from_millis(600), "{at}");
        }
    }

    #[test]
    fn early_campaigns_are_spread_over_half_a_heartbeat() {
        let mut election = Election::new(timing(), Rules::KEPT, 7);
        for _ in 0..20 {
            election.campaign_after(Time::ZERO, Duration::from_millis(100));
            assert!((Time::from_millis(100)..=Time::from_millis(125)).contains(&election.deadline()));
            election.campaign_soon(Time::ZERO);
            assert!(election.deadline() <= Time::from_millis(25));
        }
    }
}
