//! `synod archive` and `salvage --at` with real nodes. Damaged archives are in `released::archive`.

use crate::support::archiver::{Archiver, check, files};
use crate::support::redis::{REDIS_FLAGS, Redis};
use crate::support::run::{Ran, Run, synod};
use crate::support::{TestCluster, directory, http_get, start_cluster};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Returns the revision.
fn put(cluster: &TestCluster, key: &str, value: &str) -> String {
    cluster.synod(["--timeout=30s", "--output=json", "put", key, value]).run().ok().json()["revision"].to_string()
}

/// Salvages with these flags, of which the last takes `source`. If that succeeds, `stdout` is the export of the result.
fn salvage(flags: &[&str], source: &Path) -> Ran {
    let place = directory();
    let mut ran = synod(["salvage", "out.snap"]).args(flags).arg(source).current_dir(&place).run();
    if ran.code == Some(0) {
        ran.stdout = synod(["export", "--backup", "out.snap"]).current_dir(&place).run().ok().stdout;
    }
    ran
}

fn export(cluster: &TestCluster) -> String {
    cluster.synod(["export", "--timeout=30s"]).run().ok().stdout
}

/// Whether an archiver has told node 1 since its start that the archive is up to date.
fn has_confirmed(cluster: &TestCluster) -> bool {
    let (_, metrics) = http_get(cluster.debug_address(1), "/metrics", "localhost");
    metrics.lines().find_map(|line| line.strip_prefix("synod_archive_timestamp_seconds ")).unwrap() != "0"
}

/// Restarts the only node, with a directory that `fill` creates.
fn replace_directory(cluster: &mut TestCluster, fill: impl FnOnce(&Path)) {
    cluster.kill_node(1);
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    fill(&cluster.data_dir(1));
    cluster.start_node(1).unwrap();
}

