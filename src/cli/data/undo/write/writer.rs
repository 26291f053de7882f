//! Sends the open writes of a journal, phase by phase and several requests at a time.
//!
//! A key that has changed since the plan, that the user may not write, or whose lease is full, is a conflict. That stops the
//! undo, unless it has `--partial`. A request that meets one is repeated alone, to find the key.
//!
//! Not here: what is special to transactions (`transactions`), and to collections (`loads`).

use super::journal::{Journal, Open, WriteState};
use super::{Context, Run};
use crate::collection_writes::large::Replacer;
use crate::data::undo::operation::{Phase, TxnSize, Write, is_lock_key};
use crate::data::undo::report::step_line;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::{io, slice};
use synod_client::WriteId;
use synod_client::blocking::{Ended, Error, Pipeline};
use synod_command::console::{ProgressLine, report};
use synod_engine::kv::Tree;

pub(super) const CHANGED: &str = "it has changed meanwhile";
pub(super) const MAY_BE_RESTORED: &str = "an earlier run may have restored it, and clients may have used it up";
const STRANDED: &str = "it may have the elements of a key that was skipped";

/// What this run has done.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) written: u64,
    pub(super) conflicts: u64,
    /// The revisions that it has created.
    pub(super) revisions: Vec<u64>,
    /// The transactions that were in flight together, and may or may not take effect.
    pub(super) unknown: Vec<WriteId>,
}

/// What an earlier run may have done with the writes that are still open.
pub(super) enum EarlierRun {
    /// Only these keys have got a value since [`Journal::revision`].
    Wrote(Tree),
    /// The history no longer shows that.
    Unknown,
}

/// Why the writes have ended early.
pub(super) enum Stop {
    Conflict,
    Interrupted,
    Failed(Error),
    /// This process has failed, for example to write its journal.
    Local(io::Error),
}

pub(super) struct Writer<'a, 'c> {
    pub(super) context: &'a mut Context<'c>,
    pub(super) journal: &'a mut Journal,
    pub(super) run: &'a Run,
    progress: ProgressLine,
    pub(super) tally: Tally,
    /// Whether a collection was skipped, or any key in an earlier run. `RENAME` may have moved its elements into any other.
    has_stranded_elements: bool,
    /// It connects for the first collection that needs a staging key.
    pub(super) replacer: Option<Replacer>,
    /// The first write that no request has yet.
    next: Option<Open>,
    /// A revision before each request that may still run, by the index of its first write.
    sent_after: BTreeMap<usize, u64>,
}

/// The writes of one request: a transaction, or one collection. It is not empty.
pub(super) type Batch = Vec<Open>;

impl Writer<'_, '_> {
    /// Makes the open writes. Returns what it has done, and why it has ended early.
    pub(super) fn write_all(context: &mut Context<'_>, run: &Run, journal: &mut Journal) -> (Tally, Option<Stop>) {
        let mut writer = Writer {
            has_stranded_elements: journal.count(WriteState::Skipped) > 0,
            progress: context.global.progress(),
            context,
            journal,
            run,
            tally: Tally::default(),
            replacer: None,
            next: None,
            sent_after: BTreeMap::new(),
        };
        let stop = writer.write_phases().err();
        writer.progress.end();
        (writer.tally, stop)
    }

    fn write_phases(&mut self) -> Result<(), Stop> {
        let mut pipeline = Pipeline::new(&self.context.client);
        self.next = self.journal.next_open()?;

        while let Some(phase) = self.next.as_ref().map(|open| open.write.phase) {
            for batch in self.write_together(&mut pipeline, phase)? {
                self.check_going()?;
                match batch[0].write.action() {
                    Some(_) => self.write_txn_alone(batch)?,
                    None => self.write_collection_alone(&batch[0])?,
                }
            }
        }
        if self.has_stopped() { Err(Stop::Conflict) } else { Ok(()) }
    }

    /// Writes batches of one phase until some must be written alone, and returns those. No request is open afterwards.
    fn write_together(&mut self, pipeline: &mut Pipeline<Batch>, phase: Phase) -> Result<Vec<Batch>, Stop> {
        let mut alone = Vec::new();
        let mut stop = None;
        loop {
            // Queues go in waves, so that one sync covers the marks of many.
            if stop.is_none() && alone.is_empty() && (pipeline.is_empty() || !phase.has_queues()) {
                stop = self.fill(pipeline, phase, &mut alone).err();
                if phase.has_queues() {
                    self.journal.sync()?;
                }
            }

            let Some(ended) = pipeline.wait(&mut self.context.client).map_err(Error::Io)? else {
                return stop.map_or(Ok(alone), Err);
            };
            self.tally.unknown.extend(ended.write);
            let index = ended.tag[0].index;
            match self.on_ended(ended).inspect(|_| _ = self.sent_after.remove(&index)) {
                Ok(refused) => alone.extend(refused),
                // An unknown outcome matters more than any other reason.
                Err(new) if stop.is_none() || matches!(&new, Stop::Failed(error) if error.is_maybe_done()) => {
                    stop = Some(new)
                }
                Err(_) => {}
            }

            self.progress.show(|| format!("writing: {} of {} keys", self.journal.closed(), self.journal.head.writes));
        }
    }

