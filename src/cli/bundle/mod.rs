//! `synod bundle`: what all nodes did lately, in one file for a bug report, without values and without the names of keys.
//!
//! `redact` replaces the keys.
//!
//! Not here: reading a bundle ([`super::reports`]).

mod redact;

use super::observe::observe;
use super::reports::{BUNDLE_VERSION, EVENTS};
use super::{CliError, CliResult, Exit, Global, Output, doctor};
use clap::Args;
use redact::Names;
use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use synod_command::console::{counted, print_note, report};
use synod_command::text::escape;
use synod_engine::version::VERSION;

/// Save the nodes' recent activity for a bug report; keys and values are redacted
///
/// Values are omitted, and keys are renamed to key-1, key-2, … The file contains node addresses and log lines, so read
/// it before you share it. `synod trace` and `synod explain` read it with --from.
#[derive(Args, Clone, Debug)]
pub(super) struct BundleArgs {
    /// The file to write; `-` is standard output
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub(super) force: bool,
}

/// Collects the nodes' reports and the findings of `doctor`, replaces the keys in them, and writes them to one file.
pub(super) fn execute(global: &Global, args: &BundleArgs) -> CliResult {
    let now = observe(global, EVENTS)?;
    let Some(reports) = &now.reports else {
        let exit = if now.is_any_up() { Exit::NotDone } else { Exit::Unreachable };
        return Err(CliError::new(exit, now.problem.as_deref().unwrap_or("no node has a report")));
    };

    let mut count = 0;
    for node in &now.nodes {
        match &node.answer {
            Ok(_) => count += 1,
            Err(problem) => print_note(format_args!("{} gave no report: {problem}", node.name)),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the reader of a bug report wants to know its age")]
    let today = SystemTime::now();
    let mut bundle = json!({
        "synod_bundle": BUNDLE_VERSION,
        "created": humantime::format_rfc3339_seconds(today).to_string(),
        "synod": VERSION.as_str(),
        "reports": reports.list,
        "doctor": doctor::findings(global, &now)?,
    });
    let names = Names::of(&bundle);
    names.redact(&mut bundle);

    if let Err(error) = write(args, &bundle) {
        let hint = match error.kind() {
            io::ErrorKind::AlreadyExists => "; --force replaces it",
            _ => "",
        };
        return Err(CliError::not_done(format!("{}: {error}{hint}", args.file.display())));
    }

    if args.file != Path::new("-") {
        let file = args.file.display().to_string();
        let text = match global.output {
            Output::Json => escape::json(json!({ "file": file, "reports": count, "keys": names.len() })),
            Output::Text => {
                let reports = counted(count, "report");
                let keys = counted(names.len(), "key");
                format!("{file}: {reports}, with anonymized names for {keys}")
            }
        };
        report(format!("{text}\n").as_bytes());
        if global.output == Output::Text {
            print_note("the bundle contains addresses and log lines, so read it before you share it");
        }
    }
    Ok(Exit::Done)
}

/// Only the owner can read the file.
fn write(args: &BundleArgs, bundle: &Value) -> io::Result<()> {
    let text = escape::json_line(bundle);
    if args.file == Path::new("-") {
        return synod_command::console::print_all(text.as_bytes());
    }
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600).create_new(!args.force);
    if args.force {
        options.create(true).truncate(true);
    }
    options.open(&args.file)?.write_all(text.as_bytes())
}
