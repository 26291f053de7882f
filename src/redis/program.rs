//! Programs, the outcomes of their units, and the encoding of both.
//!
//! The bytes travel between nodes of possibly different builds, and outcomes are kept in the log as replies. Both begin
//! with a format byte.
//!
//! ```text
//! program  = format | RESP3 flag | user? | list of (hash, text) | list of unit
//! format   = 1      or      2 | longest reply u32
//! user?    = flag | name | list of readable prefix | list of writable prefix
//! unit     = database u8 | 1 | words      or      database u8 | 2 | list of (key, revision u64) | list of words
//! outcomes = 1 | (tag u8 | fields)*
//! ```
//!
//! Lists and byte strings begin with their length as a `u32`. Two kinds of `(hash, text)` are no scripts:
//!
//! | hash | text |
//! |---|---|
//! | empty | the client's address |
//! | `receipt:` and the name of a list | a [`ReceiptRequest`]: the id in 32 bytes, then `due_after_ms` in decimal |

use crate::database;
use crate::encoded::Outcomes;
use crate::reply::{Protocol, Reply};
use crate::rights::User;
use bytes::Bytes;
use synod_proto::wire::bytes::{DecodeError, Reader, Writer};

pub(crate) const FORMAT: u8 = 1;
pub(crate) const FORMAT_WITH_REPLY_LIMIT: u8 = 2;

pub(crate) const UNIT_COMMAND: u8 = 1;
pub(crate) const UNIT_TRANSACTION: u8 = 2;

pub(crate) const OUTCOME_REPLY: u8 = 1;
pub(crate) const OUTCOME_COMMITTED: u8 = 2;
pub(crate) const OUTCOME_ABORTED: u8 = 3;
pub(crate) const OUTCOME_BLOCKED: u8 = 4;
pub(crate) const OUTCOME_NEEDS_SCRIPT: u8 = 5;
pub(crate) const OUTCOME_NEEDS_SPACE: u8 = 6;

/// The memory that is kept for the next program: words of each unit, and bytes of the reply.
const KEPT_WORDS: usize = 64;
const KEPT_REPLY_BYTES: usize = 16 << 10;

/// Consecutive requests of one connection, with all that is needed to run them at another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The encoding of the replies.
    pub protocol: Protocol,
    /// `None`: everything is allowed.
    pub user: Option<User>,
    /// The address of the Redis client, for the slow log; empty if it is unknown. `None`: the node has made up the commands.
    pub client: Option<Bytes>,
    /// Scripts that the executor may not know: their SHA-1 in lower-case hexadecimal, and their text. The entries of
    /// `Program::receipt_requests` are among them.
    pub scripts: Vec<(Bytes, Bytes)>,
    /// The longest reply for which the client's node has reserved memory; `None`: any.
    pub reply_bytes_max: Option<u32>,
    /// The units, in order.
    pub units: Vec<RedisUnit>,
}

/// Asks for a [receipt](crate::receipts) if a list is popped. A move needs one for each of its two lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceiptRequest<'a> {
    /// The name of the list within its database.
    pub list: &'a [u8],
    /// The [id](crate::receipts::id) of the receipt.
    pub id: &'a [u8],
    /// The time from the pop until an unconfirmed job returns.
    pub due_after_ms: u64,
}

/// Work that is done atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisUnit {
    /// The selected database, below [`database::COUNT`].
    pub db: u8,
    /// What to run.
    pub body: Body,
}

/// The requests of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The words of one command or script call.
    Command(Vec<Bytes>),
    /// A MULTI block.
    Transaction {
        /// Stored keys, each with the revision after which it must not have changed.
        watched: Vec<(Bytes, u64)>,
        /// The words of each command.
        commands: Vec<Vec<Bytes>>,
    },
}

