//! The memory limit of all connections together (`--buffer-bytes`), and which clients are read near it.
//!
//! The sum has four parts: bytes of unfinished frames, unsent output, the largest possible reply to each request in
//! flight, and the memory of TLS, which leaves a quarter of the limit to the others.
//!
//! Replies. Above half of the limit, a client's next request is taken only while few bytes of output wait for that
//! client. So each client gets its turn. Above three quarters, a request with a large reply is refused as `busy` before
//! it begins. Small replies may use the rest, so clients that do not read their replies do not block the others.
//!
//! Input. Near the limit, a client without an unfinished frame is read in small pieces, which is enough for most
//! requests. Clients with an unfinished frame have to wait. Otherwise unfinished frames could fill the memory, and none
//! could be completed; so one such client at a time may complete its frame. The deadline of a frame still applies. At
//! the limit, no other client is read.
//!
//! Peers are always read, because their frames free memory. Each has its own limits ([`limits`](crate::limits)),
//! and their bytes count, too.

use super::{Link, Protocol, Role, Server};
use crate::limits::{
    ANSWER_BYTES_MAX, ANSWER_HEAD_BYTES, PEER_READ_BUDGET_BYTES, READ_BUDGET_BYTES, SMALL_ANSWER_BYTES,
    SMALL_READ_BYTES, TYPED_BYTES_MAX,
};
use crate::link::{Held, Pressure, answer_bytes};
use std::collections::BTreeSet;
use std::ops::Bound;
use synod_client::tls::SESSION_BYTES;
use synod_engine::machine::Machine;
use synod_proto::kv::query::PAGE_BYTES_MAX;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op, txn};
use synod_proto::wire::frame::FRAME_BYTES_MAX;
use synod_proto::wire::{Outcome, Reply, Request, RequestOp, Served, nodes};

/// The debug port escapes values: the text has at most this number of bytes for each byte.
const TEXT_FACTOR: usize = 4;

/// The sums over all connections, and the clients that wait for memory.
#[derive(Debug)]
pub(super) struct Budget {
    bytes_max: usize,
    held: Held,
    /// Clients that are read again when the sum is below the limit.
    stalled: BTreeSet<u64>,
    /// Clients with an unfinished frame. They are read again when the sum is far enough below the limit, or one at a
    /// time.
    unfinished: BTreeSet<u64>,
    /// The client that may complete its frame.
    favoured: u64,
}

impl Budget {
    pub(super) fn new(bytes_max: usize) -> Budget {
        Budget {
            bytes_max,
            held: Held::default(),
            stalled: BTreeSet::new(),
            unfinished: BTreeSet::new(),
            favoured: 0,
        }
    }

    /// Bytes of input of all connections.
    pub(super) fn input(&self) -> usize {
        self.held.input
    }

    /// Upper bound on the bytes of all replies that are not encoded.
    pub(super) fn answers(&self) -> usize {
        self.held.answers
    }

    /// Memory of TLS.
    pub(super) fn tls(&self) -> usize {
        self.held.tls
    }

    /// Whether another connection may use TLS.
    pub(super) fn has_room_for_tls(&self) -> bool {
        self.held.tls + SESSION_BYTES <= self.bytes_max / 4 * 3
    }

    /// Number of clients that are not read because of the limit.
    pub(super) fn stalled(&self) -> usize {
        self.stalled.len() + self.unfinished.len()
    }

    /// Updates the sums after a change of a connection.
    pub(super) fn count(&mut self, link: &mut Link) {
        let held = link.held();
        self.held.input = self.held.input - link.counted.input + held.input;
        self.held.answers = self.held.answers - link.counted.answers + held.answers;
        self.held.tls = self.held.tls - link.counted.tls + held.tls;
        link.counted = held;
    }

    /// Removes a connection from the sums.
    pub(super) fn forget(&mut self, number: u64, link: &Link) {
        self.held.input -= link.counted.input;
        self.held.answers -= link.counted.answers;
        self.held.tls -= link.counted.tls;
        self.stalled.remove(&number);
        self.unfinished.remove(&number);
    }
}

impl Server {
    /// Unsent bytes, including replies that are not encoded.
    pub(super) fn outgoing(&self) -> usize {
        self.queued + self.budget.answers()
    }

    fn total(&self) -> usize {
        self.outgoing() + self.budget.input() + self.budget.tls()
    }

    /// Whether the sum has reached the limit.
    pub(super) fn is_full(&self) -> bool {
        self.total() >= self.budget.bytes_max
    }

    /// Whether the rest is reserved for small requests and for the one frame that may be completed.
    fn is_nearly_full(&self) -> bool {
        self.total() + FRAME_BYTES_MAX >= self.budget.bytes_max / 8 * 7
    }

