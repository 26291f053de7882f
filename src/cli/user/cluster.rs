//! The changes of `synod user` to the cluster's own users.

use super::change::{Change, Edit, advice_on_reuse};
use crate::cluster_config::{self, Editor, NO_TABLE, VoterFlag};
use crate::{CliError, CliResult, Exit, Global};
use synod_client::tls::Who;
use synod_command::console::print_note;
use synod_gateway::access::{Grant, Reuse, User, UserTable, UserTableError};
use synod_proto::cluster_config::ClusterConfig;
use synod_proto::wire::Secret;

/// What it means that a member has not applied a change of the users.
pub(super) const IF_BEHIND: &str = "until it catches up, the earlier users can read its old data, and change nothing";

pub(super) fn read(global: &Global, voter: VoterFlag) -> CliResult<UserTable> {
    users_of(&Editor::connect(global, voter)?.read()?.config)
}

/// The users of a table, with their history.
pub(crate) fn users_of(config: &ClusterConfig) -> CliResult<UserTable> {
    let users = UserTable::new(&config.users, &config.users_history);
    users.map_err(|error| CliError::new(Exit::Protocol, format!("cannot read the cluster's users: {error}")))
}

/// The same table with other users.
pub(crate) fn with_users(config: &ClusterConfig, users: &UserTable) -> ClusterConfig {
    ClusterConfig { users: users.text().into(), users_history: users.history(), ..config.clone() }
}

/// Changes one user, but only after `deliver` has delivered any new secret.
pub(super) fn change(
    global: &Global,
    voter: VoterFlag,
    name: &str,
    change: &Change<'_>,
    deliver: impl Fn(&Secret) -> CliResult<()>,
) -> CliResult<()> {
    let mut editor = Editor::connect(global, voter)?;
    let stored = editor.read_if_present()?.ok_or_else(|| {
        CliError::not_done(format!(
            "not done: {NO_TABLE}. Change that file with --users FILE, and copy it to every node"
        ))
    })?;
    let global = &editor.global().clone();

    let mut undelivered = change.secret();
    let mut notes = Vec::new();
    let line_in = |config: &ClusterConfig| users_of(config).ok()?.line(name).ok().cloned();
    let slot = editor.update(stored, line_in, |config| {
        let mut users = users_of(config)?;
        let (edit, words) = change.plan(name, users.line(name).ok(), "a user of the cluster")?;
        notes = vec![words];

        if let (Edit::Add(first, reuse), None) = (&edit, users.users()) {
            check_tls(global)?;
            notes.extend(add_caller(global, &mut users, first, *reuse)?);
        }
        let edited = match &edit {
            Edit::Add(user, reuse) => users.add(user, *reuse),
            Edit::Replace(line) => users.change(line),
            Edit::Remove => users.remove(name),
        };
        edited.map_err(refusal)?;

        if let Some(secret) = undelivered.take() {
            deliver(secret)?;
        }
        Ok(with_users(config, &users))
    })?;

    print_note(notes.join("\n"));
    editor.await_members(slot, IF_BEHIND);
    Ok(())
}

/// Makes the user of the caller's certificate an admin, unless that is the `first` user itself. Returns a note about it.
fn add_caller(global: &Global, users: &mut UserTable, first: &User, reuse: Reuse) -> CliResult<Option<String>> {
    let Some(Who::User(caller)) = global.security()?.holder() else {
        return Err(CliError::not_done(
            "not done: the first user needs an admin beside it, so run this with a user's certificate in --tls-cert and --tls-key",
        ));
    };
    if caller == first.name {
        return Ok(None);
    }

    let admin = User::new(caller, None, vec![Grant::Admin]).map_err(CliError::usage)?;
    users.add(&admin, reuse).map_err(refusal)?;
    let caller = admin.name;
    Ok(Some(format!(
        "users are now on: your certificate's user {caller} is an admin, and other certificates need a user"
    )))
}

/// Refuses the first users unless all members require TLS. A member that does not would let anybody in, or fail to start.
pub(super) fn check_tls(global: &Global) -> CliResult<()> {
    for node in cluster_config::members(global)? {
        let obstacle = match node.view() {
            Ok(status) if status.tls_mode.as_deref() == Some("require") => continue,
            Ok(_) => "does not: see docs/security.md".into(),
            Err(why) => format!("does not answer: {}", why.reason()),
        };
        let node = cluster_config::name_of(&node);
        return Err(CliError::not_done(format!(
            "not done: with users, all members must require TLS, and {node} {obstacle}"
        )));
    }
    Ok(())
}

pub(super) fn remove_all(global: &Global, voter: VoterFlag, is_confirmed: bool) -> CliResult {
    let mut editor = Editor::connect(global, voter)?;
    let stored = editor.read()?;
    if !is_confirmed && !stored.config.users.is_empty() {
        cluster_config::ask(
            "Without users, no secret works, and every user's certificate has all rights, even that of a removed user.",
        )?;
    }

    let slot = editor.update(
        stored,
        |config| config.users.clone(),
        |config| {
            let mut users = users_of(config)?;
            users.remove_all();
            Ok(with_users(config, &users))
        },
    )?;
    print_note("users are off: every user's certificate has all rights");
    editor.await_members(slot, IF_BEHIND);
    Ok(Exit::Done)
}

fn refusal(error: UserTableError) -> CliError {
    match &error {
        UserTableError::RemovedName(name) => CliError::usage(format!("{error}: {}", advice_on_reuse(name))),
        UserTableError::LastUser(_) => CliError::usage(format!("{error}: `synod user remove --all` turns users off")),
        _ => CliError::usage(error),
    }
}
