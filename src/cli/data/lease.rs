//! The `lease` commands that last: `keep-alive` until the lease is gone, and `run`.

use super::show::{show_error, show_failure, show_reply};
use crate::job::{Guarded, Reach};
use crate::{CliError, CliResult, Exit, Global};
use bytes::Bytes;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::time::Duration;
use std::{io, thread};
use synod_client::End;
use synod_client::blocking::{Client, Error, Lease};
use synod_client::lease::{Renewal, keep_alive};
use synod_client::status::StatusView;
use synod_command::console::{print_error, report};
use synod_command::{Form, LeaseReply, Shape, lease_ttl};
use synod_paxos::time::Time;
use synod_platform::boottime;
use synod_proto::units::format_duration;
use synod_proto::wire::{RequestOp, Served};

/// Longest sleep between two looks at the clock and at the flag that interrupts the client.
const LOOK: Duration = Duration::from_millis(200);
/// The shortest TTL of `lease run`. The job's supervisor hears of renewals only ten times a second.
const RUN_TTL_MIN: Duration = Duration::from_secs(1);

/// Where the id of a new lease begins without `--prefix`: below the prefix that the user owns, if there is one. A node
/// that refuses to tell would also refuse the lease, and that refusal is the one to show.
pub(super) fn default_prefix(global: &Global, client: &mut Client) -> CliResult<Option<String>> {
    // Users need TLS.
    if !global.security()?.is_tls() {
        return Ok(None);
    }
    let End::Done(Served::Status(text)) = client.run(RequestOp::Status)? else { return Ok(None) };
    Ok(serde_json::from_str(&text).ok().and_then(|status| StatusView::from_json(&status).lease_prefix))
}

/// Renews a lease until it is gone. Shows the first renewal, and the answer that ends them.
///
/// # Errors
/// The operating system failed this process, or the client was interrupted.
pub(super) fn keep(global: &Global, client: &mut Client, id: &Bytes) -> CliResult {
    let sent = now();
    let first = client.run(keep_alive(id.clone()))?;
    let (ttl, code) = show(global, first);
    let Some(ttl) = ttl else { return Ok(code) };

    let mut renewal = Renewal::new(id.clone(), ttl, sent);
    while !client.is_interrupted() {
        let sent = now();
        if sent < renewal.renew_at() {
            thread::sleep(renewal.renew_at().since(sent).min(LOOK));
            continue;
        }

        let end = client.run(renewal.request())?;
        let was_failing = renewal.failure().is_some();
        renewal.on_answer(sent, now(), end.clone());
        // An outage does not end the command: only the cluster knows whether the lease has outlived it.
        if renewal.is_gone() || (matches!(end, End::NotDone(_)) && !end.is_retryable()) {
            return Ok(show(global, end).1);
        }

        match renewal.failure() {
            Some(failure) if !was_failing => print_error(&format!("the lease was not renewed; retrying: {failure}")),
            None if was_failing => print_error("the lease is being renewed again"),
            _ => {}
        }
    }
    Err(CliError::Io(io::ErrorKind::Interrupted.into()))
}

/// Shows the outcome of a renewal. Returns the lease's TTL if it was renewed, and the exit code.
fn show(global: &Global, end: End) -> (Option<Duration>, Exit) {
    let End::Done(served) = end else {
        report(&show_failure(global, &end));
        return (None, Exit::of(&end));
    };
    let reply = Form::KeepAlive.read(served);
    let (output, code) = show_reply(global, &reply);
    report(&output);
    match reply.shape {
        Shape::Lease(LeaseReply::Renewed(ttl_ms)) => (Some(Duration::from_millis(ttl_ms)), code),
        _ => (None, code),
    }
}

/// Runs a command with a new lease, and returns the exit code.
///
/// # Errors
/// The operating system failed this process, and the command did not run.
pub(super) fn run(
    global: &Global,
    client: &Client,
    ttl: &[u8],
    prefix: &[u8],
    words: &[Bytes],
    reach: Reach,
) -> CliResult {
    let ttl = lease_ttl(ttl)?;
    if ttl < RUN_TTL_MIN {
        return Err(CliError::usage(format!("lease run needs a TTL of at least {}", format_duration(RUN_TTL_MIN))));
    }

    let lease = match client.hold_lease(prefix, ttl) {
        Ok(lease) => lease,
        Err(Error::Unknown(failure)) => {
            return Err(CliError::not_done(format!(
                "the command did not run, since the cluster does not answer: {failure}"
            )));
        }
        Err(error) => return show_error(global, error),
    };

    let mut command = Command::new(OsStr::from_bytes(&words[0]));
    command
        .args(words[1..].iter().map(|word| OsStr::from_bytes(word)))
        .envs(global.variables())
        .env("SYNOD_LEASE", OsStr::from_bytes(&lease.id()));

    let mut guarded = Guarded::begin()?;
    let code = guarded.run(&command, reach, &*lease, ttl);
    let code = revoke(lease, code, &guarded);
    guarded.end();
    Ok(code)
}

/// Revokes the lease after its command has ended. The command itself may have done so.
fn revoke(lease: Lease, code: Option<Exit>, guarded: &Guarded) -> Exit {
    if let (Err(error), Some(_)) = (lease.revoke(), code) {
        let note = format!("the lease was not revoked, and will expire: {error}");
        guarded.notes.print_error(note);
    }
    code.unwrap_or(Exit::Unknown)
}

fn now() -> Time {
    Time::ZERO + boottime()
}
