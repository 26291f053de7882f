//! The proposer: one phase 1 for all slots that are not chosen, then phase 2 slot by slot.
//!
//! Source: "Paxos Made Simple", sections 2.2 (phases 1a and 2a) and 3 (one phase 1 for all slots, no-ops for gaps). A
//! proposer may propose an entry only if no other entry can have been chosen at a lower ballot. Phase 1 makes sure of
//! that:
//! * `use-ballots-once`: A ballot is durable as used before PREPARE is sent. A proposer that leaves a ballot never
//!   returns to it.
//! * `highest-ballot-wins`: A slot takes the entry that the quorum's promises report at the highest ballot. Only a slot
//!   without a reported entry takes a no-op or a new entry.
//! * `never-propose-over-chosen`: Nothing is proposed up to the highest `chosen_upto` of the quorum. Acceptors have
//!   forgotten their votes there, so these slots look empty and are not.
//! * `chosen-needs-quorum`: An entry is chosen once a quorum has accepted it at this ballot, durably.
//! * `one-entry-per-ballot`: `open` keeps the one entry of a slot until it is chosen, and a retry sends the same bytes.
//!
//! So every quorum of disks has what a leader has counted a quorum for: its promise (`every-quorum-has-promise`), and
//! each chosen entry, as chosen or at a ballot no lower than the one that chose it (`every-quorum-has-chosen`).
//!
//! Not here: the steps that use this state (`replica::phase1`, `replica::phase2`), durability, time,
//! elections (`election`), the clients that wait for an entry.

use super::promises::{Promises, QuorumReport};
use super::{Ballot, Entry, EntryKind, Membership, NodeId, Slot, VoterSet, message};
use crate::rules::Rules;
use crate::time::Time;
use std::collections::BTreeMap;

/// Phase 1 of one ballot: collects promises.
#[derive(Clone, Debug)]
pub(crate) struct Phase1 {
    pub ballot: Ballot,
    /// Counts how often PREPARE was sent at this ballot. Parts of answers to different attempts are not combined.
    pub attempt: u32,
    /// The first slot that this node did not know as chosen when it began.
    pub from_slot: Slot,
    /// Whether the record that marks the ballot as used has been synced. PREPARE is not sent before that.
    pub is_durable: bool,
    /// When to send PREPARE again to nodes whose promise is incomplete. `Time(u64::MAX)` before the first PREPARE.
    pub resend_at: Time,
    promises: Promises,
}

impl Phase1 {
    /// Begins phase 1 of `ballot` for all slots from `from_slot` on.
    pub(crate) fn new(ballot: Ballot, from_slot: Slot) -> Phase1 {
        let resend_at = Time(u64::MAX);
        Phase1 { ballot, attempt: 1, from_slot, is_durable: false, resend_at, promises: Promises::new(from_slot) }
    }

    /// Adds one part of a promise, and returns false if it is ignored. The part may answer an earlier attempt, as
    /// happens over a slow link. It still counts, because the ballot is the same.
    pub(crate) fn add(&mut self, members: &Membership, from: NodeId, part: message::Promise) -> bool {
        let is_ours = part.ballot == self.ballot && (1..=self.attempt).contains(&part.attempt);
        is_ours && self.promises.add(members, from, part)
    }

    /// Nodes whose promise is incomplete.
    pub(crate) fn missing<'a>(&'a self, members: &'a Membership) -> impl Iterator<Item = NodeId> + 'a {
        self.promises.missing(members)
    }

    /// Begins another attempt, for the nodes whose promise is incomplete.
    pub(crate) fn next_attempt(&mut self) {
        self.attempt += 1;
    }

    /// Drops the promise of `node`, which lost the state that gave it.
    pub(crate) fn forget(&mut self, members: &Membership, node: NodeId) {
        self.promises.forget(members, node);
    }

    /// Nodes whose promise is complete.
    pub(crate) fn promised_by(&self) -> VoterSet {
        self.promises.promised_by()
    }

    /// Whether the promise of `node` reports a vote for `slot` at `ballot` or above, or knows the slot as chosen.
    pub(crate) fn remembers(&self, node: NodeId, ballot: Ballot, slot: Slot) -> bool {
        self.promises.remembers(node, ballot, slot)
    }

    /// What the complete promises report together.
    pub(crate) fn report(&self, members: &Membership, rules: Rules) -> QuorumReport {
        self.promises.report(members, rules)
    }
}

