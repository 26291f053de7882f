//! The output queue of one connection: byte strings, written with as few calls as possible.
//!
//! Shared frames are queued as [`Bytes`], so a frame for several peers is in memory once. Other frames are encoded
//! directly into a buffer at the end of the queue, so many small answers become one piece. The queue has no limit of
//! its own: the caller checks [`Output::len`] against the limit of its kind of connection (`limits`).

use crate::limits::WRITE_BUDGET_BYTES;
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};
use synod_proto::heap;
use synod_proto::wire::{Frame, frame};

/// Limit for the number of pieces in one vectored write.
const SLICES_PER_WRITE: usize = 64;
/// Limit for written bytes that stay in memory because they share a piece with unwritten ones.
const SPENT_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the buffer that an idle connection keeps. An HTTP response with a short value fits, with its head.
const TAIL_BYTES_KEPT: usize = 1024;
/// A longer buffer becomes a piece before more is appended. It would otherwise double, and its spare half is not counted.
const TAIL_BYTES_MAX: usize = 64 * 1024;

/// Bytes that wait to be written to one connection.
#[derive(Debug, Default)]
pub struct Output {
    pieces: VecDeque<Bytes>,
    /// Follows the pieces. None of it is written yet.
    tail: Vec<u8>,
    /// Size of everything that waits.
    bytes: usize,
    /// Written bytes of the first piece, which are still in memory.
    spent: usize,
    /// Bytes that were ever written.
    written: u64,
}

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// The queue is empty.
    Empty,
    /// The socket accepts no more bytes now. The poll reports when it does.
    Blocked,
    /// The budget of this turn is used up. The socket may accept more.
    Budget,
}

