//! Campaigns: pre-vote, phase 1, winning and losing.
//!
//! A replica is in one of four roles, and each role holds only its own state:
//!
//! | from | to | when |
//! |---|---|---|
//! | follower | pre-vote | no sign of a leader until the deadline |
//! | follower | phase 1 | the leader hands over |
//! | pre-vote | phase 1 | a quorum would promise |
//! | pre-vote | follower | no quorum answers in time, or a leader is heard |
//! | phase 1 | leader | it has the complete promises of a quorum |
//! | phase 1 | follower | it is refused or too late, or a leader is heard |
//! | leader | phase 1 | it is refused, but a quorum would still promise. Its clients stay |
//! | leader | follower | it sees a higher ballot, or hears no quorum |

use super::{DiskClaim, Proposer, REACH_SLOTS, Replica};
use crate::election::PreVote;
use crate::message::Promise;
use crate::outbox::{Note, Outbox, PeerFault, Write};
use crate::proposer::Phase1;
use crate::time::Time;
use crate::{Ballot, Message, NodeId, Voter};

impl Replica {
    /// Begins a campaign, because no leader is heard or a backoff has ended. A pre-vote comes first, so that a node
    /// which returns from a partition does not depose a healthy leader.
    pub(super) fn start_pre_vote(&mut self, now: Time, out: &mut Outbox) {
        if !self.may_lead() || self.is_stalled(now) || now < self.aside_until {
            // This node cannot campaign: it is not a voter, its cluster is not founded yet, its state is lost or has
            // diverged, its disk is too slow to sync a ballot, or it has just stepped aside.
            self.lose_silent_leader(out);
            return self.election.wait_for_leader(now);
        }
        if self.is_installing() {
            // This node is still fetching a snapshot, so another node could serve sooner as leader. If no other node
            // can lead, this one could not serve either.
            return self.election.wait_for_leader(now);
        }

        let reason = if self.lose_silent_leader(out) {
            "the leader is silent"
        } else {
            "no leader is heard"
        };
        if let Some(left) = self.own_lease_left() {
            // The leader that was heard last may still read by its lease, and a quorum is probably bound by it, too.
            return self.election.campaign_after(now, left);
        }
        if !self.config.rules.pre_vote {
            let keeps_clients = false;
            return self.campaign(now, keeps_clients, out);
        }

        let ask = self.send_pre_vote(now, out);
        out.note(Note::StartsPreVote { attempt: ask.attempt, reason });
        self.election.begin_attempt(now);

        // In a cluster of one, this node's own answer is a quorum.
        if self.config.membership.is_quorum(ask.granted) {
            let keeps_clients = false;
            return self.campaign(now, keeps_clients, out);
        }
        self.proposer = Proposer::PreCandidate(ask);
    }

    /// Stops following the silent leader, and returns whether there was one. A learner must do this too, or it would
    /// forward requests there for ever.
    fn lose_silent_leader(&mut self, out: &mut Outbox) -> bool {
        let leader = self.election.lose_leader();
        if let Some(Ballot { node: leader, .. }) = leader {
            let reason = "no sign of life within the election timeout";
            out.note(Note::LeaderLost { leader, reason });
        }
        leader.is_some()
    }

    /// Asks the other voters for a pre-vote.
    pub(super) fn send_pre_vote(&mut self, _now: Time, out: &mut Outbox) -> PreVote {
        let own = self.votes().then_some(self.config.node);
        let ask = self.election.begin_pre_vote(&self.config.membership, own);

        let highest = self.highest_seen;
        for node in self.others() {
            out.send(node, Message::PreVote { attempt: ask.attempt, highest });
        }
        ask
    }

    /// Answers a pre-vote: would this node promise a higher ballot? It refuses only if it leads, hears a leader other
    /// than `from`, or is bound by a read lease. It promises nothing.
    pub(super) fn on_pre_vote(&mut self, now: Time, from: NodeId, attempt: u32, highest: Ballot, out: &mut Outbox) {
        self.observe(highest);
        if !self.votes() {
            return;
        }

        let refuses = match &self.proposer {
            Proposer::Leader(_) => true,
            _ => self.election.hears_leader_other_than(from, now) || self.grants.blocking(from).is_some(),
        };
        let answer =
            Message::PreVoteAnswer { attempt, granted: !refuses, highest: self.highest_seen, voter: self.voter() };
        out.send(from, answer);
    }

