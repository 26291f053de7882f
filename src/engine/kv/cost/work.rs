//! The work of applying entries. An edit copies and hashes the whole string, unless that is in pages and has their sum. So a
//! short entry can take long. Few of these copies take memory beside the stored string (`strings-split-in-place`).
//!
//! No result depends on these numbers, so they may change between versions.
//!
//! Not here: how much of it a turn does (`machine::work`).

use super::open_values::OpenLength;
use super::replaced::{ReplacedKeys, is_soon};
use crate::kv::data::paged::{LARGE_STRING_BYTES_MIN, PAGE_BYTES, PagedString};
use crate::kv::data::stored::Stored;
use crate::kv::state::State;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use synod_proto::kv::Subject;
use synod_proto::kv::command::Op;
use synod_proto::kv::effect::Effect;
use synod_proto::kv::txn::{ACTIONS_MAX, Action};

/// Copying so many bytes takes about as long as removing a key.
const REMOVED_KEY_BYTES: usize = 1024;
/// The same for reading a key to count it: for a prefix delete, a new limit or a new cache.
pub(crate) const COUNTED_KEY_BYTES: usize = 256;
/// Probing so many keys takes about a millisecond, and counting them needs an announced pause.
const PROBED_KEYS_MAX: usize = 1 << 19;

/// Which bytes an estimate counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// Those that this node copies or hashes, which depends on the form of its strings.
    Work,
    /// Those that any node holds beside the stored values.
    Memory,
}

/// The estimate for one write, while its effects or actions are added in order.
struct Estimate<'a, F> {
    state: &'a State,
    measure: Measure,
    open: F,
    /// Whether a stored key may be gone or have another value when an edit runs.
    is_replaced: &'a dyn Fn(&Stored) -> bool,
    /// The lengths that earlier edits of this write have given to paged strings. `None` until the first such edit,
    /// because dropping even an empty map would cost every write.
    lengths: Option<BTreeMap<&'a [u8], usize>>,
}

impl State {
    /// About the bytes of values that `op` copies although it does not carry them. `open` and `is_replaced` say what
    /// the writes before it may do to a key. `is_replaced` is asked only about paged strings that `op` edits.
    #[inline(always)]
    pub(crate) fn rebuilt_bytes<B: AsRef<[u8]>>(
        &self,
        op: &Op<B>,
        open: impl Fn(&[u8]) -> OpenLength,
        is_replaced: impl Fn(&Stored) -> bool,
    ) -> usize {
        match op.describe() {
            Subject::Effects(effects) if !effects.may_touch_strings => 0,
            Subject::Txn(_) | Subject::Effects(_) => self.rebuilt_by_edits(op, Measure::Work, open, is_replaced),
            Subject::Prefix(prefix) => self.work_of_prefix_delete(prefix.as_ref()),
            Subject::Session { .. }
            | Subject::Replies
            | Subject::Key { .. }
            | Subject::Collection { .. }
            | Subject::Program(_) => 0,
        }
    }

    /// A prefix delete copies nothing, so these are the bytes that would take as long. If it has more keys than are probed,
    /// all keys of the store count.
    #[cold]
    fn work_of_prefix_delete(&self, prefix: &[u8]) -> usize {
        let probed = self.store().walked_keys(prefix, PROBED_KEYS_MAX);
        let counted_keys = if probed < PROBED_KEYS_MAX { probed } else { self.keys() };
        ACTIONS_MAX * REMOVED_KEY_BYTES + counted_keys * COUNTED_KEY_BYTES
    }

    /// The part of [`State::rebuilt_bytes`] that takes memory until `op` is applied. It is the same in every form of the strings.
    pub(crate) fn drafted_bytes<B: AsRef<[u8]>>(
        &self,
        op: &Op<B>,
        open: impl Fn(&[u8]) -> OpenLength,
        is_replaced: impl Fn(&Stored) -> bool,
    ) -> usize {
        self.rebuilt_by_edits(op, Measure::Memory, open, is_replaced)
    }

