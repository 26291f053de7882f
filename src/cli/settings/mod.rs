//! `synod settings`: shows and changes the settings that the cluster keeps.
//!
//! Not here: how the table is replaced (`cluster_config`).

pub(super) mod changes;

use super::cluster_config::{self, Editor, NO_TABLE, VoterFlag};
use super::global::cluster_flags;
use super::shell_words::shell_word;
use super::{CliResult, Exit, Global, Output};
use changes::{Assignment, Change};
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use synod_command::console::{print, print_note, report};
use synod_command::text::escape;
use synod_gateway::settings::{self, NAMES};
use synod_proto::cluster_config::{ClusterConfig, StoredConfig};

const HELP: &str = "\
Settings (docs/settings.md has the details):
  evict=PREFIX|db=N,...              keys that the leader may delete to make space, or empty
  limit=PREFIX|db=N:SIZE             the memory that these keys may take, or `none`
  count-downtime=true|false          whether time without a leader counts towards TTLs
  redis-redeliver=PREFIX|db=N,...    lists whose jobs return if a pop's reply is lost, or `none`
  redis-flush=on|off                 whether FLUSHDB and FLUSHALL are allowed
  redis-scripts=on|off               whether Lua scripts and functions are allowed
  redis-steps=STEPS                  the work of one Redis command, transaction or script
  redis-bytes=SIZE                   the size of one Redis command, transaction or script
  redis-keyspace-events=LETTERS      as notify-keyspace-events of Redis, or `default` for all";

/// Show or change the cluster's settings: eviction, limits and Redis rules
///
/// The cluster keeps its settings, so a change needs no restart, and also holds at nodes that are down. With users, this
/// command needs the admin right.
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct SettingsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    voter: VoterFlag,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Change settings in one step, and print the command that reverses it
    ///
    /// A list replaces the old one, except that `limit` changes only the limits that it names.
    #[command(after_help = HELP)]
    Set {
        /// The new values; see below
        #[arg(required = true, value_name = "NAME=VALUE")]
        assignments: Vec<Assignment>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Set all settings: those that you do not name return to their defaults
    #[command(after_help = HELP)]
    Apply {
        /// The values that differ from the defaults; see below
        #[arg(value_name = "NAME=VALUE")]
        assignments: Vec<Assignment>,
        /// Change only what differs from the last run with this flag, or from the founding flags, and keep what was changed
        /// by hand otherwise. Do nothing before `synod finish-upgrade`. For a step of every deployment
        #[arg(long)]
        if_changed: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

#[derive(Args, Debug)]
struct ChangeFlags {
    /// Only print the changes, and exit with 1 if there are any
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before a change that lets the cluster evict more keys
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    voter: VoterFlag,
}

pub(super) fn execute(global: &Global, args: &SettingsArgs) -> CliResult {
    match &args.action {
        None => show(global, args.voter),
        Some(Action::Set { assignments, flags }) => {
            let mut editor = Editor::connect(global, flags.voter.or(args.voter))?;
            let stored = editor.read()?;
            update(&mut editor, stored, flags, |config| {
                Ok(ClusterConfig { settings: changes::assign(config, assignments)?, ..config.clone() })
            })
        }
        Some(Action::Apply { assignments, if_changed, flags }) => {
            apply(&mut Editor::connect(global, flags.voter.or(args.voter))?, assignments, *if_changed, flags)
        }
    }
}

fn show(global: &Global, voter: VoterFlag) -> CliResult {
    let stored = Editor::connect(global, voter)?.read()?;
    let values = &stored.config.settings;
    let text = match global.output {
        Output::Json => {
            let values = Map::from_iter(NAMES.map(|name| (name.into(), settings::get(values, name).into())));
            escape::json_line(json!({ "settings": values }))
        }
        Output::Text => changes::as_text(values),
    };
    print(text.as_bytes())?;
    Ok(Exit::Done)
}

fn apply(editor: &mut Editor, assignments: &[Assignment], if_changed: bool, flags: &ChangeFlags) -> CliResult {
    let wanted = changes::declared(assignments)?;
    let stored = if if_changed { editor.read_if_present()? } else { Some(editor.read()?) };
    let Some(stored) = stored else {
        print_note(format_args!("the settings were not applied: {NO_TABLE}"));
        return Ok(finish(editor.global(), flags, &[]));
    };

    update(editor, stored, flags, |config| {
        let applied = match config.applied_settings.as_str() {
            "" => config.founding.clone(),
            text => changes::from_text(text)?,
        };
        let changes = changes::between(if if_changed { &applied } else { &config.settings }, &wanted);

        let mut next = ClusterConfig { settings: changes::carry_over(config, &changes)?, ..config.clone() };
        if if_changed && wanted != applied {
            next.applied_settings = changes::as_text(&wanted);
        }
        Ok(next)
    })
}

/// Replaces the table by what `edit` makes of it, after any question, and prints what has changed.
fn update(
    editor: &mut Editor,
    stored: Arc<StoredConfig>,
    flags: &ChangeFlags,
    edit: impl Fn(&ClusterConfig) -> CliResult<ClusterConfig>,
) -> CliResult {
    let mut changes = Vec::new();
    let mut confirmed = BTreeSet::new();
    let subject = |config: &ClusterConfig| (config.settings.clone(), config.applied_settings.clone());
    let slot = editor.update(stored, subject, |config| {
        let next = edit(config)?;
        changes = changes::between(&config.settings, &next.settings);
        if flags.dry_run {
            return Ok(config.clone());
        }

        // After a conflict, another prefix may be the new one.
        let mut caches = changes::new_caches(&config.settings, &next.settings);
        caches.retain(|cache| confirmed.insert((*cache).to_owned()));
        if !flags.yes && !caches.is_empty() {
            cluster_config::ask(&format!(
                "The leader will delete keys of {} whenever three quarters of the quota are used, perhaps at once.",
                caches.join(" and ")
            ))?;
        }
        Ok(next)
    })?;

    let global = editor.global();
    let exit = finish(global, flags, &changes);
    if changes.is_empty() {
        print_note("no setting changes");
    } else if !flags.dry_run {
        print_note(format_args!("to reverse this: {}", reverse(editor, &changes)));
        editor.await_members(slot, "it will follow once it catches up");
    }
    Ok(exit)
}

/// Prints the changes, and returns the exit code.
fn finish(global: &Global, flags: &ChangeFlags, changes: &[Change]) -> Exit {
    let text = match global.output {
        Output::Json => {
            let object = |Change { name, old, new, .. }: &Change| json!({ "name": name, "old": old, "new": new });
            let changes: Value = changes.iter().map(object).collect();
            escape::json_line(json!({ "dry_run": flags.dry_run, "changes": changes }))
        }
        Output::Text => {
            let line = |Change { name, old, new, .. }: &Change| format!("{name}={new} (was {name}={old})\n");
            changes.iter().map(line).collect()
        }
    };
    report(text.as_bytes());
    if flags.dry_run && !changes.is_empty() { Exit::No } else { Exit::Done }
}

/// The command that takes the changes back.
fn reverse(editor: &Editor, changes: &[Change]) -> String {
    let mut words = cluster_flags(editor.global());
    if editor.is_voter() {
        words.push("--as-voter".into());
    }
    for Change { name, old, .. } in changes {
        let is_plain = old.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"=,:/._-".contains(&byte));
        words.push(format!("{name}={}", if is_plain { old.clone() } else { shell_word(old.as_bytes()) }));
    }
    format!("synod settings set {}", words.join(" "))
}
