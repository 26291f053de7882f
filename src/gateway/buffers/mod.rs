//! The bytes of one connection that wait in memory, and the deadlines that keep them from waiting for ever.
//!
//! The owner of the socket appends what it reads, and writes what is queued. It reads through one buffer for all
//! connections, so an idle connection holds only its unfinished request, or at most `KEPT_BYTES` for the next one.

mod output;

pub use output::{Flush, Output};

use crate::limits::{FRAME_PROGRESS_BYTES, FRAME_TIMEOUT, SLOW_READER_TIMEOUT, TYPED_BYTES_MAX};
use bytes::BytesMut;
use synod_paxos::time::Time;

/// Most requests fit into this size, and then need no allocation.
const KEPT_BYTES: usize = 512;

/// Unprocessed input and unsent output.
#[derive(Debug, Default)]
pub struct Buffers {
    /// Received bytes that were not processed yet.
    pub input: BytesMut,
    /// Bytes that the protocol has removed from `input` for a request that has not begun to run.
    pub parsed_bytes: usize,
    /// Bytes to write.
    pub output: Output,
    /// Memory that `input` keeps when it is empty: 0 or [`KEPT_BYTES`].
    kept_bytes: usize,
    /// Size of the block that `input` lies in, including the bytes that were taken from its start.
    allocated_bytes: usize,
    /// Missing bytes of the first request in `input`; 0 if its length is not known.
    missing: usize,
    /// Since when a request has been incomplete, or has last made progress.
    unfinished_since: Option<Time>,
    /// Bytes that had been received then.
    unfinished_at: u64,
    /// Bytes that had been received when no request was unfinished for the last time.
    begun_at: u64,
    /// Since when the node has not read the socket for lack of memory.
    suspended_since: Option<Time>,
    /// Bytes that were ever appended.
    received: u64,
    /// Since when the socket has accepted none of the waiting output.
    pub(crate) stuck_since: Option<Time>,
}

impl Buffers {
    /// Keeps memory for the next request.
    pub fn keep_input(&mut self) {
        self.kept_bytes = KEPT_BYTES;
    }

    /// Appends received bytes.
    pub fn append(&mut self, bytes: &[u8]) {
        if self.input.is_empty() {
            self.unfinished_since = None; // each word of a Redis command has a deadline of its own
            if self.parsed_bytes == 0 {
                self.begun_at = self.received;
            }
        }

        // Reserve all of a long frame at once, so that its first bytes are not copied again with each read.
        let expected = if self.missing > 0 { self.missing } else { self.kept_bytes };
        self.input.reserve(bytes.len().max(expected));
        self.allocated_bytes = self.allocated_bytes.max(self.input.capacity());

        self.input.extend_from_slice(bytes);
        self.missing = self.missing.saturating_sub(bytes.len());
        self.received += bytes.len() as u64;
    }

    /// The position of the end of the input among all bytes of the connection.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Called when all complete requests were processed. `missing`: the rest of the next one, whose length was checked; 0
    /// if it is not known. Starts or ends the deadline of an unfinished request, and frees unused memory.
    pub fn end_read(&mut self, now: Time, missing: usize) {
        self.missing = missing;
        self.free_spent_input();
        if self.held_bytes() == 0 {
            self.unfinished_since = None;
        } else if self.unfinished_since.is_none() || self.received - self.unfinished_at >= FRAME_PROGRESS_BYTES as u64 {
            self.unfinished_since = Some(now);
            self.unfinished_at = self.received;
        }
    }

    /// Moves the input out of a large block of which it is the smaller part, so that a few bytes do not keep that block.
    pub(crate) fn free_spent_input(&mut self) {
        if self.is_large() && self.allocated_bytes >= self.input.capacity() + self.input.len() {
            self.input = BytesMut::from(&self.input[..]);
            self.allocated_bytes = self.input.capacity();
        }
    }

    fn is_large(&self) -> bool {
        self.allocated_bytes > self.kept_bytes
    }

