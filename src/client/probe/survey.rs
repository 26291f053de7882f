//! Finds the members of a cluster from any of its endpoints, and the ways to each.
//!
//! An address proves nothing: tunnels, load balancers and loopback addresses lead to unexpected nodes. A node is what its
//! HELLO says, and counts only if it belongs to the pinned cluster, or without a pin to that of most endpoints.
//!
//! Not here: opening a session on one of these ways (`route`).

use super::NoStatus;
use super::contact::{Cluster, Contact, ContactError};
use super::debug_port::{DebugError, DebugPort};
use super::route::{Entry, Routes};
use crate::census::describe_split;
use crate::cluster_id::ClusterId;
use crate::security::Security;
use crate::status::StatusView;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};
use synod_paxos::NodeId;
use synod_proto::wire::nodes::NodeRole;

/// Timeout for each step while a tool looks for nodes. A node that needs longer is shown as silent.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often newly learned addresses are dialled. Their nodes may know a newer configuration.
const ROUNDS_MAX: usize = 3;
/// Relayed commands at a time. A node relays only a few at once, for all its clients.
const RELAYS_MAX: usize = 3;

/// An address that was dialled. A name that leads to several nodes has a probe for each.
#[derive(Debug)]
struct Probe {
    /// Tells the dials apart.
    dial: usize,
    address: String,
    /// Where this node has answered, if `address` leads to several.
    resolved: Option<SocketAddr>,
    /// The user has named it. Otherwise a node has.
    is_endpoint: bool,
    /// Whether its node was asked for the members.
    is_asked: bool,
    contact: Result<Contact, ContactError>,
}

/// The result of a dial.
type Arrival = (usize, Result<Vec<(SocketAddr, Contact)>, ContactError>);

/// What is known of the nodes behind some endpoints.
#[derive(Debug)]
pub struct Survey {
    timeout: Duration,
    security: Security,
    /// The endpoints in their order, then the addresses of further members.
    probes: Vec<Probe>,
    arrivals: (Sender<Arrival>, Receiver<Arrival>),
    /// Number of probes without a result.
    pending: usize,
    /// The addresses of the members; empty where no node knows it.
    members: BTreeMap<NodeId, String>,
    /// The members that do not vote.
    learners: Vec<NodeId>,
    /// The number of the configuration with these members. `None`: no node has reported it.
    config: Option<u64>,
}

/// The status of an endpoint, or of a member that is none of the endpoints.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// `None`: this endpoint does not answer, and no member is known to have its address.
    pub id: Option<NodeId>,
    /// The endpoint, or the address that the member advertises; for a stray behind a name for several nodes, its IP
    /// address. Empty: not known.
    pub address: String,
    /// The status, or why there is none.
    pub answer: Result<Value, NoStatus>,
    /// The node that relayed the status, and why the address did not work.
    pub via: Option<(NodeId, NoStatus)>,
    /// Why the node at this endpoint is no member of the cluster.
    pub stray: Option<Stray>,
}

/// Why the node at an endpoint is no member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// The cause in words.
    pub reason: String,
    /// Another process with this node's id has answered too, and counts as the node.
    pub is_second_process: bool,
}

impl Survey {
    /// Begins to dial all endpoints. `timeout` applies to each step.
    pub fn begin(endpoints: &[String], timeout: Duration, security: &Security) -> io::Result<Survey> {
        let mut survey = Survey::new(timeout, security);
        for endpoint in endpoints {
            survey.dial(endpoint, true)?;
        }
        Ok(survey)
    }

    fn new(timeout: Duration, security: &Security) -> Survey {
        Survey {
            timeout,
            security: security.clone(),
            probes: Vec::new(),
            arrivals: mpsc::channel(),
            pending: 0,
            members: BTreeMap::new(),
            learners: Vec::new(),
            config: None,
        }
    }

