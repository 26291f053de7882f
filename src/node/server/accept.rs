//! Listeners: connections are accepted within limits, and the loop does not spin when descriptors run out.

use super::{
    Config, DEBUG_LISTENER, DebugListen, HTTP_LISTENER, LISTENER, Machine, Protocol, REDIS_LISTENER, SENTINEL_LISTENER,
    Server, ServerError, Time, debug,
};
use crate::connection::Connection;
use crate::flags::TlsMode;
use crate::limits::{ACCEPT_PAUSE, ACCEPTS_PER_TURN, DEBUG_CONNECTIONS_MAX, RESERVED_CONNECTIONS};
use crate::redis_connection::RedisConnection;
use crate::{local_client, socket};
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rustix::io::Errno;
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, ToSocketAddrs};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, frame};

/// The ports of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    /// Frames of peers and clients.
    Binary,
    /// Lines of text, and HTTP.
    Debug,
    /// Only HTTP.
    Http,
    /// Commands of Redis.
    Redis,
    /// Questions to a Sentinel.
    Sentinel,
}

struct Listener {
    port: Port,
    token: Token,
    address: SocketAddr,
    /// `None`: it is closed for now, so the system refuses connections.
    socket: Option<TcpListener>,
    /// It may have connections to accept.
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
        let (socket, address) = bind(&config.listen)?;
        warn_of_strangers(address, config);
        let mut sockets = vec![(Port::Binary, LISTENER, socket)];
        if let DebugListen::At(text) = &config.debug {
            let (socket, address) = bind(text)?;
            if !address.ip().is_loopback() && !config.debug_allow_remote {
                return Err(ServerError::DebugNotLoopback { address: text.clone() });
            }
            sockets.push((Port::Debug, DEBUG_LISTENER, socket));
        }
        if let Some(text) = &config.http_listen {
            sockets.push((Port::Http, HTTP_LISTENER, bind(text)?.0));
        }
        let redis = [
            (Port::Redis, REDIS_LISTENER, &config.redis_listen),
            (Port::Sentinel, SENTINEL_LISTENER, &config.sentinel_listen),
        ];
        for (port, token, text) in redis {
            let Some(text) = text else { continue };
            let (socket, address) = bind(text)?;
            warn_of_strangers(address, config);
            sockets.push((port, token, socket));
        }
        let mut open = Vec::new();
        for (port, token, mut socket) in sockets {
            let registered = registry.register(&mut socket, token, Interest::READABLE);
            registered.map_err(ServerError::System)?;
            open.push(Listener {
                port,
                token,
                address: socket.local_addr().map_err(ServerError::System)?,
                socket: Some(socket),
                is_ready: false,
            });
        }
        Ok(Listeners {
            open,
            paused_until: None,
        })
    }

    /// Where a port listens. `None`: it is off.
    pub(super) fn address(&self, port: Port) -> Option<SocketAddr> {
        let listener = self.open.iter().find(|listener| listener.port == port)?;
        Some(listener.address)
    }

    /// Closes a port until [`Listeners::open_again`]: the system refuses connections, so clients try another address.
    pub(super) fn close(&mut self, port: Port) {
        for listener in self.open.iter_mut().filter(|listener| listener.port == port) {
            (listener.socket, listener.is_ready) = (None, false);
        }
    }

    /// Opens a closed port at the address that it had.
    pub(super) fn open_again(&mut self, port: Port, registry: &Registry) -> io::Result<()> {
        let closed = self.open.iter_mut().filter(|listener| listener.port == port);
        for listener in closed.filter(|listener| listener.socket.is_none()) {
            let mut socket = TcpListener::bind(listener.address)?;
            socket::lengthen_queue(&socket)?;
            registry.register(&mut socket, listener.token, Interest::READABLE)?;
            (listener.socket, listener.is_ready) = (Some(socket), true);
        }
        Ok(())
    }

    pub(super) fn note_ready(&mut self, port: Port) {
        for listener in self.open.iter_mut().filter(|listener| listener.port == port) {
            listener.is_ready = true;
        }
    }

    fn has_ready(&self) -> bool {
        self.open.iter().any(|listener| listener.is_ready)
    }

    /// Whether there may be connections to accept now.
    pub(super) fn is_ready(&self, now: Time) -> bool {
        self.has_ready() && self.paused_until.is_none_or(|until| until <= now)
    }

    /// When a pause of accepting ends.
    pub(super) fn resumes_at(&self) -> Option<Time> {
        self.paused_until.filter(|_| self.has_ready())
    }
}

