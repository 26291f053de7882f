//! One connection: a non-blocking socket with received bytes and unsent output.
//!
//! Readiness is edge-triggered: the poll reports once that a socket became readable or writable. So a socket is read
//! and written until it would block. If the budget of the turn ends before that, the next turn continues without
//! waiting. Invariants:
//! * `readable` is false only after a read that left nothing unread ([`Transport::is_drained`]), or would have blocked.
//!   The poll reports later bytes again, but not an end or error that it has reported before. After such a report, the
//!   socket is read to its end.
//! * All reads use one buffer of the loop, and a connection copies only the received bytes. So an idle connection holds
//!   at most its unfinished frame, and at most `KEPT_BYTES` for the next one.
//!
//! Not here: TLS (`transport`), frames (`wire::frame`), roles (`connections`), limits (`link`, `server`).

use super::limits::{FRAME_TIMEOUT, SLOW_READER_TIMEOUT};
use super::output::{Flush, Output};
use super::transport::Transport;
use bytes::{Bytes, BytesMut};
use mio::net::TcpStream;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use synod_client::tls::Session;
use synod_engine::limits::TLS_TIMEOUT;
use synod_paxos::time::Time;
use synod_proto::name::Name;
use synod_proto::wire::Frame;

/// The connection of a client keeps memory of this size for its next frame. Most requests fit, and need no allocation.
const KEPT_BYTES: usize = 512;

/// A connection of any role.
#[derive(Debug)]
pub struct Connection {
    transport: Transport,
    /// The first byte will show whether the other side speaks TLS.
    is_undecided: bool,
    /// When the TLS handshake began.
    tls_since: Time,
    remote: SocketAddr,
    /// Received bytes that were not processed yet.
    pub input: BytesMut,
    /// Memory that `input` keeps when it is empty: 0 or [`KEPT_BYTES`].
    kept_bytes: usize,
    /// `input` has more memory than `kept_bytes`.
    is_large: bool,
    output: Output,
    /// Frames taken from the input, and frames queued for sending.
    frames: (u64, u64),
    readable: bool,
    writable: bool,
    /// The poll has reported an end or an error, which a read will return.
    is_ending: bool,
    /// Missing bytes of the first frame in `input`; 0 if its length is not known.
    wanted: usize,
    /// Since when there is an unfinished frame.
    unfinished_since: Option<Time>,
    /// Since when the socket has accepted no byte of the waiting output.
    stuck_since: Option<Time>,
    /// When bytes last arrived.
    received_at: Time,
}

/// How a read ended.
#[derive(Debug)]
pub enum Fill {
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
    pub fn new(stream: TcpStream, remote: SocketAddr, now: Time) -> Connection {
        Connection {
            transport: Transport::new(stream),
            is_undecided: false,
            tls_since: now,
            remote,
            input: BytesMut::new(),
            kept_bytes: 0,
            is_large: false,
            output: Output::default(),
            frames: (0, 0),
            readable: false,
            writable: false,
            is_ending: false,
            wanted: 0,
            unfinished_since: None,
            stuck_since: None,
            received_at: now,
        }
    }

    /// The address of the other side.
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// The socket.
    pub fn stream(&mut self) -> &mut TcpStream {
        self.transport.stream()
    }

    /// The other side decides whether the connection uses TLS, by its first byte ([`Connection::look_at_first_byte`]).
    pub fn let_choose(&mut self) {
        self.is_undecided = true;
    }

    /// Whether the other side has not shown yet if it speaks TLS.
    pub fn is_undecided(&self) -> bool {
        self.is_undecided
    }

