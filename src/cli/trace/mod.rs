//! `synod trace`: the messages between the nodes as a picture, for people, as SVG, or as text that Mermaid draws.
//!
//! `select` chooses what belongs to a request or an election. `scene` has what all pictures show; `text`, `svg` and
//! `mermaid` draw it.
//!
//! Not here: where the reports come from ([`super::reports`]), how they are joined ([`synod_gateway::trace`]), and sentences about
//! a request ([`super::explain`]).

mod mermaid;
mod scene;
mod select;
mod svg;
#[cfg(test)]
mod tests;
mod text;

use super::reports::{ReportsFrom, note_missing};
use super::{CliError, CliResult, Exit, Global, Output};
use clap::Args;
use scene::{Scene, time};
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_command::console::{print, print_note};
use synod_command::render::quote;
use synod_command::text::escape;
use synod_gateway::trace::Trace;
use synod_gateway::trace::joined::Micros;
use synod_proto::units::parse_positive_duration;

/// Most events of a picture. No reader of Mermaid or SVG is helped by more.
const PICTURE_EVENTS_MAX: usize = 400;
const LOST_MESSAGES: &str = "Incomplete: the nodes no longer remember all messages and syncs of this request.";

/// Draw the messages between nodes: for the last write of KEY, the last election, or the last few seconds
///
/// Times are in milliseconds since the first event. A message is listed at the time it was sent, and a sync at the time
/// it finished. If KEY was only read, its last read is shown.
#[derive(Args, Clone, Debug)]
pub(super) struct TraceArgs {
    /// Trace the last election: its PREPARE and PROMISE, and the new leader's first ACCEPT and ACCEPTED
    #[arg(long, conflicts_with_all = ["key", "last", "all"])]
    election: bool,
    /// Trace the last write of this key
    #[arg(conflicts_with_all = ["last", "all"])]
    pub(super) key: Option<OsString>,
    /// Without KEY: how far back to look
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    pub(super) last: Duration,
    /// Without KEY: include heartbeats
    #[arg(long)]
    pub(super) all: bool,
    /// Explain what each kind of message means and why it was safe to send
    #[arg(long, conflicts_with_all = ["svg", "mermaid"])]
    pub(super) why: bool,
    /// Write an SVG diagram to this file; `-` is standard output
    #[arg(long, value_name = "FILE", conflicts_with = "mermaid")]
    pub(super) svg: Option<PathBuf>,
    /// Print a Mermaid sequence diagram, which GitHub and many editors render
    #[arg(long)]
    pub(super) mermaid: bool,
    #[command(flatten)]
    pub(super) reports: ReportsFrom,
}

/// What the command has chosen to show.
struct Drawing {
    part: Trace,
    /// Only SVG has it.
    title: String,
    /// A sentence that says what is missing. Every format has it.
    incomplete: Option<String>,
    /// Only text has these lines.
    footer: Vec<String>,
}

pub(super) fn execute(global: &Global, args: &TraceArgs) -> CliResult {
    if args.election {
        return execute_election(global, args);
    }

    let trace = args.reports.trace(global)?;
    let drawing = match &args.key {
        Some(key) => of_key(&trace, key.as_bytes())?,
        None => of_last(&trace, args),
    };
    show(global, args, drawing)
}

fn execute_election(global: &Global, args: &TraceArgs) -> CliResult {
    let trace = args.reports.trace_with_election(global)?;
    let Some(part) = select::of_election(&trace) else {
        note_missing(&trace);
        let why = if args.reports.from.is_some() {
            "the file does not reach back to an election"
        } else {
            "the nodes remember no election: a single node holds none, and a node forgets it when it restarts"
        };
        return Err(CliError::new(Exit::No, why));
    };

    let mut footer = vec![format!("The election began {} ago.", time(part.now_us - part.from_us))];
    footer.extend(limits(&trace, 0));
    show(global, args, Drawing { part, title: "The last election".into(), incomplete: None, footer })
}

