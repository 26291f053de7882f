//! The checks between the stages, in their order. A refusal comes before the first write, so it changes nothing.
//!
//! An undo also refuses for the conflicts of single keys (`decide`), a source that ends the reading (`read`), revisions that
//! are only a part of a write or flush (`read/cuts.rs`), and a lack of memory (`memory`).

use super::args::UndoArgs;
use super::changes::Changes;
use super::context::{Context, UndoError, rehearse};
use super::operation::{JOURNAL_FILE_BYTES_MIN, Write};
use super::plan::Plan;
use super::selection::Selection;
use crate::collection_writes::requests::node_status;
use crate::collection_writes::space::Fit;
use crate::data::history::OTHER_SOURCES;
use crate::data::show::confirm;
use crate::data::sweeps::{Sweep, UNKNOWN_PREFIX};
use crate::temp_dir::temp_dir;
use crate::{CliError, CliResult, Exit, du};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, IsTerminal};
use std::path::Path;
use synod_client::blocking::{Client, Error};
use synod_client::status::StatusView;
use synod_client::{Cause, ClusterId};
use synod_command::console::{counted, print_error};
use synod_command::render::quote;
use synod_engine::storage::{Disk, Files};
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Moment, Point, Range, RangeContent};
use synod_proto::units::round_size;
use synod_proto::wire::Code;
use synod_redis::database;

const WAYS_ON: &str = "\
Choose how to go on:
  --into db=N  writes the old keys to an empty database, where a second worker can drain them
  --force      prefers the old state, and overwrites what is in its way
  --partial    skips the conflicts, and restores the other keys";
const IF_GAP: &str = "the files end before the nodes' history begins, so they cannot show an earlier undo. Name newer files, \
                      such as the directory of a running node, or add --force if there was no such undo";
/// A node writes the restored keys into its log, and then into a snapshot.
const NODE_COPIES: u64 = 2;

/// The undo would not be whole.
pub(super) fn incomplete(why: impl fmt::Display) -> CliError {
    CliError::new(Exit::No, format!("nothing was changed, because {why}"))
}

fn must_ask(args: &UndoArgs) -> bool {
    args.to.is_some() && !args.yes && !args.dry_run
}

pub(super) fn check_arguments(args: &UndoArgs) -> CliResult<()> {
    // A relative time means a later point on each run, so a second run could delete what the first has restored.
    if args.yes && !args.dry_run && matches!(args.to, Some(Point::Time(Moment::Ago(_)))) {
        let words = "--yes needs a revision or date, because a relative time drifts; --dry-run prints the revision";
        return Err(CliError::usage(words));
    }
    if must_ask(args) && !io::stdin().is_terminal() {
        let words = "cannot ask for confirmation because standard input is not a terminal";
        return Err(CliError::usage(format!("{words}; use --dry-run, and then --yes")));
    }
    Ok(())
}

/// Checks that `--flush` stands for a flush, and that the user may know its record.
pub(super) fn require_flush(flush: Option<u64>, context: &Context<'_>) -> CliResult<u64> {
    let is_recorded_in_files = context.args.flush.flatten().is_some() && context.args.has_files();
    if context.status.flushes.is_none() && !is_recorded_in_files {
        return Err(CliError::not_done("the node does not name its flushes: that needs the right to read all keys"));
    }
    flush.ok_or_else(|| CliError::new(Exit::No, "no flush is known; `synod history` shows other deletes"))
}

pub(super) fn check_target_is_empty(client: &mut Client, selection: &Selection) -> Result<(), UndoError> {
    let Some(db) = selection.target else { return Ok(()) };
    for entry in client.entries(Range { content: RangeContent::Keys, ..Range::of_prefix(database::prefix(db)) }) {
        let key = entry?.key;
        if database::owner(&key) == Some(db) {
            return Err(incomplete(format!("database {db} is not empty: it has the key {}", quote(&key))).into());
        }
    }
    Ok(())
}

/// Checks that the changes are the whole mistake (`undo-reports-no-half-source`), and that they fit `--into`. Returns whether
/// they are only a part, which `--partial` accepts.
pub(super) fn check_changes(changes: &Changes, args: &UndoArgs) -> CliResult<bool> {
    let why_part = match changes.selection.mistake.flush() {
        Some(flush) => check_flush(changes, flush).map(|()| None)?,
        None => why_part(changes),
    };
    match &why_part {
        Some(why) if args.partial => print_error(&format!("this takes back only a part, because {why}")),
        Some(why) => return Err(incomplete(format!("{why}. --partial takes back only this part"))),
        None => {}
    }

    if let Some(db) = changes.selection.target {
        check_target(changes, db, args.force)?;
    }
    Ok(why_part.is_some())
}

