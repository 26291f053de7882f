//! The positions of a list's elements.
//!
//! A position is a sequence of `u64`s, compared in order. Pushes use a single one and count outwards from the middle of
//! its range. LINSERT adds a further level if its neighbours leave no gap, so no element is ever renumbered.

use super::u64_at;

const MIDDLE: u64 = 1 << 63;
/// The distance from the neighbour when a level is open at one end. It leaves space for later insertions.
const STRIDE: u64 = 1 << 32;

/// The position of the element with this index in a new list.
pub fn nth(index: u64) -> [u8; 8] {
    (MIDDLE + index).to_be_bytes()
}

/// A position before the first one.
pub fn before(first: &[u8]) -> [u8; 8] {
    (u64_at(first, 0) - 1).to_be_bytes()
}

/// A position after the last one.
pub fn after(last: &[u8]) -> [u8; 8] {
    (u64_at(last, 0) + 1).to_be_bytes()
}

/// A position between two others. It never ends in 0, so there is always space before it.
pub fn between(lower: &[u8], upper: &[u8]) -> Vec<u8> {
    let level = |position: &[u8], offset| (offset < position.len()).then(|| u64_at(position, offset));
    let mut position = Vec::new();
    let mut is_below_upper = false;
    loop {
        let offset = position.len();
        // Once an earlier part is below that of `upper`, `upper` no longer bounds the later parts.
        let upper_part = if is_below_upper { None } else { level(upper, offset) };
        let (part, is_done) = match (level(lower, offset), upper_part) {
            (None, None) => (MIDDLE, true),
            (Some(low), None) => (low + STRIDE.min((u64::MAX - low).div_ceil(2)), low < u64::MAX),
            (None, Some(high @ 2..)) => (high - STRIDE.min(high / 2), true),
            (Some(low), Some(high)) if high - low >= 2 => (low.midpoint(high), true),
            (low, Some(high)) => {
                // There is no free number at this level, so keep the lower part and go one level deeper.
                let low = low.unwrap_or(0);
                is_below_upper = low < high;
                (low, false)
            }
        };

        position.extend_from_slice(&part.to_be_bytes());
        if is_done {
            return position;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inserts 2,000 elements, each before the index that `place` picks from the length. Returns the longest position.
    fn longest_after_insertions(mut place: impl FnMut(usize) -> usize) -> usize {
        let mut list = vec![nth(0).to_vec(), nth(1).to_vec()];
        for _ in 0..2_000 {
            let at = place(list.len());
            let position = between(&list[at - 1], &list[at]);
            assert!(list[at - 1] < position && position < list[at]);
            list.insert(at, position);
        }
        list.iter().map(Vec::len).max().unwrap()
    }

    #[test]
    fn positions_stay_ordered_and_short() {
        let mut rng = fastrand::Rng::with_seed(1);
        assert_eq!(longest_after_insertions(|_| 1), 16);
        assert_eq!(longest_after_insertions(|length| length - 1), 16);
        assert_eq!(longest_after_insertions(|length| rng.usize(1..length)), 16);
        // The worst case halves the same gap each time.
        assert!(longest_after_insertions(|length| length / 2) < 600);
    }

    #[test]
    fn the_ends_of_a_level_have_space_too() {
        let position = |parts: &[u64]| parts.iter().flat_map(|part| part.to_be_bytes()).collect::<Vec<u8>>();
        let sorted = [&[5][..], &[5, 0, 1], &[5, 1], &[5, u64::MAX - 1], &[5, u64::MAX], &[6]].map(position);
        for pair in sorted.windows(2) {
            let middle = between(&pair[0], &pair[1]);
            assert!(pair[0] < middle && middle < pair[1]);
        }
    }
}
