//! `replies-fit-their-room`, `one-user-leaves-room`: no chosen entry makes the cached replies grow beyond the size of
//! the cache, or those of one user beyond two thirds of it.

use super::verdict::{CheckResult, fail};
use std::collections::BTreeMap;
use synod_engine::kv::State;
use synod_paxos::Slot;
use synod_proto::kv::{Command, Op};

/// The error of a program that was stopped is cached in any case, and has at most this size.
const ERROR_BYTES_MAX: u64 = 512;

/// The cached replies after the chosen prefix.
#[derive(Debug)]
pub(crate) struct ReplyRoomCheck {
    /// The size of the reply cache at every node; `u64::MAX`: the real size, which no run fills.
    pub(crate) bytes: u64,
    /// The bytes of all replies, and then those of each user.
    kept: Vec<u64>,
    /// The most bytes of replies that each client has had cached. Its write with the lowest number is always allowed
    /// that much beyond the limits.
    most_of_client: BTreeMap<u128, u64>,
    /// The number of entries after which one user held more than two fifths of the cache. Large replies end at half of it.
    pub(super) large_shares: u64,
}

fn kept_in(state: &State) -> Vec<u64> {
    [state.kept_reply_bytes()].into_iter().chain(state.kept_reply_bytes_by_user()).collect()
}

impl ReplyRoomCheck {
    pub(super) fn new() -> ReplyRoomCheck {
        ReplyRoomCheck { bytes: u64::MAX, kept: Vec::new(), most_of_client: BTreeMap::new(), large_shares: 0 }
    }

    /// Changes the size of the cache. `state` is the state after the chosen prefix.
    pub(super) fn limit(&mut self, bytes: u64, state: &State) {
        self.bytes = bytes;
        self.kept = kept_in(state);
    }

    /// Checks that the cached replies have not grown beyond their limits, after `state` has applied these commands in
    /// `slot`.
    pub(super) fn check(&mut self, slot: Slot, commands: &[Command], state: &State) -> CheckResult {
        // The cache has its real size, which no run fills.
        if self.bytes == u64::MAX {
            return Ok(());
        }

        // Each command may exceed the limits by the most that its client has had cached, and a program also by its
        // error.
        let excess_of = |command: &Command| {
            let own = self.most_of_client.get(&command.writer.id()).copied().unwrap_or(0);
            own + if matches!(command.op, Op::Effects(_)) { ERROR_BYTES_MAX } else { 0 }
        };
        let excess: u64 = commands.iter().map(excess_of).sum();
        for id in commands.iter().map(|command| command.writer.id()) {
            let most = self.most_of_client.entry(id).or_default();
            *most = state.kept_bytes_of(id, u64::MAX).max(*most);
        }

        // `kept[0]` is the size of all replies. The other items are those of each user.
        let earlier = std::mem::replace(&mut self.kept, kept_in(state));
        self.large_shares += u64::from(self.kept[1..].iter().any(|bytes| *bytes > self.bytes / 5 * 2));

        for (user, after) in self.kept.iter().enumerate() {
            let (rule, limit) = match user {
                0 => ("replies-fit-their-room", self.bytes),
                _ => ("one-user-leaves-room", self.bytes / 3 * 2),
            };
            let before = earlier.get(user).copied().unwrap_or(0);
            if *after > before.max(limit) + excess {
                return fail(
                    rule,
                    format!("slot {slot} raises kept replies from {before} B to {after} B, above {limit} B"),
                );
            }
        }
        Ok(())
    }
}
