//! The users and settings in backups, archives and data directories, and those with which a restored cluster begins.

use super::backup::golden_backup;
use super::users::names;
use crate::support::archiver::Archiver;
use crate::support::run::{Run, synod};
use crate::support::secured::Secured;
use crate::support::{SMALL, TLS, directory, prepare, start_cluster};
use std::fs;

#[test]
fn restore_revives_no_removed_user_by_accident() {
    let place = directory();
    let mut secured = Secured::start(1, &["bob read", "ann read"], &["--redis-flush", "off"]);
    let founding = secured.users_file.clone();
    let cluster = &mut secured.cluster;
    let variables = cluster.variables();
    let run = |line: &str| synod(line.split(' ')).envs(variables.clone()).current_dir(&place).run();
    run("put color blue").ok();
    run("backup old.snap").ok();
    let archiver = Archiver::start(cluster, &place.path().join("archive"), &[]);
    run("user remove bob").ok();
    run("user add eve read").ok();
    run("put color red").ok();
    archiver.stop();
    run("backup new.snap").ok();
    cluster.kill_node(1);

    // Every source that is left of the cluster has today's users.
    let data = cluster.data_dir(1).display().to_string();
    let today = run("inspect --users new.snap").shows(0, "# removed: bob").stdout;
    run("salvage archived.snap --archive archive").ok();
    run(&format!("salvage salvaged.snap --data-dir {data}")).ok();
    for source in [data.as_str(), "archived.snap", "salvaged.snap"] {
        assert_eq!(run(&format!("inspect --users {source}")).ok().stdout, today, "{source}");
    }
    fs::write(place.path().join("today"), today).expect("it can be written");

    fs::remove_dir_all(&data).expect("it exists");
    let restore = |flags: &str| run(format!("restore old.snap --data-dir {data} {flags}").trim_end());
    restore("")
        .reports(3, "admin, ann, bob")
        .reports(3, "this backup has the users of 20")
        .reports(3, "no node starts");
    restore("--users today --set evict=1").reports(2, "write db=1");
    restore("--users today --set count-downtime=false").ok();

    cluster.set_flags(SMALL.map(String::from).into());
    cluster.start_node(1).expect("it starts");
    cluster.wait_for_quorum(1);
    run("get color").shows(0, "blue");
    run("settings").shows(0, "count-downtime=false\n").shows(0, "redis-flush=off\n");
    run("user add bob read").reports(2, "bob was removed");
    run(&format!("user apply --if-changed {founding}")).reports(0, "has not changed");
    assert_eq!(names(cluster), "admin ann eve");
}

#[test]
fn nodes_that_were_restored_with_different_choices_found_no_cluster() {
    let place = directory();
    let backup = place.path().join("backup.snap");
    let old = start_cluster(1, &[TLS]);
    old.synod(["user", "add", "bob", "read"]).run().ok();
    old.synod(["backup"]).arg(&backup).run().ok();
    drop(old);

    let mut cluster = prepare(2, &[TLS]);
    cluster.set_uses_join(true);
    let init = ["init".to_owned(), format!("1={}", cluster.address(1)), format!("2={}", cluster.address(2))];
    let restore = |directory, set| {
        synod(["restore", "--users", "backup", "--set", set]).arg(&backup).arg("--data-dir").arg(directory).run()
    };
    restore(cluster.data_dir(1), "redis-flush=off").ok();
    restore(cluster.data_dir(2), "redis-flush=on").ok();
    restore(cluster.data_dir(2), "redis-flush=off").reports(3, "other flags");
    for id in [1, 2] {
        cluster.start_node(id).expect("it starts");
    }
    cluster.synod(&init).run().reports(3, "restore the same backup");

    cluster.kill_node(2);
    fs::remove_dir_all(cluster.data_dir(2)).expect("it exists");
    restore(cluster.data_dir(2), "redis-flush=off").ok();
    cluster.start_node(2).expect("it starts");
    cluster.synod(&init).run().ok();
    assert_eq!(names(&cluster), "admin bob");
}

