//! One non-blocking socket, and what is known of its readiness.
//!
//! Readiness is edge-triggered: the poll reports once that a socket became readable or writable. So a socket is read
//! and written until it would block. If the budget of the turn ends before that, the next turn continues without
//! waiting. `readable` is false only after a read that left nothing unread ([`Transport::is_drained`]), or would have
//! blocked. The poll reports later bytes again, but not an end or error that it has reported before. After such a report,
//! the socket is read to its end.
//!
//! Not here: TLS (`transport`), and the bytes in memory ([`Buffers`]).

use super::transport::Transport;
use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use synod_client::tls::{SESSION_BYTES, Session};
use synod_engine::limits::TLS_TIMEOUT;
use synod_gateway::Transit;
use synod_gateway::buffers::{Buffers, Flush};
use synod_paxos::time::Time;
use synod_proto::name::Name;

/// The other machine counts as gone after this many retransmissions or window probes in a row, which take about 1.5 s. A
/// lost packet causes one, and Linux leaves a probe unanswered if it has just answered another.
const UNANSWERED_MAX: u8 = 3;

/// A connection of any role.
#[derive(Debug)]
pub(crate) struct Connection {
    transport: Transport,
    /// The first byte will show whether the other side speaks TLS.
    is_undecided: bool,
    /// When the TLS handshake began.
    tls_since: Time,
    remote: SocketAddr,
    readable: bool,
    writable: bool,
    /// The poll has reported an end or an error, which a read will return.
    is_ending: bool,
    /// When bytes last arrived.
    received_at: Time,
}

/// How a read ended.
#[derive(Debug)]
pub(crate) enum Fill {
    /// The socket has no more bytes for now; the poll will report new ones.
    Drained,
    /// The budget is used up; the socket may have more.
    Budget,
    /// The other side has closed its direction.
    End,
    /// The socket failed.
    Failed(io::Error),
}

impl Connection {
    /// A connection over `stream`, which is registered in the poll and not known to be ready.
    pub(crate) fn new(stream: TcpStream, remote: SocketAddr, now: Time) -> Connection {
        Connection {
            transport: Transport::new(stream),
            is_undecided: false,
            tls_since: now,
            remote,
            readable: false,
            writable: false,
            is_ending: false,
            received_at: now,
        }
    }

