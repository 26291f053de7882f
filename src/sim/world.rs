//! The world: the event loop over nodes, clients and the network between them.
//!
//! A node runs a turn when something is due. The simulated duration of the turn (mostly its sync) delays its next one,
//! and its frames are sent at the times at which a real node would send them. Nothing blocks, and everything random
//! comes from the seed.
//!
//! Not here: the end of a run (`ending`).

use super::administrator::{self, Administrator};
use super::clients::client::SimClient;
use super::clients::library;
use super::clients::{self, Clients};
use super::cluster::Cluster;
use super::ending::liveness;
use super::faults::disk_loss;
use super::faults::nemesis::{self, Nemesis};
use super::joining::InitCommand;
use super::operator::{self, Operator};
use super::options::Options;
use super::prng::Prng;
use super::queue::Event;
use super::report::transcript::Transcript;
use super::report::{Digest, Violation};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;

/// Offset of the checksum in a frame.
const CRC_AT: usize = 4;

/// A cluster with everything that acts on it.
pub struct World {
    pub(super) cluster: Cluster,
    pub(super) clients: Clients,
    nemesis: Nemesis,
    /// `None`: the members never change.
    operator: Option<Operator>,
    /// `None`: `--cluster` founds the cluster.
    init: Option<InitCommand>,
    pub(super) digest: Digest,
}

impl World {
    /// The world of a seed before its first event.
    pub fn new(options: &Options, transcript: Transcript) -> World {
        let (hosts, kinds) = clients::hosts(options);
        let mut world = World::with_clients(options, transcript, hosts);
        let cluster = &mut world.cluster;

        super::thresholds::lower(cluster);
        let entry_bytes = super::cluster::setup::entry_bytes(options, cluster.clients[0].mix.padding, cluster.prng);
        for node in &mut cluster.nodes {
            node.entry_bytes = entry_bytes;
        }
        cluster.shared.checks.borrow_mut().reply_room.bytes =
            super::cluster::setup::reply_room_bytes(options, cluster.prng);

        world.clients.begin(cluster, kinds);
        super::cache::begin(cluster);
        Administrator::begin(cluster, &mut world.clients);

        world.operator = Operator::begin(cluster);
        world.init = InitCommand::begin(cluster);
        world
    }

    /// A world like that of [`World::new`], with these ordinary clients only, and without an operator.
    pub(super) fn with_clients(options: &Options, transcript: Transcript, hosts: Vec<SimClient>) -> World {
        let prng = Prng::new(options.seed);
        let nemesis = Nemesis::new(options, prng);
        let mut cluster = Cluster::new(options, nemesis.plan.kinds, nemesis.plan.down_us, hosts, transcript);

        for node in 0..cluster.nodes.len() {
            cluster.start_within(node, 200_000);
        }
        for client in 0..cluster.clients.len() {
            library::start_lanes(&mut cluster, client);
        }

        for (place, planned) in nemesis.plan.faults.iter().enumerate() {
            if options.keeps_fault(planned.number) {
                cluster.queue.push(planned.at, Event::PlannedFault(place));
            }
        }
        cluster.queue.push(Time::ZERO + options.fault_duration, Event::FaultsEnd);

        World { cluster, clients: Clients::new(prng), nemesis, operator: None, init: None, digest: Digest::default() }
    }

    /// Runs the next event.
    pub(super) fn step(&mut self) -> Result<(), Violation> {
        let Some((at, event)) = self.cluster.queue.pop() else {
            return Err(Violation { rule: "liveness", text: "nothing will ever happen again".into() });
        };
        self.cluster.now = self.cluster.now.max(at);

        let happened = self.happen(event);
        if let Some(operator) = &mut self.operator {
            operator.follow_proposal(&mut self.cluster);
        }

        // A violation that the environment found during the turn comes first, because it is earlier than any that the
        // checks after the turn have found.
        if let Some(violation) = self.cluster.shared.checks.borrow_mut().take_violation() {
            return Err(violation);
        }
        happened
    }

    /// Runs all events up to a time.
    pub(super) fn run_to(&mut self, until: Time) -> Result<(), Violation> {
        while self.cluster.queue.next_at().is_some_and(|at| at <= until) {
            self.step()?;
        }
        self.cluster.now = until;
        Ok(())
    }

    /// Lets time pass.
    pub(super) fn run_for(&mut self, span: Duration) -> Result<(), Violation> {
        self.run_to(self.cluster.now + span)
    }

    /// Adds an event to the digest, and passes it to the part of the world that handles it.
    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        let World { cluster, clients, nemesis, init, digest, .. } = self;
        let now = cluster.now;
        let words = text_of(&event);

        // A timer that was moved leaves its old event in the queue. Such an event is not counted.
        match event {
            Event::Wake(node) if cluster.nodes[node].wake_at != Some(now) => return Ok(()),
            Event::ClientWake(client) if cluster.clients[client].wake_at != Some(now) => return Ok(()),
            Event::RedisTimer(client) if !clients.redis.is_due(client, now) => return Ok(()),
            Event::HttpTimer(client) if !clients.http.is_due(client, now) => return Ok(()),
            _ => {}
        }

        cluster.shared.counts.borrow_mut().events += 1;
        cluster.shared.transcript.advance(now);
        for word in [now.0, words.0, words.1] {
            digest.word(word);
        }

        // What the event has brought for a client, if anything. It is delivered below.
        let mut told = None;
        match event {
            Event::Wake(node) => cluster.wake(node)?,
            Event::Start(node) => cluster.start(node)?,
            Event::Connect(connection) => cluster.on_connect(connection),
            Event::Connected { connection, refused } => told = cluster.on_connected(connection, refused)?,
            Event::Frame { connection, to_acceptor, bytes, sent } => {
                told = cluster.on_frame(connection, to_acceptor, bytes, sent)?;
            }
            Event::Closed { connection, to_acceptor } => told = cluster.on_closed(connection, to_acceptor)?,
            Event::ClientWake(client) => clients.wake(cluster, client)?,
            // The client has crashed and been replaced since this operation was scheduled.
            Event::Submit { client, generation, .. } if cluster.clients[client].generation != generation => {}
            Event::Submit { client, lane, .. } => clients.submit(cluster, client, lane)?,
            Event::RedisTimer(client) => clients.redis.on_timer(cluster, client)?,
            Event::HttpTimer(client) => clients.http.on_timer(cluster, client),
            Event::PlannedFault(place) => nemesis.on_planned_fault(cluster, clients, place)?,
            Event::FaultInChange(number) => nemesis.inject_any(cluster, clients, number)?,
            Event::LateCopy { node, bytes } => nemesis::on_late_copy(cluster, node, bytes)?,
            Event::LosesDirectory { node, leader, until } => disk_loss::lose_vote(cluster, node, leader, until),
            Event::FaultEnds(ended) => nemesis::end_fault(cluster, ended)?,
            Event::FaultsEnd => liveness::begin(cluster, &mut clients.lanes)?,
            Event::Operator => operator::operate(cluster)?,
            Event::Init => {
                if let Some(init) = init {
                    init.step(cluster)?;
                }
            }
            Event::Administrator => administrator::step(cluster, clients)?,
        }

        clients.deliver(cluster, told)
    }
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
        Event::Administrator => (19, 0),
        Event::RedisTimer(client) => (21, *client as u64),
        Event::HttpTimer(client) => (30, *client as u64),
        Event::LateCopy { node, bytes } => (16, (*node as u64) << 32 | crc(bytes)),
    }
}
