//! The Redis ports of real nodes, tested through plain sockets, and their page in the documentation.
//!
//! [`programs`] has the tests with clients in other languages, and `tests/external` those with the Rust client.

mod applications;
mod failover;
mod flush;
mod flushed_jobs;
mod functions;
mod jobs;
mod keyspace_events;
mod one_redis;
mod programs;
mod real_server;
mod recorded;
mod replication_stream;
mod ring;
mod sharding;
mod slow_subscribers;
mod stalled_node;
mod stopped_node;
mod uncertain_exec;
mod way_back;

use crate::support::redis::{REDIS_FLAGS, resp};
use crate::support::run::Run;
use crate::support::{PATIENCE, SHORT_ELECTION_TIMEOUT, TestCluster, now, read_some, start_cluster};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use synod_cluster::local::{LocalCluster, REDIS_ADDRESS};
use synod_redis_front::command::table;

/// The reply to the command that ends each exchange.
const END: &[u8] = b"$7\r\n--end--\r\n";

struct Redis(TcpStream);

impl Redis {
    fn connect(address: SocketAddr) -> Redis {
        let stream = crate::support::connect(address);
        Redis(stream)
    }

    fn send(&mut self, requests: &str) {
        self.0.write_all(requests.as_bytes()).unwrap();
    }

