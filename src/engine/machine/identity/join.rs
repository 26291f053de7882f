//! A node with `--join`: what it concludes from a survey of its addresses, and whether it accepts `synod init`.
//!
//! A *survey* asks each address of `--join` which node is there.
//!
//! A node with `--join` never makes up a roster. It takes one from a founded peer, or from an operator's request, and
//! then confirms it like any founder (`founding`). Invariants:
//! * `found-only-by-init`: A node with `--join` founds a cluster only with a roster that a request has named. The roster
//!   names each founder's incarnation, so an old request founds nothing once a founder has been emptied.
//! * `survey-before-init`: It accepts the request only if each of its addresses has answered since the request arrived,
//!   and none belongs to another cluster or founding. While it waits, its own answers to surveys list the request's
//!   founders. So if two nodes that know each other's addresses get different requests, at least one sees the other's.
//! * `empty-node-takes-no-running-id`: An empty node connects to no cluster in which it sees a node with its id running. It
//!   would otherwise recover, and so supersede that node.
//! * `later-roster-keeps-founders`: A roster replaces another only if it has all of its nodes. One of them may have
//!   founded the first cluster, and then confirms no other.
//!
//! # Why a request founds at most one store
//!
//! Suppose that A, B and C found a cluster, but A crashes before it learns that the founding is complete. B and C serve
//! clients, and later lose their disks. When A returns, it still has the request to found a cluster with B and C. If
//! ids were enough, the three would now found an empty store. But the emptied B and C have new incarnations, so they do
//! not match the request (`a_node_that_missed_the_end_of_a_founding_founds_nothing_by_itself_or_without_its_peers`).
//!
//! Two commands at once cannot both succeed on a common node, because a roster needs the confirmation of all its nodes
//! (`later-roster-keeps-founders`). Commands without a common node can detect each other only through `--join`
//! (`survey-before-init`).
//!
//! Not here: sending probes (`connections::survey`), and replying to the request (`machine::init`).

use super::members::config_of;
use super::{Identity, Origin, Records};
use crate::machine::refusals::names;
use crate::machine::survey::Survey;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::NodeId;
use synod_proto::voter_code::VoterCode;
use synod_proto::wire::hello::{FEATURE_JOIN, FEATURE_LOST_STATE, Hello, HelloKind, NodeHello};
use synod_proto::wire::{InitRequest, RosterEntry};

/// Why a node does not accept a request to found a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::machine) enum InitRefusal {
    /// The same request may succeed later.
    NotYet(String),
    /// An operator must act.
    Final(String),
}

/// The state of a node with `--join`.
#[derive(Debug, Default)]
pub(super) struct Join {
    /// The number of requests to found a cluster that have needed a survey.
    demand: u64,
    /// `survey-before-init`: the founders of the request that waits for one.
    requested: Option<Vec<NodeId>>,
    has_surveyed: bool,
    /// An address that did not answer in the last survey, with the reason.
    silent: Option<String>,
    /// A founded node whose configuration lists this unfounded one, by the last survey.
    invited_by: Option<NodeId>,
    /// `empty-node-takes-no-running-id`: the address of a running member that has this node's id.
    rival: Option<String>,
    /// See [`Identity::join_addresses`].
    addresses: Vec<(Option<NodeId>, String)>,
}

impl Identity {
    /// `Some` while this node needs surveys: it has `--join`, and lacks a cluster or a peer. The number changes when it
    /// needs one at once.
    pub fn survey_demand(&self) -> Option<u64> {
        let join = self.join.as_ref()?;
        let has_peers = || self.dial_list().keys().all(|peer| self.links.connected().contains(peer));
        let has_joined = self.founding.has_founded() && self.is_member() && has_peers();
        (!has_joined || join.requested.is_some()).then_some(join.demand)
    }

