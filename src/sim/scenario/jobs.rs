//! Runs in which a producer and workers use a job queue, and the check of what becomes of each job.
//!
//! `unconfirmed-job-returns`: every job that was pushed must run in the end. A job may run again only under faults, and only if
//! it was among the last of a connection that has ended.
//!
//! The plan of faults rarely hits the millisecond in which a job is fetched, so some pushes and fetches bring a kill or a stop.

use super::{NO_END, Scenario, Socket};
use crate::clients::client::SimClient;
use crate::faults::{Fault, FaultSet};
use crate::node::env::Arrival;
use crate::node::{SimNode, StopCause};
use crate::options::Options;
use crate::prng::Prng;
use crate::report::Violation;
use crate::report::transcript::Transcript;
use crate::world::World;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_gateway::Port;
use synod_gateway::config::QueuePrefix;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_redis::receipts;
use synod_redis_front::RedisFront;

/// How long jobs are pushed, and nodes fail.
const STORM: Duration = Duration::from_secs(5);
/// By this time after that, no job and no receipt may be left.
const PATIENCE: Duration = Duration::from_secs(60);
/// A run ends when nothing has been left to do for this time.
const QUIET: Duration = Duration::from_secs(2);
/// The time between two steps of the clients.
const STEP: Duration = Duration::from_millis(4);
/// One push or fetch in this number brings a kill.
const KILLS: u8 = 12;
/// A connection that ends may repeat this many jobs: its last, and the one whose confirmation was on its way.
const REPEATS_MAX: usize = 2;
/// The faults under which jobs keep their promise. It does not hold at a full quota or disk, or if a clock jumps.
#[rustfmt::skip]
const FAULTS: [Fault; 17] = [
    Fault::Duplicate, Fault::Reorder, Fault::CutOneWay, Fault::CutBothWays, Fault::Partition, Fault::Stall, Fault::Reset,
    Fault::Kill, Fault::PowerCut, Fault::PowerCutInOperation, Fault::PowerCutOfAll, Fault::Shutdown, Fault::Pause,
    Fault::SlowDisk, Fault::SyncFailure, Fault::Duel, Fault::MemoryShortage,
];

/// What happens to the nodes of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// Nothing.
    None,
    /// They are stopped cleanly, one at a time.
    Stops,
    /// The faults that the seed draws.
    Faults,
    /// The same, and they restart as builds of different releases.
    MixedBuilds,
}

/// What became of the jobs of a run.
#[derive(Clone, Copy, Debug)]
pub struct JobCounts {
    /// The jobs whose push was acknowledged.
    pub pushed: usize,
    /// The runs of a job after its first.
    pub repeated: usize,
}

/// How a client behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Producer,
    /// It pops, and runs the job, as Sidekiq does.
    Popping,
    /// The same with a connection for each job, as a shell loop does.
    Shell,
    /// It records each job over a second connection, and drops the job if that node dies, as Celery does.
    Recording,
    /// It moves each job to another list, runs it, and acknowledges it with LREM, as in Redis' reliable queue.
    Moving,
}

#[derive(Clone, Copy, Debug)]
enum State {
    RestsUntil(Time),
    Pushes(u64),
    Fetches,
    /// It waits for the reply to its second command for this job.
    Records(u64, Socket),
}

struct Client {
    kind: Kind,
    state: State,
    socket: Option<Socket>,
    /// The jobs that it has run since it connected.
    jobs: Vec<u64>,
}

struct Run {
    scenario: Scenario,
    trouble: Trouble,
    rng: Rng,
    next_job: u64,
    pushed: BTreeSet<u64>,
    /// How often each job has run, and how often it may run again.
    runs: BTreeMap<u64, usize>,
    repeats_allowed: BTreeMap<u64, usize>,
    /// The node that drains, and until when.
    draining: Option<(NodeId, Time)>,
    /// The earliest time of the next clean stop.
    next_stop_at: Time,
}

