//! Entry bodies: the contents of a slot, encoded once by the leader that proposes it.
//!
//! Every body begins with `kind u8 | format u8 | stamp u64`. The format says which fields come next:
//! * Format 0 is a batch of another program ([`super::embedding`]). Its bytes follow at once, and Synod cannot apply it.
//! * Format 1 has none.
//! * Format 2 has the leader's Unix time, `u64`. Only batches use it.
//! * Format 3 has `ballot | earliest u64 | latest u64`: the leader's ballot, and two bounds of the Unix time.
//! * Format 4 is a batch of format 3 that ends with an author for each command.
//!
//! The content follows, and depends on the kind:
//! * A batch has `count u32 | commands`, and a no-op has nothing.
//! * A change of the version in force has `version u16`. The one that brings version 9 ends with the first table.
//! * A configuration has its members (`configuration`). It is always of format 3.
//! * A part of a chain has `first slot | last slot | bytes`. It is always of format 3.
//! * A grace has `resumed u64 | due by u64`. It is always of format 3.
//! * The cluster's users and settings have their table (`cluster_config`). They are always of format 3.
//!
//! All kinds, also future ones, begin with the same ten bytes, so a node can store, forward and order an entry of an
//! unknown kind. It cannot apply one. The CRC-32 of a body is computed once, with the body, and is sent and stored
//! beside it.
//!
//! Not here: the layout of a command (`command`); the messages and records that contain bodies (`agreement`,
//! [`super::record`]).

use super::bytes::{ByteString, DecodeError, Field, Reader, Writer};
use super::command;
use crate::cluster_config::ClusterConfig;
use crate::kv::{
    Author, Command, EntryContent, Grace, Part, Stamp, command::KEY_BYTES_MAX, command::SMALL_VALUE_BYTES_MAX,
    txn::SMALL_TXN_BYTES_MAX,
};
use crate::versions::Capability;
use byteorder::{BigEndian, ByteOrder};
use bytes::Bytes;
use std::sync::Arc;
use synod_paxos::{Ballot, Configuration, Entry, EntryKind, LogTime, Slot};

/// Bytes at the start of every body: kind, format and stamp.
pub(crate) const BODY_HEAD_BYTES: usize = 1 + 1 + 8;
/// Bytes before the commands of a batch of format 1.
pub(crate) const BATCH_HEAD_BYTES: usize = BODY_HEAD_BYTES + 4;
/// Bytes of the Unix time in a batch of format 2.
const UNIX_TIME_BYTES: usize = 8;
/// Bytes of the ballot and the two dates in an entry of format 3.
const ORIGIN_BYTES: usize = 10 + 2 * UNIX_TIME_BYTES;
/// Bytes of the largest command of a client before version 4: a `cas` with a key and two values of maximum length.
pub(crate) const COMMAND_BYTES_MAX: usize =
    command::COMMAND_BYTES_MIN + 2 + KEY_BYTES_MAX + 2 * (4 + SMALL_VALUE_BYTES_MAX) + 2;
/// Longest body accepted from the network or the disk. Any legal command fits, and so does the largest batch.
pub const BODY_BYTES_MAX: usize = 3 << 20;
/// Longest body of a batch that is split into a chain: the highest `--redis-bytes`, and the rest of its batch.
pub const CHAIN_BYTES_MAX: usize = (1 << 30) + BODY_BYTES_MAX;
/// Bytes before the content of a part.
const PART_HEAD_BYTES: usize = BODY_HEAD_BYTES + ORIGIN_BYTES + 2 * 8;

const _: () = assert!(
    command::COMMAND_BYTES_MIN + SMALL_TXN_BYTES_MAX <= COMMAND_BYTES_MAX,
    "a transaction is no larger than the largest cas"
);
const _: () =
    assert!(BATCH_HEAD_BYTES + ORIGIN_BYTES + COMMAND_BYTES_MAX <= BODY_BYTES_MAX, "any legal command fits one body");

