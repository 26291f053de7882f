//! Collections, scripts and transactions beside a `redis-server` that syncs every write: their speed, their memory, and
//! the longest stall with a very large collection.

use crate::figure::{Spread, head, row, shown};
use crate::memory::resident;
use crate::now;
use crate::redis::{self, Servers};
use mio::{Events, Interest, Poll, Token};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The tables and their sizes.
#[derive(clap::Args)]
#[group(id = "types")]
pub(crate) struct Args {
    /// Which of `commands`, `hot-key`, `bullmq`, `memory` and `stalls` to measure
    #[arg(long, env = "TABLES", default_value = "commands hot-key bullmq memory stalls", value_delimiter = ' ')]
    tables: Vec<String>,
    /// Elements of a collection whose memory is measured. The one for stalls has ten times as many
    #[arg(long, env = "ELEMENTS", default_value_t = 1_000_000)]
    elements: usize,
    /// BullMQ jobs of one measurement
    #[arg(long, env = "JOBS", default_value_t = 10_000)]
    jobs: usize,
    #[command(flatten)]
    redis: redis::Args,
}

const SCRIPT: &str = "redis.call('hset', KEYS[1], 'data', ARGV[1]) redis.call('pexpire', KEYS[1], 60000) \
    return redis.call('incr', 'jobs')";
/// A command, and its target as a multiple of SET's share of Redis. `VALUE` stands for a value, and LPOP empties the
/// list that LPUSH has filled.
const COMMANDS: [(&[&str], f64); 8] = [
    (&["SET", "key:__rand_int__", "VALUE"], 1.0),
    (&["LPUSH", "list", "VALUE"], 0.85),
    (&["LPOP", "list"], 0.85),
    (&["SADD", "set", "member:__rand_int__"], 0.85),
    (&["HSET", "hash", "field:__rand_int__", "VALUE"], 0.85),
    (&["ZADD", "zset", "__rand_int__", "member:__rand_int__"], 0.85),
    (&["XADD", "stream", "*", "field", "VALUE"], 0.85),
    (&["EVAL", SCRIPT, "1", "job:__rand_int__", "VALUE"], 0.6),
];
/// A type, and the command that adds elements. `ELEMENT` stands for a new one.
const TYPES: [(&str, &str, &str); 5] = [
    ("list", "RPUSH", "ELEMENT"),
    ("set", "SADD", "ELEMENT"),
    ("hash", "HSET", "NUMBER ELEMENT"),
    ("sorted set", "ZADD", "NUMBER ELEMENT"),
    ("stream", "XADD", "* f ELEMENT"),
];

/// Runs the benchmark and prints its results.
pub(crate) fn run(args: &Args) {
    let mut tables = serde_json::Map::new();
    for name in &args.tables {
        let rows = match name.as_str() {
            "commands" => commands(&args.redis),
            "hot-key" => hot_key(&args.redis),
            "bullmq" => bullmq(args),
            "memory" => memory(args),
            "stalls" => stalls(args),
            _ => panic!("there is no table {name:?}"),
        };
        tables.insert(name.clone(), rows);
        println!();
    }
    args.redis.json.write(&Value::Object(tables));
}

fn verdict(is_met: bool, target: f64) -> String {
    format!("{target}: {}", if is_met { "met" } else { "missed" })
}

/// The rates of Redis and Synod. They take turns to go first.
fn pair(servers: &mut Servers, round: usize, mut rate: impl FnMut(SocketAddr) -> f64) -> [f64; 2] {
    let (addresses, mut rates) = ([servers.redis.address, servers.leader], [0.0; 2]);
    for index in [round % 2, 1 - round % 2] {
        rates[index] = rate(addresses[index]);
    }
    servers.subject.cluster.rest(Duration::ZERO);
    rates
}

fn spreads(pairs: &[[f64; 2]]) -> [Spread; 3] {
    let column = |figure: fn(&[f64; 2]) -> f64| pairs.iter().map(figure).collect();
    [column(|pair| pair[0]), column(|pair| pair[1]), column(|pair| pair[1] / pair[0])]
}

fn commands(args: &redis::Args) -> Value {
    let (mut servers, value) = (redis::start(args), "x".repeat(args.value_bytes));
    let mut figures = COMMANDS.map(|_| Vec::new());
    for round in 0..args.pairs {
        for ((words, _), pairs) in COMMANDS.iter().zip(&mut figures) {
            let words: Vec<&str> = words.iter().map(|word| if *word == "VALUE" { &value[..] } else { word }).collect();
            pairs.push(pair(&mut servers, round, |address| args.measure(address, words[0], 1, &words)));
        }
    }
    let title = format!("commands/s, {} clients, {} bytes", args.clients, args.value_bytes);
    println!("{}", head(&[&title, "redis-server", "synod, 3 nodes", "share", "share / SET's share", "target"]));
    let rows = COMMANDS.iter().zip(&figures).map(|((words, target), pairs)| {
        let [redis, synod, share] = spreads(pairs);
        let relative = share.median() / spreads(&figures[0])[2].median();
        let met = verdict(relative >= *target, *target);
        println!("{}", row([words[0].into(), redis.cell(), synod.cell(), share.cell(), shown(relative), met]));
        json!({ "load": words[0], "redis": redis.json(), "synod": synod.json(), "relative": relative })
    });
    rows.collect()
}

