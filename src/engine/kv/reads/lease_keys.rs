//! The keys that a revoke would remove.

use crate::kv::State;

impl State {
    /// The first key from `start` on that is attached to the lease with this id.
    pub(crate) fn lease_key_from(&self, id: &[u8], start: &[u8]) -> Option<&[u8]> {
        let leases = self.store().leases();
        let key = leases.keys(leases.find(id)?.head.number, start).next()?;
        Some(key)
    }
}
