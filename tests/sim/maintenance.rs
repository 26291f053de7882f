//! What planned work, and the time after a fault, do to jobs with receipts and to stored cursors.

use super::pubsub::{ask, talk};
use std::time::Duration;
use synod::paxos::{MemberRole, NodeId};
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::Socket;
use synod_sim::scenario::sickness::SickCluster;

const SECOND: Duration = Duration::from_secs(1);

/// A cluster with the flags for job queues, with its leader and its followers.
fn start() -> (Scenario, [NodeId; 3]) {
    let mut cluster = Scenario::new(3, 1);
    cluster.set_redis_timeout(10 * SECOND);
    cluster.set_redis_redeliver("jobs");
    cluster.change_settings(|settings| {
        settings.redis.store = format!("{}:7201", settings.node);
        settings.progress_every = SECOND / 10;
    });
    cluster.run_for(SECOND);
    let mut nodes = [1, 2, 3].map(NodeId);
    nodes.sort_by_key(|node| Some(*node) != cluster.leader());
    (cluster, nodes)
}

/// The connection of a worker that has just got a job.
fn take_job(cluster: &mut Scenario, node: NodeId) -> Socket {
    let worker = cluster.connect(node, Port::Redis);
    assert_eq!(talk(cluster, worker, "RPUSH jobs a | BLPOP jobs 0").expect("a reply"), ":1 *2 $4 jobs $1 a");
    worker
}

/// Repeats the request, which the leader refuses until the voters have reported their progress.
fn remove(cluster: &mut Scenario, nodes: &[NodeId]) {
    let has_begun = |cluster: &Scenario| !cluster.configuration().ids(MemberRole::Voter).contains(&nodes[0]);
    assert!((0..20).any(|_| {
        cluster.remove_members(nodes);
        cluster.run_until(SECOND / 2, has_begun).is_some()
    }));
}

/// The queue, once no receipt is left.
fn returned_jobs(cluster: &mut Scenario, node: NodeId) -> String {
    for _ in 0..30 {
        if ask(cluster, node, "EXISTS __popped__") == ":0" {
            return ask(cluster, node, "LRANGE jobs 0 -1");
        }
        cluster.run_for(SECOND);
    }
    panic!("a receipt is left");
}

#[test]
fn deployment_after_a_restart_repeats_no_job() {
    let (mut cluster, [_, node, other]) = start();
    cluster.stop(other);
    cluster.run_for(SECOND);
    cluster.start(other);
    let worker = take_job(&mut cluster, node);
    cluster.run_for(10 * SECOND);
    cluster.close(worker);
    assert_eq!(returned_jobs(&mut cluster, node), "*0");
}

#[test]
fn moment_without_a_leader_repeats_no_job() {
    let (mut cluster, [leader, node, _]) = start();
    let worker = take_job(&mut cluster, node);
    let timeout = cluster.machine(node).expect("it runs").replica().election().timeout();
    cluster.pause(leader, timeout + SECOND / 5);
    cluster.run_for(2 * SECOND);
    cluster.close(worker);
    assert_eq!(returned_jobs(&mut cluster, node), "*0");
}

/// The leader runs for a tenth of the time. Each node has a busy worker and two waiting ones, which are all deployed
/// ten seconds after the hand-over.
#[test]
fn automatic_hand_over_runs_each_job_once() {
    const STEP: Duration = Duration::from_millis(10);
    for seed in 0..3 {
        let mut sick = SickCluster::new(3, seed, Duration::ZERO);
        sick.scenario.set_redis_timeout(10 * SECOND);
        sick.scenario.set_redis_redeliver("jobs");
        let nodes = sick.await_service();
        let cluster = &mut sick.scenario;
        let busy = Vec::from_iter(nodes.iter().map(|node| take_job(cluster, *node)));
        let producer = cluster.connect(nodes[1], Port::Redis);
        let workers = Vec::from_iter(nodes.repeat(2).into_iter().map(|node| cluster.connect(node, Port::Redis)));
        for worker in &workers {
            cluster.send(*worker, b"BLPOP jobs 0\n");
        }
        let mut pushed = Vec::new();
        let mut run: Vec<u32> = Vec::new();
        let mut steps_since_hand_over = 0;
        for step in 0..3_000_u32 {
            if step.is_multiple_of(11) {
                cluster.pause(nodes[0], 10 * STEP);
            }
            if step.is_multiple_of(3) && steps_since_hand_over < 5 {
                cluster.send(producer, format!("RPUSH jobs {step}\n").as_bytes());
                pushed.push(step);
            }
            cluster.run_for(STEP);
            for worker in &workers {
                assert!(cluster.is_open(*worker), "seed {seed}");
                let reply = String::from_utf8(cluster.receive(*worker)).expect("it is text");
                if let Some(job) = reply.lines().last() {
                    run.push(job.parse().unwrap_or_else(|_| panic!("seed {seed}: {reply}")));
                    cluster.send(*worker, b"BLPOP jobs 0\n");
                }
            }
            steps_since_hand_over += cluster.count("hands over");
            if steps_since_hand_over >= 1_000 {
                break;
            }
        }
        assert!(steps_since_hand_over >= 1_000 && cluster.leader() != Some(nodes[0]), "seed {seed}: no hand-over");
        for worker in workers.into_iter().chain(busy) {
            cluster.close(worker);
        }
        assert_eq!(returned_jobs(cluster, nodes[1]), "*0", "seed {seed}");
        run.sort_unstable();
        assert_eq!(run, pushed, "seed {seed}");
    }
}

