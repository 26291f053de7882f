//! The numbers of one client's writes, and the replies that are cached for repeats.
//!
//! `kept-replies-are-bounded`: Kept numbers are in `low .. low + IN_FLIGHT_MAX`, and cached replies take at most
//! [`Limits::kept_bytes`].
//!
//! Not here: the tables of sessions ([`super::session`]) and clients ([`super::ClientRecords`]).

use crate::kv::data::content;
use bytes::Bytes;
use std::collections::VecDeque;
use std::num::NonZeroU32;
use synod_paxos::ids::LogTime;
use synod_paxos::rules::Rules;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{
    Answer, Done, Expect, IN_FLIGHT_MAX, KEY_BYTES_MAX, Op, Refusal, SMALL_VALUE_BYTES_MAX, Versioned,
};
use synod_proto::kv::txn::{ACTIONS_MAX, ANSWER_BYTES_MAX, ActionAnswer};

/// Maximum number of bytes of cached replies of one session. Beyond it: [`Refusal::Busy`].
pub const KEPT_BYTES_MAX: usize = 4 << 20;
/// Size of a cached reply without the values that it contains.
pub(crate) const REPLY_OVERHEAD_BYTES: usize = 128;
/// Size of one answer in the reply to a transaction, without its value.
pub(crate) const ACTION_OVERHEAD_BYTES: usize = 64;

/// Bounds on the cached replies of one client.
#[derive(Clone, Copy, Debug)]
struct Limits {
    kept_bytes: usize,
    /// The part of `kept_bytes` that only the lowest outstanding number may use. Otherwise the replies of later numbers
    /// could fill the table for good: they are dropped only after the lowest has ended, and that one would never fit.
    lowest_reserve: usize,
}

/// The reserve fits the largest reply of a session, which carries one value.
const SESSION_LIMITS: Limits =
    Limits { kept_bytes: KEPT_BYTES_MAX, lowest_reserve: SMALL_VALUE_BYTES_MAX + REPLY_OVERHEAD_BYTES };
/// The size of the largest reply to a client, which is that of a transaction.
const CLIENT_REPLY_BYTES_MAX: usize = REPLY_OVERHEAD_BYTES + ACTIONS_MAX * ACTION_OVERHEAD_BYTES + ANSWER_BYTES_MAX;
const CLIENT_LIMITS: Limits = Limits { kept_bytes: 2 * CLIENT_REPLY_BYTES_MAX, lowest_reserve: CLIENT_REPLY_BYTES_MAX };

const _: () = assert!(SESSION_LIMITS.kept_bytes >= 2 * SESSION_LIMITS.lowest_reserve + KEY_BYTES_MAX);

/// The numbers and cached replies of one client.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Replies {
    /// The client awaits none of the numbers below this one. They never run, and are no longer answered. Only rises.
    low: u64,
    /// Cached replies, ascending by number.
    kept: VecDeque<Kept>,
    bytes: usize,
    /// The user whose share of the reply cache these replies count towards.
    owner: UserNumber,
}

/// The reply of a write that ran, for repeats of the write.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Kept {
    pub(in crate::kv) number: u64,
    pub(in crate::kv) mark: RepeatCheck,
    pub(in crate::kv) done: Done,
    /// What it has added to the digest of the content.
    part: u64,
}

/// Distinguishes a repeat of a write from another write with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) enum RepeatCheck {
    /// Version 1: a checksum of the operation. `None`: the reply was loaded from a snapshot, which has no checksums.
    /// Nodes can therefore differ here, so the checksum may decide the reply to a client, but never the effect of an
    /// entry.
    Fingerprint(Option<NonZeroU32>),
    /// Version 2: the time that all copies of a write have in common.
    ValidUntil(LogTime),
}

/// The state of a number in a session.
pub(in crate::kv) enum Verdict {
    New,
    /// A repeat, with the first reply.
    Repeat(Done),
    /// Another write has used the number and got this reply.
    Reuse(Done),
    Refused(Refusal),
}

impl Replies {
    /// No replies, with space for `count`.
    pub(in crate::kv) fn new(low: u64, count: usize) -> Replies {
        Replies { low, kept: VecDeque::with_capacity(count), bytes: 0, owner: UserNumber::NOBODY }
    }

    pub(in crate::kv) fn owner(&self) -> UserNumber {
        self.owner
    }

    /// Call this only through `records::change_owner`, which also updates the totals and the digest.
    pub(in crate::kv) fn set_owner(&mut self, owner: UserNumber) {
        self.owner = owner;
    }

