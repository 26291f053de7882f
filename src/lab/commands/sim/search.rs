//! `synod sim --search`: one of the searches beside the random faults. A failure is not shrunk, and the other seeds still run.
//!
//! The command fails if one seed fails, or if more seeds fall short than the search allows.

use super::{SimArgs, run_seeds};
use clap::Arg;
use std::io;
use std::process::ExitCode;
use std::sync::Mutex;
use synod_command::console::counted;
use synod_sim::report::Violation;
use synod_sim::searches::Search;

/// A search draws everything from its seed, so it takes only the flags that choose seeds.
pub(super) fn refuse_other_flags(flag: Arg) -> Arg {
    if ["search", "seed", "seeds", "from", "duration", "jobs"].contains(&flag.get_id().as_str()) {
        return flag;
    }
    flag.conflicts_with("search")
}

pub(super) fn execute(search: Search, args: &SimArgs) -> io::Result<ExitCode> {
    let tally = Mutex::new(Tally::default());
    let runs = run_seeds(args, |runs, seed| {
        let outcome = search.attempt(seed);
        let line = tally.lock().expect("counting does not panic").count(search, seed, outcome);
        runs.print_line(format_args!("{line}"));
    })?;

    let tally = tally.into_inner().expect("counting does not panic");
    runs.print_line(format_args!("{} passed, and {} failed", counted(tally.passed, "seed"), tally.failed));
    if let Some(percent_max) = search.shortfalls_percent_max()
        && tally.short > 0
    {
        let seeds = counted(tally.seeds(), "seed");
        runs.print_line(format_args!("{} of {seeds} fell short, and at most {percent_max}% may", tally.short));
    }
    Ok(if tally.passes(search) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// How many seeds of a search have passed, fallen short and failed.
#[derive(Default)]
struct Tally {
    passed: u64,
    short: u64,
    failed: u64,
}

impl Tally {
    /// Counts the outcome of a seed, and returns the text to print for it.
    fn count(&mut self, search: Search, seed: u64, outcome: Result<String, Violation>) -> String {
        match outcome {
            Ok(reached) => {
                self.passed += 1;
                format!("seed {seed}: {reached}")
            }
            Err(violation) if search.is_shortfall(&violation) => {
                self.short += 1;
                format!("seed {seed} falls short: {violation}\nto run it again: {}", search.command(seed))
            }
            Err(violation) => {
                self.failed += 1;
                format!("seed {seed} FAILED: {violation}\nto run it again: {}", search.command(seed))
            }
        }
    }

    fn seeds(&self) -> u64 {
        self.passed + self.short + self.failed
    }

    fn passes(&self, search: Search) -> bool {
        let percent_max = search.shortfalls_percent_max().unwrap_or(0);
        self.failed == 0 && 100 * self.short <= percent_max * self.seeds()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_sim::PANIC;

    /// Whether 400 seeds pass together, if this many of them break `rule`.
    fn passes(search: Search, rule: &'static str, broken: u64) -> bool {
        let mut tally = Tally::default();
        for seed in 0..400 {
            let outcome = if seed < broken {
                Err(Violation { rule, text: String::new() })
            } else {
                Ok(String::new())
            };
            tally.count(search, seed, outcome);
        }
        tally.passes(search)
    }

    #[test]
    fn a_fifth_of_the_sick_seeds_may_fall_short() {
        assert!(passes(Search::Sickness, "right-node-leads", 80));
        assert!(!passes(Search::Sickness, "right-node-leads", 81));
    }

    #[test]
    fn one_unsafe_seed_fails_the_search() {
        assert!(!passes(Search::Sickness, PANIC, 1));
    }

    #[test]
    fn exact_rule_allows_no_shortfall() {
        assert!(!passes(Search::Sickness, "catch-up-without-copies", 1));
    }

    #[test]
    fn exact_search_allows_no_shortfall() {
        assert!(passes(Search::Harm, "safeguards-do-no-harm", 0));
        assert!(!passes(Search::Harm, "safeguards-do-no-harm", 1));
    }
}
