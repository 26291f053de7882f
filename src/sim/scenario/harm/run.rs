//! One run of a [`Shape`], with the safeguards or without them.

use super::Experience;
use super::clients::{Client, LockHolder};
use super::shape::{Incident, IncidentKind, SPAN, Shape};
use crate::network::Host;
use crate::network::sick_links::{LinkIllness, Site};
use crate::scenario::sickness::SCALE;
use crate::scenario::{NO_END, Scenario, place};
use crate::service::limits::Scale;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_engine::machine::Settings;
use synod_paxos::NodeId;
use synod_proto::wire::MembersOp;

/// The clients look at their connections at this interval.
const TICK: Duration = Duration::from_millis(10);
/// The longest wait for a step of the set-up, for the last replies, and for a failover.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// A leader takes a connection for stuck if it is silent for this many election timeouts.
const JAM_TIMEOUTS: u32 = 8;

struct Run<'a> {
    shape: &'a Shape,
    scenario: Scenario,
    /// The time since the end of the set-up.
    now: Duration,
    clients: Vec<Client>,
    holder: LockHolder,
    has_been_overloaded: bool,
    /// The healthy leaders that have stepped aside before any overload.
    deposed: BTreeSet<NodeId>,
    seen: Experience,
}

/// Runs the load and the incidents of `shape`. `luck` varies the delays of messages and the random timeouts.
pub(super) fn run(shape: &Shape, luck: u32, has_safeguards: bool) -> Experience {
    let mut scenario = build(shape, luck, has_safeguards);
    arrange_members(shape, &mut scenario);

    let clients = shape.loads.iter().flat_map(|load| (0..load.clients).map(|_| Client::new(*load))).collect();
    let holder = LockHolder::acquire(&mut scenario);
    let seen = Experience { runs: 1, ..Experience::default() };
    let mut run = Run {
        shape,
        scenario,
        now: Duration::ZERO,
        clients,
        holder,
        has_been_overloaded: false,
        deposed: BTreeSet::new(),
        seen,
    };

    for incident in &shape.incidents {
        run.serve_until(|run| run.now >= incident.at);
        run.disturb(incident);
    }
    run.serve_until(|run| run.now >= SPAN && !run.clients.iter().any(Client::is_waiting));
    run.seen.failed += run.clients.drain(..).filter(Client::is_waiting).count() as u32;

    if shape.has_failover {
        run.fail_over();
    }
    Experience { lost_locks: run.holder.has_lost.into(), deposed: run.deposed.len() as u32, ..run.seen }
}

/// A cluster with real timers, and with the real sizes and rates divided by [`SCALE`].
fn build(shape: &Shape, luck: u32, has_safeguards: bool) -> Scenario {
    let mut scenario = Scenario::new(shape.sites.len(), shape.seed ^ u64::from(luck) << 48);
    let real = Settings::new(NodeId(1), Vec::new());
    scenario.use_real_limits();
    scenario.set_segment_bytes((16 << 20) / SCALE as u32);
    scenario.set_redis_timeout(synod_gateway::config::REDIS_TIMEOUT.max(5 * shape.election_timeout));
    scenario.end_slow_readers();
    scenario.world.cluster.shared.checks.borrow_mut().set_election_timeout(shape.election_timeout);

    for node in &mut scenario.world.cluster.nodes {
        Scale(SCALE).apply(node);
        node.has_safeguards = has_safeguards;
        node.settings.election_timeout = shape.election_timeout;
        node.settings.progress_every = real.progress_every;
        node.settings.cache_bytes = real.cache_bytes / SCALE;
        node.settings.piece_bytes = real.piece_bytes / SCALE as u32;
    }

    for (node, site) in scenario.ids().into_iter().zip(&shape.sites) {
        let bytes_per_second = site.bytes_per_second / SCALE as u64;
        scenario.set_link(node, LinkIllness::Ordinary(Site { bytes_per_second, ..*site }));
    }
    scenario
}

