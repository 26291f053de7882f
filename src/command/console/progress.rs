//! A line on the terminal that shows how far a long command is.

use super::print_error;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The line on standard error, which overwrites itself.
#[derive(Debug)]
pub struct ProgressLine {
    period: Duration,
    is_shown: bool,
    is_on_line: bool,
    last: Instant,
}

impl ProgressLine {
    /// `is_shown`: whether standard error is a terminal. `period`: the time between two updates.
    pub fn new(is_shown: bool, period: Duration) -> ProgressLine {
        ProgressLine { period, is_shown, is_on_line: false, last: now() }
    }

    /// Updates the line, at most once in each period.
    pub fn show(&mut self, words: impl FnOnce() -> String) {
        if self.is_shown && self.last.elapsed() >= self.period {
            self.show_now(&words());
        }
    }

    /// Updates the line before a step that cannot report its progress.
    pub fn show_now(&mut self, words: &str) {
        if self.is_shown {
            write(&format!("\r\x1b[K{words}"));
            self.last = now();
            self.is_on_line = true;
        }
    }

    /// Erases the line.
    pub fn end(&mut self) {
        if std::mem::take(&mut self.is_on_line) {
            write("\r\x1b[K");
        }
    }

    /// Prints a message in place of the line, whichever `ProgressLine` has shown that.
    pub fn print_error(&self, words: &str) {
        self.eraser()();
        print_error(words);
    }

    /// Returns what erases the line from another thread.
    pub fn eraser(&self) -> impl FnOnce() + Send + 'static {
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
