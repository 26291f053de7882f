//! Clusters below protocol version 8: those of releases before 0.14.0, and those whose upgrade to 0.14.0 was never finished.

use crate::builds::{Build, Release};
use crate::support::run::Run;
use crate::support::{LONG_ELECTION_TIMEOUT, TestCluster, start_cluster_of};
use crate::{
    NEWEST, TURN, assert_refused, finish_upgrade, launch, restart, start, stop, succeed, text, verify, versions,
};
use std::sync::PoisonError;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

const FLOOR: u64 = PROTOCOL_VERSION_MIN as u64;
/// The versions below the floor at which the last release serves.
const SERVED_BY_LAST: [u64; 2] = [6, 7];
/// The refusal of an older program names the release through which its cluster can upgrade.
const WAY_ON: &str = "through 0.14.0";

#[test]
fn old_release_upgrades_with_all_nodes_stopped() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    for release in Release::selected().into_iter().filter(|release| !release.has_floor()) {
        println!("upgrading from {} with all nodes stopped", release.version);
        upgrade_with_all_stopped(&Build::release(release), &Build::present());
    }
}

fn upgrade_with_all_stopped(release: &Build, present: &Build) {
    let mut cluster = start_cluster_of(&release.synodd, 3, &[]);
    let endpoints = cluster.endpoints();
    succeed(&release.synod(&endpoints, &["put", "early", "value"]));
    assert_refused(&present.synod(&endpoints, &["get", "early"]), WAY_ON);

    // A rolling upgrade stops at the first node, which can still go back.
    stop(&mut cluster, 1);
    launch(&mut cluster, 1, present);
    cluster.wait_for_line(&["n1 ", WAY_ON]);
    succeed(&release.synod(&endpoints_of(&cluster, &[2, 3]), &["put", "late", "value"]));
    restart(&mut cluster, 1, release);

    // Two nodes suffice for the step to the floor.
    for id in 1..=3 {
        stop(&mut cluster, id);
    }
    for id in [1, 2] {
        launch(&mut cluster, id, present);
    }
    cluster.wait_for_status(1, |status| status["protocol_version"] == FLOOR);
    for key in ["early", "late"] {
        assert_eq!(succeed(&present.synod(&endpoints, &["get", key])), "value\n");
    }
    succeed(&present.synod(&endpoints, &["put", "new", "value", "--ttl", "1h"]));
    assert_refused(&release.synod(&endpoints_of(&cluster, &[1]), &["get", "early"]), WAY_ON);

    start(&mut cluster, 3, present);
    cluster.wait_for_status(3, |status| status["protocol_version"] == FLOOR);
    succeed(&finish_upgrade(&mut cluster, present));
    cluster.wait_until_settled();
    verify(present, &endpoints);
}

#[test]
fn rollout_below_the_floor_stops_at_the_first_node() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let last = Release::all().last().expect("there are releases");
    for first in Release::selected().into_iter().filter(|release| SERVED_BY_LAST.contains(&release.protocol)) {
        println!("upgrading from {} at the protocol version of {}", last.version, first.version);
        roll_out_from_below(first, last);
    }
}

fn roll_out_from_below(founder: Release, from: Release) {
    let release = Build::release(from);
    let present = Build::present();
    let version = founder.protocol;
    let mut cluster = left_unfinished(&Build::release(founder), &release);
    let endpoints = cluster.endpoints();
    succeed(&release.synod(&endpoints, &["put", "early", "value"]));

    // Such a cluster keeps the first write, which the client must not deny.
    let half = cluster.synod(["txn", "--timeout=30s", "-"]).run_with("put half 1\nincr early\n");
    assert!(half.code != Some(0) && half.stderr.contains("has not undone the others"), "{half:?}");

    // The steps of the guide before the first node.
    let doctor = present.synod(&endpoints, &["doctor"]);
    assert!(!doctor.status.success() && text(&doctor.stdout).contains("run `synod finish-upgrade`"), "{doctor:?}");
    let backup = cluster.data_dir(1).with_file_name("before-upgrade");
    cluster.synod(["backup"]).arg(&backup).run().ok();

    // An operator who goes on all the same is stopped by the first new node.
    let first = cluster.wait_for_leader() % 3 + 1;
    restart(&mut cluster, first, &present);
    let is_ready = ["ready", "--all", "--require", &first.to_string(), "--timeout", "3s"];
    let refused = cluster.synod(is_ready).run();
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(refused.code != Some(0) && said.contains("run `synod finish-upgrade`"), "{refused:?}");
    cluster.wait_for_line(&[&format!("n{first} "), "run `synod finish-upgrade`"]);
    assert_eq!(versions(&cluster), [version; 3]);

    let finished = present.synod(&endpoints_of(&cluster, &[first]), &["finish-upgrade"]);
    assert!(finished.status.success() && text(&finished.stderr).contains("a second time"), "{finished:?}");
    succeed(&present.synod(&endpoints, &["ready", "--all", "--require", &first.to_string()]));

    for id in (1..=3).filter(|id| *id != first) {
        restart(&mut cluster, id, &present);
    }
    assert_eq!(versions(&cluster), [from.protocol; 3]);
    succeed(&finish_upgrade(&mut cluster, &present));
    cluster.wait_until_settled();
    assert_eq!(versions(&cluster), [NEWEST; 3]);
    assert_eq!(succeed(&present.synod(&endpoints, &["get", "early"])), "value\n");
}

/// Three nodes of `release`, which were upgraded from `founder` without `finish-upgrade`.
fn left_unfinished(founder: &Build, release: &Build) -> TestCluster {
    // No election may give the leadership to the new node, which would raise the version by itself.
    let mut cluster = start_cluster_of(&founder.synodd, 3, &LONG_ELECTION_TIMEOUT);
    succeed(&founder.synod(&cluster.endpoints(), &["put", "first", "value"]));
    for id in 1..=3 {
        restart(&mut cluster, id, release);
    }
    cluster.wait_for_leader();
    cluster
}

fn endpoints_of(cluster: &TestCluster, ids: &[u16]) -> String {
    Vec::from_iter(ids.iter().map(|id| cluster.address(*id).to_string())).join(",")
}
