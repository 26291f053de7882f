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
/// The value of `--users` that turns users off.
const OFF: &str = "off";
/// Number of users that a refusal names.
const NAMES_MAX: usize = 20;

/// The flags of `synod restore` that choose users and settings.
#[derive(Args, Debug)]
pub(super) struct ConfigFlags {
    /// The users of the new cluster: those in a file, such as `synod inspect --users` prints from a newer backup or a
    /// data directory, `backup` for the backup's own, or `off` for none, as nodes without TLS need. Required if the
    /// backup has users. Use the same for every node
    #[arg(long, value_name = "FILE|backup|off")]
    users: Option<PathBuf>,
    /// Change a setting of the backup, as `synod settings set` does; may be repeated. Use the same for every node
    #[arg(long = "set", value_name = "NAME=VALUE")]
    assignments: Vec<Assignment>,
}

/// What a restored cluster begins with.
pub(super) struct Chosen {
    /// Its table. `None`: the backup has none.
    pub(super) config: Option<ClusterConfig>,
    /// Whether its users must come from the nodes' `--users`, because there is no table to hold them.
    pub(super) needs_users_file: bool,
    /// What the operator should know before the nodes start.
    pub(super) notes: Vec<String>,
}

impl ConfigFlags {
    /// The users and settings of the new cluster, for a backup with this header and table.
    pub(super) fn choose(&self, header: &Header, saved: Option<ClusterConfig>) -> CliResult<Chosen> {
        let Some(mut config) = saved else { return self.choose_without_table() };

        let mut users = users_of(&config)?;
        if let Some(path) = self.users_file() {
            let (text, _) = user::file::read(path)?;
            users.restore(&text).map_err(CliError::not_done)?;
        } else if self.are_users_off() {
            users.remove_all();
        } else if let (Some(saved), None) = (users.users(), &self.users) {
            return Err(undecided(header, saved));
        }

        config = with_users(&config, &users);
        config.settings = changes::assign(&config, &self.assignments)?;
        config.check().map_err(CliError::not_done)?;

        let mut notes = Vec::new();
        if users.users().is_none() && !self.are_users_off() {
            notes.push(
                "this backup has no users, so every client has all rights. If the cluster has got users since, restore into \
                 a new directory with `--users FILE`"
                    .to_owned(),
            );
        }
        if !config.settings.evict.is_empty() {
            let evict = config.settings.evict.join(",");
            notes.push(format!(
                "the new cluster has evict={evict}, and may delete those keys as soon as it starts. To keep them, restore \
                 into a new directory with `--set evict=`"
            ));
        }
        Ok(Chosen { config: Some(config), needs_users_file: false, notes })
    }

    fn choose_without_table(&self) -> CliResult<Chosen> {
        const OLD: &str = "this backup is from before protocol version 9";
        if !self.assignments.is_empty() {
            return Err(CliError::not_done(format!(
                "{OLD}, and has no settings: leave out --set, and start the nodes with their flags"
            )));
        }

        let mut notes = Vec::new();
        if let Some(path) = self.users_file() {
            user::file::read(path)?;
            let path = path.display();
            notes.push(format!(
                "{OLD}, and cannot hold users: each node starts only with a copy of {path} as its --users"
            ));
        } else if !self.are_users_off() {
            notes.push(format!("{OLD}, and has no users: unless the nodes get --users, every client has all rights"));
        }
        Ok(Chosen { config: None, needs_users_file: self.users_file().is_some(), notes })
    }

    fn users_file(&self) -> Option<&Path> {
        self.users.as_deref().filter(|path| *path != Path::new(OF_BACKUP) && *path != Path::new(OFF))
    }

    pub(super) fn are_users_off(&self) -> bool {
        self.users.as_deref() == Some(Path::new(OFF))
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
         `--users FILE` with today's users, which `synod inspect --users` prints from a newer backup or a data directory, \
         `--users {OF_BACKUP}` to take these, or `--users {OFF}` for none",
        names.join(", ")
    ))
}