impl Output {
    /// Number of waiting bytes.
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Bytes that were ever queued.
    pub(crate) fn total(&self) -> u64 {
        self.written + self.bytes as u64
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Appends a piece.
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.seal(0);
            self.pieces.push_back(piece);
        }
    }

    /// Appends several pieces.
    pub fn push_all(&mut self, pieces: impl IntoIterator<Item = Bytes>) {
        for piece in pieces {
            self.push(piece);
        }
    }

    /// Appends a copy of some bytes.
    pub(crate) fn push_copy(&mut self, bytes: &[u8]) {
        self.push_with(|out| out.extend_from_slice(bytes));
    }

    /// Appends a frame.
    pub fn push_frame(&mut self, frame: &Frame, request_id: u64) {
        self.push_with(|out| frame::encode(frame, request_id, out));
    }

    /// Appends what `append` adds to the end of a buffer.
    pub(crate) fn push_with(&mut self, append: impl FnOnce(&mut Vec<u8>)) {
        if self.tail.len() > TAIL_BYTES_MAX {
            self.seal(0);
        }
        let before = self.tail.len();
        append(&mut self.tail);
        self.bytes += self.tail.len() - before;
    }

    /// Turns the tail into a piece, whose first `written` bytes are written already.
    fn seal(&mut self, written: usize) {
        if written < self.tail.len() {
            heap::trim(&mut self.tail);
            let mut piece = Bytes::from(std::mem::take(&mut self.tail));
            piece.advance(written);
            if self.pieces.is_empty() {
                self.spent = written;
            }
            self.pieces.push_back(piece);
        } else {
            self.tail.clear();
            self.tail.shrink_to(TAIL_BYTES_KEPT);
        }
    }

    /// Writes until the queue is empty, the socket would block, or the budget of the turn is used up. Returns the
    /// number of written bytes.
    ///
    /// # Errors
    /// The error of the socket, if this call wrote nothing. The connection is unusable then. An error after some bytes
    /// were written is reported as [`Flush::Budget`], so that these bytes are counted; the next call returns the error.
    pub fn write_to(&mut self, socket: &mut impl Write) -> io::Result<(usize, Flush)> {
        let mut written = 0;
        while !self.is_empty() {
            if written >= WRITE_BUDGET_BYTES {
                return Ok((written, Flush::Budget));
            }

            match self.write_once(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.advance(count);
                    written += count;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.free_spent();
                    return Ok((written, Flush::Blocked));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) if written > 0 => return Ok((written, Flush::Budget)),
                Err(error) => return Err(error),
            }
        }

        let pieces = self.pieces.len();
        let tail = self.tail.len();
        assert!(
            pieces + tail == 0,
            "totals-match-contents: {pieces} pieces and {tail} bytes of output are not counted"
        );

        // An encrypted connection may have accepted bytes that its socket has not.
        match socket.flush() {
            Ok(()) => Ok((written, Flush::Empty)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok((written, Flush::Blocked)),
            Err(_) if written > 0 => Ok((written, Flush::Budget)),
            Err(error) => Err(error),
        }
    }

    /// Offers the waiting bytes to the socket. Most turns leave one piece for a connection, and then a plain write is
    /// faster than a vectored one.
    fn write_once(&self, socket: &mut impl Write) -> io::Result<usize> {
        match self.pieces.front() {
            None => return socket.write(&self.tail),
            Some(piece) if self.pieces.len() == 1 && self.tail.is_empty() => return socket.write(piece),
            Some(_) => {}
        }

        let mut slices = [IoSlice::new(&[]); SLICES_PER_WRITE];
        let pieces = self.pieces.iter().map(|piece| &piece[..]);
        let mut used = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces.chain([&self.tail[..]])) {
            *slice = IoSlice::new(piece);
            used += 1;
        }
        socket.write_vectored(&slices[..used])
    }

    /// Removes `count` written bytes from the front of the queue.
    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        self.written += count as u64;

        while count > 0 {
            let Some(front) = self.pieces.front_mut() else {
                // All pieces are written, so the remaining bytes were written from the tail.
                return self.seal(count);
            };
            let taken = count.min(front.len());
            front.advance(taken);
            self.spent += taken;
            count -= taken;
            if front.is_empty() {
                self.pieces.pop_front();
                self.spent = 0;
            }
        }
    }

    /// Copies the rest of a piece that is mostly written, so that the queue of a slow reader takes little more memory
    /// than [`Output::len`] bytes.
    fn free_spent(&mut self) {
        if let Some(front) = self.pieces.front_mut()
            && self.spent >= SPENT_BYTES_MAX.max(front.len())
            && front.is_unique()
        {
            *front = Bytes::copy_from_slice(front);
            self.spent = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A socket that accepts `each` bytes in a call and blocks after `calls` calls.
    struct Narrow {
        each: usize,
        calls: usize,
        taken: Vec<u8>,
    }

    impl Write for Narrow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.calls == 0 {
                return Err(ErrorKind::WouldBlock.into());
            }
            self.calls -= 1;
            let count = self.each.min(bytes.len());
            self.taken.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn pieces_leave_in_order_whatever_the_socket_takes() {
        for each in 1..=7 {
            let mut output = Output::default();
            for piece in ["ab", "", "cde", "f", "ghijk"] {
                output.push(Bytes::from_static(piece.as_bytes()));
            }
            assert_eq!(output.len(), 11);
            let mut socket = Narrow { each, calls: 2, taken: Vec::new() };
            let (first, flush) = output.write_to(&mut socket).unwrap();
            assert_eq!((flush, output.len()), (Flush::Blocked, 11 - first), "each={each}");
            socket.calls = 100;
            assert_eq!(output.write_to(&mut socket).unwrap().1, Flush::Empty);
            assert_eq!(socket.taken, b"abcdefghijk");
            assert!(output.is_empty());
        }
    }

    #[test]
    fn frames_leave_in_order_with_shared_pieces_whatever_the_socket_takes() {
        let frame = |nonce| Frame::Ping { nonce };
        let shared = |nonce| frame::encode_to_bytes(&frame(nonce), 0);
        for each in 1..=50 {
            let mut output = Output::default();
            output.push_frame(&frame(1), 0);
            output.push_frame(&frame(2), 0);
            output.push(shared(3));
            output.push_frame(&frame(4), 0);
            assert_eq!(output.len(), 4 * shared(4).len());
            let mut socket = Narrow { each, calls: 3, taken: Vec::new() };
            output.write_to(&mut socket).unwrap();
            output.push_frame(&frame(5), 0);
            socket.calls = 1000;
            assert_eq!(output.write_to(&mut socket).unwrap().1, Flush::Empty, "each={each}");
            assert_eq!(socket.taken, (1..=5).flat_map(shared).collect::<Vec<u8>>(), "each={each}");
        }
    }

    #[test]
    fn unread_small_replies_take_little_more_memory_than_is_counted() {
        let mut output = Output::default();
        for _ in 0..1_100 {
            output.push_copy(&[7; 1_000]);
        }
        let pieces = output.pieces.drain(..).map(|piece| piece.try_into_mut().unwrap().capacity());
        let allocated = pieces.sum::<usize>() + output.tail.capacity();
        assert!(allocated < 1_300_000, "{allocated}");
    }

    #[test]
    fn what_went_before_a_failure_is_told() {
        /// Takes two bytes, and is gone.
        struct Gone(bool);
        impl Write for Gone {
            fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
                if std::mem::replace(&mut self.0, true) {
                    return Err(ErrorKind::BrokenPipe.into());
                }
                Ok(2)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut output = Output::default();
        output.push(Bytes::from_static(b"abcde"));
        let mut socket = Gone(false);
        assert_eq!(output.write_to(&mut socket).unwrap(), (2, Flush::Budget));
        assert_eq!(output.len(), 3);
        let error = output.write_to(&mut socket).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::BrokenPipe);
    }

    #[test]
    fn a_long_queue_leaves_the_turn_when_its_budget_is_used_up() {
        let mut output = Output::default();
        let piece = Bytes::from(vec![7; 1 << 20]);
        for _ in 0..6 {
            output.push(piece.clone());
        }
        let mut socket = Narrow { each: 1 << 20, calls: 100, taken: Vec::new() };
        assert_eq!(output.write_to(&mut socket).unwrap(), (WRITE_BUDGET_BYTES, Flush::Budget));
        assert_eq!(output.len(), (6 << 20) - WRITE_BUDGET_BYTES);
    }
}
