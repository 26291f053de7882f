//! `history --archive` and `history --data-dir`: replays a stored log, and prints the changes that it makes.
//!
//! The entries alone would not do, because they also hold writes that were refused or repeated, and no expiries.

use super::changes::Change;
use crate::cli::archive::{Catalog, Finding, walk};
use crate::cli::{CliResult, Exit, Global, salvage};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use synod_command::console::{Progress, counted, print_all, print_error, print_note};
use synod_engine::salvage::{
    AfterGap, Nearest, OnDamage, Options, Replay, RestorePoint, SalvageError, Span, Target, salvage_span,
};
use synod_engine::storage::Disk;
use synod_proto::kv::{Point, Range};

/// Lines are printed once they take this many bytes. Each holds a whole value, so those of one entry can take gigabytes.
const PRINT_AT_BYTES: usize = 1 << 20;

/// The changes to print, and how far that has come.
pub(super) struct Listing<'a> {
    global: &'a Global,
    range: Range,
    from: Option<Target>,
    user: Option<String>,
    is_long: bool,
    printed: u64,
    /// The end of what was read.
    end: Option<RestorePoint>,
    /// The first error of standard output.
    output: io::Result<()>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(
        global: &'a Global,
        range: Range,
        from: Option<Point>,
        user: Option<String>,
        is_long: bool,
    ) -> Self {
        Listing {
            global,
            range,
            from: from.map(salvage::target_of),
            user,
            is_long,
            printed: 0,
            end: None,
            output: Ok(()),
        }
    }

    /// Prints the changes in an archive, and returns the exit code.
    pub(super) fn read_archive(&mut self, root: &Path) -> CliResult {
        let catalog = Catalog::read(root)?;
        let mut findings = catalog.findings();
        let mut progress = self.global.progress();
        self.note_beginning(catalog.histories[0].beginning());

        for history in &catalog.histories {
            self.end = Some(history.end());
            if self.output.is_ok() && self.is_wanted(history.end()) {
                let stretches = walk(history, self.from, &mut findings, &mut progress, &mut |replay, progress| {
                    self.visit(replay, progress)
                });
                self.end = stretches.last().map(|[_, end]| *end);
            }
        }
        progress.end();

        for finding in &findings {
            warn(&finding.words);
        }
        let is_damaged = self.end.is_none() || Finding::code(&findings) == Exit::DAMAGED;
        Ok(if is_damaged { Exit::DAMAGED } else { Exit::Done })
    }

    /// Prints the changes in data directories, and returns the exit code.
    pub(super) fn read_directories(&mut self, paths: &[PathBuf]) -> CliResult {
        paths.iter().try_for_each(|path| salvage::check_directory(path))?;
        let disks = Vec::from_iter(paths.iter().map(Disk::read_only));
        let options = Options { after_gap: Some(AfterGap::Drop), ..Options::default() };

        let mut progress = self.global.progress();
        let mut since = self.from.unwrap_or(Target::Revision(0));
        let salvaged = loop {
            progress.show_now("reading the data directories");
            let read = salvage_span(&disks, &options, OnDamage::ReadPast, Span::Since(since), &mut |_, replay| {
                progress.show(|| format!("replaying: {}", RestorePoint::of(&replay.state)));
                let _ = self.visit(replay, &mut progress); // a node's log is short enough to read to its end
            });
            progress.end();

            match read {
                Ok(salvaged) => break salvaged,
                // The directories lack the log at `since`. Say so, and read again from the next point that they have.
                Err(SalvageError::OutOfReach { nearest: Nearest { before, after: Some(after) }, .. }) => {
                    match before {
                        Some(before) => warn(&format!("no directory has the log between {before} and {after}")),
                        None => self.note_beginning(after),
                    }
                    since = Target::Revision(after.revision);
                }
                Err(error) => return Err(error.into()),
            }
        };

        self.end = Some(RestorePoint::of(&salvaged.state));
        for directory in &salvaged.damaged_logs {
            warn(&format!("{directory} has a damaged log"));
        }
        if !salvaged.coverage.is_complete() {
            warn("the latest changes may be missing, because too few voters were read");
        }
        Ok(if salvaged.damaged_logs.is_empty() { Exit::Done } else { Exit::DAMAGED })
    }

    /// Prints the summary. `hint`: advice for the case that nothing was found.
    pub(super) fn finish(self, code: Exit, hint: Option<String>) -> CliResult {
        match self.output {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(Exit::Done),
            output => output?,
        }

        if let Some(end) = self.end {
            print_note(format_args!("{} up to {end}", counted(self.printed, "change")));
            if self.printed == 0
                && let Some(hint) = &hint
            {
                print_error(hint);
            }
        }
        Ok(code)
    }

    fn is_wanted(&self, point: RestorePoint) -> bool {
        self.from.is_none_or(|from| from.precedes(point))
    }

    fn note_beginning(&self, beginning: RestorePoint) {
        if beginning.revision > 0 && self.is_wanted(beginning) {
            print_note(format_args!("the log begins after {beginning}"));
        }
    }

    fn visit(&mut self, replay: &Replay, progress: &mut Progress) -> ControlFlow<()> {
        if self.output.is_ok() && self.is_wanted(RestorePoint::of(&replay.state)) {
            self.output = self.print_entry(replay, progress);
        }
        if self.output.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    /// Prints the wanted changes of the entry that was applied last.
    fn print_entry(&mut self, replay: &Replay, progress: &mut Progress) -> io::Result<()> {
        let point = RestorePoint::of(&replay.state);
        let Some(changes) = replay.last_changes(|key| self.range.contains(key)) else {
            progress.end();
            warn(&format!("the changes of one entry, up to {point}, are too large to list"));
            return Ok(());
        };

        let mut lines = Vec::new();
        for change in changes {
            let is_wanted = self.is_wanted(RestorePoint { revision: change.revision, ..point });
            let change = Change::decode(&change, false)?;
            if is_wanted && change.is_by(self.user.as_deref()) {
                self.printed += 1;
                lines.extend(change.lines(self.global.output, self.is_long));
            }
            if lines.len() >= PRINT_AT_BYTES {
                progress.end();
                print_all(&lines)?;
                lines.clear();
            }
        }

        if lines.is_empty() {
            return Ok(());
        }
        progress.end();
        print_all(&lines)
    }
}

fn warn(words: &str) {
    print_note(format_args!("warning: {words}"));
}
