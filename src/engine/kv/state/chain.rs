//! The parts of a *chain* that a state has collected: a batch that is too large for one entry, in consecutive slots.
//!
//! Invariants:
//! * `chain-is-atomic`: A part is collected only if it is the first, or directly follows the previous part of its chain.
//!   Any other part is void, and any other entry discards what was collected. The last part stands for the whole batch.
//! * `snapshot-precedes-chain`: A collected part changes nothing but the applied slot. So a snapshot that begins inside a
//!   chain is that of the slot before it, and holds no parts.
//!
//! # Why a chain applies whole or not at all
//!
//! Paxos chooses each slot on its own, so after a leader failure the log may hold any mix of parts and other entries.
//! Each part names its ballot and the slots of its chain. A ballot proposes one entry per slot, so consecutive parts
//! that agree in these are parts of one batch (`one-entry-per-ballot`). A node collects only such parts, and the last
//! one applies the batch as if it were the entry of that slot, under all rules for entries. No read sees it before
//! that. All of this follows from the log, so every node decides alike.
//!
//! A discarded chain has left no client record, so its repeat runs again (`chain_without_its_last_part_is_discarded`).
//! One whose parts a new leader has all recovered applies, and its repeat gets the cached reply
//! (`chain_recovered_whole_applies`).
//!
//! A read waits for the last slot of a chain that has been open for an election timeout, so
//! `uncertain-write-is-decided` holds as for any entry (`read_waits_for_an_old_chain`). No program runs while a chain
//! is open (`programs-wait-for-chains`), so none can have seen a discarded one.
//!
//! A snapshot never has to wait for a chain to end, and `synod salvage` drops an incomplete chain by the same rule. The
//! members change without an entry, so a chain is discarded at the end of a configuration
//! (`chain_ends_with_its_configuration`).
//!
//! Not here: the layout of a part (`wire::body`), and when a leader splits a batch (`machine::chains`).

use synod_paxos::{Ballot, Entry, Slot};
use synod_proto::kv::command::Part;
use synod_proto::wire::DecodeError;
use synod_proto::wire::body::{self, CHAIN_BYTES_MAX};

/// The first part reserves memory for at most this many bytes.
const RESERVED_BYTES_MAX: u64 = 128 << 20;

/// The parts from the first one up to the applied slot.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Chain {
    ballot: Ballot,
    first: Slot,
    last: Slot,
    body: Vec<u8>,
    /// The batch that the parts form, from the arrival of the last part until its slot is applied.
    batch: Option<Entry>,
}

impl Chain {
    /// The chain after `part`, which the leader of `ballot` created for `slot`. `None`: the part belongs to none.
    pub(in crate::kv) fn after(
        before: Option<Chain>,
        slot: Slot,
        ballot: Ballot,
        part: &Part<impl AsRef<[u8]>>,
    ) -> Option<Chain> {
        let mut chain = if slot == part.first {
            // All parts but the last are equally long. A buffer that doubles would take up to twice the memory.
            let parts = part.last.0.saturating_sub(part.first.0).saturating_add(1);
            let bytes = parts.saturating_mul(part.bytes.as_ref().len() as u64).min(RESERVED_BYTES_MAX);
            let body = Vec::with_capacity(bytes as usize);
            Chain { ballot, first: part.first, last: part.last, body, batch: None }
        } else {
            before.filter(|chain| chain.takes(ballot, part))?
        };
        chain.body.extend_from_slice(part.bytes.as_ref());
        Some(chain)
    }

    fn takes(&self, ballot: Ballot, part: &Part<impl AsRef<[u8]>>) -> bool {
        (self.ballot, self.first, self.last) == (ballot, part.first, part.last)
            && self.body.len() + part.bytes.as_ref().len() <= CHAIN_BYTES_MAX
    }

    /// The slot before its first part.
    pub(in crate::kv) fn base(&self) -> Slot {
        self.first.prev()
    }

    /// The slot of its last part.
    pub(in crate::kv) fn last(&self) -> Slot {
        self.last
    }

