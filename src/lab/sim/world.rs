//! The world: the event loop over nodes, clients and the network between them.
//!
//! A node runs a turn when something is due. The simulated duration of the turn (mostly its sync) delays its next one,
//! and its frames are sent at the times at which a real node would send them. Nothing blocks, and everything random
//! comes from the seed.

use super::checks::{Checks, ClockErrors};
use super::client::{Mix, SimClient, UnknownWrite};
use super::client_events::SentWrite;
use super::clock::{Clock, WALL_CLOCK_ERROR_MS};
use super::connections::Connection;
use super::env::Shared;
use super::faults::Fault;
use super::http_clients::{self, HttpClients};
use super::joining::InitCommand;
use super::liveness::LivenessPhase;
use super::lockers::{self, Lockers};
use super::nemesis::Nemesis;
use super::network::{Host, Network};
use super::node::SimNode;
use super::operator::{self, Operator};
use super::options::Options;
use super::prng::{Prng, Stream};
use super::queue::{Event, Queue};
use super::redis_clients::{self, RedisClients};
use super::report::{Counts, Digest, Report, Violation};
use super::service::Socket;
use super::syncs::DiskSpeed;
use super::transcript::{LineKind, Transcript};
use super::users::ChangingUsers;
use super::watchers::{self, Watches};
use bytes::Bytes;
use fastrand::Rng;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use synod_client::machine::Input as ClientInput;
use synod_engine::limits::OVERLAY_BYTES;
use synod_engine::machine::Settings;
use synod_engine::machine::io::CLOCK_RATE_BOUND_PPM;
use synod_engine::storage::scrub::Pace;
use synod_engine::storage::sim::SimDisk;
use synod_paxos::NodeId;
use synod_paxos::replica::BACKLOG_BYTES;
use synod_paxos::time::Time;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_workload::record::Recorder;

/// Of the clusters with several builds, one in this number begins with an older version of the protocol.
const CLUSTERS_OF_OLDER_VERSIONS: u8 = 2;
/// One cluster in this number has leases.
const CLUSTERS_WITH_LEASES: u8 = 3;
/// One cluster in this number has a `--redis-timeout` of 10 s.
const CLUSTERS_WITH_PATIENT_REDIS: u8 = 4;
/// Offset of the checksum in a frame.
const CRC_AT: usize = 4;

/// A cluster with its clients and all future events.
pub struct World {
    pub(super) now: Time,
    pub(super) options: Options,
    pub(super) prng: Prng,
    pub(super) queue: Queue,
    pub(super) network: Network,
    pub(super) nodes: Vec<SimNode>,
    pub(super) clients: Vec<SimClient>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) shared: Shared,
    pub(super) nemesis: Nemesis,
    /// Set once faults have ended.
    pub(super) liveness_phase: Option<LivenessPhase>,
    pub(super) recorder: Recorder,
    pub(super) sent_writes: VecDeque<SentWrite>,
    /// Writes that any client may settle.
    pub(super) unknown_writes: Vec<UnknownWrite>,
    pub(super) watches: Watches,
    pub(super) lockers: Lockers,
    pub(super) redis: RedisClients,
    pub(super) http: HttpClients,
    /// The connections of the service phase.
    pub(super) sockets: BTreeMap<u64, Socket>,
    /// `None`: nodes have no users file, and every client may do everything.
    pub(super) users: Option<ChangingUsers>,
    /// `None`: the members never change.
    pub(super) operator: Option<Operator>,
    /// `None`: `--cluster` founds the cluster.
    pub(super) init: Option<InitCommand>,
    /// The unread output of the connections that a [`Scenario`](super::Scenario) has opened beside the network.
    pub(super) taps: BTreeMap<u64, Vec<u8>>,
    digest: Digest,
}

impl World {
    /// The world of a seed before its first event.
    pub fn new(options: &Options, transcript: Transcript) -> World {
        let prng = Prng::new(options.seed);
        let mut clients = clients(options, options.size(), prng);
        let first_watcher = clients.len();
        clients.extend(watchers::clients(options, prng));
        let first_locker = clients.len();
        clients.extend(lockers::clients(options, prng));
        let first_redis_client = clients.len();
        clients.extend(redis_clients::hosts(options, prng));
        let first_http_client = clients.len();
        clients.extend(http_clients::hosts(options, prng));
        let mut world = World::with_clients(options, transcript, clients);
        world.begin_watches(first_watcher..first_locker);
        world.begin_locks(first_locker..first_redis_client);
        world.begin_redis_clients(first_redis_client..first_http_client);
        world.begin_http_clients(first_http_client..world.clients.len());
        world.begin_users();
        world.begin_operator();
        world.begin_joining();
        world
    }

