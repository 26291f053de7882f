//! Handshakes over sockets: reports events to [`Connections`](synod_engine::connections::Connections), and carries out
//! its actions.

use super::Server;
use crate::link::Link;
use crate::socket;
use bytes::Bytes;
use std::io::{self, ErrorKind};
use synod_engine::connections::Role;
use synod_engine::connections::{Action, Channel, DialFailure, Refusal, error_follows};
use synod_engine::event::Event;
use synod_engine::machine::{Input, Machine};
use synod_gateway::Port;
use synod_gateway::limits::NO_DESCRIPTORS;
use synod_paxos::time::Time;
use synod_proto::wire::hello::FEATURE_PROBE;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Hello, HelloKind};

impl Server {
    /// Hands a HELLO to the protocol, and carries out its actions. If the sender is a client, the gateway takes over.
    pub(super) fn on_hello(&mut self, number: u64, hello: Hello, machine: &Machine, now: Time) {
        // A probe, from a node that looks for its cluster, greets as a client too. It ends at once, so it is not
        // limited.
        let would_stay = matches!(hello.kind, HelloKind::Client { .. }) && hello.features & FEATURE_PROBE == 0;
        if would_stay && !self.has_descriptor_for(Port::Binary) {
            return self.refuse_link(number, ErrorCode::TooManyConnections, NO_DESCRIPTORS, Some(machine), now);
        }

        let Some(side) = self.links.get_mut(number).and_then(|link| link.peer_side.as_mut()) else {
            return;
        };
        let state = &mut side.state;
        let mut actions = Vec::new();
        let received = (hello.clone(), error_follows(&side.buffers.input));
        self.connections.demand(self.gateway.security()); // the users may have changed since the last HELLO
        self.connections.set_clients(self.gateway.clients(Port::Binary));
        self.connections.on_hello(now, (number, state), received, machine.identity(), &mut actions);

        let is_client = state.role() == Role::Client;
        let channel = state.channel().clone();
        // The peer has connected, so earlier dials may have failed only because it was down. Try all of its addresses
        // again, at once.
        if let Role::From(peer) = state.role() {
            if let Some(addresses) = self.addresses.get_mut(&peer) {
                addresses.begin_round();
            }
            self.connections.hurry_dial(now, peer);
        }
        if channel == Channel::Plain {
            self.tls.plain_seen = Some(now);
        }

        self.arm(number);
        for action in actions {
            self.carry_out(action, now);
        }

        if is_client && let Some(connection) = self.detach(number, "", now) {
            self.gateway.adopt(connection, channel, &hello, now);
            self.note_adopted(number);
        }
    }

    /// Hands a connection that asks for a channel instead of sending a HELLO to the gateway.
    pub(super) fn on_channel_request(&mut self, number: u64, now: Time) {
        let Some(side) = self.links.get(number).and_then(|link| link.peer_side.as_ref()) else {
            return;
        };
        let channel = side.state.channel().clone();
        if !self.has_descriptor_for(Port::Api) {
            self.gateway.monitor().metrics.refused += 1;
            return self.close(number, NO_DESCRIPTORS, now);
        }
        if channel == Channel::Plain {
            self.tls.plain_seen = Some(now);
        }

        if let Some(connection) = self.detach(number, "", now) {
            self.gateway.adopt_http(connection, channel, now);
            self.note_adopted(number);
        }
    }

    fn note_adopted(&mut self, number: u64) {
        if let Some(link) = self.links.get_mut(number) {
            link.is_adopted = true;
            socket::limit_unread_input(link.connection.stream(), self.config.buffer_bytes);
        }
    }

    /// A deadline of the protocol has passed.
    pub(super) fn on_protocol_deadline(&mut self, number: u64, machine: &Machine, now: Time) {
        match self.links.get(number).and_then(Link::role) {
            Some(Role::Securing(peer)) => self.note_tls_failure(peer, "the handshake took too long", false, now),
            // On a link that is up, the deadline is that of the next ping.
            Some(Role::To(peer)) => {
                if let Some(addresses) = self.addresses.get_mut(&peer) {
                    if machine.identity().guessed_link(peer).is_some()
                        && addresses.give_up_guess(now, machine.member_planner(now).awaits_promotion(peer))
                    {
                        return self.close(number, "it was a guess, and the member's address may work by now", now);
                    }
                    addresses.watch_names(now, |name| self.resolver.ask(name));
                    self.inputs.extend(addresses.dialled().map(|address| Input::Reached { peer, address }.into()));
                }
            }
            _ => {}
        }

        let Some(link) = self.links.get_mut(number) else { return };
        let received_at = link.connection.received_at();
        if let Some(state) = link.state() {
            let action = self.connections.on_deadline(now, (number, state), received_at, machine.identity());
            if let Some(action) = action {
                self.carry_out(action, now);
            }
        }
    }

    pub(super) fn carry_out(&mut self, action: Action, now: Time) {
        match action {
            Action::Deliver(input) => self.deliver(input, "", now),
            Action::Write(number, frame) => self.push_frame(number, 0, &frame),
            Action::Refuse(number, refusal) => self.refuse_with(number, refusal, now),
            Action::Close(number, why) => self.close(number, why, now),
            Action::Dismiss(number, bytes) => {
                if let Some(connection) = self.detach(number, "", now) {
                    self.gateway.dismiss(connection, bytes, now);
                }
            }
        }
    }

