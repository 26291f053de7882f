//! A cluster with real timers and steady clients, whose nodes can be sick but not dead.
//!
//! Data and bandwidth are about a thirtieth of a real cluster's, and so are the parts in which entries and snapshots travel.
//!
//! Not here: what must hold at one site ([`cases`]); a distant member that catches up ([`distance`]).

pub mod cases;
pub mod distance;

pub use crate::network::sick_links::LinkIllness;

use super::{Scenario, Served, Socket, place};
use crate::network::Host;
use crate::prng::Stream;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::machine::Settings;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// A client sends a request at this interval. A reply is prompt if it comes before the next request.
const PROMPT: Duration = Duration::from_millis(100);
/// A client sends nothing while this many of its requests are unanswered.
const CONNECTIONS_MAX: usize = 8;
/// What one client writes.
const LOAD_BYTES_PER_SECOND: u64 = 10_000;
/// The number of real bytes that a byte stands for.
pub(super) const SCALE: usize = 32;
const PART_BYTES: usize = (1 << 20) / SCALE;
const SEGMENT_BYTES: u32 = 256 << 10;
const SETUP_TIME_MAX: Duration = Duration::from_secs(20);

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Illness {
    /// Its link to the other nodes is sick.
    Link(LinkIllness),
    /// Its process is stopped for nine tenths of each period of this length.
    Starved(Duration),
    /// One of its connections with other nodes is reset in each period of this length.
    Resets(Duration),
    /// Each of its syncs takes this long.
    SlowDisk(Duration),
    /// Its disk hangs once for this long, and is healthy afterwards.
    DiskHiccup(Duration),
}

impl Illness {
    /// One of the seven illnesses of links and processes. Its rates are those of [`SCALE`].
    pub(super) fn draw(rng: &mut Rng) -> Illness {
        let period = Duration::from_millis(rng.u64(60..300));
        match rng.u8(..7) {
            5 => Illness::Starved(period),
            6 => Illness::Resets(period),
            kind => Illness::Link(LinkIllness::draw(kind, period, rng)),
        }
    }
}

/// What has become of the requests of a period.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The requests that were due.
    pub offered: usize,
    /// The requests that succeeded within 100 ms.
    pub prompt: usize,
    /// The replies that were errors.
    pub errors: Vec<String>,
}

/// The cluster and its Redis clients.
pub struct SickCluster {
    /// For all other faults, and for observations.
    pub scenario: Scenario,
    /// The illnesses that strike periodically, and when they do so next.
    periodic: BTreeMap<NodeId, (Illness, Time)>,
    /// Whether the clients delete keys instead of setting them.
    deletes: bool,
    requests: usize,
    /// The bytes of all requests so far.
    sent_bytes: usize,
    idle: Vec<Socket>,
    /// The connections that await a reply, and when their requests were sent.
    waiting: Vec<(Socket, Time)>,
}

impl SickCluster {
    /// A cluster whose nodes are about to start.
    pub fn new(nodes: usize, seed: u64, read_lease: Duration) -> SickCluster {
        let mut scenario = Scenario::with_read_leases(nodes, seed, read_lease);
        scenario.use_real_limits();
        scenario.set_segment_bytes(SEGMENT_BYTES);
        scenario.end_slow_readers();

        let real = Settings::new(NodeId(1), Vec::new());
        scenario.change_settings(|settings| {
            settings.progress_every = real.progress_every;
            settings.disk_reserve = real.disk_reserve;
            settings.batch_bytes = PART_BYTES;
            settings.part_bytes = PART_BYTES;
            settings.piece_bytes = PART_BYTES as u32;
        });
        for node in &mut scenario.world.cluster.nodes {
            node.byte_scale = SCALE as u64;
        }
        SickCluster::of(scenario)
    }

    pub(super) fn of(scenario: Scenario) -> SickCluster {
        SickCluster {
            scenario,
            periodic: BTreeMap::new(),
            deletes: false,
            requests: 0,
            sent_bytes: 0,
            idle: Vec::new(),
            waiting: Vec::new(),
        }
    }

    /// Waits until all nodes serve. Returns them, with the leader first.
    pub fn await_service(&mut self) -> Vec<NodeId> {
        self.scenario.run_for(Duration::from_secs(1)); // an earlier write could keep the cluster at an old version
        self.scenario.served(Served::ByAll, SETUP_TIME_MAX).expect("a healthy cluster serves");
        self.scenario.run_for(Duration::from_secs(1));
        let mut nodes = self.scenario.ids();
        nodes.rotate_left(place(self.scenario.leader().expect("it has a leader")));
        nodes
    }

