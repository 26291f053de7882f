//! Helpers for tests with real processes: clusters on free ports, each in its own directory, whose processes always
//! end.
//!
//! A busy machine may pause any process for a second. So the nodes get [`PATIENT_TIMERS`], and a test begins only when
//! its cluster has settled. The leader then stays until the test removes it.
//!
//! A test waits for conditions, and a time limit only ends a test that has failed.
//!
//! * `start_cluster` gives the nodes an election timeout of 2 s and a `--redis-timeout` of 20 s, and returns when all
//!   of them follow one leader. A killed leader is still replaced at once.
//! * For an election after a partition or a pause, add `SHORT_ELECTION_TIMEOUT`, and do not assume who leads.
//! * `start_default_cluster` has the timers that users get.
//! * `wait_for`, `wait_for_status` and `wait_for_line` wait for a state or a log line. Log lines arrive later than
//!   replies.
//! * `cluster.synod(…).run()` runs a program, and `ok`, `shows`, `reports` or `json` check its output. A `Process` ends
//!   with the test.
//! * `Ports::reserve` holds ports while a node is down, also against other test programs.
//! * Read a socket with `read_some`, or with a method that repeats an interrupted read, such as `read_exact` or `read_line`.
//!   A bare `read` or `poll` fails now and then, when the child process of another test ends.
//! * `Background` is a client that works meanwhile.
//! * Take all randomness from `seeds::seed`, and pass it to `synod run` and `synod bench` with `--seed`.
//! * For a number of operations, use a workload with `repeat`, or wait for a counter. A busy machine falls behind any
//!   `rate`.
//! * A node's own timeouts are tested in `src/node/server/tests`. Those tests move the node's clock, which stands still
//!   while the node is paused.

#![allow(dead_code, unreachable_pub, reason = "each file of tests uses its own part")]

pub(crate) mod archiver;
pub(crate) mod background;
pub(crate) mod channel;
pub(crate) mod examples;
pub(crate) mod failover;
pub(crate) mod far_link;
pub(crate) mod group;
pub(crate) mod hosts;
pub(crate) mod http;
pub(crate) mod jobs;
pub(crate) mod load;
pub(crate) mod pages;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod redis;
pub(crate) mod run;
pub(crate) mod secured;
pub(crate) mod seeds;
pub(crate) mod sick_hosts;
pub(crate) mod signals;
pub(crate) mod stored;

use ports::Ports;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};
use synod::client::Options as ClientOptions;
use synod::client::blocking::Client;
use synod::kv::Writer;
use synod::wire::frame;
use synod::wire::{Code, Frame, Hello, Outcome, Request, RequestOp};
use synod_cluster::local::{ClusterError, LocalCluster, Options};
use synod_engine::machine::QUEUE_WAIT_MAX;
use synod_node::certs::Holder;

/// The node of this build.
pub const SYNODD: &str = env!("CARGO_BIN_EXE_synodd");

/// Number of port blocks to try.
const TRIES: usize = 50;
/// Tests write little data, and small segments are faster to preallocate.
pub const SMALL: [&str; 2] = ["--segment-bytes", "8MiB"];
/// The flag of `synod cluster` that encrypts all connections. `synodd` does not know it.
pub const TLS: &str = "--tls";
/// Time limit for whatever must happen in the end. Only a test that fails waits for so long.
pub const PATIENCE: Duration = Duration::from_secs(40);
/// Time after which a node counts as silent.
const DEBUG_TIMEOUT: Duration = Duration::from_secs(5);
/// No pause of a busy machine causes an election. A killed leader is still replaced at once.
pub const LONG_ELECTION_TIMEOUT: [&str; 2] = ["--election-timeout", "2s"];
/// For a test that waits for election timeouts, and does not depend on who leads.
pub const SHORT_ELECTION_TIMEOUT: [&str; 2] = ["--election-timeout", "300ms"];
/// The flags that nodes get unless the test sets them.
const PATIENT_TIMERS: [[&str; 2]; 2] = [LONG_ELECTION_TIMEOUT, ["--redis-timeout", "20s"]];

/// A running cluster with its directory and log, which is printed if the test fails. Dropping it kills the processes.
pub struct TestCluster {
    pub nodes: LocalCluster,
    log: Vec<String>,
    _directory: tempfile::TempDir,
    _ports: Ports,
}

