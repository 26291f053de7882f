//! A search for hash fields that break the promises of a TTL, under crashes, partitions, wrong clocks and full quotas.
//!
//! Clients use fields of two shared hashes at any node, and check each reply against a `model`. Now and then, many other
//! fields of those hashes expire together. Then the clients stop, and the cluster must free every field with a TTL and
//! then rest (`due-fields-are-swept`). For that part, some runs restart all nodes with a full quota and no Redis port.

mod model;

use super::{NO_END, Scenario, Socket, place};
use crate::clients::client::SimClient;
use crate::faults::{Fault, FaultSet};
use crate::options::Options;
use crate::prng::Prng;
use crate::report::Violation;
use crate::report::transcript::Transcript;
use crate::world::World;
use fastrand::Rng;
use model::{Command, Field, Moment, Tolerance};
use std::collections::BTreeSet;
use std::time::Duration;
use synod_engine::kv::{Collection, State};
use synod_engine::machine::Quota;
use synod_gateway::Port;
use synod_paxos::time::Time;
use synod_workload::redis::Reply;

const KEYS: [&str; 2] = ["h0", "h1"];
const CLIENTS: usize = 4;
/// How long clients run, and nodes fail.
const STORM: Duration = Duration::from_secs(5);
/// A client gives up after this time. Without faults, none may have to.
const TIMEOUT: Duration = Duration::from_secs(2);
/// By this time after the storm, all TTLs must have ended and the log must rest.
const PATIENCE: Duration = Duration::from_secs(60);
const QUIET: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(2);
/// The fields that expire together: more than one unit of a sweep removes.
const FLOOD_FIELDS: usize = 80;
#[rustfmt::skip]
const FAULTS: &[Fault] = &[
    Fault::Loss, Fault::Duplicate, Fault::Reorder, Fault::LongDelay, Fault::CutOneWay, Fault::CutBothWays, Fault::Partition,
    Fault::Stall, Fault::Reset, Fault::Kill, Fault::PowerCut, Fault::PowerCutInOperation, Fault::PowerCutOfAll,
    Fault::Shutdown, Fault::Pause, Fault::ClockRate, Fault::ClockJump, Fault::WallClockJump, Fault::SlowDisk,
    Fault::SyncFailure, Fault::DiskFull, Fault::OtherBuild, Fault::Duel, Fault::SmallQuota, Fault::MemoryShortage,
];

/// What a run has reached.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Reached {
    /// The replies that the model has checked.
    pub replies: usize,
    /// Those that showed the end of a TTL.
    pub expiries: usize,
    /// Whether nodes with a full quota and no Redis port had fields to free.
    pub has_swept_unattended: bool,
}

struct Client {
    field: Field,
    open: Option<Request>,
    rests_until: Time,
}

struct Request {
    command: Command,
    socket: Socket,
    sent: Moment,
    received: String,
}

struct Run {
    scenario: Scenario,
    rng: Rng,
    has_faults: bool,
    reached: Reached,
}

/// Runs one seed.
///
/// # Errors
/// A field has ended early, was seen late, has returned or was never freed.
///
/// # Panics
/// If any other invariant is violated.
pub fn run(seed: u64) -> Result<Reached, Violation> {
    let mut run = Run::new(seed);
    let mut clients =
        Vec::from_iter((0..CLIENTS).map(|_| Client { field: run.new_field(), open: None, rests_until: Time::ZERO }));

    while run.is_stormy() || clients.iter().any(|client| client.open.is_some()) {
        for client in &mut clients {
            run.advance(client)?;
        }
        if run.rng.u16(..1_000) == 0 {
            run.flood();
        }
        if run.rng.u8(..32) == 0 {
            run.states().flat_map(hashes).try_for_each(check_layout)?;
        }
        run.scenario.run_for(STEP);
    }

    run.repair();
    run.await_rest()?;
    for state in run.states() {
        hashes(state).try_for_each(check_layout)?;
        clients.iter().try_for_each(|client| check_stored(state, &client.field))?;
    }
    Ok(run.reached)
}

