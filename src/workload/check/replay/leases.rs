//! What a replay knows of each lease: whether it exists, and from when on it may be gone.
//!
//! A history does not show when a lease expires. It counts as alive until an answer shows that it has ended, and that
//! is allowed only once its TTL has run out or a revoke may have run. After that, only a grant brings it back.
//!
//! Not here: the keys of a lease (`attached`).

use super::cell::earliest_end;
use super::order::{Ordered, is_tie};
use super::steps::{Event, Sighting};
use crate::history::{Function, History, forms};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_proto::kv::Action;

/// All leases that a history names, by id.
pub(super) type Leases = BTreeMap<Bytes, Lease>;

/// One id during a replay.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// While it is alive: the time of the history before which it cannot expire.
    alive_until: Option<u64>,
    /// The last operation that has granted or renewed it, or has shown its end.
    pub(super) witness: Option<usize>,
    /// The call time and the TTL of a grant with an unknown outcome, until an answer needs it.
    unknown_grant: Option<(u64, u64)>,
    /// The first call of a revoke with an unknown outcome.
    unknown_revoke: Option<u64>,
    /// Number of grants that took effect, or may have.
    grants: usize,
    /// The id is used again in a way that leaves open where one lease ends and the next begins. It may then be alive or
    /// gone at any time.
    pub(super) is_unchecked: bool,
    /// Every key that any operation attaches to it.
    pub(super) keys: BTreeSet<Bytes>,
}

impl Lease {
    /// Whether it may have ended before an operation. `bound`: the operation ran before this time.
    pub(super) fn may_end(&self, bound: u64) -> bool {
        let is_due = self.alive_until.is_none_or(|until| until <= bound);
        self.is_unchecked || is_due || self.unknown_revoke.is_some_and(|call| call <= bound)
    }

    /// Whether it certainly does not exist.
    pub(super) fn is_gone(&self) -> bool {
        !self.is_unchecked && self.alive_until.is_none() && self.unknown_grant.is_none()
    }

    /// An answer shows that it exists. Returns false if that is impossible.
    pub(super) fn confirm(&mut self, bound: u64) -> bool {
        if self.alive_until.is_none() {
            let grant = self.unknown_grant.take_if(|(call, _)| *call <= bound);
            self.alive_until = grant.map(|(call, ttl_ms)| earliest_end(call, ttl_ms, true));
        }
        self.alive_until.is_some()
    }

    /// Starts the lease's TTL, or starts it again.
    pub(super) fn start(&mut self, by: &Ordered, ttl_ms: u64) {
        // A request that was sent earlier may run later, but it cannot shorten the lease.
        self.alive_until = self.alive_until.max(Some(earliest_end(by.call, ttl_ms, true)));
        self.witness = Some(by.origin);
    }

    /// An answer shows that it does not exist.
    pub(super) fn end(&mut self, by: &Ordered) {
        if self.alive_until.take().is_some() {
            self.witness = Some(by.origin);
        }
    }
}

/// Collects what the whole history says of each lease before the replay begins: its grants, and the keys that may be
/// attached to it. `unknown` has the indexes of the operations with unknown outcomes.
pub(super) fn of(history: &History, order: &[Ordered], unknown: impl Iterator<Item = usize>) -> Leases {
    let mut leases = Leases::new();
    for ordered in order {
        for Sighting { lease, event, .. } in &ordered.deed.sightings {
            leases.entry(lease.clone()).or_default().grants += usize::from(matches!(event, Event::Granted { .. }));
        }
        for (key, lease) in ordered.deed.steps.iter().filter_map(|step| step.attaches()) {
            leases.entry(lease.clone()).or_default().keys.insert(key.clone());
        }
    }

    for operation in unknown.map(|origin| &history.operations[origin]) {
        if operation.function != Function::Txn {
            continue;
        }
        let txn = forms::txn(&operation.argument);
        for action in txn.iter().flat_map(|txn| txn.actions()) {
            let Some(id) = action.lease() else { continue };
            let lease = leases.entry(id.clone()).or_default();
            let call = operation.invoked;
            match action {
                Action::Grant { ttl_ms, .. } => {
                    lease.grants += 1;
                    lease.unknown_grant = Some((call, *ttl_ms));
                }
                Action::Revoke { .. } => lease.unknown_revoke = Some(call.min(lease.unknown_revoke.unwrap_or(call))),
                // Only an early end is an error, so a renewal that may not have run says nothing.
                Action::KeepAlive { .. } => {}
                // The other actions that name a lease attach their key to it.
                _ => {
                    lease.keys.insert(action.key().clone());
                }
            }
        }
    }

    // If an id is granted several times and one grant has an unknown outcome, nobody knows where each lease begins.
    for lease in leases.values_mut() {
        lease.is_unchecked = lease.grants > 1 && lease.unknown_grant.is_some();
    }

    // Tied operations have no order, so a reused id cannot be checked if they grant or revoke it more than once.
    for tie in order.chunk_by(is_tie).filter(|tie| tie.len() > 1) {
        let mut changed = BTreeSet::new();
        for Sighting { lease: id, event, .. } in tie.iter().flat_map(|ordered| &ordered.deed.sightings) {
            let begins_or_ends = matches!(event, Event::Granted { .. } | Event::Revoked { .. });
            let is_again = begins_or_ends && !changed.insert(id);
            let lease = leases.entry(id.clone()).or_default();
            lease.is_unchecked |= is_again && lease.grants > 1;
        }
    }
    leases
}

/// Sorts the events of operations whose order the store does not report: grants, renewals, and revokes of leases without
/// keys take no revision. A lease begins, is used and ends, so each event has only one possible place.
pub(super) fn sort_tie<T>(leases: &Leases, events: &mut [(T, &Sighting)]) {
    let is_grant = |sighting: &&Sighting| matches!(sighting.event, Event::Granted { .. });
    let sightings = events.iter().map(|(_, sighting)| *sighting);
    let granted: BTreeSet<&Bytes> = sightings.filter(is_grant).map(|sighting| &sighting.lease).collect();
    let may_begin = |id: &Bytes| granted.contains(id) || leases[id].unknown_grant.is_some();
    events.sort_by_key(|(_, sighting)| match sighting.event {
        Event::Absent if may_begin(&sighting.lease) => 0,
        Event::Granted { .. } => 1,
        Event::Alive | Event::Renewed { .. } => 2,
        Event::Revoked { .. } => 3,
        Event::Absent => 4,
    });
}
