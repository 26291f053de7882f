//! The date according to a majority of the wall clocks, as a leader learns it from the answers to its heartbeats.
//!
//! `dates-by-majority`: No single wall clock decides a date. Every majority contains a clock that is right, so the true
//! date lies between the earliest and the latest one, up to the error of that clock.
//!
//! # Why downtime ends no key early
//!
//! Downtime is the only jump of log time. A lock and a cache entry can be the same `SET PX`, and downtime looks like a
//! clock that was set forward, so counting downtime means trusting wall clocks. Each stamped entry has an *earliest*
//! and a *latest* date, which the leader derives from the heartbeat answers of the last second. The state stores the
//! latest one.
//!
//! A new leader advances its clock to log time + (earliest − stored date) − 1 s (`count-downtime`). Both dates err
//! towards less elapsed time, and the subtracted second covers two clock errors of 0.4 s.
//!
//! A single voter has no second clock to compare with. It trusts its own, as Redis does (`single_voter_counts_downtime`).
//!
//! # Why Redis' `TIME` never falls
//!
//! `TIME` counts microseconds from the entry's date (`unit-times-increase`). No Redis unit sees a time beyond the
//! latest date in its entry's stamp, and the leader raises that date in all later entries to the time that it has
//! reached. The state keeps the last such date, and a new leader continues after it. A higher date only makes
//! `count-downtime` count less. One wrong clock can set that date, so a new leader follows it for at most a second
//! beyond its own.

use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::time::Boottime;
use synod_proto::wire::bytes::COUNT_MAX;

const NANOS_PER_MS: i128 = 1_000_000;

/// Two Unix times, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dates {
    /// A majority has reached this one.
    pub(super) earliest: u64,
    /// A majority has not passed this one. Never 0, which means "no date" in an entry.
    pub(super) latest: u64,
}

/// A peer's wall clock showed `unix_ms` at some moment from `asked` to `received`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) unix_ms: u64,
    pub(super) asked: Boottime,
    pub(super) received: Boottime,
}

/// The last reading of each peer.
#[derive(Debug)]
pub(super) struct WallClocks {
    peers: BTreeMap<NodeId, Reading>,
    age_max: Duration,
}

impl Reading {
    /// The least and the most that the clock shows at `now`. Message delay widens the interval.
    fn bounds(&self, now: Boottime) -> (u64, u64) {
        let after = |since: Boottime| i128::from(self.unix_ms) * NANOS_PER_MS + now.since(since).as_nanos() as i128;
        let ms = |nanos: i128| u64::try_from(nanos / NANOS_PER_MS).map_or(COUNT_MAX, |ms| ms.min(COUNT_MAX));
        // The reading was rounded down, and so is the result.
        (ms(after(self.received)), ms(after(self.asked) + 2 * NANOS_PER_MS - 1))
    }
}

impl WallClocks {
    /// Readings count for `age_max`.
    pub(super) fn new(age_max: Duration) -> WallClocks {
        WallClocks { peers: BTreeMap::new(), age_max }
    }

    /// Keeps the reading of a voter, unless it has answered a later heartbeat.
    pub(super) fn insert(&mut self, from: NodeId, reading: Reading) {
        let known = self.peers.entry(from).or_insert(reading);
        if reading.asked >= known.asked {
            *known = reading;
        }
    }

    /// The dates at `now`, when this node's own clock shows `unix_ms`. `None`: fewer than `quorum` clocks are known.
    pub(super) fn dates(&self, quorum: usize, now: Boottime, unix_ms: u64) -> Option<Dates> {
        let own = Reading { unix_ms, asked: now, received: now };
        let recent = self.peers.values().filter(|peer| now.since(peer.asked) <= self.age_max);

        let mut lows = [0; MEMBERS_MAX];
        let mut highs = [0; MEMBERS_MAX];
        let mut count = 0;
        for reading in recent.chain([&own]) {
            (lows[count], highs[count]) = reading.bounds(now);
            count += 1;
        }

        // A quorum of clocks shows at least `earliest`, and a quorum shows at most `latest`.
        let spare = count.checked_sub(quorum)?;
        lows[..count].sort_unstable();
        highs[..count].sort_unstable();
        Some(Dates { earliest: lows[spare], latest: highs[quorum - 1] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_800_000_000_000;
    const HOUR: u64 = 3_600_000;

    const fn ms(ms: u64) -> Boottime {
        Boottime(ms * 1_000_000)
    }

    /// The peers were asked at 100 ms, and their answers arrived at 120 ms.
    fn clocks(peers: &[u64]) -> WallClocks {
        let mut clocks = WallClocks::new(Duration::from_secs(1));
        for (node, unix_ms) in (2..).zip(peers.iter().copied()) {
            let asked = ms(100);
            let received = ms(120);
            clocks.insert(NodeId(node), Reading { unix_ms, asked, received });
        }
        clocks
    }

    #[test]
    fn one_wrong_clock_of_three_moves_neither_date() {
        for own in [0, NOON - HOUR, NOON + HOUR, u64::MAX] {
            let dates = clocks(&[NOON, NOON]).dates(2, ms(150), own).unwrap();
            assert_eq!((dates.earliest, dates.latest), (NOON + 30, NOON + 51), "own clock {own}");
        }
    }

    #[test]
    fn two_clocks_that_disagree_only_widen_the_interval() {
        let dates = clocks(&[NOON]).dates(2, ms(120), NOON + HOUR).unwrap();
        assert_eq!((dates.earliest, dates.latest), (NOON, NOON + HOUR + 1));
    }

    #[test]
    fn old_answers_give_no_date() {
        assert!(clocks(&[NOON, NOON]).dates(2, ms(1_100), NOON).is_some());
        assert_eq!(clocks(&[NOON, NOON]).dates(2, ms(1_101), NOON), None);
        assert_eq!(clocks(&[NOON]).dates(3, ms(150), NOON), None);
    }
}
