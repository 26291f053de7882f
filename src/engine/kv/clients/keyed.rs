//! Writes under an idempotency key, whose retries may come through different nodes and carry different deadlines.
//!
//! Such a write has a client record of its own. Its client id is derived from the user and the key, and its write
//! number from the request.
//! * `keyed-write-runs-once`: For [`KEY_KEPT_MS`] after a keyed write has run, a write with its id and number gets its
//!   reply, and any other write with its id is refused.
//!
//! # Why a keyed write runs once
//!
//! The proof of `run-writes-once` needs all copies of a write to have the same time limit. An HTTP client knows no log
//! time, so each node that it asks chooses a time limit, and the copies differ.
//!
//! Each of these limits is at most 14 s after the request arrived at its node. The node tries for up to 10 s, and sets
//! the limit one second after that deadline. A pause postpones the deadline, but the node gives up once the deadline is
//! more than 13 s after the arrival (`a_write_is_not_repeated_once_its_deadline_is_past_its_latest_end`).
//!
//! The client id is a hash of the user and the idempotency key, and the write's number is a 61-bit hash of the
//! request. If that record has a reply, a copy of the same request gets it, whatever its time limit, and a
//! different request is refused. If it has none, the usual rules for time limits apply.
//!
//! If the write runs at log time t, its record stays until t + 75 s. A request that arrives within 60 s of the first
//! one has a time limit before that, so each of its copies finds the record or is too late.
//!
//! Clients of the binary port cannot send keyed writes, and their own writes are refused at such a record. A user who
//! guesses another user's key can therefore block it, but can neither read nor forge its reply
//! (`an_ordinary_client_can_neither_read_nor_drop_nor_supply_the_reply`).
//!
//! Not here: how the HTTP API derives the id and the number (`synod_gateway`).

use super::records::Record;
use super::replies::{RepeatCheck, Replies};
use super::session::{Admission, Admitted, changed};
use super::{Client, ClientRecords, GRACE_MS, KEYED_CLIENTS_MAX, REPLIES_BYTES_MAX, late, move_group};
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::rules::Rules;
use synod_proto::kv::command::{Command, Refusal, Writer};

/// An idempotency key is remembered for this many milliseconds of log time, plus [`GRACE_MS`] like every record.
const KEY_KEPT_MS: u64 = 60_000;
/// Marks the reply of a keyed write. No other write has this time.
const KEYED: RepeatCheck = RepeatCheck::ValidUntil(LogTime(0));

impl Client {
    pub(super) fn is_keyed(&self) -> bool {
        self.replies.get(0).is_some_and(|kept| kept.mark == KEYED)
    }
}

impl ClientRecords {
    /// Whether `command` is a keyed write that can never run, because an earlier write has used its idempotency key,
    /// and that write's record will not expire before the deadline of `command`.
    pub(crate) fn is_key_used<B>(&self, command: &Command<B>) -> bool {
        let Writer::Keyed { id, valid_until } = command.writer else {
            return false;
        };
        let outlasts = |client: &Client| client.is_keyed() && valid_until.0 <= client.until.0.saturating_add(GRACE_MS);
        self.records.get(id).is_some_and(outlasts)
    }

    /// Decides whether a keyed write is new, a repeat, or refused.
    pub(super) fn admit_keyed(
        &mut self,
        id: u128,
        until: LogTime,
        number: u64,
        slot: Slot,
        now: LogTime,
        rules: Rules,
    ) -> Admission<'_> {
        let first = self.records.get(id).and_then(|client| client.replies.get(0));
        if rules.run_writes_once
            && let Some(first) = first
        {
            return if first.mark == KEYED && first.number == number {
                Admission::Repeat(first.done.clone())
            } else {
                Admission::Refused(Refusal::NumberReused)
            };
        }

        let is_full = self.records.len() >= KEYED_CLIENTS_MAX || self.bytes() >= REPLIES_BYTES_MAX / 2;
        if let Some(refusal) = late(now, until).or(is_full.then_some(Refusal::Busy)) {
            return Admission::Refused(refusal);
        }

        let kept_until = until.max(LogTime(now.0 + KEY_KEPT_MS));
        if self.records.find(id).is_none() {
            self.insert(id, kept_until, slot);
        }

        // The record may exist already without a reply, if an earlier write with this key was refused when it ran. That
        // write has not used up the key, so the record is reset for this one.
        let place = self.records.find(id).expect("it was there, or was inserted");
        let (client, content) = self.records.at_mut(place);
        let before = client.digest(id);
        self.holdings.subtract_record(&client.replies);
        let kept_until = kept_until.max(client.until);
        move_group(&mut self.by_end, id, client.until, kept_until);
        *client = Client { changed_in: slot, until: kept_until, replies: Replies::new(number, 1) };
        *content = changed(*content, before, client.digest(id));

        Admission::Run(Admitted {
            id,
            replies: &mut client.replies,
            content,
            holdings: &mut self.holdings,
            mark: KEYED,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::GROUP_MS;
    use super::*;
    use crate::kv::testing::{ClientLog, put};
    use synod_proto::kv::command::{Applied, Op};

    const REUSED: Applied = Applied::Refused(Refusal::NumberReused);

    /// Applies a write of client 1 that may run for another second. Without a low mark, it has an idempotency key.
    fn apply(log: &mut ClientLog, number: u64, low: u64, op: Op) -> Applied {
        let id = 1;
        let valid_until = LogTime(log.now.0 + 1000);
        let writer = if low == 0 {
            Writer::Keyed { id, valid_until }
        } else {
            Writer::Client { id, valid_until }
        };
        log.entry(&[Command { writer, number, low, op }]).remove(0)
    }

    #[test]
    fn a_key_gives_its_first_reply_for_a_minute_and_is_then_forgotten() {
        let mut log = ClientLog::new();
        let first = apply(&mut log, 1 << 60, 0, put("k", "a"));
        log.now.0 += KEY_KEPT_MS + GRACE_MS;
        assert_eq!(apply(&mut log, 1 << 60, 0, put("k", "a")), first);
        assert_eq!(apply(&mut log, 7, 0, put("k", "b")), REUSED);
        assert_eq!(log.state.revision(), 1);
        log.now.0 += GROUP_MS + 1;
        log.entry(&[]);
        assert_eq!((log.state.clients().len(), log.state.clients().bytes()), (0, 0));
        assert_eq!(log.state.clients().content(), 0);
        assert!(matches!(apply(&mut log, 7, 0, put("k", "b")), Applied::Done(_)));
    }

    #[test]
    fn an_ordinary_client_can_neither_read_nor_drop_nor_supply_the_reply() {
        let mut log = ClientLog::new();
        let first = apply(&mut log, 7, 0, put("k", "a"));
        assert_eq!(apply(&mut log, 7, 7, Op::Settle), REUSED);
        assert_eq!(apply(&mut log, 8, 8, put("k", "b")), REUSED);
        assert_eq!(apply(&mut log, 7, 0, put("k", "a")), first);

        let mut log = ClientLog::new();
        apply(&mut log, 7, 7, put("other", "b"));
        assert_eq!(apply(&mut log, 7, 0, put("k", "a")), REUSED);
    }
}