    /// Counts an answer to this node's pre-vote, and starts phase 1 once a quorum has agreed. This node asked either as
    /// a candidate, or as a leader that a peer has refused.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message, in its order")]
    pub(super) fn on_pre_vote_answer(
        &mut self,
        now: Time,
        from: NodeId,
        attempt: u32,
        granted: bool,
        highest: Ballot,
        voter: &Voter,
        out: &mut Outbox,
    ) {
        self.observe(highest);
        if !self.counts(from, voter) {
            return;
        }

        let (ask, keeps_clients) = match &mut self.proposer {
            Proposer::PreCandidate(ask) => (ask, false),
            Proposer::Leader(leader) => match &mut leader.challenge {
                Some((ask, _)) => (ask, true),
                None => return,
            },
            Proposer::Follower | Proposer::Candidate { .. } => return,
        };

        if ask.on_answer(&self.config.membership, from, attempt, granted) {
            self.campaign(now, keeps_clients, out);
        } else if !granted && !keeps_clients {
            // The peer still hears a leader. If that leader is dead, the peer will notice within a heartbeat or two, so
            // this attempt ends early and can be repeated.
            self.election.fail_by(now + self.config.timing.heartbeat);
        }
    }

    /// The ballot of this node's phase 1, and how many nodes have promised it. `None` outside of phase 1.
    pub fn promise_count(&self) -> Option<(Ballot, usize)> {
        match &self.proposer {
            Proposer::Candidate { phase1, .. } => Some((phase1.ballot, phase1.promised_by().len())),
            _ => None,
        }
    }

    /// Begins or ends a duel, an injected fault in which this node keeps campaigning. The count of lost elections is
    /// reset, so that losses during the duel do not lengthen the backoff afterwards.
    pub fn set_duel(&mut self, now: Time, is_on: bool, out: &mut Outbox) {
        if is_on == self.duel_at.is_some() {
            return;
        }

        self.duel_at = is_on.then_some(now);
        self.election.forget_tries();
        out.note(Note::Duels { is_on });

        self.duel_ended_at = (!is_on).then_some(now);
        self.note_end_of_duel(now, out);
    }

    /// Logs the first wait with which the loser of a duel lets its rival finish.
    fn note_end_of_duel(&mut self, now: Time, out: &mut Outbox) {
        if !matches!(self.proposer, Proposer::Follower) {
            return;
        }

        let has_just_ended = self.duel_ended_at.take().is_some_and(|at| now.since(at) < self.election.timeout());
        if has_just_ended {
            out.note(Note::BacksOff { wait: self.election.deadline().since(now) });
        }
    }

    /// In a duel, this node starts phase 1 whenever it is neither leader nor candidate. It skips the pre-vote, and
    /// ignores a healthy leader. That is safe, because no safety rule depends on pre-votes.
    pub(super) fn tick_duel(&mut self, now: Time, out: &mut Outbox) {
        if self.duel_at.is_none_or(|at| at > now) {
            return;
        }
        self.duel_at = Some(now + self.election.duel_pause());

        let keeps_clients = match &self.proposer {
            Proposer::Follower | Proposer::PreCandidate(_) => false,
            // A peer has refused this leader, so the rival already has a higher ballot.
            Proposer::Leader(leader) if leader.challenge.is_some() => true,
            Proposer::Leader(_) | Proposer::Candidate { .. } => return,
        };

        if self.votes() && !self.is_installing() {
            self.campaign(now, keeps_clients, out);
        }
    }

    /// Runs phase 1 at a new ballot. The ballot is written as used before it is sent (`use-ballots-once`).
    ///
    /// `keeps_clients` is true if this node has just led and only moves to a higher ballot, so that its clients keep
    /// waiting.
    pub(super) fn campaign(&mut self, now: Time, keeps_clients: bool, out: &mut Outbox) {
        let rules = self.config.rules;
        let ballot = self.next_ballot();
        assert!(ballot > self.used || !rules.use_ballots_once, "use-ballots-once: ballot {ballot} after {}", self.used);

        self.used = ballot;
        self.observe(ballot);
        out.write(Write::Used(ballot));

        // This node's own promise is synced together with the used ballot. A read lease binds this node's acceptor like
        // any other, so it does not promise while another node may hold one.
        if self.votes() && self.own_lease_left().is_none() {
            let promised = self.promise(ballot, out);
            assert!(
                promised || !rules.use_ballots_once,
                "use-ballots-once: the new ballot {ballot} is above every promise of this node"
            );
        }

        self.election.lose_leader();
        let from_slot = self.learner.chosen_upto().next();
        out.note(Note::StartsPhase1 { ballot, from_slot });
        // There is no time yet for resending PREPARE, because the first one waits for the sync below.
        self.proposer = Proposer::Candidate { phase1: Phase1::new(ballot, from_slot, Time(u64::MAX)), keeps_clients };
        self.election.begin_ballot(now);

        // PREPARE waits for the sync. If it left earlier, this node could crash, forget the ballot and use it again.
        self.run_after_sync(DiskClaim::BallotUsed { ballot }, out);
    }

