//! How long input may have waited without the node's knowledge, because its process or its event loop stood still.
//!
//! `given-up-write-runs-soon-or-never`: Redis and HTTP requests carry no deadline, and their clients may have given up and
//! repeated them elsewhere. So the time of a write counts from the last moment at which the node knew that it had not arrived,
//! or from the end of the request before it. And after a stall as long as its timeout, every write is refused that may have
//! waited through that stall. Times are those of the service clock, so announced pauses do not count.
//!
//! Not here: the stall that a client has met ([`Client`](crate::client::Client)), and the refusal
//! ([`Context::time_left`](crate::context::Context::time_left)).

use crate::config::Config;
use crate::limits::{POLL_INTERVAL, STALL_AFTER};
use crate::port::Port;
use std::time::Duration;
use synod_engine::machine::ServiceClock;
use synod_paxos::time::Time;

/// What the node knows of its sockets.
#[derive(Debug)]
pub(crate) struct Stalls {
    /// Whether the node has a port that needs this. If not, it is never woken for it.
    is_on: bool,
    /// All input that arrived before this time has been reported. By the real clock and by the service clock.
    polled: Option<(Time, Time)>,
    /// For each port, all connections that arrived before this time have been accepted.
    accepted: [Option<Time>; Port::ALL.len()],
}

impl Stalls {
    pub(crate) fn new(config: &Config) -> Stalls {
        let is_on = config.redis_listen.is_some() || config.api_listen.is_some();
        Stalls { is_on, polled: None, accepted: Default::default() }
    }

    /// See [`Gateway::on_polled`](crate::Gateway::on_polled).
    pub(crate) fn on_polled(&mut self, began: Time, clock: &ServiceClock, has_backlog: impl Fn(Port) -> bool) {
        if !self.is_on {
            return;
        }
        let at = clock.read(began);
        self.polled = Some((began, at));
        for port in Port::ALL.into_iter().filter(|port| !has_backlog(*port)) {
            self.accepted[port as usize] = Some(at);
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
    pub(crate) fn of_connection(&self, port: Port, service_time: Time) -> Duration {
        overdue(self.accepted[port as usize], service_time)
    }
}

#[inline]
fn overdue(known_at: Option<Time>, now: Time) -> Duration {
    known_at.map(|at| at + STALL_AFTER).filter(|due| *due < now).map_or(Duration::ZERO, |due| now.since(due))
}

#[cfg(test)]
mod tests {
    use crate::Port;
    use crate::testing::Bench;
    use std::time::Duration;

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

    /// Each leaves a tenth of its time for the reply, or 100 ms if that is less.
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
            [(Port::Redis, &b"SET k v\r\n"[..], "-TRYAGAIN "), (Port::Api, PUT, "HTTP/1.1 503 ")]
        {
            let (mut bench, id) = polled(port);
            bench.now = bench.now + Duration::from_secs(9);
            bench.gateway.on_readable(id, bench.now);
            poll(&mut bench);
            bench.send(id, write);
            let text = bench.text(id);
            assert!(text.starts_with(refusal) && text.contains("stood still"), "{text}");
            assert!(bench.requests().is_empty());
            bench.send(id, write);
            assert_eq!(deadlines_ms(&mut bench).len(), 1, "{port:?}");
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
            bench.reply(read, crate::testing::found("v"));
            assert_eq!(deadlines_ms(&mut bench), if is_refused { vec![] } else { vec![1_400] });
        }
    }
}
