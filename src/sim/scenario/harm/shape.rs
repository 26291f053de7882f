//! The ordinary conditions that a seed draws. Sizes and rates are real ones here, and a run scales them down.

use crate::network::sick_links::Site;
use crate::prng::{Prng, Stream};
use fastrand::Rng;
use std::fmt;
use std::time::Duration;
use synod_paxos::NodeId;

/// For how long the clients work.
pub(super) const SPAN: Duration = Duration::from_secs(10);
/// 4 Mbit/s to 10 Gbit/s.
const LINK_BYTES_PER_SECOND: [u64; 7] =
    [500_000, 1_250_000, 2_500_000, 6_250_000, 12_500_000, 125_000_000, 1_250_000_000];
const VALUE_BYTES_MAX: u64 = 16 << 20;
/// The entries that a leader keeps open.
const WINDOW_BYTES: u64 = 4 << 20;
/// What one group of clients writes at most, which bounds the time of a run.
const LOAD_BYTES_MAX: u64 = 3 * VALUE_BYTES_MAX;

/// A cluster, its clients, and what happens to it. Node 1 leads at first.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) seed: u64,
    /// The first nodes vote, and the others are read replicas.
    pub(super) voters: usize,
    /// The link of each node.
    pub(super) sites: Vec<Site>,
    pub(super) preferred: Vec<NodeId>,
    pub(super) election_timeout: Duration,
    pub(super) loads: Vec<Load>,
    /// In the order of time.
    pub(super) incidents: Vec<Incident>,
    /// Whether the run ends with a leader that falls silent for good.
    pub(super) has_failover: bool,
}

/// A group of clients at one node. Each waits for a reply before it sends its next request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) node: NodeId,
    pub(super) begin: Duration,
    pub(super) clients: u64,
    /// The requests of each client, and the shortest time between two of them.
    pub(super) requests: u64,
    pub(super) interval: Duration,
    pub(super) work: Work,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Writes values of this many bytes.
    Write(u64),
    /// Asks for the last value that was written, and leaves the reply unread for one interval.
    ReadSlowly,
}

/// A brief disturbance.
#[derive(Clone, Copy, Debug)]
pub(super) struct Incident {
    pub(super) at: Duration,
    pub(super) kind: IncidentKind,
    /// `None`: the leader of that moment.
    pub(super) node: Option<NodeId>,
    pub(super) length: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum IncidentKind {
    ProcessStall,
    LinkStall,
    Partition,
    CleanRestart,
}

impl Shape {
    pub(super) fn of(seed: u64) -> Shape {
        let rng = &mut Prng::new(seed).stream(Stream::Shape, 0, 0);
        let voters = if rng.u8(..5) == 0 { 5 } else { 3 };
        let mut shape = Shape {
            seed,
            voters,
            sites: draw_sites(voters + usize::from(rng.u8(..4) == 0), rng),
            preferred: Vec::from_iter((1..=rng.u16(..3)).map(NodeId)),
            election_timeout: Duration::from_millis(pick(&[300, 300, 500, 1_000], rng)),
            loads: Vec::new(),
            incidents: Vec::new(),
            has_failover: rng.bool(),
        };

        let has_branch = seed.is_multiple_of(8);
        if has_branch {
            for site in &mut shape.sites[voters - 1..] {
                site.latency = Duration::from_millis(rng.u64(30..=150));
            }
        }

        // The manual advises an election timeout of ten round trips. With only two, the safeguards act sooner.
        let farthest = shape.sites[..voters].iter().map(|site| site.latency).max().unwrap_or_default();
        shape.election_timeout = shape.election_timeout.max(4 * farthest);

        shape.draw_loads(rng);
        match rng.u8(..6) {
            _ if has_branch => shape.draw_rush_after_hiccup(rng),
            0 => shape.sites[voters - 1].loss_percent = rng.u8(1..=5),
            1 | 2 => {}
            _ => shape.draw_incidents(rng),
        }
        shape
    }

    /// Whether the writes that can be open at once take some voter half the election timeout to send. Heartbeats then
    /// count as irregular.
    pub(super) fn can_hold_up_heartbeats(&self) -> bool {
        let open_bytes = self.loads.iter().map(|load| match load.work {
            Work::Write(bytes) => load.clients * bytes,
            Work::ReadSlowly => 0,
        });
        let sent_bytes = open_bytes.sum::<u64>().min(WINDOW_BYTES) * (self.sites.len() as u64 - 1);
        let time =
            |site: &Site| Duration::from_micros(sent_bytes * 1_000_000 / site.bytes_per_second) + 2 * site.buffer;
        self.sites[..self.voters].iter().any(|site| time(site) >= self.election_timeout / 2)
    }

    fn any_node(&self, rng: &mut Rng) -> NodeId {
        NodeId(rng.u16(1..=self.sites.len() as u16))
    }

