//! `synod export`: keys with their values as JSON Lines, all as of one revision. `synod import` reads them.
//!
//! They come from a cluster or, with `--backup`, from a backup file, which is verified before the first line is printed.
//!
//! A cluster's collections are read after the listing (`collections`), and the nodes keep no version from before an edit.
//! If one has been edited meanwhile, the export moves on to a later revision (`catch_up`). If the writers are too fast for
//! that, it takes a temporary backup and reads that instead.
//!
//! Not here: the state of a cluster with its revisions ([`super::backup`]).

mod catch_up;
mod collections;
mod saved;

use super::backup::take_temporary;
use super::collection_lines::put_ttl;
use super::collection_writes::clock::Clock;
use super::data::elements::KEPT_VERSIONS;
use super::data::hints::other_database;
use super::data::history;
use super::data::show::{fail, show_error};
use super::data::spool::Spool;
use super::saved_ttls::SavedTtls;
use super::{CliError, CliResult, Exit, Global, restore};
use bytes::Bytes;
use clap::Args;
use collections::{Listed, Pending, Read, Reader, Stop, Wanted};
use saved::SavedCollection;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use synod_client::blocking::Client;
use synod_client::{Cause, End};
use synod_command::console::{ProgressLine, counted, print_error, print_note, print_with};
use synod_command::render::{put_bytes, quote};
use synod_command::text::escape;
use synod_engine::kv::Expiry;
use synod_engine::kv::databases;
use synod_engine::kv::item::ItemRef;
use synod_engine::storage::snapshot::SnapshotReader;
use synod_engine::storage::{Failure, backup};
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Point, Range, RangeContent, TypedValue};
use synod_proto::wire::Code;

/// Print keys and values as JSON Lines: one consistent snapshot of a cluster, or a backup
#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// Export only keys with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Export the keys as of a recent revision or time (10m, 2026-01-31T12:00:00Z), with what is left of their TTLs now
    #[arg(long, value_name = "REV|TIME", conflicts_with = "backup")]
    at: Option<Point>,
    /// Read this backup instead of a cluster; - means standard input. `import` leaves out the keys that have expired since
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// With --backup: export only this key, and exit with 1 if it is absent. May be repeated
    #[arg(long = "key", value_name = "KEY", requires = "backup", conflicts_with = "prefix")]
    keys: Vec<OsString>,
    /// Accept that collections change during the export: each then shows its own, later revision, so a job that moves
    /// between two lists can be in both or in neither. With --at, leave out the collections that the history lacks
    #[arg(long, conflicts_with = "backup")]
    allow_incomplete: bool,
}

pub(super) fn execute(global: &Global, args: &ExportArgs) -> CliResult {
    let prefix = args.prefix.clone().unwrap_or_default().into_vec();
    if prefix.len() > KEY_BYTES_MAX {
        return Err(CliError::usage(format!(
            "the prefix has {} bytes, and the maximum is {KEY_BYTES_MAX}",
            prefix.len()
        )));
    }

    if let Some(file) = &args.backup {
        let keys = args.keys.iter().map(|key| key.clone().into_vec());
        let (file, name) = restore::open(file, "synod export --backup -")?;
        return from_backup(file, &name, &prefix, keys.collect());
    }

    let mut client = global.client()?;
    let at = match args.at.map(|point| history::revision_to_read(&mut client, point)).transpose() {
        Ok(at) => at,
        Err(error) => return show_error(global, error),
    };

    let clock = match Clock::read_majority(global, &mut client) {
        Ok(clock) => clock,
        Err(error) => return show_error(global, error),
    };

    let wanted = match (args.allow_incomplete, at) {
        (false, Some(_)) => Wanted::Listed,
        (false, None) | (true, Some(_)) => Wanted::ListedIfKept,
        (true, None) => Wanted::Current,
    };
    let mut progress = global.progress();
    let read = match list(&mut client, &prefix, at, clock, &mut progress)? {
        Ok(listing) if listing.has_placeholders => {
            fill_in_collections(&mut client, listing, wanted, clock, &mut progress)?
        }
        listing => listing.map_err(Stop::Failed),
    };
    let read = match read {
        Ok(export) if at.is_none() => catch_up::complete(&mut client, &prefix, clock, export)?,
        read => read,
    };
    progress.end();
    drop(client);

    match (read, at) {
        (Ok(export), _) => write(export, &prefix)?,
        (Err(Stop::Failed(end)), _) => return fail(global, &end),
        (Err(Stop::Changed(key)), None) => return from_new_backup(global, &prefix, &key),
        (Err(Stop::Changed(key)), Some(revision)) => {
            return Err(CliError::not_done(format!(
                "the node does not have the elements of {} as of revision {revision}: {KEPT_VERSIONS}. To export the other \
                 keys, pass --allow-incomplete",
                quote(&key)
            )));
        }
    }
    Ok(Exit::Done)
}

