//! `synod import`: writes an export of Synod, etcd or Consul, or a Redis dump, to a cluster.
//!
//! A regular file is read twice: it is checked whole before the first write. A stream is written as it arrives, up to its
//! first bad line. To write a line again does no harm, so an import that ended early continues with any line before the
//! first one that is not written. Only a merged list must not be repeated, so all earlier lines are finished before it.
//!
//! In Redis dumps and the JSON documents of etcd and Consul, the number of a key takes the place of a line number.
//!
//! * `input`: the entries of a file or stream. `document`: those of a JSON document. `entry`: one of them.
//! * `foreign`: the formats of other programs. `rdb`: Redis dumps. `unsupported`: their keys that Synod cannot store.
//! * `writer`: writes in flight.
//! * `merge`: adding to collections that exist. `advice`: the commands that the import suggests.
//! * `cache`: keys that may be evicted.
//! * `libraries`: the key that holds the libraries of Redis functions. `locks`: the keys of held locks, which are left out.
//! * `expired`: the keys whose dates have passed, which are left out too.
//!
//! Not here: writing a whole collection (`collection_writes`).

mod advice;
mod cache;
mod document;
mod entry;
mod expired;
mod foreign;
mod input;
mod libraries;
mod locks;
mod merge;
mod rdb;
mod unsupported;
mod writer;

use super::data::hints::other_database;
use super::{CliError, CliResult, Exit, Global, Output};
use crate::collection_writes::entry::Entry;
use crate::collection_writes::large::InPlace;
use crate::data::show::show_failure;
use crate::data::undo;
use advice::Advice;
use bytes::Bytes;
use clap::Args;
use expired::ExpiredKeys;
use input::{Input, Leniency};
use libraries::LibraryImporter;
use merge::{ListEnd, ListProgress, Merged, Merger};
use serde_json::json;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Seek};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use synod_client::End;
use synod_command::console::{ProgressLine, counted, print_error, report, signals};
use synod_command::render::quote;
use synod_command::text;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_redis::database::LIBRARIES;
use writer::{Changes, Skipped, Writer};

/// Import a Synod, etcd or Consul export, or a Redis dump; existing keys are overwritten, and others are kept
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct ImportArgs {
    /// The export file, or a Redis append-only directory; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
    /// Do not overwrite existing keys
    #[arg(long)]
    if_absent: bool,
    /// Add what existing hashes, sets and sorted sets lack; remove and overwrite nothing
    #[arg(long, conflicts_with = "if_absent")]
    merge: bool,
    /// With --merge: put all saved elements of a list at this end of the existing one, in their saved order. A list
    /// that already holds one of them is left alone
    #[arg(long, value_name = "END", requires = "merge", conflicts_with = "if_absent")]
    list_end: Option<ListEnd>,
    /// Import only this key, and exit with 1 if the file lacks it
    #[arg(long, value_name = "KEY")]
    key: Option<OsString>,
    /// With --key: import it under this name
    #[arg(long = "as", value_name = "NEW_KEY", requires = "key")]
    new_key: Option<OsString>,
    /// Leave out and name what cannot be imported, such as values above 16 MiB, leased keys of etcd, and the function
    /// libraries of a Redis dump
    #[arg(long)]
    skip_unsupported: bool,
    /// Overwrite a large collection in place if there is no space for a temporary copy. Also take a part of the data: the
    /// base file of a Redis append-only directory, or an etcd export that was made with --limit
    #[arg(long)]
    allow_incomplete: bool,
    /// Resume an interrupted import at this line (for Redis, etcd and Consul, at this key number)
    #[arg(long, value_name = "N", default_value_t = 1, hide_default_value = true, value_parser = clap::value_parser!(u64).range(1..))]
    from_line: u64,
    /// Resume an interrupted merge of the list at --from-line, which has got N of its saved elements
    #[arg(long, value_name = "N", requires = "merge")]
    after_element: Option<usize>,
}

impl ImportArgs {
    fn leniency(&self) -> Leniency {
        // A directory yields its base only if that has all the data.
        Leniency { skips_unsupported: self.skip_unsupported, takes_part: self.allow_incomplete || self.file.is_dir() }
    }

