//! The identity of this node, and what it knows of the identities of its peers.
//!
//! A cluster is founded once, while all founders are up (`founding`): those in `--cluster`, or those that `synod init`
//! names (`join`). A founded node also founds each peer that the
//! roster lists with the peer's present incarnation, and each later member (`members`). After the founding, a majority of
//! the voters is enough to serve.
//! HELLO carries the identity of its sender: its incarnation, its start, its roster, and the identity of the receiver
//! that it remembers. Invariants:
//! * `hello-before-messages`: A connection carries messages only after a HELLO of this cluster, from the expected node.
//! * `send-only-known-features`: A peer is sent only frames that its version knows, by the feature bits of its HELLO.
//! * `match-data-to-cluster`: The roster of a founded cluster is taken only by a node whose state is part of its log
//!   (`origin`).
//! * `one-id-one-store`: The id of a cluster is a hash of its founders' incarnations. A directory without a roster takes a
//!   new incarnation at every start, so copies from before a founding found a cluster with another id.
//!
//! [`Identity`] decides what involves several of its parts. Questions that one part answers go to that part: `links` (who
//! is connected), `members` (configurations and addresses), `peer_identities` (the incarnations of peers) and
//! `state_loss`.

mod candidates;
mod founding;
mod hello_check;
mod join;
mod links;
mod members;
mod node_info;
mod origin;
mod peer_identities;
mod protection;
mod read_lease_length;
mod state_loss;
#[cfg(test)]
mod tests;

pub(super) use join::{ID_IN_USE, InitRefusal};
pub use members::DialList;
pub use origin::Origin;
pub(super) use protection::Weakness;
pub use read_lease_length::ReadLeaseView;

use super::io::Settings;
use candidates::{Candidates, Choice, is_founder};
use founding::Founding;
use join::Join;
use links::Links;
use members::Members;
use node_info::NodeInfo;
use origin::base_of;
use peer_identities::PeerIdentities;
use state_loss::StateLoss;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::{
    Announcement, Ballot, Configuration, Incarnation, LogTime, Message, NodeId, PeerIdentity, Slot, Start,
};
use synod_proto::wire::frame::FrameType;
use synod_proto::wire::hello::{HelloKind, NodeHello};
use synod_proto::wire::{Code, Hello, Record, RosterEntry, hello};

