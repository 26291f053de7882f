//! `on ID COMMAND`: passes a command to a peer and returns its reply, for clients that can reach only this node.
//!
//! The peer trusts this node, so the caller has checked that the user is an admin.

use super::command::{self, Command, Line};
use super::reply;
use crate::cluster::TOO_MANY_QUESTIONS;
use crate::cluster::collector::{Answer, CONNECTION_LOST, Purpose};
use crate::context::Context;
use crate::host::Node;
use crate::limits::RELAY_TIMEOUT;
use synod_paxos::NodeId;
use synod_proto::wire::Code;
use synod_proto::wire::frame::DEBUG_LINE_BYTES_MAX;

/// Sends `line` to node `to`.
///
/// # Errors
/// The code and the message of the reply. Nothing was sent.
pub(super) fn begin(
    context: &mut Context<'_>,
    node: &Node<'_>,
    to: NodeId,
    line: &[u8],
) -> Result<(), (&'static str, String)> {
    let own = context.shared.config.node;
    if line.len() > DEBUG_LINE_BYTES_MAX {
        let message = format!("a relayed command has at most {DEBUG_LINE_BYTES_MAX} bytes: connect to node {}", to.0);
        return Err((Code::TooLarge.name(), message));
    }
    let link = node.host.peers().get(&to).map_or(Err("no such node"), |peer| peer.debug_link());
    if let (Err(reason), false) = (link, to == own) {
        return Err(("unreachable", format!("node {} cannot reach node {}: {reason}", own.0, to.0)));
    }
    // A question to a silent node takes one of the few places, so only commands that wait for consensus get long.
    let timeout = match command::parse(line) {
        Ok(Some(Line { command: Command::Data(_), .. })) => RELAY_TIMEOUT + context.shared.config.request_timeout,
        _ => RELAY_TIMEOUT,
    };
    match context.ask_nodes(node, &[to], line, (Purpose::Debug, timeout)) {
        true => Ok(()),
        false => Err((Code::Busy.name(), TOO_MANY_QUESTIONS.into())),
    }
}

/// Writes the peer's reply, or why there is none.
pub(super) fn show(out: &mut Vec<u8>, answer: &Answer) {
    match answer {
        Ok(text) => out.extend_from_slice(text),
        Err(reason) if reason == CONNECTION_LOST => reply::err(out, "peer_lost", reason),
        Err(reason) => reply::err(out, "no_answer", reason),
    }
}