    /// [`State::rebuilt_bytes`] for a write that can edit strings. It stands apart so that other writes skip its set-up.
    #[inline(never)]
    fn rebuilt_by_edits<B: AsRef<[u8]>>(
        &self,
        op: &Op<B>,
        measure: Measure,
        open: impl Fn(&[u8]) -> OpenLength,
        is_replaced: impl Fn(&Stored) -> bool,
    ) -> usize {
        let own = LazyCell::new(|| {
            let mut replaced = ReplacedKeys::default();
            replaced.note(op, self);
            replaced
        });
        let is_replaced = |stored: &Stored| {
            let expires_soon = self.deadline(stored).is_some_and(|deadline| is_soon(deadline, self));
            expires_soon || own.includes(stored) || is_replaced(stored)
        };
        let estimate = || Estimate { state: self, measure, open: &open, is_replaced: &is_replaced, lengths: None };

        match op {
            Op::Txn(txn) => usize::max(estimate().of_branch(&txn.then), estimate().of_branch(&txn.otherwise)),
            Op::Effects(effects) => {
                let mut estimate = estimate();
                effects.iter().map(|effect| estimate.of_effect(effect)).sum()
            }
            _ => 0,
        }
    }
}

impl<'a, F: Fn(&[u8]) -> OpenLength> Estimate<'a, F> {
    fn of_branch(mut self, actions: &'a [Action<impl AsRef<[u8]>>]) -> usize {
        actions.iter().map(|action| self.of_action(action)).sum()
    }

    #[inline]
    fn of_action(&mut self, action: &'a Action<impl AsRef<[u8]>>) -> usize {
        match action {
            Action::Append { key, .. } => self.of_write(key.as_ref(), 0, 0),
            Action::SetRange { key, offset, part } => {
                self.of_write(key.as_ref(), *offset as usize, part.as_ref().len())
            }
            Action::Expire { key, .. } | Action::Attach { key, .. } => self.of_deadline(key.as_ref()),
            Action::Get { .. }
            | Action::Put { .. }
            | Action::Del { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. }
            | Action::Grant { .. }
            | Action::KeepAlive { .. }
            | Action::Revoke { .. }
            | Action::PutWithLease { .. } => 0,
        }
    }

    #[inline]
    fn of_effect(&mut self, effect: Effect<'a>) -> usize {
        match effect {
            Effect::Write { key, offset, part } => self.of_write(key, offset as usize, part.len()),
            Effect::SetDeadline { key, .. } => self.of_deadline(key),
            Effect::Copy { from, .. } => self.look_up(from).0,
            Effect::Put { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Flush { .. }
            | Effect::FlushRecord { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => 0,
        }
    }

    /// A write into pages copies one of them, and fills the gap before `offset`. If the pages may be gone by then, it
    /// may build the whole string again.
    fn of_write(&mut self, key: &'a [u8], offset: usize, part_bytes: usize) -> usize {
        let (length, kept) = self.look_up(key);
        let needs_no_split = |stored: &Stored| self.measure == Measure::Memory || stored.string().unsplit().is_none();
        if !kept.is_some_and(|stored| needs_no_split(stored) && !(self.is_replaced)(stored)) {
            return length.max(offset);
        }

        let length = self.lengths.get_or_insert_default().entry(key).or_insert(length);
        let gap_bytes = offset.saturating_sub(*length);
        *length = usize::max(*length, offset + part_bytes);
        PAGE_BYTES + gap_bytes
    }

    fn of_deadline(&self, key: &[u8]) -> usize {
        let (length, kept) = self.look_up(key);
        if kept.is_some() { 0 } else { length }
    }

    /// The length that the string of `key` may reach, and the stored key if a new TTL does not rebuild its string.
    fn look_up(&self, key: &[u8]) -> (usize, Option<&'a Stored>) {
        let store = self.state.store();
        let stored = store.get(key).filter(|stored| store.flushes.of(stored).is_none());
        let length = (self.open)(key).estimate(stored.map_or(0, |stored| stored.string().len()));
        let is_kept = |stored: &&Stored| match self.measure {
            Measure::Work => stored.paged().and_then(PagedString::sum).is_some(),
            Measure::Memory => stored.string().len() >= LARGE_STRING_BYTES_MIN,
        };
        (length, stored.filter(is_kept))
    }
}
