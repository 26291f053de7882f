//! What this node knows about the members: its own configuration, those that peers announce, and which peers to dial.
//!
//! Invariant:
//! * `newer-configuration-decides-links`: Two nodes of a cluster connect if the newer configuration lists the node that is
//!   behind, or if the same one lists both. So a returning member accepts peers that it never knew, and a removed node
//!   serves the log but receives none.
//!
//! A node fetches the log from a peer that announces a later configuration, but an announcement never changes who
//! votes. Its sender may be the only node that knows the last slot of the old configuration to be chosen, and may die.
//! The old voters must then choose that slot again (`announcement_changes_no_voter`).
//!
//! Removed nodes may hold the only copies of the log until the new voters have chosen their first entry. Only then is a
//! change *complete*.
//!
//! Not here: who votes (`paxos::replica::reconfiguration`), and which changes a leader proposes (`machine::members`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::time::Time;
use synod_paxos::{Announcement, Configuration, Incarnation, NodeId};
use synod_proto::wire::RosterEntry;
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::members::split_port;

/// A connection that a switch has made unwanted stays open this long. Its requests finish meanwhile, and a removed node
/// learns of its removal.
const LINGER: Duration = Duration::from_secs(1);
/// The number that stands for `--cluster`, before a node has a roster.
const UNFOUNDED: u64 = 0;

/// Maximum number of addresses of one peer that are kept from a survey.
const DISCOVERED_MAX: usize = 4;

/// The peers that a node dials, each with the addresses to try in turn.
pub type DialList = BTreeMap<NodeId, Vec<Arc<str>>>;

#[derive(Debug)]
pub(in crate::machine) struct Members {
    node: NodeId,
    /// The configuration that this node has applied.
    own: Announcement,
    /// The incarnation of this node that `own` names; `None` in configuration 1, and for a learner.
    named: Option<Incarnation>,
    /// The newest configuration that it has heard of, its own included.
    newest: Announcement,
    /// The nodes in `--cluster` or in `synod init`, with their addresses.
    listed: BTreeMap<NodeId, Arc<str>>,
    /// The addresses that surveys of `--join` have found.
    discovered: DialList,
    /// Founded nodes that list this one, which has no roster yet.
    inviting: BTreeSet<NodeId>,
    /// The addresses in its own configuration.
    configured: BTreeMap<NodeId, Arc<str>>,
    /// The addresses that peers advertise in HELLO.
    advertised: BTreeMap<NodeId, Arc<str>>,
    /// The address of the last link that this node dialled to each peer.
    reached: BTreeMap<NodeId, Arc<str>>,
    /// For each member, a lower bound of the configuration that added it.
    added_in: BTreeMap<NodeId, u64>,
    peers: BTreeMap<NodeId, Peer>,
    /// When the connections with these peers are closed.
    closing: BTreeMap<NodeId, Time>,
    dial_list: Arc<DialList>,
    /// Whether `closing` and `dial_list` must be computed again.
    has_changed: bool,
}

/// What a peer said last.
#[derive(Debug)]
struct Peer {
    config: Announcement,
    /// `None`: it has `--join`.
    listed: Option<Vec<NodeId>>,
}

/// The configuration of the sender of a HELLO.
pub(super) fn config_of(hello: &NodeHello) -> Announcement {
    match &hello.config {
        _ if !hello.founded => Announcement::default(),
        Some(config) => config.clone(),
        None => Announcement::founding(hello.roster.iter().map(|entry| entry.node).collect()),
    }
}

