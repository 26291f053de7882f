//! Writes whole collections to a cluster, for `import` and `undo`.
//!
//! * `entry`: a key to write. `loads`: the parts of a collection. `large`: writing one of several parts.
//! * `requests`: requests that depend on the answer before them. `space`: whether a large collection fits, or may be evicted.
//! * `clock`: the cluster's time. `usage`: what the quota will count.

pub(super) mod clock;
pub(super) mod entry;
pub(super) mod large;
pub(super) mod loads;
pub(super) mod requests;
pub(super) mod space;
pub(super) mod usage;
