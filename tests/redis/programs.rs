//! Clients in other languages, and Redis' own programs: `make test-clients`.
//!
//! A script in `tests/redis/clients` finds the nodes in `NODES`, their ports like a Sentinel's in `SENTINELS`, and all commands
//! in `COMMANDS`. After each step it prints a line:
//!
//! | line | the test | then the script |
//! |---|---|---|
//! | `locked` | kills the leader, writes a line | checks that its lock still holds, and releases it |
//! | `counting` | closes the script's connection in the middle of a command, pauses the leader until the script has moved on, kills every node in turn, writes a line | stops, and prints the sum and the number of lost replies |

use super::{Redis, wait_until_the_leader_is_named};
use crate::support::process::Process;
use crate::support::redis::{INCREMENTS_MIN, REDIS_FLAGS, Restarts};
use crate::support::run::{self, Run};
use crate::support::{TLS, TestCluster, start_default_cluster};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_node::certs::Holder;
use synod_redis_front::command::table;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients");

/// The program in this variable, or that with the usual name.
pub(super) fn program(variable: &str, name: &str) -> Command {
    Command::new(std::env::var_os(variable).unwrap_or_else(|| name.into()))
}

/// The words of each command in `commands.json`.
fn commands() -> Vec<Vec<String>> {
    let text = std::fs::read_to_string(Path::new(SCRIPTS).join("commands.json")).unwrap();
    let rows: Vec<(Vec<String>, Value)> = serde_json::from_str(&text).unwrap();
    rows.into_iter().map(|(words, _)| words).collect()
}

#[test]
fn the_scripts_run_every_command() {
    let run: BTreeSet<String> = commands()
        .iter()
        .flat_map(|words| {
            [words[0].to_lowercase(), words.iter().take(2).cloned().collect::<Vec<_>>().join(" ").to_lowercase()]
        })
        .collect();
    // They would end the dialogue or change its form, always fail, or have a reply that is no text.
    let left_out = ["script kill", "function kill", "function dump", "quit", "reset"];
    let names = table::descriptions().iter().map(|command| command.name.replace('|', " "));
    let missing: Vec<String> = names
        .filter(|name| !run.contains(name) && !left_out.contains(&&**name) && !name.ends_with("subscribe"))
        .collect();
    assert!(missing.is_empty(), "not in commands.json: {missing:?}");
}

/// Waits until node `id` has seen the script count further.
fn wait_for_increments(cluster: &mut TestCluster, id: u16) {
    let mut first = None;
    cluster.wait_for("the script counts", |cluster| {
        let reply = Redis::connect(cluster.redis_address(id)).talk("GET sum");
        let sum = reply.strip_prefix('$').and_then(|bulk| bulk.split_once(' ')?.1.parse::<u32>().ok());
        sum.is_some_and(|sum| sum > *first.get_or_insert(sum) + INCREMENTS_MIN)
    });
}