/// Completed requests per second, where each client has one in flight. `lines`: those of its replies.
fn closed_loop(args: &redis::Args, address: SocketAddr, request: &str, lines: usize) -> f64 {
    let (mut poll, mut events) = (Poll::new().expect("the system has a poll"), Events::with_capacity(256));
    let mut clients: Vec<_> = (0..args.clients).map(|_| (connect(address), 0)).collect();
    let started = now();
    for (index, (socket, _)) in clients.iter_mut().enumerate() {
        let source = &mut mio::unix::SourceFd(&std::os::fd::AsRawFd::as_raw_fd(socket));
        poll.registry().register(source, Token(index), Interest::READABLE).expect("the socket is open");
        socket.set_nonblocking(true).expect("the socket is open");
        socket.write_all(request.as_bytes()).expect("the server reads");
    }
    let (mut done, mut buffer) = (0, [0; 4096]);
    while done < args.requests {
        poll.poll(&mut events, Some(Duration::from_secs(10))).expect("the poll works");
        assert!(!events.is_empty(), "the server does not answer");
        for event in &events {
            let (socket, received) = &mut clients[event.token().0];
            let Ok(count) = socket.read(&mut buffer) else { continue };
            let reply = &buffer[..count];
            assert!(count > 0 && !reply.contains(&b'-'), "a request failed: {}", reply.escape_ascii());
            *received += reply.iter().filter(|byte| **byte == b'\n').count();
            if *received == lines {
                (done, *received) = (done + 1, 0);
                socket.write_all(request.as_bytes()).expect("the server reads");
            }
        }
    }
    done as f64 / started.elapsed().as_secs_f64()
}

fn hot_key(args: &redis::Args) -> Value {
    let mut servers = redis::start(args);
    let transaction = "MULTI\r\nINCR hot\r\nEXPIRE hot 3600 NX\r\nEXEC\r\n";
    let measure = |_| {
        servers.subject.cluster.rest(Duration::ZERO);
        [("INCR hot\r\n", 1), (transaction, 6)]
            .map(|(request, lines)| closed_loop(args, servers.leader, request, lines))
    };
    let [incr, transactions, ratio] = spreads(&(0..args.pairs).map(measure).collect::<Vec<_>>());
    println!("{}", head(&["one key, per second", "INCR", "MULTI, INCR, EXPIRE NX, EXEC", "ratio", "target"]));
    let met = verdict(ratio.median() >= 0.5, 0.5);
    println!("{}", row(["synod, 3 nodes".into(), incr.cell(), transactions.cell(), ratio.cell(), met]));
    json!({ "incr": incr.json(), "transaction": transactions.json(), "ratio": ratio.json() })
}

fn bullmq(args: &Args) -> Value {
    let mut servers = redis::start(&args.redis);
    let rate = |address: SocketAddr| {
        let mut node = Command::new(std::env::var_os("NODE").unwrap_or_else(|| "node".into()));
        node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/apps/bullmq_load.mjs"));
        node.args([&args.jobs.to_string(), "0"]).env("NODES", format!("{address},{address}"));
        let output = node.stderr(Stdio::inherit()).output().expect("Node.js runs");
        let text = String::from_utf8_lossy(&output.stdout);
        text.split_whitespace().last().and_then(|rate| rate.parse().ok()).expect("BullMQ reports a rate")
    };
    let pairs: Vec<_> = (0..args.redis.pairs).map(|round| pair(&mut servers, round, rate)).collect();
    let [redis, synod, share] = spreads(&pairs);
    println!("{}", head(&["jobs/s", "redis-server", "synod, 3 nodes", "share", "target"]));
    let met = verdict(share.median() >= 0.5, 0.5);
    println!("{}", row(["BullMQ".into(), redis.cell(), synod.cell(), share.cell(), met]));
    json!({ "redis": redis.json(), "synod": synod.json(), "ratio": share.json() })
}

fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).expect("the server listens");
    socket.set_nodelay(true).expect("the socket is open");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("the socket is open");
    socket
}

/// Sends commands, one on each line, and returns their replies.
fn ask(socket: &TcpStream, commands: &str) -> String {
    (&*socket).write_all(format!("{commands}\nECHO end\n").as_bytes()).expect("the server reads");
    let (mut reader, mut replies) = (BufReader::new(socket), String::new());
    while !replies.ends_with("$3\r\nend\r\n") {
        let start = replies.len();
        assert!(reader.read_line(&mut replies).expect("the server answers") > 0);
        assert!(!replies[start..].starts_with('-'), "a command failed: {}", &replies[start..]);
    }
    replies
}

