//! Announced pauses: work that may block the event loop for longer than an election timeout.
//!
//! Such work calls [`Pauses::ask`], and leaves itself to a later turn until that returns `true`. Invariants:
//! * `pause-is-announced`: The announcement is sent in the turn before the work. The pause lasts one turn.
//! * `pause-is-no-overload`: Requests time out by the [`ServiceClock`], which stands still during a pause of this node, of
//!   its leader, or of so many voters that the others are no quorum. A peer's pause ends with its connection. The bounds of
//!   `uncertain-write-is-decided` use real time.
//!
//! A pause is announced for a slow script, for a chain above 6 MiB, for any entry that may copy more than 128 MB, and for
//! a new limit or cache in a store with more than half a million keys.
//!
//! Not here: what an announcement does to elections (`paxos`), and how often slow units may pause (`clients`).

use super::consensus::Consensus;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::replica::PAUSE_MAX;
use synod_paxos::time::Time;

/// This node's own pause, and those of its peers.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The longest pause that was asked for since the last announcement.
    wanted: Duration,
    phase: Phase,
    /// The announced time that no work has taken yet.
    left: Duration,
    /// When the announced pauses end at the latest. At most one for each node.
    ends: BTreeMap<NodeId, Time>,
    clock: ServiceClock,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    None,
    /// The announcement leaves in this turn.
    Announced,
    /// The turn of the pause gathers its inputs, which may take several readings of the clock.
    Gathering,
    /// The pause ends with this turn.
    Ending,
}

/// The monotonic clock without announced pauses.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServiceClock {
    /// The length of all pauses before `since`, in nanoseconds.
    paused_ns: u64,
    /// The clock stands still from the one time to the other.
    since: Time,
    until: Time,
}

impl ServiceClock {
    /// How far it is behind the monotonic clock at `now`.
    #[inline]
    pub fn paused(&self, now: Time) -> Duration {
        Duration::from_nanos(self.paused_ns(now))
    }

    #[inline]
    fn paused_ns(&self, now: Time) -> u64 {
        self.paused_ns + now.min(self.until).0.saturating_sub(self.since.0)
    }

    /// Its reading at `now`.
    #[inline]
    pub fn read(&self, now: Time) -> Time {
        Time(now.0.saturating_sub(self.paused_ns(now)))
    }
}

impl Pauses {
    /// Whether work of up to `length` may run now. If not, a pause is announced, and a further turn follows at once.
    pub(super) fn ask(&mut self, length: Duration) -> bool {
        let is_granted = matches!(self.phase, Phase::Gathering | Phase::Ending) && length <= self.left;
        if is_granted {
            self.left -= length;
        } else {
            self.wanted = self.wanted.max(length);
        }
        is_granted
    }

    /// Whether the next turn should follow at once.
    pub(super) fn is_pending(&self) -> bool {
        self.phase != Phase::None || !self.wanted.is_zero()
    }

    /// The clock was read. Returns whether this node's pause has ended.
    pub(super) fn on_turn(&mut self) -> bool {
        let has_ended = self.phase == Phase::Ending;
        self.phase = match self.phase {
            Phase::None | Phase::Ending => Phase::None,
            Phase::Announced | Phase::Gathering => Phase::Gathering,
        };
        has_ended
    }

    /// A turn's inputs have ended. Returns the length of the pause to announce.
    fn on_gathered(&mut self) -> Option<Duration> {
        match self.phase {
            Phase::None if !self.wanted.is_zero() => {
                self.left = std::mem::take(&mut self.wanted);
                self.phase = Phase::Announced;
                return Some(self.left);
            }
            Phase::Gathering => self.phase = Phase::Ending,
            Phase::None | Phase::Announced | Phase::Ending => {}
        }
        None
    }

    /// `node` has announced a pause, which replaces its last one. [`Pauses::stop_clock`] must follow.
    fn note(&mut self, now: Time, node: NodeId, length: Duration) {
        self.ends.insert(node, now + length.min(PAUSE_MAX));
        self.ends.retain(|_, end| *end > now);
    }

