//! When a leader's recent heartbeat rounds began. A peer's message that names a round was sent after that.

use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::Boottime;

/// Rounds that begin within this time share one record. Reads can cause many thousands of rounds per second.
const RESOLUTION: Duration = Duration::from_millis(10);

/// The rounds of one ballot that are at most `age_max` old.
#[derive(Debug)]
pub(super) struct RecentRounds {
    /// A round and when it began, both ascending. Later rounds up to the next record began no earlier.
    begun: VecDeque<(u64, Boottime)>,
    age_max: Duration,
}

impl RecentRounds {
    pub(super) fn new(age_max: Duration) -> RecentRounds {
        RecentRounds { begun: VecDeque::new(), age_max }
    }

    /// A heartbeat of `round` is sent no earlier than `now`.
    pub(super) fn on_heartbeat(&mut self, round: u64, now: Boottime) {
        let is_new = |(last, at): &(u64, Boottime)| round > *last && now.since(*at) >= RESOLUTION;
        if self.begun.back().is_none_or(is_new) {
            self.begun.retain(|(_, at)| now.since(*at) <= self.age_max);
            self.begun.push_back((round, now));
        }
    }

    /// A time before any heartbeat of `round` was sent; `None` if that is longer ago than the limit.
    pub(super) fn begun(&self, round: u64, now: Boottime) -> Option<Boottime> {
        let (_, at) = self.begun.iter().rev().find(|(first, _)| *first <= round)?;
        (now.since(*at) <= self.age_max).then_some(*at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_never_taken_for_younger_than_it_is_and_memory_is_bounded() {
        let ms = |ms: u64| Boottime(ms * 1_000_000);
        let mut rounds = RecentRounds::new(Duration::from_secs(1));
        for round in 1..=5_000 {
            rounds.on_heartbeat(round, ms(round));
        }
        assert!(rounds.begun.len() <= 101, "{} records", rounds.begun.len());
        assert_eq!(rounds.begun(4_995, ms(5_000)), Some(ms(4_991)));
        assert_eq!(rounds.begun(4_005, ms(5_000)), Some(ms(4_001)));
        assert_eq!(rounds.begun(3_999, ms(5_000)), None);
        // A new link repeats the last round, which makes it no younger.
        rounds.on_heartbeat(4_991, ms(7_000));
        assert_eq!(rounds.begun(4_991, ms(7_000)), None);
    }
}
