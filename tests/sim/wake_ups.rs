//! How soon waiting clients learn of a write, and what that costs steady writers, in simulated time.

use crate::support::http;
use std::time::Duration;
use synod::kv::Range;
use synod::paxos::NodeId;
use synod::wire::{Frame, Hello, Request, RequestOp, frame};
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::{Served, Socket};

const LATENCY: Duration = Duration::from_micros(50);
const SYNC: Duration = Duration::from_micros(100);
const STEP: Duration = Duration::from_micros(100);
const MILLISECOND: Duration = Duration::from_millis(1);

/// Starts a cluster with fixed delays, and returns its leader.
fn start(cluster: &mut Scenario, sync: Duration) -> NodeId {
    cluster.use_real_limits();
    cluster.end_slow_readers();
    assert!(cluster.run_until(Duration::from_secs(10), |cluster| cluster.leader().is_some()).is_some());
    assert!(cluster.served(Served::ByAll, Duration::from_secs(10)).is_some());
    cluster.set_latency(LATENCY, LATENCY);
    for node in cluster.ids() {
        cluster.set_sync_time(node, sync);
        cluster.lift_reply_limit(node);
    }
    cluster.run_for(200 * MILLISECOND);
    cluster.leader().expect("it has served")
}

/// The time until `socket` receives `text`.
fn time_until(cluster: &mut Scenario, socket: Socket, text: &str) -> Duration {
    let mut waited = Duration::ZERO;
    while !String::from_utf8_lossy(&cluster.receive(socket)).contains(text) {
        assert!(waited < 200 * MILLISECOND, "{socket:?} never gets {text:?}");
        cluster.run_for(STEP);
        waited += STEP;
    }
    waited
}

/// For each kind of waiting client: its port, what it sends to wait for `key`, and the command that wakes it.
fn waiter(kind: &str, key: &str, revision: u64) -> (Port, Vec<Vec<u8>>, &'static str) {
    let text = |lines: String| vec![lines.into_bytes()];
    match kind {
        "watch" => {
            let watch = RequestOp::Watch { range: Range::of_key(key.to_owned()), after: revision };
            let frames =
                [Frame::Hello(Hello::of_client(String::new(), 0)), Frame::Request(Request::without_session(watch))];
            (Port::Binary, frames.iter().map(|it| frame::encode_to_bytes(it, 1).to_vec()).collect(), "SET")
        }
        "events" => (Port::Api, vec![http::Request::new(&format!("GET /v1/watch?key={key}")).encode()], "SET"),
        "cache" => (Port::Redis, text(format!("HELLO 3\r\nCLIENT TRACKING ON BCAST PREFIX {key}\r\n")), "SET"),
        "subscriber" => (Port::Redis, text(format!("SUBSCRIBE {key}\r\n")), "PUBLISH"),
        "pop" => (Port::Redis, text(format!("BLPOP {key} 0\r\n")), "RPUSH"),
        _ => unreachable!("{kind}"),
    }
}

#[test]
fn waiting_clients_wake_within_two_milliseconds() {
    let seed = 1;
    println!("seed {seed}");
    let mut cluster = Scenario::new(4, seed);
    let leader = start(&mut cluster, SYNC);
    let [follower, replica] = [0, 1].map(|next| NodeId((leader.0 + next) % 4 + 1));
    let is_demoted =
        |cluster: &Scenario| cluster.machine(replica).expect("it runs").replica().membership().learners() == [replica];
    // The leader refuses the change until the voters have reported their progress.
    assert!((0..20).any(|_| {
        cluster.demote(replica);
        cluster.run_until(500 * MILLISECOND, is_demoted).is_some()
    }));
    cluster.run_for(500 * MILLISECOND);
    assert_eq!(cluster.leader(), Some(leader));

    for kind in ["watch", "events", "cache", "subscriber", "pop"] {
        for (role, node) in [("leader", leader), ("follower", follower), ("replica", replica)] {
            for writing_node in [leader, follower] {
                let key = format!("{kind}-at-{role}-from-{writing_node}");
                let (port, requests, command) = waiter(kind, &key, cluster.status(leader).revision);
                let waiting = cluster.connect(node, port);
                for request in &requests {
                    cluster.send(waiting, request);
                }
                cluster.run_for(20 * MILLISECOND);
                cluster.receive(waiting);

                let writer = cluster.connect(writing_node, Port::Redis);
                cluster.send(writer, format!("{command} {key} {key}\r\n").as_bytes());
                time_until(&mut cluster, writer, "\r\n");
                let delay = time_until(&mut cluster, waiting, &key);
                println!("{key}: {delay:?}");
                assert!(delay <= 2 * MILLISECOND, "{key}: {delay:?} after the write's reply");
            }
        }
    }
}

