//! Writes at a leader: the queue, and the batches that were proposed.
//!
//! Invariant:
//! * `entries-decode`: A leader proposes only commands that it has decoded. The Redis and debug ports build their
//!   requests without the request decoder, and a chosen entry that cannot be decoded stops every node.
//!
//! An entry is encoded once, and peers, the log and later leaders all use those bytes. If another entry is chosen in
//! its slot, the outcome of its writes is *unknown*, and each client's retry settles it.
//!
//! Not here: the checks of a write that joins a batch (`forming`), and a batch that waits for its slot (`proposed_batch`).

use super::attempt::Attempt;
use super::forming::{Forming, Offered};
use super::large_replies::LargeReplies;
use super::programs::{NextEntry, Programs};
use super::proposed_batch::{ProposedBatch, Waiter};
use super::reply::{Requester, reply};
use super::runner::Runner;
use super::slow_queue::{Job, Kind};
use super::write_queue::{QueuedWrite, WriteQueue};
use crate::kv::{Answer, Applied, Command, Done, Op, State, WriteCost};
use crate::machine::admission::availability::not_yet;
use crate::machine::admission::revokes::WritableKeys;
use crate::machine::admission::{Admission, delays, places, refused};
use crate::machine::agreement::Agreement;
use crate::machine::cluster_config;
use crate::machine::eviction::{Backlog, Evictor};
use crate::machine::io::{Directive, Settings};
use crate::machine::log_time::Stamps;
use crate::machine::refusals::refuse;
use crate::memory_shares::Share;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind, Role, Slot};
use synod_proto::wire::body::Batch;
use synod_proto::wire::{Code, Outcome, Served};

/// `quick-work-goes-first`: other writes pass one that takes more than this fraction of a batch, 64 KiB.
const LONG_WRITES_PER_BATCH: usize = 16;

const LARGE_VALUE_LOST: &str = "the condition failed on a value above 1 MiB, which was not kept: read the key";

/// All writes that clients wait for at this leader.
#[derive(Debug)]
pub(in crate::machine) struct Writes {
    queue: WriteQueue,
    proposed: BTreeMap<Slot, ProposedBatch>,
    pub(super) programs: Programs,
    pub(in crate::machine) evictor: Evictor,
    pub(in crate::machine) large_replies: LargeReplies,
    /// `None`: this node has no users.
    writable_keys: Option<WritableKeys>,
    /// No batch is proposed while the programs of the open ones have copied this many bytes into the overlay.
    copied_bytes_max: usize,
    /// The following limits come from [`Settings`].
    window_slots: u64,
    window_bytes: usize,
    batch_bytes: usize,
    queued_max: Duration,
}

/// An entry that was applied, with its commands and their results.
pub(in crate::machine) struct Results<'a> {
    pub(in crate::machine) chosen: &'a Entry,
    pub(in crate::machine) commands: &'a [Command<&'a [u8]>],
    pub(in crate::machine) applied: Vec<Applied>,
}

impl Writes {
    pub(super) fn new(settings: &Settings) -> Writes {
        Writes {
            queue: WriteQueue::default(),
            proposed: BTreeMap::new(),
            programs: Programs::new(settings.seed, settings.overlay_bytes),
            evictor: Evictor::new(settings.seed, settings.batch_bytes),
            large_replies: LargeReplies::default(),
            writable_keys: None,
            copied_bytes_max: Share::OpenCopies.bytes(None),
            window_slots: settings.window_slots,
            window_bytes: settings.window_bytes,
            batch_bytes: settings.batch_bytes,
            queued_max: settings.time_slack(),
        }
    }

    /// Adjusts the bounds to the memory of the node.
    pub(in crate::machine) fn fit_memory(&mut self, memory_bytes: Option<u64>) {
        self.copied_bytes_max = Share::OpenCopies.bytes(memory_bytes);
        self.large_replies.memory_bytes = memory_bytes;
    }

    pub(in crate::machine) fn set_writable_keys(&mut self, keys: WritableKeys) {
        self.writable_keys = Some(keys);
    }

    pub(super) fn queue(&self) -> &WriteQueue {
        &self.queue
    }

    pub(super) fn proposed_batches(&self) -> usize {
        self.proposed.len()
    }