/// How a unit ended. A program may have fewer outcomes than units: the other units did not run, and are sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The reply of a command, in RESP. A transaction ends this way only with an error, and then none of its commands
    /// had an effect.
    Reply(Bytes),
    /// A transaction ran. The reply of each command, in RESP.
    Committed(Vec<Bytes>),
    /// A transaction did not run, because a watched key has changed.
    Aborted,
    /// A blocking command found nothing, which ends the program. Later attempts use these words, in which XREAD's `$` is
    /// resolved.
    Blocked(Vec<Bytes>),
    /// The unit needs the script with this hash. It had no effect, and ends the program.
    NeedsScript(Bytes),
    /// The unit alone has a reply of this many bytes, above [`Program::reply_bytes_max`]. It was undone, and ends the program.
    NeedsSpace(u32),
}

/// The units of an encoded program, which are decoded on demand: often only the first of a thousand runs.
pub(crate) struct Units<'a> {
    from: Reader<'a>,
    left: u32,
}

/// The reply of a program while it is written. Replies are encoded in place.
#[derive(Debug, Default)]
pub(crate) struct OutcomeWriter(Vec<u8>);

impl RedisUnit {
    /// A unit without words, to decode into.
    pub(crate) const EMPTY: RedisUnit = RedisUnit { db: 0, body: Body::Command(Vec::new()) };

    /// Lets go of the program's bytes, and keeps the memory for the words of a short command.
    pub(crate) fn clear(&mut self) {
        match &mut self.body {
            Body::Command(words) if words.capacity() <= KEPT_WORDS => words.clear(),
            _ => *self = RedisUnit::EMPTY,
        }
    }

    /// An upper bound of the bytes that the unit adds to a program.
    pub fn encoded_bytes(&self) -> usize {
        let of_words = |words: &Vec<Bytes>| 4 + words.iter().map(|word| 4 + word.len()).sum::<usize>();
        match &self.body {
            Body::Command(words) => 2 + of_words(words),
            Body::Transaction { watched, commands } => {
                10 + watched.iter().map(|(key, _)| 12 + key.len()).sum::<usize>()
                    + commands.iter().map(of_words).sum::<usize>()
            }
        }
    }
}

impl ReceiptRequest<'_> {
    /// The length of an id.
    pub(crate) const ID_BYTES: usize = 32;
    const PREFIX: &'static [u8] = b"receipt:";

    /// The request as an entry of [`Program::scripts`].
    pub fn encode(&self) -> (Bytes, Bytes) {
        let text = [self.id, self.due_after_ms.to_string().as_bytes()].concat();
        ([Self::PREFIX, self.list].concat().into(), text.into())
    }

    /// Reads an entry of [`Program::scripts`]. `None`: it is a script.
    pub fn decode<'e>(hash: &'e [u8], text: &'e [u8]) -> Option<ReceiptRequest<'e>> {
        let list = hash.strip_prefix(Self::PREFIX)?;
        let (id, digits) = text.split_at_checked(Self::ID_BYTES)?;
        Some(ReceiptRequest { list, id, due_after_ms: str::from_utf8(digits).ok()?.parse().ok()? })
    }
}

impl Program {
    /// Whether its names come from a Redis client, so that they must stay within their databases. The node's own programs
    /// reach the keys of all databases from database 0, by their stored names.
    #[inline]
    pub(crate) fn is_confined(&self) -> bool {
        self.client.is_some()
    }