    /// Received bytes of the requests that have not begun to run.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.input.len() + self.parsed_bytes
    }

    /// Memory of a large input block that holds no input. Most of it waits for the rest of a request.
    pub(crate) fn unused_bytes(&self) -> usize {
        if self.is_large() {
            self.allocated_bytes.saturating_sub(self.input.len())
        } else {
            0
        }
    }

    /// Whether the rest of the unfinished request is known, and needs no further memory.
    pub(crate) fn has_space_for_rest(&self) -> bool {
        (1..=self.input.capacity() - self.input.len()).contains(&self.missing)
    }

    /// Whether the unfinished request is so short, as far as is known, that it need not wait behind long ones.
    pub(crate) fn is_request_short(&self) -> bool {
        // Parsed words take several times the bytes that were sent.
        let sent = (self.received - self.begun_at).min(self.held_bytes() as u64);
        sent + self.missing as u64 <= TYPED_BYTES_MAX as u64
    }

    /// The next bytes get only their own memory, and not that for the rest of their request.
    pub(crate) fn forget_missing(&mut self) {
        self.missing = 0;
    }

    /// Stops the clock of the unfinished request, because the node does not read.
    pub(crate) fn suspend(&mut self, now: Time) {
        self.suspended_since.get_or_insert(now);
    }

    /// Lets that clock run again.
    pub(crate) fn resume(&mut self, now: Time) {
        if let Some(suspended) = self.suspended_since.take() {
            self.unfinished_since = self.unfinished_since.map(|since| now - suspended.since(since));
        }
    }

    /// Whether the node leaves input unread for lack of memory. The client's silence is then not its fault.
    pub fn is_suspended(&self) -> bool {
        self.suspended_since.is_some()
    }

    /// Whether there is no input, and [`Buffers::end_read`] has nothing to do.
    pub(crate) fn is_idle(&self) -> bool {
        self.input.is_empty() && !self.is_large() && self.missing == 0 && self.unfinished_since.is_none()
    }

    /// Missing bytes of the first request in the input; 0 if its length is not known.
    pub fn missing(&self) -> usize {
        self.missing
    }

    /// A complete frame was taken: the next one has a deadline of its own.
    pub fn frame_taken(&mut self) {
        self.unfinished_since = None;
    }

    /// When the unfinished request must be complete, or have made progress.
    pub fn frame_deadline(&self) -> Option<Time> {
        let since = self.unfinished_since?;
        (!self.is_suspended()).then(|| since + FRAME_TIMEOUT)
    }

    /// When the socket must have accepted some output.
    pub fn output_deadline(&self) -> Option<Time> {
        self.stuck_since.map(|since| since + SLOW_READER_TIMEOUT)
    }

    /// Records how a write ended. `has_progressed`: the socket accepted some bytes.
    pub fn note_flush(&mut self, flush: Flush, has_progressed: bool, now: Time) {
        self.stuck_since = match flush {
            Flush::Empty => None,
            Flush::Blocked if !has_progressed => self.stuck_since.or(Some(now)),
            Flush::Blocked | Flush::Budget => Some(now),
        };
    }

    /// Whether the socket has accepted all output, including any that TLS had buffered.
    pub(crate) fn is_flushed(&self) -> bool {
        self.output.is_empty() && self.stuck_since.is_none()
    }

    /// Discards the input.
    pub(crate) fn discard_input(&mut self) {
        self.input = BytesMut::new();
        self.parsed_bytes = 0;
        self.allocated_bytes = 0;
        self.missing = 0;
        self.unfinished_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_keeps_memory_for_a_small_frame_gives_a_large_one_back_and_a_peer_keeps_none() {
        let mut buffers = Buffers::default();
        let take = |buffers: &mut Buffers, bytes: usize| {
            buffers.append(&vec![1; bytes]);
            drop(buffers.input.split_to(bytes).freeze());
            buffers.end_read(Time::ZERO, 0);
            buffers.input.capacity()
        };
        assert_eq!(take(&mut buffers, 100), 0);
        buffers.keep_input();
        assert_eq!(take(&mut buffers, 100), KEPT_BYTES - 100);
        let place = buffers.input.as_ptr();
        assert_eq!(take(&mut buffers, 200), KEPT_BYTES - 200);
        assert_eq!(buffers.input.as_ptr(), place.wrapping_add(100), "the same memory");
        assert_eq!(take(&mut buffers, KEPT_BYTES + 1), 0);
        assert_eq!(take(&mut buffers, 100), KEPT_BYTES - 100);
    }

    #[test]
    fn leftover_bytes_do_not_keep_a_large_block() {
        let mut buffers = Buffers::default();
        buffers.keep_input();
        buffers.append(&vec![1; 200_003]);
        let taken = buffers.input.split_to(200_000).freeze();
        buffers.end_read(Time::ZERO, 0);
        assert!(taken.is_unique());
        assert_eq!((&buffers.input[..], buffers.unused_bytes()), (&[1; 3][..], 0));
    }

    #[test]
    fn the_last_bytes_of_a_long_frame_do_not_double_its_block() {
        let mut buffers = Buffers::default();
        buffers.keep_input();
        buffers.append(&[1; 20]);
        buffers.end_read(Time::ZERO, 99_980);
        buffers.append(&vec![1; 99_970]);
        buffers.append(&[1; 10]);
        assert_eq!(buffers.input.capacity(), 100_000);
    }

    #[test]
    fn an_unfinished_frame_and_a_reader_that_stands_still_have_deadlines() {
        let mut buffers = Buffers::default();
        let ms = Time::from_millis;
        buffers.append(b"abc");
        buffers.end_read(ms(5), 10);
        buffers.end_read(ms(9), 10);
        assert_eq!(buffers.frame_deadline(), Some(ms(5) + FRAME_TIMEOUT));
        for (at, bytes, since) in [(10, FRAME_PROGRESS_BYTES - 1, 5), (11, 1, 11), (12, 1, 11)] {
            buffers.append(&vec![0; bytes]);
            buffers.end_read(ms(at), 10);
            assert_eq!(buffers.frame_deadline(), Some(ms(since) + FRAME_TIMEOUT));
        }
        buffers.discard_input();
        assert_eq!(buffers.frame_deadline(), None);

        buffers.note_flush(Flush::Blocked, true, ms(7));
        buffers.note_flush(Flush::Blocked, false, ms(8));
        assert_eq!(buffers.output_deadline(), Some(ms(7) + SLOW_READER_TIMEOUT));
        buffers.note_flush(Flush::Blocked, true, ms(9));
        assert_eq!(buffers.output_deadline(), Some(ms(9) + SLOW_READER_TIMEOUT));
        assert!(!buffers.is_flushed(), "TLS may still hold bytes");
    }
}
