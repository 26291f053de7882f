//! Reads the collections of an export from a cluster.
//!
//! A listing names a collection without its elements. They are read afterwards, in pages of one version that the node
//! keeps. Until its first page is read, an edit ends the listed version.
//!
//! Not here: reading such collections again (`catch_up`).

use crate::collection_lines::Lines;
use crate::collection_writes::clock::Clock;
use crate::data::spool::Spool;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use synod_client::blocking::{Client, Pipeline};
use synod_client::{Cause, End, Failure};
use synod_proto::kv::Answer;
use synod_proto::kv::elements::{ElementPage, elements_bytes};
use synod_proto::wire::{Code, RequestOp, Served};

/// Maximum bytes of the lines that wait for an earlier collection, and of the pages that do.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Maximum number of keys that wait for an earlier collection.
const WAITING_KEYS_MAX: usize = 100_000;
/// How often a collection is read again because a node no longer has its version, as after a failover.
const RESTARTS_MAX: usize = 10;
/// The first byte of a collection's placeholder, which no line begins with. Its version, date and key follow.
const PLACEHOLDER: u8 = 0;

/// A collection as the listing saw it.
pub(super) struct Listed {
    pub(super) key: Bytes,
    pub(super) version: u64,
    /// When it expires. `u64::MAX`: never.
    pub(super) expires_unix_ms: u64,
}

impl Listed {
    /// What stands for the collection in a spool, until its lines are read.
    pub(super) fn placeholder(&self) -> Vec<u8> {
        [&[PLACEHOLDER][..], &self.version.to_le_bytes(), &self.expires_unix_ms.to_le_bytes(), &self.key].concat()
    }

    /// `None`: `text` holds lines.
    pub(super) fn of_placeholder(text: &[u8]) -> Option<Listed> {
        let (version, rest) = text.strip_prefix(&[PLACEHOLDER])?.split_first_chunk()?;
        let (expires_unix_ms, key) = rest.split_first_chunk()?;
        Some(Listed {
            key: Bytes::copy_from_slice(key),
            version: u64::from_le_bytes(*version),
            expires_unix_ms: u64::from_le_bytes(*expires_unix_ms),
        })
    }
}

/// Which version of each collection an export shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The one in the listing. The export stops if the node lacks it.
    Listed,
    /// The one in the listing. If the node lacks it, the placeholder stays.
    ListedIfKept,
    /// The one that the key has when it is read.
    Current,
}

/// Why an export has no result.
pub(super) enum Stop {
    Failed(End),
    /// The node no longer has the listed version of this collection.
    Changed(Bytes),
}

/// A key whose lines are not in the spool yet.
pub(super) enum Pending {
    /// A string with its line.
    Text {
        key: Bytes,
        text: Vec<u8>,
    },
    Collection(Listed),
}

/// The result of a [`Reader`].
pub(super) struct Read {
    pub(super) spool: Spool,
    /// Collections that have changed or gone since the listing.
    pub(super) changed: u64,
    /// The collections whose placeholders are still in the spool.
    pub(super) missing: BTreeSet<Bytes>,
}

/// Asks for the first pages of many collections at once, and spools all lines in the order of the listing.
pub(super) struct Reader<'a> {
    client: &'a mut Client,
    wanted: Wanted,
    clock: Clock,
    /// The requests for pages, each tagged with the key of its collection, which has at most one.
    pipeline: Pipeline<Bytes>,
    pending: VecDeque<Pending>,
    /// Bytes of the lines in `pending`.
    text_bytes: usize,
    /// The first pages that have arrived before their turn. `None`: there was no memory to keep it.
    early: BTreeMap<Bytes, Option<Fetched>>,
    early_bytes: usize,
    /// Collections that were read.
    pub(super) count: u64,
    read: Read,
}

/// `None`: the key is gone or holds a string, or the node no longer has this version.
type Fetched = Result<Option<Page>, End>;

pub(super) struct Page {
    content: Box<ElementPage>,
    /// When it arrived. Its TTLs count from then.
    unix_ms: u64,
}

