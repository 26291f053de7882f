//! All work on files other than appending to the log: reads, the next segment, snapshots, the scrub and repairs.
//!
//! Invariants:
//! * `files-between-syncs`: This work is done in bounded steps between two syncs. So the loop never touches a disk on
//!   which a sync hangs, and the poll can sleep while this work waits.
//! * `log-read-after-sync`: The log is read only after all records that were requested before the read are synced.
//!   Otherwise it could return a vote for an entry that was not chosen, while the chosen entry or INSTALLED waits in
//!   memory.

use super::Turn;
use crate::env::Environment;
use crate::fatal::Fatal;
use crate::input::TurnInput;
use crate::machine::Input;
use crate::snapshots::transfer::Remote;
use crate::storage::scrub::Finding;
use crate::storage::{DamageKind, Files, StorageError};
use std::time::Duration;
use synod_paxos::time::{Time, earliest};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::Transfer;

/// Interval between two searches for missing files.
pub(super) const PRESENCE_EVERY: Duration = Duration::from_secs(1);

/// The most reads of one peer that wait for a sync. They are done in one turn.
const PEER_READS_MAX: usize = 4;

/// A read that the machine has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    /// Entries from `first` to `last` for a peer.
    Chosen { to: NodeId, first: Slot, last: Slot, bytes_max: usize },
    /// The records of the acceptor, after it has failed.
    Reread { restart: bool },
}

/// Reads that wait, each with the number of the last record before it: a few for each peer, and one for the acceptor.
#[derive(Debug, Default)]
pub(super) struct Reads(Vec<(u64, Read)>);

