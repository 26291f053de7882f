//! Which jobs return to their queue. Each reason to keep a receipt occurs alone, because in random runs they cover for each other.

use super::pubsub::{ask, talk};
use std::time::Duration;
use synod::paxos::NodeId;
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::Socket;

const SEED: u64 = 1;
const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(200);
/// With this `--redis-timeout`, a worker's silence confirms its job only after all steps of a test.
const REDIS_TIMEOUT: Duration = Duration::from_secs(10);
/// By this time after its pop, a job is confirmed or has returned.
const SETTLED: Duration = Duration::from_secs(28);
const POP: &str = "BLPOP jobs 0";

/// A healthy cluster with one job, and a worker that is connected to the leader.
struct Queue {
    cluster: Scenario,
    node: NodeId,
    worker: Socket,
}

impl Queue {
    fn new(nodes: usize) -> Queue {
        eprintln!("seed {SEED}, {nodes} nodes");
        let mut cluster = Scenario::new(nodes, SEED);
        cluster.set_redis_timeout(REDIS_TIMEOUT);
        cluster.set_redis_redeliver("jobs");
        cluster.run_for(SECOND);
        let node = cluster.leader().expect("there is no fault");
        let worker = cluster.connect(node, Port::Redis);
        assert_eq!(ask(&mut cluster, node, "RPUSH jobs a"), ":1");
        Queue { cluster, node, worker }
    }

    fn ask(&mut self, lines: &str) -> String {
        ask(&mut self.cluster, self.node, lines)
    }

    fn take_job(&mut self, line: &str) {
        let reply = talk(&mut self.cluster, self.worker, line).expect("the node answers");
        assert!(reply.ends_with("$1 a"), "{line}: {reply}");
    }

    fn close(&mut self) {
        self.cluster.run_for(MOMENT);
        assert_eq!(self.ask("LLEN jobs | EXISTS __popped__"), ":0 :1", "the job is popped, and not confirmed yet");
        self.cluster.close(self.worker);
    }

    fn stall(&mut self) {
        self.cluster.pause(self.node, SECOND + MOMENT);
        self.cluster.run_for(SECOND + MOMENT);
    }

    fn lose_voter(&mut self) {
        self.cluster.kill(NodeId(self.node.0 % 3 + 1));
        self.cluster.run_for(MOMENT);
    }

    /// The other nodes pause too briefly for their connections to close.
    fn lose_leader(&mut self) {
        for other in self.cluster.ids().into_iter().filter(|other| *other != self.node) {
            self.cluster.pause(other, SECOND + 3 * MOMENT);
        }
        self.cluster.run_for(3 * SECOND);
    }

    #[track_caller]
    fn assert_settles_with(&mut self, jobs: usize) {
        self.cluster.run_for(SETTLED);
        assert_eq!(self.ask("LLEN jobs | EXISTS __popped__"), format!(":{jobs} :0"));
    }
}

/// Every other test adds one event to these steps.
#[test]
fn close_alone_confirms_job() {
    for nodes in [1, 3] {
        let mut queue = Queue::new(nodes);
        queue.take_job(POP);
        queue.close();
        queue.assert_settles_with(0);
    }
}

/// As with `nc -N`, which still reads the reply.
#[test]
fn hang_up_before_prompt_reply_confirms_job() {
    let mut queue = Queue::new(1);
    queue.cluster.send_and_hang_up(queue.worker, format!("{POP}\n").as_bytes());
    queue.close();
    queue.assert_settles_with(0);
}

/// The other nodes pause too briefly for the leader to notice a failure.
#[test]
fn hang_up_before_late_reply_returns_job() {
    let mut queue = Queue::new(3);
    for other in queue.cluster.ids().into_iter().filter(|other| *other != queue.node) {
        queue.cluster.pause(other, 4 * MOMENT);
    }
    queue.cluster.send_and_hang_up(queue.worker, format!("{POP}\n").as_bytes());
    queue.cluster.run_for(10 * SECOND);
    queue.close();
    queue.assert_settles_with(1);
}

