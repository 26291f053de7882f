//! Without a failure, no real client notices receipts: `make test-clients`.
//!
//! A worker in `tests/redis/clients` gets a node's port and a queue. It pops three jobs, each over a connection of its own that it
//! closes at once, and then three with one client and its pool. It prints the length of each job, and ends.

use crate::redis::programs::program;
use crate::support::failover::wait_for_receipts;
use crate::support::jobs::{Access, Application, Library, PROGRESS_MAX};
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::{http_get, start_default_cluster};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Lines};
use std::process::{ChildStdout, Command, Stdio};
use synod_cluster::local::REDIS_ADDRESS;

const WORKERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients");
const CLIENTS: [&str; 8] = ["redis-py", "ioredis", "redis", "redis4", "jedis", "lettuce", "redisson", "go-redis"];
const JOB_BYTES: [usize; 5] = [1, 1 << 20, 2, 3, 300_000];
/// The job that arrives while its worker is frozen. It exceeds what the sockets hold.
const LAST_JOB_BYTES: usize = 4 << 20;

struct Worker {
    client: &'static str,
    process: Process,
    output: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    fn start(client: &'static str, port: u16) -> Worker {
        let mut command = command_of(client);
        command.args([port.to_string(), format!("queue:{client}")]).current_dir(WORKERS);
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let output = BufReader::new(process.0.stdout.take().unwrap()).lines();
        Worker { client, process, output }
    }

    fn push(&self, redis: &mut Redis, bytes: usize) {
        redis.must_call(&["RPUSH", &format!("queue:{}", self.client), &"j".repeat(bytes)]);
    }

    fn expect(&mut self, bytes: usize) {
        assert_eq!(self.output.next().map(Result::unwrap), Some(bytes.to_string()), "{}", self.client);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }
}

fn command_of(client: &str) -> Command {
    let (mut command, words) = match client {
        "redis-py" => (program("PYTHON", "python3"), vec!["worker.py"]),
        "go-redis" => (program("GO_REDIS", "go-redis"), Vec::new()),
        "ioredis" | "redis" | "redis4" => (program("NODE", "node"), vec!["worker.mjs", client]),
        _ => (program("JAVA", "java"), vec!["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "java/Worker.java", client]),
    };
    command.args(words);
    command
}

#[test]
#[ignore = "needs all Redis clients and job libraries: make test-clients"]
fn every_job_runs_once() {
    let mut cluster = start_default_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let address = cluster.redis_address(1);
    let mut redis = Redis::connect(address);

    // One at a time, because so many starting interpreters could stall the node, which is a failure.
    let mut workers = CLIENTS.map(|client| {
        let mut worker = Worker::start(client, address.port());
        for bytes in JOB_BYTES {
            worker.push(&mut redis, bytes);
            worker.expect(bytes);
        }
        worker
    });
    let all_blocked = format!("blocked_clients:{}\r", CLIENTS.len());
    cluster.wait_for("all workers wait", |_| Redis::connect(address).whole_reply(&["INFO"]).contains(&all_blocked));
    let mut applications = [Library::Celery, Library::Sidekiq, Library::BullMq, Library::Rq].map(|library| {
        let application = Application::start(library, Access::Address(address));
        assert!(cluster.wait_until(PROGRESS_MAX, |_| application.has_started()), "{library:?}");
        application
    });

    // All workers are busy for as long as their jobs have receipts.
    for application in &applications {
        application.set_worker_frozen(true);
        application.set_paused(false);
    }
    for worker in &workers {
        worker.signal(Signal::STOP);
        worker.push(&mut redis, LAST_JOB_BYTES);
        cluster.wait_for("the job is popped", |_| redis.ask(&format!("LLEN queue:{}", worker.client)) == ":0");
    }
    wait_for_receipts(&mut cluster, 1);

    for worker in &mut workers {
        worker.signal(Signal::CONT);
        worker.expect(LAST_JOB_BYTES);
    }
    for application in &mut applications {
        application.set_paused(true);
        application.set_worker_frozen(false);
        cluster.wait_until(PROGRESS_MAX, |_| application.is_drained());
    }
    wait_for_receipts(&mut cluster, 1);

    for application in &mut applications {
        let outcome = application.finish();
        let is_once = outcome.lost.is_empty() && outcome.delayed.is_empty() && outcome.repeated.is_empty();
        assert!(is_once && outcome.worker_exits == 0, "{:?}: {outcome:?}", application.library);
    }
    let metrics = http_get(cluster.debug_address(1), "/metrics", "localhost").1;
    assert!(metrics.contains("\nsynod_redis_returned_jobs_total 0\n"), "jobs have returned");
}