    /// A ballot above all that this node has used, promised or seen (`use-ballots-once`).
    fn next_ballot(&self) -> Ballot {
        let mut highest = self.highest_seen;
        if self.config.rules.use_ballots_once {
            highest = highest.max(self.used).max(self.promised());
        }
        Ballot { round: highest.round + 1, node: self.config.node }
    }

    /// Called once the record that marks `ballot` as used is synced. Now PREPARE can be sent, and this node's own
    /// promise counts.
    pub(super) fn on_ballot_used(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        if phase1.ballot != ballot {
            return; // the ballot was left, and is never used again
        }

        phase1.is_durable = true;
        self.election.on_ballot_synced(now);
        if !self.switches.promises {
            return self.become_leader(now, out); // phase 1 is skipped on purpose, for a lesson
        }

        self.send_prepare(now, out);
        self.add_own_promise(now, ballot, out);
    }

    /// Sends PREPARE to the peers whose promise is incomplete, and schedules the next attempt.
    fn send_prepare(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        assert!(phase1.is_durable, "sync-before-promise: PREPARE of {} before its sync", phase1.ballot);

        // Each PREPARE costs a copy of the peer's open entries, so it is repeated later on overloaded links.
        phase1.resend_at = now + self.config.timing.heartbeat * 2 + self.election.timeout.extension();
        let missing: Vec<NodeId> = phase1.missing(&self.config.membership).collect();
        for node in missing.into_iter().filter(|node| *node != self.config.node) {
            self.resend_campaign(node, out);
        }
    }

    /// Sends the current pre-vote or PREPARE to one peer.
    pub(super) fn resend_campaign(&self, node: NodeId, out: &mut Outbox) {
        match &self.proposer {
            Proposer::PreCandidate(ask) => {
                out.send(node, Message::PreVote { attempt: ask.attempt, highest: self.highest_seen });
            }
            Proposer::Candidate { phase1, .. } if phase1.is_durable => {
                let message = Message::Prepare {
                    ballot: phase1.ballot,
                    attempt: phase1.attempt,
                    config: self.config.membership.number,
                    from_slot: phase1.from_slot,
                };
                out.send(node, message);
            }
            // A ballot is not sent before it is durable (`use-ballots-once`).
            Proposer::Candidate { .. } | Proposer::Follower | Proposer::Leader(_) => {}
        }
    }

    /// Counts this node's own promise of `ballot`, if it gave one. It reports its votes in the same form as a peer.
    fn add_own_promise(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
        if !self.votes() || self.promised() != ballot {
            return;
        }
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };

