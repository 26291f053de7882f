//! The users file and the flags of 0.14.0 become the cluster's users and settings, while clients work.

use crate::builds::{Build, Release};
use crate::support::load::Load;
use crate::support::redis::Redis;
use crate::support::run::{Ran, Run, synod};
use crate::support::{SMALL, TLS, TestCluster, directory, start_cluster_of};
use crate::{NEWEST, TURN, launch, restart, start, stop, versions};
use std::fs;
use std::sync::PoisonError;
use synod_cluster::local::REDIS_ADDRESS;

const PORTS: [&str; 5] = ["--redis-listen", REDIS_ADDRESS, "--redis-plaintext", "--redis-timeout", "20s"];
const SETTINGS: [&str; 4] = ["--evict", "db=1", "--redis-flush", "off"];

/// Sets the flags for the next starts.
fn set_flags(cluster: &mut TestCluster, flags: &[&str]) {
    cluster.set_flags(SMALL.iter().chain(&PORTS).chain(flags).map(|flag| (*flag).to_owned()).collect());
}

fn run(cluster: &TestCluster, line: &str) -> Ran {
    cluster.synod(line.split(' ')).arg("--timeout=30s").run()
}

fn admits(cluster: &TestCluster, id: u16, secret: &str) -> bool {
    let mut redis = Redis::connect(cluster.redis_address(id));
    let reply = redis.call_patiently(&["AUTH", secret]);
    assert!(reply == "+OK" || reply.starts_with("-WRONGPASS"), "{reply}");
    reply == "+OK"
}

/// Node 3 restarts with these flags, and `finish-upgrade` must then name it and the subject of the disagreement.
fn assert_blocks(cluster: &mut TestCluster, flags: &[&str], subject: &str) {
    set_flags(cluster, flags);
    restart(cluster, 3, &Build::present());
    let leader = cluster.wait_for_leader();
    cluster.wait_for_status(leader, |status| status["upgrade_obstacle"].to_string().contains(subject));
    run(cluster, "finish-upgrade").reports(3, subject).reports(3, "n3");
    assert_eq!(versions(cluster), [8; 3]);
}

#[test]
fn files_and_flags_become_the_clusters_own() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let release = Build::release(Release::named("0.14.0"));
    let present = Build::present();
    let place = directory();
    let [users, other_users] = ["users", "other"].map(|name| place.path().join(name).display().to_string());
    let add = |file: &str, line: &str| synod(["user", "add", "--users", file]).args(line.split(' ')).run().ok().stdout;
    add(&users, "admin admin --no-secret");
    let guest = add(&users, "guest read").trim().to_owned();
    fs::copy(&users, &other_users).expect("it can be written");
    add(&other_users, "stranger read");

    let flags = [&["--users", &users][..], &SETTINGS].concat();
    let mut cluster = start_cluster_of(&release.synodd, 3, &[&[TLS][..], &PORTS, &flags].concat());
    run(&cluster, "put color blue").ok();
    let load = Load::start("release", &release.synod, &cluster, place.path());

    for build in [&present, &release, &present] {
        for id in 1..=3 {
            restart(&mut cluster, id, build);
            assert!(admits(&cluster, id, &guest));
        }
        load.expect_progress();
    }
    run(&cluster, "user remove guest").reports(3, "finish-upgrade");
    assert_blocks(&mut cluster, &["--users", &users, "--redis-flush", "off"], "settings");
    assert_blocks(&mut cluster, &[&["--users", &other_users][..], &SETTINGS].concat(), "users");

    set_flags(&mut cluster, &flags);
    restart(&mut cluster, 3, &present);
    let leader = cluster.wait_for_leader();
    cluster.wait_for_status(leader, |status| status["upgrade_obstacle"].is_null());
    run(&cluster, "finish-upgrade").ok();
    cluster.wait_for("all nodes have switched", |cluster| versions(cluster) == [NEWEST; 3]);
    run(&cluster, "settings").shows(0, "evict=db=1\n").shows(0, "redis-flush=off\n");
    assert!((1..=3).all(|id| admits(&cluster, id, &guest)));

    // Node 3 misses both changes, and returns with its old file and flags.
    stop(&mut cluster, 3);
    run(&cluster, "user remove guest").ok();
    run(&cluster, "settings set evict=").ok();
    start(&mut cluster, 3, &present);
    run(&cluster, "ready --all").ok();
    assert!(!(1..=3).any(|id| admits(&cluster, id, &guest)));

    // A rolling restart by the manual of 0.14.0 stops at its first node.
    stop(&mut cluster, 1);
    set_flags(&mut cluster, &["--users", &users, "--evict", "db=2"]);
    launch(&mut cluster, 1, &present);
    assert_eq!(cluster.wait_for_end(1).code(), Some(2));
    cluster.wait_for_line(&["n1", "synod settings set"]);

    set_flags(&mut cluster, &[]);
    start(&mut cluster, 1, &present);
    for id in [2, 3] {
        restart(&mut cluster, id, &present);
    }
    run(&cluster, "ready --all").ok();
    assert!(!(1..=3).any(|id| admits(&cluster, id, &guest)));
    run(&cluster, "settings").shows(0, "evict=\n").shows(0, "redis-flush=off\n");
    load.expect_progress();
    load.finish();
    run(&cluster, "verify").ok();
}
