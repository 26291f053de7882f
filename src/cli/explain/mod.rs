//! `synod explain`: where the last write of a key spent its time, or why it was refused or is unknown, in sentences.
//!
//! Not here: the sentences ([`trace::explain`](mod@crate::explain::sentences)), and the messages as a picture ([`super::trace`]).

pub(super) mod sentences;

use super::reports::{ReportsFrom, note_missing};
use super::{CliResult, Exit, Global, Output};
use crate::explain::sentences::explain;
use clap::Args;
use serde_json::json;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use synod_command::console::print;
use synod_command::text::escape;

/// Explain why the last write of KEY was slow, refused or unknown
///
/// Without KEY, explains the last write of any key. If KEY was only read, explains its last read.
#[derive(Args, Clone, Debug)]
pub(super) struct ExplainArgs {
    /// The key
    pub(super) key: Option<OsString>,
    #[command(flatten)]
    pub(super) reports: ReportsFrom,
}

pub(super) fn execute(global: &Global, args: &ExplainArgs) -> CliResult {
    let trace = args.reports.trace(global)?;
    note_missing(&trace);
    let key = args.key.as_ref().map(|key| key.as_bytes());
    let is_known = trace.requests.iter().any(|request| key.is_none() || request.key.as_deref() == key);
    let lines = explain(&trace, key);
    let text = match global.output {
        Output::Json => escape::json(json!({ "known": is_known, "sentences": lines })),
        Output::Text => lines.join("\n"),
    };
    print(format!("{text}\n").as_bytes())?;
    Ok(if is_known { Exit::Done } else { Exit::No })
}
