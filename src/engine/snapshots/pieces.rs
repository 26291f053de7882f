//! The pieces of a file that is fetched: which were requested, and which of them are missing.

use std::collections::BTreeMap;

/// Most pieces that are requested at once.
pub(super) const WINDOW: usize = 4;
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
}

impl Pieces {
    /// The pieces of a file of `bytes` bytes, none of them requested.
    pub(super) fn new(bytes: u64, piece_bytes: u32) -> Pieces {
        Pieces { bytes, piece_bytes, next: 0, missing: BTreeMap::new() }
    }

    fn length_at(&self, offset: u64) -> u32 {
        (self.bytes - offset).min(self.piece_bytes.into()) as u32
    }

    /// Takes the next piece to request, if the window has room: its offset and its length.
    pub(super) fn request_next(&mut self) -> Option<(u64, u32)> {
        if self.missing.len() >= WINDOW || self.next >= self.bytes {
            return None;
        }
        let offset = self.next;
        let length = self.length_at(self.next);
        self.missing.insert(offset, 0);
        self.next += u64::from(length);
        Some((offset, length))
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
    pub(super) fn arrived(&mut self, offset: u64) {
        self.missing.remove(&offset);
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

    /// A file of 250 bytes in pieces of 100 that has arrived completely.
    fn complete() -> Pieces {
        let mut pieces = Pieces::new(250, 100);
        while let Some((offset, _)) = pieces.request_next() {
            pieces.arrived(offset);
        }
        assert!(pieces.is_complete());
        pieces
    }

    #[test]
    fn a_few_pieces_are_requested_at_once() {
        let mut pieces = Pieces::new(550, 100);
        let requested: Vec<(u64, u32)> = std::iter::from_fn(|| pieces.request_next()).collect();
        assert_eq!(requested, [(0, 100), (100, 100), (200, 100), (300, 100)]);
        pieces.arrived(200);
        assert_eq!(pieces.request_next(), Some((400, 100)));
        assert_eq!(pieces.received(), 100);
        pieces.arrived(0);
        assert_eq!((pieces.request_next(), pieces.request_next()), (Some((500, 50)), None));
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
        pieces.request_next();
        assert!((0..BAD_COPIES_MAX).all(|_| pieces.arrived_damaged(0)));
        assert!(!pieces.arrived_damaged(0));
    }
}
