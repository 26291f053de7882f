//! Writes entries in transactions, several at a time.
//!
//! Transactions that are in flight together may run in any order, so no two of them have a key in common: the last entry
//! of a key counts, or with `--if-absent` the first.
//!
//! A collection is written alone. One that needs several writes waits until nothing is in flight ([`large`]).
//!
//! The key of a lock is written alone too, after a look at it ([`locks`](super::locks)). The write requires the version that the
//! look has seen, so a lock that is taken in between causes another look. Only a collection that replaces an existing key
//! has no such condition, because a load cannot have one.
//!
//! Collections overtake the strings that wait for their transaction to fill, because the types alternate in a Redis dump.

use super::cache::Cache;
use super::locks::{LockKey, is_lock_key, look_at};
use crate::Global;
use crate::collection_writes::entry::{Entry, unix_ms};
use crate::collection_writes::large::{self, Replacer};
use crate::collection_writes::loads::{BATCH_BYTES, Loads};
use crate::collection_writes::requests::{LostSends, as_plain_load, refusal, write};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use synod_client::blocking::{Client, Ended, Pipeline};
use synod_client::{Cause, End, Failure};
use synod_proto::kv::{Action, Answer, Condition, Done, Load, Op, Ttl, Txn};
use synod_proto::wire::{Code, RequestOp, Served};
use synod_redis::dump::Content;
use synod_redis::layout::Kind;

/// Strings in one transaction.
const STRINGS_PER_TXN: usize = 500;
/// Lines by which collections may overtake a string. An interrupted import repeats them.
const OVERTAKING_LINES_MAX: u64 = 10_000;
/// A key that expires within this time may be gone before it is written, also by a cluster's clock that is ahead.
const EXPIRES_SOON_MS: u64 = 60_000;
/// Maximum number of skipped collections whose names are remembered.
const SKIPPED_NAMES_MAX: usize = 10_000;
/// The key of a lock that has changed after each of this many looks is in use, and is left out like a held one.
const LOOKS_MAX: u32 = 10;

/// The collections that `--if-absent` has left out. One new element creates a key again, so these may be a large loss.
#[derive(Debug, Default)]
pub(super) struct Skipped {
    pub(super) keys: Vec<Bytes>,
    /// The number of further collections, beyond [`SKIPPED_NAMES_MAX`].
    pub(super) unnamed: u64,
}

/// What an import has changed, for its undo command.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The revisions that have written whole keys.
    pub(super) revisions: Vec<u64>,
    /// The common prefix of their keys; `None`: there are none.
    pub(super) prefix: Option<Bytes>,
    /// The number of collections that have no such revision, because they took several, or are libraries of functions.
    pub(super) collections: u64,
}

/// Entries that are written together.
#[derive(Debug, Default)]
struct Batch {
    /// The line of the first entry.
    line: u64,
    entries: Vec<Entry>,
    bytes: usize,
    step: Step,
    lost_sends: LostSends,
    /// For the key of a lock: the version that the last look has seen; 0: the key was absent.
    seen_version: Option<u64>,
    looks: u32,
    /// Whether its transaction was sent as [divisible](Txn::is_divisible).
    is_divisible: bool,
}

/// The request that a batch has in flight.
#[derive(Debug, Default)]
enum Step {
    Look,
    #[default]
    Write,
    /// The write has ended with this failure, and its outcome is being decided.
    Settle(Failure),
}

/// Writes entries to a cluster.
pub(super) struct Writer {
    client: Client,
    /// Existing keys are not overwritten. A condition applies to a whole transaction, so each entry then gets its own
    /// transaction.
    is_if_absent: bool,
    /// False once the cluster has refused a divisible transaction, because it still runs version 8.
    has_divisible_txns: bool,
    replacer: Replacer,
    in_place: large::InPlace,
    pub(super) cache: Cache,
    /// The strings of the next transaction.
    next: Batch,
    /// Transactions in flight.
    open: Pipeline<Batch>,
    open_keys: BTreeSet<Bytes>,
    written: u64,
    kept: u64,
    /// The number of kept keys that belong to held locks.
    held_locks: u64,
    skipped: Skipped,
    /// For `--merge`: the entries whose keys exist, by line, until the caller takes them. `None`: they count as kept.
    existing: Option<BTreeMap<u64, Entry>>,
    changes: Changes,
    /// The first line that is not written, and why an entry could not be written. Then no other transaction begins.
    failed: Option<(u64, End)>,
    /// The collection of which only some parts may be written.
    incomplete: Option<Bytes>,
}

