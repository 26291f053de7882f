//! Connections between nodes and clients: dials, frames in transit, and closing.
//!
//! As with TCP, an end that closes a connection notifies the other end if the network lets it. An end that sends on a
//! connection which the other side does not know gets a reset. In all other cases the pings of the nodes time out.

use super::Cluster;
use crate::clients::users;
use crate::faults::Fault;
use crate::network::sick_links::Crossing;
use crate::network::{Connection, Host};
use crate::node::env::Arrival;
use crate::node::sockets::{certificate, decode};
use crate::queue::Event;
use crate::report::Violation;
use crate::report::narrate;
use crate::report::transcript::Transit;
use bytes::Bytes;
use std::time::Duration;
use synod_engine::connections::{Channel, DialFailure};
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::name::Who;
use synod_proto::wire::frame::FrameType;

/// Interval between retransmissions while the link is cut, of the frames that must not be lost.
const RETRANSMIT_EVERY: Duration = Duration::from_millis(200);
/// Offset of the type byte in a frame.
const TYPE_AT: usize = 8;

/// What happens to a connection of a client.
#[derive(Debug)]
pub(crate) enum ClientEvent {
    Connected,
    /// No process listens at the port.
    Refused,
    Bytes(Bytes),
    Lost,
}

/// A [`ClientEvent`] with its receiver.
#[derive(Debug)]
pub(crate) struct ToClient {
    pub client: usize,
    pub connection: u64,
    /// The key of the connection in the client's `connections`.
    pub endpoint: usize,
    pub event: ClientEvent,
}

/// The result of an event of a connection. `None`: no client has to learn of it.
type Delivered = Result<Option<ToClient>, Violation>;

/// The channel, with its certificate, that a node sees when this host connects to it.
pub(crate) fn shown_by(dialler: Host) -> Channel {
    Channel::Tls(Some(certificate(match dialler {
        Host::Node(node) => Who::Node(NodeId(node as u16 + 1)),
        Host::Client(client) => Who::User(users::name_of(client)),
    })))
}

impl Cluster {
    /// A client dials a port of a node.
    pub(crate) fn connect(&mut self, client: usize, endpoint: usize, node: usize, port: Port) -> u64 {
        let connection = self.shared.next_connection();
        self.clients[client].connections.insert(endpoint, connection);
        self.dial(connection, Host::Client(client), node, port, self.now);
        connection
    }

    /// A client closes its connection to an endpoint, if it has one.
    pub(crate) fn disconnect(&mut self, client: usize, endpoint: usize) {
        if let Some(connection) = self.clients[client].connections.remove(&endpoint) {
            self.close_connection(connection, Host::Client(client), self.now);
        }
    }

    /// A client closes all its connections.
    pub(crate) fn disconnect_all(&mut self, client: usize) {
        for connection in std::mem::take(&mut self.clients[client].connections).into_values() {
            self.close_connection(connection, Host::Client(client), self.now);
        }
    }

    /// The connection of a client that has at most one.
    pub(crate) fn connection_of(&self, client: usize) -> Option<u64> {
        self.clients[client].connections.values().next().copied()
    }

    pub(crate) fn dial(&mut self, connection: u64, dialler: Host, acceptor: usize, port: Port, at: Time) {
        let made = Connection {
            dialler,
            acceptor,
            last: [Time::ZERO; 2],
            stalled_until: [Time::ZERO; 2],
            port,
            has_gap: [false; 2],
        };
        self.connections.insert(connection, made);
        let at = at + self.network.delay(dialler, Host::Node(acceptor));
        self.queue.push(at, Event::Connect(connection));
    }

