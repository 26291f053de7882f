//! The names of the files in a data directory, and which file a name stands for.

use synod_paxos::Slot;

/// The name of the file that says who owns the directory.
pub const IDENTITY_NAME: &str = "IDENTITY";
/// The suffix of unfinished files. The next start removes them.
pub(super) const TEMPORARY_SUFFIX: &str = ".tmp";
/// The suffix of damaged files that were set aside for a later examination.
pub const DAMAGED_SUFFIX: &str = ".damaged";

/// The file that is damaged, as the node refers to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A segment of the log.
    Segment(u32),
    /// A snapshot.
    Snapshot(Slot),
    /// `IDENTITY`.
    Identity,
}

impl Place {
    /// The file with this name; `None` if the scrub does not read it.
    pub(super) fn of(name: &str) -> Option<Place> {
        match (segment_of(name), snapshot_of(name)) {
            (Some(segment), _) => Some(Place::Segment(segment)),
            (_, Some(slot)) => Some(Place::Snapshot(slot)),
            _ => (name == IDENTITY_NAME).then_some(Place::Identity),
        }
    }
}

/// The name of a segment's file.
pub fn segment_name(segment: u32) -> String {
    format!("wal-{segment:010}.log")
}

/// The number of the segment with this file name.
pub fn segment_of(name: &str) -> Option<u32> {
    let number = name.strip_prefix("wal-")?.strip_suffix(".log")?.parse().ok()?;
    (segment_name(number) == name).then_some(number)
}

/// The name of the snapshot up to `slot`.
pub fn snapshot_name(slot: Slot) -> String {
    format!("snap-{:020}.snap", slot.0)
}

/// The slot of the snapshot with this file name.
pub fn snapshot_of(name: &str) -> Option<Slot> {
    let slot = Slot(name.strip_prefix("snap-")?.strip_suffix(".snap")?.parse().ok()?);
    (snapshot_name(slot) == name).then_some(slot)
}

/// The name under which a file is set aside for good, with an `id` that no other file of its name gets.
pub(super) fn archived_name(name: &str, id: u64) -> String {
    format!("{name}.{id:016x}{DAMAGED_SUFFIX}")
}

/// The name that a file had before it got its [`archived_name`].
pub(super) fn before_archiving(name: &str) -> Option<&str> {
    let (before, id) = name.strip_suffix(DAMAGED_SUFFIX)?.rsplit_once('.')?;
    (archived_name(before, u64::from_str_radix(id, 16).ok()?) == name).then_some(before)
}

/// The name of a snapshot that is being written, fetched or removed.
pub fn temporary_name(slot: Slot) -> String {
    format!("{}{TEMPORARY_SUFFIX}", snapshot_name(slot))
}
