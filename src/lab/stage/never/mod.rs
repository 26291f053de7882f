//! The command `never`, by which a script names what would be a failure: a stale answer, a deposed leader, a duel.
//!
//! Each failure is a fact about the nodes or about their answers, so it is found whichever moves lead to it, and only if it
//! has happened. `answers` and `nodes` look for them.
//!
//! Not here: the check of agreement, which needs no command (`judge`).

mod answers;
mod nodes;

use super::words::Line;
use super::{Stage, StageResult};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    /// A read misses a write that was acknowledged before it began.
    StaleRead,
    /// A read returns a value that the client has not written.
    ForeignValue,
    /// One write is acknowledged in two slots.
    DoubleWrite,
    /// The client is told that an acknowledged write has not run.
    DeniedWrite,
    /// A watch passes an acknowledged write without reporting it.
    WatchGap,
    /// A watch reports a change after its user has lost the right to it.
    ForbiddenChange,
    /// Two processes are sure that they hold the lock.
    TwoHolders,
    /// The same slots of the log lead to different data.
    DifferentData,
    /// A leader that hears a majority steps down for lack of one.
    NeedlessResignation,
    /// A campaign ends the majority of a working leader.
    NeedlessElection,
    /// Candidates keep defeating each other, and none leads.
    EndlessDuel,
    /// A majority runs, but too few of its nodes know the cluster's version.
    NeedlessOutage,
}

const FAILURES: [(&str, Failure); 12] = [
    ("stale-read", Failure::StaleRead),
    ("foreign-value", Failure::ForeignValue),
    ("double-write", Failure::DoubleWrite),
    ("denied-write", Failure::DeniedWrite),
    ("watch-gap", Failure::WatchGap),
    ("forbidden-change", Failure::ForbiddenChange),
    ("two-holders", Failure::TwoHolders),
    ("different-data", Failure::DifferentData),
    ("needless-resignation", Failure::NeedlessResignation),
    ("needless-election", Failure::NeedlessElection),
    ("endless-duel", Failure::EndlessDuel),
    ("needless-outage", Failure::NeedlessOutage),
];

/// What a script has forbidden, and what the search for it remembers.
#[derive(Default)]
pub(super) struct Checks {
    /// Empty again after the first failure, which is the only one that counts.
    forbidden: BTreeSet<Failure>,
    /// The failure as a sentence, until the end of its line of commands.
    found: Option<String>,
    answers: answers::History,
    nodes: nodes::History,
}

impl Checks {
    /// Notes that a failure has happened, if the script has forbidden it.
    fn note(&mut self, failure: Failure, sentence: String) {
        if self.forbidden.contains(&failure) {
            self.forbidden.clear();
            self.found = Some(sentence);
        }
    }
}

impl Stage {
    pub(super) fn never(&mut self, name: &str) -> StageResult {
        let Some((_, failure)) = FAILURES.iter().find(|(known, _)| *known == name) else {
            return Err(format!("there is no failure {name:?}, only {}", FAILURES.map(|(name, _)| name).join(", ")));
        };
        self.checks.forbidden.insert(*failure);
        Ok(())
    }

    /// Ends a line of commands with the failure that it has caused, if any.
    pub(super) fn report_failure(&mut self) {
        self.check_versions();

        let Some(sentence) = self.checks.found.take() else { return };
        self.lines.push(Line::Told(format!("This must never happen: {sentence}")));
        if let Some(journal) = &mut self.journal {
            journal.note_violation(sentence);
        }
    }
}
