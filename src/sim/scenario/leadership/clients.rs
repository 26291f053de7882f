//! The Redis clients, the watchers and the lock holder of a run. Times count from the end of its set-up.

use super::experience::Experience;
use super::shape::{Load, Work};
use crate::node::env::Arrival;
use crate::scenario::{Scenario, Socket};
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::NodeId;

/// The clients look at their connections at this interval.
pub(super) const TICK: Duration = Duration::from_millis(10);
/// The key of the smallest writes. Watchers get its changes.
const WATCHED_KEY: &str = "w";
/// The TTL of the README's lock. Its holder renews it after a third of that.
const LOCK_TTL: Duration = Duration::from_secs(5);
/// A holder whose renewal has not succeeded in this time also asks the next node.
const RENEWAL_RETRY_AFTER: Duration = Duration::from_millis(400);

/// One client of a [`Load`]. It does not repeat a request that has failed.
pub(super) struct Client {
    load: Load,
    /// The number of real bytes that a byte stands for.
    scale: usize,
    socket: Option<Socket>,
    sent: u64,
    /// When it sent the request whose reply it awaits.
    sent_at: Option<Duration>,
    /// When it may send its next request.
    due: Duration,
    /// Its earlier requests do not count.
    counts_from: Duration,
}

impl Client {
    /// The clients of a load that begins after `now`. Their requests are spread over the interval.
    pub(super) fn all_of(load: Load, scale: usize, now: Duration) -> impl Iterator<Item = Client> {
        (0..load.clients).map(move |number| Client {
            load,
            scale,
            socket: None,
            sent: 0,
            sent_at: None,
            due: now + load.begin + load.interval * number as u32 / load.clients as u32,
            counts_from: now,
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.sent_at.is_some()
    }

    pub(super) fn count_from(&mut self, now: Duration) {
        self.counts_from = now;
    }

    pub(super) fn take_reply(&mut self, now: Duration, scenario: &mut Scenario, seen: &mut Experience) {
        let Some(socket) = self.socket else { return };
        if !self.is_waiting() {
            return;
        }

        if matches!(self.load.work, Work::ReadSlowly) {
            if now < self.due {
                return;
            }
            scenario.deliver(socket.node, Arrival::Reads(socket.id, true));
        }
        match scenario.receive(socket).first() {
            None if scenario.is_open(socket) => {}
            None | Some(b'-') => self.end_request(now, false, seen),
            Some(_) => self.end_request(now, true, seen),
        }
    }

    /// Counts the open request, if there is one.
    pub(super) fn end_request(&mut self, now: Duration, is_done: bool, seen: &mut Experience) {
        let Some(sent_at) = self.sent_at.take() else { return };
        if sent_at < self.counts_from {
            return;
        }

        seen.done += u32::from(is_done);
        seen.failed += u32::from(!is_done);
        // A slow reader has caused its own wait.
        if let Work::Write(bytes) = self.load.work {
            seen.waited += now - sent_at;
            seen.written_bytes += if is_done { bytes } else { 0 };
        }
    }

    /// Sends the next request if it is due. A client whose node is down waits for it.
    pub(super) fn send(&mut self, now: Duration, scenario: &mut Scenario) {
        let Load { node, requests, interval, work, .. } = self.load;
        if self.is_waiting() || requests == Some(self.sent) || now < self.due || scenario.machine(node).is_none() {
            return;
        }

        self.socket.take_if(|socket| !scenario.is_open(*socket));
        let socket = *self.socket.get_or_insert_with(|| scenario.connect(node, Port::Redis));
        let request = match work {
            Work::Write(bytes) => {
                // The checker would take equal values for one write that has run twice.
                let value = format!("{}.{}{}", socket.id, self.sent, "v".repeat(bytes as usize / self.scale));
                let key = if bytes == 1 { WATCHED_KEY } else { "k" };
                format!("*3\r\n$3\r\nSET\r\n$1\r\n{key}\r\n${}\r\n{value}\r\n", value.len())
            }
            Work::ReadSlowly => {
                scenario.stop_reading(socket);
                "GET k\r\n".into()
            }
        };
        scenario.send(socket, request.as_bytes());

        self.sent += 1;
        self.sent_at = Some(now);
        // A late reply does not shift the client's pace for good. Otherwise one stall would make all clients send together.
        let missed = (now - self.due).as_micros().checked_div(interval.as_micros()).unwrap_or(0);
        self.due += interval * (missed as u32 + 1);
    }
}

/// Opens a watch that lasts as long as the node's process.
pub(super) fn watch(node: NodeId, scenario: &mut Scenario) {
    let socket = scenario.connect(node, Port::Debug);
    scenario.send(socket, format!("watch {WATCHED_KEY}\n").as_bytes());
}

/// The holder of a lock. Like a real one, it counts the TTL from when it sent its last successful renewal.
#[derive(Default)]
pub(super) struct LockHolder {
    /// The nodes that it asks.
    nodes: Vec<NodeId>,
    renewed_at: Duration,
    /// The renewals since then, and when they were sent.
    attempts: Vec<(Socket, Duration)>,
    pub(super) has_lost: bool,
}

impl LockHolder {
    pub(super) fn acquire(nodes: Vec<NodeId>, scenario: &mut Scenario) -> LockHolder {
        let grant = format!("lease grant {}s --id holder", LOCK_TTL.as_secs());
        let reply = scenario.command(nodes[0], &grant, LOCK_TTL);
        assert!(is_ok(&reply), "an idle cluster grants no lease: {reply}");
        LockHolder { nodes, ..LockHolder::default() }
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
            let socket = scenario.connect(self.nodes[self.attempts.len() % self.nodes.len()], Port::Debug);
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
