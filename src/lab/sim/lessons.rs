//! Lessons: one rule broken at a time, in a small world that shows the consequences.
//!
//! Each lesson breaks one of [`Rules`] and runs seeds of its own world until the checker reports a violation, in a run
//! that has all steps of the lesson. That run is then reduced ([`shrink`](super::shrink)) without losing a step, so the
//! text of a lesson is true of its run. With the rule kept, the same seed runs without a violation. Lessons explain the
//! rules to readers, and they prove that the checker can notice broken ones.
//!
//! `catalog`: the lessons. `marks`: finding their steps in a transcript. `page`: their text.
//!
//! `synod lesson` lists and shows them. `docs/internals/testing.md` explains how to add one.
//!
//! Not here: the code that keeps or breaks a rule (search for the name of its field in [`Rules`]), printing
//! (`cli::lesson`).

mod catalog;
mod marks;
mod page;

pub use catalog::LESSONS;
pub use marks::Mark;
pub use page::{list, page};

use super::faults::{Fault, FaultSet};
use super::options::Options;
use super::report::Violation;
use super::shrink::{Budget, SmallestRun, shrink_by};
use super::{Line, Report, Transcript, attempt};
use std::time::Duration;
use synod_paxos::rules::Rules;

/// The search for a smaller run is short, because a lesson shows only its steps.
const SHRINK_RUNS_MAX: u32 = 300;
const SHRINK_EVENTS_MAX: u64 = 300_000;

/// A rule, the consequences of breaking it, and the world that shows them.
#[derive(Clone, Copy, Debug)]
pub struct Lesson {
    /// Name of the rule.
    pub name: &'static str,
    /// The group of lessons that it belongs to.
    pub topic: &'static str,
    /// The rule in text.
    pub rule: &'static str,
    /// What the nodes of the lesson do instead.
    pub broken: &'static str,
    /// What to look for in the story.
    pub look: &'static str,
    /// The rule of the checker that the run breaks.
    pub shows: &'static str,
    /// The lines of a transcript that matter, each with a note. The last is the violation.
    steps: &'static [marks::Step],
    /// The seed that shows it. If it no longer does, [`Lesson::find`] searches on.
    pub seed: u64,
    /// One of the seeds `1..=seeds` fails.
    pub seeds: u64,
    nodes: usize,
    faults: &'static [Fault],
    /// Length of the cluster's leases; zero: none.
    read_lease: Duration,
    /// Number of clients that watch a range, and of those that take turns at a lock.
    watchers: usize,
    lockers: usize,
    /// Whether clients are users whose rights change.
    users: bool,
    fault_seconds: u64,
    /// Rules of the checker that would fail earlier and show less.
    overlook: &'static [&'static str],
}

impl Lesson {
    /// The lesson of this name.
    pub fn named(name: &str) -> Option<&'static Lesson> {
        LESSONS.iter().find(|lesson| lesson.name == name)
    }

    /// The world of a seed in which the rule is broken.
    ///
    /// # Panics
    /// If there is no rule of the lesson's name.
    pub fn options(&self, seed: u64) -> Options {
        let rules = Rules::KEPT.without(self.name).expect("a lesson has the name of a rule");
        Options { rules, ..self.kept(seed) }
    }

    /// The same world with all rules kept.
    pub fn kept(&self, seed: u64) -> Options {
        Options {
            nodes: Some(self.nodes),
            read_lease: Some(self.read_lease),
            watchers: Some(self.watchers),
            lockers: Some(self.lockers),
            redis_clients: Some(0),
            http_clients: Some(0),
            users: Some(self.users),
            members: (self.name == "alpha-window").then_some(true),
            faults: self.faults.iter().copied().fold(FaultSet::NONE, FaultSet::with),
            fault_duration: Duration::from_secs(self.fault_seconds),
            overlook: self.overlook.iter().map(ToString::to_string).collect(),
            ..Options::new(seed)
        }
    }

    /// The steps of the lesson in a transcript, in the order of its lines. Empty if one of them is missing.
    pub fn marks(&self, lines: &[Line]) -> Vec<Mark> {
        marks::marks(self.steps, lines)
    }

    /// [`attempt`], except that a failure counts as another rule unless it shows the lesson with all its steps.
    fn attempt(&self, options: &Options, transcript: &Transcript) -> Result<Report, Violation> {
        attempt(options, transcript).map_err(|violation| {
            // Most runs do not fail, so only these get a transcript with text.
            let has_all_steps = || {
                let whole = Transcript::whole();
                attempt(options, &whole).is_err() && !self.marks(&whole.lines()).is_empty()
            };
            match violation.rule == self.shows && has_all_steps() {
                true => violation,
                false => Violation { rule: "another story", ..violation },
            }
        })
    }

    /// A seed that fails in the way of the lesson, with its violation: the recorded one, else the first. `None`: the
    /// checker does not notice the broken rule, or no run has all steps.
    pub fn find(&self) -> Option<(u64, Violation)> {
        [self.seed].into_iter().chain(1..=self.seeds).find_map(|seed| {
            let violation = self.attempt(&self.options(seed), &Transcript::default()).err()?;
            (violation.rule == self.shows).then_some((seed, violation))
        })
    }

    /// Whether a seed runs without a violation when the rule is kept.
    pub fn holds(&self, seed: u64) -> bool {
        attempt(&self.kept(seed), &Transcript::default()).is_ok()
    }

    /// The smallest run that shows the lesson. `progress` receives a line of text now and then. `None`: the checker
    /// does not notice the broken rule.
    pub fn run(&self, progress: &mut dyn FnMut(&str)) -> Option<SmallestRun> {
        let (seed, _) = self.find()?;
        let budget = Budget { runs: SHRINK_RUNS_MAX, events: SHRINK_EVENTS_MAX, nodes_min: self.nodes };
        let mut runner = |options: &Options, transcript: &Transcript| self.attempt(options, transcript);
        shrink_by(&self.options(seed), budget, progress, &mut runner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::narrate::RULES;

    #[test]
    fn every_rule_has_one_lesson_unless_a_script_shows_it() {
        let mut names: Vec<&str> = LESSONS.iter().map(|lesson| lesson.name).collect();
        names.extend(["lease-from-sending", "effects-need-their-base"]);
        let mut rules: Vec<&str> = Rules::names().collect();
        names.sort_unstable();
        rules.sort_unstable();
        assert_eq!(names, rules);
        for lesson in &LESSONS {
            let judged = lesson.overlook.iter().chain([&lesson.shows]);
            for rule in judged {
                assert!(RULES.iter().any(|(name, _)| name == rule), "{}: {rule}", lesson.name);
            }
            let (last, _) = lesson.steps.last().expect("a lesson has steps");
            assert!(last.starts_with("VIOLATION"), "{}", lesson.name);
            assert_eq!(lesson.options(1).rules.broken(), [lesson.name]);
            assert_eq!(lesson.kept(1).rules, Rules::KEPT);
        }
    }
}
