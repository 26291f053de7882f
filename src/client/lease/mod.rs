//! Leases: one TTL for many keys. Pure, without I/O.
//!
//! A client grants a lease, writes keys with it, and renews it. When the lease expires or is revoked, all its keys go in
//! one revision.
//!
//! * This file: ids and requests. [`Renewal`]: when to renew, and for how long the lease is certain to exist.
//! * `calls`: what the answers mean to a program.
//!
//! Not here: waits and clocks (`holding`), and the command `synod lease`.

pub(crate) mod calls;
mod renewal;

pub use renewal::{Renewal, notice, was_there};

use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::{Action, Op, Txn};
use synod_proto::wire::RequestOp;

/// The hex digits that [`id`] appends.
pub const ID_DIGITS: usize = 16;

/// The id of a new lease. Rights apply to it as to a key, so the prefix must be one that the user may write.
pub fn id(prefix: impl AsRef<[u8]>, random: u64) -> Bytes {
    let digits = format!("{random:0ID_DIGITS$x}");
    [prefix.as_ref(), digits.as_bytes()].concat().into()
}

/// The request that creates a lease.
pub fn grant(id: Bytes, ttl: Duration) -> RequestOp {
    write(Txn::of(Action::grant(id, ttl)))
}

/// The request that starts a lease's TTL again.
pub fn keep_alive(id: Bytes) -> RequestOp {
    write(Txn::of(Action::keep_alive(id)))
}

/// The request that removes a lease and its keys. [`was_there`] reads its outcome.
pub fn revoke(id: Bytes) -> RequestOp {
    write(Txn::of(Action::revoke(id)))
}

pub(crate) fn write(txn: Txn) -> RequestOp {
    RequestOp::Write(Op::Txn(Box::new(txn)))
}
