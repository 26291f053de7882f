//! `synod user` against running clusters.

use crate::support::run::{Ran, Run, synod};
use crate::support::secured::Secured;
use crate::support::{SMALL, TLS, TestCluster, directory, prepare, start_cluster};
use rustix::process::Signal;
use std::fs;
use std::process::Command;
use synod::paxos::NodeId;
use synod_node::certs::Holder;

fn admin(cluster: &TestCluster, line: &str) -> Command {
    let mut command = cluster.synod(line.split(' '));
    command.env("SYNOD_TIMEOUT", "30s");
    command
}

fn with_secret(cluster: &TestCluster, secret: &str, line: &str) -> Ran {
    let mut command = admin(cluster, line);
    command.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY").env("SYNOD_SECRET", secret.trim()).run()
}

pub(super) fn names(cluster: &TestCluster) -> String {
    let listed = admin(cluster, "user list").run().ok().stdout;
    Vec::from_iter(listed.lines().filter_map(|line| line.split(' ').next())).join(" ")
}

#[test]
fn team_comes_and_goes_while_a_node_is_down() {
    let mut cluster = start_cluster(3, &[TLS]);
    assert_eq!(names(&cluster), "");
    let down = cluster.wait_for_leader() % 3 + 1;
    cluster.kill_node(down);
    let refused = admin(&cluster, "user add shop own=shop/").run().reports(3, &format!("n{down} does not answer"));
    assert_eq!(refused.stdout, "");
    cluster.start_node(down).expect("it starts");
    cluster.wait_for_quorum(down);

    let added = admin(&cluster, "user add shop own=shop/").run().reports(0, "user admin is an admin");
    assert!(!added.stderr.contains("has not confirmed"), "{added:?}");
    let old = added.stdout;
    with_secret(&cluster, &old, "put shop/cart 1").ok();
    with_secret(&cluster, &old, "user list").reports(3, "admin right");

    cluster.kill_node(down);
    let new = admin(&cluster, "user add-secret shop").run().ok().stdout;
    admin(&cluster, "user drop-secret shop").run().reports(0, "dropped the older secret");
    with_secret(&cluster, &old, "get shop/cart").reports(3, "forbidden");
    admin(&cluster, "user set-rights shop read=shop/").run().reports(0, "the previous rights were: own=shop/");
    with_secret(&cluster, &new, "put shop/cart 2").reports(3, "forbidden");

    admin(&cluster, "user remove shop").run().reports(0, &format!("n{down} does not answer"));
    with_secret(&cluster, &new, "get shop/cart").reports(3, "forbidden");
    admin(&cluster, "user add shop read").run().reports(2, "--reuse-name");
    admin(&cluster, "user add shop read --reuse-name").run().ok();
}

#[test]
fn first_user_needs_tls() {
    let cluster = start_cluster(1, &[]);
    assert_eq!(admin(&cluster, "user add shop read").run().reports(3, "all members must require TLS").stdout, "");
    admin(&cluster, "user apply -").run_with("admin no-secret admin\n").reports(3, "all members must require TLS");
}

#[test]
fn variable_does_not_divert_a_removal_to_a_file() {
    let secured = Secured::start(1, &["bob read", "ann read"], &[]);
    let before = fs::read(&secured.users_file).expect("it exists");
    admin(&secured.cluster, "user remove bob").env("SYNOD_USERS", &secured.users_file).run().ok();
    assert_eq!(fs::read(&secured.users_file).expect("it exists"), before);

    admin(&secured.cluster, "user remove ann --users").arg(&secured.users_file).run().reports(0, "synod user apply");
    assert_eq!(names(&secured.cluster), "admin ann");
}