fn check_flush(changes: &Changes, flush: u64) -> CliResult<()> {
    let Changes { selection, sweeps, .. } = changes;
    let is_selected = |db: &u8| selection.db.is_none_or(|only| only == *db);
    if let Some(db) = sweeps.uncertain_databases(flush).find(is_selected) {
        return Err(incomplete(format!(
            "database {db} was flushed several times after revision {flush}, so the nodes no longer know whether that \
             flush included it. --from db=N restores another database. {OTHER_SOURCES}"
        )));
    }
    if sweeps.describe(flush).is_none() {
        let words = format!("there was no flush after revision {flush}: each node logs the revision of a flush");
        return Err(CliError::usage(words));
    }
    if let Some(db) = selection.db
        && sweeps.keys(Sweep::Flush(flush), Some(db)) == Some(0)
    {
        return Err(CliError::usage(format!("that flush deleted no key of database {db}")));
    }
    why_keys_lack(changes, Sweep::Flush(flush)).map_or(Ok(()), |why| Err(incomplete(why)))
}

/// Why the changes are only a part of the revisions, or of a write or sweep among them.
fn why_part(changes: &Changes) -> Option<String> {
    if let Some(lost) = changes.lost_up_to {
        let why = format!("the history no longer has the changes up to revision {lost}");
        return Some(format!("{why}, only the later ones. {OTHER_SOURCES}"));
    }
    let why_unfinished = |sweep: Sweep| match changes.sweeps.keys(sweep, None) {
        Some(_) => why_keys_lack(changes, sweep),
        None => Some(format!("revision {} deleted {UNKNOWN_PREFIX}. {OTHER_SOURCES}", sweep.after() + 1)),
    };
    changes.named_prefix_deletes().find_map(why_unfinished).or_else(|| changes.cut.clone())
}

/// Compares the deletes that were read with the number that the cluster has recorded, unless some are not wanted.
fn why_keys_lack(changes: &Changes, sweep: Sweep) -> Option<String> {
    let Changes { selection, sweeps, swept, .. } = changes;
    let found = swept.get(&sweep).copied().unwrap_or(0);
    let keys = sweeps.keys(sweep, selection.db).filter(|_| !selection.has_bounds() && selection.user.is_none())?;
    (found < keys).then(|| format!("only {found} of its {keys} keys were found. {OTHER_SOURCES}"))
}

fn check_target(changes: &Changes, db: u8, is_forced: bool) -> CliResult<()> {
    let old = changes.tracks.iter().filter(|(_, track)| track.old.is_some());
    let databases = BTreeSet::from_iter(old.filter_map(|(key, _)| database::owner(&key)));
    if databases.len() > 1 {
        let list = Vec::from_iter(databases.iter().map(|db| format!("db={db}"))).join(", ");
        let words = format!("--into takes the keys of one database, and these are of {list}");
        return Err(CliError::usage(format!("{words}; choose one with --from db=N")));
    }

    let doubt = match changes.target_used_in {
        _ if is_forced => return Ok(()),
        Some(revision) => format!("database {db} got a key in revision {revision}"),
        None if changes.has_gap => format!("neither the files nor the history show what database {db} has held lately"),
        None => return Ok(()),
    };
    let risk = "If an earlier undo has filled it, its jobs would run twice";
    Err(incomplete(format!("{doubt}. {risk}. Otherwise add --force")))
}

/// Checks that the source has the elements of all collections that a flush has deleted.
pub(super) fn check_flushed_collections(plan: &Plan) -> CliResult<()> {
    let flush = plan.decisions.changes.selection.mistake.flush();
    let (Some(_), Some(key)) = (flush, &plan.totals.first_missing) else { return Ok(()) };
    let collections = format!("{} of this flush, such as {}", counted(plan.totals.missing, "collection"), quote(key));
    Err(incomplete(format!("the nodes' memory lacks {collections}. {OTHER_SOURCES}")))
}

/// `undo-is-whole`
pub(super) fn check_conflicts(plan: &Plan, args: &UndoArgs) -> CliResult<()> {
    let conflicts = plan.totals.conflicts;
    if conflicts > 0 && plan.decisions.changes.has_gap && !args.force {
        print_error(IF_GAP);
    }
    if conflicts > 0 && !args.partial {
        Err(of_conflicts(conflicts, args.dry_run))
    } else {
        Ok(())
    }
}

pub(super) fn of_conflicts(conflicts: u64, is_dry: bool) -> CliError {
    let verb = if is_dry { "would be" } else { "was" };
    CliError::new(Exit::No, format!("nothing {verb} changed, because of {}. {WAYS_ON}", counted(conflicts, "conflict")))
}

/// Checks that neither the quota nor a limit will stop the writes halfway.
pub(super) fn check_space(context: &mut Context<'_>, plan: &Plan) -> CliResult<()> {
    // One transaction is refused as a whole by the cluster.
    if plan.totals.transactions() <= 1 || context.args.partial {
        return Ok(());
    }
    check_quota(plan.totals.growth.peak(), &node_status(&mut context.client).unwrap_or_default())?;

    // If no node names the limits, the writes themselves report a full one.
    let prefix = plan.decisions.changes.selection.written_range().start;
    let limits = du::limits(context.global, &prefix).unwrap_or_default();
    for (limit, growth) in limits.iter().zip(plan.growth_below(&limits)) {
        if growth.peak() > limit.limit_bytes.saturating_sub(limit.used_bytes) {
            let room = format!("the limit of {} for {}", round_size(limit.limit_bytes), limit.scope);
            return Err(no_space(growth.peak(), &room, "delete keys there, raise it with `synod settings set`"));
        }
    }
    Ok(())
}

