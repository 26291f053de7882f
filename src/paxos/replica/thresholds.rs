//! The sizes above which a replica takes another path. A simulation lowers them, so that a short run gets there.
//! The other settings that a caller may change after [`Replica::new`] are here, too.

use super::Replica;
use super::followers::MARKS_MAX;
use super::guards::REACH_SLOTS;
use super::resend::RESEND_BYTES;
use crate::acceptor::{AHEAD_BYTES_MAX, AHEAD_SLOTS_MAX};
use crate::digests::DIGESTS_KEPT;

/// The thresholds of a replica. Each is at least 1, and at most its value in [`Thresholds::REAL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Thresholds {
    /// The number of votes at which the acceptor takes none for a higher slot.
    pub ahead_slots: usize,
    /// The bytes of votes at which the acceptor takes none for a higher slot.
    pub ahead_bytes: usize,
    /// How far above its chosen prefix the replica accepts or learns entries.
    pub reach_slots: u64,
    /// The bytes of entries that one retry sends to one peer.
    pub resend_bytes: usize,
    /// The number of recent slots whose digests are kept.
    pub digests: usize,
    /// The number of heartbeat rounds for which a leader remembers how much it had proposed.
    pub marks: usize,
}

impl Thresholds {
    /// The thresholds of a real node.
    pub const REAL: Thresholds = Thresholds {
        ahead_slots: AHEAD_SLOTS_MAX,
        ahead_bytes: AHEAD_BYTES_MAX,
        reach_slots: REACH_SLOTS,
        resend_bytes: RESEND_BYTES,
        digests: DIGESTS_KEPT,
        marks: MARKS_MAX,
    };
}

impl Replica {
    /// Replaces the thresholds, before [`Replica::start`]. For simulations.
    pub fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.thresholds = thresholds;
        self.digests.keep(thresholds.digests);
    }

    /// Changes how many bytes of applied entries stay in memory, from the next entry on.
    pub fn set_cache_bytes(&mut self, bytes: usize) {
        self.learner.set_cache_bytes(bytes);
    }

    /// Lets followers learn of a chosen entry only from the next proposal or regular heartbeat. For the playground.
    pub fn omit_early_heartbeats(&mut self) {
        self.has_early_heartbeats = false;
    }

    /// Keeps the election timeout at its setting. For the simulator, which compares runs with and without its growth.
    pub fn fix_election_timeout(&mut self) {
        self.election.timeout.fix();
    }
}
