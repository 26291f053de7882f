//! The bounds of the requests that wait at a node (`queues-are-bounded`). Large ones leave a quarter of the bytes to small ones.
//!
//! Not here: the queues (`clients`).

use super::delays::{SLOW_RETRY_AFTER_MS, no_turn};
use crate::machine::io::Settings;
use crate::machine::refusals::{not_done, refuse};
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::{Code, Outcome, RequestOp};

/// A request above this size is large. Bytes.
pub(in crate::machine) const LARGE_REQUEST_BYTES: usize = 16 << 10;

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
    pub(in crate::machine) fn check(self, request_bytes: usize, requests: usize, bytes: usize) -> Result<(), Outcome> {
        // One request counts as at most half, so that the largest fits the smallest queue.
        let leaves_space =
            request_bytes <= LARGE_REQUEST_BYTES || bytes + request_bytes.min(self.bytes / 2) <= self.bytes / 4 * 3;
        let fits = requests < self.requests && bytes + request_bytes <= self.bytes && leaves_space;
        if fits { Ok(()) } else { Err(not_done(Code::Busy)) }
    }

    /// Whether a stale read may wait beside this many reads. It needs no leader, so waiting writes do not count.
    pub(in crate::machine) fn check_stale_read(self, reads: usize) -> Result<(), Outcome> {
        self.check(0, reads, 0)
    }

    /// Whether the slow queue has a place beside this many jobs.
    pub(in crate::machine) fn check_slow_job(self, jobs: usize) -> Result<(), Outcome> {
        if jobs < self.requests.div_ceil(2) {
            Ok(())
        } else {
            Err(no_turn(SLOW_RETRY_AFTER_MS))
        }
    }

    /// `uploads-are-bounded`: whether a peer may begin to send a write of `bytes` in parts, beside others of `reserved_bytes`.
    pub(in crate::machine) fn check_upload(self, bytes: usize, reserved_bytes: usize) -> Result<(), Outcome> {
        if reserved_bytes == 0 || reserved_bytes + bytes <= self.bytes {
            Ok(())
        } else {
            Err(refuse(Code::Busy, "other large requests fill the leader's --queue-bytes".into()))
        }
    }
}

/// Refuses to forward a large read, because only writes can be forwarded in parts. A node forwards reads when it is
/// behind, so it can serve the read itself once it has caught up.
pub(in crate::machine) fn check_forwarded_read(op: &RequestOp) -> Result<(), Outcome> {
    if op.write().is_none() && op.is_large() {
        Err(refuse(Code::Busy, "the read is too large for a node that is behind to forward it".into()))
    } else {
        Ok(())
    }
}

/// Refuses a forwarded read-only program whose reply is too large to send back. The node that forwarded it is behind,
/// and can run it itself once it has caught up.
pub(in crate::machine) fn check_reply_to_forwarded_read(bytes: usize) -> Result<(), Outcome> {
    let words = "the reply is too large for a node that is behind to get it from the leader";
    if bytes <= BODY_BYTES_MAX {
        Ok(())
    } else {
        Err(refuse(Code::Busy, words.into()))
    }
}
