//! Phase 1: a candidate reserves a ballot, and finds out what earlier ballots may have chosen.
//!
//! This is phase 1 of Lamport, "Paxos Made Simple", section 2.2, run once for all slots as in section 3. Every node runs
//! both sides, in this order:
//!
//! | step | who | what | function |
//! |---|---|---|---|
//! | 1a | candidate | picks a new ballot, and sends PREPARE | `campaign`, `on_ballot_synced` |
//! | 1b | acceptor | refuses a lower ballot, or promises and reports its votes | `on_prepare`, `Acceptor::prepare` |
//! | | candidate | waits for the promises of a quorum | `on_promise`, `add_promise` |
//! | | new leader | adopts the reported entries, and fills the gaps | `become_leader`, `QuorumReport::add`, `propose_reported` |
//!
//! Nothing here does I/O or blocks. `out.send` and `out.write` ask the caller to send a message and to write a record,
//! and `out.note` asks for a log line. `run_after_sync` holds an action, a `DiskClaim`, back until all records so far
//! are on disk. Both phases also use these terms, which the paper lacks:
//!
//! * A node's *chosen prefix* ends at `chosen_upto`. The node knows all slots up to there as chosen.
//! * `is_voting()` says whether this node may vote. It may not while its acceptor is down, or after it has lost its disk
//!   and not yet recovered. A `Voter` in an answer identifies the sender's disk, so answers from a lost one are dropped.
//! * A *read lease* lets a leader answer reads alone for a while. It only delays promises: agreement does not need it.
//! * Each `rules.…` and `switches.…` is true on a real node. `synod lesson` turns one off to show what it prevents.
//!   Words such as `use-ballots-once` name invariants in `docs/internals/invariants.md`.
//!
//! Not here: the size of a quorum (`membership`), when to campaign (`pre_vote`), a NACK's arrival (`step_down`), lost
//! messages (`resend`), and dropping the messages of another set of voters (`reconfiguration`).

use super::{DiskClaim, Proposer, Replica};
use crate::acceptor::{Acceptor, Change, Refused};
use crate::message::{AcceptedEntry, Promise};
use crate::outbox::{Note, Outbox, Write};
use crate::promises::{QuorumReport, split_promise};
use crate::proposer::{Phase1, Phase2};
use crate::time::Time;
use crate::{Ballot, LogTime, Message, NodeId, Slot};
use std::collections::BTreeMap;

// Phase 1a: the candidate sends PREPARE.
impl Replica {
    /// Starts phase 1 at a new ballot, for all slots that this node does not know as chosen.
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

        // This node's acceptor gets no PREPARE. It promises now, so that one sync covers the records `Used` and
        // `Promised`, and `on_ballot_synced` then counts the promise. While another node may hold a read lease, it does
        // not promise, and this ballot needs a quorum of other nodes.
        if self.is_voting() && self.own_lease_left().is_none() {
            let has_promised = self.promise(ballot, out);
            assert!(
                has_promised || !rules.use_ballots_once,
                "use-ballots-once: the new ballot {ballot} is above every promise of this node"
            );
        }

        let from_slot = self.learner.chosen_upto().next();
        self.proposer = Proposer::Candidate { phase1: Phase1::new(ballot, from_slot), keeps_clients };
        self.election.lose_leader();
        self.election.begin_ballot(now);
        out.note(Note::StartsPhase1 { ballot, from_slot });

        // PREPARE waits for the sync. If it left earlier, this node could crash, forget the ballot and use it again.
        self.run_after_sync(DiskClaim::BallotUsed { ballot }, out); // continues in `on_ballot_synced`
    }

    /// A ballot above all that this node has used, promised or seen (`use-ballots-once`). It contains this node's id,
    /// so no other node can pick it.
    fn next_ballot(&self) -> Ballot {
        let mut highest = self.highest_seen; // `observe_ballot` raises this for each ballot in a message
        if self.config.rules.use_ballots_once {
            highest = highest.max(self.used).max(self.promised());
        }
        Ballot { round: highest.round + 1, node: self.config.node }
    }

    /// The record that marks `ballot` as used is on disk. Now PREPARE can be sent, and this node's own promise counts.
    pub(super) fn on_ballot_synced(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        if phase1.ballot != ballot {
            return; // this node has given up the ballot during the sync, and never uses it again
        }

        phase1.is_durable = true;
        self.election.on_ballot_synced(now);
        if !self.config.rules.promises {
            return self.become_leader(now, out); // a lesson skips phase 1
        }

        for node in self.others() {
            self.send_prepare(node, out);
        }
        self.schedule_prepare_resend(now);
        self.add_own_promise(now, ballot, out);
    }

    pub(super) fn send_prepare(&self, to: NodeId, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };
        let Phase1 { ballot, attempt, from_slot, is_durable, .. } = *phase1;
        assert!(is_durable, "sync-before-promise: PREPARE of {ballot} before its sync");

        out.send(to, Message::Prepare { ballot, attempt, config: self.config.membership.number, from_slot });
    }
}

