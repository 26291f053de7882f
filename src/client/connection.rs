//! One connection of a client: a non-blocking socket with an input and an output buffer.

use super::channel::{Channel, is_refusal};
use super::security::Security;
use bytes::BytesMut;
use mio::net::TcpStream;
use socket2::SockRef;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use synod_proto::wire::frame::{self, HELLO_BYTES_MAX, LONG_FRAME_BYTES_MAX};
use synod_proto::wire::{Frame, Secret};

/// Capacity of a large output buffer that is kept for later requests.
const OUT_BYTES_KEPT: usize = 1 << 20;
/// Bytes that the socket accepts before it can send them. By default it accepts megabytes, which would hide whether a long
/// request is still moving.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// A connection that is being dialled, or is open.
#[derive(Debug)]
pub(super) struct Connection {
    channel: Channel<TcpStream>,
    pub(super) client: usize,
    pub(super) endpoint: usize,
    is_dialling: bool,
    /// Whether a HELLO was received. Before that, no longer frame is accepted.
    greeted: bool,
    /// The secret in the HELLO that was sent.
    pub(super) secret: Option<Secret>,
    inbox: BytesMut,
    outbox: Vec<u8>,
    /// Number of bytes of `outbox` that were written.
    written: usize,
    /// Whether the socket has refused a part of `outbox`.
    is_blocked: bool,
    /// Whether the socket has accepted such a part since [`Connection::take_progress`].
    has_progress: bool,
    address: SocketAddr,
    /// The addresses to try if this dial fails.
    rest: Route,
}

/// The addresses of a name that were not dialled yet, and the errors of the others.
#[derive(Debug)]
pub(super) struct Route {
    addresses: VecDeque<SocketAddr>,
    /// Whether the name has a single address. Otherwise errors name the address.
    is_one: bool,
    failures: Vec<String>,
}

impl Route {
    /// All of `addresses`, beginning with the one at index `first`, modulo their number.
    pub(super) fn new(addresses: Vec<SocketAddr>, first: usize) -> Route {
        let mut addresses = VecDeque::from(addresses);
        let first = first % addresses.len().max(1);
        addresses.rotate_left(first);
        Route { is_one: addresses.len() == 1, addresses, failures: Vec::new() }
    }

    fn fail(&mut self, address: SocketAddr, error: &io::Error) {
        let why = match error.kind() {
            io::ErrorKind::ConnectionRefused => "connection refused".to_string(),
            _ => error.to_string(),
        };
        self.failures.push(if self.is_one { why } else { format!("{address}: {why}") });
    }
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadOutcome {
    /// There may be more to read.
    More,
    /// There is nothing more to read at present.
    Drained,
    /// The other side closed the connection, or it failed; with a description.
    Ended(String),
    /// TLS failed: one side does not accept the other, for a reason that lasts.
    Refused(String),
}

impl Connection {
    /// Dials the first address of `route` that the system accepts. If there is none, returns the reason. `cluster`: the
    /// name of the cluster, or empty.
    pub(super) fn dial(
        mut route: Route,
        client: usize,
        endpoint: usize,
        security: &Security,
        cluster: &str,
    ) -> Result<Connection, String> {
        while let Some(address) = route.addresses.pop_front() {
            match TcpStream::connect(address) {
                Ok(stream) => {
                    let channel = Channel::new(stream, security, cluster);
                    return Ok(Connection::new(channel, address, client, endpoint, route));
                }
                Err(error) => route.fail(address, &error),
            }
        }
        Err(route.failures.join(", "))
    }

    fn new(
        channel: Channel<TcpStream>,
        address: SocketAddr,
        client: usize,
        endpoint: usize,
        rest: Route,
    ) -> Connection {
        Connection {
            channel,
            client,
            endpoint,
            is_dialling: true,
            greeted: false,
            secret: None,
            inbox: BytesMut::new(),
            outbox: Vec::new(),
            written: 0,
            is_blocked: false,
            has_progress: false,
            address,
            rest,
        }
    }

    pub(super) fn stream(&mut self) -> &mut TcpStream {
        self.channel.socket_mut()
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the node's HELLO has arrived.
    pub(super) fn is_greeted(&self) -> bool {
        self.greeted
    }

    /// Whether the name has addresses that were not dialled yet.
    pub(super) fn has_rest(&self) -> bool {
        !self.rest.addresses.is_empty()
    }

    pub(super) fn is_dialling(&self) -> bool {
        self.is_dialling
    }

    /// The addresses that are left after this one has failed.
    pub(super) fn into_rest(mut self, error: &io::Error) -> Route {
        self.rest.fail(self.address, error);
        self.rest
    }

    /// Whether the dial succeeded; an error if it failed.
    pub(super) fn finish_dial(&mut self) -> io::Result<bool> {
        let stream = self.channel.socket();
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        let peer = match stream.peer_addr() {
            Ok(peer) => peer,
            Err(error) if is_in_progress(&error) => return Ok(false),
            Err(error) => return Err(error),
        };

        refuse_oneself(peer, stream.local_addr()?)?;
        stream.set_nodelay(true)?;
        // Without this option, a slow upload may be taken for a silent node.
        let _ = synod_platform::limit_unsent_data(&SockRef::from(stream), None, UNSENT_BYTES_MAX);
        self.is_dialling = false;
        Ok(true)
    }

    /// Appends a frame to the output. Returns true if the output was empty.
    pub(super) fn queue(&mut self, frame: &Frame, request_id: u64) -> bool {
        let was_empty = self.outbox.is_empty();
        frame::encode(frame, request_id, &mut self.outbox);
        was_empty
    }

    /// Writes the output until the socket would block.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.is_dialling {
            return Ok(());
        }

