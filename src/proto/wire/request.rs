//! Requests of clients, their replies, and the classes of outcomes.

use super::bytes::COUNT_MAX;
use super::init::InitRequest;
use super::members::{MembersRequest, MembersView};
use super::nodes::NodeList;
use super::txn::txn_bytes;
use crate::cluster_config::{ConfigRequest, StoredConfig};
use crate::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::kv::effect::ELEMENT_BYTES_MAX;
use crate::kv::effect::LARGE_PROGRAM_BYTES_MAX;
use crate::kv::elements::{ELEMENTS_BYTES_MAX, ELEMENTS_MAX, elements_bytes};
use crate::kv::query::KEYS_MAX;
use crate::kv::txn::{ACTIONS_MAX, Description, Operation, TTL_MS_MAX, TXN_BYTES_MAX};
use crate::kv::{
    Done, KeyChanges, LeaseQuery, Op, Query, Range, SessionRef, Subject, Test, Ttl, Txn, Versioned, Writer,
};
use bytes::Bytes;
use std::sync::Arc;
use synod_paxos::{NodeId, Slot};

pub use super::code::Code;

/// The refusal of the ops 1 to 5. Only old logs have such writes.
const NO_SESSIONS: &str = "the sessions of protocol version 1 are no longer served: write with the ops 131 to 133";

/// A client's request. Its id is in the frame's header and is repeated in every reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Time until the client gives up, in milliseconds from sending; 0: the node uses its default.
    pub deadline_ms: u32,
    /// The client of a write, and its time limit. With `number`, it identifies the write here as in the log.
    /// Other requests have the session 0.
    pub writer: Writer,
    /// The number that the client has given its write; 0 in other requests.
    pub number: u64,
    /// Lowest number whose reply the client still awaits.
    pub low: u64,
    /// The operation.
    pub op: RequestOp,
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum RequestOp {
    /// A write, which goes through the log.
    Write(Op),
    /// Linearizable read.
    Get { key: Bytes },
    /// Read of the replying node's own state.
    GetStale {
        key: Bytes,
        /// Wait until the node has applied this slot; 0: do not wait.
        at_least: Slot,
    },
    /// Status of the replying node: the JSON text of `json status`. Never forwarded.
    Status,
    /// Version 2: linearizable read of several keys.
    Query(Query),
    /// Version 2: read of several keys in the replying node's own state.
    QueryStale {
        query: Query,
        /// Wait until the node has applied this slot; 0: do not wait.
        at_least: Slot,
    },
    /// Version 2: changes the cluster to the newest version of the protocol that all nodes know.
    FinishUpgrade,
    /// Version 2: the members of the cluster, as the replying node knows them. Never forwarded.
    Nodes,
    /// Version 2: all changes of a range after a revision, as the replying node applies them. Replies keep coming, and
    /// the first that is not [`Served::Changes`] ends the watch. Never forwarded.
    Watch {
        /// Its `limit` and `reverse` do not count. With `RangeContent::Values` or `Tagged` the changes have the new values.
        range: Range,
        after: u64,
    },
    /// Version 2: ends the watch with this request id on the same connection. No reply to it follows.
    Unwatch { request_id: u64 },
    /// Version 3: lists or changes the members.
    Members(Box<MembersRequest>),
    /// Version 3: linearizable read of the elements of a collection, from `rank` on. The answer is `NotFound` if the key is
    /// absent, or if the replying node no longer has this version of it.
    Elements {
        key: Bytes,
        /// The version in the first page; 0 to ask for the first page.
        version: u64,
        rank: u64,
    },
    /// Version 3: a read-only program, which runs like a linearizable read. An empty one only waits like a read. Only
    /// nodes send one.
    ReadProgram(Bytes),
    /// Version 3: asks for the rest of a reply that began with [`Served::ReplyPart`], under the same relay number. Only
    /// nodes send one.
    ReplyPart { offset: u32 },
    /// Founds a cluster, at a node with [`FEATURE_JOIN`](super::hello::FEATURE_JOIN). Never forwarded.
    Init(Box<InitRequest>),
    /// Version 4: a part of a long write, under the write's identity. The last part is answered like the write,
    /// and any other with [`Served::NextPart`]. Only nodes send one.
    WritePart(Box<WritePart>),
    /// Version 9: reads the cluster's users and settings linearizably, or replaces them.
    ClusterConfig(Box<ConfigRequest>),
}