const KIND_BATCH: u8 = 1;
const KIND_NOOP: u8 = 2;
const KIND_CONFIG: u8 = 3;
const KIND_VERSION: u8 = 4;
const KIND_PART: u8 = 5;
const KIND_GRACE: u8 = 6;
const KIND_CLUSTER_CONFIG: u8 = 7;
/// The format of commands that are not Synod's.
const FORMAT_FOREIGN: u8 = 0;
/// The original format, from version 1 of the protocol.
const FORMAT: u8 = 1;
/// The format of batches from version 2 of the protocol on.
const FORMAT_WITH_TIME: u8 = 2;
/// The format of batches and no-ops from version 3 on.
const FORMAT_WITH_BALLOT: u8 = 3;
/// The format of batches in which a command names its user, from version 5 on.
const FORMAT_WITH_AUTHORS: u8 = 4;

/// Bytes of `command` in a batch.
pub fn command_bytes(command: &Command) -> usize {
    command::encoded_bytes(&command.op)
}

/// A batch under construction. Commands are encoded as they are added.
#[derive(Debug)]
pub struct Batch {
    stamp: LogTime,
    count: u32,
    /// The offset of the command count in `body`.
    count_at: usize,
    body: Vec<u8>,
    /// The encoded authors of the first `authored` commands.
    authors: Vec<u8>,
    authored: u32,
}

impl Batch {
    /// An empty batch with this stamp, with capacity for `room` bytes of commands. `unix_ms`: the Unix time that the
    /// commands see, from version 2 of the protocol on.
    pub fn new(stamp: impl Into<Stamp>, unix_ms: Option<u64>, room: usize) -> Batch {
        let stamp = stamp.into();
        let mut body = Vec::with_capacity(BATCH_HEAD_BYTES + ORIGIN_BYTES + room);
        match unix_ms {
            None => put_head(&mut body, KIND_BATCH, FORMAT, stamp.time),
            Some(unix_ms) if stamp.ballot == Ballot::ZERO => {
                put_head(&mut body, KIND_BATCH, FORMAT_WITH_TIME, stamp.time);
                Writer::new(&mut body).u64(unix_ms);
            }
            Some(unix_ms) => put_head_with_ballot(&mut body, KIND_BATCH, stamp, unix_ms),
        }

        let count_at = body.len();
        Writer::new(&mut body).u32(0); // filled in by `seal`
        Batch { stamp: stamp.time, count: 0, count_at, body, authors: Vec::new(), authored: 0 }
    }

    /// Appends a command.
    pub fn push(&mut self, command: &Command) {
        self.count += 1;
        command::put_command(command, &mut Writer::new(&mut self.body));
    }

    /// Appends a command that came from a client (`entries-decode`).
    ///
    /// # Errors
    /// Why nodes could not decode it. The batch is unchanged.
    pub fn try_push(&mut self, command: &Command) -> Result<(), DecodeError> {
        // Reserve the whole size first. Otherwise the few bytes after a large value would double the buffer.
        self.body.reserve(command_bytes(command));
        command::put_decodable(command, &mut self.body)?;
        self.count += 1;
        Ok(())
    }

    /// Names the user of the command that was appended last.
    ///
    /// # Panics
    /// If that command has an author already, or the batch has no ballot.
    pub fn set_author(&mut self, author: &Author) {
        let is_possible = self.authored < self.count && self.body[1] == FORMAT_WITH_BALLOT;
        assert!(is_possible, "entries-decode: command {} of the batch cannot get an author", self.count);
        self.add_authors(self.count - 1 - self.authored, &Author::NOBODY);
        self.add_authors(1, author);
    }

    fn add_authors(&mut self, count: u32, author: &Author) {
        for _ in 0..count {
            author.put(&mut Writer::new(&mut self.authors));
        }
        self.authored += count;
    }

    /// Bytes of the body so far, without the authors.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    /// The commands that were appended since the body had `bytes` bytes.
    pub fn commands_since(&self, bytes: usize) -> impl Iterator<Item = Command<&[u8]>> {
        let mut from = Reader::copying(&self.body[bytes.max(self.count_at + 4)..]);
        std::iter::from_fn(move || command::take_command(&mut from).ok())
    }