impl Members {
    /// `listed` are the nodes in `--cluster`, and `addresses` are their addresses, as far as they have any.
    pub(super) fn new(node: NodeId, listed: &BTreeSet<NodeId>, addresses: &BTreeMap<NodeId, String>) -> Members {
        let own = Announcement {
            number: UNFOUNDED,
            ..Announcement::founding(BTreeSet::from([node]).union(listed).copied().collect())
        };
        let address_of = |node: &NodeId| addresses.get(node).map_or_else(Arc::default, |text| text.as_str().into());

        let mut members = Members {
            node,
            newest: own.clone(),
            own,
            named: None,
            listed: listed.iter().map(|node| (*node, address_of(node))).collect(),
            discovered: DialList::new(),
            inviting: BTreeSet::new(),
            configured: BTreeMap::new(),
            advertised: BTreeMap::new(),
            reached: BTreeMap::new(),
            added_in: BTreeMap::new(),
            peers: BTreeMap::new(),
            closing: BTreeMap::new(),
            dial_list: Arc::default(),
            has_changed: false,
        };
        members.update_dial_list();
        members
    }

    pub(super) fn own(&self) -> &Announcement {
        &self.own
    }

    /// The newest configuration that this node has heard of.
    pub(in crate::machine) fn newest(&self) -> &Announcement {
        &self.newest
    }

    /// Whether the members are still those of `--cluster`.
    pub(super) fn are_listed_only(&self) -> bool {
        self.own.number == UNFOUNDED
    }

    /// What this node tells its peers; `None` in configuration 1, which the roster describes.
    pub(super) fn announcement(&self) -> Option<Announcement> {
        (self.own.number > 1).then(|| self.own.clone())
    }

    /// Whether this node is a member, as far as it has heard.
    pub(super) fn is_member(&self) -> bool {
        self.newest.lists(self.node)
    }

    /// Whether this node's configuration names this incarnation of it.
    pub(super) fn names(&self, own: Incarnation) -> bool {
        self.named == Some(own)
    }

    /// Whether the sender of a HELLO is in an earlier configuration.
    pub(super) fn is_ahead_of(&self, peer: &NodeHello) -> bool {
        config_of(peer).number < self.own.number
    }

    /// Whether the sender of a HELLO votes in a later configuration, which may name another incarnation of it.
    pub(super) fn is_later_voter(&self, peer: &NodeHello) -> bool {
        let config = peer.config.as_ref().filter(|config| config.number > self.own.number);
        config.is_some_and(|config| config.voters.contains(&peer.node))
    }

    /// A node with `--join` is about to found a cluster of these nodes.
    pub(super) fn expect_founders(&mut self, founders: &BTreeSet<NodeId>) {
        self.own.voters = founders.iter().copied().collect();
        if self.newest.number == UNFOUNDED {
            self.newest = self.own.clone();
        }
        self.has_changed = true;
    }

    /// Takes the addresses in a request to found a cluster.
    pub(super) fn set_list(&mut self, founders: &[(RosterEntry, String)]) {
        let founders = founders.iter();
        self.listed = founders.map(|(entry, at)| (entry.node, at.as_str().into())).collect();
        self.has_changed = true;
    }

    /// Takes the result of a survey. Earlier addresses of a peer stay until it is found again: the nodes that knew them
    /// may be gone.
    pub(super) fn discover(&mut self, found: BTreeMap<NodeId, Vec<&str>>, inviting: BTreeSet<NodeId>) {
        self.discovered.retain(|node, _| self.dial_list.contains_key(node));
        for (node, texts) in found {
            let mut addresses: Vec<Arc<str>> = Vec::new();
            for text in texts.into_iter().filter(|text| split_port(text).is_some()) {
                if addresses.len() < DISCOVERED_MAX && !addresses.iter().any(|known| **known == *text) {
                    addresses.push(text.into());
                }
            }
            self.discovered.insert(node, addresses);
        }

        self.inviting = inviting;
        self.has_changed = true;
    }

    /// The most likely address of each peer, in ascending order of id: that of the last link, if there was one. It may
    /// be an IP address that the peer's name does not stand for yet.
    pub(super) fn peer_addresses(&self) -> impl Iterator<Item = (NodeId, String)> {
        let best = |(node, dialled): (&NodeId, &Vec<Arc<str>>)| {
            Some((*node, self.reached.get(node).or(dialled.first())?.to_string()))
        };
        self.dial_list.iter().filter_map(best).take(MEMBERS_MAX)
    }

