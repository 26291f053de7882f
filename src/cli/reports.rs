//! What all nodes did lately: from a file of `synod bundle`, or from the first node that answers, which collects the
//! reports of its peers. Those that it cannot reach are asked separately.
//!
//! Not here: how nodes collect the reports (`cluster::collector` in the gateway), and joining them ([`synod_gateway::trace`]).

use super::{CliError, CliResult, Exit, Global, exit};
use clap::Args;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_client::probe::{DebugError, PROBE_TIMEOUT, Survey};
use synod_command::console::print_note;
use synod_command::text;
use synod_gateway::trace::{Report, Trace};
use synod_paxos::NodeId;

/// Number of events of each node. More would keep its event loop busy for long.
pub(super) const EVENTS: usize = 2_000;
/// Shortest time for the answer: a node waits one second for its peers.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// Longest file with reports.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The version of the format of bundles.
pub(super) const BUNDLE_VERSION: u64 = 1;

/// Where the reports come from.
#[derive(Args, Clone, Debug)]
pub(super) struct ReportsFrom {
    /// Read a file written by `synod bundle` instead of querying the cluster
    #[arg(long, value_name = "FILE")]
    pub(super) from: Option<PathBuf>,
}

/// The reports of all nodes.
pub(super) struct Reports {
    /// As JSON, each of one node.
    pub(super) list: Vec<Value>,
    /// The node that collected them.
    pub(super) viewpoint: NodeId,
}

impl ReportsFrom {
    /// One trace of all nodes.
    pub(super) fn trace(&self, global: &Global) -> CliResult<Trace> {
        let reports = match &self.from {
            Some(file) => read(file)?,
            None => collect(global, &mut global.survey(PROBE_TIMEOUT).map_err(failure_of)?, EVENTS)?,
        };
        Ok(Trace::join(&reports.parse()?, reports.viewpoint))
    }

    /// One trace of all nodes that has their last election, however long ago it was.
    pub(super) fn trace_with_election(&self, global: &Global) -> CliResult<Trace> {
        let reports = match &self.from {
            Some(file) => read(file)?,
            None => collect_elections(global)?,
        };

        // Each node's events begin at another time. If they counted as incomplete, the join would drop the messages whose
        // other end is missing, such as those of a node that has died since.
        let mut list = reports.parse()?;
        for report in &mut list {
            report.events_missed = 0;
        }
        Ok(Trace::join(&list, reports.viewpoint))
    }
}

impl Reports {
    /// The reports as the library has them.
    pub(super) fn parse(&self) -> CliResult<Vec<Report>> {
        let reports = self.list.iter().map(Report::from_json);
        reports.collect::<Result<_, _>>().map_err(|error| CliError::new(Exit::Protocol, error))
    }
}

/// Names the nodes that are missing from a trace, on standard error.
pub(super) fn note_missing(trace: &Trace) {
    for node in &trace.nodes {
        if let Some(problem) = &node.problem {
            print_note(format_args!("node {} gave no report: {problem}", node.id.0));
        }
    }
}

/// The public functions of these commands print such an error and return its exit code, instead of passing it on.
fn failure_of(error: io::Error) -> CliError {
    CliError::new(Exit::of_error(&error), error)
}

/// The reports of all members. Each has at most `events` events.
pub(super) fn collect(global: &Global, survey: &mut Survey, events: usize) -> CliResult<Reports> {
    let mut errors = Vec::new();
    for viewpoint in survey.first_nodes() {
        let answer = ask(global, survey, viewpoint, &format!("trace {events}"));
        let mut list = match answer.map(|mut trace| trace["reports"].take()) {
            Ok(Value::Array(list)) => list,
            Ok(_) => {
                let node = viewpoint;
                let reason = "its answer has no reports".into();
                errors.push(DebugError::Refused { node, reason });
                continue;
            }
            Err(error) => {
                errors.push(error);
                continue;
            }
        };

        // A node that the viewpoint cannot reach may still answer this process.
        for missing in list.iter_mut().filter(|report| report["problem"].is_string()) {
            survey.complete().map_err(failure_of)?;
            let command = format!("report {events}");
            if let Some(Ok(report)) = node_of(missing).map(|node| ask(global, survey, node, &command)) {
                *missing = report;
            }
        }
        return Ok(Reports { list, viewpoint });
    }

    if errors.is_empty() {
        survey.complete().map_err(failure_of)?; // names the cluster that has answered instead of the pinned one
    }
    let code = if errors.iter().any(DebugError::is_refusal) {
        Exit::NotDone
    } else {
        Exit::Unreachable
    };
    let mut problems: Vec<String> = errors.iter().map(DebugError::to_string).collect();
    problems.extend(survey.silent_endpoints());
    if errors.is_empty() {
        problems.push(exit::CHECK_ENDPOINTS.into());
    }
    Err(CliError::new(code, format!("no node returned the reports: {}", problems.join("; "))))
}

/// The reports of all members, each with the messages of its last election.
fn collect_elections(global: &Global) -> CliResult<Reports> {
    let mut survey = global.survey(PROBE_TIMEOUT).map_err(failure_of)?;
    let mut reports = collect(global, &mut survey, EVENTS)?;
    survey.complete().map_err(failure_of)?;

    // An older node refuses the command. Its newest events may still reach back to the election.
    for report in reports.list.iter_mut().filter(|report| !report["problem"].is_string()) {
        if let Some(Ok(election)) = node_of(report).map(|node| ask(global, &survey, node, "report election")) {
            *report = election;
        }
    }
    Ok(reports)
}

fn ask(global: &Global, survey: &Survey, node: NodeId, command: &str) -> Result<Value, DebugError> {
    let mut port = survey.open(node)?;
    port.set_timeout(ANSWER_TIME.max(global.timeout))?;
    port.json(command)
}

fn node_of(report: &Value) -> Option<NodeId> {
    report["node"].as_u64()?.try_into().ok().map(NodeId)
}

/// Reads a bundle, or what `json trace` at a debug port has printed.
fn read(file: &Path) -> CliResult<Reports> {
    let invalid = |why: &str| CliError::usage(format!("{}: {why}", text::name(file)));
    let text = text::read(file, FILE_BYTES_MAX).map_err(|error| invalid(&error.cause.to_string()))?;
    let line = text.strip_suffix("OK\n").unwrap_or(&text);
    let mut bundle: Value =
        serde_json::from_str(line).map_err(|error| invalid(&format!("it is not a bundle: {error}")))?;

    if bundle["synod_bundle"].as_u64().is_some_and(|version| version > BUNDLE_VERSION) {
        return Err(invalid("a newer version of synod wrote it"));
    }
    match bundle["reports"].take() {
        Value::Array(list) => {
            let viewpoint = list.first().and_then(node_of).unwrap_or(NodeId(0));
            Ok(Reports { list, viewpoint })
        }
        _ => Err(invalid("it is not a bundle: it has no reports")),
    }
}