/// Makes the script's node the leader, and returns its id.
fn lead_at_the_scripts_node(cluster: &mut TestCluster) -> u16 {
    let mut used = None;
    cluster.wait_for("the script's node leads", |cluster| {
        used = cluster.ids().into_iter().find(|id| {
            let address = cluster.redis_address(*id);
            let clients = Redis::connect(address).exchange("CLIENT LIST\r\n");
            let parts = [&format!(" laddr={address} "), " cmd=incr", " idle=0 "];
            String::from_utf8_lossy(&clients).lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
        let is_leader = used.is_some() && used == cluster.leader();
        if !is_leader && let Some(id) = used {
            cluster.synod(["members", "leader", &id.to_string()]).run();
        }
        is_leader
    });
    used.unwrap()
}

/// Closes the script's connection while its increment waits for a majority. The increment then runs, so a client that
/// resends it counts twice.
fn cut_off_an_increment(cluster: &mut TestCluster) {
    let leader = lead_at_the_scripts_node(cluster);
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let mut operator = Redis::connect(cluster.redis_address(leader));
    assert!(followers.iter().all(|id| cluster.signal(*id, Signal::STOP)));
    cluster.rest(Duration::from_millis(100));
    let closed = operator.talk(&format!("CLIENT KILL LADDR {}", cluster.redis_address(leader)));
    assert!(followers.iter().all(|id| cluster.signal(*id, Signal::CONT)));
    assert!(closed.starts_with(':'), "{closed}");
    wait_for_increments(cluster, leader);
}

/// Pauses the script's node. The script must move to another node, and the increment that it has given up must not run
/// when the node resumes.
fn pause_the_leader(cluster: &mut TestCluster) {
    let paused = lead_at_the_scripts_node(cluster);
    assert!(cluster.signal(paused, Signal::STOP));
    wait_for_increments(cluster, paused % 3 + 1);
    assert!(cluster.signal(paused, Signal::CONT));
    cluster.wait_for_quorum(paused);
    wait_for_increments(cluster, paused);
}

/// Runs a script with a cluster of its own.
fn run_script(command: Command) {
    run_script_with(command, pause_the_leader);
}

fn run_script_with(mut command: Command, pause: fn(&mut TestCluster)) {
    let mut cluster = start_default_cluster(3, &REDIS_FLAGS);
    // A client connects to the first node in its list, so it loses its connection together with the leader.
    let mut ids = cluster.ids();
    let leader = cluster.wait_for_leader();
    ids.sort_by_key(|id| *id != leader);
    let addresses = |address: fn(&TestCluster, u16) -> SocketAddr| {
        let addresses: Vec<String> = ids.iter().map(|id| address(&cluster, *id).to_string()).collect();
        addresses.join(",")
    };
    command
        .env("NODES", addresses(|cluster, id| cluster.redis_address(id)))
        .env("SENTINELS", addresses(|cluster, id| cluster.sentinel_address(id)))
        .env("COMMANDS", Path::new(SCRIPTS).join("commands.json"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut script = Process::spawn(&mut command);
    let mut input = script.0.stdin.take().unwrap();
    let mut output = BufReader::new(script.0.stdout.take().unwrap()).lines();
    let mut expect = |expected: &str| match output.next() {
        Some(Ok(line)) if line == expected => {}
        other => panic!("{other:?} instead of {expected:?}"),
    };

    expect("locked");
    let leader = cluster.wait_for_leader();
    cluster.kill_node(leader);
    input.write_all(b"\n").unwrap();
    expect("counting");
    cluster.start_node(leader).unwrap();
    cluster.wait_for_quorum(leader);
    cut_off_an_increment(&mut cluster);
    pause(&mut cluster);
    Restarts::default().run(&mut cluster);
    wait_for_increments(&mut cluster, 1);
    input.write_all(b"\n").unwrap();
    let result = output.next().unwrap().unwrap();
    assert!(script.0.wait().unwrap().success());
    println!("increments and lost replies: {result}");
    let (sum, _) = result.split_once(' ').unwrap();
    let stored = Redis::connect(cluster.redis_address(1)).talk("GET sum");
    assert_eq!(stored, format!("${} {sum}", sum.len()));
}

#[test]
#[ignore = "needs redis-py: make test-clients"]
fn redis_py_counts_and_locks_while_nodes_are_killed() {
    let mut command = program("PYTHON", "python3");
    command.arg(Path::new(SCRIPTS).join("redis_py.py"));
    run_script(command);
}

#[test]
#[ignore = "needs ioredis: make test-clients"]
fn ioredis_counts_and_locks_while_nodes_are_killed() {
    let mut command = program("NODE", "node");
    command.arg(Path::new(SCRIPTS).join("ioredis.mjs"));
    run_script(command);
}

#[test]
#[ignore = "needs node-redis: make test-clients"]
fn node_redis_counts_and_locks_while_nodes_are_killed() {
    let mut command = program("NODE", "node");
    command.arg(Path::new(SCRIPTS).join("node_redis.mjs"));
    run_script(command);
}

/// Runs a client of `tests/redis/clients/java`.
fn run_java(client: &str) {
    let mut command = program("JAVA", "java");
    // The class path is in CLASSPATH. These flags only shorten the start.
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Failover", client]);
    run_script(command);
}

#[test]
#[ignore = "needs Redisson: make test-clients"]
fn redisson_counts_and_locks_while_nodes_are_killed() {
    run_java("redisson");
}

#[test]
#[ignore = "needs Spring Data Redis: make test-clients"]
fn spring_with_lettuce_counts_and_locks_while_nodes_are_killed() {
    run_java("spring");
}

#[test]
#[ignore = "needs Jedis: make test-clients"]
fn jedis_counts_and_locks_while_nodes_are_killed() {
    run_java("jedis");
}

#[test]
#[ignore = "needs go-redis: make test-clients"]
fn go_redis_counts_and_locks_while_nodes_are_killed() {
    run_script(program("GO_REDIS", "go-redis"));
}

#[test]
#[ignore = "needs node-redis 4: make test-clients"]
fn node_redis_4_scans_counts_and_locks_while_nodes_are_killed() {
    let mut command = program("NODE", "node");
    command.arg(Path::new(SCRIPTS).join("node_redis_4.mjs"));
    // It has no timeout, so it would wait for a paused node.
    run_script_with(command, |_| {});
}

/// Runs one of Redis' own programs, and returns what it prints.
fn run(mut command: Command, address: SocketAddr, words: &[&str]) -> String {
    let port = address.port().to_string();
    command.args(["-h", "127.0.0.1", "-p", &port]).args(words).run().text().trim_end().replace('\r', "\n")
}

#[test]
#[ignore = "needs redis-cli and redis-benchmark: make test-clients"]
fn the_programs_of_redis_work() {
    let mut cluster = start_default_cluster(3, &REDIS_FLAGS);
    let node = cluster.redis_address(2);
    let sentinel = cluster.sentinel_address(3);
    let cli = |address, words: &[&str]| run(program("REDIS_CLI", "redis-cli"), address, words);
    assert_eq!(cli(node, &["set", "color", "blue"]), "OK");
    assert_eq!(cli(node, &["-3", "get", "color"]), "blue");
    assert_eq!(cli(node, &["--scan"]), "color");
    let leader = wait_until_the_leader_is_named(&mut cluster);
    let named = cli(sentinel, &["sentinel", "get-master-addr-by-name", "synod"]);
    assert_eq!(named, format!("127.0.0.1\n{}", cluster.redis_address(leader).port()));
    let benchmark = |words: &[&str]| run(program("REDIS_BENCHMARK", "redis-benchmark"), node, words);
    for pipeline in ["1", "16"] {
        let result = benchmark(&["-t", "set,get,incr,mset", "-n", "2000", "-P", pipeline, "-q"]);
        for test in ["SET: ", "GET: ", "INCR: ", "MSET (10 keys): "] {
            let is_measured = |line: &str| line.starts_with(test) && line.contains("requests per second, p50");
            assert!(result.lines().any(is_measured), "{test}: {result}");
        }
        assert!(!result.contains("rror"), "{result}");
    }
}

#[test]
#[ignore = "needs redis-cli: make test-clients"]
fn redis_cli_uses_certificates_and_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let users = directory.path().join("users");
    let add = |words: &[&str]| {
        run::synod(["user", "add"]).args(words).arg("--users").arg(&users).run().ok().stdout.trim().to_string()
    };
    add(&["admin", "--no-secret", "admin"]);
    let secret = add(&["alice", "read=app/"]);
    let flags = [&REDIS_FLAGS[..], &[TLS, "--users", users.to_str().unwrap()]].concat();
    let cluster = start_default_cluster(3, &flags);
    let files = cluster.certificates().unwrap().files(&Holder::User("admin".into()));
    let (certificate, key) = files.own.unwrap();
    let cli = |files: &[(&str, &Path)], words: &[&str]| {
        let mut command = program("REDIS_CLI", "redis-cli");
        let files = files.iter().flat_map(|(flag, path)| [OsString::from(flag), path.into()]);
        command.arg("--tls").args(files);
        run(command, cluster.redis_address(1), words)
    };
    let ca = ("--cacert", files.ca.as_path());
    let as_admin = [ca, ("--cert", &certificate), ("--key", &key)];
    assert_eq!(cli(&as_admin, &["set", "app/color", "blue"]), "OK");
    assert_eq!(cli(&[ca], &["get", "app/color"]), "NOAUTH Authentication required.");
    let login = ["--no-auth-warning", "--user", "alice", "--pass", &secret];
    let as_alice = |words: &[&str]| cli(&[ca], &[&login[..], words].concat());
    assert_eq!(as_alice(&["get", "app/color"]), "blue");
    assert!(as_alice(&["set", "app/color", "red"]).starts_with("NOPERM "));
}
