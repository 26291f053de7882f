//! Failed requests in the words of Redis.
//!
//! Many clients repeat a command whose error has a certain code, such as LOADING, and some repeat the whole pipeline in
//! which it stood. `no-blind-repeat`: Such a code is only used if repeating everything that the client has sent since it
//! could last read a reply is harmless.

use crate::redis::error::Error;
use crate::redis::run::Failure;
use std::time::Duration;
use synod_client::Cause;
use synod_paxos::time::Time;
use synod_proto::wire::Code;

/// For how long the commands behind a failed one are refused, if more of them keep coming.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// What has become of the commands that a client has sent without waiting for replies.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// One of them may have changed keys.
    pub(super) has_changed_keys: bool,
    /// The error for those behind a failed one, and until when it is used.
    refusal: Option<(Error, Time)>,
}

impl Pipeline {
    /// Why the next command is not run. A client that repeats a pipeline expects that it stopped at the first error.
    pub(super) fn refusal(&self, now: Time) -> Option<Error> {
        let (error, until) = self.refusal.as_ref()?;
        (now < *until).then(|| error.clone())
    }

    /// The errors for the commands of a failed request, and for those behind them.
    pub(super) fn fail(&mut self, failure: &Failure, now: Time) -> (Error, Error) {
        if let Some(error) = failure.final_error() {
            return (error.clone(), error);
        }
        let error = error_of(failure, self.has_changed_keys);
        let rest = match failure.is_unknown {
            true => Error::new("NOTDONE a command before this one is uncertain, nothing was done"),
            false => error.clone(),
        };
        self.has_changed_keys |= failure.is_unknown;
        self.refusal = Some((rest.clone(), now + REFUSAL_TIME_MAX));
        (error, rest)
    }
}

fn error_of(failure: &Failure, has_changed_keys: bool) -> Error {
    if failure.is_unknown {
        return Error::new(
            "UNCERTAIN the write may have been done or not: wait 3 seconds, then read before you try again",
        );
    }
    let words = Cause::Code(failure.code).words();
    let (code, words) = match failure.code {
        Code::Busy if !failure.detail.is_empty() => ("TRYAGAIN", &*failure.detail),
        Code::Busy => ("TRYAGAIN", "too much to do"),
        Code::ShuttingDown if !failure.detail.is_empty() => ("LOADING", &*failure.detail),
        Code::ShuttingDown => ("LOADING", "this node is shutting down"),
        Code::Diverged => ("LOADING", "this node has damaged data"),
        Code::NoLeader | Code::NotLeader => ("LOADING", "no leader at present"),
        Code::NoQuorum | Code::NotFounded | Code::NotCaughtUp | Code::Expired => ("LOADING", words),
        _ => ("TRYAGAIN", words),
    };
    // The commands before this one would run again.
    let code = if has_changed_keys { "NOTDONE" } else { code };
    Error::new(format!("{code} {words}, nothing was done"))
}
