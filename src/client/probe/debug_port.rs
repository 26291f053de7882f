//! A debug session with one node: sends lines and reads replies, in the text protocol of the debug port.
//!
//! Not here: finding the node (`survey`), and opening the connection (`route`).

use super::contact::{ContactError, denied};
use crate::dial::Stream;
use crate::security::Security;
use serde_json::Value;
use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::Duration;
use synod_paxos::NodeId;

/// By default, a node's debug port is its client port plus this number.
pub const DEBUG_PORT_OFFSET: u16 = 100;
/// Longest line of a reply: the reports of all nodes.
const LINE_BYTES_MAX: usize = 8 * synod_proto::kv::command::VALUE_BYTES_MAX;

/// Why a node did not answer a debug command.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub enum DebugError {
    /// No node answers at any endpoint, for these reasons.
    NoEndpoint(String),
    /// The endpoints lead to several clusters, and none has most of them; with a description.
    SeveralClusters(String),
    /// The cluster has no such node.
    NoSuchNode { node: NodeId, members: Vec<NodeId> },
    /// The node has not received the command.
    NotSent { node: NodeId, error: ContactError },
    /// The reply is incomplete. The node may have executed the command.
    NoReply { node: NodeId, error: ContactError },
    /// The node answered the command with an error, or without JSON.
    Refused { node: NodeId, reason: String },
}

impl DebugError {
    /// Whether the node closed its connection instead of replying, as after `fault crash`.
    pub fn has_node_ended(&self) -> bool {
        let is_closed = |kind| matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        matches!(self, DebugError::NoReply { error, .. } if is_closed(error.kind))
    }

    /// Whether the node is up, but will not run the command for this client.
    pub fn is_refusal(&self) -> bool {
        match self {
            DebugError::NotSent { error, .. } => error.kind == ErrorKind::PermissionDenied,
            other => matches!(other, DebugError::Refused { .. }),
        }
    }

    /// Whether the node has answered `ERR` with this code, such as `unknown_command`.
    pub fn has_code(&self, code: &str) -> bool {
        matches!(self, DebugError::Refused { reason, .. } if reason.split(':').next() == Some(code))
    }

    /// The cause, without the node's id.
    pub fn into_cause(self) -> ContactError {
        match self {
            DebugError::NotSent { error, .. } | DebugError::NoReply { error, .. } => error,
            DebugError::Refused { reason, .. } => denied(reason),
            other => ContactError::new(ErrorKind::NotFound, other.to_string()),
        }
    }
}

impl fmt::Display for DebugError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DebugError::NoEndpoint(reasons) => write!(f, "no endpoint answers: {reasons}"),
            DebugError::SeveralClusters(words) => f.write_str(words),
            DebugError::NoSuchNode { node, members } => {
                let members: Vec<String> = members.iter().map(|member| member.0.to_string()).collect();
                write!(f, "there is no node {}: the members are {}", node.0, members.join(", "))
            }
            DebugError::NotSent { node, error } => write!(f, "node {}: {error}", node.0),
            DebugError::NoReply { node, error } => write!(f, "node {}: {error}, after the command was sent", node.0),
            DebugError::Refused { node, reason } => write!(f, "node {}: {reason}", node.0),
        }
    }
}

impl std::error::Error for DebugError {}

/// The last line of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ReplyEnd {
    /// `OK`
    Ok,
    /// `ERR code message`; the message may be empty.
    Err { code: String, message: String },
}

impl ReplyEnd {
    /// `None`: the reply continues after this line.
    pub fn parse(line: &[u8]) -> Option<ReplyEnd> {
        let mut words = line.trim_ascii().splitn(3, |byte| *byte == b' ');
        let first = words.next()?;
        let mut next = || String::from_utf8_lossy(words.next().unwrap_or_default()).into_owned();
        match first {
            b"OK" => Some(ReplyEnd::Ok),
            b"ERR" => Some(ReplyEnd::Err { code: next(), message: next() }),
            _ => None,
        }
    }
}

/// An open debug session.
#[derive(Debug)]
pub struct DebugPort {
    /// The node that runs the commands.
    node: NodeId,
    /// The node at the other end of the connection, if it only relays them.
    via: Option<NodeId>,
    reader: BufReader<Stream>,
    /// The part of a line that arrived before a timeout.
    line: Vec<u8>,
}

impl DebugPort {
    pub(super) fn new(node: NodeId, stream: Stream) -> DebugPort {
        DebugPort { node, via: None, reader: BufReader::new(stream), line: Vec::new() }
    }

    /// From now on, the connected node passes all commands on to `node`.
    pub(super) fn relay_to(&mut self, node: NodeId) {
        self.via = Some(std::mem::replace(&mut self.node, node));
    }

    /// From now on, the connected node runs the commands itself.
    pub fn end_relay(&mut self) {
        self.node = self.via.take().unwrap_or(self.node);
    }

    /// The node that runs the commands.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The node that relays the commands, if there is one. Replies that never end cannot be relayed.
    pub fn via(&self) -> Option<NodeId> {
        self.via
    }

    /// Sets the longest wait for a part of a reply.
    pub fn set_timeout(&self, timeout: Duration) -> Result<(), DebugError> {
        let set = self.reader.get_ref().set_read_timeout(timeout);
        set.map_err(|error| self.not_sent(error.into()))
    }

    /// Sends a command, which is one line without its line break.
    pub fn send(&mut self, command: &[u8]) -> Result<(), DebugError> {
        let prefix = self.via.map(|_| format!("on {} ", self.node.0)).unwrap_or_default();
        let line = [prefix.as_bytes(), command].concat();
        send_line(self.reader.get_mut(), &line).map_err(|error| self.failed(error))
    }

