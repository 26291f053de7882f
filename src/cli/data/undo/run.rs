//! Runs the writes of a journal, new or resumed. If they stop, it says what is done, and prints the command that finishes.

use super::error::UndoError;
use super::journal::{Journal, WriteState};
use super::records::Head;
use super::report::{Summary, print_refusal};
use super::room::Memory;
use super::writer::{Choices, EarlierRun, Stop, Tally, Writer};
use crate::cli::collection_writes::clock::Clock;
use crate::cli::data::changed_keys::{Span, each_outline};
use crate::cli::data::history::is_compacted;
use crate::cli::data::show::{show_error, show_unknown_writes};
use crate::cli::global::cluster_flags;
use crate::cli::shell_words::flag;
use crate::cli::{CliError, CliResult, Exit, Global};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use synod_client::ClusterId;
use synod_client::blocking::{Client, Error};
use synod_command::console::{counted, print_error, print_note, signals};

pub(super) struct Run<'a> {
    pub(super) global: &'a Global,
    pub(super) client: &'a mut Client,
    pub(super) memory: &'a Memory,
    pub(super) choices: Choices,
    pub(super) clock: Clock,
    /// From [`catch_signals`].
    pub(super) is_interrupted: Arc<AtomicBool>,
}

/// From now on, the first signal only sets the returned flag.
pub(super) fn catch_signals() -> io::Result<Arc<AtomicBool>> {
    signals::interrupt_gently(|| print_error("interrupted; waiting for the open transactions"), || {})
}

impl Run<'_> {
    /// Makes the writes of a new journal. `summary` has what the plan has found.
    pub(super) fn begin(self, journal: Journal, summary: Summary) -> CliResult {
        if let Some(path) = journal.path() {
            print_note(format_args!("if this is interrupted, finish it with: {}", self.resume_command(path)));
        }
        self.write(journal, EarlierRun::None, summary)
    }

    /// Makes the writes that an earlier run has left.
    pub(super) fn resume(self, path: &Path) -> Result<Exit, UndoError> {
        let name = path.display();
        let journal =
            Journal::open(path).map_err(|error| CliError::usage(format!("cannot resume from {name}: {error}")))?;

        let end = self.client.revision()?;
        if self.client.cluster_id() != ClusterId::new(journal.head.cluster_id) || end < journal.revision {
            let words = format!("{name} belongs to another cluster, or this one has lost writes since");
            return Err(CliError::new(Exit::Protocol, words).into());
        }

        let mut keys = BTreeSet::new();
        let span = Span { after: journal.revision, end };
        let read = each_outline(self.global, self.client, &journal.head.range, span, &mut |change| {
            keys.extend((!change.is_removal).then(|| Bytes::copy_from_slice(change.key)));
            self.memory.check()
        });
        let earlier_run = match read {
            Ok(()) => EarlierRun::Wrote(keys),
            Err(error) if is_compacted(&error) => EarlierRun::Unknown,
            Err(error) => return Err(error.into()),
        };

        let Head { skipped, lost_up_to, .. } = journal.head;
        if let Some(lost) = lost_up_to {
            print_error(&format!("this undo takes back only the changes after revision {lost}"));
        }
        Ok(self.write(journal, earlier_run, Summary { skipped, lost_up_to, ..Summary::default() })?)
    }

    fn write(self, mut journal: Journal, earlier_run: EarlierRun, mut summary: Summary) -> CliResult {
        let is_resumed = !matches!(earlier_run, EarlierRun::None);
        let has_stranded_elements = journal.count(WriteState::Skipped) > 0;
        let mut writer = Writer {
            global: self.global,
            client: self.client,
            journal: &mut journal,
            memory: self.memory,
            clock: self.clock,
            choices: self.choices,
            earlier_run,
            is_interrupted: &self.is_interrupted,
            progress: self.global.progress(),
            tally: Tally::default(),
            has_stranded_elements,
            replacer: None,
        };
        let stop = writer.write_all().err();
        writer.progress.end();
        let Writer { tally: Tally { written, conflicts, mut revisions, unknown }, .. } = writer;

        revisions.sort_unstable();
        summary.changed = written;
        summary.transactions = revisions.len();
        summary.revisions = revisions;
        summary.skipped += journal.count(WriteState::Skipped);
        summary.conflicts = if self.choices.is_partial { 0 } else { conflicts };

        let Some(stop) = stop else {
            if summary.exit() == Exit::Done {
                Journal::delete_earlier(journal.head.cluster_id, journal.head.request);
            }
            journal.delete();
            summary.print(self.global);
            return Ok(summary.exit());
        };

        if is_resumed || written > 0 || journal.count(WriteState::Sent) > 0 {
            self.print_rest(&mut journal, &stop, &mut summary);
        } else {
            journal.delete();
            match stop {
                Stop::Conflict => print_refusal(&summary, &[]),
                _ => print_error("nothing was changed"),
            }
        }
        show_unknown_writes(&unknown);
        self.show_stop(stop, &summary)
    }

    /// Says how far the undo has come, and how to finish it.
    fn print_rest(&self, journal: &mut Journal, stop: &Stop, summary: &mut Summary) {
        let done = journal.closed();
        let stopped = format!("the undo has stopped after {done} of {}", counted(journal.head.writes, "key"));
        let path = match journal.save() {
            Ok(path) => summary.saved.insert(path.into()),
            Err(error) => return print_error(&format!("{stopped}, and {error}; repeat the command with --partial")),
        };

        let command = self.resume_command(path);
        print_error(&match stop {
            Stop::Conflict => format!(
                "{stopped}, at a conflict. Finish it with one of these:\n  \
                 {command} --force    # overwrites what is in the way\n  \
                 {command} --partial  # skips the conflicts"
            ),
            _ => format!("{stopped}; finish it with: {command}"),
        });
    }

    fn show_stop(&self, stop: Stop, summary: &Summary) -> CliResult {
        match stop {
            Stop::Conflict => {
                summary.print(self.global);
                Ok(Exit::No)
            }
            Stop::Interrupted => Ok(Exit::Interrupted),
            Stop::Local(error) => Err(error.into()),
            Stop::Failed(Error::Io(error)) => Err(CliError::new(
                Exit::Unknown,
                format!("unknown, the last transactions may or may not take effect: {error}"),
            )),
            Stop::Failed(error) => show_error(self.global, error),
        }
    }

    fn resume_command(&self, path: &Path) -> String {
        let mut words = vec!["synod undo".to_owned(), flag("--resume", path.as_os_str().as_bytes())];
        words.extend(self.choices.is_partial.then(|| "--partial".into()));
        words.extend(cluster_flags(self.global));
        words.join(" ")
    }
}
