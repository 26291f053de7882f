//! A cluster in which only one node runs at a time, so that it does the same work however busy the machine is.
//!
//! The nodes' connections pass through this process, which forwards bytes only while all nodes sleep.

use crate::cluster::{BEHIND_PROXY, Cluster};
use crate::conditions::Wrapper;
use crate::now;
use crate::settings::Settings;
use rustix::process::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

/// Timers rarely fire, and nothing else runs in the background.
const FLAGS: &str = "--heartbeat 1s --election-timeout 5s --scrub-bytes-per-second 0 --snapshot-bytes 1GiB";
const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(2);

/// Requests that clients of the leader send at the same time, again and again.
pub(crate) trait Batch {
    /// Whether it is one request.
    fn is_single(&self) -> bool;
    fn send(&mut self);
    /// Reads the answers that have arrived, and returns whether they are all.
    fn is_answered(&mut self) -> bool;
    /// Makes the followers apply the last batch. They wait for the leader's next message, so a heartbeat could move that
    /// work into a count or out of it. This matters only to a load with few batches.
    fn flush(&mut self, _cluster: &mut Lockstep) {}
}

/// Three nodes, or a single one.
pub(crate) struct Lockstep {
    nodes: Cluster,
    leader: u16,
    /// Each node's address in `--cluster`, and the address on which it listens.
    listeners: Vec<(TcpListener, SocketAddr)>,
    connections: Vec<[TcpStream; 2]>,
    buffer: Vec<u8>,
    log: Vec<String>,
}

impl Drop for Lockstep {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the nodes' logs:\n{}", self.log.join("\n"));
        }
    }
}

impl Lockstep {
    /// Starts the nodes, and waits for a leader. `port_flag` opens a further port, at [`Lockstep::api_address`].
    pub(crate) fn start(wrapper: Wrapper, count: u16, port_flag: Option<&str>, settings: &Settings) -> Lockstep {
        let port = if count == 1 { ["--redis-listen", REDIS_ADDRESS] } else { BEHIND_PROXY };
        let api = port_flag.into_iter().flat_map(|flag| [flag, API_ADDRESS]);
        let flags: Vec<&str> = FLAGS.split(' ').chain(port).chain(api).collect();
        let nodes = Cluster::launch(wrapper, (count, count), &settings.flags(&flags));

        let listen = |id| {
            let listener = TcpListener::bind(nodes.address(id)).expect("the port is still free");
            listener.set_nonblocking(true).expect("the socket is open");
            (listener, nodes.redis_address(id))
        };
        let mut cluster = Lockstep {
            listeners: if count > 1 {
                nodes.ids().into_iter().map(listen).collect()
            } else {
                Vec::new()
            },
            nodes,
            leader: 0,
            connections: Vec::new(),
            buffer: vec![0; 1 << 20],
            log: Vec::new(),
        };

        let began = now();
        cluster.leader = loop {
            // With the fake clocks of clock.c, work takes no time, so a timer fires only while the node is idle.
            cluster.idle(began.elapsed() + Duration::from_millis(200));
            if let Some(leader) = cluster.nodes.leader() {
                break leader;
            }
            assert!(began.elapsed() < TIMEOUT, "no leader was elected");
        };
        cluster
    }

    /// Whether the first leader still leads. On a very busy machine it may have timed out or handed over.
    pub(crate) fn has_same_leader(&self) -> bool {
        self.nodes.leader() == Some(self.leader)
    }

