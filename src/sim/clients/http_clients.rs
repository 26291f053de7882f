//! HTTP clients: each counts up a key of its own through the nodes' JSON API, reads it, and follows it as server-sent events.
//!
//! A write under an idempotency key is repeated at other nodes until it has an answer, and now and then once more after
//! that. Some writes cut their node off from its peers, so that they are chosen while the node cannot learn it.
//! Most keyed writes use a ticket, by the rules that the libraries follow.
//!
//! Every third client uses a channel instead.
//!
//! Not here: the bytes of requests and the check of responses (`counter`, `channel_counter`).

mod channel_counter;
mod counter;

use super::client::{Mix, SimClient};
use crate::cluster::Cluster;
use crate::cluster::connections::ClientEvent;
use crate::network::Host;
use crate::options::{OpId, Options};
use crate::prng::{Prng, Stream};
use crate::queue::Event;
use crate::report::Violation;
use bytes::Bytes;
use channel_counter::ChannelCounter;
use counter::{Counter, Verdict};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::time::Time;

/// The client number in the [`OpId`]s of the first HTTP client.
const FIRST_NAME: usize = 200;
/// Range of the pause before a request, milliseconds.
const PAUSE_MS: Range<u64> = 5..300;
/// Longest wait for a connection.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait for a response. It exceeds the node's own timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// Some clients give up sooner, so that their repeat races with the first request.
const IMPATIENT_TIMEOUT: Duration = Duration::from_millis(300);
/// A write is repeated for this long, well within the minute for which its key is remembered.
const REPEAT_TIME: Duration = Duration::from_secs(30);
/// Percentage of writes that cut their node off.
const CUT_PERCENT: u8 = 3;
/// Operations of each client that must be served after the faults have ended.
const LAST_OPERATIONS: u32 = 3;

/// All HTTP clients of a run, by their index in the world.
#[derive(Debug, Default)]
pub(crate) struct HttpClients(BTreeMap<usize, HttpClient>);

#[derive(Debug)]
struct HttpClient {
    name: usize,
    counter: Box<dyn Dialogue>,
    /// The node that it uses, or tries next.
    node: usize,
    /// Number of operations so far, including those that were left out.
    operations: u32,
    /// When the present operation began, and whether the faults had ended by then.
    begun: Option<(Time, bool)>,
    /// Number of operations that must still be served after the faults have ended.
    owed: u32,
    /// Whether a connection or a response is awaited. Otherwise the timer ends a pause.
    is_waiting: bool,
    timer: Option<Time>,
    rng: Rng,
}

/// What a client sends, and its check of what it gets.
trait Dialogue: std::fmt::Debug {
    /// Draws the next operation.
    fn begin(&mut self, number: u32, now: Time, rng: &mut Rng);

    fn on_connected(&mut self) {}

    fn is_writing(&self) -> bool;

    /// The bytes of the operation's next request, which is now sent.
    fn request(&mut self, now: Time, rng: &mut Rng) -> Bytes;

    /// No response will come.
    fn on_lost(&mut self) -> Verdict;

    /// Takes bytes from the node. `None`: they end no request.
    fn receive(&mut self, bytes: &[u8], now: Time, rng: &mut Rng) -> Result<Option<Verdict>, Violation>;

    /// Rare events since the last call, for the report.
    fn take_marks(&mut self) -> Vec<&'static str>;
}

/// The hosts of a seed's HTTP clients. A third of all seeds have some.
pub(crate) fn hosts(options: &Options, prng: Prng) -> Vec<SimClient> {
    let mut rng = prng.stream(Stream::Shape, 2, 0);
    let count = options.http_clients.unwrap_or([0, 0, 3][rng.usize(0..3)]);
    let mix = Mix::draw(1, &mut rng); // it is never used
    let host = |name| SimClient::new(name, 0, options.size(), mix.clone(), prng);
    (FIRST_NAME..FIRST_NAME + count).map(host).collect()
}

impl HttpClients {
    pub(crate) fn contains(&self, client: usize) -> bool {
        self.0.contains_key(&client)
    }

    /// Whether every client was served after the faults had ended.
    pub(crate) fn are_served(&self) -> bool {
        self.0.values().all(|client| client.owed == 0)
    }

    /// Whether a client's timer is still set for this moment.
    pub(crate) fn is_due(&self, client: usize, now: Time) -> bool {
        self.0[&client].timer == Some(now)
    }

    fn get(&mut self, client: usize) -> &mut HttpClient {
        self.0.get_mut(&client).expect("the caller knows its kind")
    }

    pub(crate) fn on_event(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        event: ClientEvent,
    ) -> Result<(), Violation> {
        match event {
            ClientEvent::Connected => {
                self.get(client).counter.on_connected();
                self.send_request(cluster, client);
            }
            ClientEvent::Bytes(bytes) => self.on_bytes(cluster, client, &bytes)?,
            ClientEvent::Refused | ClientEvent::Lost => self.on_lost(cluster, client),
        }
        Ok(())
    }

