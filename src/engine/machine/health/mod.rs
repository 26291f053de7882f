//! The health of the members, and of this node.

pub(super) mod evidence;
pub(super) mod fitness;
mod lag;
mod own_load;
pub(super) mod peer_delays;
pub(super) mod reports;
pub(super) mod standing;
pub(super) mod sync_times;
