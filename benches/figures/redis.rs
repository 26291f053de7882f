//! Redis clients at the leader of a cluster, and at one `redis-server` that syncs every write.

use crate::background::beside;
use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::{Driver, Row, Target};
use crate::figure::{Figures, MIB, RATE};
use crate::generator::{self, Clients, Connection, Connections, Operation};
use crate::redis_server::{RedisServer, connect};
use crate::settings::Settings;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_lab::cluster::local::REDIS_ADDRESS;

const SCRIPT: &str = "redis.call('hset', KEYS[1], 'data', ARGV[1]) redis.call('pexpire', KEYS[1], 60000) \
    return redis.call('incr', 'jobs')";
/// Tests of `redis-benchmark`. The last four each add to one collection.
const TESTS: [&str; 7] = ["SET", "GET", "INCR", "LPUSH", "SADD", "HSET", "ZADD"];
/// No build may be slower than an older one, beyond the noise.
const NOT_SLOWER: &[Target] = &[("older", AtLeast(0.85))];
/// Random numbers from this range hardly repeat. Adding a member again is no write for Redis, which then does not sync.
const DISTINCT: usize = 1_000_000_000;
/// Each command with its target. Its throughput relative to Redis must be at least this multiple of the same ratio for
/// SET. `VALUE` stands for a value, and LPOP empties the list that LPUSH has filled.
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
/// A type, the command that adds to it, the arguments for one element, and the elements of one command.
const TYPES: [(&str, &str, &str, usize); 5] = [
    ("list", "RPUSH", "ELEMENT", 100),
    ("set", "SADD", "ELEMENT", 100),
    ("hash", "HSET", "NUMBER ELEMENT", 100),
    ("sorted set", "ZADD", "NUMBER ELEMENT", 100),
    ("stream", "XADD", "* f ELEMENT", 1),
];

/// A cluster and a `redis-server`.
pub(crate) struct Servers {
    pub(crate) cluster: Cluster,
    /// The Redis ports of the leader, of that server, and of an older build's leader if there is one.
    pub(crate) subjects: Vec<(&'static str, SocketAddr)>,
    _others: (RedisServer, Option<Cluster>),
}

impl Servers {
    pub(crate) fn start(settings: &Settings) -> Servers {
        Servers::of_nodes(settings, 3, None)
    }

    fn of_nodes(settings: &Settings, nodes: u16, older_synodd: Option<PathBuf>) -> Servers {
        let flags = settings.flags(&["--redis-listen", REDIS_ADDRESS]);
        let start = |synodd: PathBuf| {
            let mut cluster = Cluster::start_build(&synodd, nodes, Delays::default(), &flags);
            let leader = cluster.wait_for_leader();
            (cluster.redis_address(leader), cluster)
        };
        let ((address, cluster), (older_address, older)) = (start(settings.synodd()), older_synodd.map(start).unzip());
        let redis = RedisServer::start(&settings.redis_server, Duration::ZERO);
        let mut subjects = vec![("Synod", address), ("Redis", redis.address)];
        subjects.extend(older_address.map(|address| ("older", address)));
        Servers { cluster, subjects, _others: (redis, older) }
    }
}

/// Commands per second, as `redis-benchmark` reports them. `words` select a test or are a command, whose random numbers
/// are below `keys`.
fn redis_benchmark(
    settings: &Settings,
    address: SocketAddr,
    (requests, pipeline, keys): (usize, usize, usize),
    words: &[&str],
) -> Figures {
    let (ip, port, clients, size) = (address.ip(), address.port(), settings.clients_or(50), settings.size_or(256));
    let options = format!("-h {ip} -p {port} -c {clients} -d {size} -n {requests} -P {pipeline} -r {keys} --csv");
    let value = "x".repeat(size);
    let words = words.iter().map(|word| if *word == "VALUE" { &value[..] } else { word });
    let line = last_line(Command::new(&settings.redis_benchmark).args(options.split(' ')).args(words));
    let rate = line.split("\",\"").nth(1).and_then(|rate| rate.parse().ok());
    Figures::of(RATE, rate.unwrap_or_else(|| panic!("redis-benchmark reports no rate: {line}")))
}

/// Runs a load generator, and returns the last line of its output.
pub(crate) fn last_line(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()));
    String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().into()
}

/// As in a plain run of `redis-benchmark -r`, GET finds only the keys that SET has happened to write.
pub(crate) fn commands(settings: &Settings, driver: &mut Driver) {
    for (nodes, pipeline) in [(1, 1), (1, 16), (3, 1), (3, 16)] {
        let mut servers = Servers::of_nodes(settings, nodes, settings.older_synodd());
        let name = |test| format!("{test}, nodes: {nodes}, in flight: {pipeline}");
        let rows = TESTS.map(|load| Row { name: name(load), load, targets: NOT_SLOWER });
        let shape = (settings.requests * if pipeline > 1 { 4 } else { 1 }, pipeline, settings.keys_or(1_000_000));
        driver.rows(settings.rounds_or(5), &mut servers.subjects, &rows, |address, test| {
            redis_benchmark(settings, *address, shape, &["-t", test])
        });
    }
}

