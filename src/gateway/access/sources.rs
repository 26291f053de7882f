//! Where a node's users come from: its users file until its state has a table, and the table from then on.
//!
//! A file that the table does not know grants nothing. But what it takes away is refused at this node, so that editing
//! only the file removes nobody in vain (`unapplied-file-fails-closed`).

use super::policy::Access;
use super::user_table::{UserTable, UserTableError};
use super::users::{Users, UsersError, sha256};
use crate::config::{Config, Protection};
use std::collections::BTreeSet;
use std::str::FromStr;
use synod_paxos::Slot;

/// Bytes of a SHA-256 by which nodes are compared: Prometheus represents numbers of this size exactly.
const HASH_BYTES: usize = 6;
/// Most names in a message.
const NAMES_SHOWN_MAX: usize = 8;

/// A valid users file.
#[derive(Clone, Debug)]
pub struct LoadedFile {
    /// The text, decoded.
    pub text: String,
    /// The [`short_hash`] of the bytes.
    pub hash: u64,
    /// The users in the text.
    pub users: Users,
}

/// The users in the table that this node has applied.
#[derive(Debug)]
struct AppliedUsers {
    /// The slot of their last change.
    number: Slot,
    table: Result<UserTable, UserTableError>,
    /// The [`short_hash`] of their text.
    hash: u64,
}

/// All that decides whom a node admits, apart from its flags.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) file: Option<LoadedFile>,
    /// The file has changed under this table, and has not been applied since. Going back to an earlier file is an edit too.
    is_file_edited: bool,
    /// `None`: the state has no table.
    applied: Option<AppliedUsers>,
    pub(crate) has_been_current: bool,
}

/// What follows from the [`Sources`].
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) access: Access,
    pub(crate) status: UsersStatus,
}

/// What a node reports about its users.
#[derive(Clone, Debug, Default)]
pub(crate) struct UsersStatus {
    /// The [`short_hash`] of the table's users, or of the file while there is no table. `None`: there are none.
    pub(crate) hash: Option<u64>,
    /// Why the flag `--users` does not agree with the table, and the next step.
    pub(crate) problem: Option<String>,
}

/// The beginning of the SHA-256 of a users file, as the status shows it.
pub fn short_hash(bytes: &[u8]) -> u64 {
    sha256(bytes)[..HASH_BYTES].iter().fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

impl FromStr for LoadedFile {
    type Err = UsersError;

    fn from_str(text: &str) -> Result<LoadedFile, UsersError> {
        Ok(LoadedFile { text: text.to_owned(), hash: short_hash(text.as_bytes()), users: text.parse()? })
    }
}

impl Sources {
    pub(crate) fn new(file: Option<LoadedFile>) -> Sources {
        Sources { file, is_file_edited: false, applied: None, has_been_current: false }
    }

    /// Takes the users of a table: their number, their text and their history.
    pub(crate) fn set_table(&mut self, number: Slot, users: &str, history: &str) {
        let table = UserTable::new(users, history);
        self.applied = Some(AppliedUsers { number, table, hash: short_hash(users.as_bytes()) });
        self.is_file_edited &= !self.is_file_applied();
    }

    /// Takes a users file that has changed while the node runs.
    pub(crate) fn set_file(&mut self, file: LoadedFile) {
        let has_other_users = self.file.as_ref().is_none_or(|before| !before.users.lines().eq(file.users.lines()));
        self.file = Some(file);
        self.is_file_edited =
            (self.is_file_edited || has_other_users && self.table().is_some()) && !self.is_file_applied();
    }

    fn is_file_applied(&self) -> bool {
        let (Some(table), Some(file)) = (self.table(), &self.file) else { return false };
        table.was_applied_last(&file.users) || table.is_in_force(&file.users)
    }

    /// The users' number. It is 0 without a table.
    pub(crate) fn number(&self) -> Slot {
        self.applied.as_ref().map_or(Slot(0), |applied| applied.number)
    }

    /// The users of the table. `None`: there is none, or they cannot be read.
    pub(crate) fn table(&self) -> Option<&UserTable> {
        self.applied.as_ref()?.table.as_ref().ok()
    }

    /// The users whose rights a leader checks. Its own file must not matter once there is a table.
    pub(crate) fn of_cluster(&self) -> Option<&Users> {
        self.table().and_then(UserTable::users).or(self.file.as_ref().map(|file| &file.users))
    }

    pub(crate) fn decide(&self, config: &Config) -> Decision {
        let (users, status) = match &self.applied {
            None => {
                let hash = self.file.as_ref().map(|file| file.hash);
                (self.file.as_ref().map(|file| file.users.clone()), UsersStatus { hash, problem: None })
            }
            Some(AppliedUsers { table: Ok(table), hash, .. }) => {
                let (users, problem) = self.compare_flag(table, config);
                (users, UsersStatus { hash: table.users().is_some().then_some(*hash), problem })
            }
            Some(AppliedUsers { table: Err(error), hash, .. }) => {
                let problem = format!("this node admits no user, because it cannot read the cluster's users: {error}");
                (Some(Users::nobody()), UsersStatus { hash: Some(*hash), problem: Some(problem) })
            }
        };

        let access = match users {
            Some(users) => Access::Users(users.with_password(config.redis_password)),
            None if self.has_been_current || config.tls_protection() != Protection::On => Access::Open,
            None => Access::Unknown,
        };
        Decision { access, status }
    }

    /// The users that this node admits under a table, and what is wrong with its flag `--users`.
    fn compare_flag(&self, table: &UserTable, config: &Config) -> (Option<Users>, Option<String>) {
        let users = table.users().cloned();
        if config.are_users_turned_off && users.is_some() {
            let problem = "--users off has no effect, because the cluster keeps its users: remove the flag, and run \
                           `synod user remove --all` if you want no users";
            return (users, Some(problem.into()));
        }

        let Some(LoadedFile { users: file, .. }) = &self.file else { return (users, None) };
        let is_known = table.knows_file(file) && !self.is_file_edited;
        let Some(users) = users else {
            // Every certificate has all rights elsewhere, so this file only takes rights away.
            if !is_known {
                return (Some(file.clone()), Some(unapplied("only this node enforces it")));
            }
            let problem = "--users has no effect, because the cluster has turned its users off, so every certificate has all \
                           rights: run `synod user apply FILE`, or restart the node without --users";
            return (None, Some(problem.into()));
        };
        if is_known || config.is_users_file_initial {
            return (Some(users), None);
        }

        let withheld = table.withheld_by(file);
        let problem = if withheld.is_empty() {
            unapplied("it has no effect")
        } else {
            unapplied(&format!("this node refuses those from whom it takes a right or a secret ({})", list(&withheld)))
        };
        (Some(users.withholding(withheld)), Some(problem))
    }
}

fn unapplied(consequence: &str) -> String {
    format!(
        "the users file was not applied, so {consequence}: run `synod user apply FILE`, or restart the node without --users"
    )
}

fn list(names: &BTreeSet<String>) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_SHOWN_MAX).map(String::as_str)).join(", ");
    match names.len().saturating_sub(NAMES_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
