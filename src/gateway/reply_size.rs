//! How much memory the reply to a request can take, and how much it does take.

use crate::limits::{ANSWER_BYTES_MAX, ANSWER_HEAD_BYTES};
use synod_proto::kv::elements::elements_bytes;
use synod_proto::kv::query::PAGE_BYTES_MAX;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, KeyChange, Op, Previous, txn};
use synod_proto::wire::{Outcome, Reply, RequestOp, Served, nodes};

/// What bounds the size of a reply.
pub(crate) enum AnswerSize<'a> {
    /// The value of this key, which the reply may contain.
    Value(&'a [u8]),
    /// This number of bytes.
    Bytes(usize),
}

impl AnswerSize<'_> {
    /// The bound for any value of the key.
    pub(crate) fn bytes_max(&self) -> usize {
        match self {
            AnswerSize::Value(_) => ANSWER_BYTES_MAX,
            AnswerSize::Bytes(bytes) => *bytes,
        }
    }
}

pub(crate) fn answer_size(op: &RequestOp) -> AnswerSize<'_> {
    const SMALL: AnswerSize<'_> = AnswerSize::Bytes(ANSWER_HEAD_BYTES);
    match op {
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } => AnswerSize::Value(key),
        RequestOp::Query(_) | RequestOp::QueryStale { .. } => AnswerSize::Bytes(PAGE_BYTES_MAX),
        RequestOp::Elements { .. } => AnswerSize::Bytes(txn::ANSWER_BYTES_MAX),
        // Most replies are small, and nothing tells the others apart before the program runs.
        RequestOp::ReadProgram(_) | RequestOp::ReplyPart { .. } => SMALL,
        RequestOp::Write(op) | RequestOp::WriteOnce { op, .. } => match op {
            Op::Put { key, if_absent, want_previous, .. } if *if_absent || *want_previous => AnswerSize::Value(key),
            Op::Del { key, want_previous: true } => AnswerSize::Value(key),
            Op::Cas { key, .. } => AnswerSize::Value(key), // if it does not match
            Op::Txn(txn) if txn.actions().any(|action| matches!(action, Action::Get { .. })) => {
                AnswerSize::Bytes(txn::ANSWER_BYTES_MAX)
            }
            Op::Txn(txn) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + txn.actions().count() * size_of::<ActionAnswer>()),
            Op::Put { .. } | Op::Del { .. } | Op::Open | Op::Close | Op::Load(_) | Op::Program(_) | Op::Effects(_) => {
                SMALL
            }
            // It may return any earlier answer of the client.
            Op::Settle => AnswerSize::Bytes(txn::ANSWER_BYTES_MAX),
        },
        RequestOp::Status | RequestOp::FinishUpgrade | RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => SMALL,
        RequestOp::Nodes | RequestOp::Init(_) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + nodes::LIST_BYTES_MAX),
        RequestOp::Members(_) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + synod_proto::wire::members::VIEW_BYTES_MAX),
    }
}

/// Approximate bytes of a reply before it is encoded.
pub(crate) fn answer_bytes(reply: &Reply) -> usize {
    let shown = match &reply.outcome {
        Outcome::Done(Served::Stale { found, .. }) => found.as_ref(),
        Outcome::Done(Served::Done(Done { answer, .. })) => match answer {
            Answer::Found(found) | Answer::Exists { current: found } => Some(found),
            Answer::CasFailed { current } => current.as_ref(),
            Answer::Written { previous: Previous::Was(found) } => Some(found),
            Answer::Txn(answer) => return ANSWER_HEAD_BYTES + answer.memory_bytes(),
            Answer::Page(page) => return ANSWER_HEAD_BYTES + page.memory_bytes(),
            Answer::Program(reply) => return ANSWER_HEAD_BYTES + reply.len(),
            Answer::Elements(page) => return ANSWER_HEAD_BYTES + elements_bytes(&page.elements),
            Answer::ReplyLost
            | Answer::Written { .. }
            | Answer::Opened { .. }
            | Answer::Closed
            | Answer::NotFound
            | Answer::Never
            | Answer::Version(_) => None,
        },
        Outcome::Done(Served::StaleDone { done, .. }) => match &done.answer {
            Answer::Page(page) => return ANSWER_HEAD_BYTES + page.memory_bytes(),
            _ => None,
        },
        Outcome::Done(Served::Nodes(list)) => return ANSWER_HEAD_BYTES + list.encoded_bytes(),
        Outcome::Done(Served::Members(view)) => return ANSWER_HEAD_BYTES + view.encoded_bytes(),
        Outcome::Done(Served::Changes(changes)) => {
            let changes = changes.changes.iter().map(KeyChange::memory_bytes);
            return ANSWER_HEAD_BYTES + changes.sum::<usize>();
        }
        Outcome::Done(Served::Status(_) | Served::Compacted { .. } | Served::Unwatched | Served::ReplyPart { .. })
        | Outcome::NotDone { .. }
        | Outcome::Unknown { .. } => None,
    };
    ANSWER_HEAD_BYTES + shown.map_or(0, |found| found.value.len())
}
