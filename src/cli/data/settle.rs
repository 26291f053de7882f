//! `synod settle`: decides a write whose outcome is unknown.
//!
//! The exit code takes the place of the write's own: 0 or 1 if it was done, 3 if it never will be, 4 if that is still
//! open.

use super::show::{line, show_reply};
use crate::{CliError, CliResult, Exit, Global, Output};
use serde_json::json;
use synod_client::WriteId;
use synod_client::blocking::{Client, Error, Settled};
use synod_command::console::{print_error, report};
use synod_command::{Form, render};
use synod_proto::kv::{ActionAnswer, Answer};
use synod_proto::wire::Served;

/// Decides the write with this token.
pub(super) fn run(global: &Global, client: &mut Client, token: &[u8]) -> CliResult {
    let write = String::from_utf8_lossy(token).parse::<WriteId>();
    let write = write.map_err(|error| CliError::usage(format!("{}: {error}", render::quote(token))))?;

    let (output, code) = match client.settle(write) {
        Ok(Settled::Done(done)) => {
            let had_no_effect = had_no_effect(&done.answer);
            let (output, code) = show_reply(global, &Form::Plain.read(Served::Done(done)));
            (output, if had_no_effect { Exit::No } else { code })
        }
        Ok(Settled::Never) => {
            let words = "the write has not run, and never will";
            (show_undone(global, "not_done", "never", words), Exit::NotDone)
        }
        Err(Error::Unknown(failure)) => {
            let words = format!("it is no longer possible to tell whether the write took effect: {failure}");
            let shown = show_undone(global, "unknown", failure.cause.name(), &words);
            (shown, Exit::Unknown)
        }
        Err(error) => {
            let words = format!("the outcome is still unknown, and the same command can be tried again: {error}");
            (show_undone(global, "unknown", "undecided", &words), Exit::Unknown)
        }
    };

    report(&output);
    Ok(code)
}

/// Whether the write was a command such as `incr` or `expire` whose answer was no. Only its transaction is known here.
fn had_no_effect(answer: &Answer) -> bool {
    let Answer::Txn(txn) = answer else { return false };
    let is_no = |answer: &ActionAnswer| matches!(answer, ActionAnswer::Absent | ActionAnswer::Failed(_));
    txn.held && !txn.answers.is_empty() && txn.answers.iter().all(is_no)
}

/// What standard output shows of a write that was not done or is still unknown.
fn show_undone(global: &Global, outcome: &str, code: &str, words: &str) -> Vec<u8> {
    if global.output == Output::Json {
        return line(&json!({ "outcome": outcome, "code": code, "reason": words }));
    }
    print_error(words);
    Vec::new()
}
