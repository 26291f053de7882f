//! Exact addition of decimal numbers in text, the same on every machine.

use super::txn::ActionError;

/// Most digits after the point.
const FRACTION_DIGITS_MAX: u32 = 17;
/// Most digits before the point.
const WHOLE_DIGITS_MAX: u32 = 20;
/// Longest number in text.
const TEXT_BYTES_MAX: usize = 64;
/// Largest exponent, as in `1e17`.
const EXPONENT_MAX: u32 = 40;

/// The sum of two decimal numbers in its shortest form.
pub fn add(one: &[u8], other: &[u8]) -> Result<String, ActionError> {
    let term = |text| parse(text).ok_or(ActionError::NotADecimal);
    let sum = term(one)? + term(other)?; // with 37 digits each, the sum is below 2^127
    if sum.unsigned_abs() < 10_u128.pow(WHOLE_DIGITS_MAX + FRACTION_DIGITS_MAX) {
        Ok(format(sum))
    } else {
        Err(ActionError::Overflow)
    }
}

/// Parses a number such as `-12.5` or `3e-2`. The result is in units of 10^-`FRACTION_DIGITS_MAX`, so sums are exact.
fn parse(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX)?;
    let (is_negative, text) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let (digits, exponent) = match text.split_once(['e', 'E']) {
        Some((digits, exponent)) => (digits, exponent.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));

    let are_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_number = whole.len() + fraction.len() > 0 && are_digits(whole) && are_digits(fraction);
    if !is_number || exponent.unsigned_abs() > EXPONENT_MAX {
        return None;
    }

    // Without leading and trailing zeros, the result is `significant` times ten to the power of `power`.
    let joined = format!("{whole}{fraction}");
    let mantissa = joined.trim_start_matches('0');
    let significant = mantissa.trim_end_matches('0');
    let mut power = exponent - fraction.len() as i32 + FRACTION_DIGITS_MAX as i32;
    power += (mantissa.len() - significant.len()) as i32;
    if significant.is_empty() {
        return Some(0);
    }

    // A negative power means too many digits after the point. Such a number is refused, not rounded.
    let digit_count = significant.len() as i32 + power;
    if power < 0 || digit_count > (WHOLE_DIGITS_MAX + FRACTION_DIGITS_MAX) as i32 {
        return None;
    }

    let units = significant.parse::<i128>().ok()? * 10_i128.pow(power.unsigned_abs());
    Some(if is_negative { -units } else { units })
}

fn format(units: i128) -> String {
    let scale = 10_u128.pow(FRACTION_DIGITS_MAX);
    let sign = if units < 0 { "-" } else { "" };
    let whole = units.unsigned_abs() / scale;
    let fraction = units.unsigned_abs() % scale;
    let text = format!("{sign}{whole}.{fraction:017}");
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_exact_and_short() {
        for (one, other, sum) in [
            ("10.50", "0.1", "10.6"),
            ("0.1", "0.2", "0.3"),
            ("5.0e3", "2.0e2", "5200"),
            ("-1", "1", "0"),
            ("3", "-3.5", "-0.5"),
            ("0", "0.00000000000000001", "0.00000000000000001"),
            ("99999999999999999998", "1", "99999999999999999999"),
            (".5", "1.", "1.5"),
            ("1e19", "+1", "10000000000000000001"),
        ] {
            let found = add(one.as_bytes(), other.as_bytes());
            assert_eq!(found.as_deref(), Ok(sum), "{one} + {other}");
        }
        assert_eq!(add(b"99999999999999999999", b"1"), Err(ActionError::Overflow));
    }

    #[test]
    fn other_text_is_no_number() {
        let long = "1".repeat(21);
        for text in
            ["", ".", "-", "x", "1,5", " 1", "1 ", "1e", "1e99999999999", "nan", "inf", "0.000000000000000001", &long]
        {
            assert_eq!(add(text.as_bytes(), b"0"), Err(ActionError::NotADecimal), "{text:?}");
        }
        assert_eq!(add(b"0", b"\xff"), Err(ActionError::NotADecimal));
    }

    #[test]
    fn extreme_exponents_are_no_number() {
        for exponent in [i32::MIN, i32::MIN + 1, i32::MAX] {
            assert_eq!(add(format!("1e{exponent}").as_bytes(), b"0"), Err(ActionError::NotADecimal), "{exponent}");
        }
    }
}
