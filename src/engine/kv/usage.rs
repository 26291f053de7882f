//! The memory that a state takes, as the quota counts it, and the most that a write can add.
//!
//! Applying never looks at these numbers, so they may change between versions.
//!
//! Not here: which quota counts, and which writes are refused (`machine::quota`).

use super::command::{Op, VALUE_BYTES_MAX};
use super::elements::elements_bytes;
use super::replies::{ACTION_OVERHEAD_BYTES, REPLY_OVERHEAD_BYTES};
use super::state::State;
use super::tree::Tree;
use super::txn::Action;
use crate::program::Value;

/// Memory of a key beside its name and value: the map's entry, its indexes, and the allocator's overhead.
pub(crate) const KEY_OVERHEAD_BYTES: u64 = 160;
/// Further memory of a key that holds a collection: its head, and the root of its tree.
const COLLECTION_OVERHEAD_BYTES: u64 = 192;
const ELEMENT_OVERHEAD_BYTES: u64 = Tree::ELEMENT_OVERHEAD_BYTES;
/// Memory of a lease beside its id.
const LEASE_OVERHEAD_BYTES: u64 = 160;
/// Memory of a key's place in its lease.
const ATTACHMENT_OVERHEAD_BYTES: u64 = 56;
/// Longest result of an addition, in text.
const NUMBER_BYTES_MAX: usize = 40;

impl State {
    /// Bytes of keys, values, lease ids and kept replies, and an overhead for each key, element and lease.
    pub fn usage(&self) -> u64 {
        self.bytes()
            + KEY_OVERHEAD_BYTES * self.keys() as u64
            + self.collection_overhead_bytes()
            + self.lease_usage()
            + self.kept_reply_bytes()
    }

    /// The part of [`State::usage`] that collections take beside their keys and the bytes of their elements.
    pub fn collection_overhead_bytes(&self) -> u64 {
        COLLECTION_OVERHEAD_BYTES * self.store().collections() + ELEMENT_OVERHEAD_BYTES * self.store().elements()
    }

    fn lease_usage(&self) -> u64 {
        let leases = self.store().leases();
        let attachments = ATTACHMENT_OVERHEAD_BYTES * leases.attached_keys() as u64;
        leases.id_bytes() + LEASE_OVERHEAD_BYTES * leases.len() as u64 + attachments
    }

    /// The most that `op` adds to [`State::usage`], whichever writes run before it. The exception is a value that its
    /// reply repeats: that counts with its present length. A large one shares its memory with the map.
    pub(crate) fn growth_max(&self, op: &Op) -> u64 {
        let repeated = |key: &[u8], is_repeated: bool| if is_repeated { self.value_bytes(key) as u64 } else { 0 };
        let growth = match op {
            Op::Open | Op::Close => return 0,
            Op::Settle | Op::Del { .. } => 0, // a previous value only moves from the map to the reply
            // If the condition fails, the reply has the current value.
            Op::Put {
                key, value, if_absent, ..
            } => new_key(key, value.len()).max(repeated(key, *if_absent)),
            Op::Cas { key, value, .. } => new_key(key, value.len()).max(repeated(key, true)),
            Op::Load(load) => {
                let overhead = COLLECTION_OVERHEAD_BYTES + ELEMENT_OVERHEAD_BYTES * load.elements.len() as u64;
                new_key(&load.key, elements_bytes(&load.elements)) + overhead
            }
            // The leader measures the growth of a program when it runs.
            Op::Program(_) => 0,
            Op::Effects(effects) => effects.reply.as_ref().map_or(0, |reply| reply.len() as u64),
            Op::Txn(txn) => {
                let branch = |actions: &[Action]| actions.iter().map(|action| self.action_growth_max(action)).sum();
                u64::max(branch(&txn.then), branch(&txn.otherwise))
            }
        };
        growth + REPLY_OVERHEAD_BYTES as u64
    }