    /// The entry under its new name. `None`: `--key` leaves it out.
    fn select(&self, mut entry: Entry) -> Option<Entry> {
        if self.key.as_ref().is_some_and(|key| key.as_bytes() != entry.key) {
            return None;
        }
        if let Some(key) = &self.new_key {
            entry.key = Bytes::copy_from_slice(key.as_bytes());
        }
        Some(entry)
    }
}

const HELP: &str = r#"Each line is an object with a key, a value, and an optional TTL in milliseconds, or a date of expiry:
  {"key":"color","value":"blue"}
  {"key":"session/7","value":"ann","ttl_ms":60000}
  {"key":"token/7","value":"x","expires_unix_ms":1900000000000}
  {"key_base64":"/wA=","value_base64":"AAEC"}
  {"key":"jobs","type":"list","elements":["a","b"]}

Redis dumps, and etcd and Consul exports, are detected automatically:
  redis-cli --rdb dump.rdb && synod import dump.rdb
  etcdctl get '' --prefix -w json | synod import -
  curl -fsS 'http://localhost:8500/v1/kv/?recurse' | synod import -"#;

pub(super) fn execute(global: &Global, args: &ImportArgs) -> CliResult {
    let refuse = |why: String| CliError::usage(format!("{}: {why}; nothing was written", text::name(&args.file)));

    if args.new_key.as_ref().is_some_and(|key| !(1..=KEY_BYTES_MAX).contains(&key.len())) {
        return Err(refuse(format!("--as takes a key of 1 to {KEY_BYTES_MAX} bytes")));
    }

    let mut progress = global.progress();
    let mut file = open(&args.file).map_err(|error| refuse(error.to_string()))?;
    let mut total = None;
    let is_regular = file.metadata()?.is_file();
    if args.file != Path::new("-") && is_regular {
        let checked = check(file.try_clone()?, args, &mut progress);
        progress.end();
        total = Some(checked.map_err(refuse)?);
        file.rewind()?;
    }

    let mut input = Input::new(file, args.leniency()).map_err(refuse)?;
    // A shell shows only the exit code of the last command of a pipeline.
    if input.is_empty() && !is_regular {
        let name = text::name(&args.file);
        let words = format!(
            "{name}: no line to import, so its exporter may have failed; if an export may be empty, save it to a file and \
             import that"
        );
        return Err(CliError::new(Exit::No, words));
    }

    let unit = input.unit();
    let mut writer = if args.merge {
        Writer::for_merge(global)?
    } else {
        let in_place = if args.allow_incomplete { InPlace::Any } else { InPlace::WithoutLoss };
        Writer::new(global, args.if_absent, in_place)?
    };
    let mut merger = args.merge.then(|| Merger::new(global, args)).transpose()?;
    let mut libraries = LibraryImporter::new(global, args);

    let list_progress = merger.as_ref().map(|merger| merger.merged().list_progress.clone()).unwrap_or_default();
    let open_line = on_interrupt(Advice::new(global, args), args.from_line, list_progress, progress.eraser())?;
    let mut left_out = LeftOut { namesake: None, expired: ExpiredKeys::new(global) };
    let written = write(&mut input, args, &mut writer, &mut merger, &mut libraries, &mut left_out, |done, line| {
        open_line.store(line, Ordering::SeqCst);
        progress.show(|| match total {
            Some(total) => format!("{done} of {total} {unit}s"),
            None => format!("{done} {unit}s"),
        });
    });
    progress.end();

    let stopped = written
        .map_err(|error| CliError::new(Exit::Unknown, format!("unknown, further lines may be written: {error}")))?;
    if writer.written() > 0 || stopped.is_none() {
        for warning in &input.warnings() {
            print_error(warning);
        }
        left_out.expired.warn();
    }

    let merged = merger.map(Merger::close).unwrap_or_default();
    writer.cache.warn();
    let code = conclude(global, args, &writer, &merged, libraries.left_out, unit, stopped);
    let has_no_entry = writer.written() + writer.kept() + merged.entries() == 0;
    if has_no_entry && let Some(hint) = left_out.namesake {
        print_error(&hint);
    }

    let Changes { revisions, prefix, collections } = writer.close();
    let collections = collections + merged.collections;
    if let (Some(prefix), Ok(mut client)) = (prefix, global.client())
        && undo::offer(global, &mut client, &prefix, revisions)
        && collections > 0
    {
        let collections = counted(collections, "collection");
        print_error(&format!(
            "that does not take back the {collections} that the import has merged or written in parts"
        ));
    }
    Ok(code)
}