impl Run {
    fn new(seed: u64) -> Run {
        let has_faults = !seed.is_multiple_of(8);
        let faults = if has_faults { FAULTS } else { &[] };
        let options = Options {
            nodes: Some([3, 3, 3, 1, 5][seed as usize % 5]),
            faults: faults.iter().copied().fold(FaultSet::NONE, FaultSet::with),
            // The end of the faults may itself cut off a minority.
            fault_duration: if has_faults { STORM } else { NO_END },
            members: Some(false),
            join: Some(false),
            ..Options::new(seed)
        };

        let hosts = vec![SimClient::of_node(0, Prng::new(seed))];
        let mut scenario = Scenario { world: World::with_clients(&options, Transcript::default(), hosts) };
        scenario.stop_clients();
        scenario.world.cluster.down_us = scenario.world.cluster.down_us.min(300_000);
        scenario.run_until(STORM, |scenario| scenario.leader().is_some());
        Run { scenario, rng: Rng::with_seed(seed), has_faults, reached: Reached::default() }
    }

    fn moment(&self) -> Moment {
        let cluster = &self.scenario.world.cluster;
        Moment { at: cluster.now, ballot: cluster.shared.checks.borrow().applied_ballot() }
    }

    fn is_stormy(&self) -> bool {
        self.moment().at <= Time::ZERO + STORM
    }

    fn states(&self) -> impl Iterator<Item = &State> {
        self.scenario.world.cluster.nodes.iter().filter_map(|node| Some(node.machine()?.state()))
    }

    fn new_field(&mut self) -> Field {
        Field::absent(KEYS[self.rng.usize(..KEYS.len())], format!("{:x}", self.rng.u64(..)))
    }

    fn send(&mut self, line: &str) -> Socket {
        let node = self.rng.choice(self.scenario.ids()).expect("a cluster has a node");
        let socket = self.scenario.connect(node, Port::Redis);
        self.scenario.send(socket, format!("{line}\n").as_bytes());
        socket
    }

    fn flood(&mut self) {
        let pairs = String::from_iter((0..FLOOD_FIELDS).map(|field| format!(" {field} v")));
        let line =
            format!("HSETEX {} PX {} FIELDS {FLOOD_FIELDS}{pairs}", self.new_field().key, self.rng.u64(1..1_000));
        self.send(&line);
    }

    /// Sends the client's next command if it is due, or checks the reply to its open one.
    fn advance(&mut self, client: &mut Client) -> Result<(), Violation> {
        let now = self.moment();
        let Some(request) = &mut client.open else {
            if client.rests_until <= now.at && self.is_stormy() {
                let command = client.field.draw_command(&mut self.rng);
                let socket = self.send(&client.field.line(command));
                client.open = Some(Request { command, socket, sent: now, received: String::new() });
            }
            return Ok(());
        };

        request.received += &String::from_utf8_lossy(&self.scenario.receive(request.socket));
        match Reply::parse(&request.received).map(|(reply, _)| reply) {
            Err(_) if self.scenario.is_open(request.socket) && now.at.since(request.sent.at) < TIMEOUT => return Ok(()),
            Ok(reply) if reply.is_not_done() => {}
            Err(_) | Ok(Reply::Error(_)) if !self.has_faults => {
                let text =
                    format!("without faults, `{}` gets {:?}", client.field.line(request.command), request.received);
                return Err(Violation { rule: "due-fields-are-swept", text });
            }
            // A write may still run, so the field is of no further use.
            Err(_) | Ok(Reply::Error(_)) if request.command.is_write() => client.field = self.new_field(),
            Err(_) | Ok(Reply::Error(_)) => {}
            Ok(reply) => {
                let errors = self.scenario.world.cluster.shared.checks.borrow().clock_errors();
                let keeps_only_locks = errors.has_jumps && self.scenario.ids().len() == 1;
                let tolerance = Tolerance { rate_ppm: errors.rate_ppm, keeps_only_locks };
                let has_expired = client.field.on_reply(request.command, &reply, [request.sent, now], tolerance)?;
                self.reached.replies += 1;
                self.reached.expiries += usize::from(has_expired);
            }
        }

        self.scenario.close(request.socket);
        client.open = None;
        client.rests_until = now.at + Duration::from_millis(self.rng.u64(..120));
        Ok(())
    }

