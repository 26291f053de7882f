//! Parses and formats sizes and durations: `64KiB`, `8MiB`, `1GiB` or plain bytes; `50ms`, `5s`, `1m30s`.
//!
//! All flags, scripts and debug commands use these functions.

use std::fmt;
use std::time::Duration;

/// Units of size, largest first.
const SIZE_UNITS: [(&str, u64); 4] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Why a size or a duration is invalid. The message is one line for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum UnitError {
    /// Not a whole number with a known unit.
    Size { text: String },
    /// A size that does not fit 64 bits.
    SizeTooLarge { text: String },
    /// Not a number with a unit of time.
    Duration { text: String, why: String },
    /// Zero where a positive duration is required.
    ZeroDuration,
}

impl fmt::Display for UnitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnitError::Size { text } => {
                write!(f, "`{text}` is not a size: write bytes, or a number with KiB, MiB or GiB")
            }
            UnitError::SizeTooLarge { text } => write!(f, "the size `{text}` is too large"),
            UnitError::Duration { text, why } => {
                write!(f, "`{text}` is not a duration such as 50ms, 5s or 1m30s: {why}")
            }
            UnitError::ZeroDuration => write!(f, "the duration must be above zero"),
        }
    }
}

impl std::error::Error for UnitError {}

/// Parses a size in bytes: `4096`, `64KiB`, `8 MiB`, `1GiB`.
///
/// # Errors
/// [`UnitError::Size`] if the text is not a whole number with a known unit. [`UnitError::SizeTooLarge`] if the size
/// does not fit 64 bits.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    let trimmed = text.trim();
    let digits_end = trimmed.find(|c: char| !c.is_ascii_digit()).unwrap_or(trimmed.len());
    let (digits, unit) = trimmed.split_at(digits_end);
    let unit = unit.trim_start();

    let bad = || UnitError::Size { text: text.into() };
    let scale = if unit.is_empty() {
        1
    } else {
        SIZE_UNITS.iter().find(|(name, _)| *name == unit).map(|(_, scale)| *scale).ok_or_else(bad)?
    };

    if digits.is_empty() {
        return Err(bad());
    }
    let too_large = || UnitError::SizeTooLarge { text: text.into() };
    let number: u64 = digits.parse().map_err(|_| too_large())?;
    number.checked_mul(scale).ok_or_else(too_large)
}

/// Like [`parse_size`], for sizes in memory.
///
/// # Errors
/// Those of [`parse_size`], and [`UnitError::SizeTooLarge`] if the size does not fit a `usize`.
pub fn parse_size_in_memory(text: &str) -> Result<usize, UnitError> {
    usize::try_from(parse_size(text)?).map_err(|_| UnitError::SizeTooLarge { text: text.into() })
}

/// Parses a duration with a unit: `50ms`, `5s`, `1m30s`. Zero is allowed.
///
/// # Errors
/// [`UnitError::Duration`] if the number or its unit is missing or invalid. `M` is invalid too: it would mean months, and is
/// easily meant as minutes.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let has_months = text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M");
    let lower = || text.trim().to_lowercase();
    let why = match humantime::parse_duration(text.trim()) {
        Ok(_) if has_months => "write m for minutes, or `months`".into(),
        Ok(duration) => return Ok(duration),
        Err(_) if humantime::parse_duration(&lower()).is_ok() => format!("units are in lower case, as in {}", lower()),
        Err(why) => why.to_string(),
    };
    Err(UnitError::Duration { text: text.into(), why })
}

/// Like [`parse_duration`], but refuses zero.
///
/// # Errors
/// Those of [`parse_duration`], and [`UnitError::ZeroDuration`].
pub fn parse_positive_duration(text: &str) -> Result<Duration, UnitError> {
    match parse_duration(text)? {
        Duration::ZERO => Err(UnitError::ZeroDuration),
        duration => Ok(duration),
    }
}

/// Formats a duration without spaces. [`parse_duration`] reads the result.
pub fn format_duration(duration: Duration) -> String {
    humantime::format_duration(duration).to_string().replace(' ', "")
}

