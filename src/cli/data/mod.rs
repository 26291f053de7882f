//! The data commands: each runs operations, prints the reply, and maps the outcome to an exit code.
//!
//! * `files`: arguments that name files. `flags`: those that only the command line has. `text`: replies as text.
//! * `list`: ranges of keys. `spool`: their text, until all of it is exact. `removal`: `del --prefix`. `settle`: writes
//!   whose outcome is unknown. `watch`: changes as they happen. `lease`: renewals that go on. `stat`: facts of a key.
//! * `history`: past changes and values. `changes`: how `history` and `watch` show a change. `undo`: takes changes back.

mod changes;
mod files;
mod flags;
pub(super) mod history;
mod lease;
mod list;
mod removal;
mod settle;
pub(super) mod spool;
pub(super) mod stat;
mod text;
pub(super) mod undo;
mod watch;

pub(super) use flags::MoreFlags;

use super::global::cluster_flags;
use super::{Global, Output, exit};
use serde_json::{Value, json};
use std::io::{self, BufRead, Write};
use synod_client::blocking::{Client, Error};
use synod_client::{Cause, End, Failure, Options, WriteId};
use synod_command::text::escape;
use synod_command::{DataCommand, Form, LeaseCommand, ParseError, Part, Reply, Verb, render};
use synod_node::console::{print, print_error, report};
use synod_proto::kv::{Answer, Point};
use synod_proto::units::months_warning;
use synod_proto::wire::{Code, RefusalCause, RequestOp, Served};

/// Runs one command on the data and returns the exit code. For a write, the exit code always reports the outcome of the
/// write, even if printing fails. The caller closes the client after that: nobody need wait for it.
///
/// # Errors
/// The operating system failed this process, or the result of a read cannot be written.
pub fn run(global: &Global, client: &mut Client, command: &DataCommand) -> io::Result<u8> {
    run_with(global, client, command, &MoreFlags::default())
}

/// As [`run`], with the flags that only the command line has.
pub(super) fn run_with(
    global: &Global,
    client: &mut Client,
    command: &DataCommand,
    more: &MoreFlags,
) -> io::Result<u8> {
    let mut command = command.clone();
    // The command language knows only revisions, so a time stays outside until it is resolved.
    let since = match &mut command {
        DataCommand::Watch { from: Some(word), .. } => match String::from_utf8_lossy(word).parse() {
            Ok(Point::Revision(_)) => None,
            Ok(time) => {
                *word = "0".into();
                Some(time)
            }
            Err(why) => return refuse(&ParseError::usage(format!("--from: {why}"))),
        },
        _ => None,
    };
    match prepare(global, command) {
        Ok(command) => {
            let is_stale = matches!(command, DataCommand::Get { stale: true, .. });
            match more.at.or(since).map(|point| history::revision_of(client, point, is_stale)).transpose() {
                Ok(at) => run_prepared(global, client, command, (more, at)),
                Err(error) => show_error(global, error),
            }
        }
        Err(error) => {
            print_error(&error);
            Ok(exit::USAGE)
        }
    }
}

/// Reads the files that the arguments name, and checks all arguments.
fn prepare(global: &Global, mut command: DataCommand) -> Result<DataCommand, String> {
    if !global.literal {
        files::fetch_values(&mut command)?;
    }
    files::fetch_transaction(&mut command, global.literal)?;
    command.check().map_err(|error| error.to_string())?;
    command.each_word(&mut |part, word| {
        if let Some(warning) = (part == Part::Time).then(|| months_warning(&String::from_utf8_lossy(word))).flatten() {
            print_error(&warning);
        }
        Ok::<(), String>(())
    })?;
    Ok(command)
}

