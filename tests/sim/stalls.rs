//! Redis clients, watches and readiness while nodes stall, stop or are cut off, in simulated time.

use std::time::Duration;
use synod::kv::Range;
use synod::paxos::NodeId;
use synod::wire::{Frame, Hello, Request, RequestOp, frame};
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::Socket;

const SEEDS: std::ops::Range<u64> = 0..4;
const SECOND: Duration = Duration::from_secs(1);

/// A cluster of three that serves, its leader, and the two followers.
fn started(seed: u64, redis_timeout: Duration) -> (Scenario, [NodeId; 3]) {
    println!("seed {seed}");
    let mut cluster = Scenario::new(3, seed);
    cluster.set_redis_timeout(redis_timeout);
    cluster.set_queues(1_000, 16 << 10);
    cluster.run_for(SECOND);
    let leader = cluster.leader().expect("there is no fault");
    (cluster, [0, 1, 2].map(|next| NodeId((leader.0 - 1 + next) % 3 + 1)))
}

/// A new Redis connection that has sent these lines.
fn redis(cluster: &mut Scenario, node: NodeId, lines: &str) -> Socket {
    let socket = cluster.connect(node, Port::Redis);
    send(cluster, socket, lines);
    socket
}

fn send(cluster: &mut Scenario, socket: Socket, lines: &str) {
    cluster.send(socket, (lines.replace(" | ", "\r\n") + "\r\n").as_bytes());
}

