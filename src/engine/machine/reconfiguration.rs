//! The machine follows the configuration: it passes each switch on to the replica, the identity and the peers, and it
//! takes the announcements of peers that are ahead.
//!
//! Not here: which changes a leader proposes (`members`).

use super::identity::Weakness;
use super::io::Directive;
use super::machine::Machine;
use synod_paxos::time::Time;
use synod_paxos::{Announcement, NodeId};
use synod_proto::wire::Hello;
use synod_proto::wire::message::ErrorCode;

impl Machine {
    /// Takes the configuration of the applied state: at startup, after each entry, and after a snapshot was installed.
    pub(super) fn follow_configuration(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let configurations = self.state.configurations();
        if !self.replica.follow(now, configurations, &mut self.out) {
            return;
        }
        self.switched_at = now;
        let current = configurations.current().expect("configuration 1 needs no switch");
        for (peer, named) in self.identity.switch(current) {
            self.replica.know(peer, named);
            if self.identity.peers.has_greeted_before(peer, named) {
                let detail = format!("configuration {} names incarnation {named} of {peer}", current.number);
                let code = ErrorCode::WrongIncarnation;
                directives.push(Directive::Refuse { peer, code, detail });
            }
        }
        self.reports.keep_only(|node| current.member(node).is_some());
        self.recover_if_needed(now);
        // The last watermark of the old configuration must reach the peers before the announcement.
        self.drain(directives);
        self.send_progress(now, directives);
    }

    /// Takes the voters of configuration 1 from the roster, and closes the connections that are no longer wanted.
    pub(super) fn update_peers(&mut self, now: Time, directives: &mut Vec<Directive>) {
        // The length comes with the roster, also for a node that knows its members from a snapshot.
        self.replica.set_read_lease_length(self.identity.read_lease_length());
        if let Some(founders) = self.identity.take_founders() {
            self.replica.set_founders(founders);
            let (weaker, code) = (self.identity.weaker_peers(), ErrorCode::NotAllowed);
            directives.extend(weaker.map(|(peer, detail)| Directive::Refuse { peer, code, detail }));
        }
        for peer in self.identity.take_unwanted_peers() {
            let detail = format!(
                "nodes of two clusters list {}, which tries the other one for now: `synod status` shows the id of the cluster \
                 that serves; stop the nodes that have another id",
                self.settings.node
            );
            directives.push(Directive::Refuse { peer, code: ErrorCode::WrongCluster, detail });
        }
        for (peer, detail) in self.identity.members.update(now) {
            let code = ErrorCode::UnknownNode;
            directives.push(Directive::Refuse { peer, code, detail });
        }
    }

    /// This node has refused the HELLO of a peer that it dialled.
    pub(super) fn on_excluded(&mut self, now: Time, hello: &Hello) {
        self.identity.on_excluded(hello);
        if let Some((peer, weakness)) = self.identity.weakness_of(hello) {
            self.note_weakness(now, peer, weakness);
        }
    }

    /// Keeps the reason why a member is not connected, for `synod members`.
    pub(super) fn note_weakness(&mut self, now: Time, peer: NodeId, weakness: Weakness) {
        if self.replica.membership().is_member(peer) {
            self.reports.on_weakness(now, peer, weakness);
        }
    }

    /// A voter whose incarnation the configuration does not name asks its peers what an earlier one may have promised.
    pub(super) fn recover_if_needed(&mut self, now: Time) {
        if self.replica.must_recover() && self.identity.lost_state().is_none() {
            self.replica.begin_recovery(now, self.identity.state_loss.nonce(), &mut self.out);
        }
    }

    /// A peer reports its configuration.
    pub(super) fn on_announcement(&mut self, now: Time, from: NodeId, config: &Announcement) {
        let is_new = self.identity.members.on_announcement(from, config);
        self.fetch_from(now, from, is_new);
    }

    /// Lets the replica fetch from a peer if that is ahead. `is_new`: the peer has just switched.
    pub(super) fn fetch_from(&mut self, now: Time, peer: NodeId, is_new: bool) {
        let is_usable = self.identity.is_founded() && self.identity.links.connected().contains(&peer);
        if let Some(config) = self.identity.members.config_at(peer).filter(|_| is_usable) {
            self.replica.on_announcement(now, peer, config, is_new, &mut self.out);
        }
    }

    /// Whether the newest configuration that this node has heard of lists it.
    pub fn is_member(&self) -> bool {
        self.identity.is_member()
    }

    /// Notes when this node has first applied everything that a leader has reported as chosen.
    pub(super) fn note_caught_up(&mut self) {
        if !self.has_caught_up && self.replica.leader().is_some() {
            let is_newest = self.replica.membership().number == self.identity.members.newest().number;
            self.has_caught_up = is_newest && self.state.applied() >= self.replica.learner().observed_upto();
        }
    }

    /// Why a rolling restart must not stop the next node yet, even if this one can serve clients.
    pub fn join_obstacle(&self, now: Time) -> Option<String> {
        let is_voter = self.identity.members.newest().voters.contains(&self.settings.node);
        if !self.is_founded() || !self.is_member() || is_voter && !self.is_confirmed_voter() {
            return Some(self.voter_reason());
        }
        if self.replica.is_stalled(now) {
            return Some("a sync of its log has run for an election timeout: check its disk".into());
        }
        if !self.has_caught_up {
            return Some("it has not caught up since it started".into());
        }
        self.is_lagging().then(|| {
            let (applied, chosen) = (self.state.applied(), self.replica.learner().observed_upto());
            format!("it is seconds behind, at slot {applied} of {chosen}: check whether its disk is full or slow")
        })
    }

    /// Whether this node has known for seconds of chosen entries that it has not applied (`lagging-node-sheds-clients`).
    pub fn is_lagging(&self) -> bool {
        self.lag.is_lagging()
    }
}
