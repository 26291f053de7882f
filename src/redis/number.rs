//! Numbers as Redis reads and prints them.

use crate::error::{self, Error};
use synod_proto::kv::decimal;

/// The longest text of a floating-point number, as in Redis.
const FLOAT_BYTES_MAX: usize = 5 << 10;

/// A 64-bit integer without a plus sign, spaces or leading zeros.
#[inline]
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
        // A negative number is summed downwards, because `i64::MIN` has no positive counterpart.
        if is_negative {
            sum.checked_sub(digit.into())
        } else {
            sum.checked_add(digit.into())
        }
    })
}

/// A part of a stream id. Leading spaces, zeros and a plus sign are allowed.
pub(crate) fn unsigned(word: &[u8]) -> Option<u64> {
    std::str::from_utf8(word.trim_ascii_start()).ok()?.parse().ok()
}

/// An argument that must be an integer.
pub fn integer(word: &[u8]) -> Result<i64, Error> {
    parse(word).ok_or(error::NOT_AN_INTEGER)
}

/// An argument that must be a floating-point number. Infinity is one; NaN and numbers beyond a double's range are not.
pub fn double(word: &[u8]) -> Result<f64, Error> {
    if let Some(value) = whole(word) {
        return Ok(value);
    }
    let value = strtod(word).ok_or(error::NOT_A_FLOAT)?;
    let exponent_marks: &[u8] = if word.iter().any(|byte| b"xX".contains(byte)) { b"pP" } else { b"eE" };
    let mut mantissa = word.iter().take_while(|byte| !exponent_marks.contains(byte));
    let is_rounded_away = (value.is_infinite() || value == 0.0) && mantissa.any(|byte| (b'1'..=b'9').contains(byte));
    if is_rounded_away { Err(error::NOT_A_FLOAT) } else { Ok(value) }
}

/// A bound of a score range. Redis is more lenient here: the text may be empty, begin with
/// spaces, or overflow to infinity.
pub(crate) fn lenient_double(word: &[u8]) -> Option<f64> {
    if let Some(value) = whole(word) {
        return Some(value);
    }
    let word = word.split(|byte| *byte == 0).next().unwrap_or_default();
    if word.is_empty() { Some(0.0) } else { strtod(word.trim_ascii_start()) }
}

/// The usual score: a whole number of up to 15 digits, which a double holds exactly.
fn whole(word: &[u8]) -> Option<f64> {
    let (sign, digits) = word.strip_prefix(b"-").map_or((1.0, word), |digits| (-1.0, digits));
    let add = |sum: i64, byte: &u8| byte.is_ascii_digit().then(|| sum.wrapping_mul(10) + i64::from(byte & 0xf));
    (1..=15).contains(&digits.len()).then(|| digits.iter().try_fold(0, add))?.map(|sum| sign * sum as f64)
}

/// The whole text as C's `strtod` reads it, except NaN.
fn strtod(word: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(word).ok().filter(|text| text.len() <= FLOAT_BYTES_MAX)?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    match unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0X")) {
        Some(digits) => hexadecimal(digits).map(|value| if text.starts_with('-') { -value } else { value }),
        None => text.parse().ok(),
    }
    .filter(|value| !value.is_nan())
}

fn hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut digits = whole.chars().chain(fraction.chars()).peekable();
    digits.peek()?;
    let value = digits.try_fold(0.0, |sum, digit| Some(sum * 16.0 + f64::from(digit.to_digit(16)?)))?;
    let exponent = exponent.parse::<i32>().ok()?.saturating_sub(4 * fraction.len() as i32);
    Some(value * 2_f64.powi(exponent))
}

/// A double as Redis 7.2 prints it: with the fewest digits that identify it.
pub fn format_double(value: f64) -> String {
    if !value.is_finite() || value == 0.0 {
        return value.to_string().to_lowercase();
    }
    if value.fract() == 0.0 && value.abs() <= (1_u64 << 62) as f64 {
        return (value as i64).to_string();
    }

    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");

    // The number of zeros between the last significant digit and the point. A negative one counts the digits after the
    // point.
    let zeros = exponent + 1 - digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-6..=7).contains(&zeros) || exponent.abs() < 4 {
        value.to_string()
    } else {
        format!("{digits}e{exponent:+}")
    }
}

