//! The founding of a cluster: which roster this node holds, which peers confirmed it, and whether the cluster is
//! founded.
//!
//! A roster lists the incarnations of all members. A member that has met all others writes the roster to its disk and
//! confirms it to them. A member that has all confirmations of its roster writes FOUNDED. Invariants:
//! * `confirm-one-roster`: Only confirmations of the one roster on this node's disk count. A node confirms a roster
//!   once it is durable.
//! * `founded-is-final`: A founded node stays founded.
//! * `replaced-roster-stays-replaced`: A roster that was replaced is taken again only from a founded node, or from
//!   `synod init`.

use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{Incarnation, NodeId};
use synod_proto::wire::RosterEntry;
use synod_proto::wire::hello::{Base, cluster_id};

/// What one peer, or this node, contributes to a roster.
type Member = (Incarnation, Base);

#[derive(Debug)]
pub(super) struct Founding {
    own: NodeId,
    cluster_name: String,
    /// The nodes in `--cluster`. With `--join`: those of the roster that this node confirms.
    listed: BTreeSet<NodeId>,
    /// Peers that this process met.
    met: BTreeMap<NodeId, Member>,
    /// Empty until this node has met all others, or a founded one.
    roster: Vec<RosterEntry>,
    /// The id that the roster gives to the cluster; 0: the roster is empty.
    cluster_id: u64,
    /// `confirm-one-roster`: number of the record of `roster`.
    roster_record: u64,
    /// `replaced-roster-stays-replaced`: cluster ids of rosters that were replaced.
    replaced: BTreeSet<u64>,
    confirmed: BTreeSet<NodeId>,
    founded_record: Option<u64>,
}

impl Founding {
    pub(super) fn new(own: NodeId, cluster_name: String, listed: BTreeSet<NodeId>) -> Founding {
        Founding {
            own,
            cluster_name,
            listed,
            met: BTreeMap::new(),
            roster: Vec::new(),
            cluster_id: 0,
            roster_record: 0,
            replaced: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            founded_record: None,
        }
    }

    pub(super) fn listed(&self) -> &BTreeSet<NodeId> {
        &self.listed
    }

    pub(super) fn set_listed(&mut self, listed: BTreeSet<NodeId>) {
        self.listed = listed;
    }

    pub(super) fn roster(&self) -> &[RosterEntry] {
        &self.roster
    }

    /// The cluster's id, once a roster is held; else 0.
    pub(super) fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// Whether FOUNDED is written. The record may not be durable yet.
    pub(super) fn has_founded(&self) -> bool {
        self.founded_record.is_some()
    }

    /// Whether FOUNDED is durable, if all records up to `synced` are.
    pub(super) fn is_founded(&self, synced: u64) -> bool {
        self.founded_record.is_some_and(|record| record <= synced)
    }

    /// Whether this node may confirm its roster to others, if all records up to `synced` are durable.
    pub(super) fn may_confirm(&self, synced: u64) -> bool {
        !self.roster.is_empty() && self.roster_record <= synced
    }

    /// Peers that did not confirm the roster yet; none once this node has founded.
    pub(super) fn waits_for(&self) -> Vec<NodeId> {
        if self.has_founded() {
            return Vec::new();
        }
        let others = self.listed.iter().filter(|node| **node != self.own);
        others.filter(|node| !self.confirmed.contains(node)).copied().collect()
    }

    pub(super) fn meet(&mut self, peer: NodeId, member: Member) {
        self.met.insert(peer, member);
    }

    /// Builds a roster from this node and the peers that it has met, with `member` as the entry of `node`. `None`: a
    /// listed node has not been met yet.
    pub(super) fn roster_with(&self, own: Member, node: NodeId, member: Member) -> Option<Vec<RosterEntry>> {
        let mut all = self.met.clone();
        all.extend([(self.own, own), (node, member)]);
        let entry = |node: &NodeId| {
            all.get(node).map(|(incarnation, base)| RosterEntry { node: *node, incarnation: *incarnation, base: *base })
        };
        self.listed.iter().map(entry).collect()
    }

