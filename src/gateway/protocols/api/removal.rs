//! Deletes the keys with a prefix, in as many transactions as `synod del --prefix` takes.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts, WORK_TIME_MAX};
use super::response::{ApiError, Response};
use crate::access::Right;
use bytes::Bytes;
use synod_client::tasks::Task;
use synod_client::tasks::removal::Removal;
use synod_paxos::time::Time;
use synod_proto::kv::Range;
use synod_proto::wire::{Code, Served};

#[derive(Debug)]
struct DeletePrefix {
    prefix: Bytes,
    removal: Removal,
    /// No operation begins after this time.
    until: Time,
}

pub(super) fn delete(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let prefix = arguments.bytes("prefix").unwrap_or_default();
    // An unset variable in a script must not empty the store.
    if prefix.is_empty() != arguments.flag("all")? {
        return Err(ApiError::bad_request("give either a prefix that is not empty, or all to delete every key"));
    }
    if arguments.headers.idempotency_key.is_some() {
        let message =
            "deleting a prefix takes several writes, so it takes no Idempotency-Key: a repeat deletes the rest";
        return Err(ApiError::bad_request(message));
    }
    Ok(Box::new(DeletePrefix { removal: Removal::new(Range::of_prefix(prefix.clone())), prefix, until: Time::ZERO }))
}

impl Call for DeletePrefix {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        // Rights are prefixes, so this covers all keys. Otherwise a refusal could come after some were deleted.
        if let Err(denied) = facts.context.authorize(Right::Write(&self.prefix)) {
            facts.context.log_denial(&format!("HTTP: {denied}"));
            return Err(ApiError::of_code(Code::Forbidden, denied.reason));
        }
        self.until = facts.context.now + WORK_TIME_MAX;
        self.removal.next_op().map(CallStep::Ask).ok_or_else(ApiError::unexpected)
    }

    fn on_served(&mut self, served: Served, now: Time) -> Result<CallStep, ApiError> {
        let Served::Done(done) = &served else {
            return Err(ApiError::unexpected());
        };
        let revision = done.revision;
        self.removal.receive(served).map_err(|_| ApiError::unexpected())?;

        match self.removal.next_op() {
            Some(_) if now >= self.until => Err(self.on_unknown(Code::DeadlinePassed)),
            Some(op) => Ok(CallStep::Ask(op)),
            None => Ok(CallStep::Respond(Response::json(|object| {
                object.value("count", &self.removal.removed());
                object.value("revision", &revision);
            }))),
        }
    }

    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        Err(if self.removal.removed() == 0 {
            ApiError::of_code(code, detail)
        } else {
            self.on_unknown(code)
        })
    }

    fn on_unknown(&mut self, code: Code) -> ApiError {
        let count = self.removal.removed();
        ApiError::unknown(code, &format!("at least {count} keys are deleted; repeat the request for the rest"))
    }
}
