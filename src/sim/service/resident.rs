//! A client with one long-lived connection and a key of its own, and the check of its replies.

use super::connections::{connect, disconnect};
use super::dialect::{Dialect, Reply, Request};
use super::refusals::Refusal;
use crate::cluster::Cluster;
use crate::network::Host;
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::VecDeque;
use synod_paxos::Start;
use synod_paxos::time::Time;

/// Longest part of a reply that a violation shows, in characters.
const SHOWN_MAX: usize = 600;

#[derive(Debug)]
pub(super) struct Resident {
    name: usize,
    pub(super) dialect: Dialect,
    node: usize,
    /// The connection, and the process at its other end.
    connection: Option<(u64, Start)>,
    /// Requests without a reply, in order.
    sent: VecDeque<Request>,
    /// Rises with each put.
    puts: u64,
    /// The last one that was acknowledged.
    written: Option<u64>,
    /// The last refusal on this connection, and whether a write was acknowledged after it.
    met: Option<(&'static Refusal, bool)>,
}

impl Resident {
    pub(super) fn new(name: usize, dialect: Dialect, node: usize) -> Resident {
        Resident { name, dialect, node, connection: None, sent: VecDeque::new(), puts: 0, written: None, met: None }
    }

    pub(super) fn has_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Whether the process that it has connected to has ended.
    pub(super) fn has_lost_its_node(&self, cluster: &Cluster) -> bool {
        let node = &cluster.nodes[self.node];
        !node.is_up() || self.connection.is_some_and(|(_, start)| start != node.start)
    }

    pub(super) fn is_connected(&self, cluster: &Cluster, host: usize) -> bool {
        (self.connection).is_some_and(|(connection, _)| cluster.is_open_at(connection, Host::Client(host)))
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Replaces the connection.
    pub(super) fn connect(&mut self, cluster: &mut Cluster, host: usize) {
        if let Some((old, _)) = self.connection {
            disconnect(cluster, host, old);
        }
        let connection = connect(cluster, host, self.node, self.dialect.port());
        self.connection = Some((connection, cluster.nodes[self.node].start));
        self.met = None;
    }

    fn put(&mut self) -> Request {
        self.puts += 1;
        Request::Put(self.puts)
    }

    /// Some writes, and a read of the last one.
    pub(super) fn ordinary(&mut self, rng: &mut Rng) -> Vec<Request> {
        let puts = (0..rng.usize(1..=3)).map(|_| self.put());
        puts.chain([Request::Get]).collect()
    }

    /// A request that is refused, between ordinary ones.
    pub(super) fn around(&mut self, refusal: &'static Refusal, rng: &mut Rng) -> Vec<Request> {
        let mut requests = vec![self.put(), Request::Refused(refusal)];
        match rng.u8(..4) {
            0 => requests.extend([Request::Get, Request::Refused(refusal)]),
            1 => return requests, // the next write waits for the refusal
            _ => {}
        }
        requests.extend([self.put(), Request::Get]);
        requests
    }

    /// Returns the connection, and the bytes to send on it.
    pub(super) fn send(&mut self, requests: Vec<Request>) -> Option<(u64, Bytes)> {
        self.sent = requests.into();
        // The counter also makes `WORD` unique, so that no value is sent twice.
        self.puts += 1;
        let encode = |request: &Request| self.dialect.encode(*request, self.name, self.puts);
        let bytes: String = self.sent.iter().map(encode).collect();

        if !self.is_waiting() {
            return None;
        }
        let (connection, _) = self.connection?;
        Some((connection, bytes.into()))
    }

    /// Checks the replies that have arrived. If `is_healthy`, the cluster has no fault, so an error is allowed only for
    /// a request that is meant to be refused.
    pub(super) fn receive(
        &mut self,
        cluster: &mut Cluster,
        host: usize,
        is_healthy: bool,
        deadline: Time,
    ) -> Result<(), Violation> {
        let (connection, _) = self.connection.expect("it has sent requests");
        while let Some(input) = cluster.sockets.get_mut(&connection)
            && let Some(reply) = self.dialect.take_reply(input)
        {
            let request = self.sent.pop_front().expect("a reply answers a request");
            self.check(request, &reply, is_healthy, cluster)?;
        }

        let is_open = self.is_connected(cluster, host);
        if !self.is_waiting() || (is_open && cluster.now <= deadline) {
            return Ok(());
        }

        let request = std::mem::take(&mut self.sent)[0];
        if is_open {
            Err(self.unserved(request, "no reply"))
        } else if is_healthy {
            Err(self.unserved(request, "a closed connection"))
        } else {
            Ok(()) // the caller decides whether the cause explains it
        }
    }

    /// Checks one reply. A refusal counts as survived once a write and then a read have succeeded after it; `met`
    /// tracks that.
    fn check(&mut self, request: Request, reply: &Reply, is_healthy: bool, cluster: &Cluster) -> Result<(), Violation> {
        match request {
            Request::Refused(refusal) if reply.is_error && refusal.is_in(&reply.text, self.dialect) => {
                self.met = Some((refusal, false));
            }
            Request::Refused(_) if !is_healthy => {}
            Request::Refused(_) => return Err(self.unserved(request, &reply.text)),
            _ if reply.is_error => return Err(self.unserved(request, &reply.text)),
            Request::Push => {}
            Request::Put(number) => {
                self.written = Some(number);
                self.met = self.met.map(|(refusal, _)| (refusal, true));
            }
            Request::Get if reply.value() != self.written => {
                let written = self.written;
                let found = reply.value();
                return Err(Violation {
                    rule: "reads-see-done-writes",
                    text: format!("{}: its write {written:?} was acknowledged, and it reads {found:?}", self.who()),
                });
            }
            Request::Get => {
                if let Some((refusal, true)) = self.met {
                    cluster.shared.counts.borrow_mut().mark(refusal.events[self.dialect as usize]);
                    self.met = None;
                }
            }
        }
        Ok(())
    }

    fn unserved(&self, request: Request, answer: &str) -> Violation {
        let shown = |text: &str| text.chars().take(SHOWN_MAX).collect::<String>();
        let request = shown(&self.dialect.encode(request, self.name, self.puts));
        let answer = shown(answer);
        Violation {
            rule: "ordinary-requests-succeed",
            text: format!("{} sends {request:?}, and gets {answer:?}", self.who()),
        }
    }

    fn who(&self) -> String {
        let history = self.met.map(|(refusal, _)| refusal.events[self.dialect as usize]);
        let name = self.name;
        let node = Host::Node(self.node);
        format!("resident {name} at {node} ({})", history.unwrap_or("after no refusal"))
    }
}
