//! Clusters of real processes that are really killed. These tests are few and short, and each one verifies a promise of
//! the README.

mod archive;
mod backup;
mod data_across_ports;
mod directories;
mod disasters;
mod failed_restore;
mod floor;
mod founding;
pub(crate) mod members;
#[cfg(target_os = "linux")]
mod power_cut;
mod remote;
mod restored_users;
mod rust_client;
mod salvage;
mod settings;
mod storage;
mod users;

use crate::support::background::Background;
use crate::support::ports::Ports;
use crate::support::run::{Ran, Run, SYNOD};
use crate::support::{self, PATIENCE, RawClient, SHORT_ELECTION_TIMEOUT, TestCluster, client, start_cluster};
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod::kv::SessionRef;
use synod::paxos::Slot;
use synod::wire::{Code, Outcome, RequestOp};
use synod_cluster::local::ClusterError;
use synod_cluster::torture;

/// Clients that put unique keys until they are stopped.
struct Writers {
    threads: Vec<Background>,
    /// Each key, with its value if the write was acknowledged.
    written: Arc<Mutex<BTreeMap<String, Option<u64>>>>,
}

impl Writers {
    fn start(cluster: &TestCluster, count: u64) -> Writers {
        let written = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let start = |writer| {
            let mut client = client(&cluster.addresses(), PATIENCE);
            let written = written.clone();
            let mut number = 0_u64;
            Background::start(move || {
                number += 1;
                let key = format!("writer-{writer}-{number}");
                let put =
                    client.put(key.clone(), number.to_string()).inspect_err(|error| eprintln!("put {key}: {error}"));
                written.lock().expect("no writer panics").insert(key, put.is_ok().then_some(number));
                put.is_ok()
            })
        };
        Writers { threads: (0..count).map(start).collect(), written }
    }

    /// Waits until `more` further writes are acknowledged.
    fn wait_for_more(&self, cluster: &mut TestCluster, more: u64) {
        for thread in &self.threads {
            thread.wait_for_more(cluster, more.div_ceil(self.threads.len() as u64));
        }
    }

    fn failed(&self) -> usize {
        self.written.lock().expect("no writer panics").values().filter(|value| value.is_none()).count()
    }

    /// Stops all writers, and checks that every acknowledged write is present. Returns their number.
    fn finish(self, cluster: &mut TestCluster) -> usize {
        for thread in self.threads {
            thread.finish();
        }
        let mut acknowledged = std::mem::take(&mut *self.written.lock().expect("no writer panics"));
        acknowledged.retain(|_, value| value.is_some());
        let found =
            client(&cluster.addresses(), PATIENCE).get_many(acknowledged.keys().cloned()).expect("reads are served");
        assert_eq!(found.len(), acknowledged.len());
        for ((key, number), found) in acknowledged.iter().zip(found) {
            assert_eq!(found.map(|found| found.value), number.map(|number| Bytes::from(number.to_string())), "{key}");
        }
        acknowledged.len()
    }
}

#[test]
fn acknowledged_writes_survive_crashes_of_two_and_of_all_nodes() {
    let mut cluster = start_cluster(5, &[]);
    let writers = Writers::start(&cluster, 4);
    writers.wait_for_more(&mut cluster, 50);
    for pair in [[1, 2], [3, 4], [5, 1], [2, 4]] {
        let leader = cluster.wait_for_leader();
        // The leader is always one of the victims.
        let victims = if pair.contains(&leader) { pair } else { [pair[0], leader] };
        for id in &victims {
            assert!(cluster.kill_node(*id));
        }
        writers.wait_for_more(&mut cluster, 30);
        for id in &victims {
            cluster.start_node(*id).expect("it starts again");
        }
        writers.wait_for_more(&mut cluster, 30);
        // All nodes must be back before the next two are killed, so that there is always a majority.
        for id in cluster.ids() {
            cluster.wait_for_quorum(id);
        }
    }
    assert_eq!(writers.failed(), 0, "operations failed though a majority lived all the time");
    cluster.kill_all();
    for id in cluster.ids() {
        cluster.start_node(id).expect("it starts again");
    }
    writers.wait_for_more(&mut cluster, 50);
    let count = writers.finish(&mut cluster);
    assert!(count >= 340, "{count} writes acknowledged and found");
}

