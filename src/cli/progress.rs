//! A line on the terminal that shows how far a long command is.

use super::{Global, Output};
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};
use synod_command::console::print_error;

/// Time between two updates of the line.
const PERIOD: Duration = Duration::from_millis(200);

/// The line, which overwrites itself.
pub(super) struct Progress {
    is_shown: bool,
    is_on_line: bool,
    last: Instant,
}

impl Progress {
    /// Shows nothing unless standard error is a terminal.
    pub(super) fn new(global: &Global) -> Progress {
        Progress {
            is_shown: io::stderr().is_terminal() && global.output == Output::Text,
            is_on_line: false,
            last: now(),
        }
    }

    /// Updates the line, at most once in each period.
    pub(super) fn show(&mut self, words: impl FnOnce() -> String) {
        if self.is_shown && self.last.elapsed() >= PERIOD {
            self.show_now(&words());
        }
    }

    /// Updates the line before a step that cannot report its progress.
    pub(super) fn show_now(&mut self, words: &str) {
        if self.is_shown {
            write(&format!("\r\x1b[K{words}"));
            (self.last, self.is_on_line) = (now(), true);
        }
    }

    /// Erases the line.
    pub(super) fn end(&mut self) {
        if std::mem::take(&mut self.is_on_line) {
            write("\r\x1b[K");
        }
    }

    /// Prints a message in place of the line, whichever `Progress` has shown that.
    pub(super) fn print_error(&self, words: &str) {
        self.eraser()();
        print_error(words);
    }

    /// Returns what erases the line from another thread.
    pub(super) fn eraser(&self) -> impl FnOnce() + Send + 'static {
        let is_shown = self.is_shown;
        move || {
            if is_shown {
                write("\r\x1b[K");
            }
        }
    }
}

fn write(text: &str) {
    // There is no other place to report a broken standard error.
    let _ = io::stderr().write_all(text.as_bytes());
}

#[expect(clippy::disallowed_methods, reason = "a person at a terminal lives in real time")]
fn now() -> Instant {
    Instant::now()
}