    /// The proposed entries that are not applied, each with the cost of its writes. A chain appears as its last part.
    pub(in crate::machine) fn open_costs(&self) -> impl Iterator<Item = (Slot, &Entry, WriteCost)> {
        self.proposed.iter().map(|(slot, batch)| (*slot, &batch.entry, batch.cost))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.proposed.is_empty() && self.large_replies.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, write: QueuedWrite, agreement: &Agreement<'_>) -> Result<(), Outcome> {
        let is_long = write.payload_bytes() > self.batch_bytes / LONG_WRITES_PER_BATCH;
        let wait = self.queue.wait(write.service_since, is_long);
        // A sweep is needed most when the queue is long. The node limits their number itself.
        let may_join = || write.is_own() || self.has_window_for(self.queue.bytes() + write.bytes, agreement);
        delays::check_queue_wait(wait, may_join)?;
        self.queue.push(write, is_long);
        Ok(())
    }

    /// Whether another batch can be proposed. Batches that are chosen and wait for an earlier slot to be applied count
    /// as open: while a new leader fetches such slots, the memory of waiting requests stays bounded.
    pub(in crate::machine) fn can_propose(&self, runner: &Runner, agreement: &Agreement<'_>) -> bool {
        let has_next = match self.queue.first_attempt() {
            Some(_) if self.programs.is_waiting() => false,
            Some(attempt) => attempt != Attempt::First || runner.has_time(Kind::Write),
            None => !self.queue.is_empty() || !self.programs.is_waiting() && runner.slow.due(Kind::Write).is_some(),
        };
        matches!(agreement.role, Role::Leader(_))
            && has_next
            && !self.evictor.holds_writes()
            && self.has_window(agreement)
    }

    /// Whether writes are queued, and a batch has space for more.
    pub(in crate::machine) fn has_partial_batch(&self) -> bool {
        !self.queue.is_empty() && self.queue.bytes() < self.batch_bytes
    }

    pub(in crate::machine) fn has_window(&self, agreement: &Agreement<'_>) -> bool {
        let slots = agreement.open_slots.max(self.proposed.len());
        (slots as u64) < self.window_slots
            && agreement.open_bytes < self.window_bytes
            && !agreement.is_backlogged
            && self.proposed.values().map(|open| open.copied_bytes).sum::<usize>() < self.copied_bytes_max
    }

    /// Whether this turn can propose `bytes` of writes at once.
    fn has_window_for(&self, bytes: usize, agreement: &Agreement<'_>) -> bool {
        self.has_window(agreement) && agreement.open_bytes + bytes <= self.window_bytes
    }

    /// Takes the next batch from the queue; `None` if no write was added to it. A write that has expired in the queue
    /// is answered "not done", because it was never proposed.
    pub(in crate::machine) fn next_batch(
        &mut self,
        now: Time,
        next: &NextEntry<'_>,
        runner: &mut Runner,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) -> Option<ProposedBatch> {
        // Replies that are too large to be cached stay in this leader's memory, which limits how many more it admits.
        let open_replies = self.proposed.values().flat_map(|open| open.large_replies.values());
        let held_bytes = open_replies.map(Bytes::len).sum::<usize>() + self.large_replies.bytes();
        let mut next = *next;
        next.admission.free_large_reply_bytes = self.large_replies.held_bytes_max().saturating_sub(held_bytes);

        let open_writes = self.proposed.values().map(ProposedBatch::writes).sum();
        let expected_bytes = self.queue.bytes().min(self.batch_bytes);
        let mut forming = Forming::new(next, self.open_cost(), open_writes, self.queue.len(), expected_bytes);
        self.programs.begin_batch(next.stamps.0.ballot);
        self.fill(now, &mut forming, runner, agreement, directives);
        if forming.is_empty() {
            return None;
        }

        let batch = forming.seal();
        self.programs.end_batch(next.slot, &batch.entry);
        Some(batch)
    }

    /// Splits the stored strings that a program of the last batch needs in pages before it can run.
    pub(in crate::machine) fn split_wanted_strings(&mut self, state: &mut State) {
        self.programs.split_wanted_strings(state);
    }

    /// The batch of the next eviction, if one is needed.
    pub(in crate::machine) fn next_eviction(
        &mut self,
        now: Time,
        slot: Slot,
        (stamp, unix_ms): Stamps,
        admission: &Admission<'_>,
    ) -> Option<ProposedBatch> {
        let backlog = Backlog { open_cost: self.open_cost(), has_delayed_program: self.queue.has_first_waited() };
        let (command, cost) = self.evictor.next(slot, stamp, admission, backlog)?;

        let mut batch = Batch::new(stamp, unix_ms, cost.log_bytes as usize);
        self.programs.begin_batch(stamp.ballot);
        self.programs.on_native_write(batch.bytes(), slot);
        batch.try_push(&command).expect("entries-decode: an eviction names stored keys");
        let entry = batch.seal();
        self.programs.end_batch(slot, &entry);

        // Each command needs a waiter. No client waits for an eviction, so its result goes to the evictor.
        Some(ProposedBatch::new(entry, vec![Waiter { requester: None, deadline: now }], cost))
    }

