//! One run of a [`Shape`], as it was drawn or as a control.
//!
//! Data that needs half the election timeout or more on a link can depose a healthy leader, as `docs/guarantees.md` states. Once
//! such data has raised a timeout or jammed a connection, a run counts no leader that steps aside. Its failover waits until the
//! timeouts have shrunk again, also if outages in close succession have raised them. Latency, failed requests and lost locks
//! still count.
//!
//! No request counts until a sick leader has had its time to hand over. A lock that is lost in that time is excused only
//! if another node then leads. After a loss, the rest of the run has no lock.

use super::clients::{Client, LockHolder, TICK, watch};
use super::experience::Experience;
use super::shape::{Ailment, FIRST_LEADER, Incident, IncidentKind, Load, SPAN, Shape};
use crate::network::Host;
use crate::network::sick_links::Site;
use crate::scenario::sickness::{Illness, SickCluster};
use crate::scenario::{NO_END, Scenario, place};
use crate::service::limits::Scale;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_engine::machine::Settings;
use synod_paxos::NodeId;
use synod_proto::wire::MembersOp;

/// The longest wait for a step of the set-up, for the last replies, and for a failover.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// A leader takes a connection for stuck if it is silent for this many election timeouts.
const JAM_TIMEOUTS: u32 = 8;

/// For how long the steady clients work before the illness begins.
const HEALTHY_TIME: Duration = Duration::from_millis(2_500);
/// The time that clients get to adapt after an illness has begun or a leader has changed.
const ADAPT_TIME: Duration = Duration::from_secs(1);
/// The further time in which nearly full links work off the backlog of a sick leader. Most seeds pass without it, so only
/// their repetitions wait.
const BACKLOG_TIME: Duration = Duration::from_secs(8);
/// A sick leader has this many election timeouts to hand over, which is 10 s by default.
const REACTION_TIMEOUTS: u32 = 33;

/// How a run differs from its shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    AsDrawn,
    WithoutSafeguards,
    /// This voter leads from the start, and none is preferred.
    LedBy(NodeId),
    SickNodeStopped,
    WithoutIllness,
}

pub(super) struct Outcome {
    pub(super) seen: Experience,
    /// The leader when the clients' requests began to count.
    pub(super) leader: Option<NodeId>,
    /// Whether the sick leader had handed over by then. If not, any other leader has won an election.
    pub(super) has_handed_over: bool,
}

struct Run<'a> {
    shape: &'a Shape,
    cluster: SickCluster,
    /// The time since the end of the set-up, and until when the clients send requests.
    now: Duration,
    sends_until: Duration,
    clients: Vec<Client>,
    holder: LockHolder,
    /// The lock has expired before a sick leader was replaced. Like the requests of that time, it does not count.
    is_lock_excused: bool,
    has_handed_over: bool,
    has_been_overloaded: bool,
    /// The healthy leaders that have stepped aside before any overload.
    deposed: BTreeSet<NodeId>,
    seen: Experience,
}

/// Runs the loads, the illness and the incidents of `shape`. `luck` is the number of the repetition, and varies the delays of
/// messages and the random timeouts.
pub(super) fn run(shape: &Shape, luck: u32, variant: Variant) -> Outcome {
    let mut run = Run::new(shape, luck, variant);
    run.add_clients(Load::is_steady);
    if let Some(ailment) = shape.ailment {
        run.fall_sick(ailment, variant);
        if luck > 0 && ailment.node == FIRST_LEADER && run.cluster.scenario.leader() != Some(FIRST_LEADER) {
            run.serve_for(BACKLOG_TIME);
        }
    }

    let leader = run.cluster.scenario.leader();
    run.measure();
    if shape.has_failover {
        run.fail_over();
    }

    let lost_locks = (run.holder.has_lost && !run.is_lock_excused).into();
    let seen = Experience { lost_locks, deposed: run.deposed.len() as u32, ..run.seen };
    Outcome { seen, leader, has_handed_over: run.has_handed_over }
}

