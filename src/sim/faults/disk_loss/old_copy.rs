//! A node comes back with an old copy of its directory.
//!
//! Nothing protects against a copy that its peers cannot recognise (`docs/internals/safety.md`, "Known limits"). So a copy
//! is restored only if every other voter knows a later start of its node, or has a log mark that the copy lacks. A copy
//! that only marks can reveal is called an *image* here.

use super::{BACK_US, last_unit, lose, may_lose_disk};
use crate::checks::Image;
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::network::Host;
use crate::node::{DirectoryCopy, SimNode, StopCause};
use synod_engine::storage::segment::segment_of;
use synod_engine::storage::sim::SimDisk;
use synod_engine::storage::unit::{UNIT_HEADER_BYTES, UnitHeader};
use synod_engine::storage::{Files, stored_log_marks};
use synod_paxos::NodeId;

/// Takes a copy of the directory, or restores the one that was taken.
pub(crate) fn restore_copy(cluster: &mut Cluster, node: usize) {
    let sim_node = &cluster.nodes[node];
    let id = sim_node.id;
    if sim_node.has_foreign_data {
        // The directory holds another cluster's data, so a copy would not be an old state of this node.
        return;
    }
    let Some(copy) = &sim_node.copy else {
        let incarnation = cluster.shared.checks.borrow().incarnation_of(id);
        cluster.nodes[node].copy = Some(DirectoryCopy::of(sim_node, incarnation));
        return;
    };

    let Some(mut witnesses) = cluster.shared.checks.borrow().fellow_voters(id) else { return };
    witnesses.retain(|voter| !cluster.shared.checks.borrow().knows_later_start(*voter, id, copy.start));
    let is_recognised = witnesses.iter().all(|witness| has_mark_beyond(cluster, *witness, sim_node, copy));
    if !is_recognised || !may_lose_disk(cluster, node) {
        return;
    }

    let image =
        (!witnesses.is_empty()).then_some(Image { incarnation: copy.incarnation, start: copy.start, witnesses });
    cluster.fault(Fault::OldCopy);
    cluster.shared.counts.borrow_mut().marks("image restored", u64::from(image.is_some()));
    cluster.stop_process(node, StopCause::PowerLost);
    cluster.log_at(Host::Node(node), || "comes back with an old copy of its directory".into());
    let sim_node = &mut cluster.nodes[node];
    if let Some(copy) = sim_node.copy.take() {
        copy.restore_into(sim_node);
    }
    cluster.shared.checks.borrow_mut().on_old_copy(id, image);
}

/// A node has started. Marks are not synced, and older builds do not read them, so an image may have become
/// unrecognisable before its node has met a peer. Its directory is then emptied.
pub(crate) fn empty_hidden_images(cluster: &mut Cluster) {
    for node in 0..cluster.nodes.len() {
        let sim_node = &cluster.nodes[node];
        let Some(Image { incarnation, start, witnesses }) = cluster.shared.checks.borrow().unnoticed_image(sim_node.id)
        else {
            continue;
        };

        let now = DirectoryCopy { start, ..DirectoryCopy::of(sim_node, incarnation) };
        if witnesses.iter().all(|witness| has_mark_beyond(cluster, *witness, sim_node, &now)) {
            continue;
        }
        if sim_node.is_up() {
            cluster.stop_process_for(node, StopCause::PowerLost, BACK_US);
        }
        lose(cluster, node);
    }
}

/// Whether the disk of `witness` has a mark of `node` that `copy` lacks, and both builds know marks.
fn has_mark_beyond(cluster: &Cluster, witness: NodeId, node: &SimNode, copy: &DirectoryCopy) -> bool {
    let witness = &cluster.nodes[usize::from(witness.0) - 1];
    if !witness.has_newest_build() || !node.has_newest_build() || !copy.has_whole_files() {
        return false;
    }

    let mark = stored_log_marks(&witness.disk.fork()).and_then(|marks| marks.of(node.id));
    mark.is_some_and(|mark| {
        (mark.incarnation, mark.start) == (copy.incarnation, copy.start)
            && log_end(&copy.disk).is_some_and(|end| end < mark.position)
    })
}

/// The end of the last unit, whether or not it is whole, as a position in a mark.
fn log_end(disk: &SimDisk) -> Option<u64> {
    disk.list().ok()?.iter().rev().find_map(|name| {
        let contents = disk.contents(name)?;
        let at = last_unit(segment_of(name)?, &contents);
        let unit = UnitHeader::parse(contents.get(at..at + UNIT_HEADER_BYTES)?).ok()?;
        Some(u64::from(unit.at) + UNIT_HEADER_BYTES as u64 + u64::from(unit.length))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::FlippedBit;
    use crate::node::clock::Clock;
    use synod_engine::machine::Settings;
    use synod_engine::storage::scrub::Pace;
    use synod_paxos::Incarnation;
    use synod_paxos::time::Time;

    fn node() -> SimNode {
        let clock = Clock::new(Time::ZERO, Time::ZERO, 0);
        let disk = SimDisk::new(1);
        disk.create("well").expect("the disk has no faults");
        let settings = Settings::new(NodeId(1), vec![NodeId(1)]);
        SimNode::new(settings, 1 << 14, 1 << 11, Pace::default(), clock, clock, disk)
    }

    #[test]
    fn an_old_copy_of_a_full_disk_does_not_fill_a_disk_with_space() {
        let mut node = node();
        node.disk.set_capacity(8);
        let copy = DirectoryCopy::of(&node, Incarnation::default());
        node.disk.set_capacity(u64::MAX);
        copy.restore_into(&mut node);
        assert_eq!(node.disk.capacity(), u64::MAX);
    }

    #[test]
    fn an_old_copy_restores_its_own_flipped_bit_and_removes_a_later_one() {
        let mut node = node();
        let flipped_bit = |name: &str| FlippedBit { name: name.into(), offset: 0, byte: Some(1), passes: 0 };
        let name_of = |node: &SimNode| node.flipped_bit.as_ref().map(|flipped_bit| flipped_bit.name.clone());
        node.flipped_bit = Some(flipped_bit("then"));
        let rotten = DirectoryCopy::of(&node, Incarnation::default());
        node.flipped_bit = None;
        let well = DirectoryCopy::of(&node, Incarnation::default());
        rotten.restore_into(&mut node);
        assert_eq!(name_of(&node).as_deref(), Some("then"));
        well.restore_into(&mut node);
        assert_eq!(name_of(&node), None);
    }
}