/// Describes the *body* of a write that is forwarded in parts: its program, or else its op with all fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteBody {
    /// Whether the body is a program.
    pub is_program: bool,
    /// Its length in bytes.
    pub length: u32,
    /// Its CRC-32, which tells it from another write with the same number.
    pub crc: u32,
}

/// Some bytes of a write's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritePart {
    /// The body.
    pub body: WriteBody,
    /// Where the part begins in it.
    pub offset: u32,
    /// May be empty.
    pub bytes: Bytes,
}

/// The outcome of a request, and the location of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Reply {
    pub outcome: Outcome,
    /// The leader known to the replying node, and its advertised address (empty if unknown).
    pub leader: Option<(NodeId, Arc<str>)>,
}

/// The outcome of one attempt, in one of three classes. Each code belongs to one class.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Outcome {
    /// Done, with the result.
    Done(Served),
    /// This attempt was certainly not executed.
    NotDone {
        code: Code,
        /// Which of the code's causes it is, if a program may need to know.
        cause: Option<super::RefusalCause>,
        /// Milliseconds after which a retry may succeed; 0: unknown.
        retry_after_ms: u32,
        /// Explanation for a person; may be empty, at most 1 KiB.
        detail: String,
    },
    /// It may or may not take effect.
    Unknown { code: Code },
}

/// The result of a successful request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Served {
    /// A write or a linearizable read.
    Done(Done),
    /// A stale read.
    Stale {
        /// Slot up to which the replying node had applied.
        slot: Slot,
        /// Its revision at that slot.
        revision: u64,
        /// Upper bound on the age of the result, milliseconds; `u32::MAX`: unknown.
        age_ms: u32,
        /// The value; `None`: the key is absent.
        found: Option<Versioned>,
    },
    /// The status, JSON text.
    Status(String),
    /// The members of the cluster.
    Nodes(NodeList),
    /// The answer to a stale read of several keys.
    StaleDone {
        /// The answer, with the slot and the revision of the replying node.
        done: Done,
        /// Upper bound on the age of the result, milliseconds; `u32::MAX`: unknown.
        age_ms: u32,
    },
    /// The next changes of a watched range. More replies follow.
    Changes(KeyChanges),
    /// The replying node has forgotten some of the changes that a watch or a [`Query::At`] needs.
    Compacted {
        /// It knows all changes after this revision.
        after: u64,
    },
    /// The watch has ended, as its client wished.
    Unwatched,
    /// The members after a [`RequestOp::Members`].
    Members(Box<MembersView>),
    /// A part of a large reply, for the node that forwarded a program. After the last part comes [`Served::Done`] with
    /// an empty reply. From version 4 on, the reply to any request may be sent in parts: they then form an encoded
    /// [`Reply`], and an empty part marks the end.
    ReplyPart {
        /// Where the part begins in the reply.
        offset: u32,
        /// Its bytes.
        part: Bytes,
    },
    /// Version 4: the answer to a [`RequestOp::WritePart`] that has not started its write.
    NextPart {
        /// The leader has the body up to here.
        offset: u32,
    },
    /// Version 9: the users and settings after a [`RequestOp::ClusterConfig`].
    ClusterConfig(Arc<StoredConfig>),
}

