//! The digest that replicas compare at equal slots. It covers every applied entry and its effects. So two nodes that
//! differ in either have different digests from then on.
//!
//! The digest is a 64-bit mix and not a cryptographic hash: it detects bugs and memory errors, not attacks. Each word
//! goes through `state = xorshift((state ^ word) * odd)`, which is a bijection of the state. So a difference never
//! disappears as long as the later words are equal.
//!
//! A second digest covers only the content (`data::content`). From version 5 on, this digest takes that one after each
//! command. It then hashes only the commands that were refused, or that published a message.

use synod_paxos::{Ballot, Configuration};
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{
    Answer, Applied, Command, Done, Expect, Op, Previous, Refusal, SessionRef, Stamp, Versioned, Writer,
};
use synod_proto::kv::txn::{Action, ActionAnswer, Condition, Test, Ttl, Txn, TxnAnswer};
use synod_proto::wire::bytes::{self, Field};

/// 2^64 divided by the golden ratio, made odd: the usual multiplier of Fibonacci hashing.
pub(super) const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A running digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Default for Digest {
    fn default() -> Digest {
        // Any number except zero, which words of zero would not change. These are the first bits of the fraction of pi.
        Digest(0x243f_6a88_85a3_08d3)
    }
}

impl Digest {
    /// Continues from a value.
    pub(crate) fn resume(value: u64) -> Digest {
        Digest(value)
    }

    /// The current value.
    pub(crate) fn value(self) -> u64 {
        self.0
    }

    /// Adds one word.
    pub(crate) fn word(&mut self, word: u64) {
        let mixed = (self.0 ^ word).wrapping_mul(MULTIPLIER);
        // The multiplication carries only upwards; the shift brings the high bits down again.
        self.0 = mixed ^ (mixed >> 32);
    }

    /// Adds a byte string with its length, so that two strings in a row cannot be read as others. Eight bytes form a
    /// word, and the last word is filled with zeros.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let (chunks, rest) = bytes.as_chunks();
        let mut mixed = (self.0 ^ bytes.len() as u64).wrapping_mul(MULTIPLIER);

        let add = |mixed, chunk: &[u8; 8]| mix_next(mixed, u64::from_be_bytes(*chunk));
        let (blocks, chunks) = chunks.as_chunks::<8>(); // the compiler unrolls a loop of fixed length
        mixed = blocks.iter().fold(mixed, |mixed, block| block.iter().fold(mixed, add));
        mixed = chunks.iter().fold(mixed, add);

        // The last word holds the bytes of `rest`. Where possible, they are read as the last eight bytes and shifted
        // into place.
        let end = match bytes.last_chunk() {
            Some(end) => u64::from_be_bytes(*end),
            None => rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        mixed = mix_next(mixed, end.unbounded_shl(64 - 8 * rest.len() as u32));
        self.0 = mixed ^ (mixed >> 32);
    }

