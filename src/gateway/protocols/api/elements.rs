//! One page of the elements of a collection, in the order and with the ranks that Redis clients see.
//!
//! The store knows only subkeys and their ranks ([`layout`](synod_redis::layout)). The first read shows the type and the
//! version. A sorted set or a stream may need further reads of that version, each in its own turn. With `at`, a read of
//! the history comes first, and finds the version.

use super::arguments::Arguments;
use super::at::At;
use super::call::{Call, CallStep, Facts, Freshness, page_of};
use super::json::Object;
use super::list::limit_of;
use super::response::{ApiError, Response};
use bytes::Bytes;
use std::ops::Range;
use synod_proto::kv::{Answer, Done, ElementPage, Query, Ttl, TypedValue};
use synod_proto::wire::{Code, RequestOp};
use synod_redis::dump::{Element, visible_kind};
use synod_redis::layout::{Kind, stream};
use synod_redis::number::format_double;

/// The groups, consumers and pending entries of most streams are fewer than this.
const STREAM_TAIL: u64 = 256;

#[derive(Debug)]
struct Elements {
    key: Bytes,
    start: u64,
    limit: u64,
    at: At,
    /// The stored rank at which the read under way begins.
    rank: u64,
    /// The stored ranks that may or may not be entries of a stream. All before them are, and none after them.
    undecided: Range<u64>,
    /// The revision of the first read. A watch after it misses no change of the collection.
    revision: Option<u64>,
}

pub(super) fn elements(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let key = arguments.bytes("key").filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| ApiError::bad_request("give the key of a collection, as in /v1/elements?key=jobs"))?;
    let start = arguments.number("start")?.unwrap_or(0).min(1 << 62);
    let limit = limit_of(arguments)? as u64;
    let at = At::of(arguments, "at")?;
    Ok(Box::new(Elements { key, start, limit, at, rank: start, undecided: 1..u64::MAX, revision: None }))
}

impl Call for Elements {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        Ok(self.at.lookup(Freshness::Linearizable).unwrap_or_else(|| self.read_first()))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        // If the client has asked for the elements at a time, the first read only finds the revision of that time.
        if self.at.receive(&done) {
            return Ok(self.read_first());
        }
        if self.at.is_given() && self.revision.is_none() {
            return self.on_old_key(done);
        }

        let page = match done.answer {
            Answer::Elements(page) => page,
            Answer::NotFound => return Err(self.missing_version(done.revision)),
            _ => return Err(ApiError::unexpected()),
        };
        let revision = *self.revision.get_or_insert(done.revision);

        let unknown = || ApiError::of_code(Code::NotSupported, "only a newer build can read this type".into());
        let kind = visible_kind(page.kind).ok_or_else(unknown)?;
        // `shown` holds the stored ranks of the elements that Redis clients see.
        let shown = match kind {
            Kind::Hash | Kind::Set | Kind::List => 0..page.total,
            // A sorted set stores each member twice. The second half of its subkeys is ordered by score.
            Kind::SortedSet => page.total / 2..page.total,
            Kind::Stream => match self.search_last_entry(&page) {
                Some(rank) => return Ok(self.read(page.version, rank)),
                None => 1..self.undecided.start,
            },
        };

        // The wanted ranks depend on the type, so this read may not cover them. In that case, read again.
        let first = shown.start + self.start;
        let end = shown.end.min(first + self.limit);
        let read_end = self.rank + page.elements.len() as u64;
        let is_covered = self.rank == first || (self.rank < first && end <= read_end);
        let elements = if first >= end {
            &[][..]
        } else if is_covered {
            &page.elements[(first - self.rank) as usize..(end.min(read_end) - self.rank) as usize]
        } else {
            return Ok(self.read(page.version, first));
        };

