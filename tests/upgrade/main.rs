//! A cluster of each release from 0.14.0 on is upgraded under load, node by node, and then changes to the newest version of
//! the protocol. `floor` has the clusters below protocol version 8, and `stored` the files of all releases.
//!
//! `make test-upgrade` runs it. It is no part of `make test`, because it compiles the releases first.

mod builds;
mod floor;
mod old_copies;
mod queue;
mod security;
mod stored;
#[path = "../support/mod.rs"]
mod support;
mod users_and_settings;

use builds::{Build, Release};
use queue::Queue;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use support::archiver::{self, Archiver};
use support::load::Load;
use support::redis::Redis;
use support::run::Run;
use support::{TestCluster, start_cluster_of};
use synod::wire::hello::PROTOCOL_VERSION_MAX;
use synod_cluster::LocalCluster;
use synod_cluster::local::REDIS_ADDRESS;

/// Time limit for a node to start, catch up and vote, on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Exit code of a node that cannot use its data directory.
const BAD_DIRECTORY: i32 = 3;
const NEWEST: u64 = PROTOCOL_VERSION_MAX as u64;

/// The load of one test would starve the nodes of the other.
static TURN: Mutex<()> = Mutex::new(());

#[test]
fn recent_release_upgrades_under_load() {
    for release in Release::selected().into_iter().filter(|release| release.has_floor()) {
        upgrade(release);
    }
}

/// No node was sent bytes that it does not know.
fn assert_no_unknown_bytes(cluster: &TestCluster) {
    let codes = ["bad_body", "unknown_type", "not_allowed", "bad_length"];
    let has_code = |line: &&String| codes.iter().any(|code| line.contains(code));
    assert_eq!(cluster.log().iter().find(has_code), None);
}

fn upgrade(from: Release) {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    println!("upgrading from {}", from.version);
    let release = Build::release(from);
    let present = Build::present();
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    salvage_release(&release, &present, directory.path());
    let flags = &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "20s"];
    let mut cluster = start_cluster_of(&release.synodd, 3, flags);
    let endpoints = cluster.endpoints();
    let mut queue = Queue::at(&cluster);
    for (build, key) in [(&release, "by-release"), (&present, "by-present")] {
        succeed(&build.synod(&endpoints, &["put", key, "value"]));
    }
    let mut counter = Counter::start([&release, &present], &endpoints);
    let mut check = || {
        counter.step();
        queue.step();
        verify(&present, &endpoints);
    };
    let loads = [("release", &release), ("present", &present)]
        .map(|(name, build)| Load::start(name, &build.synod, &cluster, directory.path()));

    restart(&mut cluster, 1, &present);
    check();
    restart(&mut cluster, 2, &present);
    for load in &loads {
        load.expect_progress();
    }
    assert_trace_of_mixed_builds(&cluster);
    let is_older = from.protocol < NEWEST;
    if is_older {
        assert_no_change_with_release(&cluster, from, &present);
    }
    restart(&mut cluster, 1, &release);
    check();
    restart(&mut cluster, 1, &present);
    restart(&mut cluster, 3, &present);
    assert_eq!(versions(&cluster), [from.protocol; 3]);
    assert_failed_transaction_changes_nothing(&cluster);
    assert_flush_empties_its_database(&cluster);
    check();
    restart(&mut cluster, 3, &release);
    check();
    restart(&mut cluster, 3, &present);
    let archive = directory.path().join("archive");
    let archiver = Archiver::start(&mut cluster, &archive, &[]);

    if is_older {
        stop(&mut cluster, 2);
        assert_refused(&finish_upgrade(&mut cluster, &present), "not connected: n2");
        start(&mut cluster, 2, &present);
    }
    succeed(&finish_upgrade(&mut cluster, &present));
    assert_failed_transaction_changes_nothing(&cluster);
    assert_flush_empties_its_database(&cluster);
    check();
    for build in [&release, &present] {
        let output = build.synod(&endpoints, &["get", "by-release"]);
        assert_eq!(succeed(&output), "value\n");
    }

    archiver.stop();
    archiver::check(&archive).ok();
    assert_no_unknown_bytes(&cluster);

    if is_older {
        refuse_release(&mut cluster, &release, &present);
    } else {
        // With the same protocol and formats, a rollback works even now.
        for id in 1..=3 {
            restart(&mut cluster, id, &release);
        }
    }
    assert_eq!(versions(&cluster), [NEWEST; 3]);
    for load in loads {
        load.finish();
    }
    check();
}

