//! The way of a connection's bytes: TCP, with or without TLS.

use mio::net::TcpStream;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use synod_client::tls::Session;

/// A socket, and TLS if the connection uses it.
#[derive(Debug)]
pub(crate) struct Transport {
    stream: TcpStream,
    tls: Option<Box<Session>>,
}

impl Transport {
    /// TCP without encryption.
    pub(crate) fn new(stream: TcpStream) -> Transport {
        Transport { stream, tls: None }
    }

    /// Uses TLS from now on.
    pub(crate) fn start_tls(&mut self, session: Session) {
        self.tls = Some(Box::new(session));
    }

    /// The socket.
    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// This side's address.
    pub(crate) fn local(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// The TLS session, if the connection uses TLS.
    pub(crate) fn tls(&self) -> Option<&Session> {
        self.tls.as_deref()
    }

    /// The first byte that the other side sent, which stays unread. `None`: it has closed its direction.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`], or the error of the socket.
    pub(crate) fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let count = self.stream.peek(&mut first)?;
        Ok((count > 0).then_some(first[0]))
    }

    /// Whether the read that returned `count` of `wanted` bytes has left nothing unread.
    pub(crate) fn is_drained(&self, count: usize, wanted: usize) -> bool {
        match &self.tls {
            None => count < wanted,
            Some(session) => session.is_drained(),
        }
    }

    /// Whether TLS has bytes to write that are no output of the connection, or the rest of it.
    pub(crate) fn has_output(&self) -> bool {
        self.tls().is_some_and(Session::has_output)
    }

    /// Encrypted bytes that the socket has accepted.
    pub(crate) fn encrypted_bytes(&self) -> u64 {
        self.tls().map_or(0, Session::sent)
    }

    /// Ends TLS, so that the other side knows that nobody has cut the connection off.
    pub(crate) fn end_tls(&mut self) {
        if let Some(session) = &mut self.tls {
            session.end();
            // After output that the socket has not accepted, the other side misses more than the end.
            let _ = session.flush(&mut self.stream);
        }
    }

    /// Closes the direction to the other side.
    pub(crate) fn shut_write(&mut self) {
        self.end_tls();
        // An error means that the connection is closed already.
        let _ = self.stream.shutdown(Shutdown::Write);
    }
}

impl Read for Transport {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.stream.read(bytes),
            Some(session) => session.read(&mut self.stream, bytes),
        }
    }
}

impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.stream.write(bytes),
            Some(session) => session.write_vectored(&mut self.stream, &[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.stream.write_vectored(pieces),
            Some(session) => session.write_vectored(&mut self.stream, pieces),
        }
    }

    /// Writes what TLS has encrypted. Fails with [`io::ErrorKind::WouldBlock`] if some is left.
    fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            None => Ok(()),
            Some(session) => session.flush(&mut self.stream),
        }
    }
}
