//! The conditions that a seed draws. Sizes and rates are real ones here, and a run scales them down.

use crate::network::sick_links::{LinkIllness, Site};
use crate::prng::{Prng, Stream};
use crate::scenario::place;
use crate::scenario::sickness::{Illness, SCALE};
use fastrand::Rng;
use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;
use synod_paxos::NodeId;

pub(super) const FIRST_LEADER: NodeId = NodeId(1);
/// For how long the requests of the clients count.
pub(super) const SPAN: Duration = Duration::from_secs(10);
/// 4 Mbit/s to 10 Gbit/s.
const LINK_BYTES_PER_SECOND: [u64; 7] =
    [500_000, 1_250_000, 2_500_000, 6_250_000, 12_500_000, 125_000_000, 1_250_000_000];
const VALUE_BYTES_MAX: u64 = 16 << 20;
/// The entries that a leader keeps open.
const WINDOW_BYTES: u64 = 4 << 20;
/// What one group of clients writes at most, which bounds the time of a run.
const LOAD_BYTES_MAX: u64 = 3 * VALUE_BYTES_MAX;
/// The scale of a shape with a crowd of writers. At [`SCALE`], their values would be too short to use any bandwidth.
const CROWD_SCALE: usize = 4;
/// Writes of this size count as heavy load.
const LARGE_WRITE_BYTES: u64 = 20_000;

/// A cluster, its clients, and what happens to it.
#[derive(Clone, Debug)]
pub(super) struct Shape {
    pub(super) seed: u64,
    /// The first nodes vote, and the others are read replicas.
    pub(super) voters: usize,
    /// The link of each node.
    pub(super) sites: Vec<Site>,
    pub(super) preferred: Vec<NodeId>,
    pub(super) election_timeout: Duration,
    pub(super) read_lease: Duration,
    /// The time of a sync at all nodes; `None`: they have fast disks.
    pub(super) sync_time: Option<Duration>,
    /// The number of real bytes that a byte stands for.
    pub(super) scale: usize,
    pub(super) loads: Vec<Load>,
    pub(super) watchers: usize,
    pub(super) ailment: Option<Ailment>,
    /// In the order of time.
    pub(super) incidents: Vec<Incident>,
    /// Whether the run ends with a leader that falls silent for good.
    pub(super) has_failover: bool,
}

/// The sick node, and its illness. Unlike the other rates, that of the illness is scaled already.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ailment {
    pub(super) node: NodeId,
    pub(super) illness: Illness,
}

/// A group of clients at one node. Each waits for a reply before it sends its next request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) node: NodeId,
    pub(super) begin: Duration,
    pub(super) clients: u64,
    /// The requests of each client; `None`: it works throughout the run.
    pub(super) requests: Option<u64>,
    /// The time between two turns of a client. It skips those in which it still waits.
    pub(super) interval: Duration,
    pub(super) work: Work,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Writes values of this many bytes.
    Write(u64),
    /// Asks for the last value that was written, and leaves the reply unread until its next turn.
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

impl Load {
    fn steady(node: NodeId, interval: Duration, work: Work) -> Load {
        Load { node, begin: Duration::ZERO, clients: 1, requests: None, interval, work }
    }

    pub(super) fn is_steady(&self) -> bool {
        self.requests.is_none()
    }

    fn value_bytes(&self) -> u64 {
        match self.work {
            Work::Write(bytes) => bytes,
            Work::ReadSlowly => 0,
        }
    }
}

impl Shape {
    /// A cluster without an illness, which may have hiccups and a failover.
    pub(super) fn healthy(seed: u64) -> Shape {
        let rng = &mut Prng::new(seed).stream(Stream::Shape, 0, 0);
        let mut shape = Shape::draw_cluster(seed, rng);
        let voters = shape.voters;
        shape.has_failover = rng.bool();

        let has_branch = seed.is_multiple_of(8);
        if has_branch {
            for site in &mut shape.sites[voters - 1..] {
                site.latency = Duration::from_millis(rng.u64(30..=150));
            }
        }

        shape.fit_election_timeout();
        let has_crowd = rng.u8(..4) == 0;
        shape.draw_loads(has_crowd, rng);
        match rng.u8(..6) {
            _ if has_branch => shape.draw_rush_after_hiccup(rng),
            0 => shape.sites[voters - 1].loss_percent = rng.u8(1..=5),
            1 | 2 => {}
            _ => shape.draw_incidents(rng),
        }
        shape
    }

