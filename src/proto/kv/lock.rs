//! The keys of locks. Clients implement locks with transactions; a leader recognises those to admit them at a full quota.
//! The store also keeps a held lock attached to its lease.

use super::txn::{Action, Test, Ttl, Txn};

/// The key of a lock is its name after this prefix.
pub const PREFIX: &str = "lock/";
/// The key of a waiter is this prefix, the lock's name, a slash and 16 hex digits.
pub const QUEUE_PREFIX: &str = "lock-queue/";
/// The end of a lock's value once the work under it is done.
pub const KEPT_SUFFIX: &str = ",done";
/// A longer value is data, and no description of a holder.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// Whether a key that has a lease must keep it when its TTL is set. A lock without its lease would outlive its holder.
pub fn keeps_its_lease(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes())
}

/// Whether a key or lease of this name belongs to a lock or to one of its waiters.
pub fn is_of_lock(name: &[u8]) -> bool {
    name.starts_with(PREFIX.as_bytes()) || name.starts_with(QUEUE_PREFIX.as_bytes())
}

/// Whether a branch has one of the two forms that a lock sends. A contender renews its place and reads keys. Or it removes keys
/// with their leases, and sets keys with a TTL or under a lease that it has just renewed.
pub(super) fn is_own_branch<B: AsRef<[u8]>>(branch: &[Action<B>]) -> bool {
    if !branch.iter().all(|action| is_of_lock(action.key().as_ref())) {
        return false;
    }
    if branch.iter().all(|action| matches!(action, Action::Get { .. } | Action::KeepAlive { .. })) {
        return true;
    }

    branch.iter().enumerate().all(|(index, action)| match (action, branch.get(index + 1)) {
        (Action::Grant { lease, .. }, Some(Action::KeepAlive { lease: next }))
        | (Action::KeepAlive { lease }, Some(Action::PutWithLease { lease: next, .. })) => {
            lease.as_ref() == next.as_ref()
        }
        (Action::Put { ttl, .. }, _) => matches!(ttl, Ttl::After(_)),
        (Action::Get { .. } | Action::Del { .. } | Action::Revoke { .. } | Action::PutWithLease { .. }, _) => true,
        _ => false,
    })
}

/// Whether `txn` adds nothing but small, expiring keys of locks and their waiters, and the leases of those.
pub fn adds_only_locks(txn: &Txn) -> bool {
    let is_lock = |key: &[u8], value: &[u8]| is_of_lock(key) && value.len() <= VALUE_BYTES_MAX;
    txn.actions().all(|action| match action {
        Action::Grant { lease, .. } => is_of_lock(lease),
        Action::Put { key, value, ttl } => is_lock(key, value) && matches!(ttl, Ttl::After(_)),
        Action::PutWithLease { key, value, lease } => is_lock(key, value) && is_of_lock(lease),
        other => !other.adds_data(),
    })
}

/// Whether `txn` adds nothing but [`KEPT_SUFFIX`] to the value of a lock that does not have it yet.
pub fn marks_as_kept(txn: &Txn) -> bool {
    let mut adding = txn.actions().filter(|action| action.adds_data());
    let ([condition], Some(Action::Put { key, value, .. }), None) = (&txn.conditions[..], adding.next(), adding.next())
    else {
        return false;
    };
    let (Test::Value(before), suffix) = (&condition.test, KEPT_SUFFIX.as_bytes()) else {
        return false;
    };
    let is_marked = !before.ends_with(suffix) && value.strip_suffix(suffix) == Some(before);
    is_marked && condition.key == *key && txn.otherwise.is_empty() && adds_only_locks(txn)
}