/// Adds elements of `bytes` bytes, in random order.
fn fill(address: SocketAddr, (_, command, pattern): (&str, &str, &str), key: &str, count: usize, bytes: usize) {
    let (socket, per_command) = (connect(address), if command == "XADD" { 1 } else { 100 });
    let element = |number: usize| {
        let mixed = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        pattern.replace("NUMBER", &number.to_string()).replace("ELEMENT", &format!("{mixed:0bytes$x}"))
    };
    for start in (0..count).step_by(2000) {
        let elements: Vec<String> = (start..count.min(start + 2000)).map(element).collect();
        let commands: Vec<String> =
            elements.chunks(per_command).map(|some| format!("{command} {key} {}", some.join(" "))).collect();
        ask(&socket, &commands.join("\n"));
    }
}

/// The growth for a second collection. The first one fills the buffers and caches, whose size is fixed.
fn memory(args: &Args) -> Value {
    let title = format!("resident bytes of an element of 100 bytes, {} elements", args.elements);
    println!("{}", head(&[&title, "redis-server", "synod, largest node", "ratio", "target"]));
    let rows = TYPES.into_iter().map(|kind| {
        let mut servers = redis::start(&args.redis);
        let [before, after] = ["a", "b"].map(|key| {
            for address in [servers.redis.address, servers.leader] {
                fill(address, kind, key, args.elements, 100);
            }
            let nodes = resident(&mut servers.subject, 3).into_iter().map(|(_, bytes)| bytes as f64);
            let info = ask(&connect(servers.redis.address), "INFO memory");
            let redis = info.lines().find_map(|line| line.strip_prefix("used_memory_rss:")?.parse::<f64>().ok());
            [redis.expect("Redis reports its memory"), nodes.fold(0.0, f64::max)]
        });
        let [redis, synod] = [0, 1].map(|index| (after[index] - before[index]) / args.elements as f64);
        let met = verdict(synod <= 2.0 * redis, 2.0);
        println!("{}", row([kind.0.into(), shown(redis), shown(synod), shown(synod / redis), met]));
        json!({ "type": kind.0, "redis": redis, "synod": synod })
    });
    rows.collect()
}

/// The longest time that the node takes for a PING while `work` runs, in milliseconds.
fn longest_ping_ms(address: SocketAddr, work: impl FnOnce()) -> f64 {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let pinger = scope.spawn(|| {
            let (socket, mut longest) = (connect(address), Duration::ZERO);
            while !is_over.load(Ordering::Relaxed) {
                let started = now();
                ask(&socket, "PING");
                longest = longest.max(started.elapsed());
                std::thread::sleep(Duration::from_micros(500));
            }
            longest
        });
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, Ordering::Relaxed);
        worked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        pinger.join().expect("the node answers").as_secs_f64() * 1000.0
    })
}

/// A sorted set, because it has two stored elements for each member.
fn stalls(args: &Args) -> Value {
    let (mut servers, members) = (redis::start(&args.redis), 10 * args.elements);
    let (address, cluster) = (servers.leader, &mut servers.subject.cluster);
    fill(address, TYPES[3], "large", members, 16);
    cluster.rest(Duration::from_secs(10));
    let socket = connect(address);
    let commands = |count: usize| {
        for number in (0..count).map(|_| fastrand::usize(..members)) {
            let member = format!("large m{number}");
            ask(
                &socket,
                &format!(
                    "ZADD large {number} m{number}\nZRANK {member}\nZRANGE large {number} {number}\nZREM {member}"
                ),
            );
        }
    };
    let idle = longest_ping_ms(address, || cluster.rest(Duration::from_secs(3)));
    let single = longest_ping_ms(address, || commands(2000));
    let snapshot = longest_ping_ms(address, || {
        let leader = cluster.wait_for_leader();
        let applied = cluster.status(leader).expect("the node answers")["applied"].as_u64();
        cluster.ask(leader, "snapshot").expect("the node answers");
        while cluster.status(leader).expect("the node answers")["snapshot_slot"].as_u64() < applied {
            commands(50);
        }
    });
    let deletion = longest_ping_ms(address, || {
        ask(&socket, "DEL large");
        // Long enough for an idle node to free it all.
        cluster.rest(Duration::from_micros(3 * members as u64));
    });
    println!("{}", head(&[&format!("sorted set of {members} members"), "longest PING, ms", "target"]));
    let phases = [("idle", idle), ("single-element commands", single), ("snapshot", snapshot), ("DEL", deletion)];
    let rows = phases.into_iter().map(|(name, ms)| {
        println!("{}", row([name.into(), shown(ms), verdict(ms <= 20.0, 20.0)]));
        json!({ "phase": name, "longest_ms": ms })
    });
    rows.collect()
}
