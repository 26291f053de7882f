//! One turn of the event loop: gather inputs, decide, send, sync, answer.
//!
//! This file connects the pure machine to everything outside it. The node and the simulator run the same code: sockets
//! and clocks are an [`Environment`], files are the storage's `Files`. Invariants:
//! * `sync-before-promise`: The records of a turn are on disk before the machine learns so, and before any message that
//!   depends on them is sent: [`Input::Synced`] follows the sync, and only its effects claim durability.
//! * `synced-records-wait-a-turn`: Records that result from `Synced` belong to the next turn, whose poll does not wait.
//! * `failed-sync-is-final`: A failed write or sync ends the loop: nothing is stepped, written or sent after it. If the
//!   disk is full, however, the records wait, and with them everything that depends on them. They are written again
//!   later; meanwhile, new entries are refused.
//! * `halt-needs-cause`: The loop ends by itself only for a failed disk ([`Fatal::Storage`]) or a broken invariant
//!   ([`Fatal::Halt`]).
//! * `acceptor-fails-between-turns`: The acceptor fails and restarts only between turns, with nothing unsynced.
//! * `deadlines-after-inputs`: A deadline counts only after everything was read that had arrived before it. So a node
//!   that was blocked, by its disk or by the scheduler, first reads the heartbeats that wait in its sockets.
//! * `apply-in-same-turn`: Chosen entries are applied in the same turn. Clients that wait for them are answered before
//!   the batch is proposed, so their next requests can join it. Clients that send without waiting may be answered
//!   after the batch, before the sync. If no client waits, the node first syncs and votes.
//!
//! * `arrivals`: the size and the kind of what arrived. `unsynced`: records that are not on disk yet. `finish`: the
//!   clean end.
//!
//! Not here: the reaction to an input (the machine), frames and handshakes (the environment).

mod arrivals;
mod finish;
mod unsynced;

use super::env::Environment;
use super::fatal::Fatal;
use super::input::TurnInput;
use super::limits::FREE_SPACE_EVERY;
use super::scrub::Scrubber;
use super::snapshots::transfer::Remote;
use super::snapshots::{Snapshots, TurnContext};
use crate::env::StorageStatus;
use crate::event::Event;
use crate::kv::item::Summary;
use crate::machine::{DamageFinding, Effect, Input, Machine};
use crate::storage::scrub::{Finding, Pace};
use crate::storage::{Damage, Files, Storage, StorageError};
use arrivals::{entry_bytes, is_pipelined};
use std::collections::VecDeque;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Frame, Transfer};
use unsynced::UnsyncedRecords;

/// Interval between two reports of the state of the files, which nobody may look at.
const STORAGE_REPORT_EVERY: Duration = Duration::from_millis(10);

/// Syncs that are made in a row so that a failure or restart of the acceptor finds nothing unsynced. Each answer to a
/// sync may produce new records. Only under load this takes more rounds; then the failure waits for the next turn.
const ACCEPTOR_SYNCS_MAX: usize = 4;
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
    effects: Vec<Effect>,
    /// Messages about snapshots, sent after the effects.
    outgoing: Vec<(Remote, Transfer)>,
    records: UnsyncedRecords,
    /// Reads that the machine has requested: done at the end of the turn, answered in the next.
    reads: Vec<Read>,
    /// Failures and restarts of the acceptor that wait for the end of a turn (`acceptor-fails-between-turns`).
    acceptor_faults: VecDeque<Input>,
    /// Most bytes that the machine proposes in one turn.
    proposal_bytes: u64,
    /// When the free space is measured next.
    free_space_at: Time,
    /// Whether the last reported free space was less than the machine may propose.
    is_short: bool,
    /// The machine has completed a shutdown.
    finished: bool,
    snapshots: Snapshots<F>,
    /// When the last turn ended, approximately.
    ended: Time,
    /// When the environment gets the next [`StorageStatus`].
    report_at: Time,
    /// Replies since the last poll.
    answered: usize,
    /// See [`GATHER_AGAIN_MIN`].
    gather_again_min: usize,
    scrub: Scrubber<F>,
    /// Damage that was found at the start or by a read.
    damage: Vec<Damage>,
}

