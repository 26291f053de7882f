//! The memory for large Redis requests: a command, or all commands since MULTI.
//!
//! `large-requests-leave-room`: Requests above [`REQUEST_BYTES_MAX`] share half of `--buffer-bytes`, and one takes at most a
//! third. A word is counted when its length arrives, and its request is dropped if it does not fit. So large requests never
//! wait for each other's memory, and never take that of small ones. A client that falls silent in such a request is closed.
//!
//! `docs/reference/limits.md` has the rules that users see.

use super::error::Error;
use super::resp::reader::REQUEST_BYTES_MAX;

/// What the large requests of all connections hold.
#[derive(Debug, Default)]
pub(crate) struct RequestMemory {
    /// `--buffer-bytes`; `None`: no limit.
    pub(crate) buffer_bytes: Option<usize>,
    held: usize,
}

/// One connection's part of [`RequestMemory`].
#[derive(Debug, Default)]
pub(super) struct Reservation(usize);

impl Reservation {
    pub(super) fn is_empty(&self) -> bool {
        self.0 == 0
    }
}

impl RequestMemory {
    /// Records that a connection's requests now hold `bytes`.
    pub(super) fn update(&mut self, reservation: &mut Reservation, bytes: usize) {
        let bytes = if bytes > REQUEST_BYTES_MAX { bytes } else { 0 };
        self.held = self.held - std::mem::replace(&mut reservation.0, bytes) + bytes;
    }

    /// The size to which a connection's request may grow now. `unit_bytes`: `--redis-bytes`.
    pub(super) fn available(&self, own: &Reservation, unit_bytes: usize) -> usize {
        let free = self.buffer_bytes.map_or(usize::MAX, |bytes| (bytes / 2).saturating_sub(self.held - own.0));
        free.min(self.request_bytes_max()).min(unit_bytes).max(REQUEST_BYTES_MAX)
    }

    /// The error for a request of `bytes`, which is more than was available.
    pub(super) fn refusal(&self, bytes: usize, unit_bytes: usize) -> Error {
        let exceeds =
            |limit, flag| format!("ERR nothing was done: the request exceeds the limit of {limit} bytes ({flag})");
        Error::new(match self.request_bytes_max() {
            _ if bytes > unit_bytes => exceeds(unit_bytes, "--redis-bytes"),
            limit if bytes > limit => exceeds(limit, "a third of --buffer-bytes"),
            _ => "OOM nothing was done: other large requests fill half of --buffer-bytes, try again".into(),
        })
    }

    fn request_bytes_max(&self) -> usize {
        self.buffer_bytes.map_or(usize::MAX, |bytes| REQUEST_BYTES_MAX.max(bytes / 3))
    }
}
