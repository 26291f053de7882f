//! `synod user apply`: makes the cluster's users those of a file.

use super::cluster::{IF_BEHIND, check_tls, users_of, with_users};
use super::{file, reuse_of, show};
use crate::cluster_config::{Editor, NO_TABLE, VoterFlag};
use crate::{CliError, CliResult, Exit, Global, Output};
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use synod_command::console::{print_note, report};
use synod_command::text::{self, escape};
use synod_gateway::access::{UserChange, UserTableError};
use synod_proto::cluster_config::ClusterConfig;

/// Make the cluster's users those of a file
///
/// It prints whom it adds, changes and removes. A user who is not in the file is removed. An outdated file cannot bring
/// back a removed user or a dropped secret: the command then changes nothing, and exits with 3.
#[derive(Args, Debug)]
pub(super) struct ApplyArgs {
    /// A users file, as `synod user list --file` prints it; - means standard input
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// Only print the changes, and exit with 1 if there are any
    #[arg(long)]
    dry_run: bool,
    /// Let the file bring back removed users, whose certificates then work again, and dropped secrets
    #[arg(long)]
    reuse_name: bool,
    /// Keep the users if the last run, or the last one with this flag, had the same file, unless users are off. Do nothing
    /// before `synod finish-upgrade`. For a step of every deployment
    #[arg(long)]
    if_changed: bool,
    #[command(flatten)]
    voter: VoterFlag,
}

pub(super) fn run(global: &Global, args: &ApplyArgs) -> CliResult {
    let (text, wanted) = file::read(&args.path)?;
    let name = text::name(&args.path);
    let mut editor = Editor::connect(global, args.voter)?;
    let stored = if args.if_changed { editor.read_if_present()? } else { Some(editor.read()?) };
    let Some(stored) = stored else {
        print_note(format_args!("{name} was not applied: {NO_TABLE}"));
        return Ok(finish(global, args, &[]));
    };

    let global = &editor.global().clone();
    let mut changes = Vec::new();
    let mut is_skipped = false;
    let subject = |config: &ClusterConfig| (config.users.clone(), config.users_history.clone());
    let slot = editor.update(stored, subject, |config| {
        let before = users_of(config)?;
        changes.clear();
        if before.users().is_none() {
            check_tls(global)?;
        }

        // A deployment that has a users file never leaves the cluster open.
        let may_skip = args.if_changed && before.users().is_some();
        is_skipped = may_skip && (before.was_deployed_last(&wanted) || before.was_applied_last(&wanted));

        let mut after = before.clone();
        if !is_skipped {
            after.apply(&text, reuse_of(args.reuse_name)).map_err(|error| refusal(&name, &error))?;
        }
        if args.if_changed && after.was_applied_last(&wanted) {
            after.note_deployed();
        }
        changes = after.changes_since(&before);
        Ok(if args.dry_run { config.clone() } else { with_users(config, &after) })
    })?;

    let exit = finish(global, args, &changes);
    if is_skipped {
        print_note(format_args!("{name} has not changed since it was applied"));
    } else if changes.is_empty() {
        print_note(format_args!("the cluster has the users of {name} already"));
    } else if !args.dry_run {
        editor.await_members(slot, IF_BEHIND);
    }
    Ok(exit)
}

/// Prints the changes, and returns the exit code.
fn finish(global: &Global, args: &ApplyArgs, changes: &[UserChange]) -> Exit {
    let text = match global.output {
        Output::Json => {
            escape::json_line(json!({ "dry_run": args.dry_run, "changes": show::changes_as_json(changes) }))
        }
        Output::Text => show::changes_as_text(changes),
    };
    report(text.as_bytes());
    if args.dry_run && !changes.is_empty() { Exit::No } else { Exit::Done }
}

fn refusal(name: &str, error: &UserTableError) -> CliError {
    let advice = match error {
        UserTableError::RemovedName(_) | UserTableError::DroppedSecret(_) => {
            ". The file may be outdated: compare it with `synod user list --file`, or add --reuse-name if you mean that"
        }
        _ => "",
    };
    CliError::not_done(format!("{name} was not applied: {error}{advice}"))
}
