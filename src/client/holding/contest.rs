//! The wait for a lock: runs the steps of a [`Claim`] until it holds the lock or gives up.

use super::{News, Renewed, Runner, Watcher, now};
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::Hold;
use crate::lock::options::WaitLimit;
use crate::options::LEAVE_TIMEOUT;
use crate::results::Error;
use crate::{Cause, End, Failure, calls};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::Range;

/// How a wait for a lock ends.
pub(crate) enum Contest {
    Won(Box<Hold>, Renewed),
    /// The lock is no longer needed.
    Done,
    /// Another still had the lock when the wait ended.
    Busy,
}

/// Competes for a lock. It gives up at `limit`, or when `is_done` says that the lock is no longer needed.
pub(crate) async fn contend(
    runner: &mut impl Runner,
    mut claim: Claim,
    limit: WaitLimit,
    is_done: fn(&Claim) -> bool,
) -> Result<Contest, Error> {
    let hold = wait_for_lock(runner, &mut claim, limit, is_done).await;
    runner.unwatch();
    runner.ignore_interrupts();

    // A claim that gives up leaves the queue, so that the waiters behind it need not wait until its place expires.
    if claim.must_leave(&hold)
        && let Some(leave) = claim.leave()
    {
        let _ = runner.run(leave, LEAVE_TIMEOUT).await;
    }

    let Some(hold) = hold? else {
        return Ok(if is_done(&claim) { Contest::Done } else { Contest::Busy });
    };
    let hold = Box::new(hold);
    let renewed = Renewed::new(hold.to_renewal(), Some(hold.clone()));
    Ok(Contest::Won(hold, renewed))
}

/// Drives the claim until it holds the lock. `None`: `is_done` is true, or the wait is over.
async fn wait_for_lock(
    runner: &mut impl Runner,
    claim: &mut Claim,
    limit: WaitLimit,
    is_done: fn(&Claim) -> bool,
) -> Result<Option<Hold>, Error> {
    let until = limit.waits_until;
    let mut watched = None;
    let mut tried_at = Time::ZERO;
    while !is_done(claim) {
        match claim.next(now()) {
            Step::Run(_) if tried_at >= limit.asks_until => return Err(Error::NotDone(WaitLimit::failure())),
            Step::Run(op) => {
                let sent = now();
                let end = match runner.run(op, Duration::MAX).await {
                    Ok(end) => end,
                    Err(error) => {
                        // An interrupted request may still have created the lock, which the claim must then free.
                        let _ = claim.receive(sent, now(), End::Unknown(Failure::new(Cause::Closed, "")));
                        return Err(Error::Io(error));
                    }
                };
                tried_at = now();
                if let Err(end) = claim.receive(sent, tried_at, end) {
                    // The claim cannot go on. `result` converts the failed outcome into the error that is returned.
                    calls::result(end, runner.unknown_write())?;
                }
            }
            Step::Done(hold) => return Ok(Some(hold)),
            Step::Wait { after, until: at } => {
                runner.check_stop()?;
                if tried_at >= until {
                    return claim.give_up();
                }

                if now() >= until {
                    // The time is up, but the last attempt was earlier, so try once more. A silent watch does not
                    // prove that the lock is still held: its node may be cut off.
                    claim.retry();
                } else {
                    wait_for_change(runner, claim, &mut watched, after, until.min(at)).await?;
                }
            }
        }
    }
    Ok(None)
}

/// Waits for a change of the key that the claim watches, at most until `until`. `watched` is the range of the open watch.
async fn wait_for_change(
    runner: &mut impl Runner,
    claim: &mut Claim,
    watched: &mut Option<Range>,
    after: Option<u64>,
    until: Time,
) -> Result<(), Error> {
    let range = claim.watched_range();
    // Close the watch if the claim now watches another key, or only wants to wait (`after` is `None`).
    if watched.take_if(|watched| *watched != range || after.is_none()).is_some() {
        runner.unwatch();
    }
    if let (None, Some(after)) = (&watched, after) {
        runner.watch(Watcher::Program, range.clone(), after).map_err(Error::Io)?;
        *watched = Some(range);
    }

    match runner.wait(until).await {
        News::Nothing => {}
        News::Changes(changes) => {
            for change in &changes {
                claim.on_change(change);
            }
        }
        News::WatchEnded => {
            runner.unwatch();
            *watched = None;
            claim.on_watch_ended(now());
        }
    }
    Ok(())
}
