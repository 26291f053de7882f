//! The list of members, as `synod members` prints it in JSON.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts};
use super::response::{ApiError, Response};
use bytes::Bytes;
use synod_command::render::members_json;
use synod_paxos::time::Time;
use synod_proto::wire::{MembersRequest, RequestOp, Served};

#[derive(Debug)]
struct List;

pub(super) fn list(_: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(List))
}

impl Call for List {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        Ok(CallStep::Ask(RequestOp::Members(Box::new(MembersRequest::LIST))))
    }

    fn on_served(&mut self, served: Served, _: Time) -> Result<CallStep, ApiError> {
        match served {
            Served::Members(view) => Ok(CallStep::Respond(Response::document(format!("{}\n", members_json(&view))))),
            _ => Err(ApiError::unexpected()),
        }
    }
}
