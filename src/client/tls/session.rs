//! TLS over any non-blocking socket, as one side of one connection.
//!
//! The owner of the socket reads and writes through the session, and treats it as a socket with three differences:
//! * A read may leave bytes of the socket unread, or decrypted ones here, although it returned less than the buffer
//!   holds ([`Session::is_drained`]).
//! * A write may leave encrypted bytes here after it accepted everything. [`Session::flush`] writes them.
//! * A read can have something to write: the answers of the handshake, or the alert that explains a failure
//!   ([`Session::has_output`]).

use super::credentials::Credentials;
use super::failure::Failure;
use super::validity::{ChainPosition, Validity};
use super::verify::{Expected, name_in};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, ClientConnection, Connection, Error, ServerConnection};
use std::fmt::{self, Debug, Formatter};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod_proto::name::{Name, Who};
use webpki::EndEntityCert;

/// Approximate memory of a session that waits for bytes.
pub const SESSION_BYTES: usize = 16 * 1024;
/// Most bytes that a session encrypts before the socket has accepted them.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// Size of a read that completes a handshake. It is less than `rustls` keeps of decrypted bytes.
const HANDSHAKE_READ_BYTES: usize = 4 * 1024;

/// One side of a TLS connection.
pub struct Session {
    tls: Connection,
    credentials: Credentials,
    /// Who must answer a dial. `None`: the connection was accepted.
    expected: Option<Expected>,
    peer: Option<Name>,
    /// The last read of the socket returned fewer bytes than requested.
    is_socket_drained: bool,
    /// Decrypted bytes may be left from the last read.
    has_rest: bool,
    /// TLS has failed, or this side has ended it. What still arrives is discarded: `rustls` must not see it.
    is_over: bool,
    sent: u64,
}

impl Session {
    /// The side that dialled. Only `expected` may answer.
    pub fn dial(credentials: &Credentials, expected: Expected) -> Session {
        // The name is not sent and not checked: `Expected` has the one that counts.
        let name = ServerName::try_from("synod").expect("it is a host name");
        let config = credentials.to_dial(expected.clone());
        let tls = ClientConnection::new(config, name).expect("the configuration is complete");
        Session::new(tls.into(), credentials, Some(expected))
    }

    /// The side that accepted the connection. It asks for a certificate, and takes a connection without one:
    /// [`Session::peer`] tells.
    pub fn accept(credentials: &Credentials) -> Session {
        Session::accept_with(credentials, false)
    }

    /// Accepts a connection from a third-party client, which may know only TLS 1.2.
    pub fn accept_old(credentials: &Credentials) -> Session {
        Session::accept_with(credentials, true)
    }

    fn accept_with(credentials: &Credentials, is_old_welcome: bool) -> Session {
        let config = credentials.to_accept(is_old_welcome);
        let tls = ServerConnection::new(config).expect("the configuration is complete");
        Session::new(tls.into(), credentials, None)
    }

    fn new(mut tls: Connection, credentials: &Credentials, expected: Option<Expected>) -> Session {
        tls.set_buffer_limit(Some(OUTPUT_BYTES_MAX));
        Session {
            tls,
            credentials: credentials.clone(),
            expected,
            peer: None,
            is_socket_drained: false,
            has_rest: false,
            is_over: false,
            sent: 0,
        }
    }

    /// Carries out the whole handshake over a socket that blocks. Such a socket needs it before the first read, which
    /// would wait for bytes that the other side sends only after an answer.
    ///
    /// # Errors
    /// The error of the socket, or a [`Failure`], after its alert was sent.
    pub fn complete_handshake(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        while self.is_handshaking() {
            self.flush(socket)?;
            let mut encrypted = [0; HANDSHAKE_READ_BYTES];
            let count = match self.read_encrypted(socket, &mut encrypted) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => read?,
            };
            if let Err(error) = self.decrypt(&encrypted[..count], &mut []) {
                let _ = self.flush(socket); // the first error is the cause
                return Err(error);
            }
        }

