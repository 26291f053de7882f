//! Truncation: removes segments that have no entry after the older snapshot, one in each turn.
//!
//! First a CHECKPOINT record is appended. It repeats what agreement still needs from these segments, and names the
//! first segment to keep. After it is synced, the oldest segment is removed, and the directory is synced before the
//! next one. So a crash never leaves a gap. At a start, the log must prove that it may begin where it does: if its
//! first segment is not number 1, a CHECKPOINT in it must allow that, and a snapshot must cover everything before.
//!
//! Removed segments are kept as spares up to a bound that the caller sets. Others are deleted in steps.
//!
//! Not here: which snapshots exist (`snapshot`), and when to truncate (`crate::snapshots`).

use super::super::directory::{remove, rename, sync_directory};
use super::super::error::{Failure, OpenError, StorageError, unless_missing};
use super::super::files::{File, Files};
use super::super::segment::{segment_name, temporary_name};
use super::super::unit::Position;
use super::Wal;
use std::collections::BTreeMap;
use synod_paxos::Slot;
use synod_proto::wire::Record;

/// Removed segments of full size, by number, under their temporary names. New segments reuse them.
#[derive(Debug, Default)]
pub(super) struct Spares {
    segments: Vec<u32>,
    /// Segments to delete, with their remaining length.
    to_delete: Vec<(u32, u64)>,
    /// Maximum total size of the spares that are kept.
    bytes_max: u64,
    /// Segments up to this one were found damaged, and their disk space is not reused.
    damaged: u32,
}

impl Spares {
    pub(super) fn take(&mut self) -> Option<u32> {
        self.segments.pop()
    }

    pub(super) fn is_any(&self) -> bool {
        !self.segments.is_empty()
    }

    pub(super) fn count(&self) -> u64 {
        self.segments.len() as u64
    }

    /// Whether a segment is known to be damaged.
    pub(super) fn is_damaged(&self, segment: u32) -> bool {
        segment <= self.damaged
    }

    /// Records that segments up to this one are damaged.
    pub(super) fn note_damaged(&mut self, upto: u32) {
        self.damaged = self.damaged.max(upto);
    }
}

/// What truncation knows about the log.
#[derive(Debug, Default)]
pub(super) struct Truncation {
    /// The highest slot of an entry in each segment.
    highest: BTreeMap<u32, Slot>,
    /// A start needs a snapshot of this slot or a later one. Found when the log was read back.
    needs: Slot,
    /// Whether a CHECKPOINT allows the log to begin where it does. Found when the log was read back.
    is_allowed: bool,
    /// The first segment to keep, from a CHECKPOINT that is not synced yet.
    appended: Option<u32>,
    /// The first segment to keep, from a synced CHECKPOINT.
    keep: u32,
}

impl Truncation {
    /// Records that `segment` has an entry of `slot`.
    pub(super) fn note_slot(&mut self, segment: u32, slot: Slot) {
        let highest = self.highest.entry(segment).or_default();
        *highest = (*highest).max(slot);
    }

    /// Handles a record that was read back from a log whose first segment is `first`.
    pub(super) fn note_recovered(&mut self, record: &Record, first: u32) {
        match record {
            Record::Installed { slot } => self.needs = self.needs.max(*slot),
            // Only the first CHECKPOINT that allows this beginning counts, since it needs the oldest snapshot. Later
            // ones may not have removed any segment yet.
            Record::Checkpoint { segment, slot, .. } if first > 1 && *segment >= first && !self.is_allowed => {
                self.is_allowed = true;
                self.needs = self.needs.max(*slot);
            }
            _ => {}
        }
    }

    /// Handles appended records.
    pub(super) fn note_appended(&mut self, records: &[Record]) {
        for record in records {
            if let Record::Checkpoint { segment, .. } = record {
                self.appended = self.appended.max(Some(*segment));
            }
        }
    }

