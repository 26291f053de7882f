//! `synodd --join` and `synod init`, with real processes.
//!
//! * `refusals`, `races`: the rules of a node, on the `machines` that a test steps by hand.
//! * `command`: the rules of the command, against scripted nodes. `killed`: the command dies after each of its steps.
//!
//! A mistake in the founding can create a second store, and random faults rarely reach the few orders that show it. So
//! each reason for a refusal is tested directly. `races` takes a whole handshake as one step, and `synod_sim::founding`
//! adds real connections, more commands and repeated crashes.

mod command;
mod killed;
mod machines;
mod races;
mod refusals;

use crate::support::process::Process;
use crate::support::run::{Ran, Run};
use crate::support::{self, RawClient, TLS, TestCluster};
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod::kv::SessionRef;
use synod::wire::{InitRequest, Outcome, RequestOp, RosterEntry};

fn synod(cluster: &TestCluster, words: &str) -> Ran {
    cluster.synod(words.split(' ')).env("SYNOD_TIMEOUT", "40s").run()
}

fn init(cluster: &TestCluster, ids: &[u16]) -> String {
    format!("init {}", cluster.members(ids))
}

/// Nodes 1 to `running` wait, with `join` as their addresses.
fn waiting(all: u16, running: u16, join: &[u16], flags: &[&str]) -> TestCluster {
    let mut cluster = support::prepare(all, flags);
    cluster.set_uses_join(true);
    cluster.set_listed(join.to_vec());
    for id in 1..=running {
        start(&mut cluster, id);
    }
    cluster
}

fn start(cluster: &mut TestCluster, id: u16) {
    cluster.start_node(id).expect("the node starts");
    cluster.wait_for("the node answers", |cluster| cluster.status(id).is_some());
}

fn empty(cluster: &mut TestCluster, id: u16) {
    cluster.kill_node(id);
    fs::remove_dir_all(cluster.data_dir(id)).expect("it has a directory");
}

fn wait_for_reason(cluster: &mut TestCluster, id: u16, part: &str) {
    cluster.wait_for_status(id, |status| status["voter_reason"].as_str().is_some_and(|text| text.contains(part)));
}

fn wait_for_voter(cluster: &mut TestCluster, id: u16) {
    cluster.wait_for_status(id, |status| status["voter"] == true);
}

#[test]
fn a_cluster_is_founded_once_and_waits_for_a_restore_when_all_data_is_lost() {
    let mut cluster = waiting(4, 3, &[1], &[TLS]);
    let directory = tempfile::tempdir().expect("a directory");
    let [record, backup] = ["founded", "backup.snap"].map(|name| directory.path().join(name).display().to_string());
    let all = init(&cluster, &[1, 2, 3]);
    let recorded = format!("{all} --record {record}");
    wait_for_reason(&mut cluster, 2, "waits for a cluster");
    synod(&cluster, &format!("{recorded} --restored")).shows(3, "the nodes are empty");
    synod(&cluster, &recorded).shows(0, "is initialized with nodes 1 2 3: the store is empty");
    synod(&cluster, "put color blue").shows(0, "OK");
    synod(&cluster, &all).shows(0, "already initialized, with nodes 1 2 3: it began empty, and has 1 key");
    synod(&cluster, &format!("backup {backup}")).ok();

    // A node that was not added waits, and is no founder of another cluster.
    start(&mut cluster, 4);
    wait_for_reason(&mut cluster, 4, "not a member of the cluster of n1");
    synod(&cluster, &init(&cluster, &[4])).shows(3, "leads to n1 of cluster");
    synod(&cluster, &init(&cluster, &[1, 4])).shows(3, "which has other nodes");
    cluster.kill_node(4);

    // The others find each other without their only --join address, and an emptied member recovers.
    empty(&mut cluster, 1);
    for id in [2, 3] {
        cluster.kill_node(id);
        start(&mut cluster, id);
    }
    synod(&cluster, &format!("--endpoints {} get color", cluster.address(2))).shows(0, "blue");
    start(&mut cluster, 1);
    wait_for_voter(&mut cluster, 1);

    for id in 1..=3 {
        empty(&mut cluster, id);
    }
    for id in 1..=3 {
        start(&mut cluster, id);
    }
    synod(&cluster, &recorded).shows(3, "restore a backup and run `synod init --restored`");
    wait_for_reason(&mut cluster, 1, "waits for a cluster");

    for id in 1..=3 {
        empty(&mut cluster, id);
        let data = cluster.data_dir(id);
        synod(&cluster, &format!("restore {backup} --data-dir {}", data.display())).ok();
        start(&mut cluster, id);
        if id < 3 {
            synod(&cluster, &all).shows(3, "n3 is empty: restore the same backup on all nodes");
        }
    }
    wait_for_reason(&mut cluster, 3, "waits for `synod init --restored`");
    synod(&cluster, &format!("{recorded} --restored")).shows(0, "with 1 key");
    synod(&cluster, "get color").shows(0, "blue");
    synod(&cluster, &recorded).shows(0, "already initialized");
}

