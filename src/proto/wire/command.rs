//! Layout of commands: the same in a batch and, after the deadline, in a REQUEST.
//!
//! `id u128 | opened or valid_until u64 | number u64 | low u64 | op u8 | fields of the op`. The highest bit of the op says
//! that the writer is a client of version 2, without a session. With the low mark 0, it is an idempotency key.
//!
//! Decoding does not limit the sizes of keys and values. [`Request::check`](super::Request::check) refuses those that are
//! too long with an error code, whereas a decoding error would close the client's connection.

use super::bytes::{ByteString, COUNT_MAX, DecodeError, Field, Reader, Writer};
use super::effect::{put_effects, take_effects};
use super::elements::{load_bytes, put_load, take_load};
use super::key_value::{put_key, put_value, take_key, take_value};
use super::request::{WriteBody, WritePart};
use super::txn::{put_txn, take_txn, txn_bytes};
use super::{Request, RequestOp, leader_load};
use crate::kv::{self, Command, Expect, LeaseQuery, Moment, Op, Query, Range, RangeContent, SessionRef};
use bytes::Bytes;
use synod_paxos::{LogTime, Slot};

/// Bytes of the shortest command: OPEN or CLOSE.
pub(super) const COMMAND_BYTES_MIN: usize = SESSION_BYTES + 1;
/// Bytes of session, number and low mark.
const SESSION_BYTES: usize = 16 + 8 + 8 + 8;

/// The low mark that stands for [`kv::Writer::Keyed`].
const KEYED_LOW: u64 = 0;
/// The time limit that makes a settle an [`Op::Release`]. It has long passed, so every version only raises the client's low
/// mark, and then refuses the command.
const RELEASE_VALID_UNTIL: LogTime = LogTime(1);

const OP_OPEN: u8 = 1;
const OP_CLOSE: u8 = 2;
const OP_PUT: u8 = 3;
const OP_DEL: u8 = 4;
const OP_CAS: u8 = 5;
const OP_TXN: u8 = 6;
const OP_SETTLE: u8 = 7;
/// Only in a batch.
const OP_EFFECTS: u8 = 8;
const OP_LOAD: u8 = 9;
const OP_DEL_PREFIX: u8 = 11;
/// Added to the op of a client of version 2.
const OP_OF_CLIENT: u8 = 0x80;
// Ops of requests that are not proposed, so they never occur in a batch.
const OP_GET: u8 = 16;
const OP_GET_STALE: u8 = 17;
const OP_STATUS: u8 = 18;
const OP_QUERY: u8 = 19;
const OP_QUERY_STALE: u8 = 20;
const OP_FINISH_UPGRADE: u8 = 21;
const OP_NODES: u8 = 22;
const OP_WATCH: u8 = 23;
const OP_UNWATCH: u8 = 24;
const OP_MEMBERS: u8 = 25;
const OP_ELEMENTS: u8 = 26;
const OP_INIT: u8 = 27;
const OP_WATCH_EMPTIED: u8 = 29;
const OP_CLUSTER_CONFIG: u8 = 28;
// Ops that only a node may forward, because a program carries the rights of its user.
const OP_PROGRAM: u8 = 32;
const OP_READ_PROGRAM: u8 = 33;
const OP_REPLY_PART: u8 = 34;
const OP_WRITE_PART: u8 = 35;

const QUERY_KEYS: u8 = 1;
const QUERY_RANGE: u8 = 2;
const QUERY_CHANGES: u8 = 3;
const QUERY_LEASES: u8 = 4;
const QUERY_LEASE_KEYS: u8 = 5;
const QUERY_LEASES_OF_KEYS: u8 = 6;
const QUERY_AT: u8 = 7;
const QUERY_REVISION_AT_DATE: u8 = 8;
const QUERY_REVISION_AGO: u8 = 9;

const CONTENT_VALUES: u8 = 1;
const CONTENT_KEYS: u8 = 2;
const CONTENT_COUNT: u8 = 3;
const CONTENT_TAGGED: u8 = 4;
const CONTENT_TRANSITIONS: u8 = 5;
const CONTENT_DETAILS: u8 = 6;
const CONTENT_DETAILED_TRANSITIONS: u8 = 7;

const FLAG_WANT_PREVIOUS: u8 = 1;
const FLAG_IF_ABSENT: u8 = 2;

const EXPECT_VALUE: u8 = 1;
const EXPECT_VERSION: u8 = 2;