        self.flush(socket)
    }

    /// Who the other side is. `None` before the end of the handshake, and if it has no certificate.
    pub fn peer(&self) -> Option<&Name> {
        self.peer.as_ref()
    }

    /// The first moment after `after` at which a certificate that a user has shown is expired. `None`: there is none, or
    /// the other side is not a user.
    pub fn next_expiry(&self, after: SystemTime) -> Option<SystemTime> {
        if !matches!(self.peer()?.who, Who::User(_)) {
            return None;
        }
        let shown = self.tls.peer_certificates()?.iter();
        let dates = shown.filter_map(|certificate| Validity::of(certificate, ChainPosition::Leaf));
        let expiries = dates.map(|dates| dates.until + Duration::from_secs(1));
        expiries.filter(|at| *at > after).min()
    }

    /// Whether these credentials, which may be newer than the handshake, accept the other side at `date`.
    pub fn check_again(&self, credentials: &Credentials, date: SystemTime) -> Result<(), Failure> {
        let shown = self.tls.peer_certificates().and_then(<[_]>::split_first);
        let Some((certificate, intermediates)) = shown else {
            return Ok(());
        };
        let now = UnixTime::since_unix_epoch(date.duration_since(UNIX_EPOCH).unwrap_or_default());
        let checked = credentials.check(self.expected.as_ref(), certificate, intermediates, now);
        checked.map_err(|error| Failure::new(&error, credentials.ca_file(), false))
    }

    /// Whether the handshake is not complete. Bytes that are written now leave when it is.
    pub fn is_handshaking(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Whether the last read emptied both the socket and this session, so that only new bytes can bring more.
    pub fn is_drained(&self) -> bool {
        self.is_socket_drained && !self.has_rest
    }

    /// Encrypted bytes that the socket has accepted.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Whether encrypted bytes wait for [`Session::flush`].
    pub fn has_output(&self) -> bool {
        self.tls.wants_write()
    }

    /// Reads decrypted bytes. Returns 0 after the other side has ended TLS. The end of the socket before that is an
    /// error, because anybody on the way could cause it.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`], the error of the socket, or a [`Failure`]. An alert for the other side then waits for
    /// [`Session::flush`].
    pub fn read(&mut self, socket: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
        if self.is_over {
            return discard(socket, out);
        }

        loop {
            match self.tls.reader().read(out) {
                Ok(count) => {
                    self.has_rest = count == out.len();
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            let count = self.receive(socket, out)?;
            if count > 0 {
                return Ok(count);
            }
        }
    }

    /// Reads the socket once, and decrypts what came. Encrypted bytes come into the second half of `out`, decrypted ones
    /// leave in the first. They fit, except for the beginning of a record that came before, which `rustls` keeps.
    fn receive(&mut self, socket: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
        let (plain, encrypted) = out.split_at_mut(out.len() / 2);
        let count = self.read_encrypted(socket, encrypted)?;
        self.decrypt(&encrypted[..count], plain)
    }

    fn read_encrypted(&mut self, socket: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
        let count = socket.read(out)?;
        self.is_socket_drained = count < out.len();
        if count > 0 {
            return Ok(count);
        }

        let when = if self.is_handshaking() {
            "during the TLS handshake"
        } else {
            "without a TLS close_notify"
        };
        let why = format!("the other side closed the connection {when}");
        Err(io::Error::new(ErrorKind::UnexpectedEof, why))
    }

    fn decrypt(&mut self, mut encrypted: &[u8], out: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while !encrypted.is_empty() && self.tls.read_tls(&mut encrypted)? > 0 {
            self.process()?;
            filled += match self.tls.reader().read(&mut out[filled..]) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                Err(error) => return Err(error),
            };
        }
        self.has_rest = filled == out.len();
        Ok(filled)
    }

    /// Lets `rustls` process the received bytes, and notes the other side's name when the handshake completes.
    fn process(&mut self) -> io::Result<()> {
        let was_handshaking = self.is_handshaking();
        if let Err(error) = self.tls.process_new_packets() {
            self.is_over = true;
            // These alerts are no refusal, so they are an ordinary I/O error: the other side may be restarting, or may
            // have waited for too long.
            if let Error::AlertReceived(AlertDescription::CloseNotify | AlertDescription::UserCanceled) = error {
                return Err(io::Error::new(ErrorKind::ConnectionAborted, "the other side ended TLS"));
            }
            return Err(Failure::new(&error, self.credentials.ca_file(), was_handshaking).into());
        }

        if was_handshaking && !self.is_handshaking() {
            let certificate = self.tls.peer_certificates().and_then(<[_]>::first);
            let certificate = certificate.and_then(|certificate| EndEntityCert::try_from(certificate).ok());
            self.peer = certificate.and_then(|certificate| name_in(&certificate).ok()); // the handshake has verified it
        }
        Ok(())
    }

    /// Encrypts bytes, and writes as much as the socket accepts. Returns how many were encrypted, which is never 0.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if nothing was encrypted because earlier bytes wait, or the error of the socket.
    pub fn write_vectored(&mut self, socket: &mut impl Write, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        let count = self.tls.writer().write_vectored(pieces)?;
        if count == 0 && pieces.iter().any(|piece| !piece.is_empty()) {
            return Err(ErrorKind::WouldBlock.into()); // until the end of the handshake
        }
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(count),
        }
    }

    /// Writes encrypted bytes that wait.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] while some are left, or the error of the socket.
    pub fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.has_output() {
            match self.tls.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.sent += count as u64,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ends TLS in this direction, before the socket is closed. [`Session::flush`] sends the end.
    pub fn end(&mut self) {
        self.tls.send_close_notify();
        self.is_over = true;
    }
}

/// Reads what arrives after a failure. If it stayed unread, closing the socket would reset the connection, and the other
/// side might lose the alert.
fn discard(socket: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
    match socket.read(out)? {
        0 => Ok(0),
        _ => Err(ErrorKind::WouldBlock.into()),
    }
}

impl Debug for Session {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("peer", &self.peer).field("is_handshaking", &self.is_handshaking()).finish()
    }
}