    /// Makes a node sick. Only a hiccup passes.
    pub fn sicken(&mut self, node: NodeId, illness: Illness) {
        let period = match illness {
            Illness::Link(illness) => return self.scenario.set_link(node, illness),
            Illness::SlowDisk(time) => return self.scenario.set_sync_time(node, time),
            Illness::DiskHiccup(span) => return self.scenario.hang_disk(node, span),
            Illness::Starved(period) => {
                self.scenario.pause(node, period * 9 / 10);
                period
            }
            Illness::Resets(period) => {
                self.reset_connection(node);
                period
            }
        };
        self.periodic.insert(node, (illness, self.now() + period));
    }

    fn reset_connection(&mut self, node: NodeId) {
        let cluster = &mut self.scenario.world.cluster;
        let host = Host::of(node);
        let open =
            cluster.connections.iter().filter(|(id, link)| link.links_to_peer(host) && cluster.is_open_at(**id, host));
        let mut rng = cluster.prng.stream(Stream::Sickness, node.0.into(), cluster.now.0);
        if let Some((&id, &link)) = rng.choice(Vec::from_iter(open)) {
            cluster.close_connection(id, link.dialler, cluster.now);
            cluster.close_connection(id, Host::Node(link.acceptor), cluster.now);
        }
    }

    /// Lets a node campaign without a pre-vote until it leads, for at most two seconds.
    pub fn elect(&mut self, node: NodeId) {
        for is_on in [true, false] {
            let set = self.scenario.world.cluster.set_duel(place(node), is_on);
            self.scenario.check(set);
            if is_on {
                self.scenario.run_until(Duration::from_secs(2), |scenario| scenario.leader() == Some(node));
            }
        }
    }

    /// Lets time pass, with a steady client at each of these nodes.
    pub fn serve(&mut self, nodes: &[NodeId], span: Duration) -> Tally {
        let mut tally = Tally::default();
        let until = self.now() + span;
        while self.now() < until {
            for node in nodes {
                let command = self.next_command();
                self.request(*node, &command);
            }
            tally.offered += nodes.len();
            self.run_for(PROMPT);
            self.take_replies(&mut tally);
        }
        tally
    }

    /// Stores about this many bytes under new keys.
    fn fill(&mut self, node: NodeId, bytes: usize) {
        for number in 0..bytes / 8_000 {
            self.request(node, &format!("SET fill{number} {number:_<8000}"));
            self.run_for(PROMPT / 10);
            self.take_replies(&mut Tally::default());
        }
    }

    /// Of five requests, one reads, and one needs several packets. That makes [`LOAD_BYTES_PER_SECOND`].
    fn next_command(&mut self) -> String {
        self.requests += 1;
        let number = self.requests;
        match number % 5 {
            0 => "EXISTS key1".into(),
            _ if self.deletes => format!("DEL fill{}", number / 10),
            1 => format!("SET key1 {number:_<3200}"),
            key => format!("SET key{key} {number:_<600}"),
        }
    }

    fn request(&mut self, node: NodeId, command: &str) {
        if self.waiting.iter().filter(|(socket, _)| socket.node == node).count() == CONNECTIONS_MAX {
            return;
        }
        self.idle.retain(|socket| self.scenario.is_open(*socket));
        let socket = match self.idle.iter().position(|socket| socket.node == node) {
            Some(index) => self.idle.remove(index),
            None => self.scenario.connect(node, Port::Redis),
        };
        self.scenario.send(socket, format!("{command}\r\n").as_bytes());
        self.sent_bytes += command.len();
        self.waiting.push((socket, self.now()));
    }

    fn take_replies(&mut self, tally: &mut Tally) {
        for (socket, sent_at) in std::mem::take(&mut self.waiting) {
            let reply = self.scenario.receive(socket);
            match reply.first() {
                None if self.scenario.is_open(socket) => {
                    self.waiting.push((socket, sent_at));
                    continue;
                }
                None | Some(b'-') => tally.errors.push(String::from_utf8_lossy(&reply).into()),
                Some(_) => tally.prompt += usize::from(self.now().since(sent_at) <= PROMPT),
            }
            self.idle.push(socket);
        }
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let until = self.now() + span;
        while let now = self.now()
            && now < until
        {
            for (node, (illness, _)) in self.periodic.clone().into_iter().filter(|(_, (_, due))| *due <= now) {
                self.sicken(node, illness);
            }
            let next = self.periodic.values().map(|(_, due)| *due).fold(until, Time::min);
            self.scenario.run_for(next.since(now));
        }
    }

    fn now(&self) -> Time {
        self.scenario.world.cluster.now
    }
}
