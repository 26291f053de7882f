//! The sums behind `next-snapshot-fits`.
//!
//! When a snapshot ends, the disk holds it, the snapshot before it, and the log between them. The log grows and shrinks by
//! whole segments, which can waste one at each end. So data may grow until
//!
//! ```text
//! disk = 2 × snapshot + 2 × segment + reserve
//! ```
//!
//! At that limit, writes that add nothing use the reserve, and each snapshot gives it back.
//!
//! Not here: the measurements, and what is done about them (`disk_space`).

use crate::machine::DiskLimits;

/// A disk and what it must hold, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outlook {
    /// The free space, the log and the snapshots together.
    pub(super) disk: u64,
    pub(super) segment: u64,
    /// `--disk-reserve`, but at least a segment, because deletes need it.
    pub(super) reserve: u64,
    /// The newest snapshot and the segments after it.
    pub(super) kept: u64,
    /// The part of `kept` that lies after the end of the log.
    pub(super) unwritten: u64,
    /// The part of `kept` that a snapshot would replace now.
    pub(super) replaced: u64,
    /// The next snapshot.
    pub(super) next: u64,
    /// The largest snapshot that writes without new data can lead to.
    pub(super) largest: u64,
}

impl Outlook {
    /// What the log can take before the next snapshot no longer fits.
    fn headroom(&self) -> u64 {
        self.disk.saturating_sub(self.kept - self.unwritten + self.next + self.segment)
    }

    /// What the log can take right after a snapshot, however large writes without new data make the snapshots.
    fn lasting_headroom(&self) -> u64 {
        self.disk.saturating_sub(2 * (self.largest + self.segment))
    }

    /// The size of a snapshot at the limit.
    fn limit(&self) -> u64 {
        self.disk.saturating_sub(self.reserve).saturating_sub(2 * self.segment) / 2
    }

    pub(super) fn next_fits(&self) -> bool {
        self.kept + self.next <= self.disk
    }

    /// Whether the next snapshot fits, but not beside one more segment once it has grown by `growth`.
    pub(super) fn fits_barely(&self, growth: u64) -> bool {
        self.next_fits() && self.kept + self.next + growth + self.segment > self.disk
    }

    /// Whether the next snapshot does not fit, and after one more segment, deleting a quarter of the data might not
    /// make it fit.
    pub(super) fn needs_deletes(&self) -> bool {
        !self.next_fits() && self.kept + self.segment + self.segment.max(self.next / 4 * 3) > self.disk
    }

    /// Whether the data is within the limit, or only as far beyond it as consumers take it. A disk of a few segments has no limit.
    pub(super) fn holds_data(&self) -> bool {
        self.next_fits() && self.lasting_headroom() >= self.reserve / 4 && self.limit() >= self.segment / 2
    }

    /// Whether a snapshot fits and is worth its writing. Without a minimum, each delete would cause one.
    pub(super) fn frees_space(&self) -> bool {
        self.next_fits() && self.replaced >= self.next + self.segment / 16
    }

    /// Whether a snapshot frees more than is left for new data. A transfer to a peer delays it until little is left.
    pub(super) fn is_due(&self, is_sending: bool) -> bool {
        self.frees_space() && if is_sending { self.has_less_than(0) } else { self.is_tight() }
    }

    /// Whether a snapshot is due as soon as it frees space.
    pub(super) fn is_tight(&self) -> bool {
        self.has_less_than(self.replaced.saturating_sub(self.next))
    }

    /// The two segments are for the largest put, which counts twice.
    fn has_less_than(&self, bytes: u64) -> bool {
        self.headroom().saturating_sub(self.reserve) < bytes + 2 * self.segment
    }

    /// The most that the node reports as free. `allocated`: what the log can take without a new segment. `unapplied`: the
    /// entries whose data the state lacks.
    pub(super) fn offered(&self, is_freeing: bool, allocated: u64, unapplied: u64) -> u64 {
        // New data takes space in the log, and again in the snapshot. So each byte of it lowers the offer by one, as a leader
        // assumes between two reports, and the offer equals the reserve when the headroom does.
        let headroom = self.headroom().min(self.lasting_headroom());
        // Open entries alone must not make a leader hand over, because its successor would write them again.
        let least = if headroom > self.reserve { self.reserve } else { self.reserve / 2 };
        let offered = headroom.midpoint(self.reserve).saturating_sub(unapplied).max(least);
        if self.needs_deletes() && !is_freeing {
            return offered.min(allocated.max(DiskLimits::kept_for_deletes(self.reserve)));
        }
        // Deletes wait for a snapshot that frees the disk. Without one, they may take its space, since only they can shrink it.
        if is_freeing { offered.min(self.headroom().max(allocated)) } else { offered }
    }

    /// The limits for data like the present, which has this `usage` in memory.
    pub(super) fn limits(&self, usage: u64, reserve_bytes: u64) -> DiskLimits {
        // A disk without a limit still holds a little.
        let snapshot_bytes = self.limit().max(self.disk.saturating_sub(self.reserve) / 8);
        // The first few keys say nothing about the later ones.
        let usage_per_byte = (usage as f64 / self.largest.max(snapshot_bytes / 8) as f64).max(1.0);
        let as_usage = |bytes: u64| (bytes as f64 * usage_per_byte) as u64;

        DiskLimits {
            data_bytes: as_usage(snapshot_bytes),
            relief_bytes: if self.next_fits() { 0 } else { as_usage(self.disk.saturating_sub(self.kept)) },
            reserve_bytes,
            leading_bytes: reserve_bytes,
            snapshot_bytes,
            withheld_bytes: 0,
        }
    }
}
