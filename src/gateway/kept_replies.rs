//! Frees the replies that the cluster caches for a local client, without waiting for its next write or their expiry.
//!
//! An [`Op::Release`] raises the client's low mark, which drops the replies with lower numbers, and is then refused. The
//! client's record stays, and refuses late copies of its writes. If a release is lost, the replies expire as usual.
//!
//! Redis, HTTP and debug clients do not report which writes have ended, so their node does it for them. It frees a
//! large reply when it has delivered it, and small ones when the connection closes. Replies to writes with an
//! idempotency key, and small replies on HTTP and debug connections, are freed only when they expire. The reply to a
//! write with a ticket is freed by the write that uses the next ticket.

use crate::reply_size::answer_bytes;
use synod_engine::machine::SMALL_REPLY_BYTES;
use synod_proto::kv::Op;
use synod_proto::wire::{Reply, Request};

/// The request id of every release. Its refusal is expected, so it is neither delivered nor counted.
pub(crate) const RELEASE_ID: u64 = u64::MAX;
/// Above this size, a reply costs far more than the write that frees it.
const RELEASED_BYTES_MIN: usize = 64 << 10;

/// When a release is worth its place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// An operation has ended, and the connection may now be idle.
    Answered,
    /// A connection closes, and it is of a kind that often carries only a single request.
    ShortConnectionCloses,
    /// Any other connection closes.
    ConnectionCloses,
}

/// The replies that the cluster may have cached for one client.
#[derive(Debug, Default)]
pub(crate) struct KeptReplies {
    /// The client, and the number of its last write. `None`: nothing may be released.
    last: Option<(u128, u64)>,
    /// Whether the reply to that write is awaited.
    is_awaited: bool,
    /// The size of the last reply to a write.
    bytes: usize,
}

impl KeptReplies {
    /// An attempt is sent.
    pub(crate) fn on_request(&mut self, request: &Request) {
        // A settle may name the write of another client.
        self.is_awaited =
            request.op.write().is_some_and(|op| *op != Op::Settle) && request.op.read_only_txn().is_none();
        if self.is_awaited {
            self.last = (request.low == request.number).then_some((request.writer.id(), request.number));
        }
    }

    /// The operation was carried out.
    pub(crate) fn on_done(&mut self, reply: &Reply) {
        if std::mem::take(&mut self.is_awaited) {
            self.bytes = answer_bytes(reply);
        }
    }

    /// Prevents a release, because the outcome of the last write is unknown and the user may still ask for it.
    pub(crate) fn retain(&mut self) {
        self.last = None;
    }

    /// Returns the request that releases all cached replies of this client, if that is worth a write in the log.
    /// `is_crowded`: the cluster is short of space for cached replies.
    pub(crate) fn release(&mut self, occasion: Occasion, is_crowded: bool) -> Option<Request> {
        let is_large = self.bytes as u64 > SMALL_REPLY_BYTES;
        let is_due = match occasion {
            Occasion::Answered => self.bytes >= RELEASED_BYTES_MIN || (is_large && is_crowded),
            Occasion::ShortConnectionCloses => is_large || self.is_awaited,
            Occasion::ConnectionCloses => true,
        };
        let (id, last) = self.last.take_if(|_| is_due)?;
        self.bytes = 0;

        Some(Request::release(id, last + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Port;
    use crate::testing::{Bench, found};
    use synod_engine::input::TurnInput;
    use synod_engine::kv::State;
    use synod_engine::kv::testing::put;
    use synod_engine::machine::Input;
    use synod_paxos::LogTime;
    use synod_proto::kv::{Applied, Author, Command, Refusal, Writer};
    use synod_proto::wire::{Frame, frame};

    const USERS: &str = "ann no-secret write=k\nbob no-secret write=k\n";

    fn write(number: u64, low: u64) -> Request {
        Request { low, ..Request::write(Writer::Client { id: 7, valid_until: LogTime(90_000) }, number, put("k", "a")) }
    }

    fn answered(request: &Request, bytes: usize) -> KeptReplies {
        let mut kept = KeptReplies::default();
        kept.on_request(request);
        kept.on_done(&found(&"x".repeat(bytes)));
        kept
    }

    #[test]
    fn a_release_drops_the_replies_and_leaves_the_record_and_the_next_number() {
        let mut state = State::new();
        let apply = |state: &mut State, request: &Request| {
            let writer = request.writer;
            let op = request.op.write().unwrap().clone();
            let number = request.number;
            let low = request.low;
            let mut applied = Vec::new();
            state.apply(state.applied().next(), LogTime(80_000), &[Command { writer, number, low, op }], &mut applied);
            applied.remove(0)
        };
        let release = answered(&write(1, 1), 1).release(Occasion::ConnectionCloses, false).unwrap();
        assert_eq!(release.check(), Ok(()));
        apply(&mut state, &release);
        assert!(state.clients().is_empty());
        apply(&mut state, &write(1, 1));
        apply(&mut state, &release);
        assert_eq!((state.clients().len(), state.clients().bytes()), (1, 0));
        assert_eq!(apply(&mut state, &write(1, 1)), Applied::Refused(Refusal::NumberForgotten));
        apply(&mut state, &write(2, 2));
        apply(&mut state, &release);
        assert!(state.revision() == 2 && state.clients().bytes() > 0, "a late copy changes nothing");
    }

    #[test]
    fn the_machine_learns_the_user_of_each_write() {
        let mut bench = Bench::new(Some(USERS));
        bench.gateway.inputs().clear();
        for name in ["ann", "bob", "ann"] {
            let client = bench.connect(Port::Binary, name);
            bench.send(client, &frame::encode_to_bytes(&Frame::Request(write(1, 1)), 1));
            let inputs = std::mem::take(bench.gateway.inputs());
            match Vec::from_iter(inputs.iter().filter_map(TurnInput::as_machine))[..] {
                [Input::Client { author, .. }] => assert_eq!(*author, Author::Name(name.into())),
                ref other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_reply_is_released_once_and_only_if_that_is_worth_a_write() {
        for (bytes, occasion, is_crowded, is_released) in [
            (100_000, Occasion::Answered, false, true),
            (5_000, Occasion::Answered, false, false),
            (5_000, Occasion::Answered, true, true),
            (1, Occasion::Answered, true, false),
            (5_000, Occasion::ShortConnectionCloses, false, true),
            (1, Occasion::ShortConnectionCloses, false, false),
            (1, Occasion::ConnectionCloses, false, true),
        ] {
            let mut kept = answered(&write(1, 1), bytes);
            assert_eq!(kept.release(occasion, is_crowded).is_some(), is_released, "{bytes} {occasion:?}");
            assert_eq!(kept.release(Occasion::ConnectionCloses, false).is_some(), !is_released);
        }
        let behind_unknown = answered(&write(2, 1), 100_000).release(Occasion::ConnectionCloses, true);
        assert_eq!(behind_unknown, None);
    }
}
