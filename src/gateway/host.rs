//! The interface between the gateway and the owner of the sockets: what the gateway may look at, and what it asks for.

use crate::monitor::status::{SecurityStatus, Usage};
use crate::port::Port;
use std::collections::BTreeMap;
use synod_engine::connections::Peer;
use synod_engine::machine::Machine;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;

/// The rest of the node, as sessions see it while they take requests.
#[derive(Clone, Copy)]
pub struct Node<'a> {
    /// The machine, in its state after the last turn.
    pub machine: &'a Machine,
    /// The sockets.
    pub host: &'a dyn Host,
}

/// What only the owner of the sockets knows. No request waits for it, except administrative commands, so the answers
/// may take a moment.
pub trait Host {
    /// The links with the other nodes.
    fn peers(&self) -> &BTreeMap<NodeId, Peer>;

    /// Unsent bytes on a connection with a peer.
    fn unsent_bytes(&self, connection: u64) -> usize;

    /// What has become of the bytes that were written to a client's socket. `None`: it is unknown.
    fn transit(&self, _connection: u64) -> Option<Transit> {
        Some(Transit::Arrived)
    }

    /// The next deadline of a connection that the gateway does not have.
    fn deadline(&self) -> Option<Time>;

    /// Numbers of sockets.
    fn sockets(&self) -> SocketCounts;

    /// The state of TLS and of the users file.
    fn security(&self) -> SecurityStatus;

    /// What the process uses. A simulated node has none of its own.
    fn usage(&self) -> Usage {
        Usage::default()
    }
}

/// How far the bytes in a socket have come, as far as TCP knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transit {
    /// The client's machine has acknowledged all of them.
    Arrived,
    /// Some are on their way, or wait until the client reads.
    Pending,
    /// Some are not acknowledged, and the client's machine no longer answers.
    Unanswered,
}

/// Numbers of sockets by kind.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketCounts {
    /// Accepted on the binary port, without a HELLO so far.
    pub fresh: usize,
    /// To and from peers.
    pub peers: usize,
    /// The connections of any kind that use TLS.
    pub tls: usize,
}

/// Something that the owner of the sockets must do.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Serve this connection again, because its pause has ended (`no-readiness-is-lost`).
    Read(u64),
    /// Write the output of this connection, which had none before.
    Write(u64),
    /// Close the direction to the client.
    ShutWrite(u64),
    /// Close this socket. The gateway has forgotten the connection.
    Close(u64),
    /// Send a frame with this request id on a connection with a peer.
    Send(u64, u64, Box<Frame>),
    /// Make sure that a port is open, or closed so that the system refuses connections.
    Listen(Port, bool),
}
