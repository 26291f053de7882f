//! Failed requests in the words of Redis.
//!
//! Many clients repeat a command whose error has a certain code, such as LOADING, and some repeat the whole pipeline in
//! which it stood. Invariants:
//! * `no-blind-repeat`: Such a code is only used if repeating everything that the client has sent since it could last read
//!   a reply is harmless. If the repeat would begin in another [`Scope`] or as another user, the node closes the connection.
//! * `hiccup-ends-no-worker`: After a stall or without a leader the code is LOADING and not TRYAGAIN, because it
//!   is the only one that Celery's workers survive.
//! * `pipeline-stops-at-refusal`: No command runs after a failed one of its pipeline. If the node cannot tell where that
//!   pipeline ends, it closes the connection.
//! * `uncertain-exec-is-no-abort`: An EXEC that may have run never gets a reply that its client takes for an abort.
//!   See [`UncertainExec`].
//!
//! `docs/reference/redis.md` has the rules that users see.

use crate::error::{self, Error};
use crate::run::Failure;
use std::time::Duration;
use synod_client::Cause;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Code;

/// The error of a write whose outcome is unknown.
pub(super) const UNCERTAIN: Error =
    error::fixed("UNCERTAIN the write may have been done or not: wait 3 seconds, then read before you try again");

/// For how long the commands behind a failed one are refused before the connection is closed.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// The form of the reply to an EXEC whose outcome is unknown. No form makes every library raise an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UncertainExec {
    /// An array with the error for each command. phpredis, which does not name itself, needs this form: it turns any other
    /// reply into `false`, as for a changed watched key, and the usual loop would then run the transaction again.
    #[default]
    ErrorForEachCommand,
    /// One error. ioredis, Jedis and Lettuce need this form: they return the errors in an array as values, so a program
    /// that does not inspect them would take the transaction for done.
    OneError,
}

impl UncertainExec {
    /// The form for a client that has sent this `CLIENT SETINFO LIB-NAME`.
    pub(super) fn for_library(name: &[u8]) -> UncertainExec {
        if name.is_empty() || name.to_ascii_lowercase().starts_with(b"phpredis") {
            UncertainExec::ErrorForEachCommand
        } else {
            UncertainExec::OneError
        }
    }
}

/// The state of a connection that decides where its next write goes, except for its user.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    pub(super) db: u8,
    pub(super) is_in_transaction: bool,
    pub(super) is_watching: bool,
}

/// What has become of the commands that a client has sent without waiting for replies.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// One of them may have changed keys.
    has_changed_keys: bool,
    /// The last request has met a stall of this node, or the loss of a leader.
    has_met_outage: bool,
    /// The error for those behind a failed one, and when the connection is closed unless the pipeline has ended.
    refusal: Option<(Error, Time)>,
    /// One of them was a transaction that would have changed the database, and has failed.
    has_lost_select: bool,
    /// The refused commands arrive in pieces, so a gap between two of them is no sign of the pipeline's end.
    is_split: bool,
    /// The scope of the first command that depends on one. `None`: there has been no such command.
    first_scope: Option<Scope>,
    /// Since that command, the user has changed, or the keys that were watched then have been forgotten.
    has_left_scope: bool,
    /// One of the commands has got LOADING or TRYAGAIN.
    may_be_repeated: bool,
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

    /// Whether the next command may be meant for a database that the connection is not in.
    pub(super) fn has_lost_select(&self) -> bool {
        self.has_lost_select
    }

    pub(super) fn note_lost_select(&mut self) {
        self.has_lost_select = true;
    }

    /// Whether a command that depends on its scope has been taken.
    #[inline]
    pub(super) fn has_scope(&self) -> bool {
        self.first_scope.is_some()
    }

    pub(super) fn set_first_scope(&mut self, scope: Scope) {
        self.first_scope = Some(scope);
    }

    /// The client has logged in or out.
    pub(super) fn note_login(&mut self) {
        self.has_left_scope |= self.has_scope();
    }

    /// The connection has forgotten its watched keys.
    pub(super) fn note_unwatch(&mut self) {
        self.has_left_scope |= self.first_scope.is_some_and(|first| first.is_watching);
    }

    /// Whether the client may repeat the pipeline, which would then begin in the wrong scope (`no-blind-repeat`).
    pub(super) fn would_repeat_wrongly(&self, now: Scope) -> bool {
        let Some(first) = self.first_scope else { return false };
        let differs = self.has_left_scope || first.db != now.db || first.is_in_transaction != now.is_in_transaction;
        self.may_be_repeated && differs
    }

    pub(super) fn set_outage(&mut self, has_met_outage: bool) {
        self.has_met_outage = has_met_outage;
    }

    /// The input has ended within a command.
    pub(super) fn on_split(&mut self) {
        self.is_split = self.refusal.is_some() || self.has_lost_select;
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
        let rest = if failure.is_unknown {
            Error::new("NOTDONE a command before this one is uncertain, nothing was done")
        } else {
            error.clone()
        };

        self.has_changed_keys |= failure.is_unknown;
        self.may_be_repeated |= !self.has_changed_keys;
        self.refusal = Some((rest.clone(), now + REFUSAL_TIME_MAX));
        (error, rest)
    }

    /// Fails a command whose reply would be incomplete because the peer `node` does not answer. Returns its error.
    pub(super) fn unreachable(&mut self, node: NodeId, now: Time) -> Error {
        let why = format!("node {} does not answer", node.0);
        self.fail(&overload(&why), now);

        // The other peers may have carried the command out, so this error does not say that nothing was done.
        let code = if self.has_changed_keys { "NOTDONE" } else { "TRYAGAIN" };
        Error::new(format!("{code} {why}, so the reply would be incomplete"))
    }

    /// Words a transient failure as a Redis error. Its first word tells clients whether they may repeat the command.
    fn error_of(&self, failure: &Failure) -> Error {
        if failure.is_unknown {
            return UNCERTAIN;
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
            // Clients repeat the whole pipeline after the other two codes, which would run its earlier writes again
            // (`no-blind-repeat`).
            _ if self.has_changed_keys => "NOTDONE",
            Code::Busy if !self.has_met_outage => "TRYAGAIN",
            // After an outage, this is the only code that Celery's workers survive (`hiccup-ends-no-worker`).
            _ => "LOADING",
        };
        Error::new(format!("{code} {words}, nothing was done"))
    }
}

/// Nothing was done, and the client should try again.
pub(super) fn overload(why: &str) -> Failure {
    Failure { code: Code::Busy, cause: None, detail: why.into(), is_unknown: false }
}
