//! Faults that destroy durable state: lost directories, deleted files, zeroed logs, flipped bits, and restored old copies.
//!
//! A node with such a fault must recover before its votes count. A majority of the voters keeps its durable state at every
//! moment, because nothing could be recovered without it.

pub(crate) mod foreign_backup;
pub(crate) mod old_copy;

use super::Fault;
use crate::cluster::Cluster;
use crate::network::Host;
use crate::node::{FlippedBit, SimNode, StopCause};
use crate::queue::Event;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::storage::Files;
use synod_engine::storage::segment::segment_of;
use synod_engine::storage::snapshot::snapshot_of;
use synod_engine::storage::unit::{UNIT_HEADER_BYTES, UnitHeader};
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Offset of the first unit in a segment.
pub(crate) const UNITS_BEGIN: usize = 4096;
/// Maximum number of reads that a transient error makes fail.
const PASSING_READS_MAX: u64 = 10;

/// Longest time that only one node hears the leader before that node loses its directory, microseconds.
const BESIDE_US: u64 = 50_000;
/// Longest downtime of that node, microseconds.
const BACK_US: u64 = 20_000;
/// Longest time that this node and the leader are cut off from each other afterwards, and the other nodes from the
/// leader, microseconds.
const APART_US: u64 = 1_500_000;
/// Approximate time until a deaf leader is replaced, microseconds.
const REPLACED_WITHIN_US: u64 = 800_000;
/// How long that leader stays deaf after the loss of the directory.
const STALE_FOR: Duration = Duration::from_secs(3);

/// Whether one more node may lose its durable state.
fn may_lose_disk(cluster: &Cluster, node: usize) -> bool {
    let checks = cluster.shared.checks.borrow();
    let SimNode { id, .. } = &cluster.nodes[node];
    let keeps_majority = |(voters, mut intact): (Vec<NodeId>, Vec<NodeId>)| {
        intact.retain(|voter| voter != id);
        !voters.contains(id) || 2 * cluster.with_whole_files(&intact) > voters.len()
    };
    let is_well = cluster.nodes[node].has_whole_files() && !checks.has_lost_state(*id) && checks.is_founded(*id);
    is_well && cluster.are_founders_founded() && checks.intact_voters().into_iter().all(keeps_majority)
}

/// Flips a bit at rest, in the first or last segment or in the newest snapshot. If the node runs, its scrub must find it;
/// if the node is down, its next start must. The last unit is spared: a start cannot tell damage there from a torn write.
///
/// Half of the time the block becomes unreadable instead: for good, or for a few reads, which is no damage.
pub(crate) fn flip_bit_at_rest(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    if !may_lose_disk(cluster, node) {
        return;
    }
    if rng.bool() {
        cluster.stop_process(node, StopCause::PowerLost);
    }

    let is_of_snapshot = rng.bool();
    let sim_node = &mut cluster.nodes[node];
    let names = sim_node.disk.list().unwrap_or_default();
    let newest = names.iter().rfind(|name| snapshot_of(name).is_some());
    // The open votes are in the last segment with units, and the repair must write them again.
    let has_units = |name: &&String| {
        segment_of(name)
            .is_some_and(|segment| last_unit(segment, &sim_node.disk.contents(name).unwrap_or_default()) > 0)
    };
    let segment = if rng.bool() {
        names.iter().find(has_units)
    } else {
        names.iter().rfind(has_units)
    };
    let (name, begin) = match (newest, segment) {
        (Some(name), _) if is_of_snapshot => (name, 0),
        (_, Some(name)) => (name, UNITS_BEGIN),
        _ => return,
    };

    // `begin` is 0 only for a snapshot. In a segment, the damage lies before the last unit.
    let contents = sim_node.disk.contents(name).unwrap_or_default();
    let end = match begin {
        0 => contents.len(),
        _ => last_unit(segment_of(name).unwrap_or_default(), &contents),
    };
    if end <= begin {
        return;
    }

    let offset = rng.usize(begin..end);
    let bit = rng.u8(0..8);
    let byte = match rng.u8(0..4) {
        0 => {
            sim_node.disk.make_unreadable(name, offset as u64, rng.u64(1..=PASSING_READS_MAX));
            return cluster.shared.counts.borrow_mut().mark("passing read error");
        }
        1 => {
            sim_node.disk.make_unreadable(name, offset as u64, u64::MAX);
            sim_node.has_lost_block = true;
            sim_node.lost_offset = Some(offset);
            cluster.shared.counts.borrow_mut().mark("unreadable block");
            None
        }
        _ => {
            sim_node.disk.flip_bit(name, offset as u64, bit);
            Some(contents[offset] ^ (1 << bit))
        }
    };

    sim_node.flipped_bit = Some(FlippedBit { name: name.clone(), offset, byte, passes: sim_node.scrub_passes() });
    cluster.fault(Fault::BitRot);
}

/// Deletes files under a running node: all of them, or the oldest segments and any others. A log that loses its last
/// segments and `SYNCED` just before a crash looks complete (`docs/reference/guarantees.md`, "Lost files").
pub(crate) fn delete_files(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    if !may_lose_disk(cluster, node) {
        return;
    }

    let sim_node = &mut cluster.nodes[node];
    let Some(process) = &sim_node.process else { return };
    let names = sim_node.disk.list().unwrap_or_default();
    let (mut log, mut others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| segment_of(name).is_some());
    if rng.u8(0..4) > 0 {
        log.truncate(rng.usize(0..=log.len()));
        others.retain(|_| rng.bool());
    }

    for name in log.iter().chain(&others) {
        sim_node.disk.delete(name);
    }
    sim_node.deleted_after = Some(process.turn.presence_checks());
    sim_node.has_lost_block = true; // a deleted file of the simulated disk cannot be read to its end

    cluster.log_at(Host::Node(node), || format!("loses {log:?} and {others:?}"));
    cluster.shared.counts.borrow_mut().mark("files deleted");
    cluster.fault(Fault::BitRot);
}

