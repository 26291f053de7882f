//! Clusters below protocol version 6: those of releases before 0.11.0, and those that a later release has restored.

use crate::builds::{Build, Release};
use crate::support::run::Run;
use crate::support::{LONG_ELECTION_TIMEOUT, TestCluster, prepare, read_hex, start_cluster_of};
use crate::{NEWEST, TURN, assert_refused, finish_upgrade, restart, start, stop, succeed, text, verify, versions};
use std::sync::PoisonError;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;

const FLOOR: u64 = PROTOCOL_VERSION_MIN as u64;
/// The refusal of an older program names the release through which its cluster can upgrade.
const WAY_ON: &str = "through 0.13.0";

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
    for release in Release::selected().into_iter().filter(|release| release.has_floor()) {
        for version in [1, 2, 5] {
            println!("upgrading from {} at protocol version {version}", release.version);
            roll_out_from_below(release, version);
        }
    }
}

fn roll_out_from_below(from: Release, version: u64) {
    let release = Build::release(from);
    let present = Build::present();
    let mut cluster = restored_by(&release, version);
    let endpoints = cluster.endpoints();
    succeed(&release.synod(&endpoints, &["put", "early", "value"]));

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

/// Three nodes of a release, which it has restored from a backup of this protocol version.
fn restored_by(release: &Build, version: u64) -> TestCluster {
    // No election may give the leadership to the new node, which would raise the version by itself.
    let mut cluster = prepare(3, &LONG_ELECTION_TIMEOUT);
    let backup = cluster.data_dir(1).with_file_name("backup");
    let bytes = read_hex(&format!("src/engine/storage/tests/golden/snapshot-{version}.hex"));
    std::fs::write(&backup, bytes).expect("it can be written");

    for id in 1..=3 {
        let mut restore = std::process::Command::new(&release.synod);
        restore.arg("restore").arg(&backup).arg("--data-dir").arg(cluster.data_dir(id)).run().ok();
        launch(&mut cluster, id, release);
    }
    cluster.wait_for_leader();
    cluster
}

/// Starts a node without waiting for it.
fn launch(cluster: &mut TestCluster, id: u16, build: &Build) {
    cluster.set_uses_join(false);
    cluster.set_synodd(build.synodd.clone());
    cluster.start_node(id).expect("it can be run");
}

fn endpoints_of(cluster: &TestCluster, ids: &[u16]) -> String {
    Vec::from_iter(ids.iter().map(|id| cluster.address(*id).to_string())).join(",")
}
