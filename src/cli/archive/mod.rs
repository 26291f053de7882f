//! `synod archive`: copies the log of a running cluster into files that never change, from which any moment can be restored.
//!
//! * `files`: the directories, and the free space.
//! * Writing. `feed`: entries from a node. `frames`: which of them to request. `writer`: entries into files.
//!   `backups`: the backup of each folder. `retention`: deletes old folders. `archiver`: the loop around them.
//! * Reading. `catalog`: what the names say. `replay`: applies the files. `point`: the state at a target. `check`: `--check`.
//!   `living`: the part that a running cluster continues.
//!
//! Not here: the format and the decisions ([`synod_engine::archive`]), and the commands `salvage`, `history` and
//! `undo`, which use the reading half.

mod archiver;
mod backups;
mod catalog;
mod check;
mod feed;
mod files;
mod frames;
mod living;
mod point;
mod replay;
mod retention;
mod writer;

pub(super) use catalog::{Catalog, Finding};
pub(super) use point::{Restored, misdated, restore};
pub(super) use replay::walk;

use super::{CliResult, Global};
use clap::Args;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use synod_command::console::signals;
use synod_proto::units::{UnitError, parse_positive_duration};

/// Copy the log into a folder continuously; `salvage` restores any moment from it
///
/// Runs until Ctrl-C or SIGTERM, takes its own backups, and waits while the cluster is unavailable. In a cluster with
/// users, this requires the admin right. See docs/archive.md.
///
/// When it is stopped, it copies the latest writes and prints where the archive ends. It exits with 3 if that has
/// failed, or if the archive has no backup from which those writes can be restored. After a restart, it continues where
/// it was. If a file since the last backup is missing, it takes a new backup.
#[derive(Args, Debug)]
pub(super) struct ArchiveArgs {
    /// The archive; it is created if it does not exist
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Delete the files that are needed only for moments older than this [default: 14d, or longer if the archive was kept longer]
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    keep: Option<Keep>,
    /// Time between two backups. A restore replays at most this much of the log
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_positive_duration)]
    backup_every: Duration,
    /// Only verify the folder, without a cluster. Exits with 1 if it has a gap, and with 6 if a file is damaged or missing
    #[arg(long, conflicts_with_all = ["keep", "backup_every"])]
    check: bool,
    /// Stop when standard input closes
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

/// The value of `--keep`. `None`: it is empty, because a service has passed a variable that is not set.
type Keep = Option<Duration>;

fn parse_keep(text: &str) -> Result<Keep, UnitError> {
    if text.is_empty() {
        return Ok(None);
    }
    // Months are the usual unit here, and whoever has meant minutes loses nothing by them.
    let text = text.strip_suffix('M').map_or(text.to_owned(), |number| format!("{number}months"));
    parse_positive_duration(&text).map(Some)
}

pub(super) fn execute(global: &Global, args: &ArchiveArgs) -> CliResult {
    if args.check {
        return check::run(global, &args.folder);
    }

    global.security()?;
    let is_stopped = signals::interrupt_flag()?;
    if args.exit_with_parent {
        let is_stopped = is_stopped.clone();
        std::thread::Builder::new().name("parent".into()).spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink()); // an error also means that the parent is gone
            is_stopped.store(true, Ordering::Relaxed);
        })?;
    }

    archiver::run(global, &args.folder, args.keep.flatten(), args.backup_every, &is_stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_takes_m_for_months() {
        assert_eq!(parse_keep("6M"), parse_positive_duration("6months").map(Some));
    }
}