/// A cluster with real timers, and with the real sizes and rates divided by the scale.
fn build(shape: &Shape, luck: u32, has_safeguards: bool) -> Scenario {
    let seed = shape.seed ^ u64::from(luck) << 48;
    let mut scenario = Scenario::with_read_leases(shape.sites.len(), seed, shape.read_lease);
    let real = Settings::new(NodeId(1), Vec::new());
    scenario.use_real_limits();
    scenario.set_segment_bytes((16 << 20) / shape.scale as u32);
    scenario.set_redis_timeout(synod_gateway::config::REDIS_TIMEOUT.max(5 * shape.election_timeout));
    scenario.end_slow_readers();
    scenario.world.cluster.shared.checks.borrow_mut().set_election_timeout(shape.election_timeout);

    for node in &mut scenario.world.cluster.nodes {
        Scale(shape.scale).apply(node);
        node.has_safeguards = has_safeguards;
        node.settings.election_timeout = shape.election_timeout;
        node.settings.progress_every = real.progress_every;
        node.settings.cache_bytes = real.cache_bytes / shape.scale;
        node.settings.piece_bytes = real.piece_bytes / shape.scale as u32;
    }

    for (node, site) in scenario.ids().into_iter().zip(&shape.sites) {
        let bytes_per_second = site.bytes_per_second / shape.scale as u64;
        scenario.set_site(node, Site { bytes_per_second, ..*site });
        if let Some(time) = shape.sync_time {
            scenario.set_sync_time(node, time);
        }
    }
    scenario
}