    /// Finishes the entry.
    pub fn seal(mut self) -> Entry {
        BigEndian::write_u32(&mut self.body[self.count_at..], self.count);
        if self.authored > 0 {
            self.add_authors(self.count - self.authored, &Author::NOBODY);
            self.body[1] = FORMAT_WITH_AUTHORS;
            self.body.reserve_exact(self.authors.len());
            self.body.append(&mut self.authors);
        }
        crate::heap::trim(&mut self.body); // the leader keeps the body for peers that catch up
        seal(EntryKind::Batch, self.stamp, self.body)
    }
}

/// An entry of format 1 with these commands, in order.
pub fn batch(stamp: LogTime, commands: &[Command]) -> Entry {
    let mut batch = Batch::new(stamp, None, commands.iter().map(command_bytes).sum());
    for command in commands {
        batch.push(command);
    }
    batch.seal()
}

/// A batch of format 0 with these bytes.
pub(super) fn foreign(bytes: &[u8]) -> Entry {
    let mut body = Vec::with_capacity(BODY_HEAD_BYTES + bytes.len());
    put_head(&mut body, KIND_BATCH, FORMAT_FOREIGN, LogTime(0));
    body.extend_from_slice(bytes);
    seal(EntryKind::Batch, LogTime(0), body)
}

/// A no-op of format 1. It changes nothing except log time.
pub fn noop(stamp: LogTime) -> Entry {
    stamped_noop(stamp.into(), 0)
}

/// A no-op in the format that `stamp` needs. `unix_ms`: the earliest date, which only format 3 holds.
pub fn stamped_noop(stamp: Stamp, unix_ms: u64) -> Entry {
    let mut body = Vec::with_capacity(BODY_HEAD_BYTES + ORIGIN_BYTES);
    match stamp.ballot {
        Ballot::ZERO => put_head(&mut body, KIND_NOOP, FORMAT, stamp.time),
        _ => put_head_with_ballot(&mut body, KIND_NOOP, stamp, unix_ms),
    }
    seal(EntryKind::Noop, stamp.time, body)
}

/// An entry that puts this version of the protocol in force.
pub fn version(stamp: LogTime, version: u16) -> Entry {
    stamped_version(stamp.into(), 0, version, None)
}

/// The same in the format that `stamp` needs. Once version 3 is in force, an entry without a ballot is void.
/// `config` is the first table of users and settings.
pub fn stamped_version(stamp: Stamp, unix_ms: u64, version: u16, config: Option<&ClusterConfig>) -> Entry {
    let mut body = Vec::with_capacity(BODY_HEAD_BYTES + ORIGIN_BYTES + 2);
    match stamp.ballot {
        Ballot::ZERO => put_head(&mut body, KIND_VERSION, FORMAT, stamp.time),
        _ => put_head_with_ballot(&mut body, KIND_VERSION, stamp, unix_ms),
    }
    Writer::new(&mut body).u16(version);
    if let Some(config) = config {
        config.put(&mut Writer::new(&mut body));
    }
    seal(EntryKind::Version, stamp.time, body)
}

/// The entry by which the leader of `ballot` replaces the users and settings. It has no stamp.
pub fn cluster_config(ballot: Ballot, next: &ClusterConfig) -> Entry {
    let stamp = Stamp { ballot, ..Stamp::default() };
    let mut body = Vec::new();
    put_head_with_ballot(&mut body, KIND_CLUSTER_CONFIG, stamp, 0);
    next.put(&mut Writer::new(&mut body));
    seal(EntryKind::ClusterConfig, stamp.time, body)
}

/// The entry by which the leader of `ballot` proposes the next configuration. It has no stamp.
pub fn config(ballot: Ballot, next: &Configuration) -> Entry {
    let stamp = Stamp { ballot, ..Stamp::default() };
    let mut body = Vec::new();
    put_head_with_ballot(&mut body, KIND_CONFIG, stamp, 0);
    next.put(&mut Writer::new(&mut body));
    seal(EntryKind::Config, stamp.time, body)
}

