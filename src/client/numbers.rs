//! The numbers of a client's writes: the next one, and the lowest outstanding one.

use std::collections::VecDeque;
use synod_proto::kv::command::IN_FLIGHT_MAX;

/// The numbers of one client id.
///
/// Invariants: `low <= next <= low + IN_FLIGHT_MAX`. `states` has one item for each number from `low` to `next - 1`, and
/// the first is not `Ended`.
#[derive(Clone, Debug)]
pub(super) struct Numbers {
    low: u64,
    next: u64,
    states: VecDeque<NumberState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NumberState {
    /// The reply is awaited.
    Open,
    /// The outcome is unknown to the caller, who may ask for it later. The number ends once it is in the way.
    Unknown,
    Ended,
}

impl Numbers {
    pub(super) fn new() -> Numbers {
        Numbers { low: 1, next: 1, states: VecDeque::new() }
    }

    /// The lowest number whose reply may be needed.
    pub(super) fn low(&self) -> u64 {
        self.low
    }

    /// Takes the next number, unless the cluster would refuse it because too many are outstanding.
    pub(super) fn take_number(&mut self) -> Option<u64> {
        while self.next - self.low >= IN_FLIGHT_MAX {
            if self.states.front() != Some(&NumberState::Unknown) {
                return None;
            }
            self.end(self.low);
        }
        let number = self.next;
        self.next += 1;
        self.states.push_back(NumberState::Open);
        Some(number)
    }

    /// The write with this number has ended. Its reply is no longer needed.
    pub(super) fn end(&mut self, number: u64) {
        self.set(number, NumberState::Ended);
        while self.states.front() == Some(&NumberState::Ended) {
            self.states.pop_front();
            self.low += 1;
        }
    }

    /// The outcome of the write is unknown. Its reply is kept as long as that does not hold back other writes.
    pub(super) fn leave_unknown(&mut self, number: u64) {
        self.set(number, NumberState::Unknown);
    }

    /// An unknown write is being settled, so its reply is awaited again.
    pub(super) fn reopen(&mut self, number: u64) {
        self.set(number, NumberState::Open);
    }

    /// Ends the unknown writes that hold back the low mark.
    pub(super) fn release_unknown(&mut self) {
        while self.states.front() == Some(&NumberState::Unknown) {
            self.end(self.low);
        }
    }

    fn set(&mut self, number: u64, state: NumberState) {
        let place = number.checked_sub(self.low).and_then(|place| usize::try_from(place).ok());
        if let Some(known) = place.and_then(|place| self.states.get_mut(place)) {
            *known = state;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_outstanding_number_moves_over_all_that_ended() {
        let mut numbers = Numbers::new();
        assert!(numbers.states.is_empty());
        assert_eq!([1, 2, 3].map(|_| numbers.take_number()), [Some(1), Some(2), Some(3)]);
        numbers.end(2);
        assert_eq!(numbers.low(), 1);
        numbers.end(1);
        assert_eq!(numbers.low(), 3);
        numbers.end(3);
        assert_eq!(numbers.low(), 4);
        assert!(numbers.states.is_empty());
    }

    #[test]
    fn no_more_numbers_are_out_than_the_cluster_keeps() {
        let mut numbers = Numbers::new();
        for number in 1..=IN_FLIGHT_MAX {
            assert_eq!(numbers.take_number(), Some(number));
        }
        numbers.end(5);
        assert_eq!(numbers.take_number(), None);
        numbers.end(1);
        assert_eq!(numbers.take_number(), Some(IN_FLIGHT_MAX + 1));
    }

    #[test]
    fn an_unknown_write_holds_the_mark_until_it_is_in_the_way() {
        let mut numbers = Numbers::new();
        numbers.take_number();
        numbers.leave_unknown(1);
        for number in 2..=IN_FLIGHT_MAX {
            assert_eq!(numbers.take_number(), Some(number));
            numbers.end(number);
            assert_eq!(numbers.low(), 1);
        }
        assert_eq!(numbers.take_number(), Some(IN_FLIGHT_MAX + 1));
        assert_eq!(numbers.low(), IN_FLIGHT_MAX + 1);
        numbers.end(1); // it was settled after all
    }
}
