//! The report of a torture run: figures, text and exit code.

use super::load::ClientResults;
use super::redis::RedisResults;
use super::schedule::FaultKind;
use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitStatus;
use std::time::Duration;

/// Longest allowed time without a write while a majority is available.
pub(crate) const GAP_MAX: Duration = Duration::from_secs(5);

/// The result of a torture run.
#[derive(Debug)]
pub struct Report {
    /// Number of completed faults of each kind.
    pub cycles: BTreeMap<FaultKind, u32>,
    /// The longest time without a write while a majority was available, and its start.
    pub gap: (Duration, Duration),
    /// Time during which faults were injected.
    pub lasted: Duration,
    /// The results of the clients.
    pub results: ClientResults,
    /// The states of the nodes, if they differ in the end.
    pub disagreement: Option<String>,
    /// Nodes that ended unexpectedly.
    pub died: Vec<(u16, ExitStatus)>,
    /// Whether Ctrl-C ended the run early.
    pub is_interrupted: bool,
}

impl Report {
    /// The exit code: 1 for a failure, 130 if interrupted, 3 if no operation was done, 4 if undecided. The first that
    /// applies counts.
    pub fn code(&self) -> u8 {
        let redis = self.results.redis.as_ref();
        let is_broken = self.results.violation.is_some()
            || redis.is_some_and(|redis| redis.violation.is_some() || redis.is_unserved)
            || self.disagreement.is_some()
            || !self.died.is_empty()
            || self.gap.0 > GAP_MAX;

        if is_broken {
            1
        } else if self.is_interrupted {
            130
        } else if self.results.done == 0 || redis.is_some_and(|redis| redis.done == 0) {
            3
        } else if !self.results.undecided.is_empty() || redis.is_some_and(|redis| redis.undecided > 0) {
            4
        } else {
            0
        }
    }
}

impl fmt::Display for RedisResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.counts {
            writeln!(f, "{count:6} {name}")?;
        }
        if self.is_unserved {
            writeln!(f, "REDIS CLIENTS WERE NOT SERVED AFTER THE FAULTS HAD ENDED")?;
        }
        match &self.violation {
            Some(text) => writeln!(f, "A REDIS REPLY IS WRONG: {text}"),
            None if self.done == 0 => writeln!(f, "no Redis command was done"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientResults { done, not_done, unknown, rounds, .. } = &self.results;
        for kind in FaultKind::ALL {
            let count = self.cycles.get(&kind).copied().unwrap_or_default();
            writeln!(f, "{count:6} {}", kind.name())?;
        }

        let total = done + not_done + unknown;
        writeln!(
            f,
            "{total} operations in {:.1?}: {done} done, {not_done} certainly not done, {unknown} unknown",
            self.lasted
        )?;
        let (gap, since) = self.gap;
        writeln!(
            f,
            "longest time without a write while a majority was available: {gap:.1?}, from {since:.1?} on; at most {GAP_MAX:?} is allowed"
        )?;

        for (id, status) in &self.died {
            writeln!(f, "NODE {id} ENDED UNEXPECTEDLY: {status}")?;
        }
        if gap > GAP_MAX {
            writeln!(f, "THE TIME WITHOUT A WRITE IS TOO LONG")?;
        }
        if let Some(states) = &self.disagreement {
            writeln!(f, "THE NODES HAVE DIFFERENT STATES: {states}")?;
        }
        for file in &self.results.undecided {
            writeln!(f, "undecided: {}", file.display())?;
        }

        match &self.results.redis {
            Some(redis) => write!(f, "{redis}")?,
            None => writeln!(f, "no Redis clients ran, because the flags moved the Redis ports")?,
        }
        match &self.results.violation {
            Some((file, words)) => {
                write!(f, "THE HISTORY IS NOT LINEARIZABLE: {}\n{words}", file.display())
            }
            None if *done == 0 => writeln!(f, "no operation was done, so this run proves nothing"),
            None if !self.results.undecided.is_empty() => writeln!(f, "some histories could not be decided"),
            None => {
                writeln!(f, "{rounds} histories are linearizable: no acknowledged write was lost, no read was stale")
            }
        }
    }
}
