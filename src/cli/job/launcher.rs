//! The first moment of the command's process: it asks to die with the supervisor, and then executes the command.
//!
//! This helps if `synod` and the supervisor are killed at once. A process can only ask for it itself, and safe Rust
//! runs no code between `fork` and `exec`.

use crate::Exit;
use rustix::process::{Pid, Signal, getppid};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{self, Command};
use synod_command::console::print_error;
use synod_platform as platform;

/// The first argument of the process. The supervisor's id and the words of the command follow.
pub(super) const FLAG: &str = "--launch-job";

/// What the supervisor starts for a command with these words.
pub(super) fn command(words: Vec<OsString>) -> io::Result<Command> {
    let mut command = platform::own_program()?;
    command.arg(FLAG).arg(process::id().to_string()).args(words);
    Ok(command)
}

/// Replaces this process by the command, with the arguments after [`FLAG`]. Returns an exit code if that fails.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let [supervisor, program, arguments @ ..] = arguments else {
        print_error(&format!("{FLAG} is internal to `synod lock` and `synod watch`"));
        return Exit::Usage;
    };
    let _ = platform::signal_when_parent_dies(Signal::KILL); // a last resort, which the job can do without
    if *supervisor != *Pid::as_raw(getppid()).to_string() {
        return Exit::CannotRun; // it has died already
    }
    let error = Command::new(program).args(arguments).exec();
    print_error(&format!("{} cannot be run: {error}", program.display()));
    Exit::of_start(&error)
}