/// Two single nodes, whose collections have ten million elements and one million.
pub(crate) fn growth(settings: &Settings, driver: &mut Driver) {
    for test in &TESTS[3..] {
        let add = |address, count, pipeline| {
            redis_benchmark(settings, address, (count, pipeline, DISTINCT), &["-t", test, "-d", "16"])
        };
        let mut nodes = [("large", 10), ("small", 1)].map(|(name, factor)| {
            let servers = Servers::of_nodes(settings, 1, None);
            add(servers.subjects[0].1, factor * settings.keys_or(1_000_000), 200);
            (name, servers)
        });
        let large = nodes[0].1.subjects[0].1;
        driver.row(settings.rounds_or(3), &mut nodes, (test, &[("small", AtLeast(0.7))]), |servers| {
            add(servers.subjects[0].1, 2 * settings.requests, 16)
        });
        let pinger = connect(large);
        let ping = || drop(ask(&pinger, "PING"));
        let (pings, _) = beside(|work| work.probe(Duration::from_millis(1), ping), || add(large, 1_000_000, 16));
        driver.check(format!("{test}, large: longest PING, ms"), pings.at(1.0), AtMost(20.0));
    }
}

pub(crate) fn types(settings: &Settings, driver: &mut Driver) {
    let mut servers = Servers::start(settings);
    let rows = COMMANDS.map(|(load, _)| Row { name: load[0].into(), load, targets: &[] });
    let measured = driver.rows(settings.rounds_or(10), &mut servers.subjects, &rows, |address, words| {
        let keys = if words[0] == "SADD" { DISTINCT } else { 10_000 };
        redis_benchmark(settings, *address, (settings.requests, 1, keys), words)
    });
    let share = |row: usize| measured[row].ratio("Redis", RATE).median();
    for (row, (words, least)) in COMMANDS.into_iter().enumerate().skip(1) {
        driver.check(format!("{}: share of Redis, relative to SET's", words[0]), share(row) / share(0), AtLeast(least));
    }
}

/// A connection that repeats one request, whose replies have a known number of lines.
struct Repeating {
    socket: TcpStream,
    request: (&'static str, usize),
    lines_left: usize,
}

impl Connection for Repeating {
    fn socket(&self) -> &TcpStream {
        &self.socket
    }

    fn begin(&mut self, _: Operation, _: &[u8]) -> Option<()> {
        self.lines_left = self.request.1;
        self.socket.write_all(self.request.0.as_bytes()).ok()
    }

