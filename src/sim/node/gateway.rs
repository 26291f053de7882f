//! The client connections of a simulated node: the node's own [`Gateway`], over the simulated network.
//!
//! This module does for the gateway what the node's server does: it feeds bytes as far as the gateway allows, and carries
//! out its actions.

use super::sockets::Out;
use crate::checks::late_writes::LateWrites;
use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use synod_client::tls::Files;
use synod_engine::connections::Channel;
use synod_gateway::buffers::{Buffers, Flush};
use synod_gateway::config::{Config, Member, TlsConfig, TlsMode};
use synod_gateway::{Action, Gateway, Handover, Held, Node, Port};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Hello;
use synod_proto::wire::frame::{bytes_missing, encode_to_bytes};
use synod_redis_front::RedisFront;

/// The address of every client.
const REMOTE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Bytes of a frame that hold its length.
const LENGTH_BYTES: usize = 4;
/// Each process has one of these limits for a write's first reply. With a low one, ordinary commands are undone and repeated.
const FIRST_REPLY_BYTES: [Option<usize>; 4] = [Some(16), Some(64), None, None];

/// A gateway with the sockets of its clients.
pub(crate) struct SimGateway {
    /// The code under test.
    pub(crate) gateway: Gateway,
    sockets: BTreeMap<u64, Socket>,
    /// Connections to read and to write.
    ready: BTreeSet<u64>,
    dirty: BTreeSet<u64>,
    /// Connections whose clients do not read for now.
    slow_readers: BTreeSet<u64>,
    /// Ports that refuse connections for now.
    closed_ports: BTreeSet<Port>,
    /// Output, until the turn flushes.
    queued: Vec<Out>,
    /// Memory that a fault holds, and until when.
    shortage: Option<(Held, Time)>,
    /// The check of the time that it gives to writes.
    pub(crate) late_writes: LateWrites,
    buffer_bytes: usize,
    /// The longest reply of a write's first attempt. `None`: as in a real node.
    first_reply_bytes: Option<usize>,
}

struct Socket {
    port: Port,
    /// Bytes that have arrived, and that the gateway has not taken.
    unread: BytesMut,
}

