//! What the connections of the Redis and Sentinel ports share, and when those ports are open.
//!
//! Redis clients stay with a node that accepts connections, even if it cannot serve them. So a node without a leader
//! closes its ports after a moment. The system then refuses clients, and they try the next address that they know. A node
//! that shuts down or is being removed does so once it has drained, and no longer leads. One that has stopped applying
//! entries closes only the Redis port (`lagging-node-sheds-clients`), because it still knows where clients should go.

use super::limits::{REDIS_LEADERLESS_MAX, SUBSCRIBER_LEADERLESS_MAX};
use super::sentinel::{Place, Switch, Switches, View};
use super::session::{Facts, Shared};
use super::subscribers::Position;
use super::sweeper::Sweeper;
use std::time::Duration;
use synod_engine::machine::{Machine, Quota};
use synod_gateway::Port;
use synod_gateway::config::Config;
use synod_gateway::front::{self, ClusterView};
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Time between two checks of the cluster, unless its [`Outline`] changes.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What decides the address that Sentinel clients are given. It is cheap enough to compare in every turn.
#[derive(Debug, PartialEq, Eq)]
struct Outline {
    leader: Option<NodeId>,
    connected_voters: usize,
}

impl Outline {
    fn of(machine: &Machine) -> Outline {
        let consensus = machine.consensus();
        Outline {
            leader: consensus.leader_hint().map(|(leader, _)| leader),
            connected_voters: consensus.redis_addresses().filter(|(_, _, is_connected)| *is_connected).count(),
        }
    }
}

/// The gateway's [front](front::Front) for the Redis port and the Sentinel port.
#[derive(Debug, Default)]
pub struct RedisFront {
    pub(crate) shared: Shared,
    pub(crate) sweeper: Sweeper,
    /// These four are as of the last [`RedisFront::observe`], because replies arrive without access to the machine.
    pub(crate) facts: Facts,
    pub(crate) cluster: ClusterView,
    pub(crate) position: Position,
    pub(crate) version: u16,
    /// When they were last noted for a command. `None`: not since the last poll.
    pub(crate) observed_at: Option<Time>,
    /// Empty between steps. Replies are encoded here first, so that they need no allocation.
    pub(crate) out: Vec<u8>,
    /// What Sentinel clients are told.
    pub(crate) view: View,
    /// What their subscribers must be told in this turn.
    pub(crate) switch: Option<Switch>,
    /// The setting `redis-keyspace-events` that was last put in force.
    pub(crate) keyspace_events: Option<String>,
    /// Whether a signal has begun a drain.
    pub(crate) is_stopping: bool,
    /// For how long this node had been without a leader at the last look.
    pub(crate) leaderless_for: Duration,
    switches: Switches,
    next_look: Time,
    /// The cluster at the last look. `None`: this node has no Sentinel port.
    outline: Option<Outline>,
    leaderless_since: Option<Time>,
    was_lost: bool,
    was_lagging: bool,
    /// When the commands were last counted for their rate, and that count.
    sample: (Time, u64),
}

impl RedisFront {
    /// Copies what commands need to know from the machine, such as the leader and the figures of INFO. Sessions read
    /// this copy, because replies arrive without access to the machine.
    pub(crate) fn observe(&mut self, gateway: &mut front::Shared, machine: &Machine, now: Time) {
        gateway.service_clock = machine.clients().service_clock();
        let config = &gateway.config;
        let state = machine.state();
        let facts = &mut self.facts;

        self.cluster = ClusterView::of(machine, now);
        self.position = Position::of(state);
        self.version = machine.upgrade_view().cluster_version();

        facts.node = config.node.0;
        facts.nodes = machine.replica().membership().voters().len();
        facts.uptime = now.since(Time::ZERO);
        facts.clients = (gateway.redis_connections(), config.max_connections);
        // The current usage, and its peak.
        let usage = state.usage();
        facts.memory_bytes = (usage, usage.max(facts.memory_bytes.1));
        self.shared.key_counts = *state.key_counts();
        self.shared.evicted_keys = machine.evictor().evicted_keys();
        facts.expired_keys = machine.applier().expired_keys(machine.state());
        facts.has_leader = machine.consensus().leader_hint().is_some();
        facts.has_had_leader |= facts.has_leader;
    }

    /// Whether the Sentinel port may name a node that its clients must leave.
    pub(crate) fn is_view_outdated(&self, machine: &Machine) -> bool {
        self.outline.as_ref().is_some_and(|outline| *outline != Outline::of(machine))
    }