    /// The lowest number that the client still awaits.
    pub(in crate::kv) fn low(&self) -> u64 {
        self.low
    }

    /// Number of cached replies.
    pub(in crate::kv) fn len(&self) -> usize {
        self.kept.len()
    }

    /// Bytes of cached replies.
    pub(in crate::kv) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of the cached replies with numbers below `end`.
    pub(in crate::kv) fn bytes_below(&self, end: u64) -> usize {
        let others = self.kept.iter().rev().take_while(|kept| kept.number >= end);
        self.bytes - others.map(|kept| reply_bytes(&kept.done)).sum::<usize>()
    }

    /// The cached reply at this index.
    pub(in crate::kv) fn get(&self, index: usize) -> Option<&Kept> {
        self.kept.get(index)
    }

    /// The cached reply of this number.
    pub(in crate::kv) fn find(&self, number: u64) -> Option<&Kept> {
        let place = self.kept.binary_search_by_key(&number, |kept| kept.number).ok()?;
        Some(&self.kept[place])
    }

    /// Decides whether a write with this number and fingerprint is new.
    pub(super) fn verdict(&self, number: u64, fingerprint: NonZeroU32, rules: Rules) -> Verdict {
        // `low` is at least 1, so this refuses the number zero, too.
        if number < self.low {
            return Verdict::Refused(Refusal::NumberForgotten);
        }
        if rules.run_writes_once
            && let Some(kept) = self.find(number)
        {
            return match kept.mark {
                RepeatCheck::Fingerprint(Some(first)) if first != fingerprint => Verdict::Reuse(kept.done.clone()),
                _ => Verdict::Repeat(kept.done.clone()),
            };
        }
        if !is_in_span(self.low, number) {
            return Verdict::Refused(Refusal::Busy);
        }
        Verdict::New
    }

    /// Whether there is space for the reply of a new write.
    pub(in crate::kv) fn has_space(&self, number: u64, mark: RepeatCheck, done: &Done) -> bool {
        let limits = match mark {
            RepeatCheck::Fingerprint(_) => SESSION_LIMITS,
            RepeatCheck::ValidUntil(_) => CLIENT_LIMITS,
        };
        let limit = if number == self.low {
            limits.kept_bytes
        } else {
            limits.kept_bytes - limits.lowest_reserve
        };
        self.bytes + reply_bytes(done) <= limit
    }

    /// Keeps the reply of a new write. `part`: its part in the digest of the content. Returns its size.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if there is no space.
    pub(in crate::kv) fn keep(
        &mut self,
        number: u64,
        mark: RepeatCheck,
        done: &Done,
        part: u64,
    ) -> Result<usize, Refusal> {
        assert!(number >= self.low, "run-writes-once: number {number} runs, and all below {} are settled", self.low);
        if !self.has_space(number, mark, done) {
            return Err(Refusal::Busy);
        }

        let bytes = reply_bytes(done);
        let done = done.clone();
        let kept = Kept { number, mark, done, part };
        if self.kept.back().is_none_or(|last| last.number < number) {
            self.kept.push_back(kept);
        } else {
            let place = self.kept.partition_point(|kept| kept.number < number);
            self.kept.insert(place, kept);
        }
        self.bytes += bytes;

        assert!(self.kept.len() as u64 <= IN_FLIGHT_MAX, "kept-replies-are-bounded: {} replies kept", self.kept.len());
        Ok(bytes)
    }

    /// Drops the replies below `low`. Returns their part in the digest of the content.
    pub(super) fn raise_low(&mut self, low: u64) -> u64 {
        // The low mark never falls, although a late copy of a command carries an older one.
        self.low = self.low.max(low);

        let mut dropped: u64 = 0;
        while let Some(kept) = self.kept.front() {
            if kept.number >= self.low {
                break;
            }
            dropped = dropped.wrapping_add(kept.part);
            self.bytes -= reply_bytes(&kept.done);
            self.kept.pop_front();
        }

        assert!(
            !self.kept.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a kept reply",
            self.bytes
        );
        dropped
    }

    /// Loads a cached reply from a snapshot. Returns false if the client cannot have it.
    pub(in crate::kv) fn load(&mut self, number: u64, mark: RepeatCheck, done: Done, part: u64) -> bool {
        let is_ascending = self.kept.back().is_none_or(|last| last.number < number);
        let is_in_range = number >= self.low && is_in_span(self.low, number);
        if !is_ascending || !is_in_range {
            return false;
        }
        self.bytes += reply_bytes(&done);
        self.kept.push_back(Kept { number, mark, done, part });
        true
    }