    /// Whether it is too early for a link with the sender of a HELLO: neither node is founded, and one of them waits for
    /// `synod init`. That happens in every founding, because the request reaches one node after the other.
    pub(crate) fn is_early_for(&self, hello: &Hello) -> bool {
        let HelloKind::Node(peer) = &hello.kind else {
            return false;
        };
        let waits_here = self.join.is_some() && self.founding.roster().is_empty();
        let waits_there = hello.features & FEATURE_JOIN != 0 && peer.roster.is_empty();
        let may_be_peer = hello.cluster_name == self.info.cluster_name && peer.node != self.info.node;
        may_be_peer && !peer.founded && !self.founding.has_founded() && (waits_here || waits_there)
    }

    /// The address at which this node expects each peer, for the answer to a probe.
    pub fn peer_addresses(&self) -> impl Iterator<Item = (NodeId, String)> {
        self.members.peer_addresses()
    }

    /// The address of the open link to `peer`, if it is only a guess. After a restart, this node may not find it again.
    pub fn guessed_link(&self, peer: NodeId) -> Option<&str> {
        if self.is_connected(peer) { self.members.guessed_link(peer) } else { None }
    }

    /// Whether this node can send to `peer`.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.links.connected().contains(&peer)
    }

    /// The ids that HELLO lists: the cluster that this node is about to found, or would found with an empty directory.
    pub(super) fn announced_list(&self) -> Vec<NodeId> {
        match &self.join {
            // The leader changes the voters only if each lists a majority of them (`list-has-majority`).
            Some(_) if self.is_founded() => BTreeSet::from_iter(self.members.own().members()).into_iter().collect(),
            Some(Join { requested: Some(founders), .. }) => founders.clone(),
            _ => self.founding.listed().iter().copied().collect(),
        }
    }

    /// Takes addresses, and news of the members, from the nodes that are or may become this node's peers.
    pub(in crate::machine) fn on_survey(&mut self, survey: &Survey) {
        let own = self.info.node;
        let is_founded = self.founding.has_founded();
        let mut found: BTreeMap<NodeId, Vec<&str>> = BTreeMap::new();
        let mut invited = BTreeSet::new();
        let mut hints = Vec::new();
        self.weakness = None;
        self.excluded_by = None;

        for (probe, answer, peer) in survey.answers() {
            if peer.node == own || self.is_stranger(&answer.hello, peer) {
                continue;
            }
            self.weakness = self.weakness.or(self.own_weakness(&answer.hello, peer));
            let addresses = found.entry(peer.node).or_default();
            addresses.extend([peer.advertise.as_str(), probe.address.as_str()]);

            // A founded node takes second-hand addresses only from founded peers, because only those have shown that
            // they belong to its cluster.
            if peer.founded || !is_founded {
                hints.extend(&answer.addresses);
            }
            if !is_founded && peer.founded && config_of(peer).lists(own) {
                invited.insert(peer.node);
            } else {
                self.on_excluded(&answer.hello);
            }
        }
        for (node, address) in hints {
            found.entry(*node).or_default().push(address);
        }

        // A node without any state must not join under an id that a running member uses, so it then ignores all
        // invitations.
        let is_empty = self.founding.roster().is_empty() && self.lost_state().is_none();
        let rival = if is_empty {
            survey.running_member(own, &self.info.cluster_name)
        } else {
            None
        };
        if rival.is_some() {
            invited.clear();
        }

        if let Some(join) = &mut self.join {
            join.rival = rival;
            join.has_surveyed = true;
            join.silent = survey.silent();
            join.invited_by = invited.first().copied();
            join.addresses = survey.addresses();
        }
        self.members.discover(found, invited);
    }

    /// Checks a request to found a cluster against this node's own state. Returns true if a survey is needed, whose
    /// result goes to [`Identity::end_init`]. Returns false if this node has that roster already.
    pub(in crate::machine) fn begin_init(&mut self, request: &InitRequest) -> Result<bool, InitRefusal> {
        let roster = request.roster();
        if self.join.is_some() && self.founding.roster() == roster {
            if !request.is_trial && self.members.newest().number <= 1 {
                self.members.set_list(&request.founders); // a restart may have lost the addresses
            }
            return Ok(false);
        }

        self.check_roster(&roster).map_err(InitRefusal::Final)?;
        let join = self.join.as_mut().expect("the roster passes only with --join");
        if join.requested.is_some() {
            return Err(InitRefusal::NotYet("it is checking another `synod init`".into()));
        }
        join.requested = Some(roster.iter().map(|entry| entry.node).collect());
        // The new number asks for a new survey, and tells its result from those of earlier ones.
        join.demand += 1;
        Ok(true)
    }

    /// Whether a request to found a cluster waits for a survey.
    pub fn is_checking_init(&self) -> bool {
        self.join.as_ref().is_some_and(|join| join.requested.is_some())
    }

    /// Whether this survey began after the request that waits for one.
    pub(in crate::machine) fn is_survey_for_init(&self, survey: &Survey) -> bool {
        self.is_checking_init() && self.survey_demand() == Some(survey.demand)
    }

    /// Decides on the request. Returns the records that take its roster.
    pub(in crate::machine) fn end_init(
        &mut self,
        request: &InitRequest,
        survey: &Survey,
        written: u64,
    ) -> Result<Records, InitRefusal> {
        if let Some(join) = &mut self.join {
            join.requested = None;
        }

        let roster = request.roster();
        if self.founding.roster() == roster {
            return Ok(Records::new()); // a founded peer has supplied this roster meanwhile
        }
        self.check_roster(&roster).map_err(InitRefusal::Final)?;

        for (probe, answer, peer) in survey.answers() {
            let checked = self.check_neighbour(&roster, &answer.hello, peer);
            checked.map_err(|why| InitRefusal::Final(format!("its --join address {} {why}", probe.place())))?;
        }
        if let Some(silent) = survey.silent() {
            return Err(InitRefusal::NotYet(format!(
                "its --join address {silent}; a cluster may live there, so start that node, or correct --join"
            )));
        }

        if request.is_trial {
            return Ok(Records::new());
        }
        self.members.set_list(&request.founders);
        Ok(self.hold_roster(roster, written))
    }

    /// Whether this node's own state lets it take `roster` in place of the one that it has, if any.
    fn check_roster(&self, roster: &[RosterEntry]) -> Result<(), String> {
        let node = self.info.node;
        let own_id = self.cluster_id();
        let is_own = |entry: &RosterEntry| {
            (entry.node, entry.incarnation, entry.base) == (node, self.info.incarnation, self.info.base)
        };
        let is_kept = |founder: &NodeId| roster.iter().any(|entry| entry.node == *founder);

        if self.founding.has_founded() {
            Err(format!("it belongs to cluster {own_id:016x} already: check `synod status`"))
        } else if self.join.is_none() {
            Err("it runs with --cluster, and initializes a cluster by itself: restart it with --join instead".into())
        } else if self.lost_state().is_some() || matches!(self.origin, Origin::Cluster(_)) {
            Err("it was a member of a cluster, and waits to recover: run `synod doctor`".into())
        } else if !roster.iter().any(is_own) {
            Err(format!("the request names a different data directory from that of {node}: run `synod init` again"))
        } else if !self.founding.listed().iter().all(is_kept) {
            Err(format!(
                "an earlier `synod init` has begun a cluster of {}: repeat that one, or move the data directories aside",
                names(self.founding.listed())
            ))
        } else {
            Ok(())
        }
    }

    /// Checks that the node at one of the `--join` addresses does not contradict founding a cluster with `roster`
    /// (`survey-before-init`). The error continues a sentence about the address of `peer`.
    fn check_neighbour(&self, roster: &[RosterEntry], hello: &Hello, peer: &NodeHello) -> Result<(), String> {
        let named = |node: NodeId| roster.iter().find(|entry| entry.node == node);
        let node = peer.node;
        if hello.cluster_name != self.info.cluster_name {
            let name = &hello.cluster_name;
            Err(format!("leads to a node with --cluster-name {name:?}: correct --join"))
        } else if peer.founded {
            Err(format!(
                "leads to {node} of cluster {:016x}: add nodes to that cluster with `synod members add`, or stop it and \
                 correct --join to initialize another",
                hello.cluster_id
            ))
        } else if hello.features & FEATURE_LOST_STATE != 0 {
            Err(format!("leads to {node}, which was a member of a cluster and waits to recover: run `synod doctor`"))
        } else if named(node).is_some_and(|entry| entry.incarnation != peer.incarnation) {
            Err(format!(
                "leads to a data directory of {node} other than the one in the request: keep one running, \
                 and run `synod init` again"
            ))
        } else if peer.listed.iter().any(|founder| named(*founder).is_none()) {
            Err(format!(
                "leads to {node}, which is initializing a cluster of {}: initialize only one, by repeating one `synod init`",
                names(&peer.listed)
            ))
        } else if peer.base.slot.0 > 0 && peer.base != self.info.base {
            Err(format!(
                "leads to {node}, which holds a backup of slot {}: restore all nodes of the new cluster from one backup",
                peer.base.slot
            ))
        } else {
            Ok(())
        }
    }

    /// The addresses of `--join`, each with the id of the node that answered there in the last survey, if any. After a
    /// loss of state, this includes the peers that remember this node, because they may hold the only copy of the data.
    /// `None` without `--join`.
    pub fn join_addresses(&self) -> Option<BTreeSet<(Option<NodeId>, String)>> {
        let surveyed = self.join.as_ref()?.addresses.iter().cloned();
        let witnesses = self.witnesses().into_iter().flat_map(|(met, _)| met);
        Some(surveyed.chain(witnesses.map(|peer| (Some(peer), self.address_of(peer).to_string()))).collect())
    }

    /// Whether a survey has ended since the start.
    pub(in crate::machine) fn has_surveyed(&self) -> bool {
        self.join.as_ref().is_some_and(|join| join.has_surveyed)
    }

    /// What a node with `--join` waits for until it has a cluster, or why a cluster refuses any new node as insecure.
    pub(in crate::machine) fn why_waiting(&self) -> Option<String> {
        if self.founding.has_founded() {
            return None;
        }
        if let Some(weakness) = self.weakness {
            return Some(format!("it {}", weakness.problem()));
        }

        let join = self.join.as_ref()?;

        if let Some(address) = &join.rival {
            return Some(format!(
                "a member with its id runs at {address}: give this node a new id and run `synod members add`, or stop \
                 that one to replace it"
            ));
        }

        let silent = join.silent.as_ref().map_or(String::new(), |silent| format!("; {silent}"));
        Some(match (self.origin, join.invited_by, self.excluded_by) {
            (Origin::Backup(base), Some(peer), _) | (Origin::Backup(base), _, Some(peer))
                if self.founding.roster().is_empty() =>
            {
                format!(
                    "it holds a backup of slot {}, but {peer} at its --join addresses has a cluster: run `synod doctor`",
                    base.slot
                )
            }
            (_, Some(peer), _) => format!("it is a member of the cluster of {peer}, and is connecting to it"),
            (_, _, Some(peer)) => format!("it is not a member of the cluster of {peer}: `synod members add` adds it"),
            _ if !self.founding.roster().is_empty() => format!(
                "`synod init` has begun a cluster of {}: if it has ended, run it again",
                names(self.founding.listed())
            ),
            (Origin::Backup(base), ..) => {
                format!("it holds a backup of slot {}, and waits for `synod init --restored`{silent}", base.slot)
            }
            _ => format!(
                "it waits for a cluster: start the nodes that have the data, restore a backup, or initialize an empty \
                 store with `synod init`{silent}"
            ),
        })
    }

    /// A message for the operator: why this node is not founded.
    pub(in crate::machine) fn why_unfounded(&self) -> (VoterCode, String) {
        if let Some(words) = self.why_waiting() {
            let has_rival = self.join.as_ref().is_some_and(|join| join.rival.is_some());
            let code = if has_rival { VoterCode::IdInUse } else { VoterCode::NoCluster };
            return (code, words);
        }

        let words = match self.origin {
            Origin::Backup(base) => format!(
                "it holds a backup of slot {}, which begins a new cluster once all listed nodes are restored from it",
                base.slot
            ),
            Origin::Empty | Origin::Cluster(_) => match self.excluded_by {
                Some(peer) => format!("it is not a member of the cluster of {peer}: `synod members add` adds it"),
                None => "it has no cluster yet, and waits for the other listed nodes".into(),
            },
        };
        (VoterCode::NoCluster, words)
    }

    /// The feature bits that describe a node with `--join`.
    pub(super) fn join_features(&self) -> u64 {
        match (&self.join, self.lost_state()) {
            (None, _) => 0,
            (Some(_), None) => FEATURE_JOIN,
            (Some(_), Some(_)) => FEATURE_JOIN | FEATURE_LOST_STATE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{Answer, Probe, Settings};

    fn waiting(id: u16) -> Identity {
        Identity::new(&Settings::new(NodeId(id), Vec::new()))
    }

    fn request(nodes: &[&Identity]) -> InitRequest {
        let founder = |of: &&Identity| {
            let node = of.info.node;
            let incarnation = of.info.incarnation;
            let base = of.info.base;
            let entry = RosterEntry { node, incarnation, base };
            (entry, format!("{node}:7001"))
        };
        InitRequest { is_trial: false, founders: nodes.iter().map(founder).collect() }
    }

    /// One name, and who answers at each of its addresses.
    fn survey(addresses: &[(&str, Option<&Identity>)]) -> Survey {
        let answer = |node: &Identity| Answer::from(node.hello_to(None));
        let probe = |(address, node): &(&str, Option<&Identity>)| Probe {
            name: "all:7001".into(),
            address: (*address).into(),
            result: node.map(answer).ok_or("connection refused".into()),
        };
        let probes = addresses.iter().map(probe).collect();
        Survey { demand: 0, probes }
    }

    fn init(node: &mut Identity, request: &InitRequest, survey: &Survey) -> Result<Records, InitRefusal> {
        node.begin_init(request)?;
        node.end_init(request, survey, 0)
    }

    #[test]
    fn every_address_of_a_name_must_answer_in_one_family() {
        let peer = waiting(2);
        let up = Some(&peer);
        let down = None;
        let [v4, other, v6] = ["10.0.0.2:7001", "10.0.0.3:7001", "[::2]:7001"];
        for (addresses, is_accepted) in [
            (&[(v4, up), (other, up)][..], true),
            (&[(v4, up), (other, down)], false),
            (&[(v4, up), (v6, down)], true),
            (&[(v4, up), (other, down), (v6, down)], false),
            (&[(v4, down), (v6, down)], false),
        ] {
            let mut node = waiting(1);
            let request = request(&[&node]);
            match init(&mut node, &request, &survey(addresses)) {
                Ok(_) => assert!(is_accepted && node.founding.has_founded()),
                Err(refusal) => assert!(!is_accepted && matches!(refusal, InitRefusal::NotYet(_))),
            }
        }
    }

    #[test]
    fn a_node_that_missed_the_end_of_a_founding_founds_nothing_by_itself_or_without_its_peers() {
        let mut node = waiting(1);
        let first = waiting(2);
        let both = request(&[&node, &first]);
        let alone = request(&[&node]);
        init(&mut node, &both, &survey(&[])).expect("it waits");
        let refusal = init(&mut node, &alone, &survey(&[])).expect_err("n2 may have founded the first");
        assert!(matches!(refusal, InitRefusal::Final(why) if why.contains("has begun a cluster of n1 n2")));

        // Even with --cluster, an emptied n2 gets no roster that names it.
        let mut settings = Settings::new(NodeId(2), vec![NodeId(1), NodeId(2)]);
        settings.incarnation.token += 1;
        let emptied = Identity::new(&settings);
        assert_eq!(node.on_hello(NodeId(2), &emptied.hello_to(Some(NodeId(1))), true, 1), []);
        assert_eq!(node.founding.roster(), both.roster());
        settings.nodes.clear();
        let late = init(&mut Identity::new(&settings), &both, &survey(&[]));
        assert!(matches!(late, Err(InitRefusal::Final(why)) if why.contains("a different data directory")));
    }
}