    /// Repeats a command until its reply has this part.
    #[expect(clippy::disallowed_methods, reason = "the test bounds its own time")]
    fn wait_for(&mut self, line: &str, part: &str) {
        let began = Instant::now();
        while let reply = self.talk(line)
            && !reply.contains(part)
        {
            assert!(began.elapsed() < PATIENCE, "{line} never shows {part}: {reply}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends requests at once. Returns the bytes of all replies.
    fn exchange(&mut self, requests: &str) -> Vec<u8> {
        self.0.write_all(requests.as_bytes()).unwrap();
        self.0.write_all(b"ECHO --end--\r\n").unwrap();
        let mut replies = Vec::new();
        let mut buffer = vec![0; 1 << 16];
        while !replies.ends_with(END) {
            let count = read_some(&mut self.0, &mut buffer).unwrap();
            assert!(count > 0, "closed after {:?}", String::from_utf8_lossy(&replies));
            replies.extend_from_slice(&buffer[..count]);
        }
        replies.truncate(replies.len() - END.len());
        replies
    }

    /// Reads exactly `length` bytes.
    fn read(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Sends lines at once, and returns the replies in one line.
    fn talk(&mut self, lines: &str) -> String {
        let replies = self.exchange(&(lines.replace(" | ", "\r\n") + "\r\n"));
        let words: Vec<&str> = std::str::from_utf8(&replies).unwrap().split_whitespace().collect();
        words.join(" ")
    }
}

#[test]
fn every_node_serves_clients_of_redis_and_the_end_of_the_leader_costs_no_error() {
    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS, "--redis-bytes", "4MiB"]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let mut at_leader = Redis::connect(cluster.nodes.redis_address(leader));
    let mut client = Redis::connect(cluster.nodes.redis_address(follower));

    let began = now();
    let replies = at_leader.talk("SET k v EX 100 | GET k | TTL k");
    let ttl: u64 = replies.strip_prefix("+OK $1 v :").expect(&replies).parse().unwrap();
    assert!((100 - began.elapsed().as_secs_f64().round() as u64..=100).contains(&ttl), "{ttl}");
    let replies = client.talk("GET k | RENAME k l | MULTI | APPEND l w | GET l | EXEC | DBSIZE");
    assert_eq!(replies, "$1 v +OK +OK +QUEUED +QUEUED *2 :2 $2 vw :1");
    assert_eq!(at_leader.talk("WATCH l"), "+OK");
    assert_eq!(client.talk("SET l x"), "+OK");
    assert_eq!(at_leader.talk("MULTI | SET l y | EXEC | GET l"), "+OK +QUEUED *-1 $1 x");
    // A command that is refused for its size does not stop those after it.
    let replies =
        client.talk(&format!("SETRANGE a 1048575 x | MULTI {}| EXEC | DEL a b | GET l", "| BITOP NOT b a ".repeat(4)));
    assert!(
        replies.contains("-ERR nothing was done: its changes and its reply exceed") && replies.ends_with(":1 $1 x"),
        "{replies}"
    );
    let facts = client.talk("INFO replication | CLIENT LIST");
    assert!(facts.contains("role:master") && facts.contains(" addr=127.0.0.1:"), "{facts}");
    assert!(facts.contains(" laddr=127.0.0.1:"), "{facts}");

    for number in 1..=300 {
        if number == 100 {
            cluster.nodes.kill_node(leader);
        }
        assert_eq!(client.talk("INCR n"), format!(":{number}"));
    }
}

#[test]
fn a_node_without_a_leader_refuses_clients_until_there_is_one() {
    let mut cluster =
        start_cluster(3, &[&REDIS_FLAGS[..], &SHORT_ELECTION_TIMEOUT, &["--redis-timeout", "5s"]].concat());
    let addresses = [cluster.redis_address(1), cluster.sentinel_address(1)];
    let mut idle = addresses.map(Redis::connect);
    for client in &mut idle {
        assert_eq!(client.talk("PING"), "+PONG");
    }
    for id in [2, 3] {
        cluster.kill_node(id);
    }
    let is_refused = |address| TcpStream::connect(address).is_err();
    assert!(cluster.wait_until(PATIENCE, |_| addresses.into_iter().all(is_refused)));
    for mut client in idle {
        assert_eq!(read_some(&mut client.0, &mut [0]).unwrap(), 0, "it is closed");
    }
    cluster.start_node(2).unwrap();
    assert!(cluster.wait_until(PATIENCE, |_| !addresses.into_iter().any(is_refused)));
    assert_eq!(Redis::connect(addresses[0]).talk("SET k v"), "+OK");
}

/// The node that all Sentinel ports name. `None`: they differ.
fn named_by_all(nodes: &LocalCluster) -> Option<u16> {
    let ask = |id: &u16| Redis::connect(nodes.sentinel_address(*id)).talk("SENTINEL GET-MASTER-ADDR-BY-NAME synod");
    let answers: Vec<String> = nodes.ids().iter().map(ask).collect();
    let is_named = |id: &u16| {
        let port = format!(" {}", nodes.redis_address(*id).port());
        answers.iter().all(|answer| answer.ends_with(&port))
    };
    nodes.ids().into_iter().find(is_named)
}

/// Waits until all Sentinel ports name the leader, and returns it.
fn wait_until_the_leader_is_named(cluster: &mut TestCluster) -> u16 {
    let mut named = None;
    let is_leader = cluster.wait_until(PATIENCE, |nodes| {
        let are_up = nodes.ids().into_iter().all(|id| nodes.status(id).is_some());
        named = are_up.then(|| named_by_all(nodes)).flatten();
        // A node that has just started can name a leader that it does not follow yet.
        let follows = |id| nodes.status(id).is_some_and(|status| status["has_quorum"] == true);
        named.is_some() && named == nodes.leader() && nodes.ids().into_iter().all(follows)
    });
    assert!(is_leader, "all name {named:?}");
    named.unwrap()
}

#[test]
fn all_sentinel_ports_name_the_leader_and_announce_its_successor() {
    let mut cluster = start_cluster(3, &REDIS_FLAGS);
    for signal in [Signal::KILL, Signal::TERM] {
        let leader = wait_until_the_leader_is_named(&mut cluster);
        let subscribe = |id: u16| {
            let mut client = Redis::connect(cluster.sentinel_address(id));
            client.0.write_all(b"SUBSCRIBE +switch-master\r\n").unwrap();
            client.read("*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n".len());
            BufReader::new(client.0)
        };
        // A leader that shuts down cleanly also notifies its own subscribers of the switch.
        let ids = cluster.ids().into_iter();
        let subscribers: Vec<_> = ids.filter(|id| *id != leader || signal == Signal::TERM).map(subscribe).collect();
        let from = format!("synod 127.0.0.1 {} 127.0.0.1 ", cluster.redis_address(leader).port());
        if signal == Signal::KILL {
            cluster.kill_node(leader);
        } else {
            cluster.signal(leader, signal);
            cluster.wait_for_end(leader);
        }
        for subscriber in subscribers {
            let mut lines = subscriber.lines().map(Result::unwrap);
            let port = lines.find_map(|line| Some(line.strip_prefix(&from)?.to_owned())).unwrap();
            let mut client = Redis::connect(format!("127.0.0.1:{port}").parse().unwrap());
            assert_eq!(client.talk("PING"), "+PONG");
        }
        cluster.start_node(leader).unwrap();
        cluster.wait_for_leader();
    }
}

#[test]
fn sentinel_port_follows_a_leader_transfer_at_once() {
    let mut cluster = start_cluster(3, &REDIS_FLAGS);
    for _ in 0..6 {
        let successor = wait_until_the_leader_is_named(&mut cluster) % 3 + 1;
        let mut sentinel = Redis::connect(cluster.sentinel_address(successor));
        cluster.wait_for("the node leads", |cluster| {
            cluster.synod(["members", "leader", &successor.to_string()]).run().code == Some(0)
        });

        let named = sentinel.talk("SENTINEL GET-MASTER-ADDR-BY-NAME synod");
        assert!(named.ends_with(&format!(" {}", cluster.redis_address(successor).port())), "{named}");
    }
}

#[test]
fn a_client_may_write_a_whole_pipeline_before_it_reads() {
    const COMMANDS: usize = 200_000;
    let mut cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    cluster.wait_for_leader();
    let mut client = Redis::connect(cluster.nodes.redis_address(1));
    let value = "v".repeat(256);
    let set = |number: usize| resp(&["SET", &format!("k{}", number % 999), &value]);
    let requests: Vec<String> = (0..COMMANDS).map(set).collect();
    assert!(client.exchange(&requests.concat()) == b"+OK\r\n".repeat(COMMANDS));
    let replies = client.exchange(&"GET k7\r\n".repeat(COMMANDS));
    assert!(replies == format!("$256\r\n{value}\r\n").repeat(COMMANDS).as_bytes());
}

#[test]
fn a_pipeline_outlasts_its_leader_and_each_command_runs_once() {
    const COMMANDS: u64 = 20_000;
    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS]);
    let leader = cluster.wait_for_leader();
    let mut client = Redis::connect(cluster.nodes.redis_address(leader % 3 + 1));
    client.0.write_all("INCR n\r\n".repeat(COMMANDS as usize).as_bytes()).unwrap();
    let mut replies = Vec::new();
    let mut buffer = vec![0; 1 << 16];
    let expected: String = (1..=COMMANDS).map(|number| format!(":{number}\r\n")).collect();
    while replies.len() < expected.len() {
        let count = read_some(&mut client.0, &mut buffer).unwrap();
        assert!(count > 0, "closed after {} bytes", replies.len());
        if replies.is_empty() {
            cluster.nodes.kill_node(leader);
        }
        replies.extend_from_slice(&buffer[..count]);
    }
    assert!(replies == expected.as_bytes(), "{}", String::from_utf8_lossy(&replies[replies.len() - 500..]));
}

#[test]
fn waiters_subscribers_and_scripts_work_across_nodes_and_outlast_the_leader() {
    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS]);
    let leader = cluster.wait_for_leader();
    let [near, far] = [leader % 3 + 1, (leader + 1) % 3 + 1].map(|id| cluster.nodes.redis_address(id));
    let [mut gone, mut worker, mut subscriber, mut observer] = [near; 4].map(Redis::connect);
    let mut producer = Redis::connect(far);

    // A client that has closed its connection takes no element.
    gone.send("BLPOP jobs 0\r\n");
    observer.wait_for("INFO clients", "blocked_clients:1");
    worker.send("BLPOP jobs 0\r\n");
    observer.wait_for("INFO clients", "blocked_clients:2");
    drop(gone);
    observer.wait_for("INFO clients", "blocked_clients:1");
    assert_eq!(observer.talk("BLPOP other 0.01"), "*-1");
    subscriber.send("SUBSCRIBE news\r\n");
    producer.wait_for("PUBSUB NUMSUB news", ":1");
    let script = "redis.call('publish', 'news', 'pushed') return redis.call('rpush', 'jobs', 'a')";
    let loaded = observer.talk(&format!("SCRIPT LOAD \"{script}\""));
    let hash = loaded.strip_prefix("$40 ").unwrap();

    cluster.nodes.kill_node(leader);
    producer.wait_for("GET k", "$-1");
    assert_eq!(producer.talk(&format!("EVALSHA {hash} 0")), ":1");
    assert_eq!(worker.talk("LLEN jobs"), "*2 $4 jobs $1 a :0");
    let messages = "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$6\r\npushed\r\n";
    assert_eq!(subscriber.read(messages.len()), messages);
}

