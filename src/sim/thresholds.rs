//! The lowered thresholds that a seed draws, like the knobs of FoundationDB's simulation.
//!
//! Each threshold is lowered by itself, because a low one can hide the path behind another. The service phase has the
//! real ones, because it also checks how long requests take. `crossings` counts which of them a run reaches.
//!
//! Some code runs only above a size: a snapshot, for example, is synced after every 32 MiB. Simulated data is far
//! smaller, so half of the seeds lower these thresholds. `make test` fails unless a chosen seed or a scenario crosses
//! each one. These limits keep their real values:
//!
//! * The chunks of the log's index, and the size from which an entry is written without a copy: ordinary runs exceed
//!   them.
//! * The log's reserve, and the slices in which it is read and scrubbed: they shrink with the segments, whose size
//!   every seed draws.
//! * The records that wait for disk space, and the distance at which a promise is refused: only a defect gets there.
//! * The starts in `IDENTITY`, and the buffers of one write: they are limits of the file format and of the system.
//! * The queues and syncs of a backup: no simulated client takes a backup.

mod crossings;

pub(super) use crossings::Crossings;

use super::cluster::Cluster;
use super::faults::FaultSet;
use super::node::SimNode;
use super::options::Options as RunOptions;
use super::prng::{Prng, Stream};
use fastrand::Rng;
use std::ops::{RangeInclusive, Shl};
use synod_engine::machine::Settings;
use synod_engine::storage::snapshot::{self, BLOCK_BYTES, SnapshotReader, snapshot_name};
use synod_engine::storage::{Options, Storage};
use synod_engine::thresholds::Thresholds;

/// The smallest segment that holds every entry of a run.
const FIRST_SEGMENT_BYTES: u32 = 16 << 10;

/// Whether a run lowers thresholds. Half of the runs that have all kinds of faults and keep all rules do.
pub fn has_lowered_thresholds(options: &RunOptions) -> bool {
    stream_if_lowered(options).is_some()
}

fn stream_if_lowered(options: &RunOptions) -> Option<Rng> {
    let mut rng = Prng::new(options.seed).stream(Stream::Settings, 40, 0);
    (options.faults == FaultSet::ALL && options.keeps_all_rules() && !rng.bool()).then_some(rng)
}

/// Lowers the thresholds, if the seed draws that. No node has started yet.
pub(super) fn lower(cluster: &mut Cluster) {
    let Some(mut rng) = stream_if_lowered(&cluster.options) else { return };
    let thresholds = draw(&cluster.nodes[0].settings, &mut rng);
    let mut memory_rng = cluster.prng.stream(Stream::Settings, 40, 1);
    let is_memory_short = memory_rng.bool();
    for node in &mut cluster.nodes {
        node.thresholds = thresholds;
        // Each node has its own memory, so those that pace their snapshots run beside those that do not.
        if is_memory_short {
            shrink(&mut node.thresholds.unpaced_bytes, 6..=13, &mut memory_rng);
            shrink(&mut node.thresholds.copied_ahead_bytes, 0..=8, &mut memory_rng);
        }
        if rng.bool() {
            create_small_first_segment(node, rng.u64(..));
        }
    }
}

/// Counts the first node's snapshots that have two blocks within the size of a real one. They show that the lowered
/// thresholds have reached the nodes.
pub(super) fn count_small_blocks(cluster: &Cluster) {
    let disk = cluster.nodes[0].disk.fork();
    for slot in snapshot::list(&disk).unwrap_or_default() {
        let Ok(mut reader) = SnapshotReader::open(&disk, &snapshot_name(slot)) else { continue };
        let has_two_blocks = (0..2).all(|_| matches!(reader.next_block(), Ok(Some(_))));
        if has_two_blocks && reader.at() < BLOCK_BYTES as u64 {
            cluster.shared.counts.borrow_mut().mark("over snapshot_block_bytes");
        }
    }
}

/// Draws the thresholds of a run. Each range holds the exponents of two to which its threshold may be lowered.
pub(super) fn draw(settings: &Settings, rng: &mut Rng) -> Thresholds {
    let mut drawn = Thresholds::REAL;
    shrink(&mut drawn.ahead_slice_bytes, 10..=14, rng);
    shrink(&mut drawn.snapshot_block_bytes, 7..=12, rng);
    shrink(&mut drawn.snapshot_slice_bytes, 8..=13, rng);
    shrink(&mut drawn.snapshot_sync_bytes, 8..=13, rng);
    shrink(&mut drawn.snapshot_free_items, 0..=3, rng);
    shrink(&mut drawn.file_cut_bytes, 8..=13, rng);
    shrink(&mut drawn.serve_turn_bytes, 9..=12, rng);
    shrink(&mut drawn.repair_turn_bytes, 0..=8, rng);
    // A node requests four pieces at once. With a shorter queue, even a healthy fetch would wait for timeouts.
    shrink(&mut drawn.chunks_waiting, 2..=2, rng);
    shrink(&mut drawn.transfers_waiting, 2..=2, rng);

    // As in a real node, an acceptor has space for a leader's window, and for the α no-ops that follow a configuration.
    // Even a run without an operator has configurations, which record addresses.
    let slots = settings.window_slots.max(2 * settings.alpha).ilog2().max(4);
    let bytes = settings.window_bytes.ilog2();
    shrink(&mut drawn.paxos.ahead_slots, slots..=slots + 1, rng);
    shrink(&mut drawn.paxos.ahead_bytes, bytes + 1..=bytes + 2, rng);
    shrink(&mut drawn.paxos.reach_slots, slots + 1..=slots + 2, rng);
    shrink(&mut drawn.paxos.resend_bytes, 9..=bytes, rng);
    shrink(&mut drawn.paxos.digests, 1..=6, rng);
    shrink(&mut drawn.paxos.marks, 0..=4, rng);
    drawn
}

/// In three of four cases, sets `threshold` to a power of two with one of these exponents.
fn shrink<T: From<u8> + Shl<u32, Output = T>>(threshold: &mut T, exponents: RangeInclusive<u32>, rng: &mut Rng) {
    if rng.u8(..4) > 0 {
        *threshold = T::from(1) << rng.u32(exponents);
    }
}

/// A real log begins with a smaller segment, which cannot be reused. Simulated segments are below that size, so the node
/// gets its first one from a start with another segment size.
fn create_small_first_segment(node: &SimNode, seed: u64) {
    let usual = Options::new(node.id, node.settings.cluster_name.clone(), seed);
    let options = Options { segment_bytes: FIRST_SEGMENT_BYTES, ..usual };
    Storage::open(node.disk.clone(), &options).expect("the disk is empty, and has no fault yet");
}
