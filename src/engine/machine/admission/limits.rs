//! The setting `limit`: whether a write fits the limits of the prefixes and databases that it grows.
//!
//! `growth-fits-limits`: A leader proposes a write that grows a limited prefix only if the prefix's usage, with the growth of
//! this write and of the open ones, is within the limit. As with the quota, the writes that help to free space may use a reserve
//! above it. Open writes that free a key can make the growth of a native write larger than it was judged.
//!
//! Applying never consults a limit. No batch forms while a change of the settings is open, so each write meets the limits of
//! its own slot.
//!
//! Not here: the usage (`kv::store::limit_usage`), and what a write adds (`kv::cost::limit_growth`).

use super::Shortage;
use super::quota::reserve_bytes;
use crate::kv::{LimitGrowth, Op, State, lock};
use crate::program::Allowance;
use std::collections::{BTreeMap, VecDeque};
use synod_paxos::{Ballot, Slot};
use synod_proto::units::round_size;

/// Bytes by the place of a limit.
type Sums = BTreeMap<usize, u64>;

/// What the unapplied writes of a leader add below each limit.
#[derive(Debug, Default)]
pub(in crate::machine) struct OpenGrowth {
    /// The ballot of the entries in `open`.
    ballot: Ballot,
    /// Only the entries that grow a limited prefix.
    open: VecDeque<(Slot, Sums)>,
    /// The same for the batch that is being formed.
    forming: Sums,
    /// The sum of `open` and `forming`.
    total: Sums,
}

impl OpenGrowth {
    /// Forgets the entries that are applied or of another ballot, and a batch that was not proposed.
    #[inline]
    pub(in crate::machine) fn begin_batch(&mut self, ballot: Ballot, applied: Slot) {
        if !self.total.is_empty() {
            self.forget(ballot, applied);
        }
    }

    #[cold]
    fn forget(&mut self, ballot: Ballot, applied: Slot) {
        let mut forgotten = Some(std::mem::take(&mut self.forming));
        while let Some(sums) = forgotten {
            for (place, bytes) in sums {
                *self.total.entry(place).or_default() -= bytes;
            }
            let is_outdated = |(slot, _): &mut (Slot, Sums)| *slot <= applied || self.ballot != ballot;
            forgotten = self.open.pop_front_if(is_outdated).map(|(_, sums)| sums);
        }
        self.total.retain(|_, bytes| *bytes > 0);
    }

    /// `growth-fits-limits`: checks that a write with this `growth` and `allowance` may join the batch.
    pub(super) fn check(&self, state: &State, growth: &LimitGrowth, allowance: Allowance) -> Result<(), Shortage> {
        for (place, added) in growth.grown() {
            let limited = &state.limits()[place];
            let limit = limited.limit.bytes;
            let used = limited.used_bytes + self.total.get(&place).unwrap_or(&0);
            if used + added <= limit.saturating_add(reserve_bytes(limit, allowance)) {
                continue;
            }
            if state.has_flushed_keys() && added <= limit {
                return Err(Shortage::FlushedKeys);
            }

            let scope = &limited.limit.scope;
            let [limit, used, added] = [limit, used, added].map(round_size);
            return Err(Shortage::Quota(format!(
                "limit of {scope}: {used} of {limit} are in use, and this write may add {added}; delete keys there, or raise \
                 the limit with `synod settings set`"
            )));
        }
        Ok(())
    }

    /// A write with this `growth` joins the batch.
    pub(super) fn add(&mut self, growth: &LimitGrowth) {
        for (place, bytes) in growth.grown() {
            *self.forming.entry(place).or_default() += bytes;
            *self.total.entry(place).or_default() += bytes;
        }
    }

    /// The batch that was being formed will take effect in `slot`.
    #[inline]
    pub(in crate::machine) fn on_proposed(&mut self, ballot: Ballot, slot: Slot) {
        if !self.forming.is_empty() {
            self.ballot = ballot;
            self.open.push_back((slot, std::mem::take(&mut self.forming)));
        }
    }
}

/// What a native write adds below each limit, and how far it may exceed them. The exceptions are those of the quota.
pub(super) fn growth_of(op: &Op, state: &State) -> (LimitGrowth, Allowance) {
    let allowance = match op {
        Op::Txn(txn) if lock::marks_as_kept(txn) => return (LimitGrowth::default(), Allowance::Reserve),
        Op::Txn(txn) if lock::adds_only_locks(txn) => Allowance::Reserve,
        Op::Txn(txn) if !txn.adds_data() => Allowance::FirstTtl,
        _ => Allowance::Quota,
    };
    (LimitGrowth::of(op, state), allowance)
}