    /// The part of the replies and their owner in the digest of the content.
    pub(in crate::kv) fn digest(&self, id: u128) -> u64 {
        self.kept.iter().fold(content::of_owner(id, self.owner), |sum, kept| sum.wrapping_add(kept.digest(id)))
    }
}

impl Kept {
    /// Loads into the CPU cache the memory that is accessed when this reply is dropped. The result has no meaning.
    pub(in crate::kv) fn touch(&self) -> u64 {
        let reply = match &self.done.answer {
            Answer::Program(reply) => reply.first().copied(),
            _ => None,
        };
        self.number ^ self.part ^ u64::from(reply.unwrap_or(0))
    }

    /// Its part in the digest of the content, computed again.
    pub(in crate::kv) fn digest(&self, id: u128) -> u64 {
        content::of_reply(id, self.number, self.mark.valid_until(), &self.done)
    }
}

impl RepeatCheck {
    /// The time in the mark of a write of version 2.
    pub(in crate::kv) fn valid_until(self) -> Option<LogTime> {
        match self {
            RepeatCheck::Fingerprint(_) => None,
            RepeatCheck::ValidUntil(time) => Some(time),
        }
    }
}

/// Copies a program's reply into a `Bytes` that will be cloned. A short reply takes a single allocation, whereas
/// `Bytes::copy_from_slice` would need a second one for the reference count at the first clone.
pub(in crate::kv) fn shared_copy(reply: &[u8]) -> Bytes {
    let mut short = [0; 32];
    let Some(part) = short.get_mut(..reply.len()) else {
        return Bytes::copy_from_slice(reply);
    };
    part.copy_from_slice(reply);
    let mut copy = Bytes::from_owner(short);
    copy.truncate(reply.len());
    copy
}

/// Whether a client may use `number` while `low` is its lowest outstanding one. The limit applies to the span and not to
/// the count. So the lowest outstanding number always has a place.
pub(super) fn is_in_span(low: u64, number: u64) -> bool {
    number.saturating_sub(low) < IN_FLIGHT_MAX
}

/// A checksum of a write, which shows when a number is reused for another write, except for one pair in four billion.
pub(super) fn fingerprint<B: AsRef<[u8]>>(op: &Op<B>) -> NonZeroU32 {
    let mut hasher = crc32fast::Hasher::new();
    let mut part = |tag: u8, bytes: &[u8]| {
        hasher.update(&(u64::from(tag) << 56 | bytes.len() as u64).to_be_bytes());
        hasher.update(bytes);
    };

    match op {
        Op::Put { key, value, if_absent, want_previous } => {
            part(1 | u8::from(*if_absent) << 4 | u8::from(*want_previous) << 5, key.as_ref());
            part(0, value.as_ref());
        }
        Op::Del { key, want_previous } => part(2 | u8::from(*want_previous) << 5, key.as_ref()),
        Op::Cas { key, expect, value, want_previous } => {
            part(3 | u8::from(*want_previous) << 5, key.as_ref());
            match expect {
                Expect::Value(expected) => part(0, expected.as_ref()),
                Expect::Version(version) => part(1, &version.to_be_bytes()),
            }
            part(0, value.as_ref());
        }
        _ => {} // sessions have no other writes
    }

    NonZeroU32::new(hasher.finalize()).unwrap_or(NonZeroU32::MIN)
}

/// The size that a reply counts towards [`Limits::kept_bytes`]. Values count in full, because only a large value shares
/// its bytes with the map, and only until its key changes.
pub(in crate::kv) fn reply_bytes(done: &Done) -> usize {
    let value_bytes = |carried: Option<&Versioned>| carried.map_or(0, |carried| carried.value.len());
    let answer_bytes = |answer: &ActionAnswer| {
        let decimal = match answer {
            ActionAnswer::Decimal(text) => text.len(),
            ActionAnswer::Done
            | ActionAnswer::Absent
            | ActionAnswer::Found { .. }
            | ActionAnswer::Number(_)
            | ActionAnswer::Length(_)
            | ActionAnswer::Failed(_) => 0,
        };
        ACTION_OVERHEAD_BYTES + decimal + value_bytes(answer.carried())
    };

    let carried_bytes = match &done.answer {
        Answer::Txn(txn) => txn.answers.iter().map(answer_bytes).sum(),
        Answer::Program(reply) => reply.len(),
        answer => value_bytes(answer.carried()),
    };
    REPLY_OVERHEAD_BYTES + carried_bytes
}