// Phase 1b: an acceptor answers with PROMISE or NACK.
impl Replica {
    /// Promises `ballot` and reports this node's votes from `from_slot` on, or refuses if a higher ballot is promised.
    /// `attempt` counts how often the candidate has sent this PREPARE.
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
        if !self.is_voting() {
            return;
        }
        if ballot.node != from {
            return; // only its owner may prepare a ballot
        }
        if self.is_blocked_by_lease(ballot, out) {
            return; // the old leader may still serve reads without asking anyone, so no other node may lead yet
        }
        if ballot > self.promised() {
            self.election.timeout.on_ballot(now); // the election timeout grows if new ballots are frequent
        }

        // Refuse a ballot below the promised one. The NACK tells the candidate which ballot it must exceed.
        if !self.promise(ballot, out) {
            return out.send(from, Message::Nack { ballot, promised: self.promised() });
        }

        // If this node leads or campaigns at a lower ballot, it gives up.
        self.yield_to(now, ballot, out);

        // PROMISE waits for the sync. If it left earlier, this node could crash, forget the promise, and accept a lower
        // ballot (`sync-before-promise`).
        for part in self.promise_parts(ballot, attempt, from_slot) {
            let message = Message::Promise(part);
            if self.config.rules.sync_before_promise {
                self.run_after_sync(DiskClaim::Send { to: from, message }, out);
            } else {
                out.send(from, message);
            }
        }
    }

    /// Asks the acceptor to promise `ballot`, and writes the promise if it is new. False if the acceptor has promised a
    /// higher ballot, or is down.
    pub(super) fn promise(&mut self, ballot: Ballot, out: &mut Outbox) -> bool {
        let Some(acceptor) = self.acceptor_mut() else {
            return false;
        };

        match acceptor.prepare(ballot) {
            Ok(Change::New) => out.write(Write::Promised(ballot)),
            Ok(Change::Known) => {}
            Err(Refused { .. }) => return false,
        }
        true
    }

    /// The PROMISE of this acceptor, in parts that each fit one message. Usually there is one. All parts are built at
    /// once, so that they describe one moment (`promise-is-one-moment`).
    pub(super) fn promise_parts(&self, ballot: Ballot, attempt: u32, from_slot: Slot) -> Vec<Promise> {
        let promised = self.promised();
        assert!(self.acceptor().is_some(), "promise-lists-votes: a failed acceptor promises {ballot}");
        assert!(promised == ballot, "promise-survives-restart: promises {ballot}, has stored {promised}");

        // All slots up to `chosen_upto` are chosen, and the acceptor has forgotten its votes there. So the promise
        // reports that slot instead of the votes, and the new leader proposes nothing up to it.
        let chosen_upto = self.learner.chosen_upto();
        let accepted = self.reported_from(from_slot.max(chosen_upto.next()));

        // `log_time` is the latest timestamp on any entry here. It plays no part in the agreement.
        let promise = Promise {
            ballot,
            attempt,
            first: from_slot,
            last: accepted.last().map_or(from_slot.prev(), |reported| reported.slot),
            is_last: true,
            chosen_upto,
            log_time: self.learner.log_time().max(self.acceptor().map_or(LogTime(0), Acceptor::log_time)),
            voter: self.voter(),
            accepted,
        };
        split_promise(promise, self.config.part_bytes)
    }

    /// The entries that a promise lists, in slot order (`promise-lists-votes`): votes, and the entries above the
    /// chosen prefix that this node knows as chosen, marked as such.
    pub fn reported_from(&self, from: Slot) -> Vec<AcceptedEntry> {
        let mut reported = BTreeMap::new();
        if let Some(acceptor) = self.acceptor() {
            for (slot, vote) in acceptor.votes_from(from) {
                let entry = vote.entry.clone();
                reported.insert(slot, AcceptedEntry { slot, ballot: vote.ballot, chosen: false, entry });
            }
        }

        for (slot, entry) in self.learner.chosen_after_gap(from) {
            let ballot = reported.get(&slot).map_or(Ballot::ZERO, |vote| vote.ballot);
            reported.insert(slot, AcceptedEntry { slot, ballot, chosen: true, entry: entry.clone() });
        }
        reported.into_values().collect()
    }
}

// The candidate collects the promises of a quorum.
impl Replica {
    /// Handles one part of a peer's PROMISE.
    pub(super) fn on_promise(&mut self, now: Time, from: NodeId, promise: Promise, out: &mut Outbox) {
        self.observe_ballot(promise.ballot);
        if !self.check_promise(from, &promise, out) {
            return; // no correct peer sends this
        }

        // A promise does not count if its sender has lost its disk since.
        if self.counts_as_voter(from, &promise.voter) {
            self.add_promise(now, from, promise, out);
        }
    }

