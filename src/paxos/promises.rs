//! Promises of several acceptors, and what they report together.
//!
//! Phase 1 collects promises. So does a node that has lost its durable state ([`super::recovery`]), because its peers
//! answer in the form of a promise. A promise that is too large for one message travels in *parts*. Each repetition of
//! PREPARE is a new *attempt*, and is answered with all parts again. Invariants:
//! * `promise-is-one-moment`: A promise describes an acceptor's state at a single moment. It counts when the parts of
//!   one attempt cover all slots from `from_slot` on, with none missing. A mix of parts from two attempts could miss a vote
//!   that changed in between.
//! * `highest-ballot-wins`: A slot takes the entry of the highest ballot. An entry that a node knows as chosen wins
//!   over all.

use super::{Ballot, Entry, Membership, NodeId, Slot, VoterSet, message};
use crate::rules::Rules;
use std::collections::BTreeMap;

/// The parts of the promises received so far.
#[derive(Clone, Debug)]
pub(crate) struct Promises {
    from_slot: Slot,
    parts: BTreeMap<NodeId, Vec<message::Promise>>,
    /// The nodes whose last part has arrived.
    complete: VoterSet,
}

/// What the complete promises of a quorum report together.
#[derive(Clone, Debug, Default)]
pub struct QuorumReport {
    /// The highest promised ballot.
    pub promised: Ballot,
    /// The highest `chosen_upto`.
    pub chosen_upto: Slot,
    /// A node that has all slots up to `chosen_upto`.
    pub chosen_upto_at: Option<NodeId>,
    /// Slots above its chosen prefix that a node knows as chosen.
    pub chosen: BTreeMap<Slot, Entry>,
    /// The vote at the highest ballot, for each slot with a reported vote. If the slot is in `chosen` too, the caller
    /// must prefer that entry.
    pub accepted: BTreeMap<Slot, (Ballot, Entry)>,
}

impl Promises {
    /// Begins to collect promises for all slots from `from_slot` on.
    pub(crate) fn new(from_slot: Slot) -> Promises {
        Promises { from_slot, parts: BTreeMap::new(), complete: VoterSet::EMPTY }
    }

    /// Adds one part of a promise. Returns false and ignores the part if the sender is not a voter, an earlier part was
    /// lost, or the sender's promise is already complete.
    pub(crate) fn add(&mut self, members: &Membership, from: NodeId, part: message::Promise) -> bool {
        if !members.contains(from) || members.has(self.complete, from) {
            return false;
        }

        // A first part begins the promise again, so the parts of an earlier attempt are dropped.
        let parts = self.parts.entry(from).or_default();
        if part.first == self.from_slot {
            parts.clear();
        }

        let continues_promise = match parts.last() {
            Some(previous) => (previous.attempt, previous.last.next()) == (part.attempt, part.first),
            None => part.first == self.from_slot,
        };
        if !continues_promise {
            return false; // an earlier part was lost, and the next attempt resends all parts
        }

        let is_last = part.is_last;
        let attempt = part.attempt;
        parts.push(part);

        if is_last {
            let began = parts[0].attempt;
            let first = parts[0].first;
            assert!(
                (began, first) == (attempt, self.from_slot),
                "promise-is-one-moment: attempt {attempt} of {from} began as attempt {began} at slot {first}"
            );
            members.add(&mut self.complete, from);
        }
        true
    }

    /// Nodes whose promise is complete.
    pub(crate) fn promised_by(&self) -> VoterSet {
        self.complete
    }

    /// Nodes whose promise is incomplete.
    pub(crate) fn missing<'a>(&'a self, members: &'a Membership) -> impl Iterator<Item = NodeId> + 'a {
        let voters = members.voters().iter().copied();
        voters.filter(|node| !members.has(self.complete, *node))
    }

    /// Drops the promise of `node`, which lost the state that gave it.
    pub(crate) fn forget(&mut self, members: &Membership, node: NodeId) {
        members.remove(&mut self.complete, node);
        self.parts.remove(&node);
    }

    /// Whether the promise of `node` reports a vote for `slot` at `ballot` or above, or knows the slot as chosen.
    pub(crate) fn remembers(&self, node: NodeId, ballot: Ballot, slot: Slot) -> bool {
        let parts = self.parts.get(&node).map(Vec::as_slice).unwrap_or_default();
        let reported = parts.iter().flat_map(|part| &part.accepted).find(|accepted| accepted.slot == slot);

        // A promise lists no votes for the chosen prefix of either node.
        let is_in_chosen_prefix = slot < self.from_slot || parts.iter().any(|part| slot <= part.chosen_upto);
        is_in_chosen_prefix || reported.is_some_and(|accepted| accepted.chosen || accepted.ballot >= ballot)
    }

    /// Joins the complete promises by the rule of the highest ballot.
    pub(crate) fn report(&self, members: &Membership, rules: Rules) -> QuorumReport {
        let mut report = QuorumReport::default();

        // An incomplete promise may lack a vote, so it does not count (`promise-is-one-moment`).
        let complete = self.parts.iter().filter(|(node, _)| members.has(self.complete, **node));
        for (node, parts) in complete {
            for part in parts {
                report.promised = report.promised.max(part.ballot);
                if part.chosen_upto > report.chosen_upto {
                    report.chosen_upto = part.chosen_upto;
                    report.chosen_upto_at = Some(*node);
                }
                for accepted in &part.accepted {
                    report.add(accepted, rules);
                }
            }
        }
        report
    }
}

impl QuorumReport {
    /// Adds one reported vote. For each slot, the vote at the highest ballot stays (`highest-ballot-wins`).
    fn add(&mut self, reported: &message::AcceptedEntry, rules: Rules) {
        let message::AcceptedEntry { slot, ballot, chosen, entry } = reported;
        if *chosen {
            self.chosen.insert(*slot, entry.clone());
            return;
        }

        let wins = match self.accepted.get(slot) {
            Some((highest, _)) => rules.highest_ballot_wins && ballot > highest,
            None => true,
        };
        if wins {
            self.accepted.insert(*slot, (*ballot, entry.clone()));
        }
    }

    /// The highest slot that is reported.
    pub fn highest(&self) -> Slot {
        let last_chosen = self.chosen.keys().next_back().copied().unwrap_or(Slot::ZERO);
        let last_accepted = self.accepted.keys().next_back().copied().unwrap_or(Slot::ZERO);
        self.chosen_upto.max(last_chosen).max(last_accepted)
    }
}

/// Splits a promise into parts whose entries take at most `part_bytes`. A larger entry gets a part of its own.
pub(crate) fn split_promise(mut promise: message::Promise, part_bytes: usize) -> Vec<message::Promise> {
    let accepted = std::mem::take(&mut promise.accepted);
    let empty_part = |first: Slot| message::Promise { first, is_last: false, ..promise.clone() };

    let mut parts = Vec::new();
    let mut part = empty_part(promise.first);
    let mut bytes = 0;
    for reported in accepted {
        let is_full = bytes > 0 && bytes + reported.entry.body.len() > part_bytes;
        if is_full {
            let next = empty_part(part.last.next());
            parts.push(part);
            part = next;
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
