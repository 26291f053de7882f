//! The third stage: saves the writes in a `journal` of `records`, and has the `writer` send them as `transactions` and `loads`.
//!
//! If they stop after any key may have been written, it prints the command that finishes them, and exits with 4 or by its signal.

mod journal;
mod loads;
mod records;
mod transactions;
mod writer;

use super::context::{Context, UndoError};
use super::plan::Plan;
use super::refusals;
use super::report::Summary;
use crate::collection_writes::clock::Clock;
use crate::data::changed_keys::{Span, each_outline};
use crate::data::history::is_compacted;
use crate::data::show::{show_error, show_unknown_writes};
use crate::global::cluster_flags;
use crate::shell_words::flag;
use crate::{CliError, CliResult, Exit, Global};
use journal::{Journal, WriteState};
use records::Head;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use synod_client::ClusterId;
use synod_client::blocking::Error;
use synod_command::console::{counted, print_error, print_note, signals};
use synod_engine::kv::Tree;
use writer::{EarlierRun, Stop, Tally, Writer};

/// The settings of one run of the writes.
struct Run {
    /// Whether this run overwrites keys that have changed since the plan.
    is_forced: bool,
    is_partial: bool,
    /// `None`: this is the first run.
    earlier: Option<EarlierRun>,
    clock: Clock,
    is_interrupted: Arc<AtomicBool>,
}

/// Makes the writes of a plan. `summary` has what the plan has found.
pub(super) fn begin(context: &mut Context<'_>, plan: Plan, summary: Summary) -> Result<Exit, UndoError> {
    let selection = &plan.decisions.changes.selection;
    let head = Head {
        cluster_id: context.client.cluster_id().map_or(0, ClusterId::get),
        request: crc32fast::hash(format!("{selection:?}").as_bytes()).into(),
        is_forced: context.args.force && selection.target.is_none(),
        range: selection.written_range(),
        writes: plan.totals.writes,
        skipped: summary.skipped,
        is_part: summary.is_part,
        lost_up_to: summary.lost_up_to,
    };
    let run = Run::new(context, head.is_forced, None)?;

    let journal = Journal::create(head, plan.decisions.changes.end, plan.writes(), plan.totals.bytes);
    let journal = journal.map_err(refusals::of_unsaved_journal)?;
    drop(plan);
    if let Some(path) = journal.path() {
        let command = run.resume_command(context.global, path);
        print_note(format_args!("if this is interrupted, finish it with: {command}"));
    }
    Ok(run.write(context, journal, summary)?)
}

/// Makes the writes that an earlier run has left.
pub(super) fn resume(context: &mut Context<'_>, path: &Path) -> Result<Exit, UndoError> {
    let journal = Journal::open(path)
        .map_err(|error| CliError::usage(format!("cannot resume from {}: {error}", path.display())))?;
    let Head { cluster_id, skipped, is_part, lost_up_to, .. } = journal.head;
    refusals::check_journal(&mut context.client, path, cluster_id, journal.revision)?;

    let mut written = Tree::default();
    let span = Span { after: journal.revision, end: context.client.revision()? };
    let read = each_outline(context.global, &mut context.client, &journal.head.range, span, &mut |change| {
        if !change.is_removal {
            written.insert(change.key, b"");
        }
        context.memory.check()
    });
    let earlier = match read {
        Ok(()) => EarlierRun::Wrote(written),
        Err(error) if is_compacted(&error) => EarlierRun::Unknown,
        Err(error) => return Err(error.into()),
    };

    // A key that was written and deleted again meets the condition of its pending write.
    let is_accepted = context.args.yes || context.args.force || journal.head.is_forced;
    if matches!(earlier, EarlierRun::Unknown) && journal.count(WriteState::Pending) > 0 && !is_accepted {
        return Err(refusals::of_lost_history().into());
    }

    if is_part {
        print_error("this undo takes back only a part, as its first run has said");
    }
    let run = Run::new(context, context.args.force, Some(earlier))?;
    Ok(run.write(context, journal, Summary { skipped, is_part, lost_up_to, ..Summary::default() })?)
}

