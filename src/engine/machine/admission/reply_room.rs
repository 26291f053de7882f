//! The space for the replies that are cached for retries, called the *reply room*. It is separate from the quota, so
//! replies and data never displace each other.
//!
//! `replies-fit-their-room`: A leader proposes a write only if its reply fits, together with those that are cached or
//! proposed. Otherwise the write gets `busy` until clients release their replies, or the replies expire. Large replies
//! and those of idempotency keys cannot use the last part of the space, so ordinary writes continue.
//!
//! `one-user-leaves-room`: Each limit for one user is below the lowest limit for all users together, both in bytes and
//! in client records. So no mix of replies lets one user lock the others out of any kind of reply. This needs writes
//! that name their user. Without users, or before the upgrade to that version, there are no limits per user.
//!
//! Not here: what each user holds (`reply_shares`), and the fixed limits that apply with an entry (`kv::clients`).

use super::quota::Quota;
use super::reply_shares::Holder;
use crate::kv::clients::{KEYED_CLIENTS_MAX, REPLIES_BYTES_MAX};
use crate::kv::{CLIENT_REPLY_BYTES_MAX, Command, Held, State, Writer};
use crate::machine::refusals::refuse_for;
use synod_proto::units::round_size;
use synod_proto::wire::{Outcome, QuotaLimit, RefusalCause};

/// A cached reply above this size is large.
pub const SMALL_REPLY_BYTES: u64 = 1024;
/// The space for cached replies is the quota divided by this number.
const QUOTA_PER_ROOM: u64 = 4;
/// The divisor if a memory shortage has lowered the quota. Data alone may fill such a quota, so the replies must fit
/// into the memory reserve above it.
const LOWERED_QUOTA_PER_ROOM: u64 = 16;
/// The minimum space. The largest reply then still fits if another user has reached the limit for large replies, and
/// 768 KiB fit if that user has reached the limit for all replies.
const ROOM_BYTES_MIN: u64 = 12 << 20;
/// A client's *later* replies are those to writes after the lowest number that it still awaits. Up to this many bytes
/// of them count like any other reply. Beyond that, they must leave space for the largest reply to the awaited write.
/// Even the smallest share of a user holds this many bytes together with the largest reply.
const LATER_BYTES_FREE: u64 = 128 << 10;
/// Beyond this, the state machine refuses new idempotency keys.
const ROOM_BYTES_MAX: u64 = REPLIES_BYTES_MAX / 2;

/// A refusal has its cause, and a message for a person.
type Checked = Result<(), (RefusalCause, String)>;

/// A write, the size of its reply, and [`Holder::unapplied_bytes`].
type Reply<'a> = (&'a Command, u64, u64);

/// The limits for cached replies.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct ReplyRoom {
    bytes: u64,
    /// Bytes of cached replies that count against no limit, because they were admitted when the limit was higher.
    /// Otherwise a falling quota would block even deletes until those replies expire.
    carried_bytes: u64,
}

impl ReplyRoom {
    pub(in crate::machine) fn new(quota: QuotaLimit) -> ReplyRoom {
        let part = |fraction: u64| (quota.bytes() / fraction).clamp(ROOM_BYTES_MIN, ROOM_BYTES_MAX);
        let bytes = match quota.bytes() {
            bytes if bytes == Quota::NONE.bytes => bytes,
            _ if quota.is_lowered() => part(LOWERED_QUOTA_PER_ROOM),
            _ => part(QUOTA_PER_ROOM),
        };
        ReplyRoom { bytes, carried_bytes: 0 }
    }

