//! What the tests of all Redis clients share.

use super::{TestCluster, read_some};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_cluster::local::{REDIS_ADDRESS, SENTINEL_ADDRESS};
use synod_redis::testing::Value;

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
pub struct Redis {
    stream: TcpStream,
    unread: Vec<u8>,
}

impl Redis {
    pub fn connect(address: SocketAddr) -> Redis {
        Redis { stream: super::connect(address), unread: Vec::new() }
    }

    pub fn call(&mut self, words: &[&str]) -> String {
        self.whole_reply(words).lines().next().expect("a reply has a line").trim_end().into()
    }

    /// Like [`Redis::call`], but repeats a command that the node has refused because a busy machine has stalled it.
    pub fn call_patiently(&mut self, words: &[&str]) -> String {
        let mut replies = (0..10).map(|_| self.call(words));
        // Up to 0.10.0, nodes use the second wording.
        let stalls = ["-TRYAGAIN slow commands, a stall", "-TRYAGAIN slow commands or a stall"];
        replies.find(|reply| !stalls.iter().any(|words| reply.starts_with(words))).expect("the stalls end")
    }

    /// The reply as it was sent.
    pub fn whole_reply(&mut self, words: &[&str]) -> String {
        self.stream.write_all(resp(words).as_bytes()).expect("the connection is open");
        self.reply()
    }

    /// Sends the commands in one write, and returns their replies.
    pub fn pipeline<const N: usize>(&mut self, commands: [&[&str]; N]) -> [String; N] {
        self.stream.write_all(commands.map(resp).concat().as_bytes()).expect("the connection is open");
        commands.map(|_| self.reply())
    }

    /// The client's address, as the node sees it.
    pub fn address(&self) -> String {
        self.stream.local_addr().expect("the connection is open").to_string()
    }

    pub fn ask(&mut self, line: &str) -> String {
        self.call(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a command that prepares a test, and fails if the node refuses it.
    #[track_caller]
    pub fn must_call(&mut self, words: &[&str]) {
        let reply = self.call_patiently(words);
        assert!(!reply.starts_with('-'), "{:.60}: {reply}", words.join(" "));
    }

    /// Like [`Redis::must_call`], with a line of words.
    #[track_caller]
    pub fn must(&mut self, line: &str) {
        self.must_call(&Vec::from_iter(line.split(' ')));
    }

    fn reply(&mut self) -> String {
        loop {
            if let Some((_, length)) = Value::parse(&self.unread) {
                return String::from_utf8_lossy(self.unread.drain(..length).as_slice()).into_owned();
            }
            let mut chunk = [0; 1 << 16];
            let count = read_some(&mut self.stream, &mut chunk).expect("the connection is open");
            assert!(count > 0, "the node has closed the connection");
            self.unread.extend_from_slice(&chunk[..count]);
        }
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
