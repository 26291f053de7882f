//! `synod ready --all`: waits until every member is ready, so that one of them can be stopped without losing the majority.
//!
//! It uses the debug command `ready`, which the nodes of an older release also know. They are the ones that get upgraded.

use crate::cli::{Global, exit};
use crate::client::probe::{DebugError, DebugPort, PROBE_TIMEOUT, ReplyEnd, Survey};
use crate::console::{print_error, report};
use crate::paxos::NodeId;
use serde_json::Value;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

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
    loop {
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        survey.complete()?;
        let obstacle = match check(&survey, except) {
            Ok(()) => break,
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
    }
    let other = if except.is_empty() { "" } else { " other" };
    report(format!("ok: all{other} members are ready\n").as_bytes());
    Ok(exit::DONE)
}

fn check(survey: &Survey, except: &[NodeId]) -> Result<(), Obstacle> {
    let members = survey.members();
    if members.is_empty() {
        let reasons = [survey.silent_endpoints(), survey.stray_endpoints()].concat();
        return Err(Obstacle {
            reason: format!("no member answers: {}", reasons.join("; ")),
            code: exit::UNREACHABLE,
        });
    }
    for node in members.iter().filter(|node| !except.contains(node)) {
        if let Some(reason) = why_not_ready(survey.open(*node)?)? {
            let reason = format!("node {}: {reason}", node.0);
            return Err(Obstacle { reason, code: exit::NO });
        }
    }
    // With a mistyped id, the caller would go on to restart some other node.
    match except.iter().find(|node| !members.contains(node)) {
        Some(&node) => Err(DebugError::NoSuchNode { node, members }.into()),
        None => Ok(()),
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
