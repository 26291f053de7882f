//! The two indexes of a sorted set.
//!
//! A set of n members has 2n elements. Ranks 0 to n − 1 are ordered by member, and ranks n to 2n − 1 by score and member.

use super::u64_at;
use std::ops::Deref;

const BY_MEMBER: u8 = b'm';
const BY_SCORE: u8 = b's';
const SIGN: u64 = 1 << 63;

/// Longest subkey without an allocation. A UUID or a SHA-1 in hexadecimal fits beside its score.
const SHORT_BYTES_MAX: usize = 62;

/// A subkey of either index.
pub struct Subkey(Repr);

enum Repr {
    Short(u8, [u8; SHORT_BYTES_MAX]),
    Long(Vec<u8>),
}

impl Subkey {
    #[inline]
    fn of<const N: usize>(head: [u8; N], member: &[u8]) -> Subkey {
        let mut bytes = [0; SHORT_BYTES_MAX];
        let Some(rest) = bytes.get_mut(N..N + member.len()) else {
            return Subkey(Repr::Long([&head, member].concat()));
        };
        rest.copy_from_slice(member);
        bytes[..N].copy_from_slice(&head);
        Subkey(Repr::Short((N + member.len()) as u8, bytes))
    }
}

impl Deref for Subkey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Short(length, bytes) => &bytes[..usize::from(*length)],
            Repr::Long(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for Subkey {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// A score as bytes that sort like the numbers. Minus zero becomes zero.
pub(crate) fn encode_score(score: f64) -> [u8; 8] {
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }.to_be_bytes()
}

/// The score at the start of these bytes.
pub(crate) fn decode_score(bytes: &[u8]) -> f64 {
    let bits = u64_at(bytes, 0);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN })
}

/// The subkey whose value is the member's encoded score.
pub(crate) fn member_subkey(member: &[u8]) -> Subkey {
    Subkey::of([BY_MEMBER], member)
}

/// The subkey that orders the member by its score. Its value is empty.
pub(crate) fn score_subkey(score: f64, member: &[u8]) -> Subkey {
    let mut head = [BY_SCORE; 9];
    head[1..].copy_from_slice(&encode_score(score));
    Subkey::of(head, member)
}

/// The member and the score of an element of either index.
pub fn decode<'a>(subkey: &'a [u8], value: &[u8]) -> (&'a [u8], f64) {
    match subkey {
        [BY_SCORE, rest @ ..] => (rest.get(8..).unwrap_or_default(), decode_score(rest)),
        _ => (subkey.get(1..).unwrap_or_default(), decode_score(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_any_length_comes_back_from_both_subkeys() {
        for member in (0..2 * SHORT_BYTES_MAX as u8).map(|length| Vec::from_iter(0..length)) {
            assert_eq!(decode(&member_subkey(&member), &encode_score(1.5)), (&member[..], 1.5));
            assert_eq!(decode(&score_subkey(1.5, &member), b""), (&member[..], 1.5));
        }
    }

    #[test]
    fn encoded_scores_sort_like_numbers() {
        let scores = [f64::NEG_INFINITY, -1.5, -f64::MIN_POSITIVE, 0.0, 5e-324, 2.0, f64::INFINITY];
        assert!(scores.map(encode_score).is_sorted_by(|one, next| one < next));
        assert_eq!(scores.map(|score| decode_score(&encode_score(score))), scores);
        assert_eq!(encode_score(-0.0), encode_score(0.0));
    }
}
