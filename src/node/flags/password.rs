//! Reads the Redis password from its variable or its file. No flag takes the password itself, because `ps` would show it.
//!
//! `docs/reference/security.md` has the rules that users see.

use super::UsageError;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use synod_command::text;
use synod_gateway::access::Password;

/// Unlike the variables of flags, it keeps its quotes and white space.
pub(super) const VARIABLE: &str = "SYNOD_REDIS_PASSWORD";
/// The longest password. A client that has not signed in may send only short commands.
const BYTES_MAX: usize = 4096;

/// `variable` is the value of [`VARIABLE`]. No error contains a part of the password.
pub(super) fn read(variable: Option<OsString>, file: Option<&Path>) -> Result<Option<Password>, UsageError> {
    let password = match (variable.filter(|value| !value.is_empty()), file) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(UsageError::TwoPasswords),
        (Some(value), None) => value.into_vec(),
        (None, Some(file)) => read_file(file).map_err(|cause| UsageError::PasswordFile { file: file.into(), cause })?,
    };
    if password.len() > BYTES_MAX {
        return Err(UsageError::Range { flag: "the Redis password", must: "at most 4096 bytes" });
    }
    Ok(Some(Password::new(&password)))
}

fn read_file(file: &Path) -> Result<Vec<u8>, String> {
    // The file may be longer than the password, by its encoding and its line ends.
    let text = text::read(file, 4 * BYTES_MAX as u64).map_err(|error| error.cause.to_string())?;
    match text.trim_end_matches('\n') {
        "" => Err("it is empty".into()),
        password => Ok(password.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_file(contents: &[u8]) -> Result<Option<Password>, UsageError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, contents).unwrap();
        read(Some("".into()), Some(file.path()))
    }

    #[test]
    fn file_loses_only_its_byte_order_mark_and_final_line_ends() {
        for contents in [" 'ä#' ", " 'ä#' \n", "\u{feff} 'ä#' \r\n\r\n"] {
            assert_eq!(from_file(contents.as_bytes()), Ok(Some(Password::new(" 'ä#' ".as_bytes()))), "{contents:?}");
        }
    }

    #[test]
    fn unusable_password_is_refused() {
        let missing = Some(Path::new("no/such/file"));
        for (result, cause) in [
            (from_file(b"\r\n"), "it is empty"),
            (from_file(b"caf\xe9"), "not text in UTF-8"),
            (from_file(&[b'x'; BYTES_MAX + 1]), "at most 4096 bytes"),
            (read(None, missing), "No such file"),
            (read(Some("x".into()), missing), "are mutually exclusive"),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