impl SimGateway {
    /// The gateway of a node that starts now. Its clients need certificates.
    pub(crate) fn new(node: NodeId, others: &[NodeId], seed: u64) -> SimGateway {
        let member = |node: &NodeId| Member { node: *node, address: String::new() };
        let files = Files { ca: Default::default(), own: None };
        let config = Config {
            api_listen: Some(String::new()),
            redis_listen: Some(String::new()),
            tls: Some(TlsConfig { files, mode: TlsMode::Require }),
            ..Config::new(node, others.iter().chain([&node]).map(member).collect())
        };

        let mut secret = [0; 32];
        Rng::with_seed(seed).fill(&mut secret);
        secret[..2].copy_from_slice(&node.0.to_be_bytes());

        let buffer_bytes = config.buffer_bytes;
        let first_reply_bytes = FIRST_REPLY_BYTES[seed as usize % FIRST_REPLY_BYTES.len()];
        let late_writes = LateWrites::new(config.request_timeout);
        let mut gateway = Gateway::new(config, None, secret, 0, |shared| RedisFront::new(shared, None));
        gateway.budget().scale_down(buffer_bytes, first_reply_bytes);
        SimGateway {
            late_writes,
            buffer_bytes,
            first_reply_bytes,
            gateway,
            slow_readers: BTreeSet::new(),
            sockets: BTreeMap::new(),
            ready: BTreeSet::new(),
            dirty: BTreeSet::new(),
            closed_ports: BTreeSet::new(),
            queued: Vec::new(),
            shortage: None,
        }
    }

    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.shortage.is_some()
    }

    /// Holds some quarters of the memory for connections, as slow peers would. Each quarter is a threshold of the budget.
    pub(crate) fn hold_memory(&mut self, quarters: usize, until: Time) {
        let mut counted = self.shortage.map(|(held, _)| held).unwrap_or_default();
        let output = self.buffer_bytes / 4 * quarters;
        self.gateway.budget().update(&mut counted, Held { output, ..Held::default() });
        self.shortage = (quarters > 0).then_some((counted, until));
    }

    /// Lowers `--buffer-bytes`. `None` restores it.
    pub(crate) fn limit_buffers(&mut self, bytes: Option<usize>) {
        self.gateway.budget().scale_down(bytes.unwrap_or(self.buffer_bytes), self.first_reply_bytes);
    }

    /// Gives the first reply of a write as much memory as a real node does.
    pub(crate) fn lift_reply_limit(&mut self) {
        self.first_reply_bytes = None;
        self.limit_buffers(None);
    }

    /// A client stops reading, so that all its output stays in the gateway, or it reads again.
    pub(crate) fn set_reading(&mut self, id: u64, is_reading: bool) {
        if !is_reading {
            self.slow_readers.insert(id);
        } else if self.slow_readers.remove(&id) {
            self.dirty.insert(id);
        }
    }

    /// Begins to read: frees the memory of a fault that has ended, and serves the connections whose pause has ended.
    pub(crate) fn after_poll(&mut self, node: &Node<'_>, now: Time, unix_us: u64) {
        if self.shortage.is_some_and(|(_, until)| until <= now) {
            self.hold_memory(0, now);
        }
        self.gateway.after_poll(now, unix_us);
        self.carry_out_actions(now);
        for id in std::mem::take(&mut self.ready) {
            self.serve(id, node, now);
        }
    }

    /// The port of an open connection.
    pub(crate) fn port(&self, id: u64) -> Option<Port> {
        self.sockets.get(&id).map(|socket| socket.port)
    }

    /// Every open connection.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.sockets.keys().copied()
    }

    /// When the next turn is due. `now`: there is work already.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let is_busy = self.gateway.is_busy() || !self.ready.is_empty() || !self.dirty.is_empty();
        let shortage = self.shortage.map(|(_, until)| until);
        [is_busy.then_some(now), self.gateway.deadline(), shortage].into_iter().flatten().min()
    }

    /// A connection to another port than the binary one was accepted. If that port is closed, the client gets a reset.
    pub(crate) fn open(&mut self, id: u64, port: Port, channel: Channel, now: Time) {
        if !self.closed_ports.contains(&port) && self.gateway.open(id, REMOTE, None, port, true, now).is_ok() {
            self.gateway.secured(id, channel.name().cloned());
            let unread = BytesMut::new();
            self.sockets.insert(id, Socket { port, unread });
        }
    }

    /// A client of the binary port has completed its handshake.
    pub(crate) fn adopt(&mut self, id: u64, channel: Channel, hello: &Hello, now: Time) {
        let remote = REMOTE;
        let buffers = Buffers::default();
        self.gateway.adopt(Handover { id, remote, buffers }, channel, hello, now);
        let port = Port::Binary;
        let unread = BytesMut::new();
        self.sockets.insert(id, Socket { port, unread });
    }

    /// Bytes arrived.
    pub(crate) fn receive(&mut self, id: u64, bytes: &[u8], node: &Node<'_>, now: Time) {
        if let Some(socket) = self.sockets.get_mut(&id) {
            socket.unread.extend_from_slice(bytes);
            self.gateway.on_readable(id, now);
            self.serve(id, node, now);
        }
    }

    fn serve(&mut self, id: u64, node: &Node<'_>, now: Time) {
        let Some(Socket { unread, .. }) = self.sockets.get_mut(&id) else {
            return;
        };
        while self.gateway.process(id, node, now)
            && !unread.is_empty()
            && let Some(allowance) = self.gateway.read_allowance(id)
            && let Some(buffers) = self.gateway.buffers(id)
        {
            buffers.append(&unread.split_to(allowance.min(unread.len())));
        }
        self.gateway.on_read(id, !unread.is_empty(), now);
    }

    /// The other side has closed a connection.
    pub(crate) fn closed(&mut self, id: u64, now: Time) {
        self.sockets.remove(&id);
        self.slow_readers.remove(&id);
        self.gateway.close(id, now);
    }

    /// Writes all output, and returns it. On the binary port, each frame is an item of its own.
    pub(crate) fn flush(&mut self, now: Time) -> std::vec::Drain<'_, Out> {
        self.gateway.before_flush(now);
        self.carry_out_actions(now);

        for id in std::mem::take(&mut self.dirty) {
            if self.slow_readers.contains(&id) {
                continue;
            }
            let (Some(port), Some(buffers)) = (self.port(id), self.gateway.buffers(id)) else {
                continue;
            };

            let mut written = Vec::new();
            while buffers.output.write_to(&mut written).expect("memory accepts all bytes").1 != Flush::Empty {}
            let mut written = Bytes::from(written);
            while !written.is_empty() {
                let length = match port {
                    Port::Binary => LENGTH_BYTES + bytes_missing(&written[..LENGTH_BYTES]),
                    _ => written.len(),
                };
                self.queued.push(Out::Frame(id, written.split_to(length)));
            }
            self.gateway.on_written(id, now);
        }

        self.carry_out_actions(now);
        self.queued.drain(..)
    }

    /// Does what the gateway has asked for.
    pub(crate) fn carry_out_actions(&mut self, now: Time) {
        for action in std::mem::take(self.gateway.actions()) {
            match action {
                Action::Read(id) => drop(self.ready.insert(id)),
                Action::Write(id) => drop(self.dirty.insert(id)),
                // The simulated network has no half-closed connections.
                Action::ShutWrite(id) | Action::Close(id) if self.sockets.contains_key(&id) => {
                    self.closed(id, now);
                    self.queued.push(Out::Close(id));
                }
                Action::ShutWrite(_) | Action::Close(_) => {}
                Action::Listen(port, true) => drop(self.closed_ports.remove(&port)),
                Action::Listen(port, false) => drop(self.closed_ports.insert(port)),
                Action::Send(link, question, frame) => {
                    self.queued.push(Out::Frame(link, encode_to_bytes(&frame, question)));
                }
            }
        }
    }
}
