//! A restore that fails at any point, the start of a node on what it leaves, and its repetition.

use crate::machine::Settings;
use crate::recover::{RecoverError, recover};
use crate::storage::restore::{self, MARKER_NAME, Restore, RestoreError};
use crate::storage::sim::{Fault, Op, SimDisk};
use crate::storage::snapshot::tests::{state, write};
use crate::storage::snapshot::{snapshot_name, temporary_name};
use crate::storage::testing::{open, options};
use crate::storage::{Files, OpenError, backup};
use synod_paxos::{NodeId, Slot};

/// A backup on a disk of its own.
struct Backup {
    shelf: SimDisk,
    name: String,
    keys: usize,
}

impl Backup {
    fn new(writes: u64) -> Backup {
        let shelf = SimDisk::new(0);
        let mut state = state(writes, 100);
        let name = snapshot_name(write(&shelf, &mut state));
        let keys = state.keys();
        Backup { shelf, name, keys }
    }

    /// The steps of `synod restore`.
    fn restore(&self, target: &SimDisk) -> Result<(), RestoreError> {
        let restore = Restore::begin(target.clone())?;
        let file = || self.shelf.open(&self.name).unwrap();
        restore.write(file(), "backup", &backup::prove(file(), "backup")?)?;
        restore.finish()
    }

    /// A node refuses the directory or has all keys, and a second restore succeeds.
    fn check_after_failure(&self, target: &SimDisk, case: &str) {
        match start(&target.fork()) {
            Ok(keys) => assert_eq!(keys, self.keys, "{case}"),
            Err(error) => assert!(matches!(error, OpenError::UnfinishedRestore { .. }), "{case}: {error}"),
        }
        self.restore(target).unwrap_or_else(|error| panic!("{case}: {error}"));
        target.crash();
        assert_eq!(target.list().unwrap(), [self.name.as_str()], "{case}");
        assert_eq!(start(target).unwrap(), self.keys, "{case}");
    }
}

/// The number of keys with which a node starts.
fn start(disk: &SimDisk) -> Result<usize, OpenError> {
    let settings = Settings {
        cluster_name: options().cluster_name,
        ..Settings::new(NodeId(1), vec![NodeId(1), NodeId(2), NodeId(3)])
    };
    match recover(disk.clone(), &options(), settings, |_| {}) {
        Ok((turn, _)) => Ok(turn.machine().state().keys()),
        Err(RecoverError::Directory(error)) => Err(error),
        Err(other) => panic!("{other}"),
    }
}

/// Creating the marker and syncing its name. Before that, the restore has not begun.
const STEPS_OF_MARKING: u64 = 2;

#[test]
fn a_crash_at_any_step_of_a_restore_leaves_all_keys_or_a_refused_directory() {
    let backup = Backup::new(40);
    let earlier = Backup::new(50);
    // An unfinished restore of a backup with a later slot, which a node would prefer.
    let unfinished = SimDisk::new(0);
    earlier.restore(&unfinished).unwrap();
    unfinished.create(MARKER_NAME).unwrap();
    unfinished.create(&temporary_name(Slot(7))).unwrap();
    unfinished.sync_directory().unwrap();
    for seed in 0..16 {
        for step in 1.. {
            let target = SimDisk::new(seed * 100 + step);
            if seed % 2 == 1 {
                for name in unfinished.list().unwrap() {
                    target.create(&name).unwrap();
                    target.overwrite(&name, 0, &unfinished.contents(&name).unwrap());
                }
                target.sync_directory().unwrap();
            }
            target.cut_power_after(step);
            if backup.restore(&target).is_ok() {
                assert!(step > 8, "a restore takes some operations");
                break;
            }
            if seed % 8 < 2 {
                target.kill();
            } else {
                target.crash();
            }
            if step > STEPS_OF_MARKING || !target.list().unwrap().is_empty() {
                backup.check_after_failure(&target, &format!("seed {seed}, step {step}"));
            }
        }
    }
}

#[test]
fn a_restore_can_be_repeated_after_any_failed_operation() {
    let backup = Backup::new(40);
    for op in [Op::Create, Op::Write, Op::Sync, Op::Rename, Op::Remove, Op::SyncDirectory] {
        for fault in [Fault::Io, Fault::NoSpace] {
            for nth in 1.. {
                let target = SimDisk::new(nth);
                target.fail(op, nth, fault);
                let restored = backup.restore(&target);
                if target.fired().is_empty() {
                    assert!(nth > 1, "a restore has no {op:?}");
                    break;
                }
                target.spare();
                if restored.is_ok() || (op, nth) != (Op::Create, 1) {
                    backup.check_after_failure(&target, &format!("{fault:?} at {op:?} {nth}"));
                }
            }
        }
    }
}

#[test]
fn a_bad_backup_marks_a_new_directory_and_spares_a_restored_one() {
    let good = Backup::new(40);
    let bad = Backup::new(40);
    let target = SimDisk::new(1);
    assert!(bad.shelf.flip_bit(&bad.name, 1000, 0));
    assert!(matches!(bad.restore(&target), Err(RestoreError::File(_))));
    target.crash();
    let refusal = start(&target).unwrap_err().to_string();
    assert!(refusal.contains("repeat `synod restore`"), "{refusal}");

    good.restore(&target).unwrap();
    assert!(matches!(bad.restore(&target), Err(RestoreError::File(_))));
    let other = Backup::new(50).restore(&target);
    assert!(matches!(other, Err(RestoreError::OtherSnapshot(_))), "{other:?}");
    assert_eq!(start(&target).unwrap(), good.keys);
}

#[test]
fn the_temporary_file_of_a_restore_without_a_marker_is_refused_too() {
    let target = SimDisk::new(1);
    target.create(&temporary_name(Slot(7))).unwrap();
    Backup::new(40).check_after_failure(&target, "no marker");
}

#[test]
fn a_node_refuses_a_restored_snapshot_that_is_damaged() {
    let backup = Backup::new(40);
    let target = SimDisk::new(1);
    backup.restore(&target).unwrap();
    assert!(target.flip_bit(&backup.name, 1000, 0));
    for attempt in 1..=2 {
        let started = start(&target);
        assert!(matches!(started, Err(OpenError::DamagedRestore(_))), "{attempt}: {started:?}");
    }
}

#[test]
fn a_restore_excludes_nodes_and_other_restores() {
    let target = SimDisk::new(1);
    let _restore = Restore::begin(target.clone()).unwrap();
    assert!(matches!(start(&target), Err(OpenError::Locked { .. })));
    let second = Restore::begin(target.clone());
    assert!(matches!(second, Err(RestoreError::File(OpenError::Locked { .. }))));
}

#[test]
fn a_new_volume_counts_as_empty_and_other_files_are_named() {
    let volume = SimDisk::new(1);
    volume.create("lost+found").unwrap();
    restore::check(&volume).unwrap();
    volume.create("notes.txt").unwrap();
    let words = restore::check(&volume).unwrap_err().to_string();
    assert!(words.contains("not empty, it holds notes.txt;"), "{words}");

    // A release that does not know the marker has started a node here, whose data must stay.
    drop(open(&volume).unwrap());
    volume.create(MARKER_NAME).unwrap();
    let words = Backup::new(40).restore(&volume).unwrap_err().to_string();
    assert!(words.contains("data directory of a node") && words.contains(" more;"), "{words}");
    open(&volume).unwrap();
}
