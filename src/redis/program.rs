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
//! Lists and byte strings begin with their length as a `u32`.

use crate::database;
use crate::encoded::Outcomes;
use crate::reply::Protocol;
use crate::rights::User;
use bytes::Bytes;
use synod_proto::wire::bytes::{DecodeError, Reader, Writer};

pub(crate) const FORMAT: u8 = 1;
const FORMAT_WITH_REPLY_LIMIT: u8 = 2;

pub(crate) const UNIT_COMMAND: u8 = 1;
pub(crate) const UNIT_TRANSACTION: u8 = 2;

pub(crate) const OUTCOME_REPLY: u8 = 1;
pub(crate) const OUTCOME_COMMITTED: u8 = 2;
pub(crate) const OUTCOME_ABORTED: u8 = 3;
pub(crate) const OUTCOME_BLOCKED: u8 = 4;
pub(crate) const OUTCOME_NEEDS_SCRIPT: u8 = 5;
pub(crate) const OUTCOME_NEEDS_SPACE: u8 = 6;

/// Consecutive requests of one connection, with all that is needed to run them at another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The encoding of the replies.
    pub protocol: Protocol,
    /// `None`: everything is allowed.
    pub user: Option<User>,
    /// Scripts that the executor may not know: their SHA-1 in lower-case hexadecimal, and their text.
    pub scripts: Vec<(Bytes, Bytes)>,
    /// The longest reply for which the client's node has reserved memory; `None`: any. Only a leader with
    /// [`ReplyLimits`](synod_proto::versions::Capability::ReplyLimits) can read a program that has a limit.
    pub reply_bytes_max: Option<u32>,
    /// The units, in order.
    pub units: Vec<RedisUnit>,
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
    /// The reply in RESP. For a transaction it is an error, and no command had an effect.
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

impl RedisUnit {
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

impl Program {
    /// The bytes that the engine carries.
    pub fn encode(&self) -> Bytes {
        let mut units = Vec::with_capacity(self.units.iter().map(RedisUnit::encoded_bytes).sum());
        self.units.iter().for_each(|unit| put_unit(unit, &mut Writer::new(&mut units)));
        self.encode_with(self.units.len(), &units)
    }

    /// The same with `count` units that are [encoded](crate::encoded) already, in place of its own.
    pub fn encode_with(&self, count: usize, units: &[u8]) -> Bytes {
        let of_prefixes = |prefixes: &[Bytes]| 4 + prefixes.iter().map(|prefix| 4 + prefix.len()).sum::<usize>();
        let of_user = |user: &User| 4 + user.name.len() + of_prefixes(&user.readable) + of_prefixes(&user.writable);
        let of_scripts: usize = self.scripts.iter().map(|(hash, text)| 8 + hash.len() + text.len()).sum();
        let mut bytes = Vec::with_capacity(16 + self.user.as_ref().map_or(0, of_user) + of_scripts + units.len());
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
        out.length32(self.scripts.len());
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
        let (head, units) = Program::decode_head(bytes)?;
        let units = units.collect::<Result<_, _>>()?;
        Ok(Program { units, ..head })
    }

