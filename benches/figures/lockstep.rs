//! A cluster in which only one node runs at a time, so that it does the same work however busy the machine is.
//!
//! The nodes' connections pass through this process, which forwards bytes only while all nodes sleep.

use crate::cluster::{BEHIND_PROXY, Cluster};
use crate::conditions::Wrapper;
use crate::generator::{Clients, KEYS, Operation, SynodClients, key};
use crate::now;
use crate::settings::Settings;
use rustix::process::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use synod_gateway::trace::recorder::SLOWEST_MAX;

/// Timers rarely fire, and nothing else runs in the background.
const FLAGS: &str = "--heartbeat 1s --election-timeout 5s --scrub-bytes-per-second 0";
const TIMEOUT: Duration = Duration::from_secs(120);
const SLOW_REQUEST: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_micros(100);

/// Three nodes, and clients of the leader.
pub(crate) struct Lockstep {
    nodes: Cluster,
    pub(crate) leader: u16,
    /// Each node's address in `--cluster`, and the address on which it listens.
    listeners: Vec<(TcpListener, SocketAddr)>,
    connections: Vec<[TcpStream; 2]>,
    /// How long the messages of a batch are held back.
    delay: Duration,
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
    /// Starts the nodes, and waits for a leader.
    pub(crate) fn start(wrapper: Wrapper, settings: &Settings) -> Lockstep {
        let flags: Vec<&str> = FLAGS.split(' ').chain(BEHIND_PROXY).collect();
        let nodes = Cluster::launch(wrapper, (3, 3), &settings.flags(&flags));
        let listen = |id| {
            let listener = TcpListener::bind(nodes.address(id)).expect("the port is still free");
            listener.set_nonblocking(true).expect("the socket is open");
            (listener, nodes.redis_address(id))
        };
        let mut cluster = Lockstep {
            listeners: nodes.ids().into_iter().map(listen).collect(),
            nodes,
            leader: 0,
            connections: Vec::new(),
            delay: Duration::ZERO,
            buffer: vec![0; 1 << 20],
            log: Vec::new(),
        };
        let began = now();
        cluster.leader = loop {
            cluster.idle(Duration::from_millis(200));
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

    pub(crate) fn pid(&self, node: u16) -> u32 {
        self.nodes.pid(node).expect("the node runs")
    }

    /// Connects clients to the leader, and writes every key.
    pub(crate) fn connect(&mut self, count: usize) -> SynodClients {
        let leader = self.nodes.redis_address(self.leader);
        let mut clients = SynodClients::new(&[leader.to_string()], count);
        self.repeat(&mut clients, Operation::Put, count, KEYS.div_ceil(count) + 1);
        // A node remembers its slowest requests, at a cost. Slow ones now keep later ones out of that list.
        self.delay = SLOW_REQUEST;
        self.repeat(&mut clients, Operation::Put, count, SLOWEST_MAX.div_ceil(count));
        self.delay = Duration::ZERO;
        clients
    }

    /// Runs `rounds` batches, in each of which `batch` clients send one request.
    pub(crate) fn repeat(&mut self, clients: &mut SynodClients, operation: Operation, batch: usize, rounds: usize) {
        for round in 0..rounds {
            // A stopped leader finds all requests in one turn. Stopping also interrupts its poll, so a lone client avoids it.
            if batch > 1 {
                self.nodes.signal(self.leader, Signal::STOP);
                while !self.is_in_state(self.leader, "Tt") {
                    std::thread::sleep(PAUSE);
                }
            }
            (0..batch).for_each(|client| clients.begin(client, operation, key((round * batch + client) % KEYS)));
            let (mut ended, began) = (Vec::new(), now());
            clients.poll(&mut ended);
            if batch > 1 {
                self.nodes.signal(self.leader, Signal::CONT);
            }
            std::thread::sleep(self.delay);
            // Clients run all the time, or their handshakes could time out.
            while self.step() || ended.len() < batch {
                clients.poll(&mut ended);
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
        if (1..=3).all(|node| self.is_in_state(node, "S")) {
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
            let (mut from, mut to) = (&self.connections[index][side], &self.connections[index][1 - side]);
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
