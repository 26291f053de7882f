//! What every request of the API does: it runs operations, one after another, until it has a response.

use super::idempotency::Idempotency;
use super::response::{ApiError, Response};
use crate::context::Context;
use crate::local_client::ClusterView;
use bytes::Bytes;
use std::fmt::Debug;
use std::time::Duration;
use synod_engine::machine::Machine;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::kv::{ActionAnswer, Answer, Done, KeyChange, Op, Page, Query, Range, Txn};
use synod_proto::wire::{Code, RequestOp, Served};

/// A call with any number of operations gives up after this time, which is shorter than the timeouts of proxies.
pub(super) const WORK_TIME_MAX: Duration = Duration::from_secs(30);

/// One request, from its arguments to its response. If it has a name, that applies to its first write.
pub(super) trait Call: Debug + Send {
    /// The body has arrived.
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError>;

    /// The last operation was carried out.
    fn on_served(&mut self, served: Served, _now: Time) -> Result<CallStep, ApiError> {
        match served {
            Served::Done(done) | Served::StaleDone { done, .. } => self.on_done(done),
            Served::Compacted { after } => Err(ApiError::too_old(after)),
            _ => Err(ApiError::unexpected()),
        }
    }

    /// Continues a call that needs only the store's answer to its last operation.
    fn on_done(&mut self, _: Done) -> Result<CallStep, ApiError> {
        Err(ApiError::unexpected())
    }

    /// The last operation certainly had no effect.
    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        Err(ApiError::of_code(code, detail))
    }

    /// The last operation may have had an effect.
    fn on_unknown(&mut self, code: Code) -> Result<CallStep, ApiError> {
        Err(ApiError::of_code(code, String::new()))
    }

    /// How the call may last, so that its client can cancel it. `None`: it ends by itself.
    fn lasting(&self) -> Option<Lasting> {
        None
    }

    /// Whether the call renews its client's lease while it waits.
    fn keeps_place(&self) -> bool {
        false
    }

    /// Whether this change ends a [`CallStep::AwaitChange`].
    fn is_woken_by(&self, _: &KeyChange) -> bool {
        true
    }

    /// A [`CallStep::AwaitChange`] has ended. `None`: its time is up, or its watch may have missed the change.
    fn on_wake(&mut self, _change: Option<&KeyChange>, _now: Time) -> Result<CallStep, ApiError> {
        Err(ApiError::unexpected())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lasting {
    Watch,
    Wait,
}

/// What a call may use when it begins.
pub(super) struct Facts<'a, 'b> {
    /// The highest protocol version that this node knows to be in force.
    pub(super) version: u16,
    /// The name of the call's write. A call that is idempotent by itself clears it.
    pub(super) name: Option<Idempotency>,
    pub(super) cluster: ClusterView,
    pub(super) machine: &'a Machine,
    pub(super) context: &'a mut Context<'b>,
}

/// The next step of a call.
#[derive(Debug)]
pub(super) enum CallStep {
    Ask(RequestOp),
    Respond(Response),
    /// Only on a channel: the answer to a get, which has these numbers and then the value.
    Item([u64; 4], Bytes),
    /// Only on a channel: the answer to a put or delete.
    Revision(u64),
    /// Nothing is to be done until a key of the range changes after this revision, or until this time.
    AwaitChange {
        range: Range,
        after: u64,
        until: Time,
    },
    /// The response is a stream of the changes after this revision. `None`: it begins with the current values.
    Watch {
        range: Range,
        after: Option<u64>,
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
        if is_stale { Freshness::AtLeast(Slot::ZERO) } else { Freshness::Linearizable }
    }
}

impl CallStep {
    pub(super) fn read(query: Query, freshness: Freshness) -> CallStep {
        CallStep::Ask(match freshness {
            Freshness::Linearizable => RequestOp::Query(query),
            Freshness::AtLeast(at_least) => RequestOp::QueryStale { query, at_least },
        })
    }

    pub(super) fn txn(txn: Txn) -> CallStep {
        CallStep::Ask(RequestOp::Write(Op::Txn(Box::new(txn))))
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
