//! `synod export`: keys with their values as lines of JSON, all as of one revision. `synod import` reads them.
//!
//! They come from a cluster or, with `--backup`, from a backup file, which is verified before the first line is printed.
//!
//! Not here: the state of a cluster with its revisions ([`super::backup`]).

use super::data::show_failure;
use super::data::spool::Spool;
use super::progress::Progress;
use super::{Global, exit, restore};
use crate::command::render::{put_bytes, quote};
use crate::console::{counted, print, print_error, print_note, print_with};
use crate::kv::Range;
use crate::kv::command::KEY_BYTES_MAX;
use crate::kv::item::Item;
use crate::kv::query::Entry;
use crate::paxos::LogTime;
use crate::storage::snapshot::SnapshotReader;
use crate::storage::{Failure, backup};
use crate::text::escape;
use clap::Args;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// Print keys and values as JSON Lines: one consistent snapshot of a cluster, or a backup
#[derive(Args, Debug)]
pub struct ExportArgs {
    /// Export only keys with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Read this backup instead of a cluster; - means standard input. TTLs are those left when it was taken
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
    /// With --backup: export only this key, and exit with 1 if it is absent. May be repeated
    #[arg(long = "key", value_name = "KEY", requires = "backup", conflicts_with = "prefix")]
    keys: Vec<OsString>,
}

/// Runs the command and returns the exit code.
///
/// # Errors
/// The operating system failed this process, or standard output cannot be written.
pub fn run(global: &Global, args: &ExportArgs) -> io::Result<u8> {
    let prefix = args.prefix.clone().unwrap_or_default().into_vec();
    if prefix.len() > KEY_BYTES_MAX {
        print_error(&format!(
            "the prefix has {} bytes, no key has more than {KEY_BYTES_MAX}",
            prefix.len()
        ));
        return Ok(exit::USAGE);
    }
    if let Some(file) = &args.backup {
        let keys = args.keys.iter().map(|key| key.clone().into_vec());
        return from_backup(file, &prefix, keys.collect());
    }
    let mut client = global.client()?;
    let mut spool = Spool::new(false);
    let (mut progress, mut keys) = (Progress::new(global), 0_u64);
    let read = spool.read(&mut client, Range::of_prefix(prefix.clone()), |entry| {
        keys += 1;
        progress.show(|| format!("read {}", counted(keys, "key")));
        line(entry)
    });
    progress.end();
    match read? {
        Ok(revision) => {
            write(spool, revision, &prefix)?;
            Ok(exit::DONE)
        }
        Err(end) => {
            print(&show_failure(global, &end))?;
            Ok(exit::of(&end))
        }
    }
}

/// Writes all lines, then a summary to standard error. Nothing more if the reader has closed the pipe.
fn write(spool: Spool, revision: u64, prefix: &[u8]) -> io::Result<()> {
    let (mut keys, mut is_complete) = (0_u64, false);
    print_with(|out| {
        spool.each(&mut |line| {
            keys += 1;
            out.write_all(line)
        })?;
        out.flush()?;
        is_complete = true;
        Ok(())
    })?;
    if is_complete {
        summarize(keys, prefix, &revision.to_string());
    }
    Ok(())
}

fn summarize(keys: u64, prefix: &[u8], revision: &str) {
    match keys {
        // The prefix may be meant as the name of a file.
        0 if !prefix.is_empty() => {
            let is_file = Path::new(OsStr::from_bytes(prefix)).is_file();
            let hint = if is_file {
                "; to read a backup, use --backup FILE"
            } else {
                ""
            };
            print_error(&format!("no key begins with {}{hint}", quote(prefix)));
        }
        keys => print_note(format_args!("{} as of revision {revision}", counted(keys, "key"))),
    }
}

/// Prints the keys of a backup that begin with `prefix`, or only the `wanted` ones. Returns the exit code.
fn from_backup(path: &Path, prefix: &[u8], mut wanted: BTreeSet<Vec<u8>>) -> io::Result<u8> {
    let mut reader = match open_verified(path) {
        Ok(reader) => reader,
        Err((code, message)) => {
            print_error(&message);
            return Ok(code);
        }
    };
    let (header, wants_all) = (reader.header().clone(), wanted.is_empty());
    let (mut keys, mut is_complete) = (0_u64, false);
    print_with(|out| {
        let changed = |what: String| io::Error::other(format!("the backup cannot be read a second time: {what}"));
        while let Some(block) = reader
            .next_block()
            .map_err(|error| changed(error.finding().to_string()))?
        {
            let mut lines = Vec::new();
            let read = block.for_each(|item| {
                if let Some(entry) = entry_of(item, header.summary.log_time)
                    && entry.key.starts_with(prefix)
                    && (wants_all || wanted.remove(&entry.key[..]))
                {
                    keys += 1;
                    lines.extend(line(&entry));
                }
                Ok(())
            });
            read.map_err(changed)?;
            out.write_all(&lines)?;
        }
        out.flush()?;
        is_complete = true;
        Ok(())
    })?;
    if !is_complete {
        return Ok(exit::DONE);
    }
    summarize(
        keys,
        prefix,
        &format!("{}{}", header.summary.revision, restore::taken_words(&header)),
    );
    for key in &wanted {
        print_error(&format!("the backup has no key {}", quote(key)));
    }
    Ok(if wanted.is_empty() { exit::DONE } else { exit::NO })
}

fn open_verified(path: &Path) -> Result<SnapshotReader<File>, restore::Refusal> {
    let (file, name) = restore::open(path, "synod export --backup -")?;
    let again = file
        .try_clone()
        .map_err(|source| Failure::new("read", name.clone(), source).into());
    let proven = again.and_then(|file| backup::prove(file, &name));
    proven
        .and_then(|_| SnapshotReader::over(file, &name))
        .map_err(restore::refusal)
}

/// The key in an item, unless it had expired at `now`.
fn entry_of(item: Item, now: LogTime) -> Option<Entry> {
    let Item::Key { key, value, expiry } = item else {
        return None;
    };
    let ttl_ms = expiry.map(|expiry| expiry.time().0.saturating_sub(now.0));
    (ttl_ms != Some(0)).then(|| Entry {
        key: key.into(),
        value,
        ttl_ms,
    })
}

/// The line of a key.
fn line(entry: &Entry) -> Vec<u8> {
    let mut object = Map::new();
    put_bytes(&mut object, "key", &entry.key);
    put_bytes(&mut object, "value", &entry.value.value);
    if let Some(ttl_ms) = entry.ttl_ms {
        // A key whose time is over may still be there for a moment.
        object.insert("ttl_ms".into(), ttl_ms.max(1).into());
    }
    escape::json_line(Value::Object(object)).into_bytes()
}
