//! The outcome of an operation: done, certainly not done, or unknown.

use std::fmt;
use std::time::Duration;
use synod_proto::kv::ActionError;
use synod_proto::wire::{Code, RefusalCause, Served};

/// The outcome of an operation, which all of its attempts determine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// Done, with its answer, which may be negative.
    Done(Served),
    /// Certainly not done: no attempt took or can take effect.
    NotDone(Failure),
    /// The operation may have taken effect, may still do so, or never will.
    Unknown(Failure),
}

/// Why an operation was not done, or is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The last failure.
    pub cause: Cause,
    /// Number of attempts.
    pub tries: u32,
    /// Further explanation for a person; may be empty.
    pub detail: String,
    /// What else a program may need to know about the cause.
    pub reason: Option<Reason>,
}

/// The particulars of a [`Failure`], for programs. Its detail says the same to people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// A node has named this cause of its refusal.
    Refused(RefusalCause),
    /// For [`Cause::Compacted`]: the nodes remember all changes after this revision.
    OldestRevision(u64),
    /// For [`Cause::Deadline`]: the link was too slow for the timeout.
    StillTransferring,
    /// A large write was sent, and got no answer. A tunnel or proxy accepts megabytes at once, and so hides how slowly they
    /// travel on.
    MayBeInTransit,
    /// For [`Cause::Deadline`]: a claim to a lock has kept sending requests long after its wait.
    ClaimUnfinished,
}

/// A time in which no node serves a watch. The watch keeps trying, and misses no change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outage {
    /// How long it has lasted.
    pub duration: Duration,
    /// The last failure.
    pub cause: Cause,
    /// Further explanation for a person; may be empty.
    pub detail: String,
}

/// The cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The code in the reply of a node.
    Code(Code),
    /// No endpoint could be reached.
    NoEndpoint,
    /// The nodes that were reached speak another version, belong to another cluster, or sent damaged bytes.
    Protocol,
    /// The connection was lost with the request on its way.
    ConnectionLost,
    /// No answer came in time.
    Deadline,
    /// This client has too many open operations.
    TooManyOperations,
    /// The client was closed.
    Closed,
    /// No node remembers all changes that a watch asked for, or the cluster has not reached the revision that it named.
    Compacted,
    /// The store refused the operation because of the present value.
    Rejected(ActionError),
    /// The lock is not certain to be held any more.
    LockLost,
    /// Another cluster has taken the place of the one that served a watch, as after a restore.
    ClusterReplaced,
    /// The lease is not certain to exist any more.
    LeaseLost,
}

impl End {
    /// Whether the same operation can safely be submitted again, and may have another outcome.
    ///
    /// Never true for an unknown outcome: the new operation would have a new number, and both could take effect.
    pub fn is_retryable(&self) -> bool {
        match self {
            End::Done(_) | End::Unknown(_) => false,
            End::NotDone(failure) => match failure.cause {
                // The next write has a new name, so it can succeed.
                Cause::Code(Code::SessionExpired | Code::NumberForgotten) => true,
                Cause::Code(code) => code.is_retryable(),
                Cause::NoEndpoint | Cause::ConnectionLost | Cause::Deadline | Cause::TooManyOperations => true,
                Cause::Protocol
                | Cause::Closed
                | Cause::Compacted
                | Cause::Rejected(_)
                | Cause::LockLost
                | Cause::LeaseLost
                | Cause::ClusterReplaced => false,
            },
        }
    }

    /// Whether the operation took effect, or may have.
    pub fn is_maybe_done(&self) -> bool {
        !matches!(self, End::NotDone(_))
    }

    /// The name of the outcome: `done`, `not_done`, `unknown`.
    pub fn class(&self) -> &'static str {
        match self {
            End::Done(_) => "done",
            End::NotDone(_) => "not_done",
            End::Unknown(_) => "unknown",
        }
    }

    /// Notes [`Reason::MayBeInTransit`] if this is the end of a large request that was sent and got no answer.
    pub(crate) fn with_transit_note(mut self, payload_bytes: usize) -> End {
        let (End::NotDone(failure) | End::Unknown(failure)) = &mut self else { return self };
        let is_unanswered = matches!(failure.cause, Cause::NoEndpoint | Cause::ConnectionLost | Cause::Deadline);
        let was_sent = failure.tries > 0;

        if payload_bytes >= LARGE_WRITE_BYTES
            && was_sent
            && is_unanswered
            && failure.reason != Some(Reason::StillTransferring)
        {
            let separator = if failure.detail.is_empty() { "" } else { "; " };
            failure.detail += &format!("{separator}this large write may have been stuck on its way");
            failure.reason = Some(Reason::MayBeInTransit);
        }
        self
    }

    /// The failure, if the operation is not done.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            End::Done(_) => None,
            End::NotDone(failure) | End::Unknown(failure) => Some(failure),
        }
    }
}