#[test]
fn concurrent_commands_lose_no_change() {
    let secured = Secured::start(1, &["old0", "old1", "old2"], &[]);
    let lines = (0..3).flat_map(|number| {
        [
            format!("user remove old{number}"),
            format!("user add new{number}"),
            format!("settings set limit={number}/:1MiB"),
        ]
    });
    for child in Vec::from_iter(lines.map(|line| admin(&secured.cluster, &line).start())) {
        Ran::end_of(child).ok();
    }
    assert_eq!(names(&secured.cluster), "admin new0 new1 new2");
    admin(&secured.cluster, "settings").run().shows(0, "limit=0/:1MiB,1/:1MiB,2/:1MiB\n");
}

#[test]
fn outdated_file_revives_nobody() {
    let secured = Secured::start(1, &["bob read", "ann read"], &[]);
    let with_file = |line: &str, text: &str| admin(&secured.cluster, line).run_with(text);
    let old = admin(&secured.cluster, "user list --file").run().ok().stdout;
    with_file("user apply -", &old).reports(0, "already");

    let new: String = old.split_inclusive('\n').filter(|line| !line.starts_with("bob ")).collect();
    let new = new + "eve no-secret monitor\n";
    with_file("user check -", &new).shows(1, "remove bob\nadd eve: monitor\n");
    with_file("user apply - --dry-run", &new).shows(1, "remove bob\nadd eve: monitor\n");
    assert_eq!(names(&secured.cluster), "admin ann bob");
    assert_eq!(with_file("user apply - --output json", &new).ok().json()["changes"][0]["action"], "remove");
    with_file("user check --users -", &new).ok();
    secured.synod("ann", "user check -").run_with(&new).shows(0, "node 1 has this file in force");
    secured.synod("ann", "user check - --timeout 3s").run_with(&old).shows(1, "synod user apply");

    with_file("user apply -", &old).reports(3, "bob was removed");
    with_file("user apply - --if-changed", &new).ok();
    with_file("user apply - --if-changed", &old).reports(3, "--reuse-name");
    assert_eq!(names(&secured.cluster), "admin ann eve");
    with_file("user apply - --reuse-name", &old).shows(0, "add bob: read");
}

#[test]
fn unchanged_file_keeps_what_commands_have_changed() {
    let secured = Secured::start(1, &["bob read"], &[]);
    let founding = fs::read_to_string(&secured.users_file).expect("it exists");
    admin(&secured.cluster, "user add ann read").run().ok();
    admin(&secured.cluster, "user apply - --if-changed").run_with(&founding).reports(0, "has not changed");
    assert_eq!(names(&secured.cluster), "admin ann bob");

    admin(&secured.cluster, "user apply -").run_with(founding.replace(" read\n", "\n")).shows(0, "read -> no rights");
    admin(&secured.cluster, "user apply - --if-changed").run_with(&founding).reports(0, "has not changed");

    admin(&secured.cluster, "user apply - --if-changed").run_with(founding + "eve no-secret\n").ok();
    assert_eq!(names(&secured.cluster), "admin bob eve");
}

#[test]
fn deployment_of_a_file_that_was_applied_by_hand_widens_no_rights() {
    let secured = Secured::start(1, &["bob read"], &[]);
    let new = fs::read_to_string(&secured.users_file).expect("it exists") + "eve no-secret\n";
    let deploy = || admin(&secured.cluster, "user apply - --if-changed").run_with(&new).reports(0, "has not changed");
    admin(&secured.cluster, "user apply -").run_with(&new).ok();
    admin(&secured.cluster, "user set-rights bob read=pub/").run().ok();
    deploy();
    admin(&secured.cluster, "user list").run().shows(0, "read=pub/");

    // It now counts as deployed, also after another file.
    admin(&secured.cluster, "user apply -").run_with(new.clone() + "ann no-secret\n").ok();
    deploy();
}

#[test]
fn deployment_turns_users_on_again() {
    let secured = Secured::start(1, &["bob read"], &[]);
    admin(&secured.cluster, "user remove --all --yes").run().ok();
    admin(&secured.cluster, "user apply --if-changed").arg(&secured.users_file).run().shows(0, "add bob");
    assert_eq!(names(&secured.cluster), "admin bob");
}

