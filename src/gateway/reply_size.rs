//! How much memory a request reserves for its reply, and how much the reply takes.
//!
//! A request reserves what its reply would take now. The reply counts with its real size when it arrives, and a read can
//! still be refused then (`driver`).

use crate::limits::ANSWER_HEAD_BYTES;
use synod_engine::kv::State;
use synod_proto::kv::{Action, ActionAnswer, KeyChange, Op};
use synod_proto::wire::{Outcome, Reply, RequestOp, Served, nodes};

/// What tells the size of a reply.
pub(crate) enum AnswerSize<'a> {
    /// The value of this key, which the reply may contain.
    Value(&'a [u8]),
    /// The values that this transaction reads.
    Values(&'a Op),
    /// Nothing: it is a page, or an earlier reply. A turn of the machine makes only a few pages.
    Unknown,
    /// This number of bytes.
    Bytes(usize),
}

impl AnswerSize<'_> {
    /// The memory to reserve. Without a `state`, the values count only when they arrive.
    pub(crate) fn bytes(&self, state: Option<&State>) -> usize {
        match (self, state) {
            (AnswerSize::Bytes(bytes), _) => *bytes,
            (AnswerSize::Value(key), Some(state)) => ANSWER_HEAD_BYTES + state.value_bytes(key),
            (AnswerSize::Values(txn), Some(state)) => ANSWER_HEAD_BYTES + state.present_reply_bytes(txn),
            (AnswerSize::Unknown, _) | (_, None) => ANSWER_HEAD_BYTES,
        }
    }
}

pub(crate) fn answer_size(op: &RequestOp) -> AnswerSize<'_> {
    const SMALL: AnswerSize<'_> = AnswerSize::Bytes(ANSWER_HEAD_BYTES);
    match op {
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } => AnswerSize::Value(key),
        RequestOp::Query(_) | RequestOp::QueryStale { .. } | RequestOp::Elements { .. } => AnswerSize::Unknown,
        // Most replies are small, and nothing tells the others apart before the program runs.
        RequestOp::ReadProgram(_) | RequestOp::ReplyPart { .. } | RequestOp::WritePart(_) => SMALL,
        RequestOp::Write(op) | RequestOp::WriteOnce { op, .. } => match op {
            Op::Put { key, if_absent, want_previous, .. } if *if_absent || *want_previous => AnswerSize::Value(key),
            Op::Del { key, want_previous: true } => AnswerSize::Value(key),
            Op::Cas { key, .. } => AnswerSize::Value(key), // if it does not match
            Op::Txn(txn) if txn.actions().any(|action| matches!(action, Action::Get { .. })) => AnswerSize::Values(op),
            Op::Txn(txn) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + txn.actions().count() * size_of::<ActionAnswer>()),
            Op::Put { .. } | Op::Del { .. } | Op::Open | Op::Close | Op::Load(_) | Op::Program(_) | Op::Effects(_) => {
                SMALL
            }
            Op::Settle => AnswerSize::Unknown,
        },
        RequestOp::Status | RequestOp::FinishUpgrade | RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => SMALL,
        RequestOp::Nodes | RequestOp::Init(_) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + nodes::LIST_BYTES_MAX),
        RequestOp::Members(_) => AnswerSize::Bytes(ANSWER_HEAD_BYTES + synod_proto::wire::members::VIEW_BYTES_MAX),
    }
}

/// Approximate bytes of a reply before it is encoded.
pub(crate) fn answer_bytes(reply: &Reply) -> usize {
    let payload_bytes = match &reply.outcome {
        Outcome::Done(Served::Stale { found, .. }) => found.as_ref().map_or(0, |found| found.value.len()),
        Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) => done.answer.payload_bytes(),
        Outcome::Done(Served::Nodes(list)) => list.encoded_bytes(),
        Outcome::Done(Served::Members(view)) => view.encoded_bytes(),
        Outcome::Done(Served::Changes(changes)) => changes.changes.iter().map(KeyChange::memory_bytes).sum(),
        Outcome::Done(Served::Status(_) | Served::Compacted { .. } | Served::Unwatched)
        | Outcome::Done(Served::ReplyPart { .. } | Served::NextPart { .. })
        | Outcome::NotDone { .. }
        | Outcome::Unknown { .. } => 0,
    };
    ANSWER_HEAD_BYTES + payload_bytes
}
