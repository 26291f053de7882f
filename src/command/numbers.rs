//! Reads arguments that are numbers or times.

use super::error::ParseError;
use super::quote::quote;
use std::str::FromStr;
use std::time::Duration;
use synod_proto::kv::Ttl;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::units::{UnitError, parse_positive_duration};

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// A whole number from 0.
pub(super) fn whole_number(word: &[u8]) -> Result<u64, ParseError> {
    parsed(word).ok_or_else(|| ParseError::usage(format!("{} is not a whole number", quote(word))))
}

/// A whole number that may be negative.
pub(super) fn signed_number(word: &[u8]) -> Result<i64, ParseError> {
    parsed(word).ok_or_else(|| {
        let min = i64::MIN;
        let max = i64::MAX;
        ParseError::usage(format!("{} is not a whole number from {min} to {max}", quote(word)))
    })
}

fn parsed<T: FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.trim().parse().ok()
}

/// The time after which a key expires.
pub(super) fn time_to_live(word: &[u8]) -> Result<Ttl, ParseError> {
    ttl_ms(word, "del removes a key immediately", "a key without a TTL never expires").map(Ttl::After)
}

/// The TTL of a lease, in whole milliseconds.
///
/// # Errors
/// [`ParseError`] if it is no duration, zero or too long.
pub fn lease_ttl(word: &[u8]) -> Result<Duration, ParseError> {
    ttl_ms(word, "lease revoke ends a lease immediately", "a lease can be renewed").map(Duration::from_millis)
}

/// Parses a TTL into milliseconds. `if_zero` and `if_too_long` are the advice that ends the error message in those
/// cases.
fn ttl_ms(word: &[u8], if_zero: &str, if_too_long: &str) -> Result<u64, ParseError> {
    let text = String::from_utf8_lossy(word);
    let time = parse_positive_duration(&text).map_err(|error| match error {
        UnitError::ZeroDuration => ParseError::usage(format!("a TTL must be above zero; {if_zero}")),
        error => ParseError::usage(error.to_string()),
    })?;

    let ttl_max = Duration::from_millis(TTL_MS_MAX);
    if time > ttl_max {
        let days = ttl_max.as_secs() / DAY_SECONDS;
        let words = format!("{text} exceeds the maximum TTL of {days} days; {if_too_long}");
        return Err(ParseError::usage(words));
    }

    // A fraction of a millisecond counts as a whole one.
    let ms = time.as_nanos().div_ceil(1_000_000);
    Ok(u64::try_from(ms).unwrap_or(TTL_MS_MAX).min(TTL_MS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_to_live_has_a_unit_and_bounds() {
        for (word, ms) in [("30s", 30_000), ("5m", 300_000), ("1us", 1), ("3652days", TTL_MS_MAX)] {
            assert_eq!(time_to_live(word.as_bytes()), Ok(Ttl::After(ms)), "{word}");
        }
        for (word, cause) in [
            ("0s", "above zero; del removes"),
            ("100years", "exceeds the maximum TTL of 3652 days"),
            ("30", "not a duration"),
            ("-1s", "not a duration"),
            ("soon", "not a duration"),
            ("", "not a duration"),
        ] {
            let error = time_to_live(word.as_bytes()).expect_err(word).to_string();
            assert!(error.contains(cause) && !error.contains('\n'), "{word}: {error}");
        }
    }
}
