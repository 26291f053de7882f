//! Users files: reads them, and makes the changes of `synod user` with `--users FILE`.
//!
//! `docs/reference/security.md` has the rules that users see.

use super::change::{Change, Edit, advice_on_reuse};
use crate::{CliError, CliResult};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;
use synod_command::console::{print_error, print_note};
use synod_command::text::{self, TextError, TextFault};
use synod_gateway::access::{Reuse, Users, edit};
use synod_node::file_replace::{Replacement, directory_of};
use synod_node::users_file::{FILE_BYTES_MAX, check_mode};
use synod_proto::wire::Secret;

/// The mode of a new file: it has only hashes of secrets, and nodes may run as another user.
const NEW_FILE_MODE: u32 = 0o644;
/// How long a command waits for others that change the file, and the pause between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The text of the file, and the users in it.
pub(crate) fn read(path: &Path) -> CliResult<(String, Users)> {
    let text = text::read(path, FILE_BYTES_MAX).map_err(CliError::not_done)?;
    let users = parse(path, &text)?;
    Ok((text, users))
}

fn parse(path: &Path, text: &str) -> CliResult<Users> {
    text.parse().map_err(|error| CliError::not_done(format!("{}: {error}", text::name(path))))
}

/// Changes one user in the file, but only after `deliver` has delivered any new secret.
pub(super) fn change(
    path: &Path,
    name: &str,
    change: &Change<'_>,
    deliver: impl FnOnce(&Secret) -> CliResult<()>,
) -> CliResult<()> {
    let _lock = lock(path)?;
    let is_new_user = matches!(change, Change::Add { .. });
    let text = match text::read(path, FILE_BYTES_MAX) {
        Err(TextError { cause: TextFault::Io(error), .. }) if is_new_user && error.kind() == ErrorKind::NotFound => {
            String::new()
        }
        text => text.map_err(CliError::not_done)?,
    };
    let users = if text.trim().is_empty() { None } else { Some(parse(path, &text)?) };

    let old = users.as_ref().and_then(|users| users.line(name));
    let (edit, words) = change.plan(name, old, &format!("in {}", path.display()))?;
    let text = match edit {
        Edit::Add(_, Reuse::Refuse) if edit::was_removed(&text, name) => {
            return Err(CliError::usage(format!(
                "{name} was removed from {}, and any certificate of {name} would work again, even a stolen one: {}",
                path.display(),
                advice_on_reuse(name)
            )));
        }
        Edit::Add(user, _) => edit::with_user(&text, &user),
        Edit::Replace(line) => edit::with_line(&text, &line),
        Edit::Remove if users.is_some_and(|users| users.iter().count() == 1) => {
            return Err(CliError::usage(format!("{name} is the last user, and a users file needs one: add another")));
        }
        Edit::Remove => edit::without_user(&text, name).expect("the user has a line"),
    };

    let replacement = prepare(path, &text)?;
    if let Some(secret) = change.secret() {
        deliver(secret)?;
    }
    commit(path, replacement)?;
    print_note(words);
    Ok(())
}

/// Keeps other commands from changing the file until the result is dropped. The lock is on the directory, because each
/// change replaces the file, and the first one creates it.
fn lock(path: &Path) -> CliResult<File> {
    if path == Path::new("-") {
        return Err(CliError::usage("standard input cannot be changed: give --users a file"));
    }

    let directory = directory_of(path);
    let cannot_lock =
        |why: String| CliError::not_done(format!("cannot lock the directory {}: {why}", directory.display()));
    let lock = File::open(&directory).map_err(|error| cannot_lock(error.to_string()))?;

    for _ in 0..LOCK_TIMEOUT.as_millis() / LOCK_PAUSE.as_millis() {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(cannot_lock(error.to_string())),
        }
    }
    Err(cannot_lock(format!("another process has held its lock for {LOCK_TIMEOUT:?}; nothing was changed")))
}

fn prepare(path: &Path, text: &str) -> CliResult<Replacement> {
    // A prefix with a line break cannot be written on one line.
    text.parse::<Users>().map_err(|error| CliError::usage(format!("nodes would refuse the changed file: {error}")))?;
    Replacement::prepare(path, text.as_bytes(), NEW_FILE_MODE).map_err(|error| unwritable(path, &error))
}

fn commit(path: &Path, replacement: Replacement) -> CliResult<()> {
    replacement.commit().map_err(|error| unwritable(path, &error))?;
    if let Ok(Err(why)) = fs::metadata(path).map(|status| check_mode(path, &status)) {
        print_error(&format!("nodes refuse {}: {why}", path.display()));
    }
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    CliError::not_done(format!("{} cannot be written: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;
    use synod_gateway::access::Grant;

    fn add(path: &Path, name: &str, secret: Option<&Secret>, rights: &[&str]) -> CliResult<()> {
        let rights: Vec<Grant> = rights.iter().map(|word| word.parse().unwrap()).collect();
        change(path, name, &Change::Add { rights: &rights, secret: secret.cloned(), reuse: Reuse::Refuse }, |_| Ok(()))
    }

    fn remove(path: &Path, name: &str) -> CliResult<()> {
        change(path, name, &Change::Remove, |_| Ok(()))
    }

    #[test]
    fn users_come_and_go_and_the_rest_of_the_file_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let secret = Secret::of_bits([7; 20]);
        let add = |name: &str, secret: Option<&Secret>, rights: &[&str]| {
            add(&path, name, secret, rights).map_err(|error| (error.exit(), error.to_string()))
        };
        add("alice", Some(&secret), &["read=app/", "write=my app/"]).unwrap();
        let commented = fs::read_to_string(&path).unwrap() + "# the operators\n";
        fs::write(&path, &commented).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        add("ops", None, &["admin"]).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{commented}ops no-secret admin\n"));
        assert!(!text.contains(secret.text()), "{text}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let twice = add("ops", None, &["read"]).unwrap_err();
        assert!(twice.0 == Exit::Usage && twice.1.contains("already"), "{twice:?}");
        assert!(remove(&path, "bob").is_err_and(|error| error.to_string().contains("bob is not in")));
        assert!(remove(&path, "ops").is_ok());
        assert_eq!(fs::read_to_string(&path).unwrap(), commented + "# removed: ops\n");
        assert!(remove(&path, "alice").is_err_and(|error| error.to_string().contains("last user")));

        fs::write(&path, "alice\n").unwrap();
        let broken = add("bob", None, &[]).unwrap_err();
        assert!(broken.0 == Exit::NotDone && broken.1.contains("line 1: after alice"), "{broken:?}");
    }

    #[test]
    fn commands_that_run_at_once_lose_no_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let lines: String = (0..8).map(|number| format!("old{number} no-secret\n")).collect();
        fs::write(&path, lines + "ops no-secret admin\n").unwrap();
        std::thread::scope(|scope| {
            for number in 0..8 {
                let path = &path;
                scope.spawn(move || assert!(remove(path, &format!("old{number}")).is_ok()));
                scope.spawn(move || assert!(add(path, &format!("new{number}"), None, &[]).is_ok()));
            }
        });
        let users: Users = fs::read_to_string(&path).unwrap().parse().unwrap();
        let names: Vec<&str> = users.iter().map(|user| &user.name[..3]).collect();
        assert_eq!(names, [&["new"; 8][..], &["ops"]].concat());
    }
}
