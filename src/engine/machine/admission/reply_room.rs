//! The room for the replies that are kept for retries. It is beside the quota, so replies and data never displace each other.
//!
//! `replies-fit-their-room`: A leader proposes a write only if its reply fits, beside those that are kept or proposed.
//! Otherwise the write is `busy`: clients release their replies, or the replies expire. Large replies and those of
//! idempotency keys cannot take the last of the room, so ordinary writes go on.
//!
//! Not here: what each user holds (`reply_shares`), and the fixed limits that apply with an entry (`kv::clients`).

use super::memory::is_quota_lowered;
use super::quota::Quota;
use crate::kv::clients::REPLIES_BYTES_MAX;
use crate::kv::{CLIENT_REPLY_BYTES_MAX, Command, State};
use crate::machine::clients::refuse;
use synod_proto::units::round_size;
use synod_proto::wire::request::REPLIES_DETAIL;
use synod_proto::wire::{Code, Outcome};

/// A kept reply above this size is large.
pub const SMALL_REPLY_BYTES: u64 = 1024;
/// The detail of a refusal begins with this if the replies of other clients are in the way.
pub(in crate::machine) const OTHERS_DETAIL: &str = "too many replies are kept for clients";
/// The room is this fraction of the quota.
const QUOTA_PER_ROOM: u64 = 4;
/// The same for a lowered quota. Data may fill that, so the replies must fit into the reserve of real memory.
const LOWERED_QUOTA_PER_ROOM: u64 = 16;
/// With this much for each member, the largest reply fits a user's share at any node.
const ROOM_PER_MEMBER_BYTES_MIN: u64 = 4 << 20;
/// With this much, it fits beside that of another user.
const ROOM_BYTES_MIN: u64 = 8 << 20;
/// A client's replies above its lowest number fit into the smallest share beside the largest reply, up to this size.
const LATER_BYTES_FREE: u64 = 128 << 10;
/// Beyond this, the state machine refuses new idempotency keys.
const ROOM_BYTES_MAX: u64 = REPLIES_BYTES_MAX / 2;

/// The limits for kept replies.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct ReplyRoom {
    bytes: u64,
    /// Nodes that serve clients. A node cannot know the users at the others, so each has its part of a user's share.
    members: u64,
    /// Bytes of kept replies that count against no limit, because a larger room admitted them. Otherwise a falling quota
    /// would stop even deletes until they expire.
    carried_bytes: u64,
}

impl ReplyRoom {
    pub(in crate::machine) fn new(quota_bytes: u64, members: usize) -> ReplyRoom {
        let members = members.max(1) as u64;
        let least = ROOM_BYTES_MIN.max(members * ROOM_PER_MEMBER_BYTES_MIN);
        let part = |fraction: u64| (quota_bytes / fraction).min(ROOM_BYTES_MAX).max(least);
        let bytes = match quota_bytes {
            bytes if bytes == Quota::NONE.bytes => bytes,
            bytes if is_quota_lowered(bytes) => part(LOWERED_QUOTA_PER_ROOM),
            _ => part(QUOTA_PER_ROOM),
        };
        ReplyRoom { bytes, members, carried_bytes: 0 }
    }

    /// Whether a reply of `bytes` to `command` fits beside the `used` bytes of all clients.
    pub(in crate::machine) fn check_total(
        self,
        state: &State,
        (command, bytes): (&Command, u64),
        used: u64,
    ) -> Result<(), Outcome> {
        let limit = self.bytes / 16 * sixteenths(command, bytes).0 + self.carried_bytes;
        check(state, (command, bytes, 0), (used, limit), "in the cluster")
    }

    /// The same beside the `used` bytes of its user at this node. `unapplied`: the bytes expected for the client's other writes.
    pub(in crate::machine) fn check_share(
        self,
        state: &State,
        (command, bytes, unapplied): (&Command, u64, u64),
        used: u64,
    ) -> Result<(), Outcome> {
        let limit = self.share_bytes(command, bytes);
        check(state, (command, bytes, unapplied), (used, limit), "by this user at this node")
    }

    /// What one user may hold at this node after a reply of `bytes` to `command`.
    pub(in crate::machine) fn share_bytes<B>(self, command: &Command<B>, bytes: u64) -> u64 {
        self.bytes / self.members / 16 * sixteenths(command, bytes).1 + self.carried_bytes
    }

    /// This room after it has shrunk from `former_bytes`, while replies of `kept_bytes` are kept.
    pub(in crate::machine) fn shrunk_from(self, former_bytes: u64, kept_bytes: u64) -> ReplyRoom {
        ReplyRoom { carried_bytes: former_bytes.saturating_sub(self.bytes).min(kept_bytes), ..self }
    }

    /// The room and the replies that it carries over from a larger one.
    pub(in crate::machine) fn total_bytes(self) -> u64 {
        self.bytes + self.carried_bytes
    }

    /// Whether replies of `kept_bytes` fill more than a quarter of one member's part. Small amounts never do, so `room` is
    /// rarely computed.
    pub(in crate::machine) fn is_crowded(kept_bytes: u64, room: impl FnOnce() -> ReplyRoom) -> bool {
        kept_bytes > ROOM_PER_MEMBER_BYTES_MIN / 4 && {
            let room = room();
            kept_bytes > room.bytes / room.members / 4
        }
    }
}

/// How much of the room may be in use after this reply: by all users, and by one.
fn sixteenths<B>(command: &Command<B>, bytes: u64) -> (u64, u64) {
    if bytes > SMALL_REPLY_BYTES {
        (12, 9)
    } else if command.is_keyed() {
        (14, 10)
    } else {
        (16, 11)
    }
}

fn check(
    state: &State,
    (command, bytes, unapplied): (&Command, u64, u64),
    (used, limit): (u64, u64),
    whose: &str,
) -> Result<(), Outcome> {
    // A client's later replies are dropped only after its lowest number has run, so they must not hold that one back.
    // Many large ones leave space for it, and a small one may pass them.
    let (id, is_large) = (command.writer.id(), bytes > SMALL_REPLY_BYTES);
    let is_later = is_large && command.number > command.low && !command.is_keyed();
    let later_bytes = || state.kept_bytes_of(id, u64::MAX) - state.kept_bytes_of(id, command.low) + unapplied + bytes;
    let whole_limit = limit;
    let limit = match is_later && later_bytes() > LATER_BYTES_FREE {
        true => limit.saturating_sub(CLIENT_REPLY_BYTES_MAX as u64),
        false => limit,
    };
    if bytes == 0 || used + bytes <= limit || state.keeps_no_reply_for(command) {
        return Ok(());
    }
    let (freed, is_lowest) = (state.kept_bytes_of(id, command.low), command.number == command.low);
    let own = if is_lowest && !is_large { state.kept_bytes_of(id, u64::MAX) } else { freed };
    if used.saturating_sub(own) + bytes <= limit || (is_lowest && bytes <= freed) {
        return Ok(());
    }
    // A client gives up its unknown writes if it is in its own way, so others' replies must not look like that.
    let cause = match used.saturating_sub(state.kept_bytes_of(id, u64::MAX)) + bytes <= whole_limit {
        true => REPLIES_DETAIL,
        false => OTHERS_DETAIL,
    };
    let [used, limit, bytes] = [used, limit, bytes].map(round_size);
    let detail = format!(
        "{cause}: {used} of {limit} are in use {whose}, and this write may add {bytes}; they are freed when \
         their clients move on or expire, and a higher --quota gives them more"
    );
    Err(refuse(Code::Busy, detail))
}
