//! `synod ready --all`: waits until every member is ready, so that one of them can be stopped without losing the majority.
//! With `--except`, it also waits while writes depend on the disk space of those nodes.
//!
//! No majority needs a read replica. So `--except` checks only voters, and without it a replica is awaited only if it answers.
//!
//! It uses only debug commands that the nodes of an older release also know. They are the ones that get upgraded.

use crate::cli::diagnosis::disk_reserve;
use crate::cli::{Global, exit};
use serde_json::Value;
use std::io;
use std::thread;
use std::time::{Duration, Instant};
use synod_client::probe::{DebugError, DebugPort, PROBE_TIMEOUT, ReplyEnd, Survey};
use synod_client::status::StatusView;
use synod_node::console::{print_error, report};
use synod_paxos::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The checks of `ready`, the most telling first.
const CHECKS: [&str; 4] = ["alive", "has_joined", "has_quorum", "can_write"];

/// Why not all members are ready.
struct Obstacle {
    reason: String,
    /// The exit code if it stays.
    code: u8,
}

impl Obstacle {
    fn can_pass(&self) -> bool {
        matches!(self.code, exit::NO | exit::UNREACHABLE)
    }
}

impl From<DebugError> for Obstacle {
    fn from(error: DebugError) -> Obstacle {
        let code = match error {
            DebugError::NoEndpoint(_) => exit::UNREACHABLE,
            DebugError::NoSuchNode { .. } => exit::USAGE,
            _ if error.is_refusal() => exit::NOT_DONE,
            _ => exit::NO,
        };
        let reason = error.to_string();
        Obstacle { reason, code }
    }
}

/// Returns the exit code.
pub(super) fn wait(global: &Global, except: &[NodeId]) -> io::Result<u8> {
    #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
    let began = Instant::now();
    let mut reported = String::new();
    let ready = loop {
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        survey.complete()?;
        let obstacle = match check(&survey, except) {
            Ok(ready) => break ready,
            Err(obstacle) => obstacle,
        };
        if !obstacle.can_pass() || began.elapsed() >= global.timeout {
            print_error(&format!("not ready: {}", obstacle.reason));
            return Ok(obstacle.code);
        }
        if obstacle.reason != reported {
            print_error(&format!("waiting: {}", obstacle.reason));
            reported = obstacle.reason;
        }
        thread::sleep(POLL_INTERVAL);
    };
    let other = if except.is_empty() { "" } else { " other" };
    report(format!("ok: all{other} {ready} are ready\n").as_bytes());
    Ok(exit::DONE)
}

/// Returns who is ready: all "members", or only all "voters".
fn check(survey: &Survey, except: &[NodeId]) -> Result<&'static str, Obstacle> {
    let members = survey.members();
    if members.is_empty() {
        let reasons = [survey.silent_endpoints(), survey.stray_endpoints()].concat();
        return Err(Obstacle { reason: format!("no member answers: {}", reasons.join("; ")), code: exit::UNREACHABLE });
    }
    let mut ready = "members";
    for &node in members.iter().filter(|node| !except.contains(node)) {
        let (ask, id) = (|| why_not_ready(survey.open(node)?), node.0);
        let reason = if !survey.learners().contains(&node) {
            ask()?.map(|reason| format!("node {id}: {reason}"))
        } else if except.is_empty()
            && let Ok(reason) = ask()
        {
            reason.map(|reason| format!("node {id}: {reason}; it does not vote, so you may go on with --except {id}"))
        } else {
            ready = "voters";
            None
        };
        if let Some(reason) = reason {
            return Err(Obstacle { reason, code: exit::NO });
        }
    }
    // With a mistyped id, the caller would go on to restart some other node.
    match except.iter().find(|node| !members.contains(node)) {
        Some(&node) => Err(DebugError::NoSuchNode { node, members }.into()),
        None if except.is_empty() => Ok(ready),
        None => check_space(survey, except).map(|()| ready),
    }
}

/// A node with a full disk is ready, but does not count towards the majority that a write needs.
fn check_space(survey: &Survey, except: &[NodeId]) -> Result<(), Obstacle> {
    let members = survey.members();
    let remaining = members.iter().filter(|node| !except.contains(node) && !survey.learners().contains(node));
    let remaining = remaining.map(|node| Report::of(survey, *node));
    let mut remaining = remaining.collect::<Result<Vec<_>, _>>()?;
    let voters = remaining.first().and_then(|report| report.status.voters.as_ref());
    let voters = voters.map_or(members, |ids| ids.iter().copied().map(NodeId).collect()); // before 0.3.0, all members vote
    remaining.retain(|report| voters.contains(&report.node));

    let quorum = voters.len() / 2 + 1;
    let with_space = remaining.iter().filter(|report| !report.is_full).count();
    // With too few voters, as in a cluster of two, a restart stops the writes whatever the disks hold.
    if with_space >= quorum || remaining.len() < quorum {
        return Ok(());
    }
    let has_space = |node: &&NodeId| match Report::of(survey, **node) {
        Ok(report) => !report.is_full,
        // It may only be slow to answer.
        Err(_) => remaining.iter().any(|report| report.is_connected_to(**node)),
    };
    let leaving = voters.iter().filter(|node| except.contains(node));
    let have_writes_stopped = with_space + leaving.filter(has_space).count() < quorum;
    match remaining.iter().find(|report| report.is_full) {
        Some(full) if !have_writes_stopped => Err(Obstacle {
            reason: format!(
                "node {}: its free disk space is below --disk-reserve, so the restart would stop all writes; free space \
                 there first",
                full.node.0
            ),
            code: exit::NO,
        }),
        _ => Ok(()),
    }
}

/// What a member says about its disk and its peers.
struct Report {
    node: NodeId,
    status: StatusView,
    is_full: bool,
}

impl Report {
    fn of(survey: &Survey, node: NodeId) -> Result<Report, DebugError> {
        let mut port = survey.open(node)?;
        let status = StatusView::from_json(&port.json("status")?);
        // The status of an older release does not have the reserve.
        let reserve = port.json("config")?["disk_reserve"].as_u64();
        let reserve = reserve.unwrap_or_else(|| disk_reserve(&status));
        let is_full = status.free_bytes < reserve;
        Ok(Report { node, status, is_full })
    }

    fn is_connected_to(&self, node: NodeId) -> bool {
        self.status.peers_up.contains(&node.0)
    }
}

/// `None`: the node is ready.
fn why_not_ready(mut port: DebugPort) -> Result<Option<String>, DebugError> {
    port.send(b"json ready")?;
    let line = port.next_line()?;
    if let Some(ReplyEnd::Err { code, message }) = ReplyEnd::parse(&line) {
        return Ok(Some(format!("{code}: {message}")));
    }
    let answer: Value = serde_json::from_slice(&line).unwrap_or_default();
    if answer["ready"] == true {
        return Ok(None);
    }
    let failed = CHECKS.iter().find(|check| answer[**check] == false);
    let reason = failed.and_then(|check| answer[format!("{check}_reason")].as_str());
    Ok(Some(reason.unwrap_or("it gives no reason").into()))
}
