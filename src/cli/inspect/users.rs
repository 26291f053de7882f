//! `synod inspect --users`: the users of a backup or of data directories, as a file for `synod restore --users`.

use crate::user::cluster::users_of;
use crate::{CliError, CliResult, Exit, Global, Output, restore, salvage};
use std::path::{Path, PathBuf};
use synod_command::console::{print, print_note};
use synod_engine::salvage::{AfterGap, OnDamage, Options, RestorePoint, Span, salvage_span};
use synod_engine::storage::{Disk, backup};
use synod_proto::cluster_config::ClusterConfig;

pub(super) fn run(global: &Global, paths: &[PathBuf]) -> CliResult {
    if global.output == Output::Json {
        return Err(CliError::usage("--users prints a users file, which is not JSON"));
    }

    let (config, moment) = match paths {
        [path] if !path.is_dir() => from_backup(path)?,
        directories => from_directories(directories)?,
    };
    let Some(config) = config else {
        return Err(CliError::new(Exit::No, "this state is from before protocol version 9, and keeps no users"));
    };
    if config.users.is_empty() {
        return Err(CliError::new(Exit::No, format!("the cluster had no users at {moment}")));
    }

    print(users_of(&config)?.to_file().as_bytes())?;
    print_note(format_args!("these were the users at {moment}"));
    Ok(Exit::Done)
}

fn from_backup(path: &Path) -> CliResult<(Option<ClusterConfig>, String)> {
    let (file, name) = restore::open(path, "synod inspect --users -")?;
    let (header, config) = backup::cluster_config(file, &name).map_err(restore::refusal)?;
    Ok((config, format!("revision {}{}", header.summary.revision, restore::taken_words(&header))))
}

fn from_directories(paths: &[PathBuf]) -> CliResult<(Option<ClusterConfig>, String)> {
    paths.iter().try_for_each(|path| salvage::check_directory(path))?;
    let directories: Vec<Disk> = paths.iter().map(Disk::read_only).collect();

    // Each change replaces the whole table, so the newest one is right even after a gap.
    let options = Options { after_gap: Some(AfterGap::Keep), ..Options::default() };
    let state = salvage_span(&directories, &options, OnDamage::Refuse, Span::Newest, &mut |_, _| {})?.state;
    Ok((state.cluster_config().map(|stored| stored.config.clone()), RestorePoint::of(&state).to_string()))
}
