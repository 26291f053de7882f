//! Locks: at most one holder at a time, as long as clocks run at nearly the same rate. Pure, without I/O.
//!
//! A lock is an ordinary key that expires. Its holder creates it, renews it, and removes it at the end. Each change is a
//! transaction with a condition, so nobody changes the lock of another. The revision of the key's creation is the
//! *fencing token*: each holder has a higher one than all before.
//!
//! `one-lock-holder`: While a process counts a lock as held, the key is its own. This depends on clocks: they may differ
//! by some percent in their rates, and the process must look at its clock before it acts. The token does not depend on
//! them.
//!
//! * [`claim`]: getting a lock. [`hold`]: keeping it, and for how long it is certain.
//!
//! Not here: sockets and clocks ([`super::blocking`]), and the command `synod lock`.

pub mod claim;
pub mod hold;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use std::time::Duration;

/// The key of a lock is its name after this prefix.
pub const PREFIX: &str = "lock/";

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
