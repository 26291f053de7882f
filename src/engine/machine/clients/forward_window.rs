//! Flow control for the writes that a node forwards. Only `liveness` depends on this. Invariant:
//! * `forwards-fit-the-link`: The leader refuses a write that has waited too long on the link, and its client sends it
//!   again. Those copies would keep the link full, so that every write is too late. So each such refusal halves the bytes
//!   that a node keeps in flight, and other writes get `busy` without using the link. There is no limit before that.
//!
//! Not here: the leader's check (`log_time`), and the requests in flight (`relays`).

use super::relays::{Relay, Relays};
use crate::machine::admission::queues::LARGE_REQUEST_BYTES;
use crate::machine::refusals::{BUSY_RETRY_AFTER_MS, refuse};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome};

/// Small writes ignore the window while fewer requests than this are in flight, so that a large one does not lock them out.
const FEW_REQUESTS: usize = 4;
/// The limit ends after this time without a late refusal, whose cause may have been a stall and not the link.
const LIMIT_TIME: Duration = Duration::from_secs(30);

/// All times are those of the service clock.
#[derive(Debug)]
pub(in crate::machine) struct ForwardWindow {
    limit: Option<Limit>,
    /// An ordinary `busy` that takes this long is blamed on the link.
    late_after: Duration,
    is_enabled: bool,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    /// A write is forwarded only while at most this many bytes are in flight. So one always passes, whatever its size.
    bytes: usize,
    until: Time,
}

impl ForwardWindow {
    /// `time_slack`: the age at which the leader refuses a write.
    pub(super) fn new(time_slack: Duration) -> ForwardWindow {
        ForwardWindow { limit: None, late_after: time_slack / 2, is_enabled: true }
    }

    pub(in crate::machine) fn disable(&mut self) {
        self.is_enabled = false;
    }

    /// Whether a write of `write_bytes` may join those in flight.
    #[inline]
    pub(super) fn check(&mut self, now: Time, write_bytes: usize, in_flight: &Relays) -> Result<(), Outcome> {
        self.limit.take_if(|limit| now >= limit.until);
        let fits = self.limit.is_none_or(|limit| in_flight.bytes() <= limit.bytes);
        if fits || (write_bytes <= LARGE_REQUEST_BYTES && in_flight.len() < FEW_REQUESTS) {
            return Ok(());
        }
        Err(refuse(Code::Busy, "the link to the leader is overloaded".into()))
    }

    /// The leader has answered `relay`. `None`: the relay has timed out.
    #[inline]
    pub(super) fn on_reply(&mut self, now: Time, outcome: &Outcome, relay: Option<&Relay>, in_flight: &Relays) {
        if let Outcome::NotDone { code: Code::Busy, retry_after_ms: BUSY_RETRY_AFTER_MS, .. } = outcome
            && self.is_enabled
            && relay.is_none_or(|relay| now.since(relay.sent_at) >= self.late_after)
        {
            let half = in_flight.bytes() / 2;
            let bytes = self.limit.map_or(half, |limit| limit.bytes.min(half));
            self.limit = Some(Limit { bytes, until: now + LIMIT_TIME });
        } else if let (Some(limit), Outcome::Done(_), Some(relay)) = (&mut self.limit, outcome, relay) {
            limit.bytes = limit.bytes.saturating_add(relay.bytes / 4);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::put;
    use crate::machine::io::RequestId;
    use crate::machine::refusals::not_done;
    use synod_paxos::{NodeId, Start};
    use synod_proto::wire::{Request, RequestOp};

    const LARGE: usize = LARGE_REQUEST_BYTES + 1;

    /// One write that was sent at time zero, and a window whose leader has answered another one with `busy` at `now`.
    fn refused_at(now: Time) -> (ForwardWindow, Relays) {
        let mut relays = Relays::new(Start::default(), usize::MAX);
        let to = (RequestId { connection: 1, request: 1 }, NodeId(2));
        let write = Request::without_session(RequestOp::Write(put("key", "value")));
        relays.add(to, (Time::ZERO, now), write.clone(), false);
        let (number, _) = relays.add(to, (Time::ZERO, now), write, false);
        let refused = relays.take(NodeId(2), number);
        let mut window = ForwardWindow::new(Duration::from_secs(1));
        window.on_reply(now, &not_done(Code::Busy), refused.as_ref(), &relays);
        (window, relays)
    }

    #[test]
    fn prompt_refusal_sets_no_limit() {
        let now = Time::from_millis(499);
        let (mut window, relays) = refused_at(now);
        assert!(window.check(now, LARGE, &relays).is_ok());
    }

    #[test]
    fn late_refusal_limits_large_writes_for_a_while() {
        let now = Time::from_millis(500);
        let (mut window, relays) = refused_at(now);
        assert!(window.check(now, LARGE, &relays).is_err());
        assert!(window.check(now, LARGE - 1, &relays).is_ok(), "a small write passes");
        assert!(window.check(now + LIMIT_TIME, LARGE, &relays).is_ok());
    }
}
