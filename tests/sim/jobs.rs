//! Job queues in simulated clusters.

use super::pubsub::{ask, talk};
use std::ops::Range;
use std::time::Duration;
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::jobs::{Trouble, run_jobs};

const SECOND: Duration = Duration::from_secs(1);
/// After this time, a job whose receipt is unconfirmed has returned.
const RETURNED: Duration = Duration::from_secs(19);

/// Returns how many runs were repeats.
fn run(seeds: Range<u64>, trouble: Trouble, has_receipts: bool) -> usize {
    let counts = Vec::from_iter(seeds.map(|seed| {
        eprintln!("{trouble:?}, seed {seed}");
        run_jobs(seed, trouble, has_receipts)
            .unwrap_or_else(|violation| panic!("{trouble:?}, seed {seed}: {violation}"))
    }));
    assert!(counts.iter().any(|counts| counts.pushed > 5), "{counts:?}");
    counts.iter().map(|counts| counts.repeated).sum()
}

#[test]
fn without_a_fault_every_job_runs_once() {
    run(0..1, Trouble::None, true);
}

#[test]
fn clean_stops_lose_no_job() {
    run(0..1, Trouble::Stops, false);
    run(1..2, Trouble::Stops, true);
}

#[test]
fn faults_lose_no_job() {
    assert!(run(0..3, Trouble::Faults, true) > 0, "no fault has hit a worker");
}

#[test]
fn mixed_builds_lose_no_job() {
    run(0..2, Trouble::MixedBuilds, true);
}

#[test]
fn without_receipts_faults_lose_jobs() {
    assert!((0..20).any(|seed| run_jobs(seed, Trouble::Faults, false).is_err_and(|why| why.text.contains("lost"))));
}

#[test]
fn jobs_return_to_where_they_were() {
    let mut cluster = Scenario::new(3, 1);
    cluster.set_redis_timeout(synod_redis_front::session::TIMEOUT);
    cluster.set_redis_redeliver("jobs");
    cluster.run_for(SECOND);
    let node = cluster.ids().into_iter().find(|node| Some(*node) != cluster.leader()).expect("there are three");
    ask(&mut cluster, node, "SELECT 2 | RPUSH jobs a b c d e | RPUSH jobs:stuck f | RPUSH tokens g h");
    let worker = cluster.connect(node, Port::Redis);
    let pops = "SELECT 2 | BLPOP jobs 0 | BLMOVE jobs jobs:taken LEFT RIGHT 0 | BRPOP jobs 0 | BLPOP jobs:stuck 0 | \
                SET jobs:stuck text | BLPOP tokens jobs 0 | BLMOVE jobs tokens RIGHT RIGHT 0";
    talk(&mut cluster, worker, pops).unwrap();
    cluster.kill(node);
    cluster.start(node);
    cluster.run_for(RETURNED);
    let lists = "SELECT 2 | LRANGE jobs 0 -1 | LRANGE tokens 0 -1 | LLEN jobs:taken | HLEN __popped__";
    assert_eq!(ask(&mut cluster, node, lists), "+OK *4 $1 a $1 b $1 c $1 e *2 $1 h $1 d :0 :2");

    ask(&mut cluster, node, "SELECT 2 | DEL jobs:stuck");
    cluster.run_for(11 * SECOND);
    assert_eq!(ask(&mut cluster, node, "SELECT 2 | LPOP jobs:stuck | EXISTS __popped__"), "+OK $1 f :0");
}

#[test]
fn a_closed_connection_confirms_its_job_soon() {
    let mut cluster = Scenario::new(3, 1);
    cluster.set_redis_timeout(synod_redis_front::session::TIMEOUT);
    cluster.set_redis_redeliver("jobs");
    cluster.run_for(SECOND);
    let node = cluster.leader().expect("a leader");
    let worker = cluster.connect(node, Port::Redis);
    talk(&mut cluster, worker, "RPUSH jobs a | BLPOP jobs 0").unwrap();
    cluster.close(worker);
    assert_eq!(ask(&mut cluster, node, "EXISTS __popped__"), ":1");
    cluster.run_for(6 * SECOND);
    assert_eq!(ask(&mut cluster, node, "EXISTS __popped__"), ":0");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes a minute: make test-slow"]
    fn many_seeds_lose_no_job() {
        let first = std::env::var("SEED").map_or(100, |seed| seed.parse().expect("SEED is a number"));
        for first in (first..first + 40).step_by(5) {
            run(first..first + 5, Trouble::Faults, true);
            run(first..first + 3, Trouble::MixedBuilds, true);
            run(first..first + 1, Trouble::Stops, false);
            run(first..first + 1, Trouble::None, true);
        }
    }
}
