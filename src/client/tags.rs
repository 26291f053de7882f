//! Lists and watches of [`Range::with_types`] and [`Range::with_details`] at older nodes.
//!
//! Synod 0.2.0 knows no tagged values, and 0.3.0 sends empty values to a watch that asks for them. An attempt at such a node
//! asks for plain values, and the client tags them as strings. A cluster with a node of 0.2.0 has no collections, and 0.3.0
//! reports one as an empty string. Up to 0.4.0, nodes know no details, so the client adds empty ones.

use bytes::Bytes;
use synod_proto::kv::typed::push_tagged;
use synod_proto::kv::{Answer, Details, KeyChange, Query, Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// How an operation that asks for tagged values or details gets them.
#[derive(Debug)]
pub(crate) struct Tags {
    wanted: RangeContent,
    /// The form of values that the current attempt asks for. At an older node it is simpler than `wanted`.
    asked: RangeContent,
    /// The endpoint at which the last attempt did not get what it asked for.
    lacking: Option<usize>,
}

/// What to ask of a node that does not know `content`.
fn simpler(content: RangeContent) -> Option<RangeContent> {
    match content {
        RangeContent::DetailedTransitions => Some(RangeContent::Transitions),
        RangeContent::Details => Some(RangeContent::Tagged),
        RangeContent::Tagged => Some(RangeContent::Values),
        RangeContent::Values | RangeContent::Keys | RangeContent::Count | RangeContent::Transitions => None,
    }
}

impl Tags {
    /// `None`: `op` has no simpler form.
    pub(crate) fn of(op: &mut RequestOp) -> Option<Tags> {
        let wanted = range_of(op)?.content;
        simpler(wanted).map(|_| Tags { wanted, asked: wanted, lacking: None })
    }

    /// Sets what the next attempt asks of an endpoint that speaks this version.
    pub(crate) fn prepare(&mut self, op: &mut RequestOp, endpoint: usize, version: u16) {
        let after_failure = if self.lacking == Some(endpoint) { simpler(self.asked) } else { None };
        self.asked = after_failure.unwrap_or(self.wanted);
        self.lacking = None;

        while !self.asked.needs().is_in(version)
            && let Some(content) = simpler(self.asked)
        {
            self.asked = content;
        }

        if let Some(range) = range_of(op) {
            range.content = self.asked;
        }
    }

    /// The current attempt did not get what it asked for from this endpoint. Returns whether to repeat it in a simpler form.
    pub(crate) fn do_without(&mut self, endpoint: usize) -> bool {
        self.lacking = simpler(self.asked).map(|_| endpoint);
        self.lacking.is_some()
    }

    /// Brings the values in the answer to the current attempt into the wanted form.
    pub(crate) fn add(&self, served: &mut Served) {
        if self.asked == self.wanted {
            return;
        }
        if self.asked == RangeContent::Tagged && are_missing(served) {
            // Leave the reply unchanged, so that the caller sees that the tags are missing and retries in a simpler
            // form.
            return;
        }

        match served {
            Served::Changes(list) => {
                for change in &mut list.changes {
                    change.value = self.completed(change.value.take());
                }
            }
            Served::Done(done) | Served::StaleDone { done, .. } => {
                if let Answer::Page(page) = &mut done.answer {
                    for value in page.entries.iter_mut().map(|entry| &mut entry.value.value) {
                        *value = self.completed(Some(value.clone())).unwrap_or_default();
                    }
                }
            }
            _ => {}
        }
    }

    /// Converts a value from the form that was asked for to the wanted one, with default details and tags.
    fn completed(&self, value: Option<Bytes>) -> Option<Bytes> {
        let mut out = Vec::new();
        match self.wanted {
            RangeContent::Details => Details::default().encode(&mut out),
            // A transition has two sets of details: those of the new value and of the previous one.
            RangeContent::DetailedTransitions => {
                for _ in 0..2 {
                    Details::default().encode(&mut out);
                }
            }
            _ => {}
        }

        match value {
            Some(value) if self.asked == RangeContent::Values => push_tagged(None, &value, &mut out),
            value => out.extend_from_slice(&value.unwrap_or_default()),
        }
        (!out.is_empty()).then(|| out.into())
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
            Query::At { query, .. } => match &mut **query {
                Query::Range(range) => Some(range),
                _ => None,
            },
            Query::Keys(_) | Query::Leases(_) | Query::RevisionAt(_) => None,
        },
        _ => None,
    }
}