/// Bytes of a command with this op.
pub(super) fn encoded_bytes(op: &Op) -> usize {
    COMMAND_BYTES_MIN
        // The numbers are the sizes of the fixed fields: 1 for the flags or a tag, 2 for the length of a key, 4 for
        // that of a value, and 8 for a version.
        + match op {
            Op::Open | Op::Close | Op::Settle | Op::Release => 0,
            Op::Txn(txn) => txn_bytes(txn),
            Op::Load(load) => load_bytes(load),
            Op::LeaderLoad(load) => load_bytes(&load.to_load()),
            Op::Program(program) => 4 + program.len(),
            Op::Effects(effects) => effects.encoded_bytes(),
            Op::Put { key, value, .. } => 1 + 2 + key.len() + 4 + value.len(),
            Op::Del { key, .. } => 1 + 2 + key.len(),
            Op::DelPrefix { prefix } => 2 + prefix.len(),
            Op::Cas { key, expect, value, .. } => {
                let expect = match expect {
                    Expect::Value(old) => 4 + old.len(),
                    Expect::Version(_) => 8,
                };
                1 + 2 + key.len() + 1 + expect + 4 + value.len()
            }
        }
}

pub(super) fn put_command(command: &Command, out: &mut Writer<'_>) {
    put_head(command.writer, command.number, command.low, out);
    put_op(&command.op, op_bit(command.writer), out);
}

/// `entries-decode`: Appends `command` to `body` if nodes of every version can decode it.
///
/// The check runs the real decoder over borrowed bytes, which allocates only for a transaction.
///
/// # Errors
/// Why it cannot be decoded. `body` is unchanged.
pub(super) fn put_decodable(command: &Command, body: &mut Vec<u8>) -> Result<(), DecodeError> {
    let start = body.len();
    put_command(command, &mut Writer::new(body));

    check_decodable(&body[start..]).inspect_err(|_| body.truncate(start))
}

/// Checks that `bytes` decode as exactly one command.
#[inline]
fn check_decodable(bytes: &[u8]) -> Result<(), DecodeError> {
    let mut from = Reader::copying(bytes);
    let head = Head::take(&mut from)?;
    take_after::<&[u8]>(&head, &mut from)?;
    from.finish()
}

pub(super) fn take_command<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Command<B>, DecodeError> {
    take_after(&Head::take_clamped(from)?, from)
}

fn take_after<'a, B: ByteString<'a>>(head: &Head, from: &mut Reader<'a>) -> Result<Command<B>, DecodeError> {
    let byte = from.u8("op")?;
    Ok(Command {
        writer: head.writer(byte),
        number: head.number,
        low: head.low,
        op: match byte {
            _ if byte == OP_OF_CLIENT | OP_EFFECTS => Op::Effects(take_effects(from)?),
            _ if byte == OP_OF_CLIENT | OP_SETTLE => head.settle(),
            _ => take_op(byte, from)?,
        },
    })
}

/// The fields before the op.
struct Head {
    id: u128,
    /// The slot that opened the session, or the time until which a write may run.
    word: u64,
    number: u64,
    low: u64,
}

impl Head {
    fn take(from: &mut Reader<'_>) -> Result<Head, DecodeError> {
        Ok(Head {
            id: from.u128("session id")?,
            word: from.count("session opened")?,
            number: from.count("number")?,
            low: from.count("low")?,
        })
    }

    /// Reads the head of a command in the log, and clamps numbers that are too high. Release 0.2.0 could log a `settle`
    /// with such a number, and then stopped at that entry. No node has applied one, so clamping is safe.
    #[inline]
    fn take_clamped(from: &mut Reader<'_>) -> Result<Head, DecodeError> {
        Ok(Head {
            id: from.u128("session id")?,
            word: from.count("session opened")?,
            number: from.u64("number")?.min(COUNT_MAX),
            low: from.u64("low")?.min(COUNT_MAX),
        })
    }

    /// The op of a settle with this head.
    fn settle<B>(&self) -> Op<B> {
        if self.word == RELEASE_VALID_UNTIL.0 { Op::Release } else { Op::Settle }
    }

