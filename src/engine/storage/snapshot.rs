//! Snapshot files: the replicated state as of one slot, whole or refused.
//!
//! `snap-<slot>.snap` contains a header (cluster, members, slot, digests, counts), blocks of items (`wire::state`) with
//! a checksum over the head and one over the items, and a trailer with the digest of the content and a checksum over
//! everything before it. The bytes depend on the state alone: two nodes that take a snapshot at the same slot write the
//! same file. `docs/internals/file-formats.md` has the layout. Invariants:
//! * `named-snapshot-is-whole`: A file with a final name is whole. It is written under a temporary name and synced
//!   before it is renamed. So any fault in it is damage.
//! * `snapshot-memory-is-bounded`: One block is in memory at a time, and no length is used before it is checked.
//!
//! [`SnapshotWriter`] writes a snapshot, [`SnapshotReader`] reads one, and [`Loading`] builds a state from it. Not
//! here: when to take a snapshot (`snapshots`), and the meaning of the items (`kv::snapshot`).

mod layout;
mod load;
mod newest;
mod reader;
#[cfg(test)]
pub(super) mod tests;
mod writer;

pub use super::file_names::{snapshot_name, snapshot_of, temporary_name};
pub(crate) use layout::BLOCK_BYTES_MAX;
#[cfg(test)]
pub(crate) use layout::SNAPSHOT_FORMAT;
pub use layout::{BLOCK_BYTES, BLOCK_HEAD_BYTES, Header, SNAPSHOT_MAGIC, TRAILER_BYTES};
pub(super) use layout::{BLOCK_MAGIC, BlockHead, HEADER_BYTES_MAX, TRAILER_MAGIC, Trailer, check_header, check_prefix};
pub use load::Loading;
pub use newest::Restart;
pub use reader::{Block, SnapshotReader};
pub use writer::SnapshotWriter;

use super::directory::{names, rename, sync_directory};
use super::error::Failure;
use super::files::Files;
use synod_paxos::Slot;

/// Default growth of the log between two snapshots, bytes.
pub(crate) const SNAPSHOT_BYTES: u64 = 64 << 20;

/// Gives a synced snapshot its final name (`named-snapshot-is-whole`). The name is durable afterwards.
pub fn publish<Fs: Files>(files: &Fs, slot: Slot) -> Result<(), Failure> {
    rename(files, &temporary_name(slot), &snapshot_name(slot))?;
    sync_directory(files)
}

/// Gives a snapshot its temporary name back, for good. Then the file may be shortened and removed.
pub(crate) fn withdraw<Fs: Files>(files: &Fs, slot: Slot) -> Result<(), Failure> {
    rename(files, &snapshot_name(slot), &temporary_name(slot))?;
    sync_directory(files)
}

/// All snapshots in a directory, the newest first, damaged ones included.
pub fn list<Fs: Files>(files: &Fs) -> Result<Vec<Slot>, Failure> {
    let mut slots: Vec<Slot> = names(files)?.iter().filter_map(|name| snapshot_of(name)).collect();
    slots.sort_unstable_by(|a, b| b.cmp(a));
    Ok(slots)
}