/// This build backs up a cluster of the release and salvages its directories, and the release restores both files.
fn salvage_release(release: &Build, present: &Build, place: &Path) {
    let mut cluster = start_cluster_of(&release.synodd, 3, &[]);
    let endpoints = cluster.endpoints();
    let text = |path: &Path| path.to_str().expect("a name in ASCII").to_owned();
    let [backup, saved] = ["backup.snap", "saved.snap"].map(|name| text(&place.join(name)));
    succeed(&release.synod(&endpoints, &["put", "early", "value"]));
    succeed(&present.synod(&endpoints, &["backup", &backup]));
    succeed(&release.synod(&endpoints, &["put", "last", "value"]));
    cluster.kill_all();
    let [one, three] = [1, 3].map(|id| text(&cluster.data_dir(id)));
    succeed(&present.synod(&endpoints, &["salvage", &saved, "--data-dir", &one, "--data-dir", &three]));
    for (file, keys) in [(&backup, 1), (&saved, 2)] {
        let exported = succeed(&present.synod(&endpoints, &["export", "--backup", file]));
        assert_eq!(exported.lines().count(), keys, "{exported}");
        succeed(&release.synod(&endpoints, &["restore", file, "--data-dir", &format!("{file}.restored")]));
    }
}

/// A counter with a TTL, which the clients of both builds increment at every stage of the upgrade.
struct Counter<'a> {
    builds: [&'a Build; 2],
    endpoints: &'a str,
    count: u64,
    /// Before its TTL was set.
    started: Instant,
}

impl<'a> Counter<'a> {
    const TTL: Duration = Duration::from_secs(3_600);

    fn start(builds: [&'a Build; 2], endpoints: &'a str) -> Counter<'a> {
        let started = support::now();
        let ttl = format!("{}s", Counter::TTL.as_secs());
        succeed(&builds[0].synod(endpoints, &["put", "steps", "0", "--ttl", &ttl]));
        Counter { builds, endpoints, count: 0, started }
    }

    /// Each increment runs once, and the key keeps its TTL.
    fn step(&mut self) {
        for build in self.builds {
            self.count += 1;
            let sum = succeed(&build.synod(self.endpoints, &["incr", "steps"]));
            assert_eq!(sum, format!("{}\n", self.count));
            let shown = succeed(&build.synod(self.endpoints, &["--output", "json", "ttl", "steps"]));
            let shown: serde_json::Value = serde_json::from_str(&shown).expect("a line of JSON");
            let left = Duration::from_millis(shown["ttl_ms"].as_u64().expect("the key has a TTL"));
            // A displayed TTL is an estimate, and the log clock of the release may be ahead by an election timeout.
            let least = Counter::TTL - support::now().duration_since(self.started) - Duration::from_secs(1);
            assert!(left >= least, "{left:?} are left, less than {least:?}");
        }
    }
}

/// Checks that the version cannot rise while node 3 runs the release, whichever node leads.
fn assert_no_change_with_release(cluster: &TestCluster, from: Release, present: &Build) {
    assert_refused(&present.synod(&cluster.endpoints(), &["finish-upgrade"]), "older build");
    assert!(versions(cluster).iter().all(|version| *version == from.protocol));
}

fn assert_failed_transaction_changes_nothing(cluster: &TestCluster) {
    let ran = cluster.synod(["txn", "--timeout=30s", "-"]).run_with("put half 1\nincr by-release\n");
    ran.shows(1, "the transaction changed nothing");
    assert_eq!(cluster.synod(["get", "--timeout=30s", "half"]).run().code, Some(1));
}

/// The database has more keys than one page, or one step of a removal.
fn assert_flush_empties_its_database(cluster: &TestCluster) {
    let mut redis = Redis::connect(cluster.redis_address(1));
    redis.must("SELECT 9");
    redis.must_call(&["EVAL", "for key = 1, 3000 do redis.call('set', key, '') end", "0"]);
    assert_eq!(["DBSIZE", "FLUSHDB", "DBSIZE"].map(|line| redis.ask(line)), [":3000", "+OK", ":0"]);
}

