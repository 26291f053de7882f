//! A *turn* is one iteration of the event loop: gather inputs, decide, send, sync, answer, free unused memory.
//!
//! This file connects the pure machine to everything outside it. The node and the simulator run the same code: sockets
//! and clocks are an [`Environment`], files are the storage's `Files`. Invariants:
//! * `halt-needs-cause`: The loop ends by itself only for a failed disk that still has the data ([`Fatal::Storage`]), a
//!   broken invariant ([`Fatal::Halt`]), or a snapshot that only a new process has the memory for
//!   ([`Fatal::NeedsRestart`]).
//! * `deadlines-after-inputs`: A deadline counts only after everything was read that had arrived before it. So a node
//!   that was blocked, by its disk or by the scheduler, first reads the heartbeats that wait in its sockets.
//! * `apply-in-same-turn`: Chosen entries are applied in the same turn, up to the turn's work limit. Clients that wait
//!   for them are answered before the batch is proposed, so their next requests can join it. Clients that send without
//!   waiting may be answered after the batch, before the sync. If no client waits, the node first syncs and votes.
//!
//! Modules:
//! * `sync`: writes and syncs records. `unsynced`: the records that wait for that. `file_work`: all other work on
//!   files.
//! * `arrivals`: the size and the kind of what arrived. `finish`: the clean end. `stranded`: files that fail.
//!
//! Not here: the reaction to an input (the machine), frames and handshakes (the environment).

mod arrivals;
mod file_work;
mod finish;
mod stranded;
mod sync;
mod unsynced;

use super::env::Environment;
use super::fatal::Fatal;
use super::input::TurnInput;
use super::scrub::Scrubber;
use super::snapshots::transfer::Remote;
use super::snapshots::{Snapshots, TurnContext};
use crate::env::StorageStatus;
use crate::event::Event;
use crate::kv::item::Summary;
use crate::limits::{FREE_PAUSE, FREE_TIME, MEMORY_EVERY};
use crate::machine::{DamageFinding, Directive, Input, Machine};
use crate::storage::scrub::Pace;
use crate::storage::{Damage, Files, Storage, StorageError};
use crate::thresholds::Thresholds;
use arrivals::is_pipelined;
use file_work::{Read, Reads};
use std::time::Duration;
use synod_paxos::time::{Time, earliest};
use synod_proto::wire::{Frame, Outcome, Transfer, version_8};
use unsynced::{Unit, UnsyncedRecords};

/// Interval between two reports of [`StorageStatus`]. It is not built in every turn, because it is rarely read.
const STORAGE_REPORT_EVERY: Duration = Duration::from_millis(10);

/// Times that a turn polls again after it has answered clients. Each poll brings their next requests into the batch,
/// and delays the batch for all others.
const MORE_GATHERS_MAX: usize = 3;
/// Poll again within a turn only after at least this many answers or inputs. For a lone client the extra poll is pure
/// delay.
const GATHER_AGAIN_MIN: usize = 8;

/// A machine and its disk, driven by the owner of the environment.
pub struct Turn<F: Files> {
    machine: Machine,
    storage: Storage<F>,
    inputs: Vec<TurnInput>,
    directives: Vec<Directive>,
    /// Messages about snapshots, sent after the directives.
    outgoing: Vec<(Remote, Transfer)>,
    records: UnsyncedRecords,
    /// The unit whose sync runs in the background.
    syncing: Option<Unit>,
    /// Inputs that wait for the end of that sync.
    after_sync: Vec<TurnInput>,
    /// Whether a fast disk syncs in the background, too.
    never_blocks: bool,
    reads: Reads,
    /// Maximum number of bytes that the machine proposes in one turn.
    proposal_bytes: u64,
    /// When the free space is measured next.
    free_space_at: Time,
    /// When the real memory is measured next.
    memory_at: Time,
    /// Whether the last reported free space was less than the machine may propose.
    is_short: bool,
    /// Whether the last turn has left memory to free.
    has_garbage: bool,
    /// The machine has completed a shutdown.
    finished: bool,
    snapshots: Snapshots<F>,
    /// When the last turn ended, approximately.
    ended: Time,
    /// When the environment gets the next [`StorageStatus`].
    report_at: Time,
    /// Replies since the last poll.
    answered: usize,
    /// The number of the machine's steps of work that were reported to the environment.
    reported_steps: u64,
    /// See [`GATHER_AGAIN_MIN`].
    gather_again_min: usize,
    scrub: Scrubber<F>,
    /// Damage that was found at the start or by a read.
    damage: Vec<Damage>,
    /// When missing files are looked for next, also by a stranded node, and how often that was done before.
    presence_at: Time,
    presence_checks: u64,
    stranded_by: Option<Fatal>,
}