impl Reader<'_> {
    pub(super) fn new(client: &mut Client, wanted: Wanted, clock: Clock) -> Reader<'_> {
        Reader {
            pipeline: Pipeline::new(client),
            client,
            wanted,
            clock,
            pending: VecDeque::new(),
            text_bytes: 0,
            early: BTreeMap::new(),
            early_bytes: 0,
            count: 0,
            read: Read { spool: Spool::new(false), changed: 0, missing: BTreeSet::new() },
        }
    }

    /// Takes the first page of the collection that is pushed next, unless it is of another version.
    pub(super) fn offer(&mut self, listed: &Listed, page: Page) {
        if page.content.version == listed.version {
            self.early_bytes += elements_bytes(&page.content.elements);
            self.early.insert(listed.key.clone(), Some(Ok(Some(page))));
        }
    }

    /// Adds the next key of the listing, once there is space for it.
    pub(super) fn push(&mut self, item: Pending) -> io::Result<Result<(), Stop>> {
        while !self.pending.is_empty() && !self.has_space() {
            if let Err(stop) = self.spool_first()? {
                return Ok(Err(stop));
            }
        }

        match &item {
            Pending::Text { text, .. } => self.text_bytes += text.len(),
            Pending::Collection(listed) if self.early.contains_key(&listed.key) => {}
            Pending::Collection(listed) => self.ask(&listed.key, self.first_version(listed), 0),
        }
        self.pending.push_back(item);
        Ok(Ok(()))
    }

    /// Returns the lines of all keys.
    pub(super) fn finish(mut self) -> io::Result<Result<Read, Stop>> {
        while !self.pending.is_empty() {
            if let Err(stop) = self.spool_first()? {
                return Ok(Err(stop));
            }
        }
        Ok(Ok(self.read))
    }

    /// The version in the request for a first page. 0 asks for the current one.
    fn first_version(&self, listed: &Listed) -> u64 {
        match self.wanted {
            Wanted::Current => 0,
            Wanted::Listed | Wanted::ListedIfKept => listed.version,
        }
    }

    fn has_space(&self) -> bool {
        // A line that waits for nothing goes to the spool first. So does a page that has arrived.
        let is_first_ready = match self.pending.front() {
            Some(Pending::Collection(listed)) => self.early.contains_key(&listed.key),
            Some(Pending::Text { .. }) | None => true,
        };
        !is_first_ready
            && self.pipeline.has_space()
            && self.text_bytes < WAITING_BYTES_MAX
            && self.pending.len() < WAITING_KEYS_MAX
    }

    /// Moves the lines of the first pending key to the spool. A collection that is gone has none.
    fn spool_first(&mut self) -> io::Result<Result<(), Stop>> {
        let (key, text) = match self.pending.pop_front() {
            None => return Ok(Ok(())),
            Some(Pending::Text { key, text }) => {
                self.text_bytes -= text.len();
                (key, text)
            }
            Some(Pending::Collection(listed)) => {
                let first_page = self.first_page(&listed)?;
                self.count += 1;
                match self.read_on(&listed, first_page)? {
                    Ok(text) => (listed.key, text),
                    Err(stop) => return Ok(Err(stop)),
                }
            }
        };

        if !text.is_empty() {
            self.read.spool.push(&key, &text)?;
        }
        Ok(Ok(()))
    }

    fn first_page(&mut self, listed: &Listed) -> io::Result<Fetched> {
        match self.early.remove(&listed.key) {
            None => self.receive(&listed.key),
            Some(None) => self.fetch(&listed.key, self.first_version(listed), 0),
            Some(Some(fetched)) => {
                self.early_bytes -= page_bytes(&fetched);
                Ok(fetched)
            }
        }
    }

    /// Returns the lines of a collection whose first page is `fetched`, and reads its further pages. If the node drops
    /// that version meanwhile, it starts again with the wanted one.
    fn read_on(&mut self, listed: &Listed, mut fetched: Fetched) -> io::Result<Result<Vec<u8>, Stop>> {
        for _ in 0..=RESTARTS_MAX {
            let Page { content: mut page, unix_ms } = match fetched {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(self.on_missing(listed)),
                Err(end) => return Ok(Err(Stop::Failed(end))),
            };

            let mut lines = Lines::new(&listed.key, page.kind, page.ttl_ms, Some(unix_ms)).map_err(io::Error::other)?;
            let mut text = Vec::new();
            let mut rank = 0;
            loop {
                for (subkey, value) in &page.elements {
                    lines.push(subkey, value, &mut text);
                }
                rank += page.elements.len() as u64;
                if rank >= page.total {
                    lines.finish(&mut text);
                    self.read.changed += u64::from(page.version != listed.version);
                    return Ok(Ok(text));
                }

                match self.fetch(&listed.key, page.version, rank)? {
                    Ok(Some(next)) if !next.content.elements.is_empty() => {
                        lines.begin_page(Some(next.unix_ms));
                        page = next.content;
                    }
                    Ok(_) => break,
                    Err(end) => return Ok(Err(Stop::Failed(end))),
                }
            }
            fetched = self.fetch(&listed.key, self.first_version(listed), 0)?;
        }

        let why = format!("the key \"{}\" changes faster than it can be read", listed.key.escape_ascii());
        let failure = Failure { cause: Cause::Code(Code::Busy), tries: 1, detail: why, reason: None };
        Ok(Err(Stop::Failed(End::NotDone(failure))))
    }

    /// What takes the place of a collection whose wanted version the node does not have.
    fn on_missing(&mut self, listed: &Listed) -> Result<Vec<u8>, Stop> {
        // It has ended at its listed date, so an import would leave it out too.
        if listed.expires_unix_ms <= self.clock.unix_ms() {
            return Ok(Vec::new());
        }

        match self.wanted {
            Wanted::Listed => Err(Stop::Changed(listed.key.clone())),
            Wanted::ListedIfKept => {
                self.read.missing.insert(listed.key.clone());
                Ok(listed.placeholder())
            }
            Wanted::Current => {
                self.read.changed += 1;
                Ok(Vec::new())
            }
        }
    }

    fn fetch(&mut self, key: &Bytes, version: u64, rank: u64) -> io::Result<Fetched> {
        self.ask(key, version, rank);
        self.receive(key)
    }

    fn ask(&mut self, key: &Bytes, version: u64, rank: u64) {
        self.pipeline.submit(self.client, RequestOp::Elements { key: key.clone(), version, rank }, key.clone());
    }

    /// Waits for the page of `key` that was asked for, and keeps the pages that arrive before it.
    fn receive(&mut self, key: &Bytes) -> io::Result<Fetched> {
        loop {
            let ended = self.pipeline.wait(self.client)?.expect("the page was asked for");
            let fetched = page_of(ended.end, self.clock);
            if ended.tag == key {
                return Ok(fetched);
            }

            // Many large collections can follow small ones, for which the window was sized.
            if self.early_bytes < WAITING_BYTES_MAX {
                self.early_bytes += page_bytes(&fetched);
                self.early.insert(ended.tag, Some(fetched));
            } else {
                self.early.insert(ended.tag, None);
            }
        }
    }
}

/// Reads the answer to a request for elements, which has just arrived.
pub(super) fn page_of(end: End, clock: Clock) -> Fetched {
    match end {
        End::Done(Served::Done(done)) => match done.answer {
            Answer::Elements(content) => Ok(Some(Page { content, unix_ms: clock.unix_ms() })),
            _ => Ok(None),
        },
        End::NotDone(failure) if failure.cause == Cause::Code(Code::WrongType) => Ok(None),
        end => Err(end),
    }
}

fn page_bytes(fetched: &Fetched) -> usize {
    if let Ok(Some(page)) = fetched {
        elements_bytes(&page.content.elements)
    } else {
        0
    }
}