    /// Everything appended is durable. A later checkpoint never takes back what an earlier one allowed.
    pub(super) fn note_synced(&mut self) {
        self.keep = self.appended.take().unwrap_or_default().max(self.keep);
    }
}

impl<Fs: Files> Wal<Fs> {
    /// Checks that the log itself allows a beginning other than segment 1.
    pub(super) fn check_beginning(&self, first: u32) -> Result<(), OpenError> {
        if first == 1 || self.truncation.is_allowed {
            return Ok(());
        }
        let reason = format!(
            "the log begins with {}, but has no record that earlier segments were deleted on purpose",
            segment_name(first)
        );
        let file = self.files.path(&segment_name(first - 1));
        Err(OpenError::Missing { file, reason })
    }

    /// A start needs a snapshot of this slot or a later one; 0: none.
    pub fn needs(&self) -> Slot {
        self.truncation.needs
    }

    /// Number of the first segment.
    pub(crate) fn first_segment(&self) -> u32 {
        *self.segments.keys().next().expect("a log has a segment")
    }

    /// The segments that no synced CHECKPOINT has given up.
    pub(in crate::storage) fn needed_segments(&self) -> impl Iterator<Item = u32> {
        self.segments.range(self.truncation.keep..).map(|(segment, _)| *segment)
    }

    /// Bytes of all segments, including the one ahead.
    pub fn bytes(&self) -> u64 {
        self.segments.values().map(|size| u64::from(*size)).sum()
    }

    /// Bytes of the segments that a snapshot of `slot` replaces.
    pub(crate) fn bytes_upto(&self, slot: Slot) -> u64 {
        self.segments.range(..self.first_to_keep(slot, slot, 0)).map(|(_, size)| u64::from(*size)).sum()
    }

    /// Bytes of the segments that a CHECKPOINT has given up, and that wait for their removal.
    pub(crate) fn truncated_bytes(&self) -> u64 {
        self.segments.range(..self.truncation.keep).map(|(_, size)| u64::from(*size)).sum()
    }

