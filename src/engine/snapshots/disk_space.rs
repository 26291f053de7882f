//! How much of its disk a node offers to writes, and which files go when the disk is short.
//!
//! `next-snapshot-fits`: A node does not offer the space for its next snapshot, and a leader admits new data only if a quorum
//! offers the reserve beside it. So the data alone never keeps a quorum from truncating its log. [`Outlook`] has the sums.
//!
//! The *fallback* is what only a start without the newest snapshot needs: the older snapshot, and the log before the newest.
//! It counts as available, so it goes when the disk is *short*, with little more than the reserve free.
//!
//! `deletes-free-the-disk`: Another program, or a quorum with larger disks, can still take the space of the next snapshot.
//! The disk is then freed once a snapshot of the data fits into its free space and the fallback.
//! * Until then, the fallback's log stays, unless the disk has refused a snapshot that seemed to fit. Otherwise writes would
//!   use up its space too. The newest snapshot never goes before its successor is durable.
//! * Pops and overwrites do not bring that snapshot nearer, so they must leave three quarters of its space.
//! * A node whose log is full cannot learn of the deletes, so it asks a peer for a snapshot instead.
//!
//! This file extends [`Snapshots`], because it decides which of its files stay.

use super::outlook::Outlook;
use super::transfer::Remote;
use super::write::SnapshotWrite;
use super::{Snapshots, TurnContext, failed, has_log_files};
use crate::fatal::Fatal;
use crate::limits::{FREE_SPACE_EVERY, SNAPSHOT_RETRY_AFTER};
use crate::machine::{Machine, Note};
use crate::storage::{Failure, Files, Storage, Wal};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Role, Slot};
use synod_proto::units::round_size;
use synod_proto::wire::Transfer;

/// A disk is short with less than this above the reserve. It is four of the smallest segments, and shrinks with simulated ones.
const SHORT_BYTES: u64 = 16 << 20;
/// A file system may take this long to return the space of a removed file.
const SPACE_RETURNS_WITHIN: Duration = Duration::from_secs(2);

/// What the snapshots remember about the disk.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    /// A snapshot waits for space.
    pub(super) is_awaited: bool,
    /// The length of the spare file over which the current snapshot is written, bytes.
    pub(super) reused_bytes: u64,
    /// When a file was last removed for lack of space; `None`: its space must have returned.
    pub(super) removed_at: Option<Time>,
    /// The free space, the log and the snapshots together, bytes. Only other programs change it.
    pub(super) bytes: u64,
    /// When `bytes` is measured next.
    measure_at: Time,
    /// Whether the data has fitted at any time since the start. A store that starts far beyond its limit goes on taking
    /// writes, because refusing them would not make it fit.
    has_fitted: bool,
    /// Whether the last [`Outlook`] was so near the limit that each turn needs a new one.
    is_tight: bool,
    /// Whether the operator was told that the data is near the limit.
    has_warned: bool,
}

impl<Fs: Files> Snapshots<Fs> {
    /// Whether the disk can afford files that are only useful: spare segments, and the log for peers that are behind.
    pub(super) fn keeps_extra_files(&self) -> bool {
        self.retired.has_room() && !self.disk.is_awaited
    }

    /// The space that the current snapshot has taken so far, bytes.
    fn unfinished_bytes(&self) -> u64 {
        self.write.as_ref().map_or(0, |write| write.written_bytes().max(self.disk.reused_bytes))
    }

    /// The space that the current snapshot still needs, bytes. The log must leave it alone.
    pub(crate) fn claimed_bytes(&self) -> u64 {
        self.write.as_ref().map_or(0, |write| write.expected_bytes().saturating_sub(self.unfinished_bytes()))
    }

    #[cold]
    fn outlook(&self, machine: &Machine, wal: &Wal<Fs>) -> Outlook {
        let state = machine.state();
        let written = self.write.as_ref().map(SnapshotWrite::expected_bytes);
        Outlook {
            disk: self.disk.bytes,
            segment: wal.segment_bytes(),
            reserve: machine.settings().disk_reserve.max(wal.segment_bytes()),
            kept: self.newest_bytes() + wal.file_bytes() - wal.bytes_upto(self.newest_slot()),
            unwritten: wal.unwritten_bytes(),
            replaced: self.newest_bytes() + wal.bytes_upto(state.snapshot_slot()) - wal.bytes_upto(self.newest_slot()),
            next: written.unwrap_or_else(|| state.snapshot_bytes()),
            largest: state.snapshot_bytes_max(),
        }
    }

