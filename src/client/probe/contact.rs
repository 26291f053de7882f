//! A tool's connection to the client port of whichever node answers at an address.
//!
//! Not here: whether that is the right node (`survey`, `route`).

use super::NoStatus;
use super::debug_port::ReplyEnd;
use crate::cluster_id::{ClusterId, WrongCluster};
use crate::dial::Stream;
use crate::security::Security;
use crate::source::Source;
use crate::tls;
use bytes::Bytes;
use serde_json::Value;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::nodes::NodeList;
use synod_proto::wire::{Frame, Outcome, Request, RequestOp, Served};

/// Why a node could not be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactError {
    /// As for a socket. `PermissionDenied`: the node is up, but this client may not use it.
    pub kind: ErrorKind,
    /// The cause in words.
    pub reason: String,
    mismatch: Option<Mismatch>,
}

/// Something runs at the address, but not what the tool expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mismatch {
    NoTls,
    OtherNode,
}

impl ContactError {
    pub(super) fn new(kind: ErrorKind, reason: impl Into<String>) -> ContactError {
        let reason = reason.into();
        ContactError { kind, reason, mismatch: None }
    }

    /// An address leads to another node or cluster than the wanted one.
    pub(super) fn leads_elsewhere(reason: String) -> ContactError {
        ContactError { kind: ErrorKind::InvalidData, reason, mismatch: Some(Mismatch::OtherNode) }
    }

    /// Whether the node may only be paused or slow.
    pub(super) fn is_timeout(&self) -> bool {
        matches!(self.kind, ErrorKind::WouldBlock | ErrorKind::TimedOut)
    }
}

impl From<io::Error> for ContactError {
    fn from(error: io::Error) -> ContactError {
        let reason = match error.kind() {
            _ if Stream::is_refusal(&error) => error.to_string(),
            ErrorKind::ConnectionRefused => "connection refused".into(),
            ErrorKind::WouldBlock => "timed out".into(),
            ErrorKind::UnexpectedEof => "the connection was closed".into(),
            _ => error.to_string(),
        };
        let lacks_tls = tls::Failure::of(&error) == Some(&tls::Failure::NoTls);
        ContactError { kind: error.kind(), reason, mismatch: lacks_tls.then_some(Mismatch::NoTls) }
    }
}

impl From<ContactError> for NoStatus {
    fn from(error: ContactError) -> NoStatus {
        match (error.mismatch, error.kind) {
            (Some(Mismatch::NoTls), _) => NoStatus::LacksTls(error.reason),
            (Some(Mismatch::OtherNode), _) => NoStatus::LeadsElsewhere(error.reason),
            (None, ErrorKind::WouldBlock) => NoStatus::TimedOut(error.reason),
            (
                None,
                ErrorKind::InvalidData
                | ErrorKind::PermissionDenied
                | ErrorKind::UnexpectedEof
                | ErrorKind::ConnectionReset,
            ) => NoStatus::NoAnswer(error.reason),
            (None, _) => NoStatus::Down(error.reason),
        }
    }
}

impl fmt::Display for ContactError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// The identity of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cluster {
    pub(super) name: String,
    /// 0 until the node knows the founders.
    pub(super) id: u64,
}

impl Cluster {
    /// Why this is not the pinned cluster. `None`: it is, or there is no pin.
    pub(super) fn refusal(&self, security: &Security) -> Option<WrongCluster> {
        security.check_pin(ClusterId::new(self.id)).err()
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {:016x}", self.name, self.id)
    }
}

/// A node that has sent its HELLO. It does so even if it then refuses the client.
#[derive(Debug)]
pub(super) struct Contact {
    pub(super) hello: NodeHello,
    pub(super) cluster: Cluster,
    /// The first failure ends the connection, so a late reply is never taken for that of the next request.
    pub(super) source: Result<Source, ContactError>,
}

impl Contact {
    /// `timeout` applies to each step, also of later requests.
    pub(super) fn open(address: &str, timeout: Duration, security: &Security) -> Result<Contact, ContactError> {
        Ok(Contact::of(Source::find(address, timeout, security)?))
    }

