//! Questions to particular nodes, for administration tools: a node's handshake, its status, and debug commands.
//!
//! The functions of this file ask whoever answers at an address. A [`Survey`] finds all members from any endpoint, and
//! opens a [`DebugPort`] to each.

mod contact;
mod debug_port;
mod route;
mod survey;

pub use super::dial::{Stream, dial, look_up};
pub use contact::ContactError;
pub use debug_port::{DEBUG_PORT_OFFSET, DebugError, DebugPort, ReplyEnd};
pub use survey::{NodeStatus, PROBE_TIMEOUT, Stray, Survey};

use super::Cause;
use super::machine::ClientMachine;
use super::options::Options;
use super::outcome::End;
use super::pool::Pool;
use super::security::Security;
use super::source::Source;
use super::status::StatusView;
use serde_json::Value;
use std::fmt;
use std::io;
use std::time::Duration;
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::{RequestOp, Served};

/// A node that refuses connections for this time is down.
const REFUSED_GRACE: Duration = Duration::from_millis(100);

/// Why a node gave no status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoStatus {
    /// The node cannot be reached, for this reason.
    Down(String),
    /// The node did not answer in time.
    TimedOut(String),
    /// This client uses TLS, and the node does not.
    LacksTls(String),
    /// A node answers at a member's address, but is not that member of this cluster.
    LeadsElsewhere(String),
    /// The node refused the request, or sent something else.
    NoAnswer(String),
}

impl NoStatus {
    /// The cause in words.
    pub fn reason(&self) -> &str {
        let (NoStatus::Down(reason)
        | NoStatus::TimedOut(reason)
        | NoStatus::LacksTls(reason)
        | NoStatus::LeadsElsewhere(reason)
        | NoStatus::NoAnswer(reason)) = self;
        reason
    }

    /// The reason, if something runs at the address. A timeout does not show that: a machine that is off times out, too.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            NoStatus::Down(_) | NoStatus::TimedOut(_) => None,
            other => Some(other.reason()),
        }
    }

    /// Whether this client uses TLS, and the node does not.
    pub fn lacks_tls(&self) -> bool {
        matches!(self, NoStatus::LacksTls(_))
    }

    /// Whether a node answers at a member's address, but is not that member of this cluster.
    pub fn leads_elsewhere(&self) -> bool {
        matches!(self, NoStatus::LeadsElsewhere(_))
    }
}

impl fmt::Display for NoStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoStatus::Down(reason) => write!(f, "{}: {reason}", Cause::NoEndpoint.name()),
            other => f.write_str(other.reason()),
        }
    }
}

/// Asks every endpoint for its own status, all at once. Returns the answers in the order of the endpoints; without an
/// answer within `timeout`, the reason.
pub fn statuses(endpoints: &[String], options: &Options, timeout: Duration) -> io::Result<Vec<Result<Value, String>>> {
    Security::default().statuses(endpoints, options, timeout)
}

/// The HELLO of the node at `address`. `timeout` applies to each step.
///
/// # Errors
/// Nobody answers there (the error of the socket), or the answer is not that of a node (`InvalidData`).
pub fn hello(address: &str, timeout: Duration) -> io::Result<NodeHello> {
    Security::default().hello(address, timeout)
}

/// Sends one line to a debug port and returns the whole reply. `timeout` applies to each step.
pub fn ask_debug(address: &str, line: &str, timeout: Duration) -> io::Result<String> {
    Security::default().ask_debug(address, line, timeout)
}

impl Security {
    /// As [`statuses`], with this protection.
    pub fn statuses(
        &self,
        endpoints: &[String],
        options: &Options,
        timeout: Duration,
    ) -> io::Result<Vec<Result<Value, String>>> {
        let answers = self.node_statuses(endpoints, options, timeout)?.into_iter();
        Ok(answers.map(|answer| answer.map_err(|why| why.to_string())).collect())
    }

    /// As [`Security::statuses`], with typed errors.
    pub fn node_statuses(
        &self,
        endpoints: &[String],
        options: &Options,
        timeout: Duration,
    ) -> io::Result<Vec<Result<Value, NoStatus>>> {
        let mut pool = Pool::with_security(self.for_any_cluster())?;
        for (seed, endpoint) in (0..).zip(endpoints) {
            let options =
                Options { follow_leader: false, give_up_unreachable: Some(REFUSED_GRACE), seed, ..options.clone() };
            let client = pool.add(ClientMachine::new(vec![endpoint.clone()], options));
            pool.submit(pool.now(), client, 0, RequestOp::Status, timeout);
        }

        let mut answers = vec![None; endpoints.len()];
        let mut completions = Vec::new();
        while answers.iter().any(Option::is_none) {
            pool.turn(None, &mut completions)?;
            for completion in completions.drain(..) {
                let status = status(&endpoints[completion.client], completion.end);
                answers[completion.client] = Some(status.and_then(|status| self.unless_foreign(status)));
            }
        }
        Ok(answers.into_iter().flatten().collect())
    }

    /// Refuses the status of a node whose cluster is not the pinned one. A node without a cluster may wait to be added.
    fn unless_foreign(&self, status: Value) -> Result<Value, NoStatus> {
        let found = StatusView::from_json(&status).cluster_id.parse().ok();
        match self.check_pin(found) {
            Err(wrong) if found.is_some() => Err(NoStatus::NoAnswer(wrong.to_string())),
            _ => Ok(status),
        }
    }

    /// As [`hello`], with this protection.
    ///
    /// # Errors
    /// As there, and why one side does not accept the other.
    pub fn hello(&self, address: &str, timeout: Duration) -> io::Result<NodeHello> {
        Ok(Source::connect_with(address, timeout, self)?.into_node())
    }

    /// As [`ask_debug`], with this protection. A debug port sends no HELLO, so a pin is not checked; [`Survey::find`] checks it.
    ///
    /// # Errors
    /// As there, and why one side does not accept the other.
    pub fn ask_debug(&self, address: &str, line: &str, timeout: Duration) -> io::Result<String> {
        debug_port::ask(address, line, timeout, self)
    }
}

fn status(endpoint: &str, end: End) -> Result<Value, NoStatus> {
    match end {
        End::Done(Served::Status(text)) => {
            serde_json::from_str(&text).map_err(|error| NoStatus::NoAnswer(format!("its status is not JSON: {error}")))
        }
        End::Done(_) => Err(NoStatus::NoAnswer("it sent an unexpected reply".into())),
        End::NotDone(failure) if failure.cause == Cause::NoEndpoint => {
            // The caller knows the endpoint, and only needs the reason.
            let reason = failure.detail.strip_prefix(&format!("{endpoint}: "));
            Err(NoStatus::Down(reason.unwrap_or(&failure.detail).to_owned()))
        }
        End::NotDone(failure) | End::Unknown(failure) if failure.cause == Cause::Deadline => {
            Err(NoStatus::TimedOut(failure.to_string()))
        }
        End::NotDone(failure) | End::Unknown(failure) => Err(NoStatus::NoAnswer(failure.to_string())),
    }
}