/// Runs jobs on nodes with or without `--redis-redeliver`.
///
/// # Errors
/// A job was lost, ran too often or never ended.
///
/// # Panics
/// If any other invariant is violated.
pub fn run_jobs(seed: u64, trouble: Trouble, has_receipts: bool) -> Result<JobCounts, Violation> {
    let mut run = Run::new(seed, trouble, has_receipts);
    let mut kinds = vec![Kind::Producer, Kind::Popping, Kind::Recording, Kind::Recording, Kind::Moving];
    // After a fault, the jobs of a shell loop return again and again, which would hide other repeats.
    if trouble == Trouble::None || seed.is_multiple_of(4) {
        kinds.push(Kind::Shell);
    }
    let state = State::RestsUntil(Time::ZERO);
    let client = |kind| Client { kind, state, socket: None, jobs: Vec::new() };
    let mut clients = Vec::from_iter(kinds.into_iter().map(client));

    while run.is_stormy() {
        run.disturb();
        run.step(&mut clients);
    }

    run.repair();
    let drained_by = run.now() + PATIENCE;
    // An empty queue shows nothing while a pop is on its way to a worker, or can still be chosen.
    let mut busy_at = run.now();
    while run.now().since(busy_at) < QUIET {
        if !run.is_drained(&clients) {
            busy_at = run.now();
        }
        if run.now() > drained_by {
            return Err(violation(format!("jobs or receipts are still stored after {PATIENCE:?}")));
        }
        run.step(&mut clients);
    }

    run.check()
}

impl Run {
    fn new(seed: u64, trouble: Trouble, has_receipts: bool) -> Run {
        let faults = FAULTS.into_iter().fold(FaultSet::NONE, FaultSet::with);
        let (faults, nodes) = match trouble {
            Trouble::None | Trouble::Stops => (FaultSet::NONE, 3),
            Trouble::Faults => (faults, [3, 3, 3, 1, 5][seed as usize % 5]),
            Trouble::MixedBuilds => (faults.with(Fault::OtherBuild), 3),
        };

        let members = Some(false);
        let join = Some(false);
        // The end of the faults cuts off a minority, which would be a fault of its own for a node that drains.
        let fault_duration = if faults == FaultSet::NONE { NO_END } else { STORM };
        let options = Options { nodes: Some(nodes), faults, fault_duration, members, join, ..Options::new(seed) };
        let hosts = vec![SimClient::of_node(0, Prng::new(seed))];

        let mut scenario = Scenario { world: World::with_clients(&options, Transcript::default(), hosts) };
        scenario.stop_clients();
        scenario.world.cluster.down_us = scenario.world.cluster.down_us.min(300_000);
        if has_receipts {
            scenario.set_redis_redeliver("jobs");
        }

        Run {
            scenario,
            trouble,
            rng: Rng::with_seed(seed),
            next_job: 0,
            pushed: BTreeSet::new(),
            runs: BTreeMap::new(),
            repeats_allowed: BTreeMap::new(),
            draining: None,
            next_stop_at: Time::ZERO,
        }
    }

    fn now(&self) -> Time {
        self.scenario.world.cluster.now
    }

    fn is_stormy(&self) -> bool {
        self.now() <= Time::ZERO + STORM || self.draining.is_some()
    }

    fn has_faults(&self) -> bool {
        matches!(self.trouble, Trouble::Faults | Trouble::MixedBuilds)
    }

    /// Sometimes kills a node within the next milliseconds.
    fn maybe_kill(&mut self, node: NodeId, within_us: u64) {
        if self.has_faults() && self.is_stormy() && self.rng.u8(..KILLS) == 0 {
            self.scenario.run_for(Duration::from_micros(self.rng.u64(..=within_us)));
            if self.scenario.machine(node).is_some() {
                self.scenario.world.cluster.stop_process(super::place(node), StopCause::Killed);
            }
        }
    }

    fn nodes(&mut self) -> &mut [SimNode] {
        &mut self.scenario.world.cluster.nodes
    }

    /// Stops the node whose drain is over.
    fn disturb(&mut self) {
        let now = self.now();
        if let Some((node, _)) = self.draining.take_if(|(_, until)| *until <= now) {
            self.scenario.stop(node);
            self.next_stop_at = now + Duration::from_millis(700);
        }
    }

