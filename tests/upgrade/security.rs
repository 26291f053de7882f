//! The last release does not know `--insecure`, nor the files in which a data directory remembers its security.

use crate::builds::{Build, Release};
use crate::support::hosts::{Host, Network};
use crate::support::process::Process;
use crate::support::run::{Ran, Run};
use crate::support::{SMALL, TLS, directory, start_cluster_of, wait_for};
use crate::{restart, stop};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const MEMBERS: &str = "1=10.0.0.1:7001,2=10.0.0.1:7002,3=10.0.0.1:7003";
const ENDPOINTS: &str = "10.0.0.1:7001,10.0.0.1:7002,10.0.0.1:7003";

/// The last release that listens beyond loopback without being told to.
fn open_release() -> Build {
    Build::release(Release::named("0.13.0"))
}

fn node(host: &Host, build: &Build, id: usize, place: &Path) -> Command {
    let mut node = host.command(&build.synodd);
    node.args(["--id", &id.to_string(), "--cluster", MEMBERS, "--data-dir", &id.to_string()]).args(SMALL);
    node.current_dir(place).env_remove("SYNOD_INSECURE").stderr(Stdio::null());
    node
}

fn synod(host: &Host, line: &str) -> Ran {
    host.command(Build::present().synod).env("SYNOD_ENDPOINTS", ENDPOINTS).args(line.split(' ')).run()
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("it exists").map(|entry| entry.expect("an entry").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("it can be read"))).collect()
}

#[test]
fn open_cluster_without_the_variable_stops_at_the_first_node() {
    let Some(network) = Network::create() else { return };
    let host = network.add_host(1);
    let place = directory();
    let release = open_release();
    let present = Build::present();
    let mut nodes =
        BTreeMap::from([1, 2, 3].map(|id| (id, Process::spawn(&mut node(&host, &release, id, place.path())))));
    let wait_for_all = || wait_for("all nodes are ready", || synod(&host, "ready --all").code == Some(0));
    wait_for_all();
    synod(&host, "put color blue --timeout 30s").ok();

    // The new node refuses and changes no file. The others serve, and the rollout's check lets none of them stop.
    nodes.remove(&1);
    let before = files(&place.path().join("1"));
    let mut refused = node(&host, &present, 1, place.path());
    refused.arg("--exit-with-parent").run_with("").reports(2, "SYNOD_INSECURE=true");
    assert!(files(&place.path().join("1")) == before, "the refusal has changed the directory");
    synod(&host, "ready --all --except 2 --timeout 2s").shows(1, "not ready");
    synod(&host, "get color --timeout 30s").shows(0, "blue");

    // The release ignores the variable, so it can be set first.
    for (id, build) in [(1, &release), (1, &present), (2, &present), (3, &present)] {
        nodes.remove(&id);
        nodes.insert(id, Process::spawn(node(&host, build, id, place.path()).env("SYNOD_INSECURE", "true")));
        wait_for_all();
        synod(&host, "incr restarts --timeout 30s").ok();
    }
    synod(&host, "get restarts --timeout 30s").shows(0, "4\n");
}

#[test]
fn secured_cluster_upgrades_and_rolls_back() {
    let place = directory();
    let users = place.path().join("users").display().to_string();
    fs::write(&users, "admin no-secret admin\n").expect("it can be written");
    let release = open_release();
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
