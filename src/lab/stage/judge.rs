//! The judge of a run: which values are chosen, and whether agreement holds (`one-chosen-entry-per-slot`).
//!
//! A value is *chosen* once a majority has accepted it at one ballot. That is a fact about the disks, and no node has to
//! know it. A node only *takes* a value as chosen, and with a rule switched off it may be wrong. Agreement is broken when
//! a slot has two different values, each of which is chosen or taken as chosen. Crashed nodes count too, because they may
//! have told a client.

use super::entries::is_same_value;
use super::why::named;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{Ballot, Entry, NodeId, Slot};

#[derive(Default)]
pub(super) struct Judge {
    /// The votes on the disks. A ballot has several tallies only if it was used for several entries.
    tallies: BTreeMap<(Slot, Ballot), Vec<Tally>>,
    /// For each slot, the first value that was chosen, or else the first that a node took as chosen.
    decisions: BTreeMap<Slot, Decision>,
}

struct Tally {
    entry: Entry,
    voters: BTreeSet<NodeId>,
}

/// A value for a slot, and who has decided on it.
#[derive(Clone)]
pub(super) struct Decision {
    pub(super) entry: Entry,
    pub(super) by: Decider,
}

#[derive(Clone, Copy)]
pub(super) enum Decider {
    /// A majority has accepted the value at this ballot, so it is chosen.
    Majority(Ballot),
    /// This node takes the value as chosen.
    Learner(NodeId),
}

impl Judge {
    /// Counts a vote that has reached the disk of `voter`. Returns whether it completes a majority of `voters` nodes.
    pub(super) fn count(&mut self, voter: NodeId, slot: Slot, ballot: Ballot, entry: &Entry, voters: usize) -> bool {
        let tallies = self.tallies.entry((slot, ballot)).or_default();
        let at = tallies.iter().position(|tally| tally.entry == *entry).unwrap_or_else(|| {
            tallies.push(Tally { entry: entry.clone(), voters: BTreeSet::new() });
            tallies.len() - 1
        });

        let tally = &mut tallies[at];
        tally.voters.insert(voter) && tally.voters.len() == voters / 2 + 1
    }

    /// The votes on a lost disk help no later majority. What they have chosen stays chosen.
    pub(super) fn forget_votes(&mut self, voter: NodeId) {
        for tally in self.tallies.values_mut().flatten() {
            tally.voters.remove(&voter);
        }
    }

    pub(super) fn is_chosen(&self, slot: Slot, entry: &Entry) -> bool {
        let decision = self.decisions.get(&slot);
        decision.is_some_and(|it| matches!(it.by, Decider::Majority(_)) && is_same_value(&it.entry, entry))
    }

    /// Records a decision. Returns a sentence on the violation if the slot already has another value.
    pub(super) fn decide(&mut self, slot: Slot, decision: Decision) -> Option<String> {
        let earlier = self.decisions.entry(slot).or_insert_with(|| decision.clone());
        if !is_same_value(&earlier.entry, &decision.entry) {
            return Some(disagreement(slot, earlier, &decision));
        }

        if let (Decider::Learner(_), Decider::Majority(_)) = (earlier.by, decision.by) {
            *earlier = decision;
        }
        None
    }
}

/// The sentence calls a value chosen only if a majority has accepted it.
fn disagreement(slot: Slot, earlier: &Decision, later: &Decision) -> String {
    let first = named(&earlier.entry);
    let second = named(&later.entry);
    match (earlier.by, later.by) {
        (Decider::Majority(one), Decider::Majority(other)) => {
            format!("Two values are chosen for slot {slot}: {first} at ballot {one}, and {second} at ballot {other}.")
        }
        (Decider::Majority(_), Decider::Learner(node)) => {
            format!("Node {} takes {second} as chosen for slot {slot}, but {first} is chosen.", node.0)
        }
        (Decider::Learner(node), Decider::Majority(_)) => {
            format!("Node {} took {first} as chosen for slot {slot}, but {second} is chosen.", node.0)
        }
        (Decider::Learner(one), Decider::Learner(other)) => {
            format!("Node {} took {first} as chosen for slot {slot}, and now node {} takes {second}.", one.0, other.0)
        }
    }
}