    /// The program without units, and the units, which are decoded on demand: often only the first of a thousand runs.
    /// The caller stops at the first error.
    pub(crate) fn decode_head(
        bytes: &Bytes,
    ) -> Result<(Program, impl Iterator<Item = Result<RedisUnit, DecodeError>>), DecodeError> {
        let mut reader = Reader::new(bytes);
        let from = &mut reader;
        let reply_bytes_max = match from.u8("format")? {
            FORMAT => None,
            FORMAT_WITH_REPLY_LIMIT => Some(from.u32("longest reply")?),
            byte => return Err(DecodeError::Unknown { field: "format", byte }),
        };
        let protocol = if from.flag("protocol")? { Protocol::Resp3 } else { Protocol::Resp2 };
        let user = match from.flag("user")? {
            true => Some(User {
                name: String::from_utf8_lossy(&take_string(from)?).into_owned(),
                readable: take_strings(from)?,
                writable: take_strings(from)?,
            }),
            false => None,
        };
        let scripts = take_list(from, |from| Ok((take_string(from)?, take_string(from)?)))?;
        let count = from.u32("units")?;
        let mut reader = Some(reader);
        if count == 0 {
            reader.take().map_or(Ok(()), Reader::finish)?;
        }
        let units = (1..=count).map_while(move |number| {
            let unit = take_unit(reader.as_mut()?);
            let end = reader.take_if(|_| number == count).map_or(Ok(()), Reader::finish);
            Some(unit.and_then(|unit| end.map(|()| unit)))
        });
        let head = Program { protocol, user, scripts, reply_bytes_max, units: Vec::new() };
        Ok((head, units))
    }
}

impl Outcome {
    /// Whether no later unit of the program may run.
    pub fn ends_program(&self) -> bool {
        matches!(self, Outcome::Blocked(_) | Outcome::NeedsScript(_) | Outcome::NeedsSpace(_))
    }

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
            Outcome::Committed(all) | Outcome::Blocked(all) => put_strings(all, out),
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
            commands.iter().for_each(|words| put_strings(words, out));
        }
    }
}

fn take_unit(from: &mut Reader<'_>) -> Result<RedisUnit, DecodeError> {
    let db = from.u8("database")?;
    if db >= database::COUNT {
        return Err(DecodeError::Unknown { field: "database", byte: db });
    }
    let body = match from.u8("unit")? {
        UNIT_COMMAND => Body::Command(take_strings(from)?),
        UNIT_TRANSACTION => Body::Transaction {
            watched: take_list(from, |from| Ok((take_string(from)?, from.u64("revision")?)))?,
            commands: take_list(from, take_strings)?,
        },
        byte => return Err(DecodeError::Unknown { field: "unit", byte }),
    };
    Ok(RedisUnit { db, body })
}

fn put_string(bytes: &[u8], out: &mut Writer<'_>) {
    out.length32(bytes.len());
    out.slice(bytes);
}

fn put_strings(strings: &[Bytes], out: &mut Writer<'_>) {
    out.length32(strings.len());
    strings.iter().for_each(|bytes| put_string(bytes, out));
}

fn take_string(from: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    let length = from.u32("length")?;
    from.bytes(length as usize, "string")
}

fn take_strings(from: &mut Reader<'_>) -> Result<Vec<Bytes>, DecodeError> {
    take_list(from, take_string)
}

fn take_list<T>(
    from: &mut Reader<'_>,
    take: fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = from.u32("count")? as usize;
    let mut items = Vec::with_capacity(from.items(count, 4, "count")?);
    for _ in 0..count {
        items.push(take(from)?);
    }
    Ok(items)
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
            scripts: vec![("hash".into(), "return 1".into())],
            reply_bytes_max: Some(70_000),
            units: vec![
                RedisUnit { db: 15, body: Body::Command(words.clone()) },
                RedisUnit { db: 0, body: transaction },
            ],
        };
        let unlimited = Program { reply_bytes_max: None, ..program.clone() };
        assert_eq!(unlimited.encode()[0], FORMAT, "an older leader must be able to read it");
        assert_eq!(Program::decode(&unlimited.encode()), Ok(unlimited));
        let bytes = program.encode();
        assert_eq!(Program::decode(&bytes), Ok(program));
        assert!((0..bytes.len()).all(|length| Program::decode(&bytes.slice(..length)).is_err()));
        let cut = bytes.slice(..bytes.len() - 1);
        let (_, units) = Program::decode_head(&cut).expect("units are decoded on demand");
        assert_eq!(units.map(|unit| unit.is_ok()).collect::<Vec<_>>(), [true, false]);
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
        outcomes.iter().for_each(|outcome| outcome.append_to(&mut bytes));
        let bytes = Bytes::from(bytes);
        assert_eq!(bytes.len(), 1 + outcomes.iter().map(Outcome::encoded_bytes).sum::<usize>());
        assert_eq!(Outcome::decode_all(&bytes), Ok(outcomes));
    }
}
