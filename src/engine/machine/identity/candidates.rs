//! The founded clusters that claim a node which is not founded, and the one that it follows.
//!
//! An empty directory does not say which cluster it was lost from. After a restore, a forgotten node of the old cluster may
//! list the same id, and may well be the first to connect. Invariant:
//! * `witnesses-of-one-cluster`: A node that is not founded acts on the reports of one cluster at a time: the one that lacks
//!   the fewest witnesses. It writes nothing of that cluster to its disk before it takes the roster, so it can still change
//!   to another, just as it could after a restart.
//!
//! An emptied read replica needs as many witnesses as a voter, so that a single leftover cannot take it over.
//!
//! Not here: what the reports mean (`state_loss`).

use super::members::config_of;
use super::state_loss::witnesses_needed;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::{Incarnation, NodeId};
use synod_proto::wire::RosterEntry;
use synod_proto::wire::hello::NodeHello;

/// Maximum number of HELLOs that are kept. Peers whose HELLO was dropped dial again.
const HELLOS_MAX: usize = 4 * MEMBERS_MAX;

/// What founded peers have said to this process, until it is founded itself.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// The last HELLO of each, by cluster id and node.
    hellos: BTreeMap<(u64, NodeId), NodeHello>,
    /// The id of the cluster that this node follows; `None` until a founded peer has connected.
    followed: Option<u64>,
    /// Nodes of the other clusters whose connections are still to be closed.
    unwanted: BTreeSet<NodeId>,
}

/// What a HELLO means for the choice of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// It is of the followed cluster.
    Followed,
    /// Its cluster takes the place of the one that was followed.
    Changed,
    /// It is of another cluster.
    Other,
}

/// Whether a roster names this directory of this node.
pub(super) fn is_founder(roster: &[RosterEntry], own: (NodeId, Incarnation)) -> bool {
    roster.iter().any(|entry| (entry.node, entry.incarnation) == own)
}

impl Candidates {
    /// Takes the HELLO of a founded node of `cluster`, and follows that cluster if this node is closer to joining it
    /// than the one that it follows now. `own` is this node.
    pub(super) fn hear(&mut self, cluster: u64, peer: &NodeHello, own: (NodeId, Incarnation)) -> Choice {
        let followed = *self.followed.get_or_insert(cluster);
        if self.hellos.len() >= HELLOS_MAX {
            // The table is full. Drop one HELLO, if possible of a cluster that is not followed.
            let dropped = self.hellos.keys().min_by_key(|(id, _)| *id == followed).copied();
            self.hellos.retain(|key, _| Some(*key) != dropped);
        }
        self.hellos.insert((cluster, peer.node), peer.clone());

        if cluster == followed {
            Choice::Followed
        } else if self.distance(cluster, own) < self.distance(followed, own) {
            self.leave();
            self.followed = Some(cluster);
            Choice::Changed
        } else {
            self.unwanted.insert(peer.node);
            Choice::Other
        }
    }

    /// Stops following a cluster.
    pub(super) fn leave(&mut self) {
        let nodes = Vec::from_iter(self.reports().map(|peer| peer.node));
        self.unwanted.extend(nodes);
        self.followed = None;
    }

    /// The HELLOs of the followed cluster. All have the same roster and length of read leases.
    pub(super) fn reports(&self) -> impl Iterator<Item = &NodeHello> {
        self.followed.into_iter().flat_map(|cluster| self.of(cluster))
    }

    /// The roster of the followed cluster; empty if there is none.
    pub(super) fn roster(&self) -> &[RosterEntry] {
        self.reports().next().map_or(&[], |peer| &peer.roster)
    }

    /// Returns each node once whose connections must be closed, because it belongs to a cluster that is not followed.
    pub(super) fn take_unwanted(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.unwanted)
    }

    fn of(&self, cluster: u64) -> impl Iterator<Item = &NodeHello> {
        self.hellos.iter().filter(move |((id, _), _)| *id == cluster).map(|(_, peer)| peer)
    }

    /// How far this node is from joining a cluster. One whose roster names its directory needs no witnesses.
    fn distance(&self, cluster: u64, own: (NodeId, Incarnation)) -> (bool, usize) {
        let newest = self.of(cluster).map(config_of).max_by_key(|config| config.number).unwrap_or_default();
        let witnesses = self.of(cluster).filter(|peer| newest.voters.contains(&peer.node)).count();
        let needs_witnesses = !self.of(cluster).any(|peer| is_founder(&peer.roster, own));
        (needs_witnesses, witnesses_needed(&newest).saturating_sub(witnesses))
    }
}