    /// Counts this node's own promise of `ballot`, if it gave one. Its votes are reported like those of a peer.
    pub(super) fn add_own_promise(&mut self, now: Time, ballot: Ballot, out: &mut Outbox) {
        if !self.is_voting() || self.promised() != ballot {
            return;
        }
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };

        for part in self.promise_parts(ballot, phase1.attempt, phase1.from_slot) {
            self.add_promise(now, self.config.node, part, out);
        }
    }

    /// Adds one part of a promise. This node leads once a quorum has promised completely.
    fn add_promise(&mut self, now: Time, from: NodeId, part: Promise, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &mut self.proposer else {
            return;
        };
        if !phase1.is_durable {
            return; // no PREPARE has been sent for this ballot yet, so this cannot be an answer
        }

        // `add` ignores a promise of another ballot, and otherwise calls `Promises::add`.
        let is_added = phase1.add(&self.config.membership, from, part);
        if self.drop_promise_if_forgetful(from, out) {
            return; // the promise lacked a vote that this node has seen from its sender
        }

        // A quorum is any majority of the voters, so it shares a node with every quorum that has chosen an entry.
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };
        let has_quorum = self.config.membership.is_quorum(phase1.promised_by());
        if is_added && has_quorum {
            self.become_leader(now, out);
        }
    }
}

// The new leader completes what earlier ballots have left.
impl Replica {
    /// Makes this candidate the leader, now that a quorum has promised.
    fn become_leader(&mut self, now: Time, out: &mut Outbox) {
        let Proposer::Candidate { phase1, .. } = &self.proposer else {
            return;
        };
        let ballot = phase1.ballot;
        self.assert_may_lead(phase1);

        // For each slot, `Promises::report` keeps the vote with the highest ballot (`highest-ballot-wins`).
        let mut report = phase1.report(&self.config.membership, self.config.rules);
        if !self.config.rules.adoption {
            report.accepted.clear(); // a lesson ignores the reported votes
        }
        if !self.learn_reported(&report, out) {
            return self.lose_election(now, "its disk has no room for what is chosen".into(), out);
        }

        // The slots up to the last one that a promise reports, or that this node knows as chosen, must be completed.
        // All later slots are free for new entries.
        let last_used = report.highest().max(self.learner.highest());
        let phase2 = Phase2::new(ballot, &report, last_used, now).with_rules(self.config.rules);
        self.proposer = Proposer::Leader(self.new_leader(now, phase2));
        self.election.lead(ballot, now);

        let proposed = self.propose_reported(now, &report, last_used, out);
        out.note(Note::Leads { ballot, recovered: proposed, first_open: last_used.next() });

        // The leader announces itself with a first round of heartbeats, and fetches the chosen prefix of the report.
        self.note_chosen_prefix(&report);
        self.begin_round(now, out);
        self.tick_catch_up(now, out);
    }

    /// Learns the entries that the promises mark as chosen. False if this node cannot lead, because it has no disk
    /// space for one of them.
    fn learn_reported(&mut self, report: &QuorumReport, out: &mut Outbox) -> bool {
        // An entry above the chosen prefix must be learned now, or this leader would propose another one there.
        for (slot, entry) in report.chosen.range(report.chosen_upto.next()..) {
            if !self.learn_chosen(*slot, entry, out) {
                return false;
            }
        }

        // An entry within the prefix can also be fetched later, so it does no harm if it does not fit yet.
        for (slot, entry) in report.chosen.range(..=report.chosen_upto) {
            self.learn_chosen(*slot, entry, out);
        }
        true
    }

    /// Begins phase 2 for each slot up to `last_used` that is not known as chosen. Returns the number of these slots.
    fn propose_reported(&mut self, now: Time, report: &QuorumReport, last_used: Slot, out: &mut Outbox) -> u64 {
        // Promises list no votes for a chosen prefix, so its slots must not be taken for gaps
        // (`never-propose-over-chosen`).
        let chosen_upto = report.chosen_upto.max(self.learner.chosen_upto());

        let mut proposed = 0;
        for slot in (chosen_upto.next().0..=last_used.0).map(Slot) {
            if self.learner.knows(slot) {
                continue; // a chosen entry wins over any vote, and `learn_reported` has learned those of the report
            }

            let entry = match report.accepted.get(&slot) {
                // Adopt the reported entry with the highest ballot. It may have been chosen, and no other can have been.
                Some((_ballot, entry)) => entry.clone(),
                // Fill the gap with a no-op, so that later slots can be applied. Nothing was chosen here, because a
                // quorum that had accepted an entry would share a node with the quorum that has promised.
                None => (self.config.noop)(),
            };
            self.open_slot(now, slot, entry);
            proposed += 1;
        }

        self.send_proposals(now, out); // continues in `phase2`
        proposed
    }
}
