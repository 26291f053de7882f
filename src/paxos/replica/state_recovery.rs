//! Recovery from lost durable state: requests to peers, and the answers to a peer that recovers
//! ([`crate::recovery`]). Invariant:
//! * `recover-from-the-whole`: Only a node that votes in the same configuration answers.

use super::{AcceptorState, DiskClaim, Proposer, Replica};
use crate::message::RecoverAnswer;
use crate::outbox::{Note, Outbox, Write};
use crate::promises::QuorumReport;
use crate::recovery::{Recovery, Stage, View};
use crate::time::Time;
use crate::{Incarnation, Message, NodeId, PeerIdentity, Slot};

/// The longest wait before the peers are asked again, in election timeouts.
const RESEND_TIMEOUTS_MAX: u32 = 4;

impl Replica {
    /// A new incarnation is durable. This node votes under no other, and only after it has recovered
    /// ([`Write::Recovered`]), or in a later configuration that names it.
    pub fn begin_incarnation(&mut self, incarnation: Incarnation) {
        self.incarnations.begin(self.config.node, incarnation);
        self.recovered_in = None;
    }

    /// Replaces the incarnation in the [`Config`](super::Config) of a node that has never been a member of a cluster. It has
    /// nothing to recover.
    pub fn replace_first_incarnation(&mut self, incarnation: Incarnation) {
        self.config.incarnation = incarnation;
        if self.named.is_some() {
            self.named = Some(incarnation);
        }
        self.begin_incarnation(incarnation);
    }

    /// Whether the current incarnation must recover, and has not begun to.
    pub fn must_recover(&self) -> bool {
        self.lacks_recovery() && self.recovery.is_none()
    }

    /// The configuration in which the current incarnation has recovered. The record may not be durable yet.
    pub fn recovered_in(&self) -> Option<u64> {
        let is_closing = self.recovery.as_ref().is_some_and(|recovery| recovery.stage == Stage::Closing);
        if is_closing { Some(self.config.membership.number) } else { self.recovered_in }
    }

    /// The progress of the recovery, for status output.
    pub fn recovery(&self) -> Option<View> {
        let members = &self.config.membership;
        self.recovery.as_ref().map(|recovery| recovery.view(members))
    }

    /// This node has lost its durable state. It drops all claims that were not sent, and stops leading.
    pub fn on_state_lost(&mut self, now: Time, out: &mut Outbox) {
        self.may_vote = false;
        self.recovery = None;
        self.claims.retain(|_| false);

        match self.proposer {
            Proposer::Leader(_) => self.step_down(now, "its memory is lost".into(), out),
            Proposer::PreCandidate(_) | Proposer::Candidate { .. } => self.proposer = Proposer::Follower,
            Proposer::Follower => {}
        }
    }

    /// Starts a recovery: asks all other voters what this node may have promised and accepted. The current incarnation
    /// must be durable, and `nonce` must be new.
    pub fn begin_recovery(&mut self, now: Time, nonce: u64, out: &mut Outbox) {
        self.on_state_lost(now, out);

        let resend_at = now + self.config.timing.election_timeout;
        self.recovery = Some(Recovery::new(nonce, self.learner.chosen_upto().next(), resend_at));
        out.note(Note::Recovers { incarnation: self.incarnations.own(), needed: self.config.membership.witnesses() });

        if !self.config.rules.recover_before_votes {
            return self.close_recovery(out);
        }
        for node in self.others() {
            self.send_recover(node, out);
        }
    }

    /// Asks one peer, unless there are enough answers.
    pub(super) fn send_recover(&self, node: NodeId, out: &mut Outbox) {
        let Some(recovery) = self.recovery.as_ref().filter(|recovery| recovery.stage == Stage::Asking) else {
            return;
        };

        let message = Message::Recover {
            incarnation: self.incarnations.own(),
            nonce: recovery.nonce,
            attempt: recovery.attempt,
            from_slot: recovery.from_slot,
            config: self.config.membership.number,
        };
        out.send(node, message);
    }

    /// When peers are asked again.
    pub(super) fn recovery_deadline(&self) -> Option<Time> {
        let recovery = self.recovery.as_ref()?;
        (recovery.stage == Stage::Asking).then_some(recovery.resend_at)
    }

    /// Repeats the request to the peers that have not answered. It also retries storing the answers, which may have had
    /// to wait for disk space or for the acceptor.
    pub(super) fn tick_recovery(&mut self, now: Time, out: &mut Outbox) {
        if self.recovery_deadline().is_none_or(|due| now < due) {
            return;
        }
        let Some(recovery) = &mut self.recovery else { return };

        recovery.attempt += 1;
        // Each request costs a copy of the peer's open entries, which a slow link may still be carrying.
        let timeouts = (recovery.attempt - 1).min(RESEND_TIMEOUTS_MAX);
        recovery.resend_at = now + self.config.timing.election_timeout * timeouts;

        let missing: Vec<NodeId> = recovery.missing(&self.config.membership).collect();
        for node in missing.into_iter().filter(|node| *node != self.config.node) {
            self.send_recover(node, out);
        }
        self.apply_answers(now, out);
    }

    /// Answers a peer that lost its state, with a promise of this acceptor. The peer's new incarnation is being written
    /// here, and the answer waits for that. Later votes of this node name the new incarnation, so they never count
    /// together with votes of the old one.
    pub fn on_recover(
        &mut self,
        from: NodeId,
        (nonce, attempt): (u64, u32),
        from_slot: Slot,
        lives: &[(NodeId, PeerIdentity)],
        out: &mut Outbox,
    ) {
        // Two nodes that have both lost their state would assure each other that there was nothing. So a recovering
        // node does not answer, unless `recover-from-the-whole` is broken on purpose.
        let is_recovering = self.may_vote && self.recovery.is_some() && self.acceptor().is_some();
        let answers_anyway = is_recovering && !self.config.rules.recover_from_the_whole;
        if !self.is_voting() && !answers_anyway {
            return; // `recover-from-the-whole`
        }

        for promise in self.promise_parts(self.promised(), attempt, from_slot) {
            let answer = RecoverAnswer { nonce, highest: self.highest_seen, lives: lives.to_vec(), promise };
            let message = Message::RecoverAnswer(answer);
            self.run_after_sync(DiskClaim::Send { to: from, message }, out);
        }
    }

