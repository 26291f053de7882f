//! Three nodes of Synod or etcd on separate hosts, one of which falls sick. Needs `nft`, besides what `hosts` needs.

use super::hosts::{Host, Network};
use super::http::{Request, Response};
use super::process::Process;
use super::{now, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{self, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

const API_PORT: u16 = 2379;
const METRICS_PORT: u16 = 2381;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The writes a second and the bytes of a value, for each client.
const WRITERS: [(u32, usize); 5] = [(50, 1_000), (50, 1_000), (50, 1_000), (50, 1_000), (5, 50_000)];

/// The program of a store.
#[derive(Clone, Copy)]
pub enum Store<'a> {
    Synod(&'a Path),
    Etcd(&'a Path),
}

#[derive(Clone, Copy, Debug)]
pub enum Illness {
    LargePacketsLost,
    /// A tenth of its packets is lost.
    LossyLink,
    /// What it receives beyond 100 kB/s is lost.
    PolicedInbound,
    /// Its process is stopped for nine tenths of each period of this length.
    Starved(Duration),
}

/// Nodes are named by their index. The fields are dropped in this order.
pub struct SickHosts<'a> {
    store: Store<'a>,
    nodes: Vec<Process>,
    pub hosts: Vec<Host>,
    pub client: Host,
    _network: Network,
    directory: tempfile::TempDir,
}

impl SickHosts<'_> {
    /// Starts a cluster with the default timers. `None`: see [`Network::create`].
    pub fn start(store: Store<'_>) -> Option<SickHosts<'_>> {
        let network = Network::create()?;
        let hosts = Vec::from_iter((1..=3).map(|number| network.add_host(number)));
        let directory = super::directory();
        let nodes = (1..).zip(&hosts).map(|(id, host)| start_node(store, id, host, directory.path())).collect();
        Some(SickHosts { store, nodes, hosts, client: network.add_host(100), _network: network, directory })
    }

    pub fn wait_for_leader(&self) -> usize {
        let leads = |node: &usize| {
            let metrics = self.metrics(*node).unwrap_or_default();
            metrics.contains("\netcd_server_is_leader 1") || metrics.contains("role=\"leader\"} 1")
        };
        let mut leader = None;
        wait_for("a leader", || {
            leader = (0..3).find(leads);
            leader.is_some()
        });
        leader.expect("it was awaited")
    }

    pub fn metrics(&self, node: usize) -> io::Result<String> {
        let request = Request::new("GET /metrics").host(self.hosts[node].ip()).version_1_0();
        Ok(request.send(self.connect(node, METRICS_PORT)?)?.text().into())
    }

    pub fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.directory.path().join(format!("{}.log", node + 1))).expect("the node has a log")
    }

    /// Runs `work` while `node` is sick. A sick link stays so afterwards.
    pub fn with_illness<T>(&self, node: usize, illness: Illness, work: impl FnOnce() -> T) -> T {
        match illness {
            Illness::LargePacketsLost => {
                for at in 0..3 {
                    self.drop_packets(node, at, "ip length > 1400");
                }
            }
            Illness::LossyLink => {
                for at in 0..3 {
                    self.drop_packets(node, at, "numgen random mod 100 < 10");
                }
            }
            Illness::PolicedInbound => self.drop_packets(node, node, "limit rate over 100 kbytes/second"),
            Illness::Starved(period) => return starve(Pid::from_child(&self.nodes[node].0), period, work),
        }
        work()
    }

    /// Drops packets between `sick` and its peers where they arrive, so that the sender sees only silence.
    fn drop_packets(&self, sick: usize, at: usize, condition: &str) {
        let source = if at == sick {
            format!("!= {}", self.client.ip())
        } else {
            self.hosts[sick].ip()
        };
        let rules = format!(
            "add table ip sick; add chain ip sick input {{ type filter hook input priority 0; }}; \
             add rule ip sick input iifname eth0 ip saddr {source} {condition} drop"
        );
        let output = self.hosts[at].command("nft").arg(rules).output().expect("nsenter runs");
        assert!(output.status.success(), "nft: {output:?}");
    }

    /// Offers paced writes at `node`. Returns the share of them that got done.
    pub fn write(&self, node: usize, span: Duration) -> f64 {
        let done: u32 = thread::scope(|scope| {
            let writers = WRITERS.map(|(rate, bytes)| scope.spawn(move || self.run_writer(node, rate, bytes, span)));
            writers.into_iter().map(|writer| writer.join().expect("a writer ends")).sum()
        });
        f64::from(done) / span.as_secs_f64() / f64::from(WRITERS.iter().map(|(rate, _)| rate).sum::<u32>())
    }

    /// A writer waits for each reply, and makes up for a delay of at most 50 ms.
    fn run_writer(&self, node: usize, rate: u32, bytes: usize, span: Duration) -> u32 {
        let mut due = now();
        let until = due + span;
        let mut connection = None;
        let mut done = 0;
        while due < until {
            thread::sleep(due.saturating_duration_since(now()));
            connection = self.put(node, connection, bytes);
            done += u32::from(connection.is_some());
            due = (due + Duration::from_secs(1) / rate).max(now() - Duration::from_millis(50));
        }
        done
    }

    /// Writes a value of this size. Returns the connection if the write has succeeded.
    pub fn put(&self, node: usize, connection: Option<TcpStream>, bytes: usize) -> Option<TcpStream> {
        let request = match self.store {
            Store::Synod(_) => Request::new("PUT /v1/keys/key").body("x".repeat(bytes)),
            Store::Etcd(_) => {
                let value = "eHh4".repeat(bytes / 3); // "xxx" in Base64
                Request::new("POST /v3/kv/put").body(format!(r#"{{"key":"a2V5","value":"{value}"}}"#))
            }
        };
        let mut stream = connection.or_else(|| self.connect(node, API_PORT).ok())?;
        stream.write_all(&request.host(self.hosts[node].ip()).encode()).ok()?;
        let response = Response::read(&mut BufReader::new(&stream)).ok()?;
        (response.status == 200).then_some(stream)
    }

    fn connect(&self, node: usize, port: u16) -> io::Result<TcpStream> {
        let address = format!("{}:{port}", self.hosts[node].ip()).parse().expect("an address");
        let stream = self.client.connect(address, REQUEST_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        Ok(stream)
    }
}

fn start_node(store: Store<'_>, id: u8, host: &Host, directory: &Path) -> Process {
    let ip = host.ip();
    let members = |scheme: &str| [1, 2, 3].map(|id| format!("{id}={scheme}10.0.0.{id}:7001")).join(",");
    let (Store::Synod(program) | Store::Etcd(program)) = store;
    let flags = match store {
        Store::Synod(_) => {
            format!(
                "--id {id} --cluster {} --api-listen {ip}:{API_PORT} --http-listen {ip}:{METRICS_PORT}",
                members("")
            )
        }
        Store::Etcd(_) => format!(
            "--name {id} --initial-cluster {} --pre-vote --listen-metrics-urls http://{ip}:{METRICS_PORT} \
             --listen-client-urls http://{ip}:{API_PORT} --advertise-client-urls http://{ip}:{API_PORT} \
             --listen-peer-urls http://{ip}:7001 --initial-advertise-peer-urls http://{ip}:7001",
            members("http://")
        ),
    };
    // Otherwise the kernel passes many packets on as one, and the rules see only that.
    let unbatched = host.command("ip").args("link set eth0 gso_max_segs 1".split(' ')).status();
    assert!(unbatched.is_ok_and(|status| status.success()));
    let log = std::fs::File::create(directory.join(format!("{id}.log"))).expect("a log");
    let mut command = host.command(program);
    command.args(flags.split(' ')).arg("--data-dir").arg(directory.join(id.to_string()));
    command.env("SYNOD_INSECURE", "true"); // unlike the flag, older builds ignore the variable
    Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log))
}

fn starve<T>(pid: Pid, period: Duration, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        // The thread ends when the sender is dropped, also by a panic.
        let (_working, end) = mpsc::channel::<()>();
        scope.spawn(move || {
            while end.recv_timeout(period / 10) == Err(RecvTimeoutError::Timeout) {
                kill_process(pid, Signal::STOP).expect("the node exists");
                thread::sleep(period * 9 / 10);
                kill_process(pid, Signal::CONT).expect("the node exists");
            }
        });
        work()
    })
}