    /// The same with other clients.
    pub(super) fn with_clients(options: &Options, transcript: Transcript, clients: Vec<SimClient>) -> World {
        let prng = Prng::new(options.seed);
        let size = options.size();
        let nemesis = Nemesis::new(options, prng);
        let (mut nodes, alpha) = nodes(size, options, pace(&nemesis, prng), prng);
        let errors = set_clock_errors(&mut nodes, &nemesis, prng);
        let checks = Checks::new(size)
            .with_members(operator::founders(options), alpha)
            .with_clock_errors(errors)
            .with_events(transcript.is_on())
            .ignoring(&options.overlook);
        let shared = Shared {
            numbers: Rc::new(Cell::new(0)),
            checks: Rc::new(RefCell::new(checks)),
            counts: Rc::new(RefCell::new(Counts::default())),
            transcript,
        };
        let mut world = World {
            now: Time::ZERO,
            queue: Queue::default(),
            network: Network::new(size, clients.len(), prng, options.luck),
            nodes,
            clients,
            connections: BTreeMap::new(),
            shared,
            nemesis,
            liveness_phase: None,
            recorder: Recorder::new(None, true).expect("without a file, nothing can fail"),
            sent_writes: VecDeque::new(),
            unknown_writes: Vec::new(),
            watches: Watches::default(),
            lockers: Lockers::default(),
            redis: RedisClients::new(prng),
            http: HttpClients::default(),
            sockets: BTreeMap::new(),
            users: None,
            operator: None,
            init: None,
            taps: BTreeMap::new(),
            digest: Digest::default(),
            options: options.clone(),
            prng,
        };
        if world.nemesis.plan.kinds.has(Fault::OtherBuild)
            && prng.stream(Stream::Settings, 3, 0).u8(0..CLUSTERS_OF_OLDER_VERSIONS) == 0
        {
            let version = prng.stream(Stream::Settings, 3, 1).u16(1..PROTOCOL_VERSION_MAX);
            world.nodes.iter_mut().for_each(|node| node.downgrade(version));
        }
        if prng.stream(Stream::Settings, 4, 0).u8(0..CLUSTERS_WITH_PATIENT_REDIS) == 0 {
            let nodes = world.nodes.iter_mut();
            nodes.for_each(|node| node.redis_timeout = Duration::from_secs(10));
        }
        world.schedule_start();
        world
    }

    fn schedule_start(&mut self) {
        for node in 0..self.nodes.len() {
            self.start_within(node, 200_000);
        }
        for client in 0..self.clients.len() {
            self.start_lanes(client);
        }
        for (place, planned) in self.nemesis.plan.faults.iter().enumerate() {
            if self.options.keeps_fault(planned.number) {
                self.queue.push(planned.at, Event::PlannedFault(place));
            }
        }
        self.queue.push(Time::ZERO + self.options.fault_duration, Event::FaultsEnd);
    }

    /// Runs to the end.
    pub fn run(mut self) -> Result<Report, Violation> {
        let transcript = self.shared.transcript.clone();
        let ran = self.run_to_the_end();
        if let Err(violation) = &ran {
            let text = violation.to_string();
            transcript.push(self.now, || LineKind::Violation { text });
        }
        ran
    }

    fn run_to_the_end(&mut self) -> Result<Report, Violation> {
        match self.run_until_all_are_served() {
            // Only `synod salvage` helps then. What clients were told must still be right.
            Err(violation) if violation.rule == "liveness" && self.has_lost_majority() => {
                self.shared.counts.borrow_mut().mark("loses its majority");
                self.finish(false)
            }
            served => served.and_then(|()| self.finish(true)),
        }
    }

    fn run_until_all_are_served(&mut self) -> Result<(), Violation> {
        while !self.is_over()? {
            self.step()?;
        }
        self.finish_watches()?;
        self.lockers = Lockers::default(); // nobody writes any more
        let checked = self.check_quiet_expiry();
        self.shared.checks.borrow().unless_ignored(checked)?;
        match self.options.has_service_phase() {
            true => self.check_service(),
            false => Ok(()),
        }
    }

