//! Commands on all keys of a database, which read them page by page. They are not atomic, but have no limit.
//!
//! Not here: the same commands in transactions and scripts (`synod_redis`), and what a cursor of SCAN is
//! ([`synod_redis::key_cursors`]).

use super::error::Error;
use super::glob;
use super::resp::reply::Reply;
use super::run::RedisCommand;
use super::shared::Shared;
use bytes::{Buf, Bytes};
use synod_gateway::access::Right;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::query::{PAGE_KEYS_MAX, end_of_prefix, next_key};
use synod_proto::kv::{Answer, Done, Page, Query, Range, RangeContent};
use synod_proto::wire::RequestOp;
use synod_redis::key_cursors::{Cursor, KeyCursors, Resume};
use synod_redis::program::{Body, Outcome, Program, RedisUnit};
use synod_redis::scan_credit::ScanCredit;
use synod_redis::{ScanOptions, check_flush, database, receipts};

/// Maximum bytes of keys in the reply to KEYS.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// The first read of a search for a cursor's key covers this many pages of the scan, because other nodes may have
/// served a few pages meanwhile.
const SEARCHED_PAGES: u32 = 4;

/// A command in progress.
#[derive(Debug)]
pub struct Task(Kind);

#[derive(Debug)]
enum Kind {
    Scan(Scan),
    Keys { pages: Pages, pattern: Bytes, keys: Vec<Bytes>, bytes: usize },
}

/// The keys of a database that may match a pattern, and have not been read yet.
#[derive(Debug)]
struct Pages {
    db: u8,
    /// `None`: all were read.
    range: Option<Range>,
}

#[derive(Debug)]
struct Scan {
    pages: Pages,
    options: ScanOptions,
    /// Tells this scan from others.
    seed: u64,
    /// What is left to the scan after this page.
    credit: ScanCredit,
    /// `None`: the start of the page is known.
    search: Option<Search>,
    /// The keys that have been read so far. Once the page `is_read`, only those that match remain.
    keys: Vec<Bytes>,
    is_read: bool,
    /// The key at which the next page begins; `None`: there is no other.
    next: Option<Bytes>,
}

/// The search for the key of a cursor that another node gave.
#[derive(Debug)]
struct Search {
    /// The number of keys to read next. It doubles, so the search costs about as much as the distance.
    limit: u32,
    /// Whether it began at the first key.
    is_complete: bool,
}

/// Where the latest scans continue.
#[derive(Debug, Default)]
pub struct Cursors(KeyCursors);

/// An answer that belongs to another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unexpected;

/// Whether such a command needs a [`Task`]. A program answers the others without reading all keys.
pub(super) fn needs_task(command: &RedisCommand) -> bool {
    matches!(command.spec.name, "scan" | "keys")
}

/// What a command in database `db` flushes, in words for the log. `None`: it is no valid flush.
pub(super) fn flushed_databases(command: &RedisCommand, db: u8) -> Option<String> {
    let words = match command.spec.name {
        "flushall" => "all databases".into(),
        "flushdb" => format!("database {db}"),
        _ => return None,
    };
    check_flush(&command.words[1..]).is_ok().then_some(words)
}

