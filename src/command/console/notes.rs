//! Diagnostics of a command that must not wait for the reader of its standard error.

use super::print_error;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::{io, thread};

/// A thread that writes lines to standard error, in order. The queue has no bound, so it is for a few lines.
#[derive(Debug)]
pub struct Notes {
    lines: Sender<String>,
    /// Disconnects when the thread has written everything.
    written: Receiver<()>,
}

impl Notes {
    /// Starts the thread.
    pub fn new() -> io::Result<Notes> {
        let (lines, queue) = mpsc::channel::<String>();
        let (done, written) = mpsc::channel();
        let write = move || {
            for line in &queue {
                print_error(&line);
            }
            drop(done);
        };
        thread::Builder::new().name("notes".into()).spawn(write)?;
        Ok(Notes { lines, written })
    }

    /// As [`print_error`], without waiting.
    pub fn print_error(&self, words: impl Into<String>) {
        let _ = self.lines.send(words.into());
    }

    /// Waits until all lines are written, for `timeout` at most.
    pub fn flush(self, timeout: Duration) {
        drop(self.lines);
        let _ = self.written.recv_timeout(timeout);
    }
}