    /// The first byte, which stays unread. `None`: there is none yet.
    pub fn look_at_first_byte(&mut self) -> Option<u8> {
        match self.transport.first_byte() {
            Ok(Some(first)) => Some(first),
            // A read returns the end or the error.
            Ok(None) => Some(0),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.readable = false;
                None
            }
            Err(_) => Some(0),
        }
    }

    /// Begins to use TLS, or goes on without it.
    pub fn decide(&mut self, tls: Option<Session>, now: Time) {
        self.is_undecided = false;
        if let Some(session) = tls {
            self.transport.start_tls(session);
            self.tls_since = now;
        }
    }

    /// When the TLS handshake must be complete.
    pub fn handshake_deadline(&self) -> Option<Time> {
        self.is_handshaking().then(|| self.tls_since + TLS_TIMEOUT)
    }

    /// The TLS session, if the connection uses TLS.
    pub fn tls(&self) -> Option<&Session> {
        self.transport.tls()
    }

    /// Whether the TLS handshake is under way.
    pub fn is_handshaking(&self) -> bool {
        self.tls().is_some_and(Session::is_handshaking)
    }

    /// The name in the certificate of the other side.
    pub fn peer_name(&self) -> Option<&Name> {
        self.transport.peer_name()
    }

    /// Memory of TLS.
    pub fn tls_bytes(&self) -> usize {
        self.transport.tls_bytes()
    }

    /// Keeps memory for the next frame. This is for clients, whose requests are soon freed. Entries of peers stay in
    /// the cache of recent entries, and would hold more memory there than the cache counts.
    pub fn keep_input(&mut self) {
        self.kept_bytes = KEPT_BYTES;
    }

    /// The poll has reported readiness. `ending`: the other side has closed its direction, or the socket failed.
    pub fn note_ready(&mut self, readable: bool, writable: bool, ending: bool) {
        self.readable |= readable;
        self.writable |= writable;
        self.is_ending |= ending;
    }

    /// Whether the socket may have bytes to read.
    pub fn may_read(&self) -> bool {
        self.readable
    }

    /// Whether the other side has closed its direction, or the socket failed.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// When bytes last arrived.
    pub fn received_at(&self) -> Time {
        self.received_at
    }

    /// Bytes of unsent output.
    pub fn output_len(&self) -> usize {
        self.output.len()
    }

    /// Whether there is output that the socket may accept.
    pub fn may_write(&self) -> bool {
        self.writable && (!self.output.is_empty() || self.transport.has_output())
    }

    /// Queues bytes, and returns their number. [`Connection::flush`] writes them. To a peer, they are one frame.
    pub fn push(&mut self, bytes: Bytes) -> usize {
        self.frames.1 += 1;
        let count = bytes.len();
        self.output.push(bytes);
        count
    }

    /// Queues a copy of some bytes, and returns their number.
    pub fn push_copy(&mut self, bytes: &[u8]) -> usize {
        self.output.push_copy(bytes);
        bytes.len()
    }

    /// Queues a frame that only this connection sends, and returns its length.
    pub fn push_frame(&mut self, frame: &Frame, request_id: u64) -> usize {
        self.frames.1 += 1;
        self.output.push_frame(frame, request_id)
    }

    /// Reads about `budget` bytes at most into [`Connection::input`], through `scratch`. Returns the number of bytes.
    pub fn fill(&mut self, now: Time, budget: usize, scratch: &mut [u8]) -> (usize, Fill) {
        let was_handshaking = self.is_handshaking();
        let filled = self.read(now, budget, scratch);
        // Output may have waited for the end of the handshake, which no event reports.
        self.writable |= was_handshaking && !self.is_handshaking();
        filled
    }

    fn read(&mut self, now: Time, budget: usize, scratch: &mut [u8]) -> (usize, Fill) {
        let mut taken = 0;
        while taken < budget {
            match self.transport.read(scratch) {
                Ok(0) => return (taken, Fill::End),
                Ok(count) => {
                    taken += count;
                    self.received_at = now;
                    self.append(&scratch[..count]);
                    if self.transport.is_drained(count, scratch.len()) && !self.is_ending {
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

    fn append(&mut self, bytes: &[u8]) {
        // Memory for all of a long frame at once, so that its first bytes are not copied again with each read.
        self.input.reserve(bytes.len().max(self.wanted).max(self.kept_bytes));
        self.is_large |= self.input.capacity() > self.kept_bytes;
        self.input.extend_from_slice(bytes);
        self.wanted = self.wanted.saturating_sub(bytes.len());
    }

    /// All whole frames were processed. `needed`: missing bytes of the first frame, whose length was checked; 0 if it
    /// is not known. Starts or ends the deadline of an unfinished frame, and frees unused memory.
    pub fn settle(&mut self, now: Time, needed: usize) {
        self.wanted = needed;
        if self.input.is_empty() {
            self.unfinished_since = None;
            if std::mem::take(&mut self.is_large) {
                self.input = BytesMut::new();
            }
        } else if self.unfinished_since.is_none() {
            self.unfinished_since = Some(now);
        }
    }

    /// Missing bytes of the first frame in the input; 0 if its length is not known.
    pub fn missing(&self) -> usize {
        self.wanted
    }

    /// A whole frame was taken: the next one has a deadline of its own.
    pub fn frame_taken(&mut self) {
        self.frames.0 += 1;
        self.unfinished_since = None;
    }

    /// Number of the last frame taken from the input, from 1.
    pub fn last_frame_in(&self) -> u64 {
        self.frames.0
    }

    /// Number of the last frame queued for sending, from 1. The other side counts the same frames.
    pub fn last_frame_out(&self) -> u64 {
        self.frames.1
    }

    /// When the unfinished frame must be complete.
    pub fn frame_deadline(&self) -> Option<Time> {
        self.unfinished_since.map(|since| since + FRAME_TIMEOUT)
    }

    /// When the socket must have accepted some output.
    pub fn output_deadline(&self) -> Option<Time> {
        self.stuck_since.map(|since| since + SLOW_READER_TIMEOUT)
    }

    /// Writes output. Returns the number of written bytes.
    ///
    /// # Errors
    /// The error of the socket.
    pub fn flush(&mut self, now: Time) -> io::Result<(usize, Flush)> {
        let encrypted_before = self.transport.encrypted_bytes();
        let (written, flush) = self.output.write_to(&mut self.transport)?;
        let has_progressed = written > 0 || self.transport.encrypted_bytes() > encrypted_before;
        match flush {
            Flush::Empty => self.stuck_since = None,
            Flush::Blocked => {
                self.writable = false;
                if has_progressed || self.stuck_since.is_none() {
                    self.stuck_since = Some(now);
                }
            }
            Flush::Budget => self.stuck_since = Some(now),
        }
        Ok((written, flush))
    }

    /// Ends TLS before the connection is dropped.
    pub fn end_tls(&mut self) {
        self.transport.end_tls();
    }

    /// Closes the direction to the other side.
    pub fn shut_write(&mut self) {
        self.transport.shut_write();
    }

    /// Discards the input: a closing connection processes none.
    pub fn discard_input(&mut self) {
        self.input = BytesMut::new();
        self.wanted = 0;
        self.unfinished_since = None;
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

    /// Loopback delivers without our help, but not at once.
    fn fill_until(connection: &mut Connection, bytes: usize) {
        for _ in 0..1000 {
            if connection.input.len() >= bytes {
                return;
            }
            connection.note_ready(true, false, false);
            connection.fill(Time::ZERO, 1 << 20, &mut [0; SCRATCH]);
            std::thread::sleep(Duration::from_millis(1));
        }
        panic!("only {} of {bytes} bytes came", connection.input.len());
    }

    #[test]
    fn a_client_keeps_memory_for_a_small_frame_gives_a_large_one_back_and_a_peer_keeps_none() {
        let (mut connection, mut far) = pair();
        let mut take = |connection: &mut Connection, bytes: usize| {
            far.write_all(&vec![1; bytes]).unwrap();
            fill_until(connection, bytes);
            drop(connection.input.split_to(bytes).freeze());
            connection.settle(Time::ZERO, 0);
            connection.input.capacity()
        };
        assert_eq!(take(&mut connection, 100), 0, "nobody has said that it keeps any");
        connection.keep_input();
        assert_eq!(take(&mut connection, 100), KEPT_BYTES - 100);
        let place = connection.input.as_ptr();
        assert_eq!(take(&mut connection, 200), KEPT_BYTES - 200);
        assert_eq!(
            connection.input.as_ptr(),
            place.wrapping_add(100),
            "the same memory from its beginning"
        );
        assert_eq!(take(&mut connection, KEPT_BYTES + 1), 0);
        assert_eq!(take(&mut connection, 100), KEPT_BYTES - 100);
    }

    #[test]
    fn a_read_ends_when_the_socket_has_no_more_or_at_its_budget() {
        let (mut connection, mut far) = pair();
        far.write_all(&vec![1; 100_000]).unwrap();
        fill_until(&mut connection, 100_000);
        let mut scratch = [0; SCRATCH];
        assert!(matches!(
            connection.fill(Time::ZERO, 1, &mut scratch),
            (0, Fill::Drained)
        ));
        assert!(!connection.may_read());
        far.write_all(&vec![2; 100_000]).unwrap();
        std::thread::sleep(Duration::from_millis(20));
        connection.note_ready(true, false, false);
        let (count, fill) = connection.fill(Time::ZERO, 20_000, &mut scratch);
        assert!(matches!(fill, Fill::Budget), "{fill:?}");
        assert!((20_000..20_000 + SCRATCH).contains(&count) && connection.may_read());
        drop(far);
    }

    #[test]
    fn an_unfinished_frame_and_a_reader_that_stands_still_have_deadlines() {
        let (mut connection, mut far) = pair();
        far.write_all(b"abc").unwrap();
        fill_until(&mut connection, 3);
        connection.settle(Time::from_millis(5), 10);
        connection.settle(Time::from_millis(9), 10);
        assert_eq!(connection.frame_deadline(), Some(Time::from_millis(5) + FRAME_TIMEOUT));
        connection.discard_input();
        assert_eq!(connection.frame_deadline(), None);

        connection.push(Bytes::from(vec![0; 64 << 20]));
        while connection.flush(Time::from_millis(7)).unwrap().1 == Flush::Budget {}
        assert_eq!(
            connection.output_deadline(),
            Some(Time::from_millis(7) + SLOW_READER_TIMEOUT)
        );
        connection.note_ready(false, true, false);
        assert_eq!(connection.flush(Time::from_millis(8)).unwrap(), (0, Flush::Blocked));
        assert_eq!(
            connection.output_deadline(),
            Some(Time::from_millis(7) + SLOW_READER_TIMEOUT)
        );
    }

    #[test]
    fn the_end_of_the_stream_is_told() {
        let (mut connection, far) = pair();
        drop(far);
        std::thread::sleep(Duration::from_millis(20));
        assert!(matches!(
            connection.fill(Time::ZERO, 100, &mut [0; SCRATCH]),
            (0, Fill::End)
        ));
    }

    #[test]
    fn an_end_that_was_told_is_found_behind_the_last_bytes() {
        let (mut connection, mut far) = pair();
        far.write_all(b"bye").unwrap();
        drop(far);
        std::thread::sleep(Duration::from_millis(20));
        connection.note_ready(true, false, true);
        let (count, fill) = connection.fill(Time::ZERO, 100, &mut [0; SCRATCH]);
        assert!(count == 3 && matches!(fill, Fill::End), "{count} bytes, {fill:?}");
    }
}
