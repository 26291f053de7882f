//! A random schedule of faults, which depends only on its seed.
//!
//! The kinds of faults are drawn from a shuffled deck with one card of each kind, so that every sufficiently long run
//! has all kinds. Faults refer to *places* and not to node ids: the driver assigns nodes to places when a fault begins,
//! so that it can target the current leader. Invariants:
//! * At most a minority of places is down at a time, except after [`FaultKind::KillAll`], and after one fault in ten,
//!   which may affect more. (Link failures are not limited.)
//! * A place is not hit again before its fault has ended, except by [`FaultKind::KillAll`].
//!
//! Not here: the injection of faults, and which nodes were available (`super::availability`).

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Range of times between two faults, in milliseconds.
const NEXT_MS: RangeInclusive<u64> = 250..=650;
/// Range of a fault's duration, in milliseconds.
const LASTS_MS: RangeInclusive<u64> = 200..=1500;
/// One fault in this number may take down more than a minority.
const BEYOND_ONE_IN: u32 = 10;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// SIGKILL, and a restart.
    Kill,
    /// SIGTERM, a clean end, and a restart.
    Restart,
    /// SIGKILL for all nodes, and a restart of all at the same time.
    KillAll,
    /// SIGSTOP, then SIGCONT: the node continues with an outdated view of the cluster.
    Stop,
    /// The acceptor fails, and restarts from the disk.
    Acceptor,
    /// A link fails in both directions.
    Cut,
    /// A link fails in one direction.
    CutOneWay,
    /// Some nodes lose their links to all others, but not to each other.
    Partition,
    /// Messages of a link are delayed.
    Delay,
    /// Some of the messages of a link are lost.
    Loss,
    /// Every sync of a node takes longer.
    SlowSync,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [FaultKind; 11] = [
        FaultKind::Kill,
        FaultKind::Restart,
        FaultKind::KillAll,
        FaultKind::Stop,
        FaultKind::Acceptor,
        FaultKind::Cut,
        FaultKind::CutOneWay,
        FaultKind::Partition,
        FaultKind::Delay,
        FaultKind::Loss,
        FaultKind::SlowSync,
    ];

    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Kill => "kill -9",
            FaultKind::Restart => "clean restart",
            FaultKind::KillAll => "kill -9 of all at once",
            FaultKind::Stop => "SIGSTOP and SIGCONT",
            FaultKind::Acceptor => "acceptor failure",
            FaultKind::Cut => "link cut",
            FaultKind::CutOneWay => "link cut one way",
            FaultKind::Partition => "partition",
            FaultKind::Delay => "late link",
            FaultKind::Loss => "lossy link",
            FaultKind::SlowSync => "slow disk",
        }
    }

    /// Whether the fault makes its nodes unavailable. (A partition is recorded as failures of single links.)
    pub(crate) fn takes_nodes_down(self) -> bool {
        matches!(
            self,
            FaultKind::Kill
                | FaultKind::Restart
                | FaultKind::KillAll
                | FaultKind::Stop
                | FaultKind::Acceptor
                | FaultKind::Partition
        )
    }

    fn affects_a_link(self) -> bool {
        matches!(self, FaultKind::Cut | FaultKind::CutOneWay | FaultKind::Delay | FaultKind::Loss)
    }
}

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Fault {
    /// Time since the start of the run.
    pub at: Duration,
    pub kind: FaultKind,
    /// Whether the current leader is assigned to the first place.
    pub targets_leader: bool,
    /// The affected places. For a link, its two ends.
    pub places: Vec<usize>,
    pub duration: Duration,
    /// Severity from 0 to 99, from which delay, loss rate or direction are derived.
    pub severity: u8,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {:?}", self.kind.name(), self.duration)
    }
}

/// All faults of a run of `duration` against `nodes` nodes, in order of time.
pub fn draw(seed: u64, nodes: usize, duration: Duration) -> Vec<Fault> {
    let mut scheduler = Scheduler { rng: fastrand::Rng::with_seed(seed), nodes, deck: Vec::new(), down: Vec::new() };
    let mut faults = Vec::new();
    let mut at = scheduler.span(NEXT_MS);
    while at < duration {
        let fault = scheduler.next_fault(at);
        at = fault.at + scheduler.span(NEXT_MS);
        faults.push(fault);
    }
    faults.retain(|fault| fault.at < duration); // a postponed fault may be after the end
    faults
}

struct Scheduler {
    rng: fastrand::Rng,
    nodes: usize,
    deck: Vec<FaultKind>,
    /// Places that are down, and the ends of their faults.
    down: Vec<(usize, Duration)>,
}