    /// A cluster in which one node falls sick. The others have no hiccups, because the promise needs a healthy majority.
    pub(super) fn sick(seed: u64) -> (Shape, Ailment) {
        let rng = &mut Prng::new(seed).stream(Stream::Shape, 1, 0);
        let mut shape = Shape::draw_cluster(seed, rng);
        shape.fit_election_timeout();

        let has_crowd = rng.u8(..3) == 0;
        let node = if rng.bool() { FIRST_LEADER } else { shape.any_node(rng) };
        let illness = draw_illness(if has_crowd { CROWD_SCALE } else { SCALE }, rng);
        let ailment = Ailment { node, illness };
        shape.ailment = Some(ailment);

        shape.draw_loads(has_crowd, rng);
        if !has_crowd {
            // Some illnesses spare short writes.
            let work = Work::Write(rng.u64(20_000..60_000));
            shape.loads.push(Load::steady(shape.any_node(rng), Duration::from_millis(200), work));
        }
        (shape, ailment)
    }

    fn draw_cluster(seed: u64, rng: &mut Rng) -> Shape {
        let voters = if rng.u8(..5) == 0 { 5 } else { 3 };
        Shape {
            seed,
            voters,
            sites: draw_sites(voters + usize::from(rng.u8(..4) == 0), rng),
            preferred: Vec::from_iter((1..=rng.u16(..3)).map(NodeId)),
            election_timeout: Duration::from_millis(pick(&[300, 300, 500, 1_000], rng)),
            read_lease: Duration::from_millis(if rng.u8(..4) == 0 { rng.u64(150..1_000) } else { 0 }),
            sync_time: (rng.u8(..4) == 0).then(|| Duration::from_millis(rng.u64(1..=20))),
            scale: SCALE,
            loads: Vec::new(),
            watchers: pick(&[0, 0, 0, 100], rng),
            ailment: None,
            incidents: Vec::new(),
            has_failover: false,
        }
    }

    /// The manual advises an election timeout of ten round trips. With only two, the safeguards act sooner.
    fn fit_election_timeout(&mut self) {
        self.election_timeout = self.election_timeout.max(4 * self.longest_latency());
    }

    fn longest_latency(&self) -> Duration {
        self.sites[..self.voters].iter().map(|site| site.latency).max().unwrap_or_default()
    }

    /// How late a leader may answer without counting as sick.
    pub(super) fn tolerated_delay(&self) -> Duration {
        self.election_timeout / 15 + self.longest_latency()
    }

    pub(super) fn healthy_nodes(&self) -> Vec<NodeId> {
        let nodes = (1..=self.sites.len() as u16).map(NodeId);
        nodes.filter(|node| self.ailment.is_none_or(|ailment| ailment.node != *node)).collect()
    }

    /// The voter that should succeed the first leader: a preferred one, and then the one with the nearest quorum.
    ///
    /// A leader knows only its own distances, and no bandwidths. So this is `chosen` if the leader could not tell the two apart.
    pub(super) fn best_leader(&self, chosen: Option<NodeId>) -> NodeId {
        let has_recovered = self.ailment.is_some_and(|ailment| matches!(ailment.illness, Illness::DiskHiccup(_)));
        if has_recovered && chosen == Some(FIRST_LEADER) {
            return FIRST_LEADER;
        }

        let first = if has_recovered { 1 } else { 2 };
        let healthy = Vec::from_iter((first..=self.voters as u16).map(NodeId));
        let distance = |from: NodeId, to: NodeId| self.sites[place(from)].latency.max(self.sites[place(to)].latency);
        let quorum_distance = |node: NodeId| {
            let mut distances = Vec::from_iter(healthy.iter().filter(|to| **to != node).map(|to| distance(node, *to)));
            distances.sort_unstable();
            distances[self.voters / 2 - 1]
        };
        let known = |node: NodeId| (!self.preferred.contains(&node), distance(FIRST_LEADER, node));
        let rank = |node: &NodeId| {
            let bandwidth = self.sites[place(*node)].bytes_per_second;
            (!self.preferred.contains(node), quorum_distance(*node), known(*node), Reverse(bandwidth))
        };

        let successors = healthy.iter().copied().filter(|node| *node != FIRST_LEADER);
        let best = successors.min_by_key(rank).expect("a cluster has three voters");
        chosen.filter(|chosen| *chosen != FIRST_LEADER && known(*chosen) == known(best)).unwrap_or(best)
    }