    /// Sends a frame at `at`, from one end of a connection to the other.
    pub(crate) fn send(&mut self, connection: u64, from: Host, bytes: Bytes, at: Time) {
        let Some(link) = self.connections.get_mut(&connection) else {
            return;
        };
        let to_acceptor = from == link.dialler;
        let to = if to_acceptor { Host::Node(link.acceptor) } else { link.dialler };
        let is_between_nodes = matches!(link.dialler, Host::Node(_));
        let frame_type =
            is_between_nodes.then(|| FrameType::from_byte(bytes[TYPE_AT]).expect("what was encoded has a type"));

        if let (Host::Node(node), Some(FrameType::SnapshotChunk)) = (from, frame_type)
            && let Some(process) = &mut self.nodes[node].process
        {
            process.sent_snapshot_at = Some(at);
        }

        // If the bandwidth between nodes is limited, the frame occupies its direction of the connection while it is
        // transmitted.
        if is_between_nodes && let Some(time) = self.network.transmit(from, to, bytes.len()) {
            link.stall(to_acceptor, at.max(link.stalled_until[usize::from(!to_acceptor)]) + time);
        }
        let free_at = at.max(link.stalled_until[usize::from(!to_acceptor)]);
        // A frame crosses the links of the sites first, so that an illness adds to their delay.
        let mut left_at = at;
        for links in [&mut self.network.sites, &mut self.network.sick_links] {
            let sent_at = left_at;
            for end in [from, to] {
                if is_between_nodes && let Some(crossed) = links.get_mut(&end) {
                    let frame = Crossing { connection, bytes: bytes.len(), sent_at, free_at: free_at.max(sent_at) };
                    let crossed_at = crossed.cross(frame, end == to);
                    link.stall(to_acceptor, crossed_at);
                    left_at = left_at.max(crossed_at);
                    // Empty frames stand for the bytes that arrive meanwhile. Without them, the receiver would close a slow
                    // connection.
                    for heard_at in crossed.signs_of_life(frame.free_at, crossed_at) {
                        let sign = Event::Frame { connection, to_acceptor, bytes: Bytes::new(), sent: at };
                        self.queue.push(heard_at, sign);
                    }
                }
            }
        }

        let stalled_until = link.stalled_until[usize::from(!to_acceptor)];
        let last = &mut link.last[usize::from(!to_acceptor)];
        let mut arrives = |delay: Duration, overtakes: bool| {
            let on_its_own = at.max(stalled_until) + delay;
            if overtakes {
                return on_its_own;
            }
            *last = on_its_own.max(*last);
            *last
        };

        // The random faults of the network only delay HELLOs and frames between a client and a node. They may also
        // lose, duplicate or reorder other frames.
        let Some(frame_type) = frame_type.filter(|frame_type| *frame_type != FrameType::Hello) else {
            let arrives_at = arrives(self.network.delay(from, to), false);
            let frame = Event::Frame { connection, to_acceptor, bytes, sent: at };
            self.queue.push(arrives_at, frame);
            return;
        };

        let counts = &mut self.shared.counts.borrow_mut();
        let mut delivery = self.network.delivery(from, to, frame_type, counts);
        if let (Host::Node(sender), None) = (from, &self.liveness_phase)
            && self.gap.loses(sender, &bytes, at)
        {
            counts.fault(Fault::Loss);
            delivery.delays = [None, None];
        }

        let [first, second] = delivery.delays;
        if first.is_none() {
            self.shared.transcript.message(at, (from, to), Transit::Lost("lost"), || text_of(&bytes));
        }
        // A duplicate is always free to overtake other frames.
        for (delay, overtakes) in [(first, delivery.overtakes), (second, true)] {
            let Some(delay) = delay else { continue };
            let frame = Event::Frame { connection, to_acceptor, bytes: bytes.clone(), sent: at };
            self.queue.push(arrives(delay, overtakes), frame);
        }
    }

    /// One end closes a connection. The other end is notified if the network lets it.
    pub(crate) fn close_connection(&mut self, connection: u64, end: Host, at: Time) {
        let Some(link) = self.connections.get(&connection) else {
            return;
        };
        let to_acceptor = end == link.dialler;
        // After all frames that were sent before.
        let last = link.last[usize::from(!to_acceptor)].max(link.stalled_until[usize::from(!to_acceptor)]);
        let other = if to_acceptor { Host::Node(link.acceptor) } else { link.dialler };
        let at = (at + self.network.delay(end, other)).max(last);
        self.queue.push(at, Event::Closed { connection, to_acceptor });
    }

    fn ends(&self, connection: u64, to_acceptor: bool) -> Option<(Host, Host)> {
        let link = self.connections.get(&connection)?;
        let acceptor = Host::Node(link.acceptor);
        Some(if to_acceptor { (link.dialler, acceptor) } else { (acceptor, link.dialler) })
    }

    pub(crate) fn is_open_at(&self, connection: u64, end: Host) -> bool {
        match end {
            Host::Node(node) => {
                let process = self.nodes[node].process.as_ref();
                process.is_some_and(|process| process.env.has(connection))
            }
            Host::Client(client) => self.clients[client].endpoint_of(connection).is_some(),
        }
    }

    /// Whether the node has the connection open, and the network has lost nothing on it.
    pub(crate) fn is_intact(&self, connection: u64) -> bool {
        let link = self.connections.get(&connection);
        link.is_some_and(|link| link.has_gap == [false; 2] && self.is_open_at(connection, Host::Node(link.acceptor)))
    }

    /// A dial reaches its node, which accepts it if its process runs, and refuses it otherwise. A node that has no
    /// power or is cut off does not answer.
    pub(crate) fn on_connect(&mut self, connection: u64) {
        let Some((dialler, Host::Node(acceptor))) = self.ends(connection, true) else {
            return;
        };
        let has_power = self.nodes[acceptor].has_power;
        if !has_power || !self.network.reaches(dialler, Host::Node(acceptor)) {
            return;
        }

        let port = self.connections[&connection].port;
        let refused = match &mut self.nodes[acceptor].process {
            Some(process) => {
                process.env.arrive(Arrival::Accepted(connection, port, shown_by(dialler)), self.now);
                false
            }
            None => true,
        };

        let at = self.now + self.network.delay(Host::Node(acceptor), dialler);
        self.queue.push(at, Event::Connected { connection, refused });
    }