    /// Hands an input about a peer to the machine, and records what it means for the link. `why`: the reason of a
    /// close.
    pub(super) fn deliver(&mut self, input: Input, why: &str, now: Time) {
        match &input {
            Input::LinkUp { peer } => {
                self.note_link_security(*peer);
                if let Some(addresses) = self.addresses.get_mut(peer)
                    && let Some(address) = addresses.reached()
                {
                    if addresses.listed().iter().all(|listed| listed.text != address) {
                        log::info!(
                            "{peer} is at {address}, where it has connected from; {addresses} did not lead to it"
                        );
                    }
                    self.inputs.push(Input::Reached { peer: *peer, address }.into());
                }
                self.gateway.monitor().event_log.push(now, Event::LinkUp(*peer));
                log::info!("link to {peer} up");
            }
            Input::LinkDown { peer } => {
                self.gateway.monitor().event_log.push(now, Event::LinkDown(*peer));
                log::info!("link to {peer} down: {why}");
            }
            Input::Died { peer } => {
                self.gateway.monitor().event_log.push(now, Event::PeerDied(*peer));
                log::info!("{peer} is gone: its connection closed and a new one was refused");
            }
            _ => {}
        }
        self.inputs.push(input.into());
    }

    /// Refuses what the other side did: counts and logs it, and closes the connection once the reason is written.
    /// `machine` makes the HELLO that must be the first frame; only a connection that has none yet needs it.
    pub(super) fn refuse_link(
        &mut self,
        number: u64,
        code: ErrorCode,
        detail: &str,
        machine: Option<&Machine>,
        now: Time,
    ) {
        let Some(role) = self.links.get(number).and_then(Link::role) else {
            return self.gateway.refuse(number, code, detail, now);
        };
        let refusal = match machine {
            Some(machine) if role == Role::Fresh => Refusal::before_hello(machine.identity(), code, detail.to_string()),
            _ => Refusal::of(None, code, detail.to_string()),
        };
        self.refuse_with(number, refusal, now);
    }

    fn refuse_with(&mut self, number: u64, refusal: Refusal, now: Time) {
        let Refusal { code, detail, .. } = &refusal;
        self.gateway.monitor().metrics.refused += u64::from(*code == ErrorCode::TooManyConnections);
        match code {
            // Routine: the peer has dialled again.
            ErrorCode::Replaced => self.gateway.monitor().metrics.error(*code),
            _ => self.count_error(number, refusal.peer, *code, detail, now),
        }

        self.connections.explain_probe(number, detail);
        let may_speak = self.links.get(number).is_some_and(|link| !link.connection.is_handshaking());
        if let Some(connection) = self.detach(number, "refused", now) {
            let bytes = if may_speak { refusal.encode() } else { Bytes::new() };
            self.gateway.dismiss(connection, bytes, now);
        }
    }

    /// Sends HELLO on a dialled connection once it is established. Returns `false` if it is pending or has failed.
    pub(super) fn connected(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        let Some(link) = self.links.get_mut(number) else {
            return false;
        };
        let Some(state) = link.peer_side.as_mut().map(|side| &mut side.state) else {
            return true;
        };
        if !matches!(state.role(), Role::Dialling(_)) {
            return true;
        }

        match look_at_dial(link.connection.stream()) {
            Ok(true) if link.connection.is_handshaking() => {
                self.connections.securing(now, state);
                self.arm(number);
                self.dirty.note(number);
                true
            }
            Ok(true) => {
                let hello = self.connections.connected(now, state, machine.identity());
                self.arm(number);
                if let Some(hello) = &hello {
                    self.push_frame(number, 0, hello);
                }
                true
            }
            Ok(false) => false,
            Err(error) => {
                self.dial_failed(number, dial_failure(&error), &error.to_string(), now);
                false
            }
        }
    }
}

/// Whether a dialled socket is connected; an error if it never will be.
fn look_at_dial(stream: &mio::net::TcpStream) -> io::Result<bool> {
    if let Some(error) = stream.take_error()? {
        return Err(error);
    }

    let remote = match stream.peer_addr() {
        Ok(remote) => remote,
        Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(false),
        Err(error) => return Err(error),
    };

    // When dialling an unused local port, the kernel may pick that same port as the source, which connects the socket
    // to itself.
    if stream.local_addr()? == remote {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    Ok(true)
}

pub(super) fn dial_failure(error: &io::Error) -> DialFailure {
    match error.kind() {
        ErrorKind::ConnectionRefused => DialFailure::Refused,
        _ => DialFailure::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{Domain, Socket, Type};
    use std::net::SocketAddr;

    #[test]
    fn a_dial_that_connects_to_itself_counts_as_refused() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        // Connect the socket to itself, as happens when the kernel picks the dialled port as the source port.
        socket.connect(&socket.local_addr().unwrap()).unwrap();
        socket.set_nonblocking(true).unwrap();
        let stream = mio::net::TcpStream::from_std(socket.into());
        let error = look_at_dial(&stream).unwrap_err();
        assert_eq!(dial_failure(&error), DialFailure::Refused);
    }
}