fn check_quota(bytes: u64, status: &StatusView) -> CliResult<()> {
    // A cache makes room by itself.
    let (Fit::Exceeds(quota), 1.., []) = (Fit::of(status, 0, bytes), bytes, &status.evict[..]) else { return Ok(()) };
    Err(no_space(bytes, &format!("the quota of {}", round_size(quota)), "delete keys, raise --quota"))
}

fn no_space(bytes: u64, room: &str, ways_on: &str) -> CliError {
    let why = format!("the old keys need {}, which {room} does not have free", round_size(bytes));
    CliError::not_done(format!("nothing was changed, because {why}; {ways_on}, or restore fewer with --prefix"))
}

/// Checks that the user wants the writes, and that nothing else that is foreseeable will stop them halfway.
pub(super) fn check_writes(client: &mut Client, plan: &Plan, args: &UndoArgs) -> CliResult<()> {
    let totals = &plan.totals;
    if totals.writes > 0 && must_ask(args) && !confirm(&format!("Change {}?", counted(totals.writes, "key")))? {
        return Err(CliError::new(Exit::No, "nothing was changed"));
    }

    let status = node_status(client).unwrap_or_default();
    if totals.transactions() > 1 && !args.partial && status.users.as_deref() != Some("off") {
        check_rights(client, plan)?;
    }
    if totals.bytes >= JOURNAL_FILE_BYTES_MIN {
        check_disk(&temp_dir(), totals.bytes, &status).map_err(of_unsaved_journal)?;
    }
    Ok(())
}

fn check_rights(client: &mut Client, plan: &Plan) -> CliResult<()> {
    let stand_in = |Write { key, lease, .. }| match lease {
        Some(lease) => Action::put_with_lease(key, "", lease),
        None => Action::del(key),
    };
    let mut stand_ins = plan.writes().map(stand_in).peekable();
    while stand_ins.peek().is_some() {
        // The writes themselves report any other failure, with the command that finishes.
        if let Err(Error::NotDone(failure)) = rehearse(client, stand_ins.by_ref().take(ACTIONS_MAX).collect())
            && failure.cause == Cause::Code(Code::Forbidden)
        {
            return Err(incomplete(format!("{}. --partial skips such keys", failure.detail)));
        }
    }
    Ok(())
}

/// Checks that `folder` has space for a file of `bytes`, and also for what a node on the same disk needs to take them back.
fn check_disk(folder: &Path, bytes: u64, status: &StatusView) -> io::Result<()> {
    let of_node = NODE_COPIES * bytes + status.disk_reserve_bytes.unwrap_or(0) + status.disk_withheld_bytes;
    let free = Disk::read_only(folder).free_bytes()?;
    if free >= bytes + of_node {
        return Ok(());
    }

    let [bytes, of_node, free] = [bytes, of_node, free].map(round_size);
    Err(io::Error::other(format!("it has {free} free, the file takes {bytes}, and a node there would need {of_node}")))
}

pub(super) fn of_unsaved_journal(error: io::Error) -> CliError {
    let why = format!("the old values cannot be saved in {}: {error}", temp_dir().display());
    CliError::not_done(format!("nothing was changed, because {why}; set TMPDIR to another directory"))
}

/// For a `--resume` whose pending keys may have been restored and used up. The undo stays unfinished.
pub(super) fn of_lost_history() -> CliError {
    let words = "this run has changed nothing, because the nodes' history no longer reaches back to the stop. If another undo \
                 has restored some of the remaining keys since, their used tokens and finished jobs would return. If there \
                 was no such undo, add --yes";
    CliError::new(Exit::Unknown, words)
}

/// Checks for `--resume` that the cluster has the history for which a journal was made.
pub(super) fn check_journal(client: &mut Client, path: &Path, cluster_id: u64, revision: u64) -> Result<(), UndoError> {
    if client.revision()? < revision || client.cluster_id() != ClusterId::new(cluster_id) {
        let words = format!("{} belongs to another cluster, or this one has lost writes since", path.display());
        return Err(CliError::new(Exit::Protocol, words).into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_file_leaves_a_node_its_reserve() {
        let folder = tempfile::tempdir().unwrap();
        let free = Disk::read_only(folder.path()).free_bytes().unwrap();
        let mut status = StatusView::default();
        assert!(check_disk(folder.path(), free / 8, &status).is_ok());
        assert!(check_disk(folder.path(), free / 2, &status).is_err());

        status.disk_reserve_bytes = Some(free);
        assert!(check_disk(folder.path(), free / 8, &status).is_err());
    }
}
