//! The replica's part in changing the members ([`crate::configuration`]). `docs/internals/safety.md` has the proofs.
//! Invariants:
//! * `alpha-window`: A leader sends ACCEPT for a slot, and votes there, only if the slot is at most α above the last
//!   applied one, and not above the last slot of its configuration. It then knows the voters of the slot.
//! * `ballot-has-one-configuration`: A node drops messages of other configurations. If it has stored a ballot of a
//!   later configuration than the one that it has applied, it does not vote until it has caught up.
//! * `no-reads-after-last-slot`: A leader confirms no read once it may have opened the last slot of its configuration.
//!   Otherwise the old voters could keep confirming it while the new ones already accept writes.
//! * `vote-if-named-or-recovered`: A voter votes only if the configuration names its incarnation, or it has recovered in
//!   this configuration.
//! * `learner-never-counts`: A learner counts in no quorum, grants no lease, is no witness and never leads.
//!
//! The window counts from the applied prefix, because a change that is chosen but not applied is unknown to the
//! proposer (`alpha_window_advances_on_apply`). It also covers entries that phase 1 reports: they stay open until the
//! window reaches them (`recovered_slots_wait_for_the_window`). A leader that has applied a change fills the free slots
//! of its configuration with no-ops, so a switch needs no client writes.

use super::{DiskClaim, Proposer, Replica};
use crate::configuration::{Announcement, Configuration, Configurations};
use crate::outbox::{Note, Outbox};
use crate::time::Time;
use crate::{Ballot, Membership, Message, NodeId, Slot};

impl Replica {
    /// Sets the voters of configuration 1. They differ from those in [`Config`](super::Config) if this node was started
    /// with a member list other than the one with which the cluster was founded. Call it before this node may vote.
    pub fn set_founders(&mut self, founders: Vec<NodeId>) {
        if self.config.membership.number == 1 {
            self.config.membership = Membership::founding(founders).under(self.config.rules);
            let is_voter = self.config.membership.contains(self.config.node);
            self.named = is_voter.then_some(self.config.incarnation);
            self.incarnations.set_voters(self.config.membership.voters());
        }
    }

    /// Takes the configurations of the applied state: at startup, after each entry, and after a snapshot was installed.
    /// Returns whether this node has switched to another one.
    pub fn follow(&mut self, now: Time, configurations: &Configurations, out: &mut Outbox) -> bool {
        let current = configurations.current();
        let next = current.filter(|current| current.number != self.config.membership.number);
        if let Some(next) = next {
            self.switch(now, next, out);
        }

        self.last_slot = configurations.pending().map(|pending| pending.first.prev());
        next.is_some()
    }

    /// Switches to the next configuration, and drops everything that belongs to the old voters. A leader that remains a
    /// voter runs phase 1 at once, and its followers keep forwarding to it. Otherwise the voters campaign as if it had
    /// died.
    fn switch(&mut self, now: Time, next: &Configuration, out: &mut Outbox) {
        // Write the watermark first. Any durable vote in the next configuration then implies that this node's log is
        // durable up to the switch.
        self.record_chosen_upto(out);
        // Without this last watermark, the followers would have to fetch entries that they have accepted.
        for node in self.other_members() {
            self.send_heartbeat_to(now, node, out);
        }

        let keeps_clients = self.role().keeps_clients();
        let membership = Membership::of(next).under(self.config.rules);
        self.named = next.member(self.config.node).and_then(|member| member.incarnation);
        self.incarnations.set_voters(membership.voters());
        self.config.membership = membership;
        self.observe_ballot(Ballot::below_config(next.number)); // this node's next ballot belongs to the new configuration

        // Recoveries, comparisons of digests and read leases hold only among the old voters.
        self.recovery = None;
        self.claims.retain(|claim| !matches!(claim, DiskClaim::Recovered));
        self.digests.forget_peers();
        self.grants.release_all();
        self.catch_up.forget_sources_upto(next.number);
        out.note(Note::Switches(next.announcement()));

        if keeps_clients && self.may_lead() {
            return self.campaign(now, keeps_clients, out);
        }

        self.step_down(now, "it does not vote in the next configuration".into(), out);
        self.proposer = Proposer::Follower;
        self.election.wait_for_leader(now);
        let leader_remains =
            self.election.following().is_some_and(|leader| self.config.membership.contains(leader.node));
        if !leader_remains {
            self.election.lose_leader();
            self.election.campaign_soon(now);
        }
    }