    fn receive(&mut self) -> Option<bool> {
        let mut buffer = [0; 512];
        let count = self.socket.read(&mut buffer).ok().filter(|count| *count > 0)?;
        self.lines_left = self.lines_left.checked_sub(buffer[..count].iter().filter(|byte| **byte == b'\n').count())?;
        (!buffer[..count].contains(&b'-')).then_some(self.lines_left == 0)
    }
}

pub(crate) fn hot_key(settings: &Settings, driver: &mut Driver) {
    let mut servers = Servers::of_nodes(settings, 3, settings.older_synodd());
    let rows = [
        ("MULTI, INCR, EXPIRE NX, EXEC", ("MULTI\r\nINCR hot\r\nEXPIRE hot 3600 NX\r\nEXEC\r\n", 6)),
        ("INCR", ("INCR hot\r\n", 1)),
    ];
    let rows = rows.map(|(name, load)| Row { name: name.into(), load, targets: NOT_SLOWER });
    let measured = driver.rows(settings.rounds_or(10), &mut servers.subjects, &rows, |&mut address, &request| {
        let connect = || Repeating { socket: connect(address), request, lines_left: 0 };
        let clients: Box<dyn Clients> = Box::new(Connections::new(settings.clients_or(50), connect));
        generator::measure(&mut [(clients, Operation::Put)], Duration::ZERO, settings.span_or(2.0))
    });
    let rate = |row: usize| measured[row].spread(RATE).median();
    driver.check("the transaction's rate, relative to INCR's", rate(0) / rate(1), AtLeast(0.5));
}

pub(crate) fn bullmq(settings: &Settings, driver: &mut Driver) {
    let mut servers = Servers::of_nodes(settings, 3, settings.older_synodd());
    driver.row(settings.rounds_or(10), &mut servers.subjects, ("jobs", NOT_SLOWER), |address| {
        let mut node = Command::new(std::env::var_os("NODE").unwrap_or_else(|| "node".into()));
        node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/apps/bullmq_load.mjs"));
        let line = last_line(node.arg(settings.jobs.to_string()).env("NODES", format!("{address},{address}")));
        Figures::of(RATE, line.parse().expect("BullMQ reports a rate"))
    });
}

/// Sends commands, one on each line, and returns their replies, or the first error among them.
pub(crate) fn try_ask(socket: &TcpStream, commands: &str) -> Result<String, String> {
    (&*socket).write_all(format!("{commands}\nECHO end\n").as_bytes()).expect("the server reads");
    read_replies(socket)
}

/// Reads up to the reply to `ECHO end`.
pub(crate) fn read_replies(socket: &TcpStream) -> Result<String, String> {
    let (mut reader, mut replies) = (BufReader::new(socket), String::new());
    while !replies.ends_with("$3\r\nend\r\n") {
        let count = reader.read_line(&mut replies).expect("the server answers");
        assert!(count > 0, "the server has closed the connection after: {:?}", replies.lines().last());
    }
    replies.lines().find(|line| line.starts_with('-')).map(String::from).map_or(Ok(replies), Err)
}

pub(crate) fn ask(socket: &TcpStream, commands: &str) -> String {
    try_ask(socket, commands).unwrap_or_else(|error| panic!("a command has failed: {error}"))
}

/// Adds elements of `bytes` bytes, in random order. In `pattern`, `ELEMENT` stands for one, and `NUMBER` for its number.
pub(crate) fn fill(
    address: SocketAddr,
    (command, pattern, per_command): (&str, &str, usize),
    count: usize,
    bytes: usize,
) {
    let socket = connect(address);
    let element = |number: usize| {
        let mixed = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        pattern.replace("NUMBER", &number.to_string()).replace("ELEMENT", &format!("{mixed:0bytes$x}"))
    };
    for start in (0..count).step_by(2000) {
        let elements: Vec<String> = (start..count.min(start + 2000)).map(element).collect();
        let commands = elements.chunks(per_command).map(|some| format!("{command} {}", some.join(" ")));
        ask(&socket, &commands.collect::<Vec<_>>().join("\n"));
    }
}

/// Measures how much memory a second collection adds. The first one fills the buffers and caches, whose size is fixed.
pub(crate) fn memory(settings: &Settings, driver: &mut Driver) {
    let elements = settings.keys_or(1_000_000);
    for (name, command, pattern, per_command) in TYPES {
        let mut servers = Servers::start(settings);
        let (synod, name) = (servers.subjects[0].1, format!("{name}, {elements} elements of 100 bytes"));
        driver.row(1, &mut servers.subjects, (&name, &[("Redis", AtMost(2.0))]), |&mut address| {
            let [before, after] = ["a", "b"].map(|key| {
                fill(address, (&format!("{command} {key}"), pattern, per_command), elements, 100);
                if address == synod {
                    return servers.cluster.resident_mib() * MIB;
                }
                let info = ask(&connect(address), "INFO memory");
                let resident = info.lines().find_map(|line| line.strip_prefix("used_memory_rss:")?.parse().ok());
                resident.expect("Redis reports its memory")
            });
            Figures::of("resident bytes per element", (after - before) / elements as f64)
        });
    }
}

/// A sorted set, because it has two stored elements for each member.
pub(crate) fn stalls(settings: &Settings, driver: &mut Driver) {
    let (mut servers, members) = (Servers::start(settings), settings.keys_or(10_000_000));
    let (address, cluster) = (servers.subjects[0].1, &mut servers.cluster);
    fill(address, ("ZADD large", "NUMBER ELEMENT", 100), members, 16);
    cluster.rest(Duration::from_secs(10));
    let (socket, pinger) = (connect(address), connect(address));
    let commands = |count: usize| {
        for n in (0..count).map(|_| fastrand::usize(..members)) {
            ask(&socket, &format!("ZADD large {n} m{n}\nZRANK large m{n}\nZRANGE large {n} {n}\nZREM large m{n}"));
        }
    };
    let mut phase = |name: &str, phase: &mut dyn FnMut()| {
        let (pings, ()) = beside(|work| work.probe(Duration::from_micros(500), || drop(ask(&pinger, "PING"))), phase);
        driver.check(format!("{members} members, {name}: longest PING, ms"), pings.at(1.0), AtMost(20.0));
    };
    phase("idle", &mut || cluster.rest(Duration::from_secs(3)));
    phase("single-element commands", &mut || commands(2000));
    phase("snapshot", &mut || {
        let leader = cluster.wait_for_leader();
        let applied = cluster.status(leader).expect("the node answers")["applied"].as_u64();
        cluster.ask(leader, "snapshot").expect("the node answers");
        while cluster.status(leader).expect("the node answers")["snapshot_slot"].as_u64() < applied {
            commands(50);
        }
    });
    phase("DEL", &mut || {
        ask(&socket, "DEL large");
        // Long enough for an idle node to free it all.
        cluster.rest(Duration::from_micros(3 * members as u64));
    });
}
