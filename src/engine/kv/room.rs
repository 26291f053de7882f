//! The space that a leader has for one program: in the quota, in the entry, and among the kept replies.
//!
//! `removals-keep-their-reply`: A unit that removes a key or an element takes effect only if the entry holds its reply. *Else*
//! only the leader's memory would have the popped elements, and a failover would lose them.

use super::txn::ANSWER_BYTES_MAX;
use crate::program::{Allowance, Stop};
use synod_proto::wire::body::BODY_BYTES_MAX;

/// Maximum bytes of effects and reply in an entry that holds nothing else.
pub(crate) const UNIT_BYTES_MAX: usize = BODY_BYTES_MAX - 1024;

/// What the leader has left for a program.
#[derive(Clone, Copy)]
pub(crate) struct EntryRoom<'a> {
    /// Decides whether the program may add this many bytes to the usage.
    pub(crate) quota: &'a dyn Fn(u64, Allowance) -> Result<(), Stop>,
    /// Whether a reply of this many bytes can be kept.
    pub(crate) can_keep: &'a dyn Fn(usize) -> bool,
    /// Bytes that the entry has left for effects and reply, at most [`UNIT_BYTES_MAX`].
    pub(crate) entry_bytes: usize,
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
    /// Decides whether the present unit may end.
    pub(super) fn check(&self, progress: Progress) -> Result<(), Stop> {
        let Progress { effect_bytes, reply_bytes, .. } = progress;
        let fits = |entry_bytes| reply_bytes <= ANSWER_BYTES_MAX && effect_bytes + reply_bytes <= entry_bytes;
        if fits(self.entry_bytes) {
            (self.can_keep)(reply_bytes).then_some(()).ok_or(Stop::Later)
        } else if progress.has_earlier_units {
            Err(Stop::Later)
        } else if !progress.removes_data {
            Ok(()) // the leader holds the reply in memory
        } else if fits(UNIT_BYTES_MAX) {
            Err(Stop::Later)
        } else {
            Err(Stop::ReplyBytes)
        }
    }
}