    /// Bytes of the spare segments.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.spares.count() * u64::from(self.segment_bytes)
    }

    /// Bytes from `from`, or from the first segment if `from` was removed, to the end of the log.
    pub(crate) fn bytes_from(&self, from: Position) -> u64 {
        let Some(end) = self.end() else { return 0 };
        let behind = self.segments.range(from.segment..end.segment);
        let whole: u64 = behind.map(|(_, size)| u64::from(*size)).sum();
        let begun = if self.segments.contains_key(&from.segment) {
            u64::from(from.offset)
        } else {
            0
        };
        (whole + u64::from(end.offset)).saturating_sub(begun)
    }

    /// Bytes from the entry after `slot` to the end of the log.
    pub(crate) fn bytes_after(&self, slot: Slot) -> u64 {
        self.index.get(slot.next()).map_or(0, |place| self.bytes_from(place.at))
    }

    /// The position of the entry of `slot`, or the beginning of the log if it has none.
    pub fn place_of(&self, slot: Slot) -> Position {
        let begin = Position { segment: self.first_segment(), offset: 0 };
        self.index.get(slot).map_or(begin, |place| place.at)
    }

    /// The slots above `above` whose entries are in segments up to this one.
    pub(crate) fn slots_up_to_segment(&self, segment: u32, above: Slot) -> Vec<Slot> {
        let places = self.index.above(above);
        let found = places.filter(|(_, place)| place.at.segment <= segment);
        found.map(|(slot, _)| slot).collect()
    }

    /// The first segment to keep if this node no longer needs entries up to `slot`, and its peers none up to `wanted`.
    /// At most `extra_bytes` are kept for the peers.
    pub(crate) fn first_to_keep(&self, slot: Slot, wanted: Slot, extra_bytes: u64) -> u32 {
        let highest = |segment| self.truncation.highest.get(&segment).copied().unwrap_or_default();
        let tip = self.end().map_or(1, |end| end.segment);
        let mut older = self.segments.range(..tip);
        let mut keep = older.find(|(segment, _)| highest(**segment) > slot).map_or(tip, |(segment, _)| *segment);

        // Older segments with entries that peers still want stay too, as far as `extra_bytes` allows.
        let mut extra = 0;
        for (&segment, &size) in self.segments.range(..keep).rev() {
            extra += u64::from(size);
            if highest(segment) <= wanted || extra > extra_bytes {
                break;
            }
            keep = segment;
        }
        keep
    }

    /// Whether a synced CHECKPOINT allows the removal of the oldest segment, and no restarting acceptor is reading the
    /// log.
    pub(crate) fn can_remove(&self) -> bool {
        self.first_segment() < self.truncation.keep && self.reread.is_none()
    }

    /// Sets how many bytes of spare segments are kept for reuse.
    pub(crate) fn keep_spares(&mut self, bytes_max: u64) {
        self.spares.bytes_max = bytes_max;
    }

    /// Whether segments must be deleted: there are more spares than are kept, or some cannot be reused.
    pub(crate) fn has_spares_to_drop(&self) -> bool {
        !self.spares.to_delete.is_empty() || self.has_too_many_spares()
    }

    fn has_too_many_spares(&self) -> bool {
        self.spare_bytes() > self.spares.bytes_max
    }

    /// Whether a removed segment becomes a spare.
    fn is_reusable(&self, segment: u32) -> bool {
        let spare_bytes = self.spare_bytes() + u64::from(self.segment_bytes);
        self.segments[&segment] == self.segment_bytes
            && !self.spares.is_damaged(segment)
            && spare_bytes <= self.spares.bytes_max
    }

    /// Shortens a segment to be deleted by `bytes_max`, or deletes the rest of it. Freeing a large file at once would
    /// take long.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn drop_spare(&mut self, bytes_max: u64) -> Result<(), StorageError> {
        if self.spares.to_delete.is_empty()
            && let Some(spare) = self.spares.take()
        {
            self.spares.to_delete.push((spare, self.segment_bytes.into()));
        }
        let Some((segment, length)) = self.spares.to_delete.last_mut() else {
            return Ok(());
        };

        let name = temporary_name(*segment);
        if *length > bytes_max {
            *length -= bytes_max;
            let cut = self.files.open(&name).and_then(|mut file| file.truncate(*length));
            match cut.map_err(|source| Failure::new("cut", self.files.path(&name), source)) {
                Err(failure) if failure.may_pass() => {} // a copy-on-write disk can still remove the whole file
                cut => return Ok(cut?),
            }
        }

        self.spares.to_delete.pop();
        unless_missing(remove(&self.files, &name))?;
        Ok(())
    }

    /// Removes the oldest segment, if that is allowed. Returns `None` if it is not, and otherwise whether this was the
    /// last segment that could be removed.
    ///
    /// # Errors
    /// [`StorageError::Failed`]: final.
    pub(crate) fn remove_next(&mut self) -> Result<Option<bool>, StorageError> {
        if !self.can_remove() {
            return Ok(None);
        }
        let first = self.first_segment();
        let end = self.tip()?.end; // refuses after a failure
        assert!(
            first < end.segment,
            "log-reaches-older-snapshot: removing segment {first} of a log that ends at {end}"
        );

        let name = segment_name(first);
        let is_spare = self.is_reusable(first);
        self.reader.close();
        let taken = unless_missing(rename(&self.files, &name, &temporary_name(first)))?;
        // A file may be overwritten only after the loss of its name is durable. Otherwise a crash could bring the name
        // back with other content.
        unless_missing(sync_directory(&self.files))?;

        let size = self.segments.remove(&first).unwrap_or_default();
        match taken {
            Some(()) if is_spare => self.spares.segments.push(first),
            Some(()) => self.spares.to_delete.push((first, size.into())),
            None => {} // the file was missing already
        }
        let highest = self.truncation.highest.remove(&first).unwrap_or_default();
        self.index.forget(first, highest);
        Ok(Some(first + 1 == self.truncation.keep))
    }
}
