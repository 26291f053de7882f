//! `history --archive` and `history --data-dir`: replays a stored log, and prints the changes that it makes.
//!
//! The entries alone would not do, because they also hold writes that were refused or repeated, and no expiries.

use super::changes::{Change, key_line, note_large_write};
use crate::archive::{Catalog, Finding, walk};
use crate::{CliResult, Exit, Global, salvage};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use synod_command::console::{ProgressLine, counted, print_all, print_error, print_note};
use synod_engine::kv::State;
use synod_engine::salvage::{
    AfterGap, Nearest, OnDamage, Options, Replay, RestorePoint, SalvageError, Span, Target, salvage_span,
};
use synod_engine::storage::Disk;
use synod_engine::storage::running::RunningDirectory;
use synod_paxos::Slot;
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
    is_keys_only: bool,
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
        is_keys_only: bool,
    ) -> Self {
        Listing {
            global,
            range,
            from: from.map(salvage::target_of),
            user,
            is_long,
            is_keys_only,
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
                self.end = Some(RestorePoint::of(&replay.state));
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
                Err(SalvageError::Changed(_)) if paths.len() == 1 => return Ok(self.read_running(&paths[0])?),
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

    /// Prints the rest of the changes in the directory of a node that has turned out to be running.
    fn read_running(&mut self, path: &Path) -> Result<Exit, SalvageError> {
        if let Some(read) = self.end.filter(|read| self.is_wanted(*read)) {
            self.from = Some(Target::Revision(read.revision));
        }

        let directory = RunningDirectory::open(path)?;
        let snapshots = directory.snapshots();
        let earlier = snapshots.iter().find(|(_, header)| !self.is_wanted(RestorePoint::of_snapshot(&header.summary)));
        let has_first_slot = directory.entries_after(Slot::ZERO)?.next_entry().is_ok_and(|first| first.is_some());
        let state = match earlier.or(if has_first_slot { None } else { snapshots.last() }) {
            Some((name, _)) => directory.load(name)?.finish()?.1,
            None => State::new(),
        };
        self.note_beginning(RestorePoint::of(&state));

        let mut progress = self.global.progress();
        let mut entries = directory.entries_after(state.applied())?;
        let mut replay = Replay::new(state, None);
        // An error is the record that the node is writing. The summary says how far the reading has come.
        while let Ok(Some((slot, entry))) = entries.next_entry() {
            replay.apply(slot, &entry)?;
            if self.visit(&replay, &mut progress).is_break() {
                break;
            }
        }
        self.end = Some(RestorePoint::of(&replay.state));
        Ok(Exit::Done)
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

    fn visit(&mut self, replay: &Replay, progress: &mut ProgressLine) -> ControlFlow<()> {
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
    fn print_entry(&mut self, replay: &Replay, progress: &mut ProgressLine) -> io::Result<()> {
        let point = RestorePoint::of(&replay.state);
        let Some(changes) = replay.last_changes(|key| self.range.contains(key)) else {
            progress.end();
            warn(&format!("the changes of one entry, up to {point}, are too large to list"));
            return Ok(());
        };

        let mut lines = Vec::new();
        let mut noted = 0;
        for change in changes {
            let write = replay.state.write_of(change.revision);
            let is_wanted = self.is_wanted(RestorePoint { revision: write.first, ..point });
            let change = Change::decode(&change, write, false)?;
            if is_wanted && change.is_by(self.user.as_deref()) {
                if write.first < write.last {
                    progress.end();
                    note_large_write(write, &mut noted);
                }
                self.printed += 1;
                lines.extend(if self.is_keys_only {
                    key_line(
                        &change.change,
                        write,
                        change.details.provenance.as_ref(),
                        self.global.output,
                        self.is_long,
                    )
                } else {
                    change.lines(self.global.output, self.is_long)
                });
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