/// Starts `nodes` nodes with `flags` (`{id}` is replaced by a node's id), and waits until they have settled.
///
/// [`TLS`] among the flags makes certificates for the nodes and the user `admin`, whose credentials
/// [`LocalCluster::security`] and [`TestCluster::variables`] use.
pub fn start_cluster(nodes: u16, flags: &[&str]) -> TestCluster {
    start_cluster_within(nodes, nodes, flags)
}

/// Starts nodes with the timers that users get, and waits only for a leader, which may change at any time.
pub fn start_default_cluster(nodes: u16, flags: &[&str]) -> TestCluster {
    start_cluster_of(Path::new(SYNODD), nodes, flags)
}

/// Like [`start_default_cluster`], with this `synodd`.
pub fn start_cluster_of(synodd: &Path, nodes: u16, flags: &[&str]) -> TestCluster {
    let mut cluster = launch_build(synodd, directory(), (nodes, nodes), flags);
    cluster.wait_for_leader();
    cluster
}

/// Like [`start_cluster`], with a script that runs this build's `synodd`.
pub fn start_wrapped_cluster(script: &Path, nodes: u16, flags: &[&str]) -> TestCluster {
    let mut cluster = start_cluster_of(script, nodes, &with_patient_timers(nodes, flags));
    cluster.wait_until_settled();
    cluster
}

/// Like [`start_cluster`], with ports and certificates for `all` nodes. The others can be started later.
pub fn start_cluster_within(founders: u16, all: u16, flags: &[&str]) -> TestCluster {
    let flags = with_patient_timers(founders, flags);
    let mut cluster = launch_build(Path::new(SYNODD), directory(), (founders, all), &flags);
    cluster.wait_until_settled();
    cluster
}

fn with_patient_timers<'a>(nodes: u16, flags: &[&'a str]) -> Vec<&'a str> {
    let is_set = |timer: &[&str; 2]| flags.iter().any(|flag| flag.starts_with(timer[0]));
    // A single node has no rival, and waits for an election timeout at each start.
    let is_useful = |timer: &[&str; 2]| nodes > 1 || *timer != LONG_ELECTION_TIMEOUT;
    let timers = PATIENT_TIMERS.into_iter().filter(|timer| is_useful(timer) && !is_set(timer));
    timers.flatten().chain(flags.iter().copied()).collect()
}

/// Starts the node whose data directory is in `tests/released/fixtures/NAME`. Version 0.2.0 wrote it, so the cluster runs protocol
/// version 2. That build stops at every start with it.
pub fn start_from_fixture(name: &str) -> TestCluster {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("1");
    std::fs::create_dir(&data).expect("a directory");
    for file in ["IDENTITY", "wal-0000000001.log"] {
        let bytes = read_hex(&format!("tests/released/fixtures/{name}/{file}.hex"));
        std::fs::write(data.join(file), bytes).expect("the file is written");
    }
    let mut cluster = launch_in(directory, 1, &[]);
    cluster.wait_for_leader();
    cluster
}

/// The bytes of a file of the repository that has offsets and bytes in hex, without lines of zeros. Its last offset is the length.
pub fn read_hex(path: &str) -> Vec<u8> {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect("the file exists");
    let mut bytes = Vec::new();
    for line in text.lines() {
        let (offset, hex) = line.split_once(' ').unwrap_or((line, ""));
        bytes.resize(usize::from_str_radix(offset, 16).expect("an offset"), 0);
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("a byte");
        bytes.extend((0..hex.len()).step_by(2).map(byte));
    }
    bytes
}

/// Writes a file that [`read_hex`] reads.
pub fn write_hex(path: &Path, bytes: &[u8]) {
    const LINE_BYTES: usize = 32;
    let mut text = String::new();
    for (index, line) in bytes.chunks(LINE_BYTES).enumerate() {
        if line.iter().any(|byte| *byte != 0) {
            let hex: String = line.iter().map(|byte| format!("{byte:02x}")).collect();
            text.push_str(&format!("{:08x} {hex}\n", index * LINE_BYTES));
        }
    }
    std::fs::write(path, format!("{text}{:08x}\n", bytes.len())).expect("the file is written");
}

/// Starts a cluster without waiting for a leader.
pub fn launch(nodes: u16, flags: &[&str]) -> TestCluster {
    launch_in(directory(), nodes, flags)
}

pub fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("the system has room for a directory")
}

