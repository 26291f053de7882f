//! Keeps large buffers from leaving gaps in the heap.

/// A freed block below this size is soon reused by other allocations.
const LARGE_BYTES: usize = 64 * 1024;

/// Frees the spare capacity of a buffer that is complete, unless that is only a small part of a large one.
///
/// A large block that has lost a few bytes is just too small for the next buffer of its kind. Each such buffer would
/// then need new memory, while the gaps that the earlier ones have left stay unused.
#[inline]
pub fn trim(buffer: &mut Vec<u8>) {
    if buffer.len() < LARGE_BYTES || buffer.capacity() - buffer.len() > buffer.len() / 16 {
        buffer.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_nearly_full_large_block_keeps_its_size() {
        for (len, capacity, trimmed) in [(100, 103, 100), (1 << 20, 2 << 20, 1 << 20), (999_970, 1_000_000, 1_000_000)]
        {
            let mut buffer = Vec::with_capacity(capacity);
            buffer.resize(len, 0);
            trim(&mut buffer);
            assert_eq!(buffer.capacity(), trimmed, "{len} of {capacity}");
        }
    }
}
