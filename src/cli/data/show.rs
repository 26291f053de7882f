//! What the data commands print: replies, failures, usage errors and questions.
//!
//! Not here: the text of each kind of reply (`text`).

use super::text;
use crate::global::cluster_flags;
use crate::{CliResult, Exit, Global, Output, exit};
use serde_json::{Value, json};
use std::io::{self, BufRead, Write};
use synod_client::Reason;
use synod_client::blocking::Error;
use synod_client::{Cause, End, Failure, WriteId};
use synod_command::console::{print, print_error};
use synod_command::text::escape;
use synod_command::{Reply, render};
use synod_proto::wire::Code;

/// The end of the message about a key that holds a collection.
const WRONG_TYPE_ADVICE: &str = "; `synod get KEY --elements` shows a collection";
/// The advice with which a node ends that message. It is meant for the clients of other ports.
const WRONG_TYPE_NODE_ADVICE: &str = ": read it through the Redis port";

/// The reply for standard output, and the exit code. Everything else goes to standard error.
pub(super) fn show_reply(global: &Global, reply: &Reply) -> (Vec<u8>, Exit) {
    let output = match global.output {
        Output::Json => line(&render::reply_json(reply)),
        Output::Text => text::reply(reply, global.raw),
    };
    (output, if reply.no.is_some() { Exit::No } else { Exit::Done })
}

/// What standard output shows of an operation that is not done or unknown. The reason goes to standard error.
pub(crate) fn show_failure(global: &Global, end: &End) -> Vec<u8> {
    show_undone(global, end, None)
}

/// Shows why a call of the library has failed, and returns the exit code.
pub(crate) fn show_error(global: &Global, error: Error) -> CliResult {
    let end = match error {
        Error::NotDone(failure) => End::NotDone(failure),
        Error::Unknown(failure) => End::Unknown(failure),
        Error::Io(error) => return Err(error.into()),
    };
    fail(global, &end)
}

/// Names all transactions of a command whose outcomes are unknown, if there are more than the one that its error names.
pub(super) fn show_unknown_writes(writes: &[WriteId]) {
    if writes.len() > 1 {
        let tokens = Vec::from_iter(writes.iter().map(WriteId::to_string)).join(" ");
        print_error(&format!("{} transactions are unknown, and `synod settle` decides each: {tokens}", writes.len()));
    }
}

/// Shows a read that is not done, and returns the exit code.
pub(crate) fn fail(global: &Global, end: &End) -> CliResult {
    print(&show_failure(global, end))?;
    Ok(Exit::of(end))
}

/// As [`show_failure`], with the command that decides an unknown write.
pub(super) fn show_undone(global: &Global, end: &End, write: Option<WriteId>) -> Vec<u8> {
    let Some(failure) = end.failure() else {
        return Vec::new();
    };

    let wrong_type = wrong_type_reason(end);
    if global.output == Output::Json {
        let mut object = json!({
            "outcome": end.class(),
            "code": failure.cause.name(),
            "reason": wrong_type.unwrap_or_else(|| failure.to_string()),
            "attempts": failure.tries,
            "retryable": end.is_retryable(),
        });
        if let Some(write) = write {
            object["token"] = write.to_string().into();
        }
        return line(&object);
    }

    match wrong_type {
        Some(reason) => print_error(&format!("not done: {reason}")),
        None => print_error(&end.to_string()),
    }
    if let Some(write) = write {
        // Scripts take the token from the end of the line, so the flags come before the command.
        let flags = cluster_flags(global).join(" ");
        let flags = if flags.is_empty() { flags } else { format!(" (add {flags})") };
        print_error(&format!("this command decides whether it was done{flags}: synod settle {write}"));
    }

    match (failure.cause, failure.reason) {
        (_, Some(Reason::MayBeInTransit)) => {
            let seconds = global.timeout.as_secs().saturating_mul(2).max(60);
            print_error(&format!(
                "if the nodes are up, a tunnel or proxy may hide a slow upload: try --timeout {seconds}s"
            ));
        }
        (Cause::NoEndpoint, _) => print_error(exit::CHECK_ENDPOINTS),
        (_, Some(Reason::StillTransferring)) => {
            print_error("the link is too slow to carry this request or its reply in time: raise --timeout");
        }
        // The detail of a known cause names the remedy itself.
        (Cause::Code(Code::NotSupported), None) => {
            print_error("once all nodes run this version, `synod finish-upgrade` makes the cluster support it");
        }
        _ => {}
    }
    Vec::new()
}

/// Why a request was refused for a key that holds a collection, with one piece of advice. `None`: it has ended otherwise.
fn wrong_type_reason(end: &End) -> Option<String> {
    let End::NotDone(Failure { cause: cause @ Cause::Code(Code::WrongType), detail, .. }) = end else { return None };
    let finding = match detail.trim_end_matches(WRONG_TYPE_NODE_ADVICE) {
        "" => cause.words(),
        finding => finding,
    };
    Some(format!("{}: {finding}{WRONG_TYPE_ADVICE}", cause.name()))
}

pub(super) fn line(value: &Value) -> Vec<u8> {
    escape::json_line(value).into_bytes()
}

/// Asks at the terminal.
pub(super) fn confirm(question: &str) -> io::Result<bool> {
    let mut stderr = io::stderr().lock();
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
