//! What all nodes of a cluster show at one moment.
//!
//! Any debug port that answers has the reports of all nodes. Without one, each endpoint is asked for its status, which has
//! no rates and times.
//!
//! Not here: what commands make of it ([`super::top`], [`super::doctor`]).

use super::Global;
use super::reports::{Reports, collect};
use serde_json::Value;
use std::io;
use std::time::Duration;

/// An endpoint that does not answer within this time is shown as silent.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster at one moment.
pub(super) struct Observation {
    pub(super) nodes: Vec<Node>,
    /// The reports that it is made of, if a debug port has answered.
    pub(super) reports: Option<Reports>,
    /// Why no debug port has answered.
    pub(super) problem: Option<String>,
}

/// A node, or an address at which none answers.
#[derive(Clone, Debug)]
pub(super) struct Node {
    /// `node 3`, or its address in `--endpoints`.
    pub(super) name: String,
    /// What it shows, or why it does not answer.
    pub(super) answer: Result<Facts, String>,
}

/// What a node shows.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// As `json status` shows it.
    pub(super) status: Value,
    /// As `json metrics` shows them; null without a report.
    pub(super) counters: Value,
    /// Version of its program, from its report.
    pub(super) build: Option<String>,
    /// Median of the last syncs, and the time that one in a hundred exceeds.
    pub(super) sync: Option<(Duration, Duration)>,
}

impl Facts {
    /// A number of the status.
    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.status[name].as_u64()
    }

    /// A counter.
    pub(super) fn counter(&self, name: &str) -> Option<u64> {
        self.counters[name].as_u64()
    }

    fn of(report: &Value) -> Facts {
        let sync = |name: &str| report["sync_us"][name].as_u64().map(Duration::from_micros);
        Facts {
            status: report["status"].clone(),
            counters: report["rates"].clone(),
            build: report["build"].as_str().map(String::from),
            sync: sync("p50").zip(sync("p99")),
        }
    }
}

impl Observation {
    pub(super) fn is_any_up(&self) -> bool {
        self.nodes.iter().any(|node| node.answer.is_ok())
    }
}

/// Asks the cluster. Each report has at most `events` events.
///
/// # Errors
/// The operating system failed this process, or the flags for TLS are wrong.
pub(super) fn observe(global: &Global, events: usize) -> io::Result<Observation> {
    global.security()?;
    match collect(global, events) {
        Ok(reports) => Ok(Observation {
            nodes: reports.list.iter().map(node_of).collect(),
            reports: Some(reports),
            problem: None,
        }),
        Err((problem, _)) => {
            let answers = global.statuses(&global.endpoints, TIMEOUT.min(global.timeout))?;
            let facts = |status| Facts {
                status,
                ..Facts::default()
            };
            let nodes = global.endpoints.iter().zip(answers).map(|(endpoint, answer)| Node {
                name: endpoint.clone(),
                answer: answer.map(facts).map_err(|why| why.to_string()),
            });
            Ok(Observation {
                nodes: nodes.collect(),
                reports: None,
                problem: Some(problem),
            })
        }
    }
}

fn node_of(report: &Value) -> Node {
    Node {
        name: format!("node {}", report["node"]),
        answer: match report["problem"].as_str() {
            Some(problem) => Err(problem.to_owned()),
            None => Ok(Facts::of(report)),
        },
    }
}
