//! Snapshots of the state. Each is written in bounded steps over many turns. Two are kept, and the log is truncated up
//! to the older one.
//!
//! `Snapshots::step` runs between two syncs of the log. It does one thing that takes bounded time: writes some blocks,
//! syncs, renames, cuts a retired file, or removes a segment. While there is work, the loop does not wait
//! (`Snapshots::is_busy`). Invariants:
//! * `named-snapshot-is-whole`: A snapshot gets its name only when all of it is synced, and the log records that a
//!   restart must not use an older state (`snapshot-covers-prefix` of `machine::snapshot`). That record must be synced,
//!   too.
//! * `log-reaches-older-snapshot`: The log reaches back to the older of two snapshots. So a start can use the older one
//!   if the newer is damaged. Only a lack of space ends that (`disk_space`).
//! * `full-disk-never-ends-node`: A full disk does not end the node here. First the spare files are removed, then the
//!   older snapshot; then the new one is postponed.
//! * `snapshot-in-transfer-stays`: A snapshot that is being sent to a peer, and the log after it, are kept as long as
//!   the disk's bound allows. Otherwise a node that loads more slowly than the log grows would never catch up. Copying
//!   counts as log here, because a start replays it (`copying-counts-as-work`).
//! * `spare-file-has-no-name`: Only unusable files are written over: a retired snapshot loses its name for good before
//!   it becomes spare.
//!
//! Disk usage (`directory-is-bounded`): two snapshots, and a third that is being written or spare. Between two of them
//! the log grows by an *interval*: the larger of `--snapshot-bytes` and a quarter of a snapshot. While one is written, it
//! grows by no more than that again before the older snapshot is removed. For a peer (`snapshot-in-transfer-stays`) it grows
//! by no more than a snapshot and three times `--snapshot-bytes` in all. With data D and snapshot bytes S, this is below
//! `4·D + 6·S`. No snapshot lies inside a chain, so each of the three intervals may be longer by one chain.
//!
//! On a larger disk, an interval is a sixteenth of the disk, up to a whole snapshot. The bound then rises by three times
//! that increase, to less than `6.25·D + 6·S`.
//!
//! A node that is behind needs more: the log of the votes above what it has applied, and everything after them until it
//! has caught up, because no snapshot can replace these votes.
//!
//! * [`transfer`]: files that are sent and fetched, with `pieces` and `fetched_file`. `exchange`: what a transfer needs
//!   of this node's snapshots. `write`: a snapshot that is being written. `retired`: files that are not needed any
//!   more. `repair`: damage in files is repaired from memory. `from_memory`: a backup while that is impossible.
//!   `disk_space`: how much of the disk is offered to writes, and which files go when it is short; `outlook` has its sums.
//!   `flush_source`: which snapshot a backup replaces after a flush.
//!
//! `disk_space`, `exchange` and `repair` add methods to `Snapshots`, because they also take, retire and name snapshots.
//!
//! Not here: the content of a snapshot (`kv::snapshot`), its file (`storage::snapshot`), records (`machine::snapshot`).

mod disk_space;
mod exchange;
mod fetched_file;
mod flush_source;
mod from_memory;
mod info;
mod outlook;
mod pieces;
mod repair;
mod retired;
pub mod transfer;
mod write;

pub use info::{Offer, SnapshotInfo, SnapshotView};

use super::damage::DamageLog;
use super::fatal::Fatal;
use super::limits::{HURRIED_SLICES_MAX, PEER_LOG_CHECK_EVERY, SEND_TIMEOUT, SNAPSHOT_RETRY_AFTER};
use crate::kv::State;
use crate::kv::item::{Mismatch, Summary};
use crate::machine::{Directive, Machine, Note, TURN_COPIED_BYTES};
use crate::storage::snapshot::{Header, SnapshotWriter, publish};
use crate::storage::unit::Position;
use crate::storage::{Failure, Files, Storage, StorageError, unless_missing};
use crate::thresholds::Thresholds;
use disk_space::DiskState;
use flush_source::FlushSource;
use from_memory::MemoryBackup;
use repair::Repair;
use retired::RetiredFiles;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::wire::Transfer;
use transfer::{Remote, SnapshotTransfer, TransferContext};
use write::{SnapshotWrite, WriteError};

