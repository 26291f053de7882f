//! A cluster whose faults a test chooses.
//!
//! In other runs the seed draws the faults. Here the test cuts links, kills processes and lets time pass, and the seed
//! draws only latencies and deadlines. The checker looks at every step as always, and a violation panics.
//!
//! Every node has a client of its own that reaches no other node, so its writes show whether the node serves.

pub mod fields;
pub mod flushes;
pub mod full_disks;
pub mod jobs;
pub mod leadership;
pub mod sickness;

use super::clients::client::SimClient;
use super::clients::library::start_lanes;
use super::cluster::connections::shown_by;
use super::ending::dead_minority;
use super::faults::FaultSet;
use super::faults::disk_loss::UNITS_BEGIN;
use super::network::sick_links::{LinkIllness, SickLink, Site};
use super::network::{Conditions, Host};
use super::node::env::Arrival;
use super::node::syncs::DiskSpeed;
use super::node::{FlippedBit, StopCause};
use super::options::Options;
use super::prng::{Prng, Stream};
use super::queue::Queue;
use super::report::transcript::{Line, LineKind, Transcript};
use super::report::{Counts, Violation};
use super::thresholds;
use super::world::World;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use synod_engine::machine::{Input, Machine, Settings, Status};
use synod_engine::storage::Files;
use synod_engine::storage::scrub::Pace;
use synod_engine::storage::sim::SimDisk;
use synod_engine::thresholds::Thresholds;
use synod_gateway::Port;
use synod_gateway::monitor::readiness::Readiness;
use synod_paxos::time::Time;
use synod_paxos::{Configuration, MemberRole, NodeId, Role};
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{Frame, MembersOp, MembersRequest, Request, RequestOp, frame};

/// Longer than any scenario.
const NO_END: Duration = Duration::from_secs(86_400);
/// Interval between two looks at a condition.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// A client that is served goes on writing while others wait, with pauses of up to this many microseconds. At its full pace,
/// that would take most of a test's time.
const SERVED_PAUSE_US: u64 = 50_000;

/// A cluster under the control of a test.
pub struct Scenario {
    world: World,
}

/// The nodes whose clients must be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// One node, whichever it is.
    ByAny,
    /// Every node that runs.
    ByAll,
}

/// A connection whose bytes a test writes and reads. It has no latency, and no cut affects it.
#[derive(Clone, Copy, Debug)]
pub struct Socket {
    node: NodeId,
    id: u64,
}

impl Scenario {
    /// A cluster of this size that starts now.
    pub fn new(nodes: usize, seed: u64) -> Scenario {
        Scenario::with_read_leases(nodes, seed, Duration::ZERO)
    }

    /// The same with read leases of this length.
    pub fn with_read_leases(nodes: usize, seed: u64, length: Duration) -> Scenario {
        Scenario::with(nodes, Options { read_lease: Some(length), ..Options::new(seed) })
    }

    /// The same with this many clients that watch a range all the time.
    pub fn with_watchers(nodes: usize, seed: u64, watchers: usize) -> Scenario {
        Scenario::with(
            nodes,
            Options { read_lease: Some(Duration::ZERO), watchers: Some(watchers), ..Options::new(seed) },
        )
    }

    /// A cluster that the first `founders` nodes found. The others list all nodes, and wait until they are added.
    pub fn with_spares(founders: usize, nodes: usize, seed: u64) -> Scenario {
        let mut scenario = Scenario::new(nodes, seed);
        let cluster = &mut scenario.world.cluster;
        cluster.shared.checks.borrow_mut().set_founders(founders);
        for node in &mut cluster.nodes[..founders] {
            node.set_list(founders);
        }
        scenario
    }

    /// A cluster whose clients may put the same value twice, which the checker would take for one put that has run twice.
    pub fn with_equal_values(nodes: usize, seed: u64) -> Scenario {
        let overlook = ["run-writes-once".into()].into();
        Scenario::with(nodes, Options { read_lease: Some(Duration::ZERO), overlook, ..Options::new(seed) })
    }