/// The entry by which the leader of `ballot` gives leases their grace. It has no stamp.
pub fn grace(ballot: Ballot, grace: Grace) -> Entry {
    let stamp = Stamp { ballot, ..Stamp::default() };
    let mut body = Vec::new();
    put_head_with_ballot(&mut body, KIND_GRACE, stamp, 0);
    let mut writer = Writer::new(&mut body);
    grace.resumed.put(&mut writer);
    grace.due_by.put(&mut writer);
    seal(EntryKind::Grace, stamp.time, body)
}

/// A part of a chain that the leader of `ballot` proposes. It has no stamp, because the batch in the chain has one.
pub fn part(ballot: Ballot, part: &Part<&[u8]>) -> Entry {
    let stamp = Stamp { ballot, ..Stamp::default() };
    let mut body = Vec::with_capacity(PART_HEAD_BYTES + part.bytes.len());
    put_head_with_ballot(&mut body, KIND_PART, stamp, 0);
    let mut writer = Writer::new(&mut body);
    part.first.put(&mut writer);
    part.last.put(&mut writer);
    writer.slice(part.bytes);
    seal(EntryKind::Part, stamp.time, body)
}

/// Splits `batch`, which is longer than `part_bytes`, into the entries of the slots from `first` on.
pub fn split(batch: &Entry, ballot: Ballot, first: Slot, part_bytes: usize) -> impl Iterator<Item = Entry> {
    let pieces = batch.body.chunks(part_bytes);
    let last = Slot(first.0 + pieces.len() as u64 - 1);
    assert!(first < last && batch.body.len() <= CHAIN_BYTES_MAX, "entries-decode: {batch} is cut at {part_bytes}");
    pieces.map(move |bytes| part(ballot, &Part { first, last, bytes }))
}

/// The batch whose body the parts of a chain have carried.
///
/// # Errors `body` is not the body of a batch of format 3 or 4.
pub fn join(body: Vec<u8>) -> Result<Entry, DecodeError> {
    match take_head(&mut Reader::copying(&body))? {
        (EntryKind::Batch, FORMAT_WITH_BALLOT | FORMAT_WITH_AUTHORS, stamp) => Ok(seal(EntryKind::Batch, stamp, body)),
        _ => Err(DecodeError::Unknown { field: "content of a chain", byte: body[0] }),
    }
}

/// The entry with this encoded body. The kind may be unknown.
///
/// # Errors
/// [`DecodeError::BodyChecksum`] if `crc` does not match the body; other errors if the body is too short.
pub fn parse(body: Bytes, crc: u32) -> Result<Entry, DecodeError> {
    let computed = crc32fast::hash(&body);
    if computed != crc {
        return Err(DecodeError::BodyChecksum { stated: crc, computed });
    }
    let mut reader = Reader::new(&body);
    let (kind, _format, stamp) = take_head(&mut reader)?;
    Ok(Entry { kind, stamp, body, crc })
}

/// The commands of an entry, in order; empty for all kinds but a batch. Keys and values share the
/// memory of the body, so keeping one of them keeps the whole body alive.
///
/// # Errors
/// [`DecodeError::Unknown`] if this version cannot apply the entry; other errors if the body is damaged.
pub fn commands(entry: &Entry) -> Result<Vec<Command>, DecodeError> {
    match content(entry)? {
        EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => Ok(commands),
        EntryContent::Version(..)
        | EntryContent::Config(_)
        | EntryContent::Part(_)
        | EntryContent::Grace(_)
        | EntryContent::ClusterConfig(_) => Ok(Vec::new()),
    }
}

/// The number of commands of an entry, without reading them.
pub fn command_count(entry: &Entry) -> u32 {
    count_and_commands(entry).map_or(0, BigEndian::read_u32)
}