/// Makes `first` the leader, and sets the roles and preferences.
fn arrange_members(shape: &Shape, first: NodeId, preferred: &[NodeId], scenario: &mut Scenario) {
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
        scenario.configuration().members.iter().filter(|member| member.is_preferred).count() == preferred.len()
    };
    insist(scenario, |scenario| scenario.request_members(MembersOp::Prefer(preferred.to_vec())), is_preferred);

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
    fn new(shape: &Shape, luck: u32, variant: Variant) -> Run<'_> {
        let mut scenario = build(shape, luck, variant != Variant::WithoutSafeguards);
        match variant {
            Variant::LedBy(leader) => arrange_members(shape, leader, &[], &mut scenario),
            _ => arrange_members(shape, FIRST_LEADER, &shape.preferred, &mut scenario),
        }

        let healthy = shape.healthy_nodes();
        for node in healthy.iter().cycle().take(shape.watchers) {
            watch(*node, &mut scenario);
        }
        Run {
            shape,
            holder: LockHolder::acquire(healthy, &mut scenario),
            is_lock_excused: false,
            cluster: SickCluster::of(scenario),
            now: Duration::ZERO,
            sends_until: NO_END,
            clients: Vec::new(),
            has_handed_over: false,
            has_been_overloaded: false,
            deposed: BTreeSet::new(),
            seen: Experience::default(),
        }
    }

    fn add_clients(&mut self, is_added: impl Fn(&Load) -> bool) {
        for load in self.shape.loads.iter().filter(|load| is_added(load)) {
            self.clients.extend(Client::all_of(*load, self.shape.scale, self.now));
        }
    }

    /// Begins the illness under the steady load, and gives the cluster its time to react.
    fn fall_sick(&mut self, Ailment { node, illness }: Ailment, variant: Variant) {
        self.serve_for(HEALTHY_TIME);
        match variant {
            Variant::SickNodeStopped => self.cluster.scenario.kill(node),
            Variant::WithoutIllness => {}
            _ => self.cluster.sicken(node, illness),
        }

        if self.cluster.scenario.leader() == Some(node) {
            self.await_successor(node);
            // A leader with a sick disk still sends its heartbeats, and hands over without stepping aside.
            self.has_handed_over = matches!(illness, Illness::SlowDisk(_) | Illness::DiskHiccup(_))
                || self.cluster.scenario.has_stepped_aside(node);
        } else {
            self.serve_for(ADAPT_TIME);
        }

        if variant == Variant::AsDrawn && matches!(illness, Illness::DiskHiccup(_)) {
            self.await_preferred_leader();
        }
    }

    /// After a hiccup, a preferred voter takes the leadership back. The control has no such hand-over.
    fn await_preferred_leader(&mut self) {
        let is_led_as_preferred =
            |run: &Run<'_>| run.cluster.scenario.leader().is_some_and(|leader| run.shape.preferred.contains(&leader));
        if !self.shape.preferred.is_empty() && !is_led_as_preferred(self) {
            self.serve_until(is_led_as_preferred);
            self.serve_for(ADAPT_TIME);
        }
    }

    /// Serves until another node than `sick` has led for [`ADAPT_TIME`], or the time to react is over.
    fn await_successor(&mut self, sick: NodeId) {
        let deadline = self.now + REACTION_TIMEOUTS * self.shape.election_timeout;
        let successor = |run: &Run<'_>| run.cluster.scenario.leader().filter(|leader| *leader != sick);

        loop {
            self.serve_until(|run| run.now >= deadline || successor(run).is_some());
            let first = successor(self);
            self.serve_for(ADAPT_TIME);
            if self.now >= deadline || successor(self) == first {
                break;
            }
        }
        self.is_lock_excused = self.holder.has_lost && successor(self).is_some();
    }

    /// Adds the bursts and incidents, and counts the requests of one [`SPAN`].
    fn measure(&mut self) {
        let begun = self.now;
        let campaigns = self.cluster.scenario.campaigns();
        self.sends_until = begun + SPAN;
        self.seen = Experience { runs: 1, ..Experience::default() };
        for client in &mut self.clients {
            client.count_from(begun);
        }
        self.add_clients(|load| !load.is_steady());

        for incident in &self.shape.incidents {
            self.serve_until(|run| run.now >= begun + incident.at);
            self.disturb(incident);
        }
        self.serve_until(|run| run.now >= run.sends_until && !run.clients.iter().any(Client::is_waiting));

        for mut client in self.clients.drain(..) {
            client.end_request(self.now, false, &mut self.seen);
        }
        self.seen.ballots = (self.cluster.scenario.campaigns() - campaigns) as u32;
    }

    fn serve_for(&mut self, span: Duration) {
        let until = self.now + span;
        self.serve_until(|run| run.now >= until);
    }

    /// Lets the clients work until `is_done`, or for [`WAIT_MAX`].
    fn serve_until(&mut self, is_done: impl Fn(&Run<'_>) -> bool) {
        let deadline = self.now + WAIT_MAX;
        while self.now < deadline && !is_done(self) {
            for client in &mut self.clients {
                client.take_reply(self.now, &mut self.cluster.scenario, &mut self.seen);
                if self.now < self.sends_until {
                    client.send(self.now, &mut self.cluster.scenario);
                }
            }
            self.holder.renew(self.now, &mut self.cluster.scenario);
            self.cluster.run_for(TICK);
            self.now += TICK;

            if self.shape.ailment.is_none() && !self.has_been_overloaded {
                let is_overloaded = self.has_raised_timeout() && self.shape.can_hold_up_heartbeats();
                self.has_been_overloaded = is_overloaded || self.has_jammed_link();
                let is_healthy = |node: &NodeId| self.shape.sites[place(*node)].loss_percent == 0;
                let healthy = self.cluster.scenario.ids().into_iter().filter(is_healthy);
                self.deposed.extend(healthy.filter(|node| self.cluster.scenario.has_stepped_aside(*node)));
            }
        }
    }

    fn has_raised_timeout(&self) -> bool {
        let mut machines =
            self.cluster.scenario.ids().into_iter().filter_map(|node| self.cluster.scenario.machine(node));
        machines.any(|machine| machine.replica().election().timeout() > self.shape.election_timeout)
    }

    /// Whether data has blocked a connection for so long that it looks stuck.
    fn has_jammed_link(&self) -> bool {
        let mut links = self.cluster.scenario.world.cluster.network.sites.values();
        links.any(|link| link.longest_wait >= JAM_TIMEOUTS * self.shape.election_timeout)
    }

    fn disturb(&mut self, incident: &Incident) {
        let Some(node) = incident.node.or(self.cluster.scenario.leader()) else { return };
        let cluster = &mut self.cluster.scenario.world.cluster;
        match incident.kind {
            IncidentKind::ProcessStall => self.cluster.scenario.pause(node, incident.length),
            IncidentKind::LinkStall => {
                for connection in cluster.connections.values_mut().filter(|link| link.links_to_peer(Host::of(node))) {
                    connection.stall(true, cluster.now + incident.length);
                    connection.stall(false, cluster.now + incident.length);
                }
            }
            IncidentKind::Partition => cluster.cut_off(place(node), cluster.now + incident.length),
            IncidentKind::CleanRestart => {
                cluster.down_us = incident.length.as_micros() as u64;
                self.cluster.scenario.stop(node);
            }
        }
    }

    /// Silences the leader, and measures how long it takes until another one has applied an entry of its own ballot.
    fn fail_over(&mut self) {
        if self.shape.can_hold_up_heartbeats() || self.shape.has_outages_in_close_succession() {
            self.serve_until(|run| !run.has_raised_timeout());
        }

        let begun = self.now;
        self.serve_until(|run| run.cluster.scenario.leader().is_some());
        if let Some(silent) = self.cluster.scenario.leader() {
            self.cluster.scenario.pause(silent, NO_END);
            self.serve_until(|run| {
                let leader = run.cluster.scenario.leader().filter(|leader| *leader != silent);
                let machine = leader.and_then(|leader| run.cluster.scenario.machine(leader));
                machine.is_some_and(|machine| machine.replica().leader() == Some(machine.state().timeline().ballot))
            });
        }

        self.seen.failover = self.now - begun;
        self.serve_until(|run| run.holder.is_decided_after(begun));
    }
}
