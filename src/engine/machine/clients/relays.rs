//! Requests of this node's clients that it forwarded to the leader.

use super::reply::not_done;
use super::write_queue::request_bytes;
use crate::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use crate::kv::{Answer, Done};
use crate::machine::io::RequestId;
use std::collections::BTreeMap;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Start};
use synod_proto::wire::{Code, Outcome, Reply, Request, Served};

/// A request that this node forwarded.
#[derive(Debug)]
pub(super) struct Relay {
    pub(super) id: RequestId,
    pub(super) to: NodeId,
    pub(super) deadline: Time,
    is_write: bool,
    bytes: usize,
    /// The parts of a large reply so far.
    parts: Vec<u8>,
}

/// All relays in flight, by this node's own numbers.
#[derive(Debug)]
pub(super) struct Relays {
    last: u64,
    bytes: usize,
    in_flight: BTreeMap<u64, Relay>,
}

impl Relays {
    /// The leader may still owe an answer to a relay of this node's last process, which must not pass for the answer to
    /// one of this process. So numbers begin at a random place: the start's token. They do not go on from a counter on
    /// the disk, because an emptied data directory counts its starts from 1 again.
    pub(super) fn new(start: Start) -> Relays {
        Relays {
            last: start.token >> 1, // half of all numbers are left to count on
            bytes: 0,
            in_flight: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a relay; its number.
    pub(super) fn add(&mut self, id: RequestId, to: NodeId, deadline: Time, request: &Request) -> u64 {
        self.last += 1;
        let relay = Relay {
            id,
            to,
            deadline,
            is_write: request.op.has_effect(),
            bytes: request_bytes(request),
            parts: Vec::new(),
        };
        self.bytes += relay.bytes;
        self.in_flight.insert(self.last, relay);
        self.last
    }

    /// Takes the relay that `from` answers; `None` if it is settled already or was never sent there.
    pub(super) fn take(&mut self, from: NodeId, number: u64) -> Option<Relay> {
        if self.in_flight.get(&number).is_none_or(|relay| relay.to != from) {
            return None;
        }
        let relay = self.in_flight.remove(&number)?;
        self.bytes -= relay.bytes;
        assert!(
            !self.in_flight.is_empty() || self.bytes == 0,
            "totals-match-contents: {} bytes without a relay",
            self.bytes
        );
        Some(relay)
    }

    /// Adds a part of a large reply. Returns the client's request and the offset to ask for, unless the part is not the
    /// expected one.
    pub(super) fn add_part(&mut self, from: NodeId, number: u64, offset: u32, part: &[u8]) -> Option<(RequestId, u32)> {
        let relay = self.in_flight.get_mut(&number).filter(|relay| relay.to == from)?;
        if offset as usize != relay.parts.len() || relay.parts.len() + part.len() > PROGRAM_REPLY_BYTES_MAX {
            return None;
        }
        relay.parts.extend_from_slice(part);
        Some((relay.id, relay.parts.len() as u32))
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

impl Relay {
    /// The leader's last reply, with the parts that came before it.
    pub(super) fn complete(self, mut reply: Reply) -> Reply {
        if let Outcome::Done(Served::Done(Done { answer: Answer::Program(bytes), .. })) = &mut reply.outcome
            && bytes.is_empty()
        {
            *bytes = self.parts.into();
        }
        reply
    }

    /// The outcome of a relay whose answer will not come. It was sent: a write is unknown, a read had no effect.
    pub(super) fn lost(&self, code: Code) -> Outcome {
        match code {
            _ if self.is_write => Outcome::Unknown { code },
            Code::DeadlinePassed => not_done(Code::Expired),
            _ => not_done(Code::NoLeader),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Op, SessionRef};
    use bytes::Bytes;
    use synod_proto::wire::RequestOp;

    fn request(op: RequestOp) -> Request {
        Request { deadline_ms: 0, session: SessionRef::default(), number: 1, low: 1, op }
    }

    #[test]
    fn an_answer_settles_a_relay_once_and_only_from_the_node_it_was_sent_to() {
        let mut relays = Relays::new(Start { counter: 1, token: 80 });
        let id = RequestId { connection: 1, request: 9 };
        let leader = NodeId(2);
        let number = relays.add(id, leader, Time::ZERO, &request(RequestOp::Write(Op::Open)));
        assert_eq!(number, 41, "numbers begin at half of the start's token");
        assert!(relays.take(NodeId(3), number).is_none(), "another node");
        assert!(relays.take(leader, number - 1).is_none(), "a number of an earlier process");
        assert_eq!(relays.take(leader, number).map(|relay| relay.id), Some(id));
        assert!(relays.take(leader, number).is_none(), "a second answer");
        assert_eq!((relays.len(), relays.bytes()), (0, 0));
    }

    #[test]
    fn a_lost_write_is_unknown_and_a_lost_read_is_not_done() {
        let mut relays = Relays::new(Start::default());
        let id = RequestId { connection: 1, request: 1 };
        let get = RequestOp::Get { key: Bytes::from_static(b"k") };
        for op in [RequestOp::Write(Op::Open), get] {
            relays.add(id, NodeId(2), Time::from_millis(5), &request(op));
        }
        let lost = relays.take_if(|relay| relay.deadline <= Time::from_millis(5));
        let outcomes: Vec<Outcome> = lost.iter().map(|relay| relay.lost(Code::DeadlinePassed)).collect();
        let code = Code::DeadlinePassed;
        assert_eq!(outcomes, [Outcome::Unknown { code }, not_done(Code::Expired)]);
        assert_eq!((relays.len(), relays.bytes()), (0, 0));
    }
}