/// Complains if other machines reach a port that asks nobody who they are.
fn warn_of_strangers(address: SocketAddr, config: &Config) {
    let has_tls = config.tls.as_ref().is_some_and(|tls| tls.mode == TlsMode::Require);
    if !address.ip().is_loopback() && !has_tls {
        log::warn!(
            "listening beyond loopback, on {address}, where everybody can read and write everything: only --tls-cert, \
             --tls-key and --tls-ca, with --tls-mode require, keep strangers out"
        );
    }
}

/// Listens on the first address of the name that belongs to this machine.
fn bind(text: &str) -> Result<(TcpListener, SocketAddr), ServerError> {
    let failed = |source| ServerError::Listen {
        address: text.to_string(),
        source,
    };
    let found = text
        .to_socket_addrs()
        .map_err(|error| failed(not_found(text, &error)))?;
    let mut last = io::Error::new(ErrorKind::NotFound, "the name stands for no address");
    for address in found {
        match TcpListener::bind(address) {
            Ok(listener) => {
                socket::lengthen_queue(&listener).map_err(failed)?;
                return Ok((listener, address));
            }
            // A name may have an address of a family that this machine does not use. Any other error concerns this
            // address.
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable || is_of_no_family(&error) => last = error,
            Err(error) => return Err(failed(error)),
        }
    }
    Err(failed(last))
}

fn not_found(text: &str, error: &io::Error) -> io::Error {
    let port = text.rsplit(':').next().unwrap_or_default();
    io::Error::other(format!(
        "{error}; an IP address needs no name server, and 0.0.0.0:{port} means all of them"
    ))
}