    /// Opens a session with `node`. A node that is only silent gets until `timeout`, which also applies to its replies.
    ///
    /// # Errors
    /// The outer one: as [`Survey::complete`].
    pub fn find(
        endpoints: &[String],
        node: NodeId,
        timeout: Duration,
        security: &Security,
    ) -> io::Result<Result<DebugPort, DebugError>> {
        #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
        let began = Instant::now();
        loop {
            let mut survey = Survey::begin(endpoints, PROBE_TIMEOUT.min(timeout), security)?;
            survey.wait(|survey| survey.probe_of(node).is_some());
            let mut opened = survey.open(node);
            if opened.is_err() {
                survey.complete()?;
                opened = survey.open(node);
            }
            if let Some(split) = survey.split() {
                return Ok(Err(DebugError::SeveralClusters(split)));
            }

            let mut failures = survey.probes.iter().filter_map(|probe| probe.contact.as_ref().err());
            let is_slow = match &opened {
                Err(DebugError::NoEndpoint(_)) => failures.any(ContactError::is_timeout),
                Err(DebugError::NotSent { error, .. }) => error.is_timeout(),
                _ => false,
            };
            if !is_slow || began.elapsed() >= timeout {
                return Ok(opened.and_then(|port| {
                    port.set_timeout(timeout)?;
                    Ok(port)
                }));
            }
        }
    }

    /// The nodes at the endpoints. Silent endpoints are not waited for once a node has answered.
    pub fn first_nodes(&mut self) -> Vec<NodeId> {
        self.wait(|survey| survey.own().next().is_some());
        self.own().map(|(_, contact)| contact.hello.node).collect()
    }

    /// Learns the members, and dials those that are not among the endpoints.
    ///
    /// # Errors
    /// The system refuses a thread. [`WrongCluster`](crate::WrongCluster): nodes answer, but none of the pinned cluster.
    pub fn complete(&mut self) -> io::Result<()> {
        self.wait(|_| false);
        self.check_pin()?;

        for _ in 0..ROUNDS_MAX {
            self.ask_for_members()?;
            for (node, address) in self.members.clone() {
                if !address.is_empty() && self.probe_of(node).is_none() && self.probe_at(&address).is_none() {
                    self.dial(&address, false)?;
                }
            }
            self.wait(|_| false);
        }
        Ok(())
    }