impl Changes {
    /// Notes a batch that is written completely, and the store's revision after it. `None`: it has taken several.
    fn add(&mut self, batch: &Batch, revision: Option<u64>) {
        let Some(revision) = revision else {
            self.collections += 1;
            return;
        };

        // If all keys had expired, nothing may have changed, and the revision is that of another client's write.
        let soon_ms = unix_ms() + EXPIRES_SOON_MS;
        let is_soon = |ttl| matches!(ttl, Ttl::At(date) if date < soon_ms);
        let expires_soon = |entry: &Entry| match &entry.content {
            Content::ExpiringHash(hash) => is_soon(entry.ttl) || is_soon(hash.longest.1),
            Content::String(_) | Content::Collection(..) => is_soon(entry.ttl),
        };
        if batch.entries.iter().all(expires_soon) {
            return;
        }

        self.revisions.push(revision);
        for Entry { key, .. } in &batch.entries {
            let prefix = self.prefix.get_or_insert_with(|| key.clone());
            prefix.truncate(prefix.iter().zip(key).take_while(|(one, other)| one == other).count());
        }
    }
}

impl Batch {
    fn keys(&self) -> impl Iterator<Item = Bytes> {
        self.entries.iter().map(|entry| entry.key.clone())
    }

    fn is_collection(&self) -> bool {
        self.entries.first().is_some_and(|entry| !matches!(entry.content, Content::String(_)))
    }

    /// Whether it is a collection that needs several loads.
    fn is_large(&self) -> bool {
        Loads::of(&self.entries[0]).nth(1).is_some()
    }

    /// The version that its write requires of its only key; 0: the key must be absent. `None`: it has no condition.
    fn required_version(&self, is_if_absent: bool) -> Option<u64> {
        if is_if_absent { Some(0) } else { self.seen_version }
    }

    /// The write of all strings of the batch, or of its collection, which must fit one load.
    fn op(&self, is_if_absent: bool, is_divisible: bool) -> RequestOp {
        let version = self.required_version(is_if_absent);
        if let Some(load) = Loads::of(&self.entries[0]).next() {
            return write(Load { if_absent: version == Some(0), ..load });
        }

        let condition = version.map(|version| Condition::version(self.entries[0].key.clone(), version));
        let puts = self.entries.iter().filter_map(|entry| match &entry.content {
            Content::String(value) => Some(Action::put_with_ttl(entry.key.clone(), value.clone(), entry.ttl)),
            Content::Collection(..) | Content::ExpiringHash(_) => None,
        });
        RequestOp::Write(Op::Txn(Box::new(Txn { is_divisible, ..Txn::when(condition).then(puts) })))
    }
}

impl Writer {
    /// Creates a writer with its own connection. `is_if_absent`: it keeps keys that exist.
    pub(super) fn new(global: &Global, is_if_absent: bool, in_place: large::InPlace) -> io::Result<Writer> {
        let client = global.client()?;
        Ok(Writer {
            open: Pipeline::new(&client),
            client,
            is_if_absent,
            has_divisible_txns: true,
            replacer: Replacer::new(global)?,
            in_place,
            cache: Cache::new(global)?,
            next: Batch::default(),
            open_keys: BTreeSet::new(),
            written: 0,
            kept: 0,
            held_locks: 0,
            skipped: Skipped::default(),
            existing: None,
            changes: Changes::default(),
            failed: None,
            incomplete: None,
        })
    }

    /// A writer that leaves the entries whose keys exist to [`Writer::take_existing`].
    pub(super) fn for_merge(global: &Global) -> io::Result<Writer> {
        Ok(Writer { existing: Some(BTreeMap::new()), ..Writer::new(global, true, large::InPlace::WithoutLoss)? })
    }

    /// An entry that was not written because its key exists, and its line.
    pub(super) fn take_existing(&mut self) -> Option<(u64, Entry)> {
        self.existing.as_mut()?.pop_first()
    }

    /// The number of entries that were written.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// The number of entries whose keys existed and were kept.
    pub(super) fn kept(&self) -> u64 {
        self.kept
    }

    /// The number of those that were kept because they belong to held locks.
    pub(super) fn held_locks(&self) -> u64 {
        self.held_locks
    }

    /// Counts an entry that is left out, because its key belongs to a held lock.
    pub(super) fn count_held_lock(&mut self) {
        self.kept += 1;
        self.held_locks += 1;
    }

    /// Counts a collection that the caller has imported itself, or has left out because it exists.
    pub(super) fn count_collection(&mut self, is_written: bool) {
        if is_written {
            self.written += 1;
            self.changes.collections += 1;
        } else {
            self.kept += 1;
        }
    }

    pub(super) fn skipped(&self) -> &Skipped {
        &self.skipped
    }

    /// The first line whose entry may not be written, if it was added.
    pub(super) fn first_open_line(&self) -> Option<u64> {
        let failed = self.failed.iter().map(|(line, _)| *line);
        let open = self.open.tags().chain([&self.next]).filter(|batch| !batch.entries.is_empty());
        let existing = self.existing.iter().flat_map(BTreeMap::keys).copied();
        failed.chain(existing).chain(open.map(|batch| batch.line)).min()
    }

