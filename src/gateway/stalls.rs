//! How long input may have waited without the node's knowledge, because it was starting or stood still.
//!
//! `given-up-write-runs-soon-or-never`: Redis and HTTP requests carry no deadline, and their clients may have given up and
//! repeated them elsewhere. So the time of a write counts from the last moment at which the node knew that it had not arrived,
//! or from the end of the request before it. A write is also refused if it may have waited through a stall that lasted
//! as long as its timeout. Times are those of the service clock, so announced pauses do not count.
//!
//! A request has waited through a stall if its last byte has, so each connection knows up to which position its input is old.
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

    /// See [`Gateway::on_polled`](crate::Gateway::on_polled).
    pub(crate) fn on_polled(&mut self, began: Time, clock: &ServiceClock, has_backlog: impl Fn(Port) -> bool) {
        if !self.is_on {
            return;
        }
        let at = clock.read(began);
        self.polled = Some((began, at));
        for port in Port::ALL {
            let queue = &mut self.queues[port as usize];
            if has_backlog(port) {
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
            (stall.length, stall.from) = (stall.length.max(last.length), last.from);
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

#[cold]
fn forget_passed(client: &mut Client, session: &dyn ProtocolSession, service_time: Time) {
    let (received, input) = (client.buffers.received(), &client.buffers.input);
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
    let end = match session.holds_request() {
        true => taken,
        false if client.is_paused && !is_blank => taken + 1,
        false => received + 1,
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
    use crate::testing::{Bench, found};
    use std::time::Duration;
    use synod_engine::kv::testing::not_done;
    use synod_proto::wire::{Code, Reply};

    const PUT: &[u8] = b"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv\r\n";

    /// A node that has just polled, and a client of one of its ports.
    fn polled(port: Port) -> (Bench, u64) {
        let mut bench = Bench::with(None, |config| config.api_listen = Some(String::new()));
        let id = bench.connect(port, "alice");
        poll(&mut bench);
        (bench, id)
    }

    fn poll(bench: &mut Bench) {
        bench.gateway.on_polled(bench.now, bench.now, |_| false);
    }

    /// The node stands still for 9 s, and then finds input at the connection.
    fn stall(bench: &mut Bench, id: u64) {
        bench.now = bench.now + Duration::from_secs(9);
        bench.gateway.on_readable(id, bench.now);
        poll(bench);
    }

    fn run_for_2_s(bench: &mut Bench) {
        for _ in 0..10 {
            bench.now = bench.now + Duration::from_millis(200);
            poll(bench);
        }
    }

    /// The deadlines of the requests that were sent. Each leaves a tenth of its time for the reply, or 100 ms if that
    /// is less.
    fn deadlines_ms(bench: &mut Bench) -> Vec<u32> {
        bench.whole_requests().iter().map(|(_, request)| request.deadline_ms).collect()
    }

    #[test]
    fn a_write_loses_the_time_of_a_stall_and_a_read_does_not() {
        let deadline_ms = |stall_ms, line: &[u8]| {
            let (mut bench, id) = polled(Port::Redis);
            bench.now = bench.now + Duration::from_millis(stall_ms);
            bench.send(id, line);
            deadlines_ms(&mut bench)[0]
        };
        assert_eq!([0, 250, 1_250].map(|stall_ms| deadline_ms(stall_ms, b"SET k v\r\n")), [1_400, 1_400, 450]);
        assert_eq!(deadline_ms(9_000, b"GET k\r\n"), 1_400);
    }

    #[test]
    fn after_a_long_stall_a_write_is_refused_and_the_next_one_runs() {
        for (port, write, refusal) in
            [(Port::Redis, &b"SET k v\r\n"[..], "-LOADING "), (Port::Api, PUT, "HTTP/1.1 503 ")]
        {
            let (mut bench, id) = polled(port);
            stall(&mut bench, id);
            bench.send(id, write);
            let text = bench.text(id);
            assert!(text.starts_with(refusal) && text.contains("stood still"), "{text}");
            assert!(bench.requests().is_empty());
            bench.send(id, write);
            assert_eq!(deadlines_ms(&mut bench).len(), 1, "{port:?}");
        }
    }

    #[test]
    fn a_write_is_as_old_as_its_last_byte_unless_a_full_window_may_have_held_that_back() {
        for port in [Port::Redis, Port::Api] {
            for (bytes, is_later, runs) in [(1_000, false, true), (50_000, false, false), (50_000, true, true)] {
                let (mut bench, id) = polled(port);
                let head = match port {
                    Port::Redis => format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", bytes + 1),
                    _ => format!("PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", bytes + 1),
                };
                stall(&mut bench, id);
                bench.send(id, (head + &"v".repeat(bytes)).as_bytes());
                if is_later {
                    run_for_2_s(&mut bench);
                }
                bench.send(id, b"v\r\n");
                assert_eq!(bench.requests().len(), usize::from(runs), "{port:?} {bytes} {is_later}");
            }
        }
    }

    #[test]
    fn a_client_that_never_pauses_gets_past_a_stall() {
        let (mut bench, id) = polled(Port::Redis);
        stall(&mut bench, id);
        bench.send(id, b"PING\r\nSET k ");
        run_for_2_s(&mut bench);
        bench.send(id, b"new\r\nSET k ");
        assert_eq!(bench.requests().len(), 1);
    }

    #[test]
    fn a_refused_pipeline_that_arrives_in_pieces_never_goes_on_and_is_closed() {
        let (mut bench, id) = polled(Port::Redis);
        stall(&mut bench, id);
        for piece in ["SET k 1\r\nSET k ", "2\r\n", "SET k 3\r\nSET k "] {
            bench.send(id, piece.as_bytes());
            bench.pass(Duration::from_millis(200));
            poll(&mut bench);
            assert!(bench.text(id).starts_with("-LOADING ") && bench.requests().is_empty(), "{piece}");
        }
        bench.pass(Duration::from_millis(400));
        assert!(!bench.is_open(id));
    }

    #[test]
    fn a_refused_pipeline_that_has_ended_leaves_its_connection_open() {
        let (mut bench, id) = polled(Port::Redis);
        stall(&mut bench, id);
        bench.send(id, b"SET k 1\r\nSET k 2\r\n");
        assert_eq!(bench.text(id).matches("-LOADING ").count(), 2);
        bench.pass(Duration::from_secs(2));
        assert!(bench.is_open(id));
    }

    #[test]
    fn a_busy_cluster_is_called_overloaded_only_if_the_command_has_met_no_outage() {
        for (first, stall_ms, error) in
            [(Code::Busy, 0, "-TRYAGAIN "), (Code::NoLeader, 0, "-LOADING "), (Code::Busy, 2_000, "-LOADING ")]
        {
            let (mut bench, id) = polled(Port::Redis);
            bench.send(id, b"GET k\r\n");
            for step in 0..40 {
                for (request, _) in bench.requests() {
                    let outcome = not_done(if step == 0 { first } else { Code::Busy }, "");
                    bench.reply(request, Reply { outcome, leader: None });
                }
                bench.pass(Duration::from_millis(if step == 0 { stall_ms } else { 50 }));
                poll(&mut bench);
            }
            let text = bench.text(id);
            assert!(text.starts_with(error), "{first:?} {stall_ms}: {text}");
        }
    }

    #[test]
    fn a_socket_that_is_never_empty_gets_past_a_stall() {
        let (mut bench, id) = polled(Port::Api);
        let head = "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 500000\r\n\r\n";
        let write = head.to_owned() + &"v".repeat(500_000);
        stall(&mut bench, id);
        let mut sent = 0;
        while bench.requests().is_empty() {
            assert!(sent < 2 * SOCKET_BYTES_MAX, "{}", bench.text(id));
            bench.now = bench.now + Duration::from_millis(100);
            poll(&mut bench);
            bench.send_part(id, write.as_bytes());
            sent += write.len() as u64;
        }
        assert!(sent > SOCKET_BYTES_MAX);
    }

    #[test]
    fn short_stalls_do_not_prolong_a_long_one() {
        let (mut stalled, now) = (StalledInput::default(), polled(Port::Redis).0.now);
        for (received, ms) in (0..).zip([9_000, 50, 40, 30, 20, 10, 45]) {
            stalled.note(Duration::from_millis(ms), received, now);
        }
        let ends = stalled.0.iter().map(|stall| (stall.length.as_millis(), stall.until - SOCKET_BYTES_MAX));
        assert_eq!(Vec::from_iter(ends), [(9_000, 0), (50, 1), (45, 6)]);
    }

    #[test]
    fn a_backlog_that_moves_is_no_stall() {
        let (mut bench, _) = polled(Port::Redis);
        let mut stalls = super::Stalls { is_on: true, polled: None, queues: Default::default() };
        let clock = synod_engine::machine::ServiceClock::default();
        stalls.on_polled(bench.now, &clock, |_| false);
        for _ in 0..100 {
            bench.now = bench.now + Duration::from_millis(20);
            for _ in 0..ACCEPT_QUEUE_MAX / 4 {
                assert_eq!(stalls.on_accepted(Port::Redis, clock.read(bench.now)), Duration::ZERO);
            }
            stalls.on_polled(bench.now, &clock, |_| true);
        }
    }

    #[test]
    fn a_connection_that_waited_to_be_accepted_is_as_old_as_its_backlog() {
        for (backlog, is_refused) in [(Port::Redis, true), (Port::Binary, false)] {
            let (mut bench, _) = polled(Port::Redis);
            bench.now = bench.now + Duration::from_secs(9);
            bench.gateway.on_polled(bench.now, bench.now, |port| port == backlog);
            let id = bench.connect(Port::Redis, "alice");
            bench.gateway.on_accepted(id, bench.now);
            bench.send(id, b"SET k v\r\n");
            assert_eq!(deadlines_ms(&mut bench).is_empty(), is_refused);
        }
    }

    #[test]
    fn a_write_behind_another_request_is_refused_only_if_the_node_stood_still_meanwhile() {
        for (step_ms, is_refused) in [(100, false), (9_000, true)] {
            let (mut bench, id) = polled(Port::Redis);
            bench.send(id, b"GET k\r\n");
            let [(read, _)] = bench.requests().try_into().unwrap();
            bench.gateway.on_readable(id, bench.now);
            for _ in 0..9_000 / step_ms {
                bench.now = bench.now + Duration::from_millis(step_ms);
                poll(&mut bench);
            }
            bench.gateway.buffers(id).unwrap().append(b"SET k v\r\n");
            bench.reply(read, found("v"));
            assert_eq!(deadlines_ms(&mut bench), if is_refused { vec![] } else { vec![1_400] });
        }
    }
}