/// The commands of an entry, decoded one at a time, for a reader that wants only a few. Ends at one that is damaged.
pub fn first_commands(entry: &Entry) -> impl Iterator<Item = Command<&[u8]>> {
    let mut from = Reader::copying(count_and_commands(entry).map_or(&[], |bytes| &bytes[4..]));
    (0..command_count(entry)).map_while(move |_| command::take_command(&mut from).ok())
}

/// The rest of a batch's body, beginning with its four-byte command count. `None` if the entry is not a batch.
fn count_and_commands(entry: &Entry) -> Option<&[u8]> {
    let unix_time = match entry.body.get(1) {
        Some(&FORMAT_WITH_TIME) => UNIX_TIME_BYTES,
        Some(&(FORMAT_WITH_BALLOT | FORMAT_WITH_AUTHORS)) => ORIGIN_BYTES,
        _ => 0,
    };
    let is_batch = entry.kind == EntryKind::Batch && entry.body.len() >= BATCH_HEAD_BYTES + unix_time;
    is_batch.then(|| &entry.body[BODY_HEAD_BYTES + unix_time..])
}

/// The content of an entry. To apply the entry, choose borrowed byte strings for `B`: the store copies what it keeps.
pub fn content<'a, B: ByteString<'a>>(entry: &'a Entry) -> Result<EntryContent<B>, DecodeError> {
    decode(entry).map(|(_, content)| content)
}

/// The stamp and the content of an entry: all that the state machine applies.
pub fn decode<'a, B: ByteString<'a>>(entry: &'a Entry) -> Result<(Stamp, EntryContent<B>), DecodeError> {
    let mut reader = Reader::new(&entry.body);
    let (kind, format, time) = take_head(&mut reader)?;
    let mut stamp = Stamp::from(time);

    let unix_ms = match (kind, format) {
        (EntryKind::Batch, FORMAT_WITH_TIME) => Some(reader.count("unix time")?),
        (EntryKind::Unknown(_), _) => None,
        (_, FORMAT_WITH_BALLOT) => Some(take_origin(&mut reader, &mut stamp)?),
        _ => None,
    };

    let content = match (kind, format) {
        (EntryKind::Batch, FORMAT | FORMAT_WITH_TIME | FORMAT_WITH_BALLOT) => {
            EntryContent::Commands { unix_ms, commands: take_commands(&mut reader)? }
        }
        (EntryKind::Batch, FORMAT_WITH_AUTHORS) => {
            let unix_ms = take_origin(&mut reader, &mut stamp)?;
            let commands = take_commands(&mut reader)?;
            let authors = take_authors(&mut reader, commands.len())?;
            EntryContent::Authored { unix_ms, commands, authors }
        }
        (EntryKind::Noop, FORMAT | FORMAT_WITH_BALLOT) => EntryContent::Commands { unix_ms, commands: Vec::new() },
        (EntryKind::Version, FORMAT | FORMAT_WITH_BALLOT) => take_version(&mut reader)?,
        (EntryKind::ClusterConfig, FORMAT_WITH_BALLOT) => {
            EntryContent::ClusterConfig(Arc::new(ClusterConfig::take(&mut reader, "table")?))
        }
        (EntryKind::Config, FORMAT_WITH_BALLOT) => {
            EntryContent::Config(Arc::new(Configuration::take(&mut reader, "configuration")?))
        }
        (EntryKind::Part, FORMAT_WITH_BALLOT) => EntryContent::Part(take_part(&mut reader)?),
        (EntryKind::Grace, FORMAT_WITH_BALLOT) => EntryContent::Grace(take_grace(&mut reader)?),
        (EntryKind::Unknown(byte), _) => return Err(unknown_kind(byte)),
        (_, byte) => {
            let field = "entry format";
            return Err(DecodeError::Unknown { field, byte });
        }
    };

    reader.finish()?;
    Ok((stamp, content))
}

