//! The memory quota, and whether a write fits.
//!
//! Invariant:
//! * `data-fits-quota`: A leader proposes a write that adds data only if the data, with the most that this write and the
//!   open slots can add, is within the quota. Every voter holds all data, so the lowest quota of a voter counts. Writes that
//!   are needed to free space in a full quota may also use a reserve above it. A transaction that certainly shrinks the data
//!   needs no space, and nor does the renewal of a TTL.
//!
//! Applying never consults the quota, so replicas with different quotas cannot differ, and a node above its quota starts.
//!
//! Not here: what counts as usage (`kv::cost::usage`), cached replies (`reply_room`), how real memory lowers a quota
//! (`memory`), which quota counts (`capacity`), and the default (`synod_node::memory`).

use crate::kv::{Op, State, lock};
use crate::program::Allowance;
use synod_paxos::NodeId;
use synod_proto::units::round_size;
use synod_proto::wire::QuotaLimit;

/// The reserve above the quota is this fraction of it, and at least [`RESERVE_BYTES_MIN`].
const QUOTA_PER_RESERVE: u64 = 16;
const RESERVE_BYTES_MIN: u64 = 64 << 10;

/// The quota of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The highest usage.
    pub bytes: u64,
    /// Whether an operator has set it, instead of a default.
    pub is_explicit: bool,
}

/// The quotas that a node knows of, and the usage of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaView {
    /// See [`State::usage`].
    pub usage: u64,
    /// The configured quota of this node, bytes.
    pub own: u64,
    /// The lowest quota of a voter, and that voter.
    pub lowest: (QuotaLimit, NodeId),
}

/// The quota that a leader applies to its next batch.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct QuotaCheck<'a> {
    pub(in crate::machine) state: &'a State,
    /// The quota in force, and the node that it comes from.
    pub(in crate::machine) limit: (QuotaLimit, NodeId),
}

impl Quota {
    /// No limit.
    pub const NONE: Quota = Quota { bytes: u64::MAX, is_explicit: false };
}

impl QuotaCheck<'_> {
    /// `data-fits-quota`: whether `op` may add `growth` bytes to the data. `pending` is an upper bound of the bytes
    /// that the earlier, not yet applied writes will add.
    ///
    /// # Errors
    /// The detail of its refusal.
    pub(in crate::machine) fn admit(
        &self,
        op: &Op,
        growth: u64,
        allowance: Allowance,
        pending: u64,
    ) -> Result<(), String> {
        self.check(growth, pending, allowance).or_else(|detail| match op {
            // This write marks a lock as kept, without which the job under that lock would run again. It adds a few
            // bytes, once, to a key that was already admitted.
            Op::Txn(txn) if lock::marks_as_kept(txn) => Ok(()),
            Op::Txn(txn) if growth < self.state.replaced_bytes_min(txn) => Ok(()),
            // Such a transaction can add only TTLs. A renewal is free, and a first TTL frees its key later.
            Op::Txn(txn) if !txn.adds_data() && !self.state.would_add_ttl(txn) => Ok(()),
            Op::Txn(txn) if !txn.adds_data() => self.check(growth, pending, Allowance::FirstTtl),
            // A cleanup job needs its lock.
            Op::Txn(txn) if lock::adds_only_locks(txn) => self.check(growth, pending, Allowance::Reserve),
            _ => Err(detail),
        })
    }

    /// The usage that counts. A lowered quota is what real memory can hold, so cached replies count against it too.
    #[inline]
    pub(in crate::machine) fn used_bytes(&self) -> u64 {
        if self.limit.0.is_lowered {
            self.state.usage()
        } else {
            self.state.data_usage()
        }
    }

    /// Checks that `growth` more bytes fit beside the bytes in use and the `pending` ones. The limit is the quota plus
    /// the part of the reserve that `allowance` grants. The error is the message for the client.
    fn check(&self, growth: u64, pending: u64, allowance: Allowance) -> Result<(), String> {
        let limit = self.limit.0.bytes;
        let is_lowered = self.limit.0.is_lowered;
        let node = self.limit.1;
        let used = pending + self.used_bytes();

        let reserve = reserve_bytes(limit, allowance);
        if used + growth <= limit.saturating_add(reserve) {
            return Ok(());
        }

        let beside = match reserve {
            0 => String::new(),
            _ => format!(" and a reserve of {}", round_size(reserve)),
        };
        let advice = if is_lowered {
            format!(
                "{node} is short of memory and has lowered its quota: delete keys, restart it to defragment its memory, \
                 or give it more"
            )
        } else {
            "delete keys, or raise --quota".into()
        };

        let [limit, used, growth] = [limit, used, growth].map(round_size);
        Err(format!(
            "memory quota of {node}: {used} of {limit}{beside} are in use, and this write may add {growth}; {advice}"
        ))
    }
}

/// How far a write with this allowance may go beyond a quota or a limit of `limit` bytes.
#[inline]
pub(super) fn reserve_bytes(limit: u64, allowance: Allowance) -> u64 {
    let reserve = RESERVE_BYTES_MIN.max(limit / QUOTA_PER_RESERVE);
    match allowance {
        Allowance::Quota | Allowance::DiskReserve | Allowance::Move => 0,
        Allowance::HalfReserve | Allowance::FirstTtl => reserve / 2,
        Allowance::Reserve | Allowance::LogOnly | Allowance::Removal => reserve,
    }
}