fn of_key(trace: &Trace, key: &[u8]) -> CliResult<Drawing> {
    let name = quote(key);
    let Some(part) = select::of_key(trace, key) else {
        note_missing(trace);
        let why = format!("the nodes remember no request for {name}; `synod explain` says how far back");
        return Err(CliError::new(Exit::No, why));
    };

    let incomplete = select::lacks_messages(&part).then(|| LOST_MESSAGES.to_owned());
    let footer = footer(trace, 0);
    Ok(Drawing { part, title: format!("The last write of {name}"), incomplete, footer })
}

fn of_last(trace: &Trace, args: &TraceArgs) -> Drawing {
    let span_us = Micros::try_from(args.last.as_micros()).unwrap_or(Micros::MAX);
    let (part, hidden) = select::last(trace, span_us, args.all);

    let reach = time(trace.now_us - trace.from_us);
    let incomplete = select::lacks_events(trace, span_us).then(|| {
        format!("Incomplete: before the last {reach}, the nodes remember only the messages of their last writes.")
    });
    let footer = footer(trace, hidden);
    Drawing { part, title: "Messages between the nodes".into(), incomplete, footer }
}

/// Prints the drawing in the format that the flags ask for.
fn show(global: &Global, args: &TraceArgs, drawing: Drawing) -> CliResult {
    let Drawing { part, title, incomplete, footer } = drawing;
    if global.output == Output::Json {
        let mut json = part.to_json();
        json["incomplete"] = incomplete.into();
        print(escape::json_line(json).as_bytes())?;
        return Ok(Exit::Done);
    }

    let mut scene = Scene { incomplete, ..Scene::of(&part) };
    if args.svg.is_some() || args.mermaid {
        note_missing(&part);
        let excess = scene.events.len().saturating_sub(PICTURE_EVENTS_MAX);
        if excess > 0 {
            print_note(format_args!("the picture shows the last {PICTURE_EVENTS_MAX} events; use a shorter --last"));
        }
        scene.events.drain(..excess);
    }

    if let Some(file) = &args.svg {
        return write_picture(file, &svg::picture(&scene, &title));
    }
    if args.mermaid {
        print(mermaid::diagram(&scene).as_bytes())?;
        return Ok(Exit::Done);
    }

    let mut lines = text::lines(&scene);
    lines.push(String::new());
    if args.why {
        lines.extend(text::reasons(&scene));
        lines.push(String::new());
    }
    lines.extend(footer);
    print(format!("{}\n", lines.join("\n")).as_bytes())?;
    Ok(Exit::Done)
}

fn footer(trace: &Trace, hidden: usize) -> Vec<String> {
    let first_us = trace.messages.first().map_or(trace.from_us, |message| message.at_us().min(trace.from_us));
    let mut lines = vec![format!("The trace reaches back {}.", time(trace.now_us - first_us))];
    lines.extend(limits(trace, hidden));
    lines
}

fn write_picture(file: &Path, picture: &str) -> CliResult {
    if file == Path::new("-") {
        print(picture.as_bytes())?;
    } else if let Err(error) = fs::write(file, picture) {
        return Err(CliError::not_done(format!("{}: {error}", file.display())));
    }
    Ok(Exit::Done)
}

/// What the reader must know of the trace: the error of its clocks, and what is missing.
fn limits(trace: &Trace, hidden: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let error = trace.nodes.iter().filter_map(|node| node.clock_error_us).max();
    if let Some(error) = error.filter(|error| *error > 0) {
        let error = Micros::try_from(error).unwrap_or(Micros::MAX);
        lines.push(format!("Times of different nodes may be off by {}.", time(error)));
    }

    for node in &trace.nodes {
        if let Some(problem) = &node.problem {
            lines.push(format!("Node {} gave no report: {problem}.", node.id.0));
        } else if node.clock_error_us.is_none() {
            lines.push(format!("The clock of node {} could only be aligned by the time of day.", node.id.0));
        }
    }

    if hidden > 0 {
        lines.push(format!("{hidden} heartbeats are not shown; --all shows them."));
    }
    lines
}
