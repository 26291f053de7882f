//! The names under which writes run at most once: the id of this client, a number, and the log time until which the
//! write may run.

use super::numbers::Numbers;
use super::write_id::WriteId;
use std::collections::VecDeque;
use synod_paxos::LogTime;

/// Writes with an unknown outcome whose names are kept for the caller.
const UNKNOWN_MAX: usize = 256;

/// The names of one client's writes.
#[derive(Debug)]
pub(super) struct Writes {
    client: u128,
    numbers: Numbers,
    /// The last writes with an unknown outcome, by the caller's tokens.
    unknown: VecDeque<(u64, WriteId)>,
}

impl Writes {
    /// `client`: a random id.
    pub(super) fn new(client: u128) -> Writes {
        Writes { client, numbers: Numbers::new(), unknown: VecDeque::new() }
    }

    /// Names a write that no cluster has got yet. `None`: too many are outstanding.
    pub(super) fn name(&mut self, valid_until: LogTime) -> Option<WriteId> {
        let number = self.numbers.take_number()?;
        Some(WriteId { cluster: 0, client: self.client, number, valid_until })
    }

    /// Whether the write has this client's current id. It may be from before `change_id`, or from another process.
    pub(super) fn is_own(&self, name: &WriteId) -> bool {
        name.client == self.client
    }

    /// The low mark for an attempt: the lowest number whose reply may be needed.
    pub(super) fn low(&self, name: &WriteId) -> u64 {
        // If another client's write is being settled, only that client knows which replies it needs.
        let low = if self.is_own(name) { self.numbers.low() } else { 1 };
        low.min(name.number)
    }

    /// Records that the reply to a write is no longer awaited. If the outcome is unknown, `unknown` is the caller's
    /// token, and the write is remembered under it, so that it can be settled later.
    pub(super) fn end(&mut self, name: &WriteId, unknown: Option<u64>) {
        if self.is_own(name) {
            match unknown {
                Some(_) => self.numbers.leave_unknown(name.number),
                None => self.numbers.end(name.number),
            }
        }

        if let Some(token) = unknown {
            if self.unknown.len() >= UNKNOWN_MAX {
                self.unknown.pop_front();
            }
            self.unknown.push_back((token, *name));
        }
    }

    /// Keeps the low mark from passing a write while it is being settled.
    pub(super) fn on_settle(&mut self, write: WriteId) {
        if self.is_own(&write) {
            self.numbers.reopen(write.number);
        }
    }

    /// Lets the low mark pass the unknown writes. Once the cluster has seen that, they can no longer be settled.
    pub(super) fn release_unknown(&mut self) {
        self.numbers.release_unknown();
    }

    /// The write of an operation that ended as unknown. Only the last ones are kept.
    pub(super) fn unknown(&self, token: u64) -> Option<WriteId> {
        let found = self.unknown.iter().rev().find(|(known, _)| *known == token);
        found.map(|(_, write)| *write)
    }

    /// Another process uses this client's id, perhaps a fork of it. Further writes get another one.
    pub(super) fn change_id(&mut self) {
        self.client = self.client.wrapping_add(1);
        self.numbers = Numbers::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster discards replies below the low mark, and could then no longer settle the write.
    #[test]
    fn the_low_mark_passes_a_write_only_if_its_outcome_is_known() {
        for (unknown, low) in [(None, 2), (Some(7), 1)] {
            let mut writes = Writes::new(0x5e55);
            let first = writes.name(LogTime(1_000)).expect("a free number");
            writes.end(&first, unknown);
            let second = writes.name(LogTime(1_000)).expect("a free number");
            assert_eq!(writes.low(&second), low, "{unknown:?}");
        }
    }
}
