//! The time from `kill -9` of the leader to the next acknowledged write, in Synod and etcd with their default timers.
//!
//! Each round has a new, idle cluster and one client. An etcd follower forwards a write to the dead leader, and then waits
//! for seconds. So that client gives up each attempt early, which favours etcd. Synod sees the closed connections of a killed
//! process, while etcd waits for its election timeout. After the loss of a whole machine, both wait.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Driver;
use crate::etcd::Etcd;
use crate::figure::{Figures, millis};
use crate::now;
use crate::settings::Settings;
use std::time::Duration;

/// How long a cluster runs between its first write and the kill.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const ETCD_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(25);
const OUTAGE_MAX: Duration = Duration::from_secs(30);

type Outage = fn(&Settings) -> Duration;

pub(crate) fn leader_kill(settings: &Settings, driver: &mut Driver) {
    let mut stores: [(&str, Outage); 2] = [("Synod", outage_of_synod), ("etcd", outage_of_etcd)];
    driver.row(settings.kills.unwrap_or(11), &mut stores, ("leader killed", &[]), |outage| {
        Figures::of("outage, ms", millis(outage(settings)))
    });
}

fn outage_of_synod(settings: &Settings) -> Duration {
    let mut cluster = Cluster::start(settings, &[]);
    let mut client = cluster.client();
    client.put("key", "before").expect("the cluster takes a write");
    cluster.rest(SETTLE_TIME);
    let leader = cluster.wait_for_leader();

    let killed_at = now();
    cluster.kill(leader);
    client.put("key", "after").expect("the client finds the next leader");
    now() - killed_at
}

fn outage_of_etcd(settings: &Settings) -> Duration {
    let mut etcd = Etcd::start(&settings.etcd, Delays::default());
    std::thread::sleep(SETTLE_TIME);
    let follower = etcd.follower();
    let leader = etcd.leader();

    let killed_at = now();
    etcd.kill(leader);
    while !Etcd::puts_within(follower, ETCD_ATTEMPT_TIMEOUT) {
        assert!(now() - killed_at < OUTAGE_MAX, "no write to etcd succeeds within {ETCD_ATTEMPT_TIMEOUT:?}");
    }
    now() - killed_at
}
