//! How a node finds out that its data directory lacks what its peers remember, and when it takes a new incarnation.
//!
//! Not here: the reports of the peers, and how many are needed (`state_loss`).

use super::{Identity, Records};
use synod_paxos::{Ballot, Incarnation, NodeId, Slot, Start};
use synod_proto::wire::hello::{HelloKind, NodeHello};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Hello, Record};

impl Identity {
    /// Checks that the data directory contains the incarnation, the start and the log mark that a peer remembers
    /// (`recover-before-votes`). If the incarnation is right, a record keeps the loss, because the peer will remember
    /// the current start from now on.
    pub(super) fn check_own_memory(&mut self, from: NodeId, peer: &NodeHello, written: u64) -> Option<Record> {
        let info = &self.info;
        let own = info.incarnation;
        let in_roster = peer.roster.iter().find(|entry| entry.node == info.node);
        // A start with the counter 0 means that the peer knows the incarnation only from a configuration.
        let met = |start: Start| Some(start).filter(|start| start.counter > 0);
        let remembered = peer.remembered.map(|(incarnation, start)| (incarnation, met(start)));
        if peer.founded || (self.founding.has_founded() && remembered.is_some()) {
            self.state_loss.note_report(from);
        }

        // Before the cluster is founded, no node has promised anything. A new directory then only causes a new roster.
        if !peer.founded && !self.founding.has_founded() {
            return None;
        }
        let (told, start) = match remembered {
            Some(remembered) => remembered,
            None if peer.founded => (in_roster?.incarnation, None),
            None => return None,
        };

        // This node's id may have belonged to another node before it was added. A peer with an older configuration
        // still remembers that one, which proves no loss. It learns the current incarnation when it catches up.
        if told != own && self.members.names(own) && self.members.is_ahead_of(peer) {
            return None;
        }
        let record = self.state_loss.check_remembered(from, told, start, info, self.members.newest(), written);
        record.or_else(|| self.check_log_mark(from, peer.log_mark?, written))
    }

    /// The connected peers that have not reported what they remember of this node, because they were not founded at their
    /// last HELLO. After a loss, only a new HELLO makes them witnesses.
    pub(in crate::machine) fn peers_without_report(&self) -> Vec<NodeId> {
        if !self.founding.has_founded() {
            return Vec::new();
        }
        self.links.connected().iter().copied().filter(|peer| !self.state_loss.has_report_of(*peer)).collect()
    }

    /// Lets a learner take a new incarnation if a peer that it refuses remembers another one of it.
    ///
    /// New members that restart before they are added may each remember an earlier incarnation of the other. Both then
    /// refuse the HELLO that would tell them so. Voters need no such rule: the configuration names their incarnations.
    pub(in crate::machine) fn end_mutual_refusal(&mut self, hello: &Hello, written: u64) -> Records {
        let HelloKind::Node(peer) = &hello.kind else { return Records::new() };
        let is_refused = matches!(self.check_hello(hello), Err((ErrorCode::WrongIncarnation, _)));
        if !is_refused || !peer.founded {
            return Records::new();
        }

        let is_voter = self.members.newest().voters.contains(&self.info.node);
        let remembers_another = peer.remembered.is_some_and(|(incarnation, _)| incarnation != self.info.incarnation);
        if is_voter || !remembers_another {
            return Records::new();
        }

        let mut records = Records::from_iter(self.check_own_memory(peer.node, peer, written));
        records.extend(self.take_incarnation(written + records.len() as u64));
        records
    }

    /// A leader reports a vote of this node that the data directory does not contain.
    pub(in crate::machine) fn on_forgotten(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        ballot: Ballot,
        slot: Slot,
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
    pub(in crate::machine) fn on_own_generation(&mut self, generation: u32, written: u64) -> Records {
        let own = self.info.incarnation;
        if generation <= own.generation {
            return Records::new();
        }
        if !self.state_loss.check_generation(generation, own, self.members.newest()) {
            return Records::new();
        }
        self.take_incarnation(written)
    }

    /// The peers that have reported which incarnation of this node they remember, and how many are needed. `None`
    /// unless this node waits to take a new incarnation.
    pub(in crate::machine) fn witnesses(&self) -> Option<(Vec<NodeId>, usize)> {
        let is_learner = self.founding.has_founded() && !self.members.newest().voters.contains(&self.info.node);
        self.state_loss.may_take_incarnation().then(|| self.state_loss.witnesses(self.members.newest(), is_learner))
    }

    /// How many more peers must confirm the durable state of this node before the status shows it as a voter.
    pub(in crate::machine) fn unconfirmed_by(&self) -> usize {
        let voters = &self.members.own().voters;
        if voters.contains(&self.info.node) {
            self.state_loss.unconfirmed_by(voters)
        } else {
            0
        }
    }

    /// `new-incarnation-is-highest`: takes the next generation, once enough peers have reported which one they
    /// remember. A node that is not founded takes the roster of a founded peer with it.
    pub(in crate::machine) fn take_incarnation(&mut self, written: u64) -> Records {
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

    /// Takes the new incarnation, once its record is durable.
    pub(in crate::machine) fn begin_incarnation(&mut self) -> Option<Incarnation> {
        let incarnation = self.state_loss.begun(self.synced)?;
        self.info.incarnation = incarnation;
        Some(incarnation)
    }
}