/// Passes the text of [`format_double`] to `take`. The usual scores take a faster way, which needs no allocation.
pub(crate) fn with_double(value: f64, take: impl FnOnce(&[u8])) {
    if (1e-3..1e15).contains(&value.abs()) || value.to_bits() == 0 {
        if value as i64 as f64 == value {
            return take(itoa::Buffer::new().format(value as i64).as_bytes());
        }

        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value).as_bytes();
        let places = text.iter().rev().take_while(|byte| **byte != b'.').count();
        // If two texts are equally close to the value, `zmij` chooses the even one, and `format_double` the higher one.
        // Such a tie takes the slow way, and so does a number that `format_double` may write with an exponent.
        let scaled = value.abs() * f64::from(1 << places);
        let is_tie = scaled - scaled as i64 as f64 == 0.5;
        if !is_tie && (places <= 6 || value.abs() < 1e4) {
            return take(text);
        }
    }
    take(format_double(value).as_bytes());
}

/// A double with 1 to 17 significant digits, as C's `%g` prints it.
pub(crate) fn format_general(value: f64, precision: usize) -> String {
    let places = precision - 1;
    if !value.is_finite() {
        return value.to_string().to_lowercase();
    }
    if value.fract() == 0.0 && value.abs() < 10_f64.powi(precision as i32) {
        return if value == 0.0 { value.to_string() } else { (value as i64).to_string() };
    }

    let scientific = format!("{value:.places$e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    match exponent {
        -4.. if exponent <= places as i32 => {
            trim_fraction(&format!("{value:.*}", (places as i32 - exponent) as usize)).to_string()
        }
        _ => format!("{}e{exponent:+03}", trim_fraction(digits)),
    }
}

fn trim_fraction(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// The sum for INCRBYFLOAT and HINCRBYFLOAT, with at most 17 digits after the point. Redis adds in extended precision, so
/// that 0.1 + 0.2 is 0.3. Exact decimal addition does the same; numbers that are too long for it are added as doubles.
pub(crate) fn add_floats(one: &[u8], other: &[u8]) -> Result<String, Error> {
    if let Ok(sum) = decimal::add(one, other) {
        return Ok(sum);
    }

    let sum = double(one)? + double(other)?;
    if !sum.is_finite() {
        return Err(error::FLOAT_OVERFLOW);
    }

    let mut text = sum.to_string();
    if text.split_once('.').is_some_and(|(_, fraction)| fraction.len() > 17) {
        text = trim_fraction(&format!("{sum:.17}")).to_string();
    }
    Ok(if text == "-0" { "0".into() } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_printed_as_by_redis() {
        let table = [
            (0.1, "0.1"),
            (-3.0, "-3"),
            (4e18, "4000000000000000000"),
            (5e18, "5e+18"),
            (1.234_567_890_123_456_7e23, "123456789012345670000000"),
            (1.234_567_890_123_456_8e24, "1.2345678901234568e+24"),
            (0.000_001, "0.000001"),
            (-1.5e-7, "-1.5e-7"),
            (0.000_123_456_78, "1.2345678e-4"),
            (1_234.567_890_123_456_7, "1234.5678901234567"),
            (12_345_678.123_456_79, "1.234567812345679e+7"),
            (f64::NEG_INFINITY, "-inf"),
        ];
        for (value, text) in table {
            assert_eq!(format_double(value), text);
            assert_eq!(double(text.as_bytes()), Ok(value));
        }
        for text in ["", "-", "--1", " 1", "1 ", "nan", "1e999", "1e-999", "0x", "1x"] {
            assert_eq!(double(text.as_bytes()), Err(error::NOT_A_FLOAT), "{text:?}");
        }
        assert_eq!(double(b"-0x1.8p1"), Ok(-3.0));
        for text in ["0", "-0", "007", "-12", "999999999999999", "9007199254740993", "99999999999999999999"] {
            let bits = text.parse().ok().map(f64::to_bits);
            assert_eq!(double(text.as_bytes()).ok().map(f64::to_bits), bits, "{text}");
            assert_eq!(lenient_double(text.as_bytes()).map(f64::to_bits), bits, "{text}");
        }
    }

    #[test]
    fn quick_doubles_have_the_same_digits() {
        let mut rng = fastrand::Rng::with_seed(1);
        let special = [0.0, -0.0, 1e-3, 1e4, 1e15, f64::INFINITY, f64::NAN];
        let random = (0..30_000).map(|_| {
            let digits = (rng.i64(..) >> rng.u32(..64)) as f64;
            digits
                / if rng.bool() {
                    10_f64.powi(rng.i32(0..20))
                } else {
                    2_f64.powi(rng.i32(0..30))
                }
        });
        for value in special.into_iter().chain(random) {
            with_double(value, |text| assert_eq!(str::from_utf8(text).unwrap(), format_double(value)));
        }
    }

    #[test]
    fn floats_of_any_length_are_added() {
        assert_eq!(add_floats(b"0.1", b"0.2").unwrap(), "0.3");
        assert_eq!(add_floats(b"0", b"0.0012345678901234567").unwrap(), "0.00123456789012346");
        assert_eq!(add_floats(b"1", b"inf"), Err(error::FLOAT_OVERFLOW));
    }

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
