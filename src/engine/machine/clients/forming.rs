//! A batch that a leader is forming: the checks that each write must pass to join it, and what its writes cost so far.
//!
//! Not here: the order in which writes are offered (`writes`), and how a program runs (`programs`).

use super::attempt::Attempt;
use super::programs::{NextEntry, Prepared, Programs};
use super::proposed_batch::{ProposedBatch, Waiter};
use super::runner::{Call, Runner};
use super::write_queue::QueuedWrite;
use crate::kv::{Author, Command, Held, Op, OpenLength, OpenValues, ReplacedKeys, Stored, WriteCost, native_footprint};
use crate::machine::admission::revokes::{Attachments, WritableKeys};
use crate::machine::admission::{Shortage, check_valid_until, memory};
use crate::machine::refusals::refuse;
use crate::program::Allowance;
use bytes::Bytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use synod_paxos::Slot;
use synod_proto::wire::body::{Batch, command_bytes};
use synod_proto::wire::{Code, DecodeError, Outcome};

/// A batch may take only a few of the queued writes, so it reserves memory for at most this many.
const WAITERS_RESERVED_MAX: usize = 256;

/// A batch that is being formed.
pub(super) struct Forming<'a> {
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
    attachments: Attachments,
    /// What the first `scanned_bytes` of the batch may replace. Only an edit of a paged string brings the two up to date.
    replaced: RefCell<ReplacedKeys>,
    scanned_bytes: Cell<usize>,
    large_replies: BTreeMap<usize, Bytes>,
}

/// What has become of a write that was offered to a batch.
pub(super) enum Offered {
    Added,
    /// It must wait for a later batch.
    Later,
    /// It must wait until evictions have made space for this many bytes.
    NeedsSpace(u64),
    /// It is a program that needs this larger attempt.
    Slow(Attempt),
}

impl<'e> Forming<'e> {
    /// An empty batch behind open entries with this cost and number of writes. It reserves memory for the `queued_writes`,
    /// which have `expected_bytes` as far as they fit.
    #[inline]
    pub(super) fn new(
        next: NextEntry<'e>,
        open_cost: WriteCost,
        open_writes: usize,
        queued_writes: usize,
        expected_bytes: usize,
    ) -> Forming<'e> {
        let (stamp, unix_ms) = next.stamps;
        Forming {
            next,
            batch: Batch::new(stamp, unix_ms, expected_bytes),
            waiters: Vec::with_capacity(queued_writes.min(WAITERS_RESERVED_MAX)),
            bytes: 0,
            rebuilt_bytes: 0,
            copied_bytes: 0,
            open_cost,
            cost: WriteCost::default(),
            open_writes,
            values: OpenValues::default(),
            attachments: Attachments::default(),
            replaced: RefCell::default(),
            scanned_bytes: Cell::new(0),
            large_replies: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The size of its commands, as the queue counts it.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Encodes the entry.
    #[inline]
    pub(super) fn seal(self) -> ProposedBatch {
        ProposedBatch {
            entry: self.batch.seal(),
            waiters: self.waiters,
            cost: self.cost,
            copied_bytes: self.copied_bytes,
            values: self.values,
            attachments: self.attachments,
            replaced: OnceCell::new(),
            large_replies: self.large_replies,
        }
    }

    /// `revoke-needs-every-key`: checks the leases that a write revokes, and notes its attachments for later revokes.
    pub(super) fn check_leases(
        &mut self,
        write: &QueuedWrite,
        writable: &WritableKeys,
        proposed: &BTreeMap<Slot, ProposedBatch>,
    ) -> Result<(), Outcome> {
        let Op::Txn(txn) = &write.command.op else { return Ok(()) };
        let open = proposed.values().map(|open| &open.attachments).chain([&self.attachments]);
        writable.check_revokes(txn, &write.author, self.next.state, open)?;
        self.attachments.note(txn);
        Ok(())
    }

    /// Adds a write to the batch. A program is run first, and its effects are added in its place. `behind` is the
    /// number of programs that wait behind it. Every check comes before the push, because a command in the batch must
    /// have a waiter.
    pub(super) fn add(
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
            let drafted_bytes = if rebuilt_bytes > 0 { self.drafted_by(&command.op, proposed) } else { 0 };
            let memory_bytes = self.check_memory(command, drafted_bytes)?;
            self.push_native(write, rebuilt_bytes, memory_bytes, before, proposed, programs)?
        };
        let Offered::Added = offered else { return Ok(offered) };

        if let Some(author) = author {
            self.batch.set_author(&author);
        }
        self.cost.log_bytes += author_bytes;
        self.waiters.push(Waiter { requester: Some(write.requester), deadline: write.deadline });
        Ok(Offered::Added)
    }

    /// Checks that the members have the memory for a write that is no program, and returns how much it takes.
    #[inline]
    fn check_memory(&self, command: &Command, drafted_bytes: usize) -> Result<u64, Outcome> {
        let spare = self.next.admission.spare_memory;
        let bytes = command_bytes(command) as u64;
        let memory_bytes = native_footprint(bytes, drafted_bytes);
        let Err(refusal) = memory::check_write(spare, bytes, drafted_bytes) else { return Ok(memory_bytes) };

        // A repeat rebuilds nothing, but its own bytes still go through the log.
        let is_repeat = self.next.state.keeps_no_reply_for(command);
        if is_repeat && memory::check_write(spare, bytes, 0).is_ok() {
            return Ok(memory_bytes);
        }
        Err(memory::refusal_unless(is_repeat && command.is_keyed(), refusal))
    }

    /// Admits a write that is no program, and pushes its command. `before` is the cost of all that precedes it.
    #[inline]
    fn push_native(
        &mut self,
        write: &QueuedWrite,
        rebuilt_bytes: usize,
        memory_bytes: u64,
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
        self.cost = self.cost + WriteCost { memory_bytes, ..cost };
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

    /// The part of [`Forming::rebuilt_by`] that takes memory.
    fn drafted_by(&self, op: &Op, proposed: &BTreeMap<Slot, ProposedBatch>) -> usize {
        let open = |key: &[u8]| self.open_length(key, proposed);
        self.next.state.drafted_bytes(op, open, |stored| self.may_replace(stored, proposed))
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
        if author.is_nobody() {
            return None;
        }
        Some(state.users().shortened(author)).filter(|author| !author.is_nobody())
    }
}

fn undecodable(error: DecodeError) -> Outcome {
    refuse(Code::BadRequest, format!("the command cannot be stored in the log: {error}"))
}