    /// A dial to `address` has reached `peer`.
    pub(in crate::machine) fn on_reached(&mut self, peer: NodeId, address: &str) {
        self.reached.insert(peer, address.into());
    }

    /// The address of this node's last link to a peer.
    pub(in crate::machine) fn reached_at(&self, peer: NodeId) -> Option<&str> {
        self.reached.get(&peer).map(|address| &**address)
    }

    /// The same, unless the address is only a guess from the source of the peer's connection. A guess is always numeric.
    pub(in crate::machine) fn listed_link(&self, peer: NodeId) -> Option<&str> {
        let is_listed = |at: &str| self.dial_list.get(&peer).into_iter().flatten().any(|listed| **listed == *at);
        self.reached_at(peer).filter(|at| is_listed(at) || at.parse::<std::net::SocketAddr>().is_err())
    }

    /// The same, if neither the operator nor the peer has named that address. It is then the source of the peer's
    /// connection, or comes from a survey, which passes on such sources too.
    pub(super) fn guessed_link(&self, peer: NodeId) -> Option<&str> {
        let at = self.reached.get(&peer)?;
        let is_named = [&self.listed, &self.configured, &self.advertised].iter().any(|all| all.get(&peer) == Some(at));
        (!is_named).then_some(at)
    }

    /// The address of a node in `--cluster` or in `synod init`.
    pub(in crate::machine) fn listed_address(&self, node: NodeId) -> Option<&str> {
        self.listed.get(&node).map(|address| &**address)
    }

    /// The addresses that surveys have found for a node. For this node, they are where its peers dial it.
    pub(in crate::machine) fn discovered_addresses(&self, node: NodeId) -> &[Arc<str>] {
        self.discovered.get(&node).map_or(&[], Vec::as_slice)
    }

    /// This node has the roster of a founded cluster.
    pub(super) fn found(&mut self, founders: Vec<NodeId>) {
        self.inviting.clear();
        self.set_own(Announcement::founding(founders));
    }

    /// This node has switched to `next`.
    pub(super) fn switch(&mut self, next: &Configuration) {
        let members = next.members.iter();
        self.configured = members.map(|member| (member.node, member.address.as_str().into())).collect();
        self.named = next.member(self.node).and_then(|own| own.incarnation);
        self.set_own(next.announcement());
    }

    /// The earliest configuration that may have made `node` a member. It may have been one before a removal.
    pub(super) fn added_in(&self, node: NodeId) -> u64 {
        self.added_in.get(&node).copied().unwrap_or(self.own.number + 1)
    }

    fn set_own(&mut self, own: Announcement) {
        self.added_in = own.members().map(|node| (node, self.added_in(node))).collect();
        self.hear_of(&own);
        self.own = own;
        self.has_changed = true;
    }

    /// Some node of this cluster is in `config`.
    pub(super) fn hear_of(&mut self, config: &Announcement) {
        if config.number > self.newest.number {
            self.newest = config.clone();
            self.has_changed = true;
        }
    }

    /// Forgets the configurations and addresses that founded peers have reported to this unfounded node.
    pub(super) fn forget_reports(&mut self) {
        self.peers.retain(|_, peer| peer.config.number == UNFOUNDED);
        self.advertised.retain(|node, _| self.peers.contains_key(node));
        self.newest = self.own.clone();
        self.has_changed = true;
    }

    /// An accepted HELLO. `joins`: its sender has `--join`.
    pub(super) fn on_hello(&mut self, hello: &NodeHello, joins: bool) {
        let config = config_of(hello);
        let listed = (!joins).then(|| hello.listed.clone());
        self.hear_of(&config);
        self.peers.insert(hello.node, Peer { config, listed });
        self.advertised.insert(hello.node, hello.advertise.as_str().into());
        self.has_changed = true;
    }