    /// The writer that this head names. The op byte says whether it is a session or a client without one.
    fn writer(&self, op: u8) -> kv::Writer {
        if op & OP_OF_CLIENT == 0 {
            return SessionRef { id: self.id, opened: Slot(self.word) }.into();
        }
        let id = self.id;
        let valid_until = LogTime(self.word);
        if self.low == KEYED_LOW {
            kv::Writer::Keyed { id, valid_until }
        } else {
            kv::Writer::Client { id, valid_until }
        }
    }
}

#[inline]
fn put_head(writer: kv::Writer, number: u64, low: u64, out: &mut Writer<'_>) {
    out.u128(writer.id());
    let (word, low) = match writer {
        kv::Writer::Session(session) => (session.opened.0, low),
        kv::Writer::Client { valid_until, .. } => (valid_until.0, low),
        kv::Writer::Keyed { valid_until, .. } => (valid_until.0, KEYED_LOW),
    };
    out.u64(word);
    out.u64(number);
    out.u64(low);
}

fn op_bit(writer: kv::Writer) -> u8 {
    if writer.valid_until().is_some() { OP_OF_CLIENT } else { 0 }
}

/// Encodes the op of a write. `bit` is [`OP_OF_CLIENT`] or 0, and is set in the op's byte.
fn put_op(op: &Op, bit: u8, out: &mut Writer<'_>) {
    match op {
        Op::Open => out.u8(bit | OP_OPEN),
        Op::Close => out.u8(bit | OP_CLOSE),
        Op::Settle | Op::Release => out.u8(bit | OP_SETTLE),
        Op::LeaderLoad(load) => {
            out.u8(bit | OP_LOAD);
            put_load(&load.to_load(), out);
        }
        Op::Load(load) => {
            out.u8(bit | OP_LOAD);
            put_load(load, out);
        }
        Op::Program(program) => {
            out.u8(bit | OP_PROGRAM);
            put_value(program, out);
        }
        Op::Effects(effects) => {
            out.u8(bit | OP_EFFECTS);
            put_effects(effects, out);
        }
        Op::Txn(txn) => {
            out.u8(bit | OP_TXN);
            put_txn(txn, out);
        }
        Op::Put { key, value, if_absent, want_previous } => {
            out.u8(bit | OP_PUT);
            out.u8(flags(*want_previous) | if *if_absent { FLAG_IF_ABSENT } else { 0 });
            put_key(key, out);
            put_value(value, out);
        }
        Op::Del { key, want_previous } => {
            out.u8(bit | OP_DEL);
            out.u8(flags(*want_previous));
            put_key(key, out);
        }
        Op::DelPrefix { prefix } => {
            out.u8(bit | OP_DEL_PREFIX);
            put_key(prefix, out);
        }
        Op::Cas { key, expect, value, want_previous } => {
            out.u8(bit | OP_CAS);
            out.u8(flags(*want_previous));
            put_key(key, out);
            put_expect(expect, out);
            put_value(value, out);
        }
    }
}

/// The body of a write that is forwarded in parts.
pub(super) fn put_op_alone(op: &Op, out: &mut Writer<'_>) {
    put_op(op, OP_OF_CLIENT, out);
}

pub(super) fn take_op_alone(mut from: Reader<'_>) -> Result<Op, DecodeError> {
    let op = take_op(from.u8("op")?, &mut from)?;
    from.finish()?;
    Ok(op)
}

fn put_write_part(writer: kv::Writer, part: &WritePart, out: &mut Writer<'_>) {
    writer.valid_until().unwrap_or_default().put(out);
    out.flag(part.body.is_program);
    out.u32(part.body.length);
    out.u32(part.body.crc);
    out.u32(part.offset);
    put_value(&part.bytes, out);
}

fn take_write_part(from: &mut Reader<'_>) -> Result<WritePart, DecodeError> {
    let body = WriteBody {
        is_program: from.flag("is program")?,
        length: from.u32("body length")?,
        crc: from.u32("body crc")?,
    };
    Ok(WritePart { body, offset: from.u32("offset")?, bytes: take_value(from, "part")? })
}

