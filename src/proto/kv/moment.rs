//! Points in the history as users name them: a revision, a date, or some time ago.
//!
//! Not here: finding the revision of a time ([`Query::RevisionAt`](super::Query::RevisionAt)).

use crate::units::parse_duration;
use crate::wire::bytes::COUNT_MAX;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

/// A time in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// This Unix time in milliseconds.
    Date(u64),
    /// This many milliseconds ago, by the clock of the node that answers, so a wrong clock at the client does no harm.
    Ago(u64),
}

/// A point in the history. Its text is a revision such as `1041`, a duration such as `10m`, or an RFC 3339 date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The store after this revision.
    Revision(u64),
    /// The store at this time.
    Time(Moment),
}

impl From<Duration> for Moment {
    fn from(ago: Duration) -> Moment {
        Moment::Ago(millis(ago))
    }
}

impl From<SystemTime> for Moment {
    fn from(date: SystemTime) -> Moment {
        Moment::Date(date.duration_since(SystemTime::UNIX_EPOCH).map_or(0, millis))
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().min(COUNT_MAX.into()) as u64
}

impl FromStr for Point {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Point, &'static str> {
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            let revision = text.parse().ok().filter(|revision| *revision <= COUNT_MAX);
            return revision.map(Point::Revision).ok_or("a revision is at most 2^62");
        }
        let ago = || parse_duration(text.strip_suffix("ago").unwrap_or(text)).ok().map(Moment::from);
        let moment = parse_date(text).map(Moment::from).or_else(ago);
        moment.map(Point::Time).ok_or(
            "expected a revision such as 1041, a time ago such as 10m, or a date with its zone such as 2026-01-31T12:00:00Z",
        )
    }
}

/// Parses a date with a time zone. `humantime` knows only UTC, so the offset is applied here. In a URL, the offset's
/// `+` arrives as a space. The web UI writes ` UTC` for `Z`.
fn parse_date(text: &str) -> Option<SystemTime> {
    let text = text.to_ascii_uppercase().replace(" UTC", "Z");
    let (local, zone) = text.split_at(text.rfind(['Z', '+', '-', ' '])?);
    let local = humantime::parse_rfc3339(&format!("{}Z", local.replacen(' ', "T", 1))).ok()?;

    let [sign, h1, h2, m1, m2] = match *zone.as_bytes() {
        [sign, h1, h2, b':', m1, m2] | [sign, h1, h2, m1, m2] => [sign, h1, h2, m1, m2],
        [sign, h1, h2] => [sign, h1, h2, b'0', b'0'],
        _ => return (zone == "Z").then_some(local),
    };
    let number = |high: u8, low: u8| Some(char::from(high).to_digit(10)? * 10 + char::from(low).to_digit(10)?);
    let hours = number(h1, h2).filter(|hours| *hours < 24)?;
    let minutes = number(m1, m2).filter(|minutes| *minutes < 60)?;
    let offset = Duration::from_secs(u64::from(hours * 60 + minutes) * 60);

    match sign {
        b'+' | b' ' => local.checked_sub(offset),
        b'-' => local.checked_add(offset),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_is_a_revision_and_a_date_needs_its_zone() {
        let noon = |ms: u64| Some(Point::Time(Moment::Date(1_769_860_800_000 + ms)));
        for (text, point) in [
            ("0", Some(Point::Revision(0))),
            ("600", Some(Point::Revision(600))),
            ("10m", Some(Point::Time(Moment::Ago(600_000)))),
            ("1h 1s ago", Some(Point::Time(Moment::Ago(3_601_000)))),
            ("2026-01-31T12:00:00Z", noon(0)),
            ("2026-01-31t12:00:00.250z", noon(250)),
            ("2026-01-31T13:30:00+01:30", noon(0)),
            ("2026-01-31T13:00:00 01:00", noon(0)),
            ("2026-01-31 07:00:00.001-05:00", noon(1)),
            ("2026-01-31 12:00:00.871 UTC", noon(871)),
            ("2026-01-31T13:00:00+0100", noon(0)),
            ("2026-01-31 07:00:00.001-05", noon(1)),
            ("2026-01-31T13:00:00+1", None),
            ("2026-01-31 12:00:00", None),
            ("2026-01-31T12:00:00", None),
            ("2026-01-31T12:00:00+25:00", None),
            ("2026-02-30T12:00:00Z", None),
            ("2026-01-31", None),
            ("4611686018427387905", None),
            ("-1", None),
            ("ääää1", None),
            ("", None),
        ] {
            assert_eq!(text.parse().ok(), point, "{text}");
        }
    }
}