/// `snapshot-in-transfer-stays`: the log that is kept for a peer is at most this many times `--snapshot-bytes` longer
/// than a snapshot.
const SENDING_LOG: u64 = 3;

/// The log may grow by this fraction of the disk between two snapshots. On a disk of four times the data, that is the
/// quarter of a snapshot by which it may always grow.
const INTERVALS_PER_DISK: u64 = 16;
/// The log holds this many intervals: those before and after the newest snapshot, and one while the next is written.
const INTERVALS_IN_LOG: u64 = 3;

/// `copying-counts-as-work`: for the interval and the pace of snapshots, this many copied bytes count as one byte of the log.
const COPIED_PER_LOG_BYTE: u64 = 4;

/// The snapshots of one directory.
#[derive(Debug)]
pub(super) struct Snapshots<Fs: Files> {
    /// `--snapshot-bytes`.
    snapshot_bytes: u64,
    thresholds: Thresholds,
    /// The newest first.
    kept: Vec<SnapshotInfo>,
    /// The end of the log when the newest was begun.
    since: Position,
    /// A snapshot is to be taken although the log has not grown enough.
    is_requested: bool,
    /// The same for a client that waits for a backup.
    is_backup_requested: bool,
    flush_source: FlushSource,
    /// No snapshot is begun before this time: the disk was full.
    not_before: Time,
    write: Option<SnapshotWrite<Fs::File>>,
    retired: RetiredFiles<Fs::File>,
    disk: DiskState,
    /// A start needs a snapshot of this slot or of a later one: the log may lack earlier entries.
    needed: Slot,
    transfer: SnapshotTransfer<Fs::File>,
    /// States that were replaced, to be freed in parts.
    replaced: Vec<State>,
    /// When to check whether the log can be truncated.
    truncate_at: Option<Time>,
    /// Files of the log wait to be removed.
    has_log_files: bool,
    repair: Repair,
    damage: DamageLog,
    from_memory: MemoryBackup,
    /// The last step removed something.
    has_removed: bool,
    /// Bytes appended to the log for which the snapshot that is being written has not advanced yet.
    owed_bytes: u64,
    /// The bytes that the machine had copied when the newest snapshot was begun, counted as log bytes. The next field
    /// is the count up to which snapshot writing has caught up with the copying.
    copied_at_begin: u64,
    copied_and_paid: u64,
}

/// What the snapshots use of a turn.
pub(super) struct TurnContext<'a, Fs: Files> {
    pub(super) now: Time,
    pub(super) storage: &'a mut Storage<Fs>,
    pub(super) machine: &'a mut Machine,
    pub(super) directives: &'a mut Vec<Directive>,
    /// Messages about snapshots, to be sent in order.
    pub(super) outgoing: &'a mut Vec<(Remote, Transfer)>,
}

impl<Fs: Files> TurnContext<'_, Fs> {
    fn note(&mut self, note: Note) {
        self.directives.push(Directive::Note(note));
    }

    /// Begins a snapshot of the current state, and returns its header.
    fn begin_snapshot(&mut self) -> Header {
        let summary = self.machine.snapshot_access().begin(self.directives);
        let membership = self.machine.replica().membership();
        Header {
            cluster_id: self.machine.identity().cluster_id(),
            summary,
            config: membership.number,
            members: membership.voters().to_vec(),
            taken_unix_ms: 0,
        }
    }

    /// What entries have copied since the start, as bytes of the log.
    fn copied(&self) -> u64 {
        self.machine.applier().copied_bytes() / COPIED_PER_LOG_BYTE
    }

    fn transfer(&mut self) -> TransferContext<'_, Fs> {
        TransferContext {
            now: self.now,
            files: self.storage.files(),
            machine: self.machine,
            effects: self.directives,
            outgoing: self.outgoing,
        }
    }
}

