//! The CPU time of every Redis command at one node, beside Redis 8.4 or newer, on keys of three sizes.
//!
//! Four connections each send a pipeline of eight commands, or a single command if it is costly. The server's CPU time is
//! read while it is idle before and after such a batch, so the commands that prepare and restore the keys do not count.
//!
//! The *charge* of a command is what its steps are worth. It is taken from a store in this process. It is not
//! compared for scripts, which a node charges by the clock, or for the commands that a node runs page by page.

use crate::command_loads::{self, Load, Request, Values};
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::Driver;
use crate::figure::{Figures, Spread};
use crate::redis::{CPU, Servers, info, process_cpu_us};
use crate::redis_server::connect;
use crate::settings::{Settings, list_or};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_redis::reply::{Protocol, Reply};
use synod_redis::testing::{Store, Value, words};

const ELEMENTS: [usize; 3] = [10, 500, 10_000];
const MANY_ARGUMENTS: usize = 100;
const CONNECTIONS: usize = 4;
const PIPELINE: usize = 8;
/// A load that is charged more, with the commands around it, is not pipelined.
const COSTLY_US: f64 = 300.0;
/// Neither store does work in the background, which would fall into a few rows.
const FLAGS: [&str; 4] = ["--snapshot-bytes", "4GiB", "--scrub-bytes-per-second", "0"];
const WARMUP_WRITES: usize = 80;
const STEP_US: f64 = 0.01;
const SCRIPT: &str = "return(redis.call('hmget',KEYS[1],unpack(ARGV)))";
/// The targets: a multiple of Redis' CPU time, and the factor between a charge and the CPU time.
const RATIO_MAX: f64 = 3.0;
const CHARGE_FACTOR: f64 = 4.0;
/// Below this time, the work for the connection and the log hides that of the command, which alone is charged.
const COMPARED_CHARGE_US: f64 = 100.0;
const UNCOMPARED_CHARGES: [&str; 5] = ["eval", "fcall", "flush", "keys", "scan"];
/// A server that writes more for one small command is preparing its log.
const SETTLED_BYTES_MAX: u64 = 32 << 10;

struct Server {
    is_redis: bool,
    address: SocketAddr,
    pid: u32,
    connections: Vec<BufReader<TcpStream>>,
    values: Values,
}

impl Server {
    fn filled(name: &str, address: SocketAddr, values: &Values) -> Server {
        let pid = info(address, "process_id") as u32;
        let mut server =
            Server { is_redis: name == "Redis", address, pid, connections: Vec::new(), values: values.clone() };
        server.reconnect();
        if server.is_redis {
            server.run("config set auto-aof-rewrite-percentage 0", 1..2);
        }
        server.run(&format!("script load {SCRIPT}"), 1..2);
        // A node that has run for a while has filled its caches, and reuses their memory.
        for _ in 0..WARMUP_WRITES {
            server.run("setrange warm 1000000 V; bitop not warm warm", 1..2);
        }
        for key in 0..=CONNECTIONS * PIPELINE {
            for commands in command_loads::fills() {
                server.run(commands, key..key + 1);
            }
        }
        server
    }

    /// Each row has new connections, because a node sizes a connection's batches by its earlier replies.
    fn reconnect(&mut self) {
        self.connections = (0..CONNECTIONS).map(|_| BufReader::new(connect(self.address))).collect();
    }

    /// Runs `commands` for each of these keys, which are spread over the connections.
    fn run(&mut self, commands: &str, keys: std::ops::Range<usize>) {
        // DELIFEQ is Valkey's name for this.
        let commands = commands.replace("delifeq t@", if self.is_redis { "delex t@ ifeq" } else { "delifeq t@" });
        let mut pipelines = vec![(Vec::new(), 0); CONNECTIONS];
        for key in keys {
            let (bytes, count) = &mut pipelines[key % CONNECTIONS];
            for words in (Values { key, ..self.values.clone() }).expand(&commands) {
                Reply::Array(words.into_iter().map(Reply::Bulk).collect()).write(Protocol::Resp2, bytes);
                *count += 1;
            }
        }
        for (connection, (bytes, _)) in self.connections.iter_mut().zip(&pipelines) {
            connection.get_mut().write_all(bytes).expect("the server reads");
        }
        for (connection, (_, count)) in self.connections.iter_mut().zip(pipelines) {
            skip_replies(connection, count, &commands);
        }
    }

    fn wait_until_idle(&self) {
        let stat = || std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).expect("the server runs");
        while !stat().contains(") S ") {
            std::thread::sleep(Duration::from_micros(100));
        }
    }

    /// The server's CPU time, once it sleeps. The kernel's count for a running thread lags by up to a clock tick.
    fn idle_cpu_us(&self) -> f64 {
        self.wait_until_idle();
        process_cpu_us(self.pid)
    }

    /// After large writes, a node fills its next log segment with zeros, a slice in each turn. This sends small writes
    /// until that work is done, so that it does not fall into another load.
    fn settle(&mut self) {
        loop {
            let before = self.written_bytes();
            self.run("incr settled", 0..1);
            if self.written_bytes() - before <= SETTLED_BYTES_MAX {
                return;
            }
        }
    }

    fn written_bytes(&self) -> u64 {
        self.wait_until_idle();
        let io = std::fs::read_to_string(format!("/proc/{}/io", self.pid)).expect("the server runs");
        io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).expect("the kernel counts writes")
    }

    /// The CPU time of one command in a batch of `count`.
    fn measure(&mut self, load: Load, count: usize) -> f64 {
        self.values.uses += 1;
        self.run(load.before, 1..count + 1);
        self.settle();
        let before = self.idle_cpu_us();
        self.run(load.command, 1..count + 1);
        let took = self.idle_cpu_us() - before;
        self.run(load.after, 1..count + 1);
        took / count as f64
    }
}