    /// The address of the other side.
    pub(crate) fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// The socket.
    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        self.transport.stream()
    }

    /// The other side decides whether the connection uses TLS, by its first byte ([`Connection::look_at_first_byte`]).
    pub(crate) fn let_choose(&mut self) {
        self.is_undecided = true;
    }

    /// Whether the other side has not shown yet if it speaks TLS.
    pub(crate) fn is_undecided(&self) -> bool {
        self.is_undecided
    }

    /// The first byte, which stays unread. `None`: there is none yet.
    pub(crate) fn look_at_first_byte(&mut self) -> Option<u8> {
        match self.transport.first_byte() {
            Ok(Some(first)) => Some(first),
            // The stream has ended. Report a byte that does not start TLS, so that the next read finds the end.
            Ok(None) => Some(0),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.readable = false;
                None
            }
            Err(_) => Some(0),
        }
    }

    /// Begins to use TLS, or goes on without it.
    pub(crate) fn decide(&mut self, tls: Option<Session>, now: Time) {
        self.is_undecided = false;
        if let Some(session) = tls {
            self.transport.start_tls(session);
            self.tls_since = now;
        }
    }

    /// When the TLS handshake must be complete.
    pub(crate) fn handshake_deadline(&self) -> Option<Time> {
        self.is_handshaking().then(|| self.tls_since + TLS_TIMEOUT)
    }

    /// The TLS session, if the connection uses TLS.
    pub(crate) fn tls(&self) -> Option<&Session> {
        self.transport.tls()
    }

    /// Whether the TLS handshake is under way.
    pub(crate) fn is_handshaking(&self) -> bool {
        self.tls().is_some_and(Session::is_handshaking)
    }

    /// The name in the certificate of the other side.
    pub(crate) fn peer_name(&self) -> Option<&Name> {
        self.tls().and_then(Session::peer)
    }

    /// Memory of TLS, without the output of the connection.
    pub(crate) fn tls_bytes(&self) -> usize {
        if self.tls().is_some() { SESSION_BYTES } else { 0 }
    }

    /// The poll has reported readiness. `ending`: the other side has closed its direction, or the socket failed.
    pub(crate) fn note_ready(&mut self, readable: bool, writable: bool, ending: bool) {
        self.readable |= readable;
        self.writable |= writable;
        self.is_ending |= ending;
    }

    /// Whether the socket may have bytes to read.
    pub(crate) fn may_read(&self) -> bool {
        self.readable
    }

    /// Whether the other side has closed its direction, or the socket failed.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// When bytes last arrived.
    pub(crate) fn received_at(&self) -> Time {
        self.received_at
    }

    /// Whether a writable socket must be flushed although no new output was queued: it was blocked, or TLS has bytes of its
    /// own to send.
    pub(crate) fn awaits_write(&self) -> bool {
        !self.writable || self.transport.has_output()
    }

    /// Whether there is output that the socket may accept.
    pub(crate) fn may_write(&self, buffers: &Buffers) -> bool {
        self.writable && (!buffers.output.is_empty() || self.transport.has_output())
    }

    /// Reads `budget` bytes at most, through `scratch`. Returns the number of bytes.
    pub(crate) fn fill(
        &mut self,
        buffers: &mut Buffers,
        now: Time,
        budget: usize,
        scratch: &mut [u8],
    ) -> (usize, Fill) {
        let was_handshaking = self.is_handshaking();
        let filled = self.read(buffers, now, budget, scratch);
        // Output may have waited for the end of the handshake, which no event reports.
        self.writable |= was_handshaking && !self.is_handshaking();
        filled
    }

    /// Reads up to `budget` bytes into `buffers`. Returns their number, and why reading has stopped.
    fn read(&mut self, buffers: &mut Buffers, now: Time, budget: usize, scratch: &mut [u8]) -> (usize, Fill) {
        let mut taken = 0;
        while taken < budget {
            let wanted = scratch.len().min(budget - taken);
            match self.transport.read(&mut scratch[..wanted]) {
                Ok(0) => return (taken, Fill::End),
                Ok(count) => {
                    taken += count;
                    self.received_at = now;
                    buffers.append(&scratch[..count]);
                    // Nothing is left to read, which saves the call that would return `WouldBlock`. But if the poll has
                    // reported an end or an error, reading goes on until it returns that.
                    if self.transport.is_drained(count, wanted) && !self.is_ending {
                        self.readable = false;
                        return (taken, Fill::Drained);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.readable = false;
                    return (taken, Fill::Drained);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return (taken, Fill::Failed(error)),
            }
        }
        (taken, Fill::Budget)
    }

    /// Writes output. Returns the number of written bytes.
    pub(crate) fn flush(&mut self, buffers: &mut Buffers, now: Time) -> io::Result<(usize, Flush)> {
        let encrypted_before = self.transport.encrypted_bytes();
        let (written, flush) = buffers.output.write_to(&mut self.transport)?;
        let has_progressed = written > 0 || self.transport.encrypted_bytes() > encrypted_before;
        buffers.note_flush(flush, has_progressed, now);
        self.writable &= flush != Flush::Blocked;
        Ok((written, flush))
    }

    /// Asks the system what has become of the written bytes. `None`: it does not tell.
    pub(crate) fn transit(&self) -> Option<Transit> {
        let queue = synod_platform::send_queue(self.transport.local().ok()?, self.remote)?;
        Some(if queue.bytes == 0 {
            Transit::Arrived
        } else if queue.unanswered < UNANSWERED_MAX {
            Transit::Pending
        } else {
            Transit::Unanswered
        })
    }

    /// Ends TLS before the connection is dropped.
    pub(crate) fn end_tls(&mut self) {
        self.transport.end_tls();
    }

    /// Closes the direction to the other side.
    pub(crate) fn shut_write(&mut self) {
        self.transport.shut_write();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net;
    use std::time::Duration;

    const SCRATCH: usize = 16 * 1024;

    fn pair() -> (Connection, net::TcpStream) {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let far = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, remote) = listener.accept().unwrap();
        near.set_nonblocking(true).unwrap();
        let mut connection = Connection::new(TcpStream::from_std(near), remote, Time::ZERO);
        connection.note_ready(true, true, false);
        (connection, far)
    }

    /// Waits until `bytes` are in the socket. For zero, waits for the end of the stream.
    fn wait_for_input(connection: &mut Connection, bytes: usize) {
        let mut peeked = vec![0; bytes.max(1)];
        while !connection.stream().peek(&mut peeked).is_ok_and(|count| count == bytes) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Reads repeatedly, because bytes sent over loopback may take a moment to arrive.
    fn fill_until(connection: &mut Connection, bytes: usize) {
        let mut buffers = Buffers::default();
        for _ in 0..1000 {
            if buffers.input.len() >= bytes {
                return;
            }
            connection.note_ready(true, false, false);
            connection.fill(&mut buffers, Time::ZERO, 1 << 20, &mut [0; SCRATCH]);
            std::thread::sleep(Duration::from_millis(1));
        }
        panic!("only {} of {bytes} bytes came", buffers.input.len());
    }

    #[test]
    fn a_read_ends_when_the_socket_has_no_more_or_at_its_budget() {
        let (mut connection, mut far) = pair();
        far.write_all(&vec![1; 100_000]).unwrap();
        fill_until(&mut connection, 100_000);
        let mut scratch = [0; SCRATCH];
        assert!(matches!(connection.fill(&mut Buffers::default(), Time::ZERO, 1, &mut scratch), (0, Fill::Drained)));
        assert!(!connection.may_read());
        far.write_all(&vec![2; 100_000]).unwrap();
        wait_for_input(&mut connection, 20_000 + 2 * SCRATCH);
        connection.note_ready(true, false, false);
        let (count, fill) = connection.fill(&mut Buffers::default(), Time::ZERO, 20_000, &mut scratch);
        assert!(matches!(fill, Fill::Budget), "{fill:?}");
        assert!(count == 20_000 && connection.may_read(), "{count}");
        drop(far);
    }

    #[test]
    fn a_socket_that_accepts_nothing_more_is_not_written_until_the_poll_reports_it() {
        let (mut connection, _far) = pair();
        let mut buffers = Buffers::default();
        buffers.output.push(vec![0; 64 << 20].into());
        while connection.flush(&mut buffers, Time::ZERO).unwrap().1 == Flush::Budget {}
        assert!(connection.awaits_write() && !connection.may_write(&buffers));
        let deadline = buffers.output_deadline().unwrap();
        connection.note_ready(false, true, false);
        let flushed = connection.flush(&mut buffers, Time::from_millis(8)).unwrap();
        assert_eq!((flushed, buffers.output_deadline()), ((0, Flush::Blocked), Some(deadline)));
    }

    #[test]
    fn the_end_of_the_stream_is_told() {
        let (mut connection, far) = pair();
        drop(far);
        wait_for_input(&mut connection, 0);
        assert!(matches!(connection.fill(&mut Buffers::default(), Time::ZERO, 100, &mut [0; SCRATCH]), (0, Fill::End)));
    }

    #[test]
    fn an_end_that_was_told_is_found_behind_the_last_bytes() {
        let (mut connection, mut far) = pair();
        far.write_all(b"bye").unwrap();
        drop(far);
        let mut poll = mio::Poll::new().unwrap();
        let mut events = mio::Events::with_capacity(1);
        poll.registry().register(connection.stream(), mio::Token(0), mio::Interest::READABLE).unwrap();
        while !events.iter().any(mio::event::Event::is_read_closed) {
            poll.poll(&mut events, None).unwrap();
        }
        connection.note_ready(true, false, true);
        let (count, fill) = connection.fill(&mut Buffers::default(), Time::ZERO, 100, &mut [0; SCRATCH]);
        assert!(count == 3 && matches!(fill, Fill::End), "{count} bytes, {fill:?}");
    }
}
