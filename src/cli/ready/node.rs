//! Asks a node for its readiness through its client port, as `synod ready --endpoints` and `--all` do.

use super::http;
use crate::{CliError, CliResult, Exit, Global};
use serde_json::Value;
use synod_client::probe::{DebugError, DebugPort, ReplyEnd, Survey};
use synod_command::console::{print_error, report};
use synod_paxos::NodeId;

/// The checks of `ready`, the most telling first.
const CHECKS: [&str; 4] = ["alive", "has_joined", "has_quorum", "can_write"];

/// Why a node cannot be checked, with the exit code if that stays so.
pub(super) fn obstacle(error: DebugError) -> CliError {
    let exit = match error {
        DebugError::NoEndpoint(_) => Exit::Unreachable,
        DebugError::NoSuchNode { .. } => Exit::Usage,
        _ if error.is_refusal() => Exit::NotDone,
        _ => Exit::No,
    };
    CliError::new(exit, error)
}

/// Succeeds if `property`, which is `ready` or `alive`, holds for a node at the endpoints. Like any command, it needs only
/// one of them. `path` asks the same over HTTP. Returns the exit code.
pub(super) fn check_endpoints(global: &Global, property: &str, path: &str) -> CliResult {
    let mut code = Exit::Unreachable;
    for endpoint in &global.endpoints {
        let mut survey = Survey::begin(std::slice::from_ref(endpoint), global.timeout, global.security()?)?;
        let nodes = survey.first_nodes();
        if nodes.is_empty() {
            print_error(&[survey.silent_endpoints(), survey.stray_endpoints()].concat().join("; "));
        }

        for node in nodes {
            let Err(error) = check(&survey, node, property) else {
                report(format!("ok: node {} is {property}\n", node.0).as_bytes());
                return Ok(Exit::Done);
            };

            code = error.exit();
            // The node has refused the question. Its debug port may answer it without a certificate or a user.
            if code == Exit::NotDone {
                print_error(&error.to_string());
                code = http::check_debug_port(global, endpoint, path).unwrap_or(code);
            } else {
                print_error(&format!("not {property}: {error}"));
            }
            if code == Exit::Done {
                return Ok(code);
            }
        }
    }

    if code == Exit::NotDone {
        print_error("`synod ready HOST:PORT` with the node's --http-listen address needs no certificate and no user");
    }
    Ok(code)
}

pub(super) fn check(survey: &Survey, node: NodeId, property: &str) -> CliResult<()> {
    match survey.open(node).and_then(|port| why_not(property, port)).map_err(obstacle)? {
        Some(reason) => Err(CliError::new(Exit::No, format!("node {}: {reason}", node.0))),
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