/// Exports from a backup that is taken now, because the collection `changed` changes faster than it can be read.
fn from_new_backup(global: &Global, prefix: &[u8], changed: &[u8]) -> CliResult {
    let mut progress = global.progress();
    progress.show_now("a collection keeps changing, so the keys are read from a temporary backup");
    let taken = take_temporary(global);
    progress.end();

    let file = taken.map_err(|why| {
        CliError::not_done(format!(
            "{} changes faster than it can be exported, or so does the store as a whole, and no backup could be read \
             instead: {why}. Pause the writers, export as an admin, \
             or pass --allow-incomplete to accept each collection at a revision of its own",
            quote(changed)
        ))
    })?;
    from_backup(file, "the temporary backup", prefix, BTreeSet::new())
}

/// The lines of each key.
struct Export {
    spool: Spool,
    revision: u64,
    /// Collections that are newer than `revision`.
    changed: u64,
    /// Whether the spool may have placeholders whose elements were not read yet.
    has_placeholders: bool,
    /// The collections whose elements as of `revision` the node no longer had.
    missing: BTreeSet<Bytes>,
}

/// Reads the lines of all strings with the prefix, and a placeholder for each collection, now or `at` a revision.
fn list(
    client: &mut Client,
    prefix: &[u8],
    at: Option<u64>,
    clock: Clock,
    progress: &mut ProgressLine,
) -> io::Result<Result<Export, End>> {
    let mut list = |content, render: &mut dyn FnMut(&Entry) -> Vec<u8>| {
        let mut spool = Spool::new(false);
        let mut keys = 0_u64;
        let range = Range { content, ..Range::of_prefix(prefix.to_vec()) };
        let read = spool.read(client, range, at, |entry| {
            keys += 1;
            progress.show(|| format!("read {}", counted(keys, "key")));
            render(entry)
        })?;
        let has_placeholders = content != RangeContent::Values;
        io::Result::Ok(read.map(|revision| Export {
            spool,
            revision,
            changed: 0,
            has_placeholders,
            missing: BTreeSet::new(),
        }))
    };

    if at.is_some() {
        // Only a listing with details has the TTLs of the past.
        return list(RangeContent::Details, &mut |entry| {
            let plain = entry.split_details().map_or_else(|| entry.clone(), |(_, plain)| plain);
            line_or_placeholder(&plain, clock)
        });
    }

    // Try a plain listing first, which needs no second pass. It fails with `WrongType` if the range has a collection.
    match list(RangeContent::Values, &mut |entry| {
        line(&entry.key, &entry.value.value, entry.ttl_ms, Some(clock.unix_ms()))
    })? {
        Err(End::NotDone(failure)) if failure.cause == Cause::Code(Code::WrongType) => {}
        result => return Ok(result),
    }
    // The range has collections, so it is listed again with a placeholder for each.
    list(RangeContent::Tagged, &mut |entry| line_or_placeholder(entry, clock))
}

