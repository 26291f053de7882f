//! `synod restore`: creates the data directories of a new cluster from one backup.
//!
//! The directories are marked first, so that nodes refuse them if anything fails ([`synod_engine::storage::restore`]). Then the
//! whole backup is verified. Each directory gets the same snapshot, without the sessions and clients of the old cluster
//! ([`synod_engine::storage::backup`]).

use super::data_file::{self, DataFile};
use super::restore_config::{Chosen, ConfigFlags};
use super::restore_owner::Owner;
use super::saved_ttls::Expiries;
use super::{CliError, CliResult, Exit, Global, Output};
use clap::Args;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use synod_client::tls::date;
use synod_command::console::{counted, print_error, print_note, report};
use synod_command::text::escape;
use synod_engine::kv::item::Summary;
use synod_engine::storage::restore::{self, Restore, RestoreError, USERS_NAME};
use synod_engine::storage::snapshot::Header;
use synod_engine::storage::{Disk, Failure, Files, OpenError, backup};

/// Create the data directories of a new cluster from a backup
///
/// After a failure, it is safe to run the command again. Until it has succeeded, a node refuses to start on the
/// directory, unless the command could not write to it at all. The exit code is 3 if the backup or the directory cannot
/// be used, and 6 if the backup is damaged.
///
/// A node creates files even while it only waits for a cluster, so stop it, and move its directory away. If root runs
/// the command, the files go to the owner of the directory, or of its parent if the directory is new. That owner must
/// be the user that runs the node.
#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// A file written by `synod backup` or `synod salvage`, or a pipe; - means standard input, such as the output of
    /// `gzip -dc FILE`. A pipe is copied to $TMPDIR
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    /// A new or empty directory (`lost+found` is ignored), or that of a failed restore; repeat for each node of the new cluster
    #[arg(long = "data-dir", required = true, value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
    /// Start the new cluster's revisions, and so its fencing tokens, above N, which may be up to 9 * 10^15. Use the
    /// same N for every node
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=backup::MIN_REVISION_MAX))]
    min_revision: Option<u64>,
    #[command(flatten)]
    config: ConfigFlags,
}

pub(super) fn execute(global: &Global, args: &RestoreArgs) -> CliResult {
    for directory in &args.data_dirs {
        // Any other error comes again when the directories are marked.
        if let Err(error @ RestoreError::Occupied { .. }) = restore::check(&Disk::new(directory)) {
            return Err(CliError::not_done(format!("{error}; nothing was created")));
        }
    }

    let mut targets = VecDeque::new();
    match restore(args, &mut targets) {
        Ok((header, expiries)) => {
            report(words(global.output, &header, expiries.expired, &args.data_dirs).as_bytes());
            if expiries.undated > 0 {
                let keys = counted(expiries.undated, "key");
                print_error(&format!(
                    "warning: this backup has no date, so the time since it was taken does not count for {keys} with a TTL"
                ));
            }
            Ok(Exit::Done)
        }
        Err(error) => {
            let code = error.report();
            for target in targets.iter().filter(|target| target.restore.is_marked()) {
                let directory = target.path.display();
                print_error(&format!("no node starts on {directory} until the restore is repeated"));
            }
            Ok(code)
        }
    }
}

/// The exit code if the backup cannot be read or a directory cannot be written.
pub(super) fn code(error: &OpenError) -> Exit {
    match error {
        OpenError::Damage(_) | OpenError::NewerFormat { .. } | OpenError::NewerRecord { .. } => Exit::DAMAGED,
        _ => Exit::NotDone,
    }
}

/// Opens a backup; returns it and its name. `command`: the command line that reads one from standard input.
pub(super) fn open(path: &Path, command: &str) -> CliResult<(File, String)> {
    if data_file::is_terminal(path) {
        let message = format!("a backup is binary: name a file, or pipe one into `{command}`");
        return Err(CliError::usage(message));
    }

    let input = DataFile::open(path).map_err(CliError::not_done)?;
    let name = input.name.clone();
    if !input.is_backup() {
        let message = if input.is_empty() {
            format!("{name} is empty; check the command that wrote it")
        } else if input.is_own() {
            format!("{name} is a file of a data directory, not a backup; `synod backup` writes one")
        } else {
            format!("{name} is not a backup; {}. `synod import` reads exports and Redis dumps", data_file::UNPACK_FIRST)
        };
        return Err(CliError::new(Exit::DAMAGED, message));
    }

    let file = input.into_file().map_err(CliError::not_done)?;
    Ok((file, name))
}

/// Marks all directories, verifies the backup, and writes it to each of them. After an error, `targets` has the
/// directories that are not finished.
fn restore<'a>(args: &'a RestoreArgs, targets: &mut VecDeque<Target<'a>>) -> CliResult<(Header, Expiries)> {
    begin_all(&args.data_dirs, targets).map_err(target_refusal)?;

    let (file, name) = open(&args.backup, "synod restore - --data-dir DIR")?;
    let reopen = || {
        let file = file.try_clone();
        file.map_err(|source| refusal(Failure::new("read", name.clone(), source).into()))
    };
    let (header, saved) = backup::cluster_config(reopen()?, &name).map_err(refusal)?;
    let Chosen { config: cluster_config, needs_users_file, notes } = args.config.choose(&header, saved)?;
    let choices = backup::Choices { min_revision: args.min_revision.unwrap_or(0), cluster_config };
    let proven = backup::prove_with(reopen()?, &name, &choices).map_err(refusal)?;
    let expiries = Expiries::count(reopen()?, &name).map_err(refusal)?;

    for target in targets.iter() {
        let written = target.restore.write(reopen()?, &name, &proven);
        written.map_err(target_refusal)?;
    }
    while let Some(target) = targets.pop_front() {
        target.finish(needs_users_file, &args.config).map_err(target_refusal)?;
    }

    notes.iter().for_each(print_note);
    Ok((proven.header, expiries))
}

