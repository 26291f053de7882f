//! The identity of this node, and what it knows of the identities of its peers.
//!
//! A cluster is founded once, while all founders are up (`founding`): those in `--cluster`, or those that `synod init`
//! names (`join`). A founded node also founds each peer that the
//! roster lists with the peer's current incarnation, and each later member (`members`). After the founding, a majority
//! of the voters is enough to serve.
//! HELLO carries the identity of its sender: its incarnation, its start, its roster, and the identity of the receiver
//! that it remembers. Invariants:
//! * `hello-before-messages`: A connection carries messages only after a HELLO of this cluster, from the expected node.
//! * `match-data-to-cluster`: The roster of a founded cluster is taken only by a node whose state is part of its log
//!   (`origin`).
//! * `one-id-one-store`: The id of a cluster is a hash of its founders' incarnations. A directory without a roster takes a
//!   new incarnation at every start, so copies from before a founding found a cluster with another id, which pinned
//!   clients refuse.
//!
//! [`Identity`] decides what involves several of its parts. Questions that one part answers go to that part: `links` (who
//! is connected), `members` (configurations and addresses), `peer_identities` (the incarnations of peers) and
//! `state_loss`.

mod candidates;
mod founding;
mod hello_check;
mod hellos;
mod join;
mod links;
mod marks;
mod members;
mod node_info;
mod origin;
mod own_state;
mod peer_identities;
mod protection;
mod read_lease_length;
mod rosters;
mod state_loss;
#[cfg(test)]
mod tests;

pub(super) use join::InitRefusal;
pub use members::DialList;
pub use origin::Origin;
pub(super) use protection::Weakness;
pub use read_lease_length::ReadLeaseView;

use super::io::Settings;
use candidates::Candidates;
use founding::Founding;
use join::Join;
use links::Links;
use marks::Marks;
use members::Members;
use node_info::NodeInfo;
use origin::base_of;
use peer_identities::PeerIdentities;
use state_loss::StateLoss;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::{Announcement, Configuration, Incarnation, LogTime, NodeId, PeerIdentity, Slot, Start};
use synod_proto::wire::{Code, Record, RosterEntry};

/// The identity of this node, the founding of its cluster, and what it knows of its peers.
#[derive(Debug)]
pub struct Identity {
    info: NodeInfo,
    founding: Founding,
    /// `None`: the node has `--cluster`.
    join: Option<Join>,
    pub(super) members: Members,
    pub(super) peers: PeerIdentities,
    marks: Marks,
    pub(super) state_loss: StateLoss,
    /// Where the state on the disk comes from.
    origin: Origin,
    /// `match-data-to-cluster`. Only a lesson turns this check off.
    checks_origin: bool,
    candidates: Candidates,
    pub(super) links: Links,
    /// A founded peer that has refused this unfounded node, because it is no member.
    excluded_by: Option<NodeId>,
    /// What this unfounded node lacks beside a founded peer, which refuses it for that.
    weakness: Option<Weakness>,
    synced: u64,
}

/// Records to write, in order. The caller appends them to the log.
pub(super) type Records = Vec<Record>;

impl Identity {
    /// An identity before any record is recovered.
    pub(super) fn new(settings: &Settings) -> Identity {
        let info = NodeInfo::new(settings);
        let listed = settings.nodes.iter().copied().collect();
        let members = Members::new(info.node, &listed, &settings.addresses);
        let founding = Founding::new(info.node, info.cluster_name.clone(), listed);
        // A node may start twice with one seed, but each start has another token.
        let state_loss = StateLoss::new(settings.seed ^ info.start.token.rotate_left(32));

        Identity {
            info,
            founding,
            join: settings.nodes.is_empty().then(Join::default),
            members,
            peers: PeerIdentities::default(),
            marks: Marks::default(),
            state_loss,
            origin: Origin::Empty,
            checks_origin: true,
            candidates: Candidates::default(),
            links: Links::new(settings),
            excluded_by: None,
            weakness: None,
            synced: 0,
        }
    }

    /// Recovers a durable record.
    pub(super) fn recover(&mut self, record: Record) {
        // What is read from the disk is durable already, so it gets the record number 0, which waits for no sync.
        match record {
            Record::Lease(ms) => self.info.lease.recover(ms),
            Record::Roster(roster) => {
                self.info.lease.recover_roster();
                self.list_founders(&roster);
                self.founding.replace_roster(roster, 0);
            }
            Record::Founded => self.founding.found(0),
            // A `Peer` record about this node itself is the mark that it has lost its state.
            Record::Peer { node, start, .. } if node == self.info.node => self.state_loss.recover_mark(record, start),
            Record::Peer { node, incarnation, start } => self.peers.recover(node, PeerIdentity { incarnation, start }),
            Record::Life(incarnation) => {
                self.info.incarnation = incarnation;
                self.state_loss.recover_incarnation(incarnation);
            }
            _ => {}
        }
    }

