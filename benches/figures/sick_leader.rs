//! The share of paced writes that a healthy node gets done after its leader has fallen sick, in Synod and etcd.

use crate::driver::{Bound::AtLeast, Driver};
use crate::figure::Figures;
use crate::settings::Settings;
use crate::support::sick_hosts::{Illness, SickHosts, Store};
use std::time::Duration;

const DONE: &str = "done, %";
/// The first seconds of an illness are not counted.
const GRACE: Duration = Duration::from_secs(5);
const ILLNESSES: [(&str, Illness); 5] = [
    ("large packets lost", Illness::LargePacketsLost),
    ("inbound traffic policed", Illness::PolicedInbound),
    ("10% of packets lost", Illness::LossyLink),
    ("stopped for 180 of 200 ms", Illness::Starved(Duration::from_millis(200))),
    ("stopped for 90 of 100 ms", Illness::Starved(Duration::from_millis(100))),
];

pub(crate) fn sick_leader(settings: &Settings, driver: &mut Driver) {
    let synodd = settings.synodd();
    let mut stores = [("Synod", Store::Synod(&synodd)), ("etcd", Store::Etcd(&settings.etcd))];
    for (name, illness) in ILLNESSES {
        let measured = driver.row(settings.rounds_or(3), &mut stores, (name, &[]), |store| {
            let cluster = SickHosts::start(*store).expect("this table needs root");
            cluster.write(cluster.wait_for_leader(), Duration::from_secs(1));
            let sick = cluster.wait_for_leader();
            let healthy = (sick + 1) % 3;
            cluster.with_illness(sick, illness, || {
                cluster.write(healthy, GRACE);
                Figures::of(DONE, 100.0 * cluster.write(healthy, settings.span_or(10.0)))
            })
        });
        driver.check(format!("{name}: {DONE}"), measured.spread(DONE).median(), AtLeast(90.0));
    }
}
