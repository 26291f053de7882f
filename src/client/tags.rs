//! Lists and watches of [`Range::with_types`] at older nodes.
//!
//! Synod 0.2.0 knows no tagged values, and 0.3.0 sends empty values to a watch that asks for them. An attempt at such a node
//! asks for plain values, and the client tags them as strings. A cluster with a node of 0.2.0 has no collections, and 0.3.0
//! reports one as an empty string.

use bytes::Bytes;
use synod_proto::kv::typed::tagged;
use synod_proto::kv::{Answer, KeyChange, Query, Range, RangeContent};
use synod_proto::versions::Capability;
use synod_proto::wire::{RequestOp, Served};

/// How an operation that asks for tagged values gets them.
#[derive(Debug, Default)]
pub(crate) struct Tags {
    /// The current attempt asks for plain values.
    is_plain: bool,
    /// The endpoint at which the last attempt got no tags.
    lacking: Option<usize>,
}

impl Tags {
    /// `None`: `op` asks for no tagged values.
    pub(crate) fn of(op: &mut RequestOp) -> Option<Tags> {
        let is_tagged = range_of(op)?.content == RangeContent::Tagged;
        is_tagged.then(Tags::default)
    }

    /// Sets what the next attempt asks of an endpoint that speaks this version.
    pub(crate) fn prepare(&mut self, op: &mut RequestOp, endpoint: usize, version: u16) {
        self.is_plain = self.lacking.take() == Some(endpoint) || !Capability::Collections.is_in(version);
        if let Some(range) = range_of(op) {
            range.content = match self.is_plain {
                true => RangeContent::Values,
                false => RangeContent::Tagged,
            };
        }
    }

    /// The current attempt got no tags from this endpoint. Returns whether it had asked for them, and must be repeated.
    pub(crate) fn do_without(&mut self, endpoint: usize) -> bool {
        self.lacking = (!self.is_plain).then_some(endpoint);
        !self.is_plain
    }

    /// Tags the values in the answer to the current attempt, if it asked for plain ones.
    pub(crate) fn add(&self, served: &mut Served) {
        let tag = |value: &mut Bytes| *value = tagged(None, value);
        match served {
            _ if !self.is_plain => {}
            Served::Changes(list) => list.changes.iter_mut().flat_map(|it| &mut it.value).for_each(tag),
            Served::Done(done) | Served::StaleDone { done, .. } => {
                if let Answer::Page(page) = &mut done.answer {
                    page.entries.iter_mut().map(|it| &mut it.value.value).for_each(tag);
                }
            }
            _ => {}
        }
    }
}

/// Whether a watch's list has a value without a tag.
pub(crate) fn are_missing(served: &Served) -> bool {
    let is_empty = |change: &KeyChange| change.value.as_ref().is_some_and(Bytes::is_empty);
    matches!(served, Served::Changes(list) if list.changes.iter().any(is_empty))
}

fn range_of(op: &mut RequestOp) -> Option<&mut Range> {
    match op {
        RequestOp::Watch { range, .. } => Some(range),
        RequestOp::Query(query) | RequestOp::QueryStale { query, .. } => match query {
            Query::Range(range) | Query::Changes { range, .. } => Some(range),
            Query::Keys(_) | Query::Leases(_) | Query::At { .. } => None,
        },
        _ => None,
    }
}