    /// Runs the next event.
    pub(super) fn step(&mut self) -> Result<(), Violation> {
        let (at, event) = self
            .queue
            .pop()
            .ok_or_else(|| Violation { rule: "liveness", text: "nothing will ever happen again".into() })?;
        self.now = self.now.max(at);
        let happened = self.happen(event);
        self.follow_proposal_with_faults();
        // An environment finds its violations during the turn, before the node is looked at after it.
        if let Some(violation) = self.shared.checks.borrow_mut().take_violation() {
            return Err(violation);
        }
        happened
    }

    /// Runs all events up to a time.
    pub(super) fn run_to(&mut self, until: Time) -> Result<(), Violation> {
        while self.queue.next_at().is_some_and(|at| at <= until) {
            self.step()?;
        }
        self.now = until;
        Ok(())
    }

    fn finish(&mut self, is_served: bool) -> Result<Report, Violation> {
        let recorder = std::mem::replace(&mut self.recorder, Recorder::new(None, false).expect("without a file"));
        self.check_history(recorder)?;
        if is_served {
            self.finish_redis_clients()?;
            self.check_logs()?;
        }
        let mut counts = self.shared.counts.borrow().clone();
        let short_writes = self.nodes.iter().map(SimNode::short_writes).sum();
        counts.faults(Fault::ShortWrite, short_writes);
        self.shared.checks.borrow().count(&mut counts);
        counts.slots = self.shared.checks.borrow().chosen_upto().0;
        for word in [counts.slots, counts.done, counts.not_done, counts.unknown] {
            self.digest.word(word);
        }
        Ok(Report {
            seed: self.options.seed,
            nodes: self.nodes.len(),
            digest: self.digest.value(),
            simulated: self.now.since(Time::ZERO),
            counts,
        })
    }

    /// A random time within the next `most_us` microseconds.
    pub(super) fn time_within(&self, most_us: u64, rng: &mut Rng) -> Time {
        self.now + Duration::from_micros(rng.u64(0..=most_us))
    }

    /// Logs an event of the whole cluster.
    pub(super) fn log(&self, text: impl FnOnce() -> String) {
        let event = || LineKind::Event { host: None, text: text() };
        self.shared.transcript.push(self.now, event);
    }

    /// Logs an event of a node or a client.
    pub(super) fn log_at(&self, host: Host, text: impl FnOnce() -> String) {
        self.shared.transcript.event(self.now, host, text);
    }

    pub(super) fn fault(&self, fault: Fault) {
        self.shared.counts.borrow_mut().fault(fault);
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        let text = text_of(&event);
        match event {
            Event::Wake(node) if self.nodes[node].wake_at != Some(self.now) => return Ok(()),
            Event::ClientWake(client) if self.clients[client].wake_at != Some(self.now) => return Ok(()),
            Event::RedisTimer(client) if !self.is_redis_timer_due(client) => return Ok(()),
            Event::HttpTimer(client) if !self.http.is_due(client, self.now) => return Ok(()),
            _ => {}
        }
        self.shared.counts.borrow_mut().events += 1;
        self.shared.transcript.advance(self.now);
        self.digest.word(self.now.0);
        self.digest.word(text.0);
        self.digest.word(text.1);
        match event {
            Event::Wake(node) => {
                self.nodes[node].wake_at = None;
                self.wake(node)
            }
            Event::ClientWake(client) => {
                self.clients[client].wake_at = None;
                self.client_input(client, ClientInput::Deadline)
            }
            Event::Submit { client, generation, lane } if self.clients[client].generation == generation => {
                self.submit(client, lane)
            }
            Event::Submit { .. } => Ok(()),
            Event::RedisTimer(client) => self.on_redis_timer(client),
            Event::HttpTimer(client) => {
                self.on_http_timer(client);
                Ok(())
            }
            Event::Connect(connection) => {
                self.on_connect(connection);
                Ok(())
            }
            Event::Connected { connection, refused } => self.on_connected(connection, refused),
            Event::Frame { connection, to_acceptor, bytes, sent } => {
                self.on_frame((connection, to_acceptor), bytes, sent)
            }
            Event::Closed { connection, to_acceptor } => self.on_closed(connection, to_acceptor),
            Event::Start(node) => self.start(node),
            Event::PlannedFault(place) => self.on_planned_fault(place),
            Event::FaultsEnd => self.begin_liveness_phase(),
            Event::LosesDirectory { node, leader, until } => {
                self.lose_vote(node, leader, until);
                Ok(())
            }
            Event::FaultEnds(ended) => self.end_fault(ended),
            Event::Operator => self.operate(),
            Event::Init => self.continue_init(),
            Event::FaultInChange(number) => self.inject_any(number),
            Event::UsersChange => {
                self.change_users();
                Ok(())
            }
            Event::TakeUsers(node) => self.take_users(node),
            Event::LateCopy { node, bytes } => self.on_late_copy(node, bytes),
        }
    }
}