#[test]
fn deployment_that_is_newer_than_the_backup_revives_no_secret() {
    let place = directory();
    let mut secured = Secured::start(1, &[], &[]);
    fs::copy(&secured.users_file, place.path().join("deployed")).expect("it can be copied");
    let cluster = &mut secured.cluster;
    let variables = cluster.variables();
    let run = |line: &str| synod(line.split(' ')).envs(variables.clone()).current_dir(&place).run();
    run("backup old.snap").ok();
    run("user add shop read --users deployed").ok();
    run("user apply deployed --if-changed").ok();
    run("user add-secret shop").ok();
    run("user drop-secret shop").ok();
    let today = run("user list --file").ok().stdout;
    fs::write(place.path().join("today"), &today).expect("it can be written");

    cluster.kill_node(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("it exists");
    run(&format!("restore old.snap --users today --data-dir {}", cluster.data_dir(1).display())).ok();
    cluster.start_node(1).expect("it starts");
    cluster.wait_for_quorum(1);

    run("user apply deployed --if-changed").reports(0, "has not changed");
    run("user apply deployed").reports(3, "a secret that was dropped");
    assert_eq!(run("user list --file").ok().stdout, today);
}

#[test]
fn restore_names_open_access_and_eviction_and_can_turn_users_off() {
    let place = directory();
    let old = start_cluster(1, &[TLS, "--evict", "db=1"]);
    let run = |line: &str| synod(line.split(' ')).envs(old.variables()).current_dir(&place).run();
    run("backup open.snap").ok();
    run("user add bob read").ok();
    run("backup users.snap").ok();
    run("restore open.snap --data-dir open").reports(0, "--users FILE").reports(0, "evict=db=1");

    let mut plain = prepare(1, &[]);
    let restore = format!("restore users.snap --users off --set evict= --data-dir {}", plain.data_dir(1).display());
    assert_eq!(run(&restore).ok().stderr, "");
    plain.start_node(1).expect("it starts");
    plain.wait_for_quorum(1);
    plain.synod(["put", "color", "blue"]).run().ok();
}

#[test]
fn backup_of_an_older_release_takes_its_users_from_the_nodes() {
    let place = directory();
    let run = |line: &str| synod(line.split(' ')).current_dir(&place).run_with(golden_backup());
    run("inspect --users -").reports(1, "keeps no users");
    run("restore - --data-dir data --set count-downtime=false").reports(3, "with their flags");
    run("restore - --data-dir data --users backup").reports(0, "every client has all rights");

    let users = place.path().join("users").display().to_string();
    run(&format!("user add admin admin --no-secret --users {users}")).ok();
    let mut cluster = prepare(1, &[TLS]);
    let data = cluster.data_dir(1).display().to_string();
    for _ in ["first", "repeated"] {
        run(&format!("restore - --data-dir {data} --users {users}")).reports(0, "as its --users");
    }
    cluster.start_node(1).expect("its process starts");
    assert_eq!(cluster.wait_for_end(1).code(), Some(2));
    cluster.wait_for_line(&["has no users file"]);

    cluster.set_flags([SMALL[0], SMALL[1], "--users", &users].map(String::from).into());
    cluster.start_node(1).expect("it starts");
    cluster.wait_for_quorum(1);
}

#[test]
fn repeated_restore_of_an_older_backup_can_turn_users_off() {
    let place = directory();
    let run = |line: &str| synod(line.split(' ')).current_dir(&place).run_with(golden_backup()).ok();
    let needs_users = || place.path().join("data/NEEDS_USERS").exists();
    fs::write(place.path().join("users"), "admin no-secret admin\n").expect("it can be written");

    run("restore - --data-dir data --users users");
    run("restore - --data-dir data");
    assert!(needs_users(), "a forgotten flag opens no data");
    run("restore - --data-dir data --users off");
    assert!(!needs_users());
}