/// The size from which a write needs seconds on a thin link.
const LARGE_WRITE_BYTES: usize = 512 << 10;

impl Failure {
    /// The failure that [`Served::Compacted`] stands for.
    pub fn compacted(after: u64) -> Failure {
        let detail = format!("they remember all changes after revision {after}");
        Failure { cause: Cause::Compacted, tries: 1, detail, reason: Some(Reason::OldestRevision(after)) }
    }

    /// For [`Cause::Compacted`]: the lowest revision at which the read, or after which the watch, could have begun.
    pub fn oldest_revision(&self) -> Option<u64> {
        match self.reason {
            Some(Reason::OldestRevision(revision)) => Some(revision),
            _ => None,
        }
    }

    pub(super) fn still_transferring() -> Failure {
        let failure = Failure::new(Cause::Deadline, "data was still being transferred");
        Failure { reason: Some(Reason::StillTransferring), ..failure }
    }

    pub(super) fn new(cause: Cause, detail: impl Into<String>) -> Failure {
        Failure { cause, tries: 0, detail: detail.into(), reason: None }
    }
}

impl Cause {
    /// The name of the cause in the output of the tools.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Code(code) => code.name(),
            Cause::NoEndpoint => "no_endpoint",
            Cause::Protocol => "protocol",
            Cause::ConnectionLost => "connection_lost",
            Cause::Deadline => "deadline_passed",
            Cause::TooManyOperations => "too_many_operations",
            Cause::Closed => "closed",
            Cause::Compacted => "compacted",
            Cause::Rejected(error) => error.name(),
            Cause::LockLost => "lock_lost",
            Cause::LeaseLost => "lease_lost",
            Cause::ClusterReplaced => "cluster_replaced",
        }
    }

    /// A description for a person.
    pub fn words(self) -> &'static str {
        match self {
            Cause::Code(code) => code_words(code),
            Cause::NoEndpoint => "no endpoint could be reached",
            Cause::Protocol => "the nodes do not speak this protocol, belong to another cluster, or refuse this client",
            Cause::ConnectionLost => "the connection was lost while the request was in flight",
            Cause::Deadline => "no answer came before the deadline",
            Cause::TooManyOperations => "this client has too many operations in flight",
            Cause::Closed => "the client was closed",
            Cause::Compacted => "no node remembers all changes since that revision, or has reached it",
            Cause::Rejected(error) => error.words(),
            Cause::LockLost => "another client may hold the lock",
            Cause::LeaseLost => "the lease and its keys may be gone",
            Cause::ClusterReplaced => "another cluster has replaced the one that was watched, as after a restore",
        }
    }
}

fn code_words(code: Code) -> &'static str {
    match code {
        Code::NotLeader => "the node is not the leader",
        Code::NoLeader => "the cluster has no leader",
        Code::NoQuorum => "the node cannot reach a majority",
        Code::NotFounded => "the node has no cluster yet",
        Code::Busy => "the cluster is busy",
        Code::TooLarge => "the key or the value is over its limit",
        Code::BadRequest => "the request is invalid",
        Code::SessionExpired => "the session has expired",
        Code::NumberForgotten => "the cluster has forgotten the request's number",
        Code::Expired => "the deadline passed before the cluster started the request",
        Code::NoSpace => "the cluster is out of disk space or memory",
        Code::ShuttingDown => "the node is shutting down",
        Code::NotCaughtUp => "the node had not applied the slot in time",
        Code::LeaderLost => "the leader was lost after the request was proposed",
        Code::DeadlinePassed => "the deadline passed after the request was proposed",
        Code::Diverged => "the node's state differs from another node's",
        Code::NotSupported => "the cluster does not support this request yet",
        Code::TooLate => "the write's time limit had passed, so it never ran",
        Code::NumberReused => "another process is writing with this client's id",
        Code::TooEarly => "the client's reading of log time is wrong",
        Code::Forbidden => "this user may not do that",
        Code::Refused => "the cluster has refused the change",
        Code::WrongType => "the key holds a collection, such as a list or a hash",
        Code::Other => "the node refused for a reason that this version does not know",
    }
}