#[test]
fn taken_port_names_its_flag() {
    use crate::support::run::{Run, with_path};
    let mut cluster = start_cluster(1, &[]);
    cluster.kill_node(1);
    let _taken = std::net::TcpListener::bind(cluster.debug_address(1)).expect("the node has ended");
    let mut node = with_path("synodd");
    node.args(["--id", "1", "--cluster", &cluster.members(&[1]), "--data-dir"]).arg(cluster.data_dir(1));
    node.run().reports(4, "give the debug port another address with --debug-listen");
}

#[test]
fn random_acceptor_failures_lose_no_write() {
    let mut cluster = start_cluster(
        3,
        &[["--acceptor-failures", "mtbf=800ms,mttr=150ms,seed={id}"], SHORT_ELECTION_TIMEOUT].concat(),
    );
    let config = cluster.ask(1, "config").expect("the debug port answers");
    assert!(config.contains("mtbf=800ms,mttr=150ms,seed=1"), "{config}");
    let writers = Writers::start(&cluster, 4);
    for _ in 0..3 {
        let failures = cluster.count_lines(&["acceptor failed"]);
        cluster
            .wait_for("two more acceptors fail", |cluster| cluster.count_lines(&["acceptor failed"]) >= failures + 2);
        writers.wait_for_more(&mut cluster, 20);
    }
    let count = writers.finish(&mut cluster);
    assert!(count >= 60, "{count} writes acknowledged and found");
}

#[test]
fn a_leader_transfers_leadership_before_it_shuts_down() {
    // The successor must have answered within the last three heartbeats.
    let mut cluster = start_cluster(3, &["--heartbeat", "600ms"]);
    let leader = cluster.wait_for_leader();
    cluster.signal(leader, Signal::TERM);
    assert!(cluster.wait_for_end(leader).success());
    cluster.wait_for_line(&["hands leadership over"]);
    assert_ne!(cluster.wait_for_leader(), leader);
}

#[test]
fn a_node_with_a_diverged_state_stops_serving_until_it_restarts() {
    let mut cluster = start_cluster(3, &["--allow-faults"]);
    let mut writer = client(&cluster.addresses(), PATIENCE);
    writer.put("before", "1").expect("written");
    verify(&cluster).ok();
    let leader = cluster.wait_for_leader();
    let victim = cluster.ids().into_iter().find(|id| *id != leader).expect("three");
    let has_all = |cluster: &synod_cluster::LocalCluster| {
        let applied = |id| cluster.status(id).map(|status| status["applied"].clone());
        applied(victim) == applied(leader)
    };
    assert!(cluster.wait_until(PATIENCE, has_all), "it does not catch up");
    let answer = cluster.ask(victim, "fault corrupt").expect("the debug port answers");
    assert!(answer.ends_with("OK\n"), "{answer}");
    writer.put("after", "2").expect("the others serve");
    let slot = cluster.status(leader).expect("it answers")["applied"].clone();
    writer.put("more", "3").expect("the others serve");
    cluster.wait_for_status(victim, |status| status["diverged"].is_u64() && status["voter"] == false);
    verify(&cluster).shows(1, &format!("DIFFERENT from slot {slot} on"));
    let get = RequestOp::GetStale { key: Bytes::from("before"), at_least: Slot::ZERO };
    let outcome = RawClient::connect(&cluster.address(victim).to_string()).request(SessionRef::default(), 0, get);
    let refused = matches!(outcome, Some(Outcome::NotDone { code: Code::Diverged, .. }));
    assert!(refused, "{outcome:?}");
    writer.put("meanwhile", "4").expect("two of three go on");
    cluster.kill_node(victim);
    cluster.start_node(victim).expect("it starts again");
    cluster.wait_for_status(victim, |status| {
        status["diverged"].is_null() && status["voter"] == true && status["has_quorum"] == true
    });
    cluster.wait_for_line(&["ERROR", "DIVERGED"]);
    verify(&cluster).ok();
}

