//! Versions of collections, read into memory. An undo reads all of them before its first write, because its own writes can
//! displace them from the nodes.
//!
//! The nodes bound the memory of ended collections, and so that of this process. A collection that exists now is read only to
//! compare it with an ended one, and only if it is no longer.

use crate::cli::collection_writes::clock::Clock;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_client::blocking::{Client, Error, Pipeline};
use synod_client::{Cause, End};
use synod_proto::kv::elements::ElementPage;
use synod_proto::kv::{Answer, Done, Ttl};
use synod_proto::wire::bytes::COUNT_MAX;
use synod_proto::wire::{Code, RequestOp, Served};
use synod_redis::dump::{Builder, Content, Element, visible_kind};
use synod_redis::layout::{Kind, list};

/// The versions that a node still had.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<(Bytes, u64), Version>);

struct Version {
    /// `None`: it is a hash whose fields have all expired.
    content: Option<Content>,
    /// The number of stored elements.
    total: u64,
    /// Whether it is a list to which `LPUSH` has added.
    grows_left: bool,
}

/// A version to read.
pub(super) struct Wanted {
    pub(super) key: Bytes,
    pub(super) version: u64,
    /// It is left out if it has more stored elements.
    pub(super) total_max: u64,
    /// It is left out if the node has only pinned it for another reader, because then it may have been edited since.
    pub(super) must_be_kept: bool,
}

/// A version of which further pages are needed.
struct Reading {
    wanted: Wanted,
    /// `None`: no page has arrived.
    builder: Option<Builder>,
    rank: u64,
    has_elements: bool,
    grows_left: bool,
}

impl Versions {
    /// Reads versions, several at a time. Those that the node does not have are left out.
    pub(super) fn read(&mut self, client: &mut Client, wanted: Vec<Wanted>, clock: Clock) -> Result<(), Error> {
        let mut wanted = wanted.into_iter();
        let mut pipeline = Pipeline::new(client);
        loop {
            while pipeline.has_space()
                && let Some(wanted) = wanted.next()
            {
                let reading = Reading { wanted, builder: None, rank: 0, has_elements: false, grows_left: false };
                pipeline.submit(client, reading.request(), reading);
            }

            let Some(ended) = pipeline.wait(client).map_err(Error::Io)? else { return Ok(()) };
            let mut reading = ended.tag;
            let Some(page) = page_of(ended.end)? else { continue };
            // The first answer may be that of the probe, which has no elements.
            let was_probe = std::mem::take(&mut reading.wanted.must_be_kept);
            if !was_probe && reading.add(&page, clock.unix_ms()).is_none() {
                continue;
            }

            if reading.rank < page.total {
                pipeline.submit(client, reading.request(), reading);
            } else {
                self.0.extend(reading.finish());
            }
        }
    }

    fn get(&self, key: &Bytes, version: u64) -> Option<&Version> {
        self.0.get(&(key.clone(), version))
    }

    /// The elements of a version, with the dates of those fields that expire.
    pub(super) fn content(&self, key: &Bytes, version: u64) -> Option<&Content> {
        self.get(key, version)?.content.as_ref()
    }

    /// The number of stored elements. `None`: the node does not have the version.
    pub(super) fn total(&self, key: &Bytes, version: u64) -> Option<u64> {
        Some(self.get(key, version)?.total)
    }

    /// Whether the version is a hash whose fields have all expired.
    pub(super) fn has_expired(&self, key: &Bytes, version: u64) -> bool {
        self.get(key, version).is_some_and(|version| version.content.is_none())
    }

    /// Whether the version is a list whose newest elements are at its left end.
    pub(super) fn grows_left(&self, key: &Bytes, version: u64) -> bool {
        self.get(key, version).is_some_and(|version| version.grows_left)
    }
}

impl Reading {
    fn request(&self) -> RequestOp {
        let rank = if self.wanted.must_be_kept { COUNT_MAX } else { self.rank };
        RequestOp::Elements { key: self.wanted.key.clone(), version: self.wanted.version, rank }
    }

    /// Adds the next page, whose remaining TTLs count from `now_ms`. `None`: the version must be left out.
    fn add(&mut self, page: &ElementPage, now_ms: u64) -> Option<()> {
        let kind = visible_kind(page.kind)?;
        let (first, _) = page.elements.first()?;
        if page.total > self.wanted.total_max {
            return None;
        }
        self.grows_left |= kind == Kind::List && first[..] < list::nth(0)[..];

        let builder = self.builder.get_or_insert_with(|| Builder::new(kind));
        for (subkey, value) in &page.elements {
            let element = match Element::of_page(page.kind, subkey, value) {
                Some(Element::ExpiringField(field, value, Ttl::After(left_ms))) => {
                    Element::ExpiringField(field, value, Ttl::At(now_ms.saturating_add(left_ms)))
                }
                Some(element) => element,
                None => continue,
            };
            builder.add(&element).ok()?;
            self.has_elements = true;
        }
        self.rank += page.elements.len() as u64;
        Some(())
    }

    fn finish(self) -> Option<((Bytes, u64), Version)> {
        let builder = self.builder?;
        let content = if self.has_elements { Some(builder.into_content().ok()?) } else { None };
        let version = Version { content, total: self.rank, grows_left: self.grows_left };
        Some(((self.wanted.key, self.wanted.version), version))
    }
}

/// The answer to a request for elements. `None`: the node does not have that version.
pub(super) fn page_of(end: End) -> Result<Option<Box<ElementPage>>, Error> {
    match end {
        End::Done(Served::Done(Done { answer: Answer::Elements(page), .. })) => Ok(Some(page)),
        End::Done(_) => Ok(None),
        End::NotDone(failure) if failure.cause == Cause::Code(Code::WrongType) => Ok(None),
        End::NotDone(failure) | End::Unknown(failure) => Err(Error::NotDone(failure)),
    }
}
