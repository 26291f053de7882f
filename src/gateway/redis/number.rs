//! Whole numbers as Redis reads them: without a plus sign, spaces, or zeros in front.

/// The number that `text` is; `None`: it is none, or outside 64 bits.
pub fn parse(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] => return (!is_negative).then_some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    digits.iter().try_fold(0_i64, |sum, digit| {
        let digit = digit.checked_sub(b'0').filter(|digit| *digit < 10)?;
        let sum = sum.checked_mul(10)?;
        // The lowest number has no positive counterpart.
        match is_negative {
            true => sum.checked_sub(digit.into()),
            false => sum.checked_add(digit.into()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_form_is_a_number() {
        for number in [0, 1, -1, 10, i64::MAX, i64::MIN] {
            assert_eq!(parse(number.to_string().as_bytes()), Some(number));
        }
        let others = "|-|-0|+1| 1|1 |01|00|0x1|1.0|1e3|9223372036854775808|-9223372036854775809|a|1\0";
        for text in others.split('|') {
            assert_eq!(parse(text.as_bytes()), None, "{text:?}");
        }
    }
}