    /// Ends the faults of all nodes, and upgrades them.
    fn repair(&mut self) {
        self.scenario.heal();
        for id in self.scenario.ids() {
            let node = &mut self.nodes()[super::place(id)];
            node.repair();
            node.paused_until = Time::ZERO;
            if !node.has_newest_build() {
                node.upgrade();
                self.scenario.kill(id);
            }
            self.scenario.start(id);
        }
    }

    fn step(&mut self, clients: &mut [Client]) {
        for client in clients {
            self.advance(client);
        }
        self.scenario.run_for(STEP);
    }

    /// Moves a client on: it sends its next command after a rest, or acts on the reply to its open one.
    fn advance(&mut self, client: &mut Client) {
        let socket = match (client.state, client.socket) {
            (State::RestsUntil(at), _) if at <= self.now() => return self.begin(client),
            (State::RestsUntil(_), _) | (_, None) => return,
            (State::Records(_, socket), _) | (_, Some(socket)) => socket,
        };

        let reply = String::from_utf8_lossy(&self.scenario.receive(socket)).into_owned();
        // The last word of a reply is the job, or a count.
        let number = if reply.starts_with('-') {
            None
        } else {
            reply.split_whitespace().last().and_then(|word| word.trim_start_matches(':').parse().ok())
        };
        let is_waiting = reply.is_empty() && self.scenario.is_open(socket);

        match (client.state, number) {
            // Now and then a worker is restarted while it waits for a job.
            (State::Fetches, _) if is_waiting && self.is_stormy() && self.rng.u8(..) == 0 => self.give_up(client),
            _ if is_waiting => {}
            (State::Pushes(job), Some(_)) => {
                self.pushed.insert(job);
                self.rest(client, 200);
            }
            (State::Fetches, Some(job)) if matches!(client.kind, Kind::Recording | Kind::Moving) => {
                self.record(client, job, socket);
            }
            (State::Fetches, Some(job)) => self.run_job(client, job),
            (State::Records(job, _), _) => {
                if client.kind == Kind::Recording {
                    self.scenario.close(socket);
                }
                // The job runs if its second command has succeeded. Under faults, it also runs if that failed at a node
                // that is still alive: such a failure may go unnoticed, and `unconfirmed-job-returns` does not cover
                // it.
                if number.is_some() || (self.has_faults() && self.scenario.machine(socket.node).is_some()) {
                    self.run_job(client, job);
                } else {
                    if client.kind == Kind::Moving {
                        self.run_job(client, job);
                    }
                    self.give_up(client);
                }
            }
            _ => self.give_up(client),
        }
    }

    /// Sends a client's next command, over a new connection if it has none.
    fn begin(&mut self, client: &mut Client) {
        if client.kind == Kind::Producer && !self.is_stormy() {
            return;
        }

        let nodes = self.nodes().len() as u16;
        let node = NodeId(self.rng.u16(1..=nodes));
        let socket = *client.socket.get_or_insert_with(|| self.scenario.connect(node, Port::Redis));

        self.next_job += 1;
        let (line, state) = match client.kind {
            Kind::Producer => (format!("LPUSH jobs {}\n", self.next_job), State::Pushes(self.next_job)),
            Kind::Moving => ("BLMOVE jobs jobs:taken RIGHT LEFT 0\n".into(), State::Fetches),
            _ => ("BRPOP other jobs 0\n".into(), State::Fetches),
        };
        client.state = state;
        self.scenario.send(socket, line.as_bytes());

        if client.kind == Kind::Producer {
            self.maybe_kill(node, 3_000);
        }
    }

    /// Sends the second command for a job. Under faults, a load balancer may pick any node that is alive for it.
    fn record(&mut self, client: &mut Client, job: u64, own: Socket) {
        let mut socket = own;
        if client.kind == Kind::Recording {
            let mut nodes = vec![own.node];
            if self.trouble != Trouble::Stops && self.scenario.machine(own.node).is_some() {
                nodes.extend(self.scenario.status(own.node).peers_up);
            }
            socket = self.scenario.connect(nodes[self.rng.usize(..nodes.len())], Port::Redis);
        }

        if self.trouble == Trouble::Stops
            && self.is_stormy()
            && self.draining.is_none()
            && self.now() >= self.next_stop_at
        {
            self.draining = Some((own.node, self.scenario.drain(own.node)));
            self.disturb();
        }

        self.maybe_kill(socket.node, 0);
        self.scenario.send(socket, format!("LREM jobs:taken 1 {job}\n").as_bytes());
        client.state = State::Records(job, socket);
    }