    /// The cost of the open entries without their log bytes, which the replica counts.
    #[inline]
    fn open_cost(&self) -> WriteCost {
        let cost = self.proposed.values().fold(WriteCost::default(), |sum, open| sum + open.cost);
        WriteCost { log_bytes: 0, ..cost }
    }

    /// Offers writes to the batch until it is full, or one must wait.
    fn fill(
        &mut self,
        now: Time,
        forming: &mut Forming<'_>,
        runner: &mut Runner,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        // Programs for which this turn has no time left. They are set aside so that the native writes behind them can
        // join the batch, and return to the front of the queue at the end.
        let mut passed = Vec::new();
        while let Some(mut write) = self.next_write(forming, runner) {
            let requester = write.requester;
            let in_time =
                delays::check_age(runner.service_time(now), write.deadline, now.since(write.since), self.queued_max);
            let offered = if let Err(refusal) = in_time {
                Err(refusal)
            } else if let Some(writable) = &self.writable_keys
                && let Err(refusal) = forming.check_leases(&write, writable, &self.proposed)
            {
                Err(refusal)
            } else if write.program().is_none() || write.attempt != Attempt::First || runner.has_time(Kind::Write) {
                forming.add(&write, self.queue.programs(), &self.proposed, &mut self.programs, runner)
            } else if !write.has_waited && self.queue.len() > self.queue.programs() {
                // Native writes wait behind this program. They may pass it, unless it has waited for a slot already
                // (`programs-make-progress`).
                passed.push(write);
                continue;
            } else {
                Ok(Offered::Later)
            };

            let refusal = match offered {
                Ok(Offered::Added) => {
                    if self.evictor.is_on()
                        && let Op::Txn(txn) = &write.command.op
                    {
                        self.evictor.on_txn(txn);
                    }
                    None
                }
                Ok(Offered::NeedsSpace(bytes)) => {
                    self.evictor.await_space(bytes);
                    self.queue.push_front(write);
                    break;
                }
                Ok(Offered::Later) => {
                    write.has_waited |= self.programs.is_waiting();
                    self.queue.push_front(write);
                    break;
                }
                Ok(Offered::Slow(attempt)) => runner.postpone(Job::Write(write), attempt).err(),
                Err(refusal) => Some(refusal),
            };
            if let Some(refusal) = refusal {
                reply(requester, refusal, agreement, directives);
            }
        }

        for write in passed.into_iter().rev() {
            self.queue.push_front(write);
        }
    }

    /// The next write that fits into the batch. A program whose turn in the slow queue has come goes first.
    fn next_write(&mut self, forming: &Forming<'_>, runner: &mut Runner) -> Option<QueuedWrite> {
        if !self.programs.is_waiting()
            && self.queue.first_attempt().is_none_or(|attempt| attempt == Attempt::First)
            && let Some(Job::Write(write)) = runner.slow.pop(Kind::Write)
        {
            self.queue.push_front(write);
        }
        let free_bytes = self.batch_bytes.saturating_sub(forming.bytes());
        self.queue.pop_fitting(free_bytes, forming.is_empty())
    }

    /// Whether a change of version or members is proposed and not applied.
    pub(in crate::machine) fn awaits(&self, kind: EntryKind) -> bool {
        self.proposed.values().any(|batch| batch.entry.kind == kind)
    }

    /// Whether a change of version, or of users and settings, is proposed and not applied.
    #[inline]
    pub(in crate::machine) fn awaits_version_or_table(&self) -> bool {
        self.proposed.values().any(|batch| matches!(batch.entry.kind, EntryKind::Version | EntryKind::ClusterConfig))
    }

    /// A change of version, members or the table was proposed in `slot`.
    pub(in crate::machine) fn on_change_proposed(&mut self, slot: Slot, entry: Entry) {
        self.proposed.insert(slot, ProposedBatch::new(entry, Vec::new(), WriteCost::default()));
    }

    /// Adds a requester that waits for the proposed change of this kind.
    pub(super) fn push_for_change(
        &mut self,
        kind: EntryKind,
        requester: Requester,
        deadline: Time,
    ) -> Result<(), Outcome> {
        let batch = self.proposed.values_mut().find(|batch| batch.entry.kind == kind).ok_or_else(|| not_yet(""))?;
        places::check_change_waiter(batch.waiters.len())?;
        batch.waiters.push(Waiter { requester: Some(requester), deadline });
        Ok(())
    }