impl Reads {
    /// Queues a read. If a peer repeats its request, the waiting read keeps its place. Otherwise syncs that are slower
    /// than the peer's timeout would postpone it for ever.
    ///
    /// A read above the bound replaces the oldest one of the same reader. So an acceptor that restarts again does not
    /// mistake a later part of the log for the first.
    pub(super) fn push(&mut self, record: u64, read: Read) {
        let key = |read: &Read| match *read {
            Read::Chosen { to, first, .. } => Some((to, first)),
            Read::Reread { .. } => None,
        };
        if key(&read).is_some() && self.0.iter().any(|(_, waiting)| key(waiting) == key(&read)) {
            return;
        }

        let reader = |read: &Read| key(read).map(|(to, _)| to);
        let places = Vec::from_iter((0..self.0.len()).filter(|place| reader(&self.0[*place].1) == reader(&read)));
        let reads_max = if reader(&read).is_some() { PEER_READS_MAX } else { 1 };
        if places.len() == reads_max {
            self.0.remove(places[0]);
        }
        self.0.push((record, read));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<F: Files> Turn<F> {
    /// One bounded step of each kind of work. No sync may be running.
    pub(super) fn work_on_files(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        assert!(
            self.syncing.is_none(),
            "files-between-syncs: records up to {} are being synced",
            self.records.appended
        );

        // From time to time, look for files that have vanished, and begin their repair.
        if now >= self.presence_at {
            self.find_missing(now)?;
        }
        self.pass_on_log_marks();
        self.storage.mark_synced().map_err(Fatal::Storage)?;
        self.read(now)?;

        let is_forbidden = self.snapshots.forbids_segment(false, &self.machine, self.storage.wal());
        // The next segment must not take the space of the next snapshot. But after the disk has refused a segment,
        // `prepare_ahead` must run anyway, because only it ends the pause that follows.
        if !is_forbidden || self.storage.wal().is_refused() {
            self.storage.wal_mut().prepare_ahead().map_err(Fatal::Storage)?;
        }

        let now = self.advance_snapshots(env)?;
        self.raise_format()?;
        self.ended = self.scrub_and_repair(now, env)?;
        Ok(())
    }

    /// Gives the storage the log marks that the machine has taken meanwhile.
    pub(super) fn pass_on_log_marks(&mut self) {
        if let Some(marks) = self.machine.take_new_log_marks() {
            self.storage.set_log_marks(marks);
        }
    }

    /// When [`Turn::work_on_files`] has something to do, if nothing comes before.
    pub(super) fn file_work_at(&self, now: Time) -> Option<Time> {
        let has_work = !self.records.is_empty() || !self.reads.is_empty() || self.snapshots.is_busy();
        let deadlines = [
            self.records.retry_at().or(has_work.then_some(now)),
            self.snapshots.transfer_deadline(),
            self.snapshots.repair_at(now),
            self.scrub.next_at(),
            Some(self.presence_at),
        ];
        earliest(deadlines)
    }

    /// How often this process has looked for missing files.
    pub fn presence_checks(&self) -> u64 {
        self.presence_checks
    }

    /// `missing-file-is-damage`: begins to repair the files that are gone.
    pub(super) fn find_missing(&mut self, now: Time) -> Result<(), Fatal> {
        self.presence_at = now + PRESENCE_EVERY;
        self.presence_checks += 1;
        for finding in self.storage.find_missing(&self.snapshots.kept_slots()).map_err(Fatal::Storage)? {
            let (snapshots, mut context) = self.snapshots_at(now);
            snapshots.on_damage(finding, &mut context)?;
        }
        Ok(())
    }

    /// Whether the files lack data of this node, and cannot be written again at present.
    pub(super) fn has_only_memory(&self, now: Time) -> bool {
        self.stranded_by.is_some() || self.snapshots.is_repair_blocked(now, &self.storage)
    }

    /// Does the next part of a backup from memory.
    pub(super) fn serve_from_memory(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if self.snapshots.serves_from_memory_at(now).is_none() {
            return Ok(());
        }
        let (snapshots, mut context) = self.snapshots_at(now);
        snapshots.serve_from_memory(&mut context)?;
        self.carry_out(now, env)?;
        env.flush();
        Ok(())
    }

    /// A message about a snapshot. One that would touch a file waits for the end of the sync.
    pub(super) fn on_transfer(
        &mut self,
        now: Time,
        from: Remote,
        transfer: Transfer,
        env: &mut impl Environment<F::File>,
    ) -> Result<(), Fatal> {
        if matches!(from, Remote::Client(_)) && transfer.is_request() && self.has_only_memory(now) {
            self.snapshots.ask_memory(from, &transfer);
        } else if self.syncing.is_none() || transfer.is_request() {
            self.with_files(env, |turn, _| {
                let (snapshots, mut context) = turn.snapshots_at(now);
                snapshots.on_transfer(from, transfer, &mut context)
            })?;
        } else if self.after_sync.len() < self.snapshots.thresholds().transfers_waiting {
            self.after_sync.push(TurnInput::Transfer { from, transfer });
        }
        Ok(())
    }

    /// Does the reads whose records are synced; the machine gets the results in the next turn.
    fn read(&mut self, now: Time) -> Result<(), Fatal> {
        let due = self.reads.0.partition_point(|(record, _)| self.machine.consensus().is_synced(*record));
        for _ in 0..due {
            let (record, read) = self.reads.0.remove(0);
            assert!(self.machine.consensus().is_synced(record), "log-read-after-sync: record {record} is not synced");
            match read {
                Read::Chosen { to, first, last, bytes_max } => self.read_chosen(now, to, first, last, bytes_max)?,
                Read::Reread { restart } => {
                    let (records, more) = self.storage.wal_mut().reread(restart).map_err(Fatal::Storage)?;
                    self.inputs.push(Input::Reread { records, more }.into());
                }
            }
        }
        Ok(())
    }

    /// Reads entries for a peer. If the log does not contain them, the peer is offered a snapshot instead.
    fn read_chosen(&mut self, now: Time, to: NodeId, first: Slot, last: Slot, bytes_max: usize) -> Result<(), Fatal> {
        let entries = match self.storage.wal_mut().read_chosen(first, last, bytes_max) {
            Ok(entries) => entries,
            // The peer can get these entries from other nodes, or from the snapshot that the repair will take here.
            Err(StorageError::Damage(damage)) => {
                match damage.kind {
                    DamageKind::Unreadable => self.scrub.examine(now, damage),
                    _ => self.damage.push(damage),
                }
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

    /// Does the next part of the work on snapshots, and returns the time at which that has ended.
    fn advance_snapshots(&mut self, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
        let now = env.now();
        let was_busy = self.snapshots.is_busy();
        let appended = self.records.take_appended_bytes();
        let has_room = self.records.retry_at().is_none();

        let (snapshots, mut context) = self.snapshots_at(now);
        snapshots.step(appended, has_room, &mut context)?;
        if let Some(damage) = self.snapshots.take_unreadable() {
            self.scrub.examine(now, damage);
        }

        let mut ended = now;
        if was_busy || self.snapshots.is_busy() {
            ended = env.now();
            env.sliced(ended.since(now));
        }
        self.carry_out(now, env)?;
        Ok(ended)
    }

    /// Does the next part of the scrub, if it is due, and begins to repair all damage that was found.
    fn scrub_and_repair(&mut self, now: Time, env: &mut impl Environment<F::File>) -> Result<Time, Fatal> {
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
}
