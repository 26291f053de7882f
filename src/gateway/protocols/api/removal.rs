//! Deletes the keys with a prefix. That is one write, except in a cluster that still runs protocol version 8.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts, WORK_TIME_MAX};
use super::response::{ApiError, Response};
use super::ticket::Ticket;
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
    is_named: bool,
    /// The ticket for the client's next write. `None`: the request has no idempotency key.
    ticket: Option<Ticket>,
    /// No operation begins after this time.
    until: Time,
}

pub(super) fn delete(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let prefix = arguments.bytes("prefix").unwrap_or_default();
    // An unset variable in a script must not empty the store.
    if prefix.is_empty() != arguments.flag("all")? {
        return Err(ApiError::bad_request("give either a prefix that is not empty, or all to delete every key"));
    }

    let removal = Removal::new(Range::of_prefix(prefix.clone()));
    Ok(Box::new(DeletePrefix { prefix, removal, is_named: false, ticket: None, until: Time::ZERO }))
}

impl DeletePrefix {
    fn ask(&self) -> Result<CallStep, ApiError> {
        self.removal.next_op().map(CallStep::Ask).ok_or_else(ApiError::unexpected)
    }
}

impl Call for DeletePrefix {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        // Rights are prefixes, so this covers all keys. Otherwise a refusal could come after some were deleted.
        if let Err(denied) = facts.context.authorize(Right::Write(&self.prefix)) {
            facts.context.log_denial(&format!("HTTP: {denied}"));
            return Err(ApiError::of_code(denied.code, denied.reason));
        }

        self.is_named = facts.name.is_some();
        self.ticket = Ticket::next(facts);
        self.until = facts.context.now + WORK_TIME_MAX;
        self.ask()
    }

    fn on_served(&mut self, served: Served, now: Time) -> Result<CallStep, ApiError> {
        let Served::Done(done) = &served else {
            return Err(ApiError::unexpected());
        };
        let revision = done.revision;
        self.removal.receive(served).map_err(|_| ApiError::unexpected())?;

        match self.removal.next_op() {
            Some(_) if now >= self.until => self.on_unknown(Code::DeadlinePassed),
            Some(op) => Ok(CallStep::Ask(op)),
            None => {
                let response = Response::json(|object| {
                    object.value("count", &self.removal.removed());
                    object.value("revision", &revision);
                });
                Ok(CallStep::Respond(response.with_headers(self.ticket.map(Ticket::header).unwrap_or_default())))
            }
        }
    }

    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        // A name is that of one write, and version 8 takes several.
        if !self.is_named && self.removal.on_refused(code) {
            return self.ask();
        }
        if self.removal.removed() > 0 {
            return self.on_unknown(code);
        }
        Err(ApiError::of_code(code, detail))
    }

    fn on_unknown(&mut self, code: Code) -> Result<CallStep, ApiError> {
        Err(match self.removal.removed() {
            0 => ApiError::of_code(code, String::new()),
            count => {
                ApiError::unknown(code, &format!("at least {count} keys are deleted; repeat the request for the rest"))
            }
        })
    }
}
