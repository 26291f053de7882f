//! Requests of this node's clients that it forwarded to the leader.
//!
//! Not here: how the leader takes a write that is sent in parts (`uploads`).

use super::write_queue::request_bytes;
use crate::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use crate::kv::{Answer, Author, Done};
use crate::machine::io::RequestId;
use crate::machine::refusals::not_done;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot, Start};
use synod_proto::wire::request::{WriteBody, WritePart};
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Served};

/// Longest encoded reply: that of a program, with its other fields.
const REPLY_BYTES_MAX: usize = PROGRAM_REPLY_BYTES_MAX + 1024;

/// A request that this node forwarded.
#[derive(Debug)]
pub(super) struct Relay {
    pub(super) id: RequestId,
    pub(super) to: NodeId,
    /// When its first frame was sent, by the service clock.
    pub(super) sent_at: Time,
    pub(super) deadline: Time,
    /// Whether the last frame that was sent for it may have an effect.
    has_effect: bool,
    pub(super) bytes: usize,
    /// The parts of a large reply so far.
    parts: Vec<u8>,
    upload: Option<Box<Upload>>,
}

/// A write that is sent in parts.
#[derive(Debug)]
struct Upload {
    request: Request,
    body: WriteBody,
    bytes: Bytes,
    /// The offset that the leader has last asked for.
    asked: Option<u32>,
    /// Every part names it, because the leader takes it from whichever part starts the write.
    author: Author,
    /// The slot of the users that have admitted the write, which may have changed before its last part is sent.
    users_slot: Slot,
    /// `uncertain-write-is-decided`: the client's own deadline, after which no part is sent.
    deadline: Time,
}

/// All relays in flight, by this node's own numbers.
#[derive(Debug)]
pub(super) struct Relays {
    pub(super) last: u64,
    /// The slot of the state's users, which have admitted every request that this node takes or keeps.
    pub(super) users_slot: Slot,
    bytes: usize,
    /// The bytes of all relays that were sent and answered.
    pub(super) answered_bytes: u64,
    in_flight: BTreeMap<u64, Relay>,
    /// A write of more than twice this size is sent in parts of this size.
    part_bytes: usize,
}

