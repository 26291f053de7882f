//! A Redis list that is used through every node at every stage of an upgrade, so that both builds forward, run and apply
//! each other's programs. A large string is edited beside it, whose digest both builds must agree on.

use crate::support::TestCluster;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Adds two jobs and takes one.
const SCRIPT: &str = "redis.call('rpush', KEYS[1], ARGV[1], ARGV[1]) redis.call('lpop', KEYS[1]) \
    return redis.call('llen', KEYS[1])";

pub(crate) struct Queue {
    addresses: Vec<SocketAddr>,
    length: u64,
}

impl Queue {
    pub(crate) fn at(cluster: &TestCluster) -> Queue {
        let addresses = cluster.ids().into_iter().map(|id| cluster.redis_address(id)).collect();
        Queue { addresses, length: 0 }
    }

    /// Each script runs once. Its connection then closes, which frees its reply through the log.
    pub(crate) fn step(&mut self) {
        for address in &self.addresses {
            let mut stream = TcpStream::connect(address).expect("the node runs");
            (stream.set_read_timeout(Some(Duration::from_secs(30)))).expect("it is not zero");
            let job = "j".repeat(20_000);
            write!(stream, "EVAL \"{SCRIPT}\" 1 jobs {job}\r\nGETSET page {job}\r\n").expect("the node reads");
            write!(stream, "SETRANGE bitmap {} edit\r\n", 100_000 + self.length).expect("the node reads");
            let mut lines = BufReader::new(stream).lines().map(|line| line.expect("the node replies"));
            self.length += 1;
            assert_eq!(lines.next(), Some(format!(":{}", self.length)), "at {address}");
            let previous = if self.length == 1 { "$-1" } else { "$20000" };
            assert_eq!(lines.next().as_deref(), Some(previous), "at {address}");
            let edited = lines.find(|line| !line.starts_with('j'));
            assert_eq!(edited, Some(format!(":{}", 100_003 + self.length)), "at {address}");
        }
    }
}
