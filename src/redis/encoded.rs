//! Units that are written straight into their [encoded form](crate::program), and outcomes that are read in place.
//!
//! A connection only passes words on to the leader and replies on to its client, so it needs no copy of its own of either.
//!
//! Not here: the head of a program, and decoding its units (`program`).

use crate::program::{
    FORMAT, OUTCOME_ABORTED, OUTCOME_BLOCKED, OUTCOME_COMMITTED, OUTCOME_NEEDS_SCRIPT, OUTCOME_NEEDS_SPACE,
    OUTCOME_REPLY, Outcome, UNIT_COMMAND, UNIT_TRANSACTION,
};
use bytes::{Bytes, BytesMut};
use synod_proto::wire::bytes::{DecodeError, Reader};

/// The bytes before the words of a command: its database and its tag.
const COMMAND_HEAD_BYTES: usize = 2;

/// A list of byte strings whose lengths have been checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Strings<'a> {
    count: u32,
    /// The encoded strings, which may be followed by bytes that are not part of the list.
    bytes: &'a [u8],
}

/// The commands of a transaction.
#[derive(Debug, Default)]
pub struct Commands {
    count: usize,
    bytes: BytesMut,
}

/// An [`Outcome`] within the reply of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Outcome` explains them")]
pub enum OutcomeRef<'a> {
    Reply(&'a [u8]),
    Committed(Strings<'a>),
    Aborted,
    Blocked(Strings<'a>),
    NeedsScript(&'a [u8]),
    NeedsSpace(u32),
}

/// The outcomes in the reply of a program. The caller stops at the first error.
pub struct Outcomes<'a> {
    reply: &'a [u8],
    reader: Reader<'a>,
}

/// Appends the unit of one command.
#[inline]
pub fn put_command(db: u8, words: &[&[u8]], out: &mut BytesMut) {
    let [a, b, c, d] = length(words.len());
    out.extend_from_slice(&[db, UNIT_COMMAND, a, b, c, d]);
    for word in words {
        put_string(word, out);
    }
}

/// Appends the unit of a transaction. `watched`: stored keys, each with the revision after which it must not have changed.
pub fn put_transaction<'a>(
    db: u8,
    watched: impl ExactSizeIterator<Item = (&'a [u8], u64)>,
    commands: &Commands,
    out: &mut BytesMut,
) {
    out.extend_from_slice(&[db, UNIT_TRANSACTION]);
    out.extend_from_slice(&length(watched.len()));
    for (key, revision) in watched {
        put_string(key, out);
        out.extend_from_slice(&revision.to_be_bytes());
    }
    out.extend_from_slice(&length(commands.count));
    out.extend_from_slice(&commands.bytes);
}

/// The words of a unit that [`put_command`] has written.
#[inline]
pub fn words_of(unit: &[u8]) -> Strings<'_> {
    Strings::at(&unit[COMMAND_HEAD_BYTES..])
}

#[inline]
fn length(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("a request is far shorter than 4 GiB").to_be_bytes()
}

#[inline]
fn put_string(string: &[u8], out: &mut BytesMut) {
    out.extend_from_slice(&length(string.len()));
    out.extend_from_slice(string);
}

impl<'a> Strings<'a> {
    /// The list at the beginning of `bytes`.
    #[inline]
    fn at(bytes: &'a [u8]) -> Strings<'a> {
        let (count, bytes) = bytes.split_first_chunk().expect("a list begins with its length");
        Strings { count: u32::from_be_bytes(*count), bytes }
    }
}

impl<'a> Iterator for Strings<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.count = self.count.checked_sub(1)?;
        let (length, rest) = self.bytes.split_first_chunk()?;
        let string;
        (string, self.bytes) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some(string)
    }
}

impl Commands {
    /// Adds a command.
    pub fn push(&mut self, words: &[&[u8]]) {
        self.count += 1;
        self.bytes.extend_from_slice(&length(words.len()));
        for word in words {
            put_string(word, &mut self.bytes);
        }
    }

    /// The number of commands.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Adds the commands of another transaction.
    pub fn append(&mut self, later: &Commands) {
        self.count += later.count;
        self.bytes.extend_from_slice(&later.bytes);
    }

