//! Synod's Go library beside etcd's. The load is the Go program in `benches/libraries`.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::AtLeast;
use crate::driver::Driver;
use crate::etcd::Etcd;
use crate::figure::{Figures, RATE};
use crate::settings::Settings;
use crate::support::directory;
use crate::support::run::Run;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod_lab::cluster::local::API_ADDRESS;

const SUSTAINED: &str = "sustained-64";
/// Twice the time for which a cluster keeps an idempotency key, so that a cap on such records would show.
const SUSTAINED_SPAN: Duration = Duration::from_secs(160);
/// A name, the Go program's load and goroutines, and the target as a multiple of etcd's rate.
const LOADS: [(&str, [&str; 2], f64); 7] = [
    ("put-1", ["put", "1"], 1.0),
    ("put-64", ["put", "64"], 2.5),
    ("get-64", ["get", "64"], 2.5),
    ("watch-1", ["watch", "1"], 0.8),
    ("watch-500", ["watch", "500"], 1.5),
    ("lock-8", ["lock", "8"], 2.5),
    (SUSTAINED, ["put", "64"], 2.5),
];

pub(crate) fn libraries(settings: &Settings, driver: &mut Driver) {
    let folder = directory();
    let program = folder.path().join("libraries");
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/libraries");
    Command::new("go").args(["build", "-C", sources, "-buildvcs=false", "-o"]).arg(&program).run().ok();
    for (name, load, target) in LOADS {
        if !settings.loads.is_empty() && !settings.loads.iter().any(|selected| selected == name) {
            continue;
        }
        let mut synod = Cluster::start(settings, &["--api-listen", API_ADDRESS]);
        let etcd = Etcd::start(&settings.etcd, Delays::default());
        // Synod's library stays with its first node, which for most users is a follower.
        let leader = synod.wait_for_leader();
        let nodes = [0, 1, 2].map(|step| synod.api_address((leader + step) % 3 + 1));
        let mut subjects = [("Synod", ("synod", nodes)), ("etcd", ("etcd", etcd.addresses))];
        let rounds = if name == SUSTAINED { 1 } else { settings.rounds_or(3) };
        let span = if name == SUSTAINED { SUSTAINED_SPAN } else { settings.span_or(3.0) };
        driver.row(rounds, &mut subjects, (name, &[("etcd", AtLeast(target))]), |&mut (store, nodes)| {
            measure(&program, store, nodes, load, span)
        });
    }
}

fn measure(program: &Path, store: &str, nodes: [SocketAddr; 3], load: [&str; 2], span: Duration) -> Figures {
    let urls = nodes.map(|address| format!("http://{address}")).join(",");
    let ran = Command::new(program).args([store, &urls]).args(load).arg(format!("{}ms", span.as_millis())).run().ok();
    let numbers: Vec<f64> = ran.stdout.split_whitespace().map(|word| word.parse().expect("a number")).collect();
    Figures::of(RATE, numbers[0]).and("p50, ms", numbers[1]).and("p99, ms", numbers[2]).and("longest, ms", numbers[3])
}
