//! The smallest run in which the simulator notices a lesson's broken rule. Only users of the library need this: it is
//! public since version 0.3.0.

use super::Lesson;
use crate::report::narrate;
use crate::shrink::{Budget, SmallestRun, shrink};
use crate::{Line, LineKind};

const SHRINK_RUNS_MAX: u32 = 300;
const SHRINK_EVENTS_MAX: u64 = 300_000;

/// A decisive line of a transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Index of the line.
    pub line: usize,
    /// Why it matters.
    pub note: String,
}

impl Lesson {
    /// The smallest run that shows the lesson. `progress` receives a line of text now and then. `None`: the checker
    /// does not notice the broken rule.
    pub fn run(&self, progress: &mut dyn FnMut(&str)) -> Option<SmallestRun> {
        let (seed, _) = self.find()?;
        let budget = Budget { runs: SHRINK_RUNS_MAX, events: SHRINK_EVENTS_MAX, nodes_min: self.nodes };
        shrink(&self.options(seed), budget, progress)
    }

    /// The lines of a transcript that report the lesson's violation.
    pub fn marks(&self, lines: &[Line]) -> Vec<Mark> {
        let shows = |line: &Line| matches!(&line.scene, LineKind::Violation { text } if text.starts_with(self.shows));
        let marked = lines.iter().enumerate().filter(|(_, line)| shows(line));
        marked.map(|(line, _)| Mark { line, note: narrate::why(self.shows).into() }).collect()
    }

    /// The lesson with that run. `holds`: the seed succeeds with the rule kept. `is_whole`: with all lines of the run and
    /// a diagram, instead of only the violation.
    pub fn story(&self, smallest: &SmallestRun, holds: bool, is_whole: bool) -> String {
        let run = if is_whole {
            format!("{}\n\n```mermaid\n{}```", smallest.story(), smallest.mermaid())
        } else {
            smallest.violation.to_string()
        };
        let kept = if holds { "holds" } else { "FAILS, too, which is a defect" };
        let text = self.text();
        let command = smallest.options.command();
        format!("{text}\n{run}\n\nwith the rule kept, the same seed {kept}\nto run it again: {command}\n")
    }
}

/// These lessons in Markdown, each with a diagram of its run.
pub fn page(told: &[(&Lesson, SmallestRun)]) -> String {
    told.iter().map(|(lesson, run)| format!("{}\n```mermaid\n{}```\n\n", lesson.text(), run.mermaid())).collect()
}
