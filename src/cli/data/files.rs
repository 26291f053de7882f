//! Arguments that name files or standard input. Only the command line has them: a node's debug port must not read the
//! node's files.

use crate::{CliError, CliResult, Global};
use bytes::Bytes;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use synod_command::render::quote;
use synod_command::text;
use synod_command::{DataCommand, TxnLines};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::TXN_BYTES_MAX;

/// Longest file with a transaction. Escapes, comments and another encoding make it longer than the transaction.
const TXN_FILE_BYTES_MAX: u64 = 4 * TXN_BYTES_MAX as u64;

/// Replaces `-`, and with `--file` the value to write, by the contents they refer to.
pub(super) fn fetch_values(command: &mut DataCommand, global: &Global) -> CliResult<()> {
    let values = command.values_mut();
    let count = values.len();
    let mut is_stdin_read = false;
    for (number, value) in (1..).zip(values) {
        let is_file = global.is_value_file && number == count;
        let fetched = match value.as_ref() {
            b"-" if !global.literal => {
                if is_stdin_read {
                    return Err(CliError::usage(
                        "only one value can come from standard input; use --file for the new one",
                    ));
                }
                is_stdin_read = true;
                read_bounded(io::stdin().lock()).map_err(|error| CliError::usage(format!("standard input: {error}")))?
            }
            path if is_file => read_file(path, "").map_err(CliError::usage)?,
            // Reading the file would leak it if the text is a stranger's, and storing the text would surprise whoever has
            // meant a file, as in `txn` and `shell`.
            [b'@', _, ..] if !global.literal => {
                return Err(CliError::usage(format!(
                    "{} begins with @, so it is unclear whether it names a file. For this text, add --literal. For a \
                     file's contents, write `--file FILE` or `- <FILE`",
                    quote(&value[..value.len().min(100)])
                )));
            }
            _ => continue,
        };
        *value = Bytes::from(fetched);
    }
    Ok(())
}

/// The contents of the file that an unquoted `@FILE` names in the shell.
pub(crate) fn read_named(path: &[u8]) -> Result<Vec<u8>, String> {
    read_file(path, "; a value that begins with @ names a file; --literal treats it as text")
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
        let value = read_file(path, "; a value that begins with @ names a file; in quotes it is text")?;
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

/// `hint` follows the error if the file cannot be read.
fn read_file(path: &[u8], hint: &str) -> Result<Vec<u8>, String> {
    let path = Path::new(OsStr::from_bytes(path));
    let read = File::open(path).and_then(read_bounded);
    read.map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => format!("{}: {error}", path.display()),
        _ => format!("{}: {error}{hint}", path.display()),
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
