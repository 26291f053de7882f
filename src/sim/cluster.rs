//! The nodes, the hosts of the clients and the network between them: what clients, operators and faults act on.
//!
//! It knows nothing of what clients do. What arrives for one of them is returned as a
//! [`ClientEvent`](connections::ClientEvent).
//!
//! Not here: turns, starts and stops (`node_events`), and frames in transit (`connections`).

pub(super) mod connections;
mod node_events;
pub(super) mod setup;

use super::administrator::Administrator;
use super::checks::Checks;
use super::clients::client::SimClient;
use super::faults::gap::Gap;
use super::faults::{Fault, FaultSet};
use super::network::{Connection, Host, Network};
use super::node::SimNode;
use super::options::Options;
use super::prng::Prng;
use super::queue::{Event, FaultEnd, Queue};
use super::report::transcript::{LineKind, Transcript};
use super::shared::Shared;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Role};

/// Length of a partition that a simulated client injects. It outlasts the node's retries.
const PARTITION_TIME: Duration = Duration::from_secs(2);

/// A cluster with its network and all future events.
pub(super) struct Cluster {
    pub now: Time,
    pub options: Options,
    pub prng: Prng,
    pub queue: Queue,
    pub network: Network,
    pub nodes: Vec<SimNode>,
    pub clients: Vec<SimClient>,
    /// The clients that watch. A frame that they lose ends their connection, because a later one would leave a gap.
    pub watchers: Range<usize>,
    pub connections: BTreeMap<u64, Connection>,
    /// The unread input of the connections of the service phase.
    pub sockets: BTreeMap<u64, Vec<u8>>,
    /// The same for the connections that a [`Scenario`](super::Scenario) has opened beside the network.
    pub taps: BTreeMap<u64, Vec<u8>>,
    pub gap: Gap,
    pub shared: Shared,
    /// Longest downtime of a node that stops now, microseconds.
    pub down_us: u64,
    /// The sum of the forward jumps of the wall clock in a cluster of one, which takes them for downtime.
    pub skipped: Duration,
    /// Set once faults have ended.
    pub liveness_phase: Option<LivenessPhase>,
    /// `None`: the users and settings do not change while faults last.
    pub administrator: Option<Administrator>,
    /// Draws the operator's requests, and the addresses that they make stale. `None`: the members never change.
    pub operator_rng: Option<Rng>,
    /// Whether `synod init` founds the cluster. Otherwise `--cluster` does.
    pub is_founded_by_init: bool,
}

/// The time after the faults.
#[derive(Debug)]
pub(super) struct LivenessPhase {
    /// The nodes without faults.
    pub majority: Vec<usize>,
    pub begun: Time,
}

impl Cluster {
    /// The cluster of a seed, with no node started. `kinds`: the faults of its run.
    pub(super) fn new(
        options: &Options,
        kinds: FaultSet,
        down_us: u64,
        clients: Vec<SimClient>,
        transcript: Transcript,
    ) -> Cluster {
        let prng = Prng::new(options.seed);
        let (mut nodes, alpha) = setup::nodes(options, kinds, prng);
        let checks = Checks::new(nodes.len())
            .with_members(setup::founders(options), alpha)
            .with_clock_errors(setup::set_clock_errors(&mut nodes, kinds, prng))
            .with_events(transcript.is_on())
            .ignoring(&options.overlook);

        Cluster {
            now: Time::ZERO,
            options: options.clone(),
            prng,
            queue: Queue::default(),
            network: Network::new(nodes.len(), clients.len(), prng, options.luck),
            nodes,
            clients,
            watchers: 0..0,
            connections: BTreeMap::new(),
            sockets: BTreeMap::new(),
            taps: BTreeMap::new(),
            gap: Gap::default(),
            shared: Shared::new(checks, transcript),
            down_us,
            skipped: Duration::ZERO,
            liveness_phase: None,
            administrator: None,
            operator_rng: None,
            is_founded_by_init: false,
        }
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

    /// Whether a client may inject a fault of this kind now.
    pub(super) fn injects(&self, kind: Fault) -> bool {
        self.liveness_phase.is_none() && self.options.faults.has(kind) && !self.options.mute.has(kind)
    }

    /// A node that believes that it leads.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads =
            |node: &SimNode| node.machine().is_some_and(|machine| matches!(machine.replica().role(), Role::Leader(_)));
        self.nodes.iter().position(leads)
    }

