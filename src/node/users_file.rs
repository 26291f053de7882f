//! The users file of a node: checked at startup, and reloaded when it changes.
//!
//! An invalid file prevents the node from starting. A running node keeps the last valid one, and reports the reason.
//!
//! Not here: whether the file is in force, which it is only while the state has no table (`synod_gateway::access`).

use super::file_watch::FileWatch;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use synod_command::text;
use synod_gateway::access::sources::short_hash;
use synod_gateway::access::{LoadedFile, Users};
use synod_paxos::time::Time;

/// Largest users file.
pub const FILE_BYTES_MAX: u64 = 16 << 20;
/// The bits of a file's mode that let others than its owner write it.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// The file of `--users`.
#[derive(Debug)]
pub struct UsersFile {
    path: PathBuf,
    /// The beginning of the last valid file's SHA-256.
    hash: u64,
    /// Why the file on disk is not valid.
    problem: Option<String>,
    watch: FileWatch,
}

impl UsersFile {
    /// Reads the file.
    ///
    /// # Errors
    /// One line that names the file and what is wrong with it.
    pub fn open(path: &Path, now: Time) -> Result<(UsersFile, LoadedFile), String> {
        let watch = FileWatch::new(vec![path.to_owned()], now);
        let loaded = load(path, read(path)?)?;
        warn_about_patterns(path, &loaded.users);
        let file = UsersFile { path: path.to_owned(), hash: loaded.hash, problem: None, watch };
        Ok((file, loaded))
    }

    /// Why the file on disk is not valid.
    pub fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// When `UsersFile::take_again` must be called.
    pub(crate) fn due_at(&self) -> Time {
        self.watch.due_at()
    }

    /// Reloads the file if it has changed, or if `at_once` is set. Returns it if it is valid and differs.
    pub(crate) fn take_again(&mut self, now: Time, at_once: bool) -> Option<LoadedFile> {
        if !at_once && !self.watch.have_changed(now) {
            return None;
        }

        self.watch.take(now);
        let bytes = read(&self.path).inspect_err(|_| self.watch.retry());
        match bytes.and_then(|bytes| load(&self.path, bytes)) {
            Err(problem) => {
                if at_once || self.problem.as_ref() != Some(&problem) {
                    log::error!("{problem}; the previous users stay in force");
                }
                self.problem = Some(problem);
                None
            }
            Ok(loaded) => {
                let was_refused = self.problem.take().is_some();
                let is_unchanged = self.hash == loaded.hash;
                self.hash = loaded.hash;
                if is_unchanged && !was_refused {
                    return None;
                }
                log::info!(
                    "users file {}: read {}",
                    self.path.display(),
                    synod_proto::units::counted(loaded.users.iter().count() as u64, "user")
                );
                warn_about_patterns(&self.path, &loaded.users);
                Some(loaded)
            }
        }
    }
}

/// Names the first right that looks like a pattern. One line is enough, however many users the file has.
fn warn_about_patterns(path: &Path, users: &Users) {
    let rights = users.iter().flat_map(|user| user.grants.iter().map(move |grant| (&user.name, grant)));
    let mut warnings = rights.filter_map(|(name, grant)| Some((name, grant.pattern_warning()?)));
    if let Some((name, warning)) = warnings.next() {
        let more = match warnings.count() {
            0 => String::new(),
            count => format!(" (and {count} more like it)"),
        };
        log::warn!("users file {}: user {name}: {warning}{more}", path.display());
    }
}

/// Checks that only its owner can write a users file.
///
/// # Errors
/// Others can, and so make themselves users.
pub fn check_mode(path: &Path, status: &Metadata) -> io::Result<()> {
    if status.mode() & WRITABLE_BY_OTHERS == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!("others than its owner can write it; `chmod go-w {}` changes that", path.display())))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    read_safe(path).map_err(|error| format!("users file {}: {error}", path.display()))
}

/// The users in the bytes of a file, and the beginning of their SHA-256.
///
/// # Errors
/// One line that names the file and what is wrong with it.
pub fn parse(path: &Path, bytes: Vec<u8>) -> Result<(Users, u64), String> {
    load(path, bytes).map(|loaded| (loaded.users, loaded.hash))
}

fn load(path: &Path, bytes: Vec<u8>) -> Result<LoadedFile, String> {
    let name = format!("users file {}", path.display());
    let hash = short_hash(&bytes);
    let text = text::decode(bytes).map_err(|error| format!("{name}: {error}"))?;
    let users = text.parse().map_err(|error| format!("{name}: {error}"))?;
    Ok(LoadedFile { text, hash, users })
}

/// The bytes of a file that only its owner can write.
fn read_safe(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for somebody who writes to it.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("this is not a file"));
    }
    let mut file = File::open(path)?;
    let status = file.metadata()?;
    check_mode(path, &status)?;
    if status.len() > FILE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 16 MiB"));
    }

    let mut bytes = Vec::new();
    file.by_ref().take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FILES_LOOKED_AT_EVERY;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_start_needs_a_file_that_is_right_and_safe() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let error = || UsersFile::open(&path, Time::ZERO).unwrap_err();
        assert!(error().contains("users: No such file"), "{}", error());
        fs::write(&path, "").unwrap();
        assert!(error().contains("there is no user in it"), "{}", error());
        fs::write(&path, "alice no-secret\nbob\n").unwrap();
        assert!(error().contains("users: line 2: after bob"), "{}", error());
        fs::write(&path, "alice no-secret\n").unwrap();
        for mode in [0o666, 0o620, 0o602] {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            assert!(error().contains("chmod go-w"), "{}", error());
        }
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        assert!(UsersFile::open(&path, Time::ZERO).is_ok());
        let error = UsersFile::open(directory.path(), Time::ZERO).unwrap_err();
        assert!(error.contains("this is not a file"), "{error}");
    }

    #[test]
    fn a_running_node_keeps_its_users_until_the_file_is_right() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let write = |text: &str| {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        };
        write("alice no-secret read\n");
        let (mut file, _) = UsersFile::open(&path, Time::ZERO).unwrap();
        let hash = file.hash;
        write("alice no-secret raed\n");
        assert!(file.take_again(Time::ZERO, true).is_none());
        assert!(file.problem().unwrap().contains("line 1"), "{:?}", file.problem());
        assert_eq!(file.hash, hash);
        write("bob no-secret read\n");
        let users = file.take_again(Time::ZERO, true).unwrap().users;
        assert!(users.iter().map(|user| &user.name).eq(["bob"]));
        assert!(file.problem().is_none() && file.hash != hash);
        assert!(file.take_again(Time::ZERO, true).is_none(), "the same users");
    }

    #[test]
    fn a_file_that_was_refused_for_its_mode_is_loaded_after_a_chmod() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        let chmod = |mode| fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        fs::write(&path, "alice no-secret\nbob no-secret\n").unwrap();
        chmod(0o644);
        let (mut file, _) = UsersFile::open(&path, Time::ZERO).unwrap();
        let mut now = Time::ZERO;
        let mut look_twice = || {
            let taken = (0..2).filter_map(|_| {
                now = now + FILES_LOOKED_AT_EVERY;
                file.take_again(now, false)
            });
            (taken.last().map(|loaded| loaded.users.iter().count()), file.problem().is_some())
        };
        fs::write(&path, "alice no-secret\n").unwrap();
        chmod(0o664);
        assert_eq!(look_twice(), (None, true));
        chmod(0o644);
        assert_eq!(look_twice(), (Some(1), false));
    }
}
