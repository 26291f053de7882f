//! What the tests of all Redis clients share.

use super::TestCluster;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_lab::cluster::local::{REDIS_ADDRESS, SENTINEL_ADDRESS};

/// The flags that open the Redis and Sentinel ports.
pub const REDIS_FLAGS: [&str; 4] = ["--redis-listen", REDIS_ADDRESS, "--sentinel-listen", SENTINEL_ADDRESS];

/// A client makes more than this number of increments between [`Restarts`], also on a busy machine with a slow disk.
pub const INCREMENTS_MIN: u32 = 20;

/// Kills every node of a cluster, one after the other, and starts it again.
pub struct Restarts {
    /// Time with all nodes, before each kill.
    pub with_all: Duration,
    /// Time without the killed node.
    pub with_one_less: Duration,
}

impl Default for Restarts {
    fn default() -> Restarts {
        Restarts { with_all: Duration::from_millis(2500), with_one_less: Duration::from_millis(2000) }
    }
}

impl Restarts {
    pub fn run(&self, cluster: &mut TestCluster) {
        for id in cluster.ids() {
            cluster.rest(self.with_all);
            cluster.kill_node(id);
            cluster.rest(self.with_one_less);
            cluster.start_node(id).expect("it starts again");
            cluster.wait_for_quorum(id);
        }
    }
}

/// A connection to a Redis port. `call` and `ask` return only the first line of a reply.
pub struct Redis(BufReader<TcpStream>);

impl Redis {
    pub fn connect(address: SocketAddr) -> Redis {
        Redis(BufReader::new(super::connect(address)))
    }

    pub fn call(&mut self, words: &[&str]) -> String {
        self.whole_reply(words).lines().next().expect("a reply has a line").trim_end().into()
    }

    /// The reply as it was sent.
    pub fn whole_reply(&mut self, words: &[&str]) -> String {
        self.0.get_mut().write_all(resp(words).as_bytes()).expect("the connection is open");
        self.reply()
    }

    /// The client's address, as the node sees it.
    pub fn address(&self) -> String {
        self.0.get_ref().local_addr().expect("the connection is open").to_string()
    }

    pub fn ask(&mut self, line: &str) -> String {
        self.call(&Vec::from_iter(line.split(' ')))
    }

    fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("the connection is open");
        match (&line[..1], line[1..].trim_end().parse::<usize>()) {
            ("$", Ok(bytes)) => {
                let mut text = vec![0; bytes + 2];
                self.0.read_exact(&mut text).expect("the connection is open");
                line += &String::from_utf8_lossy(&text);
            }
            ("*", Ok(items)) => (0..items).for_each(|_| line += &self.reply()),
            _ => {}
        }
        line
    }
}

/// The words as an array of bulk strings, which is how client libraries send a command.
pub fn resp(words: &[&str]) -> String {
    let bulks: String = words.iter().map(|word| bulk(word)).collect();
    format!("*{}\r\n{bulks}", words.len())
}

/// The word as a bulk string.
pub fn bulk(word: &str) -> String {
    format!("${}\r\n{word}\r\n", word.len())
}
