//! Layout of replies, both to a client and to the node that forwarded its request.
//!
//! `leader u16 | address | class u8 | fields of the class`. The class of an outcome is sent, and its code implies a
//! class; the two must agree.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::elements::{put_element_page, take_element_page};
use super::hello::ADDRESS_BYTES_MAX;
use super::key_value::{put_key, put_value, take_key, take_value};
use super::limits::{STATUS_BYTES_MAX, WORDS_BYTES_MAX};
use super::nodes::{put_nodes, take_nodes};
use super::tagged::{put_tagged, take_tagged};
use super::txn::{put_ttl_ms, put_txn_answer, take_ttl_ms, take_txn_answer};
use super::{Code, Outcome, RefusalCause, Reply, Served};
use crate::kv::query::Entry;
use crate::kv::{Answer, Done, KeyChange, KeyChanges, Page, Previous, Versioned};
use std::sync::Arc;
use synod_paxos::{NodeId, Slot};

pub use super::key_value::{put_versioned, take_value_ref, take_versioned};

const CLASS_DONE: u8 = 1;
const CLASS_NOT_DONE: u8 = 2;
const CLASS_UNKNOWN: u8 = 3;

/// The tagged field of a refusal.
const TAG_CAUSE: u8 = 1;

const SERVED_DONE: u8 = 1;
const SERVED_STALE: u8 = 2;
const SERVED_STATUS: u8 = 3;
const SERVED_STALE_DONE: u8 = 4;
const SERVED_NODES: u8 = 5;
const SERVED_CHANGES: u8 = 6;
const SERVED_COMPACTED: u8 = 7;
const SERVED_UNWATCHED: u8 = 8;
const SERVED_MEMBERS: u8 = 9;
const SERVED_REPLY_PART: u8 = 10;
const SERVED_NEXT_PART: u8 = 11;
const SERVED_CHANGES_OF_WRITES: u8 = 20;
const SERVED_CLUSTER_CONFIG: u8 = 12;

const ANSWER_OPENED: u8 = 1;
const ANSWER_CLOSED: u8 = 2;
const ANSWER_WRITTEN: u8 = 3;
const ANSWER_EXISTS: u8 = 4;
const ANSWER_NOT_FOUND: u8 = 5;
const ANSWER_CAS_FAILED: u8 = 6;
const ANSWER_FOUND: u8 = 7;
const ANSWER_TXN: u8 = 8;
const ANSWER_PAGE: u8 = 9;
const ANSWER_NEVER: u8 = 10;
const ANSWER_VERSION: u8 = 11;
const ANSWER_PROGRAM: u8 = 12;
const ANSWER_REPLY_LOST: u8 = 13;
const ANSWER_ELEMENTS: u8 = 14;
const ANSWER_DELETED: u8 = 16;

/// Bytes of the shortest entry of a page.
const ENTRY_BYTES_MIN: usize = 2 + 8 + 8 + 4 + 1;
/// Bytes of the shortest change: one that removes a key.
const CHANGE_BYTES_MIN: usize = 8 + 2 + 1;

const PREVIOUS_NOT_ASKED: u8 = 0;
const PREVIOUS_ABSENT: u8 = 1;
const PREVIOUS_WAS: u8 = 2;

pub(super) fn put_reply(reply: &Reply, out: &mut Writer<'_>) {
    match &reply.leader {
        Some((leader, address)) => {
            leader.put(out);
            out.text8(address);
        }
        None => {
            // Node ids start at 1, so 0 means that no leader is known.
            NodeId(0).put(out);
            out.text8("");
        }
    }

    match &reply.outcome {
        Outcome::Done(served) => {
            out.u8(CLASS_DONE);
            put_served(served, out);
        }
        Outcome::NotDone { code, cause, retry_after_ms, detail } => {
            out.u8(CLASS_NOT_DONE);
            out.u8(code.byte());
            out.u32(*retry_after_ms);
            out.words16(detail, WORDS_BYTES_MAX);
            if let Some(cause) = cause {
                put_tagged(TAG_CAUSE, out, |out| out.u8(*cause as u8));
            }
        }
        Outcome::Unknown { code } => {
            out.u8(CLASS_UNKNOWN);
            out.u8(code.byte());
        }
    }
}

