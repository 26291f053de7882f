//! Reads the `voter_reason` of nodes up to 0.5.0, which send no code beside it.
//!
//! These are the words of those releases, so they never change. Their command lines look for the same words in the
//! reasons of newer nodes, too.

use synod_proto::voter_code::VoterCode;

/// The code for a reason. `None`: no tool needs to tell this reason from others.
pub fn voter_code(voter_reason: &str) -> Option<VoterCode> {
    Some(match voter_reason {
        reason if is_superseded(reason) => VoterCode::Superseded,
        reason if reason.starts_with(RECOVERS) => VoterCode::Recovering,
        reason if reason.starts_with(LOST) && reason.contains("set aside") => VoterCode::LogSetAside,
        reason if reason.starts_with(LOST) => VoterCode::LostState,
        reason if is_id_in_use(reason) => VoterCode::IdInUse,
        reason if awaits_confirmation(reason) => VoterCode::Unconfirmed,
        _ => return None,
    })
}

const LOST: &str = "lost its memory";
const RECOVERS: &str = "recovers";

/// Whether the reason says that the node has lost its durable state, and has not recovered yet.
pub fn has_lost_state(voter_reason: &str) -> bool {
    voter_reason.starts_with(LOST) || voter_reason.starts_with(RECOVERS)
}

/// Whether the reason says that another process uses the node's id.
pub fn is_superseded(voter_reason: &str) -> bool {
    voter_reason.contains("another process runs under this id")
}

/// Whether the reason says that the node is empty, and stays away because a member has its id.
pub fn is_id_in_use(voter_reason: &str) -> bool {
    voter_reason.starts_with("a member with its id runs at")
}

/// Whether the reason says that the node only waits for its peers to confirm its data directory.
pub fn awaits_confirmation(voter_reason: &str) -> bool {
    voter_reason.starts_with("not confirmed yet")
}
