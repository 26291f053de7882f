//! Programs at a leader: each runs while its entry is formed, on the applied state and an overlay of the open entries.
//!
//! The leader only predicts the state before the entry. If the prediction was wrong, the effects do not apply
//! (`effects-need-their-base`, in `kv::data::timeline`), the client's node gets `busy`, and it repeats the same number.
//! Invariants:
//! * `done-after-apply`: A program is answered only after its entry is applied, even if it changed nothing. The overlay
//!   that it has seen may never be chosen.
//! * `programs-make-progress`: A program that waits for a slot stays ahead of the native writes, so none can mark its keys
//!   again. None runs while open effects are known not to apply, or for a number that would not run.
//! * `programs-wait-for-chains`: No program runs while a chain is open. So the overlay can forget the chain's effects with
//!   its first part, and the memory that a unit finds free is not taken by the one before.
//! * `programs-wait-for-flushes`: No program runs while a flush is open, because the overlay does not show one.
//! * `slow-write-meets-no-open-write`: A full attempt waits until all open writes are applied, and none is proposed
//!   meanwhile. So nothing undoes it after all its work, and no reply to them waits for its pause.
//!
//! A refused program is repeated with the same number, so it still runs once. The client's record is consulted before
//! the minimum base, so a repeat gets the cached reply (`repeated_pop_returns_its_element`). Even a program that fails waits
//! for its entry (`failure_on_an_open_write_is_not_reported`).
//!
//! `WATCH` records a revision. The leader runs the transaction only after it has applied that revision. It checks the
//! overlay, the versions of present keys, and its recent changes for absent ones
//! (`a_watched_key_has_changed_if_it_came_and_went_or_expired`). If it has forgotten those changes, the transaction
//! aborts.
//!
//! Rights travel with the program and are checked at each access, because a script may use keys that it does not
//! declare (`rights_are_checked_for_every_key_that_is_touched`). A repeat keeps the rights that the user had when the
//! command began, unless the user has been removed.
//!
//! Not here: the view that a program gets (`kv::programs::run`), and replies that the log does not keep (`large_replies`).

#![expect(clippy::disallowed_types, reason = "the hash table is never iterated")]

use super::attempt::Attempt;
use super::runner::{Call, End, Runner};
use crate::kv::effect::{EFFECTS_BYTES_MAX, Effects};
use crate::kv::{
    COMMAND_HEAD_BYTES, Command, EntryRoom, Op, Overlay, State, Terms, UNIT_BYTES_MAX, UnitGrowth, UnitTimes,
    WriteCost, Writer,
};
use crate::machine::admission::{Admission, Shortage, places};
use crate::machine::log_time::Stamps;
use crate::machine::refusals::refuse;
use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::cell::Cell;
use std::collections::VecDeque;
use synod_paxos::{Ballot, Entry, Slot};
use synod_proto::versions::Capability;
use synod_proto::wire::body::{self, BODY_BYTES_MAX, Batch};
use synod_proto::wire::{Code, Outcome};

/// A program runs only in a batch up to this size, so that its effects fit without a chain.
const BATCH_BYTES_MAX: usize = BODY_BYTES_MAX - EFFECTS_BYTES_MAX - COMMAND_HEAD_BYTES;

/// What the leader of one ballot expects of its open entries.
#[derive(Debug, Default)]
pub(super) struct Programs {
    /// For hashing.
    seed: u64,
    ballot: Ballot,
    overlay: Box<Overlay>,
    /// Open entries whose native writes have not yet marked their keys in the overlay. That work is put off until a
    /// program arrives.
    unmarked: VecDeque<(Slot, Entry)>,
    /// Where the unmarked native writes begin in the batch that is being formed, bytes; `None`: it has none.
    unmarked_from: Option<usize>,
    /// The programs in open entries, in order, and their slots by client and number.
    open: VecDeque<Open>,
    slots: HashMap<(u128, u64), Slot, FixedState>,
    /// The first program in the queue runs again once this slot is applied.
    waits_for: Option<Slot>,
    /// The slot of the last native write.
    last_native: Slot,
}

#[derive(Debug)]
struct Open {
    slot: Slot,
    base: Slot,
    number: (u128, u64),
}

/// The entry that is being formed.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct NextEntry<'a> {
    pub(in crate::machine) slot: Slot,
    pub(in crate::machine) stamps: Stamps,
    pub(in crate::machine) times: &'a UnitTimes,
    pub(in crate::machine) state: &'a State,
    pub(in crate::machine) admission: Admission<'a>,
    /// Limit for the bytes that the writes of the entry copy. An entry with a single write may exceed it.
    pub(in crate::machine) rebuilt_bytes_max: usize,
}