/// Node 3 runs the release, and sends its part of a trace.
fn assert_trace_of_mixed_builds(cluster: &TestCluster) {
    for id in [1, 2] {
        let (code, trace) = support::http_get(cluster.debug_address(id), "/trace.json", "localhost");
        assert!(code == 200 && trace.contains(r#""node":3"#), "node {id}: {trace}");
    }
}

/// The release refuses the directory and the backups of such a cluster, and the nodes refuse the release.
fn refuse_release(cluster: &mut TestCluster, release: &Build, present: &Build) {
    let backup = cluster.data_dir(1).with_file_name("backup");
    let backup = backup.to_str().expect("a name of letters");
    succeed(&present.synod(&cluster.endpoints(), &["backup", backup]));
    let output = release.synod(&cluster.endpoints(), &["inspect", backup]);
    assert!(!output.status.success(), "{output:?}");
    assert!(text(&output.stderr).contains("format"), "{output:?}");

    let id = cluster.wait_for_leader();
    stop(cluster, id);
    cluster.set_synodd(release.synodd.clone());
    cluster.start_node(id).expect("it can be run");
    assert_eq!(cluster.wait_for_end(id).code(), Some(BAD_DIRECTORY));
    assert!(cluster.log().iter().any(|line| line.contains("newer than")), "the reason is in the log");

    let data = cluster.data_dir(id);
    let aside = cluster.data_dir(id).with_extension("aside");
    fs::rename(&data, &aside).expect("no process uses it");
    cluster.start_node(id).expect("it can be run");
    let words = format!("the cluster has changed to protocol version {NEWEST}");
    let is_refused = |cluster: &TestCluster| cluster.log().iter().any(|line| line.contains(&words));
    for _ in 0..300 {
        if is_refused(cluster) {
            break;
        }
        cluster.rest(Duration::from_millis(100));
    }
    assert!(is_refused(cluster), "the others refuse it by name");
    stop(cluster, id);
    fs::remove_dir_all(&data).expect("no process uses it");
    fs::rename(&aside, &data).expect("it is in the same directory");
    start(cluster, id, present);
}

/// Asks for the change once all running nodes agree on what prevents it: a node that was just started is not connected
/// everywhere yet.
fn finish_upgrade(cluster: &mut TestCluster, build: &Build) -> Output {
    let is_settled = |cluster: &LocalCluster| {
        let running = cluster.ids().into_iter().filter(|id| cluster.is_running(*id));
        let obstacles = running.map(|id| cluster.status(id).unwrap_or_default()["upgrade_obstacle"].clone());
        let obstacles: Vec<_> = obstacles.collect();
        obstacles.windows(2).all(|pair| pair[0] == pair[1])
    };
    assert!(cluster.wait_until(READY_TIMEOUT, is_settled));
    build.synod(&cluster.endpoints(), &["finish-upgrade"])
}

fn assert_refused(output: &Output, words: &str) {
    assert!(!output.status.success() && text(&output.stderr).contains(words), "{output:?}");
}

/// The version that each node reports as in force.
fn versions(cluster: &TestCluster) -> Vec<u64> {
    let version = |id| cluster.status(id).and_then(|status| status["protocol_version"].as_u64());
    cluster.ids().into_iter().filter_map(version).collect()
}

fn verify(build: &Build, endpoints: &str) {
    let output = build.synod(endpoints, &["verify"]);
    assert!(succeed(&output).starts_with("equal: n1 n2 n3"), "{output:?}");
}

fn restart(cluster: &mut TestCluster, id: u16, build: &Build) {
    stop(cluster, id);
    start(cluster, id, build);
}

fn stop(cluster: &mut TestCluster, id: u16) {
    assert!(cluster.signal(id, rustix::process::Signal::TERM));
    let status = cluster.wait_for_end(id);
    assert!(status.success(), "node {id} ended: {status}");
}

/// Starts a node without waiting for it.
fn launch(cluster: &mut TestCluster, id: u16, build: &Build) {
    cluster.set_uses_join(false);
    cluster.set_synodd(build.synodd.clone());
    cluster.start_node(id).expect("it can be run");
}

/// Starts a node, and waits until it votes and has caught up. With this build, all but node 2 switch to `--join`.
fn start(cluster: &mut TestCluster, id: u16, build: &Build) {
    cluster.set_uses_join(id != 2 && build.synodd == Build::present().synodd);
    cluster.set_synodd(build.synodd.clone());
    cluster.start_node(id).expect("it can be run");
    let is_ready = cluster.wait_until(READY_TIMEOUT, |cluster| {
        let status = cluster.status(id).unwrap_or_default();
        let others = cluster.ids().into_iter().filter(|other| *other != id);
        let applied = others.filter_map(|other| cluster.status(other)?["applied"].as_u64()).max();
        let lag = applied.unwrap_or(0).saturating_sub(status["applied"].as_u64().unwrap_or(0));
        status["voter"] == true && status["has_quorum"] == true && lag < 50
    });
    assert!(is_ready, "node {id} does not catch up");
}

fn succeed(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