    fn with(nodes: usize, options: Options) -> Scenario {
        let options = Options { nodes: Some(nodes), faults: FaultSet::NONE, fault_duration: NO_END, ..options };
        let prng = Prng::new(options.seed);
        let mut clients = Vec::from_iter((0..nodes).map(|node| SimClient::of_node(node, prng)));
        if options.watchers.is_some() {
            clients.extend(crate::clients::watchers::clients(&options, prng));
        }
        let watchers = nodes..clients.len();

        let mut scenario = Scenario { world: World::with_clients(&options, Transcript::default(), clients) };
        scenario.stop_clients();
        scenario.world.clients.watchers.begin(&mut scenario.world.cluster, watchers);
        scenario
    }

    /// A cluster with the default limits whose nodes are down, so that a test can give them any directories. The checker
    /// is off, because it knows only one store, and only from its beginning.
    pub fn unchecked(nodes: usize, seed: u64) -> Scenario {
        let mut scenario = Scenario::new(nodes, seed);
        let cluster = &mut scenario.world.cluster;
        cluster.queue = Queue::default();
        cluster.shared.checks.borrow_mut().is_off = true;
        cluster.shared.transcript = Transcript::whole();

        for node in &mut cluster.nodes {
            let id = node.id;
            let ids = node.settings.nodes.clone();
            node.settings = Settings { advertise: id.to_string(), disk_reserve: 1 << 10, ..Settings::new(id, ids) };
            node.segment_bytes = 1 << 16;
            node.snapshot_bytes = 1 << 18;
            node.set_list(nodes);
        }
        scenario
    }

    /// A copy of a node's directory, as a power failure would leave it.
    pub fn directory(&self, node: NodeId) -> SimDisk {
        let copy = self.cached_directory(node);
        copy.crash();
        copy
    }

    /// A copy of a node's directory, as the end of its process would leave it.
    pub fn cached_directory(&self, node: NodeId) -> SimDisk {
        self.world.cluster.nodes[place(node)].disk.fork()
    }

    /// Kills a node, and replaces its directory.
    pub fn set_directory(&mut self, node: NodeId, disk: SimDisk) {
        self.kill(node);
        self.world.cluster.nodes[place(node)].disk = disk;
        self.world.cluster.shared.checks.borrow_mut().on_disk_loss(node);
    }

    /// The refusals of connections by or of a node, in an [unchecked](Scenario::unchecked) cluster.
    pub fn refusals(&self, node: NodeId) -> BTreeSet<String> {
        let refusal = |line: Line| match line.scene {
            LineKind::Message { from, to, text, .. } if [from, to].contains(&Host::of(node)) => {
                text.strip_prefix("refuses: ").map(String::from)
            }
            _ => None,
        };
        self.world.cluster.shared.transcript.lines().into_iter().filter_map(refusal).collect()
    }

    /// Lets time pass.
    pub fn run_for(&mut self, span: Duration) {
        let ran = self.world.run_for(span);
        self.check(ran);
    }

