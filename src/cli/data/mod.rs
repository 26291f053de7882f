//! The data commands: each runs operations, prints the reply, and maps the outcome to an exit code.
//!
//! * `files`: arguments that name files. `text`: replies as text.
//! * `requests`: operations in several pages. `show`: replies and failures. `hints`: advice on a mistaken key.
//! * `list`: ranges of keys. `spool`: their text, until all of it is exact. `removal`: `del --prefix`. `settle`: writes
//!   whose outcome is unknown. `watch`: changes as they happen. `lease`: renewals that go on. `stat`: facts of a key.
//! * `history`: past changes and values. `changes`: how `history` and `watch` show a change. `undo`: takes changes back.
//! * `changed_keys`: the history of a few keys, without the values of the others.
//! * `stored_history`: the changes in an archive or in data directories. `settling`: writes in flight that end decided.
//! * `sync`: makes a prefix equal to a folder. `elements`: `get --elements`. `upgrade`: `finish-upgrade`.

mod changed_keys;
mod changes;
pub(super) mod elements;
pub(super) mod files;
pub(super) mod hints;
pub(super) mod history;
mod lease;
mod list;
mod removal;
mod requests;
mod settle;
mod settling;
pub(super) mod show;
pub(super) mod spool;
pub(super) mod stat;
mod stored_history;
mod sweeps;
pub(super) mod sync;
mod text;
pub(super) mod undo;
mod upgrade;
mod watch;

use super::job::Reach;
use super::{CliError, CliResult, Exit, Global};
use bytes::Bytes;
use hints::prefix_hint;
use requests::run_pages;
use show::{show_error, show_reply, show_undone};
use std::io::{self, IsTerminal};
use synod_client::blocking::Client;
use synod_client::{End, Options};
use synod_command::console::{print, print_error, report};
use synod_command::{DataCommand, Form, LeaseCommand, Verb};
use synod_proto::kv::{ActionAnswer, Answer, Point};
use synod_proto::wire::{RequestOp, Served};

/// Runs one command on the data and returns the exit code. For a write, the exit code always reports the outcome of the
/// write, even if printing fails. The caller closes the client afterwards, so that closing does not delay the output.
pub(super) fn run(global: &Global, client: &mut Client, command: &DataCommand) -> CliResult {
    let mut command = command.clone();
    // `DataCommand` accepts only a revision for `--from`. So a time is taken out here, and put back once it has been
    // resolved to a revision.
    let since = match &mut command {
        DataCommand::Watch { from: Some(word), .. } => match String::from_utf8_lossy(word).parse() {
            Ok(Point::Revision(_)) => None,
            Ok(time) => {
                *word = "0".into();
                Some(time)
            }
            Err(why) => return Err(CliError::usage(format!("--from: {why}"))),
        },
        _ => None,
    };

    let command = prepare(global, command)?;
    let is_stale = matches!(command, DataCommand::Get { stale: true, .. });
    let point = match command {
        DataCommand::Get { at, .. } | DataCommand::List { at, .. } => at,
        _ => since,
    };
    match point.map(|point| history::revision_of(client, point, is_stale)).transpose() {
        Ok(at) => run_prepared(global, client, command, at),
        Err(error) => show_error(global, error),
    }
}

/// Reads the files that the arguments name, and checks all arguments.
fn prepare(global: &Global, mut command: DataCommand) -> CliResult<DataCommand> {
    files::fetch_values(&mut command, global)?;
    files::fetch_transaction(&mut command, global.literal)?;

    command.check()?;
    Ok(command)
}