/// How a turn ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Another turn may follow.
    Go,
    /// The machine has completed a shutdown.
    Finished,
}

impl<F: Files> Turn<F> {
    /// The loop for a machine that has recovered every record of `storage` and was not started yet. `newest` is the
    /// snapshot from which it recovered. The machine proposes at most `proposal_bytes` in one turn (the window of its
    /// settings). A snapshot is taken when the log has grown by `snapshot_bytes`.
    pub fn new(
        machine: Machine,
        storage: Storage<F>,
        newest: Option<Summary>,
        proposal_bytes: u64,
        snapshot_bytes: u64,
    ) -> Result<Turn<F>, StorageError> {
        Ok(Turn {
            snapshots: Snapshots::new(snapshot_bytes, &storage, newest)?,
            ended: Time::ZERO,
            report_at: Time::ZERO,
            answered: 0,
            reported_steps: machine.steps(),
            gather_again_min: GATHER_AGAIN_MIN,
            machine,
            storage,
            inputs: Vec::new(),
            directives: Vec::new(),
            outgoing: Vec::new(),
            records: UnsyncedRecords::default(),
            syncing: None,
            never_blocks: false,
            after_sync: Vec::new(),
            reads: Reads::default(),
            proposal_bytes,
            free_space_at: Time::ZERO,
            memory_at: Time::ZERO,
            is_short: false,
            has_garbage: false,
            finished: false,
            scrub: Scrubber::new(Pace { bytes_per_second: 0, ..Pace::default() }),
            damage: Vec::new(),
            presence_at: Time::ZERO,
            presence_checks: 0,
            stranded_by: None,
        })
    }

    /// Sets the pace of the scrub, and the damage that the start has found: `damage` is to be repaired, `lost` was the
    /// reason to set the log aside.
    #[must_use]
    pub(crate) fn with_scrub(mut self, pace: Pace, damage: Vec<Damage>, lost: &[DamageFinding]) -> Turn<F> {
        self.scrub = Scrubber::new(pace);
        self.damage = damage;
        self.snapshots.add_damage(lost);
        self
    }

    /// Sets the number of answers, at least one, after which a turn polls again. For environments with few clients.
    pub fn gather_again_after(&mut self, answers: usize) {
        self.gather_again_min = answers.max(1);
    }

    /// Makes every sync run in the background, however fast the disk is. For simulations.
    pub fn never_block(&mut self) {
        self.never_blocks = true;
    }

