//! The service phase: a healthy cluster with scaled-down limits meets refusals and overload, and must go on serving.
//!
//! While faults are injected, any request may be refused, as long as it has not run. This phase follows them, on the cluster
//! that they have left behind, and checks the other half:
//! * `ordinary-requests-succeed`: In a healthy cluster, an ordinary request succeeds, whatever happened earlier on its
//!   connection, and whatever other clients do short of real overload.
//!
//! | module | contents |
//! |---|---|
//! | `phase`, `connections` | the state and the helpers that all steps share |
//! | `limits` | the limits of the nodes |
//! | `refusals`, `resident` | kinds of refusals; a long-lived connection that meets them, and the check of its replies |
//! | `neighbour` | a client that misbehaves meanwhile |
//! | `calls` | locks and ranges over HTTP |
//! | `repeats` | HTTP writes that are repeated after an outage, and at a full quota |
//! | `kept_replies`, `workers` | clients that fill the reply cache, and slow readers that fill the buffers |
//! | `subscribers` | their counts and messages |
//! | `load` | large writes on slow links |
//! | `drain`, `export` | taking the data out |
//! | `dialect`, `commands` | the bytes of each port, and single Redis commands |
//!
//! Every run with all kinds of faults has this phase. The nodes restart with different amounts of memory, and with the
//! real size limits divided by 256, 512 or 1,024, so that a value of 16 to 64 KB stands for one of 16 MB. `make test`
//! and `make soak` fail if such a run does not reach the limits. The soak must also meet every pair of port and
//! refusal.
//!
//! A node's clock advances by the steps of its programs and entries, and in this phase copying costs as much as it
//! would at the real size. In all phases, no turn may take more than 250 ms without an announced pause, and no entry
//! may take more than its leader has admitted.

mod calls;
mod commands;
mod connections;
mod dialect;
mod drain;
mod export;
mod kept_replies;
pub(crate) mod limits;
mod load;
mod neighbour;
mod phase;
mod refusals;
mod repeats;
mod resident;
mod subscribers;
mod workers;

use super::administrator;
use super::clients::client::{Mix, SimClient};
use super::clients::large_strings;
use super::clients::users::{Permission, Permissions};
use super::network::Host;
use super::node::StopCause;
use super::node::env::Arrival;
use super::prng::Stream;
use super::report::Violation;
use super::world::World;
use connections::{MOMENT, REPLY_TIMEOUT};
use dialect::{Dialect, Request};
use fastrand::Rng;
use limits::{FREE_BYTES, Scale};
use phase::{PATIENCE, STEADY, Service, await_health, require};
use refusals::{Cause, REFUSALS, Refusal};
use resident::Resident;
use std::time::Duration;
use synod_engine::kv::Overheads;
use synod_engine::machine::{Machine, Quota};
use synod_paxos::time::Time;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// The number of the first host of this phase, which selects its random streams.
const FIRST_NAME: usize = 300;
/// The least memory of a node, bytes. It does not lower the quota of this phase.
const MEMORY_BYTES_MIN: u64 = 32 << 20;
/// It outlasts the phase. A planned handover to a preferred voter would look like a leadership lost to overload.
const PREFER_AFTER: Duration = Duration::from_secs(3_600);

/// The events that runs with this phase count: one for each pair of port and refusal, when a connection has met it and then
/// written, one for each kind of misbehaviour, and those of the later steps.
pub fn service_events() -> impl Iterator<Item = &'static str> {
    REFUSALS
        .iter()
        .flat_map(|refusal| refusal.events)
        .chain(neighbour::EVENTS)
        .chain([calls::EVENT, kept_replies::EVENT, subscribers::EVENT])
        .chain(workers::EVENTS)
        .chain(repeats::EVENTS)
        .chain(load::EVENTS)
        .chain(drain::EVENTS)
}

/// Runs the phase. All other clients have been served, and stay silent.
pub(super) fn check(world: &mut World) -> Result<(), Violation> {
    world.cluster.log(|| "the service phase begins".into());
    let checked = Service::begin(world)?.run();
    world.cluster.shared.checks.borrow().unless_ignored(checked)
}

/// Silences all clients, ends all cuts, and adds three hosts. Returns the first of them.
fn replace_clients(world: &mut World, rng: &mut Rng) -> Result<usize, Violation> {
    let host = world.cluster.clients.len();
    world.clients.stop(&mut world.cluster)?;
    for name in FIRST_NAME..FIRST_NAME + 3 {
        let mix = Mix::draw(1, rng); // it is never used
        let client = SimClient::new(name, 0, world.cluster.nodes.len(), mix, world.cluster.prng);
        world.cluster.clients.push(client);
    }
    world.cluster.network.renew(world.cluster.clients.len(), world.cluster.prng);
    Ok(host)
}