/// Reads the fields of format 3 into `stamp`, and returns the earliest date.
fn take_origin(reader: &mut Reader<'_>, stamp: &mut Stamp) -> Result<u64, DecodeError> {
    let field = "entry ballot";
    stamp.ballot = Ballot::take(reader, field)?;
    if stamp.ballot == Ballot::ZERO {
        return Err(DecodeError::OutOfRange { field, value: 0 });
    }
    let earliest = reader.count("earliest unix time")?;
    stamp.latest_unix_ms = reader.count("latest unix time")?;
    Ok(earliest)
}

fn take_part<'a, B: ByteString<'a>>(reader: &mut Reader<'a>) -> Result<Part<B>, DecodeError> {
    let first = Slot::take(reader, "first slot")?;
    let last = Slot::take(reader, "last slot")?;
    if last <= first {
        return Err(DecodeError::OutOfRange { field: "last slot", value: last.0 });
    }
    Ok(Part { first, last, bytes: B::take(reader, reader.left(), "part")? })
}

fn take_version<B>(reader: &mut Reader<'_>) -> Result<EntryContent<B>, DecodeError> {
    let version = reader.u16("version")?;
    if !Capability::ClusterConfig.is_in(version) || reader.left() == 0 {
        return Ok(EntryContent::Version(version, None));
    }
    Ok(EntryContent::Version(version, Some(Arc::new(ClusterConfig::take(reader, "table")?))))
}

fn take_grace(reader: &mut Reader<'_>) -> Result<Grace, DecodeError> {
    Ok(Grace { resumed: LogTime::take(reader, "resumed")?, due_by: LogTime::take(reader, "due by")? })
}

fn unknown_kind(byte: u8) -> DecodeError {
    let field = "entry kind";
    DecodeError::Unknown { field, byte }
}

fn take_commands<'a, B: ByteString<'a>>(reader: &mut Reader<'a>) -> Result<Vec<Command<B>>, DecodeError> {
    let count = reader.u32("command count")? as usize;
    let count = reader.items(count, command::COMMAND_BYTES_MIN, "command count")?;
    let mut commands = Vec::with_capacity(count);
    for _ in 0..count {
        commands.push(command::take_command(reader)?);
    }
    Ok(commands)
}

fn take_authors(reader: &mut Reader<'_>, count: usize) -> Result<Vec<Author>, DecodeError> {
    let mut authors = Vec::with_capacity(count);
    for _ in 0..count {
        authors.push(Author::take(reader, "author")?);
    }
    match count {
        0 => Err(DecodeError::OutOfRange { field: "command count", value: 0 }),
        _ => Ok(authors),
    }
}

fn put_head(body: &mut Vec<u8>, kind: u8, format: u8, stamp: LogTime) {
    let mut writer = Writer::new(body);
    writer.u8(kind);
    writer.u8(format);
    stamp.put(&mut writer);
}

fn put_head_with_ballot(body: &mut Vec<u8>, kind: u8, stamp: Stamp, earliest_unix_ms: u64) {
    put_head(body, kind, FORMAT_WITH_BALLOT, stamp.time);
    let mut writer = Writer::new(body);
    stamp.ballot.put(&mut writer);
    writer.u64(earliest_unix_ms);
    writer.u64(stamp.latest_unix_ms);
}

fn take_head(reader: &mut Reader<'_>) -> Result<(EntryKind, u8, LogTime), DecodeError> {
    let kind = match reader.u8("entry kind")? {
        // Unwritten space on disk reads as zeros and must not decode as an entry.
        0 => {
            return Err(unknown_kind(0));
        }
        KIND_BATCH => EntryKind::Batch,
        KIND_NOOP => EntryKind::Noop,
        KIND_CONFIG => EntryKind::Config,
        KIND_VERSION => EntryKind::Version,
        KIND_PART => EntryKind::Part,
        KIND_GRACE => EntryKind::Grace,
        KIND_CLUSTER_CONFIG => EntryKind::ClusterConfig,
        other => EntryKind::Unknown(other),
    };

    let format = reader.u8("entry format")?;
    let stamp = LogTime::take(reader, "stamp")?;
    Ok((kind, format, stamp))
}

