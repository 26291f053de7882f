//! The network: loss, duplication, delay, bandwidth, reordering and cuts.
//!
//! Each frame between nodes may be lost, duplicated, delayed or reordered by itself. That is more than a TCP connection
//! would do, and agreement must tolerate it. Some guarantees of TCP are kept, because nodes rely on them:
//! * A FORWARD is not duplicated. The reply "not done" covers one frame, and a late copy could still be done.
//! * A ROSTER is not lost while its link exists. It is sent again only on a new link, so founding would wait forever.
//! * A PING or PONG is not lost while its link exists. Otherwise idle links would close again and again.
//! * Frames of clients arrive in order, late, or (while cut) not at all.

pub(crate) mod sick_links;

use super::faults::{Fault, FaultSet};
use super::prng::{Prng, Stream};
use super::report::Counts;
use fastrand::Rng;
use sick_links::SickLink;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::FrameType;

/// Frames of this size or more carry data, and use bandwidth. Shorter frames use none: the bandwidth is scaled down
/// together with the data, but the size of control frames is not.
const BULK_BYTES_MIN: usize = 512;

/// A node or a client, as an end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// A node, by index.
    Node(usize),
    /// A client, by index.
    Client(usize),
}

/// The current conditions for frames between nodes. Probabilities are in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    /// Probability of loss.
    pub loss: u16,
    /// Probability of a second copy.
    pub duplicate: u16,
    /// Probability that a frame overtakes earlier ones.
    pub reorder: u16,
    /// Probability of a long delay.
    pub long: u16,
    /// Longest additional delay, microseconds.
    pub long_us: u64,
    /// Shortest latency, microseconds.
    pub least_us: u64,
    /// Longest normal latency, microseconds.
    pub most_us: u64,
}

/// A connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) dialler: Host,
    pub(super) acceptor: usize,
    /// Arrival time of the last frame in each direction: to the acceptor, to the dialler.
    pub(super) last: [Time; 2],
    /// End of a stall in each direction, or of the transmission of the last frame. Frames sent before it arrive after it.
    pub(super) stalled_until: [Time; 2],
    /// Any port but the binary one carries a byte stream instead of frames.
    pub(super) port: Port,
    /// For each direction, whether data was lost: bytes of a stream, or a frame to a watching client. As with TCP,
    /// nothing that is sent later arrives.
    pub(super) has_gap: [bool; 2],
}

impl Connection {
    /// Whether it runs between `node` and another node.
    pub(super) fn links_to_peer(&self, node: Host) -> bool {
        matches!(self.dialler, Host::Node(_)) && [self.dialler, Host::Node(self.acceptor)].contains(&node)
    }

    /// Delays everything sent in one direction until `until`.
    pub(super) fn stall(&mut self, to_acceptor: bool, until: Time) {
        let stalled_until = &mut self.stalled_until[usize::from(!to_acceptor)];
        *stalled_until = until.max(*stalled_until);
    }
}

/// The network.
#[derive(Debug)]
pub(super) struct Network {
    /// Conditions between nodes.
    pub conditions: Conditions,
    /// Whether every heartbeat is lost.
    pub loses_heartbeats: bool,
    /// What each connection between nodes carries in each direction; `None`: any amount.
    pub bytes_per_second: Option<u64>,
    /// By sender and receiver: the bytes of the long frames that have used that bandwidth.
    pub bulk_bytes: BTreeMap<(Host, Host), usize>,
    /// The ordinary links of the nodes that are at a site of their own.
    pub sites: BTreeMap<Host, SickLink>,
    /// The nodes whose links to their peers are sick.
    pub sick_links: BTreeMap<Host, SickLink>,
    nodes: usize,
    /// By sender and receiver: since when this direction is cut.
    cut_links: Vec<Option<Time>>,
    /// By client and node: whether they are cut off from each other.
    client_cut: Vec<bool>,
    /// Random stream of each direction, by sender and receiver.
    links: Vec<Rng>,
}

