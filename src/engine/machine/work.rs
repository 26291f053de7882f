//! How much a node applies in one turn. The work is counted in the steps of programs.
//!
//! `copying-counts-as-work`: A turn begins no further entry after 10 ms of work, and a leader ends a batch there. Heartbeats
//! leave and watches are served before the next 10 ms. Snapshots count the copied bytes too, which bounds the replay at a start.
//!
//! Not here: what counts as work (`kv::cost::work`), and the work of running programs (`clients`).

use crate::kv::{COUNTED_KEY_BYTES, Work};
use crate::timer::time_of;
use std::time::Duration;

/// The work of one turn, about 10 ms.
const TURN_STEPS: u64 = 1_000_000;
/// Bytes that are copied and hashed in one step.
const BYTES_PER_STEP: u64 = 16;
/// Steps for a key that changes or expires.
const KEY_STEPS: u64 = 256;
/// Steps for a key that is read to count it.
const COUNTED_KEY_STEPS: u64 = COUNTED_KEY_BYTES as u64 / BYTES_PER_STEP;
/// An entry with up to this much work is applied well within an election timeout.
const UNANNOUNCED_STEPS: u64 = 8 * TURN_STEPS;
/// The longest pause for one entry. Its estimate counts a string once for each change, so it can be far too high.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A pause is announced for this many times the estimate. It ends as soon as the node is done.
const PAUSE_FACTOR: u32 = 4;

/// The bytes that a turn copies before it stops.
pub(crate) const TURN_COPIED_BYTES: u64 = TURN_STEPS * BYTES_PER_STEP;

/// The work of applying since the start, including the replay.
#[derive(Debug)]
pub(super) struct WorkMeter {
    /// One byte costs as much as this many real ones: 1, except in a simulation.
    pub(super) byte_scale: u64,
    steps: u64,
    /// The value of `steps` when this turn began.
    turn_began: u64,
    /// This turn's inputs have ended, so the next reading of the clock begins another one.
    is_gathered: bool,
    copied_bytes: u64,
}

impl WorkMeter {
    pub(super) fn new() -> WorkMeter {
        WorkMeter { byte_scale: 1, steps: 0, turn_began: 0, is_gathered: true, copied_bytes: 0 }
    }

    /// Makes one byte cost as much as `scale` real ones, and at least as much as one.
    pub(super) fn set_byte_scale(&mut self, scale: u64) {
        self.byte_scale = scale.max(1);
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps
    }

    /// Bytes that entries have copied beyond their own size.
    pub(super) fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    /// The clock was read. A turn may do that several times, but it serves the watches only once.
    pub(super) fn on_clock(&mut self) {
        if std::mem::take(&mut self.is_gathered) {
            self.turn_began = self.steps;
        }
    }

    pub(super) fn on_gathered(&mut self) {
        self.is_gathered = true;
    }

    /// An entry of `entry_bytes` has taken `work`.
    pub(super) fn on_applied(&mut self, work: Work, entry_bytes: usize) {
        self.steps += work.keys * KEY_STEPS + work.counted_keys * COUNTED_KEY_STEPS + self.steps_for(work.bytes);
        self.copied_bytes += work.bytes.saturating_sub(entry_bytes as u64);
    }

    /// Whether this turn may begin another entry.
    pub(super) fn has_time(&self) -> bool {
        self.steps - self.turn_began < TURN_STEPS
    }

    /// Limit for the bytes that the writes of a batch copy. A batch with a single write may exceed it.
    pub(super) fn batch_bytes(&self) -> usize {
        (TURN_COPIED_BYTES / self.byte_scale) as usize
    }

    /// The pause for an entry that may copy this many bytes; `None`: it needs none.
    pub(super) fn pause_for(&self, bytes: usize) -> Option<Duration> {
        Self::pause_of(self.steps_for(bytes as u64))
    }

    /// The pause for an entry whose settings need this many keys counted; `None`: it needs none.
    pub(super) fn pause_for_counting(&self, keys: usize) -> Option<Duration> {
        Self::pause_of(keys as u64 * COUNTED_KEY_STEPS * self.byte_scale)
    }

    fn pause_of(steps: u64) -> Option<Duration> {
        (steps > UNANNOUNCED_STEPS).then(|| (time_of(steps) * PAUSE_FACTOR).min(PAUSE_MAX))
    }

    fn steps_for(&self, bytes: u64) -> u64 {
        bytes * self.byte_scale / BYTES_PER_STEP
    }
}
