//! What the disks of a run hold, and the properties that follow from it. Sizes come from the files and from encoding the
//! state, never from a node's estimate.

use super::shape::{SEGMENT_BYTES, Shape};
use crate::node::SimNode;
use crate::report::Violation;
use synod_engine::kv::State;
use synod_engine::kv::item::ItemRef;
use synod_engine::limits::FREE_SPACE_EVERY;
use synod_engine::recover::recover;
use synod_engine::storage::snapshot::{self, snapshot_name};
use synod_engine::storage::state_codec::put_item;
use synod_engine::storage::{Files, Options};
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// The observations of one node's disk.
#[derive(Clone, Debug)]
pub(super) struct DiskRecord {
    /// The least free space so far.
    free_bytes_min: u64,
    /// The least free space in this interval between two reports and in the one before, and when this one ends.
    recent_bytes_min: [u64; 2],
    interval_ends: Time,
    /// The newest snapshot, how many were seen, and the size of the largest.
    newest: Option<Slot>,
    snapshots: u32,
    snapshot_bytes_max: u64,
    /// Whether the newest snapshot needs no trial start while an older one exists.
    is_tried: bool,
}

impl DiskRecord {
    pub(super) const NEW: DiskRecord = DiskRecord {
        free_bytes_min: u64::MAX,
        recent_bytes_min: [u64::MAX; 2],
        interval_ends: Time::ZERO,
        newest: None,
        snapshots: 0,
        snapshot_bytes_max: 0,
        is_tried: false,
    };

    pub(super) fn note_free_space(&mut self, node: &mut SimNode, now: Time) {
        let used_bytes = std::mem::take(&mut node.used_bytes_max).max(node.disk.used_bytes());
        let free_bytes = node.disk.capacity().saturating_sub(used_bytes);
        self.free_bytes_min = self.free_bytes_min.min(free_bytes);

        // The log does not lead from older snapshots to a fetched one.
        if node.process.as_mut().is_some_and(|process| std::mem::take(&mut process.env.has_fetched)) {
            self.snapshots = 0;
        }

        if now >= self.interval_ends {
            self.interval_ends = now + FREE_SPACE_EVERY;
            self.recent_bytes_min = [free_bytes, self.recent_bytes_min[0]];
        }
        self.recent_bytes_min[0] = self.recent_bytes_min[0].min(free_bytes);
    }

    /// `fallback-stays`: damages a new snapshot in a copy of the directory, which must still start. If an older snapshot is
    /// there, only the second, fourth, eighth… is tried. Returns whether this one was.
    pub(super) fn check_fallback(&mut self, node: &SimNode, shape: &Shape) -> Result<bool, Violation> {
        let Some(machine) = node.machine() else { return Ok(false) };
        // 16 MiB are a default segment and the default reserve, or four of the smallest segments.
        let margin = shape.kept_bytes().min(4 * SEGMENT_BYTES);
        let Some(spare_bytes) = self.free_bytes_min.checked_sub(shape.kept_bytes() + margin) else {
            return Ok(false);
        };

        let slots = snapshot::list(&node.disk).expect("the disk works");
        let Some(&newest) = slots.first() else { return Ok(false) };
        if self.newest.replace(newest) != Some(newest) {
            let bytes = node.disk.allocated_bytes(&snapshot_name(newest)).expect("the disk works");
            self.snapshot_bytes_max = self.snapshot_bytes_max.max(bytes);
            self.snapshots += 1;
            self.is_tried = !self.snapshots.is_power_of_two();
        }

        let is_due = self.snapshots >= 2 && (!self.is_tried || slots.len() <= 1);
        if !is_due || spare_bytes < self.snapshot_bytes_max {
            return Ok(false);
        }

        // The data may have grown since the newest snapshot.
        self.snapshot_bytes_max = self.snapshot_bytes_max.max(snapshot_bytes(machine.state()));
        if spare_bytes < self.snapshot_bytes_max {
            return Ok(false);
        }

        self.is_tried = true;
        let copy = node.disk.fork();
        copy.flip_bit(&snapshot_name(newest), 200, 0);
        let options = Options::new(node.id, machine.settings().cluster_name.clone(), 0);
        let options = Options { segment_bytes: node.segment_bytes, ..options };
        let started = recover(copy, &options, machine.settings().clone(), |_| {});
        if started.is_ok_and(|(turn, _)| turn.machine().state().applied() >= newest) {
            return Ok(true);
        }

        let text = format!("{} always had {} bytes free, but needs its newest snapshot", node.id, self.free_bytes_min);
        Err(Violation { rule: "fallback-stays", text })
    }
}

/// The encoded size of a snapshot, once each key has a TTL and a mark. Writes that add no data can give it both.
pub(super) fn snapshot_bytes(state: &State) -> u64 {
    const MARK_BYTES: usize = 9;
    const TTL_BYTES: usize = 8;
    let mut state = state.clone();
    let mut buffer = Vec::new();
    let mut total = 0;
    let mut count = |item: ItemRef<'_>| {
        let added = match &item {
            ItemRef::Mark(_) => return 0,
            ItemRef::Key { expiry: Some(_), .. } => MARK_BYTES,
            ItemRef::Key { .. } | ItemRef::Collection { .. } => MARK_BYTES + TTL_BYTES,
            _ => 0,
        };
        buffer.clear();
        total += (put_item(item, &mut buffer) + added) as u64;
        buffer.len()
    };

    state.begin_snapshot();
    while state.next_of_snapshot(1 << 20, &mut count).expect("the state is intact") {}
    total
}

/// `refusal-needs-full-disks`. With the refused write, a snapshot would take `snapshot_bytes`.
pub(super) fn check_refusal(shape: &Shape, snapshot_bytes: u64) -> Result<(), Violation> {
    if shape.majority_bytes() < 2 * snapshot_bytes + 3 * SEGMENT_BYTES + shape.kept_bytes() {
        return Ok(());
    }
    let text = format!("new data is refused, although a snapshot would take only {snapshot_bytes} bytes");
    Err(Violation { rule: "refusal-needs-full-disks", text })
}

/// Checks `eviction-needs-full-disks`. Without the eviction, a snapshot would take `snapshot_bytes`.
pub(super) fn check_eviction(shape: &Shape, records: &[DiskRecord], snapshot_bytes: u64) -> Result<(), Violation> {
    let has_space = |(record, disk_bytes): &(&DiskRecord, &u64)| {
        // The space for the next snapshot and its log is not free. A cache that took it would get writes refused.
        let beside_files = disk_bytes.saturating_sub(2 * snapshot_bytes + 3 * SEGMENT_BYTES);
        let [recent, earlier] = record.recent_bytes_min;
        let beside_next = recent.min(earlier).saturating_sub(snapshot_bytes + 2 * SEGMENT_BYTES);
        beside_next.min(beside_files) >= shape.kept_bytes() + snapshot_bytes
    };

    if records.iter().zip(&shape.disk_bytes).filter(has_space).count() <= records.len() / 2 {
        return Ok(());
    }
    let text = format!("keys are evicted, although a snapshot takes only {snapshot_bytes} bytes: {records:?}");
    Err(Violation { rule: "eviction-needs-full-disks", text })
}