/// Decodes the fields of a write, which follow the byte of its op. Some ops exist only within a session, and others
/// only for a client without one (`OP_OF_CLIENT`).
#[inline]
fn take_op<'a, B: ByteString<'a>>(byte: u8, from: &mut Reader<'a>) -> Result<Op<B>, DecodeError> {
    let is_of_client = byte & OP_OF_CLIENT != 0;
    Ok(match byte & !OP_OF_CLIENT {
        OP_OPEN if !is_of_client => Op::Open,
        OP_CLOSE if !is_of_client => Op::Close,
        OP_TXN if is_of_client => Op::Txn(Box::new(take_txn(from)?)),
        OP_LOAD if is_of_client => Op::Load(Box::new(take_load(from)?)),
        OP_DEL_PREFIX if is_of_client => Op::DelPrefix { prefix: take_key(from)? },
        OP_SETTLE if is_of_client => Op::Settle,
        OP_PUT => {
            let flags = take_flags(from, FLAG_WANT_PREVIOUS | FLAG_IF_ABSENT)?;
            Op::Put {
                key: take_key(from)?,
                value: take_value(from, "value")?,
                if_absent: flags & FLAG_IF_ABSENT != 0,
                want_previous: flags & FLAG_WANT_PREVIOUS != 0,
            }
        }
        OP_DEL => {
            let flags = take_flags(from, FLAG_WANT_PREVIOUS)?;
            Op::Del { key: take_key(from)?, want_previous: flags & FLAG_WANT_PREVIOUS != 0 }
        }
        OP_CAS => {
            let flags = take_flags(from, FLAG_WANT_PREVIOUS)?;
            Op::Cas {
                key: take_key(from)?,
                expect: take_expect(from)?,
                value: take_value(from, "value")?,
                want_previous: flags & FLAG_WANT_PREVIOUS != 0,
            }
        }
        _ => return Err(DecodeError::Unknown { field: "op", byte }),
    })
}

fn put_expect(expect: &Expect, out: &mut Writer<'_>) {
    match expect {
        Expect::Value(old) => {
            out.u8(EXPECT_VALUE);
            put_value(old, out);
        }
        Expect::Version(version) => {
            out.u8(EXPECT_VERSION);
            out.u64(*version);
        }
    }
}

fn take_expect<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Expect<B>, DecodeError> {
    match from.u8("expect")? {
        EXPECT_VALUE => take_value(from, "expected value").map(Expect::Value),
        EXPECT_VERSION => from.u64("expected version").map(Expect::Version),
        byte => Err(DecodeError::Unknown { field: "expect", byte }),
    }
}

fn flags(want_previous: bool) -> u8 {
    if want_previous { FLAG_WANT_PREVIOUS } else { 0 }
}

fn take_flags(from: &mut Reader<'_>, known: u8) -> Result<u8, DecodeError> {
    match from.u8("op flags")? {
        flags if flags & !known == 0 => Ok(flags),
        byte => Err(DecodeError::Unknown { field: "op flags", byte }),
    }
}

impl Request {
    /// The [`Op::Release`] of the replies of client `id` below `low`.
    pub fn release(id: u128, low: u64) -> Request {
        Request::write(kv::Writer::Client { id, valid_until: RELEASE_VALID_UNTIL }, low, Op::Release)
    }
}

pub(super) fn put_request(request: &Request, out: &mut Writer<'_>) {
    out.u32(request.deadline_ms);
    let writer = match request.op {
        // The time limit of a part follows its op.
        RequestOp::WritePart(_) => SessionRef { id: request.writer.id(), opened: Slot::ZERO }.into(),
        _ => request.writer,
    };
    put_head(writer, request.number, request.low, out);

    match &request.op {
        RequestOp::Write(op) => put_op(op, op_bit(writer), out),
        RequestOp::Get { key } => {
            out.u8(OP_GET);
            put_key(key, out);
        }
        RequestOp::GetStale { key, at_least } => {
            out.u8(OP_GET_STALE);
            at_least.put(out);
            put_key(key, out);
        }
        RequestOp::Elements { key, version, rank } => {
            out.u8(OP_ELEMENTS);
            put_key(key, out);
            out.u64(*version);
            out.u64(*rank);
        }
        RequestOp::ReadProgram(program) => {
            out.u8(OP_READ_PROGRAM);
            put_value(program, out);
        }
        RequestOp::ReplyPart { offset } => {
            out.u8(OP_REPLY_PART);
            out.u32(*offset);
        }
        RequestOp::WritePart(part) => {
            out.u8(OP_WRITE_PART);
            put_write_part(request.writer, part, out);
        }
        RequestOp::Status => out.u8(OP_STATUS),
        RequestOp::Query(query) => {
            out.u8(OP_QUERY);
            put_query(query, out);
        }
        RequestOp::QueryStale { query, at_least } => {
            out.u8(OP_QUERY_STALE);
            at_least.put(out);
            put_query(query, out);
        }
        RequestOp::FinishUpgrade => out.u8(OP_FINISH_UPGRADE),
        RequestOp::Nodes => out.u8(OP_NODES),
        RequestOp::Members(request) => {
            out.u8(OP_MEMBERS);
            request.put(out);
        }
        RequestOp::ClusterConfig(request) => {
            out.u8(OP_CLUSTER_CONFIG);
            request.put(out);
        }
        RequestOp::Init(request) => {
            out.u8(OP_INIT);
            request.put(out);
        }
        RequestOp::Watch { range, after } => {
            out.u8(if range.reports_emptied { OP_WATCH_EMPTIED } else { OP_WATCH });
            put_range(range, out);
            out.u64(*after);
        }
        RequestOp::Unwatch { request_id } => {
            out.u8(OP_UNWATCH);
            out.u64(*request_id);
        }
    }
}

