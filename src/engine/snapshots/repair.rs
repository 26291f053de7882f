//! Repair of damaged files while the node runs: they are written again from memory, which is complete.
//!
//! * **A snapshot** is not offered to peers any more. Another one is taken, and the damaged file is removed.
//! * **A segment of the log**, and all segments before it. The next segment is made at once, and takes all new records.
//!   Votes for slots that are not applied are written again; a snapshot replaces what is applied; a checkpoint repeats
//!   the promises. Then the log is truncated after the damage, as it is after any snapshot.
//! * **The segment ahead** has no records yet, so it is only removed.
//! * **`IDENTITY`** is written again.
//!
//! A missing file is repaired in the same way. While a repair waits for free space, the node accepts no entries, since
//! no start could read them back, and backups come from memory.
//!
//! Invariants:
//! * `repair-copies-before-removal`: Nothing that a start needs is removed before it is stored, synced, elsewhere. So
//!   after a crash at any moment the directory is complete, or the start finds the damage too (`crate::recover`).
//! * `repair-only-from-sound-state`: Only complete memory repairs files: not while the acceptor is down, nor in a node
//!   whose state differs from others'.
//!
//! The node keeps voting, because its memory still holds everything that the log protects.
//!
//! Not here: finding the damage (`storage::scrub`).

use super::from_memory::Request;
use super::transfer::Remote;
use super::{Snapshots, TurnContext};
use crate::damage::{DamageLog, UNWRITABLE};
use crate::fatal::Fatal;
use crate::limits::{REPAIR_RETRY_AFTER, SNAPSHOT_RETRY_AFTER};
use crate::machine::{DamageFinding, Note};
use crate::storage::scrub::{Finding, Place};
use crate::storage::segment::segment_of;
use crate::storage::snapshot::{SnapshotReader, snapshot_name, snapshot_of};
use crate::storage::unreadable::Retry;
use crate::storage::{DAMAGED_SUFFIX, Files, Storage, StorageError};
use std::collections::BTreeSet;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// Damage that is being repaired.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// Segments up to this one are to be removed.
    segment: Option<u32>,
    /// A snapshot of this slot or a later one can replace those segments, because every later entry is also stored
    /// elsewhere. `None` while votes are still being rewritten.
    slot: Option<Slot>,
    /// The checkpoint that allows their removal is written.
    has_checkpoint: bool,
    /// Damaged snapshots, which are kept until another one is taken.
    snapshots: BTreeSet<Slot>,
    /// The next segment is being made, a part in each turn.
    is_making_segment: bool,
    /// Why the repair cannot continue at present.
    obstacle: Option<&'static str>,
}

impl Repair {
    fn is_under_way(&self) -> bool {
        self.segment.is_some() || !self.snapshots.is_empty()
    }
}

impl<Fs: Files> Snapshots<Fs> {
    /// Begins to repair damage that was found now or at the start.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub(crate) fn on_damage(&mut self, finding: Finding, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let Finding { place, damage } = finding;
        let file = damage.file.clone();
        let found =
            DamageFinding { file: damage.file, offset: damage.offset, kind: damage.kind.name(), what: damage.what };
        if self.damage.add(found.clone()) {
            context.note(Note::DamageFound(found));
        }

