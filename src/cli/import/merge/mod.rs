//! `import --merge`: adds saved elements to collections that are in use.
//!
//! Each part is compared with a page of the live collection, which shows the saved values that must be left out. The leader
//! then adds the elements that are still missing ([`LeaderLoad`]), so other clients neither lose a write nor delay the merge.
//!
//! If the leader refuses that, for a limit of Redis commands, the part is written on condition that the collection still
//! has the version of the page, and is tried again otherwise. The merge gives up if clients change the collection without
//! a pause for the whole `--timeout`.
//!
//! Keys that do not exist go through the [`Writer`], which has many writes in flight. Lists never do, because a resumed import
//! repeats the lines that were in flight.
//!
//! Not here: choosing the elements of a part (`part`), and where the merge of a list begins (`lists`).

mod lists;
mod part;

pub(super) use lists::ListProgress;
pub(super) use part::ListEnd;

use super::ImportArgs;
use super::advice::{Advice, ListPlace};
use super::locks::{LockKey, is_lock_key, look_at};
use super::writer::Writer;
use crate::Global;
use crate::collection_writes::entry::Entry;
use crate::collection_writes::loads::EXPIRING_FIELDS_MAX;
use crate::collection_writes::requests::{LeaderAnswer, Requests, Stop, leader_load, number, write};
use bytes::Bytes;
use part::{Part, Saved};
use std::num::NonZeroU64;
use std::time::{Duration, Instant};
use std::{fmt, io, thread};
use synod_client::{Cause, End};
use synod_command::console::{ProgressLine, counted};
use synod_command::render::quote;
use synod_proto::kv::elements::{ElementPage, Load, PagedField};
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Answer, LeaderLoad, LoadStep, Ttl};
use synod_proto::wire::{Code, RequestOp};
use synod_redis::dump::{Content, visible_kind};
use synod_redis::layout::Kind;
use synod_redis::leader_load::with_ttl;

/// The longest pause before a part is tried again, microseconds. It is random, so that it does not follow another client's rhythm.
const RETRY_PAUSE_US_MAX: u64 = 10_000;
/// A page begins this many elements early, because other clients may remove some before it is read.
const RANK_MARGIN: u64 = 8;

/// Why a key cannot be merged.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Conflict {
    /// The leader's error for fields with TTLs.
    Refused(String),
    OtherType,
    OtherValue,
    Stream,
    NoListEnd,
    /// The list holds a saved element.
    HoldsSaved,
    /// `--after-element` is beyond the end of the saved list.
    TooFewSaved,
    /// The list does not show whether an interrupted merge has added `in_flight` elements after the first `done`.
    UnknownPart {
        done: usize,
        in_flight: usize,
    },
    /// The node has dropped the version of the list each time that it was read.
    Unreadable,
    /// Other clients have changed the collection before every attempt, after `added` elements were merged.
    Busy {
        added: u64,
        /// Where to resume a list that has got some of its saved elements. `None`: the merge can simply be repeated.
        list: Option<ListPlace>,
    },
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Conflict::Refused(error) => f.write_str(error),
            Conflict::OtherType => f.write_str("the key exists with another type"),
            Conflict::OtherValue => f.write_str("the key has another value"),
            Conflict::Stream => f.write_str("the key exists, and streams cannot be merged"),
            Conflict::NoListEnd => f.write_str("the list exists, so it needs --list-end left or right"),
            Conflict::HoldsSaved => f.write_str("the list already holds saved elements, and would get them twice"),
            Conflict::TooFewSaved => f.write_str("the saved list has fewer elements than --after-element says"),
            Conflict::UnknownPart { done, in_flight } => write!(
                f,
                "the interrupted merge has added {done} of the saved elements, and perhaps the next {in_flight}. The list \
                 does not show which, because those repeat earlier values. Import the saved list under another key, \
                 compare the two, and push the missing elements yourself"
            ),
            Conflict::Unreadable => f.write_str("the list cannot be read to its end at the moment; try again later"),
            Conflict::Busy { added, .. } => write!(
                f,
                "other clients kept changing it for the whole --timeout, so only {added} of its elements were added; \
                 pause those clients while you merge"
            ),
        }
    }
}