/// The job stays in the node's output for longer than its receipt would last.
#[test]
fn busy_worker_keeps_job() {
    let mut queue = Queue::new(1);
    queue.cluster.stop_reading(queue.worker);
    queue.cluster.send(queue.worker, format!("{POP}\n").as_bytes());
    queue.assert_settles_with(0);
}

#[test]
fn unsent_job_returns() {
    let mut queue = Queue::new(1);
    queue.cluster.stop_reading(queue.worker);
    queue.cluster.send(queue.worker, format!("{POP}\n").as_bytes());
    queue.close();
    queue.assert_settles_with(1);
}

/// A worker need not read the replies to its later commands.
#[test]
fn unsent_later_reply_returns_no_job() {
    let mut queue = Queue::new(1);
    queue.take_job(POP);
    queue.cluster.stop_reading(queue.worker);
    queue.cluster.send(queue.worker, b"PING\n");
    queue.close();
    queue.assert_settles_with(0);
}

#[test]
fn protocol_error_returns_no_job() {
    let mut queue = Queue::new(1);
    queue.take_job(POP);
    queue.cluster.send(queue.worker, b"*x\r\n");
    queue.close();
    queue.assert_settles_with(0);
}

/// A failure returns the job of a connection that closes just before or after it, but not that of a worker which stays.
fn assert_close_is_suspected(nodes: usize, fail: fn(&mut Queue)) {
    for (steps, jobs) in [(&[fail, Queue::close][..], 1), (&[Queue::close, fail], 1), (&[fail], 0)] {
        let mut queue = Queue::new(nodes);
        queue.take_job(POP);
        for step in steps {
            step(&mut queue);
        }
        queue.assert_settles_with(jobs);
    }
}

/// A single node has no voter or leader to lose.
#[test]
fn stall_returns_job() {
    assert_close_is_suspected(1, Queue::stall);
}

#[test]
fn lost_voter_returns_job() {
    assert_close_is_suspected(3, Queue::lose_voter);
}

#[test]
fn lost_leader_returns_job() {
    assert_close_is_suspected(3, Queue::lose_leader);
}

#[test]
fn close_long_after_stall_returns_job() {
    let mut queue = Queue::new(1);
    queue.take_job(POP);
    queue.stall();
    queue.cluster.run_for(10 * SECOND);
    queue.close();
    queue.assert_settles_with(1);
}

#[test]
fn suspicion_covers_later_jobs_for_a_while() {
    for (nodes, fail, pause, jobs) in [
        (1, Queue::stall as fn(&mut Queue), SECOND, 1),
        (3, Queue::lose_voter, 10 * SECOND, 1),
        (3, Queue::lose_voter, 61 * SECOND, 0),
    ] {
        let mut queue = Queue::new(nodes);
        fail(&mut queue);
        queue.cluster.run_for(pause);
        queue.take_job(POP);
        queue.close();
        queue.assert_settles_with(jobs);
    }
}

/// Of five equal jobs, one stays in the queue, two are confirmed by the next pop, and two are open when the node dies.
#[test]
fn equal_jobs_return_one_for_each_receipt() {
    for (pop, taken) in [
        (POP, ":0"),
        ("BRPOP jobs 0", ":0"),
        ("BLMOVE jobs jobs:taken LEFT RIGHT 0", ":2"),
        ("BRPOPLPUSH jobs jobs:taken 0", ":2"),
    ] {
        eprintln!("{pop}");
        let mut queue = Queue::new(1);
        assert_eq!(queue.ask("RPUSH jobs a a a a"), ":5");
        for _ in 0..2 {
            queue.worker = queue.cluster.connect(queue.node, Port::Redis);
            queue.take_job(pop);
            queue.take_job(pop);
        }
        queue.cluster.run_for(SECOND);
        queue.cluster.cut_power(queue.node);
        queue.assert_settles_with(3);
        assert_eq!(queue.ask("LLEN jobs:taken"), taken);
    }
}
