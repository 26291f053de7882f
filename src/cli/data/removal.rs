//! `synod del --prefix`: removes many keys, after asking.

use super::hints::explain_no_key;
use super::requests::run_all;
use super::settling::SettlingPipeline;
use super::show::{confirm, line, show_failure};
use super::undo::{Affected, Trail, losses};
use crate::cli::{CliError, CliResult, Exit, Global, Output};
use bytes::Bytes;
use serde_json::json;
use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use synod_client::blocking::Client;
use synod_client::tasks::Task;
use synod_client::tasks::count::Count;
use synod_client::tasks::removal::KEYS_PER_TXN;
use synod_client::{Cause, End, Failure};
use synod_command::console::{counted, print_error, report};
use synod_command::render::quote;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op, Query, Range, RangeContent, Txn};
use synod_proto::wire::{RequestOp, Served};

/// Number of keys that the confirmation prompt lists.
const SAMPLES_MAX: u32 = 5;

/// How the removal has ended.
enum Outcome {
    Complete,
    /// By a signal, before the last key.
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
    let mut removed = 0;
    let code = match remove(client, range, &mut trail, &mut removed) {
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

/// Reads the keys of a range page by page, and deletes them in transactions, several at a time. `removed` counts the keys
/// that are certainly gone.
fn remove(client: &mut Client, range: Range, trail: &mut Trail<'_>, removed: &mut u64) -> io::Result<Outcome> {
    // The tag of a read is its query. A transaction has none.
    let mut pipeline = SettlingPipeline::<Option<Query>>::new(client);
    let mut next_page = Some(Query::Range(Range { content: RangeContent::Keys, ..range }));
    let mut keys = VecDeque::<Bytes>::new();
    let mut failure = None::<End>;

    loop {
        if failure.is_none() && !trail.is_interrupted() {
            while !keys.is_empty() && pipeline.has_space() {
                let deletes = keys.drain(..KEYS_PER_TXN.min(keys.len())).map(Action::del);
                pipeline.submit(client, RequestOp::Write(Op::Txn(Box::new(Txn::default().then(deletes)))), None);
            }
            if keys.is_empty()
                && let Some(query) = next_page.take()
            {
                pipeline.submit(client, RequestOp::Query(query.clone()), Some(query));
            }
        }

        let Some(ended) = pipeline.wait(client)? else { break };
        trail.add_if_unknown(&ended);
        match (ended.tag, ended.end) {
            (Some(query), End::Done(Served::Done(Done { revision, answer: Answer::Page(page), .. }))) => {
                trail.begin_after(revision)?;
                next_page = query.after(&page);
                keys.extend(page.entries.into_iter().map(|entry| entry.key));
            }
            (None, End::Done(Served::Done(Done { revision, answer: Answer::Txn(txn), .. }))) => {
                let count = txn.answers.iter().filter(|answer| **answer == ActionAnswer::Done).count();
                *removed += count as u64;
                // A transaction that removes nothing is answered with the revision of another client's write.
                if count > 0 {
                    trail.add_revision(revision);
                }
            }
            (query, End::Done(_)) => {
                let unexpected =
                    Failure { cause: Cause::Protocol, tries: 1, detail: "unexpected reply".into(), reason: None };
                failure = Some(if query.is_some() {
                    End::NotDone(unexpected)
                } else {
                    trail.mark_incomplete();
                    End::Unknown(unexpected)
                });
            }
            // An unknown outcome matters more than a refusal.
            (_, end) if failure.is_none() || end.is_maybe_done() => failure = Some(end),
            _ => {}
        }
    }

    Ok(match failure {
        Some(end) => Outcome::Failed(end),
        None if keys.is_empty() && next_page.is_none() => Outcome::Complete,
        None => Outcome::Interrupted,
    })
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