/// What a merge has done.
#[derive(Debug, Default)]
pub(super) struct Merged {
    /// The number of collections that have got elements, and the number of those elements.
    pub(super) collections: u64,
    pub(super) elements: u64,
    /// The number of keys that lacked nothing.
    pub(super) complete: u64,
    /// The number of keys that cannot be merged.
    pub(super) conflict_count: u64,
    /// The number of collections that have kept another value or score than the saved one.
    pub(super) differing_count: u64,
    /// The list that a failure may have left with only some of its saved elements.
    pub(super) incomplete_list: Option<Bytes>,
    pub(super) list_progress: ListProgress,
}

impl Merged {
    pub(super) fn entries(&self) -> u64 {
        self.collections + self.complete + self.conflict_count
    }
}

/// Why the merge of a key has ended early.
enum MergeError {
    Conflict(Conflict),
    Stop(Stop),
}

impl From<Stop> for MergeError {
    fn from(stop: Stop) -> MergeError {
        match stop {
            Stop::Request(End::NotDone(failure)) if failure.cause == Cause::Code(Code::WrongType) => {
                MergeError::Conflict(Conflict::OtherType)
            }
            stop => MergeError::Stop(stop),
        }
    }
}

/// Merges entries into a cluster, one at a time.
pub(super) struct Merger {
    requests: Requests,
    advice: Advice,
    progress: ProgressLine,
    timeout: Duration,
    list_end: Option<ListEnd>,
    /// Where an earlier run has stopped in a list.
    resumed: Option<ListPlace>,
    merged: Merged,
    /// The saved elements of the current key that were left out for another value.
    differing: u64,
}

impl Merger {
    pub(super) fn new(global: &Global, args: &ImportArgs) -> io::Result<Merger> {
        let resumed = args.after_element.map(|elements| ListPlace { line: args.from_line, elements });
        let merged = Merged::default();
        merged.list_progress.set(resumed);

        Ok(Merger {
            requests: Requests::new(global)?,
            advice: Advice::new(global, args),
            progress: global.progress(),
            timeout: global.timeout,
            list_end: args.list_end,
            resumed,
            merged,
            differing: 0,
        })
    }

    pub(super) fn merged(&self) -> &Merged {
        &self.merged
    }

    pub(super) fn close(self) -> Merged {
        self.merged
    }

    /// Imports or merges an entry. A failed request becomes the failure of `writer`.
    pub(super) fn add(&mut self, writer: &mut Writer, line: u64, entry: Entry) -> io::Result<()> {
        if !is_list(&entry) {
            writer.add(line, entry)?;
            return self.merge_existing(writer);
        }
        writer.finish()?;
        self.merge_existing(writer)?;
        if writer.failure().is_some() {
            return Ok(());
        }

        match self.is_held_lock(&entry.key) {
            Ok(false) => self.merge(writer, line, &entry)?,
            Ok(true) => writer.count_held_lock(),
            Err(Stop::Request(end)) => writer.fail_at(line, end),
            Err(Stop::Io(error)) => return Err(error),
        }
        Ok(())
    }

    fn is_held_lock(&mut self, key: &Bytes) -> Result<bool, Stop> {
        if !is_lock_key(key) {
            return Ok(false);
        }
        let done = self.requests.run(look_at(key))?;
        Ok(LockKey::of(&done.answer).map_err(Stop::Request)? == LockKey::Held)
    }

    /// Merges the entries whose keys `writer` has found to exist.
    pub(super) fn merge_existing(&mut self, writer: &mut Writer) -> io::Result<()> {
        while writer.failure().is_none()
            && let Some((line, entry)) = writer.take_existing()
        {
            // The writer's requests would time out during a long merge.
            writer.finish()?;
            self.merge(writer, line, &entry)?;
        }
        Ok(())
    }

