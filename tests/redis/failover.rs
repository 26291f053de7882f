//! The three ways of docs/redis-failover.md, with the page's own commands and settings: `make test-clients`.
//!
//! The test stands in for `systemctl`, so no real systemd takes part. In a maintenance window behind HAProxy, Celery
//! and Sidekiq may lose and repeat no job, and a go-redis subscriber must hear the last message.

use super::sharding::UNKNOWN_SERVER;
use crate::support::failover::{
    Fault, Replica, SUSPICION, VOTERS, ask, ask_on, documented, start_voters, wait_for_receipts, wait_until_whole,
};
use crate::support::jobs::{Access, Application, Library, PROGRESS_MAX};
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::Run;
use crate::support::{PATIENCE, SYNODD, TestCluster, directory, read_some};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_cluster::local::API_ADDRESS;

const LIBRARIES: [Library; 5] = [Library::Celery, Library::Sidekiq, Library::BullMq, Library::Rq, Library::Writes];
/// How long all applications work before a fault hits them.
const RUN_UP: Duration = Duration::from_millis(400);

/// Waits until every application has sent and run new jobs. Each then pauses, so as not to starve the slower ones.
fn wait_for_progress(cluster: &mut TestCluster, applications: &mut [Application], when: &str) {
    let mut waiting =
        Vec::from_iter(applications.iter_mut().map(|application| (application.future_job(), application)));
    cluster.wait_until(PROGRESS_MAX, |_| {
        waiting.retain_mut(|(goal, application)| {
            application.supervise();
            let has_moved_on = application.has_reached(*goal);
            application.set_paused(has_moved_on);
            !has_moved_on
        });
        waiting.is_empty()
    });
    let stuck = Vec::from_iter(waiting.iter().map(|(_, application)| application.library));
    assert!(stuck.is_empty(), "{stuck:?} stand still {when}");
}

/// Hits the leader with each fault in turn. The applications must go on while the fault lasts.
fn fail_leaders(cluster: &mut TestCluster, applications: &mut [Application], faults: &[Fault]) {
    assert!(cluster.wait_until(PROGRESS_MAX, |_| applications.iter().all(Application::has_started)));
    for fault in faults {
        let leader = wait_until_whole(cluster);
        for application in applications.iter() {
            application.set_paused(false);
        }
        cluster.rest(RUN_UP);
        fault.begin(cluster, leader);
        wait_for_progress(cluster, applications, &format!("during {fault:?} of node {leader}"));
        fault.end(cluster, leader);
    }
    wait_until_whole(cluster);
    wait_for_progress(cluster, applications, "at the end");
}

#[test]
#[ignore = "needs Celery, Sidekiq, BullMQ and RQ: make test-clients"]
fn through_a_replica_every_job_runs_once_while_leaders_are_killed_stopped_paused_and_cut_off() {
    let mut cluster = start_voters(Path::new(SYNODD), &[]);
    let replica = Replica::add(&mut cluster, Path::new(SYNODD));
    let mut applications = LIBRARIES.map(|library| Application::start(library, Access::Address(replica.address)));
    fail_leaders(&mut cluster, &mut applications, &Fault::ALL.repeat(5));

    // If a job is missing, the outcome below names it.
    cluster.wait_until(PATIENCE, |_| applications.iter().all(Application::is_drained));
    for application in &mut applications {
        let library = application.library;
        let outcome = application.finish();
        println!("{library:?} through a replica: {outcome:?}");
        let is_once = outcome.lost.is_empty() && outcome.delayed.is_empty() && outcome.repeated.is_empty();
        assert!(is_once && outcome.producer_errors.is_empty() && outcome.worker_exits == 0, "{library:?}: {outcome:?}");
    }

    drop(applications);
    let members = |cluster: &TestCluster| cluster.synod(["members"]).run().ok().stdout;
    assert!(members(&cluster).contains("read replica"));
    replica.retire(&mut cluster);
    assert!(!members(&cluster).contains("read replica"));
}

/// Lets the suspicion of the last fault end, so that the next one is tested alone.
fn wait_until_calm(cluster: &mut TestCluster) {
    wait_until_whole(cluster);
    cluster.rest(SUSPICION);
}

