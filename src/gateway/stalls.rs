//! How long input may have waited without the node's knowledge, because it was starting or stood still.
//!
//! `given-up-write-runs-soon-or-never`: Redis and HTTP requests carry no deadline, and their clients may have given up and
//! repeated them elsewhere. So the time of a write counts from the last moment at which the node knew that it had not arrived,
//! or from the end of the request before it. A write is also refused if it may have waited through a stall that lasted
//! as long as its timeout. Times are those of the service clock, so announced pauses do not count.
//!
//! A request has waited through a stall if its last byte has, so each connection knows up to which position its input is old.
//!
//! The rule assumes the default sizes of Linux's socket buffers and accept queues. Anything that waits beyond them
//! counts as a delay in the network, which no node can see.
//!
//! Not here: the refusal ([`Context::time_left`](crate::context::Context::time_left)).

use crate::client::Client;
use crate::config::Config;
use crate::limits::{POLL_INTERVAL, STALL_AFTER};
use crate::port::Port;
use crate::session::ProtocolSession;
use std::collections::VecDeque;
use std::time::Duration;
use synod_engine::machine::ServiceClock;
use synod_paxos::time::Time;

/// The longest queue of connections that Linux keeps for a port by default.
const ACCEPT_QUEUE_MAX: u64 = 4_097;
/// The largest receive buffer that Linux gives a socket by default. Input beyond it has arrived after the stall.
const SOCKET_BYTES_MAX: u64 = 32 << 20;
/// This much input may have filled the connection's TCP window, so the sender may still hold bytes that are just as
/// old.
const WINDOW_BYTES_MIN: u64 = 32 << 10;
/// The time after a stall in which those bytes are expected. Later ones were delayed by the network.
const HELD_BACK_TIME: Duration = Duration::from_secs(1);
/// Maximum stalls that a connection tells apart.
const STALLS_MAX: usize = 4;
/// Input is checked for being only blank lines up to this length. Longer input counts as not blank.
const BLANK_BYTES_MAX: usize = 64;

/// What the node knows of its sockets.
#[derive(Debug)]
pub(crate) struct Stalls {
    /// Whether the node has a port that needs this. If not, it is never woken for it.
    is_on: bool,
    /// All input that arrived before this time has been reported. By the real clock and by the service clock.
    polled: Option<(Time, Time)>,
    queues: [AcceptQueue; Port::ALL.len()],
}

/// What the node knows of the connections that wait at one port.
#[derive(Debug, Default)]
struct AcceptQueue {
    /// All that arrived before this time have been accepted.
    accepted_until: Option<Time>,
    /// Number of accepted connections.
    count: u64,
    /// The polls after `accepted_until` that left connections waiting. Each has its time, and the value of `count` at
    /// which all of those connections must have been accepted.
    backlogs: VecDeque<(Time, u64)>,
}

/// The stalls that the input of one connection has waited through. Each is later and shorter than the one before it.
#[derive(Debug, Default)]
pub(crate) struct StalledInput(Vec<Stall>);

#[derive(Debug)]
struct Stall {
    length: Duration,
    noticed_at: Time,
    /// The position up to which the input had been read then.
    from: u64,
    /// The input after this position arrived after the stall.
    until: u64,
}

impl Stalls {
    pub(crate) fn new(config: &Config) -> Stalls {
        let is_on = config.redis_listen.is_some() || config.api_listen.is_some();
        Stalls { is_on, polled: None, queues: Default::default() }
    }

    /// Records that a poll which began at `began` is complete. All connections from before then have been accepted,
    /// except at the ports that have a backlog.
    pub(crate) fn on_polled(&mut self, began: Time, clock: &ServiceClock, has_backlog: impl Fn(Port) -> bool) {
        if !self.is_on {
            return;
        }

        let at = clock.read(began);
        self.polled = Some((began, at));
        for port in Port::ALL {
            let queue = &mut self.queues[port as usize];
            if has_backlog(port) {
                // The kernel's queue is bounded, so the connections that wait now are all accepted once `count` reaches
                // `gone_by`.
                let gone_by = queue.count + ACCEPT_QUEUE_MAX;
                if queue.backlogs.back().is_none_or(|(_, last)| *last < gone_by) {
                    queue.backlogs.push_back((at, gone_by));
                }
            } else {
                queue.accepted_until = Some(at);
                queue.backlogs.clear();
            }
        }
    }

    /// When the node must poll again. Otherwise it could not tell a long wait for input from a stall.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.polled.map(|(began, _)| began + POLL_INTERVAL)
    }

    /// By how much the next poll is overdue.
    #[inline]
    pub(crate) fn of_input(&self, service_time: Time) -> Duration {
        overdue(self.polled.map(|(_, at)| at), service_time)
    }

    /// The same for a connection that is accepted now.
    pub(crate) fn on_accepted(&mut self, port: Port, service_time: Time) -> Duration {
        let queue = &mut self.queues[port as usize];
        if let Some(&(at, gone_by)) = queue.backlogs.front()
            && gone_by <= queue.count
        {
            queue.accepted_until = Some(at);
            queue.backlogs.pop_front();
        }
        queue.count += 1;
        overdue(queue.accepted_until, service_time)
    }
}

