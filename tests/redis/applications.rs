//! Real applications, unmodified and with their default settings: `make test-clients`.
//!
//! A program in `tests/clients/apps` finds three nodes in `NODES`, and their Sentinel ports in `SENTINELS`. It produces at the first, runs its workers at the
//! second, checks the results itself, and exits with 0.

use super::programs::program;
use crate::support::redis::REDIS_FLAGS;
use crate::support::{TestCluster, start_default_cluster};
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const APPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/apps");
/// The programs give up sooner, and say what they waited for.
const TIME_MAX: Duration = Duration::from_secs(300);

/// A running application. Dropping it also ends its workers.
struct Application(Child);

impl Application {
    fn start(
        cluster: &mut TestCluster,
        file: &str,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Application {
        cluster.wait_for_leader();
        let nodes: Vec<String> = cluster.ids().iter().map(|id| cluster.redis_address(*id).to_string()).collect();
        let sentinels: Vec<String> = cluster.ids().iter().map(|id| cluster.sentinel_address(*id).to_string()).collect();
        let mut command = match file.rsplit('.').next() {
            Some("py") => program("PYTHON", "python3"),
            Some("rb") => program("RUBY", "ruby"),
            Some("php") => program("PHP", "php"),
            _ => program("NODE", "node"),
        };
        command.arg(Path::new(APPS).join(file)).process_group(0).stdin(Stdio::null());
        command.env("NODES", nodes.join(",")).env("SENTINELS", sentinels.join(",")).env("PYTHONDONTWRITEBYTECODE", "1");
        let child = configure(&mut command).spawn();
        Application(child.unwrap_or_else(|error| panic!("{file}: {error}")))
    }

    fn assert_succeeds(mut self, cluster: &mut TestCluster) {
        assert!(cluster.wait_until(TIME_MAX, |_| self.0.try_wait().unwrap().is_some()), "the application hangs");
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        // The processes may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

fn run(file: &str) {
    let mut cluster = start_default_cluster(3, &REDIS_FLAGS);
    Application::start(&mut cluster, file, |command| command).assert_succeeds(&mut cluster);
}

/// For large units, which take an unoptimized node many times as long as the default limits assume.
fn run_patiently(file: &str) {
    let patient = ["--redis-timeout", "40s", "--request-timeout", "40s", "--redis-steps", "100000000"];
    let mut cluster = crate::support::start_cluster(3, &[&REDIS_FLAGS[..], &patient].concat());
    Application::start(&mut cluster, file, |command| command).assert_succeeds(&mut cluster);
}

#[test]
#[ignore = "needs Celery: make test-clients"]
fn celery() {
    run("celery_app.py");
}

#[test]
#[ignore = "needs RQ: make test-clients"]
fn rq() {
    run("rq_app.py");
}

#[test]
#[ignore = "needs Flask-Limiter: make test-clients"]
fn flask_limiter() {
    run("flask_limiter_app.py");
}

#[test]
#[ignore = "needs django-redis: make test-clients"]
fn django_redis() {
    run("django_redis_app.py");
}

#[test]
#[ignore = "needs Sidekiq: make test-clients"]
fn sidekiq() {
    run("sidekiq_app.rb");
}

#[test]
#[ignore = "needs Laravel: make test-clients"]
fn laravel_with_a_backlog() {
    run_patiently("laravel_app.php");
}

#[test]
#[ignore = "needs redis-py: make test-clients"]
fn redis_py_caches_and_sends_large_requests() {
    run_patiently("redis_py_app.py");
}

#[test]
#[ignore = "needs node-redis: make test-clients"]
fn node_redis_caches() {
    run("node_redis_app.mjs");
}

#[test]
#[ignore = "needs Socket.IO: make test-clients"]
fn socket_io() {
    run("socket_io_app.mjs");
}

#[test]
#[ignore = "needs BullMQ: make test-clients"]
fn bullmq() {
    run("bullmq_app.mjs");
}

/// Replaces the leader whenever the application prints `kill`, and then writes a line. Returns the number of kills, and the
/// application's last line.
fn run_with_kills(file: &str, arguments: &[&str], flags: &[&str]) -> (u32, String) {
    let mut cluster = start_default_cluster(3, &[&REDIS_FLAGS, flags].concat());
    let mut application = Application::start(&mut cluster, file, |command| {
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped())
    });
    let mut input = application.0.stdin.take().unwrap();
    let (mut kills, mut result) = (0, String::new());
    for line in BufReader::new(application.0.stdout.take().unwrap()).lines() {
        result = line.unwrap();
        if result == "kill" {
            let leader = cluster.wait_for_leader();
            cluster.kill_node(leader);
            cluster.wait_for_leader();
            cluster.start_node(leader).unwrap();
            cluster.wait_for_quorum(leader);
            kills += 1;
            input.write_all(b"\n").unwrap();
        }
    }
    application.assert_succeeds(&mut cluster);
    (kills, result)
}

#[test]
#[ignore = "needs BullMQ: make test-clients"]
fn bullmq_processes_every_acknowledged_job_while_leaders_are_killed() {
    let (kills, result) = run_with_kills("bullmq_load.mjs", &["10000", "5"], &[]);
    println!("acknowledged jobs, repeated jobs and jobs per second: {result}");
    let acknowledged: u32 = result.split(' ').next().unwrap().parse().unwrap();
    assert!(kills == 5 && acknowledged > 9000, "{kills} kills, {result}");
}

#[test]
#[ignore = "needs RQ: make test-clients"]
fn an_rq_worker_goes_on_while_leaders_are_killed() {
    let (kills, result) = run_with_kills("rq_load.py", &[], &["--redis-timeout", "10s"]);
    println!("jobs and unfinished jobs: {result}");
    assert_eq!(kills, 3);
}