/// `at`: the revision of `--at`, or of a watch's `--from` with a time.
fn run_prepared(
    global: &Global,
    client: &mut Client,
    mut command: DataCommand,
    (more, at): (&MoreFlags, Option<u64>),
) -> io::Result<u8> {
    if let (DataCommand::Watch { from, .. }, Some(revision)) = (&mut command, at) {
        *from = Some(revision.to_string().into());
    }
    if command.verb() == Verb::Lease {
        let random = Options::random()?.seed;
        command.name_lease(|| random);
    }
    match command {
        DataCommand::List { count: true, .. } => list::count(global, client, command, at),
        DataCommand::List { .. } => list::run(global, client, command, (more, at)),
        DataCommand::Del { prefix: Some(prefix), yes, .. } => removal::run(global, client, prefix, yes),
        DataCommand::Settle { token } => settle::run(global, client, &token),
        DataCommand::Watch { .. } => watch::run(global, client, command, more),
        DataCommand::Lease { command: LeaseCommand::KeepAlive { id, once: false } } => lease::keep(global, client, &id),
        DataCommand::Lease { command: LeaseCommand::Run { ttl, prefix, command } } => {
            lease::run(global, client, &ttl, &prefix.unwrap_or_default(), &command)
        }
        command => {
            let hint = prefix_hint(&command).filter(|_| !global.literal);
            let code = match (command.into_request(), at) {
                (Ok((op, form)), Some(revision)) => history::get(global, client, (op, &form), revision)?,
                (Ok((op, form)), None) => run_request(global, client, op, &form)?,
                (Err(error), _) => return refuse(&error),
            };
            hint.iter().filter(|_| code == exit::NO).for_each(|hint| print_error(hint));
            Ok(code)
        }
    }
}

/// A hint for a command whose only key looks like a prefix or a pattern.
pub(super) fn prefix_hint(command: &DataCommand) -> Option<String> {
    let (key, instead) = match command {
        DataCommand::Get { key, more, .. } if more.is_empty() => (key, "list PREFIX --values"),
        DataCommand::Del { key: Some(key), more, .. } if more.is_empty() => (key, "del --prefix PREFIX"),
        DataCommand::Watch { key: Some(key), .. } => (key, "watch --prefix PREFIX"),
        _ => return None,
    };
    let hint = || format!("{} names one key; for all keys with a prefix, use `synod {instead}`", render::quote(key));
    matches!(key.last(), Some(b'/' | b'*')).then(hint)
}

/// A hint for a prefix that looks like a pattern.
pub(super) fn pattern_hint(prefix: &[u8]) -> Option<String> {
    prefix.contains(&b'*').then(|| format!("{} is a prefix, not a pattern, so leave out the *", render::quote(prefix)))
}

/// Explains why no key was found, if the prefix looks like a pattern.
fn explain_no_key(prefix: &[u8]) {
    pattern_hint(prefix).inspect(|hint| print_error(&format!("no key was found: {hint}")));
}

