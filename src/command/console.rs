//! Output of commands to a terminal or pipe.
//!
//! The reader may be gone (`| head`, a closed terminal). Then the output is dropped, without an effect on the command
//! or its exit code. `println!` and its relatives would panic, so a lint in `lib.rs` forbids them. SIGPIPE stays
//! ignored, as in every Rust program: otherwise a command could die and leave its nodes running.
//!
//! * [`signals`]: ending a command by the signal that interrupted it.
//! * [`Notes`]: diagnostics that do not block their author.
//! * [`ProgressLine`]: a line that shows how far a long command is.
//!
//! Not here: the log of a node (`synod_node::logging`).

mod notes;
mod progress;
pub mod signals;

pub use notes::Notes;
pub use progress::ProgressLine;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fmt::Display;
use std::io::{self, Write};
pub use synod_proto::units::counted;

/// Writes a result to standard output. A closed pipe is not an error.
///
/// # Errors
/// Writing fails for another reason.
pub fn print(bytes: &[u8]) -> io::Result<()> {
    match print_all(bytes) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes to standard output. For output that is useless if it is cut off, or that continues until the reader closes
/// the pipe.
///
/// # Errors
/// Writing fails, also because the pipe is closed (`BrokenPipe`).
pub fn print_all(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes)?;
    stdout.flush()
}

/// Writes a long result to standard output, piece by piece. A closed pipe is not an error.
///
/// # Errors
/// `write` fails, or writing fails for another reason.
pub fn print_with(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut stdout = io::BufWriter::new(io::stdout().lock());
    match write(&mut stdout).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            let _ = stdout.into_parts(); // without another attempt to write the rest
            Ok(())
        }
        written => written,
    }
}

/// Whether standard output is a pipe or a terminal whose reader has gone. A program that writes rarely would learn
/// it only with its next line.
pub fn is_output_closed() -> bool {
    let stdout = io::stdout();
    let mut ends = [PollFd::new(&stdout, PollFlags::empty())];
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    let ready = poll(&mut ends, Some(&at_once));
    ready.is_ok_and(|count| count > 0) && ends[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Reports on standard output what a command has changed. If that fails, only a message is written to standard error:
/// the exit code reports the change, not the output.
pub fn report(bytes: &[u8]) {
    if let Err(error) = print(bytes) {
        print_error(&format!("standard output cannot be written: {error}; the exit code says what was done"));
    }
}

/// Writes one or more lines to standard error.
pub fn print_note(words: impl Display) {
    let _ = writeln!(io::stderr().lock(), "{words}");
}

/// Writes a diagnostic line to standard error.
pub fn print_error(words: &str) {
    print_note(format_args!("synod: {words}"));
}
