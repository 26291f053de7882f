//! Lessons: one rule broken at a time, and the proof that the simulator notices.
//!
//! Each lesson breaks one rule and runs seeds of its own small world until the checker reports a violation. With
//! the rule kept, the same seed runs without one.
//!
//! `catalog`: the lessons.
//!
//! `make lessons` runs these searches. If a code change invalidates a recorded seed, the test searches for another.
//! `cargo test --test all in_every_lesson -- --ignored --nocapture` prints the seeds to record.
//!
//! To add a lesson:
//!
//! 1. In `src/paxos/rules.rs`, add a field to `Rules`, and the name of its invariant to `RULE_FIELDS`.
//! 2. Branch on it at the line that enforces the rule. A replica has `config.rules`, and the engine `settings.rules`.
//! 3. Add an entry to `catalog`, beside those of its topic. Find a configuration that fails quickly with
//!    `synod sim --break NAME --only FAULTS --nodes 3 --storm 5s --seeds 300`, and record its seed.
//! 4. Write a script that begins with `cluster 3 FIELD=off`, and list it in `src/lab/playground/catalog.rs`.
//! 5. Add "lesson" to the rule's row in `docs/internals/invariants.md`, and run `make learn-paxos lessons`.
//!
//! Not here: the code that keeps or breaks a rule (search for the name of its field in [`synod_paxos::rules`]), and the
//! scripts that `synod lesson` shows (`playground::lesson`).

mod catalog;

pub use catalog::LESSONS;

use super::faults::{Fault, FaultSet};
use super::options::Options;
use super::report::Violation;
use super::{Transcript, attempt};
use std::time::Duration;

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
    /// What to look for in its script.
    pub look: &'static str,
    /// The rule of the checker that the simulator's run breaks.
    pub shows: &'static str,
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
        self.kept(seed).breaking(self.name).expect("a lesson has the name of a rule")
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

    /// A seed that fails in the way of the lesson, with its violation: the recorded one, else the first. `None`: the
    /// checker does not notice the broken rule.
    pub fn find(&self) -> Option<(u64, Violation)> {
        [self.seed].into_iter().chain(1..=self.seeds).find_map(|seed| {
            let violation = attempt(&self.options(seed), &Transcript::default()).err()?;
            (violation.rule == self.shows).then_some((seed, violation))
        })
    }

    /// Whether a seed runs without a violation when the rule is kept.
    pub fn holds(&self, seed: u64) -> bool {
        attempt(&self.kept(seed), &Transcript::default()).is_ok()
    }

    /// The lesson's heading and introduction, in Markdown.
    pub fn text(&self) -> String {
        let Lesson { name, rule, broken, look, .. } = self;
        format!("## {name}\n\n**The rule.** {rule}\n\n**Broken.** {broken}\n\n**Look for.** {look}\n")
    }
}

/// The lessons by topic, in teaching order.
pub fn list() -> String {
    let mut list = String::from("Each lesson breaks one rule, and shows the steps that lead to the damage.\n");
    list += &format!("Begin with: synod lesson {}\n", LESSONS[0].name);
    for topic in LESSONS.chunk_by(|one, next| one.topic == next.topic) {
        list += &format!("\n{}\n", topic[0].topic);
        list.extend(topic.iter().map(|lesson| format!("  {:<26}{}\n", lesson.name, lesson.rule)));
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::narrate;
    use synod_paxos::rules::Rules;

    #[test]
    fn every_rule_has_one_lesson_unless_a_script_shows_it() {
        let mut names: Vec<&str> = LESSONS.iter().map(|lesson| lesson.name).collect();
        names.extend(["lease-from-sending", "effects-need-their-base", "ballots", "promises", "adoption"]);
        let mut rules: Vec<&str> = Rules::names().collect();
        names.sort_unstable();
        rules.sort_unstable();
        assert_eq!(names, rules);
        for lesson in LESSONS {
            let judged = lesson.overlook.iter().chain([&lesson.shows]);
            for rule in judged {
                assert!(narrate::rules().any(|(name, _)| name == rule), "{}: {rule}", lesson.name);
            }
            assert_eq!(lesson.options(1).rules.broken(), [lesson.name]);
            assert!(lesson.kept(1).keeps_all_rules());
        }
    }
}
