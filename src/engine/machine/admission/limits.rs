//! The setting `limit`: whether a write fits the limits of the prefixes and databases that it grows.
//!
//! `growth-fits-limits`: A leader proposes a write that grows a limited prefix only if the prefix's usage, with the growth of
//! this write and of the open ones, is within the limit. As with the quota, the writes that help to free space may use a reserve
//! above it. A key that expires under an open overwrite can make that write add more than it was judged to.
//!
//! A write gets `no_space` only if it cannot fit, whatever the open writes do. If that depends on them, it gets `busy`. It does
//! not wait in the queue, where it would hold up the writes to other prefixes.
//!
//! Applying never consults a limit. No batch forms while a change of the settings is open, so each write meets the limits of
//! its own slot.
//!
//! Not here: the usage (`kv::store::limit_usage`), and what a write adds (`kv::cost::limit_growth`).

use super::Shortage;
use super::quota::reserve_bytes;
use crate::kv::{Growth, LimitGrowth, Op, State, lock};
use crate::machine::refusals::refuse;
use crate::program::Allowance;
use std::collections::{BTreeMap, VecDeque};
use synod_paxos::{Ballot, Slot};
use synod_proto::units::round_size;
use synod_proto::wire::Code;

/// By the place of a limit.
type Sums = BTreeMap<usize, Sum>;

/// The most that some writes add to the usage of one limit, and the most that they free, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    added: u64,
    freed: u64,
}

/// What the unapplied writes of a leader add and free below each limit.
#[derive(Debug, Default)]
pub(in crate::machine) struct OpenGrowth {
    /// The ballot of the entries in `open`.
    ballot: Ballot,
    /// Only the entries that touch a limited prefix.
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
            for (place, sum) in sums {
                let total = self.total.entry(place).or_default();
                total.added -= sum.added;
                total.freed -= sum.freed;
            }
            let is_outdated = |(slot, _): &mut (Slot, Sums)| *slot <= applied || self.ballot != ballot;
            forgotten = self.open.pop_front_if(is_outdated).map(|(_, sums)| sums);
        }
        self.total.retain(|_, sum| *sum != Sum::default());
    }

    /// `growth-fits-limits`: checks that a write with this `growth` and `allowance` may join the batch.
    pub(in crate::machine) fn check(
        &self,
        state: &State,
        growth: &LimitGrowth,
        allowance: Allowance,
    ) -> Result<(), Shortage> {
        for (place, growth) in growth.by_place() {
            let limited = &state.limits()[place];
            let limit = limited.limit.bytes;
            let ceiling = limit.saturating_add(reserve_bytes(limit, allowance));
            let open = self.total.get(&place).copied().unwrap_or_default();
            let added_max = open.leaves_to_add(growth);
            if added_max == 0 || limited.used_bytes + open.added + added_max <= ceiling {
                continue;
            }

            let scope = &limited.limit.scope;
            let added = u64::try_from(growth.net).unwrap_or(0);
            if added == 0 || limited.used_bytes.saturating_sub(open.freed) + added <= ceiling {
                let words = format!("earlier writes decide whether this one fits the limit of {scope}");
                return Err(Shortage::Replies(refuse(Code::Busy, words)));
            }
            if added <= ceiling && state.has_flushed_keys_in(limited) {
                return Err(Shortage::FlushedKeys);
            }

            let [limit, used, added] = [limit, limited.used_bytes, added].map(round_size);
            return Err(Shortage::Quota(format!(
                "limit of {scope}: {used} of {limit} are in use, and this write may add {added}; delete keys there, or raise \
                 the limit with `synod settings set`"
            )));
        }
        Ok(())
    }

    /// A write with this `growth` joins the batch.
    pub(super) fn add(&mut self, growth: &LimitGrowth) {
        for (place, growth) in growth.by_place() {
            let total = self.total.entry(place).or_default();
            let added = total.leaves_to_add(growth);
            for sum in [total, self.forming.entry(place).or_default()] {
                sum.added += added;
                sum.freed += growth.freed;
            }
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

impl Sum {
    /// The most that a write adds after these. What they free may be what it has taken credit for.
    fn leaves_to_add(self, growth: Growth) -> u64 {
        u64::try_from(growth.net + growth.credit.min(self.freed) as i64).unwrap_or(0)
    }
}

/// What a native write adds below each limit, and how far it may exceed them. The exceptions are those of the quota.
pub(in crate::machine) fn growth_of(op: &Op, state: &State) -> (LimitGrowth, Allowance) {
    let allowance = match op {
        Op::Txn(txn) if lock::marks_as_kept(txn) => return (LimitGrowth::default(), Allowance::Reserve),
        Op::Txn(txn) if lock::adds_only_locks(txn) => Allowance::Reserve,
        Op::Txn(txn) if !txn.adds_data() => Allowance::FirstTtl,
        _ => Allowance::Quota,
    };
    (LimitGrowth::of(op, state), allowance)
}