    /// Whether the open writes and the buffers of a link can delay a voter's heartbeats by half the election timeout. They then
    /// count as irregular.
    pub(super) fn can_hold_up_heartbeats(&self) -> bool {
        self.sites[..self.voters]
            .iter()
            .any(|site| self.time_of_open_writes(site) + 2 * site.buffer >= self.election_timeout / 2)
    }

    /// Whether the open writes alone can do that.
    pub(super) fn can_overload_links(&self) -> bool {
        self.sites[..self.voters].iter().any(|site| self.time_of_open_writes(site) >= self.election_timeout / 2)
    }

    /// How long a leader at `site` needs to send the writes that can be open at once.
    fn time_of_open_writes(&self, site: &Site) -> Duration {
        let open_bytes = self.loads.iter().map(|load| load.clients * load.value_bytes());
        let sent_bytes = open_bytes.sum::<u64>().min(WINDOW_BYTES) * (self.sites.len() as u64 - 1);
        Duration::from_micros(sent_bytes * 1_000_000 / site.bytes_per_second)
    }

    /// Whether an incident can end a leadership that the one before has caused, before its heartbeats count as regular.
    pub(super) fn has_outages_in_close_succession(&self) -> bool {
        self.incidents.windows(2).any(|pair| pair[1].at - (pair[0].at + pair[0].length) < 3 * self.election_timeout)
    }

    /// Whether the illness may slow only the voters that forward writes. A lone critic does not succeed the leader.
    pub(super) fn may_have_lone_critic(&self) -> bool {
        use LinkIllness::{LosesLargePackets, PolicedInbound, Thin};
        let illness = self.ailment.map(|ailment| ailment.illness);
        matches!(illness, Some(Illness::Link(LosesLargePackets | PolicedInbound(_) | Thin(_))))
    }

    /// Whether the steady writes fill two thirds of the first leader's link, and a burst comes on top.
    pub(super) fn has_burst_on_full_link(&self) -> bool {
        self.steady_share_of_link() >= 2.0 / 3.0 && !self.loads.iter().all(Load::is_steady)
    }

    /// The share of the first leader's healthy link that the copies of the steady writes need.
    fn steady_share_of_link(&self) -> f64 {
        (self.steady_bytes_per_second() * (self.sites.len() as u64 - 1)) as f64 / self.sites[0].bytes_per_second as f64
    }

    /// What the steady clients write at their full pace.
    fn steady_bytes_per_second(&self) -> u64 {
        let rate = |load: &Load| load.clients * load.value_bytes() * 1_000 / load.interval.as_millis() as u64;
        self.loads.iter().filter(|load| load.is_steady()).map(rate).sum()
    }

    /// The same shape without bursts, large writes, and small ones that fill half of the first leader's link. `None`: it has no
    /// such load.
    pub(super) fn without_heavy_load(&self) -> Option<Shape> {
        let mut light = self.clone();
        light.loads.retain(|load| load.is_steady() && load.value_bytes() < LARGE_WRITE_BYTES);
        if light.steady_share_of_link() >= 0.5 {
            light.loads.retain(|load| load.value_bytes() <= 1);
        }
        (light.loads.len() < self.loads.len()).then_some(light)
    }

    /// A healthy node.
    fn any_node(&self, rng: &mut Rng) -> NodeId {
        pick(&self.healthy_nodes(), rng)
    }

    fn draw_loads(&mut self, has_crowd: bool, rng: &mut Rng) {
        let interval = Duration::from_millis(500);
        for node in self.healthy_nodes() {
            self.loads.push(Load::steady(node, interval, Work::Write(1)));
        }
        self.loads.push(Load::steady(self.any_node(rng), 4 * interval, Work::ReadSlowly));

        if has_crowd {
            self.draw_crowd(rng);
        }

        if rng.bool() {
            let node = self.any_node(rng);
            let interval = Duration::from_millis(rng.u64(50..2_000));
            let bytes = self.capacity_bytes(node, SPAN * rng.u32(1..80) / 100) / SPAN.div_duration_f64(interval) as u64;
            self.loads.push(Load::steady(node, interval, Work::Write(bytes)));
        }

        for _ in 0..rng.u8(..3) {
            let burst = self.draw_burst(rng);
            self.loads.push(burst);
        }
    }

