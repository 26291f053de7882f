//! Writes at a leader: the queue, and the batches that were proposed.
//!
//! Invariant:
//! * `entries-decode`: A leader proposes only commands that it has decoded. The Redis and debug ports build their
//!   requests without the request decoder, and a chosen entry that cannot be decoded stops every node.
//!
//! An entry is encoded once, and peers, the log and later leaders all use those bytes. If another entry is chosen in
//! its slot, the outcome of its writes is *unknown*, and each client's retry settles it.

use super::attempt::Attempt;
use super::large_replies::LargeReplies;
use super::programs::{NextEntry, Prepared, Programs};
use super::reply::{Requester, reply};
use super::runner::{Call, Runner};
use super::slow_queue::{Job, Kind};
use super::write_queue::{QueuedWrite, WriteQueue};
use crate::kv::{
    Answer, Applied, Author, Command, Done, Held, Op, OpenLength, OpenValues, ReplacedKeys, State, Stored, WriteCost,
};
use crate::machine::admission::availability::not_yet;
use crate::machine::admission::{Admission, Shortage, check_valid_until, delays, memory, places, refused};
use crate::machine::agreement::Agreement;
use crate::machine::eviction::{Backlog, Evictor};
use crate::machine::io::{Directive, Settings};
use crate::machine::log_time::Stamps;
use crate::machine::refusals::refuse;
use crate::memory_shares::Share;
use crate::program::Allowance;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind, Role, Slot};
use synod_proto::versions::Capability;
use synod_proto::wire::body::{self, Batch, command_bytes};
use synod_proto::wire::{Code, DecodeError, Outcome, Served};

/// `quick-work-goes-first`: other writes pass one that takes more than this fraction of a batch, 64 KiB.
const LONG_WRITES_PER_BATCH: usize = 16;

/// A batch may take only a few of the queued writes, so it reserves memory for at most this many.
const WAITERS_RESERVED_MAX: usize = 256;

const LARGE_VALUE_LOST: &str = "the condition failed on a value above 1 MiB, which was not kept: read the key";

/// All writes that clients wait for at this leader.
#[derive(Debug)]
pub(in crate::machine) struct Writes {
    queue: WriteQueue,
    proposed: BTreeMap<Slot, ProposedBatch>,
    pub(super) programs: Programs,
    pub(in crate::machine) evictor: Evictor,
    pub(in crate::machine) large_replies: LargeReplies,
    /// No batch is proposed while the programs of the open ones have copied this many bytes into the overlay.
    copied_bytes_max: usize,
    /// The following limits come from [`Settings`].
    window_slots: u64,
    window_bytes: usize,
    batch_bytes: usize,
    queued_max: Duration,
}

/// A batch that this node proposed, with the requester of each command.
#[derive(Debug)]
pub(in crate::machine) struct ProposedBatch {
    pub(in crate::machine) entry: Entry,
    pub(super) waiters: Vec<Waiter>,
    cost: WriteCost,
    /// The size of the values that its programs have copied.
    copied_bytes: usize,
    values: OpenValues,
    /// Filled when a later write edits a paged string.
    replaced: OnceCell<ReplacedKeys>,
    /// The replies that are too large for the entry, by the index of their command.
    pub(super) large_replies: BTreeMap<usize, Bytes>,
}

/// A batch that is being formed.
struct Forming<'a> {
    next: NextEntry<'a>,
    batch: Batch,
    waiters: Vec<Waiter>,
    /// The size of its commands, as the queue counts it.
    bytes: usize,
    /// The size of the values that its writes rebuild.
    rebuilt_bytes: usize,
    /// The part of them that the overlay holds.
    copied_bytes: usize,
    /// The cost of the open entries without their log bytes, which the replica counts, and that of this one.
    open_cost: WriteCost,
    cost: WriteCost,
    /// The number of writes in the open entries.
    open_writes: usize,
    values: OpenValues,
    /// What the first `scanned_bytes` of the batch may replace. Only an edit of a paged string brings the two up to date.
    replaced: RefCell<ReplacedKeys>,
    scanned_bytes: Cell<usize>,
    large_replies: BTreeMap<usize, Bytes>,
}

/// What has become of a write that was offered to a batch.
enum Offered {
    Added,
    /// It must wait for a later batch.
    Later,
    /// It must wait until evictions have made space for this many bytes.
    NeedsSpace(u64),
    /// It is a program that needs this larger attempt.
    Slow(Attempt),
}

/// An entry that was applied with its commands, and their results.
type Results<'a> = ((&'a Entry, &'a [Command<&'a [u8]>]), Vec<Applied>);