    /// Merges one entry into the key that exists, and counts the outcome.
    fn merge(&mut self, writer: &mut Writer, line: u64, entry: &Entry) -> io::Result<()> {
        let elements_before = self.merged.elements;
        let list_end = self.list_end.unwrap_or(ListEnd::Right);
        let saved = |kind, tree| Saved { kind, tree, list_end, ttl: entry.ttl, done: 0 };
        let result = match &entry.content {
            Content::String(value) => self.compare_string(&entry.key, value),
            Content::Collection(Kind::Stream, _) => Err(MergeError::Conflict(Conflict::Stream)),
            Content::Collection(kind, tree) => self.merge_collection(line, entry, saved(*kind, tree)),
            Content::ExpiringHash(hash) => self.merge_collection(line, entry, saved(Kind::Hash, &hash.fields)),
        };

        let has_added = self.merged.elements > elements_before;
        self.name_left_out(&entry.key, &result);
        match result {
            Ok(()) if has_added => {
                self.merged.collections += 1;
                writer.cache.count(&entry.key);
            }
            Ok(()) => self.merged.complete += 1,
            Err(MergeError::Conflict(_)) => self.merged.conflict_count += 1,
            Err(MergeError::Stop(Stop::Request(end))) => {
                if is_list(entry) && (has_added || end.is_maybe_done()) {
                    self.merged.incomplete_list = Some(entry.key.clone());
                } else if is_list(entry) {
                    self.merged.list_progress.set(self.resumed); // this run has added nothing to the list
                }
                writer.fail_at(line, end);
            }
            Err(MergeError::Stop(Stop::Io(error))) => return Err(error),
        }
        Ok(())
    }

    /// Names a key whose saved content is not all merged. That cannot wait for the end, because an interrupted import is
    /// resumed after this key.
    fn name_left_out(&mut self, key: &[u8], result: &Result<(), MergeError>) {
        let differing = std::mem::take(&mut self.differing);
        if let Err(MergeError::Conflict(conflict)) = result {
            self.progress.print_error(&format!("cannot merge {}: {conflict}", quote(key)));
            if *conflict == Conflict::NoListEnd {
                self.progress.print_error(&self.advice.to_name_list_end(key));
            } else if let Conflict::Busy { list: Some(list), .. } = conflict {
                self.progress.print_error(&self.advice.to_finish_list(key, *list));
            }
        } else if differing > 0 {
            self.merged.differing_count += 1;
            let values = counted(differing, "saved value");
            self.progress.print_error(&format!("left out {values} of {}, where the key has another one", quote(key)));
        } else {
            return;
        }
        self.progress.print_error(&self.advice.to_rename(key));
    }

    fn compare_string(&mut self, key: &Bytes, saved: &Bytes) -> Result<(), MergeError> {
        match self.requests.run(RequestOp::Get { key: key.clone() })?.answer {
            Answer::Found(live) if live.value == saved => Ok(()),
            _ => Err(MergeError::Conflict(Conflict::OtherValue)),
        }
    }

