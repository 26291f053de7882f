//! Versions of collections, read into memory. An undo reads all of them before its first write, because its own writes can
//! displace them from the nodes.

use super::context::ask_all;
use super::memory::Memory;
use super::state::{State, digest, is_same_content};
use crate::collection_writes::clock::Clock;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use synod_client::blocking::{Client, Error};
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
pub(super) type VersionId = (u64, u64);

pub(super) struct Version {
    /// The elements, with the dates of those fields that expire. `None`: all fields have expired, or they are not needed.
    pub(super) content: Option<Content>,
    /// The number of stored elements.
    pub(super) total: u64,
    /// Whether an edit has ended it. Only files have such versions.
    pub(super) was_edited: bool,
}

/// A version to read.
#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) key: Bytes,
    /// 0: the current one.
    pub(super) version: u64,
    /// Its elements are left out if it has more stored elements.
    pub(super) total_max: u64,
    /// It is left out if the node has only pinned it for another reader, because then it may have been edited since.
    pub(super) must_be_kept: bool,
}

/// A version of which further pages are needed.
struct Reading {
    id: VersionId,
    wanted: Wanted,
    /// `None`: no element has arrived that is still alive.
    builder: Option<Builder>,
    rank: u64,
}

pub(super) fn version_id(key: &[u8], version: u64) -> VersionId {
    (version, digest(key))
}

impl Versions {
    /// Reads the versions that are not known yet. Returns whether the node had them all.
    pub(super) fn read(
        &mut self,
        client: &mut Client,
        wanted: impl Iterator<Item = Wanted>,
        clock: Clock,
        memory: &Memory,
    ) -> Result<bool, Error> {
        let known = RefCell::new(&mut self.0);
        let readings = wanted.map(Reading::new).filter(|reading| !known.borrow().contains_key(&reading.id));
        let mut is_complete = true;
        ask_all(client, readings.map(Reading::with_request), |mut reading, end| {
            memory.check().map_err(Error::Io)?;
            let Some(total) = page_of(end)?.and_then(|page| reading.add(&page, clock.unix_ms())) else {
                is_complete = false;
                return Ok(None);
            };
            let is_wanted = total <= reading.wanted.total_max;
            if is_wanted && reading.rank < total {
                return Ok(Some(reading.with_request()));
            }

            match reading.builder.filter(|_| is_wanted).map(Builder::into_content).transpose() {
                Ok(content) => {
                    known.borrow_mut().insert(reading.id, Box::new(Version { content, total, was_edited: false }));
                }
                Err(_) => is_complete = false,
            }
            Ok(None)
        })?;
        Ok(is_complete)
    }

    /// Adds a version from files. Its fields that are due at `now_ms` are left out.
    pub(super) fn add_replayed(
        &mut self,
        id: VersionId,
        old: &ReplacedCollection,
        now_ms: u64,
        memory: &Memory,
    ) -> io::Result<()> {
        let Some(kind) = visible_kind(old.collection.kind()) else { return Ok(()) };
        let stored = old.collection.elements();

        let mut builder = None;
        let mut add = |element: Element<'_>| {
            builder.get_or_insert_with(|| Builder::new(kind)).add(&element).map_err(io::Error::other)?;
            memory.check()
        };

        // Lists and streams are built again, so that they compare equal to the ones that an undo has written.
        let mut unchanged = None;
        if let Some(ttls) = old.collection.field_ttls() {
            for ((field, value), deadline) in ttls.fields_from(0) {
                match deadline.map(|deadline| old.date_of(deadline)) {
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

        let built = builder.map(Builder::into_content).transpose().map_err(io::Error::other)?;
        let total = old.collection.field_ttls().map_or(stored.len(), |ttls| ttls.field_count()) as u64;
        self.0.insert(id, Box::new(Version { content: built.or(unchanged), total, was_edited: old.was_edited }));
        Ok(())
    }

    /// Keeps of a version only whether it has the elements of `old`, which it then shares.
    pub(super) fn share_or_forget(&mut self, key: &[u8], version: u64, old: u64) {
        let shared = self.content(key, old).cloned();
        if let Some(Version { content, .. }) = self.0.get_mut(&version_id(key, version)).map(Box::as_mut) {
            *content = shared.filter(|old| content.as_ref().is_some_and(|content| is_same_content(old, content)));
        }
    }

    /// `None`: no source has it, or it is a string.
    pub(super) fn get(&self, key: &[u8], version: u64) -> Option<&Version> {
        if self.0.is_empty() {
            None
        } else {
            self.0.get(&version_id(key, version)).map(Box::as_ref)
        }
    }

    pub(super) fn content(&self, key: &[u8], version: u64) -> Option<&Content> {
        self.get(key, version)?.content.as_ref()
    }

    /// Whether a key holds the same in both states. `None` is an absent key. Two versions of a collection count as different
    /// unless both are known.
    pub(super) fn is_same(&self, key: &[u8], one: Option<&State>, other: Option<&State>) -> bool {
        let Some((one, other)) = one.zip(other) else { return one.is_none() && other.is_none() };
        let contents = self.content(key, one.version).zip(self.content(key, other.version));
        one.resembles(other) && contents.map_or(!one.is_collection(), |(one, other)| is_same_content(one, other))
    }
}

impl Reading {
    fn new(wanted: Wanted) -> Reading {
        Reading { id: version_id(&wanted.key, wanted.version), wanted, builder: None, rank: 0 }
    }

    fn with_request(self) -> (RequestOp, Reading) {
        let rank = if self.wanted.must_be_kept { COUNT_MAX } else { self.rank };
        (RequestOp::Elements { key: self.wanted.key.clone(), version: self.wanted.version, rank }, self)
    }

    /// Adds the next page, whose remaining TTLs count from `now_ms`, and returns the number of all stored elements.
    /// `None`: the version must be left out.
    fn add(&mut self, page: &ElementPage, now_ms: u64) -> Option<u64> {
        // The first answer may be that of the probe, which has no elements.
        let was_probe = std::mem::take(&mut self.wanted.must_be_kept);
        let kind = visible_kind(page.kind)?;
        if page.elements.is_empty() && !was_probe {
            return None;
        }

        for mut element in page.elements.iter().filter_map(|(key, value)| Element::of_page(page.kind, key, value)) {
            if let Element::ExpiringField(field, value, Ttl::After(left_ms)) = element {
                element = Element::ExpiringField(field, value, Ttl::At(now_ms.saturating_add(left_ms)));
            }
            self.builder.get_or_insert_with(|| Builder::new(kind)).add(&element).ok()?;
        }
        self.wanted.version = page.version;
        self.rank += page.elements.len() as u64;
        Some(page.total)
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
