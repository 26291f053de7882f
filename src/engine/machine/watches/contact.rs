//! Whether this node is cut off from its cluster, as far as watches are concerned.
//!
//! An old state alone does not show that: its age is unknown during an election and after a start, and high right after a
//! stall of this process. So the state must stay old for a while.

use std::time::Duration;
use synod_paxos::time::Time;

/// A state of this age is stale, unless the election timeout is longer. Heartbeats come several times as often.
const STALE_AGE: Duration = Duration::from_secs(1);

/// How long the applied state has been stale.
#[derive(Debug)]
pub(super) struct Contact {
    stale_age: Duration,
    /// `None`: the state is fresh.
    stale_since: Option<Time>,
    is_lost: bool,
}

impl Contact {
    pub(super) fn new(election_timeout: Duration) -> Contact {
        Contact { stale_age: STALE_AGE.max(election_timeout), stale_since: None, is_lost: false }
    }

    /// Notes the age of the applied state. `None`: it is unknown.
    pub(super) fn on_age(&mut self, now: Time, age: Option<Duration>) {
        let is_fresh = age.is_some_and(|age| age < self.stale_age);
        self.stale_since = (!is_fresh).then(|| self.stale_since.unwrap_or(now));
        self.is_lost = self.lost_at().is_some_and(|at| at <= now);
    }

    /// The node has had no news for three times the stale age, which is enough for an election.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// When contact is lost, unless news arrives.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.is_lost { None } else { self.lost_at() }
    }

    fn lost_at(&self) -> Option<Time> {
        self.stale_since.map(|since| since + 2 * self.stale_age)
    }
}