    /// Why an entry could not be written.
    pub(super) fn failure(&self) -> Option<&End> {
        self.failed.as_ref().map(|(_, end)| end)
    }

    /// The collection that a failure has left half written.
    pub(super) fn incomplete(&self) -> Option<&Bytes> {
        self.incomplete.as_ref()
    }

    /// Adds an entry. It is written with the next ones, at the latest by [`Writer::finish`].
    pub(super) fn add(&mut self, line: u64, entry: Entry) -> io::Result<()> {
        let bytes = entry.key.len() + entry.value_bytes();
        if !matches!(entry.content, Content::String(_)) || is_lock_key(&entry.key) {
            // The entry is sent alone, and may overtake the strings that wait for their batch. They go first if one
            // has the same key, or if they lag far behind, because an interrupted import repeats all lines since the
            // first unwritten one.
            let has_key = self.next.entries.iter().any(|waiting| waiting.key == entry.key);
            if has_key || line - self.next.line > OVERTAKING_LINES_MAX {
                self.send_strings()?;
            }
            return self.send(Batch { line, entries: vec![entry], bytes, ..Batch::default() });
        }

        let entries_max = if self.is_if_absent { 1 } else { STRINGS_PER_TXN };
        let bytes_max = BATCH_BYTES.min(self.open.write_bytes_max());
        if self.next.entries.len() >= entries_max || self.next.bytes + bytes > bytes_max {
            self.send_strings()?;
        }
        if self.next.entries.is_empty() {
            self.next.line = line;
        }
        self.next.bytes += bytes;
        self.next.entries.push(entry);
        Ok(())
    }