/// A read that the machine has requested.
enum Read {
    /// Entries from `first` to `last` for a peer.
    Chosen {
        to: NodeId,
        first: Slot,
        last: Slot,
        bytes_max: usize,
    },
    /// The records of the acceptor, after it has failed.
    Reread { restart: bool },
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
    ///
    /// # Errors
    /// [`StorageError::Failed`].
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
            gather_again_min: GATHER_AGAIN_MIN,
            machine,
            storage,
            inputs: Vec::new(),
            effects: Vec::new(),
            outgoing: Vec::new(),
            records: UnsyncedRecords::default(),
            reads: Vec::new(),
            acceptor_faults: VecDeque::new(),
            proposal_bytes,
            free_space_at: Time::ZERO,
            is_short: false,
            finished: false,
            scrub: Scrubber::new(Pace {
                bytes_per_second: 0,
                ..Pace::default()
            }),
            damage: Vec::new(),
        })
    }

    /// Sets the pace of the scrub, and the damage that the start has found: `damage` is to be repaired, `lost` was the
    /// reason to set the log aside.
    #[must_use]
    pub(crate) fn with_scrub(mut self, pace: Pace, damage: Vec<Damage>, lost: &[DamageFinding]) -> Turn<F> {
        (self.scrub, self.damage) = (Scrubber::new(pace), damage);
        self.snapshots.add_damage(lost);
        self
    }

    /// Has a turn poll again after this many answers, at least one: for environments with few clients.
    pub fn gather_again_after(&mut self, answers: usize) {
        self.gather_again_min = answers.max(1);
    }

    /// The machine as the last turn left it.
    pub fn machine(&self) -> &Machine {
        &self.machine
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
    pub fn start(&mut self, env: &mut impl Environment) -> Result<(), Fatal> {
        let now = env.now();
        self.raise_format()?;
        self.ended = now;
        self.scrub.start(now);
        self.machine.start(now, &mut self.effects);
        self.carry_out(now, env)
    }

    /// One turn.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub fn run(&mut self, env: &mut impl Environment) -> Result<Flow, Fatal> {
        let now = self.gather_and_answer(env)?;
        self.decide(now, env)?;
        env.flush(); // messages that do not depend on this node's disk
        if self.machine.is_waited_for() {
            self.apply(env)?; // while peers sync the batch
        }
        self.sync(env)?;
        env.flush(); // promises, votes, replies
        self.apply(env)?; // now that no peer waits for this node's sync
        self.step_acceptor_faults(env)?;
        self.report_changes(env)?;
        self.read(now)?;
        self.storage.wal_mut().prepare_ahead().map_err(Fatal::Storage)?;
        let now = self.advance_snapshots(env)?;
        self.raise_format()?;
        self.ended = self.scrub_and_repair(now, env)?;
        assert!(
            !self.machine.has_to_apply(),
            "apply-in-same-turn: a turn ends with chosen entries that are not applied"
        );
        Ok(if self.finished { Flow::Finished } else { Flow::Go })
    }

    /// `format-follows-version`: the state may have got another version by an entry, by a snapshot, or at the start.
    fn raise_format(&mut self) -> Result<(), Fatal> {
        let version = self.machine.state().version();
        self.storage.raise_format(version).map_err(Fatal::Storage)
    }

    /// Gathers inputs and at once answers clients that wait for them (`apply-in-same-turn`). After many answers it
    /// gathers again: the next requests of these clients then join this turn's batch, which costs each node one message
    /// and one sync whatever its size. Clients that send without waiting do not depend on answers, so their batch is
    /// not delayed.
    fn gather_and_answer(&mut self, env: &mut impl Environment) -> Result<Time, Fatal> {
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
    fn gather(&mut self, env: &mut impl Environment) -> Result<Time, Fatal> {
        self.answered = 0;
        let wait = self.wait(self.ended);
        if self.ended >= self.report_at {
            self.report_at = self.ended + STORAGE_REPORT_EVERY;
            env.report_storage(self.storage_status());
        }
        let gathered = env.gather(&self.machine, wait, &mut self.inputs);
        gathered.map_err(Fatal::Poll)?;
        self.after_gather(env)
    }

    /// Takes the inputs that have arrived meanwhile.
    fn gather_more(&mut self, env: &mut impl Environment) -> Result<Time, Fatal> {
        let gathered = env.gather_more(&self.machine, &mut self.inputs);
        gathered.map_err(Fatal::Poll)?;
        self.after_gather(env)
    }

    fn after_gather(&mut self, env: &mut impl Environment) -> Result<Time, Fatal> {
        let now = env.now();
        self.report_free_space(now)?;
        Ok(now)
    }

    /// Reports the free space to the machine from time to time, and in every turn while it is short: a leader must stop
    /// proposing before the log has no room for its proposals. As long as the log's own segments have room for
    /// everything that this turn may propose, the disk need not be asked.
    fn report_free_space(&mut self, now: Time) -> Result<(), Fatal> {
        let needed = self
            .machine
            .proposable_bytes(self.inputs.iter().filter_map(TurnInput::as_machine)) as u64
            + self.records.bytes();
        let is_well = !self.is_short && !self.storage.wal().is_refused();
        if now < self.free_space_at && is_well && 2 * needed <= self.storage.wal().sure_bytes() {
            return Ok(());
        }
        let bytes = self.storage.wal().free_bytes().map_err(Fatal::Storage)?;
        let bytes = bytes.saturating_sub(self.records.bytes());
        self.snapshots.set_room(bytes >= 2 * self.machine.disk_reserve());
        let is_short = bytes < 2 * self.proposal_bytes || self.storage.wal().is_refused();
        let was_short = std::mem::replace(&mut self.is_short, is_short);
        if now >= self.free_space_at || was_short || self.is_short {
            self.free_space_at = now + FREE_SPACE_EVERY;
            self.inputs.insert(0, Input::FreeSpace { bytes }.into());
        }
        Ok(())
    }

    /// How long the poll of the next turn may wait (`None`: without a limit). It does not wait while there is work:
    /// records (`synced-records-wait-a-turn`), answers to reads, faults of the acceptor, writes that can be proposed
    /// now, or snapshots.
    pub fn wait(&self, now: Time) -> Option<Duration> {
        let has_work =
            !self.records.is_empty() || !self.acceptor_faults.is_empty() || self.machine.has_writes_to_propose();
        let has_work = has_work || self.machine.is_pausing();
        let is_stuck = self.records.retry_at().is_some(); // then the work waits for room on the disk
        if !self.inputs.is_empty() || !is_stuck && (has_work || self.snapshots.is_busy()) {
            return Some(Duration::ZERO);
        }
        let deadlines = [
            self.machine.deadline(),
            self.snapshots.fetch_deadline(),
            self.snapshots.repair_at(now),
            self.scrub.next_at(),
            self.records.retry_at(),
        ];
        let next = deadlines.into_iter().flatten().min();
        next.map(|at| at.since(now))
    }

    /// Hands each input to the machine, or to the part of the loop that it concerns.
    fn step_inputs(&mut self, now: Time, env: &mut impl Environment) -> Result<(), Fatal> {
        self.drop_entries_without_room()?;
        let (clock, unix_ms) = (env.boottime(), env.unix_ms());
        self.machine
            .step(now, Input::Clock { clock, unix_ms }, &mut self.effects);
        let mut inputs = std::mem::take(&mut self.inputs);
        for input in inputs.drain(..) {
            match input {
                TurnInput::Machine(input) => self.step_machine(now, input),
                TurnInput::Transfer { from, transfer } => {
                    let (snapshots, mut context) = self.snapshots_at(now);
                    snapshots.on_transfer(from, transfer, &mut context)?;
                }
                TurnInput::TakeSnapshot => self.snapshots.request(),
                TurnInput::Scrub => self.scrub.begin_pass(now),
            }
        }
        self.inputs = inputs; // empty; keeps its allocation
        self.carry_out(now, env)
    }

    /// Steps the machine, unless the input has to wait for the end of the turn. Transfers learn which peers are
    /// connected.
    fn step_machine(&mut self, now: Time, input: Input) {
        match input {
            Input::AcceptorDown | Input::AcceptorUp => self.acceptor_faults.push_back(input),
            Input::LinkUp { peer } => {
                self.machine.step(now, input, &mut self.effects);
                let (snapshots, mut context) = self.snapshots_at(now);
                snapshots.on_link_up(peer, &mut context);
            }
            Input::Died { peer } => {
                self.machine.step(now, input, &mut self.effects);
                let (snapshots, mut context) = self.snapshots_at(now);
                snapshots.on_peer_died(peer, &mut context);
            }
            _ => self.machine.step(now, input, &mut self.effects),
        }
    }

    /// Answers clients that wait for the inputs of this turn (`apply-in-same-turn`). Returns the number of answers.
    fn answer_now(&mut self, env: &mut impl Environment) -> Result<usize, Fatal> {
        if self.machine.is_waited_for() && self.machine.has_to_apply() {
            self.apply(env)?; // and flushes
        } else if self.answered > 0 {
            env.flush();
        }
        Ok(std::mem::take(&mut self.answered))
    }

    /// Steps the deadline, if it has still passed after all inputs (`deadlines-after-inputs`), and proposes the turn's
    /// batch.
    fn decide(&mut self, now: Time, env: &mut impl Environment) -> Result<(), Fatal> {
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.machine.step(now, Input::Deadline, &mut self.effects);
        }
        self.machine.step(now, Input::Gathered, &mut self.effects);
        self.carry_out(now, env)
    }

    /// If the log has no room for this turn's entries, messages with entries are dropped, as if the network had lost
    /// them. The room that is left is for promises and used ballots.
    fn drop_entries_without_room(&mut self) -> Result<(), Fatal> {
        let waiting = self.records.bytes();
        let needed = self.inputs.iter().map(entry_bytes).sum::<usize>() + waiting as usize;
        let is_stuck = self.records.retry_at().is_some();
        if is_stuck || !self.storage.wal_mut().room_for(needed).map_err(Fatal::Storage)? {
            self.inputs.retain(|input| entry_bytes(input) == 0);
            // More may have arrived at once than a segment holds, although the disk has room. The next turn measures
            // it.
            self.is_short = true;
            // Entries that the machine writes by itself, as a leader or after promises, must fit as well.
            let sure = if is_stuck { 0 } else { self.storage.wal().sure_bytes() };
            let bytes = sure.saturating_sub(waiting);
            let is_reported = matches!(self.inputs.first(), Some(TurnInput::Machine(Input::FreeSpace { .. })));
            self.inputs
                .insert(is_reported.into(), Input::FreeSpace { bytes }.into());
        }
        Ok(())
    }

    /// Appends and syncs all records of the turn at once (`sync-before-promise`), then reports it to the machine.
    /// Records that result from this wait for the next turn (`synced-records-wait-a-turn`).
    fn sync(&mut self, env: &mut impl Environment) -> Result<(), Fatal> {
        if self.records.is_empty() {
            return Ok(());
        }
        let began = env.now();
        if self.records.retry_at().is_some_and(|at| began < at) {
            return Ok(());
        }
        env.before_sync(self.records.announce());
        let before = self.records.appended;
        if !self.records.write(began, self.storage.wal_mut())? {
            return Ok(());
        }
        let (now, up_to) = (env.now(), self.records.appended);
        let synced = Event::Synced {
            records: (up_to - before) as usize,
            up_to,
            took: now.since(began),
        };
        env.event(now, synced);
        self.machine.note_sync_time(now.since(began));
        self.machine.step(now, Input::Synced { up_to }, &mut self.effects);
        self.carry_out(now, env)
    }

    /// Applies chosen entries (`apply-in-same-turn`), and sends the answers that result.
    fn apply(&mut self, env: &mut impl Environment) -> Result<(), Fatal> {
        if !self.machine.has_to_apply() {
            return Ok(());
        }
        let now = env.now();
        self.machine.apply(now, &mut self.effects);
        self.carry_out(now, env)?;
        env.flush();
        Ok(())
    }

    /// Reports what was applied to the clients that watch it. After all other output, which it must not delay.
    fn report_changes(&mut self, env: &mut impl Environment) -> Result<(), Fatal> {
        let now = env.now();
        self.machine
            .report_changes(now, &mut |connection| env.has_room(connection), &mut self.effects);
        if self.effects.is_empty() {
            return Ok(());
        }
        self.carry_out(now, env)?;
        env.flush();
        Ok(())
    }

    /// Lets the acceptor fail or restart, once nothing is unsynced (`acceptor-fails-between-turns`).
    fn step_acceptor_faults(&mut self, env: &mut impl Environment) -> Result<(), Fatal> {
        for _ in 0..ACCEPTOR_SYNCS_MAX {
            if self.acceptor_faults.is_empty() {
                return Ok(());
            }
            if self.records.is_empty() {
                let now = env.now();
                for input in std::mem::take(&mut self.acceptor_faults) {
                    self.machine.step(now, input, &mut self.effects);
                }
                self.carry_out(now, env)?;
            } else {
                self.sync(env)?;
            }
            env.flush();
            self.apply(env)?;
        }
        Ok(())
    }

    /// Does the reads that the machine has requested; it gets the results in the next turn.
    fn read(&mut self, now: Time) -> Result<(), Fatal> {
        for read in std::mem::take(&mut self.reads) {
            match read {
                Read::Chosen {
                    to,
                    first,
                    last,
                    bytes_max,
                } => self.read_chosen(now, to, (first, last), bytes_max)?,
                Read::Reread { restart } => {
                    let (records, more) = self.storage.wal_mut().reread(restart).map_err(Fatal::Storage)?;
                    self.inputs.push(Input::Reread { records, more }.into());
                }
            }
        }
        Ok(())
    }

    /// Reads entries for a peer. If the log does not contain them, the peer is offered a snapshot instead.
    fn read_chosen(
        &mut self,
        now: Time,
        to: NodeId,
        (first, last): (Slot, Slot),
        bytes_max: usize,
    ) -> Result<(), Fatal> {
        let entries = match self.storage.wal_mut().read_chosen(first, last, bytes_max) {
            Ok(entries) => entries,
            // Other nodes have them too, and soon a snapshot here contains them.
            Err(StorageError::Damage(damage)) => {
                self.damage.push(damage);
                Vec::new()
            }
            Err(error) => return Err(Fatal::Storage(error)),
        };
        let (snapshots, mut context) = self.snapshots_at(now);
        if !entries.is_empty() || !snapshots.offer(to, first, &mut context) {
            self.inputs.push(Input::ChosenRead { to, first, entries }.into());
        }
        Ok(())
    }

    /// Does the next part of the work on snapshots. Records that result from it belong to the next turn.
    fn advance_snapshots(&mut self, env: &mut impl Environment) -> Result<Time, Fatal> {
        let now = env.now();
        let was_busy = self.snapshots.is_busy();
        let (appended, is_synced) = (self.records.take_appended_bytes(), self.records.retry_at().is_none());
        let (snapshots, mut context) = self.snapshots_at(now);
        snapshots.step(appended, is_synced, &mut context)?;
        let mut ended = now;
        if was_busy || self.snapshots.is_busy() {
            ended = env.now();
            env.sliced(ended.since(now));
        }
        self.carry_out(now, env)?;
        Ok(ended)
    }

    /// The snapshots, and what they use of this turn.
    fn snapshots_at(&mut self, now: Time) -> (&mut Snapshots<F>, TurnContext<'_, F>) {
        let context = TurnContext {
            now,
            storage: &mut self.storage,
            machine: &mut self.machine,
            effects: &mut self.effects,
            outgoing: &mut self.outgoing,
        };
        (&mut self.snapshots, context)
    }

    /// Does the next part of the scrub, if it is due, and begins to repair all damage that was found.
    fn scrub_and_repair(&mut self, now: Time, env: &mut impl Environment) -> Result<Time, Fatal> {
        if !self.scrub.is_due(now) && self.damage.is_empty() {
            return Ok(now);
        }
        let kept = self.snapshots.kept_slots();
        let found = self.scrub.step(now, &self.storage, &kept)?;
        let others = std::mem::take(&mut self.damage).into_iter().filter_map(Finding::of);
        for finding in found.into_iter().chain(others) {
            let (snapshots, mut context) = self.snapshots_at(now);
            snapshots.on_damage(finding, &mut context)?;
        }
        self.carry_out(now, env)?;
        Ok(env.now())
    }

    /// Carries out effects in order. Records wait for the append, and reads for the end of the turn.
    fn carry_out(&mut self, now: Time, env: &mut impl Environment) -> Result<(), Fatal> {
        let learner = self.machine.replica().learner();
        env.progress(now, learner.chosen_upto(), learner.applied());
        if self.effects.is_empty() && self.outgoing.is_empty() {
            return Ok(());
        }
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Append(record) => self.records.push(record),
                Effect::Send { to, message } => env.send(to, 0, Frame::Paxos(message)),
                Effect::SendRoster { to, founded, roster } => env.send(to, 0, Frame::Roster { founded, roster }),
                Effect::SendProgress { to, progress } => env.send(to, 0, Frame::Progress(progress)),
                Effect::Forward {
                    id,
                    to,
                    relay,
                    request,
                    heartbeat,
                } => {
                    env.forwarded(id, to, relay);
                    let principal = Vec::new();
                    env.send(
                        to,
                        relay,
                        Frame::Forward {
                            principal,
                            request,
                            heartbeat,
                        },
                    );
                }
                Effect::ForwardReply { to, relay, reply } => {
                    self.answered += 1;
                    env.send(to, relay, Frame::ForwardReply(reply));
                }
                Effect::Reply { id, reply } => {
                    self.answered += 1;
                    env.reply(id, reply);
                }
                Effect::WatchReply { id, reply, expired } => env.reply_to_watch(id, reply, &expired),
                Effect::ReadChosen {
                    to,
                    first,
                    last,
                    bytes_max,
                } => self.reads.push(Read::Chosen {
                    to,
                    first,
                    last,
                    bytes_max,
                }),
                Effect::Reread { restart } => {
                    // A restart replaces a read that is under way: the acceptor must not take a later part for the
                    // first.
                    self.reads
                        .retain(|read| !restart || !matches!(read, Read::Reread { .. }));
                    self.reads.push(Read::Reread { restart });
                }
                Effect::Refuse { peer, code, detail } => env.refuse(peer, code, &detail),
                Effect::Note(note) => env.event(now, Event::Note(note)),
                Effect::Halt { reason } => return Err(Fatal::Halt(reason)),
                Effect::Finished => self.finished = true,
            }
        }
        self.effects = effects; // empty; keeps its allocation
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
