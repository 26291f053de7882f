//! The space for the replies that are cached for retries, called the *reply room*. It is separate from the quota, so
//! replies and data never displace each other.
//!
//! There is one limit for all cached replies, and each user gets two thirds of it. As in the buffers of connections, a
//! reply counts with its real size, and the last quarter of each limit is for small ones.
//!
//! `replies-fit-their-room`: A leader proposes a write only if its reply fits, together with those that are cached or
//! proposed. Otherwise the write gets `busy` until clients release their replies, or the replies expire.
//!
//! `one-user-leaves-room`: One user's share is below the part that large replies may fill. So whatever one user holds,
//! the others have space for any kind of reply. The same goes for client records. This needs writes that name their
//! user. A write that is not applied yet counts towards every share, so a burst can delay the large replies of others
//! for that long. Without users, or before the upgrade to that version, there are no limits per user.
//!
//! A reply counts as 128 bytes, plus 64 bytes for each action of a transaction, plus the values that it returns. It is
//! freed when its client reports that this write and all its earlier ones have ended, and at the latest two minutes
//! after the client's last write. So one unfinished write keeps all later replies of its client in the cache.
//!
//! Not here: what each user holds (`kv::clients::holdings`), the fixed limits that apply with an entry (`kv::clients`),
//! and replies that are too large to be cached (`clients::large_replies`).

use super::quota::Quota;
use crate::kv::clients::{KEYED_CLIENTS_MAX, REPLIES_BYTES_MAX};
use crate::kv::{Command, Held, State, Writer};
use crate::machine::refusals::{refuse, refuse_for};
use synod_proto::units::round_size;
use synod_proto::wire::{Code, Outcome, QuotaLimit, RefusalCause};

/// A cached reply above this size is large.
pub const SMALL_REPLY_BYTES: u64 = 1024;
/// The space for cached replies is the quota divided by this number.
const QUOTA_PER_ROOM: u64 = 4;
/// The divisor if a memory shortage has lowered the quota. Data alone may fill such a quota, so the replies must fit
/// into the memory reserve above it.
const LOWERED_QUOTA_PER_ROOM: u64 = 16;
/// The minimum space. The largest reply then still fits if another user has reached the limit for large replies, and
/// 1 MiB fits if that user has reached the limit for all replies.
const ROOM_BYTES_MIN: u64 = 12 << 20;
/// Beyond this, the state machine refuses new idempotency keys.
const ROOM_BYTES_MAX: u64 = REPLIES_BYTES_MAX / 2;

/// The limits for the cached replies of all users.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct ReplyRoom {
    bytes: u64,
    /// Large replies are accepted only up to this size of all replies.
    large_bytes: u64,
}

impl ReplyRoom {
    /// The space at a leader whose `--quota` is `own_bytes`, capped at `bytes_max`. The `quota` in force may be lower, but
    /// holds back only large replies. Otherwise a falling quota would block even deletes until cached replies expire.
    pub(in crate::machine) fn new(quota: QuotaLimit, own_bytes: u64, bytes_max: u64) -> ReplyRoom {
        let room = |quota_bytes: u64, fraction: u64| (quota_bytes / fraction).clamp(ROOM_BYTES_MIN, ROOM_BYTES_MAX);
        let in_force = match quota.bytes {
            bytes if bytes == Quota::NONE.bytes => u64::MAX,
            bytes if quota.is_lowered => room(bytes, LOWERED_QUOTA_PER_ROOM),
            bytes => room(bytes, QUOTA_PER_ROOM),
        };
        let bytes = room(own_bytes, QUOTA_PER_ROOM).max(in_force).min(bytes_max);
        ReplyRoom { bytes, large_bytes: in_force.min(bytes) / 4 * 3 }
    }