/// A heartbeat wakes the client, so the rest before the next write is that write's phase in the heartbeat interval.
#[test]
fn waiting_clients_wake_at_every_heartbeat_phase() {
    let seed = 1;
    println!("seed {seed}");
    let mut cluster = Scenario::new(3, seed);
    let leader = start(&mut cluster, SYNC);
    let heartbeat = cluster.machine(leader).expect("it runs").settings().heartbeat;
    let writer = cluster.connect(leader, Port::Redis);
    for (kind, next) in [("watch", 0), ("subscriber", 1)] {
        let (port, requests, command) = waiter(kind, kind, cluster.status(leader).revision);
        let waiting = cluster.connect(NodeId((leader.0 + next) % 3 + 1), port);
        for request in &requests {
            cluster.send(waiting, request);
        }
        cluster.run_for(20 * MILLISECOND);

        let rests = (0..).map(|steps| 4 * steps * STEP).take_while(|rest| *rest <= heartbeat + 2 * MILLISECOND);
        for (number, rest) in rests.enumerate() {
            let value = format!("{kind}-{number}");
            cluster.send(writer, format!("{command} {kind} {value}\r\n").as_bytes());
            time_until(&mut cluster, writer, "\r\n");
            let delay = time_until(&mut cluster, waiting, &value);
            assert!(delay <= 2 * MILLISECOND, "{kind}: {delay:?} after the reply, at a phase of about {rest:?}");
            cluster.run_for(rest);
        }
    }
}

/// The quartiles of the latency of `writers` who each wait for `pause` after a reply. A mean would depend on where the
/// simulator's frequent snapshots fall.
fn write_latencies(mut cluster: Scenario, sync: Duration, writers: usize, pause: Duration) -> [Duration; 3] {
    let leader = start(&mut cluster, sync);
    let mut now = Duration::ZERO;
    let mut clients = Vec::from_iter((0..writers).map(|_| (cluster.connect(leader, Port::Redis), now)));
    let mut latencies = Vec::new();
    while latencies.len() < 40 * writers {
        for (writer, (socket, sends_at)) in clients.iter_mut().enumerate() {
            if cluster.receive(*socket) == b"+OK\r\n" {
                latencies.push(now - *sends_at);
                *sends_at = now + pause;
            }
            if *sends_at == now {
                cluster.send(*socket, format!("SET key {writer}-{}\r\n", latencies.len()).as_bytes());
            }
        }
        cluster.run_for(STEP);
        now += STEP;
        assert!(now < 1000 * MILLISECOND, "only {} writes are done", latencies.len());
    }
    // At first, the leader has not measured its disk and its clients.
    let steady = &mut latencies[15 * writers..];
    steady.sort();
    [1, 2, 3].map(|quarters| steady[steady.len() * quarters / 4])
}

#[test]
fn early_heartbeats_do_not_slow_writers() {
    let seed = 1;
    println!("seed {seed}");
    for sync in [SYNC, 2 * MILLISECOND] {
        // After the longer pause, each write comes just behind an early heartbeat.
        for (writers, pause) in [(1, Duration::ZERO), (8, Duration::ZERO), (8, MILLISECOND + STEP)] {
            let mut late = Scenario::new(3, seed);
            late.omit_early_heartbeats();
            let without = write_latencies(late, sync, writers, pause);
            let with = write_latencies(Scenario::new(3, seed), sync, writers, pause);
            println!("{writers} writers, pauses of {pause:?}, syncs of {sync:?}: {with:?}, and {without:?} without");
            assert!(with.into_iter().zip(without).all(|(with, without)| with <= without + STEP));
        }
    }
}