    /// Each process that answers at an address of `name`: at least one.
    pub(super) fn open_all(
        name: &str,
        timeout: Duration,
        security: &Security,
    ) -> Result<Vec<(SocketAddr, Contact)>, ContactError> {
        let mut all: Vec<(SocketAddr, Contact)> = Vec::new();
        let process = |contact: &Contact| (contact.cluster.id, contact.hello.node, contact.hello.start);
        for (address, source) in Source::find_all(name, timeout, security)? {
            let contact = Contact::of(source);
            if all.iter().all(|(_, known)| process(known) != process(&contact)) {
                all.push((address, contact));
            }
        }
        Ok(all)
    }

    fn of(source: Source) -> Contact {
        let (name, id) = source.cluster.clone();
        Contact { hello: source.node.clone(), cluster: Cluster { name, id }, source: Ok(source) }
    }

    /// The members according to the HELLO, and the number of their configuration if it has one.
    pub(super) fn member_ids(&self) -> (Option<u64>, Vec<NodeId>) {
        match (&self.hello.config, &self.hello.roster[..]) {
            (Some(config), _) => (Some(config.number), [&config.voters[..], &config.learners].concat()),
            (None, []) => (None, self.hello.listed.clone()),
            (None, roster) => (None, roster.iter().map(|entry| entry.node).collect()),
        }
    }

    pub(super) fn status(&mut self) -> Result<Value, ContactError> {
        match self.request(RequestOp::Status)? {
            Served::Status(text) => {
                serde_json::from_str(&text).map_err(|error| invalid(format!("its status is not JSON: {error}")))
            }
            _ => Err(invalid("it did not answer with a status")),
        }
    }

    /// `None`: the node refuses this client, or did not answer.
    pub(super) fn node_list(&mut self) -> Option<NodeList> {
        match self.request(RequestOp::Nodes) {
            Ok(Served::Nodes(list)) => Some(list),
            _ => None,
        }
    }

    /// Switches the connection to the text protocol of the debug port.
    pub(super) fn into_debug_session(mut self) -> Result<Stream, ContactError> {
        let end = match self.call(&Frame::Debug { line: Bytes::new(), users_slot: synod_paxos::Slot::ZERO })? {
            Frame::DebugReply { text } => ReplyEnd::parse(&text),
            _ => None,
        };
        match end {
            Some(ReplyEnd::Ok) => Ok(self.source?.stream),
            Some(ReplyEnd::Err { code, message }) => Err(denied(format!("{code}: {message}"))),
            None => Err(invalid("it did not open a debug session")),
        }
    }

    fn request(&mut self, op: RequestOp) -> Result<Served, ContactError> {
        let Frame::Reply(reply) = self.call(&Frame::Request(Request::without_session(op)))? else {
            return Err(invalid("it did not reply to a request"));
        };
        match reply.outcome {
            Outcome::Done(served) => Ok(served),
            Outcome::NotDone { code, detail, .. } => Err(denied(format!("{}: {detail}", code.name()))),
            Outcome::Unknown { code } => Err(invalid(code.name())),
        }
    }

    fn call(&mut self, frame: &Frame) -> Result<Frame, ContactError> {
        let error = match self.source.as_mut().map_err(|error| error.clone())?.call(frame) {
            Ok(Frame::Error { code: ErrorCode::NotAllowed, detail }) => denied(detail),
            Ok(Frame::Error { code, detail }) => invalid(format!("{code}: {detail}")),
            Ok(frame) => return Ok(frame),
            Err(error) => error.into(),
        };
        self.source = Err(error.clone());
        Err(error)
    }
}

pub(super) fn denied(reason: impl Into<String>) -> ContactError {
    ContactError::new(ErrorKind::PermissionDenied, reason)
}

fn invalid(reason: impl Into<String>) -> ContactError {
    ContactError::new(ErrorKind::InvalidData, reason)
}
