//! Whether this node keeps up with the entries that it knows as chosen.
//!
//! A node whose disk hangs or is full still hears its leader, so nothing else shows that its state stands still. Invariant:
//! * `lagging-node-sheds-clients`: A node that hears a leader, and has not applied a chosen slot for three seconds, is
//!   not ready. It closes its Redis port, and the connections of its blocked clients and subscribers.
//!
//! Not here: watches, which leave by the age of the state (`watches::contact`), and the port itself (the gateway).

use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// The limit, unless three election timeouts are longer. Fetching from a silent peer takes one of them.
const LAG_MAX: Duration = Duration::from_secs(3);

/// Times one chosen slot at a time, until it is applied.
#[derive(Debug)]
pub(super) struct Lag {
    limit: Duration,
    awaited: Slot,
    /// For how long `awaited` has been missing. Time without a leader does not count: the whole cluster may be stalled.
    waited: Duration,
    last_turn: Time,
    is_lagging: bool,
}

impl Lag {
    pub(super) fn new(election_timeout: Duration) -> Lag {
        Lag {
            limit: LAG_MAX.max(3 * election_timeout),
            awaited: Slot::ZERO,
            waited: Duration::ZERO,
            last_turn: Time::ZERO,
            is_lagging: false,
        }
    }

    /// A turn begins. `chosen`: the highest slot that is known as chosen.
    pub(super) fn on_turn(&mut self, now: Time, applied: Slot, chosen: Slot, hears_leader: bool) {
        let elapsed = now.since(std::mem::replace(&mut self.last_turn, now));
        if applied >= self.awaited {
            // A node that reaches a slot too late is still lagging, until it reaches one in time.
            self.is_lagging = self.waited >= self.limit && applied < chosen;
            self.awaited = chosen;
            self.waited = Duration::ZERO;
        } else if hears_leader {
            self.waited += elapsed;
            self.is_lagging |= self.waited >= self.limit;
        }
    }

    pub(super) fn is_lagging(&self) -> bool {
        self.is_lagging
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each turn has its time in milliseconds, the applied and the chosen slot, and whether a leader is heard.
    fn verdicts<const N: usize>(turns: [(u64, u64, u64, bool); N]) -> [bool; N] {
        let mut lag = Lag::new(Duration::from_millis(300));
        turns.map(|(ms, applied, chosen, hears_leader)| {
            lag.on_turn(Time::from_millis(ms), Slot(applied), Slot(chosen), hears_leader);
            lag.is_lagging()
        })
    }

    #[test]
    fn a_node_that_is_always_a_little_behind_does_not_lag() {
        let turns = [0, 1, 2, 3, 4, 5].map(|slot| (slot * 2_000, slot, slot + 1, true));
        assert_eq!(verdicts(turns), [false; 6]);
    }

    #[test]
    fn a_node_lags_until_it_applies_a_slot_in_time() {
        let turns = [
            (0, 1, 10, true),
            (2_999, 8, 20, true),
            (3_000, 9, 20, true),
            (3_100, 10, 20, true),
            (4_000, 19, 30, true),
            (4_100, 20, 30, true),
        ];
        assert_eq!(verdicts(turns), [false, false, true, true, true, false]);
    }

    #[test]
    fn time_without_a_leader_does_not_count() {
        let turns =
            [(0, 1, 2, true), (2_000, 1, 2, true), (9_000, 1, 2, false), (9_900, 1, 2, true), (10_000, 1, 2, true)];
        assert_eq!(verdicts(turns), [false, false, false, false, true]);
    }
}
