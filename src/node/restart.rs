//! A node that has fetched a snapshot, and has no memory to load it beside its old data, executes its program again.
//!
//! The process keeps its id, its limits and its standard streams, so a supervisor notices nothing, and none is needed. To its
//! peers and its files, this is a crash and a start. Freeing the old data in place would not do: the few blocks that stay
//! divide the heap into gaps, which lower the quota and hold no large value.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use synod_platform as platform;

/// Replaces this process by a new start with the same arguments. Returns only if that fails.
pub(super) fn execute_again() -> io::Error {
    let mut command = match platform::own_program() {
        Ok(command) => command,
        Err(error) => return error,
    };
    let mut arguments = std::env::args_os();
    if let Some(program) = arguments.next() {
        command.arg0(program);
    }

    log::logger().flush();
    command.args(arguments).exec()
}

/// Names the process after its program, for `ps` and `pkill`. Linux would call it `exe` after a restart.
pub fn name_process() {
    let program = std::env::args_os().next().unwrap_or_default();
    if let Some(name) = Path::new(&program).file_name() {
        let _ = platform::set_process_name(&name.to_string_lossy()); // the node works under any name
    }
}
