//! What all nodes of a cluster show at one moment.
//!
//! It is made of the nodes' reports. Where those cannot be had, as for a user without `monitor`, each node is asked for its
//! status, which has no rates and times.
//!
//! Not here: what commands make of it ([`super::top`], [`super::doctor`]).

use super::Global;
use super::reports::{Reports, collect};
use serde_json::Value;
use std::io;
use std::time::Duration;
use synod_client::probe::PROBE_TIMEOUT;
use synod_client::status::StatusView;

/// A cluster at one moment.
pub(super) struct Observation {
    pub(super) nodes: Vec<Node>,
    /// The reports that it is made of, if there are any.
    pub(super) reports: Option<Reports>,
    /// Why there are no reports.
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
    pub(super) status: StatusView,
    /// As `json metrics` shows them; null without a report.
    pub(super) counters: Value,
    /// Version of its program, from its report.
    pub(super) build: Option<String>,
    /// Median of the last syncs, and the time that one in a hundred exceeds.
    pub(super) sync: Option<(Duration, Duration)>,
}

impl Facts {
    /// A counter.
    pub(super) fn counter(&self, name: &str) -> Option<u64> {
        self.counters[name].as_u64()
    }

    fn of(report: &Value) -> Facts {
        let sync = |name: &str| report["sync_us"][name].as_u64().map(Duration::from_micros);
        Facts {
            status: StatusView::from_json(&report["status"]),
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
    let mut survey = global.survey(PROBE_TIMEOUT)?;
    match collect(global, &mut survey, events) {
        Ok(reports) => {
            Ok(Observation { nodes: reports.list.iter().map(node_of).collect(), reports: Some(reports), problem: None })
        }
        Err(error) => {
            let facts = |status| Facts { status: StatusView::from_json(&status), ..Facts::default() };
            let nodes = survey.statuses()?.into_iter().map(|node| Node {
                name: match node.id {
                    Some(id) if node.stray.is_none() => format!("node {}", id.0),
                    _ => node.address,
                },
                answer: match node.stray {
                    Some(stray) => Err(stray.reason),
                    None => node.answer.map(facts).map_err(|why| why.to_string()),
                },
            });
            Ok(Observation { nodes: nodes.collect(), reports: None, problem: Some(error.to_string()) })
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
