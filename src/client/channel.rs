//! The bytes of a connection, with or without TLS.

use super::security::Security;
#[cfg(feature = "tls")]
use crate::tls::{Failure, Session};
#[cfg(feature = "tls")]
use std::io::IoSlice;
use std::io::{self, Read, Write};
#[cfg(feature = "tools")]
use std::net::TcpStream;

/// A socket, and the TLS on it.
#[derive(Debug)]
pub(super) struct Channel<S> {
    socket: S,
    #[cfg(feature = "tls")]
    session: Option<Box<Session>>,
}

impl<S: Read + Write> Channel<S> {
    /// `cluster`: the name of the cluster, or empty.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "all connections are plain"))]
    pub(super) fn new(socket: S, security: &Security, cluster: &str) -> Channel<S> {
        Channel {
            socket,
            #[cfg(feature = "tls")]
            session: security.session(cluster),
        }
    }

    pub(super) fn socket(&self) -> &S {
        &self.socket
    }

    pub(super) fn socket_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    pub(super) fn is_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.session.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Reads what the other side has sent. After a read with TLS, [`Channel::has_output`] may be true.
    pub(super) fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            return session.read(&mut self.socket, out);
        }
        self.socket.read(out)
    }

    /// Whether a read of `count` bytes into a buffer of `length` has emptied the socket.
    pub(super) fn is_drained(&self, count: usize, length: usize) -> bool {
        #[cfg(feature = "tls")]
        if let Some(session) = &self.session {
            return session.is_drained();
        }
        count < length
    }

    /// Accepts bytes. With TLS, some may wait for [`Channel::flush`].
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            return session.write_vectored(&mut self.socket, &[IoSlice::new(bytes)]);
        }
        self.socket.write(bytes)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            return session.flush(&mut self.socket);
        }
        Ok(())
    }

    /// Whether TLS has bytes for the other side.
    pub(super) fn has_output(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.session.as_ref().is_some_and(|session| session.has_output());
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Tells the other side that nothing follows. Without TLS, the end of the socket says so.
    pub(super) fn end(&mut self) {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            session.end();
            let _ = session.flush(&mut self.socket); // the connection may have failed already
        }
    }
}

#[cfg(test)]
impl<S> Channel<S> {
    /// The side of a node.
    pub(super) fn accept(socket: S, credentials: Option<&crate::tls::Credentials>) -> Channel<S> {
        let session = credentials.map(|credentials| Box::new(Session::accept(credentials)));
        Channel { socket, session }
    }
}

#[cfg(feature = "tools")]
impl Channel<TcpStream> {
    /// Completes the handshake on a socket that blocks.
    pub(super) fn shake_hands(&mut self) -> io::Result<()> {
        let Some(session) = &mut self.session else {
            return Ok(());
        };

        let mut scratch = vec![0; 16 << 10];
        while session.is_handshaking() {
            session.flush(&mut self.socket)?;
            // A read blocks, so our handshake messages must be flushed before each one. `OneRead` allows the session a
            // single read, and then returns `WouldBlock`, which leads back to the flush above.
            let mut socket = OneRead(Some(&mut self.socket));
            match session.read(&mut socket, &mut scratch) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && socket.0.is_none() => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    let _ = session.flush(&mut self.socket); // sends the TLS alert that tells the node why
                    return Err(error);
                }
                Ok(_) => return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected data from the node")),
            }
        }

        session.flush(&mut self.socket)
    }
}

/// Lets a session read a socket once.
#[cfg(feature = "tools")]
struct OneRead<'a>(Option<&'a mut TcpStream>);

#[cfg(feature = "tools")]
impl Read for OneRead<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.0.take() {
            Some(socket) => match socket.read(out) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
                read => read,
            },
            None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

/// Whether one side has refused the other, so that another dial is useless for now.
pub(super) fn is_refusal(error: &io::Error) -> bool {
    #[cfg(feature = "tls")]
    return Failure::of(error).is_some();
    #[cfg(not(feature = "tls"))]
    {
        let _ = error;
        false
    }
}