    /// Submits batches while the pipeline has space. One that cannot go there is added to `alone`, and ends the filling.
    fn fill(&mut self, pipeline: &mut Pipeline<Batch>, phase: Phase, alone: &mut Vec<Batch>) -> Result<(), Stop> {
        while pipeline.has_space() && self.next.as_ref().is_some_and(|open| open.write.phase == phase) {
            self.check_going()?;
            let batch = self.take_batch(phase)?;
            if batch.is_empty() {
                continue;
            }

            self.note_sending(&batch[0])?;
            let request = match batch[0].write.action() {
                Some(_) if batch.iter().any(|open| self.may_be_restored(open)) => None,
                Some(_) => Some(self.txn_request(&batch)),
                None => self.load_request(&batch[0]),
            };
            let Some(request) = request else {
                self.sent_after.remove(&batch[0].index);
                alone.push(batch);
                break;
            };
            self.journal.mark(&batch, |_| WriteState::Sent)?;
            pipeline.submit(&mut self.context.client, request, batch);
        }
        Ok(())
    }

    /// Advances the journal's revision until the queues begin, because a large undo displaces the history of its beginning.
    fn note_sending(&mut self, open: &Open) -> io::Result<()> {
        if self.run.earlier.is_some() || open.write.phase > Phase::AbsentHashes {
            return Ok(());
        }
        let latest = self.tally.revisions.last().copied().unwrap_or(self.journal.revision);
        self.sent_after.insert(open.index, latest);
        self.journal.set_revision(self.sent_after.first_key_value().map_or(latest, |(_, oldest)| *oldest))
    }

    /// Whether a key may have been restored since the plan, although no condition of its write would show that.
    pub(super) fn may_be_restored(&self, open: &Open) -> bool {
        let may_be_written = match &self.run.earlier {
            Some(_) if self.run.is_forced || open.write.content.is_none() => false,
            Some(EarlierRun::Wrote(keys)) => keys.contains(&open.write.key),
            Some(EarlierRun::Unknown) => open.was_sent,
            None => false,
        };

        // A forced undo overwrites what others have written, so only its own write counts. Otherwise, any write would have
        // ended the version that a replacement requires. But a key can be absent again.
        let is_unguarded = if self.journal.head.is_forced {
            open.was_sent
        } else {
            open.write.version == 0
        };
        may_be_written && is_unguarded
    }

    /// Takes the writes of the next request, without those that are no longer wanted.
    fn take_batch(&mut self, phase: Phase) -> io::Result<Batch> {
        let mut batch = Batch::new();
        let mut size = TxnSize::default();
        let now_ms = self.run.clock.unix_ms();
        while let Some(open) =
            self.next.take_if(|open| open.write.phase == phase && (size.add(&open.write) || batch.is_empty()))
        {
            self.next = self.journal.next_open()?;
            if open.write.version == 0 && open.write.has_expired(now_ms) {
                self.leave(&open, "its TTL has ended meanwhile")?;
            } else if open.write.ends_collection && self.has_stranded_elements && !self.overwrites(&open.write) {
                self.conflict(&open, STRANDED)?;
            } else {
                batch.push(open);
            }
        }
        Ok(batch)
    }

    /// Returns the batch if it was refused because of one of its keys.
    fn on_ended(&mut self, ended: Ended<Batch>) -> Result<Option<Batch>, Stop> {
        if ended.tag[0].write.action().is_some() {
            let (batch, result) = ended.into_txn();
            return Ok(self.on_txn(&batch, result)?.map(|_| batch));
        }
        self.on_load(&ended.tag[0], ended.end)?;
        Ok(None)
    }

    fn check_going(&self) -> Result<(), Stop> {
        if self.has_stopped() {
            return Err(Stop::Conflict);
        }
        if self.run.is_interrupted.load(Ordering::SeqCst) {
            return Err(Stop::Interrupted);
        }
        Ok(self.context.memory.check()?)
    }

    /// Whether a conflict forbids any further write.
    pub(super) fn has_stopped(&self) -> bool {
        self.tally.conflicts > 0 && !self.run.is_partial
    }

    /// Whether a write needs no particular version of its key. A lock that someone has taken meanwhile is never overwritten.
    pub(super) fn overwrites(&self, write: &Write) -> bool {
        (self.journal.head.is_forced || self.run.is_forced) && !is_lock_key(&write.key)
    }

    /// Notes that this run's request for a batch has certainly not run.
    pub(super) fn unmark(&mut self, batch: &[Open]) -> io::Result<()> {
        self.journal.mark(batch, |open| if open.was_sent { WriteState::Sent } else { WriteState::Pending })
    }

    /// Ends a write whose key would be gone without the mistake too.
    pub(super) fn leave(&mut self, open: &Open, why: &str) -> io::Result<()> {
        self.print("leave", &open.write.key, why);
        self.journal.mark(slice::from_ref(open), |_| WriteState::Done)
    }

    /// Reports a conflict. With `--partial`, that ends the write.
    pub(super) fn conflict(&mut self, open: &Open, why: &str) -> io::Result<()> {
        self.tally.conflicts += 1;
        if !self.run.is_partial {
            self.print("conflict", &open.write.key, why);
            return Ok(());
        }

        self.has_stranded_elements |= open.write.action().is_none();
        self.print("skip", &open.write.key, why);
        self.journal.mark(slice::from_ref(open), |_| WriteState::Skipped)
    }

    fn print(&mut self, action: &str, key: &[u8], words: &str) {
        self.progress.end();
        report(&step_line(self.context.global, action, key, words));
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Local(error)
    }
}
