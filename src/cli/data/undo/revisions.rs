//! Revisions as `synod undo` takes them: `12`, or `12..15`, which includes both.

use std::str::FromStr;
use synod_proto::wire::bytes::COUNT_MAX;

/// A summary lists at most this many runs of consecutive revisions.
const LISTED_RUNS_MAX: usize = 100;

/// Consecutive revisions, from 1 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Revisions {
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Revisions {
    /// The arguments for exactly these revisions, which ascend.
    pub(super) fn list(revisions: &[u64]) -> String {
        let runs = revisions.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
            [first, .., last] => format!("{first}..{last}"),
            _ => run[0].to_string(),
        });
        Vec::from_iter(runs).join(" ")
    }

    /// As [`Revisions::list`], but only the first and the last if other clients have written between them too often.
    pub(super) fn short_list(revisions: &[u64]) -> String {
        let gaps = revisions.windows(2).filter(|pair| pair[0] + 1 != pair[1]).count();
        match revisions {
            [first, .., last] if gaps >= LISTED_RUNS_MAX => {
                format!("{first} to {last}, between those of other clients")
            }
            _ => Revisions::list(revisions),
        }
    }
}

impl FromStr for Revisions {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Revisions, &'static str> {
        let (first, last) = text.split_once("..").unwrap_or((text, text));
        match (first.parse(), last.parse()) {
            (Ok(first @ 1..), Ok(last @ ..=COUNT_MAX)) if first <= last => Ok(Revisions { first, last }),
            _ => Err(
                "expected a revision such as 1042, or several such as 1042..1045; name keys with --key or --prefix, and a time with --to",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_no_revision_of_another_client() {
        assert_eq!(Revisions::list(&[3, 5, 6, 7, 9]), "3 5..7 9");
        assert_eq!("5..7".parse(), Ok(Revisions { first: 5, last: 7 }));
        assert!(["0", "7..5", "5..", "10m", "app/"].iter().all(|text| text.parse::<Revisions>().is_err()));
    }
}
