//! Read leases: for a while a leader knows without asking that no other node leads, because acceptors have promised
//! to wait. They are unrelated to the leases that clients attach keys to.
//!
//! After Gray and Cheriton, "Leases" (SOSP 1989), and for Paxos Chandra et al., "Paxos Made Live" (2007), section 5.2.
//! With each answer to a heartbeat an acceptor grants the leader a lease. Its length was fixed when the cluster was
//! founded. Until it ends, the acceptor answers no PREPARE except from the holder, not even one from its own node. So a
//! leader that was confirmed by a quorum is the only node that can choose anything for that length, counted from before
//! its heartbeats were sent. Invariants:
//! * `lease-binds-quorum`: While a leader holds a lease, a quorum of its voters is bound until the lease ends. So every
//!   answer that confirms a round grants a lease, even if that answer is a vote. The next three invariants keep it that
//!   way.
//! * `lease-binds-acceptor`: A grant ends when its length has passed on the acceptor's clock, which also counts
//!   suspension, or when its holder has left the ballot and released it.
//! * `wait-for-leases`: An acceptor that restarted, or recovered its state, does not know what it granted. It answers
//!   no PREPARE for one lease length. The same holds after the machine was suspended: the clock may be off by more than
//!   ρ then, the assumed bound on clock drift.
//! * `lease-from-sending`: The holder starts counting before it sends any message of the round, and relies on the lease
//!   for less than its length. Its clock and the acceptor's each run at a rate between 1 − ρ and 1 + ρ, so it uses
//!   length × (1 − 2ρ), which is below length × (1 − ρ) / (1 + ρ).
//!
//! The caller passes the time to [`Grants::tick`] once per iteration of the event loop, after reading all input. So the
//! clock is read after the arrival of the reads that a lease answers, and before that iteration sends anything.
//!
//! # Why there is no other leader during a lease
//!
//! Let L be the length of a lease. Assume that every clock's rate is off by at most ρ, and that leader H begins a
//! heartbeat round at ballot b at real time s.
//!
//! 1. Each acceptor X in the confirming quorum grants its lease after s. X answers no PREPARE from other nodes until L
//!    has elapsed on its clock, which is no earlier than s + L / (1 + ρ) (`lease-binds-acceptor`).
//! 2. Another leader needs a promise from one such X, and X had not given it before the grant. So no other leader
//!    chooses anything before s + L / (1 + ρ) (`lease-binds-quorum`).
//! 3. H serves reads while less than L · (1 − 2ρ) has elapsed on its clock, counted from before s
//!    (`lease-from-sending`). That period ends before s + L · (1 − 2ρ) / (1 − ρ), which is no later than
//!    s + L / (1 + ρ).
//!
//! H checks its clock between a read's arrival and its reply. A process that is paused after the check sends a late
//! reply, not a wrong one. Grants are kept only in memory, so an acceptor waits after a restart even if the option is
//! now off.
//!
//! Not here: rounds and their answers (`rounds`), which reads use a lease (`machine`), where the length is stored
//! (`machine`).

use super::{Ballot, NodeId};
use crate::rules::Rules;
use crate::time::Boottime;
use std::collections::BTreeMap;
use std::time::Duration;

/// One million.
const MILLION: u32 = 1_000_000;

/// The leases that this node's acceptor has granted.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// Zero: the cluster has no leases, and nothing here blocks a PREPARE.
    length: Duration,
    /// The time of the last [`Grants::tick`]. `None`: there has been none since startup, and PREPARE is blocked.
    clock: Option<Boottime>,
    /// At most one grant for each node.
    to: BTreeMap<NodeId, Grant>,
    /// When the wait after a restart ends (`wait-for-leases`). `None`: the clock has not been read yet, so the wait
    /// starts at the first tick.
    bound_until: Option<Boottime>,
    rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Grant {
    ballot: Ballot,
    until: Boottime,
}

/// The lease for which an acceptor does not answer a PREPARE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockingReadLease {
    /// The holder of the lease. `None`: the acceptor has restarted, and waits for any lease that it may have granted.
    pub holder: Option<NodeId>,
    /// How long it still lasts.
    pub left: Duration,
}

impl Grants {
    /// No grants, under these rules.
    pub fn under(rules: Rules) -> Grants {
        Grants { rules, ..Grants::default() }
    }

    /// The length of every lease; zero: the cluster has no leases.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// Sets the length of all leases. A node that learns the length does not know what it granted before, so it waits.
    pub(crate) fn set_length(&mut self, length: Duration) {
        if self.length != length {
            self.length = length;
            self.restart();
        }
    }

    /// Takes a reading of the clock that counts suspension. It never goes back.
    pub fn tick(&mut self, clock: Boottime) {
        self.clock = self.clock.max(Some(clock));
        // The wait after a restart can begin only once the clock has been read (`wait-for-leases`).
        if self.bound_until.is_none() {
            self.restart();
        }
        self.to.retain(|_, grant| grant.until > clock);
    }

    /// The last reading of that clock.
    pub fn clock(&self) -> Option<Boottime> {
        self.clock
    }

    /// Forgets all grants, and blocks every PREPARE for one lease length, by when they have all expired.
    pub fn restart(&mut self) {
        let wait = if self.rules.wait_for_leases { self.length } else { Duration::ZERO };
        self.to.clear();
        self.bound_until = self.clock.map(|clock| clock + wait);
    }

