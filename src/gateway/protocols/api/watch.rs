//! The beginning of a watch: its arguments, and the revision after which its stream begins.

use super::arguments::{Arguments, decimal};
use super::at::At;
use super::call::{Call, CallStep, Facts, Freshness, Lasting};
use super::response::ApiError;
use bytes::Bytes;
use synod_proto::kv::{Done, Query, Range, RangeContent};
use synod_proto::wire::RequestOp;

/// A watch whose stream has not begun. A linearizable read first finds the current revision, because this node may be
/// behind.
#[derive(Debug)]
struct Start {
    range: Range,
    after: At,
    /// Overrides `after`.
    last_id: Option<u64>,
    is_initial: bool,
    is_on_channel: bool,
}

/// The call that starts a watch. A client that resumes with `Last-Event-ID` does not get the initial values again.
pub(super) fn watch(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let mut range = match (arguments.bytes("key"), arguments.bytes("prefix")) {
        (Some(key), None) if !key.is_empty() => Range::of_key(key),
        (None, Some(prefix)) => Range::of_prefix(prefix),
        _ => {
            let message = "give either key or prefix; an empty prefix watches all keys";
            return Err(ApiError::bad_request(message));
        }
    };
    range.content = if arguments.flag("keys_only")? {
        RangeContent::Keys
    } else if arguments.is_on_channel {
        RangeContent::Tagged
    } else {
        RangeContent::Details
    };

    let wrong = || ApiError::bad_request("Last-Event-ID must be the id of an event, which is a revision");
    let last_id = arguments.headers.last_event_id.filter(|id| !id.is_empty());
    let last_id = last_id.map(|id| decimal(id.as_bytes()).ok_or_else(wrong)).transpose()?;

    let after = At::of(arguments, "after")?;
    let is_initial = arguments.flag("initial")?;
    if is_initial && after.is_given() {
        return Err(ApiError::bad_request("initial cannot be combined with after"));
    }
    if arguments.flag("prev")? {
        if is_initial || range.content == RangeContent::Keys {
            return Err(ApiError::bad_request("prev cannot be combined with initial or keys_only"));
        }
        if arguments.is_on_channel {
            return Err(ApiError::bad_request("a watch on a channel cannot have prev"));
        }
        range = range.with_previous();
    }

    // This is a header, because a node of the last release would refuse an unknown parameter.
    range.reports_emptied = match arguments.headers.emptied {
        None | Some("false") => false,
        Some("true") if !range.content.has_previous() => true,
        Some("true") => return Err(ApiError::bad_request("prev cannot be combined with Synod-Emptied")),
        Some(_) => return Err(ApiError::bad_request("Synod-Emptied must be true or false")),
    };

    Ok(Box::new(Start {
        range,
        after,
        last_id,
        is_initial: is_initial && last_id.is_none(),
        is_on_channel: arguments.is_on_channel,
    }))
}

impl Call for Start {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        if self.is_initial {
            if self.is_on_channel {
                check_range(&self.range, facts)?;
            }
            return Ok(CallStep::Watch { range: self.range.clone(), after: None });
        }
        if let Some(lookup) = self.after.lookup(Freshness::Linearizable)
            && self.last_id.is_none()
        {
            return Ok(lookup);
        }

        let range = Range { limit: 1, content: RangeContent::Count, ..self.range.clone() };
        Ok(CallStep::read(Query::Range(range), Freshness::Linearizable))
    }

    fn lasting(&self) -> Option<Lasting> {
        Some(Lasting::Watch)
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        self.after.receive(&done);
        let after = self.last_id.or(self.after.revision()).unwrap_or(done.revision);
        if after > done.revision {
            return Err(ApiError::compacted("this cluster has not reached that revision").at(done.revision));
        }
        let range = self.range.clone();
        Ok(CallStep::Watch { range, after: Some(after) })
    }
}

/// A channel confirms a watch that must wait for its first read, so it must refuse now what that read would.
fn check_range(range: &Range, facts: &mut Facts<'_, '_>) -> Result<(), ApiError> {
    let op = RequestOp::Watch { range: range.clone(), after: 0 };
    op.check().map_err(|(code, detail)| ApiError::of_code(code, detail))?;
    facts.context.authorize_request(&op).map_err(|denied| {
        facts.context.log_denial(&format!("{}: {denied}", op.name()));
        ApiError::of_code(denied.code, denied.reason)
    })
}