impl Relays {
    /// Relay numbers begin at a random value, the token of this start. The leader may still answer a relay of this
    /// node's previous process, and that answer must not match a relay of this one. A counter on disk would not do,
    /// because an emptied data directory counts its starts from 1 again.
    pub(super) fn new(start: Start, part_bytes: usize) -> Relays {
        Relays {
            last: start.token >> 1, // halved, so that the counter cannot overflow
            users_slot: Slot::ZERO,
            bytes: 0,
            answered_bytes: 0,
            in_flight: BTreeMap::new(),
            part_bytes,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a relay. Returns its number, and the first request to send.
    pub(super) fn add(
        &mut self,
        id: RequestId,
        to: NodeId,
        now: Time,
        deadline: Time,
        mut request: Request,
        author: &Author,
    ) -> (u64, Request) {
        let has_effect = request.op.has_effect();
        let bytes = request_bytes(&request);

        let mut upload = None;
        if request.op.payload_bytes() > 2 * self.part_bytes
            && let Some((body, bytes)) = WriteBody::of(&request.op)
        {
            // A long write is sent in parts. The first request is an empty part at the end of the body, which asks the
            // leader where to begin: it may have some or all of the body from an earlier attempt.
            request.op = RequestOp::WritePart(Box::new(WritePart { body, offset: body.length, bytes: Bytes::new() }));
            upload = Some(Box::new(Upload {
                request: request.clone(),
                body,
                bytes,
                asked: None,
                author: author.clone(),
                users_slot: self.users_slot,
                deadline,
            }));
        }

        self.last += 1;
        self.bytes += bytes;
        let relay = Relay { id, to, sent_at: now, deadline, has_effect, bytes, parts: Vec::new(), upload };
        self.in_flight.insert(self.last, relay);
        (self.last, Request { deadline_ms: ms_until(deadline, now), ..request })
    }

    /// The part of a write that the leader asks for, with the client's request, its user and the users' slot. `None`: there is no such part, it is too
    /// late, or it was sent. If the last part were sent twice, one copy could be refused while the other runs.
    pub(super) fn next_part(
        &mut self,
        now: Time,
        from: NodeId,
        number: u64,
        offset: u32,
    ) -> Option<(RequestId, Request, Author, Slot)> {
        let relay = self.in_flight.get_mut(&number).filter(|relay| relay.to == from)?;
        let is_next = |upload: &&mut Upload| upload.asked < Some(offset) && offset <= upload.body.length;
        let Upload { request, body, bytes, author, users_slot, asked, deadline } =
            relay.upload.as_deref_mut().filter(is_next)?;

        *asked = Some(offset);
        relay.deadline = *deadline;
        relay.has_effect = false;
        if now >= *deadline {
            return None;
        }

        let bytes = bytes.slice(offset as usize..bytes.len().min(offset as usize + self.part_bytes));
        let op = RequestOp::WritePart(Box::new(WritePart { body: *body, offset, bytes }));
        relay.has_effect = op.has_effect();
        let request = Request { deadline_ms: ms_until(relay.deadline, now), op, ..*request };
        Some((relay.id, request, author.clone(), *users_slot))
    }

    /// Takes the relay of a write if the leader asks for an earlier part than before: it has dropped the body. Going back
    /// could send the last part twice, so the client must repeat the write.
    pub(super) fn take_dropped(&mut self, from: NodeId, number: u64, offset: u32) -> Option<Relay> {
        let asked = self.in_flight.get(&number)?.upload.as_ref()?.asked?;
        if offset < asked { self.take(from, number) } else { None }
    }

    /// Takes the relay that `from` answers; `None` if it has ended already or was never sent there.
    pub(super) fn take(&mut self, from: NodeId, number: u64) -> Option<Relay> {
        if self.in_flight.get(&number).is_none_or(|relay| relay.to != from) {
            return None;
        }
        let relay = self.in_flight.remove(&number)?;
        self.bytes -= relay.bytes;
        // A long write that is answered before its first part has not crossed the link, and so shows no rate.
        if relay.upload.as_ref().is_none_or(|upload| upload.asked.is_some()) {
            self.answered_bytes += relay.bytes as u64;
        }
        assert!(
            !self.in_flight.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a relay",
            self.bytes
        );
        Some(relay)
    }

    /// Adds a part of a large reply. Returns the client's request and the offset to ask for, unless the part is not the
    /// expected one. The relay then lasts at least `until` that time.
    pub(super) fn add_part(
        &mut self,
        from: NodeId,
        number: u64,
        offset: u32,
        part: &[u8],
        until: Time,
    ) -> Option<(RequestId, u32)> {
        let relay = self.in_flight.get_mut(&number).filter(|relay| relay.to == from)?;
        if offset as usize != relay.parts.len() || relay.parts.len() + part.len() > REPLY_BYTES_MAX {
            return None;
        }
        relay.parts.extend_from_slice(part);
        relay.deadline = relay.deadline.max(until);
        Some((relay.id, relay.parts.len() as u32))
    }

    /// The writes that the leader may have proposed last at least `until` that time.
    pub(super) fn extend_writes(&mut self, until: Time) {
        for relay in self.in_flight.values_mut().filter(|relay| relay.has_effect) {
            relay.deadline = relay.deadline.max(until);
        }
    }

    /// Takes every relay that `is_taken`.
    pub(super) fn take_if(&mut self, is_taken: impl Fn(&Relay) -> bool) -> Vec<Relay> {
        let numbers: Vec<u64> =
            self.in_flight.iter().filter(|(_, relay)| is_taken(relay)).map(|(number, _)| *number).collect();
        let taken: Vec<Relay> = numbers.iter().filter_map(|number| self.in_flight.remove(number)).collect();
        self.bytes -= taken.iter().map(|relay| relay.bytes).sum::<usize>();
        taken
    }
}

/// The deadline of a request that is sent at `now`. Zero would mean the leader's default.
fn ms_until(deadline: Time, now: Time) -> u32 {
    u32::try_from(deadline.since(now).as_millis()).unwrap_or(u32::MAX).max(1)
}

impl Relay {
    /// The leader's last reply, with the parts that came before it.
    pub(super) fn complete(self, mut reply: Reply) -> Reply {
        match &mut reply.outcome {
            Outcome::Done(Served::Done(Done { answer: Answer::Program(bytes), .. })) if bytes.is_empty() => {
                *bytes = self.parts.into();
            }
            Outcome::Done(Served::ReplyPart { .. }) => {
                let lost = self.lost(Code::LeaderLost);
                reply.outcome = Reply::decode(&self.parts.into()).map_or(lost, |whole| whole.outcome);
            }
            // These describe the leader. The client would take them to be about this node, which can wait for a successor.
            Outcome::NotDone { code: Code::ShuttingDown | Code::Diverged, .. } => {
                reply.outcome = not_done(Code::NotLeader);
            }
            _ => {}
        }
        reply
    }

    /// The outcome of a relay whose answer will not come. It is unknown for a write that may have run. A read, or a
    /// write whose last part was not sent, is not done.
    pub(super) fn lost(&self, code: Code) -> Outcome {
        match code {
            _ if self.has_effect => Outcome::Unknown { code },
            Code::DeadlinePassed => not_done(Code::Expired),
            _ => not_done(Code::NoLeader),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::SessionRef;
    use crate::kv::testing::put;

    fn request(op: RequestOp) -> Request {
        Request { deadline_ms: 0, writer: SessionRef::default().into(), number: 1, low: 1, op }
    }

    #[test]
    fn an_answer_ends_a_relay_once_and_only_from_the_node_it_was_sent_to() {
        let mut relays = Relays::new(Start { counter: 1, token: 80 }, 100);
        let id = RequestId { connection: 1, request: 9 };
        let leader = NodeId(2);
        let (number, _) =
            relays.add(id, leader, Time::ZERO, Time::ZERO, request(RequestOp::Write(put("k", "v"))), &Author::NOBODY);
        assert_eq!(number, 41, "numbers begin at half of the start's token");
        assert!(relays.take(NodeId(3), number).is_none(), "another node");
        assert!(relays.take(leader, number - 1).is_none(), "a number of an earlier process");
        assert_eq!(relays.take(leader, number).map(|relay| relay.id), Some(id));
        assert!(relays.take(leader, number).is_none(), "a second answer");
        assert_eq!((relays.len(), relays.bytes()), (0, 0));
    }

    #[test]
    fn the_chain_of_another_write_gives_an_upload_no_time_to_send_its_parts() {
        let mut relays = Relays::new(Start::default(), 100);
        let ms = Time::from_millis;
        let id = RequestId { connection: 1, request: 1 };
        let write = RequestOp::Write(put("k", &"v".repeat(500)));
        let (number, _) = relays.add(id, NodeId(2), Time::ZERO, ms(100), request(write), &Author::NOBODY);
        relays.extend_writes(ms(2_000));
        assert!(relays.next_part(ms(150), NodeId(2), number, 0).is_none());
        let ended = relays.take_if(|relay| relay.deadline <= ms(150));
        assert_eq!(ended[0].lost(Code::DeadlinePassed), not_done(Code::Expired));
    }

    #[test]
    fn a_lost_write_is_unknown_and_a_lost_read_is_not_done() {
        let mut relays = Relays::new(Start::default(), 100);
        let id = RequestId { connection: 1, request: 1 };
        let get = RequestOp::Get { key: Bytes::from_static(b"k") };
        for op in [RequestOp::Write(put("k", "v")), get] {
            relays.add(id, NodeId(2), Time::ZERO, Time::from_millis(5), request(op), &Author::NOBODY);
        }
        let lost = relays.take_if(|relay| relay.deadline <= Time::from_millis(5));
        let outcomes: Vec<Outcome> = lost.iter().map(|relay| relay.lost(Code::DeadlinePassed)).collect();
        let code = Code::DeadlinePassed;
        assert_eq!(outcomes, [Outcome::Unknown { code }, not_done(Code::Expired)]);
        assert_eq!((relays.len(), relays.bytes()), (0, 0));
    }
}
