//! What a node tells systemd, and what it learns from it.
//!
//! The unit does not use `Type=notify`. Earlier releases send no notification, so systemd would kill a `synodd` that was
//! rolled back under that unit, and its start timeout would also kill a node that replays a long log. The unit waits for
//! `--started-file` instead, and only for a limited time.

use log::Level;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{env, fs, io};

/// Creates the file of `--started-file`. The node runs without it, too.
pub fn announce_start(file: Option<&Path>) {
    if let Some(file) = file
        && let Err(error) = fs::OpenOptions::new().create(true).append(true).open(file)
    {
        log::warn!("cannot create --started-file {}: {error}", file.display());
    }
}

/// Whether standard error is the journal. It is not enough that `JOURNAL_STREAM` is set, because a child process
/// inherits the variable even if its standard error is redirected.
pub(crate) fn logs_to_journal() -> bool {
    let Ok(stream) = env::var("JOURNAL_STREAM") else { return false };
    let status = io::stderr().as_fd().try_clone_to_owned().and_then(|copy| File::from(copy).metadata());
    status.is_ok_and(|status| stream == format!("{}:{}", status.dev(), status.ino()))
}

/// A message for the journal, which makes an entry of each line and reads its syslog priority from a prefix. A zero
/// byte also ends a line there.
pub(crate) fn journal_lines(level: Level, message: &str) -> String {
    let priority = match level {
        Level::Error => 3,
        Level::Warn => 4,
        Level::Info => 6,
        Level::Debug | Level::Trace => 7,
    };
    message.split(['\n', '\0']).map(|line| format!("<{priority}>{line}\n")).collect()
}

/// Whether a file is a copy that `LoadCredential=` made when the service started.
pub(crate) fn is_credential(file: &Path) -> bool {
    env::var_os("CREDENTIALS_DIRECTORY").is_some_and(|directory| !directory.is_empty() && file.starts_with(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_has_the_priority_of_its_message_whatever_its_text() {
        assert_eq!(journal_lines(Level::Warn, "a\n<0>b\0<1>c"), "<4>a\n<4><0>b\n<4><1>c\n");
    }
}
