//! Flow control for the writes that a node forwards. Only `liveness` depends on this. Invariant:
//! * `forwards-fit-the-link`: The leader refuses a write that has waited too long on the link, and its client sends it
//!   again. Those copies would keep the link full, so that every write is too late. So once a write that was sent after such
//!   a refusal is late too, each refusal halves the bytes that a node keeps in flight. Other writes get `busy` without using
//!   the link. One stall sets no limit, however many writes it delays.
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
/// An overload is over if neither the leader nor the window has refused a write for this many time slacks.
const CALM_SLACKS: u32 = 2;

/// All times are those of the service clock.
#[derive(Debug)]
pub(in crate::machine) struct ForwardWindow {
    overload: Option<Overload>,
    /// The age at which the leader refuses a write. An ordinary `busy` that takes half as long is blamed on the link.
    time_slack: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Overload {
    /// The number of the last relay that was sent before the first late refusal.
    last_early_relay: u64,
    /// A write is forwarded only while at most this many bytes are in flight. So one always passes, whatever its size.
    limit_bytes: usize,
    refused_at: Time,
}

impl ForwardWindow {
    pub(super) fn new(time_slack: Duration) -> ForwardWindow {
        ForwardWindow { overload: None, time_slack }
    }

    /// Makes every overload end at once, so that no write is refused.
    pub(in crate::machine) fn disable(&mut self) {
        self.time_slack = Duration::ZERO;
    }

    /// The link to a new leader has shown no overload.
    pub(super) fn reset(&mut self) {
        self.overload = None;
    }

    /// Whether a write of `write_bytes` may join those in flight.
    #[inline]
    pub(super) fn check(&mut self, now: Time, write_bytes: usize, in_flight: &Relays) -> Result<(), Outcome> {
        self.overload.take_if(|overload| now.since(overload.refused_at) >= CALM_SLACKS * self.time_slack);
        let Some(overload) = &mut self.overload else { return Ok(()) };
        if in_flight.bytes() <= overload.limit_bytes
            || (write_bytes <= LARGE_REQUEST_BYTES && in_flight.len() < FEW_REQUESTS)
        {
            return Ok(());
        }
        overload.refused_at = now;
        Err(refuse(Code::Busy, "the link to the leader is overloaded".into()))
    }

    /// The leader has answered the relay of this `number`. `relay` is `None` if it has timed out.
    #[inline]
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        outcome: &Outcome,
        number: u64,
        relay: Option<&Relay>,
        in_flight: &Relays,
    ) {
        if let Outcome::NotDone { code: Code::Busy, retry_after_ms: BUSY_RETRY_AFTER_MS, .. } = outcome
            && relay.is_none_or(|relay| now.since(relay.sent_at) >= self.time_slack / 2)
        {
            let first = Overload { last_early_relay: in_flight.last, limit_bytes: usize::MAX, refused_at: now };
            let overload = self.overload.get_or_insert(first);
            overload.refused_at = now;
            if number > overload.last_early_relay {
                overload.limit_bytes = overload.limit_bytes.min(in_flight.bytes() / 2);
            }
        } else if let (Some(overload), Outcome::Done(_), Some(relay)) = (&mut self.overload, outcome, relay) {
            overload.limit_bytes = overload.limit_bytes.saturating_add(relay.bytes / 4);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::Author;
    use crate::kv::testing::put;
    use crate::machine::io::RequestId;
    use crate::machine::refusals::not_done;
    use synod_paxos::{NodeId, Start};
    use synod_proto::wire::{Request, RequestOp};

    const LARGE: usize = LARGE_REQUEST_BYTES + 1;
    const SLACK: Duration = Duration::from_secs(1);

    /// One write stays in flight. In each round, ten more are sent, and the leader refuses them after `wait_ms`.
    fn after_refusals(rounds: u32, wait_ms: u64) -> (ForwardWindow, Relays, Time) {
        let mut relays = Relays::new(Start::default(), 1 << 20);
        let mut window = ForwardWindow::new(SLACK);
        let mut now = Time::ZERO;
        let id = RequestId { connection: 1, request: 1 };
        let to = NodeId(2);
        let write = Request::without_session(RequestOp::Write(put("key", "value")));
        relays.add(id, to, now, now, write.clone(), &Author::NOBODY);
        for _ in 0..rounds {
            let numbers: [_; 10] =
                std::array::from_fn(|_| relays.add(id, to, now, now, write.clone(), &Author::NOBODY).0);
            now = now + Duration::from_millis(wait_ms);
            for number in numbers {
                let refused = relays.take(NodeId(2), number);
                window.on_reply(now, &not_done(Code::Busy), number, refused.as_ref(), &relays);
            }
        }
        (window, relays, now)
    }

    #[test]
    fn prompt_refusals_set_no_limit() {
        let (mut window, relays, now) = after_refusals(3, 499);
        assert!(window.check(now, LARGE, &relays).is_ok());
    }

    #[test]
    fn one_stall_sets_no_limit() {
        let (mut window, relays, now) = after_refusals(1, 1_300);
        assert!(window.check(now, LARGE, &relays).is_ok());
    }

    #[test]
    fn late_copies_limit_large_writes_while_the_overload_lasts() {
        let (mut window, relays, now) = after_refusals(2, 500);
        assert!(window.check(now, LARGE - 1, &relays).is_ok(), "a small write passes");
        assert!((0..=5).all(|slacks| window.check(now + slacks * SLACK, LARGE, &relays).is_err()));
        assert!(window.check(now + (5 + CALM_SLACKS) * SLACK, LARGE, &relays).is_ok());
    }
}
