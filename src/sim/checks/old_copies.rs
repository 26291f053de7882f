//! Checks of old copies of a directory: such a node does not vote, and no intact node is taken for one.

use super::Checks;
use super::verdict::{CheckResult, fail};
use std::collections::BTreeSet;
use synod_paxos::{Incarnation, Message, NodeId, Start};
use synod_proto::wire::Record;

/// An old copy that some voters can recognise only by a log mark.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    /// The incarnation and the start in which the copy was taken.
    pub incarnation: Incarnation,
    pub start: Start,
    /// Those voters.
    pub witnesses: BTreeSet<NodeId>,
}

impl Checks {
    /// The nodes that were ever voters together with `node`, because a copy may be in any earlier configuration. `None`:
    /// it was once the only voter, so a copy may need no peer.
    pub(crate) fn fellow_voters(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        if self.was_only_voter(node) {
            return None;
        }
        let with_node = self.configurations.all_voters().filter(|voters| voters.contains(&node));
        Some(with_node.flatten().filter(|voter| *voter != node).collect())
    }

    /// Whether the disk of `peer` has a later start of `node`.
    pub(crate) fn knows_later_start(&self, peer: NodeId, node: NodeId, start: Start) -> bool {
        let known = self.disks[usize::from(peer.0) - 1].starts.get(&node);
        known.is_some_and(|known| known.counter > start.counter)
    }

    /// A node's directory was replaced by an old copy.
    pub(crate) fn on_old_copy(&mut self, node: NodeId, image: Option<Image>) {
        self.on_disk_loss(node);
        self.disk_mut(node).is_old_copy = true;
        self.disk_mut(node).image = image;
    }

    /// The image that a node runs on, until it has recorded the loss.
    pub(crate) fn unnoticed_image(&self, node: NodeId) -> Option<Image> {
        self.disks[usize::from(node.0) - 1].image.clone()
    }

    /// Checks a vote or a proposal. The HELLO of a witness has come before it.
    pub(super) fn check_vote_of_image(&self, node: NodeId, to: NodeId, message: &Message) -> CheckResult {
        let image = self.disks[usize::from(node.0) - 1].image.as_ref();
        if !image.is_some_and(|image| image.witnesses.contains(&to)) {
            return Ok(());
        }
        self.report("log-reaches-its-marks", format!("{node} says {message} on an old copy, and {to} knows better"))
    }

    /// Checks a record that has become durable. A PEER record about the node itself says that its directory lacks a
    /// start, a mark or a vote. That must be true, whatever has happened to other nodes, or to this one before.
    pub(super) fn check_loss_record(&mut self, node: NodeId, record: &Record) -> CheckResult {
        let is_loss = matches!(record, Record::Peer { node: peer, .. } if *peer == node);
        if is_loss && !self.has_lost_state(node) {
            return fail(
                "no-false-alarm",
                format!("{node} records that it has lost its state, and its disk is intact"),
            );
        }

        if is_loss || matches!(record, Record::Life(_)) {
            self.disk_mut(node).image = None;
        }
        Ok(())
    }
}
