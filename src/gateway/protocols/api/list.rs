//! One page of keys, optionally grouped by a delimiter like the files of a directory.
//!
//! A flat page is one read. Grouping and counting take several small ones, each in its own turn, and skip over every group.
//! So their cost depends on the size of the response and not on the number of keys. Only the first read needs a quorum.
//!
//! A search takes several reads too. It scans names alone until one matches, and only then reads a few keys with their
//! types and values.

use super::arguments::Arguments;
use super::at::At;
use super::call::{Call, CallStep, Facts, Freshness, page_of};
use super::keys::Item;
use super::lean;
use super::response::{ApiError, Response};
use super::search::Search;
use bytes::Bytes;
use synod_client::tasks::level::{Child, Folders};
use synod_proto::kv::query::{PAGE_BYTES, PAGE_KEYS_MAX};
use synod_proto::kv::{Done, Page, Query, Range, RangeContent};

pub(super) const PARAMETERS: &[&str] =
    &["prefix", "start", "end", "limit", "keys_only", "count_only", "reverse", "delimiter", "contains", "stale", "at"];
const LIMIT_DEFAULT: u64 = 1000;
/// The number of keys per read when a page is grouped, or when a search has found a match. It is small because these
/// reads fetch values, which is wasted for keys that fall into a group or do not match.
const SHORT_READ_KEYS: usize = 32;
/// Names in one read of a search, which bounds its work in one turn.
const SEARCH_READ_KEYS: usize = 1000;
/// Maximum number of reads for one page.
const READS_MAX: usize = 256;
/// A page ends after its reads have returned this many bytes.
const READ_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
struct List {
    /// What is left to read.
    range: Range,
    folders: Folders,
    delimiter: Option<Bytes>,
    search: Option<Search>,
    limit: usize,
    has_values: bool,
    freshness: Freshness,
    at: At,
    items: Vec<Item>,
    groups: Vec<Bytes>,
    /// Keys so far, if they are only counted.
    counted: u64,
    /// Bytes in `items` and `groups`.
    kept_bytes: usize,
    reads: usize,
    read_bytes: usize,
    /// The revision of the first read. A watch that starts after this revision misses no change to the page.
    revision: Option<u64>,
}

/// The parameter `limit`.
pub(super) fn limit_of(arguments: &Arguments<'_>) -> Result<usize, ApiError> {
    match usize::try_from(arguments.number("limit")?.unwrap_or(LIMIT_DEFAULT)) {
        Ok(limit @ 1..=PAGE_KEYS_MAX) => Ok(limit),
        _ => Err(ApiError::bad_request(format!("limit must be 1 to {PAGE_KEYS_MAX}"))),
    }
}

/// The call that lists, counts or searches keys. It refuses parameters that cannot be combined.
pub(super) fn list(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let reverse = arguments.flag("reverse")?;
    let is_counting = arguments.flag("count_only")?;
    let delimiter = arguments.bytes("delimiter").filter(|delimiter| !delimiter.is_empty());
    if delimiter.is_some() && reverse {
        return Err(ApiError::bad_request("delimiter cannot be combined with reverse"));
    }
    if is_counting && (delimiter.is_some() || reverse || arguments.bytes("limit").is_some()) {
        let message = "count_only cannot be combined with delimiter, reverse or limit";
        return Err(ApiError::bad_request(message));
    }

    let search = Search::of(arguments)?;
    if arguments.is_on_channel && !is_counting && delimiter.is_none() && search.is_none() {
        return lean_list(arguments, reverse);
    }
    let content = match search {
        Some(_) if is_counting || delimiter.is_some() || reverse => {
            return Err(ApiError::bad_request("contains cannot be combined with count_only, delimiter or reverse"));
        }
        Some(_) => RangeContent::Keys,
        None if is_counting => RangeContent::Count,
        None => RangeContent::Details,
    };

    Ok(Box::new(List {
        range: Range { content, reverse, ..arguments.range() },
        folders: Folders::new(
            arguments.bytes("prefix").map_or(0, |prefix| prefix.len()),
            delimiter.clone().unwrap_or_default(),
        ),
        delimiter,
        search,
        limit: limit_of(arguments)?,
        has_values: !arguments.flag("keys_only")?,
        freshness: Freshness::of(arguments.flag("stale")?),
        at: At::of(arguments, "at")?,
        items: Vec::new(),
        groups: Vec::new(),
        counted: 0,
        kept_bytes: 0,
        reads: 0,
        read_bytes: 0,
        revision: None,
    }))
}

impl Call for List {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        Ok(self.at.lookup(self.freshness).unwrap_or_else(|| self.read()))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        // If the client has asked for the keys at a time, the first read only finds the revision of that time.
        if self.at.receive(&done) {
            return Ok(self.read());
        }

        let page = page_of(done.answer)?;
        let revision = *self.revision.get_or_insert(done.revision);
        self.freshness = Freshness::AtLeast(done.slot);
        self.read_bytes += page.memory_bytes();
        let next = self.take(page)?;

