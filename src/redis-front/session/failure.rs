//! Failed requests in the words of Redis.
//!
//! Many clients repeat a command whose error has a certain code, such as LOADING, and some repeat the whole pipeline in
//! which it stood. Invariants:
//! * `no-blind-repeat`: Such a code is only used if repeating everything that the client has sent since it could last read
//!   a reply is harmless.
//! * `hiccup-ends-no-worker`: After a stall or without a leader the code is LOADING and not TRYAGAIN, because it
//!   is the only one that Celery's workers survive.
//! * `pipeline-stops-at-refusal`: No command runs after a failed one of its pipeline. If the node cannot tell where that
//!   pipeline ends, it closes the connection.
//!
//! # Where a pipeline ends
//!
//! After `LOADING`, `TRYAGAIN`, `NOTDONE` or `UNCERTAIN`, a node refuses the rest of the pipeline, and a transaction in
//! it gets that error or `EXECABORT`. The protocol does not mark the end of a pipeline, so the node takes it to end
//! when the input stops after a whole command. If a client writes its commands with gaps between them, the later ones
//! therefore do run. If commands must run together or not at all, use a transaction.
//!
//! If the commands keep coming for a second, or one of them arrives in pieces, the node cannot tell where the pipeline
//! ends. It then refuses all commands, and closes the connection a second after the error. None of them has run.
//!
//! A client also gets `NOTDONE` if it keeps sending commands without reading their replies, and too many replies pile
//! up. Read the outstanding replies before you retry.
//!
//! # Timeouts
//!
//! A command waits for a majority for `--redis-timeout`, plus one second for each 4 MiB of its size. It then fails with
//! `LOADING`, or with `UNCERTAIN` if it is a write that may have reached the log. In the last quarter of that time, the
//! node tries to cancel such a write unless it has already run. So the outcome is certain whenever a majority answers.
//!
//! The time is extended while the nodes replicate a write above 3 MiB, or pass a large reply to each other. If the node
//! itself was paused, it gets up to another `--redis-timeout` to learn the outcome. After a pause of more than 15
//! seconds, the cluster may have forgotten the write, and the client can get `UNCERTAIN`.
//!
//! When a node continues after a pause or after reading its data at startup, it answers `LOADING` to every write that
//! may have waited for longer than the timeout, and does not run it.
//!
//! Nodes may have different timeouts. The maximum is 59 s, because a node can safely repeat a write for only a minute.
//!
//! # Commands that close the connection
//!
//! If `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE` or `SELECT` meets a transient failure, the node closes the connection
//! instead of answering `LOADING` or `TRYAGAIN`. Libraries repeat these commands after a close, but not after an error.

use crate::error::Error;
use crate::run::Failure;
use std::time::Duration;
use synod_client::Cause;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Code;

/// For how long the commands behind a failed one are refused before the connection is closed.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// What has become of the commands that a client has sent without waiting for replies.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// One of them may have changed keys.
    has_changed_keys: bool,
    /// The last request has met a stall of this node, or the loss of a leader.
    has_met_outage: bool,
    /// The error for those behind a failed one, and when the connection is closed unless the pipeline has ended.
    refusal: Option<(Error, Time)>,
    /// The refused commands arrive in pieces, so a gap between two of them is no sign of the pipeline's end.
    is_split: bool,
}

impl Pipeline {
    /// Why the next command is not run. A client that repeats a pipeline expects that it stopped at the first error.
    pub(super) fn refusal(&self) -> Option<Error> {
        self.refusal.as_ref().map(|(error, _)| error.clone())
    }

    pub(super) fn closes_at(&self) -> Option<Time> {
        self.refusal.as_ref().map(|(_, at)| *at)
    }

    pub(super) fn has_changed_keys(&self) -> bool {
        self.has_changed_keys
    }

    pub(super) fn note_changes(&mut self, has_changed_keys: bool) {
        self.has_changed_keys |= has_changed_keys;
    }

    pub(super) fn set_outage(&mut self, has_met_outage: bool) {
        self.has_met_outage = has_met_outage;
    }

    /// The input has ended within a command.
    pub(super) fn on_split(&mut self) {
        self.is_split = self.refusal.is_some();
    }

    /// The input has ended between two commands, so the client may be reading its replies.
    pub(super) fn on_gap(&mut self) {
        if !self.is_split {
            *self = Pipeline::default();
        }
    }

    /// The errors for the commands of a failed request, and for those behind them.
    pub(super) fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        if let Some(error) = failure.final_error() {
            return (error.clone(), error);
        }
        let error = self.error_of(failure);
        let rest = match failure.is_unknown {
            true => Error::new("NOTDONE a command before this one is uncertain, nothing was done"),
            false => error.clone(),
        };
        self.has_changed_keys |= failure.is_unknown;
        self.refusal = Some((rest.clone(), now + REFUSAL_TIME_MAX));
        (error, rest)
    }

    /// The error for a reply that would be incomplete because the peer `node` does not answer.
    pub(super) fn unreachable(&self, node: NodeId) -> Error {
        let code = if self.has_changed_keys { "NOTDONE" } else { "TRYAGAIN" };
        Error::new(format!("{code} node {} does not answer, so the reply would be incomplete", node.0))
    }

    fn error_of(&self, failure: &Failure) -> Error {
        if failure.is_unknown {
            return Error::new(
                "UNCERTAIN the write may have been done or not: wait 3 seconds, then read before you try again",
            );
        }
        let words = match failure.code {
            Code::Busy | Code::ShuttingDown if !failure.detail.is_empty() => &failure.detail,
            Code::Busy => "overloaded",
            Code::ShuttingDown => "this node is shutting down",
            Code::Diverged => "this node has damaged data",
            Code::NoLeader | Code::NotLeader => "no leader at present",
            code => Cause::Code(code).words(),
        };
        let code = match failure.code {
            _ if self.has_changed_keys => "NOTDONE", // the commands before this one would run again
            Code::Busy if !self.has_met_outage => "TRYAGAIN",
            _ => "LOADING",
        };
        Error::new(format!("{code} {words}, nothing was done"))
    }
}

/// Nothing was done, and the client should try again.
pub(super) fn overload(why: &str) -> Failure {
    Failure { code: Code::Busy, detail: why.into(), is_unknown: false }
}
