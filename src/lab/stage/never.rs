//! The command `never`, by which a script states what would be a failure: a stale answer, a deposed leader, a halt.
//!
//! Not here: the check of agreement, which needs no command (`judge`).

use super::words::Line;
use super::{Stage, StageResult};

/// Maximum number of `never` commands. Each line of output is searched for all of them.
const FORBIDDEN_MAX: usize = 10;

impl Stage {
    pub(super) fn never(&mut self, words: String) -> StageResult {
        if self.forbidden.len() == FORBIDDEN_MAX {
            return Err(format!("a script has at most {FORBIDDEN_MAX} `never` commands"));
        }
        self.forbidden.push(match words.split_once(" | ") {
            Some((words, sentence)) => (words.into(), Some(sentence.into())),
            None => (words, None),
        });
        Ok(())
    }

    /// Reports the first line of this step's output that has forbidden words. The amount of white space is ignored.
    pub(super) fn check_output(&mut self) {
        let spaced = |line: &Line| Vec::from_iter(line.to_string().split_whitespace()).join(" ");
        let forbidden = |line: String| {
            let (_, sentence) = self.forbidden.iter().find(|(words, _)| line.contains(words))?;
            Some((line, sentence.clone()))
        };
        let Some((line, sentence)) = self.lines.iter().map(spaced).find_map(forbidden) else { return };
        let violation = format!("This must never happen: {line}");
        if let Some(journal) = &mut self.journal {
            journal.note_violation(sentence.unwrap_or_else(|| violation.clone()));
        }
        self.lines.push(Line::Told(violation));
    }
}
