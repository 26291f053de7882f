//! `synod sync`: makes a prefix equal to a folder, by default in one conditional transaction.
//!
//! * `folder`: reads the files. `private`: those that git ignores. `plan`: what happens to each key.
//! * `checkout`: notices files that git has left out. `git`: runs it. `writes`: the transactions. `moves`: renamed files.

mod checkout;
mod folder;
mod git;
mod moves;
mod plan;
mod private;
mod writes;

use super::show::{confirm, line, show_error};
use super::undo::{self, Affected, Trail};
use crate::{CliError, CliResult, Exit, Global, Output};
use bytes::Bytes;
use clap::Args;
use folder::{EmptyFolder, Folder};
use plan::{Step, Verdict};
use serde_json::json;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use synod_client::blocking::Client;
use synod_command::console::{counted, print_error, print_note, print_with, report};
use synod_command::render::{field, quote};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Condition, Range, RangeContent};
use writes::{Stop, Written};

/// Make a prefix equal to a folder, with one key for each file
///
/// It prints a line for each key that differs, asks if it runs at a terminal, and writes those keys in one revision. If
/// a compared key has changed meanwhile, it writes nothing and exits with 1. It never touches collections or the keys of
/// leases, and it leaves out .git, editors' backup files and whatever git ignores.
///
/// It writes nothing and exits with 2 if the folder has no files, if a file is unreadable or too large, or if a
/// symbolic link is broken or leads out of the folder.
#[derive(Args, Clone, Debug)]
pub(crate) struct SyncArgs {
    /// The folder to read, with its subfolders
    folder: PathBuf,
    /// What precedes a file's path in its key, such as config/; it must end with one of / : . - _
    prefix: OsString,
    /// Also delete the keys that have no file, unless they have a TTL
    #[arg(long)]
    delete: bool,
    /// Change nothing, and exit with 2, if more than N keys would be deleted
    #[arg(long, value_name = "N", requires = "delete")]
    max_delete: Option<usize>,
    /// Also delete the keys of an empty subfolder, such as a missing submodule, and of files outside a sparse checkout
    #[arg(long, requires = "delete")]
    allow_incomplete: bool,
    /// Also sync the files that git ignores, which may hold secrets
    #[arg(long)]
    include_ignored: bool,
    /// Use several revisions if the change is too large for one. Readers may then see a part of it
    #[arg(long)]
    split: bool,
    /// Change nothing, and exit with 1 if there is something to change
    #[arg(long)]
    dry_run: bool,
    /// Also print the lines that differ, including any secrets in them
    #[arg(long)]
    diff: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// How a sync has ended, if the cluster has answered.
#[derive(Clone, Copy)]
enum Outcome {
    Equal,
    Written,
    /// Why the differences remain.
    Differs(&'static str),
}

/// Compares the folder with the stored keys, prints the plan, and writes it unless there is a reason to stop.
pub(crate) fn execute(global: &Global, args: &SyncArgs) -> CliResult {
    let prefix = args.prefix.as_bytes();
    // The prefix `app` would also cover `apple/`, and an unset shell variable would cover every key.
    if !prefix.last().is_some_and(|last| b"/:.-_".contains(last)) {
        let words = format!("the prefix {} must end with a separator, as config/ or config: does", quote(prefix));
        return Err(CliError::usage(words));
    }
    if args.diff && global.output == Output::Json {
        return Err(CliError::usage("--diff prints text only, so leave out --output json"));
    }

    let mut folder = folder::read(&args.folder, prefix, args.include_ignored)?;
    let empty_folders = std::mem::take(&mut folder.empty);
    let mut client = global.client()?;
    let stored = match client.scan(Range::of_prefix(prefix.to_vec()).with_details()) {
        Ok(stored) => stored,
        Err(error) => return show_error(global, error),
    };
    let steps = plan::steps(folder, &stored.entries, prefix, args.delete);

    print_with(|out| steps.iter().try_for_each(|step| write_step(out, global, step, args.diff)))?;
    let writes = Vec::from_iter(steps.iter().filter(|step| step.is_write()));
    check(args, &empty_folders, &writes).map_err(|why| CliError::usage(format!("nothing was changed: {why}")))?;

    let planned = writes.len();
    if let Some(outcome) = reason_to_stop(args, &steps, planned)? {
        return Ok(summarize(global, args, &steps, outcome, &[]));
    }

    let mut written = Written { keys: 0, trail: Trail::new(global, prefix) };
    written.trail.begin_after(stored.revision)?;
    let equal = equal_keys(&stored.entries, &steps);
    let stop = writes::write(&mut client, &writes, &equal, &mut written);
    let Written { keys, mut trail } = written;
    let code = match stop {
        Ok(None) => {
            let unguarded = writes::unguarded(&writes, &equal, trail.revisions().len());
            let outcome = compare_again(&mut client, args, stored.revision, trail.revisions(), &steps, &unguarded);
            summarize(global, args, &steps, outcome, trail.revisions())
        }
        Ok(Some(Stop::Changed)) => {
            let why = "one of the keys has changed meanwhile; repeat the command to compare again";
            summarize(global, args, &steps, Outcome::Differs(why), trail.revisions())
        }
        Ok(Some(Stop::Interrupted)) => Exit::Interrupted,
        Ok(Some(Stop::Failed(error))) => show_error(global, error).unwrap_or_else(CliError::report),
        Err(error) => {
            trail.mark_incomplete();
            print_error(&format!("unknown, the sync may or may not take effect, and is safe to repeat: {error}"));
            Exit::Unknown
        }
    };

    if code == Exit::Interrupted || (1..planned).contains(&keys) {
        print_error(&format!("{keys} of {planned} keys were already written; another sync writes the rest"));
    }
    let code = if trail.is_interrupted() { Exit::Interrupted } else { code };
    trail.report(&mut client, Affected::Strings);
    Ok(code)
}

/// For each key that equals its file, the condition that it is unchanged. Only such a key has no step.
fn equal_keys(entries: &[Entry], steps: &[Step]) -> Vec<Condition> {
    let equal = entries.iter().filter(|entry| steps.binary_search_by(|step| step.key.cmp(&entry.key)).is_err());
    equal.map(|entry| Condition::version(entry.key.clone(), entry.value.version)).collect()
}

/// Looks for what another writer has done between the plan's revision and the last of the sync's `own`, and that no condition
/// has covered: a change to an `unguarded` key, or a new key that `--delete` would have deleted.
fn compare_again(
    client: &mut Client,
    args: &SyncArgs,
    planned_at: u64,
    own: &[u64],
    steps: &[Step],
    unguarded: &[&Bytes],
) -> Outcome {
    let during = planned_at + 1..own.last().copied().unwrap_or(0);
    let was_alone = during.end <= planned_at + own.len() as u64;
    if was_alone || (unguarded.is_empty() && !args.delete) {
        return Outcome::Written;
    }
    let prefix = args.prefix.as_bytes();
    let range = Range::of_prefix(prefix.to_vec());
    let range = if args.delete {
        range.with_details()
    } else {
        Range { content: RangeContent::Keys, ..range }
    };
    let Ok(mut entries) = client.scan(range).map(|stored| stored.entries) else {
        return Outcome::Differs("the keys are written, but could not be compared again; repeat the command");
    };

    let is_foreign = |version: u64| during.contains(&version) && own.binary_search(&version).is_err();
    let has_changed = |key: &&Bytes| {
        let found = entries.binary_search_by(|entry| entry.key.cmp(key));
        found.ok().is_none_or(|index| is_foreign(entries[index].value.version))
    };
    if unguarded.iter().any(has_changed) {
        return Outcome::Differs(
            "the keys are written, but another writer has changed one meanwhile; repeat the command",
        );
    }

    let is_planned = |entry: &Entry| steps.binary_search_by(|step| step.key.cmp(&entry.key)).is_ok();
    entries.retain(|entry| during.contains(&entry.value.created) && !is_planned(entry));
    if args.delete && plan::steps(Folder::default(), &entries, prefix, true).iter().any(Step::is_write) {
        return Outcome::Differs(
            "the keys are written, but another writer has added one meanwhile; repeat the command to delete it",
        );
    }
    Outcome::Written
}

/// All reasons to refuse a plan, also in a dry run. `writes` is in key order.
fn check(args: &SyncArgs, empty_folders: &[EmptyFolder], writes: &[&Step]) -> CliResult<()> {
    let deletes = writes.iter().filter(|step| step.verdict == Verdict::Delete);
    let deleted = Vec::from_iter(deletes.map(|step| &step.key[..]));
    if !deleted.is_empty() && !args.allow_incomplete {
        empty_folders.iter().try_for_each(|folder| checkout::check_empty(folder, &deleted))?;
        checkout::check_sparse(&args.folder, args.prefix.as_bytes(), &deleted)?;
    }

    if let Some(max) = args.max_delete.filter(|max| deleted.len() > *max) {
        let keys = counted(deleted.len() as u64, "key");
        return Err(CliError::usage(format!(
            "this sync would delete {keys}, but --max-delete is {max}. Check the folder and the prefix, or raise the limit"
        )));
    }

    if args.split { Ok(()) } else { writes::check_size(writes) }
}

fn write_step(out: &mut dyn Write, global: &Global, step: &Step, with_lines: bool) -> io::Result<()> {
    out.write_all(&undo::step_line(global, step.verdict.name(), &step.key, &step.details))?;
    if with_lines {
        for (sign, lines) in ['-', '+'].into_iter().zip(step.differing_lines()) {
            for line in lines {
                let (text, note) = line.strip_suffix(b"\n").map_or((line, "\t(no newline)"), |text| (text, ""));
                writeln!(out, "  {sign} {}{note}", String::from_utf8_lossy(&field(text)))?;
            }
        }
    }
    Ok(())
}

/// The outcome if the `planned` writes must not be sent.
fn reason_to_stop(args: &SyncArgs, steps: &[Step], planned: usize) -> io::Result<Option<Outcome>> {
    let asks = !args.yes && io::stdin().is_terminal();
    Ok(if steps.iter().any(|step| step.verdict == Verdict::Conflict) {
        Some(Outcome::Differs("for each `conflict`, rename the file or delete the key"))
    } else if planned == 0 {
        Some(Outcome::Equal)
    } else if args.dry_run {
        Some(Outcome::Differs("this is a dry run"))
    } else if asks && !confirm(&format!("Change {}?", counted(planned as u64, "key")))? {
        Some(Outcome::Differs("you did not confirm"))
    } else {
        None
    })
}

/// Prints the outcome, and returns its exit code.
fn summarize(global: &Global, args: &SyncArgs, steps: &[Step], outcome: Outcome, revisions: &[u64]) -> Exit {
    let code = if matches!(outcome, Outcome::Differs(_)) { Exit::No } else { Exit::Done };
    let count = |verdict| steps.iter().filter(|step| step.verdict == verdict).count();
    let [add, change, delete] = [Verdict::Add, Verdict::Change, Verdict::Delete].map(count);

    if global.output == Output::Json {
        let mut object = json!({
            "outcome": "done", "answer": "sync", "dry_run": args.dry_run,
            "add": add, "change": change, "delete": delete, "revision": revisions.last(),
        });
        if args.split {
            object["revisions"] = revisions.into();
        }
        if let Outcome::Differs(why) = outcome {
            object["reason"] = why.into();
        }
        report(&line(&object));
        return code;
    }

    match outcome {
        Outcome::Equal => print_note("there is nothing to change"),
        Outcome::Written => {
            let revisions = match revisions {
                [revision] => format!("revision {revision}"),
                _ => format!("{} revisions", revisions.len()),
            };
            print_note(format_args!("added {add}, changed {change} and deleted {delete} in {revisions}"));
        }
        Outcome::Differs(why) if revisions.is_empty() => print_error(&format!("nothing was changed: {why}")),
        Outcome::Differs(why) => print_error(why),
    }
    code
}
