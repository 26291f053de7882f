//! The limits of the service phase: the real ones divided by one factor, so that values of some kilobytes meet them.

use crate::node::SimNode;
use synod_engine::machine::Settings;
use synod_engine::thresholds::Thresholds;
use synod_proto::wire::body::BODY_BYTES_MAX;

/// The real size of a large value or job.
pub(super) const LARGE_BYTES: usize = 16_000_000;
/// The real size of a log segment, and the real growth of the log between two snapshots.
const SEGMENT_BYTES: usize = 16 << 20;
const SNAPSHOT_BYTES: usize = 64 << 20;
/// With a lower factor, copying large values would take too long.
const SCALE_MIN: usize = 256;
/// Space that the quota leaves, bytes. It is not scaled.
pub(super) const FREE_BYTES: u64 = 512 << 10;

/// The number of real bytes that a byte stands for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale(pub(crate) usize);

impl Scale {
    /// The factor by which the seed has reduced the segments: 256, 512 or 1,024. With a lower one, a window of entries would
    /// not fit a segment, which looks like a full disk.
    pub(super) fn of(node: &SimNode) -> Scale {
        Scale(SCALE_MIN.max(SEGMENT_BYTES / node.segment_bytes as usize))
    }

    /// The size that stands for this real one.
    pub(super) fn bytes(self, real: usize) -> usize {
        real / self.0
    }

    /// Gives a node these limits from its next start on.
    pub(crate) fn apply(self, node: &mut SimNode) {
        let real = Settings::new(node.id, vec![node.id]);
        let settings = &mut node.settings;
        settings.batch_bytes = self.bytes(real.batch_bytes);
        settings.part_bytes = self.bytes(real.part_bytes);
        settings.window_bytes = self.bytes(real.window_bytes);
        settings.backlog_bytes = self.bytes(real.backlog_bytes);
        settings.window_slots = real.window_slots;
        settings.queue_requests = real.queue_requests;
        // The real sizes need the real α too. No round of heartbeats begins during a chain that is longer than α, so
        // the parts of such a chain would be resent.
        settings.alpha = real.alpha;

        node.entry_bytes = self.bytes(BODY_BYTES_MAX);
        node.snapshot_bytes = self.bytes(SNAPSHOT_BYTES) as u64;
        node.thresholds = Thresholds::REAL;
        node.byte_scale = self.0 as u64;
    }
}
