//! Phase 1: PREPARE and PROMISE, and what a new leader does with the reported entries.

use super::followers::Followers;
use super::leader::Leader;
use super::read_leases::HeldReadLease;
use super::round_schedule::RoundSchedule;
use super::slow_disk::VoteLag;
use super::{DiskClaim, Proposer, REACH_SLOTS, Replica};
use crate::acceptor::{Acceptor, Change};
use crate::message::{AcceptedEntry, Promise};
use crate::outbox::{Note, Outbox, PeerFault, Write};
use crate::proposer::{Phase1, Phase2, QuorumReport};
use crate::rounds::{LastHeard, Rounds};
use crate::time::Time;
use crate::{Ballot, LogTime, Message, NodeId, Slot};

impl Replica {
    /// Runs phase 1 at a new ballot. The ballot is written as used before it is sent (`use-ballots-once`).
    ///
    /// `keeps_clients` is true if this node has just led and only moves to a higher ballot, so that its clients keep
    /// waiting.
    pub(super) fn campaign(&mut self, now: Time, keeps_clients: bool, out: &mut Outbox) {
        let rules = self.config.rules;
        let ballot = self.next_ballot();
        assert!(ballot > self.used || !rules.use_ballots_once, "use-ballots-once: ballot {ballot} after {}", self.used);

        self.used = ballot;
        self.observe_ballot(ballot);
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
    pub(super) fn on_ballot_synced(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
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
    pub(super) fn send_prepare(&mut self, now: Time, out: &mut Outbox) {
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

    /// Phase 1b: promises `ballot` and reports this node's votes from `from_slot` on, or refuses if a higher ballot is
    /// promised.
    pub(super) fn on_prepare(
        &mut self,
        now: Time,
        from: NodeId,
        ballot: Ballot,
        attempt: u32,
        from_slot: Slot,
        out: &mut Outbox,
    ) {
        self.observe_ballot(ballot);
        if !self.votes() || ballot.node != from {
            return; // a failed acceptor does not answer, and only its owner may prepare a ballot
        }
        if self.is_blocked_by_lease(ballot, out) {
            return; // the holder of the lease may still serve reads, so no other node may lead yet
        }

        if ballot > self.promised() {
            // The election timeout grows if silence keeps causing new ballots.
            self.election.timeout.on_ballot(now);
        }
        if !self.promise(ballot, out) {
            let promised = self.promised();
            return out.send(from, Message::Nack { ballot, promised });
        }
        self.yield_to(now, ballot, out);

        // The promise is sent after its sync. Otherwise this node could crash, forget it, and accept a lower ballot
        // (`sync-before-promise`).
        for promise in self.promise_parts(ballot, attempt, from_slot) {
            let message = Message::Promise(promise);
            if self.config.rules.sync_before_promise {
                self.run_after_sync(DiskClaim::Send { to: from, message }, out);
            } else {
                out.send(from, message);
            }
        }
    }

    /// Promises `ballot`, and writes the promise if it is new. False if a higher ballot is promised.
    pub(super) fn promise(&mut self, ballot: Ballot, out: &mut Outbox) -> bool {
        match self.acceptor_mut().map(|acceptor| acceptor.prepare(ballot)) {
            Some(Ok(Change::New)) => out.write(Write::Promised(ballot)),
            Some(Ok(Change::Known)) => {}
            Some(Err(_)) | None => return false,
        }
        true
    }

    /// A promise of this acceptor, split into parts that each fit one message. All parts are built at once, so that
    /// they describe one moment (`promise-is-one-moment`).
    pub(super) fn promise_parts(&self, ballot: Ballot, attempt: u32, from_slot: Slot) -> Vec<Promise> {
        assert!(self.acceptor().is_some(), "promise-lists-votes: a failed acceptor promises {ballot}");
        assert!(
            self.promised() == ballot,
            "promise-survives-restart: promises {ballot}, has stored {}",
            self.promised()
        );

        let empty_part = |first: Slot| Promise {
            ballot,
            attempt,
            first,
            last: first.prev(),
            is_last: false,
            chosen_upto: self.learner.chosen_upto(),
            log_time: self.known_log_time(),
            voter: self.voter(),
            accepted: Vec::new(),
        };

        // Votes in the chosen prefix are forgotten. `chosen_upto` tells the proposer not to propose there.
        let first_reported = from_slot.max(self.learner.chosen_upto().next());

        let mut parts = Vec::new();
        let mut part = empty_part(from_slot);
        let mut bytes = 0;
        for reported in self.reported_from(first_reported) {
            // An entry above the limit gets a part of its own.
            let is_full = bytes > 0 && bytes + reported.entry.body.len() > self.config.part_bytes;
            if is_full {
                let next = empty_part(part.last.next());
                parts.push(std::mem::replace(&mut part, next));
                bytes = 0;
            }
            bytes += reported.entry.body.len();
            part.last = reported.slot;
            part.accepted.push(reported);
        }

        part.is_last = true;
        parts.push(part);
        parts
    }

    /// The entries that a promise lists, in slot order (`promise-lists-votes`): votes, and chosen entries after a gap,
    /// marked as chosen.
    pub fn reported_from(&self, from: Slot) -> Vec<AcceptedEntry> {
        let votes = self.acceptor().into_iter().flat_map(|acceptor| acceptor.votes_from(from));
        let mut reported: std::collections::BTreeMap<Slot, AcceptedEntry> = votes
            .map(|(slot, vote)| {
                let entry = vote.entry.clone();
                (slot, AcceptedEntry { slot, ballot: vote.ballot, chosen: false, entry })
            })
            .collect();

        for (slot, entry) in self.learner.chosen_after_gap(from) {
            let ballot = reported.get(&slot).map_or(Ballot::ZERO, |vote| vote.ballot);
            reported.insert(slot, AcceptedEntry { slot, ballot, chosen: true, entry: entry.clone() });
        }
        reported.into_values().collect()
    }

    /// The highest log time of any entry that this node has applied or accepted.
    fn known_log_time(&self) -> LogTime {
        self.learner.log_time().max(self.acceptor().map_or(LogTime(0), Acceptor::log_time))
    }

    /// Handles one part of a peer's promise.
    pub(super) fn on_promise(&mut self, now: Time, from: NodeId, promise: Promise, out: &mut Outbox) {
        self.observe_ballot(promise.ballot);

        // No correct acceptor votes this far ahead. As leader, this node would have to fill every slot up to that vote.
        let chosen_upto = promise.chosen_upto.max(self.learner.chosen_upto());
        let last_in_reach = chosen_upto.0.saturating_add(REACH_SLOTS);
        if let Some(accepted) = promise.accepted.iter().find(|accepted| accepted.slot.0 > last_in_reach) {
            return self.disconnect(from, PeerFault::OutOfReach { slot: accepted.slot }, out);
        }

        if self.counts(from, &promise.voter) {
            self.add_promise(now, from, promise, out);
        }
    }

    /// Counts this node's own promise of `ballot`, if it gave one. It reports its votes in the same form as a peer.
    pub(super) fn add_own_promise(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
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

    /// Makes this candidate the leader, now that a quorum has promised. It first completes the slots that phase 1
    /// reported.
    fn become_leader(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };

        let ballot = phase1.ballot;
        let mut report = phase1.report(&self.config.membership, self.config.rules);
        if !self.switches.adoption {
            // The playground breaks this rule on purpose, to show that chosen entries are then overwritten.
            report.accepted.clear();
        }

        let members = &self.config.membership;
        let promised = phase1.promised_by();
        assert!(
            members.is_majority(promised) || !self.switches.promises,
            "majority: {ballot} leads with {} promises in {members}",
            promised.len()
        );
        // The assertion reads the field directly, so that it does not depend on the function that refuses campaigns.
        assert!(!self.catch_up.is_installing, "no-leader-while-installing: {ballot} leads during a fetch");

        // A chosen entry above the watermark must be learned now, or this leader would propose another one there.
        // Entries below it can be fetched later, so it does no harm if they do not fit on the disk yet.
        let watermark = report.chosen_upto;
        for (slot, entry) in report.chosen.range(watermark.next()..) {
            if !self.learn_chosen(*slot, entry, out) {
                return self.lose_election(now, "its disk has no room for what is chosen".into(), out);
            }
        }
        for (slot, entry) in report.chosen.range(..=watermark) {
            self.learn_chosen(*slot, entry, out);
        }

        let phase2 = Phase2::new(ballot, &report, self.learner.highest(), now).under(self.config.rules);
        let recovery_upto = phase2.recovery_upto;
        let must_fetch = phase2.phase1_chosen_upto > self.learner.chosen_upto();
        self.proposer = Proposer::Leader(Box::new(Leader {
            fetch_due: must_fetch.then(|| now + self.election.timeout()),
            phase2,
            rounds: Rounds::default(),
            challenge: None,
            held: HeldReadLease::default(),
            lag: VoteLag::default(),
            heard: LastHeard::all(&self.config.membership, now),
            since: now,
            schedule: RoundSchedule::new(now),
            followers: Followers::with_marks(self.thresholds.marks),
            pushed_upto: self.learner.chosen_upto().max(report.chosen_upto),
        }));
        self.election.lead(ballot, now);

        let recovered = self.propose_reported(now, &report, recovery_upto, out);
        out.note(Note::Leads { ballot, recovered, first_open: recovery_upto.next() });

        // The slots up to the watermark are fetched, preferably from the node that reported them as chosen.
        self.learner.observe(report.chosen_upto);
        if let Some(node) = report.chosen_upto_at {
            self.catch_up.prefer(node);
            self.catch_up.close_requests(); // an open request may still wait for the previous leader
        }

        // The first heartbeat announces the new leader, even if there was nothing to propose.
        self.begin_round(now, out);
        self.tick_catch_up(now, out);
    }

    /// Proposes again what phase 1 reported above the watermark: the entry of the highest ballot, or a no-op
    /// (`highest-ballot-wins`, `never-propose-over-chosen`). Returns the number of slots.
    fn propose_reported(&mut self, now: Time, report: &QuorumReport, upto: Slot, out: &mut Outbox) -> u64 {
        let mut slot = report.chosen_upto.max(self.learner.chosen_upto()).next();
        let mut recovered = 0;
        while slot <= upto {
            if !self.learner.knows(slot) {
                // An entry that a promise reports may have been chosen, so it must be kept. If none is reported,
                // nothing was chosen here, and a no-op fills the gap so that later slots can be applied.
                let entry = match report.accepted.get(&slot) {
                    Some((_, entry)) => entry.clone(),
                    None => (self.config.noop)(),
                };
                self.open_slot(now, slot, entry);
                recovered += 1;
            }
            slot = slot.next();
        }

        self.send_proposals(now, out);
        recovered
    }
}