    /// Checks that a reply of `bytes` to `command` can be cached. `used` is the size of the cached replies of all
    /// clients, including those of the open entries.
    #[inline]
    pub(in crate::machine) fn check(
        self,
        state: &State,
        (command, bytes): (&Command, u64),
        (used, holder): (u64, Holder),
    ) -> Result<(), Outcome> {
        let ((limit, share), reply) = (self.open_to(command, bytes), (command, bytes, holder.unapplied_bytes));
        let total = check_limit(state, reply, (used, limit), "in the cluster");
        let checked = match holder.user.map(|held| check_share(state, reply, (held, share))) {
            // Report the user's limit if only it is exceeded, or if other clients' replies are what fills it.
            Some(Err(refusal)) if total.is_ok() || refusal.0 == RefusalCause::OtherReplies => Err(refusal),
            _ => total,
        };
        checked.map_err(|(cause, words)| refuse_for(cause, words))
    }

    /// How many bytes may be in use once a reply of `bytes` to `command` is cached: by all users, and by one user.
    fn open_to(self, command: &Command, bytes: u64) -> (u64, u64) {
        let (all, one) = match bytes > SMALL_REPLY_BYTES {
            true => (12, 9),
            false if command.is_keyed() => (14, 10),
            false => (16, 11),
        };
        let part = |sixteenths: u64| self.bytes / 16 * sixteenths + self.carried_bytes;
        (part(all), part(one))
    }

    /// These limits, with the space capped at `bytes_max`.
    pub(in crate::machine) fn at_most(self, bytes_max: u64) -> ReplyRoom {
        ReplyRoom { bytes: self.bytes.min(bytes_max), ..self }
    }

    /// These limits, given that the space was `former_bytes` before and that `kept_bytes` of replies are cached. If the
    /// space has shrunk, cached replies up to the difference are carried over and count against no limit.
    pub(in crate::machine) fn shrunk_from(self, former_bytes: u64, kept_bytes: u64) -> ReplyRoom {
        ReplyRoom { carried_bytes: former_bytes.saturating_sub(self.bytes).min(kept_bytes), ..self }
    }

    /// The space for cached replies, plus the bytes that are carried over from an earlier, higher limit.
    pub(in crate::machine) fn total_bytes(self) -> u64 {
        self.bytes + self.carried_bytes
    }

    /// Whether `kept_bytes` of cached replies fill more than a quarter of their space. Small amounts never do, so
    /// `room` is rarely called.
    pub(in crate::machine) fn is_crowded(kept_bytes: u64, room: impl FnOnce() -> ReplyRoom) -> bool {
        kept_bytes > ROOM_BYTES_MIN / 4 && kept_bytes > room().bytes / 4
    }
}

/// `one-user-leaves-room`.
fn check_share(state: &State, reply @ (command, ..): Reply<'_>, (held, share): (Held, u64)) -> Checked {
    // Records of any kind count against the limit for idempotency keys.
    let records = KEYED_CLIENTS_MAX as u64 / 8 * if command.is_keyed() { 6 } else { 7 };
    if held.records >= records
        && let Writer::Client { id, .. } = command.writer
        && !state.clients().has_record(id)
        && !state.keeps_no_reply_for(command)
    {
        let words = "of this user's clients and idempotency keys have written recently";
        return Err((RefusalCause::OtherReplies, format!("{records} {words}")));
    }
    check_limit(state, reply, (held.bytes, share), "by this user")
}

fn check_limit(
    state: &State,
    (command, bytes, unapplied): Reply<'_>,
    (used, limit): (u64, u64),
    whose: &str,
) -> Checked {
    // A client's later replies are released only after its lowest awaited write has run, so they must not block that
    // write. Once they are large, they must leave space for its reply; and if that reply is small, they do not count
    // against it.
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
    // A client that is blocked by its own replies gives up its writes with unknown outcomes. So report that cause only
    // if the reply would fit without them.
    let cause = match used.saturating_sub(state.kept_bytes_of(id, u64::MAX)) + bytes <= whole_limit {
        true => RefusalCause::OwnReplies,
        false => RefusalCause::OtherReplies,
    };
    let [used, limit, bytes] = [used, limit, bytes].map(round_size);
    let words = format!(
        "{used} of {limit} are in use {whose}, and this write may add {bytes}; they are freed when \
         their clients move on or expire, and a higher --quota gives them more"
    );
    Err((cause, words))
}
