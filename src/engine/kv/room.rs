//! The space that a leader has for one program: in the quota, in the entry, and among the kept replies. And the
//! limits of each unit, at any node.
//!
//! `removals-keep-their-reply`: A unit that removes a key or an element takes effect only if the log holds its reply. *Else*
//! only the leader's memory would have the popped elements, and a failover would lose them.
//!
//! `units-fit-memory`: A unit is stopped before its changes take more memory than the data leaves free at any member.

use super::effect::EFFECTS_BYTES_MAX;
use super::txn::ANSWER_BYTES_MAX;
use crate::program::{Allowance, HEAP_BYTES, Stop, UNIT_BYTES};
use synod_paxos::NodeId;
use synod_proto::units::round_size;
use synod_proto::wire::body::BODY_BYTES_MAX;

/// Maximum bytes of effects and reply in an entry that holds nothing else.
pub(crate) const UNIT_BYTES_MAX: usize = BODY_BYTES_MAX - 1024;

/// A script's heap may be this many times as large as the limit of its changes.
const HEAP_PER_UNIT: usize = 4;

/// How large one unit may be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitLimits {
    /// `--redis-bytes`.
    pub(crate) bytes: usize,
    /// Whether the version in force has chains. Without them, the changes must fit one entry.
    pub(crate) has_chains: bool,
    /// The memory that the data leaves free at every member, in bytes, and the member that has least.
    pub(crate) free: (u64, NodeId),
}

impl UnitLimits {
    /// Those of one entry, with unlimited memory.
    pub(crate) const DEFAULT: UnitLimits =
        UnitLimits { bytes: UNIT_BYTES, has_chains: false, free: (u64::MAX, NodeId(0)) };

    /// Whether a unit may have effects of this many bytes.
    pub(super) fn check_effects(&self, bytes: usize) -> Result<(), Stop> {
        match self.has_chains {
            true if bytes > self.bytes => Err(Stop::UnitBytes(self.bytes)),
            false if bytes > EFFECTS_BYTES_MAX => Err(Stop::EffectBytes),
            _ => Ok(()),
        }
    }

    /// `units-fit-memory`: whether a unit may take this many bytes until it is applied.
    pub(super) fn check_memory(&self, bytes: u64) -> Result<(), Stop> {
        if bytes <= self.free.0 { Ok(()) } else { Err(self.no_memory()) }
    }

    /// The limit of a script's heap. While the script runs, its changes take at most the other half of the free memory.
    pub(super) fn heap_bytes(&self) -> usize {
        let half = usize::try_from(self.free.0 / 2).unwrap_or(usize::MAX);
        self.bytes.saturating_mul(HEAP_PER_UNIT).min(half.max(HEAP_BYTES))
    }

    /// Why a script gets no more than that.
    pub(super) fn heap_limit(&self) -> Stop {
        match self.heap_bytes() {
            bytes if bytes / HEAP_PER_UNIT < self.bytes => self.no_memory(),
            bytes => Stop::HeapBytes(bytes),
        }
    }

    fn no_memory(&self) -> Stop {
        let (free, node) = (round_size(self.free.0), self.free.1);
        Stop::OverQuota(format!(
            "it needs more memory than the {free} that the data leaves free at {node}; work in smaller steps, delete keys, \
             or give {node} more memory or a higher --quota"
        ))
    }
}

/// What the leader has left for a program.
#[derive(Clone, Copy)]
pub(crate) struct EntryRoom<'a> {
    /// Decides whether the program may add this many bytes to the usage.
    pub(crate) quota: &'a dyn Fn(u64, Allowance) -> Result<(), Stop>,
    /// Whether a reply of this many bytes can be kept.
    pub(crate) can_keep: &'a dyn Fn(usize) -> bool,
    /// Bytes that the entry has left for effects and reply, at most [`UNIT_BYTES_MAX`].
    pub(crate) entry_bytes: usize,
    /// Whether the disks of a quorum can take a chain of this many bytes. No delete could overtake one that is stuck.
    pub(crate) has_disk_space: &'a dyn Fn(usize) -> bool,
    /// Whether the program has its turn in the slow queue, which a chain needs.
    pub(crate) may_chain: &'a dyn Fn() -> bool,
}

/// A program up to the end of its present unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) effect_bytes: usize,
    pub(super) reply_bytes: usize,
    /// Whether an earlier unit has a part in the reply.
    pub(super) has_earlier_units: bool,
    /// Whether the present unit removes a key or an element, or is [marked](crate::program::View::mark_consuming).
    pub(super) removes_data: bool,
}

impl EntryRoom<'_> {
    /// Whether the log takes a reply beside these effects. If not, only the leader holds it.
    pub(crate) fn logs_reply(&self, effect_bytes: usize, reply_bytes: usize, limits: &UnitLimits) -> bool {
        fits(effect_bytes, reply_bytes, self.entry_bytes)
            || (limits.has_chains && effect_bytes > 0 && effect_bytes + reply_bytes <= limits.bytes)
    }

    /// Decides whether the present unit may end.
    pub(super) fn check(&self, progress: Progress, limits: &UnitLimits) -> Result<(), Stop> {
        let Progress { effect_bytes, reply_bytes, .. } = progress;
        let keep = || (self.can_keep)(reply_bytes).then_some(()).ok_or(Stop::Later);
        if fits(effect_bytes, reply_bytes, self.entry_bytes) {
            return keep();
        }
        if progress.has_earlier_units {
            return Err(Stop::Later);
        }
        let is_logged = self.logs_reply(effect_bytes, reply_bytes, limits);
        let logged_bytes = effect_bytes + if is_logged { reply_bytes } else { 0 };
        if logged_bytes > self.entry_bytes && !(self.has_disk_space)(logged_bytes) {
            Err(Stop::DiskFull)
        } else if logged_bytes > self.entry_bytes && limits.has_chains && !(self.may_chain)() {
            Err(Stop::Later)
        } else if is_logged && reply_bytes <= ANSWER_BYTES_MAX {
            keep()
        } else if is_logged || !progress.removes_data || effect_bytes == 0 {
            Ok(()) // nodes hold the reply beside the state
        } else if limits.has_chains {
            Err(Stop::UnitBytes(limits.bytes))
        } else if fits(effect_bytes, reply_bytes, UNIT_BYTES_MAX) {
            Err(Stop::Later)
        } else {
            Err(Stop::ReplyBytes)
        }
    }
}

fn fits(effect_bytes: usize, reply_bytes: usize, entry_bytes: usize) -> bool {
    reply_bytes <= ANSWER_BYTES_MAX && effect_bytes + reply_bytes <= entry_bytes
}
