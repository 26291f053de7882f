//! Verifies backups, and starts new clusters from them. A backup is a snapshot file outside of any data directory.
//!
//! A restored directory contains one snapshot and nothing else. The snapshot belongs to no cluster yet (its cluster id
//! is 0). The first start of a node creates identity, incarnation and log, and records slot and digest of the snapshot
//! as its base in the roster. So the new cluster gets another id than the old one. Invariants:
//! * `restore-keeps-keys`: The keys of a restored snapshot are those of the backup, with their revisions and deadlines.
//!   Log time and slot continue from there, and the first leader counts the backup's age as downtime. All nodes restored
//!   from one backup have the same bytes.
//! * `restore-raises-revision`: Every change in the new cluster has a higher revision than any in the old one. The first
//!   leader raises the revision to a value derived from the date (`kv::Timeline`). The operator can set a higher minimum.
//! * `restore-drops-sessions`: A restored snapshot contains no configuration, no session and no record of a client. A
//!   late request from a client of the old cluster is refused, because it names another cluster or a session that does
//!   not exist, and never runs.
//!
//! If a restored cluster kept sessions and client records, a late write from an old client could run a second time.
//!
//! The first stamped entry raises the revision to its date in microseconds, and clients are served only after that. The
//! date cannot be stored in the restored files, because nodes are restored separately. If wall clocks are correct and
//! revisions average under a million per second, no version or fencing token of an earlier cluster exceeds one of the
//! new cluster. That needs protocol version 3, so an older backup is restored in that version.
//!
//! Not here: how a backup is fetched from a running node (`cli::backup`), a restore that fails (`restore`), and when
//! nodes agree on a base (`machine::identity`).

use super::error::{Damage, DamageKind, Failure, OpenError};
use super::files::{File, Files};
use super::snapshot::{Header, SnapshotReader, SnapshotWriter, TRAILER_BYTES, publish, temporary_name};
use crate::kv::digest::{Digest, of_encoded};
use crate::kv::item::{ItemRef, Summary};
use crate::kv::snapshot::Checker;
use crate::kv::{FlushedVersions, REVISION_GAP};
use crc32fast::Hasher;
use std::io::IoSlice;
use synod_proto::cluster_config::{ClusterConfig, StoredConfig};
use synod_proto::versions::Capability;
use synod_proto::wire::bytes::COUNT_MAX;

/// The restored file is synced after each piece of this size.
const SYNC_BYTES: u64 = 8 << 20;

/// The highest minimum revision of a restore. Revisions stay below 2^53 for 7 trillion more changes, so that programs
/// which read JSON numbers as doubles compare them correctly.
pub const MIN_REVISION_MAX: u64 = 9_000_000_000_000_000;

/// A backup that was read to its end and verified.
#[derive(Clone, Debug)]
pub struct Proven {
    /// The header of the backup.
    pub header: Header,
    /// Its summary without the keys that a flush has made absent, but had not removed yet.
    pub unflushed: Summary,
    /// The header of the snapshot that the new cluster begins with.
    pub(super) beginning: Header,
    /// The users and settings of that snapshot, if the backup has any.
    cluster_config: Option<StoredConfig>,
}

/// What the operator chooses for a restored cluster. Nodes with different choices cannot found a cluster together.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// All changes of the new cluster have higher revisions.
    pub min_revision: u64,
    /// Replaces the backup's users and settings, if it has any. `None`: they stay.
    pub cluster_config: Option<ClusterConfig>,
}

/// The header of a backup, and its users and settings. It reads only as far as it must, and proves nothing.
pub fn cluster_config<F: File>(file: F, path: &str) -> Result<(Header, Option<ClusterConfig>), OpenError> {
    let mut reader = SnapshotReader::over(file, path)?;
    let header = reader.header().clone();

    // Only configurations precede the table.
    let mut found = None;
    let mut is_past = false;
    while !is_past {
        let at = reader.at();
        let Some(block) = reader.next_block()? else { break };
        let read = block.for_each(|item| {
            is_past |= !matches!(item, ItemRef::Configuration(_));
            if let ItemRef::ClusterConfig(stored) = item {
                found = Some(stored.config.clone());
            }
            Ok(())
        });
        read.map_err(|what| reader.damage(at, what))?;
    }
    Ok((header, found))
}

