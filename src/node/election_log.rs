//! Keeps a flood of elections out of the log. A duel has hundreds of rounds, which all look the same.
//!
//! Lines about elections form a burst while they follow each other within [`QUIET`]. The first lines of a burst are
//! logged, and the others are summarized.

use std::time::Duration;
use synod_paxos::Note;
use synod_paxos::time::Time;

/// Lines of a burst that are logged. One election takes up to five.
const LINES_MAX: u32 = 12;
/// A burst ends after this time without a line.
const QUIET: Duration = Duration::from_secs(1);
/// A burst that lasts is summarized at this interval.
const SUMMARY_EVERY: Duration = Duration::from_secs(10);

/// The current burst.
#[derive(Debug, Default)]
pub(crate) struct ElectionLog {
    /// The number of lines in the burst so far, and the time of the last one.
    lines: u32,
    last_at: Time,
    /// Lines that were left out since the last summary, and the time of the first one.
    skipped: u32,
    skipped_since: Time,
    /// The last of them that concerns this node's role.
    role: Option<Note>,
}

impl ElectionLog {
    /// Whether a note is logged. If not, the next summary counts it.
    pub(crate) fn admits(&mut self, now: Time, note: &Note) -> bool {
        let is_role = matches!(
            note,
            Note::StartsPreVote { .. }
                | Note::StartsPhase1 { .. }
                | Note::Leads { .. }
                | Note::Follows { .. }
                | Note::StepsDown { .. }
                | Note::LostElection { .. }
                | Note::LeaderLost { .. }
        );
        if !is_role && !matches!(note, Note::CatchesUp { .. }) {
            return true;
        }

        // After a quiet time, a new burst begins, unless the summary of the last one is still to be logged.
        if now.since(self.last_at) >= QUIET && self.skipped == 0 {
            self.lines = 0;
        }
        self.lines = self.lines.saturating_add(1);
        self.last_at = now;
        if self.lines <= LINES_MAX {
            return true;
        }

        if self.skipped == 0 {
            self.skipped_since = now;
        }
        self.skipped += 1;
        if is_role {
            self.role = Some(note.clone());
        }
        false
    }

    /// When the next summary is due.
    pub(crate) fn due_at(&self) -> Option<Time> {
        (self.skipped > 0).then(|| (self.last_at + QUIET).min(self.skipped_since + SUMMARY_EVERY))
    }

    /// The summary of the lines that were left out, if it is due.
    pub(crate) fn summary(&mut self, now: Time) -> Option<String> {
        self.due_at().filter(|due| *due <= now)?;
        let lines = synod_proto::units::counted(std::mem::take(&mut self.skipped).into(), "line");
        let last = self.role.take().map(|role| format!("; the last: {role}"));
        Some(format!("left out {lines} about elections (RUST_LOG=debug shows them){}", last.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::NodeId;

    fn lost(node: u16) -> Note {
        let leader = NodeId(node);
        let reason = "silent";
        Note::LeaderLost { leader, reason }
    }

    #[test]
    fn a_duel_takes_a_few_lines_and_the_next_election_is_logged_again() {
        let mut log = ElectionLog::default();
        let at = Time::from_millis;
        let logged = (0..500).filter(|round| log.admits(at(10 * round), &lost(*round as u16)));
        assert_eq!(logged.count(), 12);
        assert!(log.admits(at(4_990), &Note::AcceptorFailed), "other notes always pass");
        assert_eq!(log.summary(at(5_989)), None);
        assert_eq!(log.due_at(), Some(at(5_990)));
        assert_eq!(
            log.summary(at(5_990)).unwrap(),
            "left out 488 lines about elections (RUST_LOG=debug shows them); the last: leader n499 lost: silent"
        );
        assert_eq!(log.due_at(), None);
        assert!(log.admits(at(5_991), &lost(1)));
    }

    #[test]
    fn elections_without_an_end_are_summarized_regularly() {
        let mut log = ElectionLog::default();
        let summaries = (0..350).filter_map(|round| {
            let now = Time::from_millis(100 * round);
            log.admits(now, &lost(1));
            log.summary(now)
        });
        assert_eq!(summaries.count(), 3);
    }
}
