//! Redis commands that concern all nodes, in simulated clusters: each gives the answer of one server, or an error.
//!
//! `SEEDS=500 cargo test --test all pubsub::` runs more seeds of subscribers and their counts under faults.

use crate::support::redis::resp;
use fastrand::Rng;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::{Served, Socket};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than a lease, and than the time for which peers keep their copies.
const AFTER_LEASE: Duration = Duration::from_secs(13);

/// A cluster that serves, with its leader and two followers.
fn healthy(nodes: usize, seed: u64) -> (Scenario, [NodeId; 3]) {
    let mut cluster = Scenario::new(nodes, seed);
    cluster.set_redis_timeout(synod_redis_front::session::TIMEOUT);
    cluster.run_for(SECOND);
    let leader = cluster.leader().expect("there is no fault");
    let followers: Vec<NodeId> = cluster.ids().into_iter().filter(|node| *node != leader).collect();
    (cluster, [leader, followers[0], followers[1]])
}

/// Sends lines, and returns all output up to their last reply in one line. `None`: the connection has closed, or is silent.
pub(super) fn talk(cluster: &mut Scenario, socket: Socket, lines: &str) -> Option<String> {
    cluster.send(socket, format!("{}\nPING end\n", lines.replace(" | ", "\n")).as_bytes());
    let mut output = Vec::new();
    for _ in 0..4_000 {
        cluster.run_for(Duration::from_millis(1));
        output.extend(cluster.receive(socket));
        let words = String::from_utf8_lossy(&output).split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some(replies) = words.strip_suffix(" $3 end") {
            return Some(replies.trim_end_matches(" *2 $4 pong").into());
        }
        if !cluster.is_open(socket) {
            break;
        }
    }
    None
}

/// The same on a new connection.
pub(super) fn ask(cluster: &mut Scenario, node: NodeId, lines: &str) -> String {
    let socket = cluster.connect(node, Port::Redis);
    talk(cluster, socket, lines).expect("the node answers")
}

/// A connection whose subscription is confirmed.
fn subscribe(cluster: &mut Scenario, node: NodeId, line: &str) -> Option<Socket> {
    cluster.machine(node)?;
    let socket = cluster.connect(node, Port::Redis);
    talk(cluster, socket, line).filter(|reply| reply.starts_with("*3")).map(|_| socket)
}

#[test]
fn publish_and_pubsub_count_all_nodes_also_in_scripts_and_transactions() {
    let (mut cluster, nodes @ [leader, one, other]) = healthy(3, 1);
    for (node, line) in [(leader, "SUBSCRIBE a"), (one, "SUBSCRIBE a"), (one, "SSUBSCRIBE a"), (other, "PSUBSCRIBE a*")]
    {
        subscribe(&mut cluster, node, line).unwrap();
    }
    for node in nodes {
        for (lines, replies) in [
            ("PUBLISH a 1 | SPUBLISH a 1 | PUBLISH b 1", ":3 :1 :0"),
            ("PUBSUB NUMSUB a | PUBSUB NUMPAT | PUBSUB SHARDCHANNELS", "*2 $1 a :2 :1 *1 $1 a"),
            ("MULTI | PUBLISH a 1 | PUBSUB NUMSUB a | EXEC", "+OK +QUEUED +QUEUED *2 :3 *2 $1 a :2"),
            ("EVAL \"return redis.call('publish', 'a', 1)\" 0", ":3"),
            ("EVAL_RO \"return redis.call('pubsub', 'numsub', 'a')\" 0", "*2 $1 a :2"),
        ] {
            assert_eq!(ask(&mut cluster, node, lines), replies, "{lines} at {node}");
        }
    }
    cluster.kill(one);
    cluster.run_for(SECOND / 2);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a | PUBLISH a 1"), "*2 $1 a :1 :2");
}

/// Celery subscribes to a task's result without awaiting the confirmation, behind the commands for earlier tasks.
#[test]
fn pipelined_subscriptions_share_round_trips() {
    let (mut cluster, [leader, one, other]) = healthy(3, 9);
    for node in [leader, one] {
        let subscriber = subscribe(&mut cluster, node, "SUBSCRIBE first").unwrap();
        let mut commands = String::new();
        let mut confirmations = String::new();
        for task in 100..200 {
            commands += &resp(&["SUBSCRIBE", &task.to_string()]);
            commands += &resp(&["UNSUBSCRIBE", &task.to_string()]);
            confirmations += &format!("*3 $9 subscribe $3 {task} :2 *3 $11 unsubscribe $3 {task} :1 ");
        }
        commands += &resp(&["SUBSCRIBE", "result"]);
        cluster.send(subscriber, commands.as_bytes());
        for step in ["LPUSH tasks a", "RPOP tasks", "PUBLISH result 55"] {
            ask(&mut cluster, other, step);
        }
        cluster.run_for(SECOND);
        let expected = confirmations + "*3 $9 subscribe $6 result :2 *3 $7 message $6 result $2 55";
        assert_eq!(talk(&mut cluster, subscriber, "").unwrap(), expected, "at {node}");
    }
}