    /// Whether a node that has led at or after the time `since` may have forgotten changes after `revision`.
    pub(super) fn has_forgetful_leader(&self, since: Time, revision: u64) -> bool {
        self.nodes.iter().any(|node| node.led_at >= Some(since) && node.may_have_forgotten(revision))
    }

    /// The members without faults, at the end of a run.
    pub(super) fn majority(&self) -> Vec<usize> {
        let members = self.shared.checks.borrow().newest_configuration();
        let healthy = self.liveness_phase.iter().flat_map(|phase| &phase.majority).copied();
        healthy.filter(|node| members.member(self.nodes[*node].id).is_some()).collect()
    }

    /// Whether every founder knows that the cluster is founded, or knew it before it lost its disk.
    pub(super) fn are_founders_founded(&self) -> bool {
        let checks = self.shared.checks.borrow();
        let knew = |node: &NodeId| checks.has_lost_state(*node) || checks.is_founded(*node);
        checks.founders().iter().all(knew)
    }

    /// How many of these nodes have no damaged or missing file.
    pub(super) fn with_whole_files(&self, nodes: &[NodeId]) -> usize {
        let is_whole = |node: &&NodeId| self.nodes[usize::from(node.0) - 1].has_whole_files();
        nodes.iter().filter(is_whole).count()
    }

    /// Lists all machines in every node's `--cluster`. Returns the nodes that still run with a shorter list.
    pub(super) fn extend_lists(&mut self) -> Vec<usize> {
        let machines = self.nodes.len();
        for node in &mut self.nodes {
            node.set_list(machines);
        }
        let is_outdated = |node: &usize| self.nodes[*node].is_up() && self.nodes[*node].started_with < machines;
        (0..machines).filter(is_outdated).collect()
    }

    /// Sets the size of the reply cache at all nodes; `u64::MAX`: the real size.
    pub(super) fn limit_reply_room(&mut self, bytes: u64) {
        self.shared.checks.borrow_mut().limit_reply_room(bytes);
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            process.turn.limit_reply_room(bytes);
        }
    }

    pub(super) fn cut_link(&mut self, from: usize, to: usize, until: Time) {
        self.log(|| format!("{} does not reach {} any more", Host::Node(from), Host::Node(to)));
        self.network.cut_link(from, to, self.now);
        self.queue.push(until, Event::FaultEnds(FaultEnd::Link(from, to)));
    }

    /// Cuts a node off from all others, in both directions.
    pub(super) fn cut_off(&mut self, node: usize, until: Time) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.cut_link(node, other, until);
            self.cut_link(other, node, until);
        }
    }

    /// The node's messages still reach its peers, so a write may be chosen without the node learning of it.
    pub(super) fn cut_off_from_peers(&mut self, node: usize) {
        let kind = Fault::CutOneWay;
        if !self.injects(kind) {
            return;
        }
        for peer in (0..self.nodes.len()).filter(|peer| *peer != node) {
            self.fault(kind);
            self.cut_link(peer, node, self.now + PARTITION_TIME);
        }
    }

    fn describe(&self, node: &SimNode) -> String {
        let Some(process) = &node.process else {
            return format!("{} is down", node.id);
        };
        let status = process.turn.machine().status(node.clock.at(self.now));
        format!(
            "{} is {} in configuration {}, follows {:?}, has chosen {} and applied {}, votes: {} ({})",
            node.id,
            status.role,
            status.config,
            status.leader,
            status.chosen,
            status.applied,
            status.voter,
            status.voter_reason
        )
    }

    /// The state of each node, for the text of a violation.
    pub(super) fn describe_nodes(&self) -> String {
        Vec::from_iter(self.nodes.iter().map(|node| self.describe(node))).join("; ")
    }
}