/// The identity of this node, the founding of its cluster, and what it knows of its peers.
#[derive(Debug)]
pub struct Identity {
    info: NodeInfo,
    founding: Founding,
    /// `None`: the node has `--cluster`.
    join: Option<Join>,
    pub(super) members: Members,
    pub(super) peers: PeerIdentities,
    pub(super) state_loss: StateLoss,
    /// Where the state on the disk comes from.
    origin: Origin,
    /// `match-data-to-cluster`. Only a lesson turns this check off.
    checks_origin: bool,
    candidates: Candidates,
    pub(super) links: Links,
    /// A founded peer that has refused this unfounded node, because it is no member.
    excluded_by: Option<NodeId>,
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
            state_loss,
            origin: Origin::Empty,
            checks_origin: true,
            candidates: Candidates::default(),
            links: Links::new(settings),
            excluded_by: None,
            synced: 0,
        }
    }

    /// Recovers a durable record.
    pub(super) fn recover(&mut self, record: Record) {
        match record {
            Record::Lease(ms) => self.info.lease.recover(ms),
            Record::Roster(roster) => {
                self.info.lease.recover_roster();
                self.list_founders(&roster);
                self.founding.replace_roster(roster, 0);
            }
            Record::Founded => self.founding.found(0),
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
        (self.origin, self.checks_origin) = (origin, is_checked);
        self.info.base = base_of(self.founding.roster()).unwrap_or(origin.base());
        if self.founding.roster().is_empty() || !is_checked {
            return Ok(());
        }
        origin.check(&self.info.cluster_name, self.founding.roster(), self.info.node)
    }

    /// Checks that this node may take the roster of a founded cluster with its present state.
    fn check_origin(&self, roster: &[RosterEntry]) -> Result<(), String> {
        if !self.checks_origin {
            return Ok(());
        }
        let NodeInfo { node, cluster_name, incarnation, .. } = &self.info;
        self.origin.check(cluster_name, roster, *node)?;
        // A member holds the backup of its cluster until its first own snapshot, also if its log is lost meanwhile.
        match self.state_loss.mark_of_loss().is_some() {
            true => Ok(()),
            false => self.origin.check_founder(roster, (*node, *incarnation)),
        }
    }

    /// `one-id-one-store`: replaces the incarnation of a directory without a roster. Called before the node starts.
    pub(super) fn renew_incarnation(&mut self, incarnation: Incarnation) {
        assert!(self.founding.roster().is_empty(), "one-id-one-store: a roster names {}", self.info.incarnation);
        self.info.incarnation = incarnation;
    }

    /// The records that a checkpoint repeats, because the log before it is deleted. `recovered_in`: the
    /// configuration in which the present incarnation has recovered.
    pub(super) fn carried(&self, recovered_in: Option<u64>) -> Records {
        let mut records = Records::new();
        records.extend(self.state_loss.taken().map(Record::Life));
        if self.state_loss.taken().is_none_or(|life| life == self.info.incarnation) {
            records.extend(recovered_in.map(|config| Record::Recovered { config }));
        }
        // The length must come before the roster, which a log of an older build may still lack.
        records.extend(self.info.lease.record());
        if !self.founding.roster().is_empty() {
            records.push(Record::Roster(self.founding.roster().to_vec()));
        }
        if self.founding.has_founded() {
            records.push(Record::Founded);
        }
        let peers = self.peers.known_peers().into_iter();
        records.extend(peers.map(|(node, life)| Record::Peer {
            node,
            incarnation: life.incarnation,
            start: life.start,
        }));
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

    /// With `--join`, the nodes of a roster take the place of `--cluster`.
    fn list_founders(&mut self, roster: &[RosterEntry]) {
        if self.join.is_some() {
            let founders: BTreeSet<NodeId> = roster.iter().map(|entry| entry.node).collect();
            self.members.expect_founders(&founders);
            self.founding.set_listed(founders);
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
            self.state_loss.confirm(); // the next voters may never have met an earlier start
        }
        self.members.switch(next);
        let others = next.members.iter().filter(|member| member.node != self.info.node);
        let named = others.filter_map(|member| Some((member.node, member.incarnation?)));
        named.filter(|(node, named)| self.peers.name(*node, *named)).collect()
    }

    /// A peer that connected with an empty directory has taken the roster. Its advertised address may be dialled now.
    fn note_founded(&mut self, from: NodeId, roster: &[RosterEntry]) {
        if self.members.own().number > 1 && roster == self.founding.roster() {
            let founders = roster.iter().map(|entry| entry.node).collect();
            self.members.on_announcement(from, &Announcement::founding(founders));
        }
    }

    /// What this node tells its peers; `None` in configuration 1.
    pub(super) fn announcement(&self) -> Option<Announcement> {
        self.members.announcement().filter(|_| self.is_founded())
    }

    /// Whether that configuration lists this node.
    pub(super) fn is_member(&self) -> bool {
        self.members.is_member()
    }

    /// The ids in the `--cluster` of this node, or of a peer that it has met. `None` for a node with `--join`.
    pub(super) fn listed_by(&self, node: NodeId) -> Option<Vec<NodeId>> {
        match node == self.info.node {
            true => self.join.is_none().then(|| self.announced_list()),
            false => self.members.listed_by(node).map(<[NodeId]>::to_vec),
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

    /// The peers that have reported which incarnation of this node they remember, and how many are needed. `None`
    /// unless this node waits to take a new incarnation.
    pub(super) fn witnesses(&self) -> Option<(Vec<NodeId>, usize)> {
        let is_learner = self.founding.has_founded() && !self.members.newest().voters.contains(&self.info.node);
        self.state_loss.may_take_incarnation().then(|| self.state_loss.witnesses(self.members.newest(), is_learner))
    }

    /// How many more peers must confirm the durable state of this node before the status shows it as a voter.
    pub(super) fn unconfirmed_by(&self) -> usize {
        let voters = &self.members.own().voters;
        match voters.contains(&self.info.node) {
            true => self.state_loss.unconfirmed_by(voters),
            false => 0,
        }
    }

    /// The present incarnation of this node.
    pub fn incarnation(&self) -> Incarnation {
        self.info.incarnation
    }

    /// The present start of this node.
    pub fn own_start(&self) -> Start {
        self.info.start
    }

    /// Whether nothing may be sent to peers before the next sync (see [`StateLoss::is_silent`]).
    pub(super) fn is_silent(&self) -> bool {
        self.state_loss.is_silent(self.synced)
    }

    /// Whether a message may be sent to a peer. A peer closes the connection if it does not know the message. See also
    /// [`StateLoss::is_silent`].
    pub(super) fn may_send(&self, peer: NodeId, message: &Message) -> bool {
        self.both_know(peer, FrameType::of_message(message).needs()) && !self.is_silent()
    }

    /// Whether this node and a peer both have the feature bits `needed`.
    pub(super) fn both_know(&self, peer: NodeId, needed: u64) -> bool {
        self.info.own_features() & self.links.features_of(peer) & needed == needed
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
        match node == self.info.node {
            true => Arc::clone(&self.info.advertise),
            false => self.members.address_of(node),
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
    pub(crate) fn check_belongs(&self) -> Result<(), Code> {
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

    /// Those of the members.
    pub(super) fn known_members(&self) -> Vec<(NodeId, PeerIdentity)> {
        let mut known = self.peers.known_peers();
        known.retain(|(node, _)| self.members.own().lists(*node));
        known
    }

    /// Takes the new incarnation, once its record is durable.
    pub(super) fn begin_incarnation(&mut self) -> Option<Incarnation> {
        let incarnation = self.state_loss.begun(self.synced)?;
        self.info.incarnation = incarnation;
        Some(incarnation)
    }

    /// The HELLO of this node, to a peer or (`None`) to a client.
    pub fn hello_to(&self, peer: Option<NodeId>) -> Hello {
        let remembered = peer.and_then(|node| self.peers.of(node)).map(|life| (life.incarnation, life.start));
        let (founded, roster) = self.durable_roster().unwrap_or_default();
        let lease_ms = self.info.lease.ms();
        Hello {
            version_min: hello::PROTOCOL_VERSION_MIN,
            version_max: self.info.version_max,
            features: self.info.own_features() | self.join_features(),
            cluster_name: self.info.cluster_name.clone(),
            cluster_id: if roster.is_empty() { 0 } else { self.cluster_id() },
            kind: HelloKind::Node(Box::new(NodeHello {
                node: self.info.node,
                incarnation: self.info.incarnation,
                start: self.info.start,
                remembered,
                founded,
                advertise: self.info.advertise.to_string(),
                debug: self.info.debug.clone(),
                listed: self.announced_list(),
                base: self.info.base,
                roster,
                lease_ms,
                version: self.info.version,
                log_time: self.info.log_time,
                redis: self.info.redis.clone(),
                config: self.announcement(),
                receiver: peer,
            })),
        }
    }

    /// Whether a peer belongs to another cluster: it has another name, or both are founded and the ids differ.
    fn is_stranger(&self, hello: &Hello, peer: &NodeHello) -> bool {
        let are_founded = self.founding.has_founded() && peer.founded;
        hello.cluster_name != self.info.cluster_name || are_founded && hello.cluster_id != self.cluster_id()
    }

    /// The peers that belong to another cluster, if this node can have no quorum without them. In that case, the data
    /// directory of this node is probably the wrong one.
    pub(super) fn surrounded_by(&self) -> Option<Vec<NodeId>> {
        self.links.surrounded_by(&self.members.own().voters)
    }

    /// Processes a HELLO that [`Identity::check_hello`] accepted. `dialled`: whether the peer opened the connection.
    /// `written`: the number of the last record. A HELLO of another cluster also comes here, if this node dialled it.
    /// Only that fact is kept.
    pub(super) fn on_hello(&mut self, from: NodeId, hello: &Hello, dialled: bool, written: u64) -> Records {
        let HelloKind::Node(peer) = &hello.kind else {
            return Records::new();
        };
        if self.is_stranger(hello, peer) {
            self.links.on_stranger(from);
            return Records::new();
        }
        let mut records = Records::new();
        if peer.founded && !self.founding.has_founded() {
            match self.candidates.hear(hello.cluster_id, peer, (self.info.node, self.info.incarnation)) {
                Choice::Followed => {}
                Choice::Changed => records = self.change_cluster(written),
                Choice::Other => return records,
            }
        }
        self.members.on_hello(peer, hello.features & hello::FEATURE_JOIN != 0);
        self.links.on_hello(from, hello, peer);
        records.extend(self.check_own_memory(from, peer, written + records.len() as u64));
        let (incarnation, start) = (peer.incarnation, peer.start);
        self.peers.greet(from, dialled, PeerIdentity { incarnation, start });
        if !peer.founded {
            self.founding.meet(from, (peer.incarnation, peer.base));
        }
        if !peer.founded && !self.founding.has_founded() && self.join.is_none() {
            records.extend(self.propose_roster(written + records.len() as u64));
        }
        if !peer.roster.is_empty() {
            records.extend(self.on_roster(from, peer.founded, &peer.roster, written + records.len() as u64));
        }
        records.extend(self.take_incarnation(written + records.len() as u64));
        records
    }

    /// `witnesses-of-one-cluster`: replaces all that this node has heard by the reports of the cluster that it follows now.
    fn change_cluster(&mut self, written: u64) -> Records {
        self.members.forget_reports();
        self.links.forget_reported_version();
        self.peers.forget_greetings();
        self.state_loss.forget_reports();
        let mut records = Records::new();
        for peer in Vec::from_iter(self.candidates.reports().cloned()) {
            self.members.hear_of(&members::config_of(&peer));
            records.extend(self.check_own_memory(peer.node, &peer, written + records.len() as u64));
        }
        records
    }

    /// A peer that this node has dialled answers with a configuration in which the two do not connect. This is how a node
    /// that was down learns that it was removed.
    pub(super) fn on_excluded(&mut self, hello: &Hello) {
        let HelloKind::Node(peer) = &hello.kind else { return };
        if !peer.founded || self.is_stranger(hello, peer) {
            return;
        }
        match self.founding.has_founded() {
            true => self.members.hear_of(&members::config_of(peer)),
            false => self.excluded_by = Some(peer.node),
        }
    }

    /// Checks that the data directory contains the incarnation and start that a peer remembers
    /// (`recover-before-votes`). If only the start is missing, a record keeps that fact, because the peer will remember
    /// the present start from now on.
    fn check_own_memory(&mut self, from: NodeId, peer: &NodeHello, written: u64) -> Option<Record> {
        let info = &self.info;
        let own = info.incarnation;
        let in_roster = peer.roster.iter().find(|entry| entry.node == info.node);
        let in_roster = in_roster.map(|entry| (entry.incarnation, None));
        // A peer that knows the incarnation only from a configuration has met no start.
        let met = |start: Start| Some(start).filter(|start| start.counter > 0);
        let remembered = peer.remembered.map(|(incarnation, start)| (incarnation, met(start)));
        if peer.founded || self.founding.has_founded() && remembered.is_some() {
            self.state_loss.note_report(from);
        }
        // Before the cluster is founded, no node has promised anything. A new directory then only causes a new roster.
        let (told, start) = remembered
            .or(in_roster.filter(|_| peer.founded))
            .filter(|_| peer.founded || self.founding.has_founded())?;
        // The id may have been in use before it was added. The peer learns the present incarnation when it catches up.
        if told != own && self.members.names(own) && self.members.is_ahead_of(peer) {
            return None;
        }
        self.state_loss.check_remembered(from, (told, start), info, self.members.newest(), written)
    }

    /// A leader reports a vote of this node that the data directory does not contain.
    pub(super) fn on_forgotten(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        (ballot, slot): (Ballot, Slot),
        written: u64,
    ) -> Records {
        if incarnation != self.info.incarnation || self.state_loss.lost().is_some() || !self.is_founded() {
            return Records::new();
        }
        let reason =
            format!("{from} saw it vote for slot {slot} at ballot {ballot}, which its data directory does not show");
        self.state_loss.lose(reason, written + 1);
        let mut records = vec![self.state_loss.mark_loss(&self.info, self.info.start)];
        records.extend(self.take_incarnation(written + 1));
        records
    }

    /// Votes of other nodes name `generation` as the generation of this node.
    pub(super) fn on_own_generation(&mut self, generation: u32, written: u64) -> Records {
        let own = self.info.incarnation;
        if generation <= own.generation {
            return Records::new();
        }
        if !self.state_loss.check_generation(generation, own, self.members.newest()) {
            return Records::new();
        }
        self.take_incarnation(written)
    }

    /// `new-incarnation-is-highest`: takes the next generation, once enough peers have reported which one they
    /// remember. A node that is not founded takes the roster of a founded peer with it.
    pub(super) fn take_incarnation(&mut self, written: u64) -> Records {
        if self.witnesses().is_none_or(|(reported, needed)| reported.len() < needed) {
            return Records::new();
        }
        let is_founded = self.founding.has_founded();
        let roster = if is_founded { self.founding.roster() } else { self.candidates.roster() };
        let life = self.state_loss.next_incarnation(self.info.incarnation, roster, self.info.node);
        let mut records = Records::new();
        if !is_founded {
            records = self.adopt_roster(self.candidates.roster().to_vec(), written);
        }
        records.push(Record::Life(life));
        self.state_loss.take(life, written + records.len() as u64);
        records
    }

    /// A peer confirms the roster on its disk. `founded`: the peer knows the cluster as founded.
    pub(super) fn on_roster(&mut self, from: NodeId, founded: bool, roster: &[RosterEntry], written: u64) -> Records {
        if founded {
            self.note_founded(from, roster);
        }
        if self.founding.has_founded() {
            return Records::new();
        }
        // The peer was founded after its HELLO, and not in the cluster that this node follows.
        if founded && ![&[], roster].contains(&self.candidates.roster()) {
            if !is_founder(roster, (self.info.node, self.info.incarnation)) {
                return Records::new();
            }
            self.candidates.leave();
            let records = self.change_cluster(written);
            assert!(records.is_empty(), "witnesses-of-one-cluster: no cluster is followed");
        }
        if self.state_loss.lost().is_some() {
            return Records::new();
        }
        if founded {
            return self.adopt(from, roster, written);
        }
        self.founding.on_confirmation(from, roster);
        self.found_if_confirmed(written)
    }

    /// Takes the roster of a founded peer, if it lists the present incarnation of this node, or if this node is a later
    /// member. If it lists another incarnation, this node has lost its state.
    fn adopt(&mut self, from: NodeId, roster: &[RosterEntry], written: u64) -> Records {
        let own = self.info.incarnation;
        let named = match roster.iter().find(|entry| entry.node == self.info.node) {
            Some(founder) => founder.incarnation,
            None if self.members.newest().number > 1 && self.is_member() => own,
            None => return Records::new(),
        };
        if self.check_origin(roster).is_err() {
            return Records::new(); // the next HELLO says why
        }
        if named != own {
            let reason = format!(
                "{from} knows the cluster as initialized with incarnation {named} of this node, not {own}: the data directory \
                 was lost or replaced"
            );
            self.state_loss.lose(reason, 0);
            return Records::new();
        }
        self.adopt_roster(roster.to_vec(), written)
    }

    fn adopt_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        let lease_ms = self.candidates.reports().next().map(|peer| peer.lease_ms);
        let mut records = Records::from_iter(lease_ms.and_then(|ms| self.info.lease.fix(ms)));
        if self.founding.roster() != roster {
            records.extend(self.write_roster(roster, written + records.len() as u64));
        }
        self.info.base = base_of(self.founding.roster()).unwrap_or_default();
        records.push(Record::Founded);
        self.founding.found(written + records.len() as u64);
        self.state_loss.confirm();
        records
    }

    /// Writes a roster of all members, once this node has met them all.
    fn propose_roster(&mut self, written: u64) -> Records {
        let own = (self.info.incarnation, self.info.base);
        let Some(roster) = self.founding.roster_with(own, (self.info.node, own)) else {
            return Records::new();
        };
        // A node that lost its durable state may have been founded with another roster, so it confirms no new one.
        if self.founding.has_founded() || roster == self.founding.roster() || self.state_loss.lost().is_some() {
            return Records::new();
        }
        self.hold_roster(roster, written)
    }

    /// Writes the roster that this node will confirm.
    fn hold_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        self.list_founders(&roster);
        let mut records = self.write_roster(roster, written);
        records.extend(self.found_if_confirmed(written + records.len() as u64)); // a cluster of one
        records
    }

    fn write_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        // The length of leases is fixed before the first roster. All peers that this node met have the same length.
        let mut records: Records = self.info.lease.fix(self.info.lease.ms()).into_iter().collect();
        // A founder may have met another directory of a peer, in a founding that failed. That one has never voted here. If
        // it stayed in memory, the peer would later be told that it has lost its state.
        if is_founder(&roster, (self.info.node, self.info.incarnation)) {
            for entry in &roster {
                let written = written + records.len() as u64;
                records.extend(self.peers.correct(entry.node, entry.incarnation, written));
            }
        }
        let record = written + 1 + records.len() as u64;
        self.founding.replace_roster(roster.clone(), record);
        records.push(Record::Roster(roster));
        records
    }

    /// Founds the cluster, once all peers have confirmed the roster.
    fn found_if_confirmed(&mut self, written: u64) -> Records {
        if !self.founding.can_found() {
            return Records::new();
        }
        self.founding.found(written + 1);
        self.state_loss.confirm();
        vec![Record::Founded]
    }
}