impl Scheduler {
    fn span(&mut self, range_ms: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.u64(range_ms))
    }

    /// Draws the next fault. It begins at `at`, or later if too many nodes are down then.
    fn next_fault(&mut self, at: Duration) -> Fault {
        if self.deck.is_empty() {
            self.deck = FaultKind::ALL.to_vec();
            // A cluster of one node has no links.
            self.deck.retain(|kind| self.nodes > 1 || !(kind.affects_a_link() || *kind == FaultKind::Partition));
            self.rng.shuffle(&mut self.deck);
        }
        let kind = self.deck.pop().expect("a deck was just made, and a kill is always in it");

        // A fault of a link or a disk takes no node down, so it may also pick nodes that are down (`true`).
        let (at, places) = match kind {
            FaultKind::KillAll => (at, (0..self.nodes).collect()),
            _ if kind.affects_a_link() => (at, self.some(at, 2, true)),
            FaultKind::SlowSync => (at, self.some(at, 1, true)),
            _ => self.victims(at),
        };
        let fault = Fault {
            at,
            kind,
            targets_leader: self.rng.bool(),
            places,
            duration: self.span(LASTS_MS),
            severity: self.rng.u8(0..100),
        };

        if kind.takes_nodes_down() {
            let until = at + fault.duration;
            self.down.extend(fault.places.iter().map(|place| (*place, until)));
        }
        fault
    }

    /// The places of the next fault, at most a minority together with those already down. If there is none, the fault
    /// is postponed until one has recovered.
    fn victims(&mut self, mut at: Duration) -> (Duration, Vec<usize>) {
        let minority = (self.nodes - 1) / 2;
        let is_beyond = self.rng.u32(0..BEYOND_ONE_IN) == 0;
        let most = if is_beyond { self.nodes } else { minority.max(1) };

        loop {
            self.down.retain(|(_, until)| *until > at);
            let down: BTreeSet<usize> = self.down.iter().map(|(place, _)| *place).collect();
            if let Some(spare) = most.checked_sub(down.len()).filter(|spare| *spare > 0) {
                let count = self.rng.usize(1..=spare);
                return (at, self.some(at, count, false));
            }
            at = self.down.iter().map(|(_, until)| *until).min().unwrap_or(at);
        }
    }

    /// `count` random places. `with_down`: whether places that are down may be among them.
    fn some(&mut self, at: Duration, count: usize, with_down: bool) -> Vec<usize> {
        let is_down = |place: usize| self.down.iter().any(|(of, until)| *of == place && *until > at);
        let mut places: Vec<usize> = (0..self.nodes).filter(|place| with_down || !is_down(*place)).collect();
        self.rng.shuffle(&mut places);
        places.truncate(count);
        places
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_draws_one_schedule() {
        let minute = Duration::from_secs(60);
        assert_eq!(draw(7, 5, minute), draw(7, 5, minute));
        assert_ne!(draw(7, 5, minute), draw(8, 5, minute));
    }

    #[test]
    fn ten_seconds_hold_every_kind_and_strikes_come_in_order() {
        for seed in 0..200 {
            let faults = draw(seed, 5, Duration::from_secs(10));
            let kinds: BTreeSet<FaultKind> = faults.iter().map(|fault| fault.kind).collect();
            assert_eq!(kinds.len(), FaultKind::ALL.len(), "seed {seed}: {kinds:?}");
            assert!(faults.is_sorted_by_key(|fault| fault.at), "seed {seed}");
        }
    }

    #[test]
    fn mostly_a_minority_is_down_and_nobody_is_felled_twice_at_once() {
        let faults = draw(3, 5, Duration::from_secs(3600));
        let mut beyond = 0;
        let mut felled = 0;
        for (index, fault) in faults.iter().enumerate() {
            if !fault.kind.takes_nodes_down() || fault.kind == FaultKind::KillAll {
                continue;
            }
            felled += 1;
            let before = faults[..index]
                .iter()
                .filter(|other| other.kind.takes_nodes_down() && other.at + other.duration > fault.at);
            let mut down: Vec<usize> = before.flat_map(|other| other.places.clone()).collect();
            assert!(fault.places.iter().all(|place| !down.contains(place)), "{fault:?}");
            down.extend(&fault.places);
            let down: BTreeSet<usize> = down.into_iter().collect();
            beyond += u32::from(down.len() > 2);
        }
        assert!(felled > 1000 && beyond > 10 && beyond * 4 < felled, "{beyond} of {felled}");
    }

    #[test]
    fn a_single_node_has_no_links_to_cut() {
        let faults = draw(1, 1, Duration::from_secs(60));
        assert!(faults.iter().all(|fault| !fault.kind.affects_a_link() && fault.places == [0]));
    }
}
