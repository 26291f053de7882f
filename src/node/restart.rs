//! A node that has fetched a snapshot, and has no memory to load it beside its old data, executes its program again.
//!
//! The process keeps its id, its limits and its standard streams, so a supervisor notices nothing, and none is needed. To its
//! peers and its files, this is a crash and a start. Freeing the old data in place would not do: the few blocks that stay
//! divide the heap into gaps, which lower the quota and hold no large value.

use rustix::io::{FdFlags, fcntl_setfd};
use std::convert::Infallible;
use std::io::{self, PipeReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use synod_gateway::access::Password;
use synod_platform as platform;

/// The variable that names a pipe with the hash of the Redis password, whose own source may be readable only once. The hash
/// itself must not be in the environment, which crash reports record.
const KEPT_PASSWORD: &str = "KEPT_SYNOD_PASSWORD";

/// Replaces this process by a new start with the same arguments. Returns only if that fails.
pub(super) fn execute_again(password: Option<Password>) -> io::Result<Infallible> {
    let mut command = platform::own_program()?;
    let mut arguments = std::env::args_os();
    if let Some(program) = arguments.next() {
        command.arg0(program);
    }

    let pipe = password.map(inherited_pipe_with).transpose()?;
    command.envs(pipe.as_ref().map(|pipe| (KEPT_PASSWORD, format!("/dev/fd/{}", pipe.as_raw_fd()))));
    Err(command.args(arguments).exec())
}

fn inherited_pipe_with(password: Password) -> io::Result<PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(password.to_kept().as_bytes())?;
    fcntl_setfd(&reader, FdFlags::empty())?;
    Ok(reader)
}

/// The Redis password that this process had before it restarted.
pub(super) fn kept_password() -> Option<Password> {
    Password::from_kept(&std::fs::read_to_string(std::env::var_os(KEPT_PASSWORD)?).ok()?)
}

/// Names the process after its program, for `ps` and `pkill`. Linux would call it `exe` after a restart.
pub fn name_process() {
    let program = std::env::args_os().next().unwrap_or_default();
    if let Some(name) = Path::new(&program).file_name() {
        let _ = platform::set_process_name(&name.to_string_lossy()); // the node works under any name
    }
}
