//! The arguments of `synod undo`.

use super::revisions::Revisions;
use crate::CliResult;
use bytes::Bytes;
use clap::{ArgGroup, Args};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use synod_command::DataCommand;
use synod_command::request::watched;
use synod_proto::kv::{Point, Range};
use synod_redis::database;

/// Take back a flush or revisions, or return keys to an earlier point
///
/// An undo is whole, or changes nothing. If a key has changed since, or its old value is missing, it lists these conflicts
/// and exits with 1. Otherwise it prints a line for each key, with tabs, and then writes. Keys get their original expiry.
/// Locks of `synod lock`, and keys whose TTL or lease has ended, stay gone.
///
/// The old values come from the nodes' memory, or with --data-dir or --archive from files, at any size. A large undo first
/// saves them in a private file in TMPDIR, and if it stops halfway, it prints the command that finishes it. It then
/// exits with 4, or dies by the signal that has stopped it.
/// Undo several mistakes newest first. `synod history` shows the revisions. See docs/history.md.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("keys").args(["key", "prefix"])))]
#[command(group(ArgGroup::new("mistake").args(["revisions", "flush", "to", "resume"]).required(true)))]
pub(crate) struct UndoArgs {
    /// The revisions to take back, such as 1042 or 1042..1045. Any revision of a large write stands for all of it
    #[arg(value_name = "REV")]
    pub(super) revisions: Vec<Revisions>,
    /// Take back the last FLUSHALL or FLUSHDB, or the one after this revision, as the nodes' logs name it
    #[arg(long, value_name = "REV", require_equals = true, conflicts_with = "user")]
    pub(super) flush: Option<Option<u64>>,
    /// Take back all changes after this revision or time (10m, 2026-01-31T12:00:00Z)
    #[arg(long, value_name = "REV|TIME", requires = "keys")]
    pub(super) to: Option<Point>,
    /// Only this key
    #[arg(long, allow_hyphen_values = true)]
    key: Option<OsString>,
    /// Only keys with this prefix; '' means every key
    #[arg(long, allow_hyphen_values = true)]
    prefix: Option<OsString>,
    /// Only the keys of this Redis database
    #[arg(long, value_name = "db=N", value_parser = parse_database)]
    pub(super) from: Option<u8>,
    /// Only the changes of this user
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// Read the old values from a node's data directory. The node may keep running
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Read the old values from the folder of `synod archive`
    #[arg(long, value_name = "FOLDER", conflicts_with = "data_dir")]
    pub(super) archive: Option<PathBuf>,
    /// Write the old keys to this empty Redis database, and change no other key
    #[arg(long, value_name = "db=N", value_parser = parse_database)]
    pub(super) into: Option<u8>,
    /// Prefer the old state: overwrite what has changed since. From files, also take back edits within collections
    #[arg(long)]
    pub(super) force: bool,
    /// Skip the conflicts, restore the other keys, and exit with 1 if any was skipped
    #[arg(long)]
    pub(super) partial: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// With --to and a revision or date, do not ask for confirmation. With --resume, go on although the history cannot
    /// show whether another undo has restored the keys
    #[arg(long)]
    pub(super) yes: bool,
    /// Finish an undo that has stopped, from the file that it has named
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["keys", "from", "user", "data_dir", "archive", "into", "dry_run"])]
    pub(super) resume: Option<PathBuf>,
}

impl UndoArgs {
    /// The keys of `--key` or `--prefix`, or else all.
    pub(super) fn range(&self) -> CliResult<Range> {
        let [key, prefix] = [&self.key, &self.prefix].map(|word| word.clone().map(|word| Bytes::from(word.into_vec())));
        let prefix = prefix.or(key.is_none().then(Bytes::new));
        let (range, _) = watched(DataCommand::watch_of(key, prefix))?;
        Ok(range)
    }

    /// The files in words.
    pub(super) fn files(&self) -> String {
        match (&self.archive, &self.data_dir) {
            (Some(path), _) => format!("the archive {}", path.display()),
            (None, path) => format!("the directory {}", path.clone().unwrap_or_default().display()),
        }
    }

    /// Whether the old values come from files, and not only from the nodes' memory.
    pub(super) fn has_files(&self) -> bool {
        self.data_dir.is_some() || self.archive.is_some()
    }
}

fn parse_database(text: &str) -> Result<u8, String> {
    let number = text.strip_prefix("db=").and_then(|number| database::parse(number.as_bytes()).ok());
    number.ok_or_else(|| format!("expected a Redis database from db=0 to db={}", database::COUNT - 1))
}
