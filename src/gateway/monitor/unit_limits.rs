//! Redis commands, transactions and scripts that were refused at a limit which a flag can raise.
//!
//! `limit-is-reported`: The client's node counts and logs each such refusal, and shows the last one in its status. An
//! application may repeat the unit for ever and hide the error, while its backlog grows.

use synod_paxos::time::Time;

/// The flags, without their dashes. An error at a limit names its flag.
const FLAGS: [&str; 2] = ["redis-steps", "redis-bytes"];
/// Every error at a limit begins so. Other errors may quote what the client has sent.
const ERROR_PREFIX: &str = "ERR nothing was done: ";
/// No error at a limit is longer. Scripts can return errors of any length.
const ERROR_BYTES_MAX: usize = 512;

/// One unit that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// An index into [`FLAGS`].
    flag: usize,
    /// The command, or the script with its hash.
    unit: String,
    user: String,
    error: String,
}

/// The refusals since the start.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    counts: [u64; FLAGS.len()],
    last: Option<(Refusal, Time)>,
}

impl Refusal {
    /// The flag that an error reply names as that of its limit.
    pub fn flag_of(error: &[u8]) -> Option<usize> {
        if error.len() > ERROR_BYTES_MAX {
            return None;
        }

        let text = str::from_utf8(error).ok()?.strip_prefix(ERROR_PREFIX)?;
        text.split("--").skip(1).find_map(|rest| FLAGS.iter().position(|flag| rest.starts_with(flag)))
    }

    /// `None`: the error is not that of a limit.
    pub fn of(error: &[u8], unit: impl FnOnce() -> String, user: &str) -> Option<Refusal> {
        let flag = Refusal::flag_of(error)?;
        let error = String::from_utf8_lossy(error).trim_end().replace(char::is_control, " ");
        Some(Refusal { flag, unit: unit(), user: user.into(), error })
    }

    /// The line for the log.
    pub fn line(&self) -> String {
        format!("{} of user {} was refused: {}", self.unit, self.user, self.error)
    }
}

impl Refusals {
    pub(crate) fn add(&mut self, refusal: Refusal, now: Time) {
        self.counts[refusal.flag] += 1;
        self.last = Some((refusal, now));
    }

    /// Each flag with the number of its refusals.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        FLAGS.into_iter().zip(self.counts)
    }

    /// The last refusal, for the status.
    pub(crate) fn last(&self, now: Time) -> Option<String> {
        let (refusal, at) = self.last.as_ref()?;
        Some(format!("{} s ago, {}", now.since(*at).as_secs(), refusal.line()))
    }
}
