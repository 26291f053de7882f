//! What one write adds and frees below each limited prefix.
//!
//! A write counts by the difference that it makes, so one that replaces a value by a shorter one passes a full limit. A native
//! write is compared with the applied state, which open writes may still change. [`Growth::credit`] says how much depends on that.

use super::open_values::written_bytes_max;
use super::overheads::{Overheads, string_usage};
use super::usage::{ATTACHMENT_OVERHEAD_BYTES, growth_max};
use crate::kv::state::State;
use crate::kv::store::limit_usage::{key_bytes, lease_bytes};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use synod_proto::kv::Subject;
use synod_proto::kv::command::Op;
use synod_proto::kv::txn::{Action, Description, Operation, Ttl, Written};

/// The growth of each limit that a write touches, by the limit's place in [`State::limits`].
#[derive(Debug, Default)]
pub(crate) struct LimitGrowth(SmallVec<(usize, Growth), 2>);

/// What a write does to the usage of one limit, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    /// The most that it adds, less what it is sure to free.
    pub(crate) net: i64,
    /// The applied usage of its keys, which `net` assumes that they still have when the write runs.
    pub(crate) credit: u64,
    /// The most by which it shrinks single keys, whatever it adds to others.
    pub(crate) freed: u64,
}

/// A key, as the earlier actions of a transaction may have left it.
#[derive(Clone, Copy, Debug, Default)]
struct Projected {
    /// Its usage before the transaction.
    before_bytes: u64,
    /// Its usage without `lifetime_bytes`; 0: it is absent.
    bytes: u64,
    /// The usage of its TTL, or of its place in a lease.
    lifetime_bytes: u64,
}

impl LimitGrowth {
    /// What `op` does if it is applied to `state`. That is nothing for a program, whose units are measured.
    pub(crate) fn of(op: &Op, state: &State) -> LimitGrowth {
        let (key, is_replaced) = match (op.describe(), op) {
            (Subject::Txn(txn), _) => {
                return Self::of_branch(&txn.then, state).max(Self::of_branch(&txn.otherwise, state));
            }
            (Subject::Key { key, .. }, _) => (key, true),
            (_, Op::Load(load)) => (&load.key, load.continues.is_none()),
            (_, Op::DelPrefix { prefix, .. }) => return Self::of_prefix_delete(prefix, state),
            _ => return LimitGrowth::default(),
        };

        let replaced = if is_replaced { state.store().get(key) } else { None };
        let mut growth = LimitGrowth::default();
        growth.note(state, key, replaced.map_or(0, key_bytes), growth_max(op, state.overheads()));
        growth
    }

    fn of_prefix_delete(prefix: &[u8], state: &State) -> LimitGrowth {
        let overlapping = state.limits().iter().enumerate().filter(|(_, limited)| limited.overlaps(prefix));
        let freeing = |freed| Growth { freed, ..Growth::default() };
        LimitGrowth(overlapping.map(|(place, limited)| (place, freeing(limited.used_bytes))).collect())
    }

    fn of_branch(actions: &[Action], state: &State) -> LimitGrowth {
        let mut growth = LimitGrowth::default();
        let mut keys = BTreeMap::<&[u8], Projected>::new();
        for action in actions {
            let target = &**action.key();
            match action {
                Action::Grant { .. } => growth.note(state, target, 0, lease_bytes(target)),
                Action::Revoke { .. } => growth.note_revoke(state, target),
                _ if action.has_key()
                    && !matches!(action, Action::Get { .. })
                    && !state.store().limits().covering(target).is_empty() =>
                {
                    keys.entry(target).or_insert_with(|| Projected::of(target, state)).apply(action);
                }
                _ => {}
            }
        }

        for (key, projected) in keys {
            growth.note(state, key, projected.before_bytes, projected.usage());
        }
        growth
    }

    /// A native write changes the usage of a key or lease from that in the applied state to `after_bytes`.
    fn note(&mut self, state: &State, key: &[u8], applied_bytes: u64, after_bytes: u64) {
        for place in state.store().limits().covering(key) {
            let growth = self.at(place);
            growth.add(applied_bytes, after_bytes);
            growth.credit += applied_bytes;
        }
    }

    /// A unit has changed the usage of `key`. It has seen all open writes of that key, so it needs no credit.
    pub(in crate::kv) fn note_measured(&mut self, state: &State, key: &[u8], before_bytes: u64, after_bytes: u64) {
        for place in state.store().limits().covering(key) {
            self.at(place).add(before_bytes, after_bytes);
        }
    }

    /// A revoke may free a lease and its keys. That buys its own transaction no space, because the keys may leave the lease.
    fn note_revoke(&mut self, state: &State, id: &[u8]) {
        let store = state.store();
        let Some(lease) = store.leases().find(id) else { return };
        let keys = store.leases().keys(lease.head.number, b"").map(|key| (&**key, store.get(key).map_or(0, key_bytes)));
        for (name, bytes) in keys.chain([(id, lease_bytes(id))]) {
            for place in store.limits().covering(name) {
                self.at(place).freed += bytes;
            }
        }
    }

    /// The place of each limit that the write touches, and what it does there.
    pub(crate) fn by_place(&self) -> impl Iterator<Item = (usize, Growth)> {
        self.0.iter().copied()
    }

    /// The higher of each figure.
    fn max(mut self, other: LimitGrowth) -> LimitGrowth {
        for (place, theirs) in other.0 {
            let own = self.at(place);
            own.net = own.net.max(theirs.net);
            own.credit = own.credit.max(theirs.credit);
            own.freed = own.freed.max(theirs.freed);
        }
        self
    }

    fn at(&mut self, place: usize) -> &mut Growth {
        let index = self.0.iter().position(|(known, _)| *known == place).unwrap_or(self.0.len());
        if index == self.0.len() {
            self.0.push((place, Growth::default()));
        }
        &mut self.0[index].1
    }
}

impl Growth {
    fn add(&mut self, before_bytes: u64, after_bytes: u64) {
        self.net += after_bytes as i64 - before_bytes as i64;
        self.freed += before_bytes.saturating_sub(after_bytes);
    }
}

impl Projected {
    fn of(key: &[u8], state: &State) -> Projected {
        let Some(stored) = state.store().get(key) else { return Projected::default() };
        let before_bytes = key_bytes(stored);
        let bytes = Overheads::NEWEST.key_usage(key, stored.content(), false);
        Projected { before_bytes, bytes, lifetime_bytes: before_bytes - bytes }
    }

    fn apply(&mut self, action: &Action) {
        let Description { operation, target, lease, ttl, .. } = action.describe();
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

        match (lease, ttl) {
            (Some(_), _) => self.lifetime_bytes = ATTACHMENT_OVERHEAD_BYTES,
            (None, Some(Ttl::After(_) | Ttl::At(_))) => self.lifetime_bytes = Overheads::NEWEST.ttl,
            (None, Some(Ttl::Never)) => self.lifetime_bytes = 0,
            (None, Some(Ttl::Keep) | None) => {}
        }
    }

    fn usage(self) -> u64 {
        if self.bytes > 0 { self.bytes + self.lifetime_bytes } else { 0 }
    }
}