    /// Whether unsent bytes use half of the limit. Watches wait then: their changes are not lost.
    pub(super) fn is_crowded(&self) -> bool {
        self.pressure() != Pressure::Low
    }

    /// How close the unsent bytes are to the limit.
    fn pressure(&self) -> Pressure {
        match self.outgoing() {
            bytes if bytes >= self.budget.bytes_max => Pressure::Full,
            bytes if bytes >= self.budget.bytes_max / 2 => Pressure::High,
            _ => Pressure::Low,
        }
    }

    /// Whether a connection is paused or closed, so that no more of its input may be processed now. The end of the
    /// pause has it served again (`no-readiness-is-lost`, `waiting-client-is-read-again`).
    pub(super) fn must_wait(&mut self, number: u64) -> bool {
        let pressure = self.pressure();
        let Some(link) = self.links.get_mut(number) else {
            return true;
        };
        link.paused = link.must_pause(pressure);
        if link.paused && pressure == Pressure::Full {
            self.budget.stalled.insert(number);
        }
        link.paused
    }

    /// Puts a connection whose pause has ended into `ready` (`no-readiness-is-lost`).
    pub(super) fn resume(&mut self, number: u64) {
        let pressure = match self.pressure() {
            // When it is served, it joins the clients that wait for memory.
            Pressure::Full => Pressure::High,
            other => other,
        };
        let now = self.clock;
        let link = self.links.get_mut(number);
        let Some(link) = link.filter(|link| link.paused && !link.must_pause(pressure)) else {
            return;
        };
        if !link.rests(now) {
            self.ready.note(number);
        }
    }

    /// Number of bytes that may be read from a connection now. `None`: it has to wait for memory.
    pub(super) fn read_budget(&mut self, number: u64) -> Option<usize> {
        let link = self.links.get(number)?;
        let has_begun = has_begun(link);
        match &link.protocol {
            _ if link.peer().is_some() => return Some(PEER_READ_BUDGET_BYTES),
            Protocol::Closing { .. } => return Some(READ_BUDGET_BYTES),
            // Machines must be able to examine the node, also at the limit.
            Protocol::Http { .. } => return Some(SMALL_READ_BYTES),
            // After HELLO, the rules for clients apply.
            Protocol::Frames(state) if state.role() == Role::Fresh => return Some(SMALL_READ_BYTES),
            _ if number == self.budget.favoured && has_begun => {
                return Some(link.connection.missing().max(SMALL_READ_BYTES));
            }
            _ => {}
        }
        if self.is_full() {
            self.budget.stalled.insert(number);
            None
        } else if !self.is_nearly_full() {
            Some(READ_BUDGET_BYTES)
        } else if has_begun {
            self.budget.unfinished.insert(number);
            None
        } else {
            Some(SMALL_READ_BYTES)
        }
    }

    fn has_room_for_answer(&self, bytes: usize) -> bool {
        bytes <= SMALL_ANSWER_BYTES || self.outgoing() + bytes <= self.budget.bytes_max / 4 * 3
    }

    /// Upper bound on the reply to a client's request, bytes. `None`: there is no memory for it. `is_alone`: no other
    /// request of the client is in flight.
    pub(super) fn room_for_answer(&self, request: &Request, is_alone: bool, machine: &Machine) -> Option<usize> {
        let key = match answer_size(&request.op) {
            AnswerSize::Value(key) => key,
            AnswerSize::Bytes(bytes) => return self.has_room_for_answer(bytes).then_some(bytes),
        };
        // With enough memory, the lookup of the value is not needed.
        if is_alone && self.outgoing() + ANSWER_BYTES_MAX <= self.budget.bytes_max / 4 {
            return Some(ANSWER_BYTES_MAX);
        }
        let bytes = ANSWER_HEAD_BYTES + machine.state().value_bytes(key);
        self.has_room_for_answer(bytes).then_some(bytes)
    }

    /// The same for a request of the debug port, whose reply is text.
    pub(super) fn room_for_text(&self, request: &Request) -> Option<usize> {
        let bytes = match answer_size(&request.op) {
            AnswerSize::Value(_) => TEXT_FACTOR * ANSWER_BYTES_MAX,
            AnswerSize::Bytes(ANSWER_HEAD_BYTES) => ANSWER_HEAD_BYTES,
            AnswerSize::Bytes(bytes) => TEXT_FACTOR * bytes,
        };
        self.has_room_for_answer(bytes).then_some(bytes)
    }

    /// Whether there is memory for the largest reply to a request of the Redis port. Most replies are far smaller, so it is
    /// not reserved.
    pub(super) fn has_room_for_reply(&self, request: &Request) -> bool {
        self.has_room_for_answer(match answer_size(&request.op) {
            AnswerSize::Value(_) => ANSWER_BYTES_MAX,
            AnswerSize::Bytes(bytes) => bytes,
        })
    }

