//! Transactions.

pub(in crate::kv) mod actions;
pub(super) mod lease_actions;
