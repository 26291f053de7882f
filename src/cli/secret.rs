//! The secret of this program's user, from `SYNOD_SECRET` or the file that `SYNOD_SECRET_FILE` names. There is no flag:
//! everybody on the machine can see the arguments of a process.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use synod_command::text;
use synod_proto::wire::Secret;

const VARIABLE: &str = "SYNOD_SECRET";
const FILE_VARIABLE: &str = "SYNOD_SECRET_FILE";
/// The mode bits that a file with a secret must not have. Its group may read it: systemd's `LoadCredential` and
/// Kubernetes' `fsGroup` give the mode 0440, on a mount where it cannot be changed.
const OPEN_TO_OTHERS: u32 = 0o027;
/// A file with a secret is shorter.
const FILE_BYTES_MAX: u64 = 4096;

/// The secret in the environment. `None`: there is none.
///
/// # Errors
/// The variable or the file has no secret, or others can read the file. The message does not repeat the secret.
pub(super) fn from_environment() -> io::Result<Option<Secret>> {
    secret(std::env::var_os(VARIABLE), std::env::var_os(FILE_VARIABLE))
}

/// An empty variable counts as unset.
fn secret(text: Option<OsString>, file: Option<OsString>) -> io::Result<Option<Secret>> {
    let is_set = |value: &OsString| !value.as_bytes().trim_ascii().is_empty();
    match (text.filter(is_set), file.filter(is_set)) {
        (None, None) => Ok(None),
        (Some(text), None) => parse(text.as_bytes(), VARIABLE).map(Some),
        (None, Some(file)) => read(&file).map(Some),
        (Some(_), Some(_)) => {
            Err(io::Error::other(format!("{VARIABLE} and {FILE_VARIABLE} are both set: unset one of them")))
        }
    }
}

fn read(file: &OsStr) -> io::Result<Secret> {
    let name = format!("{FILE_VARIABLE}={}", file.display());
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));

    let path = Path::new(file);
    let status = fs::metadata(path).map_err(failed)?;
    if status.is_file() && status.mode() & OPEN_TO_OTHERS != 0 {
        let words = format!(
            "{name}: its mode is {:04o}, but only its owner may write it, and only its owner and group may read it; \
             `chmod 600 {}` changes that, or `defaultMode: 0440` in Kubernetes",
            status.mode() & 0o7777,
            path.display()
        );
        return Err(io::Error::other(words));
    }

    let mut text = Vec::new();
    let file = File::open(path).map_err(failed)?;
    file.take(FILE_BYTES_MAX).read_to_end(&mut text).map_err(failed)?;
    let text = text::decode(text).map_err(|cause| io::Error::other(format!("{name} has no secret: {cause}")))?;
    parse(text.as_bytes(), &name)
}

fn parse(text: &[u8], name: &str) -> io::Result<Secret> {
    let text = String::from_utf8_lossy(text.trim_ascii());
    text.parse().map_err(|error| io::Error::other(format!("{name} has no secret: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_secret_comes_from_one_place() {
        let known = Secret::of_bits([7; 20]);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        fs::write(&path, format!("\u{feff}{}\r\n", known.text())).unwrap();
        let set_mode = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let text = OsString::from(known.text());
        let file = path.clone().into_os_string();
        let error = |text: Option<&OsString>, file: Option<&OsString>| {
            secret(text.cloned(), file.cloned()).unwrap_err().to_string()
        };
        set_mode(0o600);
        assert_eq!(secret(None, None).unwrap(), None);
        assert_eq!(secret(Some("".into()), Some(" ".into())).unwrap(), None);
        assert_eq!(secret(Some(text.clone()), None).unwrap(), Some(known.clone()));
        for mode in [0o600, 0o400, 0o440, 0o640] {
            set_mode(mode);
            assert_eq!(secret(None, Some(file.clone())).unwrap(), Some(known.clone()));
        }
        assert!(error(Some(&text), Some(&file)).contains("unset one"));
        for mode in [0o644, 0o444, 0o660, 0o602] {
            set_mode(mode);
            assert!(error(None, Some(&file)).contains("chmod 600"));
        }
        let wrong = error(Some(&"hunter2".into()), None);
        assert!(wrong.contains("SYNOD_SECRET has no secret") && !wrong.contains("hunter2"), "{wrong}");
        assert!(error(None, Some(&"/nowhere/secret".into())).contains("/nowhere/secret"));
    }
}
