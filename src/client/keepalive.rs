//! Detects a dead connection under a watch.
//!
//! A quiet watch looks like one whose node is paused or unreachable. So the client sends PING on a quiet connection, and
//! closes it if nothing arrives. That costs two frames per connection, however many watches it has, and every node answers.
//!
//! Not here: a node that answers but is cut off from its peers. It ends its watches itself (`machine::watches`).

use super::options::{PING_AFTER, PONG_TIMEOUT};
use std::time::Duration;
use synod_paxos::time::Time;

/// The state of one connection that carries a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keepalive {
    /// Nothing has arrived since this time.
    Quiet(Time),
    /// A PING was sent, and something must arrive by this time.
    Pinged(Time),
}

impl Keepalive {
    /// A PING is sent now. The time counts from the PING, since the caller may not have run the client for a while.
    pub(super) fn pinged(now: Time, attempt_timeout: Duration) -> Keepalive {
        Keepalive::Pinged(now + PONG_TIMEOUT.max(attempt_timeout))
    }

    /// When the PING is due, or overdue for an answer.
    pub(super) fn deadline(self) -> Time {
        match self {
            Keepalive::Quiet(since) => since + PING_AFTER,
            Keepalive::Pinged(until) => until,
        }
    }
}