/// Phase 2 of one ballot: the slots that are proposed and not chosen yet.
#[derive(Clone, Debug)]
pub(crate) struct Phase2 {
    pub ballot: Ballot,
    /// The first slot that is free for a new entry.
    pub next_slot: Slot,
    /// The last slot that phase 1 reported. The watermark may lack acknowledged writes until it is chosen.
    pub recovery_upto: Slot,
    /// The highest `chosen_upto` of phase 1. Slots up to here are fetched, not proposed (`never-propose-over-chosen`).
    pub phase1_chosen_upto: Slot,
    /// Open slots above this one have not been sent yet (`alpha-window`).
    sent_upto: Slot,
    open: BTreeMap<Slot, Open>,
    open_bytes: usize,
    /// The highest slot for which a peer voted while it was open, and when the last such vote came.
    voted: (Slot, Time),
    rules: Rules,
}

/// A slot that is proposed and not known as chosen yet.
#[derive(Clone, Debug)]
pub(crate) struct Open {
    pub entry: Entry,
    /// Nodes that accepted the entry at this ballot, durably.
    pub votes: VoterSet,
    /// Repeated votes that count although they should not. Zero unless `count-votes-once` is broken on purpose.
    repeated: usize,
    /// When ACCEPT was last sent to the nodes that have not voted.
    pub sent_at: Time,
    /// The last round that had begun when ACCEPT was first sent.
    round: u64,
    /// For each peer to which ACCEPT was resent, the last round that had begun at the latest resend.
    resent: BTreeMap<NodeId, u64>,
}

impl Open {
    /// Whether the last copy for `peer` has arrived or is lost, given the last round that the peer has `answered`.
    /// Connections keep their order, so a later heartbeat cannot overtake it.
    pub(crate) fn has_left_link(&self, peer: NodeId, answered: u64) -> bool {
        answered > *self.resent.get(&peer).unwrap_or(&self.round)
    }
}

impl Phase2 {
    /// Begins phase 2 of `ballot` after the report of phase 1. New entries go after `recovery_upto`.
    pub(crate) fn new(ballot: Ballot, report: &QuorumReport, recovery_upto: Slot, now: Time) -> Phase2 {
        Phase2 {
            ballot,
            next_slot: recovery_upto.next(),
            recovery_upto,
            phase1_chosen_upto: report.chosen_upto,
            sent_upto: Slot::ZERO,
            open: BTreeMap::new(),
            open_bytes: 0,
            voted: (Slot::ZERO, now),
            rules: Rules::KEPT,
        }
    }

    /// Counts votes according to `rules`.
    #[must_use]
    pub(crate) fn with_rules(self, rules: Rules) -> Phase2 {
        Phase2 { rules, ..self }
    }

    /// Proposes `entry` for `slot`: from now on the slot's only entry at this ballot.
    pub(crate) fn open(&mut self, slot: Slot, entry: Entry, now: Time) {
        assert!(
            slot > self.phase1_chosen_upto,
            "never-propose-over-chosen: slot {slot} proposed, chosen up to {} at a promiser",
            self.phase1_chosen_upto
        );

        self.open_bytes += entry.body.len();
        let open = Open { entry, votes: VoterSet::EMPTY, repeated: 0, sent_at: now, round: 0, resent: BTreeMap::new() };
        let before = self.open.insert(slot, open);
        assert!(before.is_none(), "one-entry-per-ballot: slot {slot} proposed twice at ballot {}", self.ballot);

        self.next_slot = self.next_slot.max(slot.next());
    }

    /// Returns the next open slot up to `limit` that was never sent, and counts it as sent at `now`.
    ///
    /// A batch that is too large for one entry is proposed as many parts at once. To pace them, a part waits until the
    /// open slots already sent hold less than `window_bytes`.
    pub(crate) fn next_to_send(&mut self, limit: Slot, window_bytes: usize, now: Time) -> Option<(Slot, Entry)> {
        if *self.open.last_key_value()?.0 <= self.sent_upto {
            return None; // most calls end here, without a search
        }

        let (&slot, open) = self.open.range(self.sent_upto.next()..).next()?;
        if slot > limit {
            return None;
        }
        if open.entry.kind == EntryKind::Part {
            let sent_bytes: usize = self.iter_open().map(|(_, open)| open.entry.body.len()).sum();
            if sent_bytes >= window_bytes {
                return None;
            }
        }

        let open = self.open.get_mut(&slot)?;
        self.sent_upto = slot;
        open.sent_at = now;
        Some((slot, open.entry.clone()))
    }