        let attempt = phase1.attempt;
        let from_slot = phase1.from_slot;
        for part in self.promise_parts(ballot, attempt, from_slot) {
            self.add_promise(now, self.config.node, part, out);
        }
    }

    /// Handles one part of a peer's promise.
    pub(super) fn on_promise(&mut self, now: Time, from: NodeId, promise: Promise, out: &mut Outbox) {
        self.observe(promise.ballot);

        // No correct acceptor votes this far ahead. As leader, this node would have to fill every slot up to that vote.
        let chosen_upto = promise.chosen_upto.max(self.learner.chosen_upto());
        let last_in_reach = chosen_upto.0.saturating_add(REACH_SLOTS);
        if let Some(accepted) = promise.accepted.iter().find(|accepted| accepted.slot.0 > last_in_reach) {
            return self.refuse(from, PeerFault::OutOfReach { slot: accepted.slot }, out);
        }

        if self.counts(from, &promise.voter) {
            self.add_promise(now, from, promise, out);
        }
    }

    /// Adds one part of a promise to phase 1. This node leads once a quorum has promised completely.
    fn add_promise(&mut self, now: Time, from: NodeId, promise: Promise, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        if !phase1.is_durable {
            return; // no PREPARE has been sent for this campaign yet
        }

        let is_quorum = phase1.add(&self.config.membership, from, promise);
        if self.reject_forgetful(from, out) {
            return; // the dropped promise must not complete a quorum
        }
        if is_quorum {
            self.become_leader(now, out);
        }
    }

    /// Drops a complete promise that lacks a vote of its node (`missing-vote-is-state-loss`), and informs the node.
    /// True if it was dropped.
    fn reject_forgetful(&mut self, from: NodeId, out: &mut Outbox) -> bool {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return false;
        };
        let Some((ballot, slot)) = self.incarnations.highest_vote(from) else {
            return false;
        };

        // Only a complete promise can show that a vote is missing.
        let is_whole = self.config.membership.has(phase1.promised_by(), from);
        if !is_whole || phase1.remembers(from, ballot, slot) {
            return false;
        }

        phase1.forget(&self.config.membership, from);
        if let Some(incarnation) = self.incarnations.note_forgetful(from) {
            let message = Message::Forgotten { incarnation, ballot, slot };
            out.send(from, message);
        }
        out.note(Note::VoteMissing { node: from, ballot, slot });
        true
    }

    /// Repeats PREPARE to nodes whose promise is missing. Gives up at the deadline.
    pub(super) fn tick_candidate(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, keeps_clients } = &mut self.proposer else {
            return;
        };

        if now >= self.election.deadline() {
            if phase1.is_durable {
                return self.lose_election(now, "no quorum promised in time".into(), out);
            }
            // The ballot is not synced yet, and a new one would wait for the same disk. So the campaign goes on, but
            // its clients are better off at another node.
            *keeps_clients = false;
            self.election.begin_attempt(now);
        }

        if phase1.is_durable && now >= phase1.resend_at {
            phase1.next_attempt();
            let ballot = phase1.ballot;
            self.send_prepare(now, out);

            // Retry this node's own promise, too: its acceptor may have been down, and have restarted since.
            if let Proposer::Candidate { phase1, .. } = &self.proposer
                && phase1.missing(&self.config.membership).any(|node| node == self.config.node)
            {
                self.add_own_promise(now, ballot, out);
            }
        }
    }

    /// The campaign failed. This node waits before the next one (`backoff`), unless it hears a leader.
    pub(super) fn lose_election(&mut self, now: Time, mut reason: String, out: &mut Outbox) {
        let ballot = match &self.proposer {
            Proposer::Candidate { phase1, .. } => phase1.ballot,
            _ => self.highest_seen,
        };
        let in_pre_vote = matches!(self.proposer, Proposer::PreCandidate(_));
        self.proposer = Proposer::Follower;

        let mut backoff = self.election.back_off(now);
        if let Some(due) = self.duel_at {
            backoff = backoff.min(due.since(now));
            reason += "; the duel skips the backoff";
        }
        out.note(Note::LostElection { ballot, reason, backoff, in_pre_vote, tries: self.election.tries() });
    }

    /// A leader hands over to this node, which campaigns without a pre-vote.
    pub(super) fn on_hand_over(&mut self, now: Time, from: NodeId, ballot: Ballot, out: &mut Outbox) {
        let is_from_leader = self.election.following() == Some(ballot) && ballot.node == from;
        if !is_from_leader {
            return;
        }

        // A leader releases its read lease before it hands over, so this node need not wait for the lease to expire.
        self.grants.release(ballot);

        let can_campaign = self.votes() && !self.is_installing() && !self.is_stalled(now);
        if can_campaign && matches!(self.proposer, Proposer::Follower) {
            self.campaign(now, false, out);
        }
    }

    /// Follows the leader of `ballot`, from which a message has arrived. Returns false if the message must be ignored,
    /// because this node has promised, follows or campaigns for a higher ballot.
    pub(super) fn on_leader_contact(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) -> bool {
        let promised = self.promised();
        if ballot < promised {
            if self.votes() {
                out.send(ballot.node, Message::Nack { ballot, promised });
            }
            return false;
        }
        if self.election.following().is_some_and(|followed| ballot < followed) {
            return false; // a late message of an older leader, while this node's acceptor is down and cannot refuse it
        }

        match &self.proposer {
            // A leader follows its own ballot, so the sender's ballot is higher.
            Proposer::Leader(_) => self.step_down(now, format!("{} leads at {ballot}", ballot.node), out),
            // The leader is older than this candidate. This node's acceptor is down, or it would have refused above.
            Proposer::Candidate { phase1, .. } if phase1.ballot > ballot => return false,
            Proposer::Candidate { .. } | Proposer::PreCandidate(_) | Proposer::Follower => {
                self.proposer = Proposer::Follower;
            }
        }

        if self.election.follow(ballot, now) {
            out.note(Note::Follows { ballot });
            self.note_end_of_duel(now, out);
        }
        true
    }
}
