//! Versions of collections, read into memory. An undo reads all of them before its first write, because its own writes can
//! displace them from the nodes.

use super::context::Context;
use super::memory::Memory;
use super::state::{State, digest, is_same_content};
use crate::cli::collection_writes::clock::Clock;
use crate::cli::diagnosis::STATUS_TIMEOUT;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use synod_client::blocking::{Client, Error, Pipeline};
use synod_client::probe::Survey;
use synod_client::{Cause, End};
use synod_engine::kv::ReplacedCollection;
use synod_proto::kv::elements::ElementPage;
use synod_proto::kv::{Answer, Done, Ttl};
use synod_proto::wire::bytes::COUNT_MAX;
use synod_proto::wire::{Code, RequestOp, Served};
use synod_redis::dump::{Builder, Content, Element, visible_kind};
use synod_redis::layout::Kind;

/// The versions that a source had.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<VersionId, Box<Version>>);

/// A version, and the digest of its key. The key itself would double the memory of a small collection.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionId(u64, u64);

struct Version {
    /// `None`: it is a hash whose fields have all expired.
    content: Option<Content>,
    /// The number of stored elements.
    total: u64,
    /// Whether an edit has ended it. Only files have such versions.
    was_edited: bool,
}

/// A version to read.
pub(super) struct Wanted {
    pub(super) key: Bytes,
    /// 0: the current one.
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
}

impl VersionId {
    pub(super) fn of(key: &[u8], version: u64) -> VersionId {
        VersionId(version, digest(key))
    }
}