    /// Sets the origin of the state that the log continues. Called once, after all records are recovered.
    ///
    /// # Errors
    /// The roster in the log belongs to another cluster than the state.
    pub(super) fn begin_from(&mut self, origin: Origin, is_checked: bool) -> Result<(), String> {
        self.origin = origin;
        self.checks_origin = is_checked;
        self.info.base = base_of(self.founding.roster()).unwrap_or(origin.base());
        if self.founding.roster().is_empty() || !is_checked {
            return Ok(());
        }
        origin.check(&self.info.cluster_name, self.founding.roster(), self.info.node)
    }

    /// `one-id-one-store`: replaces the incarnation of a directory without a roster. Called before the node starts.
    pub(super) fn renew_incarnation(&mut self, incarnation: Incarnation) {
        assert!(self.founding.roster().is_empty(), "one-id-one-store: a roster names {}", self.info.incarnation);
        self.info.incarnation = incarnation;
    }

    /// The records that a checkpoint repeats, because the log before it is deleted. `recovered_in`: the
    /// configuration in which the current incarnation has recovered.
    pub(super) fn carried(&self, recovered_in: Option<u64>) -> Records {
        let mut records = Records::new();
        records.extend(self.state_loss.taken().map(Record::Life));
        if self.state_loss.taken().is_none_or(|life| life == self.info.incarnation) {
            records.extend(recovered_in.map(|config| Record::Recovered { config }));
        }

        // The length of read leases must come before the roster. A roster without it, as in the log of an older build,
        // is recovered as that of a cluster without leases.
        records.extend(self.info.lease.record());
        if !self.founding.roster().is_empty() {
            records.push(Record::Roster(self.founding.roster().to_vec()));
        }
        if self.founding.has_founded() {
            records.push(Record::Founded);
        }

        let peers = self.peers.known_peers().into_iter();
        for (node, life) in peers {
            records.push(Record::Peer { node, incarnation: life.incarnation, start: life.start });
        }

        // The mark must come after `Record::Life`, whose recovery clears it.
        records.extend(self.state_loss.mark_of_loss().cloned());
        records
    }

    /// Returns the first records after recovery. A cluster of one founds itself.
    pub(super) fn start(&mut self, written: u64) -> Records {
        match self.join {
            Some(_) => self.found_if_confirmed(written),
            None => self.propose_roster(written),
        }
    }

    /// The voters of configuration 1, once: when this node first has the roster of a founded cluster.
    pub(super) fn take_founders(&mut self) -> Option<Vec<NodeId>> {
        if !self.members.are_listed_only() || !self.founding.has_founded() {
            return None;
        }
        let founders: Vec<NodeId> = self.founding.roster().iter().map(|entry| entry.node).collect();
        self.members.found(founders.clone());
        Some(founders)
    }

    /// This node has switched to `next`. Returns the peers whose incarnation it knows only from there
    /// (`named-incarnation-is-known`). They need no record: every start finds them in the configuration again.
    pub(super) fn switch(&mut self, next: &Configuration) -> Vec<(NodeId, Incarnation)> {
        if self.unconfirmed_by() == 0 && self.members.own().voters.contains(&self.info.node) {
            // Record that a majority of the old voters has confirmed this node's state. The new voters may never have
            // met an earlier start of it, so they could not confirm it again.
            self.state_loss.confirm();
        }
        self.members.switch(next);
        let others = next.members.iter().filter(|member| member.node != self.info.node);
        let named = others.filter_map(|member| Some((member.node, member.incarnation?)));
        named.filter(|(node, named)| self.peers.name(*node, *named)).collect()
    }

    /// What this node tells its peers; `None` in configuration 1.
    pub(super) fn announcement(&self) -> Option<Announcement> {
        if self.is_founded() { self.members.announcement() } else { None }
    }

    /// Whether the newest configuration that this node has heard of lists it.
    pub fn is_member(&self) -> bool {
        self.members.is_member()
    }

    /// The ids in the `--cluster` of this node, or of a peer that it has met. `None` for a node with `--join`.
    pub(super) fn listed_by(&self, node: NodeId) -> Option<Vec<NodeId>> {
        if node == self.info.node {
            self.join.is_none().then(|| self.announced_list())
        } else {
            self.members.listed_by(node).map(<[NodeId]>::to_vec)
        }
    }

    /// Whether this node, or a peer that it has met, runs without `--cluster`.
    pub(super) fn has_member_without_list(&self) -> bool {
        self.join.is_some() || self.members.has_peer_without_list()
    }