#[test]
fn init_changes_nothing_until_the_list_is_right_and_every_join_address_answers() {
    let mut cluster = waiting(4, 2, &[1, 2, 3], &[]);
    let both = init(&cluster, &[1, 2]);
    let swapped = format!("init 1={} 2={}", cluster.address(2), cluster.address(1));
    synod(&cluster, &swapped).shows(3, "not n1: correct the list");
    synod(&cluster, "init 1=nowhere").shows(2, "not HOST:PORT");
    let silent = format!("its --join address {} does not answer", cluster.address(3));
    // With so short a timeout, a busy machine may give another cause.
    cluster.wait_for(&silent, |cluster| {
        let (code, text) = synod(cluster, &format!("{both} --timeout 300ms")).merged();
        assert_ne!(code, Some(0), "{text}");
        code == Some(3) && text.contains(&silent)
    });
    let absent = format!("{} --timeout 300ms", init(&cluster, &[1, 2, 3]));
    cluster.wait_for("init names n3", |cluster| synod(cluster, &absent).text().contains("nothing was changed: n3 at"));

    cluster.set_uses_join(false);
    cluster.set_listed(vec![3, 4]);
    start(&mut cluster, 3);
    synod(&cluster, &init(&cluster, &[1, 2, 3])).shows(3, "n3 runs with --cluster");
    synod(&cluster, &both).shows(3, "leads to n3, which is initializing a cluster of n3 n4");

    cluster.kill_node(3);
    cluster.set_uses_join(true);
    start(&mut cluster, 3);
    synod(&cluster, &both).shows(0, "is initialized with nodes 1 2");

    let record = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&record, "00000000000000c1\r\n").expect("it is written");
    let recorded = format!("{both} --record {}", record.path().display());
    synod(&cluster, &recorded).shows(3, "records cluster 00000000000000c1, but the nodes serve");
}

#[test]
fn nodes_switch_from_cluster_to_join_with_one_address_for_all() {
    let mut cluster = support::start_default_cluster(3, &[]);
    synod(&cluster, "put color blue").shows(0, "OK");
    for id in 1..=3 {
        wait_for_voter(&mut cluster, id);
    }
    for id in 1..=3 {
        cluster.kill_node(id);
    }
    cluster.set_uses_join(true);
    cluster.set_listed(vec![1]);
    for id in 1..=3 {
        start(&mut cluster, id);
    }
    // No directory has an address yet: nodes 2 and 3 learn each other's from node 1.
    cluster.wait_for_status(2, |status| status["peers_up"].as_array().is_some_and(|peers| peers.len() == 2));
    cluster.kill_node(1);
    synod(&cluster, &format!("--endpoints {} get color", cluster.address(3))).shows(0, "blue");
}

#[test]
fn an_empty_node_waits_while_its_id_is_in_use_and_then_replaces_that_node() {
    let mut cluster = waiting(4, 3, &[1], &[]);
    synod(&cluster, &init(&cluster, &[1, 2, 3])).shows(0, "is initialized");
    synod(&cluster, "put color blue").shows(0, "OK");
    let mut command = Command::new(support::SYNODD);
    command.args(["--id", "3", "--exit-with-parent", "--segment-bytes", "8MiB", "--data-dir"]);
    command.arg(cluster.data_dir(4)).stdin(Stdio::piped()).stderr(Stdio::null());
    command.args(["--join", &cluster.endpoints(), "--advertise", &cluster.address(4).to_string()]);
    let _second = Process::spawn(&mut command);
    let rival = format!("a member with its id runs at {}", cluster.address(3));
    wait_for_reason(&mut cluster, 4, &rival);
    wait_for_voter(&mut cluster, 3);

    cluster.kill_node(3);
    synod(&cluster, &format!("members add 3={}", cluster.address(4))).ok();
    wait_for_voter(&mut cluster, 4);
}

#[test]
fn a_request_waits_for_a_new_look_up_of_a_name() {
    let mut cluster = support::prepare(1, &[]);
    let address = cluster.address(1).to_string();
    let port = cluster.address(1).port();
    let mut command = Command::new(support::SYNODD);
    command.args(["--id", "1", "--exit-with-parent", "--segment-bytes", "8MiB", "--data-dir"]);
    command.arg(cluster.data_dir(1)).stdin(Stdio::piped()).stderr(Stdio::null());
    let _node = Process::spawn(command.args(["--join", &format!("localhost:{port}"), "--listen", &address]));
    wait_for_reason(&mut cluster, 1, "waits for a cluster");
    let own = synod::client::probe::hello(&address, support::PATIENCE).expect("it answers");
    let founder = RosterEntry { node: own.node, incarnation: own.incarnation, base: own.base };
    let trial = RequestOp::Init(Box::new(InitRequest { is_trial: true, founders: vec![(founder, address.clone())] }));
    // The requests are so far apart that the last survey has always expired, as with a slow `synod init`.
    cluster.wait_for("the node would accept", |_| {
        std::thread::sleep(Duration::from_millis(2_100));
        let reply = RawClient::connect(&address).request(SessionRef::default(), 0, trial.clone());
        matches!(reply, Some(Outcome::Done(_)))
    });
}

#[test]
fn emptied_nodes_lead_to_a_survivor_that_is_in_no_list() {
    let mut cluster = waiting(3, 3, &[1, 2], &[]);
    synod(&cluster, &init(&cluster, &[1, 2, 3])).shows(0, "is initialized");
    for id in 1..=2 {
        empty(&mut cluster, id);
    }
    for id in 1..=2 {
        start(&mut cluster, id);
    }
    wait_for_reason(&mut cluster, 1, "remembered by n3");
    cluster.wait_for("the advice to salvage", |cluster| synod(cluster, "status").text().contains("salvage"));
}