/// Reads a backup to its end and verifies every checksum, the order and number of its items, and the digest of its
/// content. Keeps one block in memory.
pub fn prove<F: File>(file: F, path: &str) -> Result<Proven, OpenError> {
    prove_with(file, path, &Choices::default())
}

/// Like [`prove`], for a new cluster with these choices.
pub fn prove_with<F: File>(file: F, path: &str, choices: &Choices) -> Result<Proven, OpenError> {
    let mut reader = SnapshotReader::over(file, path)?;
    let header = reader.header().clone();
    let restored = restored(header.summary, choices.min_revision).ok_or_else(|| {
        let what = format!("its revision {} is too high to start a new cluster", header.summary.revision);
        reader.damage(0, what)
    })?;

    // One pass checks the backup as it is, and computes the summary of its data alone, which the new cluster gets.
    let mut whole = Checker::new(header.summary);
    let mut keys = Checker::new(restored);
    let mut flushed = FlushedKeys::default();
    let mut cluster_config = None;
    loop {
        let at = reader.at();
        let Some(block) = reader.next_block()? else {
            whole.finish().map_err(|error| reader.damage(at, error.to_string()))?;
            break;
        };
        let checked = block.for_each(|item| {
            flushed.add(item);
            let among_keys = match item {
                ItemRef::ClusterConfig(saved) => {
                    let chosen = cluster_config.insert(choices.table(saved, &header.summary));
                    keys.add(ItemRef::ClusterConfig(chosen))
                }
                _ if item.is_data() => keys.add(item),
                _ => Ok(()),
            };
            whole.add(item).and(among_keys).map_err(|error| error.to_string())
        });
        checked.map_err(|what| reader.damage(at, what))?;
    }

    let mut summary = keys.found(); // `restore-drops-sessions`
    if let Some(stored) = &cluster_config {
        let mut digest = Digest::resume(summary.digest);
        digest.word(of_encoded(stored));
        summary.digest = digest.value();
    }

    let beginning = Header { cluster_id: 0, summary, config: 0, members: Vec::new(), taken_unix_ms: 0 };
    let unflushed = Summary {
        keys: header.summary.keys - flushed.keys,
        bytes: header.summary.bytes - flushed.bytes,
        ..header.summary
    };
    Ok(Proven { header, unflushed, beginning, cluster_config })
}

impl Choices {
    /// The table of the new cluster, for a backup with this table and summary.
    fn table(&self, saved: &StoredConfig, summary: &Summary) -> StoredConfig {
        match &self.cluster_config {
            Some(chosen) if *chosen != saved.config => StoredConfig::after(Some(saved), summary.slot, chosen.clone()),
            _ => saved.clone(),
        }
    }
}

/// Counts the flushed keys among the items of a snapshot.
#[derive(Default)]
struct FlushedKeys {
    versions: FlushedVersions,
    /// Whether the last key is flushed.
    is_in_flushed_key: bool,
    keys: u64,
    bytes: u64,
}

impl FlushedKeys {
    fn add(&mut self, item: ItemRef<'_>) {
        match item {
            ItemRef::Flush(_) | ItemRef::PrefixDelete(_) => self.versions.add(item),
            ItemRef::Key { key, value, .. } => self.add_key(key, value.version, value.value.len()),
            ItemRef::Collection { key, head } => self.add_key(key, head.version, 0),
            ItemRef::Element { subkey, value } if self.is_in_flushed_key => {
                self.bytes += (subkey.len() + value.len()) as u64;
            }
            _ => {}
        }
    }

    fn add_key(&mut self, key: &[u8], version: u64, value_bytes: usize) {
        self.is_in_flushed_key = self.versions.has(key, version);
        if self.is_in_flushed_key {
            self.keys += 1;
            self.bytes += (key.len() + value_bytes) as u64;
        }
    }
}