pub(super) fn take_reply(from: &mut Reader<'_>) -> Result<Reply, DecodeError> {
    let leader = take_leader(from)?;
    let outcome = match from.u8("class")? {
        CLASS_DONE => Outcome::Done(take_served(from)?),
        CLASS_NOT_DONE => take_refusal(from)?,
        CLASS_UNKNOWN => Outcome::Unknown { code: take_code(from, true)? },
        byte => return Err(DecodeError::Unknown { field: "class", byte }),
    };
    Ok(Reply { outcome, leader })
}

fn take_refusal(from: &mut Reader<'_>) -> Result<Outcome, DecodeError> {
    let code = take_code(from, false)?;
    let retry_after_ms = from.u32("retry_after_ms")?;
    let detail = from.text16(WORDS_BYTES_MAX, "detail")?;

    let mut cause = None;
    take_tagged(from, |tag, value| {
        if tag == TAG_CAUSE {
            cause = RefusalCause::from_byte(value.u8("cause")?);
        }
        Ok(())
    })?;
    Ok(Outcome::NotDone { code, cause, retry_after_ms, detail })
}

fn take_leader(from: &mut Reader<'_>) -> Result<Option<(NodeId, Arc<str>)>, DecodeError> {
    let leader = NodeId::take(from, "leader")?;
    let address = from.str8(ADDRESS_BYTES_MAX, "leader address")?;
    if leader != NodeId(0) {
        return Ok(Some((leader, address.into())));
    }
    if !address.is_empty() {
        return Err(DecodeError::OutOfRange { field: "leader address", value: address.len() as u64 });
    }
    Ok(None)
}

/// The code of a refusal may be one of a later version: it says all the same that nothing was done.
fn take_code(from: &mut Reader<'_>, unknown: bool) -> Result<Code, DecodeError> {
    let byte = from.u8("code")?;
    match Code::from_byte(byte) {
        Err(_) if !unknown && byte > Code::ALL.len() as u8 => Ok(Code::Other),
        Err(error) => Err(error),
        Ok(code) if code.is_unknown() == unknown => Ok(code),
        Ok(_) => Err(DecodeError::OutOfRange { field: "code", value: u64::from(byte) }),
    }
}

fn put_served(served: &Served, out: &mut Writer<'_>) {
    match served {
        Served::Done(done) => {
            out.u8(SERVED_DONE);
            put_done(done, out);
        }
        Served::StaleDone { done, age_ms } => {
            out.u8(SERVED_STALE_DONE);
            put_done(done, out);
            out.u32(*age_ms);
        }
        Served::Stale { slot, revision, age_ms, found } => {
            out.u8(SERVED_STALE);
            slot.put(out);
            out.u64(*revision);
            out.u32(*age_ms);
            put_optional(found.as_ref(), out);
        }
        Served::Status(text) => {
            out.u8(SERVED_STATUS);
            out.length32(text.len());
            out.slice(text.as_bytes());
        }
        Served::Nodes(list) => {
            out.u8(SERVED_NODES);
            put_nodes(list, out);
        }
        Served::Changes(changes) if changes.writes.is_empty() && changes.emptied.is_empty() => {
            out.u8(SERVED_CHANGES);
            put_changes(changes, out);
        }
        Served::Changes(changes) => {
            out.u8(SERVED_CHANGES_OF_WRITES);
            put_changes(changes, out);
            super::write_span::put_writes(changes, out);
        }
        Served::Compacted { after } => {
            out.u8(SERVED_COMPACTED);
            out.u64(*after);
        }
        Served::Unwatched => out.u8(SERVED_UNWATCHED),
        Served::ReplyPart { offset, part } => {
            out.u8(SERVED_REPLY_PART);
            out.u32(*offset);
            put_value(part, out);
        }
        Served::NextPart { offset } => {
            out.u8(SERVED_NEXT_PART);
            out.u32(*offset);
        }
        Served::ClusterConfig(stored) => {
            out.u8(SERVED_CLUSTER_CONFIG);
            stored.put(out);
        }
        Served::Members(view) => {
            out.u8(SERVED_MEMBERS);
            view.put(out);
        }
    }
}