fn transfer_leadership(cluster: &mut TestCluster, to: u16) {
    cluster.wait_for("the node can lead", |cluster| {
        cluster.synod(["members", "leader", &to.to_string()]).run().code == Some(0)
    });
}

/// Waits for the jobs in doubt, and checks that none is lost after this many kills.
fn check_no_job_is_lost(cluster: &mut TestCluster, applications: &mut [Application], kills: usize) {
    wait_for_receipts(cluster, 1);
    wait_for_progress(cluster, applications, "after the jobs have returned");
    cluster.wait_for("the workers are done", |_| applications.iter().all(Application::is_done));
    for application in applications {
        let library = application.library;
        let outcome = application.finish();
        println!("{library:?}: {outcome:?}");
        // Sidekiq pops in five threads. A kill can repeat the last two jobs of each, and the producer can resend one.
        let fetching = if library == Library::Sidekiq { 5 } else { 1 };
        assert!(outcome.lost.is_empty(), "{library:?}: {outcome:?}");
        assert!(outcome.repeated.len() <= kills * (2 * fetching + 1), "{library:?}: {outcome:?}");
        // Celery keeps the jobs that it had prefetched until its visibility timeout, and BullMQ until they count as stalled.
        let may_wait = matches!(library, Library::Celery | Library::BullMq);
        // RQ's child process has a connection of its own. If it dies of a kill, RQ keeps its job among the failed ones.
        let failed_max = if library == Library::Rq { kills } else { 0 };
        assert!(outcome.delayed.len() <= failed_max || may_wait, "{library:?}: {outcome:?}");
        let may_exit = matches!(library, Library::Celery | Library::Rq); // also with Redis, and the manual says so
        assert!(outcome.worker_exits == 0 || may_exit, "{library:?}: {outcome:?}");
    }
}

#[test]
#[ignore = "needs Celery, Sidekiq, BullMQ and RQ: make test-clients"]
fn through_sentinel_no_job_is_lost_while_leaders_are_killed() {
    const KILLS: usize = 3;
    let mut cluster = start_voters(Path::new(SYNODD), &[]);
    let access = Access::Sentinels(VOTERS.map(|id| cluster.sentinel_address(id)));
    let mut applications = LIBRARIES.map(|library| Application::start(library, access));
    for _ in 0..KILLS {
        wait_until_calm(&mut cluster);
        fail_leaders(&mut cluster, &mut applications, &[Fault::Kill]);
    }
    check_no_job_is_lost(&mut cluster, &mut applications, KILLS);
}

#[test]
#[ignore = "needs Celery, Sidekiq and RQ: make test-clients"]
fn through_one_address_no_job_is_lost_while_that_node_is_killed() {
    const KILLS: usize = 3;
    let mut cluster = start_voters(Path::new(SYNODD), &[]);
    let access = Access::Address(cluster.redis_address(1));
    let mut applications =
        [Library::Celery, Library::Sidekiq, Library::Rq].map(|library| Application::start(library, access));
    assert!(cluster.wait_until(PROGRESS_MAX, |_| applications.iter().all(Application::has_started)));
    for _ in 0..KILLS {
        // Node 1 has all clients, and starts without any suspicion, so each kill is tested alone. A slow link to the
        // leader makes it likely that the kill comes between a pop and its reply.
        wait_until_whole(&mut cluster);
        transfer_leadership(&mut cluster, 2);
        assert!(cluster.ask(1, "fault delay 2 100ms").unwrap().contains("delay"));
        for application in &applications {
            application.set_paused(false);
        }
        cluster.rest(2 * RUN_UP);
        Fault::Kill.begin(&mut cluster, 1);
        Fault::Kill.end(&mut cluster, 1);
        wait_for_progress(&mut cluster, &mut applications, "after a kill");
    }
    check_no_job_is_lost(&mut cluster, &mut applications, KILLS);
    assert!(cluster.count_lines(&["have returned to their queues"]) > 0, "no kill has hit a pop");
}

/// Connects through the proxy until a node serves a write. Returns the connection, and that node.
fn connect_and_write(cluster: &mut TestCluster, proxy: SocketAddr) -> (TcpStream, u16) {
    let mut served = None;
    cluster.wait_for("a node serves through the proxy", |_| {
        served = TcpStream::connect(proxy).ok().and_then(|stream| {
            ask_on(&stream, "SET key value").filter(|reply| reply == "+OK")?;
            let client: u64 = ask_on(&stream, "CLIENT ID")?.strip_prefix(':')?.parse().ok()?;
            Some((stream, u16::try_from(client / 100_000_000_000).ok()?))
        });
        served.is_some()
    });
    served.unwrap()
}