/// Formats a remaining time like [`format_duration`]: in milliseconds, and from one minute on in whole seconds.
pub fn format_time_left(ms: u64) -> String {
    format_duration(Duration::from_millis(if ms < 60_000 { ms } else { ms - ms % 1_000 }))
}

/// Formats a duration for people, with at least two digits: `850 µs`, `1.2 ms`, `40 s`.
pub fn round_duration(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    // The limits apply to the rounded number: 999.7 µs is shown as 1 ms.
    if seconds < 999.5e-6 {
        format!("{:.0} µs", seconds * 1e6)
    } else if seconds < 999.5e-3 {
        format!("{} ms", two_digits(seconds * 1e3))
    } else {
        format!("{} s", two_digits(seconds))
    }
}

/// Formats a size for people, with at least two digits: `512 B`, `4.1 MiB`, `57 GiB`.
pub fn round_size(bytes: u64) -> String {
    let unit = SIZE_UNITS.iter().find(|(_, scale)| bytes >= *scale);
    let (name, scale) = unit.unwrap_or(&("B", 1));
    format!("{} {name}", two_digits(bytes as f64 / *scale as f64))
}

/// A number from 1 on, with a decimal place if it would have only one digit.
fn two_digits(number: f64) -> String {
    let rounded = (number * 10.0).round() / 10.0;
    if rounded < 10.0 && rounded.fract() != 0.0 {
        format!("{rounded:.1}")
    } else {
        format!("{number:.0}")
    }
}

/// A count with its noun, which must have a regular plural: `1 key`, `2 keys`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("1", 1),
            ("4096", 4096),
            ("64KiB", 65_536),
            ("8MiB", 8 << 20),
            ("1GiB", 1 << 30),
            ("7B", 7),
            (" 2 KiB ", 2048),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn an_invalid_size_is_refused_with_a_reason() {
        for text in ["", "KiB", "-1", "1.5MiB", "5 MB", "5kib", "x"] {
            assert_eq!(parse_size(text), Err(UnitError::Size { text: text.into() }), "{text}");
        }
        for text in ["99999999999999999999", "18446744073709551615GiB"] {
            assert_eq!(parse_size(text), Err(UnitError::SizeTooLarge { text: text.into() }), "{text}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(parse_duration("50ms"), Ok(Duration::from_millis(50)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert_eq!(parse_positive_duration("0s"), Err(UnitError::ZeroDuration));
        for text in ["", "5", "s", "5 parsecs", "-1s"] {
            assert!(matches!(parse_duration(text), Err(UnitError::Duration { .. })), "{text}");
        }
        assert_eq!(format_duration(Duration::from_millis(90_500)), "1m30s500ms");
        assert_eq!([29_500, 599_989].map(format_time_left), ["29s500ms", "9m59s"]);
    }

    #[test]
    fn units_in_upper_case_are_explained() {
        assert!(parse_duration("1H").unwrap_err().to_string().ends_with("as in 1h"));
        for text in ["1M", "1h30M"] {
            assert!(parse_duration(text).unwrap_err().to_string().ends_with("m for minutes, or `months`"), "{text}");
        }
        assert_eq!(parse_duration("1month"), Ok(Duration::from_secs(2_630_016)));
    }

    #[test]
    fn people_read_two_digits_and_a_unit() {
        for (micros, words) in [
            (0, "0 µs"),
            (999, "999 µs"),
            (1_000, "1 ms"),
            (1_849, "1.8 ms"),
            (9_960, "10 ms"),
            (999_600, "1 s"),
            (1_800_000, "1.8 s"),
            (95_000_000, "95 s"),
        ] {
            assert_eq!(round_duration(Duration::from_micros(micros)), words);
        }
        for (bytes, words) in
            [(0, "0 B"), (1023, "1023 B"), (1536, "1.5 KiB"), (4 << 20, "4 MiB"), (61_000_000_000, "57 GiB")]
        {
            assert_eq!(round_size(bytes), words);
        }
    }
}