#[test]
fn the_moment_before_a_mistake_is_restored_from_either_source() {
    let mut cluster = start_cluster(1, &REDIS_FLAGS);
    let place = directory();
    let root = place.path().join("archive");
    let archiver = Archiver::start(&mut cluster, &root, &[]);
    cluster.synod(["archive"]).arg(&root).run().reports(3, "another archiver");
    let mut redis = Redis::connect(cluster.redis_address(1));
    for line in ["RPUSH list a b", "HSET hash f v", "SADD set m", "ZADD zset 1 m", "XADD stream 1-1 f v"] {
        assert!(!redis.ask(line).starts_with('-'), "{line}");
    }
    let good = put(&cluster, "string", "good");
    let expected = export(&cluster);
    redis.must("DEL list hash set zset stream string");
    cluster.synod(["backup"]).arg(place.path().join("later.snap")).run().ok();
    archiver.stop();
    assert!(has_confirmed(&cluster));
    let mut late = cluster.synod(["archive", "--exit-with-parent"]);
    cluster.kill_all();
    let late = late.arg(&root).stdin(std::process::Stdio::null()).run();
    late.reports(3, "the archive ends at revision 7 (").reports(3, "may not be archived");

    check(&root).ok();
    for file in [files(&root, "log"), files(&root, "snap")].concat() {
        let modes = Vec::from_iter(file.ancestors().take(3).map(|path| path.metadata().unwrap().mode() & 0o777));
        assert_eq!(modes, [0o600, 0o700, 0o700], "{file:?}");
    }
    for (flag, source) in [("--archive", root), ("--data-dir", cluster.data_dir(1))] {
        let history = synod(["history", "list", flag]).arg(&source).run().ok().stdout;
        assert_eq!(history, "1\tput\tlist\t\t(list)\n7\tdel\tlist\n");
        let change = synod(["history", "string", "--from", &good, "--output=json", flag]).arg(&source).run().json();
        let before = humantime::parse_rfc3339(change["time"].as_str().unwrap()).unwrap() - Duration::from_millis(1);
        for at in [&good, &humantime::format_rfc3339_millis(before).to_string()] {
            assert_eq!(salvage(&["--at", at, flag], &source).ok().stdout, expected, "{flag} {at}");
        }
        salvage(&["--at", "8", flag], &source).reports(3, "the last point that can be restored is revision 7 (");
        salvage(&["--at", "1h", flag], &source).reports(3, "the first point that can be restored is revision 0 (");
        if flag == "--data-dir" {
            // The files now say that the entries existed long before their dates.
            for file in fs::read_dir(&source).unwrap() {
                fs::File::open(file.unwrap().path()).unwrap().set_modified(before - Duration::from_secs(3600)).unwrap();
            }
            let before = humantime::format_rfc3339_millis(before).to_string();
            salvage(&["--at", &before, flag], &source).reports(3, "a clock was wrong");
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn archiver_warns_of_a_slow_clock() {
    let cluster = start_cluster(1, &[]);
    put(&cluster, "k", "v");
    let place = directory();
    for (folder, warnings) in [("right", 0), ("slow", 1)] {
        let mut archive = cluster.synod(["archive", folder, "--timeout=20s", "--exit-with-parent"]);
        if folder == "slow" {
            crate::support::run::with_slow_clock(&mut archive, place.path());
        }
        let ran = archive.current_dir(&place).run_with("");
        assert_eq!(ran.stderr.matches("warning: this machine's clock is 3").count(), warnings, "{ran:?}");
    }
}

#[test]
fn archiver_is_no_busy_key() {
    let mut cluster = start_cluster(1, &[]);
    put(&cluster, "k", "v");
    let root = directory();
    let _archiver = Archiver::start(&mut cluster, root.path(), &[]);

    let top = cluster.synod(["--timeout=30s", "--output=json", "debug", "1", "top"]).run().ok().json();
    assert!(top["keys"].as_array().unwrap().iter().all(|row| row["key"] == "k"), "{top}");
}

#[test]
fn archiver_takes_a_backup_after_a_missing_file() {
    let mut cluster = start_cluster(1, &[]);
    let root = directory();
    for value in ["lost-value", "later"] {
        let archiver = Archiver::start(&mut cluster, root.path(), &[]);
        put(&cluster, "k", value);
        archiver.stop();
    }
    let has_value = |file: &PathBuf| String::from_utf8_lossy(&fs::read(file).unwrap()).contains("lost-value");
    fs::remove_file(files(root.path(), "log").into_iter().find(has_value).unwrap()).unwrap();
    salvage(&["--archive"], root.path()).reports(6, "is missing");

    let archiver = Archiver::start(&mut cluster, root.path(), &[]);
    cluster.wait_for("a new backup is stored", |_| files(root.path(), "snap").len() == 2);
    assert!(archiver.stop().contains("a file is missing"));
    salvage(&["--archive"], root.path()).reports(0, "is missing").shows(0, "\"later\"");
}

#[test]
fn empty_cluster_does_not_hide_an_earlier_one() {
    let mut cluster = start_cluster(1, &[]);
    let root = directory();
    let archiver = Archiver::start(&mut cluster, root.path(), &[]);
    put(&cluster, "k", "only in the log");
    archiver.stop();
    replace_directory(&mut cluster, |_| {});
    Archiver::start(&mut cluster, root.path(), &[]).stop();

    let refused = salvage(&["--archive"], root.path()).reports(3, "the newest cluster is empty");
    let choices = refused.stderr.lines().filter_map(|line| line.strip_prefix("  --archive ")?.split("   (").next());
    let exports = Vec::from_iter(choices.map(|folder| salvage(&["--archive"], folder.as_ref()).ok().stdout));
    assert!(exports[0].contains("only in the log") && exports[1].is_empty(), "{exports:?}");
}

mod slow {
    use super::*;
    use crate::cluster::members::operator::Operator;
    use crate::support::process::Process;
    use crate::support::run::{at_terminal, lines_of, with_path};
    use crate::support::{PATIENCE, TLS, client};
    use std::process::Command;

    #[test]
    #[ignore = "slow: make test-slow"]
    fn an_archive_survives_kills_and_the_replacement_of_all_members() {
        let mut operator = Operator::init(6, &[]);
        let root = directory();
        let archiver = Archiver::start(&mut operator.cluster, root.path(), &[]);
        // A chain of entries, each of which fills a reply.
        client(&operator.cluster.addresses(), PATIENCE).put("large", vec![b'v'; 4 << 20]).unwrap();
        put(&operator.cluster, "large", "small");
        drop(archiver);
        let stored = Vec::from_iter(files(root.path(), "log").into_iter().map(|file| (fs::read(&file).unwrap(), file)));
        let archiver = Archiver::start(&mut operator.cluster, root.path(), &[]);
        for id in 1..=3 {
            operator.cluster.kill_node(id);
            put(&operator.cluster, &format!("without/{id}"), "v");
            operator.launch(&[id], &[1, 2, 3]);
            operator.cluster.wait_for_quorum(id);
        }
        operator.launch(&[4, 5, 6], &[1, 2, 3]);
        operator.run("synod members add 4=db4:7001 5=db5:7001 6=db6:7001");
        wait_for_revision(&mut operator.cluster, root.path());
        operator.cluster.set_listed(vec![4, 5, 6]);
        for id in 1..=3 {
            operator.run(&format!("synod members remove {id}"));
            operator.cluster.kill_node(id);
        }
        wait_for_revision(&mut operator.cluster, root.path());
        let expected = export(&operator.cluster);
        operator.cluster.kill_all();
        drop(archiver);

        check(root.path()).ok();
        assert_eq!(salvage(&["--archive"], root.path()).ok().stdout, expected);
        assert!(stored.iter().all(|(bytes, file)| fs::read(file).unwrap() == *bytes), "a file has changed");
    }

    /// Writes a key, and waits until a finished file has it.
    fn wait_for_revision(cluster: &mut TestCluster, root: &Path) {
        let revision = put(cluster, "mark", "v");
        cluster.wait_for("the write is archived", |_| {
            files(root, "log").iter().any(|file| file.to_str().unwrap().rsplit('-').nth(2) == Some(&revision))
        });
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    fn a_gap_is_named_and_never_replayed() {
        let mut cluster = start_cluster(1, &["--cache-bytes", "1MiB"]);
        let root = directory();
        let archiver = Archiver::start(&mut cluster, root.path(), &[]);
        let before = put(&cluster, "k", "before");
        archiver.stop();
        let lost = put(&cluster, "k", "lost");
        client(&cluster.addresses(), PATIENCE).put("k", vec![b'v'; 2 << 20]).unwrap();
        put(&cluster, "k", "after");
        let gap = "gap: the log between revision 1 (";
        assert!(Archiver::start(&mut cluster, root.path(), &[]).stop().contains(gap));

        assert!(files(root.path(), "snap")[1].to_str().unwrap().ends_with("-gap/backup.snap"));
        check(root.path()).shows(1, gap);
        let refused = salvage(&["--at", &lost, "--archive"], root.path());
        refused.reports(3, "can be restored are revision 1 (").reports(3, ") and revision 4 (");
        salvage(&["--at", &before, "--archive"], root.path()).shows(0, "\"before\"");
        salvage(&["--archive"], root.path()).reports(0, gap).shows(0, "\"after\"");
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    fn a_node_without_a_quorum_adds_nothing_to_an_archive() {
        let mut cluster = start_cluster(2, &[]);
        let root = directory();
        Archiver::start(&mut cluster, root.path(), &[]).stop();
        let stored = files(root.path(), "log");
        let leader = cluster.wait_for_leader();
        cluster.signal(3 - leader, rustix::process::Signal::STOP);
        let endpoints = format!("--endpoints={}", cluster.address(leader));
        assert_ne!(synod([&endpoints, "--timeout=500ms", "put", "k", "only a vote"]).run().code, Some(0));
        let next = cluster.status(leader).unwrap()["applied"].as_u64().unwrap() + 1;
        let reply = cluster.ask(leader, &format!("entries {next}")).unwrap();
        assert!(reply.ends_with("OK\n") && !reply.contains("frame"), "{reply}");

        cluster.kill_node(3 - leader);
        let mut archiver = Process(cluster.synod(["archive"]).arg(root.path()).start());
        let warning = lines_of(archiver.0.stderr.take().unwrap()).recv_timeout(PATIENCE).unwrap();
        assert!(warning.contains("has stalled"), "{warning}");
        assert_eq!(files(root.path(), "log"), stored);
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    #[cfg(target_os = "linux")]
    fn a_replay_frees_deleted_collections() {
        let mut cluster = start_cluster(1, &REDIS_FLAGS);
        let root = directory();
        let archiver = Archiver::start(&mut cluster, root.path(), &[]);
        let mut redis = Redis::connect(cluster.redis_address(1));
        let element = "e".repeat(10_000);
        for _ in 0..30 {
            assert_eq!(redis.call(&[&["RPUSH", "list"][..], &[element.as_str(); 30]].concat()), ":30");
            redis.must("DEL list");
        }
        archiver.stop();
        let [early, late] = [5, 59].map(|at| crate::support::archiver::measure_salvage(root.path(), at).1);
        assert!(late - early < 4e6, "8 MB of deleted lists have raised the memory from {early} to {late}");
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    fn a_restart_from_an_old_copy_is_named() {
        let mut cluster = start_cluster(1, &[]);
        let root = directory();
        let copy = cluster.data_dir(1).with_extension("copy");
        cluster.kill_node(1);
        Command::new("cp").arg("-a").arg(cluster.data_dir(1)).arg(&copy).run().ok();
        cluster.start_node(1).unwrap();
        let archiver = Archiver::start(&mut cluster, root.path(), &[]);
        let revision = put(&cluster, "k", "lost");
        archiver.stop();
        replace_directory(&mut cluster, |path| fs::rename(&copy, path).unwrap());
        assert_eq!(put(&cluster, "k", "other"), revision);
        // These take slots and no revisions, so that only the digest shows the loss.
        for _ in 0..5 {
            cluster.synod(["del", "absent"]).run().shows(1, "");
        }
        Archiver::start(&mut cluster, root.path(), &[]).stop();
        assert!(!has_confirmed(&cluster), "the alert must fire");

        check(root.path()).shows(1, "restarted from old copies");
        let flags = ["--at", &revision, "--archive"];
        salvage(&flags, root.path()).reports(3, "restarted from old copies").reports(3, "-rewound\n");
        for (backup, value) in files(root.path(), "snap").iter().zip(["\"lost\"", "\"other\""]) {
            salvage(&flags, backup.parent().unwrap()).shows(0, value);
        }
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    fn retention_keeps_the_last_folder_of_a_replaced_cluster() {
        let mut cluster = start_cluster(1, &[]);
        let root = directory();
        let backup = cluster.data_dir(1).with_extension("snap");
        let archiver = Archiver::start(&mut cluster, root.path(), &[]);
        cluster.synod(["backup"]).arg(&backup).run().ok();
        let old = put(&cluster, "k", "old cluster");
        wait_for_revision(&mut cluster, root.path());
        replace_directory(&mut cluster, |path| {
            drop(synod(["restore"]).arg(&backup).arg("--data-dir").arg(path).run().ok());
        });
        put(&cluster, "k", "new cluster");
        cluster.wait_for("the archiver follows", |_| files(root.path(), "snap").len() == 2);
        archiver.stop();

        let backups = files(root.path(), "snap");
        let archiver = Archiver::start(&mut cluster, root.path(), &["--keep=1s", "--backup-every=1s"]);
        cluster.wait_for("a folder is deleted", |_| !backups[1].parent().unwrap().exists());
        assert!(archiver.stop().contains(&format!("deleting {}", backups[1].parent().unwrap().display())));
        check(root.path()).shows(1, "a restored or new cluster");
        salvage(&["--at", &old, "--archive"], root.path()).shows(0, "\"old cluster\"");
        salvage(&["--archive"], root.path()).reports(0, "a restored or new cluster").shows(0, "\"new cluster\"");
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    #[cfg(target_os = "linux")]
    fn full_disk_keeps_its_reserve_until_a_folder_expires() {
        let mut cluster = start_cluster(1, &[]);
        let mut client = client(&cluster.addresses(), PATIENCE);
        let place = directory();
        let mut unshare = with_path("unshare");
        let script = r#"mount -t tmpfs -o size=4m none "$0" && echo mounted && exec cat"#;
        unshare.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(place.path());
        let mut holder = Process(unshare.stdin(std::process::Stdio::piped()).start());
        if lines_of(holder.0.stdout.take().unwrap()).recv_timeout(PATIENCE).is_err() {
            return eprintln!("skipped: this test needs the right to mount a file system");
        }
        let root = PathBuf::from(format!("/proc/{}/root{}/log", holder.0.id(), place.path().display()));
        let mut write = |count| {
            for _ in 0..count {
                client.put("page", vec![b'v'; 100_000]).unwrap();
            }
        };

        let archiver = Archiver::start(&mut cluster, &root, &[]);
        write(25);
        archiver.stop();
        let archiver = Archiver::start(&mut cluster, &root, &["--backup-every=2s"]);
        cluster.wait_for("a second backup is stored", |_| files(&root, "snap").len() >= 2);
        archiver.stop();
        write(20);
        put(&cluster, "last", "write");

        let mut stalled = cluster.synod(["archive", "--exit-with-parent"]);
        stalled.arg(&root).run().reports(3, "the disk is too full");
        let disk = rustix::fs::statvfs(&root).unwrap();
        assert!(disk.f_bavail >= disk.f_blocks / 20, "{} of {} blocks are free", disk.f_bavail, disk.f_blocks);

        // Every backup is younger than --keep at the archive's end, so only the node's time can make a folder expire.
        let archiver = Archiver::start(&mut cluster, &root, &["--keep=10s"]);
        assert!(archiver.stop().contains("deleting"));
        salvage(&["--archive"], &root).shows(0, "\"last\"");
    }

    #[test]
    #[ignore = "slow: make test-slow"]
    fn only_an_admin_archives_a_secured_cluster() {
        let place = directory();
        let users = place.path().join("users");
        let root = place.path().join("archive");
        synod(["user", "add", "--no-secret", "admin", "admin", "--users"]).arg(&users).run().ok();
        let secret = synod(["user", "add", "bob", "write", "--users"]).arg(&users).run().ok().stdout;
        let mut cluster = start_cluster(1, &[TLS, "--users", users.to_str().unwrap()]);
        let [mut archive, mut write] = [&["archive", root.to_str().unwrap()][..], &["put", "k", "his"]].map(|words| {
            let mut command = cluster.synod(words);
            command.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY").env("SYNOD_SECRET", secret.trim());
            command
        });
        let mut refused = Process(archive.start());
        let warning = lines_of(refused.0.stderr.take().unwrap()).recv_timeout(PATIENCE).unwrap();
        assert!(warning.contains("requires the admin right") && files(&root, "log").is_empty(), "{warning}");
        drop(refused);

        let archiver = Archiver::start(&mut cluster, &root, &[]);
        put(&cluster, "k", "mine");
        write.run().ok();
        archiver.stop();
        assert_eq!(synod(["history", "--user=bob", "--archive"]).arg(&root).run().ok().stdout, "2\tput\tk\this\n");
        at_terminal("synod archive archive --check").current_dir(&place).run().shows(0, "reading backup 1 of 1");
    }
}