    /// `next-snapshot-fits`: how many of the log's `free_bytes` the node offers to writes. Also tells the machine what the
    /// disk can hold. `waiting_bytes`: the records that are not in the log yet.
    pub(crate) fn offer_space(
        &mut self,
        free_bytes: u64,
        waiting_bytes: u64,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<u64, Fatal> {
        if context.now >= self.disk.measure_at || free_bytes > self.disk.bytes {
            self.measure_disk(context)?;
        }

        let wal = context.storage.wal();
        let outlook = self.outlook(context.machine, wal);
        self.disk.has_fitted |= outlook.holds_data();
        self.disk.is_tight = outlook.is_tight();
        let usage = context.machine.state().usage();
        let mut limits = outlook.limits(usage, context.machine.settings().disk_reserve);

        // The threshold is lower after a warning, so that data near it does not repeat the warning.
        let warning_tenths = if self.disk.has_warned { 7 } else { 8 };
        let is_high = usage > limits.data_bytes / 10 * warning_tenths;
        if is_high && !self.disk.has_warned {
            let [used, held] = [usage, limits.data_bytes].map(round_size);
            log::warn!("the data takes {used}, and the disk can hold about {held}; `synod doctor` says what to do");
        }
        self.disk.has_warned = is_high;

        if self.disk.has_fitted {
            let unapplied = waiting_bytes + wal.bytes_after(context.machine.state().snapshot_slot());
            let is_freeing = self.is_freeing(&outlook, context.machine);
            let offered = outlook.offered(is_freeing, wal.sure_bytes(), unapplied);
            limits.withheld_bytes = free_bytes.saturating_sub(offered);
            limits.reserve_bytes = outlook.reserve;
            // A successor would write the open entries again, which can take the space of the next snapshot. So they do not
            // count while the shortage will pass.
            let will_pass = is_freeing || outlook.holds_data();
            limits.leading_bytes = outlook.reserve.saturating_sub(if will_pass { unapplied } else { 0 });
        }

        context.machine.disk = limits;
        self.set_room(free_bytes >= Self::roomy_bytes(context));
        if !self.retired.has_room() && outlook.next_fits() {
            self.drop_fallback(0, context);
        }
        Ok(free_bytes - limits.withheld_bytes)
    }

    fn measure_disk(&mut self, context: &TurnContext<'_, Fs>) -> Result<(), Fatal> {
        self.disk.measure_at = context.now + FREE_SPACE_EVERY;
        // A directory that cannot be listed at present keeps its last size.
        let Ok(used) = context.storage.allocated_bytes() else { return Ok(()) };
        let bytes = (self.free_bytes(context.storage)? - self.retired.spare_bytes()).saturating_add(used);
        self.disk.removed_at.take_if(|at| context.now >= *at + SPACE_RETURNS_WITHIN);
        self.disk.bytes = if self.disk.removed_at.is_some() { bytes.max(self.disk.bytes) } else { bytes };
        Ok(())
    }

    /// Whether a snapshot is about to free the disk: this node's own, or that of a peer if the node is behind. One that the disk has
    /// refused, whatever the sums say, may never do so.
    fn is_freeing(&self, outlook: &Outlook, machine: &Machine) -> bool {
        let is_stuck = self.not_before > Time::ZERO && self.disk.removed_at.is_none();
        let learner = machine.replica().learner();
        let is_behind = machine.replica().role() == Role::Follower && learner.observed_upto() > learner.chosen_upto();
        self.write.is_some() || outlook.frees_space() && !is_stuck || is_behind && outlook.holds_data()
    }

    /// The least free space of a disk that is not short.
    fn roomy_bytes(context: &TurnContext<'_, Fs>) -> u64 {
        let segment = context.storage.wal().segment_bytes();
        let reserve = context.machine.settings().disk_reserve.max(segment);
        reserve.saturating_add(reserve.min(SHORT_BYTES).min(4 * segment))
    }

    /// Whether a new segment would take the space of the next snapshot. If entries need it now (`is_needed`), only a snapshot
    /// that is about to free the disk counts.
    #[inline]
    pub(crate) fn forbids_segment(&self, is_needed: bool, machine: &Machine, wal: &Wal<Fs>) -> bool {
        self.disk.is_tight && !wal.is_making_way() && {
            let outlook = self.outlook(machine, wal);
            if is_needed {
                outlook.fits_barely(0) && self.is_freeing(&outlook, machine)
            } else {
                outlook.needs_deletes() || outlook.fits_barely(wal.bytes_after(machine.state().snapshot_slot()))
            }
        }
    }

    /// Whether a snapshot is due before its interval, to free the disk.
    #[inline]
    pub(super) fn is_due_early(&self, context: &TurnContext<'_, Fs>) -> bool {
        self.disk.is_tight && self.outlook(context.machine, context.storage.wal()).is_due(self.waits_for_peer(context))
    }

    /// Whether a snapshot must hurry, to end before the log has used up the space.
    pub(super) fn is_urgent(&self) -> bool {
        self.disk.is_tight
    }

    /// The size of the fallback, without the files that are already being removed.
    fn fallback_bytes(&self, wal: &Wal<Fs>) -> u64 {
        let older: u64 = self.kept.iter().skip(1).map(|kept| kept.bytes).sum();
        older + wal.bytes_upto(self.newest_slot()).saturating_sub(wal.truncated_bytes())
    }

    /// The free space of the disk. The spare snapshot file counts as free.
    fn free_bytes(&self, storage: &Storage<Fs>) -> Result<u64, Fatal> {
        let files = storage.files();
        let free = files.free_bytes().map_err(|source| failed(Failure::new("ask", files.directory(), source)))?;
        Ok(free.saturating_add(self.retired.spare_bytes()))
    }

    /// The space to free before a snapshot of `bytes` is written. The fallback goes rather than that writes are refused.
    pub(super) fn lacking_bytes(&self, bytes: u64, context: &TurnContext<'_, Fs>) -> Result<u64, Fatal> {
        let free = self.free_bytes(context.storage)?;
        let wanted = bytes.saturating_add(Self::roomy_bytes(context)).saturating_sub(free);
        Ok(wanted.min(self.fallback_bytes(context.storage.wal())).max(bytes.saturating_sub(free)))
    }

    /// `full-disk-never-ends-node`: removes the spare files, or else the fallback if that frees `lacking_bytes`, or
    /// else the older snapshot. Otherwise the new one is postponed.
    pub(super) fn make_room(&mut self, lacking_bytes: u64, context: &mut TurnContext<'_, Fs>) {
        self.disk.is_awaited = true;
        context.storage.wal_mut().keep_spares(0);
        if self.retired.remove_spare() || has_log_files(context.storage) || self.drop_fallback(lacking_bytes, context) {
            return;
        }

        if self.kept.len() > 1 {
            return self.retire_oldest(context);
        }

        if self.not_before == Time::ZERO {
            context.note(Note::SnapshotPutOff { bytes: context.machine.state().snapshot_bytes() });
        }
        self.not_before = context.now + SNAPSHOT_RETRY_AFTER;
    }

    /// Gives up the fallback, unless there is none or it takes less than `bytes_min`.
    pub(super) fn drop_fallback(&mut self, bytes_min: u64, context: &TurnContext<'_, Fs>) -> bool {
        let is_enough = self.fallback_bytes(context.storage.wal()) >= bytes_min.max(1);
        if is_enough {
            while self.kept.len() > 1 {
                self.retire_oldest(context);
            }
            self.needed = self.newest_slot();
            self.truncate_at = Some(context.now);
        }
        is_enough
    }

    /// The log has no space for the entries that `peer` has sent. Asks it to offer a snapshot.
    pub(crate) fn ask_for_offer(&self, peer: NodeId, context: &mut TurnContext<'_, Fs>) {
        // An offer would end this node's own snapshot, which may free the disk too.
        if self.write.is_none() && context.machine.consensus().may_offer_snapshot(peer) {
            let slot = context.machine.replica().learner().chosen_upto();
            context.outgoing.push((Remote::Peer(peer), Transfer::Inquiry { slot }));
        }
    }

    /// A peer with a full log needs a snapshot after `slot`. Takes one if there is none, or if the data has shrunk since.
    pub(super) fn on_full_peer(&mut self, slot: Slot, machine: &Machine) {
        let is_outdated = self.newest_slot() <= slot || machine.state().snapshot_bytes() < self.newest_bytes() / 8 * 7;
        if is_outdated && self.write.is_none() {
            self.request();
        }
    }
}
