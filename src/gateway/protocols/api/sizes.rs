//! One page of the [sizes](crate::sizes) of folders and keys.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts};
use super::response::{ApiError, Response};
use crate::sizes::SizesQuery;
use bytes::Bytes;

pub(super) fn sizes(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(SizesQuery {
        prefix: arguments.bytes("prefix").unwrap_or_default(),
        start: arguments.bytes("start").unwrap_or_default(),
        limit: arguments.number("limit")?,
    }))
}

impl Call for SizesQuery {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let page =
            self.answer(facts.context, facts.machine).map_err(|(code, detail)| ApiError::of_code(code, detail))?;
        Ok(CallStep::Respond(Response::document(format!("{page}\n"))))
    }
}