fn line_or_placeholder(entry: &Entry, clock: Clock) -> Vec<u8> {
    match entry.typed_value() {
        TypedValue::String(value) => line(&entry.key, &value, entry.ttl_ms, Some(clock.unix_ms())),
        TypedValue::Collection(_) => {
            // A TTL that has run out is listed as 1 ms.
            let expires_unix_ms =
                entry.ttl_ms.map_or(u64::MAX, |ms| clock.unix_ms().saturating_add(ms.saturating_sub(1)));
            Listed { key: entry.key.clone(), version: entry.value.version, expires_unix_ms }.placeholder()
        }
    }
}

/// Replaces each placeholder by the lines of its collection. With [`Wanted::ListedIfKept`], some may stay.
fn fill_in_collections(
    client: &mut Client,
    listing: Export,
    wanted: Wanted,
    clock: Clock,
    progress: &mut ProgressLine,
) -> io::Result<Result<Export, Stop>> {
    let mut reader = Reader::new(client, wanted, clock);
    let mut failure = None;
    listing.spool.each_with_key(&mut |key, text| {
        // After a failure, the rest of the listing is still passed through, but nothing more is read.
        if failure.is_none() {
            let item = match Listed::of_placeholder(text) {
                Some(listed) => Pending::Collection(listed),
                None => Pending::Text { key: Bytes::copy_from_slice(key), text: text.to_vec() },
            };
            failure = reader.push(item)?.err();
            progress.show(|| format!("read {}", counted(reader.count, "collection")));
        }
        Ok(())
    })?;

    if let Some(stop) = failure {
        return Ok(Err(stop));
    }
    let finished = reader.finish()?;
    Ok(finished.map(|Read { spool, changed, missing }| Export {
        spool,
        revision: listing.revision,
        changed,
        has_placeholders: false,
        missing,
    }))
}

/// Writes all lines, then a summary to standard error. Nothing more if the reader has closed the pipe.
fn write(export: Export, prefix: &[u8]) -> io::Result<()> {
    let mut keys = 0_u64;
    let mut left_out = 0_u64;
    let mut is_complete = false;

    print_with(|out| {
        export.spool.each(&mut |lines| {
            if let Some(listed) = Listed::of_placeholder(lines) {
                print_error(&format!("left out {}", quote(&listed.key)));
                left_out += 1;
                return Ok(());
            }
            keys += 1;
            out.write_all(lines)
        })?;
        out.flush()?;
        is_complete = true;
        Ok(())
    })?;
    if !is_complete {
        return Ok(());
    }

    if left_out > 0 {
        print_error(&format!("left out {}: {KEPT_VERSIONS}", counted(left_out, "collection")));
    }
    if keys > 0 || left_out == 0 {
        summarize(keys, prefix, &export.revision.to_string());
    }
    if export.changed > 0 {
        print_error(&format!("the export has a later state of {}", counted(export.changed, "collection")));
    }
    Ok(())
}

fn summarize(keys: u64, prefix: &[u8], revision: &str) {
    match keys {
        // The prefix may be meant as the name of a file.
        0 if !prefix.is_empty() => {
            let is_file = Path::new(OsStr::from_bytes(prefix)).is_file();
            let hint = if is_file { "; to read a backup, use --backup FILE" } else { "" };
            print_error(&format!("no key begins with {}{hint}", quote(prefix)));
        }
        keys => print_note(format_args!("{} as of revision {revision}", counted(keys, "key"))),
    }
}

