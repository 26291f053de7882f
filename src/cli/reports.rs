//! What all nodes did lately: from the first debug port that answers, because each has the reports of all nodes, or from
//! a file of `synod bundle`.
//!
//! Not here: how nodes collect the reports (`node::collector`), and joining them ([`crate::trace`]).

use super::debug::PROBE_TIMEOUT;
use super::{Global, exit};
use crate::client::probe::{DebugAddress, DebugError, DebugPort};
use crate::paxos::NodeId;
use crate::text;
use crate::trace::{Report, Trace};
use clap::Args;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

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
pub struct ReportsFrom {
    /// Read a file written by `synod bundle` instead of querying the cluster
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
}

/// The reports of all nodes.
pub(super) struct Reports {
    /// As JSON, each of one node.
    pub(super) list: Vec<Value>,
    /// The node that collected them.
    pub(super) viewpoint: NodeId,
}

/// An error message, and the exit code.
pub(super) type Failure = (String, u8);

impl ReportsFrom {
    /// One trace of all nodes.
    pub(super) fn trace(&self, global: &Global) -> Result<Trace, Failure> {
        match &self.from {
            Some(file) => read(file).map_err(|words| (format!("{}: {words}", text::name(file)), exit::USAGE))?,
            None => collect(global, EVENTS)?,
        }
        .join()
        .map_err(|words| (words, exit::PROTOCOL))
    }
}

impl Reports {
    fn join(&self) -> Result<Trace, String> {
        Ok(Trace::join(&self.parse()?, self.viewpoint))
    }

    /// The reports as the library has them.
    pub(super) fn parse(&self) -> Result<Vec<Report>, String> {
        let reports = self.list.iter().map(Report::from_json);
        reports.collect::<Result<_, _>>().map_err(|error| error.to_string())
    }
}

/// Asks the nodes one after the other, until one answers. Each report has at most `events` events.
pub(super) fn collect(global: &Global, events: usize) -> Result<Reports, Failure> {
    let failed = |error: io::Error| (error.to_string(), exit::of_error(&error));
    let security = global.security().map_err(failed)?;
    let (mut problems, mut is_any_up) = (Vec::new(), false);
    for endpoint in &global.endpoints {
        let ask = || {
            let timeout = PROBE_TIMEOUT.min(global.timeout);
            let address = DebugAddress::at(endpoint, timeout, security)?;
            let mut port = DebugPort::open(&address, timeout, security)?;
            port.set_timeout(ANSWER_TIME.max(global.timeout))?;
            Ok((port.json(&format!("trace {events}"))?["reports"].take(), address.node()))
        };
        match ask() {
            Ok((Value::Array(list), viewpoint)) => return Ok(Reports { list, viewpoint }),
            Ok(_) => problems.push(format!("{endpoint}: its answer has no reports")),
            Err(error) => {
                is_any_up |= matches!(
                    error,
                    DebugError::Off(_) | DebugError::LocalOnly(_) | DebugError::Refused { .. }
                );
                problems.push(format!("{endpoint}: {error}"));
            }
        }
    }
    let words = format!("no debug port returned the nodes' reports: {}", problems.join("; "));
    Err((words, if is_any_up { exit::NOT_DONE } else { exit::UNREACHABLE }))
}

/// Reads a bundle, or what `json trace` at a debug port has printed.
fn read(file: &Path) -> Result<Reports, String> {
    let text = text::read(file, FILE_BYTES_MAX).map_err(|error| error.cause.to_string())?;
    let line = text.strip_suffix("OK\n").unwrap_or(&text);
    let mut bundle: Value = serde_json::from_str(line).map_err(|error| format!("it is not a bundle: {error}"))?;
    if bundle["synod_bundle"]
        .as_u64()
        .is_some_and(|version| version > BUNDLE_VERSION)
    {
        return Err("a newer version of synod wrote it".into());
    }
    match bundle["reports"].take() {
        Value::Array(list) => {
            let id = list.first().and_then(|report| report["node"].as_u64());
            let viewpoint = NodeId(id.and_then(|id| u16::try_from(id).ok()).unwrap_or_default());
            Ok(Reports { list, viewpoint })
        }
        _ => Err("it is not a bundle: it has no reports".into()),
    }
}
