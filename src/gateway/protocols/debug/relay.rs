//! `on ID COMMAND`: passes a command to a peer and returns its reply, for clients that can reach only this node.
//!
//! The peer trusts this node, so the caller has checked the user's right. Unless the user is an admin, this node
//! redacts the reply.

use super::command::{self, Command, Diagnostic, Line};
use super::reply;
use crate::cluster::TOO_MANY_QUESTIONS;
use crate::cluster::collector::{Answer, NoAnswer, Purpose};
use crate::cluster::trace::view_of;
use crate::context::Context;
use crate::host::Node;
use crate::limits::RELAY_TIMEOUT;
use crate::redactor::Redactor;
use crate::trace::Report;
use serde_json::{Value, json};
use synod_paxos::NodeId;
use synod_proto::wire::Code;
use synod_proto::wire::frame::DEBUG_LINE_BYTES_MAX;

/// A command that waits for the peer's reply.
#[derive(Debug)]
pub(super) enum Relay {
    Verbatim,
    /// The peer was asked for JSON. `json` says whether the client wants that, too.
    Redacted {
        redactor: Redactor,
        kind: Diagnostic,
        json: bool,
    },
}

/// Sends `line` to node `to`.
///
/// # Errors
/// The code and the message of the reply. Nothing was sent.
pub(super) fn begin(
    context: &mut Context<'_>,
    node: &Node<'_>,
    to: NodeId,
    line: &[u8],
) -> Result<Relay, (&'static str, String)> {
    let relay = match context.redactor().zip(Diagnostic::of(line)) {
        Some((redactor, (kind, json))) if kind != Diagnostic::Public => Relay::Redacted { redactor, kind, json },
        _ => Relay::Verbatim,
    };

    // Only JSON can be redacted, so the peer is asked for JSON even if the client wants text.
    let prefix: &[u8] = if matches!(relay, Relay::Redacted { json: false, .. }) {
        b"json "
    } else {
        b""
    };
    let line = &[prefix, line].concat();
    if line.len() > DEBUG_LINE_BYTES_MAX {
        let message = format!("a relayed command has at most {DEBUG_LINE_BYTES_MAX} bytes: connect to node {}", to.0);
        return Err((Code::TooLarge.name(), message));
    }

    let own = context.shared.config.node;
    let link = node.host.peers().get(&to).map_or(Err("no such node"), |peer| peer.debug_link());
    if let Err(reason) = link
        && to != own
    {
        return Err(("unreachable", format!("node {} cannot reach node {}: {reason}", own.0, to.0)));
    }

    // Only a few questions may be open at once, and one to a silent node stays open until its timeout. So only commands
    // that wait for consensus get a long timeout.
    let timeout = match command::parse(line) {
        Ok(Some(Line { command: Command::Data(_), .. })) => RELAY_TIMEOUT + context.shared.config.request_timeout,
        _ => RELAY_TIMEOUT,
    };
    if !context.ask_nodes(node, &[to], line, Purpose::Debug, timeout) {
        return Err((Code::Busy.name(), TOO_MANY_QUESTIONS.into()));
    }
    Ok(relay)
}

/// Writes the peer's reply, or why there is none.
pub(super) fn show(out: &mut Vec<u8>, relay: &Relay, answer: &Answer) {
    if let (Relay::Redacted { redactor, kind, json }, Ok(view)) = (relay, view_of(answer)) {
        let Some(view) = redact(redactor, *kind, view) else {
            return reply::err(out, "no_answer", "the other node's reply is malformed");
        };
        reply::show(out, *json, &view);
        return reply::ok(out, "");
    }

    match answer {
        Ok(text) => out.extend_from_slice(text),
        Err(reason @ NoAnswer::LinkLost) => reply::err(out, "peer_lost", &reason.to_string()),
        Err(reason) => reply::err(out, "no_answer", &reason.to_string()),
    }
}

/// Parses a peer's JSON reply, and removes what the user may not see. `None`: the reply cannot be parsed.
fn redact(redactor: &Redactor, kind: Diagnostic, text: &str) -> Option<Value> {
    let mut view: Value = serde_json::from_str(text).ok()?;
    match kind {
        Diagnostic::Public => {}
        Diagnostic::Status => redactor.status(&mut view),
        Diagnostic::Top => {
            let mut top = serde_json::from_value(view).ok()?;
            redactor.top(&mut top);
            view = json!(top);
        }
        Diagnostic::Report => {
            let mut report = Report::from_json(&view).ok()?;
            redactor.report(&mut report);
            view = report.to_json();
        }
    }
    Some(view)
}
