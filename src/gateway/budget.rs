//! The memory limit of all connections together (`--buffer-bytes`), and which clients are read near it.
//!
//! The sum has four parts: unfinished requests, unsent output, the expected reply to each request in flight,
//! and the memory of TLS, which may take at most three quarters of the limit.
//!
//! Replies. Above half of the limit, a client's next request is taken only while little output waits for that client, so
//! each client gets its turn. `large-replies-leave-space`: large replies may fill three quarters. Beyond that, a write is
//! refused as `busy` before it runs, and a read at the latest when its reply arrives. Small replies may use the rest, so clients
//! that do not read their replies do not block the others. A value may be larger than the whole limit, so one reply
//! counts as at most half of it.
//!
//! Subscribers. Their messages cannot wait elsewhere, so their backlogs may fill the whole limit. The gateway takes that memory
//! back when others need it, so watches do not wait for it. Large replies wait for a few seconds, because they would
//! otherwise push out a subscriber that has only paused.
//!
//! Input. Near the limit, requests of up to 64 KiB are read in small pieces. Clients with a longer unfinished request wait,
//! and their deadlines stand still meanwhile. Otherwise such requests could fill the memory, and none could be
//! completed; so one client at a time may complete its request, whose deadline still applies. At the limit, no other
//! client is read, and no further one is chosen while replies alone fill it. A request of known length gets all its memory
//! at once, and is then always read. That memory brings the sum near the limit, but only what has arrived brings it to the
//! limit, so that slow uploads do not stop small requests. Near the limit, even a short unfinished request has a deadline,
//! so that many of them cannot hold the memory for ever. `waiting-client-is-read-again`: a client that waits for memory is read again when there is some.
//!
//! Peers are always read, because their frames free memory. Each has its own limits, and their bytes count, too.

use crate::limits::{READ_BUDGET_BYTES, SLOW_READER_TIMEOUT, SMALL_ANSWER_BYTES, SMALL_READ_BYTES};
use std::collections::BTreeSet;
use std::ops::Bound;
use synod_client::tls::SESSION_BYTES;
use synod_paxos::time::Time;
use synod_proto::wire::frame::FRAME_BYTES_MAX;

/// What one connection holds, or all of them together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Bytes that were received and not processed yet.
    pub input: usize,
    /// Bytes that are allocated for input, and hold none.
    pub unused: usize,
    /// Encoded bytes that were not written yet.
    pub output: usize,
    /// Bytes of the replies that are expected, or not encoded yet.
    pub answers: usize,
    /// Memory of TLS, bytes.
    pub tls: usize,
    /// Number of requests in flight.
    pub requests: usize,
}

/// How close output and replies are to the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// Output and replies take less than half of the limit, apart from the backlogs of subscribers.
    Low,
    /// Output and replies take at least half of the limit.
    High,
    /// Output and replies have reached the limit.
    Full,
}

/// How much of its next request a client has sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Begun {
    Nothing,
    /// At most 64 KiB, as far as is known. The client is read up to the limit, because the request may be nearly complete.
    Short,
    /// `missing`: the bytes of the rest; 0 if that is not known.
    Long {
        missing: usize,
    },
}

/// The sums over all connections, and the clients that wait for memory.
#[derive(Debug, Default)]
pub struct Budget {
    bytes_max: usize,
    /// An additional cap on [`Budget::spare_reply_bytes`], which only the simulator sets.
    spare_bytes_max: Option<usize>,
    held: Held,
    /// The output of subscribers whose sockets take no more, as of the last turn; 0 unless [`Budget::is_half_full`].
    pub(crate) backlog_bytes: usize,
    /// The part of `backlog_bytes` whose subscribers have read nothing for more than a short pause.
    pub(crate) stale_backlog_bytes: usize,
    /// When a large reply last did not fit. `None`: never.
    pub(crate) refused_at: Option<Time>,
    /// The memory of the watches and waits on all channels.
    pub(crate) lasting_bytes: usize,
    /// Clients that are read again when the sum is below the limit.
    stalled: BTreeSet<u64>,
    /// Clients with an unfinished request. They are read again when the sum is far enough below the limit, or one at a
    /// time.
    unfinished: BTreeSet<u64>,
    /// The client that was last allowed to complete its request.
    favoured: u64,
    /// Whether it is still doing so.
    is_favoured_receiving: bool,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Budget {
        Budget { bytes_max, ..Budget::default() }
    }