#[test]
fn with_a_longer_timeout_a_node_waits_longer_for_a_script_of_its_peer() {
    let mut cluster = start_cluster(3, &["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "30s"]);
    let leader = cluster.wait_for_leader();
    let holder = leader % 3 + 1;
    let loaded = Redis::connect(cluster.redis_address(holder)).talk("SCRIPT LOAD \"return 7\"");
    let mut client = Redis::connect(cluster.redis_address(leader));
    assert!(cluster.signal(holder, Signal::STOP));
    client.send(&format!("EVALSHA {} 0\r\n", loaded.strip_prefix("$40 ").unwrap()));
    cluster.rest(Duration::from_millis(700)); // longer than a node waits by default
    assert!(cluster.signal(holder, Signal::CONT));
    assert_eq!(client.read(4), ":7\r\n");
}

#[test]
fn a_client_that_reads_nothing_fills_a_bounded_part_of_the_memory() {
    const COMMANDS: usize = 150;
    let mut cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    cluster.wait_for_leader();
    let mut client = Redis::connect(cluster.nodes.redis_address(1));
    assert_eq!(client.talk("SETRANGE k 1048575 x"), ":1048576");
    client.send(&"GET k\r\n".repeat(COMMANDS));
    Redis::connect(cluster.nodes.redis_address(1)).wait_for("INFO errorstats", "NOTDONE");
    let replies = client.exchange("");
    let value = &b"$1048576\r\n"[..];
    let refusal = &b"-NOTDONE too many replies are unread, nothing was done\r\n"[..];
    // Nothing was read before the first refusal, so the system has some replies, and the node the rest.
    let values = replies.len() / (1 << 20);
    assert!((64..COMMANDS).contains(&values), "{values} values");
    assert!(replies.starts_with(value) && replies.ends_with(refusal));
    assert_eq!(client.talk("STRLEN k"), ":1048576", "the connection goes on");
}

#[test]
fn synod_recognises_the_redis_port() {
    let cluster = start_cluster(1, &REDIS_FLAGS);
    let mut client = crate::support::client(&[cluster.redis_address(1).to_string()], PATIENCE);
    let error = client.get("k").unwrap_err().to_string();
    assert!(error.contains("this is the Redis port"), "{error}");
}

#[test]
fn the_documentation_has_a_row_for_every_command() {
    let (_, section) = include_str!("../../docs/reference/redis.md").split_once("\n## Commands\n").unwrap();
    let rows = section.split_once("\n## ").unwrap().0.lines().filter(|line| line.starts_with('|'));
    let quoted = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let documented: BTreeSet<String> = quoted.map(str::to_lowercase).collect();
    let known: BTreeSet<String> = table::descriptions()
        .iter()
        .map(|command| command.name.replace('|', " "))
        .filter(|name| !name.ends_with(" help")) // every command with subcommands has HELP
        .collect();
    assert_eq!(documented, known);
}

#[test]
fn a_blocked_pop_that_waits_for_memory_can_time_out_be_unblocked_or_lose_its_client() {
    // The node's own timeout is beyond the test's patience.
    let flags = ["--redis-listen", REDIS_ADDRESS, "--buffer-bytes", "16MiB", "--redis-timeout", "55s"];
    let mut cluster = start_cluster(1, &flags);
    cluster.wait_for_leader();
    let [mut other, mut slow, mut worker] = std::array::from_fn(|_| Redis::connect(cluster.redis_address(1)));
    let job = "j".repeat(5 << 20);
    assert_eq!(other.exchange(&resp(&["RPUSH", "l", &job])), b":1\r\n");
    assert_eq!(other.talk("SETRANGE k 4999999 x"), ":5000000");
    slow.send("MGET k k k k k k\r\n");
    assert_eq!(slow.read(2), "*6");

    let mut impatient = crate::support::redis::Redis::connect(cluster.redis_address(1));
    assert!(impatient.ask("BLPOP l 0.3").starts_with("-TRYAGAIN"));

    let id = worker.talk("CLIENT ID");
    worker.send("BLPOP l 0\r\n");
    other.wait_for("INFO clients", "blocked_clients:1");
    cluster.rest(Duration::from_millis(300));
    assert_eq!(other.talk(&format!("CLIENT UNBLOCK {}", &id[1..])), ":1");
    assert_eq!(worker.read(5), "*-1\r\n");

    worker.send("BLPOP l 0\r\n");
    other.wait_for("INFO clients", "blocked_clients:1");
    drop(worker);
    other.wait_for("INFO clients", "blocked_clients:0");
    drop(slow);
    assert!(other.exchange("BLPOP l 0\r\n").len() > job.len(), "the job is still there");
}
