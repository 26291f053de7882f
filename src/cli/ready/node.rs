//! Asks a node for its readiness through its client port, as `synod ready --endpoints` and `--all` do.

use super::http;
use crate::cli::{Global, exit};
use serde_json::Value;
use std::io;
use synod_client::probe::{DebugError, DebugPort, ReplyEnd, Survey};
use synod_command::console::{print_error, report};
use synod_paxos::NodeId;

/// The checks of `ready`, the most telling first.
const CHECKS: [&str; 4] = ["alive", "has_joined", "has_quorum", "can_write"];

/// Why a check fails.
pub(super) struct Obstacle {
    pub(super) reason: String,
    /// The exit code if it stays.
    pub(super) code: u8,
}

impl Obstacle {
    pub(super) fn can_pass(&self) -> bool {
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

/// Succeeds if `property`, which is `ready` or `alive`, holds for a node at the endpoints. Like any command, it needs only
/// one of them. `path` asks the same over HTTP. Returns the exit code.
pub(super) fn check_endpoints(global: &Global, property: &str, path: &str) -> io::Result<u8> {
    let mut code = exit::UNREACHABLE;
    for endpoint in &global.endpoints {
        let mut survey = Survey::begin(std::slice::from_ref(endpoint), global.timeout, global.security()?)?;
        let nodes = survey.first_nodes();
        if nodes.is_empty() {
            print_error(&[survey.silent_endpoints(), survey.stray_endpoints()].concat().join("; "));
        }
        for node in nodes {
            let Err(obstacle) = check(&survey, node, property) else {
                report(format!("ok: node {} is {property}\n", node.0).as_bytes());
                return Ok(exit::DONE);
            };
            code = obstacle.code;
            if code == exit::NOT_DONE {
                print_error(&obstacle.reason);
                code = http::check_debug_port(global, endpoint, path).unwrap_or(code);
            } else {
                print_error(&format!("not {property}: {}", obstacle.reason));
            }
            if code == exit::DONE {
                return Ok(code);
            }
        }
    }
    if code == exit::NOT_DONE {
        print_error("`synod ready HOST:PORT` with the node's --http-listen address needs no certificate and no user");
    }
    Ok(code)
}

pub(super) fn check(survey: &Survey, node: NodeId, property: &str) -> Result<(), Obstacle> {
    match why_not(property, survey.open(node)?)? {
        Some(reason) => Err(Obstacle { reason: format!("node {}: {reason}", node.0), code: exit::NO }),
        None => Ok(()),
    }
}

/// `None`: the property holds.
pub(super) fn why_not(property: &str, mut port: DebugPort) -> Result<Option<String>, DebugError> {
    port.send(b"json ready")?;
    let line = port.next_line()?;
    if let Some(ReplyEnd::Err { code, message }) = ReplyEnd::parse(&line) {
        return Ok(Some(format!("{code}: {message}")));
    }
    let answer: Value = serde_json::from_slice(&line).unwrap_or_default();
    if answer[property] == true {
        return Ok(None);
    }
    let failed = CHECKS.iter().find(|check| answer[**check] == false);
    let reason = failed.and_then(|check| answer[format!("{check}_reason")].as_str());
    Ok(Some(reason.unwrap_or("it gives no reason").into()))
}
