//! What snapshots do when the disk is short of space, and how much data the disk can hold.
//!
//! The disk is *short* while the log has less than twice `--disk-reserve` left. The *fallback* is what only a start
//! without the newest snapshot needs: the older snapshot, and the log before the newest.
//!
//! `deletes-free-the-disk`: A short disk is freed once a snapshot of the data fits into its free space and the fallback.
//! * A snapshot is due if it is much smaller than the files that it replaces. It needs no reserve, because the space
//!   for votes is allocated within the log. Once it is durable, those files go at once.
//! * The fallback's log goes earlier only if that lets a snapshot fit, or if the disk has refused one that seemed to fit.
//!   Otherwise writes would use up its space, and nearly all data would have to be deleted.
//!   The newest snapshot never goes before its successor is durable.
//! * A node whose log is full cannot learn of the deletes, so it asks a peer for a snapshot instead.
//!
//! This file extends [`Snapshots`], because it decides which of its files stay.

use super::transfer::Remote;
use super::{Snapshots, TurnContext, failed, has_log_files};
use crate::fatal::Fatal;
use crate::limits::{FREE_SPACE_EVERY, SNAPSHOT_RETRY_AFTER};
use crate::machine::{DiskLimits, Machine, Note};
use crate::storage::{Failure, Files, Storage};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::units::round_size;
use synod_proto::wire::Transfer;
use synod_proto::wire::transfer::OFFSET_OF_NO_BYTE;

/// The least that a snapshot on a short disk must free, unless a quarter of `--disk-reserve` is less.
const RELIEF_BYTES_MIN: u64 = 4 << 20;

/// What the snapshots remember about the disk.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    /// A snapshot waits for space.
    pub(super) is_awaited: bool,
    /// The length of the spare file over which the current snapshot is written, bytes.
    pub(super) reused_bytes: u64,
    /// When the [`DiskLimits`] are computed next.
    pub(super) measure_at: Time,
    /// The amount of data to delete that was last logged, bytes.
    logged_excess: u64,
    /// Whether the other data left the cache no space at the last measurement.
    starves_cache: bool,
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

    /// The size of the files that a snapshot of `slot` replaces, without those that are already being removed.
    fn replaced_bytes(&self, slot: Slot, storage: &Storage<Fs>) -> u64 {
        let snapshots: u64 = self.kept.iter().filter(|kept| kept.slot < slot).map(|kept| kept.bytes).sum();
        snapshots + storage.wal().bytes_upto(slot).saturating_sub(storage.wal().bytes_upto(self.needed))
    }

    /// On a short disk, a snapshot of `slot` is worth its writing if it is smaller than this. Otherwise 0.
    pub(super) fn relief_bytes(&self, slot: Slot, context: &TurnContext<'_, Fs>) -> u64 {
        if self.retired.has_room() {
            return 0;
        }
        // Without the margins, each write would cause another snapshot.
        let margin = RELIEF_BYTES_MIN.min(context.machine.settings().disk_reserve / 4);
        self.replaced_bytes(slot, context.storage).saturating_sub(margin) / 5 * 4
    }

    /// The free space of the disk. The spare snapshot file counts as free.
    fn free_bytes(&self, storage: &Storage<Fs>) -> Result<u64, Fatal> {
        let files = storage.files();
        let free = files.free_bytes().map_err(|source| failed(Failure::new("ask", files.directory(), source)))?;
        Ok(free.saturating_add(self.retired.spare_bytes()))
    }

    /// The space that the disk lacks for a snapshot of `slot` that takes `bytes`; 0: it fits.
    pub(super) fn lacking_bytes(&self, slot: Slot, bytes: u64, context: &TurnContext<'_, Fs>) -> Result<u64, Fatal> {
        let is_relief = bytes < self.relief_bytes(slot, context);
        let reserve = if is_relief { 0 } else { context.machine.settings().disk_reserve };
        Ok(bytes.saturating_add(reserve).saturating_sub(self.free_bytes(context.storage)?))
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
            context.note(Note::SnapshotPutOff { bytes: self.expected_bytes(context.machine) });
        }
        self.not_before = context.now + SNAPSHOT_RETRY_AFTER;
    }

    /// Gives up the fallback, unless there is none or it takes less than `bytes_min`.
    pub(super) fn drop_fallback(&mut self, bytes_min: u64, context: &TurnContext<'_, Fs>) -> bool {
        let is_enough = self.replaced_bytes(self.newest_slot(), context.storage) >= bytes_min.max(1);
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
            context.outgoing.push((Remote::Peer(peer), Transfer::Ask { slot, offset: OFFSET_OF_NO_BYTE, length: 1 }));
        }
    }

    /// A peer with a full log needs a snapshot after `slot`. Takes one if there is none, or if the data has shrunk since.
    pub(super) fn on_full_peer(&mut self, slot: Slot, machine: &Machine) {
        let is_outdated = self.newest_slot() <= slot || self.expected_bytes(machine) < self.newest_bytes() / 8 * 7;
        if is_outdated && self.write.is_none() {
            self.request();
        }
    }

    /// Tells the machine what the disk can hold, and the operator if that is too little.
    pub(super) fn measure_disk(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        // Files that are being removed count neither as free nor as used.
        if self.has_to_remove(context.storage) {
            return Ok(());
        }
        self.disk.measure_at = context.now + FREE_SPACE_EVERY;
        // The disk may have become short just after the last snapshot, and then refuses the write that would cause the next.
        if !self.retired.has_room() && context.machine.state().snapshot_slot() == self.newest_slot() {
            self.drop_fallback(0, context);
        }
        let (state, wal) = (context.machine.state(), context.storage.wal());
        let reserve = context.machine.settings().disk_reserve;
        let free = self.free_bytes(context.storage)?.saturating_add(self.unfinished_bytes() + wal.spare_bytes());
        let files = wal.bytes() + self.kept.iter().map(|kept| kept.bytes).sum::<u64>();
        let disk = free.saturating_add(files).saturating_sub(reserve);
        // `directory-is-bounded`, solved for the data. A disk below that bound still holds a little.
        let data_bytes = (disk.saturating_sub(self.snapshot_bytes.saturating_mul(6)) / 4).max(disk / 16);
        let fitting_bytes = free.saturating_add(self.replaced_bytes(self.newest_slot(), context.storage));
        // An ordinary snapshot fits beside the reserve.
        let ordinary_bytes = if self.retired.has_room() { 0 } else { free.saturating_sub(reserve) };
        let relief_bytes = self.relief_bytes(state.applied(), context).min(fitting_bytes).max(ordinary_bytes);

        let excess = if relief_bytes > 0 { state.usage().saturating_sub(relief_bytes) } else { 0 };
        if excess == 0 {
            self.disk.logged_excess = 0;
        } else if excess.abs_diff(self.disk.logged_excess) > excess / 8 {
            self.disk.logged_excess = excess;
            let [delete, add] = [excess, excess.saturating_add(reserve)].map(round_size);
            log::warn!("the disk is too full for a snapshot: delete about {delete} of data, or add {add} of space");
        }
        let starves_cache = !state.cache().prefixes.is_empty() && state.usage() - state.cache().bytes() > data_bytes;
        if starves_cache && !self.disk.starves_cache {
            log::warn!(
                "the cache keeps nothing while this node leads: the other data exceeds the {} that its disk can hold",
                round_size(data_bytes)
            );
        }
        self.disk.starves_cache = starves_cache;
        context.machine.disk = DiskLimits { data_bytes, relief_bytes };
        Ok(())
    }
}