/// The delivery of one frame.
pub(super) struct Delivery {
    /// The delay of each copy; both `None`: the frame is lost.
    pub delays: [Option<Duration>; 2],
    /// Whether the frame may overtake earlier ones.
    pub overtakes: bool,
}

impl Delivery {
    const LOST: Delivery = Delivery { delays: [None, None], overtakes: false };
}

impl Host {
    /// The host of a node.
    pub fn of(node: NodeId) -> Host {
        Host::Node(usize::from(node.0) - 1)
    }

    /// A number that identifies the host, whatever the size of the cluster.
    fn name(self) -> u64 {
        match self {
            Host::Node(place) => place as u64,
            Host::Client(place) => 1 << 32 | place as u64,
        }
    }
}

impl Conditions {
    /// Conditions of a local network without faults.
    pub(crate) fn healthy(rng: &mut Rng) -> Conditions {
        let least_us = rng.u64(20..200);
        Conditions { least_us, most_us: least_us + rng.u64(10..300), ..Conditions::default() }
    }

    /// Conditions with the enabled kinds of faults.
    pub(super) fn faulty(enabled: FaultSet, rng: &mut Rng) -> Conditions {
        let mut conditions = Conditions::healthy(rng);
        let mut chance = |fault: Fault, most: u16| {
            let drawn = rng.u16(1..=most);
            let happens = rng.u8(0..3) > 0;
            if enabled.has(fault) && happens { drawn } else { 0 }
        };

        conditions.loss = chance(Fault::Loss, 300);
        conditions.duplicate = chance(Fault::Duplicate, 300);
        conditions.reorder = chance(Fault::Reorder, 500);
        conditions.long = chance(Fault::LongDelay, 100);

        conditions.long_us = 1 << rng.u32(10..22);
        if rng.u8(0..4) == 0 {
            conditions.most_us += 1 << rng.u32(8..17);
        }
        conditions
    }
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let least = self.least_us;
        let most = self.most_us;
        write!(f, "{least} to {most} us under way; of 1000 messages {} are lost", self.loss)?;
        write!(f, ", {} doubled, {} overtake others", self.duplicate, self.reorder)?;
        write!(f, ", {} take up to {} ms longer", self.long, self.long_us / 1000)
    }
}