fn seal(kind: EntryKind, stamp: LogTime, body: Vec<u8>) -> Entry {
    let crc = crc32fast::hash(&body);
    Entry { kind, stamp, body: Bytes::from(body), crc }
}

impl Field for Entry {
    fn put(&self, out: &mut Writer<'_>) {
        out.length32(self.body.len());
        out.u32(self.crc);
        out.slice(&self.body);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let length = from.u32("body length")?;
        let crc = from.u32("body crc")?;
        // `entries-own-their-memory`: a slice would keep the whole input buffer alive, and no bound counts that.
        let body = Bytes::copy_from_slice(&from.bytes(checked_length(length)?, field)?);
        parse(body, crc)
    }
}

/// Checks the length of a body that was read from outside.
///
/// # Errors
/// [`DecodeError::OutOfRange`] above [`BODY_BYTES_MAX`].
pub(super) fn checked_length(length: u32) -> Result<usize, DecodeError> {
    match length as usize {
        length if length <= BODY_BYTES_MAX => Ok(length),
        length => Err(DecodeError::OutOfRange { field: "body length", value: length as u64 }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Expect, Op, SessionRef, UserNumber};

    fn command(op: Op) -> Command {
        Command { writer: SessionRef { id: 7, opened: Slot(1) }.into(), number: 2, low: 1, op }
    }

    #[test]
    fn a_batch_round_trips_and_has_the_computed_length() {
        let commands_in = [
            command(Op::Open),
            command(Op::Close),
            command(Op::Put {
                key: Bytes::from_static(b"k"),
                value: Bytes::new(),
                if_absent: true,
                want_previous: false,
            }),
            command(Op::Del { key: Bytes::from_static(b"key"), want_previous: true }),
            command(Op::Cas {
                key: Bytes::from_static(b"k"),
                expect: Expect::Version(9),
                value: Bytes::from_static(b"new"),
                want_previous: false,
            }),
        ];
        let entry = batch(LogTime(5), &commands_in);
        let bytes: usize = commands_in.iter().map(command_bytes).sum();
        assert_eq!(entry.body.len(), BATCH_HEAD_BYTES + bytes);
        let parsed = parse(entry.body.clone(), entry.crc).expect("the body is whole");
        assert_eq!(parsed, entry);
        assert_eq!(commands(&parsed).expect("the batch is whole"), commands_in);
    }

    #[test]
    fn the_largest_legal_command_has_the_length_of_the_constant() {
        let value = Bytes::from(vec![b'v'; SMALL_VALUE_BYTES_MAX]);
        let largest = command(Op::Cas {
            key: Bytes::from(vec![b'k'; KEY_BYTES_MAX]),
            expect: Expect::Value(value.clone()),
            value,
            want_previous: true,
        });
        assert_eq!(command_bytes(&largest), COMMAND_BYTES_MAX);
        assert!(batch(LogTime(1), &[largest]).body.len() <= BODY_BYTES_MAX);
    }

    #[test]
    fn the_parts_of_a_batch_join_to_it_and_to_nothing_else() {
        let ballot = Ballot { round: 3, node: synod_paxos::NodeId(1) };
        let mut whole = Batch::new(Stamp { time: LogTime(5), ballot, latest_unix_ms: 9 }, Some(8), 0);
        whole.push(&command(Op::Close));
        let whole = whole.seal();
        let mut joined = Vec::new();
        for entry in split(&whole, ballot, Slot(7), 30) {
            let Ok((stamp, EntryContent::Part(part))) = decode::<&[u8]>(&entry) else { panic!("{entry}") };
            assert_eq!((stamp.ballot, part.first, part.last), (ballot, Slot(7), Slot(9)));
            assert!(join(entry.body.to_vec()).is_err(), "chains do not nest");
            joined.extend(part.bytes);
        }
        assert_eq!(join(joined), Ok(whole));
        assert!(join(Vec::new()).is_err());
        let alone = part(ballot, &Part { first: Slot(7), last: Slot(7), bytes: b"x" });
        assert_eq!(commands(&alone), Err(DecodeError::OutOfRange { field: "last slot", value: 7 }));
    }

    #[test]
    fn a_known_author_takes_two_bytes_and_a_batch_without_any_takes_none() {
        let ballot = Ballot { round: 3, node: synod_paxos::NodeId(1) };
        let sealed = |authors: &[Author]| {
            let mut batch = Batch::new(Stamp { time: LogTime(5), ballot, latest_unix_ms: 9 }, Some(8), 0);
            for author in authors {
                batch.push(&command(Op::Close));
                if !author.is_nobody() {
                    batch.set_author(author);
                }
            }
            batch.seal()
        };
        // This name, read as a command, would be an OPEN.
        let name = "\0".repeat(33) + "\u{1}";
        let authors = [Author::NOBODY, Author::Number(UserNumber(7)), Author::Name(name.into()), Author::NOBODY];
        let plain = sealed(&[Author::NOBODY; 4]);
        let named = sealed(&authors);
        assert_eq!((plain.body[1], named.body.len()), (FORMAT_WITH_BALLOT, plain.body.len() + 4 * 2 + 1 + 34));
        let found = content::<Bytes>(&named).expect("the batch is whole");
        assert_eq!((found.authors(), found.unix_ms()), (&authors[..], Some(8)));
        assert_eq!((commands(&named), first_commands(&named).count()), (commands(&plain), 4));
        assert_eq!(join(named.body.to_vec()), Ok(named));
        for author in authors {
            assert_eq!(Author::of_principal(&author.to_principal()).unwrap_or(Author::NOBODY), author);
        }
        for principal in [&b""[..], b"\0", b"\0\x01\0", b"\xff\xff\0"] {
            assert_eq!(Author::of_principal(principal), None);
        }
    }

    #[test]
    fn an_entry_of_an_unknown_kind_decodes_but_cannot_be_applied() {
        let mut body = noop(LogTime(8)).body.to_vec();
        body[0] = 200;
        let crc = crc32fast::hash(&body);
        let entry = parse(body.into(), crc).expect("it can be carried");
        assert_eq!(entry.kind, EntryKind::Unknown(200));
        assert_eq!(entry.stamp, LogTime(8));
        assert_eq!(commands(&entry), Err(DecodeError::Unknown { field: "entry kind", byte: 200 }));
    }

    #[test]
    fn a_body_with_a_wrong_checksum_is_refused() {
        let entry = noop(LogTime(1));
        assert!(matches!(parse(entry.body.clone(), entry.crc ^ 1), Err(DecodeError::BodyChecksum { .. })));
        assert!(parse(Bytes::from_static(&[0; 10]), crc32fast::hash(&[0; 10])).is_err(), "zeros are no entry");
    }

    #[test]
    fn a_count_beyond_the_input_is_refused_before_allocating() {
        let mut body = batch(LogTime(1), &[]).body.to_vec();
        body[BODY_HEAD_BYTES..].copy_from_slice(&[0xff; 4]);
        let crc = crc32fast::hash(&body);
        let entry = parse(body.into(), crc).expect("the head is whole");
        assert!(matches!(commands(&entry), Err(DecodeError::OutOfRange { field: "command count", .. })));
    }

    #[test]
    fn a_large_command_takes_no_more_memory_than_its_size() {
        let mut writer = crate::wire::effect::EffectWriter::default();
        writer.push(crate::kv::effect::Effect::Insert { key: b"z", subkey: &[0; 100_000], value: b"" }).unwrap();
        let effects = crate::kv::effect::Effects {
            base: Slot(1),
            is_conditional: false,
            is_divisible: false,
            may_touch_strings: writer.may_touch_strings(),
            encoded: writer.finish(),
            reply: Some(":1".into()),
        };
        let mut batch = Batch::new(LogTime(1), Some(0), 0);
        let writer = crate::kv::Writer::Client { id: 1, valid_until: LogTime(2) };
        batch.try_push(&Command { writer, ..command(Op::Effects(effects)) }).unwrap();
        assert_eq!(batch.body.capacity(), batch.bytes());
    }
}
