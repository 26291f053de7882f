//! The Redis clients and the lock holder of a run. Times count from the end of its set-up.

use super::Experience;
use super::shape::{Load, Work};
use crate::node::env::Arrival;
use crate::scenario::sickness::SCALE;
use crate::scenario::{Scenario, Socket};
use std::time::Duration;
use synod_gateway::Port;

/// The TTL of the README's lock. Its holder renews it after a third of that.
const LOCK_TTL: Duration = Duration::from_secs(5);
/// A holder whose renewal has not succeeded in this time also asks the next node.
const RENEWAL_RETRY_AFTER: Duration = Duration::from_millis(400);

/// One client of a [`Load`]. It does not repeat a request that has failed.
pub(super) struct Client {
    load: Load,
    socket: Option<Socket>,
    is_waiting: bool,
    /// When it may send its next request.
    due: Duration,
}

impl Client {
    pub(super) fn new(load: Load) -> Client {
        Client { load, socket: None, is_waiting: false, due: load.begin }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    pub(super) fn take_reply(&mut self, now: Duration, scenario: &mut Scenario, seen: &mut Experience) {
        let Some(socket) = self.socket else { return };
        if !self.is_waiting || now < self.due {
            return;
        }

        if matches!(self.load.work, Work::ReadSlowly) {
            scenario.deliver(socket.node, Arrival::Reads(socket.id, true));
        }
        match scenario.receive(socket).first() {
            None if scenario.is_open(socket) => return,
            None | Some(b'-') => seen.failed += 1,
            Some(_) => seen.done += 1,
        }
        self.is_waiting = false;
    }

    /// Sends the next request if it is due. A client whose node is down waits for it.
    pub(super) fn send(&mut self, now: Duration, scenario: &mut Scenario) {
        let Load { node, requests, interval, work, .. } = self.load;
        if self.is_waiting || requests == 0 || now < self.due || scenario.machine(node).is_none() {
            return;
        }

        self.socket.take_if(|socket| !scenario.is_open(*socket));
        let socket = *self.socket.get_or_insert_with(|| scenario.connect(node, Port::Redis));
        let request = match work {
            Work::Write(bytes) => {
                // The checker would take equal values for one write that has run twice.
                let value = format!("{}.{requests}{}", socket.id, "v".repeat(bytes as usize / SCALE));
                format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len())
            }
            Work::ReadSlowly => {
                scenario.stop_reading(socket);
                "GET k\r\n".into()
            }
        };
        scenario.send(socket, request.as_bytes());

        self.load.requests -= 1;
        self.is_waiting = true;
        self.due = now + interval;
    }
}

/// The holder of a lock. Like a real one, it counts the TTL from when it sent its last successful renewal.
#[derive(Default)]
pub(super) struct LockHolder {
    renewed_at: Duration,
    /// The renewals since then, and when they were sent.
    attempts: Vec<(Socket, Duration)>,
    pub(super) has_lost: bool,
}

impl LockHolder {
    pub(super) fn acquire(scenario: &mut Scenario) -> LockHolder {
        let grant = format!("lease grant {}s --id holder", LOCK_TTL.as_secs());
        let reply = scenario.command(scenario.ids()[0], &grant, LOCK_TTL);
        assert!(is_ok(&reply), "an idle cluster grants no lease: {reply}");
        LockHolder::default()
    }

    /// Notes whether a renewal of the lock has succeeded or the lock has run out, and sends the next attempt if it is
    /// due. Each retry goes to the next node.
    pub(super) fn renew(&mut self, now: Duration, scenario: &mut Scenario) {
        self.has_lost |= now >= self.renewed_at + LOCK_TTL;
        let mut attempts = self.attempts.iter().rev();
        if let Some((_, sent_at)) =
            attempts.find(|(socket, _)| is_ok(&String::from_utf8_lossy(&scenario.receive(*socket))))
        {
            self.renewed_at = *sent_at;
            self.attempts.clear();
        }

        let due = self.attempts.last().map_or(self.renewed_at + LOCK_TTL / 3, |(_, at)| *at + RENEWAL_RETRY_AFTER);
        if now >= due && !self.has_lost {
            let nodes = scenario.ids();
            let socket = scenario.connect(nodes[self.attempts.len() % nodes.len()], Port::Debug);
            scenario.send(socket, b"lease keep-alive holder\n");
            self.attempts.push((socket, now));
        }
    }

    /// Whether a renewal that was sent after `time` has succeeded, or none can any more.
    pub(super) fn is_decided_after(&self, time: Duration) -> bool {
        self.has_lost || self.renewed_at > time
    }
}

fn is_ok(reply: &str) -> bool {
    reply.lines().any(|line| line.starts_with("OK"))
}