fn open(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        // Without the buffer of `io::stdin`, `Input` can tell whether more is there.
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else if path.is_dir() {
        File::open(rdb::whole_base(path).map_err(io::Error::other)?)
    } else {
        File::open(path)
    }
}

/// Reads a whole file. Returns the number of entries that are to be written.
fn check(file: File, args: &ImportArgs, progress: &mut ProgressLine) -> Result<u64, String> {
    let mut input = Input::new(file, args.leniency())?;
    let mut entries = 0;
    while let Some((number, entry)) = input.next(1)? {
        entries += u64::from(number >= args.from_line && args.select(entry).is_some());
        progress.show(|| format!("checked {}", counted(number, input.unit())));
    }
    Ok(entries)
}

/// What the user learns about the entries that are not written.
struct LeftOut<'a> {
    /// A hint if another database has the name of `--key`.
    namesake: Option<String>,
    expired: ExpiredKeys<'a>,
}

/// Why an import ended before the end of its input: the first line that is not written, and the cause if it is that line.
struct Stopped {
    /// `None`: all are written, and the input turned out to be wrong as a whole.
    line: Option<u64>,
    why: Option<String>,
    /// The input is a valid part of an export.
    is_cut: bool,
}

/// Makes a signal print the command that resumes the import. The caller keeps the returned number at the first line
/// that may not have been written.
fn on_interrupt(
    advice: Advice,
    from_line: u64,
    list_progress: ListProgress,
    erase_progress: impl FnOnce() + Send + 'static,
) -> io::Result<Arc<AtomicU64>> {
    let open_line = Arc::new(AtomicU64::new(from_line));
    let line = open_line.clone();
    signals::clean_up_with(move || {
        let list = list_progress.freeze();
        erase_progress();
        print_error(&format!("interrupted; {}", advice.to_continue(line.load(Ordering::SeqCst), list)));
    })?;
    Ok(open_line)
}

/// Writes the entries. Returns once all of them are written, or none can follow. `show` receives the number of finished
/// entries, and the first line that may not be written.
fn write(
    input: &mut Input,
    args: &ImportArgs,
    writer: &mut Writer,
    merger: &mut Option<Merger>,
    libraries: &mut LibraryImporter<'_>,
    left_out: &mut LeftOut<'_>,
    mut show: impl FnMut(u64, u64),
) -> io::Result<Option<Stopped>> {
    let mut next = args.from_line;
    let mut bad = None;
    while writer.failure().is_none() {
        // The input has paused. Write what has arrived so far, so that it does not wait for more input.
        if input.would_wait() {
            finish(writer, merger)?;
        }

        let merged = merger.as_ref().map_or(0, |merger| merger.merged().entries());
        show(writer.written() + writer.kept() + merged, writer.first_open_line().unwrap_or(next));

        match input.next(args.from_line) {
            Ok(None) => break,
            Ok(Some((number, entry))) => {
                if left_out.namesake.is_none()
                    && let Some(key) = &args.key
                {
                    left_out.namesake = other_database(key.as_bytes(), &entry.key);
                }
                if let Some(entry) = args.select(entry)
                    && !left_out.expired.leaves_out(&entry)
                {
                    add(writer, merger, libraries, number, entry)?;
                }
                next = input.next_number();
            }
            Err(why) => {
                bad = Some(why);
                break;
            }
        }
    }

    finish(writer, merger)?;
    if bad.is_none() && writer.failure().is_none() {
        return Ok(None);
    }
    let can_continue = writer.failure().is_some() || !input.is_past_last_key();
    let line = writer.first_open_line().or(can_continue.then_some(next));
    Ok(Some(Stopped { line, why: bad, is_cut: input.is_cut() }))
}

fn add(
    writer: &mut Writer,
    merger: &mut Option<Merger>,
    libraries: &mut LibraryImporter<'_>,
    line: u64,
    mut entry: Entry,
) -> io::Result<()> {
    if entry.key == LIBRARIES {
        // An earlier line may have the same key, and requests in flight would time out meanwhile.
        finish(writer, merger)?;
        if writer.failure().is_none() && libraries.import(writer, line, &mut entry)? {
            return Ok(());
        }
    }

    match merger {
        Some(merger) => merger.add(writer, line, entry),
        None => writer.add(line, entry),
    }
}

