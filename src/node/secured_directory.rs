//! A data directory remembers that its node required TLS, and that it had a users file.
//!
//! Each of the two is an empty file, which a crash cannot leave half written and which older releases ignore. The second
//! is removed once the cluster keeps users, or has taken over that users file.
//!
//! Invariant:
//! * `security-is-remembered`: A node starts without a protection that it had at its last start only if a flag turns that
//!   protection off. So a missing or misspelled variable opens no data. `--insecure` is no such flag, because it may stay set
//!   in a cluster that was secured later.
//!
//! Not here: a new or emptied node, which its peers refuse if it is less secure (`synod_engine::machine::identity`).

use crate::run::StartError;
use std::io::ErrorKind;
use std::path::Path;
use synod_engine::storage::restore::USERS_NAME;
use synod_engine::storage::{Disk, Failure, Files, OpenError};
use synod_gateway::config::{Config, Protection};
use synod_proto::cluster_config::StoredConfig;

const TLS_NAME: &str = "NEEDS_TLS";

/// The protection that a start lacks, with the data directory.
#[derive(Debug, thiserror::Error)]
pub enum LessSecure {
    /// The node required TLS.
    #[error(
        "the node in {0} required TLS at its last start, and now has no certificate: give --tls-cert, --tls-key and \
         --tls-ca again, or turn TLS off with --tls-mode off (SYNOD_TLS_MODE=off)"
    )]
    NoTls(String),
    /// The node had users.
    #[error(
        "the node in {0} had users at its last start, or was restored with some, and now has no users file: give --users FILE again, or let every \
         certificate read and write all keys with --users off (SYNOD_USERS=off)"
    )]
    NoUsers(String),
    /// The state has users.
    #[error(
        "the cluster of the node in {0} has users, so the node must require TLS: give --tls-cert, --tls-key and --tls-ca, \
         without --tls-mode. To turn TLS off, first run `synod user remove --all` while this node is up, or \
         repeat a restore with `--users off` into a new directory"
    )]
    UsersWithoutTls(String),
}

/// Whether the node in this data directory required TLS at its last start.
pub fn has_required_tls(data_dir: &Path) -> bool {
    data_dir.join(TLS_NAME).exists()
}

/// Whether a file with this name records a protection.
pub(crate) fn is_marker(name: &str) -> bool {
    name == TLS_NAME || name == USERS_NAME
}

/// Checks that the flags give or turn off each protection that the directory records. Changes no file.
pub(crate) fn check(disk: &Disk, config: &Config) -> Result<(), StartError> {
    let names = match disk.list() {
        Ok(names) => names,
        Err(error) => match error.kind() {
            // Opening the directory creates it, or fails with a better explanation.
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => return Ok(()),
            _ => return Err(StartError::Directory(Failure::new("list", disk.directory(), error).into())),
        },
    };
    let had = |marker: &str| names.iter().any(|name| name == marker);

    if had(TLS_NAME) && config.tls_protection() == Protection::Missing {
        return Err(StartError::LessSecure(LessSecure::NoTls(disk.directory())));
    }
    if had(USERS_NAME) && config.users_protection() == Protection::Missing {
        return Err(StartError::LessSecure(LessSecure::NoUsers(disk.directory())));
    }
    Ok(())
}

/// Checks that a node whose state has users requires TLS. Whoever says HELLO as a node could do everything otherwise.
pub(crate) fn check_table(disk: &Disk, config: &Config, table: Option<&StoredConfig>) -> Result<(), StartError> {
    let has_users = table.is_some_and(|stored| !stored.config.users.is_empty());
    if has_users && config.tls_protection() != Protection::On {
        return Err(StartError::LessSecure(LessSecure::UsersWithoutTls(disk.directory())));
    }
    Ok(())
}

/// Lets the node start without a users file, because the table in its state has superseded it. If a crash takes that table from the state,
/// the node shows no data until it has caught up (`open-only-once-current`).
pub(crate) fn forget_users_file(data_dir: &Path) {
    let disk = Disk::new(data_dir);
    match disk.remove(USERS_NAME).and_then(|()| disk.sync_directory()) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            log::warn!("cannot remove {}, so the next start still needs --users: {error}", disk.path(USERS_NAME));
        }
        _ => {}
    }
}

/// Records the protection of this start durably. The directory must be locked, and the node must not have served yet.
pub(crate) fn record(disk: &Disk, config: &Config) -> Result<(), OpenError> {
    match write_markers(disk, config).map_err(OpenError::from) {
        // A node on a full disk must start, so that keys can be read and deleted.
        Err(error) if error.is_no_space() => {
            log::warn!("{error}; the next start records whether this node needs TLS and users");
            Ok(())
        }
        written => written,
    }
}

fn write_markers(disk: &Disk, config: &Config) -> Result<(), Failure> {
    let names = disk.list().map_err(|error| Failure::new("list", disk.directory(), error))?;
    for (marker, protection) in [(TLS_NAME, config.tls_protection()), (USERS_NAME, config.users_protection())] {
        let exists = names.iter().any(|name| name == marker);
        let (operation, changed) = match (protection, exists) {
            (Protection::On, false) => ("create", disk.create(marker).map(drop)),
            (Protection::TurnedOff, true) => ("remove", disk.remove(marker)),
            _ => continue,
        };

        let synced = changed.and_then(|()| disk.sync_directory());
        synced.map_err(|error| Failure::new(operation, disk.path(marker), error))?;
    }
    Ok(())
}