#[test]
fn voter_lets_an_operator_back_in() {
    let secured = Secured::start(1, &["ops admin"], &[]);
    admin(&secured.cluster, "user remove admin").run().reports(3, "its own sender");
    secured.synod("ops", "user remove admin").run().ok();
    admin(&secured.cluster, "user list").run().reports(3, "forbidden");

    let files = secured.cluster.certificates().expect("it has TLS").files(&Holder::Node(NodeId(1)));
    let (certificate, key) = files.own.expect("a node has a certificate");
    let as_node =
        |line| admin(&secured.cluster, line).env("SYNOD_TLS_CERT", &certificate).env("SYNOD_TLS_KEY", &key).run();
    as_node("user add rescue admin").reports(3, "");
    as_node("settings set redis-flush=off --as-voter").reports(0, "--as-voter redis-flush=on");
    let secret = as_node("user add rescue admin --as-voter").ok().stdout;
    with_secret(&secured.cluster, &secret, "user list").shows(0, "rescue");
}

#[test]
fn users_are_turned_off_only_on_purpose() {
    let secured = Secured::start(1, &["ops admin"], &[]);
    admin(&secured.cluster, "user remove --all").run().reports(2, "--yes");
    secured.synod("ops", "user remove --all --yes").run().reports(3, "certificate");
    admin(&secured.cluster, "user remove ops").run().ok();
    admin(&secured.cluster, "user remove admin").run().reports(2, "--all");

    admin(&secured.cluster, "user remove --all --yes").run().ok();
    assert_eq!(names(&secured.cluster), "");
}

/// Nodes with different files cannot create the table, and so behave as during an upgrade.
#[test]
fn files_rule_until_the_upgrade_is_finished() {
    let place = directory();
    let files = ["1", "2"].map(|name| place.path().join(name).display().to_string());
    let add = |name: &str, file: &str| synod(["user", "add", name, "admin", "--no-secret", "--users", file]).run().ok();
    add("admin", &files[0]);
    add("admin", &files[1]);
    add("ann", &files[0]);
    let mut cluster = prepare(2, &[TLS]);
    for (id, file) in (1..).zip(&files) {
        cluster.set_flags([SMALL[0], SMALL[1], "--users", file].map(String::from).into());
        cluster.start_node(id).expect("it starts");
    }
    admin(&cluster, "put color blue").run().ok();

    let with_file = |cluster: &TestCluster, line: &str| admin(cluster, line).arg(&files[0]).run();
    admin(&cluster, "user remove ann").run().reports(3, "finish-upgrade").reports(3, "--users FILE");
    admin(&cluster, "settings").run().reports(3, "finish-upgrade");
    admin(&cluster, "settings apply --if-changed evict=db=1").run().reports(0, "were not applied");
    with_file(&cluster, "user apply").reports(3, "finish-upgrade");
    with_file(&cluster, "user apply --if-changed").reports(0, "was not applied");
    with_file(&cluster, "user check --timeout 3s").shows(1, "node 2 has another file");
    cluster.wait_for("status names the obstacle", |cluster| {
        admin(cluster, "status").run().stdout.contains("another users file")
    });
    admin(&cluster, "finish-upgrade").run().reports(3, "another users file");

    add("ann", &files[1]);
    assert!(cluster.signal(2, Signal::HUP));
    with_file(&cluster, "user check").shows(0, "node 2 has this file in force");
    cluster.wait_for("the files agree", |cluster| admin(cluster, "status").run().stdout.contains("is available"));
    admin(&cluster, "finish-upgrade").run().reports(0, "no longer ends eviction");
    assert_eq!(admin(&cluster, "finish-upgrade").run().ok().stderr, "");
    assert_eq!(names(&cluster), "admin ann");
}