    fn run_job(&mut self, client: &mut Client, job: u64) {
        *self.runs.entry(job).or_default() += 1;
        client.jobs.push(job);
        if client.kind == Kind::Shell && self.is_stormy() {
            self.disconnect(client);
        }
        self.rest(client, 400);
    }

    /// The client closes its connection without the reply that it needs.
    fn give_up(&mut self, client: &mut Client) {
        self.disconnect(client);
        self.rest(client, 150);
    }

    fn disconnect(&mut self, client: &mut Client) {
        if let Some(socket) = client.socket.take() {
            self.scenario.close(socket);
        }
        let last = std::mem::take(&mut client.jobs).into_iter().rev().take(REPEATS_MAX);
        if self.has_faults() {
            for job in last {
                *self.repeats_allowed.entry(job).or_default() += 1;
            }
        }
    }

    fn rest(&mut self, client: &mut Client, most_ms: u64) {
        client.state = State::RestsUntil(self.now() + Duration::from_millis(self.rng.u64(..most_ms)));
    }

    /// Whether all workers wait, and all nodes have applied the same log, which leaves no job and no receipt.
    fn is_drained(&self, clients: &[Client]) -> bool {
        let is_idle = |client: &Client| match client.state {
            State::RestsUntil(_) => client.kind == Kind::Producer,
            state => matches!(state, State::Fetches),
        };

        let chosen = self.scenario.world.cluster.shared.checks.borrow().chosen_upto();
        let is_empty = |node: &SimNode| {
            node.machine().map(|machine| machine.state()).is_some_and(|state| {
                state.applied() == chosen
                    && [&receipts::KEY[..], b"jobs"].iter().all(|key| state.visible(key).is_none())
            })
        };
        clients.iter().all(is_idle) && self.scenario.world.cluster.nodes.iter().all(is_empty)
    }

    fn check(&self) -> Result<JobCounts, Violation> {
        let lost = Vec::from_iter(self.pushed.iter().filter(|job| !self.runs.contains_key(job)));
        if !lost.is_empty() {
            return Err(violation(format!("the jobs {lost:?} are lost")));
        }
        for (job, runs) in &self.runs {
            if *runs > 1 + self.repeats_allowed.get(job).unwrap_or(&0) {
                return Err(violation(format!("job {job} has run {runs} times")));
            }
        }
        Ok(JobCounts { pushed: self.pushed.len(), repeated: self.runs.values().map(|runs| runs - 1).sum() })
    }
}

fn violation(text: String) -> Violation {
    Violation { rule: "unconfirmed-job-returns", text }
}

impl Scenario {
    /// Sets `--redis-redeliver` for the nodes that start from now on.
    pub fn set_redis_redeliver(&mut self, prefix: &str) {
        for node in &mut self.world.cluster.nodes {
            node.queues = vec![QueuePrefix::Name(prefix.into())];
        }
    }

    /// Closes the client's end of a connection.
    pub fn close(&mut self, socket: Socket) {
        if self.is_open(socket) {
            self.deliver(socket.node, Arrival::Closed(socket.id));
        }
    }

    /// Has a node resign and hand out no more jobs, as SIGTERM does. Returns when its shutdown may begin.
    fn drain(&mut self, node: NodeId) -> Time {
        self.deliver(node, Arrival::Input(Box::new(synod_engine::machine::Input::Resign)));

        let now = self.world.cluster.now;
        let node = &mut self.world.cluster.nodes[super::place(node)];
        let clock = node.clock;
        let process = node.process.as_mut();
        let until = process.and_then(|process| process.env.gateway().front::<RedisFront>().drain(clock.at(now)));
        until.map_or(now, |until| clock.when(until))
    }
}