/// Prints the keys of a backup that begin with `prefix`, or only the `wanted` ones. Returns the exit code.
fn from_backup(file: File, name: &str, prefix: &[u8], mut wanted: BTreeSet<Vec<u8>>) -> CliResult {
    let mut reader = open_verified(file, name)?;
    let header = reader.header().clone();
    let wants_all = wanted.is_empty();

    let mut keys = 0_u64;
    let mut is_complete = false;
    let mut namesakes = BTreeMap::new();
    let mut expired = Vec::new();

    print_with(|out| {
        let changed = |what: String| io::Error::other(format!("the backup cannot be read a second time: {what}"));
        let mut collection = None::<SavedCollection>;
        let mut ttls = SavedTtls::new(&header.summary);
        let unix_ms = ttls.unix_ms;
        while let Some(block) = reader.next_block().map_err(|error| changed(error.finding().to_string()))? {
            let mut lines = Vec::new();
            let read = block.for_each(|item| {
                // Counts the key and returns its TTL if it is exported. A key that was asked for leaves `wanted`, so
                // only the missing ones remain at the end.
                let mut select = |key: &[u8], version: u64, expiry: Option<Expiry>| {
                    let ttl_ms = ttls.ttl_ms(key, version, expiry);
                    let is_wanted = ttl_ms != Some(0) && key.starts_with(prefix) && (wants_all || wanted.remove(key));
                    keys += u64::from(is_wanted);

                    // If a missing key exists under the same name in another Redis database, keep a hint for the user.
                    if let Some(name) = wanted.get(databases::split(key).1) {
                        namesakes.extend(other_database(name, key).map(|hint| (name.clone(), hint)));
                    }
                    is_wanted.then_some(ttl_ms)
                };

                // The elements of a collection follow its head, so any other item ends it.
                if let Some(ended) = collection.take_if(|_| !matches!(item, ItemRef::Element { .. })) {
                    expired.extend(ended.finish(header.summary.log_time, &mut lines));
                }

                match (item, &mut collection) {
                    (ItemRef::Element { subkey, value }, Some(collection)) => {
                        collection.push(subkey, value, &mut lines)
                    }
                    (ItemRef::Lease { head, .. }, _) => ttls.add_lease(head),
                    (ItemRef::Flush(_) | ItemRef::PrefixDelete(_), _) => ttls.flushed.add(item),
                    (ItemRef::Key { key, value, expiry }, _) => {
                        lines.extend(
                            select(key, value.version, expiry)
                                .into_iter()
                                .flat_map(|ttl_ms| line(key, value.value, ttl_ms, unix_ms)),
                        );
                    }
                    (ItemRef::Collection { key, head }, _) => {
                        let selected = select(key, head.version, head.expiry);
                        collection =
                            selected.map(|ttl_ms| SavedCollection::new(key, head.kind, ttl_ms, unix_ms)).transpose()?;
                    }
                    _ => {}
                }
                Ok(())
            });
            read.map_err(changed)?;
            out.write_all(&lines)?;
        }

        // No item follows the last collection to end it.
        let mut lines = Vec::new();
        expired.extend(collection.and_then(|last| last.finish(header.summary.log_time, &mut lines)));
        out.write_all(&lines)?;
        out.flush()?;
        is_complete = true;
        Ok(())
    })?;

    if !is_complete {
        return Ok(Exit::Done);
    }

    // A collection whose elements had all expired was counted, but not printed.
    keys -= expired.len() as u64;
    if !wants_all {
        wanted.extend(expired);
    }

    summarize(keys, prefix, &format!("{}{}", header.summary.revision, restore::taken_words(&header)));
    for key in &wanted {
        print_error(&format!("the backup has no key {}", quote(key)));
        if let Some(hint) = namesakes.get(key) {
            print_error(hint);
        }
    }
    Ok(if wanted.is_empty() { Exit::Done } else { Exit::No })
}

fn open_verified(file: File, name: &str) -> CliResult<SnapshotReader<File>> {
    let again = file.try_clone().map_err(|source| Failure::new("read", name, source).into());
    let proven = again.and_then(|file| backup::prove(file, name));
    proven.and_then(|_| SnapshotReader::over(file, name)).map_err(restore::refusal)
}

/// The line of a string, whose TTL counts from `unix_ms`.
fn line(key: &[u8], value: &[u8], ttl_ms: Option<u64>, unix_ms: Option<u64>) -> Vec<u8> {
    let mut object = Map::new();
    put_bytes(&mut object, "key", key);
    put_bytes(&mut object, "value", value);
    put_ttl(&mut object, ttl_ms, unix_ms);
    escape::json_line(Value::Object(object)).into_bytes()
}
