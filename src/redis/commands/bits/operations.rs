//! Operations on the bits of a string. The first bit of a byte is its most significant one.

use std::ops::Range;

/// A search skips this many equal bytes at once.
const BLOCK_BYTES: usize = 512;
/// One comparison rules out a value up to this length, which is that of a large string's page.
const SHORT_BYTES: usize = 2 << 10;

/// A part of a value. Negative positions count from its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The first position.
    pub(super) start: i64,
    /// The last position; `None`: the end of the value.
    pub(super) end: Option<i64>,
    /// Positions are those of bits, or else of bytes.
    pub(super) is_bits: bool,
}

/// How BITOP combines values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BitOperation {
    And,
    Or,
    Xor,
    Not,
}

/// A number within the bits of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Field {
    /// The position of its first bit.
    pub(super) offset: usize,
    /// Its width: 1 to 64, or to 63 without a sign.
    pub(super) bits: u32,
    /// Whether it can be negative.
    pub(super) is_signed: bool,
}

/// A step of BITFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FieldStep {
    /// The number that it reads or changes.
    pub(super) field: Field,
    /// What it does.
    pub(super) change: FieldChange,
    /// What happens if the new number does not fit.
    pub(super) overflow: Overflow,
}

/// What a step of BITFIELD does with its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldChange {
    Get,
    Set(i64),
    Add(i64),
}

/// What becomes of a number that does not fit into its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overflow {
    /// Its lowest bits.
    Wrap,
    /// The nearest number that fits.
    Saturate,
    /// Nothing: the field stays as it is.
    Fail,
}

/// The bit at a position. After the end of the value, all bits are 0.
pub(super) fn get(value: &[u8], offset: usize) -> bool {
    value.get(offset / 8).is_some_and(|byte| byte & mask(offset) != 0)
}

/// Sets a bit of a value that is long enough.
pub(super) fn set(value: &mut [u8], offset: usize, is_set: bool) {
    let byte = &mut value[offset / 8];
    *byte = if is_set { *byte | mask(offset) } else { *byte & !mask(offset) };
}

fn mask(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

/// The number of bits that are 1.
pub(super) fn count(value: &[u8], bits: Range<usize>) -> usize {
    let bytes = bits.start / 8..bits.end.div_ceil(8);
    let outside = (8 * bytes.start..bits.start).chain(bits.end..8 * bytes.end).filter(|offset| get(value, *offset));
    simd_popcnt::popcnt(&value[bytes]) as usize - outside.count()
}

/// The position of the first bit among `bits` that equals `is_set`; `None`: there is none.
pub(super) fn position(value: &[u8], is_set: bool, bits: Range<usize>) -> Option<usize> {
    let without_bit = if is_set { &[0; SHORT_BYTES] } else { &[0xff; SHORT_BYTES] };
    if without_bit.starts_with(value) {
        return None;
    }

    let skipped = &without_bit[..BLOCK_BYTES];
    let mut offset = bits.start;
    while offset < bits.end {
        // Skip whole blocks, and then whole bytes, that cannot contain the bit.
        let rest = &value[offset / 8..bits.end.div_ceil(8)];
        let blocks =
            BLOCK_BYTES * rest.as_chunks::<BLOCK_BYTES>().0.iter().take_while(|block| **block == skipped).count();
        match blocks + rest[blocks..].iter().take_while(|byte| **byte == skipped[0]).count() {
            0 if get(value, offset) == is_set => return Some(offset),
            0 => offset += 1,
            bytes => offset = 8 * (offset / 8 + bytes),
        }
    }
    None
}

/// The bits of a part of a value with this many bytes.
pub(super) fn range(bytes: usize, part: Option<Part>) -> Range<usize> {
    let Part { start, end, is_bits } = part.unwrap_or(Part { start: 0, end: None, is_bits: false });
    let unit = if is_bits { 1 } else { 8 };
    let length = i64::try_from(bytes * 8 / unit).unwrap_or(i64::MAX);
    let end = end.unwrap_or(-1);

    let place = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let start = place(start);
    let end = place(end).min(length - 1);
    if start <= end {
        start as usize * unit..(end as usize + 1) * unit
    } else {
        0..0
    }
}

/// Combines `result` with a value in pieces, which is not longer. A shorter one continues with bits that are 0.
pub(super) fn combine<'p>(operation: BitOperation, mut result: &mut [u8], pieces: impl Iterator<Item = &'p [u8]>) {
    for piece in pieces {
        let (common, rest) = result.split_at_mut(piece.len());
        combine_piece(operation, common, piece);
        result = rest;
    }
    if operation == BitOperation::And {
        result.fill(0);
    }
}

