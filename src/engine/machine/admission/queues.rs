//! The bounds of the requests that wait at a node (`queues-are-bounded`). Large ones leave a quarter of the bytes to small ones.
//!
//! Not here: the queues (`clients`).

use crate::machine::io::Settings;

/// A request above this size is large. Bytes.
const LARGE_REQUEST_BYTES: usize = 16 << 10;

/// The limits of each queue.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct QueueLimits {
    pub(in crate::machine) requests: usize,
    pub(in crate::machine) bytes: usize,
}

impl QueueLimits {
    pub(in crate::machine) fn new(settings: &Settings) -> QueueLimits {
        QueueLimits { requests: settings.queue_requests, bytes: settings.queue_bytes }
    }

    /// Whether a request of `request_bytes` may join a queue that holds this many requests and bytes.
    #[inline]
    pub(in crate::machine) fn admit(self, request_bytes: usize, (requests, bytes): (usize, usize)) -> bool {
        // One request counts as at most half, so that the largest fits the smallest queue.
        let leaves_space =
            request_bytes <= LARGE_REQUEST_BYTES || bytes + request_bytes.min(self.bytes / 2) <= self.bytes / 4 * 3;
        requests < self.requests && bytes + request_bytes <= self.bytes && leaves_space
    }
}