    /// The receipts that the program asks for.
    pub(crate) fn receipt_requests(&self) -> impl Iterator<Item = ReceiptRequest<'_>> {
        self.scripts.iter().filter_map(|(hash, text)| ReceiptRequest::decode(hash, text))
    }

    /// The bytes that the engine carries.
    pub fn encode(&self) -> Bytes {
        let mut units = Vec::with_capacity(self.units.iter().map(RedisUnit::encoded_bytes).sum());
        for unit in &self.units {
            put_unit(unit, &mut Writer::new(&mut units));
        }
        self.encode_with(self.units.len(), &units)
    }

    /// Encodes the program with `count` units that are [encoded](crate::encoded) already, in place of its own.
    pub fn encode_with(&self, count: usize, units: &[u8]) -> Bytes {
        let of_prefixes = |prefixes: &[Bytes]| 4 + prefixes.iter().map(|prefix| 4 + prefix.len()).sum::<usize>();
        let of_user = |user: &User| 4 + user.name.len() + of_prefixes(&user.readable) + of_prefixes(&user.writable);
        let of_scripts: usize = self.scripts.iter().map(|(hash, text)| 8 + hash.len() + text.len()).sum();
        let of_client = self.client.as_ref().map_or(0, |address| 8 + address.len());
        let head_bytes = 16 + self.user.as_ref().map_or(0, of_user) + of_scripts + of_client;
        let mut bytes = Vec::with_capacity(head_bytes + units.len());

        let out = &mut Writer::new(&mut bytes);
        match self.reply_bytes_max {
            None => out.u8(FORMAT),
            Some(bytes) => {
                out.u8(FORMAT_WITH_REPLY_LIMIT);
                out.u32(bytes);
            }
        }
        out.flag(self.protocol == Protocol::Resp3);

        out.flag(self.user.is_some());
        if let Some(user) = &self.user {
            put_string(user.name.as_bytes(), out);
            put_strings(&user.readable, out);
            put_strings(&user.writable, out);
        }

        // The client's address travels in the list of scripts, as an entry with an empty hash.
        out.length32(self.scripts.len() + usize::from(self.client.is_some()));
        if let Some(address) = &self.client {
            out.length32(0);
            put_string(address, out);
        }
        for (hash, text) in &self.scripts {
            put_string(hash, out);
            put_string(text, out);
        }

        out.length32(count);
        out.slice(units);
        bytes.into()
    }

    /// Reads what [`Program::encode`] wrote. The words share `bytes`.
    pub fn decode(bytes: &Bytes) -> Result<Program, DecodeError> {
        let (mut program, mut units) = Program::decode_head(bytes)?;
        while !units.is_empty() {
            let mut unit = RedisUnit::EMPTY;
            units.take_into(&mut unit)?;
            program.units.push(unit);
        }
        Ok(program)
    }

    /// The program without its units, and the units.
    pub(crate) fn decode_head(bytes: &Bytes) -> Result<(Program, Units<'_>), DecodeError> {
        let mut reader = Reader::new(bytes);
        let from = &mut reader;
        let reply_bytes_max = match from.u8("format")? {
            FORMAT => None,
            FORMAT_WITH_REPLY_LIMIT => Some(from.u32("longest reply")?),
            byte => return Err(DecodeError::Unknown { field: "format", byte }),
        };
        let protocol = if from.flag("protocol")? { Protocol::Resp3 } else { Protocol::Resp2 };

        let user = if from.flag("user")? {
            Some(User {
                name: String::from_utf8_lossy(&take_string(from)?).into_owned(),
                readable: take_strings(from)?,
                writable: take_strings(from)?,
            })
        } else {
            None
        };

        let mut client = None;
        let mut scripts = Vec::new();
        for _ in 0..from.u32("count")? {
            // An entry with an empty hash is the client's address.
            match from.u32("length")? {
                0 => client = Some(take_string(from)?),
                length => scripts.push((from.bytes(length as usize, "string")?, take_string(from)?)),
            }
        }

        let units = Units { left: from.u32("units")?, from: reader };
        units.check_end()?;
        Ok((Program { protocol, user, client, scripts, reply_bytes_max, units: Vec::new() }, units))
    }
}

impl Units<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Decodes the next unit into an empty one. No unit follows an error.
    pub(crate) fn take_into(&mut self, unit: &mut RedisUnit) -> Result<(), DecodeError> {
        let left = std::mem::take(&mut self.left);
        take_unit(&mut self.from, unit)?;
        self.left = left - 1;
        self.check_end()
    }

    fn check_end(&self) -> Result<(), DecodeError> {
        match self.from.left() {
            count @ 1.. if self.is_empty() => Err(DecodeError::TrailingBytes { count }),
            _ => Ok(()),
        }
    }
}

impl OutcomeWriter {
    /// The length before the first outcome.
    pub(crate) const EMPTY_BYTES: usize = 1;

    /// Begins the reply of a program.
    pub(crate) fn begin(&mut self) {
        self.0.clear();
        self.0.push(FORMAT);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Drops what was written after the first `length` bytes.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.0.truncate(length);
    }

    pub(crate) fn push(&mut self, outcome: &Outcome) {
        outcome.append_to(&mut self.0);
    }