/// The replies since the last call, in one line.
fn replies(cluster: &mut Scenario, socket: Socket) -> String {
    let text = String::from_utf8_lossy(&cluster.receive(socket)).into_owned();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn talk(cluster: &mut Scenario, node: NodeId, lines: &str) -> String {
    let socket = redis(cluster, node, lines);
    cluster.run_for(SECOND);
    replies(cluster, socket)
}

#[test]
fn with_a_longer_timeout_every_kind_of_command_outlasts_a_stall_of_the_majority() {
    let exchanges = [
        ("GET zk", "$1 v"),
        ("SET zs v NX", "+OK"),
        ("INCR zn | GET zn | INCR zn", ":1 $1 1 :2"),
        ("WATCH zk", "+OK"),
        ("MULTI | INCR zm | EXEC", "+OK +QUEUED *1 :1"),
        ("KEYS zk", "*1 $2 zk"),
        ("BLPOP zempty 1", "*-1"),
        ("SUBSCRIBE news", "*3 $9 subscribe $4 news :1"),
    ];
    for seed in SEEDS {
        let (mut cluster, mut nodes) = started(seed, 10 * SECOND);
        nodes.rotate_left(seed as usize % 2); // the leader or a follower is left alone
        let [alone, paused @ ..] = nodes;
        assert_eq!(talk(&mut cluster, alone, "SET zk v"), "+OK");
        let waiting = ["BLPOP zjobs 0", "SUBSCRIBE other"].map(|line| redis(&mut cluster, alone, line));
        cluster.run_for(SECOND);

        for node in paused {
            cluster.pause(node, 6 * SECOND);
        }
        let sockets = exchanges.map(|(lines, _)| redis(&mut cluster, alone, lines));
        cluster.run_for(SECOND * 11 / 2);
        let late = redis(&mut cluster, alone, "RPUSH zjobs job");
        cluster.run_for(SECOND * 9 / 2);

        for (socket, (lines, expected)) in sockets.into_iter().zip(exchanges) {
            let found = replies(&mut cluster, socket);
            assert_eq!(found, expected, "{lines}");
        }
        assert_eq!(replies(&mut cluster, late), ":1");
        assert_eq!(replies(&mut cluster, waiting[0]), "*2 $5 zjobs $3 job");
        assert!(cluster.is_open(waiting[1]));
    }
}

#[test]
fn a_stall_that_outlasts_the_timeout_ends_commands_and_closes_the_port() {
    let (mut cluster, [leader, alone, other]) = started(0, 10 * SECOND);
    for node in [leader, other] {
        cluster.pause(node, 20 * SECOND);
    }
    let sockets = ["INCR zn", "GET zn"].map(|line| redis(&mut cluster, alone, line));
    cluster.run_for(9 * SECOND);
    assert_eq!(sockets.map(|socket| replies(&mut cluster, socket)), ["", ""]);
    cluster.run_for(2 * SECOND);
    let [write, read] = sockets.map(|socket| replies(&mut cluster, socket));
    assert!(write.starts_with("-UNCERTAIN "), "{write}");
    assert!(read.starts_with("-LOADING "), "{read}");
    assert!(!sockets.into_iter().any(|socket| cluster.is_open(socket)));
}

#[test]
fn a_node_that_stops_applying_sends_its_waiting_clients_away_until_it_has_caught_up() {
    for seed in SEEDS {
        let (mut cluster, [leader, stalled, other]) = started(seed, 10 * SECOND);
        let lines = ["BLPOP zjobs 0", "BLPOP zjobs 0 | PING", "SUBSCRIBE news"];
        let waiting = lines.map(|lines| redis(&mut cluster, stalled, lines));
        let elsewhere = redis(&mut cluster, other, "BLPOP zidle 0");
        let watcher = cluster.connect(stalled, Port::Binary);
        let range = Range::of_prefix("z");
        let after = cluster.status(stalled).revision;
        let watch = Frame::Request(Request::without_session(RequestOp::Watch { range, after }));
        for frame in [Frame::Hello(Hello::of_client(String::new(), 0)), watch] {
            cluster.send(watcher, &frame::encode_to_bytes(&frame, 1));
        }
        cluster.run_for(SECOND);
        assert_eq!(cluster.status(stalled).watches, 1);
        assert!(cluster.readiness(stalled).is_ready());

        match seed % 2 {
            0 => cluster.set_free_bytes(stalled, 0),
            _ => cluster.hang_disk(stalled, 60 * SECOND),
        }
        let writer = cluster.connect(leader, Port::Redis);
        for number in 0..400 {
            send(&mut cluster, writer, &format!("SET zballast {number:01000}"));
            cluster.run_for(Duration::from_millis(5));
        }
        assert_eq!(talk(&mut cluster, leader, "RPUSH zjobs job"), ":1");
        cluster.run_for(3 * SECOND);

        assert!(cluster.status(stalled).has_quorum, "it still hears the leader");
        assert!(!cluster.readiness(stalled).is_ready());
        assert_eq!(waiting.map(|socket| cluster.is_open(socket)), [false; 3]);
        assert_eq!(replies(&mut cluster, waiting[2]), "*3 $9 subscribe $4 news :1", "an error would end a worker");
        assert_eq!(cluster.status(stalled).watches, 0);
        assert_eq!(talk(&mut cluster, stalled, "PING"), "", "the port is closed");
        assert!(cluster.readiness(other).is_ready() && cluster.is_open(elsewhere));

        cluster.set_free_bytes(stalled, 1 << 40);
        let is_ready = |cluster: &Scenario| cluster.readiness(stalled).is_ready();
        assert!(cluster.run_until(70 * SECOND, is_ready).is_some());
        cluster.run_for(SECOND);
        assert_eq!(talk(&mut cluster, stalled, "BLPOP zjobs 0"), "*2 $5 zjobs $3 job");
    }
}

#[test]
fn writes_that_were_sent_to_a_paused_node_are_refused_when_it_wakes_up_much_later() {
    for seed in SEEDS {
        let (mut cluster, mut nodes) = started(seed, SECOND * 3 / 2);
        nodes.rotate_left(seed as usize % 2); // the leader or a follower is paused
        let [paused, other, _] = nodes;
        let holder = redis(&mut cluster, paused, "SET zlock me NX");
        let waiter = redis(&mut cluster, paused, "BLPOP zjobs 0");
        let caller = cluster.connect(paused, Port::Api);
        let reader = cluster.connect(paused, Port::Redis);
        let flusher = cluster.connect(paused, Port::Redis);
        let popper = cluster.connect(paused, Port::Redis);
        assert_eq!(talk(&mut cluster, other, "RPUSH zlist job"), ":1");
        cluster.run_for(SECOND);
        assert_eq!(replies(&mut cluster, holder), "+OK");

        cluster.pause(paused, 12 * SECOND);
        send(&mut cluster, flusher, "GET zlock | FLUSHDB");
        send(&mut cluster, popper, "GET zlock | BLPOP zlist 1");
        send(&mut cluster, holder, "DELIFEQ zlock me | PING | SET zprice old");
        cluster.send(caller, b"PUT /v1/keys/zprice HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\nold");
        send(&mut cluster, reader, "GET zprice");
        cluster.run_for(8 * SECOND);
        assert_eq!(talk(&mut cluster, other, "SET zprice new"), "+OK");
        cluster.run_for(6 * SECOND);

        let refusals = replies(&mut cluster, holder);
        assert_eq!(refusals.matches("-LOADING this node stood still").count(), 2, "{refusals}");
        assert!(replies(&mut cluster, flusher).contains("stood still"), "the last command of a pipeline is old too");
        assert!(replies(&mut cluster, popper).contains("stood still"));
        assert!(replies(&mut cluster, caller).starts_with("HTTP/1.1 503"));
        assert_eq!(replies(&mut cluster, reader), "$3 new", "a late read does no harm");
        send(&mut cluster, holder, "RPUSH zjobs job | MGET zprice zlock");
        cluster.run_for(SECOND);
        assert_eq!(replies(&mut cluster, holder), ":1 *2 $3 new $2 me");
        assert_eq!(replies(&mut cluster, waiter), "*2 $5 zjobs $3 job");
    }
}

#[test]
fn clients_of_other_nodes_do_not_notice_a_clean_stop_of_the_leader() {
    let put = "PUT /v1/keys/zk HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\n";
    for seed in SEEDS {
        let (mut cluster, [leader, one, other]) = started(seed, SECOND * 3 / 2);
        let mut sockets = Vec::new();
        for step in 0..20 {
            if step == 5 {
                cluster.stop(leader);
            }
            let caller = cluster.connect(other, Port::Api);
            cluster.send(caller, format!("{put}v{step:02}").as_bytes());
            sockets.push((caller, "HTTP/1.1 200"));
            sockets.push((redis(&mut cluster, one, "INCR zn"), ":"));
            sockets.push((redis(&mut cluster, one, "EXISTS zn"), ":"));
            cluster.run_for(Duration::from_millis(1));
        }
        cluster.run_for(2 * SECOND);
        for (socket, expected) in sockets {
            let reply = replies(&mut cluster, socket);
            assert!(reply.starts_with(expected), "{reply}");
        }
        assert_eq!(talk(&mut cluster, other, "GET zn"), "$2 20");
    }
}

#[test]
fn a_node_that_is_cut_off_closes_connections_that_are_never_idle() {
    let (mut cluster, [_, alone, _]) = started(0, SECOND * 3 / 2);
    cluster.isolate(alone);
    let socket = redis(&mut cluster, alone, "INCR zn");
    let mut unanswered = 1;
    for _ in 0..8_000 {
        cluster.run_for(Duration::from_millis(1));
        if !cluster.receive(socket).is_empty() {
            unanswered = usize::from(cluster.is_open(socket));
            send(&mut cluster, socket, "INCR zn");
        }
    }
    assert!(!cluster.is_open(socket));
    assert_eq!(unanswered, 0, "the command that was under way gets its reply first");
}

#[test]
fn a_node_that_is_paused_during_a_pop_delivers_the_job_or_leaves_it_in_the_queue() {
    let mut delivered = 0;
    for seed in 0..12 {
        let (mut cluster, mut nodes) = started(seed, SECOND * 3 / 2);
        nodes.rotate_left(seed as usize % 2); // the leader or a follower is paused
        let [paused, other, _] = nodes;
        assert_eq!(talk(&mut cluster, other, "RPUSH zjobs job"), ":1");
        cluster.set_latency(Duration::from_millis(10), Duration::from_millis(10));
        let worker = redis(&mut cluster, paused, "BRPOP zjobs 0");
        cluster.run_for(Duration::from_millis(3 + seed));
        // Whatever is sent to the node during its pause is lost, so it has to ask for the outcome.
        for node in &nodes[1..] {
            cluster.cut(*node, paused);
        }
        cluster.pause(paused, [2, 4, 9][seed as usize % 3] * SECOND);
        cluster.run_for(SECOND * 3 / 2);
        cluster.heal();
        cluster.run_for(10 * SECOND);

        let reply = replies(&mut cluster, worker);
        let left = talk(&mut cluster, other, "LLEN zjobs");
        if reply == "*2 $5 zjobs $3 job" {
            assert_eq!(left, ":0");
            delivered += 1;
        } else {
            assert!(reply.starts_with("-LOADING ") && left == ":1", "{reply} {left}");
        }
    }
    assert!(delivered > 0);
}
