//! What every request of the API does: it runs operations, one after another, until it has a response.

use super::idempotency::WriteName;
use super::response::{ApiError, Response};
use crate::context::Context;
use bytes::Bytes;
use std::fmt::Debug;
use synod_paxos::Slot;
use synod_proto::kv::{ActionAnswer, Answer, Done, Op, Page, Query, Range, Txn};
use synod_proto::wire::{Code, RequestOp};

/// The protocol version that has leases, collections and tagged ranges.
pub(super) const VERSION_WITH_TYPES: u16 = 3;

/// One request, from its arguments to its response. At most one of its operations is a write.
pub(super) trait Call: Debug + Send {
    /// The body has arrived.
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<Progress, ApiError>;

    /// The last operation was carried out.
    fn on_done(&mut self, _: Done) -> Result<Progress, ApiError> {
        Err(ApiError::unexpected())
    }

    /// The last operation certainly had no effect.
    fn on_refused(&mut self, code: Code, detail: String) -> Result<Progress, ApiError> {
        Err(ApiError::of_code(code, detail))
    }
}

/// What a call may use when it begins.
pub(super) struct Facts<'a, 'b> {
    /// The highest protocol version that this node knows to be in force.
    pub(super) version: u16,
    /// From the request's `Idempotency-Key`.
    pub(super) name: Option<WriteName>,
    pub(super) context: &'a mut Context<'b>,
}

/// The next step of a call.
#[derive(Debug)]
pub(super) enum Progress {
    Ask(RequestOp),
    Respond(Response),
    /// The response is a stream of the changes after this revision.
    Watch {
        range: Range,
        after: u64,
    },
}

/// Where a read gets its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    Linearizable,
    /// From this node's state, once it has applied this slot. After a linearizable read, that takes no round trip.
    AtLeast(Slot),
}

impl Freshness {
    /// The first read of a request, by its parameter `stale`.
    pub(super) fn of(is_stale: bool) -> Freshness {
        match is_stale {
            true => Freshness::AtLeast(Slot::ZERO),
            false => Freshness::Linearizable,
        }
    }
}

impl Progress {
    pub(super) fn read(query: Query, freshness: Freshness) -> Progress {
        Progress::Ask(match freshness {
            Freshness::Linearizable => RequestOp::Query(query),
            Freshness::AtLeast(at_least) => RequestOp::QueryStale { query, at_least },
        })
    }

    pub(super) fn txn(txn: Txn) -> Progress {
        Progress::Ask(RequestOp::Write(Op::Txn(Box::new(txn))))
    }
}

/// The page in the answer to a query.
pub(super) fn page_of(answer: Answer) -> Result<Page, ApiError> {
    match answer {
        Answer::Page(page) => Ok(*page),
        _ => Err(ApiError::unexpected()),
    }
}

/// The answer of a transaction's only action.
///
/// # Errors
/// The conditions did not hold, or the action failed.
pub(super) fn action_of(done: Done) -> Result<ActionAnswer, ApiError> {
    let Answer::Txn(mut answer) = done.answer else {
        return Err(ApiError::unexpected());
    };
    let error = match answer.answers.pop() {
        _ if !answer.held => ApiError::precondition_failed(),
        Some(ActionAnswer::Failed(error)) => ApiError::of_action(error),
        Some(answer) => return Ok(answer),
        None => ApiError::unexpected(),
    };
    Err(error.at(done.revision))
}
