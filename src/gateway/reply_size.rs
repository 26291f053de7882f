//! How much memory a request reserves for its reply, and how much the reply takes.
//!
//! A request reserves what its reply would take now. The reply counts with its real size when it arrives, and a read can
//! still be refused then (`driver`).

use crate::limits::ANSWER_HEAD_BYTES;
use bytes::Bytes;
use synod_engine::kv::State;
use synod_proto::kv::query::PAGE_BYTES;
use synod_proto::kv::{Action, ActionAnswer, KeyChange, Op, Subject};
use synod_proto::wire::{Outcome, Reply, RequestOp, Served, nodes};

/// The memory that `op` reserves for its reply. Without a `state`, values count only when they arrive. So do
/// [pages](is_page), and the replies of programs.
pub(crate) fn expected_bytes(op: &RequestOp, state: Option<&State>) -> usize {
    let value_bytes = |key: &[u8]| state.map_or(0, |state| state.value_bytes(key));
    let payload_bytes = match op {
        RequestOp::Get { key } | RequestOp::GetStale { key, .. } => value_bytes(key),
        RequestOp::Write(op) => match op.describe() {
            Subject::Key { key, returns_value: true, .. } => value_bytes(key),
            Subject::Txn(txn) if txn.actions().any(|action| matches!(action, Action::Get { .. })) => {
                state.map_or(0, |state| state.present_reply_bytes(op))
            }
            Subject::Txn(txn) => txn.actions().count() * size_of::<ActionAnswer>(),
            Subject::Session { .. } | Subject::Replies | Subject::Key { .. } | Subject::Collection { .. } => 0,
            Subject::Prefix(_) | Subject::Program(_) | Subject::Effects(_) => 0,
        },
        RequestOp::Nodes | RequestOp::Init(_) => nodes::LIST_BYTES_MAX,
        RequestOp::ClusterConfig(_) => synod_proto::cluster_config::CONFIG_BYTES_MAX,
        RequestOp::Members(_) => synod_proto::wire::members::VIEW_BYTES_MAX,
        RequestOp::Query(_) | RequestOp::QueryStale { .. } | RequestOp::Elements { .. } => 0,
        RequestOp::ReadProgram(_) | RequestOp::ReplyPart { .. } | RequestOp::WritePart(_) => 0,
        RequestOp::Status | RequestOp::FinishUpgrade | RequestOp::Watch { .. } | RequestOp::Unwatch { .. } => 0,
    };
    ANSWER_HEAD_BYTES + payload_bytes
}

/// Whether the reply to `op` may be long, and nothing tells its size: it is a page, or an earlier reply.
pub(crate) fn is_page(op: &RequestOp) -> bool {
    matches!(op, RequestOp::Query(_) | RequestOp::QueryStale { .. } | RequestOp::Elements { .. })
        || matches!(op.write(), Some(Op::Settle | Op::Release))
}

/// The bytes of a page of elements, if the collection is so small that its size is a better guess than a full page.
pub(crate) fn small_page_bytes(op: &RequestOp, state: &State) -> Option<usize> {
    let RequestOp::Elements { key, version, .. } = op else { return None };
    let elements = state.collection_version(key, *version)?.collection.elements();
    let bytes = elements.bytes() as usize + elements.len() * size_of::<(Bytes, Bytes)>();
    (bytes <= PAGE_BYTES).then_some(bytes)
}

/// Approximate bytes of a reply before it is encoded.
pub(crate) fn answer_bytes(reply: &Reply) -> usize {
    let payload_bytes = match &reply.outcome {
        Outcome::Done(Served::Stale { found, .. }) => found.as_ref().map_or(0, |found| found.value.len()),
        Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) => done.answer.payload_bytes(),
        Outcome::Done(Served::Nodes(list)) => list.encoded_bytes(),
        Outcome::Done(Served::ClusterConfig(stored)) => stored.config.encode().len(),
        Outcome::Done(Served::Members(view)) => view.encoded_bytes(),
        Outcome::Done(Served::Changes(changes)) => changes.changes.iter().map(KeyChange::memory_bytes).sum(),
        Outcome::Done(Served::Status(_) | Served::Compacted { .. } | Served::Unwatched)
        | Outcome::Done(Served::ReplyPart { .. } | Served::NextPart { .. })
        | Outcome::NotDone { .. }
        | Outcome::Unknown { .. } => 0,
    };
    ANSWER_HEAD_BYTES + payload_bytes
}