fn take_served(from: &mut Reader<'_>) -> Result<Served, DecodeError> {
    Ok(match from.u8("served")? {
        SERVED_DONE => Served::Done(take_done(from)?),
        SERVED_STALE_DONE => Served::StaleDone { done: take_done(from)?, age_ms: from.u32("age_ms")? },
        SERVED_STALE => Served::Stale {
            slot: Slot::take(from, "slot")?,
            revision: from.count("revision")?,
            age_ms: from.u32("age_ms")?,
            found: take_optional(from)?,
        },
        SERVED_STATUS => {
            let length = from.u32("status length")?;
            Served::Status(from.text(length as usize, STATUS_BYTES_MAX, "status")?)
        }
        SERVED_NODES => Served::Nodes(take_nodes(from)?),
        SERVED_CHANGES => Served::Changes(take_changes(from)?),
        SERVED_CHANGES_OF_WRITES => Served::Changes(super::write_span::take_writes(take_changes(from)?, from)?),
        SERVED_COMPACTED => Served::Compacted { after: from.count("after")? },
        SERVED_UNWATCHED => Served::Unwatched,
        SERVED_REPLY_PART => Served::ReplyPart { offset: from.u32("offset")?, part: take_value(from, "part")? },
        SERVED_NEXT_PART => Served::NextPart { offset: from.u32("offset")? },
        SERVED_CLUSTER_CONFIG => Served::ClusterConfig(Arc::new(Field::take(from, "table")?)),
        SERVED_MEMBERS => Served::Members(Box::new(Field::take(from, "members")?)),
        byte => return Err(DecodeError::Unknown { field: "served", byte }),
    })
}

fn put_changes(changes: &KeyChanges, out: &mut Writer<'_>) {
    out.u64(changes.revision);
    out.u32(changes.age_ms);
    out.length32(changes.changes.len());
    for KeyChange { revision, key, value } in &changes.changes {
        out.u64(*revision);
        put_key(key, out);
        out.flag(value.is_some());
        if let Some(value) = value {
            put_value(value, out);
        }
    }
}

fn take_changes(from: &mut Reader<'_>) -> Result<KeyChanges, DecodeError> {
    let revision = from.count("revision")?;
    let age_ms = from.u32("age_ms")?;

    let count = from.u32("change count")? as usize;
    let count = from.items(count, CHANGE_BYTES_MIN, "change count")?;
    let mut changes = Vec::with_capacity(count);
    for _ in 0..count {
        changes.push(KeyChange {
            revision: from.count("revision")?,
            key: take_key(from)?,
            value: if from.flag("has value")? { Some(take_value(from, "value")?) } else { None },
        });
    }
    Ok(KeyChanges { revision, age_ms, changes, ..KeyChanges::default() })
}

fn put_done(done: &Done, out: &mut Writer<'_>) {
    done.slot.put(out);
    out.u64(done.revision);
    put_answer(&done.answer, out);
}

fn take_done(from: &mut Reader<'_>) -> Result<Done, DecodeError> {
    Ok(Done { slot: Slot::take(from, "slot")?, revision: from.count("revision")?, answer: take_answer(from)? })
}

/// Encodes an answer. Snapshots store kept replies in the same form.
pub fn put_answer(answer: &Answer, out: &mut Writer<'_>) {
    match answer {
        Answer::Opened { opened } => {
            out.u8(ANSWER_OPENED);
            opened.put(out);
        }
        Answer::Closed => out.u8(ANSWER_CLOSED),
        Answer::Written { previous } => {
            out.u8(ANSWER_WRITTEN);
            put_previous(previous, out);
        }
        Answer::Exists { current } => {
            out.u8(ANSWER_EXISTS);
            put_versioned(current.view(), out);
        }
        Answer::NotFound => out.u8(ANSWER_NOT_FOUND),
        Answer::CasFailed { current } => {
            out.u8(ANSWER_CAS_FAILED);
            put_optional(current.as_ref(), out);
        }
        Answer::Found(found) => {
            out.u8(ANSWER_FOUND);
            put_versioned(found.view(), out);
        }
        Answer::Txn(answer) => {
            out.u8(ANSWER_TXN);
            put_txn_answer(answer, out);
        }
        Answer::Page(page) => {
            out.u8(ANSWER_PAGE);
            put_page(page, out);
        }
        Answer::Never => out.u8(ANSWER_NEVER),
        Answer::Elements(page) => {
            out.u8(ANSWER_ELEMENTS);
            put_element_page(page, out);
        }
        Answer::Program(reply) => {
            out.u8(ANSWER_PROGRAM);
            put_value(reply, out);
        }
        Answer::Deleted { keys } => {
            out.u8(ANSWER_DELETED);
            out.u64(*keys);
        }
        Answer::ReplyLost => out.u8(ANSWER_REPLY_LOST),
        Answer::Version(version) => {
            out.u8(ANSWER_VERSION);
            out.u16(*version);
        }
    }
}

