//! What each user holds of the room for kept replies, through the clients of this node.
//!
//! `one-user-leaves-room`: A node passes on a user's write only if its reply fits that user's share. Neither the log nor a
//! forwarded request names a user, so the client's own node keeps this account. It is lost at a restart, which only delays
//! the limit.
//!
//! The reply of a program is not known before it runs. So a client whose program has taken its user beyond the share is
//! expected to get such a reply again, for a while. Users within their share are not affected.
//!
//! Not here: the size of a share (`reply_room`).

#![expect(clippy::disallowed_types, reason = "the hash table is never iterated")]

use super::reply_room::{ReplyRoom, SMALL_REPLY_BYTES};
use crate::kv::command::IN_FLIGHT_MAX;
use crate::kv::{Command, Op, OpenLength, OpenValues, REPLY_OVERHEAD_BYTES, State};
use crate::machine::io::RequestId;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Outcome, Request};

/// Time between two checks whether the replies of a client have expired.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How long a program that has exceeded the share sets the estimate for the next ones. It is below the default timeout
/// of a Redis command, so a wrong estimate only delays it.
const ESTIMATE_FOR: Duration = Duration::from_secs(1);
/// Maximum number of checks at once.
const CHECKS_MAX: usize = 1024;
/// The charge for an idempotency key beside its reply. With it, the largest share holds fewer keys than the cluster does.
const KEY_BYTES: u64 = 640;

/// The accounts of all users.
#[derive(Debug)]
pub(in crate::machine) struct ReplyShares {
    /// The user of the next request.
    next: Option<(RequestId, u64)>,
    clients: HashMap<u128, Held, FixedState>,
    /// The sum of [`Held::charged`] for each user that has any.
    users: BTreeMap<u64, u64>,
    /// Each client once, with the time of its next check, ascending.
    checks: VecDeque<(Time, u128)>,
    /// What the writes of this period of [`CHECK_EVERY`] and of the one before may store, and when this one ends.
    values: [OpenValues; 2],
    period_end: Option<Time>,
    /// The room at the last write.
    room: Option<ReplyRoom>,
}

/// What one client holds.
#[derive(Debug, Default)]
struct Held {
    user: u64,
    is_keyed: bool,
    /// The numbers and sizes of large replies to writes that are not applied yet.
    expected: Vec<(u64, u64)>,
    /// The size of the replies that its programs are expected to have, and until when.
    estimate: Option<(u64, Time)>,
    /// Whether it has written since the last check.
    is_active: bool,
    /// Bytes. Never zero, so a share also bounds the number of its clients.
    charged: u64,
}

impl ReplyShares {
    pub(in crate::machine) fn new(seed: u64) -> ReplyShares {
        ReplyShares {
            next: None,
            clients: HashMap::with_hasher(FixedState::with_seed(seed)),
            users: BTreeMap::new(),
            checks: VecDeque::new(),
            values: Default::default(),
            period_end: None,
            room: None,
        }
    }

    /// The request `id`, which comes next, is of `user`.
    pub(in crate::machine) fn expect(&mut self, id: RequestId, user: u64) {
        self.next = Some((id, user));
    }

    /// The user of a request, if one was named.
    pub(in crate::machine) fn take_user(&mut self, id: RequestId) -> Option<u64> {
        self.next.take().filter(|(named, _)| *named == id).map(|(_, user)| user)
    }

    /// Charges `user` for the reply to a write, or refuses the write.
    pub(in crate::machine) fn admit(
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
        self.room = Some(room);
        let (id, number, low) = (writer.id(), request.number, request.low);
        let mut bytes = state.reply_bytes_max(op, |key| OpenLength::of(key, &self.values));
        if let (Op::Program(_), Some(held)) = (op, self.clients.get(&id)) {
            bytes = bytes.max(held.estimate_at(now));
        }
        // Only the name of the write matters from here on.
        let name = Command { writer, number, low, op: Op::Settle };
        self.update(id, state, |held| held.forget(number, low));
        let expected = self.clients.get(&id).into_iter().flat_map(|held| &held.expected);
        let unapplied = expected.map(|(_, bytes)| bytes).sum();
        let used = self.users.get(&user).copied().unwrap_or(0);
        room.check_share(state, (&name, bytes, unapplied), used)?;
        self.values[0].note(op);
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
    pub(in crate::machine) fn on_applied<B>(&mut self, now: Time, commands: &[Command<B>], state: &State) {
        if self.clients.is_empty() {
            return;
        }
        for command in commands {
            self.update(command.writer.id(), state, |held| held.forget(command.number, command.low));
            if let Op::Effects(_) = command.op {
                self.estimate_next(now, command);
            }
        }
        self.check_idle(now, state);
    }

    /// Remembers the large reply of a program, if its user now holds more than its share.
    fn estimate_next<B>(&mut self, now: Time, command: &Command<B>) {
        let id = command.writer.id();
        let (Some(held), Some(room)) = (self.clients.get_mut(&id), self.room) else {
            return;
        };
        let bytes = held.charged;
        let is_over = |used: &u64| *used > room.share_bytes(command, bytes);
        if bytes > SMALL_REPLY_BYTES
            && bytes >= held.estimate_at(now)
            && self.users.get(&held.user).is_some_and(is_over)
        {
            held.estimate = Some((bytes, now + ESTIMATE_FOR));
        }
    }

    /// Ends the charges for replies that have expired, and for writes that were never applied.
    fn check_idle(&mut self, now: Time, state: &State) {
        if self.period_end.is_none_or(|end| end <= now) {
            let last = std::mem::take(&mut self.values[0]);
            let is_recent = self.period_end.is_some_and(|end| now < end + CHECK_EVERY);
            self.values[1] = if is_recent { last } else { OpenValues::default() };
            self.period_end = Some(now + CHECK_EVERY);
        }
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
    fn estimate_at(&self, now: Time) -> u64 {
        self.estimate.filter(|(_, end)| now < *end).map_or(0, |(bytes, _)| bytes)
    }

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