impl StalledInput {
    /// The node has noticed a stall, and has read the input up to the position `received`.
    #[cold]
    pub(crate) fn note(&mut self, length: Duration, received: u64, service_time: Time) {
        let mut stall = Stall { length, noticed_at: service_time, from: received, until: received + SOCKET_BYTES_MAX };
        while let Some(last) = self.0.last()
            && (last.length <= stall.length || self.0.len() == STALLS_MAX)
        {
            stall.length = stall.length.max(last.length);
            stall.from = last.from;
            self.0.pop();
        }
        self.0.push(stall);
    }

    #[inline]
    pub(crate) fn longest(&self) -> Duration {
        self.0.first().map_or(Duration::ZERO, |stall| stall.length)
    }
}

/// Forgets the stalls that no open request has waited through. Must not be called between new input and its processing.
#[inline]
pub(crate) fn forget_stalls(client: &mut Client, session: &dyn ProtocolSession, service_time: impl FnOnce() -> Time) {
    if !client.stalled.0.is_empty() {
        forget_passed(client, session, service_time());
    }
}

/// Drops the stalls that the client's next request cannot have waited through, because it ends after their input.
#[cold]
fn forget_passed(client: &mut Client, session: &dyn ProtocolSession, service_time: Time) {
    let received = client.buffers.received();
    let input = &client.buffers.input;
    // The socket is read to its end, so later input is newer than the stall. The exception is input that a full TCP
    // window has held back at the sender, which may arrive for `HELD_BACK_TIME` longer.
    if client.unread_since.is_none() {
        for stall in &mut client.stalled.0 {
            if received - stall.from < WINDOW_BYTES_MIN || stall.noticed_at + HELD_BACK_TIME <= service_time {
                stall.until = stall.until.min(received);
            }
        }
    }

    if session.is_waiting(client) {
        return;
    }
    // Some HTTP clients send a blank line after each body, which stays in the input.
    let is_blank = input.len() <= BLANK_BYTES_MAX && input.trim_ascii().is_empty();
    let taken = received.saturating_sub(input.len() as u64);

    // The earliest position at which the next request can end. Whole requests stay in the input only while the client
    // is paused.
    let end = if session.holds_request() {
        taken
    } else if client.is_paused && !is_blank {
        taken + 1
    } else {
        received + 1
    };
    client.stalled.0.retain(|stall| end <= stall.until);
}

#[inline]
fn overdue(known_at: Option<Time>, now: Time) -> Duration {
    known_at.map(|at| at + STALL_AFTER).filter(|due| *due < now).map_or(Duration::ZERO, |due| now.since(due))
}

#[cfg(test)]
mod tests {
    use super::{ACCEPT_QUEUE_MAX, SOCKET_BYTES_MAX, StalledInput};
    use crate::Port;
    use crate::testing::Bench;
    use std::time::Duration;

    #[test]
    fn a_socket_that_is_never_empty_gets_past_a_stall() {
        let (mut bench, id) = Bench::polled(Port::Api);
        let head = "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 500000\r\n\r\n";
        let write = head.to_owned() + &"v".repeat(500_000);
        bench.stall(id);
        let mut sent = 0;
        while bench.requests().is_empty() {
            assert!(sent < 2 * SOCKET_BYTES_MAX, "{}", bench.text(id));
            bench.now = bench.now + Duration::from_millis(100);
            bench.poll();
            bench.send_part(id, write.as_bytes());
            sent += write.len() as u64;
        }
        assert!(sent > SOCKET_BYTES_MAX);
    }

    #[test]
    fn short_stalls_do_not_prolong_a_long_one() {
        let mut stalled = StalledInput::default();
        let now = Bench::polled(Port::Api).0.now;
        for (received, ms) in (0..).zip([9_000, 50, 40, 30, 20, 10, 45]) {
            stalled.note(Duration::from_millis(ms), received, now);
        }
        let ends = stalled.0.iter().map(|stall| (stall.length.as_millis(), stall.until - SOCKET_BYTES_MAX));
        assert_eq!(Vec::from_iter(ends), [(9_000, 0), (50, 1), (45, 6)]);
    }

    #[test]
    fn a_backlog_that_moves_is_no_stall() {
        let (mut bench, _) = Bench::polled(Port::Api);
        let mut stalls = super::Stalls { is_on: true, polled: None, queues: Default::default() };
        let clock = synod_engine::machine::ServiceClock::default();
        stalls.on_polled(bench.now, &clock, |_| false);
        for _ in 0..100 {
            bench.now = bench.now + Duration::from_millis(20);
            for _ in 0..ACCEPT_QUEUE_MAX / 4 {
                assert_eq!(stalls.on_accepted(Port::Api, clock.read(bench.now)), Duration::ZERO);
            }
            stalls.on_polled(bench.now, &clock, |_| true);
        }
    }
}
