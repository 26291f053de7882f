//! What the gateway and the event loop call: new connections, the work of each turn, and messages of peers.

use super::background_writer::BackgroundWriter;
use super::connection::{RedisSession, SentinelSession, describe_clients};
use super::count_exchange::{Link, Peers};
use super::notifications::Flags;
use super::port::RedisFront;
use super::questions::{self, Question};
use super::sentinel::Sentinel;
use super::session::Profile;
use super::shared::Process;
use bytes::Bytes;
use synod_engine::connections::Peer;
use synod_engine::machine::Machine;
use synod_engine::program::{Clocks, Executor};
use synod_gateway::config::Config;
use synod_gateway::front::{Client, Counts, Event, Front, OWN_SESSION, ProtocolSession, Shared, Table};
use synod_gateway::{Action, Node, Port, settings};
use synod_paxos::time::{Time, earliest};
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::wire::{Frame, SubscriberReport};
use synod_redis::slow_log::SlowEntry;

impl RedisFront {
    /// The front of a new gateway. INFO reads the figures of the process with `process`; a simulated node has none.
    pub fn new(gateway: &mut Shared, process: Option<fn() -> Process>) -> RedisFront {
        let mut front = RedisFront::default();
        front.configure(&gateway.config);
        front.apply_settings(gateway.settings());

        front.facts.run_id = gateway.random_id();
        front.shared.process = process;
        front.shared.deliveries.run = front.facts.run_id as u64;
        front.shared.subscribers.exchange.start(front.facts.run_id as u64 | 1);
        front
    }

    /// The executor for this node's machine. With `clocks`, scripts are also charged for the time that they take.
    pub fn executor(&mut self, clocks: Option<Clocks>) -> Box<dyn Executor> {
        Box::new(self.shared.executor(clocks))
    }

    /// A peer reports the numbers of its subscribers.
    pub fn on_peer_subscribers(&mut self, peer: NodeId, report: SubscriberReport, now: Time) {
        self.shared.subscribers.exchange.on_report(peer, report, now);
    }

    /// The node is about to shut down, and hands out no more jobs. Returns until when it must serve the workers that have
    /// just got one. `None`: there are none.
    pub fn drain(&mut self, now: Time) -> Option<Time> {
        self.is_stopping = true;
        let until = self.shared.deliveries.drain(self.shared.waiters.has_attempts(), now);
        (until > now).then_some(until)
    }

    /// Whether the drain is over: connections take no further command, and the receipts of all delivered jobs are deleted.
    pub fn has_drained(&self) -> bool {
        !self.view.is_serving && self.shared.deliveries.writes.is_empty()
    }

    fn configure(&mut self, config: &Config) {
        self.shared.timeout = Some(config.redis_timeout);
        self.shared.burst_bytes_max = config.buffer_bytes / 2;
        self.shared.requests.buffer_bytes = Some(config.buffer_bytes);
    }

    fn apply_settings(&mut self, settings: &ClusterSettings) {
        let shared = &mut self.shared;
        shared.unit_bytes = Some(settings.redis_bytes);
        shared.refuses_scripts = !settings.redis_scripts;
        shared.refuses_flush = !settings.redis_flush;
        shared.trial_executor.apply_settings(settings);
        shared.deliveries.queues = settings::queues(settings);

        // A change of another setting must not take back what an admin has chosen with CONFIG SET.
        if self.keyspace_events != settings.redis_keyspace_events {
            self.keyspace_events.clone_from(&settings.redis_keyspace_events);
            let flags = self.keyspace_events.as_ref().and_then(|letters| Flags::parse(letters.as_bytes()));
            shared.subscribers.set_flags(None, flags);
        }
    }

    /// Sends this node's claims to its peers. They go out as question number 0, which no open question has, so the
    /// answers are dropped.
    fn send_claims(&mut self, gateway: &mut Shared, node: &Node<'_>) {
        let Some(claims) = self.shared.waiters.claims.take_list(gateway.config.node) else { return };
        let line = Bytes::from(Question::Claims(claims).line());
        for link in node.host.peers().values().filter_map(|peer| peer.debug_link().ok()) {
            let frame = Frame::Debug { line: line.clone(), users_slot: Slot::ZERO };
            gateway.actions.push(Action::Send(link, 0, Box::new(frame)));
        }
    }
}

impl Front for RedisFront {
    fn open(&mut self, gateway: &Shared, port: Port, client: &mut Client, now: Time) -> Box<dyn ProtocolSession> {
        let node = gateway.config.node.0;
        let profile = Profile::new(client.id, client.address(), now);
        if port == Port::Sentinel {
            return Box::new(SentinelSession(Sentinel::of(profile.at_node(node, None))));
        }
        self.shared.counts.connections += 1;
        client.buffers.keep_input();
        Box::new(RedisSession::new(profile.at_node(node, client.local), now))
    }