    /// Whether a reply must be refused because its value has grown since the request was taken, and there is no memory
    /// for it. Only reads can still be refused.
    pub(super) fn must_refuse_answer(&self, connection: u64, request: u64, reply: &Reply) -> bool {
        let is_read = matches!(
            &reply.outcome,
            Outcome::Done(
                Served::Done(Done {
                    answer: Answer::Found(_),
                    ..
                }) | Served::Stale { .. }
            )
        );
        if !is_read {
            return false;
        }
        let bytes = answer_bytes(reply);
        if bytes <= SMALL_ANSWER_BYTES {
            return false;
        }
        let link = self.links.get(connection);
        let Some(client) = link.filter(|link| link.role() == Some(Role::Client)) else {
            return false;
        };
        let expected = client.in_flight.bytes_of(request);
        bytes > expected && !self.has_room_for_answer(bytes - expected)
    }

    /// The next client that may complete its frame. `None`: the present one has not finished.
    fn next_favoured(&self) -> Option<u64> {
        let favoured = self.budget.favoured;
        let link = self.links.get(favoured);
        if link.is_some_and(|link| !link.paused && has_begun(link)) {
            return None;
        }
        let unfinished = &self.budget.unfinished;
        let next = unfinished.range((Bound::Excluded(favoured), Bound::Unbounded)).next();
        next.or_else(|| unfinished.first()).copied()
    }

    /// Whether a client that waits for memory can be served now.
    pub(super) fn can_resume_stalled(&self) -> bool {
        let Budget {
            stalled, unfinished, ..
        } = &self.budget;
        (!stalled.is_empty() && !self.is_full())
            || (!unfinished.is_empty() && (!self.is_nearly_full() || self.next_favoured().is_some()))
    }

    /// Puts clients into `ready` for which there is memory now, and the one that may complete its frame.
    pub(super) fn resume_stalled(&mut self) {
        if !self.budget.stalled.is_empty() && !self.is_full() {
            self.ready.note_all(std::mem::take(&mut self.budget.stalled));
        }
        if self.budget.unfinished.is_empty() {
            return;
        }
        if !self.is_nearly_full() {
            self.ready.note_all(std::mem::take(&mut self.budget.unfinished));
        } else if let Some(next) = self.next_favoured() {
            self.budget.favoured = next;
            self.budget.unfinished.remove(&next);
            self.ready.note(next);
        }
    }
}

/// Whether there is an unfinished frame. It has a deadline; a line that a person types has none.
fn has_begun(link: &Link) -> bool {
    let bytes = link.connection.input.len();
    match link.protocol {
        Protocol::Debug(_) | Protocol::Redis(_) => bytes > TYPED_BYTES_MAX,
        _ => bytes > 0,
    }
}

/// What bounds the size of a reply.
enum AnswerSize<'a> {
    /// The value of this key, which the reply may contain.
    Value(&'a [u8]),
    /// This number of bytes.
    Bytes(usize),
}

fn answer_size(op: &RequestOp) -> AnswerSize<'_> {
    const SMALL: AnswerSize<'_> = AnswerSize::Bytes(ANSWER_HEAD_BYTES);
    match op {
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } => AnswerSize::Value(key),
        RequestOp::Query(_) | RequestOp::QueryStale { .. } => AnswerSize::Bytes(PAGE_BYTES_MAX),
        RequestOp::Write(op) | RequestOp::WriteOnce { op, .. } => match op {
            Op::Put {
                key,
                if_absent,
                want_previous,
                ..
            } if *if_absent || *want_previous => AnswerSize::Value(key),
            Op::Del {
                key,
                want_previous: true,
            } => AnswerSize::Value(key),
            Op::Cas { key, .. } => AnswerSize::Value(key), // if it does not match
            Op::Txn(txn) if txn.actions().any(|action| matches!(action, Action::Get { .. })) => {
                AnswerSize::Bytes(txn::ANSWER_BYTES_MAX)
            }
            Op::Txn(txn) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + txn.actions().count() * size_of::<ActionAnswer>()),
            Op::Put { .. } | Op::Del { .. } | Op::Open | Op::Close => SMALL,
            // It may return any earlier answer of the client.
            Op::Settle => AnswerSize::Bytes(txn::ANSWER_BYTES_MAX),
        },
        RequestOp::Status | RequestOp::FinishUpgrade | RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => SMALL,
        RequestOp::Nodes => AnswerSize::Bytes(ANSWER_HEAD_BYTES + nodes::LIST_BYTES_MAX),
    }
}