    /// Stops the service clock until all nodes that are `needed`, and a `quorum` of the reachable `voters`, have ended their
    /// pauses. If too few are reachable, their pauses are not what clients wait for.
    fn stop_clock(
        &mut self,
        now: Time,
        needed: impl IntoIterator<Item = NodeId>,
        voters: impl IntoIterator<Item = NodeId>,
        quorum: usize,
    ) {
        let since = now.max(self.clock.since);
        let end_of = |node: NodeId| self.ends.get(&node).copied().unwrap_or(since);
        let mut ends: Vec<Time> = voters.into_iter().map(end_of).collect();
        ends.sort_unstable();
        let of_quorum = ends.get(quorum.saturating_sub(1)).copied();
        let until = needed.into_iter().map(end_of).chain(of_quorum).fold(since, Time::max);
        self.clock = ServiceClock { paused_ns: self.clock.paused_ns(since), since, until };
    }

    /// `pause-is-no-overload`: `node` has announced a pause, or its pause has ended. The service clock stops for as long as this
    /// node's clients must wait.
    pub(super) fn on_pause(&mut self, now: Time, node: NodeId, length: Duration, consensus: &Consensus) {
        self.note(now, node, length);
        let agreement = consensus.agreement();
        let needed = agreement.reachable_leader().into_iter().chain([consensus.node]);
        self.stop_clock(now, needed, consensus.identity.reachable_voters(), agreement.quorum);
    }

    /// A turn's inputs have ended. Announces the pause that work has asked for, if there is one.
    #[inline]
    pub(super) fn announce_wanted(&mut self, now: Time, consensus: &mut Consensus) {
        if let Some(length) = self.on_gathered() {
            // The heartbeat also brings the followers the latest watermark before the pause.
            consensus.replica.begin_round(now, &mut consensus.out);
            self.announce(now, length, consensus);
        }
    }

    /// Tells the peers of this node's pause; a length of zero ends it.
    pub(super) fn announce(&mut self, now: Time, length: Duration, consensus: &mut Consensus) {
        consensus.replica.announce_pause(now, length, &mut consensus.out);
        self.on_pause(now, consensus.node, length, consensus);
    }

    pub(super) fn clock(&self) -> ServiceClock {
        self.clock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn work_runs_only_in_the_turn_after_its_announcement_and_within_the_announced_time() {
        let mut pauses = Pauses::default();
        assert!(!pauses.ask(SECOND));
        assert_eq!(pauses.on_gathered(), Some(SECOND));
        assert!(!pauses.on_turn() && !pauses.on_turn());
        assert!(pauses.ask(SECOND));
        assert_eq!(pauses.on_gathered(), None);
        assert!(!pauses.ask(SECOND / 2), "the time is taken");
        assert!(pauses.on_turn());
        assert_eq!(pauses.on_gathered(), Some(SECOND / 2));
    }

    #[test]
    fn overlapping_pauses_count_once_and_one_that_is_not_ended_counts_as_announced() {
        let mut pauses = Pauses::default();
        let ms = Time::from_millis;
        for (now, node, length) in [(100, 1, SECOND), (200, 2, SECOND), (300, 2, Duration::ZERO)] {
            pauses.note(ms(now), NodeId(node), length);
            pauses.stop_clock(ms(now), [1, 2].map(NodeId), [1, 2, 3].map(NodeId), 2);
        }
        assert_eq!([500, 1_100, 1_150].map(|now| pauses.clock().read(ms(now))), [100, 100, 150].map(ms));
    }

    #[test]
    fn the_clock_stands_still_while_the_voters_that_do_not_pause_are_no_quorum() {
        let mut pauses = Pauses::default();
        let ms = Time::from_millis;
        for (now, node) in [(100, 2), (200, 3)] {
            pauses.note(ms(now), NodeId(node), SECOND);
            pauses.stop_clock(ms(now), [NodeId(1)], [1, 2, 3].map(NodeId), 2);
        }
        assert_eq!([200, 1_100, 1_150].map(|now| pauses.clock().read(ms(now))), [200, 200, 250].map(ms));
    }
}