    /// A connected peer is in `config`. Returns whether it was in an earlier one.
    pub(in crate::machine) fn on_announcement(&mut self, from: NodeId, config: &Announcement) -> bool {
        self.hear_of(config);
        let behind = self.peers.get_mut(&from).filter(|peer| peer.config.number < config.number);
        let Some(peer) = behind else { return false };
        peer.config = config.clone();
        self.has_changed = true;
        true
    }

    /// The configuration that a peer announced last.
    pub(in crate::machine) fn config_at(&self, peer: NodeId) -> Option<&Announcement> {
        self.peers.get(&peer).map(|peer| &peer.config)
    }

    /// The ids in the `--cluster` of a peer, by its last HELLO.
    pub(super) fn listed_by(&self, peer: NodeId) -> Option<&[NodeId]> {
        self.peers.get(&peer)?.listed.as_deref()
    }

    /// Whether the last HELLO of any peer had no `--cluster`.
    pub(super) fn has_peer_without_list(&self) -> bool {
        self.peers.values().any(|peer| peer.listed.is_none())
    }

    /// `newer-configuration-decides-links`, for a peer in `config`.
    ///
    /// # Errors
    /// Which of the two nodes is no member.
    pub(super) fn admit(&self, peer: NodeId, config: &Announcement) -> Result<(), String> {
        if config.number <= self.own.number && !self.own.lists(peer) {
            return Err(not_a_member(peer, self.own.number));
        }
        if config.number >= self.own.number && !config.lists(self.node) && config.number != UNFOUNDED {
            return Err(not_a_member(self.node, config.number));
        }
        Ok(())
    }

    /// Where clients reach a node; empty if unknown.
    pub(super) fn address_of(&self, node: NodeId) -> Arc<str> {
        let known = [&self.advertised, &self.configured, &self.listed];
        let mut addresses = known.into_iter().filter_map(|known| known.get(&node));
        let discovered = || self.discovered.get(&node)?.first();
        let address = addresses.find(|address| !address.is_empty());
        address.or_else(discovered).cloned().unwrap_or_default()
    }

    /// The same `Arc` is returned until the list changes.
    pub(super) fn dial_list(&self) -> &Arc<DialList> {
        &self.dial_list
    }

    /// When [`Members::update`] closes the next connection.
    pub(in crate::machine) fn deadline(&self) -> Option<Time> {
        self.closing.values().copied().min()
    }

    /// Updates the dial list, and the times at which unwanted connections close. Returns the peers whose connections
    /// must close now, with the reason.
    pub(in crate::machine) fn update(&mut self, now: Time) -> Vec<(NodeId, String)> {
        if !std::mem::take(&mut self.has_changed) && self.deadline().is_none_or(|due| now < due) {
            return Vec::new();
        }

        let before = std::mem::take(&mut self.closing);
        let mut closed = Vec::new();
        for (node, peer) in &self.peers {
            let Err(reason) = self.admit(*node, &peer.config) else {
                continue;
            };
            let due = before.get(node).copied().unwrap_or(now + LINGER);
            if due <= now {
                closed.push((*node, reason));
            } else {
                self.closing.insert(*node, due);
            }
        }

        for (node, _) in &closed {
            self.peers.remove(node);
        }
        self.update_dial_list();
        closed
    }

    /// A node that is behind also dials peers that are ahead. One that is no member also dials all of `--cluster`: the
    /// members that it knows may be gone.
    fn update_dial_list(&mut self) {
        let is_ahead = |peer: &Peer| peer.config.number > self.own.number && peer.config.lists(self.node);
        let ahead = self.peers.iter().filter(|(_, peer)| is_ahead(peer));
        let mut nodes: BTreeSet<NodeId> = self.own.members().chain(self.newest.members()).collect();
        nodes.extend(ahead.map(|(node, _)| *node));
        if !self.is_member() {
            nodes.extend(self.listed.keys());
        }
        nodes.extend(&self.inviting);
        nodes.remove(&self.node);

        let list: DialList = nodes.into_iter().map(|node| (node, self.addresses_of(node))).collect();
        if list != *self.dial_list {
            self.reached.retain(|node, _| list.contains_key(node));
            self.dial_list = Arc::new(list);
        }
    }