/// The clients that the seed draws, up to the limits in the options. What a client does is independent of their number.
fn clients(options: &Options, nodes: usize, prng: Prng) -> Vec<SimClient> {
    let mut rng = prng.stream(Stream::Shape, 0, 1);
    let count = rng.usize(1..=5);
    let lanes: Vec<usize> = (0..count).map(|_| rng.usize(1..=3)).collect();
    let mix = Mix::draw(lanes.iter().sum(), &mut rng);
    let left = options.clients.unwrap_or(usize::MAX).max(1);
    let most = options.lanes.unwrap_or(usize::MAX).max(1);
    let lanes = lanes.into_iter().take(left).enumerate();
    lanes.map(|(name, lanes)| SimClient::new(name, lanes.min(most), nodes, mix.clone(), prng)).collect()
}

/// Gives each node a wall clock that is nearly right. Clock rates are exact unless a fault or leases need errors, so that
/// most worlds check expiry to the millisecond.
fn set_clock_errors(nodes: &mut [SimNode], nemesis: &Nemesis, prng: Prng) -> ClockErrors {
    let kinds = nemesis.plan.kinds;
    let has_rate_errors = kinds.has(Fault::ClockRate) || nodes.iter().any(SimNode::has_leases);
    for node in nodes {
        let mut rng = prng.stream(Stream::Node, node.id.0.into(), 1);
        let most = WALL_CLOCK_ERROR_MS.cast_signed();
        node.wall_clock_error_ms = rng.i64(-most..=most);
        if has_rate_errors {
            node.boottime.set_rate(Time::ZERO, clock_off_by(&mut rng));
        }
    }
    ClockErrors {
        rate_ppm: if has_rate_errors { CLOCK_RATE_BOUND_PPM } else { 0 },
        has_jumps: kinds.has(Fault::WallClockJump),
    }
}

/// The scrub pace of all nodes. The scrub is off unless bits may flip.
fn pace(nemesis: &Nemesis, prng: Prng) -> Pace {
    let mut rng = prng.stream(Stream::Settings, 1, 0);
    let may_rot = nemesis.plan.kinds.has(Fault::BitRot);
    Pace { bytes_per_second: u64::from(may_rot) << rng.u32(17..22), rest: Duration::from_millis(rng.u64(200..3_000)) }
}