fn is_of_no_family(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error())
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
        let mut last = None;
        for _ in 0..ACCEPTS_PER_TURN {
            let Some(socket) = &self.listeners.open[place].socket else {
                return false;
            };
            match socket.accept() {
                Ok((stream, remote)) => {
                    last = None;
                    match port {
                        Port::Binary => self.add_fresh(stream, remote, machine, now),
                        Port::Debug => self.add_debug(stream, remote, now),
                        Port::Http => self.add_http(stream, remote, now),
                        Port::Redis | Port::Sentinel => self.add_redis(stream, remote, port, now),
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if is_of_one_connection(&error) => last = Some(error),
                Err(error) => {
                    self.pause_accepting(&error, now);
                    return true;
                }
            }
        }
        // A permanent error, such as that of a sandbox that forbids accept(2), must not keep the loop busy.
        if let Some(error) = last {
            self.pause_accepting(&error, now);
        }
        true
    }

    /// Descriptors or memory ran out: for a moment, connections wait in the queue of the kernel.
    pub(super) fn pause_accepting(&mut self, error: &io::Error, now: Time) {
        self.metrics.accept_pauses += 1;
        self.listeners.paused_until = Some(now + ACCEPT_PAUSE);
        let line = format!("cannot accept connections: {error}; trying again in {ACCEPT_PAUSE:?}");
        self.log_limited("accept", now, &line);
    }

    fn add_fresh(&mut self, stream: TcpStream, remote: SocketAddr, machine: &Machine, now: Time) {
        self.metrics.accepted += 1;
        let is_spoken_for = self.connections.clients() + self.connections.fresh().len()
            >= self.config.max_connections + RESERVED_CONNECTIONS;
        if is_spoken_for || self.links.len() >= self.sockets_max {
            let Some(oldest) = self.oldest_fresh() else {
                return self.refuse_unopened(stream, remote, now);
            };
            // Peers must be able to connect, so the oldest connection without a HELLO is closed at once.
            let detail = "said nothing, and others wait";
            self.refuse_link(oldest, ErrorCode::TooManyConnections, detail, Some(machine), now);
            self.flush_link(oldest, now);
            self.close(oldest, "", now);
        }
        self.add_stream(stream, remote, Port::Binary, now);
    }

    /// The connection without a HELLO to close for a newer one. Only if all come from addresses of members, as on one
    /// machine, it is one of these.
    fn oldest_fresh(&self) -> Option<u64> {
        let mut fresh = self.connections.fresh().iter();
        let is_other = |number: &&u64| self.links.get(**number).is_some_and(|link| !link.is_from_member);
        let other = fresh.clone().find(is_other);
        other.or_else(|| fresh.next()).copied()
    }

    fn add_debug(&mut self, mut stream: TcpStream, remote: SocketAddr, now: Time) {
        self.metrics.accepted += 1;
        if self.debug_links >= DEBUG_CONNECTIONS_MAX || self.links.len() >= self.sockets_max {
            self.metrics.refused += 1;
            // A new socket has room for this line.
            let _ = stream.write(b"ERR too_many_connections\n");
            return;
        }
        self.add_stream(stream, remote, Port::Debug, now);
    }

    fn add_http(&mut self, stream: TcpStream, remote: SocketAddr, now: Time) {
        self.metrics.accepted += 1;
        if self.links.len() >= self.sockets_max {
            self.metrics.refused += 1;
            return;
        }
        self.add_stream(stream, remote, Port::Http, now);
    }

    fn add_redis(&mut self, mut stream: TcpStream, remote: SocketAddr, port: Port, now: Time) {
        self.metrics.accepted += 1;
        if self.redis.links >= self.config.max_connections || self.links.len() >= self.sockets_max {
            self.metrics.refused += 1;
            // A new socket has room for this line.
            let _ = stream.write(b"-ERR max number of clients reached\r\n");
            return;
        }
        self.add_stream(stream, remote, port, now);
    }

    /// Refuses a connection without adding it: one write, for which a new socket has room, and the socket is closed.
    fn refuse_unopened(&mut self, mut stream: TcpStream, remote: SocketAddr, now: Time) {
        self.metrics.refused += 1;
        self.metrics.error(ErrorCode::TooManyConnections);
        let detail = format!("{} connections are the limit", self.config.max_connections);
        let error = Frame::Error {
            code: ErrorCode::TooManyConnections,
            detail: detail.clone(),
        };
        let _ = stream.write(&frame::encode_to_bytes(&error, 0));
        self.log_limited("turned_away", now, &format!("{remote}: refused: {detail}"));
    }

    fn add_stream(&mut self, mut stream: TcpStream, remote: SocketAddr, port: Port, now: Time) {
        let number = self.links.next_number();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = self
            .poll
            .registry()
            .register(&mut stream, Token(number as usize), interest);
        if let Err(error) = registered {
            return self.pause_accepting(&error, now);
        }
        let protocol = match port {
            Port::Binary => {
                socket::set_options_of_program(&stream);
                Protocol::Frames(self.connections.accepted(now, number))
            }
            Port::Debug => {
                socket::set_options(&stream);
                self.debug_links += 1;
                Protocol::Debug(Box::<debug::Session>::default())
            }
            Port::Http => self.new_http(number, true, now),
            Port::Sentinel => {
                socket::set_options(&stream);
                self.redis.links += 1;
                let connection = RedisConnection::of_sentinel(number, remote.to_string(), now);
                Protocol::Redis(Box::new(connection))
            }
            Port::Redis => {
                socket::set_options(&stream);
                let client_id = match local_client::random_id() {
                    Ok(id) => id,
                    Err(error) => return self.pause_accepting(&io::Error::other(error.to_string()), now),
                };
                self.redis.links += 1;
                let connection = RedisConnection::new(number, remote.to_string(), client_id, now);
                Protocol::Redis(Box::new(connection))
            }
        };
        let mut connection = Connection::new(stream, remote, now);
        if port == Port::Redis {
            connection.keep_input();
        }
        let may_use_tls = self.tls.certificates.is_some();
        if may_use_tls {
            connection.let_choose();
        }
        self.add(connection, protocol);
        let user_due = self.user_due(now);
        if let Some(link) = self.links.get_mut(number) {
            link.user_due = user_due;
            link.is_from_member = may_use_tls && self.addresses.values().any(|address| address.is_at(remote.ip()));
            // The first bytes may have arrived with the connection.
            link.connection.note_ready(true, true, false);
            self.ready.note(number);
        }
        self.arm(number);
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
        for errno in [
            Errno::CONNABORTED,
            Errno::PROTO,
            Errno::HOSTUNREACH,
            Errno::TIMEDOUT,
            Errno::PERM,
        ] {
            assert!(is_of_one(errno), "{errno}");
        }
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::BADF] {
            assert!(!is_of_one(errno), "{errno}");
        }
    }

    #[test]
    fn a_name_that_is_not_found_says_what_helps() {
        let error = bind("no-such-host.invalid:7001").unwrap_err().to_string();
        assert!(
            error.contains("no-such-host.invalid:7001") && error.contains("0.0.0.0:7001"),
            "{error}"
        );
        assert!(bind("localhost:0").is_ok());
    }
}