    /// Replaces the thresholds, before [`Turn::start`].
    pub fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.machine.set_thresholds(thresholds.paxos);
        self.storage.wal_mut().set_ahead_slice_bytes(thresholds.ahead_slice_bytes);
        self.snapshots.set_thresholds(thresholds);
    }

    /// Whether the next sync is part of its turn.
    fn syncs_on_loop(&self) -> bool {
        self.syncing.is_none() && !self.never_blocks && self.machine.is_disk_fast()
    }

    /// The machine as the last turn left it.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Caps the space for cached replies from now on. For simulations.
    pub fn limit_reply_room(&mut self, bytes: u64) {
        self.machine.limit_reply_room(bytes);
    }

    /// See [`Machine::set_executor`].
    pub fn set_executor(&mut self, executor: Box<dyn crate::program::Executor>) {
        self.machine.set_executor(executor);
    }

    /// The state of this node's files as the last turn left it.
    pub fn storage_status(&self) -> StorageStatus {
        StorageStatus {
            snapshots: self.snapshots.view(&self.storage),
            fetch: self.snapshots.fetch_view(),
            scrub: self.scrub.view(),
            damage: self.snapshots.damage().clone(),
        }
    }

    /// Starts the machine; the first turn follows.
    ///
    /// # Errors
    /// [`Fatal`], as in a turn.
    pub fn start(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let now = env.now();
        self.raise_format()?;
        self.ended = now;
        self.scrub.start(now);
        if let Some(end) = self.storage.synced() {
            self.machine.recover_log_marks(self.storage.log_marks().clone(), end.into());
        }
        self.machine.start(now, &mut self.directives);
        self.carry_out(now, env)
    }

    /// Runs one turn.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub fn run(&mut self, env: &mut impl Environment<F::File>) -> Result<Flow, Fatal> {
        let now = self.gather_and_answer(env)?;
        self.decide(now, env)?;
        env.flush(); // messages that do not depend on this node's disk
        if self.machine.clients().await_apply() {
            self.apply(env)?; // while peers sync the batch
        }

        let syncs_on_loop = self.syncs_on_loop();
        if syncs_on_loop {
            self.with_files(env, Self::sync)?;
        } else if self.syncing.is_none() {
            self.with_files(env, |turn, env| turn.work_on_files(now, env))?;
            self.with_files(env, Self::begin_sync)?;
        }
        env.flush(); // promises, votes, replies

        self.apply(env)?; // now that no peer waits for this turn
        self.report_changes(env)?;
        self.serve_from_memory(now, env)?;

        if syncs_on_loop && self.stranded_by.is_none() {
            self.with_files(env, |turn, env| turn.work_on_files(now, env))?;
        } else {
            self.ended = env.now();
        }
        self.end_if_files_are_back(env)?;
        self.free_garbage(env);
        assert!(
            !self.machine.has_to_apply(),
            "apply-in-same-turn: a turn ends with chosen entries that are not applied"
        );
        Ok(if self.finished { Flow::Finished } else { Flow::Go })
    }

    /// Frees unused memory for [`FREE_TIME`]. The limit is a time and not a number of steps, because the cost of a step
    /// depends on the allocator, and varies a hundredfold.
    fn free_garbage(&mut self, env: &mut impl Environment<F::File>) {
        let until = self.ended + FREE_TIME;
        let mut step = || self.machine.free_garbage() | self.snapshots.free_replaced();
        self.has_garbage = step();
        while self.has_garbage && self.ended < until {
            self.has_garbage = step();
            self.ended = env.now();
        }
    }

    /// Gathers inputs and at once answers clients that wait for them (`apply-in-same-turn`). After many answers it
    /// gathers again: the next requests of these clients then join this turn's batch, which costs each node one message
    /// and one sync whatever its size. Clients that send without waiting do not depend on answers, so their batch is
    /// not delayed.
    fn gather_and_answer(&mut self, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
        let mut now = self.gather(env)?;
        let mut expected = 0;
        if env.has_postponed_clients() {
            // The answered clients prepare their next requests while the others are read.
            self.step_inputs(now, env)?;
            expected = self.answer_now(env)?;
            now = self.gather_more(env)?;
        }

        let is_pipelined = is_pipelined(&self.inputs);
        self.step_inputs(now, env)?;
        if is_pipelined {
            return Ok(now);
        }
        expected += self.answer_now(env)?;

        for _ in 0..MORE_GATHERS_MAX {
            if expected < self.gather_again_min {
                break;
            }
            now = self.gather_more(env)?;
            expected = self.inputs.len();
            self.step_inputs(now, env)?;
        }
        Ok(now)
    }

    /// Waits for inputs, at most until the next deadline, and takes all of them.
    fn gather(&mut self, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
        self.answered = 0;
        let wait = self.wait(self.ended);
        if self.ended >= self.report_at {
            self.report_at = self.ended + STORAGE_REPORT_EVERY;
            env.report_storage(self.storage_status());
        }

        let gathered = env.gather(&self.machine, wait, &mut self.inputs);
        gathered.map_err(Fatal::Poll)?;
        let now = self.after_gather(env)?;
        self.measure_memory(now, env);
        Ok(now)
    }

    /// Tells the machine from time to time how much memory the process uses.
    ///
    /// A snapshot that is being loaded does not lower the quota: it replaces the state, and refused writes would not make
    /// it smaller. Neither does the replaced state, which is freed over many turns.
    fn measure_memory(&mut self, now: Time, env: &mut impl Environment<F::File>) {
        if now < self.memory_at {
            return;
        }
        self.memory_at = now + MEMORY_EVERY;

        let Some(memory) = env.memory() else { return };
        if self.snapshots.is_loading() {
            if memory.is_nearly_exhausted() {
                self.snapshots.stop_loading();
            }
        } else if !self.snapshots.has_replaced() {
            self.machine.step(now, Input::Memory(memory), &mut self.directives);
        }
    }

    /// Takes the inputs that have arrived meanwhile.
    fn gather_more(&mut self, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
        let gathered = env.gather_more(&self.machine, &mut self.inputs);
        gathered.map_err(Fatal::Poll)?;
        self.after_gather(env)
    }

    /// Adds the inputs from the disk: the end of a background sync, and the free space. Returns the current time.
    fn after_gather(&mut self, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
        self.with_files(env, |turn, env| {
            if let Some(synced) = turn.end_sync(false, env)? {
                turn.inputs.insert(0, synced.into());
                turn.inputs.append(&mut turn.after_sync);
            }
            Ok(())
        })?;

        let now = env.now();
        if self.syncing.is_none() {
            self.with_files(env, |turn, _| turn.report_free_space(now))?;
        }
        Ok(now)
    }

    /// How long the poll of the next turn may wait (`None`: without a limit). It does not wait while there is work that can
    /// be done now. Work on files cannot be done during a sync, and the end of the sync wakes the poll.
    pub fn wait(&self, now: Time) -> Option<Duration> {
        let has_work = self.machine.has_writes_to_propose() || self.machine.is_pausing();
        let is_stuck = self.records.retry_at().is_some(); // then the work waits for disk space
        if !self.inputs.is_empty() || (has_work && !is_stuck) {
            return Some(Duration::ZERO);
        }

        let files = if self.stranded_by.is_some() {
            Some(self.presence_at)
        } else if self.syncing.is_none() {
            self.file_work_at(now)
        } else {
            None
        };
        let garbage = self.has_garbage.then(|| now + FREE_PAUSE);
        let next = earliest([self.machine.deadline(), files, garbage, self.snapshots.serves_from_memory_at(now)]);
        next.map(|at| at.since(now))
    }

    /// Hands each input to the machine, or to the part of the loop that it concerns.
    fn step_inputs(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        self.drop_entries_without_room(now, env)?;
        let clock = env.boottime();
        let unix_ms = env.unix_ms();
        self.machine.step(now, Input::Clock { clock, unix_ms }, &mut self.directives);

        let mut inputs = std::mem::take(&mut self.inputs);
        for input in inputs.drain(..) {
            match input {
                TurnInput::Machine(input) => self.step_machine(now, input),
                TurnInput::Transfer { from, transfer } => self.on_transfer(now, from, transfer, env)?,
                TurnInput::TakeSnapshot => self.snapshots.request(),
                TurnInput::Scrub => {
                    self.presence_at = now;
                    self.scrub.begin_pass(now);
                }
            }
        }
        self.inputs = inputs; // empty; keeps its allocation
        self.carry_out(now, env)
    }

    /// Steps the machine with an input that was not gathered.
    fn step_now(&mut self, input: Input, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let now = env.now();
        self.machine.step(now, input, &mut self.directives);
        self.carry_out(now, env)
    }

    /// Steps the machine. Transfers learn which peers are connected.
    fn step_machine(&mut self, now: Time, input: Input) {
        match input {
            Input::LinkUp { peer } => {
                self.machine.step(now, input, &mut self.directives);
                let (snapshots, mut context) = self.snapshots_at(now);
                snapshots.on_link_up(peer, &mut context);
            }
            Input::Died { peer } => {
                self.machine.step(now, input, &mut self.directives);
                let (snapshots, mut context) = self.snapshots_at(now);
                snapshots.on_peer_died(peer, &mut context);
            }
            _ => self.machine.step(now, input, &mut self.directives),
        }
    }

    /// Answers clients that wait for the inputs of this turn (`apply-in-same-turn`). Returns the number of answers.
    fn answer_now(&mut self, env: &mut impl Environment<F::File>) -> Result<usize, Fatal> {
        if self.machine.clients().await_apply() && self.machine.has_to_apply() {
            self.apply(env)?; // and flushes
        } else if self.answered > 0 {
            env.flush();
        }
        Ok(std::mem::take(&mut self.answered))
    }

    /// Steps the deadline, if it has still passed after all inputs (`deadlines-after-inputs`), and proposes the turn's
    /// batch.
    fn decide(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.machine.step(now, Input::Deadline, &mut self.directives);
        }
        self.machine.step(now, Input::Gathered, &mut self.directives);
        self.carry_out(now, env)
    }

    /// Applies chosen entries (`apply-in-same-turn`), and sends the answers that result.
    fn apply(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if !self.machine.has_to_apply() {
            return Ok(());
        }

        let now = env.now();
        self.machine.apply(now, &mut self.directives);
        self.carry_out(now, env)?;
        env.flush();
        Ok(())
    }

    /// Reports what was applied to the clients that watch it. This comes after all other output, which it must not
    /// delay.
    fn report_changes(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let now = env.now();
        self.machine.report_changes(now, &mut |connection| env.has_room(connection), &mut self.directives);
        if self.directives.is_empty() {
            return Ok(());
        }

        self.carry_out(now, env)?;
        env.flush();
        Ok(())
    }

    /// The snapshots, and what they use of this turn.
    fn snapshots_at(&mut self, now: Time) -> (&mut Snapshots<F>, TurnContext<'_, F>) {
        let context = TurnContext {
            now,
            storage: &mut self.storage,
            machine: &mut self.machine,
            directives: &mut self.directives,
            outgoing: &mut self.outgoing,
        };
        (&mut self.snapshots, context)
    }

    /// Carries out directives in order. Records wait for the next unit, and reads for the sync of the records before them.
    fn carry_out(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let steps = self.machine.steps();
        env.worked(steps - std::mem::replace(&mut self.reported_steps, steps));
        let learner = self.machine.replica().learner();
        env.progress(now, learner.chosen_upto(), learner.applied());

        if self.directives.is_empty() && self.outgoing.is_empty() {
            return Ok(());
        }

        let mut directives = std::mem::take(&mut self.directives);
        for directive in directives.drain(..) {
            match directive {
                // A stranded node changes no file again (`exit-keeps-data`).
                Directive::Append(_) if self.stranded_by.is_some() => {}
                Directive::Append(record) => {
                    env.requested(&record);
                    self.records.push(record);
                }
                Directive::Send { to, message } => env.send(to, 0, Frame::Paxos(message)),
                Directive::SendRoster { to, founded, roster } => env.send(to, 0, Frame::Roster { founded, roster }),
                Directive::SendProgress { to, progress } => env.send(to, 0, Frame::Progress(progress)),
                Directive::SendFreeMemory { to, bytes, usage } => env.send(to, 0, Frame::FreeMemory { bytes, usage }),
                Directive::SendPing { to, nonce } => env.send(to, 0, Frame::Ping { nonce }),
                Directive::Forward { id, to, relay, request, heartbeat, author, users_slot } => {
                    env.forwarded(id, to, relay);
                    let principal = author.to_principal();
                    env.send(to, relay, Frame::Forward { principal, request, heartbeat, users_slot });
                }
                Directive::ForwardReply { to, relay, mut reply } => {
                    if matches!(reply.outcome, Outcome::NotDone { .. })
                        && self.machine.identity().speaks_version_8_with(to)
                    {
                        version_8::write_outcome(&mut reply.outcome);
                    }
                    self.answered += 1;
                    env.send(to, relay, Frame::ForwardReply(reply));
                }
                Directive::Reply { id, reply } => {
                    self.answered += 1;
                    env.reply(id, reply);
                }
                Directive::WatchReply { id, reply } => env.reply_to_watch(id, reply),
                Directive::ReadChosen { to, first, last, bytes_max } => {
                    self.reads.push(self.records.last(), Read::Chosen { to, first, last, bytes_max });
                }
                Directive::Reread { restart } => self.reads.push(self.records.last(), Read::Reread { restart }),
                Directive::Refuse { peer, code, detail } => env.refuse(peer, code, &detail),
                Directive::ClusterConfig(stored) => env.follow_config(stored),
                Directive::Note(note) => env.event(now, Event::Note(note)),
                Directive::Halt { reason } => return Err(Fatal::Halt(reason)),
                Directive::Finished => self.finished = true,
            }
        }
        self.directives = directives; // empty; keeps its allocation

        for (to, transfer) in self.outgoing.drain(..) {
            match to {
                Remote::Peer(to) => env.send(to, 0, Frame::Transfer(transfer)),
                Remote::Client(connection) => env.hand(connection, transfer),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