/// Marks every directory that can be marked, and returns the first error.
fn begin_all<'a>(paths: &'a [PathBuf], targets: &mut VecDeque<Target<'a>>) -> Result<(), RestoreError> {
    let mut result = Ok(());
    for path in paths {
        if targets.iter().all(|target| target.path != path) {
            let begun = Target::begin(path).map(|target| targets.push_back(target));
            result = result.and(begun);
        }
    }
    result
}

/// A directory that is being restored.
struct Target<'a> {
    path: &'a Path,
    restore: Restore<Disk>,
    owner: Option<Owner>,
}

impl Target<'_> {
    fn begin(path: &Path) -> Result<Target<'_>, RestoreError> {
        let owner = Owner::of(path);
        let restore = Restore::begin(Disk::new(path))?;
        if let Some(owner) = &owner {
            // Set the owner now, because a repeated restore takes it from the directory. If this fails, `finish` tries
            // again and reports the error.
            owner.give(&restore.names_of_beginning()?).unwrap_or_default();
        }
        Ok(Target { path, restore, owner })
    }

    fn finish(self, needs_users_file: bool, flags: &ConfigFlags) -> Result<(), RestoreError> {
        let mut names = self.restore.names()?;
        let disk = Disk::new(self.path);
        if needs_users_file {
            let created = disk.create(USERS_NAME).and_then(|_| disk.sync_directory());
            created.map_err(|error| Failure::new("create", disk.path(USERS_NAME), error))?;
            names.push(USERS_NAME.into());
        } else if flags.are_users_off() && self.path.join(USERS_NAME).exists() {
            // An earlier run has had `--users FILE`.
            disk.remove(USERS_NAME).map_err(|error| Failure::new("remove", disk.path(USERS_NAME), error))?;
        }

        if let Some(owner) = &self.owner {
            let directory = self.path.display();
            let user = owner.user;
            match owner.give(&names) {
                Ok(()) => print_note(format_args!("{directory} and its files belong to user {user}")),
                Err(error) => print_error(&format!("warning: cannot give {directory} to user {user}: {error}")),
            }
        }
        self.restore.finish()
    }
}

fn target_refusal(error: RestoreError) -> CliError {
    match error {
        RestoreError::File(error) => refusal(error),
        RestoreError::Occupied { .. } | RestoreError::OtherSnapshot(_) => CliError::not_done(error),
    }
}

/// The next step that the error itself gives is for a node's directory, and does not fit a backup.
pub(super) fn refusal(error: OpenError) -> CliError {
    let next_step = match error {
        OpenError::Damage(_) => "; use another copy of it, or an older backup",
        _ => "",
    };
    CliError::new(code(&error), format!("{}{next_step}", error.finding()))
}

/// A summary of the backup, as members of a JSON object.
pub(super) fn as_json(header: &Header) -> Value {
    let summary = &header.summary;
    json!({
        "cluster_id": format!("{:016x}", header.cluster_id),
        "slot": summary.slot.0,
        "revision": summary.revision,
        "keys": summary.keys,
        "bytes": summary.bytes,
        "content": format!("{:016x}", summary.content),
        "taken": taken(header),
    })
}

/// The date at which a backup was taken, if it has one.
pub(super) fn taken(header: &Header) -> Option<String> {
    /// The end of the year 9999. Later dates cannot be formatted.
    const UNIX_MS_MAX: u64 = 253_402_300_799_999;
    let unix_ms = Some(header.taken_unix_ms).filter(|unix_ms| (1..=UNIX_MS_MAX).contains(unix_ms))?;
    Some(date(UNIX_EPOCH + Duration::from_millis(unix_ms)))
}

/// The date as the end of a sentence, or nothing.
pub(super) fn taken_words(header: &Header) -> String {
    taken(header).map(|date| format!(", taken {date}")).unwrap_or_default()
}

/// A summary of the backup as text.
pub(super) fn as_words(summary: &Summary) -> String {
    let Summary { slot, revision, keys, bytes, .. } = summary;
    format!("slot {slot}, revision {revision}, {}, {bytes} bytes", counted(*keys, "key"))
}

fn words(output: Output, header: &Header, expired: u64, directories: &[PathBuf]) -> String {
    let names: Vec<String> = directories.iter().map(|path| path.display().to_string()).collect();
    match output {
        Output::Json => {
            let mut object = as_json(header);
            object["expired_keys"] = expired.into();
            object["directories"] = json!(names);
            escape::json_line(object)
        }
        Output::Text => {
            let mut words: String = names.iter().map(|name| format!("restored {name}\n")).collect();
            if expired > 0 {
                let keys = counted(header.summary.keys, "key");
                let verb = if expired == 1 { "has" } else { "have" };
                words.push_str(&format!(
                    "{expired} of {keys} {verb} expired since the backup, and will not come back\n"
                ));
            }

            let summary = as_words(&header.summary);
            let taken = taken_words(header);
            let place = if directories.len() == 1 { "it" } else { "each" };
            words.push_str(&format!(
                "{summary}{taken}; start a node on {place}; with --join, then run `synod init --restored`\n"
            ));
            words
        }
    }
}
