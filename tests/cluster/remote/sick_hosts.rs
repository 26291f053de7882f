//! A real leader that is sick but not dead. `make test-hosts` runs these.

use crate::support::run::{Run, SYNOD};
use crate::support::sick_hosts::{Illness, SickHosts, Store};
use crate::support::{SYNODD, wait_for};
use std::path::Path;
use std::time::Duration;

fn expect_sick_leader_is_replaced(illness: Illness) {
    let Some(cluster) = SickHosts::start(Store::Synod(Path::new(SYNODD))) else { return };
    for node in 0..3 {
        wait_for("a first write", || cluster.put(node, None, 1).is_some());
    }
    let sick = cluster.wait_for_leader();
    let healthy = (sick + 1) % 3;
    cluster.with_illness(sick, illness, || {
        wait_for("another leader", || {
            cluster.write(healthy, Duration::from_secs(1));
            cluster.wait_for_leader() != sick
        });
        wait_for("a large write", || cluster.put(healthy, None, 50_000).is_some());
        wait_for("doctor to name the node", || {
            cluster.write(healthy, Duration::from_secs(1));
            let endpoint = format!("{}:7001", cluster.hosts[healthy].ip());
            let (_, text) = cluster.client.command(SYNOD).args(["--endpoints", &endpoint, "doctor"]).run().merged();
            text.contains(&format!("node {}: it is slower than the others", sick + 1))
        });
        let logs = String::from_iter((0..3).map(|node| cluster.log(node)));
        assert!(logs.contains(&format!("n{} answers later than the other voters, delays: n", sick + 1)), "{logs}");
    });
}

#[test]
#[ignore = "needs network namespaces and nftables: make test-hosts"]
fn leader_that_loses_large_packets_is_replaced() {
    expect_sick_leader_is_replaced(Illness::LargePacketsLost);
}

#[test]
#[ignore = "needs network namespaces and nftables: make test-hosts"]
fn policed_leader_is_replaced() {
    expect_sick_leader_is_replaced(Illness::PolicedInbound);
}

#[test]
#[ignore = "needs network namespaces: make test-hosts"]
fn starved_leader_is_replaced() {
    expect_sick_leader_is_replaced(Illness::Starved(Duration::from_millis(200)));
}
