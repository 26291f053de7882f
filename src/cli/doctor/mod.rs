//! `synod doctor`: what makes a cluster slow or fragile, and what to change.
//!
//! * `machine`: before the first start, the machine and the disk of a data directory. `cluster`: all running nodes.
//!   `network`: what lies between them. `authorities`: the CAs of their certificates.
//!
//! Not here: the next step for a cluster that lacks nodes or data (`diagnosis`, the last finding), and why one request
//! was slow.

mod authorities;
mod clients;
mod cluster;
mod machine;
mod network;
mod space;

use super::diagnosis::{self, Finding, Level};
use super::observe::{Observation, observe};
use super::{CliResult, Exit, Global, Output};
use clap::Args;
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use synod_command::console::print;
use synod_command::text::escape;
use synod_proto::units::round_duration;

/// Diagnose performance and reliability problems; exits with 1 if something needs fixing
///
/// With --data-dir, checks this machine before the first start: disk sync latency, file system, free space, open file
/// limit and clock. Test files are removed afterwards. Without it, checks all running nodes.
#[derive(Args, Clone, Debug)]
pub(super) struct DoctorArgs {
    /// Check this machine for a node with this data directory, which need not exist yet
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
}

/// Enough events of each node to find messages between all of them.
const EVENTS: usize = 400;
/// From this median on, a faster disk makes a noticeable difference.
const SYNC_SLOW: Duration = Duration::from_millis(10);
/// Clients notice a single sync of this length.
const SYNC_TOO_SLOW: Duration = Duration::from_millis(100);

pub(super) fn execute(global: &Global, args: &DoctorArgs) -> CliResult {
    let (findings, is_reached) = match &args.data_dir {
        Some(directory) => (machine::examine(directory), true),
        None => {
            let now = observe(global, EVENTS)?;
            (examine(global, &now)?, now.is_any_up())
        }
    };

    let text = match global.output {
        Output::Json => escape::json_line(as_json(&findings)),
        Output::Text => as_text(findings.clone()),
    };
    print(text.as_bytes())?;

    if !is_reached {
        Ok(Exit::Unreachable)
    } else if findings.iter().any(|finding| finding.level == Level::Change) {
        Ok(Exit::No)
    } else {
        Ok(Exit::Done)
    }
}

/// The findings about a running cluster, as JSON.
pub(super) fn findings(global: &Global, now: &Observation) -> io::Result<Value> {
    Ok(as_json(&examine(global, now)?))
}

fn examine(global: &Global, now: &Observation) -> io::Result<Vec<Finding>> {
    let mut findings = cluster::examine(now);
    findings.extend(clients::examine(global, now)?);
    findings.extend(authorities::examine(global));
    // A report that cannot be read comes from a build that has changed it.
    let reports = now.reports.as_ref().and_then(|reports| reports.parse().ok());
    findings.extend(reports.into_iter().flat_map(|reports| network::examine(&reports)));
    findings.sort_by_key(|finding| finding.level);
    findings.extend(diagnosis::ask(global)?.as_ref().map(Finding::diagnosis));
    Ok(findings)
}

/// Rates how long syncs take: the median, and the time that one in a hundred exceeds.
fn rate_sync(median: Duration, p99: Duration) -> Finding {
    let text =
        format!("a sync takes {}; one in a hundred takes {} or more", round_duration(median), round_duration(p99));

    if p99 >= SYNC_TOO_SLOW {
        let advice = "use a faster disk: each write waits for the syncs of a majority, and a slower leader hands over";
        Finding::change("sync", text, advice)
    } else if median >= SYNC_SLOW {
        let advice = "each write waits for the syncs of a majority; a local SSD is faster";
        Finding::hint("sync", text, advice)
    } else {
        Finding::fine("sync", text)
    }
}

/// A silent node is reported once: its own finding, which has the reason, comes last and gets the advice of the diagnosis.
/// JSON keeps both findings, because programs look for their subjects.
fn as_text(mut findings: Vec<Finding>) -> String {
    let is_silent = |finding: &Finding| finding.subject == "nodes" && finding.level == Level::Change;
    if let Some(last) = findings.iter().rposition(is_silent)
        && let Some(diagnosis) = findings.pop_if(|finding| finding.is_node_down)
    {
        findings[last].advice = diagnosis.advice;
        findings.sort_by_key(is_silent);
    }
    findings.iter().map(lines).collect()
}

/// The finding, and below it the advice.
fn lines(finding: &Finding) -> String {
    let node = finding.node.map(|id| format!("node {id}: ")).unwrap_or_default();
    let mut lines = format!("{:<6}  {node}{}\n", finding.level.name(), finding.text);
    if !finding.advice.is_empty() {
        lines += &format!("        -> {}\n", finding.advice);
    }
    lines
}

fn as_json(findings: &[Finding]) -> Value {
    let rows = findings.iter().map(|finding| {
        json!({
            "level": finding.level.name(),
            "subject": finding.subject,
            "node": finding.node,
            "text": finding.text,
            "advice": Some(&finding.advice).filter(|advice| !advice.is_empty()),
        })
    });
    json!({ "findings": rows.collect::<Vec<Value>>() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::Diagnosis;
    use synod_paxos::NodeId;

    #[test]
    fn silent_node_is_reported_once() {
        let silent = Finding::symptom("nodes", "node 3 does not answer: refused");
        let other = Finding::change("faults", "faults: pause", "");
        let down = Finding::diagnosis(&Diagnosis::NodeDown { nodes: vec![NodeId(3)] });
        let text = as_text(vec![silent.clone(), other, down.clone()]);
        let advice = format!("        -> {}", down.advice);
        assert_eq!(
            Vec::from_iter(text.lines()),
            ["change  faults: pause", "change  node 3 does not answer: refused", &advice]
        );

        // A node that stops during the examination has only the diagnosis, and other diagnoses have news of their own.
        assert!(as_text(vec![down]).contains("there is no answer from n3"));
        assert!(as_text(vec![silent, Finding::diagnosis(&Diagnosis::NoLeader)]).contains("have no leader"));
    }
}