/// Makes node 1 the leader, and sets the roles and preferences.
fn arrange_members(shape: &Shape, scenario: &mut Scenario) {
    let first = NodeId(1);
    let is_led = |scenario: &Scenario| {
        let config = scenario.configuration().number;
        let is_current =
            |node| scenario.machine(node).is_some_and(|machine| machine.state().timeline().ballot.config() == config);
        scenario.leader() == Some(first) && scenario.ids().into_iter().all(is_current)
    };
    let lead = |scenario: &mut Scenario| scenario.request_members(MembersOp::Leader(first));
    insist(scenario, lead, is_led);

    for replica in scenario.ids().split_off(shape.voters) {
        let is_demoted =
            |scenario: &Scenario| scenario.configuration().member(replica).is_some_and(|member| !member.is_voter());
        insist(scenario, |scenario| scenario.demote(replica), is_demoted);
    }

    let is_preferred = |scenario: &Scenario| {
        scenario.configuration().members.iter().filter(|member| member.is_preferred).count() == shape.preferred.len()
    };
    insist(scenario, |scenario| scenario.request_members(MembersOp::Prefer(shape.preferred.clone())), is_preferred);

    insist(scenario, lead, is_led);
    scenario.run_for(2 * shape.election_timeout);
}

/// Repeats a request of the operator until it has taken effect.
fn insist(scenario: &mut Scenario, request: impl Fn(&mut Scenario), is_done: impl Fn(&Scenario) -> bool) {
    let deadline = scenario.world.cluster.now + WAIT_MAX;
    while scenario.leader().is_none() || !is_done(scenario) {
        assert!(scenario.world.cluster.now < deadline, "an idle cluster does not change its members");
        if scenario.leader().is_some() {
            request(scenario);
        }
        scenario.run_for(10 * TICK);
    }
}

impl Run<'_> {
    /// Lets the clients work until `is_done`, or for [`WAIT_MAX`].
    fn serve_until(&mut self, is_done: impl Fn(&Run<'_>) -> bool) {
        let deadline = self.now + WAIT_MAX;
        while self.now < deadline && !is_done(self) {
            for client in &mut self.clients {
                client.take_reply(self.now, &mut self.scenario, &mut self.seen);
                if self.now < SPAN {
                    client.send(self.now, &mut self.scenario);
                }
            }
            self.holder.renew(self.now, &mut self.scenario);
            self.scenario.run_for(TICK);
            self.now += TICK;

            if !self.has_been_overloaded {
                self.has_been_overloaded = self.is_overloaded() || self.has_jammed_link();
                let is_healthy = |node: &NodeId| self.shape.sites[place(*node)].loss_percent == 0;
                let healthy = self.scenario.ids().into_iter().filter(is_healthy);
                self.deposed.extend(healthy.filter(|node| self.scenario.has_stepped_aside(*node)));
            }
        }
    }

    /// Whether data has held up the heartbeats and caused several elections, so that a node has raised its timeout.
    fn is_overloaded(&self) -> bool {
        let mut machines = self.scenario.ids().into_iter().filter_map(|node| self.scenario.machine(node));
        machines.any(|machine| machine.replica().election().timeout() > self.shape.election_timeout)
            && self.shape.can_hold_up_heartbeats()
    }

    /// Whether data has blocked a connection for so long that it looks stuck.
    fn has_jammed_link(&self) -> bool {
        let mut links = self.scenario.world.cluster.network.sick_links.values();
        links.any(|link| link.longest_wait >= JAM_TIMEOUTS * self.shape.election_timeout)
    }

    fn disturb(&mut self, incident: &Incident) {
        let Some(node) = incident.node.or(self.scenario.leader()) else { return };
        let cluster = &mut self.scenario.world.cluster;
        match incident.kind {
            IncidentKind::ProcessStall => self.scenario.pause(node, incident.length),
            IncidentKind::LinkStall => {
                for connection in cluster.connections.values_mut().filter(|link| link.links_to_peer(Host::of(node))) {
                    connection.stall(true, cluster.now + incident.length);
                    connection.stall(false, cluster.now + incident.length);
                }
            }
            IncidentKind::Partition => cluster.cut_off(place(node), cluster.now + incident.length),
            IncidentKind::CleanRestart => {
                cluster.down_us = incident.length.as_micros() as u64;
                self.scenario.stop(node);
            }
        }
    }

    /// Silences the leader, and measures how long it takes until another one has applied an entry of its own ballot.
    fn fail_over(&mut self) {
        self.serve_until(|run| !run.is_overloaded());

        let begun = self.now;
        self.serve_until(|run| run.scenario.leader().is_some());
        if let Some(silent) = self.scenario.leader() {
            self.scenario.pause(silent, NO_END);
            self.serve_until(|run| {
                let leader = run.scenario.leader().filter(|leader| *leader != silent);
                let machine = leader.and_then(|leader| run.scenario.machine(leader));
                machine.is_some_and(|machine| machine.replica().leader() == Some(machine.state().timeline().ballot))
            });
        }

        self.seen.failover = self.now - begun;
        self.serve_until(|run| run.holder.is_decided_after(begun));
    }
}