    pub(super) fn was_replaced(&self, roster: &[RosterEntry]) -> bool {
        self.replaced.contains(&cluster_id(&self.cluster_name, roster))
    }

    /// Replaces the roster. `record` is the number of the log record that stores the new one.
    pub(super) fn replace_roster(&mut self, roster: Vec<RosterEntry>, record: u64) {
        if !self.roster.is_empty() && self.roster != roster {
            self.replaced.insert(self.cluster_id);
        }
        self.cluster_id = if roster.is_empty() { 0 } else { cluster_id(&self.cluster_name, &roster) };
        self.roster = roster;
        self.roster_record = record;
        self.confirmed.clear();
    }

    /// `from` has this roster on its disk.
    pub(super) fn on_confirmation(&mut self, from: NodeId, roster: &[RosterEntry]) {
        if !self.roster.is_empty() && roster == self.roster {
            self.confirmed.insert(from);
        }
    }

    /// Whether all confirmations are there, and FOUNDED is not written.
    pub(super) fn can_found(&self) -> bool {
        !self.roster.is_empty() && !self.has_founded() && self.waits_for().is_empty()
    }

    /// FOUNDED is written as `record`.
    pub(super) fn found(&mut self, record: u64) {
        self.founded_record = Some(record);
    }

    /// Checks that `--cluster` lists every node of a roster that is not founded yet. The error names both lists.
    pub(super) fn check_listed(&self) -> Result<(), String> {
        let founders: Vec<NodeId> = self.roster().iter().map(|entry| entry.node).collect();
        if self.has_founded() || founders.iter().all(|node| self.listed().contains(node)) {
            return Ok(());
        }
        let names = |nodes: &[u16]| nodes.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        Err(format!(
            "this data directory has begun to initialize a cluster of nodes {}, and --cluster lists {}: start the node with the \
             first list, or move the directory aside",
            names(&ids(&founders)),
            names(&ids(self.listed()))
        ))
    }
}

/// The numbers of nodes, as `--cluster` spells them.
pub(super) fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u16> {
    nodes.into_iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn member(token: u64) -> Member {
        (Incarnation { generation: 1, token }, Base::default())
    }

    fn founding() -> Founding {
        Founding::new(NodeId(1), "synod".into(), ALL.into())
    }

    #[test]
    fn a_cluster_is_founded_once_all_peers_have_confirmed_the_durable_roster() {
        let mut founding = founding();
        founding.meet(NodeId(2), member(2));
        assert_eq!(founding.roster_with(member(1), NodeId(1), member(1)), None, "node 3 was not met");
        founding.meet(NodeId(3), member(3));
        let roster = founding.roster_with(member(1), NodeId(1), member(1)).expect("all were met");
        founding.replace_roster(roster.clone(), 7);
        assert!(!founding.may_confirm(6) && founding.may_confirm(7));
        founding.on_confirmation(NodeId(2), &roster);
        founding.on_confirmation(NodeId(3), &roster[..2]);
        assert_eq!((founding.waits_for(), founding.can_found()), (vec![NodeId(3)], false), "another roster");
        founding.on_confirmation(NodeId(3), &roster);
        assert!(founding.can_found());
        founding.found(8);
        assert!(founding.has_founded() && !founding.is_founded(7) && founding.is_founded(8));
    }

    #[test]
    fn a_new_roster_drops_the_confirmations_of_the_last_and_remembers_its_id() {
        let mut founding = founding();
        for (peer, token) in [(NodeId(2), 2), (NodeId(3), 3)] {
            founding.meet(peer, member(token));
        }
        let first = founding.roster_with(member(1), NodeId(1), member(1)).expect("all were met");
        let second = founding.roster_with(member(1), NodeId(3), member(4)).expect("all were met");
        founding.replace_roster(first.clone(), 1);
        founding.on_confirmation(NodeId(2), &first);
        founding.replace_roster(second.clone(), 2);
        assert_eq!(founding.waits_for(), [NodeId(2), NodeId(3)]);
        assert!(founding.was_replaced(&first) && !founding.was_replaced(&second));
    }
}