    fn draw_loads(&mut self, rng: &mut Rng) {
        let interval = Duration::from_millis(500);
        let steady = |node, interval: Duration, work| {
            let requests = SPAN.div_duration_f64(interval) as u64;
            Load { node, begin: Duration::ZERO, clients: 1, requests, interval, work }
        };
        self.loads.extend((1..=self.sites.len() as u16).map(|id| steady(NodeId(id), interval, Work::Write(1))));
        self.loads.push(steady(self.any_node(rng), 4 * interval, Work::ReadSlowly));

        if rng.bool() {
            let node = self.any_node(rng);
            let mut load = steady(node, Duration::from_millis(rng.u64(50..2_000)), Work::ReadSlowly);
            let bytes = self.capacity_bytes(node, SPAN * rng.u32(1..80) / 100) / load.requests;
            load.work = Work::Write(bytes);
            self.loads.push(load);
        }

        for _ in 0..rng.u8(..3) {
            let burst = self.draw_burst(rng);
            self.loads.push(burst);
        }
    }

    /// Clients that write as fast as they can, and may keep a link full for several seconds.
    fn draw_burst(&self, rng: &mut Rng) -> Load {
        let node = self.any_node(rng);
        let clients = pick(&[1, 1, 1, 4, 20, 200], rng);
        let share_bytes = self.capacity_bytes(node, SPAN * rng.u32(10..80) / 100) / clients;
        let halvings = if rng.bool() { rng.u32(..6) } else { rng.u32(..16) };
        let bytes = (share_bytes >> halvings).clamp(1, VALUE_BYTES_MAX);
        let requests = (share_bytes / bytes).min(1 + 100 / clients);
        let begin = SPAN * rng.u32(..80) / 100;
        Load { node, begin, clients, requests, interval: Duration::ZERO, work: Work::Write(bytes) }
    }

    /// What the links of `node` and of the first leader let its clients write in `span`.
    fn capacity_bytes(&self, node: NodeId, span: Duration) -> u64 {
        let replicated = self.sites[0].bytes_per_second / (self.sites.len() as u64 - 1);
        let forwarded = self.sites[usize::from(node.0) - 1].bytes_per_second;
        (replicated.min(forwarded) * span.as_millis() as u64 / 1_000).min(LOAD_BYTES_MAX)
    }

    /// The link to a distant branch office stalls once, and later many of its clients write together. Independent draws
    /// would hardly ever put all that at one node.
    fn draw_rush_after_hiccup(&mut self, rng: &mut Rng) {
        let node = NodeId(self.sites.len() as u16);
        let at = Duration::from_millis(rng.u64(..3_000));
        let length = Duration::from_millis(rng.u64(500..2_000));
        self.incidents.push(Incident { at, kind: IncidentKind::LinkStall, node: Some(node), length });
        let begin = at + Duration::from_millis(rng.u64(..6_000));
        let work = Work::Write(rng.u64(1..4_000));
        self.loads.push(Load { node, begin, clients: 200, requests: 1, interval: Duration::ZERO, work });
    }

    fn draw_incidents(&mut self, rng: &mut Rng) {
        use IncidentKind::{CleanRestart, LinkStall, Partition, ProcessStall};
        let hits_leaders = rng.bool();
        let mut at = Duration::from_millis(rng.u64(..3_000));
        for _ in 0..rng.u8(1..=4) {
            let kind = pick(&[ProcessStall, LinkStall, Partition, CleanRestart], rng);
            let node = (!hits_leaders).then(|| self.any_node(rng));
            let length = Duration::from_millis(rng.u64(50..1_500));
            self.incidents.push(Incident { at, kind, node, length });
            at += length + Duration::from_millis(rng.u64(1_000..2_500));
        }
        self.incidents.retain(|incident| incident.at + incident.length + Duration::from_secs(1) < SPAN);
    }
}

fn draw_sites(nodes: usize, rng: &mut Rng) -> Vec<Site> {
    let common = Site {
        latency: Duration::ZERO,
        bytes_per_second: pick(&LINK_BYTES_PER_SECOND, rng),
        buffer: Duration::from_millis(pick(&[0, 20, 100], rng)),
        loss_percent: 0,
    };
    let are_unequal = rng.bool();
    let are_apart = rng.u8(..3) == 0;

    let mut sites = vec![common; nodes];
    for site in &mut sites {
        if are_unequal {
            site.bytes_per_second = pick(&LINK_BYTES_PER_SECOND, rng);
        }
        if are_apart && rng.bool() {
            site.latency = Duration::from_millis(rng.u64(1..=150));
        }
    }
    sites
}

fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    choices[rng.usize(..choices.len())]
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { voters, preferred, election_timeout, .. } = self;
        write!(f, "{voters} voters, election timeout {election_timeout:?}, preferred {preferred:?}")?;
        self.sites.iter().try_for_each(|site| write!(f, "\n{site:?}"))?;
        self.loads.iter().try_for_each(|load| write!(f, "\n{load:?}"))?;
        self.incidents.iter().try_for_each(|incident| write!(f, "\n{incident:?}"))
    }
}