    /// Copies of the words of each command.
    pub fn to_words(&self) -> impl Iterator<Item = Vec<Bytes>> {
        let mut rest = &self.bytes[..];
        (0..self.count).map(move |_| {
            let mut strings = Strings::at(rest);
            let words = strings.by_ref().map(Bytes::copy_from_slice).collect();
            rest = strings.bytes;
            words
        })
    }
}

impl<'a> Outcomes<'a> {
    /// Reads what [`Outcome::append_to`] wrote.
    #[inline]
    pub fn of(reply: &'a [u8]) -> Result<Outcomes<'a>, DecodeError> {
        let mut reader = Reader::copying(reply);
        match reader.u8("format")? {
            FORMAT => Ok(Outcomes { reply, reader }),
            byte => Err(DecodeError::Unknown { field: "format", byte }),
        }
    }

    #[inline]
    fn outcome(&mut self) -> Result<OutcomeRef<'a>, DecodeError> {
        Ok(match self.reader.u8("outcome")? {
            OUTCOME_REPLY => OutcomeRef::Reply(self.string()?),
            OUTCOME_COMMITTED => OutcomeRef::Committed(self.strings()?),
            OUTCOME_ABORTED => OutcomeRef::Aborted,
            OUTCOME_BLOCKED => OutcomeRef::Blocked(self.strings()?),
            OUTCOME_NEEDS_SCRIPT => OutcomeRef::NeedsScript(self.string()?),
            OUTCOME_NEEDS_SPACE => OutcomeRef::NeedsSpace(self.reader.u32("reply bytes")?),
            byte => return Err(DecodeError::Unknown { field: "outcome", byte }),
        })
    }

    #[inline]
    fn string(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.reader.u32("length")?;
        self.reader.slice(length as usize, "string")
    }

    fn strings(&mut self) -> Result<Strings<'a>, DecodeError> {
        let count = self.reader.u32("count")?;
        let bytes = &self.reply[self.reply.len() - self.reader.left()..];
        (0..count).try_for_each(|_| self.string().map(drop))?;
        Ok(Strings { count, bytes })
    }
}

impl<'a> Iterator for Outcomes<'a> {
    type Item = Result<OutcomeRef<'a>, DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        (self.reader.left() > 0).then(|| self.outcome())
    }
}

impl OutcomeRef<'_> {
    /// The same outcome, with the strings that `own` makes.
    pub(crate) fn to_outcome(self, own: impl Fn(&[u8]) -> Bytes) -> Outcome {
        match self {
            OutcomeRef::Reply(reply) => Outcome::Reply(own(reply)),
            OutcomeRef::Committed(replies) => Outcome::Committed(replies.map(own).collect()),
            OutcomeRef::Aborted => Outcome::Aborted,
            OutcomeRef::Blocked(words) => Outcome::Blocked(words.map(own).collect()),
            OutcomeRef::NeedsScript(hash) => Outcome::NeedsScript(own(hash)),
            OutcomeRef::NeedsSpace(bytes) => Outcome::NeedsSpace(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::{Body, Program, RedisUnit};

    #[test]
    fn units_that_are_written_in_place_are_those_of_a_program() {
        let words: [&[u8]; 2] = [b"GET", b""];
        let owned = vec![Bytes::from("GET"), Bytes::new()];
        let mut units = BytesMut::new();
        let mut commands = Commands::default();
        put_command(15, &words, &mut units);
        assert!(words_of(&units).eq(words));
        for _ in 0..2 {
            commands.push(&words);
        }
        put_transaction(3, [(&b"k"[..], 7)].into_iter(), &commands, &mut units);
        let body = Body::Transaction { watched: vec![("k".into(), 7)], commands: commands.to_words().collect() };
        assert_eq!(commands.to_words().collect::<Vec<_>>(), [owned.clone(), owned.clone()]);
        let expected = vec![RedisUnit { db: 15, body: Body::Command(owned) }, RedisUnit { db: 3, body }];
        assert_eq!(Program::decode(&Program::default().encode_with(2, &units)).unwrap().units, expected);
    }

    #[test]
    fn a_reply_that_ends_within_an_outcome_is_an_error() {
        let mut reply = Vec::new();
        Outcome::Committed(vec![":1\r\n".into(), "+OK\r\n".into()]).append_to(&mut reply);
        for length in 2..reply.len() {
            assert!(matches!(Outcomes::of(&reply[..length]).unwrap().next(), Some(Err(_))), "{length}");
        }
    }
}