    /// Checks that a reply of `bytes` to `command` can be cached. `used` is the size of the cached replies of all
    /// clients, and `held` is the part of the write's user, if it names one. Both include the open entries.
    #[inline]
    pub(in crate::machine) fn check(
        self,
        state: &State,
        command: &Command,
        bytes: u64,
        used: u64,
        held: Option<Held>,
    ) -> Result<(), Outcome> {
        let limit = if bytes > SMALL_REPLY_BYTES {
            self.large_bytes
        } else if command.is_keyed() {
            // A write with an idempotency key leaves an eighth of the space free. No client releases the replies of
            // such writes, so they must not block the other writes, which release earlier replies.
            self.bytes / 8 * 7
        } else {
            self.bytes
        };
        if let Some(held) = held {
            check_records(state, command, held.records)?;
        }

        let unapplied = used.saturating_sub(state.kept_reply_bytes());
        // One user may hold two thirds of the limit. Of that share and the whole limit, the one with less space left
        // decides.
        let (used, limit, whose) = match (held, limit / 3 * 2) {
            (Some(held), share) if held.bytes + (limit - share) > used => {
                (held.bytes, share, "by this user and by open writes")
            }
            _ => (used, limit, "in the cluster"),
        };
        if bytes == 0 || used + bytes <= limit || state.keeps_no_reply_for(command) {
            return Ok(());
        }

        let fits_without =
            |end: u64| used.saturating_sub(state.kept_bytes_of(command.writer.id(), end)) + bytes <= limit;
        // A write frees its client's replies below the low mark, so those do not count. For the write with the lowest
        // awaited number, none of its client's replies count: the later ones are freed only after it has run.
        let freed_below = if command.number == command.low { u64::MAX } else { command.low };
        if fits_without(freed_below) {
            return Ok(());
        }

        // The space may only be reserved by open writes, which ends within moments. A keyed write then gets a plain
        // `busy`, because the HTTP API gives up at once if the refusal names cached replies as the cause.
        let fits_soon = used.saturating_sub(unapplied) + bytes <= limit;
        if fits_soon && command.is_keyed() {
            return Err(refuse(Code::Busy, "open writes have reserved the space for cached replies".into()));
        }

        // A client that is blocked by its own replies gives up its writes with unknown outcomes. So report that cause only
        // if the reply would fit without them, and would not fit anyway once the open writes of others are applied.
        let is_own = fits_without(u64::MAX) && !fits_soon;
        let (cause, holder) = if is_own {
            (RefusalCause::OwnReplies, "this client")
        } else {
            (RefusalCause::OtherReplies, "clients")
        };
        let [used, limit, bytes] = [used, limit, bytes].map(round_size);
        let words = format!(
            "too many replies are kept for {holder}: {used} of {limit} are in use {whose}, and this write may add \
             {bytes}; they are freed when their clients move on or expire, and a higher --quota gives them more"
        );
        Err(refuse_for(cause, words))
    }

    /// Whether `kept_bytes` of cached replies fill more than a third of the space for large ones. Small amounts never
    /// do, so `room` is rarely called.
    pub(in crate::machine) fn is_crowded(kept_bytes: u64, room: impl FnOnce() -> ReplyRoom) -> bool {
        kept_bytes > ROOM_BYTES_MIN / 4 && kept_bytes > room().large_bytes / 3
    }
}

/// `one-user-leaves-room`: whether a user with this many client records may send `command`.
fn check_records(state: &State, command: &Command, records: u64) -> Result<(), Outcome> {
    // Records of any kind count against the limit for idempotency keys.
    let share = KEYED_CLIENTS_MAX as u64 / 8 * if command.is_keyed() { 6 } else { 7 };
    if records >= share
        && let Writer::Client { id, .. } | Writer::Keyed { id, .. } = command.writer
        && !state.clients().has_record(id)
        && !state.keeps_no_reply_for(command)
    {
        let words = format!(
            "too many replies are kept for clients: {share} of this user's clients and idempotency keys have written recently"
        );
        return Err(refuse_for(RefusalCause::OtherReplies, words));
    }
    Ok(())
}