/// HAProxy with the page's configuration.
struct Proxy {
    address: SocketAddr,
    process: Process,
    directory: tempfile::TempDir,
    _ports: Ports,
}

impl Proxy {
    /// The tests reserve no port for health checks, so the voters need `--http-listen` at that of the API.
    fn start(cluster: &mut TestCluster) -> Proxy {
        let directory = directory();
        let ports = Ports::reserve();
        let mut text = documented("/etc/haproxy/haproxy.cfg").replace("127.0.0.1:7201", &ports.address(1));
        for id in VOTERS {
            let real = format!("{} port {}", cluster.redis_address(id), cluster.api_address(id).port());
            text = text.replace(&format!("db{id}:7201"), &real);
        }
        assert!(!text.contains(":7201\n"), "{text}");
        std::fs::write(directory.path().join("haproxy.cfg"), text + UNKNOWN_SERVER).unwrap();
        let mut haproxy = Command::new("haproxy");
        let mut process =
            Process::spawn(haproxy.args(["-f", "haproxy.cfg", "-db", "-n", "100"]).current_dir(&directory));
        let address = ports.address(1).parse().unwrap();
        cluster.wait_for("the proxy listens", |_| {
            assert_eq!(process.0.try_wait().unwrap(), None, "HAProxy refuses the configuration");
            ask(address, "PING").is_some()
        });
        Proxy { address, process, directory, _ports: ports }
    }

    /// Starts the process that takes over, as a reload does.
    fn reload(&self) -> Process {
        let flags = ["-f", "haproxy.cfg", "-db", "-n", "100", "-sf", &self.process.0.id().to_string()];
        Process::spawn(Command::new("haproxy").args(flags).current_dir(&self.directory))
    }
}

#[test]
#[ignore = "needs HAProxy, Celery, Sidekiq and RQ: make test-clients"]
fn through_haproxy_no_job_is_lost_while_nodes_are_cut_off_or_killed() {
    let flags = ["--http-listen", API_ADDRESS];
    let mut cluster = start_voters(Path::new(SYNODD), &flags);
    let proxy = Proxy::start(&mut cluster);
    let mut applications = [Library::Celery, Library::Sidekiq, Library::Rq]
        .map(|library| Application::start(library, Access::Address(proxy.address)));
    // Each fault but the last hits the clients' node, because they move to the first one that is ready.
    let faults = [(Fault::Cut, 1), (Fault::Kill, 2), (Fault::Kill, 1), (Fault::Kill, 3)];
    for (fault, id) in faults {
        transfer_leadership(&mut cluster, id);
        wait_until_calm(&mut cluster);
        fail_leaders(&mut cluster, &mut applications, &[fault]);
    }
    check_no_job_is_lost(&mut cluster, &mut applications, faults.len());
}

/// Publishes a message until the subscriber has heard it in all three ways.
fn wait_until_heard(cluster: &mut TestCluster, proxy: SocketAddr, message: &str) {
    cluster.wait_for(&format!("the subscriber hears {message:?}"), |_| {
        ask(proxy, &format!("PUBLISH news {message}"));
        ask(proxy, &format!("SPUBLISH news {message}"));
        ask(proxy, &format!("SCARD heard:{message}")).is_some_and(|reply| reply == ":3")
    });
}

/// Does one step of maintenance under load.
fn maintain(cluster: &mut TestCluster, applications: &mut [Application], step: impl FnOnce(&mut TestCluster)) {
    for application in applications.iter() {
        application.set_paused(false);
    }
    cluster.rest(RUN_UP);
    step(cluster);
    wait_for_progress(cluster, applications, "after a step of the maintenance");
}