    /// Adds the saved elements to the live collection, part by part. A part is retried if the key changes meanwhile,
    /// until no part has succeeded for the whole timeout.
    #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
    fn merge_collection(&mut self, line: u64, entry: &Entry, mut saved: Saved<'_>) -> Result<(), MergeError> {
        if is_list(entry) {
            let resumed = self.resumed.filter(|place| place.line == line).map(|place| place.elements);
            lists::find_start(&mut self.requests, &entry.key, &mut saved, resumed)?;
        }

        let elements_before = self.merged.elements;
        let mut rank = 0;
        let mut advanced_at = Instant::now();
        while let Some(subkey) = saved.next_subkey() {
            let page = self.find_page(&entry.key, subkey, &mut rank)?;
            if let Some(live) = &page {
                saved.ttl = live.page.ttl_ms.map_or(Ttl::Never, |ms| Ttl::After(ms.clamp(1, TTL_MS_MAX)));
            }

            let written = if is_list(entry) {
                let progress = self.merged.list_progress.clone();
                progress.advance(ListPlace { line, elements: saved.done }, || self.write_part(entry, &saved, page))?
            } else {
                self.write_part(entry, &saved, page)?
            };
            if let Some(count) = written {
                saved.done += count;
                advanced_at = Instant::now();
            } else if advanced_at.elapsed() < self.timeout {
                thread::sleep(Duration::from_micros(fastrand::u64(..RETRY_PAUSE_US_MAX)));
            } else {
                let added = self.merged.elements - elements_before;
                let list = (is_list(entry) && saved.done > 0).then_some(ListPlace { line, elements: saved.done });
                return Err(MergeError::Conflict(Conflict::Busy { added, list }));
            }
        }
        Ok(())
    }

    /// Writes the next part of `saved`, and returns the number of saved elements that it has dealt with. `None`: the
    /// key has changed since `live` was read.
    fn write_part(
        &mut self,
        entry: &Entry,
        saved: &Saved<'_>,
        live: Option<LivePage>,
    ) -> Result<Option<usize>, MergeError> {
        let part = match &live {
            None => saved.next_part(&[], true),
            Some(live) if visible_kind(live.page.kind) != Some(saved.kind) => {
                return Err(MergeError::Conflict(Conflict::OtherType));
            }
            Some(_) if is_list(entry) && saved.done == 0 && self.list_end.is_none() => {
                return Err(MergeError::Conflict(Conflict::NoListEnd));
            }
            Some(live) => saved.next_part(&live.page.elements, live.is_last),
        };

        let added = if part.added == 0 {
            Some(0)
        } else {
            self.add_part(entry, saved, live.as_ref(), &part)?
        };
        let Some(added) = added else { return Ok(None) };

        self.merged.elements += added as u64;
        self.differing += part.differing as u64;
        if saved.kind != Kind::Set && !entry.has_field_ttls() {
            // Other clients have written these since the page was read. Fields with TTLs have more likely expired.
            self.differing += part.added.saturating_sub(added) as u64;
        }
        Ok(Some(part.added + part.present))
    }

    /// Adds a part to the key. Returns the number of elements that the key has gained. `None`: as for
    /// [`Merger::write_part`].
    fn add_part(
        &mut self,
        entry: &Entry,
        saved: &Saved<'_>,
        live: Option<&LivePage>,
        part: &Part,
    ) -> Result<Option<usize>, MergeError> {
        let load = Load {
            key: entry.key.clone(),
            kind: saved.kind as u8,
            continues: live.and_then(|live| NonZeroU64::new(live.page.version)),
            if_absent: true,
            ttl: if live.is_some() { Ttl::Keep } else { saved.ttl },
            elements: part.elements.clone(),
        };

        if entry.has_field_ttls() || live.is_some_and(|live| live.page.kind == EXPIRING_HASH) {
            return Ok(Some(
                self.add_fields(entry, leader_load(LoadStep::MergeHash, Load { ttl: saved.ttl, ..load }))?,
            ));
        }

        // Only a plain load can give a new key its TTL.
        if live.is_none() {
            if self.write_if_unchanged(load.clone())? {
                return Ok(Some(part.added));
            }
            // Another client has created the list meanwhile. Adding to it needs `--list-end`, which the next attempt
            // checks.
            if is_list(entry) && saved.done == 0 && self.list_end.is_none() {
                return Ok(None);
            }
        }

        let is_left = is_list(entry) && saved.list_end == ListEnd::Left;
        let step = if is_left { LoadStep::PushLeft } else { LoadStep::Add(load.kind) };
        let ttl = if live.is_some() { saved.ttl } else { Ttl::Never };
        if let LeaderAnswer::Replies(replies) =
            self.requests.ask_leader(leader_load(step, Load { ttl, ..load.clone() }))?
        {
            // With a TTL, the last reply is that of setting it, and counts no elements.
            let counts = replies.iter().rev().skip(usize::from(ttl != Ttl::Never));
            if let Some(added) = counts.map(number).sum::<Option<u64>>() {
                return Ok(Some(if is_list(entry) { part.added } else { added as usize }));
            }
        }

        // The limits of Redis commands do not apply to a plain load, which also names the cause of other refusals.
        // It succeeds only if the key is unchanged since it was read.
        Ok(self.write_if_unchanged(load)?.then_some(part.added))
    }