    /// Many steady writers of small values, at one node or at all. They may be more than the links can carry.
    fn draw_crowd(&mut self, rng: &mut Rng) {
        self.scale = CROWD_SCALE;
        let clients = pick(&[20, 100, 100, 300], rng);
        let interval = Duration::from_millis(clients * rng.u64(5..15));
        let work = Work::Write(rng.u64(2_000..8_000));
        let nodes = if rng.bool() { vec![self.any_node(rng)] } else { self.healthy_nodes() };
        for node in &nodes {
            self.loads.push(Load { clients: clients / nodes.len() as u64, ..Load::steady(*node, interval, work) });
        }
    }

    /// Clients that write as fast as they can, and may keep a link full for several seconds.
    fn draw_burst(&self, rng: &mut Rng) -> Load {
        let node = self.any_node(rng);
        let clients = pick(&[1, 1, 1, 4, 20, 200], rng);
        let share_bytes = self.capacity_bytes(node, SPAN * rng.u32(10..80) / 100) / clients;
        let halvings = if rng.bool() { rng.u32(..6) } else { rng.u32(..16) };
        let bytes = (share_bytes >> halvings).clamp(1, VALUE_BYTES_MAX);
        let requests = Some((share_bytes / bytes).min(1 + 100 / clients));
        let begin = SPAN * rng.u32(..80) / 100;
        Load { node, begin, clients, requests, interval: Duration::ZERO, work: Work::Write(bytes) }
    }

    /// What the links of `node` and of the first leader let its clients write in `span`.
    fn capacity_bytes(&self, node: NodeId, span: Duration) -> u64 {
        let replicated = self.sites[0].bytes_per_second / (self.sites.len() as u64 - 1);
        let forwarded = self.sites[usize::from(node.0) - 1].bytes_per_second;
        (replicated.min(forwarded) * span.as_millis() as u64 / 1_000)
            .min(LOAD_BYTES_MAX * self.scale as u64 / SCALE as u64)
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
        self.loads.push(Load { node, begin, clients: 200, requests: Some(1), interval: Duration::ZERO, work });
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

/// An illness of [`Illness::draw`], or a link that becomes late or falls to 10 Mbit/s, or a disk that is slow or hangs once.
fn draw_illness(scale: usize, rng: &mut Rng) -> Illness {
    let rescale = |bytes_per_second: u64| bytes_per_second * (SCALE / scale) as u64;
    match rng.u8(..13) {
        0 | 1 => {
            let latency = Duration::from_millis(rng.u64(30..=100));
            Illness::Link(LinkIllness::Distant { latency, jitter: Duration::ZERO })
        }
        2 => Illness::Link(LinkIllness::Thin(1_250_000 / scale as u64)),
        3 => Illness::SlowDisk(Duration::from_millis(rng.u64(100..300))),
        4 | 5 => Illness::DiskHiccup(Duration::from_millis(rng.u64(1_000..3_000))),
        _ => match Illness::draw(rng) {
            Illness::Link(LinkIllness::Thin(rate)) => Illness::Link(LinkIllness::Thin(rescale(rate))),
            Illness::Link(LinkIllness::PolicedInbound(rate)) => {
                Illness::Link(LinkIllness::PolicedInbound(rescale(rate)))
            }
            illness => illness,
        },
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
        let Shape { voters, preferred, election_timeout, read_lease, sync_time, scale, watchers, ailment, .. } = self;
        write!(f, "{voters} voters, election timeout {election_timeout:?}, preferred {preferred:?}, scale {scale}")?;
        write!(f, ", read lease {read_lease:?}, syncs {sync_time:?}, {watchers} watchers\n{ailment:?}")?;
        self.sites.iter().try_for_each(|site| write!(f, "\n{site:?}"))?;
        self.loads.iter().try_for_each(|load| write!(f, "\n{load:?}"))?;
        self.incidents.iter().try_for_each(|incident| write!(f, "\n{incident:?}"))
    }
}