/// Starts a cluster with the data directories in `directory`, without waiting for a leader.
pub fn launch_in(directory: tempfile::TempDir, nodes: u16, flags: &[&str]) -> TestCluster {
    launch_build(Path::new(SYNODD), directory, (nodes, nodes), &with_patient_timers(nodes, flags))
}

/// A cluster none of whose nodes was started yet.
pub fn prepare(nodes: u16, flags: &[&str]) -> TestCluster {
    let mut cluster = launch_build(Path::new(SYNODD), directory(), (0, nodes), flags);
    cluster.set_listed((1..=nodes).collect());
    cluster
}

/// Starts the founders of `synodd`, with ports for all nodes, without waiting for a leader.
pub fn launch_build(
    synodd: &Path,
    directory: tempfile::TempDir,
    (founders, nodes): (u16, u16),
    flags: &[&str],
) -> TestCluster {
    for _ in 0..TRIES {
        let ports = Ports::reserve();
        let options = Options { synodd: synodd.into(), ..options(directory.path(), &ports, nodes, flags) };
        match LocalCluster::start_founders(options, founders) {
            Ok(mut nodes) => {
                nodes.set_debug_timeout(DEBUG_TIMEOUT);
                return TestCluster { nodes, log: Vec::new(), _directory: directory, _ports: ports };
            }
            Err(ClusterError::PortTaken { .. }) => {}
            Err(error) => panic!("the cluster does not start: {error}"),
        }
    }
    panic!("no free ports in {TRIES} tries")
}

/// Options for a test cluster in `directory`.
pub fn options(directory: &Path, ports: &Ports, nodes: u16, flags: &[&str]) -> Options {
    let small: &[&str] = if flags.contains(&SMALL[0]) { &[] } else { &SMALL };
    let node_flags = small.iter().chain(flags).filter(|flag| **flag != TLS);
    Options {
        nodes,
        base_port: ports.base,
        data_dir: directory.to_path_buf(),
        synodd: SYNODD.into(),
        flags: node_flags.map(|flag| (*flag).to_string()).collect(),
        is_tls: flags.contains(&TLS),
    }
}

impl TestCluster {
    /// Waits for a leader that is in contact with a quorum.
    pub fn wait_for_leader(&mut self) -> u16 {
        let log = &mut self.log;
        let leader = self.nodes.wait_for_leader(PATIENCE, |id, line| log.push(format!("n{id} {line}")));
        leader.unwrap_or_else(|error| panic!("{error}\n{}", self.log.join("\n")))
    }

    /// Waits until all running nodes of a new cluster vote, know each other, and follow one leader in the newest protocol
    /// version.
    pub fn wait_until_settled(&mut self) {
        let ids: Vec<u16> = self.ids().into_iter().filter(|id| self.is_running(*id)).collect();
        self.wait_for("the cluster has settled", |cluster| {
            let all = Vec::from_iter(ids.iter().map(|id| cluster.status(*id).unwrap_or_default()));
            let is_settled = |status: &Value| {
                status["voter"] == true
                    && status["has_quorum"] == true
                    && status["peers_up"].as_array().map(Vec::len) == Some(ids.len() - 1)
                    && status["protocol_version"] == status["protocol_version_max"]
                    && ["ballot", "applied"].iter().all(|name| status[name] == all[0][name])
            };
            all.iter().all(is_settled)
        });
    }

    /// Waits until `is_so` returns true, and fails the test if it never does.
    #[track_caller]
    pub fn wait_for(&mut self, what: &str, mut is_so: impl FnMut(&TestCluster) -> bool) {
        let until = now() + PATIENCE;
        while !is_so(self) {
            assert!(now() < until, "timed out: {what}");
            self.rest(Duration::from_millis(10));
        }
    }

    /// Waits until node `id` answers with such a status.
    #[track_caller]
    pub fn wait_for_status(&mut self, id: u16, is_so: impl Fn(&Value) -> bool) {
        let came = self.wait_until(PATIENCE, |nodes| nodes.status(id).is_some_and(|status| is_so(&status)));
        assert!(came, "timed out: node {id} stays at {:?}", self.status(id));
    }

    /// Waits until node `id` follows a leader with a quorum, or is one.
    #[track_caller]
    pub fn wait_for_quorum(&mut self, id: u16) {
        self.wait_for_status(id, |status| status["has_quorum"] == true);
    }

    /// Waits for a log line with all these parts. A node writes its log on another thread, so lines come after replies.
    #[track_caller]
    pub fn wait_for_line(&mut self, parts: &[&str]) {
        self.wait_for(&format!("a log line with {parts:?}"), |cluster| cluster.count_lines(parts) > 0);
    }

