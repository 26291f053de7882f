//! Requests and replies in Synod's binary protocol, so that the `synod` command and its checker work with this store.

use crate::request::{Outcome, Request, WriteId};
use crate::store::{AnswerKind, Command, Condition, Query};
use std::net::SocketAddr;
use synod_paxos::NodeId;
use synod_proto::kv::{self, Expect, Op, Previous};
use synod_proto::wire::{self, Code, Frame, Reply, RequestOp, Served};

/// What a reply must know of its request.
#[derive(Clone, Copy)]
pub struct Call {
    pub request_id: u64,
    want_previous: bool,
}

/// `None` if this store does not have the operation.
pub fn parse(request: wire::Request, request_id: u64) -> Option<(Call, Request)> {
    let id = WriteId { client: request.writer.id(), number: request.number, low: request.low };
    let (request, want_previous) = match request.op {
        RequestOp::Get { key } => (Request::Read(Query { key: key.into() }), false),
        RequestOp::Write(op) if request.writer.valid_until().is_some() => {
            let (command, want_previous) = command(op)?;
            (Request::Write(Some(id), command), want_previous)
        }
        _ => return None,
    };
    Some((Call { request_id, want_previous }, request))
}

/// The command of a write, and whether its client wants the previous value.
fn command(op: Op) -> Option<(Command, bool)> {
    Some(match op {
        Op::Put { key, value, if_absent, want_previous } => {
            let condition = if if_absent { Condition::Absent } else { Condition::None };
            (Command::Put { key: key.into(), value: value.into(), condition }, want_previous)
        }
        Op::Cas { key, expect, value, want_previous } => {
            let condition = match expect {
                Expect::Value(old) => Condition::Value(old.into()),
                Expect::Version(version) => Condition::Version(version),
            };
            (Command::Put { key: key.into(), value: value.into(), condition }, want_previous)
        }
        Op::Del { key, want_previous } => (Command::Delete { key: key.into() }, want_previous),
        Op::Settle | Op::Release => (Command::Cancel, true), // if the write has run, its own answer is repeated
        _ => return None,
    })
}

pub fn reply(call: Call, outcome: Outcome, leader: Option<(NodeId, SocketAddr)>) -> Frame {
    let outcome = match outcome {
        Outcome::Done(slot, answer) => {
            let done = kv::Done { slot, revision: answer.revision, answer: translate(answer.kind, call) };
            wire::Outcome::Done(Served::Done(done))
        }
        Outcome::Unknown => wire::Outcome::Unknown { code: Code::LeaderLost },
        Outcome::Forgotten => not_done(Code::NumberForgotten, ""),
        Outcome::NotLeader => not_done(Code::NotLeader, ""),
        Outcome::Busy => not_done(Code::Busy, ""),
        Outcome::TooLarge => not_done(Code::TooLarge, "a write must fit one entry of 3 MiB"),
    };
    Frame::Reply(Reply { outcome, leader: leader.map(|(node, address)| (node, address.to_string().into())) })
}

/// The reply to a request that `parse` does not know.
pub fn refusal() -> Frame {
    let outcome = not_done(Code::Refused, "the small node has only get, put, del and cas, each of one key");
    Frame::Reply(Reply { outcome, leader: None })
}

fn translate(kind: AnswerKind, call: Call) -> kv::Answer {
    match kind {
        AnswerKind::Found(found) => kv::Answer::Found(found),
        AnswerKind::NotFound => kv::Answer::NotFound,
        AnswerKind::Changed { .. } if !call.want_previous => kv::Answer::Written { previous: Previous::NotAsked },
        AnswerKind::Changed { previous } => {
            kv::Answer::Written { previous: previous.map_or(Previous::Absent, Previous::Was) }
        }
        AnswerKind::Exists { current } => kv::Answer::Exists { current },
        AnswerKind::Mismatch { current } => kv::Answer::CasFailed { current },
        AnswerKind::Cancelled => kv::Answer::Never,
    }
}

fn not_done(code: Code, detail: &str) -> wire::Outcome {
    wire::Outcome::NotDone { code, retry_after_ms: 0, detail: detail.into(), cause: None }
}