fn finish(writer: &mut Writer, merger: &mut Option<Merger>) -> io::Result<()> {
    writer.finish()?;
    merger.as_mut().map_or(Ok(()), |merger| merger.merge_existing(writer))
}

/// Reports what was written, and how to continue. Returns the exit code.
fn conclude(
    global: &Global,
    args: &ImportArgs,
    writer: &Writer,
    merged: &Merged,
    libraries_left_out: u64,
    unit: &str,
    stopped: Option<Stopped>,
) -> Exit {
    let written = writer.written() + merged.collections;
    let kept = writer.kept() + merged.complete + merged.conflict_count;
    let mut words = match kept {
        0 => format!("imported {}", counted(written, unit)),
        _ => format!("imported {}, kept {}", counted(written, unit), counted(kept, "existing key")),
    };
    if args.merge {
        words += &format!(", merged {}", counted(merged.elements, "element"));
    }

    warn_of(writer.skipped());
    if writer.held_locks() > 0 {
        let keys = counted(writer.held_locks(), "key");
        print_error(&format!("left out {keys} of held locks or their waiters, which an import would break"));
    }

    let Some(Stopped { line, why, is_cut }) = stopped else {
        let output = match global.output {
            Output::Json => {
                let mut object = json!({ "outcome": "done", "answer": "imported", "count": written, "kept": kept });
                if args.merge {
                    object["merged_elements"] = merged.elements.into();
                    object["not_merged"] = merged.conflict_count.into();
                    object["partly_merged"] = merged.differing_count.into();
                }
                if writer.held_locks() > 0 {
                    object["lock_keys_left_out"] = writer.held_locks().into();
                }
                if libraries_left_out > 0 {
                    object["libraries_left_out"] = libraries_left_out.into();
                }
                format!("{object}\n")
            }
            Output::Text => format!("{words}\n"),
        };

        if written + kept == 0 {
            // An export that failed leaves an empty file, too.
            print_error(&format!("{}: no {unit} to import", text::name(&args.file)));
        }
        report(output.as_bytes());
        let lacks_key = args.key.is_some() && written + kept == 0;
        return if lacks_key || merged.conflict_count > 0 || libraries_left_out > 0 {
            Exit::No
        } else {
            Exit::Done
        };
    };

    let code = match writer.failure() {
        Some(end) => {
            report(&show_failure(global, end));
            Exit::of(end)
        }
        None => {
            print_error(&format!("{}: {}", text::name(&args.file), why.unwrap_or_default()));
            Exit::Usage
        }
    };

    if let Some(key) = writer.incomplete() {
        let advice = if args.if_absent {
            "; delete it before you continue"
        } else if args.merge {
            "; if it is a stream, delete it before you continue"
        } else {
            ""
        };
        print_error(&format!("the collection {} is incomplete{advice}", quote(key)));
    }
    if let Some(key) = &merged.incomplete_list {
        print_error(&format!("the list {} may have only some of its saved elements", quote(key)));
    }

    let is_changed = written + kept + merged.elements > 0 || writer.incomplete().is_some();
    let may_be_changed = writer.failure().is_some_and(End::is_maybe_done) || is_changed;
    if !may_be_changed {
        print_error("nothing was written");
    } else if let Some(line) = line {
        print_error(&format!("{words}; {}", Advice::new(global, args).to_continue(line, merged.list_progress.get())));
    } else if is_cut {
        print_error(&format!("{words} from it; import the complete export over them"));
    } else {
        print_error(&format!("{words} from it; delete what was imported before you import a complete one"));
    }
    code
}

fn warn_of(skipped: &Skipped) {
    for key in &skipped.keys {
        print_error(&format!("the elements of {} were not imported, because that key exists", quote(key)));
    }
    if skipped.unnamed > 0 {
        print_error(&format!("the same holds for {}", counted(skipped.unnamed, "further collection")));
    }
    if !skipped.keys.is_empty() {
        print_error("to add those elements, use --merge --key KEY: see docs/client.md#merging-collections");
    }
}