    /// The processes of the nodes, the leader's first.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let mut ids = self.nodes.ids();
        ids.sort_by_key(|id| *id != self.leader);
        ids.into_iter().map(|id| self.pid(id)).collect()
    }

    fn pid(&self, node: u16) -> u32 {
        self.nodes.pid(node).expect("the node runs")
    }

    /// Where the leader serves its clients.
    pub(crate) fn address(&self) -> SocketAddr {
        self.nodes.redis_address(self.leader)
    }

    /// Where the leader has its further port.
    pub(crate) fn api_address(&self) -> SocketAddr {
        self.nodes.api_address(self.leader)
    }

    /// Where a single node serves native clients.
    pub(crate) fn native_address(&self) -> SocketAddr {
        self.nodes.address(self.leader)
    }

    /// The revision that the leader has applied.
    pub(crate) fn revision(&self) -> u64 {
        let revision = self.nodes.status(self.leader).and_then(|status| status["revision"].as_u64());
        revision.expect("the node shows its status")
    }

    /// Runs a batch `rounds` times. The messages between the nodes are held back for `delay` in each.
    pub(crate) fn repeat(&mut self, batch: &mut dyn Batch, rounds: usize, delay: Duration) {
        for _ in 0..rounds {
            // The leader is suspended while the clients send, so that it finds all requests in one turn. A single
            // request does not need that, and the signal would interrupt the leader's poll.
            if batch.is_single() {
                batch.send();
            } else {
                self.nodes.signal(self.leader, Signal::STOP);
                while !self.is_in_state(self.leader, "Tt") {
                    std::thread::sleep(PAUSE);
                }
                batch.send();
                self.nodes.signal(self.leader, Signal::CONT);
            }
            std::thread::sleep(delay);
            let began = now();
            // Clients run all the time, or their handshakes could time out.
            while !batch.is_answered() | self.step() {
                assert!(began.elapsed() < TIMEOUT, "the leader does not answer");
            }
        }
    }

    /// Lets the nodes run without clients.
    pub(crate) fn idle(&mut self, span: Duration) {
        let until = now() + span;
        while now() < until {
            std::thread::sleep(Duration::from_millis(5));
            self.settle();
        }
    }

    /// Has every node call `accept4`.
    pub(crate) fn knock(&mut self) {
        for node in self.nodes.ids() {
            TcpStream::connect(self.nodes.debug_address(node)).expect("the node listens");
        }
        self.settle();
    }

    /// Delivers messages until all nodes sleep and none is left.
    fn settle(&mut self) {
        while self.step() {}
    }

    /// Waits a moment for a node that runs, or delivers one message. Returns `false` if there was nothing to do.
    fn step(&mut self) -> bool {
        let ended = self.nodes.pump(Duration::ZERO, |id, line| self.log.push(format!("n{id} {line}")));
        let ended = ended.expect("log lines can be read");
        assert!(ended.is_empty(), "nodes ended: {ended:?}");
        if self.nodes.ids().into_iter().all(|node| self.is_in_state(node, "S")) {
            return self.accept() || self.forward();
        }
        std::thread::sleep(PAUSE);
        true
    }

    /// Whether each thread of a node is in one of these states of `proc(5)`.
    fn is_in_state(&self, node: u16, states: &str) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid(node)));
        threads.expect("this benchmark needs /proc").flatten().all(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
            state.is_none_or(|state| states.contains(state))
        })
    }

    /// Accepts one connection, if any is waiting.
    fn accept(&mut self) -> bool {
        let accept = |(listener, node): &(TcpListener, SocketAddr)| Some((listener.accept().ok()?.0, *node));
        let Some((near, node)) = self.listeners.iter().find_map(accept) else {
            return false;
        };
        // If the node is not listening yet, its peer dials again.
        if let Ok(far) = TcpStream::connect(node) {
            for stream in [&near, &far] {
                let set = stream.set_nodelay(true).and(stream.set_nonblocking(true));
                set.expect("the socket is open");
            }
            self.connections.push([near, far]);
        }
        true
    }

    /// Forwards what waits in one direction of one connection, if anything does.
    fn forward(&mut self) -> bool {
        for (index, side) in (0..self.connections.len()).flat_map(|index| [(index, 0), (index, 1)]) {
            let mut from = &self.connections[index][side];
            let mut to = &self.connections[index][1 - side];
            match from.read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Ok(count @ 1..) if to.write_all(&self.buffer[..count]).is_ok() => {}
                _ => drop(self.connections.remove(index)),
            }
            return true;
        }
        false
    }
}
