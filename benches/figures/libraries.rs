//! Synod's Go library beside etcd's, and with another build's nodes. The load is the Go program in `benches/libraries`.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::AtLeast;
use crate::driver::Driver;
use crate::etcd::Etcd;
use crate::figure::{Figures, RATE};
use crate::settings::Settings;
use crate::support::run::Run;
use crate::support::{directory, now};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use synod_cluster::local::API_ADDRESS;

const HEARTBEATS: &str = "heartbeats/s";
const SUSTAINED: &str = "sustained-64";
/// Twice the time for which a cluster keeps an idempotency key, so that a cap on such records would show.
const SUSTAINED_SPAN: Duration = Duration::from_secs(160);
/// A name, the Go program's load and goroutines, and the target as a multiple of etcd's rate.
const LOADS: [(&str, [&str; 2], f64); 12] = [
    ("put-1", ["put", "1"], 1.0),
    ("put-4", ["put", "4"], 1.0),
    ("put-64", ["put", "64"], 2.5),
    ("get-64", ["get", "64"], 2.5),
    ("put-large-4", ["put-large", "4"], 2.0),
    ("get-large-4", ["get-large", "4"], 2.0),
    ("list-1", ["list", "1"], 2.0),
    ("watch-1", ["watch", "1"], 1.3),
    ("watch-500", ["watch", "500"], 1.5),
    ("watch-5000", ["watch", "5000"], 2.0),
    ("lock-8", ["lock", "8"], 2.5),
    (SUSTAINED, ["put", "64"], 2.5),
];

enum Store {
    Synod(Box<Cluster>),
    Etcd(Box<Etcd>),
}

pub(crate) fn libraries(settings: &Settings, driver: &mut Driver) {
    let folder = directory();
    let program = folder.path().join("libraries");
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/libraries");
    Command::new("go").args(["build", "-C", sources, "-buildvcs=false", "-o"]).arg(&program).run().ok();
    for (name, load, target) in LOADS {
        if !settings.selects(name) {
            continue;
        }
        let start = |synodd: PathBuf| {
            let flags = settings.flags(&["--api-listen", API_ADDRESS]);
            Store::Synod(Box::new(Cluster::start_build(&synodd, 3, Delays::default(), &flags)))
        };
        let etcd = Store::Etcd(Box::new(Etcd::start(&settings.etcd, Delays::default())));
        let mut subjects = vec![("Synod", start(settings.synodd())), ("etcd", etcd)];
        subjects.extend(settings.older_synodd().map(|synodd| ("older", start(synodd))));
        let rounds = if name == SUSTAINED { 1 } else { settings.rounds_or(3) };
        let span = if name == SUSTAINED { SUSTAINED_SPAN } else { settings.span_or(3.0) };
        let targets = [("etcd", AtLeast(target)), ("older", AtLeast(0.95))];
        driver.row(rounds, &mut subjects, (name, &targets), |store| match store {
            Store::Synod(cluster) => measure_synod(&program, cluster, load, span),
            Store::Etcd(etcd) => measure(&program, "etcd", etcd.addresses, load, span).and(HEARTBEATS, f64::NAN),
        });
    }
}

/// Synod's library stays with its first node, which for most users is a follower.
fn measure_synod(program: &Path, cluster: &mut Cluster, load: [&str; 2], span: Duration) -> Figures {
    let leader = cluster.wait_for_leader();
    let ids = [0, 1, 2].map(|step| (leader + step) % 3 + 1);
    let before = heartbeats(cluster, ids[0]);
    let began = now();
    let figures = measure(program, "synod", ids.map(|id| cluster.api_address(id)), load, span);
    figures.and(HEARTBEATS, (heartbeats(cluster, ids[0]) - before) / (now() - began).as_secs_f64())
}

/// The heartbeats that a follower has received.
fn heartbeats(cluster: &Cluster, follower: u16) -> f64 {
    let metrics = cluster.ask(follower, "json metrics").expect("the node answers");
    let counts = metrics.lines().find_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    counts.and_then(|counts| counts["frames_in_heartbeat"].as_f64()).expect("the node counts heartbeats")
}

fn measure(program: &Path, store: &str, nodes: [SocketAddr; 3], load: [&str; 2], span: Duration) -> Figures {
    let urls = nodes.map(|address| format!("http://{address}")).join(",");
    let ran = Command::new(program).args([store, &urls]).args(load).arg(format!("{}ms", span.as_millis())).run().ok();
    let numbers: Vec<f64> = ran.stdout.split_whitespace().map(|word| word.parse().expect("a number")).collect();
    Figures::of(RATE, numbers[0]).and("p50, ms", numbers[1]).and("p99, ms", numbers[2]).and("longest, ms", numbers[3])
}