        let repaired = match place {
            Place::Segment(segment) if context.storage.wal().is_ahead(segment) => {
                context.storage.wal_mut().drop_ahead()
            }
            Place::Identity => context.storage.write_identity_again(),
            Place::Segment(segment) => {
                self.on_damaged_segment(segment);
                return Ok(());
            }
            Place::Snapshot(slot) => {
                self.on_damaged_snapshot(slot, context);
                return Ok(());
            }
        };
        match repaired {
            Ok(()) => self.clear_damage(|found| found.file == file, context),
            // `full-disk-never-ends-node`: the next check finds the damage again.
            Err(StorageError::Failed(failure)) if failure.may_pass() => {
                log::warn!("{failure}; retrying the repair");
            }
            Err(error) => return Err(Fatal::Storage(error)),
        }
        Ok(())
    }

    /// Damage that is not repaired, with counts.
    pub(crate) fn damage(&self) -> &DamageLog {
        &self.damage
    }

    /// Adds damage for which the start has set the log aside.
    pub(crate) fn add_damage(&mut self, findings: &[DamageFinding]) {
        for finding in findings {
            self.damage.add(finding.clone());
        }
    }

    /// Removes findings whose files are removed or written again.
    fn clear_damage(&mut self, is_repaired: impl Fn(&DamageFinding) -> bool, context: &mut TurnContext<'_, Fs>) {
        for DamageFinding { file, offset, .. } in self.damage.repair(is_repaired) {
            context.note(Note::DamageRepaired { file, offset });
        }
    }

    /// All segments up to this one have to be replaced.
    fn on_damaged_segment(&mut self, segment: u32) {
        if self.repair.segment.is_none_or(|known| known < segment) {
            self.repair.segment = Some(segment);
            self.repair.slot = None;
            self.repair.has_checkpoint = false;
        }
    }

    /// Handles a damaged snapshot. If there is a newer one, it is removed. Otherwise a new one is taken now, and
    /// `log-reaches-older-snapshot` may not hold until then.
    fn on_damaged_snapshot(&mut self, slot: Slot, context: &mut TurnContext<'_, Fs>) {
        let Some(place) = self.kept.iter().position(|kept| kept.slot == slot) else {
            self.request(); // the start has set the file aside
            return;
        };
        self.kept.remove(place);

        let files = context.storage.files();
        if self.kept.first().is_some_and(|newest| newest.slot > slot) {
            let path = files.path(&snapshot_name(slot));
            self.retired.retire(slot, true);
            return self.clear_damage(|found| found.file == path, context);
        }

        self.repair.snapshots.insert(slot);
        self.request();
        // The newest intact snapshot is offered from now on. If it is from before this start, its digest was not read
        // yet.
        if let Some(newest) = self.kept.first_mut()
            && let Ok(reader) = SnapshotReader::open_with(files, &snapshot_name(newest.slot), Retry::NoWait)
        {
            newest.content = reader.header().summary.content;
        }
    }

    /// When the repair needs a turn, if no other event causes one.
    pub(crate) fn repair_at(&self, now: Time) -> Option<Time> {
        self.repair.is_under_way().then_some(now + REPAIR_RETRY_AFTER)
    }

    /// Whether a repair waits for free space, or for the end of a backup that began meanwhile.
    pub(crate) fn is_repair_blocked(&self, now: Time, storage: &Storage<Fs>) -> bool {
        // A postponed snapshot is tried again at `not_before`. If that attempt fails too, it moves `not_before`
        // forward.
        let is_put_off = self.not_before != Time::ZERO && now < self.not_before + SNAPSHOT_RETRY_AFTER;
        let lacks_room = self.write.is_none() && (is_put_off || storage.wal().is_refused());
        self.repair.is_under_way() && lacks_room || self.from_memory.ends_at().is_some()
    }

    /// No file will be written again (`exit-keeps-data`).
    pub(crate) fn strand(&mut self, cause: String, context: &mut TurnContext<'_, Fs>) {
        if self.write.take().is_some() {
            context.machine.snapshot_access().end();
        }
        let file = context.storage.files().directory();
        self.damage.add(DamageFinding { file, offset: 0, kind: UNWRITABLE, what: cause });
    }

    /// Queues a client's request for a backup, for [`Snapshots::serve_from_memory`].
    pub(crate) fn ask_memory(&mut self, from: Remote, request: &synod_proto::wire::Transfer) {
        self.from_memory.push(Request { from, slot: request.slot(), piece: request.piece() });
    }

    /// Does the next part of a backup from memory. It touches no file.
    pub(crate) fn serve_from_memory(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        self.from_memory.step(context)
    }

    /// When [`Snapshots::serve_from_memory`] has something to do.
    pub(crate) fn serves_from_memory_at(&self, now: Time) -> Option<Time> {
        if self.from_memory.is_busy() { Some(now) } else { self.from_memory.ends_at() }
    }

    /// Whether the repair needs a turn at once.
    pub(super) fn is_making_segment(&self) -> bool {
        self.repair.is_making_segment
    }

    /// Whether files that a start needs are damaged and not replaced yet.
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair.is_under_way()
    }

    /// Why the repair cannot continue at present.
    pub(crate) fn repair_waits_for(&self) -> Option<&'static str> {
        if self.repair.is_under_way() { self.repair.obstacle } else { None }
    }

    /// The slots of the snapshots that a start may use, for the scrub.
    pub(crate) fn kept_slots(&self) -> Vec<Slot> {
        self.kept.iter().map(|kept| kept.slot).collect()
    }

    /// Does the next step of a repair of the log, if its conditions hold.
    pub(super) fn continue_repair(&mut self, context: &mut TurnContext<'_, Fs>) {
        self.repair.is_making_segment = false;
        if !self.repair.is_under_way() {
            return;
        }

        self.repair.obstacle = self.obstacle(context);
        if !self.repair.snapshots.is_empty() && self.write.is_none() {
            self.request(); // again, in case the last attempt was given up
        }

        let Some(segment) = self.repair.segment else { return };
        // The repair is complete once the log is truncated after the damaged segment.
        if context.storage.wal().first_segment() > segment {
            self.repair.segment = None;
            let is_gone = |found: &DamageFinding| {
                let number = segment_of(name_of(&found.file));
                number.is_some_and(|number| number <= segment)
            };
            return self.clear_damage(is_gone, context);
        }

        // The repair writes votes again from memory, so the acceptor must have them all
        // (`repair-only-from-sound-state`).
        if !context.machine.consensus().remembers_votes() {
            return;
        }
        // New records must first go to a segment after the damage.
        if !context.storage.wal_mut().leave_segments(segment) {
            self.repair.is_making_segment = context.storage.wal().is_making_way();
            return;
        }

        // Then three steps make the damaged segments unnecessary: the votes are written again, a snapshot covers what
        // is applied, and a checkpoint repeats the promises.
        let Some(slot) = self.repair.slot else {
            return self.rewrite_votes(segment, context);
        };
        let newest = self.newest_slot();
        if newest < slot {
            self.request();
        } else if !self.repair.has_checkpoint {
            // Older snapshots need the segments that are removed.
            while self.kept.len() > 1 {
                self.retire_oldest(context);
            }
            self.needed = newest;
            self.repair.has_checkpoint =
                context.machine.snapshot_access().write_checkpoint(segment + 1, newest, context.directives);
        }
    }

    /// The condition for which the repair has to wait.
    fn obstacle(&self, context: &TurnContext<'_, Fs>) -> Option<&'static str> {
        if !context.machine.consensus().remembers_votes() {
            Some("the acceptor is down")
        } else if !context.machine.consensus().is_sound() {
            Some("the state differs from that of the other nodes")
        } else if !context.machine.identity().is_founded() {
            Some("the cluster is not initialized")
        } else if context.storage.wal().is_refused() || context.now < self.not_before {
            Some("the disk is full")
        } else {
            None
        }
    }

    /// Appends another copy of the votes that are stored only in damaged segments, and that no snapshot will cover.
    fn rewrite_votes(&mut self, segment: u32, context: &mut TurnContext<'_, Fs>) {
        let applied = context.machine.state().applied();
        let mut slots = context.storage.wal().slots_up_to_segment(segment, applied);
        slots.retain(|slot| context.machine.consensus().holds(*slot));

        if slots.is_empty() {
            self.repair.slot = Some(applied);
        } else {
            context.machine.snapshot_access().write_again(
                &slots,
                self.thresholds.repair_turn_bytes,
                context.directives,
            );
        }
    }

    /// There is a new snapshot: damaged ones are removed.
    pub(super) fn retire_damaged(&mut self, newest: Slot, context: &mut TurnContext<'_, Fs>) {
        for slot in std::mem::take(&mut self.repair.snapshots) {
            // A snapshot of the same slot has replaced the file.
            if slot != newest {
                self.retired.retire(slot, true);
            }
        }
        // The snapshots that a start set aside are replaced, too.
        let is_snapshot = |found: &DamageFinding| snapshot_of(name_of(&found.file)).is_some();
        self.clear_damage(is_snapshot, context);
    }

    /// Once the node votes again, it has recovered from its peers what it lost with its log.
    pub(super) fn clear_damage_of_lost_log(&mut self, context: &mut TurnContext<'_, Fs>) {
        if !self.damage.findings().is_empty() && context.machine.replica().is_voting() {
            let is_aside = |found: &DamageFinding| name_of(&found.file).ends_with(DAMAGED_SUFFIX);
            self.clear_damage(is_aside, context);
        }
    }
}

fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
