//! What has happened in a run, as an observer of all nodes sees it. Each event is checked against the earlier ones.

use super::node::{Node, Nodes};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, NodeId, Role, Slot};

#[derive(Clone)]
pub(crate) struct Chosen {
    pub(crate) entry: Entry,
    /// The highest ballot whose leader has counted a quorum for the entry.
    pub(crate) ballot: Ballot,
}

struct Proposal {
    entry: Entry,
    /// The nodes that have synced a vote for it, even if they have lost it since.
    votes: BTreeSet<NodeId>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Recovery {
    pub(crate) config: u64,
    pub(crate) node: NodeId,
    pub(crate) generation: u32,
}

#[derive(Default)]
pub(crate) struct History {
    /// The voters of each configuration, with the generations that it names.
    pub(crate) voters: BTreeMap<u64, BTreeMap<NodeId, u32>>,
    /// The highest ballot that has led in each configuration.
    pub(crate) led: BTreeMap<u64, Ballot>,
    pub(crate) chosen: BTreeMap<Slot, Chosen>,
    /// What was chosen when each node last lost its state.
    pub(crate) chosen_before_loss: BTreeMap<NodeId, BTreeMap<Slot, Chosen>>,
    /// The recoveries that have ended.
    pub(crate) recoveries: BTreeSet<Recovery>,
    proposals: BTreeMap<(Slot, Ballot), Proposal>,
    /// When each slot was first applied, and so could have been acknowledged. Slot 1 is first.
    applied_at: Vec<Time>,
}

impl History {
    /// The last slot that any node has applied.
    pub(crate) fn acknowledged(&self) -> Slot {
        Slot(self.applied_at.len() as u64)
    }

    pub(crate) fn acknowledged_at(&self, slot: Slot) -> Option<Time> {
        self.applied_at.get(slot.0 as usize - 1).copied()
    }

    pub(crate) fn last_config(&self) -> u64 {
        *self.voters.keys().next_back().expect("the founders are a configuration")
    }

    /// Whether `count` nodes are a majority of the voters of `config`.
    pub(crate) fn is_majority(&self, config: u64, count: usize) -> bool {
        2 * count > self.voters[&config].len()
    }

    /// The nodes whose disks could vote in `config` without a further recovery.
    pub(crate) fn intact<'a>(&self, nodes: &'a Nodes, config: u64) -> impl Iterator<Item = &'a Node> {
        self.voters[&config].iter().filter_map(move |(id, named)| {
            let durable = &nodes[*id].durable;
            (durable.generation == *named || durable.replica.recovered_in() == Some(config)).then_some(&nodes[*id])
        })
    }

    pub(crate) fn on_leads(&mut self, ballot: Ballot) {
        let highest = self.led.entry(ballot.config()).or_default();
        *highest = ballot.max(*highest);
    }

    pub(crate) fn on_proposed(&mut self, slot: Slot, ballot: Ballot, entry: &Entry) {
        let new = || Proposal { entry: entry.clone(), votes: BTreeSet::new() };
        let first = self.proposals.entry((slot, ballot)).or_insert_with(new);
        assert!(first.entry == *entry, "one-entry-per-ballot: slot {slot} at {ballot}");
        if let Some(chosen) = self.chosen.get(&slot) {
            assert!(ballot < chosen.ballot || chosen.entry == *entry, "highest-ballot-wins: slot {slot} at {ballot}");
        }
    }

    pub(crate) fn on_vote_synced(&mut self, id: NodeId, slot: Slot, ballot: Ballot) {
        self.proposals.get_mut(&(slot, ballot)).expect("writing a vote proposes it").votes.insert(id);
    }

    /// Looks at the entries that a node takes as chosen, and has not applied. True if that adds to what is chosen.
    pub(crate) fn on_learned(&mut self, node: &Node) -> bool {
        let learner = node.live.replica.learner();
        let ballot = node.leadership.ballot;
        let mut is_news = false;
        for slot in (learner.applied().0 + 1..=learner.highest().0).map(Slot) {
            let Some(entry) = learner.entry(slot) else { continue };
            let own = self.proposals.get(&(slot, ballot)).filter(|proposal| proposal.entry == *entry);
            if let Some(chosen) = self.chosen.get_mut(&slot) {
                assert!(chosen.entry == *entry, "one-chosen-entry-per-slot: slot {slot} at {}", node.id());
                if own.is_some() && node.live.replica.role() == Role::Leader(ballot) && ballot > chosen.ballot {
                    chosen.ballot = ballot;
                    is_news = true;
                }
            } else {
                let voters = self.voters[&ballot.config()].keys();
                let votes = voters.filter(|id| own.is_some_and(|own| own.votes.contains(id))).count();
                assert!(self.is_majority(ballot.config(), votes), "chosen-needs-quorum: slot {slot} at {}", node.id());
                self.chosen.insert(slot, Chosen { entry: entry.clone(), ballot });
                is_news = true;
            }
        }
        is_news
    }

    /// A node that is in configuration `config` applies `slot`.
    pub(crate) fn on_applied(&mut self, now: Time, config: u64, slot: Slot) {
        if slot > self.acknowledged() {
            assert!(slot == self.acknowledged().next(), "apply-without-holes: slot {slot}");
            let ballot = self.chosen[&slot].ballot;
            assert!(ballot.config() == config, "alpha-window: slot {slot} of configuration {config} at {ballot}");
            self.applied_at.push(now);
        }
    }
}