    /// Adds a part where the saved hash or the live one has TTLs. Returns the number of fields that the key has gained.
    fn add_fields(&mut self, entry: &Entry, mut load: LeaderLoad) -> Result<usize, MergeError> {
        for (field, value) in &mut load.elements {
            let ttl = if let Content::ExpiringHash(hash) = &entry.content {
                hash.ttl(field)
            } else {
                Ttl::Never
            };
            *value = with_ttl(ttl, value);
        }

        let mut added = 0;
        for fields in std::mem::take(&mut load.elements).chunks(EXPIRING_FIELDS_MAX) {
            match self.requests.ask_leader(LeaderLoad { elements: fields.into(), ..load.clone() })?.of_fields() {
                Ok(reply) => added += number(&reply).unwrap_or(0) as usize,
                Err(End::NotDone(failure)) if failure.cause == Cause::Code(Code::Refused) => {
                    return Err(MergeError::Conflict(Conflict::Refused(failure.detail)));
                }
                Err(end) => return Err(Stop::Request(end).into()),
            }
        }
        Ok(added)
    }

    fn write_if_unchanged(&mut self, load: Load) -> Result<bool, Stop> {
        Ok(matches!(self.requests.run(write(load))?.answer, Answer::Written { .. }))
    }

    /// Finds the page on which `subkey` is or would be. The search begins at `rank`, and leaves it near that place.
    ///
    /// `None`: the key is absent, or the node has dropped the version that was being read. A write that expects an absent key
    /// is safe in both cases.
    fn find_page(&mut self, key: &Bytes, subkey: &[u8], rank: &mut u64) -> Result<Option<LivePage>, MergeError> {
        let mut version = 0;
        let mut step_back = RANK_MARGIN;
        let mut has_advanced = false;
        while let Answer::Elements(mut page) =
            self.requests.run(RequestOp::Elements { key: key.clone(), version, rank: *rank })?.answer
        {
            version = page.version;
            let length = page.elements.len() as u64;
            if page.kind == EXPIRING_HASH {
                page.elements = page.elements.iter().filter_map(|(field, paged)| without_ttl(field, paged)).collect();
            }

            let place = page.elements.partition_point(|(other, _)| other[..] < *subkey) as u64;
            let is_last = *rank + length >= page.total;
            if place == 0 && *rank > 0 && !has_advanced {
                // The subkey may lie before this page, so go back, twice as far each time.
                *rank = page.total.min(*rank).saturating_sub(step_back);
                step_back *= 2;
            } else if place == page.elements.len() as u64 && !is_last {
                *rank += length;
                has_advanced = true;
            } else {
                *rank = (*rank + place).saturating_sub(RANK_MARGIN);
                return Ok(Some(LivePage { page, is_last }));
            }
        }
        Ok(None)
    }
}

/// Consecutive elements of the live collection.
struct LivePage {
    page: Box<ElementPage>,
    is_last: bool,
}

/// A field in the page of a hash with TTLs, and its value. `None`: it has expired.
fn without_ttl(field: &Bytes, paged: &Bytes) -> Option<(Bytes, Bytes)> {
    let PagedField::Present(value, _) = PagedField::decode(paged) else { return None };
    Some((field.clone(), paged.slice_ref(value)))
}

fn is_list(entry: &Entry) -> bool {
    matches!(entry.content, Content::Collection(Kind::List, _))
}