    /// Lets time pass until `is_done`, at most `limit`. Returns how long it took; `None`: longer.
    pub fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Scenario) -> bool) -> Option<Duration> {
        let begun = self.world.cluster.now;
        while !is_done(self) {
            if self.world.cluster.now.since(begun) >= limit {
                return None;
            }
            self.run_for(LOOK_EVERY);
        }
        Some(self.world.cluster.now.since(begun))
    }

    /// New clients write at all nodes that run, until they are served. Returns how long it took; `None`: longer than
    /// `limit`.
    pub fn served(&mut self, by: Served, limit: Duration) -> Option<Duration> {
        let begun = self.world.cluster.now;
        // The nodes of a new cluster are about to start. Without them, no client would be asked.
        if !self.world.cluster.nodes.iter().any(|node| node.is_up()) {
            self.run_until(limit, |scenario| scenario.world.cluster.nodes.iter().all(|node| node.is_up()))?;
        }

        let asked: Vec<usize> =
            (0..self.world.cluster.nodes.len()).filter(|node| self.world.cluster.nodes[*node].is_up()).collect();
        for client in &asked {
            start_lanes(&mut self.world.cluster, *client);
        }

        let usual_pause_us = self.world.cluster.clients[0].mix.pause_us;
        let took = loop {
            let clients = &mut self.world.cluster.clients;
            let is_served = |client: &usize| clients[*client].served >= Some(begun);
            let is_done = match by {
                Served::ByAny => asked.iter().any(is_served),
                Served::ByAll => asked.iter().all(is_served),
            };
            let waited = self.world.cluster.now.since(begun);
            if is_done || waited >= limit {
                break is_done.then_some(waited);
            }

            for client in clients.iter_mut().filter(|client| client.served >= Some(begun)) {
                client.mix.pause_us = SERVED_PAUSE_US;
            }
            self.run_for(LOOK_EVERY);
        };

        for client in &mut self.world.cluster.clients {
            client.mix.pause_us = usual_pause_us;
        }
        self.stop_clients();
        took
    }

    fn stop_clients(&mut self) {
        let stopped = self.world.clients.stop(&mut self.world.cluster);
        self.check(stopped);
    }

    fn check(&self, ran: Result<(), Violation>) {
        if let Err(violation) = ran {
            panic!("seed {}: {violation}", self.world.cluster.options.seed);
        }
    }

    /// Nothing that `from` sends arrives at `to` any more.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.world.cluster.network.cut_link(place(from), place(to), self.world.cluster.now);
    }

    /// Cuts a node off from all others, in both directions.
    pub fn isolate(&mut self, node: NodeId) {
        for other in self.ids().into_iter().filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Every heartbeat is lost, and no other frame, until [`Scenario::heal`].
    pub fn lose_heartbeats(&mut self) {
        self.world.cluster.network.loses_heartbeats = true;
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.world.cluster.network.heal();
    }

    /// Every frame takes between `least` and `most`.
    pub fn set_latency(&mut self, least: Duration, most: Duration) {
        self.world.cluster.network.conditions = Conditions {
            least_us: least.as_micros() as u64,
            most_us: most.as_micros() as u64,
            ..Conditions::default()
        };
    }

    /// Changes the link between a node and its peers for good.
    fn set_link(&mut self, node: NodeId, illness: LinkIllness) {
        let cluster = &mut self.world.cluster;
        let rng = cluster.prng.stream(Stream::Sickness, node.0.into(), 0);
        cluster.network.sick_links.insert(Host::of(node), SickLink::new(illness, cluster.now + NO_END, rng));
    }

    /// Puts a node at a site. An illness of its link comes on top of that.
    fn set_site(&mut self, node: NodeId, site: Site) {
        let cluster = &mut self.world.cluster;
        let rng = cluster.prng.stream(Stream::Sickness, node.0.into(), 1);
        let link = SickLink::new(LinkIllness::Ordinary(site), cluster.now + NO_END, rng);
        cluster.network.sites.insert(Host::of(node), link);
    }

    /// Whether a node has recently handed over because of complaints.
    fn has_stepped_aside(&self, node: NodeId) -> bool {
        let node = &self.world.cluster.nodes[place(node)];
        node.machine().is_some_and(|machine| machine.has_stepped_aside(node.clock.at(self.world.cluster.now)))
    }

    /// Kills the process of a node for good.
    pub fn kill(&mut self, node: NodeId) {
        self.world.cluster.end_process(place(node), StopCause::Killed);
    }

    /// The power of a node fails, and the node starts again at once.
    pub fn cut_power(&mut self, node: NodeId) {
        self.world.cluster.end_process(place(node), StopCause::PowerLost);
        self.start(node);
    }

    /// Begins the clean shutdown of a node's machine, as SIGTERM does.
    pub fn stop(&mut self, node: NodeId) {
        self.deliver(node, Arrival::Input(Box::new(Input::Shutdown)));
    }

    /// Pauses the process of a node: it does not notice that time passes.
    pub fn pause(&mut self, node: NodeId, span: Duration) {
        self.world.cluster.nodes[place(node)].paused_until = self.world.cluster.now + span;
    }

    /// Every sync of this node takes `time`.
    pub fn set_sync_time(&mut self, node: NodeId, time: Duration) {
        let micros = time.as_micros() as u64;
        self.world.cluster.nodes[place(node)].speed = DiskSpeed::between(micros, micros);
    }

    /// No sync of this node ends within `span`. Its event loop goes on.
    pub fn hang_disk(&mut self, node: NodeId, span: Duration) {
        let node = &mut self.world.cluster.nodes[place(node)];
        node.speed.hangs_until = self.world.cluster.now + span;
        if let Some(process) = &mut node.process {
            process.turn.never_block();
        }
    }

    /// Leaves this much space on the disk of a node.
    pub fn set_free_bytes(&mut self, node: NodeId, bytes: u64) {
        let node = &mut self.world.cluster.nodes[place(node)];
        node.is_full = true;
        node.disk.set_capacity(node.disk.used_bytes() + bytes);
    }

    /// Makes the removals on all disks durable, which returns their space. A real file system does so every few seconds.
    pub fn sync_directories(&mut self) {
        for node in &self.world.cluster.nodes {
            node.disk.sync_directory().expect("the disk works");
        }
    }

    /// Sets `--segment-bytes` for the nodes that start from now on. The reserve and `--snapshot-bytes` follow it as by default.
    pub fn set_segment_bytes(&mut self, bytes: u32) {
        for node in &mut self.world.cluster.nodes {
            node.segment_bytes = bytes;
            node.snapshot_bytes = 4 * u64::from(bytes);
            node.settings.disk_reserve = bytes.into();
        }
    }

    /// Sets the size of a node's new log segments, and the growth of its log between two snapshots, from its next start on.
    pub fn set_log_sizes(&mut self, node: NodeId, segment_bytes: u32, snapshot_bytes: u64) {
        let node = &mut self.world.cluster.nodes[place(node)];
        node.segment_bytes = segment_bytes;
        node.snapshot_bytes = snapshot_bytes;
    }

    /// Changes the settings of the nodes that start from now on. Otherwise the seed draws their sizes.
    pub fn change_settings(&mut self, change: impl Fn(&mut Settings)) {
        for node in &mut self.world.cluster.nodes {
            change(&mut node.settings);
        }
    }

    /// Sets the thresholds of the nodes that start from now on.
    pub fn set_thresholds(&mut self, thresholds: Thresholds) {
        for node in &mut self.world.cluster.nodes {
            node.thresholds = thresholds;
        }
    }

    /// The nodes that start from now on have lowered thresholds, as half of the runs with random faults do.
    pub fn lower_thresholds(&mut self) {
        let cluster = &self.world.cluster;
        let mut rng = cluster.prng.stream(Stream::Settings, 40, 0);
        self.set_thresholds(thresholds::draw(&cluster.nodes[0].settings, &mut rng));
    }

    /// The nodes that start from now on scrub their files at this pace. Otherwise they never do.
    pub fn set_scrub(&mut self, pace: Pace) {
        for node in &mut self.world.cluster.nodes {
            node.pace = pace;
        }
    }

    /// Flips a bit in the first unit of a node's oldest segment.
    ///
    /// # Panics
    /// If the node has no log.
    pub fn damage_log(&mut self, node: NodeId) {
        let node = &mut self.world.cluster.nodes[place(node)];
        let mut names = node.disk.list().unwrap_or_default().into_iter();
        let name = names.find(|name| name.ends_with(".log")).expect("the node has a log");
        node.disk.flip_bit(&name, UNITS_BEGIN as u64, 0);
        let byte = node.disk.byte(&name, UNITS_BEGIN as u64);
        node.flipped_bit = Some(FlippedBit { name, offset: UNITS_BEGIN, byte, passes: node.scrub_passes() });
    }

    /// Sets `--redis-timeout` for the nodes that start from now on.
    pub fn set_redis_timeout(&mut self, timeout: Duration) {
        for node in &mut self.world.cluster.nodes {
            node.redis_timeout = timeout;
        }
    }

    /// Sets two limits for the nodes that start from now on: the number of waiting requests, and the bytes of records
    /// that wait for a sync. Otherwise the seed draws them.
    pub fn set_queues(&mut self, requests: usize, backlog_bytes: usize) {
        for node in &mut self.world.cluster.nodes {
            node.settings.queue_requests = requests;
            node.settings.backlog_bytes = backlog_bytes;
        }
    }

    /// The nodes that start from now on have the real limits of queues, batches, open slots and pages.
    pub fn use_real_limits(&mut self) {
        for settings in self.world.cluster.nodes.iter_mut().map(|node| &mut node.settings) {
            let real = Settings::new(NodeId(1), Vec::new());
            settings.queue_requests = real.queue_requests;
            settings.backlog_bytes = real.backlog_bytes;
            settings.window_slots = real.window_slots;
            settings.window_bytes = real.window_bytes;
            settings.batch_bytes = real.batch_bytes;
            settings.overlay_bytes = real.overlay_bytes;
            settings.page_bytes = real.page_bytes;
        }
    }

    /// Removes the small limit on replies that the seed may have drawn for a node, until its next start. With that
    /// limit, the node undoes and repeats even writes with short replies.
    pub fn lift_reply_limit(&mut self, node: NodeId) {
        if let Some(process) = &mut self.world.cluster.nodes[place(node)].process {
            process.env.lift_reply_limit();
        }
    }

    /// The nodes that start from now on tell followers of a chosen entry only with the next proposal or regular heartbeat.
    pub fn omit_early_heartbeats(&mut self) {
        for node in &mut self.world.cluster.nodes {
            node.has_early_heartbeats = false;
        }
    }

    /// From now on, every client reads its watches at once. Otherwise the seed makes some of them slow.
    pub fn end_slow_readers(&mut self) {
        self.world.cluster.shared.transcript.faults_ended();
    }

    /// Asks the leader to turn a voter into a read replica.
    pub fn demote(&mut self, node: NodeId) {
        self.change_members((node, MemberRole::Learner), &[]);
    }

    /// Asks the leader to give one node a role, and to remove others.
    pub fn change_members(&mut self, (node, role): (NodeId, MemberRole), remove: &[NodeId]) {
        let add = vec![NewMember { node, address: format!("{node}:7001"), role }];
        self.request_members(MembersOp::Change { add, remove: remove.to_vec() });
    }

    /// Asks the leader to replace the voters `old` by `new` ones, in one change.
    pub fn replace_voters(&mut self, old: &[NodeId], new: &[NodeId]) {
        let voter = |node: &NodeId| NewMember { node: *node, address: format!("{node}:7001"), role: MemberRole::Voter };
        self.request_members(MembersOp::Change { add: new.iter().map(voter).collect(), remove: old.to_vec() });
    }

    /// Asks the leader to remove members.
    pub fn remove_members(&mut self, nodes: &[NodeId]) {
        self.request_members(MembersOp::Change { add: Vec::new(), remove: nodes.to_vec() });
    }

    fn request_members(&mut self, op: MembersOp) {
        // Spare nodes have no leader, so the leader may lack a majority of all nodes.
        let leader = self.leader().map(place).or(self.world.cluster.leader()).expect("the cluster has a leader");
        let change = MembersRequest { config: self.configuration().number, op };
        let request = Frame::Request(Request::without_session(RequestOp::Members(Box::new(change))));
        let sent = self.world.cluster.send_as_operator(leader, "a change", frame::encode_to_bytes(&request, 1));
        self.check(sent);
    }

    /// Runs the last phase of a run with random faults: a minority that the seed draws dies, and is removed.
    pub fn remove_dead_minority(&mut self) {
        let ran = dead_minority::check(&mut self.world);
        self.check(ran);
    }

    /// Sets the wall clock of a node this far ahead of the true date.
    pub fn set_wall_clock_error(&mut self, node: NodeId, error_ms: i64) {
        self.world.cluster.nodes[place(node)].wall_clock_error_ms = error_ms;
    }

    /// The newest configuration that is chosen.
    pub fn configuration(&self) -> Arc<Configuration> {
        self.world.cluster.shared.checks.borrow().newest_configuration()
    }

    /// The true Unix time in milliseconds.
    pub fn unix_ms(&self) -> u64 {
        super::node::clock::true_unix_ms(self.world.cluster.now)
    }

    /// Runs one line at the debug port of a node, such as `lease grant 5s`, and returns the reply. It is empty if the node has
    /// not answered within `limit`.
    pub fn command(&mut self, node: NodeId, line: &str, limit: Duration) -> String {
        let socket = self.connect(node, Port::Debug);
        self.send(socket, format!("{line}\n").as_bytes());
        self.run_until(limit, |scenario| !scenario.world.cluster.taps[&socket.id].is_empty());
        String::from_utf8_lossy(&self.receive(socket)).into_owned()
    }

    /// Connects to a port of a node. If the port is closed, so is the connection.
    pub fn connect(&mut self, node: NodeId, port: Port) -> Socket {
        let id = self.world.cluster.shared.next_connection();
        self.world.cluster.taps.insert(id, Vec::new());
        self.deliver(node, Arrival::Accepted(id, port, shown_by(Host::Client(0))));
        Socket { node, id }
    }

    /// Writes to a connection.
    pub fn send(&mut self, socket: Socket, bytes: &[u8]) {
        if self.is_open(socket) {
            self.deliver(socket.node, Arrival::Frame(socket.id, Bytes::copy_from_slice(bytes)));
        }
    }

    /// Writes to a connection, and closes the client's direction with the same packet, as `nc -N` does.
    pub fn send_and_hang_up(&mut self, socket: Socket, bytes: &[u8]) {
        if let Some(process) = &mut self.world.cluster.nodes[place(socket.node)].process {
            process.env.gateway().on_hang_up(socket.id);
        }
        self.send(socket, bytes);
    }

    /// The client of a connection reads no more, so that further replies stay in the node.
    pub fn stop_reading(&mut self, socket: Socket) {
        self.deliver(socket.node, Arrival::Reads(socket.id, false));
    }

    /// Takes what the node has written to a connection.
    pub fn receive(&mut self, socket: Socket) -> Vec<u8> {
        self.world.cluster.taps.insert(socket.id, Vec::new()).unwrap_or_default()
    }

    /// Whether the node still has a connection.
    pub fn is_open(&self, socket: Socket) -> bool {
        self.world.cluster.is_open_at(socket.id, Host::of(socket.node))
    }

    fn deliver(&mut self, node: NodeId, arrival: Arrival) {
        let arrived = self.world.cluster.arrive(place(node), arrival);
        self.check(arrived);
    }

    /// Starts a node that was killed.
    pub fn start(&mut self, node: NodeId) {
        let started = self.world.cluster.start(place(node));
        self.check(started);
    }

    /// Restarts a node whose `--cluster` lists the first `count` nodes.
    ///
    /// # Errors
    /// The node refuses to start.
    pub fn start_with_list(&mut self, node: NodeId, count: usize) -> Result<(), Violation> {
        self.kill(node);
        self.world.cluster.nodes[place(node)].set_list(count);
        self.world.cluster.start(place(node))
    }

    /// All clients write for this time, without a pause.
    pub fn write_for(&mut self, span: Duration) {
        self.write_until(span, |_| false);
    }

    /// The same until `is_done`. Returns whether that happened within `limit`.
    pub fn write_until(&mut self, limit: Duration, is_done: impl Fn(&Scenario) -> bool) -> bool {
        for client in 0..self.world.cluster.clients.len() {
            start_lanes(&mut self.world.cluster, client);
        }
        let took = self.run_until(limit, is_done);
        self.stop_clients();
        took.is_some()
    }

    /// All nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.world.cluster.nodes.iter().map(|node| node.id).collect()
    }

    /// The machine of a node; `None`: it is down.
    pub fn machine(&self, node: NodeId) -> Option<&Machine> {
        self.world.cluster.nodes[place(node)].machine()
    }

    /// The state of a node.
    ///
    /// # Panics
    /// If it is down.
    pub fn status(&self, node: NodeId) -> Status {
        let node = &self.world.cluster.nodes[place(node)];
        let machine = node.machine().expect("the node runs");
        machine.status(node.clock.at(self.world.cluster.now))
    }

    /// The share of a peer's snapshot that a node has received, in percent; `None`: it fetches none.
    pub fn fetched_percent(&self, node: NodeId) -> Option<u64> {
        let fetch = self.world.cluster.nodes[place(node)].process.as_ref()?.turn.storage_status().fetch?;
        Some(100 * fetch.received / fetch.bytes)
    }

    /// What `/readyz` of a node shows.
    ///
    /// # Panics
    /// If it is down.
    pub fn readiness(&self, id: NodeId) -> Readiness {
        let node = &self.world.cluster.nodes[place(id)];
        let process = node.process.as_ref().expect("the node runs");
        let now = node.clock.at(self.world.cluster.now);
        Readiness::of(process.turn.machine(), &self.status(id), process.env.access(), now)
    }

    /// The leader that a majority follows.
    pub fn leader(&self) -> Option<NodeId> {
        let mut followers = BTreeMap::new();
        for machine in self.world.cluster.nodes.iter().filter_map(|node| node.machine()) {
            if let Some(ballot) = machine.replica().leader() {
                *followers.entry(ballot).or_insert(0) += 1;
            }
        }
        let (ballot, count) = followers.into_iter().max_by_key(|(_, count)| *count)?;
        let leads = |machine: &Machine| machine.replica().role() == Role::Leader(ballot);
        let is_up = self.world.cluster.nodes[place(ballot.node)].machine().is_some_and(leads);
        (is_up && 2 * count > self.world.cluster.nodes.len()).then_some(ballot.node)
    }

    /// Number of entries with writes that were chosen and had no effect, because a newer leader's barrier came first.
    pub fn void_entries(&self) -> u64 {
        let mut counts = Counts::default();
        self.world.cluster.shared.checks.borrow().count(&mut counts);
        counts.marked("void entries")
    }

    /// Whether the checker would excuse the null EXEC of a write whose client has watched an absent key for `span`, since
    /// `revision`.
    pub fn excuses_null_exec(&self, span: Duration, revision: u64) -> bool {
        let cluster = &self.world.cluster;
        cluster.has_forgetful_leader(Time(cluster.now.0.saturating_sub(span.as_nanos() as u64)), revision)
    }

    /// Number of campaigns so far.
    pub fn campaigns(&self) -> u64 {
        self.count("campaigns")
    }

    /// How often the nodes have done this so far. `synod sim --seed N` prints the names of such events.
    pub fn count(&self, event: &str) -> u64 {
        self.world.cluster.shared.counts.borrow().marked(event)
    }
}

fn place(node: NodeId) -> usize {
    usize::from(node.0) - 1
}