impl Network {
    /// A network without cuts. `luck` seeds the deliveries, so another value gives every frame a different fate.
    pub(super) fn new(nodes: usize, clients: usize, prng: Prng, luck: u32) -> Network {
        let ends: Vec<Host> = (0..nodes).map(Host::Node).chain((0..clients).map(Host::Client)).collect();
        let ways = ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to)));
        Network {
            conditions: Conditions::healthy(&mut prng.stream(Stream::Conditions, 0, 0)),
            loses_heartbeats: false,
            bytes_per_second: None,
            bulk_bytes: BTreeMap::new(),
            sites: BTreeMap::new(),
            sick_links: BTreeMap::new(),
            nodes,
            cut_links: vec![None; nodes * nodes],
            client_cut: vec![false; nodes * clients],
            links: ways
                .map(|(from, to)| prng.stream(Stream::Link, from.name(), u64::from(luck) << 40 | to.name()))
                .collect(),
        }
    }

    /// Removes all cuts, and makes space for more clients.
    pub(super) fn renew(&mut self, clients: usize, prng: Prng) {
        let conditions = self.conditions;
        *self = Network::new(self.nodes, clients, prng, 0);
        self.conditions = conditions;
    }

    /// The random stream of a direction.
    fn link(&mut self, from: Host, to: Host) -> &mut Rng {
        let ends = self.links.len().isqrt();
        let nodes = self.nodes;
        let place = |end: Host| match end {
            Host::Node(place) => place,
            Host::Client(place) => nodes + place,
        };
        &mut self.links[place(from) * ends + place(to)]
    }

    /// Whether frames from one host reach the other.
    pub(super) fn reaches(&self, from: Host, to: Host) -> bool {
        match (from, to) {
            (Host::Node(from), Host::Node(to)) => self.cut_links[from * self.nodes + to].is_none(),
            (Host::Client(client), Host::Node(node)) | (Host::Node(node), Host::Client(client)) => {
                !self.client_cut[client * self.nodes + node]
            }
            (Host::Client(_), Host::Client(_)) => false,
        }
    }

    /// Cuts one direction of a link.
    pub(super) fn cut_link(&mut self, from: usize, to: usize, now: Time) {
        self.cut_links[from * self.nodes + to].get_or_insert(now);
    }

    /// Restores one direction of a link.
    pub(super) fn join(&mut self, from: usize, to: usize) {
        self.cut_links[from * self.nodes + to] = None;
    }

    /// Cuts or restores a link between a client and a node.
    pub(crate) fn set_client_cut(&mut self, client: usize, node: usize, is_cut: bool) {
        self.client_cut[client * self.nodes + node] = is_cut;
    }

    /// Restores all links between nodes.
    pub(super) fn heal(&mut self) {
        self.cut_links.fill(None);
        self.loses_heartbeats = false;
    }

    /// Restores all links of clients.
    pub(crate) fn heal_clients(&mut self) {
        self.client_cut.fill(false);
    }

    /// How long a frame between nodes occupies its connection; `None`: no time at all.
    pub(super) fn transmit(&mut self, from: Host, to: Host, bytes: usize) -> Option<Duration> {
        let bytes_per_second = self.bytes_per_second?;
        if bytes < BULK_BYTES_MIN {
            return None;
        }

        *self.bulk_bytes.entry((from, to)).or_default() += bytes;
        Some(Duration::from_nanos(bytes as u64 * 1_000_000_000 / bytes_per_second))
    }

    /// Draws the delivery of a frame between nodes.
    pub(super) fn delivery(&mut self, from: Host, to: Host, frame: FrameType, counts: &mut Counts) -> Delivery {
        if self.loses_heartbeats && frame == FrameType::Heartbeat {
            counts.fault(Fault::HeartbeatLoss);
            return Delivery::LOST;
        }

        let mut conditions = self.conditions;
        let rng = self.link(from, to);
        // Nodes rely on TCP not to duplicate a FORWARD, and not to lose the other three. The module's header says why.
        match frame {
            FrameType::Forward => conditions.duplicate = 0,
            FrameType::Roster | FrameType::Ping | FrameType::Pong => conditions.loss = 0,
            _ => {}
        }

        let mut happens = |chance: u16, fault: Fault, rng: &mut Rng| {
            let happens = chance > 0 && rng.u16(0..1000) < chance;
            if happens {
                counts.fault(fault);
            }
            happens
        };

        if happens(conditions.loss, Fault::Loss, rng) {
            return Delivery::LOST;
        }

        let mut delay = usual(&conditions, rng);
        if happens(conditions.long, Fault::LongDelay, rng) {
            delay += Duration::from_micros(rng.u64(0..=conditions.long_us));
        }
        let copy = happens(conditions.duplicate, Fault::Duplicate, rng).then(|| {
            // Either almost at once, before any reply, or long afterwards.
            let most_us = if rng.bool() { conditions.most_us } else { 2 * conditions.long_us };
            delay + Duration::from_micros(rng.u64(0..=most_us))
        });
        Delivery { delays: [Some(delay), copy], overtakes: happens(conditions.reorder, Fault::Reorder, rng) }
    }

    /// The latency of everything else: dials, closing, and frames of clients.
    pub(super) fn delay(&mut self, from: Host, to: Host) -> Duration {
        let conditions = self.conditions;
        usual(&conditions, self.link(from, to))
    }
}

fn usual(conditions: &Conditions, rng: &mut Rng) -> Duration {
    Duration::from_nanos(rng.u64(conditions.least_us * 1000..=conditions.most_us * 1000))
}
