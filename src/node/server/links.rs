//! The sockets of links: writing to them, closing them, and dialling peers.

use super::handshake::dial_failure;
use super::{Protocol, Role, Server, debug};
use crate::connection::Connection;
use crate::resolver::Resolver;
use crate::socket;
use bytes::Bytes;
use mio::net::TcpStream;
use mio::{Interest, Token};
use std::io;
use std::net::SocketAddr;
use synod_engine::connections::DialFailure;
use synod_engine::machine::Input;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;

/// Consecutive failed dials before the log mentions them: nodes that start together miss each other at first.
const DIALS_BEFORE_A_LINE: u32 = 8;

impl Server {
    /// Queues a frame on one connection.
    pub(super) fn push_frame(&mut self, number: u64, request_id: u64, frame: &Frame) {
        self.metrics.frame_out(frame.name());
        if let Some(link) = self.links.get_mut(number) {
            // With other output queued it is dirty already, or its socket reports when it accepts more.
            if link.connection.output_len() == 0 {
                self.dirty.note(number);
            }
            self.queued += link.connection.push_frame(frame, request_id);
        }
    }

    pub(super) fn push_bytes(&mut self, number: u64, bytes: Bytes) {
        if let Some(link) = self.links.get_mut(number) {
            self.queued += link.connection.push(bytes);
            self.dirty.note(number);
        }
    }

    /// Queues the last bytes of a connection. It closes when they are written and the other side has closed, or after a
    /// moment.
    pub(super) fn close_after(&mut self, number: u64, words: Bytes, now: Time) {
        self.detach(number, DialFailure::Other, "refused", now);
        let link = self.links.get(number);
        let may_speak = link.is_some_and(|link| !link.connection.is_handshaking());
        self.push_bytes(number, if may_speak { words } else { Bytes::new() });
        if let Some(link) = self.links.get_mut(number) {
            link.connection.discard_input();
            self.budget.count(link);
        }
        self.arm(number);
    }

    /// Closes a connection now. `why` is logged for links with peers.
    pub(super) fn close(&mut self, number: u64, why: &str, now: Time) {
        let Some(link) = self.links.get(number) else { return };
        if let Some(peer) = link.peer() {
            log::debug!("connection {number} with {peer} closed: {why}");
        }
        self.detach(number, DialFailure::Other, why, now);
        self.forget(number);
    }

    /// A dial failed before its connection was established.
    pub(super) fn dial_failed(&mut self, number: u64, failure: DialFailure, why: &str, now: Time) {
        self.detach(number, failure, why, now);
        self.forget(number);
    }

    /// Drops the socket and its buffers.
    fn forget(&mut self, number: u64) {
        let Some(mut link) = self.links.remove(number) else {
            return;
        };
        self.queued -= link.connection.output_len();
        self.budget.forget(number, &link);
        if let Some(at) = link.armed {
            self.timers.remove(&(at, number));
        }
        self.followers.remove(&number);
        self.http_links.remove(&number);
        self.collector.forget(number);
        self.leave_handshakes(number);
        link.connection.end_tls();
        // Closing the socket removes it from the poll as well; mio asks for this call first.
        let _ = self.poll.registry().deregister(link.connection.stream());
    }

    /// Ends the protocol of a connection (`link-detaches-once`). From now on it counts neither as a client nor as a
    /// link with a peer.
    pub(super) fn detach(&mut self, number: u64, failure: DialFailure, why: &str, now: Time) {
        let Some(link) = self.links.get_mut(number) else { return };
        if std::mem::take(&mut link.has_watched) {
            self.inputs.push(Input::ClientGone { connection: number }.into());
        }
        match link.end_protocol(now) {
            Protocol::Frames(state) => match state.role() {
                Role::Dialling(peer) | Role::Securing(peer) | Role::Greeting(peer) => {
                    let failure = self.failure_at_address(peer, failure);
                    let died = self.connections.closed(now, number, state, failure);
                    self.after_failed_dial(peer, died, why, now);
                }
                role => {
                    if let Role::To(peer) = role {
                        self.collector.lose(peer);
                    }
                    if let Some(input) = self.connections.closed(now, number, state, failure) {
                        self.deliver(input, why, now);
                    }
                }
            },
            Protocol::Debug(session) => self.debug_gone(number, *session, now),
            Protocol::Redis(connection) => self.redis_gone(number, *connection, now),
            Protocol::Http { .. } | Protocol::Closing { .. } => {}
        }
    }

