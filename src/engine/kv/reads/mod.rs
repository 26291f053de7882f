//! The answers that a node takes from its state, without an entry in the log.
//!
//! * `pages`: the answers to queries. `filling`: one page of them. `txn`: transactions that only read.
//! * `old_read`: queries at an old revision. `past`: changes with their previous values, times and authors.
//! * `collections`: one version of a collection, current or ended. `replayed`: what an entry of a replay has replaced.
//! * `large_values`: the large values in the answer to a write, which its cached reply leaves out.
//! * `lease_keys`: the keys that a revoke would remove.
//!
//! Not here: when a node may answer a read (`machine::clients`).

pub(super) mod collections;
pub(super) mod filling;
mod large_values;
mod lease_keys;
pub(super) mod old_read;
mod pages;
pub(super) mod past;
pub(super) mod replayed;
mod txn;