        while self.written < self.outbox.len() {
            match self.channel.write(&self.outbox[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.written += count;
                    self.has_progress |= self.is_blocked;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.on_blocked();
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        self.outbox.clear();
        self.outbox.shrink_to(OUT_BYTES_KEPT);
        self.written = 0;
        self.is_blocked = false;
        match self.channel.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }

    fn on_blocked(&mut self) {
        self.is_blocked = true;

        // During a long pipeline the output may never be empty, so the written part is dropped here too.
        if self.written > self.outbox.len() / 2 {
            self.outbox.drain(..self.written);
            self.written = 0;
        }
    }

    /// Whether output that had to wait for the link has left since the last call.
    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Whether only a part of a frame has arrived.
    pub(super) fn has_partial_frame(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Whether a read has made a write possible or necessary, as each step of a TLS handshake does.
    pub(super) fn wants_flush(&self) -> bool {
        self.channel.has_output()
    }

    /// After a failed write: why the node has refused this client, if it has. Its alert arrives before the end of the
    /// connection.
    pub(super) fn refusal(&mut self) -> Option<String> {
        if !self.channel.is_tls() {
            return None;
        }
        let read = self.channel.read(&mut [0; 4096]);
        read.err().filter(is_refusal).map(|error| error.to_string())
    }

    /// Tells the node that the end of the connection is no accident.
    pub(super) fn end(&mut self) {
        if !self.is_dialling {
            self.channel.end();
        }
    }

    /// Reads once into the inbox, and says whether to read again. A read that does not fill `scratch` has emptied the
    /// socket. With `is_ending`, the caller must read on all the same, to see the end of the connection.
    pub(super) fn read(&mut self, scratch: &mut [u8], is_ending: bool) -> ReadOutcome {
        match self.channel.read(scratch) {
            Ok(0) => ReadOutcome::Ended("the node closed the connection".into()),
            Ok(count) => {
                self.inbox.extend_from_slice(&scratch[..count]);
                if self.channel.is_drained(count, scratch.len()) && !is_ending {
                    ReadOutcome::Drained
                } else {
                    ReadOutcome::More
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => ReadOutcome::Drained,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => ReadOutcome::More,
            Err(error) if is_refusal(&error) => {
                let _ = self.channel.flush(); // sends the TLS alert that tells the node why
                ReadOutcome::Refused(error.to_string())
            }
            Err(error) => ReadOutcome::Ended(error.to_string()),
        }
    }

    /// The program that answers there, if it is not a node but is recognised by its first bytes.
    fn stranger(&self) -> Option<&'static str> {
        match &self.inbox[..] {
            _ if self.greeted => None,
            [b'E', b'R', b'R', b' ', ..] => Some(
                "that is a node's debug port; the port for clients is the one in --cluster, by default 100 below it",
            ),
            [b'-', b'A'..=b'Z', ..] => Some("this is the Redis port; use the port that the node has in --cluster"),
            [b'H', b'T', b'T', b'P', ..] => Some("that is a web server, not a node"),
            _ => None,
        }
    }

    /// The next whole frame from the input; a description if the bytes are no frame.
    pub(super) fn next_frame(&mut self) -> Result<Option<(u64, Frame)>, String> {
        // Before its HELLO, a node sends only that or an ERROR, and both are small.
        let limit = if self.greeted { LONG_FRAME_BYTES_MAX } else { HELLO_BYTES_MAX };
        let next = frame::next_frame(&mut self.inbox, limit);
        let Some((header, body)) = next.map_err(|error| self.stranger().map_or(error.to_string(), String::from))?
        else {
            return Ok(None);
        };
        let frame = frame::decode(header, body).map_err(|error| error.to_string())?;
        self.greeted |= matches!(frame, Frame::Hello(_));
        Ok(Some((header.request_id, frame)))
    }
}

/// Refuses a socket that is connected to itself. TCP can do that when a closed port of the ephemeral range is dialled.
fn refuse_oneself(peer: SocketAddr, local: SocketAddr) -> io::Result<()> {
    if peer == local {
        return Err(io::Error::new(
            io::ErrorKind::ConnectionRefused,
            "connection refused (the socket connected to itself)",
        ));
    }
    Ok(())
}

fn is_in_progress(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotConnected | io::ErrorKind::WouldBlock)
}