/// Asks at the terminal.
fn confirm(question: &str) -> io::Result<bool> {
    let mut stderr = io::stderr().lock();
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn refuse(error: &ParseError) -> io::Result<u8> {
    print_error(&error.to_string());
    Ok(exit::USAGE)
}

/// Runs a command that is one operation.
fn run_request(global: &Global, client: &mut Client, op: RequestOp, form: &Form) -> io::Result<u8> {
    let is_write = matches!(op, RequestOp::Write(_) | RequestOp::FinishUpgrade);
    if op == RequestOp::FinishUpgrade {
        super::quota::warn_before_upgrade(global);
    }
    let end = match run_pages(client, op) {
        Ok(end) => end,
        Err(error) if is_write => {
            print_error(&format!("unknown, it may or may not take effect: {error}"));
            return Ok(exit::UNKNOWN);
        }
        Err(error) => return Err(error),
    };
    let (output, code) = match end {
        End::Done(served) => show_reply(global, &form.read(served)),
        end => {
            let write = client.unknown_write();
            (show_undone(global, &end, write), exit::of(&end))
        }
    };
    if is_write {
        report(&output);
    } else {
        print(&output)?;
    }
    Ok(code)
}

/// Runs an operation. Of a read of several keys: all of its pages, as one.
fn run_pages(client: &mut Client, mut op: RequestOp) -> io::Result<End> {
    let mut entries = Vec::new();
    loop {
        let mut end = client.run(op.clone())?;
        let End::Done(Served::Done(done) | Served::StaleDone { done, .. }) = &mut end else {
            return Ok(end);
        };
        let Answer::Page(page) = &mut done.answer else {
            return Ok(end);
        };
        let next = match &op {
            RequestOp::Query(query) => query.after(page).map(RequestOp::Query),
            RequestOp::QueryStale { query, at_least } => {
                query.after(page).map(|query| RequestOp::QueryStale { query, at_least: *at_least })
            }
            _ => None,
        };
        entries.append(&mut page.entries);
        let Some(next) = next else {
            (page.count, page.next) = (entries.len() as u64, None);
            page.entries = entries;
            return Ok(end);
        };
        op = next;
    }
}

/// The reply for standard output, and the exit code. Everything else goes to standard error.
fn show_reply(global: &Global, reply: &Reply) -> (Vec<u8>, u8) {
    let output = match global.output {
        Output::Json => line(&render::reply_json(reply)),
        Output::Text => text::reply(reply, global.raw),
    };
    (output, if reply.no.is_some() { exit::NO } else { exit::DONE })
}

/// What standard output shows of an operation that is not done or unknown. The reason goes to standard error.
pub(super) fn show_failure(global: &Global, end: &End) -> Vec<u8> {
    show_undone(global, end, None)
}

/// Shows why a call of the library has failed, and returns the exit code.
pub(super) fn show_error(global: &Global, error: Error) -> io::Result<u8> {
    let end = match error {
        Error::NotDone(failure) => End::NotDone(failure),
        Error::Unknown(failure) => End::Unknown(failure),
        Error::Io(error) => return Err(error),
    };
    print(&show_failure(global, &end))?;
    Ok(exit::of(&end))
}

/// As [`show_failure`], with the command that decides an unknown write.
fn show_undone(global: &Global, end: &End, write: Option<WriteId>) -> Vec<u8> {
    let Some(failure) = end.failure() else {
        return Vec::new();
    };
    if global.output == Output::Json {
        let mut object = json!({
            "outcome": end.class(),
            "code": failure.cause.name(),
            "reason": failure.to_string(),
            "attempts": failure.tries,
            "retryable": end.is_retryable(),
        });
        if let Some(write) = write {
            object["token"] = write.to_string().into();
        }
        return line(&object);
    }
    print_error(&end.to_string());
    if let Some(write) = write {
        // Scripts take the token from the end of the line, so the flags come before the command.
        let flags = match cluster_flags(global).join(" ") {
            flags if flags.is_empty() => flags,
            flags => format!(" (add {flags})"),
        };
        print_error(&format!("this command decides whether it was done{flags}: synod settle {write}"));
    }
    match failure.cause {
        Cause::NoEndpoint => print_error(exit::CHECK_ENDPOINTS),
        // The detail of a known cause names the remedy itself.
        Cause::Code(code @ Code::NotSupported) if RefusalCause::of(code, &failure.detail).is_none() => {
            print_error("once all nodes run this version, `synod finish-upgrade` makes the cluster support it");
        }
        _ => {}
    }
    Vec::new()
}

fn line(value: &Value) -> Vec<u8> {
    escape::json_line(value).into_bytes()
}

/// Passes the operations of a task to the cluster, and their answers to `receive`, until `next` has no more.
fn run_all<T>(
    client: &mut Client,
    task: &mut T,
    next: impl Fn(&T) -> Option<RequestOp>,
    mut receive: impl FnMut(&mut T, Served) -> io::Result<Result<(), Failure>>,
) -> io::Result<Result<(), End>> {
    while let Some(op) = next(task) {
        let is_write = op.write().is_some();
        match client.run(op)? {
            End::Done(served) => {
                if let Err(failure) = receive(task, served)? {
                    return Ok(Err(match is_write {
                        true => End::Unknown(failure),
                        false => End::NotDone(failure),
                    }));
                }
            }
            end => return Ok(Err(end)),
        }
    }
    Ok(Ok(()))
}