impl Run {
    /// From now on, the first signal only stops further writes.
    fn new(context: &mut Context<'_>, is_forced: bool, earlier: Option<EarlierRun>) -> Result<Run, UndoError> {
        let clock = Clock::read(&mut context.client)?;
        let on_signal = || print_error("interrupted; waiting for the open transactions");
        let is_interrupted = signals::interrupt_gently(on_signal, || {})?;
        Ok(Run { is_forced, is_partial: context.args.partial, earlier, clock, is_interrupted })
    }

    fn write(&self, context: &mut Context<'_>, mut journal: Journal, mut summary: Summary) -> CliResult {
        let global = context.global;
        let (tally, stop) = Writer::write_all(context, self, &mut journal);
        let Tally { written, conflicts, mut revisions, unknown } = tally;

        revisions.sort_unstable();
        let skipped = summary.skipped + journal.count(WriteState::Skipped);
        let conflicts = if self.is_partial { 0 } else { conflicts };
        summary = Summary { changed: written, transactions: revisions.len(), revisions, skipped, conflicts, ..summary };

        let Some(stop) = stop else {
            journal.delete();
            let exit = summary.conclude(global);
            if exit == Exit::Done {
                journal.delete_earlier();
            }
            return Ok(exit);
        };

        if self.earlier.is_none() && written == 0 && journal.count(WriteState::Sent) == 0 {
            journal.delete();
            return end_unchanged(global, stop, &summary);
        }
        summary.is_unfinished = true;
        self.print_rest(global, &mut journal, &stop, &mut summary);
        show_unknown_writes(&unknown);
        end_halfway(global, stop, &summary)
    }

    /// Says how far the undo has come, and how to finish it.
    fn print_rest(&self, global: &Global, journal: &mut Journal, stop: &Stop, summary: &mut Summary) {
        let keys = counted(journal.head.writes, "key");
        let stopped = format!("the undo has stopped after {} of {keys}", journal.closed());
        let saved = journal.save().map(|path| self.resume_command(global, summary.saved.insert(path.into())));
        print_error(&match (saved, stop) {
            (Err(error), _) => format!("{stopped}, and cannot be saved: {error}; repeat the command with --partial"),
            (Ok(command), Stop::Conflict) => format!(
                "{stopped}, at a conflict. Finish it with one of these:\n  \
                 {command} --force    # overwrites what is in the way\n  \
                 {command} --partial  # skips the conflicts"
            ),
            (Ok(command), _) => format!("{stopped}; finish it with: {command}"),
        });
    }

    fn resume_command(&self, global: &Global, path: &Path) -> String {
        let mut words = vec!["synod undo".to_owned(), flag("--resume", path.as_os_str().as_bytes())];
        words.extend(self.is_partial.then(|| "--partial".into()));
        words.extend(cluster_flags(global));
        words.join(" ")
    }
}

/// Ends an undo that has certainly written nothing.
fn end_unchanged(global: &Global, stop: Stop, summary: &Summary) -> CliResult {
    let exit = match stop {
        Stop::Conflict => {
            summary.print(global);
            return Err(refusals::of_conflicts(summary.conflicts, false));
        }
        Stop::Interrupted => Ok(Exit::Interrupted),
        Stop::Local(error) => Err(error.into()),
        Stop::Failed(error) => show_error(global, error),
    };
    print_error("nothing was changed");
    exit
}

/// Ends an undo of which a part is done, or may be. Whatever its last request says, that is not "nothing was done".
fn end_halfway(global: &Global, stop: Stop, summary: &Summary) -> CliResult {
    let exit = if matches!(stop, Stop::Interrupted) {
        Exit::Interrupted
    } else {
        Exit::Unknown
    };
    match stop {
        Stop::Failed(error @ Error::Unknown(_)) => _ = show_error(global, error)?,
        Stop::Failed(Error::Io(error)) => print_error(&format!("its last transactions may still take effect: {error}")),
        Stop::Failed(error) => print_error(&format!("its last request has failed: {error}")),
        Stop::Local(error) => print_error(&error.to_string()),
        Stop::Conflict | Stop::Interrupted => {}
    }
    summary.print(global);
    Ok(exit)
}