    /// Notes that the first ACCEPT of `slot` is sent after the heartbeats of `round`.
    pub(crate) fn on_sent(&mut self, slot: Slot, round: u64) {
        self.open.entry(slot).and_modify(|open| open.round = round);
    }

    /// Notes that ACCEPT for `slot` is resent to `peer` after the heartbeats of `round`.
    pub(crate) fn on_resent(&mut self, slot: Slot, peer: NodeId, round: u64) {
        self.open.entry(slot).and_modify(|open| _ = open.resent.insert(peer, round));
    }

    /// Adds the vote of `from` for `slot` at this ballot, and returns how many voters the slot now has. A slot that is
    /// not open has none.
    pub(crate) fn add_vote(&mut self, members: &Membership, slot: Slot, from: NodeId) -> usize {
        let Some(open) = self.open.get_mut(&slot) else {
            return 0;
        };

        let is_new = members.add(&mut open.votes, from);
        if !is_new && !self.rules.count_votes_once {
            open.repeated += 1; // `count-votes-once` is broken on purpose
        }
        open.votes.len() + open.repeated
    }

    /// Closes the open `slot`, for which a quorum has voted, and returns its chosen entry and that quorum.
    pub(crate) fn close(&mut self, members: &Membership, slot: Slot) -> (Entry, VoterSet) {
        let Open { entry, votes, .. } = self.open.remove(&slot).expect("only an open slot gets votes");
        assert!(
            members.is_majority(votes) || !self.rules.count_votes_once,
            "chosen-needs-quorum: slot {slot} has {} votes in {members}",
            votes.len()
        );

        self.open_bytes -= entry.body.len();
        assert!(
            !self.open.is_empty() || self.open_bytes == 0,
            "totals-match-contents: {} bytes without an open slot",
            self.open_bytes
        );
        (entry, votes)
    }

    /// Open slots in `first..=last` that were sent.
    pub(crate) fn open_in(&self, first: Slot, last: Slot) -> Vec<Slot> {
        let last = last.min(self.sent_upto);
        if first > last {
            return Vec::new();
        }
        self.open.range(first..=last).map(|(slot, _)| *slot).collect()
    }

    /// The entry that is proposed for `slot`.
    pub(crate) fn open_entry(&self, slot: Slot) -> Option<&Entry> {
        self.open.get(&slot).map(|open| &open.entry)
    }

    /// Nodes that accepted the entry of the open slot.
    pub(crate) fn open_votes(&self, slot: Slot) -> Option<VoterSet> {
        self.open.get(&slot).map(|open| open.votes)
    }

    /// The number of open slots, and the bytes of their entries.
    pub(crate) fn open_size(&self) -> (usize, usize) {
        (self.open.len(), self.open_bytes)
    }

    /// All open slots that were sent, in order.
    pub(crate) fn iter_open(&self) -> impl Iterator<Item = (Slot, &Open)> {
        self.open.range(..=self.sent_upto).map(|(slot, open)| (*slot, open))
    }

    /// A peer voted for open slots up to `last`.
    pub(crate) fn note_voted(&mut self, last: Slot, now: Time) {
        self.voted = (self.voted.0.max(last), now);
    }

    /// The time from which an open slot's resend timeout counts. Connections preserve order, so a slot above the
    /// highest vote may still be on its way, and each arriving vote restarts its timeout. A slot at or below that vote
    /// was probably lost, so its timeout counts from when it was sent.
    fn silent_since(voted: (Slot, Time), slot: Slot, sent_at: Time) -> Time {
        let (highest_voted, voted_at) = voted;
        if slot > highest_voted { sent_at.max(voted_at) } else { sent_at }
    }

    /// Open slots without progress since `before`, to be sent again. They count as sent at `now`.
    pub(crate) fn overdue(&mut self, before: Time, now: Time) -> Vec<(Slot, Open)> {
        let voted = self.voted;
        let is_overdue = |slot, open: &Open| Self::silent_since(voted, slot, open.sent_at) <= before;

        let mut overdue = Vec::new();
        let sent = self.open.range_mut(..=self.sent_upto);
        for (slot, open) in sent.filter(|(slot, open)| is_overdue(**slot, open)) {
            open.sent_at = now;
            overdue.push((*slot, open.clone()));
        }
        overdue
    }

