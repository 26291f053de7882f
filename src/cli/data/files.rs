//! Arguments that name files or standard input. Only the command line has them: a node's debug port must not read the
//! node's files.

use crate::cli::{CliError, CliResult};
use bytes::Bytes;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use synod_command::text;
use synod_command::{DataCommand, TxnLines};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::TXN_BYTES_MAX;

/// Longest file with a transaction. Escapes, comments and another encoding make it longer than the transaction.
const TXN_FILE_BYTES_MAX: u64 = 4 * TXN_BYTES_MAX as u64;

/// Replaces `-` and `@FILE` by the contents they refer to.
pub(super) fn fetch_values(command: &mut DataCommand) -> CliResult<()> {
    let mut is_stdin_read = false;
    for value in command.values_mut() {
        let fetched = match value.as_ref() {
            b"-" if is_stdin_read => {
                return Err(CliError::usage("only one value can come from standard input; use @FILE for the other"));
            }
            b"-" => {
                is_stdin_read = true;
                read_bounded(io::stdin().lock()).map_err(|error| CliError::usage(format!("standard input: {error}")))?
            }
            [b'@', path @ ..] if !path.is_empty() => {
                let hint = format!("--literal treats {} as text", String::from_utf8_lossy(value));
                read_file(path, &hint).map_err(CliError::usage)?
            }
            _ => continue,
        };
        *value = Bytes::from(fetched);
    }
    Ok(())
}

/// Reads the lines of a `txn`, and unless `is_literal` the files that its values name.
pub(super) fn fetch_transaction(command: &mut DataCommand, is_literal: bool) -> CliResult<()> {
    let DataCommand::Txn { file, lines } = command else {
        return Ok(());
    };
    let path = Path::new(OsStr::from_bytes(file));
    let text = text::read(path, TXN_FILE_BYTES_MAX).map_err(CliError::usage)?;

    let mut bytes = 0;
    let mut read_value = |path: &[u8]| {
        let value = read_file(path, "in quotes it is text")?;
        bytes += value.len();
        if bytes > TXN_BYTES_MAX {
            return Err(format!("the files have more than the {TXN_BYTES_MAX} bytes of a transaction"));
        }
        Ok(value)
    };

    let parsed = TxnLines::parse_text(&text, if is_literal { None } else { Some(&mut read_value) });
    *lines = parsed.map_err(|error| CliError::usage(format!("{}: {error}", text::name(path))))?;
    *file = Bytes::new();
    Ok(())
}

/// `text_hint` says how to write a value that is not meant as a file name.
fn read_file(path: &[u8], text_hint: &str) -> Result<Vec<u8>, String> {
    let path = Path::new(OsStr::from_bytes(path));
    let read = File::open(path).and_then(read_bounded);
    read.map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => format!("{}: {error}", path.display()),
        _ => format!("{}: {error}; a value that begins with @ names a file; {text_hint}", path.display()),
    })
}

/// Reads to the end, but not much further than the longest legal value, so the size of a longer input is unknown.
fn read_bounded(input: impl Read) -> io::Result<Vec<u8>> {
    let mut value = Vec::new();
    input.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut value)?;
    if value.len() > VALUE_BYTES_MAX {
        let why = format!("it is too large: a value has at most {VALUE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(value)
}