    fn own_session(&self) -> Option<Box<dyn ProtocolSession>> {
        Some(Box::new(BackgroundWriter::new()))
    }

    fn on_event(&mut self, event: Event<'_>) {
        match event {
            Event::Configured(config) => self.configure(config),
            Event::Settings(settings) => self.apply_settings(settings),
            Event::Listening(Port::Redis, address) => self.facts.port = address.port(),
            Event::Refused(Port::Redis) => self.shared.counts.rejected_connections += 1,
            Event::Polled => self.observed_at = None,
            Event::Noticed(connection) => self.shared.after_notice(connection),
            Event::Listening(..) | Event::Refused(_) => {}
        }
    }

    fn open_ports(&mut self, gateway: &Shared, machine: &Machine, now: Time) -> Vec<(Port, bool)> {
        self.look(&gateway.config, machine, gateway.is_ending, now)
    }

    /// Does the front's work of one turn, and returns the sessions that have something new to handle.
    fn on_turn(&mut self, gateway: &mut Shared, node: &Node<'_>, now: Time) -> Vec<u64> {
        self.shared.scripts.memory_bytes = node.machine.limits().memory().map(|memory| memory.limit);
        self.shared.on_time(now);

        if self.shared.subscribers.exchange.is_due(now) {
            self.shared.subscribers.exchange.peers = peers(gateway.config.node, node);
        }
        let mut sessions = self.shared.advance(node.machine.state(), || node.machine.scratch(now));
        while let Some((link, report)) = self.shared.subscribers.exchange.outbox.pop() {
            gateway.actions.push(Action::Send(link, 0, Box::new(Frame::Subscribers(Box::new(report)))));
        }
        self.send_claims(gateway, node);

        let deliveries = &mut self.shared.deliveries;
        if deliveries.is_needed() {
            deliveries.on_turn(gateway, node, self.leaderless_for, now);
        }
        if self.sweeper.on_turn(node.machine, now) || !deliveries.writes.is_empty() {
            // Wake the background writer, which makes these writes.
            sessions.push(OWN_SESSION);
        }

        if !sessions.is_empty() {
            // The sessions get their notices without access to the machine, so note its state for them now.
            self.observe(gateway, node.machine, now);
        }
        if self.switch.is_some() {
            // Sentinel clients are now sent to another node, and the subscribers among them must be told.
            sessions.extend(gateway.connections(Port::Sentinel));
        }
        sessions
    }

    fn has_news(&self, machine: &Machine) -> bool {
        // For a past time, the log clock shows its reading of the last turn, by which reads may wait.
        self.shared.is_due(machine.state())
            || self.sweeper.is_due(machine, Time::ZERO)
            || self.is_view_outdated(machine)
    }

    fn deadline(&self) -> Option<Time> {
        let shared = &self.shared;
        earliest([shared.waiters.claims.deadline(), shared.subscribers.exchange.deadline(), shared.deliveries.look_at])
    }

    fn take_killed(&mut self) -> Option<u64> {
        self.shared.killed.pop()
    }

    fn answer_peer(
        &mut self,
        gateway: &Shared,
        clients: &Table,
        line: &[u8],
        is_outdated: bool,
        now: Time,
    ) -> Option<Bytes> {
        let question = Question::parse(line)?;
        // Nodes exchange claims for themselves. The questions whose silence a sender ignores neither show nor change data,
        // and its client would be told that they have run here.
        if is_outdated && question.needs_all_answers() && !matches!(question, Question::Claims(_)) {
            return Some(questions::silence(gateway.config.node));
        }

        self.shared.on_time(now);
        Some(self.shared.answer_with(&question, || describe_clients(clients, &gateway.access, now)))
    }

    fn slow_log(&self) -> Vec<SlowEntry> {
        self.shared.slow_log.entries()
    }

    fn counts(&self) -> &Counts {
        &self.shared.counts
    }
}

/// The current state of the peers, for the exchange of subscriber counts.
fn peers(own: NodeId, node: &Node<'_>) -> Peers {
    let link = |peer: &Peer| match peer.outgoing {
        Some(connection) if peer.is_up() => Link::Open(connection),
        _ if peer.is_absent() => Link::Absent,
        _ => Link::Down,
    };

    let replica = node.machine.replica();
    Peers {
        own,
        leader: replica.leader().map(|ballot| ballot.node),
        voters: replica.membership().voters().to_vec(),
        links: node.host.peers().values().map(|peer| (peer.node, link(peer))).collect(),
    }
}
