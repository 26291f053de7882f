//! The time from the start of a killed server to its first read, for one node and for Redis after the same overwrites.
//!
//! That time depends on the length of the log since the last snapshot or rewrite. So each round overwrites a further
//! part of the keys, and the rounds together span more than one such interval of both stores.

use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::{Bound, Driver, Target};
use crate::figure::Figures;
use crate::now;
use crate::redis::{ask, info};
use crate::redis_server::{RedisServer, connect};
use crate::settings::Settings;
use crate::support::wait_for;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

/// A name, the options of each `SET`, the bytes of a value, and the divisor of the number of keys.
const SHAPES: [(&str, &str, usize, usize); 3] =
    [("sessions", "EX 1209600", 240, 1), ("counters", "", 16, 1), ("pages", "EX 3600", 2_000, 5)];
/// This many rounds overwrite every key once.
const PARTS: usize = 6;
const BATCH_COMMANDS: usize = 1_000;
/// The distance between two keys that are written in a row. It is a prime that must not divide the number of keys.
const STRIDE: usize = 3_141_601;
/// Redis decides ten times a second whether to rewrite its log.
const REWRITE_BEGINS: Duration = Duration::from_millis(300);
const FASTER: &[Target] = &[("Redis", Bound::AtMost(1.0))];

enum Server {
    Synod(Box<Cluster>),
    Redis(RedisServer),
}

impl Server {
    fn address(&self) -> SocketAddr {
        match self {
            Server::Synod(cluster) => cluster.redis_address(1),
            Server::Redis(redis) => redis.address,
        }
    }

    /// Waits for a snapshot or rewrite to end, and kills the process.
    fn kill(&mut self) {
        match self {
            Server::Synod(cluster) => {
                cluster.wait_for_snapshots();
                cluster.kill(1);
            }
            Server::Redis(redis) => {
                std::thread::sleep(REWRITE_BEGINS);
                wait_for("the rewrite ends", || info(redis.address, "aof_rewrite_in_progress") == 0.0);
                redis.kill();
            }
        }
    }

    fn start_again(&mut self) {
        match self {
            Server::Synod(cluster) => cluster.start_node(1).expect("the node can be started"),
            Server::Redis(redis) => redis.start_again(),
        }
    }
}

struct Store {
    server: Server,
    keys: usize,
    /// The number of `SET`s so far.
    written: usize,
    /// The value and the options of each `SET`.
    arguments: String,
}

impl Store {
    fn write(&mut self, count: usize) {
        let socket = connect(self.server.address());
        let end = self.written + count;
        for first in (self.written..end).step_by(BATCH_COMMANDS) {
            let set = |number: usize| format!("SET key:{:028} {}", number * STRIDE % self.keys, self.arguments);
            ask(&socket, &Vec::from_iter((first..end.min(first + BATCH_COMMANDS)).map(set)).join("\n"));
        }
        self.written = end;
    }

    fn overwrite_and_restart(&mut self) -> Figures {
        self.write(self.keys / PARTS);
        self.server.kill();

        let all_keys = format!(":{}\r\n", self.keys);
        let address = self.server.address();
        let began = now();
        self.server.start_again();
        wait_for("the server has all keys", || count_keys(address).is_ok_and(|reply| reply == all_keys));
        Figures::of("seconds", began.elapsed().as_secs_f64())
    }
}

/// The reply to `DBSIZE`, which is an error while the server loads its data.
fn count_keys(address: SocketAddr) -> io::Result<String> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    socket.write_all(b"DBSIZE\r\n")?;

    let mut reply = String::new();
    BufReader::new(socket).read_line(&mut reply)?;
    Ok(reply)
}

pub(crate) fn restart(settings: &Settings, driver: &mut Driver) {
    let flags = settings.flags(&["--redis-listen", REDIS_ADDRESS]);
    for (name, options, value_bytes, divisor) in SHAPES {
        if !settings.selects(name) {
            continue;
        }

        // Redis compresses each value in its files, so a repeated letter would favour it.
        let mut random = fastrand::Rng::with_seed(1);
        let value = String::from_iter((0..value_bytes).map(|_| random.alphanumeric()));
        let keys = settings.keys_or(1_000_000) / divisor;

        let synod = Server::Synod(Box::new(Cluster::start_build(&settings.synodd(), 1, Delays::default(), &flags)));
        let redis = Server::Redis(RedisServer::start(&settings.redis_server, Duration::ZERO));
        let mut stores = [("Synod", synod), ("Redis", redis)].map(|(subject, server)| {
            let mut store = Store { server, keys, written: 0, arguments: format!("{value} {options}") };
            store.write(keys);
            (subject, store)
        });
        driver.row(
            settings.rounds_or(9),
            &mut stores,
            (&format!("{keys} {name}"), FASTER),
            Store::overwrite_and_restart,
        );
    }
}