/// The summary with which the new cluster begins (`restore-raises-revision`). `None`: the revision would be too high.
/// The digest depends on the revision and the date, so nodes that were restored to different ones cannot found a cluster
/// together.
fn restored(backup: Summary, min_revision: u64) -> Option<Summary> {
    let revision = backup.revision.max(min_revision);
    if revision > COUNT_MAX - REVISION_GAP {
        return None;
    }

    let version = backup.version.max(Capability::Timeline.version());
    let timeline = backup.timeline.restored();
    let mut digest = Digest::resume(backup.digest);
    digest.word(revision);
    digest.word(timeline.unix_ms);
    Some(Summary { version, revision, timeline, digest: digest.value(), ..backup })
}

/// Writes the date into the header of a backup. Formats 1 and 2 have no such field and stay as they are, so that older
/// releases can read them.
///
/// The checksum of the file is adjusted by the difference between the headers. Computing it again would hide damage.
pub fn set_date<F: File>(file: F, path: &str, unix_ms: u64) -> Result<(), OpenError> {
    let reader = SnapshotReader::over(file, path)?;
    let mut header = reader.header().clone();
    let length = reader.length();
    let old = header.encode();
    header.taken_unix_ms = unix_ms;
    let new = header.encode();
    if length < (new.len() + TRAILER_BYTES) as u64 {
        return Err(reader.damage(reader.at(), "the trailer is missing".into()));
    }

    let mut file = reader.into_file();
    let mut stated = [0; 4];
    let crc_at = length - stated.len() as u64;
    let read = file.read_exact_at(&mut stated, crc_at);
    read.map_err(|source| Failure::new("read", path, source))?;

    let mut crc = Hasher::new_with_initial(crc32fast::hash(&old) ^ crc32fast::hash(&new));
    let rest = crc_at - new.len() as u64;
    crc.combine(&Hasher::new_with_initial_len(u32::from_be_bytes(stated), rest));

    let write_failed = |source| Failure::new("write to", path, source);
    file.write_all_at(&mut [IoSlice::new(&new)], 0).map_err(write_failed)?;
    file.write_all_at(&mut [IoSlice::new(&crc.finalize().to_be_bytes())], crc_at).map_err(write_failed)?;
    Ok(())
}

/// The error for a file that is whole but is not the backup that it is said to be.
pub fn not_what_it_says(path: &str, what: String) -> OpenError {
    OpenError::Damage(Damage { file: path.to_owned(), offset: 0, kind: DamageKind::SnapshotHeader, what })
}

/// Makes `files` the directory of a node of a new cluster, from a verified backup. The directory must be empty or
/// missing. [`Restore`](super::restore::Restore) keeps nodes away from it meanwhile.
///
/// # Errors
/// Any [`OpenError`]; the directory must not be started after one.
pub fn begin_cluster<F: File, Fs: Files>(file: F, path: &str, proven: &Proven, files: &Fs) -> Result<(), OpenError> {
    let directory = files.directory();
    let made = files.create_directory();
    made.map_err(|source| OpenError::CannotWrite { directory, source })?;
    let written = write_keys(file, path, proven, files);
    if written.is_err() {
        let half_made = temporary_name(proven.header.summary.slot);
        // This frees the space. A repeated restore would remove it as well.
        files.remove(&half_made).unwrap_or_default();
    }
    written
}

/// Copies the data of a proven backup, without its sessions and clients, into a published snapshot in `files`.
fn write_keys<F: File, Fs: Files>(file: F, path: &str, proven: &Proven, files: &Fs) -> Result<(), OpenError> {
    let mut reader = SnapshotReader::over(file, path)?;
    let mut writer = SnapshotWriter::begin(files, &proven.beginning)?;

    loop {
        let at = reader.at();
        let Some(block) = reader.next_block()? else { break };

        // The callback can only report damage of the backup, so a failure of the writer is passed out in `failed`.
        let mut failed: Option<Failure> = None;
        let given = block.for_each(|item| {
            if let (ItemRef::ClusterConfig(_), Some(chosen)) = (item, &proven.cluster_config) {
                writer.add(ItemRef::ClusterConfig(chosen));
            } else if item.is_data() {
                writer.add(item);
            }
            if writer.room() == 0
                && let Err(failure) = writer.write_block()
            {
                failed = Some(failure);
                return Err("it cannot be copied".into());
            }
            Ok(())
        });

        if let Some(failure) = failed {
            return Err(failure.into());
        }
        given.map_err(|what| reader.damage(at, what))?;
        if writer.unsynced() >= SYNC_BYTES {
            writer.sync()?;
        }
    }

    writer.finish()?;
    writer.sync()?;
    Ok(publish(files, writer.slot())?)
}