    /// Closes the session that a debug connection opened through the log.
    fn debug_gone(&mut self, number: u64, mut session: debug::Session, now: Time) {
        self.debug_links -= 1;
        self.followers.remove(&number);
        let asked = session.close(self.config.request_timeout);
        self.submit(number, asked, now);
    }

    /// Dials every peer that is due.
    pub(super) fn dial_all(&mut self, now: Time) {
        for peer in self.connections.due_dials(now) {
            self.dial(peer, now);
        }
    }

    fn dial(&mut self, peer: NodeId, now: Time) {
        self.metrics.dials += 1;
        let dialled = self.address_of(peer, now).and_then(|remote| {
            let number = self.links.next_number();
            Ok((self.connect(remote, number)?, remote, number))
        });
        match dialled {
            Ok((stream, remote, number)) => {
                let state = self.connections.dialled(now, number, peer);
                let mut connection = Connection::new(stream, remote, now);
                connection.decide(self.tls.dial(peer), now);
                self.add(connection, Protocol::Frames(state));
            }
            Err(error) => {
                let failure = self.failure_at_address(peer, dial_failure(&error));
                let died = self.connections.dial_failed(now, peer, failure);
                self.after_failed_dial(peer, died, &error.to_string(), now);
            }
        }
    }

    /// The socket address to dial; begins a look-up if the peer's host name needs one.
    fn address_of(&mut self, peer: NodeId, now: Time) -> io::Result<SocketAddr> {
        let state = self.connections.peers().get(&peer);
        let has_failed = state.is_some_and(|peer| peer.failed_dials() > 0);
        let address = self.addresses.get_mut(&peer).ok_or(io::ErrorKind::NotFound)?;
        if address.must_look_up(now, has_failed) {
            let resolver = self.resolver.as_ref();
            if !resolver.is_some_and(|resolver| resolver.ask(peer, &address.text)) {
                address.found(now, Err(io::Error::other("host names cannot be looked up")));
            }
        }
        address.next()
    }

    /// A refused dial shows that the process of the peer has ended only if the peer was reached at this address before.
    fn failure_at_address(&mut self, peer: NodeId, failure: DialFailure) -> DialFailure {
        let address = self.addresses.get_mut(&peer);
        if address.is_some_and(|address| address.failed()) {
            failure
        } else {
            DialFailure::Other
        }
    }

    fn after_failed_dial(&mut self, peer: NodeId, died: Option<Input>, why: &str, now: Time) {
        if let Some(died) = died {
            return self.deliver(died, why, now);
        }
        let failed_dials = self.connections.peers().get(&peer).map(|peer| peer.failed_dials());
        if failed_dials >= Some(DIALS_BEFORE_A_LINE)
            && let Some(address) = self.addresses.get(&peer)
            && self.log_limiter.allow_repeat("dial", peer, now)
        {
            log::warn!("{peer} at {} is unreachable: {why}; retrying", address.text);
        }
    }

    /// Takes the results of the resolver.
    pub(super) fn take_resolved(&mut self, now: Time) {
        while let Some((peer, found)) = self.resolver.as_ref().and_then(Resolver::take) {
            let address = self.addresses.get_mut(&peer);
            if address.is_some_and(|address| address.found(now, found)) {
                self.connections.hurry_dial(now, peer);
            }
        }
    }

    fn connect(&self, remote: SocketAddr, number: u64) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(remote)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll
            .registry()
            .register(&mut stream, Token(number as usize), interest)?;
        socket::set_options_of_program(&stream);
        Ok(stream)
    }
}