/// Calls `judge` for the right that such a command needs.
pub fn judge<E>(command: &RedisCommand, db: u8, mut judge: impl FnMut(Right<'_>) -> Result<(), E>) -> Result<(), E> {
    let pattern = match (command.spec.name, &command.words[1..]) {
        // FLUSHALL needs the right to write all keys. Only that right covers the empty key, so ask for that key.
        ("flushall", _) => return judge(Right::Write(b"")),
        ("flushdb", _) => return judge(Right::Write(database::prefix(db))),
        ("scan", args) => match ScanOptions::parse(args) {
            Ok(options) => options.pattern,
            Err(_) => return Ok(()), // it does not run
        },
        (_, args) => args.first().cloned(),
    };
    judge(Right::ReadRange(&keys_like(db, &pattern.unwrap_or_default())))
}

impl Task {
    /// Begins SCAN or KEYS. `seed` tells one SCAN from another.
    pub fn new(command: &RedisCommand, db: u8, shared: &Shared, seed: u64) -> Result<Task, Error> {
        let args = &command.words[1..];
        Ok(Task(match command.spec.name {
            "scan" => Kind::Scan(Scan::new(ScanOptions::parse(args)?, db, shared, seed)),
            _ => Kind::Keys { pages: Pages::new(db, &args[0]), pattern: args[0].clone(), keys: Vec::new(), bytes: 0 },
        }))
    }

    /// The next request; `None`: the command has its reply.
    pub fn next_op(&self) -> Option<RequestOp> {
        match &self.0 {
            Kind::Scan(scan) => scan.next_op(),
            Kind::Keys { bytes, .. } if *bytes > KEYS_BYTES_MAX => None,
            Kind::Keys { pages, .. } => pages.next_op(0),
        }
    }

    /// Handles the answer to the last request.
    pub fn receive(&mut self, done: Done) -> Result<(), Unexpected> {
        match &mut self.0 {
            Kind::Scan(scan) => scan.receive(done)?,
            Kind::Keys { pages, pattern, keys, bytes } => {
                let no_limit = 0;
                for key in
                    pages.receive(page_of(done)?, no_limit).into_iter().filter(|key| is_listed(key, Some(pattern)))
                {
                    *bytes += key.len() + size_of::<Bytes>();
                    keys.push(key);
                }
            }
        }
        Ok(())
    }

    /// Bytes of the keys in memory.
    pub(crate) fn held_bytes(&self) -> usize {
        match &self.0 {
            Kind::Keys { bytes, .. } => *bytes,
            Kind::Scan(_) => 0,
        }
    }

    /// The reply, after the last request.
    pub fn into_reply(self, cursors: &mut Cursors) -> Reply {
        match self.0 {
            Kind::Scan(Scan { options, seed, credit, keys, next, .. }) => {
                let cursor =
                    next.map_or(0, |next| cursors.0.issue(options.cursor, seed, &prefix_of(&options), &next, credit));
                Reply::Array(vec![Reply::text(cursor.to_string()), bulks(keys)])
            }
            Kind::Keys { bytes, .. } if bytes > KEYS_BYTES_MAX => {
                Error::new("ERR the keys exceed 64 MiB: use SCAN").into()
            }
            Kind::Keys { keys, .. } => bulks(keys),
        }
    }
}

impl Pages {
    fn new(db: u8, pattern: &[u8]) -> Pages {
        Pages { db, range: Some(keys_like(db, pattern)) }
    }

    fn next_op(&self, limit: u32) -> Option<RequestOp> {
        Some(RequestOp::Query(Query::Range(Range { limit, ..self.range.clone()? })))
    }

    /// Returns the names in a page that was read with this limit.
    fn receive(&mut self, page: Page, limit: u32) -> Vec<Bytes> {
        let has_more = page.next.is_some() || limit > 0 && page.count >= limit.into();
        match page.entries.last() {
            Some(last) if has_more => self.go_on_after(&last.key),
            _ => self.range = None,
        }

        let name = |mut stored: Bytes| {
            let db = database::owner(&stored)?;
            stored.advance(database::prefix(db).len()); // a slice would allocate a reference count
            (db == self.db).then_some(stored)
        };
        page.entries.into_iter().filter_map(|entry| name(entry.key)).collect()
    }

    /// After a key of another database, skips all of that database.
    fn go_on_after(&mut self, stored: &[u8]) {
        let start = match database::split(stored).0 {
            db if db == self.db || db == 0 => next_key(stored),
            other => end_of_prefix(database::prefix(other)),
        };
        let range = self.range.take().filter(|range| !start.is_empty() && range.contains(&start));
        self.range = range.map(|range| Range { start, ..range });
    }
}

impl Scan {
    /// Begins one call of SCAN. If this node does not know the key at which the cursor continues, as when another node
    /// gave the cursor, the scan first searches for that key.
    fn new(mut options: ScanOptions, db: u8, shared: &Shared, seed: u64) -> Scan {
        let cursors = &shared.cursors.0;
        let credit = cursors.credit(options.cursor).unwrap_or(ScanCredit::new(shared.key_counts[usize::from(db)].keys));
        options.count = credit.page_length(options.count).min(PAGE_KEYS_MAX as u32 - 1);
        let credit = credit.after(options.count as usize);

        let (start, search) = match cursors.resume(options.cursor, &prefix_of(&options)) {
            Resume::At(name) => (name, None),
            Resume::Search(near) => {
                let search = Search { limit: SEARCHED_PAGES * options.count, is_complete: near.is_empty() };
                (near, Some(search))
            }
        };

        let pages = Pages { db, range: None };
        let mut scan = Scan { pages, options, seed, credit, search, keys: Vec::new(), is_read: false, next: None };
        scan.go_to(&start);
        scan
    }

    /// Reads on from this name, or from the first that may match.
    fn go_to(&mut self, name: &Bytes) {
        let all = keys_like(self.pages.db, self.options.pattern.as_deref().unwrap_or_default());
        let start = database::stored_key(self.pages.db, name);
        self.pages.range = if all.contains(&start) {
            Some(Range { start, ..all })
        } else {
            (start < all.start).then_some(all)
        };
    }

    fn limit(&self) -> u32 {
        match &self.search {
            Some(search) => search.limit.min(PAGE_KEYS_MAX as u32),
            None => self.options.count + 1 - self.keys.len() as u32,
        }
    }

    fn next_op(&self) -> Option<RequestOp> {
        if !self.is_read {
            return self.pages.next_op(self.limit());
        }
        if self.options.kind.is_none() || self.keys.is_empty() {
            return None;
        }

        // Pages do not show types, so a program reads them.
        let commands = self.keys.iter().map(|key| vec!["type".into(), key.clone()]).collect();
        let units = vec![RedisUnit { db: self.pages.db, body: Body::Transaction { watched: Vec::new(), commands } }];
        Some(RequestOp::ReadProgram(Program { units, ..Program::default() }.encode()))
    }

    fn receive(&mut self, done: Done) -> Result<(), Unexpected> {
        if let Answer::Program(reply) = &done.answer {
            return self.filter_types(reply).ok_or(Unexpected);
        }
        let limit = self.limit();
        let keys = self.pages.receive(page_of(done)?, limit);
        match self.search.take() {
            Some(search) => self.search_in(&keys, search),
            None => self.add(keys),
        }
        Ok(())
    }

    fn search_in(&mut self, keys: &[Bytes], search: Search) {
        if let Some(start) = keys.iter().find_map(|key| Cursor(self.options.cursor).start_at(key)) {
            self.go_to(&start);
        } else if self.pages.range.is_some() {
            self.search = Some(Search { limit: search.limit.saturating_mul(2), ..search });
        } else {
            self.go_to(&Bytes::new());
            self.search = (!search.is_complete).then_some(Search { is_complete: true, ..search });
        }
    }

    fn add(&mut self, keys: Vec<Bytes>) {
        if self.keys.is_empty() {
            self.keys = keys;
        } else {
            self.keys.extend(keys);
        }
        let has_more = self.pages.range.is_some();
        // The last key that was read begins the next page, so the scan needs at least two keys to advance.
        self.is_read = !has_more || self.keys.len() >= 2;
        if self.is_read {
            self.next = self.keys.pop_if(|_| has_more);
            self.keys.retain(|key| is_listed(key, self.options.pattern.as_ref()));
        }
    }

    fn filter_types(&mut self, reply: &Bytes) -> Option<()> {
        let Outcome::Committed(types) = Outcome::decode_all(reply).ok()?.pop()? else {
            return None;
        };
        let wanted = [b"+", &self.options.kind.take()?[..], b"\r\n"].concat();
        let mut types = types.iter();
        self.keys.retain(|_| types.next().is_some_and(|kind| kind.eq_ignore_ascii_case(&wanted)));
        Some(())
    }
}

/// Whether KEYS and SCAN show a name.
fn is_listed(name: &[u8], pattern: Option<&Bytes>) -> bool {
    !receipts::is_key(name) && pattern.is_none_or(|pattern| glob::matches(pattern, name))
}

/// What all names in a scan begin with.
fn prefix_of(options: &ScanOptions) -> Vec<u8> {
    glob::prefix(options.pattern.as_deref().unwrap_or_default())
}

/// The range of all keys of a database that may match a pattern.
fn keys_like(db: u8, pattern: &[u8]) -> Range {
    let mut prefix = [database::prefix(db), &glob::prefix(pattern)].concat();
    prefix.truncate(KEY_BYTES_MAX);
    Range { content: RangeContent::Keys, ..Range::of_prefix(prefix) }
}

fn page_of(done: Done) -> Result<Page, Unexpected> {
    match done.answer {
        Answer::Page(page) => Ok(*page),
        _ => Err(Unexpected),
    }
}

fn bulks(keys: Vec<Bytes>) -> Reply {
    Reply::Array(keys.into_iter().map(Reply::Bulk).collect())
}