#[test]
#[ignore = "needs HAProxy, Celery, Sidekiq and go-redis: make test-clients"]
fn applications_live_through_a_maintenance_window() {
    let flags = ["--http-listen", API_ADDRESS];
    let mut cluster = start_voters(Path::new(SYNODD), &flags);
    let proxy = Proxy::start(&mut cluster);
    let mut go_redis = Command::new(std::env::var_os("GO_REDIS").expect("make test-clients sets it"));
    let _subscriber = Process::spawn(go_redis.arg(proxy.address.to_string()).stdin(Stdio::piped()));
    let mut applications = [Library::Celery, Library::ScheduledSidekiq]
        .map(|library| Application::start(library, Access::Address(proxy.address)));
    assert!(cluster.wait_until(PROGRESS_MAX, |_| applications.iter().all(Application::has_started)));
    wait_until_heard(&mut cluster, proxy.address, "first");

    // Node 1 restarts as a follower, and the others as leaders.
    for id in VOTERS {
        maintain(&mut cluster, &mut applications, |cluster| transfer_leadership(cluster, id.max(2)));
        maintain(&mut cluster, &mut applications, |cluster| Fault::Stop.begin(cluster, id));
        Fault::Stop.end(&mut cluster, id);
        wait_until_whole(&mut cluster);
    }
    transfer_leadership(&mut cluster, 3);
    let (_, removed) = connect_and_write(&mut cluster, proxy.address);
    maintain(&mut cluster, &mut applications, |cluster| {
        cluster.synod(["members", "remove", &removed.to_string()]).run().ok();
    });
    let remaining = Vec::from_iter(VOTERS.into_iter().filter(|id| *id != removed));

    cluster.rest(Duration::from_secs(10));
    for application in &mut applications {
        // A Celery worker that stops under load requeues jobs itself, and sometimes one that it has run.
        application.set_paused(application.library == Library::Celery);
        cluster.rest(RUN_UP);
        application.deploy();
        application.set_paused(false);
    }
    wait_for_progress(&mut cluster, &mut applications, "after the deployment");
    wait_for_receipts(&mut cluster, remaining[0]);
    maintain(&mut cluster, &mut applications, |_| {}); // a job that has returned would run now
    // If a job is missing, the outcome below names it.
    cluster.wait_until(PATIENCE, |_| applications.iter().all(Application::is_drained));
    for mut application in applications {
        let outcome = application.finish();
        println!("{:?} in a maintenance window: {outcome:?}", application.library);
        assert!(outcome.lost.is_empty() && outcome.repeated.is_empty(), "{outcome:?}");
    }

    // The workers have ended, so all nodes may stop together.
    for id in &remaining {
        Fault::Stop.begin(&mut cluster, *id);
    }
    for id in &remaining {
        Fault::Stop.end(&mut cluster, *id);
    }
    wait_until_heard(&mut cluster, proxy.address, "last");
}

#[test]
#[ignore = "needs HAProxy: make test-clients"]
fn haproxy_moves_a_client_whose_node_is_killed_stopped_paused_or_cut_off() {
    let mut cluster = start_voters(Path::new(SYNODD), &["--http-listen", API_ADDRESS]);
    let proxy = Proxy::start(&mut cluster);
    for fault in Fault::ALL {
        let (mut stream, node) = connect_and_write(&mut cluster, proxy.address);
        fault.begin(&mut cluster, node);
        let end = read_some(&mut stream, &mut [0]).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "{fault:?} leaves the client with {end:?}");
        let (moved, next) = connect_and_write(&mut cluster, proxy.address);
        assert_ne!(next, node);
        fault.end(&mut cluster, node);
        wait_until_whole(&mut cluster);
        // HAProxy takes the node back within this time, but new connections must join the open ones.
        cluster.rest(Duration::from_millis(1_500));
        let nodes: [_; 3] = std::array::from_fn(|_| connect_and_write(&mut cluster, proxy.address).1);
        assert!(nodes == [next; 3] || ask_on(&moved, "PING").is_none(), "{nodes:?} instead of {next}");
    }
}

#[test]
#[ignore = "needs HAProxy: make test-clients"]
fn haproxy_reload_leaves_no_client_at_the_old_process() {
    let mut cluster = start_voters(Path::new(SYNODD), &["--http-listen", API_ADDRESS]);
    let proxy = Proxy::start(&mut cluster);
    let (mut stream, _) = connect_and_write(&mut cluster, proxy.address);
    let _successor = proxy.reload();
    let end = read_some(&mut stream, &mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "the client is left with {end:?}");
    connect_and_write(&mut cluster, proxy.address);
}