impl Service<'_> {
    /// Ends the remaining faults, and restarts every node with the newest build, the scaled limits, a quota, and its own amount of
    /// memory.
    fn begin(world: &mut World) -> Result<Service<'_>, Violation> {
        let mut rng = world.cluster.prng.stream(Stream::LivenessPhase, 0, 2);
        let host = replace_clients(world, &mut rng)?;
        // If the founding outlasted the faults, the lists are still too short for a later change of members.
        world.cluster.extend_lists();

        let machines = world.cluster.nodes.iter().filter_map(|node| node.machine());
        let data = machines.map(|machine: &Machine| machine.state().data_usage_with(Overheads::NEWEST)).max();
        let scale = Scale::of(&world.cluster.nodes[0]);
        let bytes = data.unwrap_or(0) + FREE_BYTES;
        let is_explicit = true;
        for node in 0..world.cluster.nodes.len() {
            world.cluster.nodes[node].repair();
            world.cluster.nodes[node].upgrade();
            world.cluster.nodes[node].set_quota(Quota { bytes, is_explicit });
            world.cluster.nodes[node].memory_bytes = Some(MEMORY_BYTES_MIN << rng.u32(..6));
            world.cluster.nodes[node].settings.prefer_after = PREFER_AFTER;
            scale.apply(&mut world.cluster.nodes[node]);
            world.cluster.stop_process(node, StopCause::Killed);
        }

        world.cluster.shared.checks.borrow_mut().set_alpha(world.cluster.nodes[0].settings.alpha);
        await_health(world, 1)?;

        let members = world.cluster.majority();
        world.cluster.shared.counts.borrow_mut().marks("serves with one member", u64::from(members.len() == 1));
        let ports = Dialect::ALL.into_iter().cycle().take(2 * Dialect::ALL.len());
        let resident = |(name, dialect)| Resident::new(name, dialect, members[rng.usize(..members.len())]);
        Ok(Service { residents: ports.enumerate().map(resident).collect(), world, host, scale, rng })
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.meet_refusals()?;
        self.permit_all_but(None)?;
        let member = self.world.cluster.majority()[0];
        large_strings::edit_in_place(&mut self.world.cluster, member)?;
        self.check_calls()?;
        self.step("a repeat after an outage", Self::repeat_after_outage)?;
        self.step("kept replies", Self::fill_reply_room)?;
        self.step("slow workers", Self::check_slow_workers)?;
        self.step("waiting workers", Self::check_turns)?;
        self.step("subscribers", Self::check_subscribers)?;
        let imported = self.step("export and import", Self::replace_by_import)?;
        self.step("large writes", Self::check_load)?;
        let answered = self.step("a write with a ticket", Self::write_with_ticket)?;

        // One restart serves the remaining checks.
        self.step("a restart at a full quota", |service| service.restart_at_full_quota(&imported))?;
        self.permit_all_but(Some(self.host + 1))?;
        self.permit_all_but(None)?;
        self.check_replays()?;
        self.repeat_at_full_quota(&answered)?;
        self.step("the drain", |service| service.drain(&imported))
    }

    /// Takes a step without the connections of earlier ones, whose commands would take the memory.
    fn step<T>(&mut self, name: &str, step: impl FnOnce(&mut Self) -> Result<T, Violation>) -> Result<T, Violation> {
        self.world.cluster.log(|| format!("the service phase goes on with {name}"));
        for host in [self.host, self.host + 1] {
            self.world.cluster.disconnect_all(host);
        }
        self.world.cluster.sockets.clear();
        step(self)
    }

    /// Meets the refusals of this run, and leaves the cluster with the newest version.
    fn meet_refusals(&mut self) -> Result<(), Violation> {
        let mut refusals = Vec::from_iter(REFUSALS.iter().filter(|_| self.is_rare(1)));
        self.rng.shuffle(&mut refusals);
        refusals.into_iter().try_for_each(|refusal| self.meet(refusal))?;
        let is_upgraded = self.world.cluster.shared.checks.borrow().version() == PROTOCOL_VERSION_MAX;
        if is_upgraded {
            Ok(())
        } else {
            await_health(self.world, PROTOCOL_VERSION_MAX)
        }
    }

    /// Makes every resident run into this refusal, and checks that its ordinary requests succeed afterwards.
    fn meet(&mut self, refusal: &'static Refusal) -> Result<(), Violation> {
        self.world.cluster.log(|| format!("the residents meet: {}", refusal.events[0]));
        self.reconnect_some()?;
        if refusal.cause == Cause::Request {
            if refusal.request(Dialect::Redis).contains("LIST") {
                self.send_each(true, &[Dialect::Redis], Request::Push)?;
            }
            self.talk(true, |resident, rng| resident.around(refusal, rng))?;
        } else {
            // A node without a leader closes its Redis port before a request on another port has timed out.
            let groups: &[&[Dialect]] = match refusal.cause {
                Cause::Cut { .. } => &[&[Dialect::Http, Dialect::Debug], &[Dialect::Redis]],
                _ => &[&Dialect::ALL],
            };
            for dialects in groups {
                self.set_cause(refusal.cause, true)?;
                self.send_each(false, dialects, Request::Refused(refusal))?;
                self.set_cause(refusal.cause, false)?;
                await_health(self.world, PROTOCOL_VERSION_MAX)?;
                self.reconnect_after(refusal.cause)?;
            }
        }

        neighbour::misbehave(self.world, self.host + 1, self.scale, &mut self.rng)?;
        for _ in 0..2 {
            self.talk(true, Resident::ordinary)?;
        }
        Ok(())
    }

    /// Begins or ends the state of the cluster that causes a refusal.
    fn set_cause(&mut self, cause: Cause, is_on: bool) -> Result<(), Violation> {
        let nodes = 0..self.world.cluster.nodes.len();
        let world = &mut *self.world;
        let mut delay = MOMENT;

        match cause {
            Cause::Request => {}
            Cause::NoRight => return self.restrict_residents(is_on),
            Cause::FullDisks if is_on => {
                for node in &mut world.cluster.nodes {
                    node.is_full = true;
                    node.disk.set_capacity(node.disk.used_bytes() + (12 << 10));
                }
                delay = STEADY;
            }
            Cause::FullDisks => {
                for node in nodes {
                    world.cluster.nodes[node].free_disk();
                }
            }
            Cause::FullBuffers => {
                for node in nodes {
                    world.cluster.arrive(node, Arrival::MemoryShortage(if is_on { 3 } else { 0 }, PATIENCE))?;
                }
            }
            Cause::Cut { since } if is_on => {
                for from in nodes.clone() {
                    for to in nodes.clone() {
                        world.cluster.network.cut_link(from, to, world.cluster.now);
                    }
                }
                delay = since;
            }
            Cause::Cut { .. } => world.cluster.network.heal(),
        }

        world.run_for(delay)
    }

    /// Takes the right to write from the residents, which closes their connections, or gives it back.
    fn restrict_residents(&mut self, is_on: bool) -> Result<(), Violation> {
        await_health(self.world, PROTOCOL_VERSION_MAX)?;
        self.permit_all_but(is_on.then_some(self.host))?;
        if is_on {
            for resident in &mut self.residents {
                resident.connect(&mut self.world.cluster, self.host);
            }
        }
        self.world.run_for(MOMENT)
    }

    /// Makes all clients users who may do everything, except one who may only read.
    fn permit_all_but(&mut self, reader: Option<usize>) -> Result<(), Violation> {
        let mut permissions = Permissions::unrestricted(self.world.cluster.clients.len());
        if let Some(reader) = reader {
            permissions.set(reader, Permission::Read);
        }

        let users = permissions.text();
        let deadline = self.world.cluster.now + PATIENCE;
        while !administrator::pursue(&mut self.world.cluster, &users, &mut self.rng)? {
            let text = || format!("a change of the users takes more than {PATIENCE:?}");
            require(self.world.cluster.now < deadline, "liveness", text)?;
            self.world.run_for(STEADY / 10)?;
        }
        Ok(())
    }

    /// Some refusals should meet a connection that has written only once.
    fn reconnect_some(&mut self) -> Result<(), Violation> {
        for resident in &mut self.residents {
            if !resident.has_connected() || self.rng.u8(..4) == 0 {
                resident.connect(&mut self.world.cluster, self.host);
            }
        }
        self.world.run_for(MOMENT)
    }

    /// A full disk may have ended a node. A node that cannot apply entries for long, because of its disk or a cut, sends its
    /// Redis clients away. Nothing else may end a connection.
    fn reconnect_after(&mut self, cause: Cause) -> Result<(), Violation> {
        for resident in &mut self.residents {
            let may_be_sent_away =
                resident.dialect == Dialect::Redis && matches!(cause, Cause::Cut { .. } | Cause::FullDisks);
            if resident.has_lost_its_node(&self.world.cluster)
                || may_be_sent_away && !resident.is_connected(&self.world.cluster, self.host)
            {
                resident.connect(&mut self.world.cluster, self.host);
            }
        }
        self.world.run_for(MOMENT)
    }

    /// The residents on some ports send one request.
    fn send_each(&mut self, is_healthy: bool, dialects: &[Dialect], request: Request) -> Result<(), Violation> {
        self.talk(is_healthy, |resident, _| Vec::from_iter(dialects.contains(&resident.dialect).then_some(request)))
    }

    /// Each resident sends some requests at once, and checks their replies.
    fn talk(
        &mut self,
        is_healthy: bool,
        requests: impl Fn(&mut Resident, &mut Rng) -> Vec<Request>,
    ) -> Result<(), Violation> {
        let mut deadline = Time::ZERO;
        for resident in &mut self.residents {
            let requests = requests(resident, &mut self.rng);
            deadline = deadline.max(self.world.cluster.now + REPLY_TIMEOUT * requests.len() as u32);
            if let Some((connection, bytes)) = resident.send(requests) {
                self.world.cluster.send(connection, Host::Client(self.host), bytes, self.world.cluster.now);
            }
        }

        while self.residents.iter().any(Resident::is_waiting) {
            self.world.step()?;
            for resident in self.residents.iter_mut().filter(|resident| resident.is_waiting()) {
                let checked = resident.receive(&mut self.world.cluster, self.host, is_healthy, deadline);
                self.world.cluster.shared.checks.borrow().unless_ignored(checked)?;
            }
        }
        Ok(())
    }
}