    /// The earliest time since which an open slot is without progress.
    pub(crate) fn oldest_sent(&self) -> Option<Time> {
        let silent = |(slot, open): (&Slot, &Open)| Self::silent_since(self.voted, *slot, open.sent_at);
        let sent = self.open.iter().take_while(|(slot, _)| **slot <= self.sent_upto);
        sent.map(silent).min()
    }

    /// Drops the votes of `node`, which lost the state that gave them.
    pub(crate) fn forget(&mut self, members: &Membership, node: NodeId) {
        for open in self.open.values_mut() {
            members.remove(&mut open.votes, node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{AcceptedEntry, Promise};
    use crate::testing::{ballot, entry};
    use crate::{Incarnation, LogTime, Voter};

    fn members() -> Membership {
        Membership::founding([NodeId(1), NodeId(2), NodeId(3)])
    }

    fn part(first: u64, last: u64, is_last: bool, accepted: Vec<AcceptedEntry>) -> Promise {
        Promise {
            ballot: ballot(5, 1),
            attempt: 1,
            first: Slot(first),
            last: Slot(last),
            is_last,
            chosen_upto: Slot::ZERO,
            log_time: LogTime(0),
            voter: Voter { incarnation: Incarnation::default(), generations: [].into() },
            accepted,
        }
    }

    fn at(slot: u64, round: u64, chosen: bool, body: &'static [u8]) -> AcceptedEntry {
        AcceptedEntry { slot: Slot(slot), ballot: ballot(round, 2), chosen, entry: entry(body) }
    }

    #[test]
    fn report_prefers_chosen_then_highest_ballot() {
        let members = members();
        let mut phase1 = Phase1::new(ballot(5, 1), Slot(1));
        assert!(phase1.add(
            &members,
            NodeId(1),
            part(1, 2, true, vec![at(1, 4, false, b"new"), at(2, 3, false, b"x")])
        ));
        assert!(phase1.add(&members, NodeId(2), part(1, 2, true, vec![at(1, 2, false, b"old"), at(2, 1, true, b"y")])));
        let report = phase1.report(&members, Rules::KEPT);
        assert_eq!(report.accepted[&Slot(1)].1, entry(b"new"));
        assert_eq!(report.chosen[&Slot(2)], entry(b"y"));
        assert_eq!(report.highest(), Slot(2));
    }

    #[test]
    fn only_complete_promises_count() {
        let members = members();
        let mut phase1 = Phase1::new(ballot(5, 1), Slot(1));
        let mut add = |node, part| {
            phase1.add(&members, NodeId(node), part);
            phase1.promised_by().len()
        };
        assert_eq!(add(1, part(1, 3, true, vec![])), 1);
        assert_eq!(add(1, part(1, 3, true, vec![])), 1, "the same voter again");
        assert_eq!(add(2, part(1, 3, false, vec![])), 1, "the promise is incomplete");
        assert_eq!(add(2, part(6, 9, true, vec![])), 1, "slots 4 and 5 are missing");
        assert_eq!(add(2, part(4, 9, true, vec![])), 2);
    }

    #[test]
    fn promise_parts_must_share_an_attempt() {
        let members = members();
        let mut phase1 = Phase1::new(ballot(5, 1), Slot(1));
        let of = |attempt, mut part: Promise| {
            part.attempt = attempt;
            part
        };
        phase1.add(&members, NodeId(1), of(1, part(1, 9, true, vec![])));
        assert!(!phase1.add(&members, NodeId(2), of(2, part(1, 9, true, vec![]))), "attempt 2 has not begun");
        phase1.next_attempt();
        phase1.add(&members, NodeId(2), of(1, part(1, 3, false, vec![])));
        assert!(!phase1.add(&members, NodeId(2), of(2, part(4, 9, true, vec![]))), "parts of two attempts");
        assert!(phase1.add(&members, NodeId(2), of(1, part(4, 9, true, vec![]))), "the first attempt is complete");
        assert!(phase1.add(&members, NodeId(3), of(2, part(1, 9, true, vec![]))), "the second attempt counts, too");
    }

    #[test]
    fn skipped_slots_are_resent_first() {
        let at = Time::from_millis;
        let slots = |overdue: Vec<(Slot, Open)>| overdue.into_iter().map(|(slot, _)| slot.0).collect::<Vec<u64>>();
        let mut phase2 = Phase2::new(ballot(5, 1), &QuorumReport::default(), Slot::ZERO, at(0));
        for slot in 1..=4 {
            phase2.open(Slot(slot), entry(b"a"), at(0));
            phase2.next_to_send(Slot(slot), usize::MAX, at(0));
        }
        phase2.note_voted(Slot(2), at(90));
        assert_eq!(phase2.oldest_sent(), Some(at(0)), "the peer skipped slot 1");
        assert_eq!(slots(phase2.overdue(at(0), at(100))), [1, 2]);
        assert_eq!(phase2.oldest_sent(), Some(at(90)));
        assert_eq!(slots(phase2.overdue(at(90), at(190))), [3, 4], "no further vote arrived");
    }

    #[test]
    fn vote_of_a_lost_incarnation_is_dropped() {
        let members = Membership::founding((1..=5).map(NodeId));
        let mut phase2 = Phase2::new(ballot(1, 1), &QuorumReport::default(), Slot::ZERO, Time::ZERO);
        phase2.open(Slot(1), entry(b"a"), Time::ZERO);
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(1)), 1);
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(2)), 2);
        phase2.forget(&members, NodeId(2));
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(3)), 2, "n1 and n3");
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(4)), 3);
    }

    #[test]
    fn slot_counts_distinct_voters() {
        let members = members();
        let mut phase2 = Phase2::new(ballot(5, 1), &QuorumReport::default(), Slot::ZERO, Time::ZERO);
        phase2.open(Slot(1), entry(b"a"), Time::ZERO);
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(2)), 1);
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(2)), 1, "a vote that arrives twice counts once");
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(3)), 2);
        assert_eq!(phase2.close(&members, Slot(1)).0, entry(b"a"), "its own vote is not needed");
        assert_eq!(phase2.add_vote(&members, Slot(1), NodeId(1)), 0, "more votes than needed change nothing");
        assert_eq!(phase2.open_size(), (0, 0));
    }

    #[test]
    fn report_does_not_depend_on_node_order() {
        for (newer, older) in [(1, 2), (2, 1)] {
            let mut phase1 = Phase1::new(ballot(5, 1), Slot(1));
            phase1.add(&members(), NodeId(newer), part(1, 1, true, vec![at(1, 4, false, b"new")]));
            phase1.add(&members(), NodeId(older), part(1, 1, true, vec![at(1, 2, false, b"old")]));
            let report = phase1.report(&members(), Rules::KEPT);
            assert_eq!((&report.accepted[&Slot(1)].1, report.chosen_upto_at), (&entry(b"new"), None));
        }
    }

    #[test]
    fn repeated_part_keeps_a_complete_promise() {
        let mut phase1 = Phase1::new(ballot(5, 1), Slot(1));
        let first = part(1, 1, false, vec![]);
        for part in [first.clone(), part(2, 2, true, vec![at(2, 4, false, b"a")]), first] {
            phase1.add(&members(), NodeId(2), part);
        }
        assert_eq!(phase1.report(&members(), Rules::KEPT).highest(), Slot(2));
    }

    #[test]
    fn promise_accounts_for_earlier_votes() {
        let mut phase1 = Phase1::new(ballot(5, 1), Slot(2));
        let votes = vec![at(3, 3, false, b"same"), at(4, 2, false, b"older"), at(5, 0, true, b"chosen")];
        phase1.add(&members(), NodeId(2), Promise { chosen_upto: Slot(2), ..part(2, 5, true, votes) });
        let remembered = (1..=6).filter(|slot| phase1.remembers(NodeId(2), ballot(3, 2), Slot(*slot)));
        assert_eq!(Vec::from_iter(remembered), [1, 2, 3, 5]);
    }

    #[test]
    fn broken_rule_counts_a_vote_twice() {
        let rules = Rules { count_votes_once: false, ..Rules::KEPT };
        let mut phase2 = Phase2::new(ballot(5, 1), &QuorumReport::default(), Slot::ZERO, Time::ZERO).with_rules(rules);
        phase2.open(Slot(1), entry(b"a"), Time::ZERO);
        assert_eq!(phase2.add_vote(&members(), Slot(1), NodeId(2)), 1);
        assert_eq!(phase2.add_vote(&members(), Slot(1), NodeId(2)), 2);
    }
}
