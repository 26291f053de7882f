//! Flow control for the writes that a node forwards. Only `liveness` depends on this. Invariant:
//! * `forwards-fit-the-link`: The leader refuses a write that has waited too long on the link, and its client sends it
//!   again. Those copies would keep the link full, so that every write is too late. So each such refusal halves the bytes
//!   that a node keeps in flight, and other writes get `busy` without using the link. There is no limit before that.
//!
//! Not here: the leader's check (`log_time`), and the requests in flight (`relays`).

use super::relays::Relay;
use crate::machine::admission::queues::LARGE_REQUEST_BYTES;
use crate::machine::refusals::{BUSY_RETRY_AFTER_MS, refuse};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome};

/// Small writes ignore the window while fewer requests than this are in flight, so that a large one does not lock them out.
const FEW_REQUESTS: usize = 4;

#[derive(Debug)]
pub(super) struct ForwardWindow {
    /// A write is forwarded only while at most this many bytes are in flight. So one always passes, whatever its size.
    bytes: usize,
    /// An ordinary `busy` that takes this long is blamed on the link.
    late_after: Duration,
}

impl ForwardWindow {
    /// `time_slack`: the age at which the leader refuses a write.
    pub(super) fn new(time_slack: Duration) -> ForwardWindow {
        ForwardWindow { bytes: usize::MAX, late_after: time_slack / 2 }
    }

    /// Whether a write of `write_bytes` may join this many requests and bytes in flight.
    #[inline]
    pub(super) fn check(&self, write_bytes: usize, requests: usize, bytes: usize) -> Result<(), Outcome> {
        if bytes <= self.bytes || (write_bytes <= LARGE_REQUEST_BYTES && requests < FEW_REQUESTS) {
            return Ok(());
        }
        Err(refuse(Code::Busy, "the link to the leader is overloaded".into()))
    }

    /// The leader has answered `relay`, and `bytes` remain in flight. `None`: the relay has timed out.
    #[inline]
    pub(super) fn on_reply(&mut self, service_now: Time, outcome: &Outcome, relay: Option<&Relay>, bytes: usize) {
        match (outcome, relay) {
            (Outcome::Done(_), Some(relay)) => self.bytes = self.bytes.saturating_add(relay.bytes / 4),
            (Outcome::NotDone { code: Code::Busy, retry_after_ms: BUSY_RETRY_AFTER_MS, .. }, _)
                if relay.is_none_or(|relay| service_now.since(relay.sent_at) >= self.late_after) =>
            {
                self.bytes = self.bytes.min(bytes / 2);
            }
            _ => {}
        }
    }
}