/// The leader has told the first commands the end of the log before the messages are published. Commands that arrive
/// after the messages must ask again, or they would lose one, and deliver the other to a later subscription.
#[test]
fn late_subscriptions_do_not_share_an_earlier_round_trip() {
    let (mut cluster, [leader, follower, _]) = healthy(3, 9);
    cluster.set_latency(SECOND / 1_000, SECOND / 1_000);
    // The late input also begins in the middle of a command.
    for early_bytes in [0, 10] {
        let subscriber = subscribe(&mut cluster, follower, "SUBSCRIBE old").unwrap();
        let early = resp(&["SUBSCRIBE", "a"]) + &resp(&["SUBSCRIBE", "b"]);
        let late = resp(&["UNSUBSCRIBE", "old"]) + &resp(&["SUBSCRIBE", "new"]);
        cluster.send(subscriber, (early + &late[..early_bytes]).as_bytes());
        cluster.run_for(SECOND / 2_000);
        cluster.pause(follower, SECOND / 10);
        cluster.run_for(SECOND / 100);
        ask(&mut cluster, leader, "PUBLISH old 1 | PUBLISH new 2");
        cluster.send(subscriber, &late.as_bytes()[early_bytes..]);

        let output = talk(&mut cluster, subscriber, "").unwrap();
        let (before, after) = output.split_once("*3 $7 message $3 old $1 1 ").expect(&output);
        let last = "*3 $11 unsubscribe $3 old :2 *3 $9 subscribe $3 new :3";
        assert!(after.ends_with(last), "{output}");
        assert_eq!([before, after].concat(), format!("*3 $9 subscribe $1 a :2 *3 $9 subscribe $1 b :3 {last}"));
    }
}

#[test]
fn the_subscribers_of_a_paused_node_count_until_it_must_close_them() {
    let (mut cluster, [leader, paused, other]) = healthy(3, 2);
    let subscriber = subscribe(&mut cluster, paused, "SUBSCRIBE a").unwrap();
    cluster.pause(paused, AFTER_LEASE + 7 * SECOND);
    cluster.run_for(5 * SECOND);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a | PUBLISH a 1"), "*2 $1 a :1 :1");
    subscribe(&mut cluster, leader, "SUBSCRIBE b").expect("a silent follower prevents no subscription");
    cluster.run_for(AFTER_LEASE - 5 * SECOND);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a | PUBLISH a 2"), "*2 $1 a :0 :0");
    cluster.run_for(8 * SECOND);
    assert!(!cluster.is_open(subscriber));
}

/// Only reports without changes keep the other nodes' copies alive. A copy that has lapsed is back after the next report,
/// so the test looks often, and for longer than a lease.
#[test]
fn subscribers_that_are_idle_for_minutes_stay_counted_and_get_every_message() {
    let (mut cluster, [leader, one, other]) = healthy(3, 8);
    let subscribers = [leader, one].map(|node| subscribe(&mut cluster, node, "SUBSCRIBE a").unwrap());
    cluster.run_for(180 * SECOND);
    let publisher = cluster.connect(other, Port::Redis);
    let messages = 20 * AFTER_LEASE.as_secs() as usize;
    for message in 0..messages {
        assert_eq!(talk(&mut cluster, publisher, "PUBLISH a news").unwrap(), ":2", "message {message}");
        cluster.run_for(SECOND / 20);
    }
    for subscriber in subscribers {
        assert_eq!(talk(&mut cluster, subscriber, "").unwrap().matches("news").count(), messages);
    }
}