    /// Waits until all entries are written, or one has failed.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.send_strings()?;
        self.wait(|writer| writer.open.is_empty())
    }

    /// Closes the connections, and returns what was changed.
    pub(super) fn close(self) -> Changes {
        // A session that is not closed expires, so failures do not matter.
        let _ = self.client.close();
        self.changes
    }

    fn send_strings(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.next);
        self.send(batch)
    }

    /// Begins to write a batch, once there is space for it.
    fn send(&mut self, batch: Batch) -> io::Result<()> {
        if batch.entries.is_empty() {
            return Ok(());
        }

        let is_large = batch.is_large();
        // A large collection waits until nothing else is in flight. Any other batch waits until it fits the limits, and
        // shares no key with a write in flight.
        self.wait(|writer| {
            let is_open = |entry: &Entry| writer.open_keys.contains(&entry.key);
            !is_large && writer.open.has_space() && !batch.entries.iter().any(is_open)
        })?;

        if let Some((line, _)) = &mut self.failed {
            *line = batch.line.min(*line);
            return Ok(());
        }

        if is_lock_key(&batch.entries[0].key) {
            self.look(batch);
        } else {
            self.write(batch)?;
        }
        if is_large {
            return self.wait(|writer| writer.open.is_empty());
        }

        // Send the batch, and take the answers that have arrived, without waiting.
        while let Some(ended) = self.open.poll(&mut self.client)? {
            self.on_end(ended)?;
        }
        Ok(())
    }

    fn look(&mut self, mut batch: Batch) {
        batch.looks += 1;
        let op = look_at(&batch.entries[0].key);
        self.submit(op, Batch { step: Step::Look, ..batch });
    }

    /// Begins the write of a batch. A large collection is written at once, while nothing else is in flight.
    fn write(&mut self, batch: Batch) -> io::Result<()> {
        if batch.is_large() {
            return self.write_large(batch);
        }

        let is_divisible = self.has_divisible_txns && batch.entries.len() > 1;
        self.submit(batch.op(self.is_if_absent, is_divisible), Batch { step: Step::Write, is_divisible, ..batch });
        Ok(())
    }

    fn write_large(&mut self, batch: Batch) -> io::Result<()> {
        let entry = &batch.entries[0];
        let can_merge = self.existing.is_some() && !matches!(entry.content, Content::Collection(Kind::Stream, _));
        match self.replacer.write(entry, batch.required_version(self.is_if_absent) == Some(0), self.in_place)? {
            large::Outcome::Moved(revision) => self.on_written(&batch, Some(revision)),
            large::Outcome::Written => self.on_written(&batch, None),
            large::Outcome::Exists => self.on_failed_condition(batch),
            large::Outcome::Interrupted if can_merge => self.on_existing(&batch),
            large::Outcome::Interrupted => {
                self.incomplete = Some(entry.key.clone());
                let why = "another client has changed a collection while it was imported";
                self.fail_at(batch.line, refusal(Code::Refused, why));
            }
            large::Outcome::Failed { end, is_incomplete } => {
                self.incomplete = is_incomplete.then(|| entry.key.clone());
                self.fail_at(batch.line, end);
            }
        }
        Ok(())
    }

    fn submit(&mut self, op: RequestOp, batch: Batch) {
        self.open_keys.extend(batch.keys());
        self.open.submit(&mut self.client, op, batch);
    }

    /// Waits for answers until this holds. After a failure, waits for all of them.
    fn wait(&mut self, is_enough: impl Fn(&Writer) -> bool) -> io::Result<()> {
        while (self.failed.is_some() || !is_enough(self))
            && let Some(ended) = self.open.wait(&mut self.client)?
        {
            self.on_end(ended)?;
        }
        Ok(())
    }

    /// Handles the end of a batch's request, and begins its next one if it needs another.
    fn on_end(&mut self, Ended { tag: mut batch, end, write }: Ended<Batch>) -> io::Result<()> {
        for entry in &batch.entries {
            self.open_keys.remove(&entry.key);
        }

        match (std::mem::take(&mut batch.step), end) {
            (Step::Look, End::Done(Served::Done(done))) => self.on_look(batch, &done.answer)?,
            (Step::Settle(failure), End::Done(Served::Done(Done { answer: Answer::Never, .. }))) => {
                match batch.lost_sends.add(failure) {
                    Some(end) => self.fail_at(batch.line, end),
                    None => self.write(batch)?,
                }
            }
            (Step::Write | Step::Settle(_), End::Done(Served::Done(done))) => self.on_answer(batch, done),
            (Step::Write, End::NotDone(Failure { cause: Cause::Code(Code::NotSupported), .. }))
                if batch.is_divisible =>
            {
                self.has_divisible_txns = false;
                self.write(batch)?;
            }
            (Step::Write, End::Unknown(failure)) => match write {
                Some(write) => {
                    self.open_keys.extend(batch.keys());
                    self.open.settle(&mut self.client, write, Batch { step: Step::Settle(failure), ..batch });
                }
                None => self.fail_at(batch.line, End::Unknown(failure)),
            },
            // The failure of the write says more than that of a settle which has waited behind it.
            (Step::Settle(failure), _) => self.fail_at(batch.line, End::Unknown(failure)),
            (Step::Look | Step::Write, end) => self.fail_at(batch.line, end),
        }
        Ok(())
    }

    fn on_look(&mut self, batch: Batch, answer: &Answer) -> io::Result<()> {
        match LockKey::of(answer) {
            Ok(LockKey::Held) => self.count_held_lock(),
            Ok(LockKey::Free { version }) if version != 0 && self.is_if_absent => self.on_existing(&batch),
            Ok(LockKey::Free { version }) => self.write(Batch { seen_version: Some(version), ..batch })?,
            Err(end) => self.fail_at(batch.line, end),
        }
        Ok(())
    }

    /// Handles the answer to a write that has run.
    fn on_answer(&mut self, batch: Batch, mut done: Done) {
        if batch.entries[0].has_field_ttls() {
            match as_plain_load(done) {
                Ok(plain) => done = plain,
                Err(end) => return self.fail_at(batch.line, end),
            }
        }

        match done.answer {
            Answer::Txn(answer) if !answer.held => self.on_failed_condition(batch),
            Answer::Exists { .. } => self.on_failed_condition(batch),
            _ => self.on_written(&batch, Some(done.revision)),
        }
    }

    /// The key of the batch did not have the version that its write required.
    fn on_failed_condition(&mut self, batch: Batch) {
        if batch.seen_version.is_none() {
            self.on_existing(&batch);
        } else if batch.looks < LOOKS_MAX {
            self.look(batch);
        } else {
            self.count_held_lock();
        }
    }

    fn on_written(&mut self, batch: &Batch, revision: Option<u64>) {
        self.written += batch.entries.len() as u64;
        self.changes.add(batch, revision);
        for entry in &batch.entries {
            self.cache.count(&entry.key);
        }
    }

    /// The batch has one entry, whose key exists and must not be overwritten.
    fn on_existing(&mut self, batch: &Batch) {
        let entry = &batch.entries[0];
        if let Some(existing) = &mut self.existing {
            existing.insert(batch.line, entry.clone());
            return;
        }

        self.kept += 1;
        if !batch.is_collection() {
            return;
        }
        if self.skipped.keys.len() < SKIPPED_NAMES_MAX {
            self.skipped.keys.push(entry.key.clone());
        } else {
            self.skipped.unnamed += 1;
        }
    }

    /// Ends the import because the entry of this line could not be written.
    pub(super) fn fail_at(&mut self, line: u64, end: End) {
        if self.failed.as_ref().is_none_or(|(first, _)| line < *first) {
            self.failed = Some((line, end));
        }
    }
}
