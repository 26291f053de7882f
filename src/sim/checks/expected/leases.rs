//! What leases do in the plain store. Each key has a copy of its lease's deadline, which a keep-alive rewrites.

use super::effects::Changed;
use super::{Expected, Item};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_paxos::{LogTime, Slot};
use synod_proto::kv::{ActionAnswer, ActionError, Grace};

/// One lease. The simulated ones never become full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) id: Bytes,
    pub(super) ttl_ms: u64,
    pub(super) deadline: LogTime,
    /// An outage has extended it since its last renewal.
    has_grace: bool,
}

const GONE: ActionAnswer = ActionAnswer::Failed(ActionError::NoLease);

impl Item {
    pub(super) fn has_lease(&self, id: &Bytes) -> bool {
        self.lease.as_ref() == Some(id)
    }
}

impl Expected {
    pub(super) fn lease(&self, id: &Bytes) -> Option<&Lease> {
        self.leases.iter().find(|lease| lease.id == *id)
    }

    /// The leases after `slot`.
    pub(super) fn leases_at(&self, slot: Slot) -> &[Lease] {
        let count = self.past_leases.partition_point(|(at, _)| *at <= slot);
        self.past_leases[..count].last().map_or(&[], |(_, leases)| leases)
    }

    pub(super) fn grant(&mut self, id: &Bytes, ttl_ms: u64) -> ActionAnswer {
        if self.lease(id).is_some() {
            return ActionAnswer::Failed(ActionError::LeaseExists);
        }
        let id = id.clone();
        let deadline = LogTime(self.log_time.0 + ttl_ms);
        self.leases.push(Lease { id, ttl_ms, deadline, has_grace: false });
        ActionAnswer::Done
    }

    pub(super) fn keep_alive(&mut self, id: &Bytes, changed: &mut Changed) -> ActionAnswer {
        let Some(lease) = self.leases.iter_mut().find(|lease| lease.id == *id) else {
            return GONE;
        };
        lease.deadline = LogTime(self.log_time.0 + lease.ttl_ms);
        lease.has_grace = false;
        let Lease { deadline, ttl_ms, .. } = *lease;
        self.copy_deadline(id, deadline, changed);

        self.lease_events.renewals += 1;
        ActionAnswer::Number(ttl_ms as i64)
    }

    /// Extends the short leases that an outage would end, except those of locks (`one-grace-between-renewals`).
    pub(super) fn give_grace(&mut self, grace: Grace) {
        for index in 0..self.leases.len() {
            let lease = &mut self.leases[index];
            let is_of_lock = lease.id.starts_with(b"lock/") || lease.id.starts_with(b"lock-queue/");
            let is_ending = self.log_time < lease.deadline && lease.deadline <= grace.due_by;
            if is_of_lock || !is_ending || lease.ttl_ms > 60_000 || lease.has_grace {
                continue;
            }

            lease.deadline = lease.deadline.max(LogTime(grace.resumed.0 + lease.ttl_ms));
            lease.has_grace = true;
            let Lease { id, deadline, .. } = lease.clone();
            self.copy_deadline(&id, deadline, &mut Changed::new());
            self.lease_events.graces += 1;
        }
    }

    /// Takes back all that a transaction has done to leases, which were `before`.
    pub(super) fn restore_leases(&mut self, before: Vec<Lease>) {
        for lease in &before {
            if self.lease(&lease.id) != Some(lease) {
                self.copy_deadline(&lease.id, lease.deadline, &mut Changed::new());
            }
        }
        self.leases = before;
        self.revoked.clear();
    }

    /// Gives the keys of a lease its new deadline.
    fn copy_deadline(&mut self, id: &Bytes, deadline: LogTime, changed: &mut Changed) {
        let items = self.present.values_mut().chain(changed.values_mut().flatten());
        for item in items.filter(|item| item.has_lease(id)) {
            item.expiry = Some((deadline, 0));
        }
        for key in self.keys_of(id) {
            self.remember(&key, self.present.get(&key).cloned());
        }
    }

    pub(super) fn revoke(&mut self, id: &Bytes, changed: &mut Changed) -> ActionAnswer {
        if self.lease(id).is_none() {
            return GONE;
        }

        self.leases.retain(|lease| lease.id != *id);
        self.revoked.insert(id.clone());

        let is_attached = |key: &&Bytes| self.live(key, changed).is_some_and(|item| item.has_lease(id));
        let keys = self.present.keys().chain(changed.keys()).filter(is_attached);
        let removed: Changed = keys.map(|key| (key.clone(), None)).collect();
        let count = removed.len() as i64;
        changed.extend(removed);

        self.lease_events.revokes += u64::from(count > 1);
        ActionAnswer::Number(count)
    }

    /// Sets `key` to `item` in a lease.
    pub(super) fn attach(&self, key: &Bytes, item: Option<Item>, id: &Bytes, changed: &mut Changed) -> ActionAnswer {
        let Some(item) = item else { return ActionAnswer::Absent };
        let Some(lease) = self.lease(id) else { return GONE };
        let item =
            Item { version: self.revision + 1, expiry: Some((lease.deadline, 0)), lease: Some(id.clone()), ..item };
        changed.insert(key.clone(), Some(item));
        ActionAnswer::Done
    }

    /// Removes an expired lease, and all of its keys in one revision (`lease-ends-whole`).
    pub(super) fn expire_lease(&mut self, id: &Bytes) {
        let keys = self.keys_of(id);
        self.revision += u64::from(!keys.is_empty());
        for key in &keys {
            self.set(key, None);
        }
        self.leases.retain(|lease| lease.id != *id);
        self.lease_events.expiries += u64::from(keys.len() > 1);
    }

    /// The keys of a lease, including flushed ones.
    pub(super) fn keys_of(&self, id: &Bytes) -> BTreeSet<Bytes> {
        let attached = self.present.iter().chain(&self.flushes.keys).filter(|(_, item)| item.has_lease(id));
        attached.map(|(key, _)| key.clone()).collect()
    }

    /// The deadline of a lease, and the log time until then.
    pub(in crate::checks) fn ttl_of_lease(&self, id: &Bytes) -> Option<(LogTime, Duration)> {
        let deadline = self.lease(id)?.deadline;
        Some((deadline, Duration::from_millis(deadline.0 - self.log_time.0)))
    }

    /// The version of a key that has a lease, and the lease's id.
    pub(in crate::checks) fn lease_of(&self, key: &Bytes) -> Option<(u64, Bytes)> {
        let item = self.present.get(key)?;
        Some((item.version, item.lease.clone()?))
    }

    pub(in crate::checks) fn lease_count(&self) -> usize {
        self.leases.len()
    }
}

/// How often a run has covered each case of leases.
#[derive(Debug, Default)]
pub(in crate::checks) struct LeaseEvents {
    pub(in crate::checks) renewals: u64,
    /// Revokes of leases with several keys.
    pub(in crate::checks) revokes: u64,
    /// Expiries of leases with several keys.
    pub(in crate::checks) expiries: u64,
    /// Leases that an outage has extended.
    pub(in crate::checks) graces: u64,
    /// Keys with a lease that programs have changed.
    pub(in crate::checks) effects: u64,
}