    /// The next line of the reply, with its line break. It can be called again after a timeout.
    ///
    /// # Errors
    /// The connection or the relay failed, or the timeout passed (`WouldBlock`).
    pub fn next_line(&mut self) -> Result<Vec<u8>, DebugError> {
        let line = match read_line(&mut self.reader, &mut self.line) {
            Ok(true) => std::mem::take(&mut self.line),
            Ok(false) => return Err(self.failed(ErrorKind::UnexpectedEof.into())),
            Err(error) => return Err(self.failed(error)),
        };

        // A relaying node reports its own failures to reach the target as error replies.
        if self.via.is_none() {
            return Ok(line);
        }
        let Some(ReplyEnd::Err { code, message }) = ReplyEnd::parse(&line) else {
            return Ok(line);
        };
        match code.as_str() {
            "unreachable" => Err(self.not_sent(ContactError::new(ErrorKind::NotConnected, message))),
            "peer_lost" => Err(self.no_reply(ContactError::new(ErrorKind::UnexpectedEof, message))),
            "no_answer" => Err(self.no_reply(ContactError::new(ErrorKind::TimedOut, message))),
            _ => Ok(line),
        }
    }

    /// Runs a command and returns its JSON.
    ///
    /// # Errors
    /// The connection failed, or the node refused the command.
    pub fn json(&mut self, command: &str) -> Result<Value, DebugError> {
        self.send(format!("json {command}").as_bytes())?;
        self.next_json()
    }

    /// The next reply, to a command that was sent with `json` before it.
    ///
    /// # Errors
    /// As [`DebugPort::json`].
    pub fn next_json(&mut self) -> Result<Value, DebugError> {
        let node = self.node;
        let refused = |reason| DebugError::Refused { node, reason };

        let mut answer = Vec::new();
        loop {
            let line = self.next_line()?;
            match ReplyEnd::parse(&line) {
                None => answer = line,
                Some(ReplyEnd::Ok) => break,
                Some(ReplyEnd::Err { code, message }) if message.is_empty() => return Err(refused(code)),
                Some(ReplyEnd::Err { code, message }) => return Err(refused(format!("{code}: {message}"))),
            }
        }

        serde_json::from_slice(&answer).map_err(|error| refused(format!("the answer is not JSON: {error}")))
    }

    fn failed(&self, error: io::Error) -> DebugError {
        if Stream::is_refusal(&error) {
            return self.not_sent(error.into());
        }
        let error = ContactError::from(error);
        self.no_reply(match self.via {
            // The end of the relay says nothing about the node behind it.
            Some(via) if !error.is_timeout() => {
                ContactError::new(ErrorKind::Other, format!("node {} stopped relaying: {error}", via.0))
            }
            _ => error,
        })
    }

    fn not_sent(&self, error: ContactError) -> DebugError {
        DebugError::NotSent { node: self.node, error }
    }

    fn no_reply(&self, error: ContactError) -> DebugError {
        DebugError::NoReply { node: self.node, error }
    }
}

/// Sends one line to `address`, and returns the reply up to its last line or the end of the connection.
pub(super) fn ask(address: &str, command: &str, timeout: Duration, security: &Security) -> io::Result<String> {
    let mut reader = BufReader::new(Stream::dial_debug(address, timeout, security)?);
    send_line(reader.get_mut(), command.as_bytes())?;
    let mut reply = String::new();
    loop {
        let mut line = Vec::new();
        let is_complete = read_line(&mut reader, &mut line)?;
        reply += &String::from_utf8_lossy(&line);
        if !is_complete || ReplyEnd::parse(&line).is_some() {
            return Ok(reply);
        }
    }
}

fn send_line(stream: &mut Stream, line: &[u8]) -> io::Result<()> {
    stream.write_all(&[line, b"\n"].concat())?;
    stream.flush()
}

/// Appends the rest of a line. `false`: the connection closed before its end, or the line is too long.
fn read_line(reader: &mut BufReader<Stream>, line: &mut Vec<u8>) -> io::Result<bool> {
    reader.take((LINE_BYTES_MAX - line.len()) as u64).read_until(b'\n', line)?;
    Ok(line.ends_with(b"\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_crash_is_confirmed_only_by_the_end_of_the_nodes_own_connection() {
        // is relayed, reply, has ended, may have run
        for (is_relayed, reply, has_ended, may_have_run) in [
            (false, "", true, true),
            (true, "ERR peer_lost\n", true, true),
            (true, "", false, true),
            (true, "ERR no_answer\n", false, true),
            (true, "ERR unreachable\n", false, false),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let stream = Stream::dial(&address, Duration::from_secs(30), &Security::default()).unwrap();
            let mut port = DebugPort::new(NodeId(1), stream);
            if is_relayed {
                port.relay_to(NodeId(2));
            }
            let (mut node, _) = listener.accept().unwrap();
            node.write_all(reply.as_bytes()).unwrap();
            node.shutdown(std::net::Shutdown::Write).unwrap();
            let error = port.json("fault crash").unwrap_err();
            let found = (error.has_node_ended(), matches!(error, DebugError::NoReply { .. }));
            assert_eq!(found, (has_ended, may_have_run), "{reply}: {error}");
            drop(port);
            let prefix = if is_relayed { "on 2 " } else { "" };
            assert_eq!(io::read_to_string(node).unwrap(), format!("{prefix}json fault crash\n"));
        }
    }
}
