//! `synod del --prefix`: removes all keys with a prefix, after asking.

use super::hints::explain_no_key;
use super::requests::run_all;
use super::settling::SettlingPipeline;
use super::show::{confirm, line, show_failure};
use super::undo::{Affected, Trail, losses};
use crate::{CliError, CliResult, Exit, Global, Output};
use bytes::Bytes;
use serde_json::json;
use std::io::{self, IsTerminal, Write};
use synod_client::blocking::Client;
use synod_client::tasks::Task;
use synod_client::tasks::count::Count;
use synod_client::tasks::removal::Removal;
use synod_client::{Cause, End, Failure};
use synod_command::console::{counted, print_error, report};
use synod_command::render::quote;
use synod_proto::kv::{Answer, Done, Query, Range, RangeContent};
use synod_proto::wire::{RequestOp, Served};

/// Number of keys that the confirmation prompt lists.
const SAMPLES_MAX: u32 = 5;

/// How the removal has ended.
enum Outcome {
    Complete,
    /// By a signal, before the last request.
    Interrupted,
    Failed(End),
}

/// Removes all keys that begin with `prefix`. `yes`: without a question.
///
/// # Errors
/// The operating system failed this process before anything was removed.
pub(super) fn run(global: &Global, client: &mut Client, prefix: Bytes, yes: bool) -> CliResult {
    if !yes && !io::stdin().is_terminal() {
        return Err(CliError::usage(
            "cannot ask for confirmation because standard input is not a terminal; use --yes to delete without asking",
        ));
    }

    let range = Range::of_prefix(prefix.clone());
    if !yes {
        match count(client, range.clone())? {
            // There is no key to remove, so there is nothing to ask.
            Ok(0) => {}
            Ok(keys) if is_wanted(global, client, keys, &prefix)? => {}
            Ok(_) => {
                return Err(CliError::new(Exit::No, "nothing was removed"));
            }
            Err(end) => {
                report(&show_failure(global, &end));
                return Ok(Exit::of(&end));
            }
        }
    }

    let mut trail = Trail::new(global, &prefix);
    let mut removal = Removal::new(range);
    let outcome = remove(client, &mut removal, &mut trail);
    for revision in removal.revisions() {
        trail.add_revision(*revision);
    }

    let removed = removal.removed();
    let code = match outcome {
        Ok(Outcome::Complete) => {
            let output = match global.output {
                Output::Json => line(&json!({ "outcome": "done", "answer": "removed", "count": removed })),
                Output::Text if io::stdout().is_terminal() => format!("removed {}\n", counted(removed, "key")).into(),
                // Also for one key: scripts match this line.
                Output::Text => format!("removed {removed} keys\n").into_bytes(),
            };
            report(&output);
            if removed == 0 {
                explain_no_key(&prefix);
            }
            Exit::Done
        }
        Ok(Outcome::Interrupted) => Exit::Interrupted,
        Ok(Outcome::Failed(end)) => {
            report(&show_failure(global, &end));
            Exit::of(&end)
        }
        Err(error) => {
            trail.mark_incomplete();
            print_error(&format!("unknown, more keys may be removed: {error}"));
            Exit::Unknown
        }
    };

    if code == Exit::Interrupted || (code != Exit::Done && removed > 0) {
        print_error(&format!("{} removed so far; repeat the command to remove the rest", counted(removed, "key")));
    }

    let code = if trail.is_interrupted() { Exit::Interrupted } else { code };
    trail.report(client, Affected::AnyKeys);
    Ok(code)
}

/// Runs the requests of `removal`, one at a time.
fn remove(client: &mut Client, removal: &mut Removal, trail: &mut Trail<'_>) -> io::Result<Outcome> {
    // If the delete's outcome stays unknown, the user can search the history from this revision on.
    match client.run(RequestOp::Query(Query::Keys(Vec::new())))? {
        End::Done(Served::Done(done)) => trail.begin_after(done.revision)?,
        End::Done(_) => return Ok(Outcome::Failed(End::NotDone(unexpected_reply()))),
        end => return Ok(Outcome::Failed(end)),
    }

    let mut pipeline = SettlingPipeline::new(client);
    while let Some(op) = removal.next_op() {
        if trail.is_interrupted() {
            return Ok(Outcome::Interrupted);
        }

        pipeline.submit(client, op, ());
        let ended = pipeline.wait(client)?.expect("a request is open");
        trail.add_if_unknown(&ended);
        match ended.end {
            End::Done(served) => {
                if let Err(failure) = removal.receive(served) {
                    trail.mark_incomplete();
                    return Ok(Outcome::Failed(End::Unknown(failure)));
                }
            }
            End::NotDone(Failure { cause: Cause::Code(code), .. }) if removal.on_refused(code) => {}
            end => return Ok(Outcome::Failed(end)),
        }
    }
    Ok(Outcome::Complete)
}

fn unexpected_reply() -> Failure {
    Failure { cause: Cause::Protocol, tries: 1, detail: "unexpected reply".into(), reason: None }
}

fn count(client: &mut Client, range: Range) -> io::Result<Result<u64, End>> {
    let mut count = Count::new(range);
    let counted = run_all(client, &mut count, Count::next_op, |count, served| Ok(count.receive(served)))?;
    if let Err(end) = counted {
        return Ok(Err(end));
    }
    Ok(Ok(count.into_count().map_or(0, |(keys, _)| keys)))
}

/// The first keys of a range. None if they cannot be read: the question can do without them.
fn samples(client: &mut Client, range: &Range) -> io::Result<Vec<Bytes>> {
    let first = Range { limit: SAMPLES_MAX, content: RangeContent::Keys, ..range.clone() };
    Ok(match client.run(RequestOp::Query(Query::Range(first)))? {
        End::Done(Served::Done(Done { answer: Answer::Page(page), .. })) => {
            page.entries.into_iter().map(|entry| entry.key).collect()
        }
        _ => Vec::new(),
    })
}

/// Asks at the terminal.
fn is_wanted(global: &Global, client: &mut Client, keys: u64, prefix: &Bytes) -> io::Result<bool> {
    let samples = samples(client, &Range::of_prefix(prefix.clone()))?;
    let warning = losses::forecast(global, prefix);

    let mut stderr = io::stderr().lock();
    for key in &samples {
        writeln!(stderr, "  {}", quote(key))?;
    }
    if !samples.is_empty() && keys > samples.len() as u64 {
        writeln!(stderr, "  and {} more", keys - samples.len() as u64)?;
    }
    if let Some(warning) = warning {
        writeln!(stderr, "{warning}")?;
    }
    confirm(&format!("Remove {} that begin with {}?", counted(keys, "key"), quote(prefix)))
}