    /// As [`Digest::bytes`], for a string of `length` bytes in pieces. All pieces but the last must be whole words.
    pub(crate) fn pieces<'p>(&mut self, length: usize, pieces: impl Iterator<Item = &'p [u8]>) {
        let mut mixed = (self.0 ^ length as u64).wrapping_mul(MULTIPLIER);
        let mut last = [0; 8];
        for piece in pieces {
            let (chunks, rest) = piece.as_chunks();
            mixed = chunks.iter().fold(mixed, |mixed, chunk| mix_next(mixed, u64::from_be_bytes(*chunk)));
            last[..rest.len()].copy_from_slice(rest);
        }

        mixed = mix_next(mixed, u64::from_be_bytes(last));
        self.0 = mixed ^ (mixed >> 32);
    }

    /// Adds the end of a session that expired or was evicted.
    pub(crate) fn gone(&mut self, session: SessionRef) {
        self.word(u64::MAX);
        self.session(session);
    }

    /// Adds the end of the record of a client.
    pub(crate) fn client_gone(&mut self, id: u128) {
        self.word(u64::MAX - 1);
        self.id(id);
    }

    /// Adds the expiry of a key.
    pub(crate) fn key_expired(&mut self, key: &[u8]) {
        self.word(u64::MAX - 2);
        self.bytes(key);
    }

    /// Adds the expiry of the lease with this number.
    pub(crate) fn lease_expired(&mut self, number: u64) {
        self.word(u64::MAX - 7);
        self.word(number);
    }

    /// Adds a change of the version in force.
    pub(crate) fn version(&mut self, version: u16) {
        self.word(u64::MAX - 3);
        self.word(version.into());
    }

    /// Adds a `Config` entry.
    pub(crate) fn configuration(&mut self, next: &Configuration, takes_effect: bool) {
        self.word(u64::MAX - 6);
        self.word(of_encoded(next));
        self.word(takes_effect.into());
    }

    /// Adds the author of the next command.
    pub(crate) fn author(&mut self, author: UserNumber) {
        self.word(u64::MAX - 8);
        self.word(author.0.into());
    }

    /// Adds an entry that is void.
    pub(crate) fn void(&mut self) {
        self.word(u64::MAX - 5);
    }

    /// Adds the stamp of an entry.
    pub(crate) fn stamp(&mut self, stamp: Stamp) {
        self.word(stamp.time.0);
        if stamp.ballot != Ballot::ZERO {
            self.ballot(stamp.ballot);
            self.word(stamp.latest_unix_ms);
        }
    }

    pub(super) fn ballot(&mut self, ballot: Ballot) {
        self.word(ballot.round);
        self.word(ballot.node.0.into());
    }

    pub(super) fn id(&mut self, id: u128) {
        self.word((id >> 64) as u64);
        self.word(id as u64);
    }

    pub(super) fn session(&mut self, session: SessionRef) {
        self.id(session.id);
        self.word(session.opened.0);
    }

    /// Adds a command.
    pub(crate) fn command<B: AsRef<[u8]>>(&mut self, command: &Command<B>) {
        match command.writer {
            Writer::Session(session) => self.session(session),
            Writer::Client { id, valid_until } | Writer::Keyed { id, valid_until } => {
                self.word(u64::MAX - 4);
                self.id(id);
                self.word(valid_until.0);
            }
        }
        self.word(command.number);
        self.word(command.low);
        self.op(&command.op);
    }

    /// Adds the effects of a command. A value in an answer counts with its revisions only, since the command that wrote
    /// it added its bytes.
    pub(crate) fn applied(&mut self, applied: &Applied) {
        let done = match applied {
            Applied::Done(done) => done,
            Applied::Refused(Refusal::SessionExpired) => return self.word(1),
            Applied::Refused(Refusal::NumberForgotten) => return self.word(2),
            Applied::Refused(Refusal::Busy) => return self.word(3),
            Applied::Refused(Refusal::NumberReused) => return self.word(4),
            Applied::Refused(Refusal::TooLate) => return self.word(5),
            Applied::Refused(Refusal::WrongType) => return self.word(6),
            Applied::Refused(Refusal::TooLarge) => return self.word(7),
        };
        self.done(done);
    }

    pub(super) fn done(&mut self, done: &Done) {
        self.word(match &done.answer {
            Answer::Opened { .. } => 10,
            Answer::Closed => 11,
            Answer::Written { previous: Previous::NotAsked } => 12,
            Answer::Written { previous: Previous::Absent } => 13,
            Answer::Written { previous: Previous::Was(_) } => 14,
            Answer::Exists { .. } => 15,
            Answer::NotFound => 16,
            Answer::CasFailed { current: None } => 17,
            Answer::CasFailed { current: Some(_) } => 18,
            Answer::Found(_) => 19,
            Answer::Txn(_) => 20,
            Answer::Page(_) => 21, // only reads have this answer
            Answer::Never => 22,
            Answer::Version(_) => 23,
            Answer::Program(_) => 24,
            Answer::Deleted { .. } => 28,
            Answer::ReplyLost => 25,
            Answer::Elements(_) => 26, // only reads have this answer
        });

        self.word(done.slot.0);
        self.word(done.revision);
        if let Some(Versioned { created, version, .. }) = done.answer.carried() {
            self.word(*created);
            self.word(*version);
        }
        if let Answer::Deleted { keys } = done.answer {
            self.word(keys);
        }
        if let Answer::Txn(answer) = &done.answer {
            self.txn_answer(answer);
        }
    }

    fn txn_answer(&mut self, answer: &TxnAnswer) {
        self.word(u64::from(answer.held) << 32 | answer.answers.len() as u64);
        for answer in &answer.answers {
            match answer {
                ActionAnswer::Done => self.word(1),
                ActionAnswer::Absent => self.word(2),
                ActionAnswer::Found { value, ttl_ms } => {
                    self.word(3);
                    self.word(value.created);
                    self.word(value.version);
                    self.word(ttl_ms.unwrap_or(u64::MAX));
                }
                ActionAnswer::Number(number) => {
                    self.word(4);
                    self.word(number.cast_unsigned());
                }
                ActionAnswer::Decimal(text) => {
                    self.word(5);
                    self.bytes(text);
                }
                ActionAnswer::Length(length) => {
                    self.word(6);
                    self.word(*length);
                }
                ActionAnswer::Failed(error) => self.word(16 + *error as u64),
            }
        }
    }

    fn txn<B: AsRef<[u8]>>(&mut self, txn: &Txn<B>) {
        for length in [txn.conditions.len(), txn.then.len(), txn.otherwise.len()] {
            self.word(length as u64);
        }

        for Condition { key, test } in &txn.conditions {
            self.bytes(key.as_ref());
            match test {
                Test::Absent => self.word(1),
                Test::Exists => self.word(2),
                Test::Value(value) => {
                    self.word(3);
                    self.bytes(value.as_ref());
                }
                Test::Version(version) => {
                    self.word(4);
                    self.word(*version);
                }
                Test::Number { comparison, value } => {
                    self.word(5 | (*comparison as u64) << 8);
                    self.word(value.cast_unsigned());
                }
                Test::Lease => self.word(6),
            }
        }

        for action in txn.actions() {
            self.action(action);
        }
    }

    fn action<B: AsRef<[u8]>>(&mut self, action: &Action<B>) {
        self.bytes(action.key().as_ref());
        match action {
            Action::Get { .. } => self.word(1),
            Action::Put { value, ttl, .. } => {
                self.word(2);
                self.bytes(value.as_ref());
                self.ttl(*ttl);
            }
            Action::Del { .. } => self.word(3),
            Action::Expire { ttl, .. } => {
                self.word(4);
                self.ttl(*ttl);
            }
            Action::Add { by, .. } => {
                self.word(5);
                self.word(by.cast_unsigned());
            }
            Action::AddDecimal { by, .. } => {
                self.word(6);
                self.bytes(by.as_ref());
            }
            Action::Append { suffix, .. } => {
                self.word(7);
                self.bytes(suffix.as_ref());
            }
            Action::SetRange { offset, part, .. } => {
                self.word(8 | u64::from(*offset) << 8);
                self.bytes(part.as_ref());
            }
            Action::Grant { ttl_ms, .. } => {
                self.word(9);
                self.word(*ttl_ms);
            }
            Action::KeepAlive { .. } => self.word(10),
            Action::Revoke { .. } => self.word(11),
            Action::PutWithLease { value, lease, .. } => {
                self.word(12);
                self.bytes(value.as_ref());
                self.bytes(lease.as_ref());
            }
            Action::Attach { lease, .. } => {
                self.word(13);
                self.bytes(lease.as_ref());
            }
        }
    }

    fn ttl(&mut self, ttl: Ttl) {
        let (kind, ms) = match ttl {
            Ttl::Never => (0, 0),
            Ttl::After(ms) => (1, ms),
            Ttl::At(ms) => (2, ms),
            Ttl::Keep => (3, 0),
        };
        self.word(kind);
        self.word(ms);
    }

    fn op<B: AsRef<[u8]>>(&mut self, op: &Op<B>) {
        match op {
            Op::Open => self.word(1),
            Op::Close => self.word(2),
            Op::Put { key, value, if_absent, want_previous } => {
                self.word(3 | u64::from(*if_absent) << 8 | u64::from(*want_previous) << 9);
                self.bytes(key.as_ref());
                self.bytes(value.as_ref());
            }
            Op::Del { key, want_previous } => {
                self.word(4 | u64::from(*want_previous) << 9);
                self.bytes(key.as_ref());
            }
            Op::Cas { key, expect, value, want_previous } => {
                self.word(5 | u64::from(*want_previous) << 9);
                self.bytes(key.as_ref());
                match expect {
                    Expect::Value(expected) => self.bytes(expected.as_ref()),
                    Expect::Version(version) => self.word(*version),
                }
                self.bytes(value.as_ref());
            }
            Op::Txn(txn) => {
                self.word(6);
                self.txn(txn);
            }
            Op::DelPrefix { prefix } => {
                self.word(12);
                self.bytes(prefix.as_ref());
            }
            Op::Settle | Op::Release => self.word(7),
            Op::Load(load) => {
                self.word(10 | u64::from(load.if_absent) << 8 | u64::from(load.kind) << 16);
                self.word(load.continues.map_or(0, u64::from));
                self.bytes(load.key.as_ref());
                self.ttl(load.ttl);
                for (subkey, value) in &load.elements {
                    self.word(of_element(subkey.as_ref(), value.as_ref()));
                }
            }
            Op::Program(_) | Op::LeaderLoad(_) => self.word(8), // never in the log
            Op::Effects(effects) => {
                self.word(9 | u64::from(effects.is_conditional) << 8);
                self.word(effects.base.0);
                self.bytes(effects.encoded.as_ref());
                self.bytes(effects.reply.as_ref().map_or(b"", AsRef::as_ref));
            }
        }
    }
}

