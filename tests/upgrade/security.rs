//! A cluster with TLS and users is upgraded and rolled back, and its directories remember their security.

use crate::builds::{Build, Release};
use crate::support::run::Run;
use crate::support::{SMALL, TLS, directory, start_cluster_of};
use crate::{restart, stop};
use std::fs;
use std::process::Command;

#[test]
fn secured_cluster_upgrades_and_rolls_back() {
    let place = directory();
    let users = place.path().join("users").display().to_string();
    fs::write(&users, "admin no-secret admin\n").expect("it can be written");
    let release = Build::release(Release::all().last().expect("there are releases"));
    let present = Build::present();
    let mut cluster = start_cluster_of(&release.synodd, 3, &[TLS, "--users", &users]);
    cluster.synod(["put", "color", "blue", "--timeout=30s"]).run().ok();

    for build in [&present, &release] {
        for id in 1..=3 {
            restart(&mut cluster, id, build);
            assert!(["NEEDS_TLS", "NEEDS_USERS"].iter().all(|name| cluster.data_dir(id).join(name).exists()));
        }
        cluster.synod(["get", "color", "--timeout=30s"]).run().shows(0, "blue");
    }

    // The release's tools read such a directory, and its nodes have left the files for the next upgrade.
    stop(&mut cluster, 1);
    Command::new(&release.synod).args(["inspect", "--check"]).arg(cluster.data_dir(1)).run().ok();
    cluster.set_flags(SMALL.map(String::from).into());
    cluster.set_synodd(present.synodd);
    cluster.start_node(1).expect("it can be run");
    assert_eq!(cluster.wait_for_end(1).code(), Some(2));
    cluster.wait_for_line(&["n1", "--users off"]);
}