/// The nodes of a new cluster, with small limits that are often reached, and its α.
fn nodes(size: usize, options: &Options, pace: Pace, prng: Prng) -> (Vec<SimNode>, u64) {
    let mut rng = prng.stream(Stream::Settings, 0, 0);
    let ids: Vec<NodeId> = (1..=size as u16).map(NodeId).collect();
    let batch_bytes = 1 << rng.u32(8..14);
    let window_slots = 1 << rng.u32(0..8);
    let cache_bytes = 1 << rng.u32(8..20);
    let queue_requests = if rng.u8(0..4) == 0 { rng.usize(1..10) } else { 1_000 };
    let segment_bytes = 1 << rng.u32(14..18);
    let snapshot_bytes = 1 << rng.u32(11..17);
    let part_bytes = (1 << rng.u32(8..20)).min(segment_bytes as usize / 8);
    let mut rng = prng.stream(Stream::Settings, 2, 0);
    let has_leases = rng.u8(0..CLUSTERS_WITH_LEASES) == 0;
    let drawn = if has_leases { rng.u64(150..1_000) } else { 0 };
    let read_lease = options.read_lease.unwrap_or(Duration::from_millis(drawn));
    let piece_bytes = 1 << rng.u32(10..=18);
    let page_bytes = 1 << rng.u32(6..=20);
    // At the real interval, the reports between all pairs of nodes would take most of a run's time.
    let progress_every = Duration::from_millis(if rng.u8(0..16) == 0 { 50 } else { rng.u64(500..2_000) });
    let backlog_bytes = if rng.bool() { 8 * batch_bytes } else { BACKLOG_BYTES };
    // Half of the clusters have fast disks that sync on the loop, until a fault slows one down.
    let (never_blocks, usual_speed) = match rng.u8(0..4) {
        0 if options.faults.has(Fault::SlowDisk) => (false, DiskSpeed::between(400, rng.u64(1_000..10_000))),
        0 | 1 => (true, DiskSpeed::FAST),
        _ => (false, DiskSpeed::FAST),
    };
    let overlay_bytes = if rng.u8(0..4) == 0 { rng.usize(..40_000) } else { OVERLAY_BYTES };
    let (founders, mut alpha) = (operator::founders(options), 0);
    let nodes = ids
        .iter()
        .map(|id| {
            let mut settings = Settings {
                advertise: id.to_string(),
                batch_bytes,
                window_slots,
                window_bytes: 4 * batch_bytes,
                cache_bytes,
                part_bytes,
                backlog_bytes,
                page_bytes,
                overlay_bytes,
                piece_bytes,
                progress_every,
                queue_requests,
                disk_reserve: 16 << 10,
                read_lease,
                rules: options.rules,
                ..Settings::new(*id, ids.clone())
            };
            if options.changes_members() {
                operator::adjust(&mut settings, prng);
            }
            alpha = settings.alpha;
            let mut rng = prng.stream(Stream::Node, id.0.into(), 0);
            let clock = Clock::new(Time::ZERO, Time(rng.u64(0..1 << 40)), 0);
            let disk = SimDisk::new(rng.u64(..)).named(&id.to_string());
            let clocks = (clock, Clock::new(Time::ZERO, Time(rng.u64(0..1 << 40)), 0));
            let mut node = SimNode::new(settings, (segment_bytes, snapshot_bytes, pace), clocks, disk);
            (node.never_blocks, node.usual_speed, node.speed) = (never_blocks, usual_speed, usual_speed);
            node.set_list(if usize::from(id.0) <= founders { founders } else { size });
            node
        })
        .collect();
    (nodes, alpha)
}

/// A clock error within the bound that leases allow, in millionths.
pub(super) fn clock_off_by(rng: &mut Rng) -> i32 {
    let most = CLOCK_RATE_BOUND_PPM.cast_signed();
    rng.i32(-most..=most)
}

/// The numbers that an event adds to the digest, besides its time.
fn text_of(event: &Event) -> (u64, u64) {
    let crc = |bytes: &Bytes| {
        let crc = bytes.get(CRC_AT..CRC_AT + 4).and_then(|crc| crc.try_into().ok());
        u64::from(crc.map_or(0, u32::from_be_bytes))
    };
    match event {
        Event::Wake(node) => (1, *node as u64),
        Event::ClientWake(client) => (2, *client as u64),
        Event::Submit { client, lane, .. } => (3, (client << 8 | lane) as u64),
        Event::Connect(connection) => (4, *connection),
        Event::Connected { connection, refused } => (5 + u64::from(*refused), *connection),
        Event::Frame { connection, to_acceptor, bytes, sent: _ } => {
            (8 + u64::from(*to_acceptor), connection << 32 | crc(bytes))
        }
        Event::Closed { connection, to_acceptor } => (10 + u64::from(*to_acceptor), *connection),
        Event::Start(node) => (13, *node as u64),
        Event::PlannedFault(place) => (14, *place as u64),
        Event::FaultsEnd => (17, 0),
        Event::LosesDirectory { node, .. } => (18, *node as u64),
        Event::FaultEnds(_) => (15, 0),
        Event::Operator => (22, 0),
        Event::Init => (24, 0),
        Event::FaultInChange(number) => (23, (*number).into()),
        Event::UsersChange => (19, 0),
        Event::TakeUsers(node) => (20, *node as u64),
        Event::RedisTimer(client) => (21, *client as u64),
        Event::HttpTimer(client) => (30, *client as u64),
        Event::LateCopy { node, bytes } => (16, (*node as u64) << 32 | crc(bytes)),
    }
}
