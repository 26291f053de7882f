//! Long writes that peers forward in parts, at the leader.
//!
//! A peer begins each attempt with the empty part at the end of the body. The leader answers any part with the offset
//! that it lacks, until the last part finds the body complete. So one part of a write is on the link at a time, and the
//! repeat of a write whose body is still here costs one short frame.
//!
//! `uploads-are-bounded`: The whole length of a body is reserved before its first byte is sent. All bodies together take
//! at most `queue_bytes`, unless there is only one.
//!
//! Not here: the sender (`relays`), and long replies (`large_replies`).

use crate::kv::Writer;
use crate::machine::admission::QueueLimits;
use crate::machine::refusals::refuse;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::request::{WriteBody, WritePart};
use synod_proto::wire::{Code, Outcome, Request, RequestOp, Served};

/// A body that nothing uses is kept for this long. A refused write is repeated after about a second.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// The bodies that peers are sending or may name again.
#[derive(Debug)]
pub(super) struct Uploads {
    bodies: BTreeMap<Name, Upload>,
    limits: QueueLimits,
}

/// What all attempts of one write have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    peer: NodeId,
    writer: Writer,
    number: u64,
    body: WriteBody,
}

#[derive(Debug)]
struct Upload {
    content: Content,
    /// When a part last arrived, or a waiting write last shared the body.
    used_at: Time,
    /// That of the last attempt.
    deadline: Time,
}

#[derive(Debug)]
enum Content {
    Arriving(Vec<u8>),
    Complete(Bytes),
}

impl Uploads {
    pub(super) fn new(limits: QueueLimits) -> Uploads {
        Uploads { bodies: BTreeMap::new(), limits }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bodies.is_empty()
    }

    /// Takes a part of the write that `head` names. Returns that write if this part ends it.
    ///
    /// # Errors
    /// The answer to any other part: where the next one must begin, or a refusal.
    pub(super) fn add(
        &mut self,
        now: Time,
        deadline: Time,
        peer: NodeId,
        head: &Request,
        part: &WritePart,
    ) -> Result<RequestOp, Outcome> {
        let name = Name { peer, writer: head.writer, number: head.number, body: part.body };
        let length = part.body.length as usize;
        let offset = part.offset as usize;
        let end = offset.saturating_add(part.bytes.len());
        if end > length {
            return Err(refuse(Code::BadRequest, format!("a part ends at byte {end} of a write of {length}")));
        }

        if !self.bodies.contains_key(&name) {
            self.make_room(length)?;
        }
        let new = || Upload { content: Content::Arriving(Vec::with_capacity(length)), used_at: now, deadline };
        let upload = self.bodies.entry(name).or_insert_with(new);
        upload.used_at = now;
        upload.deadline = deadline;

        // A part counts only if it continues the bytes so far. The answer below tells the peer where they end.
        if let Content::Arriving(bytes) = &mut upload.content
            && bytes.len() == offset
        {
            bytes.extend_from_slice(&part.bytes);
            if end == length {
                upload.content = Content::Complete(std::mem::take(bytes).into());
            }
        }

        let offset = match &upload.content {
            Content::Complete(bytes) if end == length => {
                return part.body.decode(bytes).map_err(|error| refuse(Code::BadRequest, error.to_string()));
            }
            Content::Complete(bytes) => bytes.len(),
            Content::Arriving(bytes) => bytes.len(),
        };
        Err(Outcome::Done(Served::NextPart { offset: offset as u32 }))
    }

    /// Whether another body fits, if need be in place of those that are kept only for a repeat.
    fn make_room(&mut self, length: usize) -> Result<(), Outcome> {
        self.check_room(length).or_else(|_| {
            self.bodies.retain(|_, upload| !matches!(&upload.content, Content::Complete(bytes) if bytes.is_unique()));
            self.check_room(length)
        })
    }

    fn check_room(&self, length: usize) -> Result<(), Outcome> {
        self.limits.check_upload(length, self.bodies.keys().map(|name| name.body.length as usize).sum())
    }

    /// Drops the bodies that no client waits for any more.
    pub(super) fn drop_expired(&mut self, now: Time) {
        self.bodies.retain(|_, upload| {
            if matches!(&upload.content, Content::Complete(bytes) if !bytes.is_unique()) {
                upload.used_at = now;
            }
            now < upload.deadline && now.since(upload.used_at) < IDLE_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::Op;

    const PART_BYTES: usize = 40;

    /// Sends the part at `offset` of a program of 100 bytes.
    fn send(uploads: &mut Uploads, ms: u64, number: u64, offset: usize) -> Result<RequestOp, Outcome> {
        let op = RequestOp::Write(Op::Program(vec![7; 100].into()));
        let (body, bytes) = WriteBody::of(&op).expect("it is a write");
        let part = WritePart { body, offset: offset as u32, bytes: bytes.slice(offset..100.min(offset + PART_BYTES)) };
        let head = Request { number, low: number, ..Request::without_session(RequestOp::Status) };
        let added = uploads.add(Time::from_millis(ms), Time::from_millis(60_000), NodeId(2), &head, &part);
        assert!(added.as_ref().ok().is_none_or(|whole| *whole == op));
        added
    }

    fn next(offset: u32) -> Result<RequestOp, Outcome> {
        Err(Outcome::Done(Served::NextPart { offset }))
    }

    fn is_busy(added: &Result<RequestOp, Outcome>) -> bool {
        matches!(added, Err(Outcome::NotDone { code: Code::Busy, .. }))
    }

    #[test]
    fn an_attempt_sends_only_what_the_leader_lacks() {
        let uploads = &mut Uploads::new(QueueLimits { requests: 1, bytes: 1_000 });
        assert_eq!(send(uploads, 0, 1, 100), next(0));
        assert_eq!(send(uploads, 0, 1, 0), next(40));
        assert_eq!(send(uploads, 0, 1, 100), next(40), "a second attempt");
        assert_eq!(send(uploads, 0, 1, 40), next(80));
        assert_eq!(send(uploads, 0, 1, 40), next(80), "both attempts send this part");
        assert!(send(uploads, 0, 1, 80).is_ok());
        assert_eq!(send(uploads, 0, 1, 40), next(100), "only a last part starts the write");
        assert!(send(uploads, 0, 1, 100).is_ok());
        assert_eq!(send(uploads, 0, 2, 100), next(0), "another write with the same bytes");
    }

    #[test]
    fn a_body_keeps_its_memory_while_it_arrives_or_waits() {
        let uploads = &mut Uploads::new(QueueLimits { requests: 1, bytes: 50 });
        assert_eq!(send(uploads, 0, 1, 0), next(40), "one always fits");
        assert!(is_busy(&send(uploads, 0, 2, 100)));
        assert_eq!(send(uploads, 0, 1, 40), next(80));
        let waiting = send(uploads, 0, 1, 80);
        uploads.drop_expired(Time::from_millis(10_000));
        assert!(is_busy(&send(uploads, 10_000, 2, 100)));
        drop(waiting);
        assert_eq!(send(uploads, 10_000, 2, 100), next(0));
        uploads.drop_expired(Time::from_millis(13_000));
        assert!(uploads.is_empty(), "its sender has given up");
    }
}