    /// Handles one part of a peer's answer to RECOVER.
    pub(super) fn on_recover_answer(&mut self, now: Time, from: NodeId, answer: RecoverAnswer, out: &mut Outbox) {
        self.observe_ballot(answer.highest.max(answer.promise.ballot));
        if !self.counts_as_voter(from, &answer.promise.voter) {
            return;
        }

        let members = &self.config.membership;
        if let Some(recovery) = &mut self.recovery {
            recovery.add(members, from, answer);
            self.apply_answers(now, out);
        }
    }

    /// Stores what enough peers have reported (`recover-before-votes`). Waits while the acceptor is down or the disk
    /// has no space.
    fn apply_answers(&mut self, now: Time, out: &mut Outbox) {
        let members = &self.config.membership;
        let rules = self.config.rules;
        let Some(report) = self.recovery.as_ref().and_then(|recovery| recovery.report(members, rules)) else {
            return;
        };
        if self.acceptor().is_none() || !self.has_room_for_all(&report) {
            return;
        }

        // The lost state may have held any of these promises and votes, so this node takes them all over.
        if report.promised > self.promised() {
            let promised = self.promise(report.promised, out);
            assert!(promised, "promise-survives-restart: a higher promise than {} is granted", self.promised());
        }
        for (slot, entry) in &report.chosen {
            self.learn_chosen(*slot, entry, out);
        }
        let copied = self.copy(&report, out);

        if let Some(recovery) = &mut self.recovery {
            recovery.stage = Stage::Learning { upto: report.chosen_upto };
        }
        out.note(Note::RecoveryLearns { promised: self.promised(), copied, chosen_upto: report.chosen_upto });

        // The answers list no entries of the chosen prefix, so those are fetched before the recovery ends.
        self.learner.observe(report.chosen_upto);
        if let Some(node) = report.chosen_upto_at {
            self.catch_up.prefer(node);
        }
        self.after_learning(now, out);
    }

    /// Whether all reported entries that this node does not know as chosen fit on its disk.
    fn has_room_for_all(&self, report: &QuorumReport) -> bool {
        let accepted = report.accepted.iter().map(|(slot, (_, entry))| (slot, entry));
        let entries = report.chosen.iter().chain(accepted);
        let unknown = entries.filter(|(slot, _)| !self.learner.knows(**slot));
        self.space.fits(unknown.map(|(_, entry)| entry))
    }

    /// Stores copies of the reported votes for slots that are not known as chosen. Returns their number.
    fn copy(&mut self, report: &QuorumReport, out: &mut Outbox) -> u64 {
        let AcceptorState::Up(acceptor) = &mut self.acceptor else {
            return 0;
        };

        let mut copied = 0;
        for (&slot, &(ballot, ref entry)) in &report.accepted {
            if !self.learner.knows(slot) && acceptor.copy(slot, ballot, entry) {
                let entry = entry.clone();
                self.space.take_unchecked(&entry);
                out.write(Write::Copied { slot, ballot, entry });
                copied += 1;
            }
        }
        copied
    }

    /// Ends the recovery once all entries are learned that the peers reported as chosen.
    pub(super) fn finish_recovery(&mut self, out: &mut Outbox) {
        let stage = self.recovery.as_ref().map(|recovery| recovery.stage);
        if let Some(Stage::Learning { upto }) = stage
            && self.learner.chosen_upto() >= upto
            && self.record_all_chosen(out)
        {
            self.close_recovery(out);
        }
    }

    /// Writes down which entries are chosen. False if the disk has no space for that yet.
    ///
    /// The log may hold a chosen entry only as a vote or copy at a lower ballot than the vote that this node has lost.
    /// After a restart, a promise would report that ballot, and another entry could win phase 1.
    fn record_all_chosen(&mut self, out: &mut Outbox) -> bool {
        if !self.space.fits(self.learner.chosen_after_gap(Slot::ZERO).map(|(_, entry)| entry)) {
            return false;
        }

        self.record_chosen_upto(out);
        for (slot, entry) in self.learner.chosen_after_gap(Slot::ZERO) {
            self.space.take_unchecked(entry);
            out.write(Write::Learned { slot, entry: entry.clone() });
        }
        true
    }

    /// Writes the record that ends the recovery. This node votes again once that record is synced.
    fn close_recovery(&mut self, out: &mut Outbox) {
        if let Some(recovery) = &mut self.recovery {
            recovery.stage = Stage::Closing;
            let config = self.config.membership.number;
            out.write(Write::Recovered { config });
            self.run_after_sync(DiskClaim::Recovered, out);
        }
    }

    /// The end of the recovery is durable. This node votes again.
    pub(super) fn on_recovered(&mut self, out: &mut Outbox) {
        let stage = self.recovery.as_ref().map(|recovery| recovery.stage);
        assert!(stage == Some(Stage::Closing), "recover-before-votes: a recovery ends at {stage:?}");

        self.recovery = None;
        self.recovered_in = Some(self.config.membership.number);
        self.grants.restart(); // an earlier incarnation may have granted leases
        out.note(Note::Recovered { incarnation: self.incarnations.own(), promised: self.promised() });
    }
}
