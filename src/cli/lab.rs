//! `synod sim`, `synod lesson` and `synod playground` hand over to the program `synod-lab`, so that a cluster can be built
//! without the simulator.

use super::{CliError, CliResult, Exit};
use clap::Args;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

const PROGRAM: &str = "synod-lab";

/// The words after the command's name. `--help` is one of them, because only `synod-lab` knows the flags.
#[derive(Args, Clone, Debug)]
#[command(about = None, long_about = None, disable_help_flag = true)]
pub(super) struct LabArgs {
    /// Passed to the program synod-lab; `--help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process. It returns only if `synod-lab` cannot be run.
pub(super) fn hand_over(command: &str, args: &LabArgs) -> CliResult {
    // An installation puts both programs into one directory. One on the PATH may belong to another installation.
    let beside = std::env::current_exe()?.with_file_name(PROGRAM);
    let program = if beside.exists() { beside } else { PathBuf::from(PROGRAM) };

    let error = Command::new(&program).arg(command).args(&args.arguments).exec();
    if error.kind() != io::ErrorKind::NotFound {
        return Err(CliError::new(Exit::CannotRun, format!("cannot run {}: {error}", program.display())));
    }
    Err(CliError::new(
        Exit::NotFound,
        format!(
            "`synod {command}` needs the program {PROGRAM}, which is neither beside `synod` nor on the PATH. In a clone, \
             `make lab` builds it. Otherwise, copy it from where you got `synod`"
        ),
    ))
}