        let length = shown.end - shown.start;
        let next = self.start + elements.len() as u64;
        Ok(CallStep::Respond(Response::json(|object| {
            object.value("type", kind.name());
            object.value("version", &page.version);
            object.value("length", &length);
            let elements = elements.iter().filter_map(|(subkey, value)| Element::of_page(page.kind, subkey, value));
            object.array("elements", elements, write_element);
            object.optional("next", Some(next).filter(|next| *next < length));
            object.value("revision", &revision);
        })))
    }
}

impl Elements {
    /// Reads the current elements, or else what the key was at the revision of `at`.
    fn read_first(&mut self) -> CallStep {
        let Some(revision) = self.at.revision() else { return self.read(0, self.start) };
        let key = synod_proto::kv::Range::of_key(self.key.clone()).with_details();
        CallStep::read(Query::Range(key).at(revision), Freshness::Linearizable)
    }

    /// Continues with the version that the key had at the revision of `at`.
    fn on_old_key(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let entry = page_of(done.answer)?.entries.pop().ok_or_else(|| ApiError::not_found().at(done.revision))?;
        let (_, entry) = entry.split_details().ok_or_else(ApiError::unexpected)?;
        if let TypedValue::String(_) = entry.typed_value() {
            return Err(ApiError::of_code(Code::WrongType, "the key held a string".into()));
        }

        self.revision = Some(done.revision);
        Ok(self.read(entry.value.version, self.start))
    }

    /// The error for a read that has found no collection at the store's `current` revision.
    fn missing_version(&self, current: u64) -> ApiError {
        match self.revision {
            None => ApiError::not_found().at(current),
            Some(revision) if self.at.is_given() => ApiError::elements_gone(revision),
            Some(_) => ApiError::of_code(Code::Busy, "the collection has changed".into()),
        }
    }

    fn read(&mut self, version: u64, rank: u64) -> CallStep {
        self.rank = rank;
        CallStep::Ask(RequestOp::Elements { key: self.key.clone(), version, rank })
    }

    /// Narrows the binary search for the end of a stream's entries by what `page` shows. Returns the rank to read next,
    /// or `None` once the end is found. The search is needed because the entries lie between the stream's counters and
    /// its groups, and nothing stores their number. It tries the stream's tail first.
    fn search_last_entry(&mut self, page: &ElementPage) -> Option<u64> {
        let Range { start: low, end: high } = &mut self.undecided;
        let entries = page.elements.partition_point(|(subkey, _)| subkey.first() <= Some(&stream::ENTRY));

        *high = page.total.min(*high);
        if entries > 0 {
            *low = (self.rank + entries as u64).max(*low);
        }
        if entries < page.elements.len() {
            *high = (self.rank + entries as u64).min(*high);
        }

        let next = if *high == page.total {
            high.saturating_sub(STREAM_TAIL)
        } else {
            low.midpoint(*high)
        };
        (low < high).then(|| next.max(*low))
    }
}

fn write_element(object: &mut Object<'_>, element: Element<'_>) {
    let write_field = |object: &mut Object<'_>, field, value| {
        object.bytes("field", field);
        object.bytes("value", value);
    };
    match element {
        Element::Field(field, value) => write_field(object, field, value),
        Element::ExpiringField(field, value, ttl) => {
            write_field(object, field, value);
            if let Ttl::After(ttl_ms) = ttl {
                object.value("ttl_ms", &ttl_ms);
            }
        }
        Element::Item(value) => object.bytes("value", value),
        // The score is sent as a string, because JSON has no number for infinity.
        Element::Scored(member, score) => {
            object.bytes("value", member);
            object.value("score", &format_double(score));
        }
        Element::Entry(id, words) => {
            object.value("id", &id.to_string());
            object.array("fields", words.as_chunks().0, |object, [name, value]| write_field(object, name, value));
        }
        // These elements lie outside the ranks that are shown.
        Element::Counters(_) | Element::Group(..) | Element::Consumer(..) | Element::Pending(..) => {}
    }
}