    fn addresses_of(&self, node: NodeId) -> Vec<Arc<str>> {
        let mut addresses = Vec::new();
        // Only a founded peer has shown the id of the cluster. No other may make this node dial an address.
        let is_founded = self.config_at(node).is_some_and(|config| config.number != UNFOUNDED);
        for known in [&self.listed, &self.configured].into_iter().chain(is_founded.then_some(&self.advertised)) {
            let new = known.get(&node).filter(|new| !new.is_empty() && !addresses.contains(*new));
            addresses.extend(new.cloned());
        }

        for discovered in self.discovered_addresses(node) {
            if !addresses.contains(discovered) {
                addresses.push(Arc::clone(discovered));
            }
        }
        addresses
    }
}

fn not_a_member(node: NodeId, config: u64) -> String {
    match config {
        UNFOUNDED => format!("node id {} is not in this cluster", node.0),
        _ => format!("{node} is not a member in configuration {config}: `synod members add` adds it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(number: u64, voters: &[u16]) -> Announcement {
        let voters = voters.iter().copied().map(NodeId).collect();
        Announcement { number, ..Announcement::founding(voters) }
    }

    fn node_in(node: u16, own: &Announcement) -> Members {
        let mut members = Members::new(NodeId(node), &[NodeId(node)].into(), &BTreeMap::new());
        members.set_own(own.clone());
        members
    }

    #[test]
    fn a_survey_is_told_the_address_that_has_worked() {
        let peer = NodeId(2);
        let mut members = node_in(1, &config(2, &[1, 2]));
        members.advertised.insert(peer, "unknown-name:7001".into());
        let found = vec!["unknown-name:7001", "10.0.0.2:7001"];
        members.discover([(peer, found)].into(), BTreeSet::new());
        members.update(Time::ZERO);
        members.on_reached(peer, "10.0.0.2:7001");
        assert_eq!(Vec::from_iter(members.peer_addresses()), [(peer, "10.0.0.2:7001".into())]);
        assert_eq!(members.listed_link(peer), Some("10.0.0.2:7001"));

        members.on_reached(peer, "10.0.0.9:7001");
        assert_eq!(Vec::from_iter(members.peer_addresses()), [(peer, "10.0.0.9:7001".into())]);
        assert_eq!(members.listed_link(peer), None, "a guess is not for the configuration");
    }

    #[test]
    fn a_guess_stays_one_if_a_survey_passes_it_on() {
        let peer = NodeId(2);
        let mut members = node_in(1, &config(2, &[1, 2]));
        members.configured.insert(peer, "db2:7001".into());
        members.discover([(peer, vec!["10.0.0.9:7001"])].into(), BTreeSet::new());
        members.update(Time::ZERO);
        members.on_reached(peer, "10.0.0.9:7001");
        assert_eq!(members.guessed_link(peer), Some("10.0.0.9:7001"));
        members.on_reached(peer, "db2:7001");
        assert_eq!(members.guessed_link(peer), None);
    }

    #[test]
    fn both_ends_of_a_link_agree_whether_it_is_wanted() {
        let old = config(2, &[1, 2, 3]);
        let new = config(3, &[3, 4, 5]);
        let cases = [
            ((3, &old), (4, &new), true, "a returning member and a peer that it never knew"),
            ((3, &old), (1, &new), true, "a removed node serves the log"),
            ((1, &old), (3, &new), false, "a removed node receives no log"),
            ((1, &new), (3, &new), false, "a removed node that knows it"),
            ((1, &old), (2, &old), true, "old voters that must finish the change"),
        ];
        for ((a, at_a), (b, at_b), is_wanted, case) in cases {
            assert_eq!(node_in(a, at_a).admit(NodeId(b), at_b).is_ok(), is_wanted, "{case}");
            assert_eq!(node_in(b, at_b).admit(NodeId(a), at_a).is_ok(), is_wanted, "{case}");
        }
    }
}
