//! What peers send, and which peers there are: frames, HELLOs, links, and the switch to another configuration.
//!
//! Not here: which changes a leader proposes (`members`).

use super::Consensus;
use crate::kv::State;
use crate::machine::io::Directive;
use synod_paxos::time::Time;
use synod_paxos::{Announcement, Configuration, Message, NodeId};
use synod_proto::wire::hello::HelloKind;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Hello, RosterEntry};

impl Consensus {
    /// A frame of a peer, on the connection that the peer dialled or on the other one (`dialled`). With the first frame
    /// after a HELLO there, the identity in that HELLO is remembered.
    pub(in crate::machine) fn on_frame(
        &mut self,
        from: NodeId,
        dialled: bool,
        state: &State,
        directives: &mut Vec<Directive>,
    ) {
        if let Some((record, peer)) = self.identity.peers.hear(from, dialled, self.out.written()) {
            self.replica.expect(from, peer.incarnation.generation);
            self.append(vec![record], state, directives);
        }
    }

    /// A Paxos message has arrived. Returns whether it belongs to this node's configuration; `None`: it is dropped.
    #[inline]
    pub(in crate::machine) fn screen(&mut self, now: Time, from: NodeId, message: &Message) -> Option<bool> {
        if self.replica.drops_for_backlog(message) {
            return None;
        }
        let is_of_configuration = self.replica.accepts_message(from, message);
        if is_of_configuration {
            self.time.on_message(now, from, message);
        }
        Some(is_of_configuration)
    }