    /// The number of log lines so far with all these parts.
    pub fn count_lines(&self, parts: &[&str]) -> usize {
        let has_parts = |line: &&String| parts.iter().all(|part| line.contains(part));
        self.log.iter().filter(has_parts).count()
    }

    /// Waits, and reads the nodes' logs meanwhile.
    pub fn rest(&mut self, span: Duration) {
        let until = now() + span;
        while now() < until {
            let log = &mut self.log;
            let ended = self.nodes.pump(Duration::from_millis(20), |id, line| log.push(format!("n{id} {line}")));
            let ended = ended.expect("log lines can be read");
            assert!(ended.is_empty(), "nodes ended by themselves: {ended:?}\n{}", self.log.join("\n"));
        }
    }

    /// Waits until node `id`, which was told to end or cannot start, has ended.
    pub fn wait_for_end(&mut self, id: u16) -> ExitStatus {
        let until = now() + PATIENCE;
        while now() < until {
            let log = &mut self.log;
            let ended = self.nodes.pump(Duration::from_millis(20), |id, line| log.push(format!("n{id} {line}")));
            if let Some((_, status)) = ended.expect("log lines can be read").into_iter().find(|(of, _)| *of == id) {
                return status;
            }
        }
        panic!("node {id} does not end")
    }

    /// Waits until `is_so` returns true, for at most `limit`. Returns whether it did.
    pub fn wait_until(&mut self, limit: Duration, mut is_so: impl FnMut(&LocalCluster) -> bool) -> bool {
        let until = now() + limit;
        while now() < until {
            if is_so(&self.nodes) {
                return true;
            }
            self.rest(Duration::from_millis(30));
        }
        is_so(&self.nodes)
    }

    /// The addresses of the listed nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.endpoints().split(',').map(String::from).collect()
    }

    /// The variables that lead `synod` to this cluster, as the user `admin`.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![("SYNOD_ENDPOINTS", self.nodes.endpoints().into())];
        if let Some(folder) = self.nodes.certificates() {
            let files = folder.files(&Holder::User("admin".into()));
            let (certificate, key) = files.own.expect("a user has a certificate");
            variables.extend([
                ("SYNOD_TLS_CA", files.ca.into()),
                ("SYNOD_TLS_CERT", certificate.into()),
                ("SYNOD_TLS_KEY", key.into()),
            ]);
        }
        variables
    }

    /// `synod` with these arguments and [`TestCluster::variables`].
    pub fn synod(&self, words: impl IntoIterator<Item: AsRef<OsStr>>) -> Command {
        let mut command = run::synod(words);
        command.envs(self.variables());
        command
    }

    /// The log lines of all nodes so far.
    pub fn log(&self) -> &[String] {
        &self.log
    }
}

impl Deref for TestCluster {
    type Target = LocalCluster;
    fn deref(&self) -> &LocalCluster {
        &self.nodes
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut LocalCluster {
        &mut self.nodes
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = &mut self.log;
            let _ = self.nodes.pump(Duration::ZERO, |id, line| log.push(format!("n{id} {line}")));
            eprintln!("what the nodes said:\n{}", self.log.join("\n"));
        }
    }
}

/// A client of all `endpoints` with the given operation timeout.
pub fn client(endpoints: &[String], timeout: Duration) -> Client {
    let mut options = ClientOptions::random().expect("randomness");
    options.timeout = timeout;
    Client::connect(endpoints, options).expect("a client")
}

/// A connection whose reads wait for at most [`PATIENCE`].
pub fn connect(address: impl ToSocketAddrs) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the port is open");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    stream
}

/// Sends `request`, and returns everything until the node closes the connection.
pub fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = connect(address);
    let mut response = String::new();
    stream.write_all(request.as_bytes()).expect("the node reads");
    stream.read_to_string(&mut response).expect("the node answers in text");
    response
}

/// The status and the body of the response to a GET.
pub fn http_get(address: SocketAddr, path: &str, host: &str) -> (u16, String) {
    let request = http::Request::new(&format!("GET {path}")).host(host).headers(["Connection: keep-alive"]);
    request.send(connect(address)).expect("the node answers").parts()
}

/// The status and the body of the response to a POST of the page.
pub fn http_post(address: SocketAddr, path: &str, body: &str) -> (u16, String) {
    let request = http::Request::new(&format!("POST {path}")).headers(["X-Synod: page"]).body(body);
    request.send(connect(address)).expect("the node answers").parts()
}

