//! The first step of a clean stop at a node with Redis clients: a leader hands over while it still serves them.
//!
//! `successor-is-named-first`: A client whose connection closes asks a Sentinel port for the master at once, and fails if it
//! is sent back. So the node keeps its clients until every peer with such a port follows the successor. A peer shows that by
//! reporting an applied slot beyond this node's last one, because only a later leader can have filled it.
//!
//! Not here: the end of the process (`shutdown`), and the choice of the successor (`leadership`).

use super::consensus::Consensus;
use super::health::reports::Reports;
use crate::limits::RESIGNATION_TIMEOUT;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// The progress of a node that has been told to resign.
#[derive(Clone, Copy, Debug)]
pub(super) enum Resignation {
    /// The node hands over, or waits until its peers follow the successor.
    Pending {
        /// The last slot that this node has proposed.
        last_slot: Slot,
        /// When the node stops waiting.
        until: Time,
    },
    /// The peers follow another leader, or waiting for that is useless.
    Done,
}

impl Resignation {
    /// A transfer has begun.
    pub(super) fn begin(now: Time, consensus: &Consensus) -> Resignation {
        Resignation::Pending { last_slot: consensus.replica.first_open().prev(), until: now + RESIGNATION_TIMEOUT }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match *self {
            Resignation::Pending { until, .. } => Some(until),
            Resignation::Done => None,
        }
    }

    /// Called after each step.
    pub(super) fn advance(&mut self, now: Time, consensus: &Consensus, reports: &Reports) {
        let Resignation::Pending { last_slot, until } = self else { return };
        if now >= *until {
            *self = Resignation::Done;
        } else if consensus.replica.leads_since().is_some() {
            *last_slot = consensus.replica.first_open().prev();
        } else if is_succeeded(now, *last_slot, consensus, reports) {
            *self = Resignation::Done;
        }
    }
}

/// Whether this node and its peers with a Sentinel port follow a later leader than the one that proposed `last_slot`.
fn is_succeeded(now: Time, last_slot: Slot, consensus: &Consensus, reports: &Reports) -> bool {
    let links = &consensus.identity.links;
    let may_name_this_node = |peer| {
        // A silent peer would not answer a client either.
        let report = reports.recent(peer, now, reports.age_max);
        !links.redis_addresses_of(peer).sentinel.is_empty() && report.is_some_and(|report| report.applied <= last_slot)
    };
    consensus.agreement().leader.is_some() && !links.connected().iter().copied().any(may_name_this_node)
}