impl<Fs: Files> Snapshots<Fs> {
    /// The snapshots of a directory whose log was just read. `newest` is the snapshot that the start used.
    pub(super) fn new(
        snapshot_bytes: u64,
        storage: &Storage<Fs>,
        newest: Option<Summary>,
    ) -> Result<Snapshots<Fs>, StorageError> {
        let Summary { slot: base, revision, content, .. } = newest.unwrap_or_default();
        let mut kept = Vec::new();
        for slot in storage.snapshots()?.into_iter().filter(|slot| *slot <= base) {
            let bytes = storage.snapshot_bytes(slot)?;
            // Only the newest is ever offered, so the digests of the others do not matter.
            let revision = if slot == base { revision } else { 0 };
            kept.push(SnapshotInfo { slot, revision, bytes, content, at: None });
        }

        // At most two snapshots are kept, and only those that the log continues from. Any further one was about to be
        // removed when the process ended.
        let needed = storage.wal().needs();
        let usable = kept.iter().take(2).take_while(|kept| kept.slot >= needed).count();
        let unusable = kept.split_off(usable);

        Ok(Snapshots {
            snapshot_bytes,
            thresholds: Thresholds::REAL,
            kept,
            since: storage.wal().place_of(base),
            is_requested: false,
            is_backup_requested: false,
            flush_source: FlushSource::default(),
            not_before: Time::ZERO,
            write: None,
            retired: RetiredFiles::new(unusable.into_iter().map(|info| info.slot)),
            disk: DiskState::default(),
            needed,
            transfer: SnapshotTransfer::default(),
            replaced: Vec::new(),
            truncate_at: Some(Time::ZERO),
            has_log_files: false,
            repair: Repair::default(),
            damage: DamageLog::default(),
            from_memory: MemoryBackup::default(),
            has_removed: false,
            owed_bytes: 0,
            copied_at_begin: 0,
            copied_and_paid: 0,
        })
    }

    pub(super) fn thresholds(&self) -> &Thresholds {
        &self.thresholds
    }