/// Mixes like [`Digest::word`], but leaves the shift to the next call, so that the CPU can do it and add that word in parallel.
#[inline(always)]
fn mix_next(mixed: u64, word: u64) -> u64 {
    ((mixed ^ word) ^ (mixed >> 32)).wrapping_mul(MULTIPLIER)
}

/// The digest of an element, whichever collection has it.
pub(super) fn of_element(subkey: &[u8], value: &[u8]) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(subkey);
    digest.bytes(value);
    digest.value()
}

/// The part of something that is hashed as it is encoded, such as a configuration.
pub(crate) fn of_encoded(value: &impl Field) -> u64 {
    let mut encoded = Vec::new();
    value.put(&mut bytes::Writer::new(&mut encoded));
    of_bytes(&encoded)
}

pub(crate) fn of_bytes(bytes: &[u8]) -> u64 {
    let mut digest = Digest::default();
    digest.bytes(bytes);
    digest.value()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(parts: &[&[u8]]) -> u64 {
        let mut digest = Digest::default();
        for part in parts {
            digest.bytes(part);
        }
        digest.value()
    }

    #[test]
    fn strings_that_join_to_the_same_bytes_differ() {
        assert_ne!(digest_of(&[b"ab", b"c"]), digest_of(&[b"a", b"bc"]));
        assert_ne!(digest_of(&[b"a"]), digest_of(&[b"a\0"]));
        assert_ne!(digest_of(&[b""]), digest_of(&[]));
        assert_ne!(digest_of(&[b"", b"a"]), digest_of(&[b"a", b""]));
    }

    #[test]
    fn every_bit_of_a_value_counts() {
        let value = *b"seventeen bytes!!";
        let whole = digest_of(&[&value]);
        for bit in 0..value.len() * 8 {
            let mut flipped = value;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(digest_of(&[&flipped]), whole, "bit {bit}");
        }
    }

    #[test]
    fn the_digest_is_the_same_in_every_build() {
        // Another mix makes nodes of two versions disagree. Change it only together with the version of the format.
        assert_eq!(digest_of(&[b"synod", b""]), 692_847_949_161_408_136);
    }
}
