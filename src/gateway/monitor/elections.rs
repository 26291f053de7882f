//! The recent elections, for `synod doctor`. A ballot does not show them, because its round also counts those of last year.

use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::Ballot;
use synod_paxos::time::Time;

/// The time over which elections are counted, as in the alert `SynodFrequentElections`.
const WINDOW: Duration = Duration::from_secs(30 * 60);
const ELECTIONS_MAX: usize = 1_000;

/// The times at which this node has promised a higher ballot. The first ballot of a configuration does not count, because
/// every change of members needs one.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    /// `None` before the first turn.
    promised: Option<Ballot>,
    times: VecDeque<Time>,
}

impl Elections {
    pub(crate) fn on_turn(&mut self, promised: Ballot, now: Time) {
        let before = *self.promised.get_or_insert(promised);
        if promised <= before || promised == Ballot::below_config(promised.config()) {
            return;
        }
        self.promised = Some(promised);
        if promised.config() == before.config() {
            self.times.truncate(ELECTIONS_MAX - 1);
            self.times.push_front(now);
        }
    }

    pub(crate) fn recent(&self, now: Time) -> u64 {
        self.times.partition_point(|at| now.since(*at) < WINDOW) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_members_is_no_election() {
        let mut elections = Elections::default();
        for (config, round, count) in [(1, 5, 0), (2, 0, 0), (2, 1, 0), (3, 1, 0), (3, 2, 1)] {
            elections.on_turn(Ballot { round: Ballot::below_config(config).round + round, ..Ballot::ZERO }, Time::ZERO);
            assert_eq!(elections.recent(Time::ZERO), count, "{config}:{round}");
        }
    }

    #[test]
    fn only_recent_higher_promises_count() {
        let mut elections = Elections::default();
        for (minute, round) in [(0, 230), (1, 231), (2, 231), (3, 0), (4, 231), (20, 232)] {
            elections.on_turn(Ballot { round, ..Ballot::ZERO }, Time::from_millis(minute * 60_000));
        }
        assert_eq!([20, 40, 60].map(|minute| elections.recent(Time::from_millis(minute * 60_000))), [2, 1, 0]);
    }
}
