//! A blocking connection to a named address, for tools.

use super::channel::{Channel, is_refusal};
use super::names::spawn;
use super::security::Security;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Longest reply to `auth`.
const REPLY_BYTES_MAX: usize = 4 * 1024;

/// Connects to the first address of the name that answers. `timeout` applies to each dial, and to every later read and
/// write.
pub fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in look_up(address, timeout)? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// A blocking connection, with or without TLS.
#[derive(Debug)]
pub struct Stream(Channel<TcpStream>);

impl Stream {
    /// As [`dial`], with TLS if `security` has it. Its handshake has succeeded on this side. The node may still refuse the
    /// certificate of the user: then the first read fails, and [`Stream::is_refusal`] recognises the error.
    ///
    /// # Errors
    /// As [`dial`], and why one side does not accept the other.
    pub fn dial(address: &str, timeout: Duration, security: &Security) -> io::Result<Stream> {
        let mut channel = Channel::new(dial(address, timeout)?, security, "");
        channel.shake_hands()?;
        Ok(Stream(channel))
    }

    /// Like [`Stream::dial`], but connects to a debug port, and authenticates with the secret of `security`, if any.
    ///
    /// # Errors
    /// As [`Stream::dial`], or the node does not know the user (`PermissionDenied`).
    pub fn dial_debug(address: &str, timeout: Duration, security: &Security) -> io::Result<Stream> {
        let mut stream = Stream::dial(address, timeout, security)?;
        let Some(secret) = security.secret() else {
            return Ok(stream);
        };
        stream.write_all(format!("auth {}\n", secret.text()).as_bytes())?;
        stream.flush()?;

        // Read byte by byte: what follows the line belongs to the caller.
        let mut reply = Vec::new();
        let mut byte = [0];
        while reply.len() < REPLY_BYTES_MAX && stream.read(&mut byte)? == 1 && byte != *b"\n" {
            reply.push(byte[0]);
        }

        if let Some(refusal) = reply.strip_prefix(b"ERR ") {
            let words = String::from_utf8_lossy(refusal);
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, words));
        }
        Ok(stream)
    }

    /// Whether the other side has refused this one, and so has read nothing of what was sent.
    pub fn is_refusal(error: &io::Error) -> bool {
        is_refusal(error)
    }

    /// Longest wait of a read.
    pub fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.0.socket().set_read_timeout(Some(timeout))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[cfg(test)]
impl Stream {
    /// The side of a node.
    pub(super) fn accept(socket: TcpStream, credentials: Option<&crate::tls::Credentials>) -> Stream {
        Stream(Channel::accept(socket, credentials))
    }
}

impl Read for Stream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        read_within_timeout(&mut self.0, Channel::socket, |channel| channel.read(out))
    }
}

/// Repeats an interrupted `read` for the rest of the socket's timeout. Any signal interrupts a read that has a timeout,
/// and so does stopping and continuing the process.
fn read_within_timeout<S>(
    source: &mut S,
    socket: fn(&S) -> &TcpStream,
    mut read: impl FnMut(&mut S) -> io::Result<usize>,
) -> io::Result<usize> {
    let is_interrupted =
        |result: &io::Result<usize>| result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted);
    #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
    let began = Instant::now();
    let mut result = read(source);
    if !is_interrupted(&result) {
        return result;
    }

    let timeout = socket(source).read_timeout()?;
    while is_interrupted(&result) {
        let left = timeout.map(|timeout| timeout.saturating_sub(began.elapsed()));
        // Even after the deadline there is one more read: the answer may have arrived while the process was stopped.
        socket(source).set_read_timeout(left.map(|left| left.max(Duration::from_micros(1))))?;
        result = read(source);
        if is_interrupted(&result) && left == Some(Duration::ZERO) {
            result = Err(io::ErrorKind::WouldBlock.into());
        }
    }

    socket(source).set_read_timeout(timeout)?;
    result
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Looks up `HOST:PORT`, for at most `timeout`.
///
/// # Errors
/// The name has no address, or the name server is silent (`TimedOut`).
pub fn look_up(name: &str, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
    #[cfg(test)] // `A+B` is a name with two addresses
    if let Ok(addresses) = name.split('+').map(str::parse).collect() {
        return Ok(addresses);
    }
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }

    // The system's resolver blocks and takes no timeout, so it runs on another thread.
    let (sender, receiver) = mpsc::channel();
    spawn(name, move |_, addresses| {
        let _ = sender.send(addresses); // fails after the timeout, when nobody waits any more
    })?;
    match receiver.recv_timeout(timeout) {
        Ok(addresses) => addresses.map_err(io::Error::other),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the name server did not answer in time")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    const TIMEOUT: Duration = Duration::from_millis(40);

    /// Reads with a first read that takes `pause` and is interrupted. The later ones end with `later`.
    fn interrupted_read(pause: Duration, later: Result<usize, io::ErrorKind>) -> Result<usize, io::ErrorKind> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = dial(&listener.local_addr().unwrap().to_string(), Duration::from_secs(30)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();

        let mut reads = 0;
        let result = read_within_timeout(
            &mut socket,
            |socket| socket,
            |_| {
                reads += 1;
                assert!(reads < 100, "the timeout never ends");
                std::thread::sleep(pause);
                Ok(if reads == 1 { Err(io::ErrorKind::Interrupted) } else { later }?)
            },
        );
        assert_eq!(socket.read_timeout().unwrap(), Some(TIMEOUT));
        result.map_err(|error| error.kind())
    }

    #[test]
    fn interruptions_do_not_restart_the_timeout() {
        assert_eq!(interrupted_read(TIMEOUT / 4, Err(io::ErrorKind::Interrupted)), Err(io::ErrorKind::WouldBlock));
    }

    #[test]
    fn answer_during_a_long_stop_is_read() {
        assert_eq!(interrupted_read(2 * TIMEOUT, Ok(7)), Ok(7));
    }
}