    /// `batch` was proposed in `slot`.
    pub(in crate::machine) fn on_proposed(&mut self, slot: Slot, batch: ProposedBatch) {
        self.evictor.on_proposed(slot);
        let before = self.proposed.insert(slot, batch);
        assert!(before.is_none(), "done-after-apply: clients of two batches wait for slot {slot}");
    }

    pub(in crate::machine) fn has_proposed(&self, slot: Slot) -> bool {
        self.proposed.contains_key(&slot)
    }

    /// Takes the batch that this node proposed in `slot`, once the slot is applied.
    pub(super) fn take_proposed(&mut self, slot: Slot) -> Option<ProposedBatch> {
        self.programs.on_applied(slot);
        self.proposed.remove(&slot)
    }

    /// `done-after-apply`: answers the requesters of a batch whose slot was applied as `chosen`. Another leader's entry
    /// may have been chosen in that slot: then the outcome of this batch is unknown.
    pub(in crate::machine) fn answer(
        &mut self,
        mut batch: ProposedBatch,
        Results { chosen, commands, applied }: Results<'_>,
        state: &State,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        if batch.entry != *chosen {
            return batch.give_up(agreement, directives);
        }
        if let (EntryKind::Version, Some(Applied::Done(done))) = (chosen.kind, applied.first()) {
            return batch.answer_all(&Outcome::Done(Served::Done(done.clone())), agreement, directives);
        }
        if chosen.kind == EntryKind::ClusterConfig {
            return batch.answer_all(&cluster_config::read(state), agreement, directives);
        }

        assert_eq!(batch.waiters.len(), applied.len(), "done-after-apply: one outcome for each command of a batch");
        for (index, (waiter, applied)) in batch.waiters.into_iter().zip(applied).enumerate() {
            // A command without a requester is an eviction.
            let Some(requester) = waiter.requester else {
                self.evictor.on_result(commands[index].writer, &applied);
                continue;
            };
            let outcome = match applied {
                Applied::Done(done @ Done { answer: Answer::ReplyLost, .. }) => {
                    // The reply was too large for the log, so this leader has kept it in memory. But if a repeat of
                    // the same write has run in an earlier slot, the kept reply is not the true one.
                    let ran_in_this_slot = done.slot == state.applied();
                    match batch.large_replies.remove(&index) {
                        Some(reply) if ran_in_this_slot => {
                            self.large_replies.begin(requester, done, reply, waiter.deadline)
                        }
                        _ => self.large_replies.begin_logged(requester, &commands[index], done, waiter.deadline),
                    }
                }
                Applied::Done(mut done) => {
                    if state.restore_large_values(&commands[index].op, &mut done.answer) {
                        Outcome::Done(Served::Done(done))
                    } else {
                        refuse(Code::TooLarge, LARGE_VALUE_LOST.into())
                    }
                }
                Applied::Refused(refusal) => refused(refusal, &commands[index], state),
            };
            reply(requester, outcome, agreement, directives);
        }
    }

    /// No proposed write times out before `until`.
    pub(super) fn extend_proposed(&mut self, until: Time) {
        for waiter in self.proposed.values_mut().flat_map(|batch| &mut batch.waiters) {
            waiter.deadline = waiter.deadline.max(until);
        }
    }

    /// Gives up the batches that phase 1 did not find. Their slots are free again, and the next batch may take one of
    /// them.
    pub(super) fn give_up_lost(
        &mut self,
        is_kept: impl Fn(Slot, &Entry) -> bool,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        let batches = self.proposed.iter();
        let lost: Vec<Slot> =
            batches.filter(|(slot, batch)| !is_kept(**slot, &batch.entry)).map(|(slot, _)| *slot).collect();
        for batch in lost.iter().filter_map(|slot| self.proposed.remove(slot)) {
            batch.give_up(agreement, directives);
        }
    }

    /// Takes all queued writes, and gives up all that were proposed.
    pub(super) fn end_all(&mut self, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) -> Vec<Requester> {
        for (_, batch) in std::mem::take(&mut self.proposed) {
            batch.give_up(agreement, directives);
        }
        self.queue.take_all()
    }

    /// Takes the requesters of all queued writes.
    pub(super) fn take_queued(&mut self) -> Vec<Requester> {
        self.queue.take_all()
    }

    /// Takes the requesters of queued writes whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Time) -> Vec<Requester> {
        self.queue.take_expired(now)
    }

    /// Takes the requesters of proposed writes whose deadline has passed. The writes stay proposed.
    pub(super) fn take_expired_proposed(&mut self, now: Time) -> Vec<Requester> {
        self.large_replies.drop_expired(now);
        let batches = self.proposed.values_mut();
        batches.flat_map(|batch| batch.take_expired(now)).collect()
    }
}
