//! The disks, flags and data that a seed draws.

use crate::prng::{Prng, Stream};
use fastrand::Rng;
use std::ops::RangeInclusive;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// A segment stands for the default of 16 MiB. The other sizes of a node follow it in about their real proportions.
pub(super) const SEGMENT_BYTES: u64 = 32 << 10;

/// What the client does with the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// It fills them with a list, and pops every job.
    Pops,
    /// It fills them with a list, moves every job to another list, and removes it there.
    Moves,
    /// It fills them with a stream, and reads, acknowledges and deletes every entry in a consumer group.
    Group,
    /// It fills them with keys, and deletes one after the other.
    Deletes,
    /// It fills them with keys, and sends `FLUSHALL`.
    Flush,
    /// It fills them with keys that have a TTL, and waits.
    Expiry,
    /// It fills them with keys, and then gives each a TTL.
    LateTtls,
    /// It writes more than they hold to a cache.
    Cache,
}

/// A native write that frees nothing. A client repeats it on a full disk until it is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flood {
    /// It renews a lease.
    LeaseRenewals,
    /// It renews the TTL of a key.
    TtlRenewals,
    /// It deletes a key that does not exist.
    MissingDeletes,
    /// It deletes a key under a condition that does not hold.
    FailingDeletes,
}

/// The parameters of one run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Shape {
    /// What the client does.
    pub workload: Workload,
    /// How often another program takes half of the free space at the first leader.
    pub(super) crowdings: u8,
    /// Whether producers that also delete go on when the others are refused.
    pub(super) has_deleting_producers: bool,
    /// Whether values are written with `SETRANGE`, so that they take almost no space in the log.
    pub(super) has_sparse_values: bool,
    /// Whether the nodes restart when their disks are full.
    pub(super) has_restart: bool,
    /// Whether a TTL is renewed before the store is emptied.
    pub(super) has_renewals: bool,
    /// The eighths of the free space that another program's file takes on every disk, once the store is full.
    pub(super) late_file_eighths: u64,
    /// The writes that are sent beside a file of another program, which that program then removes again.
    pub(super) flood: Option<Flood>,
    /// Whether the absent voters are paused, and so keep their connections. Otherwise they are dead.
    pub(super) are_absent_paused: bool,
    /// The size of each node's disk. 0: the voter is *absent*. It reports a large disk, and then falls silent.
    pub(super) disk_bytes: Vec<u64>,
    /// `--disk-reserve`.
    pub(super) reserve_bytes: u64,
    /// `--snapshot-bytes`.
    pub(super) snapshot_bytes: u64,
    /// The least length of a key. Its number may need more.
    pub(super) key_bytes: u64,
    pub(super) value_bytes: RangeInclusive<u64>,
}

impl Shape {
    /// The shape of a seed. Consecutive seeds take the workloads in turn.
    pub fn of(seed: u64) -> Shape {
        use Workload::{Cache, Deletes, Expiry, Flush, Group, LateTtls, Moves, Pops};
        let rng = &mut Prng::new(seed).stream(Stream::Shape, 0, 9);
        let workload = [Pops, Moves, Group, Deletes, Flush, Expiry, LateTtls, Cache][(seed % 8) as usize];

        let nodes = [1, 1, 1, 3, 3, 3, 3, 5][rng.usize(..8)];
        let mut disk_bytes = vec![any_disk(rng); nodes];
        let has_other_program = nodes > 1 && rng.u8(..4) == 0;
        if !has_other_program && rng.bool() {
            disk_bytes.fill_with(|| any_disk(rng));
        }

        let half_disk = disk_bytes.iter().min().map_or(0, |least| least / 2);
        let reserves = [SEGMENT_BYTES, any_magnitude(1..=SEGMENT_BYTES, rng) - 1, rng.u64(..=half_disk)];
        let longest_value = any_magnitude(1..=SEGMENT_BYTES, rng);
        let mut shape = Shape {
            workload,
            has_restart: rng.u8(..3) == 0,
            disk_bytes,
            reserve_bytes: reserves[rng.usize(..3)],
            snapshot_bytes: SEGMENT_BYTES * [4, 4, 16][rng.usize(..3)],
            key_bytes: any_magnitude(1..=KEY_BYTES_MAX as u64, rng),
            value_bytes: if rng.bool() { 1 } else { longest_value }..=longest_value,
            // On a large disk, renewals take most of a run's time.
            has_renewals: rng.bool() && rng.u64(..half_disk) < 16 * SEGMENT_BYTES,
            crowdings: if has_other_program { rng.u8(1..=8) } else { 0 },
            has_deleting_producers: rng.bool(),
            has_sparse_values: rng.u8(..4) == 0,
            late_file_eighths: if workload != Cache && rng.u8(..3) == 0 { rng.u64(1..=8) } else { 0 },
            are_absent_paused: rng.bool(),
            flood: None,
        };

        if nodes > 1 && !has_other_program && rng.u8(..3) == 0 {
            shape.disk_bytes[1..=rng.usize(1..=nodes / 2)].fill(0);
        }

        // A flood has to fill the reserve with small writes, which would take too long if the reserve is large.
        if workload != Cache && shape.late_file_eighths == 0 && shape.kept_bytes() <= 2 * SEGMENT_BYTES && rng.bool() {
            shape.flood =
                rng.choice([Flood::LeaseRenewals, Flood::TtlRenewals, Flood::MissingDeletes, Flood::FailingDeletes]);
        }
        shape
    }

    /// The largest disk size that a majority has.
    pub(super) fn majority_bytes(&self) -> u64 {
        let mut sizes = self.disk_bytes.clone();
        sizes.sort_unstable();
        sizes[sizes.len() / 2]
    }

    /// The reserve that new data must leave: at least a segment.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.reserve_bytes.max(SEGMENT_BYTES)
    }

    /// What the disks of a majority have for snapshots, beside the reserve and three segments.
    pub(super) fn data_bytes(&self) -> u64 {
        self.majority_bytes() - self.kept_bytes() - 3 * SEGMENT_BYTES
    }

    /// The mean size of a key or job in a snapshot, roughly.
    pub(super) fn item_bytes(&self) -> u64 {
        let is_job = matches!(self.workload, Workload::Pops | Workload::Moves | Workload::Group);
        let overhead = if is_job { 20 } else { self.key_bytes + 30 };
        overhead + self.value_bytes.start().midpoint(*self.value_bytes.end())
    }
}

/// Draws a disk of 6 to 200 segments. Small ones are more likely: their margins are the tightest, and the time of a run grows
/// with the square of the size.
fn any_disk(rng: &mut Rng) -> u64 {
    let sizes = 6 * SEGMENT_BYTES..=200 * SEGMENT_BYTES;
    any_magnitude(sizes.clone(), rng).min(any_magnitude(sizes, rng))
}

/// Draws a number so that each power of two in the range is about equally likely.
fn any_magnitude(range: RangeInclusive<u64>, rng: &mut Rng) -> u64 {
    let power = 1 << rng.u32(range.start().ilog2()..=range.end().ilog2());
    rng.u64(power.max(*range.start())..=(2 * power - 1).min(*range.end()))
}
