//! What each user holds of the room for kept replies, through the clients of this node.
//!
//! `one-user-leaves-room`: A node passes on a user's write only if its reply fits that user's share. Neither the log nor a
//! forwarded request names a user, so the client's own node keeps this account. It is lost at a restart, which only delays
//! the limit.
//!
//! Not here: the size of a share (`reply_room`).

#![expect(clippy::disallowed_types, reason = "the hash table is never iterated")]

use super::io::RequestId;
use super::reply_room::{ReplyRoom, SMALL_REPLY_BYTES};
use crate::kv::command::IN_FLIGHT_MAX;
use crate::kv::{Command, Op, REPLY_OVERHEAD_BYTES, State};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Outcome, Request};

/// Time between two checks whether the replies of a client have expired.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Most such checks at once.
const CHECKS_MAX: usize = 1024;
/// The charge for an idempotency key beside its reply. With it, the largest share holds fewer keys than the cluster does.
const KEY_BYTES: u64 = 640;

/// The accounts of all users.
#[derive(Debug)]
pub(super) struct ReplyShares {
    /// The user of the next request.
    next: Option<(RequestId, u64)>,
    clients: HashMap<u128, Held, FixedState>,
    /// The sum of [`Held::charged`] for each user that has any.
    users: BTreeMap<u64, u64>,
    /// Each client once, with the time of its next check, ascending.
    checks: VecDeque<(Time, u128)>,
}

/// What one client holds.
#[derive(Debug, Default)]
struct Held {
    user: u64,
    is_keyed: bool,
    /// The numbers and sizes of large replies to writes that are not applied yet.
    expected: Vec<(u64, u64)>,
    /// Whether it has written since the last check.
    is_active: bool,
    /// Bytes. Never zero, so a share also bounds the number of its clients.
    charged: u64,
}

impl ReplyShares {
    pub(super) fn new(seed: u64) -> ReplyShares {
        ReplyShares {
            next: None,
            clients: HashMap::with_hasher(FixedState::with_seed(seed)),
            users: BTreeMap::new(),
            checks: VecDeque::new(),
        }
    }

    /// The request `id`, which comes next, is of `user`.
    pub(super) fn expect(&mut self, id: RequestId, user: u64) {
        self.next = Some((id, user));
    }

    /// The user of a request, if one was named.
    pub(super) fn take_user(&mut self, id: RequestId) -> Option<u64> {
        self.next.take().filter(|(named, _)| *named == id).map(|(_, user)| user)
    }

    /// Charges `user` for the reply to a write, or refuses the write.
    pub(super) fn admit(
        &mut self,
        now: Time,
        (user, request): (u64, &Request),
        state: &State,
        room: ReplyRoom,
    ) -> Result<(), Outcome> {
        let (Some(writer), Some(op)) = (request.writer(), request.op.write()) else {
            return Ok(());
        };
        if request.op.read_only_txn().is_some() {
            return Ok(());
        }
        self.check_idle(now, state);
        let (id, number, low, bytes) = (writer.id(), request.number, request.low, state.reply_bytes_max(op));
        // Only the name of the write matters from here on.
        let name = Command {
            writer,
            number,
            low,
            op: Op::Settle,
        };
        self.update(id, state, |held| held.forget(number, low));
        room.check_share(state, (&name, bytes), self.users.get(&user).copied().unwrap_or(0))?;
        self.clients.entry(id).or_insert_with(|| {
            self.checks.push_back((now + CHECK_EVERY, id));
            Held::default()
        });
        self.update(id, state, |held| {
            (held.user, held.is_keyed, held.is_active) = (user, name.is_keyed(), true);
            if bytes > SMALL_REPLY_BYTES && (held.expected.len() as u64) < IN_FLIGHT_MAX {
                held.expected.push((number, bytes));
            }
        });
        Ok(())
    }

    /// `state` has applied an entry with these commands.
    pub(super) fn on_applied<B>(&mut self, now: Time, commands: &[Command<B>], state: &State) {
        if self.clients.is_empty() {
            return;
        }
        for command in commands {
            self.update(command.writer.id(), state, |held| {
                held.forget(command.number, command.low)
            });
        }
        self.check_idle(now, state);
    }

    /// Ends the charges for replies that have expired, and for writes that were never applied.
    fn check_idle(&mut self, now: Time, state: &State) {
        for _ in 0..CHECKS_MAX {
            let Some((_, id)) = self.checks.front().copied().filter(|(due, _)| *due <= now) else {
                return;
            };
            self.checks.pop_front();
            let mut is_idle = false;
            self.update(id, state, |held| {
                is_idle = !std::mem::take(&mut held.is_active);
                held.expected.retain(|_| !is_idle);
            });
            if !is_idle || state.kept_bytes_of(id, u64::MAX) > 0 {
                self.checks.push_back((now + CHECK_EVERY, id));
            } else if let Some(held) = self.clients.remove(&id) {
                refund(&mut self.users, &held);
            }
        }
    }

    /// Changes a client, if it is known, and charges its user for what it holds now.
    fn update(&mut self, id: u128, state: &State, change: impl FnOnce(&mut Held)) {
        let Some(held) = self.clients.get_mut(&id) else { return };
        refund(&mut self.users, held);
        change(held);
        let expected: u64 = held.expected.iter().map(|(_, bytes)| bytes).sum();
        let replies = (state.kept_bytes_of(id, u64::MAX) + expected).max(REPLY_OVERHEAD_BYTES as u64);
        held.charged = replies + if held.is_keyed { KEY_BYTES } else { 0 };
        *self.users.entry(held.user).or_default() += held.charged;
    }
}

impl Held {
    /// Expects no reply for `number`, nor for any below `low`.
    fn forget(&mut self, number: u64, low: u64) {
        self.expected.retain(|(other, _)| *other != number && *other >= low);
    }
}

fn refund(users: &mut BTreeMap<u64, u64>, held: &Held) {
    if let Some(bytes) = users.get_mut(&held.user) {
        *bytes -= held.charged;
        if *bytes == 0 {
            users.remove(&held.user);
        }
    }
}