/// What becomes of a program.
pub(super) enum Prepared {
    /// The command that takes its place.
    Propose {
        op: Op,
        /// What was admitted for it.
        cost: WriteCost,
        /// Its reply, if the command does not have it.
        large_reply: Option<Bytes>,
    },
    /// Its number has run, or never will. The log says which.
    Decided,
    /// It stays first in the queue, and the batch ends.
    Wait,
    /// It stays first in the queue until evictions have made space for this many bytes.
    NeedsSpace(u64),
    /// It was undone, and needs this larger attempt.
    Slow(Attempt),
    Refuse(Outcome),
}

impl Programs {
    pub(super) fn new(seed: u64, overlay_bytes: usize) -> Programs {
        Programs {
            seed,
            overlay: Box::new(Overlay::new(seed, overlay_bytes)),
            slots: HashMap::with_hasher(FixedState::with_seed(seed)),
            ..Programs::default()
        }
    }

    /// Forgets the open entries: this node has lost its ballot.
    pub(super) fn reset(&mut self) {
        let old = std::mem::replace(self, Programs::new(self.seed, 0));
        *self.overlay = old.overlay.into_empty(self.seed);
    }

    /// See [`Overlay::free_garbage`].
    pub(super) fn free_garbage(&mut self) -> bool {
        self.overlay.free_garbage()
    }

    /// See [`Overlay::split_wanted_strings`].
    pub(super) fn split_wanted_strings(&mut self, state: &mut State) {
        self.overlay.split_wanted_strings(state);
    }

    /// Whether no program may run until a slot is applied.
    pub(super) fn is_waiting(&self) -> bool {
        self.waits_for.is_some()
    }

    /// A batch of `ballot` is begun.
    pub(super) fn begin_batch(&mut self, ballot: Ballot) {
        if self.ballot != ballot {
            self.reset();
            self.ballot = ballot;
        }
        self.unmarked_from = None;
    }

    /// A native write has joined the batch for `slot`, which had `batch_bytes` before.
    pub(super) fn on_native_write(&mut self, batch_bytes: usize, slot: Slot) {
        self.last_native = slot;
        self.unmarked_from.get_or_insert(batch_bytes);
    }

    /// The batch has become the entry of `slot`.
    pub(super) fn end_batch(&mut self, slot: Slot, entry: &Entry) {
        if self.unmarked_from.take().is_some() {
            self.unmarked.push_back((slot, entry.clone()));
        }
    }

    /// `programs-wait-for-chains`: that entry was split into a chain, which ends in `last`.
    pub(super) fn on_chain(&mut self, last: Slot) {
        self.unmarked.clear();
        self.waits_for = Some(last);
    }

    pub(super) fn on_applied(&mut self, applied: Slot) {
        self.overlay.on_applied(applied);
        self.waits_for.take_if(|slot| *slot <= applied);
        let count = self.unmarked.partition_point(|(slot, _)| *slot <= applied);
        self.unmarked.drain(..count);
        let count = self.open.partition_point(|open| open.slot <= applied);
        for open in self.open.drain(..count) {
            self.slots.remove(&open.number);
        }
    }

