//! `synod inspect --count`: the number of keys in a backup, for scripts.

use crate::cli::restore::{self, Refusal};
use crate::cli::{Output, exit};
use std::io;
use std::path::{Path, PathBuf};
use synod_command::console::{print, print_error};
use synod_command::text::escape;
use synod_engine::storage::backup;
use synod_engine::storage::snapshot::{Header, SnapshotReader};

/// Prints one line for each backup, and returns the exit code. `check`: every byte is verified, not only the header.
pub(super) fn run(paths: &[PathBuf], check: bool, output: Output) -> io::Result<u8> {
    for path in paths {
        let header = match read_header(path, check) {
            Ok(header) => header,
            Err((code, message)) => {
                print_error(&message);
                return Ok(code);
            }
        };
        let line = match output {
            Output::Text => format!("{}\n", header.summary.keys),
            Output::Json => escape::json_line(restore::as_json(&header)),
        };
        print(line.as_bytes())?;
    }
    Ok(exit::DONE)
}

/// The exit codes tell a foreign file from a backup that cannot be read now: `scheduled-backup` keeps the latter.
fn read_header(path: &Path, check: bool) -> Result<Header, Refusal> {
    let opened = restore::open(path, "synod inspect --count -");
    let (file, name) = opened.map_err(|(code, message)| match code {
        exit::DAMAGED => (exit::NO, message),
        _ => (exit::USAGE, message),
    })?;
    let header = match check {
        true => backup::prove(file, &name).map(|proven| proven.header),
        false => SnapshotReader::over(file, &name).map(|reader| reader.header().clone()),
    };
    header.map_err(|error| match restore::refusal(error) {
        (exit::DAMAGED, message) => (exit::DAMAGED, message),
        (_, message) => (exit::USAGE, message),
    })
}
