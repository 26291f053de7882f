//! Redis clients at the leader of a cluster, and at one `redis-server` that syncs every write.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Bound::AtLeast;
use crate::driver::{Driver, Row, Target};
use crate::figure::{Figures, RATE};
use crate::generator::{self, Clients, Connection, Connections, Operation};
use crate::redis_server::{RedisServer, connect};
use crate::settings::Settings;
use crate::support::wait_for;
use std::fs::DirEntry;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

pub(crate) const CPU: &str = "CPU time of a command, µs";
/// Tests of `redis-benchmark`. The last four each add to one collection.
const TESTS: [&str; 7] = ["SET", "GET", "INCR", "LPUSH", "SADD", "HSET", "ZADD"];
/// No build may be slower than an older one, beyond the noise.
const NOT_SLOWER: &[Target] = &[("older", AtLeast(0.85))];

/// A cluster and a `redis-server`.
pub(crate) struct Servers {
    pub(crate) cluster: Cluster,
    /// The Redis ports of the leader, of that server, and of an older build's leader if there is one.
    pub(crate) subjects: Vec<(&'static str, SocketAddr)>,
    older: Option<Cluster>,
    _redis: RedisServer,
}

impl Servers {
    pub(crate) fn of_nodes(settings: &Settings, nodes: u16, older_synodd: Option<PathBuf>) -> Servers {
        Servers::with_flags(settings, nodes, older_synodd, &[])
    }

    pub(crate) fn with_flags(
        settings: &Settings,
        nodes: u16,
        older_synodd: Option<PathBuf>,
        flags: &[&str],
    ) -> Servers {
        let flags = settings.flags(&[&["--redis-listen", REDIS_ADDRESS], flags].concat());
        let start = |synodd: PathBuf| {
            let mut cluster = Cluster::start_build(&synodd, nodes, Delays::default(), &flags);
            let leader = cluster.wait_for_leader();
            (cluster.redis_address(leader), cluster)
        };
        let (address, cluster) = start(settings.synodd());
        let (older_address, older) = older_synodd.map(start).unzip();
        let redis = RedisServer::start(&settings.redis_server, Duration::ZERO);
        let mut subjects = vec![("Synod", address), ("Redis", redis.address)];
        subjects.extend(older_address.map(|address| ("older", address)));
        Servers { cluster, subjects, older, _redis: redis }
    }
}

/// The rate that `redis-benchmark` reports, and the server's CPU time. `words` select a test or are a command, whose
/// random numbers are below `keys`.
pub(crate) fn redis_benchmark(
    settings: &Settings,
    address: SocketAddr,
    (requests, pipeline, keys): (usize, usize, usize),
    words: &[&str],
) -> Figures {
    let ip = address.ip();
    let port = address.port();
    let clients = settings.clients_or(50);
    let size = settings.size_or(256);
    let options = format!("-h {ip} -p {port} -c {clients} -d {size} -n {requests} -P {pipeline} -r {keys} --csv");
    let cpu_before = cpu_us(address);
    let line = last_line(Command::new(&settings.redis_benchmark).args(options.split(' ')).args(words));
    let rate = line.split("\",\"").nth(1).and_then(|rate| rate.parse().ok());
    Figures::of(RATE, rate.unwrap_or_else(|| panic!("redis-benchmark reports no rate: {line}")))
        .and(CPU, (cpu_us(address) - cpu_before) / requests as f64)
}

/// Runs a load generator, and returns the last line of its output.
fn last_line(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()));
    String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().into()
}

fn shape(settings: &Settings, pipeline: usize) -> (usize, usize, usize) {
    (settings.requests * if pipeline > 1 { 4 } else { 1 }, pipeline, settings.keys_or(1_000_000))
}

/// As in a plain run of `redis-benchmark -r`, GET finds only the keys that SET has happened to write.
pub(crate) fn commands(settings: &Settings, driver: &mut Driver) {
    for (nodes, pipeline) in [(1, 1), (1, 16), (3, 1), (3, 16)] {
        let mut servers = Servers::of_nodes(settings, nodes, settings.older_synodd());
        let name = |test| format!("{test}, nodes: {nodes}, in flight: {pipeline}");
        let rows = TESTS.map(|load| Row { name: name(load), load, targets: NOT_SLOWER });
        driver.rows(settings.rounds_or(5), &mut servers.subjects, &rows, |address, test| {
            redis_benchmark(settings, *address, shape(settings, pipeline), &["-t", test])
        });
    }
}

fn replicas(settings: &Settings, primary: SocketAddr) -> [RedisServer; 2] {
    let replicas = std::array::from_fn(|_| {
        let replica = RedisServer::start(&settings.redis_server, Duration::ZERO);
        ask(&connect(replica.address), &format!("REPLICAOF {} {}", primary.ip(), primary.port()));
        replica
    });

    wait_for("both replicas follow", || ask(&connect(primary), "INFO").matches("state=online").count() == 2);
    replicas
}