    /// Runs the program of `command`, which will join `batch`. `before`: see [`Admission::check`].
    pub(super) fn prepare(
        &mut self,
        command: &Command,
        call: Call<'_>,
        batch: &Batch,
        next: &NextEntry<'_>,
        before: WriteCost,
        runner: &mut Runner,
    ) -> Prepared {
        let state = next.state;
        let (stamp, unix_ms) = next.stamps;
        let (Writer::Client { id, valid_until } | Writer::Keyed { id, valid_until }) = command.writer else {
            return Prepared::Refuse(refuse(Code::BadRequest, "a session cannot run a program".into()));
        };
        let number = (id, command.number);

        if self.is_waiting() || batch.bytes() > BATCH_BYTES_MAX {
            return Prepared::Wait;
        }
        // An earlier attempt of this write is in an open entry, so wait for its result. That attempt may still fail,
        // and a `Settle` proposed after it would then keep the write from ever running.
        if let Some(slot) = self.slots.get(&number) {
            return self.wait_for(*slot);
        }
        if state.clients().is_decided(id, valid_until, command.number, stamp.time) {
            return Prepared::Decided;
        }
        if let Err(refusal) = places::check_client_record(state, id) {
            return Prepared::Refuse(refusal);
        }

        // The effects of the first open program are known not to apply (`effects-need-their-base`), so the overlay is
        // wrong. Wait until all open programs are applied (`programs-make-progress`).
        if let (Some(first), Some(last)) = (self.open.front(), self.open.back())
            && first.base < state.timeline().base_min
        {
            return self.wait_for(last.slot);
        }
        // `slow-write-meets-no-open-write`: a full attempt waits until all open writes are applied, so that none of
        // them can undo it after all its work.
        if call.attempt.is_full() {
            let last_write = self.open.back().map_or(self.last_native, |open| open.slot.max(self.last_native));
            if last_write > state.applied() {
                return self.wait_for(last_write);
            }
            if !runner.may_pause() {
                return Prepared::Wait;
            }
        }

        self.mark_native_writes(batch, next.slot);

        // The program asks for space through these callbacks while it runs. The cells keep what was granted and what
        // was refused, which decides below what becomes of the write.
        let admitted = Cell::new(WriteCost::default());
        let shortage = Cell::new(None);
        let admit = |cost, allowance, growth: UnitGrowth<'_>| {
            let checked = next.admission.check_growing(command, cost, allowance, before, growth);
            checked.inspect_err(|refused| shortage.set(Some(refused.clone())))?;
            admitted.set(admitted.get().max(cost));
            Ok(())
        };
        let admit_large_reply =
            || Ok(next.admission.check_large_reply().inspect_err(|refused| shortage.set(Some(refused.clone())))?);
        let entry_bytes = UNIT_BYTES_MAX.min(BODY_BYTES_MAX - COMMAND_HEAD_BYTES - batch.bytes());
        let needs_chain = Cell::new(false);
        let may_chain = || {
            needs_chain.set(true);
            call.attempt.is_full()
        };
        let room =
            EntryRoom { admit: &admit, admit_large_reply: &admit_large_reply, entry_bytes, may_chain: &may_chain };

        let terms = Terms {
            slot: next.slot,
            unix_ms: unix_ms.unwrap_or(0),
            seed: Terms::seed_of(command),
            ..runner.terms(state, stamp.time)
        };
        let call = Call { room: Some(room), ..call };
        let (end, ran) = runner.write(call, state, &mut self.overlay, terms);

        let mut effects = Effects {
            base: state.applied(),
            is_conditional: ran.is_conditional,
            is_divisible: ran.is_divisible && state.has(Capability::ContinuedRevisions),
            may_touch_strings: ran.may_touch_strings,
            encoded: ran.encoded,
            reply: None,
        };
        let mut large_reply = None;
        match end {
            End::Reply(reply) => {
                if room.logs_reply(effects.encoded.len(), reply.len(), &runner.limits) {
                    effects.reply = Some(reply);
                } else {
                    large_reply = Some(reply);
                }
            }
            // The program has no reply, but some of its units have finished. Their effects are in the overlay already,
            // so they must be proposed too.
            _ if !effects.encoded.is_empty() => {}
            End::Later if needs_chain.get() && !call.attempt.is_full() => return Prepared::Slow(Attempt::Chain),
            // Copying a large value can use up the steps before the unit asks for its chain.
            End::Slow(Attempt::Full) if needs_chain.get() || call.program.len() > BODY_BYTES_MAX => {
                return Prepared::Slow(Attempt::Chain);
            }
            End::Later if ran.waits_for > state.applied() => return self.wait_for(ran.waits_for),
            End::Later => match shortage.take() {
                None => return Prepared::Wait,
                Some(Shortage::Eviction(bytes)) => return Prepared::NeedsSpace(bytes),
                Some(shortage) => return Prepared::Refuse(shortage.into()),
            },
            End::Slow(attempt) => return Prepared::Slow(attempt),
            End::Failed(refusal) => return Prepared::Refuse(refusal),
        }

        let slot = next.slot;
        let base = effects.base;
        self.open.push_back(Open { slot, base, number });
        self.slots.insert(number, slot);
        if ran.has_flushed {
            self.waits_for = Some(slot);
        }
        let cost = WriteCost { memory_bytes: ran.memory_bytes, ..admitted.get() };
        Prepared::Propose { op: Op::Effects(effects), cost, large_reply }
    }

    fn wait_for(&mut self, slot: Slot) -> Prepared {
        self.waits_for = Some(slot);
        Prepared::Wait
    }

    fn mark_native_writes(&mut self, batch: &Batch, slot: Slot) {
        for (slot, entry) in self.unmarked.drain(..) {
            let content = body::content::<&[u8]>(&entry).expect("entries-decode: this node has checked its entry");
            for command in content.commands() {
                self.overlay.mark(slot, &command.op);
            }
        }
        if let Some(bytes) = self.unmarked_from.take() {
            for command in batch.commands_since(bytes) {
                self.overlay.mark(slot, &command.op);
            }
        }
    }
}
