//! Whether a request is valid, whatever the load and the data.

use crate::kv::clients::{GRACE_MS, VALID_MS_REFUSED};
use crate::kv::typed::EXPIRING_HASH;
use crate::kv::{Command, Op};
use crate::machine::refusals::refuse;
use synod_paxos::LogTime;
use synod_proto::wire::{Code, Outcome, Request};

/// Whether a request is valid as far as that does not depend on the replicated state.
///
/// # Errors
/// The outcome with which the request is refused.
pub(in crate::machine) fn check(request: &Request) -> Result<(), Outcome> {
    // Its deadlines would be log times, which mean nothing outside this cluster.
    if matches!(request.op.write(), Some(Op::Load(load)) if load.kind == EXPIRING_HASH) {
        return Err(refuse(
            Code::BadRequest,
            "a hash with TTLs cannot be loaded as raw elements: use synod import".into(),
        ));
    }
    request.check().map_err(|(code, detail)| Outcome::NotDone { code, retry_after_ms: 0, detail, cause: None })
}

/// Whether the leader proposes `command` with the stamp `now`.
///
/// # Errors
/// The refusal of a write whose client has a wrong reading of log time. Too far ahead, it would keep the client's record for
/// too long. Too far behind, as after an outage, the log would answer `number_forgotten`, and the client would give up.
pub(in crate::machine) fn check_valid_until(command: &Command, now: LogTime) -> Result<(), Outcome> {
    let Some(valid_until) = command.writer.valid_until() else {
        return Ok(());
    };

    let ahead_ms = valid_until.0.saturating_sub(now.0);
    let behind_ms = now.0.saturating_sub(valid_until.0);
    let words = if ahead_ms > VALID_MS_REFUSED {
        format!("the write may run for another {ahead_ms} ms of log time, at most {VALID_MS_REFUSED}")
    } else if behind_ms > GRACE_MS && !matches!(command.op, Op::Settle | Op::Release) {
        format!("the write's time limit is {behind_ms} ms behind log time: read log time again")
    } else {
        return Ok(());
    };
    Err(refuse(Code::TooEarly, words))
}