/// The requester of one command of a batch.
#[derive(Debug)]
pub(super) struct Waiter {
    /// `None` once its deadline has passed, and it was told that the outcome is unknown. An eviction has none.
    pub(super) requester: Option<Requester>,
    pub(super) deadline: Time,
}

impl Writes {
    pub(super) fn new(settings: &Settings) -> Writes {
        Writes {
            queue: WriteQueue::default(),
            proposed: BTreeMap::new(),
            programs: Programs::new(settings.seed, settings.overlay_bytes),
            evictor: Evictor::new(settings.seed, settings.batch_bytes),
            large_replies: LargeReplies::default(),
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
        let (stamp, unix_ms) = next.stamps;
        // Replies that are too large to be cached stay in this leader's memory, which limits how many more it admits.
        let open_replies = self.proposed.values().flat_map(|open| open.large_replies.values());
        let held_bytes = open_replies.map(Bytes::len).sum::<usize>() + self.large_replies.bytes();
        let mut forming = Forming {
            next: *next,
            batch: Batch::new(stamp, unix_ms, self.queue.bytes().min(self.batch_bytes)),
            waiters: Vec::with_capacity(self.queue.len().min(WAITERS_RESERVED_MAX)),
            bytes: 0,
            rebuilt_bytes: 0,
            copied_bytes: 0,
            open_cost: self.open_cost(),
            cost: WriteCost::default(),
            open_writes: self.proposed.values().map(ProposedBatch::writes).sum(),
            values: OpenValues::default(),
            replaced: RefCell::default(),
            scanned_bytes: Cell::new(0),
            large_replies: BTreeMap::new(),
        };
        forming.next.admission.free_large_reply_bytes = self.large_replies.held_bytes_max().saturating_sub(held_bytes);

        self.programs.begin_batch(stamp.ballot);
        self.fill(now, &mut forming, runner, agreement, directives);
        if forming.waiters.is_empty() {
            return None;
        }

        let entry = forming.batch.seal();
        self.programs.end_batch(next.slot, &entry);
        Some(ProposedBatch {
            entry,
            waiters: forming.waiters,
            cost: forming.cost,
            copied_bytes: forming.copied_bytes,
            values: forming.values,
            replaced: OnceCell::new(),
            large_replies: forming.large_replies,
        })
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

        Some(ProposedBatch {
            entry,
            // Each command needs a waiter. No client waits for an eviction, so its result goes to the evictor.
            waiters: vec![Waiter { requester: None, deadline: now }],
            cost,
            copied_bytes: 0,
            values: OpenValues::default(),
            replaced: OnceCell::new(),
            large_replies: BTreeMap::new(),
        })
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
        let free_bytes = self.batch_bytes.saturating_sub(forming.bytes);
        self.queue.pop_fitting(free_bytes, forming.waiters.is_empty())
    }

    /// Whether a change of version or members is proposed and not applied.
    pub(in crate::machine) fn awaits(&self, kind: EntryKind) -> bool {
        self.proposed.values().any(|batch| batch.entry.kind == kind)
    }

    /// A change of version or members was proposed in `slot`.
    pub(in crate::machine) fn on_change_proposed(&mut self, slot: Slot, entry: Entry) {
        let waiters = Vec::new();
        let cost = WriteCost::default();
        let large_replies = BTreeMap::new();
        let values = OpenValues::default();
        let replaced = OnceCell::new();
        let batch = ProposedBatch { entry, waiters, cost, copied_bytes: 0, values, replaced, large_replies };
        self.proposed.insert(slot, batch);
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
        ((chosen, commands), applied): Results<'_>,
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

impl Forming<'_> {
    /// Adds a write to the batch. A program is run first, and its effects are added in its place. `behind` is the
    /// number of programs that wait behind it. Every check comes before the push, because a command in the batch must
    /// have a waiter.
    fn add(
        &mut self,
        write: &QueuedWrite,
        behind: usize,
        proposed: &BTreeMap<Slot, ProposedBatch>,
        programs: &mut Programs,
        runner: &mut Runner,
    ) -> Result<Offered, Outcome> {
        let command = &write.command;
        check_valid_until(command, self.next.stamps.0.time)?;

        let author = self.named_author(&write.author);
        // If one write of a batch names its user, every write has an author in the log.
        let author_bytes = author.as_ref().unwrap_or(&Author::NOBODY).encoded_bytes() as u64;
        let before = self.open_cost + self.cost + WriteCost { log_bytes: author_bytes, ..WriteCost::default() };
        self.next.admission.held = author.as_ref().map(|author| self.held_by(author, before));

        // `copying-counts-as-work`: the batch ends when its writes copy too much. What a program copies is known only
        // once it has run, so a program may exceed the limit, and is then the last write of the batch.
        let rebuilt_bytes = self.rebuilt_by(&command.op, proposed);
        if !self.waiters.is_empty() && self.rebuilt_bytes + rebuilt_bytes > self.next.rebuilt_bytes_max {
            return Ok(Offered::Later);
        }

        let offered = if let Op::Program(program) = &command.op {
            let call = self.call_of(program, write, behind, runner);
            let prepared = programs.prepare(command, call, &self.batch, &self.next, before, runner);
            self.push_program(command, prepared, before, proposed)?
        } else {
            self.check_memory(command, rebuilt_bytes)?;
            self.push_native(write, rebuilt_bytes, before, proposed, programs)?
        };
        let Offered::Added = offered else { return Ok(offered) };

        if let Some(author) = author {
            self.batch.set_author(&author);
        }
        self.cost.log_bytes += author_bytes;
        self.waiters.push(Waiter { requester: Some(write.requester), deadline: write.deadline });
        Ok(Offered::Added)
    }

    /// Checks that the members have the memory for a write that is no program.
    #[inline]
    fn check_memory(&self, command: &Command, rebuilt_bytes: usize) -> Result<(), Outcome> {
        let spare = self.next.admission.spare_memory;
        let bytes = command_bytes(command) as u64;
        let Err(refusal) = memory::check_write(spare, bytes, rebuilt_bytes) else { return Ok(()) };

        // A repeat rebuilds nothing, but its own bytes still go through the log.
        let is_repeat = self.next.state.keeps_no_reply_for(command);
        if is_repeat && memory::check_write(spare, bytes, 0).is_ok() {
            return Ok(());
        }
        Err(memory::refusal_unless(is_repeat && command.is_keyed(), refusal))
    }

    /// Admits a write that is no program, and pushes its command. `before` is the cost of all that precedes it.
    #[inline]
    fn push_native(
        &mut self,
        write: &QueuedWrite,
        rebuilt_bytes: usize,
        before: WriteCost,
        proposed: &BTreeMap<Slot, ProposedBatch>,
        programs: &mut Programs,
    ) -> Result<Offered, Outcome> {
        let command = &write.command;
        let cost = match self.admit(command, before, proposed) {
            Err(Shortage::Eviction(bytes)) => return Ok(Offered::NeedsSpace(bytes)),
            cost => cost?,
        };

        let batch_bytes = self.batch.bytes();
        self.batch.try_push(command).map_err(undecodable)?;
        self.values.note(&command.op);
        programs.on_native_write(batch_bytes, self.next.slot);
        self.cost = self.cost + cost;
        self.bytes += write.bytes;
        self.rebuilt_bytes += rebuilt_bytes;
        Ok(Offered::Added)
    }

    /// The terms on which the `program` of `write` runs, with `behind` programs waiting behind it.
    #[inline]
    fn call_of<'a>(&'a self, program: &'a Bytes, write: &QueuedWrite, behind: usize, runner: &Runner) -> Call<'a> {
        // This node's own programs, such as a sweep, clean up after all clients. With the share of a single client
        // they would fall behind, so the programs behind them are not counted.
        let behind = if write.is_own() { 0 } else { behind };
        Call {
            program,
            attempt: write.attempt,
            share: runner.slow.share(behind),
            times: Some(self.next.times),
            room: None, // set when it runs
        }
    }

    /// Pushes the command that takes the place of the program in `command`, if the program has come that far.
    #[inline]
    fn push_program(
        &mut self,
        command: &Command,
        prepared: Prepared,
        before: WriteCost,
        proposed: &BTreeMap<Slot, ProposedBatch>,
    ) -> Result<Offered, Outcome> {
        let (op, cost, large_reply) = match prepared {
            Prepared::Propose { op, cost, large_reply } => (op, cost, large_reply),
            // This number has run already, or never will. Applying a `Settle` in its place shows which.
            Prepared::Decided => {
                let cost = self.admit(&Command { op: Op::Settle, ..*command }, before, proposed)?;
                (Op::Settle, cost, None)
            }
            Prepared::Wait => return Ok(Offered::Later),
            Prepared::NeedsSpace(bytes) => return Ok(Offered::NeedsSpace(bytes)),
            Prepared::Slow(attempt) => return Ok(Offered::Slow(attempt)),
            Prepared::Refuse(refusal) => return Err(refusal),
        };

        let copied_bytes = self.rebuilt_by(&op, proposed);
        self.rebuilt_bytes += copied_bytes;
        self.copied_bytes += copied_bytes;
        self.values.note(&op);
        self.cost = self.cost + cost;

        let command = Command { op, ..*command };
        self.batch.try_push(&command).expect("entries-decode: the request and its effects were checked");
        self.bytes += command_bytes(&command);

        if let Some(reply) = large_reply {
            let free_bytes = &mut self.next.admission.free_large_reply_bytes;
            *free_bytes = free_bytes.saturating_sub(reply.len());
            self.large_replies.insert(self.waiters.len(), reply);
        }
        Ok(Offered::Added)
    }

    /// Returns the cost of `command`, if it fits into the limits on top of `before`.
    #[inline]
    fn admit(
        &self,
        command: &Command,
        before: WriteCost,
        proposed: &BTreeMap<Slot, ProposedBatch>,
    ) -> Result<WriteCost, Shortage> {
        let cost = WriteCost::of(command, self.next.state, |key| self.open_length(key, proposed));
        self.next.admission.check(command, cost, Allowance::Quota, before)?;
        Ok(cost)
    }

    /// About the bytes that `op` copies if it follows the open entries and this batch.
    #[inline]
    fn rebuilt_by(&self, op: &Op, proposed: &BTreeMap<Slot, ProposedBatch>) -> usize {
        let open = |key: &[u8]| self.open_length(key, proposed);
        self.next.state.rebuilt_bytes(op, open, |stored| self.may_replace(stored, proposed))
    }

    /// Whether the open entries or this batch may remove or replace `stored`.
    fn may_replace(&self, stored: &Stored, proposed: &BTreeMap<Slot, ProposedBatch>) -> bool {
        let state = self.next.state;
        let mut replaced = self.replaced.borrow_mut();
        for command in self.batch.commands_since(self.scanned_bytes.get()) {
            replaced.note(&command.op, state);
        }
        self.scanned_bytes.set(self.batch.bytes());

        replaced.includes(stored) || proposed.values().any(|open| open.may_replace(stored, state))
    }

    /// How long the value of `key` can become by the open entries and this batch.
    #[inline]
    fn open_length(&self, key: &[u8], proposed: &BTreeMap<Slot, ProposedBatch>) -> OpenLength {
        OpenLength::of(key, proposed.values().map(|open| &open.values).chain([&self.values]))
    }

    /// The replies and client records that count towards the share of `author`.
    #[inline]
    fn held_by(&self, author: &Author, before: WriteCost) -> Held {
        // `one-user-leaves-room`: until writes are applied, they count towards the share of every user.
        let unapplied = Held { bytes: before.reply_bytes, records: (self.open_writes + self.waiters.len()) as u64 };
        match author {
            Author::Number(number) => self.next.state.held_by(*number) + unapplied,
            Author::Name(_) => unapplied,
        }
    }

    /// The author that the batch will name for the next write, if any. Its share then applies.
    #[inline]
    fn named_author(&self, author: &Author) -> Option<Author> {
        let state = self.next.state;
        if author.is_nobody() || !state.has(Capability::Authors) {
            return None;
        }
        Some(state.users().shortened(author)).filter(|author| !author.is_nobody())
    }
}

fn undecodable(error: DecodeError) -> Outcome {
    refuse(Code::BadRequest, format!("the command cannot be stored in the log: {error}"))
}

impl ProposedBatch {
    /// Whether its writes may remove or replace `stored`.
    fn may_replace(&self, stored: &Stored, state: &State) -> bool {
        if self.entry.kind == EntryKind::Part {
            return true; // only the last part of a chain is kept here, so its writes are unknown
        }
        let replaced = self.replaced.get_or_init(|| {
            let content = body::content(&self.entry).expect("entries-decode: this node has checked its entry");
            ReplacedKeys::of(content.commands(), state)
        });
        replaced.includes(stored)
    }

    /// Number of its writes.
    pub(in crate::machine) fn writes(&self) -> usize {
        self.waiters.len()
    }

    /// Gives all its requesters the same answer.
    pub(in crate::machine) fn answer_all(
        self,
        outcome: &Outcome,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for requester in self.waiters.into_iter().filter_map(|waiter| waiter.requester) {
            reply(requester, outcome.clone(), agreement, directives);
        }
    }

    /// The leader lost its ballot before the batch was seen to take effect. Its clients retry.
    pub(in crate::machine) fn give_up(self, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.answer_all(&Outcome::Unknown { code: Code::LeaderLost }, agreement, directives);
    }

    /// Takes the requesters whose deadline has passed. Their writes stay proposed.
    pub(super) fn take_expired(&mut self, now: Time) -> impl Iterator<Item = Requester> + '_ {
        let due = self.waiters.iter_mut().filter(move |waiter| now >= waiter.deadline);
        due.filter_map(|waiter| waiter.requester.take())
    }
}
