//! Brings an export to a later revision, because collections were edited between its listing and the reads of their elements.
//!
//! A round asks for the keys that have changed, and reads the collections among them at the versions in that answer. If it
//! gets all of them, the export is exact at the answer's revision. A busy collection is edited again within one round trip. So
//! its first page is asked for together with the changes, and the node usually answers both from the same state.

use super::collections::{self, Listed, Page, Pending, Reader, Stop, Wanted};
use super::{Export, line_or_placeholder};
use crate::collection_writes::clock::Clock;
use crate::collection_writes::requests::refusal;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use synod_client::End;
use synod_client::blocking::{Client, Pipeline};
use synod_proto::kv::{self, Answer, Done, Query, Range};
use synod_proto::wire::{Code, RequestOp, Served};

const ROUNDS_MAX: usize = 20;
/// Maximum number of collections that are asked for together with the changes.
const BUSY_KEYS_MAX: usize = 64;
/// Maximum bytes of the keys that are read again, over all rounds. Their lines stay in memory.
const REREAD_BYTES_MAX: usize = 256 << 20;

struct CatchUp<'a> {
    client: &'a mut Client,
    range: Range,
    clock: Clock,
    export: Export,
    /// The collections that were edited too soon in an earlier round, the latest first.
    busy: VecDeque<Bytes>,
    reread_bytes: usize,
}

/// What the answers to one query for changes say.
struct Changes {
    /// The revision of the first page. No change up to it is missing.
    revision: u64,
    /// Whether all pages have that revision.
    is_exact: bool,
    collections: Vec<Listed>,
    /// The first pages of busy collections, at whichever version they had.
    first_pages: BTreeMap<Bytes, Page>,
}

/// Returns a complete export of the keys with `prefix`, or [`Stop::Changed`] if the writers are faster.
pub(super) fn complete(
    client: &mut Client,
    prefix: &[u8],
    clock: Clock,
    export: Export,
) -> io::Result<Result<Export, Stop>> {
    let Some(mut culprit) = export.missing.first().cloned() else { return Ok(Ok(export)) };
    let range = Range { content: kv::RangeContent::Tagged, ..Range::of_prefix(prefix.to_vec()) };
    let mut catch_up = CatchUp { client, range, clock, export, busy: VecDeque::new(), reread_bytes: 0 };

    for _ in 0..ROUNDS_MAX {
        let changes = match catch_up.read_changes()? {
            Ok(Some(changes)) => changes,
            Ok(None) => break,
            Err(end) => return Ok(Err(Stop::Failed(end))),
        };
        catch_up.export.revision = changes.revision;
        if let Err(stop) = catch_up.read_collections(changes.collections, changes.first_pages)? {
            return Ok(Err(stop));
        }

        if catch_up.reread_bytes > REREAD_BYTES_MAX {
            break;
        }
        match catch_up.export.missing.first() {
            Some(key) => culprit = key.clone(),
            None if changes.is_exact => return Ok(Ok(catch_up.export)),
            None => {}
        }
    }
    Ok(Err(Stop::Changed(culprit)))
}

impl CatchUp<'_> {
    /// Applies the changes of strings, and removes the changed collections. `None`: there are too many changes.
    fn read_changes(&mut self) -> io::Result<Result<Option<Changes>, End>> {
        let mut query = Query::Changes { range: self.range.clone(), after: self.export.revision };
        let (mut end, first_pages) = self.ask_with_busy_keys(query.clone())?;
        let mut first_revision = None;
        let mut collections = Vec::new();

        loop {
            let (page_revision, page) = match end {
                End::Done(Served::Done(Done { revision, answer: Answer::Page(page), .. })) => (revision, page),
                End::Done(_) => return Ok(Err(refusal(Code::Other, "unexpected reply to a query for changes"))),
                failed => return Ok(Err(failed)),
            };
            if page.is_compacted {
                return Ok(Ok(None));
            }
            let revision = *first_revision.get_or_insert(page_revision);
            self.apply(&page, &mut collections);
            if self.reread_bytes > REREAD_BYTES_MAX {
                return Ok(Ok(None));
            }

            let Some(next) = query.after(&page) else {
                let is_exact = page_revision == revision;
                return Ok(Ok(Some(Changes { revision, is_exact, collections, first_pages })));
            };
            query = next;
            end = self.client.run(RequestOp::Query(query.clone()))?;
        }
    }

    /// Sends the query and the requests for the first pages of busy collections at once.
    fn ask_with_busy_keys(&mut self, query: Query) -> io::Result<(End, BTreeMap<Bytes, Page>)> {
        let mut pipeline = Pipeline::new(self.client);
        pipeline.submit(self.client, RequestOp::Query(query), None);
        for key in &self.busy {
            let current = RequestOp::Elements { key: key.clone(), version: 0, rank: 0 };
            pipeline.submit(self.client, current, Some(key.clone()));
        }

        let mut of_query = None;
        let mut first_pages = BTreeMap::new();
        while let Some(ended) = pipeline.wait(self.client)? {
            let Some(key) = ended.tag else {
                of_query = Some(ended.end);
                continue;
            };
            // After a failure, the page is asked for again if it is needed.
            if let Ok(Some(page)) = collections::page_of(ended.end, self.clock) {
                first_pages.insert(key, page);
            }
        }
        Ok((of_query.expect("every request has ended"), first_pages))
    }

    fn apply(&mut self, page: &kv::Page, collections: &mut Vec<Listed>) {
        // A slice of the page would keep all of it in memory.
        let mut change = |key: &[u8], text: Option<Vec<u8>>| {
            self.reread_bytes += key.len() + text.as_ref().map_or(0, Vec::len);
            self.export.missing.remove(key);
            self.export.spool.change(Bytes::copy_from_slice(key), text);
        };

        for key in &page.removed {
            change(key, None);
        }
        for entry in &page.entries {
            let text = line_or_placeholder(entry, self.clock);
            match Listed::of_placeholder(&text) {
                Some(listed) => {
                    change(&entry.key, None);
                    collections.push(listed);
                }
                None => change(&entry.key, Some(text)),
            }
        }
    }

    /// Adds the lines of these collections to the export, and notes those that were edited again.
    fn read_collections(
        &mut self,
        collections: Vec<Listed>,
        mut first_pages: BTreeMap<Bytes, Page>,
    ) -> io::Result<Result<(), Stop>> {
        let mut reader = Reader::new(self.client, Wanted::ListedIfKept, self.clock);
        for listed in collections {
            if let Some(page) = first_pages.remove(&listed.key) {
                reader.offer(&listed, page);
            }
            if let Err(stop) = reader.push(Pending::Collection(listed))? {
                return Ok(Err(stop));
            }
        }
        let read = match reader.finish()? {
            Ok(read) => read,
            Err(stop) => return Ok(Err(stop)),
        };

        read.spool.each_with_key(&mut |key, text| {
            self.reread_bytes += text.len();
            if self.reread_bytes <= REREAD_BYTES_MAX {
                self.export.spool.change(Bytes::copy_from_slice(key), Some(text.to_vec()));
            }
            Ok(())
        })?;

        for key in read.missing {
            self.busy.retain(|busy| *busy != key);
            self.busy.push_front(key.clone());
            self.busy.truncate(BUSY_KEYS_MAX);
            self.export.missing.insert(key);
        }
        Ok(Ok(()))
    }
}
