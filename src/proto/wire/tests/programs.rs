//! Programs, effects and collections in frames and entries.

use super::read;
use crate::kv::{Answer, Command, Done, Effects, ElementPage, Op, Writer};
use crate::wire::body::Batch;
use crate::wire::request::{WriteBody, WritePart};
use crate::wire::{Frame, Outcome, Reply, Request, RequestOp, Served, frame};
use bytes::Bytes;
use synod_paxos::{LogTime, Slot};

fn survives(frame: &Frame) -> bool {
    read(&frame::encode_to_bytes(frame, 1)).as_ref() == Some(frame)
}

#[test]
fn only_a_node_sends_a_program_and_only_an_entry_holds_effects() {
    let writer = Writer::Client { id: 1, valid_until: LogTime(1) };
    let program = Op::Program("program".into());
    let effects = Op::Effects(Effects {
        base: Slot(1),
        is_conditional: true,
        is_divisible: true,
        may_touch_strings: false,
        encoded: Bytes::new(),
        reply: Some("reply".into()),
    });
    let write = |op: &Op| RequestOp::Write(op.clone());
    let (body, bytes) = WriteBody::of(&write(&program)).expect("it is a write");
    for (op, is_of_nodes) in [
        (write(&program), true),
        (RequestOp::ReadProgram("program".into()), true),
        (RequestOp::ReplyPart { offset: 7 }, true),
        (RequestOp::WritePart(Box::new(WritePart { body, offset: 7, bytes })), true),
        (write(&effects), false),
    ] {
        let request = if op.has_effect() || matches!(op, RequestOp::WritePart(_)) {
            Request { deadline_ms: 0, writer, number: 1, low: 1, op }
        } else {
            Request::without_session(op)
        };
        assert_eq!(read(&frame::encode_to_bytes(&Frame::Request(request.clone()), 1)), None);
        let principal = Vec::new();
        let heartbeat = None;
        assert_eq!(
            survives(&Frame::Forward { principal, request, heartbeat, users_slot: Default::default() }),
            is_of_nodes
        );
    }
    let mut batch = Batch::new(LogTime(1), Some(1), 0);
    let pushed = [program, effects].map(|op| batch.try_push(&Command { writer, number: 1, low: 1, op }).is_ok());
    assert_eq!(pushed, [false, true]);
}

#[test]
fn a_release_and_an_idempotency_key_keep_their_bytes() {
    let bytes = |request| frame::encode_to_bytes(&Frame::Request(request), 1);
    let valid_until = LogTime(1);
    let settle = Request::write(Writer::Client { id: 7, valid_until }, 5, Op::Settle);
    let del = Op::Del { key: "k".into(), want_previous: false };
    let without_low = |writer| Request { low: 0, ..Request::write(writer, 5, del.clone()) };

    for (meant, spelling) in [
        (Request::release(7, 5), settle),
        (without_low(Writer::Keyed { id: 7, valid_until }), without_low(Writer::Client { id: 7, valid_until })),
    ] {
        assert_eq!(bytes(meant.clone()), bytes(spelling));
        assert!(survives(&Frame::Request(meant)));
    }
}

#[test]
fn replies_of_programs_and_pages_of_elements_decode_as_they_were_encoded() {
    let page = ElementPage {
        kind: 3,
        version: 4,
        ttl_ms: Some(5),
        total: 6,
        elements: vec![("subkey".into(), "".into()), ("".into(), "value".into())],
    };
    let answers = [Answer::Program("reply".into()), Answer::ReplyLost, Answer::Elements(page.into())];
    let done = answers.map(|answer| Served::Done(Done { slot: Slot(1), revision: 2, answer }));
    for served in
        done.into_iter().chain([Served::ReplyPart { offset: 7, part: "part".into() }, Served::NextPart { offset: 7 }])
    {
        let outcome = Outcome::Done(served);
        let leader = None;
        assert!(survives(&Frame::ForwardReply(Reply { outcome, leader })));
    }
}
