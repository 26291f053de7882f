//! What the actions of a transaction do to leases.
//!
//! Like keys, leases first change as drafts. No lease that an action names is due: the state has removed it.
//!
//! Not here: the keys that a revoke removes or an action attaches ([`super::actions`]).

use crate::kv::data::expiry::{LeaseNumber, Lifetime};
use crate::kv::data::item::LeaseHead;
use crate::kv::store::leases::{Leases, Size};
use std::collections::BTreeMap;
use synod_paxos::LogTime;
use synod_proto::kv::lease::{LEASE_KEY_BYTES_MAX, LEASE_KEYS_MAX};
use synod_proto::kv::txn::ActionError;

/// The leases that a transaction has used.
#[derive(Debug, Default)]
pub(in crate::kv) struct LeaseDrafts<'a> {
    drafts: BTreeMap<LeaseNumber, LeaseDraft<'a>>,
    /// The number of the last lease with each id.
    numbers: BTreeMap<&'a [u8], LeaseNumber>,
    /// The keys of the revoked leases together. They are removed in one revision, so they have the limits of one lease.
    revoked: Size,
}

#[derive(Debug)]
struct LeaseDraft<'a> {
    id: &'a [u8],
    head: LeaseHead,
    /// Keys that the transaction removes or detaches still count.
    size: Size,
    /// The keys that the transaction has attached.
    attached: Vec<&'a [u8]>,
    is_revoked: bool,
}

impl<'a> LeaseDrafts<'a> {
    fn find(&mut self, leases: &Leases, id: &'a [u8]) -> Result<&mut LeaseDraft<'a>, ActionError> {
        if !self.numbers.contains_key(id) {
            let lease = leases.find(id).ok_or(ActionError::NoLease)?;
            self.add(id, lease.head, lease.size);
        }
        let draft = self.drafts.get_mut(&self.numbers[id]);
        draft.filter(|draft| !draft.is_revoked).ok_or(ActionError::NoLease)
    }

    fn add(&mut self, id: &'a [u8], head: LeaseHead, size: Size) {
        self.numbers.insert(id, head.number);
        let draft = LeaseDraft { id, head, size, attached: Vec::new(), is_revoked: false };
        self.drafts.insert(head.number, draft);
    }

    pub(in crate::kv) fn grant(
        &mut self,
        leases: &Leases,
        id: &'a [u8],
        ttl_ms: u64,
        now: LogTime,
    ) -> Result<(), ActionError> {
        if self.find(leases, id).is_ok() {
            return Err(ActionError::LeaseExists);
        }
        let after_drafts = self.drafts.keys().next_back().map(|last| last.next());
        let head = LeaseHead {
            number: leases.next_number().max(after_drafts.unwrap_or_default()),
            ttl_ms,
            deadline: LogTime(now.0.saturating_add(ttl_ms)),
            has_grace: false,
        };
        self.add(id, head, Size::default());
        Ok(())
    }

    /// Returns the lease's TTL.
    pub(in crate::kv) fn keep_alive(
        &mut self,
        leases: &Leases,
        id: &'a [u8],
        now: LogTime,
    ) -> Result<u64, ActionError> {
        let head = &mut self.find(leases, id)?.head;
        head.deadline = LogTime(now.0.saturating_add(head.ttl_ms));
        head.has_grace = false;
        Ok(head.ttl_ms)
    }

    /// Reserves a place for `key`, whose lease so far is `before`. Returns the key's new lifetime.
    pub(in crate::kv) fn attach(
        &mut self,
        leases: &Leases,
        id: &'a [u8],
        key: &'a [u8],
        before: Option<LeaseNumber>,
    ) -> Result<Lifetime, ActionError> {
        let draft = self.find(leases, id)?;
        if before != Some(draft.head.number) {
            let keys = 1;
            let bytes = key.len();
            draft.size = sum(draft.size, Size { keys, bytes }).ok_or(ActionError::LeaseFull)?;
            draft.attached.push(key);
        }
        Ok(Lifetime::Leased(draft.head.number))
    }

    /// Returns the lease's number, and the keys that the transaction has attached to it at some time.
    pub(in crate::kv) fn revoke(
        &mut self,
        leases: &Leases,
        id: &'a [u8],
    ) -> Result<(LeaseNumber, Vec<&'a [u8]>), ActionError> {
        let before = self.revoked;
        let draft = self.find(leases, id)?;
        let revoked = sum(before, draft.size).ok_or(ActionError::TooLarge)?;
        draft.is_revoked = true;
        let ended = (draft.head.number, std::mem::take(&mut draft.attached));
        self.revoked = revoked;
        Ok(ended)
    }

    /// When a key with this lifetime expires, after the actions so far.
    pub(in crate::kv) fn deadline(&self, leases: &Leases, lifetime: Lifetime) -> LogTime {
        let draft = lifetime.lease().and_then(|number| self.drafts.get(&number));
        draft.map_or_else(|| leases.deadline(lifetime), |draft| draft.head.deadline)
    }

    /// The id and the new state of each lease that remains.
    pub(in crate::kv) fn remaining(&self) -> impl Iterator<Item = (&'a [u8], LeaseHead)> {
        let remaining = self.drafts.values().filter(|draft| !draft.is_revoked);
        remaining.map(|draft| (draft.id, draft.head))
    }

    /// The leases that were revoked.
    pub(super) fn revoked(&self) -> impl Iterator<Item = LeaseNumber> {
        let revoked = self.drafts.values().filter(|draft| draft.is_revoked);
        revoked.map(|draft| draft.head.number)
    }
}

/// Both sizes together, if they are within the limits of a lease.
fn sum(first: Size, second: Size) -> Option<Size> {
    let keys = first.keys + second.keys;
    let bytes = first.bytes + second.bytes;
    (keys <= LEASE_KEYS_MAX && bytes <= LEASE_KEY_BYTES_MAX).then_some(Size { keys, bytes })
}