/// Writes of a hundred elements: the CPU time of a follower, beside that of a Redis replica.
pub(crate) fn follower(settings: &Settings, driver: &mut Driver) {
    const REQUESTS: usize = 2000;
    let mut servers = Servers::of_nodes(settings, 3, settings.older_synodd());
    let replicas = replicas(settings, servers.subjects[1].1);
    let follower = |cluster: &mut Cluster| {
        let id = cluster.follower();
        cluster.redis_address(id)
    };
    let copies =
        [follower(&mut servers.cluster), replicas[0].address].into_iter().chain(servers.older.as_mut().map(follower));
    let mut subjects =
        Vec::from_iter(servers.subjects.iter().zip(copies).map(|(&(name, first), copy)| (name, (first, copy))));
    let rows = [("HSET", "field# value"), ("RPUSH", "element#"), ("SADD", "member#"), ("ZADD", "# member#")].map(
        |(name, element)| {
            let elements = Vec::from_iter((0..100).map(|index| element.replace('#', &index.to_string())));
            Row { name: name.into(), load: format!("{name} {name}:__rand_int__ {}", elements.join(" ")), targets: &[] }
        },
    );
    driver.rows(settings.rounds_or(5), &mut subjects, &rows, |&mut (first, copy), command| {
        let before = cpu_us(copy);
        let leader = redis_benchmark(settings, first, (REQUESTS, 1, 1_000_000), &Vec::from_iter(command.split(' ')));
        let keys = ask(&connect(first), "DBSIZE");
        wait_for("the copy has all keys", || ask(&connect(copy), "DBSIZE") == keys);
        Figures::of(CPU, (cpu_us(copy) - before) / REQUESTS as f64).and("at the leader", leader.get(CPU))
    });
}

/// Every server syncs every write. Unlike Synod's leader, the primary does not wait for the other copies.
pub(crate) fn three_copies(settings: &Settings, driver: &mut Driver) {
    let mut servers = Servers::of_nodes(settings, 3, None);
    let primary = servers.subjects[1].1;
    let _replicas = replicas(settings, primary);
    let writes = TESTS.into_iter().filter(|test| *test != "GET");
    let loads = writes.flat_map(|test| [(test, 1), (test, 16)]);
    let rows = loads.map(|load| Row { name: format!("{}, in flight: {}", load.0, load.1), load, targets: &[] });
    let rows = Vec::from_iter(rows);
    let measured = driver.rows(settings.rounds_or(5), &mut servers.subjects, &rows, |address, &(test, pipeline)| {
        redis_benchmark(settings, *address, shape(settings, pipeline), &["-t", test])
    });
    for figure in [RATE, CPU] {
        let logarithms = measured.iter().map(|row| row.ratio("Redis", figure).ln());
        let mean = (logarithms.sum::<f64>() / measured.len() as f64).exp();
        driver.note(format!("{figure}: geometric mean of Synod / Redis"), mean);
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
        node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients/apps/bullmq_load.mjs"));
        let line = last_line(node.arg(settings.jobs.to_string()).env("NODES", format!("{address},{address}")));
        Figures::of(RATE, line.parse().expect("BullMQ reports a rate"))
    });
}

/// Sends commands, one on each line, and returns their replies, none of which may be an error.
pub(crate) fn ask(socket: &TcpStream, commands: &str) -> String {
    (&*socket).write_all(format!("{commands}\nECHO end\n").as_bytes()).expect("the server reads");
    let mut reader = BufReader::new(socket);
    let mut replies = String::new();
    while !replies.ends_with("$3\r\nend\r\n") {
        let count = reader.read_line(&mut replies).expect("the server answers");
        assert!(count > 0, "the server has closed the connection after: {:?}", replies.lines().last());
    }
    assert_eq!(replies.lines().find(|line| line.starts_with('-')), None, "a command has failed");
    replies
}

/// A number that a server reports in `INFO`.
pub(crate) fn info(address: SocketAddr, name: &str) -> f64 {
    let info = ask(&connect(address), "INFO");
    let number = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    number.unwrap_or_else(|| panic!("the server reports no {name}"))
}

/// The CPU time of all threads of the server's process, in microseconds. `INFO cpu` may count only whole clock ticks.
fn cpu_us(address: SocketAddr) -> f64 {
    process_cpu_us(info(address, "process_id") as u32)
}

pub(crate) fn process_cpu_us(pid: u32) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs");
    let nanos = |thread: DirEntry| -> Option<f64> {
        std::fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse().ok()
    };
    threads.flatten().filter_map(nanos).sum::<f64>() / 1e3
}