impl RequestOp {
    /// The op's name in logs, events and summaries.
    pub fn name(&self) -> &'static str {
        match self {
            RequestOp::Write(op) => op.name(),
            RequestOp::Get { .. } => "get",
            RequestOp::GetStale { .. } => "get_stale",
            RequestOp::Status => "status",
            RequestOp::Query(_) => "query",
            RequestOp::QueryStale { .. } => "query_stale",
            RequestOp::FinishUpgrade => "finish_upgrade",
            RequestOp::Nodes => "nodes",
            RequestOp::Watch { .. } => "watch",
            RequestOp::Unwatch { .. } => "unwatch",
            RequestOp::Members(_) => "members",
            RequestOp::Init(_) => "init",
            RequestOp::Elements { .. } => "elements",
            RequestOp::ReadProgram(_) => "read_program",
            RequestOp::ReplyPart { .. } => "reply_part",
            RequestOp::WritePart(_) => "write_part",
            RequestOp::ClusterConfig(_) => "cluster_config",
        }
    }

    /// The operation of a write.
    #[inline]
    pub fn write(&self) -> Option<&Op> {
        if let RequestOp::Write(op) = self { Some(op) } else { None }
    }

    /// The transaction of a write that only reads. Nodes serve it as a linearizable read.
    #[inline]
    pub fn read_only_txn(&self) -> Option<&Txn> {
        match self.write()? {
            Op::Txn(txn) if !txn.may_write() => Some(txn),
            _ => None,
        }
    }

    /// This query as of `revision` ([`Query::at`]). Any other operation stays as it is.
    #[must_use]
    pub fn at(self, revision: impl Into<Option<u64>>) -> RequestOp {
        match self {
            RequestOp::Query(query) => RequestOp::Query(query.at(revision)),
            RequestOp::QueryStale { query, at_least } => RequestOp::QueryStale { query: query.at(revision), at_least },
            other => other,
        }
    }

    /// Whether it is a [`Query::At`] or a [`Query::RevisionAt`].
    pub fn is_old_read(&self) -> bool {
        let (RequestOp::Query(query) | RequestOp::QueryStale { query, .. }) = self else { return false };
        matches!(query, Query::At { .. } | Query::RevisionAt(_))
    }

    /// Whether the replying node answers from its own state.
    #[inline]
    pub fn is_stale_read(&self) -> bool {
        matches!(self, RequestOp::GetStale { .. } | RequestOp::QueryStale { .. })
    }

    /// Whether it may have an effect, so that its outcome is unknown if the reply is lost.
    pub fn has_effect(&self) -> bool {
        match self {
            RequestOp::Members(request) => request.op != super::MembersOp::List,
            RequestOp::Init(request) => !request.is_trial,
            RequestOp::ClusterConfig(request) => request.replacement.is_some(),
            // Only the last part completes the write, and so makes it run.
            RequestOp::WritePart(part) => part.offset as usize + part.bytes.len() == part.body.length as usize,
            RequestOp::Write(_) | RequestOp::FinishUpgrade => true,
            RequestOp::Get { .. }
            | RequestOp::GetStale { .. }
            | RequestOp::Status
            | RequestOp::Query(_)
            | RequestOp::QueryStale { .. }
            | RequestOp::Watch { .. }
            | RequestOp::Unwatch { .. }
            | RequestOp::Nodes
            | RequestOp::Elements { .. }
            | RequestOp::ReadProgram(_)
            | RequestOp::ReplyPart { .. } => false,
        }
    }
}

impl Request {
    /// A request that belongs to no session, with the default deadline of the node.
    pub fn without_session(op: RequestOp) -> Request {
        Request { deadline_ms: 0, writer: SessionRef::default().into(), number: 0, low: 0, op }
    }

    /// A write with the default deadline of the node. Its client awaits no earlier reply.
    pub fn write(writer: Writer, number: u64, op: Op) -> Request {
        Request { deadline_ms: 0, writer, number, low: number, op: RequestOp::Write(op) }
    }

    /// Whether it is a write, or a part of one, under an idempotency key ([`Writer::Keyed`]).
    #[inline]
    pub fn is_keyed(&self) -> bool {
        matches!(self.writer, Writer::Keyed { .. })
    }

    /// Checks the request by itself: sizes, and whether a write has the id and number that it needs. Clients check
    /// before sending, nodes before proposing. Unless it [is large](RequestOp::is_large), a request that passes fits one
    /// frame and one entry.
    ///
    /// # Errors
    /// [`Code::TooLarge`] or [`Code::BadRequest`], with an explanation for a person.
    pub fn check(&self) -> Result<(), (Code, String)> {
        if let RequestOp::Write(op) = &self.op {
            self.check_writer(op)?;
        }
        self.op.check()
    }

    /// Checks the fields that identify a write.
    fn check_writer(&self, op: &Op) -> Result<(), (Code, String)> {
        let Some(valid_until) = self.writer.valid_until() else {
            return Err((Code::NotSupported, NO_SESSIONS.into()));
        };

        let is_named = self.writer.id() != 0 && valid_until.0 > 0;
        let is_numbered = !matches!(op.describe(), Subject::Session { .. });
        let has_valid_number = is_numbered && self.number >= 1 && self.low <= self.number;
        if !is_named || !has_valid_number {
            let words = "a client must send its id, a number, a low mark up to it, and a time limit";
            return Err((Code::BadRequest, format!("{}: {words}", op.name())));
        }

        check_counter("write number", self.number)?;
        check_counter("time", valid_until.0)
    }
}

