//! `synod inspect --count`: the number of keys in a backup, for scripts.

use crate::Output;
use crate::saved_ttls::Expiries;
use crate::{CliError, CliResult, Exit, restore};
use std::fs::File;
use std::path::PathBuf;
use synod_command::console::print;
use synod_command::text::escape;
use synod_engine::storage::snapshot::SnapshotReader;
use synod_engine::storage::{Failure, OpenError, backup};

/// Prints one line for each backup, and returns the exit code. `check`: the items are verified against the header.
///
/// The exit codes tell a foreign file from a backup that cannot be read now: `scheduled-backup` keeps the latter.
pub(super) fn run(paths: &[PathBuf], check: bool, output: Output) -> CliResult {
    for path in paths {
        let opened = restore::open(path, "synod inspect --count -");
        let (file, name) = opened.map_err(|error| match error.exit() {
            Exit::DAMAGED => CliError::new(Exit::No, error),
            _ => CliError::usage(error),
        })?;

        let line = line(file, &name, check, output).map_err(restore::refusal).map_err(|error| match error.exit() {
            Exit::DAMAGED => error,
            _ => CliError::usage(error),
        })?;
        print(line.as_bytes())?;
    }
    Ok(Exit::Done)
}

/// JSON has only what the header says, so that `scheduled-backup` need not read each old backup whole.
fn line(file: File, name: &str, check: bool, output: Output) -> Result<String, OpenError> {
    let again = file.try_clone().map_err(|source| Failure::new("read", name, source))?;
    let header = if check {
        backup::prove(file, name)?.header
    } else {
        SnapshotReader::over(file, name)?.header().clone()
    };

    Ok(match output {
        Output::Text => format!("{}\n", header.summary.keys.saturating_sub(Expiries::count(again, name)?.expired)),
        Output::Json => escape::json_line(restore::as_json(&header)),
    })
}