/// Decodes a request. `is_forwarded` means that it comes from a node and not from a client, and only then may it carry
/// a program (`programs-come-from-nodes`).
pub(super) fn take_request(from: &mut Reader<'_>, is_forwarded: bool) -> Result<Request, DecodeError> {
    let deadline_ms = from.u32("deadline_ms")?;
    let head = Head::take(from)?;
    let byte = from.u8("op")?;
    let mut writer = head.writer(byte);

    let op = match byte {
        OP_GET => RequestOp::Get { key: take_key(from)? },
        OP_GET_STALE => RequestOp::GetStale { at_least: Slot::take(from, "at_least")?, key: take_key(from)? },
        OP_STATUS => RequestOp::Status,
        OP_QUERY => RequestOp::Query(take_query(from)?),
        OP_QUERY_STALE => RequestOp::QueryStale { at_least: Slot::take(from, "at_least")?, query: take_query(from)? },
        OP_FINISH_UPGRADE => RequestOp::FinishUpgrade,
        OP_NODES => RequestOp::Nodes,
        OP_MEMBERS => RequestOp::Members(Box::new(Field::take(from, "members op")?)),
        OP_CLUSTER_CONFIG => RequestOp::ClusterConfig(Box::new(Field::take(from, "table")?)),
        OP_INIT => RequestOp::Init(Box::new(Field::take(from, "trial")?)),
        OP_WATCH => RequestOp::Watch { range: take_range(from)?, after: from.count("after")? },
        OP_WATCH_EMPTIED => {
            let range = Range { reports_emptied: true, ..take_range(from)? };
            RequestOp::Watch { range, after: from.count("after")? }
        }
        OP_UNWATCH => RequestOp::Unwatch { request_id: from.u64("request id")? },
        OP_ELEMENTS => {
            RequestOp::Elements { key: take_key(from)?, version: from.u64("version")?, rank: from.u64("rank")? }
        }
        OP_READ_PROGRAM if is_forwarded => RequestOp::ReadProgram(take_value(from, "program")?),
        OP_REPLY_PART if is_forwarded => RequestOp::ReplyPart { offset: from.u32("offset")? },
        OP_WRITE_PART if is_forwarded && head.word == 0 => {
            writer = Head { word: from.count("valid_until")?, ..head }.writer(OP_OF_CLIENT);
            RequestOp::WritePart(Box::new(take_write_part(from)?))
        }
        _ if is_forwarded && byte == OP_OF_CLIENT | OP_PROGRAM => {
            RequestOp::Write(Op::Program(take_value(from, "program")?))
        }
        _ if byte == OP_OF_CLIENT | OP_SETTLE => RequestOp::Write(head.settle()),
        _ if byte == OP_OF_CLIENT | OP_LOAD && !is_forwarded => RequestOp::Write(leader_load::op_of(take_load(from)?)),
        _ => RequestOp::Write(take_op(byte, from)?),
    };

    Ok(Request { deadline_ms, writer, number: head.number, low: head.low, op })
}

