//! Listeners: connections are accepted within limits, and the loop does not spin when descriptors run out.

use super::{FIRST_LISTENER, Server, ServerError};
use crate::connection::Connection;
use crate::limits::{ACCEPT_PAUSE, ACCEPTS_PER_TURN, RESERVED_CONNECTIONS, UNSENT_BYTES_MAX};
use crate::link::Link;
use crate::{rlimit, socket};
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, ToSocketAddrs};
use synod_engine::machine::Machine;
use synod_gateway::Port;
use synod_gateway::config::Config;
use synod_gateway::limits::NO_DESCRIPTORS;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, frame};

struct Listener {
    port: Port,
    token: Token,
    address: SocketAddr,
    /// `None`: it is closed for now, so the system refuses connections.
    socket: Option<TcpListener>,
    /// Whether the listener may have connections to accept.
    is_ready: bool,
}

/// All listeners of a node.
pub(super) struct Listeners {
    open: Vec<Listener>,
    /// Descriptors ran out: no connection is accepted until this time.
    paused_until: Option<Time>,
}

impl Listeners {
    /// Binds all listeners.
    pub(super) fn open(config: &Config, registry: &Registry) -> Result<Listeners, ServerError> {
        let mut open = Vec::new();
        for (port, given) in Port::configured(config) {
            for mut socket in bind(port, given)? {
                let address = socket.local_addr().map_err(ServerError::System)?;
                port.check_exposure(given, address, config).map_err(ServerError::NotLoopback)?;
                let token = Token(FIRST_LISTENER + open.len());
                registry.register(&mut socket, token, Interest::READABLE).map_err(ServerError::System)?;
                open.push(Listener { port, token, address, socket: Some(socket), is_ready: false });
            }
        }
        Ok(Listeners { open, paused_until: None })
    }

    /// Where each port listens.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (Port, SocketAddr)> {
        self.open.iter().map(|listener| (listener.port, listener.address))
    }

    /// Closes a port until [`Listeners::open_again`]: the system refuses connections, so clients try another address.
    pub(super) fn close(&mut self, port: Port) {
        for listener in self.open.iter_mut().filter(|listener| listener.port == port) {
            listener.socket = None;
            listener.is_ready = false;
        }
    }

    /// Opens a closed port at the address that it had.
    pub(super) fn open_again(&mut self, port: Port, registry: &Registry) -> io::Result<()> {
        let closed = self.open.iter_mut().filter(|listener| listener.port == port);
        for listener in closed.filter(|listener| listener.socket.is_none()) {
            let mut socket = TcpListener::bind(listener.address)?;
            socket::lengthen_queue(&socket)?;
            registry.register(&mut socket, listener.token, Interest::READABLE)?;
            listener.socket = Some(socket);
            listener.is_ready = true;
        }
        Ok(())
    }

    pub(super) fn note_ready(&mut self, place: usize) {
        self.open[place].is_ready = true;
    }

    fn has_ready(&self) -> bool {
        self.open.iter().any(|listener| listener.is_ready)
    }

    /// Whether connections may be waiting at this port.
    pub(super) fn has_backlog(&self, port: Port) -> bool {
        self.open.iter().any(|listener| listener.is_ready && listener.port == port)
    }

    /// Whether there may be connections to accept now.
    pub(super) fn is_ready(&self, now: Time) -> bool {
        self.has_ready() && self.paused_until.is_none_or(|until| until <= now)
    }

    /// When a pause of accepting ends.
    pub(super) fn resumes_at(&self) -> Option<Time> {
        let until = self.paused_until?;
        self.has_ready().then_some(until)
    }
}

fn bind(port: Port, text: &str) -> Result<Vec<TcpListener>, ServerError> {
    let found = text.to_socket_addrs().map_err(|error| not_found(text, &error));
    let advice = format!("give the {port} port another address with {}", port.flag());
    let advise = |error: io::Error| io::Error::new(error.kind(), format!("{error}; {advice}"));
    let bound = found.and_then(|found| bind_each_family(found.collect()).map_err(advise));
    bound.map_err(|source| ServerError::Listen { address: text.to_string(), source })
}

/// Listens on the first IPv4 address that belongs to this machine, and on the first such IPv6 address. Many clients try
/// only one family.
fn bind_each_family(mut found: Vec<SocketAddr>) -> io::Result<Vec<TcpListener>> {
    found.sort_by_key(SocketAddr::is_ipv6);
    let mut last_error = io::Error::new(ErrorKind::NotFound, "the name resolves to no address");
    let mut listeners = Vec::new();
    let mut bound = None::<SocketAddr>;

    for mut address in found {
        match bound {
            Some(bound) if bound.is_ipv6() == address.is_ipv6() => continue,
            Some(bound) => address.set_port(bound.port()), // the system has chosen it if 0 was given
            None => {}
        }
        match TcpListener::bind(address) {
            Ok(listener) => {
                socket::lengthen_queue(&listener)?;
                bound = Some(listener.local_addr()?);
                listeners.push(listener);
            }
            Err(error) if is_not_local(&error) => last_error = error,
            Err(error) => return Err(error),
        }
    }

    if listeners.is_empty() {
        return Err(last_error);
    }
    Ok(listeners)
}