    /// Lowers the limits, so that the short values of a simulation reach them. `bytes_max` replaces the limit for all
    /// connections. `spare_bytes_max` caps the memory that the first attempt of a write reserves for its reply.
    pub fn scale_down(&mut self, bytes_max: usize, spare_bytes_max: Option<usize>) {
        self.bytes_max = bytes_max;
        self.spare_bytes_max = spare_bytes_max;
    }

    /// The sums.
    pub fn held(&self) -> Held {
        self.held
    }

    /// Replaces a connection's part of the sums. The connection stores that part in `counted`.
    #[inline(always)]
    pub fn update(&mut self, counted: &mut Held, held: Held) {
        if *counted == held {
            return;
        }
        let sum = &mut self.held;
        sum.input = sum.input - counted.input + held.input;
        sum.unused = sum.unused - counted.unused + held.unused;
        sum.output = sum.output - counted.output + held.output;
        sum.answers = sum.answers - counted.answers + held.answers;
        sum.tls = sum.tls - counted.tls + held.tls;
        sum.requests = sum.requests - counted.requests + held.requests;
        *counted = held;
    }

    /// Whether another connection may use TLS.
    pub fn has_room_for_tls(&self) -> bool {
        self.held.tls + SESSION_BYTES <= self.bytes_max / 4 * 3
    }

    /// Whether the waits of channels fit. Their memory is not freed by itself, so it must stay well below the half at which
    /// watches get no more changes.
    pub(crate) fn has_room_for_wait(&self) -> bool {
        self.lasting_bytes <= self.bytes_max / 4
    }

    /// Whether a channel may open another watch. Watches leave a part of that memory to the waits for locks.
    pub(crate) fn has_room_for_watch(&self) -> bool {
        self.lasting_bytes < self.bytes_max / 16 * 3
    }

    /// Unsent bytes, including replies that are not encoded yet.
    pub(crate) fn outgoing(&self) -> usize {
        self.held.output + self.held.answers
    }

    /// The unsent bytes for which watches or large replies wait. The cap bounds how far those can exceed the limit before
    /// the next turn drops subscribers.
    fn outgoing_without(&self, backlog_bytes: usize) -> usize {
        self.outgoing().saturating_sub(backlog_bytes.min(self.bytes_max / 2))
    }

    /// Whether unsent bytes take half of the limit.
    pub(crate) fn is_half_full(&self) -> bool {
        self.outgoing() >= self.bytes_max / 2
    }

    fn total(&self) -> usize {
        self.outgoing() + self.held.input + self.held.tls
    }