    /// The members, after [`Survey::complete`].
    pub fn members(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The members that are known not to vote, after [`Survey::complete`].
    pub fn learners(&self) -> &[NodeId] {
        &self.learners
    }

    /// The endpoints at which no node answers, each with the reason.
    pub fn silent_endpoints(&self) -> Vec<String> {
        let failure = |probe: &Probe| Some(format!("{}: {}", probe.address, probe.contact.as_ref().err()?));
        self.endpoints().filter_map(failure).collect()
    }

    /// The endpoints whose nodes are no members, each with the reason.
    pub fn stray_endpoints(&self) -> Vec<String> {
        let stray = |probe: &Probe| Some(format!("{}: {}", probe.place(), self.why_stray(probe)?.reason));
        self.endpoints().filter_map(stray).collect()
    }

    /// Opens a session with a node, on the ways that are known so far.
    ///
    /// # Errors
    /// There is no such node, or it cannot be reached.
    pub fn open(&self, node: NodeId) -> Result<DebugPort, DebugError> {
        if self.own().next().is_none() {
            return Err(DebugError::NoEndpoint(self.silent_endpoints().join("; ")));
        }
        if self.probe_of(node).is_none() && !self.members.contains_key(&node) {
            let members = self.members();
            return Err(DebugError::NoSuchNode { node, members });
        }
        let opened = self.routes(node).open();
        opened.map_err(|error| DebugError::NotSent { node, error })
    }

    /// The status of each endpoint in their order, and then of the other members.
    pub fn statuses(mut self) -> io::Result<Vec<NodeStatus>> {
        self.complete()?;
        let answers =
            in_parallel(&mut self.probes, |probe| probe.contact.as_mut().map_err(|error| error.clone())?.status())?;
        let mut rows = self.rows(answers);

        // Members that no probe has reached are asked through other nodes.
        let unreached = rows.iter_mut().filter_map(|row| {
            let node = row.id.filter(|node| row.stray.is_none() && self.probe_of(*node).is_none())?;
            Some((self.routes(node), row))
        });
        for group in unreached.collect::<Vec<_>>().chunks_mut(RELAYS_MAX) {
            in_parallel(group, |(routes, row)| row.relay(routes))?;
        }

        // A member with an unknown address is probably one of the silent endpoints, and is not listed twice.
        let is_unplaced = |row: &NodeStatus| row.address.is_empty() && row.answer.is_err();
        let unplaced = rows.iter().filter(|row| is_unplaced(row)).count();
        let unidentified = rows.iter().filter(|row| row.id.is_none()).count();
        if unplaced <= unidentified {
            rows.retain(|row| !is_unplaced(row));
        }
        Ok(rows)
    }

    /// One row for each endpoint, and then one for each other member, by id. `answers` has one entry for each probe.
    fn rows(&self, answers: Vec<Result<Value, ContactError>>) -> Vec<NodeStatus> {
        let mut rows = Vec::new();
        for (probe, answer) in self.probes.iter().zip(answers) {
            let id = match &probe.contact {
                Ok(contact) => Some(contact.hello.node),
                Err(_) => self
                    .members()
                    .into_iter()
                    .find(|node| self.members[node] == probe.address && self.probe_of(*node).is_none()),
            };
            let is_first_way = id.and_then(|id| self.probe_of(id)).is_some_and(|first| std::ptr::eq(first, probe));
            let stray = self.why_stray(probe);
            let is_listed = probe.is_endpoint || (is_first_way && stray.is_none());
            if !is_listed {
                continue;
            }

            // If the endpoint's name leads to several nodes, show the address that this node advertises instead. That
            // does not apply to a stray node, because another cluster may advertise the same names.
            let address = match &probe.contact {
                Ok(Contact { hello, .. })
                    if probe.resolved.is_some() && stray.is_none() && !hello.advertise.is_empty() =>
                {
                    hello.advertise.clone()
                }
                _ => probe.place(),
            };
            rows.push(NodeStatus { stray, ..NodeStatus::new(id, &address, answer) });
        }

        for (node, address) in &self.members {
            if !rows.iter().any(|row| row.id == Some(*node) && row.stray.is_none()) {
                rows.push(NodeStatus::new(Some(*node), address, Err(self.why_unreached(*node))));
            }
        }

        rows[self.endpoints().count()..].sort_by_key(|row| row.id);
        rows
    }

    /// Adds a probe of `address`, which connects on a thread of its own.
    fn dial(&mut self, address: &str, is_endpoint: bool) -> io::Result<()> {
        let index = self.probes.len();
        let to = address.to_owned();
        let sender = self.arrivals.0.clone();
        let timeout = self.timeout;
        let security = self.security.clone();
        thread::Builder::new().name("probe".into()).spawn(move || {
            let _ = sender.send((index, Contact::open_all(&to, timeout, &security))); // fails if the survey has ended
        })?;

        self.pending += 1;
        self.probes.push(Probe {
            dial: index,
            address: address.to_owned(),
            resolved: None,
            is_endpoint,
            is_asked: false,
            contact: Err(ContactError::new(ErrorKind::WouldBlock, "no answer yet")),
        });
        Ok(())
    }

    /// Collects the results of the probes until all have arrived. Once `is_enough` holds, the remaining probes get only
    /// a short time, as in a census. They could still show that the first answers came from the wrong cluster.
    fn wait(&mut self, is_enough: impl Fn(&Survey) -> bool) {
        #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
        let began = Instant::now();
        let mut end = None;
        while self.pending > 0 {
            let waited = began.elapsed();
            if end.is_none() && is_enough(self) {
                end = Some(waited + waited.max(self.timeout / 4));
            }

            let arrival = match end {
                Some(end) => self.arrivals.1.recv_timeout(end.saturating_sub(waited)).ok(),
                None => self.arrivals.1.recv().ok(),
            };
            let Some(arrival) = arrival else { return };
            self.on_arrival(arrival);
        }
    }

    /// Records the result of a dial. A name that leads to several nodes becomes one probe for each.
    fn on_arrival(&mut self, (dial, result): Arrival) {
        self.pending -= 1;
        let index = self.probes.iter().position(|probe| probe.dial == dial);
        let index = index.expect("each dial has a probe");
        let contacts = match result {
            Ok(contacts) => contacts,
            Err(error) => {
                self.probes[index].contact = Err(error);
                return;
            }
        };

        let dialled = self.probes.remove(index);
        let are_several = contacts.len() > 1;
        let probes = contacts.into_iter().map(|(resolved, contact)| Probe {
            address: dialled.address.clone(),
            resolved: are_several.then_some(resolved),
            contact: Ok(contact),
            ..dialled
        });
        self.probes.splice(index..index, probes);
    }

    /// Asks each node of this cluster for the member list, unless it was asked before. The newest configuration counts.
    fn ask_for_members(&mut self) -> io::Result<()> {
        let are_own: Vec<bool> = self.probes.iter().map(|probe| self.is_own(probe)).collect();
        let unasked = self.probes.iter_mut().zip(are_own);
        let mut unasked: Vec<_> = unasked.filter(|(probe, is_own)| *is_own && !probe.is_asked).collect();
        let lists = in_parallel(&mut unasked, |(probe, _)| {
            probe.is_asked = true;
            probe.contact.as_mut().ok()?.node_list()
        })?;

        for list in lists.into_iter().flatten() {
            if Some(list.config) > self.config {
                let learners = list.nodes.iter().filter(|record| record.role == NodeRole::Learner);
                self.learners = learners.map(|record| record.node).collect();
            }
            let nodes = list.nodes.into_iter().map(|record| (record.node, record.advertise));
            self.learn(Some(list.config), nodes);
        }

        if self.config.is_none() {
            // No node gave a list: the first release has no `nodes` request, and later ones refuse it without a user.
            // But each HELLO has the members' ids, without their addresses.
            let known: Vec<_> = self.own().map(|(_, contact)| contact.member_ids()).collect();
            for (config, ids) in known {
                self.learn(config, ids.into_iter().map(|node| (node, String::new())));
            }
        }
        Ok(())
    }

    fn learn(&mut self, config: Option<u64>, nodes: impl Iterator<Item = (NodeId, String)>) {
        if config < self.config {
            return;
        }
        if config > self.config {
            self.config = config;
            self.members = BTreeMap::new();
        }

        for (node, address) in nodes {
            let known = self.members.entry(node).or_default();
            if known.is_empty() {
                *known = address;
            }
        }
    }

    fn endpoints(&self) -> impl DoubleEndedIterator<Item = &Probe> {
        self.probes.iter().filter(|probe| probe.is_endpoint)
    }

    /// The cluster at each endpoint that has answered.
    fn clusters(&self) -> impl DoubleEndedIterator<Item = (String, &Cluster)> {
        self.endpoints().filter_map(|probe| Some((probe.place(), &probe.contact.as_ref().ok()?.cluster)))
    }

    /// The pinned cluster, or else the founded cluster of most endpoints; in a tie, the first.
    fn cluster(&self) -> Option<&Cluster> {
        let clusters = || self.clusters().map(|(_, cluster)| cluster);
        let weight = |cluster: &&Cluster| (cluster.id != 0, clusters().filter(|other| other == cluster).count());
        let allowed = clusters().filter(|cluster| cluster.refusal(&self.security).is_none());
        allowed.rev().max_by_key(weight)
    }

    fn check_pin(&self) -> io::Result<()> {
        let refusals = self.clusters().map(|(_, cluster)| cluster.refusal(&self.security));
        let refusals: Option<Vec<_>> = refusals.collect();
        match refusals.into_iter().flatten().max_by_key(|wrong| wrong.found) {
            Some(wrong) => Err(io::Error::new(ErrorKind::InvalidData, wrong)),
            None => Ok(()),
        }
    }

    /// Describes the clusters if a census would choose none. A table can show them all, but a command must not go to
    /// whichever is listed first.
    fn split(&self) -> Option<String> {
        let mut found: BTreeMap<ClusterId, Vec<String>> = BTreeMap::new();
        for (address, cluster) in self.clusters() {
            if let (Some(id), None) = (ClusterId::new(cluster.id), cluster.refusal(&self.security)) {
                found.entry(id).or_default().push(address);
            }
        }
        let has_majority = 2 * found.values().map(Vec::len).max()? > self.endpoints().count();
        (found.len() > 1 && !has_majority).then(|| describe_split(found.into_iter()))
    }

    /// Whether a node of the cluster has answered. One without a cluster id could belong to any, so it counts only if
    /// the user has named it.
    fn is_own(&self, probe: &Probe) -> bool {
        let (Ok(Contact { cluster, .. }), Some(own)) = (&probe.contact, self.cluster()) else {
            return false;
        };
        cluster == own || (probe.is_endpoint && cluster.id == 0 && cluster.name == own.name)
    }

    fn own(&self) -> impl Iterator<Item = (&Probe, &Contact)> {
        let own = self.probes.iter().filter(|probe| self.is_own(probe));
        own.filter_map(|probe| Some((probe, probe.contact.as_ref().ok()?)))
    }

    fn probe_of(&self, node: NodeId) -> Option<&Probe> {
        let found = self.own().find(|(_, contact)| contact.hello.node == node);
        found.map(|(probe, _)| probe)
    }

    fn probe_at(&self, address: &str) -> Option<&Probe> {
        self.probes.iter().find(|probe| probe.address == address)
    }

    fn why_stray(&self, probe: &Probe) -> Option<Stray> {
        let Contact { hello, cluster, .. } = probe.contact.as_ref().ok()?;
        let id = hello.node.0;
        if !self.is_own(probe) {
            return Some(Stray {
                reason: format!("node {id} of another cluster ({cluster})"),
                is_second_process: false,
            });
        }
        let first = self.probe_of(hello.node)?;
        if first.contact.as_ref().ok()?.hello.start != hello.start {
            let reason = format!("a second process with id {id}; the first is at {}", first.place());
            return Some(Stray { reason, is_second_process: true });
        }
        let is_removed = self.config.is_some() && !self.members.contains_key(&hello.node);
        is_removed.then(|| Stray { reason: format!("node {id} is not a member"), is_second_process: false })
    }

    /// Why no probe has reached a member.
    fn why_unreached(&self, node: NodeId) -> ContactError {
        let Some(probe) = self.members.get(&node).and_then(|address| self.probe_at(address)) else {
            return ContactError::new(ErrorKind::NotFound, "its address is not known");
        };
        match &probe.contact {
            Err(error) => error.clone(),
            Ok(contact) => {
                let other = self.why_stray(probe);
                let other = other.map_or_else(|| format!("node {}", contact.hello.node.0), |stray| stray.reason);
                ContactError::leads_elsewhere(format!("{} leads to {other}", probe.address))
            }
        }
    }

    fn routes(&self, node: NodeId) -> Routes {
        let entry =
            |(probe, contact): (&Probe, &Contact)| Entry { address: probe.place(), cluster: contact.cluster.clone() };
        let direct = self.own().find(|(_, contact)| contact.hello.node == node);
        let can_relay = |(_, contact): &(_, &Contact)| contact.hello.node != node;
        Routes {
            node,
            direct: direct.map(entry).ok_or_else(|| self.why_unreached(node)),
            relays: self.own().filter(can_relay).map(entry).collect(),
            timeout: self.timeout,
            security: self.security.clone(),
        }
    }
}

impl Probe {
    /// The address that leads to this node.
    fn place(&self) -> String {
        self.resolved.map_or_else(|| self.address.clone(), |resolved| resolved.to_string())
    }
}

impl NodeStatus {
    fn new(id: Option<NodeId>, address: &str, answer: Result<Value, ContactError>) -> NodeStatus {
        NodeStatus { id, address: address.to_owned(), answer: answer.map_err(NoStatus::from), via: None, stray: None }
    }

