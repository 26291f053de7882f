//! The versions of the format of a data directory.

/// The newest format of a data directory that this build knows. A newer one is refused by name; see the versioning rules
/// of `protocol.md`. 1: a log from its first segment on. 2: snapshots, and the records that truncation needs. 3: the
/// bytes after the last unit of a segment need not be zeros. 4: entries and snapshots of version 2 of the protocol. 5:
/// those of version 3. 6: those of version 4. 7: those of version 5. 8: those of version 6. 9: those of version 7.
/// 10: those of version 8. 11: those of version 9.
pub const DISK_FORMAT: u32 = 11;
/// The format of a directory until version 2 of the protocol is in force ([`raise_format`](super::Storage::raise_format)). Builds that do not
/// know that version can open it.
pub(crate) const DISK_FORMAT_OF_VERSION_1: u32 = 3;
/// The format of a directory while version 2 is in force.
pub(crate) const DISK_FORMAT_OF_VERSION_2: u32 = 4;
/// The format of a directory while version 3 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_3: u32 = 5;
/// The format of a directory while version 4 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_4: u32 = 6;
/// The format of a directory while version 5 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_5: u32 = 7;
/// The format of a directory while version 6 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_6: u32 = 8;
/// The format of a directory while version 7 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_7: u32 = 9;
/// The format of a directory while version 8 is in force.
pub(super) const DISK_FORMAT_OF_VERSION_8: u32 = 10;