/// Kills the process, and overwrites its log with zeros from the beginning or the end of its oldest segment on.
pub(crate) fn zero_log(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    // Two cases are left out. On a full disk, `SYNCED` may be behind. And a node that was once the only voter may
    // refuse to start with a damaged log.
    let was_alone = cluster.shared.checks.borrow().was_only_voter(cluster.nodes[node].id);
    if !may_lose_disk(cluster, node) || cluster.nodes[node].is_full || was_alone {
        return;
    }

    cluster.fault(Fault::EmptyDirectory);
    cluster.stop_process(node, StopCause::Killed);
    let SimNode { id, disk, .. } = &cluster.nodes[node];
    let names = disk.list().unwrap_or_default();
    // The operating system writes `SYNCED` out while the node is down. The empty overwrite stands for that.
    disk.overwrite("SYNCED", 0, &[]);
    disk.sync_directory().expect("a killed process leaves no fault behind");

    for (index, (segment, name)) in names.iter().filter_map(|name| Some((segment_of(name)?, name))).enumerate() {
        let contents = disk.contents(name).unwrap_or_default();
        // The last unit may not be synced, so the one before it is lost as well.
        let before_last = last_unit(segment, &contents[..last_unit(segment, &contents)]);
        let from = if index == 0 && rng.bool() {
            before_last.max(UNITS_BEGIN)
        } else {
            UNITS_BEGIN
        };
        disk.overwrite(name, from as u64, &vec![0; contents.len() - from]);
    }

    cluster.shared.checks.borrow_mut().on_disk_loss(*id);
    cluster.shared.counts.borrow_mut().mark("log zeroed");
    cluster.log_at(Host::Node(node), || "has a log that ends in zeros".into());
}

/// Removes the directory.
pub(crate) fn wipe(cluster: &mut Cluster, node: usize) {
    if may_lose_disk(cluster, node) {
        cluster.fault(Fault::EmptyDirectory);
        cluster.stop_process(node, StopCause::PowerLost);
        lose(cluster, node);
    }
}

/// Lets only `beside` hear the leader, and makes `beside` lose its directory soon afterwards. The leader has then
/// counted a vote that no other node has seen. The other links heal one by one.
pub(crate) fn isolate_leader_with_one(cluster: &mut Cluster, beside: usize, rng: &mut Rng) {
    let Some(leader) = cluster.leader().filter(|leader| *leader != beside) else {
        return;
    };
    for deaf in (0..cluster.nodes.len()).filter(|node| ![leader, beside].contains(node)) {
        let until = cluster.time_within(APART_US, rng);
        cluster.cut_link(leader, deaf, until);
    }
    let at = cluster.time_within(BESIDE_US, rng);
    let until = at + Duration::from_micros(rng.u64(0..=APART_US));
    let loses = Event::LosesDirectory { node: beside, leader, until };
    cluster.queue.push(at, loses);
}

/// Makes the leader deaf, so that its successor chooses its open entries again at a higher ballot. `node` then loses its
/// directory, and the old leader answers the recovery before it has caught up: with votes at the lower ballot. Meanwhile
/// `node` is cut off from a third one, which could otherwise send it the chosen entries first.
pub(crate) fn leave_stale_witness(cluster: &mut Cluster, node: usize, rng: &mut Rng) {
    let Some(leader) = cluster.leader() else { return };
    let mut followers = Vec::from_iter((0..cluster.nodes.len()).filter(|other| *other != leader));
    let turn = followers.iter().position(|follower| *follower == node).unwrap_or(0);
    followers.rotate_left(turn);
    let [node, third, ..] = followers[..] else { return };
    let at = cluster.time_within(REPLACED_WITHIN_US / 2, rng) + Duration::from_micros(REPLACED_WITHIN_US);
    for other in followers {
        cluster.cut_link(other, leader, if other == node { at } else { at + STALE_FOR });
    }
    let until = at + Duration::from_micros(REPLACED_WITHIN_US);
    cluster.queue.push(at, Event::LosesDirectory { node, leader: third, until });
}

/// Empties the directory of a voter. It restarts soon, and stays cut off from `leader` `until` then.
pub(crate) fn lose_vote(cluster: &mut Cluster, node: usize, leader: usize, until: Time) {
    if cluster.liveness_phase.is_some() || !cluster.nodes[node].is_up() || !may_lose_disk(cluster, node) {
        return;
    }
    cluster.fault(Fault::LostVote);
    cluster.stop_process_for(node, StopCause::PowerLost, BACK_US);
    lose(cluster, node);
    cluster.cut_link(leader, node, until);
    cluster.cut_link(node, leader, until);
}

/// Empties the directory of a node that is down.
pub(crate) fn lose(cluster: &mut Cluster, node: usize) {
    cluster.log_at(Host::Node(node), || "has lost its directory".into());
    cluster.nodes[node].disk.wipe();
    cluster.shared.checks.borrow_mut().on_disk_loss(cluster.nodes[node].id);
}

/// Offset of the last unit of a segment; 0 if there is none. Units of an earlier use of the file may follow it.
fn last_unit(segment: u32, contents: &[u8]) -> usize {
    let mut at = UNITS_BEGIN;
    let mut last = 0;
    while let Some(bytes) = contents.get(at..at + UNIT_HEADER_BYTES)
        && let Ok(unit) = UnitHeader::parse(bytes)
        && (unit.at.segment, unit.at.offset as usize) == (segment, at)
    {
        last = at;
        at += UNIT_HEADER_BYTES + unit.length as usize;
    }
    last
}