    /// Tells the dialler whether its dial was accepted or refused, unless it is cut off or has given up.
    pub(crate) fn on_connected(&mut self, connection: u64, refused: bool) -> Delivered {
        let Some((acceptor, dialler)) = self.ends(connection, false) else {
            return Ok(None);
        };
        if !self.network.reaches(acceptor, dialler) {
            return Ok(None);
        }
        if !self.is_open_at(connection, dialler) {
            self.close_connection(connection, dialler, self.now);
            return Ok(None);
        }

        let (arrival, event) = if refused {
            (Arrival::DialFailed(connection, DialFailure::Refused), ClientEvent::Refused)
        } else {
            (Arrival::Connected(connection), ClientEvent::Connected)
        };
        match dialler {
            Host::Node(node) => {
                self.arrive(node, arrival)?;
                Ok(None)
            }
            Host::Client(client) => Ok(self.tell(client, connection, event)),
        }
    }

    /// Delivers a frame at the end of its transit, unless its receiver is cut off, has no power or has closed the
    /// connection.
    pub(crate) fn on_frame(&mut self, connection: u64, to_acceptor: bool, bytes: Bytes, sent: Time) -> Delivered {
        let Some((from, to)) = self.ends(connection, to_acceptor) else {
            return Ok(None);
        };
        let Connection { port, has_gap, .. } = self.connections[&connection];
        let direction = usize::from(!to_acceptor);
        let told = |way| {
            let text = || match port {
                Port::Redis => Some(format!("RESP {}", bytes.escape_ascii())),
                Port::Api => Some(format!("HTTP {}", bytes.escape_ascii())),
                Port::Debug => Some(format!("DEBUG {}", bytes.escape_ascii())),
                _ => text_of(&bytes),
            };
            self.shared.transcript.message(self.now, (from, to), way, text);
        };

        let (is_heard, is_watcher) = match to {
            Host::Node(node) => (self.nodes[node].has_power, false),
            Host::Client(client) => (true, self.watchers.contains(&client)),
        };
        if !is_heard || has_gap[direction] || !self.network.reaches(from, to) {
            told(Transit::Lost(if is_heard { "cut off" } else { "no power there" }));
            // A byte stream or a watch must not continue after a loss, so nothing later arrives in this direction.
            if let Some(link) = self.connections.get_mut(&connection) {
                link.has_gap[direction] |= is_watcher || port != Port::Binary;
            }

            // Nodes rely on TCP not to lose these frames while their link exists, so they are sent again.
            let is_kept = [FrameType::Roster, FrameType::Ping, FrameType::Pong]
                .iter()
                .any(|kept| bytes.get(TYPE_AT) == Some(&kept.byte()));
            if is_kept && port == Port::Binary && self.is_open_at(connection, from) {
                let again = Event::Frame { connection, to_acceptor, bytes, sent };
                self.queue.push(self.now + RETRANSMIT_EVERY, again);
            }
            return Ok(None);
        }

        if !self.is_open_at(connection, to) {
            told(Transit::Lost("connection gone"));
            self.close_connection(connection, to, self.now);
            return Ok(None);
        }

        told(Transit::Arrived(sent));
        match to {
            Host::Node(node) => {
                self.arrive(node, Arrival::Frame(connection, bytes))?;
                Ok(None)
            }
            Host::Client(client) => Ok(self.tell(client, connection, ClientEvent::Bytes(bytes))),
        }
    }

    pub(crate) fn on_closed(&mut self, connection: u64, to_acceptor: bool) -> Delivered {
        let Some((from, to)) = self.ends(connection, to_acceptor) else {
            return Ok(None);
        };
        let told = if self.network.reaches(from, to) {
            self.close_at(connection, to)?
        } else {
            None
        };

        if !self.is_open_at(connection, from) && !self.is_open_at(connection, to) {
            self.connections.remove(&connection);
        }
        Ok(told)
    }

    /// An end learns that a connection is closed.
    pub(crate) fn close_at(&mut self, connection: u64, end: Host) -> Delivered {
        if !self.is_open_at(connection, end) {
            return Ok(None);
        }

        match end {
            Host::Node(node) => {
                self.arrive(node, Arrival::Closed(connection))?;
                Ok(None)
            }
            Host::Client(client) => Ok(self.tell(client, connection, ClientEvent::Lost)),
        }
    }

    /// Updates the client's end of a connection. The service phase polls its sockets, so they need no event.
    fn tell(&mut self, client: usize, connection: u64, event: ClientEvent) -> Option<ToClient> {
        let endpoint = self.clients[client].endpoint_of(connection)?;
        let socket = self.sockets.get_mut(&connection);
        let is_polled = socket.is_some();
        match (&event, socket) {
            (ClientEvent::Refused | ClientEvent::Lost, _) => _ = self.clients[client].connections.remove(&endpoint),
            (ClientEvent::Bytes(bytes), Some(input)) => input.extend_from_slice(bytes),
            _ => {}
        }
        (!is_polled).then_some(ToClient { client, connection, endpoint, event })
    }
}

/// The first frame that is worth a line, as text. A refusal follows a HELLO.
fn text_of(bytes: &Bytes) -> Option<String> {
    decode(bytes.clone()).iter().find_map(|(_, frame)| narrate::frame(frame))
}