#[test]
fn suspicion_lasts_while_a_voter_is_away() {
    let (mut cluster, [_, node, other]) = start();
    cluster.isolate(other);
    cluster.run_for(12 * SECOND);
    let worker = take_job(&mut cluster, node);
    cluster.close(worker);
    assert_eq!(returned_jobs(&mut cluster, node), "*1 $1 a");
}

#[test]
fn close_before_a_silent_voter_is_noticed_confirms_nothing() {
    let (mut cluster, [_, node, other]) = start();
    let worker = take_job(&mut cluster, node);
    cluster.pause(other, 8 * SECOND);
    cluster.close(worker);
    assert_eq!(returned_jobs(&mut cluster, node), "*1 $1 a");
}

#[test]
fn late_close_after_a_partition_confirms_nothing() {
    let (mut cluster, [_, node, _]) = start();
    let worker = take_job(&mut cluster, node);
    cluster.isolate(node);
    cluster.run_for(2 * SECOND);
    cluster.heal();
    cluster.run_for(11 * SECOND);
    cluster.close(worker);
    assert_eq!(returned_jobs(&mut cluster, node), "*1 $1 a");
}

#[test]
fn acknowledged_job_never_returns() {
    let (mut cluster, [leader, node, _]) = start();
    ask(&mut cluster, node, "RPUSH jobs a b | BRPOPLPUSH jobs jobs:taken 0 | BRPOPLPUSH jobs jobs:taken 0");
    cluster.kill(node);
    assert_eq!(ask(&mut cluster, leader, "LREM jobs:taken 1 a"), ":1");
    assert_eq!(returned_jobs(&mut cluster, leader), "*1 $1 b");
}

#[test]
fn removed_node_drains() {
    for place in [0, 1] {
        let (mut cluster, nodes) = start();
        let [node, other] = [nodes[place], nodes[2]];
        let worker = take_job(&mut cluster, node);
        remove(&mut cluster, &[node]);
        cluster.run_for(SECOND);
        assert_eq!(talk(&mut cluster, worker, "HSET unacked tag a").as_deref(), Some(":1"));
        cluster.send(worker, b"BLPOP jobs 0\n");
        ask(&mut cluster, other, "RPUSH jobs b");
        cluster.run_for(3 * SECOND);
        assert!(!cluster.is_open(worker) && cluster.receive(worker).is_empty());
        assert_eq!(cluster.configuration().member(node), None);
        assert_eq!(returned_jobs(&mut cluster, other), "*1 $1 b");

        cluster.change_members((node, MemberRole::Learner), &[]);
        cluster.run_for(3 * SECOND);
        assert_eq!(ask(&mut cluster, node, "BLPOP jobs 0"), "*2 $4 jobs $1 b", "it serves when it is added again");
    }
}

#[test]
fn only_voter_removes_members_that_die_while_they_leave() {
    let (mut cluster, [_, others @ ..]) = start();
    remove(&mut cluster, &others);
    cluster.run_for(SECOND);
    for node in others {
        cluster.kill(node);
    }
    cluster.run_for(3 * SECOND);
    assert_eq!(cluster.configuration().members.len(), 1);
}

#[test]
fn scan_begins_again_if_its_cursor_is_too_far_to_search() {
    let mut cluster = Scenario::new(1, 1);
    cluster.use_real_limits();
    cluster.change_settings(|settings| settings.founding.redis_steps = 5_000);
    cluster.run_for(SECOND);
    let node = NodeId(1);
    for first in (0..600).step_by(10) {
        let pairs = String::from_iter((first..first + 10).map(|number| format!(" k{number:04} v")));
        assert_eq!(ask(&mut cluster, node, &format!("MSET{pairs}")), "+OK");
    }
    for (name, next) in [("k0010", "k0010"), ("k0591", "k0000")] {
        // The cursor comes from another node.
        let credit = synod_redis::scan_credit::ScanCredit::new(600);
        let cursor = synod_redis::key_cursors::KeyCursors::default().issue(0, 0, b"k", name.as_bytes(), credit);
        let call = format!("EVAL_RO \"return redis.call('SCAN', ARGV[1], 'MATCH', 'k*')[2][1]\" 0 {cursor}");
        assert_eq!(ask(&mut cluster, node, &call), format!("$5 {next}"));
    }
}
