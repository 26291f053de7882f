//! References for the limits of this machine: an echo server, a bare replication loop, and the disk alone. They run in
//! separate processes.
//!
//! The processes are started once and stay idle during other measurements. So a reference can alternate with a
//! cluster.

use crate::figure::{Figures, Latencies};
use crate::net::Load;
use crate::servers::Log;
use crate::support::{self, now};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Bytes of a request in addition to the value: header, session, number and key.
const REQUEST_BYTES: usize = 24;
/// Bytes of a request or reply without a value.
const ECHO_BYTES: usize = 100;
/// Bytes that a node writes to its log for a small batch.
const SYNC_BYTES: usize = 4096;

/// The kind of reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// One process that returns its input.
    Echo,
    /// A leader and two followers without disks.
    Memory,
    /// The same, with each batch synced by the leader and both followers.
    Durable,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Echo => "echo",
            Kind::Memory => "bare loop in memory",
            Kind::Durable => "bare loop",
        }
    }
}

/// The shape of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) clients: usize,
    pub(crate) pipeline: usize,
    pub(crate) value_bytes: usize,
}

impl Shape {
    /// With values of 256 bytes.
    pub(crate) fn of(clients: usize, pipeline: usize) -> Shape {
        Shape { clients, pipeline, value_bytes: 256 }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {} in flight, {} bytes", self.clients, self.pipeline, self.value_bytes)
    }
}

/// A child process that runs a server. It prints its port first.
struct Process {
    child: Child,
    port: u16,
}

impl Process {
    fn start(words: &[&str]) -> Process {
        let own = std::env::current_exe().expect("this program has a path");
        let mut command = Command::new(own);
        let mut child = command.arg("--serve").args(words).stdout(Stdio::piped()).spawn().expect("it runs");
        let mut line = String::new();
        let out = child.stdout.take().expect("it is piped");
        BufReader::new(out).read_line(&mut line).expect("it says its port");
        let port = line.trim().parse().expect("a port is a number");
        Process { child, port }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both can only fail if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The references. Each is started at its first use.
pub(crate) struct References {
    /// Clients connect to the first process of each.
    running: BTreeMap<Kind, Vec<Process>>,
    directory: tempfile::TempDir,
}

impl References {
    pub(crate) fn new() -> References {
        References { running: BTreeMap::new(), directory: support::directory() }
    }

    /// Measures a reference. The echo server always gets small frames, whatever the value size.
    pub(crate) fn measure(&mut self, kind: Kind, shape: Shape, span: Duration) -> Figures {
        let processes = self.running.entry(kind).or_insert_with(|| start(kind, self.directory.path()));
        let bytes = if kind == Kind::Echo { ECHO_BYTES } else { shape.value_bytes + REQUEST_BYTES };
        let mut load = Load::connect(processes[0].port, shape.clients, shape.pipeline, bytes);
        load.run(span / 4); // warm-up
        let servers = || processes.iter().map(|process| cpu_seconds(process.child.id())).sum::<f64>();
        let cpu = || [servers(), cpu_seconds(std::process::id())];
        let (before, (latencies, took), after) = (cpu(), load.run(span), cpu());
        let [servers, client] = [0, 1].map(|side| (after[side] - before[side]) / took.as_secs_f64());
        latencies.figures(took).and_cpu(servers, client)
    }
}

fn start(kind: Kind, directory: &Path) -> Vec<Process> {
    if kind == Kind::Echo {
        return vec![Process::start(&["echo"])];
    }
    let log = |name| if kind == Kind::Durable { directory.join(name).display().to_string() } else { "-".into() };
    let followers = ["1", "2"].map(|name| Process::start(&["follower", &log(name)]));
    let ports = followers.each_ref().map(|follower| follower.port.to_string());
    std::iter::once(Process::start(&["leader", &log("0"), &ports[0], &ports[1]])).chain(followers).collect()
}

/// Measures small writes with fdatasync to a preallocated file, one after the other.
pub(crate) fn measure_sync(span: Duration) -> Figures {
    let directory = support::directory();
    let mut log = Log::open(&directory.path().join("sync").display().to_string());
    let (mut latencies, begun) = (Latencies::new(), now());
    while begun.elapsed() < span {
        let sent = now();
        log.append(&[7; SYNC_BYTES]);
        latencies.add(sent.elapsed());
    }
    latencies.figures(begun.elapsed())
}

/// User and system time of a process in seconds, from `/proc` with a resolution of 10 ms. 0 if it is unavailable.
fn cpu_seconds(pid: u32) -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name in parentheses may contain blanks, so fields are counted after it.
    let fields = stat.rsplit(')').next().unwrap_or("").split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}
