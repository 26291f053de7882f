//! Waiting for a lock, and renewing a lock or lease, for both clients.
//!
//! Each is a future that does its I/O through a [`Runner`]. The async client polls these futures on its thread. The
//! blocking client's runner blocks instead of returning `Pending`, so one poll runs a future to its end.
//!
//! `contest`: from the first claim until the lock is held. `renewed`: from then until the release.
//!
//! Not here: which requests to send, and what their answers mean ([`crate::lock`], [`crate::lease`]).

mod contest;
mod renewed;

pub(crate) use contest::{Contest, contend};
pub(crate) use renewed::Renewed;

use crate::lease::Renewal;
use crate::results::Error;
use crate::{End, WriteId};
use std::io;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChange, Range};
use synod_proto::wire::RequestOp;

/// Longest wait without a look at the clock. Waits do not count while the machine is suspended.
pub(crate) const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The I/O of one lock or lease: one request at a time, and at most one watch.
pub(crate) trait Runner {
    /// How long a lock is held before its holder watches it. The watch also reports what has happened meanwhile.
    const WATCH_AFTER: Duration;

    /// How long a renewal may still take at `now`. Zero: the lock or lease is not renewed any more.
    fn time_to_renew(renewal: &Renewal, now: Time) -> Duration;

    /// Runs an operation, with the timeout of the options or a shorter one.
    async fn run(&mut self, op: RequestOp, timeout: Duration) -> io::Result<End>;

    /// The last operation, if it was a write whose outcome is unknown and whose failure does not name it yet.
    fn unknown_write(&self) -> Option<WriteId>;

    /// Opens a watch of the changes after the revision `after`.
    fn watch(&mut self, watcher: Watcher, range: Range, after: u64) -> io::Result<()>;

    /// Closes the watch, if there is one.
    fn unwatch(&mut self);

    /// Waits for news from the watch, at most until `until`. It may return earlier, as when the runner must stop.
    async fn wait(&mut self, until: Time) -> News;

    /// Fails if the program no longer wants to wait for the lock, or to renew it.
    fn check_stop(&self) -> Result<(), Error>;

    /// The wait for the lock is over. Leaving the queue, renewing and releasing cannot be interrupted.
    fn ignore_interrupts(&mut self) {}
}

/// Whom a watch serves. The two kinds use different connections, so each has a limit of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Watcher {
    /// The program, or one of its calls that waits for a lock.
    Program,
    /// The holder of a lock, which watches on the connection of its renewals.
    Holder,
}

/// How a [`Runner::wait`] ends.
pub(crate) enum News {
    Nothing,
    Changes(Vec<KeyChange>),
    WatchEnded,
}

/// The clock of locks and leases. It also counts while the machine is suspended, as the clocks of the others do.
pub(crate) fn now() -> Time {
    Time::ZERO + synod_platform::boottime()
}