    /// Ends the faults, and upgrades all nodes.
    fn repair(&mut self) {
        // In half of the runs, expired fields must be freed without any help: the quota is full, and the Redis port is
        // closed.
        let is_unattended = self.rng.bool();
        self.reached.has_swept_unattended = is_unattended && self.has_ttls();
        self.scenario.heal();
        self.scenario.set_latency(Duration::from_micros(100), STEP);

        for id in self.scenario.ids() {
            let node = &mut self.scenario.world.cluster.nodes[place(id)];
            let build = node.build();
            node.repair();
            node.upgrade();
            node.paused_until = Time::ZERO;
            if is_unattended {
                node.set_quota(Quota { bytes: 1, is_explicit: true });
            }

            if is_unattended || node.build() != build {
                self.scenario.kill(id);
            }
            self.scenario.start(id);
            if is_unattended && let Some(process) = &mut self.scenario.world.cluster.nodes[place(id)].process {
                process.env.gateway().configure(|config| config.redis_listen = None);
            }
        }
    }

    fn has_ttls(&self) -> bool {
        self.states().flat_map(hashes).any(|hash| hash.kind() != 1)
    }

    /// Waits until no node stores a TTL, and no entry has been chosen for a while.
    fn await_rest(&mut self) -> Result<(), Violation> {
        for _ in 0..PATIENCE.as_secs() / QUIET.as_secs() {
            let chosen = self.scenario.world.cluster.shared.checks.borrow().chosen_upto();
            self.scenario.run_for(QUIET);
            let resting = self.states().filter(|state| state.applied() == chosen).count();
            if resting == self.scenario.ids().len() && !self.has_ttls() {
                return Ok(());
            }
        }

        let what = if self.has_ttls() {
            "fields with a TTL are still stored"
        } else {
            "the log does not rest"
        };
        Err(Violation { rule: "due-fields-are-swept", text: format!("{what} after {PATIENCE:?}") })
    }
}

fn hashes(state: &State) -> impl Iterator<Item = &Collection> {
    KEYS.iter().filter_map(|key| state.visible(key.as_bytes())?.collection())
}

fn check_stored(state: &State, field: &Field) -> Result<(), Violation> {
    let hash = state.visible(field.key.as_bytes()).and_then(|stored| stored.collection());
    let stored = hash.and_then(|hash| hash.elements().get(field.name.as_bytes())).map(String::from_utf8_lossy);
    if stored == field.lasting_value().map(|value| value.to_string().into()) {
        return Ok(());
    }
    Err(Violation { rule: "due-fields-are-swept", text: format!("{stored:?} is stored in the end, after {field:?}") })
}

/// Both indexes list the same stored fields, and the kind says whether they list any.
fn check_layout(hash: &Collection) -> Result<(), Violation> {
    let elements = hash.elements();
    let index = |letter: u8| {
        let head = [&[0xff; 16][..], &[letter]].concat();
        elements.iter().filter_map(move |(subkey, value)| Some((subkey.strip_prefix(&head[..])?, value)))
    };
    let by_field = BTreeSet::from_iter(index(b'd').map(|(field, deadline)| (deadline, field)));
    let by_time = BTreeSet::from_iter(index(b't').map(|(subkey, _)| subkey.split_at(8)));

    let are_stored = by_field.iter().all(|(_, field)| elements.contains(field));
    if by_field == by_time && are_stored && by_field.is_empty() == (hash.kind() == 1) && !elements.is_empty() {
        return Ok(());
    }
    Err(Violation { rule: "totals-match-contents", text: format!("the indexes of a hash are wrong: {hash:?}") })
}
