//! How many pieces of a snapshot are requested ahead.
//!
//! A long link needs many, or it idles while the requests travel. On a thin link they would only wait in the node's
//! memory. So the window grows while pieces arrive nearly as fast as the fastest one did, and shrinks otherwise.

use std::collections::VecDeque;
use std::time::Duration;
use std::time::Instant;

const PIECES_MIN: usize = 4;
/// A node drops the requests of a client beyond 16. When a snapshot is replaced, the requests for the old one still
/// count, beside the first [`PIECES_MIN`] for the new one.
const PIECES_MAX: usize = 16 - PIECES_MIN;

/// The open requests for the pieces of one snapshot, which a node answers in order.
pub(super) struct Window {
    size: usize,
    /// When each open request was sent, oldest first.
    open: VecDeque<Instant>,
    /// The shortest time from a request to its piece.
    fastest: Duration,
}

impl Window {
    pub(super) fn new() -> Window {
        Window { size: PIECES_MIN, open: VecDeque::new(), fastest: Duration::MAX }
    }

    pub(super) fn has_space(&self) -> bool {
        self.open.len() < self.size
    }

    pub(super) fn on_request(&mut self, now: Instant) {
        self.open.push_back(now);
    }

    pub(super) fn on_piece(&mut self, now: Instant) {
        let Some(sent) = self.open.pop_front() else { return };
        let took = now - sent;
        self.fastest = self.fastest.min(took);

        let size = if took < 2 * self.fastest { self.size + 1 } else { self.size - 1 };
        self.size = size.clamp(PIECES_MIN, PIECES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the window after 100 pieces, each of which occupies the link for `piece_ms`.
    fn size_on_link(round_trip_ms: u64, piece_ms: u64) -> usize {
        let mut window = Window::new();
        let mut now = super::super::now();
        for _ in 0..100 {
            while window.has_space() {
                window.on_request(now);
            }
            now = now.max(window.open[0] + Duration::from_millis(round_trip_ms)) + Duration::from_millis(piece_ms);
            window.on_piece(now);
        }
        window.size
    }

    #[test]
    fn window_grows_only_on_a_long_link() {
        assert_eq!(size_on_link(150, 20), PIECES_MAX);
        assert_eq!(size_on_link(20, 350), PIECES_MIN);
    }
}
