//! `synod inspect --count`: the number of keys in a backup, for scripts.

use crate::cli::Output;
use crate::cli::{CliError, CliResult, Exit, restore};
use std::path::{Path, PathBuf};
use synod_command::console::print;
use synod_command::text::escape;
use synod_engine::storage::backup;
use synod_engine::storage::snapshot::{Header, SnapshotReader};

/// Prints one line for each backup, and returns the exit code. `check`: every byte is verified, not only the header.
pub(super) fn run(paths: &[PathBuf], check: bool, output: Output) -> CliResult {
    for path in paths {
        let header = read_header(path, check)?;
        let line = match output {
            Output::Text => format!("{}\n", header.summary.keys),
            Output::Json => escape::json_line(restore::as_json(&header)),
        };
        print(line.as_bytes())?;
    }
    Ok(Exit::Done)
}

/// The exit codes tell a foreign file from a backup that cannot be read now: `scheduled-backup` keeps the latter.
fn read_header(path: &Path, check: bool) -> CliResult<Header> {
    let opened = restore::open(path, "synod inspect --count -");
    let (file, name) = opened.map_err(|error| match error.exit() {
        Exit::DAMAGED => CliError::new(Exit::No, error),
        _ => CliError::usage(error),
    })?;

    let header = if check {
        backup::prove(file, &name).map(|proven| proven.header)
    } else {
        SnapshotReader::over(file, &name).map(|reader| reader.header().clone())
    };
    header.map_err(restore::refusal).map_err(|error| match error.exit() {
        Exit::DAMAGED => error,
        _ => CliError::usage(error),
    })
}
