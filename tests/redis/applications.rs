//! Real applications, unmodified and with their default settings: `make test-clients`.
//!
//! A program in `tests/redis/clients/apps` finds three nodes in `NODES`. It produces at the first, runs its workers at the
//! second, checks the results itself, and exits with 0.

use super::programs::program;
use crate::support::group::Group;
use crate::support::redis::REDIS_FLAGS;
use crate::support::{TestCluster, start_default_cluster};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const APPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients/apps");
/// The programs give up sooner, and say what they waited for.
const TIME_MAX: Duration = Duration::from_secs(300);

fn command_for(cluster: &TestCluster, ids: &[u16], file: &str) -> Command {
    let nodes: Vec<String> = ids.iter().map(|id| cluster.redis_address(*id).to_string()).collect();
    let mut command = match file.rsplit('.').next() {
        Some("py") => program("PYTHON", "python3"),
        Some("rb") => program("RUBY", "ruby"),
        Some("php") => program("PHP", "php"),
        _ => program("NODE", "node"),
    };
    command.arg(Path::new(APPS).join(file)).stdin(Stdio::null());
    command.env("NODES", nodes.join(",")).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

fn run_on(mut cluster: TestCluster, file: &str) {
    cluster.wait_for_leader();
    let application = Group::spawn(&mut command_for(&cluster, &cluster.ids(), file));
    expect_success(&mut cluster, application);
}

fn expect_success(cluster: &mut TestCluster, mut application: Group) {
    assert!(cluster.wait_until(TIME_MAX, |_| application.has_ended()), "the application hangs");
    assert!(application.0.wait().unwrap().success());
}

fn run(file: &str) {
    run_on(start_default_cluster(3, &REDIS_FLAGS), file);
}

/// For large units, which take an unoptimized node many times as long as the default limits assume.
fn run_patiently(file: &str) {
    let patient = ["--redis-timeout", "40s", "--request-timeout", "40s", "--redis-steps", "100000000"];
    run_on(crate::support::start_cluster(3, &[&REDIS_FLAGS[..], &patient].concat()), file);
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
#[ignore = "needs Symfony: make test-clients"]
fn symfony_invalidates_the_tags_of_a_full_cache() {
    let cache = ["--quota", "2MiB", "--evict", "db=1"];
    run_on(crate::support::start_cluster(3, &[&REDIS_FLAGS[..], &cache].concat()), "symfony_app.php");
}

#[test]
#[ignore = "needs redis-py: make test-clients"]
fn redis_py_caches_and_sends_large_requests() {
    run_patiently("redis_py_app.py");
}

#[test]
#[ignore = "needs Huey, redis-py and streaQ: make test-clients"]
fn redis_8_features_outlast_the_leader() {
    let mut cluster = crate::support::start_cluster(3, &REDIS_FLAGS);
    let leader = cluster.wait_for_leader();
    let mut ids = cluster.ids();
    ids.sort_by_key(|id| *id == leader);
    let mut command = command_for(&cluster, &ids, "redis_8_app.py");
    let mut application = Group::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut output = BufReader::new(application.0.stdout.take().unwrap()).lines();
    assert!(output.any(|line| line.unwrap() == "kill"), "the application has ended early");
    cluster.kill_node(leader);
    application.0.stdin.take().unwrap().write_all(b"\n").unwrap();
    expect_success(&mut cluster, application);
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
    // On a busy machine, an unoptimized leader compiles its large scripts for longer than the default election timeout.
    run_on(crate::support::start_cluster(3, &REDIS_FLAGS), "bullmq_app.mjs");
}