impl Versions {
    /// As [`Versions::read`], but asks the other nodes for what the client's node lacks. That one may have restarted.
    pub(super) fn read_anywhere<I: Iterator<Item = Wanted>>(
        &mut self,
        context: &mut Context<'_>,
        wanted: impl Fn() -> I,
        clock: Clock,
    ) -> Result<(), Error> {
        let Context { global, client, memory, .. } = context;
        if self.read(client, wanted(), clock, memory)? {
            return Ok(());
        }

        let nodes = global.survey(STATUS_TIMEOUT).and_then(Survey::statuses).map_err(Error::Io)?;
        for node in nodes.iter().filter(|node| node.answer.is_ok() && node.via.is_none() && node.stray.is_none()) {
            let mut other = global.client_of_node(&node.address).map_err(Error::Io)?;
            match self.read(&mut other, wanted(), clock, memory) {
                Ok(true) => break,
                Err(error @ Error::Io(_)) => return Err(error),
                // A node that fails has none of them.
                Ok(false) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Reads the versions that are not known yet, several at a time. Returns whether the node had them all.
    pub(super) fn read(
        &mut self,
        client: &mut Client,
        mut wanted: impl Iterator<Item = Wanted>,
        clock: Clock,
        memory: &Memory,
    ) -> Result<bool, Error> {
        let mut missing = 0_u64;
        let mut pipeline = Pipeline::new(client);
        loop {
            while pipeline.has_space()
                && let Some(wanted) = wanted.find(|wanted| self.get(&wanted.key, wanted.version).is_none())
            {
                missing += 1;
                let reading = Reading { wanted, builder: None, rank: 0, has_elements: false };
                pipeline.submit(client, reading.request(), reading);
            }

            let Some(ended) = pipeline.wait(client).map_err(Error::Io)? else { return Ok(missing == 0) };
            memory.check().map_err(Error::Io)?;
            let mut reading = ended.tag;
            let Some(page) = page_of(ended.end)? else { continue };
            // The first answer may be that of the probe, which has no elements.
            let was_probe = std::mem::take(&mut reading.wanted.must_be_kept);
            if !was_probe && reading.add(&page, clock.unix_ms()).is_none() {
                continue;
            }

            if reading.rank < page.total {
                pipeline.submit(client, reading.request(), reading);
            } else if let Some((id, version)) = reading.finish() {
                self.0.insert(id, Box::new(version));
                missing -= 1;
            }
        }
    }

    /// Adds a version from files. Its fields that are due at `now_ms` are left out.
    pub(super) fn add_replayed(
        &mut self,
        wanted: &Wanted,
        replaced: &ReplacedCollection,
        now_ms: u64,
        memory: &Memory,
    ) -> io::Result<()> {
        let collection = &replaced.collection;
        let Some(kind) = visible_kind(collection.kind()) else { return Ok(()) };
        let stored = collection.elements();

        let mut builder = Builder::new(kind);
        let mut has_elements = false;
        let mut add = |element: Element<'_>| {
            has_elements = true;
            builder.add(&element).map_err(io::Error::other)?;
            memory.check()
        };

        // Lists and streams are built again, so that they compare equal to the ones that an undo has written.
        let mut unchanged = None;
        if let Some(ttls) = collection.field_ttls() {
            for ((field, value), deadline) in ttls.fields_from(0) {
                match deadline.map(|deadline| replaced.date_of(deadline)) {
                    None => add(Element::Field(field, value))?,
                    Some(unix_ms) if unix_ms > now_ms => add(Element::ExpiringField(field, value, Ttl::At(unix_ms)))?,
                    Some(_) => {}
                }
            }
        } else if matches!(kind, Kind::List | Kind::Stream) {
            stored.iter().filter_map(|(subkey, value)| Element::read(kind, subkey, value)).try_for_each(add)?;
        } else {
            unchanged = Some(Content::Collection(kind, stored.clone()));
        }

        let content = if has_elements {
            Some(builder.into_content().map_err(io::Error::other)?)
        } else {
            unchanged
        };
        let total = collection.field_ttls().map_or(stored.len(), |ttls| ttls.field_count()) as u64;
        let version = Version { content, total, was_edited: replaced.was_edited };
        self.0.insert(VersionId::of(&wanted.key, wanted.version), Box::new(version));
        Ok(())
    }

    pub(super) fn extend(&mut self, other: Versions) {
        self.0.extend(other.0);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key holds the same in both states. `None` is an absent key. Two versions of a collection count as different
    /// unless both are known.
    pub(super) fn is_same(&self, key: &Bytes, one: Option<&State>, other: Option<&State>) -> bool {
        let Some((one, other)) = one.zip(other) else { return one.is_none() && other.is_none() };
        let contents = || self.content(key, one.version).zip(self.content(key, other.version));
        one.resembles(other)
            && (!one.is_collection() || contents().is_some_and(|(one, other)| is_same_content(one, other)))
    }

    fn get(&self, key: &Bytes, version: u64) -> Option<&Version> {
        if self.is_empty() {
            return None;
        }
        self.0.get(&VersionId::of(key, version)).map(Box::as_ref)
    }

    /// The elements of a version, with the dates of those fields that expire.
    pub(super) fn content(&self, key: &Bytes, version: u64) -> Option<&Content> {
        self.get(key, version)?.content.as_ref()
    }

    /// The number of stored elements. `None`: no source has the version.
    pub(super) fn total(&self, key: &Bytes, version: u64) -> Option<u64> {
        Some(self.get(key, version)?.total)
    }

    /// Whether the version is a hash whose fields have all expired.
    pub(super) fn has_expired(&self, key: &Bytes, version: u64) -> bool {
        self.get(key, version).is_some_and(|version| version.content.is_none())
    }

    pub(super) fn was_edited(&self, key: &Bytes, version: u64) -> bool {
        self.get(key, version).is_some_and(|version| version.was_edited)
    }

    /// The elements of the only version that was asked for.
    pub(super) fn only_content(&self) -> Option<&Content> {
        self.0.values().next()?.content.as_ref()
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
        if page.elements.is_empty() || page.total > self.wanted.total_max {
            return None;
        }
        self.wanted.version = page.version;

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

    fn finish(self) -> Option<(VersionId, Version)> {
        let builder = self.builder?;
        let content = if self.has_elements { Some(builder.into_content().ok()?) } else { None };
        let version = Version { content, total: self.rank, was_edited: false };
        Some((VersionId::of(&self.wanted.key, self.wanted.version), version))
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
