//! The pieces of a file that is fetched: which were requested, and which of them are missing.

use std::collections::BTreeMap;
use synod_paxos::time::Time;
use synod_paxos::window::Window;

/// Pieces that are requested at once from a nearby node, and at most over a long link.
const WINDOW_MIN: u32 = 4;
const WINDOW_MAX: u32 = 64;
/// A piece that arrived damaged is requested again at most this often.
const BAD_COPIES_MAX: u32 = 3;

/// The pieces of one file. All but the last have the same length.
#[derive(Debug)]
pub(super) struct Pieces {
    bytes: u64,
    piece_bytes: u32,
    /// All pieces before this offset were requested.
    next: u64,
    /// Offsets of the pieces that were requested and have not arrived, with the number of damaged copies of each.
    missing: BTreeMap<u64, u32>,
    /// Offsets of the missing pieces that are still expected to arrive.
    window: Window<u64>,
}

impl Pieces {
    /// The pieces of a file of `bytes` bytes, none of them requested.
    pub(super) fn new(bytes: u64, piece_bytes: u32) -> Pieces {
        Pieces { bytes, piece_bytes, next: 0, missing: BTreeMap::new(), window: Window::new(WINDOW_MIN, WINDOW_MAX) }
    }

    fn length_at(&self, offset: u64) -> u32 {
        (self.bytes - offset).min(self.piece_bytes.into()) as u32
    }

    /// Takes the next piece to request, if the window has room: its offset and its length. Lost pieces come first.
    pub(super) fn request_next(&mut self, now: Time) -> Option<(u64, u32)> {
        if !self.window.has_room(now) {
            return None;
        }

        let lost = self.missing.keys().find(|offset| self.window.open().all(|open| open != *offset));
        let offset = match lost {
            Some(offset) => *offset,
            None if self.next < self.bytes => self.next,
            None => return None,
        };

        let length = self.length_at(offset);
        self.missing.entry(offset).or_insert(0);
        self.next = self.next.max(offset + u64::from(length));
        self.window.on_request(now, offset);
        Some((offset, length))
    }

    /// When [`Pieces::request_next`] must be called again, although no piece has arrived.
    pub(super) fn request_at(&self) -> Option<Time> {
        self.window.deadline()
    }

    /// All missing pieces count as lost, and the window begins small again.
    pub(super) fn close_requests(&mut self) {
        self.window = Window::new(WINDOW_MIN, WINDOW_MAX);
    }

    /// Offsets and lengths of the pieces that were requested and have not arrived.
    pub(super) fn missing(&self) -> impl Iterator<Item = (u64, u32)> {
        self.missing.keys().map(|offset| (*offset, self.length_at(*offset)))
    }

    /// The expected length of the piece at `offset`, if it is missing.
    pub(super) fn missing_length(&self, offset: u64) -> Option<usize> {
        let is_missing = self.missing.contains_key(&offset);
        is_missing.then(|| self.length_at(offset) as usize)
    }

    /// The piece at `offset` is here and undamaged.
    pub(super) fn arrived(&mut self, now: Time, offset: u64) {
        self.missing.remove(&offset);
        self.window.on_answer(now, |open| *open == offset);
    }

    /// The piece at `offset` arrived damaged. False if this happened too often.
    pub(super) fn arrived_damaged(&mut self, offset: u64) -> bool {
        let copies = self.missing.entry(offset).or_insert(0);
        *copies += 1;
        *copies <= BAD_COPIES_MAX
    }

    /// Damage was found in the file, from the byte at `first` to the byte at `last`: its pieces are missing again.
    pub(super) fn lose(&mut self, first: u64, last: u64) {
        let piece = u64::from(self.piece_bytes);
        let numbers = first / piece..=last.min(self.bytes.saturating_sub(1)) / piece;
        self.missing.extend(numbers.map(|number| (number * piece, 0)));
    }

    /// Whether all pieces are here.
    pub(super) fn is_complete(&self) -> bool {
        self.next >= self.bytes && self.missing.is_empty()
    }

    /// Bytes that are here.
    pub(super) fn received(&self) -> u64 {
        self.next - self.missing().map(|(_, length)| u64::from(length)).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time::ZERO;

    /// A file of 250 bytes in pieces of 100 that has arrived completely.
    fn complete() -> Pieces {
        let mut pieces = Pieces::new(250, 100);
        while let Some((offset, _)) = pieces.request_next(NOW) {
            pieces.arrived(NOW, offset);
        }
        assert!(pieces.is_complete());
        pieces
    }

    #[test]
    fn a_few_pieces_are_requested_at_once() {
        let mut pieces = Pieces::new(550, 100);
        let requested: Vec<(u64, u32)> = std::iter::from_fn(|| pieces.request_next(NOW)).collect();
        assert_eq!(requested, [(0, 100), (100, 100), (200, 100), (300, 100)]);
        pieces.arrived(NOW, 0);
        assert_eq!((pieces.request_next(NOW), pieces.request_next(NOW)), (Some((400, 100)), None));
        assert_eq!(pieces.received(), 100);
    }

    #[test]
    fn overtaken_piece_is_requested_again() {
        let mut pieces = Pieces::new(450, 100);
        while pieces.request_next(NOW).is_some() {}
        pieces.arrived(NOW, 100);
        let requested: Vec<(u64, u32)> = std::iter::from_fn(|| pieces.request_next(NOW)).collect();
        assert_eq!(requested, [(0, 100), (400, 50)]);
    }

    #[test]
    fn every_piece_that_contains_damage_is_missing_again_and_no_other() {
        let table = [
            ((0, 0), vec![(0, 100)]),
            ((99, 100), vec![(0, 100), (100, 100)]),
            ((100, 199), vec![(100, 100)]),
            ((50, 249), vec![(0, 100), (100, 100), (200, 50)]),
            ((200, 9_999), vec![(200, 50)]),
        ];
        for ((first, last), expected) in table {
            let mut pieces = complete();
            pieces.lose(first, last);
            assert_eq!(pieces.missing().collect::<Vec<_>>(), expected, "{first} to {last}");
        }
    }

    #[test]
    fn a_piece_that_is_damaged_again_and_again_is_given_up() {
        let mut pieces = Pieces::new(250, 100);
        pieces.request_next(NOW);
        assert!((0..BAD_COPIES_MAX).all(|_| pieces.arrived_damaged(0)));
        assert!(!pieces.arrived_damaged(0));
    }
}