    /// Adds an [`Outcome::Reply`].
    pub(crate) fn push_reply(&mut self, reply: &Reply, protocol: Protocol) {
        self.0.push(OUTCOME_REPLY);
        self.push_item(reply, protocol);
    }

    /// Begins an [`Outcome::Committed`]. `count` calls of [`OutcomeWriter::push_item`] must follow.
    pub(crate) fn begin_committed(&mut self, count: usize) {
        self.0.push(OUTCOME_COMMITTED);
        Writer::new(&mut self.0).length32(count);
    }

    pub(crate) fn push_item(&mut self, reply: &Reply, protocol: Protocol) {
        // Reserve all space at once. Otherwise the line end after a large string would double the buffer.
        self.0.reserve(32 + reply.bytes());
        self.0.extend_from_slice(&[0; 4]);
        let start = self.0.len();
        reply.write(protocol, &mut self.0);
        // An overflow does no harm, because the caller undoes any unit whose reply is anywhere near 4 GiB.
        let length = u32::try_from(self.0.len() - start).unwrap_or(u32::MAX);
        self.0[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }

    /// The reply, with little spare capacity; `None`: it has no outcome.
    pub(crate) fn finish(&mut self) -> Option<Vec<u8>> {
        let mut reply = if self.0.capacity() > KEPT_REPLY_BYTES {
            std::mem::take(&mut self.0)
        } else {
            self.0.clone()
        };
        synod_proto::heap::trim(&mut reply);
        (reply.len() > OutcomeWriter::EMPTY_BYTES).then_some(reply)
    }
}

impl Outcome {
    /// The bytes that the outcome adds to the program's reply.
    pub fn encoded_bytes(&self) -> usize {
        match self {
            Outcome::Reply(bytes) | Outcome::NeedsScript(bytes) => 5 + bytes.len(),
            Outcome::Committed(all) | Outcome::Blocked(all) => {
                5 + all.iter().map(|bytes| 4 + bytes.len()).sum::<usize>()
            }
            Outcome::Aborted => 1,
            Outcome::NeedsSpace(_) => 5,
        }
    }

    /// Adds it to the reply of a program, which is empty at first.
    pub fn append_to(&self, reply: &mut Vec<u8>) {
        let is_first = reply.is_empty();
        reply.reserve(usize::from(is_first) + self.encoded_bytes());
        let out = &mut Writer::new(reply);
        if is_first {
            out.u8(FORMAT);
        }

        out.u8(match self {
            Outcome::Reply(_) => OUTCOME_REPLY,
            Outcome::Committed(_) => OUTCOME_COMMITTED,
            Outcome::Aborted => OUTCOME_ABORTED,
            Outcome::Blocked(_) => OUTCOME_BLOCKED,
            Outcome::NeedsScript(_) => OUTCOME_NEEDS_SCRIPT,
            Outcome::NeedsSpace(_) => OUTCOME_NEEDS_SPACE,
        });

        match self {
            Outcome::Reply(bytes) | Outcome::NeedsScript(bytes) => put_string(bytes, out),
            Outcome::Committed(strings) | Outcome::Blocked(strings) => put_strings(strings, out),
            Outcome::Aborted => {}
            Outcome::NeedsSpace(bytes) => out.u32(*bytes),
        }
    }

