//! Locks: at most one holder at a time, or a chosen number of them, as long as clocks run at nearly the same rate. Pure, without I/O.
//!
//! A lock is an ordinary key that expires. Its holder creates it, renews it, and removes it at the end. Each change is a
//! transaction with a condition, so nobody changes the lock of another. The revision of the key's creation is the
//! *fencing token*: each holder has a higher one than all before.
//!
//! `one-lock-holder`: While a process counts a lock as held, the key is its own. This depends on clocks: they may differ
//! by some percent in their rates, and the process must look at its clock before it acts. The token does not depend on
//! them.
//!
//! Waiters line up in a queue of keys, and only the first tries to create the lock's key. Clients that ignore the queue
//! may overtake them, but are excluded all the same.
//!
//! * [`claim`]: getting a lock. `queue`: who is ahead. [`hold`]: keeping it, and for how long it is certain.
//! * `seats`: locks with several holders.
//! * `expiring`: a key with a lease, or with a TTL if its name is too long for one.
//!
//! Not here: waits and clocks (`holding`), and the command `synod lock`.

pub mod claim;
mod expiring;
pub mod hold;
pub(crate) mod options;
mod queue;
mod seats;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::lock::KEPT_SUFFIX;

#[doc(hidden)]
pub use queue::Shortlist;
pub use seats::{HOLDERS_MAX, holders_in, seat_key, seat_range};
#[doc(hidden)]
pub use seats::{Seats, is_seat};
pub use synod_proto::kv::lock::{PREFIX, QUEUE_PREFIX};

/// The usual time to live.
pub const TTL_DEFAULT: Duration = Duration::from_secs(10);

/// The shortest time to live. A new leader may take most of a second after a crash, and the renewals have to succeed
/// within a third of the time to live. Log time may gain an election timeout, 300 ms, and [`hold::Hold::until`] leaves a
/// tenth for that.
pub const TTL_MIN: Duration = Duration::from_secs(3);

/// The key of the lock with this name.
pub fn key_of(name: impl AsRef<[u8]>) -> Bytes {
    [PREFIX.as_bytes(), name.as_ref()].concat().into()
}

/// Whether the value of a lock's key says that the work under it is done.
pub fn is_kept(value: &[u8]) -> bool {
    value.ends_with(KEPT_SUFFIX.as_bytes())
}