    pub(super) fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.thresholds = thresholds;
        self.transfer.thresholds = thresholds;
    }

    /// Takes a snapshot as soon as possible, if anything was applied since the newest.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Whether there is work that does not wait for an input or a deadline.
    pub(super) fn is_busy(&self) -> bool {
        self.write.is_some()
            || !self.retired.is_empty()
            || self.has_log_files
            || self.transfer.is_busy()
            || self.is_making_segment()
    }

    /// Does one bounded part of the work, after `appended` bytes were appended to the log. While records wait for
    /// space on the disk (`log_has_room` is false), only files are removed.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub(super) fn step(
        &mut self,
        appended: u64,
        log_has_room: bool,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        self.transfer.tick(&mut context.transfer());
        self.transfer.release_held(context.now);
        self.retire_discarded(context.storage.files());
        self.owed_bytes += appended;
        if !log_has_room {
            return self.make_room_for_log(context);
        }

        self.serve_pieces(context)?;
        self.clear_damage_of_lost_log(context);
        self.continue_repair(context);

        // Freeing a lot of space takes as long as writing it, so removal steps alternate with writing steps.
        self.has_removed = !self.has_removed && self.has_to_remove(context.storage);
        if self.has_removed {
            self.remove_next(context)?;
        } else if self.from_memory.ends_at().is_none() {
            self.load_fetched(context)?;
            if let Some(write) = self.write.take() {
                self.continue_write(write, context)?;
            } else if self.retired.is_empty() && !self.transfer.is_fetching() && self.is_due(context) {
                self.begin_write(context)?;
            }
        }

        self.truncate_log(context);
        let spare_bytes = if self.keeps_extra_files() { self.interval() } else { 0 };
        context.storage.wal_mut().keep_spares(spare_bytes);
        self.has_log_files = has_log_files(context.storage);
        Ok(())
    }

    /// Removes unneeded files while the log waits for disk space. All other work waits too, because
    /// `named-snapshot-is-whole` needs a synced log. So a snapshot that is being written could never end, and goes too.
    fn make_room_for_log(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        self.set_room(false);
        if let Some(write) = self.write.take() {
            self.abandon(write.slot(), context);
            self.not_before = context.now + SNAPSHOT_RETRY_AFTER;
        }
        context.storage.wal_mut().keep_spares(0);
        if self.has_to_remove(context.storage) {
            self.remove_next(context)?;
        }
        Ok(())
    }

    /// Sets whether the disk has space for spare files. They are removed before anything is refused for lack of space
    /// (`full-disk-never-ends-node`).
    fn set_room(&mut self, has_room: bool) {
        // A fast writer would use up the rest of the disk while a postponed snapshot waits, so it is tried again now.
        if self.retired.has_room() && !has_room {
            self.not_before = Time::ZERO;
        }
        self.retired.set_room(has_room);
    }

    /// What `status` shows of the snapshots.
    pub(super) fn view(&self, storage: &Storage<Fs>) -> SnapshotView {
        let written = self.write.as_ref().map(|write| (write.slot(), write.written_bytes(), write.expected_bytes()));
        let encoded = self.from_memory.progress().map(|(slot, bytes)| (slot, bytes, bytes.max(self.newest_bytes())));
        SnapshotView {
            kept: self.kept.clone(),
            under_way: written.or(encoded),
            log_bytes: storage.wal().bytes_from(self.since),
        }
    }

    /// Bytes by which the log grows between two snapshots. A longer log than a snapshot would save few writes, and slow
    /// down a start.
    fn interval(&self) -> u64 {
        let affordable = self.disk.bytes / INTERVALS_PER_DISK;
        self.least_interval().max(affordable.min(self.newest_bytes()))
    }

    /// The interval on a small disk. For large snapshots this is more than `--snapshot-bytes`: otherwise a node with much
    /// data would write little else.
    fn least_interval(&self) -> u64 {
        self.snapshot_bytes.max(self.newest_bytes() / 4)
    }

    fn newest_bytes(&self) -> u64 {
        self.kept.first().map_or(0, |newest| newest.bytes)
    }

    fn newest_slot(&self) -> Slot {
        self.kept.first().map_or(Slot::ZERO, |newest| newest.slot)
    }

    fn is_due(&mut self, context: &TurnContext<'_, Fs>) -> bool {
        let is_allowed = context.machine.identity().is_founded() && context.machine.consensus().is_sound();
        let slot = context.machine.state().snapshot_slot();
        if slot <= self.newest_slot() || !is_allowed {
            self.is_requested = false;
            self.is_backup_requested = false;
            return false;
        }
        let is_useful = self.has_grown(context) && !self.waits_for_peer(context) || self.is_due_early(context);
        context.now >= self.not_before && (self.is_requested || self.is_backup_requested || is_useful)
    }

    /// Whether the log has grown by an interval. Copying takes no space, so a large disk allows no more of it
    /// (`copying-counts-as-work`).
    fn has_grown(&self, context: &TurnContext<'_, Fs>) -> bool {
        let copied = context.copied() - self.copied_at_begin;
        copied >= self.least_interval() || context.storage.wal().bytes_from(self.since) + copied >= self.interval()
    }

    /// `snapshot-in-transfer-stays`: whether the next snapshot waits because an existing one is being sent to a peer.
    fn waits_for_peer(&self, context: &TurnContext<'_, Fs>) -> bool {
        let sent_at = self.transfer.sent_at();
        let is_sent = sent_at.is_some_and(|at| context.now.since(at) < SEND_TIMEOUT);
        // Longer intervals must not use up the log that is kept for the peer.
        let lengthening = INTERVALS_IN_LOG * (self.interval() - self.least_interval());
        let log_bytes_max = self.newest_bytes() + SENDING_LOG * self.snapshot_bytes;
        let copied = context.copied() - self.copied_at_begin; // `copying-counts-as-work`
        is_sent
            && copied + self.least_interval() < log_bytes_max
            && context.storage.wal().bytes() + copied + self.interval() < log_bytes_max + lengthening
    }

    /// Begins a snapshot of the current state. If the disk lacks the space for it, makes room instead.
    fn begin_write(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let expected_bytes = context.machine.state().snapshot_bytes();
        let lacking_bytes = self.lacking_bytes(expected_bytes, context)?;
        if lacking_bytes > 0 {
            self.make_room(lacking_bytes, context);
            return Ok(());
        }

        self.disk.is_awaited = false;
        self.disk.reused_bytes = self.retired.spare_bytes();

        let since = context.storage.wal().end().unwrap_or(self.since);
        let header = context.begin_snapshot();
        context.machine.snapshot_access().pace(&self.thresholds);
        let is_for_backup = !self.is_requested && !self.has_grown(context) && !self.is_urgent();
        self.flush_source.on_begin(context.machine.state(), self.is_backup_requested && is_for_backup);
        self.is_requested = false;
        self.is_backup_requested = false;
        self.owed_bytes = 0;
        self.copied_at_begin = context.copied();
        self.copied_and_paid = context.copied();

        let files = context.storage.files();
        let writer = match self.retired.take_spare() {
            Some((slot, bytes)) => SnapshotWriter::begin_over(files, &header, slot, bytes),
            None => SnapshotWriter::begin(files, &header),
        };
        match writer {
            Ok(writer) => {
                let record = context.machine.consensus().last_record();
                self.write = Some(SnapshotWrite::new(writer, context.now, since, record, expected_bytes));
                Ok(())
            }
            Err(failure) => self.postpone(header.summary.slot, failure, context),
        }
    }

    /// Writes the next slice of a snapshot, or publishes it once both it and the log up to its beginning are synced.
    fn continue_write(
        &mut self,
        mut write: SnapshotWrite<Fs::File>,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<(), Fatal> {
        if write.is_synced() && context.machine.consensus().is_synced(write.record()) {
            return self.publish(&write, context);
        }

        let before = write.written_bytes();
        // A turn that copies large values appends little to the log, so a slice sized by the log alone would not keep
        // up.
        let for_copies = (context.copied() - self.copied_and_paid).min(TURN_COPIED_BYTES / COPIED_PER_LOG_BYTE);
        self.copied_and_paid += for_copies;
        let owed_bytes = if self.is_urgent() { u64::MAX } else { self.owed_bytes };
        let slice_bytes = self.thresholds.snapshot_slice_bytes;
        // `snapshot-outruns-copies`
        let overdue_bytes = context.machine.state().snapshot_overdue_bytes().min(HURRIED_SLICES_MAX * slice_bytes);
        let bytes = owed_bytes.min(slice_bytes).max(for_copies).max(overdue_bytes);

        let written = write.step(bytes, &self.thresholds, context.machine);
        context.machine.snapshot_access().note_written(write.written_bytes());
        self.owed_bytes = self.owed_bytes.saturating_sub(write.written_bytes() - before);
        match written {
            Ok(()) => {}
            Err(WriteError::File(failure)) => {
                let slot = write.slot();
                drop(write);
                return self.postpone(slot, failure, context);
            }
            Err(WriteError::State(mismatch)) => return Err(broken_state(mismatch)),
        }

        // Keeping the older snapshot (`log-reaches-older-snapshot`) may cost one interval of log, and one more while a
        // snapshot is written. Beyond that, it is given up.
        if self.kept.len() > 1 && context.storage.wal().bytes_from(write.since()) > self.interval() {
            self.retire_oldest(context);
        }
        self.write = Some(write);
        Ok(())
    }

    /// Gives a synced snapshot its name.
    fn publish(&mut self, write: &SnapshotWrite<Fs::File>, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let slot = write.slot();
        assert!(
            write.is_synced() && context.machine.consensus().is_synced(write.record()),
            "named-snapshot-is-whole: the snapshot of slot {slot}, or record {}, is not synced",
            write.record()
        );

        if !context.machine.consensus().is_sound() {
            self.abandon(slot, context); // it may contain a wrong state
            return Ok(());
        }
        if let Err(failure) = publish(context.storage.files(), slot) {
            return self.postpone(slot, failure, context);
        }

        let bytes = write.written_bytes();
        let revision = self.flush_source.revision;
        let info = SnapshotInfo { slot, revision, bytes, content: write.content(), at: Some(context.now) };
        // Without an older snapshot, only a log from the first slot can stand in for it.
        let has_older = self.kept.len() > 1 || (self.kept.len() == 1 && context.storage.wal().needs() == Slot::ZERO);
        if self.flush_source.replaces_newest(&self.kept) && has_older {
            self.retired.retire(self.kept.remove(0).slot, false);
        } else {
            self.since = write.since();
        }
        self.kept.insert(0, info);
        self.not_before = Time::ZERO;
        let took = context.now.since(write.began());
        context.note(Note::SnapshotTaken { slot, bytes, took });

        if !self.retired.has_room() {
            self.drop_fallback(0, context); // `deletes-free-the-disk`
        } else if self.kept.len() > 2 {
            self.retire_oldest(context);
        }
        self.retire_damaged(slot, context);
        self.truncate_at = Some(context.now);
        Ok(())
    }

    /// A snapshot cannot be written. If the disk is full, it is postponed (`full-disk-never-ends-node`). If its
    /// file is gone, it is begun again. Any other failure is final, as for the log.
    fn postpone(&mut self, slot: Slot, failure: Failure, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        if !failure.may_pass() {
            return Err(failed(failure));
        }
        log::warn!("the snapshot of slot {slot} is postponed: {failure}");
        self.abandon(slot, context);
        if failure.is_missing() {
            self.request();
            return Ok(());
        }
        self.make_room(0, context);
        Ok(())
    }

    fn abandon(&mut self, slot: Slot, context: &mut TurnContext<'_, Fs>) {
        context.machine.snapshot_access().end();
        self.retired.retire_unfinished(slot, context.storage.files());
    }

    fn retire_oldest(&mut self, context: &TurnContext<'_, Fs>) {
        if let Some(oldest) = self.kept.pop() {
            self.retired.retire(oldest.slot, false);
            self.truncate_at = Some(context.now);
        }
    }

    fn has_to_remove(&self, storage: &Storage<Fs>) -> bool {
        !self.retired.is_empty() || has_log_files(storage)
    }

    /// Does one step of removing a retired snapshot, or else a segment that is no longer part of the log.
    fn remove_next(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        if !self.keeps_extra_files() {
            self.disk.removed_at = Some(context.now);
        }

        let cut_bytes = self.thresholds.file_cut_bytes;
        if !self.retired.is_empty() {
            return unless_missing(self.retired.step(context.storage.files(), cut_bytes)).map(drop).map_err(failed);
        }
        if context.storage.wal().has_spares_to_drop() {
            return context.storage.wal_mut().drop_spare(cut_bytes).map_err(Fatal::Storage);
        }
        // `Some(true)`: this was the last segment that could be removed.
        if context.storage.wal_mut().remove_next().map_err(Fatal::Storage)? == Some(true) {
            let segment = context.storage.wal().first_segment();
            context.note(Note::LogTruncated { segment });
        }
        Ok(())
    }

    /// `log-reaches-older-snapshot`: truncates the log before the older snapshot, unless a peer still needs it.
    fn truncate_log(&mut self, context: &mut TurnContext<'_, Fs>) {
        if self.truncate_at.is_none_or(|at| context.now < at) {
            return;
        }
        self.truncate_at = None;

        let slot = match self.kept.as_slice() {
            [_, older, ..] => older.slot,
            // The log does not reach back beyond the only snapshot, so no start could use the segments before it.
            [only] if only.slot == self.needed => only.slot,
            _ => return,
        };

        let wal = context.storage.wal();
        let wanted = context.machine.snapshot_access().wanted_by_peers(context.now).unwrap_or(slot);
        let extra_bytes = if self.keeps_extra_files() { self.snapshot_bytes } else { 0 };
        let segment = wal.first_to_keep(slot, wanted.min(slot), extra_bytes);
        let is_kept_for_peer = wal.first_to_keep(slot, slot, 0) > segment;
        let is_truncated = segment <= wal.first_segment()
            || context.machine.snapshot_access().write_checkpoint(segment, slot, context.directives);

        if is_kept_for_peer || !is_truncated {
            self.truncate_at = Some(context.now + PEER_LOG_CHECK_EVERY);
        }
    }
}

/// Whether the log has files to be removed.
fn has_log_files<Fs: Files>(storage: &Storage<Fs>) -> bool {
    storage.wal().can_remove() || storage.wal().has_spares_to_drop()
}

/// Halts the node: with corrupt memory, it is better to give no answer than a wrong one.
fn broken_state(mismatch: Mismatch) -> Fatal {
    Fatal::Halt(format!("the state in memory is broken: {mismatch}"))
}

fn failed(failure: Failure) -> Fatal {
    Fatal::Storage(StorageError::Failed(failure))
}