    /// Handles a message that [`Consensus::screen`] has passed. Some messages go to this node's `Identity`,
    /// before or instead of the replica.
    #[inline]
    pub(in crate::machine) fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        is_of_configuration: bool,
        state: &State,
        directives: &mut Vec<Directive>,
    ) {
        match message {
            Message::Recover { incarnation, nonce, attempt, from_slot, .. } => {
                // If the incarnation is not that of the last HELLO, the message is from an earlier connection.
                if is_of_configuration && self.identity.peers.goes_by(from, incarnation) {
                    let peers = self.identity.known_members();
                    self.replica.on_recover(from, (nonce, attempt), from_slot, &peers, &mut self.out);
                }
            }
            Message::Forgotten { incarnation, ballot, slot } => {
                let written = self.out.written();
                let records = self.identity.on_forgotten(from, incarnation, ballot, slot, written);
                self.append(records, state, directives);
            }
            message => {
                if let Message::RecoverAnswer(answer) = &message
                    && is_of_configuration
                    && self.replica.recovery().is_some()
                {
                    // Recorded first: the identities in the answer are true, whether or not its votes count in the end.
                    let own = self.node;
                    let written = self.out.written();
                    for (record, peer, node) in self.identity.peers.learn_identities(own, &answer.lives, written) {
                        self.replica.expect(node, peer.incarnation.generation);
                        self.append(vec![record], state, directives);
                    }
                }
                self.replica.on_message(now, from, message, &mut self.out);
            }
        }
    }

    pub(in crate::machine) fn on_hello(
        &mut self,
        from: NodeId,
        hello: &Hello,
        dialled: bool,
        state: &State,
        directives: &mut Vec<Directive>,
    ) {
        if let HelloKind::Node(_) = &hello.kind {
            let records = self.identity.on_hello(from, hello, dialled, self.out.written());
            self.append(records, state, directives);
            self.refuse_older_builds(directives);
        }
    }

    /// This node has refused the HELLO of a peer that it has dialled.
    pub(in crate::machine) fn on_excluded(&mut self, hello: &Hello, state: &State, directives: &mut Vec<Directive>) {
        self.identity.on_excluded(hello);
        let records = self.identity.end_mutual_refusal(hello, self.out.written());
        self.append(records, state, directives);
    }

    /// A peer confirms the roster on its disk.
    pub(in crate::machine) fn on_roster(
        &mut self,
        from: NodeId,
        founded: bool,
        roster: &[RosterEntry],
        state: &State,
        directives: &mut Vec<Directive>,
    ) {
        let records = self.identity.on_roster(from, founded, roster, self.out.written());
        self.append(records, state, directives);
    }

    /// This node can send to `peer`. Its PROGRESS report goes next, and then [`Consensus::resume_with`] follows.
    pub(in crate::machine) fn on_link_up(&mut self, peer: NodeId, directives: &mut Vec<Directive>) {
        self.identity.links.on_link_up(peer);
        // The roster in the HELLO may be older than the one on disk by now.
        if !self.identity.is_silent() {
            self.send_roster([peer], directives);
        }
    }

    /// Repeats what the last connection to `peer` may have lost.
    pub(in crate::machine) fn resume_with(&mut self, now: Time, peer: NodeId) {
        self.replica.on_link_up(now, peer, &mut self.out);
        self.fetch_from(now, peer, false);
    }

    pub(super) fn send_roster(&self, peers: impl IntoIterator<Item = NodeId>, directives: &mut Vec<Directive>) {
        if let Some((founded, roster)) = self.identity.durable_roster() {
            directives.extend(peers.into_iter().map(|to| Directive::SendRoster {
                to,
                founded,
                roster: roster.clone(),
            }));
        }
    }

    /// Sets what HELLO reports about the log. A new version in force may shut peers out.
    pub(in crate::machine) fn note_log(&mut self, now: Time, state: &State, directives: &mut Vec<Directive>) {
        if self.identity.note_log(state.version(), self.time.estimate(now, state)) {
            self.refuse_older_builds(directives);
        }
    }

    /// Closes the connections with nodes that cannot apply entries of the version in force.
    fn refuse_older_builds(&mut self, directives: &mut Vec<Directive>) {
        for (peer, detail) in self.identity.take_outdated_peers() {
            let code = ErrorCode::BadVersion;
            directives.push(Directive::Refuse { peer, code, detail });
        }
    }

    // Configurations.

    /// Takes the configuration of the applied state: at startup, after each entry, and after a snapshot was installed.
    /// Returns it if that is a switch, which the peers must then be told.
    pub(in crate::machine) fn follow_configuration<'a>(
        &mut self,
        now: Time,
        state: &'a State,
        directives: &mut Vec<Directive>,
    ) -> Option<&'a Configuration> {
        let configurations = state.configurations();
        if !self.replica.follow(now, configurations, &mut self.out) {
            return None;
        }

        self.switched_at = now;
        let current = configurations.current().expect("configuration 1 needs no switch");
        for (peer, named) in self.identity.switch(current) {
            self.replica.know(peer, named);
            // The peer has greeted with an incarnation that the new configuration supersedes. It can learn that only
            // from a new HELLO, so its connection is closed.
            if self.identity.peers.has_greeted_before(peer, named) {
                let detail = format!("configuration {} names incarnation {named} of {peer}", current.number);
                let code = ErrorCode::WrongIncarnation;
                directives.push(Directive::Refuse { peer, code, detail });
            }
        }

        self.recover_if_needed(now);
        // The last watermark of the old configuration must reach the peers before the announcement.
        self.drain(state, directives);
        Some(current)
    }

    /// Takes the voters of configuration 1 from the roster, and closes the connections that are no longer wanted.
    pub(super) fn update_peers(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // The length of read leases comes with the roster, also for a node that knows its members from a snapshot.
        self.replica.set_read_lease_length(self.identity.read_lease_length());
        if let Some(founders) = self.identity.take_founders() {
            self.replica.set_founders(founders);
            // New nodes may have connected before this one was founded. Those that are no founders and are less
            // protected than this node are refused now.
            let weaker = self.identity.weaker_peers();
            for (peer, detail) in weaker {
                directives.push(Directive::Refuse { peer, code: ErrorCode::NotAllowed, detail });
            }
        }

        for peer in self.identity.take_unwanted_peers() {
            let detail = format!(
                "nodes of two clusters list {}, which tries the other one for now: `synod status` shows the id of the cluster \
                 that serves; stop the nodes that have another id",
                self.node
            );
            directives.push(Directive::Refuse { peer, code: ErrorCode::WrongCluster, detail });
        }

        for (peer, detail) in self.identity.members.update(now) {
            directives.push(Directive::Refuse { peer, code: ErrorCode::UnknownNode, detail });
        }
    }

    /// A peer reports its configuration.
    pub(in crate::machine) fn on_announcement(&mut self, now: Time, from: NodeId, config: &Announcement) {
        let is_new = self.identity.members.on_announcement(from, config);
        self.fetch_from(now, from, is_new);
    }

    /// Lets the replica fetch from a peer if that is ahead. `is_new`: the peer has just switched.
    fn fetch_from(&mut self, now: Time, peer: NodeId, is_new: bool) {
        let is_usable = self.identity.is_founded() && self.identity.links.connected().contains(&peer);
        if is_usable && let Some(config) = self.identity.members.config_at(peer) {
            self.replica.on_announcement(now, peer, config, is_new, &mut self.out);
        }
    }
}