    /// Whether all connections together are at the limit.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.total() >= self.bytes_max
    }

    /// Whether the rest is reserved for small requests and for the one large request that may be completed.
    #[inline]
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.total() + self.held.unused + FRAME_BYTES_MAX >= self.bytes_max / 8 * 7
    }

    /// Whether a lack of memory holds up watches or uploads, or has just held up a large reply.
    pub(crate) fn is_short(&self, now: Time) -> bool {
        self.is_half_full() || self.is_nearly_full() || self.refused_at.is_some_and(|at| now < at + SLOW_READER_TIMEOUT)
    }

    pub(crate) fn pressure(&self) -> Pressure {
        match self.outgoing() {
            bytes if bytes >= self.bytes_max => Pressure::Full,
            _ if self.outgoing_without(self.backlog_bytes) >= self.bytes_max / 2 => Pressure::High,
            _ => Pressure::Low,
        }
    }

    /// The maximum number of bytes that a single reply counts towards the limit.
    #[inline]
    pub fn counted_bytes_max(&self) -> usize {
        self.bytes_max / 2
    }

    /// Whether a reply of this size may be reserved or queued now.
    #[inline]
    pub fn has_room_for_answer(&self, bytes: usize) -> bool {
        bytes <= SMALL_ANSWER_BYTES
            || self.outgoing_without(self.stale_backlog_bytes) + bytes.min(self.counted_bytes_max())
                <= self.bytes_max / 4 * 3
    }

    /// The maximum that a write may reserve for a reply of unknown size. Expected replies may take a quarter of the
    /// limit for that. Unread output counts only towards five eighths: a client that hangs is dropped only from a half on, so
    /// below that it must leave the others some memory.
    #[inline]
    pub fn spare_reply_bytes(&self) -> usize {
        let beside_answers = (self.bytes_max / 4).saturating_sub(self.held.answers);
        let beside_output = (self.bytes_max / 8 * 5).saturating_sub(self.outgoing());
        let spare = beside_answers.min(beside_output).max(SMALL_ANSWER_BYTES);
        self.spare_bytes_max.map_or(spare, |most| most.min(spare))
    }

    /// What is left of the three quarters that large replies and many subscriptions may fill.
    #[inline]
    pub fn free_large_bytes(&self) -> usize {
        (self.bytes_max / 4 * 3).saturating_sub(self.outgoing_without(self.stale_backlog_bytes))
    }

    /// How many bytes may be read from a client now. `None`: it waits for memory.
    pub(crate) fn read_allowance(&mut self, id: u64, begun: Begun) -> Option<usize> {
        if !self.is_nearly_full() {
            return Some(READ_BUDGET_BYTES);
        }

        // Near the limit, only one client at a time may complete a long request. Otherwise such requests could fill the
        // memory, and none of them could be completed.
        if let Begun::Long { missing } = begun {
            if self.waits_for(id) {
                return Some(missing.max(SMALL_READ_BYTES));
            }
            self.unfinished.insert(id);
            return None;
        }

        if !self.is_full() || self.waits_for(id) {
            return Some(SMALL_READ_BYTES);
        }

        // At the limit, the client waits. If it has begun a request, it also queues for a turn to complete it.
        if matches!(begun, Begun::Short) {
            self.unfinished.insert(id);
        }
        self.stall(id);
        None
    }

    /// Makes a client wait until the sum is below the limit.
    pub(crate) fn stall(&mut self, id: u64) {
        self.stalled.insert(id);
    }

    /// Records that the client for which the others wait has completed its request.
    pub(crate) fn end_favour(&mut self) {
        self.is_favoured_receiving = false;
    }

    /// Whether this is the one client that may complete its request now.
    pub(crate) fn waits_for(&self, id: u64) -> bool {
        id == self.favoured && self.is_favoured_receiving
    }

    /// Whether the next client may complete its request. A completed request counts like a reply until it is answered.
    fn may_favour_next(&self) -> bool {
        !self.is_favoured_receiving && self.pressure() != Pressure::Full
    }

    /// Number of clients that are not read because of the limit.
    pub(crate) fn stalled(&self) -> usize {
        self.stalled.union(&self.unfinished).count()
    }

    /// Removes a client that has closed.
    pub(crate) fn forget(&mut self, id: u64, counted: &mut Held) {
        self.update(counted, Held::default());
        if id == self.favoured {
            self.end_favour();
        }
        self.stalled.remove(&id);
        self.unfinished.remove(&id);
    }

    /// Whether [`Budget::resume`] would name a client.
    pub(crate) fn can_resume(&self) -> bool {
        (!self.stalled.is_empty() && !self.is_full())
            || (!self.unfinished.is_empty() && (!self.is_nearly_full() || self.may_favour_next()))
    }

    /// Ends the wait of the clients that may be read again, and returns their ids. Near the limit, this includes the
    /// next client whose turn it is to complete its unfinished request.
    pub(crate) fn resume(&mut self) -> BTreeSet<u64> {
        let mut resumed = BTreeSet::new();
        if !self.is_full() {
            resumed.append(&mut self.stalled);
            self.unfinished.retain(|id| !resumed.contains(id));
        }

        if !self.is_nearly_full() {
            resumed.append(&mut self.unfinished);
        } else if self.may_favour_next() {
            // The clients take turns in the order of their ids, so that none is starved.
            let mut later = self.unfinished.range((Bound::Excluded(self.favoured), Bound::Unbounded));
            if let Some(next) = later.next().or_else(|| self.unfinished.first()).copied() {
                self.favoured = next;
                self.is_favoured_receiving = true;
                self.unfinished.remove(&next);
                resumed.insert(next);
            }
        }
        resumed
    }
}
