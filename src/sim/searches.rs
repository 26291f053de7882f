//! The searches beside the random faults. Each draws one kind of trouble from a seed, and checks how well the cluster
//! serves in it. `synod sim --search NAME` runs them.

use crate::report::Violation;
use crate::scenario::{fields, flushes, full_disks, leadership};
use crate::{PANIC, text_of};
use std::panic;

/// The rules of service that depend on the judgement of a node's health, which cannot be exact.
const INEXACT_RULES: [&str; 4] =
    ["right-node-leads", "sick-follower-costs-nothing", "service-despite-sickness", "ballots-are-few"];

/// A search that a seed replays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Search {
    /// [`leadership`] without an illness: safeguards leave a healthy cluster alone.
    Harm,
    /// [`leadership`] with an illness: in most seeds, a sick minority slows no healthy node.
    Sickness,
    /// [`full_disks`]: a store that has filled its disks can be emptied.
    FullDisks,
    /// [`fields`]: the TTL of a hash field has the guarantees of a key's.
    Fields,
    /// [`flushes`]: a flush or a prefix delete is atomic, whatever meets the removal of its keys.
    Flushes,
}

impl Search {
    /// Every search.
    pub const ALL: &[Search] = &[Search::Harm, Search::Sickness, Search::FullDisks, Search::Fields, Search::Flushes];

    /// The value of `--search`.
    pub fn name(self) -> &'static str {
        match self {
            Search::Harm => "harm",
            Search::Sickness => "sickness",
            Search::FullDisks => "full-disks",
            Search::Fields => "fields",
            Search::Flushes => "flushes",
        }
    }

    /// The search of this name, or a message that lists the names.
    pub fn named(name: &str) -> Result<Search, String> {
        Search::ALL.iter().copied().find(|search| search.name() == name).ok_or_else(|| {
            let names = Vec::from_iter(Search::ALL.iter().map(|search| search.name()));
            format!("there is no such search; the searches are: {}", names.join(", "))
        })
    }

    /// The command that replays a seed.
    pub fn command(self, seed: u64) -> String {
        format!("synod sim --search {} --seed {seed}", self.name())
    }

    /// The share of seeds that may *fall short*, which means that they keep safety but serve worse than the search's rules ask.
    /// `None`: the rules are exact, so a seed that breaks one has failed.
    pub fn shortfalls_percent_max(self) -> Option<u64> {
        (self == Search::Sickness).then_some(20)
    }

    /// Whether a seed with this violation has only fallen short. Every other violation fails the search, above all one of
    /// safety.
    pub fn is_shortfall(self, violation: &Violation) -> bool {
        self.shortfalls_percent_max().is_some() && INEXACT_RULES.contains(&violation.rule)
    }

    /// Runs a seed, and describes what it has reached. A panic is reported as a violation.
    pub fn attempt(self, seed: u64) -> Result<String, Violation> {
        let ran = panic::catch_unwind(|| match self {
            Search::Harm => leadership::run_healthy(seed),
            Search::Sickness => leadership::run_sick(seed),
            Search::FullDisks => full_disks::run(seed).map(|reached| format!("{reached:?}")),
            Search::Fields => fields::run(seed).map(|reached| format!("{reached:?}")),
            Search::Flushes => flushes::run(seed).map(|reached| format!("{reached:?}")),
        });
        ran.unwrap_or_else(|panicked| Err(Violation { rule: PANIC, text: text_of(panicked.as_ref()) }))
    }
}
