//! An archive that release 0.8.0 wrote restores the same data, and any damage to it is named.
//!
//! Its two folders have all types, a script, a TTL, a lease and a user. `archive-0.8.0.jsonl` is the cluster's own export at
//! [`GOOD`], after which the collections were deleted.

use crate::support::archiver::{check, files};
use crate::support::directory;
use crate::support::ports::Ports;
use crate::support::run::{Ran, Run, synod};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/fixtures/archive-0.8.0");
const GOOD: &str = "--at=11";

/// A copy of the fixture.
struct Archive {
    place: tempfile::TempDir,
    root: PathBuf,
}

impl Archive {
    fn new() -> Archive {
        let place = directory();
        let root = place.path().join("archive");
        Command::new("cp").args(["-R", FIXTURE]).arg(&root).run().ok();
        Archive { place, root }
    }

    fn synod(&self, words: &[&str]) -> Ran {
        synod(words).current_dir(&self.place).run()
    }

    fn salvage(&self, flags: &[&str]) -> Ran {
        self.synod(&[&["salvage", "out.snap", "--force", "--archive", "archive"], flags].concat())
    }

    /// The log file that creates the collections.
    fn first_writes(&self) -> PathBuf {
        files(&self.root, "log").into_iter().find(|file| file.metadata().unwrap().len() > 500).unwrap()
    }
}

#[test]
fn a_released_archive_restores_the_same_data() {
    let archive = Archive::new();
    assert_eq!(check(&archive.root).ok().json()["findings"], serde_json::json!([]));
    archive.salvage(&[GOOD]).shows(0, "reached revision 11 (");
    let exported = archive.synod(&["export", "--backup", "out.snap"]).ok().stdout;
    assert_eq!(exported, include_str!("fixtures/archive-0.8.0.jsonl"));
    archive.salvage(&[]).shows(0, "reached revision 13 (").shows(0, "the archive ends at 20");
    archive.synod(&["history", "--archive=archive", "--long"]).shows(0, "Z\tadmin\tdel\tqueue:mail\n");
}

#[test]
fn a_damaged_log_file_is_named_with_the_nearest_points() {
    let damages: [fn(&mut Vec<u8>); 5] =
        [|file| file[7] ^= 1, |file| file[8] = 255, |file| file[99] ^= 1, |file| file.truncate(8), Vec::clear];
    for damage in damages {
        let archive = Archive::new();
        let file = archive.first_writes();
        let mut bytes = fs::read(&file).unwrap();
        damage(&mut bytes);
        fs::write(&file, bytes).unwrap();
        let named = format!("{} is damaged", file.file_name().unwrap().display());
        check(&archive.root).shows(6, &named);
        archive.salvage(&[GOOD]).reports(6, &named).reports(6, "are revision 0 and revision 12 (");
        assert!(!archive.place.path().join("out.snap").exists());
    }
}

#[test]
fn a_missing_log_file_is_named() {
    let archive = Archive::new();
    fs::remove_file(archive.first_writes()).unwrap();
    check(&archive.root).shows(6, "is missing before");
    let refused = archive.salvage(&[GOOD]).reports(6, "is missing before");
    assert_eq!(refused.stderr.matches("is missing before").count(), 1, "it is not also a warning: {refused:?}");
    archive.salvage(&[]).reports(0, "is missing before");
    archive.synod(&["history", "--archive=archive"]).reports(6, "is missing before").shows(6, "13\tput");
}

#[test]
fn a_log_file_with_another_digest_is_refused() {
    let archive = Archive::new();
    let file = files(&archive.root, "log").pop().unwrap();
    let name = file.to_str().unwrap();
    fs::rename(name, name.replace(name.rsplit('-').nth(1).unwrap(), "0123456789abcdef")).unwrap();
    check(&archive.root).shows(6, "does not lead to the digest");
    archive.salvage(&[]).reports(6, "does not lead to the digest");
}

#[test]
fn an_earlier_backup_replaces_a_damaged_one() {
    let archive = Archive::new();
    let backups = files(&archive.root, "snap");
    let bytes = fs::read(&backups[1]).unwrap();
    fs::write(&backups[1], &bytes[..bytes.len() - 1]).unwrap();
    check(&archive.root).shows(6, "backup.snap is damaged");
    archive.salvage(&[]).reports(0, "backup.snap is damaged").shows(0, "reached revision 13 (");
    archive.synod(&["history", "--archive=archive", "--from=12"]).shows(6, "13\tput");
    fs::remove_file(&backups[0]).unwrap();
    check(&archive.root).shows(6, "backup.snap is missing");
    archive.salvage(&[]).reports(6, "no point can be restored");
}

#[test]
fn a_backup_is_pending_for_only_a_day() {
    let archive = Archive::new();
    fs::remove_file(&files(&archive.root, "snap")[1]).unwrap();
    check(&archive.root).shows(0, "\"pending\"");
    let file = files(&archive.root, "log").pop().unwrap();
    let next_day = file.file_name().unwrap().to_str().unwrap().replace("20261231T", "20270101T");
    fs::rename(&file, file.with_file_name(next_day)).unwrap();
    check(&archive.root).shows(6, "has failed for a day");
}

#[test]
fn salvaged_backup_has_the_date_of_its_data() {
    let place = directory();
    synod(["salvage", "then.snap", "--at=12", "--archive", FIXTURE]).current_dir(&place).run().ok();
    synod(["export", "--backup", "then.snap"]).current_dir(&place).run().reports(0, "taken 2026-12-31T05:32:0");
}

#[test]
fn time_before_a_misdated_entry_is_refused() {
    let archive = Archive::new();
    let time = "--at=2026-12-31T05:32:03.900Z";
    archive.salvage(&[time]).shows(0, "reached revision 12 (");
    // The files now say that the last entry existed an hour before its date.
    for file in files(&archive.root, "log") {
        fs::rename(&file, file.with_file_name(file.file_name().unwrap().to_str().unwrap().replace("T05", "T04")))
            .unwrap();
    }
    archive.salvage(&[time]).reports(3, "the entry after revision 12 is dated 2026-12-31T05:32:0");
    archive.salvage(&["--at=12"]).ok();
}

#[test]
fn archiver_on_another_machine_is_kept_out() {
    let archive = Archive::new();
    fs::create_dir(archive.root.join("unfinished.tmp")).unwrap();
    let lock = fs::File::create(archive.root.join("unfinished.tmp/lock")).unwrap();
    lock.lock().unwrap();
    let nowhere = Ports::reserve();
    let endpoints = format!("--endpoints={}", nowhere.address(1));
    archive.synod(&["archive", "archive", "--exit-with-parent", &endpoints]).reports(3, "another archiver");
}

#[test]
fn a_wrong_path_is_refused() {
    let archive = Archive::new();
    archive.synod(&["archive", ".", "--check"]).reports(2, "is not an archive");
    archive.synod(&["salvage", "out.snap", "--archive=absent"]).reports(2, "cannot read absent");
    archive.synod(&["salvage", "archive/out.snap", "--archive=archive"]).reports(3, "must not change");
}
