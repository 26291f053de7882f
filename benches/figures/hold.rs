//! Measures the peak memory of a node while all bounded resources are exhausted together, and compares it with the sum
//! of the bounds (docs/internals/bounds.md).
//!
//! The load on the leader: thousands of idle connections; clients that never complete a large frame; clients that
//! request large values and never read them; a client that sends a million requests without reading; and writes of 1
//! MiB at full speed.

use crate::cluster::Cluster;
use crate::driver::{Bound::AtMost, Driver};
use crate::reference::Shape;
use crate::settings::Settings;
use crate::support::RawClient;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;
use synod::kv::{Op, SessionRef};
use synod::wire::frame;
use synod::wire::{Frame, Request, RequestOp};

/// Clients that never complete a frame, and as many that never read.
const BAD_CLIENTS: usize = 200;
/// Requests of the client that reads no reply.
const MANY: u64 = 1_000_000;
/// The key of the large value that clients request.
const LARGE_KEY: &str = "large";
/// The relevant bounds in MiB. The write load produces 64 MiB of data.
const BOUNDS: [(&str, u32); 10] = [
    ("buffers of all connections (--buffer-bytes)", 64),
    ("inputs of one turn: clients, two peers", 4 + 2 * 4),
    ("writes that wait (--queue-bytes), relays", 64 + 64),
    ("open slots", 16),
    ("accepted above what is chosen", 20),
    ("recent entries (--cache-bytes)", 64),
    ("old values (--history-bytes)", 32),
    ("outputs of two peers", 2 * 32),
    ("keys and values, twice while a snapshot is written", 2 * 64),
    ("the program, its tables and its log buffers", 48),
];

pub(crate) fn hold(settings: &Settings, driver: &mut Driver) {
    let connections = raise_own_limit(settings.connections.unwrap_or(9_000));
    let mut cluster = Cluster::start(settings, &[&format!("--buffer-bytes={}MiB", BOUNDS[0].1)]);
    let leader = cluster.wait_for_leader();
    let (address, large) =
        (cluster.address(leader).to_string(), Shape { clients: 8, pipeline: 8, value_bytes: 1 << 20 });
    cluster.client().put(LARGE_KEY, vec![7; large.value_bytes]).expect("the cluster takes it");
    let idle: Vec<RawClient> = (0..connections).map(|_| RawClient::connect(&address)).collect();
    let unfinished: Vec<TcpStream> = (0..BAD_CLIENTS).map(|_| send(&address, &incomplete_put())).collect();
    let unread: Vec<TcpStream> = (0..BAD_CLIENTS).map(|_| send(&address, &get_requests(200))).collect();
    let many = send(&address, &get_requests(MANY));
    let name = format!("put, {large}, beside {connections} idle connections");
    driver.alone(1, &name, || cluster.measure("put", large, settings.span_or(20.0)));
    drop((unfinished, unread, many, idle));
    BOUNDS.iter().for_each(|(what, mib)| driver.note(format!("bound: {what}, MiB"), f64::from(*mib)));
    let sum = BOUNDS.iter().map(|(_, mib)| f64::from(*mib)).sum();
    for id in cluster.ids() {
        let peak = cluster.pid(id).and_then(peak_mib).expect("the node runs");
        driver.check(format!("peak memory of node {id}, MiB"), peak, AtMost(sum));
    }
}

/// Connects, and sends as many of the bytes as the node accepts within the timeout.
fn send(address: &str, bytes: &[u8]) -> TcpStream {
    let client = RawClient::connect(address);
    let mut stream = client.into_stream();
    let timeout = Duration::from_millis(200);
    stream.set_write_timeout(Some(timeout)).expect("a socket takes its options");
    // The node stops reading at its bound, which is what this benchmark tests.
    let _ = stream.write_all(bytes);
    stream
}

fn incomplete_put() -> Vec<u8> {
    let op = Op::Put { key: "never".into(), value: vec![7; 1 << 20].into(), if_absent: false, want_previous: false };
    let mut bytes = request(1, RequestOp::Write(op));
    bytes.truncate(bytes.len() - 1);
    bytes
}

fn get_requests(count: u64) -> Vec<u8> {
    (1..=count).flat_map(|id| request(id, RequestOp::Get { key: LARGE_KEY.into() })).collect()
}

fn request(id: u64, op: RequestOp) -> Vec<u8> {
    let request = Request { deadline_ms: 0, session: SessionRef::default(), number: 1, low: 1, op };
    frame::encode_to_bytes(&Frame::Request(request), id).to_vec()
}

/// Raises this process's limit of open files. Returns the possible number of connections, at most `wanted`.
fn raise_own_limit(wanted: usize) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, raised).is_err() {
        eprintln!("the limit of open files could not be raised");
    }
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    wanted.min(usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(2_000))
}

/// Peak resident memory of a process in MiB.
fn peak_mib(pid: u32) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
}
