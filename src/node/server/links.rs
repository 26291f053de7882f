//! Links with peers: queueing frames, closing, and dialling.

use super::Server;
use super::handshake::dial_failure;
use crate::connection::Connection;
use crate::limits::{PEER_UNSENT_BYTES_MAX, UNACKNOWLEDGED_TIMEOUT};
use crate::link::Link;
use crate::peer_addresses::{Incoming, PeerAddresses};
use crate::socket;
use mio::net::TcpStream;
use mio::{Interest, Token};
use std::io;
use std::net::SocketAddr;
use synod_engine::connections::{ANYONE, Connections, DialFailure, Role};
use synod_engine::machine::{Input, Machine};
use synod_gateway::buffers::Output;
use synod_gateway::{Handover, Held, Port};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;

/// Consecutive failed dials before the log mentions them: nodes that start together miss each other at first.
const DIALS_BEFORE_A_LINE: u32 = 8;

impl Server {
    /// Queues a frame on a connection that the gateway does not have.
    pub(super) fn push_frame(&mut self, number: u64, request_id: u64, frame: &Frame) {
        self.gateway.monitor().metrics.frame_out(frame.name());
        self.push(number, |output| output.push_frame(frame, request_id));
    }

    /// Lets `push` append one frame to the output of such a connection.
    pub(super) fn push(&mut self, number: u64, push: impl FnOnce(&mut Output)) {
        let Some(link) = self.links.get_mut(number) else { return };
        let Some(side) = &mut link.peer_side else { return };
        // If output is already queued, the link is either in `dirty`, or waits for its socket to become writable.
        if side.buffers.output.is_empty() {
            self.dirty.note(number);
        }
        side.frames_out += 1;
        push(&mut side.buffers.output);
        link.count(self.gateway.budget());
    }

    /// Closes a connection now. `why` is logged for links with peers.
    pub(super) fn close(&mut self, number: u64, why: &str, now: Time) {
        if let Some(peer) = self.links.get(number).and_then(Link::peer) {
            log::debug!("connection {number} with {peer} closed: {why}");
        }
        self.detach(number, why, now);
        self.gateway.close(number, now);
        self.forget(number);
    }

    /// A dial failed before its connection was established.
    pub(super) fn dial_failed(&mut self, number: u64, failure: DialFailure, why: &str, now: Time) {
        self.detach_after(failure, number, why, now);
        self.forget(number);
    }

    /// Drops a socket that neither the connection protocol nor the gateway knows any more.
    pub(super) fn forget(&mut self, number: u64) {
        let Some(mut link) = self.links.remove(number) else {
            return;
        };
        self.gateway.budget().update(&mut link.counted, Held::default());
        self.timers.disarm(number, &mut link.timer);
        self.leave_handshakes(number);
        link.connection.end_tls();
        // Closing the socket removes it from the poll as well; mio asks for this call first.
        let _ = self.poll.registry().deregister(link.connection.stream());
    }

    /// Takes a connection out of the connection protocol (`link-detaches-once`). Its bytes go to the gateway, or it is
    /// closed. `None`: the gateway has them already.
    pub(super) fn detach(&mut self, number: u64, why: &str, now: Time) -> Option<Handover> {
        self.detach_after(DialFailure::Other, number, why, now)
    }

    /// Like `detach`. `failure` says how the connection has failed, if it was a dial whose handshake was not completed.
    fn detach_after(&mut self, failure: DialFailure, number: u64, why: &str, now: Time) -> Option<Handover> {
        let link = self.links.get_mut(number)?;
        let side = *link.peer_side.take()?;
        let remote = link.connection.remote();
        link.count(self.gateway.budget());
        self.connections.explain_probe(number, why);

        match side.state.role() {
            Role::Dialling(peer) | Role::Securing(peer) | Role::Greeting(peer) if peer != ANYONE => {
                self.end_dial(peer, failure, why, now, |connections, failure| {
                    connections.closed(now, number, side.state, failure)
                });
            }
            role => {
                if let Role::To(peer) = role {
                    self.gateway.on_peer_lost(peer);
                }
                if let Some(input) = self.connections.closed(now, number, side.state, failure) {
                    self.deliver(input, why, now);
                }
            }
        }
        Some(Handover { id: number, remote, buffers: side.buffers })
    }

    /// Takes the peers to dial, and their addresses, from the machine.
    pub(super) fn follow_peers(&mut self, machine: &Machine) {
        machine.replica().membership().learners().clone_into(&mut self.learners);
        if !self.connections.follow(machine.identity(), self.clock) {
            return;
        }
        let list = machine.identity().dial_list();
        self.addresses.retain(|peer, _| list.contains_key(peer));
        for (peer, texts) in list.iter() {
            self.addresses.entry(*peer).or_default().set(texts);
        }
    }