fn put_query(query: &Query, out: &mut Writer<'_>) {
    match query {
        Query::Keys(keys) => {
            out.u8(QUERY_KEYS);
            put_keys(keys, out);
        }
        Query::Range(range) => {
            out.u8(QUERY_RANGE);
            put_range(range, out);
        }
        Query::Changes { range, after } => {
            out.u8(QUERY_CHANGES);
            put_range(range, out);
            out.u64(*after);
        }
        Query::At { revision, query } => {
            out.u8(QUERY_AT);
            out.u64(*revision);
            put_query(query, out);
        }
        Query::RevisionAt(Moment::Date(unix_ms)) => {
            out.u8(QUERY_REVISION_AT_DATE);
            out.u64(*unix_ms);
        }
        Query::RevisionAt(Moment::Ago(ms)) => {
            out.u8(QUERY_REVISION_AGO);
            out.u64(*ms);
        }
        Query::Leases(LeaseQuery::Range(range)) => {
            out.u8(QUERY_LEASES);
            put_range(range, out);
        }
        Query::Leases(LeaseQuery::Keys { lease, start }) => {
            out.u8(QUERY_LEASE_KEYS);
            put_key(lease, out);
            put_key(start, out);
        }
        Query::Leases(LeaseQuery::OfKeys(keys)) => {
            out.u8(QUERY_LEASES_OF_KEYS);
            put_keys(keys, out);
        }
    }
}

fn put_keys(keys: &[Bytes], out: &mut Writer<'_>) {
    out.length16(keys.len());
    for key in keys {
        put_key(key, out);
    }
}

fn take_keys(from: &mut Reader<'_>) -> Result<Vec<Bytes>, DecodeError> {
    let count = usize::from(from.u16("key count")?);
    let count = from.items(count, 2, "key count")?;
    (0..count).map(|_| take_key(from)).collect()
}

fn put_range(range: &Range, out: &mut Writer<'_>) {
    put_key(&range.start, out);
    put_key(&range.end, out);
    out.u32(range.limit);
    out.u8(match range.content {
        RangeContent::Values => CONTENT_VALUES,
        RangeContent::Keys => CONTENT_KEYS,
        RangeContent::Count => CONTENT_COUNT,
        RangeContent::Tagged => CONTENT_TAGGED,
        RangeContent::Transitions => CONTENT_TRANSITIONS,
        RangeContent::Details => CONTENT_DETAILS,
        RangeContent::DetailedTransitions => CONTENT_DETAILED_TRANSITIONS,
    });
    out.flag(range.reverse);
}

fn take_query(from: &mut Reader<'_>) -> Result<Query, DecodeError> {
    Ok(match from.u8("query")? {
        QUERY_KEYS => Query::Keys(take_keys(from)?),
        QUERY_RANGE => Query::Range(take_range(from)?),
        QUERY_CHANGES => Query::Changes { range: take_range(from)?, after: from.count("after")? },
        QUERY_AT => {
            let revision = from.count("revision")?;
            match from.u8("query")? {
                QUERY_KEYS => Query::Keys(take_keys(from)?).at(revision),
                QUERY_RANGE => Query::Range(take_range(from)?).at(revision),
                byte => return Err(DecodeError::Unknown { field: "query", byte }),
            }
        }
        QUERY_REVISION_AT_DATE => Query::RevisionAt(Moment::Date(from.u64("date")?)),
        QUERY_REVISION_AGO => Query::RevisionAt(Moment::Ago(from.u64("time ago")?)),
        QUERY_LEASES => Query::Leases(LeaseQuery::Range(take_range(from)?)),
        QUERY_LEASE_KEYS => Query::Leases(LeaseQuery::Keys { lease: take_key(from)?, start: take_key(from)? }),
        QUERY_LEASES_OF_KEYS => Query::Leases(LeaseQuery::OfKeys(take_keys(from)?)),
        byte => return Err(DecodeError::Unknown { field: "query", byte }),
    })
}

fn take_range(from: &mut Reader<'_>) -> Result<Range, DecodeError> {
    Ok(Range {
        start: take_key(from)?,
        end: take_key(from)?,
        limit: from.u32("limit")?,
        content: match from.u8("content")? {
            CONTENT_VALUES => RangeContent::Values,
            CONTENT_KEYS => RangeContent::Keys,
            CONTENT_COUNT => RangeContent::Count,
            CONTENT_TAGGED => RangeContent::Tagged,
            CONTENT_TRANSITIONS => RangeContent::Transitions,
            CONTENT_DETAILS => RangeContent::Details,
            CONTENT_DETAILED_TRANSITIONS => RangeContent::DetailedTransitions,
            byte => return Err(DecodeError::Unknown { field: "content", byte }),
        },
        reverse: from.flag("reverse")?,
        reports_emptied: false,
    })
}
