//! The search that checks leadership by its outcome: the latency, rate and failures that the clients of healthy nodes see.
//!
//! A seed draws sites, links and loads. `--search harm` adds hiccups, and `--search sickness` an illness at any node. The run
//! is compared with a *control*. Invariants:
//! * `safeguards-do-no-harm`: Without an illness, no leader steps aside as sick, and the clients are no worse off than without
//!   the adaptive rules. Those are the complaints, the growing election timeout and the forward window.
//! * `right-node-leads`: Seconds after a leader has fallen sick, the clients are about as well off as if the healthy voter with
//!   the nearest quorum had led from the start.
//! * `sick-follower-costs-nothing`: Beside a sick follower, the clients are no worse off than if it were stopped.
//!
//! The last two hold in most seeds, but not in all: a node discounts the delay that its own load explains, and that delay includes
//! the illness. So [`Search::shortfalls_percent_max`](crate::searches::Search::shortfalls_percent_max) counts the seeds that break them.
//!
//! Two runs also differ by chance. So a seed that looks worse is repeated with other message delays, and the sums are compared.
//!
//! Every fourth seed with an illness is one of the [`cases`] at a single site.
//!
//! `shape`: what a seed draws. `run`: one run of it, and what counts in it. `clients`: its requests. `experience`: what they have
//! seen. `limits`: by how much a seed may be worse than its control.

mod clients;
mod experience;
mod limits;
mod run;
mod shape;

use super::sickness::cases;
use crate::report::Violation;
use experience::Tolerance;
use limits::Sums;
use run::Variant;
use shape::{Ailment, FIRST_LEADER, Shape};
use std::cell::LazyCell;

/// A seed breaks its rule if its sums are still worse after this many pairs of runs. A rare event, such as a lost lock, needs many.
const PAIRS_MAX: u32 = 64;
/// The same with an illness, whose runs are longer.
const SICK_PAIRS_MAX: u32 = 8;
const SEEDS_PER_CASE: u64 = 4;

/// Runs a seed without an illness, and describes what its clients have seen. A violation of safety panics, as in every
/// [`Scenario`](crate::Scenario).
pub(crate) fn run_healthy(seed: u64) -> Result<String, Violation> {
    let shape = Shape::healthy(seed);
    let mut sums = Sums::default();

    loop {
        sums.seen += run::run(&shape, sums.seen.runs, Variant::AsDrawn).seen;
        sums.control += run::run(&shape, sums.control.runs, Variant::WithoutSafeguards).seen;
        let Some(harm) = sums.seen.worse_than(&sums.control, Tolerance::of_chance(&shape)) else {
            return Ok(sums.seen.to_string());
        };

        if let Some(limit) = limits::of_healthy_cluster(&shape, &sums) {
            return Ok(format!("{}; limit: {limit}", sums.seen));
        }
        if sums.seen.deposed > 0 || sums.seen.runs >= PAIRS_MAX {
            return Err(violation("safeguards-do-no-harm", harm, &sums, &shape));
        }
    }
}

/// Runs a seed with an illness, and describes what its clients have seen. Every error is a rule of service, because a
/// violation of safety panics.
pub(crate) fn run_sick(seed: u64) -> Result<String, Violation> {
    if seed.is_multiple_of(SEEDS_PER_CASE) {
        return cases::run(seed / SEEDS_PER_CASE).map(|reached| format!("{reached:?}"));
    }

    let (shape, ailment) = Shape::sick(seed);
    let Ailment { node, illness } = ailment;
    let judged = if node == FIRST_LEADER {
        judge_sick_leader(&shape)
    } else {
        judge_sick_follower(&shape)
    };
    match judged {
        Ok(seen) => Ok(format!("{illness:?} at {node}: {seen}")),
        Err(Violation { rule, text }) => Err(Violation { rule, text: format!("{illness:?} at {node}: {text}") }),
    }
}

fn judge_sick_leader(shape: &Shape) -> Result<String, Violation> {
    let mut sums = Sums::default();
    let mut outcomes = Vec::new();

    loop {
        let outcome = run::run(shape, sums.seen.runs, Variant::AsDrawn);
        let best = shape.best_leader(outcome.leader);
        let tolerance = if outcome.leader == Some(FIRST_LEADER) {
            Tolerance::of_mild_illness(shape)
        } else {
            Tolerance::of_hand_over(shape)
        };
        sums.seen += outcome.seen;
        sums.control += run::run(shape, sums.control.runs, Variant::LedBy(best)).seen;

        let succession = match outcome.leader {
            Some(FIRST_LEADER) => "it stays the leader".to_string(),
            Some(successor) => format!("{successor} succeeds it"),
            None => "no node leads".to_string(),
        };
        let Some(harm) = sums.seen.worse_than(&sums.control, tolerance) else {
            return Ok(format!("{succession}: {}", sums.seen));
        };

        outcomes.push(outcome);
        if let Some(limit) = limits::of_sick_leader(shape, &mut sums, &outcomes) {
            return Ok(format!("{succession}: {}; limit: {limit}", sums.seen));
        }
        if sums.seen.runs >= SICK_PAIRS_MAX {
            let harm = format!("{succession}: {harm}, compared with {best} as the leader");
            return Err(violation("right-node-leads", &harm, &sums, shape));
        }
    }
}

fn judge_sick_follower(shape: &Shape) -> Result<String, Violation> {
    // Heavy load is to blame only if the seed has such a load, and passes without it.
    let passes_without_load = || shape.without_heavy_load().is_some_and(|light| judge_sick_follower(&light).is_ok());
    let is_load_to_blame = LazyCell::new(passes_without_load);
    let mut sums = Sums::default();

    loop {
        sums.seen += run::run(shape, sums.seen.runs, Variant::AsDrawn).seen;
        sums.control += run::run(shape, sums.control.runs, Variant::SickNodeStopped).seen;
        let Some(harm) = sums.seen.worse_than(&sums.control, Tolerance::of_chance(shape)) else {
            return Ok(sums.seen.to_string());
        };

        if let Some(limit) = limits::of_sick_follower(shape, &mut sums, || *is_load_to_blame) {
            return Ok(format!("{}; limit: {limit}", sums.seen));
        }
        if sums.seen.runs >= SICK_PAIRS_MAX {
            let harm = format!("{harm}, compared with that node stopped\nwithout the illness: {}", sums.cured);
            return Err(violation("sick-follower-costs-nothing", &harm, &sums, shape));
        }
    }
}

fn violation(rule: &'static str, harm: &str, Sums { seen, control, .. }: &Sums, shape: &Shape) -> Violation {
    Violation { rule, text: format!("{harm}\nas drawn: {seen}\ncontrol: {control}\n{shape}") }
}