/// Decodes what [`put_answer`] wrote.
pub fn take_answer(from: &mut Reader<'_>) -> Result<Answer, DecodeError> {
    Ok(match from.u8("answer")? {
        ANSWER_OPENED => Answer::Opened { opened: Slot::take(from, "opened")? },
        ANSWER_CLOSED => Answer::Closed,
        ANSWER_WRITTEN => Answer::Written { previous: take_previous(from)? },
        ANSWER_EXISTS => Answer::Exists { current: take_versioned(from)? },
        ANSWER_NOT_FOUND => Answer::NotFound,
        ANSWER_CAS_FAILED => Answer::CasFailed { current: take_optional(from)? },
        ANSWER_FOUND => Answer::Found(take_versioned(from)?),
        ANSWER_TXN => Answer::Txn(take_txn_answer(from)?),
        ANSWER_PAGE => Answer::Page(take_page(from)?.into()),
        ANSWER_NEVER => Answer::Never,
        ANSWER_PROGRAM => Answer::Program(take_value(from, "reply")?),
        ANSWER_DELETED => Answer::Deleted { keys: from.count("keys")? },
        ANSWER_REPLY_LOST => Answer::ReplyLost,
        ANSWER_ELEMENTS => Answer::Elements(take_element_page(from)?.into()),
        ANSWER_VERSION => Answer::Version(from.u16("version")?),
        byte => return Err(DecodeError::Unknown { field: "answer", byte }),
    })
}

fn put_page(page: &Page, out: &mut Writer<'_>) {
    out.length32(page.entries.len());
    for Entry { key, value, ttl_ms } in &page.entries {
        put_key(key, out);
        put_versioned(value.view(), out);
        put_ttl_ms(*ttl_ms, out);
    }

    out.length32(page.removed.len());
    for key in &page.removed {
        put_key(key, out);
    }

    out.u64(page.count);
    out.flag(page.is_compacted);
    out.flag(page.next.is_some());
    if let Some(next) = &page.next {
        put_key(next, out);
    }
}

fn take_page(from: &mut Reader<'_>) -> Result<Page, DecodeError> {
    let count = from.u32("entry count")? as usize;
    let count = from.items(count, ENTRY_BYTES_MIN, "entry count")?;
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        entries.push(Entry { key: take_key(from)?, value: take_versioned(from)?, ttl_ms: take_ttl_ms(from)? });
    }

    let count = from.u32("removed count")? as usize;
    let key_bytes_min = 2; // the length field
    let count = from.items(count, key_bytes_min, "removed count")?;
    let removed = (0..count).map(|_| take_key(from)).collect::<Result<_, _>>()?;

    Ok(Page {
        entries,
        removed,
        count: from.count("count")?,
        is_compacted: from.flag("compacted")?,
        next: if from.flag("has next")? { Some(take_key(from)?) } else { None },
    })
}

fn put_previous(previous: &Previous, out: &mut Writer<'_>) {
    match previous {
        Previous::NotAsked => out.u8(PREVIOUS_NOT_ASKED),
        Previous::Absent => out.u8(PREVIOUS_ABSENT),
        Previous::Was(versioned) => {
            out.u8(PREVIOUS_WAS);
            put_versioned(versioned.view(), out);
        }
    }
}

fn take_previous(from: &mut Reader<'_>) -> Result<Previous, DecodeError> {
    match from.u8("previous")? {
        PREVIOUS_NOT_ASKED => Ok(Previous::NotAsked),
        PREVIOUS_ABSENT => Ok(Previous::Absent),
        PREVIOUS_WAS => take_versioned(from).map(Previous::Was),
        byte => Err(DecodeError::Unknown { field: "previous", byte }),
    }
}

fn put_optional(versioned: Option<&Versioned>, out: &mut Writer<'_>) {
    out.flag(versioned.is_some());
    if let Some(versioned) = versioned {
        put_versioned(versioned.view(), out);
    }
}

fn take_optional(from: &mut Reader<'_>) -> Result<Option<Versioned>, DecodeError> {
    if from.flag("present")? { take_versioned(from).map(Some) } else { Ok(None) }
}