    /// The answer, decoded.
    pub fn view(&self) -> Result<StatusView, NoStatus> {
        self.answer.as_ref().map(StatusView::from_json).map_err(NoStatus::clone)
    }

    /// Whether another process with this node's id has answered, too, and counts as the node.
    pub fn is_second_process(&self) -> bool {
        self.stray.as_ref().is_some_and(|stray| stray.is_second_process)
    }

    /// Asks through another node, because the address has failed.
    fn relay(&mut self, routes: &Routes) {
        let status = |mut port: DebugPort| Ok((port.json("status").map_err(DebugError::into_cause)?, port.via()));
        match routes.open().and_then(status) {
            Ok((status, via)) => self.via = via.zip(std::mem::replace(&mut self.answer, Ok(status)).err()),
            Err(error) => self.answer = Err(error.into()),
        }
    }
}

/// Runs `work` on all items at once, and returns the results in their order.
fn in_parallel<T: Send, R: Send>(items: &mut [T], work: impl Fn(&mut T) -> R + Sync) -> io::Result<Vec<R>> {
    thread::scope(|scope| {
        let work = &work;
        let threads = items.iter_mut();
        let threads = threads.map(|item| thread::Builder::new().spawn_scoped(scope, move || work(item)));
        let threads = threads.collect::<io::Result<Vec<_>>>()?.into_iter();
        let results = threads.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        Ok(results.collect())
    })
}

#[cfg(test)]
mod tests;