    /// Bytes that were collected, and are not joined yet.
    pub(in crate::kv) fn bytes(&self) -> usize {
        self.body.len()
    }

    pub(in crate::kv) fn batch(&self) -> Option<&Entry> {
        self.batch.as_ref()
    }

    /// Makes the batch of a chain that has its last part.
    pub(super) fn join(mut self) -> Result<Chain, DecodeError> {
        synod_proto::heap::trim(&mut self.body); // the recent changes may hold on to this buffer
        Ok(Chain { batch: Some(body::join(std::mem::take(&mut self.body))?), ..self })
    }
}

#[cfg(test)]
mod tests {
    use crate::kv::testing::{UNIX_MS, put};
    use crate::kv::{Command, EntryContent, Stamp, State, Writer};
    use bytes::Bytes;
    use synod_paxos::testing::ballot;
    use synod_paxos::{Entry, LogTime, Slot};
    use synod_proto::wire::body::{self, Batch};

    fn stamp(round: u64) -> Stamp {
        Stamp { time: LogTime(5), ballot: ballot(round, 1), latest_unix_ms: UNIX_MS }
    }

    fn barrier(round: u64) -> Entry {
        body::stamped_noop(stamp(round), UNIX_MS)
    }

    /// The three parts of a put, from slot `first` on.
    fn chain(round: u64, first: u64, value: &'static str) -> [Entry; 3] {
        let writer = Writer::Client { id: round.into(), valid_until: LogTime(100) };
        let mut batch = Batch::new(stamp(round), Some(UNIX_MS), 0);
        batch.push(&Command { writer, number: 1, low: 1, op: put("k", value) });
        let parts = Vec::from_iter(body::split(&batch.seal(), stamp(round).ballot, Slot(first), 32));
        parts.try_into().unwrap()
    }

    /// The state after these entries. Slots 1 and 2 have the version and the barrier of round 2.
    fn after(entries: &[&Entry]) -> State {
        let mut state = State::new();
        state.apply_entry(Slot(1), LogTime(1), &EntryContent::<Bytes>::Version(4, None), &mut Vec::new());
        for &entry in [&barrier(2)].iter().chain(entries) {
            let entry = state.complete_chain(entry).unwrap().unwrap_or(entry.clone());
            let (stamp, content) = body::decode::<Bytes>(&entry).unwrap();
            state.apply_entry(state.applied().next(), stamp, &content, &mut Vec::new());
        }
        state
    }

    #[test]
    fn the_last_part_applies_the_batch_and_no_earlier_one_changes_a_snapshot() {
        let [a, b, c] = &chain(2, 3, "v");
        for mut inside in [after(&[a]), after(&[a, b])] {
            assert_eq!(inside.begin_snapshot(), after(&[]).summary());
        }
        let state = after(&[a, b, c]);
        assert_eq!(state.get(b"k").unwrap().value, "v");
        assert_eq!(state.summary().slot, Slot(5));
    }

    #[test]
    fn any_other_entry_discards_the_chain_and_its_later_parts_are_void() {
        let [a, b, c] = &chain(2, 3, "v");
        let [old_a, old_b, old_c] = &chain(1, 3, "o");
        let [_, new_b, _] = &chain(3, 3, "n");
        let void = &barrier(1);
        let same = &barrier(2);
        let newer = &barrier(3);
        let mut logs = vec![[old_a, old_b, old_c], [same, b, c], [old_a, b, c], [a, b, old_c]];
        logs.extend([void, same, newer, old_b, new_b].map(|other| [a, other, c]));
        for log in logs {
            let state = after(&log);
            assert_eq!(state.keys(), 0, "{log:?}");
            assert_eq!((state.timeline().base_min, state.summary().slot), (Slot(5), Slot(5)), "{log:?}");
        }
    }

    #[test]
    fn a_chain_may_begin_inside_an_abandoned_one() {
        let [a, ..] = &chain(2, 3, "v");
        let [x, y, z] = &chain(3, 4, "n");
        assert_eq!(after(&[a, x, y, z]).get(b"k").unwrap().value, "n");
    }
}