impl RequestOp {
    /// Checks only sizes and ranges, before a write has its number.
    pub fn check(&self) -> Result<(), (Code, String)> {
        match self {
            RequestOp::Status
            | RequestOp::FinishUpgrade
            | RequestOp::Nodes
            | RequestOp::Unwatch { .. }
            | RequestOp::ReplyPart { .. } => Ok(()),
            RequestOp::WritePart(part) => check_count("bytes", part.body.length as usize, LARGE_PROGRAM_BYTES_MAX),
            RequestOp::ReadProgram(program) => check_program(program),
            RequestOp::Members(request) => request.check().map_err(|detail| (Code::BadRequest, detail)),
            RequestOp::Init(request) => request.check().map_err(|detail| (Code::BadRequest, detail)),
            RequestOp::ClusterConfig(request) => {
                let Some(replacement) = &request.replacement else { return Ok(()) };
                check_counter("slot", replacement.slot.0)?;
                replacement.config.check().map_err(|detail| (Code::TooLarge, detail))
            }
            RequestOp::Get { key } | RequestOp::Elements { key, .. } => check_key(key),
            RequestOp::GetStale { key, at_least } => {
                check_key(key)?;
                check_counter("slot", at_least.0)
            }
            RequestOp::Write(op) => check_op(op),
            RequestOp::Query(query) => check_query(query),
            RequestOp::QueryStale { query, at_least } => {
                check_query(query)?;
                check_counter("slot", at_least.0)
            }
            RequestOp::Watch { range, after } => {
                if range.reports_emptied && range.content.has_previous() {
                    return Err((Code::BadRequest, "a watch with previous values has a delete for each key".into()));
                }
                check_range(range)?;
                check_counter("revision", *after)
            }
        }
    }
}

fn check_query(query: &Query) -> Result<(), (Code, String)> {
    match query {
        Query::Keys(keys) | Query::Leases(LeaseQuery::OfKeys(keys)) => {
            check_count("keys", keys.len(), KEYS_MAX)?;
            keys.iter().try_for_each(check_key)
        }
        Query::At { revision, query } if matches!(**query, Query::Keys(_) | Query::Range(_)) => {
            check_query(query)?;
            check_counter("revision", *revision)
        }
        Query::RevisionAt(_) => Ok(()),
        Query::At { .. } => Err((Code::BadRequest, "only keys and ranges can be read at a revision".into())),
        Query::Range(range) | Query::Changes { range, .. } | Query::Leases(LeaseQuery::Range(range))
            if range.content.has_previous() =>
        {
            Err((Code::BadRequest, "only a watch can ask for previous values".into()))
        }
        Query::Range(range) | Query::Leases(LeaseQuery::Range(range)) => check_range(range),
        Query::Leases(LeaseQuery::Keys { lease, start }) => {
            check_lease(lease)?;
            check_bound(start)
        }
        Query::Changes { range, after } => {
            check_range(range)?;
            check_counter("revision", *after)
        }
    }
}

/// A receiver cannot decode a higher counter, and would close the connection with all requests on it.
fn check_counter(what: &str, value: u64) -> Result<(), (Code, String)> {
    if value <= COUNT_MAX {
        return Ok(());
    }
    Err((Code::BadRequest, format!("{what} {value} is above the limit of 2^62")))
}

fn check_range(range: &Range) -> Result<(), (Code, String)> {
    check_bound(&range.start)?;
    check_bound(&range.end)
}

fn check_bound(bound: &Bytes) -> Result<(), (Code, String)> {
    if bound.is_empty() { Ok(()) } else { check_key(bound) }
}

fn check_lease(lease: &Bytes) -> Result<(), (Code, String)> {
    if lease.is_empty() {
        return Err((Code::BadRequest, "the lease id is empty".into()));
    }
    check_count("bytes in a lease id", lease.len(), KEY_BYTES_MAX)
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), (Code, String)> {
    if count <= max {
        return Ok(());
    }
    Err((Code::TooLarge, format!("{count} {what}, at most {max}")))
}

fn check_txn(txn: &Txn) -> Result<(), (Code, String)> {
    check_count("conditions", txn.conditions.len(), ACTIONS_MAX)?;
    check_count("actions", txn.actions().count(), ACTIONS_MAX)?;
    txn.leases().try_for_each(check_lease)?;

    for condition in &txn.conditions {
        check_key(&condition.key)?;
        if let Test::Value(value) = &condition.test {
            check_value(value)?;
        }
    }

    for action in txn.actions() {
        let Description { target, operation, value, ttl, .. } = action.describe();
        check_key(target)?;
        if let Some(value) = value {
            check_value(value)?;
        }
        if operation == Operation::CreateLease && ttl == Some(Ttl::After(0)) {
            return Err((Code::BadRequest, "a lease needs a TTL of at least 1 ms".into()));
        }
        if let Some(ttl) = ttl {
            check_ttl(ttl)?;
        }
    }

    let bytes = txn_bytes(txn);
    if bytes > TXN_BYTES_MAX {
        let words = format!("a transaction of {bytes} bytes, at most {TXN_BYTES_MAX}");
        return Err((Code::TooLarge, words));
    }
    Ok(())
}