#[cfg(test)]
mod tests {
    use super::super::sim::SimDisk;
    use super::super::snapshot::tests::{state, state_of_version_2, state_of_version_3, write};
    use super::super::snapshot::{Loading, snapshot_name};
    use super::*;
    use crate::kv::testing::Programs;
    use crate::kv::{Action, Effect, Op, State, Txn};
    use std::time::Duration;
    use synod_paxos::Slot;

    fn proven(disk: &SimDisk, slot: Slot) -> Result<Proven, OpenError> {
        prove(disk.open(&snapshot_name(slot)).unwrap(), "out.snap")
    }

    fn restore(disk: &SimDisk, slot: Slot, target: &SimDisk) -> Result<(), OpenError> {
        let file = disk.open(&snapshot_name(slot)).unwrap();
        begin_cluster(file, "out.snap", &proven(disk, slot)?, target)
    }

    #[test]
    fn a_restored_directory_has_the_keys_and_no_session_and_is_of_no_cluster() {
        for state in [state(3000, 300), state_of_version_2(3000, 300), state_of_version_3(3000, 300)] {
            check_restored(state);
        }
    }

    #[test]
    fn a_restored_directory_has_the_leases() {
        let mut log = Programs::new();
        let actions = [Action::grant("l", Duration::from_secs(9)), Action::put_with_lease("k", "", "l")];
        log.write(Op::Txn(Box::new(Txn::default().then(actions))));
        let disk = SimDisk::new(1);
        let target = SimDisk::new(2);
        let slot = write(&disk, &mut log.state);
        restore(&disk, slot, &target).unwrap();
        let loading = Loading::begin(&target, &snapshot_name(slot), State::new()).unwrap();
        let (_, restored) = loading.finish().unwrap();
        assert_eq!((restored.leases(), restored.expiring_keys()), (1, 1));
        assert_eq!(restored.next_expiry(), log.state.next_expiry());
    }

    #[test]
    fn flushed_keys_are_left_out_of_the_counts() {
        let mut log = Programs::new();
        log.state.raise_version(Capability::Flushes.version());
        let puts = (0..1_000).map(|number| Action::put(number.to_string(), "old"));
        log.write(Op::Txn(Box::new(Txn::default().then(puts.chain([Action::put("__db1__:k", "v")])))));
        log.run(|view| {
            view.emit(Effect::Create { key: b"set", kind: 1 }).unwrap();
            view.emit(Effect::Insert { key: b"set", subkey: b"member", value: b"" }).unwrap();
        });
        log.run(|view| view.emit(Effect::Flush { databases: 1 }).unwrap());

        let disk = SimDisk::new(1);
        let proven = proven(&disk, write(&disk, &mut log.state)).unwrap();
        assert_eq!(proven.header.summary.keys, 502);
        assert_eq!((proven.unflushed.keys, proven.unflushed.bytes), (1, 10));
    }