fn write_cause(f: &mut fmt::Formatter<'_>, cause: Cause, detail: &str) -> fmt::Result {
    write!(f, "{}: ", cause.name())?;
    match (cause, detail) {
        (_, "") => f.write_str(cause.words()),
        // The detail says the same, more precisely.
        (Cause::Protocol | Cause::Code(Code::WrongType | Code::ShuttingDown), _) => f.write_str(detail),
        _ => write!(f, "{} ({detail})", cause.words()),
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_cause(f, self.cause, &self.detail)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_claim = self.reason == Some(Reason::ClaimUnfinished);
        if is_claim {
            write!(f, "{}: {}", self.cause.name(), self.detail)?;
        } else {
            write_cause(f, self.cause, &self.detail)?;
        }

        match self.tries {
            0 if matches!(self.cause, Cause::LockLost | Cause::LeaseLost | Cause::ClusterReplaced) => Ok(()),
            0 if is_claim => Ok(()),
            0 => write!(f, "; never sent"),
            1 => write!(f, "; 1 attempt"),
            tries => write!(f, "; {tries} attempts"),
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::Done(_) => write!(f, "done"),
            End::NotDone(failure) => write!(f, "not done: {failure}"),
            End::Unknown(failure) => write!(f, "unknown, it may or may not take effect: {failure}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_no_may_be_tried_anew() {
        let failure = |cause| Failure::new(cause, "");
        for code in Code::ALL {
            assert!(!End::Unknown(failure(Cause::Code(code))).is_retryable());
            assert!(End::Unknown(failure(Cause::Code(code))).is_maybe_done());
            assert!(!End::NotDone(failure(Cause::Code(code))).is_maybe_done());
        }
        for (cause, retryable) in [
            (Cause::Code(Code::NoLeader), true),
            (Cause::Code(Code::SessionExpired), true),
            (Cause::Code(Code::TooLarge), false),
            (Cause::NoEndpoint, true),
            (Cause::Protocol, false),
        ] {
            assert_eq!(End::NotDone(failure(cause)).is_retryable(), retryable, "{cause:?}");
        }
    }

    #[test]
    fn a_failure_says_what_went_wrong_and_how_often() {
        let mut failure = Failure::new(Cause::Code(Code::NoLeader), "n2 at 127.0.0.1:7002");
        failure.tries = 3;
        assert_eq!(
            End::NotDone(failure).to_string(),
            "not done: no_leader: the cluster has no leader (n2 at 127.0.0.1:7002); 3 attempts"
        );
    }

    #[test]
    fn only_a_large_unanswered_write_may_be_in_transit() {
        let is_noted = |bytes, tries, failure| {
            let end = End::Unknown(Failure { tries, ..failure }).with_transit_note(bytes);
            end.failure().is_some_and(|failure| failure.reason == Some(Reason::MayBeInTransit))
        };
        let of = |cause| Failure::new(cause, "");
        assert!(is_noted(1 << 20, 1, of(Cause::NoEndpoint)));
        assert!(is_noted(1 << 20, 1, of(Cause::Deadline)));

        assert!(!is_noted(1 << 10, 1, of(Cause::NoEndpoint)), "it is small");
        assert!(!is_noted(1 << 20, 0, of(Cause::NoEndpoint)), "it was never sent");
        assert!(!is_noted(1 << 20, 1, of(Cause::Code(Code::NoLeader))), "a node has answered");
        assert!(!is_noted(1 << 20, 1, Failure::still_transferring()), "the cause is known");
    }

    #[test]
    fn a_refusal_shows_its_cause_alone() {
        let failure = Failure::new(Cause::Protocol, "db1:7001: clients need TLS here");
        assert_eq!(failure.to_string(), "protocol: db1:7001: clients need TLS here; never sent");
    }
}