    /// The newest incarnation of any node, as far as this one knows.
    pub(super) fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        if node == self.info.node {
            return Some(self.info.incarnation);
        }
        let founder = self.founding.roster().iter().find(|entry| entry.node == node);
        let met = self.peers.of(node).map(|known| known.incarnation);
        met.max(founder.map(|entry| entry.incarnation))
    }

    /// The peers that this node dials. The same `Arc` is returned until the list changes.
    pub fn dial_list(&self) -> &Arc<DialList> {
        self.members.dial_list()
    }

    /// The voters that this node can send to, itself included.
    pub(super) fn reachable_voters(&self) -> impl Iterator<Item = NodeId> {
        let voters = self.members.own().voters.iter().copied();
        voters.filter(move |node| *node == self.info.node || self.links.connected().contains(node))
    }

    /// The last slot of the backup from which the cluster was restored; zero if it began empty.
    pub(super) fn base_slot(&self) -> Slot {
        self.info.base.slot
    }

    /// Whether the record FOUNDED is durable.
    pub fn is_founded(&self) -> bool {
        self.founding.is_founded(self.synced)
    }

    /// The length of the cluster's leases; zero without leases.
    pub(super) fn read_lease_length(&self) -> Duration {
        Duration::from_millis(self.info.lease.ms().into())
    }

    /// Why this node must not vote; `None` if its state is neither lost nor superseded.
    pub(super) fn lost_state(&self) -> Option<&str> {
        self.state_loss.lost()
    }

    /// The current incarnation of this node.
    pub fn incarnation(&self) -> Incarnation {
        self.info.incarnation
    }

    /// The current start of this node.
    pub fn own_start(&self) -> Start {
        self.info.start
    }

    /// Whether nothing may be sent to peers before the next sync (see [`StateLoss::is_silent`]).
    pub(super) fn is_silent(&self) -> bool {
        self.state_loss.is_silent(self.synced)
    }

    /// What prevents a version of the protocol from being used: the members that are not connected, and those that do
    /// not know it. An absent member that `is_optional` does not count.
    pub(super) fn version_obstacles(
        &self,
        version: u16,
        is_optional: impl Fn(NodeId) -> bool,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let others = self.members.own().members().filter(|member| *member != self.info.node);
        self.links.version_obstacles(version, others, is_optional)
    }

    /// Sets what HELLO reports about the log. Returns whether the version in force has changed.
    pub(super) fn note_log(&mut self, version: u16, log_time: LogTime) -> bool {
        let before = std::mem::replace(&mut self.info.version, version);
        self.info.log_time = log_time;
        before != version
    }

    /// The address that a node advertises, or else the one that this node has for it; empty if there is none.
    pub(super) fn address_of(&self, node: NodeId) -> Arc<str> {
        if node == self.info.node {
            Arc::clone(&self.info.advertise)
        } else {
            self.members.address_of(node)
        }
    }

    /// The id of the cluster; 0 without a roster.
    pub fn cluster_id(&self) -> u64 {
        self.founding.cluster_id()
    }

    /// Whether the cluster is founded, and the roster to confirm to peers. `None` until the roster is durable
    /// (`confirm-one-roster`).
    pub(super) fn durable_roster(&self) -> Option<(bool, Vec<RosterEntry>)> {
        let may_confirm = self.founding.may_confirm(self.synced);
        may_confirm.then(|| (self.is_founded(), self.founding.roster().to_vec()))
    }

    /// Takes the peers that belong to another cluster than the one that this unfounded node follows.
    pub(super) fn take_unwanted_peers(&mut self) -> BTreeSet<NodeId> {
        self.candidates.take_unwanted()
    }

    /// Takes the peers whose builds do not know the version in force, with the reason to refuse them.
    pub(super) fn take_outdated_peers(&mut self) -> Vec<(NodeId, String)> {
        self.links.take_outdated(&self.info)
    }

    /// Checks that the state of this node belongs to its cluster, as far as the node knows. Otherwise clients must not
    /// read it, neither by a stale read nor as a backup.
    ///
    /// # Errors
    /// The code with which clients are refused.
    pub fn check_belongs(&self) -> Result<(), Code> {
        if !self.is_founded() {
            Err(Code::NotFounded)
        } else if !self.is_member() {
            Err(Code::ShuttingDown)
        } else if self.surrounded_by().is_some() {
            Err(Code::NoQuorum)
        } else {
            Ok(())
        }
    }

    /// Checks that the options agree with the data directory. Called once, after all records are recovered.
    pub(crate) fn check_options(&self) -> Result<(), String> {
        self.info.lease.check_asked()
    }

    /// Checks that `--cluster` founds no second cluster from this directory. Peers may have founded the cluster of a
    /// roster that this node has confirmed, so a later roster must include all of them. Once the node is founded, the
    /// list only supplies addresses. Called once, after all records are recovered.
    pub(crate) fn check_members(&self) -> Result<(), String> {
        self.founding.check_listed()
    }

    /// Peers that have not confirmed the roster yet; empty once this node is founded.
    pub(super) fn waits_for(&self) -> Vec<NodeId> {
        self.founding.waits_for()
    }

    /// All records up to `up_to` are durable. Returns whether the roster must be sent to peers again.
    pub(super) fn synced(&mut self, up_to: u64) -> bool {
        let roster_state =
            |identity: &Identity| (identity.founding.may_confirm(identity.synced), identity.is_founded());
        let before = roster_state(self);
        self.synced = up_to;
        roster_state(self) != before
    }

    /// The identities that this node remembers for the members of its own configuration.
    pub(super) fn known_members(&self) -> Vec<(NodeId, PeerIdentity)> {
        let mut known = self.peers.known_peers();
        known.retain(|(node, _)| self.members.own().lists(*node));
        known
    }
}