    fn check_restored(mut state: State) {
        let disk = SimDisk::new(1);
        let target = SimDisk::new(2);
        let slot = write(&disk, &mut state);
        restore(&disk, slot, &target).unwrap();
        target.crash();
        let loading = Loading::begin(&target, &snapshot_name(slot), State::new()).unwrap();
        let (header, restored) = loading.finish().unwrap();
        let Summary { sessions, clients, .. } = header.summary;
        assert_eq!((header.cluster_id, sessions, clients), (0, 0, 0));
        assert_eq!(restored.keys(), state.keys());
        assert_eq!(restored.get(b"key-000001"), state.get(b"key-000001"));
        let times = |state: &State| (state.log_time(), state.expiring_keys(), state.next_expiry());
        assert_eq!(times(&restored), times(&state), "times to live go on");
        assert_eq!(
            (restored.applied(), restored.version(), restored.revision()),
            (state.applied(), 3, state.revision())
        );
        assert!(restored.timeline().is_restored, "its first leader raises the revision");
        assert_eq!(restored.timeline().unix_ms, state.timeline().unix_ms);
        assert_ne!(restored.digest(), state.digest(), "another base than an older build makes");
        let again = SimDisk::new(3);
        restore(&disk, slot, &again).unwrap();
        let bytes = |disk: &SimDisk| disk.contents(&snapshot_name(slot));
        assert_eq!(bytes(&target), bytes(&again), "every node begins with the same bytes");
    }

    #[test]
    fn a_minimum_revision_only_raises_and_is_part_of_the_base() {
        let disk = SimDisk::new(1);
        let mut state = state_of_version_2(40, 100);
        let slot = write(&disk, &mut state);
        let restored_with = |min_revision| {
            let open = || disk.open(&snapshot_name(slot)).unwrap();
            let target = SimDisk::new(2);
            let proven = prove_with(open(), "out.snap", &Choices { min_revision, ..Choices::default() }).unwrap();
            begin_cluster(open(), "out.snap", &proven, &target).unwrap();
            let loading = Loading::begin(&target, &snapshot_name(slot), State::new()).unwrap();
            let (_, restored) = loading.finish().unwrap();
            (restored.revision(), restored.digest())
        };
        let plain = restored_with(0);
        let raised = restored_with(MIN_REVISION_MAX);
        assert_eq!(restored_with(5), plain);
        assert_eq!(raised.0, MIN_REVISION_MAX);
        assert_ne!(raised.1, plain.1, "nodes with different revisions found no cluster");
    }

    #[test]
    fn only_format_3_takes_a_date_which_hides_no_damage_and_is_not_restored() {
        const DATE: u64 = 1_800_000_000_000;
        let date = |disk: &SimDisk, name: &str| set_date(disk.open(name).unwrap(), "out.snap", DATE).unwrap();
        for mut state in [state(40, 100), state_of_version_2(40, 100)] {
            let disk = SimDisk::new(1);
            let name = snapshot_name(write(&disk, &mut state));
            let before = disk.contents(&name);
            date(&disk, &name);
            assert_eq!(disk.contents(&name), before);
        }
        let disk = SimDisk::new(1);
        let slot = write(&disk, &mut state_of_version_3(40, 100));
        let name = snapshot_name(slot);
        let dated = disk.fork();
        let bad = disk.fork();
        date(&dated, &name);
        assert_eq!(proven(&dated, slot).unwrap().header.taken_unix_ms, DATE);
        let restored = |backup| {
            let target = SimDisk::new(2);
            restore(backup, slot, &target).unwrap();
            target.contents(&name)
        };
        assert_eq!(restored(&dated), restored(&disk));
        assert!(bad.flip_bit(&name, disk.contents(&name).unwrap().len() as u64 - 1, 0));
        date(&bad, &name);
        assert!(matches!(proven(&bad, slot), Err(OpenError::Damage(_))));
    }

    #[test]
    fn a_backup_with_any_flipped_bit_is_refused_by_name_and_makes_nothing() {
        let disk = SimDisk::new(1);
        let slot = write(&disk, &mut state(40, 100));
        let name = snapshot_name(slot);
        let length = disk.contents(&name).unwrap().len() as u64;
        for offset in 0..length {
            let bad = disk.fork();
            assert!(bad.flip_bit(&name, offset, (offset % 8) as u8));
            match proven(&bad, slot) {
                Err(OpenError::Damage(damage)) => assert_eq!(damage.file, "out.snap"),
                other => panic!("flipped at {offset}: {other:?}"),
            }
        }
    }
}