#[test]
fn the_last_log_lines_of_a_node_outlast_its_restart() {
    let mut cluster = support::launch(1, &[]);
    // Unlike the cluster's own waits, a client reads no log.
    let mut client = client(&cluster.addresses(), PATIENCE);
    client.put("k", "v").expect("it serves");
    cluster.kill_node(1);
    cluster.start_node(1).expect("it starts again");
    cluster.wait_for_line(&["synodd", ", start 2"]);
    let log = cluster.log().join("\n");
    assert!(log.contains(", start 1") && log.contains(", start 2"), "{log}");
}

fn verify(cluster: &TestCluster) -> Ran {
    cluster.synod(["verify"]).run()
}

#[test]
fn ten_seconds_of_torture_inject_every_fault_and_lose_no_write() {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let duration = Duration::from_secs(10);
    let has_all_kinds =
        |seed: &u64| torture::schedule::draw(*seed, 5, duration).len() >= torture::schedule::FaultKind::ALL.len();
    let seed = (support::seeds::seed()..).find(has_all_kinds).expect("most seeds have");
    let settings = torture::Settings { seed, duration, directory: directory.path().to_path_buf(), is_verbose: true };
    println!("seed {seed}: make torture DURATION=10s SEED={seed}");
    let minimum = torture::Operations { native: 1001, redis: 101 };
    let report = loop {
        let ports = Ports::reserve();
        let options = support::options(directory.path(), &ports, 5, &["--allow-faults"]);
        match torture::run_with_minimum(options, &settings, minimum, || false) {
            Err(ClusterError::PortTaken { .. }) => {}
            ended => break ended.expect("a cluster to torture"),
        }
    };
    println!("{report}");
    assert_eq!(report.code(), 0, "{report}");
    for kind in torture::schedule::FaultKind::ALL {
        assert!(report.cycles.get(&kind) > Some(&0), "{} never happened", kind.name());
    }
    assert!(report.results.done > 1000, "{report}");
    let redis = report.results.redis.as_ref();
    assert!(redis.is_some_and(|redis| redis.done > 100), "{report}");
}

#[test]
fn ctrl_c_ends_a_starting_cluster_and_a_torture_run() {
    let seed = support::seeds::seed().to_string();
    // Without all its nodes, the cluster never has a leader. A stopped node does not react to SIGTERM.
    for (flags, patience) in [(&["--torture", "10m", "--seed", &seed][..], 3000), (&[], 0)] {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let ports = Ports::reserve();
        let mut launcher = Command::new(SYNOD)
            .args(["cluster", "--nodes", "5", "--base-port", &ports.base.to_string()])
            .arg("--data-dir")
            .arg(directory.path())
            .args(flags)
            .args(["--", "--segment-bytes", "8MiB"])
            .stdout(Stdio::null())
            .spawn()
            .expect("synod runs");
        // The launcher takes signals before it starts the first node.
        support::wait_for("node 1 starts", || directory.path().join("1").exists());
        std::thread::sleep(Duration::from_millis(patience));
        let pid = Pid::from_child(&launcher);
        kill_process(pid, Signal::INT).expect("it runs");
        support::wait_for("it ends", || launcher.try_wait().expect("a child").is_some());
        let status = launcher.wait().expect("it ends");

        // Ctrl-C is the normal end of `synod cluster`, but interrupts a torture test.
        let expected = if flags.is_empty() { (Some(0), None) } else { (None, Some(2)) };
        assert_eq!((status.code(), status.signal()), expected, "{flags:?}");
        for port in ports.base..ports.base + 5 {
            let listener = std::net::TcpListener::bind(("127.0.0.1", port));
            assert!(listener.is_ok(), "{flags:?}: a process is left on port {port}");
        }
    }
}
