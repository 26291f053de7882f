//! The files that tools write survive a power cut or a kill at any moment.

mod disk;

use super::backup::golden_backup;
use crate::support::archiver::{check, files};
use crate::support::{PATIENCE, client, directory, start_cluster};
use disk::{Disk, Outcomes, Tree, unpack};
use std::fs;
use std::path::Path;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/fixtures/archive-0.8.0");

fn has(tree: &Tree, ending: &str) -> bool {
    tree.keys().any(|path| path.to_string_lossy().ends_with(ending))
}

#[test]
fn archive_is_whole_after_any_power_cut() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let place = directory();
    let root = place.path().join("log");
    let mut archive = cluster.synod(["archive", "--timeout=20s", "--keep=1ms", "--backup-every=1ms"]);
    let mut first_backup = None;
    // It runs until it has deleted a folder, and every sync lets another write happen.
    let outcomes = Disk::new(place.path(), &["unfinished.tmp"]).run(archive.arg(&root), || {
        client.put("key", "value").unwrap();
        first_backup = first_backup.take().or_else(|| files(&root, "snap").pop());
        first_backup.as_ref().is_some_and(|backup| !backup.exists())
    });
    assert!(has(&outcomes.after, ".keep") && outcomes.cuts.len() > 5);
    for (tree, moment) in outcomes.cuts.iter().filter(|(tree, _)| has(tree, "-new") || has(tree, "-continued")) {
        let checked = check(&unpack(tree).path().join("log"));
        let is_before_first_backup = !has(tree, ".snap") && !has(tree, "-continued");
        let is_whole = if is_before_first_backup {
            checked.json()["findings"].as_array().unwrap().iter().all(|finding| finding["kind"] == "gap")
        } else {
            checked.code == Some(0)
        };
        assert!(is_whole, "a power cut {moment} leaves {:#?}: {}", tree.keys(), checked.text());
    }
}

#[test]
fn files_are_old_or_new_after_any_power_cut() {
    let cluster = start_cluster(1, &[]);
    let place = directory();
    fs::write(place.path().join("golden.snap"), golden_backup()).unwrap();
    let mut disk = Disk::new(place.path(), &["LOCK"]);
    let node = format!("1={}", cluster.address(1));
    for (words, file) in [
        (&["backup", "out.snap"][..], "out.snap"),
        (&["salvage", "out.snap", "--force", "--archive", ARCHIVE], "out.snap"),
        (&["backup", "out.snap", "--force"], "out.snap"),
        (&["restore", "golden.snap", "--data-dir", "new/data"], "new/data"),
        (&["init", "--record=cluster-id", &node], "cluster-id"),
        (&["user", "add", "ann", "admin", "--users=users"], "users"),
        (&["user", "add", "bob", "read", "--users=users"], "users"),
        (&["certs", "init", "--nodes=1=localhost:7001"], "certs"),
        (&["certs", "user", "ann"], "certs/user-ann"),
        (&["certs", "renew"], "certs/node-1"),
    ] {
        let mut command = cluster.synod(words);
        let Outcomes { before, after, cuts, may_return } =
            disk.run(command.env("SYNOD_TIMEOUT", "20s").current_dir(&place), || false);
        assert!(after != before && after.contains_key(Path::new(file)), "{words:?}");
        assert!(may_return.is_empty(), "{words:?}: {may_return:?}");
        for (cut, moment) in &cuts {
            let is_old_or_new = |path| cut.get(path) == before.get(path) || cut.get(path) == after.get(path);
            let broken = after.keys().find(|path| !is_old_or_new(*path));
            assert_eq!(broken, None, "{words:?}: a power cut {moment}");
            // A node would take a directory with only some files of a restore for a new one.
            let is_begun = cut.keys().any(|path| path.parent() == Some(Path::new(file)));
            if words[0] == "restore" && is_begun && *cut != after {
                assert!(has(cut, "/RESTORING"), "a power cut {moment} leaves {:#?}", cut.keys());
            }
        }
    }
}