    fn action_growth_max(&self, action: &Action) -> u64 {
        let growth = match action {
            Action::Get { key } => self.value_bytes(key) as u64,
            Action::Del { .. } | Action::Expire { .. } | Action::KeepAlive { .. } | Action::Revoke { .. } => 0,
            Action::Grant { lease, .. } => lease.len() as u64 + LEASE_OVERHEAD_BYTES,
            Action::PutWithLease { key, value, .. } => new_key(key, value.len()) + ATTACHMENT_OVERHEAD_BYTES,
            Action::Attach { .. } => ATTACHMENT_OVERHEAD_BYTES,
            Action::Put { key, value, .. } | Action::Append { key, suffix: value } => new_key(key, value.len()),
            Action::Add { key, .. } => new_key(key, NUMBER_BYTES_MAX),
            Action::AddDecimal { key, .. } => new_key(key, 2 * NUMBER_BYTES_MAX), // the reply repeats the sum
            Action::SetRange { key, offset, part } => {
                new_key(key, (*offset as usize).saturating_add(part.len()).min(VALUE_BYTES_MAX))
            }
        };
        growth + ACTION_OVERHEAD_BYTES as u64
    }
}

/// The share of a key in [`State::usage`]. A copy of a collection counts in full, since it may come to share nothing.
pub fn key_usage(key: &[u8], value: Value<'_>) -> u64 {
    match value {
        Value::String(value) => new_key(key, value.len()),
        Value::Collection { elements, .. } => {
            let overhead = COLLECTION_OVERHEAD_BYTES + ELEMENT_OVERHEAD_BYTES * elements.len() as u64;
            new_key(key, 0) + elements.bytes() + overhead
        }
    }
}

fn new_key(key: &[u8], value_bytes: usize) -> u64 {
    (key.len() + value_bytes) as u64 + KEY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Command, Expect, SessionRef, Ttl, Txn, Writer};
    use bytes::Bytes;
    use synod_paxos::ids::{LogTime, Slot};

    fn run(state: &mut State, writer: Writer, number: u64, op: Op) {
        let command = Command {
            writer,
            number,
            low: number.min(1),
            op,
        };
        state.apply(state.applied().next(), LogTime(1), &[command], &mut Vec::new());
    }

    fn put(value: Bytes, if_absent: bool) -> Op {
        Op::Put {
            key: "k".into(),
            value,
            if_absent,
            want_previous: true,
        }
    }

    #[test]
    fn no_write_adds_more_than_its_bound() {
        let (key, value) = (|| Bytes::from_static(b"k"), |bytes| Bytes::from(vec![b'1'; bytes]));
        let txn = |action| Op::Txn(Box::new(Txn::of(action)));
        let (offset, ttl) = (100_000, Ttl::After(5));
        let ops = [
            put(value(5_000), false),
            put(value(1), true),
            Op::Del {
                key: key(),
                want_previous: true,
            },
            Op::Cas {
                key: key(),
                expect: Expect::Version(77),
                value: value(1),
                want_previous: true,
            },
            txn(Action::Get { key: key() }),
            txn(Action::Expire { key: key(), ttl }),
            txn(Action::Add {
                key: key(),
                by: i64::MIN,
            }),
            txn(Action::AddDecimal {
                key: key(),
                by: "-99999999999999999999.99999999999999999".into(),
            }),
            txn(Action::Append {
                key: key(),
                suffix: value(300),
            }),
            txn(Action::SetRange {
                key: key(),
                offset,
                part: value(1),
            }),
        ];
        let (id, valid_until) = (7, LogTime(1_000));
        for (first, second) in ops
            .iter()
            .flat_map(|first| ops.iter().map(move |second| (first, second)))
        {
            let mut state = State::new();
            for (number, op) in [(1, first), (2, second)] {
                let most = state.usage() + state.growth_max(op);
                run(&mut state, Writer::Client { id, valid_until }, number, op.clone());
                assert!(state.usage() <= most, "{} above {most}: {}", state.usage(), op.name());
            }
        }
    }

    #[test]
    fn the_replies_of_a_session_count_until_it_is_closed() {
        let mut state = State::new();
        let session = |opened| Writer::from(SessionRef { id: 7, opened });
        run(&mut state, session(Slot::ZERO), 0, Op::Open);
        run(&mut state, session(Slot(1)), 1, put("first".into(), false));
        run(&mut state, session(Slot(1)), 2, put("v".into(), false));
        assert_eq!(state.usage(), 2 + 160 + 2 * 128 + 5);
        run(&mut state, session(Slot(1)), 0, Op::Close);
        assert_eq!(state.usage(), 2 + 160);
    }
}