fn combine_piece(operation: BitOperation, result: &mut [u8], piece: &[u8]) {
    let pairs = result.iter_mut().zip(piece);
    match operation {
        BitOperation::And => {
            for (result, byte) in pairs {
                *result &= byte;
            }
        }
        BitOperation::Or => {
            for (result, byte) in pairs {
                *result |= byte;
            }
        }
        BitOperation::Xor => {
            for (result, byte) in pairs {
                *result ^= byte;
            }
        }
        BitOperation::Not => {
            for (result, byte) in pairs {
                *result = !byte;
            }
        }
    }
}

/// Runs a step of BITFIELD on a value that is long enough for its changes. `None`: the new number does not fit.
pub(super) fn run_step(value: &mut [u8], step: &FieldStep) -> Option<i64> {
    let before = read(value, step.field);
    let (wanted, is_old_returned) = match step.change {
        FieldChange::Get => return Some(before as i64),
        // A negative number counts as a large one in a field without a sign.
        FieldChange::Set(number) if !step.field.is_signed => (i128::from(number as u64), true),
        FieldChange::Set(number) => (i128::from(number), true),
        FieldChange::Add(number) => (before + i128::from(number), false),
    };
    let after = fit(wanted, step)?;
    write(value, step.field, after);
    Some(if is_old_returned { before as i64 } else { after as i64 })
}

fn fit(number: i128, step: &FieldStep) -> Option<i128> {
    let Field { bits, is_signed, .. } = step.field;
    let size = 1_i128 << bits;
    let least = if is_signed { -size / 2 } else { 0 };
    let most = least + size - 1;
    if (least..=most).contains(&number) {
        return Some(number);
    }

    match step.overflow {
        Overflow::Fail => None,
        Overflow::Saturate => Some(number.clamp(least, most)),
        Overflow::Wrap => Some((number - least).rem_euclid(size) + least),
    }
}

fn read(value: &[u8], field: Field) -> i128 {
    let bits = (field.offset..).take(field.bits as usize);
    let number = bits.fold(0_i128, |number, offset| number * 2 + i128::from(get(value, offset)));
    let size = 1_i128 << field.bits;
    if field.is_signed && number >= size / 2 { number - size } else { number }
}

fn write(value: &mut [u8], field: Field, number: i128) {
    for bit in 0..field.bits {
        let is_set = number >> (field.bits - 1 - bit) & 1 == 1;
        set(value, field.offset + bit as usize, is_set);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn counts_and_positions_are_those_of_single_bits(
            runs in prop::collection::vec((prop_oneof![Just(0), Just(0xff), any::<u8>()], prop_oneof![1..3_usize, 500..600_usize]), 0..4),
            start in -50_i64..50,
            end in prop::option::of(-50_i64..50),
            is_bits: bool,
            is_set: bool,
        ) {
            let value = Vec::from_iter(runs.into_iter().flat_map(|(byte, count)| vec![byte; count]));
            let bits = range(value.len(), Some(Part { start, end, is_bits }));
            let found = bits.clone().find(|offset| get(&value, *offset) == is_set);
            prop_assert_eq!(position(&value, is_set, bits.clone()), found);
            prop_assert_eq!(count(&value, bits.clone()), bits.filter(|offset| get(&value, *offset)).count());
        }

        #[test]
        fn a_number_is_read_as_it_was_written(offset in 0_usize..20, bits in 1_u32..=64, number: i64, is_signed: bool) {
            let bits = if is_signed { bits } else { bits.min(63) };
            let field = Field { offset, bits, is_signed };
            let step = |change| FieldStep { field, change, overflow: Overflow::Wrap };
            let mut value = vec![0xa5; 11];
            run_step(&mut value, &step(FieldChange::Set(number)));
            let shift = 64 - bits;
            let expected = if is_signed { number << shift >> shift } else { ((number as u64) << shift >> shift) as i64 };
            prop_assert_eq!(run_step(&mut value, &step(FieldChange::Get)), Some(expected));
            let is_outside = |at: &usize| !(offset..offset + bits as usize).contains(at);
            prop_assert!((0..88).filter(is_outside).all(|at| get(&value, at) == get(&[0xa5], at % 8)));
        }
    }
}
