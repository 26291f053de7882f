//! The further TTL that a short lease gets after an outage, in which its owner could not renew it.
//!
//! `one-grace-between-renewals`: A lease gets at most one grace between two renewals, so a dead owner's lease ends even if
//! outages repeat. A lease that was due is never revived, because a read may have missed its keys.
//!
//! Not here: what counts as an outage (`machine::log_time::outage`).

use super::Store;
use super::leases::Lease;
use crate::kv::data::item::LeaseHead;
use synod_paxos::LogTime;
use synod_proto::kv::{Grace, lock};

/// The longest TTL of a lease that gets a grace, in milliseconds. A longer one outlasts ordinary outages, and is often a date.
const TTL_MS_MAX: u64 = 60_000;
/// One entry extends at most this many leases, so that it cannot stall a node.
const LEASES_PER_ENTRY: usize = 2_000;

impl Store {
    /// The leases to which `grace` applies at log time `now`, in the order of their deadlines.
    pub(in crate::kv) fn awaiting_grace(&self, grace: Grace, now: LogTime) -> impl Iterator<Item = &Lease> {
        let ending = self.leases.ending_between(now, grace.due_by);
        // The holder of a lock has stopped by now, so a grace would only make the next one wait.
        ending.filter(|lease| lease.head.ttl_ms <= TTL_MS_MAX && !lease.head.has_grace && !lock::is_of_lock(&lease.id))
    }

    /// Starts the TTL of the next leases that await `grace` again.
    pub(in crate::kv) fn give_grace(&mut self, grace: Grace, now: LogTime) {
        let leases: Vec<Lease> = self.awaiting_grace(grace, now).take(LEASES_PER_ENTRY).cloned().collect();
        for Lease { id, head, .. } in leases {
            let deadline = LogTime(grace.resumed.0.saturating_add(head.ttl_ms)).max(head.deadline);
            self.leases.set(&id, LeaseHead { deadline, has_grace: true, ..head });
        }
    }
}
