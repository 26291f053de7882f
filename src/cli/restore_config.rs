//! The users and settings with which a restored cluster begins.
//!
//! `restore-revives-nobody`: A backup has the users of its day, including those who were removed since. So it is restored
//! only once the operator has said which users the new cluster gets.

use super::settings::changes::{self, Assignment};
use super::user::cluster::{users_of, with_users};
use super::{CliError, CliResult, restore, user};
use clap::Args;
use std::path::{Path, PathBuf};
use synod_engine::storage::snapshot::Header;
use synod_gateway::access::Users;
use synod_proto::cluster_config::ClusterConfig;

/// The value of `--users` that keeps those of the backup.
const OF_BACKUP: &str = "backup";
/// Number of users that a refusal names.
const NAMES_MAX: usize = 20;

/// The flags of `synod restore` that choose users and settings.
#[derive(Args, Debug)]
pub(super) struct ConfigFlags {
    /// The users of the new cluster: those in a file, such as `synod inspect --users` prints from a newer backup or a
    /// data directory, or `backup` for the backup's own. Required if the backup has users. Use the same for every node
    #[arg(long, value_name = "FILE|backup")]
    users: Option<PathBuf>,
    /// Change a setting of the backup, as `synod settings set` does; may be repeated. Use the same for every node
    #[arg(long = "set", value_name = "NAME=VALUE")]
    assignments: Vec<Assignment>,
}

impl ConfigFlags {
    /// The table of the new cluster, for a backup with this header and table. `None`: the backup has none.
    pub(super) fn choose(&self, header: &Header, saved: Option<ClusterConfig>) -> CliResult<Option<ClusterConfig>> {
        let users_file = self.users.as_deref().filter(|path| *path != Path::new(OF_BACKUP));
        let Some(mut config) = saved else {
            if users_file.is_some() || !self.assignments.is_empty() {
                return Err(CliError::not_done(
                    "this backup is from before protocol version 9, and has no users or settings: leave out --users and \
                     --set, and start the nodes with their users file and flags",
                ));
            }
            return Ok(None);
        };

        let mut users = users_of(&config)?;
        if let Some(path) = users_file {
            let (text, _) = user::file::read(path)?;
            users.restore(&text).map_err(CliError::not_done)?;
            config = with_users(&config, &users);
        } else if let (Some(saved), None) = (users.users(), &self.users) {
            return Err(undecided(header, saved));
        }

        config.settings = changes::assign(&config.settings, &self.assignments)?;
        config.check().map_err(CliError::not_done)?;
        Ok(Some(config))
    }
}

fn undecided(header: &Header, users: &Users) -> CliError {
    let mut names = Vec::from_iter(users.iter().take(NAMES_MAX).map(|user| user.name.clone()));
    if let Some(more @ 1..) = users.iter().count().checked_sub(NAMES_MAX) {
        names.push(format!("and {more} more"));
    }
    let day = restore::taken(header).unwrap_or_else(|| "its day".into());

    CliError::not_done(format!(
        "this backup has the users of {day}: {}. Any user, secret or right that was removed since would come back. Add \
         `--users FILE` with today's users, which `synod inspect --users` prints from a newer backup or a data directory, or \
         `--users {OF_BACKUP}` to take these",
        names.join(", ")
    ))
}
