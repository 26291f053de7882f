//! The secret of this program's user, from `SYNOD_SECRET` or the file that `SYNOD_SECRET_FILE` names. There is no flag:
//! everybody on the machine can see the arguments of a process.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use synod_client::Security;

const VARIABLE: &str = "SYNOD_SECRET";
const FILE_VARIABLE: &str = "SYNOD_SECRET_FILE";

/// Whether the environment names a secret.
pub(super) fn is_in_environment() -> bool {
    [VARIABLE, FILE_VARIABLE].into_iter().filter_map(std::env::var_os).any(|value| is_set(&value))
}

/// Adds the secret in the environment, if there is one.
///
/// # Errors
/// The variable or the file has no secret, or others can read the file. The message does not repeat the secret.
pub(super) fn add_from_environment(security: Security) -> io::Result<Security> {
    add(security, std::env::var_os(VARIABLE), std::env::var_os(FILE_VARIABLE))
}

fn add(security: Security, text: Option<OsString>, file: Option<OsString>) -> io::Result<Security> {
    match (text.filter(is_set), file.filter(is_set)) {
        (None, None) => Ok(security),
        (Some(text), None) => match text.to_string_lossy().trim_ascii().parse() {
            Ok(secret) => Ok(security.with_secret(secret)),
            Err(error) => Err(io::Error::other(format!("{VARIABLE} has no secret: {error}"))),
        },
        (None, Some(file)) => {
            let named = |error: io::Error| io::Error::new(error.kind(), format!("{FILE_VARIABLE}={error}"));
            security.with_secret_file(file).map_err(named)
        }
        (Some(_), Some(_)) => {
            Err(io::Error::other(format!("{VARIABLE} and {FILE_VARIABLE} are both set: unset one of them")))
        }
    }
}

/// An empty variable counts as unset.
fn is_set(value: &OsString) -> bool {
    !value.as_bytes().trim_ascii().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use synod_proto::wire::Secret;

    #[test]
    fn the_secret_comes_from_one_place() {
        let known = Secret::of_bits([7; 20]);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        fs::write(&path, format!("\u{feff}{}\r\n", known.text())).unwrap();
        let set_mode = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let text = OsString::from(known.text());
        let file = path.clone().into_os_string();
        let secret = |text, file| add(Security::default(), text, file);
        let error = |text: Option<&OsString>, file: Option<&OsString>| {
            secret(text.cloned(), file.cloned()).unwrap_err().to_string()
        };
        set_mode(0o600);
        secret(None, None).unwrap();
        secret(Some("".into()), Some(" ".into())).unwrap();
        secret(Some(text.clone()), None).unwrap();
        for mode in [0o600, 0o400, 0o440, 0o640] {
            set_mode(mode);
            secret(None, Some(file.clone())).unwrap();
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
