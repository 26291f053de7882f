//! What one write adds below each limited prefix.
//!
//! A write counts by the difference that it makes, so one that replaces a value by a shorter one passes a full limit. A native
//! write is compared with the applied state, which open writes may still change.

use super::open_values::written_bytes_max;
use super::overheads::{Overheads, string_usage};
use super::usage::growth_max;
use crate::kv::state::State;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use synod_proto::kv::Subject;
use synod_proto::kv::command::Op;
use synod_proto::kv::txn::{Action, Description, Operation, Ttl, Written};

/// The bytes that a write adds or frees, by the place of each limit in [`State::limits`].
#[derive(Debug, Default)]
pub(crate) struct LimitGrowth(SmallVec<(usize, i64), 4>);

/// A key, as the earlier actions of a transaction may have left it.
#[derive(Clone, Copy, Debug)]
struct Projected {
    /// Its usage before the transaction.
    before_bytes: u64,
    /// Its usage without that of a TTL; 0: it is absent.
    bytes: u64,
    has_ttl: bool,
}

impl LimitGrowth {
    /// The most that `op` adds if it is applied to `state`. That is nothing for a program, whose units are measured.
    pub(crate) fn of(op: &Op, state: &State) -> LimitGrowth {
        let overheads = state.overheads();
        let (key, is_replaced) = match (op.describe(), op) {
            (Subject::Txn(txn), _) => {
                return Self::of_branch(&txn.then, state).max(Self::of_branch(&txn.otherwise, state));
            }
            (Subject::Key { key, .. }, _) => (key, true),
            (_, Op::Load(load)) => (&load.key, load.continues.is_none()),
            _ => return LimitGrowth::default(),
        };

        let replaced = if is_replaced { state.store().get(key) } else { None };
        let mut growth = LimitGrowth::default();
        growth.note(state, key, replaced.map_or(0, |stored| stored.usage(overheads)), growth_max(op, overheads));
        growth
    }

    fn of_branch(actions: &[Action], state: &State) -> LimitGrowth {
        let mut keys = BTreeMap::<&[u8], Projected>::new();
        for action in actions.iter().filter(|action| action.has_key()) {
            let key = &**action.key();
            if state.store().limits().covering(key).next().is_some() {
                keys.entry(key).or_insert_with(|| Projected::of(key, state)).apply(action);
            }
        }

        let mut growth = LimitGrowth::default();
        for (key, projected) in keys {
            growth.note(state, key, projected.before_bytes, projected.usage(state.overheads()));
        }
        growth
    }

    /// The write changes the usage of `key` from the one number of bytes to the other.
    pub(in crate::kv) fn note(&mut self, state: &State, key: &[u8], before_bytes: u64, after_bytes: u64) {
        for place in state.store().limits().covering(key) {
            *self.at(place) += after_bytes as i64 - before_bytes as i64;
        }
    }

    /// The place of each limit whose usage grows, and by how many bytes.
    pub(crate) fn grown(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().filter(|(_, bytes)| *bytes > 0).map(|(place, bytes)| (*place, *bytes as u64))
    }

    /// The higher growth for each limit.
    fn max(mut self, other: LimitGrowth) -> LimitGrowth {
        for (place, bytes) in other.0 {
            let own = self.at(place);
            *own = bytes.max(*own);
        }
        self
    }

    fn at(&mut self, place: usize) -> &mut i64 {
        let index = self.0.iter().position(|(known, _)| *known == place).unwrap_or(self.0.len());
        if index == self.0.len() {
            self.0.push((place, 0));
        }
        &mut self.0[index].1
    }
}

impl Projected {
    fn of(key: &[u8], state: &State) -> Projected {
        let Some(stored) = state.store().get(key) else {
            return Projected { before_bytes: 0, bytes: 0, has_ttl: false };
        };
        Projected {
            before_bytes: stored.usage(state.overheads()),
            bytes: state.overheads().key_usage(key, stored.content(), false),
            has_ttl: stored.expiry().is_some_and(|expiry| !expiry.is_leased()),
        }
    }

    fn apply(&mut self, action: &Action) {
        let Description { operation, target, ttl, .. } = action.describe();
        let written = written_bytes_max(action).unwrap_or(0);
        match operation {
            Operation::WriteValue(Written::Whole) => self.bytes = string_usage(target, written),
            Operation::WriteValue(Written::Suffix) => {
                self.bytes = self.bytes.max(string_usage(target, 0)) + written as u64;
            }
            Operation::WriteValue(Written::Part { .. } | Written::Sum { .. } | Written::DecimalSum) => {
                self.bytes = self.bytes.max(string_usage(target, written));
            }
            Operation::ChangeKey if matches!(action, Action::Del { .. }) => self.bytes = 0,
            Operation::ChangeKey | Operation::ReadKey | Operation::CreateLease | Operation::ChangeLease => {}
        }

        match ttl {
            Some(Ttl::After(_) | Ttl::At(_)) => self.has_ttl = true,
            Some(Ttl::Never) => self.has_ttl = false,
            Some(Ttl::Keep) | None => {}
        }
    }

    fn usage(self, overheads: Overheads) -> u64 {
        if self.bytes > 0 && self.has_ttl {
            self.bytes + overheads.ttl
        } else {
            self.bytes
        }
    }
}