fn not_found(text: &str, error: &io::Error) -> io::Error {
    let port = text.rsplit(':').next().unwrap_or_default();
    io::Error::other(format!(
        "{error}; an IP address needs no name server, and 0.0.0.0:{port} listens on all interfaces"
    ))
}

/// Whether this machine lacks the address or its family, or the address is link-local and names no interface.
fn is_not_local(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT | Errno::INVAL))
}

impl Server {
    /// Accepts waiting connections on all listeners.
    pub(super) fn accept_all(&mut self, machine: &Machine, now: Time) {
        if !self.listeners.is_ready(now) {
            return;
        }
        self.listeners.paused_until = None;
        for place in 0..self.listeners.open.len() {
            if self.listeners.open[place].is_ready {
                self.listeners.open[place].is_ready = self.accept_some(place, machine, now);
            }
        }
    }

    /// Accepts connections on one listener. Returns whether there may be more.
    fn accept_some(&mut self, place: usize, machine: &Machine, now: Time) -> bool {
        let port = self.listeners.open[place].port;
        let mut last_error = None;
        for _ in 0..ACCEPTS_PER_TURN {
            let Some(socket) = &self.listeners.open[place].socket else {
                return false;
            };
            match socket.accept() {
                Ok((stream, remote)) => {
                    last_error = None;
                    self.gateway.monitor().metrics.accepted += 1;
                    match port {
                        Port::Binary => self.add_fresh(stream, remote, machine, now),
                        _ => self.add_client(stream, remote, port, now),
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if is_of_one_connection(&error) => last_error = Some(error),
                Err(error) => {
                    self.pause_accepting(&error, now);
                    return true;
                }
            }
        }

        // A permanent error, such as that of a sandbox that forbids accept(2), must not keep the loop busy.
        if let Some(error) = last_error {
            self.pause_accepting(&error, now);
        }
        true
    }

    /// Descriptors or memory ran out: for a moment, connections wait in the queue of the kernel.
    pub(super) fn pause_accepting(&mut self, error: &io::Error, now: Time) {
        self.gateway.monitor().metrics.accept_pauses += 1;
        self.listeners.paused_until = Some(now + ACCEPT_PAUSE);
        let line = format!("cannot accept connections: {error}; trying again in {ACCEPT_PAUSE:?}");
        self.gateway.monitor().warn("accept", now, &line);
    }

    /// Whether the file descriptors allow another client at this port.
    pub(super) fn has_descriptor_for(&self, port: Port) -> bool {
        self.links.len() < rlimit::sockets_max_for(port, self.sockets_max)
    }

    /// Adds a connection of the binary port, which may turn out to be a peer's or a client's.
    fn add_fresh(&mut self, stream: TcpStream, remote: SocketAddr, machine: &Machine, now: Time) {
        let is_spoken_for = self.gateway.clients(Port::Binary) + self.connections.fresh().len()
            >= self.config.max_connections + RESERVED_CONNECTIONS;
        // Connections without a HELLO may be clients, so they too must leave descriptors for probes.
        let is_crowded = is_spoken_for || !self.has_descriptor_for(Port::Debug);
        if is_crowded && let Some(oldest) = self.oldest_fresh() {
            // Peers must be able to connect, so the oldest connection without a HELLO is closed at once.
            let detail = "sent nothing while other connections were waiting";
            self.refuse_link(oldest, ErrorCode::TooManyConnections, detail, Some(machine), now);
            self.flush_link(oldest, now);
            self.close(oldest, "", now);
        } else if self.links.len() >= self.sockets_max {
            return self.refuse_unopened(stream, remote, now);
        }

        self.add_stream(stream, remote, Port::Binary, now);
    }

    /// Chooses which connection to close, among those that have not sent a HELLO, to make space for a new one.
    ///
    /// It is the oldest one that does not come from a member's IP address, because the others may be peers in their TLS
    /// handshake. If all come from members' addresses, as when everything runs on one machine, or if this node has no
    /// TLS, it is the oldest of all.
    fn oldest_fresh(&self) -> Option<u64> {
        let mut fresh = self.connections.fresh().iter();
        let is_other = |number: &&u64| self.links.get(**number).is_some_and(|link| !link.is_from_member);
        let other = fresh.clone().find(is_other);
        other.or_else(|| fresh.next()).copied()
    }

    fn add_client(&mut self, mut stream: TcpStream, remote: SocketAddr, port: Port, now: Time) {
        let number = self.links.next_number();
        let has_descriptors = self.has_descriptor_for(port);
        match self.gateway.open(number, remote, stream.local_addr().ok(), port, has_descriptors, now) {
            Ok(()) => self.add_stream(stream, remote, port, now),
            // One write is enough, because the send buffer of a new socket is empty.
            Err(refusal) => drop(stream.write(refusal)),
        }
        // The gateway may have decided to close another client's connection to make space for this one.
        self.carry_out_actions();
    }

    /// Sends an error to a new connection and closes it, without registering it. One write is enough, because the send
    /// buffer of a new socket is empty.
    fn refuse_unopened(&mut self, mut stream: TcpStream, remote: SocketAddr, now: Time) {
        self.gateway.monitor().refuse_connection(&remote.to_string(), NO_DESCRIPTORS, now);
        let error = Frame::Error { code: ErrorCode::TooManyConnections, detail: NO_DESCRIPTORS.into() };
        let _ = stream.write(&frame::encode_to_bytes(&error, 0));
    }

    /// Registers an accepted socket with the poll, and creates its link.
    fn add_stream(&mut self, mut stream: TcpStream, remote: SocketAddr, port: Port, now: Time) {
        let number = self.links.next_number();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self.poll.registry().register(&mut stream, Token(number as usize), interest);

        let is_binary = port == Port::Binary;
        socket::set_options(&stream, None, UNSENT_BYTES_MAX);
        // On the binary port, only the HELLO tells a client from a peer.
        if !is_binary {
            socket::limit_unread_input(&stream, self.config.buffer_bytes);
        }

        let mut connection = Connection::new(stream, remote, now);
        let may_use_tls = self.tls.certificates.is_some();
        if may_use_tls {
            connection.let_choose();
        }
        // The first bytes may have arrived with the connection.
        connection.note_ready(true, true, false);

        self.gateway.on_accepted(number, now);
        self.ready.note(number);
        let mut link = Link::new(connection, port, is_binary.then(|| self.connections.accepted(now, number)));
        link.is_from_member = may_use_tls && self.addresses.values().any(|address| address.is_at(remote.ip()));
        self.links.insert(link);
        self.arm(number);

        if let Err(error) = registered {
            self.close(number, "", now);
            self.pause_accepting(&error, now);
        }
    }
}

/// Whether an error concerns the new connection and not the listener: accept(2) also returns errors that are pending on
/// the new socket, and refusals of a firewall.
fn is_of_one_connection(error: &io::Error) -> bool {
    const OF_ONE_CONNECTION: [Errno; 12] = [
        Errno::INTR,
        Errno::CONNABORTED,
        Errno::CONNRESET,
        Errno::PERM,
        Errno::PROTO,
        Errno::NOPROTOOPT,
        Errno::OPNOTSUPP,
        Errno::NETDOWN,
        Errno::NETUNREACH,
        Errno::HOSTDOWN,
        Errno::HOSTUNREACH,
        Errno::TIMEDOUT,
    ];
    let code = error.raw_os_error();
    synod_platform::is_off_network(error) || OF_ONE_CONNECTION.iter().any(|errno| code == Some(errno.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_listener_pause_accepting() {
        let is_of_one = |errno: Errno| is_of_one_connection(&io::Error::from_raw_os_error(errno.raw_os_error()));
        for errno in [Errno::CONNABORTED, Errno::PROTO, Errno::HOSTUNREACH, Errno::TIMEDOUT, Errno::PERM] {
            assert!(is_of_one(errno), "{errno}");
        }
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::BADF] {
            assert!(!is_of_one(errno), "{errno}");
        }
    }

    #[test]
    fn a_name_that_is_not_found_says_what_helps() {
        let error = bind(Port::Binary, "no-such-host.invalid:7001").unwrap_err().to_string();
        assert!(error.contains("no-such-host.invalid:7001") && error.contains("0.0.0.0:7001"), "{error}");
        assert!(bind(Port::Binary, "localhost:0").is_ok());
    }

    #[test]
    fn a_name_with_both_families_takes_clients_of_each_at_one_port() {
        let found = ["[::1]:0", "192.0.2.1:0", "127.0.0.1:0", "127.0.0.2:0"].map(|text| text.parse().unwrap());
        let listeners = bind_each_family(found.into()).unwrap();
        let bound = Vec::from_iter(listeners.iter().map(|listener| listener.local_addr().unwrap()));
        let expected = [found[2], found[0]].map(|address| SocketAddr::new(address.ip(), bound[0].port()));
        let families = if TcpListener::bind(found[0]).is_ok() { 2 } else { 1 };
        assert_eq!(bound, expected[..families]);
    }
}