    /// Checks whether this node can serve clients, and returns for each port whether it should be open. The check also
    /// begins a drain, ends subscriptions that the node cannot serve, and updates what Sentinel clients are told. The
    /// result is empty if no check is due.
    ///
    /// It needs no timer, because a node without a leader holds elections, and so takes turns often enough.
    pub(crate) fn look(&mut self, config: &Config, machine: &Machine, is_ending: bool, now: Time) -> Vec<(Port, bool)> {
        self.switch = None;
        let is_on = config.redis_listen.is_some() || config.sentinel_listen.is_some();
        // `successor-is-named-first`
        let is_resigning = self.is_stopping && config.redis_listen.is_some() && !machine.has_resigned();
        let is_ending = is_ending || (self.shared.deliveries.has_drained(now) && !is_resigning);
        // After a signal to end, this may be the last turn, so the check cannot wait for its time.
        let is_due = now >= self.next_look || (is_ending && self.view.is_serving) || self.is_view_outdated(machine);
        if !is_on || !is_due {
            return Vec::new();
        }

        if self.is_stopping || machine.member_planner(now).is_leaving(config.node) {
            self.shared.deliveries.drain(self.shared.waiters.has_attempts(), now);
        } else {
            self.shared.deliveries.drains_until = None; // a removed node can be added again
        }

        self.next_look = now + LOOK_EVERY;
        self.outline = config.sentinel_listen.is_some().then(|| Outline::of(machine));
        let has_leader = machine.consensus().has_quorum(now);
        self.facts.has_had_leader |= has_leader;
        if has_leader {
            self.leaderless_since = None;
        } else {
            self.leaderless_since.get_or_insert(now);
        }

        // Connections stay open for at least as long as commands wait for a majority.
        let leaderless = self.leaderless_since.map_or(Duration::ZERO, |since| now.since(since));
        self.leaderless_for = leaderless;
        let is_past = |limit: Duration| leaderless >= limit.max(self.shared.timeout());
        let is_lost = is_past(REDIS_LEADERLESS_MAX);
        let is_cut_off = is_past(SUBSCRIBER_LEADERLESS_MAX);
        let is_lagging = machine.standing().is_lagging();

        if is_ending {
            self.shared.end_subscriptions("this node is shutting down, or was removed");
        } else if is_cut_off {
            self.shared.end_subscriptions("this node is cut off from the majority");
        } else if is_lagging {
            self.shared.end_subscriptions("this node is far behind the others");
        }

        self.update_figures(machine, now);

        if std::mem::take(&mut self.shared.has_named_master) {
            self.switches.note_named(&self.view);
        }
        let places = places(machine, config.node);
        // A leader that was killed still counts as heard for a moment, but its connection is gone.
        let leader = machine.consensus().leader_hint().map(|(leader, _)| leader.0);
        let is_connected = |leader: &u16| places.iter().any(|place| place.node == *leader && place.is_connected);
        let leader = if has_leader { leader.filter(is_connected) } else { None };
        self.view = View {
            service: config.cluster_name.clone(),
            is_voter: machine.replica().membership().contains(config.node),
            is_serving: !is_lost && !is_lagging && !is_ending && machine.identity().is_member(),
            // A node that shuts down reports a leader, because the others will still have one afterwards.
            has_leader: leader.is_some() || is_ending,
            leader: leader.or(self.view.leader),
            places,
        };
        self.switch = self.switches.next(&self.view);

        let was_lost = std::mem::replace(&mut self.was_lost, is_lost);
        let was_lagging = std::mem::replace(&mut self.was_lagging, is_lagging);
        if is_lost && !was_lost {
            log::warn!(
                "no leader for {leaderless:.0?}: refusing Redis clients until there is one, so that they try other nodes"
            );
        } else if is_lagging && !was_lagging {
            log::warn!("this node is seconds behind the log: refusing Redis clients until it has caught up");
        } else if (was_lost || was_lagging) && self.view.is_serving {
            log::info!("accepting Redis clients again");
        }

        // A lagging node keeps its Sentinel port open, because it still knows where clients should go.
        vec![(Port::Redis, self.view.is_serving), (Port::Sentinel, !is_lost)]
    }

    /// The figures of INFO that cost too much for every command.
    fn update_figures(&mut self, machine: &Machine, now: Time) {
        self.shared.library_counts = synod_redis::lua::functions::counts(&mut machine.scratch(now));
        self.shared.deliveries.find_hashes(machine.state());
        let quota = machine.limits().quota().lowest.0.bytes;
        self.facts.quota_bytes = if quota == Quota::NONE.bytes { 0 } else { quota };
        let (since, before) = self.sample;
        let commands = self.shared.counts.commands;
        if now.since(since) >= Duration::from_secs(1) {
            self.facts.commands_per_second = (commands - before) * 1000 / now.since(since).as_millis() as u64;
            self.sample = (now, commands);
        }
    }
}

/// The voters, beginning with this node if it is one.
fn places(machine: &Machine, own: NodeId) -> Vec<Place> {
    let members = machine.consensus().redis_addresses().map(|(node, addresses, is_connected)| Place {
        node: node.0,
        is_connected,
        addresses: addresses.clone(),
    });
    let mut places: Vec<Place> = members.collect();
    places.sort_by_key(|place| (place.node != own.0, place.node));
    places
}