    /// Reads what [`Outcome::append_to`] wrote.
    pub fn decode_all(bytes: &Bytes) -> Result<Vec<Outcome>, DecodeError> {
        Outcomes::of(bytes)?.map(|outcome| Ok(outcome?.to_outcome(|string| bytes.slice_ref(string)))).collect()
    }
}

fn put_unit(unit: &RedisUnit, out: &mut Writer<'_>) {
    out.u8(unit.db);
    match &unit.body {
        Body::Command(words) => {
            out.u8(UNIT_COMMAND);
            put_strings(words, out);
        }
        Body::Transaction { watched, commands } => {
            out.u8(UNIT_TRANSACTION);
            out.length32(watched.len());
            for (key, revision) in watched {
                put_string(key, out);
                out.u64(*revision);
            }
            out.length32(commands.len());
            for words in commands {
                put_strings(words, out);
            }
        }
    }
}

fn take_unit(from: &mut Reader<'_>, unit: &mut RedisUnit) -> Result<(), DecodeError> {
    unit.db = from.u8("database")?;
    if unit.db >= database::COUNT {
        return Err(DecodeError::Unknown { field: "database", byte: unit.db });
    }

    match (from.u8("unit")?, &mut unit.body) {
        (UNIT_COMMAND, Body::Command(words)) => take_items(from, take_string, words)?,
        (UNIT_COMMAND, body) => *body = Body::Command(take_strings(from)?),
        (UNIT_TRANSACTION, body) => {
            let watched = take_list(from, |from| Ok((take_string(from)?, from.u64("revision")?)))?;
            *body = Body::Transaction { watched, commands: take_list(from, take_strings)? };
        }
        (byte, _) => return Err(DecodeError::Unknown { field: "unit", byte }),
    }
    Ok(())
}

fn put_string(bytes: &[u8], out: &mut Writer<'_>) {
    out.length32(bytes.len());
    out.slice(bytes);
}

fn put_strings(strings: &[Bytes], out: &mut Writer<'_>) {
    out.length32(strings.len());
    for bytes in strings {
        put_string(bytes, out);
    }
}

#[inline(always)]
fn take_string(from: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    let length = from.u32("length")?;
    from.bytes(length as usize, "string")
}

fn take_strings(from: &mut Reader<'_>) -> Result<Vec<Bytes>, DecodeError> {
    take_list(from, take_string)
}

fn take_list<T>(
    from: &mut Reader<'_>,
    take: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut items = Vec::new();
    take_items(from, take, &mut items)?;
    Ok(items)
}

#[inline]
fn take_items<T>(
    from: &mut Reader<'_>,
    take: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
    items: &mut Vec<T>,
) -> Result<(), DecodeError> {
    let count = from.u32("count")? as usize;
    items.reserve_exact(from.items(count, 4, "count")?);
    for _ in 0..count {
        items.push(take(from)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_outcomes_are_decoded_as_encoded() {
        let words = vec![Bytes::from("GET"), Bytes::new()];
        let transaction = Body::Transaction { watched: vec![("k".into(), 7)], commands: vec![words.clone(); 2] };
        let program = Program {
            protocol: Protocol::Resp3,
            user: Some(User { name: "app".into(), readable: vec!["a/".into()], writable: vec![Bytes::new()] }),
            client: Some("10.0.0.7:4000".into()),
            scripts: vec![("hash".into(), "return 1".into())],
            reply_bytes_max: Some(70_000),
            units: vec![
                RedisUnit { db: 15, body: Body::Command(words.clone()) },
                RedisUnit { db: 0, body: transaction },
            ],
        };
        let unlimited = Program { reply_bytes_max: None, ..program.clone() };
        assert_eq!(unlimited.encode()[0], FORMAT);
        assert_eq!(Program::decode(&unlimited.encode()), Ok(unlimited));
        let bytes = program.encode();
        assert_eq!(Program::decode(&bytes), Ok(program));
        assert!((0..bytes.len()).all(|length| Program::decode(&bytes.slice(..length)).is_err()));
        let cut = bytes.slice(..bytes.len() - 1);
        let (_, mut units) = Program::decode_head(&cut).expect("units are decoded on demand");
        assert_eq!([RedisUnit::EMPTY; 2].map(|mut unit| units.take_into(&mut unit).is_ok()), [true, false]);
        assert!(units.is_empty());
        assert!(Program::decode(&[&bytes[..], b"x"].concat().into()).is_err());

        let outcomes = vec![
            Outcome::Reply("+OK\r\n".into()),
            Outcome::Committed(words.clone()),
            Outcome::Aborted,
            Outcome::Blocked(words),
            Outcome::NeedsScript("hash".into()),
            Outcome::NeedsSpace(70_001),
        ];
        let mut bytes = Vec::new();
        for outcome in &outcomes {
            outcome.append_to(&mut bytes);
        }
        let bytes = Bytes::from(bytes);
        assert_eq!(bytes.len(), 1 + outcomes.iter().map(Outcome::encoded_bytes).sum::<usize>());
        assert_eq!(Outcome::decode_all(&bytes), Ok(outcomes));
    }
}
