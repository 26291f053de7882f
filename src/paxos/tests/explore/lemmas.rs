//! The steps of the proofs in `docs/internals/safety.md`, asked of the states that restarts would produce now.

use super::history::{Chosen, History};
use super::node::{Node, Nodes};
use synod_paxos::Slot;

/// Checks the four lemmas about all disks.
pub(crate) fn check_disks(history: &History, nodes: &Nodes) {
    every_quorum_has_chosen(history, nodes);
    recovered_disk_has_chosen(history, nodes);
    every_quorum_has_promise(history, nodes);
    every_quorum_knows_loss(history, nodes);
}

/// Whether a promise from this node's disk would keep every other entry out of `slot`.
fn holds(node: &Node, slot: Slot, chosen: &Chosen) -> bool {
    let replica = &node.durable.replica;
    if replica.learner().knows(slot) {
        let is_same = replica.learner().entry(slot).is_none_or(|entry| *entry == chosen.entry);
        assert!(is_same, "one-chosen-entry-per-slot: slot {slot} on the disk of {}", node.id());
        return true;
    }
    let vote = replica.acceptor().and_then(|acceptor| acceptor.vote(slot));
    vote.is_some_and(|vote| vote.ballot >= chosen.ballot && vote.entry == chosen.entry)
}

fn every_quorum_has_chosen(history: &History, nodes: &Nodes) {
    for (slot, chosen) in &history.chosen {
        let config = chosen.ballot.config();
        let lacking = history.intact(nodes, config).filter(|node| !holds(node, *slot, chosen)).count();
        assert!(!history.is_majority(config, lacking), "every-quorum-has-chosen: slot {slot} at {}", chosen.ballot);
    }
}

fn recovered_disk_has_chosen(history: &History, nodes: &Nodes) {
    for (id, before_loss) in &history.chosen_before_loss {
        let node = &nodes[*id];
        let Some(recovered_in) = node.durable.replica.recovered_in() else { continue };
        for (slot, chosen) in before_loss.iter().filter(|(_, chosen)| chosen.ballot.config() <= recovered_in) {
            assert!(holds(node, *slot, chosen), "recovered-disk-has-chosen: {id} lacks slot {slot}");
        }
    }
}

fn every_quorum_has_promise(history: &History, nodes: &Nodes) {
    for (config, ballot) in &history.led {
        let lacking = history.intact(nodes, *config).filter(|node| node.durable.replica.promised() < *ballot).count();
        assert!(!history.is_majority(*config, lacking), "every-quorum-has-promise: {ballot}");
    }
}

/// The forgotten votes of a recovered node must not form a quorum with the votes of nodes that do not know of its loss.
///
/// This is checked only in the last configuration: a node that has left an earlier one learns the generations that the
/// next one names, without a record.
fn every_quorum_knows_loss(history: &History, nodes: &Nodes) {
    let config = history.last_config();
    for recovery in history.recoveries.iter().filter(|recovery| recovery.config == config) {
        let others = history.intact(nodes, config).filter(|node| node.id() != recovery.node);
        let unaware = others.filter(|node| node.durable.generation_of(recovery.node) < recovery.generation).count();
        assert!(!history.is_majority(config, unaware + 1), "every-quorum-knows-loss: {}", recovery.node);
    }
}

/// Ties a running node to its disk, at the end of a step.
pub(crate) fn check_node(history: &History, nodes: &Nodes, node: &Node) {
    let replica = &node.live.replica;
    replica.check();
    if replica.is_voting() {
        let is_intact = history.intact(nodes, replica.membership().number).any(|intact| intact.id() == node.id());
        assert!(is_intact, "vote-if-named-or-recovered: {}", node.id());
    }
    if node.unsynced.is_empty() {
        for (slot, entry) in replica.learner().chosen_after_gap(Slot::ZERO) {
            assert!(node.disk.read(slot) == Some(entry), "last-record-is-chosen: slot {slot} at {}", node.id());
        }
    }
}
