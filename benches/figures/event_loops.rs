//! Synod's libraries for asyncio and JavaScript beside etcd's. The loads are the programs in `benches/event-loops`.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::AtLeast;
use crate::driver::Driver;
use crate::etcd::Etcd;
use crate::figure::{Figures, RATE};
use crate::settings::Settings;
use crate::support::run::Run;
use std::process::Command;
use synod_cluster::local::API_ADDRESS;

/// Where etcd's clients are installed.
const PACKAGES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/event-loops");
/// A name, the program, its load and tasks, and the target as a multiple of etcd's rate.
type Load = (&'static str, fn() -> Command, [&'static str; 2], f64);
const LOADS: [Load; 6] = [
    ("asyncio-put-64", python, ["put", "64"], 2.0),
    ("asyncio-get-64", python, ["get", "64"], 6.0),
    ("asyncio-get-1", python, ["get", "1"], 1.0),
    ("javascript-put-64", javascript, ["put", "64"], 2.0),
    ("javascript-get-64", javascript, ["get", "64"], 15.0),
    ("javascript-get-1", javascript, ["get", "1"], 1.0),
];

pub(crate) fn event_loops(settings: &Settings, driver: &mut Driver) {
    install_etcd_clients();
    let mut synod = Cluster::start(settings, &["--api-listen", API_ADDRESS]);
    let etcd = Etcd::start(&settings.etcd, Delays::default());
    let seconds = settings.span_or(2.5).as_secs_f64().to_string();
    for (name, program, load, target) in LOADS {
        if !settings.selects(name) {
            continue;
        }
        let follower = synod.follower();
        let mut subjects = [("Synod", ("synod", synod.api_address(follower))), ("etcd", ("etcd", etcd.follower()))];
        driver.row(settings.rounds_or(3), &mut subjects, (name, &[("etcd", AtLeast(target))]), |&mut (store, node)| {
            measure(program().args([store, &node.to_string()]).args(load).arg(&seconds))
        });
    }
}

fn install_etcd_clients() {
    Command::new("python3").args(["-m", "venv", PACKAGES]).run().ok();
    Command::new(format!("{PACKAGES}/bin/python")).args(["-m", "pip", "install", "aetcd==1.0.0"]).run().ok();
    let flags = ["--prefix", PACKAGES, "--no-audit", "--no-fund", "--ignore-scripts"];
    Command::new("npm").arg("install").args(flags).arg("etcd3@1.1.2").run().ok();
}

fn python() -> Command {
    let mut command = Command::new(format!("{PACKAGES}/bin/python"));
    command.args(["-B", "benches/event-loops/load.py"]).env("PYTHONPATH", "clients/python/src");
    command
}

fn javascript() -> Command {
    let mut command = Command::new("node");
    command.arg("benches/event-loops/load.mjs").env("NODE_PATH", format!("{PACKAGES}/node_modules"));
    command
}

fn measure(program: &mut Command) -> Figures {
    let ran = program.current_dir(env!("CARGO_MANIFEST_DIR")).run().ok();
    let numbers: Vec<f64> = ran.stdout.split_whitespace().map(|word| word.parse().expect("a number")).collect();
    Figures::of(RATE, numbers[0]).and("client's CPU, s/M", numbers[1])
}