#[test]
fn a_node_that_cannot_know_all_subscribers_says_so() {
    let (mut cluster, [_, one, other]) = healthy(3, 3);
    cluster.cut(one, other);
    cluster.cut(other, one);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a"), "*2 $1 a :0");
    subscribe(&mut cluster, one, "SUBSCRIBE a").unwrap();
    let refusal = format!("-TRYAGAIN node {} does not answer, so the reply would be incomplete", one.0);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a"), refusal);
    assert_eq!(ask(&mut cluster, other, "PUBLISH a 1"), ":1");
    cluster.heal();
    cluster.run_for(3 * SECOND);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a"), "*2 $1 a :1");
}

#[test]
fn clients_are_listed_unblocked_and_killed_at_other_nodes() {
    let (mut cluster, [leader, one, other]) = healthy(3, 4);
    let worker = cluster.connect(one, Port::Redis);
    let id = talk(&mut cluster, worker, "CLIENT SETNAME worker | CLIENT ID").unwrap().replace("+OK :", "");
    assert!(id.len() == 12 && id.starts_with(&one.0.to_string()), "client-ids-are-unique: {id}");
    // These names make the leader's client list too long for one answer between nodes.
    for _ in 0..20 {
        ask(&mut cluster, leader, &format!("CLIENT SETNAME {}", "x".repeat(60_000)));
    }
    cluster.send(worker, b"BLPOP jobs 0\n");
    for lines in ["CLIENT LIST", "MULTI | CLIENT LIST TYPE normal | EXEC"] {
        let list = ask(&mut cluster, other, lines);
        assert_eq!([" name=worker ", " name=xxx"].map(|name| list.matches(name).count()), [1, 20], "{lines}");
    }
    assert_eq!(ask(&mut cluster, other, &format!("CLIENT LIST ID {id}")).matches("id=").count(), 1);
    assert!(ask(&mut cluster, other, &format!("CLIENT TRACKING ON REDIRECT {id}")).ends_with("to the same node"));
    assert_eq!(ask(&mut cluster, other, &format!("CLIENT UNBLOCK {id}")), ":1");
    assert_eq!(talk(&mut cluster, worker, "").unwrap(), "*-1");

    let watching = ask(&mut cluster, other, &format!("WATCH k | MULTI | CLIENT KILL ID {id} | EXEC"));
    assert!(watching.ends_with("send it on its own"), "{watching}");
    assert!(ask(&mut cluster, other, &format!("MULTI | CLIENT KILL ID {id} | NOSUCH | EXEC")).contains("EXECABORT"));
    ask(&mut cluster, other, "CLIENT KILL TYPE normal");
    assert!(cluster.is_open(worker));
    assert_eq!(ask(&mut cluster, other, &format!("CLIENT KILL ID {id} | CLIENT KILL ID {id}")), ":1 :0");
    assert!(!cluster.is_open(worker));
}

/// `no-partial-answer`
#[test]
fn a_list_that_would_lack_a_busy_node_is_an_error() {
    for command in ["CLIENT LIST", "SLOWLOG LEN", "CLIENT KILL ADDR 10.0.0.1:1"] {
        let (mut cluster, [_, busy, other]) = healthy(3, 5);
        cluster.pause(busy, 2 * SECOND);
        let refusal = format!("-TRYAGAIN node {} does not answer, so the reply would be incomplete", busy.0);
        assert_eq!(ask(&mut cluster, other, command), refusal);
        cluster.kill(busy);
        cluster.run_for(SECOND);
        assert!(!ask(&mut cluster, other, command).starts_with('-'), "{command}");
    }
}

#[test]
fn a_client_of_a_node_that_is_cut_off_is_not_reported_as_gone() {
    let (mut cluster, [_, one, other]) = healthy(3, 6);
    let id = ask(&mut cluster, one, "CLIENT ID").replace(':', "");
    cluster.cut(one, other);
    cluster.cut(other, one);
    cluster.run_for(AFTER_LEASE);
    let lines = format!("CLIENT KILL ID {id} | CLIENT UNBLOCK {id}");
    assert_eq!(ask(&mut cluster, other, &lines).matches("-TRYAGAIN").count(), 2);
    cluster.heal();
    cluster.kill(one);
    cluster.run_for(5 * SECOND);
    assert_eq!(ask(&mut cluster, other, &lines), ":0 :0");
}