    /// Handles the announcement of a connected peer's configuration. `is_new` means that the peer was in another one
    /// before.
    pub fn on_announcement(&mut self, now: Time, from: NodeId, peer: &Announcement, is_new: bool, out: &mut Outbox) {
        let own = self.config.membership.number;
        if peer.number == own && is_new {
            // The peer has just switched to this configuration. Until then it dropped this node's messages, so resend
            // them.
            self.resend_to(now, from, out);
        }

        // The last slot before the peer's configuration. The peer has switched, so everything up to there is chosen.
        let last = peer.first.prev();
        if peer.number <= own || self.learner.chosen_upto() >= last {
            return;
        }

        // The peer is ahead, and this node must fetch the missing entries. A leader would not fetch slots that it has
        // proposed itself, so it steps down first.
        self.step_down(now, format!("{from} is in configuration {}", peer.number), out);
        self.learner.observe(last);
        self.catch_up.add_source(now, from, peer.number);
        self.tick_catch_up(now, out);
    }

    /// `ballot-has-one-configuration`, `learner-never-counts`: whether a message concerns this replica. Chosen entries
    /// are the same in every configuration, so any peer may request or send them.
    pub fn accepts_message(&self, from: NodeId, message: &Message) -> bool {
        let members = &self.config.membership;
        let is_from_own_voter = |config| config == members.number && members.contains(from);
        from != self.config.node && message.config().is_none_or(is_from_own_voter)
    }

    /// Whether this node is a voter that has not recovered in this configuration, and must.
    pub(super) fn lacks_recovery(&self) -> bool {
        let has_recovered = self.recovered_in == Some(self.config.membership.number);
        self.named.is_some_and(|named| named != self.incarnations.own()) && !has_recovered
    }

    /// Whether the current configuration lets this node vote (`vote-if-named-or-recovered`,
    /// `ballot-has-one-configuration`). A node that had to start from an older snapshot may have stored ballots of a
    /// later configuration, and must catch up first.
    pub(super) fn is_entitled(&self) -> bool {
        let is_ahead = self.highest_seen.max(self.promised()).config() > self.config.membership.number;
        self.named.is_some() && !self.lacks_recovery() && !is_ahead
    }

    /// `alpha-window`: the last slot whose voters are known to be those of this configuration.
    pub(super) fn window_end(&self) -> Slot {
        if !self.config.rules.alpha_window {
            return Slot(u64::MAX);
        }

        // Once the next configuration is known, this one ends at its last slot.
        let alpha_ahead = Slot(self.learner.applied().0 + self.config.alpha);
        self.last_slot.unwrap_or(alpha_ahead)
    }

    /// Whether an entry that this leader proposes now is sent at once. Otherwise it waits for the window, and is dropped
    /// if its slot turns out to belong to the next configuration.
    pub fn has_window(&self) -> bool {
        self.first_open() <= self.window_end()
    }

    /// The first slot of a configuration that this leader proposes now.
    pub fn first_slot_of_next(&self) -> Slot {
        Slot(self.first_open().0 + self.config.alpha + 1)
    }

    /// Whether this leader may confirm reads, which it may until it opens the last slot of its configuration
    /// (`no-reads-after-last-slot`). If that slot is not known yet, it lies beyond the α window.
    pub(super) fn may_confirm_reads(&self) -> bool {
        let opened = self.first_open().prev();
        opened <= self.window_end() && Some(opened) != self.last_slot
    }

    /// If this configuration is about to end, the leader opens its next free slot with a no-op, so that the switch needs
    /// no client writes. Returns whether it has opened one.
    pub(super) fn hasten_change_of_members(&mut self, now: Time) -> bool {
        let Proposer::Leader(leader) = &mut self.proposer else {
            return false;
        };
        let slot = leader.phase2.next_slot;
        if self.last_slot.is_none_or(|last| slot > last) {
            return false;
        }

        leader.phase2.open(slot, (self.config.noop)(), now);
        true
    }
}