        let is_full = self.len() == self.limit
            || self.kept_bytes >= PAGE_BYTES
            || self.reads == READS_MAX
            || self.read_bytes >= READ_BYTES_MAX;
        let is_flat = self.delimiter.is_none() && self.search.is_none() && !self.is_counting();
        match next {
            Some(next) if !is_full && !is_flat => {
                self.range.start = next;
                Ok(self.read())
            }
            next => Ok(CallStep::Respond(self.response(next, revision))),
        }
    }
}

impl List {
    fn is_counting(&self) -> bool {
        self.range.content == RangeContent::Count
    }

    fn len(&self) -> usize {
        self.items.len() + self.groups.len()
    }

    /// Starts the next read. It asks for one extra key, which shows whether and where the range continues.
    fn read(&mut self) -> CallStep {
        self.reads += 1;
        let limit = if self.is_counting() {
            0
        } else if self.range.content == RangeContent::Keys {
            SEARCH_READ_KEYS + 1
        } else if self.delimiter.is_none() && self.search.is_none() {
            self.limit + 1
        } else {
            SHORT_READ_KEYS + 1
        };
        self.range.limit = limit as u32;

        CallStep::read(Query::Range(self.range.clone()).at(self.at.revision()), self.freshness)
    }

    /// Adds what a read has returned. Returns where the range continues.
    fn take(&mut self, mut page: Page) -> Result<Option<Bytes>, ApiError> {
        if self.is_counting() {
            self.counted += page.count;
            return Ok(page.next);
        }

        drop_extra_key(&mut page, &self.range);

        // A search reads names alone until one matches. The next read then fetches the details, from that key on.
        if let Some(search) = &mut self.search
            && std::mem::replace(&mut self.range.content, RangeContent::Keys) == RangeContent::Keys
        {
            let passed = page.entries.iter().take_while(|entry| !search.matches(&entry.key)).count();
            search.searched += passed as u64;
            let Some(first_match) = page.entries.get(passed) else { return Ok(page.next) };
            self.range.content = RangeContent::Details;
            return Ok(Some(first_match.key.clone()));
        }

        for entry in page.entries {
            if self.folders.is_listed(&entry.key) {
                continue;
            }
            if self.len() == self.limit {
                return Ok(Some(entry.key));
            }
            if let Some(search) = &mut self.search {
                search.searched += 1;
                if !search.matches(&entry.key) {
                    continue;
                }
            }

            let mut item = match self.folders.child(entry) {
                Child::Key(entry) => Item::of(&entry)?,
                Child::Folder(group) => {
                    self.kept_bytes += group.len();
                    self.groups.push(group);
                    continue;
                }
            };
            if !self.has_values {
                item.entry.value.value = Bytes::new();
            }
            self.kept_bytes += item.entry.key.len() + item.entry.value.value.len();
            self.items.push(item);
        }

        Ok(page.next.and_then(|next| self.folders.skip(next, &self.range)))
    }

    fn response(&self, next: Option<Bytes>, revision: u64) -> Response {
        Response::json(|object| {
            object.array("entries", &self.items, |object, item| item.write(object, self.has_values));
            if self.delimiter.is_some() {
                object.array("prefixes", &self.groups, |object, group| object.bytes("prefix", group));
            }
            object.value("count", &(self.counted + self.items.len() as u64));
            object.optional("searched", self.search.as_ref().map(|search| search.searched));
            if let Some(next) = next {
                object.bytes("next", &next);
            }
            object.value("revision", &revision);
        })
    }
}

/// A read asks for one extra key, which only shows where the range continues.
fn drop_extra_key(page: &mut Page, range: &Range) {
    if page.entries.len() == range.limit as usize {
        let beyond = page.entries.pop();
        let first_outside = if range.reverse { page.entries.last() } else { beyond.as_ref() };
        page.next = first_outside.map(|entry| entry.key.clone());
    }
}

/// A flat page for a channel.
#[derive(Debug)]
struct LeanList {
    range: Range,
    freshness: Freshness,
    at: At,
}

fn lean_list(arguments: &Arguments<'_>, reverse: bool) -> Result<Box<dyn Call>, ApiError> {
    let at = At::of(arguments, "at")?;
    let content = if arguments.flag("keys_only")? {
        RangeContent::Keys
    } else if at.is_given() {
        RangeContent::Details // only these have the TTL of a past value
    } else {
        RangeContent::Tagged
    };

    let range = Range { content, reverse, limit: limit_of(arguments)? as u32 + 1, ..arguments.range() };
    Ok(Box::new(LeanList { range, freshness: Freshness::of(arguments.flag("stale")?), at }))
}

impl LeanList {
    fn read(&self) -> CallStep {
        CallStep::read(Query::Range(self.range.clone()).at(self.at.revision()), self.freshness)
    }
}

impl Call for LeanList {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        Ok(self.at.lookup(self.freshness).unwrap_or_else(|| self.read()))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        if self.at.receive(&done) {
            return Ok(self.read());
        }

        let mut page = page_of(done.answer)?;
        drop_extra_key(&mut page, &self.range);
        if self.range.content == RangeContent::Details {
            for entry in &mut page.entries {
                entry.take_details().ok_or_else(ApiError::unexpected)?;
            }
        }
        Ok(CallStep::Respond(Response::raw(lean::page(done.revision, &page, self.range.content).into())))
    }
}