/// Runs a command whose arguments are checked and whose files are read. `at`: the revision of `--at`, or of a watch's
/// `--from` with a time.
fn run_prepared(global: &Global, client: &mut Client, mut command: DataCommand, at: Option<u64>) -> CliResult {
    if let (DataCommand::Watch { from, .. }, Some(revision)) = (&mut command, at) {
        *from = Some(revision.to_string().into());
    }
    if command.verb() == Verb::Lease {
        if command.lacks_lease_prefix()
            && let Some(prefix) = lease::default_prefix(global, client)?
        {
            command.place_lease(prefix.as_bytes());
        }
        let random = Options::random()?.seed;
        command.name_lease(|| random);
    }

    if let DataCommand::Get { key, elements: true, .. } = &command
        && let Some(code) = elements::run(global, client, key, at)?
    {
        return Ok(code);
    }

    match command {
        DataCommand::List { count: true, .. } => list::count(global, client, command, at),
        DataCommand::List { .. } => list::run(global, client, command, at),
        DataCommand::Del { prefix: Some(prefix), yes, .. } => removal::run(global, client, prefix, yes),
        DataCommand::Settle { token } => settle::run(global, client, &token),
        DataCommand::Watch { .. } => watch::run(global, client, command),
        DataCommand::Lease { command: LeaseCommand::KeepAlive { id, once: false } } => lease::keep(global, client, &id),
        DataCommand::Lease { command: LeaseCommand::Run { ttl, prefix, single_child, command } } => {
            lease::run(global, client, &ttl, &prefix.unwrap_or_default(), &command, Reach::of_flag(single_child))
        }
        command => run_single(global, client, command, at),
    }
}

/// Runs a command that is one operation, and adds the advice that its result calls for.
fn run_single(global: &Global, client: &mut Client, command: DataCommand, at: Option<u64>) -> CliResult {
    let hint = if global.literal { None } else { prefix_hint(&command) };
    // Only a terminal gets the warning of a delete, because the check takes a round trip.
    let deleted = if io::stderr().is_terminal() { deleted_prefix(&command) } else { None };

    let (op, form) = command.into_request()?;
    let code = match at {
        Some(revision) => history::get(global, client, op, &form, revision)?,
        None => run_request(global, client, op, &form, deleted)?,
    };

    if let (Exit::No, Some(hint)) = (code, hint) {
        print_error(&hint);
    }
    Ok(code)
}

/// The common prefix of the keys of a `del`. `None`: it is another command.
fn deleted_prefix(command: &DataCommand) -> Option<Bytes> {
    let DataCommand::Del { key: Some(key), more, .. } = command else { return None };
    let common = |other: &Bytes| key.iter().zip(other).take_while(|(one, other)| one == other).count();
    Some(key.slice(..more.iter().map(common).min().unwrap_or(key.len())))
}

/// Sends one operation, and prints its outcome. `deleted`: it deletes keys with this prefix, and warns if that is for good.
fn run_request(global: &Global, client: &mut Client, op: RequestOp, form: &Form, deleted: Option<Bytes>) -> CliResult {
    let is_write = matches!(op, RequestOp::Write(_) | RequestOp::FinishUpgrade);
    let mut members = None;
    if op == RequestOp::FinishUpgrade {
        super::quota::warn_before_upgrade(global);
        members = Some(upgrade::Members::ask(global));
    }

    let mut end = match run_pages(client, op) {
        Ok(end) => end,
        Err(error) if is_write => {
            return Err(CliError::new(Exit::Unknown, format!("unknown, it may or may not take effect: {error}")));
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(members) = members {
        end = members.check(end);
    }

    let revision = match &end {
        End::Done(Served::Done(done)) if has_deleted(&done.answer) => Some(done.revision),
        _ => None,
    };
    let (output, code) = match end {
        End::Done(served) => show_reply(global, &form.read(served)),
        end => {
            let write = client.unknown_write();
            (show_undone(global, &end, write), Exit::of(&end))
        }
    };
    // The exit code of a write must report the write, so a failure to print its reply is not an error.
    if is_write {
        report(&output);
    } else {
        print(&output)?;
    }

    if let (Some(prefix), Some(revision)) = (deleted, revision) {
        undo::losses::warn(global, client, &prefix, &[revision]);
    }
    Ok(code)
}

/// Whether a `del` with this answer has made a revision of its own.
fn has_deleted(answer: &Answer) -> bool {
    match answer {
        Answer::Txn(txn) => txn.answers.contains(&ActionAnswer::Done),
        other => *other != Answer::NotFound,
    }
}