#[expect(clippy::disallowed_methods, reason = "tests of real processes live in real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Waits until `is_so` returns true, and fails the test if it never does.
#[track_caller]
pub fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = now() + PATIENCE;
    while !is_so() {
        assert!(now() < until, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Reads from a socket with a timeout. The end of another test's child process can interrupt such a read.
pub fn read_some(stream: &mut TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match stream.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

/// A connection that sends single frames of the binary protocol, including ones that the client library would not send.
pub struct RawClient {
    stream: TcpStream,
    input: bytes::BytesMut,
    next_id: u64,
}

impl RawClient {
    /// Connects to a node, and performs the handshake of a client.
    pub fn connect(address: &str) -> RawClient {
        RawClient::greeting(address, hello())
    }

    /// The same with this HELLO.
    pub fn greeting(address: &str, hello: Hello) -> RawClient {
        let stream = connect(address);
        stream.set_nodelay(true).expect("no delay");
        let mut client = RawClient { stream, input: bytes::BytesMut::new(), next_id: 0 };
        client.send(0, &Frame::Hello(hello));
        let (_, answer) = client.receive().expect("the node's HELLO");
        assert!(matches!(answer, Frame::Hello(_)), "{answer:?}");
        client
    }

    /// The socket after the handshake, for invalid input.
    pub fn into_stream(self) -> TcpStream {
        self.stream
    }

    pub fn send(&mut self, id: u64, frame: &Frame) {
        let mut bytes = Vec::new();
        frame::encode(frame, id, &mut bytes);
        self.stream.write_all(&bytes).expect("the node takes it");
    }

    /// The next frame; `None` if the node closed the connection.
    pub fn receive(&mut self) -> Option<(u64, Frame)> {
        loop {
            if let Some((header, body)) =
                frame::next_frame(&mut self.input, frame::FRAME_BYTES_MAX).expect("whole frames")
            {
                return Some((header.request_id, frame::decode(header, body).expect("known frames")));
            }
            let mut buffer = [0; 4096];
            match read_some(&mut self.stream, &mut buffer) {
                Ok(0) | Err(_) => return None,
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
            }
        }
    }

    /// Sends a request and waits for its reply; `None` if the connection closed first.
    ///
    /// A node that was paused sheds the requests that have waited for [`QUEUE_WAIT_MAX`]. It answers `busy` and asks to
    /// send them again after that time, which this does. Every other refusal is returned, also any other `busy`.
    pub fn request(&mut self, writer: impl Into<Writer>, number: u64, op: RequestOp) -> Option<Outcome> {
        let writer = writer.into();
        let until = now() + PATIENCE;
        loop {
            match self.request_once(writer, number, op.clone())? {
                Outcome::NotDone { code: Code::Busy, retry_after_ms, detail, .. }
                    if u128::from(retry_after_ms) == QUEUE_WAIT_MAX.as_millis()
                        && detail.is_empty()
                        && now() < until =>
                {
                    std::thread::sleep(QUEUE_WAIT_MAX);
                }
                outcome => return Some(outcome),
            }
        }
    }

    fn request_once(&mut self, writer: Writer, number: u64, op: RequestOp) -> Option<Outcome> {
        self.next_id += 1;
        let id = self.next_id;
        let request = Request { deadline_ms: 30_000, writer, number, low: number, op };
        self.send(id, &Frame::Request(request));
        loop {
            match self.receive()? {
                (of, Frame::Reply(reply)) if of == id => return Some(reply.outcome),
                (_, Frame::Ping { nonce }) => self.send(0, &Frame::Pong { nonce }),
                _ => {}
            }
        }
    }
}

/// The frames at the beginning of what a node has sent.
pub fn frames_in(bytes: &[u8]) -> Vec<Frame> {
    let mut buffer = bytes::BytesMut::from(bytes);
    let frames = std::iter::from_fn(|| frame::next_frame(&mut buffer, frame::FRAME_BYTES_MAX).ok()?);
    frames.filter_map(|(header, body)| frame::decode(header, body).ok()).collect()
}

/// The HELLO of a client.
pub fn hello() -> Hello {
    Hello::of_client(String::new(), 0)
}

/// Prints a node's log line, which is shown only if the test fails.
pub fn print_line(id: u16, line: &str) {
    println!("n{id} {line}");
}