#[test]
fn beside_a_full_table_other_subscribers_are_counted() {
    let (mut cluster, [leader, one, other]) = healthy(3, 7);
    let many = cluster.connect(leader, Port::Redis);
    for group in 0..80 {
        let names: Vec<String> = (0..10).map(|number| format!("{:04096}", 10 * group + number)).collect();
        talk(&mut cluster, many, &format!("SUBSCRIBE {}", names.join(" "))).unwrap();
    }
    for node in [leader, one] {
        subscribe(&mut cluster, node, "SUBSCRIBE a").unwrap();
    }
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a"), "*2 $1 a :2");
    cluster.pause(one, 5 * SECOND);
    assert_eq!(ask(&mut cluster, other, "PUBSUB NUMSUB a | PUBSUB CHANNELS a"), "*2 $1 a :2 *1 $1 a");
}

/// Brings a fault, and returns how long it should last.
fn fault(cluster: &mut Scenario, rng: &mut Rng) -> Duration {
    let mut nodes = cluster.ids();
    rng.shuffle(&mut nodes);
    let span = [SECOND / 4, SECOND, 2 * SECOND, AFTER_LEASE][rng.usize(..4)];
    match rng.u8(..6) {
        0 => cluster.pause(nodes[0], span),
        1 => cluster.isolate(nodes[0]),
        2 => cluster.cut(nodes[0], nodes[1]),
        3 => cluster.kill(nodes[0]),
        4 => cluster.hang_disk(nodes[0], span),
        _ => return Duration::ZERO,
    }
    span
}

/// `subscription-is-counted`, `silent-subscribers-count`, `counts-are-complete` and `acknowledged-message-arrives`.
#[test]
fn under_faults_a_subscriber_that_stays_is_counted_and_gets_every_message() {
    let seeds: u64 = std::env::var("SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    let mut counted = 0;
    let mut stayed = 0;
    for seed in 0..seeds {
        let (mut cluster, _) = healthy([3, 3, 5][seed as usize % 3], seed);
        let mut rng = Rng::with_seed(seed);
        for round in 0..6 {
            // Each subscriber with the number of earlier events. An event is a count, perhaps with its message.
            let mut subscribers = Vec::new();
            let mut events = Vec::new();
            let mut attempts = 0;
            let mut span = Duration::ZERO;
            for step in 0..12 {
                if step == 3 {
                    span = fault(&mut cluster, &mut rng);
                }
                cluster.write_for(Duration::from_millis(rng.u64(..10)));
                cluster.run_for(span / 9);
                let Some(node) = rng.choice(cluster.ids()).filter(|node| cluster.machine(*node).is_some()) else {
                    continue;
                };
                let message = format!("m{step}.");
                let (line, message) = match if step < 2 { 0 } else { rng.u8(..4) } {
                    0 => {
                        attempts += 1;
                        let socket = subscribe(&mut cluster, node, &format!("SUBSCRIBE c{round}"));
                        subscribers.extend(socket.map(|socket| (socket, events.len())));
                        continue;
                    }
                    1 => (format!("PUBLISH c{round} {message}"), message),
                    2 => (format!("EVAL \"return redis.call('publish', 'c{round}', '{message}')\" 0"), message),
                    _ => (format!("PUBSUB NUMSUB c{round}"), String::new()),
                };
                let socket = cluster.connect(node, Port::Redis);
                let reply = talk(&mut cluster, socket, &line).filter(|reply| !reply.starts_with('-'));
                if let Some(count) = reply.map(|reply| reply.rsplit(':').next().unwrap().parse::<usize>().unwrap()) {
                    assert!(count <= attempts, "seed {seed}: {line} at {node} counts {count} of {attempts}");
                    events.push((count, message, format!("{line} at {node}")));
                }
            }
            cluster.heal();
            let killed: Vec<NodeId> =
                cluster.ids().into_iter().filter(|node| cluster.machine(*node).is_none()).collect();
            for node in killed {
                cluster.start(node);
            }
            subscribers.retain(|(socket, first)| {
                let output = talk(&mut cluster, *socket, "UNSUBSCRIBE").unwrap_or_default();
                let Some((messages, _)) = output.split_once("unsubscribe") else { return false };
                for (_, message, what) in &events[*first..] {
                    assert!(messages.contains(message), "seed {seed}: {what} is not in {messages}");
                }
                true
            });
            for (index, (count, _, what)) in events.iter().enumerate() {
                let least = subscribers.iter().filter(|(_, first)| *first <= index).count();
                assert!(*count >= least, "seed {seed}: {what} counts {count} of {least}");
            }
            counted += events.len();
            stayed += subscribers.len();
            assert!(cluster.served(Served::ByAll, 30 * SECOND).is_some(), "seed {seed}");
        }
    }
    assert!(counted > 50 && stayed > 20, "{counted} counts, {stayed} subscribers");
}
