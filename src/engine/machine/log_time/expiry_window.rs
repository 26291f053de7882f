//! How many entries a leader keeps open while more keys are due than a few entries remove.
//!
//! A write waits until the entries before it are applied, so the window is narrow. But between distant nodes, or on a slow
//! disk, a narrow window would remove few keys per round trip. So the window widens for as long as the leader has nothing
//! to apply, and narrows again when it has. It needs no estimate of the round trip, which the removals themselves would inflate.
//!
//! Not here: the further entries that make up for writers who outrun the expiry (`Term::arrears`).

use std::time::Duration;
use synod_paxos::time::Time;

/// The window of a leader that is busy applying. These entries take about 10 ms.
const ENTRIES_MIN: usize = 4;
/// The widest window. It bounds the work for which a write waits between distant nodes.
pub(super) const ENTRIES_MAX: usize = 32;
/// An idle leader opens this many further entries at this interval. That is about twice as fast as it applies them.
const STEP_ENTRIES: usize = 2;
const STEP_EVERY: Duration = Duration::from_millis(2);

/// The window of one leader.
#[derive(Debug, Default)]
pub(super) struct ExpiryWindow {
    /// When the window widens, unless an entry is applied before. `None`: it is wide enough.
    widens_at: Option<Time>,
    /// Whether this turn has applied an entry. The machine learns only in the next turn when that work has ended.
    has_applied: bool,
}

impl ExpiryWindow {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.widens_at
    }

    pub(super) fn on_applied(&mut self) {
        self.has_applied = true;
    }

    pub(super) fn on_turn(&mut self, now: Time) {
        if self.has_applied && self.widens_at.is_some() {
            self.widens_at = Some(now + STEP_EVERY);
        }
        self.has_applied = false;
    }

    /// The number of entries that may be open now. The due keys need `needed` entries, and `open` ones are open.
    #[inline]
    pub(super) fn size(&mut self, now: Time, needed: usize, open: usize) -> usize {
        if needed <= ENTRIES_MIN {
            self.rest();
            return ENTRIES_MIN;
        }

        let has_waited = self.widens_at.is_some_and(|at| now >= at);
        let size = if has_waited && !self.has_applied {
            ENTRIES_MIN.max(open + STEP_ENTRIES).min(ENTRIES_MAX)
        } else {
            ENTRIES_MIN
        };

        if needed.min(ENTRIES_MAX) <= size.max(open) {
            self.rest();
        } else if has_waited || self.widens_at.is_none() {
            self.widens_at = Some(now + STEP_EVERY);
        }
        size
    }

    /// The leader opens no entry now, so it need not wake up to widen the window.
    pub(super) fn rest(&mut self) {
        self.widens_at = None;
    }
}