fn check_ttl(ttl: Ttl) -> Result<(), (Code, String)> {
    match ttl {
        Ttl::After(0) => Err((Code::BadRequest, "a TTL must be above zero: use del".into())),
        Ttl::After(ms) if ms > TTL_MS_MAX => {
            let days = TTL_MS_MAX / (24 * 60 * 60 * 1000);
            Err((Code::BadRequest, format!("a TTL of {ms} ms, at most {days} days")))
        }
        _ => Ok(()),
    }
}

fn check_op(op: &Op) -> Result<(), (Code, String)> {
    match op.describe() {
        Subject::Session { .. } | Subject::Replies => Ok(()),
        Subject::Key { key, value, expected, .. } => {
            check_key(key)?;
            expected.map_or(Ok(()), check_value)?;
            value.map_or(Ok(()), check_value)
        }
        Subject::Collection { key, ttl, elements, .. } => {
            check_key(key)?;
            check_ttl(ttl)?;
            check_count("elements", elements.len(), ELEMENTS_MAX)?;

            // A load of exactly two elements may exceed the total limit, as long as each is within its own. Even the
            // largest element can thus be sent together with its index element.
            let bytes = elements_bytes(elements);
            if elements.len() == 2 && bytes > ELEMENTS_BYTES_MAX {
                for element in elements.chunks(1) {
                    check_count("bytes of an element", elements_bytes(element), ELEMENT_BYTES_MAX)?;
                }
                return Ok(());
            }
            check_count("bytes of elements", bytes, ELEMENTS_BYTES_MAX)
        }
        Subject::Prefix(prefix) if prefix.is_empty() => Ok(()),
        Subject::Prefix(prefix) => check_key(prefix),
        Subject::Txn(txn) => check_txn(txn),
        Subject::Program(program) => check_program(program),
        Subject::Effects(_) => Err((Code::BadRequest, "only a leader creates effects".into())),
    }
}

fn check_program(program: &[u8]) -> Result<(), (Code, String)> {
    check_count("bytes of commands", program.len(), LARGE_PROGRAM_BYTES_MAX)
}

fn check_key(key: &Bytes) -> Result<(), (Code, String)> {
    match key.len() {
        0 => Err((Code::BadRequest, "the key is empty".into())),
        length if length > KEY_BYTES_MAX => {
            Err((Code::TooLarge, format!("a key of {length} bytes, at most {KEY_BYTES_MAX}")))
        }
        _ => Ok(()),
    }
}

fn check_value(value: &Bytes) -> Result<(), (Code, String)> {
    match value.len() {
        length if length > VALUE_BYTES_MAX => {
            Err((Code::TooLarge, format!("a value of {length} bytes, at most {VALUE_BYTES_MAX}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::LogTime;

    #[test]
    fn an_invalid_request_is_refused_before_it_is_proposed() {
        let client = 1;
        let put = |key: usize, value: usize| Op::Put {
            key: vec![b'k'; key].into(),
            value: vec![b'v'; value].into(),
            if_absent: false,
            want_previous: false,
        };
        // client, number, low, op, error
        let table = [
            (client, 1, 1, put(1, 0), None),
            (client, 2, 1, put(KEY_BYTES_MAX, VALUE_BYTES_MAX), None),
            (client, 1, 1, put(0, 1), Some(Code::BadRequest)),
            (client, 1, 1, put(KEY_BYTES_MAX + 1, 1), Some(Code::TooLarge)),
            (client, 1, 1, put(1, VALUE_BYTES_MAX + 1), Some(Code::TooLarge)),
            (client, 0, 0, put(1, 1), Some(Code::BadRequest)),
            (client, 1, 2, put(1, 1), Some(Code::BadRequest)),
            (0, 1, 1, put(1, 1), Some(Code::BadRequest)),
            (client, 1, 1, Op::Open, Some(Code::BadRequest)),
        ];
        for (id, number, low, op, refused) in table {
            let request = Request { low, ..Request::write(Writer::Client { id, valid_until: LogTime(1) }, number, op) };
            assert_eq!(request.check().err().map(|(code, _)| code), refused, "client {id} number {number} low {low}");
        }
    }
}