    /// Dials every peer that is due.
    pub(super) fn dial_all(&mut self, now: Time) {
        for peer in self.connections.due_dials(now) {
            self.dial(peer, now);
        }
    }

    /// Begins to connect to a peer, at the address whose turn it is.
    fn dial(&mut self, peer: NodeId, now: Time) {
        self.gateway.monitor().metrics.dials += 1;
        let dialled = self.address_of(peer, now).and_then(|remote| {
            let number = self.links.next_number();
            Ok((self.connect(remote, number)?, remote, number))
        });
        match dialled {
            Ok((stream, remote, number)) => {
                let mut state = self.connections.dialled(now, number, peer);
                if self.addresses.get(&peer).is_some_and(|addresses| !addresses.lists(remote)) {
                    state.mark_as_guess();
                }

                let mut connection = Connection::new(stream, remote, now);
                let uses_tls = self.tls.dials_with_tls(peer);
                let session = if uses_tls { self.tls.session(peer) } else { None };
                connection.decide(session, now);
                self.links.insert(Link::new(connection, Port::Binary, Some(state)));
                self.arm(number);
            }
            Err(error) => {
                self.end_dial(peer, dial_failure(&error), &error.to_string(), now, |connections, failure| {
                    connections.dial_failed(now, peer, failure)
                });
            }
        }
    }

    /// The socket address to dial; begins a look-up if the peer's host name needs one.
    fn address_of(&mut self, peer: NodeId, now: Time) -> io::Result<SocketAddr> {
        let incoming = self.incoming_of(peer);
        let addresses = self.addresses.get_mut(&peer).ok_or_else(|| io::Error::other("its address is not known"))?;
        addresses.dial(now, incoming, |name| self.resolver.ask(name))
    }

    fn incoming_of(&mut self, peer: NodeId) -> Option<Incoming> {
        let connection = &mut self.links.get_mut(self.connections.peers().get(&peer)?.incoming?)?.connection;
        Some(Incoming { source: connection.remote(), local: connection.stream().local_addr().ok()? })
    }

    /// Handles a failed dial. `report` passes the failure to the connection protocol.
    fn end_dial(
        &mut self,
        peer: NodeId,
        failure: DialFailure,
        why: &str,
        now: Time,
        report: impl FnOnce(&mut Connections, DialFailure) -> Option<Input>,
    ) {
        let incoming = self.incoming_of(peer);
        let failed = self.addresses.get_mut(&peer).and_then(PeerAddresses::failed).zip(self.addresses.get(&peer));
        // A refused connection shows that the peer's process has ended, but only at an address where the peer is known
        // to have been. Elsewhere it counts as any other failure.
        let is_where_it_was = failed.is_some_and(|(at, addresses)| addresses.is_home(at));
        // A peer that has connected to this node is up. So its remaining addresses are tried at once, and the backoff
        // begins only when all have failed.
        let is_in_a_hurry =
            incoming.is_some() && failed.is_some_and(|(_, addresses)| addresses.untried(incoming).is_some());

        let died = report(&mut self.connections, if is_where_it_was { failure } else { DialFailure::Other });
        if is_in_a_hurry {
            self.connections.hurry_dial(now, peer);
        }
        if let Some(died) = died {
            return self.deliver(died, why, now);
        }

        let failed_dials = self.connections.peers().get(&peer).map(|peer| peer.failed_dials());
        if failed_dials >= Some(DIALS_BEFORE_A_LINE)
            && let Some(addresses) = self.addresses.get(&peer).filter(|addresses| !addresses.listed().is_empty())
            && self.gateway.monitor().log_limiter.allow_repeat("dial", peer, now)
        {
            log::warn!("{peer} at {addresses} is unreachable: {why}; retrying");
        }
    }

    /// Takes the results of the resolver.
    pub(super) fn take_resolved(&mut self, now: Time) {
        while let Some((name, found)) = self.resolver.take() {
            for address in self.join.iter_mut().filter(|address| address.text == name) {
                address.found(now, &found);
            }
            for (&peer, addresses) in &mut self.addresses {
                if addresses.found(now, &name, &found) {
                    self.connections.hurry_dial(now, peer);
                }
            }
        }
    }

    pub(super) fn connect(&self, remote: SocketAddr, number: u64) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(remote)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(number as usize), interest)?;
        socket::set_options(&stream, Some(UNACKNOWLEDGED_TIMEOUT), PEER_UNSENT_BYTES_MAX);
        Ok(stream)
    }
}