fn skip_replies(connection: &mut BufReader<TcpStream>, mut count: usize, commands: &str) {
    let mut line = String::new();
    let mut string = Vec::new();
    while count > 0 {
        line.clear();
        assert!(connection.read_line(&mut line).is_ok_and(|bytes| bytes > 0), "{commands}: no reply");
        count -= 1;
        match (line.as_bytes()[0], line[1..line.len() - 2].parse::<usize>()) {
            (b'*', Ok(items)) => count += items,
            (b'$', Ok(bytes)) => {
                if string.len() < bytes + 2 {
                    string = vec![0; bytes + 2];
                }
                connection.read_exact(&mut string[..bytes + 2]).expect("the reply is complete");
            }
            // The only reply of OBJECT FREQ and OBJECT IDLETIME for a key is an error, as is that of FUNCTION KILL.
            (b'-', _) => assert!(line.contains("access frequency") || line.contains("NOTBUSY"), "{commands}: {line}"),
            _ => {}
        }
    }
}

/// A store in this process with the keys 0 and 1, and the values for keys of this size.
fn local_store(elements: usize) -> (Store, Values) {
    let mut store = Store::default();
    store.log.upgrade(PROTOCOL_VERSION_MAX);
    let mut values = Values { elements, uses: 1, ..Values::default() };
    for key in 0..2 {
        values.key = key;
        for commands in command_loads::fills() {
            charge_us(&mut store, values.expand(commands));
        }
    }
    let string = |reply: Value| reply.strings().remove(0);
    values.dump = string(store.call(words("dump h0")));
    values.script_hash = string(store.call(words(&format!("eval return(redis.sha1hex(ARGV[1])) 0 {SCRIPT}"))));
    charge_us(&mut store, values.expand("function load LIBRARY"));
    values.libraries = string(store.call(words("function dump")));
    store.program.scripts.push((values.script_hash.clone(), SCRIPT.into()));
    (store, values)
}

/// Runs the requests as one transaction, and returns its charge.
fn charge_us(store: &mut Store, requests: Vec<Request>) -> f64 {
    requests.chunks(1000).map(|commands| store.steps_of(commands.to_vec()) as f64 * STEP_US).sum()
}

/// `LOADS` selects commands by name, and `SIZES` gives the elements of a key.
pub(crate) fn every_command(settings: &Settings, driver: &mut Driver) {
    let mut loads = Load::all();
    loads.retain(|load| settings.selects(load.name()));
    assert!(!loads.is_empty(), "LOADS names no command");
    let mut ratios = Vec::new();
    for &elements in list_or(&settings.sizes, &ELEMENTS) {
        let (mut store, mut values) = local_store(elements);
        let servers = Servers::with_flags(settings, 1, settings.older_synodd(), &FLAGS);
        let subjects = servers.subjects.iter().map(|&(name, address)| (name, Server::filled(name, address, &values)));
        let mut subjects = Vec::from_iter(subjects);
        for &load in &loads {
            for arguments in [1].into_iter().chain(load.has_arguments().then_some(MANY_ARGUMENTS.min(elements))) {
                values.arguments = arguments;
                values.uses += 1;
                let [before, charge, after] =
                    [load.before, load.command, load.after].map(|part| charge_us(&mut store, values.expand(part)));
                let count = if before + charge + after > COSTLY_US {
                    CONNECTIONS
                } else {
                    CONNECTIONS * PIPELINE
                };
                let name = format!("`{}`, S={elements}, N={arguments}", load.command);
                for (_, server) in &mut subjects {
                    server.reconnect();
                }
                let measured = driver.row(settings.rounds_or(9), &mut subjects, (&name, &[]), |server| {
                    server.values.arguments = arguments;
                    Figures::of(CPU, server.measure(load, count)).and("Synod's charge, µs", charge)
                });
                let ratio = measured.ratio("Redis", CPU);
                if ratio > RATIO_MAX {
                    driver.check(format!("{name}: Synod / Redis"), ratio, AtMost(RATIO_MAX));
                }
                if !UNCOMPARED_CHARGES.iter().any(|start| load.name().starts_with(start)) {
                    check_charge(driver, &name, measured.spread(CPU).median(), charge);
                }
                ratios.push((load.spec().is_write(), ratio));
            }
        }
    }
    for (name, kinds) in [("all loads", &[false, true][..]), ("writes", &[true]), ("reads", &[false])] {
        let chosen = ratios.iter().filter(|(is_write, _)| kinds.contains(is_write));
        summarize(driver, name, chosen.map(|(_, ratio)| *ratio).collect());
    }
}

fn summarize(driver: &mut Driver, name: &str, ratios: Vec<f64>) {
    let rows = ratios.len() as f64;
    let misses = ratios.iter().filter(|ratio| **ratio > RATIO_MAX).count();
    let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / rows).exp();
    driver.note(name, rows);
    driver.note(format!("{name} above the target"), misses as f64);
    driver.note(format!("{name}: geometric mean of Synod / Redis"), mean);
    driver.note(format!("{name}: highest Synod / Redis"), Spread::from_iter(ratios).max());
}

fn check_charge(driver: &mut Driver, name: &str, cpu_us: f64, charge_us: f64) {
    if cpu_us.max(charge_us) > COMPARED_CHARGE_US.max(CHARGE_FACTOR * cpu_us.min(charge_us)) {
        let bound = if charge_us > cpu_us {
            AtMost(CHARGE_FACTOR)
        } else {
            AtLeast(1.0 / CHARGE_FACTOR)
        };
        driver.check(format!("{name}: charge / CPU time"), charge_us / cpu_us, bound);
    }
}
