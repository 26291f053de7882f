//! The prompt at a terminal: editing, history, and Ctrl-C.

use super::complete::Completion;
use super::statement::{ReadError, Source, Statement};
use super::{Ran, Shell};
use crate::{CliResult, Exit, Global};
use rustix::termios::{QueueSelector, tcflush};
use rustyline::error::ReadlineError;
use rustyline::history::DefaultHistory;
use rustyline::{CompletionType, Config, Editor};
use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use synod_command::console::{print_error, print_note, signals};
use synod_command::text::stream::Line;

const PROMPT: &str = "synod> ";
/// The prompt for the further lines of a command.
const CONTINUATION: &str = "  ...> ";
const HISTORY_LINES_MAX: usize = 1_000;

type LineEditor = Editor<Completion, DefaultHistory>;

/// Reads and runs lines until Ctrl-D or `exit`.
pub(super) fn run(global: &Global, history: Option<&OsStr>) -> CliResult {
    let mut shell = Shell::new(global, Some(signals::interrupts()?));

    let config = Config::builder()
        .completion_type(CompletionType::List)
        .history_ignore_space(true)
        .max_history_size(HISTORY_LINES_MAX)
        .map_err(io::Error::other)?
        .build();
    let mut editor = LineEditor::with_config(config.clone()).map_err(io::Error::other)?;
    editor.set_helper(Some(Completion::new(global)));
    let history = open_history(&mut editor, history);

    print_note("`help` lists the commands, Ctrl-D ends the shell.");
    let mut terminal = Terminal { global, editor, config, pending: VecDeque::new(), line: String::new() };

    loop {
        let mut statement = Statement::default();
        let read = statement.read(&mut terminal);
        terminal.remember(&statement, history.as_deref());
        shell.take_interrupt();

        let ran = match read {
            Ok(true) => shell.run(&statement, &mut terminal),
            Ok(false) => Ran::Exit,
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(ReadError::Io(error)) => return Err(error.into()),
            Err(ReadError::Syntax { why, .. }) => {
                print_error(&why);
                Ran::Unclear
            }
        };

        if shell.take_interrupt() {
            print_note(""); // the prompt begins after the line with ^C
            terminal.drop_pending()?;
        }
        match ran {
            Ran::Exit => return Ok(Exit::Done),
            Ran::Unclear => terminal.drop_pending()?,
            Ran::Ended(Exit::No) => print_note("(exit code 1: the answer is no)"),
            Ran::Ended(_) => {}
        }
    }
}

/// The lines that are typed or pasted.
///
/// A terminal with bracketed paste passes several lines as one edit. With any other they arrive like fast typing, and the
/// editor keeps what it has read ahead (its feature `buffer-redux`).
struct Terminal<'a> {
    global: &'a Global,
    editor: LineEditor,
    config: Config,
    /// The lines of the last edit that are still to be read.
    pending: VecDeque<String>,
    line: String,
}

impl Source for Terminal<'_> {
    fn line(&mut self, is_continuation: bool) -> io::Result<Option<Line<'_>>> {
        if self.pending.is_empty() {
            match self.editor.readline(if is_continuation { CONTINUATION } else { PROMPT }) {
                Ok(text) => self.pending.extend(text.split('\n').map(str::to_owned)),
                Err(ReadlineError::Eof) => return Ok(None),
                Err(ReadlineError::Interrupted) => return Err(io::ErrorKind::Interrupted.into()),
                Err(ReadlineError::Io(error)) => return Err(error),
                Err(error) => return Err(io::Error::other(error)),
            }
        }

        self.line = self.pending.pop_front().unwrap_or_default();
        Ok(Some(Line {
            number: 1, // messages at a terminal name no line
            bytes: self.line.as_bytes(),
            follows: b'\n',
        }))
    }
}

impl Terminal<'_> {
    /// Adds a statement to the history.
    fn remember(&mut self, statement: &Statement, file: Option<&Path>) {
        let text = String::from_utf8_lossy(&statement.text);
        let is_added = self.editor.add_history_entry(text.trim_end_matches('\n'));
        if let (Ok(true), Some(file)) = (is_added, file) {
            let _ = self.editor.append_history(file); // the disk may be full; the lines are still in memory
        }
    }

    /// Drops what was pasted or typed ahead: here, in the editor and in the terminal.
    fn drop_pending(&mut self) -> io::Result<()> {
        if self.pending.drain(..).any(|line| !line.trim().is_empty()) {
            print_error("the remaining pasted lines were not run");
        }
        // Only a new editor has an empty buffer.
        let history = std::mem::take(self.editor.history_mut());
        self.editor = LineEditor::with_history(self.config.clone(), history).map_err(io::Error::other)?;
        self.editor.set_helper(Some(Completion::new(self.global)));
        Ok(tcflush(io::stdin(), QueueSelector::IFlush)?)
    }
}

/// Reads the history, and returns the file to which lines are added.
fn open_history(editor: &mut LineEditor, given: Option<&OsStr>) -> Option<PathBuf> {
    let file = match given {
        Some(off) if off == "off" => return None,
        Some(file) => PathBuf::from(file),
        None => {
            let file = default_file(|name| std::env::var_os(name))?;
            // Lines may have secret values.
            DirBuilder::new().recursive(true).mode(0o700).create(file.parent()?).ok()?;
            file
        }
    };

    match editor.load_history(&file) {
        Ok(()) => Some(file),
        Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::NotFound => Some(file),
        Err(error) => {
            print_error(&format!("the history {} is not used: {error}", file.display()));
            None
        }
    }
}

/// `$XDG_STATE_HOME/synod/history`, or the same in `~/.local/state`.
fn default_file(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let directory = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = directory("XDG_STATE_HOME").or_else(|| Some(directory("HOME")?.join(".local/state")))?;
    Some(state.join("synod/history"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_history_is_where_programs_keep_their_state() {
        let file = |state: &str, home: &str| {
            let value = |name: &str| match name {
                "XDG_STATE_HOME" => state,
                _ => home,
            };
            default_file(|name| Some(value(name).into()).filter(|value: &OsString| !value.is_empty()))
        };
        assert_eq!(file("/state", "/home/a"), Some("/state/synod/history".into()));
        assert_eq!(file("", "/home/a"), Some("/home/a/.local/state/synod/history".into()));
        assert_eq!(file("not/absolute", "/home/a"), file("", "/home/a"));
        assert_eq!(file("", ""), None);
    }

    #[test]
    fn only_the_owner_can_read_the_history() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("history");
        let mut editor = LineEditor::new().unwrap();
        assert_eq!(open_history(&mut editor, Some(OsStr::new("off"))), None);
        assert_eq!(open_history(&mut editor, Some(file.as_os_str())).as_ref(), Some(&file));
        editor.add_history_entry("put password secret").unwrap();
        editor.append_history(&file).unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mut editor = LineEditor::new().unwrap();
        open_history(&mut editor, Some(file.as_os_str()));
        assert_eq!(editor.history().iter().collect::<Vec<_>>(), ["put password secret"]);
    }
}