    /// Makes these clients HTTP clients, and schedules the first request of each.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster, clients: Range<usize>) {
        for (name, client) in (FIRST_NAME..).zip(clients) {
            let mut rng = cluster.prng.stream(Stream::Client, name as u64, u64::MAX - 1);
            let counter: Box<dyn Dialogue> = match (name - FIRST_NAME) % 3 {
                2 => Box::new(ChannelCounter::new(name, &mut rng)),
                _ => Box::new(Counter::new(name)),
            };
            let state = HttpClient {
                name,
                counter,
                node: rng.usize(..) % cluster.nodes.len(),
                operations: 0,
                begun: None,
                owed: cluster.options.keep_ops.as_ref().map_or(LAST_OPERATIONS, |_| 1),
                is_waiting: false,
                timer: None,
                rng,
            };
            self.0.insert(client, state);
            self.pause(cluster, client);
        }
    }

    pub(crate) fn on_timer(&mut self, cluster: &mut Cluster, client: usize) {
        if self.get(client).is_waiting {
            return self.on_lost(cluster, client);
        }
        if !self.has_operation(cluster, client) {
            return self.pause(cluster, client);
        }
        if !cluster.clients[client].connections.is_empty() {
            return self.send_request(cluster, client);
        }

        let node = self.get(client).node;
        cluster.connect(client, node, node, Port::Api);
        self.set_timer(cluster, client, DIAL_TIMEOUT, true);
    }

    /// Continues the client's operation, or begins the next one. Returns `false` if that one is left out.
    fn has_operation(&mut self, cluster: &Cluster, client: usize) -> bool {
        let now = cluster.now;
        let is_calm = cluster.liveness_phase.is_some();
        let state = self.get(client);
        if state.begun.is_some_and(|(at, _)| now.since(at) < REPEAT_TIME) {
            return true;
        }

        let id = OpId { client: state.name as u32, lane: 0, number: state.operations };
        state.operations += 1;
        state.begun = None;
        if !is_calm && !cluster.options.keeps_op(id) {
            return false;
        }

        let mut rng = cluster.clients[client].stream(id);
        let state = self.get(client);
        state.counter.begin(id.number, now, &mut rng);
        state.begun = Some((now, is_calm));
        cluster.shared.transcript.operation_begun(id);
        true
    }

    /// The client's connection is open. It sends the request of its operation, in two parts.
    fn send_request(&mut self, cluster: &mut Cluster, client: usize) {
        let Some(connection) = cluster.connection_of(client) else {
            return;
        };

        let is_calm = cluster.liveness_phase.is_some();
        let state = self.get(client);
        let mut rest = state.counter.request(cluster.now, &mut state.rng);
        let first = rest.split_to(state.rng.usize(1..rest.len()));
        let is_impatient = !is_calm && state.rng.u8(..4) == 0;
        if state.counter.is_writing() && state.rng.u8(..100) < CUT_PERCENT {
            let node = state.node;
            cluster.cut_off_from_peers(node);
        }

        for part in [first, rest] {
            cluster.send(connection, Host::Client(client), part, cluster.now);
        }
        let timeout = if is_impatient { IMPATIENT_TIMEOUT } else { RESPONSE_TIMEOUT };
        self.set_timer(cluster, client, timeout, true);
    }

    /// Passes bytes from the node to the client's check of responses, and ends the request once its response is
    /// complete.
    fn on_bytes(&mut self, cluster: &mut Cluster, client: usize, bytes: &[u8]) -> Result<(), Violation> {
        let state = self.get(client);
        let verdict = state.counter.receive(bytes, cluster.now, &mut state.rng);
        for mark in state.counter.take_marks() {
            cluster.shared.counts.borrow_mut().mark(mark);
        }

        match verdict {
            Ok(None) => {}
            Ok(Some(Verdict::Upgraded)) => self.send_request(cluster, client),
            Ok(Some(verdict)) => self.end_request(cluster, client, verdict),
            Err(violation) => {
                cluster.shared.checks.borrow().unless_ignored(Err(violation))?;
                self.end_request(cluster, client, Verdict::Failed);
            }
        }
        Ok(())
    }

    /// The client's connection is gone, or it has waited long enough.
    pub(crate) fn on_lost(&mut self, cluster: &mut Cluster, client: usize) {
        let state = self.get(client);
        if state.is_waiting {
            let verdict = state.counter.on_lost();
            self.end_request(cluster, client, verdict);
        }
    }

    /// Ends the client's request and schedules its next one. Unless it was served, the client moves to another node.
    fn end_request(&mut self, cluster: &mut Cluster, client: usize, verdict: Verdict) {
        let nodes = cluster.nodes.len();
        let healthy = cluster.majority();
        let state = self.get(client);
        // Unless the operation goes on, it is over. It counts as served if it began after the faults and has not
        // failed.
        if verdict != Verdict::Again
            && let Some((_, true)) = state.begun.take()
            && verdict != Verdict::Failed
        {
            state.owed = state.owed.saturating_sub(1);
        }

        if verdict != Verdict::Served {
            // After the faults, pick a healthy node: the others would only delay the end of the run.
            state.node = state.rng.choice(healthy).unwrap_or((state.node + 1) % nodes);
            cluster.disconnect_all(client);
        }
        self.pause(cluster, client);
    }

    fn pause(&mut self, cluster: &mut Cluster, client: usize) {
        let state = self.get(client);
        state.is_waiting = false;
        state.timer = None;
        if state.owed > 0 {
            let pause = Duration::from_millis(state.rng.u64(PAUSE_MS));
            self.set_timer(cluster, client, pause, false);
        } else {
            cluster.disconnect_all(client);
        }
    }

    fn set_timer(&mut self, cluster: &mut Cluster, client: usize, after: Duration, is_waiting: bool) {
        let at = cluster.now + after;
        let state = self.get(client);
        state.timer = Some(at);
        state.is_waiting = is_waiting;
        cluster.queue.push(at, Event::HttpTimer(client));
    }
}