    /// Grants the leader of `ballot` a lease from now on. True for the first lease at this ballot.
    pub fn grant(&mut self, ballot: Ballot) -> bool {
        if self.length.is_zero() {
            return false;
        }
        let Some(clock) = self.clock else {
            // The clock has not been read yet, so every PREPARE is blocked anyway.
            return false;
        };

        let until = clock + self.length;
        let before = self.to.insert(ballot.node, Grant { ballot, until });
        assert!(
            before.is_none_or(|before| before.until <= until),
            "lease-binds-acceptor: {before:?} now ends at {until:?}"
        );
        before.is_none_or(|before| before.ballot != ballot)
    }

    /// The leader of `ballot` has left it and no longer reads by a lease. Ends its grants at that ballot and below; a
    /// grant at a higher ballot stays.
    pub fn release(&mut self, ballot: Ballot) {
        if self.to.get(&ballot.node).is_some_and(|grant| grant.ballot <= ballot) {
            self.to.remove(&ballot.node);
        }
    }

    /// The configuration has ended. Its leaders no longer read by their leases (`no-reads-after-last-slot`).
    pub(crate) fn release_all(&mut self) {
        self.to.clear();
    }

    /// The lease that keeps this acceptor from answering a PREPARE of `asker`, if there is one. Of several, it returns
    /// the one that ends last.
    pub fn blocking(&self, asker: NodeId) -> Option<BlockingReadLease> {
        if self.length.is_zero() {
            return None;
        }
        let (Some(clock), Some(bound_until)) = (self.clock, self.bound_until) else {
            // The clock has not been read yet, so the wait after the restart has not even begun (`wait-for-leases`).
            return Some(BlockingReadLease { holder: None, left: self.length });
        };

        // A lease does not block its own holder. The wait after a restart blocks every node.
        let others = self.to.iter().filter(|(node, _)| **node != asker);
        let others = others.map(|(node, grant)| (grant.until, Some(*node)));
        let (until, holder) = others.fold((bound_until, None), |longest, other| longest.max(other));
        (until > clock).then(|| BlockingReadLease { holder, left: until.since(clock) })
    }
}

/// How long a leader may rely on a lease, counted from before its round was sent.
pub fn term(length: Duration, rate_bound_ppm: u32) -> Duration {
    length * MILLION.saturating_sub(2 * rate_bound_ppm) / MILLION
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::ballot;

    const LENGTH: Duration = Duration::from_millis(500);

    fn at(ms: u64) -> Boottime {
        Boottime(ms * 1_000_000)
    }

    fn granting() -> Grants {
        let mut grants = Grants::default();
        grants.set_length(LENGTH);
        grants.tick(at(1_000));
        grants.tick(at(1_500));
        grants
    }

    #[test]
    fn grant_blocks_other_nodes_until_expiry() {
        let mut grants = granting();
        assert_eq!(grants.blocking(NodeId(2)), None, "the wait after startup is over");
        assert!(grants.grant(ballot(1, 1)));
        assert!(!grants.grant(ballot(1, 1)), "renewed");
        assert_eq!(grants.blocking(NodeId(1)), None);
        let bound = grants.blocking(NodeId(2)).expect("bound to n1");
        assert_eq!((bound.holder, bound.left), (Some(NodeId(1)), LENGTH));
        grants.tick(at(1_999));
        assert!(grants.blocking(NodeId(2)).is_some());
        grants.tick(at(1_800)); // a clock does not go back
        grants.tick(at(2_000));
        assert_eq!(grants.blocking(NodeId(2)), None);
        assert!(grants.grant(ballot(1, 1)), "the expired grant is forgotten");
    }

    #[test]
    fn old_release_keeps_a_newer_grant() {
        let mut grants = granting();
        grants.grant(ballot(3, 1));
        grants.release(ballot(2, 1));
        assert!(grants.blocking(NodeId(2)).is_some());
        grants.release(ballot(3, 1));
        assert_eq!(grants.blocking(NodeId(2)), None);
    }

    #[test]
    fn restart_blocks_prepare_for_one_lease() {
        let mut grants = Grants::default();
        grants.set_length(LENGTH);
        assert!(grants.blocking(NodeId(1)).is_some(), "before the clock was read");
        assert!(!grants.grant(ballot(1, 1)));
        grants.tick(at(7_000));
        assert!(grants.grant(ballot(1, 1)));
        grants.tick(at(7_200));
        grants.restart();
        grants.tick(at(7_600));
        let bound = grants.blocking(NodeId(1)).expect("the former holder is blocked, too");
        assert_eq!((bound.holder, bound.left), (None, Duration::from_millis(100)));
        grants.tick(at(7_700));
        assert_eq!(grants.blocking(NodeId(2)), None);
        assert_eq!(Grants::default().blocking(NodeId(2)), None, "no leases, no wait");
    }

    #[test]
    fn lease_term_allows_for_clock_drift() {
        for ppm in [0_u32, 200, 10_000, 100_000] {
            let rate = f64::from(ppm) / 1e6;
            let term = term(LENGTH, ppm).as_secs_f64();
            assert!(term / (1.0 - rate) <= LENGTH.as_secs_f64() / (1.0 + rate), "{ppm} ppm");
        }
    }

    #[test]
    fn broken_rule_skips_the_restart_wait() {
        let mut grants = Grants::under(Rules { wait_for_leases: false, ..Rules::KEPT });
        grants.set_length(LENGTH);
        grants.tick(at(1_000));
        assert_eq!(grants.blocking(NodeId(1)), None);
    }
}
