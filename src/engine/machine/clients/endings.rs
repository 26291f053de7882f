//! Requests that end without being served: at their deadline, after a change of leader or of the users, or when the process ends.

use super::Clients;
use super::relays::Relay;
use super::reply::{Requester, reply};
use crate::limits::SWEEP;
use crate::machine::agreement::Agreement;
use crate::machine::cluster_config;
use crate::machine::io::Directive;
use crate::machine::refusals::not_done;
use synod_paxos::time::{Time, earliest};
use synod_paxos::{Entry, Role, Slot};
use synod_proto::wire::{Code, Outcome};

impl Clients {
    /// When [`Clients::on_deadline`] is due; `None` while nothing waits.
    pub(in crate::machine) fn deadline(&self) -> Option<Time> {
        earliest([self.sweep_at, self.runner.slow.deadline()])
    }

    /// Ends all requests whose deadline has passed.
    pub(in crate::machine) fn on_deadline(
        &mut self,
        now: Time,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        if self.sweep_at.is_none_or(|due| now < due) {
            return;
        }

        let service_time = self.runner.service_time(now);
        for requester in self.writes.take_expired(service_time) {
            reply(requester, not_done(Code::Expired), agreement, directives);
        }
        for (requester, outcome) in self.runner.slow.take_overdue(now, service_time) {
            reply(requester, outcome, agreement, directives);
        }
        for (requester, outcome) in self.reads.take_expired(service_time) {
            reply(requester, outcome, agreement, directives);
        }

        // A write that was forwarded or proposed may still take effect, so its outcome is unknown.
        let code = Code::DeadlinePassed;
        for relay in self.relays.take_if(|relay| service_time >= relay.deadline) {
            reply(Requester::Client(relay.id), relay.lost(code), agreement, directives);
        }
        for requester in self.writes.take_expired_proposed(service_time) {
            reply(requester, Outcome::Unknown { code }, agreement, directives);
        }

        self.uploads.drop_expired(service_time);
        self.sweep_at = (!self.is_idle() || !self.uploads.is_empty()).then(|| now + SWEEP);
    }

    /// Called after each step, to react to a change of leader or role. If this node has lost its ballot, its waiting
    /// clients are answered, unless it campaigns for a higher ballot at once. `is_kept`: whether the new ballot has
    /// this entry in this slot, or the slot is chosen.
    pub(in crate::machine) fn on_agreement(
        &mut self,
        now: Time,
        agreement: &Agreement<'_>,
        is_kept: impl Fn(Slot, &Entry) -> bool,
        directives: &mut Vec<Directive>,
    ) {
        let leader = agreement.leader;
        let last_leader = std::mem::replace(&mut self.leader, leader);
        if leader != last_leader && leader.is_some() {
            // The last leader will not answer what it was sent, or has lost it.
            self.lose_relays(|relay| Some(relay.to) != leader, agreement, directives);
            self.forward_window.reset();
            self.reads.resend_now(now);
        }

        let before = std::mem::replace(&mut self.role, agreement.role);
        if before == self.role {
            return;
        }

        self.writes.programs.reset();
        self.runner.slow.forget_chain();
        match self.role {
            Role::Leader(_) => {
                self.reads.restart();
                self.writes.give_up_lost(is_kept, agreement, directives);
            }
            Role::Candidate { keeps_clients: true } => self.reads.restart(),
            // This node served no clients as a leader, so only reads can be waiting for a read index. They are refused
            // at the end of the turn, unless a leader is known by then.
            Role::Follower | Role::Candidate { keeps_clients: false } if !before.keeps_clients() => {}
            Role::Follower | Role::Candidate { keeps_clients: false } => {
                self.refuse_all(Code::NotLeader, agreement, directives);
            }
        }
    }

    /// This node serves no client any more: writes that were proposed are unknown, all that only waited is refused with
    /// `code`.
    pub(in crate::machine) fn refuse_all(
        &mut self,
        code: Code,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for requester in self.writes.end_all(agreement, directives) {
            reply(requester, not_done(code), agreement, directives);
        }
        for requester in self.runner.slow.take_all() {
            reply(requester, not_done(code), agreement, directives);
        }
        self.reads.refuse_all(code, agreement, directives);
    }

    /// `admit-by-current-users`: the users have changed in `users_slot`, so all requests that wait here are refused. A
    /// proposed write precedes that slot, and a forwarded request names its users to the leader.
    pub(in crate::machine) fn on_new_users(
        &mut self,
        users_slot: Slot,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        self.relays.users_slot = users_slot;

        let mut waiting = self.writes.take_queued();
        waiting.extend(self.runner.slow.take_all());
        waiting.extend(self.reads.take_all());
        for requester in waiting {
            reply(requester, cluster_config::outdated(), agreement, directives);
        }
    }

    /// The process ends.
    pub(in crate::machine) fn shut_down(&mut self, agreement: &Agreement<'_>, directives: &mut Vec<Directive>) {
        self.refuse_all(Code::NotLeader, agreement, directives);
        self.lose_relays(|_| true, agreement, directives);
    }

    pub(super) fn lose_relays(
        &mut self,
        is_lost: impl Fn(&Relay) -> bool,
        agreement: &Agreement<'_>,
        directives: &mut Vec<Directive>,
    ) {
        for relay in self.relays.take_if(is_lost) {
            let outcome = relay.lost(Code::LeaderLost);
            reply(Requester::Client(relay.id), outcome, agreement, directives);
        }
    }
}
